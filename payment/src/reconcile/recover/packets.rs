//! Puts packets whose opens were lost back into the books, by the way that every open takes.
//!
//! The build directory has the records and the secret of the proofs, so it can make an opening again. The queue
//! then counts it against its user's limits, lists it, and recognises the user's own repeat.
//!
//! Invariant: a packet that has a row is not enqueued.

use std::time::Duration;

use kvsvr::api::Kv;
use ticket::keys::ProofMaster;
use ticket::opening::Opening;
use ticket::proof::Proofs;
use world::mutant::{Mutant, armed};

use super::error::RecoverError;
use super::evidence::{Evidence, accepted_as, stored_rows};
use super::nodes::Nodes;
use crate::books::Command;
use crate::reconcile::credit::current_keys;
use crate::row::{Row, RowState};
use crate::{bulk, keyspace};

const OPENINGS_PER_CALL: usize = 1_000;
const LOOK_EVERY: Duration = Duration::from_millis(100);
const LOOKS_MAX: u32 = 300;
/// Rejected openings of one packet and user after which no further one is made.
const REJECTIONS_MAX: u32 = 8;

const OPENS_PER_BATCH: usize = 16_384;

impl Evidence<'_> {
    /// Books the logged opens that the books lack, as pending packets. Returns their number.
    pub async fn book_opens(&mut self, nodes: &dyn Nodes) -> Result<u64, RecoverError> {
        if armed(Mutant::OpensNotReplayed) {
            return Ok(0);
        }
        // Finance has signed nothing for them, so a revoked key simply voids them.
        let reopener = Reopener::new(self, nodes, true)?;
        let log = self.log.clone();
        let mut files = log.opens()?.peekable();
        let mut booked = 0;
        let mut rows = Vec::new();
        while let Some(some) = files.next() {
            rows.extend(some?);
            if rows.len() >= OPENS_PER_BATCH || files.peek().is_none() {
                booked += reopener.open(self, std::mem::take(&mut rows)).await?;
            }
        }
        Ok(booked)
    }
}

pub(super) struct Reopener<'a> {
    nodes: &'a dyn Nodes,
    proofs: Proofs,
    /// True if packets under revoked keys are left out. Otherwise they are an error.
    skips_revoked: bool,
}

impl<'a> Reopener<'a> {
    pub fn new(
        evidence: &Evidence<'_>,
        nodes: &'a dyn Nodes,
        skips_revoked: bool,
    ) -> Result<Reopener<'a>, RecoverError> {
        let sources = evidence.sources;
        let manifest = evidence.records.manifest();
        let master = ProofMaster::load(&*sources.disk, &sources.build_dir.join("keys/proof.key"))?;
        Ok(Reopener { nodes, proofs: Proofs::new(master, &manifest.event, manifest.build), skips_revoked })
    }

    /// Has these packets opened again, unless the books have them. Returns the number of those that they lacked.
    async fn open(&self, evidence: &mut Evidence<'_>, mut rows: Vec<Row>) -> Result<u64, RecoverError> {
        let kv = evidence.kv();
        rows.sort_by_key(|row| (row.file, row.index));
        rows.dedup_by_key(|row| row.packet);
        let mut lost = without_rows(kv, rows).await?;
        let keys = current_keys(kv, evidence.records.manifest().build).await?;
        let revoked = lost.iter().find(|row| keys.check(row.key).is_err()).map(|row| row.key);
        if let Some(key) = revoked.filter(|_| !self.skips_revoked) {
            return Err(RecoverError::Revoked(key));
        }
        lost.retain(|row| keys.check(row.key).is_ok());
        for some in lost.chunks(OPENINGS_PER_CALL) {
            let mut openings = openings_of(evidence, some)?;
            self.prove(kv, &mut openings).await?;
            self.nodes.enqueue(&openings).await.map_err(RecoverError::Nodes)?;
        }
        let count = lost.len() as u64;
        await_rows(kv, lost).await?;
        Ok(count)
    }

    /// Credits these packets, and returns their rows. Those that the books reject are left out.
    pub async fn credit(
        &self,
        evidence: &mut Evidence<'_>,
        mut rows: Vec<Row>,
    ) -> Result<Vec<Row>, RecoverError> {
        let kv = evidence.kv();
        rows.sort_by_key(|row| (row.file, row.index));
        rows.dedup_by_key(|row| row.packet);
        self.open(evidence, rows.clone()).await?;

        let stored = stored_rows(kv, &rows).await?;
        let rows: Vec<Row> =
            rows.iter().zip(stored).filter_map(|(row, stored)| accepted_as(row, stored?)).collect();
        let pending = rows.iter().filter(|row| row.state == RowState::Pending);
        let commands: Vec<Command> = pending.map(|row| Command::Finish(row.clone(), None)).collect();
        bulk::execute(kv, &commands, None).await?;
        Ok(rows)
    }

    /// Gives the openings their proofs. The queue takes no proof twice, so an opening that was rejected before
    /// its slot was known to have run gets another time of issue.
    async fn prove(&self, kv: &dyn Kv, openings: &mut [Opening]) -> Result<(), RecoverError> {
        openings.iter_mut().for_each(|opening| opening.proof = self.proofs.of(opening));
        for _ in 0..REJECTIONS_MAX {
            let keys = openings.iter().map(|it| keyspace::rejected(it.packet, it.user, &it.proof)).collect();
            let rejections = kv.read(keys).await?;
            if rejections.iter().all(Option::is_none) {
                break;
            }
            for (opening, _) in openings.iter_mut().zip(rejections).filter(|(_, found)| found.is_some()) {
                opening.issued_ms = opening.issued_ms.plus(Duration::from_millis(1));
                opening.proof = self.proofs.of(opening);
            }
        }
        Ok(())
    }
}

/// Returns the openings that left these rows, without proofs.
fn openings_of(evidence: &mut Evidence<'_>, rows: &[Row]) -> Result<Vec<Opening>, RecoverError> {
    let mut openings = Vec::new();
    for row in rows {
        let planned = evidence.records.read(row.file, row.index)?;
        let planned =
            planned.filter(|(_, it)| it.id == row.packet && it.key == row.key && it.amount == row.amount);
        let (record, _) = planned.ok_or(RecoverError::NotInPlan(row.packet))?;
        openings.push(Opening { record, ..row.opening() });
    }
    Ok(openings)
}

async fn without_rows(kv: &dyn Kv, rows: Vec<Row>) -> Result<Vec<Row>, RecoverError> {
    let stored = stored_rows(kv, &rows).await?;
    Ok(rows.into_iter().zip(stored).filter(|(_, stored)| stored.is_none()).map(|(row, _)| row).collect())
}

async fn await_rows(kv: &dyn Kv, mut waiting: Vec<Row>) -> Result<(), RecoverError> {
    for _ in 0..LOOKS_MAX {
        waiting = without_rows(kv, waiting).await?;
        if waiting.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Err(RecoverError::Unsettled(waiting.len()))
}

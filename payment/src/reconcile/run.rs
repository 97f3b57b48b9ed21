//! Reads evidence, rows, books, queue, journals and plan, once each, and feeds them to the `Auditor`.
//!
//! ```text
//!   rows      -> sorted by slice --.
//!   journals  -> sorted by slice --+-> compared, one slice at a time -> sorted by user -> limits
//!   plan      ---------------------'
//! ```
//! Invariant: everything stored under the build's tag is fed in exactly once. Unreadable data is a finding,
//! and is never skipped silently. Nothing is written to the cluster.

use std::collections::{BTreeMap, BTreeSet};

use kvsvr::api::{Kv, KvError};
use queue::api::Stats;
use ticket::claims::Owner;
use ticket::id::{BatchId, SlotNo, UserId};
use ticket::money::Fen;

use super::accepted::Settled;
use super::audit::{Auditor, unreadable};
use super::checkpoint::{Checkpoints, Fingerprint};
use super::journals::Journals;
use super::plan::{Difference, PlanFiles, PlanSlice};
use super::ranked::Section;
use super::report::{Finding, Outstanding, Report};
use super::scan::{self, Rows};
use super::slices::Slices;
use super::spill::{Folder, Sorted, Sorter, SpillError};
use super::tail::Tail;
use super::{ReconcileError, Sources, Stage, forestalled};
use crate::bulk::{Walk, each};
use crate::deletion::{self, Deletion};
use crate::events::{Backlog, event_of};
use crate::keyspace::{self, BuildTag};
use crate::refund;
use crate::rejection::Rejection;
use crate::row::{Reason, Row, RowState};

/// Users whose limits are checked before other tasks get their turn.
const USERS_PER_TURN: u64 = 1 << 16;

/// Compares the plan with everything that happened. Differences become findings in the report, not errors.
pub(super) async fn reconcile(sources: &Sources, running: BTreeSet<Owner>) -> Result<Report, ReconcileError> {
    let folder = Folder::of(sources);
    let mut outcome = attempt(sources, &running).await;
    if let Err(ReconcileError::Spill(error)) = &outcome
        && error.is_damage()
    {
        tracing::warn!(%error, "discarding the temporary files, and reconciling from the beginning");
        folder.sweep(|_| false);
        outcome = attempt(sources, &running).await;
    }
    // After other errors, the next run continues from the checkpoint.
    if matches!(outcome, Ok(_) | Err(ReconcileError::Spill(_))) {
        folder.sweep(|_| false);
    }
    outcome
}

/// Compares again if the deletion of an event began or ended meanwhile, which changes what counts. Each
/// deletion causes that at most twice.
async fn attempt(sources: &Sources, running: &BTreeSet<Owner>) -> Result<Report, ReconcileError> {
    loop {
        let deletions = deletion::read_all(&*sources.kv).await?;
        let report = compare(sources, running, &deletions).await?;
        if deletion::read_all(&*sources.kv).await? == deletions {
            return Ok(report);
        }
    }
}

async fn compare(
    sources: &Sources,
    running: &BTreeSet<Owner>,
    deletions: &[Deletion],
) -> Result<Report, ReconcileError> {
    let at_ms = sources.clock.now();
    let plan = PlanFiles::of(sources)?;
    let mut auditor = Auditor::new(&plan.manifest, at_ms);
    let kv = &*sources.kv;
    let build = plan.manifest.build;
    let backlog = || Backlog::read::<ReconcileError>(kv, &*sources.queue, build.tag());
    let before = backlog().await?;
    // An event without a record was refunded before the next one began, whose openings the queue now holds.
    let is_over = event_of(kv, build).await?.is_none() && refund::unpaid(kv, &plan.manifest).await? == 0;

    let (accounts_before, _) = refund::accounts(kv, build.tag()).await?;
    let mut fingerprint = Fingerprint::read(sources, build, &before.partitions).await?;
    let mut settled = Settled::new(kv, build.tag(), before.partitions.len()).await?;
    settled.add_deleted(deletions);
    for Deletion { record, erased_at } in deletions {
        fingerprint.add(&record.build.0, &[u8::from(erased_at.is_some())]);
    }
    let blocked = evidence(sources, &plan, &mut auditor, &mut settled, &mut fingerprint).await?;
    let checkpoints = Checkpoints::new(sources, &fingerprint);
    let rows = scan::read(sources, &plan, &mut settled, checkpoints, before.total().acked).await?;
    books(kv, &mut auditor, build.tag()).await?;
    let after = backlog().await?;
    // After the rows and books, which may hold packets and deposits of a newer edition.
    if event_of(kv, build).await?.is_some_and(|event| event.edition() != plan.manifest.edition()) {
        return Err(ReconcileError::Amended);
    }

    let mut journals = Journals::open(sources, &plan.manifest).await?;
    let comparison = Comparison {
        auditor: &mut auditor,
        journals: &mut journals,
        settled: &mut settled,
        rows,
        blocked,
        holders: Sorter::new(sources),
    };
    let holders = comparison.run(sources, &plan, running).await?;
    limits(sources, &mut auditor, holders.finish()?).await?;
    journals.finish(&mut auditor, running);
    settled.finish(&mut auditor, &before.partitions, &after.partitions);
    let is_queue_still = is_over || after.is_still_since(&before);
    let is_complete = is_queue_still && !auditor.was_overtaken(&accounts_before);
    Ok(auditor.finish(is_complete, outstanding(&after.total())))
}

fn outstanding(stats: &Stats) -> Outstanding {
    Outstanding { ready: stats.ready, in_flight: stats.in_flight, delayed: stats.delayed, dead: stats.dead }
}

/// Feeds in the evidence of all builds. Returns this build's duplicates that a rejected row blocks.
async fn evidence(
    sources: &Sources,
    plan: &PlanFiles,
    auditor: &mut Auditor<'_>,
    settled: &mut Settled,
    fingerprint: &mut Fingerprint,
) -> Result<Sorted, ReconcileError> {
    let kv = &*sources.kv;
    let own_prefix = keyspace::of_build(keyspace::REJECTED, plan.manifest.build.tag());
    let mut blocked = Sorter::new(sources);
    let mut walk = Walk::new(kv, keyspace::REJECTED.to_vec());
    while let Some(mut pairs) = walk.next().await? {
        for (key, value) in &pairs {
            fingerprint.add(key, value);
            settled.evidence(auditor, key, value);
        }
        pairs.retain(|(key, _)| key.starts_with(&own_prefix));
        pairs.iter().for_each(|(key, value)| rejection(auditor, key, value));
        forestalled::add_blocked(kv, plan, &pairs, &mut blocked).await?;
    }
    each(kv, keyspace::UNDECODABLE.to_vec(), |_, kept| {
        auditor.report.unread_messages += 1;
        settled.unread_message(kept);
    })
    .await?;
    Ok(blocked.finish()?)
}

fn rejection(auditor: &mut Auditor<'_>, key: &[u8], value: &[u8]) {
    auditor.list_at(Section::Evidence, 0);
    let Some((packet, user)) = keyspace::parse_rejected(key) else {
        return auditor.finding(unreadable("rejection", key));
    };
    match Rejection::decode(packet, user, value) {
        Ok(rejection) => auditor.rejection(packet, user, rejection.opening.amount, rejection.reason),
        Err(error) => auditor.finding(Finding::Unreadable { what: error.to_string() }),
    }
}

async fn books(kv: &dyn Kv, auditor: &mut Auditor<'_>, tag: BuildTag) -> Result<(), KvError> {
    let (found, damaged) = refund::accounts(kv, tag).await?;
    auditor.list_at(Section::Books, 0);
    damaged.into_iter().for_each(|what| auditor.finding(Finding::Unreadable { what }));
    auditor.accounts(found);
    each(kv, keyspace::of_build(keyspace::FUND, tag), |key, value| {
        match keyspace::parse_fund(key).zip(keyspace::parse_deposit(value)) {
            Some(((_, batch), deposit)) => auditor.funded(batch, Fen::new(deposit.fen)),
            None => auditor.finding(unreadable("deposit", key)),
        }
    })
    .await
}

/// The comparison of the sorted rows with plan and journals.
struct Comparison<'a, 'b> {
    auditor: &'a mut Auditor<'b>,
    journals: &'a mut Journals<'b>,
    settled: &'a mut Settled,
    rows: Rows,
    blocked: Sorted,
    /// Batch and slot of each accepted row, by user.
    holders: Sorter,
}

impl Comparison<'_, '_> {
    /// Compares all slices, and returns the holders of their packets.
    async fn run(
        mut self,
        sources: &Sources,
        plan: &PlanFiles,
        running: &BTreeSet<Owner>,
    ) -> Result<Sorter, SpillError> {
        while let Some((order, row)) = self.rows.next_odd()? {
            match row {
                Ok(row) => self.settled.foreign_row(self.auditor, &row, order.0),
                Err(finding) => {
                    self.auditor.list_at(Section::Rows, order.0);
                    self.auditor.finding(finding);
                }
            }
        }
        let mut slices = Slices::new(sources, plan, self.journals).await?;
        let tails = self.journals.tails(|last| !running.contains(&last.issuer));
        let planned = plan.manifest.planned().values().map(|packets| packets.count).sum();
        let mut compared = 0;
        for number in 0..plan.slice_count() {
            let slice = slices.load(number).await?;
            compared += slice.batches.values().map(|batch| batch.count).sum::<u64>();
            self.slice(slice, &tails)?;
            sources.progress.tell(Stage::Comparing, compared, Some(planned));
        }
        Ok(self.holders)
    }

    fn slice(&mut self, mut slice: PlanSlice, tails: &BTreeMap<Owner, Tail>) -> Result<(), SpillError> {
        self.auditor.slice(&slice);
        for owner in forestalled::owners(&mut self.blocked, &slice)? {
            self.auditor.list_at_packet(Section::Forestalled, owner.packet);
            let row = Row::of(&owner, RowState::Rejected(Reason::Duplicate));
            self.auditor.difference(&row, Difference::Forestalled);
        }
        let has_limits = self.auditor.has_limits();
        while let Some((order, row)) = self.rows.next_of_slice(slice.number)? {
            self.settled.own_row(&row);
            if has_limits && row.state.accepted() {
                let batch = row.packet.batch;
                self.holders.push(row.user.0, &[&batch.0.to_be_bytes(), &row.slot.0.to_be_bytes()])?;
            }
            self.auditor.list_at(Section::Rows, order.0);
            let is_unjournalled = self.auditor.row(&row, &slice);
            slice.open(&row);
            if is_unjournalled {
                self.auditor.list_at(Section::Rows, order.after_page().0);
                self.journals.explain(&row, tails, self.auditor);
            }
        }
        self.auditor.report.skipped.accumulate(self.journals.skipped(&slice));
        Ok(())
    }
}

/// Feeds in the packets of one user after the other.
async fn limits(sources: &Sources, auditor: &mut Auditor<'_>, mut holders: Sorted) -> Result<(), SpillError> {
    let mut packets = Vec::new();
    let mut users = 0;
    let mut counted = 0;
    while let Some(user) = holders.key()? {
        packets.clear();
        while let Some(record) = holders.next_of(user)? {
            let [b0, b1, s0, s1] = record.try_into().expect("a holder's record is batch and slot");
            packets.push((BatchId(u16::from_be_bytes([b0, b1])), SlotNo(u16::from_be_bytes([s0, s1]))));
        }
        auditor.holder(UserId(user), &mut packets);
        counted += packets.len() as u64;
        users += 1;
        if users % USERS_PER_TURN == 0 {
            sources.progress.tell(Stage::Limits, counted, None);
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

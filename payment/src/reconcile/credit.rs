//! Credits the pending rows that match the plan.
//!
//! ```text
//!   pending row                                                   result, in one atomic write
//!   matches the plan                                              credited
//!   its key is revoked, or a journal gives it to another user     rejected
//!   differs from the plan                                         rejected
//!   no journal confirms it, and the last report did not list it   stays pending
//! ```
//! An owner whose packet has a rejected row then takes over that row, which is handled as above. The books
//! finish a pending row only once. Crediting only books: money leaves through payouts (`release`).
//!
//! Invariants:
//! - A row is never credited if it differs from the ticket files, if a journal gives it to another user, or
//!   if nobody had claimed it.
//! - If a node's keys leaked, its rows are credited only when a journal gives them to the same user.
//! - Nothing is credited under a data key that is revoked or unlisted.
//! - Nothing is decided unless every ticket file is intact.

use futures_util::future::BoxFuture;
use kvsvr::api::{Kv, KvError};
use serde::Serialize;
use ticket::control::{ControlError, decode, key_list_key};
use ticket::file::FileError;
use ticket::id::BuildId;
use ticket::keys::KeyList;
use ticket::money::Fen;
use ticket::opening::Opening;
use world::mutant::{Mutant, armed};

use super::forestalled::Search;
use super::journals::Journals;
use super::plan::{Difference, PlanFiles, PlanSlice};
use super::slices::{Slices, rows_in_state, sorted_row};
use super::spill::SpillError;
use super::{ReconcileError, Report, Sources, Stage};
use crate::books::Command;
use crate::bulk;
use crate::ledger::Transfer;
use crate::row::{Reason, Row, RowState};

/// Rows that are decided by one reading of the key list.
const ROWS_PER_BATCH: usize = 4_096;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Credited {
    pub count: u64,
    pub fen: Fen,
    /// Pending packets that were rejected: plan or journals contradict them, or their key was revoked after
    /// settlement.
    pub rejected: u64,
    /// Packets still pending, because they wait for the next report.
    pub left: u64,
}

/// Reason why crediting stopped. What was credited stays credited, and a retry is safe.
#[derive(Debug, thiserror::Error)]
pub enum CreditError {
    #[error(transparent)]
    Build(#[from] FileError),
    #[error(transparent)]
    Rows(#[from] ReconcileError),
    #[error(transparent)]
    Spill(#[from] SpillError),
    #[error("{0}; crediting stopped at this part of the plan; copy the file again from where it was built")]
    File(String),
    #[error("a request to the KV failed: {0}")]
    Kv(#[from] KvError),
    #[error("build {0} has no key list in KvSvr: activate it with `hongbao deploy activate`")]
    NoKeys(BuildId),
    #[error(transparent)]
    Keys(#[from] ControlError),
}

/// Reads the list of usable data keys. A key may be revoked while crediting runs, so the list is read again
/// for every batch of rows. If a key is revoked after that read, its rows in the current batch are still
/// credited.
pub(super) async fn current_keys(kv: &dyn Kv, build: BuildId) -> Result<KeyList, CreditError> {
    let key = key_list_key(build);
    let pair = kv.get(key.as_bytes()).await?.ok_or(CreditError::NoKeys(build))?;
    Ok(decode(&key, &pair.value)?)
}

/// A pending row, and the reason to reject it; `None` credits it.
type Verdict = (Row, Option<Reason>);

/// Credits the pending rows that match the plan and have a usable key. A row that no journal confirms is
/// decided only if `report` lists it.
pub fn credit<'a>(sources: &'a Sources, report: &'a Report) -> BoxFuture<'a, Result<Credited, CreditError>> {
    Box::pin(async move {
        let plan = PlanFiles::of(sources)?;
        check_intact(plan.first_fault().await)?;
        let (mut rows, count) = rows_in_state(sources, &plan, RowState::Pending).await?;
        let mut journals = Journals::open(sources, &plan.manifest).await?;
        let mut slices = Slices::new(sources, &plan, &mut journals).await?;
        let build = plan.manifest.build;
        let mut run = Run { kv: &*sources.kv, build, report, journals, credited: Credited::default() };
        let mut done = 0;
        while let Some(number) = rows.key()? {
            let slice = slices.load(number).await?;
            while rows.key()? == Some(number) {
                let mut batch = Vec::new();
                while batch.len() < ROWS_PER_BATCH
                    && let Some(record) = rows.next_of(number)?
                {
                    batch.push(sorted_row(record));
                }
                done += batch.len() as u64;
                run.finish(batch, &slice).await?;
                sources.progress.tell(Stage::Crediting, done, Some(count));
            }
        }
        // Only now, because the rows that were just rejected may block their owners.
        if let Some(mut search) = Search::begin(sources, &plan).await? {
            while let Some((slice, owners)) = search.next_slice().await? {
                run.reinstate(owners, &slice).await?;
            }
        }
        Ok(run.credited)
    })
}

fn check_intact(first_fault: Option<String>) -> Result<(), CreditError> {
    first_fault.map(CreditError::File).map_or(Ok(()), Err)
}

struct Run<'a> {
    kv: &'a dyn Kv,
    build: BuildId,
    report: &'a Report,
    journals: Journals<'a>,
    credited: Credited,
}

impl Run<'_> {
    /// Credits or rejects pending rows.
    async fn finish(&mut self, mut rows: Vec<Row>, slice: &PlanSlice) -> Result<(), CreditError> {
        check_intact(slice.first_fault())?;
        let keys = current_keys(self.kv, self.build).await?;
        // A row that is worth nothing is a finding of reconcile, and no money to move.
        rows.retain(|row| Transfer::reject(row.packet, row.amount).is_ok());
        let all = rows.len();
        rows.retain(|row| is_ripe(row, slice, &keys, self.report));
        self.credited.left += (all - rows.len()) as u64;
        let verdict = |row: Row| {
            let reason = objection(&row, slice, &keys).or_else(|| self.unissued(&row, slice));
            (row, reason)
        };
        let verdicts: Vec<Verdict> = rows.into_iter().map(verdict).collect();
        book(self.kv, &verdicts, &mut self.credited).await
    }

    /// Objects to a row that is in no journal and that nobody had claimed. It bypassed the queue.
    fn unissued(&self, row: &Row, slice: &PlanSlice) -> Option<Reason> {
        (slice.judge(row) == Ok(false) && self.journals.owner(row).is_none()).then_some(Reason::NotIssued)
    }

    /// Gives owners the rows that another opening took first, and finishes those that a journal confirms.
    async fn reinstate(&mut self, owners: Vec<Opening>, slice: &PlanSlice) -> Result<(), CreditError> {
        let mut confirmed = Vec::new();
        for owner in owners {
            let row = Row::of(&owner, RowState::Pending);
            match bulk::execute(self.kv, &[Command::Reinstate(owner)], None).await {
                Ok(()) if slice.judge(&row) == Ok(true) => confirmed.push(row),
                // What a report says of this packet concerns its former row.
                Ok(()) => self.credited.left += 1,
                // The batch is refunded. The owner remains a finding, and blocks nobody else.
                Err(KvError::Refused(why)) => {
                    tracing::error!(%why, "cannot credit a packet to its rightful owner")
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.finish(confirmed, slice).await
    }
}

/// Returns true if a row can be decided now. The decision is final, so an unconfirmed row that is newer than
/// the report must wait: its journal chunk may not be collected yet, or it may be a theft that no treasurer
/// has seen.
fn is_ripe(row: &Row, slice: &PlanSlice, keys: &KeyList, report: &Report) -> bool {
    match slice.judge(row) {
        Ok(true) => true,
        // It would be rejected, although journals lag by a second while openings still arrive.
        Ok(false) if keys.nodes.contains(&row.node) && !report.complete => false,
        _ => report.unconfirmed.contains(&row.packet),
    }
}

fn objection(row: &Row, slice: &PlanSlice, keys: &KeyList) -> Option<Reason> {
    match slice.judge(row) {
        Err(Difference::OtherUser) => return Some(Reason::NotIssued),
        Err(_) if !armed(Mutant::PlanNotCompared) => return Some(Reason::NotInPlan),
        Ok(false) if keys.nodes.contains(&row.node) => return Some(Reason::NotIssued),
        _ => {}
    }
    // The plan has the row under this very key.
    keys.check(row.key).err().map(Reason::from)
}

/// Books the verdicts, and adds them to `credited`.
pub(super) async fn book(
    kv: &dyn Kv,
    verdicts: &[Verdict],
    credited: &mut Credited,
) -> Result<(), CreditError> {
    let before = credited.count + credited.rejected;
    let commands: Vec<Command> =
        verdicts.iter().map(|(row, reason)| Command::Finish(row.clone(), *reason)).collect();
    bulk::execute(kv, &commands, None).await?;
    for (row, reason) in verdicts {
        if reason.is_none() {
            credited.count += 1;
            let sum = credited.fen.checked_add(row.amount);
            credited.fen = sum.expect("the plan's packets add up to a budget");
        } else {
            credited.rejected += 1;
            tracing::error!(packet = %row.packet, user = %row.user, "a pending packet was rejected instead of credited");
        }
    }
    let booked = credited.count + credited.rejected - before;
    assert!(booked == verdicts.len() as u64, "{booked} rows are booked of {}", verdicts.len());
    assert!(credited.count <= credited.fen.get(), "{} packets of {} yuan", credited.count, credited.fen);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::report::Finding;
    use super::*;
    use crate::testing::Scene;

    /// Returns how many rows are credited, rejected and left.
    async fn credit(scene: &Scene, report: &Report) -> [u64; 3] {
        let credited = super::credit(&scene.sources(Default::default()), report).await;
        credited.map(|it| [it.count, it.rejected, it.left]).expect("no faults here")
    }

    #[tokio::test(start_paused = true)]
    async fn what_no_journal_confirms_waits_until_a_report_has_told_of_it() {
        let (scene, _) = Scene::settled(&[(1, 1)]).await;
        let report = scene.report().await;
        // In a journal, in none, and another user's.
        scene.enqueue(&scene.test.openings(&[(2, 6), (3, 9), (4, 17)])).await;
        scene.drain().await;
        scene.journal(("a1", 1), &[(2, 6), (5, 17)]).await;
        assert_eq!(credit(&scene, &report).await, [2, 0, 2]);
        assert_eq!(credit(&scene, &scene.report().await).await, [1, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn users_of_a_revoked_node_are_not_turned_down_while_its_journal_is_on_its_way() {
        let (scene, _) = Scene::settled(&[(1, 1), (2, 6)]).await;
        scene.set_keys(&KeyList { nodes: ["a1".parse().expect("a node")].into(), ..scene.keys() }).await;
        scene.enqueue(&scene.test.openings(&[(3, 9)])).await;
        assert_eq!(credit(&scene, &scene.report().await).await, [0, 0, 2], "the event goes on");
        scene.drain().await;
        scene.journal(("a1", 1), &[(1, 1), (3, 9)]).await;
        assert_eq!(credit(&scene, &scene.report().await).await, [2, 1, 0]);
        // A part that nobody had when treasurers accepted that.
        scene.journal(("a1", 2), &[(2, 6)]).await;
        let findings = scene.report().await.findings;
        assert!(
            matches!(findings[..], [Finding::Row { difference: Difference::TurnedDown, .. }]),
            "{findings:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_duplicate_that_no_journal_has_takes_the_row_and_waits_for_the_next_report() {
        let scene = Scene::new().await;
        let own = scene.test.opening(1, 1);
        let other = ticket::opening::Opening { index: own.index + 1, ..scene.test.opening(77, 1) };
        for opening in [other, own] {
            scene.settle(&[Command::Settle(opening, None)]).await.expect("settled");
        }
        assert_eq!(credit(&scene, &scene.report().await).await, [0, 1, 1]);
        let report = scene.report().await;
        assert_eq!((report.unjournalled.count, credit(&scene, &report).await), (1, [1, 0, 0]));
    }
}

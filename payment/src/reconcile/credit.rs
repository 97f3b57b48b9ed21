//! Credits the pending rows that match the plan.
//!
//! ```text
//!   pending row                        request to the back end  result, in one atomic write
//!   matches the plan                   pay                      Paid: credited; Refused: rejected
//!   its key is revoked, or a journal   never pay                the same, since it may be paid already
//!     gives it to another user
//!   differs from the plan              none                     rejected
//!   no journal confirms it, and the    none                     stays pending
//!     last report did not list it
//! ```
//! An owner whose packet has a rejected row takes over that row, which is then handled as above. After the
//! answer `Unknown` a row stays pending, and the next run asks again. The books finish a pending row only
//! once.
//!
//! Invariants:
//! - A row is never credited if it differs from the ticket files, if a journal gives it to another user, or
//!   if nobody had claimed it.
//! - If a node's keys leaked, its rows are credited only when a journal gives them to the same user.
//! - Nothing is paid under a data key that is revoked or unlisted, but what was already paid is credited.
//! - A row is rejected only while every file in its slice of the plan is intact.

use bytes::Bytes;
use kvsvr::api::{Kv, KvError};
use serde::Serialize;
use ticket::control::{ControlError, decode, key_list_key};
use ticket::file::FileError;
use ticket::id::BuildId;
use ticket::keys::KeyList;
use ticket::money::Fen;
use world::mutant::{Mutant, armed};

use super::audit::read_row;
use super::journals::Journals;
use super::plan::{Difference, PlanFiles, PlanSlice};
use super::{Report, Sources, forestalled};
use crate::books::Command;
use crate::bulk::{self, Walk};
use crate::keyspace;
use crate::ledger::Transfer;
use crate::ledger::backend::{Payment, PaymentBackend, Payout};
use crate::row::{Reason, Row, RowState};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Credited {
    pub count: u64,
    pub fen: Fen,
    /// Pending packets that were rejected: they differ from the plan, their key was revoked after settlement,
    /// or the back end refused them.
    pub rejected: u64,
    /// Packets still pending, because the back end's answer is not known, or because they wait for the next report.
    pub left: u64,
}

/// Reason why crediting stopped. What was credited stays credited, and a retry is safe.
#[derive(Debug, thiserror::Error)]
pub enum CreditError {
    #[error(transparent)]
    Build(#[from] FileError),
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
/// for every page of rows. If a key is revoked after that read, its rows on the current page are still
/// credited: at most 4,096 for each data group.
async fn current_keys(kv: &dyn Kv, build: BuildId) -> Result<KeyList, CreditError> {
    let key = key_list_key(build);
    let pair = kv.get(key.as_bytes()).await?.ok_or(CreditError::NoKeys(build))?;
    Ok(decode(&key, &pair.value)?)
}

/// A pending row, and the reason to reject it; `None` credits it.
type Verdict = (Row, Option<Reason>);

/// Credits, through `backend`, the pending rows that match the plan and have a usable key. A row that no
/// journal confirms is decided only if `report` lists it.
pub async fn credit_through(
    sources: &Sources,
    backend: &dyn PaymentBackend,
    report: &Report,
) -> Result<Credited, CreditError> {
    let plan = PlanFiles::open(sources.disk.clone(), &sources.build_dir)?;
    let kv = &*sources.kv;
    let build = plan.manifest.build;
    let journals = Journals::open(sources, &plan.manifest).await?;
    let mut run = Run { kv, build, backend, report, journals, credited: Credited::default() };
    for numbers in plan.slices() {
        let mut slice = plan.load(numbers).await;
        run.journals.fill(&mut slice);
        if let Some((file, reason)) = slice.faults.first() {
            return Err(CreditError::File(format!("file {file}: {reason}")));
        }
        let mut walk = Walk::new(kv, keyspace::of_build(keyspace::ROW, build.tag()));
        while let Some(pairs) = walk.next().await? {
            run.finish(pending(&pairs, &slice), &slice).await?;
        }
        // What a report says of such a packet concerns its former row.
        let is_known = |row: &Row| slice.judge(row) == Ok(true);
        let (known, new): (Vec<Row>, Vec<Row>) = reinstate(kv, &slice).await?.into_iter().partition(is_known);
        run.credited.left += new.len() as u64;
        run.finish(known, &slice).await?;
    }
    Ok(run.credited)
}

struct Run<'a> {
    kv: &'a dyn Kv,
    build: BuildId,
    backend: &'a dyn PaymentBackend,
    report: &'a Report,
    journals: Journals<'a>,
    credited: Credited,
}

impl Run<'_> {
    /// Pays or rejects pending rows, and books the result.
    async fn finish(&mut self, mut rows: Vec<Row>, slice: &PlanSlice) -> Result<(), CreditError> {
        let keys = current_keys(self.kv, self.build).await?;
        let all = rows.len();
        rows.retain(|row| is_ripe(row, slice, &keys, self.report));
        self.credited.left += (all - rows.len()) as u64;
        let mut verdicts: Vec<Verdict> =
            rows.iter().map(|row| (row.clone(), objection(row, slice, &keys))).collect();
        turn_down_unissued(&mut verdicts, slice, &mut self.journals).await?;
        let verdicts = pay(verdicts, self.backend, &mut self.credited).await;
        book(self.kv, &verdicts, &mut self.credited).await
    }
}

/// Gives owners the rows that another opening took first, and returns the new rows.
async fn reinstate(kv: &dyn Kv, slice: &PlanSlice) -> Result<Vec<Row>, CreditError> {
    let mut rows = Vec::new();
    for owner in forestalled::owners(kv, slice).await? {
        match bulk::execute(kv, &[Command::Reinstate(owner)], None).await {
            Ok(()) => rows.push(Row::of(&owner, RowState::Pending)),
            // The batch is refunded. The owner remains a finding, and blocks nobody else.
            Err(KvError::Refused(why)) => {
                tracing::error!(%why, "cannot credit a packet to its rightful owner")
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(rows)
}

/// Returns the pending rows of a page that belong to the slice.
fn pending(pairs: &[(Bytes, Bytes)], slice: &PlanSlice) -> Vec<Row> {
    let read = |(key, stored): &(Bytes, Bytes)| {
        // A row that is unreadable or worth nothing is a finding of reconcile and no money to move.
        let row = read_row(key, stored).ok().filter(|row| row.state == RowState::Pending)?;
        if Transfer::release(row.packet, row.amount).is_err() || !slice.has(row.file) {
            return None;
        }
        assert!(row.encode() == *stored, "a row reads back as it was written");
        Some(row)
    };
    pairs.iter().filter_map(read).collect()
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

/// Rejects rows that are in no journal and that nobody had claimed. They bypassed the queue.
async fn turn_down_unissued(
    verdicts: &mut [Verdict],
    slice: &PlanSlice,
    journals: &mut Journals<'_>,
) -> Result<(), KvError> {
    let verdicts = verdicts.iter_mut().filter(|(_, reason)| reason.is_none());
    let doubtful: Vec<&mut Verdict> = verdicts.filter(|(row, _)| slice.judge(row) == Ok(false)).collect();
    let rows: Vec<Row> = doubtful.iter().map(|(row, _)| row.clone()).collect();
    for ((_, reason), owner) in doubtful.into_iter().zip(journals.owners(&rows).await?) {
        *reason = owner.is_none().then_some(Reason::NotIssued);
    }
    Ok(())
}

/// Asks the back end about every row that it has paid or may have been asked to pay; drops those it
/// does not know about.
async fn pay(verdicts: Vec<Verdict>, backend: &dyn PaymentBackend, credited: &mut Credited) -> Vec<Verdict> {
    let judged = verdicts.len();
    let mut left = 0;
    // An earlier run may have asked for the payment, and no answer came: the key was good, or the journal not there.
    // The plan does not change: for rows that are not in it no run has ever asked.
    let (asked, mut decided): (Vec<Verdict>, Vec<Verdict>) =
        verdicts.into_iter().partition(|(_, reason)| *reason != Some(Reason::NotInPlan));
    let payment = |(row, reason): &Verdict| {
        let Row { packet, user, amount, .. } = *row;
        Payment { packet, user, amount, is_due: reason.is_none() }
    };
    let payments: Vec<Payment> = asked.iter().map(payment).collect();
    let payouts = if payments.is_empty() { Vec::new() } else { backend.pay(payments).await };
    assert!(payouts.len() == asked.len(), "the back end answers {} of {}", payouts.len(), asked.len());
    for ((row, reason), payout) in asked.into_iter().zip(payouts) {
        match payout {
            Payout::Paid => decided.push((row, None)),
            Payout::Refused => decided.push((row, reason.or(Some(Reason::Refused)))),
            Payout::Unknown => left += 1,
        }
    }
    assert!(decided.len() + left == judged, "{} rows are decided and {left} left of {judged}", decided.len());
    credited.left += left as u64;
    decided
}

async fn book(kv: &dyn Kv, verdicts: &[Verdict], credited: &mut Credited) -> Result<(), CreditError> {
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
    use crate::ledger::backend::EmbeddedLedger;
    use crate::testing::Scene;

    /// Returns how many rows are credited, rejected and left.
    async fn credit(scene: &Scene, report: &Report) -> [u64; 3] {
        let credited = credit_through(&scene.sources(Default::default()), &EmbeddedLedger, report).await;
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

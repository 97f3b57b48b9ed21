//! Credits the pending rows that match the plan.
//!
//! ```text
//!   pending row that matches the plan   pay      Paid: row Credited, Refused: row Rejected    one unit
//!   whose key was revoked, or that a    never    the same: it may have been paid before
//!   journal gives to another user       pay
//!   that differs from the plan                   row Rejected
//!   an owner behind a rejected row               takes the row, and is one of the above
//! ```
//! After an answer `Unknown` a row stays pending, and the next run asks again. The books end a pending row once.
//!
//! Invariant: nothing is credited that the ticket files do not hold exactly like this, that a journal
//! gives to another user, or that nobody had claimed; of a node whose keys leaked, only what a journal
//! gives to this user; nothing whose data key may not be used now is paid, and what was paid is credited; a
//! row is turned down only while every file of its part of the plan is sound.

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
use super::{Sources, forestalled};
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
    /// Pending packets turned down: not in the plan like this, under a key that was revoked after
    /// they were settled, or refused by the back end.
    pub rejected: u64,
    /// Packets still pending, because the back end's answer is not known.
    pub left: u64,
}

/// Reason for crediting to stop. What is credited stays; call again.
#[derive(Debug, thiserror::Error)]
pub enum CreditError {
    #[error(transparent)]
    Build(#[from] FileError),
    #[error("{0}; nothing of its part of the plan was credited: copy it again from where it was built")]
    File(String),
    #[error("the KV: {0}")]
    Kv(#[from] KvError),
    #[error("build {0} has no key list in KvSvr: activate it with `hongbao deploy activate`")]
    NoKeys(BuildId),
    #[error(transparent)]
    Keys(#[from] ControlError),
}

/// Reads the list of usable data keys. A key may be revoked while crediting runs, so the list is read again for every page
/// of rows; a key that is revoked between that and the page's last write still credits its rows of this page, 4,096 for
/// each data group at most.
async fn current_keys(kv: &dyn Kv, build: BuildId) -> Result<KeyList, CreditError> {
    let key = key_list_key(build);
    let pair = kv.get(key.as_bytes()).await?.ok_or(CreditError::NoKeys(build))?;
    Ok(decode(&key, &pair.value)?)
}

/// A pending row, and the reason to reject it; `None` credits it.
type Verdict = (Row, Option<Reason>);

/// Credits through `backend` what is pending, matches the plan and lies under a key that may be used.
pub async fn credit_through(
    sources: &Sources,
    backend: &dyn PaymentBackend,
) -> Result<Credited, CreditError> {
    let plan = PlanFiles::open(sources.disk.clone(), &sources.build_dir)?;
    let (kv, build) = (&*sources.kv, plan.manifest.build);
    let mut credited = Credited::default();
    let mut journals = Journals::open(sources, &plan.manifest).await?;
    for numbers in plan.slices() {
        let mut slice = plan.load(numbers).await;
        journals.fill(&mut slice);
        if let Some((file, reason)) = slice.faults.first() {
            return Err(CreditError::File(format!("file {file}: {reason}")));
        }
        let mut walk = Walk::new(kv, keyspace::of_build(keyspace::ROW, build.tag()));
        while let Some(pairs) = walk.next().await? {
            let mut pending = judge(&pairs, &slice, &current_keys(kv, build).await?);
            turn_down_unissued(&mut pending, &slice, &mut journals).await?;
            let verdicts = pay(pending, backend, &mut credited).await;
            book(kv, &verdicts, &mut credited).await?;
        }
        let verdicts = pay(reinstate(kv, build, &slice).await?, backend, &mut credited).await;
        book(kv, &verdicts, &mut credited).await?;
    }
    Ok(credited)
}

/// Gives owners who were forestalled their rows, and returns these with their verdict.
async fn reinstate(kv: &dyn Kv, build: BuildId, slice: &PlanSlice) -> Result<Vec<Verdict>, CreditError> {
    let mut rows = Vec::new();
    for owner in forestalled::owners(kv, slice).await? {
        match bulk::execute(kv, &[Command::Reinstate(owner)], None).await {
            Ok(()) => rows.push(Row::of(&owner, RowState::Pending)),
            // His batch is refunded. He stays a finding, and holds up nobody else.
            Err(KvError::Refused(why)) => tracing::error!(%why, "an owner is not paid"),
            Err(error) => return Err(error.into()),
        }
    }
    let keys = current_keys(kv, build).await?;
    Ok(rows.into_iter().map(|row| (row.clone(), objection(&row, slice, &keys))).collect())
}

/// Returns the pending rows of a page with their verdict.
fn judge(pairs: &[(Bytes, Bytes)], slice: &PlanSlice, keys: &KeyList) -> Vec<Verdict> {
    let judged = |(key, stored): &(Bytes, Bytes)| {
        // A row that is unreadable or worth nothing is a finding of reconcile and no money to move.
        let row = read_row(key, stored).ok().filter(|row| row.state == RowState::Pending)?;
        if Transfer::release(row.packet, row.amount).is_err() || !slice.has(row.file) {
            return None;
        }
        assert!(row.encode() == *stored, "a row reads back as it was written");
        let reason = objection(&row, slice, keys);
        Some((row, reason))
    };
    pairs.iter().filter_map(judged).collect()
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

/// Turns down what no journal has and nobody had claimed: it was written past the queue.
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
    let (judged, mut left) = (verdicts.len(), 0);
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
            tracing::error!(packet = %row.packet, user = %row.user, "a pending row was turned down: it is not payable");
        }
    }
    let booked = credited.count + credited.rejected - before;
    assert!(booked == verdicts.len() as u64, "{booked} rows are booked of {}", verdicts.len());
    assert!(credited.count <= credited.fen.get(), "{} packets of {} yuan", credited.count, credited.fen);
    Ok(())
}

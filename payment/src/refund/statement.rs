//! Statement of each sponsor's money: what was funded is credited, refunded or left.
//!
//! Invariant: in every line, and in the total, funded = credited + refunded + left, in money and in
//! packets; the total is the budget. Payouts divide the credited money further, and change none of these.

use std::collections::BTreeMap;

use kvsvr::api::Kv;
use serde::{Deserialize, Serialize};
use ticket::id::BatchId;
use ticket::manifest::{BatchEntry, Manifest};
use ticket::money::{self, Fen, PacketTally, Tally, yuan};

use super::payouts::{self, Payouts};
use super::{RECONCILE, RefundError, credited, guard, remainder, sound_accounts};
use crate::amended::AmendmentSummary;
use crate::ledger::{Account, AccountKind};
use crate::payout::store::{self, StoreError};
use crate::payout::sums::Sums;

/// Advice for every sign that the purses are wrong.
const COMPARE: &str = "run `hongbao reconcile run --statement FILE` for details";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares {
    #[serde(with = "PacketTally")]
    pub funded: Tally,
    #[serde(with = "PacketTally")]
    pub credited: Tally,
    #[serde(with = "PacketTally")]
    pub refunded: Tally,
    #[serde(with = "PacketTally")]
    pub left: Tally,
    /// `None` while nothing of the build is released for payment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payouts: Option<Payouts>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SponsorShares {
    pub sponsor_id: u32,
    pub sponsor: String,
    #[serde(flatten)]
    pub shares: Shares,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The event's name; it may be empty.
    #[serde(default)]
    pub event: String,
    pub sponsors: Vec<SponsorShares>,
    pub total: Shares,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub amendments: Vec<AmendmentSummary>,
}

impl Shares {
    fn plus(self, other: Shares) -> Shares {
        Shares {
            funded: self.funded.plus(other.funded),
            credited: self.credited.plus(other.credited),
            refunded: self.refunded.plus(other.refunded),
            left: self.left.plus(other.left),
            payouts: [self.payouts, other.payouts].into_iter().flatten().reduce(Payouts::plus),
        }
    }

    fn add_up(&self) -> bool {
        let are_credits_divided =
            self.payouts.is_none_or(|payouts| payouts.total() == Some(self.credited.fen));
        are_credits_divided && self.funded == self.credited.plus(self.refunded).plus(self.left)
    }
}

/// Reads the state of each sponsor's money. It works at any time after funding.
pub async fn statement(kv: &dyn Kv, manifest: &Manifest) -> Result<Statement, RefundError> {
    let tag = manifest.build.tag();
    // Refunds first: what is credited later than that was not refunded.
    let found = sound_accounts(kv, tag).await?;
    // Purses before rows: what is released was credited earlier.
    let mut released = payouts::by_batch(kv, manifest.build).await.map_err(unreadable_purse)?;
    let has_payouts = !released.is_empty();
    let (credited, _) = credited(kv, manifest).await?;
    let mut sponsors: BTreeMap<u32, SponsorShares> = BTreeMap::new();
    for batch in &manifest.batches {
        let deposit = found.balance(Account { tag, batch: batch.batch, kind: AccountKind::Sponsor });
        if deposit == 0 && !batch.amount_fen.is_zero() {
            return guard(format!(
                "batch {} is not funded: this build was never activated in this cluster",
                batch.batch
            ));
        }
        let spent = credited.get(&batch.batch).copied().unwrap_or_default();
        let sums = has_payouts.then(|| released.remove(&batch.batch).unwrap_or_default());
        let payouts = sums.map(|sums| divide_credits(batch, spent, sums)).transpose()?;
        let shares = Shares { payouts, ..shares(batch, spent, found.refunded(tag, batch.batch))? };
        let sponsor_id = batch.sponsor_id;
        let sponsor = batch.sponsor.clone();
        let fresh = SponsorShares { sponsor_id, sponsor, shares: Shares::default() };
        let line = sponsors.entry(sponsor_id).or_insert(fresh);
        line.shares = line.shares.plus(shares);
    }
    check_none_is_foreign(&released)?;
    let sponsors: Vec<SponsorShares> = sponsors.into_values().collect();
    let total = sponsors.iter().fold(Shares::default(), |sum, line| sum.plus(line.shares));
    assert!(total.add_up(), "the sponsors' money does not add up: {total:?}");
    let budget = Tally { fen: manifest.amount_fen, count: manifest.count };
    assert!(total.funded == budget, "sponsors funded {:?} of a budget of {budget:?}", total.funded);
    Ok(Statement {
        event: manifest.event.clone(),
        sponsors,
        total,
        amendments: AmendmentSummary::all(manifest),
    })
}

/// Reads what each sponsor's winners have got, or are owed. Returns `None` before the refund, and if the sum of all is
/// `known`, because lapsed money takes a pass over the purses.
pub async fn spent(
    kv: &dyn Kv,
    manifest: &Manifest,
    lapsed_by_hand: &[(BatchId, Fen)],
    known: Option<Fen>,
) -> Result<Option<BTreeMap<u32, Fen>>, RefundError> {
    let tag = manifest.build.tag();
    let found = sound_accounts(kv, tag).await?;
    let inconsistent = || RefundError::Guard(format!("more went back than the budget had; {RECONCILE}"));
    let mut kept: Vec<(&BatchEntry, Fen)> = Vec::new();
    for batch in manifest.batches.iter().filter(|batch| !batch.amount_fen.is_zero()) {
        let Some(refunded) = found.refunded(tag, batch.batch) else { return Ok(None) };
        let rest = u64::try_from(refunded).ok().and_then(|fen| batch.amount_fen.checked_sub(Fen::new(fen)));
        let lapsed =
            lapsed_by_hand.iter().find(|(id, _)| *id == batch.batch).map_or(Fen::ZERO, |(_, fen)| *fen);
        kept.push((batch, rest.and_then(|fen| fen.checked_sub(lapsed)).ok_or_else(inconsistent)?));
    }
    let lapsed = store::sums(kv, manifest.build).await.map_err(unreadable_purse)?.lapsed;
    let in_all = money::sum(kept.iter().map(|(_, fen)| *fen)).and_then(|fen| fen.checked_sub(lapsed));
    if known.is_some() && in_all == known {
        return Ok(None);
    }
    let mut released = BTreeMap::new();
    if !lapsed.is_zero() {
        released = payouts::by_batch(kv, manifest.build).await.map_err(unreadable_purse)?;
    }
    let mut by_sponsor: BTreeMap<u32, Fen> = BTreeMap::new();
    for (batch, fen) in kept {
        let lapsed = released.remove(&batch.batch).unwrap_or_default().lapsed;
        let sum = by_sponsor.entry(batch.sponsor_id).or_default();
        *sum = fen.checked_sub(lapsed).and_then(|fen| sum.checked_add(fen)).ok_or_else(inconsistent)?;
    }
    Ok(Some(by_sponsor))
}

/// Makes a statement's checks of the purses against what a reconcile has found credited, and so reads no rows.
pub async fn check_purses(
    kv: &dyn Kv,
    manifest: &Manifest,
    credited: &BTreeMap<BatchId, Tally>,
) -> Result<(), RefundError> {
    let mut released = payouts::by_batch(kv, manifest.build).await.map_err(unreadable_purse)?;
    for batch in &manifest.batches {
        let sums = released.remove(&batch.batch).unwrap_or_default();
        divide_credits(batch, credited.get(&batch.batch).copied().unwrap_or_default(), sums)?;
    }
    check_none_is_foreign(&released)
}

/// Fails if purses hold anything beside the plan's batches, which the caller has taken out.
fn check_none_is_foreign(left: &BTreeMap<BatchId, Sums>) -> Result<(), RefundError> {
    match left.keys().next() {
        Some(batch) => {
            guard(format!("purses hold packets of batch {batch}, which the plan lacks; {COMPARE}"))
        }
        None => Ok(()),
    }
}

fn unreadable_purse(error: StoreError) -> RefundError {
    match error {
        StoreError::Kv(error) => error.into(),
        StoreError::Unreadable(_) => RefundError::Guard(format!("{error}; {COMPARE}")),
    }
}

fn divide_credits(batch: &BatchEntry, credited: Tally, sums: Sums) -> Result<Payouts, RefundError> {
    Payouts::of(credited.fen, sums).ok_or_else(|| {
        let released = format!("batch {} has released {} yuan", batch.batch, yuan(sums.released.get()));
        RefundError::Guard(format!(
            "{released}, but credited only {} yuan; {COMPARE}",
            yuan(credited.fen.get())
        ))
    })
}

/// Splits the money of one batch, of which `refund` fen went back.
fn shares(batch: &BatchEntry, credited: Tally, refund: Option<i64>) -> Result<Shares, RefundError> {
    let funded = Tally { fen: batch.amount_fen, count: batch.count };
    let rest = remainder(batch, credited)?;
    let (refunded, left) = match refund {
        None => (Tally::default(), rest),
        Some(fen) if u64::try_from(fen) == Ok(rest.fen.get()) => (rest, Tally::default()),
        Some(fen) => {
            let batch = batch.batch;
            let left = yuan(rest.fen.get());
            let refunded = format!("batch {batch} was refunded with {} yuan", yuan(fen));
            return guard(format!("{refunded}, but {left} yuan were not credited; {RECONCILE}"));
        }
    };
    let shares = Shares { funded, credited, refunded, left, payouts: None };
    assert!(shares.add_up(), "the money of batch {} does not add up: {shares:?}", batch.batch);
    assert!(refunded.fen.is_zero() || left.fen.is_zero(), "a refund leaves nothing of batch {}", batch.batch);
    Ok(shares)
}

//! The budget and the script of an event, and the changes that sponsors and planners make to them.
//!
//! Invariant: the planner accepts the terms after any changes. One sponsor and the last slot always stay, so
//! that users have something to win when the faults are over.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::RangeInclusive;

use admin::error::{Context, ErrorKind, OpError};
use oracles::invariants::i1_minting::Order;
use plan::{Batch, Budget};
use rand::RngExt;
use rand::seq::IndexedRandom;
use ticket::id::BatchId;
use ticket::record::Kind;
use toml::{Table, Value};
use world::UnixMs;
use world::rng::Stream;

use crate::drill::own_event::apportion;
use crate::drill::own_event::inputs::{order_of, scaled, share_line, slot_table};
use crate::schedule::Change;

/// Size of a changed or a new order, in percent of the one that it is made from.
const LOWERED_PERCENT: RangeInclusive<u64> = 50..=95;
const RAISED_PERCENT: RangeInclusive<u64> = 110..=200;
const JOINED_PERCENT: RangeInclusive<u64> = 1..=100;
const WEIGHTS: RangeInclusive<u64> = 1..=9;
/// Pause between the halves of a slot that is cut in two, and the length of the shortest half.
const GAP_MS: u64 = 600;
const HALF_MIN_MS: u64 = 1_000;

#[derive(Clone, Debug)]
struct Slot {
    id: String,
    start: UnixMs,
    end: UnixMs,
    /// Share of each kind, in hundredths of a percent.
    shares: BTreeMap<Kind, u64>,
}

#[derive(Clone, Debug)]
pub struct Terms {
    budget: Budget,
    /// Batches of the sponsors who have left.
    left: Vec<Batch>,
    slots: Vec<Slot>,
    /// Tables of the script other than slots and schemes.
    tables: Table,
}

impl Terms {
    /// Reads a budget, and a script with one scheme.
    pub fn parse(budget: Vec<u8>, script: &str) -> Result<Terms, OpError> {
        let plan = plan::parse(("budget.csv", budget), ("script.toml", script.into()));
        let plan = plan.map_err(|errors| OpError::new(ErrorKind::Invalid, errors.to_string()))?;
        let mut tables: Table = script.parse().context(ErrorKind::Invalid, "reading the script")?;
        tables.remove("slot");
        tables.remove("scheme");
        let shares = &plan.script.schemes[0].share;
        let slots = plan.script.slots.iter().enumerate().map(|(at, slot)| Slot {
            id: slot.id.clone(),
            start: slot.start_ms,
            end: slot.end_ms,
            shares: shares.iter().map(|(kind, shares)| (*kind, u64::from(shares[at]))).collect(),
        });
        Ok(Terms { slots: slots.collect(), budget: plan.budget, left: Vec::new(), tables })
    }

    pub fn orders(&self) -> Vec<Order> {
        self.budget.batches.iter().map(order_of).collect()
    }

    /// Returns the sponsor of each row.
    pub fn sponsors(&self) -> impl Iterator<Item = (BatchId, u32)> {
        self.budget.batches.iter().map(|batch| (batch.id, batch.sponsor_id))
    }

    /// Returns the sum of each sponsor's rows, unless one has left the budget, whose packets may have been won.
    pub fn totals_fen(&self) -> BTreeMap<u32, u64> {
        let mut totals = BTreeMap::new();
        for batch in &self.budget.batches {
            *totals.entry(batch.sponsor_id).or_default() += batch.total.get();
        }
        totals.retain(|sponsor_id, _| self.left.iter().all(|batch| batch.sponsor_id != *sponsor_id));
        totals
    }

    /// Moves a part of one row to a new row of the same sponsor, and says so.
    pub fn move_to_new_row(&mut self, chance: &mut Stream) -> Option<String> {
        let id = BatchId(
            self.budget.batches.iter().chain(&self.left).map(|batch| batch.id.0).max()?.checked_add(1)?,
        );
        let at = chance.random_range(0..self.budget.batches.len());
        let batch = &mut self.budget.batches[at];
        let kept = (batch.count * chance.random_range(LOWERED_PERCENT)).div_ceil(100);
        let moved = Some(batch.count - kept).filter(|moved| *moved > 0)?;
        let new = Batch { id, ..scaled(batch, moved) };
        *batch = scaled(batch, kept);
        let said = format!("sponsor {} moves {moved} packets to row {id}", new.sponsor_id);
        self.budget.batches.push(new);
        Some(said)
    }

    /// Returns the batches whose kind has no share in the slots after the first `begun`.
    pub fn without_share(&self, begun: usize) -> BTreeSet<BatchId> {
        let has_share = |kind| self.slots.iter().skip(begun).any(|slot| 0 < slot.shares[&kind]);
        self.budget.batches.iter().filter(|batch| !has_share(batch.kind)).map(|batch| batch.id).collect()
    }

    pub fn budget_csv(&self) -> Vec<u8> {
        self.budget.to_csv()
    }

    /// Returns the script. Its only scheme is `A`.
    pub fn script(&self) -> String {
        let mut text = self.tables.to_string();
        text.extend(self.slots.iter().map(|slot| slot_table(&slot.id, slot.start..slot.end)));
        let _ = writeln!(text, "[[scheme]]\nid = \"A\"");
        for Slot { id, shares, .. } in &self.slots {
            text.extend(shares.iter().map(|(kind, share)| share_line(*kind, id, *share)));
        }
        text
    }

    /// Makes a change, and says what it is; `None` if nothing is there to change. The first `begun` slots
    /// stay as they are.
    pub fn change(&mut self, change: Change, begun: usize, chance: &mut Stream) -> Option<String> {
        match change {
            Change::Leave => self.leave(chance),
            Change::Lower => self.resize(chance.random_range(LOWERED_PERCENT), chance),
            Change::Raise => self.resize(chance.random_range(RAISED_PERCENT), chance),
            Change::Join => self.join(chance),
            Change::DropSlot => self.drop_slot(begun, chance),
            Change::AddSlot => self.add_slot(begun, chance),
            Change::Reweigh => self.reweigh(begun, chance),
            // An option of the command, which changes neither file.
            Change::CarryOver => Some("what is left is carried over".to_owned()),
        }
    }

    fn leave(&mut self, chance: &mut Stream) -> Option<String> {
        let sponsor = self.budget.batches.choose(chance)?.sponsor_id;
        if self.budget.batches.iter().all(|batch| batch.sponsor_id == sponsor) {
            return None;
        }
        self.left.extend(self.budget.batches.extract_if(.., |batch| batch.sponsor_id == sponsor));
        // The sponsor's pages stay, with their promises.
        let pages = self.tables.get_mut("page").and_then(Value::as_array_mut);
        for page in pages.into_iter().flatten().filter_map(Value::as_table_mut) {
            if page.get("merchant_id").and_then(Value::as_integer) == Some(sponsor.into()) {
                page.remove("merchant_id");
            }
        }
        Some(format!("sponsor {sponsor} leaves"))
    }

    fn resize(&mut self, percent: u64, chance: &mut Stream) -> Option<String> {
        let at = chance.random_range(0..self.budget.batches.len());
        let batch = &mut self.budget.batches[at];
        let before = batch.count;
        *batch = scaled(batch, (before * percent).div_ceil(100));
        let Batch { sponsor_id, count, .. } = batch;
        (*count != before).then(|| format!("sponsor {sponsor_id} orders {count} packets instead of {before}"))
    }

    fn join(&mut self, chance: &mut Stream) -> Option<String> {
        let returning = self.left.pop_if(|_| chance.random_ratio(1, 2));
        let batch = returning.or_else(|| self.newcomer(chance))?;
        let said = format!("sponsor {} joins with {} packets", batch.sponsor_id, batch.count);
        self.budget.batches.push(batch);
        self.budget.batches.sort_by_key(|batch| batch.id);
        Some(said)
    }

    /// Returns the order of a new sponsor, which is like one of the others.
    fn newcomer(&self, chance: &mut Stream) -> Option<Batch> {
        let known: Vec<&Batch> = self.budget.batches.iter().chain(&self.left).collect();
        let id = BatchId(known.iter().map(|batch| batch.id.0).max()?.checked_add(1)?);
        let sponsor_id = known.iter().map(|batch| batch.sponsor_id).max()?.checked_add(1)?;
        let model = known.choose(chance)?;
        let count = (model.count * chance.random_range(JOINED_PERCENT)).div_ceil(100);
        let sponsor_name = format!("Sponsor {sponsor_id}");
        Some(Batch { id, sponsor_id, sponsor_name, account: format!("ESC-{id}"), ..scaled(model, count) })
    }

    fn drop_slot(&mut self, open: usize, chance: &mut Stream) -> Option<String> {
        let before_the_last: Vec<usize> = (open..self.slots.len() - 1).collect();
        let dropped = self.slots.remove(*before_the_last.choose(chance)?);
        let last = self.slots.last_mut()?;
        for (kind, share) in dropped.shares {
            *last.shares.entry(kind).or_default() += share;
        }
        Some(format!("slot {} is dropped", dropped.id))
    }

    fn add_slot(&mut self, open: usize, chance: &mut Stream) -> Option<String> {
        let half_ms = |slot: &Slot| (slot.end.0 - slot.start.0).saturating_sub(GAP_MS) / 2;
        let long: Vec<usize> =
            (open..self.slots.len()).filter(|at| HALF_MIN_MS <= half_ms(&self.slots[*at])).collect();
        let at = *long.choose(chance)?;
        let mut id = format!("{}b", self.slots[at].id);
        while self.slots.iter().any(|slot| slot.id == id) {
            id.push('b');
        }
        let first = &mut self.slots[at];
        let half_ms = half_ms(first);
        let mut shares = BTreeMap::new();
        for (kind, share) in &mut first.shares {
            shares.insert(*kind, *share / 2);
            *share -= *share / 2;
        }
        let said = format!("slot {id} is added");
        let second = Slot { id, start: UnixMs(first.end.0 - half_ms), end: first.end, shares };
        first.end = UnixMs(first.start.0 + half_ms);
        self.slots.insert(at + 1, second);
        Some(said)
    }

    /// Divides anew what the open slots have of each kind.
    fn reweigh(&mut self, open: usize, chance: &mut Stream) -> Option<String> {
        let slots = self.slots.get_mut(open..).filter(|slots| 1 < slots.len())?;
        let kinds: BTreeSet<Kind> = slots[0].shares.keys().copied().collect();
        for kind in kinds {
            let whole = slots.iter().map(|slot| slot.shares[&kind]).sum();
            let weights: Vec<u64> = slots.iter().map(|_| chance.random_range(WEIGHTS)).collect();
            for (slot, share) in slots.iter_mut().zip(apportion(whole, &weights)) {
                slot.shares.insert(kind, share);
            }
        }
        Some(format!("{} slots get other shares", slots.len()))
    }
}

//! Merges the slots of a changed script with those of the running event. Slots are matched by their ids.
//!
//! Invariant: a slot that has begun keeps its number, times, day and windows, whatever the script says.

use std::collections::BTreeMap;

use ticket::amendment::Progress;
use ticket::id::SlotNo;
use ticket::keys::slots::BLANK_SLOT;
use ticket::manifest::{SlotEntry, WindowEntry};
use ticket::record::Kind;

use super::base::Base;
use crate::error::BuildError;
use crate::inputs::Plan;
use crate::limits::SLOT_COUNT_MAX;
use crate::script::Scheme;

/// A scheme's shares of the slots that have not begun, by kind.
#[derive(Default)]
pub(super) struct Weights(BTreeMap<Kind, BTreeMap<SlotNo, u64>>);

impl Weights {
    /// Reads a scheme. `numbers` has each slot of its script, or `None` for one that has begun.
    fn new(scheme: &Scheme, numbers: &[Option<SlotNo>]) -> Weights {
        let of_kind = |(kind, shares): (&Kind, &Vec<u32>)| {
            let shares = numbers.iter().zip(shares);
            (*kind, shares.filter_map(|(slot, share)| Some(((*slot)?, u64::from(*share)))).collect())
        };
        Weights(scheme.share.iter().map(of_kind).collect())
    }

    pub fn of(&self, kind: Kind, slot: SlotNo) -> u64 {
        self.0.get(&kind).and_then(|shares| shares.get(&slot)).copied().unwrap_or(0)
    }

    pub fn sum(&self, kind: Kind) -> u64 {
        self.0.get(&kind).map_or(0, |shares| shares.values().sum())
    }
}

pub(super) struct Lineup {
    /// Slots that have begun, then the others in the script's order. Their counts are not set.
    pub slots: Vec<SlotEntry>,
    /// Slots of the new plan that have not begun.
    pub open: Vec<SlotNo>,
    /// Slots of the amended edition that have not begun.
    pub were_open: Vec<SlotNo>,
    pub old_weights: Weights,
    pub weights: Weights,
    pub windows: Vec<WindowEntry>,
    /// Day of each slot, by its number; empty without a limit for days.
    pub days: Vec<u16>,
    pub next_slot: SlotNo,
}

impl Lineup {
    pub fn new(
        base: &Base,
        (plan, scheme): (&Plan, &Scheme),
        progress: &Progress,
        notes: &mut Vec<String>,
    ) -> Result<Lineup, BuildError> {
        let manifest = &base.manifest;
        let has_begun = |slot: SlotNo| manifest.slot(slot).is_some() && !progress.open.contains(&slot);
        let known: BTreeMap<&str, &SlotEntry> = manifest.slots.iter().map(|slot| (&*slot.id, slot)).collect();
        let mut slots: Vec<SlotEntry> =
            manifest.slots.iter().filter(|it| has_begun(it.slot)).cloned().collect();
        let mut next_slot = manifest.next_numbers().1;
        let mut numbers = Vec::new();
        for slot in &plan.script.slots {
            let was = known.get(&*slot.id);
            if let Some(was) = was.filter(|was| has_begun(was.slot)) {
                if (was.start_ms, was.end_ms) != (slot.start_ms, slot.end_ms) {
                    notes.push(format!("slot {} has begun, so its new times have no effect", slot.id));
                }
                numbers.push(None);
                continue;
            }
            if SLOT_COUNT_MAX <= slots.len() || BLANK_SLOT <= next_slot {
                return Err(BuildError::Amend(format!("an event can have at most {SLOT_COUNT_MAX} slots")));
            }
            let no = was.map_or(next_slot, |was| was.slot);
            next_slot.0 += u16::from(was.is_none());
            numbers.push(Some(no));
            let start_ms = slot.start_ms;
            let end_ms = slot.end_ms;
            slots.push(SlotEntry { slot: no, id: slot.id.clone(), start_ms, end_ms, count: 0, curve: [] });
        }
        let open: Vec<SlotNo> = numbers.iter().flatten().copied().collect();
        if open.is_empty() && progress.open.is_empty() && !changes_only_the_page(base, plan, scheme) {
            let hint = "add a slot to the script, or use `hongbao sponsor stop` for the running one";
            return Err(BuildError::Amend(format!(
                "every slot has begun, so only the brand can be amended: {hint}"
            )));
        }

        let mut windows: Vec<WindowEntry> =
            manifest.windows.iter().filter(|it| has_begun(it.slot)).cloned().collect();
        for window in &plan.script.windows {
            let slot = numbers[usize::from(window.slot.0)];
            windows.extend(slot.map(|slot| WindowEntry { slot, ..window.clone() }));
        }
        let old_numbers = base.plan.script.slots.iter().map(|slot| known.get(&*slot.id).map(|it| it.slot));
        let old_numbers: Vec<_> = old_numbers.map(|no| no.filter(|no| !has_begun(*no))).collect();
        let old_scheme = base.plan.scheme(&manifest.scheme);
        Ok(Lineup {
            days: days(base, plan, &slots),
            slots,
            open,
            were_open: progress.open.iter().copied().collect(),
            old_weights: old_scheme.map(|scheme| Weights::new(scheme, &old_numbers)).unwrap_or_default(),
            weights: Weights::new(scheme, &numbers),
            windows,
            next_slot,
        })
    }

    /// Compares the slot's part of what is left of a kind with its part under the former scheme.
    pub fn compare(&self, kind: Kind, slot: SlotNo) -> std::cmp::Ordering {
        let now = self.weights.of(kind, slot) * self.old_weights.sum(kind).max(1);
        let before = self.old_weights.of(kind, slot) * self.weights.sum(kind).max(1);
        now.cmp(&before)
    }
}

/// Returns true if the inputs have another brand, and the same budget and scheme. That needs no slot to put money in.
fn changes_only_the_page(base: &Base, plan: &Plan, scheme: &Scheme) -> bool {
    let manifest = &base.manifest;
    let [before, after] =
        [&manifest.campaign, &plan.script.campaign].map(|it| it.as_ref().map(|it| &it.brand));
    before != after && plan.budget_bytes == base.plan.budget_bytes && scheme.id == manifest.scheme
}

/// Numbers the days. A date keeps the number that it has, because users' packets are counted under it.
fn days(base: &Base, plan: &Plan, slots: &[SlotEntry]) -> Vec<u16> {
    let periods = &base.manifest.period_limits;
    if periods.claims_per_day_max.is_none() {
        return Vec::new();
    }
    let date_of = |slot: &SlotEntry| plan.script.date_of(slot.start_ms);
    let known = base.manifest.slots.iter().map(|slot| (date_of(slot), periods.day_of(slot.slot)));
    let mut numbers: BTreeMap<_, u16> = known.collect();
    let mut days = vec![0; slots.iter().map(|slot| usize::from(slot.slot.0) + 1).max().unwrap_or(0)];
    for slot in slots {
        let next = numbers.values().max().map_or(0, |last| last.saturating_add(1));
        days[usize::from(slot.slot.0)] = *numbers.entry(date_of(slot)).or_insert(next);
    }
    days
}

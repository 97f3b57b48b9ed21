//! Joins what an amendment keeps and what it has minted into the next manifest. This module is pure.
//!
//! Invariant: every batch that was ever funded stays listed. A sponsor's total never falls, and rises only by what
//! the sponsor's other batches cannot spare.

use std::collections::{BTreeMap, BTreeSet};

use ticket::amendment::{Amendment, AmendmentId, Carried, Changes, Lot, Packets};
use ticket::id::{BatchId, FileNo};
use ticket::manifest::{BatchEntry, KeyEntry, Manifest};
use ticket::money::{self, Fen};
use ticket::succession;
use ticket::user_limits::PeriodLimits;
use world::UnixMs;
use world::mutant::{Mutant, armed};

use super::base::Base;
use super::census::{LotId, lot_of};
use super::lineup::Lineup;
use crate::build::{Minted, finished, planned_manifest};
use crate::inputs::Plan;
use crate::script::Scheme;

pub(super) struct Parts {
    pub id: AmendmentId,
    pub made_ms: UnixMs,
    pub first_packet: u64,
    pub lots: Vec<Lot>,
    pub replaced: BTreeSet<LotId>,
    pub carried: Vec<Carried>,
    pub minted: Minted,
}

pub(super) fn manifest(
    base: &Base,
    (plan, scheme): (&Plan, &Scheme),
    lineup: Lineup,
    parts: Parts,
) -> Manifest {
    let old = &base.manifest;
    let Parts { id, made_ms, first_packet, replaced, carried, minted, .. } = parts;
    let planned = planned_manifest(plan, &scheme.id);
    let rows = planned.batches.clone();
    let batches = funded(&old.batches, &rows);

    let mut lots = old.lots().expect("it was checked on loading");
    let mut keys = old.keys.clone();
    for lot in lots.extract_if(.., |lot| replaced.contains(&(lot.slot, lot.amendment))) {
        for key in lot.keys() {
            keys[usize::from(key.0) - 1] = KeyEntry { key, count: 0, amount_fen: Fen::ZERO };
        }
    }
    lots.extend(parts.lots);
    let new_keys = &minted.keys[keys.len()..];
    keys.extend(new_keys);

    let first_file = old.next_numbers().0;
    let amendment = Amendment {
        id,
        made_ms,
        base: base.digest,
        scheme: scheme.id.clone(),
        next_file: minted.files.last().map_or(first_file, |file| FileNo(file.entry.no.0 + 1)),
        next_slot: lineup.next_slot,
        first_packet,
        minted: Packets {
            count: new_keys.iter().map(|key| key.count).sum(),
            amount_fen: money::sum(new_keys.iter().map(|key| key.amount_fen)).expect("part of a budget"),
        },
        instant: minted.instant,
        carried,
        changes: Changes::default(),
    };
    let kept = old.files.iter().filter(|file| !replaced.contains(&lot_of(&file.entry)));
    let files: Vec<_> = kept.cloned().chain(minted.files).collect();
    let mut slots = lineup.slots;
    for slot in &mut slots {
        let of_slot = files.iter().filter(|file| file.entry.slot == slot.slot);
        slot.count = of_slot.map(|file| u64::from(file.entry.count)).sum();
    }
    let manifest = Manifest {
        build: old.build,
        seeded: old.seeded,
        period_limits: PeriodLimits { days: lineup.days, ..old.period_limits.clone() },
        key_count: u16::try_from(keys.len()).expect("the keys were counted before minting"),
        key_budget_fen: old.key_budget_fen.max(planned.key_budget_fen),
        count: batches.iter().map(|batch| batch.count).sum(),
        amount_fen: money::sum(batches.iter().map(|batch| batch.amount_fen)).expect("at most 65 budgets"),
        instant: old.instant,
        slots,
        windows: lineup.windows,
        batches,
        keys,
        files,
        lots,
        amendments: old.amendments.iter().cloned().chain([amendment]).collect(),
        ..planned
    };
    with_changes(finished(manifest, plan), old, &rows)
}

/// Settles what each batch is funded with, and records what the new edition changes.
fn with_changes(mut manifest: Manifest, old: &Manifest, rows: &[BatchEntry]) -> Manifest {
    if !armed(Mutant::DepositPerRow) {
        use_spare_money(&mut manifest, old, rows);
    }
    let changes = succession::changes(old, &manifest);
    manifest.amendments.last_mut().expect("it was just added").changes = changes;
    manifest.format = manifest.oldest_format();
    manifest
}

/// Lowers the batches that have money to spare, as far as their sponsor's other batches have risen.
fn use_spare_money(manifest: &mut Manifest, old: &Manifest, rows: &[BatchEntry]) {
    // A batch needs what its row names or, without a row, what its remaining packets hold.
    let mut needed: BTreeMap<BatchId, Packets> = BTreeMap::new();
    for ((_, batch), packets) in manifest.planned_by_slot() {
        let sum = needed.entry(batch).or_default();
        *sum = sum.checked_add(packets).expect("parts of a budget");
    }
    needed
        .extend(rows.iter().map(|row| (row.batch, Packets { count: row.count, amount_fen: row.amount_fen })));

    let mut risen: BTreeMap<u32, Fen> = BTreeMap::new();
    for batch in &manifest.batches {
        let earlier = old.batch(batch.batch).map_or(Fen::ZERO, |was| was.amount_fen);
        let rise = batch.amount_fen.checked_sub(earlier).expect("no batch was lowered yet");
        let sum = risen.entry(batch.sponsor_id).or_default();
        *sum = sum.checked_add(rise).expect("parts of a budget");
    }
    for batch in &mut manifest.batches {
        let needed = needed.get(&batch.batch).copied().unwrap_or_default();
        let risen = risen.entry(batch.sponsor_id).or_default();
        let spare = batch.amount_fen.checked_sub(needed.amount_fen).unwrap_or_default();
        let moved = spare.min(*risen);
        *risen = risen.checked_sub(moved).expect("it is the lesser");
        batch.amount_fen = batch.amount_fen.checked_sub(moved).expect("it is spare");
        if moved == spare && !moved.is_zero() {
            batch.count = needed.count;
        }
    }
    manifest.count = manifest.batches.iter().map(|batch| batch.count).sum();
    let amounts = manifest.batches.iter().map(|batch| batch.amount_fen);
    manifest.amount_fen = money::sum(amounts).expect("it has not risen");
}

/// Gives each batch the most that it has had, or that its row names.
fn funded(earlier: &[BatchEntry], budget: &[BatchEntry]) -> Vec<BatchEntry> {
    let mut batches: BTreeMap<BatchId, BatchEntry> =
        earlier.iter().map(|it| (it.batch, it.clone())).collect();
    for row in budget {
        let was = batches.get(&row.batch).unwrap_or(row);
        let count = was.count.max(row.count);
        let amount_fen = was.amount_fen.max(row.amount_fen);
        batches.insert(row.batch, BatchEntry { count, amount_fen, ..row.clone() });
    }
    batches.into_values().collect()
}

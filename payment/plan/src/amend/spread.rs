//! Decides which lots stay, and what is minted for each slot that has not begun.
//!
//! ```text
//!   a batch's packets in a slot stay     if its row still covers them, and the slot's share has not fallen
//!   the rest of the batch is added       to the slots that lack most of their share, as a new lot
//!   a lot with packets that cannot stay  is replaced; its other packets are minted again, with the same sums
//! ```
//! So a sponsor who joins or raises costs only the new packets.
//!
//! Invariant: for each batch, the kept and the minted packets add up to its rest, to the fen, unless no slot
//! has a share of its kind.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use rand::Rng;
use ticket::id::{BatchId, SlotNo};
use ticket::money::{Fen, Tally};
use ticket::record::Kind;

use super::base::Base;
use super::census::{Census, LotId, Stock};
use super::lineup::Lineup;
use super::rest::{has_same_packets, rest, without};
use crate::apportion::SlotShare;
use crate::budget::Batch;
use crate::error::BuildError;
use crate::inputs::Plan;
use crate::round::Table;
use crate::seeds::{Purpose, Seeds};
use crate::tally::compare_means;

/// Lots that a slot may have. Nodes claim from each separately, so more are merged.
const LOTS_MAX: usize = 4;
/// Bits of a weight by which packets are divided.
const WEIGHT_BITS: u32 = 32;

pub(super) struct Spread {
    /// Packets to mint, by slot.
    pub shares: Vec<(SlotNo, Vec<SlotShare>)>,
    pub replaced: BTreeSet<LotId>,
}

/// Packets that are divided together: the new ones of a batch, or of one of its tiers.
struct Line {
    batch: BatchId,
    face: Option<Fen>,
    sum: Tally,
    /// By the slot's place among the open ones.
    weights: Vec<u64>,
}

/// New packets by slot and batch.
type Minted = BTreeMap<SlotNo, BTreeMap<BatchId, Stock>>;

pub(super) fn spread(
    (base, plan): (&Base, &Plan),
    lineup: &Lineup,
    census: &mut Census<'_>,
    seeds: &Seeds,
    notes: &mut Vec<String>,
) -> Result<Spread, BuildError> {
    let carried: BTreeSet<BatchId> =
        census.carried.iter().flat_map(|it| &it.batches).map(|it| it.batch).collect();
    let is_untouched = |batch: &&Batch| {
        let is_same =
            |was: &Batch| (was.count, was.total, &was.split) == (batch.count, batch.total, &batch.split);
        let mut slots = lineup.open.iter().chain(&lineup.were_open);
        row_of(&base.plan, batch.id).is_some_and(|was| is_same(was) && has_same_packets(was, batch))
            && !carried.contains(&batch.id)
            && slots.all(|slot| lineup.compare(batch.kind, *slot) == Ordering::Equal)
    };
    let (untouched, touched): (Vec<&Batch>, Vec<&Batch>) = plan.budget.batches.iter().partition(is_untouched);
    census.count_faces(&with_tiers(&touched), |_| true)?;

    let mut staying: BTreeMap<BatchId, BTreeSet<SlotNo>> = BTreeMap::new();
    staying.extend(untouched.iter().map(|batch| (batch.id, lineup.open.iter().copied().collect())));
    let mut lines: BTreeMap<Kind, Vec<Line>> = BTreeMap::new();
    for batch in touched {
        let (slots, added) = replan(base, batch, lineup, census, notes)?;
        staying.insert(batch.id, slots);
        lines.entry(batch.kind).or_default().extend(added);
    }
    let mut minted = Minted::new();
    for (kind, lines) in lines {
        divide(kind, lines, &lineup.open, seeds, &mut minted);
    }

    let stays = |batch: &BatchId, lot: &LotId| staying.get(batch).is_some_and(|slots| slots.contains(&lot.0));
    let replaced = replaced(base, lineup, census, &minted, stays);
    census.count_faces(&with_tiers(&untouched), |lot| replaced.contains(&lot))?;
    for (batch, lots) in &census.stocks {
        for (lot, stock) in lots.iter().filter(|(lot, _)| replaced.contains(lot) && stays(batch, lot)) {
            minted.entry(lot.0).or_default().entry(*batch).or_default().add(stock);
        }
    }
    let shares = minted.into_iter().map(|(slot, stocks)| (slot, shares_of(plan, &stocks)));
    Ok(Spread { shares: shares.collect(), replaced })
}

fn row_of(plan: &Plan, id: BatchId) -> Option<&Batch> {
    let batches = &plan.budget.batches;
    batches.get(batches.binary_search_by_key(&id, |batch| batch.id).ok()?)
}

fn with_tiers(batches: &[&Batch]) -> BTreeSet<BatchId> {
    batches.iter().filter(|batch| !batch.split.tiers().is_empty()).map(|batch| batch.id).collect()
}

/// Returns the slots in which a batch's packets stay, and the packets that it adds.
fn replan(
    base: &Base,
    batch: &Batch,
    lineup: &Lineup,
    census: &Census<'_>,
    notes: &mut Vec<String>,
) -> Result<(BTreeSet<SlotNo>, Vec<Line>), BuildError> {
    let mut begun = Stock::default();
    let mut kept: BTreeMap<SlotNo, Stock> = BTreeMap::new();
    for ((slot, _), stock) in census.stocks.get(&batch.id).into_iter().flatten() {
        let sum = if lineup.were_open.contains(slot) { kept.entry(*slot).or_default() } else { &mut begun };
        sum.add(stock);
    }
    let mut rest = rest(batch, &begun).map_err(BuildError::Amend)?;
    let has_slots = 0 < lineup.weights.sum(batch.kind);
    if !has_slots {
        rest = Stock::default();
    }
    let unplanned = batch.total.get() - begun.sum.fen.get() - rest.sum.fen.get();
    if 0 < unplanned {
        let why =
            if has_slots { "do not fit its packets" } else { "have no slot left with a share of their kind" };
        notes.push(format!(
            "{} yuan of batch {} {why}, and will be refunded",
            Fen::new(unplanned),
            batch.label()
        ));
    }

    let all = total(&kept).sum;
    let is_covered = all.count <= rest.sum.count && all.fen <= rest.sum.fen;
    let is_alike = row_of(&base.plan, batch.id).is_some_and(|was| has_same_packets(was, batch));
    kept.retain(|slot, _| {
        let has_share = 0 < lineup.weights.of(batch.kind, *slot);
        is_covered && is_alike && has_share && lineup.compare(batch.kind, *slot) != Ordering::Less
    });
    let added = without(batch, &rest, &total(&kept)).unwrap_or_else(|| {
        kept.clear();
        rest.clone()
    });
    let has_grown = all != rest.sum;
    let line = |face: Option<Fen>, sum: Tally| {
        let count =
            |stock: &Stock| face.map_or(stock.sum.count, |it| stock.faces.get(&it).copied().unwrap_or(0));
        let held = |slot: SlotNo| kept.get(&slot).map(count);
        Line {
            batch: batch.id,
            face,
            sum,
            weights: lacking(batch.kind, lineup, count(&rest), held, has_grown),
        }
    };
    let mut lines: Vec<Line> = match batch.split.tiers() {
        [] => vec![line(None, added.sum)],
        _ => {
            let faces = added.faces.iter();
            faces.map(|(face, n)| line(Some(*face), Tally::new(*n, Fen::new(n * face.get())))).collect()
        }
    };
    lines.retain(|line| 0 < line.sum.count);
    Ok((kept.into_keys().collect(), lines))
}

fn total(stocks: &BTreeMap<SlotNo, Stock>) -> Stock {
    let mut total = Stock::default();
    stocks.values().for_each(|stock| total.add(stock));
    total
}

/// Returns weights for the open slots, in proportion to what each lacks of its share of `packets`.
fn lacking(
    kind: Kind,
    lineup: &Lineup,
    packets: u64,
    held: impl Fn(SlotNo) -> Option<u64>,
    has_grown: bool,
) -> Vec<u64> {
    let whole = u128::from(lineup.weights.sum(kind));
    let lacks = |slot: &SlotNo| {
        let share = u128::from(packets) * u128::from(lineup.weights.of(kind, *slot));
        match held(*slot) {
            // It lacks only what was rounded off, which is not worth a new lot.
            Some(_) if !has_grown && lineup.compare(kind, *slot) == Ordering::Equal => 0,
            held => share.saturating_sub(u128::from(held.unwrap_or(0)) * whole),
        }
    };
    let lacking: Vec<u128> = lineup.open.iter().map(lacks).collect();
    let Some(bits) = lacking.iter().max().and_then(|most| most.checked_ilog2()) else {
        return lineup.open.iter().map(|slot| lineup.weights.of(kind, *slot)).collect();
    };
    let narrow =
        |lacks: u128| u64::try_from(lacks >> bits.saturating_sub(WEIGHT_BITS)).expect("it was shifted");
    lacking.into_iter().map(narrow).collect()
}

/// Divides the lines of one kind among the slots, as `plan build` does: dearest first, and rounded together.
fn divide(kind: Kind, lines: Vec<Line>, slots: &[SlotNo], seeds: &Seeds, minted: &mut Minted) {
    if lines.is_empty() {
        return;
    }
    let mut rng = seeds.stream(Purpose::SLOTS, kind as u64);
    let mut lines: Vec<(u32, Line)> = lines.into_iter().map(|line| (rng.next_u32(), line)).collect();
    lines.sort_by(|(draw, line), (other_draw, other)| {
        compare_means(other.sum, line.sum).then(draw.cmp(other_draw))
    });
    let mut packets = Table::new(slots.len());
    for (_, line) in &lines {
        packets.push(line.sum.count, line.weights.iter().copied());
    }
    let packets = packets.round(&mut rng);
    let mut money = Table::new(slots.len());
    for ((_, line), counts) in lines.iter().zip(packets.chunks(slots.len())) {
        money.push(line.sum.fen.get(), counts.iter().copied());
    }
    let money = money.round(&mut rng);
    for (cell, (packets, fen)) in packets.into_iter().zip(money).enumerate().filter(|(_, (n, _))| 0 < *n) {
        let (_, line) = &lines[cell / slots.len()];
        let faces = line.face.map(|face| (face, packets)).into_iter().collect();
        let stock = minted.entry(slots[cell % slots.len()]).or_default().entry(line.batch).or_default();
        stock.add(&Stock { sum: Tally::new(packets, Fen::new(fen)), faces });
    }
}

/// Returns the lots with packets that cannot stay, and those that are merged because their slot has too many.
fn replaced(
    base: &Base,
    lineup: &Lineup,
    census: &Census<'_>,
    minted: &Minted,
    stays: impl Fn(&BatchId, &LotId) -> bool,
) -> BTreeSet<LotId> {
    let mut replaced = BTreeSet::new();
    for (batch, lots) in &census.stocks {
        replaced.extend(lots.keys().filter(|lot| lineup.were_open.contains(&lot.0) && !stays(batch, lot)));
    }
    let lots = base.manifest.lots().expect("it was checked on loading");
    for slot in minted.keys() {
        let of_slot = lots.iter().map(|lot| (lot.slot, lot.amendment)).filter(|lot| lot.0 == *slot);
        let kept: Vec<LotId> = of_slot.filter(|lot| !replaced.contains(lot)).collect();
        if LOTS_MAX <= kept.len() {
            replaced.extend(&kept[1..]);
        }
    }
    replaced
}

fn shares_of(plan: &Plan, stocks: &BTreeMap<BatchId, Stock>) -> Vec<SlotShare> {
    let batches = &plan.budget.batches;
    let share = |(id, stock): (&BatchId, &Stock)| {
        let place = batches.binary_search_by_key(id, |batch| batch.id).expect("only rows are minted");
        let tiers = batches[place].split.tiers().iter();
        SlotShare {
            batch: u32::try_from(place).expect("batches have 16-bit ids"),
            count: stock.sum.count,
            total_fen: stock.sum.fen.get(),
            tiers: tiers.map(|tier| stock.faces.get(&tier.face).copied().unwrap_or(0)).collect(),
        }
    };
    stocks.iter().map(share).collect()
}

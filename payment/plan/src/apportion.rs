//! Apportions the packets and the money of every batch to slots and files, before any packet is minted.
//!
//! ```text
//!   batch count --percentages--> slots --evenly--> nodes --evenly--> files     sizes of files (see `round`)
//!   slot's batches --at random, halving the files again and again--> cells     counts in files
//!   batch's money in the slot --distributed like its packets--> cells          money in files
//! ```
//! A cell is one batch in one file. Counting first makes files independent of each other, and together
//! they are one fair shuffle of all packets of the slot (a multivariate hypergeometric draw).
//!
//! To divide batches among slots, each batch becomes a line of a table, or one line for each face value if it
//! has tiers. The lines of one kind are sorted by mean packet value, highest first, and rounded together. No
//! prefix of a column is off by a whole packet, so a slot's money cannot drift.
//!
//! Invariant: money and counts add up to the budget, over the slots of each batch and over the cells of each
//! file. For each kind, a slot's packets are within one packet of its share, and its money is within one
//! largest packet. Each line is within one packet of its share.

use std::collections::BTreeMap;

use rand::Rng;
use ticket::amendment::{AmendmentId, Lot};
use ticket::id::{FileNo, SlotNo};
use ticket::money::{Fen, Tally};
use ticket::record::Kind;
use world::NodeId;
use world::rng::Stream;

use super::amount;
use super::budget::{Batch, Split, Tier};
use super::error::BuildError;
use super::inputs::Plan;
use super::key_ranges::{KeyAssigner, KeyRange};
use super::limits::{FILE_COUNT_MAX, FILES_PER_NODE_MIN, KEY_COUNT_MAX};
use super::placement::Placement;
use super::round::Table;
use super::sampling::sample_many;
use super::script::{SHARE_WHOLE, Scheme};
use super::seeds::{Purpose, Seeds};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    /// The batch's place in the budget.
    pub batch: u32,
    pub count: u32,
    pub total_fen: u64,
    /// Packets of each of its tiers; empty for other splits.
    pub tiers: Box<[u32]>,
    pub keys: KeyRange,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FilePlan {
    pub no: FileNo,
    pub slot: SlotNo,
    pub holders: Vec<NodeId>,
    /// The dense number of its first packet: packets are numbered file after file.
    pub first: u64,
    pub count: u32,
    pub cells: Vec<Cell>,
}

impl FilePlan {
    fn end(&self) -> u64 {
        self.first + u64::from(self.count)
    }

    fn total_fen(&self) -> u64 {
        self.cells.iter().map(|cell| cell.total_fen).sum()
    }
}

#[derive(Debug)]
pub(crate) struct Apportionment {
    pub files: Vec<FilePlan>,
    pub key_count: u16,
}

impl Apportionment {
    pub fn packets(&self) -> u64 {
        self.files.iter().map(|file| u64::from(file.count)).sum()
    }

    /// Moves the numbers of files, packets and keys behind those of an earlier edition.
    pub fn renumber(
        &mut self,
        first_file: FileNo,
        first_packet: u64,
        keys_before: u16,
    ) -> Result<(), BuildError> {
        let hint = "raise seal.key_budget_yuan";
        let too_many =
            || BuildError::Amend(format!("the event would use over {KEY_COUNT_MAX} data keys; {hint}"));
        self.key_count = self.key_count.checked_add(keys_before).ok_or_else(too_many)?;
        for file in &mut self.files {
            file.no.0 += first_file.0;
            file.first += first_packet;
            for cell in &mut file.cells {
                cell.keys.first += keys_before;
                cell.keys.last += keys_before;
            }
        }
        Ok(())
    }

    /// Returns one lot for each slot with files.
    pub fn lots(&self, amendment: Option<AmendmentId>) -> Vec<Lot> {
        let lot = |files: &[FilePlan]| {
            let keys = || files.iter().flat_map(|file| &file.cells).map(|cell| cell.keys);
            let keys_before = keys().map(|keys| keys.first).min().expect("a file has a cell") - 1;
            let key_count = keys().map(|keys| keys.last).max().expect("a file has a cell") - keys_before;
            Lot { slot: files[0].slot, amendment, keys_before, key_count, first_packet: files[0].first }
        };
        self.files.chunk_by(|a, b| a.slot == b.slot).map(lot).collect()
    }
}

/// A batch's place in the budget, and a number of its packets.
type Share = (u32, u64);

pub(crate) fn apportion(
    plan: &Plan,
    scheme: &Scheme,
    placement: Placement,
    seeds: &Seeds,
) -> Result<Apportionment, BuildError> {
    let slots: Vec<_> = (0u16..).map(SlotNo).zip(divide(plan, scheme, seeds)).collect();
    let apportionment = apportion_shares(plan, &slots, placement, seeds)?;
    let packets = apportionment.packets();
    assert!(packets == plan.budget.count(), "{packets} packets have files of {}", plan.budget.count());
    let fen = apportionment.files.iter().map(FilePlan::total_fen).sum::<u64>();
    let total = plan.budget.total();
    assert!(fen == total.get(), "{fen} fen have files of {} fen", total.get());
    Ok(apportionment)
}

/// Divides each slot's shares among files.
pub(crate) fn apportion_shares(
    plan: &Plan,
    slots: &[(SlotNo, Vec<SlotShare>)],
    placement: Placement,
    seeds: &Seeds,
) -> Result<Apportionment, BuildError> {
    let nodes = placement.nodes();
    let mut homes = Table::new(nodes.len());
    for (_, shares) in slots {
        homes.push(shares.iter().map(|share| share.count).sum(), nodes.iter().map(|_| 1));
    }
    let homes = homes.round(&mut seeds.stream(Purpose::NODES, 0));
    let mut files = Vec::new();
    let mut keys = KeyAssigner::new(plan.script.key_budget);
    for ((slot, shares), records) in slots.iter().zip(homes.chunks(nodes.len())) {
        let from = files.len();
        add_files(*slot, nodes.iter().copied().zip(records.iter().copied()), placement, seeds, &mut files)?;
        keys.begin_slot();
        add_cells(*slot, &plan.budget.batches, shares, &mut files[from..], &mut keys, seeds);
    }
    Ok(Apportionment { files, key_count: keys.finish()? })
}

fn add_files(
    slot: SlotNo,
    homes: impl Iterator<Item = (NodeId, u64)>,
    placement: Placement,
    seeds: &Seeds,
    files: &mut Vec<FilePlan>,
) -> Result<(), BuildError> {
    let mut rng = seeds.stream(Purpose::SIZES, u64::from(slot.0));
    let mut turns = [usize::from(slot.0); super::limits::ZONES as usize];
    for (home, records) in homes.filter(|(_, records)| *records > 0) {
        let needed = records.div_ceil(u64::from(placement.file_records_max));
        let count = needed.max(FILES_PER_NODE_MIN.min(records));
        if files.len() as u64 + count > FILE_COUNT_MAX {
            let reason =
                format!("the event needs more than {FILE_COUNT_MAX} files: raise the records per file");
            return Err(BuildError::Placement(reason));
        }
        let mut sizes = Table::new(usize::try_from(count).expect("checked above"));
        sizes.push(records, (0..count).map(|_| 1));
        for count in sizes.round(&mut rng) {
            let turn = &mut turns[usize::from(home.zone().index())];
            let holders = placement.holders(home, *turn);
            *turn += 1;
            let no = FileNo(u32::try_from(files.len()).expect("checked above"));
            let first = files.last().map_or(0, FilePlan::end);
            let count = u32::try_from(count).expect("at most the records per file");
            files.push(FilePlan { no, slot, holders, first, count, cells: Vec::new() });
        }
    }
    Ok(())
}

/// Draws `counts` into files at random: halves the files, draws what goes left, and so on. Adds what each
/// file gets to `drawn`.
fn draw(rng: &mut Stream, files: &[FilePlan], counts: Vec<Share>, drawn: &mut Vec<Vec<Share>>) {
    let [_, _, ..] = files else {
        let sum = counts.iter().map(|(_, count)| count).sum::<u64>();
        let room = room(files);
        assert!(sum == room, "{sum} packets are drawn into a file of {room}");
        return drawn.push(counts);
    };
    let (left, right) = files.split_at(files.len() / 2);
    let here: Vec<u64> = counts.iter().map(|(_, count)| *count).collect();
    let mut taken = Vec::new();
    sample_many(rng, &here, room(left), &mut taken);
    let rest = here.iter().zip(&taken).map(|(count, taken)| count - taken).collect();
    let part = |part: Vec<u64>| -> Vec<Share> {
        let parts = counts.iter().zip(part).map(|((batch, _), count)| (*batch, count));
        parts.filter(|(_, count)| *count > 0).collect()
    };
    draw(rng, left, part(taken), drawn);
    draw(rng, right, part(rest), drawn);
}

fn room(files: &[FilePlan]) -> u64 {
    files.iter().map(|file| u64::from(file.count)).sum()
}

fn add_cells(
    slot: SlotNo,
    batches: &[Batch],
    shares: &[SlotShare],
    files: &mut [FilePlan],
    keys: &mut KeyAssigner,
    seeds: &Seeds,
) {
    if shares.is_empty() {
        return;
    }
    let counts = shares.iter().map(|share| (share.batch, share.count)).collect();
    let mut drawn = Vec::with_capacity(files.len());
    draw(&mut seeds.stream(Purpose::COUNTS_OVER_FILES, u64::from(slot.0)), files, counts, &mut drawn);
    let mut drawn: Vec<_> = drawn.into_iter().map(|shares| shares.into_iter().peekable()).collect();
    for share in shares {
        let batch = &batches[share.batch as usize];
        let mut homes = Vec::new();
        let mut counts = Vec::new();
        for (file, drawn) in files.iter_mut().zip(&mut drawn) {
            if let Some((_, count)) = drawn.next_if(|(batch, _)| *batch == share.batch) {
                homes.push(file);
                counts.push(u32::try_from(count).expect("a file's records are counted in 32 bits"));
            }
        }
        let number = u64::from(slot.0) << 32 | u64::from(share.batch);
        let mut rng = seeds.stream(Purpose::MONEY_OVER_FILES, number);
        let money: Vec<(u64, Box<[u32]>)> = match &batch.split {
            Split::Tiers(faces) => draw_tiers(&mut rng, faces, &share.tiers, &counts),
            _ => {
                let parts = amount::sub_budgets(&mut rng, batch, share.total_fen, &counts);
                parts.into_iter().map(|part| (part, Box::default())).collect()
            }
        };
        let sum: u64 = money.iter().map(|(part, _)| part).sum();
        assert!(sum == share.total_fen, "batch {} shares {sum} fen, not {}", batch.id, share.total_fen);
        for ((file, count), (total_fen, tiers)) in homes.into_iter().zip(counts).zip(money) {
            let keys = keys.assign(total_fen, batch.max);
            file.cells.push(Cell { batch: share.batch, count, total_fen, tiers, keys });
        }
    }
    assert!(drawn.iter_mut().all(|left| left.next().is_none()), "packets of slot {slot} have no cell");
}

fn draw_tiers(rng: &mut Stream, faces: &[Tier], tiers: &[u64], counts: &[u32]) -> Vec<(u64, Box<[u32]>)> {
    let mut left = tiers.to_vec();
    let mut drawn = Vec::new();
    let cells = counts.iter().map(|count| {
        sample_many(rng, &left, u64::from(*count), &mut drawn);
        left.iter_mut().zip(&drawn).for_each(|(left, taken)| *left -= taken);
        let money = faces.iter().zip(&drawn).map(|(tier, taken)| tier.face.get() * taken).sum();
        let narrow = |taken: &u64| u32::try_from(*taken).expect("at most the file's records");
        (money, drawn.iter().map(narrow).collect())
    });
    let cells = cells.collect();
    assert!(left.iter().all(|left| *left == 0), "a face was not drawn: {left:?}");
    cells
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotShare {
    pub batch: u32,
    pub count: u64,
    pub total_fen: u64,
    /// Packets of each of its tiers; empty for other splits.
    pub tiers: Vec<u64>,
}

/// Packets that are divided together: an order, or one tier of it.
struct Line {
    batch: u32,
    tier: Option<usize>,
    count: u64,
    total_fen: u64,
}

fn lines(batches: &[Batch], kind: Kind) -> Vec<Line> {
    let mut lines = Vec::new();
    for (at, batch) in (0u32..).zip(batches).filter(|(_, batch)| batch.kind == kind) {
        match &batch.split {
            Split::Tiers(tiers) => lines.extend(tiers.iter().enumerate().map(|(tier, face)| Line {
                batch: at,
                tier: Some(tier),
                count: face.count,
                total_fen: face.face.get() * face.count,
            })),
            _ => lines.push(Line { batch: at, tier: None, count: batch.count, total_fen: batch.total.get() }),
        }
    }
    lines
}

/// Divides the whole budget: returns for each slot its orders by their place in the budget.
pub(crate) fn divide(plan: &Plan, scheme: &Scheme, seeds: &Seeds) -> Vec<Vec<SlotShare>> {
    let batches = &plan.budget.batches;
    let mut slots: Vec<BTreeMap<u32, SlotShare>> = vec![BTreeMap::new(); plan.script.slots.len()];
    for kind in &plan.budget.kinds {
        let shares = scheme.share.get(kind).expect("every kind of the budget was checked to have shares");
        let mut rng = seeds.stream(Purpose::SLOTS, *kind as u64);
        let lines = lines(batches, *kind).into_iter();
        let mut lines: Vec<(u32, Line)> = lines.map(|line| (rng.next_u32(), line)).collect();
        // By the mean worth of their packets, the dearest first, equals in random order.
        lines.sort_by(|(lot, line), (other_lot, other)| {
            let product = |total: u64, count: u64| u128::from(total) * u128::from(count);
            let worth = product(other.total_fen, line.count).cmp(&product(line.total_fen, other.count));
            worth.then(lot.cmp(other_lot))
        });
        let mut packets = Table::new(slots.len());
        for (_, line) in &lines {
            packets.push(line.count, shares.iter().map(|share| u64::from(*share)));
        }
        let packets = packets.round(&mut rng);
        let packets = packets.chunks(slots.len());
        // Money follows the packets: each line's mean, to the fen.
        let mut money = Table::new(slots.len());
        for ((_, line), counts) in lines.iter().zip(packets.clone()) {
            money.push(line.total_fen, counts.iter().copied());
        }
        let money = money.round(&mut rng);
        for (((_, line), counts), sums) in lines.iter().zip(packets).zip(money.chunks(slots.len())) {
            for ((slot, count), fen) in slots.iter_mut().zip(counts).zip(sums).filter(|((_, n), _)| **n > 0) {
                let share = slot.entry(line.batch).or_default();
                share.batch = line.batch;
                share.count += count;
                share.total_fen += fen;
                if let Some(tier) = line.tier {
                    share.tiers.resize(batches[line.batch as usize].split.tiers().len(), 0);
                    share.tiers[tier] = *count;
                }
            }
        }
    }
    let slots: Vec<Vec<SlotShare>> = slots.into_iter().map(|slot| slot.into_values().collect()).collect();
    let sum = |of: fn(&SlotShare) -> u64| slots.iter().flatten().map(of).sum::<u64>();
    let packets = sum(|share| share.count);
    let fen = sum(|share| share.total_fen);
    assert!(packets == plan.budget.count(), "{packets} packets of {} have a slot", plan.budget.count());
    assert!(fen == plan.budget.total().get(), "{fen} fen of {} yuan have a slot", plan.budget.total());
    slots
}

/// Returns the ways in which `found` violates the scheme. Its keys are the slot and the batch's index in the
/// budget.
pub(crate) fn judge(plan: &Plan, scheme: &Scheme, found: &BTreeMap<(u16, u32), Tally>) -> Vec<String> {
    let mut broken = Vec::new();
    let whole = u128::from(SHARE_WHOLE);
    for (kind, shares) in scheme.share.iter().filter(|(kind, _)| plan.budget.kinds.contains(*kind)) {
        let lines = lines(&plan.budget.batches, *kind);
        let largest = lines.iter().map(|line| line.total_fen.div_ceil(line.count)).max().unwrap_or(0);
        for (slot, share) in (0u16..).zip(shares) {
            let part = u128::from(*share);
            let off = |found: u64, all: u64| (u128::from(found) * whole).abs_diff(u128::from(all) * part);
            let share = format!("its share is {}.{:02} %", share / 100, share % 100);
            let mut planned = Tally::default();
            let mut sum = Tally::default();
            for of in lines.chunk_by(|a, b| a.batch == b.batch) {
                let count: u64 = of.iter().map(|line| line.count).sum();
                let fen: u64 = of.iter().map(|line| line.total_fen).sum();
                let in_slot = found.get(&(slot, of[0].batch)).copied().unwrap_or_default();
                let packets = in_slot.count;
                if off(packets, count) >= whole * of.len() as u128 {
                    let has = format!("batch {} has", plan.budget.batches[of[0].batch as usize].label());
                    broken.push(format!("{has} {packets} of {count} packets in slot {slot}: {share}"));
                }
                planned.accumulate(Tally::new(count, Fen::new(fen)));
                sum.accumulate(in_slot);
            }
            let packets = sum.count;
            let fen = sum.fen.get();
            let all = planned.count;
            let all_fen = planned.fen.get();
            if off(packets, all) > whole {
                broken.push(format!("slot {slot} has {packets} of {all} {kind} packets: {share}"));
            }
            // One fen more: the money of a line is rounded as well.
            if off(fen, all_fen) > whole * u128::from(largest + 1) {
                broken.push(format!("slot {slot} has {fen} of {all_fen} fen in {kind} packets: {share}"));
            }
        }
    }
    broken
}

//! Decides what a node claims next. This module is pure; `claimer` writes the claim.
//!
//! A crash skips the records that a node holds, so a node claims only what its users are about to ask for.
//! The *lead* is how far it looks ahead. A restart, a late start or a lost zone costs at most this stock.
//!
//! A node cannot issue more than one stock per round trip to the store. So on a slow store the stock follows
//! the rate that empties the slot in time: the planned one, or more after an outage. See
//! `docs/design/claims.md`.
//!
//! ```text
//!   sequence of home a, in the order of its flow
//!   |== issued ==|-- claimed --|.............. free ..............|
//!                ^ due now     ^           ^
//!                              |           due in one lead: a1 claims up to here
//!                              a1 claims once this is due within half a lead;
//!                              b1 once it is half a lead late, c1 once it is a whole lead late
//! ```
//! The files that an amendment adds to a slot are sequences of their own, so its packets go out over the whole
//! slot. A node keeps a home's sequences equally far along.
//!
//! Invariant: a record has one owner whatever this module decides, because the store decides every claim (see
//! `ownership`). Clocks and these rules only determine which node goes first.

mod closing;

use std::collections::{BTreeMap, BTreeSet};

use ticket::claims::{FreeRange, SlotClaims};
use ticket::control::{ClaimPlace, ClaimRecord, FORMAT, SlotWindow};
use ticket::digest::Digest;
use ticket::edition::AmendmentId;
use ticket::id::{BuildId, FileNo, SlotNo};
use ticket::manifest::{FileEntry, Roster};
use world::mutant::{Mutant, armed};
use world::{Epoch, NodeId, UnixMs};

pub use self::closing::keeps_stock;
use crate::pacing::Pace;
use crate::records::View;
use crate::seat::Seats;

/// Minimum lead. With less, users would notice the round trip of a claim.
const LEAD_MS_MIN: u64 = 200;
/// Maximum lead in a small cluster. The records that a lost node holds are kept from users for this long.
const LEAD_MS_MAX: u64 = 2_000;
/// Claims per second that all nodes together may ask of the store.
const CLAIMS_PER_S: u64 = 150;
/// Minimum stock, as a time of the flow. In short slots, users take a lead's worth of records before the next
/// claim is written. The oracle of I14 allows each process two leads.
const STOCK_MS_MIN: u64 = 2 * LEAD_MS_MIN;
/// Stock, in round trips of the flow. One claim is in flight at a time and refills half of the stock, so the
/// node can issue at twice the rate of the flow and catch up.
const STOCK_ROUND_TRIPS: u64 = 4;
/// Longest round trip that a node compensates for with larger claims. I14 assumes a node this responsive.
const ROUND_TRIP_MS_MAX: u64 = 500;
/// Maximum stock of a node that catches up, as a time of the flow: what the slowest store justifies anyway.
const CATCH_UP_STOCK_MS_MAX: u64 = STOCK_ROUND_TRIPS * ROUND_TRIP_MS_MAX;
/// Longest round trip of a quick claim. With quick claims, the minimum stock lasts for five round trips.
const QUICK_MS: u64 = 80;
/// Minimum stock, in round trips of demand. A node claims when half of its stock is left, and users arrive
/// unevenly. With only one round trip of mean demand left, it would run dry half of the time.
const DEMAND_ROUND_TRIPS: u64 = 6;
/// A process's first claim is its stock divided by this. A node in a crash loop loses that much each time.
const FIRST_CLAIM_DIVISOR: u64 = 8;
/// Part of its stock below which a node claims again, and the same while it holds a reserve for the slot's end.
const REFILL_PERCENT: u64 = 50;
const CLOSING_REFILL_PERCENT: u64 = 75;

#[derive(Clone, Debug)]
pub struct HeldFile {
    pub entry: FileEntry,
    /// Records of the sequence before this file.
    pub offset: u32,
    pub sequence: u32,
    /// Place of this node among the file's holders: 0 for its home.
    pub place: u64,
    /// Rank among the nodes that share this place: 0 for the one that the roster names.
    pub rank: u64,
}

#[derive(Clone, Debug, Default)]
pub struct SlotFiles {
    /// Own files first, then those that this node takes over first; each home's in their order.
    pub files: Vec<HeldFile>,
    /// Records of the slot at all nodes.
    pub records: u64,
    /// Nodes that are home to files of the slot.
    pub homes: u64,
}

pub fn holdings(roster: &Roster, node: NodeId) -> BTreeMap<SlotNo, SlotFiles> {
    let mut sequences: BTreeMap<(SlotNo, NodeId, Option<AmendmentId>), u32> = BTreeMap::new();
    let mut slots: BTreeMap<SlotNo, SlotFiles> = BTreeMap::new();
    let seats = Seats::of(roster, node);
    for entry in &roster.files {
        let before = sequences.entry((entry.slot, entry.home, entry.amendment)).or_insert(0);
        let offset = *before;
        *before = before.saturating_add(entry.count);
        let slot = slots.entry(entry.slot).or_default();
        slot.records += u64::from(entry.count);
        if let Some((place, seat)) = seats.place(entry).zip(seats.in_slot(entry.slot)) {
            let entry = entry.clone();
            let place = place as u64;
            slot.files.push(HeldFile { entry, offset, sequence: 0, place, rank: seat.rank });
        }
    }
    for (slot, files) in &mut slots {
        let homes = sequences.keys().filter(|(of, ..)| of == slot).map(|(_, home, _)| home);
        files.homes = homes.collect::<BTreeSet<_>>().len() as u64;
        for file in &mut files.files {
            file.sequence = sequences[&(*slot, file.entry.home, file.entry.amendment)];
        }
        files.files.sort_by_key(|file| (file.place, file.entry.no));
    }
    slots
}

/// Times that the store took to answer the last two claims, and when it was last slow.
#[derive(Clone, Copy, Default)]
pub struct RoundTrips {
    previous_ms: u64,
    last_ms: u64,
    /// Times of the last two answers that were not quick.
    previous_slow_at: Option<UnixMs>,
    last_slow_at: Option<UnixMs>,
}

impl RoundTrips {
    pub fn add(&mut self, took_ms: u64, now: UnixMs) {
        self.previous_ms = self.last_ms;
        self.last_ms = took_ms;
        if QUICK_MS < took_ms {
            self.previous_slow_at = self.last_slow_at.replace(now);
        }
    }

    /// Returns true if two claims have been slow since `start`.
    fn were_slow_since(self, start: UnixMs) -> bool {
        self.previous_slow_at.is_some_and(|at| start <= at)
    }

    /// Returns the time to allow for the next claim. One slow answer, as in an election, does not count.
    fn expected_ms(self) -> u64 {
        self.previous_ms.min(self.last_ms).min(ROUND_TRIP_MS_MAX)
    }
}

/// Returns how far ahead of demand a node claims in this slot: 1% of the slot, within bounds.
///
/// The lead is at least two round trips. So holders take their turns a round trip apart, and a range is not
/// returned for a lull that is shorter than the return itself.
pub fn lead_ms(window: &SlotWindow, homes: u64, round_trips: RoundTrips) -> u64 {
    let hundredth = window.end_ms.0.saturating_sub(window.start_ms.0) / 100;
    // Each node claims about twice a lead.
    let by_load = (2 * homes * 1_000).div_ceil(CLAIMS_PER_S);
    hundredth.clamp(LEAD_MS_MIN, LEAD_MS_MAX).max(by_load).max(2 * round_trips.expected_ms())
}

pub struct Situation<'a> {
    pub files: &'a SlotFiles,
    pub pace: &'a Pace,
    pub claims: &'a SlotClaims,
    /// Files whose copy on this node cannot be used.
    pub faulty: &'a BTreeSet<FileNo>,
    pub lead_ms: u64,
    pub round_trips: RoundTrips,
    /// Packets that users will request within one lead at their current rate; 0 if nobody is asking.
    pub demand: u32,
    pub quota_per_s: u32,
    /// Records on the shelf that are due and not issued.
    pub ready: u32,
    /// Records on the shelf that fall due later.
    pub ahead: u32,
    pub claims_made: u32,
    pub now: UnixMs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    pub target: Option<FreeRange>,
    /// Earliest time at which something could be claimed if users asked; `None` when nothing is left.
    pub claimable_at: Option<UnixMs>,
}

/// Decides what this node claims next: the largest of the ranges that are open to it.
pub fn next(situation: &Situation<'_>) -> Decision {
    let reserve = closing::reserve(situation);
    let most = most(situation, reserve);
    let refill_percent = if reserve > 0 { CLOSING_REFILL_PERCENT } else { REFILL_PERCENT };
    let enough = most * refill_percent <= 100 * u64::from(situation.ready);
    let mut offers: Vec<Offer<'_>> = Vec::new();
    let mut claimable_at: Option<UnixMs> = None;
    for file in usable(situation) {
        for free in situation.claims.free(file.entry.no) {
            let first = file.offset + free.place.from;
            let Some(due) = situation.pace.due_at(file.sequence, first) else { continue };
            let at = claimable(file, free.place.from, due, situation);
            claimable_at = Some(claimable_at.map_or(at, |earliest| earliest.min(at)));
            if situation.now < at || enough {
                continue;
            }
            let to = end_of_claim(situation, file, free.place.from, most).min(free.to);
            offers.push(Offer { file, range: FreeRange { place: free.place, to } });
        }
    }
    // Of equal ones the first: the node's own.
    let largest = offers.iter().rev().max_by_key(|offer| offer.range.to - offer.range.place.from);
    let target = largest.map(|largest| lagging(situation, &offers, largest).unwrap_or(largest.range));
    Decision { target, claimable_at }
}

/// A range that this node could claim now.
struct Offer<'a> {
    file: &'a HeldFile,
    range: FreeRange,
}

impl Offer<'_> {
    /// Returns how many of `whole` equal parts of its sequence lie before the range.
    fn progress(&self, whole: u64) -> u64 {
        let before = u64::from(self.file.offset) + u64::from(self.range.place.from);
        part_of(whole, before, u64::from(self.file.sequence))
    }
}

/// Returns a range of another sequence of the same home, if that is behind `largest` by more than a lead's part
/// of the slot. Otherwise a small sponsor who joined late would win only when users ask for more than is due.
fn lagging(situation: &Situation<'_>, offers: &[Offer<'_>], largest: &Offer<'_>) -> Option<FreeRange> {
    let ours = &largest.file.entry;
    let is_sibling = |offer: &&Offer<'_>| {
        offer.file.entry.home == ours.home && offer.file.entry.amendment != ours.amendment
    };
    let slot_ms = situation.pace.end.0.saturating_sub(situation.pace.start.0);
    let last = offers.iter().filter(is_sibling).min_by_key(|offer| offer.progress(slot_ms))?;
    if largest.progress(slot_ms) <= last.progress(slot_ms).saturating_add(situation.lead_ms) {
        return None;
    }
    let FreeRange { place, to } = last.range;
    let level = largest.progress(u64::from(last.file.sequence)).saturating_sub(u64::from(last.file.offset));
    let level = u32::try_from(level).unwrap_or(u32::MAX);
    Some(FreeRange { place, to: level.clamp(place.from + 1, to) })
}

fn claimable(file: &HeldFile, from: u32, due: UnixMs, situation: &Situation<'_>) -> UnixMs {
    let half_lead_ms = situation.lead_ms / 2;
    if armed(Mutant::ClaimAllDue) {
        return UnixMs(situation.pace.start.0 + file.place * LEAD_MS_MAX);
    }
    match file.place {
        0 => {
            let early_ms = head_start_ms(file, from, situation.lead_ms);
            UnixMs(due.0.saturating_sub(early_ms).max(situation.pace.start.0))
        }
        place => UnixMs(due.0.saturating_add(place.saturating_mul(half_lead_ms))),
    }
}

/// Returns how long before its record `from` is due a node claims from a home file.
///
/// Nodes that share a seat must take turns, or the one nearest to the leader would get every range. The node of
/// rank r claims one range in r + 1 before all lower ranks, and the others after the home. As in reservoir
/// sampling, all get equal shares although none knows how many they are.
fn head_start_ms(file: &HeldFile, from: u32, lead_ms: u64) -> u64 {
    let half_lead_ms = lead_ms / 2;
    let rank = file.rank;
    if rank == 0 {
        return half_lead_ms;
    }
    let range = [u64::from(file.entry.no.0), u64::from(from), rank].map(u64::to_be_bytes);
    let Digest([high, low, ..]) = Digest::of(range.as_flattened());
    let has_turn = u64::from(u16::from_be_bytes([high, low])).is_multiple_of(rank + 1);
    if has_turn { half_lead_ms + half_lead_ms * rank / (rank + 1) } else { half_lead_ms / 2 }
}

/// Returns how many due records the node should hold; 0 without demand or a `reserve`.
///
/// The target is the demand during the stock time. A new process starts lower and doubles with each claim.
/// Together with the records that fall due later, it never exceeds what becomes due at all nodes in that time, unless
/// the node has to catch up.
fn most(situation: &Situation<'_>, reserve: u64) -> u64 {
    if armed(Mutant::ClaimAllDue) {
        return u64::from(u32::MAX);
    }
    let end = situation.pace.end;
    let round_trip_ms = situation.round_trips.expected_ms();
    let stock_ms = situation.lead_ms.max(STOCK_MS_MIN).max(STOCK_ROUND_TRIPS * round_trip_ms);
    let stock = due_in(situation, stock_ms).max(stock_to_catch_up(situation)).max(1);
    let first = (stock / FIRST_CLAIM_DIVISOR).max(1);
    let grown = first.saturating_mul(1 << situation.claims_made.min(32));
    // Nobody asks after the slot's end, which may have passed.
    let asked_ms = stock_ms.min(end.0.saturating_sub(situation.now.0));
    let asked_ms = asked_ms * stock_ms.max(DEMAND_ROUND_TRIPS * round_trip_ms) / stock_ms;
    let demand = u64::from(situation.demand);
    let demand = (demand * asked_ms / situation.lead_ms).max(demand.min(1));
    demand.max(reserve).min(grown).min(stock.saturating_sub(u64::from(situation.ahead)).max(1))
}

/// Returns how many records become due at all nodes in `span_ms`, on average over the slot.
fn due_in(situation: &Situation<'_>, span_ms: u64) -> u64 {
    let slot_ms = situation.pace.end.0 - situation.pace.start.0;
    part_of(situation.files.records, span_ms, slot_ms)
}

/// Returns the stock with which this node can issue its free records before the slot ends.
///
/// Records that outlast the slot are refunded, just like those that a crash skips. So it pays to risk a larger
/// stock for them. With a quick store the usual stock is enough, and this returns 0.
fn stock_to_catch_up(situation: &Situation<'_>) -> u64 {
    let Situation { pace, round_trips, now, .. } = *situation;
    if !round_trips.were_slow_since(pace.start) {
        return 0;
    }
    let to_issue = free_by(situation, pace.end);
    let left_ms = pace.end.0.saturating_sub(now.0).max(1);
    let needed = part_of(to_issue, STOCK_ROUND_TRIPS * round_trips.expected_ms(), left_ms);
    needed.min(due_in(situation, CATCH_UP_STOCK_MS_MAX))
}

/// Returns how many free records of this node's files are due at `at`.
fn free_by(situation: &Situation<'_>, at: UnixMs) -> u64 {
    let share = situation.pace.share(at);
    let mut records = 0;
    for file in usable(situation) {
        let due = share.of(file.sequence).saturating_sub(file.offset);
        for free in situation.claims.free(file.entry.no) {
            records += u64::from(free.to.min(due).saturating_sub(free.place.from));
        }
    }
    records
}

/// Returns the part of `records` that falls into `span_ms`, if they are spread evenly over `whole_ms`.
fn part_of(records: u64, span_ms: u64, whole_ms: u64) -> u64 {
    let part = u128::from(records) * u128::from(span_ms) / u128::from(whole_ms);
    u64::try_from(part).unwrap_or(u64::MAX)
}

fn usable<'a>(situation: &Situation<'a>) -> impl Iterator<Item = &'a HeldFile> + use<'a> {
    let faulty = situation.faulty;
    situation.files.files.iter().filter(move |file| !faulty.contains(&file.entry.no))
}

fn end_of_claim(situation: &Situation<'_>, file: &HeldFile, from: u32, most: u64) -> u32 {
    if armed(Mutant::ClaimAllDue) {
        return file.entry.count;
    }
    // Others' records are claimed when they are late. A node that serves all zones' users comes back to a sequence
    // only after a claim from each, so it takes what falls due until then.
    let comeback_ms = file.entry.holders.len() as u64 * situation.round_trips.expected_ms();
    let home_ahead_ms = head_start_ms(file, from, situation.lead_ms) + situation.lead_ms.div_ceil(2);
    let ahead_ms = comeback_ms.max(if file.place == 0 { home_ahead_ms } else { 0 });
    let horizon = UnixMs(situation.now.0.saturating_add(ahead_ms));
    let due = situation.pace.share(horizon).of(file.sequence).saturating_sub(file.offset);
    let size = u32::try_from(most - u64::from(situation.ready).min(most - 1)).unwrap_or(u32::MAX);
    assert!(0 < size, "a claim of nothing");
    due.min(from.saturating_add(size)).max(from + 1)
}

pub struct ClaimIntent {
    pub build: BuildId,
    pub place: ClaimPlace,
    pub record: ClaimRecord,
    /// Revision of the event's record by which it was decided.
    pub event_revision: i64,
}

/// Builds the claim of `target` for `node`, which already holds `held` records of the slot. The claim is
/// conditional on the records in `view`. Returns `None` without an event or a boot record.
pub fn intent(node: NodeId, target: FreeRange, held: u32, view: &View, now: UnixMs) -> Option<ClaimIntent> {
    let event = view.event.as_ref()?;
    let boot = view.boot.as_ref()?;
    let zone = view.zone.as_ref();
    let build = event.record.build;
    let record = ClaimRecord {
        format: FORMAT,
        node,
        boot_epoch: boot.record.boot_epoch,
        zone_epoch: zone.map_or(Epoch::default(), |seen| seen.record.epoch),
        to: target.to,
        held: held.saturating_add(target.to - target.place.from),
        at_ms: now,
        withheld: 0,
    };
    assert!(target.place.from < record.to, "a claim of nothing");
    Some(ClaimIntent { build, place: target.place, record, event_revision: event.revision })
}

#[cfg(test)]
mod tests;

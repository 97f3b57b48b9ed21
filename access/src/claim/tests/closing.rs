//! The closing seconds of a slot, in single decisions and in a model of three nodes on a slow store.
//!
//! The model's users wait for each open before they shake again, and all their opens stall late in the slot.

use std::ops::Range;

use world::rng::mix;

use super::*;

const NODES: [&str; 3] = ["a1", "b1", "c1"];
const SLOT_MS: u64 = 10_000;
/// Time at which the whole slot is due.
const ALL_DUE_MS: u64 = 9_000;
const TICK_MS: usize = 10;
const USERS: usize = 6;
const SEEDS: u64 = 200;

fn size(scene: &Scene, after_ms: u64) -> Option<u32> {
    scene.decide("a1", after_ms).target.map(|target| target.to - target.place.from)
}

#[test]
fn only_in_the_closing_seconds_a_node_that_has_had_users_stocks_up_without_demand() {
    let idle = || Scene { demand: 0, ..scene() };
    assert_eq!(size(&idle(), 96_999), None);
    assert_eq!(size(&idle(), 97_000), Some(200), "the usual stock");
    assert_eq!(size(&Scene { claims_made: 0, ..idle() }, 97_000), None);
}

#[test]
fn a_node_leaves_part_of_a_small_backlog_to_the_others() {
    let mut scene = scene();
    for (file, to) in [(0, COUNT / 2 - 60), (1, COUNT), (2, COUNT / 2)] {
        scene.claims.claim(place(file, 0, 0), &taken("b1", to));
    }
    for (demand, expected) in [(1, 30), (0, 20)] {
        scene.demand = demand;
        assert_eq!(size(&scene, 99_000), Some(expected), "demand {demand}");
    }
}

struct Chance(u64);

impl Chance {
    fn within(&mut self, range: Range<u64>) -> u64 {
        self.0 += 1;
        range.start + mix(self.0) % (range.end - range.start)
    }

    /// Returns the time of a quorum write from the leader's zone, or from another.
    fn write_ms(&mut self, is_near: bool) -> u64 {
        if is_near { self.within(100..200) } else { self.within(200..400) }
    }
}

enum Write {
    Claim(FreeRange),
    Return(Held),
}

/// A node. Like the driver, it has one write in flight at a time.
#[derive(Default)]
struct Claimer {
    files: SlotFiles,
    shelf: Vec<Held>,
    returns: Vec<Held>,
    sent: Option<(Write, Range<u64>)>,
    meter: Meter,
    round_trips: RoundTrips,
    shakes: u64,
    claims_made: u32,
    look_at_ms: u64,
}

struct Slot {
    window: SlotWindow,
    pace: Pace,
    per_home: u32,
    claims: SlotClaims,
}

impl Slot {
    fn due(&self, now_ms: u64) -> u32 {
        self.pace.share(UnixMs(now_ms)).of(self.per_home)
    }

    fn free(&self) -> u32 {
        (0..3).flat_map(|file| self.claims.free(FileNo(file))).map(|free| free.to - free.place.from).sum()
    }
}

impl Claimer {
    fn held(&self) -> u32 {
        self.shelf.iter().map(|held| held.to - held.next).sum()
    }

    /// Serves a shake, and returns true if it wins.
    fn shake(&mut self, due: u32) -> bool {
        self.shakes += 1;
        let Some(held) = self.shelf.iter_mut().find(|held| held.next < held.to.min(due)) else {
            self.look_at_ms = 0;
            return false;
        };
        held.next += 1;
        true
    }

    fn receive(&mut self, slot: &mut Slot, now_ms: u64) {
        let Some((write, during)) = self.sent.take_if(|(_, during)| during.end <= now_ms) else { return };
        self.look_at_ms = 0;
        match write {
            Write::Claim(FreeRange { place, to }) => {
                self.round_trips.add(now_ms - during.start, UnixMs(now_ms));
                if slot.claims.claimant(place).is_none() {
                    slot.claims.claim(place, &taken("a1", to));
                    self.shelf.push(Held { place, next: place.from, to });
                    self.claims_made += 1;
                }
            }
            Write::Return(Held { place, next, .. }) => {
                let rest = ReturnRecord { format: FORMAT, first: next, at_ms: UnixMs(now_ms), withheld: 0 };
                slot.claims.give_back(place, &rest);
            }
        }
    }

    fn decide(&mut self, slot: &Slot, now_ms: u64) -> Option<Write> {
        if let Some(held) = self.returns.pop() {
            return Some(Write::Return(held));
        }
        self.shelf.retain(|held| held.next < held.to);
        let lead_ms = lead_ms(&slot.window, self.files.homes, self.round_trips);
        self.look_at_ms = now_ms + lead_ms / 4;
        let demand = self.meter.read(now_ms, self.shakes, lead_ms);
        let due = slot.due(now_ms);
        let ready: u32 = self.shelf.iter().map(|held| held.to.min(due).saturating_sub(held.next)).sum();
        let situation = Situation {
            files: &self.files,
            pace: &slot.pace,
            claims: &slot.claims,
            faulty: &BTreeSet::new(),
            lead_ms,
            round_trips: self.round_trips,
            demand,
            quota_per_s: u32::MAX,
            ready,
            ahead: self.held() - ready,
            claims_made: self.claims_made,
            now: UnixMs(now_ms),
        };
        if demand == 0 && !keeps_stock(&situation) {
            self.returns.append(&mut self.shelf);
        }
        next(&situation).target.map(Write::Claim)
    }
}

#[derive(Debug, Default)]
struct Outcome {
    /// The flow of 2 seconds.
    stock_max: u32,
    held_max: u32,
    /// Shakes after the last packet became due while more than that stock was free, and those of them that lost.
    shakes: u32,
    lost: u32,
}

fn play_stalled_slot(seed: u64) -> Outcome {
    let mut chance = Chance(seed << 32);
    let per_home = chance.within(30..125) as u32;
    let pause_ms = chance.within(50..100);
    let leader = chance.within(0..3) as usize;
    let asked_nodes = chance.within(1..4);
    let stall = START + chance.within(5_000..7_500)..START + chance.within(8_000..9_900);

    let homes: [&[&str]; 3] = [&NODES, &["b1", "c1", "a1"], &["c1", "a1", "b1"]];
    let roster = roster(&homes.map(|holders| (0u16, holders, per_home)));
    let event = testkit::event(&[(START, START + SLOT_MS)]);
    let window = event.slots[0].clone();
    let claims = SlotClaims::new(SlotNo(0), roster.files.iter().map(|entry| (entry.no, entry.count)));
    let mut slot = Slot { pace: Pace::new(&event, &window), window, per_home, claims };
    let files = NODES.map(|name| holdings(&roster, node(name))[&SlotNo(0)].clone());
    let mut claimers = files.map(|files| Claimer { files, ..Claimer::default() });
    let mut next_shakes_ms = [START; USERS];
    let mut outcome = Outcome { stock_max: 3 * per_home / 5, ..Outcome::default() };

    for now_ms in (START..START + SLOT_MS).step_by(TICK_MS) {
        for next_ms in next_shakes_ms.iter_mut().filter(|next_ms| **next_ms <= now_ms) {
            let asked = chance.within(0..asked_nodes) as usize;
            let has_won = claimers[asked].shake(slot.due(now_ms));
            let open_at_ms = if stall.contains(&now_ms) { stall.end } else { now_ms };
            *next_ms =
                if has_won { open_at_ms + chance.write_ms(asked == leader) } else { now_ms + pause_ms };
            if now_ms >= START + ALL_DUE_MS && slot.free() > outcome.stock_max {
                outcome.shakes += 1;
                outcome.lost += u32::from(!has_won);
            }
        }
        for (number, claimer) in claimers.iter_mut().enumerate() {
            claimer.receive(&mut slot, now_ms);
            outcome.held_max = outcome.held_max.max(claimer.held());
            if claimer.sent.is_none() && claimer.look_at_ms <= now_ms {
                let during = now_ms..now_ms + chance.write_ms(number == leader);
                claimer.sent = claimer.decide(&slot, now_ms).map(|write| (write, during));
            }
        }
    }
    outcome
}

#[test]
fn users_who_return_at_the_end_of_a_slot_find_stock_on_a_slow_store() {
    let mut shakes = 0;
    let mut failures = Vec::new();
    for seed in 0..SEEDS {
        let outcome = play_stalled_slot(seed);
        shakes += u64::from(outcome.shakes);
        if outcome.lost > 0 || outcome.held_max > outcome.stock_max {
            failures.push((seed, outcome));
        }
    }
    assert!(failures.is_empty(), "of {shakes} shakes: {failures:?}");
    assert!(shakes > SEEDS, "only {shakes} shakes met a backlog");
}

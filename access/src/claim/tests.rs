//! Who claims what and when, and that whatever order nodes act in, a record has one owner.

mod closing;

use kvsvr::api::Kv;
use kvsvr::testing::LocalKv;
use proptest::prelude::*;
use ticket::control::{
    BOOT_PREFIX, BootRecord, ClaimKind, EVENT_KEY, ReturnRecord, ZONE_PREFIX, ZoneState, boot_key,
    claims_prefix, encode,
};

use super::*;
use crate::claimer::{ClaimOutcome, claim};
use crate::mirror::Records;
use crate::ownership::Step;
use crate::records::{self, Versioned};
use crate::shelf::Meter;
use crate::testkit::{self, BUILD, node, roster};

/// Two homes of 10,000 records each in a slot of 100 seconds: 100 records a second each, a lead of a second.
const COUNT: u32 = 10_000;
const START: u64 = 100_000;
const LEAD_MS: u64 = 1_000;

struct Scene {
    roster: Roster,
    claims: SlotClaims,
    faulty: BTreeSet<FileNo>,
    demand: u32,
    ready: u32,
    ahead: u32,
    claims_made: u32,
    round_trips: RoundTrips,
}

fn files() -> Roster {
    let a: &[&str] = &["a1", "b1", "c1"];
    let b: &[&str] = &["b1", "c1", "a1"];
    roster(&[(0, a, COUNT / 2), (0, b, COUNT), (0, a, COUNT / 2)])
}

fn scene() -> Scene {
    let roster = files();
    let claims = SlotClaims::new(SlotNo(0), roster.files.iter().map(|entry| (entry.no, entry.count)));
    let round_trips = RoundTrips::default();
    Scene {
        roster,
        claims,
        faulty: BTreeSet::new(),
        demand: 1_000_000,
        ready: 0,
        ahead: 0,
        claims_made: 30,
        round_trips,
    }
}

fn pace() -> Pace {
    Pace::even(UnixMs(START), UnixMs(START + 100_000))
}

fn place(file: u32, from: u32, generation: u16) -> ClaimPlace {
    ClaimPlace { slot: SlotNo(0), file: FileNo(file), from, generation }
}

fn taken(name: &str, to: u32) -> ClaimRecord {
    let node = node(name);
    let zone_epoch = Epoch(0);
    let at_ms = UnixMs(0);
    ClaimRecord { format: FORMAT, node, boot_epoch: 1, zone_epoch, to, held: to, at_ms, withheld: 0 }
}

impl Scene {
    fn decide(&self, name: &str, after_ms: u64) -> Decision {
        self.decide_at(&pace(), name, after_ms)
    }

    fn decide_at(&self, pace: &Pace, name: &str, after_ms: u64) -> Decision {
        next(&Situation {
            files: &holdings(&self.roster, node(name))[&SlotNo(0)],
            pace,
            claims: &self.claims,
            faulty: &self.faulty,
            lead_ms: LEAD_MS,
            round_trips: self.round_trips,
            demand: self.demand,
            quota_per_s: u32::MAX,
            ready: self.ready,
            ahead: self.ahead,
            claims_made: self.claims_made,
            now: UnixMs(START + after_ms),
        })
    }

    fn check(&self, name: &str, after_ms: u64, expected: Option<(u32, u32, u32)>) {
        let target = self.decide(name, after_ms).target;
        let target = target.map(|target| (target.place.file.0, target.place.from, target.to));
        assert_eq!(target, expected, "{name} after {after_ms} ms");
    }
}

#[test]
fn a_sequence_runs_over_its_homes_files_and_each_node_knows_its_place() {
    let slot = &holdings(&files(), node("b1"))[&SlotNo(0)];
    let seen: Vec<_> =
        slot.files.iter().map(|file| (file.entry.no.0, file.offset, file.sequence, file.place)).collect();
    assert_eq!(seen, [(1, 0, COUNT, 0), (0, 0, COUNT, 1), (2, COUNT / 2, COUNT, 1)]);
    assert_eq!((slot.records, slot.homes), (u64::from(2 * COUNT), 2));
}

#[test]
fn the_home_claims_a_lead_ahead_and_others_what_is_late() {
    let mut scene = scene();
    scene.check("a1", 0, Some((0, 0, 100)));
    scene.claims.claim(place(0, 0, 0), &taken("a1", 200));
    scene.claims.claim(place(1, 0, 0), &taken("b1", COUNT));
    scene.check("a1", 1_400, None);
    scene.check("a1", 1_510, Some((0, 200, 251)));
    // b1 and c1 come when a's records are half a lead late, and a whole one.
    scene.check("b1", 2_500, None);
    scene.check("b1", 2_520, Some((0, 200, 252)));
    scene.check("c1", 2_520, None);
    scene.check("c1", 3_020, Some((0, 200, 302)));
}

/// Lets hungry nodes claim through the slot, and returns the records of each. The first wins every tie.
fn shares(names: &[&str]) -> Vec<u32> {
    let mut scene = scene();
    scene.claims.claim(place(1, 0, 0), &taken("b1", COUNT));
    let mut shares = vec![0; names.len()];
    for after_ms in (0..100_000).step_by(25) {
        for (name, share) in names.iter().zip(&mut shares) {
            if let Some(target) = scene.decide(name, after_ms).target {
                scene.claims.claim(target.place, &taken(name, target.to));
                *share += target.to - target.place.from;
            }
        }
    }
    shares
}

#[test]
fn nodes_that_share_a_seat_get_similar_shares_although_one_wins_every_tie() {
    for names in [&["a2"][..], &["a1", "a2"], &["a1", "a2", "a3"]] {
        let shares = shares(names);
        assert_eq!(shares.iter().sum::<u32>(), COUNT, "{shares:?}");
        let even = COUNT / names.len() as u32;
        assert!(shares.iter().all(|share| share.abs_diff(even) < even / 4), "{shares:?}");
    }
}

#[test]
fn without_demand_nothing_is_claimed_and_it_is_known_when_it_could_be() {
    let mut scene = scene();
    scene.demand = 0;
    assert_eq!(scene.decide("a1", 0), Decision { target: None, claimable_at: Some(UnixMs(START)) });
    scene.claims.claim(place(0, 0, 0), &taken("a1", 200));
    scene.claims.claim(place(1, 0, 0), &taken("b1", COUNT));
    let at = scene.decide("a1", 0).claimable_at.expect("later");
    assert!((1_500..=1_510).contains(&(at.0 - START)), "{at}");
}

#[test]
fn a_claim_is_no_larger_than_demand_a_lead_and_what_grows_from_a_small_beginning() {
    let mut scene = scene();
    // Late by half the slot: 5,000 records of a's are due at once, 200 of the slot's in a lead.
    let size_at = |scene: &Scene, after_ms| {
        let target = scene.decide("a1", after_ms).target.expect("something is due");
        target.to - target.place.from
    };
    let size = |scene: &Scene| size_at(scene, 50_000);
    assert_eq!(size(&scene), 200);
    for (claims_made, expected) in [(0, 25), (1, 50), (2, 100), (3, 200), (4, 200)] {
        scene.claims_made = claims_made;
        assert_eq!(size(&scene), expected, "after {claims_made} claims");
    }
    scene.ahead = 150;
    assert_eq!(size(&scene), 50, "with what falls due later it holds a lead's worth");
    scene.ahead = 0;
    scene.demand = 100;
    // A first claim has no reserve.
    scene.claims_made = 0;
    assert_eq!(size_at(&scene, 99_900), 10, "a tenth of a lead before the slot's end");
    scene.demand = 7;
    assert_eq!(size(&scene), 7);
    scene.ready = 3;
    assert_eq!(size(&scene), 4);
    scene.ready = 4;
    scene.check("a1", 50_000, None);
}

#[test]
fn the_range_that_yields_most_goes_first_and_what_is_damaged_is_left_to_others() {
    let mut scene = scene();
    scene.claims.claim(place(0, 0, 0), &taken("a1", 500));
    let rest = ReturnRecord { format: FORMAT, first: 450, at_ms: UnixMs(0), withheld: 0 };
    scene.claims.give_back(place(0, 0, 0), &rest);
    scene.check("a1", 50_000, Some((0, 500, 700)));
    scene.demand = 50;
    let returned = Some(FreeRange { place: place(0, 450, 1), to: 500 });
    assert_eq!(scene.decide("a1", 50_000).target, returned, "up to its end: it yields as much");
    scene.demand = 1_000;
    scene.faulty.insert(FileNo(0));
    scene.check("a1", 49_000, Some((1, 0, 200)));
    scene.check("a1", 60_000, Some((2, 0, 200)));
}

/// Records of a claim that a1 holds: those before `next` have left.
struct Held {
    place: ClaimPlace,
    next: u32,
    to: u32,
}

/// Plays a slot with three homes whose users all ask a1, one every 12 ms but for the time `away`; claims take
/// `claims_ms` in turn. Returns the packets that are left at the end, and the most that a1 held.
fn play(slot_ms: u64, per_home: u32, away: std::ops::Range<u64>, claims_ms: &[u64]) -> (u32, u32) {
    let homes: [&[&str]; 3] = [&["a1", "b1", "c1"], &["b1", "c1", "a1"], &["c1", "a1", "b1"]];
    let roster = roster(&homes.map(|holders| (0u16, holders, per_home)));
    let event = testkit::event(&[(START, START + slot_ms)]);
    let pace = Pace::new(&event, &event.slots[0]);
    let files = &holdings(&roster, node("a1"))[&SlotNo(0)];
    let mut round_trips = RoundTrips::default();
    let mut claims = SlotClaims::new(SlotNo(0), roster.files.iter().map(|entry| (entry.no, entry.count)));
    let claim_ms = |number: u32| claims_ms[number as usize % claims_ms.len()];
    let mut meter = Meter::default();
    let mut shakes = 0;
    let mut claims_made = 0;
    let mut look_at_ms = START;
    let mut shelf: Vec<Held> = Vec::new();
    let mut sent: Option<(FreeRange, u64)> = None;
    let mut left = 3 * per_home;
    let mut held_max = 0;
    for now_ms in START..START + slot_ms {
        let due = pace.share(UnixMs(now_ms)).of(per_home);
        if let Some((FreeRange { place, to }, _)) = sent.take_if(|(_, written_ms)| *written_ms <= now_ms) {
            claims.claim(place, &taken("a1", to));
            round_trips.add(claim_ms(claims_made), UnixMs(now_ms));
            shelf.push(Held { place, next: place.from, to });
            claims_made += 1;
            look_at_ms = now_ms;
        }
        if now_ms.is_multiple_of(12) && !away.contains(&(now_ms - START)) {
            shakes += 1;
            match shelf.iter_mut().find(|held| held.next < held.to.min(due)) {
                Some(held) => (held.next, left) = (held.next + 1, left - 1),
                None => look_at_ms = now_ms,
            }
        }
        let held: u32 = shelf.iter().map(|held| held.to - held.next).sum();
        held_max = held_max.max(held);
        if sent.is_some() || now_ms < look_at_ms {
            continue;
        }
        let lead_ms = lead_ms(&event.slots[0], files.homes, round_trips);
        look_at_ms = now_ms + lead_ms / 4;
        let demand = meter.read(now_ms, shakes, lead_ms);
        if demand == 0 {
            for Held { place, next, .. } in shelf.drain(..).filter(|held| held.next < held.to) {
                let rest = ReturnRecord { format: FORMAT, first: next, at_ms: UnixMs(now_ms), withheld: 0 };
                claims.give_back(place, &rest);
            }
            continue;
        }
        let ready: u32 = shelf.iter().map(|held| held.to.min(due).saturating_sub(held.next)).sum();
        let decision = next(&Situation {
            files,
            pace: &pace,
            claims: &claims,
            faulty: &BTreeSet::new(),
            lead_ms,
            round_trips,
            demand,
            quota_per_s: u32::MAX,
            ready,
            ahead: held - ready,
            claims_made,
            now: UnixMs(now_ms),
        });
        sent = decision.target.map(|target| (target, now_ms + claim_ms(claims_made)));
    }
    (left, held_max)
}

#[test]
fn a_crowd_that_comes_back_late_takes_what_is_due_and_a_lost_node_keeps_little() {
    // Of 180 packets 1 % may be left, and what becomes due in 400 ms be held.
    let (left, held) = play(10_000, 60, 6_500..8_500, &[75]);
    assert!(left <= 1, "{left} left, {held} held");
    assert!(held <= 7, "{left} left, {held} held");
    // Of 1,200 packets 1 % each.
    let (left, held) = play(60_000, 400, 30_000..40_000, &[75]);
    assert!(left <= 12, "{left} left, {held} held");
    assert!(held <= 12, "{left} left, {held} held");
}

#[test]
fn one_node_empties_a_short_slot_after_a_long_outage() {
    // Of 204 packets 2 % may be left, and what becomes due in 2 s be held.
    for claims_ms in [[60, 90], [100, 100], [120, 180]] {
        let (left, held) = play(12_000, 68, 0..8_500, &claims_ms);
        assert!(left <= 4, "claims of {claims_ms:?} ms: {left} left, {held} held");
        assert!(held <= 34, "claims of {claims_ms:?} ms: {left} left, {held} held");
    }
}

/// Returns the size of a1's claim after `after_ms`, if nothing is claimed yet and its claims have taken these
/// times.
fn size_after(after_ms: u64, claims: &[(u64, UnixMs)]) -> u32 {
    let mut scene = scene();
    for (took_ms, at) in claims {
        scene.round_trips.add(*took_ms, *at);
    }
    let target = scene.decide("a1", after_ms).target.expect("something is due");
    target.to - target.place.from
}

/// Claim of 100 ms within the slot.
const SLOW: (u64, UnixMs) = (100, UnixMs(START));

#[test]
fn a_node_that_is_behind_holds_four_round_trips_of_the_rate_that_empties_the_slot() {
    // The usual stock is 200 records, and 20,000 are free.
    assert_eq!(size_after(50_000, &[SLOW, SLOW]), 200, "400 a second need no more");
    assert_eq!(size_after(75_000, &[SLOW, SLOW]), 320, "800 a second");
}

#[test]
fn a_node_that_is_behind_holds_at_most_two_seconds_of_the_flow() {
    assert_eq!(size_after(98_000, &[SLOW, SLOW]), 400);
}

#[test]
fn the_stock_grows_only_after_two_slow_claims_in_the_slot() {
    let quick = (QUICK_MS, UnixMs(START));
    let earlier = (100, UnixMs(START - 1));
    for claims in [[quick, quick], [quick, SLOW], [earlier, SLOW]] {
        assert_eq!(size_after(98_000, &claims), 200, "{claims:?}");
    }
}

#[test]
fn a_slow_store_is_made_up_for_with_larger_claims() {
    // Of 300 packets in 10 s, 2 % may be left, and the flow of four round trips be held.
    for claim_ms in [250, 350, 500] {
        let (left, held) = play(10_000, 100, 0..0, &[claim_ms]);
        let most = 4 * claim_ms * 300 / 10_000;
        assert!(left <= 6, "claims of {claim_ms} ms: {left} left, {held} held");
        assert!(u64::from(held) <= most, "claims of {claim_ms} ms: {left} left, {held} held");
    }
    let expected = |[previous_ms, last_ms]: [u64; 2]| {
        RoundTrips { previous_ms, last_ms, ..RoundTrips::default() }.expected_ms()
    };
    assert_eq!([[9, 900], [900, 9], [300, 400], [900, 900]].map(expected), [9, 9, 300, 500]);
}

#[test]
fn the_lead_is_a_hundredth_of_the_slot_within_bounds() {
    let lead = |slot_ms: u64, homes: u64| {
        let start_ms = UnixMs(7);
        let end_ms = UnixMs(7 + slot_ms);
        lead_ms(
            &SlotWindow { slot: SlotNo(0), id: String::new(), start_ms, end_ms },
            homes,
            RoundTrips::default(),
        )
    };
    let leads = [lead(7_000, 3), lead(60_000, 3), lead(1_800_000, 3), lead(1_800_000, 600)];
    assert_eq!(leads, [200, 600, 2_000, 8_000]);
}

#[test]
fn a_claim_names_the_event_and_the_epochs_that_its_node_saw() {
    let event = Some(Versioned { record: testkit::event(&[]), revision: 7 });
    let boot = Some(Versioned { record: BootRecord { format: FORMAT, boot_epoch: 3 }, revision: 2 });
    let target = FreeRange { place: place(1, 5, 0), to: 8 };
    let ClaimIntent { record, event_revision, .. } =
        intent(node("b1"), target, 10, &View { event, boot, zone: None }, UnixMs(1)).expect("all is known");
    assert_eq!(event_revision, 7);
    assert_eq!(record, ClaimRecord { boot_epoch: 3, held: 13, at_ms: UnixMs(1), ..taken("b1", 8) });
}

struct Actor {
    name: &'static str,
    scene: Scene,
    view: View,
    open: Vec<(ClaimPlace, u32)>,
    won: Vec<ClaimPlace>,
}

async fn view_of(kv: &LocalKv, name: &str) -> View {
    let prefixes = [EVENT_KEY, ZONE_PREFIX, BOOT_PREFIX].map(Into::into);
    Records::read(kv, &prefixes).await.expect("read").view(node(name)).expect("valid records")
}

impl Actor {
    async fn look(&mut self, kv: &LocalKv) {
        self.view = view_of(kv, self.name).await;
        let claims = records::slot_claims(kv, &self.scene.roster, SlotNo(0)).await;
        self.scene.claims = claims.expect("claims that fit each other");
    }

    /// Decides by what it saw, at any time, and writes. Returns true if it owns more now.
    async fn claim(&mut self, kv: &LocalKv, after_ms: u64, demand: u32) -> bool {
        // The driver asks no node of a zone that it knows to be failed.
        let knows = self.view.zone.as_ref().is_some_and(|seen| seen.record.state == ZoneState::Failed);
        self.scene.demand = demand;
        let target = self.scene.decide(self.name, after_ms).target.filter(|_| !knows);
        let Some(target) = target else { return false };
        let intent = intent(node(self.name), target, 0, &self.view, UnixMs(after_ms)).expect("all is known");
        let is_won = matches!(claim(kv, &intent, false).await, ClaimOutcome::Mine(it) if it == intent.record)
            && !self.won.contains(&target.place);
        self.open.extend(is_won.then_some((target.place, target.to)));
        self.won.extend(is_won.then_some(target.place));
        is_won
    }
}

/// Something that happens: its kind, the node or zone, a time, an amount and a choice.
type Act = (u8, usize, u64, u32, prop::sample::Index);

async fn check_acts(acts: Vec<Act>) {
    let kv = testkit::store();
    let mut actors = Vec::new();
    let mut failed = [false; 3];
    kv.put(EVENT_KEY.as_bytes(), &encode(&testkit::event(&[]))).await.expect("put");
    for name in ["a1", "b1", "c1"] {
        let boot = BootRecord { format: FORMAT, boot_epoch: 1 };
        kv.put(boot_key(node(name)).as_bytes(), &encode(&boot)).await.expect("put");
        let view = view_of(&kv, name).await;
        actors.push(Actor { name, scene: scene(), view, open: Vec::new(), won: Vec::new() });
    }
    for (kind, who, after_ms, amount, which) in acts {
        let actor = &mut actors[who];
        match kind {
            0..2 => actor.look(&kv).await,
            2..6 => {
                let claims = actor.claim(&kv, after_ms, amount).await;
                assert!(!claims || !failed[who], "{} claims while its zone is failed", actor.name);
            }
            6 if !actor.open.is_empty() => {
                let (place, to) = actor.open.swap_remove(which.index(actor.open.len()));
                let first = to.saturating_sub(amount / 8).max(place.from);
                let rest = Step::Return { place, first, at_ms: UnixMs(0), withheld: 0 };
                records::execute(&kv, node(actor.name), BUILD, rest).await.expect("written");
            }
            6 => {}
            _ => {
                failed[who] = !failed[who];
                let state = if failed[who] { ZoneState::Failed } else { ZoneState::Active };
                testkit::set_zone(&kv, actor.name, state, 1).await;
            }
        }
    }
    // Owners are counted record by record: `claims` refuses claims that overlap, and shall not judge itself.
    let mut owners = BTreeSet::new();
    for pair in kv.range(claims_prefix(BUILD).as_bytes()).await.expect("range").pairs {
        let key = String::from_utf8_lossy(&pair.key);
        let Some((place, ClaimKind::Claim)) = ClaimPlace::parse(BUILD, &key) else { continue };
        let claim = Versioned::<ClaimRecord>::read(&pair).expect("a claim").record;
        let returned = records::get::<ReturnRecord>(&kv, &place.return_key(BUILD)).await.expect("get");
        for index in place.from..returned.map_or(claim.to, |returned| returned.record.first) {
            assert!(owners.insert((place.file, index)), "record {index} of {} has two owners", place.file);
        }
    }
}

proptest! {
    #[test]
    fn in_any_order_with_any_clocks_a_record_has_one_owner_and_no_failed_zone_claims(
        acts in proptest::collection::vec((0u8..8, 0usize..3, 0u64..90_000, 1u32..400, any::<prop::sample::Index>()), 1..80),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        runtime.block_on(check_acts(acts));
    }
}

#[test]
fn a_small_late_sponsor_gets_its_share_when_users_ask_for_less_than_is_due() {
    let holders: &[&str] = &["a1", "b1", "c1"];
    let mut roster = roster(&[(0, holders, COUNT), (0, holders, COUNT / 1_000)]);
    roster.files[1].amendment = Some(AmendmentId([1; 8]));
    let mut at_once = testkit::event(&[(START, START + 100_000)]);
    at_once.steering.rules.first.set("finish_percent", "1").expect("a rule");
    for pace in [pace(), Pace::new(&at_once, &at_once.slots[0])] {
        let claims = SlotClaims::new(SlotNo(0), roster.files.iter().map(|entry| (entry.no, entry.count)));
        let mut scene = Scene { demand: 20, roster: roster.clone(), claims, ..scene() };
        let mut claimed = [0; 2];
        while claimed[0] < COUNT / 2 {
            let target = scene.decide_at(&pace, "a1", 99_000).target.expect("much is overdue");
            scene.claims.claim(target.place, &taken("a1", target.to));
            claimed[target.place.file.0 as usize] = target.to;
        }
        assert_eq!(claimed[1], 5, "of 10, when half of the others are out");
    }
}

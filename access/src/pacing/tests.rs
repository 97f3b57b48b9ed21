//! What is due in a slot when, whatever was changed while it ran, and what a quota lets through.

use proptest::prelude::*;
use ticket::control::EventState;
use ticket::id::SlotNo;
use ticket::steering::DueShare;

use super::*;
use crate::testkit::event;

/// Returns the even flow of a slot of ten seconds.
fn even() -> Pace {
    Pace::even(UnixMs(1_000), UnixMs(11_000))
}

fn leg(from: u64, pace_percent: u32) -> Leg {
    Leg { from: UnixMs(from), pace_percent, finish_percent: 100 }
}

/// Checks how many of 400 records are due when.
fn check(pace: &Pace, expected: &[(u64, u32)]) {
    for (now, want) in expected {
        assert_eq!(pace.share(UnixMs(*now)).of(400), *want, "at {now} of {pace:?}");
    }
}

#[test]
fn an_even_flow_is_in_proportion() {
    check(&even(), &[(0, 0), (1_000, 0), (1_001, 1), (6_000, 200), (11_000, 400), (u64::MAX, 400)]);
    let early = Pace { legs: vec![Leg { finish_percent: 90, ..leg(0, 100) }], ..even() };
    assert!(early.share(UnixMs(9_900)).of(400) < 400);
    check(&early, &[(10_000, 400)]);
}

#[test]
fn a_change_of_pace_applies_to_what_is_left() {
    let pace = |legs: &[Leg]| Pace { legs: legs.to_vec(), ..even() };
    check(&pace(&[leg(0, 50)]), &[(6_000, 100)]);
    check(&pace(&[leg(0, 1_000)]), &[(6_000, 400)]);
    // Halved in mid-slot: packets go on at half the speed at once.
    let halved = pace(&[leg(0, 100), leg(6_000, 50)]);
    check(&halved, &[(6_000, 200), (6_100, 202), (8_500, 250), (11_000, 300)]);
    let stopped = pace(&[leg(0, 100), leg(6_000, 0), leg(8_500, 100)]);
    check(&stopped, &[(6_000, 200), (8_500, 200), (9_750, 300), (11_000, 400)]);
}

#[test]
fn the_reserve_at_the_end_of_a_slot_stays_where_it_is() {
    let legs = vec![Leg { finish_percent: 90, ..leg(0, 100) }];
    let planned = Pace { legs, ..even() };
    for changed in [3_000, 6_000, 9_000] {
        let since = (UnixMs(changed), planned.share(UnixMs(changed)));
        let again = Pace { since, ..planned.clone() };
        for now in [7_000, 9_700, 9_990, 10_000] {
            let [want, found] = [&planned, &again].map(|pace| pace.share(UnixMs(now.max(changed))).of(400));
            assert!(found.abs_diff(want) <= 1, "changed at {changed}: {found} of {want} at {now}");
        }
    }
    // What begins within the reserve takes half of what is left of the slot, not none.
    let late = Pace { since: (UnixMs(10_600), Share(0)), ..planned };
    check(&late, &[(10_690, 200), (10_780, 400)]);
}

#[test]
fn what_begins_late_is_due_by_the_reserve_or_in_half_of_what_is_left() {
    // A slot of 20 s with a reserve of 2 s; 3,636 ms before its end both are the same.
    let cases =
        [(20_000, 18_000), (14_000, 12_000), (3_636, 1_636), (3_000, 1_350), (1_000, 450), (1, 0), (0, 0)];
    for (left_ms, want_ms) in cases {
        assert_eq!(flow_ms(20_000, left_ms, 90), want_ms, "{left_ms} ms before the end");
    }
    assert_eq!(flow_ms(u64::MAX, u64::MAX, 100), u64::MAX);
}

#[test]
fn an_event_says_from_when_and_how_fast() {
    let mut event = event(&[(1_000, 11_000)]);
    event.steering.rules.first.set("finish_percent", "100").expect("a rule");
    let share = |event: &EventRecord, now| due_share(event, &event.slots[0], UnixMs(now)).of(400);
    assert_eq!(share(&event, 6_000), 200);
    // Paused after a quarter, until 8,500.
    event.steering.due = vec![DueShare { slot: SlotNo(0), at_ms: UnixMs(3_500), share_ppb: BILLION / 4 }];
    event.state = EventState::Paused;
    event.steering.resumes_ms = Some(UnixMs(8_500));
    assert_eq!([3_500, 8_499, 8_500, 9_750, 11_000].map(|now| share(&event, now)), [100, 100, 100, 250, 400]);
    event.steering.resumes_ms = None;
    assert_eq!(share(&event, 9_000), 100, "paused until somebody resumes it");
    // A quota that changes by itself is no change of pace.
    event.state = EventState::Open;
    let before = Pace::new(&event, &event.slots[0]);
    let mut rules = event.steering.rules.first.clone();
    rules.set("quota_per_s", "1").expect("a rule");
    event.steering.rules.then = vec![ticket::rules::RuleStep { from_ms: UnixMs(9_000), rules }];
    assert_eq!(Pace::new(&event, &event.slots[0]), before);
}

#[test]
fn a_quota_of_none_admits_none() {
    assert_eq!(admit(0, 5, 0), None);
}

prop_compose! {
    fn pace()(
        span in 2u64..10_000_000, since in 0u64..12_000_000,
        share in 0..=BILLION, finish_percent in 1u32..=100,
        legs in proptest::collection::vec((0u64..12_000_000, 0u32..500), 0..4),
    ) -> Pace {
        let mut legs: Vec<Leg> =
            legs.into_iter().map(|(from, pace)| Leg { finish_percent, ..leg(from, pace) }).collect();
        legs.push(Leg { finish_percent, ..leg(0, 100) });
        legs.sort_by_key(|leg| leg.from);
        let since = if since < 6_000_000 { (UnixMs(7), Share(0)) } else { (UnixMs(since), Share(share)) };
        Pace { start: UnixMs(7), end: UnixMs(7 + span), since, legs }
    }
}

proptest! {
    #[test]
    fn a_flow_never_shrinks_and_never_exceeds_the_file(
        pace in pace(), count in any::<u32>(), a in 0u64..12_000_000, b in 0u64..12_000_000,
    ) {
        prop_assert!(pace.share(UnixMs(a.min(b))) <= pace.share(UnixMs(a.max(b))));
        prop_assert!(pace.share(UnixMs(a)).of(count) <= count);
    }

    #[test]
    fn a_share_is_remembered_for_its_own_millisecond_only(pace in pace(), at in 0u64..12_000_000) {
        let last = LastShare::default();
        for at in [0, 0, at, at, at + 1, at].map(UnixMs) {
            prop_assert_eq!(last.at(at, &pace), pace.share(at));
        }
    }

    #[test]
    fn a_record_is_due_from_the_millisecond_on_at_which_the_flow_reaches_it(
        pace in pace(), count in 1u32..100_000, index: prop::sample::Index,
    ) {
        let index = u32::try_from(index.index(count as usize)).expect("below a u32");
        match pace.due_at(count, index) {
            Some(at) => {
                prop_assert!(index < pace.share(at).of(count));
                let is_first = at.0 == pace.start.0 + 1;
                prop_assert!(is_first || pace.share(UnixMs(at.0 - 1)).of(count) <= index);
            }
            None => prop_assert!(pace.share(pace.end).of(count) <= index),
        }
    }

    #[test]
    fn at_the_pace_of_the_plan_everything_is_out_by_the_end(pace in pace(), count in any::<u32>()) {
        let planned = Pace { legs: vec![leg(0, 100)], ..pace };
        prop_assume!(planned.since.0 < planned.end);
        prop_assert_eq!(planned.share(planned.end).of(count), count);
    }

    #[test]
    fn a_quota_lets_no_more_through_than_its_rate_and_one_burst(
        quota in 1u32..20_000, steps in proptest::collection::vec(0u64..2_000_000, 1..2_000),
    ) {
        let mut level = 0;
        let mut now = 0;
        let mut admitted = 0u64;
        for step in steps {
            now += step;
            if let Some(next) = admit(level, now, quota) {
                level = next;
                admitted += 1;
            }
        }
        let earned = u128::from(now) * u128::from(quota) / u128::from(SECOND_NS);
        let burst = u128::from(quota / 10) + 2;
        // Integer intervals are rounded down, so a rate that does not divide a second runs
        // fast by less than one part in (second / rate).
        prop_assert!(u128::from(admitted) <= earned * 10_001 / 10_000 + burst, "{admitted} > {earned} + {burst}");
    }
}

//! Tests what seeds draw.

use super::*;

#[test]
fn every_seed_gives_knobs_that_a_cluster_accepts() {
    for seed in 0..2_000 {
        let knobs = Knobs::derive(seed);
        assert!(3 * knobs.raft.heartbeat_ms <= knobs.raft.election_timeout_ms, "{knobs:?}");
        assert!(knobs.latency_ms.start() < knobs.latency_ms.end(), "{knobs:?}");
        assert!(u64::from(knobs.partitions) <= knobs.high_water, "{knobs:?}");
        assert!(knobs.syncs.min_ms <= knobs.syncs.max_ms, "{knobs:?}");
        let slots = knobs.slots_to_the_end();
        assert!(2_000 <= slots.length_ms);
        assert!(slots.end_ms() <= knobs.safety_ms + LAST_SLOT_ENDS_AFTER_MS);
        assert!(knobs.safety_ms + 2_000 < slots.end_ms(), "no user could shake in peace: {slots:?}");
    }
}

#[test]
fn low_and_high_seeds_draw_amendments_and_moves_alike() {
    for first in [0, 1 << 30] {
        let drawn: Vec<Knobs> = (first..first + 1_000).map(Knobs::derive).collect();
        let amended = drawn.iter().filter(|knobs| knobs.amended).count();
        assert!((120..260).contains(&amended), "{amended} seeds from {first} are amended");
        let moving = drawn.iter().filter(|knobs| knobs.moves).count();
        assert!((180..320).contains(&moving), "groups move in {moving} seeds from {first}");
    }
}

#[test]
fn the_remainder_of_a_seed_decides_no_feature() {
    const DIVISOR: u64 = 12;
    for remainder in 0..DIVISOR {
        let drawn: Vec<Knobs> = (0..400).map(|times| Knobs::derive(times * DIVISOR + remainder)).collect();
        let sizes: Vec<usize> = drawn.iter().map(|knobs| knobs.topology.nodes().len()).collect();
        let small = sizes.iter().filter(|nodes| **nodes == 3).count();
        assert!((150..250).contains(&small), "remainder {remainder}: {small} seeds have three nodes");
        assert_eq!(BTreeSet::from_iter(sizes), BTreeSet::from([3, 6, 9]));
        assert!(drawn.iter().any(|knobs| knobs.moves && knobs.amended), "remainder {remainder}");
    }
}

#[test]
fn long_slots_are_long_enough_and_cost_no_longer_run() {
    let mut places = std::collections::BTreeSet::new();
    let mut events = 0;
    let mut long = 0;
    for seed in 0..2_000 {
        let drawn = Knobs::derive(seed);
        let mut knobs = drawn.clone();
        knobs.lengthen_slots();
        let slots = knobs.slots_at.expect("set");
        assert!(crate::oracle::i14_flow::SLOT_MIN_MS <= slots.length_ms, "{slots:?}");
        assert!(knobs.safety_ms <= drawn.safety_ms.max(LONG_SLOTS_SAFETY_MS), "{knobs:?}");
        let packets = u64::from(knobs.packets.iter().sum::<u32>());
        assert!(packets < knobs.users * u64::from(knobs.claims_per_user), "too few users: {knobs:?}");
        places.insert(knobs.crowd_at);
        events += u32::from(drawn.scenario == Scenario::Event);
        if drawn.flow.is_some() {
            long += 1;
            assert_eq!((knobs.users, knobs.crowd_at), (drawn.users, drawn.crowd_at), "lengthened twice");
        }
    }
    assert!((events / 5..events / 3).contains(&long), "{long} of {events} events are judged by I14");
    assert_eq!(places.len(), 4, "one of the zones, or all: {places:?}");
}

#[test]
fn some_events_and_some_queues_begin_to_store_batches_amid_the_faults() {
    for scenario in [Scenario::Event, Scenario::Queue] {
        let mut drawn = (0..200).map(Knobs::derive).filter(|knobs| knobs.scenario == scenario);
        assert!(drawn.any(|knobs| knobs.batches_from_ms.is_some_and(|ms| ms < knobs.safety_ms)));
        assert!(drawn.any(|knobs| knobs.batches_from_ms.is_none()));
    }
}

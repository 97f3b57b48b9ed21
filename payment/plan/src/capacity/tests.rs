//! Tests of the sizes that are proposed, and of the refusals.

use super::*;
use crate::inputs::parse;
use crate::tests::{BUDGET, SCRIPT};

/// Two zones of one node each may be busy for 14 seconds a second.
const COSTS: Costs = Costs {
    processors: 10,
    shake_ns: 10_000,
    connect_ns: 30_000,
    open_ns: 1_000_000,
    entry_ns: 0,
    settle_ns: 400_000,
    later: None,
};
/// A treasury with those ten processors releases 20,000 packets a second.
const LATER: LaterCosts = LaterCosts {
    list_ns: 0,
    look_ns: 0,
    look_access_ns: 0,
    release_ns: 0,
    order_ns: 0,
    apply_settlement_ns: 7_000,
    apply_release_ns: 0,
    apply_order_ns: 0,
    treasury_serial_ns: 40_000,
    treasury_parallel_ns: 100_000,
};
const CROWD: Crowd = Crowd { users: 1, interval_ms: 1_000, users_per_node: u64::MAX, orders_per_s: 2_500 };

fn sized(users: u64, packets: &[u64]) -> Result<Proposal, String> {
    sized_by(&COSTS, users, packets)
}

fn sized_by(costs: &Costs, users: u64, packets: &[u64]) -> Result<Proposal, String> {
    sized_for(costs, Crowd { users, ..CROWD }, packets)
}

/// Sizes slots of 1,000 seconds, with pauses of 100.
fn sized_for(costs: &Costs, crowd: Crowd, packets: &[u64]) -> Result<Proposal, String> {
    let slots = (0..).zip(packets).map(|(number, packets)| {
        let start_ms = UnixMs(1_000_000_000 + number * 1_100_000);
        let end_ms = UnixMs(start_ms.0 + 1_000_000);
        SlotLoad { id: format!("rain-{number}"), start_ms, end_ms, packets: *packets }
    });
    propose(&slots.collect::<Vec<_>>(), crowd, costs)
}

#[test]
fn a_cluster_is_as_large_as_its_crowd_and_its_packets_need() {
    let check = |users, packets: &[u64], cluster: [u64; 4], bottleneck: &str, settled: &[(u64, u64)]| {
        let found = sized(users, packets).expect("it can be handed out");
        let Proposal { nodes_per_zone, quota_per_s, queue_partitions, reconnected_after_s, .. } = found;
        let sizes = [nodes_per_zone, quota_per_s, queue_partitions, reconnected_after_s];
        assert_eq!((sizes, found.bottleneck), (cluster, bottleneck), "{users} {packets:?}");
        let after = found.slots.iter().map(|slot| (slot.queue_depth, slot.settled_after_s));
        assert_eq!(after.collect::<Vec<_>>(), settled, "{users} {packets:?}");
        assert_eq!(found.settles_later, settled.iter().any(|(depth, _)| 1_000_000 < *depth));
    };
    check(1_000_000, &[900_000], [1, 1_429, 1, 2], "shakes", &[(1_000, 1)]);
    check(10_000_000, &[900_000], [8, 536, 1, 3], "shakes", &[(1_000, 1)]);
    check(1_000, &[0, 8_100_000], [1, 4_996, 2, 1], "opens", &[(0, 0), (9_000, 1)]);
    // One storage node has no time for these.
    check(1_000_000, &[10_000_000], [2, 3_215, 2, 1], "opens", &[(11_112, 1)]);
}

#[test]
fn the_opens_of_a_tick_share_an_entry_until_it_is_full() {
    let costs = Costs { open_ns: 50_000, entry_ns: 1_024_000, ..COSTS };
    let entries_per_s = 2 * TICKS_PER_S;
    assert_eq!(costs.open_ns_at(1, 2), 50_000 + 1_024_000);
    assert_eq!(costs.open_ns_at(8 * entries_per_s, 2), 50_000 + 128_000);
    assert_eq!(costs.open_ns_at(4_096 * entries_per_s, 2), 50_000 + 4_000);
}

#[test]
fn storage_nodes_have_time_for_the_entries_of_all_proposed_partitions() {
    // The packets take 140 seconds a second, and each partition's entries one more.
    let costs = Costs { entry_ns: narrow(SECOND_NS) / TICKS_PER_S, ..COSTS };
    let storage = |costs: &Costs| {
        let found = sized_by(costs, 1, &[90_000_000]).expect("it can be handed out");
        (found.storage_nodes_per_zone, found.queue_partitions)
    };
    assert_eq!(storage(&COSTS), (10, 20));
    assert_eq!(storage(&costs), (12, 24));
}

#[test]
fn the_queue_gets_no_more_partitions_than_a_cluster_accepts() {
    let found = sized(1_000_000, &[400_000_000]).expect("it can be handed out");
    assert_eq!(found.storage_nodes_per_zone, 45);
    assert_eq!(found.machines, 3 * (46 + 45));
    assert_eq!(found.stored_bytes_per_node, 1_777_777_778);
    assert_eq!(found.limited_by, "opens");
    assert_eq!(found.queue_partitions, 45);
    assert_eq!(found.queue_full_after_s, Some(506));
}

#[test]
fn an_event_that_no_cluster_can_hand_out_is_refused_with_the_hint() {
    let check = |users, packets: &[u64], words: &[&str]| {
        let refused = sized(users, packets).expect_err("too much");
        assert!(words.iter().all(|word| refused.contains(word)), "{refused}");
    };
    check(
        1,
        &[1, 1_280_000_000],
        &["slot rain-1 releases 1422223", "can open only 896000", "102 for storage", "last 27 minutes"],
    );
    check(1, &[700_000_000], &["700000000 opens would wait", "the queue holds 280000000"]);
    check(
        10_000_000_000,
        &[1],
        &[
            "21429 machines of 10 processors",
            "of which one also stores",
            "7143 nodes per zone",
            "user_interval_ms",
        ],
    );
    check(u64::MAX, &[u64::MAX], &["slot rain-0"]);
}

#[test]
fn the_limit_that_is_exceeded_most_is_named_first() {
    let check = |users, first: &str, next: &str| {
        let refused = sized(users, &[1_280_000_000]).expect_err("too much");
        assert!(refused.contains(&format!("the first limit: {first}")), "{refused}");
        assert!(refused.contains(&format!("the next limit: {next}")), "{refused}");
    };
    check(10_000_000_000, "10000000000 shakes", "slot rain-0");
    check(200_000_000, "slot rain-0", "200000000 shakes");
}

#[test]
fn two_zones_hold_the_connections_of_all_users() {
    let sized =
        |users| propose(&[], Crowd { users, interval_ms: 2_000, users_per_node: 65_536, ..CROWD }, &COSTS);
    assert_eq!(sized(2_000_000).map(|found| (found.nodes_per_zone, found.nodes_for_processors)), Ok((16, 1)));
    assert!(sized(40_000_000).is_err_and(|why| why.contains("connections need 306 nodes")));
}

#[test]
fn looks_lists_releases_and_orders_need_storage_nodes() {
    let storage = |later: LaterCosts| {
        let found = sized_by(&Costs { later: Some(later), ..COSTS }, 1_000_000, &[9_000_000]);
        found.expect("it can be handed out").storage_nodes_per_zone
    };
    // The 10,000 opens fill one node. Each of the others takes 14 more seconds in a second.
    assert_eq!(storage(LATER), 1);
    assert_eq!(storage(LaterCosts { look_ns: 1_400_000, ..LATER }), 4);
    assert_eq!(storage(LaterCosts { list_ns: 14_000_000, ..LATER }), 2);
    assert_eq!(storage(LaterCosts { release_ns: 1_400_000, ..LATER }), 2);
    assert_eq!(storage(LaterCosts { order_ns: 5_600_000, ..LATER }), 2);
}

#[test]
fn the_access_nodes_part_of_a_look_needs_no_storage_nodes() {
    let later = Some(LaterCosts { look_access_ns: 1_400_000, ..LATER });
    let found = sized_by(&Costs { later, ..COSTS }, 1_000_000, &[9_000_000]).expect("it can be handed out");
    assert_eq!([found.nodes_per_zone, found.storage_nodes_per_zone], [5, 1]);
}

#[test]
fn more_processors_do_not_replace_data_groups_settlers_or_payers() {
    let parts = |apply_settlement_ns, orders_per_s| {
        let costs =
            Costs { processors: 1_000, later: Some(LaterCosts { apply_settlement_ns, ..LATER }), ..COSTS };
        let found = sized_for(&costs, Crowd { orders_per_s, ..CROWD }, &[333_000_000]).expect("a cluster");
        assert_eq!(found.storage_nodes_per_zone, 1);
        [found.data_groups, found.settlers_per_zone, found.payers]
    };
    assert_eq!(parts(20_000, 2_500), [22, 6, 1]);
    // Four settlers in each zone take 370,000 opens a second.
    assert_eq!(parts(1_000, 2_500), [13, 4, 1]);
    assert_eq!(parts(1_000, 50_000), [20, 5, 20]);
}

#[test]
fn data_groups_have_time_for_the_releases_and_orders_that_can_be_made() {
    let later = LaterCosts { apply_release_ns: 35_000, apply_order_ns: 140_000, ..LATER };
    let costs = Costs { open_ns: 1, settle_ns: 1, later: Some(later), ..COSTS };
    // 50,000 settlements keep one group busy enough, their releases five, and 2,500 orders one.
    assert_eq!(sized_by(&costs, 1, &[45_000_000]).map(|found| found.data_groups), Ok(7));
}

#[test]
fn settlement_waits_if_the_most_data_groups_cannot_keep_up() {
    let costs = Costs { later: Some(LaterCosts { apply_settlement_ns: 8_000_000, ..LATER }), ..COSTS };
    let found = sized_by(&costs, 1, &[9_000_000]).expect("the queue holds them");
    assert!(found.settles_later);
    assert_eq!(found.slots[0].settled_after_s, 9_000_000 / 8_000);
}

#[test]
fn the_last_winner_waits_for_the_treasuries_and_then_for_the_back_end() {
    let following = |later: LaterCosts, packets: &[u64]| {
        let found = sized_by(&Costs { later: Some(later), ..COSTS }, 1, packets);
        found.expect("it can be handed out").following.expect("the costs are known")
    };
    let small = following(LATER, &[900_000]);
    assert_eq!([small.treasuries, small.released_after_s, small.paid_after_s(2_500, 900_000)], [1, 1, 2]);
    assert_eq!(small.paid_after_s(100, 900_000), 1 + 8_100);
    let large = following(LATER, &[50_000_000, 50_000_000]);
    assert_eq!([large.treasuries, large.released_per_s, large.released_after_s], [3, 60_000, 1]);
    // With 250 packets a second each, two slots and their pause release 33.6 million.
    let slow = following(LaterCosts { treasury_serial_ns: 3_990_000, ..LATER }, &[50_000_000, 50_000_000]);
    assert_eq!([slow.treasuries, slow.released_per_s, slow.released_after_s], [64, 16_000, 4_150]);
    assert_eq!(slow.paid_after_s(2_500, 1_000_000), 4_150 + 400);
}

#[test]
fn a_slot_has_its_share_of_each_kind() {
    let plan = parse(("budget.csv", BUDGET.into()), ("script.toml", SCRIPT.into())).expect("a plan");
    let loads = plan.loads(plan.scheme("A").expect("a scheme"));
    let packets: Vec<_> = loads.iter().map(|slot| (&*slot.id, slot.packets)).collect();
    assert_eq!(packets, [("one", 31), ("two", 581), ("three", 1_871)]);
}

//! Sizes a cluster for an event by the processor time that each operation takes. Pure.
//!
//! ```text
//!   busy     time that the nodes of two zones may be busy in a second, with one node each: 2 x 70 % of its processors
//!   shakes   users / time between two shakes of a user
//!   opens    packets of the fastest slot / time in which they are released: each is opened at once
//!
//!   nodes of a zone    (shakes x shake + opens x packet) / busy          the third zone may be lost
//!   and at least       users / (2 x users whose connections a node holds)
//!   on condition that  opens x packet <= busy                            one node a zone has the queue and the books
//!   quota of a node    (nodes x busy - shakes x shake, at most busy) / packet / (2 x nodes)
//!   settled after      length of the queue / rate of settlement          Little's law
//! ```
//! `packet` is the time to open and settle one packet. If there is not enough time for both, settlement waits
//! until the slot ends.
//!
//! Invariant: the proposed cluster can serve the event with one zone lost, at a load of [`BUSY_PERCENT_MAX`].
//!
//! Not here: disk and network latency, which opens share because they are written in batches.

use serde::Serialize;
use ticket::rules::Rules;
use world::UnixMs;

use super::inputs::Plan;
use super::script::{SHARE_WHOLE, Scheme};

/// Maximum processor load of a node while a zone is lost, which is 47 % with all three zones. WeChat's nodes
/// stayed below 50 % at the peak of 2016. At 70 %, calls wait far less than the 20 ms at which DAGOR sheds
/// load (docs/design/edge.md).
const BUSY_PERCENT_MAX: u128 = 70;
const ZONES_LEFT: u128 = 2;
const SECOND_NS: u128 = 1_000_000_000;
/// Maximum number of nodes in a zone: node numbers are 8 bits wide.
const NODES_PER_ZONE_MAX: u128 = u8::MAX as u128;
/// Maximum number of messages in a partition of the queue.
pub const PARTITION_MESSAGES_MAX: u64 = 5_000_000;

/// Processors of a node, and the processor time that an operation takes at all nodes together.
#[derive(Clone, Copy, Debug)]
pub struct Costs {
    pub processors: u32,
    pub shake_ns: u64,
    /// Time for a new connection and its first shake.
    pub connect_ns: u64,
    pub open_ns: u64,
    pub settle_ns: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Crowd {
    pub users: u64,
    /// Time between two shakes of a user.
    pub interval_ms: u64,
    /// Users whose connections one node holds.
    pub users_per_node: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SlotProposal {
    pub slot: String,
    pub packets: u64,
    pub opens_per_s: u64,
    /// Maximum number of openings that wait for settlement.
    pub queue_depth: u64,
    /// Time after the slot until all its openings are settled.
    pub settled_after_s: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Proposal {
    pub shakes_per_s: u64,
    pub nodes_per_zone: u64,
    /// Nodes per zone that would suffice if connections were unlimited.
    pub nodes_for_processors: u64,
    /// Packets a second that each node may issue.
    pub quota_per_s: u64,
    /// Partitions needed to hold the packets of any slot if settlement stalls.
    pub queue_partitions: u64,
    /// Time until the users of a lost zone are connected to the others.
    pub reconnected_after_s: u64,
    /// Operation that takes most of the processors' time.
    pub bottleneck: &'static str,
    /// True if settlement has to be switched off while slots run.
    pub settles_later: bool,
    pub slots: Vec<SlotProposal>,
}

struct SlotLoad {
    id: String,
    start_ms: UnixMs,
    end_ms: UnixMs,
    packets: u64,
}

impl SlotLoad {
    fn length_ms(&self) -> u128 {
        self.end_ms.since(self.start_ms).as_millis().max(1)
    }

    fn opens_per_s(&self) -> u128 {
        let released_ms = self.length_ms() * u128::from(Rules::default().finish_percent) / 100;
        (u128::from(self.packets) * 1_000).div_ceil(released_ms.max(1))
    }
}

impl Plan {
    /// Proposes a cluster of such nodes for this event. If none can serve it, the error has one line for each
    /// reason.
    pub fn capacity(&self, scheme: &Scheme, crowd: Crowd, costs: &Costs) -> Result<Proposal, String> {
        propose(&self.loads(scheme), crowd, costs)
    }

    /// Returns the packets of each slot, those of a kind rounded up.
    fn loads(&self, scheme: &Scheme) -> Vec<SlotLoad> {
        let packets = |slot: usize| {
            let of_kind = self.budget.kinds.iter().map(|kind| {
                let batches = self.budget.batches.iter().filter(|batch| batch.kind == *kind);
                let count: u64 = batches.map(|batch| batch.count).sum();
                let share = scheme.share.get(kind).map_or(0, |shares| shares[slot]);
                (count * u64::from(share)).div_ceil(u64::from(SHARE_WHOLE))
            });
            of_kind.sum::<u64>()
        };
        let slots = self.script.slots.iter().enumerate();
        let load = slots.map(|(number, slot)| SlotLoad {
            id: slot.id.clone(),
            start_ms: slot.start_ms,
            end_ms: slot.end_ms,
            packets: packets(number),
        });
        load.collect()
    }
}

fn propose(slots: &[SlotLoad], crowd: Crowd, costs: &Costs) -> Result<Proposal, String> {
    let Costs { processors, shake_ns, connect_ns, open_ns, settle_ns } = *costs;
    let [shake_ns, connect_ns, open_ns, settle_ns] =
        [shake_ns, connect_ns, open_ns, settle_ns].map(|ns| u128::from(ns.max(1)));
    let processors_ns = ZONES_LEFT * u128::from(processors.max(1)) * SECOND_NS;
    let busy_ns = processors_ns * BUSY_PERCENT_MAX / 100;
    check_speed(slots, open_ns, busy_ns)?;

    let shakes = (u128::from(crowd.users) * 1_000).div_ceil(u128::from(crowd.interval_ms.max(1)));
    let opens = slots.iter().map(SlotLoad::opens_per_s).max().unwrap_or(0);
    let settles_later = busy_ns < opens * (open_ns + settle_ns);
    let packet_ns = if settles_later { open_ns } else { open_ns + settle_ns };
    let crowd_ns = shakes * shake_ns;
    let nodes = (crowd_ns + opens * packet_ns).div_ceil(busy_ns).max(1);
    if NODES_PER_ZONE_MAX < nodes {
        let cure = "let users shake less often (rule user_interval_ms), or use nodes with more processors";
        return Err(format!(
            "{shakes} shakes a second need {nodes} nodes per zone, but the maximum is {NODES_PER_ZONE_MAX}; {cure}"
        ));
    }
    let holders = u128::from(crowd.users).div_ceil(ZONES_LEFT * u128::from(crowd.users_per_node.max(1)));
    if NODES_PER_ZONE_MAX < holders {
        let cure = "put proxies in front that pool connections, and raise --users-per-node";
        return Err(format!(
            "the users' connections need {holders} nodes per zone, but the maximum is {NODES_PER_ZONE_MAX}; {cure}"
        ));
    }
    let nodes_for_processors = narrow(nodes);
    let nodes = nodes.max(holders);
    let packets_ns = (nodes * busy_ns - crowd_ns).min(busy_ns);
    assert!(opens * packet_ns <= packets_ns, "{nodes} nodes have no time for {opens} opens a second");

    let slots = settle(slots, busy_ns / settle_ns, settles_later);
    let fullest = slots.iter().map(|slot| slot.queue_depth.max(slot.packets)).max().unwrap_or(0);
    let idle_ns = nodes * (processors_ns - busy_ns);
    let times =
        [("shakes", crowd_ns), ("opens", opens * open_ns), ("settlement", opens * settle_ns)].into_iter();
    Ok(Proposal {
        shakes_per_s: narrow(shakes),
        nodes_per_zone: narrow(nodes),
        nodes_for_processors,
        quota_per_s: narrow((packets_ns / packet_ns).div_ceil(ZONES_LEFT * nodes)).min(u32::MAX.into()),
        queue_partitions: fullest.div_ceil(PARTITION_MESSAGES_MAX).max(1),
        reconnected_after_s: narrow((u128::from(crowd.users / 3) * connect_ns).div_ceil(idle_ns)),
        bottleneck: times.max_by_key(|(_, ns)| *ns).map_or("", |(name, _)| name),
        settles_later,
        slots,
    })
}

/// Checks that two nodes can open what each slot releases. More nodes would not help.
fn check_speed(slots: &[SlotLoad], open_ns: u128, busy_ns: u128) -> Result<(), String> {
    let too_fast = slots.iter().filter(|slot| busy_ns < slot.opens_per_s() * open_ns).map(|slot| {
        let id = &slot.id;
        let opens = slot.opens_per_s();
        let most = busy_ns / open_ns;
        let minutes = (slot.length_ms() * opens * open_ns).div_ceil(busy_ns * 60_000);
        let cure = format!("let it last {minutes} minutes, or use nodes with more processors");
        format!("slot {id} releases {opens} packets a second, but two zones can open only {most}; {cure}")
    });
    let too_fast: Vec<String> = too_fast.collect();
    if too_fast.is_empty() { Ok(()) } else { Err(too_fast.join("\n")) }
}

/// Simulates the queue over all slots. Openings are settled either within a second or only between slots.
fn settle(slots: &[SlotLoad], settled_per_s: u128, settles_later: bool) -> Vec<SlotProposal> {
    let settled_per_s = settled_per_s.max(1);
    let mut waiting = 0_u128;
    let mut free_from = UnixMs(0);
    let slot = |slot: &SlotLoad| {
        let opens = slot.opens_per_s();
        let pause_s = u128::from(slot.start_ms.since(free_from).as_secs());
        let left = waiting.saturating_sub(pause_s * settled_per_s);
        waiting = if settles_later { left + u128::from(slot.packets) } else { opens };
        free_from = slot.end_ms;
        SlotProposal {
            slot: slot.id.clone(),
            packets: slot.packets,
            opens_per_s: narrow(opens),
            queue_depth: narrow(waiting),
            settled_after_s: narrow(waiting.div_ceil(settled_per_s)),
        }
    };
    slots.iter().map(slot).collect()
}

fn narrow(number: u128) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inputs::parse;
    use crate::tests::{BUDGET, SCRIPT};

    /// Two zones of one node each may be busy for 14 seconds a second.
    const COSTS: Costs = Costs {
        processors: 10,
        shake_ns: 10_000,
        connect_ns: 30_000,
        open_ns: 1_000_000,
        settle_ns: 400_000,
    };

    /// Slots of 1,000 seconds, with pauses of 100.
    fn sized(users: u64, packets: &[u64]) -> Result<Proposal, String> {
        let slots = (0..).zip(packets).map(|(number, packets)| {
            let start_ms = UnixMs(1_000_000_000 + number * 1_100_000);
            let end_ms = UnixMs(start_ms.0 + 1_000_000);
            SlotLoad { id: format!("rain-{number}"), start_ms, end_ms, packets: *packets }
        });
        propose(
            &slots.collect::<Vec<_>>(),
            Crowd { users, interval_ms: 1_000, users_per_node: u64::MAX },
            &COSTS,
        )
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
        // No time is left for settlement until the slot is over, and too little before the next one.
        let backlog = [(10_000_000, 286), (16_500_000, 472)];
        check(1_000_000, &[10_000_000, 10_000_000], [2, 3_500, 4, 1], "opens", &backlog);
    }

    #[test]
    fn an_event_that_no_cluster_can_hand_out_is_refused_with_the_cure() {
        let check = |users, packets: &[u64], words: &[&str]| {
            let refused = sized(users, packets).expect_err("too much");
            assert!(words.iter().all(|word| refused.contains(word)), "{refused}");
        };
        check(1, &[1, 20_000_000], &["slot rain-1 releases 22223", "can open only 14000", "last 27 minutes"]);
        check(10_000_000_000, &[1], &["7143 nodes per zone", "user_interval_ms"]);
        check(u64::MAX, &[u64::MAX], &["slot rain-0"]);
    }

    #[test]
    fn two_zones_hold_the_connections_of_all_users() {
        let sized = |users| propose(&[], Crowd { users, interval_ms: 2_000, users_per_node: 65_536 }, &COSTS);
        assert_eq!(
            sized(2_000_000).map(|found| (found.nodes_per_zone, found.nodes_for_processors)),
            Ok((16, 1))
        );
        assert!(sized(40_000_000).is_err_and(|why| why.contains("connections need 306 nodes")));
    }

    #[test]
    fn a_slot_has_its_share_of_each_kind() {
        let plan = parse(("budget.csv", BUDGET.into()), ("script.toml", SCRIPT.into())).expect("a plan");
        let loads = plan.loads(plan.scheme("A").expect("a scheme"));
        let packets: Vec<_> = loads.iter().map(|slot| (&*slot.id, slot.packets)).collect();
        assert_eq!(packets, [("one", 31), ("two", 581), ("three", 1_871)]);
    }
}

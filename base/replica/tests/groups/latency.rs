//! The time that a group takes to form, to replace its leader and to transfer leadership, on a paused clock.
//!
//! The disks and network are those of `power`, so a busy machine changes no result. openraft picks its own
//! random election timeouts, so the limits leave room for several rounds of split votes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use replica::engine::sim::Faults;
use replica::error::{ProposeError, TransferError};
use replica::group::Group;
use replica::member::{Member, Paced};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use world::GroupId;
use world::rhythm::TICK;

use crate::cluster::cutnet::{CutNet, Cuts};
use crate::cluster::longnet::LongNet;
use crate::cluster::{Chain, NODES, commands, node};
use crate::power::{Machine, MemNet, Running, address, chance, runtime};

const FORMED_WITHIN: Duration = Duration::from_secs(2);
const FAILOVER_WITHIN: Duration = Duration::from_secs(2);
const LOSS_TOLD_WITHIN: Duration = Duration::from_secs(5);
const READS_AGAIN_WITHIN: Duration = Duration::from_millis(1_500);
/// Less than any election takes.
const UNDISTURBED_WITHIN: Duration = Duration::from_millis(300);
const LONG_LINE: Duration = Duration::from_millis(100);
const SLOWEST_SYNC: Duration = Duration::from_secs(1);
/// Runs of one case. They differ in the election timeouts that openraft draws.
const RUNS: usize = 3;
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Pause between the starts of two members, so that their timers do not tick together.
const START_EVERY: Duration = Duration::from_millis(25);

/// Three members, of which `a1` leads at first.
struct Trio {
    cuts: Arc<Cuts>,
    members: Vec<Running>,
    machines: [Machine; 3],
    /// Delay on the connections that each member dials.
    delays: [Arc<Mutex<Duration>>; 3],
}

impl Trio {
    async fn start() -> Trio {
        let machines = NODES.map(|name| Machine::new(name, Faults::default()));
        let cuts = Arc::new(Cuts::default());
        let delays = NODES.map(|_| Arc::default());
        let wires = Arc::new(MemNet::default());
        let mut members = Vec::new();
        for ((machine, name), delay) in machines.iter().zip(NODES).zip(&delays) {
            sleep(START_EVERY).await;
            let below = Arc::new(LongNet { delay: Arc::clone(delay), below: wires.clone() });
            let net = CutNet { own: address(name), cuts: Arc::clone(&cuts), below };
            members.push(machine.start(&net, &chance(0), &NODES).await.expect("empty disks"));
        }
        Trio { cuts, members, machines, delays }
    }

    /// Starts the members, and waits until all of them follow `a1`.
    async fn formed() -> Trio {
        let trio = Trio::start().await;
        timeout(FORMED_WITHIN, trio.write_at(&["a1"])).await.expect("the group forms");
        sleep(Duration::from_secs(1)).await;
        trio
    }

    fn member(&self, name: &str) -> &Running {
        &self.members[NODES.iter().position(|known| *known == name).expect("one of the three")]
    }

    fn group(&self, name: &str) -> &Group {
        let (_, group) = self.member(name);
        group
    }

    /// Cuts a member off as a power cut does: its connections stay open and silent.
    fn cut_off(&self, name: &str) {
        for other in NODES.into_iter().filter(|other| *other != name) {
            self.cuts.cut(&address(name), &address(other));
        }
    }

    /// Adds time to every sync of these members, and to every message.
    fn slow_down(&self, names: &[&str], sync: Duration, delay: Duration) {
        let machines = self.machines.iter().zip(NODES);
        for (machine, _) in machines.filter(|(_, name)| names.contains(name)) {
            *machine.slowness.lock() = sync;
        }
        self.delays.iter().for_each(|line| *line.lock() = delay);
    }

    /// Proposes a command at these members in turn until one acknowledges it.
    async fn write_at(&self, names: &[&str]) {
        for name in names.iter().cycle() {
            if self.group(name).propose("command".into()).await.is_ok() {
                return;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn names_a_leader(&self, name: &str, expected: bool) {
        while self.group(name).status().leader.is_some() != expected {
            sleep(LOOK_EVERY).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_forms_within_two_seconds_of_its_last_start() {
    let trio = Trio::start().await;
    timeout(FORMED_WITHIN, trio.write_at(&NODES)).await.expect("a write is acknowledged in time");
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_stops_writes_for_under_two_seconds() {
    let trio = Trio::formed().await;
    trio.cut_off("a1");
    timeout(FAILOVER_WITHIN, trio.write_at(&["b1", "c1"])).await.expect("a write is acknowledged in time");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_hands_over_to_the_member_that_can_apply_and_still_votes() {
    let trio = Trio::formed().await;
    trio.machines[0].state.set_stalled(true);
    trio.machines[1].state.set_stalled(true);
    let stuck = timeout(UNDISTURBED_WITHIN, trio.group("a1").propose("stuck".into())).await;
    assert!(!matches!(stuck, Ok(Ok(_))), "nothing is acknowledged before it is applied");
    timeout(UNDISTURBED_WITHIN, trio.write_at(&["c1"])).await.expect("c1 leads, by a stalled member's vote");
}

#[tokio::test(start_paused = true)]
async fn while_all_stores_stall_the_leader_stays_and_refuses_at_once() {
    let trio = Trio::formed().await;
    let leader = trio.group("a1");
    let term = leader.standing().term;
    trio.machines.iter().for_each(|machine| machine.state.set_stalled(true));
    assert!(matches!(leader.propose("stuck".into()).await, Err(ProposeError::Unknown(_))));

    let refused = timeout(LOOK_EVERY, leader.propose("refused".into())).await;
    assert!(matches!(refused, Ok(Err(ProposeError::Refused(_)))), "{refused:?}");
    assert_eq!(leader.standing().term, term);

    trio.machines.iter().for_each(|machine| machine.state.set_stalled(false));
    leader.propose("later".into()).await.expect("it has recovered");
    assert_eq!(commands(leader), ["command", "later", "stuck"]);
}

/// Loses the leader while `slow` members sync slowly, and requires a write `within` this time.
fn fail_over(slow: &[&str], sync: Duration, delay: Duration, within: Duration) {
    for _ in 0..RUNS {
        runtime().block_on(async {
            let trio = Trio::formed().await;
            trio.slow_down(slow, sync, delay);
            trio.cut_off("a1");
            let lost = Instant::now();
            let written = timeout(within, trio.write_at(&["b1", "c1"])).await;
            assert!(written.is_ok(), "no write with syncs of {sync:?} at {slow:?} and a delay of {delay:?}");
            println!("{sync:?} at {slow:?}, delay {delay:?}: {:?}", lost.elapsed());
        });
    }
}

#[test]
fn survivors_with_syncs_of_200_ms_write_within_five_seconds() {
    fail_over(&["b1", "c1"], Duration::from_millis(200), Duration::ZERO, Duration::from_secs(5));
}

#[test]
fn survivors_write_with_slow_disks_and_long_lines() {
    for slow in [&["b1", "c1"][..], &["b1"], &["c1"]] {
        for sync in [Duration::ZERO, Duration::from_millis(120), Duration::from_millis(400), SLOWEST_SYNC] {
            for delay in [Duration::ZERO, LONG_LINE] {
                fail_over(slow, sync, delay, Duration::from_secs(5) + sync * 12);
            }
        }
    }
}

/// The test's log is purged every few entries, so this includes purges.
#[tokio::test(start_paused = true)]
async fn a_leader_with_a_slow_disk_and_long_lines_keeps_its_term_and_takes_every_write() {
    let trio = Trio::formed().await;
    let leader = trio.group("a1");
    let term = leader.standing().term;
    trio.slow_down(&NODES, SLOWEST_SYNC, LONG_LINE);
    for pause_ms in 0..100 {
        leader.propose("command".into()).await.expect("a write is acknowledged");
        sleep(Duration::from_millis(pause_ms * 7)).await;
    }
    assert!(leader.status().purged_index > 0);
    assert_eq!(leader.standing().term, term);
}

#[test]
fn a_leader_whose_lines_are_too_slow_for_its_lease_gives_way() {
    for delay_ms in [150, 200, 400] {
        runtime().block_on(async {
            let trio = Trio::formed().await;
            *trio.delays[0].lock() = Duration::from_millis(delay_ms);
            let written = timeout(LOSS_TOLD_WITHIN, trio.write_at(&["b1", "c1"])).await;
            assert!(written.is_ok(), "no other leader with a delay of {delay_ms} ms");
        });
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_member_that_is_just_lost_ends_with_another_leader() {
    let trio = Trio::formed().await;
    trio.cut_off("c1");
    let moved = timeout(FAILOVER_WITHIN, trio.group("a1").transfer_leader(node("c1"))).await;
    assert!(matches!(moved, Ok(Err(TransferError::Elsewhere { .. }))), "{moved:?}");
    timeout(UNDISTURBED_WITHIN, trio.write_at(&["a1", "b1"])).await.expect("a write is acknowledged in time");
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_again_as_soon_as_there_is_another_leader() {
    let trio = Trio::formed().await;
    let follower = trio.group("c1");
    follower.read_barrier_anywhere().await.expect("the leader answers");
    trio.cut_off("a1");
    let read = timeout(READS_AGAIN_WITHIN, follower.read_barrier_anywhere()).await;
    read.expect("the read waits no longer than an election takes").expect("the next leader answers");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_left_alone_says_so_and_names_a_leader_soon_after_the_others_are_back() {
    let trio = Trio::formed().await;
    trio.cut_off("a1");
    timeout(LOSS_TOLD_WITHIN, trio.names_a_leader("a1", false)).await.expect("it says that nobody leads");
    trio.cuts.heal();
    timeout(FAILOVER_WITHIN, trio.names_a_leader("a1", true)).await.expect("it names a leader again");
}

#[tokio::test(start_paused = true)]
async fn a_refused_transfer_holds_no_write_up() {
    let trio = Trio::formed().await;
    trio.cut_off("c1");
    sleep(Duration::from_secs(1)).await;
    let refused = trio.group("a1").transfer_leader(node("c1")).await;
    assert!(matches!(refused, Err(TransferError::Refused(_))), "{refused:?}");
    timeout(UNDISTURBED_WITHIN, trio.write_at(&["a1"])).await.expect("a write is acknowledged in time");
}

#[tokio::test(start_paused = true)]
async fn a_host_that_shuts_down_hands_over_without_an_election() {
    let trio = Trio::formed().await;
    let (host, _) = trio.member("a1");
    let handover = async {
        host.drain().await;
        host.shutdown().await.expect("durable");
        trio.write_at(&["b1", "c1"]).await;
    };
    timeout(UNDISTURBED_WITHIN, handover).await.expect("a write is acknowledged in time");
}

/// Proposes two batches in turn, and returns the time at which the second is answered. It waits for a tick.
async fn answer_on_a_tick(group: &Group) -> Instant {
    for _ in 0..2 {
        let batch = Paced { messages: 1, on_tick: true };
        group.propose_paced("command".into(), batch).await.expect("acknowledged");
    }
    Instant::now()
}

#[tokio::test(start_paused = true)]
async fn groups_of_a_host_tick_together_whenever_they_were_added() {
    let trio = Trio::formed().await;
    let (host, _) = trio.member("a1");
    let voters = [(node("a1"), address("a1"))];
    let mut groups = Vec::new();
    for id in [GroupId(2), GroupId(3)] {
        let began = Instant::now();
        groups.push(host.add_group(id, Chain::default(), &voters, node("a1")).await.expect("a group"));
        sleep_until(began + FORMED_WITHIN + TICK / 2).await;
    }
    // Syncs take random times, so only the mean says when the entries left.
    let rounds = 20;
    let mut apart = Duration::ZERO;
    for _ in 0..rounds {
        let (first, second) = tokio::join!(answer_on_a_tick(&groups[0]), answer_on_a_tick(&groups[1]));
        apart += first.max(second) - first.min(second);
    }
    assert!(apart / rounds < TICK / 4, "{apart:?} in {rounds} rounds");
}

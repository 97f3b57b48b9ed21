//! A group moves over a long line while writes go on, on a paused clock.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use replica::config::ReplicaConfig;
use replica::engine::sim::Faults;
use replica::group::{Group, Holders};
use replica::member::Member;
use replica::moving::{Move, MoveStep};
use tokio::time::{sleep, timeout};
use world::net::{Connection, Incoming, Net};

use crate::cluster::longnet::LongNet;
use crate::cluster::{Chain, GROUP, NODES, node};
use crate::power::{Machine, MemNet, address, chance};

const DESTINATION: &str = "c2";
/// One way. A snapshot then outlasts several of the leader's own.
const LONG_LINE: Duration = Duration::from_millis(100);
const WRITTEN_BEFORE: Duration = Duration::from_secs(10);
const WATCHED_FOR: Duration = Duration::from_secs(10);
const STEP_EVERY: Duration = Duration::from_millis(50);

/// A network in which only the destination is far away.
#[derive(Clone, Default)]
struct FarDestination(MemNet);

#[async_trait]
impl Net for FarDestination {
    async fn listen(&self, at: &str) -> io::Result<Incoming> {
        self.0.listen(at).await
    }

    async fn connect(&self, to: &str) -> io::Result<Connection> {
        if to != address(DESTINATION) {
            return self.0.connect(to).await;
        }
        let long = LongNet { delay: Arc::new(Mutex::new(LONG_LINE)), below: Arc::new(self.0.clone()) };
        long.connect(to).await
    }
}

async fn keep_writing(leader: Arc<Group>) {
    loop {
        if leader.propose("command".into()).await.is_err() {
            sleep(STEP_EVERY).await;
        }
    }
}

/// Moves zone c's vote under load. Returns the number of snapshots that the destination has installed.
async fn snapshots_of_a_move(catch_up_bytes: u64) -> u64 {
    let net = FarDestination::default();
    let machine = |name| {
        let mut machine = Machine::new(name, Faults::default());
        machine.replica.catch_up_bytes = catch_up_bytes;
        machine
    };
    let machines = NODES.map(machine);
    let holders = Holders {
        voters: NODES.map(|name| (node(name), address(name))).into(),
        incoming: Some((node(DESTINATION), address(DESTINATION))),
    };
    let mut members = Vec::new();
    for machine in &machines {
        members.push(machine.start(&net, &chance(0), &NODES).await.expect("empty disks"));
    }
    let (_, leader) = &members[0];
    tokio::spawn(keep_writing(Arc::clone(leader)));
    sleep(WRITTEN_BEFORE).await;

    for (_, member) in &members {
        member.set_holders(holders.clone());
    }
    let destination = machine(DESTINATION);
    let host = destination.boot(&net, &chance(0)).await;
    let arriving = host.join_group(GROUP, Chain::default(), holders, node("a1")).await.expect("a member");
    let leadership = leader.term_token().expect("a1 leads");
    let order = Move { to: node(DESTINATION), address: address(DESTINATION), is_wanted: true, leadership };
    let moved = async {
        while !matches!(leader.advance(&order).await, Ok(MoveStep::Ended(_))) {
            sleep(STEP_EVERY).await;
        }
    };
    let _ = timeout(WATCHED_FOR, moved).await; // Without the log, it may never end.
    let written = leader.status().last_index;
    sleep(WATCHED_FOR).await;
    let status = arriving.status();
    assert!(status.applied_index > written, "the destination is stuck, or nobody writes: {status:?}");
    status.counts.snapshots_received
}

#[tokio::test(start_paused = true)]
async fn a_group_that_moves_under_load_arrives_after_one_snapshot() {
    assert_eq!(snapshots_of_a_move(ReplicaConfig::default().catch_up_bytes).await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_same_move_needs_more_snapshots_if_no_log_is_kept_for_it() {
    let snapshots = snapshots_of_a_move(0).await;
    println!("{snapshots} snapshots");
    assert!(snapshots > 1);
}

//! Tests that leases survive leader changes, expire on time, and never expire early.

use bytes::Bytes;
use replica::testing::{Local, nodes};
use world::UnixMs;
use world::clock::ManualClock;

use super::*;
use crate::machine::control::ControlMachine;
use crate::testing::commands::{logged, read};

struct Bench {
    shared: Arc<Local<ControlMachine>>,
    clock: Arc<ManualClock>,
    managers: Vec<Arc<LeaseManager>>,
}

impl Bench {
    fn new() -> Bench {
        let shared = Local::new(ControlMachine::PLAIN);
        let clock = Arc::new(ManualClock::at(UnixMs(1)));
        let manager = |node: NodeId| {
            let port = ControlPort { group: shared.member(node) };
            LeaseManager::new(port, node, Arc::clone(&clock) as Arc<dyn Clock>)
        };
        let managers = nodes().into_iter().map(manager).collect();
        Bench { shared, clock, managers }
    }

    fn apply(&self, leader: NodeId, term: u64, command: Command) -> Reply {
        read(self.shared.apply_from(leader, term, &logged(command)))
    }

    fn grant(&self, id: i64, ttl: i64) {
        let reply = self.apply(nodes()[0], 1, Command::LeaseGrant(LeaseGrantRequest { id, ttl }));
        assert!(matches!(reply, Reply::LeaseGrant(_)), "{reply:?}");
    }

    fn in_force(&self, id: i64) -> bool {
        lease::get(&self.shared.state(), id).expect("memory does not fail").is_some()
    }

    async fn tick(&self) {
        for manager in &self.managers {
            manager.tick().await.expect("the group answers");
        }
    }

    async fn pass(&self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
        self.tick().await;
    }
}

#[tokio::test]
async fn the_leader_tells_the_time_left_and_ends_a_lease_with_all_its_keys_at_one_revision() {
    let bench = Bench::new();
    bench.tick().await;
    bench.grant(7, 5);
    for key in ["x", "y"] {
        let put = PutRequest { key: Bytes::from(key), lease: 7, ..PutRequest::default() };
        bench.apply(nodes()[0], 1, Command::Put(put));
    }
    bench.tick().await;
    bench.clock.advance(Duration::from_millis(1_500));
    let leader = &bench.managers[0];
    for (id, expected) in [(7, (3, 5, vec!["x".into(), "y".into()])), (8, (-1, 0, vec![]))] {
        let ask = LeaseTimeToLiveRequest { id, keys: true };
        let told = leader.time_to_live(&ask).await.expect("the leader answers");
        assert_eq!((told.ttl, told.granted_ttl, told.keys), expected);
    }
    bench.grant(1, 50);
    bench.grant(2, 1);
    let listed = leader.leases().await.expect("the leader answers").leases;
    assert_eq!(listed.iter().map(|lease| lease.id).collect::<Vec<_>>(), [2, 7, 1], "the first end first");
    bench.pass(3).await;
    assert!(bench.in_force(7), "its time is not up");
    bench.pass(1).await;
    assert!(!bench.in_force(7), "its time is up");
    let state = bench.shared.state();
    assert_eq!(control::revision(&state), Ok(4), "two puts and one revision for both keys");
    assert_eq!(lease::keys(&state, 7), Ok(Vec::new()));
    assert_eq!((leader.expired.load(Ordering::Relaxed), leader.kept()), (1, 2));
}

#[tokio::test]
async fn no_lease_ends_early_through_a_change_of_leaders() {
    let bench = Bench::new();
    bench.grant(7, 5);
    bench.tick().await;
    bench.pass(4).await;
    bench.shared.elect(Some(nodes()[1]));
    bench.pass(0).await;
    bench.pass(5).await;
    assert!(bench.in_force(7), "the new leader gives it its whole time and a second");
    bench.pass(1).await;
    assert!(!bench.in_force(7));
}

#[tokio::test]
async fn an_end_that_was_decided_in_another_term_is_void() {
    let bench = Bench::new();
    bench.grant(7, 5);
    let leader = u32::from(nodes()[0].as_u16());
    for (node, term, grant, gone, why) in [
        (0, 3, 1, false, "a1 led in between, not any more"),
        (1, 1, 1, false, "another leader decided it"),
        (0, 1, 9, true, "that grant is not in force"),
    ] {
        let expire = Command::LeaseExpire(LeaseExpire { id: 7, grant, term: 1, leader });
        let told = bench.apply(nodes()[node], term, expire);
        assert!(matches!(told, Reply::LeaseExpired(reply) if reply.gone == gone), "{why}");
        assert!(bench.in_force(7), "{why}");
    }
    bench.apply(nodes()[0], 1, Command::LeaseExpire(LeaseExpire { id: 7, grant: 1, term: 1, leader }));
    assert!(!bench.in_force(7));
}

#[tokio::test]
async fn a_revoked_lease_is_forgotten_and_another_of_its_id_is_not() {
    let bench = Bench::new();
    bench.tick().await;
    bench.grant(7, 500);
    bench.tick().await;
    bench.apply(nodes()[0], 1, Command::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    bench.managers[0].revoked(7);
    assert_eq!(bench.managers[0].kept(), 0);
    bench.grant(7, 5);
    bench.tick().await;
    bench.managers[0].revoked(7);
    assert_eq!(bench.managers[0].kept(), 1);
    bench.pass(5).await;
    assert!(!bench.in_force(7), "the second one ends in its time");
}

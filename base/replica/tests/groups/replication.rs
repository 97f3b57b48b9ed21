//! Groups over real TCP and real disks: forming, replicating, losing members, catching up, moving leaders.
//!
//! Not here: how long any of it takes (`latency`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use replica::config::ReplicaConfig;
use replica::error::{ProposeError, ReadError, TransferError};
use replica::member::Member;
use replica::members::MemberError;
use tokio::time::Instant;

use crate::cluster::{BUG, Cluster, GROUP, NODES, PATIENCE, Plan, commands, held, node, times};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_proposals_are_applied_once_everywhere_and_many_readers_share_rounds() {
    let cluster = Cluster::with_one_group().await;
    let leader = cluster.leader(GROUP).await;
    let mut proposals = tokio::task::JoinSet::new();
    for number in 0..1_000 {
        let leader = Arc::clone(&leader);
        proposals.spawn(async move { leader.propose(format!("p{number}").into()).await.expect("applied") });
    }
    let replies: BTreeSet<Bytes> = proposals.join_all().await.into_iter().collect();
    assert_eq!(replies.len(), 1_000, "each command has a reply of its own");
    let count = cluster.wait_equal(GROUP, 1_000).await.count;
    assert_eq!(count, 1_000);
    let mut readers = tokio::task::JoinSet::new();
    for _ in 0..500 {
        let leader = Arc::clone(&leader);
        readers.spawn(async move { leader.read_barrier().await.expect("a quorum") });
    }
    readers.join_all().await;
    let counts = leader.status().counts;
    assert_eq!((counts.commands, counts.reads), (1_000, 500));
    assert!(counts.proposals < 500, "they share entries and rounds: {counts:?}");
    assert!(counts.read_rounds < 250, "they share entries and rounds: {counts:?}");
    assert!(leader.term_token().is_some_and(|(term, by)| term > 0 && by == node("a1")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_forms_once_whatever_the_order_of_starts() {
    let mut cluster = Cluster::new(ReplicaConfig::default(), &[Plan { group: GROUP, first: "b1" }]);
    cluster.start("b1").await;
    cluster.start("a1").await;
    tokio::time::sleep(Duration::from_millis(400)).await;
    assert!(!cluster.group("b1", GROUP).is_leader(), "formed without a voter whose disk nobody knows");
    let problems = cluster.host("b1").problems();
    assert!(problems.iter().any(|problem| problem.contains("until every voter answers")), "{problems:?}");
    cluster.start("c1").await;
    cluster.put(GROUP, "first").await;
    let before = cluster.wait_equal(GROUP, 1).await;
    cluster.kill("b1").await;
    cluster.start("b1").await;
    let after = cluster.wait_equal(GROUP, 1).await;
    assert_eq!(before, after, "a restarted first leader forms nothing new");
    cluster.put(GROUP, "second").await;
    assert_eq!(cluster.wait_equal(GROUP, 2).await.count, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_costs_nothing_that_was_acknowledged() {
    let mut cluster = Cluster::with_one_group().await;
    let leader = cluster.group("a1", GROUP);
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..16 {
        let leader = Arc::clone(&leader);
        writers.spawn(async move {
            let mut acknowledged = Vec::new();
            for number in 0..10_000 {
                let command = format!("w{writer}.{number}");
                match leader.propose(command.clone().into()).await {
                    Ok(_) => acknowledged.push(command),
                    Err(_) => break,
                }
            }
            acknowledged
        });
    }
    // Of the commands that are applied, each writer may still wait for the answer to one.
    cluster.eventually("enough writes", || 100 + 16 < held(&leader).count).await;
    drop(leader);
    cluster.kill("a1").await;
    cluster.put(GROUP, "after").await;
    let acknowledged: Vec<String> = writers.join_all().await.into_iter().flatten().collect();
    assert!(acknowledged.len() > 100, "only {} writes before the kill", acknowledged.len());
    cluster.start("a1").await;
    cluster.wait_equal(GROUP, acknowledged.len() as u64 + 1).await;
    let kept: BTreeSet<String> = commands(&cluster.group("b1", GROUP)).into_iter().collect();
    let lost: Vec<&String> = acknowledged.iter().filter(|command| !kept.contains(*command)).collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_serves_nothing_and_rejoins() {
    let cluster = Cluster::with_one_group().await;
    cluster.put(GROUP, "before").await;
    let isolated = cluster.group("a1", GROUP);
    isolated.read_barrier().await.expect("a leader with a quorum serves reads");
    cluster.cuts.cut(cluster.address("a1"), cluster.address("b1"));
    cluster.cuts.cut(cluster.address("a1"), cluster.address("c1"));
    let read = isolated.read_barrier().await;
    assert!(matches!(read, Err(ReadError::Unavailable(_) | ReadError::NotLeader { .. })), "{read:?}");
    let write = isolated.propose("isolated".into()).await;
    assert!(write.is_err(), "an isolated leader acknowledged a write");
    let others = ["b1", "c1"].map(|name| cluster.group(name, GROUP));
    cluster.eventually("another leader", || others.iter().any(|other| other.is_leader())).await;
    cluster.put(GROUP, "elsewhere").await;
    assert_eq!(times(&isolated, "elsewhere"), 0, "the cut did not hold");
    cluster.cuts.heal();
    let healed = Instant::now();
    cluster.put(GROUP, "healed").await;
    cluster.wait_equal(GROUP, 3).await;
    println!("rejoined {:?} after healing", healed.elapsed());
    for name in NODES {
        assert_eq!(times(&cluster.group(name, GROUP), "elsewhere"), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_says_who_leads() {
    let cluster = Cluster::with_one_command().await;
    let follower = cluster.group("b1", GROUP);
    let hint = Some(node("a1"));
    assert_eq!(follower.propose("x".into()).await, Err(ProposeError::NotLeader { hint }));
    assert_eq!(follower.read_barrier().await, Err(ReadError::NotLeader { hint }));
    let leader = cluster.group("a1", GROUP);
    let large = leader.propose(Bytes::from(vec![0; replica::limits::COMMAND_BYTES_MAX + 1])).await;
    assert!(matches!(large, Err(ProposeError::Invalid(_))), "{large:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reads_what_was_acknowledged_elsewhere() {
    let cluster = Cluster::with_one_group().await;
    let leader = cluster.group("a1", GROUP);
    let follower = cluster.group("c1", GROUP);
    for number in 0..100 {
        let command = format!("n{number}");
        leader.propose(command.clone().into()).await.expect("acknowledged");
        follower.read_barrier_anywhere().await.expect("the leader answers");
        assert_eq!(times(&follower, &command), 1, "{command} was acknowledged before it was read");
    }
    leader.read_barrier_anywhere().await.expect("a leader passes by itself");
    assert!(follower.status().counts.reads >= 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_is_cut_off_reads_nothing_as_new() {
    let cluster = Cluster::with_one_command().await;
    let follower = cluster.group("c1", GROUP);
    follower.read_barrier_anywhere().await.expect("the leader answers");
    cluster.cuts.cut(cluster.address("c1"), cluster.address("a1"));
    cluster.cuts.cut(cluster.address("c1"), cluster.address("b1"));
    cluster.put(GROUP, "after").await;
    assert_eq!(times(&follower, "after"), 0, "the cut did not hold");
    let read = follower.read_barrier_anywhere().await;
    assert!(read.is_err(), "a follower that is cut off took an old state for a new one");
    cluster.cuts.heal();
    let healed = Instant::now();
    while let Err(error) = follower.read_barrier_anywhere().await {
        assert!(healed.elapsed() < PATIENCE, "it does not come back: {error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    println!("reads again {:?} after healing", healed.elapsed());
    assert_eq!(times(&follower, "after"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_applied_index_is_told_only_when_it_can_be_read() {
    let cluster = Cluster::with_one_group().await;
    let follower = cluster.group("b1", GROUP);
    let mut applied = follower.applied();
    for number in 0..50 {
        let command = format!("n{number}");
        let before = *applied.borrow_and_update();
        cluster.put(GROUP, &command).await;
        while times(&follower, &command) == 0 {
            let told = tokio::time::timeout(PATIENCE, applied.changed()).await;
            told.expect("told").expect("alive");
        }
        assert!(*applied.borrow() > before, "what was applied was not told");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_starts_again_while_its_host_and_the_others_go_on() {
    let mut cluster = Cluster::with_one_group().await;
    for (round, name) in ["a1", "b1", "a1", "c1"].into_iter().enumerate() {
        for number in 0..20 {
            cluster.put(GROUP, &format!("{round}/{number}")).await;
        }
        cluster.restart_member(name).await;
    }
    cluster.put(GROUP, "last").await;
    let count = cluster.wait_equal(GROUP, 81).await.count;
    assert!(count < 100, "{count} commands where 81 were acknowledged");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_machine_panics_stops_and_names_the_entry() {
    let replica = ReplicaConfig { propose_deadline: Duration::from_millis(100), ..ReplicaConfig::default() };
    let cluster = Cluster::with_group_like(replica).await;
    cluster.put(GROUP, "good").await;
    let leader = cluster.leader(GROUP).await;
    let index = leader.standing().last_index + 1;
    let _ = leader.propose(BUG.into()).await;
    cluster.eventually("it has stopped", || leader.status().stopped.is_some()).await;
    let reason = leader.status().stopped.expect("it has stopped");
    assert!(reason.contains(&format!("applied entry {index}: ")), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_to_a_voter_that_has_caught_up() {
    let cluster = Cluster::with_one_command().await;
    let old = cluster.group("a1", GROUP);
    // The command needed only one follower.
    let has_answered = || {
        let mut members = old.status().members.into_iter();
        members.any(|it| it.member.node == node("b1") && it.alive && Some(0) < it.matched)
    };
    cluster.eventually("b1 has answered", has_answered).await;
    let before = old.term_token().expect("it leads");
    let asked = Instant::now();
    old.transfer_leader(node("b1")).await.expect("moved");
    println!("transferred in {:?}", asked.elapsed());
    // Who has applied what the new leader proposed knows who that is.
    cluster.put(GROUP, "two").await;
    cluster.wait_equal(GROUP, 2).await;
    let new = cluster.leader(GROUP).await;
    assert_eq!(new.status().node, node("b1"));
    assert!(new.term_token().expect("it leads") > before, "tokens grow");
    assert_eq!(old.term_token(), None);
    let refused = old.transfer_leader(node("c1")).await;
    assert_eq!(refused, Err(TransferError::NotLeader { hint: Some(node("b1")) }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_left_alone_names_no_leader_whether_it_led_or_followed() {
    for left in ["a1", "c1"] {
        let mut cluster = Cluster::with_one_command().await;
        let member = cluster.group(left, GROUP);
        cluster.eventually("there is a leader", || member.status().leader.is_some()).await;
        for name in NODES.into_iter().filter(|name| *name != left) {
            cluster.kill(name).await;
        }
        cluster.eventually("nobody leads", || member.status().leader.is_none()).await;
        assert!(!member.is_led());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_handed_to_a_dead_voter() {
    let mut cluster = Cluster::with_one_command().await;
    let dead = cluster.member("c1");
    cluster.kill("c1").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let leader = cluster.leader(GROUP).await;
    let refused = leader.transfer_leader(node("c1")).await;
    assert_eq!(refused, Err(TransferError::Refused(MemberError::Silent { member: dead })));
    let stranger = leader.transfer_leader(node("z1")).await;
    assert_eq!(stranger, Err(TransferError::Refused(MemberError::NotVoter { node: node("z1") })));
    cluster.put(GROUP, "still serving").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_shuts_down_hands_over_and_takes_nothing_more() {
    let cluster = Cluster::with_one_command().await;
    let host = cluster.host("a1");
    host.drain().await;
    host.shutdown().await.expect("durable");
    cluster.put(GROUP, "two").await;
    let gone = cluster.group("a1", GROUP).propose(Bytes::from_static(b"x")).await;
    assert!(gone.is_err(), "a stopped member takes nothing");
}

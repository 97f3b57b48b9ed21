//! Snapshots: taken by bytes, sent while writes go on, resumed after a broken stream, and bootstrapped from.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use replica::config::ReplicaConfig;
use replica::engine::View;
use replica::member::Member;
use replica::testing::MemoryView;
use world::{GroupId, UnixMs};

use crate::cluster::{Cluster, GROUP, NODES, Plan, commands, held};

/// A command of about `bytes` bytes.
fn large(number: usize, bytes: usize) -> String {
    format!("{number:06}{}", "x".repeat(bytes))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_few_huge_entries_do_not_let_the_log_grow_without_bound() {
    let replica =
        ReplicaConfig { snapshot_every_bytes: 2 << 20, keep_bytes: 1 << 20, ..ReplicaConfig::default() };
    let cluster = Cluster::with_group_like(replica).await;
    for number in 0..30 {
        cluster.put(GROUP, &large(number, 500 << 10)).await;
    }
    cluster.wait_equal(GROUP, 30).await;
    for name in NODES {
        let member = cluster.group(name, GROUP);
        cluster
            .eventually(&format!("{name} forgets the beginning of its log"), || {
                let status = member.status();
                // At most a snapshot's worth and what is kept behind it: 3 MiB, 6 entries of 30.
                status.last_index - status.purged_index <= 9
            })
            .await;
    }
}

/// Writes until it is told to stop; answers how many were acknowledged.
fn writers(cluster: &Cluster, stop: &Arc<AtomicBool>, done: &Arc<AtomicU64>) -> tokio::task::JoinSet<()> {
    let leader = cluster.group("a1", GROUP);
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..8 {
        let leader = Arc::clone(&leader);
        let stop = Arc::clone(stop);
        let done = Arc::clone(done);
        writers.spawn(async move {
            for number in 0u64.. {
                if stop.load(Ordering::Relaxed) {
                    return;
                }
                let command = format!("w{writer}.{number}");
                if leader.propose(Bytes::from(command.into_bytes())).await.is_ok() {
                    done.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
    }
    writers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lags_behind_the_log_catches_up_while_writes_go_on() {
    let replica = ReplicaConfig { snapshot_every_entries: 200, keep_entries: 20, ..ReplicaConfig::default() };
    let mut cluster = Cluster::with_group_like(replica).await;
    cluster.put(GROUP, "first").await;
    cluster.kill("c1").await;
    let stop = Arc::new(AtomicBool::new(false));
    let done = Arc::new(AtomicU64::new(0));
    let writing = writers(&cluster, &stop, &done);
    let leader = cluster.group("a1", GROUP);
    cluster.eventually("the log before c1's end is gone", || leader.status().purged_index > 200).await;
    cluster.start("c1").await;
    let before = done.load(Ordering::Relaxed);
    let lagging = cluster.group("c1", GROUP);
    cluster
        .eventually("c1 is within a hundred entries of a leader that is written to", || {
            let there = leader.status().last_index;
            let here = lagging.status().applied_index;
            here > 200 && there.saturating_sub(here) < 100
        })
        .await;
    let during = done.load(Ordering::Relaxed) - before;
    stop.store(true, Ordering::Relaxed);
    writing.join_all().await;
    assert!(during > 0, "no write was acknowledged while c1 caught up");
    assert!(lagging.status().snapshot_index > 200, "no snapshot came: {:?}", lagging.status());
    drop((leader, lagging));
    cluster.wait_equal(GROUP, 1 + done.load(Ordering::Relaxed)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_whose_stream_breaks_goes_on_where_it_broke() {
    let replica = ReplicaConfig { snapshot_every_entries: 60, keep_entries: 5, ..ReplicaConfig::default() };
    let mut cluster = Cluster::with_group_like(replica).await;
    cluster.put(GROUP, "first").await;
    cluster.wait_equal(GROUP, 1).await;
    cluster.kill("c1").await;
    // 300 keys of 60 kB: a state of 18 MB, 70 pages.
    let count = 300;
    let each = 60 << 10;
    for number in 0..count {
        cluster.put(GROUP, &large(number, each)).await;
    }
    let total = (count * each) as u64;
    let leader = cluster.group("a1", GROUP);
    cluster.eventually("the log is gone", || leader.status().purged_index > 200).await;
    let a1 = cluster.address("a1").to_owned();
    let c1 = cluster.address("c1").to_owned();
    let before = cluster.cuts.carried(&a1, &c1);
    cluster.cuts.cut_after(&a1, &c1, before + total * 2 / 3);
    cluster.start("c1").await;
    cluster.eventually("the stream breaks", || cluster.cuts.is_cut(&a1, &c1)).await;
    let follower = cluster.group("c1", GROUP);
    assert_eq!(held(&follower).count, 1, "half a snapshot is in force");
    tokio::time::sleep(Duration::from_millis(500)).await;
    let broken_at = cluster.cuts.carried(&a1, &c1);
    cluster.cuts.heal();
    cluster.wait_equal(GROUP, 1 + count as u64).await;
    let again = cluster.cuts.carried(&a1, &c1) - broken_at;
    println!("a state of {total} bytes; {} before the break, {again} after it", broken_at - before);
    assert!(again < total * 2 / 3, "{again} bytes of {total} were sent again");
}

/// Returns the pairs of a chain after these commands.
async fn pairs_after(commands: &[&str]) -> Vec<(Bytes, Bytes)> {
    let cluster = Cluster::with_one_group().await;
    for command in commands {
        cluster.put(GROUP, command).await;
    }
    let pairs = cluster.leader(GROUP).await.state().view(MemoryView::copy_of);
    pairs.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bootstrapped_group_serves_what_it_was_given_and_survives_kills_and_a_lost_disk() {
    let pairs = pairs_after(&["one", "two", "three"]).await;
    let plans = [Plan { group: GROUP, first: "a1" }, Plan { group: GroupId(2), first: "b1" }];
    let mut cluster = Cluster::new(ReplicaConfig::default(), &plans);
    cluster.bootstrap(GROUP, &pairs).await.expect("empty disks");
    cluster.start_all().await;
    assert_eq!(commands(&*cluster.leader(GROUP).await), ["one", "three", "two"]);
    let pinned = cluster.host("b1").pin(GROUP).await.expect("a quorum");
    assert_eq!(pinned.view().get(b"amended").expect("readable").as_deref(), Some(&b"yes"[..]));
    assert!(UnixMs(5) <= pinned.now);
    cluster.put(GROUP, "four").await;
    cluster.put(GroupId(2), "a group without a snapshot").await;
    let before = cluster.wait_equal(GROUP, 4).await;
    cluster.kill_all().await;
    cluster.start_all().await;
    cluster.leader(GROUP).await;
    assert_eq!(cluster.wait_equal(GROUP, 4).await, before);
    cluster.lose_disk("c1").await;
    cluster.replace("c1", &["a1", "b1"]).await.expect("replaced");
    assert_eq!(cluster.wait_equal(GROUP, 4).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_knows_a_group_is_not_bootstrapped_with_it_again() {
    let pairs = pairs_after(&["one"]).await;
    let cluster = Cluster::new(ReplicaConfig::default(), &[]);
    cluster.bootstrap(GROUP, &pairs).await.expect("empty disks");
    let again = cluster.bootstrap(GROUP, &pairs).await.expect_err("twice");
    assert!(again.to_string().contains("already holds g1"), "{again}");
    let mut disordered = pairs;
    disordered.reverse();
    let refused = cluster.bootstrap(GroupId(2), &disordered).await.expect_err("keys do not ascend");
    assert!(refused.to_string().contains("ascend"), "{refused}");
}

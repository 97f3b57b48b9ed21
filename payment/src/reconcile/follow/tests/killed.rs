//! The follower after a1 was killed, with its last packets in no journal.

use super::*;
use crate::reconcile::follow::killed::{OVERDUE_AFTER, RETRY_AFTER};

async fn unjournalled(wins: &[(u64, usize)]) -> Scene {
    let (scene, _) = Scene::settled(wins).await;
    scene.set_event(&scene.test.event(EventState::Open)).await;
    scene
}

impl Run<'_> {
    async fn after_the_kill(&mut self) -> Progress {
        self.follower.set_running(BTreeSet::new());
        self.after(Duration::ZERO).await
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_packets_of_a_killed_process_are_released_once_its_journal_is_overdue() {
    let scene = unjournalled(&WINS).await;
    let mut run = Run::new(&scene);
    run.after(Duration::ZERO).await;
    assert!(!run.follower.suspects_a_kill());
    run.after(OVERDUE_AFTER).await;
    assert!(run.follower.suspects_a_kill());
    let progress = run.after_the_kill().await;
    assert_eq!(progress.without_journal, worth(&scene, &WINS));
    assert_eq!(progress.unjournalled, Tally::default());
    assert_released(&scene, &WINS, "after the kill").await;
}

#[tokio::test(start_paused = true)]
async fn the_packets_of_a_running_process_wait_and_are_tried_again() {
    let scene = unjournalled(&WINS).await;
    let mut run = Run::new(&scene);
    run.after(Duration::ZERO).await;
    run.follower.set_running([Owner { node: "a1".parse().expect("a node"), boot_epoch: 1 }].into());
    run.after(OVERDUE_AFTER).await;
    run.after(OVERDUE_AFTER).await;
    assert!(!run.follower.suspects_a_kill());
    run.after(RETRY_AFTER).await;
    assert!(run.follower.suspects_a_kill());
    assert_released(&scene, &[], "while it runs").await;
}

#[tokio::test(start_paused = true)]
async fn no_restart_of_the_follower_releases_more_without_a_journal_than_was_approved() {
    // Each is worth about 10 yuan, and 25 are approved.
    let wins = [(1, 0), (2, 10), (3, 20)];
    let scene = unjournalled(&wins).await;
    for run in ["the first run", "the second run"] {
        assert_eq!(Run::new(&scene).after_the_kill().await.unjournalled.count, 1, "{run}");
        assert_released(&scene, &wins[..2], run).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_kill_releases_nothing_of_a_revoked_node_or_under_a_revoked_key() {
    let scene = unjournalled(&[(1, 1)]).await;
    let node = KeyList { nodes: ["a1".parse().expect("a node")].into(), ..scene.keys() };
    let key = KeyList { blacklist: [scene.test.packets[1].key].into(), ..scene.keys() };
    for keys in [node, key] {
        scene.set_keys(&keys).await;
        Run::new(&scene).after_the_kill().await;
        assert_released(&scene, &[], "after the revocation").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_kill_releases_nothing_while_a_chunk_is_unread() {
    let scene = unjournalled(&[(1, 1)]).await;
    let mut run = Run::new(&scene);
    run.after(Duration::ZERO).await;
    scene.journal(("a1", 1), &[(9, 1)]).await;
    run.follower.set_running(BTreeSet::new());
    run.follower.round().await.expect("no finding yet");
    assert_released(&scene, &[], "before the chunk is read").await;
}

#[tokio::test(start_paused = true)]
async fn a_journal_that_arrives_after_all_releases_nothing_twice() {
    let scene = unjournalled(&WINS).await;
    let mut run = Run::new(&scene);
    run.after_the_kill().await;
    scene.journal(("a1", 1), &WINS).await;
    let progress = run.after(SECOND).await;
    assert_eq!(progress.confirmed, worth(&scene, &WINS));
    assert_eq!(progress.without_journal, Tally::default());
    assert_released(&scene, &WINS, "with the journal").await;
}

#[tokio::test(start_paused = true)]
async fn a_journal_that_arrives_after_all_exposes_a_thief_who_was_paid() {
    let scene = unjournalled(&[(66, 1)]).await;
    let mut run = Run::new(&scene);
    assert_eq!(run.after_the_kill().await.released.count, 1);
    scene.journal(("a1", 1), &[(1, 1)]).await;
    let stopped = run.catch_up().await;
    assert!(matches!(stopped, Err(FollowError::Found(_))), "{stopped:?}");
}

//! Which packets in no journal a report explains by a killed process.

use std::sync::Arc;

use ticket::claims::Owner;
use world::clock::ManualClock;

use super::*;
use crate::reconcile::{Report, reconcile};
use crate::testing::build::NOW;

/// Returns an event in which a1 has journalled the first of two packets.
async fn killed() -> Scene {
    let (scene, _) = Scene::settled(&[(1, 1), (2, 6)]).await;
    scene.set_event(&scene.test.event(EventState::Open)).await;
    scene.journal(("a1", 1), &[(1, 1)]).await;
    scene
}

#[track_caller]
fn assert_unexplained(report: &Report) {
    assert_eq!(report.unexplained().count, 1);
    assert_ne!(report.verdict, Verdict::Clean);
}

#[tokio::test(start_paused = true)]
async fn a_report_lists_the_last_packets_of_a_killed_process_and_is_clean() {
    let scene = killed().await;
    let report = scene.report().await;
    assert_eq!(report.verdict, Verdict::Clean);
    let expected = serde_json::json!({
        "count": 1,
        "fen": 7,
        "processes": { "a1 (start 1)": { "count": 1, "fen": 7 } },
        "packets": [{ "packet": scene.test.packets[6].packet, "user": 2, "fen": 7 }],
    });
    assert_eq!(serde_json::json!(report)["explained"], expected);
}

#[tokio::test(start_paused = true)]
async fn a_running_process_explains_nothing() {
    let scene = killed().await;
    let running = [Owner { node: "a1".parse().expect("a node"), boot_epoch: 1 }];
    let sources = scene.sources(Injector::default());
    assert_unexplained(&reconcile(&sources, running.into()).await.expect("a report"));
}

#[tokio::test(start_paused = true)]
async fn a_process_that_does_not_answer_but_has_just_claimed_explains_nothing() {
    let scene = Scene { clock: Arc::new(ManualClock::at(NOW)), ..killed().await };
    assert_unexplained(&scene.report().await);
}

#[tokio::test(start_paused = true)]
async fn a_revoked_node_explains_nothing() {
    let scene = killed().await;
    scene.set_keys(&KeyList { nodes: ["a1".parse().expect("a node")].into(), ..scene.keys() }).await;
    assert_unexplained(&scene.report().await);
}

#[tokio::test(start_paused = true)]
async fn a_journal_with_a_gap_explains_nothing() {
    let scene = killed().await;
    scene.journal(("a1", 3), &[(3, 9)]).await;
    assert_unexplained(&scene.report().await);
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_a_restore_interrupted_explains_nothing() {
    let scene = killed().await;
    let mut event = scene.test.event(EventState::Open);
    event.steering.restored_ms = Some(NOW);
    scene.set_event(&event).await;
    assert_unexplained(&scene.report().await);
}

#[tokio::test(start_paused = true)]
async fn a_packet_that_was_issued_after_the_kill_is_a_finding_beside_the_explained_ones() {
    let scene = killed().await;
    let row = Row::of(&scene.test.opening(66, 9), RowState::Pending);
    insert(&scene, &Row { issued_ms: UnixMs(60_000), ..row }).await;
    let report = scene.report().await;
    assert_unexplained(&report);
    assert_eq!(report.explained.total.count, 1);
}

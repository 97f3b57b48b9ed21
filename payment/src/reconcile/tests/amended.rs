//! Reconcile of an amended build, whose files have gaps and hold less than was funded.

use ticket::id::BatchId;

use super::*;
use crate::reconcile::{ReconcileError, reconcile};
use crate::testing::amended::{CARRIED, REPLACED};

/// Packets of the first and the last file, which the amendment keeps.
const KEPT: [(u64, usize); 3] = [(1, 1), (2, 17), (3, 31)];

#[tokio::test(start_paused = true)]
async fn withdrawn_money_counts_as_unissued() {
    let (scene, _) = Scene::settled(&KEPT).await;
    scene.journal(("a1", 1), &KEPT).await;
    scene.amend().await;
    let report = scene.report().await;
    assert_eq!(report.verdict, Verdict::Clean, "{:?}", report.findings);
    let worth = |packet: usize| scene.test.packets[packet].amount.get();
    let withdrawn: u64 = report.batches.iter().map(|line| line.withdrawn_fen).sum();
    assert_eq!(withdrawn, CARRIED.chain(REPLACED).map(worth).sum::<u64>());
    let opened: u64 = KEPT.into_iter().map(|(_, packet)| worth(packet)).sum();
    assert_eq!(report.totals.unissued_fen, scene.test.manifest.amount_fen.get() - opened);
    assert_eq!(report.amendments.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_packet_that_was_carried_over_or_replaced_is_a_finding_and_is_not_credited() {
    for packet in [CARRIED.start, REPLACED.start] {
        let (scene, _) = Scene::settled(&[(1, packet)]).await;
        scene.journal(("a1", 1), &[(1, packet)]).await;
        scene.amend().await;
        let findings = scene.report().await.findings;
        let is_outside = matches!(findings[..], [Finding::Row { difference: Difference::NoSuchPlace, .. }]);
        assert!(is_outside, "packet {packet}: {findings:?}");
        assert_eq!(scene.credit_all().await.count, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deposit_that_was_taken_back_is_no_finding_and_no_line() {
    let scene = Scene::new().await;
    let tag = scene.test.build.tag();
    for (switch, fen) in [(1, 500), (2, 0)] {
        let adjust = Command::Adjust(tag, BatchId(9), keyspace::Deposit { fen, switch });
        bulk::execute(&scene.kv, &[adjust], None).await.expect("adjusted");
        let expected = if fen == 0 { Verdict::Clean } else { Verdict::Mismatched };
        assert_eq!(scene.report().await.verdict, expected);
    }
    assert_eq!(scene.report().await.batches.len(), scene.test.manifest.batches.len());
}

#[tokio::test(start_paused = true)]
async fn an_outdated_edition_gets_no_report() {
    let scene = Scene::new().await;
    scene.set_event(&scene.test.amended_event()).await;
    let outcome = reconcile(&scene.sources(Injector::default()), [].into()).await;
    assert!(matches!(outcome, Err(ReconcileError::Amended)), "{outcome:?}");
}

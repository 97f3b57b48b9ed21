//! Rows against the nodes' journals of issue and their claims.

use ticket::money::Tally;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_packet_that_was_issued_to_another_user_is_found_and_never_credited() {
    let (scene, _) = Scene::settled(&[(1, 1), (2, 6)]).await;
    assert_eq!(scene.clean_report("the node was killed").await.unjournalled.count, 2);
    scene.journal(("a1", 1), &[(1, 1), (9, 6)]).await;
    let report = scene.report().await;
    let expected = |finding: &Finding| {
        matches!(finding, Finding::Row { user: UserId(2), difference: Difference::OtherUser, .. })
    };
    assert_eq!(report.findings.len(), 1, "{:?}", report.findings);
    assert!(report.findings.iter().all(expected), "{:?}", report.findings);
    assert_eq!(report.unjournalled.count, 0);
    let credited = scene.credit_all().await;
    assert_eq!((credited.count, credited.rejected), (1, 1));
    assert_eq!(scene.clean_report("it is turned down").await.rejections["not_issued"].count, 1);
}

#[tokio::test(start_paused = true)]
async fn of_a_node_whose_keys_leaked_only_what_its_journal_says_is_credited() {
    let scene = Scene::new().await;
    let mut keys = KeyList::all(3);
    keys.nodes.insert("a1".parse().expect("a node"));
    // Both are large, and would be credited at once.
    scene.enqueue(&scene.test.openings(&[(1, 0), (2, 5)])).await;
    scene.set_keys(&keys).await;
    scene.drain().await;
    scene.journal(("a1", 1), &[(1, 0)]).await;
    assert_eq!(scene.report().await.totals.pending, 2);
    let credited = scene.credit(Injector::default(), &keys).await.expect("no faults here");
    assert_eq!((credited.count, credited.rejected), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_journal_takes_nothing_from_the_users_of_other_nodes() {
    let (scene, _) = Scene::settled(&[(1, 1), (2, 6)]).await;
    scene.journal(("b1", 0), &[(9, 1), (9, 6)]).await;
    let report = scene.report().await;
    assert_eq!((report.totals.mismatches, report.missing_journals), (0, vec!["b1 (start 1)".to_owned()]));
    assert_eq!(scene.credit_all().await.count, 2);
}

/// The snapshot has a1's claim. Its return, and b1's claim of the same records, came later.
#[tokio::test(start_paused = true)]
async fn after_a_restore_a_journal_counts_for_records_that_another_process_may_have_returned() {
    let (scene, _) = Scene::settled(&[(1, 1), (2, 6)]).await;
    let mut event = scene.test.event(EventState::Open);
    event.steering.restored_ms = Some(event.slots[0].start_ms);
    scene.set_event(&event).await;
    scene.journal(("a1", 1), &[(1, 1)]).await;
    scene.journal(("b1", 0), &[(2, 6)]).await;
    assert_eq!(scene.report().await.verdict, Verdict::Clean);

    scene.journal(("b1", 1), &[(9, 1)]).await;
    let twice = Finding::Issued { packet: scene.test.packets[1].packet, users: [UserId(1), UserId(9)] };
    assert!(scene.report().await.findings.contains(&twice), "b1 takes nothing that a1 has issued");
}

#[tokio::test(start_paused = true)]
async fn packets_that_nobody_had_claimed_or_that_were_issued_twice_are_found() {
    let (scene, _) = Scene::settled(&[(1, 1), (3, 9)]).await;
    scene.journal(("a1", 1), &[(5, 1), (1, 1), (3, 10)]).await;
    let place = ClaimPlace { slot: SlotNo(0), file: FileNo(1), from: 0, generation: 0 };
    let key = place.key(scene.test.build).into_bytes();
    scene.kv.txn(Vec::new(), vec![ControlOp::Delete(key.into())]).await.expect("deleted");
    let report = scene.report().await;
    let packet = scene.test.packets[1].packet;
    let twice = Finding::Issued { packet, users: [UserId(5), UserId(1)] };
    let stolen = |finding: &Finding| {
        matches!(finding, Finding::Row { user: UserId(3), difference: Difference::NotIssued, .. })
    };
    assert_eq!(report.totals.mismatches, 2, "{:?}", report.findings);
    assert!(report.findings.contains(&twice), "{:?}", report.findings);
    assert!(report.findings.iter().any(stolen), "{:?}", report.findings);
    let credited = scene.credit_all().await;
    assert_eq!((credited.count, credited.rejected), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn what_a_node_claimed_and_gave_to_nobody_is_counted_to_the_fen() {
    // The node has claimed all 32 packets.
    let (scene, _) = Scene::settled(&[(1, 1), (2, 6)]).await;
    let report = scene.clean_report("the node was killed").await;
    assert_eq!(report.skipped, Tally { count: 30, fen: Fen::new(report.totals.unissued_fen) });
    scene.journal(("a1", 1), &[(1, 1), (2, 6), (3, 9)]).await;
    assert_eq!(scene.clean_report("one was issued and not opened").await.skipped.count, 29);
}

#[tokio::test(start_paused = true)]
async fn a_report_without_all_journals_is_not_clean() {
    let (scene, _) = Scene::settled(&[(1, 1), (2, 6)]).await;
    scene.journal(("a1", 2), &[(1, 1)]).await;
    let report = scene.report().await;
    assert_eq!(
        (report.missing_journals.clone(), report.totals.mismatches),
        (vec!["a1 (start 1)".to_owned()], 0)
    );
    assert!(report.complete);
    assert!(report.verdict == Verdict::Incomplete);
    scene.journal(("a1", 1), &[]).await;
    let report = scene.clean_report("the chunk before it is there").await;
    assert_eq!((report.verdict, report.unjournalled.count), (Verdict::Incomplete, 1), "its end is lost");
    scene.journal(("a1", 3), &[(2, 6)]).await;
    assert_eq!(scene.report().await.verdict, Verdict::Clean);
    // A killed process loses a second of its journal, not ten.
    for (packet, issued_ms) in [(9, 1_000), (17, 11_000)] {
        let row = Row::of(&scene.test.opening(4, packet), RowState::Pending);
        insert(&scene, &Row { issued_ms: UnixMs(issued_ms), ..row }).await;
    }
    let report = scene.report().await;
    assert_eq!((report.missing_journals.len(), report.unjournalled.count), (1, 2), "{:?}", report.findings);
}

#[tokio::test(start_paused = true)]
async fn a_purged_opening_that_has_a_row_counts_once_and_is_owed_to_nobody() {
    let (scene, openings) = Scene::settled(&[(1, 1)]).await;
    crate::purge::write_off(&scene.kv, vec![(0, 1, openings[0].encode().to_vec().into())])
        .await
        .expect("kept");
    assert_eq!(scene.clean_report("only its ack was lost").await.rejections["purged"].count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_journal_that_is_gone_is_missing_however_few_packets_it_had() {
    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    scene.clean_report("the node was killed").await;
    let running = [ticket::claims::Owner { node: "a1".parse().expect("a node"), boot_epoch: 1 }];
    let report =
        crate::reconcile::reconcile(&scene.sources(Injector::default()), running.into()).await.expect("made");
    assert_eq!(report.missing_journals, ["a1 (start 1)"], "it was not: a thief has issued the packet");
    std::fs::remove_dir_all(scene.test.dir.path().join("journals")).expect("removed");
    assert_eq!(scene.report().await.missing_journals, ["a1 (start 1)"]);
}

/// Seed 331220: its range was returned between two deliveries.
#[tokio::test(start_paused = true)]
async fn an_opening_that_has_a_row_and_was_found_unclaimed_counts_once() {
    let (scene, openings) = Scene::settled(&[(1, 0), (2, 6)]).await;
    let again: Vec<_> = openings.iter().map(|it| Command::Settle(*it, Some(Reason::NotClaimed))).collect();
    bulk::execute(&scene.kv, &again, None).await.expect("evidence");
    assert_eq!(scene.clean_report("at rest").await.rejections["not_claimed"].count, 2);
    // Another opening of the packet is one that the queue never had.
    let other = Opening { opened_ms: UnixMs(1), proof: [1; PROOF_LEN], ..openings[0] };
    bulk::execute(&scene.kv, &[Command::Settle(other, Some(Reason::NotClaimed))], None).await.expect("kept");
    let findings = scene.report().await.findings;
    assert!(matches!(findings[..], [Finding::Queue { .. }]), "{findings:?}");
}

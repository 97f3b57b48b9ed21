//! The follower judges each packet by the edition in force.

use super::*;
use crate::reconcile::Difference;
use crate::reconcile::report::Finding;
use crate::testing::amended::{CARRIED, REPLACED};

/// Changes the edition under a running follower, to one with a file that it does not know, and has a packet of
/// that file won. The follower sees the journal's entry first, or else the row.
async fn check_switch(is_journal_first: bool) {
    let scene = won(&[(1, 1)]).await;
    scene.amend().await;
    let mut run = Run::new(&scene);
    run.after(Duration::ZERO).await;

    scene.set_event(&scene.test.event(EventState::Open)).await;
    let new = [(2, REPLACED.start)];
    if is_journal_first {
        scene.journal(("a1", 2), &new).await;
    }
    open(&scene, &new).await;
    scene.clock.advance(COMPARE_EVERY);
    let outcome = run.catch_up().await;
    assert!(matches!(outcome, Err(FollowError::Amended(_))), "{outcome:?}");
    assert_released(&scene, &[(1, 1)], "before it has the new edition").await;

    scene.test.publish(&scene.test.manifest);
    run.follower.adopt(scene.test.dir.path()).expect("a build");
    scene.journal(("a1", 2), &new).await;
    assert_eq!(run.after(Duration::ZERO).await.released.count, 2);
    assert_released(&scene, &[(1, 1), new[0]], "with the new edition").await;
}

#[tokio::test(start_paused = true)]
async fn a_journal_entry_of_another_edition_waits_until_that_is_adopted() {
    Box::pin(check_switch(true)).await;
}

#[tokio::test(start_paused = true)]
async fn a_row_of_another_edition_is_no_finding() {
    Box::pin(check_switch(false)).await;
}

#[tokio::test(start_paused = true)]
async fn a_packet_that_was_carried_over_stops_it() {
    let scene = won(&[(1, CARRIED.start)]).await;
    scene.amend().await;
    match Run::new(&scene).catch_up().await {
        Err(FollowError::Found(Stop::Finding(Finding::Row { difference, .. }))) => {
            assert_eq!(difference, Difference::NoSuchPlace);
        }
        other => panic!("no differing row: {other:?}"),
    }
    assert_released(&scene, &[], "outside the plan").await;
}

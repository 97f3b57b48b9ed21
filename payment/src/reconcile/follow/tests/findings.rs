//! Each kind of finding stops the follower before the packet is released.

use ticket::control::{ClaimPlace, ReturnRecord};

use super::*;
use crate::books::Command;
use crate::payout::command::PurseCommand;
use crate::payout::purse::{Credit, Release};
use crate::payout::releaser::Obstacle;
use crate::reconcile::Difference;
use crate::reconcile::report::{Finding, FindingKind};

async fn stop_of(run: &mut Run<'_>) -> Stop {
    run.scene.clock.advance(COMPARE_EVERY);
    match run.catch_up().await {
        Err(FollowError::Found(stop)) => stop,
        other => panic!("no finding: {other:?}"),
    }
}

async fn difference_of(run: &mut Run<'_>) -> Difference {
    match stop_of(run).await {
        Stop::Finding(Finding::Row { difference, .. }) => difference,
        other => panic!("no differing row: {other:?}"),
    }
}

/// Writes a row as a compromised settler could.
async fn forge(scene: &Scene, opening: Opening) {
    scene.settle(&[Command::Settle(opening, None)]).await.expect("settled");
}

/// Returns a packet's opening with another amount, in a record that a thief of its data key has made.
fn inflated(scene: &Scene, user: u64, packet: usize) -> Opening {
    let own = scene.test.opening(user, packet);
    let at = ticket::record::Position { slot: own.slot, file: own.file, index: own.index };
    Opening { amount: Fen::new(500), record: scene.test.counterfeit(own.key.0, at, own.packet, 500), ..own }
}

#[tokio::test(start_paused = true)]
async fn a_row_with_another_amount_stops_it() {
    let scene = Scene::new().await;
    scene.journal(("a1", 1), &[(1, 1)]).await;
    forge(&scene, inflated(&scene, 1, 1)).await;
    assert_eq!(difference_of(&mut Run::new(&scene)).await, Difference::OtherAmount);
    assert_released(&scene, &[], "another amount").await;
}

#[tokio::test(start_paused = true)]
async fn a_large_packet_that_was_credited_to_a_thief_stops_it() {
    let scene = Scene::new().await;
    scene.journal(("a1", 1), &[(1, 5)]).await;
    forge(&scene, scene.test.opening(66, 5)).await;
    assert_eq!(scene.audit(&[]).state(&scene.test, 5), Some(RowState::Credited));
    assert_eq!(difference_of(&mut Run::new(&scene)).await, Difference::OtherUser);
    assert_released(&scene, &[], "another user").await;
}

#[tokio::test(start_paused = true)]
async fn a_row_that_names_the_record_of_a_released_packet_stops_it() {
    let scene = won(&[(1, 1)]).await;
    let mut run = Run::new(&scene);
    run.after(Duration::ZERO).await;
    forge(&scene, Opening { index: scene.test.packets[1].index, ..scene.test.opening(66, 2) }).await;
    assert_eq!(difference_of(&mut run).await, Difference::OtherPacket);
}

#[tokio::test(start_paused = true)]
async fn a_row_that_nobody_had_claimed_stops_it() {
    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    let Opening { slot, file, .. } = scene.test.packets[1];
    let key = ClaimPlace { slot, file, from: 0, generation: 0 }.return_key(scene.test.build);
    let returned =
        ReturnRecord { format: FORMAT, first: 0, at_ms: scene.test.packets[1].issued_ms, withheld: 0 };
    scene.kv.put(key.as_bytes(), &encode(&returned)).await.expect("returned");
    assert_eq!(difference_of(&mut Run::new(&scene)).await, Difference::NotIssued);
}

#[tokio::test(start_paused = true)]
async fn a_second_issue_stops_it_before_and_after_the_release() {
    for is_released in [false, true] {
        let scene = won(&[(1, 1)]).await;
        let mut run = Run::new(&scene);
        if is_released {
            run.after(Duration::ZERO).await;
        }
        scene.journal(("a1", 2), &[(2, 1)]).await;
        let twice = Finding::Issued { packet: scene.test.packets[1].packet, users: [UserId(1), UserId(2)] };
        assert_eq!(stop_of(&mut run).await, Stop::Finding(twice));
    }
}

#[tokio::test(start_paused = true)]
async fn a_packet_beyond_the_users_limit_stops_it_and_stays_pending() {
    let allowed = [(1, 1), (1, 2)];
    let scene = won(&allowed).await;
    let mut run = Run::new(&scene);
    run.after(Duration::ZERO).await;
    scene.journal(("a1", 2), &[(1, 3)]).await;
    forge(&scene, scene.test.opening(1, 3)).await;
    assert_eq!(stop_of(&mut run).await.kind(), FindingKind::OverLimit);
    assert_released(&scene, &allowed, "over the limit").await;
    assert_eq!(scene.audit(&[]).state(&scene.test, 3), Some(RowState::Pending));
}

#[tokio::test(start_paused = true)]
async fn a_purse_that_finance_has_not_signed_stops_it() {
    let scene = won(&[(1, 1)]).await;
    let Opening { packet, slot, amount, .. } = scene.test.packets[5];
    let thief = SigningKey::from_bytes([66; 32]);
    let forged = Release::sign(
        scene.test.build,
        Login::Number(UserId(1)),
        vec![Credit { packet, slot, amount }],
        &thief,
    );
    store::execute(&scene.kv, &[PurseCommand::Release(forged)]).await.remove(0).expect("stored");
    let stop = stop_of(&mut Run::new(&scene)).await;
    assert!(matches!(&stop, Stop::Obstacle(it) if matches!(**it, Obstacle::NotSigned(_))), "{stop:?}");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_ticket_file_stops_it() {
    let scene = won(&[(1, 1)]).await;
    let path = scene.test.manifest.files[0].entry.path_in(scene.test.dir.path());
    let mut bytes = std::fs::read(&path).expect("read");
    bytes[ticket::limits::FILE_HEADER_LEN] ^= 1;
    std::fs::write(&path, bytes).expect("written");
    assert_eq!(stop_of(&mut Run::new(&scene)).await.kind(), FindingKind::File);
    assert_released(&scene, &[], "a damaged file").await;
}

#[tokio::test(start_paused = true)]
async fn a_winner_whose_packet_was_rejected_as_stolen_stops_it() {
    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    let row = scene.audit(&[]).rows.into_values().next().expect("a row");
    scene.settle(&[Command::Finish(row, Some(crate::row::Reason::NotIssued))]).await.expect("rejected");
    scene.journal(("a1", 1), &[(1, 1)]).await;
    assert_eq!(difference_of(&mut Run::new(&scene)).await, Difference::TurnedDown);
}

#[tokio::test(start_paused = true)]
async fn the_packets_of_accepted_findings_are_left_and_all_others_released() {
    let scene = won(&[(3, 2), (3, 3)]).await;
    Run::new(&scene).after(Duration::ZERO).await;
    scene.journal(("a1", 2), &[(1, 5), (2, 6), (8, 7), (9, 7), (3, 4)]).await;
    // Stolen, honest, issued twice, and over the limit.
    for (user, packet) in [(66, 5), (2, 6), (8, 7), (3, 4)] {
        forge(&scene, scene.test.opening(user, packet)).await;
    }
    let mut run = Run::with(
        &scene,
        Injector::default(),
        Fen::MAX,
        &[FindingKind::Row, FindingKind::Issued, FindingKind::OverLimit],
    );
    assert_eq!(run.after(Duration::ZERO).await.left.count, 3);
    assert_released(&scene, &[(3, 2), (3, 3), (2, 6)], "despite findings").await;
}

//! Two followers that divide the winners.

use super::*;

const HALVES: [Share; 2] = [Share { number: 0, count: 2 }, Share { number: 1, count: 2 }];

fn run_of<'a>(scene: &'a Scene, share: Share, accepted: &[FindingKind]) -> Run<'a> {
    let run = Run::with(scene, Injector::default(), scene.test.manifest.amount_fen, accepted);
    Run { follower: run.follower.with_share(share), ..run }
}

/// Returns a user of each half.
fn users() -> [u64; 2] {
    HALVES.map(|share| (1..100).find(|user| share.has(UserId(*user))).expect("a user"))
}

#[tokio::test(start_paused = true)]
async fn each_releases_its_own_users_and_together_they_release_all() {
    let [first, second] = users();
    let wins = [(second, 1), (second, 5), (first, 6), (first, 10)];
    let scene = won(&wins).await;
    run_of(&scene, HALVES[1], &[]).after(Duration::ZERO).await;
    assert_released(&scene, &wins[..2], "after the second").await;
    let progress = run_of(&scene, HALVES[0], &[]).after(Duration::ZERO).await;
    assert_eq!(progress.confirmed, worth(&scene, &wins[2..]));
    assert_released(&scene, &wins, "after both").await;
    scene.clean_report("after both").await;
}

#[tokio::test(start_paused = true)]
async fn a_row_without_a_journal_waits_at_the_first_until_its_journal_names_another_share() {
    let wins = [(users()[1], 1)];
    let (scene, _) = Scene::settled(&wins).await;
    let [mut first, mut second] = HALVES.map(|share| run_of(&scene, share, &[]));
    assert_eq!(first.after(Duration::ZERO).await.unjournalled.count, 1);
    assert_eq!(second.after(Duration::ZERO).await.unjournalled.count, 0);
    scene.journal(("a1", 1), &wins).await;
    assert_eq!(first.after(Duration::ZERO).await, Progress::default());
    assert_eq!(second.after(Duration::ZERO).await.released.count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_packet_that_another_share_released_first_takes_no_room_of_those_without_a_journal() {
    let scene = won(&[(users()[1], 1)]).await;
    run_of(&scene, HALVES[1], &[]).after(Duration::ZERO).await;
    let mut first = run_of(&scene, HALVES[0], &[]);
    while first.follower.round().await.expect("no finding") != Pace::Idle {}
    assert_eq!(first.follower.progress().without_journal.count, 1);
    assert_eq!(first.after(Duration::ZERO).await.without_journal.count, 0);
}

#[tokio::test(start_paused = true)]
async fn a_late_open_is_swept_and_no_sweep_follows_while_the_accounts_stay() {
    let wins = [(users()[1], 1), (users()[0], 6)];
    let scene = Scene::new().await;
    scene.journal(("a1", 1), &wins).await;
    let mut run = run_of(&scene, HALVES[1], &[]);
    for _ in 0..70 {
        run.after(SECOND).await;
    }
    open(&scene, &wins).await;
    run.after(COMPARE_EVERY).await;
    assert_released(&scene, &wins[..1], "after the sweep").await;
    run.follower.compare_accounts(scene.sources(Injector::default()).clock.uptime()).await.expect("compared");
    assert!(!run.follower.sweep.is_running());
}

#[tokio::test(start_paused = true)]
async fn a_record_that_users_of_two_shares_have_won_stops_both_followers_in_either_order() {
    let [first, second] = users();
    for share in HALVES {
        let scene = Scene::new().await;
        scene.journal(("a1", 1), &[(first, 1)]).await;
        let mut run = run_of(&scene, share, &[]);
        run.after(Duration::ZERO).await;
        scene.journal(("a1", 2), &[(second, 1)]).await;
        let stopped = run.catch_up().await;
        let is_found =
            matches!(&stopped, Err(FollowError::Found(stop)) if stop.kind() == FindingKind::Issued);
        assert!(is_found, "{share:?}: {stopped:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn such_a_record_is_released_by_neither_if_the_finding_is_accepted() {
    let [first, second] = users();
    let (scene, _) = Scene::settled(&[(first, 1)]).await;
    scene.journal(("a1", 1), &[(first, 1), (second, 1)]).await;
    for share in HALVES {
        assert_eq!(run_of(&scene, share, &[FindingKind::Issued]).after(Duration::ZERO).await.left.count, 1);
    }
    assert_released(&scene, &[], "issued twice").await;
}

#[tokio::test(start_paused = true)]
async fn a_row_of_another_user_than_the_journals_stops_the_share_of_the_rightful_winner() {
    let [thief, winner] = users();
    let (scene, _) = Scene::settled(&[(thief, 1)]).await;
    scene.journal(("a1", 1), &[(winner, 1)]).await;
    run_of(&scene, HALVES[0], &[]).after(Duration::ZERO).await;
    let stopped = run_of(&scene, HALVES[1], &[]).catch_up().await;
    assert!(
        matches!(&stopped, Err(FollowError::Found(stop)) if stop.kind() == FindingKind::Row),
        "{stopped:?}"
    );
    assert_released(&scene, &[], "stolen").await;
}

//! Only what plan and journals confirm reaches a purse, and it does so once.

use std::collections::BTreeMap;

use kvsvr::api::ControlOp;
use kvsvr::testing::Injector;
use ticket::control::ClaimPlace;
use ticket::id::{FileNo, SlotNo, UserId};
use ticket::keys::endorsement;
use ticket::money::Fen;
use ticket::sign::SigningKey;

use super::*;
use crate::books::Command;
use crate::payout::store::Purses;
use crate::reconcile::{Sizes, reconcile};
use crate::testing::watched::Watched;
use crate::testing::{Scene, every_fault};

/// Large and small packets. User 1 has two, in different slices.
const OPENS: [(u64, usize); 5] = [(1, 0), (2, 5), (3, 9), (4, 17), (1, 31)];
const TINY: Sizes = Sizes { slice_packets: 1, buffer_bytes: 200, runs_per_merge: 2 };

/// Returns an event whose opens are journalled and credited.
async fn credited() -> Scene {
    let (scene, _) = Scene::settled(&OPENS).await;
    scene.journal(("a1", 1), &OPENS).await;
    scene.credit_all().await;
    scene
}

fn releaser(scene: &Scene, ceiling: Fen) -> Releaser {
    Releaser::new(&scene.test.manifest, SigningKey::from_bytes([9; 32]), ceiling)
}

async fn release_by(
    scene: &Scene,
    sources: &Sources,
    report: &Report,
) -> Result<ReleaseOutcome, ReleaseRunError> {
    release(sources, report, &releaser(scene, scene.test.manifest.amount_fen)).await
}

/// Reconciles, and releases by that report.
async fn release_all(scene: &Scene) -> ReleaseOutcome {
    let sources = scene.sources(Injector::default());
    release_by(scene, &sources, &scene.report().await).await.expect("no faults here")
}

/// Returns what was released to each user.
async fn purses(scene: &Scene) -> BTreeMap<String, u64> {
    let mut purses = Purses::new(&scene.kv, scene.test.build);
    let mut released = BTreeMap::new();
    while let Some(page) = purses.next_page().await.expect("readable") {
        released
            .extend(page.iter().map(|purse| (purse.release.login.to_string(), purse.sums().released.get())));
    }
    released
}

/// Returns what each user has won with these opens.
fn won(scene: &Scene, opens: &[(u64, usize)]) -> BTreeMap<String, u64> {
    let mut won = BTreeMap::new();
    for (user, packet) in opens {
        *won.entry(user.to_string()).or_default() += scene.test.packets[*packet].amount.get();
    }
    won
}

async fn delete(scene: &Scene, key: Vec<u8>) {
    scene.kv.txn(Vec::new(), vec![ControlOp::Delete(key.into())]).await.expect("deleted");
}

#[tokio::test(start_paused = true)]
async fn each_user_is_released_what_was_credited_and_a_repeat_adds_nothing() {
    let scene = credited().await;
    let fen = Fen::new(scene.report().await.totals.credited_fen);
    let released = Tally { count: 5, fen };
    assert_eq!(release_all(&scene).await, ReleaseOutcome { released, ..ReleaseOutcome::default() });
    assert_eq!(release_all(&scene).await, ReleaseOutcome::default());
    assert_eq!(purses(&scene).await, won(&scene, &OPENS));
}

#[tokio::test(start_paused = true)]
async fn a_pending_packet_is_not_released() {
    let (scene, _) = Scene::settled(&OPENS).await;
    scene.journal(("a1", 1), &OPENS).await;
    release_all(&scene).await;
    assert_eq!(purses(&scene).await, won(&scene, &[(1, 0), (2, 5)]));
}

#[tokio::test(start_paused = true)]
async fn a_large_packet_that_a_settler_credited_to_a_thief_is_never_released() {
    let scene = Scene::new().await;
    scene.journal(("a1", 1), &[(1, 0)]).await;
    scene.settle(&[Command::Settle(scene.test.opening(66, 0), None)]).await.expect("credited at once");
    // Not even a report that lists it helps the thief.
    let report = Report { unconfirmed: [scene.test.packets[0].packet].into(), ..scene.report().await };
    let outcome = release_by(&scene, &scene.sources(Injector::default()), &report).await.expect("compared");
    assert_eq!(outcome.left, Tally { count: 1, fen: Fen::new(1_000) });
    assert_eq!(purses(&scene).await, BTreeMap::new());
}

#[tokio::test(start_paused = true)]
async fn a_packet_in_no_journal_is_released_only_by_a_report_that_lists_it() {
    let scene = Scene::new().await;
    let earlier = scene.report().await;
    scene.enqueue(&scene.test.openings(&[(1, 0)])).await;
    scene.drain().await;
    let outcome = release_by(&scene, &scene.sources(Injector::default()), &earlier).await.expect("compared");
    assert_eq!((outcome.released.count, outcome.left.count), (0, 1));
    release_all(&scene).await;
    assert_eq!(purses(&scene).await, won(&scene, &[(1, 0)]));
}

#[tokio::test(start_paused = true)]
async fn a_packet_that_nobody_had_claimed_is_not_released() {
    let (scene, _) = Scene::settled(&[(1, 0), (2, 10)]).await;
    let place = ClaimPlace { slot: SlotNo(0), file: FileNo(1), from: 0, generation: 0 };
    delete(&scene, place.key(scene.test.build).into_bytes()).await;
    assert_eq!(release_all(&scene).await.left.count, 1);
    assert_eq!(purses(&scene).await, won(&scene, &[(1, 0)]));
}

#[tokio::test(start_paused = true)]
async fn of_a_revoked_node_only_what_its_journal_has_is_released() {
    let (scene, _) = Scene::settled(&[(1, 0), (2, 10)]).await;
    scene.journal(("a1", 1), &[(1, 0)]).await;
    scene.set_keys(&KeyList { nodes: ["a1".parse().expect("a node")].into(), ..scene.keys() }).await;
    assert_eq!(release_all(&scene).await.left.count, 1);
    assert_eq!(purses(&scene).await, won(&scene, &[(1, 0)]));
}

#[tokio::test(start_paused = true)]
async fn a_journal_under_a_key_that_its_node_did_not_endorse_releases_nothing() {
    let scene = credited().await;
    for pair in scene.kv.range(endorsement::prefix(scene.test.build).as_bytes()).await.expect("read").pairs {
        delete(&scene, pair.key.to_vec()).await;
    }
    assert_eq!(release_all(&scene).await.left.count, 5);
    assert_eq!(purses(&scene).await, BTreeMap::new());
    let sources = Sources { is_for_release: true, ..scene.sources(Injector::default()) };
    let report = reconcile(&sources, [].into()).await.expect("no faults here");
    assert_eq!(report.missing_journals, ["a1 (start 1)"], "treasurers are told");
}

#[tokio::test(start_paused = true)]
async fn a_user_beyond_a_limit_is_named_and_holds_up_nobody() {
    let scene = credited().await;
    release_all(&scene).await;
    scene.journal(("a1", 2), &[(1, 10), (5, 15)]).await;
    scene.test.openings(&[(1, 10), (5, 15)]).iter().for_each(|opening| scene.force(opening));
    scene.drain().await;
    let outcome = release_all(&scene).await;
    let obstacle = Obstacle::OverLimit { user: UserId(1).into(), of: "event", most: 2, opened: 3 };
    let released = Tally { count: 1, fen: Fen::new(1_015) };
    let left = Tally { count: 1, fen: Fen::new(1_010) };
    let obstacles = vec![obstacle];
    assert_eq!(outcome, ReleaseOutcome { released, left, is_at_ceiling: false, blocked_users: 1, obstacles });
}

#[tokio::test(start_paused = true)]
async fn a_release_takes_the_whole_users_who_fit_below_the_ceiling_and_counts_the_rest() {
    let scene = credited().await;
    let report = scene.report().await;
    let fitting = won(&scene, &[(1, 0), (1, 31), (2, 5)]);
    let ceiling: u64 = fitting.values().sum();
    let releaser = releaser(&scene, Fen::new(ceiling));
    let outcome = release(&scene.sources(Injector::default()), &report, &releaser).await.expect("released");
    assert!(outcome.is_at_ceiling);
    assert_eq!(outcome.released, Tally { count: 3, fen: Fen::new(ceiling) });
    assert_eq!(outcome.left, Tally { count: 2, fen: Fen::new(report.totals.credited_fen - ceiling) });
    assert_eq!(purses(&scene).await, fitting);
}

#[tokio::test(start_paused = true)]
async fn a_purse_that_another_release_changed_meanwhile_is_prepared_again() {
    let scene = credited().await;
    let last = Row::of(&scene.test.opening(1, 31), RowState::Credited);
    let other = releaser(&scene, scene.test.manifest.amount_fen).prepare(&scene.kv, &[last]).await;
    let other = other.expect("prepared");
    let (sources, watched) = Watched::over(scene.sources(Injector::default()));
    let kv = scene.kv.clone();
    *watched.before_commands.lock() = Some(Box::pin(async move {
        other.commit(&kv).await.expect("it comes first");
    }));
    release_by(&scene, &sources, &scene.report().await).await.expect("released");
    assert_eq!(purses(&scene).await, won(&scene, &OPENS));
}

#[tokio::test(start_paused = true)]
async fn a_release_in_many_slices_reads_each_row_once() {
    let scene = credited().await;
    let (sources, watched) = Watched::over(Sources { sizes: TINY, ..scene.sources(Injector::default()) });
    release_by(&scene, &sources, &scene.report().await).await.expect("released");
    assert_eq!(watched.rows.lock().values().copied().collect::<Vec<u32>>(), [1; OPENS.len()]);
    assert_eq!(purses(&scene).await, won(&scene, &OPENS));
}

#[tokio::test(start_paused = true)]
async fn a_release_that_is_interrupted_at_any_call_is_finished_to_the_fen() {
    let scene = credited().await;
    let report = scene.report().await;
    let healthy = Injector::default();
    release_by(&scene, &scene.sources(healthy.clone()), &report).await.expect("released");
    for (faults, when) in every_fault(healthy.calls()) {
        let scene = credited().await;
        drop(release_by(&scene, &scene.sources(faults), &report).await);
        release_by(&scene, &scene.sources(Injector::default()), &report).await.expect("healthy again");
        assert_eq!(purses(&scene).await, won(&scene, &OPENS), "{when}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_ticket_file_stops_the_release_before_its_first_purse() {
    let scene = credited().await;
    let report = scene.report().await;
    std::fs::write(scene.test.manifest.files[3].entry.path_in(scene.test.dir.path()), "").expect("emptied");
    let stopped = release_by(&scene, &scene.sources(Injector::default()), &report).await;
    assert!(
        matches!(&stopped, Err(ReleaseRunError::File(fault)) if fault.starts_with("file 3:")),
        "{stopped:?}"
    );
    assert_eq!(purses(&scene).await, BTreeMap::new());
}

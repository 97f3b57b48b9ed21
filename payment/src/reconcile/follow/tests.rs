//! The follower on a small event, whose journals and opens the tests write step by step.

mod amended;
mod delay;
mod findings;
mod killed;
mod shares;
mod slow_cluster;

use kvsvr::api::Kv;
use kvsvr::testing::Injector;
use ticket::control::{EventState, FORMAT, IssuerRecord, encode, issuer_key};
use ticket::id::UserId;
use ticket::journal::{JournalEntry, publish_chunk, seal_chunk, stored_chunks};
use ticket::keys::KeyList;
use ticket::opening::Opening;
use ticket::sign::SigningKey;
use ticket::user::Login;
use world::disk::RealDisk;

use super::*;
use crate::payout::store;
use crate::reconcile::report::FindingKind;
use crate::row::RowState;
use crate::testing::{Scene, every_fault};

/// (user, packet). Packets 5 and 10 are credited at once.
const WINS: [(u64, usize); 5] = [(1, 1), (1, 5), (2, 6), (3, 10), (4, 17)];
const SECOND: Duration = Duration::from_secs(1);

/// One run of a follower.
struct Run<'a> {
    scene: &'a Scene,
    follower: Follower,
    told: BTreeSet<ChunkName>,
}

impl<'a> Run<'a> {
    fn new(scene: &'a Scene) -> Run<'a> {
        Run::with(scene, Injector::default(), scene.test.manifest.amount_fen, &[])
    }

    fn with(scene: &'a Scene, faults: Injector, ceiling: Fen, accepted: &[FindingKind]) -> Run<'a> {
        let releaser = Releaser::new(&scene.test.manifest, SigningKey::from_bytes([9; 32]), ceiling);
        let follower = Follower::open(scene.sources(faults), releaser, accepted).expect("a build");
        Run { scene, follower, told: BTreeSet::new() }
    }

    /// Tells the follower of new chunks, and runs rounds until it is idle.
    async fn catch_up(&mut self) -> Result<Progress, FollowError> {
        let held = stored_chunks(&RealDisk, self.scene.test.dir.path()).expect("listed");
        self.follower.add_chunks(held.difference(&self.told).copied());
        self.told = held;
        while self.follower.round().await? != Pace::Idle {}
        Ok(self.follower.progress())
    }

    async fn after(&mut self, time: Duration) -> Progress {
        self.scene.clock.advance(time);
        self.catch_up().await.expect("no finding")
    }
}

/// Journals these wins, and settles their opens.
async fn won(wins: &[(u64, usize)]) -> Scene {
    let (scene, _) = Scene::settled(wins).await;
    scene.journal(("a1", 1), wins).await;
    scene
}

async fn open(scene: &Scene, opens: &[(u64, usize)]) {
    scene.enqueue(&scene.test.openings(opens)).await;
    scene.drain().await;
}

fn worth(scene: &Scene, wins: &[(u64, usize)]) -> Tally {
    let mut tally = Tally::default();
    wins.iter().for_each(|(_, packet)| tally.add(scene.test.packets[*packet].amount));
    tally
}

/// Checks that the purses hold exactly these wins, and that each is credited.
async fn assert_released(scene: &Scene, wins: &[(u64, usize)], when: &str) {
    let stored = scene.audit(&[]);
    let sums = store::sums(&scene.kv, scene.test.build).await.expect("read");
    assert_eq!(sums.released, worth(scene, wins).fen, "{when}");
    for (user, packet) in wins {
        let purse = store::purse(&scene.kv, scene.test.build, &Login::Number(UserId(*user))).await;
        let credits = purse.expect("read").map(|purse| purse.release.credits).unwrap_or_default();
        let id = scene.test.packets[*packet].packet;
        assert!(credits.iter().any(|credit| credit.packet == id), "{when}: user {user} lacks {id}");
        assert_eq!(stored.state(&scene.test, *packet), Some(RowState::Credited), "{when}");
    }
}

#[tokio::test(start_paused = true)]
async fn confirmed_packets_are_credited_and_released() {
    let scene = won(&WINS).await;
    let progress = Run::new(&scene).after(Duration::ZERO).await;
    assert_released(&scene, &WINS, "after one run").await;
    assert_eq!(progress.confirmed, worth(&scene, &WINS));
    assert_eq!(progress.released.fen, progress.confirmed.fen);
    assert_eq!(progress.credited, worth(&scene, &[(1, 1), (2, 6), (4, 17)]));
    assert_eq!(progress.unopened, 0);
    scene.clean_report("after the follower").await;
}

#[tokio::test(start_paused = true)]
async fn a_prompt_open_is_found_by_its_lookup_before_any_sweep() {
    let scene = Scene::new().await;
    scene.journal(("a1", 1), &[(1, 1)]).await;
    let mut run = Run::new(&scene);
    assert_eq!(run.after(Duration::ZERO).await.unopened, 1);
    open(&scene, &[(1, 1)]).await;
    assert!(SECOND < COMPARE_EVERY);
    assert_eq!(run.after(SECOND).await.released.count, 1);
}

#[tokio::test(start_paused = true)]
async fn an_open_after_the_last_lookup_is_found_by_the_sweep() {
    let scene = Scene::new().await;
    scene.journal(("a1", 1), &WINS).await;
    let mut run = Run::new(&scene);
    for _ in 0..70 {
        run.after(SECOND).await;
    }
    assert!(!run.follower.lookups.is_any_due(Duration::MAX));
    open(&scene, &WINS).await;
    run.after(COMPARE_EVERY).await;
    assert_released(&scene, &WINS, "after the sweep").await;
}

#[tokio::test(start_paused = true)]
async fn no_sweep_begins_while_the_accounts_hold_only_money_that_was_seen() {
    let scene = won(&WINS).await;
    open(&scene, &[(7, 2)]).await;
    let mut run = Run::new(&scene);
    run.after(Duration::ZERO).await;
    run.follower.compare_accounts(COMPARE_EVERY).await.expect("compared");
    assert!(!run.follower.sweep.is_running());
    open(&scene, &[(8, 3)]).await;
    run.follower.compare_accounts(COMPARE_EVERY).await.expect("compared");
    assert!(run.follower.sweep.is_running());
}

#[tokio::test(start_paused = true)]
async fn a_packet_waits_until_a_journal_names_its_user_even_if_it_was_credited_at_once() {
    let (scene, _) = Scene::settled(&WINS).await;
    let mut run = Run::new(&scene);
    assert_eq!(run.after(Duration::ZERO).await.unjournalled, worth(&scene, &WINS));
    assert_released(&scene, &[], "without a journal").await;
    scene.journal(("a1", 1), &WINS).await;
    assert_eq!(run.after(Duration::ZERO).await.unjournalled, Tally::default());
    assert_released(&scene, &WINS, "with the journal").await;
}

#[tokio::test(start_paused = true)]
async fn an_unjournalled_packet_that_treasurers_have_released_no_longer_waits() {
    let (scene, _) = Scene::settled(&[(1, 5)]).await;
    let mut run = Run::new(&scene);
    let rows: Vec<Row> = scene.audit(&[]).rows.into_values().collect();
    let prepared = run.follower.releaser.prepare(&scene.kv, &rows).await.expect("prepared");
    prepared.commit(&scene.kv).await.expect("released");
    assert_eq!(run.after(Duration::ZERO).await.unjournalled, Tally::default());
}

#[tokio::test(start_paused = true)]
async fn a_journal_of_a_process_that_had_not_claimed_the_record_confirms_nothing() {
    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    scene.journal(("b1", 0), &[(1, 1)]).await;
    let progress = Run::new(&scene).after(Duration::ZERO).await;
    assert_eq!((progress.ignored_chunks, progress.unjournalled.count), (1, 1));
    assert_released(&scene, &[], "on another node's word").await;
}

#[tokio::test(start_paused = true)]
async fn after_a_restore_a_journal_confirms_records_that_another_process_may_have_returned() {
    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    let mut event = scene.test.event(EventState::Open);
    event.steering.restored_ms = Some(event.slots[0].start_ms);
    scene.set_event(&event).await;
    scene.journal(("b1", 0), &[(1, 1)]).await;
    let progress = Run::new(&scene).after(Duration::ZERO).await;
    assert_eq!((progress.ignored_chunks, progress.unjournalled.count), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_journal_whose_key_its_node_did_not_endorse_confirms_nothing() {
    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    let name: ChunkName = "a1-1-1.hbj".parse().expect("a name");
    let voters_key = SigningKey::from_bytes([66; 32]);
    let record = IssuerRecord { format: FORMAT, key: voters_key.verifying_key() };
    scene
        .kv
        .put(issuer_key(scene.test.build, name.issuer).as_bytes(), &encode(&record))
        .await
        .expect("stored");
    let Opening { file, index, user, .. } = scene.test.opening(1, 1);
    let chunk =
        seal_chunk(scene.test.build, name, &vec![JournalEntry { file, index, user }].into(), &voters_key);
    publish_chunk(&RealDisk, scene.test.dir.path(), name, &chunk).expect("published");
    assert_eq!(Run::new(&scene).after(Duration::ZERO).await.unjournalled.count, 1);
    assert_released(&scene, &[], "on a voter's word").await;
}

#[tokio::test(start_paused = true)]
async fn under_a_revoked_key_only_what_was_credited_before_is_released() {
    let scene = won(&[(1, 3), (2, 5)]).await;
    let revoked = [3, 5].map(|packet| scene.test.packets[packet].key);
    scene.set_keys(&KeyList { blacklist: revoked.into(), ..scene.keys() }).await;
    assert_eq!(Run::new(&scene).after(Duration::ZERO).await.left, worth(&scene, &[(1, 3)]));
    assert_released(&scene, &[(2, 5)], "under a revoked key").await;
    assert_eq!(scene.audit(&[]).state(&scene.test, 3), Some(RowState::Pending));
}

#[tokio::test(start_paused = true)]
async fn of_a_revoked_node_only_what_its_journal_confirms_is_released() {
    let scene = won(&[(1, 1)]).await;
    scene.set_keys(&KeyList { nodes: ["a1".parse().expect("a node")].into(), ..scene.keys() }).await;
    open(&scene, &[(2, 6)]).await;
    assert_eq!(Run::new(&scene).after(Duration::ZERO).await.unjournalled.count, 1);
    assert_released(&scene, &[(1, 1)], "of a revoked node").await;
}

#[tokio::test(start_paused = true)]
async fn at_the_ceiling_it_releases_what_fits_and_credits_nothing_else() {
    let wins = [(1, 2), (2, 4), (3, 6)];
    let scene = won(&wins).await;
    let ceiling = worth(&scene, &wins[..2]).fen;
    let stopped = Run::with(&scene, Injector::default(), ceiling, &[]).catch_up().await;
    assert!(matches!(stopped, Err(FollowError::Ceiling { .. })), "{stopped:?}");
    assert_released(&scene, &wins[..2], "at the ceiling").await;
    assert_eq!(scene.audit(&[]).state(&scene.test, 6), Some(RowState::Pending));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_follower_releases_only_what_is_new() {
    let scene = won(&WINS[..3]).await;
    Run::new(&scene).after(Duration::ZERO).await;
    scene.journal(("a1", 2), &WINS[3..]).await;
    open(&scene, &WINS[3..]).await;
    let progress = Run::new(&scene).after(Duration::ZERO).await;
    assert_eq!(progress.confirmed, worth(&scene, &WINS));
    assert_eq!(progress.released.fen, worth(&scene, &WINS[3..]).fen);
    assert_released(&scene, &WINS, "after a restart").await;
}

#[tokio::test(start_paused = true)]
async fn the_newest_winners_do_not_wait_for_the_old_journals() {
    let (scene, _) = Scene::settled(&WINS).await;
    for (number, win) in (1..).zip(WINS) {
        scene.journal(("a1", number), &[win]).await;
    }
    let mut run = Run::new(&scene);
    run.follower.add_chunks(stored_chunks(&RealDisk, scene.test.dir.path()).expect("listed"));
    assert_eq!(run.follower.round().await.expect("no finding"), Pace::Behind);
    assert_released(&scene, &WINS[2..], "after one round").await;
}

#[tokio::test(start_paused = true)]
async fn after_a_fault_at_any_call_every_packet_is_released_once() {
    let wins = &WINS[..3];
    let calls = {
        let scene = won(wins).await;
        let counter = Injector::default();
        Run::with(&scene, counter.clone(), Fen::MAX, &[]).after(Duration::ZERO).await;
        counter.calls()
    };
    for (faults, when) in every_fault(calls) {
        let scene = won(wins).await;
        let mut run = Run::with(&scene, faults, Fen::MAX, &[]);
        let first = run.catch_up().await;
        assert!(matches!(first, Ok(_) | Err(FollowError::Kv(_))), "{when}: {first:?}");
        match run.catch_up().await {
            Ok(progress) => assert_eq!(progress.released.fen, worth(&scene, wins).fen, "{when}"),
            Err(_) => {
                assert!(when.starts_with("Crash"), "{when}");
                Run::new(&scene).after(Duration::ZERO).await;
            }
        }
        assert_released(&scene, wins, &when).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_event_is_over_when_no_open_is_accepted_and_the_queue_is_drained() {
    let scene = Scene::new().await;
    let run = Run::new(&scene);
    let running = EventRecord { open_grace_ms: 60_000, ..scene.test.event(EventState::Open) };
    scene.set_event(&running).await;
    assert!(!run.follower.is_event_over().await.expect("asked"));
    scene.enqueue(&scene.test.openings(&[(1, 1)])).await;
    scene.clock.advance(60 * SECOND);
    assert!(!run.follower.is_event_over().await.expect("asked"));
    scene.drain().await;
    assert!(run.follower.is_event_over().await.expect("asked"));
}

#[tokio::test(start_paused = true)]
async fn books_that_have_lost_confirmed_credits_end_the_follower() {
    let scene = won(&WINS).await;
    let mut run = Run::new(&scene);
    run.after(Duration::ZERO).await;
    let restored = Scene::new().await;
    run.follower.sources.kv = restored.sources(Injector::default()).kv;
    scene.clock.advance(COMPARE_EVERY);
    let stopped = run.catch_up().await;
    assert!(matches!(stopped, Err(FollowError::Rewound { .. })), "{stopped:?}");
}

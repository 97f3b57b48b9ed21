//! A refund happens once, only at rest, and never while a user may still be paid.

use std::time::Duration;

use bytes::Bytes;
use kvsvr::testing::{Injector, LocalKv};
use ticket::control::EventState;
use ticket::id::BuildId;
use ticket::opening::Opening;

use super::*;
use crate::books::BOOKS;
use crate::fund::fund;
use crate::reconcile::report::FindingKind;
use crate::row::Reason;
use crate::testing::{Scene, every_fault};
use crate::trace::{newest, trace, trace_user};

const OPENS: [(u64, usize); 4] = [(1, 0), (1, 1), (2, 5), (3, 9)];

async fn credited_scene() -> Scene {
    let (scene, _) = Scene::settled(&OPENS).await;
    scene.credit_all().await;
    scene
}

fn left(scene: &Scene) -> u64 {
    let credited: u64 = OPENS.iter().map(|(_, packet)| scene.test.packets[*packet].amount.get()).sum();
    scene.test.manifest.amount_fen.get() - credited
}

async fn refused(scene: &Scene, state: EventState, words: &str) {
    let error = scene.refund(Injector::default(), state).await.expect_err("a guard");
    assert!(matches!(&error, RefundError::Guard(sentence) if sentence.contains(words)), "{error}");
    let is_refund = |(key, _): &(Bytes, Bytes)| {
        keyspace::parse_account(key).is_none_or(|account| account.kind == AccountKind::Refunded)
    };
    assert!(
        !scene.kv.all(keyspace::ACCOUNT).iter().any(is_refund),
        "a refund that is refused changes nothing"
    );
}

#[tokio::test(start_paused = true)]
async fn a_refund_twice_pays_once_and_what_is_enqueued_later_earns_nothing() {
    let scene = credited_scene().await;
    assert_eq!(scene.refund_all().await, left(&scene));
    assert_eq!(scene.refund_all().await, left(&scene));
    let totals = scene.clean_report("after the refund").await.totals;
    assert_eq!((totals.refunded_fen, totals.unissued_fen), (left(&scene), 0));
    scene.enqueue(&[scene.test.opening(8, 20)]).await;
    scene.drain().await;
    let report = scene.report().await;
    assert_eq!((report.rejections["closed"].count, report.totals.refunded_fen), (1, left(&scene)));
    assert_eq!(report.mismatches.get(&FindingKind::Row), Some(&1), "a user was promised it");
}

#[tokio::test(start_paused = true)]
async fn a_report_is_complete_over_a_drained_queue_or_after_the_refund() {
    let scene = credited_scene().await;
    scene.queue.force(b"junk", b"what is this");
    let report = scene.report().await;
    assert!(!report.complete, "it may be an opening");
    assert_eq!((report.outstanding.ready, report.totals.mismatches), (1, 0));
    scene.drain().await;
    scene.refund_all().await;
    scene.queue.force(b"junk", b"an opening of the next event");
    assert!(!scene.report().await.complete, "no other event is active: it is owed to somebody");
    let next = ticket::id::BuildId([0xee; 16]);
    scene
        .set_event(&ticket::control::EventRecord { build: next, ..scene.test.event(EventState::Open) })
        .await;
    assert_eq!(scene.clean_report("after the refund").await.outstanding.ready, 1);
}

#[tokio::test(start_paused = true)]
async fn what_each_sponsor_funded_is_credited_refunded_or_left() {
    let scene = credited_scene().await;
    let read = async || statement(&scene.kv, &scene.test.manifest).await.expect("a statement");
    let before = read().await;
    assert_eq!((before.total.left.fen.get(), before.total.refunded), (left(&scene), Tally::default()));
    scene.refund_all().await;
    let after = read().await;
    assert_eq!((after.total.refunded, after.total.left), (before.total.left, Tally::default()));
    assert_eq!(after.total.credited.count, OPENS.len() as u64);
    let names: Vec<&str> = after.sponsors.iter().map(|line| line.sponsor.as_str()).collect();
    assert_eq!(names, ["sponsor 1", "sponsor 2"]);
    assert!(after.sponsors.iter().all(|line| line.shares.left == Tally::default()), "{after:?}");

    let tag = scene.test.build.tag();
    let batch = scene.test.manifest.batches[0].batch;
    let refunded = keyspace::account(Account { tag, batch, kind: AccountKind::Refunded });
    assert!(scene.kv.tamper(&refunded, Some(&keyspace::fen_value(1))));
    for (kv, words) in
        [(&scene.kv, "was refunded with"), (&LocalKv::new(3), "never activated in this cluster")]
    {
        let error = statement(kv, &scene.test.manifest).await.expect_err("books that say something else");
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_guards_refuse_and_change_nothing() {
    let scene = credited_scene().await;
    refused(&scene, EventState::Closed, "closed, not ended").await;
    scene.enqueue(&[scene.test.opening(8, 21)]).await;
    refused(&scene, EventState::Ended, "queue still holds 1 ready").await;
    let leased = scene.queue.lease(1, Duration::from_secs(1), Duration::ZERO).await.expect("leased");
    assert_eq!(leased.len(), 1);
    refused(&scene, EventState::Ended, "1 in flight").await;
    scene.drain().await;
    refused(&scene, EventState::Ended, "pending").await;
    scene.credit_all().await;
    let mut other = scene.test.event(EventState::Ended);
    other.build = BuildId([1; 16]);
    scene.set_event(&other).await;
    let error = refund(&scene.kv, &scene.queue, &scene.test.manifest).await.expect_err("another build");
    assert_eq!(error, RefundError::Guard(crate::books::Refusal::OtherBuild { active: other.build }.answer()));
}

#[tokio::test(start_paused = true)]
async fn books_that_do_not_add_up_are_not_refunded() {
    let scene = credited_scene().await;
    let packet = scene.test.packets[9].packet;
    assert!(scene.kv.tamper(&keyspace::row(packet).key, None), "a credited row is lost");
    refused(&scene, EventState::Ended, "but its accounts show").await;
    let never_funded = Scene { kv: LocalKv::new(3), ..scene };
    refused(&never_funded, EventState::Ended, "accounts show 0.00 yuan left").await;
}

#[tokio::test(start_paused = true)]
async fn a_refund_interrupted_at_any_call_and_repeated_is_exact() {
    let scene = credited_scene().await;
    let healthy = Injector::default();
    scene.refund(healthy.clone(), EventState::Ended).await.expect("refunded");
    for (faults, when) in every_fault(healthy.calls()) {
        let scene = credited_scene().await;
        let _ = scene.refund(faults, EventState::Ended).await;
        assert_eq!(scene.refund_all().await, left(&scene), "{when}");
        assert_eq!(scene.clean_report(&when).await.totals.refunded_fen, left(&scene));
    }
}

#[tokio::test(start_paused = true)]
async fn funding_and_preloading_are_completed_by_the_next_try_and_change_nothing_after() {
    for ((first, when), (second, _)) in every_fault(1).zip(every_fault(1)) {
        let scene = Scene::new().await;
        let kv = LocalKv::with(BOOKS, 3);
        let manifest = &scene.test.manifest;
        let _ = fund(&kv.through(first), manifest).await;
        fund(&kv, manifest).await.expect("funded");
        let (books, _) = accounts(&kv, scene.test.build.tag()).await.expect("readable");
        let escrow = books.iter().filter(|(account, _)| account.kind == AccountKind::Escrow);
        let escrow: i64 = escrow.map(|(_, balance)| balance).sum();
        assert_eq!(escrow as u64, manifest.amount_fen.get(), "{when}");
        let _ = scene.test.preload(&kv.through(second)).await;
        scene.test.preload(&kv).await.expect("healthy again");
        assert_eq!(kv.all(keyspace::INSTANT).len(), scene.test.instant().len(), "{when}");
        let everything = kv.all(b"");
        fund(&kv, manifest).await.expect("funded before");
        scene.test.preload(&kv).await.expect("preloaded before");
        assert_eq!(kv.all(b""), everything);
    }
}

#[tokio::test(start_paused = true)]
async fn an_instant_set_that_is_not_the_plans_is_refused() {
    let scene = Scene::new().await;
    let (packet, _) = scene.test.instant()[0];
    let key = keyspace::instant(packet);
    assert!(scene.kv.tamper(&key.key, Some(&keyspace::fen_value(1))));
    let error = scene.test.preload(&scene.kv).await.expect_err("another amount");
    assert!(error.to_string().contains("another amount"), "{error}");
    assert!(scene.kv.tamper(&key.key, None));
    let invented = keyspace::instant(ticket::id::PacketId { serial: 1 << 40, ..packet });
    scene.kv.overwrite(invented, keyspace::fen_value(5_000));
    let error = scene.test.preload(&scene.kv).await.expect_err("one too many");
    assert!(error.to_string().contains("the manifest says"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_trace_tells_what_became_of_a_packet() {
    let scene = credited_scene().await;
    let second = scene.test.opening(9, 0);
    scene.force(&second);
    scene.drain().await;
    let told = trace(&scene.kv, second.packet).await.expect("told");
    assert_eq!(told.row.as_ref().map(|row| (row.user.0, row.state)), Some((1, RowState::Credited)));
    assert_eq!((told.instant, told.rejections.len()), (Some(second.amount), 1));
    assert_eq!((told.rejections[0].user.0, told.rejections[0].reason.code()), (9, "duplicate"));
    assert!(told.funded_batch);
    assert!(!told.refunded_batch);
    let shown = serde_json::to_value(&told).expect("JSON");
    assert_eq!(shown["rejections"][0]["reason"], "duplicate");
    scene.refund_all().await;
    let unopened = trace(&scene.kv, scene.test.packets[20].packet).await.expect("told");
    assert!(unopened.row.is_none());
    assert!(unopened.refunded_batch);
    assert!(unopened.rejections.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_users_openings_are_explained_wherever_they_are() {
    let scene = credited_scene().await;
    let stolen = scene.test.opening(2, 0);
    let own = scene.test.opening(2, 5);
    scene.force(&stolen);
    // Evidence beside a row does not change what the user is told.
    scene.force(&Opening { index: own.index + 1, ..own });
    scene.drain().await;
    let traced = |packet: usize, waits: bool, dead: Option<&str>| {
        let opening = scene.test.opening(2, packet);
        let body = waits.then(|| Bytes::copy_from_slice(&opening.encode()));
        let dedup_id = crate::open::envelope(opening.user, opening.packet, &opening.proof).dedup_id;
        queue::api::Traced { dedup_id, body, dead: dead.map(str::to_owned), seq: packet as u64 }
    };
    let opened = [
        traced(5, false, None),
        traced(0, false, None),
        traced(20, true, None),
        traced(21, true, Some("poison")),
        traced(22, false, None),
        queue::api::Traced::default(),
    ];
    let (opens, unexplained) = trace_user(&scene.kv, stolen.user, &opened).await.expect("told");
    let found: Vec<_> = opens.iter().map(|open| (open.row.state, open.unsettled.as_deref())).collect();
    let expected = [
        (RowState::Credited, None),
        (RowState::Rejected(Reason::Duplicate), None),
        (RowState::Pending, Some("not settled yet")),
        (RowState::Pending, Some("dead letter: poison")),
    ];
    assert_eq!(found, expected);
    let words = ["is not an open", "left no trace"];
    let told = unexplained.iter().zip(words).filter(|(line, words)| line.contains(*words)).count();
    assert_eq!((told, unexplained.len()), (2, 2), "{unexplained:?}");
}

#[test]
fn a_users_openings_are_listed_by_the_page_newest_first() {
    let packet = |serial| ticket::id::PacketId { build_tag: [1; 4], batch: ticket::id::BatchId(1), serial };
    let opened = [(0, 5), (1, 9), (2, 7)].map(|(serial, seq)| {
        let dedup_id = crate::open::envelope(ticket::id::UserId(7), packet(serial), &[9; 12]).dedup_id;
        queue::api::Traced { dedup_id, seq, ..Default::default() }
    });
    let check = |after: Option<u64>, most, expected: &[u64], has_older| {
        let mut page = opened.to_vec();
        assert_eq!(newest(&mut page, after.map(packet), most), has_older);
        assert_eq!(page.iter().map(|message| message.seq).collect::<Vec<_>>(), expected);
    };
    check(None, 2, &[9, 7], true);
    check(None, 3, &[9, 7, 5], false);
    check(Some(2), 2, &[5], false);
    check(Some(3), 2, &[], false);
}

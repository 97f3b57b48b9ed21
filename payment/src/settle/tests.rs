//! What everybody after the settler relies on: one row, one credit or one explained rejection,
//! whatever fails in between.

mod pace;

use kvsvr::api::ControlOp;
use kvsvr::testing::{Fault, Injector};
use proptest::prelude::*;
use ticket::control::{EventState, file_claims_prefix};
use ticket::id::{KeyId, SlotNo, UserId};
use ticket::keys::KeyList;
use ticket::money::Fen;
use ticket::open::OpenKeyring;
use ticket::opening::Opening;
use ticket::steering::DueShare;
use world::UnixMs;
use world::clock::ManualClock;

use super::*;
use crate::open::decide::EventView;
use crate::row::RowState;
use crate::testing::build::{KEY_COUNT, NOW, TestBuild};
use crate::testing::{Scene, block_on, every_fault, lives};

fn settler_seeing(scene: &Scene, event: ticket::control::EventRecord) -> Settler {
    let view = EventView {
        event,
        limits: Arc::default(),
        confirmed: Duration::ZERO,
        awaits_deposits: false,
        awaits_catch_up: false,
    };
    settler_with_view(scene, view)
}

fn settler_with_view(scene: &Scene, view: EventView) -> Settler {
    let event = tokio::sync::watch::channel(Some(Arc::new(view))).1;
    let keys = tokio::sync::watch::channel(scene.test.all_keys()).1;
    let settler = scene.settler(Injector::default());
    settler.add(EventWatches { event, keys }, scene.test.proofs());
    settler
}

#[tokio::test(start_paused = true)]
async fn large_packets_are_credited_at_once_and_small_ones_wait() {
    let scene = Scene::new().await;
    let openings = [scene.test.opening(1, 0), scene.test.opening(1, 1)];
    scene.enqueue(&openings).await;
    let settler = scene.settler(Injector::default());
    assert_eq!(settler.settle_once().await, Ok((2, 2)));
    let stored = scene.audit(&openings);
    assert_eq!(stored.state(&scene.test, 0), Some(RowState::Credited));
    assert_eq!(stored.state(&scene.test, 1), Some(RowState::Pending));
    let counts = settler.counters().snapshot();
    assert!(counts.contains(&("credited", 1)), "{counts:?}");
    assert!(counts.contains(&("pending", 1)), "{counts:?}");
    let [credited, pending] = openings.map(|opening| opening.amount.get());
    assert_eq!(settler.amounts().snapshot(), [("credited", credited), ("pending", pending)]);
}

#[tokio::test(start_paused = true)]
async fn keys_are_checked_again_at_settlement() {
    let scene = Scene::new().await;
    let openings = [scene.test.opening(1, 0), scene.test.opening(2, 3)];
    scene.enqueue(&openings).await;
    let mut list = KeyList::all(KEY_COUNT);
    list.blacklist.insert(openings[0].key);
    list.whitelist.remove(&openings[1].key);
    scene.set_keys(&list).await;
    let settler = scene.settler_with(Injector::default(), scene.test.keyring(list));
    settler.settle_once().await.expect("settled");
    let stored = scene.audit(&openings);
    assert_eq!(stored.state(&scene.test, 0), Some(RowState::Rejected(Reason::KeyRevoked)));
    assert_eq!(stored.state(&scene.test, 3), Some(RowState::Rejected(Reason::KeyUnlisted)));
}

#[tokio::test(start_paused = true)]
async fn an_opening_waits_in_the_queue_until_an_amendments_deposits_are_booked() {
    let scene = Scene::new().await;
    let openings = scene.enqueue(&[scene.test.opening(1, 1)]).await;
    let event = scene.test.event(ticket::control::EventState::Open);
    let view = EventView {
        event,
        limits: Arc::default(),
        confirmed: Duration::ZERO,
        awaits_deposits: true,
        awaits_catch_up: false,
    };
    assert_eq!(settler_with_view(&scene, view).settle_once().await, Ok((1, 0)));
    scene.drain().await;
    assert_eq!(scene.audit(&openings).state(&scene.test, 1), Some(RowState::Pending));
}

#[tokio::test(start_paused = true)]
async fn an_opening_waits_in_the_queue_until_its_data_key_is_here() {
    let scene = Scene::new().await;
    let openings = scene.enqueue(&[scene.test.opening(1, 1)]).await;
    let locked = OpenKeyring::locked(scene.test.build, KEY_COUNT, KeyList::all(KEY_COUNT));
    let settler = scene.settler_with(Injector::default(), Arc::new(locked));
    assert_eq!(settler.settle_once().await, Ok((1, 0)));
    scene.drain().await;
    assert_eq!(scene.audit(&openings).state(&scene.test, 1), Some(RowState::Pending));
}

#[tokio::test]
async fn openers_are_told_the_amounts_of_packets_that_were_issued_and_of_no_others() {
    let scene = Scene { clock: Arc::new(ManualClock::at(NOW)), ..Scene::new().await };
    let settler = scene.settler_with(Injector::default(), scene.test.all_keys());
    let issued = scene.test.opening(1, 1);
    let forged = Some(TrueAmount::Forged);
    assert_eq!(
        settler.amount_of(&Opening { amount: Fen::new(1), ..issued }),
        Some(TrueAmount::Genuine(issued.amount))
    );
    assert_eq!(settler.amount_of(&scene.test.stolen(77, 1)), forged);
    assert_eq!(settler.amount_of(&scene.test.opening(1, 20)), None, "its slot has not begun");
    assert_eq!(settler.amount_of(&Opening { record: scene.test.opening(1, 2).record, ..issued }), forged);
    let locked = OpenKeyring::locked(scene.test.build, KEY_COUNT, KeyList::all(KEY_COUNT));
    assert_eq!(scene.settler_with(Injector::default(), Arc::new(locked)).amount_of(&issued), None);
}

/// Somebody has all keys of an opener, and the ticket files of the second slot, which has not begun.
#[tokio::test(start_paused = true)]
async fn an_openers_keys_pay_nothing_that_no_node_issued() {
    let scene = Scene { clock: Arc::new(ManualClock::at(NOW)), ..Scene::new().await };
    let stolen: Vec<Opening> = (16..32).map(|packet| scene.test.stolen(77, packet)).collect();
    stolen.iter().for_each(|opening| scene.force(opening));
    scene.drain().await;
    let stored = scene.audit(&stolen);
    assert!(stored.rows.is_empty(), "{:?}", stored.rows);
    assert!(stored.rejections.values().all(|rejection| rejection.reason == Reason::NotIssued));
    scene.clock.advance(Duration::from_secs(1));
    let openings = scene.enqueue(&scene.test.openings(&[(1, 20), (2, 21)])).await;
    scene.drain().await;
    let stored = scene.audit(&openings);
    assert_eq!(stored.state(&scene.test, 20), Some(RowState::Credited));
    assert_eq!(stored.state(&scene.test, 21), Some(RowState::Pending));
}

#[tokio::test(start_paused = true)]
async fn a_stolen_node_key_pays_nothing_that_the_node_had_not_claimed() {
    let scene = Scene::new().await;
    let node = "b1".parse().expect("a node");
    let stolen = scene.test.proven(Opening { node, ..scene.test.opening(77, 1) });
    scene.force(&stolen);
    scene.drain().await;
    let rightful = scene.test.opening(1, 1);
    scene.enqueue(&[rightful]).await;
    scene.drain().await;
    let stored = scene.audit(&[stolen, rightful]);
    assert_eq!(stored.rejections[&(stolen.packet, stolen.user)].reason, Reason::NotClaimed);
}

/// The cluster was restored in its first slot; what was claimed or returned after the snapshot is forgotten.
#[tokio::test(start_paused = true)]
async fn a_restored_cluster_pays_what_any_node_issued_in_a_slot_that_had_begun() {
    let scene = Scene::new().await;
    let openings = [1, 9, 20].map(|packet| scene.test.opening(1 + packet as u64, packet));
    for Opening { slot, file, .. } in [openings[0], openings[2]] {
        let prefix = file_claims_prefix(scene.test.build, slot, file);
        let claim = scene.kv.range(prefix.as_bytes()).await.expect("read").pairs.remove(0);
        scene.kv.txn(Vec::new(), vec![ControlOp::Delete(claim.key)]).await.expect("forgotten");
    }
    let mut event = scene.test.event(EventState::Open);
    event.steering.restored_ms = Some(NOW);
    scene.set_event(&event).await;
    let settler = settler_seeing(&scene, event);

    let node = "b1".parse().expect("a node");
    let passed_on = scene.test.proven(Opening { node, ..openings[1] });
    let early = openings[2];
    [openings[0], passed_on, early].iter().for_each(|opening| scene.force(opening));
    assert_eq!(settler.settle_once().await, Ok((3, 3)));
    let stored = scene.audit(&[openings[0], passed_on, early]);
    assert_eq!([1, 9].map(|packet| stored.state(&scene.test, packet)), [Some(RowState::Pending); 2]);
    assert_eq!(stored.rejections[&(early.packet, early.user)].reason, Reason::NotClaimed);
    let report = scene.report().await;
    assert_eq!((report.totals.mismatches, report.unjournalled.count), (0, 2), "{:?}", report.findings);
    assert_eq!(report.missing_journals.len(), 2, "the processes that issued them are forgotten");
}

#[tokio::test(start_paused = true)]
async fn an_opening_waits_in_the_queue_until_its_slot_has_begun() {
    // The second slot begins at 2000 ms; clocks may differ by 250.
    let clock = Arc::new(ManualClock::at(UnixMs(1_749)));
    let scene = Scene { clock, ..Scene::new().await };
    let openings = scene.enqueue(&scene.test.openings(&[(1, 1), (1, 20)])).await;
    assert_eq!(scene.settler(Injector::default()).settle_once().await, Ok((2, 1)));
    scene.clock.advance(Duration::from_millis(1));
    scene.drain().await;
    assert_eq!(scene.audit(&openings).state(&scene.test, 20), Some(RowState::Credited));
}

#[tokio::test(start_paused = true)]
async fn an_opening_does_not_wait_for_a_slot_that_ran_or_will_not() {
    for state in [EventState::Open, EventState::Closed] {
        let scene = Scene { clock: Arc::new(ManualClock::at(NOW)), ..Scene::new().await };
        let openings = scene.enqueue(&[scene.test.opening(1, 20)]).await;
        let mut event = scene.test.event(state);
        if state == EventState::Open {
            // It was cut short by an outage, and is to run again.
            let slot = openings[0].slot;
            event.steering.due = vec![DueShare { slot, at_ms: NOW, share_ppb: 1 }];
        }
        let settler = settler_seeing(&scene, event);
        assert_eq!(settler.settle_once().await, Ok((1, 1)), "{state:?}");
        assert_eq!(scene.audit(&openings).state(&scene.test, 20), Some(RowState::Credited));
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_claims_turn_nobody_down() {
    let scene = Scene::new().await;
    let openings = scene.enqueue(&[scene.test.opening(1, 1)]).await;
    let prefix = file_claims_prefix(scene.test.build, openings[0].slot, openings[0].file);
    let claim = scene.kv.range(prefix.as_bytes()).await.expect("read").pairs.remove(0);
    scene.kv.put(&claim.key, b"{}").await.expect("written");
    assert_eq!(scene.settler(Injector::default()).settle_once().await, Ok((1, 0)));
    scene.kv.put(&claim.key, &claim.value).await.expect("mended");
    scene.drain().await;
    assert_eq!(scene.audit(&openings).state(&scene.test, 1), Some(RowState::Pending));
}

/// Openings that somebody put into the queue past the opener. Some have the proof of a stolen node key.
fn forgeries(test: &TestBuild) -> [(Opening, Reason); 12] {
    let genuine = test.opening(9, 6);
    let fifth = test.opening(9, 5);
    let mut flipped = genuine;
    let mut other_build = genuine;
    flipped.record.0[20] ^= 1;
    other_build.packet.build_tag[0] ^= 1;
    let record = test.counterfeit(1, fifth.position(), fifth.packet, 160_000);
    let minted = Opening { amount: Fen::new(160_000), record, key: record.key_id(), ..fifth };
    [
        // A proof holds for its user, place and time only.
        (Opening { user: UserId(77), ..genuine }, Reason::NotIssued),
        (Opening { issued_ms: UnixMs(genuine.issued_ms.0 + 1), ..genuine }, Reason::NotIssued),
        (Opening { index: genuine.index + 1, ..genuine }, Reason::NotIssued),
        (Opening { node: "b1".parse().expect("a node"), ..genuine }, Reason::NotIssued),
        (flipped, Reason::NotIssued),
        (test.proven(flipped), Reason::Forged),
        (Opening { amount: Fen::new(777), ..genuine }, Reason::Altered),
        (test.proven(Opening { slot: SlotNo(genuine.slot.0 + 1), ..genuine }), Reason::Forged),
        (test.proven(Opening { index: genuine.index + 1, ..genuine }), Reason::Forged),
        (other_build, Reason::Altered),
        (minted, Reason::NotIssued),
        (test.proven(minted), Reason::Altered),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_forgery_is_turned_down_and_leaves_the_packet_to_its_owner() {
    let test = TestBuild::new();
    for (forged, reason) in forgeries(&test) {
        let scene = Scene::new().await;
        scene.force(&forged);
        scene.drain().await;
        let place = if forged.packet == test.packets[5].packet { 5 } else { 6 };
        let rightful = scene.test.opening(1, place);
        scene.enqueue(&[rightful]).await;
        scene.drain().await;
        let stored = scene.audit(&[rightful, forged]);
        assert_eq!(stored.rejections[&(forged.packet, forged.user)].reason, reason);
        assert!(stored.state(&scene.test, place).is_some_and(RowState::accepted), "{reason:?}");
    }
}

const MIXED: [(u64, usize); 6] = [(1, 0), (1, 1), (2, 2), (2, 5), (3, 6), (3, 10)];

async fn mixed() -> (Scene, Vec<Opening>) {
    let scene = Scene::new().await;
    let openings = scene.enqueue(&scene.test.openings(&MIXED)).await;
    (scene, openings)
}

#[tokio::test(start_paused = true)]
async fn any_fault_at_any_call_leaves_one_row_and_one_credit() {
    let (scene, _) = mixed().await;
    let healthy = Injector::default();
    scene.settler(healthy.clone()).settle_once().await.expect("settled");
    let calls = healthy.calls();
    assert!(5 <= calls, "lease, claims of two files, write and ack at least, not {calls}");
    for (faults, when) in every_fault(calls + 4) {
        let (scene, openings) = mixed().await;
        // Whatever this one says: what counts is what the next one finds.
        let _ = scene.settler(faults).settle_once().await;
        scene.drain().await;
        let stored = scene.audit(&openings);
        assert_eq!((stored.rows.len(), stored.rejections.len()), (MIXED.len(), 0), "{when}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_kv_is_waited_out_before_more_is_leased() {
    let (scene, _) = mixed().await;
    let faults = Injector::with((1..40).map(|call| (call, Fault::Unavailable)));
    let settler = scene.settler(faults.clone());
    settler.run(std::future::ready(())).await;
    assert_eq!(settler.failures(), 1);
    let after_first = faults.calls();
    assert!(matches!(settler.settle_once().await, Err(SettleError::Kv(_))));
    assert_eq!(faults.calls(), after_first + u64::from(PROBES), "probes, no lease");
    scene.drain().await;

    let (scene, _) = mixed().await;
    let settler = scene.settler(Injector::with((1..=after_first + 1).map(|call| (call, Fault::Unavailable))));
    settler.run(std::future::ready(())).await;
    settler.settle_once().await.expect("one data group without a leader does not hold up the others");
}

#[tokio::test(start_paused = true)]
async fn an_outage_makes_no_dead_letters_and_a_broken_row_makes_one() {
    let (scene, openings) = mixed().await;
    for _ in 0..40 {
        // Leased, then the KV does not answer; what the settler says to the queue arrives.
        let faults = Injector::with([(1, Fault::Unavailable)]);
        assert!(scene.settler(faults).settle_once().await.is_err());
        scene.queue.expire();
    }
    assert_eq!(scene.queue.stats().await.expect("stats").dead, 0);
    scene.kv.overwrite(keyspace::row(openings[0].packet), Bytes::from_static(b"no row"));
    for _ in 0..40 {
        scene.settler(Injector::default()).settle_once().await.expect("no faults here");
        scene.queue.expire();
    }
    let stats = scene.queue.stats().await.expect("stats");
    assert_eq!((stats.dead, stats.acked), (1, openings.len() as u64 - 1));
}

#[tokio::test(start_paused = true)]
async fn a_settler_without_the_right_to_settle_blames_no_message_and_rests() {
    let (scene, openings) = mixed().await;
    // The lease, or the write after it and the claims of two files.
    for call in [0, 3].repeat(25) {
        let settler = scene.settler(Injector::with([(call, Fault::Denied)]));
        settler.run(tokio::time::sleep(DENIED_PAUSE / 2)).await;
        assert!(settler.is_denied(), "call {call}");
        assert_eq!(settler.failures(), 1, "call {call}");
        scene.queue.expire();
    }
    let stats = scene.queue.stats().await.expect("stats");
    assert_eq!((stats.dead, stats.acked), (0, 0));
    let settler = scene.settler(Injector::with([(0, Fault::Denied)]));
    settler.run(tokio::time::sleep(DENIED_PAUSE + WAIT)).await;
    assert!(!settler.is_denied(), "it has the right by now");
    scene.audit(&openings);
}

#[tokio::test(start_paused = true)]
async fn a_slow_kv_ends_in_an_answer_before_the_lease_does() {
    let (scene, _) = mixed().await;
    let mut settler = scene.settler(Injector::default());
    settler.kv = Arc::new(scene.kv.through(Injector::slow(Duration::from_secs(20))));
    let begun = tokio::time::Instant::now();
    assert_eq!(settler.settle_once().await, Ok((6, 0)));
    assert!(begun.elapsed() < LEASE);
    assert_eq!(scene.queue.stats().await.expect("stats").in_flight, 0, "all were given back");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn any_run_with_crashes_and_two_settlers_keeps_the_money_right(
        opens in prop::collection::vec((1u64..6, 0usize..32), 1..40),
        forged in prop::collection::vec(0usize..11, 0..4),
        lives in lives(12, 6), revoked in prop::option::of(1u16..=KEY_COUNT),
    ) {
        block_on(check(&opens, &forged, &lives, revoked));
    }
}

/// Two settlers at a time live and die as told; then healthy ones finish.
async fn check(opens: &[(u64, usize)], forged: &[usize], lives: &[Vec<(u64, Fault)>], revoked: Option<u16>) {
    let scene = Scene::new().await;
    let openings = scene.test.openings(opens);
    // Past the deduplication, as if the queue's promise did not hold.
    openings.iter().for_each(|opening| scene.force(opening));
    let forgeries = forgeries(&scene.test);
    forged.iter().for_each(|which| scene.force(&forgeries[*which].0));
    for (number, pair) in lives.chunks(2).enumerate() {
        let mut list = KeyList::all(KEY_COUNT);
        list.blacklist.extend(revoked.filter(|_| number == 1).map(KeyId));
        scene.set_keys(&list).await;
        let keys = scene.test.keyring(list);
        let settlers: Vec<Settler> =
            pair.iter().map(|life| scene.settler_with(Injector::with(life.clone()), keys.clone())).collect();
        futures_util::future::join_all(settlers.iter().map(Settler::settle_once)).await;
        scene.queue.expire();
    }
    scene.drain().await;
    let stored = scene.audit(&openings);
    for row in stored.rows.values() {
        // Under a revoked key genuine and forged cannot be told apart (its records are not looked
        // into), so there a forgery's row may stand; it is rejected and costs nothing.
        let blind = row.state == RowState::Rejected(Reason::KeyRevoked);
        let place = scene.test.packets.iter().position(|of| (of.file, of.index) == (row.file, row.index));
        let genuine = opens.contains(&(row.user.0, place.expect("in the plan")));
        assert!(genuine || blind, "the row of {} came from no opening", row.packet);
    }
    for rejection in stored.rejections.values() {
        use Reason::{Altered, Duplicate, Forged, NotClaimed, NotIssued};
        let expected = [Altered, Duplicate, Forged, NotClaimed, NotIssued];
        assert!(expected.contains(&rejection.reason), "{:?}", rejection.reason);
    }
}

#[tokio::test(start_paused = true)]
async fn a_settler_that_lacks_an_amendment_calls_no_opening_forged() {
    let scene = Scene::new().await;
    scene.set_event(&scene.test.amended_event()).await;
    let openings = scene.enqueue(&[scene.test.opening(1, 1)]).await;
    let without_its_key = OpenKeyring::locked(scene.test.build, 0, KeyList::all(KEY_COUNT));
    let settler = scene.settler_with(Injector::default(), Arc::new(without_its_key));
    assert_eq!(settler.amount_of(&openings[0]), None);
    assert_eq!(settler.settle_once().await, Ok((1, 0)));
    scene.drain().await;
    assert_eq!(scene.audit(&openings).state(&scene.test, 1), Some(RowState::Pending));
}

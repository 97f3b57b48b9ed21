//! Reconcile finds what is wrong, and crediting is exact wherever it is interrupted.

mod amended;
mod explained;
mod journals;
mod one_pass;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use kvsvr::api::{ControlOp, Kv};
use kvsvr::testing::{Fault, Injector, LocalKv};
use proptest::prelude::*;
use ticket::control::{ClaimPlace, EventState, encode, key_list_key};
use ticket::id::{FileNo, KeyId, PacketId, SlotNo, UserId};
use ticket::keys::KeyList;
use ticket::money::Fen;
use ticket::opening::Opening;
use ticket::proof::PROOF_LEN;
use world::UnixMs;

use super::credit::{CreditError, Credited, credit};
use super::plan::Difference;
use super::report::{Finding, Verdict};
use super::{Observer, Sources, Stage, reconcile};
use crate::books::Command;
use crate::bulk;
use crate::keyspace;
use crate::ledger::{Account, AccountKind};
use crate::open::route_of;
use crate::reconcile::report::FindingKind;
use crate::row::{Reason, Row, RowState};
use crate::testing::{Scene, block_on, every_fault, lives};

/// Credited at once, pending, of several users and both batches.
const MIXED: [(u64, usize); 7] = [(1, 0), (1, 1), (2, 5), (2, 6), (3, 9), (4, 17), (5, 31)];

#[tokio::test(start_paused = true)]
async fn an_event_that_only_was_funded_is_all_unissued() {
    let scene = Scene::new().await;
    let report = scene.clean_report("at rest").await;
    assert_eq!(report.totals.unissued_fen, scene.test.manifest.amount_fen.get());
    assert_eq!(report.totals.packets, 32);
    // Without its deposits it is not in order, although nobody opened anything.
    let never_funded = Scene { kv: LocalKv::new(3), ..scene };
    assert_eq!(never_funded.report().await.verdict, Verdict::Mismatched);
}

#[tokio::test(start_paused = true)]
async fn a_sound_event_adds_up_before_and_after_crediting() {
    let (scene, openings) = Scene::settled(&MIXED).await;
    let report = scene.clean_report("at rest").await;
    let totals = report.totals;
    let budget = scene.test.manifest.amount_fen.get();
    assert_eq!(totals.credited_fen + totals.pending_fen + totals.unissued_fen, budget);
    assert!(report.rejections.is_empty(), "{:?}", report.rejections);
    assert!(0 < totals.pending, "{totals:?}");
    assert!(0 < totals.credited, "{totals:?}");

    let fen = Fen::new(totals.pending_fen);
    assert_eq!(scene.credit_all().await, Credited { count: totals.pending, fen, rejected: 0, left: 0 });
    let after = scene.clean_report("at rest").await.totals;
    assert_eq!(after.credited_fen, totals.credited_fen + totals.pending_fen);
    assert_eq!((after.pending, after.pending_fen), (0, 0));
    scene.audit(&openings);
    assert_eq!(scene.credit_all().await, Credited::default());
}

#[tokio::test(start_paused = true)]
async fn a_credit_at_any_moment_of_a_reconcile_causes_no_mismatch() {
    const CALL: Duration = Duration::from_millis(10);
    let (scene, _) = Scene::settled(&MIXED).await;
    let counted = Injector::default();
    reconcile(&scene.sources(counted.clone()), [].into()).await.expect("a report");
    let mut completes = BTreeSet::new();
    for calls in 0..=u32::try_from(counted.calls()).expect("few calls") {
        let (scene, _) = Scene::settled(&MIXED).await;
        let sources = scene.sources(Injector::slow(CALL));
        let follower = async {
            tokio::time::sleep(CALL * calls + CALL / 2).await;
            scene.credit_all().await
        };
        let (report, _) = tokio::join!(reconcile(&sources, [].into()), follower);
        let report = report.expect("a report");
        assert_eq!(report.findings, [], "after {calls} calls");
        completes.insert(report.complete);
    }
    assert_eq!(completes, [false, true].into());
}

/// Has the books take a row, as a settler with no scruples would.
async fn insert(scene: &Scene, row: &Row) {
    let Row { packet, user, amount, slot, file, index, key, node, issued_ms, opened_ms, .. } = *row;
    let at = ticket::record::Position { slot, file, index };
    let record = scene.test.counterfeit(key.0, at, packet, amount.get());
    let proof = [0; PROOF_LEN];
    let opening = Opening {
        packet,
        user,
        name: None,
        amount,
        slot,
        file,
        index,
        key,
        record,
        issued_ms,
        opened_ms,
        node,
        proof,
    };
    scene.settle(&[Command::Settle(opening, None)]).await.expect("a row like any other");
    // The queue has seen a message of it, too.
    scene.queue.force(&route_of(row.packet.build_tag, row.user), b"acked without being settled");
    scene.queue.swallow().await;
}

/// Rows that no plan has, each differing in one way.
fn forged_rows(scene: &Scene) -> [(Row, Difference); 7] {
    let genuine = |packet| Row::of(&scene.test.opening(77, packet), RowState::Pending);
    let invented = PacketId { serial: 1 << 40, ..genuine(3).packet };
    let other_slot = SlotNo(genuine(4).slot.0 + 1);
    let other_key = KeyId(1 + genuine(29).key.0 % 3);
    [
        (Row { amount: Fen::new(999), ..genuine(1) }, Difference::OtherAmount),
        (Row { index: 7, ..genuine(2) }, Difference::OtherPacket),
        (Row { index: 8, ..genuine(2) }, Difference::NoSuchPlace),
        (Row { file: FileNo(4), ..genuine(3) }, Difference::NoSuchPlace),
        (Row { packet: invented, ..genuine(3) }, Difference::OtherPacket),
        (Row { slot: other_slot, ..genuine(4) }, Difference::OtherSlot),
        (Row { key: other_key, ..genuine(29) }, Difference::OtherKey),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_row_that_the_plan_does_not_have_is_found_and_never_paid() {
    for which in 0..7 {
        let (scene, openings) = Scene::settled(&[(1, 0), (2, 6)]).await;
        let (row, expected) = forged_rows(&scene)[which].clone();
        insert(&scene, &row).await;
        let packet = row.packet;
        let user = row.user;
        let fen = row.amount.get();
        let finding = Finding::Row { packet, user, fen, state: "pending", difference: expected };
        let findings = scene.report().await.findings;
        assert!(findings.contains(&finding), "{expected:?} not in {findings:?}");

        let credited = scene.credit_all().await;
        assert_eq!((credited.count, credited.rejected), (1, 1), "{expected:?}");
        let stored = scene.audit(&openings);
        assert_eq!(stored.rows[&row.packet].state, RowState::Rejected(Reason::NotInPlan));
        let after = scene.clean_report(&format!("{expected:?}")).await;
        assert_eq!(after.rejections["not_in_plan"].count, 1);
        let credits: u64 = openings.iter().map(|opening| opening.amount.get()).sum();
        assert_eq!(scene.refund_all().await, scene.test.manifest.amount_fen.get() - credits);
    }
}

/// Settles, and sees to it that rows are turned down: their keys are revoked, or one more row is forged.
async fn unpayable(revoked: bool) -> (Scene, Vec<Opening>, KeyList) {
    let (scene, openings) = Scene::settled(&MIXED).await;
    let mut keys = scene.keys();
    if revoked {
        keys.blacklist.extend(openings.iter().map(|opening| opening.key));
    } else {
        insert(&scene, &forged_rows(&scene)[4].0).await;
    }
    (scene, openings, keys)
}

#[tokio::test(start_paused = true)]
async fn crediting_interrupted_at_any_call_is_finished_to_the_fen() {
    for revoked in [true, false] {
        let (scene, _, keys) = unpayable(revoked).await;
        let healthy = Injector::default();
        scene.credit(healthy.clone(), &keys).await.expect("credited");
        for (faults, when) in every_fault(healthy.calls() + 3) {
            let (scene, openings, keys) = unpayable(revoked).await;
            let before = scene.report().await.totals.credited_fen;
            let opened: u64 = openings.iter().map(|opening| opening.amount.get()).sum();
            let due = if revoked { 0 } else { opened - before };
            let first = scene.credit(faults, &keys).await;
            let between = scene.report().await;
            assert!(between.totals.mismatches == 0 || !revoked, "{when}: {:?}", between.findings);
            let again = scene.credit(Injector::default(), &keys).await.expect("healthy again");
            if let Ok(first) = first {
                assert_eq!(first.fen.get() + again.fen.get(), due, "{when}");
            }
            let after = scene.clean_report(&when).await.totals;
            assert_eq!((after.pending, after.credited_fen), (0, before + due), "{when}");
            scene.audit(&openings);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn when_a_key_is_revoked_its_pending_rows_are_rejected_and_the_others_credited() {
    let (scene, openings) = Scene::settled(&[(1, 1), (2, 6), (3, 9)]).await;
    let mut keys = scene.keys();
    keys.blacklist.insert(openings[0].key);
    scene.credit(Injector::default(), &keys).await.expect("credited");
    let stored = scene.audit(&openings);
    let states: Vec<RowState> = openings.iter().map(|opening| stored.rows[&opening.packet].state).collect();
    // Packets 1 and 9 have the same key.
    let rejected = RowState::Rejected(Reason::KeyRevoked);
    assert_eq!(states, [rejected, RowState::Credited, rejected]);
    assert_eq!(scene.clean_report("at rest").await.totals.pending, 0);
}

/// Changes one stored value and returns what reconcile finds.
async fn damaged(key: &[u8], change: fn(&[u8]) -> Option<Vec<u8>>) -> Vec<Finding> {
    let (scene, _) = Scene::settled(&MIXED).await;
    let (_, value) = scene.kv.all(key).into_iter().next().expect("it is there");
    assert!(scene.kv.tamper(key, change(&value).as_deref()));
    let report = scene.report().await;
    assert!(report.verdict == Verdict::Mismatched);
    report.findings
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_damage_in_the_books_is_found() {
    let scene = Scene::new().await;
    let opening = scene.test.opening(2, 6);
    let tag = scene.test.build.tag();
    let batch = opening.packet.batch;
    let row = keyspace::row(opening.packet).key;
    let rule = |found: &[Finding], of: &str| {
        found.iter().any(|it| matches!(it, Finding::Batch { rule, .. } if *rule == of))
    };
    // Both amounts and balances: eight bytes, big-endian.
    let more = |value: &[u8]| Some((keyspace::parse_balance(value)? + 1).to_be_bytes().to_vec());
    let found = damaged(&row, |_| None).await;
    assert!(rule(&found, "account held"), "{found:?}");
    let found = damaged(&row, |value| Some(value[1..].to_vec())).await;
    assert!(found.iter().any(|it| matches!(it, Finding::Unreadable { .. })), "{found:?}");
    let found = damaged(&keyspace::fund(tag, batch).key, more).await;
    assert!(rule(&found, "the deposit is the budget"), "{found:?}");
    for kind in AccountKind::ALL.into_iter().filter(|kind| *kind != AccountKind::Refunded) {
        let found = damaged(&keyspace::account(Account { tag, batch, kind }), more).await;
        let one_more = |it: &Finding| match it {
            Finding::Batch { expected_fen, found_fen, .. } => *found_fen == expected_fen + 1,
            _ => false,
        };
        assert!(found.iter().any(one_more), "{kind:?}: {found:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn users_with_more_packets_than_were_ever_allowed_are_found() {
    let (scene, _) = Scene::settled(&MIXED).await;
    let most = scene.test.manifest.claims_per_user_max;
    scene.clean_report("user 1 has as many as allowed").await;
    assert_eq!(most, 2);
    // Past the opener, as an insider would.
    scene.force(&scene.test.opening(1, 12));
    scene.drain().await;
    let findings = scene.report().await.findings;
    assert_eq!(findings, [Finding::OverLimit { user: UserId(1), of: "event", most, opened: most + 1 }]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_ticket_file_is_found_and_nothing_is_judged_by_it() {
    let (scene, _) = Scene::settled(&MIXED).await;
    let path = scene.test.manifest.files[1].entry.path_in(scene.test.dir.path());
    let mut bytes = std::fs::read(&path).expect("a file");
    *bytes.last_mut().expect("not empty") ^= 1;
    std::fs::write(&path, bytes).expect("written");
    let report = scene.report().await;
    let found = report.findings;
    let pending = report.totals.pending;
    assert!(found.iter().any(|finding| matches!(finding, Finding::File { file: 1, .. })), "{found:?}");
    let error = scene.credit(Injector::default(), &scene.keys()).await.expect_err("a damaged plan");
    assert!(matches!(&error, CreditError::File(said) if said.starts_with("file 1:")), "{error}");
    assert_eq!(scene.report().await.totals.pending, pending, "nothing was credited by half a plan");
}

#[tokio::test(start_paused = true)]
async fn forged_and_repeated_messages_are_listed_with_their_reasons() {
    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    scene.force(&Opening { amount: Fen::new(777), ..scene.test.opening(2, 2) });
    scene.force(&scene.test.opening(3, 1));
    scene.queue.force(b"junk", b"what is this");
    scene.drain().await;
    let report = scene.clean_report("at rest").await;
    assert_eq!(report.rejections["altered"].count, 1);
    assert_eq!(report.rejections["duplicate"].count, 1);
    assert_eq!(report.unread_messages, 1);
    assert_eq!(report.rejection_list.len(), 2);
    scene.queue.force(b"junk", b"what is this");
    scene.drain().await;
    assert_eq!(scene.clean_report("the same junk again").await.unread_messages, 2);
    crate::purge::write_off(&scene.kv, vec![(0, 99, "never in the queue".into())]).await.expect("kept");
    assert_eq!(scene.report().await.mismatches.get(&FindingKind::Queue), Some(&1));
}

#[tokio::test(start_paused = true)]
async fn openings_that_somebody_took_or_that_name_no_build_of_ours_are_found() {
    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    scene.enqueue(&[scene.test.opening(2, 6)]).await;
    scene.queue.swallow().await;
    // Also while the event goes on.
    scene.enqueue(&[scene.test.opening(3, 9)]).await;
    let report = scene.report().await;
    let is_taken =
        matches!(report.findings[..], [Finding::Queue { least, settled, .. }] if least == settled + 1);
    assert!(is_taken, "{:?}", report.findings);
    assert!(!report.complete, "{:?}", report.findings);

    let (scene, _) = Scene::settled(&[(1, 1)]).await;
    let mut foreign = scene.test.opening(7, 6);
    foreign.packet.build_tag[0] ^= 1;
    scene.force(&foreign);
    scene.drain().await;
    let findings = scene.report().await.findings;
    assert_eq!(findings, [Finding::Foreign { packet: foreign.packet, user: foreign.user }]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn whatever_crashes_the_budget_ends_as_credits_and_refunds(
        opens in prop::collection::vec((1u64..9, 0usize..32), 0..40),
        settlers in lives(12, 4), credits in lives(24, 4), refunds in lives(60, 4),
    ) {
        block_on(check_event(&opens, [settlers, credits, refunds]));
    }
}

/// Everything crashes as told, then everything is finished by healthy processes.
async fn check_event(opens: &[(u64, usize)], [settlers, credits, refunds]: [Vec<Vec<(u64, Fault)>>; 3]) {
    let scene = Scene::new().await;
    let budget = scene.test.manifest.amount_fen.get();
    let openings = scene.enqueue(&scene.test.openings(opens)).await;
    for life in settlers {
        let _ = scene.settler(Injector::with(life)).settle_once().await;
        scene.queue.expire();
    }
    scene.drain().await;
    let settled = scene.clean_report("at rest").await.totals;
    for life in credits {
        let _ = scene.credit(Injector::with(life), &scene.keys()).await;
    }
    scene.credit_all().await;
    for life in refunds {
        let _ = scene.refund(Injector::with(life), EventState::Ended).await;
    }
    let refunded = scene.refund_all().await;
    let totals = scene.clean_report("at rest").await.totals;
    assert_eq!(totals.credited_fen, settled.credited_fen + settled.pending_fen);
    assert_eq!(totals.credited_fen + totals.refunded_fen, budget);
    assert_eq!((totals.pending_fen, totals.unissued_fen, refunded), (0, 0, totals.refunded_fen));
    scene.audit(&openings);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_revoked_while_crediting_runs_credits_nothing_more() {
    // Pending ones, in the first and in the last files: two parts of the plan.
    let (scene, _) = Scene::settled(&[(1, 1), (2, 6), (3, 30), (4, 31)]).await;
    let pending = scene.report().await.totals.pending;
    scene.set_keys(&scene.keys()).await;
    let kv = scene.kv.clone();
    let key = key_list_key(scene.test.build);
    let progress = Observer::new(move |progress| {
        if progress.stage == Stage::Crediting {
            let no_keys = encode(&KeyList::none());
            let mut put = kv.put(key.as_bytes(), &no_keys);
            // In memory a call only yields.
            while put.as_mut().now_or_never().is_none() {}
        }
    });
    let sources = Sources { progress, ..scene.sources(Injector::default()) };
    let credited = credit(&sources, &scene.report().await).await.expect("credited");
    assert_eq!(credited.count + credited.rejected, pending);
    assert!(0 < credited.count, "{credited:?} of {pending}");
    assert!(0 < credited.rejected, "{credited:?} of {pending}");
}

//! What each step of payouts needs, and what it makes of a mandate.

use std::time::Duration;

use admin::config::TREASURY;
use admin::money::payout::{CLOCK_MARGIN, PayoutStep};
use admin::security::accepted::{Accepted, AcceptedFinding};
use admin::security::journal::{End, Outcome};
use kvsvr::testing::LocalKv;
use payment::payout::mandate::{self, Rider, Scope, Terms};
use payment::payout::settings::DAY;
use ticket::control::{EVENT_KEY, EventRecord, EventState, encode};
use ticket::digest::Digest;
use ticket::money::{Fen, Tally};
use ticket::sign::SigningKey;

use super::*;
use crate::payouts::rules::{ONE_RUN_FOR, granted};
use crate::payouts::testing::{
    BUDGET, BUILD, DEADLINE, IDENTITY, finance, mandates_for, release, request, terms,
};

const ADA: Asker<'static> = Asker { name: "ada", certified: "ada" };
const BOB: Asker<'static> = Asker { name: "bob", certified: "bob" };
const THE_TREASURY: Asker<'static> = Asker { name: TREASURY, certified: TREASURY };
const NOW: UnixMs = UnixMs(1_000);
const SOME: Tally = Tally { count: 2, fen: Fen::new(70) };

fn new_mandates(backend: Backend) -> Mandates {
    mandates_for(&Arc::new(LocalKv::new(1)), backend)
}

/// Returns mandates under which ada has a grant to release 1 yuan.
async fn begun(backend: Backend) -> Mandates {
    let mandates = new_mandates(backend);
    take(&mandates, release(terms(backend).sign(&finance()), 100), NOW).await.expect("begun");
    mandates
}

async fn take(mandates: &Mandates, step: PayoutStep, now: UnixMs) -> Result<Mandate> {
    mandates.take(&request(step), ADA, now).await
}

fn import() -> PayoutStep {
    PayoutStep::Import { file: Digest::of(b"result"), paid: SOME, refused: Tally::default() }
}

fn finish(outcome: Outcome) -> PayoutStep {
    let end = End { outcome, message: String::new(), changes: Vec::new() };
    PayoutStep::Finish { scope: Scope::Release, end }
}

#[tokio::test]
async fn a_first_release_that_fails_a_check_creates_no_mandate() {
    let sound = || terms(Backend::Wallet);
    let signed = |terms: Terms| release(terms.sign(&finance()), 100);
    let following = |until| PayoutStep::Release {
        terms: Box::new(sound().sign(&finance())),
        ceiling: BUDGET,
        until_ms: Some(until),
        accept: Default::default(),
    };
    let mandates = new_mandates(Backend::Wallet);
    for (step, expected) in [
        (release(sound().sign(&SigningKey::from_bytes([9; 32])), 100), "finance has not signed"),
        (signed(Terms { build: BuildId([2; 16]), ..sound() }), "finance has not signed"),
        (signed(Terms { event: "other".to_owned(), ..sound() }), "finance has not signed"),
        (signed(terms(Backend::Alipay)), "cluster.toml names wallet"),
        (signed(Terms { deadline_ms: NOW, ..sound() }), "is in the past"),
        (signed(Terms { deadline_ms: NOW.plus(DAY * 82), ..sound() }), "more than 80 days away"),
        (release(sound().sign(&finance()), BUDGET.get() + 1), "exceeds the budget of 9.00 yuan"),
        (following(NOW), "is in the past"),
        (following(UnixMs(u64::MAX)), "more than 366 days away"),
        (PayoutStep::Pause, "have not begun"),
    ] {
        let refusal = take(&mandates, step, NOW).await.expect_err(expected);
        assert!(refusal.message.contains(expected), "{refusal}");
    }
    assert_eq!(mandate::read_all(&*mandates.kv).await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_build_that_was_never_activated_gets_no_mandate() {
    let build = BuildId([2; 16]);
    let step = release(Terms { build, ..terms(Backend::Wallet) }.sign(&finance()), 100);
    let refused =
        new_mandates(Backend::Wallet).take(&PayoutRequest { build, ..request(step) }, ADA, NOW).await;
    assert!(refused.expect_err("not funded").message.contains("never activated"));
}

#[tokio::test]
async fn the_ceiling_only_grows() {
    let mandates = begun(Backend::Wallet).await;
    for (asked, expected) in [(50, 100), (300, 300), (100, 300)] {
        let step = release(terms(Backend::Wallet).sign(&finance()), asked);
        assert_eq!(take(&mandates, step, NOW).await.expect("granted").ceiling, Fen::new(expected));
    }
}

#[tokio::test]
async fn treasurers_pay_or_lapse_nothing_while_a_payer_may_still_send_it() {
    let allowed = async |backend, now| {
        let mandates = begun(backend).await;
        let mut allowed = Vec::new();
        for step in [PayoutStep::Export(SOME), import(), PayoutStep::Lapse(SOME)] {
            allowed.push(take(&mandates, step, now).await.is_ok());
        }
        allowed
    };
    let over = DEADLINE.plus(CLOCK_MARGIN);
    let nearly_over = UnixMs(over.0 - 1);
    assert_eq!(allowed(Backend::Wallet, nearly_over).await, [false, false, false]);
    assert_eq!(allowed(Backend::Wallet, over).await, [true, true, true]);
    assert_eq!(allowed(Backend::File, nearly_over).await, [true, true, false]);
    assert_eq!(allowed(Backend::File, over).await, [true, true, true]);
}

#[tokio::test]
async fn only_a_late_payment_is_imported_while_payers_may_send() {
    let mandates = begun(Backend::Wallet).await;
    let correct = |returned| PayoutStep::Correct {
        file: Digest::of(b"later"),
        paid: SOME,
        refused: returned,
        returned,
        paid_after_all: SOME,
    };
    take(&mandates, correct(SOME), NOW).await.expect_err("it has a return");
    let mandate = take(&mandates, correct(Tally::default()), NOW).await.expect("granted");
    assert_eq!(granted(&mandate, "ada", NOW), [Scope::Release, Scope::LatePayment]);
}

#[tokio::test]
async fn a_pause_stops_exports_also_under_an_earlier_grant_and_lets_results_be_imported() {
    let mandates = begun(Backend::File).await;
    take(&mandates, PayoutStep::Export(SOME), NOW).await.expect("granted");
    take(&mandates, PayoutStep::Pause, NOW).await.expect("paused");
    take(&mandates, PayoutStep::Export(SOME), NOW).await.expect_err("paused");
    let mandate = take(&mandates, import(), NOW).await.expect("granted");
    assert_eq!(granted(&mandate, "ada", NOW), [Scope::Release, Scope::Import]);
}

#[tokio::test]
async fn a_grant_is_its_treasurers_own_and_expires() {
    let mandate = take(&begun(Backend::Wallet).await, finish(Outcome::Failed), NOW).await.expect("noted");
    let end = NOW.plus(ONE_RUN_FOR);
    assert_eq!(granted(&mandate, "ada", UnixMs(end.0 - 1)), [Scope::Release]);
    assert_eq!(granted(&mandate, "ada", end), []);
    assert_eq!(granted(&mandate, "bob", NOW), []);
}

#[tokio::test]
async fn only_the_success_of_its_own_treasurer_ends_a_grant() {
    let mandates = begun(Backend::Wallet).await;
    for (asker, outcome, left) in
        [(BOB, Outcome::Done, 1), (ADA, Outcome::Unknown, 1), (ADA, Outcome::Done, 0)]
    {
        let mandate = mandates.take(&request(finish(outcome)), asker, NOW).await.expect("noted");
        assert_eq!(mandate.grants.len(), left);
    }
}

fn follow(ceiling_fen: u64) -> PayoutRequest {
    request(PayoutStep::Release {
        terms: Box::new(terms(Backend::Wallet).sign(&finance())),
        ceiling: Fen::new(ceiling_fen),
        until_ms: Some(DEADLINE),
        accept: Default::default(),
    })
}

async fn followed() -> Mandates {
    let mandates = new_mandates(Backend::Wallet);
    mandates.take(&follow(100), ADA, NOW).await.expect("granted");
    mandates
}

#[tokio::test]
async fn a_followers_grant_serves_the_treasury_for_the_same_request_only() {
    let mandates = followed().await;
    let needs_approval =
        async |request, asker| mandates.judge(&request, asker, NOW).await.expect("judged").0.is_some();
    assert!(!needs_approval(follow(100), THE_TREASURY).await);
    assert!(needs_approval(follow(200), THE_TREASURY).await);
    assert!(needs_approval(follow(100), BOB).await);
}

#[tokio::test]
async fn one_run_neither_serves_the_treasury_nor_ends_its_following() {
    let mandate = take(&begun(Backend::Wallet).await, finish(Outcome::Failed), NOW).await.expect("noted");
    assert_eq!(granted(&mandate, TREASURY, NOW), []);

    let mandates = followed().await;
    take(&mandates, release(terms(Backend::Wallet).sign(&finance()), 100), NOW).await.expect("granted");
    let mandate = take(&mandates, finish(Outcome::Done), NOW).await.expect("finished");
    assert_eq!(granted(&mandate, TREASURY, NOW), [Scope::Release]);
}

#[tokio::test]
async fn a_followers_grant_ends_with_the_success_of_its_treasurer_or_of_the_treasury() {
    for (asker, left) in [(BOB, 1), (ADA, 0), (THE_TREASURY, 0)] {
        let mandate =
            followed().await.take(&request(finish(Outcome::Done)), asker, NOW).await.expect("noted");
        assert_eq!(mandate.grants.len(), left, "{}", asker.name);
    }
}

#[tokio::test]
async fn revoking_a_person_ends_the_follower_that_she_has_asked_for() {
    let mandates = followed().await;
    let event = EventRecord { build: BUILD, ..crate::event::steer::tests::event(EventState::Open, None) };
    mandates.kv.put(EVENT_KEY.as_bytes(), &encode(&event)).await.expect("written");
    for (revoked, left) in [("bob", vec![Scope::Release]), ("ada", vec![])] {
        crate::approvals::agendas::end_those_of(&*mandates.kv, revoked, NOW).await.expect("ended");
        let mandate = mandate::read(&*mandates.kv, BUILD).await.expect("read").expect("a mandate");
        assert_eq!(granted(&mandate, TREASURY, NOW), left);
    }
}

#[tokio::test]
async fn a_grant_goes_to_the_certificate_and_its_sentence_names_the_person() {
    let mandates = begun(Backend::File).await;
    let asker = Asker { name: "bob", certified: "finance" };
    let mandate = mandates.take(&request(PayoutStep::Export(SOME)), asker, NOW).await.expect("granted");
    assert_eq!(granted(&mandate, "finance", NOW), [Scope::Export]);
    assert!(mandate.grants[1].deed.contains("let bob (certificate finance) export"), "{mandate:?}");
}

#[tokio::test]
async fn a_request_for_an_outdated_revision_changes_nothing() {
    let mandates = begun(Backend::Wallet).await;
    take(&mandates, PayoutStep::Pause, NOW).await.expect("paused");
    let (_, revision) = mandates.judge(&request(PayoutStep::Resume), ADA, NOW).await.expect("judged");
    mandates
        .take(&request(PayoutStep::Pause), BOB, NOW.plus(Duration::from_secs(1)))
        .await
        .expect("paused again");
    let late = PayoutRequest { revision: Some(revision), ..request(PayoutStep::Resume) };
    assert_eq!(mandates.take(&late, ADA, NOW).await.expect_err("outdated").kind, ErrorKind::Conflict);
    assert!(mandate::read(&*mandates.kv, BUILD).await.expect("read").expect("a mandate").paused.is_some());
}

/// A sentence is its deed's identity: rewording it voids the approvals that wait.
#[tokio::test]
async fn the_sentence_of_each_deed_names_all_that_it_allows() {
    let mandates = begun(Backend::Wallet).await;
    let now = DEADLINE.plus(CLOCK_MARGIN);
    let follow = PayoutStep::Release {
        terms: Box::new(terms(Backend::Wallet).sign(&finance())),
        ceiling: BUDGET,
        until_ms: Some(DEADLINE.plus(DAY)),
        accept: Accepted::new(vec![AcceptedFinding { kind: "row".to_owned(), count: Some(1) }], None),
    };
    let file = Digest::of(b"result");
    for (step, what) in [
        (
            follow,
            "credit pending packets and release credits until 1970-01-05 00:00:00 +00:00, up to 9.00 yuan in \
             all, to be paid through wallet by the deadline 1970-01-04 00:00:00 +00:00, in spite of these \
             findings: row 1",
        ),
        (PayoutStep::Export(SOME), "export 0.70 yuan for 2 users as a file to be paid"),
        (
            import(),
            &format!(
                "book 0.70 yuan for 2 users as paid and 0.00 yuan for 0 users as refused, from the file with \
                 digest {file}"
            ),
        ),
        (PayoutStep::Lapse(SOME), "return the unpaid 0.70 yuan for 2 users to the sponsors"),
    ] {
        let (sentence, _) = mandates.judge(&request(step), ADA, now).await.expect("judged");
        assert_eq!(sentence, Some(format!("in event gala (build {BUILD}), let ada {what}")));
    }
}

/// Returns the wallet's terms with a deadline that is so many days later.
fn extended(days: u32) -> Terms {
    let identities = vec![IDENTITY.to_owned()];
    let rider = Rider {
        revision: 1,
        title: "gala".to_owned(),
        identities,
        latest_ms: DEADLINE.plus(DAY * 9),
        after_bank: None,
    };
    Terms { deadline_ms: DEADLINE.plus(DAY * days), rider: Some(rider), ..terms(Backend::Wallet) }
}

fn revise(days: u32) -> PayoutStep {
    PayoutStep::Revise(Box::new(extended(days)))
}

fn adopt(days: u32) -> PayoutStep {
    PayoutStep::Adopt(Box::new(extended(days).sign(&finance())))
}

#[tokio::test]
async fn only_the_approved_revision_is_adopted_and_only_by_its_treasurer() {
    let mandates = begun(Backend::Wallet).await;
    take(&mandates, adopt(1), NOW).await.expect_err("not approved");
    let (sentence, _) = mandates.judge(&request(revise(1)), ADA, NOW).await.expect("judged");
    assert!(sentence.expect("a deed").contains("from 1970-01-04 00:00:00 +00:00 to 1970-01-05"));
    take(&mandates, revise(1), NOW).await.expect("granted");
    take(&mandates, adopt(2), NOW).await.expect_err("another deadline");
    mandates.take(&request(adopt(1)), BOB, NOW).await.expect_err("ada's grant");
    let mandate = take(&mandates, adopt(1), NOW).await.expect("adopted");
    assert_eq!(*mandate.terms(), extended(1));
    assert_eq!(granted(&mandate, "ada", NOW), [Scope::Release]);
}

#[tokio::test]
async fn the_deadline_is_never_moved_and_relied_on_at_once() {
    let over = DEADLINE.plus(CLOCK_MARGIN);
    for step in [PayoutStep::Export(SOME), import(), PayoutStep::Lapse(SOME)] {
        for [first, second] in [[step.clone(), revise(1)], [revise(1), step]] {
            let mandates = begun(Backend::Wallet).await;
            take(&mandates, first, over).await.expect("granted");
            let refusal = mandates.take(&request(second), BOB, over).await.expect_err("they overlap");
            assert!(refusal.message.contains("another step is not finished"), "{refusal}");
        }
    }
}

#[tokio::test]
async fn a_first_release_pins_no_other_wallet_than_the_nodes() {
    let mandates = new_mandates(Backend::Wallet);
    let rider = extended(0).rider.map(|rider| Rider { identities: vec!["stale".to_owned()], ..rider });
    let stale = Terms { rider, ..extended(0) }.sign(&finance());
    let refusal = take(&mandates, release(stale, 100), NOW).await.expect_err("another wallet");
    assert!(refusal.message.contains("the terms name wallet (stale)"), "{refusal}");
}

#[tokio::test]
async fn nothing_lapses_while_a_packet_can_be_opened() {
    let over = DEADLINE.plus(CLOCK_MARGIN);
    for (state, opens_until, may_lapse) in [
        (EventState::Open, None, false),
        (EventState::Paused, None, false),
        (EventState::Closed, Some(over), false),
        (EventState::Closed, Some(DEADLINE), true),
        (EventState::Ended, None, true),
    ] {
        let mandates = begun(Backend::Wallet).await;
        let running = crate::event::steer::tests::event(state, opens_until.map(|until| until.0));
        let event = EventRecord { build: BUILD, open_grace_ms: over.0, ..running };
        mandates.kv.put(EVENT_KEY.as_bytes(), &encode(&event)).await.expect("written");
        assert_eq!(take(&mandates, PayoutStep::Lapse(SOME), over).await.is_ok(), may_lapse, "{state:?}");
    }
}

async fn begun_with_store() -> Mandates {
    Mandates { has_store: true, ..begun(Backend::File).await }
}

fn logged(step: PayoutStep) -> PayoutRequest {
    PayoutRequest { is_logged: true, ..request(step) }
}

#[tokio::test]
async fn a_machine_that_lacks_the_store_gets_no_grant_and_adopts_no_terms() {
    let mandates = begun_with_store().await;
    let more = release(terms(Backend::File).sign(&finance()), 200);
    for step in [more, PayoutStep::Export(SOME), import(), PayoutStep::Lapse(SOME), revise(1), adopt(1)] {
        let refusal = take(&mandates, step, NOW).await.expect_err("not logged");
        assert_eq!(refusal.kind, ErrorKind::Refused);
        assert!(refusal.message.contains("secrets/backup.key"), "{refusal}");
    }
    mandates.take(&logged(PayoutStep::Export(SOME)), ADA, NOW).await.expect("logged");
}

#[tokio::test]
async fn a_machine_that_lacks_the_store_can_pause_resume_and_finish() {
    let mandates = begun_with_store().await;
    for step in [PayoutStep::Pause, PayoutStep::Resume, finish(Outcome::Done)] {
        take(&mandates, step, NOW).await.expect("it needs no log");
    }
}

#[tokio::test]
async fn a_release_cannot_replace_the_terms_and_is_told_to_reread_them() {
    let mandates = begun_with_store().await;
    let later = Terms { deadline_ms: DEADLINE.plus(DAY), ..terms(Backend::File) };
    let late = logged(release(later.sign(&finance()), 100));
    let refusal = mandates.take(&late, BOB, NOW).await.expect_err("ada was first");
    assert_eq!(refusal.reason(), Some(&admin::error::Reason::Contended));
    let mandate = mandate::read(&*mandates.kv, BUILD).await.expect("read").expect("a mandate");
    assert_eq!(*mandate.terms(), terms(Backend::File));
}

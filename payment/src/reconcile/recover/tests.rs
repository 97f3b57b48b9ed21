//! A lost cluster has released and paid. A second one, with empty books, catches up from its directory.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use kvsvr::testing::Injector;
use queue::api::{Enqueued, Queue};
use ticket::id::{SlotNo, UserId};
use ticket::keys::KeyList;
use ticket::money::Fen;
use ticket::opening::Opening;
use ticket::sign::SigningKey;
use ticket::user::Login;
use world::UnixMs;

use super::*;
use crate::limits::Limits;
use crate::payout::command::{Conclusion, PurseCommand};
use crate::payout::log::PayoutLog;
use crate::payout::purse::{Order, OrderState, Purse};
use crate::payout::releaser::Releaser;
use crate::payout::{settings, store};
use crate::reconcile::statement::StatedPayments;
use crate::restored::Restored;
use crate::row::{Row, RowState};
use crate::testing::Scene;

/// Packets of the first slot, which had begun at the restore, and one of the second.
const FIRST: usize = 1;
const SECOND: usize = 6;
const THIRD: usize = 9;
const LATER: usize = 20;
const SAVED: UnixMs = UnixMs(1_200);
const RESTORED: UnixMs = UnixMs(1_900);

fn key() -> SigningKey {
    SigningKey::from_bytes([9; 32])
}

fn login(user: u64) -> Login {
    UserId(user).into()
}

struct Fixture {
    lost: Scene,
    /// Its directory is the one that both clusters' treasurer uses.
    new: Scene,
    back_end: BTreeMap<(Login, u16), OrderAnswer>,
    /// Users about whom the back end says nothing.
    silent: BTreeSet<Login>,
    stated: StatedPayments,
    is_past_deadline: bool,
    accept_loss: bool,
    /// True after a run that got no answer about some users.
    is_repeat: bool,
}

#[async_trait]
impl Nodes for Fixture {
    async fn enqueue(&self, openings: &[Opening]) -> Result<(), String> {
        let limits = Limits::of(&self.new.test.manifest);
        let messages = openings.iter().map(|opening| counted_message(opening, &limits)).collect();
        self.new.queue.enqueue(messages).await;
        self.new.drain().await;
        Ok(())
    }

    async fn ask(&self, questions: &[OrderQuestion]) -> Result<Vec<OrderAnswer>, String> {
        let answer = |it: &OrderQuestion| match self.silent.contains(&it.user_id) {
            true => OrderAnswer::Unknown("status 500".to_owned()),
            false => self.back_end.get(&(it.user_id, it.number)).cloned().unwrap_or(OrderAnswer::Absent),
        };
        Ok(questions.iter().map(answer).collect())
    }
}

impl Fixture {
    /// Creates clusters whose directory has journalled these wins.
    async fn new(wins: &[(u64, usize)]) -> Fixture {
        let new = Scene { restored_ms: Some(RESTORED), ..Scene::new().await };
        new.journal(("a1", 1), wins).await;
        Fixture {
            lost: Scene::new().await,
            new,
            back_end: BTreeMap::new(),
            silent: BTreeSet::new(),
            stated: StatedPayments::new(),
            is_past_deadline: false,
            accept_loss: false,
            is_repeat: false,
        }
    }

    /// Does the same for wins that the lost cluster has released.
    async fn released(wins: &[(u64, usize)]) -> Fixture {
        let fixture = Box::pin(Fixture::new(wins)).await;
        release(&fixture.lost, &fixture.releaser().keeping(fixture.log()), wins).await;
        fixture
    }

    fn log(&self) -> PayoutLog {
        PayoutLog::of(crate::testing::records_in(self.new.test.dir.path()))
    }

    fn releaser(&self) -> Releaser {
        Releaser::new(&self.new.test.manifest, key(), self.new.test.manifest.amount_fen).ignoring_limits()
    }

    fn worth(&self, packets: &[usize]) -> Fen {
        Fen::new(packets.iter().map(|packet| self.new.test.packets[*packet].amount.get()).sum())
    }

    fn pay(&mut self, user: u64, number: u16, packets: &[usize]) {
        let amount = self.worth(packets);
        self.back_end.insert((login(user), number), OrderAnswer::Paid(amount));
    }

    async fn survey(&self) -> Result<LogSurvey, RecoverError> {
        let sources = self.new.sources(Injector::default());
        Evidence::open(&sources, key().verifying_key())?.survey().await
    }

    async fn catch_up(&self) -> Result<Recovered, RecoverError> {
        let restored = Restored {
            format: 1,
            build: self.new.test.build,
            event: "gala".to_owned(),
            saved_ms: SAVED,
            restored_ms: RESTORED,
            took_opens: true,
            caught_up_ms: self.is_repeat.then_some(RESTORED),
            is_plan_in_doubt: false,
            unanswered_since_ms: self.is_repeat.then_some(RESTORED),
            may_lack_bank_files: false,
            paused: None,
        };
        let parts = ReplayParts {
            nodes: self,
            releaser: self.releaser().keeping(self.log()),
            restored: &restored,
            slots: [SlotNo(0)].into(),
            inquiry: Some(Inquiry {
                limits: settings::Limits::WALLET,
                is_past_deadline: self.is_past_deadline,
                bank_until_ms: None,
            }),
            stated: &self.stated,
            accept_loss: self.accept_loss,
        };
        let sources = self.new.sources(Injector::default());
        let mut evidence = Evidence::open(&sources, key().verifying_key())?;
        // A catch-up surveys first, and the replay skips what that has found in the books.
        evidence.survey().await?;
        evidence.each_win(&mut |_| {}).await?;
        Replay::run(&mut evidence, &parts).await
    }

    async fn purse(&self, user: u64) -> Purse {
        purse(&self.new, user).await.expect("a purse")
    }
}

async fn purse(scene: &Scene, user: u64) -> Option<Purse> {
    store::purse(&scene.kv, scene.test.build, &login(user)).await.expect("readable")
}

async fn release(scene: &Scene, releaser: &Releaser, wins: &[(u64, usize)]) {
    let rows: Vec<Row> = scene.test.openings(wins).iter().map(|it| Row::of(it, RowState::Credited)).collect();
    let prepared = releaser.prepare(&scene.kv, &rows).await.expect("prepared");
    prepared.commit(&scene.kv).await.expect("released");
}

#[tokio::test(start_paused = true)]
async fn released_packets_are_booked_once_with_their_payments_and_are_not_refunded() {
    let mut fixture = Fixture::released(&[(1, FIRST), (2, SECOND)]).await;
    fixture.back_end.insert((login(1), 0), OrderAnswer::Refused);
    fixture.pay(1, 1, &[FIRST]);
    let both = fixture.worth(&[FIRST, SECOND]);
    assert_eq!(fixture.catch_up().await.expect("caught up").released.fen, both);
    assert_eq!(fixture.catch_up().await.expect("repeated"), Recovered::default());
    assert_eq!(fixture.purse(1).await.sums().paid, fixture.worth(&[FIRST]));
    assert_eq!(fixture.purse(2).await.sums().owed, fixture.worth(&[SECOND]));
    assert_eq!(fixture.new.clean_report("afterwards").await.totals.credited_fen, both.get());
    assert_eq!(fixture.new.refund_all().await, fixture.new.test.manifest.amount_fen.get() - both.get());
}

#[tokio::test(start_paused = true)]
async fn the_queue_recognises_a_users_repeat_of_a_recovered_open() {
    let fixture = Fixture::released(&[(1, FIRST)]).await;
    fixture.catch_up().await.expect("caught up");
    let repeat = crate::open::message(&fixture.new.test.opening(1, FIRST), &Limits::default());
    let answers = fixture.new.queue.enqueue(vec![repeat]).await;
    assert!(matches!(answers[..], [Ok(Enqueued::Duplicate { .. })]), "{answers:?}");
}

#[tokio::test(start_paused = true)]
async fn a_packet_that_passed_to_another_node_after_the_snapshot_is_recovered() {
    let fixture = Fixture::new(&[]).await;
    let opening = Opening { node: "b1".parse().expect("a node"), ..fixture.new.test.opening(1, FIRST) };
    let releaser = fixture.releaser().keeping(fixture.log());
    releaser.prepare(&fixture.lost.kv, &[Row::of(&opening, RowState::Credited)]).await.expect("logged");
    assert_eq!(fixture.catch_up().await.expect("caught up").released.fen, opening.amount);
}

#[tokio::test(start_paused = true)]
async fn exported_orders_and_lapses_come_back_from_the_log() {
    let fixture = Fixture::released(&[(1, FIRST), (2, SECOND)]).await;
    let amount = fixture.worth(&[FIRST]);
    let order = Order { amount, by_file: true, made_ms: SAVED, state: OrderState::Open, concluded_ms: None };
    let exported = Purse { orders: vec![order], ..purse(&fixture.lost, 1).await.expect("a purse") };
    let lapsed =
        Purse { lapsed: fixture.worth(&[SECOND]), ..purse(&fixture.lost, 2).await.expect("a purse") };
    fixture.log().keep_purses(&[exported, lapsed]).await.expect("logged");
    fixture.catch_up().await.expect("caught up");
    assert_eq!(fixture.purse(1).await.orders, [order]);
    assert_eq!(fixture.purse(2).await.lapsed, fixture.worth(&[SECOND]));
    assert!(!fixture.survey().await.expect("readable").has_newer_orders);
}

#[tokio::test(start_paused = true)]
async fn without_a_log_the_journals_name_exactly_the_packets_that_were_paid() {
    let mut fixture = Fixture::new(&[(1, FIRST), (1, SECOND), (2, THIRD)]).await;
    fixture.pay(1, 0, &[SECOND]);
    fixture.catch_up().await.expect("caught up");
    let sums = fixture.purse(1).await.sums();
    assert_eq!(sums.released, fixture.worth(&[SECOND]));
    assert_eq!(sums.paid, sums.released);
    assert_eq!(purse(&fixture.new, 2).await, None);
    fixture.new.clean_report("afterwards").await;
}

#[tokio::test(start_paused = true)]
async fn a_payment_for_an_unknown_packet_counts_against_that_packet_and_no_later_one() {
    let mut fixture = Fixture::released(&[(1, FIRST)]).await;
    fixture.pay(1, 0, &[FIRST, SECOND]);
    let unknown = fixture.worth(&[SECOND]);
    assert_eq!(fixture.catch_up().await.expect("asked").unexplained, BTreeMap::from([(login(1), unknown)]));
    release(&fixture.new, &fixture.releaser(), &[(1, LATER)]).await;

    fixture.accept_loss = true;
    assert!(fixture.catch_up().await.expect("written off").unexplained.is_empty());
    let written_off = fixture.purse(1).await;
    assert!(written_off.is_signed_by(&key().verifying_key()));
    assert_eq!(written_off.written_off(), unknown);
    let mut returned = written_off.clone();
    returned.orders[0].state = OrderState::Refused;
    assert_eq!(returned.written_off(), Fen::ZERO, "the payment has come back");
    assert_eq!(written_off.sums().owed, fixture.worth(&[LATER]));

    release(&fixture.new, &fixture.releaser(), &[(1, SECOND)]).await;
    let reopened = fixture.purse(1).await;
    assert_eq!(reopened.unbacked(), Fen::ZERO);
    assert_eq!(reopened.sums().owed, fixture.worth(&[LATER]));
}

#[tokio::test(start_paused = true)]
async fn silence_about_one_payee_leaves_an_open_order_but_a_silent_back_end_stops_all() {
    let mut fixture = Fixture::released(&[(1, FIRST), (2, SECOND)]).await;
    fixture.silent = [0, 1, 2].map(login).into();
    assert!(matches!(fixture.catch_up().await, Err(RecoverError::BackEndDown(_))));
    fixture.silent = [login(1)].into();
    fixture.is_past_deadline = true;
    assert!(matches!(fixture.catch_up().await, Err(RecoverError::Unanswered { count: 1, .. })));
    fixture.is_past_deadline = false;
    fixture.catch_up().await.expect("caught up");
    assert_eq!(fixture.purse(1).await.sums().sending, fixture.worth(&[FIRST]));
    assert_eq!(fixture.purse(2).await.sums().owed, fixture.worth(&[SECOND]));
}

#[tokio::test(start_paused = true)]
async fn a_log_shows_that_another_directory_has_released_before_it() {
    let fixture = Fixture::new(&[]).await;
    let other = PayoutLog::of(crate::testing::records_in(fixture.lost.test.dir.path()));
    release(&fixture.lost, &fixture.releaser().keeping(other.clone()), &[(1, FIRST)]).await;
    release(&fixture.lost, &fixture.releaser().keeping(fixture.log()), &[(2, SECOND)]).await;
    assert_eq!(fixture.survey().await.expect("readable").unlogged, fixture.worth(&[FIRST]));
    fixture.log().merge(&other).await.expect("merged");
    assert_eq!(fixture.survey().await.expect("readable").unlogged, Fen::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_finance_has_not_signed_books_nothing() {
    let fixture = Fixture::new(&[]).await;
    let other = Releaser::new(&fixture.new.test.manifest, SigningKey::from_bytes([1; 32]), Fen::MAX);
    release(&fixture.lost, &other.keeping(fixture.log()), &[(1, FIRST)]).await;
    assert!(matches!(fixture.catch_up().await, Err(RecoverError::Log(_))));
    assert_eq!(purse(&fixture.new, 1).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_released_packet_under_a_revoked_key_waits_instead_of_being_rejected() {
    let fixture = Fixture::released(&[(1, FIRST)]).await;
    fixture.new.set_keys(&KeyList::none()).await;
    assert!(matches!(fixture.catch_up().await, Err(RecoverError::Revoked(_))));
    fixture.new.set_keys(&fixture.new.keys()).await;
    assert_eq!(fixture.catch_up().await.expect("caught up").released.count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_banks_results_are_booked_without_a_log_unless_an_earlier_one_is_missing() {
    let mut fixture = Fixture::new(&[(1, FIRST)]).await;
    fixture.is_past_deadline = true;
    let amount = fixture.worth(&[FIRST]);
    fixture.stated.insert(login(1), [(1, amount)].into());
    assert!(matches!(fixture.catch_up().await, Err(RecoverError::NotStated(id)) if id.number == 0));
    fixture.stated.insert(login(1), [(0, Fen::ZERO), (1, amount)].into());
    fixture.catch_up().await.expect("caught up");
    assert_eq!(fixture.purse(1).await.sums().paid, amount);
}

/// Returns a fixture past the deadline, whose first run got no answer about a user with three packets.
async fn unanswered() -> Fixture {
    let mut fixture = Fixture::released(&[(1, FIRST), (1, SECOND), (1, THIRD)]).await;
    fixture.silent = [login(1)].into();
    assert!(fixture.catch_up().await.expect("caught up").has_unanswered);
    fixture.is_repeat = true;
    fixture.is_past_deadline = true;
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_repeat_finds_the_payments_behind_an_unanswered_order() {
    let mut fixture = Box::pin(unanswered()).await;
    let id = fixture.purse(1).await.id().order(0);
    let conclusion = Conclusion::Paid(fixture.worth(&[FIRST]));
    let by_payer = PurseCommand::Conclude { id, conclusion, at: RESTORED.plus(settings::DAY) };
    store::execute(&fixture.new.kv, &[by_payer]).await.remove(0).expect("concluded");
    fixture.silent.clear();
    fixture.pay(1, 1, &[SECOND]);
    assert_eq!(fixture.catch_up().await.expect("repeated"), Recovered::default());
    assert_eq!(fixture.purse(1).await.sums().owed, fixture.worth(&[THIRD]));
}

#[tokio::test(start_paused = true)]
async fn a_statement_answers_for_a_silent_back_end_once_treasurers_accept_it_as_complete() {
    let mut fixture = Box::pin(unanswered()).await;
    let results = [(0, fixture.worth(&[FIRST])), (1, fixture.worth(&[SECOND]))];
    fixture.stated.insert(login(1), results.into());
    assert!(matches!(fixture.catch_up().await, Err(RecoverError::Unanswered { .. })));
    fixture.accept_loss = true;
    assert_eq!(fixture.catch_up().await.expect("repeated"), Recovered::default());
    let sums = fixture.purse(1).await.sums();
    assert_eq!(sums.paid, fixture.worth(&[FIRST, SECOND]));
    assert_eq!(sums.owed, fixture.worth(&[THIRD]));
}

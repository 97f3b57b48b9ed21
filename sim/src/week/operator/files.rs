//! The treasurers' steps that change purses: files for the bank, its answers, closing orders, and the lapse.
//!
//! Not here: the formats of files. Lines and answers stay in memory.

use std::time::Duration;

use admin::error::{ErrorKind, OpError, Result};
use admin::money::payout::unpaid;
use payment::payout::file::export::Listed;
use payment::payout::file::import::{Entry, LATE_REQUESTS_WITHIN};
use payment::payout::id::OrderId;
use payment::payout::purse::{OrderState, Purse};
use payment::payout::settings::Backend;
use rand::RngExt;
use rand::seq::IteratorRandom;
use ticket::digest::Digest;
use ticket::money::Fen;
use treasurer::payout::import::BankResults;
use treasurer::payout::session::{PayoutSession, orders, users};
use world::UnixMs;

use super::{Done, HOUR, Operator, Phase, REASON, skip_to};
use crate::env::time;
use crate::history::week::PaidBy;
use crate::week::outside::{CAP, now};

/// Time in which payers ask about their open orders.
const ASKED_WITHIN: Duration = Duration::from_secs(1);

pub struct BankAnswer {
    /// The place of an entry is its id.
    entries: Vec<Entry<OrderId>>,
    /// True if it changes an earlier answer.
    pub is_correction: bool,
}

fn entry(id: OrderId, state: OrderState, amount: Fen) -> Entry<OrderId> {
    Entry {
        id,
        state,
        amount: Some(amount),
        payee: None,
        paid_ms: Some(now()),
        reason: String::new(),
        place: id,
    }
}

/// Returns the last order of a purse, if the bank has refused it and its money is still owed.
fn refused_by_bank(purse: &Purse) -> Option<(OrderId, Fen)> {
    let order = purse.orders.last().filter(|order| order.by_file && order.state == OrderState::Refused)?;
    (purse.sums().owed >= order.amount).then(|| (purse.id().order(purse.next_number() - 1), order.amount))
}

/// Lets time pass until no request of a payer can arrive any more.
async fn pass(deadline: UnixMs) {
    skip_to(deadline.plus(LATE_REQUESTS_WITHIN + HOUR)).await;
    tokio::time::sleep(ASKED_WITHIN).await;
}

impl Operator {
    /// Runs a command about an event's purses. Returns the default if nothing was released.
    pub(super) async fn in_session<T: Default>(
        &self,
        number: usize,
        step: impl AsyncFn(&PayoutSession<'_>) -> Result<T>,
    ) -> Result<T> {
        if self.mandate(number).await?.is_none() {
            return Ok(T::default());
        }
        let dir = self.dir(number);
        let treasurer = self.treasurer(dir)?;
        self.command(async |connected| {
            step(&PayoutSession::open(connected, &treasurer, dir, REASON).await?).await
        })
        .await
    }

    /// Has the bank carry out the lines of a file, and keeps its answer.
    pub(super) fn give_to_bank(&mut self, number: usize, lines: &[Listed]) -> Option<String> {
        let answer = |line: &Listed| entry(line.id, self.outside().pay_line(line), line.amount);
        let entries: Vec<Entry<OrderId>> = lines.iter().map(answer).collect();
        if entries.is_empty() {
            return None;
        }
        let words = format!("{} orders of event {number}", entries.len());
        self.events[number].answers.push(BankAnswer { entries, is_correction: false });
        Some(words)
    }

    pub(super) async fn import(&mut self, number: usize) -> Done {
        let mut words = Vec::new();
        while let Some(answer) = self.events[number].answers.first() {
            words.extend(self.book(number, answer).await?);
            self.events[number].answers.remove(0);
        }
        Ok((!words.is_empty()).then(|| words.join("; ")))
    }

    async fn book(&self, number: usize, answer: &BankAnswer) -> Result<Vec<String>> {
        let digest = Digest::of(format!("{:?}", answer.entries).as_bytes());
        let results = BankResults { digest, entries: answer.entries.clone(), has_unreadable_rows: false };
        self.in_session(number, async |session| {
            let planned = match answer.is_correction {
                true => session.plan_correction(&results).await?,
                false => session.plan_import(&results).await?,
            };
            let plan = planned.map_err(|problems| {
                let said =
                    problems.iter().map(|(entry, problem)| problem.describe(entry, |at| session.time(at)));
                OpError::new(ErrorKind::Refused, said.collect::<Vec<String>>().join("\n"))
            })?;
            session.import(&plan).await?;
            Ok(plan.describe())
        })
        .await
    }

    pub(super) fn return_payment(&mut self, number: usize) -> Option<String> {
        let tag = self.dir(number).manifest.build.tag();
        let mut outside = self.shared.outside.lock();
        let payments = outside.history.payments.iter_mut().filter(|paid| paid.by != PaidBy::Hand);
        let kept = payments.filter(|paid| paid.id.purse.tag == tag && !paid.is_returned);
        let payment = kept.choose(&mut self.chance)?;
        payment.is_returned = true;
        let entries = vec![entry(payment.id, OrderState::Refused, Fen::new(payment.fen))];
        self.events[number].answers.push(BankAnswer { entries, is_correction: true });
        Some(format!("{} fen of user {}", payment.fen, payment.payee))
    }

    /// Has the bank pay a refused order, and books that before another export could repeat its money.
    pub(super) async fn pay_late(&self, number: usize) -> Done {
        for purse in self.purses(number).await? {
            let was_never_paid =
                |(id, _): &(OrderId, Fen)| self.outside().look_up(PaidBy::Bank, *id).is_none();
            let Some((id, amount)) = refused_by_bank(&purse).filter(was_never_paid) else { continue };
            self.outside().pay(PaidBy::Bank, id, purse.release.login, amount);
            let answer =
                BankAnswer { entries: vec![entry(id, OrderState::Paid, amount)], is_correction: true };
            return Ok(Some(self.book(number, &answer).await?.join("; ")));
        }
        Ok(None)
    }

    pub(super) async fn lapse(&self, number: usize) -> Done {
        let lapsed = self
            .in_session(number, async |session| session.lapse(&session.plan_lapse().await?).await)
            .await?;
        // A killed attempt may have done the work.
        let (held, _) = self.held_and_free(number);
        self.seen(number).cash.held_at_lapse.extend(held);
        if lapsed.count == 0 {
            return Ok(None);
        }
        self.seen(number).first_lapse_ms.get_or_insert(time::elapsed_ms());
        Ok(Some(users(lapsed)))
    }

    pub(super) async fn close_orders(&self, number: usize) -> Done {
        let closed = self
            .in_session(number, async |session| session.close(&session.plan_close(Some(CAP)).await?).await)
            .await?;
        Ok((closed.count > 0).then(|| orders(closed)))
    }

    pub(super) async fn pass_next_deadline(&self) -> Done {
        for number in self.before(Phase::Finished) {
            let deadline = self.mandate(number).await?.map(|mandate| mandate.terms().deadline_ms);
            if let Some(deadline) = deadline.filter(|deadline| now() < deadline.plus(LATE_REQUESTS_WITHIN)) {
                pass(deadline).await;
                return Ok(Some(format!("event {number}")));
            }
        }
        Ok(None)
    }

    /// Pays by file what payers have left, or lets it lapse. Fails if a purse is stuck for good.
    pub(super) async fn settle_rest(&mut self, number: usize) -> Result<()> {
        let Some(mandate) = self.mandate(number).await? else { return Ok(()) };
        if self.unsettled(number).await?.is_empty() && self.events[number].answers.is_empty() {
            return Ok(());
        }
        pass(mandate.terms().deadline_ms).await;
        self.close_orders(number).await?;
        // A hasty treasurer takes a waiting order for a refused one. The import must not go along with that.
        let hasty = self.book_open_orders(number).await;
        self.outside().decide();
        if hasty.is_err() {
            self.book_open_orders(number).await?;
        }
        self.catch_up_unanswered(number).await?;
        self.import(number).await?;
        if mandate.terms().backend == Backend::File || self.chance.random_ratio(1, 2) {
            self.book_unfiled_orders(number, |_| true).await?;
            self.export(number).await?;
            self.import(number).await?;
        }
        self.book_unfiled_orders(number, |_| true).await?;
        self.lapse(number).await?;
        let Some(stuck) = self.unsettled(number).await?.pop() else { return Ok(()) };
        let message = format!("no command settles this purse: {}", serde_json::json!(stuck));
        Err(OpError::new(ErrorKind::InvariantBroken, message))
    }

    pub(super) async fn unsettled(&self, number: usize) -> Result<Vec<Purse>> {
        let mut purses = self.purses(number).await?;
        purses.retain(|purse| !unpaid(&purse.sums()).is_zero());
        Ok(purses)
    }

    /// Books as refused the orders of some purses that no file has taken to the bank.
    pub(super) async fn book_unfiled_orders(
        &self,
        number: usize,
        is_chosen: fn(&Purse) -> bool,
    ) -> Result<()> {
        let purses = self.purses(number).await?;
        let open = purses.iter().filter(|purse| is_chosen(purse)).filter_map(Purse::open_order);
        let unfiled = open.filter(|(id, order)| order.by_file && !self.outside().filed.contains(id));
        let entries = unfiled.map(|(id, order)| entry(id, OrderState::Refused, order.amount)).collect();
        self.book(number, &BankAnswer { entries, is_correction: false }).await.map(drop)
    }

    /// Looks up at the wallet the orders that payers have left open, and imports the results.
    pub(super) async fn book_open_orders(&self, number: usize) -> Result<()> {
        let purses = self.purses(number).await?;
        let open = purses.iter().filter_map(Purse::open_order).filter(|(_, order)| !order.by_file);
        let entries = open.map(|(id, order)| match self.outside().look_up(PaidBy::Wallet, id) {
            Some(paid) => entry(id, OrderState::Paid, paid),
            None => entry(id, OrderState::Refused, order.amount),
        });
        self.book(number, &BankAnswer { entries: entries.collect(), is_correction: false }).await.map(drop)
    }
}

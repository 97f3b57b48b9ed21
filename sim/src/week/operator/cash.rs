//! The money that moves outside hongbao: sponsors pay in, and finance pays by hand, transfers refunds and files tax.
//!
//! Invariant: sponsors pay what their budget's rows add up to. Finance pays and files what its files say.

use std::path::Path;
use std::sync::Arc;

use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::text::timezone;
use finance::error::FinanceError;
use finance::source::Source;
use finance::sponsor::register::Register;
use finance::sponsor::{self, Statement};
use finance::{hand_list, tax};
use payment::cash::Way;
use payment::payout::id::PurseId;
use payment::payout::settings::DAY;
use payment::unchecked;
use ticket::campaign::TaxRate;
use ticket::view_counts::ViewCounts;
use treasurer::balances::{self, SponsorBooking};
use treasurer::cash::{self, Booking};
use treasurer::restore_check::Evidence;
use world::text::Language;

use super::{Done, Operator, Phase, REASON, broken, skip_to};
use crate::env::time;
use crate::history::cash::{TAX_HUNDREDTHS_OF_PERCENT, TaxReturn};
use crate::history::week::PaidBy;
use crate::week::outside::now;

/// Longer than any month.
const MONTH_DAYS: u32 = 32;

fn unread(error: impl Into<FinanceError>) -> OpError {
    OpError::from_cause(ErrorKind::Unavailable, error.into())
}

impl Operator {
    /// Has the sponsors pay the deposits that the plan in force is the first to list.
    pub(super) fn pay_in(&self, number: usize) {
        let mut editions = self.events[number].editions.iter().rev();
        let (dir, terms) = editions.next().expect("an event has a plan");
        let paid = editions.next().map_or(0, |(earlier, _)| earlier.manifest.deposits.len());
        let cash = &mut self.seen(number).cash;
        cash.sponsors.extend(terms.sponsors());
        for deposit in &dir.manifest.deposits[paid..] {
            cash.accounts.entry(deposit.sponsor_id).or_default().paid_in += deposit.fen.get();
        }
    }

    /// Reads some of finance's files.
    async fn export_with<T>(&self, number: usize, read: impl AsyncFn(&Source) -> Result<T>) -> Result<T> {
        let dir = self.dir(number);
        let treasurer = self.treasurer(dir)?;
        let sources = treasurer.money().sources();
        self.command(async |connected| {
            let (event, now) = admin::event::of_build(connected, dir.manifest.build).await?;
            let cash = cash::read(&*sources.kv, dir).await?;
            let source = Source {
                manifest: dir.manifest.clone(),
                name: dir.name(),
                language: Language::English,
                csv_language: Language::English,
                timezone: timezone(&dir.manifest.timezone),
                kv: Arc::clone(&sources.kv),
                queue: Arc::clone(&sources.queue),
                is_running: event.is_some_and(|event| event.accepts_opens(now)),
                accounts: balances::read(&*sources.kv, dir, &cash, now).await?,
                has_backend: cash.way() != Some(Way::ByHand),
                cash,
                now,
            };
            read(&source).await
        })
        .await
    }

    /// Reads the sponsors' statements, and records what they say is still there.
    pub(super) async fn read_statements(&self, number: usize) -> Result<Vec<Statement>> {
        let issue = async |source: &Source| {
            let views = ViewCounts::default();
            sponsor::issue(source, &views, &mut Register::default(), Path::new(""), None)
                .await
                .map_err(unread)
        };
        let statements = self.export_with(number, issue).await?;
        for statement in &statements {
            let shares = statement.money.shares;
            let unpaid = shares.payouts.map(|it| it.unreleased.get() + it.owed.get() + it.sending.get());
            let rest = statement.returns.due_fen.get() + shares.left.fen.get() + unpaid.unwrap_or(0);
            self.seen(number).cash.accounts.entry(statement.money.sponsor_id).or_default().stated_rest = rest;
        }
        Ok(statements)
    }

    /// Pays the open list, unless finance remembers that it has paid that number.
    pub(super) async fn pay_by_hand(&self, number: usize) -> Result<()> {
        let build = self.dir(number).manifest.build;
        let read = async |source: &Source| match source.cash.open_hand_list() {
            Some(list) => Ok(Some((list.number, hand_list::payees(source, list).await.map_err(unread)?))),
            None => Ok(None),
        };
        let Some((list, payees)) = self.export_with(number, read).await? else { return Ok(()) };
        if !self.seen(number).cash.paid_lists.insert(list) {
            return Ok(());
        }
        for (user, fen) in payees {
            self.outside().pay(PaidBy::Hand, PurseId::of(build, &user).order(0), user, fen);
        }
        Ok(())
    }

    /// Runs `payout lapse` for an event that is paid by hand.
    pub(super) async fn lapse_by_hand(&self, number: usize) -> Result<()> {
        self.book_cash(number, &Booking::HandLapse).await?;
        let (held, _) = self.held_and_free(number);
        self.seen(number).cash.held_at_lapse.extend(held);
        Ok(())
    }

    /// Runs `money check` for each event. The treasurers know that the bank has paid nothing that the store lacks.
    pub(super) async fn check_restored(&self) -> Result<()> {
        for number in 0..self.events.len() {
            let treasurer = self.treasurer(self.dir(number))?;
            let kv = &*treasurer.money().sources().kv;
            let build = self.dir(number).manifest.build;
            if self.command(async |_| Ok(unchecked::read(kv, build).await?)).await?.is_none() {
                continue;
            }
            match self.book_cash(number, &Booking::Check(Evidence::default())).await {
                Err(refusal) if matches!(refusal.reason(), Some(Reason::Unchecked { .. })) => {}
                Err(failure) => return Err(failure),
                Ok(()) => return broken(format!("build {build} counts as checked without a statement")),
            }
            self.book_cash(number, &Booking::Check(Evidence { accepts_loss: true, ..Evidence::default() }))
                .await?;
        }
        Ok(())
    }

    /// Transfers what the statements call due, and books it.
    pub(super) async fn transfer_refunds(&self, number: usize) -> Result<()> {
        for statement in self.read_statements(number).await? {
            let sponsor_id = statement.money.sponsor_id;
            let due = statement.returns.due_fen;
            if due.is_zero() {
                continue;
            }
            self.seen(number).cash.accounts.entry(sponsor_id).or_default().got_back += due.get();
            let reference = format!("T-{}", time::elapsed_ms());
            let booking = SponsorBooking::Transferred(due);
            self.book_cash(number, &Booking::OfSponsor { sponsor_id, booking, reference }).await?;
        }
        Ok(())
    }

    pub(super) async fn book_cash(&self, number: usize, booking: &Booking) -> Result<()> {
        let treasurer = self.treasurer(self.dir(number))?;
        self.command(async |connected| {
            let plan = treasurer.plan_booking(connected, booking).await?;
            treasurer.book(connected, &plan, REASON).await
        })
        .await
    }

    /// Files the tax of the months that are over. Before a deletion, it files the current one too.
    pub(super) async fn file_tax(&self, number: usize, is_last: bool) -> Result<()> {
        let rates = &tax::Rates::fixed(TaxRate::try_from(TAX_HUNDREDTHS_OF_PERCENT).expect("a rate"));
        let filed: Vec<String> = self.seen(number).cash.tax_returns.keys().cloned().collect();
        let export = async |source: &Source| {
            let mut months = tax::months(source).await.map_err(unread)?;
            months.extend(filed.iter().map(|month| month.parse::<tax::Month>().expect("a month")));
            let mut exported = Vec::new();
            for month in months {
                exported.push(tax::sums(source, month, rates).await.map_err(unread)?);
            }
            Ok(exported)
        };
        for sums in
            self.export_with(number, export).await?.into_iter().filter(|it| it.is_month_over || is_last)
        {
            let first = TaxReturn { filed: sums.tax_fen, last_exported: sums.tax_fen };
            self.seen(number).cash.tax_returns.entry(sums.month).or_insert(first).last_exported =
                sums.tax_fen;
        }
        Ok(())
    }

    pub(super) async fn pass_month(&self) -> Done {
        let zone = &self.dir(0).manifest.timezone;
        let began = |at| admin::text::month_began(at, zone).context(ErrorKind::Other, "finding the month");
        skip_to(began(began(now())?.plus(DAY * MONTH_DAYS))?.plus(DAY)).await;
        for number in self.before(Phase::Finished) {
            self.file_tax(number, false).await?;
        }
        Ok(Some("its tax is filed".to_owned()))
    }
}

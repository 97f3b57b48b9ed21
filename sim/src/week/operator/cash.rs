//! The money that moves outside hongbao: sponsors pay in, and finance pays by hand, transfers refunds and files tax.
//!
//! Invariant: sponsors pay what their budget's rows add up to. Finance pays and files what its files say.

use std::path::Path;
use std::sync::Arc;

use admin::error::{Context, ErrorKind, OpError, Result};
use admin::text::timezone;
use finance::error::FinanceError;
use finance::source::Source;
use finance::sponsor::register::Register;
use finance::sponsor::{self, Statement};
use finance::{hand_list, tax};
use payment::cash::Way;
use payment::payout::id::PurseId;
use payment::payout::settings::DAY;
use ticket::campaign::TaxRate;
use ticket::view_counts::ViewCounts;
use treasurer::balances;
use treasurer::cash::{self, Booking};
use world::text::Language;

use super::{Done, Operator, Phase, REASON, skip_to};
use crate::event::deposits::PHANTOM;
use crate::history::cash::{TAX_HUNDREDTHS_OF_PERCENT, TaxReturn, Transfer};
use crate::history::week::PaidBy;
use crate::week::outside::now;

/// Longer than any month.
const MONTH_DAYS: u32 = 32;

fn unread(error: impl Into<FinanceError>) -> OpError {
    OpError::from_cause(ErrorKind::Unavailable, error.into())
}

impl Operator {
    /// Has the sponsors pay those deposits of the plan in force that they have not paid yet.
    pub(super) fn pay_in(&self, number: usize) {
        let (dir, terms) = self.events[number].editions.last().expect("an event has a plan");
        self.seen(number).cash.sponsors.extend(terms.sponsors());
        for deposit in dir.manifest.deposits.iter().filter(|deposit| !deposit.reference.starts_with(PHANTOM))
        {
            let is_new = self.outside().deposits.insert(deposit.reference.clone());
            let paid = if is_new { deposit.fen.get() } else { 0 };
            self.seen(number).cash.accounts.entry(deposit.sponsor_id).or_default().paid_in += paid;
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
        let is_forgotten = self.seen(number).cash.forgotten_list.take() == Some(list);
        if !self.seen(number).cash.paid_lists.insert(list) && !is_forgotten {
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

    /// Has the bank transfer what the statements call due. Returns those transfers.
    pub(super) async fn send_refunds(&self, number: usize) -> Result<Vec<Transfer>> {
        let mut sent = Vec::new();
        for statement in self.read_statements(number).await?.iter().filter(|it| !it.returns.due_fen.is_zero())
        {
            let sponsor_id = statement.money.sponsor_id;
            let fen = statement.returns.due_fen.get();
            let cash = &mut self.seen(number).cash;
            cash.accounts.entry(sponsor_id).or_default().got_back += fen;
            sent.push(Transfer {
                sponsor_id,
                fen,
                reference: format!("T-{number}-N{}", cash.transfers.len()),
            });
            cash.transfers.extend(sent.last().cloned());
        }
        Ok(sent)
    }

    /// Does the same, and books them.
    pub(super) async fn transfer_refunds(&mut self, number: usize) -> Result<()> {
        for transfer in self.send_refunds(number).await? {
            self.book_transfer_carelessly(number, &transfer).await?;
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

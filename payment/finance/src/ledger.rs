//! Writes an event's postings as a table or for beancount.
//!
//! Postings come from the plan, the rows and the purses. The closing balances come from the books' accounts
//! and sums, which are stored apart from those, so the two check each other.
//!
//! Invariants: the file appears whole, and only if both agree, unless money moved during the export. Memory
//! holds one page, and the sums of each batch and day.

mod beancount;
mod cash;
mod file;
mod lapses;
mod months;
mod postings;

use std::collections::BTreeMap;
use std::path::Path;

use jiff::civil::Date;
use payment::amended::AmendmentSummary;
use payment::cash::Fact;
use payment::ledger::{AccountKind, Ledger};
use payment::payout::store::{self, Purses};
use payment::payout::sums::Sums;
use payment::row::RowState;
use payment::{refund, restored};
use serde::Serialize;
use sheet::error::WriteError;
use sheet::table::FileKind;
use ticket::id::BatchId;
use ticket::manifest::{BatchEntry, Manifest};
use ticket::money::Fen;
use world::UnixMs;

use self::file::LedgerFile;
use self::lapses::Lapses;
pub use self::months::ClosedMonths;
use self::months::{Heading, Posted, Sum};
pub use self::postings::Kind;
use self::postings::{Account, Balances, Line, PaidPart, Transaction, paid_parts, post};
use crate::error::{Result, damaged};
use crate::source::Source;

#[derive(Clone, Copy, Debug)]
pub enum LedgerKind {
    Table(FileKind),
    Beancount,
}

impl LedgerKind {
    /// Chooses the format by the extension of a path.
    pub fn of(path: &Path) -> Result<LedgerKind, WriteError> {
        let ending = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
        if ["beancount", "bean"].contains(&ending.as_str()) {
            return Ok(LedgerKind::Beancount);
        }
        let known = ".csv, .xlsx, .jsonl or .beancount";
        let unknown = |_| WriteError::UnknownExtension { path: path.to_owned(), known };
        FileKind::of(path).map(LedgerKind::Table).map_err(unknown)
    }
}

#[derive(Serialize)]
pub struct Exported {
    pub file: String,
    pub transactions: u64,
    /// Fen of each kind of transaction.
    pub totals_fen: BTreeMap<Kind, u64>,
    /// True if no money moved during the export, and the postings add up to the books' balances.
    pub equals_books: bool,
    pub event_running: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub amendments: Vec<AmendmentSummary>,
}

/// The books' own totals at one time.
#[derive(PartialEq, Eq)]
struct Totals {
    accounts: Ledger,
    payouts: Sums,
}

impl Totals {
    async fn read(source: &Source) -> Result<Totals> {
        let build = source.manifest.build;
        let (accounts, unreadable) = refund::accounts(&*source.kv, build.tag()).await?;
        if let Some(what) = unreadable.first() {
            return Err(damaged(what.as_str()));
        }
        Ok(Totals { accounts, payouts: store::sums(&*source.kv, build).await? })
    }

    /// Returns the balances that the books keep themselves.
    fn balances(&self, source: &Source) -> Balances {
        let manifest = &source.manifest;
        let by_hand = source.cash.paid_by_hand().unwrap_or_default();
        let standing = source.cash.overpayments().into_values().filter(|it| !it.is_recalled);
        let overpaid: i128 = standing.map(|it| i128::from(it.overpayment.fen.get())).sum();
        let paid = i128::from(self.payouts.paid.get()) + i128::from(by_hand.get()) + overpaid;
        let mut balances = Balances::from([(Account::Cash, cash::net_movement(source) - paid)]);
        for (account, fen) in self.accounts.iter() {
            // An amendment that was taken back leaves empty accounts.
            if fen == 0 && manifest.batch(account.batch).is_none() {
                continue;
            }
            let account = match account.kind {
                AccountKind::Sponsor => Account::Cash,
                AccountKind::Escrow => Account::Unopened(account.batch),
                AccountKind::Pending => Account::Pending(account.batch),
                AccountKind::Payable | AccountKind::Refunded => continue,
            };
            *balances.entry(account).or_default() -= i128::from(fen);
        }
        balances
    }
}

/// A complete ledger whose file has not appeared yet.
pub struct Draft {
    file: LedgerFile,
    balances: Balances,
    exported: Exported,
}

impl Draft {
    pub fn publish(self) -> Result<Exported> {
        self.file.publish(&self.balances)?;
        Ok(self.exported)
    }
}

/// Returns false while a restored cluster has not caught up, because its past months may still change. A caller who
/// cannot read that record closes them.
pub async fn may_close_months(source: &Source) -> bool {
    let restored = restored::read(&*source.kv, source.manifest.build).await.unwrap_or_default();
    !restored.is_some_and(|restored| restored.is_behind())
}

/// Writes the ledger: with `detail` a transaction for each packet and payment, else sums by batch and day. It adds the
/// past months to `closed`, which the caller keeps before it publishes the file.
pub async fn draft(
    source: &Source,
    closed: &mut ClosedMonths,
    out: &Path,
    kind: LedgerKind,
    detail: bool,
) -> Result<Draft> {
    let before = Totals::read(source).await?;
    let mut journal = Journal::create(source, out, kind, detail)?;
    journal.add_deposits()?;
    journal.add_amendments()?;
    let last_open = journal.add_packets().await?;
    journal.add_refunds(&before.accounts, last_open)?;
    journal.add_payouts().await?;
    journal.add_paid_by_hand()?;
    journal.add_overpayments()?;
    journal.add_movements()?;

    let equals_books = before == Totals::read(source).await?;
    let closing = if equals_books { before.balances(source) } else { Balances::new() };
    if let Some((account, _)) =
        closing.iter().find(|(it, fen)| journal.balances.get(it).unwrap_or(&0) != *fen)
    {
        return Err(damaged(format!(
            "the postings of {} differ from the books",
            journal.file.names.account(*account)
        )));
    }
    journal.write_sums(closed)?;
    let exported = Exported {
        file: out.display().to_string(),
        transactions: journal.file.transactions,
        totals_fen: journal.totals.clone(),
        equals_books,
        event_running: source.is_running,
        amendments: AmendmentSummary::all(&source.manifest),
    };
    Ok(Draft { file: journal.file, balances: closing, exported })
}

/// Date, kind, debited and credited batch, the sponsor of a balance, and reference.
type SumKey = (Date, Kind, [BatchId; 2], Option<u32>, String);

/// Returns what a batch had before any amendment; `None` if the manifest contradicts itself.
fn first_deposit(manifest: &Manifest, batch: &BatchEntry) -> Option<Fen> {
    let mut fen = batch.amount_fen;
    for changes in manifest.amendments.iter().rev().map(|amendment| &amendment.changes) {
        for moved in changes.moves.iter().filter(|moved| moved.from == batch.batch) {
            fen = fen.checked_add(moved.amount_fen)?;
        }
        for moved in changes.moves.iter().filter(|moved| moved.to == batch.batch) {
            fen = fen.checked_sub(moved.amount_fen)?;
        }
        for deposit in changes.deposits.iter().filter(|deposit| deposit.batch == batch.batch) {
            fen = fen.checked_sub(deposit.amount_fen)?;
        }
    }
    Some(fen)
}

/// The transactions of one build, on their way into a file.
struct Journal<'a> {
    source: &'a Source,
    batches: BTreeMap<BatchId, &'a BatchEntry>,
    file: LedgerFile,
    /// True if every transaction is written at once.
    detail: bool,
    /// Fen of each sum. Each amendment and each entry of the cash book keeps its reference, and so stays a transaction
    /// of its own.
    sums: BTreeMap<SumKey, u64>,
    balances: Balances,
    lapsed: BTreeMap<BatchId, BTreeMap<Date, i128>>,
    totals: BTreeMap<Kind, u64>,
    last_date: Date,
}

impl<'a> Journal<'a> {
    fn create(source: &'a Source, out: &Path, kind: LedgerKind, detail: bool) -> Result<Journal<'a>> {
        let manifest = &source.manifest;
        Ok(Journal {
            source,
            batches: manifest.batches.iter().map(|batch| (batch.batch, batch)).collect(),
            file: LedgerFile::create(source, out, kind)?,
            detail,
            sums: BTreeMap::new(),
            balances: Balances::new(),
            lapsed: BTreeMap::new(),
            totals: BTreeMap::new(),
            last_date: Date::MIN,
        })
    }

    fn date(&self, at: UnixMs) -> Result<Date> {
        let time = self
            .source
            .local(at)
            .ok_or_else(|| damaged(format!("the books hold the impossible time {at}")))?;
        Ok(time.date())
    }

    /// Adds the deposits of the original budget.
    fn add_deposits(&mut self) -> Result<()> {
        let first_slot = self.source.manifest.slots.first().map(|slot| slot.start_ms).unwrap_or_default();
        let undated = self.date(first_slot)?;
        for batch in &self.source.manifest.batches {
            let first = first_deposit(&self.source.manifest, batch);
            let excess = || damaged(format!("the amendments deposit more than batch {} has", batch.batch));
            let date = batch.funded_on.parse().unwrap_or(undated);
            self.add(Transaction::sum(date, Kind::Funded, batch.batch, first.ok_or_else(excess)?))?;
        }
        Ok(())
    }

    /// Adds the deposits of each amendment, on the day on which it was made.
    fn add_amendments(&mut self) -> Result<()> {
        for amendment in &self.source.manifest.amendments {
            let date = self.date(amendment.made_ms)?;
            self.file.note(date, &AmendmentSummary::of(amendment))?;
            for deposit in &amendment.changes.deposits {
                let sum = Transaction::sum(date, Kind::Funded, deposit.batch, deposit.amount_fen);
                self.add(Transaction { reference: amendment.id.to_string(), ..sum })?;
            }
            for moved in &amendment.changes.moves {
                let sum = Transaction::sum(date, Kind::Moved, moved.from, moved.amount_fen);
                self.add(Transaction { to: moved.to, reference: amendment.id.to_string(), ..sum })?;
            }
        }
        Ok(())
    }

    /// Adds the opened packets, and returns the date of the last deposit or open.
    async fn add_packets(&mut self) -> Result<Date> {
        let mut winners = self.source.winners().await?;
        while let Some(rows) = winners.next_page().await? {
            for row in rows {
                let kind = if row.state == RowState::Credited { Kind::Credited } else { Kind::Opened };
                let sum = Transaction::sum(self.date(row.opened_ms)?, kind, row.packet.batch, row.amount);
                self.add(Transaction {
                    reference: row.packet.to_string(),
                    user: row.login().to_string(),
                    ..sum
                })?;
            }
        }
        winners.finish().await?;
        Ok(self.last_date)
    }

    /// Adds the refunds. Those of an event that an earlier version launched have no date of their own.
    fn add_refunds(&mut self, accounts: &Ledger, last_open: Date) -> Result<()> {
        let date = self.source.cash.booked_ms(&Fact::Refund {}).map_or(Ok(last_open), |at| self.date(at))?;
        for (account, fen) in accounts.iter().filter(|(account, _)| account.kind == AccountKind::Refunded) {
            let negative = |_| damaged(format!("the refund of batch {} is negative", account.batch));
            let amount = Fen::new(u64::try_from(fen).map_err(negative)?);
            self.add(Transaction::sum(date, Kind::Refunded, account.batch, amount))?;
        }
        Ok(())
    }

    async fn add_payouts(&mut self) -> Result<()> {
        let Some(mandate) = self.source.mandate().await? else { return Ok(()) };
        let cash = &self.source.cash;
        let mut by_batch: BTreeMap<BatchId, Lapses> = BTreeMap::new();
        let mut purses = Purses::new(&*self.source.kv, self.source.manifest.build);
        while let Some(page) = purses.next_page().await? {
            for purse in page {
                let user = purse.release.login.to_string();
                for part in paid_parts(&purse) {
                    self.add_paid_part(part, &user)?;
                }
                for (credit, share) in purse.shares() {
                    let batch = credit.packet.batch;
                    let lapses = by_batch
                        .entry(batch)
                        .or_insert_with(|| Lapses::new(cash.lapses(batch), mandate.terms().deadline_ms));
                    for (at, fen) in lapses.take(share.lapsed) {
                        let sum = Transaction::sum(self.date(at)?, Kind::Lapsed, batch, fen);
                        self.add(Transaction {
                            reference: credit.packet.to_string(),
                            user: user.clone(),
                            ..sum
                        })?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds a part of a payment or a return. A return names its payment: by the order's id or, in a sum, by its day.
    fn add_paid_part(&mut self, part: PaidPart, user: &str) -> Result<()> {
        let kind = if part.returns.is_some() { Kind::Returned } else { Kind::Paid };
        let sum = Transaction::sum(self.date(part.at)?, kind, part.batch, part.amount);
        let paid_on = part.returns.map(|paid_ms| self.date(paid_ms)).transpose()?;
        let transaction = Transaction { reference: part.order.to_string(), user: user.to_owned(), ..sum };
        self.add_to_sum(transaction, paid_on.map(|date| format!("paid on {date}")).unwrap_or_default())
    }

    fn add(&mut self, transaction: Transaction) -> Result<()> {
        // A packet's and an order's transactions have a user, and are added up without their ids.
        let reference =
            if transaction.user.is_empty() { transaction.reference.clone() } else { String::new() };
        self.add_to_sum(transaction, reference)
    }

    fn add_to_sum(&mut self, transaction: Transaction, reference_of_sum: String) -> Result<()> {
        let Transaction { date, kind, batch, to, sponsor_id, amount, .. } = transaction;
        if amount.is_zero() {
            return Ok(());
        }
        if sponsor_id.is_none() && !self.batches.contains_key(&batch) {
            return Err(damaged(format!("the books hold money of batch {batch}, which the plan lacks")));
        }
        post(&mut self.balances, &transaction);
        if kind == Kind::Lapsed {
            *self.lapsed.entry(batch).or_default().entry(date).or_default() += i128::from(amount.get());
        }
        let total = self.totals.entry(kind).or_default();
        *total = total.checked_add(amount.get()).ok_or_else(|| damaged("the books' amounts overflow"))?;
        self.last_date = self.last_date.max(date);
        // It is a part of the total, so it fits.
        *self.sums.entry((date, kind, [batch, to], sponsor_id, reference_of_sum)).or_default() +=
            amount.get();
        if !self.detail {
            return Ok(());
        }
        let [debit, credit] = self.accounts(&transaction);
        self.file.add(&Line {
            date,
            kind,
            debit: &debit,
            credit: &credit,
            amount,
            sponsor: self.sponsor(&transaction),
            reference: &transaction.reference,
            user: &transaction.user,
        })
    }

    fn sponsor(&self, transaction: &Transaction) -> &'a str {
        match transaction.sponsor_id {
            Some(sponsor_id) => &self.source.accounts[&sponsor_id].holder.name,
            None => &self.batches[&transaction.batch].sponsor,
        }
    }

    fn accounts(&self, transaction: &Transaction) -> [String; 2] {
        [transaction.debit(), transaction.credit()].map(|account| self.file.names.account(account))
    }

    /// Writes the sums. A detailed ledger gets only the corrections, each with a line that offsets it in its month.
    fn write_sums(&mut self, closed: &mut ClosedMonths) -> Result<()> {
        let mut books = Vec::new();
        for ((date, kind, batches @ [batch, to], sponsor_id, reference), fen) in
            std::mem::take(&mut self.sums)
        {
            let model = Transaction { to, sponsor_id, ..Transaction::sum(date, kind, batch, Fen::ZERO) };
            let [debit, credit] = self.accounts(&model);
            let heading = Heading { date, kind, batches, reference, debit, credit };
            books.push(Sum { heading, sponsor: self.sponsor(&model).to_owned(), fen: fen.into() });
        }
        let now = self.source.now;
        for Posted { sum, corrects_on } in closed.post(books, now, self.date(now)?) {
            let Heading { date, reference, .. } = &sum.heading;
            let remarked = |remark: String| format!("{remark} {reference}").trim_end().to_owned();
            match corrects_on {
                None if self.detail => {}
                None => self.file.add_sum(&sum, *date, sum.fen, reference)?,
                Some(day) => {
                    if self.detail {
                        let reference = remarked(format!("booked on {day}"));
                        self.file.add_sum(&sum, *date, sum.fen.saturating_neg(), &reference)?;
                    }
                    self.file.add_sum(&sum, day, sum.fen, &remarked(format!("corrects {date}")))?;
                }
            }
        }
        Ok(())
    }
}

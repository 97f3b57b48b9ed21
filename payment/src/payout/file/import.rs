//! Concludes orders from the result that a bank or finance reports.
//!
//! The entries are sorted by order id, and those of each purse are played through on a copy of it. That gives
//! the commands, or the reasons why the file is wrong. Memory grows with the file, not with the event.
//!
//! Invariant: a file with a problem yields no commands.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use ticket::money::{Fen, Tally, yuan};
use ticket::user::Login;
use world::UnixMs;
use world::mutant::{Mutant, armed};

use super::mandated::{FileError, MandatedPurses, unfinished};
use crate::payout::command::{Conclusion, PurseCommand};
use crate::payout::id::{OrderId, PurseId};
use crate::payout::purse::{NoteKind, ORDERS_MAX, Order, OrderState, Purse};
use crate::payout::settings::{Backend, DAY};
use crate::payout::store;

/// Time after the deadline in which a payer's last request could still reach the back end.
pub const LATE_REQUESTS_WITHIN: Duration = DAY;
const PURSES_PER_READ: usize = 4_096;

/// One row of a result. `P` is its place in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<P> {
    pub id: OrderId,
    /// `Open` for a row without a result.
    pub state: OrderState,
    pub amount: Option<Fen>,
    pub payee: Option<String>,
    pub paid_ms: Option<UnixMs>,
    /// The reason for a refusal.
    pub reason: String,
    pub place: P,
}

impl<P> Entry<P> {
    fn conclusion(&self, order: Order) -> Conclusion {
        match self.state {
            OrderState::Paid => Conclusion::Paid(order.amount),
            _ => Conclusion::Refused(self.reason.clone()),
        }
    }
}

/// The reason why an entry cannot be booked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem<P> {
    /// The entry at this place has the same id.
    Duplicate(P),
    OtherBuild,
    NoPurse,
    NotSigned,
    /// The books lack the order, and payouts are not paused as they are after a restore.
    NoOrder,
    /// The books lack the order, and it cannot be the next one of its purse.
    DoesNotFollow,
    /// The books lack the order, and its purse owes only this much.
    NotOwed(Fen),
    /// The books lack the order, and make none while its user is held.
    Held,
    NoAmount,
    /// The order is for this amount.
    OtherAmount(Fen),
    /// The order is for this user.
    OtherPayee(String),
    /// The order has this result, and the import may not correct it.
    Contradiction(OrderState),
    /// The order's result was corrected at this time, and the entry is not known to be later.
    Superseded(UnixMs),
    /// A refused order was paid after all, but its money is in this open order.
    OrderedAgain(OrderId),
    /// A refused order was paid after all, but its money was paid again or has lapsed.
    SpentAgain,
    /// The back end's last word was that it holds the order.
    Waiting,
    /// A payer may send the order, or a request of one may arrive, until this time.
    WithPayer(UnixMs),
}

impl<P: fmt::Display> Problem<P> {
    /// Says what is wrong with an entry, and what to do. `time` formats a time for people.
    pub fn describe(&self, entry: &Entry<P>, time: impl Fn(UnixMs) -> String) -> String {
        let id = entry.id;
        let amount = yuan(entry.amount.unwrap_or_default().get());
        match self {
            Problem::Duplicate(first) => {
                format!("order {id} is also in {first}; keep one row for each order")
            }
            Problem::OtherBuild => format!("order {id} belongs to another build; import it with that build"),
            Problem::NoPurse => format!(
                "there is no order {id}; correct the id or, after a restore, repeat `hongbao reconcile run --release`"
            ),
            Problem::NotSigned => {
                format!("the purse of order {id} does not bear finance's signature; remove the row")
            }
            Problem::NoOrder => format!(
                "there is no order {id}; correct the id or, if a restore lost the order, run `hongbao payout pause`"
            ),
            Problem::DoesNotFollow => format!(
                "there is no order {id}, and its user's previous order is missing or open; import that result first"
            ),
            Problem::NotOwed(owed) => format!(
                "there is no order {id}, and its user is owed {} yuan, not {amount}; \
                 after a restore, repeat `hongbao reconcile run --release`",
                yuan(owed.get())
            ),
            Problem::Held => format!(
                "there is no order {id}, and its user is held; while payouts are paused, run `hongbao payout \
                 unhold`, import the file, and hold the user again"
            ),
            Problem::NoAmount => format!("order {id} has no amount; fill it in"),
            Problem::OtherAmount(ordered) => format!(
                "order {id} is for {} yuan, not {amount}; correct the amount, or leave the status empty",
                yuan(ordered.get())
            ),
            Problem::OtherPayee(user) => {
                let payee = entry.payee.as_deref().unwrap_or_default();
                format!(
                    "order {id} is for user {user:?}, not {payee:?}; check that the rows were not mixed up"
                )
            }
            Problem::Contradiction(OrderState::Paid) => format!(
                "order {id} is already booked as paid; if the money came back, repeat the command with --correct"
            ),
            Problem::Contradiction(_) => format!(
                "order {id} is already booked as refused; if the bank paid it after all, repeat the command with \
                 --correct before the next export"
            ),
            Problem::Superseded(at) => format!(
                "order {id} was corrected at {}; remove the row or, if it is newer, give it a later paid_at",
                time(*at)
            ),
            Problem::OrderedAgain(open) => format!(
                "the money of order {id} was ordered again; stop order {open} at the bank, and add it as refused"
            ),
            Problem::SpentAgain => format!(
                "the money of order {id} has since been paid again or has lapsed; have the bank recall one payment, \
                 and list that as returned"
            ),
            Problem::Waiting => format!(
                "the back end still holds order {id}, and may pay it; have it refused there, which payers then book"
            ),
            Problem::WithPayer(until) => format!(
                "order {id} is not from an export, and the back end may still pay it; import it after {}",
                time(*until)
            ),
        }
    }
}

/// Returns true if a cell names this user. Exports put an apostrophe before ids that spreadsheets would change,
/// and readers change or drop spaces and other characters that people do not see.
pub fn is_payee(cell: &str, login: &Login) -> bool {
    let is_seen = |sign: &char| {
        !sign.is_whitespace()
            && !sign.is_control()
            && !matches!(sign, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{feff}')
    };
    let login = login.to_string();
    let is_login = |text: &str| text.chars().filter(is_seen).eq(login.chars().filter(is_seen));
    is_login(cell) || cell.strip_prefix('\'').is_some_and(is_login)
}

/// The content of a file that has no problem.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ImportOutlook {
    /// Rows that say paid, whether or not they are booked already.
    pub paid: Tally,
    pub refused: Tally,
    /// Rows without a result whose orders stay open.
    pub open: Tally,
    /// Results that the books have already.
    pub already_booked: Tally,
    /// Orders that the books lack, and that are made again.
    pub recreated: Tally,
    /// Orders that were booked as paid, and whose money came back.
    pub returned: Tally,
    /// Orders that were booked as refused, and that the bank has paid.
    pub paid_after_all: Tally,
    /// Rows that are ignored, because a correction has replaced their result.
    pub superseded: Tally,
}

/// A file that agrees with the books, and the commands that book it.
#[derive(Debug, Default)]
pub struct Import {
    pub outlook: ImportOutlook,
    may_correct: bool,
    /// The purses that the file names, sorted.
    purses: Vec<PurseId>,
    /// The n-th list has the n-th command of each purse.
    rounds: Vec<Vec<PurseCommand>>,
}

impl Import {
    /// Returns true if the books have everything that the file says.
    pub fn is_booked(&self) -> bool {
        self.rounds.is_empty()
    }

    /// Returns true if the file has a row about this purse.
    pub fn names(&self, purse: PurseId) -> bool {
        self.purses.binary_search(&purse).is_ok()
    }

    fn push(&mut self, commands: Vec<PurseCommand>) {
        self.rounds.resize_with(self.rounds.len().max(commands.len()), Vec::new);
        self.rounds.iter_mut().zip(commands).for_each(|(round, command)| round.push(command));
    }
}

/// The entries that cannot be booked, in the order of the file.
pub type Problems<'e, P> = Vec<(&'e Entry<P>, Problem<P>)>;

impl MandatedPurses<'_> {
    /// Compares all entries with the books. It changes nothing.
    pub async fn check_import<'e, P: Clone + Ord>(
        &self,
        entries: &'e [Entry<P>],
    ) -> Result<Result<Import, Problems<'e, P>>, FileError> {
        self.compare(entries, Import::default()).await
    }

    /// Does the same for a bank's later answer, which may reverse results that are booked.
    pub async fn check_correction<'e, P: Clone + Ord>(
        &self,
        entries: &'e [Entry<P>],
    ) -> Result<Result<Import, Problems<'e, P>>, FileError> {
        self.compare(entries, Import { may_correct: true, ..Import::default() }).await
    }

    async fn compare<'e, P: Clone + Ord>(
        &self,
        entries: &'e [Entry<P>],
        mut import: Import,
    ) -> Result<Result<Import, Problems<'e, P>>, FileError> {
        let mut sorted: Vec<&Entry<P>> = entries.iter().collect();
        sorted.sort_by_key(|entry| entry.id);
        let mut problems = Problems::new();
        sorted.dedup_by(|later, first| {
            let is_duplicate = later.id == first.id;
            problems.extend(is_duplicate.then(|| (*later, Problem::Duplicate(first.place.clone()))));
            is_duplicate
        });
        let by_purse: Vec<&[&Entry<P>]> =
            sorted.chunk_by(|one, next| one.id.purse == next.id.purse).collect();
        for some in by_purse.chunks(PURSES_PER_READ) {
            let ids: Vec<PurseId> = some.iter().map(|own| own[0].id.purse).collect();
            import.purses.extend(&ids);
            for (own, purse) in some.iter().zip(store::purses(self.kv, &ids).await?) {
                problems.extend(self.rehearse(own, purse, &mut import));
            }
        }
        problems.sort_by(|(one, _), (other, _)| one.place.cmp(&other.place));
        Ok(if problems.is_empty() { Ok(import) } else { Err(problems) })
    }

    /// Books a checked file. `KvError::Refused` means that a purse has changed since the check.
    pub async fn import(&self, import: &Import) -> Result<(), FileError> {
        for round in &import.rounds {
            if let Some(error) = store::execute(self.kv, round).await.into_iter().find_map(Result::err) {
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Adds the commands for the entries of one purse, and returns their problems.
    fn rehearse<'e, P: Clone>(
        &self,
        entries: &[&'e Entry<P>],
        purse: Option<Purse>,
        import: &mut Import,
    ) -> Problems<'e, P> {
        let all = |problem: Problem<P>| entries.iter().map(|entry| (*entry, problem.clone())).collect();
        let purse = match purse {
            _ if entries[0].id.purse.tag != self.terms().build.tag() => return all(Problem::OtherBuild),
            None => return all(Problem::NoPurse),
            Some(purse) if !self.is_genuine(&purse) => return all(Problem::NotSigned),
            Some(purse) => purse,
        };
        // An order that was paid after all comes last, because other rows may have to free its money.
        let mut entries = entries.to_vec();
        entries.sort_by_key(|entry| {
            let booked = purse.orders.get(usize::from(entry.id.number)).map(|order| order.state);
            booked == Some(OrderState::Refused) && entry.state == OrderState::Paid
        });
        let may_correct = import.may_correct;
        let outlook = &mut import.outlook;
        let mut rehearsal = Rehearsal { mandated: self, may_correct, purse, outlook, commands: Vec::new() };
        let problems =
            entries.iter().filter_map(|entry| Some((*entry, rehearsal.play(entry).err()?))).collect();
        let commands = rehearsal.commands;
        import.push(commands);
        problems
    }
}

/// A copy of a purse, as the commands so far would leave it.
struct Rehearsal<'r> {
    mandated: &'r MandatedPurses<'r>,
    may_correct: bool,
    purse: Purse,
    outlook: &'r mut ImportOutlook,
    commands: Vec<PurseCommand>,
}

impl Rehearsal<'_> {
    fn play<P>(&mut self, entry: &Entry<P>) -> Result<(), Problem<P>> {
        let login = self.purse.release.login;
        if entry.payee.as_ref().is_some_and(|payee| !is_payee(payee, &login)) {
            return Err(Problem::OtherPayee(login.to_string()));
        }
        let number = usize::from(entry.id.number);
        if self.purse.orders.len() <= number {
            self.recreate(entry)?;
        }
        if let Some(paid) = entry.amount.filter(|_| entry.state == OrderState::Paid)
            && self.may_have_paid(self.purse.orders[number], paid)
        {
            self.purse.orders[number].amount = paid;
        }
        let order = self.purse.orders[number];
        match entry.amount {
            None if entry.state == OrderState::Paid => return Err(Problem::NoAmount),
            Some(amount) if amount != order.amount && entry.state != OrderState::Open => {
                return Err(Problem::OtherAmount(order.amount));
            }
            _ => {}
        }
        match (order.state, entry.state) {
            (OrderState::Open, OrderState::Open) => self.outlook.open.add(order.amount),
            (_, OrderState::Open) => {}
            (OrderState::Open, _) => self.conclude(entry, order)?,
            (booked, state) if booked == state => self.outlook.already_booked.add(order.amount),
            _ if self.may_correct => self.correct(entry, order)?,
            _ if self.is_superseded(entry, order) => {
                self.outlook.superseded.add(order.amount);
                return Ok(());
            }
            (booked, _) => return Err(Problem::Contradiction(booked)),
        }
        match entry.state {
            OrderState::Paid => self.outlook.paid.add(order.amount),
            OrderState::Refused => self.outlook.refused.add(order.amount),
            OrderState::Open => {}
        }
        Ok(())
    }

    /// Returns true if the back end may have paid a payer's open order with this amount. It can be larger, because
    /// `payout close` reduces orders. It can be smaller only after a restore, which has to guess amounts.
    fn may_have_paid(&self, order: Order, paid: Fen) -> bool {
        let is_payers = order.state == OrderState::Open && !order.by_file;
        let is_guess =
            self.mandated.restored.as_ref().is_some_and(|restored| restored.left_open(&self.purse));
        let minimum = if is_guess { Fen::new(1) } else { order.amount };
        is_payers && (minimum..=unfinished(&self.purse)).contains(&paid)
    }

    /// Makes an order again that a restore has lost. One without a result is made too, because the bank has it.
    fn recreate<P>(&mut self, entry: &Entry<P>) -> Result<(), Problem<P>> {
        let MandatedPurses { mandate, now, .. } = self.mandated;
        if mandate.paused.is_none() {
            return Err(Problem::NoOrder);
        }
        if self.purse.hold.is_some() {
            return Err(Problem::Held);
        }
        let is_next = entry.id.number == self.purse.next_number() && self.purse.orders.len() < ORDERS_MAX;
        if !is_next || self.purse.open_order().is_some() {
            return Err(Problem::DoesNotFollow);
        }
        let amount = entry.amount.filter(|amount| !amount.is_zero()).ok_or(Problem::NoAmount)?;
        let owed = self.purse.sums().owed;
        if owed < amount {
            return Err(Problem::NotOwed(owed));
        }
        if mandate.terms().backend != Backend::File {
            self.check_payers_are_done()?;
        }
        // Treasurers make no other orders. The pause keeps exports from listing it before it is concluded.
        let by_file = true;
        let made_ms = entry.paid_ms.map_or(*now, |at| at.min(*now));
        self.purse.orders.push(Order {
            amount,
            by_file,
            made_ms,
            state: OrderState::Open,
            concluded_ms: None,
        });
        self.commands.push(PurseCommand::Order { id: entry.id, amount, by_file, at: made_ms });
        self.outlook.recreated.add(amount);
        Ok(())
    }

    fn conclude<P>(&mut self, entry: &Entry<P>, order: Order) -> Result<(), Problem<P>> {
        if !order.by_file {
            self.check_payers_are_done()?;
        }
        // Once the rest is paid by file, no payer will ask again.
        let has_payers = self.mandated.terms().backend != Backend::File;
        let is_waiting = has_payers && self.purse.note_kind().is_some_and(NoteKind::is_with_back_end);
        if is_waiting && entry.state == OrderState::Refused && !armed(Mutant::RefuseWaiting) {
            return Err(Problem::Waiting);
        }
        let conclusion = entry.conclusion(order);
        let now = self.mandated.now;
        // With a date before the restore, the order would look as if catching up had got an answer about it.
        let paid_ms = entry.paid_ms.filter(|_| !self.mandated.may_lack_payments(&self.purse));
        // Ledger and tax of a past month never change.
        let at =
            paid_ms.map(|at| at.max(order.made_ms).min(now)).filter(|at| self.mandated.month_began <= *at);
        let at = at.unwrap_or(now);
        self.purse.orders[usize::from(entry.id.number)].state = entry.state;
        self.commands.push(PurseCommand::Conclude { id: entry.id, conclusion, at });
        Ok(())
    }

    /// Returns true if an order was corrected, and the entry may be from before that.
    fn is_superseded<P>(&self, entry: &Entry<P>, order: Order) -> bool {
        let answered_ms = entry.paid_ms.filter(|at| *at <= self.mandated.now);
        self.purse.corrected.contains(&entry.id.number) && answered_ms <= order.concluded_ms
    }

    fn correct<P>(&mut self, entry: &Entry<P>, order: Order) -> Result<(), Problem<P>> {
        let concluded_ms = order.concluded_ms.unwrap_or_default();
        if self.is_superseded(entry, order) {
            return Err(Problem::Superseded(concluded_ms));
        }
        if entry.state == OrderState::Refused {
            self.outlook.returned.add(order.amount);
            if armed(Mutant::ReturnStaysPaid) {
                return Ok(());
            }
        } else if self.purse.sums().owed >= order.amount {
            self.outlook.paid_after_all.add(order.amount);
        } else {
            return Err(self
                .purse
                .open_order()
                .map_or(Problem::SpentAgain, |(open, _)| Problem::OrderedAgain(open)));
        }
        let at = self.mandated.now.max(concluded_ms.plus(Duration::from_millis(1)));
        let conclusion = entry.conclusion(order);
        self.purse.orders[usize::from(entry.id.number)].state = entry.state;
        self.commands.push(PurseCommand::Correct {
            id: entry.id,
            concluded_ms,
            conclusion,
            at,
            keeps_history: !armed(Mutant::ReturnOverwrites),
        });
        Ok(())
    }

    fn check_payers_are_done<P>(&self) -> Result<(), Problem<P>> {
        let until = self.mandated.terms().deadline_ms.plus(LATE_REQUESTS_WITHIN);
        if self.mandated.now < until { Err(Problem::WithPayer(until)) } else { Ok(()) }
    }
}

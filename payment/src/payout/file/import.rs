//! Concludes orders from the result that a bank or finance reports.
//!
//! The entries are sorted by order id, and those of each purse are played through on a copy of it. That gives
//! the commands, or the reasons why the file is wrong. Memory grows with the file, not with the event.
//!
//! Invariant: a file with a problem yields no commands.

mod entry;

use std::time::Duration;

use serde::Serialize;
use ticket::money::{Fen, Tally};
use ticket::user::Login;
use world::mutant::{Mutant, armed};

pub use self::entry::{Entry, Problem};
use super::mandated::{FileError, MandatedPurses, unfinished};
use super::overpaid::{BookedOverpayment, Overpayment, Overpayments};
use crate::payout::command::PurseCommand;
use crate::payout::id::PurseId;
use crate::payout::purse::{NoteKind, ORDERS_MAX, Order, OrderState, Purse};
use crate::payout::settings::{Backend, DAY};
use crate::payout::store;

/// Time after the deadline in which a payer's last request could still reach the back end.
pub const LATE_REQUESTS_WITHIN: Duration = DAY;
const PURSES_PER_READ: usize = 4_096;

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
    /// Of those, the orders whose money had been paid again or had lapsed.
    pub overpaid: Tally,
    /// Rows that are ignored, because a correction has replaced their result.
    pub superseded: Tally,
}

/// A file that agrees with the books, and the commands that book it.
#[derive(Debug, Default)]
pub struct Import {
    pub outlook: ImportOutlook,
    /// The caller has to add these two to the cash book.
    pub overpaid: Vec<Overpayment>,
    pub recalled: Vec<Overpayment>,
    known: Overpayments,
    may_correct: bool,
    /// The purses that the file names, sorted.
    purses: Vec<PurseId>,
    /// The n-th list has the n-th command of each purse.
    rounds: Vec<Vec<PurseCommand>>,
}

impl Import {
    /// Returns true if the books have everything that the file says.
    pub fn is_booked(&self) -> bool {
        self.rounds.is_empty() && self.overpaid.is_empty() && self.recalled.is_empty()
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
        known: Overpayments,
    ) -> Result<Result<Import, Problems<'e, P>>, FileError> {
        self.compare(entries, Import { may_correct: true, known, ..Import::default() }).await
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
        let mut rehearsal = Rehearsal { mandated: self, purse, import, commands: Vec::new() };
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
    purse: Purse,
    import: &'r mut Import,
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
            (OrderState::Open, OrderState::Open) => self.import.outlook.open.add(order.amount),
            (_, OrderState::Open) => {}
            (OrderState::Open, _) => self.conclude(entry, order)?,
            _ if let Some(&booked) = self.import.known.get(&entry.id) => self.recall(entry, booked),
            (booked, state) if booked == state => self.import.outlook.already_booked.add(order.amount),
            _ if self.import.may_correct => self.correct(entry, order)?,
            _ if self.is_superseded(entry, order) => {
                self.import.outlook.superseded.add(order.amount);
                return Ok(());
            }
            (booked, _) => return Err(Problem::Contradiction(booked)),
        }
        match entry.state {
            OrderState::Paid => self.import.outlook.paid.add(order.amount),
            OrderState::Refused => self.import.outlook.refused.add(order.amount),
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
        self.import.outlook.recreated.add(amount);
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
            let mut own = self.import.known.range(entry.id.purse.order(0)..=entry.id.purse.order(u16::MAX));
            if let Some((first, _)) = own.find(|(_, booked)| !booked.is_recalled) {
                return Err(Problem::Overpaid(*first));
            }
            self.import.outlook.returned.add(order.amount);
            if armed(Mutant::ReturnStaysPaid) {
                return Ok(());
            }
        } else if self.purse.sums().owed >= order.amount {
            self.import.outlook.paid_after_all.add(order.amount);
        } else if let Some((open, _)) = self.purse.open_order() {
            return Err(Problem::OrderedAgain(open));
        } else {
            self.import.outlook.paid_after_all.add(order.amount);
            self.import.outlook.overpaid.add(order.amount);
            let batch = self.purse.release.credits[0].packet.batch;
            self.import.overpaid.push(Overpayment { order: entry.id, fen: order.amount, batch });
            return Ok(());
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

    /// Books an overpayment as recalled. Only a row with a later time can say so, because the first results had it as refused.
    fn recall<P>(&mut self, entry: &Entry<P>, booked: BookedOverpayment) {
        let BookedOverpayment { overpayment, booked_ms, is_recalled } = booked;
        let is_return = entry.state == OrderState::Refused && Some(booked_ms) < entry.paid_ms;
        if is_return && !is_recalled {
            self.import.outlook.returned.add(overpayment.fen);
            self.import.recalled.push(overpayment);
        } else {
            self.import.outlook.already_booked.add(overpayment.fen);
        }
    }

    fn check_payers_are_done<P>(&self) -> Result<(), Problem<P>> {
        let until = self.mandated.terms().deadline_ms.plus(LATE_REQUESTS_WITHIN);
        if self.mandated.now < until { Err(Problem::WithPayer(until)) } else { Ok(()) }
    }
}

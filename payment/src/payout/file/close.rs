//! Closes payers' orders that the back end does not take.
//!
//! Before the deadline, a smaller order takes over the id. The back end pays an id once, so a delayed request
//! can be paid only in place of the new order. After the deadline the id is given up, and its money is owed again.
//!
//! Invariant: an id is given up only if a payer found it absent when no request for it could arrive any more.

use std::time::Duration;

use serde::Serialize;
use ticket::money::{Fen, Tally};
use world::UnixMs;

use super::export::Bounds;
use super::import::LATE_REQUESTS_WITHIN;
use super::mandated::{FileError, LeftOut, MandatedPurses, unfinished};
use crate::payout::command::{Conclusion, PurseCommand};
use crate::payout::purse::{Note, NoteKind, Purse};
use crate::payout::settings::{Backend, DAY, without_unpayable_rest};

/// Life of a request to a wallet: 5 minutes of its signature, 5 of the wallet's clock, and 5 to store it.
const WALLET_REQUESTS_LIVE: Duration = Duration::from_secs(15 * 60);
/// Days for which every back end remembers an id beyond its longest deadline.
const REMEMBERED_DAYS_MORE: u32 = 2;
const TOO_LATE: &str = "the deadline passed before the back end took the order";

/// Returns the time from which the back end takes no request that a payer has sent.
pub fn requests_end(backend: Backend, deadline_ms: UnixMs) -> UnixMs {
    deadline_ms.plus(if backend == Backend::Wallet { WALLET_REQUESTS_LIVE } else { LATE_REQUESTS_WITHIN })
}

/// Returns a payer's note about an order that was absent when it asked after the deadline.
pub fn absence(backend: Backend, deadline_ms: UnixMs, made_ms: UnixMs, asked_at: UnixMs) -> Note {
    let forgotten_at = made_ms.plus(DAY * (backend.deadline_days_max() + REMEMBERED_DAYS_MORE));
    let is_final = (requests_end(backend, deadline_ms)..forgotten_at).contains(&asked_at);
    if is_final { expiry(deadline_ms, made_ms) } else { Note::new(NoteKind::Blocked, TOO_LATE) }
}

/// Returns the note that lets treasurers give an id up. It depends on the deadline, so moving that voids it.
fn expiry(deadline_ms: UnixMs, made_ms: UnixMs) -> Note {
    let seconds = deadline_ms.since(made_ms).as_secs();
    let text =
        format!("the back end did not take the order in the {seconds} s until the deadline, and never will");
    Note::new(NoteKind::Expired, &text)
}

/// The effect that closing would have now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CloseOutlook {
    /// Orders that would be closed.
    pub due: Tally,
    /// Purses whose order the back end has accepted, or may have.
    pub undecided: LeftOut,
    /// Purses whose order was rejected although it is within the maximum.
    pub within_maximum: LeftOut,
    /// Purses that lack finance's signature, or that a payer has stopped.
    pub stopped: LeftOut,
}

/// The fate of a payer's open order.
enum Fate {
    Closed(Fen, Box<PurseCommand>),
    Undecided,
    WithinMaximum,
    Stopped,
}

impl MandatedPurses<'_> {
    /// Returns true if payers send nothing any more.
    pub fn is_past_deadline(&self) -> bool {
        self.now >= self.terms().deadline_ms
    }

    /// Returns what would be closed now, if the back end takes orders within `bounds`. It changes nothing.
    pub async fn close_outlook(&self, bounds: Bounds) -> Result<CloseOutlook, FileError> {
        let mut outlook = CloseOutlook::default();
        let mut purses = self.purses();
        while let Some(page) = self.next_page(&mut purses).await? {
            for purse in &page {
                match self.fate(purse, bounds) {
                    Some(Fate::Closed(amount, _)) => outlook.due.add(amount),
                    Some(Fate::Undecided) => outlook.undecided.add(purse),
                    Some(Fate::WithinMaximum) => outlook.within_maximum.add(purse),
                    Some(Fate::Stopped) => outlook.stopped.add(purse),
                    None => {}
                }
            }
        }
        Ok(outlook)
    }

    /// Closes orders, up to the `approved` number and sum. Returns those that this call has closed.
    pub async fn close(&self, bounds: Bounds, mut approved: Tally) -> Result<Tally, FileError> {
        let mut closed = Tally::default();
        let mut purses = self.purses();
        while let Some(page) = self.next_page(&mut purses).await? {
            let mut amounts = Vec::new();
            let mut commands = Vec::new();
            for purse in &page {
                if let Some(Fate::Closed(amount, command)) = self.fate(purse, bounds)
                    && approved.take(amount)
                {
                    amounts.push(amount);
                    commands.push(*command);
                }
            }
            for (amount, is_taken) in amounts.into_iter().zip(self.execute(&commands).await?) {
                if is_taken {
                    closed.add(amount);
                }
            }
        }
        Ok(closed)
    }

    /// Decides about a purse; `None` if no payer has an open order in it.
    fn fate(&self, purse: &Purse, bounds: Bounds) -> Option<Fate> {
        let (id, order) = purse.open_order().filter(|(_, order)| !order.by_file)?;
        if !self.is_sound(purse) {
            return Some(Fate::Stopped);
        }
        let command = if self.is_past_deadline() {
            if purse.note != Some(expiry(self.terms().deadline_ms, order.made_ms)) {
                return Some(Fate::Undecided);
            }
            PurseCommand::Conclude { id, conclusion: Conclusion::Refused(TOO_LATE.to_owned()), at: self.now }
        } else {
            if !matches!(purse.note_kind(), Some(NoteKind::Blocked | NoteKind::Failing)) {
                return Some(Fate::Undecided);
            }
            let Some(maximum) = bounds.maximum.filter(|maximum| order.amount > *maximum) else {
                return Some(Fate::WithinMaximum);
            };
            PurseCommand::Reduce {
                id,
                amount: without_unpayable_rest(maximum, unfinished(purse), bounds.minimum),
            }
        };
        Some(Fate::Closed(order.amount, Box::new(command)))
    }
}

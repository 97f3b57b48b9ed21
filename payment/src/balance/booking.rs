//! Decides whether an account takes an entry that treasurers ask for. Pure.
//!
//! Invariants: no entry takes more than the balance, except a transfer that a restore has lost. An entry that the
//! account has is never added again, so a command can be repeated at any time.

use ticket::deposit::is_reference;
use ticket::id::BuildId;
use ticket::money::Fen;

use super::{BalanceBook, Change, Holder, Line, SponsorAccount};
use crate::cash::{Fact, RefundPart};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The sum is zero, or the reference is no line of text.
    Malformed,
    /// The reference is booked with this other sum.
    ReferenceUsed(Fen),
    /// The balance is only this much.
    ExceedsBalance(Fen),
    /// The deposit with this reference is only this much.
    ExceedsDeposit(Fen),
    /// The balance will change, because the event is not refunded.
    NotSettled,
    /// This transfer was booked, and then reversed.
    Reversed,
    /// No transfer with this reference stands.
    NoTransfer,
    /// A confirmation has to name this balance.
    OtherBalance(Fen),
}

/// Returns the line that an entry about a sponsor stands for; `None` for any other entry.
pub fn line_of(fact: &Fact) -> Option<Line> {
    let RefundPart { sponsor_id, fen, reference } = fact.refund_part()?.clone();
    let change = match fact {
        Fact::Transferred(_) => Change::Transferred { fen, reference },
        Fact::TakenBack(_) => Change::TakenBack { fen, reference },
        Fact::Reversed(_) => Change::Reversed { fen, reference },
        _ => Change::Confirmed { fen, reference },
    };
    Some((sponsor_id, change))
}

/// Returns true if two references differ at most in case and punctuation.
pub(super) fn are_alike(one: &str, other: &str) -> bool {
    let bare = |text: &str| text.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "");
    bare(one) == bare(other)
}

impl BalanceBook {
    /// Returns the id of another event for which a sponsor has the same transfer. One transfer may cover several
    /// events, but hardly with equal parts.
    pub fn event_with_transfer(&self, build: BuildId, holder: &Holder, part: &RefundPart) -> Option<&str> {
        let mut others = self.events.iter().filter(|(other, _)| **other != build);
        others.find_map(|(_, event)| {
            let account =
                event.accounts.get(&part.sponsor_id).filter(|it| it.holder.shares_account(holder))?;
            (account.lookalike_transfer(&part.reference) == Some(part.fen)).then_some(event.event.as_str())
        })
    }
}

impl SponsorAccount {
    /// Returns true if the change is to be added, and false if nothing is left to do.
    pub fn takes(&self, change: &Change) -> Result<bool, Refusal> {
        let (Change::Transferred { fen, reference }
        | Change::TakenBack { fen, reference }
        | Change::Reversed { fen, reference }
        | Change::Confirmed { fen, reference }) = change
        else {
            return Err(Refusal::Malformed);
        };
        if fen.is_zero() || !is_reference(reference) {
            return Err(Refusal::Malformed);
        }
        if self.has(change) {
            let is_reversed = matches!(change, Change::Transferred { .. })
                && self.standing_transfer(reference) != Some(*fen);
            let refusal = self.standing_transfer(reference).map_or(Refusal::Reversed, Refusal::ReferenceUsed);
            return if is_reversed { Err(refusal) } else { Ok(false) };
        }
        match change {
            Change::Reversed { .. } => match self.standing_transfer(reference) {
                Some(sent) if sent == *fen => Ok(true),
                Some(sent) => Err(Refusal::ReferenceUsed(sent)),
                None => Err(Refusal::NoTransfer),
            },
            Change::Confirmed { .. } if self.assumed_ms().is_none() => Ok(false),
            Change::Confirmed { .. } if !self.is_settled() => Err(Refusal::NotSettled),
            Change::Confirmed { .. } if *fen != self.balance() => Err(Refusal::OtherBalance(self.balance())),
            Change::Confirmed { .. } => Ok(true),
            Change::Transferred { .. } => self.check_leaving(*fen, self.lookalike_transfer(reference)),
            _ => match self.deposited_as(reference).filter(|deposited| deposited < fen) {
                Some(deposited) => Err(Refusal::ExceedsDeposit(deposited)),
                None => self.check_leaving(*fen, self.taken_back_as(reference)),
            },
        }
    }

    /// Does the same while a restore may have lost the refund or the lapse that came before a transfer.
    pub fn takes_after_restore(&self, change: &Change) -> Result<bool, Refusal> {
        match (self.takes(change), change) {
            (Err(Refusal::NotSettled | Refusal::ExceedsBalance(_)), Change::Transferred { fen, .. })
                if *fen <= self.unspent() =>
            {
                Ok(true)
            }
            (verdict, _) => verdict,
        }
    }

    fn check_leaving(&self, fen: Fen, booked: Option<Fen>) -> Result<bool, Refusal> {
        match booked {
            Some(other) => Err(Refusal::ReferenceUsed(other)),
            None if fen <= self.balance() => Ok(true),
            None if self.is_settled() => Err(Refusal::ExceedsBalance(self.balance())),
            None => Err(Refusal::NotSettled),
        }
    }

    /// Returns the sum of the transfer with this reference, unless that is reversed.
    fn standing_transfer(&self, wanted: &str) -> Option<Fen> {
        self.changes().rev().find_map(|change| match change {
            Change::Transferred { fen, reference } if reference == wanted => Some(Some(*fen)),
            Change::Reversed { reference, .. } if reference == wanted => Some(None),
            _ => None,
        })?
    }

    /// Returns the sum of a standing transfer with a reference like this one.
    fn lookalike_transfer(&self, wanted: &str) -> Option<Fen> {
        self.changes().find_map(|change| match change {
            Change::Transferred { reference, .. } if are_alike(reference, wanted) => {
                self.standing_transfer(reference)
            }
            _ => None,
        })
    }

    fn deposited_as(&self, wanted: &str) -> Option<Fen> {
        self.changes().rev().find_map(|change| match change {
            Change::Deposited { fen, reference, .. } if reference == wanted => Some(*fen),
            _ => None,
        })
    }

    fn taken_back_as(&self, wanted: &str) -> Option<Fen> {
        self.changes().find_map(|change| match change {
            Change::TakenBack { fen, reference } if reference == wanted => Some(*fen),
            _ => None,
        })
    }
}

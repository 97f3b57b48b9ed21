//! One sponsor's money in one event, as the sum of its changes. Pure.
//!
//! Invariant: balance = paid in + carried in - what left - what the event holds.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use ticket::deposit::OWN_FUNDS;
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;
use world::mutant::{Mutant, armed};

use super::total;

/// A sponsor as the last plan with its batches has named it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// Its number or code in the budget.
    pub label: String,
    pub name: String,
    pub accounts: BTreeSet<String>,
}

impl Holder {
    pub fn is_own_funds(&self) -> bool {
        !self.accounts.is_empty() && self.accounts.iter().all(|account| account == OWN_FUNDS)
    }

    /// Returns true if both have paid from one bank account. Two workbooks may give one id to different companies.
    pub(super) fn shares_account(&self, other: &Holder) -> bool {
        self.accounts.intersection(&other.accounts).any(|account| account != OWN_FUNDS)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Holder(Holder),
    /// An earlier version has launched the event, so nobody has booked that its money arrived.
    Inherited,
    /// The budget lists no deposits, so the sponsor's total counts as one.
    Assumed {
        fen: Fen,
    },
    /// Listed deposits take the place of the assumed one.
    Replaced {
        fen: Fen,
    },
    Deposited {
        fen: Fen,
        date: String,
        reference: String,
    },
    /// The balance of an earlier event funds this one.
    CarriedIn {
        fen: Fen,
        from: BuildId,
    },
    /// The other side of [`Change::CarriedIn`]. It is not stored.
    CarriedOver {
        fen: Fen,
        event: String,
    },
    /// The plan in force can hand out this much in all.
    Reserved {
        fen: Fen,
    },
    /// The event is refunded, and its winners have got this much in all, or are owed it.
    Spent {
        fen: Fen,
    },
    TakenBack {
        fen: Fen,
        reference: String,
    },
    Transferred {
        fen: Fen,
        reference: String,
    },
    /// The transfer with this reference was booked wrongly, or has come back.
    Reversed {
        fen: Fen,
        reference: String,
    },
    /// Two treasurers have found that a balance whose deposits were never listed is at the bank.
    Confirmed {
        fen: Fen,
        reference: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MovementKind {
    /// More was paid in than the budget names.
    Surplus,
    /// The budget has named more than was paid in.
    Shortfall,
    TakenBack,
    Transferred,
    Reversed,
    CarriedOver,
}

impl MovementKind {
    /// Returns true if it raises what is due to the sponsor.
    pub fn is_inward(self) -> bool {
        matches!(self, MovementKind::Surplus | MovementKind::Reversed)
    }
}

/// A sum by which the balance differs from the refunded and lapsed money.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Movement {
    pub at_ms: UnixMs,
    pub kind: MovementKind,
    pub fen: Fen,
    pub reference: String,
}

/// The totals of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Returns {
    pub deposited_fen: Fen,
    pub carried_in_fen: Fen,
    pub carried_over_fen: Fen,
    /// Transfers that are not reversed.
    pub transferred_fen: Fen,
    pub taken_back_fen: Fen,
    /// The balance.
    pub due_fen: Fen,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SponsorAccount {
    pub holder: Holder,
    history: Vec<(UnixMs, Change)>,
}

/// Adds up the sums of one kind of change.
macro_rules! sum_of {
    ($account:expr, $kind:ident) => {
        total($account.changes().filter_map(|change| match change {
            Change::$kind { fen, .. } => Some(*fen),
            _ => None,
        }))
    };
}

fn less(whole: Fen, part: Fen) -> Fen {
    whole.checked_sub(part).unwrap_or_default()
}

impl SponsorAccount {
    pub(super) fn note(&mut self, at_ms: UnixMs, change: Change) {
        match change {
            Change::Holder(holder) => self.holder = holder,
            change => self.history.push((at_ms, change)),
        }
    }

    pub fn changes(&self) -> impl DoubleEndedIterator<Item = &Change> {
        self.history.iter().map(|(_, change)| change)
    }

    pub(super) fn has(&self, change: &Change) -> bool {
        self.changes().any(|known| known == change)
    }

    pub fn is_settled(&self) -> bool {
        self.changes().any(|change| matches!(change, Change::Spent { .. }))
    }

    /// Returns false for an inherited account whose deposits nobody has listed or confirmed.
    pub fn may_fund(&self) -> bool {
        !self.has(&Change::Inherited) || self.assumed_ms().is_none()
    }

    /// Returns the time at which a total was last counted as a deposit, unless that is replaced or confirmed.
    pub(super) fn assumed_ms(&self) -> Option<UnixMs> {
        let is_confirmed = self.changes().any(|change| matches!(change, Change::Confirmed { .. }));
        let (at_ms, _) = self.history.iter().rfind(|(_, change)| matches!(change, Change::Assumed { .. }))?;
        (!is_confirmed && !self.assumed().is_zero()).then_some(*at_ms)
    }

    /// Returns the part of the deposits that only a budget's total stands for.
    pub(super) fn assumed(&self) -> Fen {
        less(sum_of!(self, Assumed), sum_of!(self, Replaced))
    }

    /// Returns the sum of the transfer with this reference, also if that is reversed.
    pub fn transfer(&self, wanted: &str) -> Option<Fen> {
        self.changes().rev().find_map(|change| match change {
            Change::Transferred { fen, reference } if reference == wanted => Some(*fen),
            _ => None,
        })
    }

    fn deposited(&self) -> Fen {
        total([self.assumed(), sum_of!(self, Deposited)])
    }

    /// Returns the money that the event has reserved, or spent.
    pub fn held(&self) -> Fen {
        let held = self.changes().rev().find_map(|change| match change {
            Change::Reserved { fen } | Change::Spent { fen } => Some(*fen),
            _ => None,
        });
        held.unwrap_or_default()
    }

    fn came(&self) -> Fen {
        total([self.deposited(), sum_of!(self, CarriedIn), sum_of!(self, Reversed)])
    }

    fn went(&self) -> Fen {
        let transferred =
            if armed(Mutant::TransferForgotten) { Fen::ZERO } else { sum_of!(self, Transferred) };
        total([self.held(), sum_of!(self, TakenBack), transferred, sum_of!(self, CarriedOver)])
    }

    pub fn balance(&self) -> Fen {
        less(self.came(), self.went())
    }

    /// Returns the balance that would be left if the event held nothing.
    pub(super) fn unspent(&self) -> Fen {
        less(total([self.came(), self.held()]), self.went())
    }

    /// Returns the money that the event holds, and the sponsor has not paid.
    pub(super) fn lack(&self) -> Fen {
        less(self.went(), self.came())
    }

    pub fn returns(&self) -> Returns {
        Returns {
            deposited_fen: self.deposited(),
            carried_in_fen: sum_of!(self, CarriedIn),
            carried_over_fen: sum_of!(self, CarriedOver),
            transferred_fen: less(sum_of!(self, Transferred), sum_of!(self, Reversed)),
            taken_back_fen: sum_of!(self, TakenBack),
            due_fen: self.balance(),
        }
    }

    /// Returns the movements of a sponsor whose batches are `funded` with this much in the event's books.
    pub fn movements(&self, funded: Fen) -> Vec<Movement> {
        let mut movements = Vec::new();
        let mut planned_ms = UnixMs::default();
        for (at_ms, change) in &self.history {
            let (kind, fen, reference) = match change {
                Change::TakenBack { fen, reference } => (MovementKind::TakenBack, fen, reference),
                Change::Transferred { fen, reference } => (MovementKind::Transferred, fen, reference),
                Change::Reversed { fen, reference } => (MovementKind::Reversed, fen, reference),
                Change::CarriedOver { fen, event } => (MovementKind::CarriedOver, fen, event),
                Change::Spent { .. } | Change::Confirmed { .. } => continue,
                _ => {
                    planned_ms = *at_ms;
                    continue;
                }
            };
            movements.push(Movement { at_ms: *at_ms, kind, fen: *fen, reference: reference.clone() });
        }
        let paid_in = total([self.deposited(), sum_of!(self, CarriedIn)]);
        let differences = [
            (MovementKind::Surplus, less(paid_in, funded)),
            (MovementKind::Shortfall, less(funded, paid_in)),
        ];
        if let Some((kind, fen)) = differences.into_iter().find(|(_, fen)| !fen.is_zero()) {
            movements.insert(0, Movement { at_ms: planned_ms, kind, fen, reference: String::new() });
        }
        movements
    }
}

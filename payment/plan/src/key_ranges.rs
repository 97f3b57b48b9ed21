//! Assigns data keys to the cells of a build.
//!
//! Cells are ordered by slot, then batch, then file. A key takes consecutive cells while they
//! fit its budget. Each slot begins a new key, so that keys can be activated slot by slot. A cell that
//! exceeds one key's budget gets keys of its own.
//!
//! Invariant: no key protects more than its budget.

use ticket::id::KeyId;
use ticket::manifest::KeyEntry;
use ticket::money::Fen;

use super::error::BuildError;
use super::limits::KEY_COUNT_MAX;

/// Consecutive data keys for the packets of one cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyRange {
    pub first: u16,
    pub last: u16,
}

pub(crate) struct KeyAssigner {
    budget_fen: u64,
    /// Keys given out so far; the last is the current one. May pass the limit: `finish` refuses that.
    given: u64,
    /// Money that the current key protects; `None`: it takes no more.
    spent_fen: Option<u64>,
}

impl KeyAssigner {
    pub fn new(budget: Fen) -> KeyAssigner {
        assert!(budget.get() > 0, "the script was checked to give keys a budget");
        KeyAssigner { budget_fen: budget.get(), given: 0, spent_fen: None }
    }

    pub(crate) fn begin_slot(&mut self) {
        self.spent_fen = None;
    }

    pub(crate) fn assign(&mut self, total_fen: u64, largest: Fen) -> KeyRange {
        let first = match self.spent_fen {
            _ if total_fen > self.budget_fen => {
                let first = self.given + 1;
                self.given += keys_within(self.budget_fen, total_fen, largest.get());
                self.spent_fen = None;
                first
            }
            Some(spent) if spent + total_fen <= self.budget_fen => {
                self.spent_fen = Some(spent + total_fen);
                self.given
            }
            _ => {
                self.given += 1;
                self.spent_fen = Some(total_fen);
                self.given
            }
        };
        assert!((1..=self.given).contains(&first), "keys {first} to {} are given out", self.given);
        // Numbers past the limit are never used: `finish` refuses them.
        let narrow = |key: u64| u16::try_from(key).unwrap_or(u16::MAX);
        KeyRange { first: narrow(first), last: narrow(self.given) }
    }

    pub fn finish(self) -> Result<u16, BuildError> {
        let given = self.given;
        let budget = Fen::new(self.budget_fen);
        u16::try_from(given).map_err(|_| {
            let needed = format!("the event needs {given} data keys of {budget} yuan each");
            let hint = "raise seal.key_budget_yuan";
            BuildError::Placement(format!("{needed}, but the maximum is {KEY_COUNT_MAX}; {hint}"))
        })
    }
}

/// Returns the maximum number of keys that a cell needs if each key takes packets until the next would not
/// fit. A full key holds more than its budget minus one packet, and two consecutive keys hold more than one
/// budget.
fn keys_within(budget_fen: u64, total_fen: u64, largest_fen: u64) -> u64 {
    assert!(largest_fen <= budget_fen, "a packet of {largest_fen} fen, and keys protect {budget_fen}");
    let by_packet = total_fen / (budget_fen - largest_fen + 1) + 1;
    let by_pairs = total_fen / (budget_fen + 1) * 2 + 1;
    by_packet.min(by_pairs)
}

pub(crate) struct CellKeys {
    budget_fen: u64,
    last: u16,
    next: Option<u16>,
}

impl CellKeys {
    pub fn new(KeyRange { first, last }: KeyRange, budget: Fen) -> CellKeys {
        assert!((1..=last).contains(&first), "a cell has keys {first} to {last}");
        CellKeys { budget_fen: budget.get(), last, next: Some(first) }
    }

    /// Returns the next key with as many of the cell's remaining packets as it may protect.
    pub fn next(&mut self, amounts: &[u32]) -> KeyEntry {
        let key = self.next.filter(|key| *key <= self.last).expect("enough keys were reserved");
        self.next = key.checked_add(1);
        let mut count = 0;
        let mut amount_fen = 0;
        for amount in amounts {
            if amount_fen + u64::from(*amount) > self.budget_fen {
                break;
            }
            count += 1;
            amount_fen += u64::from(*amount);
        }
        assert!(count > 0, "no packet is worth more than a key may protect");
        assert!(amount_fen <= self.budget_fen, "key {key} protects {amount_fen} of {}", self.budget_fen);
        KeyEntry { key: KeyId(key), count, amount_fen: Fen::new(amount_fen) }
    }
}

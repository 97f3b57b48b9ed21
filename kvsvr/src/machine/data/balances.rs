//! The balances that the commands of one request use. Hundreds of commands change the same few accounts, so each
//! is read once and written once.
//!
//! Invariant: the commands see and store the same values as if each had written its balances itself.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::procedure::{Balance, decode_balance};

#[derive(Clone, Copy)]
enum Known {
    Stored(Balance),
    Changed(i64),
}

#[derive(Default)]
pub(super) struct Balances {
    known: RefCell<BTreeMap<Bytes, Known>>,
}

impl Balances {
    /// Returns a balance. Only its first use calls `read`.
    pub fn get(&self, key: &[u8], read: impl FnOnce() -> Option<Bytes>) -> Balance {
        let known = self.known.borrow().get(key).copied();
        match known {
            Some(Known::Stored(balance)) => balance,
            Some(Known::Changed(balance)) => Ok(Some(balance)),
            None => {
                let balance = decode_balance(read());
                self.known.borrow_mut().insert(Bytes::copy_from_slice(key), Known::Stored(balance));
                balance
            }
        }
    }

    pub fn set(&mut self, key: Bytes, balance: i64) {
        self.known.get_mut().insert(key, Known::Changed(balance));
    }

    /// Forgets all balances, and returns the pairs to write for those that have changed.
    pub fn take_writes(&mut self) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.known.take().into_iter().filter_map(|(key, known)| match known {
            Known::Changed(balance) => Some((key, Bytes::copy_from_slice(&balance.to_be_bytes()))),
            Known::Stored(_) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_postings_read_and_write_their_account_once() {
        let mut balances = Balances::default();
        let mut reads = 0;
        for _ in 0..1_000 {
            let [_, before] = ["refunded", "escrow"].map(|account| {
                let read = || {
                    reads += 1;
                    None
                };
                balances.get(account.as_bytes(), read).unwrap()
            });
            balances.set("escrow".into(), before.unwrap_or(0) - 1);
        }
        assert_eq!(reads, 2);
        let sum = Bytes::copy_from_slice(&i64::to_be_bytes(-1_000));
        assert_eq!(Vec::from_iter(balances.take_writes()), [(Bytes::from("escrow"), sum)]);
    }
}

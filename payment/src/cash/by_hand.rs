//! The lists from which finance pays winners by hand. Pure.
//!
//! The first list has all winners but the held ones. Each later list has those who were freed since. What is held in the
//! end can lapse.
//!
//! Invariant: a winner is on one list at most, because each list holds only winners whom the one before it held.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use ticket::id::{BatchId, UserId};
use ticket::manifest::Manifest;
use ticket::money::{self, Fen, Tally};

use super::{CashBook, Entry, Fact, Way};

/// Winners whom one list can hold back, because its entry has to fit into one write.
pub const HELD_MAX: usize = 5_000;
pub const FIRST_LIST: u32 = 1;
pub const LAPSE_NAME: &str = "hand-lapse";

/// Money by batch.
pub type BatchSums = Vec<(BatchId, Fen)>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandList {
    pub number: u32,
    /// Its winners, and their money.
    pub payees: Tally,
    /// The winners who are on no list yet.
    pub held: BTreeSet<UserId>,
    pub held_fen: BatchSums,
}

/// Returns the name of the entry which says that a list is paid.
pub fn payment_name(number: u32) -> String {
    match number {
        FIRST_LIST => "paid-by-hand".to_owned(),
        later => format!("paid-by-hand/{later:010}"),
    }
}

pub fn total(sums: &[(BatchId, Fen)]) -> Fen {
    money::sum(sums.iter().map(|(_, fen)| *fen)).unwrap_or(Fen::MAX)
}

/// Adds up one sponsor's part.
pub fn part_of(sums: &[(BatchId, Fen)], manifest: &Manifest, sponsor_id: u32) -> Fen {
    let is_own = |batch| manifest.batch(batch).is_some_and(|entry| entry.sponsor_id == sponsor_id);
    money::sum(sums.iter().filter(|(batch, _)| is_own(*batch)).map(|(_, fen)| *fen)).unwrap_or(Fen::MAX)
}

impl Fact {
    /// Returns the entry which says that finance has paid a list.
    pub fn paid_list(number: u32, fen: Fen) -> Fact {
        Fact::PaidByHand { fen, list: (number != FIRST_LIST).then_some(number) }
    }
}

impl CashBook {
    /// Returns the lists, by number.
    pub fn hand_lists(&self) -> impl DoubleEndedIterator<Item = &HandList> {
        self.0.values().filter_map(|entry| match &entry.fact {
            Fact::HandList(list) => Some(list),
            _ => None,
        })
    }

    pub fn hand_payment(&self, number: u32) -> Option<&Entry> {
        self.get(&payment_name(number))
    }

    /// Returns each payment by hand with the money that was held then, the oldest first.
    pub fn hand_payments(&self) -> impl Iterator<Item = (&Entry, Fen, &[(BatchId, Fen)])> {
        self.0.values().filter_map(|entry| {
            let Fact::PaidByHand { fen, list } = entry.fact else { return None };
            let own = self.hand_lists().find(|it| it.number == list.unwrap_or(FIRST_LIST));
            Some((entry, fen, own.map_or(&[][..], |own| &own.held_fen)))
        })
    }

    /// Returns the sum of all payments by hand; `None` before the first.
    pub fn paid_by_hand(&self) -> Option<Fen> {
        let sums = self.hand_payments().map(|(_, fen, _)| fen);
        sums.reduce(|sum, fen| sum.checked_add(fen).unwrap_or(Fen::MAX))
    }

    /// Returns true once finance has a list or has paid, so that a new hold comes too late.
    pub fn is_handed_over(&self) -> bool {
        self.way() == Some(Way::ByHand)
            && (self.hand_lists().next().is_some() || self.paid_by_hand().is_some())
    }

    /// Returns the list that is not booked as paid.
    pub fn open_hand_list(&self) -> Option<&HandList> {
        self.hand_lists().next_back().filter(|list| self.hand_payment(list.number).is_none())
    }

    /// Returns the number of the open list, or of the one that would follow.
    pub fn unpaid_list_number(&self) -> u32 {
        FIRST_LIST.saturating_add(u32::try_from(self.hand_payments().count()).unwrap_or(u32::MAX))
    }

    /// Returns true if no list is open, and some winners may be on none.
    pub fn takes_hand_list(&self) -> bool {
        let is_first = self.hand_lists().next().is_none() && self.paid_by_hand().is_none();
        is_first || (self.holding_list().is_some() && self.open_hand_list().is_none())
    }

    /// Returns what finance has to pay now, of this credited money.
    pub fn to_pay_by_hand(&self, credited: Fen) -> Fen {
        match self.open_hand_list() {
            Some(list) => list.payees.fen,
            None if self.paid_by_hand().is_some() => Fen::ZERO,
            None => credited,
        }
    }

    /// Returns the credited money that the payments so far have left out, also if it has lapsed since.
    pub fn left_out_by_hand(&self) -> &[(BatchId, Fen)] {
        self.hand_payments().last().map_or(&[], |(.., held)| held)
    }

    pub fn lapsed_by_hand(&self) -> &[(BatchId, Fen)] {
        match self.get(LAPSE_NAME).map(|entry| &entry.fact) {
            Some(Fact::HandLapse { batches }) => batches,
            _ => &[],
        }
    }

    /// Returns the last list, if it holds money that has not lapsed.
    pub fn holding_list(&self) -> Option<&HandList> {
        self.hand_lists().next_back().filter(|list| !list.held.is_empty() && self.get(LAPSE_NAME).is_none())
    }
}

/// Returns the number of the list that has a winner; `None` for a held one. Without lists, one payment has all.
pub fn list_of(lists: &[&HandList], user: UserId) -> Option<u32> {
    if lists.is_empty() {
        return Some(FIRST_LIST);
    }
    lists.iter().find(|list| !list.held.contains(&user)).map(|list| list.number)
}

#[cfg(test)]
mod tests {
    use ticket::control::{decode, encode};

    use super::*;

    const SAMPLES: [&str; 5] = [
        r#"{"format":1,"booked_ms":1,"hand_list":{"number":1,"payees":{"count":2,"fen":600},"held":[7,8],"held_fen":[[1,50]]}}"#,
        r#"{"format":1,"booked_ms":2,"paid_by_hand":{"fen":600}}"#,
        r#"{"format":1,"booked_ms":3,"hand_list":{"number":2,"payees":{"count":1,"fen":20},"held":[8],"held_fen":[[1,30]]}}"#,
        r#"{"format":1,"booked_ms":4,"paid_by_hand":{"fen":20,"list":2}}"#,
        r#"{"format":1,"booked_ms":5,"hand_lapse":{"batches":[[1,30]]}}"#,
    ];

    fn book(entries: usize) -> CashBook {
        let mut book = CashBook::default();
        for sample in &SAMPLES[..entries] {
            book.add(decode("an entry", sample.as_bytes()).expect("an entry"));
        }
        book
    }

    #[test]
    fn the_bytes_of_entries_are_frozen() {
        let written = |entry: &Entry| String::from_utf8(encode(entry).to_vec()).expect("JSON");
        assert_eq!(book(SAMPLES.len()).entries().into_iter().map(written).collect::<Vec<_>>(), SAMPLES);
    }

    #[test]
    fn each_winner_is_on_one_list_or_held() {
        let book = book(SAMPLES.len());
        let lists = Vec::from_iter(book.hand_lists());
        assert_eq!([6, 7, 8].map(|user| list_of(&lists, UserId(user))), [Some(1), Some(2), None]);
        assert_eq!(list_of(&[], UserId(8)), Some(FIRST_LIST));
    }

    #[test]
    fn only_an_open_list_is_to_be_paid_and_the_rest_stays_held_until_it_lapses() {
        let state = |entries| {
            let book = book(entries);
            let held = book.holding_list().map(|list| total(&list.held_fen));
            let sums = [Some(book.to_pay_by_hand(Fen::new(650))), book.paid_by_hand(), held];
            (sums.map(|fen| fen.unwrap_or_default().get()), total(book.lapsed_by_hand()).get())
        };
        assert_eq!(state(0), ([650, 0, 0], 0));
        assert_eq!(state(1), ([600, 0, 50], 0));
        assert_eq!(state(2), ([0, 600, 50], 0));
        assert_eq!(state(3), ([20, 600, 30], 0));
        assert_eq!(state(4), ([0, 620, 30], 0));
        assert_eq!(state(5), ([0, 620, 0], 30));
    }
}

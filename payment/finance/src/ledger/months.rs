//! Keeps the ledger of a past month as it was first exported. Pure.
//!
//! An export closes all months before its own, and records their sums. The books can still come to differ from those:
//! a pending packet is credited, an open waits in the queue, or an amendment is taken back. Such a difference is
//! a correction, which the first export that finds it books on its own day.
//!
//! Invariants: closings are only added. The postings of an export, corrections included, add up to the books.
//!
//! Not here: where the closings are kept.

use std::collections::BTreeMap;

use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use ticket::control::FORMAT;
use ticket::id::BatchId;
use world::UnixMs;

use super::postings::Kind;

/// The fields that the transactions of one sum have in common. The accounts are named, because a later plan may lack
/// their batch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Heading {
    pub date: Date,
    pub kind: Kind,
    /// The debited and the credited batch.
    pub batches: [BatchId; 2],
    pub reference: String,
    pub debit: String,
    pub credit: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sum {
    pub heading: Heading,
    pub sponsor: String,
    /// Only a correction can be negative.
    pub fen: i128,
}

/// A sum, with its place in the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Posted {
    pub sum: Sum,
    /// The day on which it corrects a closed month.
    pub corrects_on: Option<Date>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Closing {
    closed_ms: UnixMs,
    closed_on: Date,
    /// The sums of the months that it has closed, and the corrections that it has booked.
    sums: Vec<Sum>,
}

/// The closings of one build's ledger, the oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedMonths {
    format: u32,
    closings: Vec<Closing>,
}

impl Posted {
    pub fn date(&self) -> Date {
        self.corrects_on.unwrap_or(self.sum.heading.date)
    }
}

impl Default for ClosedMonths {
    fn default() -> ClosedMonths {
        ClosedMonths { format: FORMAT, closings: Vec::new() }
    }
}

impl ClosedMonths {
    /// Merges another directory's closings. If the two histories diverge, the one that closed first is kept.
    pub fn merge(&mut self, other: ClosedMonths) {
        let common =
            self.closings.iter().zip(&other.closings).take_while(|(own, theirs)| own == theirs).count();
        let Some(theirs) = other.closings.get(common) else { return };
        if self.closings.get(common).is_none_or(|own| theirs.closed_ms < own.closed_ms) {
            *self = other;
        }
    }

    /// Returns the ledger of books that have these sums at `now`, and closes the months before `today`.
    pub(super) fn post(&mut self, books: Vec<Sum>, now: UnixMs, today: Date) -> Vec<Posted> {
        // An older archive gives the ledger of its time.
        let known = self.closings.partition_point(|closing| closing.closed_ms <= now);
        let mut unposted: BTreeMap<Heading, Sum> =
            books.into_iter().map(|sum| (sum.heading.clone(), sum)).collect();
        let mut ledger = Vec::new();
        let mut closed_until = Date::MIN;
        for closing in &self.closings[..known] {
            for sum in &closing.sums {
                let rest = unposted.entry(sum.heading.clone()).or_insert(Sum { fen: 0, ..sum.clone() });
                rest.fen = rest.fen.saturating_sub(sum.fen);
            }
            ledger.extend(dated(closing.sums.iter().cloned(), closed_until, closing.closed_on));
            closed_until = closing.closed_on.first_of_month();
        }
        let new = dated(unposted.into_values().filter(|sum| sum.fen != 0), closed_until, today);

        let open_from = today.first_of_month();
        let past = new.iter().map(|posted| &posted.sum).filter(|sum| sum.heading.date < open_from);
        let sums: Vec<Sum> = past.cloned().collect();
        if known == self.closings.len() && (closed_until < open_from || !sums.is_empty()) {
            self.closings.push(Closing { closed_ms: now, closed_on: today, sums });
        }
        ledger.extend(new);
        ledger.sort_by_key(Posted::date);
        ledger
    }
}

/// Dates the sums that an export has found on this `day`, when the months before `closed_until` were closed.
fn dated(sums: impl Iterator<Item = Sum>, closed_until: Date, day: Date) -> Vec<Posted> {
    sums.map(|sum| Posted { corrects_on: (sum.heading.date < closed_until).then_some(day), sum }).collect()
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;
    use ticket::control::{decode, encode};

    use super::*;

    type Line = (Date, Kind, i128);

    const JANUARY: Date = date(2027, 1, 31);
    const FEBRUARY: Date = date(2027, 2, 2);
    const MARCH: Date = date(2027, 3, 1);

    fn sum(&(date, kind, fen): &Line) -> Sum {
        let heading = Heading {
            date,
            kind,
            batches: [BatchId(1); 2],
            reference: String::new(),
            debit: "A".to_owned(),
            credit: "B".to_owned(),
        };
        Sum { heading, sponsor: "S".to_owned(), fen }
    }

    fn export(months: &mut ClosedMonths, books: &[Line], today: Date) -> Vec<Line> {
        let now = UnixMs(today.day_of_year().unsigned_abs().into());
        let ledger = months.post(books.iter().map(sum).collect(), now, today);
        ledger.iter().map(|posted| (posted.date(), posted.sum.heading.kind, posted.sum.fen)).collect()
    }

    #[test]
    fn a_packet_that_is_credited_after_its_month_was_exported_changes_only_the_next() {
        let mut months = ClosedMonths::default();
        let pending = [(JANUARY, Kind::Opened, 500)];
        let credited = [(JANUARY, Kind::Credited, 500)];
        assert_eq!(export(&mut months, &pending, FEBRUARY), pending);

        let found_on = date(2027, 2, 10);
        let corrected = [pending[0], (found_on, Kind::Opened, -500), (found_on, Kind::Credited, 500)];
        for today in [found_on, MARCH, date(2027, 5, 1)] {
            assert_eq!(export(&mut months, &credited, today), corrected, "{today}");
        }
    }

    #[test]
    fn the_current_month_can_still_change() {
        let mut months = ClosedMonths::default();
        export(&mut months, &[(JANUARY, Kind::Opened, 500)], JANUARY);
        let credited = [(JANUARY, Kind::Credited, 500)];
        assert_eq!(export(&mut months, &credited, FEBRUARY), credited);
    }

    #[test]
    fn a_correction_stays_when_the_books_change_back() {
        let mut months = ClosedMonths::default();
        let funded = [(JANUARY, Kind::Funded, 900)];
        export(&mut months, &funded, FEBRUARY);
        export(&mut months, &[], MARCH);
        let later = date(2027, 3, 9);
        let expected = [funded[0], (MARCH, Kind::Funded, -900), (later, Kind::Funded, 900)];
        assert_eq!(export(&mut months, &funded, later), expected);
    }

    #[test]
    fn of_two_directories_the_one_that_closed_a_month_first_counts() {
        let closed_on = |today| {
            let mut months = ClosedMonths::default();
            export(&mut months, &[(JANUARY, Kind::Opened, 500)], today);
            months
        };
        for days in [[FEBRUARY, MARCH], [MARCH, FEBRUARY]] {
            let mut merged = ClosedMonths::default();
            days.into_iter().for_each(|day| merged.merge(closed_on(day)));
            assert_eq!(merged, closed_on(FEBRUARY));
        }
    }

    #[test]
    fn an_older_archive_neither_gets_corrections_nor_closes_a_month() {
        let mut months = ClosedMonths::default();
        export(&mut months, &[(JANUARY, Kind::Credited, 500)], MARCH);
        let before = months.clone();
        let pending = [(JANUARY, Kind::Opened, 500)];
        assert_eq!(export(&mut months, &pending, FEBRUARY), pending);
        assert_eq!(months, before);
    }

    #[test]
    fn the_bytes_of_closed_months_are_frozen() {
        let sample = concat!(
            r#"{"format":1,"closings":[{"closed_ms":33,"closed_on":"2027-02-02","sums":[{"heading":{"date":"#,
            r#""2027-01-31","kind":"opened","batches":[1,1],"reference":"","debit":"A","credit":"B"},"#,
            r#""sponsor":"S","fen":500}]}]}"#
        );
        let mut months = ClosedMonths::default();
        export(&mut months, &[(JANUARY, Kind::Opened, 500)], FEBRUARY);
        assert_eq!(encode(&months)[..], *sample.as_bytes());
        assert_eq!(decode::<ClosedMonths>("closings", sample.as_bytes()).expect("readable"), months);
    }
}

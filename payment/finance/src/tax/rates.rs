//! The rate of the tax in each month. Pure.
//!
//! Invariant: a month has the rate that was in force at its end, so no amendment changes a month that may be filed.

use std::collections::BTreeMap;

use ticket::campaign::TaxRate;

use super::Month;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rates {
    /// For each month in which the rate was changed, the rate of the months before it.
    before: BTreeMap<Month, TaxRate>,
    latest: Option<TaxRate>,
}

impl Rates {
    /// Returns one rate for all months.
    pub fn fixed(rate: TaxRate) -> Rates {
        Rates { before: BTreeMap::new(), latest: Some(rate) }
    }

    /// Takes the rate in force, and the changes in their order, each with the rate that it has replaced. Months
    /// without a rate had nothing to file, so they get the next one.
    pub(super) fn of(
        latest: Option<TaxRate>,
        changes: impl Iterator<Item = (Month, Option<TaxRate>)>,
    ) -> Rates {
        let mut before = BTreeMap::new();
        for (month, replaced) in changes {
            if let Some(replaced) = replaced {
                before.entry(month).or_insert(replaced);
            }
        }
        Rates { before, latest }
    }

    /// Returns true if no month has a rate.
    pub fn is_empty(&self) -> bool {
        self.latest.is_none() && self.before.is_empty()
    }

    /// Returns `None` if the organiser has not borne the tax since before the end of this month.
    pub fn of_month(&self, month: Month) -> Option<TaxRate> {
        let next_change = self.before.iter().find(|(changed, _)| month < **changed);
        next_change.map(|(_, rate)| *rate).or(self.latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_applies_from_its_own_month_on() {
        let month = |number: u8| format!("2027-{number}").parse::<Month>().expect("a month");
        let rate = |text: &str| text.parse::<TaxRate>().ok();
        let changes =
            [(month(2), None), (month(3), rate("20")), (month(3), rate("30")), (month(5), rate("10"))];
        let rates = Rates::of(None, changes.into_iter());
        let expected = [rate("20"), rate("20"), rate("10"), rate("10"), None];
        assert_eq!([1, 2, 3, 4, 5].map(|number| rates.of_month(month(number))), expected);
    }
}

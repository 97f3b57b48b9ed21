//! Lists what each winner was paid in one month, with the tax that the organiser bears on it.
//!
//! Invariant: a payment counts in the month of its result, in the event's time zone, and stays there. If it comes back
//! in a later month, that month has a negative line which names the first. So all months add up to what winners kept.
//!
//! Not here: the winners' names and identity numbers, which hongbao does not store.

mod rates;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use jiff::civil::Date;
use payment::payout::purse::movement::Movement;
use payment::payout::purse::{OrderState, Purse};
use payment::payout::store::Purses;
use payment::restored;
use serde::Serialize;
use sheet::table::{Cell, Column, FileKind, Layout};
use sheet::words::narrow;
use ticket::money::Fen;
use ticket::user::Login;
use world::UnixMs;

pub use self::rates::Rates;
use crate::error::{FinanceError, Result, damaged};
use crate::headers;
use crate::source::Source;

const LAYOUT: Layout = Layout {
    sheet: "tax",
    columns: &[
        Column { name: "user", width: 38 },
        Column { name: "net_yuan", width: 14 },
        Column { name: "gross_yuan", width: 14 },
        Column { name: "tax_yuan", width: 14 },
        Column { name: "net_fen", width: 14 },
        Column { name: "gross_fen", width: 14 },
        Column { name: "tax_fen", width: 14 },
        Column { name: "month", width: 10 },
        Column { name: "event", width: 24 },
    ],
};
const FIRST_YEAR: i16 = 1970;

/// A month of the calendar, by its first day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month(Date);

impl FromStr for Month {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Month, &'static str> {
        let text: String = text.trim_end_matches('月').chars().map(narrow).collect();
        let first_day = || {
            let (year, month) = text.split_once(['-', '/', '.', '年'])?;
            Date::new(year.parse().ok()?, month.parse().ok()?, 1).ok()
        };
        first_day().filter(|day| day.year() >= FIRST_YEAR).map(Month).ok_or("write a month like 2027-02")
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.strftime("%Y-%m"))
    }
}

/// The sums of the file, and the reasons why it may not be final.
#[derive(Default, Serialize)]
pub struct Exported {
    pub file: String,
    pub month: String,
    pub rate: String,
    pub winners: u64,
    /// These three are negative if more came back than was paid.
    pub net_fen: i64,
    pub gross_fen: i64,
    pub tax_fen: i64,
    /// The tax on payments of earlier months that came back in this one, by those months. `tax_fen` is lower by it.
    pub returned_tax_fen: BTreeMap<String, i64>,
    pub other_months_fen: Fen,
    /// Money in orders of this month or an earlier one that have no result yet.
    pub sending_fen: Fen,
    pub is_month_over: bool,
    /// True if a restore may have booked payments in another month than the back end made them.
    pub is_cut_by_restore: bool,
}

/// Returns the rates that the plan and its amendments have set.
pub async fn rates(source: &Source) -> Result<Rates> {
    let applied = payment::events::event_of(&*source.kv, source.manifest.build)
        .await?
        .map(|event| event.steering.amendments)
        .unwrap_or_default();
    let changes = source.manifest.amendments.iter().filter_map(|amendment| {
        let [replaced, _] = amendment.changes.tax_rates()?;
        let record = applied.iter().find(|record| record.id == amendment.id);
        let at = source.local(record.map_or(amendment.made_ms, |record| record.at_ms))?;
        Some((Month(at.date().first_of_month()), replaced))
    });
    Ok(Rates::of(source.manifest.tax_rate(), changes))
}

/// Returns the months in which winners were paid, or payments came back.
pub async fn months(source: &Source) -> Result<BTreeSet<Month>> {
    let by_hand = source.cash.hand_payments().filter_map(|(entry, ..)| source.local(entry.booked_ms));
    let mut months = BTreeSet::from_iter(by_hand.map(|time| Month(time.date().first_of_month())));
    let mut purses = Purses::new(&*source.kv, source.manifest.build);
    while let Some(page) = purses.next_page().await? {
        let times = page.iter().flat_map(Purse::movements).filter_map(|movement| source.local(movement.at));
        months.extend(times.map(|time| Month(time.date().first_of_month())));
    }
    Ok(months)
}

/// Writes one line for each winner who was paid in the month, and one for each earlier month of which money came back.
pub async fn export(
    source: &Source,
    out: &Path,
    kind: FileKind,
    month: Month,
    rates: &Rates,
) -> Result<Exported> {
    // It fails for a build that was never activated.
    source.winners().await?;
    let mut file = headers::create(out, kind, LAYOUT, source.language_of(kind))?;
    let write = |user: &Login, Line { month, net, tax }: Line| {
        Ok(file.add(&[
            Cell::Text(&user.to_string()),
            Cell::SignedYuan(net),
            Cell::SignedYuan(net + tax),
            Cell::SignedYuan(tax),
            Cell::SignedFen(net),
            Cell::SignedFen(net + tax),
            Cell::SignedFen(tax),
            Cell::Own(&month.to_string()),
            Cell::Text(&source.name),
        ])?)
    };
    let sums = list(source, month, rates, write).await?;
    file.publish()?;
    Ok(Exported { file: out.display().to_string(), ..sums })
}

/// Returns the sums of a month's file, without writing it.
pub async fn sums(source: &Source, month: Month, rates: &Rates) -> Result<Exported> {
    list(source, month, rates, |_, _| Ok(())).await
}

/// Returns one payment for each winner whom finance has paid by hand, at the time at which it booked that.
async fn paid_by_hand(source: &Source) -> Result<BTreeMap<Login, Movement>> {
    if source.cash.paid_by_hand().is_none() {
        return Ok(BTreeMap::new());
    }
    let payment = |(user, (number, amount))| {
        let at = source.cash.hand_payment(number)?.booked_ms;
        Some((user, Movement { order: 0, at, amount, returns: None }))
    };
    Ok(crate::hand_list::listed(source).await?.into_iter().filter_map(payment).collect())
}

fn overflow() -> FinanceError {
    damaged("the books' amounts overflow")
}

/// Calls `visit` with each line of a month, and returns their sums.
async fn list(
    source: &Source,
    month: Month,
    rates: &Rates,
    mut visit: impl FnMut(&Login, Line) -> Result<()>,
) -> Result<Exported> {
    let build = source.manifest.build;
    let month_of = |at: UnixMs| source.local(at).map(|time| Month(time.date().first_of_month()));
    let restored = restored::read(&*source.kv, build).await?;
    let lost_months = restored.map(|restored| month_of(restored.saved_ms)..=month_of(restored.restored_ms));
    let mut sums = Exported {
        month: month.to_string(),
        rate: rates.of_month(month).map(|rate| rate.to_string()).unwrap_or_default(),
        is_month_over: month_of(source.now) > Some(month),
        is_cut_by_restore: lost_months
            .is_some_and(|lost| lost.start() != lost.end() && lost.contains(&Some(month))),
        ..Exported::default()
    };
    let mut purses = Purses::new(&*source.kv, build);
    while let Some(page) = purses.next_page().await? {
        for purse in page {
            sums.add_others(&purse, month, &month_of).ok_or_else(overflow)?;
            for line in sums.add(&purse.movements(), month, &month_of, rates).ok_or_else(overflow)? {
                visit(&purse.release.login, line)?;
            }
        }
    }
    for (user, payment) in paid_by_hand(source).await? {
        for line in sums.add(&[payment], month, &month_of, rates).ok_or_else(overflow)? {
            visit(&user, line)?;
        }
    }
    Ok(sums)
}

/// A winner's line: the change of what he or she has kept of one month's payments, and of the tax on that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Line {
    month: Month,
    net: i64,
    tax: i64,
}

type MonthOf<'a> = &'a dyn Fn(UnixMs) -> Option<Month>;

/// Returns what a winner has kept of each month's payments after these movements; `None` if a sum overflows.
fn kept<'a>(
    movements: impl Iterator<Item = &'a Movement>,
    month_of: MonthOf<'_>,
) -> Option<BTreeMap<Month, Fen>> {
    let mut kept: BTreeMap<Month, Fen> = BTreeMap::new();
    for Movement { at, amount, returns, .. } in movements {
        let sum = kept.entry(month_of(returns.unwrap_or(*at))?).or_default();
        *sum = if returns.is_some() { sum.checked_sub(*amount) } else { sum.checked_add(*amount) }?;
    }
    Some(kept)
}

/// Returns the lines of one month. A month's tax is rounded once, also after a part of it has come back.
fn lines(movements: &[Movement], month: Month, month_of: MonthOf<'_>, rates: &Rates) -> Option<Vec<Line>> {
    let before = kept(movements.iter().filter(|movement| month_of(movement.at) < Some(month)), month_of)?;
    let after = kept(movements.iter().filter(|movement| month_of(movement.at) <= Some(month)), month_of)?;
    let rise = |from: Fen, to: Fen| to.get().checked_signed_diff(from.get());
    let mut lines = Vec::new();
    for (month, is) in after {
        let was = before.get(&month).copied().unwrap_or_default();
        if was != is {
            let tax_on = |net| rates.of_month(month).map_or(Some(Fen::ZERO), |rate| rate.tax_on(net));
            lines.push(Line { month, net: rise(was, is)?, tax: rise(tax_on(was)?, tax_on(is)?)? });
        }
    }
    Some(lines)
}

impl Exported {
    /// Adds the orders of a purse that this month's lines lack; `None` if a sum overflows.
    fn add_others(&mut self, purse: &Purse, month: Month, month_of: MonthOf<'_>) -> Option<()> {
        for order in &purse.orders {
            let sum = match order.state {
                OrderState::Paid if order.concluded_ms.and_then(month_of) != Some(month) => {
                    &mut self.other_months_fen
                }
                OrderState::Open if month_of(order.made_ms) <= Some(month) => &mut self.sending_fen,
                _ => continue,
            };
            *sum = sum.checked_add(order.amount)?;
        }
        Some(())
    }

    /// Adds one winner's payments, and returns their lines; `None` if a sum overflows.
    fn add(
        &mut self,
        movements: &[Movement],
        month: Month,
        month_of: MonthOf<'_>,
        rates: &Rates,
    ) -> Option<Vec<Line>> {
        let lines = lines(movements, month, month_of, rates)?;
        for line in &lines {
            self.net_fen = self.net_fen.checked_add(line.net)?;
            self.gross_fen = self.gross_fen.checked_add(line.net.checked_add(line.tax)?)?;
            self.tax_fen = self.tax_fen.checked_add(line.tax)?;
            if line.month == month {
                self.winners += 1;
            } else {
                let returned = self.returned_tax_fen.entry(line.month.to_string()).or_default();
                *returned = returned.checked_sub(line.tax)?;
            }
        }
        Some(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_is_read_as_people_write_it() {
        for text in ["2027-02", "2027/2", "2027年2月"] {
            assert_eq!(text.parse::<Month>().expect(text).to_string(), "2027-02");
        }
        for text in ["2027-13", "27-02", "2027-02-05", "2"] {
            assert!(text.parse::<Month>().is_err(), "{text}");
        }
    }

    /// Returns month, net and tax of the lines of one month of 2027. Here a time is the number of its month.
    fn lines_of(month: u64, movements: &[(u64, u64, Option<u64>)]) -> Vec<(String, i64, i64)> {
        let month_of = |at: UnixMs| format!("2027-{}", at.0).parse::<Month>().ok();
        let movement = |&(at, fen, returns): &(u64, u64, Option<u64>)| Movement {
            order: 0,
            at: UnixMs(at),
            amount: Fen::new(fen),
            returns: returns.map(UnixMs),
        };
        let movements: Vec<Movement> = movements.iter().map(movement).collect();
        // The rate is 20 % until May, and 50 % from June on.
        let rates = Rates::of(
            "50".parse().ok(),
            month_of(UnixMs(6)).map(|june| (june, "20".parse().ok())).into_iter(),
        );
        let lines = lines(&movements, month_of(UnixMs(month)).expect("a month"), &month_of, &rates);
        lines.expect("small sums").iter().map(|line| (line.month.to_string(), line.net, line.tax)).collect()
    }

    #[test]
    fn only_payments_of_the_month_are_taxed_and_their_sum_is_rounded_once() {
        let paid = [(1, 7, None), (2, 50, None), (2, 30, None), (3, 9, None)];
        assert_eq!(lines_of(2, &paid), [("2027-02".to_owned(), 80, 20)]);
    }

    #[test]
    fn a_return_leaves_the_filed_month_as_it_was_and_names_it() {
        let paid_again = [(1, 80, None), (2, 80, Some(1)), (2, 80, None)];
        assert_eq!(lines_of(1, &paid_again), [("2027-01".to_owned(), 80, 20)]);
        assert_eq!(
            lines_of(2, &paid_again),
            [("2027-01".to_owned(), -80, -20), ("2027-02".to_owned(), 80, 20)]
        );
    }

    #[test]
    fn a_return_takes_back_the_tax_at_the_rate_of_its_payment() {
        let paid_again = [(5, 80, None), (6, 80, Some(5)), (6, 80, None)];
        let expected = [("2027-05".to_owned(), -80, -20), ("2027-06".to_owned(), 80, 80)];
        assert_eq!(lines_of(6, &paid_again), expected);
    }

    #[test]
    fn a_payment_that_comes_back_in_its_own_month_has_no_line() {
        assert_eq!(lines_of(1, &[(1, 80, None), (1, 80, Some(1))]), []);
    }

    #[test]
    fn the_months_add_up_to_the_tax_on_what_was_kept() {
        let halved = [(1, 50, None), (1, 50, None), (2, 50, Some(1))];
        let tax = |month, movements| lines_of(month, movements).iter().map(|(.., tax)| tax).sum::<i64>();
        assert_eq!(tax(1, &halved) + tax(2, &halved), tax(1, &halved[..1]));
    }
}

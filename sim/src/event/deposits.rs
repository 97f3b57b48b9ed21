//! The deposits that finance lists in a script. Sponsors pay what their rows add up to.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use jiff::ToSpan;
use jiff::civil::Date;
use payment::balance::total;
use ticket::deposit::ListedDeposit;
use ticket::manifest::Manifest;
use ticket::money::Fen;

const FIRST_DATE: Date = Date::constant(2016, 1, 25);
/// The beginning of the reference of a deposit that no bank has seen.
pub(crate) const PHANTOM: &str = "phantom-";
/// Two plans of a run lie further apart than this.
const MS_PER_DATE: u64 = 100;

#[derive(Clone, Default)]
pub(crate) struct Deposits(Vec<ListedDeposit>);

/// Returns the most that each sponsor's rows have added up to.
pub(crate) fn funded(manifest: &Manifest) -> BTreeMap<u32, u64> {
    let mut funded = BTreeMap::new();
    for batch in &manifest.batches {
        *funded.entry(batch.sponsor_id).or_default() += batch.amount_fen.get();
    }
    funded
}

impl Deposits {
    /// Returns those that a plan lists or, if it lists none, has assumed.
    pub fn of(manifest: &Manifest) -> Deposits {
        let mut deposits = Deposits(manifest.deposits.clone());
        if deposits.0.is_empty() {
            deposits.top_up(funded(manifest), &manifest.build.to_string(), 0);
        }
        deposits
    }

    /// Adds a deposit for each sponsor who has paid less than its total. No other plan may use the same `memo`.
    /// The date follows from the time in the run, because equal sums of one day look like one payment.
    pub fn top_up(&mut self, totals: BTreeMap<u32, u64>, memo: &str, elapsed_ms: u64) {
        let date = FIRST_DATE + (elapsed_ms / MS_PER_DATE).cast_signed().days();
        for (sponsor_id, fen) in totals {
            let paid = total(self.0.iter().filter(|it| it.sponsor_id == sponsor_id).map(|it| it.fen));
            if let Some(fen) = Fen::new(fen).checked_sub(paid).filter(|fen| !fen.is_zero()) {
                let reference = format!("{memo}-{sponsor_id}");
                self.0.push(ListedDeposit { sponsor_id, fen, date: date.to_string(), reference });
            }
        }
    }

    /// Returns these with a further row, which no payment stands for, and that row.
    pub fn with_phantom(&self, fen: Fen) -> (Deposits, ListedDeposit) {
        let first = &self.0[0];
        let phantom =
            ListedDeposit { fen, reference: format!("{PHANTOM}{}", first.reference), ..first.clone() };
        (Deposits(self.0.iter().chain([&phantom]).cloned().collect()), phantom)
    }

    /// Appends their tables to a script.
    pub fn listed_in(&self, mut script: String) -> String {
        for ListedDeposit { sponsor_id, fen, date, reference } in &self.0 {
            let _ = write!(
                script,
                "\n[[deposit]]\nsponsor_id = {sponsor_id}\nyuan = \"{fen}\"\ndate = {date:?}\nreference = {reference:?}\n"
            );
        }
        script
    }
}

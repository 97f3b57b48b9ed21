//! Reads the statements of a back end, has them compared with the purses, and decides what follows.
//!
//! Invariant: money that has left without an explanation calls for a pause of the payouts, unless a treasurer
//! has accepted that kind of finding. That holds also if the comparison fails half-way.
//!
//! Not here: the rules by which an order and its lines differ (`payment::reconcile::statement`).

mod read;
mod table;

use std::collections::BTreeSet;
use std::path::Path;

use payment::payout::mandate::Mandate;
use payment::reconcile::report::Finding;
use payment::reconcile::statement::{self, Books, Statement};
use payment::reconcile::{FindingKind, Report};
use sheet::error::WriteError;
use sheet::table::{Cell, Column, FileKind, Layout, TableFile};

pub use self::read::{StatedPeriod, add_file};
use crate::error::Result;

const DIFFERENCES: Layout = Layout {
    sheet: "differences",
    columns: &[
        Column { name: "kind", width: 24 },
        Column { name: "order_id", width: 36 },
        Column { name: "user", width: 38 },
        Column { name: "lines", width: 30 },
        Column { name: "finding", width: 160 },
    ],
};

/// One comparison of a statement with the books.
pub struct Comparison<'a> {
    accepted: &'a [FindingKind],
    /// The kinds of findings so far that call for a pause.
    alarms: BTreeSet<FindingKind>,
    /// The file of all differences, if one is wanted. Its failure does not end the comparison.
    differences: Result<Option<TableFile>, WriteError>,
}

impl<'a> Comparison<'a> {
    /// Begins a comparison. The treasurer has `accepted` some kinds of findings, and may want a file of all
    /// `differences`.
    pub fn new(accepted: &'a [FindingKind], differences: Option<&Path>) -> Result<Comparison<'a>> {
        let create = |path: &Path| TableFile::create(path, FileKind::of(path)?, DIFFERENCES);
        let differences = differences.map(create).transpose()?;
        Ok(Comparison { accepted, alarms: BTreeSet::new(), differences: Ok(differences) })
    }

    /// Adds the findings and figures about payouts to a report. If they call for it and the build's `mandate`
    /// is in force, calls `pause` with the reason. That returns whether the payouts are paused now.
    pub async fn run<Paused: Future<Output = bool>>(
        mut self,
        books: Books<'_>,
        statement: Statement,
        report: &mut Report,
        mandate: Option<&Mandate>,
        pause: impl FnOnce(String) -> Paused,
    ) -> Result<()> {
        let mut see = |finding: &Finding| self.see(finding);
        let compared = Box::pin(statement::compare(books, statement, report, &mut see)).await;
        // Also after a failure: what was found until then is true.
        let is_paying = mandate.is_some_and(|mandate| mandate.paused.is_none());
        let paused = match self.reason_to_pause() {
            Some(reason) if is_paying => pause(reason).await,
            _ => false,
        };
        compared?;
        if let Some(figures) = &mut report.payouts {
            figures.paused = paused;
        }
        if let Some(file) = self.differences? {
            file.publish()?;
        }
        Ok(())
    }

    fn see(&mut self, finding: &Finding) {
        let is_alarm = matches!(finding, Finding::Payout(payout) if payout.what.calls_for_pause());
        if is_alarm && !self.accepted.contains(&finding.kind()) {
            self.alarms.insert(finding.kind());
        }
        if let Ok(Some(file)) = &mut self.differences
            && let Err(error) = write(file, finding)
        {
            self.differences = Err(error);
        }
    }

    fn reason_to_pause(&self) -> Option<String> {
        if self.alarms.is_empty() {
            return None;
        }
        let kinds: Vec<&str> = self.alarms.iter().map(|kind| kind.name()).collect();
        Some(format!("reconcile found {}", kinds.join(", ")))
    }
}

fn write(file: &mut TableFile, finding: &Finding) -> Result<(), WriteError> {
    let payout = match finding {
        Finding::Payout(payout) => Some(payout),
        _ => None,
    };
    file.add(&[
        Cell::Own(finding.kind().name()),
        Cell::Own(&payout.and_then(|payout| payout.order).map(|id| id.to_string()).unwrap_or_default()),
        Cell::Text(
            &payout.and_then(|payout| payout.user_id).map(|user| user.to_string()).unwrap_or_default(),
        ),
        Cell::Text(&payout.map(|payout| payout.lines.join(", ")).unwrap_or_default()),
        Cell::Text(&finding.to_string()),
    ])
}

#[cfg(test)]
mod tests {
    use payment::reconcile::report::{Discrepancy, PayoutFinding};

    use super::*;

    const TWICE: Discrepancy = Discrepancy::PaidTwice { payments: 2, statement_fen: 200 };
    const REFUSED: Discrepancy = Discrepancy::PaidButRefused { statement_fen: 100 };

    fn reason(accepted: &[FindingKind], found: Vec<Discrepancy>) -> Option<String> {
        let mut comparison = Comparison::new(accepted, None).expect("no file to create");
        for what in found {
            let finding = PayoutFinding { what, order: None, user_id: None, lines: Vec::new() };
            comparison.see(&Finding::Payout(Box::new(finding)));
        }
        comparison.reason_to_pause()
    }

    #[test]
    fn unexplained_money_calls_for_a_pause_that_names_each_kind_once() {
        let reason = reason(&[], vec![TWICE, REFUSED, TWICE]);
        assert_eq!(reason.as_deref(), Some("reconcile found paid_but_refused, paid_twice"));
    }

    #[test]
    fn accepting_a_kind_excuses_only_that_kind() {
        let accepted = [FindingKind::PaidTwice];
        assert_eq!(reason(&accepted, vec![TWICE]), None);
        assert_eq!(
            reason(&accepted, vec![TWICE, REFUSED]).as_deref(),
            Some("reconcile found paid_but_refused")
        );
    }

    #[test]
    fn money_that_has_not_left_calls_for_no_pause() {
        assert_eq!(reason(&[], vec![Discrepancy::PaidOnlyHere { fen: 100 }]), None);
    }
}

//! Decides whether a report of reconcile allows money to move, and says why not.
//!
//! Invariant: every finding and every gap of a report is an objection until a treasurer accepts its kind.

use admin::error::{ErrorKind, OpError};
use admin::money::release::{INCOMPLETE, UNJOURNALLED};
use clap::builder::PossibleValuesParser;
use payment::reconcile::Report;
use payment::reconcile::report::Finding;
use ticket::money::yuan;
use world::text::grouped;

/// Causes of missing journals, each with what to do.
const MISSING_JOURNALS: &str = "If a node is down, start it and repeat the command.\n\
    After a restore or the loss of disks they are gone: add `--accept incomplete --reason WHY`.\n\
    If neither happened, somebody may be issuing packets with that node's key.";

/// Returns the parser of `--accept`.
pub(super) fn kinds() -> PossibleValuesParser {
    PossibleValuesParser::new(Finding::KINDS.into_iter().chain([INCOMPLETE, UNJOURNALLED]))
}

/// Returns the reason why no money may move by this report, unless all of it is `accepted`.
pub(super) fn objection(report: &Report, accepted: &[String]) -> Option<OpError> {
    let accepts = |kind: &str| accepted.iter().any(|accepted| accepted == kind);
    let open = report.mismatches.iter().filter(|(kind, _)| !accepts(kind));
    let open: Vec<String> = open.map(|(kind, count)| format!("{kind} {}", grouped(*count))).collect();
    if !open.is_empty() {
        let message = format!("mismatches that were not accepted: {}; see the findings", open.join(", "));
        return Some(OpError::new(ErrorKind::Unverified, message));
    }
    let message = incomplete(report).or_else(|| unjournalled(report).filter(|_| !accepts(UNJOURNALLED)));
    let message = message.filter(|_| !accepts(INCOMPLETE))?;
    Some(OpError::new(ErrorKind::Unavailable, message))
}

/// Says what the report could not check, if anything.
pub(super) fn gap(report: &Report) -> Option<String> {
    incomplete(report).or_else(|| unjournalled(report))
}

fn unjournalled(report: &Report) -> Option<String> {
    let count = grouped(report.unjournalled.count);
    let fen = yuan(report.unjournalled.fen);
    let why = "a node that is killed loses the last second of its journal";
    let cure = "if a node was killed and no disk was stolen, add `--accept unjournalled --reason WHY`";
    let message = || format!("not complete: {count} packets of {fen} yuan are in no journal ({why}); {cure}");
    (0 < report.unjournalled.count).then(message)
}

fn incomplete(report: &Report) -> Option<String> {
    if report.complete {
        let missing = report.missing_journals.join(", ");
        let message =
            || format!("not complete: parts of the journals of {missing} are missing\n{MISSING_JOURNALS}");
        return (!missing.is_empty()).then(message);
    }
    Some(match report.outstanding.dead {
        0 => "not complete: opens are still in the queue; repeat the command when it is empty".to_owned(),
        dead => format!(
            "not complete: {} opens are dead letters; see why with `hongbao queue peek --dead`, fix the cause, then run \
             `hongbao queue redrive`",
            grouped(dead)
        ),
    })
}

#[cfg(test)]
mod tests {
    use payment::reconcile::report::Outstanding;

    use super::*;

    fn report(mismatches: &[(&'static str, u64)], complete: bool) -> Report {
        let mismatches = mismatches.iter().copied().collect();
        Report { event: "e".to_owned(), complete, mismatches, ..Report::default() }
    }

    #[test]
    fn a_report_is_credited_by_only_when_everything_open_in_it_was_accepted() {
        let check = |report: Report, accepted: &[&str], expected: Option<(ErrorKind, &str)>| {
            let accepted: Vec<String> = accepted.iter().map(ToString::to_string).collect();
            match (objection(&report, &accepted), expected) {
                (None, None) => {}
                (Some(failure), Some((kind, words))) => {
                    assert!(failure.kind == kind, "{failure}");
                    assert!(failure.message.contains(words), "{failure}");
                }
                (found, expected) => panic!("{found:?} instead of {expected:?}"),
            }
        };
        check(report(&[], true), &[], None);
        check(report(&[], false), &[], Some((ErrorKind::Unavailable, "not complete")));
        check(report(&[], false), &["incomplete"], None);
        let outstanding = Outstanding { dead: 2, ..Outstanding::default() };
        let dead = Report { outstanding, ..report(&[], false) };
        check(dead, &[], Some((ErrorKind::Unavailable, "queue redrive")));
        let lost = || Report { missing_journals: vec!["b1 (start 2)".to_owned()], ..report(&[], true) };
        check(lost(), &[], Some((ErrorKind::Unavailable, "b1 (start 2)")));
        check(lost(), &["incomplete"], None);
        check(lost(), &["unjournalled"], Some((ErrorKind::Unavailable, "b1 (start 2)")));
        let mut killed = report(&[], true);
        killed.unjournalled.count = 3;
        killed.unjournalled.fen = 120;
        check(killed.clone(), &[], Some((ErrorKind::Unavailable, "3 packets of 1.20 yuan")));
        check(killed.clone(), &["unjournalled"], None);
        check(killed, &["incomplete"], None);
        let both = [("over_limit", 2_000), ("row", 1)];
        check(report(&both, true), &[], Some((ErrorKind::Unverified, "over_limit 2,000, row 1")));
        check(report(&both, true), &["over_limit"], Some((ErrorKind::Unverified, "accepted: row 1")));
        check(report(&both, true), &["incomplete"], Some((ErrorKind::Unverified, "over_limit")));
        check(report(&both, true), &["over_limit", "row"], None);
        check(report(&both, false), &["over_limit", "row"], Some((ErrorKind::Unavailable, "not complete")));
    }
}

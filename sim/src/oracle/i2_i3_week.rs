//! I2 and I3 in a week: only the owner of a record issues it, and only once, whichever cluster runs the event.
//!
//! Limits: claims are read after each visit of the users, so they do not show whether their zone was active.

use oracles::invariants::i2_claims::{self, ControlWrite};
use oracles::invariants::{Issue, i3_issue_once};

use super::{Findings, Verdict};
use crate::history::week::{SeenEvent, SeenIssuing, WeekHistory};

pub fn check(history: &WeekHistory) -> [Verdict; 2] {
    let visits = history.events.iter().flat_map(|event| &event.issuing);
    [
        sum_up(Findings::new("I2", "each packet belongs to one node at a time"), visits.map(check_owners)),
        sum_up(
            Findings::new("I3", "each packet is issued at most once, through restores"),
            history.events.iter().map(check_repeats),
        ),
    ]
}

fn check_owners(visit: &SeenIssuing) -> Verdict {
    let mut claims = visit.claims.clone();
    claims.sort_by_key(|(revision, _)| *revision);
    for (_, write) in &mut claims {
        if let ControlWrite::Claim { zone_epoch, .. } = write {
            *zone_epoch = 0;
        }
    }
    i2_claims::check(&claims, &visit.issues, &[])
}

fn check_repeats(event: &SeenEvent) -> Verdict {
    let issues: Vec<Issue> = event.issuing.iter().flat_map(|visit| visit.issues.clone()).collect();
    i3_issue_once::check(&issues, &[], 0, 0)
}

fn sum_up(mut findings: Findings, parts: impl Iterator<Item = Verdict>) -> Verdict {
    for part in parts.filter(|part| part.checked > 0 || part.violation_count > 0) {
        findings.must(part.held, None, || part.detail);
    }
    findings.verdict(|_| "no cluster has issued another's packet".to_owned())
}

#[cfg(test)]
mod tests {
    use oracles::invariants::{Moment, RecordPlace};
    use ticket::control::ClaimPlace;
    use ticket::id::{FileNo, SlotNo};

    use super::*;
    use crate::oracle::week_testing::sound;

    /// Returns a visit at which a1 has claimed the records `from..to`, and issued one.
    fn visit(from: u32, to: u32, index: u32) -> SeenIssuing {
        let node = "a1".parse().expect("a node");
        let place = ClaimPlace { slot: SlotNo(1), file: FileNo(1), from, generation: 0 };
        let claim = ControlWrite::Claim { place, node, boot: 1, zone_epoch: 2, to, held: 0 };
        let at = Moment { number: 1, at_ms: 1 };
        let place = RecordPlace { slot: 1, file: 1, index };
        let issue = Issue { at, place, node, boot: 1, counter: 0, user: 7 };
        SeenIssuing { issues: vec![issue], claims: vec![(1, claim)] }
    }

    fn holds(visits: Vec<SeenIssuing>) -> [bool; 2] {
        let mut history = sound();
        history.events[0].issuing = visits;
        check(&history).map(|verdict| verdict.held)
    }

    #[test]
    fn an_unclaimed_record_and_one_that_a_restored_cluster_repeats_are_found() {
        assert_eq!(holds(vec![visit(0, 4, 0), visit(4, 8, 4)]), [true, true]);
        assert_eq!(holds(vec![visit(0, 4, 4)]), [false, true]);
        assert_eq!(holds(vec![visit(0, 4, 0), visit(0, 4, 0)]), [true, false]);
        assert_eq!(holds(Vec::new()), [false, false], "nothing was seen");
    }
}

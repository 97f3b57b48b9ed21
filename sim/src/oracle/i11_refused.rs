//! I11: a request that breaks a rule is rejected. If no member can decode it, it is rejected before commit.
//!
//! Limits: I10 checks that members keep applying entries and agree. I7 to I10 check that other clients are
//! still served.

use kvsvr::refusal::Refusal;

use super::{Findings, Verdict};
use crate::history::{HostileHistory, Outcome};

pub fn check(history: &HostileHistory) -> Verdict {
    let mut findings = Findings::new("I11", "invalid requests are rejected; undecodable ones never commit");
    for op in history.ops().iter().filter(|op| op.call.breaks_a_rule) {
        let what = &op.call.what;
        match &op.outcome {
            // Nodes may be down.
            Outcome::Unknown => {}
            Outcome::Done(()) => {
                findings.violation(op.returned, format!("{what} was carried out although it is invalid"))
            }
            // The machine's own answer to what it cannot decode.
            Outcome::Refused(reason) => {
                findings.must(reason != Refusal::Unspecified.text(), op.returned, || {
                    format!("{what} was committed although no member can decode it")
                });
            }
        }
    }
    findings.verdict(|checked| format!("{checked} invalid requests were rejected"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::HostileCall;
    use crate::oracle::testing::{expect_part, history};

    #[test]
    fn what_breaks_a_rule_is_refused_before_it_is_committed() {
        let refused = |reason: &str| Outcome::Refused(reason.to_owned());
        for (breaks_a_rule, outcome, expected) in [
            (true, refused(Refusal::TooManyOps.text()), None),
            (true, refused(Refusal::Unspecified.text()), Some("no member can decode it")),
            (true, Outcome::Done(()), Some("was carried out")),
            (true, Outcome::Unknown, None),
            (false, Outcome::Done(()), None),
        ] {
            let call = HostileCall { what: "a request".to_owned(), breaks_a_rule };
            expect_part(&check(&history([(call, outcome)])).or_nothing_to_see(), expected);
        }
    }
}

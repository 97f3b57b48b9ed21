//! OP: an operator's command is rejected or carried out, as the schedule expects.
//!
//! Limits: this oracle trusts that a rejected command changed nothing. The other oracles see its effects.

use super::{Findings, Verdict};
use crate::history::{OperatorHistory, Outcome};
use crate::schedule::Expect;

pub fn check(commands: &OperatorHistory) -> Verdict {
    let mut findings = Findings::new("OP", "operators' commands have the expected outcomes");
    for op in commands.ops() {
        let (fits, came) = match &op.outcome {
            Outcome::Done(reply) => (Expect::Done, format!("was carried out: {}", reply.said)),
            Outcome::Refused(reason) => (Expect::Refused, format!("was rejected: {reason}")),
            Outcome::Unknown => (Expect::Any, "its outcome is unknown".to_owned()),
        };
        let right = [Expect::Any, fits].contains(&op.call.expect);
        let wanted = if op.call.expect == Expect::Done { "carried out" } else { "rejected" };
        findings.must(right, op.returned.or(Some(op.invoked)), || {
            format!("`{}` should have been {wanted}, but {came}", op.call.order)
        });
    }
    findings.verdict(|checked| format!("{checked} commands had the expected outcome"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{OperatorCall, OperatorReply};
    use crate::oracle::testing::{expect, history};
    use crate::schedule::Order;

    #[test]
    fn a_command_that_does_not_come_to_what_is_expected_is_seen() {
        let done = || Outcome::Done(OperatorReply { changed: true, said: "b is failed over".to_owned() });
        let refused = || Outcome::Refused("no".to_owned());
        for (wanted, outcome, expected) in [
            (Expect::Any, Outcome::Unknown, None),
            (Expect::Refused, refused(), None),
            (Expect::Done, done(), None),
            (Expect::Refused, done(), Some("rejected, but was carried out: b is failed over")),
            (Expect::Done, refused(), Some("carried out, but was rejected: no")),
            (Expect::Done, Outcome::Unknown, Some("carried out, but its outcome is unknown")),
        ] {
            let call = OperatorCall { order: Order::Failover("b".parse().expect("a zone")), expect: wanted };
            let said = expected.map(|said| format!("`zone failover b` should have been {said}"));
            expect(&check(&history([(call, outcome)])), said.as_deref());
        }
    }
}

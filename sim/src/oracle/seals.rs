//! SEAL: no two tickets under one key have the same number, and no node returns to an earlier boot epoch. The
//! number is the nonce, and a repeated nonce reveals the key stream and allows forgery.
//!
//! Limits: this oracle assumes that a ticket's number is its nonce. Golden-bytes tests in `ticket` check
//! that.

use std::collections::BTreeMap;

use world::NodeId;

use super::{Findings, Verdict};
use crate::history::access::Issue;

pub fn check(issues: &[Issue]) -> Verdict {
    let mut findings = Findings::new("SEAL", "no two tickets share a nonce");
    let mut first: BTreeMap<(NodeId, u64, u64), &Issue> = BTreeMap::new();
    let mut epochs: BTreeMap<NodeId, u64> = BTreeMap::new();
    for issue in issues {
        let Issue { at, node, boot, counter, .. } = issue;
        let earlier = first.insert((*node, *boot, *counter), issue);
        findings.must(earlier.is_none(), Some(*at), || {
            let when = earlier.map_or(0, |earlier| earlier.at.at_ms);
let again = at.at_ms;
            format!("{node} sealed two tickets under boot epoch {boot} with number {counter}, at {when} and {again} ms")
        });
        let before = epochs.insert(*node, *boot).unwrap_or(0);
        findings.must(before <= *boot, Some(*at), || {
            format!("{node} sealed under boot epoch {boot} after {before}")
        });
    }
    let tickets = first.len();
    findings.verdict(|_| format!("{tickets} tickets, each with a unique nonce"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Moment;
    use crate::oracle::testing::{expect, issue};

    #[test]
    fn a_number_that_comes_again_and_an_epoch_that_goes_back_are_seen() {
        let twice = "a1 sealed two tickets under boot epoch 1 with number 0, at 0 and 2 ms";
        for (tickets, expected) in [
            (vec![("a1", 1, 0), ("a1", 1, 1), ("b1", 1, 0), ("a1", 2, 0)], None),
            (vec![("a1", 1, 0), ("a1", 1, 1), ("a1", 1, 0)], Some(twice)),
            (vec![("a1", 2, 0), ("a1", 1, 0)], Some("a1 sealed under boot epoch 1 after 2")),
        ] {
            let issue = |(at_ms, (node, boot, counter)): (u64, (&str, u64, u64))| Issue {
                boot,
                counter,
                ..issue(node, Moment { number: at_ms + 1, at_ms })
            };
            let issues: Vec<Issue> = (0..).zip(tickets).map(issue).collect();
            expect(&check(&issues), expected);
        }
    }
}

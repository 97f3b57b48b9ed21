//! Placement: while groups move, every set of voters has one node in each zone.
//!
//! Invariant: a joint configuration is judged as its two sets, because each needs a majority.
//!
//! Limits: the leaders are looked at ten times a second, so a set that lasts less may be missed. I10 checks where
//! the groups are in the end, and the oracles of money and of the queue check what they hold.

use std::collections::BTreeSet;

use super::{Findings, Verdict, at};
use crate::evidence::VoterSets;
use crate::schedule::list;
use crate::topology::ZONES;

pub fn check(sets: &VoterSets) -> Verdict {
    let mut findings = Findings::new("placement", "every group has one voter in each zone");
    for ((group, voters), at_ms) in sets {
        let zones: BTreeSet<_> = voters.iter().map(|voter| voter.zone()).collect();
        if zones.len() == usize::from(ZONES) && voters.len() == zones.len() {
            findings.checked();
        } else {
            findings.violation(at(*at_ms), format!("the voters of group {group} are {}", list(voters)));
        }
    }
    findings.verdict(|_| format!("{} sets of voters had one node in each zone", sets.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::testing::node;

    fn holds(voters: &str) -> bool {
        check(&VoterSets::from([((1, voters.split(' ').map(node).collect()), 5)])).held
    }

    #[test]
    fn a_zone_with_two_voters_or_with_none_is_found() {
        assert!(holds("a2 b1 c2"));
        assert!(!holds("a1 a2 c1"));
        assert!(!holds("a1 a2 b1 c1"));
        assert!(!holds("a1 b1"));
    }
}

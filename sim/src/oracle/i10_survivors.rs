//! I10: when a zone is lost, the other two elect leaders and commit, also with slow disks and long lines.
//!
//! ```text
//!   zone lost    |----------------------------------------|
//!   each group   |-- a survivor leads --|-- commits --|
//!   deadline     |-- fixed time + a number of syncs ----|
//! ```
//!
//! Limits: only the first loss of a zone is checked, and only if slow disks and latency are the only other
//! faults until its deadline. A client may still time out on a group that commits.

use std::collections::BTreeSet;

use super::{Findings, Verdict, at};
use crate::history::survival::Survival;
use crate::schedule::loss::Loss;

pub fn check(survival: &Survival, groups: &BTreeSet<u32>) -> Verdict {
    let Loss { zone, from_ms, deadline_ms } = survival.loss;
    let allowed_ms = deadline_ms - from_ms;
    let mut findings = Findings::new("I10", "two zones elect leaders and commit");
    for group in groups {
        let is_in_time = survival.committed_ms.get(group).is_some_and(|at_ms| *at_ms <= deadline_ms);
        findings.must(is_in_time, at(deadline_ms), || {
            let lack =
                if survival.to_commit.contains_key(group) { "committed nothing" } else { "had no leader" };
            format!("group {group} {lack} {allowed_ms} ms after zone {zone} was lost")
        });
    }
    let last_ms = survival.committed_ms.values().max().copied().unwrap_or(from_ms);
    let took_ms = last_ms - from_ms;
    findings.verdict(|_| format!("every group committed within {took_ms} ms of the loss of zone {zone}"))
}

#[cfg(test)]
mod tests {
    use admin::config::Raft;

    use super::*;
    use crate::oracle::testing::expect;
    use crate::schedule::Schedule;

    const LOST: &str = r#"{"from_ms": 2000, "to_ms": 20000, "kind": "crash", "where": ["a"]}"#;

    fn survival(faults: &[&str]) -> Option<Survival> {
        survival_with(faults, Raft::default())
    }

    fn survival_with(faults: &[&str], raft: Raft) -> Option<Survival> {
        let faults = faults.iter().map(|fault| serde_json::from_str(fault).expect("a fault")).collect();
        Survival::of(&Schedule { faults, ..Schedule::default() }, raft)
    }

    fn other(kind: &str, from_ms: u64, amount: u64) -> String {
        format!(
            r#"{{"from_ms": {from_ms}, "to_ms": 20000, "kind": "{kind}", "where": ["b"], "amount": {amount}}}"#
        )
    }

    #[test]
    fn slow_disks_move_the_deadline() {
        let deadline_ms = |faults: &[&str]| survival(faults).expect("a loss").loss.deadline_ms;
        assert_eq!(deadline_ms(&[LOST]), 7_000);
        assert_eq!(
            deadline_ms(&[&other("slow-disk", 1_500, 1_000), LOST, &other("latency", 1_500, 100)]),
            19_000
        );
    }

    #[test]
    fn a_long_election_timeout_moves_the_deadline() {
        let raft = Raft { election_timeout_ms: 1_000, ..Raft::default() };
        assert_eq!(survival_with(&[LOST], raft).expect("a loss").loss.deadline_ms, 14_000);
    }

    #[test]
    fn a_loss_is_not_checked_if_another_fault_comes_before_its_deadline() {
        assert_eq!(survival(&[LOST, &other("pause", 6_000, 0)]), None);
        assert_eq!(survival(&[LOST, &other("latency", 6_000, 101)]), None);
        assert!(survival(&[LOST, &other("pause", 7_001, 0)]).is_some());
    }

    #[test]
    fn every_group_needs_a_leader_that_commits_in_time() {
        let mut survival = survival(&[LOST]).expect("a loss");
        let groups = BTreeSet::from([0, 1]);
        survival.saw_leader(0, 9, 9, 2_500);
        expect(&check(&survival, &groups), Some("group 1 had no leader 5000 ms after zone a was lost"));
        survival.saw_leader(1, 9, 8, 2_600);
        expect(&check(&survival, &groups), Some("group 1 committed nothing 5000 ms after zone a was lost"));
        survival.saw_leader(1, 12, 9, 2_700);
        expect(&check(&survival, &groups), None);
    }
}

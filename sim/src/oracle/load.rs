//! LOAD: an overloaded node keeps its queue short, and sheds shakes before opens.
//!
//! - Waits of 100 ms or more last no longer than three seconds and their worth of requests. Devices that reconnect
//!   together are a new crowd, for which a node is patient again, so the count restarts with them.
//! - The node rejects no open because of load.
//!
//! Limits: shorter spells of waiting are allowed, because other faults make whole crowds arrive at once. The
//! test of the drill `surge` checks throughput. RULES and I14 check that rejections stop after the surge.

use super::{Findings, Verdict};
use crate::evidence::{Evidence, Surge, Turn};
use crate::history::Outcome;
use crate::history::access::{AccessCall, SHED};

const ONSET_MS: u64 = 3_000;
const WAIT_MS_MAX: u64 = 100;
/// Maximum number of consecutive requests that may wait longer: three seconds' worth. A node tolerates such a
/// queue for half that time before it sheds shakes (docs/design/edge.md).
const LATE_MAX: usize = 6_000;

pub fn check(run: &Evidence) -> Verdict {
    let mut findings = Findings::new("LOAD", "an overloaded node keeps its queue short and serves opens");
    let mut opens = 0;
    let mut waits_ms = Vec::new();
    for Surge { node, time_ms, turns } in &run.surges {
        let late = longest_late_run(turns, &run.reconnects_ms);
        findings.must(late <= LATE_MAX, None, || {
            format!("{late} requests in a row waited {WAIT_MS_MAX} ms or more at {node}")
        });
        let settled = turns.iter().filter(|turn| time_ms.start + ONSET_MS <= turn.at_ms);
        waits_ms.extend(settled.map(|turn| turn.wait_ms));
        let ops = run
            .visits
            .ops()
            .iter()
            .filter(|op| op.asked == Some(*node) && time_ms.contains(&op.invoked.at_ms));
        for open in ops.filter(|op| matches!(op.call, AccessCall::Open { .. })) {
            let was_shed = matches!(&open.outcome, Outcome::Refused(code) if code == SHED);
            findings.must(!was_shed, open.returned, || format!("{node} rejected an open because of load"));
            opens += 1;
        }
    }
    waits_ms.sort_unstable();
    let count = waits_ms.len();
    let p99_ms = waits_ms.get(waits_ms.len() * 99 / 100).unwrap_or(&0);
    findings.verdict(|_| {
        format!("none of {opens} opens was shed; after {ONSET_MS} ms of surge, the p99 wait of {count} requests was {p99_ms} ms")
    })
}

/// Returns the greatest number of consecutive late requests with no mass reconnect between them. A run that
/// arrived within [`ONSET_MS`] does not count: only answers can slow a crowd, and these were still queued.
fn longest_late_run(turns: &[Turn], reconnects_ms: &[u64]) -> usize {
    let is_same_crowd =
        |one: &Turn, next: &Turn| !reconnects_ms.iter().any(|at_ms| (one.at_ms..next.at_ms).contains(at_ms));
    let crowds = turns.chunk_by(is_same_crowd);
    let runs = crowds.flat_map(|crowd| crowd.split(|turn| turn.wait_ms < WAIT_MS_MAX));
    let has_lasted = |run: &&[Turn]| matches!(run, [first, .., last] if first.at_ms + ONSET_MS <= last.at_ms);
    runs.filter(has_lasted).map(<[_]>::len).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::testing::expect;

    #[test]
    fn the_count_restarts_when_devices_reconnect() {
        let turns: Vec<Turn> =
            (0..10).map(|second| Turn { at_ms: second * 1_000, wait_ms: WAIT_MS_MAX }).collect();
        assert_eq!(longest_late_run(&turns, &[]), 10);
        assert_eq!(longest_late_run(&turns, &[2_000]), 7);
    }

    #[test]
    fn requests_that_arrive_before_answers_can_slow_them_do_not_count() {
        for (last_ms, late) in [(ONSET_MS - 1, 0), (ONSET_MS, 2)] {
            let turns = [0, last_ms].map(|at_ms| Turn { at_ms, wait_ms: WAIT_MS_MAX });
            assert_eq!(longest_late_run(&turns, &[]), late);
        }
    }

    #[test]
    fn a_line_that_stands_is_noticed() {
        for (late, expected) in
            [(LATE_MAX, None), (LATE_MAX + 1, Some("6001 requests in a row waited 100 ms or more at a1"))]
        {
            let waits_ms = [vec![WAIT_MS_MAX; late], vec![20, 500]].concat();
            let turns =
                (0..).zip(waits_ms).map(|(number, wait_ms)| Turn { at_ms: number / 2, wait_ms }).collect();
            let surges = vec![Surge { node: "a1".parse().expect("a node"), time_ms: 0..9_000, turns }];
            expect(&check(&Evidence { surges, ..Evidence::default() }), expected);
        }
    }
}

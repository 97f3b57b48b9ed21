//! Finds the times at which a node was calm: it had everything it needs to issue packets. I14 checks only
//! those times. Verdicts call such a node healthy.
//!
//! ```text
//!   probe writes through the node    |--ok--|--ok--|--too late-----|--ok--|     a gap is trouble as well
//!   zone, event                      ---------------------| changed |-----
//!   disk, clock, ticket files        ------| ill |------------------------
//! ```
//!
//! A node is calm while all of these hold:
//! - its probe writes succeed within 500 ms, and it has not restarted;
//! - its zone is active, and the event's record does not change;
//! - its disk, clock, ticket files and processor have no illness;
//! - it issues at most 80% of its quota.
//!
//! Invariant: all times are true simulated time; no node's wall clock is used.
//!
//! Limits: trouble is invisible unless a probe, a record or a fault shows it.

use std::collections::BTreeMap;
use std::ops::Range;

use world::NodeId;

use crate::history::access::Issue;
use crate::history::conditions::{Change, Conditions};

/// Longest time of a successful probe write.
pub const PROBE_WITHIN_MS: u64 = 500;
pub(crate) const PROBE_EVERY_MS: u64 = 100;
/// Longest time from the call of a successful probe to the call of the next, with some room.
const PROBE_HOLDS_MS: u64 = PROBE_WITHIN_MS + PROBE_EVERY_MS + 20;
/// Share of its quota that a calm node may use, in percent.
const QUOTA_CALM_PERCENT: usize = 80;

fn of_probes(conditions: &Conditions, node: NodeId, within_ms: u64) -> Vec<Range<u64>> {
    let mut troubles = Vec::new();
    let mut well_until_ms = 0;
    for probe in conditions.probes.iter().filter(|probe| probe.node == node) {
        if well_until_ms < probe.asked_ms {
            troubles.push(well_until_ms..probe.asked_ms);
        }
        if probe.revision.is_some() && probe.answered_ms <= probe.asked_ms + within_ms {
            well_until_ms = probe.asked_ms + PROBE_HOLDS_MS;
        } else {
            troubles.push(probe.asked_ms..probe.answered_ms);
        }
    }
    troubles.push(well_until_ms..u64::MAX);
    troubles
}

fn of_records(conditions: &Conditions, node: NodeId) -> Vec<Range<u64>> {
    let mut troubles = Vec::new();
    let mut failed_from_ms = None;
    for (revision, change) in &conditions.changes {
        let written = conditions.written(*revision);
        match change {
            Change::Zone { zone, .. } if *zone != node.zone() => {}
            Change::Zone { active: false, .. } => {
                failed_from_ms.get_or_insert(written.start);
            }
            Change::Zone { active: true, .. } => {
                troubles.extend(failed_from_ms.take().map(|from_ms| from_ms..written.end));
            }
            Change::Boot { node: own } if *own != node => {}
            // A node that boots was started again, perhaps between two probes.
            Change::Event { .. } | Change::Boot { .. } => troubles.push(written),
        }
    }
    troubles.extend(failed_from_ms.map(|from_ms| from_ms..u64::MAX));
    troubles
}

/// Returns the times in which a node issued so much that its quota may explain a lost shake.
fn of_quota(node: NodeId, issues: &[Issue], quota_per_s: u32) -> Vec<Range<u64>> {
    let many = quota_per_s as usize * QUOTA_CALM_PERCENT / 100;
    let at_ms: Vec<u64> =
        issues.iter().filter(|issue| issue.node == node).map(|issue| issue.at.at_ms).collect();
    let busy = at_ms.windows(many + 1).map(|busy| busy[0]..busy[many]);
    busy.filter(|span| span.end - span.start < 1_000).collect()
}

/// Times in which each node was not calm.
pub struct Calm(BTreeMap<NodeId, Vec<Range<u64>>>);

impl Calm {
    /// Gathers the troubles of these nodes; a probe that takes longer than `within_ms` is one.
    pub fn new(
        conditions: &Conditions,
        nodes: &[NodeId],
        (issues, quota_per_s): (&[Issue], u32),
        within_ms: u64,
    ) -> Calm {
        let of_node = |node: NodeId| {
            let mut troubles = of_probes(conditions, node, within_ms);
            troubles.extend(of_records(conditions, node));
            let spells = conditions.spells.iter().filter(|spell| spell.node == node);
            troubles.extend(spells.map(|spell| spell.from_ms..spell.to_ms.unwrap_or(u64::MAX)));
            troubles.extend(of_quota(node, issues, quota_per_s));
            (node, troubles)
        };
        Calm(nodes.iter().copied().map(of_node).collect())
    }

    /// Returns true if the node was calm from `from_ms` to `to_ms`.
    pub fn lasted(&self, node: NodeId, from_ms: u64, to_ms: u64) -> bool {
        let apart = |trouble: &Range<u64>| trouble.end <= from_ms || to_ms < trouble.start;
        self.0.get(&node).is_some_and(|troubles| troubles.iter().all(apart))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Moment;
    use crate::history::conditions::{Illness, ProbeWrite, Spell};
    use crate::oracle::testing::{issue, node};

    fn probe(asked_ms: u64, took_ms: u64, revision: Option<i64>) -> ProbeWrite {
        ProbeWrite { node: node("a1"), asked_ms, answered_ms: asked_ms + took_ms, revision }
    }

    fn calm(probes: &[ProbeWrite], changes: &[(i64, Change)], from_ms: u64, to_ms: u64) -> bool {
        let probes = probes.to_vec();
        let changes = changes.to_vec();
        let conditions = Conditions { probes, changes, spells: Vec::new() };
        let calm = Calm::new(&conditions, &[node("a1")], (&[], 10), PROBE_WITHIN_MS);
        calm.lasted(node("a1"), from_ms, to_ms)
    }

    #[test]
    fn a_node_is_calm_while_probes_succeed_in_time() {
        let well = [probe(100, 9, Some(1)), probe(600, 500, Some(2)), probe(1_200, 9, Some(3))];
        assert!(calm(&well, &[], 100, 1_800));
        assert!(!calm(&well, &[], 99, 1_800), "before the first probe");
        assert!(!calm(&well, &[], 1_300, 1_821), "long after the last one");
        assert!(!calm(&[well[0], well[2]], &[], 700, 1_100), "a gap");
        let late = [well[0], probe(600, 501, Some(2)), well[2]];
        assert!(!calm(&late, &[], 900, 1_000));
        assert!(calm(&late, &[], 1_200, 1_300));
        assert!(!calm(&[well[0], probe(600, 9, None), well[2]], &[], 600, 700));
    }

    #[test]
    fn a_revision_was_written_between_the_probes_around_it() {
        let probes: Vec<_> =
            (1..=20u32).map(|n| probe(u64::from(n) * 100, 30, Some(i64::from(n) * 10))).collect();
        let conditions = Conditions { probes: probes.clone(), ..Conditions::default() };
        assert_eq!(conditions.written(105), 1_000..1_130);
        assert_eq!(conditions.written(5), 0..130);
        assert_eq!(conditions.written(205), 2_000..u64::MAX);
        let changed = [(105, Change::Event { slots: Vec::new(), rules: Box::default() })];
        assert!(calm(&probes, &changed, 100, 999));
        assert!(calm(&probes, &changed, 1_130, 2_000));
        assert!(!calm(&probes, &changed, 900, 1_050));
        let boot = |name| [(105, Change::Boot { node: node(name) })];
        assert!(!calm(&probes, &boot("a1"), 900, 1_050), "it was started again");
        assert!(calm(&probes, &boot("b1"), 900, 1_050));
    }

    #[test]
    fn illnesses_begin_and_end() {
        let mut conditions = Conditions::default();
        let node = node("b1");
        for (at_ms, ill) in [(1, false), (2, true), (3, true), (4, false), (5, false), (6, true)] {
            conditions.note(node, Illness::Disk, ill, at_ms);
            conditions.note(node, Illness::Clock, false, at_ms);
        }
        let spell = |from_ms, to_ms| Spell { node, illness: Illness::Disk, from_ms, to_ms };
        assert_eq!(conditions.spells, [spell(2, Some(4)), spell(6, None)]);
    }

    #[test]
    fn a_node_near_its_quota_is_not_calm() {
        for (every_ms, calm) in [(130, true), (120, false)] {
            let at = |number: u64| Moment { number, at_ms: 1_000 + number * every_ms };
            let issues: Vec<Issue> = (0..20).map(|number| issue("a1", at(number))).collect();
            assert_eq!(of_quota(node("a1"), &issues, 10).is_empty(), calm, "every {every_ms} ms");
        }
    }
}

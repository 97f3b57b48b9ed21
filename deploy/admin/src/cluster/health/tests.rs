//! Zones of four nodes, of which some are down.
//!
//! Node 1 has every role and the system group, 2 serves users, 3 holds the data, and 4 is an empty storage node.

use serde_json::json;

use super::*;

const DATA: GroupId = GroupId(1);
const ZONES: [&str; 3] = ["a", "b", "c"];

fn layout() -> Layout {
    let roles: [&[NodeRole]; 4] =
        [NodeRole::DEFAULT, &[NodeRole::Access, NodeRole::Opener], &[NodeRole::Voter], &[NodeRole::Voter]];
    let mut layout = Layout { roles: BTreeMap::new(), groups: vec![SYSTEM_GROUP, DATA] };
    for zone in ZONES {
        for (number, roles) in (1..).zip(roles) {
            let node = format!("{zone}{number}").parse().expect("a node");
            layout.roles.insert(node, roles.iter().copied().collect());
        }
    }
    layout
}

fn report(node: NodeId) -> NodeReport {
    let number = node.number();
    let voters = ZONES.map(|zone| format!("{zone}{number}-disk"));
    let group = |GroupId(group)| {
        json!({
            "group": group, "name": format!("group {group}"), "leader": format!("c{number}"), "term": 1,
            "applied_index": 1, "last_index": 1, "voters": voters,
        })
    };
    let groups = match number {
        1 => vec![group(SYSTEM_GROUP)],
        3 => vec![group(DATA)],
        _ => Vec::new(),
    };
    let report = json!({
        "node": node, "member": format!("{node}-disk"), "serving": true, "groups": groups, "slots": {},
        "verified": [], "wall_ahead_ms": 0,
    });
    serde_json::from_value(report).expect("a report")
}

fn judge_changed(change: impl FnOnce(&mut Vec<NodeReport>)) -> Judgements {
    let layout = layout();
    let mut reports: Vec<NodeReport> = layout.roles.keys().copied().map(report).collect();
    change(&mut reports);
    judge(&layout, &reports.iter().collect::<Vec<_>>())
}

/// Judges the zones while these nodes and zones are silent: `a2 b`.
pub(crate) fn without(silent: &str) -> Judgements {
    let is_silent = |node: NodeId| silent.split_whitespace().any(|name| node.to_string().starts_with(name));
    judge_changed(|reports| reports.retain(|report| !is_silent(report.node)))
}

fn zone_a(zones: &Judgements) -> String {
    zones.values().next().expect("a zone").to_string()
}

#[test]
fn a_zone_is_judged_by_what_its_remaining_nodes_can_do() {
    for (silent, expected) in [
        ("b", "serving"),
        ("a2 a4", "serving without a2, a4"),
        ("a1", "degraded: without a1 it cannot vote"),
        ("a3", "degraded: without a3 it cannot hold all its groups"),
        ("a1 a2", "degraded: without a1, a2 it cannot vote or issue packets or open packets"),
        ("a1 a2 a3", "lost"),
        ("a", "lost"),
    ] {
        assert_eq!(zone_a(&without(silent)), expected);
    }
}

#[test]
fn a_lost_majority_is_named_before_the_last_voter_notices_it() {
    let silent: [NodeId; 2] = ["a1", "b1"].map(|name| name.parse().expect("a node"));
    let warning = majority_warning(&without("a1 b"), &silent).expect("only c votes");
    assert!(warning.ends_with("start or reconnect a1 or b1"), "{warning}");
    assert_eq!(majority_warning(&without("a2 b"), &silent[1..]), None);
}

#[test]
fn a_node_that_waits_for_files_still_votes() {
    assert_eq!(zone_a(&judge_changed(|reports| reports[0].serving = false)), "serving without a1");
}

#[test]
fn a_zone_that_answers_but_reaches_no_leader_is_lost() {
    let zones = judge_changed(|reports| {
        for report in &mut reports[..4] {
            report.serving = false;
            report.groups.iter_mut().for_each(|group| group.leader = None);
        }
    });
    assert_eq!(zone_a(&zones), "lost");
}

#[test]
fn a_disk_cannot_vouch_for_its_own_vote() {
    let zones = judge_changed(|reports| {
        reports[0].member = "a1-old".to_owned();
        reports[0].groups[0].voters[0] = "a1-old".to_owned();
    });
    assert_eq!(zone_a(&zones), "degraded: it cannot vote");
}

//! I10: after the faults end, the cluster converges. Each group has one leader and equal replicas, and every
//! zone serves.
//!
//! Invariant: the verdict names the first unmet condition, so that it reports a cause (a replica lags) before
//! its consequence (its hash differs).
//!
//! Limits: equal hashes show that the replicas agree, not that they are correct. I4 to I8 check that.

use std::collections::{BTreeMap, BTreeSet};

use world::{NodeId, ZoneId};

use super::{Findings, Verdict};
use crate::schedule::list;

/// Status of one replica, as it reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub group: u32,
    pub node: NodeId,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub last_log: u64,
    pub applied: u64,
    pub state_hash: String,
    pub leads: bool,
    /// Voters that the replica knows, each as a node with its disk.
    pub voters: BTreeSet<String>,
    /// Members without a vote, plus one during a change of members.
    pub others: usize,
}

/// Cluster some time after the last fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Healed {
    pub after_ms: u64,
    /// The first voters. They hold the groups that are not in `holders`.
    pub nodes: BTreeSet<NodeId>,
    /// Nodes that do not run, with or without replicas.
    pub down: BTreeSet<NodeId>,
    /// Each node with the disk that is in its machine.
    pub members: BTreeSet<String>,
    /// The nodes on which the placement has each group.
    pub holders: BTreeMap<u32, BTreeSet<NodeId>>,
    pub is_moving: bool,
    /// Groups of which a node has a state on its disk, although it runs no member.
    pub left_over: Vec<(NodeId, u32)>,
    pub groups: BTreeSet<u32>,
    pub replicas: Vec<Replica>,
    /// True for each zone that answered a client, false for one that did not.
    pub probes: BTreeMap<ZoneId, bool>,
    /// Messages left in the queue, if settlers were to drain it.
    pub unsettled: Option<u64>,
}

impl Healed {
    fn holders_of(&self, group: u32) -> &BTreeSet<NodeId> {
        self.holders.get(&group).unwrap_or(&self.nodes)
    }
}

/// Condition on one group; returns a description of its violation.
type Condition = fn(u32, &[&Replica], &Healed) -> Option<String>;
const CONDITIONS: [Condition; 5] = [every_node_answers, one_leader, same_members, same_progress, same_state];

pub fn check(healed: &Healed) -> Verdict {
    let Healed { after_ms, replicas, groups, .. } = healed;
    let mut findings = Findings::new("I10", "the cluster heals");
    findings.checked();
    if let Some(unmet) = unmet(healed) {
        findings.violation(None, format!("{after_ms} ms after the last fault {unmet}"));
    }
    let replicas = replicas.len();
    let groups = groups.len();
    findings.verdict(|_| {
        format!("{replicas} replicas of {groups} groups agree within {after_ms} ms, and every zone serves")
    })
}

/// Describes the first condition that is not met yet.
pub(crate) fn unmet(healed: &Healed) -> Option<String> {
    let of_groups = CONDITIONS.iter().find_map(|condition| {
        healed.groups.iter().find_map(|group| {
            let replicas: Vec<&Replica> = healed.replicas.iter().filter(|one| one.group == *group).collect();
            condition(*group, &replicas, healed)
        })
    });
    let zones: BTreeSet<ZoneId> = healed.nodes.iter().map(|node| node.zone()).collect();
    let left = healed.unsettled.filter(|left| *left > 0);
    let left_over = healed.left_over.first();
    (healed.is_moving.then(|| "groups are still moving".to_owned()))
        .or(of_groups)
        .or_else(|| left_over.map(|(node, group)| format!("{node} has not erased group {group}")))
        .or_else(|| healed.down.first().map(|node| format!("{node} does not run")))
        .or_else(|| zones.into_iter().find_map(|zone| is_not_served(zone, healed)))
        .or_else(|| left.map(|left| format!("{left} messages are not settled")))
}

fn is_not_served(zone: ZoneId, healed: &Healed) -> Option<String> {
    match healed.probes.get(&zone) {
        Some(true) => None,
        Some(false) => Some(format!("zone {zone} does not serve: a put through etcd's API got no answer")),
        None => Some(format!("no client probed zone {zone}")),
    }
}

fn every_node_answers(group: u32, replicas: &[&Replica], healed: &Healed) -> Option<String> {
    let there: BTreeSet<NodeId> = replicas.iter().map(|replica| replica.node).collect();
    let holders = healed.holders_of(group);
    if let Some(surplus) = there.difference(holders).next() {
        return Some(format!("{surplus} runs group {group}, which is placed elsewhere"));
    }
    let missing = holders.difference(&there).next()?;
    Some(format!("{missing} does not answer for group {group}"))
}

fn one_leader(group: u32, replicas: &[&Replica], _: &Healed) -> Option<String> {
    if let Some(lost) = replicas.iter().find(|replica| replica.leader.is_none()) {
        return Some(format!("{} knows no leader of group {group}", lost.node));
    }
    let leaders: BTreeSet<(u64, NodeId)> =
        replicas.iter().filter_map(|replica| Some((replica.term, replica.leader?))).collect();
    let leading = replicas.iter().filter(|replica| replica.leads).count();
    let mut leaders = leaders.into_iter();
    let (Some((term, one)), Some((later, other))) = (leaders.next(), leaders.next()) else {
        return (leading != 1).then(|| format!("{leading} replicas say that they lead group {group}"));
    };
    Some(format!("the replicas of group {group} follow {one} of term {term} and {other} of term {later}"))
}

fn same_members(group: u32, replicas: &[&Replica], healed: &Healed) -> Option<String> {
    let holders: Vec<String> = healed.holders_of(group).iter().map(ToString::to_string).collect();
    let holds = |member: &&String| holders.iter().any(|node| member.split('-').next() == Some(node));
    let members: BTreeSet<String> = healed.members.iter().filter(holds).cloned().collect();
    let strange = |replica: &&&Replica| replica.voters != members || replica.others > 0;
    let Replica { node, voters, others, .. } = replicas.iter().find(strange)?;
    let voters = list(&Vec::from_iter(voters));
    let members = list(&Vec::from_iter(&members));
    Some(format!(
        "{node} lists voters {voters} and {others} non-voters in group {group}; the voters should be {members}"
    ))
}

fn same_progress(group: u32, replicas: &[&Replica], _: &Healed) -> Option<String> {
    let most = replicas.iter().map(|replica| replica.last_log).max()?;
    let behind = |replica: &&&Replica| replica.last_log < most || replica.applied < most;
    let Replica { node, last_log, applied, .. } = replicas.iter().find(behind)?;
    Some(format!("{node} lags in group {group}: of {most} entries it has {last_log} and applied {applied}"))
}

fn same_state(group: u32, replicas: &[&Replica], _: &Healed) -> Option<String> {
    let Replica { node, applied, state_hash, .. } = replicas.first()?;
    let other = replicas.iter().find(|replica| replica.state_hash != *state_hash)?;
    let hash = &other.state_hash;
    let other = other.node;
    Some(format!(
        "the state of group {group} at entry {applied} is {state_hash} on {node} and {hash} on {other}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::testing::node;

    fn healthy() -> Healed {
        let nodes: BTreeSet<NodeId> = ["a1", "b1", "c1"].map(node).into();
        let replica = |group: u32, at: NodeId| Replica {
            group,
            node: at,
            leader: Some(node("b1")),
            term: 4,
            last_log: 90,
            applied: 90,
            state_hash: format!("h{group}"),
            leads: at == node("b1"),
            voters: nodes.iter().map(ToString::to_string).collect(),
            others: 0,
        };
        let replicas = (0..2).flat_map(|group| nodes.iter().map(move |at| replica(group, *at))).collect();
        Healed {
            after_ms: 5_000,
            down: BTreeSet::new(),
            groups: [0, 1].into(),
            replicas,
            probes: nodes.iter().map(|at| (at.zone(), true)).collect(),
            unsettled: Some(0),
            members: nodes.iter().map(ToString::to_string).collect(),
            nodes,
            ..Healed::default()
        }
    }

    #[test]
    fn every_group_must_rest_where_it_is_placed_and_nowhere_else() {
        check_with(Some("groups are still moving"), |healed| healed.is_moving = true);
        check_with(Some("a1 runs group 1, which is placed elsewhere"), |healed| {
            healed.holders.insert(1, ["a2", "b1", "c1"].map(node).into());
        });
        check_with(Some("a2 has not erased group 1"), |healed| healed.left_over.push((node("a2"), 1)));
    }

    #[test]
    fn a_node_without_replicas_must_run_too() {
        check_with(Some("a2 does not run"), |healed| healed.down.extend([node("a2")]));
    }

    fn check_with(expected: Option<&str>, spoil: impl FnOnce(&mut Healed)) {
        let mut healed = healthy();
        spoil(&mut healed);
        let verdict = check(&healed);
        let said = verdict.violations.first().map(|violation| violation.what.as_str());
        assert_eq!(said.map(|said| said.trim_start_matches("5000 ms after the last fault ")), expected);
        assert_eq!(verdict.held, expected.is_none());
    }

    #[test]
    fn each_condition_is_judged_and_a_cause_is_named_before_its_consequence() {
        check_with(None, |_| {});
        check_with(Some("b1 does not answer for group 1"), |healed| drop(healed.replicas.remove(4)));
        check_with(Some("c1 knows no leader of group 0"), |healed| healed.replicas[2].leader = None);
        check_with(Some("the replicas of group 1 follow a1 of term 3 and b1 of term 4"), |healed| {
            healed.replicas[3].leader = Some(node("a1"));
            healed.replicas[3].term = 3;
        });
        check_with(Some("2 replicas say that they lead group 0"), |healed| healed.replicas[0].leads = true);
        let members =
            "b1 lists voters a1 and b1 and 0 non-voters in group 0; the voters should be a1, b1 and c1";
        check_with(Some(members), |healed| assert!(healed.replicas[1].voters.remove("c1")));
        check_with(Some("c1 lags in group 0: of 90 entries it has 90 and applied 80"), |healed| {
            healed.replicas[2].applied = 80;
            healed.replicas[2].state_hash = "other".to_owned();
        });
        check_with(Some("the state of group 1 at entry 90 is h1 on a1 and x on c1"), |healed| {
            healed.replicas[5].state_hash = "x".to_owned();
        });
        let silent = "zone b does not serve: a put through etcd's API got no answer";
        check_with(Some(silent), |healed| healed.probes.extend([(node("b1").zone(), false)]));
        check_with(Some("no client probed zone c"), |healed| {
            healed.probes.retain(|zone, _| *zone != node("c1").zone())
        });
        check_with(Some("3 messages are not settled"), |healed| healed.unsettled = Some(3));
    }
}

//! Operators' actions on Raft groups: list members, take one step of a disk replacement, and drain a node.
//!
//! A drained node settles nothing, and hands over any group that elects it. It still votes, stores, and
//! serves reads, shakes and opens. It stays drained until it is undrained or restarted.
//!
//! Invariants: a node acts only in the groups that it leads. The next step follows from the group's state, so
//! a repeated command resumes where the last one stopped. Draining hands over and never resigns, so no group
//! loses its last possible leader.

use std::sync::Arc;
use std::time::Duration;

use admin::api::{
    DrainReport, DrainRequest, GroupMembers, GroupMove, GroupStep, MemberReport, MemberRequest,
    MembersReport, StepsReport,
};
use admin::config::{Cluster, Node, group_name};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::security::journal;
use replica::change::ChangeError;
use replica::host::Host;
use replica::member_id::{DiskNo, MemberId};
use replica::members::{MemberError, Step};
use replica::status::GroupStatus;
use tokio::sync::watch;
use tokio::time::Instant;
use world::mutant::{Mutant, armed};
use world::{GroupId, NodeId};

const DRAINED_WITHIN: Duration = Duration::from_secs(10);
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(100);
const HANDED_OVER_WITHIN: Duration = Duration::from_millis(700);

pub fn report(host: &Host, cluster: &Cluster) -> MembersReport {
    let identity = host.identity();
    let groups = host.status();
    let leads = groups.iter().filter(|group| group.is_leader);
    MembersReport {
        node: identity.member.node,
        disk: identity.member.disk.to_string(),
        starts: identity.starts,
        groups: groups.iter().map(|group| group.group.0).collect(),
        leads: leads.map(|group| members_of(group, identity.member, cluster)).collect(),
        problems: host.problems(),
    }
}

fn members_of(group: &GroupStatus, leader: MemberId, cluster: &Cluster) -> GroupMembers {
    let members = group.members.iter().map(|member| {
        let stored = if member.member == leader { Some(group.last_index) } else { member.matched };
        MemberReport {
            node: member.member.node,
            disk: member.member.disk.to_string(),
            votes: member.votes,
            address: cluster.node(member.member.node).map_or(&member.address, |node| &node.raft).clone(),
            alive: member.alive,
            lag: stored.map(|stored| group.last_index.saturating_sub(stored)),
        }
    });
    GroupMembers {
        group: group.group.0,
        name: group_name(group.group),
        changing: group.joint,
        members: members.collect(),
    }
}

/// Takes the next step for `node` in every group that this node leads. `Invalid` for a malformed disk id,
/// `Refused` if another disk answers at the node's address.
pub async fn change(host: &Host, node: &Node, request: &MemberRequest) -> Result<StepsReport> {
    let wrong = format!("{:?} is not a disk: expected 12 hex digits", request.disk);
    let new =
        MemberId { node: node.id, disk: DiskNo::parse(&request.disk).context(ErrorKind::Invalid, wrong)? };
    let steps = host.replace(new, &node.raft, request.dry_run).await;
    let steps = steps.map_err(|reason| OpError::new(ErrorKind::Refused, reason))?;
    let groups: Vec<GroupStep> = steps.into_iter().map(|(group, step)| told(group, node.id, step)).collect();
    for group in groups.iter().filter(|group| !request.dry_run && !matches!(&*group.step, "wait" | "done")) {
        tracing::warn!(
            member = %new,
            group = group.name,
            step = group.step,
            detail = group.detail,
            reason = request.reason,
            "changing the members of a group"
        );
        journal::note([format!("{}: {}", group.name, group.detail)]);
    }
    Ok(StepsReport { groups })
}

fn told(group: GroupId, node: NodeId, step: Result<Step, ChangeError>) -> GroupStep {
    let (step, detail) = match step {
        Ok(Step::FinishChange) => ("finish_change", "finishing an interrupted change".to_owned()),
        Ok(Step::AddLearner) => ("add_learner", "the new disk is added without a vote".to_owned()),
        Ok(Step::Wait { lag: Some(lag) }) => ("wait", format!("the new disk lacks {lag} entries")),
        Ok(Step::Wait { lag: None }) => ("wait", "the new disk has not answered yet".to_owned()),
        Ok(Step::SetVoters(voters)) => {
            let voters: Vec<String> = voters.iter().map(|voter| voter.node.to_string()).collect();
            ("set_voters", format!("the new disk votes; the voters are {}", voters.join(", ")))
        }
        Ok(Step::RemoveLearners(old)) => {
            let old: Vec<String> = old.iter().map(ToString::to_string).collect();
            ("remove_learners", format!("{} never voted and is removed", old.join(", ")))
        }
        Ok(Step::Done) => ("done", "the members are up to date".to_owned()),
        Err(ChangeError::Refused(MemberError::NotVoter { .. })) => {
            ("done", format!("{node} does not hold it"))
        }
        // Neither says that nothing can be done: the present leader is asked next.
        Err(error @ (ChangeError::Unknown(_) | ChangeError::NotLeader { .. })) => {
            ("unknown", error.to_string())
        }
        Err(error @ (ChangeError::Refused(_) | ChangeError::Raft(_))) => ("refused", error.to_string()),
    };
    GroupStep { group: group.0, name: group_name(group), step: step.to_owned(), detail }
}

pub async fn drain(host: &Host, drained: &watch::Sender<bool>, request: &DrainRequest) -> DrainReport {
    let node = host.node();
    let led_before = led(&host.status());
    let mut report = DrainReport { node, drained: request.drain, moved: Vec::new(), left: Vec::new() };
    if request.dry_run {
        return DrainReport { drained: *drained.borrow(), left: led_before, ..report };
    }
    if drained.send_replace(request.drain) != request.drain {
        tracing::warn!(
            drain = request.drain,
            reason = request.reason,
            "an operator drained or undrained this node"
        );
        let change = if request.drain { "in service -> drained" } else { "drained -> in service" };
        journal::note([format!("{node}: {change}")]);
    }
    if !request.drain {
        return report;
    }
    let started = Instant::now();
    loop {
        hand_over(host).await;
        // `keep_following` hands groups over too, so only the leaders show what has moved.
        let groups = host.status();
        report.left = led(&groups);
        let ours = Vec::from_iter(groups.iter().filter(|it| led_before.contains(&group_name(it.group))));
        let moved = ours.iter().filter_map(|it| Some(named(it.group, it.leader.filter(|to| *to != node)?)));
        report.moved = moved.collect();
        let is_done = report.left.is_empty() && report.moved.len() == ours.len();
        if is_done || started.elapsed() > DRAINED_WITHIN {
            return report;
        }
        tokio::time::sleep(TRY_AGAIN_AFTER).await;
    }
}

pub async fn rebalance(host: &Host) -> Vec<GroupMove> {
    let moves = host.rebalance().await;
    moves.into_iter().filter(|(_, _, moved)| moved.is_ok()).map(|(group, to, _)| named(group, to)).collect()
}

/// Sets `rests` while the node is drained or its zone is out. Returns when the node stops.
pub(crate) async fn note_rest(
    (mut is_drained, mut is_out, rests): (watch::Receiver<bool>, watch::Receiver<bool>, watch::Sender<bool>),
) {
    loop {
        let is_out_now = *is_out.borrow_and_update() && !armed(Mutant::FailoverKeepsLeaders);
        rests.send_replace(*is_drained.borrow_and_update() || is_out_now);
        tokio::select! {
            biased;
            Ok(()) = is_drained.changed() => {}
            Ok(()) = is_out.changed() => {}
            else => return,
        }
    }
}

/// Keeps handing over the groups that elect this node while it `rests`. Returns when the node stops.
pub(crate) async fn keep_following(host: Arc<Host>, mut rests: watch::Receiver<bool>) {
    while rests.wait_for(|rests| *rests).await.is_ok() {
        if !led(&host.status()).is_empty() {
            // A handover that hangs must not hold up that of a group which is won meanwhile.
            let _ = tokio::time::timeout(HANDED_OVER_WITHIN, hand_over(&host)).await;
        }
        tokio::time::sleep(TRY_AGAIN_AFTER).await;
    }
}

async fn hand_over(host: &Host) {
    for (group, to, outcome) in host.drain().await {
        if let Err(error) = outcome {
            tracing::info!(%error, group = group_name(group), %to, "cannot hand over a group yet");
        }
    }
}

fn named(group: GroupId, to: NodeId) -> GroupMove {
    GroupMove { name: group_name(group), to }
}

fn led(groups: &[GroupStatus]) -> Vec<String> {
    groups.iter().filter(|group| group.is_leader).map(|group| group_name(group.group)).collect()
}

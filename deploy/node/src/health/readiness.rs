//! What a node says about itself: whether it serves, and if not, what it waits for.

use access::status::NodeStatus;
use admin::api::{EVENT_FILES, GroupReport, NodeReport};
use admin::config::group_name;
use admin::votes;
use replica::status::GroupStatus;
use world::subject::NodeRole::{Opener, Settler};

use crate::authority::certificates;
use crate::context::AdminContext;
use crate::health::program;

impl AdminContext {
    pub fn report(&self) -> NodeReport {
        let group = |status: GroupStatus| GroupReport {
            group: status.group.0,
            name: group_name(status.group),
            leader: status.leader,
            stopped: status.stopped,
            term: status.term,
            applied_index: status.applied_index,
            last_index: status.last_index,
            voters: status.members.iter().filter(|m| m.votes).map(|m| m.member.to_string()).collect(),
        };
        let groups: Vec<GroupReport> = self.host.status().into_iter().map(group).collect();
        let access = self.access.status();
        let problems = self.host.problems();
        let verified = access.build.and_then(|build| self.store.verified(build).ok()).unwrap_or_default();
        let opens = self.cluster.node(self.node).is_ok_and(|node| node.plays(Opener) || node.plays(Settler));
        let keys = self.payments.waits_for().filter(|_| opens).map(str::to_owned);
        let waiting_for = waiting_for(&groups, &problems, &access, !verified.is_empty()).or(keys);
        // While the command runs, the access role asks KvSvr nothing.
        let unwraps = self.cluster.node(self.node).is_ok_and(|node| node.unwrap_command.is_some());
        let may_hang = unwraps && access.boot_epoch.is_none() && groups.iter().all(|it| it.leader.is_some());
        let waiting_for = waiting_for.map(|what| match may_hang {
            true => format!("{what}; or for its unwrap_command: see its log"),
            false => what,
        });
        let mut report = NodeReport {
            node: self.node,
            member: self.host.identity().member.to_string(),
            serving: waiting_for.is_none(),
            waiting_for,
            drained: *self.drained.borrow(),
            failed_over: access.failed_over,
            boot_epoch: access.boot_epoch,
            groups,
            problems,
            slots: access.slots,
            verified: verified.into_iter().collect(),
            ended: self.payments.ended(),
            wall_ahead_ms: self.clock.wall_ahead_ms(),
            reads_names: true,
            tls: self.tls.as_deref().map(certificates::report),
            program: Some(program::current()),
        };
        votes::check(&self.cluster.voters(), vec![&mut report]);
        report
    }
}

fn waiting_for(
    groups: &[GroupReport],
    problems: &[String],
    access: &NodeStatus,
    has_files: bool,
) -> Option<String> {
    if access.stopping {
        return Some("nothing: this node stops".to_owned());
    }
    if let Some(stopped) = groups.iter().find_map(|group| group.stopped.as_ref()) {
        return Some(format!("a restart: {stopped}"));
    }
    let leaderless: Vec<&str> =
        groups.iter().filter(|g| g.leader.is_none()).map(|g| g.name.as_str()).collect();
    if !leaderless.is_empty() {
        let why = problems.first().map(|problem| format!(" ({problem})")).unwrap_or_default();
        return Some(format!("a leader of {}{why}", leaderless.join(", ")));
    }
    if access.superseded {
        return Some("nothing: this node was started again elsewhere".to_owned());
    }
    match access.view_age_ms {
        None => return Some("a first look at KvSvr".to_owned()),
        Some(age_ms) if access.is_cut_off() => return Some(format!("KvSvr, silent for {age_ms} ms")),
        Some(_) if !access.knows_sessions => return Some("the first session key".to_owned()),
        Some(_) => {}
    }
    // Without an event there is nothing to seal, and so nothing to wait for.
    if access.issues && access.event.is_some() && access.boot_epoch.is_none() {
        if !has_files {
            return Some(EVENT_FILES.to_owned());
        }
        let why = access.problems.first().cloned();
        return Some(why.unwrap_or_else(|| "its boot epoch from KvSvr".to_owned()));
    }
    None
}

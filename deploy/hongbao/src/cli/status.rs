//! `hongbao status`: shows the health of every node on one screen, in words that need no knowledge of Raft.

mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

use admin::api::program::Program;
use admin::api::{Duty, GroupReport, NodeReport, ZoneHealth};
use admin::clients;
use admin::connection::Connected;
use admin::doctor::warnings::{
    Answer, FIRST_RELEASE, certificate_warning, clock_warning, majority_warning, payer_warning,
    payout_warnings, problem, stall_warning, zone_warning,
};
use admin::doctor::{judge_zones, restore_warnings, rule_warnings};
use admin::error::{ErrorKind, OpError, Result};
use admin::money::payout;
use admin::text::{event_title, local_time};
use admin::watch::WatchReport;
use clap::Args;
use monitor::live::model::{self, Now, Observed, Picture, Problem, Records, Setting};
use monitor::screen::{advice, lead_words};
use node::cluster::zones;
use serde_json::json;
use shell::options::Target;
use shell::output::{Format, print, table};
use ticket::control::{EventRecord, EventState};
use world::clock::SystemClock;
use world::text::{grouped, printable};
use world::{Clock, NodeId, UnixMs};

const EVENT_WITHIN: Duration = Duration::from_secs(1);
/// Number of writes by which copies may differ only because their nodes did not answer at the same moment.
const UP_TO_DATE_WITHIN: u64 = 100;
/// Problems of whole zones. Table and warnings show those of single nodes.
const ZONE_PROBLEMS: [&str; 4] = ["no_quorum", "zone_lost", "zone_cut_off", "zone_failed_over"];
const OWN_COMMAND: &str = "hongbao status";

#[derive(Debug, Args)]
pub struct Status {
    #[command(flatten)]
    target: Target,
    /// Keep showing zones, rates, queue, slots, money and problems, once a second
    #[arg(long)]
    watch: bool,
}

/// Shows every node. Exits with 10 if one is not serving.
pub async fn run(Status { target, watch }: Status, format: Format) -> Result<()> {
    if watch {
        return watch::run(&target, format).await;
    }
    let connected = target.connect()?;
    let answers = connected.reports(&connected.cluster.nodes).await;
    let nodes = answers.iter().map(|(node, answer)| {
        let report = answer.as_ref().ok();
        json!({ "node": node, "reachable": answer.is_ok(), "problem": problem(answer), "report": report })
    });
    let idle = answers.iter().filter(|(_, answer)| !answer.as_ref().is_ok_and(|report| report.serving));
    let idle: Vec<String> = idle.map(|(node, _)| node.to_string()).collect();
    let cluster = &connected.cluster.name;
    let nodes = nodes.collect::<Vec<_>>();
    let zones = judge_zones(&connected, &answers).await;
    let has_quorum = zones.values().any(|zone| zone.can(Duty::Vote));
    let watched = if has_quorum { admin::watch::report(&connected).await.ok() } else { None };
    let mut status =
        json!({ "cluster": cluster, "healthy": idle.is_empty(), "nodes": nodes, "zones": zones });
    status["notices"] = json!(watched.as_ref().map(|report| &report.notices));
    let mut notes = String::new();
    if format == Format::Table && idle.len() < answers.len() {
        // Nodes count as serving during a pause, although nobody wins, so the pause needs a warning.
        let active = tokio::time::timeout(EVENT_WITHIN, admin::event::active(&connected)).await;
        if let Some((event, now)) = active.into_iter().flatten().next() {
            let title = event_title(&event.event, &event.name);
            notes += &format!("\nEvent {title} is {}.", event.state_at(now).name());
            notes += &pause_warning(&event, now);
            notes.extend(
                rule_warnings(&connected, &event, now).await.iter().map(|what| format!("\nwarning: {what}")),
            );
        }
        notes += &payout_lines(&connected, watched.as_ref()).await;
    }
    if format == Format::Table && has_quorum {
        notes += &notice_lines(watched.as_ref());
        // Nodes that were restored from before an amendment serve only after catching up.
        if let Ok(Ok(behind)) = tokio::time::timeout(EVENT_WITHIN, restore_warnings(&connected)).await {
            notes.extend(behind.iter().map(|what| format!("\nwarning: {what}")));
        }
    }
    if format == Format::Table && !idle.is_empty() {
        notes.extend(zones.iter().map(|(zone, judgement)| format!("\nZone {zone} is {judgement}.")));
        notes.extend(
            majority_warning(&connected.cluster, &answers, &zones).map(|what| format!("\nproblem: {what}")),
        );
        let mut problems = zone_problems(&connected, &answers, target.options()).await;
        if zones.values().all(|zone| zone.health != ZoneHealth::Lost) {
            problems.retain(|problem| problem.kind != "zone_lost");
        }
        notes += &format!("\n{}", advice(&problems));
    }
    print(format, &status, |_| show(&answers, SystemClock::new().now()) + &notes)?;
    ErrorKind::Unhealthy.unless(idle.is_empty(), || {
        let hint = "start the nodes that are down, and fix the problems that the others report";
        format!("not serving: {}; {hint}", idle.join(", "))
    })
}

/// Returns the console's advice about whole zones.
async fn zone_problems(connected: &Connected, answers: &[(NodeId, Answer)], options: String) -> Vec<Problem> {
    let now = Now { uptime: Duration::ZERO, wall: SystemClock::new().now() };
    let mut observed = Observed::new(Setting::of(&connected.cluster, options));
    for (node, answer) in answers {
        let answer = answer.as_ref().cloned().map_err(|error| OpError::new(error.kind, &error.message));
        observed.hear(*node, answer, now.uptime, Duration::ZERO);
    }
    let mut voters = connected.cluster.voters().into_iter().map(|(node, _)| node);
    if let Some(near) = voters.find(|node| observed.serves(*node, now.uptime)) {
        let kv = clients::kv(&connected.cluster, &connected.net, Some(near));
        if let Ok(Ok(zones)) = tokio::time::timeout(EVENT_WITHIN, zones::read_zones(&kv)).await {
            let zones = zones.into_iter().map(|(zone, seen)| (zone, seen.record)).collect();
            observed.records.record(Ok(Records { event: None, zones }), now.uptime, Duration::ZERO);
        }
    }
    let Picture { mut problems, .. } = observed.picture(now);
    let silent = problems.iter().find(|problem| problem.kind == "node_silent").cloned();
    problems.retain(|problem| ZONE_PROBLEMS.contains(&problem.kind));
    // The console advises `status`, which the reader has just run.
    for problem in problems.iter_mut().filter(|problem| problem.command.starts_with(OWN_COMMAND)) {
        problem.machine = silent.as_ref().and_then(|silent| silent.machine);
        problem.command = match &silent {
            Some(silent) => silent.command.clone(),
            None => problem.command.replacen(OWN_COMMAND, "hongbao doctor", 1),
        };
    }
    problems
}

/// Returns a line for each notice, or one that says that they could not be read.
fn notice_lines(watched: Option<&WatchReport>) -> String {
    let Some(report) = watched else {
        return format!("\nwarning: {}", WatchReport::UNREAD);
    };
    report.beyond_nodes().iter().map(|notice| format!("\nwarning: {}", notice.line())).collect()
}

/// Returns a line for each warning about payouts, and for each event with unreleased money and no notice. Returns
/// none if the cluster has no payouts, or is slow to say.
async fn payout_lines(connected: &Connected, watched: Option<&WatchReport>) -> String {
    if connected.cluster.payout.is_none() {
        return String::new();
    }
    let report = tokio::time::timeout(EVENT_WITHIN, payout::report(connected)).await;
    let Ok(Ok(report)) = report else { return String::new() };
    let mut lines: Vec<String> =
        payout_warnings(&report).iter().map(|what| format!("warning: {what}")).collect();
    for payouts in report.builds.iter().filter(|payouts| !payouts.is_over(report.now_ms)) {
        let build = Some(payouts.mandate.terms().build);
        if watched.is_some_and(|watched| watched.notices.iter().any(|notice| notice.build == build)) {
            continue;
        }
        let unreleased = tokio::time::timeout(EVENT_WITHIN, payout::unreleased(connected, payouts)).await;
        let Ok(Ok(fen)) = unreleased else { break };
        lines.extend(payout::unreleased_note(&report.title(payouts), fen));
    }
    lines.iter().map(|line| format!("\n{line}")).collect()
}

/// Counts the log entries that another node has applied and this one has not, over all of this node's groups.
fn entries_behind(own: &[GroupReport], all: &[&GroupReport]) -> u64 {
    let behind = |own: &GroupReport| {
        let members = all.iter().filter(|member| member.group == own.group);
        let newest = members.map(|member| member.applied_index).max().unwrap_or_default();
        newest.saturating_sub(own.applied_index)
    };
    own.iter().map(behind).sum()
}

/// Describes a node's copy of the stores. `all` are the groups of all nodes.
fn copy_state(report: &NodeReport, all: &[&GroupReport]) -> String {
    match entries_behind(&report.groups, all) {
        _ if report.groups.is_empty() => "keeps none".to_owned(),
        _ if report.groups.iter().any(|group| group.is_moving) => "moving".to_owned(),
        _ if report.groups.iter().any(|group| group.leader.is_none()) => "not updated".to_owned(),
        behind if behind <= UP_TO_DATE_WITHIN => "up to date".to_owned(),
        behind => format!("{} writes behind", grouped(behind)),
    }
}

fn show(answers: &[(NodeId, Answer)], now: UnixMs) -> String {
    let reports: Vec<&NodeReport> = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).collect();
    let groups: Vec<&GroupReport> = reports.iter().flat_map(|report| &report.groups).collect();
    let rows = answers.iter().map(|(node, answer)| {
        let name = node.to_string();
        let Ok(report) = answer else {
            return [&*name, "NO ANSWER", "", "", "", ""].map(str::to_owned);
        };
        let state = if report.serving { "serving" } else { "NOT SERVING" }.to_owned();
        let issued: u64 = report.slots.values().map(|slot| slot.issued).sum();
        let held: u64 = report.slots.values().map(|slot| slot.held).sum();
        let leads = lead_words(&model::leads(report, &groups));
        [name, state, copy_state(report, &groups), leads, grouped(issued), grouped(held)]
    });
    let head = ["node", "state", "copy of the data", "leads writes to", "packets given", "packets in stock"];
    let problems = answers.iter().filter_map(|(node, answer)| match answer {
        Ok(report) => Some(format!("\nproblem: {node}: {}", model::hindrance(report)?)),
        Err(error) => Some(format!("\nproblem: {}", OpError::new(error.kind, &error.message).of(*node))),
    });
    let warnings = reports.iter().flat_map(|report| {
        warnings(report, now).into_iter().map(move |warning| format!("\nwarning: {}: {warning}", report.node))
    });
    let notes: String = problems.chain(warnings).collect();
    let serving = reports.iter().filter(|report| report.serving).count();
    let summary = format!("{serving} of {} nodes serve.", answers.len());
    format!("{summary}\n{}{}{}", table(&head, rows), programs(answers), printable(&notes))
}

/// Returns a line for each program that runs, with the nodes that run it.
fn programs(answers: &[(NodeId, Answer)]) -> String {
    let mut nodes_by_program: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (node, answer) in answers {
        let Ok(report) = answer else { continue };
        let program = report.program.as_ref().map(Program::corrected);
        let release = program.as_ref().map_or_else(|| FIRST_RELEASE.to_owned(), Program::release);
        nodes_by_program.entry(release).or_default().push(node.to_string());
    }
    let line = |(program, nodes): (String, Vec<String>)| format!("\n{}: hongbao {program}", nodes.join(", "));
    nodes_by_program.into_iter().map(line).collect()
}

/// Returns a node's warnings: a failover or drain that is still in force, its store, its clock, its
/// certificates, and its payer.
fn warnings(report: &NodeReport, now: UnixMs) -> Vec<String> {
    let clock = clock_warning(report.wall_ahead_ms);
    let halted = payer_warning(report);
    [zone_warning(report), stall_warning(report), clock, certificate_warning(report.tls, now), halted]
        .into_iter()
        .flatten()
        .collect()
}

/// Returns a line of warning while the event is paused, and otherwise an empty string.
pub(super) fn pause_warning(event: &EventRecord, now: UnixMs) -> String {
    if event.state_at(now) != EventState::Paused {
        return String::new();
    }
    let until = event.steering.resumes_ms.map(|at| format!("{} or ", local_time(at, &event.timezone)));
    let title = event_title(&event.event, &event.name);
    format!("\nwarning: event {title} is paused until {}`hongbao resume`", until.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_behind_by_what_others_have_applied_in_its_groups() {
        let member = |group, applied_index| GroupReport {
            group,
            name: String::new(),
            leader: None,
            stopped: None,
            term: 1,
            applied_index,
            last_index: applied_index,
            voters: Vec::new(),
            is_moving: false,
        };
        let a1 = [member(0, 10), member(1, 200)];
        let b1 = [member(0, 7), member(1, 195)];
        let all: Vec<&GroupReport> = a1.iter().chain(&b1).collect();
        assert_eq!(entries_behind(&a1, &all), 0);
        assert_eq!(entries_behind(&b1, &all), 8);
        assert_eq!(entries_behind(&[], &all), 0);
    }
}

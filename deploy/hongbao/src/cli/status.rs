//! `hongbao status`: shows the health of every node on one screen, in words that need no knowledge of Raft.

mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

use admin::api::program::Program;
use admin::api::{Duty, GroupReport, NodeReport, TlsReport, ZoneHealth, ZonesReport};
use admin::clients;
use admin::cluster::health::{self, Judgements};
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::event::names::SponsorCodes;
use admin::money::payout::{self, BuildPayouts, PayoutsReport, unpaid};
use admin::text::{event_title, local_time, shell_word};
use bytes::Bytes;
use clap::Args;
use http::Method;
use monitor::live::model::{self, Now, Observed, Picture, Problem, Records, Setting};
use monitor::screen::{advice, lead_words};
use node::cluster::{timekeeper, zones};
use serde_json::json;
use shell::names;
use shell::options::Target;
use shell::output::{Format, print, table};
use ticket::control::{EventRecord, EventState};
use ticket::money::yuan;
use ticket::rules::{STOPPED, sponsor_of, value_text};
use world::clock::SystemClock;
use world::text::{grouped, printable};
use world::{Clock, NodeId, UnixMs};

type Answer = Result<NodeReport>;

pub(super) const WARN_DAYS: u64 = model::CERTIFICATE_WARN_DAYS;
/// Description of a node whose report names no program.
pub(super) const FIRST_RELEASE: &str = "0.1.0 (it reports neither commit nor formats)";
const EVENT_WITHIN: Duration = Duration::from_secs(1);
const ZONES_WITHIN: Duration = Duration::from_secs(3);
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
    let status = json!({ "cluster": cluster, "healthy": idle.is_empty(), "nodes": nodes, "zones": zones });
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
        notes += &payout_lines(&connected).await;
    }
    let has_quorum = zones.values().any(|zone| zone.can(Duty::Vote));
    if format == Format::Table && has_quorum {
        // Nodes that were restored from before an amendment serve only after catching up.
        if let Ok(Ok(behind)) = tokio::time::timeout(EVENT_WITHIN, restore_warnings(&connected)).await {
            notes.extend(behind.iter().map(|what| format!("\nwarning: {}", names::show_event(what))));
        }
    }
    if format == Format::Table && !idle.is_empty() {
        notes.extend(zones.iter().map(|(zone, judgement)| format!("\nZone {zone} is {judgement}.")));
        notes.extend(majority_warning(&connected, &answers, &zones).map(|what| format!("\nproblem: {what}")));
        let mut problems = zone_problems(&connected, &answers, target.options()).await;
        if zones.values().all(|zone| zone.health != ZoneHealth::Lost) {
            problems.retain(|problem| problem.kind != "zone_lost");
        }
        notes += &format!("\n{}", advice(&problems));
    }
    print(format, &status, |_| show(&answers, SystemClock::new().now()) + &notes)?;
    ErrorKind::Unhealthy.unless(idle.is_empty(), || {
        let cure = "start the nodes that are down, and fix the problems that the others report";
        format!("not serving: {}; {cure}", idle.join(", "))
    })
}

/// Judges the zones. If one seems unwell, a control node has the last word, because its nodes may only be out of
/// this machine's reach.
pub(super) async fn judge_zones(connected: &Connected, answers: &[(NodeId, Answer)]) -> Judgements {
    let own = health::judge_answers(&connected.cluster, answers);
    let has_quorum = own.values().any(|zone| zone.can(Duty::Vote));
    if !has_quorum || own.values().all(|zone| zone.health == ZoneHealth::Serving) {
        return own;
    }
    let is_down = |node: NodeId| own.values().any(|zone| zone.nodes_down.contains(&node));
    let asked = connected.call_any::<ZonesReport>(is_down, Method::GET, "/v1/zones", Bytes::new());
    let report = tokio::time::timeout(ZONES_WITHIN, asked).await.ok().and_then(Result::ok);
    report.and_then(|report| report.judgements()).unwrap_or(own)
}

/// Names the first voters that would bring back a lost majority; `None` also if no node answers at all.
pub(super) fn majority_warning(
    connected: &Connected,
    answers: &[(NodeId, Answer)],
    zones: &Judgements,
) -> Option<String> {
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        return None;
    }
    let is_silent = |voter: &NodeId| answers.iter().any(|(node, answer)| node == voter && answer.is_err());
    let voters = connected.cluster.voters().into_iter().map(|(node, _)| node);
    health::majority_warning(zones, &voters.filter(is_silent).collect::<Vec<_>>())
}

/// Describes the events that have not caught up after a restore.
pub(super) async fn restore_warnings(connected: &Connected) -> Result<Vec<String>> {
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let restored = payment::restored::read_all(&kv).await?;
    let fix = "run `hongbao money catch-up` with its newest build directory";
    let behind = restored.iter().filter(|restored| restored.is_behind());
    Ok(behind.map(|it| format!("{} was restored and has not caught up: {fix}", it.event)).collect())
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

/// Returns a line for each warning about payouts, and for each event with unreleased money. Returns none if the
/// cluster has no payouts, or is slow to say.
async fn payout_lines(connected: &Connected) -> String {
    if connected.cluster.payout.is_none() {
        return String::new();
    }
    let report = tokio::time::timeout(EVENT_WITHIN, payout::report(connected)).await;
    let Ok(Ok(report)) = report else { return String::new() };
    let mut lines: Vec<String> =
        payout_warnings(&report).iter().map(|what| format!("warning: {what}")).collect();
    for payouts in report.builds.iter().filter(|payouts| !payouts.is_over(report.now_ms)) {
        let unreleased = tokio::time::timeout(EVENT_WITHIN, payout::unreleased(connected, payouts)).await;
        let Ok(Ok(fen)) = unreleased else { break };
        lines.extend(payout::unreleased_note(&report.title(payouts), fen));
    }
    lines.iter().map(|line| format!("\n{line}")).collect()
}

/// Describes the builds whose payouts are paused, or have money left after their deadline.
pub(super) fn payout_warnings(report: &PayoutsReport) -> Vec<String> {
    let warning = |payouts: &BuildPayouts| {
        let terms = payouts.mandate.terms();
        let event = report.title(payouts);
        if payouts.mandate.paused.is_some() {
            return Some(format!("payouts of event {event} are paused until `hongbao payout resume`"));
        }
        let left = yuan(unpaid(&payouts.sums).get());
        let fix = "see `hongbao payout status --stuck`";
        (terms.deadline_ms <= report.now_ms)
            .then(|| format!("{left} yuan of event {event} are unpaid after the deadline: {fix}"))
    };
    report.builds.iter().filter(|payouts| !payouts.is_over(report.now_ms)).filter_map(warning).collect()
}

/// Describes why a node's payer is halted; `None` if it is not, or the node has none.
pub(super) fn payer_warning(report: &NodeReport) -> Option<String> {
    let troubles = &report.payer.as_ref()?.troubles;
    (!troubles.is_empty()).then(|| printable(&format!("payouts are halted: {}", troubles.join("; "))))
}

fn problem(answer: &Answer) -> Option<&String> {
    answer.as_ref().map_or_else(|error| Some(&error.message), |report| report.waiting_for.as_ref())
}

/// Describes why a node does not serve; `None` if it does.
pub(super) fn problem_sentence(answer: &Answer) -> Option<String> {
    let waits = if answer.is_ok() { "waiting for " } else { "" };
    Some(format!("{waits}{}", problem(answer)?))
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

/// Returns a node's warnings: a failover or drain that is still in force, its clock, its certificates, and
/// its payer.
fn warnings(report: &NodeReport, now: UnixMs) -> Vec<String> {
    let clock = timekeeper::warning(report.wall_ahead_ms);
    let halted = payer_warning(report).map(|warning| names::show(&warning));
    [zone_warning(report), clock, certificate_warning(report.tls, now), halted]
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

/// Describes what is degraded, switched off or stopped, and until when. An ended event has no such warnings.
pub(super) async fn rule_warnings(connected: &Connected, event: &EventRecord, now: UnixMs) -> Vec<String> {
    if event.state == EventState::Ended {
        return Vec::new();
    }
    let courses = event.steering.rules.courses(now);
    let rules: Vec<String> = courses.keys().cloned().collect();
    let codes = Box::pin(SponsorCodes::read(connected, event, &rules)).await;
    let warnings = courses.into_iter().filter_map(|(rule, course)| {
        let rule = codes.apply(&rule);
        let value = value_text(&course.first()?.1);
        let cure = match rule.strip_prefix("switch.") {
            Some(name) if value == "off" => format!("`hongbao switch set {name} on`"),
            None if rule == "degrade" && value != "L0" => "`hongbao degrade set L0`".to_owned(),
            None if value == STOPPED => {
                format!("`hongbao sponsor resume {}`", shell_word(sponsor_of(&rule)?))
            }
            _ => return None,
        };
        let subject = sponsor_of(&rule).map_or_else(|| rule.clone(), |id| format!("sponsor {id}"));
        let until = course.get(1).map(|(at, _)| format!("{} or ", local_time(*at, &event.timezone)));
        Some(format!("{subject} is {value} until {}{cure}", until.unwrap_or_default()))
    });
    warnings.collect()
}

/// Describes a failover or drain of the node's zone that is still in force.
pub(super) fn zone_warning(report: &NodeReport) -> Option<String> {
    let zone = report.node.zone();
    let failed = || format!("it claims no packets until `hongbao zone restore {zone}`");
    let drained = || format!("it settles nothing until `hongbao zone undrain {zone}`");
    let both = [report.failed_over.then(failed), report.drained.then(drained)];
    both.into_iter().flatten().reduce(|failed, drained| format!("{failed}, and {drained}"))
}

/// Describes what is wrong with a node's certificates, and how to fix it; `None` if nothing is.
pub(super) fn certificate_warning(tls: Option<TlsReport>, now: UnixMs) -> Option<String> {
    let Some(TlsReport { expires_ms, expires_first, takes_plain, is_behind, .. }) = tls else {
        return Some(
            "it uses no TLS (--insecure): anyone who can reach its ports has full access".to_owned(),
        );
    };
    let days = expires_ms.since(now).as_secs() / 86_400;
    let (which, cure) = match expires_first {
        Some(public) => (public.file_name(), "replace it with a new one from its issuer"),
        None => ("one of its certificates", "renew it with `hongbao tls issue`"),
    };
    let behind = "its new certificates are not in use; if that lasts, it cannot restart: see its log";
    let warnings = [
        takes_plain.then(|| "it also accepts connections without TLS (--insecure)".to_owned()),
        is_behind.then(|| behind.to_owned()),
        (days < WARN_DAYS).then(|| format!("{which} expires in {days} days: {cure}, which needs no restart")),
    ];
    warnings.into_iter().flatten().reduce(|first, next| format!("{first}, and {next}"))
}

#[cfg(test)]
mod tests {
    use ticket::digest::Digest;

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

    #[test]
    fn a_node_without_tls_or_soon_without_a_certificate_makes_a_warning() {
        let check = |tls: Option<(u64, bool)>, expected: Option<&str>| {
            let tls = tls.map(|(days, takes_plain)| TlsReport {
                certificate: Digest([1; 32]),
                expires_ms: UnixMs(days * 86_400_000),
                expires_first: None,
                takes_plain,
                is_behind: false,
                edge_is_rsa: false,
            });
            let warning = certificate_warning(tls, UnixMs(86_400_000));
            assert_eq!(warning.is_some(), expected.is_some(), "{warning:?}");
            assert!(warning.unwrap_or_default().contains(expected.unwrap_or_default()));
        };
        check(None, Some("no TLS"));
        check(Some((100, false)), None);
        check(Some((100, true)), Some("also accepts connections without TLS"));
        check(Some((11, false)), Some("expires in 10 days"));
        check(Some((0, true)), Some("(--insecure), and one of its certificates expires in 0 days"));
    }
}

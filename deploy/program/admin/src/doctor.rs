//! Finds what would go wrong in an event, while there is still time to fix it. `hongbao doctor` shows these
//! checks, and every launch has to pass them.
//!
//! This file asks the cluster. The files in `doctor/` judge its answers, and are pure.
//!
//! Invariant: it changes nothing, and a check fails if the cluster does not answer it. Notices only warn.

mod checks;
mod lists;
mod machines;
mod nodes;
mod notices;
pub mod omissions;
mod people;
mod placement;
pub mod site;
pub mod warnings;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use http::Method;
use queue::api::Queue;
use ticket::control::{EventRecord, EventState};
use ticket::manifest::Roster;
use ticket::rules::{STOPPED, sponsor_of, value_text};
use world::text::grouped;
use world::{NodeId, UnixMs};

pub use self::checks::{Checks, Line, Verdict};
use self::checks::{Finding, answered, of_nodes, warning};
use self::machines::{check_connections, check_machines};
use self::nodes::{check_programs, check_reports, check_zones, idle};
use self::notices::{check_notices, token_warnings};
use self::omissions::{Omission, Provided};
use self::people::{treasurers, valid_treasurers};
use self::site::{Unfound, check_site};
use self::warnings::{Answer, majority_warning, payout_warnings};
use crate::api::program::Program;
use crate::api::{Duty, KeysReport, ResourcesReport, SessionsReport, ZoneHealth, ZonesReport};
use crate::cluster::health::{self, Judgements};
use crate::cluster::moves;
use crate::cluster::nodes::{NODES_PATH, NodesReport, settings};
use crate::config::{Cluster, FIRST_TREASURERS_MAX, Node};
use crate::connection::{Connected, REPORT_WITHIN};
use crate::error::Result;
use crate::event::names::{SponsorCodes, event_name};
use crate::event::{copies, resource_copies};
use crate::money::{coverage, payout};
use crate::security::{journal, keys};
use crate::site::Survey;
use crate::text::{event_title, local_time, shell_word, title_of};
use crate::{clients, watch};

/// Time that a node may take to measure its disk.
const MEASURED_WITHIN: Duration = Duration::from_secs(5);
const ZONES_WITHIN: Duration = Duration::from_secs(3);

/// The facts that only the caller's machine knows, with which the checks compare the cluster.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The caller's `cluster.toml`, without the nodes that the cluster has named since.
    pub file: Cluster,
    /// The program that the caller runs.
    pub program: Program,
    /// `None` if the caller has no certificate.
    pub certificate_expires: Option<UnixMs>,
    pub now: UnixMs,
}

/// Runs every check. The files that it checks are those of `roster`, or else those of the active event.
pub fn examine<'a>(
    connected: &'a Connected,
    caller: &'a Caller,
    roster: Option<Roster>,
) -> LocalBoxFuture<'a, Checks> {
    Box::pin(async move {
        let survey = crate::site::search(&connected.cluster);
        let (mut checks, zones) = Box::pin(run_checks(connected, caller, roster, survey)).await;
        let is_real = connected.cluster.tls_dir.is_some() && !caller.file.is_dev();
        if is_real && zones.values().any(|zone| zone.can(Duty::Vote)) {
            let found = Box::pin(omissions(connected, caller.now)).await;
            checks.add_asked("setup", "the cluster has all that real money needs", found);
        }
        checks
    })
}

/// Runs the checks as a step of a launch, and returns only what is wrong. Without a roster, nothing is built yet.
pub fn examine_for_launch<'a>(
    connected: &'a Connected,
    caller: &'a Caller,
    roster: Option<Roster>,
) -> LocalBoxFuture<'a, Checks> {
    Box::pin(async move {
        let is_built = roster.is_some();
        // Finance's machine need not reach the public addresses.
        let survey = Box::pin(async { Survey::default() });
        let (mut checks, zones) = Box::pin(run_checks(connected, caller, roster, survey)).await;
        checks.tolerate_outage(&zones);
        checks.keep_complaints(is_built);
        checks
    })
}

/// Returns the access nodes to which no address is known to lead phones. It needs no running node.
pub async fn unfound_nodes(cluster: &Cluster) -> Vec<Unfound> {
    let survey = if cluster.site.is_some() { crate::site::search(cluster).await } else { Survey::default() };
    site::unfound(cluster, &survey)
}

async fn run_checks(
    connected: &Connected,
    caller: &Caller,
    roster: Option<Roster>,
    survey: BoxFuture<'_, Survey>,
) -> (Checks, Judgements) {
    let mut checks = Checks::default();
    let cluster = &connected.cluster;
    let Caller { file, program, certificate_expires, now } = caller;
    let (answers, survey) = tokio::join!(connected.reports(&cluster.nodes), survey);
    checks.add("nodes", "all nodes are serving", of_nodes(&answers, idle));
    let zones = judge_zones(connected, &answers).await;
    let majority = majority_warning(cluster, &answers, &zones);
    let reports = answered(answers);
    check_zones(&mut checks, &zones, majority, &reports);
    if !reports.is_empty() {
        check_site(
            &mut checks,
            cluster,
            &survey,
            &reports.iter().map(|(_, report)| report).collect::<Vec<_>>(),
        );
        check_reports(&mut checks, cluster, &reports, *certificate_expires, *now);
        let programs: Vec<_> =
            reports.iter().filter_map(|(node, it)| Some((*node, it.program.clone()?))).collect();
        check_programs(&mut checks, &programs, program);
        let mut nodes = cluster.nodes.clone();
        nodes.retain(|node| reports.iter().any(|(id, _)| *id == node.id));
        let machines = connected.ask_all(&nodes, "/v1/machine", MEASURED_WITHIN).await;
        let current = check_lists(&mut checks, connected, file, &nodes).await;
        if let Some(wanted) = file.listeners.user_connections {
            check_connections(&mut checks, &machines, wanted);
        }
        check_machines(&mut checks, machines, file.digest(), &current);
    }
    // The other checks need a quorum. Without one, each would wait for its timeout.
    if reports.iter().any(|(_, report)| report.groups.iter().any(|group| group.leader.is_some())) {
        check_event(&mut checks, connected, roster).await;
        check_records(&mut checks, connected).await;
        check_watch(&mut checks, connected, *now).await;
        if cluster.has_several_storage_nodes() {
            let found = moves::placement(connected).await.map(|now| placement::differences(file, &now));
            let found = found.map(|found| found.into_iter().map(warning).collect());
            checks.add_asked("placement", "every group is where this file says", found);
        }
    }
    (checks, zones)
}

/// Names what the cluster lacks for real money. Notices name a missing back end, and a treasury that is down.
async fn omissions(connected: &Connected, now: UnixMs) -> Result<Vec<Finding>> {
    let cluster = &connected.cluster;
    let SessionsReport { record, .. } = connected.get("/v1/sessions").await?;
    let people = connected.get("/v1/people").await?;
    let provided = Provided {
        has_login: !record.issuers.is_empty()
            || record.keys.len() > 1
            || !record.keys.contains_key("cluster.toml"),
        has_unsigned_page: record.login_url.is_some() && record.wx_config_url.is_none(),
        has_edge_certificate: cluster.tls_dir.as_ref().is_some_and(|tls| tls.join("edge.crt").exists()),
        has_remote_store: cluster.backup.as_ref().is_some_and(|backup| !backup.is_on_own_disk()),
        has_treasury: cluster.backup.is_some(),
        has_treasurers: cluster.treasurers == 1 || valid_treasurers(&people, now) >= FIRST_TREASURERS_MAX,
    };
    let found =
        Omission::all(cluster, provided).into_iter().filter(|omission| *omission != Omission::BackEnd);
    Ok(found.map(|omission| warning(omission.describe().to_owned())).collect())
}

/// Checks these nodes' lists of nodes. Returns those whose settings are the file's, with what they have learned.
async fn check_lists(
    checks: &mut Checks,
    connected: &Connected,
    file: &Cluster,
    nodes: &[Node],
) -> Vec<NodeId> {
    let views = answered(connected.ask_all::<NodesReport>(nodes, NODES_PATH, REPORT_WITHIN).await);
    let named = file.nodes.iter().map(|node| node.id).collect();
    if !views.is_empty() {
        let found = lists::differences(&named, &views).into_iter().map(warning);
        checks.add("list of nodes", "the nodes know each other", found);
    }
    // A file that only lacks nodes is reported above, and is no reason to restart any.
    let ours = [settings(file), settings(&connected.cluster)];
    views.iter().filter(|(_, view)| ours.contains(&view.settings)).map(|(node, _)| *node).collect()
}

/// Checks the files of a build, by default the active one's, and the keys of the active one.
async fn check_event(checks: &mut Checks, connected: &Connected, named: Option<Roster>) {
    let active = match connected.event().await {
        Ok(report) => {
            let mut event = report.event.filter(|event| event.state != EventState::Ended);
            if let Some(migrated) = event.take_if(|event| event.is_migrated()) {
                let what =
                    format!("{} was migrated: reconcile and refund it before the next", title_of(&migrated));
                checks.add("event", "", [warning(what)]);
            }
            if let Some(event) = &event {
                let state = event.state_at(report.now_ms);
                let what =
                    || warning(format!("{} is {}: see `hongbao resume`", title_of(event), state.name()));
                checks.add(
                    "event",
                    &format!("{} is {}", title_of(event), state.name()),
                    (state == EventState::Paused).then(what),
                );
                checks.add(
                    "rules",
                    "nothing is degraded or switched off",
                    rule_warnings(connected, event, report.now_ms).await.into_iter().map(warning),
                );
            }
            event.map(|event| event.edition())
        }
        Err(failure) => return checks.add_asked("event", "", Err(failure)),
    };
    let roster = match (named, active) {
        (Some(roster), _) => Ok(roster),
        (None, Some(edition)) => connected.get(&format!("/v1/builds/{edition}/roster")).await,
        (None, None) => {
            return checks.add(
                "files",
                "",
                [warning("no event is active: add --build to check a build's files".to_owned())],
            );
        }
    };
    let files = async {
        let roster = roster?;
        Ok(copies::judge(&copies::ask(connected, &roster).await, &roster)?.into_iter().map(warning).collect())
    };
    checks.add_asked("files", "every file is verified in all zones", files.await);
    let Some(build) = active.map(|edition| edition.build) else { return };
    let revoked = connected.get(&format!("/v1/builds/{build}/keys")).await.map(|list: KeysReport| {
        let revoked = Some(keys::names(&list.revoked, &list.nodes)).filter(|names| !names.is_empty());
        Vec::from_iter(revoked.map(|names| warning(format!("revoked: {names}; see `hongbao key list`"))))
    });
    checks.add_asked("keys", "no key is revoked", revoked);
}

async fn check_records(checks: &mut Checks, connected: &Connected) {
    let dead = async {
        let queue = clients::queue(&connected.cluster, &connected.net, connected.near().await)?;
        let dead = queue.stats().await?.dead;
        let what = || warning(format!("dead letters: {}; see `hongbao queue peek --dead`", grouped(dead)));
        Ok(Vec::from_iter((0 < dead).then(what)))
    };
    checks.add_asked("queue", "the queue has no dead letters", dead.await);
    let behind = restore_warnings(connected).await.map(|found| found.into_iter().map(warning).collect());
    checks.add_asked("restore", "no event has to catch up after a restore", behind);
    check_resources(checks, connected).await;
    let chain = journal::read(connected).await.and_then(|stored| journal::join(Vec::new(), stored));
    checks.add_asked("journal", "no command was altered or removed", chain.map(|_| Vec::new()));
    if connected.cluster.payout.is_some() {
        let report = payout::report(connected).await;
        if let Ok(report) = &report {
            let found = coverage::active_event_warning(connected, report).await;
            let found = found.map(|found| Vec::from_iter(found.map(warning)));
            checks.add_asked("deadline", "no packet outlasts its payouts", found);
        }
        let found = report.map(|report| payout_warnings(&report).into_iter().map(warning).collect());
        checks.add_asked("payouts", "no payouts are paused or overdue", found);
    }
}

/// Shows the cluster's notices, and checks that it has enough treasurers.
async fn check_watch(checks: &mut Checks, connected: &Connected, now: UnixMs) {
    let mut expiring = Vec::new();
    match watch::report(connected).await {
        Ok(report) => {
            let listed = connected.cluster.install.as_ref().map_or(0, |install| install.treasury.len());
            check_notices(checks, &report, listed);
            expiring = token_warnings(&report);
        }
        Err(error) => {
            checks.add("notices", "", [warning(format!("cannot check releases and backups: {error}"))])
        }
    }
    if connected.cluster.treasurers > 1 {
        let people = connected.get("/v1/people").await;
        let found = people.map(|people| treasurers(&people, now).into_iter().chain(expiring).collect());
        checks.add_asked("treasurers", "two treasurers have valid tokens", found);
    } else if !expiring.is_empty() {
        checks.add("treasurers", "", expiring);
    }
}

async fn check_resources(checks: &mut Checks, connected: &Connected) {
    let lacks = async {
        let ResourcesReport { record, .. } = connected.get("/v1/resources").await?;
        let copies = resource_copies::ask(connected, &record, false).await;
        checks.skipped.extend(copies.unanswered);
        Ok(copies.lacks.into_iter().map(warning).collect())
    };
    let lacks = lacks.await;
    checks.add_asked("resources", "every node that answers has all resources", lacks);
}

/// Judges the zones. If one seems unwell, a control node has the last word, because its nodes may only be out of
/// this machine's reach.
pub async fn judge_zones(connected: &Connected, answers: &[(NodeId, Answer)]) -> Judgements {
    let own = health::judge_answers(&connected.cluster, answers);
    let has_quorum = own.values().any(|zone| zone.can(Duty::Vote));
    if !has_quorum || own.values().all(|zone| zone.health == ZoneHealth::Serving) {
        return own;
    }
    let is_down = |node: NodeId| own.values().any(|zone| zone.nodes_down.contains(&node));
    let asked = connected.call_any::<ZonesReport>(is_down, Method::GET, "/v1/zones", Bytes::new());
    let report = tokio::time::timeout(ZONES_WITHIN, asked).await.ok().and_then(Result::ok);
    let Some(mut zones) = report.and_then(|report| report.judgements()) else { return own };
    // A control node in a slow zone gets too few reports in time to see that.
    for (zone, judgement) in &mut zones {
        judgement.symptom = judgement.symptom.or(own.get(zone).and_then(|own| own.symptom));
    }
    zones
}

/// Describes the events that have not caught up after a restore.
pub async fn restore_warnings(connected: &Connected) -> Result<Vec<String>> {
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let restored = payment::restored::read_all(&kv).await?;
    let fix = "run `hongbao money catch-up` with its newest build directory";
    let mut warnings = Vec::new();
    for behind in restored.iter().filter(|restored| restored.is_behind()) {
        let name = event_name(connected, Some(behind.build)).await.unwrap_or_default();
        warnings
            .push(format!("{} was restored and has not caught up: {fix}", event_title(&behind.event, &name)));
    }
    Ok(warnings)
}

/// Describes what is degraded, switched off or stopped, and until when. An ended event has no such warnings.
pub async fn rule_warnings(connected: &Connected, event: &EventRecord, now: UnixMs) -> Vec<String> {
    if event.state == EventState::Ended {
        return Vec::new();
    }
    let courses = event.steering.rules.courses(now);
    let rules: Vec<String> = courses.keys().cloned().collect();
    let codes = Box::pin(SponsorCodes::read(connected, event, &rules)).await;
    let warnings = courses.into_iter().filter_map(|(rule, course)| {
        let rule = codes.apply(&rule);
        let value = value_text(&course.first()?.1);
        let hint = match rule.strip_prefix("switch.") {
            Some(name) if value == "off" => format!("`hongbao switch set {name} on`"),
            None if rule == "degrade" && value != "L0" => "`hongbao degrade set L0`".to_owned(),
            None if value == STOPPED => {
                format!("`hongbao sponsor resume {}`", shell_word(sponsor_of(&rule)?))
            }
            _ => return None,
        };
        let subject = sponsor_of(&rule).map_or_else(|| rule.clone(), |id| format!("sponsor {id}"));
        let until = course.get(1).map(|(at, _)| format!("{} or ", local_time(*at, &event.timezone)));
        Some(format!("{subject} is {value} until {}{hint}", until.unwrap_or_default()))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests;

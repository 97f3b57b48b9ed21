//! `hongbao doctor`: finds what would go wrong in an event, while there is still time to fix it.
//!
//! Invariant: it changes nothing, and a check fails if the cluster does not answer it.
//!
//! `status` shows the current state of the nodes.

mod lists;
mod placement;
mod shown;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin::api::program::Program;
use admin::api::{KeysReport, MachineReport, NodeReport, ResourcesReport, ZoneHealth};
use admin::clients;
use admin::cluster::health::Judgements;
use admin::cluster::moves;
use admin::cluster::nodes::{NODES_PATH, NodesReport, settings};
use admin::config::{Cluster, Node, PERSON};
use admin::connection::{Connected, REPORT_WITHIN};
use admin::error::{ErrorKind, Result};
use admin::event::copies;
use admin::event::distribute::BuildDir;
use admin::money::payout;
use admin::security::people::Person;
use admin::security::pki::PersonRole;
use admin::security::{journal, keys};
use clap::Args;
use node::cluster::timekeeper;
use queue::api::Queue;
use serde::Serialize;
use serde_json::json;
use shell::options::{Target, newest};
use shell::output::{Format, print};
use ticket::control::EventState;
use ticket::digest::Digest;
use ticket::manifest::Roster;
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::text::{grouped, printable};
use world::{Clock, NodeId, UnixMs};

use super::status::{
    FIRST_RELEASE, WARN_DAYS, certificate_warning, judge_zones, majority_warning, payer_warning,
    payout_warnings, problem_sentence, restore_warnings, rule_warnings, zone_warning,
};

/// Time that a node may take to measure its disk.
const MEASURED_WITHIN: Duration = Duration::from_secs(5);
/// Open files that a node needs for the edge to accept 4,000 connections.
const DESCRIPTORS_MIN: u64 = 18_816;
/// Free space below which an event's rows and journals may not fit.
const FREE_BYTES_MIN: u64 = 1 << 30;
const FREE_PERCENT_MIN: u64 = 10;
/// Time for two syncs, at the 10 ms each that etcd's authors recommend as a maximum.
const SYNC_US_MAX: u64 = 20_000;
const SOON: Duration = Duration::from_secs(WARN_DAYS * 86_400);
/// Zones that must serve for a launch to go on without the other nodes.
const SERVING_ZONES_MIN: usize = 2;

#[derive(Debug, Args)]
pub(super) struct Doctor {
    #[command(flatten)]
    target: Target,
    /// Build directory [default: the active event's build]
    #[arg(long)]
    build: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Ok,
    /// An event can run, but not as well as it should.
    Warn,
    Fail,
}

#[derive(Debug, Serialize)]
struct Line {
    check: &'static str,
    verdict: Verdict,
    detail: String,
}

/// A verdict, with what is wrong and how to fix it.
type Finding = (Verdict, String);

#[derive(Debug, Default)]
struct Checks(Vec<Line>);

impl Checks {
    /// Fails with the names of the failed checks.
    fn verdict(&self) -> Result<()> {
        let failed = self.0.iter().filter(|line| line.verdict == Verdict::Fail);
        let mut failed: Vec<&str> = failed.map(|line| line.check).collect();
        failed.dedup();
        ErrorKind::Unhealthy
            .unless(failed.is_empty(), || format!("not ready for an event: {}", failed.join(", ")))
    }

    /// Turns failed nodes and zones into warnings, if enough zones serve.
    fn tolerate_outage(&mut self, zones: &Judgements) {
        if zones.values().filter(|zone| zone.health == ZoneHealth::Serving).count() < SERVING_ZONES_MIN {
            return;
        }
        for line in &mut self.0 {
            if line.verdict == Verdict::Fail && ["nodes", "zones"].contains(&line.check) {
                line.verdict = Verdict::Warn;
            }
        }
    }

    /// Adds a line for each finding or, if there is none, one that says what is `sound`.
    fn add(&mut self, check: &'static str, sound: &str, found: impl IntoIterator<Item = Finding>) {
        let mut found: Vec<Finding> = found.into_iter().collect();
        if found.is_empty() {
            found.push((Verdict::Ok, sound.to_owned()));
        }
        self.0.extend(found.into_iter().map(|(verdict, detail)| Line { check, verdict, detail }));
    }

    /// Adds the result of a check that asks the cluster. An error counts as a failed check.
    fn add_asked(&mut self, check: &'static str, sound: &str, found: Result<Vec<Finding>>) {
        self.add(check, sound, found.unwrap_or_else(|failure| vec![(Verdict::Fail, failure.message)]));
    }
}

/// Returns the findings of `judge`, each with the name of its node.
fn of_nodes<T>(nodes: &[(NodeId, T)], judge: impl Fn(&T) -> Option<Finding>) -> Vec<Finding> {
    let named = |(node, it): &(NodeId, T)| {
        let (verdict, what) = judge(it)?;
        let is_named = what.starts_with(&format!("{node} ("));
        Some((verdict, if is_named { what } else { format!("{node}: {what}") }))
    };
    nodes.iter().filter_map(named).collect()
}

fn warning(what: String) -> Finding {
    (Verdict::Warn, what)
}

fn idle(answer: &Result<NodeReport>) -> Option<Finding> {
    Some((Verdict::Fail, problem_sentence(answer)?))
}

fn answered<T>(answers: Vec<(NodeId, Result<T>)>) -> Vec<(NodeId, T)> {
    answers.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?))).collect()
}

/// Runs `doctor`. Exits with 10 if a check fails, and with 0 if there are only warnings.
pub(super) async fn run(Doctor { target, build }: Doctor, format: Format) -> Result<()> {
    let connected = target.connect()?;
    let mut build = build.map(|dir| BuildDir::load(Arc::new(RealDisk), &dir)).transpose()?;
    // The checks report a cluster that does not answer.
    if let Some(named) = &build
        && let Ok(in_force) = newest(&connected, &named.path)
    {
        build = Some(in_force);
    }
    let (checks, _) = Box::pin(examine(&target, &connected, build.map(|build| build.roster))).await?;
    let verdict = checks.verdict();
    let shown = json!({ "cluster": connected.cluster.name, "ready": verdict.is_ok(), "checks": checks.0 });
    print(format, &shown, |_| checks.into_table())?;
    verdict
}

/// Runs the checks as a step of a launch, and prints only what is wrong. Without a roster, nothing is built yet.
pub(super) async fn check_ready(
    target: &Target,
    connected: &Connected,
    roster: Option<Roster>,
) -> Result<()> {
    let is_built = roster.is_some();
    let (mut checks, zones) = Box::pin(examine(target, connected, roster)).await?;
    checks.tolerate_outage(&zones);
    checks.0.retain(|line| line.verdict != Verdict::Ok && (is_built || line.check != "files"));
    for line @ Line { check, verdict, .. } in &checks.0 {
        let label = if *verdict == Verdict::Warn { "warning: " } else { "" };
        eprintln!("hongbao: {label}{check}: {}", printable(&line.named_detail()));
    }
    checks.verdict()
}

async fn examine(
    target: &Target,
    connected: &Connected,
    roster: Option<Roster>,
) -> Result<(Checks, Judgements)> {
    let mut checks = Checks::default();
    let cluster = &connected.cluster;
    let file = target.cluster()?;
    let now = SystemClock::new().now();
    let answers = connected.reports(&cluster.nodes).await;
    checks.add("nodes", "all nodes are serving", of_nodes(&answers, idle));
    let zones = judge_zones(connected, &answers).await;
    let majority = majority_warning(connected, &answers, &zones);
    let reports = answered(answers);
    check_zones(&mut checks, &zones, majority, &reports);
    if !reports.is_empty() {
        let own = cluster.tls(PERSON, false)?.map(|tls| tls.expires());
        check_reports(&mut checks, cluster, &reports, own, now);
        let program_of = |report: &NodeReport| report.program.as_ref().map(Program::corrected);
        let programs: Vec<_> = reports.iter().map(|(node, report)| (*node, program_of(report))).collect();
        check_programs(&mut checks, &programs, &node::health::program::current());
        let mut nodes = cluster.nodes.clone();
        nodes.retain(|node| reports.iter().any(|(id, _)| *id == node.id));
        let machines = connected.ask_all(&nodes, "/v1/machine", MEASURED_WITHIN).await;
        let current = check_lists(&mut checks, connected, &file, &nodes).await;
        check_machines(&mut checks, machines, file.digest(), &current);
    }
    // The other checks need a quorum. Without one, each would wait for its timeout.
    if reports.iter().any(|(_, report)| report.groups.iter().any(|group| group.leader.is_some())) {
        check_event(&mut checks, connected, roster).await;
        check_records(&mut checks, connected, now).await;
        if cluster.has_several_storage_nodes() {
            let found = moves::placement(connected).await.map(|now| placement::differences(&file, &now));
            let found = found.map(|found| found.into_iter().map(warning).collect());
            checks.add_asked("placement", "every group is where this file says", found);
        }
    }
    Ok((checks, zones))
}

fn check_zones(
    checks: &mut Checks,
    zones: &Judgements,
    majority: Option<String>,
    reports: &[(NodeId, NodeReport)],
) {
    let unwell = zones.iter().filter(|(_, judgement)| judgement.health != ZoneHealth::Serving);
    let unwell = unwell.map(|(zone, judgement)| (Verdict::Fail, format!("zone {zone} is {judgement}")));
    let unwell = unwell.chain(majority.map(|what| (Verdict::Fail, what)));
    let orders = of_nodes(reports, |it| zone_warning(it).map(warning));
    checks.add("zones", "all zones are serving, and none is failed over or drained", unwell.chain(orders));
}

/// Checks the nodes' own reports, and the expiry of the caller's `own` certificate.
fn check_reports(
    checks: &mut Checks,
    cluster: &Cluster,
    reports: &[(NodeId, NodeReport)],
    own: Option<UnixMs>,
    now: UnixMs,
) {
    checks.add(
        "clocks",
        "the nodes' clocks agree",
        of_nodes(reports, |it| timekeeper::warning(it.wall_ahead_ms).map(warning)),
    );
    let mut found = of_nodes(reports, |it| certificate_warning(it.tls, now).map(warning));
    found.extend(of_nodes(reports, |it| slow_handshakes(cluster, it)));
    let left = own.map(|end| end.since(now)).filter(|left| *left < SOON);
    let days = left.map(|left| left.as_secs() / 86_400);
    found.extend(days.map(|days| {
        warning(format!("your certificate expires in {days} days: renew it with `hongbao tls issue`"))
    }));
    checks.add("certificates", &format!("no certificate expires within {WARN_DAYS} days"), found);
    if reports.iter().any(|(_, report)| report.payer.is_some()) {
        checks.add("payers", "no payer is halted", of_nodes(reports, |it| payer_warning(it).map(warning)));
    }
}

/// Warns of an RSA key on a node that users call. Its signature costs more than the rest of a new connection.
fn slow_handshakes(cluster: &Cluster, report: &NodeReport) -> Option<Finding> {
    let has_users = cluster.node(report.node).is_ok_and(Node::has_users);
    let what = "its certificate for users has an RSA key, which makes handshakes several times slower: \
                give it an edge.crt and edge.key with ECDSA P-256";
    (has_users && report.tls?.edge_is_rsa).then(|| warning(what.to_owned()))
}

/// Compares each node's program with the one that runs this command, and so with the other nodes'.
fn check_programs(checks: &mut Checks, programs: &[(NodeId, Option<Program>)], own: &Program) {
    let release = own.release();
    let other_releases = of_nodes(programs, |program| {
        let runs = program.as_ref().map_or_else(|| FIRST_RELEASE.to_owned(), Program::release);
        let what = format!("it runs {runs}, and this command is {release}: finish the upgrade");
        (runs != release).then(|| warning(what))
    });
    checks.add("versions", &format!("all run {release}"), other_releases);
    let other_formats = of_nodes(programs, |program| match program {
        None => Some(warning("it does not report its formats: upgrade it".to_owned())),
        Some(program) if program.formats == own.formats => None,
        Some(program) => Some(warning(format!(
            "it writes {} where this command's program writes {}: finish the upgrade",
            program.formats_unlike(own),
            own.formats_unlike(program)
        ))),
    });
    checks.add("formats", &format!("all write {}", own.format_list()), other_formats);
}

/// Checks these nodes' lists of nodes. Returns those whose settings are the file's, with what they have learned.
async fn check_lists(
    checks: &mut Checks,
    connected: &Connected,
    file: &Cluster,
    nodes: &[Node],
) -> Vec<NodeId> {
    // A node of an earlier version has no list, and is judged by the file that it started with.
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

/// Checks the nodes' machines. `cluster` is the digest of cluster.toml on this machine. The `current` nodes
/// have its settings, whatever file they started with.
fn check_machines(
    checks: &mut Checks,
    answers: Vec<(NodeId, Result<MachineReport>)>,
    cluster: Digest,
    current: &[NodeId],
) {
    let unmeasured = of_nodes(&answers, |it| Some((Verdict::Fail, it.as_ref().err()?.message.clone())));
    let machines = answered(answers);
    checks.0.extend(unmeasured.into_iter().map(|(verdict, detail)| Line {
        check: "machines",
        verdict,
        detail,
    }));
    let least = |figure: fn(&MachineReport) -> u64| machines.iter().map(|(_, it)| figure(it)).min();
    let (Some(free), Some(descriptors)) = (least(|it| it.disk_free_bytes), least(|it| it.descriptors)) else {
        return;
    };
    let outdated = machines.iter().filter(|(node, it)| it.cluster != cluster && !current.contains(node));
    let outdated = outdated.map(|(node, _)| {
        let cure = "unpack a new bundle on its machine, and restart it";
        warning(format!("{node}: it was started with settings that differ from this file: {cure}"))
    });
    checks.add("cluster.toml", "all nodes have the settings of this file", outdated);
    let mut warn = |check, sound: &str, judge: &dyn Fn(&MachineReport) -> Option<String>| {
        checks.add(check, sound, of_nodes(&machines, |it| judge(it).map(warning)));
    };
    warn("open files", &format!("every node may open at least {} files", grouped(descriptors)), &|it| {
        let what = || {
            format!(
                "it may open only {} files, which is too few for a crowd: raise LimitNOFILE",
                grouped(it.descriptors)
            )
        };
        (it.descriptors < DESCRIPTORS_MIN).then(what)
    });
    warn("wrapping", "no node stores an unwrapped key", &|it| {
        let cure = "before it holds real money, give it a wrap_command (docs/operating/keys.md)";
        (0 < it.plain_keys).then(|| format!("it stores unwrapped keys on its disk: {cure}"))
    });
    let in_ms = |sync_us: u64| format!("{:.1} ms", sync_us as f64 / 1_000.0);
    let slowest = machines.iter().map(|(_, it)| it.sync_us).max().unwrap_or_default();
    warn("disk speed", &format!("a durable write takes at most {}", in_ms(slowest)), &|it| {
        let cure = "opens wait for this disk; give the node a faster one of its own";
        (SYNC_US_MAX < it.sync_us).then(|| format!("a durable write takes {}: {cure}", in_ms(it.sync_us)))
    });
    checks.add(
        "disk space",
        &format!("every node has at least {} MiB free", grouped(free >> 20)),
        of_nodes(&machines, space),
    );
}

fn space(machine: &MachineReport) -> Option<Finding> {
    let MachineReport { disk_bytes: all, disk_free_bytes: free, .. } = *machine;
    let what = format!(
        "only {} of {} MiB are free: free some space, because a node stops when its disk is full",
        grouped(free >> 20),
        grouped(all >> 20)
    );
    if free < FREE_BYTES_MIN {
        return Some((Verdict::Fail, what));
    }
    (free < all / 100 * FREE_PERCENT_MIN).then(|| warning(what))
}

/// Checks the files of a build, by default the active one's, and the keys of the active one.
async fn check_event(checks: &mut Checks, connected: &Connected, named: Option<Roster>) {
    let active = match connected.event().await {
        Ok(report) => {
            let mut event = report.event.filter(|event| event.state != EventState::Ended);
            if let Some(migrated) = event.take_if(|event| event.is_migrated()) {
                let what =
                    format!("{} was migrated: reconcile and refund it before the next", migrated.event);
                checks.add("event", "", [warning(what)]);
            }
            if let Some(event) = &event {
                let state = event.state_at(report.now_ms);
                let what = || warning(format!("{} is {}: see `hongbao resume`", event.event, state.name()));
                checks.add(
                    "event",
                    &format!("{} is {}", event.event, state.name()),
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

async fn check_records(checks: &mut Checks, connected: &Connected, now: UnixMs) {
    let dead = async {
        let queue = clients::queue(&connected.cluster, &connected.net, connected.near().await)?;
        let dead = queue.stats().await?.dead;
        let what = || warning(format!("dead letters: {}; see `hongbao queue peek --dead`", grouped(dead)));
        Ok(Vec::from_iter((0 < dead).then(what)))
    };
    checks.add_asked("queue", "the queue has no dead letters", dead.await);
    let behind = restore_warnings(connected).await.map(|found| found.into_iter().map(warning).collect());
    checks.add_asked("restore", "no event has to catch up after a restore", behind);
    let lacks = async {
        let ResourcesReport { record, .. } = connected.get("/v1/resources").await?;
        let (_, lacks) = super::resource::held(connected, &record, false).await;
        Ok(lacks.into_iter().map(warning).collect())
    };
    checks.add_asked("resources", "every node that answers has all resources", lacks.await);
    let chain = journal::read(connected).await.and_then(|held| journal::join(Vec::new(), held));
    checks.add_asked("journal", "no command was altered or removed", chain.map(|_| Vec::new()));
    if connected.cluster.payout.is_some() {
        let report = payout::report(connected).await;
        if let Ok(report) = &report {
            let found = admin::money::release::coverage::active_event_warning(connected, report).await;
            let found = found.map(|found| Vec::from_iter(found.map(warning)));
            checks.add_asked("deadline", "no packet outlasts its payouts", found);
        }
        let found = report.map(|report| payout_warnings(&report).into_iter().map(warning).collect());
        checks.add_asked("payouts", "no payouts are paused or overdue", found);
    }
    if connected.cluster.treasurers > 1 {
        let people = connected.get("/v1/people").await.map(|people| Vec::from_iter(treasurers(&people, now)));
        checks.add_asked(
            "treasurers",
            &format!("two treasurers have tokens for at least {WARN_DAYS} days"),
            people,
        );
    }
}

/// Checks that two treasurers have valid tokens. One alone cannot even renew the other's token.
fn treasurers(people: &BTreeMap<String, Person>, now: UnixMs) -> Option<Finding> {
    let has_two = |at: UnixMs| {
        people.values().filter(|it| it.role == PersonRole::Treasurer && at < it.expires_ms).nth(1).is_some()
    };
    if !has_two(now) {
        let what = "an event needs two treasurers, and fewer have a valid token: approve an invited one, whom \
                    `hongbao approvals` lists, or else use `hongbao person invite` or `person add`";
        return Some((Verdict::Fail, what.to_owned()));
    }
    let what = || {
        format!(
            "fewer than two treasurers will have a valid token in {WARN_DAYS} days: renew with `hongbao person \
             invite` or `person add`"
        )
    };
    (!has_two(now.plus(SOON))).then(|| warning(what()))
}

#[cfg(test)]
mod tests;

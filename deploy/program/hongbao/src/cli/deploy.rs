//! `hongbao deploy keys|push|activate|amend|close|status`: takes a build from its directory to a running event.
//!
//! Invariant: each command completes even if one zone is down or stalled. It reports what that zone lacks,
//! and repeating the command later brings the zone up to date.

use std::collections::BTreeSet;
use std::time::Duration;

use admin::api::{Accept, EventOutcome, Step};
use admin::connection::{Connected, REPORT_WITHIN};
use admin::error::{ErrorKind, OpError, Result};
use admin::event::copies::{self, NodeCopies};
use admin::event::names::event_name;
use admin::text::event_title;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use shell::instant;
use shell::options::{Target, Why, announce};
use shell::output::{Format, print, table};
use shell::place::{OtherEvent, Place};
use shell::progress::{self, for_each_node};
use ticket::id::FileNo;
use ticket::manifest::{Manifest, Roster};
use ticket::money::yuan;
use treasurer::build::BuildDir;
use treasurer::lifecycle::launch::Timing;
use treasurer::money::Money;
use world::subject::PersonRole;
use world::text::grouped;
use world::{NodeId, ZoneId};

use super::dry_run;
use super::event::{self, Change, Consent, duration, in_ms, show_event};

const NOT_DEPLOYED: &str = "this build has not been deployed, so it cannot be activated yet\n\
    Run `hongbao deploy push`, and repeat this command. Only bundles need `hongbao deploy keys`.";

#[derive(Debug, Subcommand)]
pub enum DeployCommand {
    /// Install the build's keys in each node's directory
    ///
    /// Each node gets only the keys that its roles need, and `cluster bundle` packs them. Running nodes need
    /// neither: `deploy push` sends them the same keys.
    Keys {
        #[command(flatten)]
        place: Place,
        /// Install the keys for this node only
        #[arg(long)]
        node: Option<NodeId>,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Copy keys and ticket files to all zones, verify them, and load the amounts for instant credit
    Push {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        why: Why,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Check the build, book the sponsors' money, and open the event
    Activate {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        times: Times,
        /// Skip this safety check; may be repeated
        #[arg(long, value_name = "GUARD", value_parser = guards())]
        accept: Vec<Accept>,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        why: Why,
    },
    /// Switch the running event to an amendment, from the next slot that has not begun
    ///
    /// Make the amendment with `plan amend`, and send it with `deploy push`. With --out, this command does both
    /// first: `deploy amend --build OLD --scheme B --out NEW` switches the scheme.
    Amend(super::amend::DeployArgs),
    /// Stop issuing packets, and start the grace period in which users can still open theirs
    ///
    /// The grace period is 24 hours, unless --grace or the script's `open_grace_minutes` sets another. The
    /// refund waits until it is over, but the next event can begin. To shorten it, repeat this command with
    /// --grace, and with --build if the next event has begun.
    Close {
        #[command(flatten)]
        change: Change,
        /// Grace period, such as 0, 90s or 1h. The refund waits until it is over [default:
        /// the script's `open_grace_minutes`, or 24 hours]
        #[arg(long, value_name = "TIME", value_parser = duration)]
        grace: Option<Duration>,
    },
    /// Show how many of the build's files each node has verified
    Status {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        event: OtherEvent,
    },
}

pub(super) fn guards() -> impl TypedValueParser<Value = Accept> {
    let seeded = "Allow a build made with --seed, whose keys follow from the seed. For rehearsals only";
    let past_slots = "Allow slots that are already over. Their packets are refunded to the sponsors";
    let history_key =
        "Confirm that history.key was replaced after an access node was revoked in the previous event";
    let known = [("seeded", seeded), ("past-slots", past_slots), ("history-key", history_key)];
    let known = known.map(|(name, help)| PossibleValue::new(name).help(help));
    PossibleValuesParser::new(known).map(|name| match &*name {
        "seeded" => Accept::Seeded,
        "history-key" => Accept::HistoryKey,
        _ => Accept::PastSlots,
    })
}

/// Parses a number of seconds, from `least` up to one year.
fn seconds(least: u64) -> clap::builder::RangedU64ValueParser {
    clap::value_parser!(u64).range(least..=366 * 86_400)
}

#[derive(Clone, Copy, Debug, Args)]
pub struct Times {
    /// Start the first slot this many seconds from now, instead of as planned
    #[arg(long, value_name = "SECONDS", value_parser = seconds(0))]
    start_in: Option<u64>,
    /// With --start-in: length of each slot in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60, requires = "start_in", value_parser = seconds(1))]
    slot: u64,
    /// With --start-in: pause between slots in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10, requires = "start_in", value_parser = seconds(0))]
    gap: u64,
}

impl Times {
    pub(super) fn timing(self) -> Timing {
        let Some(start_in) = self.start_in else { return Timing::AsPlanned };
        Timing::Rehearsal {
            start_in: Duration::from_secs(start_in),
            slot: Duration::from_secs(self.slot),
            gap: Duration::from_secs(self.gap),
        }
    }
}

pub async fn run(command: DeployCommand, format: Format) -> Result<()> {
    match command {
        DeployCommand::Keys { place, node, dry_run } => install_keys(&place, node, dry_run, format),
        DeployCommand::Push { place, why, dry_run } => {
            let (connected, build) = place.open_deployable()?;
            if dry_run {
                return Box::pin(try_push(&connected, &build, format)).await;
            }
            Box::pin(push(&why.give(connected), &build, format)).await
        }
        DeployCommand::Activate { place, times, accept, dry_run, consent, why } => {
            let (connected, build) = place.open_deployable()?;
            let accept = accept.into_iter().collect();
            activate(&why.give(connected), &build, times, &accept, &consent, dry_run, format).await
        }
        DeployCommand::Amend(args) => Box::pin(super::amend::deploy(args, format)).await,
        DeployCommand::Close { change, grace } => {
            event::run(change, Step::Close { grace_ms: grace.map(in_ms) }, format).await
        }
        DeployCommand::Status { target, event } => {
            let connected = target.connect()?;
            let roster = match event.load(&connected).await? {
                // Nodes report their files also without a quorum.
                Some(build) => build.roster,
                None => {
                    let (event, _) = admin::event::active(&connected).await?;
                    connected.get(&format!("/v1/builds/{}/roster", event.edition())).await?
                }
            };
            let name = event_name(&connected, Some(roster.build)).await.unwrap_or_default();
            show_copies(&roster, &name, &copies::ask(&connected, &roster).await, format)
        }
    }
}

/// Pushes the named edition, which taking an amendment back needs, and then the one that has replaced it.
async fn push(connected: &Connected, named: &BuildDir, format: Format) -> Result<()> {
    let money = Money::connect(connected, named).await?;
    admin::money::deletion::check_kept(&*money.sources().kv, named.manifest.build).await?;
    let successor = successor(&money, named).await?;
    if successor.is_some() {
        copies::judge(&named.push(connected).await?, &named.roster)?;
    }
    let build = successor.as_ref().unwrap_or(named);
    let show = progress::of_push(connected.cluster.nodes.len());
    let pushed = build.push_showing(connected, &show).await?;
    show_copies(&build.roster, &build.name(), &pushed, format)?;
    // An amendment's amounts need its approval, so `deploy amend` loads them.
    if named.manifest.amendments.is_empty() {
        instant::load(&money, named).await?;
    }
    Ok(())
}

/// Shows how many files a push would send to each node.
async fn try_push(connected: &Connected, named: &BuildDir, format: Format) -> Result<()> {
    node::dry_run::check_role(connected, PersonRole::Operator).await?;
    let money = Money::connect(connected, named).await?;
    admin::money::deletion::check_kept(&*money.sources().kv, named.manifest.build).await?;
    let successor = successor(&money, named).await?;
    let build = successor.as_ref().unwrap_or(named);
    let (copies, warnings) = build.try_push(connected).await?;
    warnings.iter().for_each(|line| eprintln!("hongbao: {line}"));
    let rows = copies.iter().map(|NodeCopies { node, expected, verified, .. }| {
        [node.to_string(), expected.to_string(), verified.to_string(), (expected - verified).to_string()]
    });
    let files = table(&["node", "files expected", "verified", "to send"], rows);
    let text = format!("would send the missing keys and files of event {}\n{files}", build.title());
    dry_run::report(format, serde_json::json!({ "nodes": copies }), &text)
}

/// Returns the directory that has replaced this one in its event. Warns if it cannot be found.
async fn successor(money: &Money, named: &BuildDir) -> Result<Option<BuildDir>> {
    // After a restore, no node can report on the event before it has the files that are being pushed.
    let event = access::records::event_of(&*money.sources().kv, named.manifest.build).await?;
    let Some(event) = event.map(|found| found.record) else { return Ok(None) };
    if let Ok(found) = named.successor(&event)
        && found.digest != named.digest
    {
        return Ok(Some(announce(&named.path, found)));
    }
    let is_replaced = event.steering.amendments.iter().any(|amendment| amendment.base == named.digest);
    if is_replaced && let Err(outdated) = named.check_event(&event) {
        eprintln!("hongbao: warning: {outdated}");
    }
    Ok(None)
}

/// Installs the keys for every node that it can. It warns of failures, and needs two zones to succeed.
fn install_keys(place: &Place, only: Option<NodeId>, dry_run: bool, format: Format) -> Result<()> {
    let (connected, build) = place.open_deployable()?;
    // The named edition's keys are installed too: a restored snapshot may still run it.
    let successor = build.newest_logged()?;
    let successor = (successor.digest != build.digest).then(|| announce(&build.path, successor));
    let editions: Vec<BuildDir> = [build].into_iter().chain(successor).collect();
    let mut installed = Vec::new();
    let mut refused = Vec::new();
    let mut nodes = connected.cluster.nodes.clone();
    // Only the file says where a node's keys go, and how they are wrapped.
    connected.check_file_has(|known| only.map_or(!known.only_stores(), |node| node == known.id))?;
    nodes.retain(|known| connected.is_in_file(known) && only.is_none_or(|node| node == known.id));
    let done = if dry_run { "nodes are checked" } else { "nodes have their keys" };
    let outcomes = for_each_node(&nodes, done, |node| {
        editions.iter().try_for_each(|build| {
            let wrap_command = node.wrap_command.as_deref();
            if dry_run {
                return build.check_secrets(node.id, &node.roles, wrap_command);
            }
            build.install_secrets(node.id, &node.roles, &node.data_dir, wrap_command)
        })
    });
    for (node, outcome) in nodes.iter().zip(outcomes) {
        match outcome {
            Ok(()) => installed.push(node.id),
            Err(failure) => refused.push((node.id, failure)),
        }
    }
    let is_there = !installed.is_empty() || !refused.is_empty();
    ErrorKind::NotFound.unless(is_there, || "the cluster has no such node: check --node".to_owned())?;
    let zones: BTreeSet<ZoneId> = installed.iter().map(|node| node.zone()).collect();
    if let Some((_, failure)) = refused.pop_if(|_| zones.len() < 2) {
        return Err(failure);
    }
    for (node, failure) in refused {
        eprintln!(
            "hongbao: cannot install the keys for {node}: {failure}; fix that, and repeat with --node {node}"
        );
    }
    let is_wrapped = connected.cluster.nodes.iter().any(|node| node.wrap_command.is_some());
    let shown = serde_json::json!({ "installed": installed });
    if dry_run {
        let text = format!("would install the build's keys for {} nodes", installed.len());
        return dry_run::report(format, shown, &text);
    }
    print(format, &shown, |_| show_installed(installed.len(), is_wrapped))
}

fn show_installed(nodes: usize, is_wrapped: bool) -> String {
    let check = if is_wrapped { " It also checks that each node can unwrap its keys." } else { "" };
    format!(
        "Installed the build's keys for {nodes} nodes.\n\
         To put them into the bundles, run `hongbao cluster bundle`. Running nodes need none.\n\
         Then run `hongbao deploy push`.{check}"
    )
}

/// Activates a build, or only checks that it could.
async fn try_activate(
    connected: &Connected,
    build: &BuildDir,
    times: Times,
    accept: &BTreeSet<Accept>,
    dry_run: bool,
) -> Result<EventOutcome> {
    match build.activate(connected, times.timing().schedule(connected).await?, accept, dry_run).await {
        // A node without the build's keys answers "unavailable", so that the next node is asked.
        Err(failure) if failure.kind == ErrorKind::Unavailable => {
            let path = format!("/v1/builds/{}", build.manifest.build);
            let files = connected.ask_all(&connected.cluster.nodes, &path, REPORT_WITHIN).await;
            Err(explain_unavailable(failure, &files))
        }
        outcome => outcome,
    }
}

/// Names the missing steps if the nodes that answer do not know the build. `files` is what each node has of
/// it.
fn explain_unavailable(failure: OpError, files: &[(NodeId, Result<Vec<FileNo>>)]) -> OpError {
    let is_known = files.iter().any(|(_, answer)| answer.is_ok());
    let is_missing = |error: &OpError| error.kind == ErrorKind::NotFound;
    let is_unknown = files.iter().any(|(_, answer)| answer.as_ref().is_err_and(is_missing));
    if is_known || !is_unknown {
        return failure;
    }
    failure.with_message(NOT_DEPLOYED)
}

async fn activate(
    connected: &Connected,
    build: &BuildDir,
    times: Times,
    accept: &BTreeSet<Accept>,
    consent: &Consent,
    dry_run: bool,
    format: Format,
) -> Result<()> {
    let report = connected.event().await?;
    if let Some(event) = report.event.as_ref().filter(|event| event.build == build.manifest.build) {
        build.check_event(event)?;
        let outcome = EventOutcome { report, changed: false, warnings: Vec::new() };
        if dry_run {
            return dry_run::report(format, &outcome, &show_event(&outcome.report));
        }
        // The answer to the activation may have been lost.
        build.note_begun().await;
        return print(format, &outcome, |it| format!("nothing changed: {}", show_event(&it.report)));
    }
    let trial = async || -> Result<_> {
        let would = try_activate(connected, build, times, accept, true).await?;
        would.warnings.iter().for_each(|line| eprintln!("hongbao: {line}"));
        let preview = format!("{}\nthen: {}", show_plan(&build.manifest), show_event(&would.report));
        Ok((would, preview))
    };
    let event = &build.manifest.event;
    if dry_run {
        consent.check_meant(event, Some(event))?;
        let (would, preview) = trial().await?;
        return dry_run::report(format, would, &(preview + dry_run::approval_line(connected)));
    }
    consent.check(event, Some(event), async { Ok(trial().await?.1) }).await?;
    let outcome = try_activate(connected, build, times, accept, false).await?;
    outcome.warnings.iter().for_each(|line| eprintln!("hongbao: {line}"));
    print(format, &outcome, |outcome| show_event(&outcome.report))
}

/// Prints what the nodes hold, and warns of what is missing. Fails if a file has fewer than two copies.
fn show_copies(roster: &Roster, name: &str, copies: &[NodeCopies], format: Format) -> Result<()> {
    print(format, &copies, |copies| {
        let rows = copies.iter().map(|NodeCopies { node, expected, verified, .. }| {
            [node.to_string(), expected.to_string(), verified.to_string()]
        });
        let title = format!("event {} (build {})", event_title(&roster.event, name), roster.build);
        format!("{title}\n{}", table(&["node", "files expected", "verified"], rows))
    })?;
    let warnings = copies::judge(copies, roster)?;
    warnings.iter().for_each(|line| eprintln!("hongbao: {line}"));
    Ok(())
}

fn show_plan(manifest: &Manifest) -> String {
    let orders = grouped(manifest.batches.len() as u64);
    let packets = grouped(manifest.count);
    format!("to be booked: {} yuan of {orders} orders for {packets} packets", yuan(manifest.amount_fen.get()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_activation_before_the_keys_names_the_missing_steps() {
        let check = |kinds: [Option<ErrorKind>; 2], expected: &str| {
            let node: NodeId = "a1".parse().expect("a node");
            let files =
                kinds.map(|kind| (node, kind.map_or(Ok(Vec::new()), |kind| Err(OpError::new(kind, "")))));
            let failure = explain_unavailable(OpError::new(ErrorKind::Unavailable, "no answer"), &files);
            assert_eq!(failure.kind, ErrorKind::Unavailable);
            assert_eq!(failure.message, expected);
        };
        let missing = Some(ErrorKind::NotFound);
        let down = Some(ErrorKind::Unavailable);
        check([missing, missing], NOT_DEPLOYED);
        check([missing, down], NOT_DEPLOYED);
        check([down, down], "no answer");
        check([missing, None], "no answer");
    }

    #[test]
    fn installed_keys_are_reported_as_a_success_with_the_next_step() {
        let shown = show_installed(3, true);
        assert!(shown.starts_with("Installed the build's keys for 3 nodes.\n"), "{shown}");
        assert!(shown.contains("\nThen run `hongbao deploy push`."), "{shown}");
    }
}

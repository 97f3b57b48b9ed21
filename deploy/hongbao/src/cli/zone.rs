//! `hongbao zone list|drain|undrain|failover|restore`.
//!
//! Invariant: a command that changes something says what it will do and asks first; in a script it
//! wants `--yes`. Repeating a command changes nothing.

use admin::api::{DrainRequest, ZoneOutcome, ZoneReport, ZoneRequest, ZonesReport};
use admin::error::{ErrorKind, Result};
use admin::text::local_time;
use admin::zone::{Drained, request};
use clap::{Args, Subcommand};
use world::ZoneId;

use super::connection::Target;
use crate::output::{Format, confirm, grouped, print, table};

#[derive(Debug, Subcommand)]
pub enum ZoneCommand {
    /// Show the zones, their state and whether they serve
    List(Target),
    /// Move every leader and the settling out of this zone, before it is worked on
    Drain(Drain),
    /// Let this zone lead and settle again
    Undrain(Drain),
    /// Let a lost zone claim no more packets; the other zones claim its files as they fall due
    Failover {
        #[command(flatten)]
        operation: Operation,
        /// Also when the zone serves
        #[arg(long)]
        force: bool,
    },
    /// Let the zone claim packets again
    Restore(Operation),
}

#[derive(Debug, Args)]
pub struct Operation {
    /// The zone's letter
    zone: ZoneId,
    #[command(flatten)]
    target: Target,
    /// Kept with the zone and shown by `zone list`
    #[arg(long, default_value = "no reason given")]
    reason: String,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    /// Only say what would happen
    #[arg(long)]
    dry_run: bool,
}

/// Exit code 3 when there is no such zone, 7 when a guard refuses, 6 when no node answers.
pub async fn run(command: ZoneCommand, format: Format) -> Result<()> {
    match command {
        ZoneCommand::List(target) => {
            let connected = target.connect()?;
            let report: ZonesReport = connected.get("/v1/zones").await?;
            let timezone = format.timezone(&connected).await;
            print(format, &report, |report| show(report, &timezone))
        }
        ZoneCommand::Drain(args) => drain(&args, true, format).await,
        ZoneCommand::Undrain(args) => drain(&args, false, format).await,
        ZoneCommand::Failover { operation, force } => operate(operation, "failover", force, format).await,
        ZoneCommand::Restore(operation) => operate(operation, "restore", false, format).await,
    }
}

async fn operate(operation: Operation, verb: &str, force: bool, format: Format) -> Result<()> {
    let connected = operation.target.connect()?;
    connected.cluster.check_zone(operation.zone)?;
    let Operation { zone, reason, .. } = &operation;
    let ask = |dry_run| ZoneRequest { reason: reason.clone(), dry_run, force, operation: None };
    if !operation.dry_run && !operation.yes {
        let preview = request(&connected, *zone, verb, ask(true)).await?;
        eprintln!("{}", sentence(&preview, verb, true));
        confirm("zone's letter", &operation.zone.to_string())?;
    }
    let outcome = request(&connected, *zone, verb, ask(operation.dry_run)).await?;
    print(format, &outcome, |outcome| sentence(outcome, verb, operation.dry_run))
}

fn sentence(outcome: &ZoneOutcome, verb: &str, dry_run: bool) -> String {
    let ZoneOutcome { zone, state, epoch, changed, frozen_packets } = outcome;
    if !changed && !dry_run {
        return format!("zone {zone} was {state} already (epoch {epoch}); nothing changed");
    }
    let tense = if dry_run { "would be" } else { "is" };
    let text = format!("zone {zone} {tense} {state}, epoch {epoch}");
    if verb != "failover" {
        return text;
    }
    let frozen = frozen_packets
        .map_or_else(|| "an unknown number of".to_owned(), |it| format!("about {}", grouped(it)));
    format!(
        "{text}; nodes of it that answer hand out what they hold; silent ones keep {frozen} packets, refunded if never issued"
    )
}

fn show(report: &ZonesReport, timezone: &str) -> String {
    let rows = report.zones.iter().map(|line| {
        let ZoneReport { zone, state, epoch, reason, at_ms, serving, drained, nodes } = line;
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        let serving = match (serving, drained) {
            (true, true) => "yes, drained",
            (true, false) => "yes",
            (false, _) => "NO",
        };
        let epoch = epoch.to_string();
        let since = local_time(*at_ms, timezone);
        [&*zone.to_string(), state, &epoch, serving, &nodes.join(" "), &since, reason].map(str::to_owned)
    });
    table(&["zone", "state", "epoch", "serving", "nodes", "since", "reason"], rows)
}

#[derive(Debug, Args)]
pub struct Drain {
    /// The zone's letter
    zone: ZoneId,
    #[command(flatten)]
    target: Target,
    /// Logged by the zone's nodes
    #[arg(long, default_value = "no reason given")]
    reason: String,
    /// Only say what would move
    #[arg(long)]
    dry_run: bool,
    /// Taken as by `zone failover`, for scripts: this command does not ask
    #[arg(long = "yes")]
    _yes: bool,
}

/// Exit code 3 when there is no such zone, 6 when one of its nodes cannot be reached or a group cannot move,
/// 7 when a guard refuses, 12 when a node was asked and did not answer.
async fn drain(args: &Drain, drain: bool, format: Format) -> Result<()> {
    let connected = args.target.connect()?;
    let request = DrainRequest { drain, reason: args.reason.clone(), dry_run: args.dry_run };
    let outcome = admin::zone::drain(&connected, args.zone, &request).await?;
    print(format, &outcome, drained_sentence)?;
    ErrorKind::Unavailable.unless(!drain || args.dry_run || outcome.left.is_empty(), || {
        let left = outcome.left.join(", ");
        format!("zone {} leads {left} still; it goes on trying. See `hongbao status`", args.zone)
    })
}

fn drained_sentence(outcome: &Drained) -> String {
    let zone = outcome.zone;
    let moved: Vec<String> =
        outcome.moved.iter().map(|moved| format!("{} to {}", moved.name, moved.to)).collect();
    let moved = if moved.is_empty() { "nothing had to move".to_owned() } else { moved.join(", ") };
    match (outcome.dry_run, outcome.drained) {
        (true, _) if outcome.left.is_empty() => format!("zone {zone} leads nothing"),
        (true, _) => format!("zone {zone} leads {}", outcome.left.join(", ")),
        (false, true) => format!(
            "zone {zone} is drained: {moved}. It votes and serves reads on; `hongbao zone undrain {zone}` or a restart ends it"
        ),
        (false, false) => format!("zone {zone} is not drained any more: {moved}"),
    }
}

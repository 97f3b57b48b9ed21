//! `hongbao zone list|drain|undrain|failover|restore`: takes a zone out of service, and back into it.
//!
//! Invariant: `failover` and `restore` show what they will do and ask first; a script passes `--yes`.
//! Repeating any of the commands changes nothing.

use admin::api::{DrainRequest, ZoneOutcome, ZoneReport, ZoneRequest, ZonesReport};
use admin::cluster::zone::{Drained, request};
use admin::error::{ErrorKind, Result};
use admin::text::local_time;
use clap::{Args, Subcommand};
use shell::options::Target;
use shell::output::{Format, confirm, print, table};
use world::ZoneId;
use world::text::grouped;

/// The `state` of a zone that is failed over.
const FAILED: &str = "failed";

#[derive(Debug, Subcommand)]
pub enum ZoneCommand {
    /// Show the zones, their state and whether they serve
    List(Target),
    /// Move all leaders and settlement out of a zone, before maintenance
    Drain(Drain),
    /// Let a drained zone lead and settle again
    Undrain(Drain),
    /// Stop a lost zone from claiming packets; the other zones take over its files
    Failover {
        #[command(flatten)]
        operation: Operation,
        /// Fail over even if the zone is still serving
        #[arg(long)]
        force: bool,
    },
    /// Let a zone claim packets again after a failover
    Restore(Operation),
}

#[derive(Debug, Args)]
pub struct Operation {
    /// The zone's letter
    zone: ZoneId,
    #[command(flatten)]
    target: Target,
    /// Reason, which `zone list` shows
    #[arg(long, default_value = "no reason given")]
    reason: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Runs `zone`. Exits with 3 if the zone is unknown, 6 if no node answers, and 7 if a guard refuses.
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
    let state = if verb == "failover" { "failed over".to_owned() } else { state.to_string() };
    if !changed && !dry_run {
        return format!("zone {zone} was {state} already (epoch {epoch}); nothing changed");
    }
    let tense = if dry_run { "would be" } else { "is" };
    let text = format!("zone {zone} {tense} {state} (epoch {epoch})");
    if verb != "failover" {
        return text;
    }
    let frozen = frozen_packets.map_or_else(|| "unknown".to_owned(), |it| format!("about {}", grouped(it)));
    format!(
        "{text}. Its reachable nodes still hand out the packets that they hold. Packets that its unreachable nodes \
        hold (their number is {frozen}) are refunded if they are never issued"
    )
}

/// Describes a zone's state, and the next step if it is not in full service.
fn describe(report: &ZoneReport, all: &[ZoneReport]) -> (&'static str, Option<String>) {
    let zone = report.zone;
    let is_failed_over = report.state == FAILED;
    match (is_failed_over, report.serving) {
        (false, true) if report.drained => {
            ("drained", Some(format!("zone {zone} settles nothing until `hongbao zone undrain {zone}`")))
        }
        (false, true) => ("in service", None),
        (false, false) => {
            let mut step =
                format!("some or all nodes of zone {zone} do not serve; `hongbao status` says why");
            let mut others = all.iter().filter(|other| other.zone != zone);
            if others.all(|other| other.serving && other.state != FAILED) {
                step += &format!(". If the zone is lost, run `hongbao zone failover {zone}`");
            }
            ("NOT SERVING", Some(step))
        }
        (true, true) => {
            let step =
                format!("zone {zone} is healthy, but gives no packets until `hongbao zone restore {zone}`");
            ("failed over, healthy", Some(step))
        }
        (true, false) => {
            let step =
                format!("once `hongbao status` shows its nodes serving, run `hongbao zone restore {zone}`");
            ("failed over, NOT SERVING", Some(format!("zone {zone} gives no packets; {step}")))
        }
    }
}

fn show(report: &ZonesReport, timezone: &str) -> String {
    let rows = report.zones.iter().map(|line| {
        let nodes: Vec<String> = line.nodes.iter().map(ToString::to_string).collect();
        let (state, _) = describe(line, &report.zones);
        let changed = local_time(line.at_ms, timezone);
        [line.zone.to_string(), state.to_owned(), nodes.join(" "), changed, line.reason.clone()]
    });
    let rows = table(&["zone", "state", "nodes", "last change", "reason"], rows);
    let steps = report.zones.iter().filter_map(|line| describe(line, &report.zones).1);
    steps.fold(rows, |text, step| format!("{text}\n{step}"))
}

#[derive(Debug, Args)]
pub struct Drain {
    /// The zone's letter
    zone: ZoneId,
    #[command(flatten)]
    target: Target,
    /// Reason, which the zone's nodes log
    #[arg(long, default_value = "no reason given")]
    reason: String,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Has no effect, because this command never asks for confirmation
    #[arg(long = "yes")]
    _yes: bool,
}

/// Drains or undrains a zone. Exits with 3 if the zone is unknown, 6 if one of its nodes is unreachable or a
/// group cannot move, 7 if a guard refuses, and 12 if a node received the request and did not answer.
async fn drain(args: &Drain, drain: bool, format: Format) -> Result<()> {
    let connected = args.target.connect()?;
    let request = DrainRequest { drain, reason: args.reason.clone(), dry_run: args.dry_run };
    let outcome = admin::cluster::zone::drain(&connected, args.zone, &request).await?;
    print(format, &outcome, drained_sentence)?;
    ErrorKind::Unavailable.unless(!drain || args.dry_run || outcome.left.is_empty(), || {
        let left = outcome.left.join(", ");
        format!(
            "zone {} still leads {left}, and keeps trying to hand them over: see `hongbao status`",
            args.zone
        )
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
            "zone {zone} is drained: {moved}. It still votes and serves reads. `hongbao zone undrain {zone}` or a restart ends the drain"
        ),
        (false, false) => format!("zone {zone} is not drained any more: {moved}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Lists the zones a, b and c, each with its state and whether it serves.
    fn list(zones: [(&str, bool); 3]) -> String {
        let zone = |(zone, (state, serving)): (&str, (&str, bool))| {
            json!({
                "zone": zone, "state": state, "epoch": 1, "reason": "", "at_ms": 0, "serving": serving,
                "nodes": [],
            })
        };
        let zones: Vec<_> = ["a", "b", "c"].into_iter().zip(zones).map(zone).collect();
        show(&serde_json::from_value(json!({ "zones": zones })).expect("a report"), "")
    }

    #[test]
    fn the_list_suggests_only_a_step_that_the_nodes_would_accept() {
        let well = ("active", true);
        let lost = ("active", false);
        assert!(!list([well, well, well]).contains("hongbao"));
        assert!(list([well, lost, well]).contains("`hongbao zone failover b`"));
        assert!(list([well, (FAILED, true), well]).contains("`hongbao zone restore b`"));
        assert!(!list([well, lost, lost]).contains("zone failover"));
        assert!(!list([well, lost, (FAILED, true)]).contains("zone failover"));
    }
}

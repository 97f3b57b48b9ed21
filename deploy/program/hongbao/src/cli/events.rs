//! `hongbao event list|show`: the active event and the past ones, with their state, times and money.
//!
//! Invariant: these two commands change nothing, and a viewer may run them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::api::history::{AmendmentSummary, EventDetails, EventList, EventSummary, Funds};
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use admin::text::local_time;
use admin::watch::{self, Notice, WatchReport};
use clap::Subcommand;
use shell::options::Target;
use shell::output::{Format, print, table};
use ticket::amendment::{PacketChange, Packets};
use ticket::id::BuildId;
use ticket::money::{Fen, yuan};
use treasurer::build::BuildDir;
use world::disk::{Disk, RealDisk};
use world::text::{grouped, printable};

use super::archive::{self, ArchiveCommand};
use super::lifecycle::next::NextStep;
use super::lifecycle::{self, LifecycleCommand};

const NO_EVENT: &str = "no event has begun in this cluster: see `hongbao event launch --help`";
const PLANNED_TIMES: &str = "An earlier release kept no record of this event, so its times are the script's.";
const UNKNOWN: &str = "?";
const FUNDS_HEADS: [&str; 5] = ["funded", "credited", "pending", "refunded", "unopened"];

#[derive(Debug, Subcommand)]
pub(super) enum EventsCommand {
    #[command(flatten)]
    Run(LifecycleCommand),
    /// List the active event and the past ones, newest first
    List(Target),
    /// Show an event's state, slots, sponsors' money and amendments, and the next command
    Show {
        /// Id or name of the event, or id of its build [default: the newest event]
        #[arg(value_name = "EVENT", conflicts_with = "build")]
        event: Option<String>,
        /// Build directory or build id
        #[arg(long)]
        build: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
    #[command(flatten)]
    Keep(ArchiveCommand),
}

/// Runs `event`. Exits with 3 if the event is unknown.
pub(super) async fn run(command: EventsCommand, format: Format) -> Result<()> {
    match command {
        EventsCommand::Run(command) => lifecycle::run(command, format).await,
        EventsCommand::Keep(command) => Box::pin(archive::run(command, format)).await,
        EventsCommand::List(target) => {
            let list: EventList = target.connect()?.get("/v1/events").await?;
            print(format, &list, list_table)
        }
        EventsCommand::Show { event, build: named, target } => {
            let connected = target.connect()?;
            let build = match &named {
                Some(named) => build_named(named)?,
                None => find(&connected, event.as_deref()).await?,
            };
            let details: EventDetails = connected.get(&format!("/v1/events/{build}")).await?;
            let next = NextStep::of(&connected, &target, &details, named.as_deref()).await;
            let notices = notices_about(&connected, build).await;
            let mut shown = serde_json::json!(details);
            shown["next_command"] = serde_json::json!(next.command);
            shown["next"] = serde_json::json!(next.advised);
            shown["notices"] = serde_json::json!(notices);
            print(format, &shown, |_| describe(&details, notices.as_deref(), &next))
        }
    }
}

/// Returns the notices about an event or the whole cluster; `None` if the cluster cannot tell.
async fn notices_about(connected: &Connected, build: BuildId) -> Option<Vec<Notice>> {
    let mut notices = watch::report(connected).await.ok()?.notices;
    notices.retain(|notice| notice.build.is_none_or(|own| own == build));
    Some(notices)
}

/// Reads the value of a `--build` that is a build directory or a build id.
pub(super) fn build_named(named: &Path) -> Result<BuildId> {
    match named.to_str().filter(|_| !RealDisk.exists(named)).and_then(|id| id.parse().ok()) {
        Some(build) => Ok(build),
        None => Ok(BuildDir::load(Arc::new(RealDisk), named)?.manifest.build),
    }
}

/// Returns the newest build that has this id, or whose event has it. Otherwise it is taken for a name.
pub(super) async fn find(connected: &Connected, id: Option<&str>) -> Result<BuildId> {
    let EventList { events, .. } = connected.get("/v1/events").await?;
    let Some(id) = id else { return Ok(events.first().context(ErrorKind::NotFound, NO_EVENT)?.build) };
    let has_id = |it: &EventSummary| it.event.as_deref() == Some(id) || it.build.to_string() == id;
    let is_id = events.iter().any(has_id);
    let mut named =
        events.iter().filter(|it| if is_id { has_id(it) } else { it.name.as_deref() == Some(id) });
    let newest = named.next().context(
        ErrorKind::NotFound,
        format_args!("this cluster has no event or build {id:?}: see `hongbao event list`"),
    )?;
    let shared = if is_id { "id" } else { "name" };
    for earlier in named {
        eprintln!(
            "hongbao: an earlier event has the same {shared}; to see it, pass --build {}",
            earlier.build
        );
    }
    Ok(newest.build)
}

fn fen(amount: Fen) -> String {
    yuan(amount.get())
}

fn funds_cells(funds: &Funds) -> [String; 5] {
    [funds.funded_fen, funds.credited_fen, funds.pending_fen, funds.refunded_fen, funds.unopened_fen].map(fen)
}

fn name(event: &EventSummary) -> &str {
    event.event.as_deref().unwrap_or(UNKNOWN)
}

fn state(event: &EventSummary) -> String {
    format!("{}{}", event.state.name(), if event.active { " (active)" } else { "" })
}

fn list_table(list: &EventList) -> String {
    if list.events.is_empty() {
        return NO_EVENT.to_owned();
    }
    let heads =
        [&["event", "name", "build", "state", "start"][..], &FUNDS_HEADS, &["paid", "amendments"]].concat();
    let rows = list.events.iter().map(|event| {
        let start = event.start_ms.map_or(UNKNOWN.to_owned(), |at| local_time(at, &event.timezone));
        let start = if event.times_are_planned { format!("{start} (planned)") } else { start };
        let first = [
            name(event).to_owned(),
            event.name.clone().unwrap_or_default(),
            event.build.to_string(),
            state(event),
            start,
        ];
        let last = [fen(event.paid.paid_fen), event.amendment_count.to_string()];
        first.into_iter().chain(funds_cells(&event.funds)).chain(last)
    });
    format!("{}\nAmounts are in yuan.", table(&heads, rows))
}

fn describe(details: &EventDetails, notices: Option<&[Notice]>, next: &NextStep) -> String {
    let event = &details.summary;
    let time = |at| local_time(at, &event.timezone);
    let scheme = event.scheme.as_deref().unwrap_or(UNKNOWN);
    let title = format!("event {} (build {}, scheme {scheme}) is {}", name(event), event.build, state(event));
    let mut parts = Vec::from_iter(event.name.as_deref().map(printable));
    parts.push(printable(&title));
    if !details.slots.is_empty() {
        let rows = details.slots.iter().map(|slot| [slot.id.clone(), time(slot.start_ms), time(slot.end_ms)]);
        parts.push(table(&["slot", "start", "end"], rows));
    }
    parts.extend(event.times_are_planned.then(|| PLANNED_TIMES.to_owned()));

    let sponsors = details.sponsors.iter().map(|it| (it.sponsor.as_str(), &it.funds));
    let rows = sponsors.chain([("total", &event.funds)]);
    let rows = rows.map(|(sponsor, funds)| [sponsor.to_owned()].into_iter().chain(funds_cells(funds)));
    parts.push(table(&[&["sponsor"][..], &FUNDS_HEADS].concat(), rows));
    let [paid, lapsed] = [event.paid.paid_fen, event.paid.lapsed_fen].map(fen);
    parts.push(format!("Amounts are in yuan. Of the credits, {paid} are paid and {lapsed} have lapsed."));

    if !details.amendments.is_empty() {
        let rows = details.amendments.iter().map(|amendment| amendment_cells(amendment, &event.timezone));
        parts.push(table(&["amendment", "in force since", "packets", "yuan", "deposits", "sponsors"], rows));
    }
    match notices {
        Some(notices) => parts.extend(notices.iter().map(|notice| format!("warning: {}", notice.line()))),
        None => parts.push(format!("warning: {}", WatchReport::UNREAD)),
    }
    parts.push(printable(&next.sentence));
    parts.extend(next.command.iter().map(|command| format!("Next: {command}")));
    parts.join("\n")
}

fn amendment_cells(amendment: &AmendmentSummary, timezone: &str) -> Vec<String> {
    let mut cells = vec![amendment.id.to_string(), local_time(amendment.at_ms, timezone)];
    let Some(changes) = &amendment.changes else { return cells };
    let difference = |figure: fn(&Packets) -> u64, show: fn(u64) -> String| {
        let of =
            |change: &PacketChange| i128::from(figure(&change.after)) - i128::from(figure(&change.before));
        let sum: i128 = changes.packets.iter().map(of).sum();
        let size = show(u64::try_from(sum.unsigned_abs()).unwrap_or(u64::MAX));
        format!("{}{size}", if sum < 0 { "-" } else { "+" })
    };
    let deposits = ticket::money::sum(changes.deposits.iter().map(|deposit| deposit.amount_fen));
    let mut sponsors: Vec<&str> = changes.packets.iter().map(|change| change.sponsor.as_str()).collect();
    sponsors.dedup();
    cells.push(difference(|packets| packets.count, grouped));
    cells.push(difference(|packets| packets.amount_fen.get(), yuan));
    cells.push(deposits.map_or(UNKNOWN.to_owned(), fen));
    cells.push(sponsors.join(", "));
    cells
}

//! `hongbao slot list|move|extend|skip`: shows and changes when each slot runs. The list also shows what
//! happened to each slot's packets, and the exposures promised to sponsors.

use std::time::Duration;

use admin::api::{Figures, PageFigures, Step};
use admin::error::Result;
use admin::text::event_title;
use clap::Subcommand;
use node::event::steer::index_of;
use serde_json::json;
use shell::options::Target;
use shell::output::{Format, print, table};
use ticket::control::{EventRecord, EventState};
use world::text::grouped;

use super::event::{duration, moment};
use super::rules::{Steering, steer};

#[derive(Debug, Subcommand)]
pub enum SlotCommand {
    /// Show when each slot runs, and how many packets each zone has given out
    ///
    /// Frozen packets are held by a node that does not answer, and may still be won there. Skipped packets
    /// were lost when a process stopped. Both counts are upper bounds: some were won after the process's last
    /// claim. Withheld packets came up while their sponsor was stopped, and are refunded.
    List(Target),
    /// Move a future slot to another time, keeping its length
    ///
    /// A slot that was missed during an outage can also be moved. It then runs with all unclaimed packets.
    Move {
        /// Id of the slot
        slot: String,
        /// New start, such as 20:15 or "2027-02-06 20:15" in the event's time zone, or +5m or -1d from its current start
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        start: String,
        #[command(flatten)]
        steering: Steering,
    },
    /// End a slot later; a running slot spreads its remaining packets over the new time
    Extend {
        /// Id of the slot
        slot: String,
        /// Time to add, such as 5m
        #[arg(long, value_parser = duration, conflicts_with = "end", required_unless_present = "end")]
        by: Option<Duration>,
        /// New end, such as 20:45 or 20:45:30 in the event's time zone, or +5m from its current end
        #[arg(long, value_name = "TIME")]
        end: Option<String>,
        #[command(flatten)]
        steering: Steering,
    },
    /// End or cancel a slot for good; its remaining packets are refunded to the sponsors
    Skip {
        /// Id of the slot
        slot: String,
        #[command(flatten)]
        steering: Steering,
    },
}

pub async fn run(command: SlotCommand, format: Format) -> Result<()> {
    match command {
        SlotCommand::List(target) => list(&target, format).await,
        SlotCommand::Move { slot, start, steering } => {
            let step = |event: &EventRecord| {
                let planned = event.slots[index_of(event, &slot)?].start_ms;
                Ok(Step::MoveSlot { start_ms: moment(&start, planned, &event.timezone)?, slot })
            };
            steer(&steering, step, format).await
        }
        SlotCommand::Extend { slot, by, end, steering } => {
            let step = |event: &EventRecord| {
                let planned = event.slots[index_of(event, &slot)?].end_ms;
                let end = end.map(|end| moment(&end, planned, &event.timezone)).transpose()?;
                Ok(Step::ExtendSlot { end_ms: end.unwrap_or(planned.plus(by.unwrap_or_default())), slot })
            };
            steer(&steering, step, format).await
        }
        SlotCommand::Skip { slot, steering } => {
            steer(&steering, |_| Ok(Step::SkipSlot { slot }), format).await
        }
    }
}

async fn list(target: &Target, format: Format) -> Result<()> {
    let report = target.connect()?.event().await?;
    let Some(event) = &report.event else {
        let none = json!({ "event": null, "open": false, "state": null, "slots": [], "pages": [] });
        return print(format, &none, |_| "no event is active; see `hongbao deploy activate`".to_owned());
    };
    let now = report.now_ms;
    let mut slots = Vec::new();
    let mut rows = Vec::new();
    for window in &event.slots {
        let figures = report.slots.iter().find(|figures| figures.slot == window.slot);
        let Some(figures) = figures else { continue };
        let state = match (now < window.start_ms, now < window.end_ms) {
            _ if event.state == EventState::Ended => "over",
            (true, _) => "to come",
            (false, true) => "running",
            (false, false) => "over",
        };
        let [start, end] = [window.start_ms, window.end_ms].map(|at| format.time(at, &event.timezone));
        rows.push(row([&window.id, state, &start, &end, "all", &grouped(figures.planned)], &figures.all));
        let zones = figures.zones.iter();
        rows.extend(zones.map(|(zone, figures)| row(["", "", "", "", &zone.to_string(), ""], figures)));
        let mut slot = json!(figures);
        for (field, text) in [("id", &*window.id), ("state", state), ("start", &*start), ("end", &*end)] {
            slot[field] = json!(text);
        }
        slot["carried_over"] = json!(event.steering.is_spent(window.slot));
        slots.push(slot);
    }
    let id = &event.event;
    let open = event.issues(now);
    let state = event.state_at(now).name();
    let shown = json!({ "event": id, "open": open, "state": state, "slots": slots, "pages": report.pages });
    print(format, &shown, |_| {
        let head = [
            "slot", "state", "start", "end", "zone", "planned", "given", "left", "frozen", "skipped",
            "withheld",
        ];
        let pages: String = report.pages.iter().map(page).collect();
        let legend = "frozen: held by a node that does not answer; skipped: held by a node when it stopped; \
                      withheld: of a stopped sponsor, or beyond the users' limit per sponsor";
        let spent = event.slots.iter().filter(|window| event.steering.is_spent(window.slot));
        let carried =
            |id| format!("\nslot {id}: what it left was carried over, and is also planned in later slots");
        let carried: String = spent.map(|window| carried(&window.id)).collect();
        let title = event_title(id, &event.name);
        format!("event {title} is {state}\n{}\n{legend}{carried}{pages}", table(&head, rows))
    })
}

fn row(head: [&str; 6], figures: &Figures) -> Vec<String> {
    let Figures { given, left, frozen, skipped, withheld } = *figures;
    head.map(str::to_owned).into_iter().chain([given, left, frozen, skipped, withheld].map(grouped)).collect()
}

fn page(page: &PageFigures) -> String {
    let sponsor = page.sponsor.as_ref().map(|sponsor| format!(" of {sponsor}")).unwrap_or_default();
    let promised = page.promised.map(|most| format!(" of {}", grouped(most))).unwrap_or_default();
    format!(
        "\npage {}{sponsor}: {}{promised} exposures shown or reserved by nodes",
        page.page,
        grouped(page.shown)
    )
}

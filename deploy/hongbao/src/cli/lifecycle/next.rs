//! Names the next command in an event's life.

use std::path::{Path, PathBuf};

use admin::api::history::{EventDetails, Stage};
use admin::connection::Connected;
use admin::lifecycle::wait::{Unpaid, Wait};
use admin::money::payout;
use admin::text::{closing_folder, local_time};
use shell::hint::quoted;
use shell::nearby;
use shell::options::Target;
use ticket::id::BuildId;
use world::disk::RealDisk;

/// The word that stands for a build directory that was not found. `shell::hint` puts it into words.
const SOMEWHERE: &str = "DIR";

/// The state of an event in a sentence, and the command that follows.
pub(crate) struct NextStep {
    pub sentence: String,
    pub command: Option<String>,
}

/// Returns the command that finishes an event.
pub(super) fn finish_command(build: &Path, event: &str) -> String {
    format!("hongbao event finish --build {} --out {}", quoted(build), closing_folder(event))
}

pub(super) fn delete_command(build: &Path, archive: &Path) -> String {
    format!("hongbao event delete --build {} --archive {}", quoted(build), quoted(archive))
}

/// Returns the place of an event's archive among the files of `event finish`.
pub(super) fn archive_in(out: &Path, event: &str) -> PathBuf {
    out.join(format!("{event}.hba"))
}

fn find_archive(places: &[PathBuf], event: &str, build: BuildId) -> Option<PathBuf> {
    let is_own =
        |file: &PathBuf| payment::archive::build_of(&RealDisk, file).is_ok_and(|found| found == build);
    places.iter().map(|folder| archive_in(folder, event)).find(is_own)
}

/// Reads what an event's payouts wait for. A cluster that cannot tell counts as having none.
async fn unpaid(connected: &Connected, build: BuildId) -> Option<Wait> {
    let report = payout::report(connected).await.ok()?;
    let own = report.builds.iter().find(|payouts| payouts.mandate.terms().build == build)?;
    Wait::of_payouts(own, report.now_ms)
}

fn slots_sentence(details: &EventDetails) -> String {
    let time = |at| local_time(at, &details.summary.timezone);
    let Some(slot) = details.slots.iter().find(|slot| details.now_ms < slot.end_ms) else {
        return "Its last slot is over.".to_owned();
    };
    if details.now_ms < slot.start_ms {
        return format!(
            "Slot {} starts at {}. Wait until the last slot is over.",
            slot.id,
            time(slot.start_ms)
        );
    }
    format!("Slot {} runs until {}. Wait until the last slot is over.", slot.id, time(slot.end_ms))
}

impl NextStep {
    /// Chooses the next step. `named` is the value of `--build`.
    pub async fn of(
        connected: &Connected,
        target: &Target,
        details: &EventDetails,
        named: Option<&Path>,
    ) -> NextStep {
        let summary = &details.summary;
        let event = summary.event.clone().unwrap_or_else(|| summary.build.to_string());
        let places = nearby::places(named);
        let directory = nearby::find_directory(&places, details);
        let build = directory.as_deref().unwrap_or(Path::new(SOMEWHERE));
        let archive = find_archive(&places, &event, summary.build);
        let delete = delete_command(build, archive.as_deref().unwrap_or(Path::new("FILE")));
        let finish = finish_command(build, &event);
        let grace = summary.opens_until_ms.filter(|until| details.now_ms <= *until);
        let mut wait = grace.map(|until_ms| Wait::Grace { until_ms });
        if wait.is_none() && matches!(summary.state, Stage::Closed | Stage::Refunded) {
            wait = unpaid(connected, summary.build).await.filter(|_| summary.funds.pending_fen.is_zero());
        }
        let (mut sentence, command) = match (summary.state, wait) {
            (Stage::Open, _) => (slots_sentence(details), finish),
            (Stage::Paused, _) if summary.end_ms <= Some(details.now_ms) => (slots_sentence(details), finish),
            (Stage::Paused, _) => {
                ("It issues no packets.".to_owned(), format!("hongbao resume --event {event}"))
            }
            (Stage::Closed | Stage::Refunded, Some(wait)) => {
                let command = match wait {
                    Wait::Payouts { cause, .. } => cause.command().replace(SOMEWHERE, &quoted(build)),
                    Wait::Grace { .. } | Wait::Queue { .. } | Wait::Review { .. } => finish,
                };
                let mut sentence = format!("It waits: {}.", wait.summary(&summary.timezone));
                if matches!(wait, Wait::Payouts { cause: Unpaid::BankAnswer, .. }) {
                    sentence.push_str(" Save the bank's answer as result.xlsx.");
                }
                (sentence, command)
            }
            (Stage::Closed, None) => ("Its grace period is over.".to_owned(), finish),
            (Stage::Ended, _) => ("Its refund is incomplete.".to_owned(), finish),
            (Stage::Refunded, None) if archive.is_none() => {
                ("No archive of it lies here.".to_owned(), finish)
            }
            (Stage::Refunded, None) => {
                ("It is finished. Back up its files before you delete it.".to_owned(), delete)
            }
            (Stage::Deleting, _) => ("Its deletion is incomplete.".to_owned(), delete),
            (Stage::Deleted, _) => {
                let archive = details.archive.map(|archive| format!(" {archive}")).unwrap_or_default();
                return NextStep { sentence: format!("Its data is in the archive{archive}."), command: None };
            }
        };
        let lacks_directory = directory.is_none() && command.contains("--build");
        let lacks_archive = archive.is_none() && command.contains("--archive");
        if lacks_directory || lacks_archive {
            sentence.push_str(&format!(" Some of its files are not here. The next step is `{command}`."));
            return NextStep { sentence, command: None };
        }
        NextStep { sentence, command: Some(command + &target.options()) }
    }
}

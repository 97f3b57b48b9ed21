//! Shows the next command in an event's life, with the files that lie near the caller.

use std::path::{Path, PathBuf};

use admin::advice::{Command, Next};
use admin::api::history::{EventDetails, EventSummary, Stage};
use admin::clients;
use admin::connection::Connected;
use admin::error::Result;
use admin::text::{closing_folder, local_time, shell_word};
use shell::hint::{self, Advised};
use shell::nearby;
use shell::options::Target;
use ticket::id::BuildId;
use treasurer::lifecycle::next::{self, Remains};
use treasurer::lifecycle::unpaid;
use treasurer::lifecycle::wait::{Unpaid, Wait};
use world::UnixMs;
use world::disk::RealDisk;

/// The state of an event in a sentence, and the command that follows.
pub(crate) struct NextStep {
    pub sentence: String,
    /// The command line, if it is whole.
    pub command: Option<String>,
    pub advised: Option<Advised>,
}

/// Returns the command that finishes an event.
pub(super) fn finish_command(build: &Path, event: &str) -> String {
    format!(
        "hongbao event finish {} --out {}",
        hint::build_option("event finish", build),
        closing_folder(event)
    )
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

/// Reads the money of an event that has not reached its owner.
async fn open_money(
    connected: &Connected,
    event: &EventSummary,
    directory: Option<&Path>,
) -> Result<(Option<Wait>, Remains)> {
    if !matches!(event.state, Stage::Closed | Stage::Refunded) {
        return Ok((None, Remains::default()));
    }
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let build = directory.and_then(|directory| shell::options::load(connected, directory).ok());
    if let Some(build) = &build {
        build.refresh(connected).await;
    }
    unpaid::open_money(connected, &kv, event, build.as_ref()).await
}

/// Says what is left to do for a refunded event that has an archive.
pub(super) fn remains_sentence(remains: Remains, timezone: &str, now: UnixMs) -> String {
    let Remains { unreleased, to_pay_by_hand, held_by_hand, to_transfer, returns_until, unchecked, .. } =
        remains;
    if let Some(mark) = unchecked {
        return format!(
            "It was restored, so pay and transfer nothing until it is checked against a statement that reaches to {}.",
            local_time(mark.paid_by_ms(), timezone)
        );
    }
    if !unreleased.is_zero() {
        return format!(
            "{unreleased} yuan are credited to winners, but neither paid nor refunded. The next command pays them. \
             If a finding keeps it from that, go on with `refund show`, and delete the event with --accept unreleased."
        );
    }
    let tasks = [(to_pay_by_hand, "paid to winners by hand"), (to_transfer, "transferred to sponsors")];
    let open = tasks.into_iter().filter(|(fen, _)| !fen.is_zero());
    let open: Vec<String> = open.map(|(fen, task)| format!("{fen} yuan as {task}")).collect();
    if !open.is_empty() {
        return format!("Finance has yet to book {}.", open.join(", and "));
    }
    if let Some((fen, deadline_ms)) = held_by_hand {
        return format!(
            "{fen} yuan belong to held winners. Repeat `event finish` to list those who are freed. The rest can lapse from {}.",
            local_time(deadline_ms, timezone)
        );
    }
    match returns_until.filter(|until| now < *until) {
        Some(until) => format!(
            "It is finished. Keep it until {}, so that payments which come back can be booked.",
            local_time(until, timezone)
        ),
        None => "It is finished. Back up its files before you delete it.".to_owned(),
    }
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

fn state_sentence(details: &EventDetails, wait: Option<Wait>, remains: Remains, has_archive: bool) -> String {
    let summary = &details.summary;
    if let Some(wait) = wait {
        let task = match wait {
            Wait::Payouts { cause: Unpaid::BankAnswer, .. } => " Save the bank's answer as result.xlsx.",
            Wait::Payouts { cause: Unpaid::CatchUp, .. } => {
                " Save the back end's statement as statement.csv."
            }
            Wait::Payouts { cause: Unpaid::Check, .. } => {
                " Its books were restored, so first compare them with the bank's statement."
            }
            Wait::Payouts { cause: Unpaid::BackEndAnswer, .. } => {
                " Look up each open order at the back end, and save the results as result.xlsx."
            }
            Wait::Payouts { cause: Unpaid::Lapse, .. } => {
                " Their winners are on hold, were refused, or won too little for an order. To pay one after all, use \
                 `payout unhold` and `payout export`. A lapse returns the money to the sponsors."
            }
            Wait::Payouts { cause: Unpaid::Reroute, .. } => {
                " The cluster no longer has their back end. Put it back, or pay them by file."
            }
            _ => "",
        };
        return format!("It waits: {}.{task}", wait.summary(&summary.timezone));
    }
    match summary.state {
        Stage::Paused if summary.end_ms > Some(details.now_ms) => "It issues no packets.".to_owned(),
        Stage::Open | Stage::Paused => slots_sentence(details),
        Stage::Closed => "Its grace period is over.".to_owned(),
        Stage::Ended => "Its refund is incomplete.".to_owned(),
        Stage::Refunded if has_archive => remains_sentence(remains, &summary.timezone, details.now_ms),
        Stage::Refunded => "No archive of it lies here.".to_owned(),
        Stage::Deleting => "Its deletion is incomplete.".to_owned(),
        Stage::Deleted => {
            let archive = details.archive.map(|archive| format!(" {archive}")).unwrap_or_default();
            format!("Its data is in the archive{archive}.")
        }
    }
}

/// Writes advice as a command line. A `directory` that was not found is a placeholder for `shell::hint`.
pub(super) fn command_line(next: &Next, directory: Option<&Path>) -> String {
    let build = directory.map(|directory| hint::build_option(next.command.words(), directory));
    line_with(next, build.as_deref().unwrap_or("--build DIR"))
}

/// Writes advice as a command line, in which the option `build` names the event.
fn line_with(next: &Next, build: &str) -> String {
    if next.build.is_none() {
        return next.to_string();
    }
    if !matches!(next.command, Command::EventFinish | Command::EventDelete) {
        return format!("{next} {build}");
    }
    // The manual names the build first for these.
    let arguments = next.arguments.iter().map(|word| format!(" {}", shell_word(word)));
    format!("hongbao {} {build}{}", next.command.words(), arguments.collect::<String>())
}

impl NextStep {
    /// Looks for the event's files, and asks for the next step. `named` is the value of `--build`.
    pub async fn of(
        connected: &Connected,
        target: &Target,
        details: &EventDetails,
        named: Option<&Path>,
    ) -> NextStep {
        let build = details.summary.build;
        let places = nearby::places(named);
        let directory = nearby::find_directory(&places, details);
        let archive = find_archive(&places, &next::id_of(&details.summary), build);
        // A cluster that cannot tell must not keep the event from being shown.
        let open = open_money(connected, &details.summary, directory.as_deref()).await;
        let (unpaid, remains) = open.unwrap_or((None, Remains::unknown(&details.summary)));
        let wait = next::wait(details, unpaid);
        let mut sentence = state_sentence(details, wait, remains, archive.is_some());
        let Some(next) = next::step(details, wait, remains, archive.as_deref()) else {
            return NextStep { sentence, command: None, advised: None };
        };
        // Without a directory of the caller's own, the store has the build.
        let is_by_id = connected.cluster.backup.as_ref().is_some_and(|backup| {
            directory.as_ref().is_none_or(|directory| directory.starts_with(&backup.cache_dir))
        });
        let line = if is_by_id {
            line_with(&next, &format!("--event {}", shell_word(&next::id_of(&details.summary))))
        } else {
            command_line(&next, directory.as_deref())
        };
        let advised = hint::advise(next, directory.as_deref());
        let mut missing = advised.iter().flat_map(|advised| &advised.missing);
        if missing.any(|argument| !is_by_id || argument != "--build") {
            sentence.push_str(&format!(" Some of its files are not here. The next step is `{line}`."));
            return NextStep { sentence, command: None, advised };
        }
        NextStep { sentence, command: Some(line + &target.options()), advised }
    }
}

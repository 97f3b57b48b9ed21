//! `hongbao payout hold` and `unhold`: keep some users' money back for a review, and let it go.

use std::path::{Path, PathBuf};

use admin::clients;
use admin::error::{ErrorKind, OpError, Result};
use admin::money::holds::{HoldStep, USERS_PER_REQUEST, check_reason};
use admin::money::users::shown;
use clap::Args;
use finance::list_summary::ListSummary;
use finance::user_list::{self, UserList};
use payment::payout::log::Reach;
use serde::Serialize;
use shell::output::{Format, print};
use shell::place::Place;
use shell::progress::Meter;
use ticket::id::BuildId;
use ticket::money::Tally;
use ticket::user::Login;
use treasurer::payout::hold::{HoldReport, Holds, PENDING_USERS_MAX};
use treasurer::payout::session::{orders, users};
use world::text::grouped;

use crate::cli::event::Consent;
use crate::cli::export::failure;

/// Open orders that the text for people names.
const SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct HoldArgs {
    /// Ids of the users. Write `--` before one that begins with `-`
    #[arg(value_name = "USER", required_unless_present = "users")]
    ids: Vec<Login>,
    /// File with up to a million ids: one a line, or in the column `user` of a .csv, .xlsx or .jsonl
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    consent: Consent,
    /// Reason, for the journal and for support
    #[arg(long, value_name = "WHY")]
    reason: String,
    /// Show where the users' money is, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Shown<'a> {
    event: &'a str,
    build: BuildId,
    dry_run: bool,
    lasting: bool,
    /// Money that is opened and not released; `None` if it was not counted.
    pending: Option<Tally>,
    /// The file of `--users`, if there is one.
    list: Option<&'a ListSummary>,
    #[serde(flatten)]
    report: HoldReport,
}

/// Runs either command. Exits with 3 if the build was never activated, and 7 while a node knows no holds.
pub(super) async fn run(args: HoldArgs, step: HoldStep, format: Format) -> Result<()> {
    let HoldArgs { mut ids, users: file, place, consent, reason, dry_run } = args;
    check_reason(&reason)?;
    check_no_file(&ids)?;
    let list = file.map(|file| user_list::load(&file)).transpose().map_err(failure)?;
    ids.extend(list.iter().flat_map(|list| &list.users).copied());
    ids.sort_unstable();
    ids.dedup();
    let (connected, build) = place.open_at_once()?;
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let holds = Holds { connected: &connected, kv: &kv, build: &build };
    let event = &build.manifest.event;
    let name = build.title();
    let list = match list {
        Some(UserList { users, summary }) => {
            let known = holds.known(&users).await?;
            Some(summary.with_known(known.count, known.is_exact))
        }
        None => None,
    };
    let with_list = |text: String| match &list {
        Some(list) => format!("{text}\n{}", list.describe()),
        None => text,
    };
    let report = if dry_run {
        holds.plan(step, &ids).await?
    } else {
        let preview = async {
            let report = holds.plan(step, &ids).await?;
            Ok(with_list(describe(step, &name, &report, holds.pending(&ids).await, true)))
        };
        consent.check(event, Some(event), preview).await?;
        let meter = Meter::lines();
        let tell = |done: u64| {
            if ids.len() > USERS_PER_REQUEST {
                meter.show(|| format!("{} of {} users", grouped(done), grouped(ids.len() as u64)));
            }
        };
        holds.take(step, &ids, &reason, &tell).await?
    };
    let pending = holds.pending(&ids).await;
    let lasting = step == HoldStep::Hold(Reach::Lasting);
    let shown =
        Shown { event, build: build.manifest.build, dry_run, lasting, pending, list: list.as_ref(), report };
    print(format, &shown, |shown| with_list(describe(step, &name, &shown.report, pending, dry_run)))
}

/// Refuses a list that was given in the place of a user, and would hold nobody.
fn check_no_file(ids: &[Login]) -> Result<()> {
    let is_file = |id: &&Login| id.name().is_some_and(|name| Path::new(name.as_str()).is_file());
    let Some(file) = ids.iter().find(is_file) else { return Ok(()) };
    Err(OpError::new(
        ErrorKind::Invalid,
        format!("{} is a file, not a user: put --users before it", shown(*file)),
    ))
}

fn describe(
    step: HoldStep,
    event: &str,
    report: &HoldReport,
    pending: Option<Tally>,
    is_preview: bool,
) -> String {
    let verb = match (step, is_preview) {
        (HoldStep::Hold(_), true) => "would hold",
        (HoldStep::Hold(_), false) => "held",
        (HoldStep::Lift, true) => "would free",
        (HoldStep::Lift, false) => "freed",
    };
    let count = if step == HoldStep::Lift { report.held_before } else { report.users };
    let noun = if count == 1 { "user" } else { "users" };
    let others = match step {
        HoldStep::Hold(Reach::Lasting) => ", and in every other event, until they are freed",
        HoldStep::Hold(Reach::Onward) => ", and in later events, until they are freed",
        HoldStep::Hold(Reach::ThisEvent) | HoldStep::Lift => "",
    };
    let mut lines = vec![format!("{verb} {} {noun} in {event}{others}", grouped(count))];
    let unchanged = match step {
        HoldStep::Hold(_) => ("held before", report.held_before),
        HoldStep::Lift => {
            ("not held in this event, or mistyped (case matters)", report.users - report.held_before)
        }
    };
    let lasting = match step {
        HoldStep::Lift => "with a lasting hold, so also freed in every other event",
        HoldStep::Hold(_) => "with a lasting hold before",
    };
    for (what, count) in
        [unchanged, (lasting, report.lasting_before), ("with nothing released so far", report.without_purse)]
    {
        lines.extend((count > 0).then(|| format!("{what}: {}", grouped(count))));
    }
    match pending {
        Some(tally) if tally.count == 0 => {}
        Some(tally) => lines.push(format!("opened, and not released yet: {}", users(tally))),
        None => lines.push(format!(
            "opened, and not released yet: not counted, which needs the queue and at most {} users; the winners' \
             export lists it",
            grouped(PENDING_USERS_MAX as u64)
        )),
    }
    for (what, tally) in
        [("owed", report.owed), ("already paid", report.paid), ("already lapsed", report.lapsed)]
    {
        lines.extend((tally.count > 0).then(|| format!("{what}: {}", users(tally))));
    }
    if report.open.tally.count > 0 {
        lines.push(format!("open, and paid if the back end or bank has them: {}", orders(report.open.tally)));
    }
    for purse in report.open.first.iter().take(SHOWN_MAX) {
        lines.extend(purse.order.map(|order| format!("  user {}: order {order}", shown(purse.user_id))));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_who_was_not_held_does_not_count_as_freed() {
        let text =
            describe(HoldStep::Lift, "gala", &HoldReport { users: 1, ..HoldReport::default() }, None, false);
        assert!(text.starts_with("freed 0 users in gala\nnot held"), "{text}");
    }
}

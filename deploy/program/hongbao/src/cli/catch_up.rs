//! `hongbao money catch-up`: finishes an event that `backup restore` could not catch up.
//!
//! Not here: the procedure and its rules (`treasurer::catch_up`).

use std::path::{Path, PathBuf};

use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::money::restored::check_caught_up;
use admin::money::users::{UserIds, shown};
use admin::text::local_time;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use finance::statement::StatedPeriod;
use payment::payout::sums::Sums;
use payment::reconcile::statement::Statement;
use payment::restored::Restored;
use serde_json::json;
use shell::hint::quoted;
use shell::output::{Format, confirm, print, table};
use shell::place::Place;
use shell::progress;
use ticket::money::{self, Fen};
use treasurer::build::BuildDir;
use treasurer::catch_up::{Account, CatchUpOptions, LostWin, Stated, UnbookedPurse, catch_up};
use treasurer::money::Money;
use treasurer::release::Treasurer;

use super::cash::CheckArgs;
use super::statement_files::read_files;

/// Lines of each list that a person is shown.
const LISTED_MAX: usize = 50;

#[derive(Debug, Subcommand)]
pub(super) enum MoneyCommand {
    /// Finish an event that `backup restore` could not catch up, and list what is lost
    ///
    /// It books what was amended, released and paid since the snapshot. The event and its payouts cannot resume
    /// before this. It sends no money, and is safe to repeat.
    CatchUp(CatchUpArgs),
    /// Confirm that a restored event's books lack no bank file and no transfer
    ///
    /// A restore cannot know whether its store had the last entries. So no money from before it is exported, lapses, is
    /// refunded or funds an event until two treasurers have compared the books with the bank's statement.
    Check(CheckArgs),
}

#[derive(Debug, Args)]
pub struct CatchUpArgs {
    #[command(flatten)]
    place: Place,
    /// Statements of the back end, or results of the bank, for payments that the log lacks
    #[arg(long, value_name = "FILE", num_args = 1..)]
    statement: Vec<PathBuf>,
    /// File that describes the columns and words of the bank's statements
    #[arg(long, value_name = "FILE", requires = "statement")]
    profile: Option<PathBuf>,
    /// Vouch that --build holds the plan that was last in force, if the log cannot show it
    #[arg(long)]
    newest: bool,
    /// Go on without records that are lost, and write off payments that no packet explains
    #[arg(long, requires = "reason")]
    accept_loss: bool,
    /// Reason to record in the journal
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    /// Show what the log would add to the books, and change nothing in the cluster
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(command: MoneyCommand, format: Format) -> Result<()> {
    match command {
        MoneyCommand::CatchUp(args) => Box::pin(run_catch_up(args, format)).await,
        MoneyCommand::Check(args) => Box::pin(args.run(format)).await,
    }
}

/// Runs `money catch-up`. Exits with 3 if the event was not restored, 6 if the back end does not answer, and 7 if
/// an approval or a directory is missing, or the snapshot lacks the event.
async fn run_catch_up(args: CatchUpArgs, format: Format) -> Result<()> {
    let (connected, build) = args.place.open_as_named()?;
    let connected = connected.because(args.reason.as_deref());
    let options = CatchUpOptions {
        statement: payments(&args.statement, args.profile.as_deref(), &build)?,
        newest: args.newest,
        accept_loss: args.accept_loss,
        dry_run: args.dry_run,
        reason: args.reason.unwrap_or_default(),
        ..CatchUpOptions::default()
    };
    let event = &build.manifest.event;
    if !args.yes && !args.dry_run {
        eprintln!(
            "This books what happened to event {} after the snapshot, and leaves its payouts paused.",
            build.title()
        );
        confirm("event's id", event)?;
    }
    let treasurer = treasurer(&connected, &build).await?;
    let account = catch_up(&connected, &treasurer, &options).await?;
    let mut found = json!(account);
    let ids = account.user_ids(&*treasurer.money().sources().kv).await?;
    ids.add_to(&mut found);
    found["dry_run"] = json!(args.dry_run);
    print(format, &found, |_| match args.dry_run && account.restored.is_some() {
        true => outlook(&account),
        false => show(&account, &ids, &build),
    })?;
    if account.restored.is_none() {
        let message = format!(
            "event {event} is not in this cluster, so nothing of it can be booked: restore a snapshot from after its \
             activation, or add --statement, and pay the rest by hand"
        );
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    Ok(())
}

/// Refuses a build that has not caught up since a restore. A caller who may not read that is left to the nodes' guards.
pub(crate) async fn check_done(connected: &Connected, build: &BuildDir) -> Result<()> {
    let kv = admin::clients::kv(&connected.cluster, &connected.net, connected.near().await);
    match check_caught_up(&kv, build.manifest.build).await {
        Err(error) if error.kind == ErrorKind::Denied => Ok(()),
        checked => checked,
    }
}

async fn treasurer(connected: &Connected, build: &BuildDir) -> Result<Treasurer> {
    let money = Money::connect(connected, build).await?.with_progress(progress::of_reconcile());
    Ok(Treasurer::with(money, build))
}

/// Reads what each user has received; `None` without files.
fn payments(files: &[PathBuf], profile: Option<&Path>, build: &BuildDir) -> Result<Option<Stated>> {
    if files.is_empty() {
        return Ok(None);
    }
    let statement = Statement::keeping_payees(build.manifest.build);
    let statement = read_files(statement, files, StatedPeriod::default(), profile, build)?;
    let (payments, unnamed) = statement.payments_by_user();
    let stated = Stated { payments, unnamed };
    // The step judges them too, but the caller should know before confirming.
    if stated.usable()?.is_none() {
        eprintln!(
            "hongbao: warning: {unnamed} payments are ignored, because the statement does not name their users"
        );
    }
    Ok(Some(stated))
}

fn plan_changes(account: &Account) -> Vec<String> {
    let withdrawn = account.amendments_withdrawn.iter().map(|id| format!("amendment {id}: taken back again"));
    let applied = account.amendments_applied.iter().map(|id| format!("amendment {id}: in force again"));
    let ended =
        account.ended_slots.iter().map(|slot| format!("slot {slot}: over, because its packets are spent"));
    let holds = [("set", account.holds.held), ("lifted", account.holds.lifted)].into_iter();
    let holds =
        holds.filter(|(_, count)| *count > 0).map(|(verb, count)| format!("holds {verb} again: {count}"));
    withdrawn.chain(applied).chain(ended).chain(holds).collect()
}

fn outlook(account: &Account) -> String {
    let mut lines = plan_changes(account);
    lines.extend(account.changes().into_iter().take(1));
    lines.extend(account.plan_doubt.clone());
    format!(
        "dry run: nothing was changed, and the back end was not asked. Catching up means:\n  {}",
        lines.join("\n  ")
    )
}

fn show(account: &Account, ids: &UserIds, build: &BuildDir) -> String {
    let summary = summary(account, ids, &build.title(), &build.manifest.timezone);
    match account.restored {
        Some(_) => format!("{summary}\n\nNext:\n  {}", next_steps(account).join("\n  ")),
        None => summary,
    }
}

/// Says what was recovered and what is lost.
pub(super) fn summary(account: &Account, ids: &UserIds, title: &str, zone: &str) -> String {
    let Some(restored) = &account.restored else { return losses(account, ids, zone) };
    let Sums { released, owed, sending, paid, lapsed, .. } = account.sums;
    let saved = local_time(restored.saved_ms, zone);
    let parts = [
        format!("Event {title} has caught up from the snapshot of {saved}."),
        format!(
            "Recovered by this run:\n  {}",
            [plan_changes(account), account.changes()].concat().join("\n  ")
        ),
        format!(
            "Payouts now, in yuan: {released} released = {paid} paid + {sending} sending + {owed} owed + {lapsed} lapsed"
        ),
        losses(account, ids, zone),
    ];
    parts.join("\n\n")
}

fn losses(account: &Account, ids: &UserIds, zone: &str) -> String {
    let Account { lost, written_off, unbooked, .. } = account;
    let mut lines = Vec::new();
    if lost.is_empty() {
        lines.push("Lost: none of the wins that the journals know.".to_owned());
    } else {
        let total = money::sum(lost.iter().map(|win| win.fen)).unwrap_or(Fen::MAX);
        lines.push(format!(
            "Lost: {} of the won packets, with {total} yuan. The books lack them; some may never have been opened.",
            lost.len()
        ));
        let row = |win: &LostWin| {
            let until = win.opens_until_ms.map(|at| local_time(at, zone)).unwrap_or_default();
            [ids.shown(win.user), win.packet.to_string(), win.fen.to_string(), until]
        };
        lines.push(table(
            &["user", "packet", "yuan", "its ticket opens until"],
            lost.iter().take(LISTED_MAX).map(row),
        ));
        if lost.iter().any(|win| !ids.0.contains_key(&win.user)) {
            let hint = "These journals have only a user's number, which `user show ID -o json` gives.";
            lines.push(hint.to_owned());
        }
    }
    lines.push("Wins that no saved journal has are known only to their users' apps.".to_owned());
    let unfinished = account.unfinished_steps.iter();
    lines.extend(
        unfinished.map(|step| format!("This had begun, and its result is lost, so repeat it: {step}.")),
    );
    if !written_off.is_empty() {
        let total = money::sum(written_off.iter().map(|sum| sum.fen)).unwrap_or(Fen::MAX);
        lines.push(format!(
            "Written off: {total} yuan were paid for unknown packets, so refunds still include them."
        ));
        let rows = written_off.iter().take(LISTED_MAX).map(|sum| [shown(sum.user_id), sum.fen.to_string()]);
        lines.push(table(&["user", "yuan"], rows));
    }
    if !unbooked.is_empty() {
        lines.push(
            "Released or paid, and not in the books. Only --statement shows what a back end has paid."
                .to_owned(),
        );
        let row =
            |it: &UnbookedPurse| [shown(it.user_id), it.released_fen.to_string(), it.paid_fen.to_string()];
        lines.push(table(&["user", "released", "paid"], unbooked.iter().take(LISTED_MAX).map(row)));
    }
    if lost.len().max(written_off.len()).max(unbooked.len()) > LISTED_MAX {
        lines.push("`hongbao money catch-up -o json` lists all users.".to_owned());
    }
    lines.join("\n")
}

fn next_steps(account: &Account) -> Vec<String> {
    let dir = quoted(&account.dir);
    let mut steps = Vec::new();
    steps.push(match &account.plan_doubt {
        _ if account.was_refunded => {
            "The event was refunded, and its tickets are void. If it has not ended here, finish it again."
                .to_owned()
        }
        Some(doubt) => format!("Later slots do not run: {doubt}"),
        None => format!("If the event was still running: `hongbao resume --build {dir}`"),
    });
    steps.extend(open_questions(account));
    steps.push("If payouts had begun: `hongbao payout resume`".to_owned());
    let others = account.still_behind.iter();
    steps.extend(others.map(|other| format!("Catch up event {} (build {}) too.", other.event, other.build)));
    steps
}

/// Lists what the catch-up could not find out.
pub(super) fn open_questions(account: &Account) -> Vec<String> {
    let mut steps = Vec::new();
    if account.waiting_opens > 0 {
        steps.push(format!(
            "{} logged opens are not booked. Repeat the catch-up after the first release, and before the refund.",
            account.waiting_opens
        ));
    }
    if account.needs_bank_files {
        steps.push(
            "Import every file that went to a bank since the snapshot: `hongbao payout import`".to_owned(),
        );
    }
    if account.restored.as_ref().is_some_and(Restored::awaits_back_end) {
        let step =
            "The back end gave no answer about some users. Repeat the catch-up before an export or a lapse.";
        steps.push(step.to_owned());
    }
    steps
}

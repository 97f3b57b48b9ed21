//! `hongbao event finish`: runs the end of an event, and writes finance's files.
//!
//! Invariant: the files of another event are never replaced.

use std::path::{self, Path, PathBuf};
use std::time::Duration;

use admin::api::history::EventDetails;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::money::payout;
use admin::text::{local_time, span};
use clap::Args;
use finance::ledger::LedgerKind;
use finance::source::Source;
use finance::{hand_list, tax, winners};
use payment::archive::Archive;
use payment::deletion::Totals;
use payment::reconcile::report::Accepted;
use payment::reconcile::{FindingKind, Report};
use serde_json::{Value, json};
use sheet::table::FileKind;
use shell::output::{Format, print};
use shell::place::Place;
use shell::progress;
use ticket::control::EventState;
use ticket::money::plain_yuan;
use treasurer::build::BuildDir;
use treasurer::gate::Objection;
use treasurer::lifecycle::finish::{FinishOptions, FinishOutcome, FinishPlan, PATIENCE};
use treasurer::lifecycle::next::Remains;
use treasurer::lifecycle::wait::Wait;
use treasurer::lifecycle::{Procedure, unpaid};
use treasurer::money::Money;
use world::disk::{Disk, RealDisk};
use world::text::printable;

use super::next::{archive_in, command_line, remains_sentence};
use super::terminal::{Common, Terminal, approval_step};
use crate::cli::backup::{save_events, stand_in_for_treasury};
use crate::cli::event::{duration, in_ms, standing};
use crate::cli::export::{Origin, failure, write_ledger, write_statements};
use crate::cli::money::reconcile::{self, kinds, write_signed};
use crate::cli::money::statement::SponsorStatement;

const WINNERS: &str = "winners.xlsx";
const STATEMENTS: &str = "statements";
const LEDGER: &str = "ledger.csv";
pub(crate) const REPORT: &str = "report.json";
/// The note that lies beside provisional files.
const PROVISIONAL: &str = "PROVISIONAL.txt";

#[derive(Debug, Args)]
pub(crate) struct FinishArgs {
    #[command(flatten)]
    place: Place,
    /// Folder for the winners, the sponsors' statements, the ledger, the signed report and the archive
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Time in which users can still open their packets, such as 0, 90s or 1h. A repeated command can only shorten
    /// it [default: the script's `open_grace_minutes`, or 24 hours]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    grace: Option<Duration>,
    /// Time for `payout hold` between the last open and the release, such as 0 or 30m. With two
    /// treasurers, only both can shorten it [default: the build's]
    #[arg(long, value_name = "TIME", value_parser = crate::cli::money::time::delay)]
    delay: Option<Duration>,
    /// Continue despite findings of this kind. The report records it
    #[arg(long, value_name = "KIND", requires = "reason", value_parser = kinds(), hide_possible_values = true)]
    accept: Vec<FindingKind>,
    #[command(flatten)]
    common: Common,
}

/// Runs `event finish`. Exits with 6 if it has to be repeated later, 7 without an approval, and 8 at a finding.
pub(super) async fn run(args: &FinishArgs, format: Format) -> Result<()> {
    let FinishArgs { place, out, common, .. } = args;
    let (connected, build) = place.open()?;
    let connected = common.why.give(connected);
    common.check(&build.manifest.event)?;
    args.check_folder(&build)?;
    let money = Money::connect(&connected, &build).await?.with_progress(progress::of_reconcile());
    let frontend = &Terminal::new(&place.target, common, &connected);
    let procedure = Procedure {
        connected: &connected,
        build: &build,
        money: &money,
        frontend,
        reason: common.why.text(),
    };
    let options = FinishOptions {
        grace_ms: args.grace.map(in_ms),
        delay: args.delay,
        accept: args.accept.clone(),
        archive: archive_in(out, &build.manifest.event),
        patience: PATIENCE,
    };
    let plan = procedure.plan_finish(&options).await?;
    let steps = steps(procedure, &plan, out);
    let outline = format!("{}\n{}", standing(&connected, &plan.event).await?, common.outline(&steps));
    let mut shown = json!({ "event": plan.event.event, "build": plan.event.build, "dry_run": common.dry_run, "finished": false });
    if common.dry_run {
        shown["steps"] = json!(steps);
        return print(format, &shown, |_| outline);
    }
    eprintln!("{outline}");
    common.confirm(&plan.event.event)?;
    RealDisk.create_dir_all(out).context(ErrorKind::Other, format_args!("creating {}", out.display()))?;
    if connected.cluster.payout.is_some() {
        stand_in_for_treasury(&connected, &build).await;
    }

    match procedure.finish(&options).await? {
        FinishOutcome::Waiting(wait) => {
            shown["waiting"] = json!(wait);
            let mut text = format!("{} is not finished yet.", printable(plan.event.title()));
            match Box::pin(args.write_provisional(procedure, wait)).await {
                Ok(false) => {}
                Ok(true) => {
                    shown["provisional"] = json!(true);
                    text += &format!(" The files in {} are provisional.", out.display());
                }
                Err(error) => eprintln!("hongbao: warning: cannot write provisional files: {error}"),
            }
            print(format, &shown, |_| text)?;
            Err(postponed(wait, &plan))
        }
        FinishOutcome::Stopped { mut report, objection } => {
            shown["report"] = args.write_report(procedure, &mut report).await?;
            let user_ids = money.user_ids(&report).await?;
            print(format, &shown, |_| reconcile::show(&report, &user_ids, None, &build))?;
            Err(stopped(objection))
        }
        FinishOutcome::Archived { mut report, archive } => {
            // Finance pays by these files, and the log has no credits.
            save_events(&connected).await?;
            eprintln!("==> writing finance's files");
            args.write_report(procedure, &mut report).await?;
            let taxes = Box::pin(export(procedure.connected, procedure.build, out)).await?;
            args.remove_provisional_note()?;
            Box::pin(args.conclude(procedure, &plan, &archive, &taxes, shown, format)).await
        }
    }
}

fn steps(procedure: Procedure<'_>, plan: &FinishPlan, out: &Path) -> Vec<String> {
    let event = &plan.event;
    let mut steps =
        Vec::from_iter(approval_step(procedure.connected).filter(|_| event.state != EventState::Ended));
    let cut_short = event.slots.iter().filter(|slot| plan.now < slot.end_ms);
    let cut_short: Vec<&str> = cut_short.map(|slot| slot.id.as_str()).collect();
    match event.state {
        _ if !plan.closes => {}
        EventState::Closed => steps.push("shorten the grace period".to_owned()),
        _ if cut_short.is_empty() => steps.push("close the event".to_owned()),
        _ => steps
            .push(format!("close the event, ALTHOUGH THESE SLOTS ARE NOT OVER: {}", cut_short.join(", "))),
    }
    if plan.now < plan.opens_until {
        let until = local_time(plan.opens_until, &event.timezone);
        let is_long = plan.opens_until.since(plan.now) > PATIENCE;
        let then = if is_long { "; it exits here, and you repeat it then" } else { "" };
        steps.push(format!("let winners open their packets until {until}{then}"));
    } else if plan.closes {
        steps.push("void the packets that are won and not opened".to_owned());
    }
    if !plan.delay.is_zero() && plan.pay_limits.is_some() {
        steps.push(format!("leave {} after the last open for reviews", span(in_ms(plan.delay))));
    }
    steps.push("wait for the queue, and reconcile; any finding stops it".to_owned());
    steps.push(match plan.pay_limits {
        Some(_) => "release the winners' money, and wait until it is paid".to_owned(),
        None => "credit the winners, whom finance has to pay".to_owned(),
    });
    if !plan.is_refunded {
        steps.push("end the event for good, and refund what nobody has opened".to_owned());
    }
    steps.push(format!("write winners, statements, ledger, signed report and archive to {}", out.display()));
    steps
}

/// Says who has paid the winners, or has to.
fn winners_sentence(plan: &FinishPlan, remains: Remains, list: Option<&str>, has_tax: bool) -> String {
    let tax = if has_tax { " The tax file follows once `payout by-hand` has booked that." } else { "" };
    match plan.pay_limits {
        Some(_) if remains.unreleased.is_zero() => {
            format!("hongbao has paid all that did not lapse: do not pay from {WINNERS}.")
        }
        Some(_) => format!("hongbao pays the winners, and could not pay all: do not pay from {WINNERS}."),
        None => match list {
            Some(list) => {
                format!("hongbao makes no payments here: finance pays the winners from {list}, once.{tax}")
            }
            None => match remains.held_by_hand {
                Some((fen, until_ms)) => format!(
                    "{fen} yuan of held winners are on no list. Free them and repeat the finish, or let that money lapse \
                     from {} on.",
                    admin::text::local_time(until_ms, &plan.event.timezone)
                ),
                None => "No winner is left to pay by hand.".to_owned(),
            },
        },
    }
}

fn postponed(wait: Wait, plan: &FinishPlan) -> OpError {
    let mut message =
        format!("{}\n{}\nThen repeat this command.", wait.summary(&plan.event.timezone), wait.advice());
    if matches!(wait, Wait::Payouts { .. }) && !plan.is_refunded {
        message.push_str(" The sponsors need not wait: `hongbao refund run` refunds them now.");
    }
    let build = plan.event.build;
    let error = OpError::new(ErrorKind::Unavailable, message).because(wait.reason(build));
    // A wait that only time ends needs the same command again, with the caller's own options.
    match wait.next(build) {
        Some(next) => error.advising(next),
        None => error,
    }
}

fn stopped(objection: Objection) -> OpError {
    let kinds: Vec<String> = match &objection {
        Objection::Mismatches(kinds) => kinds.keys().map(|kind| format!("--accept {kind}")).collect(),
        Objection::Gap(_) => return objection.into(),
    };
    let mut error = OpError::from(objection);
    error.message += &format!(
        "\nOnce the cause is known, repeat this command with {} and your reason as --reason",
        kinds.join(" ")
    );
    error
}

/// Writes finance's files, and returns the tax of each month.
pub(crate) async fn export(
    connected: &Connected,
    build: &BuildDir,
    out: &Path,
) -> Result<Vec<tax::Exported>> {
    let source = Origin::of_cluster(connected, build.clone()).await?;
    let file = out.join(WINNERS);
    winners::export(&source, &file, FileKind::of(&file).map_err(failure)?).await.map_err(failure)?;
    Box::pin(write_hand_lists(&source, out)).await?;
    let views = access::exposures::totals(&*source.kv, source.manifest.build).await?;
    write_statements(&source, build, &views, &out.join(STATEMENTS), None).await?;
    let file = out.join(LEDGER);
    write_ledger(&source, build, &file, LedgerKind::of(&file).map_err(failure)?, false).await?;
    let mut taxes = Vec::new();
    let rates = tax::rates(&source).await.map_err(failure)?;
    if rates.is_empty() {
        return Ok(taxes);
    }
    let months = tax::months(&source).await.map_err(failure)?.into_iter();
    for month in months.filter(|month| rates.of_month(*month).is_some()) {
        let file = out.join(format!("tax-{month}.xlsx"));
        let kind = FileKind::of(&file).map_err(failure)?;
        taxes.push(tax::export(&source, &file, kind, month, &rates).await.map_err(failure)?);
    }
    Ok(taxes)
}

/// Writes the list that finance has to pay by hand, and removes those that it has paid.
async fn write_hand_lists(source: &Source, out: &Path) -> Result<()> {
    // Restored books may lack the list's payment.
    let is_checked = payment::unchecked::read(&*source.kv, source.manifest.build).await?.is_none();
    let open = source.cash.open_hand_list().filter(|_| !source.has_backend && is_checked);
    for list in source.cash.hand_lists() {
        let file = out.join(hand_list::file_name(list.number));
        if open == Some(list) {
            hand_list::export(source, list, &file).await.map_err(failure)?;
        } else if file.exists() {
            RealDisk.remove(&file).context(ErrorKind::Other, format_args!("removing {}", file.display()))?;
        }
    }
    Ok(())
}

impl FinishArgs {
    /// Refuses a folder in a build directory, or one with files that this event's finish did not write.
    fn check_folder(&self, build: &BuildDir) -> Result<()> {
        let out = path::absolute(&self.out).context(ErrorKind::Invalid, "--out")?;
        let refusal =
            |kind, why| OpError::new(kind, format!("{} {why}: choose another --out", self.out.display()));
        if out.ancestors().any(|folder| folder.join("keys/sign.pub").exists()) {
            return Err(refusal(ErrorKind::Invalid, "lies in a build directory, which is secret"));
        }
        // The report is written first, so it tells whose the others are.
        let report = RealDisk.read(&out.join(REPORT)).ok();
        let report = report.and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
        let is_own = report.is_some_and(|report| report["build"] == json!(build.manifest.build));
        if !is_own && [REPORT, WINNERS, STATEMENTS, LEDGER].iter().any(|name| out.join(name).exists()) {
            return Err(refusal(ErrorKind::Conflict, "has files that may be another event's"));
        }
        Ok(())
    }

    /// Writes the report and its signature, and returns it with its users' ids.
    async fn write_report(&self, procedure: Procedure<'_>, report: &mut Report) -> Result<Value> {
        if !self.accept.is_empty() {
            report.accepted =
                Some(Accepted { kinds: self.accept.clone(), reason: procedure.reason.to_owned() });
        }
        let mut with_ids = json!(report);
        procedure.money.user_ids(report).await?.add_to(&mut with_ids);
        write_signed(&with_ids, procedure.build, &self.out.join(REPORT))?;
        Ok(with_ids)
    }

    /// Writes finance's files while some winners are unpaid, with a note that says what is open. Returns false
    /// for any other wait.
    async fn write_provisional(&self, procedure: Procedure<'_>, wait: Wait) -> Result<bool> {
        let Wait::Payouts { unpaid_fen, .. } = wait else { return Ok(false) };
        eprintln!("==> writing provisional files");
        let note = format!(
            "These files are provisional: {}.\nhongbao pays the winners: do not pay from {WINNERS}. \
             `event finish` replaces the files once all is paid or has lapsed.\n\n\
             这些文件为暂定版本：尚有 {unpaid_fen} 元未支付。中奖款由 hongbao 支付，请勿按 {WINNERS} 付款。\n",
            wait.summary(&procedure.build.manifest.timezone)
        );
        let file = self.out.join(PROVISIONAL);
        RealDisk
            .publish(&file, note.as_bytes())
            .context(ErrorKind::Other, format_args!("writing {}", file.display()))?;
        let mut report = procedure.money.reconcile(procedure.connected).await?;
        self.write_report(procedure, &mut report).await?;
        export(procedure.connected, procedure.build, &self.out).await?;
        Ok(true)
    }

    fn remove_provisional_note(&self) -> Result<()> {
        let note = self.out.join(PROVISIONAL);
        if !note.exists() {
            return Ok(());
        }
        RealDisk.remove(&note).context(ErrorKind::Other, format_args!("removing {}", note.display()))
    }

    async fn conclude(
        &self,
        procedure: Procedure<'_>,
        plan: &FinishPlan,
        archive: &Archive,
        taxes: &[tax::Exported],
        mut shown: Value,
        format: Format,
    ) -> Result<()> {
        let build = procedure.build;
        let kv = &*procedure.money.sources().kv;
        let statement =
            SponsorStatement::with_accounts(procedure.money.statement().await?, kv, build).await?;
        let connected = procedure.connected;
        let details: EventDetails = connected.get(&format!("/v1/events/{}", build.manifest.build)).await?;
        let payouts = payout::report(connected).await?;
        let remains = unpaid::remains(connected, kv, &payouts, &details.summary, build).await?;
        let archive_file = archive_in(&self.out, &build.manifest.event);
        let files = [WINNERS, STATEMENTS, LEDGER, REPORT].map(|name| self.out.join(name));
        let mut files: Vec<String> =
            files.iter().chain([&archive_file]).map(|file| file.display().to_string()).collect();
        let cash = treasurer::cash::read(kv, build).await?;
        let list = cash.open_hand_list().map(|list| hand_list::file_name(list.number));
        files.extend(list.iter().map(|name| self.out.join(name).display().to_string()));
        files.extend(taxes.iter().map(|month| month.file.clone()));
        let options = self.place.target.options();
        let next = remains.step(build.manifest.build, &archive_file);
        let directory = self.place.build.as_ref().unwrap_or(&build.path);
        let next_line = command_line(&next, Some(directory)) + &options;
        shown["finished"] = json!(true);
        shown["archive"] = json!(archive.signed().id());
        shown["totals"] = json!(archive.summary().totals);
        shown["taxes"] = json!(taxes);
        shown["files"] = json!(files);
        shown["unreleased_fen"] = json!(remains.unreleased);
        shown["next_command"] = json!(next_line);
        shown["next"] = json!(shell::hint::advise(next, Some(directory)));
        let winners = winners_sentence(plan, remains, list.as_deref(), build.manifest.tax_rate().is_some());
        let due = |it: &tax::Exported| {
            let returns: Vec<String> =
                crate::cli::export::tax::returns(it).map(|line| format!("\n  {line}")).collect();
            format!("\nTax to file for {}: {} yuan.{}", it.month, plain_yuan(it.tax_fen), returns.concat())
        };
        let due: Vec<String> = taxes.iter().map(due).collect();
        let lines = [
            statement.to_table(),
            format!(
                "{} is finished: {}",
                printable(&build.name()),
                crate::cli::archive::totals(Totals {
                    paid: details.summary.paid.paid_fen,
                    lapsed: details.summary.paid.lapsed_fen,
                    ..archive.summary().totals
                })
            ),
            format!("  {}", files.join("\n  ")),
            format!("{winners}{}", due.concat()),
            "Back up these files.".to_owned(),
            remains_sentence(remains, &build.manifest.timezone, details.now_ms),
            format!("Next: {next_line}"),
        ];
        print(format, &shown, |_| lines.join("\n"))
    }
}

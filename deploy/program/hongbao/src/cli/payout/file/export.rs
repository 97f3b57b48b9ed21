//! `hongbao payout export`: stores orders, and then writes them to a signed file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::clients;
use admin::error::Result;
use admin::text::timezone;
use clap::Args;
use finance::list_summary::ListSummary;
use finance::orders::{OrderTable, Template};
use finance::payees::Payees;
use finance::profile::Profile;
use payment::payout::file::export::{Contents, ExportOutlook, Listed};
use serde::Serialize;
use sheet::table::FileKind;
use shell::output::{Format, print};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::signature_path;
use ticket::money::{Fen, Tally};
use ticket::user::Login;
use treasurer::payout::export::{OrderFile, bounds};
use treasurer::payout::hold::Holds;
use treasurer::payout::session::{orders, users};
use world::disk::RealDisk;

use super::step::{DRY_RUN, STOPPED, StepOptions, StepTarget, left_out};
use crate::cli::export::{failure, language_of_headers};

const NO_ACCOUNT: &str = "with no name or account in the list of payees; `-o json` names them all";
const WITH_PAYERS: &str = "whose open orders a payer made and may have paid; conclude those with `hongbao payout close` or `payout import`";

#[derive(Debug, Args)]
pub struct Export {
    #[command(flatten)]
    options: StepOptions,
    /// File to write or replace; its extension selects the format: .xlsx, .csv or .jsonl
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Smallest order [default: payout.minimum_fen of cluster.toml, or 0.01]
    #[arg(long, value_name = "YUAN", value_parser = Fen::parse_yuan)]
    minimum: Option<Fen>,
    /// Largest order [default: payout.maximum_fen of cluster.toml, or none]
    #[arg(long, value_name = "YUAN", value_parser = Fen::parse_yuan)]
    maximum: Option<Fen>,
    /// CSV or XLSX with each user's name and account. Users without one get no order. The cluster never sees it
    #[arg(long, value_name = "FILE")]
    payees: Option<PathBuf>,
    /// TOML file with the columns of the bank's template
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
    /// Write order ids of 22 characters instead of 32
    #[arg(long)]
    short_ids: bool,
    /// Leave out the open orders of earlier exports
    #[arg(long)]
    new: bool,
    /// List the open orders of earlier exports again, because no earlier file has reached the bank
    #[arg(long, conflicts_with = "new")]
    repeat: bool,
    /// Write the bank file with this number again, byte for byte, and make no order
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["new", "minimum", "maximum", "payees", "profile", "short_ids"])]
    again: Option<u32>,
}

#[derive(Serialize)]
struct Exported<'a> {
    event: &'a str,
    build: BuildId,
    dry_run: bool,
    file: String,
    /// The file's number among the event's bank files; `None` if it has no orders.
    number: Option<u32>,
    /// BLAKE3 of the file; `None` in a dry run.
    digest: Option<Digest>,
    /// All orders of the file.
    listed: Tally,
    /// The file of `--payees`, if there is one.
    list: Option<&'a ListSummary>,
    #[serde(flatten)]
    outlook: ExportOutlook,
}

/// The table, as the step writes to it.
struct BankFile(OrderTable);

impl OrderFile for BankFile {
    fn add(&mut self, order: &Listed) -> Result<()> {
        self.0.add(order).map_err(failure)
    }

    fn publish(self) -> Result<()> {
        self.0.publish().map_err(failure)
    }
}

/// Runs `payout export`. Exits with 7 while payouts are paused, payers may still pay, or an approval is missing.
pub(super) async fn run(export: Export, format: Format) -> Result<()> {
    let Export { options, out, minimum, maximum, payees, profile, short_ids, new, repeat, again } = export;
    if let Some(number) = again {
        return Box::pin(write_again(options, number, &out, format)).await;
    }
    FileKind::of(&out).map_err(failure)?;
    let profile = Profile::load(profile.as_deref()).map_err(failure)?;
    let payees = payees.map(|path| Payees::load(&path, &profile)).transpose().map_err(failure)?;
    let payable = payees.as_ref().map(|payees| Arc::new(payees.users()));
    let summary = payees.as_ref().map(|payees| payees.summary.clone());
    let template = Template::new(&profile, payees, short_ids).map_err(failure)?;
    let dry_run = options.dry_run;
    let target = StepTarget::connect(options).await?;
    let template = template.in_language(language_of_headers(&out, &target.build));
    let session = target.session().await?;
    let bounds = bounds(session.settings(), minimum, maximum)?;
    eprintln!("hongbao: reading the purses");
    let list = match summary.zip(payable.as_deref()) {
        Some((summary, users)) => Some(with_known(summary, users, &target).await?),
        None => None,
    };
    let list = list.as_ref();
    let contents = Contents { payable, ..bounds.into() };
    let plan = if new {
        session.plan_new_export(contents, &out).await?
    } else {
        session.plan_export(contents, &out).await?
    };
    if !repeat {
        plan.check_no_repeats()?;
    }
    let mut outlook = plan.outlook().clone();
    let mut digest = None;
    if !dry_run {
        let zone = timezone(&target.build.manifest.timezone);
        let table =
            BankFile(OrderTable::create(plan.kept_path(&RealDisk)?, template, zone).map_err(failure)?);
        if plan.has_orders() {
            target.confirm(describe(&outlook, list)).await?;
        }
        let on_start = || eprintln!("hongbao: storing the orders, and writing {}", out.display());
        let signed = session.export(&plan, table, on_start).await?;
        outlook.new = signed.new;
        outlook.repeated = signed.repeated;
        digest = Some(signed.digest);
    }
    warn_of_repeats(outlook.repeated);
    let manifest = &target.build.manifest;
    let file = out.display().to_string();
    let listed = outlook.listed();
    let exported = Exported {
        event: &manifest.event,
        build: manifest.build,
        dry_run,
        file,
        number: plan.number(),
        digest,
        listed,
        list,
        outlook,
    };
    let end = written(&out, plan.number(), dry_run);
    print(format, &exported, |Exported { outlook, .. }| format!("{}\n{end}", describe(outlook, list)))
}

fn written(out: &Path, number: Option<u32>, dry_run: bool) -> String {
    if dry_run {
        return DRY_RUN.to_owned();
    }
    let number = number.map(|number| format!("; it is bank file {number}")).unwrap_or_default();
    format!("wrote {}, and its signature to {}{number}", out.display(), signature_path(out).display())
}

/// Runs `payout export --again`.
async fn write_again(options: StepOptions, number: u32, out: &Path, format: Format) -> Result<()> {
    let dry_run = options.dry_run;
    let target = StepTarget::connect(options).await?;
    let session = target.session().await?;
    let (file, out) = session.plan_export_again(number, out).await?;
    let out = out.as_path();
    let preview = format!(
        "bank file {number} has {}; pay it only if it has never reached the bank",
        orders(file.orders)
    );
    if !dry_run {
        target.confirm(preview.clone()).await?;
        session.export_again(file, out).await?;
    }
    let manifest = &target.build.manifest;
    let exported = Exported {
        event: &manifest.event,
        build: manifest.build,
        dry_run,
        file: out.display().to_string(),
        number: Some(number),
        digest: Some(file.digest).filter(|_| !dry_run),
        listed: file.orders,
        list: None,
        outlook: ExportOutlook { repeated: file.orders, ..ExportOutlook::default() },
    };
    print(format, &exported, |_| format!("{preview}\n{}", written(out, Some(number), dry_run)))
}

fn warn_of_repeats(repeated: Tally) {
    if repeated.count > 0 {
        eprintln!(
            "hongbao: warning: {} may be in an earlier file too, and a bank may not recognise a repeated order id. \
             Pay them only if no earlier file has reached the bank; --new leaves them out.",
            orders(repeated)
        );
    }
}

/// Adds to the summary of a list how many of its users the event knows.
async fn with_known(
    summary: ListSummary,
    users: &BTreeSet<Login>,
    target: &StepTarget,
) -> Result<ListSummary> {
    let connected = &target.connected;
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let users: Vec<Login> = users.iter().copied().collect();
    let known = Holds { connected, kv: &kv, build: &target.build }.known(&users).await?;
    Ok(summary.with_known(known.count, known.is_exact))
}

fn describe(outlook: &ExportOutlook, list: Option<&ListSummary>) -> String {
    let ExportOutlook {
        new,
        repeated,
        deferred,
        below_minimum,
        not_repeated,
        without_account,
        with_payers,
        stopped,
        held,
    } = outlook;
    let mut lines = vec![format!("to pay: {}", orders(outlook.listed()))];
    if repeated.count > 0 {
        lines.push(format!("new: {}", orders(*new)));
        lines.push(format!("repeated from earlier exports: {}", orders(*repeated)));
    }
    if not_repeated.count > 0 {
        lines.push(format!("left out, because earlier exports made them: {}", orders(*not_repeated)));
    }
    if deferred.count > 0 {
        lines.push(format!("for the next export, once these results are imported: {}", users(*deferred)));
    }
    if below_minimum.count > 0 {
        lines.push(format!("below the minimum: {}", users(*below_minimum)));
    }
    lines.extend(left_out(without_account, NO_ACCOUNT));
    lines.extend(left_out(with_payers, WITH_PAYERS));
    lines.extend(left_out(stopped, STOPPED));
    lines.extend(left_out(held, "who are held until `hongbao payout unhold`"));
    lines.extend(list.map(ListSummary::describe));
    lines.join("\n")
}

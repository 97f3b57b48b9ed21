//! `hongbao payout export`: stores orders, and then writes all open ones to a signed file.

use std::path::PathBuf;

use admin::error::Result;
use admin::money::payout::export::{OrderFile, bounds};
use admin::money::payout::session::{orders, users};
use admin::text::rfc3339;
use clap::Args;
use payment::payout::file::Tally;
use payment::payout::file::export::{ExportOutlook, Listed};
use serde::Serialize;
use sheet::table::{Cell, Column, FileKind, Layout, TableFile};
use shell::output::{Format, print};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::signature_path;
use ticket::money::Fen;

use super::step::{DRY_RUN, STOPPED, StepOptions, StepTarget, left_out};
use crate::cli::export::failure;

const LAYOUT: Layout = Layout {
    sheet: "orders",
    columns: &[
        Column { name: "order_id", width: 36 },
        Column { name: "payee", width: 38 },
        Column { name: "amount_fen", width: 12 },
        Column { name: "amount_yuan", width: 13 },
        Column { name: "ordered_at", width: 26 },
        Column { name: "listed", width: 8 },
        Column { name: "status", width: 10 },
        Column { name: "paid_at", width: 20 },
        Column { name: "reason", width: 30 },
    ],
};
const WITH_PAYERS: &str =
    "whose open orders a payer made and may have paid; conclude those with `hongbao payout import`";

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
}

#[derive(Serialize)]
struct Exported<'a> {
    event: &'a str,
    build: BuildId,
    dry_run: bool,
    file: String,
    /// BLAKE3 of the file; `None` in a dry run.
    digest: Option<Digest>,
    /// All orders of the file.
    listed: Tally,
    #[serde(flatten)]
    outlook: ExportOutlook,
}

/// A table with the columns of [`LAYOUT`].
struct OrderTable(TableFile);

impl OrderFile for OrderTable {
    fn add(&mut self, order: &Listed) -> Result<()> {
        let blank = Cell::Own("");
        let added = self.0.add(&[
            Cell::Own(&order.id.to_string()),
            Cell::Text(&order.payee.to_string()),
            Cell::Number(order.amount.get()),
            Cell::Yuan(order.amount),
            Cell::Own(&rfc3339(order.made_ms)),
            Cell::Own(if order.is_new { "new" } else { "repeat" }),
            blank,
            blank,
            blank,
        ]);
        added.map_err(failure)
    }

    fn publish(self) -> Result<()> {
        self.0.publish().map_err(failure)
    }
}

/// Runs `payout export`. Exits with 7 while payouts are paused, payers may still pay, or an approval is missing.
pub(super) async fn run(Export { options, out, minimum, maximum }: Export, format: Format) -> Result<()> {
    let kind = FileKind::of(&out).map_err(failure)?;
    let dry_run = options.dry_run;
    let target = StepTarget::connect(options).await?;
    let bounds = bounds(target.connected.cluster.payout.as_ref(), minimum, maximum)?;
    let session = target.session().await?;
    eprintln!("hongbao: reading the purses");
    let plan = session.plan_export(bounds, &out).await?;
    let mut outlook = plan.outlook().clone();
    let mut digest = None;
    if !dry_run {
        let table = OrderTable(TableFile::create(&out, kind, LAYOUT).map_err(failure)?);
        if plan.has_orders() {
            target.confirm(describe(&outlook)).await?;
        }
        let on_start = || eprintln!("hongbao: storing the orders, and writing {}", out.display());
        let signed = session.export(&plan, table, on_start).await?;
        outlook.new = signed.new;
        outlook.repeated = signed.repeated;
        digest = Some(signed.digest);
    }
    if outlook.repeated.count > 0 {
        eprintln!(
            "hongbao: warning: {} may be in an earlier file too, and a bank may not recognise a repeated order id. \
             Pay the lines marked `repeat` only if no earlier file has reached the bank.",
            orders(outlook.repeated)
        );
    }
    let manifest = &target.build.manifest;
    let file = out.display().to_string();
    let listed = outlook.listed();
    let exported =
        Exported { event: &manifest.event, build: manifest.build, dry_run, file, digest, listed, outlook };
    print(format, &exported, |Exported { file, outlook, .. }| {
        let signature = signature_path(&out);
        let end = if dry_run {
            DRY_RUN.to_owned()
        } else {
            format!("wrote {file}, and its signature to {}", signature.display())
        };
        format!("{}\n{end}", describe(outlook))
    })
}

fn describe(outlook: &ExportOutlook) -> String {
    let ExportOutlook { new, repeated, deferred, below_minimum, with_payers, stopped } = outlook;
    let mut lines = vec![format!("to pay: {}", orders(outlook.listed()))];
    if repeated.count > 0 {
        lines.push(format!("new: {}", orders(*new)));
        lines.push(format!("repeated from earlier exports: {}", orders(*repeated)));
    }
    if deferred.count > 0 {
        lines.push(format!("for the next export, once these results are imported: {}", users(*deferred)));
    }
    if below_minimum.count > 0 {
        lines.push(format!("below the minimum: {}", users(*below_minimum)));
    }
    lines.extend(left_out(with_payers, WITH_PAYERS));
    lines.extend(left_out(stopped, STOPPED));
    lines.join("\n")
}

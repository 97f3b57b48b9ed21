//! `hongbao export tax`: prints the sums of a month's payments and their tax, and why they may not be final.

use std::path::PathBuf;

use admin::error::{Context, ErrorKind, Result};
use clap::Args;
use finance::tax::{self, Exported, Month, Rates};
use sheet::table::FileKind;
use shell::output::{Format, print};
use ticket::campaign::TaxRate;
use ticket::money::yuan;
use world::text::grouped;

use super::source::Origin;
use super::{failure, try_export};

#[derive(Debug, Args)]
pub struct TaxArgs {
    #[command(flatten)]
    origin: Origin,
    /// Month of the payments in the event's time zone, like 2027-02
    #[arg(long)]
    month: Month,
    /// File to write or replace; its extension selects the format: .xlsx, .csv or .jsonl
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Rate of the tax [default: the tax_percent that was in force at the end of the month]
    #[arg(long, value_name = "PERCENT")]
    tax_percent: Option<TaxRate>,
}

pub(super) async fn run(TaxArgs { origin, month, out, tax_percent }: TaxArgs, format: Format) -> Result<()> {
    let kind = FileKind::of(&out).map_err(failure)?;
    let source = origin.open().await?;
    let rates = match tax_percent {
        Some(rate) => Rates::fixed(rate),
        None => tax::rates(&source).await.map_err(failure)?,
    };
    let rate = rates
        .of_month(month)
        .context(ErrorKind::Invalid, "the event's script sets no tax_percent: add --tax-percent, like 20")?;
    if origin.dry_run {
        return try_export(&source, &out, &format!("the tax list for {month}"), format).await;
    }
    let exported = tax::export(&source, &out, kind, month, &rates).await.map_err(failure)?;
    for warning in warnings(&exported, !source.has_backend && source.cash.paid_by_hand().is_none()) {
        eprintln!("hongbao: warning: {warning}");
    }
    print(format, &exported, |exported| show(exported, rate))
}

fn warnings(exported: &Exported, is_unbooked: bool) -> Vec<String> {
    let sending = yuan(exported.sending_fen.get());
    let warnings = [
        (is_unbooked, "this event is paid by hand, and the file lacks what others paid until `payout by-hand` has booked it".to_owned()),
        (!exported.is_month_over, format!("{} is not over, so more may be paid in it", exported.month)),
        (
            !exported.sending_fen.is_zero(),
            format!("orders of {sending} yuan have no result yet: export again"),
        ),
        (
            exported.is_cut_by_restore,
            "payments that a restore recovered count in the restore's month".to_owned(),
        ),
    ];
    warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning).collect()
}

/// Says by how much returned payments of earlier months have lowered the tax.
pub(crate) fn returns(exported: &Exported) -> impl Iterator<Item = String> {
    let line = |(month, fen): (&String, &i64)| {
        format!("deducted: {} yuan of tax on payments of {month} that were returned", yuan(*fen))
    };
    exported.returned_tax_fen.iter().map(line)
}

fn show(exported: &Exported, rate: TaxRate) -> String {
    let mut lines = vec![
        format!("wrote {}", exported.file),
        format!("winners paid in {}: {}", exported.month, grouped(exported.winners)),
        format!("net: {} yuan", yuan(exported.net_fen)),
        format!("tax at {rate}: {} yuan", yuan(exported.tax_fen)),
        format!("gross: {} yuan", yuan(exported.gross_fen)),
    ];
    lines.extend(returns(exported));
    if !exported.other_months_fen.is_zero() {
        lines.push(format!("paid in other months: {} yuan", yuan(exported.other_months_fen.get())));
    }
    lines.join("\n")
}

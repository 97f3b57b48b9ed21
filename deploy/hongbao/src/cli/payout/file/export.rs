//! `hongbao payout export`: stores orders, and then writes all open ones to a signed file.
//!
//! Invariant: the file appears whole, and lists no more than a second treasurer has approved.

use std::path::{Path, PathBuf};

use admin::error::{Context, ErrorKind, Result};
use admin::money::payout::PayoutStep;
use admin::text::rfc3339;
use clap::Args;
use payment::payout::file::export::{Bounds, ExportOutlook, Listed};
use payment::payout::file::{Office, Tally};
use payment::payout::mandate::Scope;
use payment::payout::settings::Settings;
use serde::Serialize;
use shell::output::{Format, print};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::signature_path;
use ticket::money::Fen;
use ticket::sign::SigningKey;
use world::disk::RealDisk;

use super::desk::{DRY_RUN, Deed, Desk, STOPPED, left_out, orders, payments, users};
use super::seal;
use crate::cli::export::table::{Cell, Column, FileKind, Layout, TableFile};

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
    deed: Deed,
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

/// The lines of a file that was written.
#[derive(Default)]
struct Written {
    new: Tally,
    repeated: Tally,
}

/// Runs `payout export`. Exits with 7 while payouts are paused, payers may still pay, or an approval is missing.
pub(super) async fn run(Export { deed, out, minimum, maximum }: Export, format: Format) -> Result<()> {
    let kind = FileKind::of(&out)?;
    let desk = Desk::open(deed).await?;
    let bounds = bounds(desk.connected.cluster.payout.as_ref(), minimum, maximum)?;
    seal::check_replaceable(&out, &desk.build.signer)?;
    let office = desk.office().await?;
    eprintln!("hongbao: reading the purses");
    let mut outlook = office.export_outlook(bounds).await.map_err(|error| desk.failure(error).of_read())?;
    let dry_run = desk.deed.dry_run;
    let mut digest = None;
    if !dry_run {
        let (Written { new, repeated }, signed) =
            export(&desk, &office, bounds, &outlook, (&out, kind)).await?;
        outlook = ExportOutlook { new, repeated, ..outlook };
        digest = Some(signed);
    }
    if 0 < outlook.repeated.count {
        eprintln!(
            "hongbao: warning: {} may be in an earlier file too, and a bank may not recognise a repeated order id. \
             Pay the lines marked `repeat` only if no earlier file has reached the bank.",
            orders(outlook.repeated)
        );
    }
    let manifest = &desk.build.manifest;
    let file = out.display().to_string();
    let listed = outlook.listed();
    let exported =
        Exported { event: &manifest.event, build: manifest.build, dry_run, file, digest, listed, outlook };
    print(format, &exported, |Exported { file, outlook, .. }| {
        let signature = signature_path(&out);
        let end = match dry_run {
            true => DRY_RUN.to_owned(),
            false => format!("wrote {file}, and its signature to {}", signature.display()),
        };
        format!("{}\n{end}", describe(outlook))
    })
}

/// Returns the bounds that flags or `cluster.toml` set. A provider's default limits are not a bank's.
fn bounds(settings: Option<&Settings>, minimum: Option<Fen>, maximum: Option<Fen>) -> Result<Bounds> {
    let minimum = minimum.or(settings.and_then(|set| set.minimum_fen)).unwrap_or_default().max(Fen::new(1));
    let maximum = maximum.or(settings.and_then(|set| set.maximum_fen));
    ErrorKind::Invalid.unless(maximum.is_none_or(|maximum| minimum <= maximum), || {
        format!("the maximum is below the minimum of {minimum} yuan: change --minimum or --maximum")
    })?;
    Ok(Bounds { minimum, maximum })
}

async fn export(
    desk: &Desk,
    office: &Office<'_>,
    bounds: Bounds,
    outlook: &ExportOutlook,
    (out, kind): (&Path, FileKind),
) -> Result<(Written, Digest)> {
    // Key and file come first, so that a wrong path costs no approval and stores no order.
    let key = SigningKey::load(&RealDisk, &desk.build.path.join("keys/sign.key"));
    let key = key.context(ErrorKind::Denied, "reading sign.key")?;
    let mut file = TableFile::create(out, kind, LAYOUT)?;
    // The whole file is approved, so the deed stays the same when an interrupted export is repeated.
    let approved = outlook.listed();
    let has_orders = 0 < approved.count;
    if has_orders {
        desk.begin(describe(outlook), PayoutStep::Export(payments(approved))).await?;
    }
    let exported = async {
        eprintln!("hongbao: storing the orders, and writing {}", out.display());
        office.store_orders(bounds, outlook.new).await.map_err(|error| desk.failure(error))?;
        let written = write(desk, office, &mut file).await?;
        let listed = written.new.plus(written.repeated);
        ErrorKind::Conflict.unless(listed.fen <= approved.fen, || {
            format!("another export ran meanwhile, and {} are open now; repeat the command", orders(listed))
        })?;
        file.publish()?;
        Ok((written, seal::sign(out, &key)?))
    };
    let exported = exported.await;
    if has_orders {
        let changes = |(Written { new, repeated }, digest): &(Written, Digest)| {
            vec![
                format!("new: {}", orders(*new)),
                format!("repeated: {}", orders(*repeated)),
                format!("file: {digest}"),
            ]
        };
        desk.finish(Scope::Export, &exported, changes).await;
    }
    exported
}

async fn write(desk: &Desk, office: &Office<'_>, file: &mut TableFile) -> Result<Written> {
    let mut written = Written::default();
    let mut listing = office.listing();
    while let Some(page) = listing.next_page().await.map_err(|error| desk.failure(error))? {
        for Listed { id, payee, amount, made_ms, is_new } in page {
            let (tally, mark) =
                if is_new { (&mut written.new, "new") } else { (&mut written.repeated, "repeat") };
            tally.add(amount);
            let blank = Cell::Own("");
            file.add(&[
                Cell::Own(&id.to_string()),
                Cell::Text(&payee.to_string()),
                Cell::Number(amount.get()),
                Cell::Yuan(amount),
                Cell::Own(&rfc3339(made_ms)),
                Cell::Own(mark),
                blank,
                blank,
                blank,
            ])?;
        }
    }
    Ok(written)
}

fn describe(outlook: &ExportOutlook) -> String {
    let ExportOutlook { new, repeated, deferred, below_minimum, with_payers, stopped } = outlook;
    let mut lines = vec![format!("to pay: {}", orders(outlook.listed()))];
    if 0 < repeated.count {
        lines.push(format!("new: {}", orders(*new)));
        lines.push(format!("repeated from earlier exports: {}", orders(*repeated)));
    }
    if 0 < deferred.count {
        lines.push(format!("for the next export, once these results are imported: {}", users(*deferred)));
    }
    if 0 < below_minimum.count {
        lines.push(format!("below the minimum: {}", users(*below_minimum)));
    }
    lines.extend(left_out(with_payers, WITH_PAYERS));
    lines.extend(left_out(stopped, STOPPED));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use payment::payout::settings::Backend;

    use super::*;

    #[test]
    fn a_flag_overrides_the_configured_bound_and_a_providers_default_does_not_count() {
        let fen = |fen| Some(Fen::new(fen));
        let settings =
            Settings { minimum_fen: fen(30), maximum_fen: fen(900), ..Settings::new(Backend::File) };
        let of = |settings, minimum, maximum| bounds(Some(settings), minimum, maximum).ok();
        assert_eq!(of(&settings, fen(5), None), Some(Bounds { minimum: Fen::new(5), maximum: fen(900) }));
        assert_eq!(of(&settings, None, fen(29)), None);
        let wechat = Settings::new(Backend::Wechat);
        assert_eq!(of(&wechat, None, None), Some(Bounds { minimum: Fen::new(1), maximum: None }));
    }
}

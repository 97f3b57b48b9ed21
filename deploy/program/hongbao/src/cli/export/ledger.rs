//! `hongbao export ledger`: prints the totals of the postings, and whether they equal the books.

use std::path::Path;

use admin::error::Result;
use finance::ledger::{self, ClosedMonths, Exported, LedgerKind};
use finance::source::Source;
use shell::output::{Format, print, table};
use ticket::money::yuan;
use treasurer::build::BuildDir;
use world::text::grouped;

use super::{failure, issued};
use crate::cli::amendments;

/// The file in a build directory that keeps the sums of past months.
const CLOSED_MONTHS: &str = "payouts/ledger.json";

/// Closes the past months, and writes the ledger.
pub(crate) async fn write_ledger(
    source: &Source,
    build: &BuildDir,
    out: &Path,
    kind: LedgerKind,
    detail: bool,
) -> Result<Exported> {
    let mut closed = ClosedMonths::default();
    issued::read_all(build, CLOSED_MONTHS)?.into_iter().for_each(|months| closed.merge(months));
    let draft = ledger::draft(source, &mut closed, out, kind, detail).await.map_err(failure)?;
    if ledger::may_close_months(source).await {
        issued::write(build, CLOSED_MONTHS, &closed, "the next ledger may change a past month").await?;
    }
    draft.publish().map_err(failure)
}

pub(super) async fn run(
    source: &Source,
    build: &BuildDir,
    out: &Path,
    kind: LedgerKind,
    detail: bool,
    format: Format,
) -> Result<()> {
    let exported = write_ledger(source, build, out, kind, detail).await?;
    print(format, &exported, |exported| show(exported, &source.manifest.timezone))
}

fn show(exported: &Exported, timezone: &str) -> String {
    let rows = exported.totals_fen.iter().map(|(kind, fen)| [kind.name().to_owned(), yuan(*fen)]);
    let verdict = if exported.equals_books {
        "The postings equal the books, to the fen."
    } else {
        "Money moved during the export, so the postings could not be checked: export again."
    };
    let transactions = grouped(exported.transactions);
    format!(
        "wrote {}: {transactions} transactions\n{}{}\n{verdict}",
        exported.file,
        table(&["kind", "yuan"], rows),
        amendments::show(&exported.amendments, timezone)
    )
}

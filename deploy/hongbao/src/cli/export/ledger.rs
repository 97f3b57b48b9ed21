//! `hongbao export ledger`: prints the totals of the postings, and whether they equal the books.

use std::path::Path;

use admin::error::Result;
use finance::ledger::{self, Exported, LedgerKind};
use finance::source::Source;
use shell::output::{Format, print, table};
use ticket::money::yuan;
use world::text::grouped;

use super::failure;
use crate::cli::amendments;

pub(super) async fn run(
    source: &Source,
    out: &Path,
    kind: LedgerKind,
    detail: bool,
    format: Format,
) -> Result<()> {
    let exported = ledger::export(source, out, kind, detail).await.map_err(failure)?;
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

//! `hongbao export`: files about an event's money, for finance and for sponsors. Nothing here changes the books.

mod beancount;
mod csv_text;
mod file;
mod ledger;
mod postings;
mod source;
mod statement;
pub(super) mod table;
mod winners;

use std::path::PathBuf;

use admin::error::Result;
use clap::Subcommand;
use shell::output::Format;

use self::ledger::LedgerKind;
use self::source::{Origin, Source};
use self::table::FileKind;

#[derive(Debug, Subcommand)]
pub enum ExportCommand {
    /// List every credited or pending packet of a build, and check the total against the books
    ///
    /// The columns are packet_id, user, amount_fen, sponsor, slot, state and opened_at. The build may be that
    /// of the active event or of an earlier one.
    Winners {
        #[command(flatten)]
        origin: Origin,
        /// File to write or replace; its extension selects the format: .xlsx, .csv or .jsonl
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Write each sponsor's own statement, as a workbook and as a page to print
    ///
    /// A statement says what was funded, opened, paid and refunded, and how often the sponsor's pages were
    /// shown. It names no user and no other sponsor.
    Statement {
        #[command(flatten)]
        origin: Origin,
        /// Folder for the files sponsor-ID.xlsx and sponsor-ID.html
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Write only the statement of the sponsor with this id in the budget
        #[arg(long, value_name = "ID")]
        sponsor: Option<u32>,
    },
    /// Write the event's double-entry postings, for accounting
    Ledger {
        #[command(flatten)]
        origin: Origin,
        /// File to write or replace; its extension selects the format: .csv, .xlsx, .jsonl or .beancount
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Write a transaction for each packet and payment, instead of sums for each batch and day
        #[arg(long)]
        detail: bool,
    },
}

/// Runs `export`. Exits with 3 if the build was never activated, and 8 if its packets do not match the books.
pub async fn run(command: ExportCommand, format: Format) -> Result<()> {
    match command {
        ExportCommand::Winners { origin, out } => {
            let kind = FileKind::of(&out)?;
            winners::run(&Source::open(&origin).await?, &out, kind, format).await
        }
        ExportCommand::Statement { origin, out, sponsor } => {
            statement::run(&Source::open(&origin).await?, &out, sponsor, format).await
        }
        ExportCommand::Ledger { origin, out, detail } => {
            let kind = LedgerKind::of(&out)?;
            ledger::run(&Source::open(&origin).await?, &out, kind, detail, format).await
        }
    }
}

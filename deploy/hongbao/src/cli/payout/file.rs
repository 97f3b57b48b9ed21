//! `hongbao payout export|verify|import|lapse`: paying by file, and ending the payouts of a build. They run on the
//! machine that has the build directory.
//!
//! Invariant: a command changes purses only after its preview was confirmed.
//!
//! Not here: the steps and their rules (`admin::money::payout`).

mod export;
mod import;
mod lapse;
mod step;
mod verify;

use std::path::PathBuf;

use admin::error::Result;
use clap::Subcommand;
use shell::output::Format;

use self::step::StepOptions;

#[derive(Debug, Subcommand)]
pub enum FileCommand {
    /// Make orders for what winners are owed, and write all open ones to a signed file for a bank
    ///
    /// Orders without an imported result are listed again, marked as repeats. With another back end than
    /// `file`, it works only after the deadline.
    Export(export::Export),
    /// Check that a file from `payout export` was signed by finance and is unaltered
    Verify {
        /// The file, with its signature beside it
        file: PathBuf,
        /// Finance's public key: keys/sign.pub in the build directory
        #[arg(long)]
        key: PathBuf,
    },
    /// Book which orders a bank has paid or refused
    ///
    /// Nothing changes unless every row agrees with the books. An empty status leaves its order open. It is
    /// safe to repeat.
    Import {
        /// CSV or XLSX with order_id, status and amount, such as an export with its status column filled in
        file: PathBuf,
        #[command(flatten)]
        options: StepOptions,
    },
    /// After the deadline, return to the sponsors what winners are still owed
    ///
    /// This is final. Users with an open order are left out until `payout import` has concluded it.
    Lapse(StepOptions),
}

pub(super) async fn run(command: FileCommand, format: Format) -> Result<()> {
    match command {
        FileCommand::Export(export) => Box::pin(export::run(export, format)).await,
        FileCommand::Verify { file, key } => verify::run(&file, &key, format),
        FileCommand::Import { file, options } => Box::pin(import::run(&file, options, format)).await,
        FileCommand::Lapse(options) => Box::pin(lapse::run(options, format)).await,
    }
}

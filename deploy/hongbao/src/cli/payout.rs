//! `hongbao payout`: the commands about paying winners. `reconcile run --release` starts the payments.

mod check;
mod file;
mod steer;
mod terms;

use admin::error::Result;
use clap::Subcommand;
use shell::output::Format;

#[derive(Debug, Subcommand)]
pub(super) enum PayoutCommand {
    #[command(flatten)]
    Steer(steer::SteerCommand),
    #[command(flatten)]
    File(file::FileCommand),
    #[command(flatten)]
    Terms(terms::TermsCommand),
    /// Test a wallet against the wallet contract, or the keys of a provider
    Check(check::Check),
}

pub(super) async fn run(command: PayoutCommand, format: Format) -> Result<()> {
    match command {
        PayoutCommand::Steer(command) => Box::pin(steer::run(command, format)).await,
        PayoutCommand::File(command) => Box::pin(file::run(command, format)).await,
        PayoutCommand::Terms(command) => Box::pin(terms::run(command, format)).await,
        PayoutCommand::Check(check) => Box::pin(check::run(check, format)).await,
    }
}

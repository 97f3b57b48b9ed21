//! `hongbao payout`: the commands about paying winners. `reconcile run --release` starts the payments.

mod check;
mod file;
mod hold;
mod steer;
mod terms;

use admin::error::Result;
use admin::money::holds::HoldStep;
use clap::Subcommand;
use shell::output::Format;
use treasurer::cash::Booking;

use super::cash::BookingArgs;

#[derive(Debug, Subcommand)]
pub(super) enum PayoutCommand {
    #[command(flatten)]
    Steer(steer::SteerCommand),
    /// Pay nothing more to some users of an event until a treasurer lifts their holds
    ///
    /// The users need not have won yet. Their money stays owed, and can lapse after the deadline. Support sees the
    /// reason; a user sees only that the payment is under review.
    Hold {
        #[command(flatten)]
        args: hold::HoldArgs,
        /// Hold them in every event, also in later ones, until `payout unhold`; at most 10,000 users in all
        #[arg(long)]
        lasting: bool,
    },
    /// Lift users' holds, so that they are paid; needs a treasurer
    ///
    /// A lasting hold is lifted in every event.
    Unhold(hold::HoldArgs),
    #[command(flatten)]
    File(file::FileCommand),
    #[command(flatten)]
    Terms(terms::TermsCommand),
    /// Book that finance has paid all winners of an event itself, so that hongbao never pays them
    ByHand(BookingArgs),
    /// Pay an event the way that the cluster pays now, instead of the way that it was launched with
    ///
    /// Once a wallet or a provider has had the event, the rest goes by file. It is refused while a bank has open
    /// orders, and once finance has booked its own payments.
    Reroute(BookingArgs),
    /// Test a wallet against the wallet contract, or the keys of a provider
    Check(check::Check),
}

pub(super) async fn run(command: PayoutCommand, format: Format) -> Result<()> {
    match command {
        PayoutCommand::Steer(command) => Box::pin(steer::run(command, format)).await,
        PayoutCommand::Hold { args, lasting } => {
            let step = if lasting { HoldStep::HoldLasting } else { HoldStep::Hold };
            Box::pin(hold::run(args, step, format)).await
        }
        PayoutCommand::Unhold(args) => Box::pin(hold::run(args, HoldStep::Lift, format)).await,
        PayoutCommand::File(command) => Box::pin(file::run(command, format)).await,
        PayoutCommand::Terms(command) => Box::pin(terms::run(command, format)).await,
        PayoutCommand::ByHand(args) => Box::pin(args.run(async |_| Ok(Booking::PaidByHand), format)).await,
        PayoutCommand::Reroute(args) => Box::pin(args.run(async |_| Ok(Booking::Reroute), format)).await,
        PayoutCommand::Check(check) => Box::pin(check::run(check, format)).await,
    }
}

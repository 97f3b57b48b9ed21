//! `hongbao payout`: the commands about paying winners. `reconcile run --release` starts the payments.

mod check;
mod file;
mod hold;
mod steer;
mod terms;

use admin::error::Result;
use admin::money::holds::HoldStep;
use clap::Subcommand;
use payment::cash::by_hand::FIRST_LIST;
use payment::payout::log::Reach;
use shell::output::Format;
use treasurer::cash::Booking;

use super::cash::BookingArgs;

#[derive(Debug, Subcommand)]
pub(super) enum PayoutCommand {
    #[command(flatten)]
    Steer(steer::SteerCommand),
    /// Pay nothing more to some users, in this event and later ones, until their holds are lifted
    ///
    /// The users need not have won yet. Their money stays owed, and can lapse after the deadline. Support sees the
    /// reason; a user sees only that the payment is under review.
    Hold {
        #[command(flatten)]
        args: hold::HoldArgs,
        /// Hold them in earlier events too, so that only a treasurer can free them; at most 10,000 users in all
        #[arg(long)]
        lasting: bool,
        /// Let later events pay them
        #[arg(long, conflicts_with = "lasting")]
        this_event_only: bool,
    },
    /// Lift users' holds, so that they are paid; needs a treasurer
    ///
    /// A hold is lifted in every event that it applies to.
    Unhold(hold::HoldArgs),
    #[command(flatten)]
    File(file::FileCommand),
    #[command(flatten)]
    Terms(terms::TermsCommand),
    /// Book that finance has paid an event's list of winners itself, so that hongbao never pays them
    ByHand {
        /// Number of the list that finance has paid
        #[arg(long, value_name = "NUMBER", default_value_t = FIRST_LIST)]
        list: u32,
        /// Sum that finance has paid, which has to be the list's. A list that a restore has lost needs it
        #[arg(long, value_name = "YUAN", value_parser = ticket::money::Fen::parse_yuan)]
        yuan: Option<ticket::money::Fen>,
        #[command(flatten)]
        args: BookingArgs,
    },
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
        PayoutCommand::Hold { args, lasting, this_event_only } => {
            let reach = match (lasting, this_event_only) {
                (true, _) => Reach::Lasting,
                (_, true) => Reach::ThisEvent,
                _ => Reach::Onward,
            };
            Box::pin(hold::run(args, HoldStep::Hold(reach), format)).await
        }
        PayoutCommand::Unhold(args) => Box::pin(hold::run(args, HoldStep::Lift, format)).await,
        PayoutCommand::File(command) => Box::pin(file::run(command, format)).await,
        PayoutCommand::Terms(command) => Box::pin(terms::run(command, format)).await,
        PayoutCommand::ByHand { list, yuan, args } => {
            Box::pin(args.run(async |_| Ok(Booking::PaidByHand { list, fen: yuan }), format)).await
        }
        PayoutCommand::Reroute(args) => Box::pin(args.run(async |_| Ok(Booking::Reroute), format)).await,
        PayoutCommand::Check(check) => Box::pin(check::run(check, format)).await,
    }
}

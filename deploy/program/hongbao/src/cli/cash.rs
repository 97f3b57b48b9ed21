//! `hongbao refund transferred|take-back|reverse|confirm` and `hongbao payout by-hand|reroute`: add an entry to an
//! event's cash book.
//!
//! Not here: which entries are allowed (`treasurer::cash`).

use admin::error::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use finance::sponsor::find_sponsor;
use payment::balance::Accounts;
use payment::cash::{Fact, RefundPart};
use serde_json::json;
use shell::options::Why;
use shell::output::{Format, print};
use shell::place::Place;
use treasurer::balances::SponsorBooking;
use treasurer::cash::{Booking, BookingPlan};
use treasurer::release::Treasurer;
use world::text::printable;

use super::dry_run::DRY_RUN;
use super::event::Consent;
use super::export::failure;

#[derive(Debug, Args)]
pub struct BookingArgs {
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    why: Why,
    /// Show what would be booked, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub struct SponsorArgs {
    /// The sponsor's id or code in the budget
    #[arg(long, value_name = "ID")]
    sponsor: String,
    /// The bank's number of the transfer, or your own. The same one is booked once for a sponsor and event
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    reference: String,
    #[command(flatten)]
    booking: BookingArgs,
}

impl SponsorArgs {
    pub(super) async fn run(self, booking: SponsorBooking, format: Format) -> Result<()> {
        let SponsorArgs { sponsor, reference, booking: args } = self;
        let of_sponsor = async |treasurer: &Treasurer| {
            let sponsor_id = find_sponsor(&treasurer.accounts().await?, &sponsor).map_err(failure)?;
            Ok(Booking::OfSponsor { sponsor_id, booking, reference })
        };
        args.run(of_sponsor, format).await
    }
}

impl BookingArgs {
    /// Books an entry. Exits with 7 if it is not allowed, or an approval is missing.
    pub(super) async fn run(
        self,
        booking: impl AsyncFnOnce(&Treasurer) -> Result<Booking>,
        format: Format,
    ) -> Result<()> {
        let (connected, build) = self.place.open()?;
        let treasurer = Treasurer::connect(&connected, &build).await?;
        let booking = booking(&treasurer).await?;
        let plan = treasurer.plan_booking(&connected, &booking).await?;
        let accounts =
            if plan.fact.refund_part().is_some() { treasurer.accounts().await? } else { Accounts::new() };
        let entry = printable(&format!("event {}: {}", build.title(), describe(&plan, &accounts)));
        let event = &build.manifest.event;
        if !self.dry_run {
            if plan.is_new {
                self.consent.check(event, Some(event), async { Ok(entry.clone()) }).await?;
            }
            treasurer.book(&connected, &plan, self.why.text()).await?;
        }
        let changed = plan.is_new && !self.dry_run;
        let shown = json!({
            "event": event,
            "build": build.manifest.build,
            "dry_run": self.dry_run,
            "changed": changed,
            "entry": plan.fact,
        });
        let end = match (plan.is_new, self.dry_run) {
            (false, _) if matches!(plan.fact, Fact::Way { .. }) => "There is nothing to change.",
            (false, _) => "That is booked already.",
            (true, true) => DRY_RUN,
            (true, false) => {
                "That is booked now. `event finish` brings finance's files and the archive up to date."
            }
        };
        print(format, &shown, |_| format!("{entry}\n{end}"))
    }
}

fn describe(plan: &BookingPlan, accounts: &Accounts) -> String {
    let sponsor = |id: &u32| &accounts[id].holder.label;
    match &plan.fact {
        Fact::Way { way, .. } if plan.revises_terms => format!("the money that has not left is paid {way}"),
        Fact::Way { way, .. } if plan.is_new => {
            format!("its winners are paid {way}, on your word that finance has paid none of them by hand")
        }
        Fact::Way { way, .. } => format!("its winners are paid {way}"),
        Fact::Export { .. }
        | Fact::Omitted { .. }
        | Fact::BankFile(_)
        | Fact::UnnumberedFile { .. }
        | Fact::Refund {}
        | Fact::Lapse { .. } => plan.fact.name(),
        Fact::PaidByHand { fen } => format!("finance has paid all winners by hand, {fen} yuan"),
        Fact::Transferred(RefundPart { sponsor_id, fen, reference }) => {
            format!("{fen} yuan were transferred to sponsor {} ({reference})", sponsor(sponsor_id))
        }
        Fact::TakenBack(RefundPart { sponsor_id, fen, reference }) => {
            format!(
                "{fen} yuan of sponsor {} never arrived, and are not refunded ({reference})",
                sponsor(sponsor_id)
            )
        }
        Fact::Reversed(RefundPart { sponsor_id, fen, reference }) => {
            format!(
                "the transfer {reference} is reversed, so {fen} yuan are due to sponsor {} again",
                sponsor(sponsor_id)
            )
        }
        Fact::Confirmed(RefundPart { sponsor_id, fen, reference }) => {
            format!("the {fen} yuan of sponsor {} are confirmed ({reference})", sponsor(sponsor_id))
        }
    }
}

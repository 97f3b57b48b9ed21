//! `hongbao refund transferred|take-back|reverse|confirm`, `hongbao payout by-hand|reroute` and `hongbao money check`:
//! add an entry to an event's cash book.
//!
//! Not here: which entries are allowed (`treasurer::cash`).

use std::path::PathBuf;

use admin::connection::Connected;
use admin::error::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use finance::sponsor::find_sponsor;
use finance::statement::StatedPeriod;
use payment::balance::Accounts;
use payment::cash::by_hand::{self, FIRST_LIST};
use payment::cash::{Fact, RefundPart};
use payment::reconcile::statement::Statement;
use serde_json::json;
use shell::options::Why;
use shell::output::{Format, print};
use shell::place::Place;
use ticket::money::Fen;
use treasurer::balances::SponsorBooking;
use treasurer::cash::{Booking, BookingPlan};
use treasurer::release::Treasurer;
use treasurer::restore_check::Evidence;
use world::text::printable;

use super::dry_run::DRY_RUN;
use super::event::Consent;
use super::export::failure;
use super::statement_files::{read_files, stated_period};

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

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Statements of the account that pays the winners, since the restored snapshot
    #[arg(long, value_name = "FILE", num_args = 1..)]
    statement: Vec<PathBuf>,
    /// Time from which the statements list every payment [default: the beginning of their first day]
    #[arg(long, value_name = "TIME", requires = "statement")]
    statement_from: Option<String>,
    /// Time until which you have compared the bank's statement with the books [default: the end of the files' last day]
    #[arg(long, value_name = "TIME")]
    statement_until: Option<String>,
    /// TOML file that maps a bank's columns, words and signs in the statements
    #[arg(long, value_name = "FILE", requires = "statement")]
    profile: Option<PathBuf>,
    /// Sum of all refunds of this event that the bank has sent to sponsors, by its statement
    #[arg(long, value_name = "YUAN", value_parser = Fen::parse_yuan)]
    transferred: Option<Fen>,
    /// Sum of all lists of this event that finance has paid by hand, by the bank's statement
    #[arg(long, value_name = "YUAN", value_parser = Fen::parse_yuan)]
    paid_by_hand: Option<Fen>,
    /// Go on without statements that reach far enough. What the books lack is then paid again
    #[arg(long, requires = "reason")]
    accept_loss: bool,
    #[command(flatten)]
    booking: BookingArgs,
}

impl CheckArgs {
    pub(super) async fn run(self, format: Format) -> Result<()> {
        let CheckArgs {
            statement: files,
            statement_from,
            statement_until,
            profile,
            transferred,
            paid_by_hand,
            accept_loss,
            booking,
        } = self;
        let check = async |treasurer: &Treasurer| {
            let build = treasurer.build();
            let now = treasurer.money().sources().clock.now();
            let [from, until] = stated_period([&statement_from, &statement_until], build, now)?;
            let period = StatedPeriod::new(from, until).map_err(failure)?;
            let statement =
                read_files(Statement::new(build.manifest.build), &files, period, profile.as_deref(), build)?;
            let (from_ms, until_ms) = statement.reach();
            let has_account = statement.has_account();
            let paid = (!files.is_empty()).then(|| statement.paid_orders());
            Ok(Booking::Check(Evidence {
                paid,
                has_account,
                transferred,
                paid_by_hand,
                from_ms,
                until_ms: until.or(until_ms),
                accepts_loss: accept_loss,
            }))
        };
        booking.run(check, format).await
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
        let entry = Entry { consent: &self.consent, reason: self.why.text(), dry_run: self.dry_run };
        entry.book(&connected, &treasurer, &booking, format).await
    }
}

/// The options with which a command books an entry.
pub(super) struct Entry<'a> {
    pub consent: &'a Consent,
    pub reason: &'a str,
    pub dry_run: bool,
}

impl Entry<'_> {
    pub async fn book(
        self,
        connected: &Connected,
        treasurer: &Treasurer,
        booking: &Booking,
        format: Format,
    ) -> Result<()> {
        let build = treasurer.build();
        let plan = treasurer.plan_booking(connected, booking).await?;
        let accounts =
            if plan.fact.refund_part().is_some() { treasurer.accounts().await? } else { Accounts::new() };
        let entry = printable(&format!("event {}: {}", build.title(), describe(&plan, &accounts)));
        let event = &build.manifest.event;
        if !self.dry_run {
            if plan.is_new {
                self.consent.check(event, Some(event), async { Ok(entry.clone()) }).await?;
            }
            treasurer.book(connected, &plan, self.reason).await?;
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
            (true, false) if matches!(plan.fact, Fact::Checked(_)) => {
                "Its money can be paid out and refunded again."
            }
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
        | Fact::HandList(_)
        | Fact::Copy { .. }
        | Fact::Overpaid(_)
        | Fact::Recalled(_)
        | Fact::UnnumberedFile { .. }
        | Fact::Refund {}
        | Fact::Lapse { .. } => plan.fact.name(),
        Fact::PaidByHand { fen, list } => {
            format!("finance has paid the winners of list {} by hand, {fen} yuan", list.unwrap_or(FIRST_LIST))
        }
        Fact::HandLapse { batches } => {
            format!("{} yuan of held winners go back to the sponsors for good", by_hand::total(batches))
        }
        Fact::Checked(_) => "its books have every bank file and transfer from before the restore".to_owned(),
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

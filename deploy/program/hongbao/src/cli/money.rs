//! `hongbao reconcile run`, `hongbao report verify` and `hongbao refund run|show`: the commands for finance.
//! They run on the machine that has the build directory and its keys.
//!
//! Not here: the rules by which money moves (crate `treasurer`).

mod balances;
mod due;
pub(super) mod follow;
mod payouts;
mod provider_statement;
pub(super) mod reconcile;
pub(super) mod statement;
pub(super) mod time;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::error::{Context, ErrorKind, Result};
use clap::Subcommand;
use payment::reconcile::report;
use payment::refund::Outlook;
use serde_json::{Value, json};
use shell::options::{Target, Why};
use shell::output::{Format, print};
use shell::place::{EventId, Place};
use ticket::manifest::signature_path;
use ticket::money::{Fen, yuan};
use ticket::sign::{Signature, VerifyingKey};
use treasurer::balances::SponsorBooking;
use treasurer::build::BuildDir;
use treasurer::money::{Money, RefundOutcome, check_refund_is_due};
use world::disk::{Disk, RealDisk};
use world::text::grouped;

pub use self::reconcile::{ReconcileCommand, reconcile};
use self::statement::SponsorStatement;
use super::cash::SponsorArgs;
use super::event::Consent;

#[derive(Debug, Subcommand)]
pub(super) enum ReportCommand {
    /// Check that a report from `reconcile run --report` was signed by finance and is unaltered
    Verify {
        /// The report, with its signature beside it
        file: PathBuf,
        /// Finance's public key: keys/sign.pub in the build directory
        #[arg(long)]
        key: PathBuf,
    },
}

/// Runs `report verify`. Exits with 8 if the report was altered, or signed with another key.
pub(super) fn report(command: ReportCommand, format: Format) -> Result<()> {
    let ReportCommand::Verify { file, key } = command;
    print(format, &verified(&file, &key)?, |report| {
        let [event, build, verdict] = ["event", "build", "verdict"].map(|field| &report[field]);
        // A report holds no name, but the key usually lies in the build directory.
        let directory =
            key.parent().and_then(Path::parent).and_then(|dir| BuildDir::load(Arc::new(RealDisk), dir).ok());
        let own = directory
            .filter(|directory| build.as_str() == Some(directory.manifest.build.to_string().as_str()));
        let event = own.map_or_else(|| event.to_string(), |directory| directory.title());
        let mismatches = &report["totals"]["mismatches"];
        let missing = report["missing_journals"].as_array().map_or(0, Vec::len);
        let found = format!("{mismatches} mismatches, {missing} journals missing");
        format!("signed and unaltered: event {event}, build {build}, verdict {verdict}, {found}")
    })
}

fn verified(file: &Path, key: &Path) -> Result<Value> {
    let read = |file: &Path| {
        RealDisk.read(file).context(ErrorKind::NotFound, format_args!("reading {}", file.display()))
    };
    let key = VerifyingKey::load(&RealDisk, key).context(ErrorKind::Invalid, "reading the key")?;
    let bytes = read(file)?;
    let signature = read(&signature_path(file))?;
    let signature = String::from_utf8_lossy(&world::text::normalized(&signature)).trim().parse::<Signature>();
    let signature = signature.context(ErrorKind::Unverified, "reading the signature")?;
    report::verify(&bytes, &signature, &key).context(ErrorKind::Unverified, file.display())?;
    serde_json::from_slice(&bytes).context(ErrorKind::Unverified, file.display())
}

#[derive(Debug, Subcommand)]
pub enum RefundCommand {
    /// End a closed event for good, and refund to each sponsor what was not credited
    ///
    /// First run `deploy close` and wait until its grace period is over. Then run `reconcile run --release`,
    /// or `--credit` if the cluster pays nobody.
    Run {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        why: Why,
        /// Show what would be refunded, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Show how much of each sponsor's money was credited and refunded
    Show {
        #[command(flatten)]
        target: Target,
        /// Build directory or build id. With the directory, the sponsors' accounts are shown too [default:
        /// the active event's build]
        #[arg(long)]
        build: Option<PathBuf>,
        #[command(flatten)]
        event: EventId,
        /// Read this file from `event archive`, instead of a cluster. --build must be the directory
        #[arg(long, value_name = "FILE", requires = "build", conflicts_with = "event")]
        archive: Option<PathBuf>,
    },
    /// Book a refund that finance has transferred to a sponsor, so that no statement offers it again
    Transferred {
        #[command(flatten)]
        entry: SponsorArgs,
        /// The sum that the bank has sent
        #[arg(long, value_parser = Fen::parse_yuan)]
        yuan: Fen,
    },
    /// Reverse a transfer that was booked wrongly or has come back, so that its sum is due again
    Reverse(SponsorArgs),
    /// Confirm a balance whose deposits were never listed, such as the rest of an event of version 0.4.0
    Confirm {
        #[command(flatten)]
        entry: SponsorArgs,
        /// The sponsor's money that is still at the bank
        #[arg(long, value_parser = Fen::parse_yuan)]
        yuan: Fen,
    },
    /// List the sponsors' balances in all events, also in deleted ones
    Balances(Target),
    /// Take back a deposit that never arrived, so that it is not refunded
    TakeBack {
        #[command(flatten)]
        entry: SponsorArgs,
        /// The sum that is missing
        #[arg(long, value_parser = Fen::parse_yuan)]
        yuan: Fen,
    },
}

/// Runs `refund`. Exits with 7 if it is too early for a refund.
pub async fn refund(command: RefundCommand, format: Format) -> Result<()> {
    let book = |entry: SponsorArgs, booking| Box::pin(entry.run(booking, format));
    let (place, consent, why, dry_run) = match command {
        RefundCommand::Run { place, consent, why, dry_run } => (place, consent, why, dry_run),
        RefundCommand::Transferred { entry, yuan } => {
            return book(entry, SponsorBooking::Transferred(yuan)).await;
        }
        RefundCommand::TakeBack { entry, yuan } => return book(entry, SponsorBooking::TakenBack(yuan)).await,
        RefundCommand::Confirm { entry, yuan } => return book(entry, SponsorBooking::Confirmed(yuan)).await,
        RefundCommand::Reverse(entry) => return book(entry, SponsorBooking::Reversed).await,
        RefundCommand::Balances(target) => return Box::pin(balances::list(&target, format)).await,
        RefundCommand::Show { target, build, event, archive } => {
            let place = Place { target, build, event };
            let named = place.event.0.is_some().then(|| place.open_as_named()).transpose()?;
            let Place { target, build, .. } = place;
            let build = named.map(|(_, named)| named.path).or(build);
            let statement = match archive.as_deref().zip(build.as_deref()) {
                Some((file, dir)) => SponsorStatement::of_archive(&target, file, dir).await?,
                None => SponsorStatement::read(&target, build.as_deref()).await?,
            };
            return print(format, &statement.to_json(), |_| statement.to_table());
        }
    };
    let (connected, build) = place.open()?;
    let money = Money::connect(&connected, &build).await?;
    admin::money::deletion::check_kept(&*money.sources().kv, build.manifest.build).await?;
    let connected = why.give(connected);
    admin::money::restored::check_checked(&*money.sources().kv, build.manifest.build).await?;
    let event = money.active_event().await?;
    check_refund_is_due(&event, connected.event().await?.now_ms)?;
    let preview = async {
        if money.is_refunded().await? {
            return Ok(format!("event {} is already refunded; nothing will change", build.title()));
        }
        let Outlook { fen, packets, batches } = money.outlook().await?;
        Ok(format!(
            "{} yuan of {} packets go back to the sponsors of {} orders; event {} is {} and ends for good",
            yuan(fen.get()),
            grouped(packets),
            grouped(batches),
            build.title(),
            event.state.name()
        ))
    };
    if dry_run {
        let named = Consent { yes: true, ..consent };
        named.check(&event.event, Some(&build.manifest.event), async { Ok(String::new()) }).await?;
        let planned = money.plan_refund().await?;
        let found = json!({ "dry_run": true, "refunded_fen": planned.unwrap_or_default(), "already_refunded": planned.is_none() });
        let preview: Result<String> = preview.await;
        let text = format!("dry run: {}", preview?);
        return print(format, &found, |_| text);
    }
    consent.check(&event.event, Some(&build.manifest.event), preview).await?;
    let RefundOutcome { refunded_fen, was_refunded, statement } = money.refund_and_record(&connected).await?;
    let statement = SponsorStatement::with_accounts(statement, &*money.sources().kv, &build).await?;
    let mut refund = statement.to_json();
    refund["refunded_fen"] = json!(refunded_fen);
    refund["already_refunded"] = json!(was_refunded);
    let total = yuan(refunded_fen);
    let summary = if was_refunded {
        format!("nothing changed: an earlier command already refunded these {total} yuan")
    } else {
        format!("{total} yuan refunded")
    };
    print(format, &refund, |_| format!("{}\n{summary}", statement.to_table()))
}

#[cfg(test)]
mod tests {
    use payment::reconcile::Report;
    use ticket::sign::SigningKey;

    use super::*;

    #[test]
    fn a_report_is_what_finance_signed_or_refused() {
        let dir = tempfile::tempdir().expect("tempdir");
        let file = dir.path().join("report.json");
        let key_file = dir.path().join("sign.pub");
        let key = SigningKey::from_bytes([7; 32]);
        key.verifying_key().publish(&key_file).expect("published");
        let signed = Report { event: "e".to_owned(), ..Report::default() };
        let (bytes, signature) = report::sign(&signed, &key);
        std::fs::write(signature_path(&file), format!("{signature}\n")).expect("written");
        std::fs::write(&file, &bytes).expect("written");
        assert_eq!(verified(&file, &key_file).expect("as signed")["event"], "e");
        std::fs::write(&file, &bytes[1..]).expect("altered");
        assert_eq!(verified(&file, &key_file).expect_err("altered").kind, ErrorKind::Unverified);
    }
}

//! `hongbao reconcile run`, `hongbao report verify` and `hongbao refund run|show`: the commands for finance.
//! They run on the machine that has the build directory and its keys.
//!
//! Invariant: only packets in the plan are credited, and only if every finding of reconcile was accepted.

mod statement;

use std::path::{Path, PathBuf};

use admin::api::Stake;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::journal::End;
use admin::money::{Money, check_refund_is_due};
use admin::people::MoneyStep;
use admin::users::UserIds;
use clap::Subcommand;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use payment::reconcile::Report;
use payment::reconcile::report::{self, Accepted, Finding};
use payment::refund::Outlook;
use serde_json::{Value, json};
use ticket::control::EventState;
use ticket::manifest::signature_path;
use ticket::money::Fen;
use ticket::sign::{Signature, SigningKey, VerifyingKey};
use world::disk::{Disk, RealDisk};

use self::statement::SponsorStatement;
use super::connection::{Place, Target, Why};
use super::event::Consent;
use super::findings::describe;
use crate::output::{Format, grouped, print, table, yuan};

/// Value of `--accept` for a report that was made while opens were being settled, or without all journals.
const INCOMPLETE: &str = "incomplete";
/// Narrower value of `--accept`: journals lack the last seconds of processes that were killed.
const UNJOURNALLED: &str = "unjournalled";
/// Causes of missing journals, each with what to do.
const MISSING_JOURNALS: &str = "If a node is down, start it and repeat the command.\n\
    After a restore or the loss of disks they are gone: add `--accept incomplete --reason WHY`.\n\
    If neither happened, somebody may be issuing packets with that node's key.";

#[derive(Debug, Subcommand)]
pub enum ReconcileCommand {
    /// Check that the plan, the journals, the queue and the books of the active event agree
    Run {
        #[command(flatten)]
        place: Place,
        /// Afterwards credit the pending packets that match the plan
        #[arg(long)]
        credit: bool,
        /// Check an earlier event that has been refunded, instead of the active one
        #[arg(long, conflicts_with = "credit")]
        earlier: bool,
        /// Continue despite findings of this kind. The report records it
        #[arg(long, value_name = "KIND", requires = "reason", value_parser = kinds())]
        accept: Vec<String>,
        /// Reason to record in the journal
        #[arg(long, value_parser = NonEmptyStringValueParser::new())]
        reason: Option<String>,
        /// Write the report to this file, and its signature beside it
        #[arg(long)]
        report: Option<PathBuf>,
    },
}

fn kinds() -> PossibleValuesParser {
    PossibleValuesParser::new(Finding::KINDS.into_iter().chain([INCOMPLETE, UNJOURNALLED]))
}

fn objection(report: &Report, accepted: &[String]) -> Option<OpError> {
    let accepts = |kind: &str| accepted.iter().any(|accepted| accepted == kind);
    let open = report.mismatches.iter().filter(|(kind, _)| !accepts(kind));
    let open: Vec<String> = open.map(|(kind, count)| format!("{kind} {}", grouped(*count))).collect();
    if !open.is_empty() {
        let message = format!("mismatches that were not accepted: {}; see the findings", open.join(", "));
        return Some(OpError::new(ErrorKind::Unverified, message));
    }
    let message = incomplete(report).or_else(|| unjournalled(report).filter(|_| !accepts(UNJOURNALLED)));
    let message = message.filter(|_| !accepts(INCOMPLETE))?;
    Some(OpError::new(ErrorKind::Unavailable, message))
}

fn unjournalled(report: &Report) -> Option<String> {
    let count = grouped(report.unjournalled.count);
    let fen = yuan(report.unjournalled.fen);
    let why = "a node that is killed loses the last second of its journal";
    let cure = "if a node was killed and no disk was stolen, add `--accept unjournalled --reason WHY`";
    let message = || format!("not complete: {count} packets of {fen} yuan are in no journal ({why}); {cure}");
    (0 < report.unjournalled.count).then(message)
}

fn incomplete(report: &Report) -> Option<String> {
    if report.complete {
        let missing = report.missing_journals.join(", ");
        let message =
            || format!("not complete: parts of the journals of {missing} are missing\n{MISSING_JOURNALS}");
        return (!missing.is_empty()).then(message);
    }
    Some(match report.outstanding.dead {
        0 => "not complete: opens are still in the queue; repeat the command when it is empty".to_owned(),
        dead => format!(
            "not complete: {} opens are dead letters; see why with `hongbao queue peek --dead`, fix the cause, then run \
             `hongbao queue redrive`",
            grouped(dead)
        ),
    })
}

/// Runs `reconcile run`. Exits with 8 if something does not match, 6 if the report is incomplete, and 7 if
/// another event is active and `--earlier` is not given.
pub async fn reconcile(command: ReconcileCommand, format: Format) -> Result<()> {
    let ReconcileCommand::Run { place, credit, earlier, accept, reason, report: file } = command;
    let (connected, build) = place.open()?;
    let money = Money::connect(&connected, &build).await?;
    money.check_meant(earlier).await?;
    let mut report = money.reconcile(&connected).await?;
    let mut credited_now = None;
    if credit && objection(&report, &accept).is_none() {
        let why = reason.as_deref().unwrap_or_default();
        credited_now = Some(credit_pending(&money, &connected, &mut report, why).await?);
    }
    let open = objection(&report, &accept);
    report.accepted = reason.filter(|_| !accept.is_empty()).map(|reason| Accepted { kinds: accept, reason });
    let user_ids = money.user_ids(&report).await?;
    let mut with_ids = json!(report);
    user_ids.add_to(&mut with_ids);
    if let Some(file) = file {
        let key = SigningKey::load(&RealDisk, &build.path.join("keys/sign.key"));
        let key = key.context(ErrorKind::Denied, "reading sign.key")?;
        let (bytes, signature) = report::sign(&with_ids, &key);
        let doing = || format!("writing {}", file.display());
        let beside = signature_path(&file);
        RealDisk.publish(&beside, format!("{signature}\n").as_bytes()).context(ErrorKind::Other, doing())?;
        RealDisk.publish(&file, &bytes).context(ErrorKind::Other, doing())?;
    }
    let reconciled = json!({ "report": with_ids, "credited_now": credited_now });
    print(format, &reconciled, |_| {
        let mut text = show(&report, &user_ids, credited_now);
        // The failure below says it, unless it was accepted or something worse was found.
        let gap = incomplete(&report).or_else(|| unjournalled(&report));
        let gap = gap.filter(|gap| open.as_ref().is_none_or(|failure| failure.message != *gap));
        text.extend(gap.iter().filter_map(|gap| gap.lines().next()).map(|gap| format!("\n{gap}")));
        text
    })?;
    let Some(mut failure) = open else { return Ok(()) };
    if credit && credited_now.is_none() {
        failure.message.push_str("\nnothing was credited; to credit anyway, add --accept KIND --reason WHY");
    }
    Err(failure)
}

/// Credits the pending packets despite the report's findings, and renews the report. Returns their number.
async fn credit_pending(money: &Money, connected: &Connected, report: &mut Report, why: &str) -> Result<u64> {
    let before = report.totals;
    // With nothing to credit, no approval is needed. Mismatches still go on, so that a damaged build is
    // reported.
    if before.pending == 0 && before.mismatches == 0 {
        return Ok(0);
    }
    let pending = Stake { packets: before.pending, fen: Fen::new(before.pending_fen) };
    // The counts are included, so that an approval does not cover later findings.
    let found = report.mismatches.clone().into_iter().chain([(UNJOURNALLED, report.unjournalled.count)]);
    let found = found.filter(|(_, count)| 0 < *count).map(|(kind, count)| format!("{kind} {count}"));
    let accept = found.chain(incomplete(report).map(|_| INCOMPLETE.to_owned())).collect();
    money.announce(connected, MoneyStep::Credit { accept, pending }, why).await?;
    let credited = money.credit_pending(report).await;
    let after = if credited.is_ok() { Some(money.reconcile(connected).await) } else { None };
    let changes = after.iter().flatten().flat_map(|Report { totals, .. }| {
        [
            ("credited", before.credited_fen, totals.credited_fen),
            ("pending", before.pending_fen, totals.pending_fen),
        ]
    });
    tell(money, connected, MoneyStep::Credited(End::of(&credited, changes.map(change).collect()))).await;
    if let Some(after) = after {
        *report = after?;
    }
    credited
}

fn change((account, before, after): (&str, u64, u64)) -> String {
    format!("{account}: {} -> {} yuan", yuan(before), yuan(after))
}

/// Records the outcome in the journal. A failure is only a warning, because the books are already written.
async fn tell(money: &Money, connected: &Connected, step: MoneyStep) {
    if let Err(failure) = money.announce(connected, step, "").await {
        eprintln!("hongbao: warning: cannot record the outcome in the journal: {failure}");
    }
}

fn show(report: &Report, user_ids: &UserIds, credited_now: Option<u64>) -> String {
    let line = |batch: String, sponsor: &str, fen: [u64; 5]| {
        let [budget, credited, pending, refunded, unissued] = fen.map(yuan);
        [batch, sponsor.to_owned(), budget, credited, pending, refunded, unissued]
    };
    let batches = report.batches.iter().map(|it| {
        let fen = [it.budget_fen, it.credited.fen, it.pending.fen, it.refunded_fen, it.unissued_fen];
        line(it.batch.to_string(), &it.sponsor, fen)
    });
    let totals = &report.totals;
    let credited = totals.credited_fen;
    let pending = totals.pending_fen;
    let all = [totals.budget_fen, credited, pending, totals.refunded_fen, totals.unissued_fen];
    let head = ["batch", "sponsor", "budget", "credited", "pending", "refunded", "unissued"];
    let rows = table(&head, batches.chain([line("all".to_owned(), "", all)]));
    let Report { event, scheme, build, .. } = report;
    let mut text =
        format!("event {event}, scheme {scheme}, build {build}\n{rows}\n{} mismatches", totals.mismatches);
    text.extend(report.findings.iter().map(|finding| format!("\n  {}", describe(finding, user_ids))));
    if let Some(Accepted { kinds, reason }) = &report.accepted {
        text.push_str(&format!("\naccepted: {} ({reason})", kinds.join(", ")));
    }
    if let Some(credited) = credited_now {
        text.push_str(&format!("\n{} pending packets credited", grouped(credited)));
        if 0 < totals.pending {
            let why =
                "they were opened after the check, or their journal has not arrived yet: repeat the command";
            text.push_str(&format!("; {} are left: {why}", grouped(totals.pending)));
        }
    }
    if 0 < report.skipped.count {
        let count = grouped(report.skipped.count);
        let fen = yuan(report.skipped.fen);
        let what = "packets that nodes have claimed but not issued";
        text.push_str(&format!("\n{what}: {count}, worth {fen} yuan"));
    }
    text
}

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
    /// First run `deploy close` and wait until its grace period is over. Then run `reconcile run --credit`.
    Run {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        why: Why,
    },
    /// Show how much of each sponsor's money was credited and refunded
    Show {
        #[command(flatten)]
        target: Target,
        /// Build directory or build id. With the directory, the sponsors' accounts are shown too [default:
        /// the active event's build]
        #[arg(long)]
        build: Option<PathBuf>,
    },
}

/// Runs `refund`. Exits with 7 if it is too early for a refund.
pub async fn refund(command: RefundCommand, format: Format) -> Result<()> {
    let (place, consent, why) = match command {
        RefundCommand::Run { place, consent, why } => (place, consent, why),
        RefundCommand::Show { target, build } => {
            let statement = SponsorStatement::read(&target, build.as_deref()).await?;
            return print(format, &statement.to_json(), |_| statement.to_table());
        }
    };
    let (connected, build) = place.open()?;
    let money = Money::connect(&connected, &build).await?;
    let connected = why.give(connected);
    let event = money.active_event().await?;
    check_refund_is_due(&event, connected.event().await?.now_ms)?;
    let was_refunded = money.is_refunded().await?;
    let preview = async {
        if was_refunded {
            return Ok(format!("event {} is already refunded; nothing will change", event.event));
        }
        let Outlook { fen, packets, batches } = money.outlook().await?;
        Ok(format!(
            "{} yuan of {} packets go back to the sponsors of {} orders; event {} is {} and ends for good",
            yuan(fen.get()),
            grouped(packets),
            grouped(batches),
            event.event,
            event.state.name()
        ))
    };
    consent.check(&event.event, Some(&build.manifest.event), preview).await?;
    let refunded = money.refund(&connected).await;
    let statement = money.statement().await;
    // Before the event has ended no money moves.
    if refunded.is_ok() || !money.active_event().await.is_ok_and(|event| event.state != EventState::Ended) {
        let changes = refunded.iter().zip(&statement).map(|(now, statement)| {
            let after = statement.total.refunded.fen.get();
            let before = if was_refunded { after } else { after.saturating_sub(*now) };
            change(("refunded", before, after))
        });
        tell(&money, &connected, MoneyStep::Refunded(End::of(&refunded, changes.collect()))).await;
    }
    let refunded_fen = refunded?;
    let statement = SponsorStatement::with_accounts(statement?, &build.manifest);
    let mut refund = statement.to_json();
    refund["refunded_fen"] = json!(refunded_fen);
    refund["already_refunded"] = json!(was_refunded);
    let total = yuan(refunded_fen);
    let summary = match was_refunded {
        true => format!("nothing changed: an earlier command already refunded these {total} yuan"),
        false => format!("{total} yuan refunded"),
    };
    print(format, &refund, |_| format!("{}\n{summary}", statement.to_table()))
}

#[cfg(test)]
mod tests {
    use payment::reconcile::report::Outstanding;

    use super::*;

    fn report(mismatches: &[(&'static str, u64)], complete: bool) -> Report {
        let mismatches = mismatches.iter().copied().collect();
        Report { event: "e".to_owned(), complete, mismatches, ..Report::default() }
    }

    #[test]
    fn a_report_is_what_finance_signed_or_refused() {
        let dir = tempfile::tempdir().expect("tempdir");
        let file = dir.path().join("report.json");
        let key_file = dir.path().join("sign.pub");
        let key = SigningKey::from_bytes([7; 32]);
        key.verifying_key().publish(&key_file).expect("published");
        let (bytes, signature) = report::sign(&report(&[], true), &key);
        std::fs::write(signature_path(&file), format!("{signature}\n")).expect("written");
        std::fs::write(&file, &bytes).expect("written");
        assert_eq!(verified(&file, &key_file).expect("as signed")["event"], "e");
        std::fs::write(&file, &bytes[1..]).expect("altered");
        assert_eq!(verified(&file, &key_file).expect_err("altered").kind, ErrorKind::Unverified);
    }

    #[test]
    fn a_report_is_credited_by_only_when_everything_open_in_it_was_accepted() {
        let check = |report: Report, accepted: &[&str], expected: Option<(ErrorKind, &str)>| {
            let accepted: Vec<String> = accepted.iter().map(ToString::to_string).collect();
            match (objection(&report, &accepted), expected) {
                (None, None) => {}
                (Some(failure), Some((kind, words))) => {
                    assert!(failure.kind == kind, "{failure}");
                    assert!(failure.message.contains(words), "{failure}");
                }
                (found, expected) => panic!("{found:?} instead of {expected:?}"),
            }
        };
        check(report(&[], true), &[], None);
        check(report(&[], false), &[], Some((ErrorKind::Unavailable, "not complete")));
        check(report(&[], false), &["incomplete"], None);
        let outstanding = Outstanding { dead: 2, ..Outstanding::default() };
        let dead = Report { outstanding, ..report(&[], false) };
        check(dead, &[], Some((ErrorKind::Unavailable, "queue redrive")));
        let lost = || Report { missing_journals: vec!["b1 (start 2)".to_owned()], ..report(&[], true) };
        check(lost(), &[], Some((ErrorKind::Unavailable, "b1 (start 2)")));
        check(lost(), &["incomplete"], None);
        check(lost(), &["unjournalled"], Some((ErrorKind::Unavailable, "b1 (start 2)")));
        let mut killed = report(&[], true);
        killed.unjournalled.count = 3;
        killed.unjournalled.fen = 120;
        check(killed.clone(), &[], Some((ErrorKind::Unavailable, "3 packets of 1.20 yuan")));
        check(killed.clone(), &["unjournalled"], None);
        check(killed, &["incomplete"], None);
        let both = [("over_limit", 2_000), ("row", 1)];
        check(report(&both, true), &[], Some((ErrorKind::Unverified, "over_limit 2,000, row 1")));
        check(report(&both, true), &["over_limit"], Some((ErrorKind::Unverified, "accepted: row 1")));
        check(report(&both, true), &["incomplete"], Some((ErrorKind::Unverified, "over_limit")));
        check(report(&both, true), &["over_limit", "row"], None);
        check(report(&both, false), &["over_limit", "row"], Some((ErrorKind::Unavailable, "not complete")));
    }
}

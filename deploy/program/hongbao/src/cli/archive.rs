//! `hongbao event archive`, `event verify` and `event delete`: keeps a past event in one signed file, and
//! frees the cluster of it (docs/event/archive.md).

use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::money::deletion::{self, DAILY_LIMIT, Progress, UNRELEASED};
use admin::money::deletion::{BALANCE, RETURNS};
use admin::text::event_title;
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use payment::archive::Archive;
use payment::archive::balances::Balances;
use payment::deletion::Totals;
use payment::reconcile::FindingKind;
use serde_json::{Value, json};
use shell::options::Why;
use shell::output::{Format, print};
use shell::place::Place;
use shell::progress::{self, Meter};
use ticket::id::BuildId;
use ticket::money::yuan;
use ticket::sign::VerifyingKey;
use treasurer::archive;
use treasurer::deletion::CheckedDeletion;
use treasurer::money::Money;
use world::NodeId;
use world::disk::RealDisk;
use world::poll::Poll;
use world::text::{grouped, printable};

use super::dry_run;
use super::event::{Consent, duration};

/// Default time to wait for the nodes to free their disks.
const FREED_WITHIN: Duration = Duration::from_secs(600);

#[derive(Debug, Subcommand)]
pub enum ArchiveCommand {
    /// Write a refunded event's books, records and journals to one signed file
    ///
    /// `reconcile run`, `refund show` and `export` read it with --archive, without a cluster. They also need the
    /// build directory, so keep both.
    Archive {
        #[command(flatten)]
        place: Place,
        /// File to write. It may replace only an archive of the same event
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Check that an archive was signed by finance and is unaltered, and show its id and totals
    Verify {
        /// File that `event archive` wrote
        file: PathBuf,
        /// Finance's public key: keys/sign.pub in the build directory
        #[arg(long)]
        key: PathBuf,
    },
    /// Delete an archived event from every node, for good
    ///
    /// The event must be refunded and owe nothing, no payment may still come back, and its archive must be
    /// current. Nodes that are down delete their part when they return.
    /// Repeat the command to see how far the nodes have come.
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    place: Place,
    /// File that `event archive` wrote
    #[arg(long, value_name = "FILE")]
    archive: PathBuf,
    /// Delete despite findings of this kind, `unreleased` credits, users' `daily_limit`, sponsors' `balance`, or
    /// possible `returns`. The approval names them
    #[arg(long, value_name = "KIND", requires = "reason", value_parser = kinds(), hide_possible_values = true)]
    accept: Vec<String>,
    /// Check every condition, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Time to wait for the nodes to free their disks. They continue without this command. Without a duration,
    /// also wait for a second treasurer's approval [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Option<Duration>>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    why: Why,
}

fn kinds() -> PossibleValuesParser {
    let findings = FindingKind::ALL.map(FindingKind::name);
    PossibleValuesParser::new(findings.into_iter().chain([UNRELEASED, DAILY_LIMIT, BALANCE, RETURNS]))
}

/// Runs the commands. Exits with 4 if an archive is outdated, 7 if it is too early, and 8 if an archive was
/// altered.
pub async fn run(command: ArchiveCommand, format: Format) -> Result<()> {
    match command {
        ArchiveCommand::Archive { place, out, dry_run } => write(&place, &out, dry_run, format).await,
        ArchiveCommand::Verify { file, key } => {
            let key = VerifyingKey::load(&RealDisk, &key).context(ErrorKind::Invalid, "reading the key")?;
            show(&archive::verify(&RealDisk, &file, &key)?, &file, format).await
        }
        ArchiveCommand::Delete(args) => delete(args, format).await,
    }
}

async fn write(place: &Place, out: &Path, dry_run: bool, format: Format) -> Result<()> {
    let (connected, build) = place.open()?;
    let money = Money::connect(&connected, &build).await?.with_progress(progress::of_reconcile());
    let kv = &*money.sources().kv;
    deletion::check_kept(kv, build.manifest.build).await?;
    if dry_run {
        archive::check_write(&money, out).await?;
        return dry_run::report_file(format, out, &format!("the archive of event {}", build.title()));
    }
    let written = archive::write(&money, &connected, out).await?;
    let unpaid = Balances::read(&*written, build.manifest.build).await?.unpaid();
    if !unpaid.is_zero() {
        let unpaid = yuan(unpaid.get());
        eprintln!("hongbao: warning: {unpaid} yuan are still to be paid; archive the event again afterwards");
    }
    show(&written, out, format).await
}

fn describe(archive: &Archive, file: &Path) -> Value {
    let summary = archive.summary();
    json!({
        "file": file.display().to_string(),
        "archive": archive.signed().id(),
        "event": summary.event,
        "build": summary.build,
        "archived_ms": summary.archived_ms,
        "totals": summary.totals,
        "findings": summary.findings,
    })
}

pub(super) fn totals(Totals { funded, credited, refunded, paid, lapsed, packets }: Totals) -> String {
    let [funded, credited, refunded, paid, lapsed] =
        [funded, credited, refunded, paid, lapsed].map(|fen| yuan(fen.get()));
    format!(
        "{funded} yuan funded, {credited} credited in {} packets ({paid} paid, {lapsed} lapsed), {refunded} refunded",
        grouped(packets)
    )
}

async fn show(archive: &Archive, file: &Path, format: Format) -> Result<()> {
    let summary = archive.summary();
    // An event that version 0.1.0 replaced has left no record, and is shown in UTC.
    let record = access::records::event(archive).await?;
    let (name, timezone) = record.map(|found| (found.record.name, found.record.timezone)).unwrap_or_default();
    let archived = format.time(summary.archived_ms, &timezone);
    print(format, &describe(archive, file), |_| {
        let event = event_title(&summary.event, &name);
        let findings = if summary.findings.is_empty() {
            "it reconciled without findings".to_owned()
        } else {
            format!("findings of reconcile: {}", summary.findings.join(", "))
        };
        let lines = [
            format!("{}: signed and unaltered, archive {}", file.display(), archive.signed().id()),
            format!("event {event}, build {}, as of {archived}", summary.build),
            totals(summary.totals),
            findings,
        ];
        lines.join("\n")
    })
}

async fn delete(args: DeleteArgs, format: Format) -> Result<()> {
    if args.wait == Some(None) {
        shell::approval::always_wait();
    }
    let (connected, directory) = args.place.open()?;
    let connected = args.why.give(connected);
    let build = directory.manifest.build;
    let event = &directory.manifest.event;
    let title = directory.title();
    let archive = archive::open(&directory, &args.archive)?;
    let money = Money::connect(&connected, &directory).await?;
    let mut outcome = describe(&archive, &args.archive);
    outcome["dry_run"] = json!(args.dry_run);
    outcome["changed"] = json!(false);
    if let Some(deleted) = payment::deletion::read(&*money.sources().kv, build).await? {
        let approved = deleted.record.archive;
        if approved != archive.signed().id() {
            eprintln!("hongbao: warning: the event was deleted with another file; keep archive {approved}");
        }
    } else {
        eprintln!("hongbao: comparing the archive with the cluster");
        let accept = args.accept.into_iter().collect();
        let deletion = CheckedDeletion::new(&money, &connected, &archive, accept).await?;
        let preview = format!(
            "event {title}: {}\nEvery node would delete its files, keys, rows, purses and users' names for good. \
             The backup store would follow within eight days. Only {} and the build directory would remain",
            totals(archive.summary().totals),
            args.archive.display()
        );
        if args.dry_run {
            return print(format, &outcome, |_| preview.clone());
        }
        args.consent.check(event, Some(event), async { Ok(preview) }).await?;
        outcome["changed"] = json!(deletion.send(&connected).await?.changed);
    }
    let progress = await_nodes(&connected, build, args.wait.flatten().unwrap_or(FREED_WITHIN)).await;
    outcome["nodes"] = json!(progress);
    // A restore from an older snapshot would bring it back.
    if let Err(error) = super::backup::save_events(&connected).await {
        eprintln!("hongbao: warning: run `hongbao backup save` later: {error}");
    }
    print(format, &outcome, |_| {
        format!("event {title} is deleted{}\n{}", nodes_lines(&progress), store_line(&connected, build))
    })?;
    if progress.is_done() {
        return Ok(());
    }
    let message = "the nodes are still freeing their disks: repeat the command to see their progress";
    Err(OpError::new(ErrorKind::Unavailable, message))
}

/// Says when the backup store forgets a deleted event, and what it cannot delete.
fn store_line(connected: &Connected, build: BuildId) -> String {
    let line = "The treasury deletes it from the backup store once no snapshot has it, within eight days.";
    match connected.cluster.backup.as_ref().filter(|backup| backup.endpoint.is_some()) {
        Some(backup) => format!(
            "{line} If the bucket has versioning, then delete the old versions below {}: log/{build}*, blobs/{build}*, \
             blobs/snapshot-* and blobs/desk-*.",
            backup.url
        ),
        None => line.to_owned(),
    }
}

async fn await_nodes(connected: &Connected, build: BuildId, patience: Duration) -> Progress {
    let mut poll = Poll::within(patience);
    let meter = Meter::lines();
    loop {
        let progress = Progress::read(connected, build).await;
        if progress.is_done() || !poll.again().await {
            return progress;
        }
        meter.show(|| format!("waiting for the nodes{}", nodes_lines(&progress)));
    }
}

/// Returns a line for each kind of node, and each problem. Every line begins with a line break.
fn nodes_lines(Progress { freed, working, absent, problems }: &Progress) -> String {
    let kinds = [
        ("disk freed", freed),
        ("still at work", working),
        ("not serving; they free their disks when they return", absent),
    ];
    let line = |(label, nodes): (&str, &Vec<NodeId>)| {
        let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        (!names.is_empty()).then(|| format!("\n{label}: {}", names.join(", ")))
    };
    let problems = problems.iter().map(|problem| format!("\n  {}", printable(problem)));
    kinds.into_iter().filter_map(line).chain(problems).collect()
}

//! `hongbao backup restore` and `backup rehearse`: their options, and the account with which they end.
//!
//! Not here: the procedure (`treasury::restore`).

use std::path::PathBuf;

use admin::config::Cluster;
use admin::error::{ErrorKind, OpError, Result};
use admin::text::event_title;
use clap::Args;
use payment::payout::mandate::Pause;
use serde_json::json;
use shell::hint::quoted;
use shell::output::{Format, confirm, print};
use ticket::control::EventState;
use treasury::restore::{Purpose, Restore, Restored, RestoredEvent};
use world::text::printable;

use super::source::{BucketArgs, StoreArgs};
use crate::cli::{catch_up, dry_run};

#[derive(Debug, Args)]
pub(in crate::cli) struct RestoreArgs {
    /// URL of the store. A bucket's keys come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long, value_name = "URL")]
    from: String,
    /// File with the recovery key
    #[arg(long, value_name = "FILE")]
    recovery_key: PathBuf,
    /// Directory for the new cluster. It must be empty or not exist
    #[arg(long)]
    dir: PathBuf,
    /// Number of the snapshot to begin with [default: the newest that is intact]
    #[arg(long, value_name = "NUMBER")]
    snapshot: Option<u64>,
    #[command(flatten)]
    bucket: BucketArgs,
    /// Restore although the old cluster still has a quorum, and stop that one for good
    #[arg(long)]
    force: bool,
    /// Read and verify the store, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct RehearseArgs {
    #[command(flatten)]
    store: StoreArgs,
}

/// Returns an unused path for files that this command deletes again.
pub(super) fn scratch_dir() -> PathBuf {
    let random = world::rng::random_hex(8).unwrap_or_default();
    std::env::temp_dir().join(format!("hongbao-{random}"))
}

fn tell(step: &str) {
    eprintln!("==> {step}");
}

/// Runs a procedure until Ctrl-C, which deletes its unfinished directory: that has keys.
async fn interruptible<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        done = work => done,
        Ok(()) = tokio::signal::ctrl_c() => Err(OpError::new(ErrorKind::Other, "interrupted; repeat the command")),
    }
}

/// Runs `backup restore`. Exits with 4 if the directory is not empty, 7 if the old cluster runs, and 8 without a whole
/// snapshot. If an event cannot catch up, the directory is made, and the code is that of the event's failure.
pub(super) async fn restore(args: RestoreArgs, format: Format) -> Result<()> {
    let source = args.bucket.source(&args.from, &args.recovery_key)?;
    let url = source.backup.url.clone();
    tell("reading and verifying the backup store");
    let dir = if args.dry_run { scratch_dir() } else { args.dir.clone() };
    let mut restore = interruptible(Box::pin(Restore::prepare(source, &dir, args.snapshot))).await?;
    restore.losses().iter().for_each(|loss| eprintln!("hongbao: warning: the store is damaged: {loss}"));
    let running = interruptible(Box::pin(restore.find_predecessor())).await?;
    let mut running = running.map(str::to_owned);
    // This machine may have no route to the nodes. A dry run writes nothing to the store.
    if running.is_none() && !args.force && !args.dry_run {
        running = interruptible(Box::pin(restore.call_predecessor())).await?;
    }
    running.map_or(Ok(()), |cluster| check_forced(&cluster, &args))?;
    let cluster = restore.cluster()?;
    let snapshot = restore.snapshot();
    let plan = format!(
        "make a cluster in {} from snapshot {} of {} and the log since, and take {url} over from cluster {}",
        args.dir.display(),
        snapshot.number,
        format.time(snapshot.saved_ms, ""),
        restore.owner().unwrap_or_default()
    );
    if args.dry_run {
        let shown = json!({ "dir": args.dir, "snapshot": snapshot.number, "saved_ms": snapshot.saved_ms, "losses": restore.losses() });
        return dry_run::report(format, shown, &format!("would {plan}"));
    }
    if !args.yes {
        eprintln!("This will {plan}.\nThat cluster then issues and releases nothing, for good.");
        confirm(&format!("cluster's name ({})", cluster.name), &cluster.name)?;
    }
    // The embedded wallet was in the lost directory, and begins empty in the new one.
    let asks_back_end = !devcluster::dev::wallet::is_embedded(&cluster);
    let mut restored = interruptible(Box::pin(restore.run(Purpose::Restore, asks_back_end, &tell))).await?;
    if !asks_back_end {
        let warning = "the dev wallet was lost too, so the new one gets each payment that the snapshot lacks";
        restored.warnings.push(warning.to_owned());
    }
    let mut next = format!("Next:\n  {}", next_steps(&restored, &cluster).join("\n  "));
    if let Some(from_ms) = restored.issues_from_ms {
        next += &format!(
            "\nIt issues no packets before {}, because the old cluster may still do so.",
            format.time(from_ms, "")
        );
    }
    let head = format!(
        "{} holds cluster {}, which owns the backup store now.",
        args.dir.display(),
        restored.cluster_id
    );
    report(restored, &head, &next, format)
}

/// Refuses to replace a cluster that still runs, unless the person insists or only tries the command.
fn check_forced(cluster: &str, args: &RestoreArgs) -> Result<()> {
    let running = format!("cluster {cluster} still has a quorum");
    if args.force {
        eprintln!("hongbao: warning: {running}, and will be stopped for good");
        return Ok(());
    }
    let message = format!(
        "{running}, and a restore would stop it for good. To try the backup, run `hongbao backup rehearse`. To replace \
         that cluster, add --force"
    );
    if args.dry_run {
        eprintln!("hongbao: warning: {message}");
        return Ok(());
    }
    Err(OpError::new(ErrorKind::Refused, message))
}

/// Runs `backup rehearse`. Exits with 8 if the store is not whole, or the restored books have a finding.
pub(super) async fn rehearse(args: RehearseArgs, format: Format) -> Result<()> {
    let source = args.store.source()?;
    let work = async {
        tell("reading and verifying the backup store");
        let restore = Restore::prepare(source, &scratch_dir(), None).await?;
        restore.run(Purpose::Rehearsal, false, &tell).await
    };
    let mut restored = interruptible(Box::pin(work)).await?;
    restored.events.iter_mut().for_each(|event| event.dir = None);
    let head = format!("The rehearsal has restored snapshot {} and the log since.", restored.snapshot);
    let end = "The back end was not asked, so later payments count as owed. The cluster was not touched, and the copy is deleted.";
    let losses = restored.losses.join("\n");
    let reported = report(restored, &head, end, format);
    ErrorKind::Unverified.unless(losses.is_empty(), || {
        format!("the backup store is damaged; see `hongbao backup list`:\n{losses}")
    })?;
    reported
}

/// Prints the account, and fails with the first event that has failed.
fn report(restored: Restored, head: &str, end: &str, format: Format) -> Result<()> {
    for warning in &restored.warnings {
        eprintln!("hongbao: warning: {warning}");
    }
    let mut shown = json!(restored);
    for (event, shown) in restored.events.iter().zip(shown["events"].as_array_mut().into_iter().flatten()) {
        event.user_ids.add_to(shown);
    }
    print(format, &shown, |_| {
        let events = restored.events.iter().map(describe);
        Vec::from_iter([head.to_owned()].into_iter().chain(events).chain([end.to_owned()])).join("\n\n")
    })?;
    let mut failures = restored.events.into_iter().filter_map(|event| Some((event.event, event.failure?)));
    failures.next().map_or(Ok(()), |(event, failure)| Err(failure.prefixed(format!("event {event}"))))
}

fn describe(event: &RestoredEvent) -> String {
    let title = event_title(&event.event, &event.name);
    let mut lines = Vec::new();
    if let Some(account) = &event.account {
        if account.restored.is_none() {
            lines.push(format!("Event {title} began after the snapshot, so nothing of it can be booked."));
        }
        lines.push(catch_up::summary(account, &event.user_ids, &title, &event.timezone));
    }
    match &event.failure {
        Some(failure) => lines.push(format!("Event {title} has a problem: {}", printable(&failure.message))),
        None if event.account.is_none() => {
            lines.push(format!("Event {title} is over, and nothing of it was booked again."))
        }
        None if event.is_reconciled => lines.push("Its books reconcile with 0 mismatches.".to_owned()),
        None => {}
    }
    lines.extend(event.dir.iter().map(|dir| format!("Its build directory is {}.", dir.display())));
    lines.join("\n")
}

fn next_steps(restored: &Restored, cluster: &Cluster) -> Vec<String> {
    let dir = quoted(&restored.dir);
    let mut steps = match cluster.is_dev() {
        true => vec![format!("Start it: `hongbao dev up --dir {dir}`")],
        false if cluster.install.is_some() => vec![
            format!("Name the new machines in cluster.toml, and bring them up: `hongbao cluster apply --dir {dir}`"),
            "Give each treasurer the new cluster.toml.".to_owned(),
        ],
        false => vec![
            format!("Issue certificates for the new machines: `hongbao tls issue --dir {dir}`"),
            format!("Pack the nodes, their data and the treasury: `hongbao cluster bundle --dir {dir}`"),
            "Unpack those files on their machines as that command says, and start the nodes and the treasury.".to_owned(),
            "Give each treasurer the new cluster.toml.".to_owned(),
        ],
    };
    if !cluster.is_dev() && cluster.nodes.iter().any(|node| !cluster.is_storage_node(node.id)) {
        let fewer = "If an added node has no machine any more, delete its [[node]] and its entry in site.nodes from cluster.toml.";
        steps.insert(0, fewer.to_owned());
    }
    if let Some(office) = cluster.treasury_office().filter(|office| !office.is_local) {
        steps.push(format!(
            "Point {} at the new treasury, and keep that name: the passkeys work only there.",
            office.host()
        ));
    }
    for event in &restored.events {
        let Some(build) = event.dir.as_deref().map(quoted) else { continue };
        let account = event.account.as_ref();
        if event.failure.is_some() {
            steps.push(format!(
                "Catch event {} up: `hongbao money catch-up --dir {dir} --build {build}`",
                event.event
            ));
        }
        steps.extend(
            account
                .and_then(|it| it.plan_doubt.as_ref())
                .map(|doubt| format!("Later slots do not run: {doubt}")),
        );
        steps.extend(account.into_iter().flat_map(catch_up::open_questions));
        if let Some(pause) = &event.paused {
            let resume = format!("`hongbao payout resume --dir {dir} --build {build}`");
            steps.push(match pause.by.as_str() {
                Pause::BY_RESTORE => format!("Let its payouts go on: {resume}"),
                by => format!(
                    "{} had paused its payouts, because: {}. Only once that is settled: {resume}",
                    printable(by),
                    printable(&pause.reason)
                ),
            });
        }
        if account.is_some_and(|account| account.restored.is_some()) {
            steps.push(format!(
                "Before an export or a refund, check it against the bank's statement: `hongbao money check --dir {dir} --build {build}`"
            ));
        }
        match event.state {
            Some(EventState::Paused) => {
                steps.push(format!("Let its later slots run: `hongbao resume --dir {dir} --build {build}`"))
            }
            Some(EventState::Closed) => {
                steps.push(format!(
                    "Finish it, which repeats no payment: `hongbao event finish --dir {dir} --build {build} --out closing`"
                ));
            }
            _ => {}
        }
    }
    steps
}

//! `hongbao money snapshot save|verify|restore`: saves all groups of a running cluster in one file, and
//! creates a new cluster from it (docs/operating/snapshots.md).
//!
//! Invariants: those of `snapshot.rs` hold. Also, a restored event issues nothing until somebody resumes it.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use admin::backup::Store;
use admin::backup::controls::Controls;
use admin::config::Cluster;
use admin::error::Result;
use clap::Subcommand;
use node::cluster::layout::Layout;
use node::cluster::snapshot::{self, Contents, NewDisk};
use serde_json::json;
use shell::options::Target;
use shell::output::{Format, print, table};
use shell::progress::Meter;
use world::clock::SystemClock;
use world::subject::PersonRole;
use world::text::grouped;
use world::{Clock, ZoneId};

use super::dry_run;
use super::snapshot::{Made, NewCluster, START, failed, length, receive};

#[derive(Debug, Subcommand)]
pub(super) enum MoneyCommand {
    /// Save all of a cluster's data in one file, or create a new cluster from such a file
    #[command(subcommand)]
    Snapshot(MoneySnapshotCommand),
    /// After a restore, book what was amended, released and paid since the snapshot, and list what is lost
    ///
    /// The event and its payouts cannot resume before this. Run it for each event, with its newest build
    /// directory. It sends no money, and is safe to repeat.
    CatchUp(super::catch_up::CatchUpArgs),
}

#[derive(Debug, Subcommand)]
pub(super) enum MoneySnapshotCommand {
    /// Save the books, queue, claims, journals, event and etcd keys, without stopping the event
    Save {
        /// File to write or replace
        file: PathBuf,
        #[command(flatten)]
        target: Target,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Check a snapshot, and show what it holds
    Verify {
        /// Snapshot file
        file: PathBuf,
    },
    /// Create the data directories of a new three-zone cluster from a snapshot
    ///
    /// Use it only if the old cluster is gone for good, or to inspect a copy.
    Restore {
        /// File that `money snapshot save` wrote
        file: PathBuf,
        #[command(flatten)]
        new: NewCluster,
    },
}

/// Runs `money snapshot`. Exits with 3 if the file is missing, 4 if the directory is not empty, 6 if no node
/// can provide a snapshot, and 8 if the file was altered or truncated.
pub(super) async fn run(command: MoneyCommand, format: Format) -> Result<()> {
    let command = match command {
        MoneyCommand::Snapshot(command) => command,
        MoneyCommand::CatchUp(args) => return Box::pin(super::catch_up::run(args, format)).await,
    };
    let (file, contents) = match command {
        MoneySnapshotCommand::Save { file, target, dry_run: true } => {
            node::dry_run::check_role(&target.connect()?, PersonRole::Operator).await?;
            return dry_run::report_file(format, &file, "a snapshot of the cluster");
        }
        MoneySnapshotCommand::Save { file, target, dry_run: false } => {
            let connected = target.connect()?;
            let contents =
                snapshot::save(&connected, |pieces| receive(&file, pieces, snapshot::verify)).await?;
            (file, contents)
        }
        MoneySnapshotCommand::Verify { file } => {
            let contents = verify(&file)?;
            (file, contents)
        }
        MoneySnapshotCommand::Restore { file, new } => return restore(&file, &new, format).await,
    };
    let bytes = length(&file)?;
    let mut found = json!(contents);
    found["file"] = json!(file.display().to_string());
    found["bytes"] = json!(bytes);
    print(format, &found, |_| {
        let groups = contents.groups.iter().map(|(group, pairs)| [group.clone(), grouped(*pairs)]);
        let rows = table(&["group", "keys stored"], groups);
        let saved = format.time(contents.saved_ms, "");
        let bytes = grouped(bytes);
        let chunks = grouped(contents.journal_chunks);
        format!(
            "{rows}\n{}: as of {saved}, {chunks} journal chunks, {bytes} bytes, digests verified",
            file.display()
        )
    })
}

/// A file that shows how much of it was read.
struct MeteredFile {
    file: File,
    bytes: u64,
    doing: String,
    meter: Meter,
}

impl MeteredFile {
    fn open(path: &Path, doing: String) -> Result<BufReader<MeteredFile>> {
        let bytes = length(path)?;
        let file = File::open(path).map_err(|error| failed(path, &error))?;
        Ok(BufReader::new(MeteredFile { file, bytes, doing, meter: Meter::bar(Some(bytes)) }))
    }
}

impl Read for MeteredFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        let line = |done: u64| format!("{}: {} of {} bytes", self.doing, grouped(done), grouped(self.bytes));
        self.meter.advance(count as u64, line);
        Ok(count)
    }
}

fn verify(file: &Path) -> Result<Contents> {
    let mut source = MeteredFile::open(file, "verifying".to_owned())?;
    snapshot::verify(&mut source).map_err(|error| failed(file, &error))
}

/// Reads the revocations and holds that the old cluster's backup store has logged, if it has a store.
async fn logged_controls(new: &NewCluster) -> Result<Option<Controls>> {
    let Some(old) = new.cluster.as_deref().map(Cluster::load).transpose()? else { return Ok(None) };
    let Some(backup) = &old.backup else { return Ok(None) };
    let store = Store::open(&old, backup)?;
    store.refresh().await?;
    Controls::logged(&store).map(Some)
}

async fn restore(file: &Path, new: &NewCluster, format: Format) -> Result<()> {
    let contents = verify(file)?;
    if new.dry_run {
        let state = format!("as of {}", format.time(contents.saved_ms, ""));
        return new.try_make(json!(contents), &state, format);
    }
    let now = SystemClock::new().now();
    let controls = logged_controls(new).await?;
    let shape = |cluster: &mut Cluster| {
        let configured = Layout::of(cluster);
        cluster.kv.data_groups = contents.data_groups;
        cluster.queue.partitions = contents.partitions;
        let saved = Layout::of(cluster);
        if new.cluster.is_some() && configured != saved {
            eprintln!(
                "hongbao: the file given with --cluster has {}, but the snapshot was written with {}. The new \
                 cluster.toml has the snapshot's values, because a node refuses to start with others",
                configured.unlike(saved),
                saved.unlike(configured)
            );
        }
    };
    let fill = async |cluster: &Cluster, disks: &[NewDisk], zone: ZoneId| {
        let doing = format!("restoring zone {zone}");
        let source = MeteredFile::open(file, doing.clone())?;
        let restored = snapshot::restore_with(source, cluster, (disks, zone), now, controls.as_ref()).await;
        restored.map_err(|error| failed(file, &error).prefixed(doing))?;
        eprintln!("restored zone {zone}");
        Ok(())
    };
    let Made { dir, cluster_id, disks } = new.make(shape, fill).await?;
    let mut restored = json!(contents);
    restored["dir"] = json!(dir);
    restored["cluster_id"] = json!(cluster_id);
    restored["disks"] = json!(disks);
    print(format, &restored, |_| {
        let saved = format.time(contents.saved_ms, "");
        format!(
            "{dir} holds cluster {cluster_id} as of {saved}.\n{START}.\nIts event is paused, and slots that have begun \
             issue nothing more. Repeat `hongbao deploy keys` and `deploy push`, then run \
             `hongbao money catch-up --build DIR` with the newest build directory"
        )
    })
}

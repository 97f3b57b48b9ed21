//! `hongbao money snapshot save|verify|restore`: saves all groups of a running cluster in one file, and
//! creates a new cluster from it (docs/operating/backup.md).
//!
//! Invariants: those of `snapshot.rs` hold. Also, a restored event issues nothing until somebody resumes it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use admin::clients;
use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::event::issues::Chunks;
use admin::money::snapshot::journalled_builds;
use bytes::Bytes;
use clap::Subcommand;
use node::cluster::layout::Layout;
use node::cluster::snapshot::{self, Contents, NewDisk};
use serde_json::json;
use shell::options::Target;
use shell::output::{Format, print, table};
use tokio::sync::mpsc;
use world::clock::SystemClock;
use world::text::grouped;
use world::{Clock, ZoneId};

use super::snapshot::{Made, NewCluster, PIECES_WAITING_MAX, START, failed, length, open, receive};

#[derive(Debug, Subcommand)]
pub(super) enum MoneyCommand {
    /// Save all of a cluster's data in one file, or create a new cluster from such a file
    #[command(subcommand)]
    Snapshot(MoneySnapshotCommand),
}

#[derive(Debug, Subcommand)]
pub(super) enum MoneySnapshotCommand {
    /// Save the books, queue, claims, journals, event and etcd keys, without stopping the event
    Save {
        /// File to write or replace
        file: PathBuf,
        #[command(flatten)]
        target: Target,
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
pub(super) async fn run(MoneyCommand::Snapshot(command): MoneyCommand, format: Format) -> Result<()> {
    let (file, contents) = match command {
        MoneySnapshotCommand::Save { file, target } => {
            let contents = save(&file, &target).await?;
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

fn verify(file: &Path) -> Result<Contents> {
    snapshot::verify(&mut open(file)?).map_err(|error| failed(file, &error))
}

async fn save(file: &Path, target: &Target) -> Result<Contents> {
    let connected = target.connect()?;
    let mut refusals = Vec::new();
    for (id, _) in connected.cluster.voters() {
        let (pieces, arriving) = mpsc::channel(PIECES_WAITING_MAX);
        let sent = async {
            connected.download(connected.cluster.node(id)?, "/v1/snapshot", pieces.clone()).await?;
            send_journals(&connected, pieces).await.map_err(OpError::of_read)
        };
        match tokio::join!(sent, receive(file, arriving, snapshot::verify)) {
            (Ok(()), received) => return received,
            (Err(error), _) if error.is_transient() => refusals.push(error.of(id).message),
            (Err(error), _) => return Err(error),
        }
    }
    Err(OpError::new(
        ErrorKind::Unavailable,
        format!("no node could provide a snapshot:\n{}", refusals.join("\n")),
    ))
}

/// Sends the journals of issue of the active event and of every event that has not ended, as far as the nodes
/// that answer have them.
async fn send_journals(connected: &Connected, pieces: mpsc::Sender<Bytes>) -> Result<()> {
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    for build in journalled_builds(&kv).await? {
        let mut chunks = Chunks::list(connected, &kv, build, BTreeSet::new()).await?;
        while let Some((name, bytes)) = chunks.fetch().await
            && pieces.send(snapshot::journal_part(Some((build, name, &bytes)))).await.is_ok()
        {}
    }
    // A receiver that has given up says why.
    let _ = pieces.send(snapshot::journal_part(None)).await;
    Ok(())
}

async fn restore(file: &Path, new: &NewCluster, format: Format) -> Result<()> {
    let contents = verify(file)?;
    let now = SystemClock::new().now();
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
        let restored = snapshot::restore(open(file)?, cluster, (disks, zone), now).await;
        restored.map_err(|error| failed(file, &error))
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
             issue nothing more. Repeat `hongbao deploy keys` and `deploy push`, check with `reconcile run`, then \
             run `resume`"
        )
    })
}

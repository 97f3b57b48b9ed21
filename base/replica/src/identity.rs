//! The identity of a disk, which detects a wiped, swapped, foreign or rolled-back data directory.
//!
//! ```text
//!   DIR/member.json   cluster, node, disk, starts, marked     whole, with a check (`world::checksummed`)
//!   log engine        mark: cluster, member, starts           durable
//!   state engine      mark: cluster, member, starts           durable
//! ```
//!
//! A disk gets its number when it is first used. The number is part of the node's Raft id
//! ([`crate::member_id`]). Every start increments a counter in all three places. An engine that was emptied,
//! swapped or restored from an older copy then no longer matches the file.
//!
//! Invariant: a node takes part in Raft only with the complete disk that holds its votes and entries.
//!
//! Not here: how peers treat a different disk (`network`). A whole data directory that was restored from a
//! backup is not detected. Never restore one; replace the member instead (docs/design/replication.md).

mod decide;
pub mod inspect;

use std::io;
use std::path::{Path, PathBuf};

use world::checksummed;
use world::disk::Disk;
use world::rng::EntropyError;
use world::{GroupId, NodeId};

use crate::codec::{self, pb};
use crate::engine::{Batch, Engine, EngineError, is_empty};
use crate::member_id::{DiskNo, MemberId};

use decide::{EngineMark, Kept};

pub const FILE_NAME: &str = "member.json";
pub const LOG_DIR: &str = "log-db";
pub const STATE_DIR: &str = "state-db";

pub const FORMAT: u32 = 2;
const CHECK_CONTEXT: &str = "hongbao 2026 disk identity";

/// The range of keys that belong to the host, not to a group.
pub(crate) const HOST_GROUP: GroupId = GroupId(u32::MAX);
/// Key of an engine's mark, a `pb::Mark`, in that range.
const MARK_KEY: &[u8] = b"\xff\xff\xff\xffmark";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: String,
    pub member: MemberId,
    pub starts: u64,
    /// Human-readable settings that all members must share. A member with `None` accepts any peer.
    pub settings: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{dir}: {reason}")]
    Misfit { dir: PathBuf, reason: String },
    #[error(
        "{path} is not a valid disk identity: {reason}. The owner of this log is unknown without it. Move \
         the data directory away, start the node, and run `hongbao kv member replace`"
    )]
    Damaged { path: PathBuf, reason: String },
    #[error("cannot read or write the disk's identity in {path}: {source}")]
    Disk { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Entropy(#[from] EntropyError),
}

/// Checks that `dir` and its two engines are this node's complete disk, and counts this start. An empty
/// directory becomes a new disk. After an error, the node must not take part in any group.
pub fn settle(
    disk: &dyn Disk,
    dir: &Path,
    cluster: &str,
    node: NodeId,
    log: &dyn Engine,
    state: &dyn Engine,
) -> Result<Identity, IdentityError> {
    let path = dir.join(FILE_NAME);
    let kept = load(disk, &path)?;
    decide::check(kept.as_ref(), &read_mark(log)?, &read_mark(state)?, cluster, node)
        .map_err(|reason| IdentityError::Misfit { dir: dir.to_owned(), reason })?;
    let mut kept = match kept {
        Some(kept) => kept,
        None => {
            let member = MemberId { node, disk: DiskNo::draw()? };
            tracing::info!(%member, cluster, dir = %dir.display(), "initializing a new disk");
            let cluster = cluster.to_owned();
            let disk = member.disk;
            Kept { format: FORMAT, cluster, node, disk, starts: 0, marked: 0 }
        }
    };
    if kept.marked < kept.starts {
        // The last start was interrupted between its marks. Finishing it keeps them at most one start apart.
        put_marks(&kept, log, state)?;
        kept.marked = kept.starts;
    }
    kept.starts += 1;
    publish(disk, &path, &kept)?;
    put_marks(&kept, log, state)?;
    kept.marked = kept.starts;
    publish(disk, &path, &kept)?;
    Ok(Identity { member: kept.member(), cluster: kept.cluster, starts: kept.starts, settings: None })
}

fn read_mark(engine: &dyn Engine) -> Result<EngineMark, EngineError> {
    Ok(match engine.get(MARK_KEY)? {
        Some(stored) => EngineMark::Marked(codec::load(stored)?),
        None if is_empty(engine, &[], &[])? => EngineMark::Empty,
        None => EngineMark::Unmarked,
    })
}

fn put_marks(kept: &Kept, log: &dyn Engine, state: &dyn Engine) -> Result<(), EngineError> {
    let mark =
        pb::Mark { cluster: kept.cluster.clone(), member: kept.member().raft_id(), starts: kept.starts };
    let batch = Batch::with(|batch| batch.put(MARK_KEY, codec::store(&mark)));
    log.write_durable(batch.clone())?;
    state.write_durable(batch)
}

fn load(disk: &dyn Disk, path: &Path) -> Result<Option<Kept>, IdentityError> {
    let bytes = match disk.read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(IdentityError::Disk { path: path.to_owned(), source }),
    };
    let damaged = |reason: String| IdentityError::Damaged { path: path.to_owned(), reason };
    let line = checksummed::open(CHECK_CONTEXT, &bytes).map_err(|error| damaged(error.to_string()))?;
    let kept: Kept = serde_json::from_slice(line).map_err(|error| damaged(error.to_string()))?;
    if kept.format != FORMAT {
        return Err(damaged(format!(
            "its format is {}, but this program reads format {FORMAT}",
            kept.format
        )));
    }
    if kept.starts == 0 || !(kept.starts - 1..=kept.starts).contains(&kept.marked) {
        return Err(damaged(format!(
            "its start counters are inconsistent: {} begun, {} completed",
            kept.starts, kept.marked
        )));
    }
    Ok(Some(kept))
}

fn publish(disk: &dyn Disk, path: &Path, kept: &Kept) -> Result<(), IdentityError> {
    let line = serde_json::to_vec(kept).expect("six plain fields are always valid JSON");
    let sealed = checksummed::seal(CHECK_CONTEXT, &line);
    disk.publish(path, &sealed).map_err(|source| IdentityError::Disk { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests;

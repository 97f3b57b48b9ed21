//! Decides whether the identity file and the marks of the two engines are the ones that this node wrote.
//! Pure.
//!
//! ```text
//!   a start:   file n, marked n-1  ->  log n  ->  state n  ->  file n, marked n
//! ```
//!
//! A crash between two of these steps leaves an engine one start behind, and the file records that.
//!
//! Invariant: the check accepts exactly the states that a crash during a start can leave.

use serde::{Deserialize, Serialize};
use world::NodeId;

use super::{FILE_NAME, LOG_DIR, STATE_DIR};
use crate::codec::pb;
use crate::engine::REPLACE;
use crate::member_id::{DiskNo, MemberId, shown};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Kept {
    pub(super) format: u32,
    pub(super) cluster: String,
    pub(super) node: NodeId,
    pub(super) disk: DiskNo,
    pub(super) starts: u64,
    /// The last start that is recorded in both engines.
    pub(super) marked: u64,
}

impl Kept {
    pub(super) fn member(&self) -> MemberId {
        MemberId { node: self.node, disk: self.disk }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum EngineMark {
    Empty,
    Unmarked,
    Marked(pb::Mark),
}

/// Checks that this node may start on this disk. The error describes the mismatch and the fix.
pub(super) fn check(
    kept: Option<&Kept>,
    log: &EngineMark,
    state: &EngineMark,
    cluster: &str,
    node: NodeId,
) -> Result<(), String> {
    let Some(kept) = kept else {
        if *log == EngineMark::Empty && *state == EngineMark::Empty {
            return Ok(());
        }
        return Err(format!(
            "the directory has a log or state but no {FILE_NAME} to identify it. Restore that file if you \
             have it. Otherwise: {REPLACE}"
        ));
    };
    if kept.cluster != cluster {
        return Err(format!(
            "this disk belongs to cluster {:?}, but this node serves cluster {cluster:?}. Correct data_dir \
             in cluster.toml, or mount the right disk there. If the cluster was restored from a snapshot, move \
             this data directory away and unpack the node's new bundle",
            kept.cluster
        ));
    }
    if kept.node != node {
        return Err(format!(
            "this is the disk of node {}, and this node is {node}. Mount the right disk, or correct \
             data_dir in cluster.toml",
            kept.node
        ));
    }
    check_engine(kept, LOG_DIR, log)?;
    check_engine(kept, STATE_DIR, state)
}

fn check_engine(kept: &Kept, engine: &str, marked: &EngineMark) -> Result<(), String> {
    let member = kept.member();
    let exchanged = |whose: String| {
        Err(format!(
            "{engine} {whose}, but {FILE_NAME} belongs to disk {member}. Restore the files of the same \
             disk. If they are lost: {REPLACE}"
        ))
    };
    let rolled_back = |part: &str, found: u64, expected: u64| {
        Err(format!(
            "{part} is an older copy: it is from start {found} of this disk, but the other files are from \
             start {expected}. Votes and entries that this node acknowledged may be missing. {REPLACE}"
        ))
    };
    match marked {
        // The very first start was cut off before it marked this engine.
        EngineMark::Empty if kept.marked == 0 => Ok(()),
        EngineMark::Empty => Err(format!(
            "{engine} of disk {member} is empty, although the disk was in use. The votes and entries that \
             it acknowledged are lost. {REPLACE}"
        )),
        EngineMark::Unmarked => exchanged("holds data of an unknown disk".to_owned()),
        EngineMark::Marked(mark) if mark.member != member.raft_id() || mark.cluster != kept.cluster => {
            exchanged(format!("belongs to disk {}", shown(mark.member)))
        }
        EngineMark::Marked(mark) if mark.starts > kept.starts => {
            rolled_back(FILE_NAME, kept.starts, mark.starts)
        }
        EngineMark::Marked(mark) if mark.starts < kept.marked => {
            rolled_back(engine, mark.starts, kept.marked)
        }
        EngineMark::Marked(_) => Ok(()),
    }
}

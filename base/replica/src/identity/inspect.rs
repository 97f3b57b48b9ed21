//! Reads the identity of a disk without counting a start, for commands that work on a stopped node.
//!
//! Invariant: nothing is written.

use std::path::Path;

use world::NodeId;
use world::disk::Disk;

use super::{FILE_NAME, IdentityError, decide, load, read_mark};
use crate::engine::Engine;
use crate::member_id::MemberId;

/// Returns the node that a data directory belongs to, or `None` if no node has used it.
pub fn owner(disk: &dyn Disk, dir: &Path) -> Result<Option<NodeId>, IdentityError> {
    Ok(load(disk, &dir.join(FILE_NAME))?.map(|kept| kept.node))
}

/// Returns the id of the cluster that a data directory belongs to, or `None` if no node has used it.
pub fn cluster(disk: &dyn Disk, dir: &Path) -> Result<Option<String>, IdentityError> {
    Ok(load(disk, &dir.join(FILE_NAME))?.map(|kept| kept.cluster))
}

/// Checks that `dir` and its engines are this node's complete disk, and returns its member.
pub(crate) fn member(
    disk: &dyn Disk,
    dir: &Path,
    (cluster, node): (&str, NodeId),
    [log, state]: [&dyn Engine; 2],
) -> Result<MemberId, IdentityError> {
    let misfit = |reason: String| IdentityError::Misfit { dir: dir.to_owned(), reason };
    let kept = load(disk, &dir.join(FILE_NAME))?.ok_or_else(|| misfit(format!("it has no {FILE_NAME}")))?;
    decide::check(Some(&kept), &read_mark(log)?, &read_mark(state)?, cluster, node).map_err(misfit)?;
    Ok(kept.member())
}

//! Gives the space of deleted keys back to the file system, at once instead of some day.
//!
//! A deleted key stays on the disk in three places:
//! ```text
//!   in the log, as the command that wrote it        until a snapshot covers the entry and it is purged
//!   in the last snapshot of every group             because a snapshot pins the whole state engine
//!   in the files of both engines                    until they are compacted
//! ```
//! Invariant: the log is purged only as far as every member that answers holds it. So only a member that is
//! down has to catch up from a snapshot.

use std::time::Duration;

use tokio::time::timeout;
use world::GroupId;

use crate::engine::EngineError;
use crate::error::ReadError;
use crate::group::Group;
use crate::member::Member;

const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Time that one group has to shorten its log.
const EMPTIED_WITHIN: Duration = Duration::from_secs(30);

/// The reason why space was not freed. It is safe to try again.
#[derive(Debug, thiserror::Error)]
pub enum ReclaimError {
    #[error("{group} is {error}")]
    Group { group: GroupId, error: ReadError },
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl Group {
    /// Replaces the reported snapshot with one of this moment. It gives up if the replica stops.
    pub(crate) async fn renew_snapshot(&self) {
        self.state.renew_snapshot();
        let applied = self.status().applied_index;
        while self.status().snapshot_index < applied && self.snapshot().await.is_ok() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Takes a snapshot of all that is applied now, and purges the log up to it.
    pub(crate) async fn empty_log(&self) -> Result<(), ReadError> {
        let applied = self.status().applied_index;
        let late = |_| ReadError::Unavailable("a member still needs its log".to_owned());
        timeout(EMPTIED_WITHIN, self.purge_through(applied)).await.map_err(late)?
    }

    async fn purge_through(&self, index: u64) -> Result<(), ReadError> {
        loop {
            let status = self.status();
            if index <= status.purged_index {
                return Ok(());
            }
            let mut answering = status.members.iter().filter(|member| member.alive);
            let is_replicated = answering.all(|member| member.matched.is_none_or(|held| index <= held));
            if status.snapshot_index < index {
                // openraft ignores the request while it builds another snapshot.
                self.snapshot().await?;
            } else if is_replicated {
                let asked = self.raft.trigger().purge_log(index).await;
                asked.map_err(|fatal| ReadError::Unavailable(format!("the replica stopped: {fatal}")))?;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

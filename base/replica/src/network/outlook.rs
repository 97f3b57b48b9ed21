//! Lets a commit index wait for the next entry, while a group proposes in a rhythm.
//!
//! openraft sends each new commit index in an append of its own, unless new entries are there when a session
//! asks for its next request. So a session that has sent the whole log does not ask until then.
//!
//! Invariant: entries never wait, and a commit index waits at most two ticks.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::group::batcher::Batcher;
use crate::types::AppendRequest;

/// One session's view of the entries that are to come.
#[derive(Clone)]
pub(crate) struct Outlook {
    batcher: Arc<Batcher>,
    /// The index after the last entry that was appended to the log.
    appended_next: watch::Receiver<u64>,
    expected: Option<Expected>,
}

#[derive(Clone, Copy)]
struct Expected {
    index: u64,
    by: Instant,
}

impl Outlook {
    pub(crate) fn new(batcher: Arc<Batcher>, appended_next: watch::Receiver<u64>) -> Outlook {
        Outlook { batcher, appended_next, expected: None }
    }

    pub(super) fn sent(&mut self, request: &AppendRequest) {
        if let Some(last) = request.entries.last()
            && let Some(by) = self.batcher.next_entry_by(Instant::now())
        {
            self.expected = Some(Expected { index: last.log_id.index + 1, by });
        }
    }

    /// Returns when the next request should be asked for. Cancelling it loses nothing.
    pub(super) async fn request_due(&mut self) {
        if let Some(Expected { index, by }) = self.expected {
            // Either error means that no entry follows.
            let _ = timeout_at(by, self.appended_next.wait_for(|next| index < *next)).await;
            self.expected = None;
        }
    }
}

//! Sends the heartbeats of all groups that a host leads at the same instants, so that they share frames.
//!
//! Invariant: a new leader sends one at once, and the next within each heartbeat interval.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep_until};
use world::rhythm::next_beat;

use crate::group::Group;

impl Group {
    /// Sends heartbeats whenever this member leads, until Raft stops. Their intervals count from `origin`.
    pub(crate) async fn send_heartbeats(self: Arc<Self>, origin: Instant) {
        let interval = Duration::from_millis(self.config.heartbeat_ms);
        let mut server = self.raft.server_metrics();
        loop {
            while !server.borrow_and_update().state.is_leader() {
                if server.changed().await.is_err() {
                    return;
                }
            }
            // Not `Trigger::tick`, which skips a beat if the one before it was handled a little late.
            if self.raft.trigger().heartbeat().await.is_err() {
                return;
            }
            sleep_until(next_beat(origin, interval, Instant::now())).await;
        }
    }
}

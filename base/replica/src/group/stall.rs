//! Moves the leadership away from a member whose store is stalled.
//!
//! Such a member still votes and stores entries, but applies none, so it could acknowledge nothing as a leader.
//!
//! Invariant: leadership goes only to a member that says that its own store is not stalled. If all are, it stays.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::select_ok;
use tokio::time::sleep;
use world::NodeId;

use crate::group::Group;
use crate::limits::STEP_ASIDE_EVERY;
use crate::member::Member;

impl Group {
    pub(crate) async fn step_aside_in_stalls(self: Arc<Self>) {
        let mut stalled = self.state.stalled.subscribe();
        while stalled.wait_for(|is_stalled| *is_stalled).await.is_ok() {
            if self.state.is_stalled()
                && self.is_leader()
                && let Some(to) = self.unstalled_voter().await
            {
                match self.hand_over(to).await {
                    Ok(()) => {
                        tracing::warn!(group = %self.id, %to, "the store is stalled: gave the leadership away")
                    }
                    Err(error) => tracing::debug!(group = %self.id, %to, %error, "cannot step aside"),
                }
            }
            sleep(STEP_ASIDE_EVERY).await;
        }
    }

    /// Returns the first other voter that has caught up, and answers that it can apply entries.
    async fn unstalled_voter(&self) -> Option<NodeId> {
        let members = self.members();
        let mut others = self.status().members;
        others.retain(|other| other.votes && other.member != self.own);
        others.retain(|other| members.check_caught_up(other.member).is_ok());
        if others.is_empty() {
            return None;
        }
        let addresses = self.holders.lock().clone();
        let asks = others.iter().map(|other| {
            let configured = addresses.all().find(|(node, _)| *node == other.member.node);
            let address = configured.map_or(&other.address, |(_, address)| address);
            self.links.handshake(address, self.id, false).map(|answer| match answer {
                Ok(peer) if peer.member == other.member && !peer.is_stalled => Ok(peer.member.node),
                _ => Err(()),
            })
        });
        let (first, _) = select_ok(asks.map(Box::pin)).await.ok()?;
        Some(first)
    }
}

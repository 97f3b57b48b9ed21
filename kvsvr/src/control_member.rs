//! A node's member of the control group, which is restarted when it stops. The same process also holds the
//! groups that store money. So a fault in serving etcd clients must end only that service on this node
//! (docs/design/kv.md).
//!
//! Invariant: the node has at most one member of the group at any time.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use replica::engine::{EngineError, View, Visit};
use replica::error::{ProposeError, ReadError, TransferError};
use replica::group::Group;
use replica::host::{Host, HostError};
use replica::member::Member;
use replica::members;
use replica::status::Standing;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use world::backoff::Backoff;
use world::{GroupId, NodeId, UnixMs};

use crate::machine::control::ControlMachine;

/// Pause between two checks that the member runs.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum pause. A member that ran for longer than this restarts after the shortest pause.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// A handle to the current member, which stays valid across restarts.
pub struct ControlMember {
    host: Arc<Host>,
    id: GroupId,
    voters: Vec<(NodeId, String)>,
    first_leader: NodeId,
    /// `None` while there is none.
    member: RwLock<Option<Arc<Group>>>,
    restarts: AtomicU64,
}

impl ControlMember {
    /// Starts the node's member of group `id`; see [`Host::add_group`]. If it stops at once it is
    /// started again by [`ControlMember::run`].
    pub async fn start(
        host: Arc<Host>,
        id: GroupId,
        voters: Vec<(NodeId, String)>,
        first_leader: NodeId,
    ) -> Result<Arc<ControlMember>, HostError> {
        let member = RwLock::new(None);
        let restarts = AtomicU64::new(0);
        let control = Arc::new(ControlMember { host, id, voters, first_leader, member, restarts });
        control.begin().await?;
        Ok(control)
    }

    /// Restarts the member whenever it has stopped. Returns only if its storage prevents that, with the
    /// reason.
    pub async fn run(self: Arc<Self>) -> HostError {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut began = Instant::now();
        loop {
            sleep(LOOK_EVERY).await;
            let Some(reason) = self.stopped() else { continue };
            backoff.reset_if_stable(began.elapsed());
            let pause = backoff.next_pause();
            tracing::error!(
                group = %self.id,
                %reason,
                restart_in_s = pause.as_secs(),
                "the control group's member stopped; this node serves no etcd clients until it restarts"
            );
            // Drop the member before the pause. Its watches then end, and clients resume them at other
            // members.
            *self.member.write() = None;
            if let Err(error) = self.host.remove_group(self.id).await {
                return error;
            }
            sleep(pause).await;
            self.restarts.fetch_add(1, Ordering::Relaxed);
            if let Err(error) = self.begin().await {
                return error;
            }
            began = Instant::now();
        }
    }

    /// Returns how often the member was started again because it had stopped.
    pub fn restarts(&self) -> u64 {
        self.restarts.load(Ordering::Relaxed)
    }

    async fn begin(&self) -> Result<(), HostError> {
        match self.host.add_group(self.id, ControlMachine::PLAIN, &self.voters, self.first_leader).await {
            Ok(member) => *self.member.write() = Some(member),
            Err(error @ HostError::Stopped { .. }) => {
                tracing::error!(%error, "cannot start the control group's member");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn current(&self) -> Option<Arc<Group>> {
        self.member.read().clone()
    }

    fn running(&self) -> Result<Arc<Group>, ReadError> {
        self.current().ok_or_else(|| ReadError::Unavailable(absent().to_string()))
    }

    fn stopped(&self) -> Option<String> {
        self.current().map_or_else(|| Some("it did not start".to_owned()), |member| member.status().stopped)
    }
}

struct Absent;

fn absent() -> EngineError {
    EngineError::Failed("the group's member is being restarted".to_owned())
}

impl View for Absent {
    fn get(&self, _key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Err(absent())
    }

    fn scan(&self, _from: &[u8], _to: &[u8], _reverse: bool, _visit: Visit<'_>) -> Result<(), EngineError> {
        Err(absent())
    }
}

#[async_trait]
impl Member for ControlMember {
    async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        match self.current() {
            Some(member) => member.propose(command).await,
            None => Err(ProposeError::NotLeader { hint: None }),
        }
    }

    async fn read_barrier(&self) -> Result<(), ReadError> {
        self.running()?.read_barrier().await
    }

    async fn read_barrier_anywhere(&self) -> Result<(), ReadError> {
        self.running()?.read_barrier_anywhere().await
    }

    fn read(&self, visit: &mut dyn FnMut(&dyn View)) {
        match self.current() {
            Some(member) => member.read(visit),
            None => visit(&Absent),
        }
    }

    fn read_long(&self, visit: &mut dyn FnMut(&dyn View)) {
        // Hold the state, not the member, because a restart waits until nobody holds the member.
        let pinned = self.current().map(|member| member.state().pin());
        match pinned {
            Some(state) => visit(&state.view()),
            None => visit(&Absent),
        }
    }

    fn applied(&self) -> watch::Receiver<u64> {
        // Without a member the sender is closed, so a caller who waits learns that the member has stopped.
        self.current().map_or_else(|| watch::channel(0).1, |member| member.applied())
    }

    fn next_change(&self) -> BoxFuture<'static, ()> {
        match self.current() {
            Some(member) => Member::next_change(&*member),
            None => Box::pin(pending()),
        }
    }

    fn standing(&self) -> Standing {
        self.current().map_or_else(Standing::default, |member| member.standing())
    }

    fn is_led(&self) -> bool {
        self.current().is_some_and(|member| member.is_led())
    }

    fn term_token(&self) -> Option<(u64, NodeId)> {
        self.current()?.term_token()
    }

    fn now(&self) -> UnixMs {
        self.current().map_or(UnixMs(0), |member| member.now())
    }

    fn members(&self) -> members::View {
        self.current().map_or_else(members::View::default, |member| member.members())
    }

    async fn snapshot(&self) -> Result<(), ReadError> {
        self.running()?.snapshot().await
    }

    async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError> {
        match self.current() {
            Some(member) => member.transfer_leader(to).await,
            None => Err(TransferError::NotLeader { hint: None }),
        }
    }
}

#[cfg(test)]
mod tests;

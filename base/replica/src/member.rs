//! A member of a replicated group, as services see it: of Raft, or in memory ([`crate::testing::Local`]).
//!
//! Invariant: `propose` answers only what is applied; reads after a barrier see what was acknowledged before.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use world::{NodeId, UnixMs};

use crate::engine::View;
use crate::error::{ProposeError, ReadError, TransferError};
use crate::machine::Machine;
use crate::members;
use crate::status::Standing;

#[async_trait]
pub trait Member: Send + Sync + 'static {
    /// Has a command replicated and applied; answers the machine's reply.
    async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError>;

    /// Returns when this member has proved that it leads and a read that follows is linearizable.
    async fn read_barrier(&self) -> Result<(), ReadError>;

    /// Returns when a read that follows is linearizable, on any member: a follower asks the leader first.
    async fn read_barrier_anywhere(&self) -> Result<(), ReadError>;

    /// Shows the state as applied by this member, at one index.
    fn read(&self, visit: &mut dyn FnMut(&dyn View));

    /// Shows the same for a read that may take long: what is applied meanwhile does not wait for it.
    fn read_long(&self, visit: &mut dyn FnMut(&dyn View));

    /// Index up to which this member has applied, told whenever it changes.
    fn applied(&self) -> watch::Receiver<u64>;

    /// Resolves when something was applied, or the leadership moved, after this call.
    fn next_change(&self) -> BoxFuture<'static, ()>;

    /// Leader and indexes, cheap enough for every answer.
    fn standing(&self) -> Standing;

    /// Returns true if this member has heard from a leader lately, or leads and has heard from a quorum. Without
    /// one, [`Standing::leader`] goes on naming the last.
    fn is_led(&self) -> bool;

    /// Term and node of this member's leadership, for fencing; `None` when it does not lead.
    fn term_token(&self) -> Option<(u64, NodeId)>;

    /// The group's clock: never before what is applied here.
    fn now(&self) -> UnixMs;

    /// The group's members, as far as this one knows.
    fn members(&self) -> members::View;

    /// Makes what is applied durable, so that the log before it can go.
    async fn snapshot(&self) -> Result<(), ReadError>;

    async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError>;
}

/// A member whose machine is an `M`.
pub trait MemberOf<M: Machine>: Member {
    /// Shows the state and the machine, for those that keep something in memory. Applying waits meanwhile.
    fn look(&self, visit: &mut dyn FnMut(&M, &dyn View));
}

/// Reads something off a member's state.
pub fn read_with<R>(member: &(impl Member + ?Sized), read: impl FnOnce(&dyn View) -> R) -> R {
    shown(read, |visit| member.read(visit))
}

/// The same for a read that may take long.
pub fn read_long_with<R>(member: &(impl Member + ?Sized), read: impl FnOnce(&dyn View) -> R) -> R {
    shown(read, |visit| member.read_long(visit))
}

fn shown<R>(read: impl FnOnce(&dyn View) -> R, show: impl FnOnce(&mut dyn FnMut(&dyn View))) -> R {
    let mut read = Some(read);
    let mut result = None;
    show(&mut |view| {
        let read = read.take().expect("a member shows its state once per read");
        result = Some(read(view));
    });
    result.expect("a member shows its state on every read")
}

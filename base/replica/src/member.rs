//! The interface that services use for a member of a replicated group. Raft implements it, and so does a
//! group in memory ([`crate::testing::Local`]).
//!
//! Invariant: `propose` returns a reply only after the command is applied. A read after a barrier sees
//! everything that was acknowledged before the barrier.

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

/// The batch that a paced command carries.
#[derive(Clone, Copy, Debug)]
pub struct Paced {
    pub messages: usize,
    /// True if it left its sender on a tick.
    pub on_tick: bool,
}

#[async_trait]
pub trait Member: Send + Sync + 'static {
    /// Replicates and applies a command, and returns the machine's reply.
    async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError>;

    /// Works like [`Member::propose`], for a command that may wait a tick to share its entry with others
    /// ([`world::rhythm`]).
    async fn propose_paced(&self, command: Bytes, _batch: Paced) -> Result<Bytes, ProposeError> {
        self.propose(command).await
    }

    /// Returns when this member has proved that it leads and a read that follows is linearizable.
    async fn read_barrier(&self) -> Result<(), ReadError>;

    /// Returns when a read that follows is linearizable, on any member: a follower asks the leader first.
    async fn read_barrier_anywhere(&self) -> Result<(), ReadError>;

    /// Calls `visit` with the state that this member has applied, at one index.
    fn read(&self, visit: &mut dyn FnMut(&dyn View));

    /// Works like [`Member::read`], for a slow read. It does not block applying.
    fn read_long(&self, visit: &mut dyn FnMut(&dyn View));

    /// Returns a receiver of this member's applied index.
    fn applied(&self) -> watch::Receiver<u64>;

    /// Resolves when something was applied, or the leadership moved, after this call.
    fn next_change(&self) -> BoxFuture<'static, ()>;

    /// Returns the leader and the indexes. It is cheap enough to call for every response.
    fn standing(&self) -> Standing;

    /// Returns true if this member has recently heard from a leader, or leads and has heard from a quorum.
    /// [`Standing::leader`] keeps naming the last leader even when this is false.
    fn is_led(&self) -> bool;

    /// Returns the term and node of this member's leadership, for fencing, or `None` if it does not lead.
    fn term_token(&self) -> Option<(u64, NodeId)>;

    /// Returns the group's clock, which is never earlier than an entry that is applied here.
    fn now(&self) -> UnixMs;

    /// Returns the group's members, as far as this member knows them.
    fn members(&self) -> members::View;

    /// Makes the applied state durable, so that the log before it can be purged.
    async fn snapshot(&self) -> Result<(), ReadError>;

    async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError>;
}

/// A member whose machine is an `M`.
pub trait MemberOf<M: Machine>: Member {
    /// Calls `visit` with the machine and its state, for machines that keep data in memory. It blocks
    /// applying.
    fn look(&self, visit: &mut dyn FnMut(&M, &dyn View));
}

/// Reads a member's state and returns the result.
pub fn read_with<R>(member: &(impl Member + ?Sized), read: impl FnOnce(&dyn View) -> R) -> R {
    shown(read, |visit| member.read(visit))
}

/// Works like [`read_with`], for a slow read.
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

//! Moves a group between the nodes of a zone: the leader's steps, and the erasure of the copy that is left.
//!
//! Invariant: a leader takes a step only within the leadership in which its caller learned of the move.
//!
//! Not here: which node should hold a group. The caller knows that from a record of its own.

use futures_util::future::{BoxFuture, join_all};
use world::{GroupId, NodeId};

use crate::change::ChangeError;
use crate::engine::EngineError;
use crate::group::{Group, Holders};
use crate::host::{Engines, Host};
use crate::log::{Departure, LogStore};
use crate::member::Member;
use crate::members::Destination;
pub use crate::members::MoveStep;
use crate::state;

/// An order to give a zone's vote in a group to another node of that zone.
#[derive(Clone, Debug)]
pub struct Move {
    pub to: NodeId,
    /// The node's Raft address.
    pub address: String,
    /// False if the move was called off.
    pub is_wanted: bool,
    /// The [`Member::term_token`] that this member had before the order was read.
    pub leadership: (u64, NodeId),
}

/// The state of a group on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The group has never moved away, and the disk has no entry of it.
    Blank,
    /// The group has never moved away.
    Held,
    /// The group has moved away, or was never meant for this disk.
    Departed,
    /// The group has moved away, and its member was started again.
    Returned,
}

impl Group {
    /// Takes the next step of a move, and returns it. Call it until it returns [`MoveStep::Ended`]; it is safe
    /// to interrupt.
    pub fn advance<'a>(&'a self, order: &'a Move) -> BoxFuture<'a, Result<MoveStep, ChangeError>> {
        Box::pin(async move {
            let answer = self.links.handshake(&order.address, self.id, false).await;
            let disk = answer.ok().map(|peer| peer.member).filter(|member| member.node == order.to);
            let _turn = self.changing.lock().await;
            // The barrier commits an entry of this leadership, after which no older change can reappear.
            if self.read_barrier().await.is_err() || self.term_token() != Some(order.leadership) {
                return Err(ChangeError::NotLeader { hint: self.leader() });
            }
            let destination = Destination { node: order.to, disk, is_wanted: order.is_wanted };
            let step = self.members().next_move(self.own, destination)?;
            match &step {
                MoveStep::Change(step) => self.change_members(step, disk, &order.address).await?,
                MoveStep::HandOver(successor) => {
                    let handed = self.hand_over(*successor).await;
                    handed.map_err(|error| ChangeError::Unknown(error.to_string()))?;
                }
                MoveStep::Ended(_) => {}
            }
            Ok(step)
        })
    }

    /// Returns true if most of the group's `holders` say that this member is none, or if it has never been one.
    pub async fn is_released(&self, holders: &Holders) -> bool {
        if !self.is_formed() {
            return true;
        }
        let asks = holders.voters.iter().map(|(_, address)| self.links.handshake(address, self.id, false));
        let answers = join_all(asks).await.into_iter().flatten();
        let releasing = answers.filter(|peer| peer.formed && !peer.lists_asker).count();
        holders.voters.len() < 2 * releasing
    }
}

impl Host {
    pub fn presence(&self, group: GroupId) -> Result<Presence, EngineError> {
        Ok(match Departure::load(&*self.engines.log, group)? {
            Some(Departure { is_back: true, .. }) => Presence::Returned,
            Some(_) => Presence::Departed,
            None if crate::at_rest::holds_group(&self.engines, group)? => Presence::Held,
            None => Presence::Blank,
        })
    }

    /// Deletes the log and the state of a group that does not run here. Repeat it after a crash.
    ///
    /// The caller must have learned, after it removed the group, that this node is no member of it.
    pub fn erase_group(&self, group: GroupId) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(async move {
            assert!(self.group(group).is_none(), "{group} is erased while it runs");
            if self.presence(group)? != Presence::Departed {
                record_departure(&self.engines, group).await?;
            }
            state::erase(&*self.engines.state, &self.cache, group)
        })
    }

    /// Gives the space of an erased group back to the file system. It may take minutes.
    pub async fn free_space_of(&self, group: GroupId) -> Result<(), EngineError> {
        // Each snapshot pins the whole engine.
        self.renew_snapshots().await;
        let (from, to) = state::range_of(group);
        self.engines.state.compact_between(&from, &to)
    }
}

/// Deletes a group's log, and notes that the disk holds the group no more. A node then never forms it anew.
pub async fn record_departure(engines: &Engines, group: GroupId) -> Result<(), EngineError> {
    let earlier = Departure::load(&*engines.log, group)?.and_then(|departure| departure.last);
    let (_, logged) = LogStore::open(group, engines.log.clone(), engines.log_writer.clone())?.ends();
    let applied = state::applied_on(&*engines.state, group)?;
    let departure = Departure { last: earlier.max(logged).max(applied), is_back: false };
    departure.store(&engines.log_writer, group).await.map_err(|error| EngineError::Failed(error.to_string()))
}

//! Decides the next step in moving a zone's vote to another node of that zone. Pure.
//!
//! ```text
//!   new node in as learner --(caught up)--> another zone leads --> old out, new in, in one change
//! ```
//!
//! Invariant: every set of voters has one member in each zone, so a group survives the loss of any zone at
//! every step.

use std::collections::BTreeSet;

use world::mutant::{Mutant, armed};
use world::{NodeId, ZoneId};

use super::{MemberError, Step, View, best_successor};
use crate::member_id::MemberId;

/// A move as the leader finds it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Destination {
    pub node: NodeId,
    /// The disk that answers at the node, if it does.
    pub disk: Option<MemberId>,
    /// False if the move was called off. One that has gone too far is completed all the same.
    pub is_wanted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveStep {
    Change(Step),
    /// The leader is about to lose its vote, so this node has to lead first.
    HandOver(NodeId),
    /// The move is complete or taken back, and this node has the zone's vote.
    Ended(NodeId),
}

impl View {
    pub(crate) fn voter_in(&self, zone: ZoneId) -> Option<MemberId> {
        self.voters.iter().copied().find(|voter| voter.node.zone() == zone)
    }

    /// Returns the next step of a move. Call it again after each step.
    pub(crate) fn next_move(&self, leader: MemberId, to: Destination) -> Result<MoveStep, MemberError> {
        if let Some(step) = self.unfinished_change()? {
            return Ok(MoveStep::Change(step));
        }
        // What is not known to be committed may be taken back.
        if self.pending {
            return Err(MemberError::InProgress);
        }
        let zone = to.node.zone();
        let holder = self.voter_in(zone).ok_or(MemberError::NotVoter { node: to.node })?;
        if armed(Mutant::LearnerCounted) && self.is_learner(to.node) {
            return Ok(MoveStep::Ended(to.node));
        }
        let is_over = holder.node == to.node || !to.is_wanted;
        let is_left_over = |learner: &MemberId| match to.disk {
            // The holder's own learners belong to the replacement of its disk.
            _ if learner.node.zone() != zone || learner.node == holder.node => false,
            _ if is_over || learner.node != to.node => true,
            Some(answering) => *learner != answering,
            None => false,
        };
        let left_over: BTreeSet<MemberId> = self.learners.iter().copied().filter(is_left_over).collect();
        if !left_over.is_empty() {
            return Ok(MoveStep::Change(Step::RemoveLearners(left_over)));
        }
        if is_over {
            return Ok(MoveStep::Ended(holder.node));
        }
        let Some(new) = to.disk else { return Ok(MoveStep::Change(Step::Wait { lag: None })) };
        let other_zone = self.voters.iter().copied().find(|voter| ![holder, leader].contains(voter));
        let replaced = other_zone.filter(|_| armed(Mutant::TwoHoldersInZone)).unwrap_or(holder);
        let step = self.promote(new, replaced)?;
        if matches!(step, Step::SetVoters(_)) && replaced == leader {
            let successor = best_successor(self, leader).expect("a quorum has a voter besides the leader");
            return Ok(MoveStep::HandOver(successor.node));
        }
        Ok(MoveStep::Change(step))
    }
}

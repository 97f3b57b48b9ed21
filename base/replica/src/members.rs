//! Decides which membership changes are allowed, and the next step in replacing a member. Pure.
//!
//! ```text
//!   replace a node's disk:   new disk in as learner --(caught up)--> old out, new in, in one change
//! ```
//!
//! Invariant: after every allowed change, a majority of the voters is known to be alive and caught up, so a
//! change cannot make the group unavailable. A disk that answers is never replaced, because it has lost
//! nothing. A voter is removed only when another takes its place.

mod moves;

use std::collections::{BTreeMap, BTreeSet};

use world::NodeId;

pub(crate) use self::moves::Destination;
pub use self::moves::MoveStep;
use crate::member_id::MemberId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    pub voters: BTreeSet<MemberId>,
    pub learners: BTreeSet<MemberId>,
    /// The sets of voters that each need a majority. During a change there are two, and `voters` is their
    /// union.
    pub majorities: Vec<BTreeSet<MemberId>>,
    /// True if the newest of these sets is not known to be committed, so it may be rolled back.
    pub pending: bool,
    pub last_index: u64,
    /// The last index each member that answers is known to hold, the leader included.
    pub alive: BTreeMap<MemberId, u64>,
    /// A member that lacks more entries than this has not caught up.
    pub lag_entries_max: u64,
}

/// The next step in replacing a node's disk. `lag` is the number of entries that the new disk lacks, or
/// `None` until it answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    FinishChange,
    AddLearner,
    Wait { lag: Option<u64> },
    SetVoters(BTreeSet<MemberId>),
    RemoveLearners(BTreeSet<MemberId>),
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    #[error("another membership change is in progress")]
    InProgress,
    #[error("{member} is already a voter")]
    AlreadyVoter { member: MemberId },
    #[error("{node} is not a voter")]
    NotVoter { node: NodeId },
    #[error("{member} lacks {lag} log entries (at most {lag_max} are allowed); wait until it has caught up")]
    Behind { member: MemberId, lag: u64, lag_max: u64 },
    #[error("{member} does not answer")]
    Silent { member: MemberId },
    #[error("{member} still answers, so its disk is not lost; stop that node before you replace it")]
    Alive { member: MemberId },
    #[error("only {alive} of {count} voters would be alive and caught up")]
    NoQuorum { alive: usize, count: usize },
}

impl View {
    pub fn is_learner(&self, node: NodeId) -> bool {
        self.learners.iter().any(|learner| learner.node == node)
    }

    pub(crate) fn voter_of(&self, node: NodeId) -> Result<MemberId, MemberError> {
        let found = self.voters.iter().find(|voter| voter.node == node);
        found.copied().ok_or(MemberError::NotVoter { node })
    }

    /// Checks that `member` answers and lacks few enough entries.
    pub(crate) fn check_caught_up(&self, member: MemberId) -> Result<(), MemberError> {
        let held = *self.alive.get(&member).ok_or(MemberError::Silent { member })?;
        let lag = self.last_index.saturating_sub(held);
        if lag > self.lag_entries_max {
            return Err(MemberError::Behind { member, lag, lag_max: self.lag_entries_max });
        }
        Ok(())
    }

    /// Returns the next step towards making `new` its node's only disk and a voter. Call it again after each
    /// step.
    pub(crate) fn next_step(&self, new: MemberId) -> Result<Step, MemberError> {
        if let Some(step) = self.unfinished_change()? {
            return Ok(step);
        }
        let others = |members: &BTreeSet<MemberId>| -> BTreeSet<MemberId> {
            members.iter().filter(|member| member.node == new.node && **member != new).copied().collect()
        };
        let old_voters = others(&self.voters);
        let old_learners = others(&self.learners);
        if let Some(alive) = old_voters.union(&old_learners).find(|old| self.alive.contains_key(*old)) {
            return Err(MemberError::Alive { member: *alive });
        }
        if self.voters.contains(&new) {
            return match (old_voters.is_empty(), old_learners.is_empty()) {
                (false, _) => Err(MemberError::AlreadyVoter { member: new }),
                (true, false) => Ok(Step::RemoveLearners(old_learners)),
                // What is not known to be committed may be taken back.
                (true, true) if self.pending => Err(MemberError::InProgress),
                (true, true) => Ok(Step::Done),
            };
        }
        let replaced = *old_voters.first().ok_or(MemberError::NotVoter { node: new.node })?;
        self.promote(new, replaced)
    }

    /// Returns the step that leaves a joint configuration, if the group is in one.
    fn unfinished_change(&self) -> Result<Option<Step>, MemberError> {
        if self.majorities.len() <= 1 {
            return Ok(None);
        }
        // Each set is checked alone, because their union may hold two lost disks of one node.
        self.majorities.iter().try_for_each(|voters| self.check_quorum(voters))?;
        Ok(Some(Step::FinishChange))
    }

    /// Returns the next step towards giving `new` the vote of `replaced`.
    fn promote(&self, new: MemberId, replaced: MemberId) -> Result<Step, MemberError> {
        if !self.learners.contains(&new) {
            self.check_quorum(&self.voters)?;
            return Ok(Step::AddLearner);
        }
        match self.check_caught_up(new) {
            Err(MemberError::Behind { lag, .. }) => return Ok(Step::Wait { lag: Some(lag) }),
            Err(MemberError::Silent { .. }) => return Ok(Step::Wait { lag: None }),
            caught_up => caught_up?,
        }
        let mut voters = self.voters.clone();
        voters.remove(&replaced);
        voters.insert(new);
        // A joint change needs both majorities until it is through.
        self.check_quorum(&voters)?;
        self.check_quorum(&self.voters)?;
        Ok(Step::SetVoters(voters))
    }

    fn check_quorum(&self, voters: &BTreeSet<MemberId>) -> Result<(), MemberError> {
        let alive = voters.iter().filter(|member| self.check_caught_up(**member).is_ok()).count();
        if alive * 2 <= voters.len() {
            return Err(MemberError::NoQuorum { alive, count: voters.len() });
        }
        Ok(())
    }
}

/// Returns the voter that should lead next: one that answers and lags least.
///
/// Ties go to the next id after the leader's, so two voters that both give groups away do not pass them back and forth.
pub(crate) fn best_successor(view: &View, leader: MemberId) -> Option<MemberId> {
    let candidates =
        view.voters.iter().filter(|voter| **voter != leader && view.check_caught_up(**voter).is_ok());
    let rank =
        |voter: &&MemberId| (view.alive.get(*voter).copied(), leader < **voter, std::cmp::Reverse(**voter));
    candidates.max_by_key(rank).copied()
}

#[cfg(test)]
mod tests;

//! Sends calls to the leader of a Raft group, wherever the leader is.
//!
//! ```text
//!   ask the member last known to lead, at first the nearest --answer--> done
//!       | not the leader, it is b1   -> ask b1
//!       | not reached, no leader     -> ask the next member; pause after a full round
//!       | it may have been done      -> ask again if that is harmless, else `Unknown` at once
//!       | deadline                   -> `Unavailable` if it surely was not done, else `Unknown`
//! ```
//! A node that does not hold the group answers like a follower, and names a node that does.
//!
//! Invariant: a call with [`Effect::Once`] is sent again only if the earlier attempt certainly had no effect.
//! A call that may have had an effect never ends as refused or unavailable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::directory::{Directory, Listing};
use crate::NodeId;
use crate::backoff::Backoff;

/// First pause after a round in which no member answered. Later pauses double.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The reason why a call to a group has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The request itself was rejected. It had no effect and never will.
    #[error("refused: {0}")]
    Refused(String),
    /// The caller lacks the right to make this kind of call. It had no effect.
    #[error("refused: {0}")]
    Denied(String),
    /// No member could serve the call in time. It had no effect, so repeating it is safe.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The call may have had an effect, or may still have one.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// The reason why one member did not answer a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberError {
    /// The member is not the leader. The value is the leader, if known. The call had no effect.
    NotLeader(Option<NodeId>),
    /// The call did not reach the member. Nothing was done.
    Unreachable(String),
    /// The member is the leader and is overloaded. The call had no effect.
    Busy(String),
    /// The member answered with an error on behalf of its group.
    Group(GroupError),
}

impl From<GroupError> for MemberError {
    fn from(error: GroupError) -> MemberError {
        MemberError::Group(error)
    }
}

/// The effect of a call, which decides when it may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No effect. The call is repeated until it is answered, and never ends as `Unknown`.
    Read,
    /// No effect, and the answer may take long. If the caller drops the call, the member is not suspected.
    Wait,
    /// The same effect however often it runs. The call is repeated, and ends as `Unknown` if no answer comes.
    Idempotent,
    /// A new effect each time. The call ends as `Unknown` as soon as it may have run.
    Once,
}

/// The retry policy of a call.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    pub effect: Effect,
    pub deadline: Instant,
    /// Time that one attempt may take.
    pub attempt: Duration,
    /// Maximum pause after a round in which no member answered.
    pub pause_max: Duration,
    /// True to try another member after `Unavailable`, false to return that error to the caller.
    pub patient: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer<T> {
    pub reply: T,
    /// True if an earlier attempt may have been done as well.
    pub repeated: bool,
}

/// Returns true if a status comes from a failed attempt to connect, so that the request was never sent.
pub fn never_sent(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// The members of some groups, and the last known leader of each group.
pub struct LeaderClient {
    directory: Arc<Directory>,
    /// The node to ask first, for each group. It is the nearest member until more is known.
    leaders: Mutex<BTreeMap<u32, NodeId>>,
}

impl LeaderClient {
    pub fn new(directory: Arc<Directory>) -> LeaderClient {
        LeaderClient { directory, leaders: Mutex::default() }
    }

    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Sends a call until it is answered, fails for good, or reaches its deadline. `send` receives the member
    /// to ask and the timeout of the attempt.
    pub async fn call<T, F>(
        &self,
        group: u32,
        terms: Terms,
        send: impl Fn(NodeId, Duration) -> F,
    ) -> Result<Answer<T>, GroupError>
    where
        F: Future<Output = Result<T, MemberError>>,
    {
        let listing = self.directory.listing();
        let members = listing.members(group);
        let last = self.leaders.lock().get(&group).copied().filter(|node| listing.knows(*node));
        let mut attempts = Attempts::new((&listing, group), last.unwrap_or(members[0]), terms);
        loop {
            let left = terms.deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(attempts.give_up());
            }
            let asked = attempts.target;
            let patience = terms.attempt.min(left);
            let suspect = terms.effect != Effect::Wait;
            let mut pending = Pending { client: self, group, members, asked, suspect };
            let answer = timeout(patience, send(asked, patience)).await;
            pending.suspect = false;
            let error = match answer {
                Ok(Ok(reply)) => {
                    self.leaders.lock().insert(group, asked);
                    return Ok(Answer { reply, repeated: attempts.unknown.is_some() });
                }
                Ok(Err(error)) => error,
                Err(_) => {
                    let reason = format!("{asked} did not answer within {} ms", patience.as_millis());
                    GroupError::Unknown(reason).into()
                }
            };
            let next = attempts.judge(error);
            self.move_on(group, asked, attempts.target);
            match next {
                Next::Ask => {}
                Next::Pause(pause) => sleep_until(terms.deadline.min(Instant::now() + pause)).await,
                Next::End(error) => return Err(error),
            }
        }
    }

    /// Has the next calls begin at another member, unless another call has found a better one meanwhile.
    fn move_on(&self, group: u32, from: NodeId, to: NodeId) {
        let mut leaders = self.leaders.lock();
        let leader = leaders.entry(group).or_insert(from);
        if *leader == from {
            *leader = to;
        }
    }
}

/// Creates the closure that calls this method of a generated client.
#[macro_export]
macro_rules! rpc {
    ($method:ident) => {
        |mut client, request| async move { client.$method(request).await }
    };
}

/// The items of a request by group, each with its index in the request.
#[derive(Debug)]
pub struct Parts<I>(BTreeMap<u32, (Vec<usize>, Vec<I>)>);

impl<I> Default for Parts<I> {
    fn default() -> Parts<I> {
        Parts(BTreeMap::new())
    }
}

impl<I> Parts<I> {
    /// Adds an item for a group. `place` is the item's index in the request.
    pub fn add(&mut self, group: u32, place: usize, item: I) {
        let (places, items) = self.0.entry(group).or_default();
        places.push(place);
        items.push(item);
    }

    /// Sends the items of all groups concurrently, and stores each answer at its item's index.
    pub async fn send<A, F>(self, answers: &mut [A], send: impl Fn(u32, Vec<I>) -> F)
    where
        F: Future<Output = Vec<A>>,
    {
        let sends = self.0.into_iter().map(|(group, (places, items))| {
            let sent = send(group, items);
            async move { (places, sent.await) }
        });
        for (places, results) in join_all(sends).await {
            assert!(places.len() == results.len(), "every item of a group is answered");
            for (place, result) in places.into_iter().zip(results) {
                answers[place] = result;
            }
        }
    }
}

/// An attempt under way. If the caller loses patience and drops it, the next call begins elsewhere.
struct Pending<'c> {
    client: &'c LeaderClient,
    group: u32,
    members: &'c [NodeId],
    asked: NodeId,
    suspect: bool,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if self.suspect {
            self.client.move_on(self.group, self.asked, next_after(self.members, self.asked));
        }
    }
}

/// Returns the member that follows `node`. A node that is not listed stands for the member in its zone.
fn next_after(members: &[NodeId], node: NodeId) -> NodeId {
    let listed = members.iter().position(|member| *member == node);
    let place = listed.or_else(|| members.iter().position(|member| member.zone() == node.zone()));
    members[place.map_or(0, |place| (place + 1) % members.len())]
}

#[derive(Debug, PartialEq, Eq)]
enum Next {
    Ask,
    Pause(Duration),
    End(GroupError),
}

/// The attempts of one call so far. Pure: errors in, the next step out.
struct Attempts<'m> {
    listing: &'m Listing,
    members: &'m [NodeId],
    terms: Terms,
    /// The node that is asked next.
    target: NodeId,
    asked: usize,
    backoff: Backoff,
    /// The member that did not answer last: not worth a hint until the next pause.
    silent: Option<NodeId>,
    /// The reason why an attempt may have had an effect.
    unknown: Option<String>,
    last: GroupError,
}

impl Attempts<'_> {
    fn new((listing, group): (&Listing, u32), target: NodeId, terms: Terms) -> Attempts<'_> {
        let members = listing.members(group);
        let last = GroupError::Unavailable("the deadline passed before any member was asked".to_owned());
        let backoff = Backoff::new(PAUSE_MIN, terms.pause_max);
        Attempts { listing, members, terms, target, asked: 0, backoff, silent: None, unknown: None, last }
    }

    fn judge(&mut self, error: MemberError) -> Next {
        let node = self.target;
        self.asked += 1;
        self.target = next_after(self.members, node);
        match error {
            MemberError::NotLeader(leader) => {
                self.last = GroupError::Unavailable(format!("{node} does not lead the group"));
                let hinted = leader.filter(|leader| self.listing.knows(*leader));
                // A member that names itself, or one that was just silent, knows nothing new.
                if let Some(hinted) = hinted.filter(|hinted| *hinted != node && Some(*hinted) != self.silent)
                {
                    self.target = hinted;
                }
            }
            MemberError::Unreachable(reason) => {
                self.silent = Some(node);
                self.last = GroupError::Unavailable(format!("{node}: {reason}"));
            }
            MemberError::Busy(reason) => {
                self.target = node;
                self.last = GroupError::Unavailable(format!("{node}: {reason}"));
                return self.rest();
            }
            MemberError::Group(GroupError::Unknown(reason)) => {
                self.silent = Some(node);
                match self.terms.effect {
                    Effect::Once => return Next::End(GroupError::Unknown(reason)),
                    Effect::Idempotent => self.unknown = Some(reason),
                    Effect::Read | Effect::Wait => {
                        self.last = GroupError::Unavailable(format!("{node}: {reason}"));
                    }
                }
            }
            // A leader without a quorum says so, too: another member may lead by now.
            MemberError::Group(GroupError::Unavailable(reason)) if self.terms.patient => {
                self.last = GroupError::Unavailable(format!("{node}: {reason}"));
            }
            MemberError::Group(error) => {
                self.target = node;
                self.last = error;
                return Next::End(self.give_up());
            }
        }
        // One more than there are members, so that a hint of the last one is followed at once.
        if self.asked > self.members.len() { self.rest() } else { Next::Ask }
    }

    fn rest(&mut self) -> Next {
        self.asked = 0;
        self.silent = None;
        Next::Pause(self.backoff.next_pause())
    }

    fn give_up(&self) -> GroupError {
        self.unknown.clone().map_or_else(|| self.last.clone(), GroupError::Unknown)
    }
}

#[cfg(test)]
mod tests;

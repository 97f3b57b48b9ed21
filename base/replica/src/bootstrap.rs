//! Bootstraps a new group, and explains why a member has not joined its group.
//!
//! ```text
//!   founder:   handshake with every voter: who are you, do you know the group, do I have your vote?
//!                all answer, group unknown, all vote     ->  bootstrap it; its first entry names their disks
//!                one voter knows the group               ->  this disk is too late: never bootstrap
//!   others:    until the group reaches them, the same handshake without asking for the vote
//! ```
//!
//! Invariant: a founder bootstraps a group only with the vote of every voter. A group is therefore
//! bootstrapped at most once, even if nodes restart or lose their disks. Bootstrapping needs all voters;
//! afterwards a majority is enough.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use world::{GroupId, NodeId};

use crate::group::Group;
use crate::link::Answer;
use crate::member_id::{MemberId, shown};
use crate::types::Peer;

/// Pause between two rounds of handshakes, for a founder and for every other member.
const FOUNDER_PAUSE: Duration = Duration::from_millis(50);
const MEMBER_PAUSE: Duration = Duration::from_millis(500);

/// Reasons why groups of this host do not exist yet, or do not include this disk.
#[derive(Default)]
pub(crate) struct Obstacles {
    known: Mutex<BTreeMap<GroupId, Obstacle>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Obstacle {
    /// True if an operator must act; otherwise the obstacle clears by itself.
    stuck: bool,
    /// True if the group exists, and this disk is not among its members.
    is_unadmitted: bool,
    text: String,
}

impl Obstacles {
    pub(crate) fn list(&self) -> Vec<String> {
        self.known.lock().iter().map(|(group, obstacle)| format!("{group}: {}", obstacle.text)).collect()
    }

    /// Describes the first group that has not admitted this disk.
    pub(crate) fn unadmitted(&self) -> Option<String> {
        let known = self.known.lock();
        let (group, obstacle) = known.iter().find(|(_, obstacle)| obstacle.is_unadmitted)?;
        Some(format!("{group}: {}", obstacle.text))
    }

    pub(crate) fn forget(&self, group: GroupId) {
        self.set(group, None);
    }

    fn set(&self, group: GroupId, obstacle: Option<Obstacle>) {
        let mut known = self.known.lock();
        if known.get(&group) == obstacle.as_ref() {
            return;
        }
        if let Some(Obstacle { stuck: true, text, .. }) = &obstacle {
            tracing::error!(%group, "{text}");
        }
        match obstacle {
            Some(obstacle) => known.insert(group, obstacle),
            None => known.remove(&group),
        };
    }
}

impl Group {
    /// Bootstraps the group from `founders`, or waits for it. Then finds out whether this disk is still a member.
    pub(crate) async fn join(
        self: Arc<Self>,
        founders: Option<Vec<(NodeId, String)>>,
        obstacles: Arc<Obstacles>,
    ) {
        while !self.is_formed() {
            let Some(voters) = self.fellow_voters() else {
                obstacles.set(self.id, None);
                tokio::time::sleep(MEMBER_PAUSE).await;
                continue;
            };
            // A group that has other holders exists already.
            let found = self.preferred == self.own.node && founders.as_ref() == Some(&voters);
            let obstacle = match judge(self.own, &voters, found, &self.ask(&voters, found).await) {
                Ok(members) => self.initialize(members).await.err().map(stuck),
                Err(obstacle) => Some(obstacle),
            };
            let hurry = found && !obstacle.as_ref().is_some_and(|obstacle| obstacle.stuck);
            obstacles.set(self.id, obstacle);
            tokio::time::sleep(if hurry { FOUNDER_PAUSE } else { MEMBER_PAUSE }).await;
        }
        loop {
            match self.fellow_voters().filter(|_| self.leader().is_none()) {
                None => obstacles.set(self.id, None),
                Some(voters) => {
                    let judged = judge(self.own, &voters, false, &self.ask(&voters, false).await);
                    if let Err(stuck @ Obstacle { stuck: true, .. }) = judged {
                        obstacles.set(self.id, Some(stuck));
                    }
                }
            }
            tokio::time::sleep(MEMBER_PAUSE).await;
        }
    }

    /// Returns the nodes that are meant to vote, if this one is among them and stays.
    fn fellow_voters(&self) -> Option<Vec<(NodeId, String)>> {
        let own = self.own.node;
        let holders = self.holders.lock();
        let is_voter = holders.voters.iter().any(|(node, _)| *node == own);
        let is_leaving = holders.incoming.as_ref().is_some_and(|(node, _)| node.zone() == own.zone());
        (is_voter && !is_leaving).then(|| holders.voters.clone())
    }

    /// Asks all voters at once; this member answers for itself.
    async fn ask(&self, voters: &[(NodeId, String)], found: bool) -> BTreeMap<NodeId, Answer> {
        let asks = voters.iter().map(async |(node, address)| {
            let answer = if *node == self.own.node {
                self.handshake(self.own, found).await.map_err(|status| status.message().to_owned())
            } else {
                self.links.handshake(address, self.id, found).await
            };
            (*node, answer)
        });
        futures_util::future::join_all(asks).await.into_iter().collect()
    }

    async fn initialize(&self, members: BTreeMap<u64, Peer>) -> Result<(), String> {
        let named: Vec<String> = members.keys().map(|id| shown(*id)).collect();
        match self.raft.initialize(members).await {
            Ok(()) => {
                tracing::info!(group = %self.id, members = named.join(" "), "formed the Raft group");
                Ok(())
            }
            // A leader's request arrived between the handshakes and the call, or the replica stops.
            Err(RaftError::APIError(InitializeError::NotAllowed(_)) | RaftError::Fatal(_)) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Decides what a member without a group does next. Returns the members when all have voted for `own`.
fn judge(
    own: MemberId,
    voters: &[(NodeId, String)],
    found: bool,
    answers: &BTreeMap<NodeId, Answer>,
) -> Result<BTreeMap<u64, Peer>, Obstacle> {
    let peers = || answers.values().flatten();
    if let Some(peer) = peers().find(|peer| peer.formed && !peer.lists_asker) {
        let obstacle = stuck(format!(
            "this disk ({own}) is not a member of the group, according to {}. If it replaces a lost disk, \
             run `hongbao kv member replace {} --reason 'new disk'`. If it is an old disk that was replaced, remove it",
            peer.member, own.node
        ));
        return Err(Obstacle { is_unadmitted: true, ..obstacle });
    }
    if peers().any(|peer| peer.formed) {
        return waiting("this node is a member of the group and is waiting for its leader");
    }
    if !found {
        return waiting("this node is waiting for the group to be bootstrapped");
    }
    let mut members = BTreeMap::new();
    for (node, address) in voters {
        let peer = match answers.get(node) {
            Some(Ok(peer)) => peer,
            Some(Err(reason)) => {
                return waiting(&format!("cannot bootstrap the group until every voter answers: {reason}"));
            }
            None => return waiting(&format!("{node} was not asked")),
        };
        if peer.member.node != *node {
            return Err(stuck(format!(
                "{address} should be node {node} but answers as {}. Correct the raft addresses in \
                 cluster.toml",
                peer.member.node
            )));
        }
        match peer.bootstrap_vote {
            Some(founder) if founder == own.raft_id() => {}
            Some(founder) => {
                return Err(stuck(format!(
                    "{} has voted for {} to bootstrap the group. If that disk is gone, stop all nodes, move \
                     their data directories away and start again. The group holds no data yet",
                    peer.member,
                    shown(founder)
                )));
            }
            None => return waiting(&format!("{} has not voted to bootstrap the group", peer.member)),
        }
        members.insert(peer.member.raft_id(), Peer { addr: address.clone() });
    }
    assert_eq!(members.len(), voters.len(), "every voter is a member of its own");
    Ok(members)
}

fn stuck(text: String) -> Obstacle {
    Obstacle { stuck: true, is_unadmitted: false, text }
}

fn waiting<T>(text: &str) -> Result<T, Obstacle> {
    Err(Obstacle { stuck: false, is_unadmitted: false, text: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::PeerInfo;
    use crate::member_id::member;

    fn voters() -> Vec<(NodeId, String)> {
        ["a1", "b1", "c1"].map(|name| (name.parse().expect("a node"), format!("{name}:7000"))).into()
    }

    fn blank(member: MemberId, vote: Option<MemberId>) -> PeerInfo {
        let bootstrap_vote = vote.map(MemberId::raft_id);
        PeerInfo { member, formed: false, lists_asker: false, bootstrap_vote, is_stalled: false }
    }

    /// Every voter is there, knows nothing and votes for `founder`, except those that answer as given.
    fn check(own: MemberId, found: bool, founder: MemberId, others: &[(&str, Answer)], expected: &str) {
        let members = [member("a1", 1), member("b1", 2), member("c1", 3)];
        let mut answers =
            BTreeMap::from(members.map(|member| (member.node, Ok(blank(member, Some(founder))))));
        answers.extend(others.iter().map(|(node, answer)| (node.parse().expect("a node"), answer.clone())));
        let said = match judge(own, &voters(), found, &answers) {
            Ok(members) => {
                let disks: Vec<String> = members.keys().map(|id| shown(*id)).collect();
                format!("bootstrap {}", disks.join(" "))
            }
            Err(Obstacle { stuck, text, .. }) => format!("{} {text}", if stuck { "stuck" } else { "wait" }),
        };
        assert!(said.starts_with(expected), "{said}");
    }

    #[test]
    fn a_group_is_bootstrapped_when_all_voters_are_there_and_vote_for_the_founder() {
        let own = member("a1", 1);
        check(own, true, own, &[], "bootstrap a1-000000000001 b1-000000000002 c1-000000000003");
        let missing = ("c1", Err("c1:7000 does not answer".to_owned()));
        let expected = "wait cannot bootstrap the group until every voter answers: c1:7000";
        check(own, true, own, &[missing], expected);
        let stranger = ("b1", Ok(blank(member("c1", 3), Some(own))));
        check(own, true, own, &[stranger], "stuck b1:7000 should be node b1 but answers as c1");
        // A vote for another founder is final.
        let voted = ("c1", Ok(blank(member("c1", 3), Some(member("a1", 9)))));
        check(own, true, own, &[voted], "stuck c1-000000000003 has voted for a1-000000000009");
    }

    #[test]
    fn a_founder_whose_disk_is_new_bootstraps_nothing_over_a_group_that_one_voter_still_knows() {
        let own = member("a1", 9);
        let knows: (&str, Answer) = ("b1", Ok(PeerInfo { formed: true, ..blank(member("b1", 2), None) }));
        let answers = [knows, ("c1", Err("silent".to_owned()))];
        let expected = "stuck this disk (a1-000000000009) is not a member of the group";
        check(own, true, own, &answers[..1], expected);
        check(own, true, own, &answers, expected);
        check(own, false, own, &answers, expected);
    }

    #[test]
    fn a_member_that_is_listed_or_is_no_founder_waits() {
        let own = member("b1", 2);
        let founder = member("a1", 1);
        check(own, false, founder, &[], "wait this node is waiting for the group to be bootstrapped");
        let leader = PeerInfo { formed: true, lists_asker: true, ..blank(founder, None) };
        check(own, false, founder, &[("a1", Ok(leader))], "wait this node is a member of the group");
    }
}

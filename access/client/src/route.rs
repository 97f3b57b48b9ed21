//! Decides which node a user asks, and when a second request goes to another zone.
//!
//! A call goes through *rounds*. A round lists the nodes to ask, one after the other and without a pause: the user's
//! node, other zones, and then the configured edges. A node that fails says so at once. A silent one does not, so a
//! call that waits is joined by a second request to the next node of its round:
//!
//! ```text
//!   open ..... after 300 ms, the same open: both give the same packet, and the first final answer counts
//!   shake .... after 1 s, a probe: if only the probe is answered, the shake is given up and sent there
//!   read ..... after 2 s, the same read
//! ```
//! A slow line delays both requests, and an election delays both opens, so neither makes a user leave a healthy node.
//!
//! A node that refuses a read, or is overloaded, ends a round of the event's addresses. A crowd that tried every zone of
//! a busy cluster would add to its load, with a handshake at each.
//!
//! Invariants: a round is bounded, however many nodes there are. No second request is sent while nodes signal overload.
//! `access/js/hongbao.js` has the same rules and numbers.

use std::collections::BTreeMap;
use std::time::Duration;

use world::ZoneId;
use world::net::{Answer, HttpError};
use world::rng::mix;

use crate::decide::{header, is_overloaded};
use crate::wire::LEVEL;

pub const OPEN_REPEAT_AFTER: Duration = Duration::from_millis(300);
pub const SHAKE_PROBE_AFTER: Duration = Duration::from_secs(1);
pub const READ_REPEAT_AFTER: Duration = Duration::from_secs(2);
/// A node is silent if it has not answered this long after the second request was answered.
pub const OVERTAKEN_BY: Duration = Duration::from_millis(100);
/// Time for which a sign of overload holds second requests back. An open follows its shake by some seconds.
pub const OVERLOAD_FOR: Duration = Duration::from_secs(5);
/// Maximum number of the event's addresses in a round: one for each zone.
pub const ADDRESSES_PER_ROUND: usize = 3;
/// Time for which a node that did not answer is asked after all others.
pub const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// Time for which a node's level is trusted. After that, a call tries the node again.
const LEVEL_VALID_FOR: Duration = Duration::from_secs(1);

/// The nodes that a client knows, by their index in its transport. Times are uptimes.
#[derive(Clone, Debug)]
pub struct Nodes {
    views: Vec<NodeView>,
    /// Number of configured edges. They have the first indices.
    configured: usize,
    /// The nodes that the event's description lists.
    listed: Vec<usize>,
    overloaded_until: Duration,
}

/// State of a node, as its answers and its silence show it.
#[derive(Clone, Copy, Debug, Default)]
struct NodeView {
    zone: Option<ZoneId>,
    /// Lowest priority that it admits, as it last said.
    level: u16,
    level_until: Duration,
    avoided_until: Duration,
}

impl Nodes {
    pub fn new(configured: usize) -> Nodes {
        let views = vec![NodeView::default(); configured];
        Nodes { views, configured, listed: Vec::new(), overloaded_until: Duration::ZERO }
    }

    /// Returns the number of nodes that are or were known.
    pub fn count(&self) -> usize {
        self.views.len()
    }

    /// Returns true if the event's description lists any.
    pub fn has_addresses(&self) -> bool {
        !self.listed.is_empty()
    }

    /// Replaces the nodes that the event's description lists. A configured edge may be among them.
    pub fn learn(&mut self, listed: &[(usize, Option<ZoneId>)]) {
        self.listed.clear();
        for &(node, zone) in listed {
            self.views.resize(self.views.len().max(node + 1), NodeView::default());
            self.views[node].zone = zone;
            if !self.listed.contains(&node) {
                self.listed.push(node);
            }
        }
    }

    pub fn hear(&mut self, node: usize, answer: &Result<Answer, HttpError>, uptime: Duration) {
        let Ok(answer) = answer else { return self.avoid(node, uptime) };
        let view = &mut self.views[node];
        view.level = header(&answer.headers, LEVEL).unwrap_or(0);
        view.level_until = uptime + LEVEL_VALID_FOR;
        view.avoided_until = Duration::ZERO;
        if view.level > 0 || is_overloaded(answer) {
            self.overloaded_until = uptime + OVERLOAD_FOR;
        }
    }

    /// Notes that a node is silent, or too busy for a user.
    pub fn avoid(&mut self, node: usize, uptime: Duration) {
        self.views[node].avoided_until = uptime + AVOIDED_FOR;
    }

    /// Returns the time for which no second request may be sent.
    pub fn overload_left(&self, uptime: Duration) -> Duration {
        self.overloaded_until.saturating_sub(uptime)
    }

    /// Returns true unless the node has said that it would refuse such a call.
    pub fn admits(&self, node: usize, priority: u16, uptime: Duration) -> bool {
        self.views.get(node).is_some_and(|view| view.level <= priority || view.level_until <= uptime)
    }

    /// Returns the nodes of a round. `near` picks the user's own node, and `stay` is the one to which the user has
    /// moved. Nodes that were recently silent come last.
    pub fn round(&self, near: usize, stay: Option<usize>, priority: u16, uptime: Duration) -> Vec<usize> {
        let mut nodes = self.ranked(near, stay);
        nodes.retain(|node| self.admits(*node, priority, uptime));
        nodes.sort_by_key(|node| uptime < self.views[*node].avoided_until);
        let mut addresses = 0;
        nodes.retain(|node| {
            let is_configured = *node < self.configured;
            addresses += usize::from(!is_configured);
            is_configured || addresses <= ADDRESSES_PER_ROUND
        });
        nodes
    }

    /// Returns the user's node, one listed node of each other zone, the other listed nodes, and the configured edges.
    fn ranked(&self, near: usize, stay: Option<usize>) -> Vec<usize> {
        let own = near.checked_rem(self.listed.len()).map(|place| self.listed[place]);
        let mut nodes = self.listed.clone();
        // Each user has an order of their own, so that the users of a lost node spread over all others.
        nodes.sort_by_cached_key(|node| {
            (Some(*node) != stay, Some(*node) != own, mix(mix(near as u64) ^ *node as u64))
        });
        let mut ahead_in_zone = BTreeMap::<ZoneId, usize>::new();
        let mut turn_of = |node: usize| {
            let Some(zone) = self.views[node].zone else { return 0 };
            *ahead_in_zone.entry(zone).and_modify(|ahead| *ahead += 1).or_default()
        };
        let mut turns: Vec<(usize, usize)> = nodes.into_iter().map(|node| (turn_of(node), node)).collect();
        turns.sort_by_key(|(turn, _)| *turn);
        let around = (0..self.configured).map(|step| (near % self.configured + step) % self.configured);
        let fallback = around.filter(|node| !self.listed.contains(node));
        let mut nodes: Vec<usize> = turns.into_iter().map(|(_, node)| node).chain(fallback).collect();
        nodes.sort_by_key(|node| Some(*node) != stay);
        nodes
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use http::{HeaderMap, StatusCode};

    use super::*;

    const AT: Duration = Duration::from_secs(100);
    const PRIORITY: u16 = 200;

    fn answer(level: u16) -> Result<Answer, HttpError> {
        let headers = HeaderMap::from_iter([(LEVEL, level.into())]);
        Ok(Answer { status: StatusCode::OK, headers, body: Bytes::new() })
    }

    /// One shared name, which is node 0, and three listed nodes in each zone.
    fn nine_listed() -> Nodes {
        let mut nodes = Nodes::new(1);
        let listed: Vec<_> =
            (1..=9).map(|node| (node, ["a", "b", "c"][(node - 1) / 3].parse().ok())).collect();
        nodes.learn(&listed);
        nodes
    }

    #[test]
    fn configured_edges_are_asked_around_without_the_busy_and_the_silent_last() {
        let mut nodes = Nodes::new(3);
        let check = |nodes: &Nodes, near, after_ms, expected: &[usize]| {
            assert_eq!(nodes.round(near, None, PRIORITY, AT + Duration::from_millis(after_ms)), expected);
        };
        check(&nodes, 1, 0, &[1, 2, 0]);
        check(&nodes, usize::MAX, 0, &[0, 1, 2]);
        nodes.avoid(1, AT);
        nodes.hear(2, &answer(PRIORITY + 1), AT);
        check(&nodes, 1, 999, &[0, 1]);
        check(&nodes, 1, 1_000, &[2, 0, 1]);
        check(&nodes, 1, 5_000, &[1, 2, 0]);
        nodes.hear(1, &answer(PRIORITY), AT);
        check(&nodes, 1, 0, &[1, 0]);
    }

    #[test]
    fn a_round_has_one_address_of_each_zone_and_then_the_shared_name() {
        let nodes = nine_listed();
        for (near, stay) in (0..90).flat_map(|near| [(near, None), (near, Some(5))]) {
            let round = nodes.round(near, stay, PRIORITY, AT);
            let zones: BTreeSet<_> = round[..3].iter().map(|node| nodes.views[*node].zone).collect();
            assert_eq!(round[0], stay.unwrap_or(near % 9 + 1));
            assert_eq!(zones.len(), 3, "{round:?}");
            assert_eq!(round[3..], [0]);
        }
    }

    #[test]
    fn the_users_of_one_node_spread_over_all_nodes_of_the_other_zones() {
        let nodes = nine_listed();
        let mut seconds = [0; 10];
        for user in 0..600 {
            seconds[nodes.round(9 * user, None, PRIORITY, AT)[1]] += 1;
        }
        assert!(seconds[4..].iter().all(|users| (60..140).contains(users)), "{seconds:?}");
    }

    #[test]
    fn an_address_that_is_no_longer_listed_is_not_asked() {
        let mut nodes = nine_listed();
        nodes.learn(&[(2, None)]);
        assert_eq!(nodes.round(0, Some(5), PRIORITY, AT), [2, 0]);
    }
}

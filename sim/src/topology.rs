//! The nodes of a run and their roles.
//!
//! ```text
//!   a1 b1 c1    voters: one in each zone stores all data
//!   a2 b2 c2    further nodes, which serve users and store no replica
//! ```
//!
//! Invariant: the three voters come first, in the order of their zones. So further nodes change neither the
//! address nor the random stream of a voter.

use std::collections::BTreeSet;

use admin::config::{Cluster, Node};
use world::subject::NodeRole;
use world::{NodeId, ZoneId};

pub const ZONES: u8 = 3;
/// Maximum number of nodes in a zone that a drill file may ask for.
pub const NODES_PER_ZONE_MAX: u8 = 8;
/// Maximum number of access nodes in a zone of an operator's cluster that are simulated.
const ACCESS_NODES_MAX: u8 = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    machines: Vec<(NodeId, BTreeSet<NodeRole>)>,
    /// Number of nodes in each zone that the build has files for. They have the lowest numbers.
    pub issuers_per_zone: u8,
}

impl Topology {
    /// Returns zones whose first node has every role, and whose other nodes serve shakes and opens.
    pub fn uniform(nodes_per_zone: u8) -> Topology {
        assert!(0 < nodes_per_zone, "a zone has a node");
        let machine = |node: NodeId| match node.number() {
            1 => (node, NodeRole::ALL.iter().copied().collect()),
            _ => (node, BTreeSet::from([NodeRole::Access, NodeRole::Opener])),
        };
        let machines = (1..=nodes_per_zone).flat_map(numbered).map(machine).collect();
        Topology { machines, issuers_per_zone: nodes_per_zone }
    }

    /// Returns the part of an operator's cluster that is simulated: in each zone the first access nodes, the
    /// voter, and a node for every other role. If the cluster has no payers, the voters pay.
    ///
    /// Fails, with the fix, if the cluster could not run an event.
    pub fn of_cluster(cluster: &Cluster) -> Result<Topology, String> {
        if let Some(zone) = cluster.zones().into_iter().find(|zone| ZONES <= zone.index()) {
            return Err(format!(
                "the cluster cannot run an event, because builds support only the zones a, b and c: rename zone {zone}"
            ));
        }
        if let Some(node) = numbered(1).find(|node| !issues(cluster, *node)) {
            return Err(format!(
                "the cluster cannot run an event, because builds have files for {node}, which is no access node: \
                 in each zone, give that role to the lowest-numbered nodes"
            ));
        }
        let issuers_per_zone = Topology::issuers_in(cluster).min(ACCESS_NODES_MAX);
        let mut sorted: Vec<&Node> = cluster.nodes.iter().collect();
        sorted.sort_by_key(|node| (!cluster.is_voter(node.id), node.id));
        let is_chosen = |node: &&Node| cluster.is_voter(node.id) || node.id.number() <= issuers_per_zone;
        let (mut chosen, others): (Vec<&Node>, Vec<&Node>) = sorted.into_iter().partition(is_chosen);
        for node in others {
            let zone = node.id.zone();
            let is_played =
                |role: &NodeRole| chosen.iter().any(|other| other.id.zone() == zone && other.plays(*role));
            if !node.roles.iter().all(is_played) {
                chosen.push(node);
            }
        }
        let lacks_payers = cluster.payers().next().is_none();
        let machine = |node: &Node| {
            let mut roles = node.roles.clone();
            roles.extend((lacks_payers && cluster.is_voter(node.id)).then_some(NodeRole::Payer));
            (node.id, roles)
        };
        Ok(Topology { machines: chosen.into_iter().map(machine).collect(), issuers_per_zone })
    }

    /// Returns the largest `--nodes-per-zone` with which a build fits the cluster.
    pub fn issuers_in(cluster: &Cluster) -> u8 {
        let fits = |number: &u8| numbered(*number).all(|node| issues(cluster, node));
        (1..=u8::MAX).take_while(fits).last().unwrap_or(0)
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.machines.iter().map(|(node, _)| *node).collect()
    }

    pub fn voters(&self) -> Vec<NodeId> {
        self.nodes().into_iter().take(ZONES.into()).collect()
    }

    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters().contains(&node)
    }

    /// Returns true if the build has files for the node.
    pub fn is_issuer(&self, node: NodeId) -> bool {
        node.number() <= self.issuers_per_zone
    }

    /// Returns the roles of a node; none if there is no such node.
    pub fn roles(&self, node: NodeId) -> BTreeSet<NodeRole> {
        let machine = self.machines.iter().find(|(known, _)| *known == node);
        machine.map(|(_, roles)| roles.clone()).unwrap_or_default()
    }

    /// Returns the node to which a balancer sends the opens of this node's users: itself, or else an opener
    /// of its zone.
    pub fn opener_for(&self, node: NodeId) -> NodeId {
        let neighbours = self.nodes().into_iter().filter(|other| other.zone() == node.zone());
        let mut candidates = std::iter::once(node).chain(neighbours);
        candidates.find(|other| self.roles(*other).contains(&NodeRole::Opener)).expect("a zone has an opener")
    }
}

/// Returns the node with this number in each zone.
fn numbered(number: u8) -> impl Iterator<Item = NodeId> {
    (0..ZONES).filter_map(ZoneId::from_index).filter_map(move |zone| NodeId::new(zone, number))
}

fn issues(cluster: &Cluster, node: NodeId) -> bool {
    cluster.node(node).is_ok_and(|node| node.plays(NodeRole::Access))
}

#[cfg(test)]
pub(crate) mod tests;

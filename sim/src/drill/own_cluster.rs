//! The operator's own cluster, reduced to a size that a drill can simulate.
//!
//! Invariant: every simulated node has its real name, and the report names every reduction.

use admin::config::{Cluster, Raft};
use serde::{Deserialize, Serialize};
use world::NodeId;
use world::subject::NodeRole;

use crate::schedule::{list, span};
use crate::topology::Topology;

/// Maximum number of data groups, and of queue partitions. Each costs heartbeats throughout a run.
const GROUPS_MAX: u32 = 3;
/// Least and greatest silence after which a follower starts an election.
const SILENCE_IN_TIMEOUTS: [u64; 2] = [3, 4];

#[derive(Clone, Debug)]
pub struct OwnCluster {
    pub topology: Topology,
    pub raft: Raft,
    pub scale: ClusterScale,
}

/// Sizes of the real cluster and of the simulated one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterScale {
    /// Path of `cluster.toml`, as the operator gave it.
    pub file: String,
    pub nodes: usize,
    pub simulated_nodes: Vec<NodeId>,
    pub data_groups: u32,
    pub simulated_data_groups: u32,
    pub partitions: u32,
    pub simulated_partitions: u32,
    pub election_timeout_ms: u64,
    /// Access nodes that no build has files for, because another zone lacks their number.
    pub nodes_without_packets: Vec<NodeId>,
}

impl OwnCluster {
    /// Reduces a cluster. Fails, with the fix, if it could not run an event.
    pub fn new(cluster: &Cluster, file: String) -> Result<OwnCluster, String> {
        let topology = Topology::of_cluster(cluster)?;
        let issuers = Topology::issuers_in(cluster);
        let access_nodes = cluster.nodes.iter().filter(|node| node.plays(NodeRole::Access));
        let idle = access_nodes.map(|node| node.id).filter(|node| issuers < node.number());
        let mut simulated_nodes = topology.nodes();
        simulated_nodes.sort_unstable();
        let scale = ClusterScale {
            file,
            nodes: cluster.nodes.len(),
            simulated_nodes,
            data_groups: cluster.kv.data_groups,
            simulated_data_groups: cluster.kv.data_groups.min(GROUPS_MAX),
            partitions: cluster.queue.partitions,
            simulated_partitions: cluster.queue.partitions.min(GROUPS_MAX),
            election_timeout_ms: cluster.raft.election_timeout_ms,
            nodes_without_packets: idle.collect(),
        };
        Ok(OwnCluster { topology, raft: cluster.raft, scale })
    }
}

impl ClusterScale {
    /// Describes the simulated cluster, one fact a sentence.
    pub fn sentences(&self) -> Vec<String> {
        let part = |simulated: usize, real: usize| match simulated < real {
            true => format!("{simulated} of {real}"),
            false => format!("all {real}"),
        };
        let nodes = part(self.simulated_nodes.len(), self.nodes);
        let mut sentences = vec![format!("Cluster: {nodes} nodes, {}.", list(&self.simulated_nodes))];
        if self.simulated_data_groups < self.data_groups || self.simulated_partitions < self.partitions {
            let groups = part(self.simulated_data_groups as usize, self.data_groups as usize);
            let partitions = part(self.simulated_partitions as usize, self.partitions as usize);
            sentences.push(format!("Storage: {groups} data groups and {partitions} queue partitions."));
        }
        if self.election_timeout_ms != Raft::default().election_timeout_ms {
            let timeout_ms = self.election_timeout_ms;
            let [soonest, latest] = SILENCE_IN_TIMEOUTS.map(|timeouts| span(timeouts * timeout_ms));
            sentences.push(format!(
                "Elections: with raft.election_timeout_ms = {timeout_ms}, a lost leader is replaced after \
                 {soonest} to {latest}."
            ));
        }
        if !self.nodes_without_packets.is_empty() {
            sentences.push(format!(
                "Not simulated: {}. A build names only the access nodes that every zone has, and further ones \
                 share their files.",
                list(&self.nodes_without_packets)
            ));
        }
        sentences
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::tests::cluster;

    #[test]
    fn every_reduction_is_named_and_a_node_without_packets_gets_a_warning() {
        let mut cluster = cluster("abc", "1 2=access+opener");
        cluster.nodes.pop();
        cluster.queue.partitions = 16;
        let own = OwnCluster::new(&cluster, "cluster.toml".to_owned()).expect("a cluster");
        let sentences = own.scale.sentences();
        assert_eq!(sentences[0], "Cluster: 3 of 5 nodes, a1, b1 and c1.");
        assert_eq!(sentences[1], "Storage: all 2 data groups and 3 of 16 queue partitions.");
        assert!(sentences[2].starts_with("Not simulated: a2 and b2."), "{sentences:?}");
    }
}

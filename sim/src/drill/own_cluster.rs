//! The operator's own cluster, reduced to a size that a drill can simulate.
//!
//! Invariant: every simulated node has its real name, and the report names every reduction.

use admin::config::{Cluster, Raft};
use serde::{Deserialize, Serialize};
use world::NodeId;
use world::subject::NodeRole;
use world::text::Language;

use super::Names;
use crate::schedule::{list_in, span};
use crate::topology::Topology;

/// Maximum number of data groups, and of queue partitions. Each costs heartbeats throughout a run.
const GROUPS_MAX: u32 = 3;
/// Least and greatest silence after which a follower starts an election.
const SILENCE_IN_TIMEOUTS: [u64; 2] = [3, 4];

#[derive(Clone, Debug)]
pub struct OwnCluster {
    pub topology: Topology,
    pub raft: Raft,
    pub names: Names,
    /// True if phones do not call the nodes themselves.
    pub is_proxied: bool,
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
        let is_proxied = !cluster.serves_site();
        let addresses = cluster.public_addresses();
        let are_all_named = !addresses.is_empty() && addresses.iter().all(|address| address.zone.is_some());
        let names = if is_proxied || are_all_named { Names::Many } else { Names::One };
        Ok(OwnCluster { topology, raft: cluster.raft, names, is_proxied, scale })
    }
}

impl ClusterScale {
    /// Describes the simulated cluster, one fact a sentence.
    pub fn sentences(&self, language: Language) -> Vec<String> {
        let part = |simulated: usize, real: usize| match simulated < real {
            true => language.pick(format!("{simulated} of {real}"), format!("{real} 个中的 {simulated} 个")),
            false => language.pick(format!("all {real}"), format!("全部 {real} 个")),
        };
        let nodes = part(self.simulated_nodes.len(), self.nodes);
        let names = list_in(&self.simulated_nodes, language);
        let mut sentences =
            vec![language.pick(
                format!("Cluster: {nodes} nodes, {names}."),
                format!("集群：{nodes}节点，即 {names}。"),
            )];
        if self.simulated_data_groups < self.data_groups || self.simulated_partitions < self.partitions {
            let groups = part(self.simulated_data_groups as usize, self.data_groups as usize);
            let partitions = part(self.simulated_partitions as usize, self.partitions as usize);
            sentences.push(language.pick(
                format!("Storage: {groups} data groups and {partitions} queue partitions."),
                format!("存储：{groups}数据组，{partitions}队列分区。"),
            ));
        }
        if self.election_timeout_ms != Raft::default().election_timeout_ms {
            let timeout_ms = self.election_timeout_ms;
            let [soonest, latest] = SILENCE_IN_TIMEOUTS.map(|timeouts| span(timeouts * timeout_ms));
            let setting = format!("raft.election_timeout_ms = {timeout_ms}");
            sentences.push(language.pick(
                format!("Elections: with {setting}, a lost leader is replaced after {soonest} to {latest}."),
                format!("选举：在 {setting} 时，失联的主节点在 {soonest} 到 {latest} 后被替换。"),
            ));
        }
        if !self.nodes_without_packets.is_empty() {
            let idle = list_in(&self.nodes_without_packets, language);
            sentences.push(language.pick(
                format!(
                    "Not simulated: {idle}. A build names only the access nodes that every zone has, and further \
                     ones share their files."
                ),
                format!("未模拟：{idle}。红包文件只分配给每个可用区都有的接入节点，其余节点共用这些文件。"),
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
    fn phones_have_many_names_only_if_each_access_node_has_its_own() {
        let names = |table: &str| {
            let cluster =
                Cluster { site: Some(toml::from_str(table).expect("a table")), ..cluster("abc", "1") };
            OwnCluster::new(&cluster, String::new()).expect("a cluster").names
        };
        let two = "shared = ['x.org']\nnodes.a1 = 'a.org'\nnodes.b1 = 'b.org'";
        assert_eq!(names("shared = ['x.org']"), Names::One);
        assert_eq!(names(two), Names::One);
        assert_eq!(names(&format!("{two}\nnodes.c1 = 'c.org'")), Names::Many);
    }

    #[test]
    fn every_reduction_is_named_and_a_node_without_packets_gets_a_warning() {
        let mut cluster = cluster("abc", "1 2=access+opener");
        cluster.nodes.pop();
        cluster.queue.partitions = 16;
        let own = OwnCluster::new(&cluster, "cluster.toml".to_owned()).expect("a cluster");
        let sentences = own.scale.sentences(Language::English);
        assert_eq!(sentences[0], "Cluster: 3 of 5 nodes, a1, b1 and c1.");
        assert_eq!(sentences[1], "Storage: all 2 data groups and 3 of 16 queue partitions.");
        assert!(sentences[2].starts_with("Not simulated: a2 and b2."), "{sentences:?}");
    }
}

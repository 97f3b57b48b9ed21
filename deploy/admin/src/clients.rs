//! Clients of a cluster's KV and queue that try the nearest node first.

use std::sync::Arc;

use kvsvr::client::{Client as KvClient, ClientConfig as KvClientConfig};
use queue::client::QueueClient;
use world::NodeId;
use world::net::Net;

use crate::config::Cluster;
use crate::error::{Context, ErrorKind, Result};

pub fn kv(cluster: &Cluster, net: &Arc<dyn Net>, near: Option<NodeId>) -> KvClient {
    KvClient::new(Arc::clone(net), KvClientConfig::new(endpoints(cluster, near), cluster.kv.data_groups))
}

pub fn queue(cluster: &Cluster, net: &Arc<dyn Net>, near: Option<NodeId>) -> Result<QueueClient> {
    let endpoints = endpoints(cluster, near);
    QueueClient::new(net, cluster.queue.partitions, &endpoints)
        .context(ErrorKind::Invalid, "the addresses of the queue")
}

/// The members of all groups, one a zone; `near` first, because most calls can be served there.
fn endpoints(cluster: &Cluster, near: Option<NodeId>) -> Vec<(NodeId, String)> {
    let voters = cluster.nodes.iter().filter(|node| cluster.is_voter(node.id));
    let mut endpoints: Vec<(NodeId, String)> = voters.map(|node| (node.id, node.peers.clone())).collect();
    let zone = near.map(NodeId::zone);
    endpoints.sort_by_key(|(node, _)| (Some(*node) != near, Some(node.zone()) != zone, *node));
    endpoints
}

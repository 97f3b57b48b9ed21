//! Lets a node's opener reach the node's own partitions without a connection.
//!
//! Invariant: the shortcut is taken only if the peers port would allow the call to the node's current
//! certificate. Otherwise the call goes to that port, which says what is wrong.

use std::sync::Arc;

use admin::config::{Cluster, Node};
use async_trait::async_trait;
use queue::client::LocalPartitions;
use queue::partition::Partition;
use queue::wire::PartitionError;
use queue::wire::pb::{EnqueueReply, EnqueueRequest};
use world::NodeId;
use world::net::Tls;
use world::net::directory::Held;
use world::rights::PortKind;
use world::subject::NodeRole;

use crate::authority::rights::check_call;

const ENQUEUE: &str = "/hongbao.queue.v1.Queue/Enqueue";

pub(super) struct OwnPartitions {
    node: NodeId,
    is_opener: bool,
    cluster: String,
    tls: Option<Arc<Tls>>,
    partitions: Arc<Held<Partition>>,
}

impl OwnPartitions {
    pub fn new(
        cluster: &Cluster,
        node: &Node,
        tls: Option<Arc<Tls>>,
        partitions: &Arc<Held<Partition>>,
    ) -> OwnPartitions {
        OwnPartitions {
            node: node.id,
            is_opener: node.plays(NodeRole::Opener),
            cluster: cluster.name.clone(),
            tls,
            partitions: Arc::clone(partitions),
        }
    }

    fn may_enqueue(&self) -> bool {
        let Some(tls) = &self.tls else { return self.is_opener };
        let subject = tls.certificate().subject(&self.cluster);
        let has_role = subject.is_some_and(|subject| check_call(PortKind::Peers, ENQUEUE, &subject).is_ok());
        has_role && !tls.is_revoked()
    }
}

#[async_trait]
impl LocalPartitions for OwnPartitions {
    fn serves(&self, node: NodeId) -> bool {
        node == self.node && self.may_enqueue()
    }

    async fn enqueue(&self, request: EnqueueRequest) -> Result<EnqueueReply, PartitionError> {
        queue::service::enqueue(&self.partitions, request).await
    }
}

//! The etcd v3 API over the control group. Every member serves reads and watches. A follower forwards a write
//! once, to the leader's peers port.
//!
//! Invariant: only the member id in the header tells a client whether a follower or the leader answered.

mod auth;
mod http;
mod kv;
mod leader;
mod maintenance;
pub(crate) mod metrics;
mod recipes;
mod rights;
mod watch;

pub(crate) use http::EtcdPort;
use leader::other_answer;
pub(crate) use leader::{Forwarder, LeaderMonitor};
pub(crate) use watch::WatchService;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use tokio::sync::{Semaphore, watch as signal};
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Request, Response, Status, Streaming};
use world::NodeId;

use self::metrics::Metrics;
use crate::auth::Authenticator;
use crate::control_port::ControlPort;
use crate::lease::LeaseManager;
use crate::machine::control::{self, alarm};
use crate::outcome::CallError;
use crate::quota::Quota;
use crate::wire::*;

/// The etcd release whose behaviour is served.
pub const ETCD_VERSION: &str = "3.5.21";
/// The cluster version. etcd reports it without the patch level.
const CLUSTER_VERSION: &str = "3.5.0";

/// Services of the etcd port that report health and are listed by reflection.
pub(crate) const SERVICES: [&str; 8] = [
    "etcdserverpb.KV",
    "etcdserverpb.Watch",
    "etcdserverpb.Auth",
    "etcdserverpb.Lease",
    "etcdserverpb.Cluster",
    "etcdserverpb.Maintenance",
    "v3lockpb.Lock",
    "v3electionpb.Election",
];

/// A member as etcd's clients see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    pub node: NodeId,
    /// Address for its peers: `host:port`.
    pub peer_address: String,
    /// Address for etcd's clients: `host:port`.
    pub etcd_address: String,
    /// `https` if its ports speak TLS, else `http`.
    pub scheme: &'static str,
}

pub(crate) type Answer<T> = Result<Response<T>, Status>;
pub(crate) type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// This node's etcd endpoint. It implements one trait for each gRPC service.
#[derive(Clone)]
pub struct Endpoint {
    pub(crate) identity: Identity,
    /// The nodes that `cluster.toml` names.
    pub(crate) nodes: Arc<Vec<MemberInfo>>,
    pub(crate) port: ControlPort,
    pub(crate) leader: Arc<LeaderMonitor>,
    pub(crate) forwarder: Forwarder,
    pub(crate) authenticator: Authenticator,
    pub(crate) quota: Quota,
    pub(crate) lease_manager: Arc<LeaseManager>,
    pub(crate) watch: WatchService,
    pub(crate) metrics: Arc<Metrics>,
    /// Returns the bytes that the node's state takes on its disk.
    pub(crate) state_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Permits for snapshots that are being sent.
    pub(crate) snapshots: Arc<Semaphore>,
    /// Turns true when streams have to end.
    pub(crate) stopping: signal::Receiver<bool>,
}

/// Fields of every response header besides the revision.
#[derive(Clone, Debug)]
pub struct Identity {
    pub cluster_id: u64,
    pub node: NodeId,
}

impl Identity {
    /// Fills in every field of a header except the revision.
    pub(crate) fn fill(&self, header: &mut ResponseHeader, port: &ControlPort) {
        header.cluster_id = self.cluster_id;
        header.member_id = member_id(self.node);
        header.raft_term = port.group.standing().term;
    }
}

/// Returns true if the client sent `hasleader`, so that a member without a leader must not serve it.
fn leader_wanted(metadata: &MetadataMap) -> bool {
    metadata.get("hasleader").is_some_and(|value| value.as_bytes() == b"true")
}

/// Returns the member id under which etcd's clients see a node.
pub fn member_id(node: NodeId) -> u64 {
    u64::from(node.as_u16())
}

/// Rejects a call that exceeds a limit, and counts the rejection in the port's metrics.
fn at_cap<T>(request: &Request<T>, why: &str) -> Status {
    request.extensions().get().into_iter().for_each(world::net::Caller::call_refused);
    CallError::Overloaded(why.to_owned()).status()
}

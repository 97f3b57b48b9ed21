//! Assembles the services of both ports from a node's members of the groups.
//!
//! ```text
//!   peers port   native DataKv (system group, data groups), ControlHop (commands that followers forward)
//!   etcd port    etcd KV, Watch, Lease, Auth, Cluster, Maintenance, Lock, Election;
//!                gRPC health and reflection; HTTP /health /livez /readyz /version /metrics
//! ```
//!
//! Not here: listeners and shutdown. The binary owns those.

use std::sync::Arc;

use replica::member::Member;
use tokio::sync::{Semaphore, watch};
use tonic::service::Routes;
use world::Clock;
use world::net::Net;
use world::net::directory::{Directory, Listing};

use crate::api::Kv;
use crate::auth::Authenticator;
use crate::control_port::ControlPort;
use crate::etcd::{Endpoint, EtcdPort, Forwarder, Identity, MemberInfo, SERVICES, WatchService};
use crate::lease::LeaseManager;
use crate::limits::{ANSWER_BYTES_MAX, MESSAGE_BYTES_MAX, SNAPSHOTS_MAX};
pub use crate::native::{DataGroups, Excerpt, SystemReads};
use crate::native::{NativeService, Rights, SystemGroup, SystemService};
use crate::outcome::CallError;
use crate::quota::Quota;
use crate::record_history;
use crate::wire::*;
use crate::witness::RemoteWitnesses;

/// The KV services of one node.
#[derive(Clone)]
pub struct KvServer {
    system: Arc<SystemService>,
    data: DataGroups,
    endpoint: Endpoint,
    stopping: watch::Sender<bool>,
}

/// A node's members of the groups, and the rights checks for native calls.
pub struct KvGroups {
    /// Group of the cluster's own records.
    pub system: Arc<dyn Member>,
    pub record_rights: Rights<TxnRequest>,
    pub command_rights: Rights<Unit>,
    /// Group 0, which holds the keys of etcd's clients.
    pub control: Arc<dyn Member>,
    pub data: DataGroups,
}

impl KvServer {
    /// Returns services over the node's groups. `members` are the nodes of the control group, `state_bytes`
    /// returns the size of the node's state, `quota` bounds the keys of etcd's clients.
    pub fn new(
        identity: Identity,
        members: Vec<MemberInfo>,
        net: Arc<dyn Net>,
        clock: Arc<dyn Clock>,
        groups: KvGroups,
        state_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
        quota: Quota,
    ) -> KvServer {
        let system = ControlPort { group: groups.system };
        let port = ControlPort { group: groups.control };
        let addresses = members.iter().map(|member| (member.node, member.peer_address.clone()));
        let peers = Directory::new(net, Listing::of(addresses));
        let stopping = watch::Sender::new(false);
        let authenticator = Authenticator::new(port.clone(), Arc::clone(&clock));
        let system_watch = WatchService::new(system.clone(), identity.clone(), stopping.clone(), None);
        let authorized = Some(authenticator.clone());
        let watch = WatchService::new(port.clone(), identity.clone(), stopping.clone(), authorized);
        let endpoint = Endpoint {
            nodes: Arc::new(members),
            leader: Arc::clone(&watch.leader),
            forwarder: Forwarder::new(peers),
            authenticator,
            quota,
            lease_manager: LeaseManager::new(port.clone(), identity.node, clock),
            watch,
            metrics: Arc::default(),
            state_bytes,
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            stopping: stopping.subscribe(),
            identity,
            port,
        };
        let KvGroups { record_rights, command_rights, data, .. } = groups;
        let reads = Arc::default();
        let system =
            SystemService { reads, port: system, record_rights, command_rights, watch: system_watch };
        KvServer { system: Arc::new(system), data, endpoint, stopping }
    }

    /// Expires leases, counts leader changes and compacts the system group. Must run as long as the services do.
    pub async fn run(self) {
        tokio::join!(
            Arc::clone(&self.endpoint.lease_manager).run(),
            self.endpoint.count_leaders(),
            record_history::keep_short(&self.system.port),
        );
    }

    /// Returns true once this member of the system group has dropped its history below `revision`. If the
    /// member leads, it proposes that. Call it on every voter until it returns true.
    pub async fn drop_record_history(&self, revision: i64) -> Result<bool, CallError> {
        record_history::drop_below(&self.system.port, revision).await
    }

    pub fn system_reads(&self) -> Arc<SystemReads> {
        Arc::clone(&self.system.reads)
    }

    /// Ends the streams that never end by themselves. A graceful shutdown waits for them otherwise.
    pub fn end_streams(&self) {
        self.stopping.send_replace(true);
    }

    /// Adds the services of the peers port.
    pub fn peer_routes(&self, routes: Routes) -> Routes {
        let system = SystemGroup::Here(Arc::clone(&self.system));
        let routes = add_native(routes, NativeService { system, data: self.data.clone() });
        let forward = control_hop_server::ControlHopServer::new(self.endpoint.clone());
        routes.add_service(forward.max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Returns the service of the etcd port; its server has to accept HTTP/1 as well.
    pub fn etcd_port(&self) -> EtcdPort {
        let endpoint = || self.endpoint.clone();
        let kv = kv_server::KvServer::new(endpoint())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(usize::MAX);
        let watch = watch_server::WatchServer::new(self.endpoint.watch.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(usize::MAX);
        let reflection = || {
            let builder = tonic_reflection::server::Builder::configure();
            let builder = builder.register_encoded_file_descriptor_set(DESCRIPTORS);
            let services = SERVICES.into_iter().chain(["grpc.health.v1.Health"]);
            services.fold(builder, |builder, service| builder.with_service_name(service))
        };
        let known = "the descriptors were encoded when this was compiled";
        let routes = Routes::new(kv.clone())
            .add_service(grpc_health::health_server::HealthServer::new(endpoint()))
            .add_service(reflection().build_v1().expect(known))
            .add_service(reflection().build_v1alpha().expect(known))
            .add_service(watch)
            .add_service(auth_server::AuthServer::new(endpoint()))
            .add_service(lease_server::LeaseServer::new(endpoint()))
            .add_service(lock::lock_server::LockServer::new(endpoint()))
            .add_service(election::election_server::ElectionServer::new(endpoint()))
            .add_service(cluster_server::ClusterServer::new(endpoint()))
            .add_service(maintenance_server::MaintenanceServer::new(endpoint()));
        EtcdPort::new(kv, routes.into_axum_router(), endpoint())
    }
}

/// Adds the service of the peers port on a node that holds only data groups. It reads witnesses through `kv`.
pub fn data_routes(routes: Routes, data: DataGroups, kv: Arc<dyn Kv>) -> Routes {
    let system = SystemGroup::Elsewhere(Arc::new(RemoteWitnesses::new(kv)));
    add_native(routes, NativeService { system, data })
}

fn add_native(routes: Routes, service: NativeService) -> Routes {
    let server = data_kv_server::DataKvServer::new(service)
        .max_decoding_message_size(ANSWER_BYTES_MAX)
        .max_encoding_message_size(usize::MAX);
    routes.add_service(server)
}

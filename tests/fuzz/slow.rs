//! The methods that would slow the other targets down: Raft's service with a running member behind it, called by the
//! group's other voter; passwords; reflection. No call panics.

#![no_main]

mod port;

use std::io;
use std::sync::{Arc, LazyLock};

use kvsvr::testing::trio::lone_server;
use libfuzzer_sys::fuzz_target;
use prost::Message;
use replica::config::ReplicaConfig;
use replica::engine::sim::{SimDisk, SimEngine};
use replica::host::{Engines, Host, HostConfig};
use replica::identity::Identity;
use replica::log::LogWriter;
use replica::member_id::{DiskNo, MemberId};
use replica::testing::{Sums, nodes};
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt;
use world::clock::ManualClock;
use world::mux::Calls;
use world::net::{Connection, Incoming, Net};
use world::{GroupId, NodeId, UnixMs};

static RAFT: LazyLock<Vec<String>> = LazyLock::new(|| port::methods(&["base/replica/proto"]));
static ETCD: LazyLock<Vec<String>> = LazyLock::new(|| {
    // With what makes passwords count.
    let auth = port::SLOW.into_iter().chain(["/UserGrantRole", "/AuthEnable"]);
    let reflection =
        ["v1", "v1alpha"].map(|it| format!("/grpc.reflection.{it}.ServerReflection/ServerReflectionInfo"));
    auth.map(|method| format!("/etcdserverpb.Auth{method}")).chain(reflection).collect()
});

/// A network that reaches nobody: inputs name addresses.
struct Nowhere;

#[tonic::async_trait]
impl Net for Nowhere {
    async fn listen(&self, _: &str) -> io::Result<Incoming> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _: &str) -> io::Result<Connection> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

fn member(node: NodeId) -> MemberId {
    MemberId { node, disk: DiskNo::new(1).expect("not 0") }
}

fn host(node: NodeId) -> Arc<Host> {
    let [log, state] = [(); 2].map(|()| SimEngine::open(&SimDisk::new()));
    let log_writer = LogWriter::start_task(log.clone(), Arc::new(|| Box::pin(async {})));
    let identity = Identity { cluster: "test".to_owned(), member: member(node), starts: 1, settings: None };
    let config = HostConfig { identity, replica: ReplicaConfig::default() };
    let clock = Arc::new(ManualClock::at(UnixMs(1)));
    Host::start(config, Arc::new(Nowhere), clock, Engines { log, log_writer, state }).expect("a host")
}

fuzz_target!(|input: &[u8]| {
    let Some((choice, body)) = input.split_first() else { return };
    let calls = Calls::decode(body).unwrap_or_default().calls;
    if *choice == 0 {
        return port::call(&calls, &ETCD, async || {
            lone_server(Arc::new(ManualClock::at(UnixMs(1)))).etcd_port()
        });
    }
    port::call(&calls, &RAFT, async || {
        let [own, other, _] = nodes();
        let host = host(own);
        let voters = [(own, "127.0.0.1:1".to_owned()), (other, "127.0.0.1:2".to_owned())];
        host.add_group(GroupId(0), Sums::default(), &voters, other).await.expect("a member");
        host.peer_routes().map_request(move |mut request: Request<Body>| {
            let id = |node| format!("{:016x}", member(node).raft_id());
            // The cluster `test`, in base64.
            let envelope =
                [("cluster-bin", "dGVzdA".to_owned()), ("from", id(other)), ("to", id(host.node()))];
            for (name, value) in envelope {
                let name: tonic::codegen::http::HeaderName =
                    format!("x-hongbao-{name}").parse().expect("a name");
                request.headers_mut().insert(name, value.parse().expect("a value"));
            }
            request
        })
    });
});

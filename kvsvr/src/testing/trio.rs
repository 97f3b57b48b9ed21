//! Three members of the control group that share one in-memory machine and serve on loopback. Requests take
//! every path through followers and leaders, without Raft's delays. No member lags.
//!
//! Invariant: at most one member leads, and a new leader starts a new term.

use std::convert::Infallible;
use std::sync::Arc;

use replica::member::Member;
use replica::testing::Local;
pub use replica::testing::nodes;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;
use world::net::directory::Held;
use world::net::{Limits, Port, RefusalCounters, TcpNet, incoming};
use world::{Clock, NodeId};

use crate::etcd::{Identity, MemberInfo};
use crate::machine::control::ControlMachine;
use crate::machine::data::DataMachine;
use crate::procedure::{Decision, Procedure};
use crate::quota::Quota;
use crate::server::{DataGroups, KvGroups, KvServer};

/// A procedure that returns the witness if the command is its key.
const WITNESS: Procedure = Procedure {
    tables: &[],
    decide: |state, key| {
        let answer = state.witness().filter(|witness| witness.key == key).ok_or("no witness")?.value.clone();
        Ok(Decision::new(Vec::new(), answer))
    },
};

/// Three members that serve on loopback until they are dropped.
pub struct Trio {
    /// The shared machine and its leader, which is a1 at first.
    pub shared: Arc<Local<ControlMachine>>,
    /// The machine of the data group, which a1 leads.
    pub data: Arc<Local<DataMachine>>,
    /// Their nodes and addresses; the first is a1.
    pub members: Vec<MemberInfo>,
    /// Refusals of all their ports.
    pub refusals: Arc<RefusalCounters>,
    servers: Vec<KvServer>,
    // Ends them when it is dropped.
    _tasks: JoinSet<()>,
}

impl Trio {
    /// Starts the members. They read the time from `clock`.
    pub async fn start(clock: Arc<dyn Clock>) -> Trio {
        let shared = Local::new(ControlMachine::PLAIN);
        let mut members = Vec::new();
        let mut listeners = Vec::new();
        for node in nodes() {
            let peers = listen().await;
            let etcd = listen().await;
            let peer_address = address(&peers);
            let etcd_address = address(&etcd);
            members.push(MemberInfo { node, peer_address, etcd_address, scheme: "http" });
            listeners.push((peers, etcd));
        }
        let data = Local::new(DataMachine { procedure: WITNESS, group: 0, groups: 1 });
        let mut servers = Vec::new();
        let mut tasks = JoinSet::new();
        let refusals = Arc::default();
        for (node, (peers, etcd)) in nodes().into_iter().zip(listeners) {
            let server = server(node, members.clone(), Arc::clone(&clock), (&shared, &data));
            let routes = server.peer_routes(tonic::service::Routes::default());
            tasks.spawn(serve(peers, routes.prepare(), Arc::clone(&refusals)));
            tasks.spawn(serve(etcd, server.etcd_port(), Arc::clone(&refusals)));
            tasks.spawn(server.clone().run());
            servers.push(server);
        }
        Trio { shared, data, members, refusals, servers, _tasks: tasks }
    }

    /// Connects to the etcd port of the member with this index; 0 is a1.
    pub async fn channel(&self, number: usize) -> Channel {
        let url = format!("http://{}", self.members[number].etcd_address);
        Channel::from_shared(url).expect("a URL").connect().await.expect("the member listens")
    }

    /// Ends the streams that never end by themselves, as a stopping node does.
    pub fn end_streams(&self) {
        self.servers.iter().for_each(KvServer::end_streams);
    }
}

fn server(
    node: NodeId,
    members: Vec<MemberInfo>,
    clock: Arc<dyn Clock>,
    (control, data): (&Arc<Local<ControlMachine>>, &Arc<Local<DataMachine>>),
) -> KvServer {
    let control = control.member(node);
    let groups = KvGroups {
        system: control.clone(),
        record_rights: |_, _| Ok(()),
        command_rights: |_, _| Ok(()),
        control,
        data: DataGroups {
            members: Held::all_of(vec![data.member(node) as Arc<dyn Member>]),
            write_rights: |_, _| Ok(()),
            read_rights: |_, _| Ok(()),
            excerpt: Arc::new(|record, _| record),
        },
    };
    let identity = Identity { cluster_id: 0xC1, node };
    KvServer::new(identity, members, Arc::new(TcpNet), clock, groups, Arc::new(|| 4_096), Quota::new(0))
}

/// Returns the services of a member that leads and listens nowhere.
pub fn lone_server(clock: Arc<dyn Clock>) -> KvServer {
    let data = Local::new(DataMachine { procedure: WITNESS, group: 0, groups: 1 });
    let node = nodes()[0];
    let nowhere = || "127.0.0.1:1".to_owned();
    let member = MemberInfo { node, peer_address: nowhere(), etcd_address: nowhere(), scheme: "http" };
    server(node, vec![member], clock, (&Local::new(ControlMachine::PLAIN), &data))
}

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.expect("loopback has free ports")
}

fn address(listener: &TcpListener) -> String {
    listener.local_addr().expect("it listens").to_string()
}

async fn serve<S>(listener: TcpListener, service: S, refusals: Arc<RefusalCounters>)
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send,
{
    let limits = Limits { calls: 4_096, memory_bytes: 64 << 20, ..Limits::for_programs("test") };
    world::net::serve(
        incoming(listener),
        service,
        Port { refusals, ..limits.into() },
        std::future::pending(),
    )
    .await;
}

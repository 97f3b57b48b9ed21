//! Assembles a node from its roles: replica host, KV, queue, access, opener, settler and listeners.
//!
//! ```text
//!   voter              on a storage node: replicas, Raft and peers ports; on a zone's first also the etcd port
//!   access, opener     edge; with both also long links, and the port for phones if there is a site
//!   settler            takes openings from the queue
//!   payer              pays released money through the back end
//!   control            writes its zone's initial records; the office, if `cluster.toml` says so
//!   all                admin port
//! ```
//! Invariant: roles reach the outside world only through [`Environment`], which the simulator replaces.

mod background;
mod environment;
mod groups;
mod local_queue;

use std::sync::Arc;
use std::time::Duration;

use access::edge::Edge;
use access::mirror::Mirror;
use access::node::AccessNode;
use admin::config::{CONTROL_GROUP, Cluster, Node, group_name};
use admin::error::{Context, ErrorKind, OpError, Result};
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use kvsvr::control_member::ControlMember;
use kvsvr::server::KvServer;
use payment::payout::payer::PayerStatus;
use replica::host::{Host, HostConfig};
use replica::log::LogWriter;
use tokio::sync::{mpsc, watch};
use world::net::{Incoming, Net, Port};
use world::rights::PortKind;
use world::subject::NodeRole;
use world::{Clock, NodeId};

use self::background::{Background, FOLLOWED_RECORDS};
pub use self::environment::{Environment, Tuning};
use self::groups::Groups;
use crate::authority::direct_writes::{DirectWrites, Journalled};
use crate::authority::people::takes_two;
use crate::authority::rights::Checked;
use crate::context::AdminContext;
use crate::deletion::janitor::Janitor;
use crate::endpoints;
use crate::event::{participants, traffic};
use crate::files::issue_journals::JournalStore;
use crate::files::resources::ResourceStore;
use crate::files::store::TicketStore;
use crate::groups::keeper::Keeper;
use crate::groups::mover::Mover;
use crate::office::{NodeAccess, Site};
use crate::payments::Payments;
use crate::payouts::payer::{self, PayerRole};
use crate::peers::layout::{self, Layout, Witnesses};
use crate::peers::node_list::NodeList;
use crate::peers::own_zone::OwnZone;
use crate::peers::placement::PlacementView;
use crate::peers::timekeeper::Timekeeper;
use crate::process::listeners::Listeners;
use crate::process::storage::identify;
use crate::tasks::Tasks;
use crate::user_ports::{PortState, Socket, UserServer, UserSockets};

/// Time that a stopping node has to hand its leaderships over. The others elect leaders for what is left.
const HANDOVER_WITHIN: Duration = Duration::from_secs(1);
/// Time that calls and work under way have to end after that.
const STOP_WITHIN: Duration = Duration::from_secs(2);
/// Time that connections of other nodes have to end when there are no groups any more.
const PART_WITHIN: Duration = Duration::from_millis(500);
const LOOK_AT_STORAGE_EVERY: Duration = Duration::from_millis(500);

pub struct Running {
    clock: Arc<dyn Clock>,
    host: Arc<Host>,
    access: Arc<AccessNode>,
    payments: Arc<Payments>,
    payer: Option<Arc<PayerRole>>,
    /// Only on a first voter.
    kv: Option<KvServer>,
    writer: LogWriter,
    services: Services,
    failures: mpsc::Receiver<OpError>,
    context: Arc<AdminContext>,
}

impl Running {
    /// Starts everything; the node serves once its groups have leaders.
    pub fn start(
        cluster: Cluster,
        id: NodeId,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Running>> {
        // Boxed, so that calling crates do not compile the whole node again.
        Box::pin(Running::assemble(cluster, id, environment))
    }

    async fn assemble(cluster: Cluster, id: NodeId, environment: Environment) -> Result<Running> {
        let node = cluster.node(id)?.clone();
        let settings = environment.settings(&cluster, &node)?;
        let admin_token = cluster.admin_token(&*environment.disk)?;
        let (timekeeper, witnesses) = ask_voters(&cluster, id, &environment).await?;
        let environment = Environment { clock: timekeeper.clock.clone(), ..environment };
        let Hosted { host, writer, is_confirmed } = start_host(&cluster, &node, &environment, &witnesses)?;
        let nodes = NodeList::new(&cluster);
        let placement = PlacementView::new(id, Arc::clone(&nodes), &environment.net);
        let groups =
            Groups::start(&cluster, &environment, (&host, &placement.directories), settings.quota).await?;

        let kv: Arc<dyn Kv> = Arc::new(placement.directories.kv_client(&cluster));
        let queue = local_queue::client(&cluster, &node, &environment, &placement, &groups)?;
        let store = Arc::new(TicketStore::of(Arc::clone(&environment.disk), &node));
        let disk = || Arc::clone(&environment.disk);
        let clock = || Arc::clone(&environment.clock);
        let mirror = Mirror::new(id, &FOLLOWED_RECORDS, settings.access.poll);
        let batch_max = environment.tuning.settler_batch;
        let payments = Payments::new((kv.clone(), mirror.clone()), queue, clock(), store.clone(), batch_max);
        // Before the access role takes up the last tickets, which only one start may read.
        let ports = Ports::bind(&environment, &node, &cluster).await?;
        let access = AccessNode::start(settings.access, (Arc::clone(&kv), &mirror), disk(), clock());
        let edge = Edge::new(settings.edge, Arc::clone(&access), Arc::clone(&payments) as _, clock());
        let payer = PayerRole::of(&cluster, &node, payer_parts(&environment, &kv, &store));
        let own_zone = Arc::new(OwnZone::open(disk(), &node.data_dir, environment.clock.uptime()));
        let context = Arc::new(AdminContext {
            node: id,
            nodes,
            cluster,
            net: Arc::clone(&environment.net),
            clock: timekeeper.clock.clone(),
            machine: environment.machine(settings.listeners.edge.limits.connections),
            links: Arc::clone(&timekeeper.links),
            started_at: environment.clock.now(),
            journals: Arc::new(JournalStore::new(id, Arc::clone(&store), disk(), Arc::clone(&kv))),
            kv,
            mirror,
            level: Arc::default(),
            tally: Arc::default(),
            system_reads: groups.first.as_ref().map(|first| first.kv.system_reads()).unwrap_or_default(),
            store,
            resources: Arc::new(ResourceStore::new(disk(), node.data_dir.clone(), settings.resource_key)),
            janitor: Janitor::new(&node, disk()),
            host: Arc::clone(&host),
            placement,
            pins: Arc::default(),
            control: groups.first.as_ref().map(|first| Arc::clone(&first.control)),
            partitions: Arc::clone(&groups.replicas.partitions),
            access: Arc::clone(&access),
            payments: Arc::clone(&payments),
            payer: payer.clone(),
            drained: watch::Sender::new(false),
            user_ports: node.has_users().then(|| PortState::new(&own_zone)),
            own_zone,
            refusals: settings.listeners.refusals(),
            tls: environment.tls.clone(),
            statement_turn: Default::default(),
        });

        let limits = settings.listeners.secure(environment.tls.as_ref()).paged(environment.tuning.page_bytes);
        let admin = (Arc::clone(&context), admin_token);
        let (mut services, failures) = Services::open(ports, limits, &groups, &edge, admin);
        let close_ports = services.users.stop_signal();
        let background =
            Background { timekeeper, first_records: settings.first_records, is_confirmed, close_ports };
        let kv = groups.first.map(|first| first.kv);
        background.start(&mut services.tasks, (&context, kv.clone()), &node, &environment);
        Ok(Running { clock: clock(), host, access, payments, payer, kv, writer, services, failures, context })
    }

    /// Serves the office, which closes together with the admin port.
    pub(crate) fn serve_office(&mut self, incoming: Incoming, site: Site) {
        if let Some((node_access, port)) = self.services.office.take() {
            self.services.tasks.serve(incoming, site(node_access), *port);
        }
    }

    pub(crate) fn context(&self) -> &Arc<AdminContext> {
        &self.context
    }

    /// Returns the host of this node's Raft groups, for tools and the simulator.
    pub fn host(&self) -> &Arc<Host> {
        &self.host
    }

    /// Returns the event time, by which this node's roles act.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    pub fn payments(&self) -> &Arc<Payments> {
        &self.payments
    }

    /// Returns the state of this node's payer; `None` if it has none.
    pub fn payer(&self) -> Option<PayerStatus> {
        self.payer.as_ref().map(|payer| payer.status())
    }

    /// Waits for a failure that the node cannot survive.
    pub async fn failed(&mut self) -> OpError {
        match self.failures.recv().await {
            Some(failure) => failure,
            None => std::future::pending().await,
        }
    }

    /// Stops gracefully: stops issuing, hands over leaderships, and flushes storage. Fails if the flush
    /// fails; even then, nothing acknowledged is lost.
    pub fn stop(self) -> BoxFuture<'static, Result<()>> {
        Box::pin(self.leave())
    }

    async fn leave(self) -> Result<()> {
        self.access.announce_stop();
        let Services { peers, users, tasks, .. } = self.services;
        let access = Arc::clone(&self.access);
        let served = async move {
            // First the port: a node that has stopped issuing would tell users that the event is over.
            users.end(STOP_WITHIN).await;
            access.stop().await;
        };
        // Both wait for other nodes, which may be stopping as well.
        let handed_over = tokio::time::timeout(HANDOVER_WITHIN, self.host.drain());
        let ((), handed_over) = tokio::join!(served, handed_over);
        if handed_over.is_err() {
            tracing::info!("some groups were not handed over; the other nodes will elect new leaders");
        }
        if let Some(kv) = &self.kv {
            kv.end_streams();
        }
        if !tasks.end(STOP_WITHIN).await {
            tracing::warn!("some tasks did not end in time and were aborted");
        }
        let flushed = self.host.shutdown().await;
        // Other nodes' streams end with their groups. A caller who is cut off asks another node.
        peers.end(PART_WITHIN).await;
        self.writer.stop();
        flushed.context(ErrorKind::Other, "flushing the state")
    }
}

/// Asks the other voters for the time and for their layout, both at once: a silent one delays the start only
/// once. `Refused` if this program may not run beside one of them.
async fn ask_voters(
    cluster: &Cluster,
    id: NodeId,
    environment: &Environment,
) -> Result<(Timekeeper, Witnesses)> {
    let Environment { net, clock, .. } = environment;
    let (timekeeper, witnesses) =
        tokio::join!(Timekeeper::start(cluster, id, net, clock), Witnesses::at_start(cluster, id, net));
    Ok((timekeeper, witnesses?))
}

fn payer_parts(environment: &Environment, kv: &Arc<dyn Kv>, store: &Arc<TicketStore>) -> payer::Parts {
    let Environment { disk, outside, clock, tuning, .. } = environment.clone();
    let kv = Arc::clone(kv);
    let store = Arc::clone(store);
    payer::Parts { kv, store, disk, outside, clock, tuning: tuning.payer, provider: tuning.provider }
}

struct Hosted {
    host: Arc<Host>,
    writer: LogWriter,
    /// True if the disk or a voter has confirmed the layout of `cluster.toml`.
    is_confirmed: bool,
}

fn start_host(
    cluster: &Cluster,
    node: &Node,
    environment: &Environment,
    witnesses: &Witnesses,
) -> Result<Hosted> {
    let data_dir = &node.data_dir;
    let made = environment.disk.create_dir_all(data_dir);
    made.context(ErrorKind::Other, format_args!("making {}", data_dir.display()))?;
    crate::process::data_dir::check_converted(&*environment.disk, data_dir)?;
    let engines = environment.storage.open(data_dir)?;
    let writer = engines.log_writer.clone();
    let start = || {
        let identity = identify(&engines, &*environment.disk, cluster, node)?;
        let is_confirmed = layout::settle(&engines, data_dir, Layout::of(cluster), witnesses)?;
        let config = HostConfig { identity, replica: environment.tuning.replica_with(cluster.raft) };
        let host = Host::start(config, Arc::clone(&environment.net), Arc::clone(&environment.clock), engines);
        Ok(Hosted {
            host: host.context(ErrorKind::Other, "starting the host")?,
            writer: writer.clone(),
            is_confirmed,
        })
    };
    // Its thread would close RocksDB while the process exits, which aborts it in place of its exit code.
    start().inspect_err(|_| writer.stop())
}

/// Ends the node when one of its members has stopped: its storage failed, and what that holds is no
/// longer known. Nothing is acknowledged any more by then; a start reads everything again. The member that
/// serves etcd's clients is started again by itself, if its storage can be read.
async fn watch_groups(host: Arc<Host>, control: Option<Arc<ControlMember>>, fail: mpsc::Sender<OpError>) {
    let restarts = async { Some(control?.run().await) };
    let message = tokio::select! {
        biased;
        message = stopped_member(&host) => message,
        Some(error) = restarts => format!("cannot restart the control group: {error}"),
    };
    // Nobody listening means that the node is stopping.
    let _ = fail.send(OpError::new(ErrorKind::Other, message)).await;
}

/// Waits until a member stops that the node cannot do without; returns which, and why.
async fn stopped_member(host: &Host) -> String {
    loop {
        tokio::time::sleep(LOOK_AT_STORAGE_EVERY).await;
        let mut needed = host.status().into_iter().filter(|group| group.group != CONTROL_GROUP);
        let stopped = needed.find_map(|group| Some((group.group, group.stopped?)));
        if let Some((group, reason)) = stopped {
            return format!("Raft group {} stopped: {reason}", group_name(group));
        }
        if let Err(error) = host.check_storage() {
            return error.to_string();
        }
    }
}

/// Ports that a node has bound, by its roles.
struct Ports {
    /// For the other storage nodes, and for all nodes.
    members: Option<[Incoming; 2]>,
    etcd: Option<Incoming>,
    users: Option<UserSockets>,
    admin: Incoming,
}

impl Ports {
    async fn bind(environment: &Environment, node: &Node, cluster: &Cluster) -> Result<Ports> {
        let net = &*environment.net;
        let at = |address| listen(net, node, address);
        let stores = cluster.is_storage_node(node.id);
        let members = if stores { Some([at(&node.raft).await?, at(&node.peers).await?]) } else { None };
        let etcd = if cluster.is_voter(node.id) { Some(at(&node.etcd).await?) } else { None };
        let users =
            if node.has_users() { Some(bind_for_users(environment, node, cluster).await?) } else { None };
        Ok(Ports { members, etcd, users, admin: listen(net, node, &node.admin).await? })
    }
}

async fn bind_for_users(environment: &Environment, node: &Node, cluster: &Cluster) -> Result<UserSockets> {
    let net = &*environment.net;
    let socket = |address: &str, bound| Socket {
        address: node.listens_at(address),
        bound: Some(bound),
        needs_site_in: None,
    };
    let edge = socket(&node.edge, listen(net, node, &node.edge).await?);
    let link = match &node.link {
        // Over one link a user shakes and opens.
        Some(address) if node.plays(NodeRole::Access) && node.plays(NodeRole::Opener) => {
            Some(socket(address, listen(net, node, address).await?))
        }
        _ => None,
    };
    // Another program may still hold this port, and the node must vote all the same.
    let site = cluster.site_listens_at(node).map(|address| Socket {
        address,
        bound: None,
        needs_site_in: environment.tls.clone(),
    });
    Ok(UserSockets { edge, site, link })
}

async fn listen(net: &dyn Net, node: &Node, address: &str) -> Result<Incoming> {
    let address = node.listens_at(address);
    net.listen(&address).await.context(ErrorKind::Conflict, format!("listening at {address}"))
}

/// Tasks of a node, by when they end: users' ports first, what serves other nodes last.
struct Services {
    peers: Tasks,
    users: Tasks,
    tasks: Tasks,
    /// The parts of the office, until it is served.
    office: Option<(NodeAccess, Box<Port>)>,
}

impl Services {
    /// Serves the ports. The receiver hears of what the node cannot go on without.
    fn open(
        ports: Ports,
        limits: Listeners,
        groups: &Groups,
        edge: &Arc<Edge>,
        (admin, token): (Arc<AdminContext>, Option<String>),
    ) -> (Services, mpsc::Receiver<OpError>) {
        let (fail, failures) = mpsc::channel(8);
        let [mut peers, mut users, mut tasks] = [(); 3].map(|()| Tasks::new(fail.clone()));
        if let Some([to_raft, to_peers]) = ports.members {
            let host = &admin.host;
            let takes_two = takes_two(admin.cluster.treasurers, token.as_deref());
            let stores = (Arc::clone(&admin.kv), admin.payments.queue.clone() as _);
            let writes = DirectWrites::new(admin.node, stores, admin.clock.clone(), takes_two);
            let raft = Checked { port: PortKind::Raft, routes: host.peer_routes().prepare() };
            peers.serve(to_raft, raft, limits.raft);
            let routes = groups.peer_routes(&admin.kv, peers.stop_signal().subscribe());
            let checked = Checked { port: PortKind::Peers, routes };
            peers.serve(to_peers, Journalled { checked, writes }, limits.peers);
            if let (Some(first), Some(to_etcd)) = (&groups.first, ports.etcd) {
                tasks.serve(to_etcd, first.kv.etcd_port(), limits.etcd);
                tasks.run(first.kv.clone(), KvServer::run);
            }
            let arguments = (Arc::clone(host), admin.control.clone(), fail);
            tasks.run(arguments, |(host, control, fail)| watch_groups(host, control, fail));
            let replicas = Arc::clone(&groups.replicas);
            let view = Arc::clone(&admin.placement);
            let kv = Arc::clone(&admin.kv);
            let keeper =
                Keeper { replicas, view: Arc::clone(&view), kv: Arc::clone(&kv), failures: tasks.failures() };
            tasks.run(keeper, Keeper::run);
            tasks.run(Mover { host: Arc::clone(host), view, kv }, Mover::run);
        }
        if let Some((sockets, state)) = ports.users.zip(admin.user_ports.clone()) {
            let server = UserServer {
                net: Arc::clone(&admin.net),
                edge: Arc::clone(edge),
                sockets,
                edge_port: limits.edge,
                link_port: limits.link,
                state,
            };
            users.spawn(|stopped| server.run(stopped));
        }
        if admin.cluster.office.is_some() {
            tasks.run((Arc::clone(&admin.access), Arc::clone(&admin.store)), participants::keep_saved);
            tasks.run((Arc::clone(&admin.access), Arc::clone(&admin.store)), traffic::keep_saved);
        }
        let office = limits.office.map(|port| (NodeAccess::new(Arc::clone(&admin), token.clone()), port));
        tasks.serve(ports.admin, endpoints::router(admin, token), limits.admin);
        (Services { peers, users, tasks, office }, failures)
    }
}

#[cfg(test)]
mod tests {
    use replica::engine::Engine;
    use replica::engine::sim::{Faults, SimDisk, SimEngine};
    use replica::testing::lone_host_on;

    use super::*;

    /// RocksDB 11.8.1 can stay in recovery after a soft error of its background work.
    #[tokio::test(start_paused = true)]
    async fn an_engine_that_has_failed_ends_the_node_although_no_group_has_noticed() {
        let disk = SimDisk::new();
        let state = SimEngine::open(&disk);
        let host = lone_host_on(state.clone());
        let ended = || tokio::time::timeout(10 * LOOK_AT_STORAGE_EVERY, stopped_member(&host));
        ended().await.expect_err("all is well");
        disk.set_faults(Faults { fail_next_sync: true, ..Faults::default() });
        state.flush().expect_err("the disk fails");
        assert!(ended().await.expect("it ends").contains("input/output error"));
    }
}

//! Assembles a node from its roles: replica host, KV, queue, access, opener, settler and listeners.
//!
//! ```text
//!   voter              replicas of all groups; Raft, peers and etcd ports; only a zone's first voter
//!   access, opener     edge; with both also long links
//!   settler            takes openings from the queue
//!   payer              pays released money through the back end
//!   control            writes its zone's initial records
//!   all                admin port
//! ```
//! Invariant: roles reach the outside world only through [`Environment`], which the simulator replaces.

mod background;
mod environment;

use std::sync::Arc;
use std::time::Duration;

use access::edge::Edge;
use access::mirror::Mirror;
use access::node::AccessNode;
use admin::clients;
use admin::config::{CONTROL_GROUP, Cluster, Node, QUEUE_GROUPS_FROM, SYSTEM_GROUP, group_name};
use admin::error::{Context, ErrorKind, OpError, Result};
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use kvsvr::control_member::ControlMember;
use kvsvr::etcd::{Identity, MemberInfo};
use kvsvr::machine::control::ControlMachine;
use kvsvr::quota::Quota;
use kvsvr::server::{KvGroups, KvServer};
use payment::open::check_envelope;
use payment::payout::payer::PayerStatus;
use queue::machine::QueueMachine;
use queue::partition::{Partition, PartitionConfig};
use replica::host::{Host, HostConfig};
use replica::log::LogWriter;
use replica::member::Member;
use tokio::sync::{mpsc, watch};
use tonic::service::Routes;
use world::background::stop_of;
use world::net::{Incoming, Net, Port};
use world::rights::PortKind;
use world::subject::NodeRole;
use world::{GroupId, NodeId, rng};

use self::background::{Background, FOLLOWED_RECORDS};
pub use self::environment::{Environment, Tuning};
use crate::authority::direct_writes::{DirectWrites, Journalled};
use crate::authority::journal::SYSTEM;
use crate::authority::people::takes_two;
use crate::authority::rights::{Checked, check_commands, check_owner, check_read, check_txn};
use crate::cluster::layout::{self, Layout, Witnesses};
use crate::cluster::node_list::NodeList;
use crate::cluster::timekeeper::Timekeeper;
use crate::context::AdminContext;
use crate::deletion::janitor::Janitor;
use crate::endpoints;
use crate::files::issue_journals::JournalStore;
use crate::files::resources::ResourceStore;
use crate::files::store::TicketStore;
use crate::payments::Payments;
use crate::payouts::payer::{self, PayerRole};
use crate::process::listeners::Listeners;
use crate::process::settings::Settings;
use crate::process::storage::{data_machine, identify, key_excerpts};
use crate::process::tasks::Tasks;

/// Time that a stopping node has to hand its leaderships over. The others elect leaders for what is left.
const HANDOVER_WITHIN: Duration = Duration::from_secs(1);
/// Time that calls and work under way have to end after that.
const STOP_WITHIN: Duration = Duration::from_secs(2);
/// Time that connections of other nodes have to end when there are no groups any more.
const PART_WITHIN: Duration = Duration::from_millis(500);
const LOOK_AT_STORAGE_EVERY: Duration = Duration::from_millis(500);

pub struct Running {
    host: Arc<Host>,
    access: Arc<AccessNode>,
    payments: Arc<Payments>,
    payer: Option<Arc<PayerRole>>,
    /// Only with copies of the groups.
    kv: Option<KvServer>,
    writer: LogWriter,
    services: Services,
    failures: mpsc::Receiver<OpError>,
}

struct Groups {
    kv: KvServer,
    control: Arc<ControlMember>,
    partitions: Vec<Arc<Partition>>,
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
        let settings = Settings::new(&cluster, &node, &*environment.disk, environment.descriptors)?;
        let settings = settings.for_users(environment.threads.as_ref(), environment.line.clone());
        let admin_token = cluster.admin_token(&*environment.disk)?;
        let (timekeeper, witnesses) = ask_voters(&cluster, id, &environment).await;
        let environment = Environment { clock: timekeeper.clock.clone(), ..environment };
        let Hosted { host, writer, is_confirmed } = start_host(&cluster, &node, &environment, &witnesses)?;
        let groups = match cluster.is_voter(id) {
            true => Some(add_groups(&cluster, id, &environment, &host, settings.quota).await?),
            false => None,
        };

        let kv: Arc<dyn Kv> = Arc::new(clients::kv(&cluster, &environment.net, Some(id)));
        let queue = Arc::new(clients::queue(&cluster, &environment.net, Some(id))?);
        let store = Arc::new(TicketStore::of(Arc::clone(&environment.disk), &node));
        let disk = || Arc::clone(&environment.disk);
        let clock = || Arc::clone(&environment.clock);
        let mirror = Mirror::new(id, &FOLLOWED_RECORDS, settings.access.poll);
        let payments =
            Payments::new((Arc::clone(&kv), Arc::clone(&mirror)), queue, clock(), Arc::clone(&store));
        // Before the access role takes up the last tickets, which only one start may read.
        let ports = Ports::bind(&*environment.net, &node, groups.is_some()).await?;
        let resources = ResourceStore::new(disk(), node.data_dir.clone(), settings.resource_key);
        let access = AccessNode::start(settings.access, (Arc::clone(&kv), &mirror), disk(), clock());
        let journals = Arc::new(JournalStore::new(id, Arc::clone(&store), disk(), Arc::clone(&kv)));
        let edge = Edge::new(settings.edge, Arc::clone(&access), Arc::clone(&payments) as _, clock());
        let payer = PayerRole::of(&cluster, &node, payer_parts(&environment, &kv, &store));

        let (drained, is_drained) = watch::channel(false);
        let context = Arc::new(AdminContext {
            node: id,
            nodes: NodeList::new(&cluster),
            cluster,
            net: Arc::clone(&environment.net),
            clock: timekeeper.clock.clone(),
            links: Arc::clone(&timekeeper.links),
            started_at: environment.clock.now(),
            kv,
            mirror,
            tally: Arc::default(),
            system_reads: groups.as_ref().map(|groups| groups.kv.system_reads()).unwrap_or_default(),
            store,
            journals,
            resources: Arc::new(resources),
            janitor: Janitor::new(&node, disk()),
            host: Arc::clone(&host),
            control: groups.as_ref().map(|groups| Arc::clone(&groups.control)),
            partitions: groups.as_ref().map(|groups| groups.partitions.clone()).unwrap_or_default(),
            access: Arc::clone(&access),
            payments: Arc::clone(&payments),
            payer: payer.clone(),
            drained,
            refusals: settings.listeners.refusals(),
            tls: environment.tls.clone(),
            statement_turn: Default::default(),
        });

        let limits = settings.listeners.secure(environment.tls.as_ref()).paged(environment.tuning.page_bytes);
        let admin = (Arc::clone(&context), admin_token);
        let (mut services, failures) = Services::open(ports, limits, groups.as_ref(), &edge, admin);
        let first_records = settings.first_records;
        let close_ports = services.users.stop_signal();
        let background = Background { timekeeper, first_records, is_confirmed, is_drained, close_ports };
        let kv = groups.map(|groups| groups.kv);
        background.start(&mut services.tasks, (&context, kv.clone()), &node, &environment);
        Ok(Running { host, access, payments, payer, kv, writer, services, failures })
    }

    /// Returns the host of this node's Raft groups, for tools and the simulator.
    pub fn host(&self) -> &Arc<Host> {
        &self.host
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
        let Services { peers, users, tasks } = self.services;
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
/// once.
async fn ask_voters(cluster: &Cluster, id: NodeId, environment: &Environment) -> (Timekeeper, Witnesses) {
    let Environment { net, clock, .. } = environment;
    tokio::join!(Timekeeper::start(cluster, id, net, clock), Witnesses::at_start(cluster, id, net))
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
    crate::migrate::check_converted(&*environment.disk, data_dir)?;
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

/// Joins every group. Leaders are spread: group n is first led by voter n modulo their number.
async fn add_groups(
    cluster: &Cluster,
    id: NodeId,
    environment: &Environment,
    host: &Arc<Host>,
    quota: Quota,
) -> Result<Groups> {
    let voters = cluster.voters();
    let first_leader = |number: u32| {
        let (node, _) = voters[number as usize % voters.len()];
        node
    };
    let system = host.add_group(SYSTEM_GROUP, ControlMachine(SYSTEM), &voters, first_leader(2)).await;
    let system = system.context(ErrorKind::Other, "joining the system group")?;
    let control =
        ControlMember::start(Arc::clone(host), CONTROL_GROUP, voters.clone(), first_leader(0)).await;
    let control = control.context(ErrorKind::Other, "joining the control group")?;
    let mut data: Vec<Arc<dyn Member>> = Vec::new();
    for number in 1..=cluster.kv.data_groups {
        let machine = data_machine(cluster, GroupId(number));
        let group = host.add_group(GroupId(number), machine, &voters, first_leader(number)).await;
        data.push(group.context(ErrorKind::Other, format!("joining data group {number}"))?);
    }
    let mut partitions = Vec::new();
    for number in 0..cluster.queue.partitions {
        let id = GroupId(QUEUE_GROUPS_FROM + number);
        let group = host.add_group(id, QueueMachine::new(), &voters, first_leader(number + 1)).await;
        let group = group.context(ErrorKind::Other, format!("joining queue partition {number}"))?;
        let config = PartitionConfig { validate: check_envelope, ..environment.tuning.partition };
        let key = rng::secret_bytes().context(ErrorKind::Other, "making a key for receipts")?;
        let place = (number, cluster.queue.partitions);
        let clock = Arc::clone(&environment.clock);
        partitions.push(Arc::new(Partition::new(place, group, clock, config, key)));
    }
    let scheme = if environment.tls.is_some() { "https" } else { "http" };
    let members = cluster.nodes.iter().filter(|node| cluster.is_voter(node.id)).map(|node| {
        let peer_address = node.peers.clone();
        let etcd_address = node.etcd.clone();
        MemberInfo { node: node.id, peer_address, etcd_address, scheme }
    });
    // The id tells a restored cluster from the one it came from, which may share its keys.
    let mut digest = blake3::Hasher::new();
    digest.update(cluster.disk_mark().as_bytes()).update(&[0]).update(cluster.session_public_key.as_bytes());
    let cluster_id = u64::from_be_bytes(digest.finalize().as_bytes()[..8].try_into().expect("eight bytes"));
    let identity = Identity { cluster_id, node: id };
    let storage = Arc::clone(&environment.storage);
    let data_dir = cluster.node(id)?.data_dir.clone();
    let kv = KvServer::new(
        identity,
        members.collect(),
        Arc::clone(&environment.net),
        Arc::clone(&environment.clock),
        KvGroups {
            system,
            record_rights: check_txn,
            command_rights: check_owner,
            control: Arc::clone(&control) as _,
            data,
            data_rights: check_commands,
            read_rights: check_read,
            excerpt: key_excerpts(),
        },
        Arc::new(move || storage.state_bytes(&data_dir)),
        quota,
    );
    Ok(Groups { kv, control, partitions })
}

/// Ends the node when one of its members has stopped: its storage failed, and what that holds is no
/// longer known. Nothing is acknowledged any more by then; a start reads everything again. The member that
/// serves etcd's clients is started again by itself, if its storage can be read.
async fn watch_groups(host: Arc<Host>, control: Arc<ControlMember>, fail: mpsc::Sender<OpError>) {
    let message = tokio::select! {
        biased;
        message = stopped_member(&host) => message,
        error = control.run() => format!("cannot restart the control group: {error}"),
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

fn peer_routes(groups: &Groups) -> Routes {
    let routes = groups.kv.peer_routes(Routes::default());
    queue::service::Service::add_to(routes, groups.partitions.clone()).prepare()
}

/// Ports that a node has bound, by its roles.
struct Ports {
    /// For the other voters, the other nodes, and etcd's clients.
    members: Option<[Incoming; 3]>,
    edge: Option<Incoming>,
    link: Option<Incoming>,
    admin: Incoming,
}

impl Ports {
    async fn bind(net: &dyn Net, node: &Node, has_groups: bool) -> Result<Ports> {
        let issues = node.plays(NodeRole::Access);
        let opens = node.plays(NodeRole::Opener);
        let members = match has_groups {
            true => {
                let at = |address| listen(net, node, address);
                Some([at(&node.raft).await?, at(&node.peers).await?, at(&node.etcd).await?])
            }
            false => None,
        };
        let edge = if node.has_users() { Some(listen(net, node, &node.edge).await?) } else { None };
        let link = match &node.link {
            // Over one link a user shakes and opens.
            Some(address) if issues && opens => Some(listen(net, node, address).await?),
            _ => None,
        };
        Ok(Ports { members, edge, link, admin: listen(net, node, &node.admin).await? })
    }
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
}

impl Services {
    /// Serves the ports. The receiver hears of what the node cannot go on without.
    fn open(
        ports: Ports,
        limits: Listeners,
        groups: Option<&Groups>,
        edge: &Arc<Edge>,
        (admin, token): (Arc<AdminContext>, Option<String>),
    ) -> (Services, mpsc::Receiver<OpError>) {
        let (fail, failures) = mpsc::channel(8);
        let [mut peers, mut users, mut tasks] = [(); 3].map(|()| Tasks::new(fail.clone()));
        if let (Some(groups), Some([to_raft, to_peers, to_etcd])) = (groups, ports.members) {
            let host = &admin.host;
            let takes_two = takes_two(admin.cluster.treasurers, token.as_deref());
            let stores = (Arc::clone(&admin.kv), admin.payments.queue.clone() as _);
            let writes = DirectWrites::new(admin.node, stores, admin.clock.clone(), takes_two);
            let raft = Checked { port: PortKind::Raft, routes: host.peer_routes().prepare() };
            peers.serve(to_raft, raft, limits.raft);
            let checked = Checked { port: PortKind::Peers, routes: peer_routes(groups) };
            peers.serve(to_peers, Journalled { checked, writes }, limits.peers);
            tasks.serve(to_etcd, groups.kv.etcd_port(), limits.etcd);
            tasks.run(groups.kv.clone(), KvServer::run);
            let arguments = (Arc::clone(host), Arc::clone(&groups.control), fail);
            tasks.run(arguments, |(host, control, fail)| watch_groups(host, control, fail));
        }
        if let Some(to_edge) = ports.edge {
            let to_users = Port { fast_path: Some(access::edge::fast_path(edge)), ..limits.edge };
            users.serve(to_edge, access::edge::router(Arc::clone(edge)), to_users);
        }
        if let Some(to_link) = ports.link {
            let edge = Arc::clone(edge);
            users.spawn(|stopped| access::link::serve(edge, to_link, limits.link, stop_of(stopped)));
        }
        tasks.serve(ports.admin, endpoints::router(admin, token), limits.admin);
        (Services { peers, users, tasks }, failures)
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

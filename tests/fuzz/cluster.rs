//! Three whole nodes in this process: memory for engines and network, a temporary folder for files, simulated time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use admin::api::{Accept, ActivateRequest, EventOutcome};
use admin::config::{Cluster, all_roles};
use admin::connection::Connected;
use admin::error::OpError;
use admin::http::json_body;
use node::assembly::{Environment, Running, Tuning};
use node::process::storage::Storage;
use plan::{BuildOptions, InstantFile, Placement, Watch};
use replica::engine::sim::{SimDisk, SimEngine};
use replica::host::Engines;
use replica::log::LogWriter;
use tempfile::TempDir;
use ticket::sign::SigningKey;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::codegen::http::Method;
use treasurer::build::{BuildDir, Schedule};
use treasurer::money::Money;
use world::clock::ManualClock;
use world::disk::RealDisk;
use world::net::{Connection, Incoming, Net, PeerIdentity};
use world::rng::Seed;
use world::subject::Subject;
use world::{Clock, UnixMs};

pub const NAME: &str = "gala";
pub const ADMIN_TOKEN: &str = "token";
pub const START: UnixMs = UnixMs(1_800_000_000_000);

pub fn session_key() -> SigningKey {
    SigningKey::from_bytes([1; 32])
}

/// A network whose callers are whoever they say.
#[derive(Clone, Default)]
pub struct MemoryNet {
    listeners: Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<Connection>>>>,
    caller: Option<Subject>,
    source: u32,
}

impl MemoryNet {
    /// Returns the network of a caller with this certificate, at this IPv4 address.
    pub fn of(&self, caller: Option<Subject>, source: u32) -> Arc<dyn Net> {
        Arc::new(MemoryNet { caller, source, ..self.clone() })
    }
}

#[tonic::async_trait]
impl Net for MemoryNet {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        let (sender, mut arriving) = mpsc::unbounded_channel();
        self.listeners.lock().expect("no panic").insert(address.to_owned(), sender);
        Ok(Box::pin(futures_util::stream::poll_fn(move |context| {
            arriving.poll_recv(context).map(|it| it.map(Ok))
        })))
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut far = Connection::new(far, Some((self.source.to_be_bytes(), 1).into()));
        if let Some(caller) = &self.caller {
            far = far.from_peer(PeerIdentity::known(caller.clone()));
        }
        let listener = self.listeners.lock().expect("no panic").get(address).cloned();
        listener.and_then(|listener| listener.send(far).ok()).ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(Connection::new(near, None))
    }
}

struct InMemory(Instant);

impl Clock for InMemory {
    fn now(&self) -> UnixMs {
        START.plus(self.uptime())
    }

    fn uptime(&self) -> Duration {
        self.0.elapsed()
    }
}

impl Storage for InMemory {
    fn open(&self, _: &Path) -> Result<Engines, OpError> {
        let [log, state] = [(); 2].map(|()| SimEngine::open(&SimDisk::new()));
        let log_writer = LogWriter::start_task(log.clone(), Arc::new(|| Box::pin(async {})));
        Ok(Engines { log, log_writer, state })
    }
}

pub struct Nodes {
    pub running: Vec<Running>,
    pub net: MemoryNet,
    pub connected: Connected,
    pub build: BuildDir,
    _dir: TempDir,
}

impl Nodes {
    /// Starts nodes that have the files of a build; if `is_active`, its first slot runs.
    pub async fn start(is_active: bool) -> Nodes {
        let dir = tempfile::tempdir().expect("a folder");
        let cluster = describe(dir.path());
        let build = mint(dir.path());
        let net = MemoryNet::default();
        let machine = Arc::new(InMemory(Instant::now()));
        let mut running = Vec::new();
        for node in &cluster.nodes {
            build.install_secrets(node.id, &all_roles(), &node.data_dir, None).expect("written");
            let environment = Environment {
                threads: None,
                line: None,
                clock: machine.clone(),
                net: net.of(Some(Subject::node(node.id)), node.id.as_u16().into()),
                outside: net.of(None, node.id.as_u16().into()),
                tls: None,
                disk: Arc::new(RealDisk),
                storage: machine.clone(),
                descriptors: 4_096,
                memory_bytes: 0,
                tuning: Tuning::default(),
            };
            running.push(Running::start(cluster.clone(), node.id, environment).await.expect("it starts"));
        }
        let connected = Connected::to(cluster, net.of(None, 0), &RealDisk).expect("a token");
        while build.push(&connected).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
        let path = build.path.join("instant.bin");
        let manifest = &build.manifest;
        let instant =
            InstantFile::load(&RealDisk, &path, manifest.build, &manifest.instant).expect("readable");
        let money = Money::connect(&connected, &build).await.expect("the nodes answer");
        while money.load_instant(instant.blocks()).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
        if is_active {
            let [slot, gap] = [60, 1].map(Duration::from_secs);
            let schedule = Schedule::Compressed { first: machine.now(), slot, gap };
            // The treasurer's own step would need a backup store.
            let accept = BTreeSet::from([Accept::Seeded]);
            let request = ActivateRequest { event: build.event(schedule), accept, dry_run: false };
            let body = json_body(&request).expect("JSON");
            let activated = connected.call_any::<EventOutcome>(|_| false, Method::PUT, "/v1/event", body);
            activated.await.expect("active");
            sleep(Duration::from_secs(2)).await;
        }
        Nodes { running, net, connected, build, _dir: dir }
    }
}

fn describe(dir: &Path) -> Cluster {
    let [session, resource] =
        [session_key(), SigningKey::from_bytes([2; 32])].map(|key| key.verifying_key().to_text());
    let mut text = format!(
        "name = {NAME:?}\nsession_public_key = {session:?}\nresource_public_key = {resource:?}\ntreasurers = 1\n\
         admin_token_file = 'token'\nhistory_key_file = 'history'\nkv.data_groups = 1\nqueue.partitions = 1\n"
    );
    for id in ["a1", "b1", "c1"] {
        text += &format!("[[node]]\nid = '{id}'\ndata_dir = '{id}'\n");
        let ports = ["admin", "edge", "link", "peers", "raft", "etcd"];
        text.extend((1..).zip(ports).map(|(number, port)| format!("{port} = '{id}:{number}'\n")));
    }
    for (name, text) in [("cluster.toml", &*text), ("token", ADMIN_TOKEN), ("history", &"07".repeat(32))] {
        fs::write(dir.join(name), text).expect("written");
    }
    Cluster::load(&dir.join("cluster.toml")).expect("a cluster")
}

fn mint(dir: &Path) -> BuildDir {
    let event = Path::new(env!("CARGO_MANIFEST_DIR")).join("event");
    let options = BuildOptions {
        budget: event.join("budget.csv"),
        script: event.join("script.toml"),
        scheme: "A".to_owned(),
        out: dir.join("build"),
        placement: Placement::default(),
        jobs: 1,
        seed: Some(Seed::from_number(1)),
    };
    let watch = Watch { clock: &ManualClock::at(UnixMs(0)), progress: &|_| {}, stop: &|| false };
    plan::build(&options, watch).expect("a build");
    BuildDir::load(Arc::new(RealDisk), &options.out).expect("a build")
}

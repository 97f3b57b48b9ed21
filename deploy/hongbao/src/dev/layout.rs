//! The directory of a dev cluster: an ordinary cluster directory, whose nodes run in it as local processes.
//!
//! Invariant: `DIR/<node>/pid` is locked as long as the node's process lives, and holds its process id.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::net::TcpListener;
use std::ops::Deref;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use admin::config::{Cluster, Node};
use admin::error::{Context, ErrorKind, OpError, Result};
use world::NodeId;
use world::disk::{Disk, RealDisk};

use super::process;
use crate::cluster_dir::{self, ClusterDir, Ports};

const BASE_PORT: u16 = 7000;
const PORTS_PER_NODE: u16 = 10;
const NODES: [&str; 3] = ["a1", "b1", "c1"];

const WORKERS: &str = "TOKIO_WORKER_THREADS";

#[derive(Debug)]
pub(crate) struct DevDir(ClusterDir);

impl Deref for DevDir {
    type Target = ClusterDir;

    fn deref(&self) -> &ClusterDir {
        &self.0
    }
}

impl DevDir {
    /// Creates the directory, or loads an existing one. Whether it is `insecure` cannot change afterwards.
    pub fn create(dir: &Path, base_port: Option<u16>, insecure: bool) -> Result<DevDir> {
        if let Ok(dev) = DevDir::load(dir) {
            dev.check(base_port)?;
            ErrorKind::Conflict.unless(!insecure || dev.cluster()?.tls_dir.is_none(), || {
                format!("{} was created with TLS; use another directory for --insecure", dev.path().display())
            })?;
            return Ok(dev);
        }
        let nodes = fresh_nodes(base_port.unwrap_or(BASE_PORT))?;
        for address in nodes.iter().flat_map(Node::addresses) {
            let used = |error| format!("{address} cannot be used ({error}); choose another --base-port");
            TcpListener::bind(address).map_err(|error| OpError::new(ErrorKind::Conflict, used(error)))?;
        }
        ClusterDir::create(dir, "dev", nodes, 1, cluster_dir::Purpose::Dev { insecure }).map(DevDir)
    }

    /// Loads an existing directory. Returns `NotFound` if it holds no cluster.
    pub fn load(dir: &Path) -> Result<DevDir> {
        ClusterDir::load(dir).map(DevDir)
    }

    /// Returns the process of a node, if one runs that was started here.
    pub fn running(&self, node: NodeId) -> Option<u32> {
        process::find(&self.path().join(node.to_string()).join("pid"))
    }

    pub(crate) fn all_running(&self) -> Vec<(NodeId, u32)> {
        let names = RealDisk.list(self.path()).unwrap_or_default();
        let nodes = names.iter().filter_map(|name| name.parse::<NodeId>().ok());
        nodes.filter_map(|node| Some((node, self.running(node)?))).collect()
    }

    /// Starts a node; its output goes to `DIR/<node>/log`.
    pub fn start(&self, cluster: &Cluster, node: NodeId) -> Result<()> {
        let data_dir = &cluster.node(node)?.data_dir;
        fs::create_dir_all(data_dir).context(ErrorKind::Other, format!("making {}", data_dir.display()))?;
        let log = OpenOptions::new().create(true).append(true).open(data_dir.join("log"));
        let log = log.context(ErrorKind::Other, format!("opening the log of {node}"))?;
        let errors = log.try_clone().context(ErrorKind::Other, "sharing the log")?;
        let program = std::env::current_exe().context(ErrorKind::Other, "finding this program")?;
        let mut command = Command::new(program);
        command
            .args(["serve", "--node", &node.to_string(), "--cluster"])
            .arg(self.cluster_file())
            .args(cluster.tls_dir.is_none().then_some("--insecure"))
            .env(WORKERS, workers(cluster.nodes.len()).to_string())
            .stdout(log)
            .stderr(errors)
            .process_group(0); // An interrupt at the terminal ends the command, not the cluster.
        let started = process::start(&mut command, &data_dir.join("pid"));
        started.context(ErrorKind::Other, format!("starting {node}"))
    }

    pub(crate) fn log_tail(&self, node: NodeId) -> String {
        let read = || -> std::io::Result<String> {
            let mut file = File::open(self.path().join(node.to_string()).join("log"))?;
            let len = file.metadata()?.len();
            file.seek(SeekFrom::Start(len.saturating_sub(2_000)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        read().unwrap_or_else(|error| format!("(the log cannot be read: {error})"))
    }

    /// Checks that the nodes are to run on this machine, at the ports that were asked for.
    fn check(&self, base_port: Option<u16>) -> Result<()> {
        let nodes = self.cluster()?.nodes;
        if let Some(Node { id, peers, .. }) = nodes.iter().find(|node| !is_here(&node.peers)) {
            let cure = format!("start each node on its own, with `systemctl start hongbao@{id}`");
            let message = format!("{id} runs at {peers}, which is another machine: {cure}");
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        let Some(asked) = base_port else { return Ok(()) };
        let made_with = nodes.first().map(|node| node.peers.clone()).unwrap_or_default();
        ErrorKind::Conflict.unless(made_with.ends_with(&format!(":{asked}")), || {
            format!(
                "{} was created with the address {made_with}; leave --base-port out",
                self.path().display()
            )
        })
    }
}

/// Returns true if an address is this machine's: only then can a port on it be bound.
fn is_here(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, _)| TcpListener::bind(format!("{host}:0")).is_ok())
}

fn fresh_nodes(base_port: u16) -> Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for (at, name) in (0..).zip(NODES) {
        let first = base_port.checked_add(at * PORTS_PER_NODE);
        let first = first.filter(|port| *port <= u16::MAX - PORTS_PER_NODE);
        let first = first.context(ErrorKind::Invalid, format_args!("--base-port {base_port} is too high"))?;
        let ports = Ports {
            peers: first,
            edge: first + 1,
            link: first + 2,
            admin: first + 3,
            etcd: first + 4,
            raft: first + 5,
        };
        nodes.push(cluster_dir::node(name.parse().expect("a node name"), "127.0.0.1", ports));
    }
    Ok(nodes)
}

/// Returns the worker threads for each node: an equal share of the processors, unless the user has set a
/// number. More threads than that would only wake each other.
fn workers(nodes: usize) -> usize {
    let chosen = std::env::var(WORKERS).ok().and_then(|text| text.parse().ok());
    let processors = || std::thread::available_parallelism().map_or(1, usize::from);
    chosen.unwrap_or_else(|| processors().div_ceil(nodes.max(1)))
}

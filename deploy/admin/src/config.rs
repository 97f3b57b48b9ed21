//! `cluster.toml`: one file that describes all zones and nodes of a cluster.
//!
//! Invariant: unknown keys are errors, and a value that cannot work is refused with the line's key,
//! the value and the cure before anything starts. Secrets are never here, only paths to them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use ticket::digest::Digest;
use ticket::sign::VerifyingKey;
use world::disk::{Disk, RealDisk};
use world::net::{HttpVersion, IDLE_TIMEOUT_MS, Net, Network, TcpNet, Tls, TlsNet};
use world::subject::{NodeRole, Subject, is_name};
use world::{GroupId, NodeId, ZoneId, wrap};

use crate::error::{Context, ErrorKind, OpError, Result};

/// The control group belongs to the clients of the etcd API. Data groups follow it.
pub const CONTROL_GROUP: GroupId = GroupId(0);
/// The cluster's own records: zones, claims, the event.
pub const SYSTEM_GROUP: GroupId = GroupId(99);
pub const QUEUE_GROUPS_FROM: u32 = 100;
pub const DATA_GROUPS_MAX: u32 = 64;
pub const PARTITIONS_MAX: u32 = 64;
/// Bytes that the keys of etcd's clients may take when the file sets no quota.
const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;
/// Name of the files with the certificate of the person who gives commands on a machine.
pub const PERSON: &str = "person";

pub fn group_name(group: GroupId) -> String {
    match group {
        CONTROL_GROUP => "control".to_owned(),
        SYSTEM_GROUP => "system".to_owned(),
        GroupId(number) if number >= QUEUE_GROUPS_FROM => format!("queue {}", number - QUEUE_GROUPS_FROM),
        GroupId(number) => format!("data {number}"),
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    pub name: String,
    /// Mark of this cluster's disks; the name if absent. Cannot change once the cluster holds data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Session key that a new cluster begins with. Afterwards `hongbao session keys` changes them.
    pub session_public_key: String,
    /// Key that signs what apps download. Without one nothing can be published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_public_key: Option<String>,
    /// Folder with the certificates of those who are on this machine. Without one connections are plain, and a node
    /// starts only if told `--insecure`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_dir: Option<PathBuf>,
    /// File with the token that operators present. Without one, a node starts only if told `--insecure`.
    pub admin_token_file: Option<PathBuf>,
    /// Treasurers who have to agree on what moves or ends money: 2, or 1 where there is a single one.
    #[serde(default = "two")]
    pub treasurers: u8,
    /// Authenticates the claim histories users carry, in a file: the same on every node that issues packets.
    pub history_key_file: Option<PathBuf>,
    #[serde(default)]
    pub kv: Kv,
    #[serde(default)]
    pub queue: Queue,
    #[serde(default)]
    pub listeners: Listeners,
    #[serde(rename = "node")]
    pub nodes: Vec<Node>,
    /// Written by `hongbao kv log skip`, and kept for good once a node has started with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<Skipped>,
}

/// Entry of a group's log that no node applies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Skipped {
    pub group: u32,
    pub index: u64,
    pub digest: Digest,
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Kv {
    /// Raft groups for data, beside the control group. Cannot change once the cluster holds data.
    pub data_groups: u32,
    /// Bytes that etcd's clients may fill before alarm NOSPACE; 0 for no bound. The same on every node.
    pub quota_bytes: u64,
}

/// The queue's shape. Cannot change once the cluster holds data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Queue {
    pub partitions: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Listeners {
    /// Time for the head of a request, and then for its body, which may take longer while it keeps coming.
    pub request_timeout_ms: u64,
    /// Time after which a connection without a call is closed. Longer than that of proxies before the node.
    pub idle_timeout_ms: u64,
    /// Addresses and networks of the proxies before users' ports that name their clients in `X-Forwarded-For`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxies: Vec<Network>,
    /// The same of balancers that pass bytes on unread. Whatever header comes through them is the client's own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tcp_proxies: Vec<Network>,
    /// Version of HTTP that the edge chooses when a client offers both; HTTP/1.1 if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preferred_protocol: Option<HttpVersion>,
}

/// One machine, with the addresses by which others call it. Without `listen` it listens there itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Zone letter and number: `a1`.
    pub id: NodeId,
    /// Parts that it plays, which its certificate names as well; all without this key.
    #[serde(default = "all_roles", skip_serializing_if = "is_all")]
    pub roles: BTreeSet<NodeRole>,
    /// Everything the node keeps. Relative paths start at the file's folder.
    pub data_dir: PathBuf,
    /// IP address to listen at: `0.0.0.0` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<IpAddr>,
    /// Ports to listen at where they are not those of the addresses below, by the names of these: `{ edge = 7001 }`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listen_ports: BTreeMap<String, u16>,
    /// Consensus: for the other voters.
    pub raft: String,
    /// Native KV and queue: for the other nodes.
    pub peers: String,
    /// Shake and open: for users.
    pub edge: String,
    /// The same on connections that stay open: for users. Without it the node has no such port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// Status and operations: for operators.
    pub admin: String,
    /// The etcd v3 API: for programs.
    pub etcd: String,
    /// Shell command that encrypts this node's keys, from standard input to standard output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wrap_command: Option<String>,
    /// Shell command by which the node decrypts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unwrap_command: Option<String>,
}

impl Node {
    pub fn plays(&self, role: NodeRole) -> bool {
        self.roles.contains(&role)
    }

    /// Returns true if users call it.
    pub fn has_users(&self) -> bool {
        self.plays(NodeRole::Access) || self.plays(NodeRole::Opener)
    }

    /// Returns the holder of its certificate.
    pub fn subject(&self) -> Subject {
        Subject::Node { zone: self.id.zone(), node: self.id, roles: self.roles.clone() }
    }

    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        self.named_addresses().map(|(_, address)| address)
    }

    fn named_addresses(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let addresses = [&self.raft, &self.peers, &self.edge, &self.admin, &self.etcd].into_iter();
        ["raft", "peers", "edge", "admin", "etcd", "link"].into_iter().zip(addresses.chain(&self.link))
    }

    /// Returns the names and IP addresses by which it is called, those on its own machine among them.
    pub fn hosts(&self) -> Vec<String> {
        let hosts = self.addresses().filter_map(|address| address.rsplit_once(':'));
        let hosts: BTreeSet<&str> = hosts.map(|(host, _)| host.trim_matches(['[', ']'])).collect();
        hosts.into_iter().chain(["localhost"]).map(str::to_owned).collect()
    }

    fn check_listen_ports(&self) -> Result<(), String> {
        for (name, port) in &self.listen_ports {
            let wrong = |cure| format!("node {}: listen_ports.{name} = {port}: {cure}", self.id);
            let own = self.named_addresses().find(|(known, _)| known == name);
            let place = self.listens_at(own.ok_or_else(|| wrong("name one of its addresses, like edge"))?.1);
            if *port == 0 || 1 < self.addresses().filter(|other| self.listens_at(other) == place).count() {
                return Err(wrong("name a port from 1 on that none of its other addresses has"));
            }
        }
        Ok(())
    }

    /// Returns the place at which it listens for calls to one of its addresses.
    pub fn listens_at(&self, address: &str) -> String {
        let Some((host, advertised)) = address.rsplit_once(':') else { return address.to_owned() };
        let name = self.named_addresses().find(|(_, named)| *named == address).map(|(name, _)| name);
        let port = name.and_then(|name| self.listen_ports.get(name).copied()).or(advertised.parse().ok());
        match (self.listen, port) {
            (Some(ip), Some(port)) => SocketAddr::new(ip, port).to_string(),
            (None, Some(port)) => format!("{host}:{port}"),
            (_, None) => address.to_owned(),
        }
    }
}

fn two() -> u8 {
    2
}

/// Returns the parts of a node that plays them all.
pub fn all_roles() -> BTreeSet<NodeRole> {
    NodeRole::ALL.iter().copied().collect()
}

fn is_all(roles: &BTreeSet<NodeRole>) -> bool {
    roles.len() == NodeRole::ALL.len()
}

impl Default for Kv {
    fn default() -> Kv {
        Kv { data_groups: 2, quota_bytes: QUOTA_BYTES_DEFAULT }
    }
}

impl Default for Queue {
    fn default() -> Queue {
        Queue { partitions: 2 }
    }
}

impl Default for Listeners {
    fn default() -> Listeners {
        Listeners {
            request_timeout_ms: 10_000,
            idle_timeout_ms: IDLE_TIMEOUT_MS,
            proxies: Vec::new(),
            tcp_proxies: Vec::new(),
            preferred_protocol: None,
        }
    }
}

/// Says what is wrong with the file, and what to do about a key that nothing reads.
fn unreadable(path: &Path, error: &toml::de::Error) -> OpError {
    let cure = match error.message() {
        "missing field `raft`" => {
            "\nRaft has a port of its own: give each node one, like raft = \"HOST:7005\""
        }
        unknown if unknown.starts_with("unknown field `") => {
            "\nnothing reads this key: delete the line, or correct its name"
        }
        _ => "",
    };
    let error = error.to_string();
    OpError::new(ErrorKind::Invalid, format!("{}: {}{cure}", path.display(), error.trim_end()))
}

/// Tells a key that cannot be unwrapped just now from one that is wrong: only for the first is a node started again.
fn kind_of<T>(read: &std::io::Result<T>) -> ErrorKind {
    match read {
        Err(error) if error.kind() == wrap::FAILED => ErrorKind::Unavailable,
        _ => ErrorKind::Denied,
    }
}

/// Reads a token, a key in hex digits or one in PEM, which may be wrapped. `Denied` when its file cannot be read.
pub fn read_secret(disk: &dyn Disk, path: &Path) -> Result<String> {
    let doing = || format!("reading {}", path.display());
    let text = disk.read(path).and_then(|file| wrap::unwrapped(&file));
    let kind = kind_of(&text);
    let text = text.context(kind, doing())?;
    let text = str::from_utf8(&text).ok().filter(|_| wrap::is_plain(&text));
    let text =
        text.ok_or_else(|| format!("it is no key, nor a token of at most 64 characters; {}", wrap::CURE));
    Ok(text.context(ErrorKind::Invalid, doing())?.trim().to_owned())
}

impl Cluster {
    /// Reads and checks the file. `Invalid`, naming the file, the key and the cure.
    pub fn load(path: &Path) -> Result<Cluster> {
        let text = world::text::read(&RealDisk, path)
            .context(ErrorKind::Invalid, format!("reading {}", path.display()))?;
        let mut cluster: Cluster = toml::from_str(&text).map_err(|error| unreadable(path, &error))?;
        let folder = path.parent().unwrap_or(Path::new("."));
        for node in &mut cluster.nodes {
            node.data_dir = folder.join(&node.data_dir);
        }
        cluster.tls_dir = cluster.tls_dir.map(|dir| folder.join(dir));
        cluster.admin_token_file = cluster.admin_token_file.map(|file| folder.join(file));
        cluster.history_key_file = cluster.history_key_file.map(|file| folder.join(file));
        cluster.validate().context(ErrorKind::Invalid, path.display())?;
        Ok(cluster)
    }

    /// Checks every value, as [`Cluster::load`] does. The error names the key, the value and the cure.
    pub fn validate(&self) -> Result<(), String> {
        let within = |what: &str, value: u64, least: u64, most: u64| {
            let fits = least <= value && value <= most;
            fits.then_some(()).ok_or_else(|| format!("{what} = {value}: set it between {least} and {most}"))
        };
        within("kv.data_groups", u64::from(self.kv.data_groups), 1, u64::from(DATA_GROUPS_MAX))?;
        within("kv.quota_bytes", self.kv.quota_bytes, 0, 1 << 40)?;
        within("queue.partitions", u64::from(self.queue.partitions), 1, u64::from(PARTITIONS_MAX))?;
        within("treasurers", u64::from(self.treasurers), 1, 2)?;
        within("listeners.request_timeout_ms", self.listeners.request_timeout_ms, 100, 600_000)?;
        within("listeners.idle_timeout_ms", self.listeners.idle_timeout_ms, 100, 86_400_000)?;
        self.check_keys()?;
        if self.disk_mark().is_empty() || self.disk_mark().len() > 128 {
            return Err("id and name: give the cluster one of 1 to 128 bytes".to_owned());
        }
        if self.tls_dir.is_some() && !is_name(&self.name) {
            let cure =
                "use letters, digits and ._@- only, and keep the old one as `id` if the cluster holds data";
            return Err(format!("name: certificates hold it; {cure}"));
        }
        let mut ids = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for node in &self.nodes {
            if !ids.insert(node.id) {
                return Err(format!("node {}: listed twice; give each machine its own id", node.id));
            }
            if node.wrap_command.is_some() != node.unwrap_command.is_some() {
                return Err(format!(
                    "node {}: give both wrap_command and unwrap_command, or neither",
                    node.id
                ));
            }
            node.check_listen_ports()?;
            for address in node.addresses() {
                let parts = address.rsplit_once(':');
                if parts.is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err()) {
                    return Err(format!("node {}: {address:?} is not a host:port address", node.id));
                }
                if !addresses.insert(address.clone()) {
                    return Err(format!("node {}: {address} is used twice", node.id));
                }
            }
        }
        match self.zones().len() {
            3 => self.check_roles(),
            zones => Err(format!("the nodes stand in {zones} zones: a data centre has exactly 3")),
        }
    }

    /// Checks that any two zones can do without the third.
    fn check_roles(&self) -> Result<(), String> {
        if let Some(node) = self.nodes.iter().find(|node| node.roles.is_empty()) {
            return Err(format!("node {}: roles = []: name one, or leave the key out for all", node.id));
        }
        for zone in self.zones() {
            let nodes = || self.nodes.iter().filter(move |node| node.id.zone() == zone);
            if let Some(role) = NodeRole::ALL.iter().find(|role| !nodes().any(|node| node.plays(**role))) {
                let why = "each zone needs one, since the others may be lost";
                return Err(format!("roles: no node of zone {zone} has the role {role}: {why}"));
            }
        }
        Ok(())
    }

    fn check_keys(&self) -> Result<(), String> {
        let parse = |name: &str, key: &String| {
            let wrong = |_| format!("{name}: expected the public half of a key, as its file has it");
            VerifyingKey::parse(key).map_err(wrong)
        };
        let session = parse("session_public_key", &self.session_public_key)?;
        let resource = self.resource_public_key.as_ref().map(|key| parse("resource_public_key", key));
        if resource.transpose()? == Some(session) {
            let why = "who has the session key can act as any user";
            return Err(format!("resource_public_key: make another key: {why}"));
        }
        match self.name.contains('/') {
            true => Err("name: leave the slash out: in session tokens the event stands behind it".to_owned()),
            false => Ok(()),
        }
    }

    /// Returns the digest of all that has to be the same on every machine: everything but paths.
    pub fn digest(&self) -> Digest {
        let mut same =
            Cluster { tls_dir: None, admin_token_file: None, history_key_file: None, ..self.clone() };
        same.nodes.iter_mut().for_each(|node| node.data_dir.clear());
        Digest::of(&ticket::control::encode(&same))
    }

    /// Returns the files with the secrets that a node has apart from builds. Who has the history key can shake as anybody,
    /// so openers have none.
    pub fn secrets_of(&self, node: &Node) -> Vec<PathBuf> {
        let history_key = self.history_key_file.iter().filter(|_| node.plays(NodeRole::Access));
        let in_tls = |name: String| self.tls_dir.as_ref().map(|folder| folder.join(name));
        let edge_key = in_tls("edge.key".to_owned()).filter(|file| node.has_users() && file.exists());
        let files = self.admin_token_file.iter().chain(history_key).cloned();
        files.chain(in_tls(format!("{}.key", node.id))).chain(edge_key).collect()
    }

    pub fn disk_mark(&self) -> &str {
        self.id.as_deref().unwrap_or(&self.name)
    }

    /// Loads the certificates of a node or of [`PERSON`]; `None` if this cluster has none. With `plain_too`, connections
    /// without TLS are made and taken as well. `Denied`, naming the file, when one is missing or wrong.
    pub fn tls(&self, name: &str, plain_too: bool) -> Result<Option<Arc<Tls>>> {
        let Some(folder) = &self.tls_dir else { return Ok(None) };
        let tls = Tls::load(Arc::new(RealDisk), folder, name, &self.name, plain_too);
        let kind = kind_of(&tls);
        let cure = if kind == ErrorKind::Denied { " (`hongbao tls issue` makes certificates)" } else { "" };
        Ok(Some(tls.context(kind, format_args!("loading certificates{cure}"))?))
    }

    /// Returns the network in which commands reach the nodes.
    pub fn net(&self) -> Result<Arc<dyn Net>> {
        self.net_of(PERSON)
    }

    /// Returns the network of whoever has these certificates: of a node, for programs on its machine that do its work.
    pub fn net_of(&self, name: &str) -> Result<Arc<dyn Net>> {
        Ok(TlsNet::over(Arc::new(TcpNet), self.tls(name, false)?))
    }

    /// Reads the token that operators present, if there is one. `Denied` when its file cannot be read.
    pub fn admin_token(&self, disk: &dyn Disk) -> Result<Option<String>> {
        let Some(path) = &self.admin_token_file else { return Ok(None) };
        Ok(Some(read_secret(disk, path)?).filter(|token| !token.is_empty()))
    }

    pub fn zones(&self) -> BTreeSet<ZoneId> {
        self.nodes.iter().map(|node| node.id.zone()).collect()
    }

    /// Checks that this zone is one of the cluster's. `NotFound`, naming those there are.
    pub fn check_zone(&self, zone: ZoneId) -> Result<()> {
        let zones = self.zones();
        ErrorKind::NotFound.unless(zones.contains(&zone), || {
            let known: Vec<String> = zones.iter().map(ToString::to_string).collect();
            format!("no zone {zone} in cluster.toml; there are {}", known.join(", "))
        })
    }

    /// The node with this id. `NotFound`, naming the nodes there are.
    pub fn node(&self, id: NodeId) -> Result<&Node> {
        self.nodes.iter().find(|node| node.id == id).ok_or_else(|| {
            let known: Vec<String> = self.nodes.iter().map(|node| node.id.to_string()).collect();
            let message = format!("no node {id} in cluster.toml; there are {}", known.join(", "));
            OpError::new(ErrorKind::NotFound, message)
        })
    }

    pub fn groups(&self) -> Vec<GroupId> {
        let data = (1..=self.kv.data_groups).map(GroupId);
        let partitions = (0..self.queue.partitions).map(|number| GroupId(QUEUE_GROUPS_FROM + number));
        [SYSTEM_GROUP, CONTROL_GROUP].into_iter().chain(data).chain(partitions).collect()
    }

    /// The nodes that hold a copy of every group: the first of each zone with this role, one voter a zone. Each
    /// with its address for Raft.
    pub fn voters(&self) -> Vec<(NodeId, String)> {
        let first = |zone| {
            let may = self.nodes.iter().filter(|node| node.id.zone() == zone && node.plays(NodeRole::Voter));
            may.min_by_key(|node| node.id)
        };
        let voters = self.zones().into_iter().filter_map(first);
        voters.map(|node| (node.id, node.raft.clone())).collect()
    }

    /// Returns true if people's tokens are sent to a node. Who has taken one over could collect them: voters and control nodes
    /// can do more than that anyway, and to the others a certificate says who calls.
    pub fn shows_tokens_to(&self, node: &Node) -> bool {
        self.tls_dir.is_none() || node.plays(NodeRole::Control) || self.is_voter(node.id)
    }

    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters().iter().any(|(voter, _)| *voter == node)
    }
}

#[cfg(test)]
mod tests;

//! `hongbao cluster init|bundle`: creates a cluster for several machines, and packs one bundle for each.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use admin::config::{Cluster, DATA_GROUPS_MAX, Kv, Node, Office, PARTITIONS_MAX, Queue};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::security::pki::NodeRole;
use clap::{Args, Subcommand};
use serde_json::json;
use shell::cluster_dir::ports::{PortChoice, Ports};
use shell::cluster_dir::{self, ClusterDir, Purpose, Shape};
use shell::options::DIR_VARIABLE;
use shell::output::{Format, print, table};
use shell::progress::for_each_node;
use world::NodeId;
use world::disk::RealDisk;

use super::dry_run;

/// Lowest port that a process without privileges can bind.
const UNPRIVILEGED_PORT_MIN: u16 = 1024;
const UNPACK_BUNDLES: &str =
    "Unpack each bundle on its node's machine, as root: tar -xf a1.tar -C /var/lib/hongbao";
const UNPACK_DATA: &str = "Before a restored node first starts, move its old data away, and unpack its new \
    data: tar -xf a1-data.tar -C /var/lib/hongbao\nThen delete that file: unpacking it again destroys the \
    node's disk.";
const UNPACK_TREASURY: &str = "On finance's machine: tar -xf treasury.tar -C /var/lib/hongbao-treasury";

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Write cluster.toml, generate secrets and certificates, and pack a bundle for each node
    Init {
        /// Directory to create. It stays on the operators' machine
        #[arg(long, env = DIR_VARIABLE)]
        dir: PathBuf,
        /// A node and its host name or IP address, such as a1=a1.example.org; repeat for each node. A node
        /// has all roles except payer, unless you list them: a1=a1.example.org=access+opener
        #[arg(long = "node", value_name = "NODE=HOST[=ROLES]", required = true, value_parser = parse_machine)]
        nodes: Vec<Machine>,
        #[command(flatten)]
        ports: PortArgs,
        #[command(flatten)]
        groups: GroupArgs,
        #[command(flatten)]
        office: Box<OfficeArgs>,
        /// Number of treasurers who must agree to commands that affect money: 1 or 2
        #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=2))]
        treasurers: u8,
        /// Shell command that encrypts a node's keys; {node} is replaced by its id. For example:
        /// 'age -R /etc/gala/{node}.pub'
        #[arg(long, requires = "unwrap_command")]
        wrap_command: Option<String>,
        /// Shell command that the node runs to decrypt its keys
        #[arg(long, requires = "wrap_command")]
        unwrap_command: Option<String>,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Pack the bundles again, after a change to cluster.toml or after `deploy keys`
    Bundle {
        /// Directory that `cluster init` made
        #[arg(long, env = DIR_VARIABLE)]
        dir: PathBuf,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// A node as `--node` describes it, without ports.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub id: NodeId,
    pub host: String,
    /// `None` for the default roles.
    pub roles: Option<BTreeSet<NodeRole>>,
}

#[derive(Debug, Args)]
pub(super) struct PortArgs {
    /// First of six consecutive ports: peers, edge, link, admin, etcd and raft. Each further node on the same
    /// host starts 10 higher [default: 7000 to 7005, but 2379 for etcd]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    base_port: Option<u16>,
    /// One port of all nodes or of one node, such as edge=8443 or a1.etcd=12379; repeat for each port
    #[arg(long = "port", value_name = "[NODE.]NAME=PORT")]
    choices: Vec<PortChoice>,
}

#[derive(Debug, Args)]
pub(super) struct GroupArgs {
    /// Number of data groups, which hold the books. It cannot change later
    #[arg(long, default_value_t = Kv::default().data_groups, value_parser = clap::value_parser!(u32).range(1..=i64::from(DATA_GROUPS_MAX)))]
    data_groups: u32,
    /// Number of partitions of the queue. It cannot change later
    #[arg(long, default_value_t = Queue::default().partitions, value_parser = clap::value_parser!(u32).range(1..=i64::from(PARTITIONS_MAX)))]
    partitions: u32,
    /// Spread the groups over all nodes that have the role voter [default: each zone's first voter holds them all]
    #[arg(long)]
    spread: bool,
}

impl GroupArgs {
    fn shape(&self, nodes: Vec<Node>) -> Shape {
        let kv = Kv { data_groups: self.data_groups, ..Kv::default() };
        Shape { nodes, kv, queue: Queue { partitions: self.partitions }, spreads: self.spread, office: None }
    }
}

#[derive(Debug, Args)]
pub(super) struct OfficeArgs {
    /// Serve the office, the page for finance, support and marketing, at port 7007 of the control nodes. With
    /// --base-port, its port is 7 above each node's first
    #[arg(long)]
    office: bool,
    /// Certificate chain (PEM) for the office, from a CA that your browsers trust [default: each node's own, for
    /// which browsers need DIR/ca/ca.crt]
    #[arg(long, value_name = "FILE", requires_all = ["office", "office_key"])]
    office_cert: Option<PathBuf>,
    /// Key (PEM) of that certificate
    #[arg(long, value_name = "FILE", requires = "office_cert")]
    office_key: Option<PathBuf>,
    /// Address that people open, if it is not the nodes' own: `https://office.example.com:7007`
    #[arg(long, value_name = "URL", requires = "office")]
    office_url: Option<String>,
}

impl OfficeArgs {
    fn table(&self, ports: &PortArgs, machines: &[Machine]) -> Result<Option<Office>> {
        if !self.office && ports.choices.iter().any(PortChoice::is_of_office) {
            return Err(OpError::new(
                ErrorKind::Invalid,
                "--port names the office, which is off; add --office",
            ));
        }
        let mut office = Office { url: self.office_url.clone(), ports: BTreeMap::new() };
        for (at, machine) in machines.iter().enumerate() {
            if machine.roles.as_ref().is_none_or(|roles| roles.contains(&NodeRole::Control)) {
                office.ports.insert(machine.id, ports.of(machines, at)?.office);
            }
        }
        Ok(self.office.then_some(office))
    }

    /// Reads the certificate and its key, if they are given. `Invalid` unless they belong together.
    fn certificate(&self) -> Result<Option<[String; 2]>> {
        let (Some(chain), Some(key)) = (&self.office_cert, &self.office_key) else { return Ok(None) };
        let read = |file: &PathBuf| {
            world::text::read(&RealDisk, file)
                .context(ErrorKind::Invalid, format!("reading {}", file.display()))
        };
        let doing =
            format!("{} and {} are not a certificate and its key in PEM", chain.display(), key.display());
        let chain = read(chain)?;
        let key = read(key)?;
        world::net::check_key_pair(chain.as_bytes(), key.as_bytes()).context(ErrorKind::Invalid, doing)?;
        Ok(Some([chain, key]))
    }
}

impl PortArgs {
    /// Returns the ports of the machine at this index.
    fn of(&self, machines: &[Machine], at: usize) -> Result<Ports> {
        let Machine { id, host, .. } = &machines[at];
        let place = machines[..at].iter().filter(|other| other.host == *host).count();
        let ports = self.base_port.map_or(Ok(Ports::DEFAULT), |base| Ports::block(base, place))?;
        Ok(ports.with(&self.choices, *id))
    }

    /// Describes the nodes with their ports.
    fn assign(&self, machines: &[Machine]) -> Result<Vec<Node>> {
        let ids: Vec<NodeId> = machines.iter().map(|machine| machine.id).collect();
        PortChoice::check(&self.choices, &ids)?;
        let mut nodes = Vec::new();
        for (at, Machine { id, host, roles }) in machines.iter().enumerate() {
            let ports = self.of(machines, at)?;
            if ports.lowest() < UNPRIVILEGED_PORT_MIN {
                eprintln!(
                    "hongbao: the package's unit does not let {id} bind port {}; map it to a higher port, and \
                     set `listen_ports` in cluster.toml",
                    ports.lowest()
                );
            }
            let node = cluster_dir::node(*id, host, ports);
            nodes.push(Node { roles: roles.clone().unwrap_or(node.roles), ..node });
        }
        Ok(nodes)
    }
}

pub(super) fn parse_machine(text: &str) -> Result<Machine, String> {
    let (id, host) = text.split_once('=').ok_or("write NODE=HOST, such as a1=a1.example.org")?;
    let (host, roles) = host.split_once('=').map_or((host, None), |(host, roles)| (host, Some(roles)));
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if !is_name && host.parse::<IpAddr>().is_err() {
        return Err(format!(
            "{host:?} is not a host name or an IP address; give ports with --port or --base-port"
        ));
    }
    let id = id.parse::<NodeId>().map_err(|error| error.to_string())?;
    let roles = roles.map(|roles| roles.split('+').map(str::parse::<NodeRole>).collect());
    let roles: Result<Option<BTreeSet<NodeRole>>, _> = roles.transpose();
    Ok(Machine { id, host: host.to_owned(), roles: roles.map_err(|error| error.to_string())? })
}

pub(super) async fn run(command: ClusterCommand, format: Format) -> Result<()> {
    // Changed settings and certificates reach the nodes only through their bundles.
    if let ClusterCommand::Bundle { dir, dry_run: false } = &command {
        super::backup::save_directory(&ClusterDir::load(dir)?).await;
    }
    write(command, format)
}

fn write(command: ClusterCommand, format: Format) -> Result<()> {
    let made = match command {
        ClusterCommand::Init {
            dir,
            nodes,
            ports,
            groups,
            office,
            treasurers,
            wrap_command,
            unwrap_command,
            dry_run,
        } => {
            let certificate = office.certificate()?;
            let office = office.table(&ports, &nodes)?;
            let mut nodes = ports.assign(&nodes)?;
            for node in &mut nodes {
                let own = |command: &String| command.replace("{node}", &node.id.to_string());
                [node.wrap_command, node.unwrap_command] =
                    [&wrap_command, &unwrap_command].map(|command| command.as_ref().map(own));
            }
            let name = dir.file_name().and_then(OsStr::to_str).unwrap_or("hongbao");
            let shape = Shape { office, ..groups.shape(nodes) };
            if dry_run {
                return show_described(&ClusterDir::try_create(&dir, name, shape, treasurers)?, &dir, format);
            }
            let made = ClusterDir::create(&dir, name, shape, treasurers, None, Purpose::Production)?;
            if let Some([chain, key]) = certificate {
                made.install_office_certificate(chain.as_bytes(), &key)?;
            }
            made
        }
        ClusterCommand::Bundle { dir, dry_run: true } => {
            return try_bundles(&ClusterDir::load(&dir)?, format);
        }
        ClusterCommand::Bundle { dir, dry_run: false } => ClusterDir::load(&dir)?,
    };
    pack_bundles(&made, format)
}

fn pack_bundles(made: &ClusterDir, format: Format) -> Result<()> {
    let cluster = made.cluster()?;
    let office = cluster.office_urls();
    let nodes = cluster.nodes;
    made.pack_restored_data()?;
    let bundle = |node: &Node| -> Result<String> { Ok(made.bundle(node.id)?.display().to_string()) };
    let bundles =
        for_each_node(&nodes, "bundles are packed", bundle).into_iter().collect::<Result<Vec<String>>>()?;
    let treasury = made.bundle_treasury()?.map(|file| file.display().to_string());
    let data = restored_data(made)?;

    let mut lines: Vec<String> = bundles.iter().chain(&data).chain(&treasury).cloned().collect();
    lines.push(UNPACK_BUNDLES.to_owned());
    if !data.is_empty() {
        lines.push(UNPACK_DATA.to_owned());
    }
    if treasury.is_some() {
        lines.push(UNPACK_TREASURY.to_owned());
    }
    lines.extend(office.first().map(|url| format!("The office will be at {url}")));
    let shown = json!({ "bundles": bundles, "office": office, "treasury": treasury, "restored_data": data });
    print(format, &shown, |_| lines.join("\n"))
}

fn restored_data(made: &ClusterDir) -> Result<Vec<String>> {
    Ok(made.restored_data()?.iter().map(|file| file.display().to_string()).collect())
}

/// Shows the cluster that `cluster init` would create.
fn show_described(cluster: &Cluster, dir: &Path, format: Format) -> Result<()> {
    let rows = cluster.nodes.iter().map(|node| {
        let roles: Vec<String> = node.roles.iter().map(ToString::to_string).collect();
        [node.id.to_string(), roles.join(" "), node.edge.clone(), node.admin.clone()]
    });
    let text = format!(
        "would write cluster.toml, secrets, certificates and bundles to {}\n{}",
        dir.display(),
        table(&["node", "roles", "edge", "admin"], rows)
    );
    let shown = json!({ "nodes": cluster.nodes, "office": cluster.office_urls() });
    dry_run::report(format, shown, &text)
}

fn try_bundles(made: &ClusterDir, format: Format) -> Result<()> {
    let cluster = made.cluster()?;
    let mut bundles = Vec::new();
    for node in &cluster.nodes {
        bundles.push(made.try_bundle(node.id)?.display().to_string());
    }
    let treasury = made.try_bundle_treasury()?.map(|file| file.display().to_string());
    let data = restored_data(made)?;
    let files = bundles.iter().chain(&data).chain(&treasury);
    let text: String = files.map(|file| format!("would pack {file}\n")).collect();
    let office = cluster.office_urls();
    let shown = json!({ "bundles": bundles, "office": office, "treasury": treasury, "restored_data": data });
    dry_run::report(format, shown, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_given_with_its_machine_and_without_a_port() {
        for host in ["a1.example.org", "10.0.1.1", "fd00::1", "a1"] {
            assert!(parse_machine(&format!("a1={host}")).is_ok(), "{host}");
        }
        for wrong in
            ["a1", "a1=", "=a1", "a1=h:7000", "a1=root@h", "a=h", "a1=[fd00::1]", "a1=h=", "a1=h=king"]
        {
            assert!(parse_machine(wrong).is_err(), "{wrong}");
        }
        let roles = parse_machine("a1=h=opener+access").expect("a node").roles;
        assert_eq!(roles, Some(BTreeSet::from([NodeRole::Access, NodeRole::Opener])));
    }

    #[test]
    fn only_nodes_that_share_a_host_get_further_blocks_of_ports() {
        let machines = ["a1=one", "b1=two", "c1=one"].map(|text| parse_machine(text).expect("a node"));
        let nodes = PortArgs { base_port: Some(9000), choices: Vec::new() }.assign(&machines).expect("valid");
        let edges: Vec<&str> = nodes.iter().map(|node| node.edge.as_str()).collect();
        assert_eq!(edges, ["one:9001", "two:9001", "one:9011"]);
    }
}

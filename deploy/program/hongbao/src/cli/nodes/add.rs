//! `hongbao node add`: describes a node, prepares its secrets, and tells the running cluster.
//!
//! Invariant: the cluster learns of a node only after its certificate and keys were made.

use std::path::PathBuf;

use admin::cluster::nodes::{self, NodeStep};
use admin::config::{Cluster, Node, SiteAddress, edit};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::security::pki::{Authority, NodeRole};
use clap::Args;
use devcluster::dev;
use installer::site;
use serde::Serialize;
use shell::cluster_dir::ports::{PORTS_PER_NODE, PortChoice, Ports};
use shell::cluster_dir::{self, CERTIFICATE_DAYS, ClusterDir, KeyPair};
use shell::hint::quoted;
use shell::output::{Format, print};
use treasurer::build::BuildDir;
use world::NodeId;

use super::{Change, read_file, roles, warn_of_silent, write_file};
use crate::cli::cluster::{Machine, lacks_settlers, parse_machine};

/// Roles of a node for which none are given. They serve users, and need no vote.
const DEFAULT_ROLES: [NodeRole; 2] = [NodeRole::Access, NodeRole::Opener];

#[derive(Debug, Args)]
pub(in crate::cli) struct Add {
    /// The node, its host and its roles, such as a2=a2.example.org or a2=a2.example.org=settler. The roles are
    /// access+opener by default, and settler if its zone has too few.
    /// Give only the node in a dev cluster, on Kubernetes, or if cluster.toml describes it already
    #[arg(value_name = "NODE[=HOST[=ROLES]]", value_parser = newcomer)]
    node: Newcomer,
    /// Public address at which phones call this node alone. The certificate for phones must cover it
    #[arg(long, value_name = "HOST[:PORT]")]
    site_address: Option<SiteAddress>,
    /// Make it a storage node, to which `kv rebalance` can move groups. It gets the role voter, and by default no
    /// other
    #[arg(long)]
    storage: bool,
    /// Build directory whose keys the node gets, as by `deploy keys`; repeat for each build
    #[arg(long = "build", value_name = "DIR")]
    builds: Vec<PathBuf>,
    /// Id of an event whose keys the node gets, from the backup store; repeat for each event
    #[arg(long = "event", value_name = "ID")]
    events: Vec<String>,
    /// First of six consecutive ports [default: the ports of the zone's voter, or on a host that has nodes, 10
    /// above the last of them]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    base_port: Option<u16>,
    /// One port, such as edge=8443; repeat for each port
    #[arg(long = "port", value_name = "NAME=PORT")]
    choices: Vec<PortChoice>,
    /// Shell command that encrypts the node's keys; {node} is replaced by its id. Required if other nodes have one
    #[arg(long, requires = "unwrap_command")]
    wrap_command: Option<String>,
    /// Shell command that the node runs to decrypt its keys
    #[arg(long, requires = "wrap_command")]
    unwrap_command: Option<String>,
    #[command(flatten)]
    change: Change,
}

#[derive(Clone, Debug)]
enum Newcomer {
    Named(NodeId),
    Described(Machine),
}

#[derive(Serialize)]
struct Added {
    node: Node,
    changed: bool,
    dry_run: bool,
    /// Absent in a dev cluster, in one that `cluster apply` installs, and in a dry run.
    bundle: Option<PathBuf>,
    /// Nodes that have not confirmed the change.
    silent: Vec<NodeId>,
    /// The operator's remaining steps.
    next: Vec<String>,
}

fn newcomer(text: &str) -> Result<Newcomer, String> {
    match text.contains('=') {
        true => parse_machine(text).map(Newcomer::Described),
        false => text.parse::<NodeId>().map(Newcomer::Named).map_err(|error| error.to_string()),
    }
}

impl Add {
    pub(super) async fn run(mut self, format: Format) -> Result<()> {
        let (dir, connected) = self.change.open()?;
        let cluster = &connected.cluster;
        let is_dev = dev::nodes::runs_in(&dir);
        let is_applied = dir.is_applied(cluster);
        let node = self.describe(cluster, is_dev)?;
        let id = node.id;
        let is_new = cluster.node(id).is_err();
        let text = if is_new { Some(self.edited(&read_file(&dir)?, cluster, &node)?) } else { None };
        let text = self.with_address(text, &dir, &node)?;
        let node = Node { data_dir: dir.path().join(&node.data_dir), ..node };
        for id in &self.events {
            self.builds.push(shell::place::fetch_event(&connected, id).await?);
        }
        let load = |path: &PathBuf| shell::options::newest(&connected, path);
        let builds = self.builds.iter().map(load).collect::<Result<Vec<BuildDir>>>()?;
        for build in &builds {
            build.check_edition(&connected).await?;
        }
        if is_dev && is_new {
            dev::nodes::check_ports(&node)?;
        }
        let step = NodeStep::Add(Box::new(nodes::without_paths(&node)));
        let checked = nodes::change(&connected, step.clone(), true).await?;
        checked.warnings.iter().for_each(|warning| eprintln!("hongbao: {warning}"));
        let dry_run = self.change.dry_run;
        let mut added =
            Added { node, changed: false, dry_run, bundle: None, silent: Vec::new(), next: Vec::new() };
        if dry_run {
            return print(format, &added, show);
        }
        let node = &added.node;
        self.change.confirm(&format!("add {} to the cluster {}?", summary(node), cluster.name), id)?;

        let has_certificate = !is_new && dir.certificates().join(format!("{id}.crt")).exists();
        if cluster.tls_dir.is_some() && !has_certificate {
            dir.issue_to(node, &Authority::open(&dir.authority())?, CERTIFICATE_DAYS)?;
        }
        for build in &builds {
            build.install_secrets(id, &node.roles, &node.data_dir, node.wrap_command.as_deref())?;
        }
        added.changed = nodes::change(&connected, step, false).await?.changed;
        text.iter().try_for_each(|text| write_file(&dir, text))?;
        let others: Vec<Node> = cluster.nodes.iter().filter(|other| other.id != id).cloned().collect();
        added.silent = nodes::await_views(&connected, &others, |view| view.node(id).is_some()).await;
        warn_of_silent(&added.silent);
        if is_dev {
            dev::nodes::start(dir.path(), id).await?;
        } else if !is_applied {
            added.bundle = Some(dir.bundle(id)?);
        }
        added.next =
            if is_applied { steps_with_apply(&dir, &added.node) } else { self.next_steps(&dir, &added) };
        print(format, &added, show)
    }

    /// Returns the node that the options describe, or that cluster.toml describes already.
    fn describe(&self, cluster: &Cluster, is_dev: bool) -> Result<Node> {
        let (id, machine) = match &self.node {
            Newcomer::Named(id) => (*id, None),
            Newcomer::Described(machine) => (machine.id, Some(machine)),
        };
        cluster.check_zone(id.zone())?;
        PortChoice::check(&self.choices, &[id])?;
        let known = cluster.node(id).ok();
        let own = |command: &String| command.replace("{node}", &id.to_string());
        let mut node = match (machine, known) {
            (Some(machine), _) => self.place(cluster, id, &machine.host)?,
            (None, Some(known)) if self.base_port.is_none() && self.choices.is_empty() => known.clone(),
            (None, _) if is_dev => self.place(cluster, id, voter_of(cluster, id).host())?,
            (None, _) => {
                let question = format!("which machine is {id}? name it: {id}={id}.example.org");
                let kubernetes = cluster.kubernetes().context(ErrorKind::Invalid, question)?;
                self.place(cluster, id, &kubernetes.host_of(id))?
            }
        };
        node.roles = machine.and_then(|machine| machine.roles.clone()).unwrap_or(node.roles);
        if self.storage {
            node.roles.insert(NodeRole::Voter);
            node.groups.get_or_insert_default();
        }
        node.wrap_command = self.wrap_command.as_ref().map(own).or(node.wrap_command);
        node.unwrap_command = self.unwrap_command.as_ref().map(own).or(node.unwrap_command);
        let Some(known) = known else { return check_wrapping(cluster, &node).map(|()| node) };
        ErrorKind::Conflict.unless(nodes::without_paths(known) == nodes::without_paths(&node), || {
            let fix =
                format!("choose another number, or repeat `hongbao node add {id}` without its settings");
            format!("cluster.toml has {} already: {fix}", summary(known))
        })?;
        Ok(known.clone())
    }

    /// Returns the text of cluster.toml with a new node. A control node also serves the office, if that is on.
    fn edited(&self, text: &str, cluster: &Cluster, node: &Node) -> Result<String> {
        let text = edit::with_node(text, node)?;
        if cluster.office.is_some() && node.plays(NodeRole::Control) {
            let ports = self.ports(cluster, node.id, node.host())?;
            return edit::with_office_port(&text, node.id, ports.office);
        }
        if self.choices.iter().any(PortChoice::is_of_office) {
            let message =
                "--port names the office, which needs the role control and [office] in cluster.toml";
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        Ok(text)
    }

    /// Adds the node's public address to the `edited` text of cluster.toml, or to the file's.
    fn with_address(&self, edited: Option<String>, dir: &ClusterDir, node: &Node) -> Result<Option<String>> {
        let Some(address) = &self.site_address else { return Ok(edited) };
        if !node.plays(NodeRole::Access) {
            let message =
                format!("--site-address is for a node with the role access, which {} lacks", node.id);
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        let text = edit::with_site_address(&edited.map_or_else(|| read_file(dir), Ok)?, node.id, address)?;
        let grown: Cluster = toml::from_str(&text).context(ErrorKind::Invalid, "reading cluster.toml")?;
        grown.site.iter().try_for_each(|table| site::check_listed(table, &grown.nodes))?;
        if grown.serves_site() {
            site::check_covers(&KeyPair::of_site(&dir.certificates())?, &grown)?;
        }
        Ok(Some(text))
    }

    /// Chooses ports that no other node has on `host`.
    fn ports(&self, cluster: &Cluster, id: NodeId, host: &str) -> Result<Ports> {
        // Later nodes are left out, so that a repeated command chooses the same ports.
        let earlier = cluster.nodes.iter().take_while(|node| node.id != id);
        let last_on_host = earlier.filter(|node| node.host() == host).map(|node| port_of(&node.peers)).max();
        let next_block = last_on_host.map(|port| port.saturating_add(PORTS_PER_NODE));
        let ports = match self.base_port.or(next_block) {
            Some(base_port) => Ports::block(base_port, 0)?,
            None => ports_of(cluster, voter_of(cluster, id)),
        };
        Ok(ports.with(&self.choices, id))
    }

    /// Describes a node on `host`.
    fn place(&self, cluster: &Cluster, id: NodeId, host: &str) -> Result<Node> {
        let node = cluster_dir::node(id, host, self.ports(cluster, id, host)?);
        if self.storage {
            return Ok(Node { roles: [NodeRole::Voter].into(), ..node });
        }
        // A repeated command keeps its first choice, whichever nodes have come or left since.
        let settles = cluster.node(id).map_or_else(
            |_| lacks_settlers(cluster.nodes.iter(), id.zone(), cluster.kv.data_groups),
            |known| known.plays(NodeRole::Settler),
        );
        let roles = DEFAULT_ROLES.into_iter().chain(settles.then_some(NodeRole::Settler)).collect();
        Ok(Node { roles, ..node })
    }

    fn next_steps(&self, dir: &ClusterDir, added: &Added) -> Vec<String> {
        let id = added.node.id;
        let mut steps = Vec::new();
        let only_stores = added.node.roles == [NodeRole::Voter].into();
        if self.builds.is_empty() && !only_stores {
            let repack = if added.bundle.is_some() { ", then `hongbao cluster bundle`" } else { "" };
            steps.push(format!(
                "If a build is deployed: `hongbao deploy keys --build DIR --node {id}`{repack}"
            ));
        }
        if added.bundle.is_some() {
            let start =
                format!("tar -xf {id}.tar -C /var/lib/hongbao && systemctl enable --now hongbao@{id}");
            steps.push(format!("Copy {id}.tar from {} to its machine. There: {start}", dir.path().display()));
        }
        let builds = self.builds.iter().map(|build| quoted(build));
        let builds = builds.chain((self.builds.is_empty() && !only_stores).then(|| "DIR".to_owned()));
        steps.extend(builds.map(|build| format!("Send it its files: `hongbao deploy push --build {build}`")));
        if added.node.groups.is_some() {
            steps.push("Give it its share of the groups: `hongbao kv rebalance`".to_owned());
        }
        steps.push("Check the cluster: `hongbao doctor`".to_owned());
        steps.extend(way_for_phones(dir, &added.node));
        let office = dir.cluster().ok().and_then(|cluster| cluster.office_of(&added.node));
        steps
            .extend(office.map(|address| format!("It serves the office: open {address} only to your staff")));
        steps
    }
}

/// Says how phones come to a node that they can call.
fn way_for_phones(dir: &ClusterDir, node: &Node) -> Option<String> {
    let cluster = dir.cluster().ok().filter(|_| node.has_users())?;
    if !cluster.serves_site() {
        return Some(format!("Add {} to the balancer", node.edge));
    }
    let id = node.id;
    let own = cluster.site.as_ref().and_then(|site| site.nodes.get(&id));
    match (own, cluster.kubernetes()) {
        (Some(own), Some(_)) => Some(format!("Point {} at the service site-{id}", own.host())),
        (Some(own), None) => Some(format!("Point {} at its machine", own.host())),
        (None, Some(_)) => None,
        (None, None) => Some(format!(
            "No phone finds it yet: add its machine to the shared name, or run `hongbao node add {id} --site-address {id}.example.org`"
        )),
    }
}

fn steps_with_apply(dir: &ClusterDir, node: &Node) -> Vec<String> {
    let mut steps = vec!["Install it: `hongbao cluster apply`".to_owned()];
    steps.extend(way_for_phones(dir, node));
    if node.groups.is_some() {
        steps.push("Give it its share of the groups: `hongbao kv rebalance`".to_owned());
    }
    steps
}

/// Refuses a node with plain keys in a cluster whose nodes wrap theirs.
fn check_wrapping(cluster: &Cluster, node: &Node) -> Result<()> {
    let wrapping = cluster.nodes.iter().find_map(|other| Some((other.id, other.wrap_command.as_ref()?)));
    let Some((other, command)) = wrapping.filter(|_| node.wrap_command.is_none()) else { return Ok(()) };
    let fix = format!("give --wrap-command and --unwrap-command for {}", node.id);
    let message = format!("the other nodes wrap their keys, {other} with `{command}`: {fix}");
    Err(OpError::new(ErrorKind::Invalid, message))
}

fn voter_of(cluster: &Cluster, id: NodeId) -> &Node {
    let is_it = |node: &&Node| node.id.zone() == id.zone() && cluster.is_voter(node.id);
    cluster.nodes.iter().find(is_it).expect("each zone of a valid cluster has a voter")
}

fn port_of(address: &str) -> u16 {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    port.expect("the addresses of a valid cluster have ports")
}

fn ports_of(cluster: &Cluster, node: &Node) -> Ports {
    Ports {
        office: cluster.office_of(node).as_deref().map_or(Ports::DEFAULT.office, port_of),
        peers: port_of(&node.peers),
        edge: port_of(&node.edge),
        link: node.link.as_deref().map_or(Ports::DEFAULT.link, port_of),
        admin: port_of(&node.admin),
        etcd: port_of(&node.etcd),
        raft: port_of(&node.raft),
    }
}

fn summary(node: &Node) -> String {
    format!("{} ({}; edge {}, admin {})", node.id, roles(node), node.edge, node.admin)
}

fn show(added: &Added) -> String {
    let node = summary(&added.node);
    let head = match (added.dry_run, added.changed) {
        (true, _) => return format!("Would add {node}."),
        (false, true) => format!("Added {node}."),
        (false, false) => format!("The cluster has {node} already."),
    };
    let steps = (1..).zip(&added.next).map(|(number, step)| format!("\n{number}. {step}"));
    format!("{head} Next:{}", steps.collect::<String>())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use shell::cluster_dir::Purpose;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        add: Add,
    }

    fn cluster() -> Cluster {
        let dir = tempfile::tempdir().expect("tempdir");
        let ports = Ports { edge: 8_443, ..Ports::DEFAULT };
        let nodes =
            ["a1", "b1", "c1"].map(|name| cluster_dir::node(name.parse().expect("a node"), name, ports));
        let purpose = Purpose::Dev { insecure: true };
        let made = ClusterDir::create(dir.path(), "gala", Vec::from(nodes), 1, None, purpose).expect("made");
        made.cluster().expect("valid")
    }

    fn describe(cluster: &Cluster, line: &str) -> Result<Node> {
        parse(line).describe(cluster, false)
    }

    fn parse(line: &str) -> Add {
        let words = ["add", "--dir", "gala"].into_iter().chain(line.split(' '));
        Line::try_parse_from(words).expect("a valid line").add
    }

    #[test]
    fn a_node_gets_the_ports_of_its_voter_unless_it_shares_a_host() {
        for (line, edge) in [
            ("a2=other", "other:8443"),
            ("a2=b1", "b1:7011"),
            ("a2=other --base-port 9000", "other:9001"),
            ("a2=fd00::1 --port edge=444", "[fd00::1]:444"),
        ] {
            assert_eq!(describe(&cluster(), line).expect(line).edge, edge);
        }
    }

    #[test]
    fn a_repeated_command_describes_the_same_node_and_other_settings_conflict() {
        let mut cluster = cluster();
        for line in ["a2=a1", "a3=a1"] {
            cluster.nodes.push(describe(&cluster, line).expect(line));
        }
        for line in ["a2=a1", "a2"] {
            assert_eq!(describe(&cluster, line).expect(line), cluster.nodes[3]);
        }
        assert_eq!(describe(&cluster, "a2=other").expect_err("another host").kind, ErrorKind::Conflict);
    }

    #[test]
    fn a_new_control_node_serves_the_office() {
        let text = toml::to_string(&cluster()).expect("TOML") + "[office.ports]\na1 = 9443\n";
        let cluster: Cluster = toml::from_str(&text).expect("valid");
        for (line, expected) in [
            ("a2=other=control", Some("other:9443")),
            ("a2=b1=control", Some("b1:7017")),
            ("a2=other=control --port office=444", Some("other:444")),
            ("a2=other", None),
        ] {
            let node = describe(&cluster, line).expect(line);
            let edited = parse(line).edited(&text, &cluster, &node).expect(line);
            let grown: Cluster = toml::from_str(&edited).expect("valid");
            assert_eq!(grown.office_of(&node).as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn a_node_needs_a_wrap_command_if_the_others_have_one() {
        let mut cluster = cluster();
        cluster.nodes[0].wrap_command = Some("age -R a1.pub".to_owned());
        let refusal = describe(&cluster, "a2=other").expect_err("its keys would be plain");
        assert!(refusal.message.contains("--wrap-command"), "{refusal}");
        let node =
            describe(&cluster, "a2=other --wrap-command {node}.sh --unwrap-command cat").expect("valid");
        assert_eq!(node.wrap_command.as_deref(), Some("a2.sh"));
    }
}

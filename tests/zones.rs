//! Three real zones, each in a network namespace of its own, and one for the clients.
//!
//! ```text
//!   clients  10.87.0.254 --- bridge --- veth --- zone 1  10.87.0.1
//!                               |------ veth --- zone 2  10.87.0.2
//!                               '------ veth --- zone 3  10.87.0.3
//! ```
//! The test runs itself again in network and mount namespaces, which end with its process, so it leaves
//! nothing behind. A route is cut by a neighbour entry that leads nowhere: packets vanish without a reset or
//! an error, as with a cut cable.
//!
//! Invariant: clients always reach every zone; only routes between zones are cut. Zones are numbered from 0.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::{Background, Endpoint, NODES, built, operate, path, program, run, within};

/// Variable of the process that runs inside: a file that it writes to show that the test began.
const INSIDE: &str = "HONGBAO_TESTS_INSIDE";

/// Returns true if this process has a network of its own. If not, it has the test of this name run in one,
/// and fails with it, or because this machine makes no namespaces.
pub fn inside(test: &str) -> bool {
    if let Some(began) = std::env::var_os(INSIDE) {
        fs::write(began, test).expect("written");
        return true;
    }
    let probe = run(unshare().arg("true"));
    if probe.code != 0 {
        let reason = probe.err.trim();
        panic!(
            "{test} cuts zones off in network namespaces, and this user can make none here ({reason}). Run the tests \
             as root, or allow user namespaces (sysctl kernel.unprivileged_userns_clone=1)"
        );
    }
    // Names of namespaces are mounts below /run; these are nobody else's.
    let script = "mount -t tmpfs tmpfs /run && mkdir /run/netns && exec \"$@\"";
    let own = std::env::current_exe().expect("this test has a path");
    let mut command = unshare();
    command.args(["sh", "-c", script, "sh"]).arg(own).args([test, "--include-ignored", "--nocapture"]);
    let began = tempfile::NamedTempFile::new().expect("a temporary file");
    let status = command.env(INSIDE, began.path()).status().expect("unshare starts");
    assert!(status.success(), "{test} failed in its namespaces ({status}): see above");
    assert_eq!(fs::read_to_string(began.path()).expect("readable"), test, "no test of this name has run");
    false
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount"]);
    if run(Command::new("id").arg("-u")).out.trim() != "0" {
        command.arg("--map-root-user");
    }
    command
}

/// Hardware address that no zone has.
const NOWHERE: &str = "02:00:00:00:00:ee";
const SERVES_WITHIN: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct Addresses {
    pub etcd: String,
    pub peers: String,
    pub edge: String,
}

/// Three zones that run, unless they were killed.
pub struct Zones {
    // Fields are dropped in this order: the processes end before their directory is removed.
    children: [Option<Background>; 3],
    dir: tempfile::TempDir,
    mutant: Option<&'static str>,
    pub addresses: Vec<Addresses>,
}

impl Zones {
    /// Starts three zones on empty disks: the product, or one with this mistake.
    pub fn up(mutant: Option<&'static str>) -> Zones {
        wire();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let addresses = configure(dir.path());
        let mut zones = Zones { children: NODES.map(|_| None), dir, mutant, addresses };
        zones.heal();
        (0..NODES.len()).for_each(|zone| zones.start(zone));
        for (zone, node) in NODES.iter().enumerate() {
            within(SERVES_WITHIN, &format!("{node} serves"), || {
                let etcd =
                    Endpoint { address: zones.addresses[zone].etcd.clone(), tls: Some(zones.tls_dir()) };
                (etcd.etcdctl("get no-such-key --command-timeout=2s").code == 0).then_some(())
            });
        }
        zones
    }

    /// Their directory, as text: that of a dev cluster, for commands.
    pub fn dir(&self) -> &str {
        path(self.dir.path())
    }

    /// Returns the folder of their certificates.
    pub fn tls_dir(&self) -> PathBuf {
        self.dir.path().join("tls")
    }

    /// Starts a zone that does not run.
    pub fn start(&mut self, zone: usize) {
        assert!(self.children[zone].is_none(), "{} runs", NODES[zone]);
        let log = File::options().create(true).append(true).open(self.log_file(zone)).expect("a log");
        let file = self.dir.path().join("cluster.toml");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", NODES[zone]]);
        match self.mutant {
            None => command.arg(program()).arg("serve"),
            Some(name) => command.arg(built("hongbao-sim")).args(["zone", "--mutant", name]),
        };
        let child = command
            .args(["--cluster", path(&file), "--node", NODES[zone]])
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the same log"))
            .stderr(log)
            .spawn()
            .expect("a zone starts");
        self.children[zone] = Some(Background(child));
    }

    pub fn kill(&mut self, zone: usize) {
        drop(self.children[zone].take().expect("it runs"));
    }

    pub fn pause(&mut self, zone: usize) {
        self.signal(zone, "-STOP");
    }

    pub fn resume(&mut self, zone: usize) {
        self.signal(zone, "-CONT");
    }

    /// From now on nothing that a zone sends reaches others.
    pub fn mute(&mut self, zone: usize) {
        others(zone).for_each(|other| way(zone, other, NOWHERE));
    }

    /// Neither of the two reaches the other.
    pub fn part(&mut self, one: usize, other: usize) {
        way(one, other, NOWHERE);
        way(other, one, NOWHERE);
    }

    /// A zone reaches no other one, nor they it.
    pub fn cut_off(&mut self, zone: usize) {
        others(zone).for_each(|other| self.part(zone, other));
    }

    pub fn heal(&mut self) {
        for from in 0..NODES.len() {
            others(from).for_each(|to| way(from, to, &hardware(to)));
        }
    }

    fn signal(&self, zone: usize, signal: &str) {
        let pid = self.children[zone].as_ref().expect("it runs").0.id().to_string();
        run(Command::new("kill").args([signal, &pid])).expect(0);
    }

    /// A zone that ended by itself, with the end of its log.
    pub fn fallen(&mut self) -> Option<String> {
        (0..NODES.len()).find_map(|zone| {
            let ended = self.children[zone].as_mut()?.0.try_wait().expect("our child")?;
            Some(format!("{} ended by itself ({ended}):\n{}", NODES[zone], self.log(zone)))
        })
    }

    fn log_file(&self, zone: usize) -> PathBuf {
        self.dir.path().join(format!("{}.log", NODES[zone]))
    }

    fn log(&self, zone: usize) -> String {
        let text = fs::read_to_string(self.log_file(zone)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

/// A cluster file and its secrets as `hongbao dev up` makes them, with each node in its namespace.
fn configure(dir: &Path) -> Vec<Addresses> {
    operate(path(dir), "dev up").expect(0);
    operate(path(dir), "dev down").expect(0);
    let file = dir.join("cluster.toml");
    let mut cluster: toml::Table = fs::read_to_string(&file).expect("made").parse().expect("TOML");
    let nodes = cluster["node"].as_array_mut().expect("nodes");
    let mut addresses = Vec::new();
    for (zone, node) in nodes.iter_mut().enumerate() {
        fs::remove_dir_all(dir.join(NODES[zone])).expect("its first life's disk");
        let node = node.as_table_mut().expect("a node");
        let mut moved = |field: &str| {
            let address = node[field].as_str().expect("an address").replace("127.0.0.1", &host(zone));
            node.insert(field.to_owned(), address.clone().into());
            address
        };
        moved("admin");
        moved("raft");
        addresses.push(Addresses { etcd: moved("etcd"), peers: moved("peers"), edge: moved("edge") });
    }
    fs::write(&file, toml::to_string(&cluster).expect("TOML")).expect("written");
    operate(path(dir), "tls issue").expect(0);
    addresses
}

/// Makes a network with a namespace for each zone, which is called as its node.
pub fn wire() {
    ip("link set dev lo up");
    ip("link add name hub type bridge");
    ip("addr add 10.87.0.254/24 dev hub");
    ip("link set dev hub up");
    for (zone, name) in NODES.iter().enumerate() {
        ip(&format!("netns add {name}"));
        ip(&format!("link add name port{zone} type veth peer name eth0 netns {name}"));
        ip(&format!("link set dev port{zone} master hub"));
        ip(&format!("link set dev port{zone} up"));
        ip(&format!("-n {name} link set dev lo up"));
        ip(&format!("-n {name} link set dev eth0 address {}", hardware(zone)));
        ip(&format!("-n {name} addr add {}/24 dev eth0", host(zone)));
        ip(&format!("-n {name} link set dev eth0 up"));
    }
}

fn others(zone: usize) -> impl Iterator<Item = usize> {
    (0..NODES.len()).filter(move |other| *other != zone)
}

fn way(from: usize, to: usize, hardware: &str) {
    let name = NODES[from];
    let to = host(to);
    ip(&format!("-n {name} neigh replace {to} lladdr {hardware} dev eth0 nud permanent"));
}

pub fn host(zone: usize) -> String {
    format!("10.87.0.{}", zone + 1)
}

fn hardware(zone: usize) -> String {
    format!("02:00:00:00:00:{:02x}", zone + 1)
}

fn ip(words: &str) {
    run(Command::new("ip").args(words.split(' '))).expect(0);
}

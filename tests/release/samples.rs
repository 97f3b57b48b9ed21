//! The samples of a release, and their cluster, started or restored by today's program.
//!
//! Invariant: every process that talks to that cluster has the same false clock, so its certificates, tokens and
//! approvals are valid whatever the date is.

use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::event::shake_until_won;
use tests::{
    Background, Endpoint, LIBFAKETIME, NODES, Ran, bearer, free_base_port, path, program, run, within,
};

/// Time after which a wait counts as a hang.
pub const PATIENCE: Duration = Duration::from_secs(60);
const STOPPED_FOR_SECONDS: i64 = 60;
/// A fixed age, because a restored cluster issues nothing if its snapshot is more than 13 years old.
const RESTORED_AFTER_SECONDS: i64 = 5 * 365 * 86_400;
/// The person who has the cluster's own token.
pub const ADMIN: &str = "admin";
pub const CLOSE: &str = "deploy close --grace 0 --yes --event gala";
pub const RECONCILE: &str = "reconcile run --build build";
const PORTS_PER_NODE: usize = 10;
const PORTS: [&str; 6] = ["peers", "edge", "link", "admin", "etcd", "raft"];
/// The embedded wallet's port follows those of the first node.
const WALLET_PORT_OFFSET: u16 = 6;
/// Place of the office's port among those of a node.
const OFFICE_PORT_OFFSET: usize = 7;
/// The port of the treasury's office is the last of the first node's.
const TREASURY_PORT_OFFSET: u16 = 9;
pub const EXIT_UNAVAILABLE: i32 = 6;
pub const EXIT_REFUSED: i32 = 7;
const EXIT_UNKNOWN: i32 = 12;
const TRY_AGAIN: u16 = 503;

/// A release that has written samples.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub enum Release {
    V0_1,
    V0_2,
    V0_3,
    V0_4,
    /// The second cluster of 0.4.0, which has a backup store. Its samples are fewer, so `ALL` leaves it out.
    V0_4WithStore,
}

impl Release {
    pub const ALL: [Release; 4] = [Release::V0_1, Release::V0_2, Release::V0_3, Release::V0_4];

    pub fn version(self) -> &'static str {
        match self {
            Release::V0_1 => "0.1.0",
            Release::V0_2 => "0.2.0",
            Release::V0_3 => "0.3.0",
            Release::V0_4 | Release::V0_4WithStore => "0.4.0",
        }
    }

    /// Returns the first of the ports that the cluster had, which lie above those of `free_base_port`.
    fn base_port(self) -> u16 {
        match self {
            Release::V0_1 | Release::V0_2 => panic!("the samples of {} name no address", self.version()),
            Release::V0_3 => 28_100,
            Release::V0_4 => 28_200,
            Release::V0_4WithStore => 28_230,
        }
    }

    /// Returns the path of a sample.
    pub fn sample(self, name: &str) -> PathBuf {
        let folder = tests::here().join("release").join(self.version());
        if self == Release::V0_4WithStore { folder.join("with-store").join(name) } else { folder.join(name) }
    }

    pub fn read(self, name: &str) -> String {
        fs::read_to_string(self.sample(name)).expect("the sample is readable")
    }

    /// Reads what users and treasurers held when the cluster stopped.
    pub fn event(self) -> Value {
        serde_json::from_str(&self.read("event.json")).expect("the sample is JSON")
    }

    /// Unpacks the folder `name` of the samples into `dir`; returns its path.
    pub fn unpack(self, name: &str, dir: &Path) -> PathBuf {
        let archive = self.sample(&format!("{name}.tar.gz"));
        let words = ["--extract", "--no-same-owner", "--file", path(&archive), "--directory", path(dir)];
        run(Command::new("tar").args(words)).expect(0);
        dir.join(name)
    }
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value} is no list"))
}

/// Returns the packets that the release's users had opened.
pub fn opened_packets(event: &Value) -> Vec<Value> {
    let users = event["users"].as_object().expect("users by their part in the samples");
    users.values().flat_map(|user| list(&user["opened"]).to_vec()).collect()
}

pub fn fen_of(packets: &[Value]) -> u64 {
    packets.iter().map(|packet| packet["amount_fen"].as_u64().expect("an amount")).sum()
}

/// Returns the error with which a command has failed.
pub fn error_of(ran: &Ran) -> Value {
    let last_line = ran.err.lines().last().unwrap_or_default();
    let printed = serde_json::from_str::<Value>(last_line);
    printed.unwrap_or_else(|_| panic!("exit {} without an error:\n{}", ran.code, ran.err))["error"].take()
}

/// Repeats a command while the cluster is unavailable or the outcome unknown, as an operator would.
fn until_final(what: &str, attempt: impl Fn() -> Ran) -> Ran {
    let is_final = |ran: &Ran| ![EXIT_UNAVAILABLE, EXIT_UNKNOWN].contains(&ran.code);
    within(PATIENCE, what, || Some(attempt()).filter(is_final))
}

/// A clock for other processes, made by libfaketime.
pub struct FalseClock {
    offset_seconds: i64,
}

impl FalseClock {
    /// Makes a clock that shows these seconds since 1970 and runs on from there.
    pub fn showing(seconds: i64) -> FalseClock {
        let mut clock = FalseClock { offset_seconds: 0 };
        // Offsets count from the machine's clock, also when this test has a false one.
        let machine = run(clock.set(Command::new("date").arg("+%s"))).expect(0).out;
        clock.offset_seconds = seconds - machine.trim().parse::<i64>().expect("seconds");
        clock
    }

    pub fn set<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command
            .env("LD_PRELOAD", LIBFAKETIME)
            .env("FAKETIME", format!("{:+}", self.offset_seconds))
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env_remove("FAKETIME_SHARED")
    }
}

/// The release's cluster, running on free ports. Commands run beside its folders `cluster` and `build`.
pub struct OldCluster {
    home: TempDir,
    clock: FalseClock,
    /// The cluster's folder in `home`.
    pub dir: &'static str,
    /// Ports of each zone's first node begin here.
    base_port: u16,
    /// Ports of each zone's second node begin here.
    storage_port: u16,
    /// Keeps other tests waiting while the cluster has its own ports, as the lock of `free_base_port` does.
    port_lock: Option<UdpSocket>,
    pub release: Release,
    pub event: Value,
}

impl OldCluster {
    /// Starts the nodes on the release's data directories, a minute after they stopped. A cluster without a backup store
    /// gets one.
    pub fn start(release: Release) -> OldCluster {
        OldCluster::start_with(release, |_| {})
    }

    /// Does the same after a change of `cluster.toml`.
    pub fn start_with(release: Release, change: fn(&mut toml::Table)) -> OldCluster {
        let cluster = OldCluster::prepare(release, STOPPED_FOR_SECONDS);
        cluster.unpack_on_free_ports(change);
        cluster.json(ADMIN, "dev up");
        cluster
    }

    /// Unpacks the release's data directories, and starts nothing.
    pub fn unpack(release: Release) -> OldCluster {
        let cluster = OldCluster::prepare(release, STOPPED_FOR_SECONDS);
        cluster.unpack_on_free_ports(|_| {});
        cluster
    }

    /// Starts the cluster on the ports that it had, because its waiting agenda names the wallet's address.
    pub fn start_on_its_own_ports(release: Release) -> OldCluster {
        let cluster = OldCluster::unpack_on_its_own_ports(release);
        cluster.json(ADMIN, "dev up");
        cluster
    }

    /// Does the same, and starts nothing.
    pub fn unpack_on_its_own_ports(release: Release) -> OldCluster {
        let lock = within(PATIENCE * 5, "the sample's ports are free", || {
            UdpSocket::bind(("127.0.0.1", release.base_port())).ok()
        });
        let mut cluster = OldCluster::prepare(release, STOPPED_FOR_SECONDS);
        cluster.base_port = release.base_port();
        cluster.port_lock = Some(lock);
        cluster.unpack_on_free_ports(|_| {});
        cluster
    }

    /// Starts a new cluster with a single treasurer from the snapshot of `kv`, five years later.
    pub fn restore_keys(release: Release) -> OldCluster {
        let cluster = OldCluster::prepare(release, RESTORED_AFTER_SECONDS);
        cluster.copy_sample("kv.snapshot");
        cluster.json(ADMIN, &format!("kv snapshot restore kv.snapshot --base-port {}", cluster.base_port));
        cluster.json(ADMIN, "dev up");
        cluster
    }

    /// Imports the money snapshot and these build directories into a new store, restores that, and starts the new
    /// cluster. Returns what `backup restore` answered, which makes a cluster also if an event cannot catch up.
    pub fn import_and_restore(&mut self, builds: &[&str]) -> Ran {
        self.copy_sample("money.snapshot");
        self.json(ADMIN, "backup init store");
        let options = builds.join(" --build ");
        self.json(ADMIN, &format!("backup save --snapshot money.snapshot --build {options} --yes"));
        self.dir = "restored";
        let restore = "backup restore --from store --recovery-key cluster/recovery.key --yes";
        let restored = self.attempt(ADMIN, restore);
        assert!(self.home().join(self.dir).exists(), "exit {}: {}", restored.code, restored.err);

        // A real wallet outlives its cluster, so it must still have what it paid.
        let journal = self.home().join("cluster/wallet/journal");
        if journal.exists() {
            fs::copy(journal, self.home().join("restored/wallet/journal")).expect("copied");
        }
        self.json(ADMIN, "dev up");
        restored
    }

    /// Confirms that the books lack no payment, if they are restored ones.
    pub fn check_restored(&self) {
        if self.dir == "restored" {
            self.with_two(&format!("{} --build build", tests::CHECK_RESTORED));
        }
    }

    /// Starts a node as a service manager does, which adds no backup store.
    pub fn serve(&self, node: &str) -> Background {
        let mut serve = Command::new(program());
        serve.args(["serve", "--cluster", "cluster/cluster.toml", "--node", node]).current_dir(self.home());
        Background::start(self.clock.set(&mut serve))
    }

    /// Checks that a build directory is still as the release left it.
    pub fn check_untouched(&self, build: &str) {
        let fresh = tempfile::tempdir().expect("a temporary directory");
        let sample = self.release.unpack(build, fresh.path());
        run(Command::new("diff").args(["--recursive", "--brief"]).arg(sample).arg(self.home().join(build)))
            .expect(0);
    }

    fn prepare(release: Release, seconds_later: i64) -> OldCluster {
        let event = release.event();
        let stopped_at = event["stopped_at"].as_i64().expect("seconds since 1970");
        let home = tempfile::tempdir().expect("a temporary directory");
        release.unpack("build", home.path());
        let clock = FalseClock::showing(stopped_at + seconds_later);
        let base_port = free_base_port();
        let storage_port = free_base_port();
        OldCluster { home, clock, dir: "cluster", base_port, storage_port, port_lock: None, release, event }
    }

    fn unpack_on_free_ports(&self, change: fn(&mut toml::Table)) {
        let file = self.release.unpack("cluster", self.home()).join("cluster.toml");
        let mut settings: toml::Table = fs::read_to_string(&file).expect("readable").parse().expect("TOML");
        for node in settings["node"].as_array_mut().expect("nodes") {
            let id = node["id"].as_str().expect("an id").to_owned();
            for port in PORTS {
                if let Some(address) = node.get_mut(port) {
                    *address = self.endpoint(&id, port).address.into();
                }
            }
        }
        if let Some(payout) = settings.get_mut("payout") {
            let url = payout["url"].as_str().expect("a URL");
            let (_, path) = url.trim_start_matches("http://").split_once('/').expect("a path");
            payout["url"] = format!("http://127.0.0.1:{}/{path}", self.base_port + WALLET_PORT_OFFSET).into();
        }
        if let Some(office) = settings.get_mut("office") {
            if let Some(url) = office.get_mut("treasury_url") {
                *url = format!("http://localhost:{}", self.base_port + TREASURY_PORT_OFFSET).into();
            }
            for (node, port) in office["ports"].as_table_mut().expect("ports by node") {
                *port = u32::try_from(self.first_port(node) + OFFICE_PORT_OFFSET).expect("a port").into();
            }
        }
        change(&mut settings);
        fs::write(file, settings.to_string()).expect("written");
    }

    fn first_port(&self, node: &str) -> usize {
        let base_port = if NODES.contains(&node) { self.base_port } else { self.storage_port };
        let zone = NODES.iter().position(|first| first[..1] == node[..1]).expect("a zone");
        usize::from(base_port) + zone * PORTS_PER_NODE
    }

    fn endpoint(&self, node: &str, port: &str) -> Endpoint {
        let number = self.first_port(node) + PORTS.iter().position(|known| *known == port).expect("a port");
        Endpoint { address: format!("127.0.0.1:{number}"), tls: Some(self.home().join("cluster/tls")) }
    }

    /// Returns the folder in which commands run.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Copies a sample to where commands find it by its name.
    pub fn copy_sample(&self, name: &str) {
        fs::copy(self.release.sample(name), self.home().join(name)).expect("copied");
    }

    /// Returns the time of day that the event's clocks will show after `wait`.
    pub fn time_after(&self, wait: Duration) -> String {
        let mut date = Command::new("date");
        date.env("TZ", "CST-8").arg(format!("--date={} seconds", wait.as_secs())).arg("+%T");
        run(self.clock.set(&mut date)).expect(0).out.trim().to_owned()
    }

    pub fn user(&self, part: &str) -> &Value {
        &self.event["users"][part]
    }

    /// Returns the id of a request for approval that the release has left.
    pub fn request(&self, part: &str) -> &str {
        text(&self.event["approvals"][part])
    }

    /// Returns the state of such a request.
    pub fn state_of_request(&self, part: &str) -> Value {
        self.json("eve", "approvals")[self.request(part)]["state"].take()
    }

    /// Prepares a person's command line.
    pub fn command(&self, person: &str, line: &str) -> Command {
        let mut command = Command::new(program());
        command.args(line.split(' ')).args(["--dir", self.dir, "-o", "json"]).current_dir(self.home());
        command.env_remove("HONGBAO_TOKEN_FILE");
        if person != ADMIN {
            command.env("HONGBAO_TOKEN_FILE", format!("cluster/people/{person}.token"));
        }
        self.clock.set(&mut command);
        command
    }

    pub fn attempt(&self, person: &str, line: &str) -> Ran {
        run(&mut self.command(person, line))
    }

    /// Runs a command line as a person, again while its outcome is open.
    pub fn run(&self, person: &str, line: &str) -> Ran {
        until_final(line, || self.attempt(person, line))
    }

    pub fn json(&self, person: &str, line: &str) -> Value {
        self.run(person, line).expect(0).json()
    }

    /// Has ada run a command line, and bob approve if it asks for that.
    pub fn with_two(&self, line: &str) -> Value {
        let first = self.run("ada", line);
        if first.code != EXIT_REFUSED {
            return first.expect(0).json();
        }
        let error = error_of(&first);
        assert_eq!(error["reason"], "awaits_approval", "{error}");
        self.json("bob", &format!("approve {} --yes", text(&error["fields"]["request"])));
        self.json("ada", line)
    }

    /// Waits until a build's books hold this many packets, and its report has no findings.
    pub fn await_settled(&self, build: &str, packets: usize) {
        within(PATIENCE, "the queue is settled", || {
            let totals =
                self.json("ada", &format!("reconcile run --build {build}"))["report"]["totals"].take();
            let booked = totals["credited"].as_u64()? + totals["pending"].as_u64()?;
            (booked == packets as u64).then_some(())
        });
    }

    pub fn etcdctl(&self, node: &str, line: &str) -> String {
        // Programs in Go ignore a false clock, and would refuse the dates of the node's certificate.
        let line = format!("{line} --insecure-skip-tls-verify --command-timeout=60s");
        self.endpoint(node, "etcd").etcdctl(&line).expect(0).out
    }

    /// Calls a node's edge until the answer is final; returns its status and body. With a body it is a POST.
    pub fn call(&self, node: &str, path: &str, token: &str, body: Option<Value>) -> (u16, String) {
        self.call_at(&self.endpoint(node, "edge"), path, token, body)
    }

    /// Posts to a1's admin port without a token; returns status and body of the final answer.
    pub fn post_to_admin(&self, path: &str, body: Value) -> (u16, Value) {
        let (status, body) = self.call_at(&self.endpoint("a1", "admin"), path, "", Some(body));
        (status, serde_json::from_str(&body).unwrap_or_else(|error| panic!("{status} {body}: {error}")))
    }

    fn call_at(&self, port: &Endpoint, path: &str, token: &str, body: Option<Value>) -> (u16, String) {
        let mut curl = port.curl(path);
        if !token.is_empty() {
            curl.arg("--header").arg(bearer(token));
        }
        if let Some(body) = body {
            curl.args(["--header", "content-type: application/json", "--data", &body.to_string()]);
        }
        within(PATIENCE, path, || {
            let answer = run(self.clock.set(&mut curl)).expect(0).out;
            let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
            let status: u16 =
                head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
            (status != TRY_AGAIN).then(|| (status, body.to_owned()))
        })
    }

    /// Calls a node's edge for an answer in JSON; returns only that.
    pub fn ask(&self, node: &str, path: &str, token: &str, body: Option<Value>) -> Value {
        let (status, body) = self.call(node, path, token, body);
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("{status} {body}: {error}"))
    }

    /// Shakes until a packet is won; returns the answer.
    pub fn win(&self, node: &str, token: &str) -> Value {
        shake_until_won(node, || self.ask(node, "/v1/shake", token, Some(json!({}))))
    }

    /// Opens the ticket of a shake's answer.
    pub fn open(&self, node: &str, user: &Value, packet: &Value) -> Value {
        self.ask(node, "/v1/open", text(&user["token"]), Some(json!({ "ticket": packet["ticket"] })))
    }
}

impl Drop for OldCluster {
    fn drop(&mut self) {
        let ran = self.attempt(ADMIN, "dev down");
        if ran.code != 0 {
            eprintln!("the cluster did not stop: {}", ran.err);
        }
    }
}

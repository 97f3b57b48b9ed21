//! etcd's own server and command line, which KvSvr is compared with.

use std::net::TcpStream;
use std::process::Command;

use serde_json::Value;

use crate::{Background, Endpoint, Ran, eventually, free_base_port, path, run_with_input};

/// A real etcd that ends with the test.
pub struct Etcd {
    pub endpoint: Endpoint,
    process: Background,
    _dir: tempfile::TempDir,
}

impl Etcd {
    /// Starts a server on free ports, with more options.
    pub fn start(words: &[&str]) -> Etcd {
        Etcd::cluster("etcd", 1, words).remove(0)
    }

    /// Starts the members of a cluster of this program.
    pub fn cluster(program: &str, members: u16, words: &[&str]) -> Vec<Etcd> {
        let base = free_base_port();
        let peer = |member: u16| format!("http://127.0.0.1:{}", base + 2 * member + 1);
        let all: Vec<String> = (0..members).map(|member| format!("e{member}={}", peer(member))).collect();
        let start = |member: u16| {
            let dir = tempfile::tempdir().expect("a directory");
            let endpoint = format!("127.0.0.1:{}", base + 2 * member);
            let peer = peer(member);
            let client = format!("http://{endpoint}");
            let mut command = Command::new(program);
            command
                .args([
                    "--name",
                    &format!("e{member}"),
                    "--data-dir",
                    path(dir.path()),
                    "--log-level",
                    "error",
                ])
                .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
                .args(["--initial-cluster", &all.join(",")])
                .args(words);
            let endpoint = Endpoint { address: endpoint, tls: None };
            Etcd { endpoint, process: Background::start(&mut command), _dir: dir }
        };
        let started: Vec<Etcd> = (0..members).map(start).collect();
        for etcd in &started {
            eventually("etcd listens", || TcpStream::connect(&etcd.endpoint.address).ok());
        }
        started
    }

    pub fn kill(&mut self) {
        self.process.0.kill().expect("it runs");
    }
}

/// Runs a script of `etcdctl` at one server or at several in turn, and keeps the answers.
pub struct Teller<'e> {
    endpoints: &'e [Endpoint],
    steps: usize,
    leases: Vec<i64>,
    told: Vec<String>,
}

impl Teller<'_> {
    /// Runs a command that reads `input`. `<empty>` stands for an empty word, L0 for the first lease.
    pub fn run(&mut self, line: &str, input: &str) -> Ran {
        let endpoint = &self.endpoints[self.steps % self.endpoints.len()];
        self.steps += 1;
        let mut line = line.to_owned();
        for (number, id) in self.leases.iter().enumerate() {
            line = line.replace(&format!("L{number}"), &format!("{id:x}"));
        }
        let words: Vec<&str> =
            line.split(' ').map(|word| if word == "<empty>" { "" } else { word }).collect();
        run_with_input(endpoint.etcdctl_command(&words).arg("--command-timeout=10s"), input)
    }

    /// Grants a lease that later steps call by its number.
    pub fn grant(&mut self, ttl: &str) {
        let ran = self.run(&format!("lease grant {ttl} -w json"), "").expect(0);
        let granted = ran.json();
        self.leases.push(granted["ID"].as_i64().or(granted["id"].as_i64()).expect("an id"));
        self.tell(&ran, ttl);
    }

    pub fn step(&mut self, line: &str, input: &str) {
        let ran = self.run(line, input);
        let input: String = input.chars().take(200).collect();
        self.tell(&ran, &format!("{line} {input:?}"));
    }

    fn tell(&mut self, ran: &Ran, step: &str) {
        let mut answer = comparable(ran);
        for (number, id) in self.leases.iter().enumerate() {
            // etcdctl writes sixteen digits in some places; one id in sixteen begins with a zero.
            for text in [format!("{id:016x}"), format!("{id:x}"), id.to_string()] {
                answer = answer.replace(&text, &format!("L{number}"));
            }
        }
        self.told.push(format!("{step}\n  {answer}"));
    }
}

/// Runs a script at our zones and at etcd, at the same time, and insists on the same answers. Returns what the script
/// returned of us.
pub fn compare<T: Send>(ours: &[Endpoint], theirs: &Etcd, script: impl Fn(&mut Teller<'_>) -> T + Sync) -> T {
    let play = |endpoints: &[Endpoint]| {
        let mut teller = Teller { endpoints, steps: 0, leases: Vec::new(), told: Vec::new() };
        (script(&mut teller), teller.told)
    };
    let ((result, ours), (_, theirs)) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| play(std::slice::from_ref(&theirs.endpoint)));
        (play(ours), theirs.join().expect("the script works at etcd"))
    });
    let pairs = ours.iter().zip(&theirs).filter(|(ours, theirs)| ours != theirs);
    let differences: Vec<String> =
        pairs.map(|(ours, theirs)| format!("--- etcd\n{theirs}\n--- hongbao\n{ours}\n")).collect();
    assert!(ours.len() == theirs.len(), "{}", differences.join("\n"));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    result
}

/// Returns an answer without the ids and the log lines that differ from server to server.
fn comparable(ran: &Ran) -> String {
    let out = match serde_json::from_str::<Value>(&ran.out) {
        Ok(mut value) => {
            remove_chance(&mut value);
            value.to_string()
        }
        Err(_) => ran.out.clone(),
    };
    let errors: Vec<&str> = ran.err.lines().filter(|line| line.starts_with("Error")).collect();
    format!("exit {}\n  {out}\n  {}", ran.code, errors.join("\n"))
}

/// Removes ids and the seconds that are left of a lease, and orders a lease's keys: etcd walks a
/// map of Go, whose order differs from run to run.
fn remove_chance(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for field in ["cluster_id", "member_id", "raft_term"] {
                fields.remove(field);
            }
            if fields.contains_key("granted-ttl") {
                fields.insert("ttl".to_owned(), Value::from("some"));
                if let Some(Value::Array(keys)) = fields.get_mut("keys") {
                    keys.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
                }
            }
            fields.values_mut().for_each(remove_chance);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_chance),
        _ => {}
    }
}

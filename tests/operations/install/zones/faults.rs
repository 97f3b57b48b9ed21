//! The faults of zone b on real machines, what the operator does about each, and the same as a drill.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use tests::zones::{drop_incoming, drop_nothing, leaders};
use tests::{NODES, eventually, path, run};

use super::phones::now_ms;
use crate::operations::install::machines::{address_of, cut_off, reconnect};
use crate::operations::install::operator::Operator;

/// The slow node stands still for this long, and then runs for [`RUNS_FOR`].
const STALLS_FOR: Duration = Duration::from_millis(600);
const RUNS_FOR: Duration = Duration::from_millis(100);
/// The times of a fault in a drill.
const STRIKES_AT_MS: u128 = 5_000;
const LASTS_MS: u128 = 12_000;
const NODE_PORTS: &str = "7000-7005";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nobody acts.
    Cut,
    /// The other zones cannot call b, but b can call them. The operator fails it over.
    OneWayCut,
    /// Nobody acts.
    PowerCut,
    /// The operator fails it over.
    Slow,
    /// Zone b is failed over and forgotten, and then a is cut off.
    ForgottenFailover,
}

/// A fault that lasts.
pub struct Struck {
    fault: Fault,
    began_ms: u64,
    /// The thread that slows the node, which ends with the sender.
    brake: Option<(Sender<()>, JoinHandle<()>)>,
}

/// Returns the id of the node's process on a machine, as the test sees it.
fn process_of(node: &str) -> String {
    let listed = run(Command::new("ip").args(["netns", "pids", node])).expect(0).out;
    let is_node = |pid: &&str| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split(|byte| *byte == 0).nth(1) == Some(b"serve")
    };
    listed.lines().find(is_node).expect("the node runs").to_owned()
}

fn signal(pid: &str, signal: &str) {
    run(Command::new("kill").args([signal, pid])).expect(0);
}

fn isolate(node: &str) {
    let others: Vec<&str> = NODES.into_iter().filter(|other| *other != node).collect();
    for other in others {
        drop_incoming(node, &format!("ip saddr {}", address_of(other)));
        drop_incoming(other, &format!("ip saddr {}", address_of(node)));
    }
}

fn slow_down(node: &str) -> (Sender<()>, JoinHandle<()>) {
    let pid = process_of(node);
    let (release, released) = mpsc::channel();
    let brake = std::thread::spawn(move || {
        while released.recv_timeout(RUNS_FOR) == Err(RecvTimeoutError::Timeout) {
            signal(&pid, "-STOP");
            std::thread::sleep(STALLS_FOR);
            signal(&pid, "-CONT");
        }
    });
    (release, brake)
}

fn await_port(node: &str, is_open: bool) {
    let address = format!("{}:443", address_of(node));
    let what = format!("{node}'s port for phones is {}", if is_open { "open" } else { "closed" });
    eventually(&what, || (TcpStream::connect(&address).is_ok() == is_open).then_some(()));
}

/// Returns the time from the start of the command until b's port is closed and it leads no group.
fn fail_over(operator: &Operator) -> Duration {
    // The commands would wait for b. curl asks a1 alone, and needs a key that is not wrapped.
    let copy =
        "mkdir -p plain/tls; cp gala/cluster.toml plain; cp gala/tls/ca.crt gala/tls/person.crt plain/tls";
    operator
        .types(&format!("{copy}; age -d -i identity gala/tls/person.key >plain/tls/person.key"))
        .expect(0);
    let cluster = operator.file("plain");
    let is_out = || {
        let leads_nothing = leaders(path(&cluster), "a1").is_some_and(|all| !all.contains(&"b1".to_owned()));
        leads_nothing && TcpStream::connect((address_of("b1").as_str(), 443)).is_err()
    };
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| eventually("b is out", || is_out().then(now_ms)));
        let typed = eventually("b is failed over", || {
            let typed = now_ms();
            (operator.types("hongbao zone failover b --force --yes --reason test").code == 0).then_some(typed)
        });
        Duration::from_millis(watch.join().expect("b is out").saturating_sub(typed))
    })
}

impl Fault {
    pub const ALL: [Fault; 5] =
        [Fault::Cut, Fault::OneWayCut, Fault::PowerCut, Fault::Slow, Fault::ForgottenFailover];

    /// Gives every zone its share of the leaders, so that the fault strikes some.
    pub fn prepare(self, operator: &Operator) {
        for zone in ["a", "b", "c"] {
            operator.types(&format!("hongbao zone undrain {zone}")).expect(0);
        }
        if self == Fault::ForgottenFailover {
            fail_over(operator);
        }
    }

    pub fn strike(self) -> Struck {
        let began_ms = now_ms();
        let mut brake = None;
        match self {
            Fault::Cut => isolate("b1"),
            Fault::OneWayCut => {
                let others = format!("{}, {}", address_of("a1"), address_of("c1"));
                drop_incoming("b1", &format!("ip saddr {{ {others} }} tcp dport {NODE_PORTS}"));
            }
            Fault::PowerCut => {
                // systemd starts the node again, but nothing of it is heard until the cable is back.
                let pid = process_of("b1");
                cut_off("b1");
                signal(&pid, "-KILL");
            }
            Fault::Slow => brake = Some(slow_down("b1")),
            Fault::ForgottenFailover => isolate("a1"),
        }
        Struck { fault: self, began_ms, brake }
    }

    /// Does what the runbook says, and checks which ports are closed then. Returns the time that a failover took.
    pub fn react(self, operator: &Operator) -> Option<Duration> {
        match self {
            Fault::Cut => await_port("b1", false),
            Fault::OneWayCut => return Some(fail_over(operator)),
            Fault::Slow => {
                let is_named = || operator.types("hongbao zone list -o json").out.contains("\"slow\"");
                eventually("b has the symptom", || is_named().then_some(()));
                return Some(fail_over(operator));
            }
            Fault::PowerCut => {}
            Fault::ForgottenFailover => {
                await_port("a1", false);
                await_port("b1", true);
            }
        }
        None
    }

    /// Returns the longest wait for an open that a drill of this fault predicts, in milliseconds.
    pub fn drill(self, operator: &Operator, has_one_name: bool) -> u64 {
        let names = if has_one_name { "one" } else { "many" };
        let event = format!("event = {{ slots = 1, slot = '30 s', names = '{names}' }}");
        let text = format!("title = '{self:?}'\nseed = 1\n{event}\n{}", self.schedule());
        fs::write(operator.file("drill.toml"), text).expect("written");
        operator.json("drill run drill.toml")["users"]["opens"]["longest_ms"].as_u64().expect("a wait")
    }

    fn schedule(self) -> String {
        let fault = |at_ms: u128, lasts_ms: u128, what: &str| {
            format!("[[fault]]\nat = 'slot 1 + {at_ms} ms'\nfor = '{lasts_ms} ms'\n{what}\n")
        };
        let failover =
            |at: &str| format!("[[command]]\nat = 'slot 1 + {at}'\norder = {{ failover = 'b' }}\n");
        let lasting = |what: &str| fault(STRIKES_AT_MS, LASTS_MS, what);
        match self {
            Fault::Cut => lasting("kind = 'partition'\nwhere = ['b']"),
            Fault::OneWayCut => {
                lasting("kind = 'firewall'\nwhere = ['a', 'c']\nand = ['b']") + &failover("11 s")
            }
            Fault::PowerCut => lasting("kind = 'power-cut'\nwhere = ['b']\namount = 100"),
            Fault::Slow => {
                let period = (STALLS_FOR + RUNS_FOR).as_millis();
                let starts = (0..LASTS_MS / period).map(|number| STRIKES_AT_MS + number * period);
                let stall = |at_ms| fault(at_ms, STALLS_FOR.as_millis(), "kind = 'pause'\nwhere = ['b']");
                starts.map(stall).collect::<String>() + &failover("11 s")
            }
            Fault::ForgottenFailover => failover("1 s") + &lasting("kind = 'partition'\nwhere = ['a']"),
        }
    }
}

impl Struck {
    /// Ends the fault, waits for all zones, and returns the times at which it began and ended.
    pub fn mend(self, operator: &Operator) -> (u64, u64) {
        let ended_ms = now_ms();
        if let Some((release, brake)) = self.brake {
            drop(release);
            brake.join().expect("the node runs again");
        }
        NODES.into_iter().for_each(drop_nothing);
        reconnect("b1");
        if !matches!(self.fault, Fault::Cut | Fault::PowerCut) {
            eventually("b is restored", || {
                (operator.types("hongbao zone restore b --yes").code == 0).then_some(())
            });
        }
        NODES.into_iter().for_each(|node| await_port(node, true));
        eventually("all zones serve", || {
            let listed = operator.json("zone list");
            listed["zones"].as_array()?.iter().all(|zone| zone["serving"] == true).then_some(())
        });
        (self.began_ms, ended_ms)
    }
}

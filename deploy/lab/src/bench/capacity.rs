//! `hongbao bench capacity` measures the rate and the nodes' processor time of each thing that users do.
//!
//! Three zones and a crowd share the machine, so a rate says little about a cluster. The processor time that an
//! operation takes at all nodes together does not depend on the crowd: `hongbao plan capacity` sizes an event by it.
//!
//! ```text
//!   shakes       of users whose sessions are known; all of them win, which costs most
//!   connections  a new one for each shake, as when a lost zone's users come
//!   opens        durable on two zones, with settlement switched off
//!   settled      the queue that those have filled, with nothing else to do
//! ```

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use access_client::wire::{Shaken, WonPacket};
use access_client::{Client, Connections, Session};
use admin::clients;
use admin::config::Node;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use clap::Args;
use plan::Costs;
use queue::api::Queue;
use queue::client::QueueClient;
use serde::{Deserialize, Serialize};
use shell::output::{Format, print, table};
use ticket::seal::Sealed;
use tokio::sync::Mutex;
use world::net::Net;
use world::text::grouped;

use super::load::{LoadArgs, Measured, closed_loop, with_server_time};
use super::stage::{SLOT, Setting, Stage, on_stage};

pub const SECONDS: u64 = 8;
/// Longest measured time of an operation, in seconds. Shakes and connections fit in the slot together.
const SECONDS_MAX: u64 = 20;
const _: () = assert!(2 * SECONDS_MAX + 10 <= SLOT.as_secs(), "nobody wins after the slot");
const SETTLED_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Calls in flight per processor: enough to keep it busy, too few to queue up.
const CALLS_PER_PROCESSOR: u32 = 32;
/// Maximum calls in flight. A process is often limited to 1,024 open files.
const CALLS_MAX: u32 = 768;
/// Users who take turns on a connection, so that each opens few packets, as in an event.
const USERS_PER_CALLER: u64 = 64;

#[derive(Clone, Debug, Args)]
pub struct CapacityArgs {
    /// Use this directory instead of a temporary one; choose a disk like the nodes'
    #[arg(long)]
    dir: Option<PathBuf>,
    /// First of the cluster's ports, of which each node takes 10 [default: any that are free]
    #[arg(long)]
    base_port: Option<u16>,
    /// Seconds to measure each operation
    #[arg(long, default_value_t = SECONDS, value_parser = clap::value_parser!(u64).range(1..=SECONDS_MAX))]
    seconds: u64,
    /// Run the cluster without TLS, to see what TLS costs
    #[arg(long)]
    insecure: bool,
    /// Give users names like openids instead of numbers
    #[arg(long)]
    named: bool,
}

/// Figures of a machine, which `hongbao plan capacity` reads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Figures {
    processors: u32,
    shakes: Measured,
    connections: Measured,
    opens: Measured,
    settled: Measured,
}

impl Figures {
    /// Returns the costs by which an event is sized. Fails with `Invalid` if a processor time is missing or
    /// impossible.
    pub fn costs(&self) -> Result<Costs> {
        let ns = |Measured { what, server_us_per_op, .. }: &Measured| {
            let us = server_us_per_op.filter(|us| (0.001..1e6).contains(us));
            let hint = "measure again with `hongbao bench capacity -o json`";
            let wrong = format!("the processor time of {what} is missing or invalid: {hint}");
            us.map(|us| (us * 1e3) as u64).context(ErrorKind::Invalid, wrong)
        };
        ErrorKind::Invalid
            .unless(self.processors > 0, || "the figures need at least one processor".to_owned())?;
        Ok(Costs {
            processors: self.processors,
            shake_ns: ns(&self.shakes)?,
            connect_ns: ns(&self.connections)?,
            open_ns: ns(&self.opens)?,
            settle_ns: ns(&self.settled)?,
        })
    }

    fn show(&self) -> String {
        let rows = [&self.shakes, &self.connections, &self.opens, &self.settled].map(|measured| {
            let Measured { what, ops_per_second, p99_us, server_us_per_op, errors, .. } = measured;
            let p99 = if *p99_us == 0 { "-".to_owned() } else { format!("{:.1} ms", *p99_us as f64 / 1e3) };
            let cost = format!("{:.0} us", server_us_per_op.unwrap_or_default());
            [what.clone(), grouped(*ops_per_second as u64), p99, cost, grouped(*errors)]
        });
        let rows = table(&["operation", "a second", "p99", "processor time", "errors"], rows);
        format!("{rows}\n{} processors, shared by three nodes and the simulated users", self.processors)
    }
}

/// Fails with exit code 6 when nothing succeeded in time.
pub async fn run(args: CapacityArgs, format: Format) -> Result<()> {
    let setting = Setting { named: args.named, base_port: args.base_port, ..unlimited(args.insecure) };
    print(format, &measure_in(setting, args.dir, args.seconds).await?, Figures::show)
}

/// Measures this machine with a cluster of its own, each operation for some `seconds`.
pub async fn measure(dir: Option<PathBuf>, seconds: u64, insecure: bool) -> Result<Figures> {
    measure_in(unlimited(insecure), dir, seconds).await
}

fn unlimited(insecure: bool) -> Setting {
    Setting { insecure, ..Setting::BURST }
}

async fn measure_in(setting: Setting, dir: Option<PathBuf>, seconds: u64) -> Result<Figures> {
    eprintln!("hongbao: starting three zones; measuring takes about {} seconds", 4 * seconds + 10);
    on_stage(dir, setting, async |stage: Stage| {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let processors = u32::try_from(processors).unwrap_or(u32::MAX);
        let callers = callers(&stage, processors.saturating_mul(CALLS_PER_PROCESSOR).min(CALLS_MAX));
        let queue = clients::queue(&stage.connected.cluster, &stage.connected.net, None)?;
        let bench = Bench { stage, queue, callers };
        // Nodes check the sessions, and claim as much as is asked for.
        bench.load(Workload::Shake, 1).await?;
        let shakes = bench.load(Workload::Shake, seconds).await?;
        let connections = bench.load(Workload::Connect, seconds).await?;
        bench.stage.set(&[("switch.settling", "off")]).await?;
        let opens = bench.load(Workload::Open, seconds).await?;
        let on = [("switch.settling", "on")];
        let ((), settled) = tokio::try_join!(bench.stage.set(&on), bench.settle())?;
        Ok(Figures { processors, shakes, connections, opens, settled })
    })
    .await
}

#[derive(Clone, Copy, Debug)]
enum Workload {
    Shake,
    Connect,
    Open,
}

struct Bench {
    stage: Stage,
    queue: QueueClient,
    callers: Vec<Arc<Mutex<Caller>>>,
}

impl Bench {
    async fn load(&self, workload: Workload, seconds: u64) -> Result<Measured> {
        let what = match workload {
            Workload::Shake => "shakes",
            Workload::Connect => "connections",
            Workload::Open => "opens",
        };
        let clients = u32::try_from(self.callers.len()).expect("at most CALLS_MAX");
        let load = LoadArgs { clients, seconds, size: 0 };
        let measured = closed_loop(what, &load, |client| {
            let caller = Arc::clone(&self.callers[client as usize]);
            move |_| {
                let caller = Arc::clone(&caller);
                async move { caller.lock().await.workload(workload).await }
            }
        });
        let measured = with_server_time(&self.stage.pids, measured).await?;
        measured.check().map(|()| measured)
    }

    async fn settle(&self) -> Result<Measured> {
        let acked = self.queue.stats().await?.acked;
        let mut began = self.stage.clock.uptime();
        let mut before = self.stage.processor_time()?;
        let give_up = began + SETTLED_WITHIN;
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let stats = self.queue.stats().await?;
            let now = self.stage.clock.uptime();
            let ops = stats.acked.saturating_sub(acked);
            if ops == 0 {
                began = now;
                before = self.stage.processor_time()?;
            }
            if give_up <= now || stats.ready + stats.in_flight + stats.delayed == 0 {
                let seconds = (now - began).as_secs_f64();
                let what = "settled".to_owned();
                let ops_per_second = ops as f64 / seconds;
                let taken = self.stage.processor_time()? - before;
                let server_us_per_op = Some(taken.as_micros() as f64 / ops as f64);
                let rates = Measured { ops_per_second, server_us_per_op, ..Measured::default() };
                let measured = Measured { what, seconds, ops, ..rates };
                return measured.check().map(|()| measured);
            }
        }
    }
}

fn callers(stage: &Stage, count: u32) -> Vec<Arc<Mutex<Caller>>> {
    let Connected { cluster, net, .. } = &stage.connected;
    let caller = |(number, node): (u32, &Node)| {
        let first = 1 + u64::from(number) * USERS_PER_CALLER;
        let users = stage.tokens(first..first + USERS_PER_CALLER).into_iter().map(Session::new).collect();
        let net = Arc::clone(net);
        let edge = [node.edge.clone()];
        let client = Client::new(Arc::clone(&net), Arc::clone(&stage.clock), &edge);
        Arc::new(Mutex::new(Caller { net, edge, client, users, turn: 0, tickets: Vec::new() }))
    };
    (0..count).zip(cluster.nodes.iter().cycle()).map(caller).collect()
}

/// Some users who share a connection.
struct Caller {
    net: Arc<dyn Net>,
    edge: [String; 1],
    client: Client,
    users: Vec<Session>,
    turn: usize,
    /// Tickets to open, each with its user's place.
    tickets: Vec<(usize, Sealed)>,
}

impl Caller {
    async fn workload(&mut self, workload: Workload) -> Result<(), String> {
        if let Workload::Connect = workload {
            self.client.transport = Connections::new(&self.net, &self.edge);
        }
        let done = match workload {
            Workload::Shake | Workload::Connect => self.shake().await,
            Workload::Open => self.open().await,
        };
        if done.is_err() {
            // A user who is refused and asks again at once is one caller more.
            tokio::time::sleep(LOOK_EVERY).await;
        }
        done
    }

    /// Lets the next user shake. One who wins nothing has been served, too.
    async fn shake(&mut self) -> Result<(), String> {
        let user = self.turn;
        self.turn = (user + 1) % self.users.len();
        match self.client.shake(&mut self.users[user]).await.map_err(|error| error.to_string())? {
            Shaken::Packet(WonPacket { ticket, .. }) => self.tickets.push((user, ticket)),
            Shaken::Page { .. } | Shaken::Nothing => {}
            refused => return Err(refused.outcome().to_owned()),
        }
        Ok(())
    }

    async fn open(&mut self) -> Result<(), String> {
        let (user, ticket) = self.tickets.pop().ok_or("no unopened ticket is left")?;
        let opened = self.client.open(&mut self.users[user], &ticket, Duration::ZERO).await;
        opened.map(drop).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use plan::PARTITION_MESSAGES_MAX;
    use queue::partition::PartitionConfig;

    use super::*;

    #[test]
    fn an_event_is_sized_by_figures_that_can_be() {
        let costs = |settled_us| {
            let measured = |server_us_per_op| Measured { server_us_per_op, ..Measured::default() };
            let [shakes, connections, opens, settled] =
                [Some(1.5), Some(2.0), Some(300.0), settled_us].map(measured);
            Figures { processors: 2, shakes, connections, opens, settled }.costs()
        };
        let found = costs(Some(99.5)).expect("all are there");
        assert_eq!(
            [found.shake_ns, found.connect_ns, found.open_ns, found.settle_ns],
            [1_500, 2_000, 300_000, 99_500]
        );
        for wrong in [None, Some(0.0), Some(-1.0), Some(f64::NAN), Some(1e300)] {
            assert!(costs(wrong).is_err_and(|error| error.kind == ErrorKind::Invalid), "{wrong:?}");
        }
    }

    #[test]
    fn events_are_sized_by_what_a_cluster_accepts() {
        assert_eq!(plan::GROUPS_MAX, u64::from(admin::config::PARTITIONS_MAX));
        assert_eq!(plan::GROUPS_MAX, u64::from(admin::config::DATA_GROUPS_MAX));
        assert_eq!(plan::GROUPS_MAX, admin::config::STORAGE_NODES_MAX as u64);
    }

    #[test]
    fn a_partition_holds_what_events_are_sized_by() {
        assert_eq!(PartitionConfig::default().high_water_messages, PARTITION_MESSAGES_MAX);
    }
}

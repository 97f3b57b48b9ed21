//! An operator's week: events, amendments, payouts, restores and banks, in an order that the seed draws.
//!
//! ```text
//!   steps -> operator (two treasurers, the users' apps) -> nodes -> outside (wallets, a bank) -> oracles
//! ```
//! A week is cheap because it has few users, and skips the hours between its steps.
//!
//! Invariant: every step is the command line's own code, and the oracles of money see only what outsiders saw.
//!
//! Not here: faults of disks, and of the network except in `straggle`. The other scenarios have those.

mod operator;
mod outside;
pub mod steps;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin::config::Raft;
use futures_util::FutureExt;
use parking_lot::Mutex;
use payment::payout::payer;
use rand::RngExt;
use ticket::sign::SigningKey;
use tokio::sync::mpsc;
use world::NodeId;

use self::operator::Operator;
use self::outside::Outside;
use self::steps::Step;
use self::store::{SimStore, TREASURY_HOSTS};
use crate::env::backup;
use crate::env::storage::{SimStorage, SyncTimes};
use crate::host::node::Site;
use crate::host::{BANK, OPERATOR};
use crate::knobs::{Knobs, Purpose, Scenario, stream};
use crate::oracle::{Findings, Verdict, holds, i2_i3_week, i16_told, i17_payees, i18_cash};
use crate::run_state::RunState;
use crate::{issue_recorder, stage};

/// Coarser than in other scenarios, which look for races.
const TICK: Duration = Duration::from_millis(2);
/// The node that `add-node` adds.
const SPARE_NODE: &str = "a2";

/// A change of a machine's power, which only the driver can make.
#[derive(Clone, Copy)]
enum Power {
    On(NodeId),
    Off(NodeId),
    Treasury { host: &'static str, is_on: bool },
}

/// The operator's notes.
#[derive(Default)]
struct Diary {
    lines: Vec<String>,
    /// `None` while the week runs. The error names the step that had to succeed, and did not.
    ending: Option<Result<(), String>>,
}

/// Parts that the driver and the operator share.
struct Shared {
    sites: BTreeMap<NodeId, Arc<Site>>,
    state: Arc<RunState>,
    outside: Arc<Mutex<Outside>>,
    store: Arc<SimStore>,
    diary: Mutex<Diary>,
    power: mpsc::UnboundedSender<Power>,
}

pub(crate) struct Week {
    pub sim: turmoil::Sim<'static>,
    shared: Arc<Shared>,
    power: mpsc::UnboundedReceiver<Power>,
}

fn knobs(seed: u64, steps: &[Step]) -> Knobs {
    // Partitions are erased side by side, but a straggler needs the queue to have one leader.
    let has_partitions = steps.contains(&Step::Delete) && !steps.contains(&Step::Straggle);
    Knobs {
        partitions: if has_partitions { 2 } else { 1 },
        raft: Raft { heartbeat_ms: 150, election_timeout_ms: 450 },
        latency_ms: 0..=1,
        syncs: SyncTimes { min_ms: 0, max_ms: 1, stall_one_in: 200, stall_ms: 50 },
        snapshot_every: 400,
        slots: 4,
        packets: [24; 3],
        users: 12,
        amended: true,
        is_narrow: crate::knobs::is_narrow(seed),
        ..Knobs::plain(seed, Scenario::Week)
    }
}

impl Week {
    pub fn set(seed: u64, steps: Vec<Step>) -> Week {
        let knobs = knobs(seed, &steps);
        let session_key = SigningKey::from_bytes(stream(seed, Purpose::Secrets, 0).random());
        let mut cluster = stage::cluster(&knobs, &knobs.topology.nodes(), &session_key);
        let recovery_key = backup::new_key();
        cluster.backup = Some(backup::settings(&recovery_key));
        // Days pass, so payers keep their real pauses.
        let mut tuning = crate::tuning::tuning(&knobs);
        tuning.payer = payer::Tuning { shard_rate: tuning.payer.shard_rate, ..payer::Tuning::default() };
        let state: Arc<RunState> = Arc::default();
        issue_recorder::record_to(&state);
        let mut sim = stage::simulation(seed, &knobs, TICK);
        let mut sites = BTreeMap::new();
        for (number, id) in (0..).zip(knobs.topology.nodes().into_iter().chain([spare_node()])) {
            let storage = SimStorage::new(knobs.syncs, stream(seed, Purpose::Syncs, number), None);
            let site = Site::new(id, (&cluster, tuning.clone()), storage, Vec::new(), Arc::clone(&state));
            sites.insert(id, Arc::clone(&site));
            sim.host(id.to_string(), move || Arc::clone(&site).run().boxed_local());
            // The operator starts it.
            sim.crash(id.to_string());
        }
        let store = Arc::new(SimStore::new(&cluster, recovery_key, stream(seed, Purpose::Week, 3)));
        for host in TREASURY_HOSTS {
            let store = Arc::clone(&store);
            sim.host(host, move || Arc::clone(&store).run_treasury().boxed_local());
            sim.crash(host);
        }
        let (switch, power) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            sites,
            state,
            outside: Arc::default(),
            store,
            diary: Mutex::default(),
            power: switch,
        });
        sim.client(BANK, outside::run(Arc::clone(&shared.outside)).boxed_local());
        let operator = Operator::new(seed, knobs, cluster, session_key, Arc::clone(&shared));
        sim.client(OPERATOR, operator.run(steps).map(Ok).boxed_local());
        Week { sim, shared, power }
    }

    /// Simulates one tick; returns true when the week is over.
    pub fn tick(&mut self) -> turmoil::Result<bool> {
        while let Ok(power) = self.power.try_recv() {
            match power {
                Power::On(id) => self.sim.bounce(id.to_string()),
                Power::Treasury { host, is_on: true } => self.sim.bounce(host),
                Power::Treasury { host, is_on: false } => self.sim.crash(host),
                Power::Off(id) => {
                    self.shared.sites[&id].cut_power(&mut |_| 0);
                    self.sim.crash(id.to_string());
                }
            }
        }
        self.sim.step()?;
        Ok(self.shared.diary.lock().ending.is_some())
    }

    pub fn verdicts(&self) -> Vec<Verdict> {
        let mut commands = Findings::new("OP", "the operator can finish every event");
        match self.shared.diary.lock().ending.clone() {
            Some(Ok(())) => commands.checked(),
            Some(Err(failure)) => commands.violation(None, failure),
            None => commands.give_up("the week did not end".to_owned()),
        }
        let outside = self.shared.outside.lock();
        let history = &outside.history;
        let mut verdicts = vec![i16_told::check(history), i17_payees::check(history)];
        verdicts.extend(i2_i3_week::check(history));
        verdicts.extend(i17_payees::check_user_limit(history));
        verdicts.extend(holds::check(history));
        verdicts.extend(i18_cash::check(history).filter(|_| self.shared.diary.lock().ending == Some(Ok(()))));
        verdicts.push(commands.verdict(|_| "every event was paid and refunded".to_owned()));
        verdicts
    }

    /// Returns what each step has done.
    pub fn diary(&self) -> Vec<String> {
        self.shared.diary.lock().lines.clone()
    }

    /// Returns how often each step had an effect, or was refused.
    pub fn effects(&self) -> BTreeMap<String, u64> {
        self.shared.state.effects()
    }
}

fn spare_node() -> NodeId {
    SPARE_NODE.parse().expect("a node's name")
}

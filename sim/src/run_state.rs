//! State shared by a run's hosts and its driver: the current phase and the recorded evidence.
//!
//! Invariant: servers never read this state. Clients reach them only over the network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use ticket::control::EventRecord;

use crate::client_faults::ClientFaults;
use crate::editions::{Editions, KnownEdition};
use crate::env::time;
use crate::evidence::Evidence;
use crate::history::{Moment, Moments};

#[derive(Default)]
pub struct RunState {
    healed: AtomicBool,
    go_home: AtomicBool,
    /// The event as it was activated or last amended; `None` until it is active.
    pub event: Mutex<Option<EventRecord>>,
    pub editions: Editions,
    /// `None` until the operators have read it. The crowd needs it to know its named users' numbers.
    pub name_key: Mutex<Option<ticket::user::NameKey>>,
    pub client_faults: ClientFaults,
    /// Keys that all replicas of the queue's partitions have written or deleted.
    pub queue_inserts: AtomicU64,
    evidence: Mutex<Evidence>,
    effects: Mutex<BTreeMap<String, u64>>,
    waiting: Mutex<String>,
    moments: Mutex<Moments>,
}

impl RunState {
    /// Locks the evidence. While the guard lives, a second call deadlocks, and so does a node that seals a
    /// record (issue_recorder.rs).
    pub fn evidence(&self) -> MutexGuard<'_, Evidence> {
        self.evidence.lock()
    }

    /// Returns the edition that was last seen in force; `None` until the event is active.
    pub fn in_force(&self) -> Option<Arc<KnownEdition>> {
        let edition = self.event.lock().as_ref()?.edition();
        self.editions.find(edition)
    }

    /// Keeps a record of the event if its plan was switched more often than that of the known one.
    pub fn learn_switch(&self, record: &EventRecord) {
        let mut event = self.event.lock();
        if event.as_ref().is_some_and(|known| known.steering.switches() < record.steering.switches()) {
            *event = Some(record.clone());
        }
    }

    pub fn heal(&self) {
        self.healed.store(true, Ordering::SeqCst);
    }

    pub fn healed(&self) -> bool {
        self.healed.load(Ordering::SeqCst)
    }

    pub fn send_home(&self) {
        self.go_home.store(true, Ordering::SeqCst);
    }

    pub(crate) fn going_home(&self) -> bool {
        self.go_home.load(Ordering::SeqCst)
    }

    /// Records what the run is waiting for, to be reported if it times out.
    pub fn wait_for(&self, what: &str) {
        tracing::info!(target: "sim::run", "waiting for {what}");
        what.clone_into(&mut self.waiting.lock());
    }

    pub fn waiting_for(&self) -> String {
        self.waiting.lock().clone()
    }

    pub fn moment(&self) -> Moment {
        self.moments.lock().next(time::elapsed_ms())
    }

    /// Returns the number of recorded operations, each of which has two moments.
    pub fn operations(&self) -> u64 {
        self.moments.lock().count() / 2
    }

    /// Counts one effect of a fault. Call it where the effect occurs.
    pub fn happened(&self, effect: &str) {
        self.count(effect, 1);
    }

    pub fn count(&self, effect: &str, times: u64) {
        if times > 0 {
            *self.effects.lock().entry(effect.to_owned()).or_default() += times;
        }
    }

    /// Records a size; the largest is kept.
    pub(crate) fn grew_to(&self, effect: &str, size: u64) {
        if size > 0 {
            let mut effects = self.effects.lock();
            let most = effects.entry(effect.to_owned()).or_default();
            *most = size.max(*most);
        }
    }

    pub(crate) fn effects(&self) -> BTreeMap<String, u64> {
        self.effects.lock().clone()
    }
}

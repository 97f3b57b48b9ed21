//! Records every purse that a replica writes to its state engine, and counts the queue's writes. Since it stands
//! before engines of both kinds, it also reports the stalls of their storage.
//!
//! Invariant: the evidence comes from the bytes that a node stores, not from a payer's reports. Replicas
//! apply only committed entries, so whatever is recorded here is in the books for good.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use admin::config::QUEUE_GROUPS_FROM;
use admin::error::OpError;
use bytes::Bytes;
use node::process::disk_probe::DiskMeasurement;
use node::process::storage::Storage;
use payment::payout::id::PURSES;
use payment::payout::purse::Purse;
use replica::engine::{Batch, Engine, EngineError, Op, View, Visit};
use replica::host::Engines;
use replica::state::machine_key;
use world::Clock;

use crate::env::storage::SimStorage;
use crate::env::time;
use crate::run_state::RunState;

/// Storage whose state engine records purses.
pub struct Recorded {
    pub storage: SimStorage,
    pub shared: Arc<RunState>,
}

impl Storage for Recorded {
    fn open(&self, data_dir: &Path) -> Result<Engines, OpError> {
        let engines = self.storage.open(data_dir)?;
        let state = Arc::new(PurseRecorder {
            engine: engines.state,
            storage: self.storage.clone(),
            shared: Arc::clone(&self.shared),
        });
        Ok(Engines { state, ..engines })
    }

    fn measure(&self, data_dir: &Path, clock: &dyn Clock) -> Result<DiskMeasurement, OpError> {
        self.storage.measure(data_dir, clock)
    }
}

struct PurseRecorder {
    engine: Arc<dyn Engine>,
    storage: SimStorage,
    shared: Arc<RunState>,
}

impl PurseRecorder {
    fn record(&self, batch: &Batch) {
        for op in batch.ops() {
            let (Op::Put(key, _) | Op::Delete(key) | Op::DeleteRange(key, _)) = op;
            if machine_key(key).is_some_and(|(group, _)| group.0 >= QUEUE_GROUPS_FROM) {
                self.shared.queue_inserts.fetch_add(1, Ordering::Relaxed);
            }
            // The store puts prefixes of its own before a key.
            if let Op::Put(key, value) = op
                && key.windows(PURSES.len()).any(|part| part == PURSES)
                && let Some(purse) = Purse::decode(value)
            {
                self.shared.evidence().payouts.saw(&purse, time::elapsed_ms());
            }
        }
    }
}

impl View for PurseRecorder {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        self.engine.scan(from, to, reverse, visit)
    }
}

impl Engine for PurseRecorder {
    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.record(&batch);
        self.engine.write(batch)
    }

    fn write_durable(&self, batch: Batch) -> Result<(), EngineError> {
        self.record(&batch);
        self.engine.write_durable(batch)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.engine.flush()
    }

    fn snapshot(&self) -> Arc<dyn View> {
        self.engine.snapshot()
    }

    fn is_stalled(&self) -> bool {
        self.storage.is_stalled()
    }

    fn check(&self) -> Result<(), EngineError> {
        self.engine.check()
    }
}

//! The storage under a node's engines, in memory or in RocksDB. It outlives the node's process.
//!
//! Invariant: both kinds keep durable writes, and lose what a real kill or power cut would lose.

use std::fmt;
use std::sync::Arc;

use clap::ValueEnum;
use replica::engine::rocks::Mode;
use replica::engine::sim::{Faults, SimDisk, SimEngine};
use replica::engine::{Engine, EngineError, View};

use crate::schedule::Class;

/// Storage engine of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum EngineKind {
    /// Simulated engines in memory.
    #[default]
    Memory,
    /// RocksDB, in a temporary directory.
    Rocks,
}

impl EngineKind {
    /// Returns true if this engine supports a fault class. RocksDB rereads blocks at unpredictable times, so
    /// the moment at which it detects bit rot would not follow from the seed.
    pub fn plays(self, class: Class) -> bool {
        self == EngineKind::Memory || class != Class::BitRot
    }
}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            EngineKind::Memory => "memory",
            EngineKind::Rocks => "rocks",
        })
    }
}

/// Storage beneath one engine of a node. Clones share it.
pub(crate) type EngineBackend = Arc<dyn EngineDisk>;

/// Storage that faults can damage. In all methods, `draw(n)` returns a random number below `n`.
pub trait EngineDisk: Send + Sync {
    /// Returns empty storage of the same kind.
    fn blank(&self) -> EngineBackend;

    /// Returns a copy of the data that is durable now.
    fn image(&self) -> EngineBackend;

    /// Kills every process that uses the storage. Some unsynced batches survive; returns how many are lost.
    fn crash(&self, draw: &mut dyn FnMut(usize) -> usize) -> usize;

    fn set_faults(&self, faults: Faults);

    /// Flips one durable bit; returns false if the engine does not support that ([`EngineKind::plays`]).
    fn rot(&self, _draw: &mut dyn FnMut(usize) -> usize) -> bool {
        false
    }

    /// Truncates a file that the engine needs to open. Returns false if that file does not exist yet, and
    /// `None` if the engine has no files.
    fn truncate(&self, _draw: &mut dyn FnMut(usize) -> usize) -> Option<bool> {
        None
    }

    /// Opens the storage as a new process would. Recovered log entries become durable, as in RocksDB.
    fn open(&self, mode: Mode) -> Result<Arc<dyn Engine>, EngineError>;

    /// Returns the view of the running process, if there is one.
    fn view(&self) -> Option<Arc<dyn View>>;
}

impl EngineDisk for SimDisk {
    fn blank(&self) -> EngineBackend {
        Arc::new(SimDisk::new())
    }

    fn image(&self) -> EngineBackend {
        Arc::new(SimDisk::image(self))
    }

    fn crash(&self, draw: &mut dyn FnMut(usize) -> usize) -> usize {
        SimDisk::crash(self, draw)
    }

    fn set_faults(&self, faults: Faults) {
        SimDisk::set_faults(self, faults);
    }

    fn rot(&self, draw: &mut dyn FnMut(usize) -> usize) -> bool {
        SimDisk::rot(self, draw).is_some()
    }

    fn open(&self, mode: Mode) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(if mode == Mode::Log { SimEngine::recover(self) } else { SimEngine::open(self) })
    }

    fn view(&self) -> Option<Arc<dyn View>> {
        Some(SimEngine::open(self))
    }
}

//! The figures that a live picture reads from nodes every few seconds: counters, links and balances.
//!
//! Invariant: a node produces them without reading rows or claims, so their cost does not grow with the crowd.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ticket::id::{BatchId, BuildId};
use ticket::money::Fen;
use world::{UnixMs, ZoneId};

/// The part of a node's report that changes from second to second.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Activity {
    /// Event time of the node.
    pub now_ms: UnixMs,
    /// Build whose packets the report's `slots` count.
    pub build: Option<BuildId>,
    #[serde(flatten)]
    pub counts: Counts,
    /// The last answer from the voter of each other zone. A zone that has given none is absent.
    pub links: BTreeMap<ZoneId, LinkReport>,
}

/// Counts since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Shakes that were answered, with any outcome.
    pub shakes: u64,
    /// Opens that were acknowledged.
    pub opens: u64,
    /// Final system failures of all services.
    pub failures: u64,
    /// Calls that were shed.
    pub shed: u64,
}

/// Silence after which a link counts as down.
const LINK_SILENT_MS_MAX: u64 = 4_000;

/// The last three figures are 0 from nodes of release 0.4.0 and earlier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReport {
    /// Time since the answer. Nodes ask once a second.
    pub silent_ms: u64,
    pub round_trip_ms: u64,
    /// The median of the last five round trips; 0 until there are five.
    #[serde(default)]
    pub median_round_trip_ms: u64,
    /// Number of times that the answers have stopped in the last two minutes.
    #[serde(default)]
    pub breaks: usize,
    /// Time for which that zone has been asking this node without a pause.
    #[serde(default)]
    pub calling_ms: u64,
}

impl LinkReport {
    pub fn is_up(&self) -> bool {
        self.silent_ms <= LINK_SILENT_MS_MAX
    }
}

/// The way in which a zone is half alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Symptom {
    /// It reaches other zones, so its ports stay open, but they do not reach it.
    OneWay,
    Flapping,
    Slow,
    /// The store of one of its nodes takes no writes.
    Stalled,
}

impl Symptom {
    pub const ALL: [Symptom; 4] = [Symptom::OneWay, Symptom::Flapping, Symptom::Slow, Symptom::Stalled];
}

/// The balances of a build's accounts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Balances {
    pub batches: BTreeMap<BatchId, BatchBalances>,
    /// Money of all batches that has reached users.
    pub paid_fen: Fen,
    /// The same by batch. Only purses tell, so it is absent if there are too many to read.
    pub paid_fen_by_batch: Option<BTreeMap<BatchId, Fen>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchBalances {
    pub funded_fen: Fen,
    /// Money in packets that are opened and not credited yet.
    pub pending_fen: Fen,
    pub credited_fen: Fen,
    pub refunded_fen: Fen,
}

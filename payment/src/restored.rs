//! The record that a restore leaves for each build. It holds the event and its payouts until they have caught up
//! with what happened after the snapshot.
//!
//! Invariant: only a restore creates the record, and only a restore makes a build fall behind.
//!
//! Not here: catching up (`reconcile::recover`).

use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::decode;
use ticket::id::BuildId;
use world::UnixMs;

use crate::books::purse::{Order, Purse};
use crate::pause::Pause;

pub const RESTORED_PREFIX: &str = "hongbao/restored/";

pub fn restored_key(build: BuildId) -> String {
    format!("{RESTORED_PREFIX}{build}")
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub format: u32,
    pub build: BuildId,
    pub event: String,
    /// Time after which the books know nothing.
    pub saved_ms: UnixMs,
    pub restored_ms: UnixMs,
    /// True if the event took opens at the time of the snapshot, so that some may be lost.
    pub took_opens: bool,
    pub caught_up_ms: Option<UnixMs>,
    /// True if the money has caught up, but nobody could show which plan was in force.
    pub is_plan_in_doubt: bool,
    /// Time of the first restore after which the back end has not answered about every user.
    #[serde(default)]
    pub unanswered_since_ms: Option<UnixMs>,
    /// Only version 0.4.0 set this. It counts as the mark of `unchecked`.
    #[serde(default)]
    pub may_lack_bank_files: bool,
    /// The pause of the lost cluster's payouts, which may have begun after the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Pause>,
}

impl Restored {
    /// Returns true while no money of the build may move.
    pub fn is_behind(&self) -> bool {
        self.caught_up_ms.is_none()
    }

    /// Returns true while the event may not issue packets.
    pub fn holds_event(&self) -> bool {
        self.is_behind() || self.is_plan_in_doubt
    }

    /// Returns true until the back end has said what it paid to every user.
    pub fn awaits_back_end(&self) -> bool {
        self.is_behind() || self.unanswered_since_ms.is_some()
    }

    /// Returns true if catching up left a payer's order of this purse open. Its amount may be a guess.
    pub fn left_open(&self, purse: &Purse) -> bool {
        let since = self.unanswered_since_ms.unwrap_or(self.restored_ms);
        let stayed_open = |order: &Order| {
            order.made_ms <= self.restored_ms && order.concluded_ms.is_none_or(|at| at > since)
        };
        purse.orders.iter().any(|order| !order.by_file && stayed_open(order))
    }

    /// Returns true if the lost cluster may have paid this user under ids that the books have not reached.
    pub fn may_lack_payments(&self, purse: &Purse) -> bool {
        let is_with_treasurers =
            !purse.lapsed.is_zero() || purse.orders.last().is_some_and(|order| order.by_file);
        self.unanswered_since_ms.is_some() && !is_with_treasurers && self.left_open(purse)
    }
}

/// Reads a build's record; `None` if the build has seen no restore.
pub async fn read(kv: &dyn Kv, build: BuildId) -> Result<Option<Restored>, KvError> {
    let pair = kv.get(restored_key(build).as_bytes()).await?;
    pair.map(|pair| parse(&pair.key, &pair.value)).transpose()
}

pub async fn read_all(kv: &dyn Kv) -> Result<Vec<Restored>, KvError> {
    let pairs = kv.range(RESTORED_PREFIX.as_bytes()).await?.pairs;
    pairs.iter().map(|pair| parse(&pair.key, &pair.value)).collect()
}

/// Fails for an unreadable record, because treating it as absent would let money move.
fn parse(key: &[u8], value: &[u8]) -> Result<Restored, KvError> {
    decode(&String::from_utf8_lossy(key), value).map_err(|error| KvError::Unavailable(error.to_string()))
}

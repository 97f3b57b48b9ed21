//! The time by which the backup store must have an open or a hold.
//!
//! Invariant: the store gets ten seconds in which the nodes, a treasury and the store itself all work.

use crate::env::time;
use crate::history::week::Told;

const LOGGED_WITHIN_MS: u64 = 10_000;
/// Time in which a lease ends and its heir asks again, or in which nodes elect their leaders.
const RECOVERED_WITHIN_MS: u64 = 8_000;
/// Time in which a node journals a packet that it has issued.
const JOURNALLED_WITHIN_MS: u64 = 2_000;

/// The moments that delay the treasury's logging.
#[derive(Clone, Default)]
pub(super) struct Upsets {
    calm_from_ms: u64,
    /// Times at which nodes lost their power.
    kills_ms: Vec<u64>,
    /// Time of the last hold or unhold.
    pub reviewed_ms: Option<u64>,
}

impl Upsets {
    /// Records that a node, a treasury or the store starts again.
    pub fn note_repair(&mut self) {
        self.calm_from_ms = self.calm_from_ms.max(time::elapsed_ms() + RECOVERED_WITHIN_MS);
    }

    pub fn note_kill(&mut self, at_ms: u64) {
        self.kills_ms.push(at_ms);
        self.calm_from_ms = self.calm_from_ms.max(at_ms + RECOVERED_WITHIN_MS);
    }

    /// Returns the time by which the store must have what happened at `at_ms`.
    pub fn logged_by_ms(&self, at_ms: u64) -> u64 {
        at_ms.max(self.calm_from_ms) + LOGGED_WITHIN_MS
    }

    /// Returns true if the store must have an open at `lost_ms`. The treasury logs only what a journal confirms, and a
    /// killed node loses its last entries.
    pub fn must_be_logged(&self, told: &Told, lost_ms: u64) -> bool {
        let unjournalled_ms = told.first_ms..told.first_ms + JOURNALLED_WITHIN_MS;
        let may_lack_journal = self.kills_ms.iter().any(|kill_ms| unjournalled_ms.contains(kill_ms));
        !may_lack_journal && self.logged_by_ms(told.last_ms) <= lost_ms
    }
}

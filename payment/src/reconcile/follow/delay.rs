//! Keeps packets back for a time after their opens, so that a review can hold their users first.
//!
//! Invariant: the time counts from the open in the packet's row, so a restart neither shortens nor prolongs it.

use std::collections::BTreeSet;
use std::time::Duration;

use ticket::id::PacketId;
use world::UnixMs;
use world::mutant::{Mutant, armed};

use crate::row::{Row, RowState};

/// The packets that are to be judged again when their delay is over.
#[derive(Default)]
pub(super) struct Delay {
    pub length: Duration,
    waiting: BTreeSet<(UnixMs, PacketId)>,
}

impl Delay {
    pub fn new(length: Duration) -> Delay {
        Delay { length, waiting: BTreeSet::new() }
    }

    /// Keeps a row back unless its delay is over. Returns true if it does.
    pub fn defer(&mut self, row: &Row, now: UnixMs) -> bool {
        let due = row.opened_ms.plus(self.length);
        let is_exempt = row.state == RowState::Credited && armed(Mutant::InstantUndelayed);
        if self.length.is_zero() || due <= now || is_exempt {
            return false;
        }
        self.waiting.insert((due, row.packet));
        true
    }

    /// Returns the packets whose delay is over, the oldest first.
    pub fn due(&self, now: UnixMs) -> impl Iterator<Item = (UnixMs, PacketId)> {
        self.waiting.iter().copied().take_while(move |(due, _)| *due <= now)
    }

    /// Forgets packets that were judged again, unless the clock was set back and they are not due any more.
    pub fn remove(&mut self, judged: &[(UnixMs, PacketId)], now: UnixMs) {
        for entry in judged.iter().filter(|(due, _)| *due <= now) {
            self.waiting.remove(entry);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

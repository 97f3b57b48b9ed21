//! Event time: a node's uptime plus an offset on which two of three zones agree. Slots start and end by event
//! time (docs/design/claims.md).
//!
//! ```text
//!   wall clock of zone a   ---------/            leaps
//!   wall clock of zone b   ----------------      event time is the median: it stays
//!   wall clock of zone c   ----------------
//! ```
//! A node stores each zone's wall clock as an offset from its own uptime. A zone that stops answering keeps
//! its last offset, so a node that is cut off continues by its uptime. While only two zones are known, the
//! current offset casts the third vote, so neither clock can move the time alone. A node that knows no other
//! zone follows its own wall clock.
//!
//! Invariant: a single wrong clock moves neither a node that knows all zones nor a node whose own clock is
//! right.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::{Clock, UnixMs};
use crate::topology::ZoneId;

/// Maximum difference between two clocks that both count as correct.
pub const AGREE_WITHIN: Duration = Duration::from_millis(250);
/// Maximum step by which [`EventClock::agree`] moves event time. If event time is off by more than
/// [`AGREE_WITHIN`], it jumps instead.
const STEP_MS: i64 = 25;

/// Returns the next offset, given the zones' offsets and the current one.
fn agreed(mut walls: Vec<i64>, in_force: i64) -> i64 {
    if walls.len() == 2 {
        walls.push(in_force);
    }
    walls.sort_unstable();
    let median = walls[walls.len() / 2];
    let is_near = u128::from(median.abs_diff(in_force)) <= AGREE_WITHIN.as_millis();
    if is_near { in_force + (median - in_force).clamp(-STEP_MS, STEP_MS) } else { median }
}

/// A node's event time.
pub struct EventClock {
    zone: ZoneId,
    machine: Arc<dyn Clock>,
    /// Offsets of the wall clocks of all known zones, in milliseconds.
    walls: Mutex<BTreeMap<ZoneId, i64>>,
    /// Current offset. It is outside the lock because every shake reads it.
    offset: AtomicI64,
}

impl EventClock {
    /// Starts with the machine's wall clock.
    pub fn new(zone: ZoneId, machine: Arc<dyn Clock>) -> EventClock {
        let offset = offset(machine.now(), machine.uptime());
        let walls = Mutex::new(BTreeMap::from([(zone, offset)]));
        EventClock { zone, machine, walls, offset: AtomicI64::new(offset) }
    }

    /// Returns what the wall clock of every known zone shows now.
    pub fn readings(&self) -> BTreeMap<ZoneId, UnixMs> {
        let uptime = self.machine.uptime();
        let walls = self.walls.lock();
        let known = walls.iter().map(|(zone, offset)| (*zone, shown(*offset, uptime)));
        let mut readings: BTreeMap<ZoneId, UnixMs> = known.collect();
        readings.insert(self.zone, self.machine.now());
        readings
    }

    /// Records the readings of a node in `zone`. `asked` is this node's uptime when it sent the request.
    /// Readings of third zones count until those zones answer themselves. An answer that took too long is
    /// ignored.
    pub fn hear(&self, zone: ZoneId, readings: &BTreeMap<ZoneId, UnixMs>, asked: Duration) {
        let took = self.machine.uptime().saturating_sub(asked);
        if AGREE_WITHIN < took {
            return;
        }
        let mut walls = self.walls.lock();
        for (of, reading) in readings {
            let offset = offset(*reading, asked + took / 2);
            if *of == zone {
                walls.insert(*of, offset);
            } else {
                walls.entry(*of).or_insert(offset);
            }
        }
    }

    /// Reads the machine's wall clock and moves event time towards the median. Call it after every round of
    /// requests.
    pub fn agree(&self) {
        let mut walls = self.walls.lock();
        walls.insert(self.zone, offset(self.machine.now(), self.machine.uptime()));
        let in_force = self.offset.load(Ordering::Relaxed);
        self.offset.store(agreed(walls.values().copied().collect(), in_force), Ordering::Relaxed);
    }

    /// Returns how many milliseconds the machine's wall clock is ahead of the closest clock of another zone,
    /// or 0 if no other zone is known.
    pub fn wall_ahead_ms(&self) -> i64 {
        let own = offset(self.machine.now(), self.machine.uptime());
        let walls = self.walls.lock();
        let others = walls.iter().filter(|(zone, _)| **zone != self.zone);
        others.map(|(_, wall)| own - wall).min_by_key(|ahead| ahead.unsigned_abs()).unwrap_or(0)
    }
}

impl Clock for EventClock {
    fn now(&self) -> UnixMs {
        self.read().0
    }

    fn uptime(&self) -> Duration {
        self.machine.uptime()
    }

    fn read(&self) -> (UnixMs, Duration) {
        let uptime = self.machine.uptime();
        (shown(self.offset.load(Ordering::Relaxed), uptime), uptime)
    }
}

/// Returns by how much `wall` is beyond `uptime`, in milliseconds.
fn offset(wall: UnixMs, uptime: Duration) -> i64 {
    capped(u128::from(wall.0)) - capped(uptime.as_millis())
}

fn shown(offset: i64, uptime: Duration) -> UnixMs {
    UnixMs(u64::try_from(offset.saturating_add(capped(uptime.as_millis()))).unwrap_or(0))
}

/// Caps what a wrong clock may show, so that no difference of two offsets overflows.
fn capped(ms: u128) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX).min(i64::MAX / 4)
}

#[cfg(test)]
mod tests;

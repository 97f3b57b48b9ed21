//! Leases in force that callers asked of this node since it started, counted by source.
//!
//! Invariant: no source has more than half of [`LEASES_MAX`], and all together no more than that.

use std::collections::BTreeMap;

use world::net::Source;

use crate::limits::LEASES_MAX;

/// Leases that are looked at, whether they have ended, when there is no room for another. Few: a refusal must cost less
/// than a grant.
const LOOKED_AT_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Granted {
    leases: BTreeMap<i64, Source>,
    of_source: BTreeMap<Source, usize>,
    // Where the next look begins.
    look_from: i64,
}

impl Granted {
    /// Decides whether a source may have one more lease.
    pub(crate) fn has_room(&mut self, source: Source, is_in_force: impl Fn(i64) -> bool) -> bool {
        if self.is_full(source) {
            let next = self.leases.range(self.look_from..).map(|(id, _)| *id);
            let next: Vec<i64> = next.take(LOOKED_AT_MAX).collect();
            // Behind the last one from the beginning again.
            self.look_from = next.last().and_then(|last| last.checked_add(1)).unwrap_or(i64::MIN);
            next.into_iter().filter(|id| !is_in_force(*id)).for_each(|id| self.remove(id));
        }
        !self.is_full(source)
    }

    fn is_full(&self, source: Source) -> bool {
        let own = self.of_source.get(&source).copied().unwrap_or_default();
        own >= LEASES_MAX / 2 || self.leases.len() >= LEASES_MAX
    }

    pub fn add(&mut self, id: i64, source: Source) {
        // An id that was used before: its first lease has ended.
        self.remove(id);
        self.leases.insert(id, source);
        *self.of_source.entry(source).or_default() += 1;
    }

    /// Takes out a lease that has ended, if it is here.
    pub fn remove(&mut self, id: i64) {
        let Some(source) = self.leases.remove(&id) else { return };
        let left = self.of_source.get_mut(&source).expect("every source of a lease is counted");
        *left -= 1;
        if *left == 0 {
            self.of_source.remove(&source);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn who_has_half_of_all_leases_waits_until_some_have_ended() {
        let [greedy, other] = ["192.0.2.1:1", "192.0.2.2:1"]
            .map(|peer| Source::from(peer.parse::<SocketAddr>().expect("an address")));
        let mut granted = Granted::default();
        let half = LEASES_MAX as i64 / 2;
        (0..half).for_each(|id| granted.add(id, greedy));
        assert!(!granted.has_room(greedy, |_| true));
        assert!(granted.has_room(other, |_| true));
        let found = LOOKED_AT_MAX as i64 + 7;
        assert!(granted.has_room(greedy, |id| id != found), "each look goes on where the last one ended");
        granted.add(half, greedy);
        assert!(!granted.has_room(greedy, |_| true));
        granted.remove(3);
        assert!(granted.has_room(greedy, |_| true));
    }
}

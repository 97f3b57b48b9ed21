//! Counts, by source address, the live leases that callers have requested from this node since it started.
//!
//! Invariant: no source holds more than half of [`LEASES_MAX`], and all together hold no more than
//! `LEASES_MAX`.

use std::collections::BTreeMap;

use world::net::Source;

use super::turns::Turns;
use crate::limits::{LEASES_MAX, LEASES_UNPACED};

/// Number of leases that are checked for expiry for each paced request. It is small because a rejection must
/// cost less than a grant.
const LOOKED_AT_MAX: usize = 16;

/// The number of leases that one source holds, and the queue of its requests for more.
#[derive(Debug, Default)]
struct Holder {
    leases: usize,
    turns: Turns,
}

#[derive(Debug, Default)]
pub(crate) struct Granted {
    leases: BTreeMap<i64, Source>,
    of_source: BTreeMap<Source, Holder>,
    // The queue for callers who hold no lease and find the node full.
    common: Turns,
    // Where the next look begins.
    look_from: i64,
}

impl Granted {
    /// Decides whether a source may have one more lease.
    pub(crate) fn has_room(&mut self, source: Source, is_in_force: impl Fn(i64) -> bool) -> bool {
        // Expired leases count until they are checked, and would keep the caller waiting.
        if self.turns(source).is_some() {
            let next = self.leases.range(self.look_from..).map(|(id, _)| *id);
            let next: Vec<i64> = next.take(LOOKED_AT_MAX).collect();
            // Behind the last one from the beginning again.
            self.look_from = next.last().and_then(|last| last.checked_add(1)).unwrap_or(i64::MIN);
            next.into_iter().filter(|id| !is_in_force(*id)).for_each(|id| self.remove(id));
        }
        !self.is_full(source)
    }

    /// Returns the queue in which a source waits for another lease, or `None` if it holds few and there is
    /// room.
    pub(crate) fn turns(&self, source: Source) -> Option<Turns> {
        let holder = self.of_source.get(&source);
        let own = holder.map_or(0, |holder| holder.leases);
        let turns = holder.map_or(&self.common, |holder| &holder.turns);
        (LEASES_UNPACED <= own || self.is_full(source)).then(|| turns.clone())
    }

    fn is_full(&self, source: Source) -> bool {
        let own = self.of_source.get(&source).map_or(0, |holder| holder.leases);
        own >= LEASES_MAX / 2 || self.leases.len() >= LEASES_MAX
    }

    pub fn add(&mut self, id: i64, source: Source) {
        // An id that was used before: its first lease has ended.
        self.remove(id);
        self.leases.insert(id, source);
        self.of_source.entry(source).or_default().leases += 1;
    }

    /// Removes a lease that has ended, if it is counted here.
    pub fn remove(&mut self, id: i64) {
        let Some(source) = self.leases.remove(&id) else { return };
        let holder = self.of_source.get_mut(&source).expect("every source of a lease is counted");
        holder.leases -= 1;
        if holder.leases == 0 {
            self.of_source.remove(&source);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::task::JoinSet;
    use tokio::time::Instant;

    use super::*;

    fn sources() -> [Source; 2] {
        ["192.0.2.1:1", "192.0.2.2:1"].map(|peer| peer.parse::<SocketAddr>().expect("an address").into())
    }

    #[tokio::test(start_paused = true)]
    async fn who_holds_many_leases_waits_in_a_line_of_his_own() {
        let [greedy, other] = sources();
        let mut granted = Granted::default();
        for id in 0..LEASES_UNPACED as i64 {
            assert!(granted.turns(greedy).is_none());
            granted.add(id, greedy);
            granted.add(-1 - id, other);
        }
        let since = Instant::now();
        let line = granted.turns(greedy).expect("he holds many");
        let waiting: JoinSet<_> =
            vec![line; 257].into_iter().map(|it| async move { it.wait().await }).collect();
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        granted.turns(other).expect("so does he").wait().await;
        assert!(since.elapsed().as_millis() < 5, "the other one waits behind him");
        waiting.join_all().await;
        assert!((1_024..1_030).contains(&since.elapsed().as_millis()), "{:?}", since.elapsed());
        assert!(granted.has_room(greedy, |_| false));
        assert!(granted.turns(greedy).is_none(), "leases that have expired keep him waiting");
    }

    #[test]
    fn who_has_half_of_all_leases_waits_until_some_have_ended() {
        let [greedy, other] = sources();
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

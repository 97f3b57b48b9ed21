//! The part of the daily limit that one payer has reserved in the lease.
//!
//! Invariant: money is counted against a day's limit before it is sent, by a conditional write. It is given
//! back only if it was not sent, or the back end rejected it.

use std::time::Duration;

use kvsvr::api::{Kv, KvError};
use ticket::money::Fen;
use world::NodeId;
use world::mutant::{Mutant, armed};

use super::lease::Seen;
use super::shard::Shard;

/// A payer's shards together reserve this fraction of the daily limit at once. If it is lost, so is that part of the day.
const RESERVATIONS_PER_DAY: u64 = 200;
/// The shard in whose lease all shards count.
const COUNTING_SHARD: u32 = 0;
/// Time for which a lease without room is not read again.
const ROOM_KNOWN_FOR: Duration = Duration::from_secs(1);

/// Money that is counted against a day's limit until its attempt ends.
#[derive(Debug)]
pub(super) struct Share {
    pub day: u64,
    pub fen: u64,
}

#[derive(Debug, Default)]
pub(super) struct Budget {
    day: u64,
    unused: u64,
    /// Sum of the shares that have not been settled.
    under_way: u64,
    /// The fen that no payer has reserved, and the uptime until which that is taken as known.
    room: (u64, Duration),
}

impl Budget {
    /// Forgets what was reserved for another day than this.
    pub fn turn_to(&mut self, day: u64) {
        if self.day != day {
            *self = Budget { day, ..Budget::default() };
        }
    }

    /// Returns the fen that attempts under way may still give back.
    pub fn under_way(&self) -> u64 {
        self.under_way
    }

    /// Hands out fen that have been reserved.
    pub fn take(&mut self, fen: u64) -> Share {
        self.unused -= fen;
        self.under_way += fen;
        Share { day: self.day, fen }
    }

    /// Reserves enough for `fen` if the day has room. Otherwise returns how much room it lacks.
    pub async fn reserve(
        &mut self,
        kv: &dyn Kv,
        (node, shard): (NodeId, Shard),
        fen: u64,
        limit: Fen,
        uptime: Duration,
    ) -> Result<u64, KvError> {
        let needed = fen.saturating_sub(self.unused);
        let (room, known_until) = self.room;
        if needed == 0 || (needed > room && uptime < known_until) {
            return Ok(needed.saturating_sub(room));
        }
        let mut seen = Seen::read(kv, node, shard.number).await?;
        // After a leap of the date, two payers can believe that they hold the lease. Both would count each order.
        if seen.lease.node != node {
            return Err(KvError::Unavailable(format!("{} has taken the lease", seen.lease.node)));
        }
        if shard.number != COUNTING_SHARD && !armed(Mutant::DailyLimitPerShard) {
            seen = Seen::read(kv, node, COUNTING_SHARD).await?;
        }
        let reserved = if seen.lease.day < self.day { 0 } else { seen.lease.reserved.get() };
        let room = limit.get().saturating_sub(reserved);
        if needed > room {
            self.room = (room, uptime + ROOM_KNOWN_FOR);
            return Ok(needed - room);
        }
        let more = reservation(limit, shard).clamp(needed, room);
        seen.lease.day = seen.lease.day.max(self.day);
        seen.lease.reserved = Fen::new(reserved + more);
        if !seen.write(kv).await? {
            return Err(KvError::Unavailable("another payer changed the lease meanwhile".to_owned()));
        }
        self.unused += more;
        Ok(0)
    }

    /// Notes that a share's attempt has ended.
    pub fn spend(&mut self, share: Share) {
        if share.day == self.day {
            self.under_way = self.under_way.saturating_sub(share.fen);
        }
    }

    /// Takes back money that this payer counted on `day`, and that the back end will not pay.
    pub fn refund(&mut self, day: u64, fen: u64) {
        if day == self.day {
            self.unused += fen;
        }
    }

    /// Returns refunded money to the lease, where other payers and this one's successor find it.
    pub async fn return_surplus(
        &mut self,
        kv: &dyn Kv,
        (node, shard): (NodeId, Shard),
        limit: Option<Fen>,
    ) -> Result<(), KvError> {
        if limit.is_none_or(|limit| self.unused <= reservation(limit, shard)) {
            return Ok(());
        }
        let mut seen = Seen::read(kv, node, COUNTING_SHARD).await?;
        // Given up first, because a write whose outcome is unknown may have returned it.
        let surplus = std::mem::take(&mut self.unused);
        if seen.lease.day != self.day {
            return Ok(());
        }
        self.room = Default::default();
        seen.lease.reserved = Fen::new(seen.lease.reserved.get().saturating_sub(surplus));
        if !seen.write(kv).await? {
            self.unused = surplus;
        }
        Ok(())
    }
}

fn reservation(limit: Fen, shard: Shard) -> u64 {
    limit.get() / RESERVATIONS_PER_DAY / u64::from(shard.count)
}

//! The part of the daily limit that one payer has reserved in the lease.
//!
//! Invariant: money is counted against a day's limit before it is sent, by a conditional write. It is given
//! back only if it was not sent, or the back end rejected it.

use std::time::Duration;

use kvsvr::api::KvError;
use ticket::money::Fen;
use world::UnixMs;

use super::lease::Seen;
use super::shared::{PayerParts, Shared};
use crate::payout::postponement::Postponement;
use crate::payout::settings::{day_of, next_midnight};

/// A payer reserves this fraction of the daily limit at once. If it is lost, so is that part of the day.
const RESERVATIONS_PER_DAY: u64 = 200;
/// Time for which a lease without room is not read again.
const ROOM_KNOWN_FOR: Duration = Duration::from_secs(1);

/// Money that is counted against a day's limit until its attempt ends.
#[derive(Debug)]
pub(super) struct Share {
    pub day: u64,
    fen: u64,
}

/// The reason why an amount was not counted.
#[derive(Debug)]
pub(super) enum NoRoom {
    Today(Postponement),
    /// Orders under way may still leave room, or the store did not answer.
    Yet,
}

#[derive(Debug, Default)]
pub(super) struct Allowance {
    day: u64,
    unused: u64,
    /// Sum of the shares that have not been settled.
    under_way: u64,
    /// The fen that no payer has reserved, and the uptime until which that is taken as known.
    room: (u64, Duration),
}

/// Counts an amount against today's limit. Returns `None` if there is no limit.
pub(super) async fn count(shared: &Shared, amount: Fen) -> Result<Option<Share>, NoRoom> {
    let Some(limit) = shared.parts.limits.daily else { return Ok(None) };
    let fen = amount.get();
    let mut allowance = shared.allowance.lock().await;
    let now = shared.parts.clock.now();
    let day = day_of(now);
    if allowance.day != day {
        *allowance = Allowance { day, ..Allowance::default() };
    }
    let lacking = allowance.reserve(shared, fen, limit).await.map_err(|error| {
        tracing::warn!(%error, "the payer cannot count an order against the daily limit; retrying");
        NoRoom::Yet
    })?;
    if lacking > allowance.under_way {
        return Err(NoRoom::Today(report_limit(shared, limit, now)));
    }
    if lacking > 0 {
        return Err(NoRoom::Yet);
    }
    allowance.unused -= fen;
    allowance.under_way += fen;
    Ok(Some(Share { day, fen }))
}

fn report_limit(shared: &Shared, limit: Fen, now: UnixMs) -> Postponement {
    let reason = format!("the daily limit of {limit} yuan is reached; payouts go on at midnight in China");
    shared.state.lock().own_limit = Some((day_of(now), reason.clone()));
    Postponement { until: next_midnight(now), reason }
}

/// Gives back a share that was not used.
pub(super) async fn give_back(shared: &Shared, share: Option<Share>) {
    if let Some(share) = share {
        let mut allowance = shared.allowance.lock().await;
        allowance.refund(share.day, share.fen);
        allowance.spend(share);
    }
}

impl Allowance {
    /// Reserves enough for `fen` if the day has room. Otherwise returns how much room it lacks.
    async fn reserve(&mut self, shared: &Shared, fen: u64, limit: Fen) -> Result<u64, KvError> {
        let needed = fen.saturating_sub(self.unused);
        let (room, known_until) = self.room;
        if needed == 0 || (needed > room && shared.uptime() < known_until) {
            return Ok(needed.saturating_sub(room));
        }
        let kv = &*shared.parts.kv;
        let mut seen = Seen::read(kv, shared.parts.node).await?;
        let reserved = if seen.lease.day < self.day { 0 } else { seen.lease.reserved.get() };
        let room = limit.get().saturating_sub(reserved);
        if needed > room {
            self.room = (room, shared.uptime() + ROOM_KNOWN_FOR);
            return Ok(needed - room);
        }
        let more = (limit.get() / RESERVATIONS_PER_DAY).clamp(needed, room);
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
    pub async fn return_surplus(&mut self, parts: &PayerParts) -> Result<(), KvError> {
        if parts.limits.daily.is_none_or(|limit| self.unused <= limit.get() / RESERVATIONS_PER_DAY) {
            return Ok(());
        }
        let mut seen = Seen::read(&*parts.kv, parts.node).await?;
        // Given up first, because a write whose outcome is unknown may have returned it.
        let surplus = std::mem::take(&mut self.unused);
        if seen.lease.day != self.day {
            return Ok(());
        }
        self.room = Default::default();
        seen.lease.reserved = Fen::new(seen.lease.reserved.get().saturating_sub(surplus));
        if !seen.write(&*parts.kv).await? {
            self.unused = surplus;
        }
        Ok(())
    }
}

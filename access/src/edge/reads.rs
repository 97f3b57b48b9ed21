//! Admits the calls that read the queue or the books for a user: lists, looks, and calls about payouts.
//!
//! A list costs the storage nodes as much as an open. An access node cannot see their load, but it sees that its
//! opens become slow. It then lets only a few lists through, on all nodes alike, until opens are fast again.
//!
//! Invariants: these calls hold up no shake and no open. One user has one of them under way at a time. Some lists
//! are always served, so that slow disks alone do not end them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ticket::id::UserId;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore, SemaphorePermit};

/// Maximum number of packet lists and withdrawals that an edge serves at once.
pub const LISTS_MAX: usize = 128;
/// The same maximum while opens are slow.
pub(super) const STRAINED_LISTS_MAX: usize = 4;
/// Maximum number of looks at packets and purses. They share their calls to storage, and mostly wait for each other.
pub const LOOKS_MAX: usize = 4_096;
/// Time from which an open is slow. It is several times what zones in different cities need.
pub(super) const SLOW_OPEN: Duration = Duration::from_millis(250);
/// Time for which lists give way after a slow open.
pub(super) const GIVE_WAY_FOR: Duration = Duration::from_secs(1);

/// The cost of a call to the storage nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cost {
    /// Calls of its own.
    List,
    /// A share of a batched read.
    Look,
}

pub(super) struct Reads {
    pub(super) lists: Semaphore,
    pub(super) looks: Semaphore,
    /// A lock for each user who has a call under way, so that one user cannot take all permits.
    turns: parking_lot::Mutex<BTreeMap<UserId, UserLock>>,
    /// Uptime until which lists give way.
    strained_until_ms: AtomicU64,
}

#[derive(Default)]
struct UserLock {
    lock: Arc<Mutex<()>>,
    calls: usize,
}

/// A call's place among the calls of its user.
pub(super) struct Turn<'a> {
    reads: &'a Reads,
    user: UserId,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut turns = self.reads.turns.lock();
        match turns.get_mut(&self.user) {
            Some(own) if own.calls > 1 => own.calls -= 1,
            _ => drop(turns.remove(&self.user)),
        }
    }
}

impl Reads {
    pub(super) fn new() -> Reads {
        Reads {
            lists: Semaphore::new(LISTS_MAX),
            looks: Semaphore::new(LOOKS_MAX),
            turns: parking_lot::Mutex::default(),
            strained_until_ms: AtomicU64::new(0),
        }
    }

    /// Notes an open that has waited for storage from uptime `began` to `ended`.
    pub(super) fn note_open(&self, began: Duration, ended: Duration) {
        if ended.saturating_sub(began) >= SLOW_OPEN {
            self.strained_until_ms.fetch_max(millis(ended + GIVE_WAY_FOR), Ordering::Relaxed);
        }
    }

    /// Waits for the end of the user's earlier calls.
    pub(super) async fn turn(&self, user: UserId) -> Turn<'_> {
        let lock = {
            let mut turns = self.turns.lock();
            let own = turns.entry(user).or_default();
            own.calls += 1;
            Arc::clone(&own.lock)
        };
        // Made first, so that a call that gives up waiting is counted out too.
        let mut turn = Turn { reads: self, user, guard: None };
        turn.guard = Some(lock.lock_owned().await);
        turn
    }

    /// Returns a permit, or `None` if the call is to be shed.
    pub(super) fn admit(&self, cost: Cost, uptime: Duration) -> Option<SemaphorePermit<'_>> {
        let is_strained = millis(uptime) < self.strained_until_ms.load(Ordering::Relaxed);
        let lists = LISTS_MAX - self.lists.available_permits();
        match cost {
            Cost::List if is_strained && lists >= STRAINED_LISTS_MAX => None,
            Cost::List => self.lists.try_acquire().ok(),
            Cost::Look => self.looks.try_acquire().ok(),
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_call_waits_only_for_its_own_user_and_leaves_nothing_behind() {
        let reads = Reads::new();
        let first = reads.turn(UserId(0)).await;
        assert!(reads.turn(UserId(0)).now_or_never().is_none());
        assert!((1..100).all(|user| reads.turn(UserId(user)).now_or_never().is_some()));
        assert!(reads.turn(UserId(0)).now_or_never().is_none());
        drop(first);
        assert!(reads.turns.lock().is_empty());
    }
}

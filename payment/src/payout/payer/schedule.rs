//! The purses of one build that a payer has to look at, and when. Times are the payer's uptime.
//!
//! Purses wait in lanes, so that a new winner never queues behind orders that have already had a try.
//!
//! Invariants: a purse is handed out once until it is given back. News that arrives meanwhile is not lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ticket::money::Fen;

use super::history::{Confirmed, History};
use crate::payout::id::PurseId;

/// A queue of purses with the same kind of history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// The purse has changed, or waits for a date.
    #[default]
    News,
    /// Its order has not failed, and waits for the end of a halt.
    Untried,
    /// The back end has accepted its order, and has not decided.
    Undecided,
    /// Its order has failed a few times, which may be chance.
    Failed,
    /// Its order keeps failing.
    Stuck,
}

impl Lane {
    pub const FIRST_TRIES: [Lane; 2] = [Lane::News, Lane::Untried];
    pub const REPEATS: [Lane; 3] = [Lane::Undecided, Lane::Failed, Lane::Stuck];
    pub const FAILURES: [Lane; 2] = [Lane::Failed, Lane::Stuck];

    pub fn has_failed(self) -> bool {
        Lane::FAILURES.contains(&self)
    }
}

/// The end of a lane from which purses are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Oldest,
    Newest,
}

/// Facts about a purse that spare a payer calls. Losing them costs only time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Memory {
    pub lane: Lane,
    /// Attempts at the open order that brought no final answer.
    pub attempts: u32,
    /// Number of orders, from the first on, whose final answers this payer has heard from the back end.
    pub final_orders: u16,
    /// Sum that the back end has paid for those.
    pub paid: Fen,
    /// The number of the order that was last counted against a daily limit, and that day. Another payer may
    /// have made the next order since.
    pub counted_on: Option<(u16, u64)>,
    /// Time of the purse's last news, such as a withdrawal.
    pub woken_at: Duration,
    /// Time before which the back end wants no call about this purse.
    pub not_before: Duration,
    /// True once the back end has said that no cluster paid this purse before a restore.
    pub is_vetted: bool,
}

impl Memory {
    /// Returns what stays true once the open order is concluded.
    pub fn for_next_order(self) -> Memory {
        Memory { lane: Lane::News, attempts: 0, counted_on: None, ..self }
    }

    fn woken(self, now: Duration) -> Memory {
        Memory { lane: Lane::News, attempts: 0, woken_at: now, ..self }
    }
}

#[derive(Clone, Copy, Debug)]
enum Entry {
    Waiting { until: Duration, memory: Memory },
    HandedOut { from: Lane, has_news: bool },
}

#[derive(Debug, Default)]
struct Queue {
    waiting: BTreeSet<(Duration, PurseId)>,
    handed_out: usize,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    entries: BTreeMap<PurseId, Entry>,
    lanes: BTreeMap<Lane, Queue>,
    rested: History,
}

impl Schedule {
    fn queue(&mut self, lane: Lane) -> &mut Queue {
        self.lanes.entry(lane).or_default()
    }

    /// Notes that a purse has new work.
    pub fn wake(&mut self, id: PurseId, now: Duration) {
        match self.entries.get_mut(&id) {
            Some(Entry::HandedOut { has_news, .. }) => *has_news = true,
            Some(&mut Entry::Waiting { until, memory }) => {
                self.queue(memory.lane).waiting.remove(&(until, id));
                self.set_due(id, until.min(now), memory.woken(now));
            }
            None => {
                let Confirmed { orders: final_orders, paid } = self.rested.take(id);
                self.set_due(id, now, Memory { final_orders, paid, ..Memory::default() }.woken(now));
            }
        }
    }

    /// Shortens every pause by the time that the date has leapt ahead.
    pub fn hasten(&mut self, leap: Duration) {
        let waiting: Vec<(Duration, PurseId)> =
            self.lanes.values_mut().flat_map(|queue| std::mem::take(&mut queue.waiting)).collect();
        for (until, id) in waiting {
            if let Some(&Entry::Waiting { memory, .. }) = self.entries.get(&id) {
                self.set_due(id, until.saturating_sub(leap), memory);
            }
        }
    }

    fn set_due(&mut self, id: PurseId, until: Duration, memory: Memory) {
        let until = until.max(memory.not_before);
        self.entries.insert(id, Entry::Waiting { until, memory });
        self.queue(memory.lane).waiting.insert((until, id));
    }

    /// Hands out up to `count` purses of a lane whose time has come.
    pub fn take(&mut self, lane: Lane, end: End, now: Duration, count: usize) -> Vec<(PurseId, Memory)> {
        let queue = self.lanes.entry(lane).or_default();
        let waiting = queue.waiting.iter().copied();
        let due: Vec<(Duration, PurseId)> = match end {
            End::Oldest => waiting.take_while(|(until, _)| *until <= now).take(count).collect(),
            End::Newest => waiting.rev().skip_while(|(until, _)| *until > now).take(count).collect(),
        };
        queue.handed_out += due.len();
        let mut taken = Vec::new();
        for (until, id) in due {
            queue.waiting.remove(&(until, id));
            let before = self.entries.insert(id, Entry::HandedOut { from: lane, has_news: false });
            if let Some(Entry::Waiting { memory, .. }) = before {
                taken.push((id, memory));
            }
        }
        taken
    }

    /// Takes a purse back, to be looked at again after `pause`, or only after news.
    pub fn give_back(&mut self, id: PurseId, memory: Memory, now: Duration, pause: Option<Duration>) {
        if let Some(Entry::HandedOut { from, has_news }) = self.entries.remove(&id) {
            self.queue(from).handed_out -= 1;
            if has_news {
                return self.set_due(id, now, memory.woken(now));
            }
        }
        match pause {
            Some(pause) => self.set_due(id, now.saturating_add(pause), memory),
            None => self.rested.keep(id, Confirmed { orders: memory.final_orders, paid: memory.paid }),
        }
    }

    /// Counts the purses of these lanes whose time has come, up to `limit`.
    pub fn due(&self, lanes: &[Lane], now: Duration, limit: usize) -> usize {
        let queues = lanes.iter().filter_map(|lane| self.lanes.get(lane));
        let due = queues.flat_map(|queue| queue.waiting.iter().take_while(move |(until, _)| *until <= now));
        due.take(limit).count()
    }

    pub fn has_due(&self, lanes: &[Lane], now: Duration) -> bool {
        self.due(lanes, now, 1) > 0
    }

    pub fn handed_out(&self, lane: Lane) -> usize {
        self.lanes.get(&lane).map_or(0, |queue| queue.handed_out)
    }

    pub fn has_handed_out(&self) -> bool {
        self.lanes.values().any(|queue| queue.handed_out > 0)
    }

    /// Limits the memory of purses that rest to the share of one of this many shards.
    pub fn share_history(&mut self, shard_count: u32) {
        self.rested.shard_count = shard_count as usize;
    }

    /// Frees the memory of purses that rest.
    pub fn forget_rested(&mut self) {
        self.rested = History::default();
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use ticket::id::{BuildId, UserId};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn purse(user: u64) -> PurseId {
        PurseId::of(BuildId([1; 16]), &UserId(user).into())
    }

    fn news(schedule: &mut Schedule, now: Duration) -> Vec<(PurseId, Memory)> {
        schedule.take(Lane::News, End::Oldest, now, 9)
    }

    #[test]
    fn news_about_a_purse_that_is_handed_out_brings_it_back_once_it_is_returned() {
        let mut schedule = Schedule::default();
        schedule.wake(purse(1), SECOND);
        assert_eq!(news(&mut schedule, SECOND).len(), 1);
        schedule.wake(purse(1), SECOND);
        assert_eq!(news(&mut schedule, SECOND), []);
        schedule.give_back(purse(1), Memory::default(), SECOND, None);
        assert_eq!(news(&mut schedule, SECOND).len(), 1);
        schedule.give_back(purse(1), Memory::default(), SECOND, None);
        assert!(schedule.is_empty());
        assert!(!schedule.has_handed_out());
    }

    #[test]
    fn news_ends_a_pause_and_keeps_what_the_back_end_has_confirmed() {
        let mut schedule = Schedule::default();
        let memory = Memory { lane: Lane::Stuck, attempts: 5, final_orders: 2, ..Memory::default() };
        schedule.give_back(purse(1), memory, SECOND, Some(60 * SECOND));
        assert!(!schedule.has_due(&Lane::REPEATS, 2 * SECOND));
        schedule.wake(purse(1), 2 * SECOND);
        let kept = Memory { final_orders: 2, woken_at: 2 * SECOND, ..Memory::default() };
        assert_eq!(news(&mut schedule, 2 * SECOND), [(purse(1), kept)]);
    }

    #[test]
    fn a_leap_of_the_date_counts_towards_a_pause() {
        let mut schedule = Schedule::default();
        schedule.give_back(purse(1), Memory::default(), SECOND, Some(600 * SECOND));
        schedule.hasten(500 * SECOND);
        assert_eq!(news(&mut schedule, 100 * SECOND), []);
        assert_eq!(news(&mut schedule, 101 * SECOND).len(), 1);
    }
}

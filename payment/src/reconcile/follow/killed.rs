//! Releases the packets that killed processes could not journal (see `reconcile::tail`).
//!
//! ```text
//!   a row has waited 8 s --> the caller says which processes run --> read the others' tails --> judge again
//! ```
//! Invariant: the follower releases a packet without a journal only while all such packets in the build's
//! purses stay within [`explained_max`]. It counts those of earlier runs first, in a whole sweep.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ticket::claims::Owner;
use ticket::id::PacketId;
use ticket::journal::ChunkName;
use ticket::money::Fen;

use super::Follower;
use super::known::Aside;
use super::outcome::FollowError;
use crate::reconcile::journals::Journals;
use crate::reconcile::tail::{LOST_MS_MAX, Tail};
use crate::row::Row;

/// Time after which a row's journal is overdue, and a killed process has been silent for long enough.
pub(super) const OVERDUE_AFTER: Duration = Duration::from_millis(LOST_MS_MAX + 3_000);
/// Minimum time between two attempts. Each reads all claims.
const ATTEMPT_EVERY: Duration = Duration::from_secs(4);
/// Time after which a row that was not explained is tried again.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The ceiling divided by this may be released without a journal.
const CEILING_DIVISOR: u64 = 100;
/// The sum that may be released without a journal in a small event, where a second can be much of a slot.
const SMALL_EVENT_FEN: u64 = if cfg!(test) { 2_500 } else { 200_000 };

/// Returns the largest sum that a follower with this ceiling releases for killed processes. It depends on
/// nothing that a node could forge.
pub fn explained_max(ceiling: Fen) -> Fen {
    let share_fen = ceiling.get() / CEILING_DIVISOR;
    Fen::new(share_fen.max(SMALL_EVENT_FEN)).min(ceiling)
}

/// The follower's knowledge of rows that wait for a journal, and of the processes that may never write it.
#[derive(Default)]
pub(super) struct Killed {
    /// Number of trusted chunks that were read of each journal.
    chunks_read: BTreeMap<Owner, u64>,
    /// Uptimes at which waiting rows cause an attempt.
    waiting: BTreeMap<PacketId, Duration>,
    next_attempt_at: Duration,
    /// The processes that run, from the caller's word until the attempt is over.
    running: Option<BTreeSet<Owner>>,
    /// Empty between attempts.
    tails: BTreeMap<Owner, Tail>,
}

impl Killed {
    pub fn note_chunk(&mut self, name: ChunkName) {
        *self.chunks_read.entry(name.issuer).or_default() += 1;
    }

    pub fn note_waiting(&mut self, packet: PacketId, now: Duration) {
        self.waiting.entry(packet).or_insert(now + OVERDUE_AFTER);
    }

    pub fn explains(&self, owner: Owner, row: &Row) -> bool {
        self.tails.get(&owner).is_some_and(|tail| tail.has(row.file, row.index, row.issued_ms))
    }
}

impl Follower {
    /// Returns true if journals are overdue. The caller should then call [`Follower::set_running`].
    pub fn suspects_a_kill(&self) -> bool {
        let now = self.sources.clock.uptime();
        let may_attempt = self.sweep.has_passed() && self.killed.next_attempt_at <= now;
        may_attempt && self.killed.running.is_none() && self.killed.waiting.values().any(|due| *due <= now)
    }

    /// Tells the follower which processes run. Collect the journals of all nodes between asking them and this
    /// call, and add their chunks before the next round.
    pub fn set_running(&mut self, running: BTreeSet<Owner>) {
        self.killed.running = Some(running);
    }

    /// Judges the waiting rows by the tails of the processes that have ended, if the caller has named them.
    pub(super) async fn explain_waiting(&mut self, now: Duration) -> Result<(), FollowError> {
        self.killed.waiting.retain(|packet, _| self.known.is_aside(*packet, Aside::Unjournalled));
        if !self.sweep.has_passed() {
            return Ok(());
        }
        let Some(running) = self.killed.running.clone() else { return Ok(()) };
        let packets: Vec<PacketId> = self.killed.waiting.keys().copied().collect();
        if !packets.is_empty() {
            let rows = self.read_rows(&packets).await?;
            self.killed.tails = self.read_tails(&running).await?;
            self.examine(rows).await?;
        }
        for due in self.killed.waiting.values_mut().filter(|due| **due <= now) {
            *due = now + RETRY_AFTER;
        }
        self.killed.tails.clear();
        self.killed.running = None;
        self.killed.next_attempt_at = now + ATTEMPT_EVERY;
        Ok(())
    }

    async fn read_tails(&self, running: &BTreeSet<Owner>) -> Result<BTreeMap<Owner, Tail>, FollowError> {
        let mut journals = Journals::open(&self.sources, self.records.manifest()).await?;
        // A chunk that is unread or was ignored may give a waiting packet to another user.
        let is_final = |last: ChunkName| {
            let chunks = u64::from(last.number) + 1;
            !running.contains(&last.issuer) && self.killed.chunks_read.get(&last.issuer) == Some(&chunks)
        };
        Ok(journals.tails(is_final))
    }

    /// Keeps the earliest of these explained rows that fit below [`explained_max`].
    pub(super) fn keep_approved(&self, rows: &mut Vec<Row>) {
        let released = self.known.aside(Aside::Vouched).fen;
        let mut room = explained_max(self.releaser.ceiling()).checked_sub(released);
        rows.sort_by_key(|row| (row.opened_ms, row.packet));
        rows.retain(|row| {
            let rest = room.and_then(|room| room.checked_sub(row.amount));
            room = rest.or(room);
            rest.is_some()
        });
    }
}

//! The state that a node keeps for each user of a build.
//!
//! Each shard keeps a young and an old generation, each with up to half of the shard's capacity. When the
//! young generation is full, it replaces the old one. This evicts users at constant cost and without an LRU
//! list. A shard also buffers its users' journal entries, so a shake takes only one lock.
//!
//! A clean stop saves the last tickets, for users who lost an answer right before it:
//! ```text
//!   magic 8 | build 16 | user 8, wins 4, slot 2, batch 2, ticket 90 | ... | check 16
//! ```
//! Numbers are big-endian. The check is the beginning of BLAKE3 over everything before it.
//!
//! Invariants: memory never exceeds the configured capacity. Evicting a user loosens only this node's limits,
//! never those of settlement. Only one start reads a saved file, because a later start would resend tickets
//! that have been opened since.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::io;
use std::path::Path;

use parking_lot::Mutex;
use ticket::id::{BatchId, BuildId, SlotNo, UserId};
use ticket::journal::Issues;
use ticket::seal::{SEALED_LEN, SealNumber, Sealed};
use world::disk::Disk;
use world::rng::mix;

use crate::participants::Sketch;
use crate::period_wins::PeriodWins;
use crate::sponsor_wins::SponsorWins;
use crate::ticket_history::TicketHistory;

const FILE_NAME: &str = "last-tickets";
const MAGIC: &[u8; 8] = b"HBLAST02";
pub const FORMAT: u8 = MAGIC[7] - b'0';
const CHECK_CONTEXT: &str = "hongbao 2026 last tickets";
const CHECK_LEN: usize = 16;
const ROW_LEN: usize = 16 + SEALED_LEN;

pub const SHARDS: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserState {
    /// Uptime of the node at the last shake, in milliseconds; `None` before the first one.
    pub last_shake_ms: Option<u64>,
    /// Packets issued to the user, by this node or according to the ticket history.
    pub wins: u32,
    /// Part of them in the last slot in which the user shook, and on its day.
    pub periods: PeriodWins,
    /// Boxed: few users have one, and it would make the table three times as large.
    pub pending: Option<Box<PendingTicket>>,
    /// Boxed for the same reason.
    pub exceptions: Option<Box<Exceptions>>,
}

/// The state that only winners under a limit per sponsor have, and users whose open was refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exceptions {
    pub sponsors: SponsorWins,
    /// The last ticket that was refused. A history that names it counts one packet too many.
    refused: Option<SealNumber>,
}

/// A ticket that the node resends until the user opens it or shows that it arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingTicket {
    /// Its bytes, the same each time.
    pub sealed: Sealed,
    pub slot: SlotNo,
    pub batch: BatchId,
}

impl UserState {
    /// Merges the ticket history that the user carries. It names the last ticket that was received.
    pub fn learn(&mut self, history: Option<&TicketHistory>) {
        if let Some(history) = history {
            if self.wins < history.wins {
                // The user has won elsewhere since, and may have opened this one there.
                self.pending = None;
            }
            self.wins = self.wins.max(history.wins);
            self.received(history.last_ticket);
        }
    }

    /// Returns true if a history counts a packet whose open was refused.
    pub fn is_outdated(&self, history: &TicketHistory) -> bool {
        self.exceptions.as_ref().is_some_and(|exceptions| exceptions.refused == Some(history.last_ticket))
    }

    pub fn sponsors_mut(&mut self) -> &mut SponsorWins {
        &mut self.exceptions.get_or_insert_default().sponsors
    }

    /// Stops counting the pending ticket if it is this one, and returns it. Every byte is compared, because an
    /// altered copy is refused too, while the ticket stays valid.
    pub fn take_back(&mut self, ticket: &Sealed) -> Option<PendingTicket> {
        let pending = self.pending.take_if(|pending| pending.sealed == *ticket)?;
        self.wins = self.wins.saturating_sub(1);
        self.periods.take_back(pending.slot);
        self.exceptions.get_or_insert_default().refused = Some(SealNumber::of(ticket));
        Some(*pending)
    }

    pub fn received(&mut self, ticket: SealNumber) {
        self.pending.take_if(|pending| SealNumber::of(&pending.sealed) == ticket);
    }
}

/// A cheaper hash than the standard library's. It is safe because users cannot choose their numbers to cause
/// collisions.
#[derive(Default)]
struct UserHash(u64);

impl Hasher for UserHash {
    fn write_u64(&mut self, user: u64) {
        self.0 = mix(user);
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("users are numbers");
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

type Users = HashMap<u64, UserState, BuildHasherDefault<UserHash>>;

/// Shares no cache line with the next one.
#[derive(Default)]
#[repr(align(128))]
struct Locked(Mutex<Shard>);

#[derive(Default)]
struct Shard {
    young: Users,
    old: Users,
    issued: Issues,
}

pub struct UserStates {
    shards: Vec<Locked>,
    generation_max: usize,
    /// Every user who ever had a state here.
    pub participants: Sketch,
}

impl UserStates {
    /// Remembers at most `capacity` users (at least two per shard).
    pub fn new(capacity: usize) -> UserStates {
        let generation_max = (capacity / SHARDS / 2).max(1);
        UserStates {
            shards: (0..SHARDS).map(|_| Locked::default()).collect(),
            generation_max,
            participants: Sketch::default(),
        }
    }

    /// Calls `change` with a user's state and the shard's pending journal entries, under the shard's lock.
    #[inline]
    pub fn with<R>(&self, user: UserId, change: impl FnOnce(&mut UserState, &mut Issues) -> R) -> R {
        let mut shard = self.shards[shard_of(user)].0.lock();
        let Shard { young, old, issued } = &mut *shard;
        let state = match young.get_mut(&user.0) {
            Some(state) => state,
            None => self.admit(user, young, old),
        };
        change(state, issued)
    }

    /// Puts a user into the young generation.
    #[inline(never)]
    fn admit<'a>(&self, user: UserId, young: &'a mut Users, old: &mut Users) -> &'a mut UserState {
        self.participants.add(user);
        let state = old.remove(&user.0).unwrap_or_default();
        if self.generation_max <= young.len() {
            *old = std::mem::take(young);
        }
        assert!(young.len() < self.generation_max, "a generation beyond its bound");
        young.entry(user.0).or_insert(state)
    }

    /// Moves entries for the journal to a chunk, as long as it has room.
    pub fn collect(&self, chunk: &mut Issues) {
        for shard in &self.shards {
            if !chunk.append(&mut shard.0.lock().issued) {
                return;
            }
        }
    }

    pub fn get(&self, user: UserId) -> Option<UserState> {
        let shard = self.shards[shard_of(user)].0.lock();
        shard.young.get(&user.0).or_else(|| shard.old.get(&user.0)).cloned()
    }

    /// Drops a user's pending ticket if it is this one. Users who are not remembered stay unknown.
    pub fn received(&self, user: UserId, ticket: SealNumber) {
        if self.get(user).is_some() {
            self.with(user, |state, _| state.received(ticket));
        }
    }

    /// Saves the pending tickets of `build` in `dir` for the next start.
    pub fn save(&self, disk: &dyn Disk, dir: &Path, build: BuildId) -> io::Result<()> {
        let users = self.pending();
        if users.is_empty() {
            return Ok(());
        }
        disk.create_dir_all(dir)?;
        disk.publish(&dir.join(FILE_NAME), &encode(build, &users))
    }

    /// Restores the pending tickets of `build` that were saved in `dir`, and deletes the file.
    pub fn restore(&self, disk: &dyn Disk, dir: &Path, build: BuildId) -> io::Result<()> {
        let path = dir.join(FILE_NAME);
        if !disk.exists(&path) {
            return Ok(());
        }
        let bytes = disk.read(&path)?;
        disk.remove(&path)?;
        let (saved_for, users) =
            decode(&bytes).ok_or_else(|| io::Error::other("the file of saved tickets is damaged"))?;
        for (user, saved) in users.into_iter().filter(|_| saved_for == build) {
            self.with(user, |state, _| *state = saved);
        }
        Ok(())
    }

    fn pending(&self) -> Vec<(UserId, UserState)> {
        let mut users = Vec::new();
        for shard in &self.shards {
            let shard = shard.0.lock();
            let pending = shard.young.iter().chain(&shard.old).filter(|(_, state)| state.pending.is_some());
            users.extend(pending.map(|(user, state)| (UserId(*user), state.clone())));
        }
        users.sort_unstable_by_key(|(user, _)| *user);
        users
    }
}

fn encode(build: BuildId, users: &[(UserId, UserState)]) -> Vec<u8> {
    let mut bytes = [&MAGIC[..], &build.0].concat();
    for (user, state) in users {
        let Some(ticket) = &state.pending else { continue };
        bytes.extend_from_slice(&user.0.to_be_bytes());
        bytes.extend_from_slice(&state.wins.to_be_bytes());
        bytes.extend_from_slice(&ticket.slot.0.to_be_bytes());
        bytes.extend_from_slice(&ticket.batch.0.to_be_bytes());
        bytes.extend_from_slice(&ticket.sealed);
    }
    let check = check_of(&bytes);
    bytes.extend_from_slice(&check);
    bytes
}

fn decode(bytes: &[u8]) -> Option<(BuildId, Vec<(UserId, UserState)>)> {
    let (body, check) = bytes.split_last_chunk::<CHECK_LEN>()?;
    if *check != check_of(body) {
        return None;
    }
    let (build, rows) = body.strip_prefix(MAGIC)?.split_first_chunk::<16>()?;
    let users: Option<Vec<_>> = rows.chunks(ROW_LEN).map(decode_row).collect();
    Some((BuildId(*build), users?))
}

fn decode_row(row: &[u8]) -> Option<(UserId, UserState)> {
    let (user, rest) = row.split_first_chunk::<8>()?;
    let (wins, rest) = rest.split_first_chunk::<4>()?;
    let (slot, rest) = rest.split_first_chunk::<2>()?;
    let (batch, sealed) = rest.split_first_chunk::<2>()?;
    let ticket = PendingTicket {
        sealed: sealed.try_into().ok()?,
        slot: SlotNo(u16::from_be_bytes(*slot)),
        batch: BatchId(u16::from_be_bytes(*batch)),
    };
    let state =
        UserState { wins: u32::from_be_bytes(*wins), pending: Some(ticket.into()), ..UserState::default() };
    Some((UserId(u64::from_be_bytes(*user)), state))
}

fn check_of(body: &[u8]) -> [u8; CHECK_LEN] {
    let digest = blake3::Hasher::new_derive_key(CHECK_CONTEXT).update(body).finalize();
    *digest.as_bytes().first_chunk().expect("a digest has 32 bytes")
}

/// Spreads users, who are often numbered in a row, by a multiplicative hash.
fn shard_of(user: UserId) -> usize {
    let hash = user.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    usize::try_from(hash >> 58).expect("six bits fit a usize")
}

#[cfg(test)]
mod tests {
    use world::disk::RealDisk;

    use super::*;

    const BUILD: BuildId = BuildId([0x5a; 16]);

    fn pending(first: u8) -> Box<PendingTicket> {
        let mut sealed = [0xab; SEALED_LEN];
        sealed[17] = first;
        Box::new(PendingTicket { sealed, slot: SlotNo(1), batch: BatchId(9) })
    }

    /// Returns the number of users remembered.
    fn count(users: &UserStates) -> usize {
        let shards = users.shards.iter().map(|shard| shard.0.lock());
        shards.map(|shard| shard.young.len() + shard.old.len()).sum()
    }

    #[test]
    fn a_pending_ticket_is_dropped_once_its_user_has_won_elsewhere() {
        // The history lacks the pending ticket as long as that may not have been received.
        for (wins, left) in [(1, Some(pending(9))), (2, Some(pending(9))), (3, None)] {
            let history = TicketHistory {
                wins,
                periods: PeriodWins::default(),
                last_ticket: SealNumber::of(&pending(8).sealed),
            };
            let mut state = UserState { wins: 2, pending: Some(pending(9)), ..UserState::default() };
            state.learn(Some(&history));
            assert_eq!((state.wins, state.pending), (wins.max(2), left), "{wins} wins");
        }
    }

    #[test]
    fn memory_stays_within_its_bound_and_keeps_the_recent_and_who_keeps_coming() {
        let users = UserStates::new(SHARDS * 20);
        users.with(UserId(1), |state, _| state.wins = 3);
        for user in 1_000..100_000 {
            users.with(UserId(user), |state, _| state.wins = 1);
            assert_eq!(users.with(UserId(user), |state, _| state.wins), 1);
            assert_eq!(users.with(UserId(1), |state, _| state.wins), 3, "after {user}");
        }
        assert!(count(&users) <= SHARDS * 20, "{} remembered", count(&users));
        assert_eq!(users.with(UserId(99_990), |state, _| state.wins), 1);
        assert_eq!(users.with(UserId(1_000), |state, _| state.wins), 0);
    }

    #[test]
    fn last_tickets_are_taken_once_and_a_damaged_file_not_at_all() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join(FILE_NAME);
        let users = UserStates::new(1_000);
        users.with(UserId(8), |state, _| state.wins = 1);
        users.with(UserId(7), |state, _| (state.wins, state.pending) = (3, Some(pending(0xab))));
        users.save(&RealDisk, dir.path(), BUILD).expect("saved");
        let bytes = RealDisk.read(&path).expect("a file");
        let numbers = [0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 3, 0, 1, 0, 9];
        let check = 0x40a8_7215_4ae2_f069_71d0_8efe_38ac_6b42_u128.to_be_bytes();
        let expected = [&b"HBLAST02"[..], &[0x5a; 16], &numbers, &[0xab; SEALED_LEN], &check].concat();
        assert_eq!(bytes, expected, "the layout is frozen");

        for (build, restored) in [(BUILD, users.pending()), (BuildId([0xa5; 16]), Vec::new())] {
            RealDisk.publish(&path, &bytes).expect("saved");
            let again = UserStates::new(1_000);
            again.restore(&RealDisk, dir.path(), build).expect("sound");
            assert_eq!((again.pending(), count(&again)), (restored.clone(), restored.len()));
            assert!(!path.exists(), "a later start would give out tickets that were opened since");
        }
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(decode(&damaged), None, "byte {at}");
            assert_eq!(decode(&bytes[..at]), None, "{at} bytes");
        }
    }
}

//! The node's journal of which user got which record. Reconcile compares the books with it, to detect packets
//! that were credited to anyone else. See `docs/design/tickets.md`.
//!
//! ```text
//!   shakes --> user states --> every 100 ms --> a chunk --> signed, published --> the other zones (crate node)
//! ```
//! A shake appends an entry under the lock that it already holds, and never waits for the disk. A chunk is
//! written when it is half full, or one second after the previous chunk.
//!
//! In a cluster with a backup store it also has the users' names, so that a restore can say whose wins are lost.
//! Other clusters may have programs that read no such chunks.
//!
//! Entries can be lost in two ways. A killed process loses those of its last second. Entries are also
//! dropped, and counted, when the buffers are full because the disk is too slow. While a chunk cannot be written, the
//! node issues nothing.
//!
//! Invariants: an entry is buffered before its ticket is sent. A process keeps one journal per build, and its
//! signing key is never written to disk. A journal begins with an empty chunk, so a missing journal can be
//! distinguished from one that ends early.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ticket::claims::Owner;
use ticket::id::BuildId;
use ticket::journal::{
    CHUNK_ENTRIES_MAX, ChunkName, Issues, JournalEntry, NAMES_BYTES_MAX, publish_chunk, seal_chunk,
};
use ticket::sign::SigningKey;
use ticket::user::{LOGIN_LEN_MAX, UserName};
use tokio::time::Instant;
use world::blocking::off_the_scheduler;
use world::disk::Disk;

use crate::deployed::build_dir;
use crate::user_state::{SHARDS, UserStates};

const COLLECT_EVERY: Duration = Duration::from_millis(100);
/// Time after which a chunk is written even if it is not half full. A crash loses this much.
const WRITE_EVERY: Duration = Duration::from_secs(1);
/// Maximum buffered entries per shard, so that an empty chunk can take those of all shards.
const WAITING_MAX: usize = CHUNK_ENTRIES_MAX / SHARDS;
const _: () = assert!(WAITING_MAX * SHARDS == CHUNK_ENTRIES_MAX);
// A chunk that has no room for one more shard is half full, and so gets written.
const _: () = assert!(WAITING_MAX * (1 + LOGIN_LEN_MAX) <= NAMES_BYTES_MAX / 2);

/// The reason why a chunk could not be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFault {
    DiskFull,
    Other,
}

pub struct Journal {
    build: BuildId,
    issuer: Owner,
    key: SigningKey,
    keeps_names: bool,
    lost: AtomicU64,
    is_failing: AtomicBool,
    is_disk_full: AtomicBool,
    /// Number of the first chunk with entries.
    first: u32,
}

impl Journal {
    /// Begins the journal of a process, whose key is registered already. Waits for the disk.
    pub fn begin(
        build: BuildId,
        issuer: Owner,
        key: SigningKey,
        disk: &dyn Disk,
        data_dir: &Path,
    ) -> Journal {
        let name = ChunkName { issuer, number: 0 };
        let empty = seal_chunk(build, name, &Issues::default(), &key);
        let begun = publish_chunk(disk, &build_dir(data_dir, build), name, &empty);
        let begun = begun.inspect_err(
            |error| tracing::warn!(%name, %error, "cannot write the first chunk of the issue journal"),
        );
        let journal = Journal {
            build,
            issuer,
            key,
            keeps_names: false,
            lost: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
            first: u32::from(begun.is_ok()),
        };
        journal.note(&begun);
        journal
    }

    /// Has it keep each winner's name, if `keeps_names`.
    #[must_use]
    pub fn keeping_names(self, keeps_names: bool) -> Journal {
        Journal { keeps_names, ..self }
    }

    /// Returns the fault of the last write, if it failed.
    #[inline]
    pub fn fault(&self) -> Option<WriteFault> {
        if !self.is_failing.load(Ordering::Relaxed) {
            return None;
        }
        Some(if self.is_disk_full.load(Ordering::Relaxed) { WriteFault::DiskFull } else { WriteFault::Other })
    }

    fn note(&self, written: &io::Result<()>) {
        self.is_disk_full.store(written.as_ref().is_err_and(world::disk::is_full), Ordering::Relaxed);
        self.is_failing.store(written.is_err(), Ordering::Relaxed);
    }

    /// Adds an entry to those of its user's shard, or counts it as lost if too many wait there.
    pub fn add(&self, issued: &mut Issues, entry: JournalEntry, name: Option<&UserName>) {
        if WAITING_MAX <= issued.len() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        } else if self.keeps_names {
            issued.push_with_name(entry, name);
        } else {
            issued.push(entry);
        }
    }
}

/// Writes the journal entries of `users` until no snapshot refers to the journal, so that none can be added.
pub async fn keep(
    (mut journal, users): (Arc<Journal>, Arc<UserStates>),
    (disk, data_dir): (Arc<dyn Disk>, PathBuf),
    count_lost: impl Fn(u64),
) {
    let dir = build_dir(&data_dir, journal.build);
    let mut chunk = Issues::default();
    let mut number = journal.first;
    let mut written_at = Instant::now();
    let mut is_over = false;
    loop {
        if !is_over {
            tokio::time::sleep(COLLECT_EVERY).await;
            // Asked before the entries are taken for the last time.
            is_over = Arc::get_mut(&mut journal).is_some();
        }
        users.collect(&mut chunk);
        let mut lost = journal.lost.swap(0, Ordering::Relaxed);
        let is_due = chunk.is_half_full() || WRITE_EVERY <= written_at.elapsed() || is_over;
        // If the first chunk failed, no entry comes until an empty one has been written.
        let retries_first = journal.fault().is_some() && !is_over;
        if is_due && (!chunk.is_empty() || retries_first) {
            let name = ChunkName { issuer: journal.issuer, number };
            let publish =
                || publish_chunk(&*disk, &dir, name, &seal_chunk(journal.build, name, &chunk, &journal.key));
            let published = off_the_scheduler(publish);
            journal.note(&published);
            match published {
                Ok(()) => {
                    number += 1;
                    chunk.clear();
                }
                Err(error) if is_over => {
                    tracing::error!(%name, %error, "cannot write the last chunk of the issue journal; its entries are lost");
                    lost += chunk.len() as u64;
                    chunk.clear();
                }
                Err(error) => {
                    tracing::warn!(%name, %error, "cannot write a chunk of the issue journal; retrying")
                }
            }
            written_at = Instant::now();
        } else if is_over {
            return;
        }
        if lost > 0 {
            count_lost(lost);
            tracing::error!(
                lost,
                "packets were issued without a journal entry: the disk is full or too slow"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ops::Range;

    use ticket::id::{FileNo, UserId};
    use ticket::journal::{open_chunk, stored_chunks};
    use ticket::user::Login;
    use world::disk::RealDisk;

    use super::*;
    use crate::testkit::{BUILD, node};

    fn entry(index: u32) -> JournalEntry {
        JournalEntry { file: FileNo(1), index, user: UserId(u64::from(index) * 7) }
    }

    fn journal(dir: &Path) -> (Arc<Journal>, Arc<UserStates>) {
        let issuer = Owner { node: node("a1"), boot_epoch: 3 };
        let journal = Journal::begin(BUILD, issuer, SigningKey::from_bytes([7; 32]), &RealDisk, dir);
        (Arc::new(journal), Arc::new(UserStates::new(1)))
    }

    fn add((journal, users): &(Arc<Journal>, Arc<UserStates>), indices: Range<u32>) {
        for entry in indices.map(entry) {
            users.with(entry.user, |_, issued| journal.add(issued, entry, None));
        }
    }

    /// Returns the indices in all chunks of a journal, which must follow one another.
    fn written(dir: &Path) -> BTreeSet<u32> {
        let dir = build_dir(dir, BUILD);
        let mut indices = BTreeSet::new();
        for (number, name) in (0..).zip(stored_chunks(&RealDisk, &dir).expect("listed")) {
            assert_eq!(name.number, number);
            let bytes = RealDisk.read(&name.path_in(&dir)).expect("read");
            let key = SigningKey::from_bytes([7; 32]).verifying_key();
            for found in open_chunk(BUILD, name, &bytes, &key).expect("sound") {
                assert_eq!(found, entry(found.index));
                assert!(indices.insert(found.index), "entry {} was written twice", found.index);
            }
        }
        indices
    }

    #[tokio::test]
    async fn every_entry_is_written_within_a_second_and_the_rest_when_nothing_issues_any_more() {
        let dir = tempfile::tempdir().expect("tempdir");
        let journal = journal(dir.path());
        let begun = stored_chunks(&RealDisk, &build_dir(dir.path(), BUILD)).expect("listed");
        assert_eq!((begun.len(), written(dir.path()).len()), (1, 0), "it is there before the first packet");
        let place = (Arc::new(RealDisk) as Arc<dyn Disk>, dir.path().to_owned());
        let kept = tokio::spawn(keep(journal.clone(), place, |lost| assert_eq!(lost, 0)));
        add(&journal, 0..500);
        crate::testkit::eventually("a chunk is written", || written(dir.path()).len() == 500).await;
        add(&journal, 500..700);
        drop(journal);
        kept.await.expect("it ends by itself");
        assert_eq!(written(dir.path()), (0..700).collect());
    }

    #[test]
    fn the_longest_names_fill_more_chunks_and_stay_with_their_entries() {
        let dir = tempfile::tempdir().expect("tempdir");
        let (journal, users) = journal(dir.path());
        let journal = Arc::into_inner(journal).expect("the only one").keeping_names(true);
        let name = |index: u32| UserName::from_bytes(format!("{index:x>LOGIN_LEN_MAX$}").as_bytes());
        let all = u32::try_from(CHUNK_ENTRIES_MAX / 2).expect("small");
        for entry in (0..all).map(entry) {
            users.with(entry.user, |_, issued| journal.add(issued, entry, name(entry.index).as_ref()));
        }
        let mut indices = BTreeSet::new();
        while indices.len() < all as usize {
            let mut chunk = Issues::default();
            users.collect(&mut chunk);
            assert!(!chunk.is_empty(), "only {} entries were kept", indices.len());
            assert!(chunk.len() * LOGIN_LEN_MAX <= NAMES_BYTES_MAX, "{} names in a chunk", chunk.len());
            for (entry, login) in chunk.with_logins() {
                assert_eq!(login, name(entry.index).map(Login::Name));
                indices.insert(entry.index);
            }
        }
    }

    #[test]
    fn a_shake_never_waits_for_room_and_what_has_none_is_counted() {
        let dir = tempfile::tempdir().expect("tempdir");
        let journal = journal(dir.path());
        let all = 2 * u32::try_from(CHUNK_ENTRIES_MAX).expect("small");
        add(&journal, 0..all);
        let mut chunk = Issues::from(vec![entry(0)]);
        let (journal, users) = journal;
        users.collect(&mut chunk);
        assert!(chunk.len() <= CHUNK_ENTRIES_MAX, "{} entries in a chunk", chunk.len());
        let mut rest = Issues::default();
        users.collect(&mut rest);
        let lost = journal.lost.load(Ordering::Relaxed);
        assert!(0 < lost, "{lost} lost");
        assert!(!rest.is_empty(), "{lost} lost");
        assert_eq!(chunk.len() as u64 - 1 + rest.len() as u64 + lost, u64::from(all));
    }
}

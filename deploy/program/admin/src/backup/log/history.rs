//! Compares a log in the store with the history that this machine knows, and mends the store from this machine's copy.
//!
//! ```text
//!   an entry is missing or altered     it is put back
//!   the store has another history      this machine takes that one, and appends what only its own had
//! ```
//! Invariants: an authentic entry is never overwritten. Only the catalogue's owner mends, and only a store that still
//! has one of the catalogue's entries, so nothing is written to the mount point of a missing share.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use payment::records::{LogError, RecordLog, StoreFault};
use ticket::digest::Digest;
use world::blocking::off_the_scheduler;
use world::mutant::{Mutant, armed};

use super::position::Position;
use super::{ENTRIES, Log, Turn};
use crate::backup::entry::{Content, Entry, Item, Kind};
use crate::backup::vault::{Found, Outcome};

/// An entry that the store lacks, and this machine has.
struct Gap {
    number: u64,
    digest: Digest,
    is_altered: bool,
}

/// The result of a walk from the last known entry towards the first.
#[derive(Default)]
struct Comparison {
    /// The newest first.
    gaps: Vec<Gap>,
    /// The first entry in whose place the store has another.
    fork: Option<u64>,
    /// True if the store has one of the known entries.
    is_recognised: bool,
    /// The damage at which the walk has ended, because this machine lacks that entry too.
    loss: Option<LogError>,
    /// The items of the entries that the store has, if their contents are blobs.
    large_items: Vec<Item>,
}

impl Log {
    fn copies_folder(&self) -> PathBuf {
        self.site.cache.join(ENTRIES).join(&self.name)
    }

    pub(super) fn keep_copy(&self, digest: Digest, bytes: &[u8]) -> Outcome<()> {
        let (disk, folder) = (&*self.site.disk, self.copies_folder());
        let path = folder.join(digest.to_string());
        let write = || disk.create_dir_all(&folder).and_then(|()| disk.write_unsynced(&path, bytes));
        off_the_scheduler(write).map_err(|error| LogError::Unwritable { path, why: error.to_string() })
    }

    fn copy(&self, digest: Digest) -> Option<(Entry, Vec<u8>)> {
        let bytes = self.site.disk.read(&self.copies_folder().join(digest.to_string())).ok()?;
        Some((Entry::decode(&bytes).filter(|entry| entry.digest(&bytes) == digest)?, bytes))
    }

    /// Returns the digests of the entries from this number on; `None` if this machine lacks one of them.
    fn digests_from(&self, first: u64) -> Option<Vec<Digest>> {
        let Position { entries, mut last, .. } = self.position.lock().clone();
        let mut digests = Vec::new();
        for _ in first..entries {
            digests.push(last?);
            last = self.copy(last?)?.0.previous;
        }
        digests.reverse();
        Some(digests)
    }

    /// Deletes this machine's copy.
    pub fn forget(&self) {
        *self.position.lock() = Position::empty();
        for folder in [self.site.cache.join(&self.name), self.copies_folder()] {
            if self.site.disk.exists(&folder)
                && let Err(error) = self.site.disk.remove_dir_all(&folder)
            {
                tracing::warn!("cannot delete {}: {error}", folder.display());
            }
        }
    }

    /// Makes sure that the store has the last known entry, and those that this process has just appended.
    pub(super) fn verify_history<'a>(&'a self, turn: &'a mut Turn) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            let floor = turn.appended_from.unwrap_or(self.entries()).saturating_sub(1);
            if !armed(Mutant::HistoryUnverified) && !self.has_entries_from(floor).await? {
                let comparison = self.compare(floor, Duration::ZERO).await?;
                match comparison.fork {
                    Some(fork) => self.rebase(fork, turn).await?,
                    None => self.put_back(&comparison).await?,
                }
            }
            turn.is_verified = true;
            turn.appended_from = None;
            Ok(())
        })
    }

    async fn has_entries_from(&self, first: u64) -> Outcome<bool> {
        let vault = &self.site.vault;
        let Some(last) = self.entries().checked_sub(1) else { return Ok(true) };
        for number in first..last {
            if !vault.exists(&self.entry_name(number)).await? {
                return Ok(false);
            }
        }
        let Some(bytes) = vault.find(&self.entry_name(last)).await?.whole() else { return Ok(false) };
        let digest = self.decode(last, &bytes)?.digest(&bytes);
        Ok(self.position.lock().last == Some(digest))
    }

    /// Rereads every entry with a pause after each, and mends what it can. Writers need not wait for it.
    pub async fn check(&self, pause: Duration) -> Outcome<()> {
        self.verify().await?;
        let comparison = self.compare(0, pause).await?;
        if comparison.fork.is_some() {
            let mut turn = self.turn.lock().await;
            turn.appended_from = Some(0);
            return self.read_tail(&mut turn, true).await;
        }
        self.put_back(&comparison).await?;
        for item in &comparison.large_items {
            self.mend_content(item).await?;
        }
        Ok(())
    }

    /// Walks back until the store has a known entry at or before `floor`.
    async fn compare(&self, floor: u64, pause: Duration) -> Outcome<Comparison> {
        let vault = &self.site.vault;
        let Position { entries, last: mut expected, .. } = self.position.lock().clone();
        let mut comparison = Comparison::default();
        for number in (0..entries).rev() {
            let Some(digest) = expected else { break };
            let name = self.entry_name(number);
            let found = vault.find(&name).await?;
            tokio::time::sleep(pause).await;
            if let Found::Whole(bytes) = &found
                && let Some(entry) = Entry::decode(bytes).filter(|entry| entry.digest(bytes) == digest)
            {
                if self.copy(digest).is_none() {
                    self.keep_copy(digest, bytes)?;
                }
                comparison.is_recognised = true;
                expected = entry.previous.filter(|_| number > floor);
                let is_large = |item: &Item| matches!(item.content, Content::Blob(_));
                comparison.large_items.extend(entry.items.into_iter().filter(is_large));
                continue;
            }
            let Some((own, _)) = self.copy(digest) else {
                comparison.loss = Some(vault.damage(&name, found.flaw().unwrap_or("is of another history")));
                break;
            };
            expected = own.previous;
            match found {
                Found::Whole(_) => comparison.fork = Some(number),
                found => {
                    comparison.gaps.push(Gap { number, digest, is_altered: matches!(found, Found::Altered) })
                }
            }
        }
        Ok(comparison)
    }

    /// Returns true if this machine is certain that the store is its cluster's.
    async fn may_mend(&self, is_recognised: bool) -> Outcome<bool> {
        let catalogue = self.catalogue.as_deref().unwrap_or(self);
        if self.catalogue.is_some() {
            catalogue.verify().await?;
        } else if !is_recognised {
            return Ok(false);
        }
        Ok(catalogue.owner().is_some_and(|owner| owner == self.site.cluster))
    }

    /// Writes the head again. Reading goes on without one, so a failure is only logged.
    pub(super) fn mend_head(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.may_mend(true).await == Ok(true)
                && !self.is_deleted()
                && let Err(error) = self.write_head(self.entries()).await
            {
                tracing::debug!("{error}");
            }
        })
    }

    async fn put_back(&self, comparison: &Comparison) -> Outcome<()> {
        let vault = &self.site.vault;
        if comparison.gaps.is_empty() && comparison.loss.is_none() {
            return Ok(());
        }
        let may_mend = self.may_mend(comparison.is_recognised).await?;
        if self.is_deleted() {
            self.forget();
            return Ok(());
        }
        for Gap { number, digest, is_altered } in comparison.gaps.iter().rev() {
            let name = self.entry_name(*number);
            let own = self.copy(*digest).filter(|_| may_mend);
            let flaw = if *is_altered { "is altered" } else { "is missing" };
            let (entry, bytes) = own.ok_or_else(|| vault.damage(&name, flaw))?;
            for item in &entry.items {
                self.mend_content(item).await?;
            }
            if *is_altered {
                vault.put(entry.readers(), &name, bytes).await?;
            } else if !vault.create(entry.readers(), &name, bytes.clone()).await?
                && vault.get(&name).await? != bytes
            {
                let message = format!("another command has just written {name}: repeat this one");
                return Err(LogError::store(StoreFault::Contended, message));
            }
            tracing::warn!("{name} in the backup store {flaw}, and was put back from this machine's copy");
        }
        comparison.loss.clone().map_or(Ok(()), Err)
    }

    /// Makes sure that the store has the blob of a large item.
    async fn mend_content(&self, item: &Item) -> Outcome<()> {
        let Content::Blob(blob) = &item.content else { return Ok(()) };
        let vault = &self.site.vault;
        match vault.verify(blob).await {
            Err(error) if error.fault() == Some(StoreFault::Damaged) => {
                let content = self.site.disk.read(&self.folder.join(&item.name)).unwrap_or_default();
                if vault.put_again(blob, &content).await? { Ok(()) } else { Err(error) }
            }
            verified => verified,
        }
    }

    /// Takes the store's history from `fork` on, and appends the files and notes that only this machine's had. A note
    /// that both have changed stays as the store has it. The position changes last, so an interruption loses nothing.
    async fn rebase(&self, fork: u64, turn: &Turn) -> Outcome<()> {
        let damage = || self.site.vault.damage(&self.entry_name(fork), "is of another history");
        let other = Log {
            site: Arc::clone(&self.site),
            catalogue: self.catalogue.clone(),
            name: self.name.clone(),
            folder: self.folder.clone(),
            position: Position::empty().into(),
            turn: Turn { is_draft: true, ..Turn::default() }.into(),
        };
        other.refresh().await?;
        let mut changed = BTreeSet::new();
        for digest in other.digests_from(fork).ok_or_else(damage)? {
            changed.extend(other.copy(digest).ok_or_else(damage)?.0.items.into_iter().map(|item| item.name));
        }
        let is_replaced = other
            .check_owner()
            .is_err_and(|error| self.catalogue.is_none() || error.fault() == Some(StoreFault::TakenOver));
        let orphans = if is_replaced { Vec::new() } else { self.digests_from(fork).ok_or_else(damage)? };
        for digest in orphans {
            let mut items = self.copy(digest).ok_or_else(damage)?.0.items;
            items.retain(|item| item.kind == Kind::File || !changed.contains(&item.name));
            for item in &items {
                self.mend_content(item).await?;
            }
            if !items.is_empty() {
                other.add(items, false).await?;
            }
        }
        tracing::warn!("the backup store has another history from {} on; taking it", self.entry_name(fork));
        *self.position.lock() = other.position.into_inner();
        self.save(turn)
    }
}

//! A numbered log in the store, and this machine's copy of it.
//!
//! ```text
//!   store   log/NAME/000000000000 …    each created only if its number is free
//!           log/NAME/head              the number of entries, written after each
//!           log/main/checkpoint        a position of the catalogue, from which a new machine begins
//!   copy    CACHE/NAME/position        how far it was read, with the notes; the files lie beside it
//!           CACHE/entries/NAME/DIGEST  each entry, from which this machine can mend the store
//! ```
//! A writer has to read every entry before it can take the next number. So it cannot miss that another cluster has
//! taken the log over. Listings, which some services update late, only stand in for a lost head.
//!
//! Invariants: an entry names the digest of the one before it. Nobody appends unless the store has just shown the
//! entry that he has read last.

mod history;
mod position;
mod reading;
mod salvage;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use payment::records::{Change, LogError, RecordLog, StoreFault};
use tokio::time::Instant;
use world::disk::Disk;
use world::mutant::{Mutant, armed};

pub(super) use self::position::FILE as POSITION_FILE;
use self::position::Position;
pub use self::salvage::{Loss, Salvage};
use super::blob::PART_BYTES;
use super::entry::{Content, Entry, Item, Kind};
use super::tree::Base64;
use super::vault::{Outcome, Vault};

/// Time for which an append relies on the last verification. After that it checks that the store is still the same.
const READ_LASTS: Duration = Duration::from_secs(1);
/// Time for which an append is repeated while the store is down.
const PATIENCE: Duration = Duration::from_secs(3);
const AGAIN_AFTER: Duration = Duration::from_millis(300);
/// The beginning of the catalogue's notes that name the builds which are deleted from the store.
pub(super) const DELETED_PREFIX: &str = "deleted/";
/// The folder of a machine's copy that has each log's entries as the store has them.
pub(super) const ENTRIES: &str = "entries";

/// The state that the logs of one store share on this machine.
pub(super) struct Site {
    pub vault: Arc<Vault>,
    pub disk: Arc<dyn Disk>,
    pub cache: PathBuf,
    /// The id of the cluster that this machine works for.
    pub cluster: String,
    /// True once the logs go on in this machine's copy alone.
    pub is_detached: AtomicBool,
    /// The lane to which a treasury writes files; 0 is the build's own log. `None` for a command.
    pub lane: Mutex<Option<u32>>,
    /// `None` while damage is an error.
    pub salvage: Mutex<Option<Salvage>>,
    /// The damage that salvage has passed over.
    pub losses: Mutex<Vec<Loss>>,
}

pub(super) struct Log {
    site: Arc<Site>,
    /// The main log, unless this is it. It decides between two clusters that take the store over at the same time.
    catalogue: Option<Arc<Log>>,
    name: String,
    /// The folder of the files.
    folder: PathBuf,
    position: Mutex<Position>,
    /// Held while the store is read or written.
    turn: tokio::sync::Mutex<Turn>,
}

#[derive(Default)]
struct Turn {
    verified_at: Option<Instant>,
    /// True once this process has found the store to have the last entry that it knew.
    is_verified: bool,
    /// The first entry that this process has appended since then.
    appended_from: Option<u64>,
    /// True if the position is not to be saved, because it may lack entries that the store has or gets back.
    is_draft: bool,
}

impl Log {
    /// Opens this machine's copy. It does not call the store.
    pub fn open(site: &Arc<Site>, name: &str, catalogue: Option<Arc<Log>>) -> Log {
        let folder = site.cache.join(name);
        let position = Position::load(&*site.disk, &folder).into();
        Log {
            site: Arc::clone(site),
            catalogue,
            name: name.to_owned(),
            folder,
            position,
            turn: Default::default(),
        }
    }

    /// Opens the copy of another log, whose files go to this one's folder.
    pub fn open_beside(&self, name: &str) -> Log {
        let apart = Log::open(&self.site, name, self.catalogue.clone());
        if armed(Mutant::LanesUnread) { apart } else { Log { folder: self.folder.clone(), ..apart } }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn entries(&self) -> u64 {
        self.position.lock().entries
    }

    /// Returns the id of the cluster that may append; `None` while the log is empty.
    pub fn owner(&self) -> Option<String> {
        self.position.lock().owners.last().cloned()
    }

    /// Returns the ids of the clusters that have owned the log, in their order.
    pub fn owners(&self) -> Vec<String> {
        self.position.lock().owners.clone()
    }

    /// Returns true if the catalogue says that this log's build is deleted from the store.
    fn is_deleted(&self) -> bool {
        let build = self.name.split('.').next().unwrap_or_default();
        let name = format!("{DELETED_PREFIX}{build}");
        self.catalogue.as_ref().is_some_and(|catalogue| catalogue.position.lock().notes.contains_key(&name))
    }

    fn entry_name(&self, number: u64) -> String {
        format!("log/{}/{number:012}", self.name)
    }

    fn head_name(&self) -> String {
        format!("log/{}/head", self.name)
    }

    fn is_detached(&self) -> bool {
        self.site.is_detached.load(Ordering::SeqCst)
    }

    /// Returns true if this cluster owned the log at a time when `other` had not owned it yet.
    fn was_owned_before(&self, other: &str) -> bool {
        let position = self.position.lock();
        position.owners.iter().take_while(|owner| *owner != other).any(|owner| *owner == self.site.cluster)
    }

    /// Fails unless this cluster may append, as far as the log was read.
    pub fn check_owner(&self) -> Outcome<()> {
        let Site { cluster, vault, .. } = &*self.site;
        let Some(owner) = self.owner().filter(|owner| owner != cluster) else { return Ok(()) };
        let url = &vault.url;
        if [self].into_iter().chain(self.catalogue.as_deref()).any(|log| log.was_owned_before(&owner)) {
            let message = format!(
                "cluster {owner} was restored from the backup store {url} and has taken it over, so cluster \
                 {cluster} moves no more money: stop its nodes, and use the restored cluster's cluster.toml"
            );
            return Err(LogError::store(StoreFault::TakenOver, message));
        }
        let message = format!(
            "the backup store {url} belongs to cluster {owner}, not to {cluster}. If this cluster was restored and \
             that one is gone for good, `hongbao backup init` takes it over"
        );
        Err(LogError::store(StoreFault::NotOwned, message))
    }

    /// Makes this cluster the owner. A cluster that was replaced cannot become it again.
    pub async fn take_over(&self) -> Outcome<()> {
        self.refresh().await?;
        match self.check_owner() {
            Err(error) if error.fault() == Some(StoreFault::NotOwned) => self.add(Vec::new(), true).await,
            Ok(()) if self.entries() == 0 => self.add(Vec::new(), false).await,
            checked => checked,
        }
    }

    /// Appends one entry. It waits a little for a store that is down.
    async fn add(&self, items: Vec<Item>, takes_over: bool) -> Outcome<()> {
        let seen = self.notes_of(&items);
        let mut turn = self.turn.lock().await;
        let give_up_at = Instant::now() + PATIENCE;
        loop {
            match self.try_add(&items, &seen, takes_over, &mut turn).await {
                Ok(true) => return Ok(()),
                Ok(false) => turn.verified_at = None,
                Err(error) if error.fault() == Some(StoreFault::Down) && armed(Mutant::StoreDownIgnored) => {
                    return Ok(());
                }
                // The entry may be there. A second one with the same items changes nothing.
                Err(error) if error.fault() == Some(StoreFault::Down) && Instant::now() < give_up_at => {
                    turn.verified_at = None;
                    tokio::time::sleep(AGAIN_AFTER).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns false if another writer has taken the number. `seen` has the items' notes as the caller knew them.
    async fn try_add(
        &self,
        items: &[Item],
        seen: &[Option<Base64>],
        takes_over: bool,
        turn: &mut Turn,
    ) -> Outcome<bool> {
        if turn.verified_at.is_none_or(|at| at.elapsed() > READ_LASTS) {
            self.read_tail(turn, true).await?;
        }
        if self.is_deleted() {
            return Err(LogError::store(StoreFault::Denied, format!("build {} is deleted", self.name)));
        }
        self.check_uncontended(items, seen)?;
        let takes_over = match self.check_owner() {
            Err(error) if error.fault() == Some(StoreFault::NotOwned) => {
                if !takes_over && !self.is_inherited().await? {
                    return Err(error);
                }
                true
            }
            Ok(()) if takes_over => return Ok(true),
            checked => checked.map(|()| false)?,
        };
        let number = self.entries();
        let previous = self.position.lock().last;
        let entry = Entry::new(previous, &self.site.cluster, takes_over, items.to_vec());
        let bytes = entry.encode();
        if !self.is_detached() {
            assert_ne!(
                *self.site.salvage.lock(),
                Some(Salvage::InMemory),
                "this process only reads the store"
            );
            if number == 0 {
                self.write_head(0).await?;
            }
            if !self.site.vault.create(entry.readers(), &self.entry_name(number), bytes.clone()).await? {
                turn.verified_at = None;
                return Ok(armed(Mutant::LogEntryOverwritten));
            }
        }
        turn.appended_from.get_or_insert(number);
        self.apply(&bytes).await?;
        self.save(turn)?;
        if !self.is_detached() {
            self.write_head(number + 1).await?;
        }
        Ok(true)
    }

    /// Returns true if this cluster owns the catalogue. A restore leaves the logs of settled events to their next writer.
    async fn is_inherited(&self) -> Outcome<bool> {
        let Some(catalogue) = &self.catalogue else { return Ok(false) };
        // After this log was read: a later restore takes the catalogue first.
        catalogue.refresh().await?;
        catalogue.check_owner().map(|()| true)
    }

    fn notes_of(&self, items: &[Item]) -> Vec<Option<Base64>> {
        let position = self.position.lock();
        items.iter().map(|item| position.notes.get(&item.name).cloned()).collect()
    }

    /// Refuses to replace a note that another writer has just given another value.
    fn check_uncontended(&self, items: &[Item], seen: &[Option<Base64>]) -> Outcome<()> {
        for ((item, seen), current) in items.iter().zip(seen).zip(self.notes_of(items)) {
            let is_same = match (item.kind, &item.content, &current) {
                _ if current == *seen => true,
                (Kind::Note, Content::Inline(ours), Some(theirs)) => *ours == theirs.0,
                (Kind::Removal, _, None) => true,
                _ => false,
            };
            if !is_same {
                let message = format!("another command has just changed {}: repeat this one", item.name);
                return Err(LogError::store(StoreFault::Contended, message));
            }
        }
        Ok(())
    }

    async fn item_of(&self, change: Change) -> Outcome<Item> {
        let (name, kind, bytes) = match change {
            Change::File { name, bytes } => (name, Kind::File, bytes),
            Change::Note { name, bytes } => (name, Kind::Note, bytes),
            Change::RemoveNote { name } => (name, Kind::Removal, Vec::new()),
        };
        if bytes.len() <= PART_BYTES || self.is_detached() {
            return Ok(Item { name, kind, content: Content::Inline(bytes) });
        }
        let blob = self.site.vault.put_bytes(&self.name, &bytes).await?;
        Ok(Item { name, kind, content: Content::Blob(blob) })
    }
}

#[async_trait]
impl RecordLog for Log {
    fn notes(&self, prefix: &str) -> Vec<(String, Vec<u8>)> {
        let position = self.position.lock();
        let found =
            position.notes.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix));
        found.map(|(name, note)| (name.clone(), note.0.clone())).collect()
    }

    async fn refresh(&self) -> Outcome<()> {
        let mut turn = self.turn.lock().await;
        self.read_tail(&mut turn, false).await
    }

    async fn append(&self, changes: Vec<Change>) -> Outcome<()> {
        let mut items = Vec::new();
        let mut bytes = 0;
        for change in changes {
            if bytes > PART_BYTES {
                self.add(std::mem::take(&mut items), false).await?;
                bytes = 0;
            }
            let item = self.item_of(change).await?;
            if let Content::Inline(inline) = &item.content {
                bytes += inline.len() + item.name.len();
            }
            items.push(item);
        }
        self.add(items, false).await
    }
}

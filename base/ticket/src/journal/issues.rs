//! The content of a chunk: its entries and, if the journal keeps them, their users' names.
//!
//! The names lie in one buffer, as a chunk stores them, so that a shake allocates nothing.
//!
//! Invariant: a chunk has a name for each entry, or none at all.

use crate::id::{FileNo, UserId};
use crate::user::{Login, UserName};

/// Maximum entries in one chunk. They take one megabyte.
pub const CHUNK_ENTRIES_MAX: usize = 1 << 16;
/// Maximum size of the names in one chunk. It suffices for a full chunk of WeChat's openids.
pub const NAMES_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    pub file: FileNo,
    pub index: u32,
    pub user: UserId,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Issues {
    pub(super) entries: Vec<JournalEntry>,
    pub(super) names: Vec<u8>,
}

impl From<Vec<JournalEntry>> for Issues {
    fn from(entries: Vec<JournalEntry>) -> Issues {
        Issues { entries, names: Vec::new() }
    }
}

impl Issues {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns true if the entries or the names fill half of a chunk.
    pub fn is_half_full(&self) -> bool {
        CHUNK_ENTRIES_MAX / 2 <= self.entries.len() || NAMES_BYTES_MAX / 2 <= self.names.len()
    }

    /// Adds an entry to a journal that keeps no names.
    #[inline]
    pub fn push(&mut self, entry: JournalEntry) {
        self.entries.push(entry);
    }

    /// Adds an entry to a journal that keeps names. A user whose id is a number has none.
    #[inline]
    pub fn push_with_name(&mut self, entry: JournalEntry, name: Option<&UserName>) {
        let name = name.map_or(&[][..], UserName::as_bytes);
        self.entries.push(entry);
        self.names.push(u8::try_from(name.len()).expect("a name has at most 128 bytes"));
        self.names.extend_from_slice(name);
    }

    /// Moves all of `other` here. Returns false, and moves nothing, if a chunk could not hold both.
    pub fn append(&mut self, other: &mut Issues) -> bool {
        let has_room = self.entries.len() + other.entries.len() <= CHUNK_ENTRIES_MAX
            && self.names.len() + other.names.len() <= NAMES_BYTES_MAX;
        if has_room {
            self.entries.append(&mut other.entries);
            self.names.append(&mut other.names);
        }
        has_room
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.names.clear();
    }

    /// Returns each entry with its user's id; `None` if the journal keeps no names.
    pub fn with_logins(&self) -> impl Iterator<Item = (JournalEntry, Option<Login>)> {
        let mut names = &self.names[..];
        self.entries.iter().map(move |entry| (*entry, take_login(&mut names, entry.user)))
    }

    /// Returns true if a chunk can hold these entries and names.
    pub(super) fn is_chunk(&self) -> bool {
        if CHUNK_ENTRIES_MAX < self.entries.len() || NAMES_BYTES_MAX < self.names.len() {
            return false;
        }
        let mut names = &self.names[..];
        if names.is_empty() {
            return true;
        }
        let has_all = self.entries.iter().all(|entry| take_login(&mut names, entry.user).is_some());
        has_all && names.is_empty()
    }
}

/// Reads the first of `names`, and returns the id of the user whose name it is.
fn take_login(names: &mut &[u8], user: UserId) -> Option<Login> {
    let len = names.split_off_first()?;
    match names.split_off(..usize::from(*len))? {
        [] => Some(Login::Number(user)),
        name => UserName::from_bytes(name).map(Login::Name),
    }
}

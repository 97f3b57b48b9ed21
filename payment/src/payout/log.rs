//! The payout log: the build directory's own record of releases, exports, imports, lapses and holds.
//! A restored cluster catches up from it.
//!
//! ```text
//!   file      payouts/<fen released before>-<BLAKE3 of the content>.hbp
//!   content   format 1 | kind 1 | body
//!   1 release   released before 8 | ceiling 8 | (purse | count 2 | (packet 12 | row)...)...
//!   2 purses    purse...
//!   3 refund    nothing
//!   4 reviews   review | login...        format 2
//!   5 lasting   review | login...        format 3; holds that also apply to other events
//! ```
//! Each purse, row and login follows its length, of 4 bytes. Files never change and are named by their content, so
//! the logs of two directories merge by copying.
//!
//! Invariant: a release is on this disk before it is in the books, and an order before it is in a bank's file.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut};
use ticket::digest::Digest;
use ticket::id::PacketId;
use ticket::money::Fen;
use ticket::user::Login;
use world::blocking::off_the_scheduler;
use world::disk::Disk;

use super::purse::hold::Review;
use super::purse::{Purse, Release};
use crate::row::Row;

pub const FORMAT: u8 = 3;
const REVIEWS_FORMAT: u8 = 2;
const FIRST_FORMAT: u8 = 1;
const FOLDER: &str = "payouts";
const SUFFIX: &str = ".hbp";

const RELEASE: u8 = 1;
const PURSES: u8 = 2;
const REFUND: u8 = 3;
const REVIEWS: u8 = 4;
const LASTING: u8 = 5;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    #[error("cannot write {}: {why}; the build directory must be writable and have free space", .path.display())]
    Unwritable { path: PathBuf, why: String },
    #[error("cannot read {}: {why}; copy it back from a backup of the build directory", .path.display())]
    Unreadable { path: PathBuf, why: String },
}

/// A signed purse, and the rows that were new to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Addition {
    pub release: Release,
    pub rows: Vec<Row>,
}

/// The content of one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    Release {
        /// The build's total in the books at that moment. It reveals the releases of other directories.
        before: Fen,
        ceiling: Fen,
        additions: Vec<Addition>,
    },
    /// Purses as a treasurer's step left them.
    Purses(Vec<Purse>),
    /// The event has ended, and its refund begins.
    Refund,
    /// These users were held, or their holds were lifted.
    Reviews(Reviews),
}

/// One decision about some users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reviews {
    pub review: Review,
    pub users: Vec<Login>,
    /// True for a hold that lasts across events.
    pub is_lasting: bool,
}

#[derive(Clone)]
pub struct PayoutLog {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
}

impl PayoutLog {
    pub fn new(disk: Arc<dyn Disk>, build_dir: &Path) -> PayoutLog {
        PayoutLog { disk, folder: build_dir.join(FOLDER) }
    }

    /// Records the orders and the lapsed money of purses that were read from the books.
    pub fn keep_purses(&self, purses: &[Purse]) -> Result<(), LogError> {
        if purses.is_empty() {
            return Ok(());
        }
        self.keep(&Entry::Purses(purses.to_vec()))
    }

    pub fn keep_refund(&self) -> Result<(), LogError> {
        self.keep(&Entry::Refund)
    }

    /// Records a review that the books have stored for these users.
    pub fn keep_reviews(&self, reviews: Reviews) -> Result<(), LogError> {
        self.keep(&Entry::Reviews(reviews))
    }

    /// Returns the recorded reviews with their users, in no particular order. It reads one file at a time.
    pub fn reviews(&self) -> Result<impl Iterator<Item = Result<Reviews, LogError>>, LogError> {
        Ok(self.names()?.into_iter().filter_map(move |name| match self.read(&name) {
            Ok(Entry::Reviews(reviews)) => Some(Ok(reviews)),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        }))
    }

    pub(crate) fn keep(&self, entry: &Entry) -> Result<(), LogError> {
        let before = match entry {
            Entry::Release { before, .. } => before.get(),
            Entry::Purses(_) | Entry::Refund | Entry::Reviews(..) => 0,
        };
        let bytes = entry.encode();
        self.publish(&format!("{before:020}-{}{SUFFIX}", Digest::of(&bytes)), &bytes)
    }

    /// Copies the files of another directory's log that this one lacks.
    pub fn merge(&self, other: &PayoutLog) -> Result<(), LogError> {
        for name in other.names()? {
            if !self.disk.exists(&self.folder.join(&name)) {
                self.publish(&name, &other.verified(&name)?)?;
            }
        }
        Ok(())
    }

    /// Returns the names of all files. Releases are in the order in which they were made.
    pub(crate) fn names(&self) -> Result<Vec<String>, LogError> {
        if !self.disk.exists(&self.folder) {
            return Ok(Vec::new());
        }
        let mut names = self.disk.list(&self.folder).map_err(|error| self.unreadable("", error))?;
        names.retain(|name| name.ends_with(SUFFIX));
        Ok(names)
    }

    pub(crate) fn read(&self, name: &str) -> Result<Entry, LogError> {
        let entry = Entry::decode(&self.verified(name)?);
        entry.ok_or_else(|| self.unreadable(name, "this version of hongbao does not know its format"))
    }

    fn verified(&self, name: &str) -> Result<Vec<u8>, LogError> {
        let bytes = self.disk.read(&self.folder.join(name)).map_err(|error| self.unreadable(name, error))?;
        if !name.ends_with(&format!("-{}{SUFFIX}", Digest::of(&bytes))) {
            return Err(self.unreadable(name, "it is damaged"));
        }
        Ok(bytes)
    }

    pub(crate) fn unreadable(&self, name: &str, why: impl fmt::Display) -> LogError {
        LogError::Unreadable { path: self.folder.join(name), why: why.to_string() }
    }

    fn publish(&self, name: &str, bytes: &[u8]) -> Result<(), LogError> {
        let path = self.folder.join(name);
        let attempt =
            || self.disk.create_dir_all(&self.folder).and_then(|()| self.disk.publish(&path, bytes));
        // The first attempt fails if another command writes the same entry at the same moment.
        let published = off_the_scheduler(|| attempt().or_else(|_| attempt()));
        published.map_err(|error| LogError::Unwritable { path, why: error.to_string() })
    }
}

impl Entry {
    fn encode(&self) -> Vec<u8> {
        let format = match self {
            Entry::Reviews(Reviews { is_lasting: true, .. }) => FORMAT,
            Entry::Reviews(_) => REVIEWS_FORMAT,
            _ => FIRST_FORMAT,
        };
        let mut bytes = vec![format];
        match self {
            Entry::Release { before, ceiling, additions } => {
                bytes.put_u8(RELEASE);
                bytes.put_u64(before.get());
                bytes.put_u64(ceiling.get());
                additions.iter().for_each(|addition| addition.write(&mut bytes));
            }
            Entry::Purses(purses) => {
                bytes.put_u8(PURSES);
                purses.iter().for_each(|purse| put_part(&mut bytes, &purse.encode()));
            }
            Entry::Refund => bytes.put_u8(REFUND),
            Entry::Reviews(Reviews { review, users, is_lasting }) => {
                bytes.put_u8(if *is_lasting { LASTING } else { REVIEWS });
                review.write(&mut bytes);
                users.iter().for_each(|user| put_part(&mut bytes, user.to_string().as_bytes()));
            }
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Entry> {
        let lasting = bytes.strip_prefix(&[FORMAT, LASTING]);
        if let Some(mut bytes) = lasting.or(bytes.strip_prefix(&[REVIEWS_FORMAT, REVIEWS])) {
            let review = Review::read(&mut bytes)?;
            let users = read_all(bytes, read_login)?;
            return Some(Entry::Reviews(Reviews { review, users, is_lasting: lasting.is_some() }));
        }
        let mut bytes = bytes.strip_prefix(&[FIRST_FORMAT])?;
        match bytes.try_get_u8().ok()? {
            RELEASE => {
                let before = Fen::new(bytes.try_get_u64().ok()?);
                let ceiling = Fen::new(bytes.try_get_u64().ok()?);
                Some(Entry::Release { before, ceiling, additions: read_all(bytes, Addition::read)? })
            }
            PURSES => read_all(bytes, read_purse).map(Entry::Purses),
            REFUND => bytes.is_empty().then_some(Entry::Refund),
            _ => None,
        }
    }
}

impl Addition {
    fn write(&self, bytes: &mut Vec<u8>) {
        put_part(bytes, &Purse::new(self.release.clone()).encode());
        bytes.put_u16(u16::try_from(self.rows.len()).expect("a purse has at most CREDITS_MAX packets"));
        for row in &self.rows {
            bytes.put_slice(&row.packet.to_bytes());
            put_part(bytes, &row.encode());
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Addition> {
        let release = read_purse(bytes)?.release;
        let count = bytes.try_get_u16().ok()?;
        let rows = (0..count).map(|_| read_row(bytes)).collect::<Option<Vec<Row>>>()?;
        Some(Addition { release, rows })
    }
}

fn read_all<T>(mut bytes: &[u8], read: fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        all.push(read(&mut bytes)?);
    }
    Some(all)
}

fn read_purse(bytes: &mut &[u8]) -> Option<Purse> {
    Purse::decode(get_part(bytes)?)
}

fn read_login(bytes: &mut &[u8]) -> Option<Login> {
    str::from_utf8(get_part(bytes)?).ok()?.parse().ok()
}

fn read_row(bytes: &mut &[u8]) -> Option<Row> {
    let (packet, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Row::decode(PacketId::from_bytes(*packet), get_part(bytes)?).ok()
}

fn put_part(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.put_u32(u32::try_from(part.len()).expect("purses and rows are bounded"));
    bytes.put_slice(part);
}

fn get_part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = bytes.try_get_u32().ok()?;
    let (part, rest) = bytes.split_at_checked(len as usize)?;
    *bytes = rest;
    Some(part)
}

#[cfg(test)]
mod tests {
    use ticket::sign::SigningKey;
    use world::disk::RealDisk;

    use super::*;
    use crate::payout::purse::Credit;
    use crate::payout::testing::{held_at, login};
    use crate::row::RowState;
    use crate::testing::build::TestBuild;

    #[test]
    fn the_bytes_of_entries_are_frozen() {
        let test = TestBuild::new();
        let row = Row::of(&test.opening(1, 1), RowState::Credited);
        let credits = vec![Credit { packet: row.packet, slot: row.slot, amount: row.amount }];
        let release = Release::sign(test.build, row.login(), credits, &SigningKey::from_bytes([9; 32]));
        let purse = Purse::new(release.clone());
        let sized_purse = [&[0, 0, 0, 123][..], &purse.encode()].concat();
        let head = [1, 1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 1, 0];
        let of_release =
            [&head[..], &sized_purse, &[0, 1], &row.packet.to_bytes(), &[0, 0, 0, 49], &row.encode()]
                .concat();
        let additions = vec![Addition { release, rows: vec![row] }];
        for (entry, bytes) in [
            (Entry::Release { before: Fen::new(7), ceiling: Fen::new(256), additions }, of_release),
            (Entry::Purses(vec![purse]), [&[1, 2][..], &sized_purse].concat()),
            (Entry::Refund, vec![1, 3]),
            (
                Entry::Reviews(Reviews { review: held_at(5), users: vec![login(7)], is_lasting: false }),
                b"\x02\x04\x01\0\0\0\0\0\0\0\x05\0\x03bot\0\0\0\x017".to_vec(),
            ),
            (
                Entry::Reviews(Reviews { review: held_at(5), users: vec![login(7)], is_lasting: true }),
                b"\x03\x05\x01\0\0\0\0\0\0\0\x05\0\x03bot\0\0\0\x017".to_vec(),
            ),
        ] {
            assert_eq!(entry.encode(), bytes);
            assert_eq!(Entry::decode(&bytes), Some(entry));
            assert_eq!(Entry::decode(&bytes[..bytes.len() - 1]), None);
        }
    }

    #[test]
    fn a_damaged_file_is_named_and_not_merged() {
        let home = tempfile::tempdir().expect("a directory");
        let [own, other] =
            ["own", "other"].map(|dir| PayoutLog::new(Arc::new(RealDisk), &home.path().join(dir)));
        other.keep_refund().expect("written");
        let name = other.names().expect("listed").remove(0);
        std::fs::write(other.folder.join(&name), [FORMAT, PURSES]).expect("altered");
        let error = own.merge(&other).expect_err("damaged").to_string();
        assert!(error.contains(&name), "{error}");
        assert_eq!(own.names(), Ok(Vec::new()));
    }
}

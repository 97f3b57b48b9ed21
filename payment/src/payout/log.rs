//! The payout log: a build's record of releases, exports, imports, lapses and holds, outside the cluster.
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
//!   6 carried   review | login...        format 4; decisions that also apply to later events
//! ```
//! Each purse, row and login follows its length, of 4 bytes. Files never change and are named by their content, so
//! two logs merge by copying.
//!
//! Invariant: a release is in the log before it is in the books, and an order before it is in a bank's file.

mod opens;
mod sweeps;

use std::fmt;

use bytes::{Buf, BufMut};
use ticket::digest::Digest;
use ticket::id::PacketId;
use ticket::money::Fen;
use ticket::user::Login;

pub use self::opens::{FORMAT as OPENS_FORMAT, OpenLog};
pub use self::sweeps::{FORMAT as SWEEPS_FORMAT, SweptReviews};
use super::purse::hold::Review;
use super::purse::{Purse, Release};
pub use crate::records::LogError;
use crate::records::{Change, RecordFolder};
use crate::row::Row;

pub const FORMAT: u8 = 4;
const LASTING_FORMAT: u8 = 3;
const REVIEWS_FORMAT: u8 = 2;
const FIRST_FORMAT: u8 = 1;
pub const FOLDER: &str = "payouts";
const SUFFIX: &str = ".hbp";
/// The suffixes of all files in the folder that are named by their content.
const SUFFIXES: [&str; 3] = [SUFFIX, opens::SUFFIX, sweeps::SUFFIX];

const FILES_PER_WRITE: usize = 64;

const RELEASE: u8 = 1;
const PURSES: u8 = 2;
const REFUND: u8 = 3;
const REVIEWS: u8 = 4;
const LASTING: u8 = 5;
const CARRIED: u8 = 6;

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
        /// The build's total in the books at that moment, which reveals the releases of other directories. It is 0
        /// if followers divide the winners.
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
    pub reach: Reach,
}

/// The events to which a hold applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    ThisEvent,
    /// This event and all later ones.
    Onward,
    /// Earlier events too. Only a treasurer lifts it.
    Lasting,
}

impl Reach {
    const ALL: [Reach; 3] = [Reach::ThisEvent, Reach::Onward, Reach::Lasting];

    /// Returns the format and the kind of its files.
    fn head(self) -> [u8; 2] {
        match self {
            Reach::ThisEvent => [REVIEWS_FORMAT, REVIEWS],
            Reach::Onward => [FORMAT, CARRIED],
            Reach::Lasting => [LASTING_FORMAT, LASTING],
        }
    }
}

#[derive(Clone)]
pub struct PayoutLog {
    records: RecordFolder,
}

/// Returns true for the name of a file of the log.
pub fn is_log_file(name: &str) -> bool {
    SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// Names a file by its content.
fn file_name(order: u64, suffix: &str, bytes: &[u8]) -> String {
    format!("{FOLDER}/{order:020}-{}{suffix}", Digest::of(bytes))
}

impl PayoutLog {
    pub fn of(records: RecordFolder) -> PayoutLog {
        PayoutLog { records }
    }

    /// Records the orders and the lapsed money of purses that were read from the books.
    pub async fn keep_purses(&self, purses: &[Purse]) -> Result<(), LogError> {
        if purses.is_empty() {
            return Ok(());
        }
        self.keep(&Entry::Purses(purses.to_vec())).await
    }

    pub async fn keep_refund(&self) -> Result<(), LogError> {
        self.keep(&Entry::Refund).await
    }

    /// Records a review that the books have stored for these users.
    pub async fn keep_reviews(&self, reviews: Reviews) -> Result<(), LogError> {
        self.keep(&Entry::Reviews(reviews)).await
    }

    /// Returns the recorded reviews with their users, in no particular order. It reads one file at a time.
    pub fn reviews(&self) -> Result<impl Iterator<Item = Result<Reviews, LogError>>, LogError> {
        let names = self.names()?.into_iter();
        Ok(names.filter_map(move |name| self.decoded(&name, Entry::decode_reviews).transpose()))
    }

    pub(crate) async fn keep(&self, entry: &Entry) -> Result<(), LogError> {
        let released = match entry {
            Entry::Release { before, .. } => *before,
            Entry::Purses(_) | Entry::Refund | Entry::Reviews(..) => Fen::ZERO,
        };
        self.keep_at(released, entry).await
    }

    /// Records an entry behind those that were made while less was `released`.
    pub(crate) async fn keep_at(&self, released: Fen, entry: &Entry) -> Result<(), LogError> {
        let before = released.get();
        let bytes = entry.encode();
        // Also if this machine has the file: a failed attempt may have left the entry uncounted, so that its loss would
        // go unnoticed.
        self.records.write(vec![Change::File { name: file_name(before, SUFFIX, &bytes), bytes }]).await
    }

    /// Returns the write of a file; `None` if the log has it.
    fn new_file(&self, order: u64, suffix: &str, bytes: Vec<u8>) -> Option<Change> {
        let name = file_name(order, suffix, &bytes);
        let is_kept = self.records.read_file(&name).is_ok_and(|kept| kept == bytes);
        (!is_kept).then_some(Change::File { name, bytes })
    }

    /// Copies the files of another log that this one lacks.
    pub async fn merge(&self, other: &PayoutLog) -> Result<(), LogError> {
        let mut names = other.records.list(FOLDER)?;
        names.retain(|name| is_log_file(name) && !self.records.has_file(&format!("{FOLDER}/{name}")));
        for some in names.chunks(FILES_PER_WRITE) {
            let mut files = Vec::new();
            for name in some {
                files.push(Change::File { name: format!("{FOLDER}/{name}"), bytes: other.verified(name)? });
            }
            self.records.write(files).await?;
        }
        Ok(())
    }

    /// Returns the names of all entries. Releases are in the order in which they were made.
    pub(crate) fn names(&self) -> Result<Vec<String>, LogError> {
        self.names_with(SUFFIX)
    }

    fn names_with(&self, suffix: &str) -> Result<Vec<String>, LogError> {
        let mut names = self.records.list(FOLDER)?;
        names.retain(|name| name.ends_with(suffix));
        Ok(names)
    }

    pub(crate) fn read(&self, name: &str) -> Result<Entry, LogError> {
        self.decoded(name, Entry::decode)
    }

    fn decoded<T>(&self, name: &str, decode: fn(&[u8]) -> Option<T>) -> Result<T, LogError> {
        let content = decode(&self.verified(name)?);
        content.ok_or_else(|| self.unreadable(name, "this version of hongbao does not know its format"))
    }

    fn verified(&self, name: &str) -> Result<Vec<u8>, LogError> {
        let bytes = self.records.read_file(&format!("{FOLDER}/{name}"))?;
        let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
        if !stem.ends_with(&format!("-{}", Digest::of(&bytes))) {
            return Err(self.unreadable(name, "it is damaged"));
        }
        Ok(bytes)
    }

    pub(crate) fn unreadable(&self, name: &str, why: impl fmt::Display) -> LogError {
        LogError::Unreadable { path: self.records.path().join(FOLDER).join(name), why: why.to_string() }
    }
}

impl Entry {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FIRST_FORMAT];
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
            Entry::Reviews(Reviews { review, users, reach }) => {
                bytes = reach.head().to_vec();
                review.write(&mut bytes);
                users.iter().for_each(|user| put_part(&mut bytes, user.to_string().as_bytes()));
            }
        }
        bytes
    }

    /// Decodes a file that may have reviews. It skips releases, which are nearly all of a log.
    fn decode_reviews(bytes: &[u8]) -> Option<Option<Reviews>> {
        if bytes.starts_with(&[FIRST_FORMAT, RELEASE]) {
            return Some(None);
        }
        match Entry::decode(bytes)? {
            Entry::Reviews(reviews) => Some(Some(reviews)),
            Entry::Release { .. } | Entry::Purses(_) | Entry::Refund => Some(None),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Entry> {
        let reviews =
            Reach::ALL.into_iter().find_map(|reach| Some((reach, bytes.strip_prefix(&reach.head())?)));
        if let Some((reach, mut bytes)) = reviews {
            let review = Review::read(&mut bytes)?;
            let users = read_all(bytes, read_login)?;
            return Some(Entry::Reviews(Reviews { review, users, reach }));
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
        self.rows.iter().for_each(|row| put_row(bytes, row));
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

fn put_row(bytes: &mut Vec<u8>, row: &Row) {
    bytes.put_slice(&row.packet.to_bytes());
    put_part(bytes, &row.encode());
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
                Entry::Reviews(Reviews {
                    review: held_at(5),
                    users: vec![login(7)],
                    reach: Reach::ThisEvent,
                }),
                b"\x02\x04\x01\0\0\0\0\0\0\0\x05\0\x03bot\0\0\0\x017".to_vec(),
            ),
            (
                Entry::Reviews(Reviews { review: held_at(5), users: vec![login(7)], reach: Reach::Onward }),
                b"\x04\x06\x01\0\0\0\0\0\0\0\x05\0\x03bot\0\0\0\x017".to_vec(),
            ),
            (
                Entry::Reviews(Reviews { review: held_at(5), users: vec![login(7)], reach: Reach::Lasting }),
                b"\x03\x05\x01\0\0\0\0\0\0\0\x05\0\x03bot\0\0\0\x017".to_vec(),
            ),
        ] {
            assert_eq!(entry.encode(), bytes);
            assert_eq!(Entry::decode(&bytes), Some(entry));
            assert_eq!(Entry::decode(&bytes[..bytes.len() - 1]), None);
        }
    }

    #[tokio::test]
    async fn a_damaged_file_is_named_and_not_merged() {
        let home = tempfile::tempdir().expect("a directory");
        let [own, other] =
            ["own", "other"].map(|dir| PayoutLog::of(crate::testing::records_in(&home.path().join(dir))));
        other.keep_refund().await.expect("written");
        let name = other.names().expect("listed").remove(0);
        std::fs::write(other.records.path().join(FOLDER).join(&name), [FORMAT, PURSES]).expect("altered");
        let error = own.merge(&other).await.expect_err("damaged").to_string();
        assert!(error.contains(&name), "{error}");
        assert_eq!(own.names(), Ok(Vec::new()));
    }
}

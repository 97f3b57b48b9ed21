//! The plan as read from disk. Ticket files are verified and decrypted one slice at a time, at 32 bytes a
//! packet. The journals add who received each packet.
//!
//! Invariant: a slice holds exactly the packets of the files in the signed manifest. A file that differs from
//! the manifest is reported, and its content is never guessed. Revoked keys also decrypt here, because losing
//! a key does not change what was planned.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rayon::prelude::*;
use serde::Serialize;
use ticket::file::{FileError, TicketFile};
use ticket::id::{BatchId, FileNo, KeyId, PacketId, SlotNo, UserId};
use ticket::journal::JournalEntry;
use ticket::keys::{BuildSecret, KeyList};
use ticket::manifest::{FileBatch, Manifest, ManifestFile, load_signed};
use ticket::money::Fen;
use ticket::open::{OpenKeyring, Packet};
use ticket::record::Position;
use ticket::sign::VerifyingKey;
use ticket::user::NameKey;
use world::disk::Disk;

use crate::keyspace::BuildTag;
use crate::row::Row;

/// Approximate number of packets in a slice. Tests use small builds with many slices.
const SLICE_PACKETS: u64 = if cfg!(test) { 20 } else { 4_000_000 };

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    pub count: u64,
    pub fen: u64,
}

impl Tally {
    pub fn add(&mut self, fen: u64) {
        self.merge(Tally { count: 1, fen });
    }

    pub fn merge(&mut self, other: Tally) {
        self.count = self.count.checked_add(other.count).expect("fewer than 2^64 packets exist");
        // A plan's packets are u24; rows may say anything, and a sum stuck at the top is a mismatch.
        self.fen = self.fen.saturating_add(other.fen);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    /// The plan has no such file or place in it.
    NoSuchPlace,
    OtherPacket,
    OtherAmount,
    OtherSlot,
    OtherKey,
    /// A journal says that it was issued to another user.
    OtherUser,
    /// The user's number was not derived from the row's name.
    OtherName,
    /// No journal has its issue, and nobody had claimed it.
    NotIssued,
    /// It was rejected because its batch was already refunded. No acknowledged opening should remain by then,
    /// so somebody refunded too early or bypassed the openers.
    Closed,
    /// Another opening was settled first, but this one fits plan and journals better. The other is rejected,
    /// so crediting replaces it with this one.
    Forestalled,
    /// It was rejected as a forgery, but plan and journal give it to this user, who must be paid by hand.
    TurnedDown,
}

pub(crate) struct PlanFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    pub manifest: Manifest,
    keys: OpenKeyring,
}

impl PlanFiles {
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<PlanFiles, FileError> {
        let key = VerifyingKey::load(&*disk, &dir.join("keys/sign.pub"))?;
        let manifest: Manifest = load_signed(&*disk, &dir.join("manifest.json"), &key)?;
        let secret = BuildSecret::load(&*disk, &dir.join("keys/build.key"))?;
        let all = KeyList::all(manifest.key_count);
        let keys = OpenKeyring::new(&secret, manifest.build, manifest.key_count, all);
        Ok(PlanFiles { disk, dir: dir.to_owned(), manifest, keys })
    }

    /// Divides all file numbers into slices. The last one has no end, so that each row belongs to one,
    /// also if the plan has no such file.
    pub fn slices(&self) -> Vec<Range<u64>> {
        let mut starts = vec![0];
        let mut packets = 0;
        for file in &self.manifest.files {
            let count = u64::from(file.entry.count);
            if 0 < packets && SLICE_PACKETS < packets + count {
                starts.push(u64::from(file.entry.no.0));
                packets = 0;
            }
            packets += count;
        }
        let ends = starts.iter().skip(1).copied().chain([u64::MAX]);
        starts.iter().zip(ends).map(|(start, end)| *start..end).collect()
    }

    pub async fn load(&self, numbers: Range<u64>) -> PlanSlice {
        let files = self.manifest.files.iter().filter(|file| numbers.contains(&u64::from(file.entry.no.0)));
        let files: Vec<&ManifestFile> = files.collect();
        let mut slice = PlanSlice {
            tag: self.manifest.build.tag(),
            name_key: None,
            numbers,
            files: BTreeMap::new(),
            batches: BTreeMap::new(),
            faults: Vec::new(),
            doubles: BTreeSet::new(),
        };
        for some in files.chunks(2 * rayon::current_num_threads()) {
            let opened: Vec<Result<Vec<Packet>, String>> =
                some.par_iter().map(|file| self.file(file)).collect();
            for (file, opened) in some.iter().zip(opened) {
                if let Err(fault) = opened.and_then(|packets| slice.add(file, packets)) {
                    slice.faults.push((file.entry.no, fault));
                }
            }
            tokio::task::yield_now().await;
        }
        slice
    }

    fn file(&self, file: &ManifestFile) -> Result<Vec<Packet>, String> {
        let entry = &file.entry;
        let loaded = TicketFile::load(&*self.disk, &entry.path_in(&self.dir), entry);
        let loaded = loaded.map_err(|error| error.to_string())?;
        let packets = (0..).zip(loaded.records()).map(|(index, record)| {
            let at = Position { slot: entry.slot, file: entry.no, index };
            self.keys.open(at, &record).map_err(|error| format!("record {index}: {error}"))
        });
        packets.collect()
    }
}

/// Everything that a row must agree with, in 32 bytes.
#[derive(Clone, Copy)]
struct Place {
    serial: u64,
    amount: u32,
    batch: u16,
    key: u16,
    /// Whom a journal says that it was issued to.
    user: Option<UserId>,
}

const _: () = assert!(size_of::<Place>() == 32);

pub struct PlanSlice {
    pub tag: BuildTag,
    /// Key that ties rows' names to the numbers in the journals.
    pub name_key: Option<NameKey>,
    numbers: Range<u64>,
    files: BTreeMap<FileNo, (SlotNo, Vec<Place>)>,
    pub batches: BTreeMap<BatchId, Tally>,
    pub faults: Vec<(FileNo, String)>,
    /// Packets that were issued twice: each with its first user and another one.
    pub doubles: BTreeSet<(PacketId, [UserId; 2])>,
}

impl PlanSlice {
    fn add(&mut self, file: &ManifestFile, packets: Vec<Packet>) -> Result<(), String> {
        let mut places = Vec::with_capacity(packets.len());
        let mut batches: BTreeMap<BatchId, Tally> = BTreeMap::new();
        for Packet { id: PacketId { build_tag, batch, serial }, amount, key, .. } in packets {
            assert!(build_tag == self.tag, "the keyring opens packets of one build");
            batches.entry(batch).or_default().add(amount.get());
            let amount = u32::try_from(amount.get()).expect("a packet's amount is u24");
            places.push(Place { serial, amount, batch: batch.0, key: key.0, user: None });
        }
        let tally = |of: &FileBatch| Tally { count: u64::from(of.count), fen: of.amount_fen.get() };
        let said = file.batches.iter().filter(|part| 0 < part.count).map(|part| (part.batch, tally(part)));
        let agrees = places.len() == file.entry.count as usize && batches == said.collect();
        for (batch, tally) in batches {
            self.batches.entry(batch).or_default().merge(tally);
        }
        let before = self.files.insert(file.entry.no, (file.entry.slot, places));
        assert!(before.is_none(), "file {} is added once", file.entry.no);
        if agrees { Ok(()) } else { Err("the number or the sum of its packets differs".to_owned()) }
    }

    /// Records who received a packet, according to a journal.
    pub fn issue(&mut self, entry: &JournalEntry) {
        let file = self.files.get_mut(&entry.file).map(|(_, places)| places);
        let Some(place) = file.and_then(|places| places.get_mut(entry.index as usize)) else { return };
        if let Some(first) = place.user {
            let build_tag = self.tag;
            let batch = BatchId(place.batch);
            self.doubles.insert((PacketId { build_tag, batch, serial: place.serial }, [first, entry.user]));
        } else {
            place.user = Some(entry.user);
        }
    }

    /// Records who opened a packet, if no journal names its user.
    pub fn open(&mut self, row: &Row) {
        let file = self.files.get_mut(&row.file).map(|(_, places)| places);
        let Some(place) = file.and_then(|places| places.get_mut(row.index as usize)) else { return };
        if (place.batch, place.serial) == (row.packet.batch.0, row.packet.serial) {
            place.user.get_or_insert(row.user);
        }
    }

    /// Sums up the packets of a range that nobody got.
    pub fn skipped(&self, file: FileNo, range: Range<u32>) -> Tally {
        let file = self.files.get(&file).map(|(_, places)| places);
        let places = file.and_then(|places| places.get(range.start as usize..range.end as usize));
        let mut skipped = Tally::default();
        for place in places.unwrap_or_default().iter().filter(|place| place.user.is_none()) {
            skipped.add(u64::from(place.amount));
        }
        skipped
    }

    /// Returns true for the first slice, which reports what belongs to none.
    pub fn is_first(&self) -> bool {
        self.numbers.start == 0
    }

    pub fn has(&self, file: FileNo) -> bool {
        self.numbers.contains(&u64::from(file.0))
    }

    /// Compares one of the slice's rows with plan and journals. Returns the first difference, or whether a journal has
    /// its issue.
    pub fn judge(&self, row: &Row) -> Result<bool, Difference> {
        let (slot, places) = self.files.get(&row.file).ok_or(Difference::NoSuchPlace)?;
        let place = places.get(row.index as usize).ok_or(Difference::NoSuchPlace)?;
        let planned = PacketId { build_tag: self.tag, batch: BatchId(place.batch), serial: place.serial };
        // Of several users the first to open it has it.
        let is_users = |user: UserId| user == row.user || self.doubles.contains(&(planned, [user, row.user]));
        let checks = [
            (row.packet == planned, Difference::OtherPacket),
            (row.amount == Fen::new(u64::from(place.amount)), Difference::OtherAmount),
            (row.slot == *slot, Difference::OtherSlot),
            (row.key == KeyId(place.key), Difference::OtherKey),
            (place.user.is_none_or(is_users), Difference::OtherUser),
            (row.owner().is_genuine(self.name_key.as_ref()), Difference::OtherName),
        ];
        let difference = checks.into_iter().find(|(same, _)| !same);
        difference.map_or(Ok(place.user.is_some()), |(_, difference)| Err(difference))
    }
}

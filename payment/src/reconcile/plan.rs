//! The plan as read from disk. Ticket files are verified and decrypted one slice at a time, at 32 bytes a
//! packet. The journals add who received each packet.
//!
//! Invariant: a slice holds exactly the packets of the files in the signed manifest. A file that differs from
//! the manifest is reported, and its content is never guessed. Revoked keys also decrypt here, because losing
//! a key does not change what was planned. Records that an amendment has carried over are outside the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use ticket::file::{FileError, TicketFile};
use ticket::id::{BatchId, FileNo, KeyId, PacketId, SlotNo, UserId};
use ticket::journal::JournalEntry;
use ticket::keys::{BuildSecret, KeyList};
use ticket::manifest::{FileBatch, Manifest, ManifestFile, load_signed};
use ticket::money::{Fen, Tally};
use ticket::open::{OpenKeyring, Packet};
use ticket::sign::VerifyingKey;
use ticket::user::NameKey;
use world::disk::Disk;

use super::{Sizes, Sources};
use crate::cores;
use crate::keyspace::BuildTag;
use crate::row::Row;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    /// The plan has no such file or place in it, or an amendment has carried the place over.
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
    pub(super) keys: OpenKeyring,
    /// The version of the ticket files.
    version: u16,
    /// The position of each slice's first file in the manifest.
    starts: Vec<usize>,
}

impl PlanFiles {
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<PlanFiles, FileError> {
        let key = VerifyingKey::load(&*disk, &dir.join("keys/sign.pub"))?;
        let manifest: Manifest = load_signed(&*disk, &dir.join("manifest.json"), &key)?;
        let secret = BuildSecret::load(&*disk, &dir.join("keys/build.key"))?;
        let all = KeyList::all(manifest.key_count);
        let version = ticket::file::version_of(&*disk, dir, &manifest);
        let keys = OpenKeyring::of(&secret, &manifest, all).for_version(version, &secret);
        let starts = slice_starts(&manifest, Sizes::default().slice_packets);
        Ok(PlanFiles { disk, dir: dir.to_owned(), manifest, keys, version, starts })
    }

    pub fn of(sources: &Sources) -> Result<PlanFiles, FileError> {
        let plan = PlanFiles::open(Arc::clone(&sources.disk), &sources.build_dir)?;
        Ok(PlanFiles { starts: slice_starts(&plan.manifest, sources.sizes.slice_packets), ..plan })
    }

    pub fn slice_count(&self) -> u64 {
        self.starts.len() as u64
    }

    /// Returns the number of a file's slice. A file that the plan lacks belongs to the slice of a neighbour.
    pub fn slice_of(&self, file: FileNo) -> u64 {
        self.starts[1..].partition_point(|start| self.manifest.files[*start].entry.no <= file) as u64
    }

    /// Loads the slices from number `first` on, one on each core.
    pub async fn load_from(&self, first: u64) -> Vec<PlanSlice> {
        let numbers = (first..self.slice_count()).take(cores::count()).collect();
        let slices = cores::map(numbers, |number| self.read(number));
        tokio::task::yield_now().await;
        slices
    }

    fn read(&self, number: u64) -> PlanSlice {
        let files = &self.manifest.files;
        let start = self.starts[number as usize];
        let end = self.starts.get(number as usize + 1).copied().unwrap_or(files.len());
        let mut slice = PlanSlice {
            tag: self.manifest.build.tag(),
            name_key: None,
            has_journals: self.version != ticket::file::FIRST_FILE_VERSION,
            number,
            files: BTreeMap::new(),
            carried: BTreeMap::new(),
            batches: BTreeMap::new(),
            faults: Vec::new(),
            doubles: BTreeSet::new(),
        };
        for file in &files[start..end] {
            let carried: Vec<_> = self.manifest.carried_ranges(file.entry.no).collect();
            if !carried.is_empty() {
                slice.carried.insert(file.entry.no, carried);
            }
            if let Err(fault) = self.places(file).and_then(|places| slice.add(file, places)) {
                slice.faults.push((file.entry.no, fault));
            }
        }
        slice
    }

    /// Checks all files, and describes the first that differs from the manifest.
    pub async fn first_fault(&self) -> Option<String> {
        for first in (0..self.slice_count()).step_by(cores::count()) {
            if let Some(fault) = self.load_from(first).await.iter().find_map(PlanSlice::first_fault) {
                return Some(fault);
            }
        }
        None
    }

    fn places(&self, file: &ManifestFile) -> Result<Vec<Place>, String> {
        let entry = &file.entry;
        let loaded = TicketFile::load_version(&*self.disk, &entry.path_in(&self.dir), entry, self.version);
        let loaded = loaded.map_err(|error| error.to_string())?;
        let mut places = vec![Place::default(); loaded.all().len()];
        let mut first_error = None;
        self.keys.open_all((entry.slot, entry.no), loaded.all(), |index, opened| match opened {
            Ok(packet) => places[index] = Place::of(&packet),
            Err(error) if first_error.is_none_or(|(first, _)| index < first) => {
                first_error = Some((index, error))
            }
            Err(_) => {}
        });
        first_error.map_or(Ok(places), |(index, error)| Err(format!("record {index}: {error}")))
    }
}

/// Divides the files into slices, and returns the first file of each. There is always a slice.
fn slice_starts(manifest: &Manifest, slice_packets: u64) -> Vec<usize> {
    let mut starts = vec![0];
    let mut packets = 0;
    for (number, file) in manifest.files.iter().enumerate() {
        let count = u64::from(file.entry.count);
        if 0 < packets && slice_packets < packets + count {
            starts.push(number);
            packets = 0;
        }
        packets += count;
    }
    starts
}

/// What the plan has at the place that a row names.
pub(super) struct Planned {
    packet: PacketId,
    amount: Fen,
    slot: SlotNo,
    key: KeyId,
}

impl From<&Packet> for Planned {
    fn from(packet: &Packet) -> Planned {
        Planned { packet: packet.id, amount: packet.amount, slot: packet.position.slot, key: packet.key }
    }
}

/// Returns the first way in which a row differs from the plan. `is_users` is false if journals give the packet
/// only to other users.
pub(super) fn difference(
    row: &Row,
    planned: &Planned,
    is_users: bool,
    name_key: Option<&NameKey>,
) -> Option<Difference> {
    let checks = [
        (row.packet == planned.packet, Difference::OtherPacket),
        (row.amount == planned.amount, Difference::OtherAmount),
        (row.slot == planned.slot, Difference::OtherSlot),
        (row.key == planned.key, Difference::OtherKey),
        (is_users, Difference::OtherUser),
        (row.name.is_none() || row.owner().is_genuine(name_key), Difference::OtherName),
    ];
    checks.into_iter().find(|(same, _)| !same).map(|(_, difference)| difference)
}

/// Everything that a row must agree with, in 32 bytes.
#[derive(Clone, Copy, Default)]
struct Place {
    serial: u64,
    amount: u32,
    batch: u16,
    key: u16,
    /// Whom a journal says that it was issued to.
    user: Option<UserId>,
}

const _: () = assert!(size_of::<Place>() == 32);

impl Place {
    fn of(packet: &Packet) -> Place {
        let amount = u32::try_from(packet.amount.get()).expect("a packet's amount is u24");
        Place { serial: packet.id.serial, amount, batch: packet.id.batch.0, key: packet.key.0, user: None }
    }
}

pub struct PlanSlice {
    pub tag: BuildTag,
    /// Key that ties rows' names to the numbers in the journals.
    pub name_key: Option<NameKey>,
    /// False for files of version 1. Their nodes kept no journals, so the plan alone confirms a row.
    has_journals: bool,
    pub number: u64,
    files: BTreeMap<FileNo, (SlotNo, Vec<Place>)>,
    carried: BTreeMap<FileNo, Vec<Range<u32>>>,
    /// The packets that can be handed out.
    pub batches: BTreeMap<BatchId, Tally>,
    pub faults: Vec<(FileNo, String)>,
    /// Packets that were issued twice: each with its first user and another one.
    pub doubles: BTreeSet<(PacketId, [UserId; 2])>,
}

impl PlanSlice {
    fn add(&mut self, file: &ManifestFile, places: Vec<Place>) -> Result<(), String> {
        let mut batches: BTreeMap<BatchId, Tally> = BTreeMap::new();
        for place in &places {
            batches.entry(BatchId(place.batch)).or_default().add(Fen::new(place.amount.into()));
        }
        let tally = |of: &FileBatch| Tally { count: u64::from(of.count), fen: of.amount_fen };
        let said = file.batches.iter().filter(|part| 0 < part.count).map(|part| (part.batch, tally(part)));
        let agrees = places.len() == file.entry.count as usize && batches == said.collect();
        for range in self.carried.get(&file.entry.no).into_iter().flatten() {
            for place in places.get(range.start as usize..range.end as usize).unwrap_or_default() {
                let tally = batches.get_mut(&BatchId(place.batch)).expect("every place was counted");
                let was_counted = tally.take(Fen::new(place.amount.into()));
                assert!(was_counted, "every place was counted");
            }
        }
        for (batch, tally) in batches {
            self.batches.entry(batch).or_default().accumulate(tally);
        }
        let before = self.files.insert(file.entry.no, (file.entry.slot, places));
        assert!(before.is_none(), "file {} is added once", file.entry.no);
        if agrees { Ok(()) } else { Err("the number or the sum of its packets differs".to_owned()) }
    }

    fn is_carried(&self, file: FileNo, index: u32) -> bool {
        self.carried.get(&file).is_some_and(|ranges| ranges.iter().any(|range| range.contains(&index)))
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
        let places = self.files.get(&file).map(|(_, places)| places);
        let places = places.and_then(|places| places.get(range.start as usize..range.end as usize));
        let mut skipped = Tally::default();
        for (index, place) in range.zip(places.unwrap_or_default()) {
            if place.user.is_none() && !self.is_carried(file, index) {
                skipped.add(Fen::new(place.amount.into()));
            }
        }
        skipped
    }

    pub fn files(&self) -> impl Iterator<Item = FileNo> + '_ {
        self.files.keys().copied()
    }

    /// Describes the first file that differs from the manifest.
    pub fn first_fault(&self) -> Option<String> {
        self.faults.first().map(|(file, reason)| format!("file {file}: {reason}"))
    }

    /// Compares one of the slice's rows with plan and journals. Returns the first difference, or whether a journal has
    /// its issue.
    pub fn judge(&self, row: &Row) -> Result<bool, Difference> {
        let (slot, places) = self.files.get(&row.file).ok_or(Difference::NoSuchPlace)?;
        let place = places.get(row.index as usize).filter(|_| !self.is_carried(row.file, row.index));
        let place = place.ok_or(Difference::NoSuchPlace)?;
        let packet = PacketId { build_tag: self.tag, batch: BatchId(place.batch), serial: place.serial };
        let amount = Fen::new(u64::from(place.amount));
        let planned = Planned { packet, amount, slot: *slot, key: KeyId(place.key) };
        // Of several users the first to open it has it.
        let is_users = |user: UserId| user == row.user || self.doubles.contains(&(packet, [user, row.user]));
        let difference = difference(row, &planned, place.user.is_none_or(is_users), self.name_key.as_ref());
        difference.map_or(Ok(place.user.is_some() || !self.has_journals), Err)
    }
}

//! Decrypts and counts every record of a build, for `plan verify --full`.
//!
//! Each file owns a range of dense numbers, so a bitmap of one file finds every duplicate in the build.
//!
//! An amended build has one audit for each edition, which judges that edition's remaining files by its budget.
//!
//! Invariant: only decrypted records are counted. Every mismatch is reported with its location.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use ticket::amendment::{AmendmentId, InstantEntry, Lot};
use ticket::file::TicketFile;
use ticket::id::{BatchId, FileNo, KeyId, PacketId};
use ticket::keys::{BuildSecret, KeyList};
use ticket::manifest::{Manifest, ManifestFile};
use ticket::money::{Fen, Tally};
use ticket::open::{OpenKeyring, Packet};
use ticket::record::Record;

use super::budget::{Batch, Budget, Split};
use super::error::Problems;
use super::instant::{InstantFile, encode};
use super::permutation::Permutation;
use super::tally::describe;

pub(crate) struct Audit<'a> {
    manifest: &'a Manifest,
    budget: &'a Budget,
    problems: &'a Problems,
    keyring: OpenKeyring,
    permutation: Permutation,
    /// The amendment whose files are judged; `None` for the original's.
    amendment: Option<AmendmentId>,
    /// The dense number at which each of them begins.
    firsts: BTreeMap<FileNo, u64>,
    /// The dense number at which each of them ends, by the one at which it begins.
    ends: BTreeMap<u64, u64>,
    totals: Mutex<Totals>,
}

struct Totals {
    keys: Vec<Tally>,
    batches: Vec<Tally>,
    tiers: Vec<Vec<u64>>,
    instants: Multiset,
}

/// A set of entries regardless of their order: their number, and the sum of their hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Multiset {
    count: u64,
    hash_sum: u128,
}

#[derive(Default)]
pub(crate) struct AuditScratch {
    /// By place in the file's range of numbers: which of its parts owns it.
    owners: Vec<u16>,
    taken: Vec<bool>,
    /// By place in the file: the dense number of its packet.
    numbers: Vec<u64>,
    keys: Vec<Tally>,
    parts: Vec<Part>,
}

#[derive(Clone, Default)]
struct Part {
    batch: usize,
    sum: Tally,
    tiers: Vec<u64>,
}

impl Multiset {
    fn add(&mut self, packet: PacketId, amount: Fen) {
        let hash = blake3::hash(&encode(packet, amount).to_be_bytes());
        let half = *hash.as_bytes().first_chunk::<16>().expect("a digest has 32 bytes");
        self.merge(Multiset { count: 1, hash_sum: u128::from_be_bytes(half) });
    }

    fn merge(&mut self, other: Multiset) {
        self.count += other.count;
        self.hash_sum = self.hash_sum.wrapping_add(other.hash_sum);
    }
}

impl<'a> Audit<'a> {
    pub fn new(
        (manifest, version): (&'a Manifest, u16),
        (amendment, budget): (Option<AmendmentId>, &'a Budget),
        secret: &BuildSecret,
        problems: &'a Problems,
    ) -> Self {
        let mut firsts = BTreeMap::new();
        let mut ends = BTreeMap::new();
        let mut next = 0;
        let mut slot = None;
        for ManifestFile { entry, .. } in manifest.files.iter().filter(|it| it.entry.amendment == amendment) {
            if slot.replace(entry.slot) != Some(entry.slot) {
                let lot =
                    manifest.lots.iter().find(|lot| (lot.slot, lot.amendment) == (entry.slot, amendment));
                next = lot.map_or(next, |lot| lot.first_packet);
            }
            firsts.insert(entry.no, next);
            let end = next.saturating_add(u64::from(entry.count));
            ends.insert(next, end);
            next = end;
        }
        let tiers = |batch: &Batch| vec![0; batch.split.tiers().len()];
        let totals = Totals {
            keys: vec![Tally::default(); usize::from(manifest.key_count)],
            batches: vec![Tally::default(); budget.batches.len()],
            tiers: budget.batches.iter().map(tiers).collect(),
            instants: Multiset::default(),
        };
        let all = KeyList::all(manifest.key_count);
        Audit {
            manifest,
            budget,
            problems,
            keyring: OpenKeyring::of(secret, manifest, all).for_version(version, secret),
            permutation: Permutation::new(secret.to_text().as_bytes(), manifest.build),
            amendment,
            firsts,
            ends,
            totals: Mutex::new(totals),
        }
    }

    fn place_of(&self, batch: BatchId) -> Option<usize> {
        self.budget.batches.binary_search_by_key(&batch, |known| known.id).ok()
    }

    /// Opens and counts one file, whose bytes are known to be those in the manifest. Ignores a file of another
    /// edition.
    pub fn file(&self, file: &ManifestFile, loaded: &TicketFile, scratch: &mut AuditScratch) {
        let no = file.entry.no;
        let Some(&first) = self.firsts.get(&no) else { return };
        if !self.prepare(file, scratch) {
            self.problems.note(format!("file {no} holds a batch that the budget does not have"));
            return;
        }
        let records = loaded.all();
        let AuditScratch { owners, taken, numbers, keys, parts } = scratch;
        numbers.clear();
        numbers.extend(records.iter().map(|record| Record(*record).serial()));
        self.permutation.invert(numbers);
        let mut instants = Multiset::default();
        self.keyring.open_all((file.entry.slot, no), records, |index, opened| {
            let problem = |what: String| self.problems.note(format!("file {no} record {index}: {what}"));
            let packet = match opened {
                Ok(packet) => packet,
                Err(error) => return problem(error.to_string()),
            };
            let place = usize::try_from(numbers[index].wrapping_sub(first)).unwrap_or(usize::MAX);
            let Some(taken) = taken.get_mut(place) else {
                return problem(format!("packet {} does not belong in this file", packet.id));
            };
            if std::mem::replace(taken, true) {
                problem(format!("packet {} appears twice", packet.id));
            }
            if let Some(what) = self.judge(&packet, &mut parts[usize::from(owners[place])]) {
                problem(what);
            }
            keys[usize::from(packet.key.0) - 1].accumulate(Tally::one(packet.amount));
            if packet.flags.instant() {
                instants.add(packet.id, packet.amount);
            }
        });
        self.settle(file, scratch, instants);
    }

    fn prepare(&self, file: &ManifestFile, scratch: &mut AuditScratch) -> bool {
        scratch.owners.clear();
        scratch.parts.clear();
        for (at, part) in file.batches.iter().enumerate() {
            let Some(batch) = self.place_of(part.batch) else { return false };
            let owner = u16::try_from(at).expect("a file has at most one part per batch");
            scratch.owners.extend((0..part.count).map(|_| owner));
            let tiers = vec![0; self.budget.batches[batch].split.tiers().len()];
            scratch.parts.push(Part { batch, sum: Tally::default(), tiers });
        }
        scratch.taken.clear();
        scratch.taken.resize(scratch.owners.len(), false);
        scratch.keys.clear();
        scratch.keys.resize(usize::from(self.manifest.key_count), Tally::default());
        assert!(scratch.owners.len() == file.entry.count as usize, "a loaded manifest agrees with itself");
        true
    }

    fn judge(&self, packet: &Packet, part: &mut Part) -> Option<String> {
        let batch = &self.budget.batches[part.batch];
        let Packet { id, amount, flags, .. } = packet;
        part.sum.accumulate(Tally::one(*amount));
        if id.batch != batch.id {
            return Some(format!("packet {id} is in a position reserved for batch {}", batch.id));
        }
        if flags.kind() != batch.kind {
            return Some(format!(
                "packet {id} is a {} packet, but its batch is {}",
                flags.kind(),
                batch.kind
            ));
        }
        let min = batch.min;
        let max = batch.max;
        if *amount < min || *amount > max {
            return Some(format!("packet {id} holds {amount} yuan, but its batch allows {min} to {max}"));
        }
        if flags.instant() != (*amount >= self.manifest.instant.min_fen) {
            return Some(format!("packet {id} of {amount} yuan is marked wrongly for instant credit"));
        }
        match &batch.split {
            Split::Fixed if amount.get() != batch.total.get() / batch.count => {
                Some(format!("packet {id} holds {amount} yuan, but its batch has equal packets"))
            }
            Split::Tiers(faces) => match faces.iter().position(|tier| tier.face == *amount) {
                Some(tier) => {
                    part.tiers[tier] += 1;
                    None
                }
                None => Some(format!("packet {id} holds {amount} yuan, which is not a tier of its batch")),
            },
            _ => None,
        }
    }

    fn settle(&self, file: &ManifestFile, scratch: &AuditScratch, instants: Multiset) {
        for (planned, found) in file.batches.iter().zip(&scratch.parts) {
            let no = file.entry.no;
            let batch = planned.batch;
            let sum = Tally::new(u64::from(planned.count), planned.amount_fen);
            self.problems.ensure(found.sum == sum, || {
                format!(
                    "file {no} holds {} of batch {batch}, but the manifest says {}",
                    describe(found.sum),
                    describe(sum)
                )
            });
        }
        let mut totals = self.totals.lock();
        for part in &scratch.parts {
            totals.batches[part.batch].accumulate(part.sum);
            for (total, found) in totals.tiers[part.batch].iter_mut().zip(&part.tiers) {
                *total += found;
            }
        }
        for (total, found) in totals.keys.iter_mut().zip(&scratch.keys) {
            total.accumulate(*found);
        }
        totals.instants.merge(instants);
    }

    /// Compares the sums with the manifest, and with this edition's list of instant packets.
    pub fn finish(self, instants: Option<&(InstantFile, InstantEntry)>) {
        let Audit { manifest, budget, problems, .. } = self;
        let totals = self.totals.lock();
        let lots = manifest.lots.iter().filter(|lot| lot.amendment != self.amendment);
        let foreign: BTreeSet<KeyId> = lots.flat_map(Lot::keys).collect();
        for (key, found) in manifest.keys.iter().zip(&totals.keys) {
            let is_foreign = foreign.contains(&key.key);
            let planned = if is_foreign { Tally::default() } else { Tally::new(key.count, key.amount_fen) };
            problems.ensure(*found == planned, || {
                format!(
                    "key {} sealed {}, but the manifest says {}",
                    key.key,
                    describe(*found),
                    describe(planned)
                )
            });
            problems.ensure(found.fen <= manifest.key_budget_fen, || {
                format!("key {} protects more than {} yuan", key.key, manifest.key_budget_fen)
            });
        }
        // Only without amendments do the files hold exactly one budget.
        let batches = budget.batches.iter().filter(|_| manifest.amendments.is_empty());
        for ((batch, found), tiers) in batches.zip(&totals.batches).zip(&totals.tiers) {
            let planned = Tally::new(batch.count, batch.total);
            problems.ensure(*found == planned, || {
                format!(
                    "batch {} holds {}, but the budget says {}",
                    batch.id,
                    describe(*found),
                    describe(planned)
                )
            });
            let same = batch.split.tiers().iter().map(|tier| tier.count).eq(tiers.iter().copied());
            problems.ensure(same, || format!("the tiers of batch {} do not match the budget", batch.id));
        }
        if let Some((list, entry)) = instants {
            self.check_instants(list, entry, totals.instants);
        }
    }

    /// Returns true if a packet of this edition lies in a file that no amendment has replaced.
    fn remains(&self, packet: PacketId) -> bool {
        let mut number = [packet.serial];
        self.permutation.invert(&mut number);
        let end = self.ends.range(..=number[0]).next_back();
        self.manifest.amendments.is_empty() || end.is_some_and(|(_, end)| number[0] < *end)
    }

    /// Checks that the instant list holds exactly the packets that are marked so, in order.
    fn check_instants(&self, list: &InstantFile, entry: &InstantEntry, marked: Multiset) {
        let problems = self.problems;
        let tag = self.manifest.build.tag();
        let mut listed = Multiset::default();
        let mut sum = Tally::default();
        let mut last = None;
        for block in list.blocks() {
            for (packet, amount) in problems.take(block).unwrap_or_default() {
                let ordered = last.is_none_or(|last| last < packet) && packet.build_tag == tag;
                problems.ensure(ordered, || format!("the instant list is not in order at packet {packet}"));
                last = Some(packet);
                if self.remains(packet) {
                    listed.add(packet, amount);
                }
                sum.accumulate(Tally::one(amount));
            }
        }
        let said = Tally::new(entry.count, entry.amount_fen);
        problems.ensure(sum == said, || {
            format!("the instant list holds {}, but the manifest says {}", describe(sum), describe(said))
        });
        problems.ensure(listed == marked, || {
            "the instant list differs from the packets that are marked for instant credit".to_owned()
        });
    }
}

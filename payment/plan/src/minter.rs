//! Minting one file: its cells become amounts, places and records.
//!
//! Records are sealed cell by cell, so that many of one key go through the cipher together.
//!
//! Invariant: the bytes of a file depend only on its plan, the build's secret and its two random streams.
//! Each cell is sealed with exactly the planned number of packets and amount of money.

use std::io;
use std::ops::Range;

use rand::Rng;
use ticket::edition::AmendmentId;
use ticket::id::{BuildId, PacketId};
use ticket::keys::BuildSecret;
use ticket::limits::RECORD_LEN;
use ticket::manifest::KeyEntry;
use ticket::mint::{Draft, RecordSealer};
use ticket::money::Fen;
use ticket::record::{Flags, Record};
use world::rng::Stream;

use super::amount::{self, SplitScratch};
use super::apportion::{Cell, FilePlan};
use super::budget::Batch;
use super::instant::ExternalSorter;
use super::key_ranges::CellKeys;
use super::permutation::Permutation;
use super::sampling::shuffle;
use super::script::Exposure;
use super::seeds::{Purpose, Seeds};

/// Packets that are numbered and sealed together: their blocks stay in the nearest cache.
const AT_ONCE: usize = 64;

pub(crate) struct Minter<'a> {
    pub batches: &'a [Batch],
    pub build: BuildId,
    pub amendment: Option<AmendmentId>,
    pub seeds: &'a Seeds,
    pub secret: &'a BuildSecret,
    pub permutation: Permutation,
    pub key_budget: Fen,
    pub instants: &'a ExternalSorter,
    pub exposure: Exposure,
}

#[derive(Default)]
pub(crate) struct MintScratch {
    pub records: Vec<Record>,
    pub keys: Vec<KeyEntry>,
    amounts: Vec<u32>,
    places: Vec<u32>,
    points: Vec<u64>,
    split: SplitScratch,
    drafts: Vec<Draft>,
    /// The sealer used last: neighbouring cells mostly share a key.
    sealer: Option<RecordSealer>,
}

/// Gives each packet its place so that every cell is spread over the whole file: packet i of n lies at a
/// random point of the i-th of n equal stretches.
fn spread_evenly(rng: &mut Stream, file: &FilePlan, scratch: &mut MintScratch) {
    scratch.points.clear();
    let mut from = 0usize;
    for cell in &file.cells {
        let end = from + cell.count as usize;
        shuffle(rng, &mut scratch.amounts[from..end]);
        for (at, packet) in (0u64..).zip(from..end) {
            // The point within the file as 32 bits after the point; the packet behind it.
            let point = ((at << 32) | u64::from(rng.next_u32())) / u64::from(cell.count);
            scratch.points.push((point << 32) | packet as u64);
        }
        from = end;
    }
    assert!(scratch.points.len() == file.count as usize, "a point for every packet of file {}", file.no);
    scratch.points.sort_unstable();
    for (place, point) in (0u32..).zip(&scratch.points) {
        scratch.places[(point & u64::from(u32::MAX)) as usize] = place;
    }
}

impl Minter<'_> {
    pub fn mint(&self, file: &FilePlan, scratch: &mut MintScratch) -> io::Result<()> {
        let mut rng = self.seeds.stream(Purpose::AMOUNTS, u64::from(file.no.0));
        scratch.amounts.clear();
        for cell in &file.cells {
            let split = (cell.count, cell.total_fen, &*cell.tiers);
            amount::amounts(&mut rng, self.batch(cell), split, &mut scratch.split, &mut scratch.amounts);
        }
        assert!(scratch.amounts.len() == file.count as usize, "file {} has another count", file.no);

        let mut rng = self.seeds.stream(Purpose::PLACES, u64::from(file.no.0));
        scratch.places.clear();
        scratch.places.extend(0..file.count);
        match self.exposure {
            Exposure::Random => shuffle(&mut rng, &mut scratch.places),
            Exposure::Even => spread_evenly(&mut rng, file, scratch),
        }

        scratch.records.clear();
        scratch.records.resize(file.count as usize, Record([0; RECORD_LEN]));
        scratch.keys.clear();
        let mut from = 0;
        for cell in &file.cells {
            from = self.seal_cell(file, cell, from, scratch)?;
        }
        assert!(from == file.count as usize, "file {} was sealed to {from}", file.no);
        Ok(())
    }

    fn batch(&self, cell: &Cell) -> &Batch {
        &self.batches[cell.batch as usize]
    }

    /// Seals the packets of one cell, which begin at `from`; returns where the next cell begins.
    fn seal_cell(
        &self,
        file: &FilePlan,
        cell: &Cell,
        from: usize,
        scratch: &mut MintScratch,
    ) -> io::Result<usize> {
        let end = from + cell.count as usize;
        let mut keys = CellKeys::new(cell.keys, self.key_budget);
        let mut next = from;
        while next < end {
            let used = keys.next(&scratch.amounts[next..end]);
            if scratch.sealer.as_ref().is_none_or(|sealer| sealer.key() != used.key) {
                scratch.sealer = Some(RecordSealer::new(self.secret, self.build, used.key));
            }
            scratch.keys.push(used);
            let run_end = next + usize::try_from(used.count).expect("at most the cell's packets");
            while next < run_end {
                let part = next..run_end.min(next + AT_ONCE);
                next = part.end;
                self.seal(file, cell, part, scratch)?;
            }
        }
        assert!(next == end, "a cell of {} packets was sealed to {next}, not {end}", cell.count);
        Ok(end)
    }

    fn seal(
        &self,
        file: &FilePlan,
        cell: &Cell,
        part: Range<usize>,
        scratch: &mut MintScratch,
    ) -> io::Result<()> {
        let batch = self.batch(cell);
        let may_be_instant = self.instants.wants(batch.max);
        let MintScratch { records, amounts, places, drafts, sealer, .. } = scratch;
        let mut serials = [0u64; AT_ONCE];
        let serials = &mut serials[..part.len()];
        for (serial, number) in serials.iter_mut().zip(file.first + part.start as u64..) {
            *serial = number;
        }
        self.permutation.apply(serials);
        drafts.clear();
        for ((serial, amount), index) in serials.iter().zip(&amounts[part.clone()]).zip(&places[part]) {
            let amount = Fen::new(u64::from(*amount));
            let instant = may_be_instant && self.instants.wants(amount);
            if instant {
                let id = PacketId { build_tag: self.build.tag(), batch: batch.id, serial: *serial };
                self.instants.add(cell.batch as usize, id, amount)?;
            }
            drafts.push(Draft::new(*index, *serial, amount, Flags::new(batch.kind, instant)));
        }
        let sealer = sealer.as_ref().expect("the cell's key was looked up before");
        sealer.seal_all((file.slot, file.no), batch.id, drafts, |index, record| {
            records[index as usize] = record
        });
        Ok(())
    }
}

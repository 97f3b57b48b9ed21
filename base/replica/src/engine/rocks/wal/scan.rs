//! Parses the records of a RocksDB log file and classifies damage. Pure: a function supplies the blocks.
//!
//! ```text
//!   file     = blocks of 32 KiB
//!   block    = fragments; fewer than 7 bytes at its end are filled with zeros
//!   fragment = masked crc32c of type and data u32 le | length of data u16 le | type u8 | data
//!   record   = one whole fragment, or first, middles, last: one fragment a block
//!   data of a record = a write batch: sequence u64 le | count u32 le | operations
//!
//!    whole records | damaged record | what follows it
//!                  ^from  ^at (the first fragment that is invalid)
//!
//!    a record begins after it                            -> Followed   corrupt: a later record was synced
//!    the file ends inside it, or all is zero from a
//!      sector's boundary (or from `at`) to the end       -> Torn       a write that a power cut interrupted
//!    anything else, and where one bit explains it        -> Unclear    either torn or corrupt
//! ```
//!
//! The log's only writer syncs each record before it starts the next (`log::writer`). So only the last record
//! can be unacknowledged.
//!
//! Invariant: a `Fragment` has a valid checksum. A record is never classified as `Torn` if one flipped bit
//! explains the damage, or if another record starts after it. Every byte except padding is either covered by
//! a valid checksum or reported as damage.
//!
//! Not here: recycled and compressed logs, which hongbao does not write.

use std::io;

use crc32c::crc32c;

pub(super) const BLOCK: usize = 32 << 10;
pub(super) const HEADER: usize = 7;
/// A reader may skip an unknown type that has this bit set.
const IGNORABLE: u8 = 0x80;
/// The polynomial of CRC-32C, its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const MASK_DELTA: u32 = 0xa282_ead8;
/// The unit in which disks write: whole or not at all.
const SECTOR: u64 = 512;
/// A later record has a later sequence number, not an absurd one: other data may look like a record.
const SEQUENCES_AHEAD_MAX: u64 = 1 << 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Whole,
    First,
    Middle,
    Last,
    Skipped,
}

/// A fragment whose sum is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fragment<'b> {
    part: Part,
    data: &'b [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bad {
    Short,
    Kind,
    Sum,
}

impl Part {
    fn of(kind: u8) -> Option<Part> {
        match kind {
            1 => Some(Part::Whole),
            2 => Some(Part::First),
            3 => Some(Part::Middle),
            4 => Some(Part::Last),
            _ => (kind & IGNORABLE != 0).then_some(Part::Skipped),
        }
    }
}

impl Fragment<'_> {
    fn size(&self) -> usize {
        HEADER + self.data.len()
    }

    /// Returns the sequence number and the count at the beginning of a record's batch.
    fn sequence(&self) -> Option<(u64, u32)> {
        let (sequence, rest) = self.data.split_first_chunk()?;
        Some((u64::from_le_bytes(*sequence), u32::from_le_bytes(*rest.first_chunk()?)))
    }
}

/// Masks a checksum as RocksDB does, so that data with embedded checksums is still checked reliably.
pub(super) fn mask(sum: u32) -> u32 {
    sum.rotate_right(15).wrapping_add(MASK_DELTA)
}

/// Returns the header's fields, whether or not they make sense: stored sum, length, type.
fn header(bytes: &[u8]) -> Option<(u32, usize, u8)> {
    let [a, b, c, d, low, high, kind] = *bytes.first_chunk::<HEADER>()?;
    Some((u32::from_le_bytes([a, b, c, d]), usize::from(u16::from_le_bytes([low, high])), kind))
}

/// Reads the fragment at the beginning of `bytes`, which end with their block or with the file.
fn fragment(bytes: &[u8]) -> Result<Fragment<'_>, Bad> {
    let (stored, length, kind) = header(bytes).ok_or(Bad::Short)?;
    let part = Part::of(kind).ok_or(Bad::Kind)?;
    let summed = bytes.get(HEADER - 1..HEADER + length).ok_or(Bad::Short)?;
    if mask(crc32c(summed)) != stored {
        return Err(Bad::Sum);
    }
    Ok(Fragment { part, data: &summed[1..] })
}

/// Returns the data of every valid record in `file`.
pub(super) fn records(file: &[u8]) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    let mut open = Vec::new();
    for mut block in file.chunks(BLOCK) {
        while let Ok(found) = fragment(block) {
            block = &block[found.size()..];
            open.extend_from_slice(found.data);
            if matches!(found.part, Part::Whole | Part::Last) {
                records.push(std::mem::take(&mut open));
            }
        }
    }
    records
}

/// Returns the offset in a fragment of the single flipped bit that explains its wrong checksum, or `None` if
/// there is no such bit. Assumes that the length is correct.
fn one_flipped_bit(bytes: &[u8]) -> Option<usize> {
    let (stored, length, _) = header(bytes)?;
    let summed = bytes.get(HEADER - 1..HEADER + length)?;
    let sum = crc32c(summed);
    if (mask(sum) ^ stored).count_ones() == 1 {
        return Some(0);
    }
    // The sum is linear: a flipped bit changes it by an amount that depends on its place alone.
    let difference = sum ^ stored.wrapping_sub(MASK_DELTA).rotate_left(15);
    let mut of_bit = POLYNOMIAL;
    for at in (HEADER - 1..HEADER + length).rev() {
        for _ in 0..8 {
            if of_bit == difference {
                return Some(at);
            }
            of_bit = if of_bit & 1 == 1 { (of_bit >> 1) ^ POLYNOMIAL } else { of_bit >> 1 };
        }
    }
    None
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The last write did not reach the disk as a whole, and was not acknowledged.
    Torn,
    /// The last record holds unexpected bytes. It may be torn or corrupted.
    Unclear,
    /// A valid record follows `at` this offset, or in a later file. So the damaged record was synced.
    Followed { at: Option<u64> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Offset of the damaged record. Everything before it is valid.
    pub from: u64,
    /// Offset of the first invalid bytes.
    pub at: u64,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scan {
    pub(super) records: u64,
    /// The sequence number after the last of them; 0 when not known.
    pub(super) next_sequence: u64,
    /// Empty, or nothing but zeros.
    pub(super) blank: bool,
    pub(super) damage: Option<Damage>,
}

/// A file as numbered blocks, the last of which may be short.
pub(super) struct Blocks<R> {
    pub(super) length: u64,
    pub(super) read: R,
}

impl<R: FnMut(u64) -> io::Result<Vec<u8>>> Blocks<R> {
    fn count(&self) -> u64 {
        self.length.div_ceil(BLOCK as u64)
    }

    /// Reads a whole file. `next_sequence` is what the file before ended with.
    pub(super) fn scan(&mut self, next_sequence: u64) -> io::Result<Scan> {
        let mut walk = Walk { records: 0, next_sequence, open: None, ended: 0 };
        for number in 0..self.count() {
            let block = (self.read)(number)?;
            if let Err(stop) = walk.block(number * BLOCK as u64, &block) {
                let (follower, zeros_from) = self.look_behind(&walk, &stop, &block)?;
                let kind = match follower {
                    Some(_) => Kind::Followed { at: follower },
                    None if self.is_torn(&stop, &block, zeros_from) => Kind::Torn,
                    None => Kind::Unclear,
                };
                let damage = Damage { from: walk.open.unwrap_or(stop.at), at: stop.at, kind };
                return Ok(Scan { damage: Some(damage), blank: zeros_from == 0, ..walk.scan() });
            }
        }
        let mut scan = Scan { blank: self.length == 0, ..walk.scan() };
        if let Some(from) = walk.open {
            scan.damage = Some(Damage { from, at: self.length, kind: Kind::Torn });
        }
        Ok(scan)
    }

    /// Returns true if only a torn write explains the damaged tail. No record follows the tail.
    fn is_torn(&self, stop: &Stop, block: &[u8], zeros_from: u64) -> bool {
        let bytes = &block[stop.at as usize % BLOCK..];
        let torn_at = if zeros_from <= stop.at { stop.at } else { zeros_from.next_multiple_of(SECTOR) };
        // Before the tear everything is as it was written: the tear is in what is wrong, or it is none.
        let torn_within = |size: usize| torn_at < self.length.min(stop.at + size as u64);
        match stop.bad {
            Some(Bad::Short) => block.len() < BLOCK && !sound_but_for_its_length(bytes),
            Some(Bad::Kind) => torn_within(HEADER),
            Some(Bad::Sum) => {
                let size = HEADER + header(bytes).map_or(0, |(_, length, _)| length);
                // Before the tear nothing can have changed but by rot.
                let flipped = one_flipped_bit(bytes).is_some_and(|at| stop.at + (at as u64) < torn_at);
                torn_within(size) && !flipped && !sound_but_for_its_length(bytes)
            }
            None => false,
        }
    }

    /// Returns the offset of the first valid later record, and the offset from which all bytes are zero.
    fn look_behind(&mut self, walk: &Walk, stop: &Stop, first: &[u8]) -> io::Result<(Option<u64>, u64)> {
        let mut zeros_from = stop.at;
        let mut start = stop.at as usize % BLOCK;
        // A fragment that is sound and yet out of place is itself the beginning of a later record.
        let mut look_from = start + usize::from(stop.bad.is_some());
        for number in stop.at / BLOCK as u64..self.count() {
            let base = number * BLOCK as u64;
            let read;
            let block = if base == stop.at - stop.at % BLOCK as u64 {
                first
            } else {
                read = (self.read)(number)?;
                &read
            };
            if let Some(last) = block[start..].iter().rposition(|byte| *byte != 0) {
                zeros_from = base + (start + last + 1) as u64;
                let found = (look_from..block.len()).find(|at| walk.may_follow(&block[*at..]));
                if let Some(at) = found {
                    return Ok((Some(base + at as u64), zeros_from));
                }
            }
            start = 0;
            look_from = 0;
        }
        Ok((None, zeros_from))
    }
}

/// Returns true if the fragment is sound with another length: different in one bit, or up to the end.
fn sound_but_for_its_length(bytes: &[u8]) -> bool {
    let Some((stored, length, _)) = header(bytes) else { return false };
    let lengths = (0..16).map(|bit| length ^ 1 << bit).chain([bytes.len() - HEADER]);
    lengths
        .filter_map(|length| bytes.get(HEADER - 1..HEADER + length))
        .any(|data| mask(crc32c(data)) == stored)
}

/// Place and reason of the end of reading; `bad` is `None` for a sound fragment out of place.
struct Stop {
    at: u64,
    bad: Option<Bad>,
}

struct Walk {
    records: u64,
    next_sequence: u64,
    /// Offset of the record that is not yet complete.
    open: Option<u64>,
    /// The sequence number after the record that is not yet complete.
    ended: u64,
}

impl Walk {
    fn scan(&self) -> Scan {
        Scan { records: self.records, next_sequence: self.next_sequence, blank: false, damage: None }
    }

    fn block(&mut self, base: u64, block: &[u8]) -> Result<(), Stop> {
        let mut at = 0;
        while BLOCK - at >= HEADER && at < block.len() {
            let here = base + at as u64;
            let found = fragment(&block[at..]).map_err(|bad| Stop { at: here, bad: Some(bad) })?;
            self.take(here, &found).map_err(|()| Stop { at: here, bad: None })?;
            at += found.size();
        }
        Ok(())
    }

    fn take(&mut self, at: u64, found: &Fragment<'_>) -> Result<(), ()> {
        match (found.part, self.open) {
            (Part::Skipped, _) => return Ok(()),
            (Part::Whole | Part::First, None) => {
                let next = found.sequence().map(|(sequence, count)| sequence.saturating_add(count.into()));
                self.ended = next.unwrap_or(self.next_sequence);
                self.open = Some(at);
            }
            (Part::Middle | Part::Last, Some(_)) => {}
            _ => return Err(()),
        }
        if matches!(found.part, Part::Whole | Part::Last) {
            self.open = None;
            self.records += 1;
            self.next_sequence = self.ended;
        }
        Ok(())
    }

    /// Returns true if a later record begins here. `bytes` end with their block or with the file.
    fn may_follow(&self, bytes: &[u8]) -> bool {
        let part = header(bytes).and_then(|(_, _, kind)| Part::of(kind));
        if !matches!(part, Some(Part::Whole | Part::First)) {
            return false;
        }
        let Ok(found) = fragment(bytes) else { return false };
        let until = self.next_sequence.saturating_add(SEQUENCES_AHEAD_MAX);
        match (found.part, found.sequence()) {
            // The first of several fills its block, and may be too short to show a number.
            (Part::First, _) if found.size() < bytes.len() => false,
            (Part::First, None) => true,
            (_, None) => false,
            (_, Some((sequence, _))) => {
                self.next_sequence == 0 || (self.next_sequence..until).contains(&sequence)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_is_found_wherever_it_is_and_two_are_not_one() {
        let summed: Vec<u8> = (0..5001u32).map(|n| (n * 7 % 251) as u8).collect();
        let stored = mask(crc32c(&summed)).to_le_bytes();
        let whole = [stored.as_slice(), &5000u16.to_le_bytes(), &summed].concat();
        for at in [6, 7, 77, 2500, 5006] {
            for bit in 0..8 {
                let mut flipped = whole.clone();
                flipped[at] ^= 1 << bit;
                assert_eq!(one_flipped_bit(&flipped), Some(at));
                flipped[(at + 100) % 5000 + 6] ^= 0x10;
                assert_eq!(one_flipped_bit(&flipped), None);
            }
        }
        let mut flipped = whole;
        flipped[1] ^= 4;
        assert_eq!(one_flipped_bit(&flipped), Some(0));
    }
}

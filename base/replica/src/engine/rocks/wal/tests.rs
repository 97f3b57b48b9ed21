//! Every place a log file can be cut, zeroed or flipped; and real logs, damaged on a real disk.

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use openraft::vote::RaftLeaderId;
use proptest::prelude::*;
use world::GroupId;

use super::scan::{HEADER, mask};
use super::*;
use crate::engine::conformance::SMALL;
use crate::engine::rocks::{Memory, Mode, RocksEngine, options};
use crate::engine::{Batch, Engine, EngineError};
use crate::log::{LogStore, LogWriter};
use crate::testing::{MemoryView, copy_image};
use crate::types::{LeaderId, Vote};

/// Large enough that everything stands in one write-ahead file.
const MEMORY: Memory = Memory { write_buffer_bytes: 8 << 20, block_cache_bytes: 1 << 20, background_jobs: 2 };

/// A log file as RocksDB writes it: records with ascending sequence numbers, each `sizes` long.
struct Written {
    bytes: Vec<u8>,
    /// Offsets of all records, and of the end.
    begins: Vec<u64>,
}

fn written(sizes: &[usize], fill: impl Fn(usize) -> u8) -> Written {
    let mut written = Written { bytes: Vec::new(), begins: Vec::new() };
    for (number, size) in sizes.iter().enumerate() {
        let mut data = (100 + number as u64).to_le_bytes().to_vec();
        data.extend(1u32.to_le_bytes());
        data.extend((0..*size).map(&fill));
        append(&mut written, &data);
    }
    written.begins.push(written.bytes.len() as u64);
    written
}

fn append(written: &mut Written, mut data: &[u8]) {
    let mut first = true;
    loop {
        let left = BLOCK - written.bytes.len() % BLOCK;
        if left < HEADER {
            written.bytes.extend(std::iter::repeat_n(0, left));
            continue;
        }
        if first {
            written.begins.push(written.bytes.len() as u64);
        }
        let (piece, rest) = data.split_at(data.len().min(left - HEADER));
        let kind = match (first, rest.is_empty()) {
            (true, true) => 1u8,
            (true, false) => 2,
            (false, false) => 3,
            (false, true) => 4,
        };
        let summed = [&[kind], piece].concat();
        written.bytes.extend(mask(crc32c::crc32c(&summed)).to_le_bytes());
        written.bytes.extend((piece.len() as u16).to_le_bytes());
        written.bytes.extend(summed);
        data = rest;
        first = false;
        if data.is_empty() {
            return;
        }
    }
}

fn scan(bytes: &[u8]) -> scan::Scan {
    let read = |number: u64| {
        let from = number as usize * BLOCK;
        Ok(bytes[from..bytes.len().min(from + BLOCK)].to_vec())
    };
    Blocks { length: bytes.len() as u64, read }.scan(0).expect("memory is readable")
}

fn kind(bytes: &[u8]) -> Option<Kind> {
    scan(bytes).damage.map(|damage| damage.kind)
}

fn mixed(at: usize) -> u8 {
    (at as u32).wrapping_mul(2_654_435_761).to_be_bytes()[1] | 1
}

#[test]
fn a_log_cut_off_anywhere_is_sound_or_torn_and_keeps_every_record_before() {
    let log = written(&[40, 300, 5, 70_000, 1], mixed);
    assert_eq!(scan(&log.bytes).records, 5);
    for length in (0..2000).chain(30_000..35_000).chain(log.bytes.len() - 2000..log.bytes.len()) {
        let found = scan(&log.bytes[..length]);
        let whole = log.begins[1..].iter().filter(|end| **end <= length as u64).count() as u64;
        assert_eq!(found.records, whole, "cut at {length}");
        match found.damage {
            // A record may end inside the padding of a block.
            None => assert!(scan(&log.bytes[..log.begins[whole as usize] as usize]).records == whole),
            Some(damage) => {
                assert_eq!(damage.kind, Kind::Torn, "cut at {length}");
                assert_eq!(damage.from, log.begins[whole as usize], "cut at {length}");
            }
        }
    }
}

#[test]
fn a_last_record_full_of_zeros_from_any_sector_on_is_torn() {
    let log = written(&[40, 300, 5, 70_000], mixed);
    let last = log.begins[3] as usize;
    let sectors = (last..log.bytes.len()).filter(|at| at % 512 == 0);
    for from in std::iter::once(last).chain(sectors) {
        let mut bytes = log.bytes.clone();
        bytes[from..].fill(0);
        let damage = scan(&bytes).damage.unwrap_or_else(|| panic!("zeros from {from}: sound"));
        assert_eq!((damage.from, damage.kind), (last as u64, Kind::Torn), "zeros from {from}");
        // And with the length written long before the data.
        bytes.extend([0; 4096]);
        assert_eq!(kind(&bytes), Some(Kind::Torn), "zeros from {from}, and longer");
    }
}

/// A file of several records that end with zeros, so that a flipped bit before looks like a tear at first.
#[test]
fn no_flipped_bit_anywhere_is_taken_for_a_torn_record_or_overlooked() {
    let zeros_behind = |at: usize| if at < 90 { mixed(at) } else { 0 };
    let log = written(&[40, 700, 5, 1200], zeros_behind);
    assert_eq!(kind(&log.bytes), None);
    let last = log.begins[3] as usize;
    for at in 0..log.bytes.len() {
        for bit in 0..8 {
            let mut bytes = log.bytes.clone();
            bytes[at] ^= 1 << bit;
            let found = kind(&bytes);
            let is_right = match found {
                Some(Kind::Followed { .. }) => at < last,
                Some(Kind::Unclear) => at >= last,
                Some(Kind::Torn) | None => false,
            };
            assert!(is_right, "bit {bit} of byte {at} (the last record begins at {last}): {found:?}");
        }
    }
}

#[test]
fn a_hole_of_zeros_between_records_is_damage_although_rocksdb_skips_it() {
    let log = written(&[500, 500, 500, 500], mixed);
    let mut bytes = log.bytes.clone();
    bytes[log.begins[1] as usize..log.begins[2] as usize].fill(0);
    let next = log.begins[2];
    assert_eq!(kind(&bytes), Some(Kind::Followed { at: Some(next) }));
    // A whole block of it, with a record that begins in the next one.
    let mut bytes = written(&[500, 32_000, 32_000, 32_000, 500], mixed).bytes;
    bytes[BLOCK..2 * BLOCK].fill(0);
    assert!(matches!(kind(&bytes), Some(Kind::Followed { at: Some(_) })));
}

#[test]
fn a_record_inside_a_torn_record_is_not_taken_for_a_later_one() {
    let inner = written(&[200], mixed).bytes;
    let log = written(&[40, 2000], |at| *inner.get(at).unwrap_or(&7));
    assert_eq!(kind(&log.bytes[..log.bytes.len() - 10]), Some(Kind::Torn));
}

proptest! {
    #[test]
    fn garbage_at_the_end_is_never_taken_for_sound(
        sizes in prop::collection::vec(0usize..40_000, 1..6),
        garbage in prop::collection::vec(any::<u8>(), 1..600),
        back in 0usize..600,
    ) {
        let log = written(&sizes, mixed);
        let last = log.begins[sizes.len() - 1] as usize;
        let from = log.bytes.len().saturating_sub(back).max(last);
        let mut bytes = log.bytes[..from].to_vec();
        bytes.extend(&garbage);
        let found = scan(&bytes);
        prop_assert!(found.records >= sizes.len() as u64 - 1);
        let unchanged = bytes.starts_with(&log.bytes);
        prop_assert!(found.damage.is_some() || garbage.len() < HEADER || bytes == log.bytes);
        prop_assert!(found.records == sizes.len() as u64 - u64::from(!unchanged));
        let ends = |damage: Damage| damage.from >= last as u64 && !matches!(damage.kind, Kind::Followed { .. });
        prop_assert!(found.damage.is_none_or(ends));
    }
}

/// A real log of durable records, as a kill leaves it.
fn killed_log() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let directory = tempfile::tempdir().expect("a directory");
    let live = directory.path().join("live");
    let image = directory.path().join("image");
    let engine = RocksEngine::open(&live, Mode::Log, MEMORY).expect("new");
    for number in 0..50u32 {
        let value = vec![7; if number % 10 == 9 { 40_000 } else { 300 }];
        let batch = Batch::with(|batch| batch.put(format!("key{number:04}"), value));
        engine.write_durable(batch).expect("healthy");
    }
    copy_image(&live, &image);
    let (_, wal) = names(&image).expect("readable").pop().expect("a WAL");
    (directory, image, wal)
}

fn count(engine: &RocksEngine) -> usize {
    MemoryView::copy_of(engine).iter().count()
}

fn refused(dir: &Path, mode: Mode) -> String {
    match RocksEngine::open(dir, mode, MEMORY) {
        Err(EngineError::Corrupt(text)) => text,
        Err(other) => panic!("not refused as damaged: {other}"),
        Ok(engine) => panic!("opened with {} pairs", count(&engine)),
    }
}

fn change(wal: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let before = std::fs::read(wal).expect("readable");
    let mut after = before.clone();
    change(&mut after);
    std::fs::write(wal, after).expect("writable");
    before
}

#[test]
fn a_log_torn_by_zeros_opens_without_its_last_record_and_keeps_a_copy_of_it() {
    let (_directory, image, wal) = killed_log();
    let before = change(&wal, |bytes| {
        let from = (bytes.len() - 30_000).next_multiple_of(512);
        bytes[from..].fill(0);
    });
    let engine = RocksEngine::open(&image, Mode::Log, MEMORY).expect("torn by a power cut");
    assert_eq!(count(&engine), 49);
    let mut files = std::fs::read_dir(&image).expect("readable").flatten();
    let copy = files.find(|file| file.file_name().to_string_lossy().contains(".cut-off-at-"));
    let rest = copy.expect("a copy").metadata().expect("there").len();
    assert!((40_000..41_000).contains(&rest), "the last record, and not {rest} of {}", before.len());
}

#[test]
fn garbage_in_the_last_record_is_refused_and_trimmed_on_the_operators_word() {
    let (_directory, image, wal) = killed_log();
    change(&wal, |bytes| {
        let from = bytes.len() - 100;
        bytes[from..].fill(0xa7);
    });
    let text = refused(&image, Mode::Log);
    assert!(text.contains("kv log trim"), "{text}");
    assert!(text.contains("kv member replace"), "{text}");
    assert_eq!(refused(&image, Mode::Log), text, "looking changes nothing");
    let cuts = trim(&image).expect("the last record");
    assert_eq!(cuts.len(), 1);
    assert!(cuts[0].copy.exists());
    let engine = RocksEngine::open(&image, Mode::Log, MEMORY).expect("trimmed");
    assert_eq!(count(&engine), 49);
    assert!(matches!(trim(&image), Err(TrimError::Held(_))), "trimmed under a running node");
    assert!(matches!(inspect(&image), Err(TrimError::Held(_))), "what is being written looks torn");
    assert!(matches!(RocksEngine::open(&image, Mode::Log, MEMORY), Err(EngineError::Failed(_))));
}

#[test]
fn what_a_sound_record_follows_is_refused_with_advice_and_not_trimmed() {
    let zeroed = |bytes: &mut Vec<u8>| {
        let middle = bytes.len() / 2 / 512 * 512;
        bytes[middle..middle + 512].fill(0);
    };
    let flipped = |bytes: &mut Vec<u8>| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0x10;
    };
    for damage in [&zeroed as &dyn Fn(&mut Vec<u8>), &flipped] {
        let (_directory, image, wal) = killed_log();
        change(&wal, damage);
        let damaged = std::fs::read(&wal).expect("readable");
        let text = refused(&image, Mode::Log);
        assert!(text.contains("a valid record follows"), "{text}");
        assert!(!text.contains("trim"), "{text}");
        assert!(text.contains("kv member replace"), "{text}");
        assert!(matches!(trim(&image), Err(TrimError::Refused(_))));
        assert_eq!(std::fs::read(&wal).expect("readable"), damaged, "a refusal changes nothing");
    }
}

#[test]
fn damage_that_a_later_file_follows_is_refused() {
    let (_directory, image, wal) = killed_log();
    change(&wal, |bytes| bytes.truncate(bytes.len() - 20));
    let (name, _) = names(&image).expect("readable").pop().expect("a WAL");
    let later = image.join(format!("{:06}.log", name[..6].parse::<u64>().expect("a number") + 1));
    std::fs::write(&later, written(&[10], mixed).bytes).expect("written");
    assert!(refused(&image, Mode::Log).contains("in a later file"));
    std::fs::write(&later, b"").expect("written");
    let engine = RocksEngine::open(&image, Mode::Log, MEMORY).expect("an empty file follows nothing");
    assert_eq!(count(&engine), 49);
}

/// An older file that waits to be flushed looks like a whole log. Without the newest one the member has
/// forgotten its last vote, and can vote twice in that term.
#[tokio::test]
async fn a_log_that_lost_its_newest_file_with_a_vote_is_refused_although_an_older_one_is_there() {
    let directory = tempfile::tempdir().expect("a directory");
    let live = directory.path().join("live");
    let image = directory.path().join("image");
    let mut options = options(Mode::Log, SMALL);
    options.set_min_write_buffer_number_to_merge(2);
    let flow = super::super::FlowControl::new(SMALL.write_buffer_bytes, true);
    let engine = RocksEngine::open_with(&live, Mode::Log, &options, flow).expect("new");
    let writer = LogWriter::start_thread(engine.clone()).expect("a thread");
    let mut log = LogStore::open(GroupId(1), engine.clone(), writer.clone()).expect("empty");
    let vote = |term| Vote { leader_id: LeaderId::new(term, 257), committed: false };
    let mut term = 0;
    while names(&live).expect("readable").len() < 2 {
        term += 1;
        log.save_vote(&vote(term)).await.expect("durable");
    }
    writer.stop();
    drop((log, writer, engine));
    copy_image(&live, &image);
    let (_, newest) = names(&image).expect("readable").pop().expect("a WAL");
    std::fs::remove_file(newest).expect("removed");
    assert!(refused(&image, Mode::Log).contains("its newest write-ahead file is gone"));
    let engine = RocksEngine::open(&live, Mode::Log, SMALL).expect("whole");
    let writer = LogWriter::start_thread(engine.clone()).expect("a thread");
    let mut log = LogStore::open(GroupId(1), engine, writer.clone()).expect("whole");
    assert_eq!(log.get_log_reader().await.read_vote().await.expect("known"), Some(vote(term)));
    writer.stop();
}

#[test]
fn a_state_with_anything_in_its_write_ahead_log_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = RocksEngine::open(directory.path(), Mode::State, MEMORY).expect("new");
    engine.write_durable(Batch::with(|batch| batch.put("key", "value"))).expect("healthy");
    drop(engine);
    drop(RocksEngine::open(directory.path(), Mode::State, MEMORY).expect("its own"));
    let (_, wal) = names(directory.path()).expect("readable").pop().expect("a WAL");
    std::fs::write(wal, written(&[10], mixed).bytes).expect("written");
    assert!(refused(directory.path(), Mode::State).contains("never writes there"));
}

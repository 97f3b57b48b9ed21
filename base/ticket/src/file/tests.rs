//! Files that were cut, grown, swapped or altered anywhere must not load.

use std::fs;

use world::disk::RealDisk;

use super::*;

const COUNT: u32 = 2 * CHUNK_RECORDS + 1;

fn record(index: u32) -> Record {
    let mut bytes = [0u8; RECORD_LEN];
    bytes[..4].copy_from_slice(&index.to_be_bytes());
    Record(bytes)
}

fn header(count: u32) -> TicketFileHeader {
    let event = EventTag::of("spring-2016");
    let build = BuildId([7; 16]);
    let home = "b2".parse().expect("a node");
    TicketFileHeader { event, build, slot: SlotNo(3), home, no: FileNo(12), count }
}

fn file_of(header: &TicketFileHeader, records: impl IntoIterator<Item = Record>) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_to(&mut bytes, header, records).expect("memory");
    bytes
}

#[track_caller]
fn check_refused<T>(outcome: Result<T, FileError>, words: &str) {
    let error = outcome.err().expect("a refusal").to_string();
    assert!(error.contains(words), "expected {words:?}: {error}");
    assert!(error.contains("000012.hbt"), "expected {words:?}: {error}");
}

/// A written file and the roster's entry of it.
struct Fixture {
    _dir: tempfile::TempDir,
    path: PathBuf,
    entry: FileEntry,
}

impl Fixture {
    fn new(count: u32) -> Fixture {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("000012.hbt");
        let header = header(count);
        let written = write_file(&path, &header, (0..count).map(record)).expect("written");
        let TicketFileHeader { slot, home, no, .. } = header;
        let Written { size_bytes, digest } = written;
        let entry =
            FileEntry { amendment: None, no, slot, home, holders: vec![home], count, size_bytes, digest };
        Fixture { _dir: dir, path, entry }
    }

    fn load(&self) -> Result<TicketFile, FileError> {
        TicketFile::load(&RealDisk, &self.path, &self.entry)
    }

    /// Loads the file after its bytes were changed, and puts the genuine ones back.
    fn load_changed(&self, change: impl FnOnce(&mut Vec<u8>)) -> Result<TicketFile, FileError> {
        let genuine = fs::read(&self.path).expect("read");
        let mut bytes = genuine.clone();
        change(&mut bytes);
        fs::write(&self.path, &bytes).expect("write");
        let loaded = self.load();
        fs::write(&self.path, &genuine).expect("write");
        loaded
    }
}

#[test]
fn a_written_file_loads_and_gives_its_records() {
    for count in [0, 1, CHUNK_RECORDS - 1, CHUNK_RECORDS, CHUNK_RECORDS + 1, COUNT] {
        let fixture = Fixture::new(count);
        let file = fixture.load().expect("loads");
        assert_eq!((file.count(), *file.header()), (count, header(count)));
        assert!(file.records().eq((0..count).map(record)));
    }
}

#[test]
fn a_file_cut_anywhere_or_grown_is_refused_by_its_length() {
    let fixture = Fixture::new(COUNT);
    let len = fixture.entry.size_bytes as usize;
    let body_sizes = [0, RECORD_LEN, CHUNK_LEN, 2 * CHUNK_LEN, COUNT as usize * RECORD_LEN];
    let body_edges = body_sizes.map(|size| FILE_HEADER_LEN + size);
    let edges = [1, body_edges[4] + DIGEST_LEN, len - DIGEST_LEN, len, len + RECORD_LEN];
    let sizes = body_edges.into_iter().chain(edges).flat_map(|edge| [edge - 1, edge, edge + 1]);
    for size in sizes.filter(|size| *size != len) {
        let loaded = fixture.load_changed(|bytes| bytes.resize(size, 0));
        check_refused(
            loaded,
            &format!("it has {size} bytes, but the roster says {len}: it was truncated or extended"),
        );
    }
    assert!(fixture.load().is_ok());
}

#[test]
fn a_bit_flipped_anywhere_is_found_and_named() {
    let fixture = Fixture::new(5);
    let len = fixture.entry.size_bytes as usize;
    for bit in 0..len * 8 {
        let words = match bit / 8 {
            0..8 => "not a ticket file",
            8..10 => "has version",
            10..16 | 40..52 => "is the wrong ticket file",
            byte if (FILE_HEADER_LEN..len - DIGEST_LEN).contains(&byte) => "damaged in records 0 to 4",
            _ => "damaged outside its records",
        };
        check_refused(fixture.load_changed(|bytes| bytes[bit / 8] ^= 1 << (bit % 8)), words);
    }
}

#[test]
fn a_damaged_chunk_is_named_by_its_records() {
    let fixture = Fixture::new(COUNT);
    for (index, records) in
        [(0, "0 to 4095"), (4_095, "0 to 4095"), (4_096, "4096 to 8191"), (8_192, "8192 to 8192")]
    {
        let at = FILE_HEADER_LEN + index * RECORD_LEN + 25;
        check_refused(fixture.load_changed(|bytes| bytes[at] ^= 1), &format!("in records {records}:"));
    }
}

#[test]
fn a_file_in_anothers_place_is_refused_by_what_differs() {
    let fixture = Fixture::new(5);
    let check = |change: &dyn Fn(&mut TicketFileHeader), expected: &str| {
        let mut header = header(5);
        change(&mut header);
        check_refused(fixture.load_changed(|old| *old = file_of(&header, (0..5).map(record))), expected);
    };
    check(&|header| header.slot = SlotNo(4), "its slot is 4, but the roster says 3");
    check(
        &|header| header.home = "a1".parse().expect("a node"),
        "its home node is a1, but the roster says b2",
    );
    check(&|header| header.no = FileNo(13), "its file number is 13, but the roster says 12");
    let other_build = "intact, but it is not the file in the signed roster (it belongs to build 08080808080808080808080808080808)";
    check(&|header| header.build = BuildId([8; 16]), other_build);
    check(&|header| header.event = EventTag::of("spring-2017"), "intact, but it is not the file");
    let other_records = fixture.load_changed(|old| *old = file_of(&header(5), (1..6).map(record)));
    check_refused(other_records, "intact, but it is not the file");
}

#[test]
fn an_entry_that_cannot_be_is_refused_before_anything_is_read() {
    let mut fixture = Fixture::new(5);
    fs::remove_file(&fixture.path).expect("removed");
    check_refused(fixture.load(), "No such file");
    for (count, size_bytes) in [
        (5, file_size(5) + 1),
        (FILE_RECORDS_MAX + 1, file_size(FILE_RECORDS_MAX + 1)),
        (u32::MAX, file_size(u32::MAX)),
    ] {
        fixture.entry.count = count;
        fixture.entry.size_bytes = size_bytes;
        check_refused(fixture.load(), "its entry in the roster is invalid");
    }
}

#[test]
fn more_or_fewer_records_than_promised_stop_the_build() {
    for count in [1, 3] {
        let file = std::panic::catch_unwind(|| file_of(&header(2), (0..count).map(record)));
        assert!(file.is_err(), "{count} records");
    }
}

#[test]
fn a_range_is_read_across_chunks_and_holds_nothing_else() {
    let fixture = Fixture::new(COUNT);
    let file = CheckedFile::check(&RealDisk, &fixture.path, &fixture.entry).expect("sound");
    for range in [0..1, 5..COUNT, CHUNK_RECORDS - 1..CHUNK_RECORDS + 1, COUNT - 1..COUNT, 0..COUNT] {
        let records = file.read(&RealDisk, range.clone()).expect("a range of the file");
        for index in range.clone() {
            assert_eq!(records.record(index), Some(record(index)), "{range:?}");
        }
        assert_eq!(records.record(range.end), None);
        assert_eq!(range.start.checked_sub(1).and_then(|before| records.record(before)), None);
    }
    for range in [0..COUNT + 1, 7..7, COUNT..COUNT + 1] {
        check_refused(file.read(&RealDisk, range), "it has no record");
    }
}

#[test]
fn a_file_altered_after_its_check_gives_no_altered_record() {
    let fixture = Fixture::new(COUNT);
    let file = CheckedFile::check(&RealDisk, &fixture.path, &fixture.entry).expect("sound");
    let mut bytes = fs::read(&fixture.path).expect("read");
    bytes[FILE_HEADER_LEN + CHUNK_LEN] ^= 1;
    fs::write(&fixture.path, &bytes).expect("write");
    check_refused(file.read(&RealDisk, CHUNK_RECORDS..CHUNK_RECORDS + 2), "damaged in records 4096 to 8191");
    assert!(file.read(&RealDisk, 0..CHUNK_RECORDS).is_ok(), "the other chunks are sound");
}

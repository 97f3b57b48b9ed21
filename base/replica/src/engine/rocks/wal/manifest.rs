//! Finds the loss of the newest write-ahead file. RocksDB does not: its manifest names closed files only.
//!
//! ```text
//!   manifest = records, as in a log file (`scan`)
//!   record   = fields: tag varint | number varint                                tags 2, 3, 4, 9 and 10
//!                      8199 varint | length varint | number of a file varint | …  that file is closed
//!                      others, which never stand in a record with the last
//! ```
//! A file is closed in the manifest after the next one and its name are durable, and before the first durable
//! write to that one returns. So the newest file on disk is newer than every closed one, or votes and entries
//! were lost with it. This needs the log's one writer: a sync (`SyncWAL`) beside a write that begins a file
//! closes the one before too early, and a power cut then would look like a loss.
//!
//! Not here: the end of the newest file, which may be cut off where a record begins (docs/adr/0012).

use std::path::Path;

use prost::decode_length_delimiter as varint;

use super::{names, scan};

/// The manifest of an instance that was never opened to the end: a whole start replaces it.
const MANIFEST_OF_NONE: &str = "MANIFEST-000001";
const CLOSED_FILE: usize = 8199;

/// Returns true if the instance in `dir` has lost its newest write-ahead file. There always is one, except
/// after a process that was killed in its very first start.
pub(in crate::engine::rocks) fn lost_the_newest(dir: &Path) -> bool {
    let Ok(current) = std::fs::read_to_string(dir.join("CURRENT")) else { return false };
    let current = current.trim_end();
    // RocksDB itself refuses what cannot be read.
    let (Ok(manifest), Ok(files)) = (std::fs::read(dir.join(current)), names(dir)) else { return false };
    let newest = files.last().and_then(|(name, _)| name.strip_suffix(".log")?.parse::<usize>().ok());
    current != MANIFEST_OF_NONE && newest <= newest_closed(&manifest)
}

fn newest_closed(manifest: &[u8]) -> Option<usize> {
    scan::records(manifest).iter().filter_map(|record| closed(record)).max()
}

/// Returns the newest of the files that a record closes: the last.
fn closed(mut record: &[u8]) -> Option<usize> {
    let mut newest = None;
    while let Ok(tag) = varint(&mut record) {
        match tag {
            2..=4 | 9 | 10 => drop(varint(&mut record)),
            CLOSED_FILE => {
                let length = varint(&mut record).ok()?;
                let (file, rest) = record.split_at_checked(length)?;
                newest = varint(file).ok();
                record = rest;
            }
            _ => break,
        }
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::conformance::SMALL;
    use crate::engine::rocks::{Mode, RocksEngine};

    #[test]
    fn a_log_whose_very_first_start_was_killed_starts_anew() {
        let directory = tempfile::tempdir().expect("a directory");
        for (manifest, is_lost) in [("MANIFEST-000001", false), ("MANIFEST-000005", true)] {
            std::fs::write(directory.path().join("CURRENT"), format!("{manifest}\n")).expect("written");
            std::fs::write(directory.path().join(manifest), "").expect("written");
            assert_eq!(lost_the_newest(directory.path()), is_lost, "RocksDB makes its log after the first");
        }
        drop(RocksEngine::open(&directory.path().join("new"), Mode::Log, SMALL).expect("new"));
        let opened = std::fs::read_to_string(directory.path().join("new/CURRENT")).expect("there");
        assert_ne!(opened.trim_end(), MANIFEST_OF_NONE, "RocksDB keeps its first manifest now: look again");
    }
}

//! Detects the loss of the newest write-ahead file. RocksDB cannot, because its manifest lists only closed
//! files.
//!
//! ```text
//!   manifest = records, as in a log file (`scan`)
//!   record   = fields: tag varint | number varint                                tags 2, 3, 4, 9 and 10
//!                      8199 varint | length varint | number of a file varint | …  that file is closed
//!                      others, which never share a record with tag 8199
//! ```
//!
//! The manifest marks a file as closed after the next file and its name are durable, and before the first
//! durable write to that next file returns. So the newest file on disk must be newer than every closed file;
//! otherwise votes and entries were lost. This relies on the log having one writer. A sync (`SyncWAL`) during
//! a write that starts a new file would close the previous file too early, and a power cut would then look
//! like a loss.
//!
//! Not here: a newest file that was truncated exactly at a record boundary (docs/design/replication.md).

use std::path::Path;

use prost::decode_length_delimiter as varint;

use super::{names, scan};

/// The manifest of an instance whose first open never finished. A complete open replaces it.
const MANIFEST_OF_NONE: &str = "MANIFEST-000001";
const CLOSED_FILE: usize = 8199;

/// Returns true if the instance in `dir` has lost its newest write-ahead file. An instance always has one,
/// unless its process was killed during the very first start.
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

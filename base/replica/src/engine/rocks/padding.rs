//! Pads the states of stopped nodes with copies of their records. A benchmark gets in minutes a store that would
//! take hours to fill.
//!
//! A copy has its record's value, and its key with a number behind it. So copies lie among the real records, and a
//! lookup or a compaction meets them as it would meet those. They form three levels, each a tenth of the one below,
//! as in a store that has grown to this size. All states share the files through hard links.
//!
//! Invariant: every state keeps its own records.
//!
//! Not here: any use but a benchmark. No machine can read the copies, and a crash may leave a node without a state.

use std::fmt::Display;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rocksdb::{IngestExternalFileOptions, Options, SstFileWriter};

use super::{
    LARGE_BATCH_BYTES, Memory, Mode, RocksEngine, STATE_FILE_BYTES_MIN, STATE_FILE_GROWTH, engine_error,
    options,
};
use crate::engine::{Batch, Engine, EngineError, scan};

/// RocksDB's ratio of the sizes of two levels.
const LEVEL_RATIO: u32 = 10;

/// Adds `copies` copies of each record of the first state that `is_padded` selects, to all states. No selected key may
/// begin with another one.
pub fn pad(states: &[PathBuf], copies: u32, is_padded: &dyn Fn(&[u8]) -> bool) -> Result<(), EngineError> {
    let Some(first) = states.first() else { return Ok(()) };
    let scratch = first.with_extension("copies");
    fs::create_dir(&scratch).map_err(failed_in(&scratch))?;
    let sample = RocksEngine::open(first, Mode::State, Memory::default())?;
    let options = options(Mode::State, Memory::default());
    let mut levels = Vec::new();
    let mut file_bytes = STATE_FILE_BYTES_MIN;
    for numbers in numbers_by_level(copies) {
        let stem = scratch.join(numbers.start.to_string());
        let level = Level { options: &options, stem, file_bytes, files: Vec::new(), open: None };
        levels.push(level.write(&sample, numbers, is_padded)?);
        file_bytes *= u64::from(STATE_FILE_GROWTH);
    }
    drop(sample);
    for state in states {
        rebuild(state, &levels)?;
    }
    fs::remove_dir_all(&scratch).map_err(failed_in(&scratch))
}

/// Divides the numbers of the copies among the levels, the smallest first.
fn numbers_by_level(copies: u32) -> impl Iterator<Item = Range<u32>> {
    let above_bottom = copies / LEVEL_RATIO;
    let top = above_bottom / LEVEL_RATIO;
    [0..top, top..above_bottom, above_bottom..copies].into_iter().filter(|numbers| !numbers.is_empty())
}

/// The files of one level, while they are written.
struct Level<'o> {
    options: &'o Options,
    stem: PathBuf,
    file_bytes: u64,
    files: Vec<PathBuf>,
    open: Option<SstFileWriter<'o>>,
}

impl Level<'_> {
    fn write(
        mut self,
        sample: &RocksEngine,
        numbers: Range<u32>,
        is_padded: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<PathBuf>, EngineError> {
        scan(sample, b"", b"", |key, value| {
            if is_padded(key) {
                self.put_copies(key, value, numbers.clone()).map_err(|error| engine_error(&error))?;
            }
            Ok(true)
        })?;
        if let Some(mut last) = self.open {
            last.finish().map_err(|error| engine_error(&error))?;
        }
        Ok(self.files)
    }

    fn put_copies(&mut self, key: &[u8], value: &[u8], numbers: Range<u32>) -> Result<(), rocksdb::Error> {
        let mut file = match self.open.take() {
            Some(file) => file,
            None => {
                let path = self.stem.with_extension(self.files.len().to_string());
                let file = SstFileWriter::create(self.options);
                file.open(&path)?;
                self.files.push(path);
                file
            }
        };
        for number in numbers {
            file.put([key, &number.to_be_bytes()].concat(), value)?;
        }
        if self.file_bytes <= file.file_size() {
            return file.finish();
        }
        self.open = Some(file);
        Ok(())
    }
}

/// Replaces a state by a new one with the levels at its bottom. RocksDB would put them above existing records.
fn rebuild(state: &Path, levels: &[Vec<PathBuf>]) -> Result<(), EngineError> {
    let padded = state.with_extension("padded");
    let engine = RocksEngine::open(&padded, Mode::State, Memory::default())?;
    for files in levels.iter().rev().filter(|files| !files.is_empty()) {
        ingest(&engine, files)?;
    }
    copy(&*RocksEngine::open(state, Mode::State, Memory::default())?, &engine)?;
    drop(engine);
    fs::remove_dir_all(state).map_err(failed_in(state))?;
    fs::rename(&padded, state).map_err(failed_in(state))
}

fn ingest(engine: &RocksEngine, files: &[PathBuf]) -> Result<(), EngineError> {
    let mut links = Vec::new();
    for file in files {
        let link = file.with_added_extension("link");
        fs::hard_link(file, &link).map_err(failed_in(&link))?;
        links.push(link);
    }
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    engine.db.ingest_external_file_opts(&options, links).map_err(|error| engine_error(&error))
}

fn copy(from: &RocksEngine, to: &RocksEngine) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    scan(from, b"", b"", |key, value| {
        batch.put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        if LARGE_BATCH_BYTES <= batch.size_bytes() {
            to.write(std::mem::take(&mut batch))?;
        }
        Ok(true)
    })?;
    to.write_durable(batch)
}

fn failed_in<E: Display>(path: &Path) -> impl Fn(E) -> EngineError {
    move |error| EngineError::Failed(format!("cannot pad the store in {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::View;
    use crate::engine::conformance::SMALL;

    #[test]
    fn every_state_gets_the_copies_of_the_selected_records_and_keeps_its_own() {
        let directory = tempfile::tempdir().expect("a directory");
        let names = ["first", "second"];
        let states = names.map(|name| directory.path().join(name));
        for (state, name) in states.iter().zip(names) {
            let mut batch = Batch::default();
            batch.put("owner", name);
            batch.put("row/1", "one");
            batch.put("row/2", "two");
            RocksEngine::open(state, Mode::State, SMALL).expect("new").write_durable(batch).expect("healthy");
        }

        pad(&states, 250, &|key| key.starts_with(b"row/")).expect("padded");

        for (state, name) in states.iter().zip(names) {
            let engine = RocksEngine::open(state, Mode::State, SMALL).expect("opens");
            assert_eq!(engine.get(b"owner"), Ok(Some(Bytes::from(name))));
            let mut values = Vec::new();
            let found = scan(&*engine, b"", b"", |_, value| {
                values.push(value.to_vec());
                Ok(true)
            });
            assert_eq!(found, Ok(()));
            assert_eq!(values[1..], [vec![b"one"; 251], vec![b"two"; 251]].concat());
        }
    }
}

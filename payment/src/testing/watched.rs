//! A KV and a disk that count what is read, and let a test step in.
//!
//! Invariant: every call is passed on. Only the pages of scans over rows are shorter, and no file is synced.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kvsvr::api::{
    Compare, ControlOp, DataKey, KeyValue, Kv, KvError, RangePage, TxnOutcome, Unit, UnitOutcome, Watch,
};
use parking_lot::Mutex;
use world::disk::{Disk, Draft, Opened, RealDisk};

use crate::keyspace;
use crate::reconcile::Sources;

/// Rows in a page, so that a small event has many pages.
const ROWS_PER_PAGE: usize = 2;

pub struct Watched {
    kv: Arc<dyn Kv>,
    /// How often scans have returned each row.
    pub rows: Mutex<BTreeMap<Bytes, u32>>,
    /// How often each file was read whole.
    pub files: Mutex<BTreeMap<PathBuf, u32>>,
    /// Work that is done before the next commands are executed.
    pub before_commands: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Watched {
    /// Returns the same sources with their KV and disk watched.
    pub fn over(sources: Sources) -> (Sources, Arc<Watched>) {
        let watched = Arc::new(Watched {
            kv: Arc::clone(&sources.kv),
            rows: Mutex::default(),
            files: Mutex::default(),
            before_commands: Mutex::default(),
        });
        (Sources { kv: watched.clone(), disk: watched.clone(), ..sources }, watched)
    }
}

#[async_trait]
impl Kv for Watched {
    async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, KvError> {
        self.kv.get(key).await
    }

    async fn range(&self, prefix: &[u8]) -> Result<RangePage, KvError> {
        self.kv.range(prefix).await
    }

    async fn txn(&self, compares: Vec<Compare>, writes: Vec<ControlOp>) -> Result<TxnOutcome, KvError> {
        self.kv.txn(compares, writes).await
    }

    async fn execute_control(&self, command: Bytes) -> Result<Bytes, KvError> {
        self.kv.execute_control(command).await
    }

    fn watch(&self, prefix: &[u8], from: i64) -> Box<dyn Watch> {
        self.kv.watch(prefix, from)
    }

    async fn write(&self, units: Vec<Unit>) -> Vec<Result<UnitOutcome, KvError>> {
        self.kv.write(units).await
    }

    async fn execute(
        &self,
        commands: Vec<(u32, Bytes)>,
        witness: Option<&str>,
    ) -> Vec<Result<Bytes, KvError>> {
        let before = self.before_commands.lock().take();
        if let Some(work) = before {
            work.await;
        }
        self.kv.execute(commands, witness).await
    }

    async fn read(&self, keys: Vec<DataKey>) -> Result<Vec<Option<Bytes>>, KvError> {
        self.kv.read(keys).await
    }

    fn data_groups(&self) -> u32 {
        self.kv.data_groups()
    }

    async fn scan(
        &self,
        group: u32,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        if !prefix.starts_with(keyspace::ROW) {
            return self.kv.scan(group, prefix, after, limit).await;
        }
        let page = self.kv.scan(group, prefix, after, limit.min(ROWS_PER_PAGE)).await?;
        page.iter().for_each(|(key, _)| *self.rows.lock().entry(key.clone()).or_default() += 1);
        Ok(page)
    }
}

struct UnsyncedDraft {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl Draft for UnsyncedDraft {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn publish(self: Box<Self>) -> io::Result<()> {
        fs::write(self.path, self.bytes)
    }
}

impl Disk for Watched {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        *self.files.lock().entry(path.to_owned()).or_default() += 1;
        RealDisk.read(path)
    }

    fn draft(&self, path: &Path) -> io::Result<Box<dyn Draft>> {
        Ok(Box::new(UnsyncedDraft { path: path.to_owned(), bytes: Vec::new() }))
    }

    fn load(&self, path: &Path) -> io::Result<Box<dyn Opened>> {
        RealDisk.load(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        RealDisk.exists(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }
}

//! A week's backup store, which can be down or lose its answers, and the treasuries that work from it.
//!
//! Invariant: machines share only the store's objects. A treasury starts on an empty disk every time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin::backup::{RecoveryKey, Store, StoreKey};
use admin::config::{Backup, Cluster, TREASURY};
use admin::connection::Connected;
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt;
use treasury::service::{Service, ServiceParts};
use world::disk::Disk;
use world::objects::{DirectoryStore, ObjectError, ObjectStore};
use world::rng::Stream;

use crate::env::clock::SimClock;
use crate::env::disk::SimDisk;
use crate::env::net::sim_net_as_treasurer;

pub const TREASURY_HOSTS: [&str; 2] = ["treasury-1", "treasury-2"];
/// The folder of each machine's copy of the log.
pub const CACHE_DIR: &str = "/records";
const ROOT: &str = "/store";
/// A machine that is not handed the store looks for its key here, on the real disk.
const ABSENT_KEY_FILE: &str = "/nonexistent/backup.key";
const LATENCY_MS_MAX: u64 = 6;
/// One write in this many gets no answer from a flaky store.
const UNANSWERED_ONE_IN: u32 = 16;

struct Faults {
    chance: Stream,
    is_down: bool,
    is_flaky: bool,
}

/// A directory behind a network.
struct RemoteObjects {
    directory: DirectoryStore,
    faults: Mutex<Faults>,
}

impl RemoteObjects {
    async fn travel(&self) {
        let latency_ms = self.faults.lock().chance.random_range(0..=LATENCY_MS_MAX);
        tokio::time::sleep(Duration::from_millis(latency_ms)).await;
    }

    async fn call<T>(&self, work: impl Future<Output = Result<T, ObjectError>>) -> Result<T, ObjectError> {
        self.travel().await;
        if self.faults.lock().is_down {
            return Err(ObjectError::Unavailable("connection refused".to_owned()));
        }
        let answer = work.await;
        self.travel().await;
        answer
    }

    /// Makes a call that a flaky store may leave unanswered, before or after it has carried it out.
    async fn write<T>(&self, work: impl Future<Output = Result<T, ObjectError>>) -> Result<T, ObjectError> {
        if !self.is_unanswered() {
            return self.call(work).await;
        }
        let has_arrived: bool = self.faults.lock().chance.random();
        if has_arrived {
            self.call(work).await?;
        }
        Err(ObjectError::Unknown("the connection broke".to_owned()))
    }

    fn is_unanswered(&self) -> bool {
        let mut faults = self.faults.lock();
        faults.is_flaky && faults.chance.random_ratio(1, UNANSWERED_ONE_IN)
    }
}

#[async_trait]
impl ObjectStore for RemoteObjects {
    async fn get(&self, name: &str) -> Result<Option<Bytes>, ObjectError> {
        self.call(self.directory.get(name)).await
    }

    async fn exists(&self, name: &str) -> Result<bool, ObjectError> {
        self.call(self.directory.exists(name)).await
    }

    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ObjectError> {
        self.write(self.directory.put(name, bytes)).await
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, ObjectError> {
        self.write(self.directory.create(name, bytes)).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        self.call(self.directory.list(folder)).await
    }

    async fn remove(&self, name: &str) -> Result<(), ObjectError> {
        self.write(self.directory.remove(name)).await
    }
}

/// Returns the table `[backup]`.
pub fn settings() -> Backup {
    let defaults = Backup::at(&format!("file://{ROOT}"));
    Backup { key_file: ABSENT_KEY_FILE.into(), cache_dir: CACHE_DIR.into(), ..defaults }
}

/// The store and its key.
pub struct SimStore {
    objects: Arc<RemoteObjects>,
    key: StoreKey,
    /// The `cluster.toml` that the next start of a treasury reads.
    pub treasury_file: Mutex<Cluster>,
}

impl SimStore {
    pub fn new(cluster: &Cluster, chance: Stream) -> SimStore {
        let disk = SimDisk::new().mount();
        disk.create_dir_all(Path::new(ROOT)).expect("a new disk works");
        let directory = DirectoryStore::new(Arc::new(disk), Path::new(ROOT));
        let faults = Mutex::new(Faults { chance, is_down: false, is_flaky: false });
        // The seed fixes the store's secret. Nonces may differ between runs, but no ciphertext is traced.
        let key = RecoveryKey::generate().expect("a simulated thread has entropy").store_key();
        let objects = Arc::new(RemoteObjects { directory, faults });
        SimStore { objects, key, treasury_file: Mutex::new(cluster.clone()) }
    }

    /// Opens the store as a new process does, on the machine with this disk.
    pub fn open(&self, disk: &SimDisk, cluster: &Cluster) -> Arc<Store> {
        let objects = Arc::clone(&self.objects);
        let disk = Arc::new(disk.mount());
        Arc::new(Store::new(objects, self.key.clone(), &settings(), disk, cluster.disk_mark()))
    }

    pub fn set_down(&self, is_down: bool) {
        self.objects.faults.lock().is_down = is_down;
    }

    pub fn make_flaky(&self) {
        self.objects.faults.lock().is_flaky = true;
    }

    /// Runs `treasury serve` on a new machine.
    pub async fn run_treasury(self: Arc<SimStore>) -> turmoil::Result {
        let cluster = Cluster { admin_token_file: None, ..self.treasury_file.lock().clone() };
        let store = self.open(&SimDisk::new(), &cluster);
        let connected = Connected::without_token(cluster, sim_net_as_treasurer(TREASURY)).with_store(store);
        let clock = Arc::new(SimClock::default());
        let parts = ServiceParts { connected, clock, directory: None, tls: None };
        let taken_over = Box::pin(Service::new(parts)?.run()).await;
        // The operator stops the treasuries before a restore, so none may end by itself.
        Err(taken_over.into())
    }
}

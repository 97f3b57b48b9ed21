//! A backup store as one machine sees it: its catalogue, and the logs of its builds.
//!
//! Invariant: the catalogue lists a build before anything of that build takes effect, so a restore finds and takes
//! over every log that matters.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use payment::records::{LogError, RecordFolder, RecordLog, StoreFault};
use serde::Serialize;
use serde::de::DeserializeOwned;
use ticket::id::BuildId;
use world::clock::SystemClock;
use world::disk::{Disk, RealDisk};
use world::net::{Authorities, TcpNet};
use world::objects::{BucketSettings, BucketStore, DirectoryStore, ObjectStore};

use super::catalogue::StoredBuild;
use super::keys::{BucketKeys, StoreKey};
use super::lanes::BuildLog;
use super::log::{DELETED_PREFIX, Log, Loss, Salvage, Site};
use super::salts::Salts;
use super::vault::{Keyring, SaltSource, StoreAccess, Vault};
use crate::config::{Backup, Cluster, Location};
use crate::error::{Context, ErrorKind, OpError, Result};

pub(super) const MAIN: &str = "main";
pub(super) const BUILD_PREFIX: &str = "builds/";
/// The object that names the store which has replaced this one.
pub(super) const MOVED: &str = "moved";
const SALTS_FILE: &str = "salts";
/// The region that services without regions expect.
const REGION_DEFAULT: &str = "us-east-1";

pub struct Store {
    /// The folder that also has this machine's copies of earlier stores, if this one has replaced any.
    pub(super) all_copies: Option<PathBuf>,
    pub(super) site: Arc<Site>,
    pub(super) main: Arc<Log>,
    builds: Mutex<BTreeMap<BuildId, Arc<BuildLog>>>,
    /// The length of the cluster's journal when this process last logged its controls. It is locked while they are
    /// read and logged, so that older ones never follow newer ones.
    pub(super) controls_seen: tokio::sync::Mutex<Option<u64>>,
}

/// Returns a client of the directory or bucket that the settings name. A bucket takes these `keys`, or else those in
/// the settings' file.
pub fn connect(backup: &Backup, keys: Option<BucketKeys>) -> Result<Arc<dyn ObjectStore>> {
    backup.validate().map_err(|error| OpError::new(ErrorKind::Invalid, error))?;
    let (bucket, prefix) = match backup.location().expect("it is valid") {
        Location::Directory(dir) => return Ok(Arc::new(DirectoryStore::new(Arc::new(RealDisk), &dir))),
        Location::Bucket { name, prefix } => (name, prefix),
    };
    let BucketKeys { access_key, secret_key, session_token } = match (keys, &backup.bucket_keys_file) {
        (Some(keys), _) => keys,
        (None, Some(file)) => BucketKeys::load(file)?,
        (None, None) => {
            let message = "a bucket needs its keys: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
    };
    let authorities = match &backup.ca_file {
        Some(file) => {
            let pem = world::text::read(&RealDisk, file).context(ErrorKind::Invalid, file.display())?;
            Authorities::from_pem(&pem).context(ErrorKind::Invalid, file.display())?
        }
        None => Authorities::System,
    };
    let endpoint = backup.endpoint.clone().unwrap_or_default();
    let region = backup.region.clone().unwrap_or_else(|| REGION_DEFAULT.to_owned());
    let Backup { vendor, addressing, .. } = *backup;
    let settings = BucketSettings {
        endpoint,
        vendor,
        addressing,
        region,
        bucket,
        prefix,
        access_key,
        secret_key,
        session_token,
        authorities,
    };
    let bucket = BucketStore::new(Arc::new(TcpNet), Arc::new(SystemClock::new()), settings);
    Ok(Arc::new(bucket.context(ErrorKind::Invalid, &backup.url)?))
}

impl Store {
    /// Opens a cluster's store with this machine's keys. It calls neither the store nor the cluster.
    pub fn open(cluster: &Cluster, backup: &Backup, salts: SaltSource) -> Result<Store> {
        let hint = "this machine cannot use the backup store; copy that file from the operators' machine";
        let key = StoreKey::load(&backup.key_file);
        let key = key.map_err(|error| OpError::new(ErrorKind::Denied, format!("{error}: {hint}")))?;
        let access = StoreAccess { key, salts };
        Ok(Store::new(connect(backup, None)?, access, backup, Arc::new(RealDisk), cluster.disk_mark()))
    }

    /// Opens a store for the cluster with this id. The settings give its URL, and the folder of its copy on `disk`.
    pub fn new(
        objects: Arc<dyn ObjectStore>,
        access: StoreAccess,
        backup: &Backup,
        disk: Arc<dyn Disk>,
        cluster: &str,
    ) -> Store {
        let words = [Some(access.key.fingerprint()), backup.id.clone()];
        let cache = backup.cache_dir.join(Vec::from_iter(words.into_iter().flatten()).join("-"));
        let keys = Keyring::new(access, backup, Arc::clone(&disk), cache.join(SALTS_FILE));
        let store =
            Store::with_copy(Arc::new(Vault::new(objects, keys, backup.url.clone())), disk, cache, cluster);
        Store { all_copies: backup.id.as_ref().map(|_| backup.cache_dir.clone()), ..store }
    }

    /// Opens the same store with the same keys, and keeps its copy in another folder.
    pub fn copied_to(&self, folder: &Path) -> Store {
        let Site { vault, disk, cluster, .. } = &*self.site;
        Store::with_copy(Arc::clone(vault), Arc::clone(disk), folder.to_owned(), cluster)
    }

    fn with_copy(vault: Arc<Vault>, disk: Arc<dyn Disk>, cache: PathBuf, cluster: &str) -> Store {
        let site = Arc::new(Site {
            cache,
            vault,
            disk,
            cluster: cluster.to_owned(),
            is_detached: AtomicBool::new(false),
            lane: Mutex::default(),
            salvage: Mutex::default(),
            losses: Mutex::default(),
        });
        let main = Arc::new(Log::open(&site, MAIN, None));
        Store {
            site,
            main,
            all_copies: None,
            builds: Mutex::default(),
            controls_seen: tokio::sync::Mutex::default(),
        }
    }

    /// Asks the cluster for its salts, and keeps them for a time at which it does not answer.
    pub async fn salts(&self) -> Result<Salts> {
        Ok(self.site.vault.salts().await?)
    }

    pub fn url(&self) -> &str {
        &self.site.vault.url
    }

    /// Returns the disk of this machine's copy.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.site.disk
    }

    /// Returns the folder of this machine's copy.
    pub fn cache(&self) -> &Path {
        &self.site.cache
    }

    /// Returns the id of the cluster that this machine works for.
    pub fn cluster(&self) -> &str {
        &self.site.cluster
    }

    /// Returns the id of the cluster that may write.
    pub fn owner(&self) -> Option<String> {
        self.main.owner()
    }

    /// Returns the ids of the clusters that have owned it, in their order.
    pub fn owners(&self) -> Vec<String> {
        self.main.owners()
    }

    pub(super) fn log_of(&self, build: BuildId) -> Arc<BuildLog> {
        let open = || Arc::new(BuildLog::open(&self.site, build, &self.main));
        Arc::clone(self.builds.lock().entry(build).or_insert_with(open))
    }

    pub fn records(&self, build: BuildId) -> RecordFolder {
        let log = self.log_of(build);
        RecordFolder::new(Arc::clone(&self.site.disk), log.main.folder(), Arc::clone(&log) as _)
    }

    /// Has a treasury write its files to the lane of its share, and leave the other lanes unread.
    pub fn keep_to_lane(&self, number: u32) {
        *self.site.lane.lock() = Some(number);
    }

    /// Reads a build's log with all its lanes, also on a treasury.
    pub async fn read_build(&self, build: BuildId) -> Result<()> {
        Ok(self.log_of(build).read_all().await?)
    }

    /// Returns the number of entries in a build's log.
    pub fn entries(&self, build: BuildId) -> u64 {
        self.log_of(build).entries()
    }

    /// Begins a new store, or checks that an existing one opens with this key.
    pub async fn found(&self) -> Result<()> {
        self.main.refresh().await.map_err(|error| match error.fault() {
            Some(StoreFault::Damaged) => OpError::new(
                ErrorKind::Conflict,
                format!("{error}. A new cluster needs an empty directory, or a prefix of its own"),
            ),
            _ => error.into(),
        })?;
        if self.main.entries() == 0 {
            self.main.take_over().await?;
        }
        Ok(())
    }

    /// Reads what others have added to the catalogue.
    pub async fn refresh(&self) -> Result<()> {
        let (read, moved) = tokio::join!(biased; self.main.refresh(), self.site.vault.find_unsalted(MOVED));
        if let Some(url) = moved?.whole() {
            let message = format!(
                "the backup store {} was replaced by {}: use the current cluster.toml, or that URL",
                self.url(),
                String::from_utf8_lossy(&url)
            );
            return Err(LogError::store(StoreFault::Denied, message).into());
        }
        read?;
        self.forget_deleted();
        if self.main.entries() == 0 {
            let message = format!(
                "{} holds no backup store: check the URL and that a share is mounted, or begin a store with \
                 `hongbao backup init`",
                self.url()
            );
            return Err(OpError::new(ErrorKind::NotFound, message));
        }
        Ok(())
    }

    /// Reads the catalogue, and makes sure that the store has the history that this machine knows.
    pub(crate) async fn verify(&self) -> Result<()> {
        Ok(self.main.verify().await?)
    }

    /// Reads every log to its end. `Unverified` if an entry is missing or altered.
    pub async fn read_all(&self) -> Result<()> {
        self.read_except(&BTreeSet::new()).await
    }

    /// Does the same, and leaves the logs of these builds unread.
    pub async fn read_except(&self, skipped: &BTreeSet<BuildId>) -> Result<()> {
        self.refresh().await?;
        for StoredBuild { build, .. } in self.builds()?.into_iter().filter(|it| !skipped.contains(&it.build))
        {
            self.read_build(build).await?;
            self.check_begun(build)?;
        }
        Ok(())
    }

    /// Fails if the log of a listed build was found empty.
    pub(super) fn check_begun(&self, build: BuildId) -> Result<()> {
        if self.entries(build) == 0 && !self.is_deleted(build) {
            return Err(self.site.vault.damage(&format!("log/{build}"), "is missing").into());
        }
        Ok(())
    }

    /// Has reads pass over damage from now on or, with `None`, fail at it.
    pub fn salvage(&self, salvage: Option<Salvage>) {
        *self.site.salvage.lock() = salvage;
    }

    /// Returns the damage that this process has passed over.
    pub fn losses(&self) -> Vec<Loss> {
        self.site.losses.lock().clone()
    }

    /// Fails unless the store takes writes. It leaves the empty mount point of a missing share alone.
    pub async fn probe(&self) -> Result<()> {
        if self.main.read_head().await?.is_none() {
            return Ok(());
        }
        Ok(self.site.vault.probe().await?)
    }

    /// Fails unless this cluster may write, as of the last refresh.
    pub fn check_owner(&self) -> Result<(), LogError> {
        self.main.check_owner()
    }

    /// Makes this cluster the only one that can write. The catalogue comes first, so that no build joins it later.
    pub async fn take_over(&self) -> Result<()> {
        self.take_over_except(&BTreeSet::new()).await
    }

    /// Does the same, and leaves the logs of these builds to their next writer.
    pub async fn take_over_except(&self, skipped: &BTreeSet<BuildId>) -> Result<()> {
        self.refresh().await?;
        self.main.take_over().await?;
        self.take_over_builds(skipped).await
    }

    pub(super) async fn take_over_builds(&self, skipped: &BTreeSet<BuildId>) -> Result<()> {
        self.read_except(skipped).await?;
        for StoredBuild { build, .. } in self.builds()?.into_iter().filter(|it| !skipped.contains(&it.build))
        {
            self.log_of(build).take_over().await?;
        }
        Ok(())
    }

    /// Lets the logs go on in this machine's copy alone, as a rehearsal needs.
    pub fn detach(&self) {
        self.site.is_detached.store(true, Ordering::SeqCst);
    }

    /// Makes sure that the catalogue lists a build, and that this cluster can write its log.
    pub async fn register(&self, stored: &StoredBuild) -> Result<()> {
        self.refresh().await?;
        self.check_owner()?;
        if self.is_deleted(stored.build) {
            let message =
                format!("event {} is deleted, also from the backup store: read its archive", stored.event);
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        let log = self.log_of(stored.build);
        let name = format!("{BUILD_PREFIX}{}", stored.build);
        let is_listed = self.catalogue().has_note(&name);
        log.refresh().await?;
        if is_listed {
            self.check_begun(stored.build)?;
        }
        if log.entries() == 0 || log.check_owner().is_err() {
            log.take_over().await?;
        }
        if is_listed { Ok(()) } else { self.set(&name, stored).await }
    }

    pub(super) fn catalogue(&self) -> RecordFolder {
        RecordFolder::new(Arc::clone(&self.site.disk), self.main.folder(), Arc::clone(&self.main) as _)
    }

    pub(super) async fn set(&self, name: &str, value: &(impl Serialize + Sync)) -> Result<()> {
        let bytes = serde_json::to_vec(value).context(ErrorKind::Other, name)?;
        Ok(self.catalogue().set_note(name, &bytes).await?)
    }

    /// Returns the notes whose names begin with `prefix`, by the rest of their names.
    pub(super) fn listed<T: DeserializeOwned>(&self, prefix: &str) -> Result<BTreeMap<String, T>> {
        let mut found = BTreeMap::new();
        for (name, bytes) in self.main.notes(prefix) {
            let doing = format!("reading {name} in the backup store; it may need a later version of hongbao");
            let value = serde_json::from_slice(&bytes).context(ErrorKind::Unverified, doing)?;
            found.insert(name[prefix.len()..].to_owned(), value);
        }
        Ok(found)
    }

    /// Returns the builds that are not deleted.
    pub fn builds(&self) -> Result<Vec<StoredBuild>> {
        let listed = self.listed::<StoredBuild>(BUILD_PREFIX)?.into_values();
        Ok(listed.filter(|stored| !self.is_deleted(stored.build)).collect())
    }

    pub(super) fn is_deleted(&self, build: BuildId) -> bool {
        self.catalogue().has_note(&format!("{DELETED_PREFIX}{build}"))
    }
}

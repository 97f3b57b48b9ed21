//! Tests of the store's logs, on a directory and with a copy for each machine.

mod damage;
mod holds;
mod rotation;
mod upkeep;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use kvsvr::testing::LocalKv;
use payment::payout::log::PayoutLog;
use payment::records::{Change, LogError, RecordFolder, StoreFault};
use serde_json::json;
use tempfile::TempDir;
use ticket::control::EventRecord;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::sign::SigningKey;
use world::UnixMs;
use world::disk::RealDisk;
use world::objects::DirectoryStore;

use super::{RecoveryKey, SaltSource, SnapshotFacts, Store, StoreAccess, StoredBuild, files_below};
use crate::config::Backup;
use crate::error::ErrorKind;

const BUILD: BuildId = BuildId([7; 16]);

struct Site {
    home: TempDir,
    key: RecoveryKey,
    /// The records of the cluster that tells the machines its salts.
    kv: Arc<LocalKv>,
}

impl Site {
    /// Begins a store of the cluster `old` with one build, and returns its first machine.
    async fn new() -> (Site, Store) {
        let key = RecoveryKey::generate().expect("generated");
        let site =
            Site { home: tempfile::tempdir().expect("a directory"), key, kv: Arc::new(LocalKv::new(1)) };
        fs::create_dir(site.root()).expect("made");
        let first = site.machine("first", "old");
        first.found().await.expect("begun");
        first.register(&gala(BUILD)).await.expect("listed");
        (site, first)
    }

    fn root(&self) -> PathBuf {
        self.home.path().join("store")
    }

    fn machine(&self, name: &str, cluster: &str) -> Store {
        self.machine_at("store", name, cluster)
    }

    fn machine_at(&self, store: &str, name: &str, cluster: &str) -> Store {
        self.machine_with(store, name, cluster, self.salts())
    }

    fn salts(&self) -> SaltSource {
        let kv = Arc::clone(&self.kv);
        SaltSource::cluster(move || Ok(kv))
    }

    fn machine_with(&self, store: &str, name: &str, cluster: &str, salts: SaltSource) -> Store {
        let backup = Backup {
            cache_dir: self.home.path().join(name),
            recovery_public_key: Some(self.key.public().to_text()),
            ..Backup::at(&format!("file:///{store}"))
        };
        self.open(store, &backup, cluster, salts)
    }

    fn open(&self, store: &str, backup: &Backup, cluster: &str, salts: SaltSource) -> Store {
        let objects = Arc::new(DirectoryStore::new(Arc::new(RealDisk), &self.home.path().join(store)));
        Store::new(
            objects,
            StoreAccess { key: self.key.store_key(), salts },
            backup,
            Arc::new(RealDisk),
            cluster,
        )
    }

    /// Returns the damage that `backup list` finds.
    async fn damage(&self) -> Vec<String> {
        let name = format!("reader-{}", world::rng::random_hex(8).expect("entropy"));
        self.machine(&name, "").inspect().await.expect("read")
    }

    /// Returns the names of the objects in these folders.
    fn objects(&self, folders: &[&str]) -> Vec<String> {
        folders.iter().flat_map(|folder| files_below(&RealDisk, &self.root(), folder)).collect()
    }

    fn flip(&self, object: &str) {
        let path = self.root().join(object);
        let mut bytes = fs::read(&path).expect("read");
        *bytes.last_mut().expect("not empty") ^= 1;
        fs::write(path, bytes).expect("written");
    }

    /// Returns a copy of the store, and puts one back.
    fn copy(&self) -> Vec<(String, Vec<u8>)> {
        let read = |name: String| (name.clone(), fs::read(self.root().join(name)).expect("read"));
        self.objects(&["log", "blobs", "uploads"]).into_iter().map(read).collect()
    }

    fn roll_back(&self, copy: &[(String, Vec<u8>)]) {
        fs::remove_dir_all(self.root()).expect("removed");
        fs::create_dir(self.root()).expect("made");
        for (name, bytes) in copy {
            let path = self.root().join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("made");
            fs::write(path, bytes).expect("written");
        }
    }

    fn entry(&self, number: u64) -> PathBuf {
        self.root().join(format!("log/{BUILD}/{number:012}"))
    }
}

fn gala(build: BuildId) -> StoredBuild {
    StoredBuild { build, event: "gala".to_owned(), name: "Gala".to_owned() }
}

fn open_event() -> EventRecord {
    let event = json!({
        "format": 1, "event": "gala", "build": BUILD, "scheme": "A", "state": "open", "slots": [], "open_grace_ms": 0,
        "manifest": Digest::of(b"plan"), "signer": SigningKey::from_bytes([1; 32]).verifying_key(),
    });
    serde_json::from_value(event).expect("an event")
}

fn payouts(store: &Store) -> Vec<String> {
    store.records(BUILD).list("payouts").expect("listed")
}

async fn add_file(records: &RecordFolder, name: &str) -> Result<(), LogError> {
    records.write(vec![Change::File { name: name.to_owned(), bytes: b"winner ann0".to_vec() }]).await
}

#[tokio::test]
async fn a_new_machine_reads_what_two_others_wrote_at_the_same_time() {
    let (site, first) = Site::new().await;
    let writers = [first.records(BUILD), site.machine("second", "old").records(BUILD)];
    for number in 0..40 {
        add_file(&writers[number % 2], &format!("payouts/{number}")).await.expect("appended");
    }
    let new = site.machine("new", "old");
    new.read_all().await.expect("whole");
    assert_eq!(new.records(BUILD).list("payouts").expect("listed").len(), 40);
}

#[tokio::test]
async fn a_note_that_another_machine_has_just_changed_is_not_overwritten() {
    let (site, first) = Site::new().await;
    let second = site.machine("second", "old");
    second.read_all().await.expect("whole");
    first.records(BUILD).set_note("payout.json", b"first").await.expect("written");
    let refusal = second.records(BUILD).set_note("payout.json", b"second").await.expect_err("outdated");
    assert_eq!(refusal.fault(), Some(StoreFault::Contended));
    assert_eq!(second.records(BUILD).note("payout.json"), Some(b"first".to_vec()));
}

#[tokio::test]
async fn a_cluster_that_was_replaced_can_neither_write_nor_take_the_store_back() {
    let (site, old) = Site::new().await;
    site.machine("new", "new").take_over().await.expect("taken over");
    let refusal = add_file(&old.records(BUILD), "payouts/late").await.expect_err("replaced");
    assert_eq!(refusal.fault(), Some(StoreFault::TakenOver));
    assert_eq!(old.register(&gala(BuildId([8; 16]))).await.expect_err("replaced").kind, ErrorKind::Refused);
    assert_eq!(old.take_over().await.expect_err("replaced").kind, ErrorKind::Refused);
}

#[tokio::test]
async fn of_two_restores_at_the_same_time_the_one_that_takes_the_catalogue_last_keeps_every_log() {
    let (site, _old) = Site::new().await;
    let [slow, fast] = ["slow", "fast"].map(|name| site.machine(name, name));
    slow.main.take_over().await.expect("it has begun");
    fast.take_over().await.expect("taken over");
    assert_eq!(
        slow.take_over_builds(&BTreeSet::new()).await.expect_err("overtaken").kind,
        ErrorKind::Refused
    );
    add_file(&fast.records(BUILD), "payouts/1").await.expect("still the owner");
}

#[tokio::test]
async fn an_entry_under_another_number_is_refused() {
    let (site, first) = Site::new().await;
    add_file(&first.records(BUILD), "payouts/1").await.expect("appended");
    fs::copy(site.entry(1), site.entry(2)).expect("copied");
    assert_eq!(site.machine("new", "new").read_all().await.expect_err("forged").kind, ErrorKind::Unverified);
}

#[tokio::test]
async fn the_loss_of_an_entry_is_noticed_if_its_step_was_repeated_after_the_head_could_not_be_written() {
    let (site, first) = Site::new().await;
    let head = site.root().join(format!("log/{BUILD}/head"));
    let earlier = fs::read(&head).expect("read");
    let log = PayoutLog::of(first.records(BUILD));
    log.keep_refund().await.expect("appended");
    fs::write(&head, earlier).expect("written");
    log.keep_refund().await.expect("repeated");
    fs::remove_file(site.entry(first.entries(BUILD) - 1)).expect("removed");
    assert_eq!(site.machine("new", "new").read_all().await.expect_err("cut off").kind, ErrorKind::Unverified);
}

#[tokio::test]
async fn no_object_shows_a_user_or_an_event() {
    let (site, first) = Site::new().await;
    add_file(&first.records(BUILD), "payouts/1").await.expect("appended");
    for name in files_below(&RealDisk, &site.root(), "log") {
        let text = String::from_utf8_lossy(&fs::read(site.root().join(&name)).expect("read")).into_owned();
        assert!(!text.contains("ann0") && !text.contains("gala"), "{name}");
    }
}

#[tokio::test]
async fn a_file_that_is_larger_than_an_entry_comes_back_whole() {
    let (site, first) = Site::new().await;
    let bytes: Vec<u8> = [1, 2, 3].repeat(3 << 20);
    let file = Change::File { name: "bank-files/1.csv".to_owned(), bytes: bytes.clone() };
    first.records(BUILD).write(vec![file]).await.expect("appended");
    let new = site.machine("new", "old");
    new.read_all().await.expect("whole");
    assert!(new.records(BUILD).read_file("bank-files/1.csv") == Ok(bytes));
}

#[tokio::test]
async fn a_slow_snapshot_does_not_replace_a_later_one_that_has_a_new_event() {
    let (site, treasury) = Site::new().await;
    let file = site.home.path().join("snapshot");
    fs::write(&file, "books").expect("written");
    let launched = SnapshotFacts { events: vec![open_event()], ..SnapshotFacts::default() };
    let later = treasury.add_snapshot(&file, UnixMs(2), &launched, None).await.expect("listed");
    let operator = site.machine("operator", "old");
    assert_eq!(
        operator.add_snapshot(&file, UnixMs(1), &SnapshotFacts::default(), None).await.expect("saved"),
        later
    );
    assert_eq!(operator.snapshots().expect("listed"), [later]);
}

#[tokio::test]
async fn a_detached_machine_leaves_the_store_as_it_is() {
    let (site, first) = Site::new().await;
    let rehearsal = site.machine("rehearsal", "rehearsal");
    rehearsal.read_all().await.expect("whole");
    rehearsal.detach();
    rehearsal.take_over().await.expect("taken over here");
    add_file(&rehearsal.records(BUILD), "payouts/trial").await.expect("kept here");
    add_file(&first.records(BUILD), "payouts/real").await.expect("still the owner");
    assert_eq!(first.records(BUILD).list("payouts").expect("listed"), ["real"]);
}

#[tokio::test]
async fn the_store_key_does_not_open_the_saved_directory() {
    let (site, first) = Site::new().await;
    let operators = RecoveryKey::generate().expect("generated").directory_key();
    first.set_directory(&operators, b"the CA's key", Digest([0; 32]), UnixMs(1)).await.expect("saved");
    let saved = first.directory().expect("listed").expect("a directory");
    assert_eq!(first.fetch_directory(&operators, &saved).await.expect("opened"), b"the CA's key");
    let read = first.fetch_directory(&site.key.store_key(), &saved).await;
    assert_eq!(read.expect_err("another key").kind, ErrorKind::Unverified);

    first
        .set_directory(&site.key.store_key(), b"a forged key", Digest([0; 32]), UnixMs(2))
        .await
        .expect("saved");
    let forged = first.directory().expect("listed").expect("a directory");
    let trusted = first.fetch_directory(&operators, &forged).await;
    assert_eq!(trusted.expect_err("forged").kind, ErrorKind::Unverified);
}

/// Returns the records of a treasury that has this share.
fn treasury(site: &Site, lane: u32) -> RecordFolder {
    let store = site.machine(&format!("treasury-{lane}"), "old");
    store.keep_to_lane(lane);
    store.records(BUILD)
}

#[tokio::test]
async fn a_command_reads_every_lane_and_a_treasury_none_but_its_own() {
    let (site, command) = Site::new().await;
    let treasuries = [0, 1, 2].map(|lane| treasury(&site, lane));
    for (lane, records) in treasuries.iter().enumerate() {
        add_file(records, &format!("payouts/{lane}")).await.expect("appended");
    }
    let files = async |records: &RecordFolder| {
        records.refresh().await.expect("read");
        records.list("payouts").expect("listed")
    };
    assert_eq!(files(&command.records(BUILD)).await, ["0", "1", "2"]);
    assert_eq!(files(&treasuries[0]).await, ["0"]);
    assert_eq!(files(&treasuries[2]).await, ["0", "2"]);
}

#[tokio::test]
async fn a_replaced_cluster_can_neither_write_to_a_lane_nor_begin_one() {
    let (site, _old) = Site::new().await;
    let [working, late] = [1, 2].map(|lane| treasury(&site, lane));
    add_file(&working, "payouts/early").await.expect("appended");
    let new = site.machine("new", "new");
    new.take_over().await.expect("taken over");
    assert_eq!(new.records(BUILD).list("payouts").expect("listed"), ["early"]);
    for records in [working, late] {
        let refusal = add_file(&records, "payouts/late").await.expect_err("replaced");
        assert_eq!(refusal.fault(), Some(StoreFault::TakenOver));
    }
    new.keep_to_lane(1);
    add_file(&new.records(BUILD), "payouts/restored").await.expect("the lane is the new cluster's");
}

#[tokio::test]
async fn a_lane_that_is_gone_is_noticed() {
    let (site, _old) = Site::new().await;
    add_file(&treasury(&site, 1), "payouts/1").await.expect("appended");
    fs::remove_dir_all(site.root().join(format!("log/{BUILD}.1"))).expect("removed");
    let refusal = site.machine("new", "new").read_all().await.expect_err("incomplete");
    assert!(refusal.message.contains(&format!("log/{BUILD}.1")), "{refusal}");
}

//! What the tests of this crate share: rosters, and nodes over a store with an event and files on disks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kvsvr::api::Kv;
use kvsvr::testing::{Injector, LocalKv};
use ticket::control::{
    EVENT_KEY, EventRecord, EventState, FORMAT, SlotWindow, ZoneRecord, ZoneState, encode, zone_key,
};
use ticket::digest::Digest;
use ticket::file::{CheckedFile, RecordRange, TicketFileHeader, write_file};
use ticket::id::{BuildId, EventTag, FileNo, SlotNo};
use ticket::keys::{ProofMaster, SealMaster};
use ticket::manifest::{ConsolationEntry, FileEntry, MANIFEST_FORMAT, Roster, SlotEntry, publish_signed};
use ticket::record::Record;
use ticket::seal::Unsealer;
use ticket::sign::SigningKey;
use world::clock::ManualClock;
use world::disk::{Disk, RealDisk};
use world::{Epoch, NodeId, UnixMs};

use crate::claim::{HeldFile, holdings};
use crate::deployed::{NodeConfig, build_dir, seal_key_path, trusted_key_path};
use crate::mirror::Mirror;
use crate::node::AccessNode;

pub const BUILD: BuildId = BuildId([0x5a; 16]);
pub const EVENT: &str = "spring";
/// Start of a deployment's first slot: 2026-02-16T12:00:00Z.
pub const START: UnixMs = UnixMs(1_771_243_200_000);
pub const SLOT_MS: u64 = 60_000;

fn sign_key() -> SigningKey {
    SigningKey::from_bytes([1; 32])
}

fn master() -> SealMaster {
    SealMaster::from_bytes([3; 32])
}

pub fn node(name: &str) -> NodeId {
    name.parse().expect("a node name")
}

/// Returns a roster with one file of `count` records per (slot, holders).
pub fn roster(files: &[(u16, &[&str], u32)]) -> Roster {
    let entry = |(no, &(slot, holders, count)): (u32, &(u16, &[&str], u32))| {
        let holders: Vec<NodeId> = holders.iter().map(|name| node(name)).collect();
        let size_bytes = ticket::file::file_size(count);
        let digest = Digest::of(b"");
        FileEntry {
            amendment: None,
            no: FileNo(no),
            slot: SlotNo(slot),
            home: holders[0],
            holders,
            count,
            size_bytes,
            digest,
        }
    };
    Roster {
        amendment: None,
        format: MANIFEST_FORMAT,
        campaign: None,
        event: EVENT.into(),
        scheme: "A".into(),
        build: BUILD,
        claims_per_user_max: 0,
        claims_per_sponsor_max: 0,
        period_limits: Default::default(),
        open_grace_ms: 60_000,
        slots: Vec::new(),
        pages: Vec::new(),
        consolations: Vec::new(),
        files: (0..).zip(files).map(entry).collect(),
    }
}

pub fn page(page: &str, exposures_max: Option<u64>) -> ConsolationEntry {
    ConsolationEntry { page: page.to_owned(), sponsor_id: None, weight: 1, exposures_max }
}

/// Returns an open event with slots of these starts and ends.
pub fn event(slots: &[(u64, u64)]) -> EventRecord {
    let window = |(no, &(start, end)): (u16, &(u64, u64))| {
        let slot = SlotNo(no);
        let id = format!("s{no}");
        SlotWindow { slot, id, start_ms: UnixMs(start), end_ms: UnixMs(end) }
    };
    EventRecord {
        format: FORMAT,
        event: EVENT.into(),
        build: BUILD,
        scheme: "A".into(),
        timezone: String::new(),
        state: EventState::Open,
        slots: (0..).zip(slots).map(window).collect(),
        open_grace_ms: 60_000,
        opens_until_ms: None,
        manifest: Digest([0; 32]),
        name: String::new(),
        signer: sign_key().verifying_key(),
        steering: ticket::steering::Steering::default(),
    }
}

pub async fn set_zone(kv: &LocalKv, name: &str, state: ZoneState, epoch: u64) {
    let epoch = Epoch(epoch);
    let reason = String::new();
    let at_ms = UnixMs(0);
    let operations = Vec::new();
    let record = ZoneRecord { format: FORMAT, state, epoch, reason, at_ms, operations, steps_in: false };
    kv.put(zone_key(node(name).zone()).as_bytes(), &encode(&record)).await.expect("put");
}

/// Returns a store that takes the commands of access nodes, and in which a test may write their records itself.
pub fn store() -> LocalKv {
    LocalKv::with_system(kvsvr::procedure::Procedure { tables: &[], ..crate::ownership::OWNERSHIP })
}

/// Number of batches, through which the records of a file cycle.
pub const BATCHES: u8 = 10;

/// Returns a record that holds its place.
pub fn record(file: FileNo, index: u32) -> Record {
    let mut bytes = [0u8; 26];
    bytes[3] = u8::try_from(index % u32::from(BATCHES)).expect("small");
    bytes[4..8].copy_from_slice(&file.0.to_be_bytes());
    bytes[8..12].copy_from_slice(&index.to_be_bytes());
    Record(bytes)
}

/// A build whose files really lie on disks, a store, and a clock.
pub struct Deployment {
    pub roster: Roster,
    pub kv: LocalKv,
    pub clock: Arc<ManualClock>,
    /// The disk of the nodes that start from now on.
    pub disk: Arc<dyn Disk>,
    dirs: BTreeMap<NodeId, tempfile::TempDir>,
}

impl Deployment {
    /// Deploys files to the nodes that hold them. The clock stands `after_ms` after the start of the first slot.
    pub fn new(files: &[(u16, &[&str], u32)], after_ms: i64) -> Deployment {
        let mut roster = roster(files);
        for slot in 0..=files.iter().map(|(slot, ..)| *slot).max().unwrap_or(0) {
            let start_ms = START.0 + u64::from(slot) * SLOT_MS;
            let end_ms = UnixMs(start_ms + SLOT_MS);
            let start_ms = UnixMs(start_ms);
            let of_slot = roster.files.iter().filter(|entry| entry.slot.0 == slot);
            let count = of_slot.map(|entry| u64::from(entry.count)).sum();
            let id = format!("s{slot}");
            let slot = SlotNo(slot);
            roster.slots.push(SlotEntry { slot, id, start_ms, end_ms, count, curve: [] });
        }
        let mut dirs = BTreeMap::new();
        for entry in &mut roster.files {
            let FileEntry { no, slot, home, count, .. } = *entry;
            let header = TicketFileHeader { event: EventTag::of(EVENT), build: BUILD, slot, home, no, count };
            for holder in entry.holders.clone() {
                let dir = dirs.entry(holder).or_insert_with(|| tempfile::tempdir().expect("tempdir"));
                let path = entry.path_in(&build_dir(dir.path(), BUILD));
                RealDisk.create_dir_all(path.parent().expect("a folder")).expect("create");
                let records = (0..count).map(|index| record(no, index));
                entry.digest = write_file(&path, &header, records).expect("publish").digest;
            }
        }
        let now = UnixMs(START.0.checked_add_signed(after_ms).expect("a time"));
        let kv = store();
        let clock = Arc::new(ManualClock::at(now));
        let deployment = Deployment { roster, kv, clock, disk: Arc::new(RealDisk), dirs };
        deployment.publish();
        deployment
    }

    pub fn publish(&self) {
        for (holder, dir) in &self.dirs {
            let roster = build_dir(dir.path(), BUILD).join("roster.json");
            publish_signed(&RealDisk, &roster, &self.roster, &sign_key()).expect("publish");
            let key = master().node_key(&ProofMaster::from_bytes([4; 32]), *holder);
            key.publish(&seal_key_path(dir.path(), BUILD, *holder)).expect("publish");
            let trusted = trusted_key_path(dir.path(), BUILD);
            RealDisk.create_dir_all(trusted.parent().expect("a folder")).expect("create");
            sign_key().verifying_key().publish(&trusted).expect("publish");
        }
    }

    pub fn dir(&self, name: &str) -> &std::path::Path {
        self.dirs[&node(name)].path()
    }

    /// Activates the event after `steer` has changed it. A slot's packets become due in its first 6 ms, without limits on users.
    pub async fn activate(&self, steer: impl FnOnce(&mut EventRecord)) {
        let slots: Vec<(u64, u64)> =
            self.roster.slots.iter().map(|slot| (slot.start_ms.0, slot.end_ms.0)).collect();
        let mut event = event(&slots);
        let rules = &mut event.steering.rules.first;
        rules.pace_percent = 10_000;
        rules.finish_percent = 1;
        rules.quota_per_s = u32::MAX;
        rules.user_interval_ms = 0;
        steer(&mut event);
        self.kv.put(EVENT_KEY.as_bytes(), &encode(&event)).await.expect("put");
    }

    pub fn read(&self, holder: NodeId, file: FileNo, range: Range<u32>) -> (HeldFile, RecordRange) {
        let entry = self.roster.files.iter().find(|entry| entry.no == file).expect("a file of the roster");
        let path = entry.path_in(&build_dir(self.dirs[&holder].path(), BUILD));
        let records = CheckedFile::check(&RealDisk, &path, entry).expect("sound").read(&RealDisk, range);
        let held = &holdings(&self.roster, holder)[&entry.slot].files;
        let held = held.iter().find(|held| held.entry.no == file).expect("a file of the holder");
        (held.clone(), records.expect("a range of the file"))
    }

    pub fn start(&self, name: &str) -> Arc<AccessNode> {
        self.start_through(name, self.kv.faults.clone())
    }

    pub fn start_through(&self, name: &str, faults: Injector) -> Arc<AccessNode> {
        self.start_as(name, faults, true)
    }

    /// Starts a node that issues packets, or only knows the event.
    pub fn start_as(&self, name: &str, faults: Injector, issues: bool) -> Arc<AccessNode> {
        self.start_apart(name, (faults.clone(), faults), issues)
    }

    /// Starts a node whose mirror has faults of its own.
    pub fn start_apart(
        &self,
        name: &str,
        (faults, of_mirror): (Injector, Injector),
        issues: bool,
    ) -> Arc<AccessNode> {
        let config = NodeConfig::new(node(name), self.dir(name).to_owned(), [9; 32]);
        let config = NodeConfig { poll: Duration::from_millis(10), issues, ..config };
        let kv = Arc::new(self.kv.through(faults));
        let clock = Arc::clone(&self.clock);
        let mirror = Mirror::new(config.node, &[], config.poll);
        tokio::spawn(Arc::clone(&mirror).follow(Arc::new(self.kv.through(of_mirror)), clock.clone()));
        AccessNode::start(config, (kv, &mirror), Arc::clone(&self.disk), clock)
    }

    pub fn unsealer(&self) -> Unsealer {
        Unsealer::new(master(), EVENT, BUILD)
    }
}

pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..12_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("it never happened that {what}");
}

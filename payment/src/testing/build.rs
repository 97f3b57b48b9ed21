//! A small build: two sponsors, two slots, four files, three keys, everything signed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use kvsvr::api::Kv;
use tempfile::TempDir;
use ticket::control::{self, ClaimPlace, ClaimRecord, EventRecord, EventState, SlotWindow};
use ticket::digest::Digest;
use ticket::file::{TicketFileHeader, write_file};
use ticket::id::{BatchId, BuildId, EventTag, FileNo, KeyId, PacketId, SlotNo, UserId};
use ticket::keys::{BuildSecret, KeyList, ProofMaster, SealMaster, endorsement};
use ticket::manifest::{
    BatchEntry, FileBatch, FileEntry, InstantEntry, KeyEntry, MANIFEST_FORMAT, Manifest, ManifestFile,
    SlotEntry, publish_signed,
};
use ticket::mint::RecordSealer;
use ticket::money::{self, Fen};
use ticket::open::OpenKeyring;
use ticket::opening::Opening;
use ticket::proof::{PROOF_LEN, Proofs};
use ticket::record::{Flags, Kind, Position, Record};
use ticket::seal::{Issue, NodeSealer, Unsealer};
use ticket::sign::{SigningKey, VerifyingKey};
use ticket::steering::Steering;
use world::disk::RealDisk;
use world::{Epoch, NodeId, UnixMs};

use crate::fund::{FundError, preload};

const EVENT: &str = "gala";
const PER_FILE: u32 = 8;
pub const KEY_COUNT: u16 = 3;
/// Packets worth this and more are in the instant set.
const INSTANT_MIN: Fen = Fen::new(1000);
pub const NOW: UnixMs = UnixMs(1_500);
const SEAL_MASTER: [u8; 32] = [8; 32];
const PROOF_MASTER: [u8; 32] = [6; 32];

pub struct TestBuild {
    pub build: BuildId,
    secret: BuildSecret,
    pub manifest: Manifest,
    /// The packets, as user 0 would open them, without proofs.
    pub packets: Vec<Opening>,
    pub dir: TempDir,
    sealer: NodeSealer,
    proofs: Proofs,
}

fn node() -> NodeId {
    "a1".parse().expect("a node")
}

fn proofs(master: [u8; 32], build: BuildId) -> Proofs {
    Proofs::new(ProofMaster::from_bytes(master), EVENT, build)
}

impl TestBuild {
    pub fn new() -> TestBuild {
        let build = BuildId([0xab; 16]);
        let secret = BuildSecret::from_bytes([7; 32]);
        let dir = tempfile::tempdir().expect("a directory");
        let sign = SigningKey::from_bytes([9; 32]);
        let at = |name: &str| dir.path().join(name);
        std::fs::create_dir_all(at("files")).expect("a directory");
        std::fs::create_dir_all(at("keys")).expect("a directory");
        let packets = mint(&secret, build);
        let files = packets.chunks(PER_FILE as usize).map(|part| publish_file(dir.path(), build, part));
        let manifest = manifest(build, files.collect(), &packets);
        secret.publish(&at("keys/build.key")).expect("published");
        ProofMaster::from_bytes(PROOF_MASTER).publish(&at("keys/proof.key")).expect("published");
        sign.verifying_key().publish(&at("keys/sign.pub")).expect("published");
        publish_signed(&RealDisk, &at("manifest.json"), &manifest, &sign).expect("published");
        let key =
            SealMaster::from_bytes(SEAL_MASTER).node_key(&ProofMaster::from_bytes(PROOF_MASTER), node());
        let sealer = NodeSealer::new(key, node(), 1, EVENT, build);
        let proofs = proofs(PROOF_MASTER, build);
        TestBuild { build, secret, manifest, packets, dir, sealer, proofs }
    }

    pub fn keyring(&self, list: KeyList) -> Arc<OpenKeyring> {
        Arc::new(OpenKeyring::new(&self.secret, self.build, KEY_COUNT, list))
    }

    pub fn all_keys(&self) -> Arc<OpenKeyring> {
        self.keyring(KeyList::all(KEY_COUNT))
    }

    pub fn unsealer(&self) -> Unsealer {
        Unsealer::new(SealMaster::from_bytes(SEAL_MASTER), EVENT, self.build)
    }

    pub fn proofs(&self) -> Proofs {
        proofs(PROOF_MASTER, self.build)
    }

    /// Returns the key of the record by which a node endorses a journal key.
    pub fn endorsement(&self, node: NodeId, journal_key: &VerifyingKey) -> String {
        endorsement::expected(&ProofMaster::from_bytes(PROOF_MASTER), node, self.build, journal_key)
    }

    /// Has the node claim all records.
    pub async fn claim(&self, kv: &dyn Kv) {
        for file in &self.manifest.files {
            let place = ClaimPlace { slot: file.entry.slot, file: file.entry.no, from: 0, generation: 0 };
            let record = ClaimRecord {
                format: control::FORMAT,
                node: node(),
                boot_epoch: 1,
                zone_epoch: Epoch::default(),
                to: PER_FILE,
                held: PER_FILE,
                at_ms: NOW,
                withheld: 0,
            };
            let written = kv.put(place.key(self.build).as_bytes(), &control::encode(&record)).await;
            written.expect("no faults here");
        }
    }

    pub fn event(&self, state: EventState) -> EventRecord {
        let window = |slot: &SlotEntry| {
            let SlotEntry { slot, id, start_ms, end_ms, .. } = slot.clone();
            SlotWindow { slot, id, start_ms, end_ms }
        };
        EventRecord {
            format: control::FORMAT,
            event: EVENT.to_owned(),
            build: self.build,
            scheme: "A".to_owned(),
            timezone: String::new(),
            state,
            slots: self.manifest.slots.iter().map(window).collect(),
            open_grace_ms: 500,
            opens_until_ms: None,
            manifest: Digest::of(b"manifest"),
            name: String::new(),
            signer: SigningKey::from_bytes([8; 32]).verifying_key(),
            steering: Steering::default(),
        }
    }

    /// The packet sealed to `user`, as an access node gives it out.
    pub fn ticket(&self, user: u64, packet: usize) -> Vec<u8> {
        let Opening { record, slot, file, index, issued_ms, .. } = self.packets[packet];
        let issue = Issue { record, slot, file, index, issued_ms };
        self.sealer.seal(UserId(user), &issue).expect("sealed").to_vec()
    }

    pub fn opening(&self, user: u64, packet: usize) -> Opening {
        self.proven(Opening { user: UserId(user), ..self.packets[packet] })
    }

    /// The opening with the proof that its node, or a thief of that node's key, makes for it.
    pub fn proven(&self, opening: Opening) -> Opening {
        Opening { proof: self.proofs.of(&opening), ..opening }
    }

    /// The opening with the best proof that a thief of all keys of an opener can make.
    pub fn stolen(&self, user: u64, packet: usize) -> Opening {
        let opening = self.opening(user, packet);
        Opening { proof: proofs(SEAL_MASTER, self.build).of(&opening), ..opening }
    }

    pub fn openings(&self, opens: &[(u64, usize)]) -> Vec<Opening> {
        opens.iter().map(|(user, packet)| self.opening(*user, *packet)).collect()
    }

    /// A record made with the build's own key `key`, as its thief would.
    pub fn counterfeit(&self, key: u16, at: Position, packet: PacketId, amount: u64) -> Record {
        let sealer = RecordSealer::new(&self.secret, self.build, KeyId(key));
        sealer.seal(at, packet.batch, packet.serial, Fen::new(amount), Flags::new(Kind::Logo, false))
    }

    pub fn instant(&self) -> Vec<(PacketId, Fen)> {
        instant(&self.packets)
    }

    pub async fn preload(&self, kv: &dyn Kv) -> Result<(), FundError> {
        preload(kv, &self.manifest, std::iter::once(Ok::<_, Infallible>(self.instant()))).await
    }
}

/// Amounts of 1 to 9 fen, every fifth packet large; batches and keys take turns.
fn mint(secret: &BuildSecret, build: BuildId) -> Vec<Opening> {
    let sealer = |key| RecordSealer::new(secret, build, KeyId(key));
    let sealers: Vec<_> = (1..=KEY_COUNT).map(sealer).collect();
    let opening = |serial: u32| {
        let file = serial / PER_FILE;
        let index = serial % PER_FILE;
        let slot = SlotNo((file / 2) as u16);
        let batch = BatchId(1 + (serial % 2) as u16);
        let large = serial.is_multiple_of(5);
        let amount = Fen::new(u64::from(if large { 1000 + serial } else { 1 + serial % 9 }));
        let sealer = &sealers[serial as usize / 3 % sealers.len()];
        let at = Position { slot, file: FileNo(file), index };
        let record = sealer.seal(at, batch, u64::from(serial), amount, Flags::new(Kind::Logo, large));
        let packet = record.packet_id(build);
        let key = record.key_id();
        let file = FileNo(file);
        let user = UserId(0);
        let node = node();
        let issued_ms = UnixMs(1_000);
        let opened_ms = NOW;
        let proof = [0; PROOF_LEN];
        Opening {
            packet,
            user,
            name: None,
            amount,
            slot,
            file,
            index,
            key,
            record,
            issued_ms,
            opened_ms,
            node,
            proof,
        }
    };
    (0..4 * PER_FILE).map(opening).collect()
}

fn publish_file(dir: &Path, build: BuildId, part: &[Opening]) -> ManifestFile {
    let Opening { file: no, slot, node: home, .. } = part[0];
    let header = TicketFileHeader { event: EventTag::of(EVENT), build, slot, home, no, count: PER_FILE };
    let holders = vec![home];
    let count = PER_FILE;
    let digest = Digest::of(b"");
    let mut entry = FileEntry { no, amendment: None, slot, home, holders, count, size_bytes: 0, digest };
    let records = part.iter().map(|planned| planned.record);
    let written = write_file(&entry.path_in(dir), &header, records).expect("written");
    entry.size_bytes = written.size_bytes;
    entry.digest = written.digest;
    ManifestFile { entry, batches: file_batches(part) }
}

pub(super) fn file_batches(packets: &[Opening]) -> Vec<FileBatch> {
    let batches = totals(packets, |planned| planned.packet.batch).into_iter();
    batches.map(|(batch, (count, fen))| FileBatch { batch, count: count as u32, amount_fen: fen }).collect()
}

pub(super) fn totals<K: Ord>(packets: &[Opening], key: impl Fn(&Opening) -> K) -> BTreeMap<K, (u64, Fen)> {
    let mut totals: BTreeMap<K, (u64, Fen)> = BTreeMap::new();
    for planned in packets {
        let (count, amount) = totals.entry(key(planned)).or_default();
        *count += 1;
        *amount = amount.checked_add(planned.amount).expect("small");
    }
    totals
}

fn instant(packets: &[Opening]) -> Vec<(PacketId, Fen)> {
    let large = packets.iter().filter(|planned| INSTANT_MIN <= planned.amount);
    let mut set: Vec<_> = large.map(|planned| (planned.packet, planned.amount)).collect();
    set.sort_unstable();
    set
}

fn manifest(build: BuildId, files: Vec<ManifestFile>, packets: &[Opening]) -> Manifest {
    let batch = |(batch, (count, amount_fen)): (BatchId, (u64, Fen))| BatchEntry {
        batch,
        sponsor: format!("sponsor {batch}"),
        sponsor_id: u32::from(batch.0),
        funded_on: "2016-01-14".to_owned(),
        batch_code: None,
        sponsor_code: None,
        account: "escrow".to_owned(),
        kind: Kind::Logo,
        page: String::new(),
        split: "fixed".to_owned(),
        min_fen: Fen::new(1),
        max_fen: Fen::new(1 << 20),
        count,
        amount_fen,
    };
    let slot = |(slot, (count, _)): (SlotNo, (u64, Fen))| {
        let start = 1_000 * (1 + u64::from(slot.0));
        let start_ms = UnixMs(start);
        let end_ms = UnixMs(start + 1_000);
        SlotEntry { slot, id: format!("s{slot}"), start_ms, end_ms, count, curve: [] }
    };
    let key = |(key, (count, amount_fen))| KeyEntry { key, count, amount_fen };
    let instant = instant(packets);
    let nothing = Digest::of(b"");
    let instant = InstantEntry {
        min_fen: INSTANT_MIN,
        count: instant.len() as u64,
        amount_fen: money::sum(instant.iter().map(|(_, amount)| *amount)).expect("small"),
        size_bytes: 0,
        digest: nothing,
    };
    Manifest {
        lots: Vec::new(),
        amendments: Vec::new(),
        format: MANIFEST_FORMAT,
        campaign: None,
        deposits: Vec::new(),
        event: EVENT.to_owned(),
        scheme: "A".to_owned(),
        timezone: String::new(),
        build,
        budget_digest: nothing,
        script_digest: nothing,
        claims_per_user_max: 2,
        claims_per_sponsor_max: 0,
        period_limits: Default::default(),
        open_grace_ms: 500,
        key_count: KEY_COUNT,
        key_budget_fen: Fen::new(1 << 40),
        seeded: false,
        count: packets.len() as u64,
        amount_fen: money::sum(packets.iter().map(|planned| planned.amount)).expect("small"),
        instant,
        slots: totals(packets, |planned| planned.slot).into_iter().map(slot).collect(),
        consolations: Vec::new(),
        windows: Vec::new(),
        batches: totals(packets, |planned| planned.packet.batch).into_iter().map(batch).collect(),
        keys: totals(packets, |planned| planned.key).into_iter().map(key).collect(),
        files,
    }
}

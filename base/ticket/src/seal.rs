//! The sealed ticket. A user receives it from a winning shake and sends it back to open the packet.
//!
//! ```text
//!   off len field
//!     0   2  version      u16   2
//!     2   4  event              first four bytes of the event tag, in clear
//!     6  12  nonce              node u16 | boot epoch u32 | counter u48
//!    18  56  ciphertext         record 26 | slot u16 | file u32 | index u32 | issued u64 (ms) | proof of issue 12
//!    74  16  tag                full 128 bits
//!    90
//!   AAD = domain (10) | bytes 0..6 | user u64 | event tag u64       the nonce is bound by GCM
//!   key = HKDF-SHA256(ikm = node's seal key, salt = build id, info = domain | event tag u64)
//! ```
//! The cipher is AES-256-GCM from the crate `aes-gcm`. It runs in place with a detached tag, so sealing does
//! not allocate.
//!
//! Numbers are big-endian. A ticket opens only for the named user, in the named event and build. A
//! compromised access node reveals only its own key. The opener checks the expiry from the slot and the time
//! of issue.
//!
//! Invariant: no nonce is used twice under one key. The node number is unique. The boot epoch is incremented
//! in the KV at every start. The counter lives in memory and never wraps, and a sealer consumes its key. So
//! neither a restored disk nor a cloned machine can repeat a nonce.

use std::sync::atomic::{AtomicU64, Ordering};

use aes_gcm::{AeadInOut, Aes256Gcm, KeyInit};
use world::{NodeId, UnixMs};

use crate::id::{BuildId, EventTag, FileNo, SlotNo, UserId};
use crate::keys::{NodeSealKey, SealMaster};
use crate::limits::{RECORD_LEN, SEAL_COUNTER_MAX};
use crate::proof::{PROOF_LEN, PerNode, Proof, Prover};
use crate::record::Record;

pub use crate::limits::SEALED_LEN;
pub use crate::record::Issue;

pub const SEAL_VERSION: u16 = 2;

const HEADER_LEN: usize = 6;
const NONCE_LEN: usize = 12;
const SECRET_LEN: usize = RECORD_LEN + 2 + 4 + 4 + 8 + PROOF_LEN;
const TAG_LEN: usize = 16;
const _: () = assert!(HEADER_LEN + NONCE_LEN + SECRET_LEN + TAG_LEN == SEALED_LEN);

const NONCE_AT: usize = HEADER_LEN;
const SECRET_AT: usize = NONCE_AT + NONCE_LEN;
const TAG_AT: usize = SECRET_AT + SECRET_LEN;

const AAD_DOMAIN: &[u8; 10] = b"hb/ticket1";
const AAD_LEN: usize = 32;
const _: () = assert!(AAD_DOMAIN.len() + HEADER_LEN + 8 + 8 == AAD_LEN);

pub type Sealed = [u8; SEALED_LEN];

/// Fields of a ticket's nonce. The nonce is sent in clear and never repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SealNumber {
    pub node: u16,
    pub boot_epoch: u32,
    /// Sequence number of the seal within this boot epoch, from 0.
    pub counter: u64,
}

impl SealNumber {
    /// Reads the nonce of a ticket without authenticating it.
    pub fn of(sealed: &Sealed) -> SealNumber {
        SealNumber::from_nonce(sealed[NONCE_AT..SECRET_AT].try_into().expect("twelve bytes"))
    }

    pub fn from_nonce([n0, n1, e0, e1, e2, e3, c0, c1, c2, c3, c4, c5]: [u8; NONCE_LEN]) -> SealNumber {
        let counter = u64::from_be_bytes([0, 0, c0, c1, c2, c3, c4, c5]);
        let boot_epoch = u32::from_be_bytes([e0, e1, e2, e3]);
        SealNumber { node: u16::from_be_bytes([n0, n1]), boot_epoch, counter }
    }

    pub fn to_nonce(self) -> [u8; NONCE_LEN] {
        let mut nonce = [0u8; NONCE_LEN];
        nonce[..2].copy_from_slice(&self.node.to_be_bytes());
        nonce[2..6].copy_from_slice(&self.boot_epoch.to_be_bytes());
        nonce[6..].copy_from_slice(&self.counter.to_be_bytes()[2..]);
        nonce
    }
}

/// The ticket is altered, forged, or sealed to another user or in another event or build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the sealed ticket is not genuine for this user")]
pub struct NotGenuine;

fn header(event: EventTag) -> [u8; HEADER_LEN] {
    let [v0, v1] = SEAL_VERSION.to_be_bytes();
    let [e0, e1, e2, e3, ..] = event.0;
    [v0, v1, e0, e1, e2, e3]
}

fn aad(user: UserId, event: EventTag) -> [u8; AAD_LEN] {
    let mut aad = [0u8; AAD_LEN];
    aad[..10].copy_from_slice(AAD_DOMAIN);
    aad[10..16].copy_from_slice(&header(event));
    aad[16..24].copy_from_slice(&user.0.to_be_bytes());
    aad[24..].copy_from_slice(&event.0);
    aad
}

fn encode_secret(issue: &Issue, proof: &Proof) -> [u8; SECRET_LEN] {
    let mut secret = [0u8; SECRET_LEN];
    secret[..26].copy_from_slice(issue.record.as_bytes());
    secret[26..28].copy_from_slice(&issue.slot.0.to_be_bytes());
    secret[28..32].copy_from_slice(&issue.file.0.to_be_bytes());
    secret[32..36].copy_from_slice(&issue.index.to_be_bytes());
    secret[36..44].copy_from_slice(&issue.issued_ms.0.to_be_bytes());
    secret[44..].copy_from_slice(proof);
    secret
}

fn decode_secret(secret: &[u8; SECRET_LEN]) -> (Issue, Proof) {
    let issue = Issue {
        record: Record(secret[..26].try_into().expect("26 bytes")),
        slot: SlotNo(u16::from_be_bytes([secret[26], secret[27]])),
        file: FileNo(u32::from_be_bytes(secret[28..32].try_into().expect("four bytes"))),
        index: u32::from_be_bytes(secret[32..36].try_into().expect("four bytes")),
        issued_ms: UnixMs(u64::from_be_bytes(secret[36..44].try_into().expect("eight bytes"))),
    };
    (issue, secret[44..].try_into().expect("twelve bytes"))
}

/// Authenticates and decrypts a ticket. The caller checks its header.
fn decrypt(
    cipher: &Aes256Gcm,
    user: UserId,
    event: EventTag,
    sealed: &Sealed,
) -> Result<(Issue, Proof), NotGenuine> {
    let nonce: [u8; NONCE_LEN] = sealed[NONCE_AT..SECRET_AT].try_into().expect("twelve bytes");
    let mut secret: [u8; SECRET_LEN] = sealed[SECRET_AT..TAG_AT].try_into().expect("56 bytes");
    let tag: [u8; TAG_LEN] = sealed[TAG_AT..].try_into().expect("sixteen bytes");
    let aad = aad(user, event);
    cipher
        .decrypt_inout_detached((&nonce).into(), &aad, secret.as_mut_slice().into(), (&tag).into())
        .map_err(|_| NotGenuine)?;
    Ok(decode_secret(&secret))
}

/// Number of seals so far. It has its own cache lines, because every core writes it and also reads the keys.
#[repr(align(128))]
struct Counter(AtomicU64);

pub struct NodeSealer {
    prover: Prover,
    cipher: Aes256Gcm,
    node: NodeId,
    boot_epoch: u32,
    event: EventTag,
    counter: Counter,
}

impl NodeSealer {
    /// Creates the sealer of `node` from that node's key. Create exactly one per key and boot epoch.
    pub fn new(key: NodeSealKey, node: NodeId, boot_epoch: u32, event: &str, build: BuildId) -> NodeSealer {
        assert!(key.node() == node, "node {node} was given the seal key of {}", key.node());
        let event = EventTag::of(event);
        let cipher = Aes256Gcm::new((&*key.seal_key(event, build)).into());
        let prover = Prover::new(&key.proof_keys(event, build));
        let counter = Counter(0.into());
        NodeSealer { prover, cipher, node, boot_epoch, event, counter }
    }

    /// Seals `issue` to `user`. Returns `None` once this boot epoch has used all of its 2^48 nonces.
    #[inline]
    pub fn seal(&self, user: UserId, issue: &Issue) -> Option<Sealed> {
        // Relaxed: only uniqueness of the number matters. It could wrap only after 2^64 calls.
        let counter = self.counter.0.fetch_add(1, Ordering::Relaxed);
        if SEAL_COUNTER_MAX < counter {
            return None;
        }
        let nonce = SealNumber { node: self.node.as_u16(), boot_epoch: self.boot_epoch, counter }.to_nonce();
        let aad = aad(user, self.event);
        let mut secret = encode_secret(issue, &self.prover.prove(user, issue));
        let tag = self
            .cipher
            .encrypt_inout_detached((&nonce).into(), &aad, secret.as_mut_slice().into())
            .expect("56 bytes are within the limits of AES-GCM");

        let mut sealed = [0u8; SEALED_LEN];
        sealed[..NONCE_AT].copy_from_slice(&header(self.event));
        sealed[NONCE_AT..SECRET_AT].copy_from_slice(&nonce);
        sealed[SECRET_AT..TAG_AT].copy_from_slice(&secret);
        sealed[TAG_AT..].copy_from_slice(&tag);
        Some(sealed)
    }

    /// Returns the record in a ticket that this node sealed to `user`, in any boot epoch.
    pub fn record_in(&self, user: UserId, sealed: &Sealed) -> Result<Record, NotGenuine> {
        decrypt(&self.cipher, user, self.event, sealed).map(|(issue, _)| issue.record)
    }
}

pub struct Unsealer {
    master: SealMaster,
    event: EventTag,
    build: BuildId,
    ciphers: PerNode<Aes256Gcm>,
}

impl Unsealer {
    pub fn new(master: SealMaster, event: &str, build: BuildId) -> Unsealer {
        Unsealer { master, event: EventTag::of(event), build, ciphers: PerNode::default() }
    }

    /// Returns a ticket's content, the node that sealed it and its proof of issue. Only settlement can check
    /// the proof.
    pub fn open(&self, user: UserId, sealed: &[u8]) -> Result<(Issue, NodeId, Proof), NotGenuine> {
        let sealed: &Sealed = sealed.try_into().map_err(|_| NotGenuine)?;
        if sealed[..HEADER_LEN] != header(self.event) {
            return Err(NotGenuine);
        }
        let node = NodeId::from_u16(SealNumber::of(sealed).node).ok_or(NotGenuine)?;
        let make = || Aes256Gcm::new((&*self.master.seal_key(node, self.event, self.build)).into());
        let (issue, proof) = decrypt(self.ciphers.get(node, make), user, self.event, sealed)?;
        Ok((issue, node, proof))
    }
}

#[cfg(test)]
mod tests;

//! The sealed ticket: what a user is given by a shake and brings back to open it.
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
//! Sealing composes AES-256-GCM itself, five blocks at once (ADR 0023); unsealing is the crate `aes-gcm`, so every
//! test of the two compares them.
//!
//! Numbers are big-endian. Only the named user can open it, in the named event and build; an access node that is
//! captured loses its own key only. The opener checks the expiry, by the slot and the time of the issue.
//!
//! Invariant: no nonce is used twice under one key. The node number is unique, the boot epoch is raised in the KV at
//! every start, the counter lives in memory and refuses to wrap, and a sealer consumes its key. So neither a restored
//! disk nor a cloned machine can repeat one.

use std::sync::atomic::{AtomicU64, Ordering};

use aes::cipher::BlockCipherEncrypt;
use aes::{Aes256Enc, Block};
use aes_gcm::{AeadInOut, Aes256Gcm, KeyInit};
use multiversion::multiversion;
use world::{NodeId, UnixMs};

use crate::ghash::Ghash;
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

const AAD_DOMAIN: &[u8; 10] = b"hb/ticket1";
const AAD_LEN: usize = 32;
const _: () = assert!(AAD_DOMAIN.len() + HEADER_LEN + 8 + 8 == AAD_LEN, "two GHASH blocks");

pub type Sealed = [u8; SEALED_LEN];

/// Nonce of a ticket, as numbers. It stands in clear and is never the same twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SealNumber {
    pub node: u16,
    pub boot_epoch: u32,
    /// Sequence number of the seal within this boot epoch, from 0.
    pub counter: u64,
}

impl SealNumber {
    /// Returns the number of a ticket, which says nothing about its being genuine.
    pub fn of(sealed: &Sealed) -> SealNumber {
        SealNumber::from_nonce(sealed[6..18].try_into().expect("twelve bytes"))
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

fn aad(header: [u8; HEADER_LEN], user: UserId, event: EventTag) -> [[u8; AAD_LEN / 2]; 2] {
    let mut aad = [[0u8; AAD_LEN / 2]; 2];
    aad[0][..10].copy_from_slice(AAD_DOMAIN);
    aad[0][10..].copy_from_slice(&header);
    aad[1][..8].copy_from_slice(&user.0.to_be_bytes());
    aad[1][8..].copy_from_slice(&event.0);
    aad
}

/// Seals so far. In cache lines of its own: all processors write it, and read the keys.
#[repr(align(128))]
struct Counter(AtomicU64);

pub struct NodeSealer {
    prover: Prover,
    aes: Aes256Enc,
    hash: Ghash,
    node: NodeId,
    boot_epoch: u32,
    event: EventTag,
    counter: Counter,
}

impl NodeSealer {
    /// Makes the sealer of `node` with its own key. Make exactly one per key and boot epoch.
    pub fn new(key: NodeSealKey, node: NodeId, boot_epoch: u32, event: &str, build: BuildId) -> NodeSealer {
        assert!(key.node() == node, "node {node} was given the seal key of {}", key.node());
        let event = EventTag::of(event);
        let aes = Aes256Enc::new((&*key.seal_key(event, build)).into());
        let hash = Ghash::new(&aes);
        let prover = Prover::new(&key.proof_keys(event, build));
        let counter = Counter(0.into());
        NodeSealer { prover, aes, hash, node, boot_epoch, event, counter }
    }

    /// Seals `issue` to `user`; `None` once this boot epoch has no nonce left, after 2^48 seals.
    #[inline]
    pub fn seal(&self, user: UserId, issue: &Issue) -> Option<Sealed> {
        // Relaxed: only uniqueness of the number matters. It could wrap only after 2^64 calls.
        let counter = self.counter.0.fetch_add(1, Ordering::Relaxed);
        (counter <= SEAL_COUNTER_MAX).then(|| seal(self, counter, user, issue))
    }

    /// Returns the record in a ticket that this node has sealed and kept. Nothing is checked.
    pub fn record_in(&self, sealed: &Sealed) -> Record {
        let mut stream = counter_blocks(block(&sealed[6..18]));
        self.aes.encrypt_blocks(&mut stream);
        Record(std::array::from_fn(|at| sealed[18 + at] ^ stream[1 + at / 16][at % 16]))
    }
}

/// Reads up to 16 bytes as the beginning of a block.
#[inline(always)]
fn block(bytes: &[u8]) -> u128 {
    let mut block = [0; 16];
    block[..bytes.len()].copy_from_slice(bytes);
    u128::from_be_bytes(block)
}

/// Seals a ticket. Blocks are numbers, so that they stay in registers: to read one that was written in parts takes as
/// long as to encrypt it. Cipher and hash are inlined only where their instructions are known to exist.
#[multiversion(targets("x86_64+avx2+aes+pclmulqdq"))]
fn seal(sealer: &NodeSealer, counter: u64, user: UserId, issue: &Issue) -> Sealed {
    let nonce = SealNumber { node: sealer.node.as_u16(), boot_epoch: sealer.boot_epoch, counter }.to_nonce();
    let mut stream = counter_blocks(block(&nonce));
    let proof = block(&sealer.prover.prove(user, issue, || sealer.aes.encrypt_blocks(&mut stream)));
    let Issue { record: Record(record), slot, file, index, issued_ms } = issue;
    let text = [
        block(&stream[1]) ^ block(&record[..16]),
        block(&stream[2]) ^ (block(&record[16..]) | u128::from(slot.0) << 32 | u128::from(file.0)),
        block(&stream[3]) ^ (u128::from(*index) << 96 | u128::from(issued_ms.0) << 32 | proof >> 96),
        block(&stream[4][..8]) ^ proof << 32,
    ];
    let header = header(sealer.event);
    let aad = aad(header, user, sealer.event);
    let bits = (8 * AAD_LEN as u128) << 64 | (8 * SECRET_LEN as u128);
    let hash = sealer.hash.of([0, block(&aad[0]), block(&aad[1]), text[0], text[1], text[2], text[3], bits]);

    let mut sealed = [0u8; SEALED_LEN];
    sealed[..6].copy_from_slice(&header);
    sealed[6..18].copy_from_slice(&nonce);
    for (place, text) in sealed[18..].as_chunks_mut().0.iter_mut().zip(text) {
        *place = text.to_be_bytes();
    }
    sealed[74..].copy_from_slice(&(hash ^ block(&stream[0])).to_be_bytes());
    sealed
}

/// Returns the blocks whose encryptions mask the tag and encrypt the secret.
#[inline(always)]
fn counter_blocks(nonce: u128) -> [Block; 5] {
    [1, 2, 3, 4, 5].map(|counter| (nonce | counter).to_be_bytes().into())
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

    /// Returns a ticket's content, the node that sealed it, and its proof of issue, which only settlement can check.
    pub fn open(&self, user: UserId, sealed: &[u8]) -> Result<(Issue, NodeId, Proof), NotGenuine> {
        let sealed: &Sealed = sealed.try_into().map_err(|_| NotGenuine)?;
        let header = header(self.event);
        if sealed[..HEADER_LEN] != header {
            return Err(NotGenuine);
        }
        let node = NodeId::from_u16(u16::from_be_bytes([sealed[6], sealed[7]])).ok_or(NotGenuine)?;
        let nonce: [u8; NONCE_LEN] = sealed[6..18].try_into().expect("twelve bytes");
        let mut secret: [u8; SECRET_LEN] = sealed[18..74].try_into().expect("56 bytes");
        let tag: [u8; TAG_LEN] = sealed[74..].try_into().expect("sixteen bytes");
        let aad = aad(header, user, self.event);
        let make = || Aes256Gcm::new((&*self.master.seal_key(node, self.event, self.build)).into());
        self.ciphers
            .get(node, make)
            .decrypt_inout_detached(
                (&nonce).into(),
                aad.as_flattened(),
                secret.as_mut_slice().into(),
                (&tag).into(),
            )
            .map_err(|_| NotGenuine)?;
        let issue = Issue {
            record: Record(secret[..26].try_into().expect("26 bytes")),
            slot: SlotNo(u16::from_be_bytes([secret[26], secret[27]])),
            file: FileNo(u32::from_be_bytes(secret[28..32].try_into().expect("four bytes"))),
            index: u32::from_be_bytes(secret[32..36].try_into().expect("four bytes")),
            issued_ms: UnixMs(u64::from_be_bytes(secret[36..44].try_into().expect("eight bytes"))),
        };
        Ok((issue, node, secret[44..].try_into().expect("twelve bytes")))
    }
}

#[cfg(test)]
mod tests;

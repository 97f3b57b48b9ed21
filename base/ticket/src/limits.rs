//! Sizes of everything this crate writes, and how they relate.
//!
//! Invariant: the relations are checked at compile time. Changing a number here changes a persisted format.

use crate::id::{PACKET_ID_LEN, SERIAL_MAX};

/// Format of the cluster's records (`control`).
pub const CONTROL_FORMAT: u32 = 1;
/// Format of an event's record while it has a name or an amendment's reason.
pub const EVENT_FORMAT: u32 = 2;
/// Format of the record of sessions while it has issuers (`sessions`).
pub const SESSIONS_FORMAT_WITH_ISSUERS: u32 = 2;
/// Format of that record while it has an allowance claim or a login URL.
pub const SESSIONS_FORMAT_WITH_LOGIN: u32 = 3;
/// Format of that record while it has an address that signs `wx.config`.
pub const SESSIONS_FORMAT: u32 = 4;
/// Format of the list of large packets, which the planner writes into a build.
pub const INSTANT_LIST_FORMAT: u16 = 1;

pub const RECORD_LEN: usize = 26;
/// Bytes of a record that are encrypted: amount and flags.
pub const RECORD_SECRET_LEN: usize = 4;
pub const RECORD_TAG_LEN: usize = 12;
/// The largest amount of one packet: 24 bits of fen, 167,772.15 yuan.
pub const AMOUNT_FEN_MAX: u64 = (1 << 24) - 1;

/// Records per chunk of a ticket file; each chunk has its own digest.
pub const CHUNK_RECORDS: u32 = 4_096;
pub const CHUNK_LEN: usize = CHUNK_RECORDS as usize * RECORD_LEN;
/// Maximum records in one ticket file. This bounds what a node loads into memory at once.
pub const FILE_RECORDS_MAX: u32 = 16 << 20;
pub const FILE_HEADER_LEN: usize = 64;
pub const DIGEST_LEN: usize = 32;
/// Maximum holders of one ticket file: its home node and the nodes that can take over.
pub const FILE_HOLDERS_MAX: usize = 8;

/// Bytes of the proof that an access node issued a record.
pub const PROOF_LEN: usize = 12;
/// Bytes of a ticket sealed to a user; 120 characters as base64.
pub const SEALED_LEN: usize = 90;
/// Largest counter in a ticket's nonce. The counter has 48 bits and restarts with each boot epoch.
pub const SEAL_COUNTER_MAX: u64 = (1 << 48) - 1;

pub const OPENING_LEN: usize = 98;
pub const TOKEN_LEN: usize = 140;
/// Maximum length of a login service's JSON Web Token. It is sent with every call.
pub const JWT_LEN_MAX: usize = 8_192;

const _: () = assert!(2 + 2 + 6 + RECORD_SECRET_LEN + RECORD_TAG_LEN == RECORD_LEN, "key, batch and serial");
const _: () = assert!(RECORD_SECRET_LEN + RECORD_TAG_LEN == 16, "the encrypted ticket is 16 bytes");
const _: () = assert!(PACKET_ID_LEN == 12, "a packet id is the nonce of its record: 96 bits");
const _: () = assert!(SERIAL_MAX == SEAL_COUNTER_MAX, "serials and seal counters are 48 bits wide");
const _: () = assert!(SEALED_LEN <= 100, "a sealed ticket fits a short QR code and a cookie");
const _: () = assert!(SEALED_LEN.is_multiple_of(3), "its base64 form needs no padding");
const _: () = assert!(FILE_RECORDS_MAX.is_multiple_of(CHUNK_RECORDS));
const _: () = assert!(FILE_RECORDS_MAX as u64 * RECORD_LEN as u64 <= 512 << 20, "a file fits in memory");
const _: () =
    assert!(AMOUNT_FEN_MAX * FILE_RECORDS_MAX as u64 <= u64::MAX >> 8, "a file's sum cannot overflow");

pub(crate) fn chunk_count(count: u32) -> usize {
    count.div_ceil(CHUNK_RECORDS) as usize
}

/// Returns the size in bytes of a ticket file with `count` records.
pub fn file_size(count: u32) -> u64 {
    let body = u64::from(count) * RECORD_LEN as u64;
    let digests = (chunk_count(count) as u64 + 1) * DIGEST_LEN as u64;
    FILE_HEADER_LEN as u64 + body + digests
}

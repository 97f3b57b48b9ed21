//! Converts the books that commit 2656e7c0 wrote. Rows, instant amounts, accounts and deposits have not changed.
//!
//! ```text
//!   old key                         becomes
//!   rejected/ packet 12 | user 8    a rejection whose proof of issue is zeros
//!   unread/   digest 16             the same evidence, under the place of its message in the new queue
//!   closing/  tag 4                 an ended event, and a refund in every group of each batch with nothing left
//!   claims/   tag 4 | user 8        nothing, once the queue's last openings are settled (`settler`)
//!   wallet/, refund/                nothing: the queue and the accounts say the same
//! ```
//! Invariant: the accounts differ from what the rows explain by the same amounts as before ([`Unexplained`]).
//! So a conversion neither causes nor hides a mismatch.
//!
//! Not here: reading and writing the groups.

mod settler;

use std::collections::BTreeMap;

use bytes::Bytes;
use kvsvr::api::DataKey;
use queue::api::NewMessage;
use ticket::id::{BatchId, PACKET_ID_LEN, PacketId, UserId};

use self::settler::{CLAIMS, CLOSING, NO_PROOF};
pub use self::settler::{Get, OldSettler, read_opening};
use crate::keyspace::{self, Account, AccountKind, BuildTag};
use crate::ledger::Transfer;
use crate::limits::Limits;
use crate::open::envelope;
use crate::rejection::Rejection;
use crate::row::{Reason, Row};

/// Tables that only settling needs. They are deleted afterwards.
pub const TEMPORARY: [&[u8]; 2] = [CLAIMS, CLOSING];
const DROPPED: [&[u8]; 2] = [b"wallet/", b"refund/"];
const REJECTION_FORMAT: u8 = 1;

/// The future of a pair of the old books.
#[derive(Debug, PartialEq, Eq)]
pub enum Converted {
    /// A pair of the same group.
    Pair(Bytes, Bytes),
    /// The body of a message that was no opening. See [`evidence`].
    Unread(Bytes),
    Dropped,
}

/// Converts a pair of a data group. A damaged record is kept as it is, for reconcile to report.
pub fn convert(key: &[u8], value: &[u8]) -> Converted {
    let value = Bytes::copy_from_slice(value);
    if DROPPED.iter().any(|table| key.starts_with(table)) {
        return Converted::Dropped;
    }
    if key.starts_with(keyspace::UNDECODABLE) {
        return Converted::Unread(value);
    }
    match key.starts_with(keyspace::REJECTED).then(|| read_rejection(&value)).flatten() {
        Some(rejection) => Converted::Pair([key, &NO_PROOF].concat().into(), rejection.encode()),
        None => Converted::Pair(Bytes::copy_from_slice(key), value),
    }
}

fn read_rejection(stored: &[u8]) -> Option<Rejection> {
    let [REJECTION_FORMAT, reason, opening @ ..] = stored else { return None };
    Some(Rejection { reason: Reason::from_u8(*reason)?, opening: read_opening(opening)? })
}

/// Returns the record that keeps a message which is no opening, given its place in the new queue.
pub fn evidence(partition: u32, seq: u64, body: &[u8]) -> (DataKey, Bytes) {
    let kept = keyspace::unread(partition, seq, body);
    (keyspace::undecodable(&kept), kept)
}

/// Returns the message, without its body, whose settlement left this row or rejection of the new books. Returns
/// `None` for any other pair.
pub fn message_of(key: &[u8], value: &[u8], limits: &Limits) -> Option<NewMessage> {
    if let Some((packet, user)) = keyspace::parse_rejected(key) {
        return Some(envelope(user, packet, &NO_PROOF));
    }
    let row = Row::decode(keyspace::parse_packet(keyspace::ROW, key)?, value).ok()?;
    let caps = if row.state.accepted() { limits.caps(row.packet.batch, row.slot) } else { Vec::new() };
    Some(NewMessage { caps, ..envelope(row.user, row.packet, &NO_PROOF) })
}

/// Returns the prefixes of the row and the rejections that a message with this old dedup id may have left.
pub fn traces_of(dedup_id: &[u8]) -> Vec<DataKey> {
    let Ok(packet) = <[u8; PACKET_ID_LEN]>::try_from(dedup_id).map(PacketId::from_bytes) else {
        return Vec::new();
    };
    let mut rejections = keyspace::rejected(packet, UserId(0), &NO_PROOF);
    rejections.key.truncate(keyspace::REJECTED.len() + PACKET_ID_LEN);
    vec![keyspace::row(packet), rejections]
}

/// Returns the writes that mark a batch as refunded in one group, given that group's parts of its accounts. The
/// old refund booked the whole remainder in one group, and left each group's part of the escrow standing.
pub fn close_batch(
    (tag, batch): (BuildTag, BatchId),
    balance: impl Fn(&[u8]) -> Option<i64>,
) -> Option<[(Bytes, Bytes); 2]> {
    let [escrow, refunded] = [AccountKind::Escrow, AccountKind::Refunded]
        .map(|kind| keyspace::account(Account { tag, batch, kind }));
    let sum = balance(&escrow)?.checked_add(balance(&refunded)?)?;
    Some([(escrow, keyspace::balance_value(0)), (refunded, keyspace::balance_value(sum))])
}

/// The balance of each account, less the postings that the rows call for.
#[derive(Debug, Default)]
pub struct Unexplained {
    balances: BTreeMap<Account, i128>,
    /// The accounts as they stand.
    found: BTreeMap<Account, i128>,
    pub rows: u64,
}

impl Unexplained {
    /// Adds a pair of any group. Pairs of other tables, and damaged ones, are ignored.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if let Some((account, fen)) = keyspace::parse_account(key).zip(keyspace::parse_balance(value)) {
            *self.balances.entry(account).or_default() += i128::from(fen);
            *self.found.entry(account).or_default() += i128::from(fen);
        }
        let Some(packet) = keyspace::parse_packet(keyspace::ROW, key) else { return };
        self.rows += 1;
        let transfer = Row::decode(packet, value).ok().and_then(|row| Transfer::of_row(&row)?.ok());
        for (account, fen) in transfer.iter().flat_map(Transfer::legs) {
            *self.balances.entry(account).or_default() -= i128::from(fen);
        }
    }

    /// Returns an account in which the two books differ.
    pub fn difference(&self, other: &Unexplained) -> Option<Account> {
        let mut accounts = self.balances.keys().chain(other.balances.keys()).copied();
        accounts.find(|account| {
            self.balances.get(account).unwrap_or(&0) != other.balances.get(account).unwrap_or(&0)
        })
    }

    /// Returns true if a batch has nothing in escrow and nothing pending.
    pub fn is_spent(&self, tag: BuildTag, batch: BatchId) -> bool {
        let is_empty = |kind| self.found.get(&Account { tag, batch, kind }).is_none_or(|fen| *fen == 0);
        is_empty(AccountKind::Escrow) && is_empty(AccountKind::Pending)
    }
}

//! The keys that payment stores in the KV's data groups. Only commands write them (`books.rs`). The layout is
//! frozen.
//!
//! ```text
//!   key (ASCII prefix, then big-endian bytes)   partition        value
//!   row/       packet 12                        packet 12        Row             one per packet, see row.rs
//!   instant/   packet 12                        packet 12        fen u64         preloaded before the event
//!   rejected/  packet 12 | user 8 | proof 12    packet 12        Rejection       an opening that got no row
//!   acct/      tag 4 | batch 2 | kind 1         of the posting   fen i64         sub-account, one per group
//!   fund/      tag 4 | batch 2                  tag 4 | batch 2  fen u64         the sponsor's money came in; see `Deposit`
//!   unread/    digest 16                        digest 16        see `unread`    a message that is not an opening
//! ```
//! Every packet id also begins with `tag`, so two builds share no key.
//!
//! Invariant: all keys that settling a packet touches (row, instant amount, rejections, postings) are in the
//! packet's partition, so one command writes them atomically. An account has a sub-account in each group, and
//! its balance is their sum.

use std::fmt;

use bytes::{BufMut, Bytes};
use kvsvr::api::DataKey;
use ticket::id::{BatchId, PacketId, UserId};
use ticket::proof::{PROOF_LEN, Proof};

pub const ROW: &[u8] = b"row/";
pub(crate) const INSTANT: &[u8] = b"instant/";
pub const REJECTED: &[u8] = b"rejected/";
pub const ACCOUNT: &[u8] = b"acct/";
pub(crate) const FUND: &[u8] = b"fund/";
pub(crate) const UNDECODABLE: &[u8] = b"unread/";

const ACCOUNT_KEY_LEN: usize =
    ACCOUNT.len() + size_of::<BuildTag>() + size_of::<BatchId>() + size_of::<AccountKind>();

/// The first four bytes of a build id, as in every packet id.
pub type BuildTag = [u8; 4];

/// State of a batch's money. The numbers are stored: frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum AccountKind {
    /// Deposited and not yet given away.
    Escrow = 1,
    /// Opened, waiting to be compared with the plan.
    Pending = 2,
    Payable = 3,
    Refunded = 4,
    /// The outside world, from which the deposit came.
    Sponsor = 5,
}

impl AccountKind {
    pub const ALL: [AccountKind; 5] = {
        use AccountKind::{Escrow, Payable, Pending, Refunded, Sponsor};
        [Escrow, Pending, Payable, Refunded, Sponsor]
    };

    pub(crate) fn from_u8(number: u8) -> Option<AccountKind> {
        AccountKind::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }
}

impl fmt::Display for AccountKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            AccountKind::Escrow => "escrow",
            // Reports have always shown the account under this name.
            AccountKind::Pending => "held",
            AccountKind::Payable => "payable",
            AccountKind::Refunded => "refunded",
            AccountKind::Sponsor => "sponsor",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account {
    pub tag: BuildTag,
    pub batch: BatchId,
    pub kind: AccountKind,
}

/// Returns the key `prefix | partition | rest`, which is stored in the partition's group.
fn key(prefix: &[u8], partition: &[u8], rest: &[u8]) -> DataKey {
    DataKey { partition: Bytes::copy_from_slice(partition), key: [prefix, partition, rest].concat().into() }
}

pub fn row(packet: PacketId) -> DataKey {
    key(ROW, &packet.to_bytes(), &[])
}

pub(crate) fn instant(packet: PacketId) -> DataKey {
    key(INSTANT, &packet.to_bytes(), &[])
}

pub(crate) fn rejected(packet: PacketId, user: UserId, proof: &Proof) -> DataKey {
    key(REJECTED, &packet.to_bytes(), &[&user.0.to_be_bytes()[..], proof].concat())
}

pub fn fund(tag: BuildTag, batch: BatchId) -> DataKey {
    key(FUND, &[&tag[..], &batch.0.to_be_bytes()].concat(), &[])
}

/// Returns the key for a message that is not an opening: the first 16 bytes of its BLAKE3 hash.
pub(crate) fn undecodable(body: &[u8]) -> DataKey {
    key(UNDECODABLE, &blake3::hash(body).as_bytes()[..16], &[])
}

/// Returns the evidence for a message that is not an opening: partition u32 | seq u64 | body. The result
/// never decodes as an opening.
pub(crate) fn unread(partition: u32, seq: u64, body: &[u8]) -> Bytes {
    [&partition.to_be_bytes()[..], &seq.to_be_bytes(), body].concat().into()
}

/// Returns the key of a sub-account, within the group of the posting that names it.
pub(crate) fn account(account: Account) -> Bytes {
    Bytes::copy_from_slice(&account_array(account))
}

/// Returns the same key without allocating.
pub(crate) fn account_array(Account { tag, batch, kind }: Account) -> [u8; ACCOUNT_KEY_LEN] {
    let mut key = [0; ACCOUNT_KEY_LEN];
    let mut rest = &mut key[..];
    rest.put_slice(ACCOUNT);
    rest.put_slice(&tag);
    rest.put_u16(batch.0);
    rest.put_u8(kind as u8);
    key
}

/// Narrows `prefix` to one build; for tables whose keys begin with the tag or a packet id.
pub fn of_build(prefix: &[u8], tag: BuildTag) -> Vec<u8> {
    [prefix, &tag].concat()
}

/// Reads the two parts of a key or command; `None` when it has another prefix or length.
pub(crate) fn parts<const A: usize, const B: usize>(prefix: &[u8], key: &[u8]) -> Option<([u8; A], [u8; B])> {
    let (first, rest) = key.strip_prefix(prefix)?.split_first_chunk::<A>()?;
    Some((*first, rest.try_into().ok()?))
}

pub fn parse_packet(prefix: &[u8], key: &[u8]) -> Option<PacketId> {
    parts(prefix, key).map(|(packet, _): (_, [u8; 0])| PacketId::from_bytes(packet))
}

/// Reads the packet and the user from a rejection's key. They may have several rejections, with different
/// proofs.
pub fn parse_rejected(key: &[u8]) -> Option<(PacketId, UserId)> {
    let (packet, user) = parts(REJECTED, key.get(..key.len().checked_sub(PROOF_LEN)?)?)?;
    Some((PacketId::from_bytes(packet), UserId(u64::from_be_bytes(user))))
}

/// Reads the build and the batch from a deposit's key.
pub(crate) fn parse_fund(key: &[u8]) -> Option<(BuildTag, BatchId)> {
    parts(FUND, key).map(|(tag, batch)| (tag, BatchId(u16::from_be_bytes(batch))))
}

pub fn parse_account(key: &[u8]) -> Option<Account> {
    let (tag, [b0, b1, kind]): (BuildTag, [u8; 3]) = parts(ACCOUNT, key)?;
    Some(Account { tag, batch: BatchId(u16::from_be_bytes([b0, b1])), kind: AccountKind::from_u8(kind)? })
}

pub(crate) fn fen_value(fen: u64) -> Bytes {
    Bytes::copy_from_slice(&fen.to_be_bytes())
}

pub(crate) fn parse_fen(value: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(value.try_into().ok()?))
}

/// The money that a batch was funded with. After an amendment, the stored value is fen u64 | switch u64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deposit {
    pub fen: u64,
    /// Number of the switch of the plan that set it; 0 for the activation.
    pub switch: u64,
}

pub(crate) fn deposit_value(Deposit { fen, switch }: Deposit) -> Bytes {
    [fen.to_be_bytes(), switch.to_be_bytes()].concat().into()
}

pub fn parse_deposit(value: &[u8]) -> Option<Deposit> {
    let (fen, switch) = value.split_first_chunk()?;
    let switch = if switch.is_empty() { 0 } else { u64::from_be_bytes(switch.try_into().ok()?) };
    Some(Deposit { fen: u64::from_be_bytes(*fen), switch })
}

pub(crate) fn balance_value(fen: i64) -> Bytes {
    Bytes::copy_from_slice(&fen.to_be_bytes())
}

pub fn parse_balance(value: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(value.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKET: PacketId = PacketId { build_tag: [1, 2, 3, 4], batch: BatchId(5), serial: 6 };

    #[test]
    fn the_keys_are_frozen() {
        assert_eq!(&row(PACKET).key[..], b"row/\x01\x02\x03\x04\x00\x05\x00\x00\x00\x00\x00\x06");
        let evidence = rejected(PACKET, UserId(7), &[9; PROOF_LEN]);
        assert_eq!(evidence.key[21..], [&[0, 0, 0, 0, 0, 0, 0, 7][..], &[9; PROOF_LEN]].concat());
        assert_eq!(parse_rejected(&evidence.key), Some((PACKET, UserId(7))));
        let payable = Account { tag: [1, 2, 3, 4], batch: BatchId(5), kind: AccountKind::Payable };
        assert_eq!(&account(payable)[..], b"acct/\x01\x02\x03\x04\x00\x05\x03");
        assert_eq!(&fund([1, 2, 3, 4], BatchId(5)).key[..], b"fund/\x01\x02\x03\x04\x00\x05");
    }

    #[test]
    fn keys_of_another_length_or_kind_are_none() {
        assert_eq!(parse_packet(ROW, b"row/short"), None);
        assert_eq!(parse_rejected(b"rejected/x"), None);
        assert_eq!(parse_account(b"acct/\x01\x02\x03\x04\x00\x05\x63"), None);
    }
}

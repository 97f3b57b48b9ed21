//! Settles the openings that commit 2656e7c0 left in its queue, by that commit's rules. A node cannot settle
//! them, because they carry no proof of issue.
//!
//! ```text
//!   opening   1 u16 | the first 84 bytes that follow the format of `ticket::opening`
//!   claims/   1 | count u16 | packet ids      the packets that count towards a user's limits
//! ```
//! That commit enforced limits when it settled. It reserved a place in `claims/` before it wrote the row.
//!
//! Invariant: each opening leaves a row or a rejection, and an opening that was settled before changes nothing.

use std::error::Error;

use bytes::Bytes;
use kvsvr::api::DataKey;
use ticket::file::FIRST_FILE_VERSION;
use ticket::id::{PACKET_ID_LEN, PacketId};
use ticket::keys::{BuildSecret, KeyList};
use ticket::limits::{OPENING_LEN, PROOF_LEN};
use ticket::manifest::Manifest;
use ticket::open::{OpenKeyring, RecordError};
use ticket::opening::Opening;
use ticket::proof::Proof;
use ticket::user_limits::LimitKind;

use crate::keyspace;
use crate::ledger::{Ledger, Transfer};
use crate::limits::{Limits, UserCounts, kind_of};
use crate::rejection::Rejection;
use crate::row::{Reason, Row, RowState, StoredError};

pub(super) const CLAIMS: &[u8] = b"claims/";
pub(super) const CLOSING: &[u8] = b"closing/";
pub(super) const NO_PROOF: Proof = [0; PROOF_LEN];
const OLD_OPENING_FORMAT: [u8; 2] = [0, 1];
const OPENING_FORMAT: [u8; 2] = [0, 2];
const CLAIMS_FORMAT: u8 = 1;
/// Bytes of the format and the count.
const CLAIMS_HEAD_LEN: usize = 3;

type Outcome<T> = Result<T, Box<dyn Error>>;
type Writes = Vec<(DataKey, Bytes)>;
/// Reader of the converted books.
pub type Get<'g> = &'g dyn Fn(&DataKey) -> Result<Option<Bytes>, Box<dyn Error>>;

/// Decodes an opening of the old queue.
pub fn read_opening(body: &[u8]) -> Option<Opening> {
    let fields = body.strip_prefix(&OLD_OPENING_FORMAT).filter(|_| body.len() == OPENING_LEN - PROOF_LEN)?;
    Opening::decode(&[&OPENING_FORMAT[..], fields, &NO_PROOF].concat()).ok()
}

pub struct OldSettler {
    keys: OpenKeyring,
    limits: Limits,
}

impl OldSettler {
    pub fn new(manifest: &Manifest, secret: &BuildSecret, list: KeyList) -> OldSettler {
        let keys = OpenKeyring::new(secret, manifest.build, manifest.key_count, list);
        OldSettler { keys: keys.for_version(FIRST_FILE_VERSION, secret), limits: Limits::of(manifest) }
    }

    /// Returns true if the old program had begun to refund the build.
    pub fn is_closing(&self, get: Get<'_>) -> Outcome<bool> {
        let tag = self.keys.build().tag();
        let mark = DataKey { partition: Bytes::copy_from_slice(&tag), key: [CLOSING, &tag].concat().into() };
        Ok(get(&mark)?.is_some())
    }

    /// Returns the writes that settle an opening.
    pub fn settle(&self, opening: &Opening, get: Get<'_>) -> Outcome<Writes> {
        let Opening { packet, user, amount, .. } = *opening;
        let refusal = self.check(opening);
        if let Some(reason) = refusal.filter(|reason| reason.is_suspicious()) {
            return reject(opening, reason, get);
        }
        if let Some(stored) = get(&keyspace::row(packet))? {
            let is_own = Row::decode(packet, &stored)?.user == user;
            return if is_own { Ok(Vec::new()) } else { reject(opening, Reason::Duplicate, get) };
        }
        let planned = get(&keyspace::instant(packet))?.and_then(|stored| keyspace::parse_fen(&stored));
        if planned.is_some_and(|planned| planned != amount.get()) {
            return reject(opening, Reason::Altered, get);
        }
        let claims_key = claims_key(opening);
        let mut claims = read_claims(opening, get(&claims_key)?)?;
        let closed = self.is_closing(get)?.then_some(Reason::Closed);
        let state = match refusal.or(closed).or_else(|| self.over_limit(&claims, opening)) {
            Some(reason) => RowState::Rejected(reason),
            None if planned.is_some() => RowState::Credited,
            None => RowState::Pending,
        };
        claims.retain(|claimed| *claimed != packet);
        claims.extend(state.accepted().then_some(packet));
        let row = Row::of(opening, state);
        let mut writes = postings(&row, get)?;
        writes.push((keyspace::row(packet), row.encode()));
        writes.push((claims_key, encode_claims(&claims)?));
        Ok(writes)
    }

    fn check(&self, opening: &Opening) -> Option<Reason> {
        if opening.packet.build_tag != self.keys.build().tag() {
            return Some(Reason::Altered);
        }
        match self.keys.open(opening.position(), &opening.record) {
            Ok(packet) => (packet.amount != opening.amount).then_some(Reason::Altered),
            Err(RecordError::Revoked(_)) => Some(Reason::KeyRevoked),
            Err(RecordError::NotWhitelisted(_)) => Some(Reason::KeyUnlisted),
            Err(_) => Some(Reason::Forged),
        }
    }

    fn over_limit(&self, claims: &[PacketId], opening: &Opening) -> Option<Reason> {
        if claims.contains(&opening.packet) {
            return None;
        }
        // Builds of that commit have no limits for slots or days, so any slot will do.
        let mut counts = UserCounts::default();
        for claimed in claims {
            counts.add(&self.limits, claimed.batch, opening.slot);
        }
        let exceeded = counts.add(&self.limits, opening.packet.batch, opening.slot)?;
        Some(if kind_of(&exceeded) == LimitKind::Event {
            Reason::OverEventLimit
        } else {
            Reason::OverSponsorLimit
        })
    }
}

fn reject(opening: &Opening, reason: Reason, get: Get<'_>) -> Outcome<Writes> {
    let key = keyspace::rejected(opening.packet, opening.user, &NO_PROOF);
    let is_first = get(&key)?.is_none();
    Ok(is_first.then(|| (key, Rejection { reason, opening: *opening }.encode())).into_iter().collect())
}

/// Returns the balances of the row's group after the row's amount is posted.
fn postings(row: &Row, get: Get<'_>) -> Outcome<Writes> {
    let Some(transfer) = Transfer::of_row(row).transpose()? else { return Ok(Vec::new()) };
    let key_of = |account| DataKey { key: keyspace::account(account), ..keyspace::row(row.packet) };
    let mut ledger = Ledger::default();
    for (account, _) in transfer.legs() {
        let balance = get(&key_of(account))?.map_or(Some(0), |stored| keyspace::parse_balance(&stored));
        let damaged = || StoredError::new("account", format!("batch {}", account.batch), "wrong length");
        ledger.add_found(account, balance.ok_or_else(damaged)?)?;
    }
    ledger.post(&transfer)?;
    Ok(ledger.iter().map(|(account, fen)| (key_of(account), keyspace::balance_value(fen))).collect())
}

fn claims_key(opening: &Opening) -> DataKey {
    let user = opening.user.0.to_be_bytes();
    let key = [CLAIMS, &opening.packet.build_tag, &user].concat().into();
    DataKey { partition: Bytes::copy_from_slice(&user), key }
}

fn read_claims(opening: &Opening, stored: Option<Bytes>) -> Result<Vec<PacketId>, StoredError> {
    let Some(stored) = stored else { return Ok(Vec::new()) };
    let packets = stored.get(CLAIMS_HEAD_LEN..).filter(|_| stored[0] == CLAIMS_FORMAT);
    match packets.map(|packets| packets.as_chunks::<PACKET_ID_LEN>()) {
        Some((packets, [])) => Ok(packets.iter().copied().map(PacketId::from_bytes).collect()),
        _ => Err(StoredError::new("claims", opening.user, "wrong length or format")),
    }
}

fn encode_claims(claims: &[PacketId]) -> Outcome<Bytes> {
    let mut stored = vec![CLAIMS_FORMAT];
    stored.extend(u16::try_from(claims.len())?.to_be_bytes());
    stored.extend(claims.iter().flat_map(|packet| packet.to_bytes()));
    Ok(stored.into())
}

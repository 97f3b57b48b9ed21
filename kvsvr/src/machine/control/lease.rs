//! The replicated state of leases: which leases exist, and which keys are attached to them.
//!
//! ```text
//!   key                     value
//!   'l' id i64              1 | ttl seconds i64 | grant u64      a live lease
//!   'a' id i64 key          1                                    a key that is attached to it
//!   's' grant u64           1 | id i64                           the same leases in the order of granting
//!   'n'                     1 | grant u64                        the number of the last grant
//! ```
//!
//! An id may be reused after its lease has ended. The grant number distinguishes the two leases.
//!
//! Invariant: if a live key has a lease, that lease exists and lists the key. A lease lists no other keys.
//! One command ends a lease and deletes its keys at one revision.
//!
//! Not here: time. The leader decides when a lease expires ([`crate::lease`]), and its decision applies only
//! in its own term.

use bytes::Buf;
use replica::machine::RANGE_KEYS_MIN;

use super::*;
use crate::limits::{LEASE_TTL_MAX_S, LEASE_TTL_MIN_S};

const FORMAT: u8 = 1;
const LAST_GRANT_KEY: &[u8] = b"n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Seconds that it lasts without a keep-alive.
    pub ttl_s: i64,
    /// Number of the grant, from 1 over all leases ever.
    pub grant: u64,
}

fn lease_key(id: i64) -> Bytes {
    [&b"l"[..], &id.to_be_bytes()].concat().into()
}

fn grant_key(grant: u64) -> Bytes {
    [&b"s"[..], &grant.to_be_bytes()].concat().into()
}

fn attachment_key(id: i64, key: &[u8]) -> Bytes {
    [&b"a"[..], &id.to_be_bytes(), key].concat().into()
}

/// Encodes a record: the format byte, then the numbers.
fn encode<const N: usize>(numbers: [u64; N]) -> Bytes {
    [&[FORMAT][..], numbers.map(u64::to_be_bytes).as_flattened()].concat().into()
}

fn decode<const N: usize>(mut bytes: &[u8]) -> Result<[u64; N], EngineError> {
    if bytes.len() != 1 + 8 * N || bytes.get_u8() != FORMAT {
        return Err(EngineError::Corrupt("a lease record has the wrong size or format".to_owned()));
    }
    Ok(std::array::from_fn(|_| bytes.get_u64()))
}

pub fn get(view: &dyn View, id: i64) -> Result<Option<Lease>, EngineError> {
    let Some(bytes) = view.get(&lease_key(id))? else { return Ok(None) };
    let [ttl_s, grant] = decode(&bytes)?;
    Ok(Some(Lease { ttl_s: ttl_s as i64, grant }))
}

/// Returns the number of the last grant, or 0 if there was none.
pub(crate) fn last_grant(view: &dyn View) -> Result<u64, EngineError> {
    view.get(LAST_GRANT_KEY)?.map_or(Ok(0), |bytes| decode(&bytes).map(|[grant]| grant))
}

/// Returns the live leases that were granted after this grant, in grant order.
pub(crate) fn granted_after(view: &dyn View, grant: u64) -> Result<Vec<(i64, Lease)>, EngineError> {
    let mut ids = Vec::new();
    let from = grant_key(grant.saturating_add(1));
    scan(view, &from, &prefix_end(b"s"), |_, id| {
        let [id] = decode(id)?;
        ids.push(id as i64);
        Ok(true)
    })?;
    let mut leases = Vec::with_capacity(ids.len());
    for id in ids {
        let lease = get(view, id)?.ok_or_else(|| {
            EngineError::Corrupt(format!("lease {id:x} is in the grant index but has no record"))
        })?;
        leases.push((id, lease));
    }
    Ok(leases)
}

pub fn keys(view: &dyn View, id: i64) -> Result<Vec<Bytes>, EngineError> {
    suffixes(view, &attachment_key(id, &[]))
}

/// Moves a live key from lease `from` to lease `to`; 0 means no lease.
pub(super) fn rehang(txn: &mut Txn<'_>, key: &[u8], from: i64, to: i64) {
    if from == to {
        return;
    }
    if from != 0 {
        txn.delete(attachment_key(from, key));
    }
    if to != 0 {
        txn.put(attachment_key(to, key), Bytes::from_static(&[FORMAT]));
    }
}

pub(super) fn grant(txn: &mut Txn<'_>, request: &LeaseGrantRequest) -> Result<LeaseGrantResponse, Fault> {
    if request.ttl > LEASE_TTL_MAX_S {
        return Err(Refusal::LeaseTtlTooLarge.into());
    }
    let grant = last_grant(txn)?.checked_add(1).expect("2^64 leases cannot have been granted");
    let id = if request.id == 0 { free_id(txn, grant)? } else { request.id };
    if get(txn, id)?.is_some() {
        return Err(Refusal::LeaseExists.into());
    }
    let lease = Lease { ttl_s: request.ttl.max(LEASE_TTL_MIN_S), grant };
    assert!((LEASE_TTL_MIN_S..=LEASE_TTL_MAX_S).contains(&lease.ttl_s), "{lease:?} is within the limits");
    txn.put(LAST_GRANT_KEY, encode([grant]));
    txn.put(lease_key(id), encode([lease.ttl_s as u64, grant]));
    txn.put(grant_key(grant), encode([id as u64]));
    Ok(LeaseGrantResponse { header: header(revision(txn)?), id, ttl: lease.ttl_s, error: String::new() })
}

// The same on every replica, positive, and spread out: people copy these ids, and neighbours that
// differ in one digit are easily mistaken for each other.
fn free_id(view: &dyn View, grant: u64) -> Result<i64, EngineError> {
    let mut seed = grant;
    loop {
        seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let id = (world::rng::mix(seed) >> 1) as i64;
        if id != 0 && get(view, id)?.is_none() {
            return Ok(id);
        }
    }
}

pub(super) fn revoke(txn: &mut Txn<'_>, id: i64) -> Result<LeaseRevokeResponse, Fault> {
    let lease = get(txn, id)?.ok_or(Refusal::LeaseNotFound)?;
    let revision = end(txn, id, lease)?;
    Ok(LeaseRevokeResponse { header: header(revision) })
}

/// Expires a lease, unless the decision was made in another term or about an earlier lease with the same id.
pub(super) fn expire(txn: &mut Txn<'_>, at: At, expire: &LeaseExpire) -> Result<LeaseExpired, EngineError> {
    let lease = match get(txn, expire.id)? {
        Some(lease) if lease.grant == expire.grant => lease,
        _ => return Ok(LeaseExpired { gone: true }),
    };
    if at.term != expire.term || u32::from(at.leader.as_u16()) != expire.leader {
        return Ok(LeaseExpired { gone: false });
    }
    end(txn, expire.id, lease)?;
    Ok(LeaseExpired { gone: true })
}

// Answers the revision after.
fn end(txn: &mut Txn<'_>, id: i64, lease: Lease) -> Result<i64, EngineError> {
    let keys = keys(txn, id)?;
    if RANGE_KEYS_MIN <= keys.len() {
        let list = attachment_key(id, &[]);
        txn.delete_range(list.clone(), prefix_end(&list));
    }
    let mut store = Mvcc::writing(txn)?;
    store.delete_leased(&keys, id)?;
    let revision = store.revision();
    store.finish();
    txn.delete(lease_key(id));
    txn.delete(grant_key(lease.grant));
    Ok(revision)
}

#[cfg(test)]
mod tests {
    use replica::testing::LocalMachine;

    use super::*;
    use crate::testing::commands::{apply, delete, put};

    #[test]
    fn very_many_keys_go_at_one_revision_and_keys_between_them_stay() {
        let many = 2 * RANGE_KEYS_MIN + 1;
        let key = |number: usize| format!("k{number:05}");
        let revoke = Command::LeaseRevoke(LeaseRevokeRequest { id: 7 });
        for (command, between) in [(revoke.clone(), "l"), (revoke, "k00005+"), (delete("k", "l"), "l")] {
            let mut machine = LocalMachine::new(ControlMachine::PLAIN);
            apply(&mut machine, Command::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 }));
            apply(&mut machine, put(between, "v"));
            for key in (0..many).map(key) {
                apply(
                    &mut machine,
                    Command::Put(PutRequest { key: key.into(), lease: 7, ..Default::default() }),
                );
            }
            let before = revision(machine.view()).expect("readable");
            apply(&mut machine, command);
            let view = machine.view();
            let all = mvcc::Span::From(&[]);
            let store = Mvcc::read_only(view).expect("readable");
            let count = |at| store.range_at(all, 0, at, &mut |_| true).expect("readable").count as usize;
            assert_eq!([before, before + 1].map(count), [many + 1, 1], "{between}");
            assert_eq!(keys(view, 7), Ok(Vec::new()));
            let (events, _) = replay(view, before + 1, usize::MAX).expect("readable").expect("kept");
            assert!(events.iter().map(|event| event.pair.key.clone()).eq((0..many).map(key)));
            let mut bytes = 0;
            let counted = scan(view, &[], &[], |key, value| {
                bytes += if b"krv".contains(&key[0]) { key.len() + value.len() } else { 0 };
                Ok(true)
            });
            assert_eq!(counted.map(|()| bytes as u64), Ok(store.meta.bytes));
        }
    }

    #[test]
    fn stored_leases_have_these_bytes() {
        let bytes = encode([60, 7]);
        assert_eq!(&bytes[..], [1, 0, 0, 0, 0, 0, 0, 0, 60, 0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(decode(&bytes), Ok([60, 7]));
        assert!(decode::<2>(&bytes[1..]).is_err());
        assert_eq!(&lease_key(-2)[..], [b'l', 255, 255, 255, 255, 255, 255, 255, 254]);
        assert_eq!(&attachment_key(1, b"k")[..], [b'a', 0, 0, 0, 0, 0, 0, 0, 1, b'k']);
        assert_eq!(&grant_key(7)[..], [b's', 0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(&encode([7])[..], [1, 0, 0, 0, 0, 0, 0, 0, 7]);
    }
}

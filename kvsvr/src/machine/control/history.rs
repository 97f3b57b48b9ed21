//! Compacts history, and hashes it so that members can be compared.
//!
//! Compaction has two steps. Old revisions become unreadable at once. A sweep then frees their space
//! gradually, a few events with each later command.
//!
//! ```text
//!   events:  2 put a | 3 put a | 4 del a | 5 put b | 6 put b       compact at 5
//!            gone      gone      gone      stays     stays         (3 supersedes 2, 4 supersedes 3,
//!            ^-------- sweep visits each event <= 5 once --------^  and an old tombstone is nothing)
//! ```
//!
//! When the sweep visits an event, it removes the previous version of the event's key, which is no longer
//! readable. It also removes tombstones. One pass in history order is therefore enough, and a later
//! compaction continues where this one stopped. The compacted revision itself stays complete until then,
//! because a watch may still start there. A record is swept as a whole, so a command may sweep up to 63
//! deletes more than its share.
//!
//! Invariant: the sweep never removes anything that a read or watch at or above the compacted revision can
//! see. Members that have compacted at the same revision have the same `hash_kv`, however far each has swept.

use std::ops::ControlFlow;

use super::layout::{self, Event, Meta, Place};
use super::*;

/// Makes revisions below `revision` unreadable.
pub(super) fn compact(txn: &mut Txn<'_>, revision: i64) -> Result<(), Fault> {
    let meta = read_meta(txn)?;
    if revision <= meta.compacted {
        return Err(Refusal::Compacted.into());
    }
    if revision > meta.revision {
        return Err(Refusal::FutureRevision.into());
    }
    // The revision that was kept whole is an old one now: it is visited again.
    let again = meta.sweep_next.revision == meta.compacted;
    let sweep_next = if again { Place { sub: 0, ..meta.sweep_next } } else { meta.sweep_next };
    txn.put(layout::META_KEY, Meta { compacted: revision, sweep_next, ..meta }.encode());
    Ok(())
}

/// Sweeps about `events_max` compacted events. Returns true if none are left.
pub(super) fn sweep(txn: &mut Txn<'_>, events_max: usize) -> Result<bool, EngineError> {
    let meta = read_meta(txn)?;
    let compacted = meta.compacted.max(0);
    if meta.sweep_next >= visited(compacted) {
        return Ok(true);
    }
    let end = Place { revision: compacted + 1, sub: 0 };
    let mut owed = Vec::new();
    let mut count = 0;
    scan(txn, &layout::event_key(meta.sweep_next), &layout::event_key(end), |key, value| {
        let place = layout::decode_event_key(key)?;
        let events = layout::decode_events(place, Bytes::copy_from_slice(value))?;
        count += events.len();
        owed.push((place, events));
        Ok(count < events_max)
    })?;
    let clean = count < events_max;
    let mut freed = 0;
    for (place, events) in &owed {
        freed += visit(txn, *place, events, compacted)?;
    }
    let sweep_next = match owed.last() {
        // No event stands at the places between this record's.
        Some((place, _)) if !clean => Place { sub: place.sub + 1, ..*place },
        _ => visited(compacted),
    };
    assert!(sweep_next > meta.sweep_next, "a sweep moves on");
    let bytes = meta.bytes.saturating_sub(freed);
    txn.put(layout::META_KEY, Meta { sweep_next, bytes, ..meta }.encode());
    Ok(clean)
}

/// Returns true if all history below `revision` is compacted and swept.
pub(crate) fn is_swept_below(view: &dyn View, revision: i64) -> Result<bool, EngineError> {
    Ok(read_meta(view)?.sweep_next >= visited(revision))
}

/// Returns the place of a sweep that has visited everything through `revision`.
fn visited(revision: i64) -> Place {
    Place { revision, sub: u32::MAX }
}

/// Visits the events that are stored at `place`. Returns the bytes freed.
fn visit(txn: &mut Txn<'_>, place: Place, events: &[Event], compacted: i64) -> Result<u64, EngineError> {
    let mut freed = 0;
    for (sub, event) in (place.sub..).zip(events) {
        let key = &event.pair.key;
        let mut before = None;
        let end = layout::version_key(key, Place { sub, ..place });
        txn.scan(&layout::version_prefix(key), &end, true, &mut |version_key, _| {
            before = Some(layout::decode_version_key(version_key));
            ControlFlow::Break(())
        })?;
        let Some((before_key, before)) = before.transpose()? else { continue };
        assert!(before_key == *key, "the scan stays within the key");
        if before.revision < compacted {
            freed += forget(txn, layout::event_key(before))?;
            freed += forget(txn, layout::version_key(key, before))?;
        }
    }
    if place.revision < compacted && events.iter().any(|event| event.tombstone) {
        freed += forget(txn, layout::event_key(place))?;
    }
    Ok(freed)
}

fn forget(txn: &mut Txn<'_>, key: Bytes) -> Result<u64, EngineError> {
    let Some(value) = txn.get(&key)? else { return Ok(0) };
    let freed = key.len() + value.len();
    txn.delete(key);
    Ok(freed as u64)
}

/// Hashes everything that is readable at `revision` and below; 0 means the current revision. The result
/// differs from etcd's hash, which covers etcd's own storage format.
///
/// ```text
///   of a key's history up to revision R, compacted at C:
///     ... | last write at or below C, if the key lives then | every write in (C, R]
///     not hashed            hashed                                hashed
/// ```
pub fn hash_kv(view: &dyn View, revision: i64) -> Result<HashKvResponse, Fault> {
    let store = Mvcc::read_only(view)?;
    let meta = store.meta;
    if revision > 0 && revision < meta.compacted {
        return Err(Refusal::Compacted.into());
    }
    if revision > meta.revision {
        return Err(Refusal::FutureRevision.into());
    }
    let hash_revision = if revision > 0 { revision } else { meta.revision };
    let mut digest = blake3::Hasher::new();
    let end = layout::event_key(Place { revision: hash_revision + 1, sub: 0 });
    scan(view, b"r", &end, |stored_key, value| {
        let place = layout::decode_event_key(stored_key)?;
        if place.revision <= meta.compacted {
            let events = layout::decode_events(place, Bytes::copy_from_slice(value))?;
            let event = events.first().expect("a record holds an event");
            if event.tombstone || !store.stands_at(&event.pair.key, place, meta.compacted)? {
                return Ok(true);
            }
        }
        add(&mut digest, stored_key, value);
        Ok(true)
    })?;
    Ok(HashKvResponse {
        header: header(meta.revision),
        hash: short(&digest),
        compact_revision: meta.compacted,
        hash_revision,
    })
}

/// Hashes everything that the group stores.
pub(crate) fn hash_all(view: &dyn View) -> Result<HashResponse, EngineError> {
    let mut digest = blake3::Hasher::new();
    scan(view, &[], &[], |key, value| {
        add(&mut digest, key, value);
        Ok(true)
    })?;
    Ok(HashResponse { header: header(read_meta(view)?.revision), hash: short(&digest) })
}

// With their lengths, so that no two lists of pairs look alike.
fn add(digest: &mut blake3::Hasher, key: &[u8], value: &[u8]) {
    for bytes in [key, value] {
        digest.update(&(bytes.len() as u64).to_be_bytes());
        digest.update(bytes);
    }
}

fn short(digest: &blake3::Hasher) -> u32 {
    let digest = digest.finalize();
    u32::from_be_bytes(digest.as_bytes()[..4].try_into().expect("a digest has 32 bytes"))
}

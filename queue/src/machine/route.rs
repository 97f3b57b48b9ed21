//! A partition's memory of a route: the counts for its caps, and its dedup ids.
//!
//! Both are in one record, so accepting a message takes one read and one write, with or without caps
//! (docs/design/queue.md).
//!
//! Invariant: the record's size is bounded. It holds the first [`FIRST_MAX`] dedup ids. Later ids have their
//! own records, which exist only if the route's record is full.

use bytes::Bytes;
use replica::codec::store;
use replica::engine::{EngineError, View, scan};
use replica::machine::{Txn, prefix_end};

use super::packed_route;
use crate::api::Cap;
use crate::limits::{BATCH_LEN_MAX, SCOPES_PER_ROUTE_MAX};
use crate::table;
use crate::wire::pb::{Count, Known, Route, Tally};

/// Maximum dedup ids in a route's record; most users open fewer packets in an event. Each of these messages
/// rewrites the whole record.
const FIRST_MAX: usize = 4;

impl Route {
    pub(crate) fn read(view: &dyn View, route: &[u8]) -> Result<Route, EngineError> {
        let found = view.get(&table::route_key(route))?;
        found.map_or(Ok(Route::default()), |stored| packed_route::read(route, stored))
    }

    /// Returns what is known of a dedup id. `route` names this route.
    pub(crate) fn known(
        &self,
        view: &dyn View,
        route: &[u8],
        dedup_id: &[u8],
    ) -> Result<Option<Known>, EngineError> {
        let first = self.first.iter().find(|known| known.dedup_id == dedup_id);
        if first.is_some() || self.first.len() < FIRST_MAX {
            return Ok(first.cloned());
        }
        let found = view.get(&table::later_key(route, dedup_id))?;
        found.map(|stored| read_later(dedup_id, stored)).transpose()
    }

    /// Returns what is known of the dedup ids after `after`, in their order, at most [`BATCH_LEN_MAX`].
    pub(crate) fn known_after(
        self,
        view: &dyn View,
        route: &[u8],
        after: &[u8],
    ) -> Result<Vec<Known>, EngineError> {
        let mut found = self.later(view, route, after)?;
        found.extend(self.first.into_iter().filter(|known| known.dedup_id > after));
        found.sort_unstable_by(|one, other| one.dedup_id.cmp(&other.dedup_id));
        found.truncate(BATCH_LEN_MAX);
        Ok(found)
    }

    /// Does the same for the ids that have their own records.
    pub(crate) fn later(
        &self,
        view: &dyn View,
        route: &[u8],
        after: &[u8],
    ) -> Result<Vec<Known>, EngineError> {
        let mut found = Vec::new();
        if self.first.len() == FIRST_MAX {
            // No key lies between another one and that one with a zero behind it.
            let next = [&table::later_key(route, after), &[0][..]].concat();
            let prefix = table::later_key(route, b"");
            scan(view, &next, &prefix_end(&prefix), |key, stored| {
                found.push(read_later(&key[prefix.len()..], Bytes::copy_from_slice(stored))?);
                Ok(found.len() < BATCH_LEN_MAX)
            })?;
        }
        Ok(found)
    }

    /// Counts a message towards all its caps. The error is the first cap without room; the record must then
    /// not be written.
    pub(crate) fn count<'c>(&mut self, caps: &'c [Cap]) -> Result<(), &'c Cap> {
        for cap in caps {
            let scopes = self.counts.len();
            match self.counts.iter_mut().find(|count| count.scope == cap.scope) {
                Some(count) if count.count < cap.limit => count.count += 1,
                None if 0 < cap.limit && scopes < SCOPES_PER_ROUTE_MAX => {
                    self.counts.push(Count { scope: cap.scope.clone(), count: 1 });
                }
                _ => return Err(cap),
            }
        }
        Ok(())
    }

    /// Writes a dedup id that was not known, and the counts if they have changed. The tally says in which format.
    pub(crate) fn remember(
        mut self,
        txn: &mut Txn<'_>,
        tally: &Tally,
        route: &[u8],
        known: Known,
        is_counted: bool,
    ) {
        let is_first = self.first.len() < FIRST_MAX;
        if is_first {
            self.first.push(known);
        } else {
            let key = table::later_key(route, &known.dedup_id);
            let dedup_id = if tally.stores_batches { Bytes::new() } else { known.dedup_id };
            txn.put(key, store(&Known { seq: known.seq, dedup_id }));
        }
        if is_first || is_counted {
            let stored = if tally.stores_batches { packed_route::store(route, &self) } else { store(&self) };
            txn.put(table::route_key(route), stored);
        }
    }
}

/// Reads the record of a later dedup id. Format 3 has the id only in the key.
fn read_later(dedup_id: &[u8], stored: Bytes) -> Result<Known, EngineError> {
    let known: Known = table::read("a dedup id", stored)?;
    Ok(Known { seq: known.seq, dedup_id: Bytes::copy_from_slice(dedup_id) })
}

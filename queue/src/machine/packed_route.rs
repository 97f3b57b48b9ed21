//! Encodes a route's record compactly and without loss. Compactions rewrite these records more than any other.
//!
//! ```text
//!   record   02 | list of scopes with their counts | list of dedup ids with their messages' numbers
//!   list     number of items | item*
//!   item     bytes shared | length of the rest | rest | number
//! ```
//!
//! Numbers are protobuf's varints. An item's name shares its first bytes with the name before it; a list's first
//! name shares them with the route. A record that begins with 01 is a protobuf `Route` instead.
//!
//! Invariant: decoding returns the encoded record or an error, and never panics.

use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};
use replica::engine::EngineError;

use crate::table;
use crate::wire::pb::{Count, Known, Route};

const PACKED: u8 = 2;

pub(super) fn store(route: &[u8], record: &Route) -> Bytes {
    let mut stored = Vec::with_capacity(record.encoded_len());
    stored.push(PACKED);
    put_list(
        &mut stored,
        route,
        record.counts.iter().map(|count| (&count.scope[..], u64::from(count.count))),
    );
    put_list(&mut stored, route, record.first.iter().map(|known| (&known.dedup_id[..], known.seq)));
    stored.into()
}

/// Reads a route's record, packed or not.
pub(super) fn read(route: &[u8], stored: Bytes) -> Result<Route, EngineError> {
    let Some(packed) = stored.strip_prefix(&[PACKED]) else {
        return table::read("the record of a route", stored);
    };
    unpack(route, packed).ok_or_else(|| EngineError::Corrupt("the record of a route is malformed".to_owned()))
}

fn unpack(route: &[u8], mut packed: &[u8]) -> Option<Route> {
    let counts =
        take_list(&mut packed, route, |scope, count| Some(Count { scope, count: count.try_into().ok()? }))?;
    let first = take_list(&mut packed, route, |dedup_id, seq| Some(Known { seq, dedup_id }))?;
    packed.is_empty().then_some(Route { counts, first })
}

fn put_list<'a>(
    stored: &mut Vec<u8>,
    route: &'a [u8],
    items: impl ExactSizeIterator<Item = (&'a [u8], u64)>,
) {
    encode_varint(items.len() as u64, stored);
    let mut previous = route;
    for (name, number) in items {
        let shared = previous.iter().zip(name).take_while(|(one, other)| one == other).count();
        let rest = &name[shared..];
        encode_varint(shared as u64, stored);
        encode_varint(rest.len() as u64, stored);
        stored.extend_from_slice(rest);
        encode_varint(number, stored);
        previous = name;
    }
}

fn take_list<T>(packed: &mut &[u8], route: &[u8], item: impl Fn(Bytes, u64) -> Option<T>) -> Option<Vec<T>> {
    let mut items = Vec::new();
    // The names share one buffer, which is seldom too small.
    let mut names = BytesMut::with_capacity(packed.len());
    let mut previous: Option<Bytes> = None;
    for _ in 0..take_len(packed)? {
        let shared = take_len(packed)?;
        let rest_len = take_len(packed)?;
        names.extend_from_slice(previous.as_deref().unwrap_or(route).get(..shared)?);
        names.extend_from_slice(packed.split_off(..rest_len)?);
        let name = names.split().freeze();
        items.push(item(name.clone(), decode_varint(packed).ok()?)?);
        previous = Some(name);
    }
    Some(items)
}

fn take_len(packed: &mut &[u8]) -> Option<usize> {
    decode_varint(packed).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns names that often begin alike.
    fn names() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(0u8..2, 0..8).prop_map(Bytes::from)
    }

    fn records() -> impl Strategy<Value = Route> {
        let count = (names(), any::<u32>()).prop_map(|(scope, count)| Count { scope, count });
        let known = (names(), any::<u64>()).prop_map(|(dedup_id, seq)| Known { seq, dedup_id });
        let lists = (prop::collection::vec(count, 0..5), prop::collection::vec(known, 0..5));
        lists.prop_map(|(counts, first)| Route { counts, first })
    }

    proptest! {
        #[test]
        fn a_record_reads_back_whole_or_not_at_all(route in names(), record in records()) {
            let stored = store(&route, &record);
            for len in 0..stored.len() {
                prop_assert!(read(&route, stored.slice(..len)).is_err());
            }
            prop_assert!(read(&route, [&stored[..], &[0]].concat().into()).is_err());
            prop_assert_eq!(read(&route, stored), Ok(record));
        }

        #[test]
        fn no_bytes_make_unpacking_panic(route in names(), packed in prop::collection::vec(0u8..6, 0..30)) {
            let _ = unpack(&route, &packed);
        }
    }

    #[test]
    fn a_user_with_three_packets_of_three_sponsors_takes_a_quarter_less() {
        let mut record = Route { counts: vec![Count { scope: Bytes::new(), count: 3 }], first: Vec::new() };
        for sponsor in 1..=3u8 {
            // Build tag, batch, and then serial and proof, which are random.
            let dedup_id = [&b"gala"[..], &[0, sponsor], &[sponsor; 18]].concat().into();
            record.first.push(Known { seq: 25_000_000, dedup_id });
            record.counts.push(Count { scope: vec![0, 0, 0, sponsor].into(), count: 1 });
        }
        assert_eq!(replica::codec::store(&record).len(), 134);
        assert_eq!(store(b"gala12345678", &record).len(), 97);
    }
}

//! An index from keys to the watches that cover them.
//!
//! Nearly all watches cover one key or a prefix. Finding those takes one lookup for the key and one for each
//! distinct prefix length, however many watches there are. Other ranges are checked one by one.
//!
//! Invariant: an id is found for a key exactly if it was added with a span that contains the key. A span
//! contains at least one possible key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// The keys that a watch covers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Span {
    One(Bytes),
    /// The keys with this prefix.
    Prefix(Bytes),
    /// From a key on, up to an end if there is one.
    Range(Bytes, Option<Bytes>),
}

impl Span {
    /// Interprets a watch's key and range end as etcd does. Returns `None` if the range is empty.
    pub(crate) fn of_watch(key: &Bytes, range_end: &Bytes) -> Option<Span> {
        // The empty key is no key; the least one is a zero byte. Copied, because a slice would keep
        // the whole message that it came in.
        let from = if key.is_empty() { Bytes::from_static(&[0]) } else { Bytes::copy_from_slice(key) };
        match range_end.as_ref() {
            [] => Some(Span::One(from)),
            [0] if from.as_ref() == [0] => Some(Span::Prefix(Bytes::new())),
            [0] => Some(Span::Range(from, None)),
            end if end <= from.as_ref() => None,
            end if is_prefix(&from, end) => Some(Span::Prefix(from)),
            end => Some(Span::Range(from, Some(Bytes::copy_from_slice(end)))),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Span::One(key) | Span::Prefix(key) => key.len(),
            Span::Range(from, end) => from.len() + end.as_ref().map_or(0, Bytes::len),
        }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Span::One(one) => one == key,
            Span::Prefix(prefix) => key.starts_with(prefix),
            Span::Range(from, end) => from.as_ref() <= key && end.as_ref().is_none_or(|end| key < &end[..]),
        }
    }
}

// Returns true if exactly the keys of the range `[from, end)` begin with `from`.
fn is_prefix(from: &[u8], end: &[u8]) -> bool {
    let next = from.split_last().and_then(|(last, rest)| Some((last.checked_add(1)?, rest)));
    next.is_some_and(|(next, rest)| end.split_last() == Some((&next, rest)))
}

#[derive(Debug, Default)]
pub(super) struct Subscriptions<Id> {
    ids: BTreeMap<Span, BTreeSet<Id>>,
    // How many of the prefixes have each length.
    lengths: BTreeMap<usize, usize>,
}

impl<Id: Ord + Copy> Subscriptions<Id> {
    pub(super) fn add(&mut self, span: &Span, id: Id) {
        let ids = self.ids.entry(span.clone()).or_default();
        if let (Span::Prefix(prefix), true) = (span, ids.is_empty()) {
            *self.lengths.entry(prefix.len()).or_insert(0) += 1;
        }
        ids.insert(id);
    }

    pub(super) fn remove(&mut self, span: &Span, id: Id) {
        let Some(ids) = self.ids.get_mut(span) else { return };
        ids.remove(&id);
        if !ids.is_empty() {
            return;
        }
        self.ids.remove(span);
        if let Span::Prefix(prefix) = span {
            let count = self.lengths.get_mut(&prefix.len()).expect("every prefix is counted");
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
    }

    /// Calls `found` for the id of every subscription that holds `key`.
    pub(super) fn each(&self, key: &Bytes, found: &mut impl FnMut(Id)) {
        let lengths = self.lengths.keys().take_while(|length| **length <= key.len());
        let prefixes = lengths.map(|length| Span::Prefix(key.slice(..*length)));
        for span in prefixes.chain([Span::One(key.clone())]) {
            self.ids.get(&span).into_iter().flatten().for_each(|id| found(*id));
        }
        let begun = |span: &Span| matches!(span, Span::Range(from, _) if from <= key);
        let ranges = self.ids.range(Span::Range(Bytes::new(), None)..).take_while(|(span, _)| begun(span));
        for (_, ids) in ranges.filter(|(span, _)| span.contains(key)) {
            ids.iter().for_each(|id| found(*id));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn spans_are_read_as_etcd_reads_them() {
        let check = |key: &'static [u8], end: &'static [u8], expected: Option<Span>| {
            let span = Span::of_watch(&Bytes::from_static(key), &Bytes::from_static(end));
            assert_eq!(span, expected, "{key:?} to {end:?}");
        };
        let prefix = |prefix: &'static str| Some(Span::Prefix(prefix.into()));
        let range = |from: &'static [u8], end: Option<&'static [u8]>| {
            Some(Span::Range(Bytes::from_static(from), end.map(Bytes::from_static)))
        };
        check(b"a", b"", Some(Span::One("a".into())));
        check(b"a", b"b", prefix("a"));
        check(b"a/", b"a0", prefix("a/"));
        check(b"\0", b"\0", prefix(""));
        check(b"", b"\0", prefix(""));
        check(b"a", b"c", range(b"a", Some(b"c")));
        check(b"a", b"b\0", range(b"a", Some(b"b\0")));
        check(b"a", b"\0", range(b"a", None));
        check(b"a\xff", b"b", range(b"a\xff", Some(b"b")));
        check(b"b", b"b", None);
        check(b"b", b"a", None);
    }

    fn key() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(prop_oneof![0u8..3, Just(255)], 1..3).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn those_and_only_those_whose_range_holds_the_key_are_found(
            added in prop::collection::vec(
                (key(), prop_oneof![Just(Bytes::new()), Just(Bytes::from_static(b"\0")), key()], 0u8..6), 0..12,
            ),
            removed in prop::collection::vec(any::<bool>(), 12),
            key in key(),
        ) {
            let spans = added.iter().filter_map(|(from, end, id)| Some((Span::of_watch(from, end)?, *id)));
            let spans: Vec<(Span, u8)> = spans.collect();
            let holds = |from: &Bytes, end: &Bytes| match end.as_ref() {
                [] => key == *from,
                [0] => key >= *from,
                _ => key >= *from && key < *end,
            };
            let held = added.iter().filter(|(from, end, _)| holds(from, end));
            let held: BTreeSet<(Span, u8)> =
                held.filter_map(|(from, end, id)| Some((Span::of_watch(from, end)?, *id))).collect();
            let mut subscriptions = Subscriptions::default();
            spans.iter().for_each(|(span, id)| subscriptions.add(span, *id));
            let gone = spans.iter().zip(removed).filter(|(_, gone)| *gone).map(|(added, _)| added);
            let gone: BTreeSet<(Span, u8)> = gone.cloned().collect();
            gone.iter().for_each(|(span, id)| subscriptions.remove(span, *id));
            let mut found = Vec::new();
            subscriptions.each(&key, &mut |id| found.push(id));
            found.sort_unstable();
            let mut expected: Vec<u8> = held.difference(&gone).map(|(_, id)| *id).collect();
            expected.sort_unstable();
            prop_assert_eq!(found, expected);
        }
    }
}

//! The multi-version store. It reads at any revision that is not compacted. All writes of a session share one
//! new revision.
//!
//! Invariant: the records `k`, `v` and `r` (see `layout`) agree. A session without writes changes nothing,
//! not even the revision.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use replica::engine::is_empty;
use replica::machine::RANGE_KEYS_MIN;

use super::layout::{self, Event, Latest, Meta, Place};
use super::*;

enum Access<'s, 'b> {
    Read(&'s dyn View),
    Write(&'s mut Txn<'b>),
}

pub(super) struct Mvcc<'s, 'b> {
    access: Access<'s, 'b>,
    /// The store's record before this session's writes.
    pub(super) meta: Meta,
    /// Writes so far; the next one's sub-revision. All stand at revision `meta.revision + 1`.
    pub(super) changes: u32,
    // Bytes that these writes added, and took away.
    added: u64,
    removed: u64,
    fits: &'s Fits<'s>,
}

/// The keys `[from, to)`; without `to`, from `from` on; or one key.
#[derive(Clone, Copy)]
pub(super) enum Span<'k> {
    One(&'k [u8]),
    Between(&'k [u8], &'k [u8]),
    From(&'k [u8]),
}

impl<'k> Span<'k> {
    /// Interprets a key and range end as etcd does.
    pub(super) fn new(key: &'k [u8], range_end: &'k [u8]) -> Span<'k> {
        match range_end {
            [] => Span::One(key),
            [0] => Span::From(key),
            _ => Span::Between(key, range_end),
        }
    }
}

/// A callback that receives the size of each pair of a response and decides whether the pair fits. Once it
/// returns false, pairs are left out and the caller discards the response.
pub type Fits<'r> = dyn Fn(usize) -> bool + 'r;

/// A callback that strips unwanted fields from each pair of a range and decides whether to keep the pair.
pub(super) type Trim<'r> = dyn FnMut(&mut KeyValue) -> bool + 'r;

/// Pairs of a span, and how many there are when a limit cut them off.
#[derive(Default)]
pub(super) struct Found {
    pub(super) pairs: Vec<KeyValue>,
    pub(super) count: i64,
}

pub(crate) fn read_meta(view: &dyn View) -> Result<Meta, EngineError> {
    match view.get(layout::META_KEY)? {
        Some(bytes) => Meta::decode(bytes),
        None => Ok(Meta::EMPTY),
    }
}

impl<'s, 'b> Mvcc<'s, 'b> {
    pub(super) fn read_only(view: &'s dyn View) -> Result<Mvcc<'s, 'b>, EngineError> {
        Ok(Mvcc::new(read_meta(view)?, Access::Read(view)))
    }

    /// Starts a session that may write. End it with `finish`.
    pub(super) fn writing(txn: &'s mut Txn<'b>) -> Result<Mvcc<'s, 'b>, EngineError> {
        Ok(Mvcc::new(read_meta(txn)?, Access::Write(txn)))
    }

    fn new(meta: Meta, access: Access<'s, 'b>) -> Mvcc<'s, 'b> {
        Mvcc { access, meta, changes: 0, added: 0, removed: 0, fits: &|_| true }
    }

    /// Returns the same session, keeping no more than fits.
    pub(super) fn within(self, fits: &'s Fits<'s>) -> Mvcc<'s, 'b> {
        Mvcc { fits, ..self }
    }

    // Keeps a pair as far as it is wanted and fits.
    fn keep(&self, pairs: &mut Vec<KeyValue>, mut pair: KeyValue, trim: &mut Trim<'_>) {
        if trim(&mut pair) && (self.fits)(pair.key.len() + pair.value.len() + size_of::<KeyValue>()) {
            pairs.push(pair);
        }
    }

    // The same for a pair that was looked up.
    fn found(&self, pair: Option<KeyValue>, limit: usize, trim: &mut Trim<'_>) -> Found {
        let mut found = Found { count: i64::from(pair.is_some()), pairs: Vec::new() };
        if let Some(pair) = pair.filter(|_| limit > 0) {
            self.keep(&mut found.pairs, pair, trim);
        }
        found
    }

    /// Returns the state that this session reads, its own writes included.
    pub(super) fn view(&self) -> &dyn View {
        match &self.access {
            Access::Read(view) => *view,
            Access::Write(txn) => &**txn,
        }
    }

    fn txn(&mut self) -> &mut Txn<'b> {
        match &mut self.access {
            Access::Write(txn) => txn,
            Access::Read(_) => unreachable!("requests that write are given a writing session"),
        }
    }

    /// Returns the revision at which this session reads. After a write, that is the new revision.
    pub(super) fn revision(&self) -> i64 {
        self.meta.revision + i64::from(self.changes > 0)
    }

    pub(super) fn may_write(&self) -> bool {
        matches!(self.access, Access::Write(_))
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, EngineError> {
        Ok(self.latest(key)?.map(|latest| latest.pair))
    }

    fn latest(&self, key: &[u8]) -> Result<Option<Latest>, EngineError> {
        let stored_key = layout::latest_key(key);
        let Some(stored) = self.view().get(&stored_key)? else { return Ok(None) };
        layout::decode_latest(&stored_key, &stored, |at| stored.slice(at..)).map(Some)
    }

    /// Returns the current pairs of a span in key order. Decodes at most `limit` of them and counts all.
    pub(super) fn range(
        &self,
        span: Span<'_>,
        limit: usize,
        trim: &mut Trim<'_>,
    ) -> Result<Found, EngineError> {
        if let Span::One(key) = span {
            return Ok(self.found(self.get(key)?, limit, trim));
        }
        let mut found = Found::default();
        self.scan(present(span), |key, value| {
            if (found.count as usize) < limit {
                let pair = layout::decode_latest(key, value, |at| Bytes::copy_from_slice(&value[at..]))?.pair;
                self.keep(&mut found.pairs, pair, trim);
            }
            found.count += 1;
            Ok(())
        })?;
        Ok(found)
    }

    fn scan(
        &self,
        (from, to): (Bytes, Bytes),
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if to <= from {
            return Ok(());
        }
        super::scan(self.view(), &from, &to, |key, value| visit(key, value).map(|()| true))
    }

    /// Does the same as `range` at `revision`, which must not be compacted.
    pub(super) fn range_at(
        &self,
        span: Span<'_>,
        limit: usize,
        revision: i64,
        trim: &mut Trim<'_>,
    ) -> Result<Found, EngineError> {
        assert!(revision <= self.revision(), "the future cannot be read");
        assert!(revision >= self.meta.compacted, "what is compacted cannot be read");
        if revision == self.revision() {
            return self.range(span, limit, trim);
        }
        if let Span::One(key) = span {
            return Ok(self.found(self.get_at(key, revision)?, limit, trim));
        }
        // The keys that lived then, and the place of their last write until then; `None` if that is the live pair.
        let mut versions: BTreeMap<Bytes, Option<Place>> = BTreeMap::new();
        self.scan(past(span), |stored_key, value| {
            let (key, place) = layout::decode_version_key(stored_key)?;
            let deleted = layout::decode_version(value)?.is_some_and(|deleted| deleted.revision <= revision);
            // In order of places: a later one counts.
            if deleted {
                versions.remove(&key);
            } else if place.revision <= revision {
                versions.insert(key, Some(place));
            }
            Ok(())
        })?;
        self.scan(present(span), |key, value| {
            let pair = layout::decode_latest(key, value, |_| Bytes::new())?.pair;
            if pair.mod_revision <= revision {
                versions.insert(pair.key, None);
            }
            Ok(())
        })?;
        let mut found = Found { count: versions.len() as i64, pairs: Vec::new() };
        for (key, version) in versions.into_iter().take(limit) {
            let pair = match version {
                Some(place) => Some(self.written(place)?),
                None => self.get(&key)?,
            };
            let pair = pair.expect("what was found a moment ago in the same view");
            self.keep(&mut found.pairs, pair, trim);
        }
        Ok(found)
    }

    // One pair at `revision`: looks back from there, however long the key's history is.
    fn get_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, EngineError> {
        let present = self.get(key)?;
        if present.as_ref().is_some_and(|pair| pair.mod_revision <= revision) {
            return Ok(present);
        }
        let from = layout::version_prefix(key);
        let to = layout::version_key(key, Place { revision: revision + 1, sub: 0 });
        let mut last = None;
        self.view().scan(&from, &to, true, &mut |stored_key, value| {
            let version = layout::decode_version_key(stored_key);
            last = Some(version.and_then(|(_, place)| Ok((place, layout::decode_version(value)?))));
            ControlFlow::Break(())
        })?;
        match last.transpose()? {
            Some((_, Some(deleted))) if deleted.revision <= revision => Ok(None),
            Some((place, _)) => self.written(place).map(Some),
            None => Ok(None),
        }
    }

    /// Returns true if the write at `place` made the pair of `key` that stands at `revision`.
    pub(super) fn stands_at(&self, key: &[u8], place: Place, revision: i64) -> Result<bool, EngineError> {
        assert!(place.revision <= revision, "what stands was written");
        let after = layout::version_key(key, Place { sub: place.sub + 1, ..place });
        let end = layout::version_key(key, Place { revision: revision + 1, sub: 0 });
        let overtakes = |later: Place| later > place && later.revision <= revision;
        let mut over = self.latest(key)?.is_some_and(|latest| overtakes(latest.place()));
        if let Some(version) = self.view().get(&layout::version_key(key, place))? {
            over |= layout::decode_version(&version)?.is_some_and(overtakes);
        }
        Ok(!over && is_empty(self.view(), &after, &end)?)
    }

    // Returns the pair that was put at `place`.
    fn written(&self, place: Place) -> Result<KeyValue, EngineError> {
        let events = match self.view().get(&layout::event_key(place))? {
            Some(bytes) => layout::decode_events(place, bytes)?,
            None => Vec::new(),
        };
        match events.into_iter().next() {
            Some(Event { pair, tombstone: false }) => Ok(pair),
            _ => {
                let Place { revision, sub } = place;
                Err(EngineError::Corrupt(format!("the put at {revision}.{sub} is missing from history")))
            }
        }
    }

    /// Takes the places in history of the session's next `count` writes; returns the first.
    fn next_places(&mut self, count: usize) -> Place {
        let place = Place { revision: self.meta.revision + 1, sub: self.changes };
        let changes = u32::try_from(count).ok().and_then(|count| self.changes.checked_add(count));
        self.changes = changes.expect("a request cannot make 2^32 writes");
        place
    }

    fn write(&mut self, key: Bytes, value: Bytes) {
        self.added += (key.len() + value.len()) as u64;
        self.txn().put(key, value);
    }

    pub(super) fn put(&mut self, key: Bytes, value: Bytes, lease: i64) -> Result<(), EngineError> {
        let previous = self.latest(&key)?;
        let place = self.next_places(1);
        let (create_revision, version, hung_on) = match &previous {
            Some(Latest { pair, .. }) => (pair.create_revision, pair.version + 1, pair.lease),
            None => (place.revision, 1, 0),
        };
        lease::rehang(self.txn(), &key, hung_on, lease);
        self.removed += previous.as_ref().map_or(0, Latest::bytes);
        if let Some(previous) = &previous {
            self.write(layout::version_key(&key, previous.place()), layout::encode_version(None));
        }
        let mod_revision = place.revision;
        let pair = KeyValue { key, create_revision, mod_revision, version, value, lease };
        self.write(layout::latest_key(&pair.key), layout::encode_latest(&pair, place.sub));
        self.write(layout::event_key(place), layout::encode_put(&pair));
        Ok(())
    }

    /// Deletes the live keys of a span. Returns their number, and if `with_pairs` the pairs as they were.
    pub(super) fn delete_range(&mut self, span: Span<'_>, with_pairs: bool) -> Result<Found, EngineError> {
        let mut found = Found::default();
        let mut note = |dead: Vec<Latest>| {
            found.count += dead.len() as i64;
            if with_pairs {
                found.pairs.extend(dead.into_iter().map(|dead| dead.pair));
            }
        };
        if let Span::One(key) = span {
            let dead = Vec::from_iter(self.latest(key)?);
            self.removed += dead.iter().map(Latest::bytes).sum::<u64>();
            self.delete_each(&dead);
            note(dead);
            return Ok(found);
        }
        let (from, to) = present(span);
        let mut dead = self.take_page(&from, &to, with_pairs)?;
        if dead.len() < RANGE_KEYS_MIN {
            self.delete_each(&dead);
            note(dead);
            return Ok(found);
        }
        // Page by page: fresh memory for all of them would cost as much as the work.
        while let Some(last) = dead.last() {
            let next = [&layout::latest_key(&last.pair.key)[..], &[0]].concat();
            self.bury(&dead);
            note(std::mem::replace(&mut dead, self.take_page(&next, &to, with_pairs)?));
        }
        self.txn().delete_range(from, to);
        Ok(found)
    }

    // Returns the first live pairs between two stored keys, and counts their bytes as removed.
    fn take_page(&mut self, from: &[u8], to: &[u8], with_values: bool) -> Result<Vec<Latest>, EngineError> {
        let mut dead = Vec::new();
        let mut removed = 0;
        super::scan(self.view(), from, to, |key, value| {
            removed += (key.len() + value.len()) as u64;
            let wanted = |at| if with_values { Bytes::copy_from_slice(&value[at..]) } else { Bytes::new() };
            dead.push(layout::decode_latest(key, value, wanted)?);
            Ok(dead.len() < RANGE_KEYS_MIN)
        })?;
        self.removed += removed;
        Ok(dead)
    }

    /// Deletes the keys of a lease, which are live and in order.
    pub(super) fn delete_leased(&mut self, keys: &[Bytes], lease: i64) -> Result<(), EngineError> {
        if let [first, .., last] = keys
            && RANGE_KEYS_MIN <= keys.len()
        {
            // So many keys usually share a prefix. If no other key lies between them, a range delete is
            // faster.
            let end = [&last[..], &[0]].concat();
            let span = Span::Between(first, &end);
            let mut expected = keys.iter();
            let mut are_alone = true;
            let (from, to) = present(span);
            super::scan(self.view(), &from, &to, |stored_key, _| {
                are_alone = expected.next().is_some_and(|key| stored_key[1..] == key[..]);
                Ok(are_alone)
            })?;
            if are_alone {
                let count = self.delete_range(span, false)?.count;
                assert!(count == keys.len() as i64, "{count} keys went with a lease of {}", keys.len());
                return Ok(());
            }
        }
        let mut dead = Vec::with_capacity(keys.len());
        for key in keys {
            let mut latest = self.latest(key)?.expect("only live keys are named");
            assert!(latest.pair.lease == lease, "a key hangs on the lease it names");
            self.removed += latest.bytes();
            latest.pair.value = Bytes::new();
            dead.push(latest);
        }
        self.delete_each(&dead);
        Ok(())
    }

    fn delete_each(&mut self, dead: &[Latest]) {
        self.bury(dead);
        dead.iter().for_each(|dead| self.txn().delete(layout::latest_key(&dead.pair.key)));
    }

    // Notes in history that these pairs are deleted.
    fn bury(&mut self, dead: &[Latest]) {
        let shares = |dead: &Latest| dead.pair.key.len() <= layout::SHARING_KEY_BYTES_MAX;
        let sharing = dead.chunk_by(|one, next| shares(one) && shares(next));
        for dead in sharing.flat_map(|some| some.chunks(layout::DELETES_PER_EVENT)) {
            let first = self.next_places(dead.len());
            for (sub, dead) in (first.sub..).zip(dead) {
                let key = &dead.pair.key;
                lease::rehang(self.txn(), key, dead.pair.lease, 0);
                let deleted = layout::encode_version(Some(Place { sub, ..first }));
                self.write(layout::version_key(key, dead.place()), deleted);
            }
            let keys = dead.iter().map(|dead| &dead.pair.key);
            self.write(layout::event_key(first), layout::encode_deletes(keys));
        }
    }

    /// Ends a writing session: the revision moves on if something was written.
    pub(super) fn finish(mut self) {
        if self.changes == 0 {
            return;
        }
        let bytes = (self.meta.bytes + self.added).saturating_sub(self.removed);
        let meta = Meta { revision: self.meta.revision + 1, bytes, ..self.meta };
        self.txn().put(layout::META_KEY, meta.encode());
    }
}

// Returns the key range of a span's live pairs.
fn present(span: Span<'_>) -> (Bytes, Bytes) {
    match span {
        Span::One(_) => unreachable!("one key is looked up"),
        Span::Between(from, to) => (layout::latest_key(from), layout::latest_key(to)),
        Span::From(from) => (layout::latest_key(from), Bytes::from_static(layout::LATEST_END)),
    }
}

// Returns the key range of a span's superseded versions.
fn past(span: Span<'_>) -> (Bytes, Bytes) {
    let from_key = |key: &[u8]| Bytes::from(layout::version_prefix(key));
    match span {
        Span::One(_) => unreachable!("one key is looked up"),
        Span::Between(from, to) => (from_key(from), from_key(to)),
        Span::From(from) => (from_key(from), Bytes::from_static(layout::VERSION_END)),
    }
}

/// Events and the last revision that they cover, or, as the error, the oldest revision that is not compacted.
pub type Replay = Result<(Vec<Event>, i64), i64>;

/// Returns every kept event from revision `from` on, about `bytes_max` bytes of them. A revision is never
/// split.
pub(crate) fn replay(view: &dyn View, from: i64, bytes_max: usize) -> Result<Replay, EngineError> {
    let meta = read_meta(view)?;
    if from < meta.compacted {
        return Ok(Err(meta.compacted));
    }
    let mut events: Vec<Event> = Vec::new();
    let mut bytes = 0;
    let mut through = meta.revision;
    let start = layout::event_key(Place { revision: from.max(0), sub: 0 });
    super::scan(view, &start, layout::EVENT_END, |key, value| {
        let place = layout::decode_event_key(key)?;
        if let Some(last) = events.last().filter(|_| bytes >= bytes_max)
            && last.pair.mod_revision < place.revision
        {
            through = last.pair.mod_revision;
            return Ok(false);
        }
        bytes += value.len();
        events.extend(layout::decode_events(place, Bytes::copy_from_slice(value))?);
        Ok(true)
    })?;
    Ok(Ok((events, through)))
}

/// Returns the pair before the event, or `None` if there was none or it is compacted.
pub(crate) fn pair_before(view: &dyn View, event: &Event) -> Result<Option<KeyValue>, EngineError> {
    let created = !event.tombstone && event.pair.create_revision == event.pair.mod_revision;
    let store = Mvcc::read_only(view)?;
    let revision = event.pair.mod_revision - 1;
    if created || revision < store.meta.compacted || revision > store.revision() {
        return Ok(None);
    }
    Ok(store.range_at(Span::One(&event.pair.key), 1, revision, &mut |_| true)?.pairs.pop())
}

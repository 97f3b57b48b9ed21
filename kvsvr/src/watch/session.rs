//! The watches of one stream: the position of each, and the next responses for the client. This module is
//! pure.
//!
//! ```text
//!                                    seen
//!   history  ... 5 6 7 8 9 10 11 12 | 13 14 ...
//!   behind         ^next               live: all before is delivered; next > seen means a start
//!     pages of the store, until       in the future
//!     `seen` is reached, then live
//! ```
//!
//! Invariant: a watch accepts only events at or after its `next`, and `next` advances with every page. So no
//! event is delivered twice, whichever pages arrive. No event is skipped, because a live watch receives every
//! page in order and a watch that is behind requests the page at its `next`. Only live watches receive
//! progress notifications, so a notification never overtakes an event.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use replica::engine::EngineError;

use super::subscriptions::{Span, Subscriptions};
use super::*;
use crate::wire::etcdserverpb::watch_create_request::FilterType;
use crate::wire::mvccpb::event::EventType;
use crate::wire::mvccpb::{Event, KeyValue};
use crate::wire::*;

/// The watch id of a response about the whole stream, or about a watch that could not be created.
const NO_WATCH: i64 = -1;

pub(crate) type Before<'l> = &'l mut dyn FnMut(&Change) -> Result<Option<KeyValue>, EngineError>;

#[derive(Debug)]
struct Watch {
    span: Span,
    next: i64,
    // Progress is told from this revision on.
    begins: i64,
    // Without its keys: those are in the span.
    request: WatchCreateRequest,
    // Was told something since the last tick.
    told: bool,
}

impl Watch {
    // A live watch that begins in the future must not be told a revision before its beginning: its
    // client would resume there, and get events it never asked for.
    fn begun(&self, seen: i64) -> bool {
        self.begins <= seen && self.next <= seen + 1
    }
}

#[derive(Debug, Default)]
pub struct Session {
    watches: BTreeMap<i64, Watch>,
    live: Subscriptions<i64>,
    behind: BTreeSet<i64>,
    // The least id that was not yet chosen for a client.
    id_next: i64,
    /// All live watches have been given everything through this revision.
    pub(crate) seen: i64,
    // The newest revisions when the client first and last asked how far the stream is, since it was told.
    progress_asked: Option<(i64, i64)>,
    response_bytes_max: usize,
}

fn response(revision: i64, watch_id: i64) -> WatchResponse {
    let header = ResponseHeader { revision, ..ResponseHeader::default() };
    WatchResponse { header: Some(header), watch_id, ..WatchResponse::default() }
}

pub(crate) fn refused(revision: i64, reason: &str) -> WatchResponse {
    let cancel_reason = reason.to_owned();
    WatchResponse { created: true, canceled: true, cancel_reason, ..response(revision, NO_WATCH) }
}

impl Session {
    /// Returns a session without watches, where `seen` is the newest revision. Responses above
    /// `response_bytes_max` are fragmented for watches that allow it.
    pub fn new(seen: i64, response_bytes_max: usize) -> Session {
        Session { seen, response_bytes_max, ..Session::default() }
    }

    /// Creates a watch and returns the response for the client, as `Err` if the request is rejected. `newest`
    /// is the store's current revision. `span` is the request's span; it shares its bytes with the hub, so
    /// the caller's budget is charged once.
    pub fn create(
        &mut self,
        request: &WatchCreateRequest,
        span: Option<Span>,
        newest: i64,
    ) -> Result<WatchResponse, WatchResponse> {
        if request.start_revision < 0 {
            return Err(refused(newest, Refusal::Compacted.text()));
        }
        let span = span.ok_or_else(|| refused(newest, "mvcc: watcher range is empty"))?;
        let id = match request.watch_id {
            0 => self.choose_id(),
            id if self.watches.contains_key(&id) => {
                return Err(refused(newest, "mvcc: duplicate watch ID provided on the WatchStream"));
            }
            id => id,
        };
        let next = if request.start_revision == 0 { newest + 1 } else { request.start_revision };
        // As at etcd, a watch from the future has begun once there is a revision that it could tell.
        let begins = if next > newest + 1 { next } else { next - 1 };
        // Small, whatever the client sent: a watch is kept for long.
        let known = [FilterType::Noput as i32, FilterType::Nodelete as i32];
        let filters = known.into_iter().filter(|kind| request.filters.contains(kind)).collect();
        let key = Bytes::new();
        let range_end = Bytes::new();
        let request = WatchCreateRequest { key, range_end, filters, ..request.clone() };
        let watch = Watch { span, next, begins, request, told: false };
        if next <= newest {
            self.behind.insert(id);
        } else {
            self.live.add(&watch.span, id);
        }
        let replaced = self.watches.insert(id, watch);
        assert!(replaced.is_none(), "watch {id} is new");
        Ok(WatchResponse { created: true, ..response(newest, id) })
    }

    fn choose_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.id_next) {
            self.id_next += 1;
        }
        self.id_next += 1;
        self.id_next - 1
    }

    /// Cancels a watch. Does nothing if there is no watch with this id.
    pub fn cancel(&mut self, id: i64, newest: i64) -> Option<(Span, WatchResponse)> {
        let span = self.remove(id)?;
        Some((span, WatchResponse { canceled: true, ..response(newest, id) }))
    }

    fn remove(&mut self, id: i64) -> Option<Span> {
        let watch = self.watches.remove(&id)?;
        if !self.behind.remove(&id) {
            self.live.remove(&watch.span, id);
        }
        Some(watch.span)
    }

    /// Advances to `revision`. No event up to it may affect a live watch.
    pub(crate) fn skip_to(&mut self, revision: i64) {
        self.seen = self.seen.max(revision);
    }

    /// Delivers the next page to the live watches. After an error the stream must end, or it would miss the
    /// events of this page.
    pub fn deliver(&mut self, page: &Page, before: Before<'_>) -> Result<Vec<WatchResponse>, EngineError> {
        let mut wanted: BTreeMap<i64, Vec<Arc<Change>>> = BTreeMap::new();
        for change in page.changes.iter().filter(|change| change.revision() > self.seen) {
            self.live.each(&change.event.pair.key, &mut |id| {
                wanted.entry(id).or_default().push(Arc::clone(change));
            });
        }
        self.skip_to(page.through);
        let mut responses = Vec::with_capacity(wanted.len());
        for (id, changes) in wanted {
            self.tell(id, &changes, page.through, before, &mut responses)?;
        }
        Ok(responses)
    }

    /// Marks the live watches as behind, because the ring has evicted events from `first` on. They catch up
    /// with `head` from the store.
    pub(crate) fn fall_behind(&mut self, first: i64, head: i64) {
        for (id, watch) in &mut self.watches {
            if self.behind.contains(id) {
                continue;
            }
            watch.next = watch.next.max(first);
            if watch.next <= head {
                self.live.remove(&watch.span, *id);
                self.behind.insert(*id);
            }
        }
        self.skip_to(head);
    }

    /// Returns the revision at which the next page from the store must start: the position of the watch that
    /// is farthest behind.
    pub(crate) fn behind_from(&self) -> Option<i64> {
        self.behind.iter().map(|id| self.watches[id].next).min()
    }

    /// Gives the watches that are behind a page that begins at `behind_from`.
    pub(crate) fn deliver_behind(
        &mut self,
        page: &Page,
        before: Before<'_>,
    ) -> Result<Vec<WatchResponse>, EngineError> {
        let mut responses = Vec::new();
        for id in self.behind.clone() {
            let watch = &self.watches[&id];
            if watch.next > page.through {
                continue;
            }
            let changes = page.changes.iter().filter(|change| watch.span.contains(&change.event.pair.key));
            let changes: Vec<Arc<Change>> = changes.cloned().collect();
            self.tell(id, &changes, page.through, before, &mut responses)?;
            let watch = self.watches.get_mut(&id).expect("it was just told");
            watch.next = page.through + 1;
            if page.through >= self.seen {
                self.behind.remove(&id);
                self.live.add(&watch.span, id);
            }
        }
        Ok(responses)
    }

    /// Ends the watches that still need revisions below `revision`, which are compacted.
    pub fn compacted(&mut self, revision: i64, newest: i64) -> Vec<(Span, WatchResponse)> {
        let gone = self.behind.iter().copied().filter(|id| self.watches[id].next < revision);
        let gone: Vec<i64> = gone.collect();
        let end = |id| {
            let told = WatchResponse { canceled: true, compact_revision: revision, ..response(newest, id) };
            self.remove(id).map(|span| (span, told))
        };
        gone.into_iter().filter_map(end).collect()
    }

    fn tell(
        &mut self,
        id: i64,
        changes: &[Arc<Change>],
        through: i64,
        before: Before<'_>,
        responses: &mut Vec<WatchResponse>,
    ) -> Result<(), EngineError> {
        let watch = self.watches.get_mut(&id).expect("only watches that are there are told");
        let mut events = Vec::with_capacity(changes.len());
        for change in changes.iter().filter(|change| change.revision() >= watch.next) {
            let (kind, filter) = match change.event.tombstone {
                true => (EventType::Delete, FilterType::Nodelete),
                false => (EventType::Put, FilterType::Noput),
            };
            if watch.request.filters.contains(&(filter as i32)) {
                continue;
            }
            let prev_kv = if watch.request.prev_kv { before(change)? } else { None };
            events.push(Event { r#type: kind as i32, kv: Some(change.event.pair.clone()), prev_kv });
        }
        watch.next = watch.next.max(through + 1);
        if events.is_empty() {
            return Ok(());
        }
        watch.told = true;
        let whole = WatchResponse { events, ..response(through, id) };
        if watch.request.fragment {
            responses.extend(fragments(whole, self.response_bytes_max));
        } else {
            responses.push(whole);
        }
        Ok(())
    }

    /// Records a progress request that arrived at revision `newest`. One notification answers all requests up
    /// to its revision. Later requests do not postpone it; otherwise a client that asks constantly would
    /// never get one while others write.
    pub(crate) fn ask_progress(&mut self, newest: i64) {
        let first = self.progress_asked.map_or(newest, |(first, _)| first);
        self.progress_asked = Some((first, newest));
    }

    /// Returns the revision that the live watches must reach before a progress request can be answered.
    /// Returns `None` if there is no request, or if only watches that are behind delay it.
    pub(crate) fn progress_due(&self) -> Option<i64> {
        let (asked, _) = self.progress_asked?;
        let due = self.watches.values().map(|watch| watch.begins.max(watch.next - 1)).fold(asked, i64::max);
        (due > self.seen).then_some(due)
    }

    /// Returns a requested progress notification, once every watch of the stream has received all events up
    /// to its revision.
    pub fn progress(&mut self) -> Option<WatchResponse> {
        let (first, last) = self.progress_asked?;
        let everywhere = self.behind.is_empty() && self.watches.values().all(|watch| watch.begun(self.seen));
        if self.seen < first || !everywhere {
            return None;
        }
        self.progress_asked = (self.seen < last).then_some((last, last));
        Some(response(self.seen, NO_WATCH))
    }

    /// Returns periodic progress notifications for the watches that requested them and received nothing in
    /// the last interval.
    pub(crate) fn tick(&mut self) -> Vec<WatchResponse> {
        let mut responses = Vec::new();
        let seen = self.seen;
        for (id, watch) in &mut self.watches {
            let due = watch.request.progress_notify && !watch.told && watch.begun(seen);
            if due && !self.behind.contains(id) {
                responses.push(response(seen, *id));
            }
            watch.told = false;
        }
        responses
    }
}

/// Splits a response that is too large into parts, of at least one event each.
fn fragments(whole: WatchResponse, bytes_max: usize) -> Vec<WatchResponse> {
    if whole.encoded_len() < bytes_max || whole.events.len() < 2 {
        return vec![whole];
    }
    let WatchResponse { events, header, watch_id, .. } = whole;
    let empty = WatchResponse { header, watch_id, ..WatchResponse::default() };
    let envelope = empty.encoded_len();
    let mut parts: Vec<WatchResponse> = Vec::new();
    let mut bytes = usize::MAX;
    for event in events {
        // The event, its tag and its length.
        let event_bytes = event.encoded_len() + 1 + prost::length_delimiter_len(event.encoded_len());
        if bytes.saturating_add(event_bytes) >= bytes_max {
            parts.push(WatchResponse { fragment: true, ..empty.clone() });
            bytes = envelope;
        }
        bytes += event_bytes;
        parts.last_mut().expect("the first event begins a part").events.push(event);
    }
    parts.last_mut().expect("there are events").fragment = false;
    parts
}

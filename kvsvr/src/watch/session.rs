//! The watches of one stream: where each of them is, and what its client is told next. Pure.
//!
//! ```text
//!                                    seen
//!   history  ... 5 6 7 8 9 10 11 12 | 13 14 ...
//!   behind         ^next               live: all before is delivered; next > seen means a start
//!     pages of the store, until       in the future
//!     `seen` is reached, then live
//! ```
//! Invariant: a watch accepts only events at or after its `next`, and `next` moves on with what it is given.
//! So nothing is delivered twice, whatever pages come; nothing is left out, because a live watch gets every
//! page in order and one behind asks for the page at its `next`. Progress is told only to live watches, so it
//! never overtakes an event.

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

/// Stands for the whole stream, or for a watch that does not come to be.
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
    /// A stream without watches, when `seen` is the newest revision. Watches that allow it get
    /// larger responses in parts.
    pub fn new(seen: i64, response_bytes_max: usize) -> Session {
        Session { seen, response_bytes_max, ..Session::default() }
    }

    /// Creates a watch; `newest` is the store's revision now. `span` is the request's, whose bytes the hub shares: the
    /// caller's budget counts them once. Returns the response, as an error if there is no watch.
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

    /// Ends a watch; nothing happens when there is none of this id.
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

    /// Nothing that concerns a live watch happened through this revision.
    pub(crate) fn skip_to(&mut self, revision: i64) {
        self.seen = self.seen.max(revision);
    }

    /// Gives the live watches a page that follows what they have seen. After an error the stream has to end: it
    /// would miss the events of this page.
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

    /// Some of what the live watches have not seen cannot be had as a page any more, from `first`
    /// on. They have to catch up with `head` from the store.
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

    /// The revision from which a page of the store is wanted: that of the watch farthest behind.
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

    /// Notes that the client asks how far the stream is, when the store is at `newest`. One answer will do for
    /// all questions that it reaches. Later ones do not put it off: a client that asks all the time would
    /// never have one while others write.
    pub(crate) fn ask_progress(&mut self, newest: i64) {
        let first = self.progress_asked.map_or(newest, |(first, _)| first);
        self.progress_asked = Some((first, newest));
    }

    /// The revision that the live watches have to see before the next question can be answered.
    /// `None` if nothing is asked, or only watches that are behind delay the answer.
    pub(crate) fn progress_due(&self) -> Option<i64> {
        let (asked, _) = self.progress_asked?;
        let due = self.watches.values().map(|watch| watch.begins.max(watch.next - 1)).fold(asked, i64::max);
        (due > self.seen).then_some(due)
    }

    /// An answer, once every watch of the stream has been given everything through there.
    pub fn progress(&mut self) -> Option<WatchResponse> {
        let (first, last) = self.progress_asked?;
        let everywhere = self.behind.is_empty() && self.watches.values().all(|watch| watch.begun(self.seen));
        if self.seen < first || !everywhere {
            return None;
        }
        self.progress_asked = (self.seen < last).then_some((last, last));
        Some(response(self.seen, NO_WATCH))
    }

    /// A progress interval has passed: tells the watches that wished it and heard nothing since.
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

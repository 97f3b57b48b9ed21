//! Reads applied events once for all watches of a group, and wakes the streams that they affect.
//!
//! ```text
//!   applied index changes --> replay(head + 1) --> ring
//!                                    '--> subscriptions --> slot of each stream concerned: first, notify
//!   stream: take() --> (head, first) --> read(first) from the ring, or replay from the store
//! ```
//!
//! The hub reads nothing while there are no streams.
//!
//! Invariant: if `take` returns no `first`, no event up to `head` affects the spans that the stream had
//! registered before. One lock orders registering, feeding and taking.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use replica::engine::EngineError;
use replica::member::{Member, read_long_with, read_with};
use tokio::sync::Notify;
use tokio::time::Instant;
use world::net::{Caller, MemoryReservation};

use super::ring::Ring;
use super::subscriptions::{Span, Subscriptions};
use super::*;
use crate::limits::{WATCH_BYTES, WATCH_PAGE_BYTES, WATCH_RING_BYTES};
use crate::machine::control;

/// The source of events for all watch streams of one group.
pub struct Hub {
    group: Arc<dyn Member>,
    shared: Mutex<Shared>,
    // A subscriber left; the feed ends with the last one.
    left: Notify,
    pub(super) began: Instant,
}

#[derive(Default)]
struct Shared {
    ring: Ring,
    subscriptions: Subscriptions<u64>,
    slots: BTreeMap<u64, Slot>,
    slot_next: u64,
    feeding: bool,
    failed: Option<EngineError>,
}

/// State of one stream at the hub.
#[derive(Default)]
struct Slot {
    notify: Arc<Notify>,
    // The earliest revision that concerns the stream and that it has not taken.
    first: Option<i64>,
    // Wake it when the head gets there, whatever happened.
    wake_at: Option<i64>,
}

/// A stream's registration at the hub. Dropping it unregisters the stream.
pub struct Subscription {
    pub(crate) hub: Arc<Hub>,
    id: u64,
    /// The signal that there may be events to take. Wake-ups may be spurious.
    pub(crate) notify: Arc<Notify>,
    // Number of its watches that watch each span.
    spans: BTreeMap<Span, usize>,
    // What its watches take of the caller's memory.
    kept: Option<MemoryReservation>,
}

impl Hub {
    pub fn new(group: Arc<dyn Member>) -> Arc<Hub> {
        Arc::new(Hub { group, shared: Mutex::default(), left: Notify::new(), began: Instant::now() })
    }

    pub fn revision(&self) -> Result<i64, EngineError> {
        read_with(&*self.group, control::revision)
    }

    /// Registers a caller's stream. Must be called within the runtime.
    pub fn subscribe(self: &Arc<Self>, caller: Option<&Caller>) -> Result<Subscription, EngineError> {
        let mut shared = self.shared.lock();
        if !shared.feeding {
            let from = shared.ring.head + 1;
            shared.ring = Ring::new(self.revision()?, WATCH_RING_BYTES);
            // Streams that did not look while the last feed had failed go on from the store.
            shared.slots.values_mut().for_each(|slot| slot.concern(from));
            shared.failed = None;
            shared.feeding = true;
            world::background::spawn(Box::pin(Arc::clone(self).feed()));
        }
        let id = shared.slot_next;
        shared.slot_next += 1;
        let notify = Arc::new(Notify::new());
        shared.slots.insert(id, Slot { notify: Arc::clone(&notify), ..Slot::default() });
        let spans = BTreeMap::new();
        let kept = caller.map(Caller::reserve);
        Ok(Subscription { hub: Arc::clone(self), id, notify, spans, kept })
    }

    async fn feed(self: Arc<Self>) {
        let mut applied = self.group.applied();
        loop {
            applied.borrow_and_update();
            match self.catch_up() {
                Ok(true) => {}
                // More than a page: others may run in between.
                Ok(false) => {
                    tokio::task::yield_now().await;
                    applied.mark_changed();
                }
                Err(error) => return self.fail(error),
            }
            tokio::select! {
                changed = applied.changed() => {
                    if changed.is_err() {
                        return self.fail(EngineError::Failed("the member has stopped".to_owned()));
                    }
                }
                () = self.left.notified() => {
                    let mut shared = self.shared.lock();
                    if shared.slots.is_empty() {
                        shared.feeding = false;
                        return;
                    }
                }
            }
        }
    }

    // Takes one page of what is new into the ring. Answers whether that was all.
    fn catch_up(&self) -> Result<bool, EngineError> {
        let from = self.shared.lock().ring.head + 1;
        let (replay, newest) = read_with(&*self.group, |view| {
            Ok::<_, EngineError>((control::replay(view, from, WATCH_PAGE_BYTES)?, control::revision(view)?))
        })?;
        let mut shared = self.shared.lock();
        assert!(shared.ring.head + 1 == from, "only the feed moves the head");
        match replay {
            Ok((events, through)) => {
                shared.add(&Page::new(events, through));
                Ok(through == newest)
            }
            // A snapshot brought the member past what was compacted elsewhere.
            Err(_) => {
                shared.ring = Ring::new(newest, WATCH_RING_BYTES);
                shared.slots.values_mut().for_each(|slot| slot.concern(from));
                Ok(true)
            }
        }
    }

    fn fail(&self, error: EngineError) {
        tracing::error!(%error, "cannot read history; closing all watch streams of the group");
        let mut shared = self.shared.lock();
        shared.feeding = false;
        shared.failed = Some(error);
        shared.slots.values().for_each(|slot| slot.notify.notify_one());
    }

    pub(crate) fn replay(&self, from: i64) -> Result<Result<Page, i64>, EngineError> {
        let replay = read_long_with(&*self.group, |view| control::replay(view, from, WATCH_PAGE_BYTES))?;
        Ok(replay.map(|(events, through)| Page::new(events, through)))
    }

    /// Reads a page from the ring, or else from the store. Returns `None` if it is compacted.
    pub(super) fn page(&self, from: i64) -> Result<Option<Page>, EngineError> {
        let recent = self.shared.lock().ring.read(from, WATCH_PAGE_BYTES);
        match recent.filter(|page| from <= page.through) {
            Some(page) => Ok(Some(page)),
            None => Ok(self.replay(from)?.ok()),
        }
    }

    /// Returns the pair before a change, or `None` if there was none or it is compacted. A failed read is an
    /// error, never `None`.
    pub fn before(&self, change: &Change) -> Result<Option<KeyValue>, EngineError> {
        if let Some(known) = change.before.get() {
            return Ok(known.clone());
        }
        let pair = read_with(&*self.group, |view| control::pair_before(view, &change.event))?;
        Ok(change.before.get_or_init(|| pair).clone())
    }
}

impl Shared {
    fn add(&mut self, page: &Page) {
        let mut concerned: BTreeMap<u64, i64> = BTreeMap::new();
        for change in &page.changes {
            let revision = change.revision();
            self.subscriptions.each(&change.event.pair.key, &mut |id| {
                concerned.entry(id).or_insert(revision);
            });
        }
        self.ring.push(page);
        for (id, first) in concerned {
            self.slots.get_mut(&id).expect("subscriptions go with the slot").concern(first);
        }
        for slot in self.slots.values_mut().filter(|slot| slot.wake_at.is_some()) {
            if slot.wake_at.take_if(|revision| *revision <= page.through).is_some() {
                slot.notify.notify_one();
            }
        }
    }
}

impl Slot {
    fn concern(&mut self, revision: i64) {
        self.first = Some(self.first.map_or(revision, |first| first.min(revision)));
        self.notify.notify_one();
    }
}

impl Subscription {
    /// Subscribes the stream to these keys. Returns false if its caller has too many watches.
    pub(crate) fn register(&mut self, span: &Span) -> bool {
        let bytes = WATCH_BYTES + span.bytes() as u64;
        if self.kept.as_mut().is_some_and(|kept| !kept.change(kept.bytes() + bytes)) {
            return false;
        }
        *self.spans.entry(span.clone()).or_insert(0) += 1;
        self.hub.shared.lock().subscriptions.add(span, self.id);
        true
    }

    pub(crate) fn unregister(&mut self, span: &Span) {
        if let Some(kept) = &mut self.kept {
            kept.change(kept.bytes() - WATCH_BYTES - span.bytes() as u64);
        }
        let count = self.spans.get_mut(span).expect("what is unregistered was registered");
        *count -= 1;
        if *count == 0 {
            self.spans.remove(span);
            self.hub.shared.lock().subscriptions.remove(span, self.id);
        }
    }

    /// Returns the newest revision that the hub has read, and the earliest revision since the last call that
    /// affects the stream.
    pub fn take(&self) -> Result<(i64, Option<i64>), EngineError> {
        let mut shared = self.hub.shared.lock();
        if let Some(error) = &shared.failed {
            return Err(error.clone());
        }
        let head = shared.ring.head;
        let slot = shared.slots.get_mut(&self.id).expect("a subscription has its slot");
        Ok((head, slot.first.take()))
    }

    /// Wakes the stream when the head reaches `revision`, whatever happens until then.
    pub(crate) fn wake_at(&self, revision: i64) {
        let mut shared = self.hub.shared.lock();
        let reached = shared.ring.head >= revision;
        let slot = shared.slots.get_mut(&self.id).expect("a subscription has its slot");
        if reached {
            slot.notify.notify_one();
        } else {
            slot.wake_at = Some(slot.wake_at.map_or(revision, |at| at.min(revision)));
        }
    }

    /// Reads a page from the ring. Returns `None` if the page must be read from the store.
    pub fn read(&self, from: i64) -> Option<Page> {
        self.hub.shared.lock().ring.read(from, WATCH_PAGE_BYTES)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut shared = self.hub.shared.lock();
        shared.slots.remove(&self.id);
        self.spans.keys().for_each(|span| shared.subscriptions.remove(span, self.id));
        drop(shared);
        self.hub.left.notify_one();
    }
}

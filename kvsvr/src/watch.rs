//! Watches: sends applied events to the streams that subscribed to their keys.
//!
//! ```text
//!   state --applied--> Hub: reads new history once, keeps the newest in a ring
//!     |                 |  wakes only the streams that an event concerns
//!     '--replay--> Session, one per stream: which events, to which watch, from where on
//!                       '--> `etcd::watch`: requests, bounded queue, the client's pace
//! ```
//!
//! A watch is only a position in history. Its next events come from the ring if the ring still holds them,
//! and otherwise from the store. One mechanism therefore serves a current watch, a watch from the past, a
//! slow client, and a member that has installed a snapshot. No watch delays applying.
//!
//! Invariant: a watch receives every event that it asked for once and in order, and a revision is never
//! split.

mod changes;
mod hub;
mod ring;
mod session;
mod subscriptions;
#[cfg(test)]
mod tests;

pub(crate) use changes::collect_changes;
pub use hub::{Hub, Subscription};
pub use session::Session;
pub(crate) use session::refused;
pub use subscriptions::Span;

use std::sync::{Arc, OnceLock};

use crate::machine::control::Event;
use crate::wire::KeyValue;

/// An event that watches share. It caches the previous pair once a watch has requested that.
#[derive(Debug)]
pub struct Change {
    pub(crate) event: Event,
    before: OnceLock<Option<KeyValue>>,
}

/// The events after the previous page, up to and including revision `through`.
#[derive(Clone, Debug)]
pub struct Page {
    pub(crate) changes: Vec<Arc<Change>>,
    pub(crate) through: i64,
}

impl Page {
    pub(crate) fn new(events: Vec<Event>, through: i64) -> Page {
        Page { changes: events.into_iter().map(Change::new).collect(), through }
    }
}

impl Change {
    fn new(event: Event) -> Arc<Change> {
        Arc::new(Change { event, before: OnceLock::new() })
    }

    fn revision(&self) -> i64 {
        self.event.pair.mod_revision
    }

    // Roughly what it holds in memory.
    fn bytes(&self) -> usize {
        self.event.pair.key.len() + self.event.pair.value.len() + size_of::<Change>()
    }
}

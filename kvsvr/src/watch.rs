//! Watches: sends applied events to the streams that subscribed to their keys.
//!
//! ```text
//!   state --applied--> Hub: reads new history once, keeps the newest in a ring
//!     |                 |  wakes only the streams that an event concerns
//!     '--replay--> Session, one per stream: which events, to which watch, from where on
//!                       '--> `etcd::watch`: requests, bounded queue, the client's pace
//! ```
//! A watch is a position in history and nothing else. What comes next is taken from the ring if that still
//! holds it, otherwise from the store. So a watch that keeps up, one from the past, one whose client is slow
//! and one whose member was sent a snapshot go on in one way, and none holds up what is applied.
//!
//! Invariant: a watch gets every event it asked for once, in order, and a revision as a whole.

mod hub;
mod ring;
mod session;
mod subscriptions;
#[cfg(test)]
mod tests;

pub use hub::{Hub, Subscription};
pub use session::Session;
pub(crate) use session::refused;
pub use subscriptions::Span;

use std::sync::{Arc, OnceLock};

use crate::machine::control::Event;
use crate::wire::KeyValue;

/// An event as watches share it, with the pair before it once a watch has asked for that.
#[derive(Debug)]
pub struct Change {
    pub(crate) event: Event,
    before: OnceLock<Option<KeyValue>>,
}

/// All events of the revisions up to `through` that are not in a page before this one.
#[derive(Clone, Debug)]
pub struct Page {
    pub(crate) changes: Vec<Arc<Change>>,
    pub(crate) through: i64,
}

impl Page {
    fn new(events: Vec<Event>, through: i64) -> Page {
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

//! A settler's state for one build: its keys, its event and its claims.
//!
//! Invariant: an opening earns money only under the keys, proofs and claims of the build that it names.

use ticket::id::{BuildId, SlotNo};
use ticket::proof::Proofs;
use tokio::sync::Mutex;
use world::UnixMs;
use world::event_time::AGREE_WITHIN;

use super::claims::Claims;
use crate::open::EventWatches;

pub(super) struct Served {
    pub build: BuildId,
    pub watches: EventWatches,
    pub proofs: Proofs,
    pub claims: Mutex<Claims>,
}

impl Served {
    pub fn new(watches: EventWatches, proofs: Proofs) -> Served {
        let build = watches.keys.borrow().build();
        let claims = Mutex::new(Claims::new(watches.event.clone()));
        Served { build, watches, proofs, claims }
    }

    pub fn awaits_deposits(&self) -> bool {
        self.watches.event.borrow().as_ref().is_some_and(|view| view.awaits_deposits)
    }

    /// Returns true if packets of `slot` may be out by `now`, whichever clock is right.
    pub fn has_begun(&self, slot: SlotNo, now: UnixMs) -> bool {
        let latest = now.plus(AGREE_WITHIN);
        self.watches.event.borrow().as_ref().is_some_and(|view| view.event.has_begun(slot, latest))
    }
}

//! The part of the driver that follows amendments. The process keeps its boot epoch, journal, users and shelf.
//!
//! Invariant: a node claims only from files of the edition that the claim's view of the event names.

use std::collections::BTreeMap;
use std::sync::Arc;

use ticket::id::SlotNo;
use world::blocking::off_the_scheduler;
use world::mutant::{Mutant, armed};

use super::Driver;
use crate::claim::holdings;
use crate::deployed::load_roster;
use crate::follower::Follower;
use crate::shake::Terms;

impl Driver {
    /// Loads the roster in force, if an amendment has replaced the loaded one.
    pub(super) fn load_edition(&mut self) -> Result<(), String> {
        let Some(event) = self.view.event.as_ref().map(|seen| &seen.record) else { return Ok(()) };
        let Some(serving) = self.serving.as_mut().filter(|serving| serving.is_of(event)) else {
            return Ok(());
        };
        if serving.roster.edition() == event.edition() || armed(Mutant::ClaimIgnoresAmendment) {
            return Ok(());
        }
        let load = || load_roster(&self.config, &*self.disk, event).map_err(|error| error.to_string());
        let roster = off_the_scheduler(load).map_err(|error| {
            format!("the event was amended: run `hongbao deploy push` with the newest build ({error})")
        })?;
        let node = self.config.node;
        serving.checked.retain(|no, _| serving.roster.file(*no) == roster.file(*no));
        serving.holdings = holdings(&roster, node);
        serving.follower = Follower::new(roster.build);
        let snapshot = &mut serving.snapshot;
        snapshot.event = Arc::new(event.clone());
        snapshot.terms = Arc::new(Terms::new(event, &roster, node, self.clock.now()));
        snapshot.exposures = Arc::new(snapshot.exposures.amended(&roster));
        serving.adjusted.send_replace(Arc::clone(&snapshot.exposures));
        serving.roster = roster;
        self.faults = BTreeMap::new();
        Ok(())
    }

    /// Returns true if the loaded roster has the slot's files as they are in force. That also holds for an
    /// outdated roster once this process has claimed in the slot, because no amendment touches such a slot.
    pub(super) fn knows_files_of(&self, slot: SlotNo) -> bool {
        let (Some(serving), Some(seen)) = (&self.serving, &self.view.event) else { return false };
        let has_claimed = self.progress.slot == slot && 0 < self.progress.claims_made;
        let is_known = serving.roster.edition() == seen.record.edition() || has_claimed;
        (is_known || armed(Mutant::ClaimIgnoresAmendment)) && !seen.record.steering.is_spent(slot)
    }
}

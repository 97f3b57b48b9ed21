//! The part of the driver that notices whether the node's ticket files have arrived. Until then the node's
//! probe fails and it sends clients to another node, because its users would win nothing.
//!
//! Not here: damaged files, which are found when they are read (`supply.rs`).

use std::sync::atomic::Ordering;

use ticket::control::EventState;
use ticket::id::SlotNo;
use world::blocking::off_the_scheduler;

use super::{Driver, Serving};
use crate::claim::HeldFile;
use crate::deployed::build_dir;

impl Driver {
    /// Notes whether the node lacks the files of the slot that runs, or else of the next one.
    pub(super) fn check_files(&mut self) {
        let lacks_files = self.upcoming_slot().is_some_and(|slot| !self.has_files_of(slot));
        if self.state.lacks_files && !lacks_files {
            self.faults.clear();
        }
        self.state.lacks_files = lacks_files;
        self.issuer.lacks_files.store(lacks_files, Ordering::Relaxed);
    }

    fn upcoming_slot(&self) -> Option<SlotNo> {
        let event = &self.view.event.as_ref()?.record;
        let now = self.clock.now();
        let goes_on = matches!(event.state, EventState::Open | EventState::Paused);
        let window = event.slots.iter().find(|window| goes_on && now < window.end_ms)?;
        self.serving.as_ref().filter(|serving| serving.is_of(event))?;
        Some(window.slot).filter(|slot| !event.steering.is_spent(*slot))
    }

    fn has_files_of(&mut self, slot: SlotNo) -> bool {
        let Some(serving) = self.serving.as_ref().filter(|_| self.knows_files_of(slot)) else { return false };
        let subject = Some((serving.roster.edition(), slot));
        if self.arrived != subject && off_the_scheduler(|| self.finds_files(serving, slot)) {
            self.arrived = subject;
        }
        self.arrived == subject
    }

    /// Looks for a slot's files on the disk. A node that shares a seat needs all of them, because they may be
    /// arriving in a running slot. A holder that has lost some still issues from the others.
    fn finds_files(&self, serving: &Serving, slot: SlotNo) -> bool {
        let files = serving.holdings.get(&slot).map_or(&[][..], |held| &held.files);
        let dir = build_dir(&self.config.data_dir, serving.roster.build);
        let is_here = |file: &HeldFile| self.disk.exists(&file.entry.path_in(&dir));
        match files.first() {
            Some(HeldFile { rank: 0, .. }) => files.iter().any(is_here),
            _ => files.iter().all(is_here),
        }
    }
}

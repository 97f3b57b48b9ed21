//! The part of the driver that keeps the event's public description current.
//!
//! Invariant: a node never announces the brand or terms of a plan that is not in force.

use std::sync::Arc;

use access_client::wire::{ClosedReason, PublicState};
use ticket::manifest::Roster;

use super::Driver;
use crate::announcement::{Announcement, PublicFacts};
use crate::shake::phase;

impl Driver {
    /// Returns the last announcement if it still holds, or else a new one. Returns `None` before the store has
    /// answered, and while the node lacks the plan of an event that is not over.
    pub(super) fn announcement(&self) -> Option<Arc<Announcement>> {
        self.state.viewed_at?;
        let roster = self.roster_in_force();
        let facts = self.public_facts(roster);
        if roster.is_none() && matches!(facts.state, PublicState::Open | PublicState::Paused) {
            return None;
        }
        let unchanged = self.state.announcement.clone().filter(|last| last.facts == facts);
        unchanged.or_else(|| Some(Arc::new(Announcement::new(facts, roster))))
    }

    fn roster_in_force(&self) -> Option<&Roster> {
        let roster = &self.serving.as_ref()?.roster;
        (roster.edition() == self.state.record.as_ref()?.edition()).then_some(roster)
    }

    fn public_facts(&self, roster: Option<&Roster>) -> PublicFacts {
        let sessions = self.state.sessions.as_ref();
        let login_url = sessions.and_then(|sessions| sessions.login_url.clone());
        let wx_config_url = sessions.and_then(|sessions| sessions.wx_config_url.clone());
        let addresses = self.issuer.addresses.load().to_vec();
        let Some(event) = &self.state.record else {
            return PublicFacts { login_url, wx_config_url, addresses, ..PublicFacts::default() };
        };
        let state = match phase(event, self.clock.now()) {
            Err((ClosedReason::Over, _)) => PublicState::Over,
            Err((ClosedReason::Paused, _)) => PublicState::Paused,
            _ => PublicState::Open,
        };
        let timezone = if event.timezone.is_empty() { "UTC" } else { event.timezone.as_str() };
        PublicFacts {
            state,
            id: Some(event.event.clone()),
            name: Some(event.title().to_owned()),
            timezone: Some(timezone.to_owned()),
            login_url,
            wx_config_url,
            addresses,
            edition: roster.map(Roster::edition),
            slots: event.slots.clone(),
            rules: self.state.rules.clone(),
        }
    }
}

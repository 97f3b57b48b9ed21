//! Looks up the names and codes by which people know events and sponsors.
//!
//! Invariant: a failed look-up fails no command. People then see the id or the number.

use std::collections::BTreeMap;
use std::time::Duration;

use ticket::code::is_derived;
use ticket::control::EventRecord;
use ticket::id::BuildId;
use ticket::manifest::Roster;
use ticket::rules::{sponsor_key, sponsor_of};
use tokio::time::timeout;

use crate::api::history::EventList;
use crate::connection::Connected;

const LOOK_UP_WITHIN: Duration = Duration::from_secs(3);

/// Reads the name of a build's event, by default of the active one.
pub async fn event_name(connected: &Connected, build: Option<BuildId>) -> Option<String> {
    let list: EventList = timeout(LOOK_UP_WITHIN, connected.get("/v1/events")).await.ok()?.ok()?;
    list.events.into_iter().find(|event| build.map_or(event.active, |build| build == event.build))?.name
}

/// The codes of an event's sponsors, by their numbers.
#[derive(Default)]
pub struct SponsorCodes(BTreeMap<u32, String>);

impl SponsorCodes {
    /// Reads the codes if one of `rules` needs them. A roster can be large.
    pub async fn read(connected: &Connected, event: &EventRecord, rules: &[String]) -> SponsorCodes {
        if !rules.iter().any(|rule| sponsor_in(rule).is_some_and(is_derived)) {
            return SponsorCodes::default();
        }
        let path = format!("/v1/builds/{}/roster", event.edition());
        let Ok(Ok(roster)) = timeout(LOOK_UP_WITHIN, connected.get::<Roster>(&path)).await else {
            return SponsorCodes::default();
        };
        SponsorCodes(
            roster
                .pages
                .into_iter()
                .filter_map(|batch| Some((batch.sponsor_id, batch.sponsor_code?)))
                .collect(),
        )
    }

    /// Puts the sponsor's code into a rule's key, or into a change like `KEY: before -> after`.
    pub fn apply(&self, rule: &str) -> String {
        match sponsor_in(rule).and_then(|id| self.0.get_key_value(&id)) {
            Some((id, code)) => rule.replacen(&sponsor_key(id), &sponsor_key(code), 1),
            None => rule.to_owned(),
        }
    }
}

fn sponsor_in(rule: &str) -> Option<u32> {
    sponsor_of(rule)?.split(':').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sponsor_with_a_code_loses_its_number() {
        let codes = SponsorCodes([(7, "KH001".to_owned())].into());
        assert_eq!(codes.apply("sponsor.7"), "sponsor.KH001");
        assert_eq!(codes.apply("sponsor.7: unset -> stopped"), "sponsor.KH001: unset -> stopped");
        assert_eq!(codes.apply("sponsor.71"), "sponsor.71");
    }
}

//! Takes what the driver needs from the node's copy of the records. One such step is called a look.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use ticket::control::{EventState, NAME_KEY, RESOURCES_KEY, SESSIONS_KEY, key_list_key};
use ticket::id::BuildId;
use ticket::keys::KeyList;
use ticket::resources::ResourceRecord;
use ticket::sessions::SessionRecord;
use ticket::token::event_tag;
use ticket::user::{NameKey, NameKeyRecord};
use world::{NodeId, UnixMs};

use crate::mirror::{Reading, Records};
use crate::past::PastEvents;
use crate::records::{RecordError, View};

/// Result of one look at the store. Errors are sentences for `status`.
pub(super) struct Look {
    pub view: Result<View, String>,
    pub resources: Result<Option<Arc<ResourceRecord>>, String>,
    pub sessions: Result<Option<Arc<SessionRecord>>, String>,
    pub name_key: Result<Option<NameKey>, String>,
    /// True if the keys of a node have leaked.
    pub has_leak: Result<bool, String>,
    /// Tags of the past events whose tickets can still be opened.
    pub closing: Result<Vec<u64>, String>,
    /// Uptime of the store's answer.
    pub at: Duration,
}

/// The memory of earlier looks, which saves parsing.
#[derive(Default)]
pub(super) struct Looks {
    past: PastEvents,
    /// The build and revision of the key list that was last parsed, and whether it names a node.
    leak: Option<((BuildId, i64), bool)>,
}

impl Looks {
    /// Returns `None` before the first attempt to read the store has ended.
    pub fn look(&mut self, Reading { records, failure }: Reading, node: NodeId, now: UnixMs) -> Option<Look> {
        let records = records.or_else(|| failure.is_some().then(Records::default))?;
        let view = failure.map_or_else(|| records.view(node), |failure| Err(RecordError::Kv(failure)));
        let view = view.map_err(|error| format!("the store cannot be read: {error}"));
        let active = view.as_ref().map(|view| view.event.as_ref().map(|seen| seen.record.build));
        let active = active.map_err(String::clone);
        let name_key = read::<NameKeyRecord>(&records, NAME_KEY, "key for users' names");
        Some(Look {
            resources: read(&records, RESOURCES_KEY, "versions of resources"),
            sessions: read(&records, SESSIONS_KEY, "session keys"),
            name_key: name_key.map(|found| found.map(|record| record.key)),
            has_leak: active.clone().and_then(|active| self.has_leak(&records, active)),
            closing: active.and_then(|active| self.closing(&records, active, now)),
            at: records.answered,
            view,
        })
    }

    fn closing(
        &mut self,
        records: &Records,
        active: Option<BuildId>,
        now: UnixMs,
    ) -> Result<Vec<u64>, String> {
        let events = self.past.read(records, active);
        let mut closing = Vec::new();
        for event in events.map_err(|error| format!("the past events cannot be read: {error}"))? {
            if event.state == EventState::Ended || event.last_ticket_ends() < now {
                self.past.finish(event.build);
            } else if event.accepts_opens(now) {
                closing.push(event_tag(&event.event));
            }
        }
        Ok(closing)
    }

    fn has_leak(&mut self, records: &Records, build: Option<BuildId>) -> Result<bool, String> {
        let Some(build) = build else { return Ok(false) };
        let key = key_list_key(build);
        let Some(revision) = records.revision_of(&key) else { return Ok(false) };
        if let Some((_, has_leak)) = self.leak.filter(|(parsed, _)| *parsed == (build, revision)) {
            return Ok(has_leak);
        }
        let list = read::<KeyList>(records, &key, "revoked keys")?;
        let has_leak = list.is_some_and(|list| !list.nodes.is_empty());
        self.leak = Some(((build, revision), has_leak));
        Ok(has_leak)
    }
}

fn read<T: DeserializeOwned>(records: &Records, key: &str, what: &str) -> Result<Option<Arc<T>>, String> {
    let found = records.get(key).map_err(|error| format!("the {what} cannot be read: {error}"))?;
    Ok(found.map(|found| Arc::new(found.record)))
}

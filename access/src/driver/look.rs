//! Polls the records that a node follows. One poll is called a look. Looks run beside the driver's turns, so
//! no claim waits for one.
//!
//! Invariant: only one look runs at a time, so the results never go back in time.

use std::sync::Arc;
use std::time::Duration;

use kvsvr::api::Kv;
use serde::de::DeserializeOwned;
use ticket::control::{EventState, NAME_KEY, RESOURCES_KEY, SESSIONS_KEY, key_list_key};
use ticket::id::BuildId;
use ticket::keys::KeyList;
use ticket::resources::ResourceRecord;
use ticket::sessions::SessionRecord;
use ticket::token::event_tag;
use ticket::user::{NameKey, NameKeyRecord};
use tokio::sync::{Notify, watch};
use world::{Clock, NodeId, UnixMs};

use crate::past::PastEvents;
use crate::records::{View, bounded, get};

/// Result of one look at the store. Errors are sentences for `status`.
#[derive(Clone)]
pub(super) struct Look {
    pub view: Result<View, String>,
    pub resources: Result<Option<Arc<ResourceRecord>>, String>,
    pub sessions: Result<Option<Arc<SessionRecord>>, String>,
    pub name_key: Result<Option<NameKey>, String>,
    /// True if the keys of a node have leaked.
    pub has_leak: Result<bool, String>,
    /// Tags of the past events whose tickets can still be opened.
    pub closing: Result<Vec<u64>, String>,
    /// Uptime at its end.
    pub at: Duration,
}

/// Looks every `poll`, and at once when `outdated` is notified; never returns.
pub(super) async fn keep_looking(
    (kv, clock): (Arc<dyn Kv>, Arc<dyn Clock>),
    (node, poll): (NodeId, Duration),
    outdated: Arc<Notify>,
    looks: watch::Sender<Option<Look>>,
) {
    let mut build = None;
    let mut known_name_key = None;
    let mut past = PastEvents::default();
    loop {
        let next = tokio::time::sleep(poll);
        let (view, resources, sessions, name_key, mut has_leak) = tokio::join!(
            View::read(&*kv, node),
            read(&*kv, RESOURCES_KEY, "versions of resources"),
            read(&*kv, SESSIONS_KEY, "session keys"),
            read_name_key(&*kv, known_name_key),
            read_leak(&*kv, build),
        );
        known_name_key = name_key.clone().unwrap_or(known_name_key);
        let active = view.as_ref().map_or(build, |view| view.event.as_ref().map(|seen| seen.record.build));
        if active != build {
            build = active;
            has_leak = read_leak(&*kv, active).await;
        }
        // A store that is silent is not waited for twice.
        let closing = match &view {
            Ok(_) => read_closing(&*kv, &mut past, active, clock.now()).await,
            Err(error) => Err(format!("the store cannot be read: {error}")),
        };
        let view = view.map_err(|error| format!("the store cannot be read: {error}"));
        looks.send_replace(Some(Look {
            view,
            resources,
            sessions,
            name_key,
            has_leak,
            closing,
            at: clock.uptime(),
        }));
        tokio::select! {
            biased;
            () = outdated.notified() => {}
            () = next => {}
        }
    }
}

/// Reads the name key unless it is known: it never changes.
async fn read_name_key(kv: &dyn Kv, known: Option<NameKey>) -> Result<Option<NameKey>, String> {
    if known.is_some() {
        return Ok(known);
    }
    let record = read::<NameKeyRecord>(kv, NAME_KEY, "key for users' names").await?;
    Ok(record.map(|record| record.key))
}

async fn read_closing(
    kv: &dyn Kv,
    past: &mut PastEvents,
    active: Option<BuildId>,
    now: UnixMs,
) -> Result<Vec<u64>, String> {
    let events = bounded(past.read(kv, active)).await;
    let mut closing = Vec::new();
    for event in events.map_err(|error| format!("the past events cannot be read: {error}"))? {
        if event.state == EventState::Ended || event.last_ticket_ends() < now {
            past.finish(event.build);
        } else if event.accepts_opens(now) {
            closing.push(event_tag(&event.event));
        }
    }
    Ok(closing)
}

async fn read_leak(kv: &dyn Kv, build: Option<BuildId>) -> Result<bool, String> {
    let Some(build) = build else { return Ok(false) };
    let list = read::<KeyList>(kv, &key_list_key(build), "revoked keys").await?;
    Ok(list.is_some_and(|list| !list.nodes.is_empty()))
}

async fn read<T: DeserializeOwned>(kv: &dyn Kv, key: &str, what: &str) -> Result<Option<Arc<T>>, String> {
    let found = bounded(get(kv, key)).await.map_err(|error| format!("the {what} cannot be read: {error}"))?;
    Ok(found.map(|found| Arc::new(found.record)))
}

//! This node's copies of the keys that login services publish. The edge reads them, and a task of the node
//! replaces them.
//!
//! Invariant: the edge never waits for a key. It only signals that one may be missing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::{ArcSwap, Guard};
use serde::{Deserialize, Serialize};
use ticket::login::{KeySets, KeySource};
use ticket::sessions::SessionRecord;
use ticket::user::NameKey;
use ticket::verifier::Verifier;
use world::UnixMs;

#[derive(Debug, Default)]
pub struct SharedKeySets {
    sets: ArcSwap<KeySets>,
    is_refresh_wanted: AtomicBool,
    /// True once this process has had the keys of all login services.
    was_complete: AtomicBool,
}

impl SharedKeySets {
    pub fn current(&self) -> Guard<Arc<KeySets>> {
        self.sets.load()
    }

    pub fn replace(&self, sets: KeySets) {
        self.sets.store(Arc::new(sets));
    }

    /// Names a login service of which this node has no key, and says why. One that is added to a running node counts
    /// only after a failed attempt; otherwise all nodes would fail their probes at once.
    pub(crate) fn lacking(&self, record: &SessionRecord) -> Option<String> {
        let sets = self.current();
        for (name, issuer) in &record.issuers {
            let KeySource::Published(source) = &issuer.settings().keys else { continue };
            let set = sets.get(name).filter(|set| set.url == source.url);
            if set.is_some_and(|set| !set.keys.is_empty()) {
                continue;
            }
            match set.and_then(|set| set.error.as_ref()) {
                Some(error) => return Some(format!("{name} ({error})")),
                None if self.was_complete.load(Ordering::Relaxed) => {}
                None => return Some(format!("{name} ({} has not answered yet)", source.url)),
            }
        }
        self.was_complete.store(true, Ordering::Relaxed);
        None
    }

    /// Notes that a token came which none of the keys verifies.
    pub fn want_refresh(&self) {
        self.is_refresh_wanted.store(true, Ordering::Relaxed);
    }

    /// Returns true if a refresh was wanted since the last call.
    pub fn take_refresh_wanted(&self) -> bool {
        self.is_refresh_wanted.swap(false, Ordering::Relaxed)
    }
}

/// Everything that a node uses to verify tokens, so that `hongbao session check` reaches the same verdict.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SessionView {
    /// Event time.
    pub now_ms: UnixMs,
    /// Tag of the active event; 0 for none.
    pub event_tag: u64,
    pub record: SessionRecord,
    pub key_sets: KeySets,
    pub name_key: Option<NameKey>,
}

impl SessionView {
    pub fn verifier<'a>(&'a self, cluster: &'a str) -> Verifier<'a> {
        Verifier {
            record: &self.record,
            key_sets: &self.key_sets,
            name_key: self.name_key.as_ref(),
            cluster,
            event: self.event_tag,
            now: self.now_ms,
        }
    }
}

//! A node's copy of the records that it follows in the system group. All its tasks read this copy.
//!
//! ```text
//!   read the records --> wait for changes at a voter --> apply them, or note that there were none
//!         ^                 | no answer in time            ^
//!         |                 v                              |
//!         '-- no history -- poll the leader for a while ---'
//! ```
//! A waiting node costs the leader nothing of its own. A voter that is slow or cut off delays no change by more
//! than [`WAITED_AT_MOST`].
//!
//! Invariants: a copy has every write that was acknowledged before the time at which it says it was confirmed. No
//! record goes back to an earlier revision.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use kvsvr::api::{Answering, Changes, KeyValue, Kv, KvError, WatchEvent};
use kvsvr::limits::CHANGES_WAIT;
use serde::de::DeserializeOwned;
use ticket::control::{
    EVENT_KEY, KEY_LIST_PREFIX, NAME_KEY, PAST_PREFIX, RESOURCES_KEY, SESSIONS_KEY, boot_key, zone_key,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use world::{Clock, NodeId};

use crate::records::{RecordError, Versioned, View, bounded};

/// Time after which a voter's answer is late.
const WAITED_AT_MOST: Duration = CHANGES_WAIT.saturating_add(Duration::from_millis(350));
/// Time for which the leader is polled after that.
const POLLED_FOR: Duration = Duration::from_secs(3);

/// The followed records at one moment.
#[derive(Clone, Debug, Default)]
pub struct Records {
    pairs: Arc<BTreeMap<Bytes, KeyValue>>,
    /// The revision through which every change is applied.
    revision: i64,
    /// Uptime at which the store was last asked, and confirmed them.
    pub confirmed: Duration,
    /// Uptime at which its answer arrived.
    pub answered: Duration,
}

impl Records {
    /// Reads the records below `prefixes`. The first prefix is read before the others.
    pub async fn read(kv: &dyn Kv, prefixes: &[Bytes]) -> Result<Records, KvError> {
        let Some((first, others)) = prefixes.split_first() else { return Ok(Records::default()) };
        let first = bounded(kv.range(first)).await?;
        let others = bounded(try_join_all(others.iter().map(|prefix| kv.range(prefix)))).await?;
        let revision = first.revision;
        let pairs = others.into_iter().chain([first]).flat_map(|page| page.pairs);
        let pairs = Arc::new(pairs.map(|pair| (pair.key.clone(), pair)).collect());
        Ok(Records { pairs, revision, ..Records::default() })
    }

    pub fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<Versioned<T>>, RecordError> {
        self.pairs.get(key.as_bytes()).map(Versioned::read).transpose()
    }

    /// Returns the revision at which a record was last written, without parsing it.
    pub fn revision_of(&self, key: &str) -> Option<i64> {
        self.pairs.get(key.as_bytes()).map(|pair| pair.mod_revision)
    }

    /// Returns the records whose keys begin with `prefix`, in order.
    pub fn below<'r>(&'r self, prefix: &'r str) -> impl Iterator<Item = &'r KeyValue> {
        let from = (Bound::Included(prefix.as_bytes()), Bound::Unbounded);
        let pairs = self.pairs.range::<[u8], _>(from).map(|(_, pair)| pair);
        pairs.take_while(|pair| pair.key.starts_with(prefix.as_bytes()))
    }

    pub(crate) fn view(&self, node: NodeId) -> Result<View, RecordError> {
        let event = self.get(EVENT_KEY)?;
        let zone = self.get(&zone_key(node.zone()))?;
        let boot = self.get(&boot_key(node))?;
        Ok(View { event, zone, boot })
    }

    fn with(mut self, Changes { events, through, .. }: Changes) -> Records {
        for event in events {
            let pairs = Arc::make_mut(&mut self.pairs);
            match event {
                WatchEvent::Put(pair) => pairs.insert(pair.key.clone(), pair),
                WatchEvent::Delete { key, .. } => pairs.remove(&key),
            };
        }
        Records { revision: through, ..self }
    }
}

/// The outcome of the attempts to update the copy.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// The last copy; `None` before the store's first answer.
    pub records: Option<Records>,
    /// The reason why the last attempt failed, if it did.
    pub failure: Option<KvError>,
}

pub struct Mirror {
    prefixes: Vec<Bytes>,
    /// Interval of polls, while the leader is polled.
    poll: Duration,
    reading: watch::Sender<Reading>,
}

impl Mirror {
    /// Creates an empty copy of the records that the access role of `node` needs, and of those below `more`.
    pub fn new(node: NodeId, more: &[&str], poll: Duration) -> Arc<Mirror> {
        // The event comes first, because its key list and its predecessor are written no later than it.
        let shared = [EVENT_KEY, PAST_PREFIX, KEY_LIST_PREFIX, RESOURCES_KEY, SESSIONS_KEY, NAME_KEY];
        let own = [zone_key(node.zone()), boot_key(node)];
        let prefixes = shared.iter().chain(more).map(ToString::to_string).chain(own);
        let prefixes = prefixes.map(Bytes::from).collect();
        Arc::new(Mirror { prefixes, poll, reading: watch::Sender::default() })
    }

    /// Returns the copy, unless the last attempt to update it has failed.
    pub fn records(&self) -> Option<Records> {
        let reading = self.reading.borrow();
        reading.records.clone().filter(|_| reading.failure.is_none())
    }

    /// Returns a receiver that is notified after every attempt, also if nothing has changed.
    pub fn readings(&self) -> watch::Receiver<Reading> {
        self.reading.subscribe()
    }

    /// Keeps the copy current; never returns.
    pub async fn follow(self: Arc<Self>, kv: Arc<dyn Kv>, clock: Arc<dyn Clock>) {
        loop {
            while let Some(known) = self.records() {
                let asked = clock.uptime();
                let waited = kv.changes(&self.prefixes, known.revision, Answering::OnChange);
                match timeout(WAITED_AT_MOST, waited).await {
                    Ok(Ok(Some(changes))) if changes.is_current => {
                        self.publish(Ok(known.with(changes)), asked, clock.uptime());
                    }
                    _ => break,
                }
            }
            let is_first = self.reading.borrow().records.is_none();
            let polled_until = Instant::now() + if is_first { Duration::ZERO } else { POLLED_FOR };
            loop {
                let pause = sleep(self.poll);
                let asked = clock.uptime();
                let polled = self.poll_leader(&*kv).await;
                let is_over = polled.is_ok() && polled_until <= Instant::now();
                self.publish(polled, asked, clock.uptime());
                if is_over {
                    break;
                }
                pause.await;
            }
        }
    }

    async fn poll_leader(&self, kv: &dyn Kv) -> Result<Records, KvError> {
        let known = self.reading.borrow().records.clone();
        if let Some(known) = known {
            let changes = bounded(kv.changes(&self.prefixes, known.revision, Answering::AtOnce)).await?;
            if let Some(changes) = changes.filter(|changes| changes.is_current) {
                return Ok(known.with(changes));
            }
        }
        Records::read(kv, &self.prefixes).await
    }

    fn publish(&self, outcome: Result<Records, KvError>, confirmed: Duration, answered: Duration) {
        self.reading.send_modify(|reading| match outcome {
            Ok(records) => {
                *reading =
                    Reading { records: Some(Records { confirmed, answered, ..records }), failure: None };
            }
            Err(failure) => reading.failure = Some(failure),
        });
    }
}

#[cfg(test)]
mod tests;

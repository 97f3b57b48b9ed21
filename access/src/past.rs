//! Lists the builds of a cluster's events, and follows the past events that still matter to a node.
//!
//! Invariant: a past event that the caller has finished with is not parsed again until the active build changes.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvsvr::api::Kv;
use ticket::control::{ENDED_PREFIX, EventRecord, PAST_PREFIX, past_key};
use ticket::id::BuildId;

use crate::mirror::Records;
use crate::records::{self, RecordError, Versioned};

/// Returns every build whose event began in this cluster, the newest first, with the event's record. An event
/// that an earlier version replaced has none.
pub async fn builds(kv: &dyn Kv) -> Result<Vec<(BuildId, Option<EventRecord>)>, RecordError> {
    let events = records::events(kv).await?.into_iter().rev();
    let mut builds: Vec<_> = events.map(|event| (event.record.build, Some(event.record))).collect();
    let mut marks = kv.range(ENDED_PREFIX.as_bytes()).await?.pairs;
    marks.sort_by_key(|mark| std::cmp::Reverse(mark.create_revision));
    for mark in marks {
        let build = str::from_utf8(&mark.key[ENDED_PREFIX.len()..]).ok().and_then(|text| text.parse().ok());
        let build = build.filter(|build| builds.iter().all(|(known, _)| known != build));
        builds.extend(build.map(|build| (build, None)));
    }
    Ok(builds)
}

/// The past events that a node follows.
#[derive(Debug, Default)]
pub struct PastEvents {
    active: Option<BuildId>,
    /// Keys of the events that were finished with while that build was active.
    finished: BTreeSet<Bytes>,
}

impl PastEvents {
    /// Returns the events that are followed, oldest first. `active` is the active build of the same records.
    pub fn read(
        &mut self,
        records: &Records,
        active: Option<BuildId>,
    ) -> Result<Vec<EventRecord>, RecordError> {
        if self.active != active {
            *self = PastEvents { active, finished: BTreeSet::new() };
        }
        let mut pairs: Vec<_> =
            records.below(PAST_PREFIX).filter(|pair| !self.finished.contains(&pair.key)).collect();
        pairs.sort_by_key(|pair| pair.create_revision);
        let events: Vec<Versioned<EventRecord>> =
            pairs.into_iter().map(Versioned::read).collect::<Result<_, _>>()?;
        // The active event may have been replaced while the records were read.
        Ok(events
            .into_iter()
            .map(|event| event.record)
            .take_while(|event| Some(event.build) != active)
            .collect())
    }

    /// Stops following an event, until the next one is activated.
    pub fn finish(&mut self, build: BuildId) {
        self.finished.insert(past_key(build).into());
    }
}

#[cfg(test)]
mod tests {
    use kvsvr::api::KvError;
    use kvsvr::testing::LocalKv;
    use ticket::control::EventState::{self, Closed, Ended, Open};
    use ticket::control::encode;
    use world::UnixMs;

    use super::*;
    use crate::lifecycle::Change::{self, Activate, Close, End, Steer, Succeed};
    use crate::ownership::OWNERSHIP;
    use crate::testkit;

    const GRACE_ENDS: UnixMs = UnixMs(50);

    fn build(number: u8) -> BuildId {
        BuildId([number; 16])
    }

    /// Changes the event of a build from the record that stands.
    async fn change(kv: &LocalKv, change: Change, number: u8, state: EventState) -> Result<bool, KvError> {
        let begins = matches!(change, Activate | Succeed);
        let seen = match begins {
            true => records::event(kv).await,
            false => records::event_of(kv, build(number)).await,
        };
        let seen = seen.expect("read");
        let opens_until_ms = (state == Closed).then_some(GRACE_ENDS);
        let mut next = EventRecord { build: build(number), state, opens_until_ms, ..testkit::event(&[]) };
        let former = seen.as_ref().filter(|_| !begins);
        next.steering.version = former.map_or(0, |seen| seen.record.steering.version + 1);
        let revision = seen.map(|seen| seen.revision);
        let after_grace = UnixMs(GRACE_ENDS.0 + 1);
        records::change_event(kv, testkit::node("a1"), (change, after_grace), revision, &next).await
    }

    /// Returns a cluster in which event 2 has succeeded event 1, which is closed.
    async fn overlapping() -> LocalKv {
        let kv = LocalKv::with_system(OWNERSHIP);
        for (step, number, state) in [(Activate, 1, Open), (Close, 1, Closed), (Succeed, 2, Open)] {
            assert_eq!(change(&kv, step, number, state).await, Ok(true));
        }
        kv
    }

    async fn states(kv: &LocalKv) -> Vec<(u8, Option<EventState>)> {
        let builds = builds(kv).await.expect("read").into_iter();
        builds.map(|(build, record)| (build.0[0], record.map(|record| record.state))).collect()
    }

    #[tokio::test]
    async fn a_past_event_ends_without_touching_the_active_one() {
        let kv = overlapping().await;
        let active = records::event(&kv).await.expect("read");
        assert_eq!(states(&kv).await, [(2, Some(Open)), (1, Some(Closed))]);
        assert_eq!(change(&kv, End, 1, Ended).await, Ok(true));
        assert_eq!(states(&kv).await, [(2, Some(Open)), (1, Some(Ended))]);
        assert_eq!(records::event(&kv).await.expect("read"), active);
    }

    #[tokio::test]
    async fn an_open_event_has_no_successor() {
        let kv = overlapping().await;
        assert!(matches!(change(&kv, Succeed, 3, Open).await, Err(KvError::Refused(_))));
    }

    #[tokio::test]
    async fn a_past_event_never_opens_again() {
        let kv = overlapping().await;
        assert!(matches!(change(&kv, Steer, 1, Open).await, Err(KvError::Refused(_))));
        assert_eq!(change(&kv, Close, 2, Closed).await, Ok(true));
        assert_ne!(change(&kv, Succeed, 1, Open).await, Ok(true));
        let forged = encode(&testkit::event(&[]));
        kv.put(past_key(build(1)).as_bytes(), &forged).await.expect_err("only commands write it");
        assert_eq!(states(&kv).await, [(2, Some(Closed)), (1, Some(Closed))]);
    }

    #[tokio::test]
    async fn an_event_that_was_replaced_as_in_old_logs_is_listed_without_a_record() {
        let kv = LocalKv::with_system(OWNERSHIP);
        let steps = [(Activate, 9, Open), (Close, 9, Closed), (End, 9, Ended), (Activate, 1, Open)];
        for (step, number, state) in steps {
            assert_eq!(change(&kv, step, number, state).await, Ok(true));
        }
        assert_eq!(states(&kv).await, [(1, Some(Open)), (9, None)]);
    }

    #[tokio::test]
    async fn a_finished_event_is_not_followed_any_more() {
        let records = Records::read(&overlapping().await, &[PAST_PREFIX.into()]).await.expect("read");
        let mut past = PastEvents::default();
        for _ in 0..2 {
            assert_eq!(past.read(&records, Some(build(2))).expect("read").len(), 1);
        }
        past.finish(build(1));
        assert_eq!(past.read(&records, Some(build(2))).expect("read"), []);
    }
}

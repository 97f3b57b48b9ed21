//! Answers a request for the changes since a revision: a watch as one call.
//!
//! Invariant: an answer that is not marked `more` covers every write that was acknowledged before the request.
//! A stream cannot promise that, so nodes use this call to learn that their records are still current.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use replica::engine::EngineError;
use tokio::time::{Instant, sleep};
use world::net::Caller;

use super::{Hub, Page, Span};
use crate::limits::{CHANGES_PAGES_MAX, CHANGES_WAIT};
use crate::outcome::CallError;
use crate::wire::mvccpb::event::EventType;
use crate::wire::{ChangesRequest, ChangesResponse, mvccpb};

/// Collects the events of a request from the history up to `newest`. `page` reads the history from a revision on,
/// and returns `None` if that is compacted.
pub(crate) fn collect_changes(
    request: &ChangesRequest,
    newest: i64,
    page: impl Fn(i64) -> Result<Option<Page>, EngineError>,
) -> Result<ChangesResponse, EngineError> {
    let lost = || ChangesResponse { lost: true, ..ChangesResponse::default() };
    if !(0..=newest).contains(&request.after) {
        return Ok(lost());
    }
    let is_wanted = |key: &Bytes| request.prefixes.iter().any(|prefix| key.starts_with(prefix));
    let mut events = Vec::new();
    let mut through = request.after;
    for _ in 0..CHANGES_PAGES_MAX {
        if newest <= through {
            break;
        }
        let Some(page) = page(through + 1)? else { return Ok(lost()) };
        let stored = page.changes.iter().map(|change| &change.event);
        for event in stored.filter(|event| is_wanted(&event.pair.key)) {
            let kind = if event.tombstone { EventType::Delete } else { EventType::Put };
            events.push(mvccpb::Event { r#type: kind as i32, kv: Some(event.pair.clone()), prev_kv: None });
        }
        through = page.through;
    }
    Ok(ChangesResponse { events, through, more: through < newest, lost: false })
}

impl Hub {
    /// Collects the events of a request from what this member has applied.
    pub(crate) fn changes(&self, request: &ChangesRequest) -> Result<ChangesResponse, EngineError> {
        collect_changes(request, self.revision()?, |from| self.page(from))
    }

    /// Waits until a key of the request has changed, or until all waiting requests are due.
    pub(crate) async fn await_change(
        self: &Arc<Self>,
        request: &ChangesRequest,
        caller: Option<&Caller>,
    ) -> Result<(), CallError> {
        let mut subscription = self.subscribe(caller)?;
        for prefix in &request.prefixes {
            if !subscription.register(&Span::Prefix(prefix.clone())) {
                return Err(CallError::Overloaded("the caller has too many watches".to_owned()));
            }
        }
        // This member may be behind the one that answered last.
        if request.after <= self.revision()? {
            let ChangesResponse { events, more, lost, .. } = self.changes(request)?;
            if !events.is_empty() || more || lost {
                return Ok(());
            }
        }
        tokio::select! {
            biased;
            () = subscription.notify.notified() => {}
            () = sleep(until_due(self.began)) => {}
        }
        Ok(())
    }
}

/// Returns the time until the next multiple of [`CHANGES_WAIT`] after `began`.
fn until_due(began: Instant) -> Duration {
    let passed = began.elapsed().as_nanos() % CHANGES_WAIT.as_nanos();
    CHANGES_WAIT.saturating_sub(Duration::from_nanos(u64::try_from(passed).expect("less than one wait")))
}

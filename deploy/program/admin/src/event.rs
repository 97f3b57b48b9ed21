//! Reads and changes the active event, and finds past ones.

pub mod amendment;
pub mod copies;
pub mod issues;
pub mod names;
pub mod node_keys;
pub mod resource_copies;
pub mod resources;

use std::path::Path;

use access::records;
use futures_util::future::BoxFuture;
use ticket::control::{EventRecord, EventState};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::{Manifest, load_signed};
use ticket::sign::VerifyingKey;
use world::UnixMs;
use world::disk::Disk;
use world::poll::Poll;

use crate::api::{EventOutcome, EventReport, EventRequest, Step};
use crate::clients;
use crate::connection::{Connected, operation_name};
use crate::error::{Context, ErrorKind, OpError, Reason, Result};
use crate::retry::CONTENDED_FOR_MAX;

/// Reads the active event, and the event time of the node that answered. `NotFound` when there is none.
pub async fn active(connected: &Connected) -> Result<(EventRecord, UnixMs)> {
    let report = connected.event().await?;
    Ok((report.active()?.clone(), report.now_ms))
}

/// Reads the event of a build, which may be a past one, and the event time. The event is `None` if it has no
/// record.
pub async fn of_build(connected: &Connected, build: BuildId) -> Result<(Option<EventRecord>, UnixMs)> {
    let EventReport { event, now_ms, .. } = connected.event().await?;
    if let Some(active) = event.filter(|active| active.build == build) {
        return Ok((Some(active), now_ms));
    }
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    Ok((records::event_of(&kv, build).await?.map(|past| past.record), now_ms))
}

impl EventRequest {
    pub fn new(event: &EventRecord, step: Step) -> EventRequest {
        EventRequest {
            event: event.event.clone(),
            build: None,
            version: event.steering.version,
            step,
            reason: String::new(),
            operation: String::new(),
            dry_run: false,
        }
    }
}

impl EventReport {
    /// Returns the active event. `NotFound` when there is none.
    pub fn active(&self) -> Result<&EventRecord> {
        let message = "no event is active; activate a build with `hongbao deploy activate`";
        self.event
            .as_ref()
            .ok_or_else(|| OpError::new(ErrorKind::NotFound, message).because(Reason::NoActiveEvent))
    }
}

/// Changes the active event. `NotFound` if none is active, `Conflict` if it changed meanwhile, `Refused` if
/// another event is active or the step is not possible. See also [`Connected::command`].
pub fn change(connected: &Connected, request: EventRequest) -> BoxFuture<'_, Result<EventOutcome>> {
    Box::pin(async move {
        let request = EventRequest { operation: operation_name()?, ..request };
        let hint = "check `hongbao rules history` before you repeat it";
        connected.command(|_| false, "/v1/event", (&request, request.dry_run), hint).await
    })
}

/// Resumes the event that the caller has `seen`, also if another command changes something else first. `Refused`
/// if it may have been paused or closed anew.
pub async fn resume(
    connected: &Connected,
    seen: &EventRecord,
    request: &EventRequest,
) -> Result<EventOutcome> {
    let mut seen = seen.clone();
    let mut poll = Poll::within(CONTENDED_FOR_MAX);
    loop {
        match change(connected, EventRequest { version: seen.steering.version, ..request.clone() }).await {
            Err(error) if error.reason() == Some(&Reason::Contended) && poll.again().await => {}
            outcome => return outcome,
        }
        let (current, _) = active(connected).await?;
        if may_be_stopped_anew(Stop::of(&seen), Stop::of(&current)) {
            let message = "the event may have been paused or closed anew meanwhile, so it was not resumed: see \
                           `hongbao rules history`";
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        seen = current;
    }
}

/// The pause or close of an event at one version.
#[derive(Clone, Copy)]
struct Stop {
    version: u64,
    state: EventState,
    resumes_ms: Option<UnixMs>,
}

impl Stop {
    fn of(event: &EventRecord) -> Stop {
        Stop { version: event.steering.version, state: event.state, resumes_ms: event.steering.resumes_ms }
    }
}

fn may_be_stopped_anew(seen: Stop, current: Stop) -> bool {
    let looks_same = seen.state == current.state && seen.resumes_ms == current.resumes_ms;
    // A pause has no date, so two changes may have been a resume and a new pause.
    let is_next = current.version <= seen.version.saturating_add(1);
    current.state != EventState::Open && !(looks_same && is_next)
}

/// Reads a manifest and the digest of its file. `Unverified` if `signer` did not sign it.
pub fn load_manifest(disk: &dyn Disk, path: &Path, signer: &VerifyingKey) -> Result<(Manifest, Digest)> {
    let doing = || format!("reading {}", path.display());
    let manifest: Manifest = load_signed(disk, path, signer).context(ErrorKind::Unverified, doing())?;
    let digest = Digest::of(&disk.read(path).context(ErrorKind::Unverified, doing())?);
    Ok((manifest, digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resume_goes_on_only_if_the_pause_is_the_one_that_it_has_seen() {
        let paused = Stop { version: 4, state: EventState::Paused, resumes_ms: Some(UnixMs(9)) };
        let next = Stop { version: 5, ..paused };
        assert!(!may_be_stopped_anew(paused, next));
        assert!(!may_be_stopped_anew(paused, Stop { version: 9, state: EventState::Open, ..next }));

        assert!(may_be_stopped_anew(paused, Stop { resumes_ms: None, ..next }));
        assert!(may_be_stopped_anew(paused, Stop { state: EventState::Closed, ..next }));
        assert!(may_be_stopped_anew(paused, Stop { version: 6, ..next }));
        assert!(may_be_stopped_anew(Stop { state: EventState::Open, ..paused }, next));
    }
}

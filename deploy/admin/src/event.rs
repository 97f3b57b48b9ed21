//! Reads and changes the active event.

use futures_util::future::BoxFuture;
use ticket::control::EventRecord;
use world::UnixMs;

use crate::api::{EventOutcome, EventReport, EventRequest, Step};
use crate::connection::{Connected, operation_name};
use crate::error::{Context, ErrorKind, Result};

/// Reads the active event, and the event time of the node that answered. `NotFound` when there is none.
pub async fn active(connected: &Connected) -> Result<(EventRecord, UnixMs)> {
    let report = connected.event().await?;
    Ok((report.active()?.clone(), report.now_ms))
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
        self.event.as_ref().context(
            ErrorKind::NotFound,
            "no event is active; activate a build with `hongbao deploy activate`",
        )
    }
}

/// Changes the active event. `NotFound` if none is active, `Conflict` if it changed meanwhile, `Refused` if
/// another event is active or the step is not possible. See also [`Connected::command`].
pub fn change(connected: &Connected, request: EventRequest) -> BoxFuture<'_, Result<EventOutcome>> {
    Box::pin(async move {
        let request = EventRequest { operation: operation_name()?, ..request };
        let cure = "check `hongbao rules history` before you repeat it";
        connected.command(|_| false, "/v1/event", (&request, request.dry_run), cure).await
    })
}

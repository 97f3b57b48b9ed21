//! Voids the tickets of a restored event whose refund the log has. Its sponsors have that money back.
//!
//! Invariant: a build that was refunded catches up only after its event has stopped taking opens.

use ticket::id::BuildId;
use world::mutant::{Mutant, armed};

use crate::api::{EventRequest, Step};
use crate::connection::Connected;
use crate::error::Result;
use crate::event;

/// Closes the event without a grace period. `Refused` until a second treasurer has approved that.
pub(super) async fn keep_closed(connected: &Connected, build: BuildId, reason: &str) -> Result<()> {
    let (event, now) = event::of_build(connected, build).await?;
    let Some(event) = event.filter(|event| event.accepts_opens(now) && !armed(Mutant::RefundedEventReopens))
    else {
        return Ok(());
    };
    let reason = if reason.is_empty() { "the event was refunded before the restore" } else { reason };
    let request = EventRequest::new(&event, Step::Close { grace_ms: Some(0) });
    event::change(connected, EventRequest { build: Some(build), reason: reason.to_owned(), ..request })
        .await?;
    Ok(())
}

//! The answers of `GET /v1/events`: every event that began in a cluster, with its state, times and money.
//!
//! Invariant: funded = credited + pending + refunded + unopened, for an event and for each of its sponsors.

use serde::{Deserialize, Serialize};
use ticket::amendment::{AmendmentId, Changes};
use ticket::control::SlotWindow;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;

/// The stage of an event's life. After `Ended`, it follows from the books and not from the event's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    Open,
    Paused,
    Closed,
    /// Its refund has begun, and has to be repeated.
    Ended,
    Refunded,
    Deleting,
    Deleted,
}

impl Stage {
    pub fn name(self) -> &'static str {
        ["open", "paused", "closed", "ended", "refunded", "deleting", "deleted"][self as usize]
    }
}

/// The sponsors' money, by its state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Funds {
    pub funded_fen: Fen,
    pub credited_fen: Fen,
    /// Money in packets that are opened and not credited yet.
    pub pending_fen: Fen,
    pub refunded_fen: Fen,
    pub unopened_fen: Fen,
}

/// Paid and lapsed money. Both are parts of [`Funds::credited_fen`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paid {
    pub paid_fen: Fen,
    pub lapsed_fen: Fen,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventSummary {
    /// `None` if neither a record nor this node's manifest names the event. The same holds for its scheme and
    /// times.
    pub event: Option<String>,
    /// Name for people, if the event has a record.
    #[serde(default)]
    pub name: Option<String>,
    pub build: BuildId,
    pub scheme: Option<String>,
    /// IANA name; empty for UTC.
    pub timezone: String,
    pub active: bool,
    pub state: Stage,
    /// Start of the first slot, and end of the last one.
    pub start_ms: Option<UnixMs>,
    pub end_ms: Option<UnixMs>,
    /// True if the times are the script's, because an earlier release replaced the event and kept no record.
    pub times_are_planned: bool,
    /// Last moment for opens; `None` unless the event is closed.
    pub opens_until_ms: Option<UnixMs>,
    #[serde(flatten)]
    pub funds: Funds,
    #[serde(flatten)]
    pub paid: Paid,
    /// Number of amendments in force.
    pub amendment_count: usize,
}

impl EventSummary {
    /// Returns true if it has ended without handing anything out.
    pub fn was_cancelled(&self) -> bool {
        let is_refunded = matches!(self.state, Stage::Refunded | Stage::Deleting | Stage::Deleted);
        is_refunded && self.funds.credited_fen.is_zero()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventList {
    /// The newest first.
    pub events: Vec<EventSummary>,
    pub now_ms: UnixMs,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventDetails {
    #[serde(flatten)]
    pub summary: EventSummary,
    pub slots: Vec<SlotWindow>,
    /// Empty if the node has no manifest of the build.
    pub sponsors: Vec<SponsorFunds>,
    /// Those in force, oldest first.
    pub amendments: Vec<AmendmentSummary>,
    /// Id of the archive that holds a deleted event.
    pub archive: Option<Digest>,
    pub now_ms: UnixMs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SponsorFunds {
    pub sponsor_id: u32,
    pub sponsor: String,
    #[serde(flatten)]
    pub funds: Funds,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AmendmentSummary {
    pub id: AmendmentId,
    /// Time at which it came into force.
    pub at_ms: UnixMs,
    /// `None` if the node has no manifest of the build.
    pub changes: Option<Changes>,
}

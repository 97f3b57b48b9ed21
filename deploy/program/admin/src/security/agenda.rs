//! Agendas: several steps of one build that a second treasurer approves at once.
//!
//! The requester then runs the steps as single commands, and the node finds the agenda that covers each. A step
//! beyond the agenda needs its own approval. The treasury can take the step `Follow` of any agenda, and no other.
//!
//! Not here: what an agenda covers (`authority/agendas.rs` in crate `node`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use ticket::amendment::{AmendmentId, Edition};
use ticket::control::SlotWindow;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use world::UnixMs;

use crate::api::Accept;
use crate::connection::Connected;
use crate::error::Result;
use crate::retry::rereading;
use crate::security::details::Worded;

/// The bounds of an agenda's releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PayLimits {
    /// Total for the build, including earlier releases.
    pub ceiling: Fen,
    /// The deadline that the first release must set.
    pub deadline_ms: Option<UnixMs>,
    /// Without one, the least number of days from the first release to the deadline.
    pub days: u32,
}

impl PayLimits {
    /// Returns the limits that a release has by default; `None` if the cluster pays nobody.
    pub fn of(connected: &Connected, manifest: &Manifest) -> Option<PayLimits> {
        let days = connected.cluster.payout.as_ref()?.deadline_days();
        Some(PayLimits { ceiling: manifest.amount_fen, deadline_ms: None, days })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AgendaStep {
    Activate {
        accept: BTreeSet<Accept>,
    },
    /// Switches to the amendment that the request names.
    Amend,
    Close {
        grace_ms: Option<u64>,
    },
    /// Credits and releases packets as they are opened, until the last ticket has expired.
    Follow(PayLimits),
    /// Credits and releases packets by a report, once the event is closed.
    Release(PayLimits),
    /// Credits packets by a report, once the event is closed.
    Credit,
    /// Ends the event, so that the remainder can be refunded.
    Refund,
}

impl AgendaStep {
    /// Returns true for a step that users notice at once. Only an agenda's first step can be one.
    pub fn is_switch(&self) -> bool {
        matches!(self, AgendaStep::Activate { .. } | AgendaStep::Amend | AgendaStep::Close { .. })
    }
}

/// Body of `POST /v1/agendas`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AgendaRequest {
    pub build: BuildId,
    pub amendment: Option<AmendmentId>,
    /// Digest of that edition's manifest.
    pub manifest: Digest,
    pub steps: Vec<AgendaStep>,
    /// Name of an event that the cluster does not know yet.
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub reason: String,
    /// The least time between a packet's open and its release. With 0, the build's delay stays as it is.
    #[serde(default)]
    pub delay_ms: u64,
    /// The delay that a finish sets in place of a longer one. It can be 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shorter_delay_ms: Option<u64>,
    /// The times at which the slots are to run, unless they are the plan's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<Vec<SlotWindow>>,
    /// Warnings about the files from which the plan was built.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Worded>,
    #[serde(default)]
    pub dry_run: bool,
}

impl AgendaRequest {
    pub fn edition(&self) -> Edition {
        Edition { build: self.build, amendment: self.amendment }
    }

    /// Returns the delay that the request sets. Only a step that pays shows one to the approver.
    pub fn new_delay_ms(&self) -> Option<u64> {
        self.steps.iter().find_map(|step| match step {
            AgendaStep::Follow(_) if self.delay_ms > 0 => Some(self.delay_ms),
            AgendaStep::Follow(_) | AgendaStep::Release(_) => self.shorter_delay_ms,
            _ => None,
        })
    }

    /// Returns true if the steps may go ahead.
    pub async fn send(&self, connected: &Connected) -> Result<bool> {
        let hint = "repeat the command, which is safe";
        rereading(|| connected.command(|_| false, "/v1/agendas", (self, self.dry_run), hint)).await
    }
}

/// An agenda as its approval stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agenda {
    pub build: BuildId,
    pub manifest: Digest,
    /// Name in the requester's certificate, which gets the grants.
    pub certified: String,
    pub steps: Vec<AgendaStep>,
    /// The sentence that its activation, amendment or close must have.
    pub switch: Option<String>,
    /// Version of the event at which that step was begun.
    pub switched_at: Option<i64>,
    /// Digests of the sentences of the other steps that were taken. Their grants end with the agenda.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taken: Vec<Digest>,
    /// The back end and its identity, as the approver read them.
    pub account: Option<String>,
    /// End of the other steps.
    pub until_ms: UnixMs,
    /// True if a node has filed it in place of a revoked treasurer's. Its approval alone puts it in use.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_refiled: bool,
}

impl Agenda {
    /// Returns the limits within which it lets the treasury follow.
    pub fn follow_limits(&self) -> Option<PayLimits> {
        self.steps.iter().find_map(|step| match step {
            AgendaStep::Follow(limits) => Some(*limits),
            _ => None,
        })
    }

    /// Returns the part that lets a follower run; `None` if there is none.
    pub fn only_follow(mut self) -> Option<Agenda> {
        self.steps.retain(|step| matches!(step, AgendaStep::Follow(_)));
        if self.steps.is_empty() {
            return None;
        }
        Some(Agenda { switch: None, switched_at: None, ..self })
    }
}

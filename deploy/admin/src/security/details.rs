//! A request for approval as figures, which a page can put into any language.
//!
//! Invariant: a node makes them. A figure that it only copies from the request says so.

use serde::{Deserialize, Serialize};
use ticket::amendment::Changes;
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;

use crate::text::name_suffix;

/// The figures of one request. The node reads event, sponsors and changes from the signed manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<EventName>,
    /// The largest first.
    pub sponsors: Vec<SponsorSum>,
    /// Number of sponsors that are left out.
    pub more_sponsors: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<Changes>,
    /// Number of changes that are left out.
    pub more_changes: usize,
    /// The changes that take something from users.
    pub reductions: Vec<Worded>,
    pub steps: Vec<StepDetails>,
}

/// A sentence in English and in Chinese.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worded {
    pub en: String,
    pub zh: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventName {
    pub id: String,
    /// Before the activation of a build without a campaign, this is the requester's word.
    pub name: String,
    pub build: BuildId,
    pub timezone: String,
}

impl EventName {
    /// Puts the name after the first id of this event, or else of its build.
    pub(super) fn insert_into(&self, sentence: &str) -> String {
        let name = name_suffix(&self.id, &self.name);
        let ends = [format!("event {}", self.id), self.build.to_string()]
            .map(|id| Some(sentence.find(&id)? + id.len()));
        let mut named = sentence.to_owned();
        if let Some(end) = ends.into_iter().flatten().next() {
            named.insert_str(end, &name);
        }
        named
    }
}

/// The packets and money that one sponsor has funded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SponsorSum {
    pub name: String,
    pub packets: u64,
    pub fen: Fen,
    /// The accounts that get its refunds.
    #[serde(default)]
    pub accounts: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepDetails {
    pub kind: StepKind,
    pub figures: Vec<Figure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    Activate,
    Amend,
    UndoAmendment,
    Reinstate,
    Close,
    Reopen,
    Refund,
    Credit,
    Release,
    Follow,
    Export,
    Import,
    Lapse,
    CloseOrders,
    ReviseTerms,
    CatchUp,
    ResumePayouts,
    Purge,
    Delete,
    ActivateKeys,
    AddLogin,
    AddTreasurer,
    /// Only the request's sentence describes it. A later version's kinds are read as this.
    #[serde(other)]
    Other,
}

impl StepKind {
    /// Returns a step of this kind with these figures.
    pub fn with(self, figures: impl IntoIterator<Item = Figure>) -> StepDetails {
        StepDetails { kind: self, figures: figures.into_iter().collect() }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FigureName {
    Budget,
    BudgetBefore,
    Scheme,
    /// The first slot's start in the plan. No approval binds the slots' times.
    Starts,
    /// The last slot's end in the plan.
    Ends,
    /// The tax that the organiser bears if the whole budget is paid out.
    Tax,
    /// A check that the activation skips.
    Accepted,
    /// The event that can no longer reopen.
    EndsEvent,
    AmendmentReason,
    Grace,
    Opened,
    Unopened,
    Ceiling,
    Backend,
    Deadline,
    /// The least time from the first release to the deadline.
    PayoutTime,
    /// The time for reviews between an open and its release.
    Delay,
    Until,
    /// The most that is paid for packets which killed nodes could not journal.
    Explained,
    /// A finding that the requester accepts.
    Finding,
    Pending,
    Orders,
    /// Orders of earlier exports, which a bank may pay again.
    Repeated,
    Paid,
    Refused,
    Returned,
    PaidAfterAll,
    Letters,
    Person,
    ValidFor,
    CheckCode,
    InvitedBy,
    Login,
    /// A figure of a later version.
    #[default]
    #[serde(other)]
    Other,
}

impl FigureName {
    /// Begins a figure that the node has read itself, or enforces.
    pub fn checked(self) -> Figure {
        Figure { name: self, source: FigureSource::Cluster, ..Figure::default() }
    }

    /// Begins a figure that rests on the requester's word.
    pub fn claimed(self) -> Figure {
        Figure { name: self, source: FigureSource::Requester, ..Figure::default() }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FigureSource {
    Cluster,
    #[default]
    Requester,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figure {
    pub name: FigureName,
    pub source: FigureSource,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fen: Option<Fen>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<UnixMs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub span_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

impl Figure {
    #[must_use]
    pub fn fen(self, fen: Fen) -> Figure {
        Figure { fen: Some(fen), ..self }
    }

    #[must_use]
    pub fn count(self, count: u64) -> Figure {
        Figure { count: Some(count), ..self }
    }

    #[must_use]
    pub fn at(self, at_ms: UnixMs) -> Figure {
        Figure { at_ms: Some(at_ms), ..self }
    }

    #[must_use]
    pub fn span(self, span_ms: u64) -> Figure {
        Figure { span_ms: Some(span_ms), ..self }
    }

    #[must_use]
    pub fn text(self, text: impl Into<String>) -> Figure {
        Figure { text: Some(text.into()), ..self }
    }
}

//! A request for approval as figures, which a page can put into any language.
//!
//! Invariant: a node makes them. A figure that it only copies from the request says so.

mod binding;
mod text;

use serde::{Deserialize, Serialize};
use ticket::amendment::Changes;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;

pub use self::binding::Binding;
use crate::text::name_suffix;

/// The figures have a number of their own, because nodes of every version have to read the request around them.
pub const DETAILS_FORMAT: u32 = 2;

/// The figures of one request. The node reads event, sponsors and changes from the signed manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// [`DETAILS_FORMAT`]. Version 0.3.0 wrote none, and had no plan, warnings or bound times.
    pub format: u32,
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
    /// The plan that the request puts in force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<Box<PlanDetails>>,
    /// The values of batches that an amendment changes. `changes` has the same as whole descriptions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub batch_changes: Vec<BatchChange>,
    /// The node's warnings about the plan, and about what an amendment changes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Worded>,
    /// The requester's warnings about the files from which the plan was built. No node sees those files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub input_warnings: Vec<Worded>,
    /// Digest of the manifest that was in force at the time of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<Digest>,
    /// True if the request is obsolete because the event has changed since it was made.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_overtaken: bool,
}

impl Details {
    pub fn new(steps: Vec<StepDetails>) -> Details {
        Details { format: DETAILS_FORMAT, steps, ..Details::default() }
    }
}

/// The tables of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanDetails {
    /// Digest of its manifest.
    pub manifest: Digest,
    /// The largest first.
    pub ranges: Vec<AmountRange>,
    /// Number of ranges that are left out.
    pub more_ranges: usize,
    /// The earliest first.
    pub slots: Vec<SlotDetails>,
    /// Number of slots that are left out.
    pub more_slots: usize,
    /// Digest of all slots' times, counted from the first start.
    pub timetable: Digest,
}

/// All planned packets whose amounts have the same bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AmountRange {
    pub min_fen: Fen,
    pub max_fen: Fen,
    pub packets: u64,
    pub fen: Fen,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotDetails {
    pub id: String,
    pub start_ms: UnixMs,
    pub end_ms: UnixMs,
    pub packets: u64,
    pub fen: Fen,
}

/// One value of a batch that an amendment changes. It is empty where the batch does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchChange {
    pub batch: String,
    pub sponsor: String,
    pub field: BatchField,
    pub before: String,
    pub after: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchField {
    Account,
    Max,
    Min,
    Split,
    Sponsor,
    FundedOn,
    Kind,
    Page,
    /// A field of a later version.
    #[serde(other)]
    Other,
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

/// The packets and money that a plan expects of one sponsor. No node knows whether that money has arrived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SponsorSum {
    pub name: String,
    pub packets: u64,
    pub fen: Fen,
    /// The accounts that get its refunds.
    #[serde(default)]
    pub accounts: Vec<String>,
    /// The address to which its packets send users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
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
    ReplaceRecoveryKey,
    StartEarly,
    ShortenDelay,
    Reroute,
    BookPaidByHand,
    BookTransfer,
    TakeDepositBack,
    ReverseTransfer,
    ConfirmBalance,
    CheckRestore,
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
    /// The earliest time at which a slot can run.
    Starts,
    /// The last slot's end. Operators can move it.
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
    /// The least time for reviews between an open and its release.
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
    LargestPacket,
    /// The most that one user can win.
    LargestWin,
    /// Packets that one user may open in the event. Without a count, any number.
    LimitPerUser,
    LimitPerSponsor,
    LimitPerSlot,
    LimitPerDay,
    /// Packets that a user may open whose login token has no allowance.
    DefaultAllowance,
    Slot,
    /// The slots that a close would cut short.
    CutSlots,
    /// The time at which the last ticket expires, if that is before the end of the grace period.
    LastOpen,
    /// The digest of an imported file.
    File,
    /// The largest of the orders that replace others.
    OrderMax,
    PausedBy,
    PausedAt,
    PauseReason,
    /// The amendments of a plan that a restore has lost.
    Amendments,
    /// The total of a payout log, with the time of its last packet.
    Logged,
    LastExport,
    /// The total of a back end's statement.
    Stated,
    Credited,
    Refunded,
    /// Money that was credited, and never released for payment.
    Unreleased,
    Archive,
    Keys,
    /// The packets that revoked keys protect, at most.
    Covered,
    Issuer,
    Audiences,
    UserClaim,
    UserPrefix,
    AllowanceClaim,
    /// A login service's keys: their address, or their digest.
    LoginKeys,
    /// The way in which the winners are paid: a back end, or by hand.
    Way,
    Sponsor,
    /// The sum of an entry for the cash book.
    Amount,
    Reference,
    /// A listed deposit that the plan books. One without a text sums up those that are left out.
    Deposit,
    /// The sponsors' totals that count as deposits, because the budget lists none.
    AssumedDeposits,
    /// The money that the plan takes from balances of earlier events.
    FromBalances,
    /// The end of the statements with which a restored build was compared.
    StatedUntil,
    /// The refunds that those statements show as sent to sponsors.
    Transferred,
    /// The lists that those statements show as paid by hand.
    PaidByHand,
    /// A figure of a later version.
    #[default]
    #[serde(other)]
    Other,
}

impl FigureName {
    /// Begins a figure that the node has read itself, or enforces.
    pub fn checked(self) -> Figure {
        Figure { source: FigureSource::Cluster, ..self.claimed() }
    }

    /// Begins a figure that rests on the requester's word.
    pub fn claimed(self) -> Figure {
        let may_change = self.binding() == Binding::Reading;
        Figure { name: self, source: FigureSource::Requester, may_change, ..Figure::default() }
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
    /// True if the figure describes the time of the request, and is no limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_change: bool,
    /// The value that the request replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Box<Figure>>,
}

impl Figure {
    /// Notes the value that this one replaces, if they differ.
    #[must_use]
    pub fn replacing(self, before: Option<Figure>) -> Figure {
        Figure { before: before.filter(|before| *before != self).map(Box::new), ..self }
    }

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

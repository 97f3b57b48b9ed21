//! What reconcile found. JSON, money in whole fen, signed with the finance key.
//!
//! Invariant: `mismatches` counts every finding, also those beyond `FINDINGS_MAX`, which bounds
//! how many are listed; the totals are the sums of the batch lines.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use ticket::id::{BatchId, BuildId, PacketId, UserId};
use ticket::sign::{BadSignature, Signature, SigningKey, VerifyingKey};
use world::UnixMs;

use super::plan::{Difference, Tally};

pub(super) const FORMAT: u32 = 1;
const DOMAIN: &str = "hongbao/report";
pub(crate) const FINDINGS_MAX: usize = 1000;
pub(crate) const REJECTIONS_MAX: usize = 1000;

/// Values of `rule` in a finding about a batch. They appear in signed reports and must not change.
pub(super) mod rule {
    pub const FILES_HOLD_BUDGET: &str = "files hold the budget";
    pub const SPENT_WITHIN_PLAN: &str = "credited + pending + refunded is at most the plan";
    pub const DEPOSIT_IS_BUDGET: &str = "the deposit is the budget";
    pub const ESCROW_IS_UNOPENED: &str = "escrow is what nobody opened";
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct BatchLine {
    pub batch: BatchId,
    pub sponsor: String,
    pub budget_fen: u64,
    pub plan: Tally,
    pub credited: Tally,
    pub pending: Tally,
    /// Rows that earned nothing; their money is in unissued, or refunded.
    pub rejected: Tally,
    pub refunded_fen: u64,
    /// Money of packets that were not opened: plan - credited - pending - refunded.
    pub unissued_fen: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    pub budget_fen: u64,
    pub credited_fen: u64,
    pub pending_fen: u64,
    pub refunded_fen: u64,
    pub unissued_fen: u64,
    pub packets: u64,
    pub credited: u64,
    pub pending: u64,
    pub mismatches: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Finding {
    /// A row that the plan does not have like this.
    Row {
        packet: PacketId,
        user: UserId,
        fen: u64,
        state: &'static str,
        difference: Difference,
    },
    Unreadable {
        what: String,
    },
    /// A ticket file that is not what the manifest says, or holds a record that does not open.
    File {
        file: u32,
        reason: String,
    },
    /// Two figures of a batch that must be equal.
    Batch {
        batch: BatchId,
        rule: &'static str,
        expected_fen: i64,
        found_fen: i64,
    },
    /// A user holds more packets than were ever allowed in the `event`, of a `sponsor`, in a `slot` or on a
    /// `day`: openings came into the queue past the opener.
    OverLimit {
        user: UserId,
        of: &'static str,
        most: u32,
    },
    /// A packet that journals give to two users: a node issued what it did not own, or claims were deleted.
    Issued {
        packet: PacketId,
        users: [UserId; 2],
    },
    /// A partition of the queue whose openings left fewer rows and pieces of evidence than they must have, or more
    /// than they can have: somebody took openings out of it, or wrote past it.
    Queue {
        partition: u32,
        least: u64,
        most: u64,
        settled: u64,
    },
    /// An opening under the tag of a build that was never funded here.
    Foreign {
        packet: PacketId,
        user: UserId,
    },
    /// An acknowledged open that was a dead letter, and given up.
    Purged {
        packet: PacketId,
        user: UserId,
        fen: u64,
    },
    /// More openings were turned down as forged, altered or another's, or could not be read, than ever happens by
    /// itself.
    Rejected {
        count: u64,
    },
}

impl Finding {
    /// The kinds as JSON names them.
    pub const KINDS: [&str; 10] = [
        "row",
        "unreadable",
        "file",
        "batch",
        "over_limit",
        "issued",
        "queue",
        "foreign",
        "purged",
        "rejected",
    ];

    pub fn kind(&self) -> &'static str {
        match self {
            Finding::Row { .. } => "row",
            Finding::Unreadable { .. } => "unreadable",
            Finding::File { .. } => "file",
            Finding::Batch { .. } => "batch",
            Finding::OverLimit { .. } => "over_limit",
            Finding::Issued { .. } => "issued",
            Finding::Queue { .. } => "queue",
            Finding::Foreign { .. } => "foreign",
            Finding::Purged { .. } => "purged",
            Finding::Rejected { .. } => "rejected",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Accepted {
    /// Kinds of findings, and `incomplete` for a report that is none of a moment at rest.
    pub kinds: Vec<String>,
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RejectionLine {
    pub packet: PacketId,
    pub user: UserId,
    pub fen: u64,
    pub reason: &'static str,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Outstanding {
    pub ready: u64,
    pub in_flight: u64,
    pub delayed: u64,
    /// Failed too often; to be redriven or purged.
    pub dead: u64,
}

impl Outstanding {
    pub fn drained(&self) -> bool {
        *self == Outstanding::default()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Every row was compared with every source, and all agree.
    Clean,
    /// Nothing differs, but openings were under way, or journals lack something.
    #[default]
    Incomplete,
    Mismatched,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    pub format: u32,
    pub verdict: Verdict,
    pub event: String,
    pub build: BuildId,
    pub scheme: String,
    pub at_ms: UnixMs,
    /// True if nothing moved: the queue was drained before and after, and accepted nothing between,
    /// or the build had been refunded and another is active. If not, cross-checks of sums were skipped, because they would
    /// compare different moments.
    pub complete: bool,
    pub outstanding: Outstanding,
    pub totals: Totals,
    pub batches: Vec<BatchLine>,
    /// Openings turned down, by reason: rows and rejections together.
    pub rejections: BTreeMap<&'static str, Tally>,
    pub rejection_list: Vec<RejectionLine>,
    pub unread_messages: u64,
    /// Packets whose issue is in no journal: its process was killed within a second after it, or a thief has its key.
    pub unjournalled: Tally,
    /// Pending packets that plan and journals do not confirm. Of such, crediting decides about these only: they were told.
    #[serde(skip)]
    pub unconfirmed: BTreeSet<PacketId>,
    /// Packets that a process had claimed and that nobody got: lost with it, or still to be issued if it runs.
    pub skipped: Tally,
    /// Processes whose journals are not all there: whom their packets belong to was not compared.
    pub missing_journals: Vec<String>,
    /// Findings by kind, also those that are not listed.
    pub mismatches: BTreeMap<&'static str, u64>,
    pub findings: Vec<Finding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted: Option<Accepted>,
}

impl Report {
    pub(crate) fn judge(&self) -> Verdict {
        let has_all = self.complete && self.missing_journals.is_empty() && self.unjournalled.count == 0;
        match self.totals.mismatches {
            0 if has_all => Verdict::Clean,
            0 => Verdict::Incomplete,
            _ => Verdict::Mismatched,
        }
    }
}

/// Returns the bytes of a report's file, and their signature. The report may have gained fields, such as users' ids.
pub fn sign(report: &impl Serialize, key: &SigningKey) -> (Vec<u8>, Signature) {
    let mut bytes = serde_json::to_vec_pretty(report).expect("a report is always valid JSON");
    bytes.push(b'\n');
    let signature = key.sign(DOMAIN, &bytes);
    (bytes, signature)
}

/// Checks that the bytes of a report are those that the owner of `key` signed.
pub fn verify(bytes: &[u8], signature: &Signature, key: &VerifyingKey) -> Result<(), BadSignature> {
    key.verify(DOMAIN, bytes, signature)
}

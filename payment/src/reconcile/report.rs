//! The report of reconcile. It is JSON with amounts in fen, signed with the finance key.
//!
//! Invariant: `mismatches` counts every finding, although at most `FINDINGS_MAX` are listed. The totals are
//! the sums of the batch lines.

mod explained;
mod kind;
mod payouts;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use ticket::control::is_zero;
use ticket::id::{BatchId, BuildId, PacketId, UserId};
use ticket::money::Tally;
use ticket::sign::{BadSignature, Signature, SigningKey, VerifyingKey};
use world::UnixMs;

pub use self::explained::{Explained, ExplainedPacket};
pub use self::kind::FindingKind;
pub use self::payouts::{Discrepancy, PayoutFigures, PayoutFinding, RowFault, StatementFile};
use super::plan::Difference;
use crate::amended::AmendmentSummary;

pub const FORMAT: u32 = 1;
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_code: Option<String>,
    pub sponsor: String,
    pub budget_fen: u64,
    pub plan: Tally,
    /// Money that amendments have taken out of the plan. It counts as unissued until the refund.
    #[serde(skip_serializing_if = "is_zero")]
    pub withdrawn_fen: u64,
    pub credited: Tally,
    pub pending: Tally,
    /// Rejected rows. Their money counts as unissued or refunded.
    pub rejected: Tally,
    pub refunded_fen: u64,
    /// Money of packets that were not opened: plan + withdrawn - credited - pending - refunded.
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
    /// A row that differs from the plan or the journals.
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
    /// A ticket file that differs from the manifest, or holds a record that cannot be decrypted.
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
    /// A packet beyond a user's limit for the `event`, a `sponsor`, a `slot` or a `day`. Its opening entered
    /// the queue without passing an opener.
    OverLimit {
        user: UserId,
        of: &'static str,
        most: u32,
        /// Number of the user's packets that count against this limit. Reports do not store it.
        #[serde(skip)]
        opened: u32,
    },
    /// A packet that journals give to two users: a node issued what it did not own, or claims were deleted.
    Issued {
        packet: PacketId,
        users: [UserId; 2],
    },
    /// A queue partition with fewer or more rows and pieces of evidence than its counts allow. Somebody
    /// removed openings from it, or bypassed it.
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
    /// An acknowledged open that became a dead letter and was purged.
    Purged {
        packet: PacketId,
        user: UserId,
        fen: u64,
    },
    /// More openings were forged, altered, stolen or unreadable than accidents explain.
    Rejected {
        count: u64,
    },
    /// A difference between rows, purses and a back end's statement. It names its own kind.
    #[serde(untagged)]
    Payout(Box<PayoutFinding>),
}

impl Finding {
    pub fn kind(&self) -> FindingKind {
        match self {
            Finding::Row { .. } => FindingKind::Row,
            Finding::Unreadable { .. } => FindingKind::Unreadable,
            Finding::File { .. } => FindingKind::File,
            Finding::Batch { .. } => FindingKind::Batch,
            Finding::OverLimit { .. } => FindingKind::OverLimit,
            Finding::Issued { .. } => FindingKind::Issued,
            Finding::Queue { .. } => FindingKind::Queue,
            Finding::Foreign { .. } => FindingKind::Foreign,
            Finding::Purged { .. } => FindingKind::Purged,
            Finding::Rejected { .. } => FindingKind::Rejected,
            Finding::Payout(finding) => finding.what.kind(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Accepted {
    /// The accepted kinds of findings. `incomplete` accepts a report that was not made at rest.
    pub kinds: Vec<FindingKind>,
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
    /// Every row was compared with every source, and all agree. Only explained packets are in no journal.
    Clean,
    /// Nothing differs, but openings were in progress or journals have gaps.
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
    /// True if nothing changed during the report: the queue was drained before and after and accepted nothing
    /// in between, or the build is refunded and another is active. Otherwise sums are not cross-checked,
    /// because they were read at different moments.
    pub complete: bool,
    pub outstanding: Outstanding,
    pub totals: Totals,
    pub batches: Vec<BatchLine>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub amendments: Vec<AmendmentSummary>,
    /// Rejected openings by reason, whether or not they have a row.
    pub rejections: BTreeMap<&'static str, Tally>,
    pub rejection_list: Vec<RejectionLine>,
    pub unread_messages: u64,
    /// Packets that are in no journal. Either their process was killed within a second of issuing them, or a
    /// thief has its key.
    pub unjournalled: Tally,
    /// Those of them that fit the last seconds of a killed process. They are no finding.
    #[serde(skip_serializing_if = "Explained::is_empty")]
    pub explained: Explained,
    /// Pending packets that plan and journals do not confirm, and credited packets that are in no journal.
    /// Crediting and releasing decide such a packet only if it is listed here, so that treasurers have seen it.
    #[serde(skip)]
    pub unconfirmed: BTreeSet<PacketId>,
    /// Packets that a process claimed and has not issued. They are lost if it has stopped, and may still be
    /// issued if it runs.
    pub skipped: Tally,
    /// Processes with incomplete journals. The owners of their packets were not verified.
    pub missing_journals: Vec<String>,
    /// Findings by kind, also those that are not listed.
    pub mismatches: BTreeMap<FindingKind, u64>,
    pub findings: Vec<Finding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted: Option<Accepted>,
    /// The comparison with a back end's statement, if one was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payouts: Option<PayoutFigures>,
}

impl Report {
    /// Counts a finding, and lists it if there is room.
    pub(crate) fn add(&mut self, finding: Finding) {
        self.totals.mismatches += 1;
        *self.mismatches.entry(finding.kind()).or_default() += 1;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        }
    }

    /// Returns the packets in no journal that no killed process explains.
    pub fn unexplained(&self) -> Tally {
        Tally {
            count: self.unjournalled.count.saturating_sub(self.explained.total.count),
            fen: self.unjournalled.fen.checked_sub(self.explained.total.fen).unwrap_or_default(),
        }
    }

    pub(crate) fn judge(&self) -> Verdict {
        let has_all = self.complete && self.missing_journals.is_empty() && self.unexplained().count == 0;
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

//! The reasons on which programs act, so that none has to read a message.
//!
//! Invariant: the names of variants and fields are released. docs/reference/errors.md lists them, and a test
//! compares the two.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use ticket::amendment::AmendmentId;
use ticket::id::BuildId;
use ticket::money::Fen;
use world::subject::PersonRole;
use world::{UnixMs, ZoneId};

/// The key under which serde puts a variant's name.
const TAG: &str = "reason";

/// Why a command failed, where its [kind](super::ErrorKind) does not say enough.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum Reason {
    /// A second treasurer has to approve the request with this id.
    AwaitsApproval {
        request: String,
    },
    RequestDeclined {
        by: String,
    },
    RequestExpired,
    /// The approval has to be signed with a passkey, in the office at this address.
    NeedsPasskey {
        office: String,
    },
    /// The caller's role is below this one.
    LacksRole {
        needed: PersonRole,
    },
    /// The command has no terminal on which to ask, and lacks `--yes`.
    NeedsConfirmation,
    /// Another command changed the same record at the same time. Repeating is safe.
    Contended,
    NoQuorum,
    /// The node runs another version, which lacks this call.
    NoEndpoint,
    /// A node runs a release before the previous one.
    OlderNode,
    /// The cluster's level is above that of this program.
    OlderProgram,
    /// The caller's `cluster.toml` lacks a node that the command needs.
    OlderClusterFile,

    ZoneServing {
        zone: ZoneId,
    },
    ZoneNotServing {
        zone: ZoneId,
    },
    AnotherZoneFailedOver {
        zone: ZoneId,
    },
    TooFewZones {
        serving: usize,
    },

    /// The nodes lack the files or keys of a build.
    NotPushed {
        build: BuildId,
        amendment: Option<AmendmentId>,
    },
    /// The directory holds another edition than the one in force, which has this amendment.
    NotInForce {
        build: BuildId,
        amendment: Option<AmendmentId>,
    },
    /// Some ticket files would be in fewer than two zones.
    TooFewCopies,
    NeverActivated {
        build: BuildId,
    },
    /// The build was pushed to another cluster.
    BoundElsewhere {
        build: BuildId,
    },
    /// The build has run, or may have run, and a build runs only once.
    BudgetSpent {
        build: BuildId,
    },
    /// The budget has a sample row of the template, and the cluster pays real money.
    SampleRows,
    NoActiveEvent,
    /// This build's event has to be closed first.
    EventRunning {
        build: BuildId,
    },
    EventIdUsed {
        event: String,
        build: BuildId,
    },
    EventNotOpen {
        build: BuildId,
    },
    EventNotEnded {
        build: BuildId,
    },
    EventDeleted {
        build: BuildId,
    },
    GracePeriod {
        build: BuildId,
        until_ms: Option<UnixMs>,
    },
    /// The last winners can still be reviewed before their release.
    ReviewPeriod {
        build: BuildId,
        until_ms: UnixMs,
    },

    /// Reconcile found mismatches that were not accepted. These are their counts by kind.
    Mismatches {
        findings: BTreeMap<String, u64>,
    },
    OpensQueued,
    DeadLetters {
        count: u64,
    },
    MissingJournals {
        journals: Vec<String>,
    },
    Unjournalled {
        count: u64,
        fen: Fen,
    },

    PayoutsNotBegun {
        build: BuildId,
    },
    PayoutsPaused,
    /// Winners can still be paid.
    BeforeDeadline {
        until_ms: UnixMs,
    },
    /// The command cannot change the payouts' deadline.
    DeadlineFixed {
        build: BuildId,
    },
    /// The export would repeat these orders of earlier files.
    OrdersOpen {
        count: u64,
        fen: Fen,
    },
    /// Some of the file's orders have a result, are on hold, or are in a later file.
    BankFileOutdated {
        number: u32,
    },
    /// `cluster.toml` names another wallet or merchant than the payout terms.
    AccountChanged {
        build: BuildId,
    },
    WinnersUnpaid {
        build: BuildId,
        fen: Fen,
    },
    CreditsUnreleased {
        build: BuildId,
        fen: Fen,
    },
    /// Deleting the event would take today's payments out of its winners' daily limit.
    PaidToday {
        build: BuildId,
        until_ms: UnixMs,
    },
    ArchiveOutdated {
        build: BuildId,
    },
    /// The event has another way of paying than the command needs.
    OtherWay {
        build: BuildId,
    },
    /// An earlier version ended the event without payouts, so finance may have paid its winners.
    WayUnknown {
        build: BuildId,
    },
    /// The reference is booked with this other sum.
    ReferenceUsed {
        fen: Fen,
    },
    /// Only this sum is due to the sponsor.
    ExceedsDue {
        fen: Fen,
    },
    /// A sponsor's deposits and balances lack this much.
    Uncovered {
        fen: Fen,
    },
    /// This sum has two readings, because a budget has listed no deposits.
    DepositsNeeded {
        fen: Fen,
    },
    /// This sum is still due to the event's sponsors.
    RefundsDue {
        build: BuildId,
        fen: Fen,
    },
    /// A payment of the event can still come back.
    ReturnsPossible {
        build: BuildId,
        until_ms: UnixMs,
    },

    /// The build was restored from a snapshot, and has not caught up.
    Behind {
        build: BuildId,
    },
    /// The build was restored, and nobody has compared it with a statement of this time.
    Unchecked {
        build: BuildId,
        since_ms: UnixMs,
        until_ms: UnixMs,
    },
    /// A statement has payments that the books lack.
    PaymentsUnbooked {
        count: u64,
        fen: Fen,
    },
    /// The build may have been amended after the snapshot.
    PlanInDoubt {
        build: BuildId,
    },
    /// Catching up lacks records. It needs them, or `--accept-loss`.
    RecordsLost,
    /// The back end does not say what it has paid.
    BackEndSilent,
}

impl Reason {
    /// Returns the name and the fields, as JSON shows them.
    pub fn to_parts(&self) -> (String, Map<String, Value>) {
        let Ok(Value::Object(mut fields)) = serde_json::to_value(self) else {
            unreachable!("a tagged variant is an object, and its maps have text keys")
        };
        let name = fields.remove(TAG).and_then(|name| name.as_str().map(str::to_owned));
        (name.expect("a tagged variant has its tag"), fields)
    }

    /// Reads a name and its fields. Returns `None` for a kind's code, and for a reason of a later version.
    pub fn from_parts(name: &str, mut fields: Map<String, Value>) -> Option<Reason> {
        fields.insert(TAG.to_owned(), name.into());
        serde_json::from_value(Value::Object(fields)).ok()
    }
}

/// The reason why a node does not serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WaitReason {
    DiskSpace,
    EventFiles,
    /// An operator has to admit its disk with `kv member replace`.
    Admission,
    /// Only the message describes it. A later version's reasons are read as this.
    #[serde(other)]
    Other,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_reason_travels_as_a_name_and_its_fields() {
        let reason = Reason::DeadLetters { count: 3 };
        let (name, fields) = reason.to_parts();
        assert_eq!(name, "dead_letters");
        assert_eq!(Value::Object(fields.clone()), json!({ "count": 3 }));
        assert_eq!(Reason::from_parts(&name, fields), Some(reason));
    }

    #[test]
    fn a_reason_of_a_later_version_is_no_reason_of_ours() {
        assert_eq!(Reason::from_parts("out_of_ideas", Map::new()), None);
    }

    #[test]
    fn the_manual_lists_exactly_the_reasons_that_exist() {
        // serde names all variants when it meets an unknown one.
        let unknown =
            serde_json::from_value::<Reason>(json!({ TAG: "" })).expect_err("no reason").to_string();
        let declared: BTreeSet<&str> = unknown.split('`').skip(3).step_by(2).collect();
        let page = include_str!("../../../../../docs/reference/errors.md");
        let table = page.split("\n## ").find(|section| section.starts_with("Reasons")).expect("a section");
        let listed: BTreeSet<&str> =
            table.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
        assert!(declared.contains("awaits_approval"), "{unknown}");
        assert_eq!(listed, declared);
    }
}

//! People who operate a cluster: their roles, the tokens that prove them, and what two treasurers agree on.
//!
//! Invariant: only its owner has a token; the cluster has its digest.
//!
//! Not here: what takes which role (crate `node`, `guard.rs`).

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use ticket::digest::Digest;
use ticket::id::BuildId;
use world::UnixMs;
use world::subject::PersonRole;

use crate::api::Stake;
use crate::journal::End;

pub const PEOPLE_PREFIX: &str = "hongbao/people/";
pub const APPROVAL_PREFIX: &str = "hongbao/approval/";

/// Time for which a request for approval holds, and with it the approval.
const APPROVAL_FOR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    pub format: u32,
    pub role: PersonRole,
    /// Digest of the token's text.
    pub token: Digest,
    pub expires_ms: UnixMs,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PersonRequest {
    pub name: String,
    pub role: PersonRole,
    pub token: Digest,
    /// Time for which the token holds; 0 revokes it.
    pub days: u32,
    /// Revision that the person's record must have, 0 if there must be none. Without it the record may be any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalState {
    Waiting,
    Approved,
    /// The asker has begun the deed. It is under way, has failed, or its outcome is unknown.
    InUse,
    Spent,
    /// Stored by version 0.1.0, which does not record whether an approval was used. It allows nothing.
    #[default]
    Obsolete,
}

impl fmt::Display for ApprovalState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ApprovalState::Waiting => "waiting",
            ApprovalState::Approved => "approved",
            ApprovalState::InUse => "in use",
            ApprovalState::Spent => "spent",
            ApprovalState::Obsolete => "obsolete",
        })
    }
}

/// A request for a second treasurer's approval. The fields from `state` on are optional within format 1, so that nodes of
/// version 0.1.0 can still read the record while a cluster is upgraded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    pub format: u32,
    /// Sentence that says what is to be done. A command that would do anything else is not covered.
    pub deed: String,
    /// The `--reason` of the command that made the request.
    #[serde(default)]
    pub reason: String,
    pub asked_by: String,
    pub asked_ms: UnixMs,
    pub approved_by: Option<String>,
    #[serde(default)]
    pub state: ApprovalState,
    /// Number of the asker's earlier requests for the same deed.
    #[serde(default)]
    pub round: u32,
    /// Version of the record that the deed changes, from the first use on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
    /// Dead letters that are written off under this approval and not purged yet: their numbers, by partition.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub letters: BTreeMap<u32, Vec<u64>>,
}

impl Approval {
    pub fn holds(&self, now: UnixMs) -> bool {
        now < self.asked_ms.plus(APPROVAL_FOR)
    }

    /// Returns true if these dead letters may be purged under this approval.
    pub fn covers(&self, partition: u32, seqs: &[u64]) -> bool {
        let approved = self.letters.get(&partition).filter(|_| self.state == ApprovalState::InUse);
        approved.is_some_and(|approved| seqs.iter().all(|seq| approved.contains(seq)))
    }
}

/// Work on the money that runs on a treasurer's machine, where the build directory is.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum MoneyStep {
    /// Pending packets are about to be credited, in spite of these findings.
    Credit { accept: Vec<String>, pending: Stake },
    /// Outcome of crediting.
    Credited(End),
    /// Outcome of a refund.
    Refunded(End),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MoneyRequest {
    pub build: BuildId,
    pub step: MoneyStep,
    pub reason: String,
}

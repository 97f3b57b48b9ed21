//! People who operate a cluster: their roles, the tokens that prove them, and what two treasurers agree on.
//!
//! Invariant: only its owner has a token; the cluster has its digest.
//!
//! Not here: what takes which role (crate `node`, `guard.rs`).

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
}

/// A request for a second treasurer's consent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    pub format: u32,
    /// Sentence that says what is to be done. A command that would do anything else is not covered.
    pub deed: String,
    /// The asker's `--reason`, when he first asked.
    #[serde(default)]
    pub reason: String,
    pub asked_by: String,
    pub asked_ms: UnixMs,
    pub approved_by: Option<String>,
}

impl Approval {
    pub fn holds(&self, now: UnixMs) -> bool {
        now < self.asked_ms.plus(APPROVAL_FOR)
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

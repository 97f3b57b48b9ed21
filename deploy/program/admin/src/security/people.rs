//! The people who operate a cluster: their roles, their tokens, and approvals by a second treasurer.
//!
//! Invariant: only its owner has a token; the cluster stores its digest.
//!
//! Not here: which call needs which role (`world::rights`, enforced by crate `node`).

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use ticket::digest::Digest;
use ticket::id::BuildId;
use world::UnixMs;
use world::subject::{PersonRole, is_chinese};

use crate::api::Stake;
use crate::config::TREASURY;
use crate::error::{Context, ErrorKind, OpError, Result};
use crate::security::accepted::Accepted;
use crate::security::agenda::Agenda;
use crate::security::details::Details;
use crate::security::journal::End;

pub const PEOPLE_PREFIX: &str = "hongbao/people/";
pub const APPROVAL_PREFIX: &str = "hongbao/approval/";

/// Names for callers without a record: the holder of the cluster's token, and any caller if there is no
/// token.
pub const ADMIN: &str = "admin";
pub const ANYBODY: &str = "anybody";

const NAME_CHARS_MAX: usize = 32;

/// Lifetime of a request and its approval, counted from the request.
const APPROVAL_FOR: Duration = Duration::from_secs(3_600);
/// The same for an agenda that has not begun, and for an invited treasurer.
pub const LONG_APPROVAL_FOR: Duration = Duration::from_secs(24 * 3_600);

/// Generates a personal token.
pub fn new_token() -> Result<String> {
    const TOKEN_BYTES: usize = 32;
    world::rng::random_hex(TOKEN_BYTES).context(ErrorKind::Other, "generating a token")
}

/// Refuses a name that is reserved, or that has characters by which it could pass for another.
pub fn check_name(name: &str) -> Result<()> {
    let fits = |character: char| {
        matches!(character, 'a'..='z' | '0'..='9' | '-' | '.' | '_') || is_chinese(character)
    };
    let is_name = name.chars().all(fits) && (1..=NAME_CHARS_MAX).contains(&name.chars().count());
    let is_free = ![ADMIN, ANYBODY].contains(&name);
    ErrorKind::Invalid.unless(is_name && is_free, || {
        format!(
            "{name:?} is not a valid name: use 1 to {NAME_CHARS_MAX} of Chinese characters, a-z, 0-9, -, . and _; \
             {ADMIN} and {ANYBODY} are reserved"
        )
    })
}

/// Refuses the name that a cluster with a backup store reserves for its treasury.
pub fn check_not_treasury(name: &str) -> Result<()> {
    if name == TREASURY {
        let message = format!("the name {TREASURY} is reserved for the treasury service: choose another");
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    Ok(())
}

/// The answer to `GET /v1/me`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub name: String,
    pub role: PersonRole,
    /// True if the caller has shown a personal token.
    pub is_personal: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    pub format: u32,
    pub role: PersonRole,
    /// Digest of the token's text.
    pub token: Digest,
    pub expires_ms: UnixMs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PersonRequest {
    pub name: String,
    pub role: PersonRole,
    pub token: Digest,
    /// Lifetime of the token in days; 0 revokes it.
    pub days: u32,
    /// Revision that the person's record must have; 0 if there must be none. Without it, any matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalState {
    Waiting,
    Approved,
    /// The requester has started the action. It is running, has failed, or its outcome is unknown.
    InUse,
    Spent,
    Declined,
    /// It allows nothing: it was overtaken, or stored by version 0.1.0, which does not record whether it was used.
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
            ApprovalState::Declined => "declined",
            ApprovalState::Obsolete => "obsolete",
        })
    }
}

/// A request for a second treasurer's approval. The fields from `state` on are optional within format 1,
/// because the records of version 0.1.0 lack them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    pub format: u32,
    /// Sentence that describes the action. The approval covers no other action.
    pub deed: String,
    /// The `--reason` of the command that made the request.
    #[serde(default)]
    pub reason: String,
    pub asked_by: String,
    pub asked_ms: UnixMs,
    pub approved_by: Option<String>,
    #[serde(default)]
    pub state: ApprovalState,
    /// Number of the requester's earlier requests for the same action.
    #[serde(default)]
    pub round: u32,
    /// Version of the record that the action changes, set at the first use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
    /// Numbers, by partition, of the dead letters written off under this approval and not yet purged.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub letters: BTreeMap<u32, Vec<u64>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<Details>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declined: Option<Declined>,
    /// The steps, if the request is for several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agenda: Option<Box<Agenda>>,
    /// Id of the agenda of which this is one step. Such records are not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step_of: Option<String>,
    /// The invited treasurer whom the approval itself adds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invited: Option<Box<PersonRequest>>,
}

/// A treasurer's refusal of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declined {
    pub by: String,
    pub reason: String,
}

impl Approval {
    pub fn holds(&self, now: UnixMs) -> bool {
        now < self.expires()
    }

    /// Returns the time from which the request allows nothing, and is no longer listed.
    pub fn expires(&self) -> UnixMs {
        match &self.agenda {
            Some(agenda) if self.state == ApprovalState::InUse => agenda.until_ms,
            None if self.invited.is_none() => self.asked_ms.plus(APPROVAL_FOR),
            _ => self.asked_ms.plus(LONG_APPROVAL_FOR),
        }
    }

    /// Returns true if this person has asked for it, or approved it.
    pub fn involves(&self, person: &str) -> bool {
        self.asked_by == person || self.approved_by.as_deref() == Some(person)
    }

    /// Returns its agenda if the treasury may follow under it now.
    pub fn following(&self) -> Option<&Agenda> {
        let agenda = self.agenda.as_deref().filter(|agenda| agenda.follow_limits().is_some());
        agenda.filter(|_| self.state == ApprovalState::InUse)
    }

    pub fn is_refiled(&self) -> bool {
        self.agenda.as_ref().is_some_and(|agenda| agenda.is_refiled)
    }

    pub fn is_overtaken(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_overtaken)
    }

    /// Returns true unless a command with these figures goes beyond what the request has shown.
    pub fn shows(&self, asked: Option<&Details>, now: UnixMs) -> bool {
        // Version 0.2.0 stored no figures.
        self.details.as_deref().zip(asked).is_none_or(|(shown, asked)| shown.covers(asked, now))
    }

    /// Puts the name of the request's event into its `sentence`, which has only ids because it must not change.
    pub fn with_event_name(&self, sentence: &str) -> String {
        let event = self.details.as_ref().and_then(|details| details.event.as_ref());
        event.map_or_else(|| sentence.to_owned(), |event| event.insert_into(sentence))
    }

    /// Returns true if these dead letters may be purged under this approval.
    pub fn covers(&self, partition: u32, seqs: &[u64]) -> bool {
        let approved = self.letters.get(&partition).filter(|_| self.state == ApprovalState::InUse);
        approved.is_some_and(|approved| seqs.iter().all(|seq| approved.contains(seq)))
    }
}

/// A money step that runs on a treasurer's machine, where the build directory is.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum MoneyStep {
    /// Pending packets are about to be credited, despite these findings.
    Credit { accept: Accepted, pending: Stake },
    /// Outcome of crediting.
    Credited(End),
    /// Outcome of a refund.
    Refunded(End),
    /// Packets are to wait this long between their open and their release. The latest `set_ms` counts.
    Delay {
        set_ms: UnixMs,
        delay_ms: u64,
        /// Revision that the delay's record must have; 0 if there must be none. Without it, any matches.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        revision: Option<i64>,
    },
    /// An entry for the cash book.
    Book(payment::cash::Fact),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MoneyRequest {
    pub build: BuildId,
    pub step: MoneyStep,
    pub reason: String,
}

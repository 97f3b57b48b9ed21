//! The mandate: the record by which treasurers allow the payouts of one build. It outlives the event.
//!
//! Invariant: a build's terms are signed with its finance key. Payers send nothing after the deadline, and
//! finance signs no later one once money has lapsed or gone by file. So that money cannot be paid again,
//! whatever the store says.

mod terms;

use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::{ControlError, decode};
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;

pub use self::terms::{BankOrders, Rider, SignedTerms, Terms, last_open};
pub use crate::pause::Pause;

pub const MANDATE_PREFIX: &str = "hongbao/payout/";

pub fn mandate_key(build: BuildId) -> String {
    format!("{MANDATE_PREFIX}{build}")
}

/// The commands that a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Crediting pending packets, and releasing credits.
    Release,
    /// Making orders for a file.
    Export,
    /// Concluding orders from a file.
    Import,
    /// Booking refused orders as paid after all. No grant stores it: it is what `Import` allows while payers may send.
    LatePayment,
    Lapse,
    /// Replacing orders that the back end does not take by smaller ones.
    Close,
    /// Putting revised terms in force.
    Revise,
    /// Restoring purses after a restore. It includes `Release`.
    CatchUp,
}

/// One treasurer's approved right to change purses from his or her own machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub treasurer: String,
    pub scope: Scope,
    pub until_ms: UnixMs,
    /// The sentence that was approved.
    pub deed: String,
    /// Only a follower's grant has this. It serves the treasury too, which does the following.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared: Option<SharedGrant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedGrant {
    /// The person who has asked for it. Revoking her ends it.
    pub asked_by: String,
    /// The sentence of the one request by which the treasury can use it.
    pub treasury_deed: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mandate {
    pub format: u32,
    #[serde(flatten)]
    pub signed: SignedTerms,
    /// The highest total that treasurers have approved for release. Payers stop if more is released.
    #[serde(rename = "ceiling_fen")]
    pub ceiling: Fen,
    pub paused: Option<Pause>,
    pub grants: Vec<Grant>,
}

impl Mandate {
    pub fn terms(&self) -> &Terms {
        &self.signed.terms
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MandateError {
    #[error("a request to the KV failed: {0}")]
    Kv(#[from] KvError),
    #[error(transparent)]
    Unreadable(#[from] ControlError),
}

/// Reads a build's mandate; `None` if its payouts have not begun.
pub async fn read(kv: &dyn Kv, build: BuildId) -> Result<Option<Mandate>, MandateError> {
    let key = mandate_key(build);
    let pair = kv.get(key.as_bytes()).await?;
    Ok(pair.map(|pair| decode(&key, &pair.value)).transpose()?)
}

/// Reads the mandates of all builds, the newest first.
pub async fn read_all(kv: &dyn Kv) -> Result<Vec<Mandate>, MandateError> {
    let mut pairs = kv.range(MANDATE_PREFIX.as_bytes()).await?.pairs;
    pairs.sort_by_key(|pair| std::cmp::Reverse(pair.create_revision));
    let mandates = pairs.iter().map(|pair| decode(&String::from_utf8_lossy(&pair.key), &pair.value));
    Ok(mandates.collect::<Result<_, _>>()?)
}

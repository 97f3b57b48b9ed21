//! The mandate: the record by which treasurers allow the payouts of one build. It outlives the event.
//!
//! Invariant: a build's terms never change, and are signed with its finance key. Payers send nothing after
//! the deadline, so money that then lapses or is paid by file cannot be paid again, whatever the store says.

use bytes::BufMut;
use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::{ControlError, decode};
use ticket::id::BuildId;
use ticket::money::Fen;
use ticket::sign::{Signature, SigningKey, VerifyingKey};
use world::UnixMs;

use super::settings::Backend;
use crate::books::purse::wire::put_text;

pub const MANDATE_PREFIX: &str = "hongbao/payout/";
const DOMAIN: &str = "hongbao/payout-terms";

pub fn mandate_key(build: BuildId) -> String {
    format!("{MANDATE_PREFIX}{build}")
}

/// The conditions under which a build's winners are paid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    pub build: BuildId,
    /// The event's name, which the back end is told.
    pub event: String,
    pub backend: Backend,
    /// Time until which unpaid money stays its user's.
    pub deadline_ms: UnixMs,
}

impl Terms {
    pub fn sign(self, key: &SigningKey) -> SignedTerms {
        SignedTerms { signature: key.sign(DOMAIN, &self.signed_part()), terms: self }
    }

    fn signed_part(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_slice(&self.build.0);
        bytes.put_u64(self.deadline_ms.0);
        put_text(&mut bytes, self.backend.name());
        bytes.put_slice(self.event.as_bytes());
        bytes
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedTerms {
    pub terms: Terms,
    pub signature: Signature,
}

impl SignedTerms {
    pub fn is_signed_by(&self, key: &VerifyingKey) -> bool {
        key.verify(DOMAIN, &self.terms.signed_part(), &self.signature).is_ok()
    }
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
    Lapse,
}

/// One treasurer's approved right to change purses from his or her own machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub treasurer: String,
    pub scope: Scope,
    pub until_ms: UnixMs,
    /// The sentence that was approved.
    pub deed: String,
}

/// A stop of all payments of a build, by a person or by a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub by: String,
    pub reason: String,
    pub at_ms: UnixMs,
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

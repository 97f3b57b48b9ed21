//! The record of a zone, which says whether its nodes may claim packets.
//!
//! Invariant: `state` alone decides about a claim, as it does in every earlier version.

use serde::{Deserialize, Serialize};
use world::{Epoch, UnixMs};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ZoneState {
    Active,
    /// The zone's nodes claim nothing, lead nothing and serve no user. The others claim its files as they fall due.
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRecord {
    pub format: u32,
    pub state: ZoneState,
    /// Raised by every operation on the zone. A claim names the epoch it was made under.
    pub epoch: Epoch,
    pub reason: String,
    pub at_ms: UnixMs,
    /// Ids of the most recent commands, newest last. They make a repeated command idempotent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<String>,
    /// True while the zone is failed over, and yet `Active` because another zone cannot serve.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub steps_in: bool,
}

impl ZoneRecord {
    /// Returns true from a failover until the restore.
    pub fn is_failed_over(&self) -> bool {
        self.state == ZoneState::Failed || self.steps_in
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::{decode, encode};

    #[test]
    fn a_record_has_the_mark_only_while_its_zone_steps_in() {
        let failed = r#"{"format":1,"state":"failed","epoch":2,"reason":"hall 2","at_ms":7}"#;
        let steps_in =
            r#"{"format":1,"state":"active","epoch":3,"reason":"hall 2","at_ms":9,"steps_in":true}"#;
        for sample in [failed, steps_in] {
            let record: ZoneRecord = decode("a zone's record", sample.as_bytes()).expect("a record");
            assert!(record.is_failed_over());
            assert_eq!(encode(&record), sample.as_bytes());
        }
    }
}

//! The part of a running event that operators may change.
//!
//! Invariant: each change increments the version and records the id of its command.

use serde::{Deserialize, Serialize};
use world::UnixMs;

use crate::digest::Digest;
use crate::edition::AmendmentId;
use crate::id::SlotNo;
use crate::rules::RuleTimeline;

/// Part of a slot that was due before its pace, its times or the event's state were changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueShare {
    pub slot: SlotNo,
    /// Time of the change. The rest becomes due from then on.
    pub at_ms: UnixMs,
    /// Part of the slot's packets, in billionths.
    pub share_ppb: u64,
}

/// The previous end of a slot whose end was moved earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerEnd {
    pub slot: SlotNo,
    pub end_ms: UnixMs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotWindow {
    pub slot: SlotNo,
    pub id: String,
    pub start_ms: UnixMs,
    pub end_ms: UnixMs,
}

/// An amendment that is in force, with what is needed to take it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AmendmentRecord {
    pub id: AmendmentId,
    /// Time of the switch.
    pub at_ms: UnixMs,
    /// Digest of the manifest that it replaced.
    pub base: Digest,
    /// The slots that it dropped or gave other times, as they stood before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_slots: Vec<SlotWindow>,
    /// Slots whose unclaimed packets it carried over. They never issue again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spent_slots: Vec<SlotNo>,
    /// The treasurer's reason for taking something from users; empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Steering {
    /// Number of changes since the event began. Each change is conditional on the version that it saw.
    pub version: u64,
    pub rules: RuleTimeline,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumes_ms: Option<UnixMs>,
    /// Shares that were due before the last change, for the slots that had begun by then.
    #[serde(rename = "released", default, skip_serializing_if = "Vec::is_empty")]
    pub due: Vec<DueShare>,
    /// Slots whose packets can be opened for longer than their current end implies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_ends: Vec<FormerEnd>,
    /// Ids of the most recent commands, newest last. They make a repeated command idempotent, whichever node
    /// receives it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<String>,
    /// Time at which the cluster was restored, if this event had begun before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_ms: Option<UnixMs>,
    /// Time at which `hongbao migrate` closed this event. No node can issue or open its packets since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migrated_ms: Option<UnixMs>,
    /// Amendments in force, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub amendments: Vec<AmendmentRecord>,
    /// Amendments that were taken back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<AmendmentId>,
}

impl Steering {
    /// Returns how often the plan was switched. An amendment that was taken back counts twice.
    pub fn switches(&self) -> u64 {
        (self.amendments.len() + 2 * self.withdrawn.len()) as u64
    }

    /// Returns true if an amendment has carried over the rest of this slot.
    pub fn is_spent(&self, slot: SlotNo) -> bool {
        self.amendments.iter().any(|amendment| amendment.spent_slots.contains(&slot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::encode;

    #[test]
    fn the_format_is_frozen() {
        let mut steering = Steering {
            version: 2,
            resumes_ms: Some(UnixMs(40)),
            due: vec![DueShare { slot: SlotNo(1), at_ms: UnixMs(30), share_ppb: 500_000_000 }],
            former_ends: vec![FormerEnd { slot: SlotNo(0), end_ms: UnixMs(20) }],
            operations: vec!["5a".to_owned()],
            restored_ms: Some(UnixMs(35)),
            ..Steering::default()
        };
        steering.rules.first.set("quota_per_s.b", "7").expect("a rule");
        let text = r#"{"version":2,"rules":{"first":{"pace_percent":100,"finish_percent":90,"quota_per_s":20000,"quota_exceptions":{"b":7},"user_interval_ms":200,"claims_per_user_max":null,"page_weights":{},"nothing_percent":0,"switches":{"packets":true,"pages":true,"opens":true,"settling":true},"degrade":"L0"},"then":[]},"resumes_ms":40,"released":[{"slot":1,"at_ms":30,"share_ppb":500000000}],"former_ends":[{"slot":0,"end_ms":20}],"operations":["5a"],"restored_ms":35}"#;
        assert_eq!(String::from_utf8(encode(&steering)).expect("text"), text);
        assert_eq!(serde_json::from_str::<Steering>(text).expect("read back"), steering);
    }
}

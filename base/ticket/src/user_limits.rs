//! Limits on the packets of one user: in the event, of one sponsor, in one slot and on one day.
//!
//! The plan sets the limits, and rules may lower them while the event runs. Access nodes use them to withhold
//! packets. The queue counts packets when it acknowledges an open, and only that count is binding.
//!
//! Invariant: a limit in force is never above the plan's.

use serde::{Deserialize, Serialize};

use crate::id::SlotNo;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitKind {
    Event,
    Sponsor,
    Slot,
    Day,
}

impl LimitKind {
    pub const ALL: [LimitKind; 4] = [LimitKind::Event, LimitKind::Sponsor, LimitKind::Slot, LimitKind::Day];

    /// Returns the name in reports.
    pub fn name(self) -> &'static str {
        match self {
            LimitKind::Event => "event",
            LimitKind::Sponsor => "sponsor",
            LimitKind::Slot => "slot",
            LimitKind::Day => "day",
        }
    }

    /// Returns the key that sets this limit in a script.
    pub fn script_key(self) -> &'static str {
        match self {
            LimitKind::Event => "claims_per_user",
            LimitKind::Sponsor => "claims_per_user_per_sponsor",
            LimitKind::Slot => "claims_per_user_per_slot",
            LimitKind::Day => "claims_per_user_per_day",
        }
    }

    /// Returns the key of the rule that lowers the limit.
    pub fn rule_key(self) -> &'static str {
        match self {
            LimitKind::Event => "claims_per_user_max",
            LimitKind::Sponsor => "claims_per_user_per_sponsor_max",
            LimitKind::Slot => "claims_per_user_per_slot_max",
            LimitKind::Day => "claims_per_user_per_day_max",
        }
    }
}

/// Maximum numbers of packets for one user. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserLimits {
    pub event: Option<u32>,
    pub sponsor: Option<u32>,
    pub slot: Option<u32>,
    pub day: Option<u32>,
}

impl UserLimits {
    /// Reads the limits of a manifest or roster, where 0 stands for no limit.
    pub(crate) fn planned(event: u32, sponsor: u32, periods: &PeriodLimits) -> UserLimits {
        UserLimits {
            event: (0 < event).then_some(event),
            sponsor: (0 < sponsor).then_some(sponsor),
            slot: periods.claims_per_slot_max,
            day: periods.claims_per_day_max,
        }
    }

    pub fn of(&self, kind: LimitKind) -> Option<u32> {
        match kind {
            LimitKind::Event => self.event,
            LimitKind::Sponsor => self.sponsor,
            LimitKind::Slot => self.slot,
            LimitKind::Day => self.day,
        }
    }

    /// Returns the stricter of the two values for each limit.
    #[must_use]
    pub fn lowered(&self, by: &UserLimits) -> UserLimits {
        let lower = |kind| [self.of(kind), by.of(kind)].into_iter().flatten().min();
        UserLimits {
            event: lower(LimitKind::Event),
            sponsor: lower(LimitKind::Sponsor),
            slot: lower(LimitKind::Slot),
            day: lower(LimitKind::Day),
        }
    }
}

/// The limit that caused an open to be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReachedLimit {
    pub kind: LimitKind,
    /// Value of the limit: the user has opened at least this many packets.
    pub packets: u32,
    /// Slot of the packet that was refused.
    pub slot: SlotNo,
}

/// Limits for each slot and each day, as manifests and rosters hold them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeriodLimits {
    pub claims_per_slot_max: Option<u32>,
    pub claims_per_day_max: Option<u32>,
    /// Day of each slot, by slot number; empty without a limit for days. Slots that are planned to start on one date in
    /// the event's time zone share a day. The first day is 0.
    pub days: Vec<u16>,
}

impl PeriodLimits {
    pub fn is_empty(&self) -> bool {
        *self == PeriodLimits::default()
    }

    pub fn day_of(&self, slot: SlotNo) -> u16 {
        self.days.get(usize::from(slot.0)).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_lowers_a_limit_and_never_raises_it() {
        let planned = UserLimits { event: Some(5), sponsor: Some(2), slot: Some(3), day: None };
        let rules = UserLimits { event: Some(1), sponsor: Some(9), slot: None, day: None };
        assert_eq!(planned.lowered(&rules), UserLimits { event: Some(1), ..planned });
    }

    #[test]
    fn the_text_of_limits_for_periods_is_frozen() {
        let text = r#"{"claims_per_slot_max":1,"claims_per_day_max":2,"days":[0,0,1]}"#;
        let periods =
            PeriodLimits { claims_per_slot_max: Some(1), claims_per_day_max: Some(2), days: vec![0, 0, 1] };
        assert_eq!(serde_json::to_string(&periods).unwrap(), text);
        assert_eq!(serde_json::from_str::<PeriodLimits>(text).unwrap(), periods);
    }
}

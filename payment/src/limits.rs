//! Per-user limits, expressed as queue caps. Every opening carries its caps, and the queue counts them in the
//! log entry that accepts the opening.
//!
//! ```text
//!   limit     scope of its cap
//!   event     empty
//!   sponsor   sponsor u32; batch u16 for a batch without one
//!   slot      "s" | slot u16
//!   day       "d" | day u16
//! ```
//! Scopes are stored, so their bytes are frozen. The queue counts only scopes that a cap names. A limit must
//! therefore be in the plan to be counted from the start of the event. An allowance lowers the event's cap.
//!
//! Invariant: opener and reconcile count by the same scopes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use queue::api::{Cap, Count};
use ticket::allowance::PacketCounts;
use ticket::id::{BatchId, SlotNo};
use ticket::manifest::Manifest;
use ticket::rules::Rules;
use ticket::user_limits::{LimitKind, PeriodLimits, UserLimits};
use world::mutant::{Mutant, armed};

const SLOT: u8 = b's';
const DAY: u8 = b'd';

const _: () = assert!(LimitKind::ALL.len() <= queue::limits::CAPS_MAX, "an opening carries all its caps");

/// Limits of one user. The default is no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    pub packets: UserLimits,
    /// The sponsor of each batch, in any numbering. A batch that is not named is its own sponsor.
    pub sponsor_of: Arc<BTreeMap<BatchId, u32>>,
    pub periods: Arc<PeriodLimits>,
    /// Allowance of a user whose token has none. It counts only through [`Limits::within`].
    pub default_allowance: Option<u32>,
}

#[derive(Debug, Default)]
pub(crate) struct UserCounts(BTreeMap<Bytes, u32>);

impl Limits {
    pub fn of(manifest: &Manifest) -> Limits {
        let sponsor_of = manifest.batches.iter().map(|batch| (batch.batch, batch.sponsor_id)).collect();
        Limits {
            packets: manifest.user_limits(),
            sponsor_of: Arc::new(sponsor_of),
            periods: Arc::new(manifest.period_limits.clone()),
            default_allowance: manifest.default_allowance(),
        }
    }

    /// Returns the limits that are in force under `rules`.
    #[must_use]
    pub fn under(&self, rules: &Rules) -> Limits {
        if armed(Mutant::LoweredLimitIgnored) {
            return self.clone();
        }
        Limits { packets: self.packets.lowered(&rules.user_limits()), ..self.clone() }
    }

    /// Returns the limits of a user with this allowance.
    #[must_use]
    pub fn within(self, allowance: Option<u32>) -> Limits {
        if armed(Mutant::AllowanceIgnored) {
            return self;
        }
        let allowed = UserLimits { event: allowance, ..UserLimits::default() };
        Limits { packets: self.packets.lowered(&allowed), ..self }
    }

    /// Picks from the queue's counts of a user those that matter in `slot`.
    pub(crate) fn counts_in(&self, slot: SlotNo, counts: &[Count]) -> PacketCounts {
        let count =
            |scope: Bytes| counts.iter().find(|count| count.scope == scope).map_or(0, |count| count.count);
        PacketCounts {
            in_event: count(Bytes::new()),
            on_day: count(day_scope(self.periods.day_of(slot))),
            in_slot: count(slot_scope(slot)),
        }
    }

    /// Returns the caps of a packet. The event's comes first, because the queue names the first cap that is reached.
    pub(crate) fn caps(&self, batch: BatchId, slot: SlotNo) -> Vec<Cap> {
        let cap = |kind| Some(Cap { limit: self.packets.of(kind)?, scope: self.scope(kind, batch, slot) });
        [LimitKind::Event, LimitKind::Day, LimitKind::Slot, LimitKind::Sponsor]
            .into_iter()
            .filter_map(cap)
            .collect()
    }

    fn scope(&self, kind: LimitKind, batch: BatchId, slot: SlotNo) -> Bytes {
        match kind {
            LimitKind::Event => Bytes::new(),
            LimitKind::Sponsor => match self.sponsor_of.get(&batch) {
                Some(sponsor) => sponsor_scope(*sponsor),
                None => Bytes::copy_from_slice(&batch.0.to_be_bytes()),
            },
            LimitKind::Slot => slot_scope(slot),
            LimitKind::Day => day_scope(self.periods.day_of(slot)),
        }
    }
}

/// Returns the scope under which the queue counts a user's packets of one sponsor.
pub fn sponsor_scope(sponsor: u32) -> Bytes {
    Bytes::copy_from_slice(&sponsor.to_be_bytes())
}

/// Returns the scope under which the queue counts a user's packets of one slot.
pub fn slot_scope(slot: SlotNo) -> Bytes {
    [&[SLOT][..], &slot.0.to_be_bytes()].concat().into()
}

/// Returns the scope under which the queue counts a user's packets of one day.
pub fn day_scope(day: u16) -> Bytes {
    [&[DAY][..], &day.to_be_bytes()].concat().into()
}

/// Returns the limit that a cap stands for.
pub(crate) fn kind_of(cap: &Cap) -> LimitKind {
    match cap.scope[..] {
        [] => LimitKind::Event,
        [SLOT, _, _] => LimitKind::Slot,
        [DAY, _, _] => LimitKind::Day,
        _ => LimitKind::Sponsor,
    }
}

impl UserCounts {
    /// Counts one more packet. Returns the first cap that it exceeds.
    pub(crate) fn add(&mut self, limits: &Limits, batch: BatchId, slot: SlotNo) -> Option<Cap> {
        let mut over = None;
        for cap in limits.caps(batch, slot) {
            let count = self.0.entry(cap.scope.clone()).or_default();
            *count += 1;
            if cap.limit < *count {
                over = over.or(Some(cap));
            }
        }
        over
    }

    /// Returns the number of packets counted in the scope of `cap`.
    pub(crate) fn count(&self, cap: &Cap) -> u32 {
        self.0.get(&cap.scope).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Batches 1 and 2 are of sponsor 7. Slots 0 and 1 are on one day, slot 2 is on the next.
    fn limits(packets: UserLimits) -> Limits {
        Limits {
            packets,
            sponsor_of: Arc::new(BTreeMap::from([(BatchId(1), 7), (BatchId(2), 7)])),
            periods: Arc::new(PeriodLimits { days: vec![0, 0, 1], ..PeriodLimits::default() }),
            default_allowance: None,
        }
    }

    /// Returns the limit that each of these packets exceeds, given as batch and slot.
    fn exceeded(packets: UserLimits, opened: &[(u16, u16)]) -> Vec<Option<LimitKind>> {
        let limits = limits(packets);
        let mut counts = UserCounts::default();
        let over = opened.iter().map(|(batch, slot)| counts.add(&limits, BatchId(*batch), SlotNo(*slot)));
        over.map(|cap| cap.as_ref().map(kind_of)).collect()
    }

    #[test]
    fn without_limits_there_are_no_caps() {
        assert_eq!(Limits::default().caps(BatchId(1), SlotNo(0)), []);
    }

    #[test]
    fn the_scopes_are_frozen() {
        let limits = limits(UserLimits { event: Some(9), sponsor: Some(1), slot: Some(2), day: Some(3) });
        let caps = limits.caps(BatchId(1), SlotNo(2));
        let found: Vec<(&[u8], u32)> = caps.iter().map(|cap| (&cap.scope[..], cap.limit)).collect();
        assert_eq!(found, [(&b""[..], 9), (b"d\0\x01", 3), (b"s\0\x02", 2), (b"\0\0\0\x07", 1)]);
    }

    #[test]
    fn batches_of_one_sponsor_count_together_and_batch_7_is_not_sponsor_7() {
        let packets = UserLimits { event: Some(3), sponsor: Some(1), ..UserLimits::default() };
        let over = exceeded(packets, &[(1, 0), (7, 0), (2, 0), (8, 0)]);
        assert_eq!(over, [None, None, Some(LimitKind::Sponsor), Some(LimitKind::Event)]);
    }

    #[test]
    fn each_slot_counts_for_itself() {
        let packets = UserLimits { slot: Some(1), ..UserLimits::default() };
        assert_eq!(exceeded(packets, &[(1, 0), (1, 1), (2, 0)]), [None, None, Some(LimitKind::Slot)]);
    }

    #[test]
    fn slots_of_one_day_count_together() {
        let packets = UserLimits { day: Some(1), ..UserLimits::default() };
        assert_eq!(exceeded(packets, &[(1, 0), (1, 2), (2, 1)]), [None, None, Some(LimitKind::Day)]);
    }
}

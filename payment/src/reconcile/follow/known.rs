//! What the follower knows about each packet, and the verdict on a row that follows from it.
//!
//! ```text
//!   in no journal --> issued to a user --> done: confirmed, credited, and in the user's purse
//! ```
//! An accepted row that is not done is set aside, so that all money that the follower has seen adds up.
//!
//! Invariant: `confirmed` and the sums of rows set aside count each accepted row at most once.

use std::collections::{BTreeMap, BTreeSet};

use ticket::id::{PacketId, UserId};
use ticket::keys::KeyList;
use ticket::money::{Fen, Tally};
use ticket::open::Packet;
use ticket::user::NameKey;
use world::mutant::{Mutant, armed};

use super::marks::{Marks, Spot};
use super::share::Share;
use crate::reconcile::plan::{Difference, Planned, difference};
use crate::row::{Reason, Row, RowState};

/// Reason why an accepted row is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Aside {
    Unjournalled,
    /// No journal has it, but it is released: a kill explains it, or treasurers have accepted it.
    Vouched,
    Left,
    /// It is confirmed, and waits for the end of the follower's delay.
    Delayed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    Confirmed,
    Unjournalled,
    /// Only a full reconcile decides it.
    Left,
    /// It holds no money, and is no finding.
    Rejected,
    Differs(Difference),
}

#[derive(Default)]
pub(super) struct Known {
    pub share: Share,
    done: Marks,
    /// Records that were issued to users of other shares.
    ceded: Marks,
    /// The rows that are set aside without a journal, by their records.
    awaited: BTreeMap<Spot, PacketId>,
    /// Users of the issued records that are not done.
    issued: BTreeMap<Spot, UserId>,
    /// Records that were issued twice.
    doubled: BTreeSet<Spot>,
    aside: BTreeMap<PacketId, (Aside, Fen)>,
    /// Count and fen of the rows set aside. Forged rows may name any amount.
    aside_sums: BTreeMap<Aside, (u64, u128)>,
    pub confirmed: Tally,
    pub name_key: Option<NameKey>,
}

impl Known {
    pub fn of(share: Share) -> Known {
        Known { share, ..Known::default() }
    }

    /// Returns true if a journal has given this record to a user of this share.
    pub fn is_issued(&self, spot: Spot) -> bool {
        self.is_done(spot) || self.issued.contains_key(&spot)
    }

    pub fn is_ceded(&self, spot: Spot) -> bool {
        self.ceded.contains(spot)
    }

    /// Returns true if this follower judges the rows that name this record.
    pub fn is_own(&self, spot: Spot) -> bool {
        (self.share.is_first() && !self.is_ceded(spot)) || self.is_issued(spot)
    }

    /// Leaves a record to the follower of another share.
    pub fn cede(&mut self, spot: Spot) {
        self.ceded.insert(spot);
        if let Some(packet) = self.awaited.remove(&spot) {
            self.forget(packet);
        }
    }

    pub fn is_done(&self, spot: Spot) -> bool {
        self.done.contains(spot)
    }

    /// Returns true if a packet is done, or only waits for the end of its delay.
    pub fn is_confirmed(&self, spot: Spot, packet: PacketId) -> bool {
        self.is_done(spot) || self.is_aside(packet, Aside::Delayed)
    }

    pub fn unopened(&self) -> u64 {
        (self.issued.len() as u64).saturating_sub(self.aside(Aside::Delayed).count)
    }

    /// Records an issue of a record that is not done. Returns the first user if it is the second issue.
    pub fn issue(&mut self, spot: Spot, user: UserId) -> Option<UserId> {
        let first = self.issued.get(&spot).copied();
        self.issued.entry(spot).or_insert(user);
        self.awaited.remove(&spot);
        if first.is_some() || self.is_ceded(spot) {
            self.doubled.insert(spot);
        }
        first
    }

    /// Judges a row as reconcile does. `planned` is the record at the position that the row names.
    pub fn judge(&self, row: &Row, planned: Option<&Packet>, keys: &KeyList) -> Verdict {
        let spot = Spot::of(row);
        if self.is_done(spot) && planned.is_some_and(|planned| planned.id == row.packet) {
            return Verdict::Done;
        }
        if row.state == RowState::Credited && armed(Mutant::InstantUnjudged) {
            return Verdict::Confirmed;
        }
        let user = self.issued.get(&spot);
        let is_doubled = self.doubled.contains(&spot);
        let is_users = is_doubled || user.is_none_or(|user| *user == row.user);
        let differs = planned.map_or(Some(Difference::NoSuchPlace), |planned| {
            difference(row, &Planned::from(planned), is_users, self.name_key.as_ref())
        });
        let is_confirmed = differs.is_none() && user.is_some() && !is_doubled;
        match (row.state, differs) {
            (RowState::Rejected(Reason::Closed), _) => Verdict::Differs(Difference::Closed),
            (RowState::Rejected(reason), _) if is_confirmed && reason.is_suspicious() => {
                Verdict::Differs(Difference::TurnedDown)
            }
            (RowState::Rejected(_), _) => Verdict::Rejected,
            (_, Some(difference)) => Verdict::Differs(difference),
            _ if is_doubled => Verdict::Left,
            _ if !is_confirmed => Verdict::Unjournalled,
            // What was credited before its key was revoked stays the user's.
            (RowState::Pending, None) if keys.check(row.key).is_err() => Verdict::Left,
            _ => Verdict::Confirmed,
        }
    }

    /// Records that a confirmed or explained row is credited and in its purse.
    pub fn finish(&mut self, row: &Row) {
        self.forget(row.packet);
        let spot = Spot::of(row);
        if self.issued.remove(&spot).is_some() {
            self.done.insert(spot);
            self.confirmed.accumulate(Tally::one(row.amount));
        } else if !self.is_done(spot) {
            // Its journal may still arrive, and must then be compared.
            self.set_aside(row, Aside::Vouched);
        }
    }

    pub fn is_aside(&self, packet: PacketId, why: Aside) -> bool {
        self.aside.get(&packet).is_some_and(|(reason, _)| *reason == why)
    }

    pub fn set_aside(&mut self, row: &Row, why: Aside) {
        self.forget(row.packet);
        if row.state.accepted() {
            self.aside.insert(row.packet, (why, row.amount));
            if matches!(why, Aside::Unjournalled | Aside::Vouched) {
                self.awaited.insert(Spot::of(row), row.packet);
            }
            let (count, fen) = self.aside_sums.entry(why).or_default();
            *count += 1;
            *fen += u128::from(row.amount.get());
        }
    }

    /// Takes a row out of those set aside.
    pub fn forget(&mut self, packet: PacketId) {
        let Some((why, amount)) = self.aside.remove(&packet) else { return };
        let (count, fen) = self.aside_sums.entry(why).or_default();
        *count -= 1;
        *fen -= u128::from(amount.get());
    }

    pub fn aside(&self, why: Aside) -> Tally {
        let (count, fen) = self.aside_sums.get(&why).copied().unwrap_or_default();
        Tally { count, fen: u64::try_from(fen).map_or(Fen::MAX, Fen::new) }
    }

    /// Returns the money of all accepted rows that the follower has seen.
    pub fn seen_fen(&self) -> u128 {
        self.aside_sums.values().map(|(_, fen)| fen).sum::<u128>() + u128::from(self.confirmed.fen.get())
    }
}

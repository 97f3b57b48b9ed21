//! The opener's decisions, as pure functions.
//!
//! Invariant: the answer is `Opened` only if the queue or the books hold the opening for this same user.

use std::sync::Arc;
use std::time::Duration;

use queue::api::{Count, Enqueued, QueueError};
use ticket::allowance::{Chances, Participant};
use ticket::control::{EventRecord, EventState};
use ticket::id::{BuildId, PacketId, SlotNo};
use ticket::money::Fen;
use ticket::open::RecordError;
use ticket::opening::Opening;
use ticket::user::User;
use ticket::user_limits::{LimitKind, ReachedLimit};
use world::UnixMs;

use crate::limits::{Limits, kind_of};
use crate::row::{Reason, Row, RowState};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Code {
    /// Seal or record do not verify, or belong to another user, event or build.
    BadTicket,
    /// The slot ended longer ago than the grace time.
    Expired,
    KeyRevoked,
    KeyUnlisted,
    Closed,
    /// Another user opened this packet.
    AlreadyOpened,
    /// The user has opened as many packets as this limit allows.
    LimitReached(ReachedLimit),
    /// Not done; try again.
    Unavailable,
    /// The outcome is unknown. A retry is safe and reveals it.
    Unknown,
}

impl Code {
    /// Returns the name in replies, metrics and documentation. Names are frozen.
    pub fn name(self) -> &'static str {
        match self {
            Code::BadTicket => "bad_ticket",
            Code::Expired => "expired",
            Code::KeyRevoked => "key_revoked",
            Code::KeyUnlisted => "key_unlisted",
            Code::Closed => "closed",
            Code::AlreadyOpened => "already_opened",
            Code::LimitReached(_) => "limit_reached",
            Code::Unavailable => "unavailable",
            Code::Unknown => "unknown",
        }
    }

    /// Returns one sentence for the user. It says nothing a forger could learn from.
    pub fn message(self) -> &'static str {
        match self {
            Code::BadTicket | Code::KeyRevoked | Code::KeyUnlisted => "This red packet is not valid.",
            Code::Expired => "This red packet has expired.",
            Code::Closed => "The event is over.",
            Code::AlreadyOpened => "This red packet has been opened.",
            Code::LimitReached(limit) => match limit.kind {
                LimitKind::Event => "You have opened as many red packets as you may.",
                LimitKind::Sponsor => "You have opened as many red packets of this sponsor as you may.",
                LimitKind::Slot => "You have opened as many red packets of this round as you may.",
                LimitKind::Day => "You have opened as many red packets of this day as you may.",
            },
            Code::Unavailable | Code::Unknown => {
                "The red packet could not be opened just now; please try again."
            }
        }
    }

    pub fn retryable(self) -> bool {
        matches!(self, Code::Unavailable | Code::Unknown)
    }
}

#[derive(Clone, Debug)]
pub struct EventView {
    pub event: EventRecord,
    /// Limits of the plan. The event's rules may lower them.
    pub limits: Arc<Limits>,
    /// Uptime of this process when the view was last confirmed. A change of the wall clock cannot make it
    /// look fresher.
    pub confirmed: Duration,
    /// True from a switch of the plan until its deposits are booked. Nothing is settled meanwhile.
    pub awaits_deposits: bool,
    /// True from a restore until its catch-up. The lost cluster may have refunded the event.
    pub awaits_catch_up: bool,
}

impl EventView {
    /// Returns the limits of one user at `now`: the strictest of plan, rules and allowance.
    pub(super) fn limits_of(&self, participant: &Participant, now: UnixMs) -> Limits {
        self.limits.under(self.event.steering.rules.at(now)).within(self.allowance_of(participant))
    }

    /// Returns a user's chances in the running or next slot; `None` if there is no such slot.
    pub(super) fn chances(
        &self,
        participant: &Participant,
        counts: &[Count],
        now: UnixMs,
    ) -> Option<Chances> {
        if matches!(self.event.state_at(now), EventState::Closed | EventState::Ended) {
            return None;
        }
        let window = self.event.slots.iter().find(|window| now < window.end_ms)?;
        let limits = self.limits.under(self.event.steering.rules.at(now));
        Chances::under(&limits.packets, self.allowance_of(participant), limits.counts_in(window.slot, counts))
    }

    fn allowance_of(&self, participant: &Participant) -> Option<u32> {
        participant.allowance_in(&self.event.event, self.limits.default_allowance)
    }
}

/// Returns the view if packets of `build` may be judged by it. Fails if it is stale or belongs to another
/// build, if operators have switched opens off, or if the event has to catch up.
pub(super) fn current(
    view: Option<&EventView>,
    build: BuildId,
    stale_ms_max: u64,
    (now, uptime): (UnixMs, Duration),
) -> Result<&EventView, Code> {
    let view = view.ok_or(Code::Unavailable)?;
    // A process that is cut off must not go on opening an event that was closed meanwhile.
    let stale = u128::from(stale_ms_max) < uptime.saturating_sub(view.confirmed).as_millis();
    let opens = view.event.steering.rules.at(now).switches.opens && !view.awaits_catch_up;
    if stale || view.event.build != build || !opens { Err(Code::Unavailable) } else { Ok(view) }
}

/// Checks that a ticket of `slot` may be opened at `now`. There is no check against the slot's start:
/// a ticket in hand proves that its issuer thought the slot had started, and clocks differ.
pub(super) fn window(event: &EventRecord, slot: SlotNo, now: UnixMs) -> Result<(), Code> {
    let window = event.slots.iter().find(|window| window.slot == slot).ok_or(Code::BadTicket)?;
    if !event.accepts_opens(now) {
        return Err(Code::Closed);
    }
    if now <= event.tickets_end(window) { Ok(()) } else { Err(Code::Expired) }
}

pub(super) fn record_code(error: &RecordError) -> Code {
    match error {
        RecordError::Revoked(_) => Code::KeyRevoked,
        RecordError::NotWhitelisted(_) => Code::KeyUnlisted,
        _ => Code::BadTicket,
    }
}

pub(super) enum Answer {
    New,
    /// Accepted before with this amount, and not settled yet.
    Waits(Fen),
    /// Only the books can tell what came of it.
    Settled,
}

pub(super) fn answer(
    user: &User,
    packet: PacketId,
    slot: SlotNo,
    enqueued: &Result<Enqueued, QueueError>,
) -> Result<Answer, Code> {
    match enqueued {
        Ok(Enqueued::New) => Ok(Answer::New),
        Ok(Enqueued::Duplicate { body: None }) => Ok(Answer::Settled),
        Ok(Enqueued::Duplicate { body: Some(body) }) => match Opening::decode(body) {
            Ok(first) if first.packet == packet && first.owner() == *user => Ok(Answer::Waits(first.amount)),
            // Something else was put under this opening's id: it is taken, and reconcile will tell.
            _ => Err(Code::AlreadyOpened),
        },
        Err(QueueError::Capped(cap)) => {
            Err(Code::LimitReached(ReachedLimit { kind: kind_of(cap), packets: cap.limit, slot }))
        }
        Err(QueueError::Unknown(_)) => Err(Code::Unknown),
        Err(QueueError::Unavailable(_) | QueueError::Refused(_) | QueueError::Denied(_)) => {
            Err(Code::Unavailable)
        }
    }
}

pub(super) fn booked(row: &Row, user: &User) -> Result<(), Code> {
    if row.owner() != *user {
        return Err(Code::AlreadyOpened);
    }
    match row.state {
        RowState::Pending | RowState::Credited => Ok(()),
        RowState::Rejected(Reason::KeyRevoked) => Err(Code::KeyRevoked),
        RowState::Rejected(Reason::KeyUnlisted) => Err(Code::KeyUnlisted),
        RowState::Rejected(Reason::Closed) => Err(Code::Closed),
        RowState::Rejected(_) => Err(Code::BadTicket),
    }
}

//! Serves shakes: gathers the facts, lets `shake` decide, then takes a record and seals it.
//!
//! Nothing here waits for the network or the disk. A shake holds the lock of its user's shard, so the
//! per-user limits are exact on this node.
//!
//! An answer can get lost. So the node sends a user's last ticket again, byte for byte, until the user opens
//! it or presents a history that names it. A user without a history must open one packet before winning
//! another.
//!
//! Invariant: a record that was taken is sealed to at most one user.

mod taking;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use access_client::wire::{ClosedReason, ListedPacket, PublicAddress, ShakeAnswer, Shaken, WonPacket, date};
use arc_swap::{ArcSwap, ArcSwapOption};
use ticket::allowance::{Chances, Participant};
use ticket::control::{EventRecord, SlotWindow};
use ticket::id::{BatchId, PacketId, UserId};
use ticket::journal::{Issues, JournalEntry};
use ticket::seal::{Issue, NodeSealer, SealNumber, Sealed};
use ticket::user::{User, UserName};
use ticket::user_limits::{LimitKind, ReachedLimit};
use world::UnixMs;
use world::mutant::{Mutant, armed};
use world::rng::mix;

use self::taking::{Taken, take};
use crate::exposures::Exposures;
use crate::journal::Journal;
use crate::pacing::{self, LastShare};
use crate::period_wins::PeriodWins;
use crate::shake::{
    CLAIMING_RETRY_MS, Facts, Terms, consolation, is_eligible, phase, reached_limit, too_soon_ms,
};
use crate::shelf::{Demand, ShelfRange};
use crate::sponsor_wins::LeftRecord;
use crate::status::Counters;
use crate::ticket_history::{HistorySealer, TicketHistory};
use crate::user_state::{PendingTicket, UserState, UserStates};

/// Log target that gets one `debug` event for each issued record.
pub const ISSUED: &str = "access::issued";

/// Everything that is needed to serve shakes at one moment. It is immutable and replaced as a whole.
#[derive(Clone)]
pub struct IssuerSnapshot {
    pub event: Arc<EventRecord>,
    pub terms: Arc<Terms>,
    pub exposures: Arc<Exposures>,
    pub users: Arc<UserStates>,
    /// Ranges on the shelf, in the order they were claimed.
    pub ranges: Vec<Arc<ShelfRange>>,
    pub last_share: Arc<LastShare>,
    pub sealer: Arc<NodeSealer>,
    pub journal: Arc<Journal>,
    pub histories: Arc<HistorySealer>,
}

impl IssuerSnapshot {
    fn can_open(&self, ticket: &PendingTicket, now: UnixMs) -> bool {
        let window = self.event.slots.iter().find(|window| window.slot == ticket.slot);
        self.event.accepts_opens(now) && window.is_some_and(|window| now < self.event.tickets_end(window))
    }

    #[inline]
    fn show(&self, user: UserId, state: &UserState, ticket: &PendingTicket) -> WonPacket {
        let last_ticket = SealNumber::of(&ticket.sealed);
        let history = TicketHistory { wins: state.wins, periods: state.periods, last_ticket };
        let look = self.terms.looks.get(&ticket.batch);
        let kind = look.map(|look| look.kind);
        let page = look.and_then(|look| look.page.clone());
        let sponsor = look.map(|look| look.sponsor.clone());
        WonPacket { ticket: ticket.sealed, kind, page, sponsor, history: self.histories.seal(user, &history) }
    }
}

#[derive(Clone, Copy)]
struct Call<'a> {
    snapshot: &'a IssuerSnapshot,
    user: UserId,
    name: Option<&'a UserName>,
    /// The allowance in the token.
    allowance: Option<u32>,
    /// Version of the resources that the client has; 0 for none.
    resources: u32,
    now: UnixMs,
    uptime: Duration,
}

pub struct Issuer {
    snapshot: ArcSwapOption<IssuerSnapshot>,
    idle: AtomicBool,
    /// True until the files of the running or the next slot have arrived.
    pub(crate) lacks_files: AtomicBool,
    quota_level_ns: AtomicU64,
    /// Uptime from which no record is taken.
    pub(crate) permitted_until_ms: AtomicU64,
    /// True while a restored cluster may be issuing the same records.
    pub(crate) is_held: AtomicBool,
    /// Differs between nodes, so that they make different random choices.
    salt: u64,
    left: LeftRecord,
    pub counters: Counters,
    pub demand: Demand,
    /// The addresses that the event's description lists.
    pub(crate) addresses: ArcSwap<Vec<PublicAddress>>,
}

impl Issuer {
    /// Makes an issuer without a snapshot.
    pub fn new(salt: u64) -> Issuer {
        Issuer {
            snapshot: ArcSwapOption::empty(),
            idle: AtomicBool::new(false),
            lacks_files: AtomicBool::new(false),
            quota_level_ns: AtomicU64::new(0),
            permitted_until_ms: AtomicU64::new(u64::MAX),
            is_held: AtomicBool::new(false),
            salt,
            left: LeftRecord::default(),
            counters: Counters::default(),
            demand: Demand::default(),
            addresses: ArcSwap::default(),
        }
    }

    /// Serves from this snapshot from now on; `None` closes the issuer.
    pub fn set_snapshot(&self, snapshot: Option<Arc<IssuerSnapshot>>) {
        self.snapshot.store(snapshot);
    }

    pub fn set_idle(&self, idle: bool) {
        self.idle.store(idle, Ordering::Relaxed);
    }

    pub fn snapshot(&self) -> Option<Arc<IssuerSnapshot>> {
        self.snapshot.load_full()
    }

    /// Serves a shake. `resources` is the client's version of the resources, or 0 for none. `time` is the one
    /// clock reading that a call uses for its session, its shake and its answer.
    pub(crate) fn shake_with(
        &self,
        user: &User,
        allowance: Option<u32>,
        history: Option<&str>,
        resources: u32,
        time: (UnixMs, Duration),
    ) -> ShakeAnswer {
        let answer = self.answer(user, allowance, history, resources, time);
        self.counters.shaken(&answer.shaken);
        answer
    }

    /// Returns a user's chances by the count of this node, which includes packets that were never opened.
    pub(crate) fn chances(&self, participant: &Participant, now: UnixMs) -> Option<Chances> {
        let snapshot = self.snapshot()?;
        let state = snapshot.users.get(participant.user.id)?;
        let window = snapshot.event.slots.iter().find(|window| now < window.end_ms)?;
        let period = snapshot.terms.period_of(window.slot).unwrap_or_default();
        let allowance = participant.allowance_in(&snapshot.event.event, snapshot.terms.default_allowance);
        snapshot.terms.chances(allowance, state.wins, &state.periods.within(period))
    }

    /// Returns the ticket that this node would send to `user` again, unless its packet is among `opened`.
    pub(crate) fn won(&self, user: UserId, opened: &[ListedPacket], now: UnixMs) -> Option<WonPacket> {
        let snapshot = self.snapshot()?;
        let state = snapshot.users.get(user)?;
        let pending = state.pending.as_deref().filter(|pending| snapshot.can_open(pending, now))?;
        let record = snapshot.sealer.record_in(user, &pending.sealed).ok()?;
        let is_it = |id: PacketId| (id.batch, id.serial) == (record.batch(), record.serial());
        (!opened.iter().any(|listed| is_it(listed.packet))).then(|| snapshot.show(user, &state, pending))
    }

    /// Notes that `user` has received this ticket, so that it is not issued again.
    pub fn received(&self, user: UserId, ticket: &Sealed) {
        if let Some(snapshot) = &*self.snapshot.load() {
            snapshot.users.received(user, SealNumber::of(ticket));
        }
    }

    /// Gives `user` the chance back that a refused ticket has cost. `reached` is the limit per sponsor, if that has
    /// refused it.
    pub(crate) fn take_back(&self, user: UserId, ticket: &Sealed, reached: Option<u32>) {
        let Some(snapshot) = self.snapshot().filter(|it| it.users.get(user).is_some()) else { return };
        snapshot.users.with(user, |state, _| {
            let Some(pending) = state.take_back(ticket) else { return };
            let Some(sponsor_id) = snapshot.terms.sponsors.get(&pending.batch) else { return };
            let sponsors = state.sponsors_mut();
            sponsors.set(*sponsor_id, reached.unwrap_or(sponsors.of(*sponsor_id).saturating_sub(1)));
        });
    }

    /// Records how many packets the queue has counted for `user`, so that the node issues none that cannot be
    /// opened. Counts never shrink, but an allowance, or a limit that a rule has lowered, may rise.
    pub(crate) fn note_limit(&self, user: UserId, reached: ReachedLimit, now: UnixMs) {
        let guard = self.snapshot.load();
        let Some(snapshot) = guard.as_ref() else { return };
        let period = snapshot.terms.period_of(reached.slot).unwrap_or_default();
        let counted = match reached.kind {
            LimitKind::Event => {
                return snapshot.users.with(user, |state, _| state.wins = state.wins.max(reached.packets));
            }
            LimitKind::Day => PeriodWins { period, in_slot: 0, on_day: reached.packets },
            LimitKind::Slot => PeriodWins { period, in_slot: reached.packets, on_day: 0 },
            // `take_back` has counted that.
            LimitKind::Sponsor => return,
        };
        let running =
            phase(&snapshot.event, now).ok().and_then(|window| snapshot.terms.period_of(window.slot));
        let running = running.unwrap_or(period);
        snapshot.users.with(user, |state, _| state.periods = state.periods.merged(counted, running));
    }

    /// Records that `user` has opened these packets, perhaps at other nodes.
    pub(crate) fn note_opened(&self, user: UserId, opened: &[ListedPacket]) {
        let Some(snapshot) = self.snapshot() else { return };
        let own = opened.iter().filter(|listed| listed.packet.build_tag == snapshot.event.build.tag());
        let count = u32::try_from(own.count()).expect("a page is short");
        snapshot.users.with(user, |state, _| state.wins = state.wins.max(count));
    }

    /// Records the sponsors of packets that `user` has opened, perhaps at other nodes.
    pub(crate) fn note_sponsors(&self, user: UserId, opened: &[ListedPacket]) {
        let Some(snapshot) = self.snapshot().filter(|it| it.terms.limits.sponsor.is_some()) else { return };
        let own = opened.iter().filter(|listed| listed.packet.build_tag == snapshot.event.build.tag());
        let sponsors =
            Vec::from_iter(own.filter_map(|listed| snapshot.terms.sponsors.get(&listed.packet.batch)));
        for sponsor_id in &sponsors {
            let count = u32::try_from(sponsors.iter().filter(|id| *id == sponsor_id).count())
                .expect("a page is short");
            snapshot.users.with(user, |state, _| state.sponsors_mut().raise(**sponsor_id, count));
        }
    }

    fn answer(
        &self,
        shaker: &User,
        allowance: Option<u32>,
        history: Option<&str>,
        resources: u32,
        (now, uptime): (UnixMs, Duration),
    ) -> ShakeAnswer {
        let guard = self.snapshot.load();
        let Some(snapshot) = guard.as_ref() else {
            let reason = self.idle.load(Ordering::Relaxed).then_some(ClosedReason::NotAnnounced);
            return Shaken::Closed { reason, next_slot_at: None }.into();
        };
        let user = shaker.id;
        let call = Call { snapshot, user, name: shaker.name.as_ref(), allowance, resources, now, uptime };
        let carried = history.and_then(|history| {
            let opened = snapshot.histories.open(user, history);
            if opened.is_none() {
                self.counters.history_rejected.fetch_add(1, Ordering::Relaxed);
            }
            opened
        });
        match phase(&snapshot.event, call.now) {
            Ok(window) => snapshot.users.with(user, |state, issued| {
                let carried = carried.filter(|history| !state.is_outdated(history));
                state.learn(carried.as_ref());
                if let Some(period) = snapshot.terms.period_of(window.slot) {
                    let carried = carried.map(|history| history.periods).unwrap_or_default();
                    state.periods = state.periods.merged(carried, period);
                }
                self.serve(call, window, (state, issued))
            }),
            Err((reason, next_slot_at)) => {
                let again = snapshot.users.get(user).and_then(|mut state| {
                    state.learn(carried.as_ref());
                    Some(packet(call, &state, self.issue_again(call, &state)?))
                });
                let next_slot_at = next_slot_at.and_then(date);
                again.unwrap_or(Shaken::Closed { reason: Some(reason), next_slot_at }).into()
            }
        }
    }

    fn serve(
        &self,
        call: Call<'_>,
        window: &SlotWindow,
        (state, issued): (&mut UserState, &mut Issues),
    ) -> ShakeAnswer {
        let Call { snapshot, user, name, allowance, resources, now, uptime } = call;
        let uptime_ms = u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX);
        let uptime_ns = u64::try_from(uptime.as_nanos()).unwrap_or(u64::MAX);
        let quota = |level_ns| pacing::admit(level_ns, uptime_ns, snapshot.terms.quota_per_s);
        let facts = Facts {
            terms: &snapshot.terms,
            exposures: &snapshot.exposures,
            resources,
            since_last_ms: state.last_shake_ms.map(|last_ms| uptime_ms.saturating_sub(last_ms)),
            wins: state.wins,
            periods: state.periods,
            allowance: allowance.or(snapshot.terms.default_allowance),
            quota_open: quota(self.quota_level_ns.load(Ordering::Relaxed)).is_some()
                || armed(Mutant::QuotaIgnored),
            draw: mix(self.salt ^ user.0.rotate_left(32) ^ uptime_ns),
        };
        if let Some(retry_after_ms) = too_soon_ms(&facts) {
            return Shaken::Throttled { retry_after_ms }.into();
        }
        let last_shake_ms = state.last_shake_ms.replace(uptime_ms);
        if let Some(pending) = self.issue_again(call, state) {
            return packet(call, state, pending).into();
        }
        // A packet that no journal keeps is not paid. This answer sends the client to another node.
        if snapshot.journal.fault().is_some() || self.is_held.load(Ordering::Relaxed) {
            return Shaken::Closed { reason: None, next_slot_at: None }.into();
        }
        if is_eligible(&facts) && uptime_ms < self.permitted_until_ms.load(Ordering::Relaxed) {
            let taken = take(snapshot, (window, now), state, &self.left);
            if let Taken::Record(range, index) = taken {
                assert!(
                    snapshot.terms.has_room(state.wins, &state.periods),
                    "a packet beyond the user's limit"
                );
                // A lost race lets one extra packet through, which is harmless: the quota protects capacity,
                // not money. A level that is not ahead of now limits nothing and is not stored. So while the
                // quota is far from binding, the cores only read it.
                let next = |level_ns| quota(level_ns).filter(|next_ns| uptime_ns < *next_ns);
                let _ = self.quota_level_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
                snapshot.journal.add(issued, JournalEntry { file: range.place.file, index, user }, name);
                return self.seal(call, range, index, state).into();
            }
            self.counters.missed();
            let is_claiming = matches!(taken, Taken::NoneDue) && self.demand.miss(now);
            if self.lacks_files.load(Ordering::Relaxed) {
                return Shaken::Closed { reason: None, next_slot_at: None }.into();
            }
            if is_claiming {
                state.last_shake_ms = last_shake_ms;
                return Shaken::Throttled { retry_after_ms: CLAIMING_RETRY_MS }.into();
            }
        }
        ShakeAnswer { shaken: show_consolation(&facts), limit: reached_limit(&facts) }
    }

    fn seal(&self, call: Call<'_>, range: &ShelfRange, index: u32, state: &mut UserState) -> Shaken {
        let slot = range.place.slot;
        let file = range.place.file;
        let record = range.records.record(index).expect("a range on the shelf has all its records");
        let issue = Issue { record, slot, file, index, issued_ms: call.now };
        let Some(sealed) = call.snapshot.sealer.seal(call.user, &issue) else {
            // The record is skipped, never repeated.
            let reason = "this node has sealed 2^48 tickets since it started: restart it";
            tracing::error!(%slot, index, reason, "a record could not be sealed and was skipped");
            self.counters.spoiled.fetch_add(1, Ordering::Relaxed);
            return Shaken::Throttled { retry_after_ms: CLAIMING_RETRY_MS };
        };
        // Before the answer leaves, so that records of lost answers are logged too.
        let SealNumber { node, boot_epoch, counter } = SealNumber::of(&sealed);
        tracing::debug!(
            target: ISSUED, user = call.user.0, slot = slot.0, file = file.0, index, node, boot_epoch, counter
        );
        state.wins += 1;
        if call.snapshot.terms.period_of(slot).is_some() {
            state.periods.count_one();
        }
        count_sponsor(&call.snapshot.terms, record.batch(), state);
        let pending = PendingTicket { sealed, slot, batch: record.batch() };
        state.pending = Some(pending.into());
        packet(call, state, &pending)
    }

    /// Returns the user's last ticket if it may have been lost and can still be opened, and counts the
    /// repeat.
    fn issue_again<'a>(&self, call: Call<'_>, state: &'a UserState) -> Option<&'a PendingTicket> {
        let pending = state.pending.as_ref().filter(|pending| call.snapshot.can_open(pending, call.now))?;
        self.counters.repeated.fetch_add(1, Ordering::Relaxed);
        Some(pending)
    }
}

fn count_sponsor(terms: &Terms, batch: BatchId, state: &mut UserState) {
    if let Some(sponsor_id) = terms.limits.sponsor.and_then(|_| terms.sponsors.get(&batch)) {
        let sponsors = state.sponsors_mut();
        sponsors.set(*sponsor_id, sponsors.of(*sponsor_id).saturating_add(1));
    }
}

/// Shows a page, or nothing, to a user who has won no packet.
fn show_consolation(facts: &Facts<'_>) -> Shaken {
    let Some(page) = consolation(facts) else { return Shaken::Nothing };
    facts.exposures.show(page);
    let kind = facts.terms.rules.shows.get("page").copied();
    let sponsor = facts.terms.page_sponsors.get(page).cloned();
    Shaken::Page { page: page.to_owned(), kind, sponsor }
}

fn packet(call: Call<'_>, state: &UserState, ticket: &PendingTicket) -> Shaken {
    Shaken::Packet(call.snapshot.show(call.user, state, ticket))
}

#[cfg(test)]
mod price;

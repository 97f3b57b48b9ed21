//! The opener: turns a sealed ticket in a user's hand into a durable opening.
//!
//! The queue enforces limits in the log entry that would accept the opening, so an acknowledged open is never
//! revoked for exceeding a limit. A repeated open gets the same answer from any opener, even after the ticket
//! expires. The answer comes from the queue's deduplication or, after settlement, from the books.
//!
//! An opener that is not also a settler has no data keys for finished slots. It asks a settler for the amount
//! of such a packet ([`LateOpen`]).
//!
//! Invariant: `Ok` means the opening is durable on two zones under this user's name.

pub mod decide;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvsvr::api::Kv;
use queue::api::{Cap, Count, NewMessage, Queue};
use ticket::allowance::{Chances, Participant};
use ticket::control::{EventRecord, EventState};
use ticket::id::{PacketId, SlotNo, UserId};
use ticket::money::Fen;
use ticket::open::{OpenKeyring, RecordError};
use ticket::opening::Opening;
use ticket::proof::{PROOF_LEN, Proof};
use ticket::record::AMOUNT_FEN_MAX;
use ticket::seal::{Issue, Unsealer};
use ticket::user::User;
use tokio::sync::{mpsc, oneshot, watch};
use world::mutant::{Mutant, armed};
use world::net::at_home;
use world::{NodeId, UnixMs};

use crate::events;
use crate::keyspace::{self, BuildTag};
use crate::limits::Limits;
use crate::row::Row;
use decide::{Answer, Code, EventView};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    pub packet: PacketId,
    pub amount: Fen,
    /// True if the same user had opened it before.
    pub again: bool,
}

/// State of the event for openers and settlers.
#[derive(Clone)]
pub struct EventWatches {
    /// The event; `None` until first read. Sent again at least twice per [`STALE_MS_MAX`].
    pub event: watch::Receiver<Option<Arc<EventView>>>,
    pub keys: watch::Receiver<Arc<OpenKeyring>>,
}

/// Maximum age of the event view. With an older view, no packet is opened.
pub const STALE_MS_MAX: u64 = 30_000;

/// The amount of an opening that is sent to a settler to learn the true one. The format has no way to leave it out.
const UNKNOWN_AMOUNT: Fen = Fen::new(1);

/// A settler's answer about an opening.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrueAmount {
    /// An access node issued the packet, whose record has this amount.
    Genuine(Fen),
    /// No access node issued this opening, or its record is not authentic.
    Forged,
}

/// An open whose data key the opener does not have.
pub struct LateOpen {
    /// The opening. Settlers ignore its amount.
    pub opening: Opening,
    /// Channel for the result of [`amount_of`](crate::settle::Settler::amount_of). It is dropped if no
    /// settler knows the amount.
    pub amount: oneshot::Sender<TrueAmount>,
}

pub struct PacketOpener {
    queue: Arc<dyn Queue>,
    kv: Arc<dyn Kv>,
    unsealer: Unsealer,
    watches: EventWatches,
    late: Option<mpsc::Sender<LateOpen>>,
}

impl PacketOpener {
    /// Returns an opener. `kv` is asked only for packets that are opened again, or too late.
    pub fn new(
        queue: Arc<dyn Queue>,
        kv: Arc<dyn Kv>,
        unsealer: Unsealer,
        watches: EventWatches,
    ) -> PacketOpener {
        PacketOpener { queue, kv, unsealer, watches, late: None }
    }

    /// Makes the opener send opens to `late` when it lacks their data key. If that channel is full, the user
    /// must retry.
    #[must_use]
    pub fn asking(self, late: Option<mpsc::Sender<LateOpen>>) -> PacketOpener {
        PacketOpener { late, ..self }
    }

    /// Returns true if `sealed` is a ticket of this opener's build for `user`.
    pub fn is_ours(&self, user: UserId, sealed: &[u8]) -> bool {
        self.unsealer.open(user, sealed).is_ok()
    }

    /// Returns the chances of a user with these counts in the queue; `None` if no slot is left.
    pub fn chances(&self, participant: &Participant, counts: &[Count], now: UnixMs) -> Option<Chances> {
        let view = self.watches.event.borrow().clone()?;
        view.chances(participant, counts, now)
    }

    /// Opens `sealed` for a user. A retry is safe after any answer. `now` is the wall-clock time, and
    /// `uptime` is that of this process.
    pub async fn open(
        &self,
        participant: impl Into<Participant>,
        sealed: &[u8],
        (now, uptime): (UnixMs, Duration),
    ) -> Result<Opened, Code> {
        let participant: Participant = participant.into();
        let user = &participant.user;
        let keys = self.watches.keys.borrow().clone();
        let view = self.watches.event.borrow().clone();
        let view = decide::current(view.as_deref(), keys.build(), STALE_MS_MAX, (now, uptime))?;
        let issued = self.unsealer.open(user.id, sealed).map_err(|_| Code::BadTicket)?;
        let opening = match self.verify(&view.event, &keys, user, &issued, now).await {
            Ok(opening) => opening,
            Err(code) if code.retryable() => return Err(code),
            Err(Code::BadTicket | Code::KeyUnlisted) if self.is_outdated(&view.event, &keys).await => {
                return Err(Code::Unavailable);
            }
            Err(Code::BadTicket) => return Err(Code::BadTicket),
            // It may have been opened in time.
            Err(late) => {
                let (Issue { record, slot, .. }, _, proof) = &issued;
                let packet = record.packet_id(keys.build());
                if matches!(late, Code::Expired | Code::Closed)
                    && let Some(opened) = self.ask_queue(user, packet, *slot, proof).await?
                {
                    // A batch outlives callers who gave up, and may have reached the queue after the refund.
                    // Only settlement can tell.
                    let has_ended = view.event.state == EventState::Ended;
                    return if has_ended { Err(Code::Unknown) } else { Ok(opened) };
                }
                return self.ask_books(user, packet).await?.ok_or(late);
            }
        };
        let packet = opening.packet;
        // Catching up after a restore may have booked this packet under another proof, which the queue cannot match.
        if view.event.may_lack_claims(opening.slot)
            && let Ok(Some(opened)) = self.ask_books(user, packet).await
        {
            return Ok(opened);
        }
        let limits = view.limits_of(&participant, now);
        match self.enqueue(user, packet, opening.slot, message(&opening, &limits)).await? {
            Answer::New => Ok(Opened { packet, amount: opening.amount, again: false }),
            // The amount of the record, not the queue's.
            Answer::Waits(_) => Ok(Opened { packet, amount: opening.amount, again: true }),
            // Settled without a row, it was evidence of a forgery.
            Answer::Settled => self.ask_books(user, packet).await?.ok_or(Code::AlreadyOpened),
        }
    }

    /// Returns true if a ticket that an access node has sealed may belong to a newer edition than these.
    async fn is_outdated(&self, event: &EventRecord, keys: &OpenKeyring) -> bool {
        let kv = Arc::clone(&self.kv);
        let edition = keys.edition();
        let is_replaced = at_home(async move { events::is_outdated(&*kv, edition).await });
        event.edition() != edition || is_replaced.await.unwrap_or(true)
    }

    async fn verify(
        &self,
        event: &EventRecord,
        keys: &OpenKeyring,
        user: &User,
        &(issue, node, proof): &(Issue, NodeId, Proof),
        opened_ms: UnixMs,
    ) -> Result<Opening, Code> {
        let Issue { record, slot, file, index, issued_ms } = issue;
        decide::window(event, slot, opened_ms)?;
        let packet = record.packet_id(keys.build());
        let key = record.key_id();
        let with_amount = |amount| Opening {
            packet,
            user: user.id,
            name: user.name,
            amount,
            slot,
            file,
            index,
            key,
            record,
            issued_ms,
            opened_ms,
            node,
            proof,
        };
        let amount = match keys.open(issue.position(), &record) {
            Ok(opened) => {
                assert!(opened.id == packet, "the keyring opened another packet");
                assert!(opened.key == key, "the keyring used another key");
                opened.amount
            }
            Err(RecordError::Locked(_)) => self.ask_settlers(with_amount(UNKNOWN_AMOUNT)).await?,
            Err(error) => return Err(decide::record_code(&error)),
        };
        Ok(with_amount(amount))
    }

    async fn ask_settlers(&self, opening: Opening) -> Result<Fen, Code> {
        let (amount, told) = oneshot::channel();
        let late = self.late.as_ref().ok_or(Code::Unavailable)?;
        late.try_send(LateOpen { opening, amount }).map_err(|_| Code::Unavailable)?;
        match told.await {
            Ok(TrueAmount::Forged) => Err(Code::BadTicket),
            Ok(TrueAmount::Genuine(amount)) if (1..=AMOUNT_FEN_MAX).contains(&amount.get()) => Ok(amount),
            _ => Err(Code::Unavailable),
        }
    }

    async fn enqueue(
        &self,
        user: &User,
        packet: PacketId,
        slot: SlotNo,
        message: NewMessage,
    ) -> Result<Answer, Code> {
        let outcomes = self.queue.enqueue(vec![message]).await;
        assert!(outcomes.len() == 1, "the queue answers the one message, not {}", outcomes.len());
        decide::answer(user, packet, slot, &outcomes[0])
    }

    /// Returns the opening that was accepted and waits for settlement; `None` if there is none.
    async fn ask_queue(
        &self,
        user: &User,
        packet: PacketId,
        slot: SlotNo,
        proof: &Proof,
    ) -> Result<Option<Opened>, Code> {
        // The queue deduplicates before it counts. With a cap of 0 it reports a duplicate and accepts nothing
        // new.
        let caps = vec![Cap { scope: Bytes::new(), limit: 0 }];
        match self.enqueue(user, packet, slot, NewMessage { caps, ..envelope(user.id, packet, proof) }).await
        {
            Ok(Answer::Waits(amount)) => Ok(Some(Opened { packet, amount, again: true })),
            Err(code) if code.retryable() => Err(code),
            _ => Ok(None),
        }
    }

    /// Returns what the books say to a user who opens a packet again; `None` when it has no row.
    async fn ask_books(&self, user: &User, packet: PacketId) -> Result<Option<Opened>, Code> {
        let kv = Arc::clone(&self.kv);
        let read = at_home(async move { kv.read(vec![keyspace::row(packet)]).await });
        let found = read.await.map_err(|_| Code::Unknown)?;
        let Some(bytes) = found.into_iter().next().flatten() else { return Ok(None) };
        let row = Row::decode(packet, &bytes).map_err(|error| {
            tracing::error!(%error, "cannot answer an open because the packet's row is damaged");
            Code::Unknown
        })?;
        decide::booked(&row, user)?;
        Ok(Some(Opened { packet, amount: row.amount, again: true }))
    }
}

pub fn message(opening: &Opening, limits: &Limits) -> NewMessage {
    let body = Bytes::from(opening.encode());
    let Opening { packet, user, proof, .. } = opening;
    NewMessage { body, caps: limits.caps(packet.batch, opening.slot), ..envelope(*user, *packet, proof) }
}

/// Rejects a message whose route, key or id does not match the opening in its body. The queue would accept
/// such an opening more than once, and its counts would never match the books again. A message that holds no
/// opening passes, and becomes separate evidence.
pub fn check_envelope(message: &NewMessage) -> Result<(), String> {
    let Ok(Opening { packet, user, proof, .. }) = Opening::decode(&message.body) else { return Ok(()) };
    let NewMessage { route, key, dedup_id, .. } = envelope(user, packet, &proof);
    let is_own = (&route, &key, &dedup_id) == (&message.route, &message.key, &message.dedup_id);
    is_own
        .then_some(())
        .ok_or_else(|| format!("the message's route, key or id does not match its open of packet {packet}"))
}

/// Returns the route of all openings of `user` in a build.
pub fn route_of(tag: BuildTag, user: UserId) -> Bytes {
    [&tag[..], &user.0.to_be_bytes()].concat().into()
}

/// Returns the route, key and id of `user`'s opening of `packet`, without body and caps. Key and id consist
/// of packet and proof, so a caller without the ticket cannot replace or block the opening. With the user as
/// key, one stuck opening would block all of that user's others.
pub fn envelope(user: UserId, packet: PacketId, proof: &Proof) -> NewMessage {
    let proof: &[u8] = if armed(Mutant::IdWithoutProof) { &[] } else { proof };
    let id = Bytes::from([&packet.to_bytes()[..], proof].concat());
    let route = route_of(packet.build_tag, user);
    NewMessage { route, key: id.clone(), dedup_id: id, ..NewMessage::default() }
}

/// Reads packet and proof in the id of an opening; `None` for any other message.
pub(crate) fn named(dedup_id: &[u8]) -> Option<(PacketId, Proof)> {
    let (packet, proof) = dedup_id.split_last_chunk::<PROOF_LEN>()?;
    Some((PacketId::from_bytes(packet.try_into().ok()?), *proof))
}

#[cfg(test)]
mod tests;

//! Settles one batch: checks the openings, then sends their commands to the books.
//!
//! Invariant: a message counts as settled only when the books have answered its command.

use std::sync::atomic::Ordering;

use kvsvr::api::KvError;
use queue::api::{Delivery, NackCause};
use queue::receipt::Receipt;
use ticket::control::key_list_key;
use ticket::id::SlotNo;
use ticket::opening::Opening;
use ticket::user::NameKey;
use world::event_time::AGREE_WITHIN;

use super::Settler;
use super::check::{check, is_issued};
use super::claims::Claims;
use crate::books::Command;
use crate::row::{Reason, RowState, StoredError};
use crate::{keyspace, names};

/// `Ok` for a settled message, or the cause of its nack. The cause is `Message` if stored data blocks it,
/// which an operator must fix.
pub(super) type Outcome = Result<(), NackCause>;

impl Settler {
    /// Settles messages and returns their outcomes in order. It is safe to cancel: a later delivery finds
    /// what was done.
    pub(super) async fn settle(&self, deliveries: &[Delivery]) -> Result<Vec<Outcome>, KvError> {
        let mut outcomes = vec![Err(NackCause::Outage); deliveries.len()];
        let commands = self.commands(deliveries, &mut outcomes).await?;
        let groups = self.kv.data_groups();
        let calls: Vec<_> = commands.iter().flat_map(|(_, command)| command.calls(groups)).collect();
        assert!(calls.len() == commands.len(), "{} calls for {} openings", calls.len(), commands.len());
        let answers = self.kv.execute(calls, Some(&key_list_key(self.build))).await;
        assert!(answers.len() == commands.len(), "the KV answers every command");
        let mut is_answered = true;
        for ((place, command), answer) in commands.into_iter().zip(answers) {
            match answer {
                Ok(answer) => {
                    self.count(&command, &answer);
                    outcomes[place] = Ok(());
                }
                // The books know another key list. That is not the message's fault.
                Err(KvError::Refused(reason))
                    if matches!(
                        command,
                        Command::Settle(_, Some(Reason::KeyRevoked | Reason::KeyUnlisted))
                    ) =>
                {
                    tracing::warn!(%reason, "an open is not settled until this node has the current key list");
                }
                Err(KvError::Refused(reason)) => {
                    let seq = deliveries[place].seq;
                    tracing::error!(seq, %reason, "cannot settle an open because the books refuse it");
                    outcomes[place] = Err(NackCause::Message);
                }
                Err(error @ KvError::Denied(_)) => return Err(error),
                Err(KvError::Unavailable(_) | KvError::Unknown(_)) => is_answered = false,
            }
        }
        self.doubtful.store(!is_answered, Ordering::Relaxed);
        Ok(outcomes)
    }

    /// Returns the commands, each with the index of its message. A message that must wait, or whose claims
    /// are unreadable, has no command.
    async fn commands(
        &self,
        deliveries: &[Delivery],
        outcomes: &mut [Outcome],
    ) -> Result<Vec<(usize, Command)>, KvError> {
        let keys = self.watches.keys.borrow().clone();
        let openings: Vec<_> =
            deliveries.iter().map(|delivery| Opening::decode(&delivery.body).ok()).collect();
        let has_names = openings.iter().flatten().any(|opening| opening.name.is_some());
        let name_key = if has_names { self.name_key().await? } else { None };
        let judge = |opening: Opening| (opening, check(&keys, &self.proofs, name_key.as_ref(), &opening));
        let judged: Vec<_> = openings.into_iter().map(|opening| opening.map(judge)).collect();
        let issued = judged.iter().flatten().filter(|(_, reason)| reason.is_ok_and(is_issued));
        let issued: Vec<Opening> = issued.map(|(opening, _)| *opening).collect();
        let mut claims = self.claims.lock().await;
        claims.learn(&*self.kv, self.build, &issued).await?;
        let mut commands = Vec::new();
        for (place, (delivery, judged)) in deliveries.iter().zip(judged).enumerate() {
            let command = match judged {
                None => {
                    let partition =
                        Receipt::from_opaque(&delivery.receipt).map_or(0, |receipt| receipt.partition);
                    Ok(Some(Command::Keep(keyspace::unread(partition, delivery.seq, &delivery.body))))
                }
                // Its data key is not here yet.
                Some((_, Err(_))) => Ok(None),
                Some((opening, Ok(reason))) => self.command(&claims, opening, reason),
            };
            match command {
                Ok(command) => commands.extend(command.map(|command| (place, command))),
                Err(error) => {
                    tracing::error!(%error, "cannot settle an open because stored data is damaged");
                    outcomes[place] = Err(NackCause::Message);
                }
            }
        }
        Ok(commands)
    }

    /// Returns the cluster's name key, which is read until it exists.
    async fn name_key(&self) -> Result<Option<NameKey>, KvError> {
        if let Some(known) = self.name_key.get() {
            return Ok(Some(*known));
        }
        let found = names::name_key(&*self.kv).await?;
        Ok(found.map(|key| *self.name_key.get_or_init(|| key)))
    }

    /// Returns the command for an opening; `None` if its slot has not begun. That happens when a slot is
    /// moved just as it starts.
    fn command(
        &self,
        claims: &Claims,
        opening: Opening,
        reason: Option<Reason>,
    ) -> Result<Option<Command>, StoredError> {
        let reason = claims.check(&opening, reason)?;
        let waits = is_issued(reason) && !self.has_begun(opening.slot);
        Ok((!waits).then_some(Command::Settle(opening, reason)))
    }

    /// Returns true if packets of `slot` may be out by now, whichever clock is right.
    pub(super) fn has_begun(&self, slot: SlotNo) -> bool {
        let now = self.clock.now().plus(AGREE_WITHIN);
        self.watches.event.borrow().as_ref().is_some_and(|view| view.event.has_begun(slot, now))
    }

    /// Counts a settled message by the books' answer, which is empty if it was settled before.
    fn count(&self, command: &Command, answer: &[u8]) {
        if answer.is_empty() {
            return self.counters.count("again");
        }
        let Command::Settle(opening, _) = command else {
            tracing::error!("a message in the queue is not an open; it is kept as evidence");
            return self.counters.count("unread");
        };
        let Opening { packet, user, amount, .. } = opening;
        match RowState::from_bytes(answer) {
            None => {
                let answer = answer.escape_ascii();
                tracing::error!(%packet, %answer, "the books settled an open, but their answer is unreadable");
            }
            Some(RowState::Rejected(reason)) => {
                self.counters.count(reason.code());
                if reason.is_suspicious() {
                    // Never an honest user's doing: a stolen key, an insider, or a packet that was
                    // issued twice.
                    tracing::error!(%packet, %user, reason = reason.code(), "an open was rejected as a possible forgery");
                }
            }
            Some(state) => {
                self.amounts.add(state.name(), amount.get());
                self.counters.count(state.name());
            }
        }
    }
}

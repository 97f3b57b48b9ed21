//! Settles one batch: checks the openings, then sends their commands to the books.
//!
//! Invariant: a message counts as settled only when the books have answered its command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvsvr::api::KvError;
use queue::api::{Delivery, NackCause};
use queue::receipt::Receipt;
use ticket::control::key_list_key;
use ticket::open::RecordError;
use ticket::opening::Opening;
use ticket::user::NameKey;

use super::Settler;
use super::check::{check, is_issued};
use super::claims::Claims;
use super::served::Served;
use crate::books::Command;
use crate::row::{Reason, RowState, StoredError};
use crate::{events, keyspace, names};

/// `Ok` for a settled message, or the cause of its nack. The cause is `Message` if stored data blocks it,
/// which an operator must fix.
pub(super) type Outcome = Result<(), NackCause>;

/// A leased message.
struct Leased<'d> {
    /// Its index in the batch.
    place: usize,
    delivery: &'d Delivery,
    /// `None` if it holds no opening.
    opening: Option<Opening>,
}

impl Settler {
    /// Settles messages and returns their outcomes in order. It is safe to cancel: a later delivery finds
    /// what was done.
    pub(super) async fn settle(
        &self,
        builds: &[Arc<Served>],
        deliveries: &[Delivery],
    ) -> Result<Vec<Outcome>, KvError> {
        let mut outcomes = vec![Err(NackCause::Outage); deliveries.len()];
        let mut is_answered = true;
        for (served, messages) in builds.iter().zip(self.divide(builds, deliveries).await?) {
            if !messages.is_empty() {
                let commands = self.commands(served, &messages, &mut outcomes).await?;
                is_answered &= self.execute(served, commands, deliveries, &mut outcomes).await?;
            }
        }
        self.doubtful.store(!is_answered, Ordering::Relaxed);
        Ok(outcomes)
    }

    /// Divides messages among the builds. An opening of an unfinished event whose keys are not here is left
    /// out, so that it waits for a settler that has them. What belongs to no such event goes to the first
    /// build, whose checks turn it into evidence.
    async fn divide<'d>(
        &self,
        builds: &[Arc<Served>],
        deliveries: &'d [Delivery],
    ) -> Result<Vec<Vec<Leased<'d>>>, KvError> {
        let mut parts: Vec<Vec<Leased<'d>>> = builds.iter().map(|_| Vec::new()).collect();
        let tags = builds.iter().enumerate().map(|(part, served)| (served.build.tag(), Some(part)));
        let mut part_of: BTreeMap<_, _> = tags.collect();
        for (place, delivery) in deliveries.iter().enumerate() {
            let opening = Opening::decode(&delivery.body).ok();
            let tag = opening.map_or(builds[0].build.tag(), |opening| opening.packet.build_tag);
            let part = match part_of.get(&tag) {
                Some(part) => *part,
                None if events::is_unfinished(&*self.kv, tag).await? => {
                    tracing::warn!(
                        "opens of another event wait for a settler that has the keys of its build"
                    );
                    None
                }
                None => Some(0),
            };
            part_of.insert(tag, part);
            if let Some(part) = part {
                parts[part].push(Leased { place, delivery, opening });
            }
        }
        Ok(parts)
    }

    /// Sends one build's commands, and notes their outcomes. Returns true if the books answered all.
    async fn execute(
        &self,
        served: &Served,
        commands: Vec<(usize, Command)>,
        deliveries: &[Delivery],
        outcomes: &mut [Outcome],
    ) -> Result<bool, KvError> {
        let groups = self.kv.data_groups();
        let calls: Vec<_> = commands.iter().flat_map(|(_, command)| command.calls(groups)).collect();
        assert!(calls.len() == commands.len(), "{} calls for {} openings", calls.len(), commands.len());
        let answers = self.kv.execute(calls, Some(&key_list_key(served.build))).await;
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
        Ok(is_answered)
    }

    /// Returns the commands, each with the index of its message. A message that must wait, or whose claims
    /// are unreadable, has no command.
    async fn commands(
        &self,
        served: &Served,
        messages: &[Leased<'_>],
        outcomes: &mut [Outcome],
    ) -> Result<Vec<(usize, Command)>, KvError> {
        let keys = served.watches.keys.borrow().clone();
        // After the keys: those of an amendment arrive later than the view that says this.
        if served.awaits_deposits() {
            return Ok(Vec::new());
        }
        let openings: Vec<_> = messages.iter().map(|message| message.opening).collect();
        let has_names = openings.iter().flatten().any(|opening| opening.name.is_some());
        let name_key = if has_names { self.name_key().await? } else { None };
        let judge = |opening: Opening| (opening, check(&keys, &served.proofs, name_key.as_ref(), &opening));
        let mut judged: Vec<_> = openings.into_iter().map(|opening| opening.map(judge)).collect();
        let mut forged: Vec<_> = judged.iter_mut().flatten().collect();
        forged.retain(|(_, reason)| *reason == Ok(Some(Reason::Forged)));
        if !forged.is_empty() && events::is_outdated(&*self.kv, keys.edition()).await? {
            for (opening, reason) in forged {
                *reason = Err(RecordError::Locked(opening.key));
            }
        }
        let issued = judged.iter().flatten().filter(|(_, reason)| reason.is_ok_and(is_issued));
        let issued: Vec<Opening> = issued.map(|(opening, _)| *opening).collect();
        let mut claims = served.claims.lock().await;
        claims.learn(&*self.kv, served.build, &issued).await?;
        let mut commands = Vec::new();
        for (&Leased { place, delivery, .. }, judged) in messages.iter().zip(judged) {
            let command = match judged {
                None => {
                    let partition =
                        Receipt::from_opaque(&delivery.receipt).map_or(0, |receipt| receipt.partition);
                    Ok(Some(Command::Keep(keyspace::unread(partition, delivery.seq, &delivery.body))))
                }
                // Its data key is not here yet.
                Some((_, Err(_))) => Ok(None),
                Some((opening, Ok(reason))) => self.command(served, &claims, opening, reason),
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
        served: &Served,
        claims: &Claims,
        opening: Opening,
        reason: Option<Reason>,
    ) -> Result<Option<Command>, StoredError> {
        let reason = claims.check(&opening, reason)?;
        let waits = is_issued(reason) && !served.has_begun(opening.slot, self.clock.now());
        Ok((!waits).then_some(Command::Settle(opening, reason)))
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

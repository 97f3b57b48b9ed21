//! Releases credited packets for payment: adds them to their users' purses, and signs those.
//!
//! A purse lists its packets, so releasing a packet again changes nothing, and a release needs no memory of
//! earlier ones. It extends a purse only if that bears its own signature.
//!
//! Invariants: a signed purse holds distinct packets, each of which the caller has confirmed as this user's.
//! A release that would exceed the ceiling releases nothing. The payout log has it before the books do.
//!
//! Not here: the comparison of rows with plan and journals (`reconcile`).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt};
use kvsvr::api::{Kv, KvError};
use ticket::id::{BuildId, PacketId};
use ticket::manifest::Manifest;
use ticket::money::{Fen, Tally};
use ticket::sign::SigningKey;
use ticket::user::{Login, User};

use super::command::PurseCommand;
use super::id::PurseId;
use super::log::Reach;
use super::log::{Addition, Entry, LogError, PayoutLog, Reviews};
use super::purse::hold::{Hold, Review};
use super::purse::{CREDITS_MAX, Credit, Purse, Release};
use super::store::{self, StoreError};
use crate::bulk::{COMMANDS_PER_WRITE, WRITES_IN_FLIGHT};
use crate::cores;
use crate::limits::{Limits, UserCounts, kind_of};
use crate::row::Row;

/// Purses that each core signs before other tasks get their turn.
const SIGNED_PER_TURN: usize = 256;

/// Reason why nothing more was released. What was released stays so, and a retry is safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReleaseError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(
        "releasing {wanted} yuan more would exceed the ceiling of {ceiling} yuan; {released} yuan are released"
    )]
    Ceiling { ceiling: Fen, released: Fen, wanted: Fen },
}

impl From<KvError> for ReleaseError {
    fn from(error: KvError) -> ReleaseError {
        ReleaseError::Store(error.into())
    }
}

/// Reason why one user's new packets are not released.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("the purse of user {} does not bear finance's signature", .0.login())]
    NotSigned(User),
    #[error("user {} has more than {CREDITS_MAX} packets, the maximum that hongbao pays", .0.login())]
    TooMany(User),
    #[error("user {} has {opened} packets, but the limit for the {of} is {most}", .user.login())]
    OverLimit { user: User, of: &'static str, most: u32, opened: u32 },
}

/// Purses that are signed, and not yet stored.
#[derive(Debug, Default)]
pub struct Prepared {
    additions: Vec<Addition>,
    /// Packets that are new to their purses.
    pub new: Tally,
    /// Users who are left out.
    pub obstacles: Vec<Obstacle>,
}

impl Prepared {
    fn add(&mut self, addition: Addition) {
        addition.rows.iter().for_each(|row| self.new.add(row.amount));
        self.additions.push(addition);
    }

    /// Stores the purses. Their rows must be credited by now. `KvError::Refused` means that another release
    /// changed a purse meanwhile: prepare again.
    pub async fn commit(self, kv: &dyn Kv) -> Result<Tally, KvError> {
        let commands: Vec<PurseCommand> =
            self.additions.into_iter().map(|addition| PurseCommand::Release(addition.release)).collect();
        // Each purse has one command, so their order does not matter.
        let mut writes = Vec::new();
        for part in commands.chunks(COMMANDS_PER_WRITE) {
            writes.push(store::execute(kv, part));
        }
        let answers = stream::iter(writes).buffered(WRITES_IN_FLIGHT).concat().await;
        answers.into_iter().find_map(Result::err).map_or(Ok(self.new), Err)
    }
}

pub struct Releaser {
    build: BuildId,
    key: SigningKey,
    /// `None` if treasurers have accepted users beyond their limits.
    limits: Option<Limits>,
    log: Option<PayoutLog>,
    ceiling: Fen,
    /// False if others release at the same time, into logs of their own.
    is_alone: bool,
}

impl Releaser {
    /// Creates a releaser that signs with the build's finance key, up to a total of `ceiling` for the build.
    pub fn new(manifest: &Manifest, key: SigningKey, ceiling: Fen) -> Releaser {
        let limits = Some(Limits::of(manifest));
        Releaser { build: manifest.build, key, limits, log: None, ceiling, is_alone: true }
    }

    /// Leaves the build's total out of the log. Logs that are read while they grow would seem to lack releases.
    #[must_use]
    pub(crate) fn beside_others(self) -> Releaser {
        Releaser { is_alone: false, ..self }
    }

    /// Has every release written to `log` before it can be stored.
    #[must_use]
    pub fn keeping(self, log: PayoutLog) -> Releaser {
        Releaser { log: Some(log), ..self }
    }

    pub(crate) fn key(&self) -> &SigningKey {
        &self.key
    }

    pub fn ceiling(&self) -> Fen {
        self.ceiling
    }

    /// Counts limits by another edition of the build, which may have new sponsors and slots.
    pub fn adopt(&mut self, manifest: &Manifest) {
        assert_eq!(manifest.build, self.build, "an amendment keeps the build's id");
        if let Some(limits) = &mut self.limits {
            *limits = Limits::of(manifest);
        }
    }

    /// Lets the releaser pay users who hold more packets than the plan's limits allow.
    #[must_use]
    pub fn ignoring_limits(self) -> Releaser {
        Releaser { limits: None, ..self }
    }

    /// Signs the purses that gain one of these rows. The caller must have compared each row with the plan, and
    /// a journal or two treasurers must have confirmed its user, unless a killed process explains it.
    pub async fn prepare(&self, kv: &dyn Kv, rows: &[Row]) -> Result<Prepared, ReleaseError> {
        let mut prepared = Prepared::default();
        if rows.is_empty() {
            return Ok(prepared);
        }
        let mut by_user: BTreeMap<Login, Vec<&Row>> = BTreeMap::new();
        for row in rows {
            assert!(row.state.accepted(), "packet {} is rejected, and cannot be released", row.packet);
            by_user.entry(row.login()).or_default().push(row);
        }
        let ids: Vec<PurseId> = by_user.keys().map(|login| PurseId::of(self.build, login)).collect();
        let purses = store::purses(kv, &ids).await?;
        let mut users = by_user.into_values().zip(purses);
        while users.len() > 0 {
            let turn = users.by_ref().take(SIGNED_PER_TURN * cores::count()).collect();
            for extended in cores::map(turn, |(rows, purse)| self.extend(purse, rows)) {
                match extended {
                    Ok(Some(addition)) => prepared.add(addition),
                    Ok(None) => {}
                    Err(obstacle) => prepared.obstacles.push(*obstacle),
                }
            }
            tokio::task::yield_now().await;
        }
        let wanted = prepared.new.fen;
        if !wanted.is_zero() {
            let released = store::sums(kv, self.build).await?.released;
            if released.checked_add(wanted).is_none_or(|total| self.ceiling < total) {
                return Err(ReleaseError::Ceiling { ceiling: self.ceiling, released, wanted });
            }
            if let Some(log) = &self.log {
                keep_holds(kv, log, &prepared.additions).await?;
                let additions = prepared.additions.clone();
                let before = if self.is_alone { released } else { Fen::ZERO };
                log.keep_at(released, &Entry::Release { before, ceiling: self.ceiling, additions }).await?;
            }
        }
        Ok(prepared)
    }

    /// Signs one user's purse with those of the rows that it lacks. Returns `None` if it has them all.
    fn extend(&self, purse: Option<Purse>, mut rows: Vec<&Row>) -> Result<Option<Addition>, Box<Obstacle>> {
        let user = rows.first().expect("users come from rows").owner();
        let known = purse.map(|purse| purse.release);
        let mut credits = known.as_ref().map(|known| known.credits.clone()).unwrap_or_default();
        let mut packets: BTreeSet<PacketId> = credits.iter().map(|credit| credit.packet).collect();
        rows.retain(|row| packets.insert(row.packet));
        if rows.is_empty() {
            return Ok(None);
        }
        if known.is_some_and(|known| !known.is_signed_by(&self.key.verifying_key())) {
            return Err(Obstacle::NotSigned(user).into());
        }
        rows.sort_by_key(|row| (row.opened_ms, row.packet));
        credits.extend(rows.iter().map(|row| Credit {
            packet: row.packet,
            slot: row.slot,
            amount: row.amount,
        }));
        if CREDITS_MAX < credits.len() {
            return Err(Obstacle::TooMany(user).into());
        }
        self.check_limits(user, &credits)?;
        let release = Release::sign(self.build, user.login(), credits, &self.key);
        Ok(Some(Addition { release, rows: rows.into_iter().cloned().collect() }))
    }

    fn check_limits(&self, user: User, credits: &[Credit]) -> Result<(), Box<Obstacle>> {
        let Some(limits) = &self.limits else { return Ok(()) };
        let mut counts = UserCounts::default();
        for credit in credits {
            if let Some(cap) = counts.add(limits, credit.packet.batch, credit.slot) {
                let of = kind_of(&cap).name();
                return Err(
                    Obstacle::OverLimit { user, of, most: cap.limit, opened: counts.count(&cap) }.into()
                );
            }
        }
        Ok(())
    }
}

/// Logs the holds of the users who are being released. Somebody may have set them from a directory that a
/// catch-up will not have, and it would then release their money without them.
async fn keep_holds(kv: &dyn Kv, log: &PayoutLog, additions: &[Addition]) -> Result<(), ReleaseError> {
    let ids: Vec<PurseId> = additions.iter().map(|addition| addition.release.purse()).collect();
    let reviews = store::reviews(kv, &ids).await?;
    let mut held: BTreeMap<Hold, Vec<Login>> = BTreeMap::new();
    for (addition, review) in additions.iter().zip(reviews) {
        if let Some(Review::Held(hold)) = review {
            held.entry(hold).or_default().push(addition.release.login);
        }
    }
    for (hold, users) in held {
        log.keep_reviews(Reviews { review: Review::Held(hold), users, reach: Reach::ThisEvent }).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;

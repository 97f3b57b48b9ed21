//! Holds users' money for a review, lifts holds, and repeats both in a restored cluster.
//!
//! ```text
//!   for each batch of users:  read their reviews --> a control node stores a later one
//! ```
//! Invariant: a step succeeds only after the books have it. It never waits for the backup store, which gets it before
//! the next release.

use std::collections::BTreeSet;
use std::time::Duration;

use admin::backup::controls::{self, Look};
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::http::json_body;
use admin::money::holds::{
    HoldRequest, HoldStep, USERS_PER_REQUEST, check_build, check_lasting_users, check_reason,
};
use admin::money::support::Support;
use admin::money::{payout, store_error};
use data_encoding::HEXLOWER;
use futures_util::future::{BoxFuture, try_join_all};
use http::Method;
use kvsvr::api::Kv;
use payment::cash::CashBook;
use payment::payout::file::LeftOut;
use payment::payout::id::PurseId;
use payment::payout::log::{Reach, Reviews, SweptReviews};
use payment::payout::purse::Purse;
use payment::payout::purse::hold::Review;
use payment::payout::{lasting, store};
use payment::reconcile::recover::RecoverError;
use payment::row::RowState;
use serde::Serialize;
use ticket::id::BuildId;
use ticket::money::{self, Fen, Tally};
use ticket::user::Login;
use world::UnixMs;

use crate::build::BuildDir;

/// Time that a healthy node may take for each user.
const WORK_PER_USER: Duration = Duration::from_micros(500);
/// Users whose pending money is counted. The books have no index by user, so each takes calls of its own.
pub const PENDING_USERS_MAX: usize = 1_000;
const PENDING_USERS_AT_ONCE: usize = 32;
const PENDING_WITHIN: Duration = Duration::from_secs(10);
const LOGGED_WITHIN: Duration = Duration::from_secs(1);
const NOT_UPGRADED: &str = "not all nodes run a version of hongbao with holds: upgrade them first; `hongbao \
                            payout pause` stops all payments meanwhile";

/// The named users, and where their released money is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HoldReport {
    pub users: u64,
    /// Users who were held before the step.
    pub held_before: u64,
    /// Users who had a lasting hold before the step.
    pub lasting_before: u64,
    /// Users to whom nothing is released. A mistyped id is one of them.
    pub without_purse: u64,
    pub owed: Tally,
    /// Purses with an open order, which a back end or a bank may have already.
    pub open: LeftOut,
    pub paid: Tally,
    pub lapsed: Tally,
}

impl HoldReport {
    fn add(&mut self, purse: Option<&Purse>) {
        self.users += 1;
        let Some(purse) = purse else {
            self.without_purse += 1;
            return;
        };
        let sums = purse.sums();
        for (tally, fen) in
            [(&mut self.owed, sums.owed), (&mut self.paid, sums.paid), (&mut self.lapsed, sums.lapsed)]
        {
            if !fen.is_zero() {
                tally.add(fen);
            }
        }
        if purse.open_order().is_some() {
            self.open.add_part(purse, sums.sending);
        }
    }
}

/// The numbers of holds that a catch-up has set and lifted again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Replayed {
    pub held: u64,
    pub lifted: u64,
}

/// The number of some users who have opened a packet. A mistyped id is not among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownUsers {
    pub count: u64,
    /// False if users to whom nothing is released yet could not be counted.
    pub is_exact: bool,
}

/// An operator's or a treasurer's access to the holds of one build. It needs none of the build's keys.
pub struct Holds<'a> {
    pub connected: &'a Connected,
    pub kv: &'a dyn Kv,
    pub build: &'a BuildDir,
}

impl Holds<'_> {
    fn id(&self) -> BuildId {
        self.build.manifest.build
    }

    fn purse_ids(&self, users: &[Login]) -> Vec<PurseId> {
        users.iter().map(|user| PurseId::of(self.id(), user)).collect()
    }

    async fn check(&self, step: HoldStep) -> Result<()> {
        let is_too_late = CashBook::read(self.kv, self.id()).await?.is_handed_over();
        // Lasting holds also concern other events.
        if is_too_late && !matches!(step, HoldStep::Hold(Reach::Lasting) | HoldStep::Lift) {
            let message = "finance has this event's list for paying by hand, so a hold would stop nothing: tell finance";
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        check_build(self.kv, self.id()).await
    }

    async fn begin_report(&self, users: &[Login]) -> Result<HoldReport> {
        let lasting: BTreeSet<Login> = lasting::users(&lasting::read_all(self.kv).await?).collect();
        let lasting_before = users.iter().filter(|user| lasting.contains(user)).count() as u64;
        Ok(HoldReport { lasting_before, ..HoldReport::default() })
    }

    /// Reads where the money of these distinct users is. It changes nothing.
    pub async fn plan(&self, step: HoldStep, users: &[Login]) -> Result<HoldReport> {
        self.check(step).await?;
        let mut report = self.begin_report(users).await?;
        for some in users.chunks(USERS_PER_REQUEST) {
            let ids = self.purse_ids(some);
            self.count_held(&ids, &mut report).await?;
            self.count_money(&ids, &mut report).await?;
        }
        Ok(report)
    }

    /// Reads the money that these users have opened, and that is not released yet. Returns `None` if they are too
    /// many or the cluster does not tell, because a hold must work without the queue.
    pub async fn pending(&self, users: &[Login]) -> Option<Tally> {
        if users.len() > PENDING_USERS_MAX {
            return None;
        }
        tokio::time::timeout(PENDING_WITHIN, Box::pin(self.count_pending(users))).await.ok()?.ok()
    }

    /// Counts those of these distinct users whom the event knows.
    pub async fn known(&self, users: &[Login]) -> Result<KnownUsers> {
        let mut without_purse = Vec::new();
        for some in users.chunks(USERS_PER_REQUEST) {
            let purses = store::purses(self.kv, &self.purse_ids(some)).await.map_err(store_error)?;
            let pairs = some.iter().zip(purses);
            without_purse.extend(pairs.filter(|(_, purse)| purse.is_none()).map(|(user, _)| *user));
        }
        let released = (users.len() - without_purse.len()) as u64;
        let pending = if without_purse.is_empty() {
            Some(Tally::default())
        } else {
            self.pending(&without_purse).await
        };
        Ok(KnownUsers {
            count: released + pending.map_or(0, |tally| tally.count),
            is_exact: pending.is_some(),
        })
    }

    async fn count_pending(&self, users: &[Login]) -> Result<Tally> {
        let support = Support::connect(self.connected).await?;
        let mut tally = Tally::default();
        for some in users.chunks(PENDING_USERS_AT_ONCE) {
            let amounts = try_join_all(some.iter().map(|login| self.pending_of(&support, login))).await?;
            for fen in amounts.into_iter().filter(|fen| !fen.is_zero()) {
                tally.add(fen);
            }
        }
        Ok(tally)
    }

    async fn pending_of(&self, support: &Support<'_>, login: &Login) -> Result<Fen> {
        let Some(user) = payment::names::find(self.kv, *login).await? else { return Ok(Fen::ZERO) };
        let opens = support.opens(self.id(), &user).await?;
        let purse = store::purse(self.kv, self.id(), login).await.map_err(store_error)?;
        let valid = opens.packets.iter().filter(|open| !matches!(open.row.state, RowState::Rejected(_)));
        let opened = money::sum(valid.map(|open| open.row.amount))
            .context(ErrorKind::Other, "adding up a user's packets")?;
        let released = purse.map(|purse| purse.sums().released).unwrap_or_default();
        // A later open may have been released between the two reads.
        Ok(opened.checked_sub(released).unwrap_or_default())
    }

    /// Takes a step for these distinct users, and tells how many are done. It is safe to repeat.
    pub fn take<'a>(
        &'a self,
        step: HoldStep,
        users: &'a [Login],
        reason: &'a str,
        tell: &'a (dyn Fn(u64) + Sync),
    ) -> BoxFuture<'a, Result<HoldReport>> {
        Box::pin(async move {
            check_reason(reason)?;
            if step == HoldStep::Hold(Reach::Lasting) {
                check_lasting_users(users.len())?;
            }
            self.check(step).await?;
            let now = payout::report(self.connected).await?.now_ms;
            let mut report = self.begin_report(users).await?;
            for some in users.chunks(USERS_PER_REQUEST) {
                let done = report.users;
                let taken = self.take_batch(step, some, reason, now, &mut report).await;
                taken.map_err(|error| unfinished(error, done, users.len()))?;
                tell(report.users);
            }
            self.offer_to_store().await;
            Ok(report)
        })
    }

    /// Logs the holds, if this machine can do that at once.
    async fn offer_to_store(&self) {
        if let Ok(store) = self.connected.store() {
            // Otherwise the treasury does it, or the next step that moves money.
            let _ =
                tokio::time::timeout(LOGGED_WITHIN, controls::keep(&store, self.kv, Look::WithHolds)).await;
        }
    }

    async fn take_batch(
        &self,
        step: HoldStep,
        users: &[Login],
        reason: &str,
        now: UnixMs,
        report: &mut HoldReport,
    ) -> Result<()> {
        let ids = self.purse_ids(users);
        let latest = self.count_held(&ids, report).await?;
        // The latest review may have its time from a node whose clock is ahead.
        let review = step.review(reason, now.max(latest.plus(Duration::from_millis(1))));
        // Payers act on a lifted hold at once, and make orders until a new one is stored.
        if step == HoldStep::Lift {
            self.count_money(&ids, report).await?;
        }
        let reach = if let HoldStep::Hold(reach) = step { reach } else { Reach::Onward };
        self.send(&review, users, reason, reach).await?;
        if step != HoldStep::Lift {
            self.count_money(&ids, report).await?;
        }
        Ok(())
    }

    /// Counts the users who are held, and returns the time of the latest review of any of them.
    async fn count_held(&self, ids: &[PurseId], report: &mut HoldReport) -> Result<UnixMs> {
        let reviews = store::reviews(self.kv, ids).await.map_err(store_error)?;
        report.held_before += reviews.iter().flatten().filter_map(Review::hold).count() as u64;
        Ok(reviews.iter().flatten().map(Review::at).max().unwrap_or_default())
    }

    async fn count_money(&self, ids: &[PurseId], report: &mut HoldReport) -> Result<()> {
        for purse in store::purses(self.kv, ids).await.map_err(store_error)? {
            report.add(purse.as_ref());
        }
        Ok(())
    }

    async fn send(&self, review: &Review, users: &[Login], reason: &str, reach: Reach) -> Result<()> {
        self.post(review, &HoldRequest::new(reason, review.at(), users.to_vec(), reach)).await
    }

    async fn post(&self, review: &Review, request: &HoldRequest) -> Result<()> {
        let below = if review.hold().is_some() { "" } else { "/lift" };
        let path = format!("/v1/builds/{}/holds{below}", self.id());
        let users = request.users.len() + request.purses.len();
        let work = WORK_PER_USER.saturating_mul(u32::try_from(users).unwrap_or(u32::MAX));
        let answer: Result<()> =
            self.connected.call_any_for(work, Method::POST, &path, json_body(request)?).await;
        answer.map_err(|error| match error.kind {
            // The build exists, so it is the endpoint that the node lacks.
            ErrorKind::NotFound => OpError::new(ErrorKind::Refused, NOT_UPGRADED).with_cause(error),
            _ => error,
        })
    }

    /// Stores the reviews of the payout log that restored books lack.
    pub(crate) async fn replay(&self, dry_run: bool) -> Result<Replayed> {
        let log = self.build.payout_log();
        let mut replayed = Replayed::default();
        for entry in log.reviews().map_err(RecoverError::from)? {
            let Reviews { review, users, reach } = entry.map_err(RecoverError::from)?;
            let stored = store::reviews(self.kv, &self.purse_ids(&users)).await.map_err(store_error)?;
            let missing = outdated(&review, &users, &stored);
            let count = if review.hold().is_some() { &mut replayed.held } else { &mut replayed.lifted };
            // The sweeps below have the same decisions.
            if reach != Reach::Onward {
                *count += missing.len() as u64;
            }
            if dry_run {
                continue;
            }
            let reason = replayed_reason(&review);
            // This build may have a hold that the others lack.
            let unsent = if reach == Reach::ThisEvent { missing } else { users };
            for some in unsent.chunks(USERS_PER_REQUEST) {
                self.send(&review, some, reason, reach).await?;
            }
        }
        for entry in log.swept()? {
            let SweptReviews { review, purses } = entry?;
            let stored = store::reviews(self.kv, &purses).await.map_err(store_error)?;
            let missing = outdated(&review, &purses, &stored);
            let count = if review.hold().is_some() { &mut replayed.held } else { &mut replayed.lifted };
            *count += missing.len() as u64;
            for some in missing.chunks(USERS_PER_REQUEST).filter(|_| !dry_run) {
                let purses = some.iter().map(|purse| HEXLOWER.encode(&purse.to_bytes())).collect();
                let request =
                    HoldRequest::new(replayed_reason(&review), review.at(), Vec::new(), Reach::Onward);
                self.post(&review, &HoldRequest { purses, ..request }).await?;
            }
        }
        Ok(replayed)
    }
}

fn replayed_reason(review: &Review) -> &str {
    review.hold().map_or("catching up after a restore", |hold| hold.reason.as_str())
}

/// Returns the users whose stored reviews are older than this one.
fn outdated<T: Copy>(review: &Review, users: &[T], stored: &[Option<Review>]) -> Vec<T> {
    let pairs = users.iter().copied().zip(stored);
    pairs.filter(|(_, stored)| review.supersedes(stored.as_ref())).map(|(user, _)| user).collect()
}

fn unfinished(mut error: OpError, done: u64, users: usize) -> OpError {
    if done > 0 || error.is_transient() {
        error.message +=
            &format!("\nAt least {done} of {users} users are done; repeat the command, which is safe.");
    }
    error
}

//! Releases the credited rows that plan and journals confirm, in one run.
//!
//! A credited row proves nothing: settlers credit instant packets by themselves, and a settler may be stolen.
//! So every row is compared again before money leaves.
//!
//! ```text
//!   credited row                                                          result
//!   as planned, and an endorsed journal gives it to its user              released
//!   as planned and in no journal; its node had claimed it and is not      released
//!     revoked, and the report lists it
//!   any other                                                             left
//! ```
//! Rows are sorted by slice to be compared, and then by user, so that a user's packets become one order.
//! The run releases users in the order of their numbers, and stops before the first who exceeds the ceiling.
//!
//! Invariant: nothing is released before all rows are compared. A repeat releases only what is new.
//!
//! Limits: a report lists about a million credited rows that are in no journal. Any beyond those are left.
//!
//! Not here: signing, the ceiling and users' limits (`payout::releaser`).

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use kvsvr::api::{Kv, KvError};
use ticket::id::{BuildId, PacketId};
use ticket::keys::KeyList;
use ticket::money::Tally;
use ticket::user::Login;
use world::mutant::{Mutant, armed};

use super::credit::{CreditError, current_keys};
use super::journals::Journals;
use super::plan::{PlanFiles, PlanSlice};
use super::slices::{Slices, rows_in_state, sorted_row};
use super::spill::{Sorted, Sorter, SpillError};
use super::{ReconcileError, Report, Sources, Stage};
use crate::payout::id::PurseId;
use crate::payout::purse::CREDITS_MAX;
use crate::payout::releaser::{Obstacle, ReleaseError, Releaser};
use crate::payout::store;
use crate::row::{Row, RowState};

/// Rows after which a batch ends with its current user.
const ROWS_PER_BATCH: usize = if cfg!(test) { 4 } else { 2_048 };
/// Rows after which a batch ends even within a user, who then has more packets than a purse holds.
const ROWS_PER_BATCH_MAX: usize = ROWS_PER_BATCH + CREDITS_MAX;
/// Attempts to store a batch whose purses another release keeps changing.
const ATTEMPTS_MAX: u32 = 8;
const OBSTACLES_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleaseOutcome {
    /// Packets that were in no purse before.
    pub released: Tally,
    /// Credited packets that were left out, because they are not confirmed, their user is blocked, or they
    /// exceed the ceiling.
    pub left: Tally,
    /// True if confirmed packets were left out for the ceiling.
    pub is_at_ceiling: bool,
    /// Users whose new packets were left out.
    pub blocked_users: u64,
    /// The reasons for the first thousand of them.
    pub obstacles: Vec<Obstacle>,
}

/// Reason why releasing stopped. What was released stays released, and a retry is safe.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseRunError {
    #[error(transparent)]
    Rows(#[from] ReconcileError),
    #[error("{0}; nothing was released; copy the file again from where it was built")]
    File(String),
    #[error(transparent)]
    Keys(#[from] CreditError),
    #[error(transparent)]
    Spill(#[from] SpillError),
    #[error(transparent)]
    Purses(#[from] ReleaseError),
}

/// Releases the credited rows that plan and journals confirm. A row in no journal is released only if
/// `report` lists it, so treasurers must have accepted that report.
pub fn release<'a>(
    sources: &'a Sources,
    report: &'a Report,
    releaser: &'a Releaser,
) -> BoxFuture<'a, Result<ReleaseOutcome, ReleaseRunError>> {
    Box::pin(async move {
        let sources = &Sources { is_for_release: true, ..sources.clone() };
        let plan = PlanFiles::of(sources).map_err(ReconcileError::from)?;
        let mut outcome = ReleaseOutcome::default();
        let (mut confirmed, count) = confirm(sources, &plan, report, &mut outcome.left).await?;
        let mut done = 0;
        while let Some(rows) = next_batch(&mut confirmed)? {
            release_what_fits(&*sources.kv, plan.manifest.build, releaser, &rows, &mut outcome).await?;
            done += rows.len() as u64;
            sources.progress.tell(Stage::Releasing, done, Some(count));
        }
        Ok(outcome)
    })
}

/// Returns the rows that may be released, sorted by user, and their number. Adds the others to `left`.
async fn confirm(
    sources: &Sources,
    plan: &PlanFiles,
    report: &Report,
    left: &mut Tally,
) -> Result<(Sorted, u64), ReleaseRunError> {
    let (mut rows, count) = rows_in_state(sources, plan, RowState::Credited).await?;
    let mut journals = Journals::open(sources, &plan.manifest).await?;
    let mut slices = Slices::new(sources, plan, &mut journals).await?;
    let keys = current_keys(&*sources.kv, plan.manifest.build).await?;
    let mut confirmed = Sorter::new(sources);
    let mut compared = 0;
    while let Some(number) = rows.key()? {
        let slice = slices.load(number).await?;
        if let Some(fault) = slice.first_fault() {
            return Err(ReleaseRunError::File(fault));
        }
        while let Some(record) = rows.next_of(number)? {
            let row = sorted_row(record);
            if is_confirmed(&row, &slice, &journals, &keys, report) || armed(Mutant::InstantUnjudged) {
                confirmed.push(row.user.0, &[record])?;
            } else {
                left.accumulate(Tally::one(row.amount));
            }
            compared += 1;
        }
        sources.progress.tell(Stage::Comparing, compared, Some(count));
    }
    assert!(compared == count, "{compared} rows are compared of {count}");
    Ok((confirmed.finish()?, count - left.count))
}

fn is_confirmed(
    row: &Row,
    slice: &PlanSlice,
    journals: &Journals<'_>,
    keys: &KeyList,
    report: &Report,
) -> bool {
    match slice.judge(row) {
        Ok(true) => true,
        Ok(false) => {
            let is_claimed = journals.owner(row).is_some();
            let is_revoked = keys.nodes.contains(&row.node);
            is_claimed && !is_revoked && report.unconfirmed.contains(&row.packet)
        }
        Err(_) => false,
    }
}

/// Returns the rows of the next users; `None` after the last.
fn next_batch(confirmed: &mut Sorted) -> Result<Option<Vec<Row>>, SpillError> {
    let mut rows = Vec::new();
    while rows.len() < ROWS_PER_BATCH
        && let Some(user) = confirmed.key()?
    {
        while rows.len() < ROWS_PER_BATCH_MAX
            && let Some(record) = confirmed.next_of(user)?
        {
            rows.push(sorted_row(record));
        }
    }
    Ok((!rows.is_empty()).then_some(rows))
}

/// Releases the first users of a batch, as many as fit below the ceiling. A part that does not fit is halved.
async fn release_what_fits(
    kv: &dyn Kv,
    build: BuildId,
    releaser: &Releaser,
    rows: &[Row],
    outcome: &mut ReleaseOutcome,
) -> Result<(), ReleaseError> {
    let users: Vec<usize> = rows.chunk_by(|one, next| one.user == next.user).map(<[Row]>::len).collect();
    let mut users = users.as_slice();
    let mut rest = rows;
    let mut users_per_part = users.len();
    while !rest.is_empty() && !outcome.is_at_ceiling {
        let (first_users, later_users) = users.split_at(users_per_part.min(users.len()));
        let (part, later_rows) = rest.split_at(first_users.iter().sum());
        match release_all_or_none(kv, build, releaser, part, outcome).await {
            Ok(()) => {
                users = later_users;
                rest = later_rows;
            }
            Err(ReleaseError::Ceiling { .. }) if first_users.len() == 1 => outcome.is_at_ceiling = true,
            Err(ReleaseError::Ceiling { .. }) => users_per_part = first_users.len() / 2,
            Err(error) => return Err(error),
        }
    }
    outcome.left.accumulate(in_no_purse(kv, build, rest.iter().collect()).await?);
    Ok(())
}

async fn release_all_or_none(
    kv: &dyn Kv,
    build: BuildId,
    releaser: &Releaser,
    rows: &[Row],
    outcome: &mut ReleaseOutcome,
) -> Result<(), ReleaseError> {
    let mut prepared = releaser.prepare(kv, rows).await?;
    // A refused commit may have stored some purses, which a later attempt no longer counts.
    let new = prepared.new;
    let mut attempts = 0;
    let obstacles = loop {
        attempts += 1;
        let obstacles = std::mem::take(&mut prepared.obstacles);
        match prepared.commit(kv).await {
            Ok(_) => break obstacles,
            Err(KvError::Refused(_)) if attempts < ATTEMPTS_MAX => {
                prepared = releaser.prepare(kv, rows).await?
            }
            Err(error) => return Err(error.into()),
        }
    };
    outcome.released.accumulate(new);
    let blocked: BTreeSet<Login> = obstacles.iter().map(blocked_user).collect();
    let blocked_rows = rows.iter().filter(|row| blocked.contains(&row.login())).collect();
    outcome.left.accumulate(in_no_purse(kv, build, blocked_rows).await?);
    outcome.blocked_users += obstacles.len() as u64;
    let room = OBSTACLES_MAX - outcome.obstacles.len();
    outcome.obstacles.extend(obstacles.into_iter().take(room));
    Ok(())
}

fn blocked_user(obstacle: &Obstacle) -> Login {
    let (Obstacle::NotSigned(user) | Obstacle::TooMany(user) | Obstacle::OverLimit { user, .. }) = obstacle;
    user.login()
}

/// Sums up those of the rows that their users' purses lack.
async fn in_no_purse(kv: &dyn Kv, build: BuildId, rows: Vec<&Row>) -> Result<Tally, ReleaseError> {
    let users: BTreeSet<Login> = rows.iter().map(|row| row.login()).collect();
    let ids: Vec<PurseId> = users.iter().map(|login| PurseId::of(build, login)).collect();
    let purses = store::purses(kv, &ids).await?;
    let credits = purses.iter().flatten().flat_map(|purse| &purse.release.credits);
    let in_purses: BTreeSet<PacketId> = credits.map(|credit| credit.packet).collect();
    let mut lacking = Tally::default();
    for row in rows.into_iter().filter(|row| !in_purses.contains(&row.packet)) {
        lacking.accumulate(Tally::one(row.amount));
    }
    Ok(lacking)
}

#[cfg(test)]
mod tests;

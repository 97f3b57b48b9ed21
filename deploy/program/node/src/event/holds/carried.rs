//! Carries holds over to later builds, and lifts them there.
//!
//! Invariant: a hold is recorded before the builds are listed, and an activation reads the records again after its
//! build is listed. So every later build gets every hold.

use std::collections::{BTreeMap, BTreeSet};

use admin::error::Result;
use admin::money::store_error;
use kvsvr::api::Kv;
use payment::deletion;
use payment::payout::carried::{self, Carried, Scan};
use payment::payout::command::PurseCommand;
use payment::payout::id::PurseId;
use payment::payout::purse::hold::Review;
use payment::payout::store;
use ticket::id::BuildId;
use ticket::user::Login;
use world::mutant::{Mutant, armed};

use super::{execute, reviews_in};

/// Returns a build and those after it, unless they are deleted.
async fn onward_from(kv: &dyn Kv, first: BuildId) -> Result<Vec<BuildId>> {
    let deleted: BTreeSet<BuildId> = deletion::read_all(kv).await?.iter().map(|it| it.record.build).collect();
    let oldest_first = access::past::builds(kv).await?.into_iter().rev().map(|(build, _)| build);
    Ok(oldest_first.skip_while(|build| *build != first).filter(|build| !deleted.contains(build)).collect())
}

/// Returns those of these users about whom nobody has decided since `review`, each with the earlier decision.
async fn undecided(kv: &dyn Kv, review: &Review, users: &[Login]) -> Result<Vec<(Login, Option<Carried>)>> {
    let stored = carried::read(kv, users).await.map_err(store_error)?;
    let is_later = |stored: &Carried| stored.review.supersedes(Some(review));
    let pairs = users.iter().copied().zip(stored);
    Ok(pairs.filter(|(_, stored)| !stored.as_ref().is_some_and(is_later)).collect())
}

async fn record(kv: &dyn Kv, build: BuildId, review: &Review, users: &[Login]) -> Result<()> {
    let decision = |user: &Login| Carried { user: *user, build, review: review.clone() };
    carried::write(kv, &Vec::from_iter(users.iter().map(decision))).await.map_err(store_error)
}

/// Holds users in the builds after this one, also in future ones. It is safe to repeat.
pub(super) async fn hold(kv: &dyn Kv, build: BuildId, review: &Review, users: &[Login]) -> Result<()> {
    let undecided = undecided(kv, review, users).await?;
    let onward = onward_from(kv, build).await?;
    // A user who is held since an earlier build has one hold, which one lifting ends.
    let decision = |(user, stored): &(Login, Option<Carried>)| {
        let earlier = stored.as_ref().filter(|it| it.review.hold().is_some() && !onward.contains(&it.build));
        Carried { user: *user, build: earlier.map_or(build, |it| it.build), review: review.clone() }
    };
    carried::write(kv, &Vec::from_iter(undecided.iter().map(decision))).await.map_err(store_error)?;
    let users: Vec<Login> = undecided.into_iter().map(|(user, _)| user).collect();
    for later in onward.into_iter().filter(|later| *later != build) {
        execute(kv, &reviews_in(later, review, &users)).await?;
    }
    Ok(())
}

/// Frees users in every build that shares their hold with this one. It is safe to repeat.
pub(super) async fn lift(kv: &dyn Kv, build: BuildId, review: &Review, users: &[Login]) -> Result<()> {
    let mut freed = Vec::new();
    let mut by_origin: BTreeMap<BuildId, Vec<Login>> = BTreeMap::new();
    for (user, stored) in undecided(kv, review, users).await? {
        match stored.filter(|stored| stored.review.hold().is_some()) {
            Some(held) => by_origin.entry(held.build).or_default().push(user),
            // A catch-up may repeat the hold after its lifting.
            None => freed.push(user),
        }
    }
    for (origin, users) in by_origin {
        let builds = onward_from(kv, origin).await?;
        if builds.contains(&build) {
            for held_in in builds {
                execute(kv, &reviews_in(held_in, review, &users)).await?;
            }
            freed.extend(users);
        }
    }
    // The records change last, so that a repeated request finds what is left to do.
    record(kv, build, review, &freed).await
}

/// Gives a new build the holds that it lacks, and lifts those that were lifted meanwhile.
pub(crate) async fn copy_into(kv: &dyn Kv, build: BuildId) -> Result<()> {
    let mut scan = Scan::new(kv);
    while !armed(Mutant::HoldEndsWithEvent)
        && let Some(page) = scan.next_page().await.map_err(store_error)?
    {
        let purses: Vec<PurseId> = page.iter().map(|it| PurseId::of(build, &it.user)).collect();
        let stored = store::reviews(kv, &purses).await.map_err(store_error)?;
        let mut commands = Vec::new();
        for ((Carried { review, .. }, purse), stored) in page.into_iter().zip(purses).zip(stored) {
            if (review.hold().is_some() || stored.is_some()) && review.supersedes(stored.as_ref()) {
                commands.push(PurseCommand::Review { purse, review });
            }
        }
        execute(kv, &commands).await?;
    }
    Ok(())
}

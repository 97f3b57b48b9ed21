//! Names the users whom the next event holds, and those whose holds end with the last one.

use std::collections::BTreeSet;

use access::records;
use admin::error::Result;
use admin::money::store_error;
use admin::money::users::shown;
use admin::text::title_of;
use kvsvr::api::Kv;
use payment::payout::held_ids::{self, HeldIds};
use payment::payout::id::PurseId;
use payment::payout::{carried, lasting, store};
use ticket::user::Login;
use world::text::grouped;

/// Users who are named in each warning.
const NAMED_MAX: usize = 20;
/// Purses that are read for ids which the record lacks.
const LOOKED_UP_MAX: usize = 1_000;

fn list(mut names: Vec<String>, count: usize) -> String {
    names.sort();
    names.truncate(NAMED_MAX);
    match count - names.len() {
        0 => names.join(", "),
        _ if names.is_empty() => "nothing was released to them".to_owned(),
        more => format!("{} and {} more", names.join(", "), grouped(more as u64)),
    }
}

/// Returns a warning about the holds that end with the last event, and one about those that last.
pub async fn warnings(kv: &dyn Kv) -> Result<Vec<String>> {
    let mut staying: BTreeSet<Login> = lasting::users(&lasting::read_all(kv).await?).collect();
    staying.extend(carried::held_users(kv).await.map_err(store_error)?);
    let mut warnings = Vec::new();
    if let Some(last) = records::event(kv).await?.map(|last| last.record) {
        let carried: BTreeSet<PurseId> = staying.iter().map(|user| PurseId::of(last.build, user)).collect();
        let mut ending = store::held(kv, last.build).await.map_err(store_error)?;
        ending.retain(|purse| !carried.contains(purse));
        let count = ending.len();
        let recorded = records::get::<HeldIds>(kv, &held_ids::key(last.build)).await?;
        let mut users: BTreeSet<Login> =
            recorded.into_iter().flat_map(|recorded| recorded.record.users).collect();
        users.retain(|user| ending.contains(&PurseId::of(last.build, user)));
        ending.truncate(LOOKED_UP_MAX);
        let purses = store::purses(kv, &ending).await.map_err(store_error)?;
        users.extend(purses.iter().flatten().map(|purse| purse.release.login));
        let names = users.into_iter().map(shown).collect();
        if count > 0 {
            warnings.push(format!(
                "event {} held {} users, whom this event will pay ({}); to stop that, repeat their `payout \
                 hold` without --this-event-only",
                title_of(&last),
                grouped(count as u64),
                list(names, count)
            ));
        }
    }
    if !staying.is_empty() {
        let names = list(staying.iter().copied().take(NAMED_MAX).map(shown).collect(), staying.len());
        warnings.push(format!(
            "{} users are still held from earlier events ({names}); `payout unhold` frees them",
            grouped(staying.len() as u64)
        ));
    }
    Ok(warnings)
}

//! Who operates this cluster, as records in KvSvr.
//!
//! Invariant: a treasurer stays one, also when the token has expired: otherwise one treasurer could take the other's
//! place.

use std::collections::BTreeMap;

use access::records::{self, Versioned};
use admin::error::{ErrorKind, OpError, Result};
use admin::journal;
use admin::people::{PEOPLE_PREFIX, Person, PersonRequest};
use kvsvr::api::Kv;
use ticket::control::FORMAT;
use ticket::digest::Digest;
use world::UnixMs;
use world::subject::PersonRole;

use crate::event::steer::{DAY_MS, check_span};

/// Names of those who have no record: who presents the cluster's own token, and everybody if there is none.
pub(crate) const ADMIN: &str = "admin";
pub(crate) const ANYBODY: &str = "anybody";

/// Revision by which a request says that a person has no record.
pub(crate) const UNKNOWN_REVISION: i64 = 0;

/// Returns true if what moves or ends money takes two treasurers. Without tokens nobody can be told from anybody else.
pub(crate) fn takes_two(treasurers: u8, token: Option<&str>) -> bool {
    treasurers > 1 && token.is_some()
}

pub(crate) type People = BTreeMap<String, Versioned<Person>>;

pub(crate) async fn all(kv: &dyn Kv) -> Result<People> {
    Ok(records::range(kv, PEOPLE_PREFIX).await?)
}

pub(crate) fn treasurers(people: &People) -> usize {
    people.values().filter(|person| person.record.role == PersonRole::Treasurer).count()
}

/// Returns true if a person has the role and the token that a request gives.
pub(crate) fn is_as_requested(person: &Person, request: &PersonRequest) -> bool {
    request.days > 0 && person.role == request.role && person.token == request.token
}

/// Gives a person a role and a token, or another one. `Invalid` for a name or a token that cannot be, `Refused` for a
/// treasurer who is to become something else.
pub(crate) async fn put(kv: &dyn Kv, request: &PersonRequest, now: UnixMs) -> Result<Person> {
    let PersonRequest { name, role, token, days, .. } = request;
    let is_name = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-._".contains(&b));
    let is_free = ![ADMIN, ANYBODY].contains(&name.as_str());
    ErrorKind::Invalid.unless(is_name && is_free && (1..=32).contains(&name.len()), || {
        format!(
            "{name:?} is no name: write 1 to 32 of a-z, 0-9, -, . and _, but neither {ADMIN} nor {ANYBODY}"
        )
    })?;
    let life_ms = u64::from(*days) * DAY_MS;
    check_span("a token's life", 0, life_ms)?;
    let people = all(kv).await?;
    let other = people.iter().find(|(other, person)| *other != name && person.record.token == *token);
    ErrorKind::Invalid.unless(other.is_none() || *days == 0, || {
        "this token is another person's: draw a new one".to_owned()
    })?;
    let seen = people.get(name);
    let was_treasurer = seen.is_some_and(|seen| seen.record.role == PersonRole::Treasurer);
    ErrorKind::Refused.unless(!was_treasurer || *role == PersonRole::Treasurer, || {
        format!(
            "{name} is a treasurer and stays one: revoke the token, and choose another name for another role"
        )
    })?;
    let person = match (days, seen) {
        (0, None) => return Err(OpError::new(ErrorKind::NotFound, format!("nobody is called {name}"))),
        // This takes no second treasurer, so it gives nothing: no role, and no token that a slower clock still takes.
        (0, Some(seen)) => {
            Person { expires_ms: now.min(seen.record.expires_ms), token: Digest([0; 32]), ..seen.record }
        }
        _ => Person { format: FORMAT, role: *role, token: *token, expires_ms: UnixMs(now.0 + life_ms) },
    };
    let key = format!("{PEOPLE_PREFIX}{name}");
    let revision = seen.map(|seen| seen.revision);
    let is_current = request.revision.is_none_or(|meant| meant == revision.unwrap_or(UNKNOWN_REVISION));
    if !is_current || !records::compare_and_set(kv, &key, revision, &person, Vec::new()).await? {
        // The same command may have been carried out before, or by another node.
        let stands = records::get::<Person>(kv, &key).await?.map(|stands| stands.record);
        let changed = || {
            OpError::new(
                ErrorKind::Conflict,
                format!("another treasurer has changed {name}: look and repeat"),
            )
        };
        return stands.filter(|stands| is_as_requested(stands, request)).ok_or_else(changed);
    }
    let before = seen.map_or_else(|| "unknown".to_owned(), |seen| seen.record.role.to_string());
    journal::note([format!("{name}: {before} -> {}, for {days} days", person.role)]);
    Ok(person)
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;

    use super::*;

    #[tokio::test]
    async fn to_revoke_a_token_gives_nobody_a_role_or_a_token() {
        let kv = LocalKv::new(1);
        let token = Digest::of(b"eve");
        let eve = |role, days| PersonRequest { name: "eve".to_owned(), role, token, days, revision: None };
        put(&kv, &eve(PersonRole::Treasurer, 0), UnixMs(5)).await.expect_err("nobody");
        put(&kv, &eve(PersonRole::Viewer, 1), UnixMs(5)).await.expect("added");
        let revoked = put(&kv, &eve(PersonRole::Treasurer, 0), UnixMs(9)).await.expect("revoked");
        assert!(revoked.role == PersonRole::Viewer, "{revoked:?}");
        assert!(revoked.token != token, "{revoked:?}");
    }
}

//! The people who operate this cluster, as records in KvSvr.
//!
//! Invariant: a treasurer stays a treasurer, even after the token expires. Otherwise one treasurer could take
//! the other's place.

use std::collections::BTreeMap;

use access::records::{self, Versioned};
use admin::error::{ErrorKind, OpError, Reason, Result};
use admin::security::journal;
pub(crate) use admin::security::people::{ADMIN, ANYBODY, check_name};
use admin::security::people::{PEOPLE_PREFIX, Person, PersonRequest};
use kvsvr::api::Kv;
use ticket::control::FORMAT;
use ticket::digest::Digest;
use world::UnixMs;
use world::subject::PersonRole;

use crate::approvals::agendas;
use crate::span::{DAY_MS, check_span};

/// Revision by which a request says that a person has no record.
pub(crate) const UNKNOWN_REVISION: i64 = 0;

/// Returns true if moving or writing off money needs two treasurers. Without tokens, callers cannot be told
/// apart.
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

/// Returns the refusal for a caller whose role is below the one that a command needs.
pub(crate) fn lacks_role(name: &str, role: PersonRole, least: PersonRole) -> OpError {
    let message = format!(
        "the caller {name} has the role {role}, but this command needs the role {least}: see `hongbao person list`"
    );
    OpError::new(ErrorKind::Denied, message).because(Reason::LacksRole { needed: least })
}

/// Returns true if a person has the role and the token that a request gives.
pub(crate) fn is_as_requested(person: &Person, request: &PersonRequest) -> bool {
    request.days > 0 && person.role == request.role && person.token == request.token
}

/// Checks a request. `Invalid` for an invalid name or token, `Refused` for a change of a treasurer's role.
pub(crate) fn check(people: &People, request: &PersonRequest) -> Result<()> {
    let PersonRequest { name, role, token, days, .. } = request;
    check_name(name)?;
    check_span("a token's lifetime", 0, u64::from(*days) * DAY_MS)?;
    let other = people.iter().find(|(other, person)| *other != name && person.record.token == *token);
    ErrorKind::Invalid.unless(other.is_none() || *days == 0, || {
        "this token belongs to another person: generate a new one with `hongbao person token`".to_owned()
    })?;
    let seen = people.get(name);
    let was_treasurer = seen.is_some_and(|seen| seen.record.role == PersonRole::Treasurer);
    ErrorKind::Refused.unless(!was_treasurer || *role == PersonRole::Treasurer, || {
        format!(
            "{name} is a treasurer, and that role cannot be changed: revoke the token, and add the person \
             under another name"
        )
    })
}

/// Sets a person's role and token. Fails as [`check`] does.
pub(crate) async fn put(kv: &dyn Kv, request: &PersonRequest, now: UnixMs) -> Result<Person> {
    let PersonRequest { name, role, token, days, .. } = request;
    let people = all(kv).await?;
    check(&people, request)?;
    let life_ms = u64::from(*days) * DAY_MS;
    let seen = people.get(name);
    let person = match (days, seen) {
        (0, None) => {
            return Err(OpError::new(ErrorKind::NotFound, format!("there is no person named {name}")));
        }
        // This takes no second treasurer, so it gives nothing: no role, and no token that a slower clock
        // still takes.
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
            OpError::contended(format!(
                "another command changed {name}: check `hongbao person list` and try again"
            ))
        };
        return stands.filter(|stands| is_as_requested(stands, request)).ok_or_else(changed);
    }
    let before = seen.map_or_else(|| "unknown".to_owned(), |seen| seen.record.role.to_string());
    journal::note([format!("{name}: {before} -> {}, for {days} days", person.role)]);
    if *days == 0 {
        Box::pin(agendas::end_those_of(kv, name, now)).await?;
    }
    Ok(person)
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;

    use super::*;

    #[test]
    fn a_name_may_be_chinese_but_cannot_pass_for_another() {
        for name in ["王芳", "古丽·买买提", "李伟2", "ada"] {
            check_name(name).expect(name);
        }
        for name in ["", "王芳 ", "王\u{200b}芳", "\u{f9e1}伟", "\u{430}da", "王/芳", &"王".repeat(33)]
        {
            check_name(name).expect_err(name);
        }
    }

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

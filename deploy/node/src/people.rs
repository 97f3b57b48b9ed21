//! Who operates this cluster, and what a second treasurer has agreed to, as records in KvSvr.
//!
//! Invariants: nobody agrees to his own deed. A treasurer stays one, also when his token has expired: otherwise
//! one of them could take the other's place.

use std::collections::BTreeMap;

use access::records::{self, Versioned};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::journal;
use admin::people::{APPROVAL_PREFIX, Approval, PEOPLE_PREFIX, Person, PersonRequest};
use kvsvr::api::Kv;
use ticket::control::FORMAT;
use ticket::digest::Digest;
use world::UnixMs;
use world::subject::PersonRole;

use crate::steer::{DAY_MS, check_span};

/// Names of those who have no record: who presents the cluster's own token, and everybody if there is none.
pub(super) const ADMIN: &str = "admin";
pub(super) const ANYBODY: &str = "anybody";

/// Beginning of the deeds whose approval lets treasurers credit.
pub(super) const CREDIT: &str = "credit or turn down all pending packets";
/// The same for a purge.
pub(super) const PURGE: &str = "purge the dead letters";

/// Sentence that says what a command does, and its worth just now if the sentence cannot have that: a command that is
/// repeated has the same sentence.
pub(super) type Deed = (String, Option<String>);

/// Returns true if what moves or ends money takes two treasurers. Without tokens nobody can be told from anybody else.
pub(super) fn takes_two(treasurers: u8, token: Option<&str>) -> bool {
    treasurers > 1 && token.is_some()
}

pub(super) type People = BTreeMap<String, Versioned<Person>>;

pub(super) async fn all(kv: &dyn Kv) -> Result<People> {
    Ok(records::range(kv, PEOPLE_PREFIX).await?)
}

pub(super) fn treasurers(people: &People) -> usize {
    people.values().filter(|person| person.record.role == PersonRole::Treasurer).count()
}

/// Gives a person a role and a token, or another one. `Invalid` for a name or a token that cannot be, `Refused` for a
/// treasurer who is to become something else.
pub(super) async fn put(kv: &dyn Kv, request: &PersonRequest, now: UnixMs) -> Result<Person> {
    let PersonRequest { name, role, token, days } = request;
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
    let (key, revision) = (format!("{PEOPLE_PREFIX}{name}"), seen.map(|seen| seen.revision));
    let written = records::compare_and_set(kv, &key, revision, &person, Vec::new()).await?;
    ErrorKind::Conflict
        .unless(written, || format!("another treasurer has changed {name}: look and repeat"))?;
    let before = seen.map_or_else(|| "unknown".to_owned(), |seen| seen.record.role.to_string());
    journal::note([format!("{name}: {before} -> {}, for {days} days", person.role)]);
    Ok(person)
}

/// Returns who has agreed to a deed of `by`. `Refused` as long as nobody has: the first time it is asked for.
pub(super) async fn approver(
    kv: &dyn Kv,
    by: &str,
    (deed, stake): Deed,
    reason: &str,
    now: UnixMs,
) -> Result<String> {
    // So long that nobody finds two deeds with the same: only the first would be approved.
    let id = &Digest::of(format!("{by}\n{deed}").as_bytes()).to_string()[..32];
    let key = format!("{APPROVAL_PREFIX}{id}");
    let seen = records::get::<Approval>(kv, &key).await?;
    let revision = seen.as_ref().map(|seen| seen.revision);
    let deed = stake.map_or_else(|| deed.clone(), |stake| format!("{deed}: {stake}"));
    let sentence = format!(
        "{deed}: this takes a second treasurer. Have one run `hongbao approve {id}`, and repeat this command then"
    );
    match seen.map(|seen| seen.record).filter(|asked| asked.holds(now)) {
        Some(Approval { approved_by: Some(approver), .. }) => return Ok(approver),
        Some(_) => {}
        None => {
            let (reason, asked_by) = (reason.to_owned(), by.to_owned());
            let asked = Approval { format: FORMAT, deed, reason, asked_by, asked_ms: now, approved_by: None };
            // If another node was faster, it is asked for all the same.
            records::compare_and_set(kv, &key, revision, &asked, Vec::new()).await?;
        }
    }
    Err(OpError::new(ErrorKind::Refused, sentence))
}

/// Returns the requests for approval that hold, by their ids.
pub(super) async fn approvals(kv: &dyn Kv, now: UnixMs) -> Result<BTreeMap<String, Approval>> {
    let all: BTreeMap<String, Versioned<Approval>> = records::range(kv, APPROVAL_PREFIX).await?;
    Ok(all.into_iter().map(|(id, asked)| (id, asked.record)).filter(|(_, asked)| asked.holds(now)).collect())
}

/// Returns true while a second treasurer agrees that pending packets of the active build are credited.
pub(super) async fn may_credit(kv: &dyn Kv, now: UnixMs) -> Result<bool> {
    let Some(active) = records::event(kv).await? else { return Ok(false) };
    Ok(agreed(kv, &format!("{CREDIT} of build {}", active.record.build), now).await?.is_some())
}

/// Returns the latest request that a second treasurer agrees to, of a deed that begins like this.
pub(super) async fn agreed(kv: &dyn Kv, deed: &str, now: UnixMs) -> Result<Option<Approval>> {
    let asked = approvals(kv, now).await?.into_values();
    Ok(asked.filter(|it| it.deed.starts_with(deed) && it.approved_by.is_some()).max_by_key(|it| it.asked_ms))
}

/// Has a treasurer agree. `NotFound` when nobody asks for it, `Denied` for the one who does.
pub(super) async fn approve(kv: &dyn Kv, id: &str, by: &str, now: UnixMs) -> Result<Approval> {
    let key = format!("{APPROVAL_PREFIX}{id}");
    let seen = records::get::<Approval>(kv, &key).await?.filter(|seen| seen.record.holds(now));
    let cure = "see `hongbao approvals`; a request holds for an hour";
    let Versioned { record, revision } =
        seen.context(ErrorKind::NotFound, format_args!("nobody asks for approval {id}: {cure}"))?;
    ErrorKind::Denied.unless(record.asked_by != by, || {
        format!("{by} asks for this himself: another treasurer has to approve it")
    })?;
    let approved = Approval { approved_by: Some(by.to_owned()), ..record };
    let written = records::compare_and_set(kv, &key, Some(revision), &approved, Vec::new()).await?;
    ErrorKind::Conflict
        .unless(written, || "another treasurer was faster: see `hongbao approvals`".to_owned())?;
    journal::note([format!("approved for {}: {}", approved.asked_by, approved.deed)]);
    Ok(approved)
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;

    use super::*;

    #[tokio::test]
    async fn to_revoke_a_token_gives_nobody_a_role_or_a_token() {
        let (kv, token) = (LocalKv::new(1), Digest::of(b"eve"));
        let eve = |role, days| PersonRequest { name: "eve".to_owned(), role, token, days };
        put(&kv, &eve(PersonRole::Treasurer, 0), UnixMs(5)).await.expect_err("nobody");
        put(&kv, &eve(PersonRole::Viewer, 1), UnixMs(5)).await.expect("added");
        let revoked = put(&kv, &eve(PersonRole::Treasurer, 0), UnixMs(9)).await.expect("revoked");
        assert!(revoked.role == PersonRole::Viewer && revoked.token != token, "{revoked:?}");
    }

    #[tokio::test]
    async fn an_approval_is_for_one_deed_and_for_none_that_was_made_to_look_like_it() {
        let (kv, now, mut seen) = (LocalKv::new(1), UnixMs(1), BTreeMap::new());
        // Of some 100,000 deeds two have digests that begin alike.
        let alike = (0..u32::MAX).find_map(|number| {
            let deed = format!("make eve a treasurer for {number} days");
            let digest = Digest::of(format!("ada\n{deed}").as_bytes());
            Some((seen.insert(digest.0[..4].to_vec(), deed.clone())?, deed))
        });
        let (asked, other) = alike.expect("two of so many");
        approver(&kv, "ada", (asked.clone(), None), "", now).await.expect_err("nobody has agreed");
        let id = approvals(&kv, now).await.expect("read").into_keys().next().expect("a request");
        approve(&kv, &id, "bob", now).await.expect("approved");
        assert_eq!(approver(&kv, "ada", (asked, None), "", now).await.expect("bob has agreed"), "bob");
        approver(&kv, "ada", (other, None), "", now).await.expect_err("nobody has agreed to that");
    }
}

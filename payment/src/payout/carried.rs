//! The holds that carry over to later events until somebody lifts them.
//!
//! ```text
//!   key     hongbao/carried-hold/<login>, in the data group of that login
//!   value   format 1 | build 16 | review
//! ```
//! The books know a held user only by a digest that differs in each build, so the login is kept here. A list may have
//! a million users, which is too many for the system group.
//!
//! Not here: copying them into builds (`event/holds/carried.rs` in crate `node`).

use std::collections::BTreeMap;

use bytes::Bytes;
use kvsvr::api::{DataKey, DataOp, Kv, Unit};
use ticket::id::BuildId;
use ticket::user::Login;

use super::log::{Reach, Reviews};
use super::purse::hold::Review;
use super::store::StoreError;
use crate::bulk::{self, COMMANDS_PER_WRITE, Walk};

const PREFIX: &[u8] = b"hongbao/carried-hold/";
const FORMAT: u8 = 1;
const USERS_PER_LOG_FILE: usize = 10_000;

/// The latest decision about a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Carried {
    pub user: Login,
    /// The build in which it was made.
    pub build: BuildId,
    pub review: Review,
}

fn key(user: &Login) -> DataKey {
    let partition = Bytes::from(user.to_string());
    DataKey { key: [PREFIX, &partition].concat().into(), partition }
}

impl Carried {
    fn encode(&self) -> Bytes {
        let mut bytes = [&[FORMAT][..], &self.build.0].concat();
        self.review.write(&mut bytes);
        bytes.into()
    }

    fn decode(user: Login, bytes: &[u8]) -> Option<Carried> {
        let (build, mut bytes) = bytes.strip_prefix(&[FORMAT])?.split_first_chunk()?;
        let review = Review::read(&mut bytes)?;
        bytes.is_empty().then_some(Carried { user, build: BuildId(*build), review })
    }
}

fn unreadable() -> StoreError {
    StoreError::Unreadable("a hold from an earlier event".to_owned())
}

/// Reads the decisions about these users, and returns them in order.
pub async fn read(kv: &dyn Kv, users: &[Login]) -> Result<Vec<Option<Carried>>, StoreError> {
    let stored = bulk::read(kv, users.iter().map(key).collect()).await?;
    let decode = |user: &Login, bytes: Bytes| Carried::decode(*user, &bytes).ok_or_else(unreadable);
    users.iter().zip(stored).map(|(user, bytes)| bytes.map(|bytes| decode(user, bytes)).transpose()).collect()
}

/// Stores decisions. It is safe to repeat.
pub async fn write(kv: &dyn Kv, decisions: &[Carried]) -> Result<(), StoreError> {
    let unit = |decision: &Carried| {
        let DataKey { partition, key } = key(&decision.user);
        Unit { partition, ops: vec![DataOp::Put { key, value: decision.encode() }] }
    };
    for some in decisions.chunks(COMMANDS_PER_WRITE) {
        for outcome in kv.write(some.iter().map(unit).collect()).await {
            outcome?;
        }
    }
    Ok(())
}

/// A scan of all decisions.
pub struct Scan<'a>(Walk<'a>);

impl<'a> Scan<'a> {
    pub fn new(kv: &'a dyn Kv) -> Scan<'a> {
        Scan(Walk::new(kv, PREFIX.to_vec()))
    }

    pub async fn next_page(&mut self) -> Result<Option<Vec<Carried>>, StoreError> {
        let Some(pairs) = self.0.next().await? else { return Ok(None) };
        let decode = |(key, value): &(Bytes, Bytes)| {
            Carried::decode(str::from_utf8(key.strip_prefix(PREFIX)?).ok()?.parse().ok()?, value)
        };
        pairs.iter().map(decode).collect::<Option<_>>().map(Some).ok_or_else(unreadable)
    }
}

/// Returns the users whom the next event will hold.
pub async fn held_users(kv: &dyn Kv) -> Result<Vec<Login>, StoreError> {
    let mut users = Vec::new();
    let mut scan = Scan::new(kv);
    while let Some(page) = scan.next_page().await? {
        users.extend(page.iter().filter(|it| it.review.hold().is_some()).map(|it| it.user));
    }
    Ok(users)
}

/// Returns the decisions that were made in a build, as its payout log keeps them. The same decisions give the same list.
pub async fn made_in(kv: &dyn Kv, build: BuildId) -> Result<Vec<Reviews>, StoreError> {
    let mut decisions: BTreeMap<Bytes, (Review, Vec<Login>)> = BTreeMap::new();
    let mut scan = Scan::new(kv);
    while let Some(page) = scan.next_page().await? {
        for Carried { user, review, .. } in page.into_iter().filter(|it| it.build == build) {
            decisions.entry(review.encode()).or_insert((review, Vec::new())).1.push(user);
        }
    }
    let mut files = Vec::new();
    for (review, mut users) in decisions.into_values() {
        users.sort();
        let file =
            |some: &[Login]| Reviews { review: review.clone(), users: some.to_vec(), reach: Reach::Onward };
        files.extend(users.chunks(USERS_PER_LOG_FILE).map(file));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payout::testing::{held_at, login};

    #[test]
    fn the_bytes_of_a_decision_are_frozen() {
        let decision = Carried { user: login(7), build: BuildId([b'b'; 16]), review: held_at(5) };
        let bytes = b"\x01bbbbbbbbbbbbbbbb\x01\0\0\0\0\0\0\0\x05\0\x03bot";
        assert_eq!(key(&decision.user).key, &b"hongbao/carried-hold/7"[..]);
        assert_eq!(decision.encode(), &bytes[..]);
        assert_eq!(Carried::decode(login(7), bytes), Some(decision));
        assert_eq!(Carried::decode(login(7), &bytes[..bytes.len() - 1]), None);
    }
}

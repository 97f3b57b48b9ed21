//! The command that erases a deleted event from a group's books.
//!
//! ```text
//!   18 erase    tag 4     sent to every group, with the build's deletion record as its witness
//!
//!   hongbao/erased/  tag 4     the one key that stays; no value
//! ```
//! Invariants: a group erases nothing while its purses owe money. An erased build is never funded, preloaded
//! or released again.

use bytes::Bytes;
use kvsvr::procedure::{Decision, State};
use ticket::id::BuildId;

use crate::books::purse::id::{DUE, HOLDS, PURSES, SUMS, sums_key};
use crate::books::purse::sums::GroupSums;
use crate::books::refusal::Refusal;
use crate::keyspace::{self, ACCOUNT, BuildTag, FUND, INSTANT, REJECTED, ROW};

/// Prefix of the records that say that an event is deleted. Only such a record lets the books erase a build.
pub const DELETED_PREFIX: &str = "hongbao/deleted/";

const ERASE: u8 = 18;
pub(super) const ERASED: &[u8] = b"hongbao/erased/";

/// The tables whose keys begin with a build's tag, in the order of their keys. Old logs must replay alike, so
/// a further table must be one that no older command writes.
pub(crate) const TABLES_OF_A_BUILD: [&[u8]; 9] =
    [ACCOUNT, FUND, DUE, HOLDS, SUMS, PURSES, INSTANT, REJECTED, ROW];

/// Returns the command that erases a build.
pub fn erase_command(build: BuildId) -> Bytes {
    [&[ERASE][..], &build.tag()].concat().into()
}

pub(super) fn is_meant(command: &[u8]) -> bool {
    command.first() == Some(&ERASE)
}

pub(super) fn decide(state: &dyn State, command: &[u8]) -> Result<Decision, Refusal> {
    let tag: BuildTag = command[1..].try_into().map_err(|_| Refusal::Undecodable)?;
    if deleted_build(state).is_none_or(|build| build.tag() != tag) {
        return Err(Refusal::NotDeleted);
    }
    if is_erased(state, tag) {
        return Ok(Decision::default());
    }
    if let Some(stored) = state.get(&sums_key(tag)) {
        let sums = GroupSums::decode(&stored).ok_or(Refusal::UnreadableSums)?.sums;
        if !sums.owed.is_zero() || !sums.sending.is_zero() {
            return Err(Refusal::PursesOwe);
        }
    }
    let emptied = TABLES_OF_A_BUILD.map(|table| keyspace::of_build(table, tag).into()).into();
    let mark = (keyspace::of_build(ERASED, tag).into(), Bytes::new());
    Ok(Decision { emptied, ..Decision::new(vec![mark], Bytes::new()) })
}

/// Returns the build whose deletion record is the command's witness.
fn deleted_build(state: &dyn State) -> Option<BuildId> {
    str::from_utf8(&state.witness()?.key).ok()?.strip_prefix(DELETED_PREFIX)?.parse().ok()
}

fn is_erased(state: &dyn State, tag: BuildTag) -> bool {
    state.get(&keyspace::of_build(ERASED, tag)).is_some()
}

/// Refuses a command that would begin the books of an erased build anew.
pub(super) fn check_kept(state: &dyn State, tag: BuildTag) -> Result<(), Refusal> {
    if is_erased(state, tag) {
        return Err(Refusal::BuildErased);
    }
    Ok(())
}

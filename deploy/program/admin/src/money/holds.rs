//! The admin API of holds: its request, and the limits that nodes and treasurers both check.
//!
//! Not here: holding a list of users (crate `treasurer`).

use kvsvr::api::Kv;
use payment::payout::lasting;
use payment::payout::log::Reach;
use payment::payout::purse::hold::{Hold, REASON_BYTES_MAX, Review};
use serde::{Deserialize, Serialize};
use ticket::id::BuildId;
use ticket::user::Login;
use world::UnixMs;

use crate::error::{ErrorKind, OpError, Result};
use crate::money::deletion;

/// Users in one request, which is one entry of the audit journal.
pub const USERS_PER_REQUEST: usize = 10_000;

/// The body of `POST /v1/builds/BUILD/holds` and of `…/holds/lift`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HoldRequest {
    pub reason: String,
    /// Time of the decision. A user for whom the books have a later one is left alone.
    pub at_ms: UnixMs,
    pub users: Vec<Login>,
    /// True for a hold that also applies to every other build, until it is lifted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
    /// True for a hold that later builds do not get.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub this_event_only: bool,
    /// Further users, by the ids of their purses in hexadecimal. A catch-up may know no more of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub purses: Vec<String>,
}

impl HoldRequest {
    pub fn new(reason: &str, at_ms: UnixMs, users: Vec<Login>, reach: Reach) -> HoldRequest {
        HoldRequest {
            reason: reason.to_owned(),
            at_ms,
            users,
            lasting: reach == Reach::Lasting,
            this_event_only: reach == Reach::ThisEvent,
            purses: Vec::new(),
        }
    }

    pub fn reach(&self) -> Reach {
        match (self.lasting, self.this_event_only) {
            (true, _) => Reach::Lasting,
            (false, true) => Reach::ThisEvent,
            (false, false) => Reach::Onward,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldStep {
    Hold(Reach),
    Lift,
}

impl HoldStep {
    /// Returns what the purses store. They take the beginning of a long reason, so that it never keeps a user from being held.
    pub fn review(self, reason: &str, at_ms: UnixMs) -> Review {
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        match self {
            HoldStep::Hold(_) => Review::Held(Hold { reason: reason.to_owned(), at_ms }),
            HoldStep::Lift => Review::Lifted(at_ms),
        }
    }
}

/// Checks that a reason can be stored with a hold.
pub fn check_reason(reason: &str) -> Result<()> {
    const CHARS_MAX: usize = 500;
    if reason.trim().is_empty() || reason.chars().count() > CHARS_MAX || reason.contains(char::is_control) {
        let message = format!("give a reason, in one line of at most {CHARS_MAX} characters");
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    Ok(())
}

/// Refuses lasting holds for more users than an activation can copy.
pub fn check_lasting_users(users: usize) -> Result<()> {
    if users > lasting::USERS_MAX {
        let message = format!(
            "{users} users would have a lasting hold, and at most {} can: leave out --lasting, and later events still hold them",
            lasting::USERS_MAX
        );
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    Ok(())
}

/// Checks that a build has books in this cluster. A hold in any other would only seem to stop payments.
pub async fn check_build(kv: &dyn Kv, build: BuildId) -> Result<()> {
    deletion::check_kept(kv, build).await?;
    if access::past::builds(kv).await?.iter().all(|(known, _)| *known != build) {
        return Err(OpError::never_activated(build));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_cut_between_two_characters() {
        let reason = format!("a{}", "刷".repeat(199));
        check_reason(&reason).expect("one line");
        check_reason(&"a".repeat(501)).expect_err("too long");
        let held = Review::Held(Hold { reason: format!("a{}", "刷".repeat(99)), at_ms: UnixMs(1) });
        assert_eq!(HoldStep::Hold(Reach::Lasting).review(&reason, UnixMs(1)), held);
    }
}

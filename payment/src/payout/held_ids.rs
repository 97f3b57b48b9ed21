//! The ids of the first users whom a build has held for its event alone. The books have only a digest of a user without
//! a purse, and the next launch is to name them.

use serde::{Deserialize, Serialize};
use ticket::id::BuildId;
use ticket::user::Login;

pub const USERS_MAX: usize = 200;

pub fn key(build: BuildId) -> String {
    format!("hongbao/held-ids/{build}")
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldIds {
    pub format: u32,
    /// Some of them may have been freed since.
    pub users: Vec<Login>,
}

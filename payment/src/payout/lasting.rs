//! The holds that last until they are lifted, across events.
//!
//! ```text
//!   hongbao/lasting-hold/<digest of its first value>     one hold, and some of its users
//! ```
//! Payers know only the holds of each build. A control node copies these into every build, also into later ones.
//!
//! Not here: writing them (`event/holds/lasting.rs` in crate `node`).

use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::decode;
use ticket::user::Login;

use super::purse::hold::Hold;

pub const PREFIX: &str = "hongbao/lasting-hold/";
/// Maximum number of users with such a hold. Each activation copies all of them.
pub const USERS_MAX: usize = 10_000;
pub const USERS_PER_RECORD: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastingHold {
    pub format: u32,
    #[serde(flatten)]
    pub hold: Hold,
    pub users: Vec<Login>,
}

/// A record, and what a conditional write needs of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub key: String,
    pub revision: i64,
    pub record: LastingHold,
}

pub async fn read_all(kv: &dyn Kv) -> Result<Vec<Stored>, KvError> {
    let mut all = Vec::new();
    for pair in kv.range(PREFIX.as_bytes()).await?.pairs {
        let key = String::from_utf8_lossy(&pair.key).into_owned();
        let record = decode(&key, &pair.value).map_err(|error| KvError::Unavailable(error.to_string()))?;
        all.push(Stored { key, revision: pair.mod_revision, record });
    }
    Ok(all)
}

/// Returns the users of these records.
pub fn users(all: &[Stored]) -> impl Iterator<Item = Login> {
    all.iter().flat_map(|stored| stored.record.users.iter().copied())
}

#[cfg(test)]
mod tests {
    use ticket::control::encode;

    use super::*;

    #[test]
    fn the_bytes_of_a_record_are_frozen() {
        let sample = br#"{"format":1,"reason":"bot","at_ms":5,"users":["7","ada"]}"#;
        let record: LastingHold = decode("a record", sample).expect("a record");
        assert_eq!(encode(&record)[..], sample[..]);
    }
}

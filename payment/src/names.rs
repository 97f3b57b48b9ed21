//! The cluster's name key, with which settlers, reconcile and commands derive user numbers from names
//! (`ticket::user`).
//!
//! The key is written once, when every node can read openings and rows with names. Until then user ids must
//! be numbers.

use kvsvr::api::{Kv, KvError};
use ticket::control::{NAME_KEY, decode};
use ticket::user::{Login, NameKey, NameKeyRecord, User};

/// Reads the name key; `None` if the cluster has none yet. An unreadable record is an error, because treating
/// it as absent would reject the openings of named users as forgeries.
pub async fn name_key(kv: &dyn Kv) -> Result<Option<NameKey>, KvError> {
    let Some(pair) = kv.get(NAME_KEY.as_bytes()).await? else { return Ok(None) };
    let record: NameKeyRecord =
        decode(NAME_KEY, &pair.value).map_err(|error| KvError::Unavailable(error.to_string()))?;
    Ok(Some(record.key))
}

/// Returns the user of a login; `None` for a name in a cluster that takes no names yet.
pub async fn find(kv: &dyn Kv, login: Login) -> Result<Option<User>, KvError> {
    let key = if login.name().is_some() { name_key(kv).await? } else { None };
    Ok(login.user(key.as_ref()))
}

#[cfg(test)]
mod tests;

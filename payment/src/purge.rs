//! Dead letters that treasurers give up: their users were promised money, and get none.
//!
//! Invariant: the books keep a letter as evidence before it leaves the queue, so that every report names it.

use bytes::Bytes;
use kvsvr::api::{Kv, KvError};

use crate::books::Command;
use crate::bulk;

/// Has the books keep these messages as evidence. Repeating it changes nothing.
pub async fn write_off(kv: &dyn Kv, bodies: Vec<Bytes>) -> Result<(), KvError> {
    bulk::execute(kv, &bodies.into_iter().map(Command::Purge).collect::<Vec<_>>(), None).await
}

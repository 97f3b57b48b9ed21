//! Reads and writes control records in a state that no Raft group serves: an in-memory machine, or a restored
//! cluster before it starts.
//!
//! Invariant: these functions use the same machine as a group does.

use bytes::Bytes;
use prost::Message;
use replica::codec::store;
use replica::engine::{EngineError, View};
use replica::machine::{At, Machine, Txn};

use crate::api::{Compare, ControlOp, KvError, RangePage, TxnOutcome};
use crate::control_port::accepted;
use crate::machine::control::{self, ControlMachine};
use crate::outcome::CallError;
use crate::translate;
use crate::wire::*;

/// Reads one key.
pub fn get(view: &dyn View, key: &[u8]) -> Result<Option<KeyValue>, KvError> {
    Ok(answer(view, &translate::get_request(key))?.pairs.into_iter().next())
}

/// Reads all keys that begin with `prefix`.
pub fn range(view: &dyn View, prefix: &[u8]) -> Result<RangePage, KvError> {
    answer(view, &translate::prefix_request(prefix))
}

/// Applies `writes` at one revision.
pub fn write(txn: &mut Txn<'_>, at: At, writes: &[ControlOp]) -> Result<(), KvError> {
    execute(&[], writes, |command| { ControlMachine::PLAIN }.apply(txn, at, command)).map(drop)
}

pub(crate) fn answer(view: &dyn View, request: &RangeRequest) -> Result<RangePage, KvError> {
    let response = control::read_range(view, &Author::default(), request, &|_| true);
    translate::range_page(response.map_err(failed)?).map_err(KvError::Unavailable)
}

pub(crate) fn execute(
    compares: &[Compare],
    writes: &[ControlOp],
    apply: impl FnOnce(&Bytes) -> Result<Bytes, EngineError>,
) -> Result<TxnOutcome, KvError> {
    match reply(Command::Txn(translate::txn_request(compares, writes)), apply)? {
        Reply::Txn(response) => translate::txn_outcome(response).map_err(KvError::Unknown),
        _ => Err(KvError::Unknown(translate::malformed("it does not belong to a transaction"))),
    }
}

pub(crate) fn reply(
    command: Command,
    apply: impl FnOnce(&Bytes) -> Result<Bytes, EngineError>,
) -> Result<Reply, KvError> {
    let reply = apply(&store(&ControlCommand { command: Some(command), author: None })).map_err(failed)?;
    let reply = ControlReply::decode(reply).expect("the machine's own reply").reply;
    accepted(reply.expect("the machine's own reply")).map_err(failed)
}

pub(crate) fn failed(error: impl Into<CallError>) -> KvError {
    match error.into() {
        CallError::Refused(refusal) => KvError::Refused(refusal.text().to_owned()),
        error => KvError::Unknown(error.to_string()),
    }
}

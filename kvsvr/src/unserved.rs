//! Control records of a state that no group serves: of a machine in memory, or before a restored cluster starts.
//!
//! Invariant: the same machine answers and writes as in a group.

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

pub fn get(view: &dyn View, key: &[u8]) -> Result<Option<KeyValue>, KvError> {
    Ok(answer(view, &translate::get_request(key))?.pairs.into_iter().next())
}

pub fn range(view: &dyn View, prefix: &[u8]) -> Result<RangePage, KvError> {
    answer(view, &translate::prefix_request(prefix))
}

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
        other => Err(KvError::Unknown(translate::malformed(&format!("{other:?}")))),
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

//! Converts between the types of `api` and the wire messages, for both the client and the in-memory store.
//!
//! Invariant: every guarantee of the API is expressed in the request, so the machine enforces it. Nothing is
//! decided after the response.

use bytes::Bytes;

use crate::api::{
    self, Changes, Compare, ControlOp, DataOp, KvError, RangePage, TxnOutcome, UnitOutcome, WatchEvent,
};
use crate::wire::etcdserverpb::response_op::Response;
use crate::wire::native::op::{InsertIfAbsent, Op as Kind, Put};
use crate::wire::native::unit_reply::Outcome;
use crate::wire::*;

/// Describes a response that breaks the protocol, which means that the server is a different program.
pub(crate) fn malformed(what: &str) -> String {
    format!("the server's response is malformed: {what}")
}

pub(crate) fn get_request(key: &[u8]) -> RangeRequest {
    RangeRequest { key: Bytes::copy_from_slice(key), ..RangeRequest::default() }
}

pub(crate) fn prefix_request(prefix: &[u8]) -> RangeRequest {
    let (key, range_end) = match prefix {
        [] => (Bytes::from_static(&[0]), Bytes::from_static(&[0])),
        _ => (Bytes::copy_from_slice(prefix), prefix_end(prefix)),
    };
    RangeRequest { key, range_end, ..RangeRequest::default() }
}

// The least key greater than every key with the prefix; one zero byte ("to the end") if none is.
fn prefix_end(prefix: &[u8]) -> Bytes {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
        return Bytes::from_static(&[0]);
    };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end.into()
}

/// Builds a control transaction whose failure branch reads the keys of the conditions.
pub(crate) fn txn_request(compares: &[Compare], writes: &[ControlOp]) -> TxnRequest {
    let compare = compares.iter().map(compare_to_wire).collect();
    let success = writes.iter().map(|write| RequestOp {
        request: Some(match write {
            ControlOp::Put(key, value) => {
                Op::RequestPut(PutRequest { key: key.clone(), value: value.clone(), ..PutRequest::default() })
            }
            ControlOp::Delete(key) => Op::RequestDeleteRange(DeleteRangeRequest {
                key: key.clone(),
                ..DeleteRangeRequest::default()
            }),
        }),
    });
    let failure = compares.iter().map(|compare| {
        let (Compare::Absent(key) | Compare::ModRevision(key, _) | Compare::Value(key, _)) = compare;
        RequestOp { request: Some(Op::RequestRange(get_request(key))) }
    });
    TxnRequest { compare, success: success.collect(), failure: failure.collect() }
}

fn compare_to_wire(compare: &Compare) -> etcdserverpb::Compare {
    let (key, target, result, union) = match compare {
        Compare::Absent(key) => (key, CompareTarget::Version, CompareResult::Equal, TargetUnion::Version(0)),
        // An absent key compares as revision 0. "Exists, and was written at 0" must hold for none.
        Compare::ModRevision(key, revision) if *revision <= 0 => {
            (key, CompareTarget::Version, CompareResult::Less, TargetUnion::Version(0))
        }
        Compare::ModRevision(key, revision) => {
            (key, CompareTarget::Mod, CompareResult::Equal, TargetUnion::ModRevision(*revision))
        }
        Compare::Value(key, value) => {
            (key, CompareTarget::Value, CompareResult::Equal, TargetUnion::Value(value.clone()))
        }
    };
    etcdserverpb::Compare {
        result: result as i32,
        target: target as i32,
        key: key.clone(),
        target_union: Some(union),
        range_end: Bytes::new(),
    }
}

/// Reads the answer to a control transaction; the error says how it is malformed.
pub(crate) fn txn_outcome(response: TxnResponse) -> Result<TxnOutcome, String> {
    let header = response.header.ok_or_else(|| malformed("it has no header"))?;
    let mut found = Vec::new();
    if !response.succeeded {
        for op in response.responses {
            let Some(Response::ResponseRange(range)) = op.response else {
                return Err(malformed("a condition was not answered by a range"));
            };
            found.push(range.kvs.into_iter().next());
        }
    }
    Ok(TxnOutcome { succeeded: response.succeeded, revision: header.revision, found })
}

pub(crate) fn range_page(response: RangeResponse) -> Result<RangePage, String> {
    let header = response.header.ok_or_else(|| malformed("it has no header"))?;
    Ok(RangePage { pairs: response.kvs, revision: header.revision })
}

/// Converts an event; `None` if it has no key.
pub(crate) fn event(event: mvccpb::Event) -> Option<WatchEvent> {
    let pair = event.kv?;
    if event.r#type == mvccpb::event::EventType::Delete as i32 {
        return Some(WatchEvent::Delete { key: pair.key, revision: pair.mod_revision });
    }
    Some(WatchEvent::Put(pair))
}

pub(crate) fn changes(response: ChangesResponse) -> Result<Option<Changes>, String> {
    let ChangesResponse { events, through, more, lost } = response;
    let events: Option<Vec<WatchEvent>> = events.into_iter().map(event).collect();
    let events = events.ok_or_else(|| malformed("an event has no key"))?;
    Ok((!lost).then_some(Changes { events, through, is_current: !more }))
}

/// Converts a unit. Its partition key is dropped, because it only selects the group.
pub(crate) fn unit_to_wire(unit: &api::Unit) -> Unit {
    let ops = unit.ops.iter().cloned().map(|op| native::Op {
        op: Some(match op {
            DataOp::InsertIfAbsent { key, value } => Kind::InsertIfAbsent(InsertIfAbsent { key, value }),
            DataOp::Put { key, value } => Kind::Put(Put { key, value }),
        }),
    });
    Unit { ops: ops.collect(), command: Bytes::new() }
}

pub(crate) fn unit_outcome(reply: UnitReply) -> Result<UnitOutcome, KvError> {
    match reply.outcome {
        Some(Outcome::Done(_)) => Ok(UnitOutcome::Done),
        Some(Outcome::Conflict(conflict)) => Ok(UnitOutcome::Conflict { op: conflict.op as usize }),
        Some(Outcome::Refused(reason)) => Err(KvError::Refused(reason)),
        _ => Err(KvError::Unknown(malformed("a unit has no outcome"))),
    }
}

pub(crate) fn command_answer(reply: UnitReply) -> Result<Bytes, KvError> {
    match reply.outcome {
        Some(Outcome::Answer(answer)) => Ok(answer),
        Some(Outcome::Refused(reason)) => Err(KvError::Refused(reason)),
        _ => Err(KvError::Unknown(malformed("a command has no result"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_prefix_is_the_next_prefix() {
        assert_eq!(prefix_end(b"ab"), &b"ac"[..]);
        assert_eq!(prefix_end(b"a\xff\xff"), &b"b"[..]);
        assert_eq!(prefix_end(b"\xff"), &b"\0"[..]);
        assert_eq!(prefix_request(b"").key, &b"\0"[..]);
    }

    #[test]
    fn a_condition_on_revision_zero_never_holds() {
        let wire = compare_to_wire(&Compare::ModRevision(Bytes::from_static(b"k"), 0));
        assert_eq!(wire.result, CompareResult::Less as i32);
        assert_eq!(wire.target_union, Some(TargetUnion::Version(0)));
    }
}

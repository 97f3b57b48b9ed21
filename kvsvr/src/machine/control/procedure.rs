//! Runs the commands of a stored procedure on the multi-version store.
//!
//! Invariant: all writes of a command share one revision, and watches see them like the writes of a
//! transaction.

use std::cell::Cell;

use super::mvcc::Span;
use super::*;
use crate::procedure::{Decision, State};
use crate::wire::native::unit_reply::Outcome;

/// The store as the procedure sees it. If a read fails, the procedure's decision is discarded.
struct Seen<'m, 's, 'b> {
    store: &'m Mvcc<'s, 'b>,
    failure: Cell<Option<EngineError>>,
}

impl Seen<'_, '_, '_> {
    fn pair(&self, key: &[u8]) -> Option<KeyValue> {
        self.store.get(key).unwrap_or_else(|error| {
            self.failure.set(Some(error));
            None
        })
    }
}

impl State for Seen<'_, '_, '_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.pair(key).map(|pair| pair.value)
    }

    fn revision(&self, key: &[u8]) -> Option<i64> {
        self.pair(key).map(|pair| pair.mod_revision)
    }

    fn holds(&self, _partition: &[u8]) -> bool {
        true
    }
}

/// Runs one command of the procedure.
pub(super) fn call(
    procedure: Procedure,
    store: &mut Mvcc<'_, '_>,
    command: &Bytes,
) -> Result<UnitReply, Fault> {
    let seen = Seen { store, failure: Cell::new(None) };
    let decided = (procedure.decide)(&seen, command);
    if let Some(error) = seen.failure.into_inner() {
        return Err(error.into());
    }
    let outcome = match decided {
        Ok(Decision { writes, balances, deletes, emptied, answer }) => {
            assert!(balances.is_empty(), "only the procedure of a data group may keep balances");
            assert!(emptied.is_empty(), "only the procedure of a data group may delete by prefix");
            writes.into_iter().try_for_each(|(key, value)| store.put(key, value, 0))?;
            deletes.iter().try_for_each(|key| store.delete_range(Span::One(key), false).map(drop))?;
            Outcome::Answer(answer)
        }
        Err(reason) => Outcome::Refused(reason.to_string()),
    };
    Ok(UnitReply { outcome: Some(outcome) })
}

/// Returns true if any branch of an etcd command puts or deletes a key that begins with `table`.
pub(super) fn writes_to(command: &Command, table: &[u8]) -> bool {
    match command {
        Command::Put(put) => put.key.starts_with(table),
        Command::DeleteRange(delete) => deletes_from(delete, table),
        Command::Txn(request) => txn_writes_to(request, table),
        _ => false,
    }
}

fn txn_writes_to(request: &TxnRequest, table: &[u8]) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(Op::RequestPut(put)) => put.key.starts_with(table),
        Some(Op::RequestDeleteRange(delete)) => deletes_from(delete, table),
        Some(Op::RequestTxn(nested)) => txn_writes_to(nested, table),
        Some(Op::RequestRange(_)) | None => false,
    })
}

fn deletes_from(DeleteRangeRequest { key, range_end, .. }: &DeleteRangeRequest, table: &[u8]) -> bool {
    let reaches = range_end[..] == [0] || table < &range_end[..];
    key.starts_with(table) || (&key[..] < table && reaches)
}

#[cfg(test)]
mod tests {
    use replica::testing::LocalMachine;

    use super::*;
    use crate::testing::commands::{apply, put};

    #[test]
    fn only_its_commands_change_the_records_of_a_procedure() {
        let mut machine =
            LocalMachine::new(ControlMachine(Procedure { tables: &[b"m/"], ..Procedure::NONE }));
        let mut check = |command: Command, is_refused: bool| {
            let op = match command.clone() {
                Command::Put(put) => Op::RequestPut(put),
                Command::DeleteRange(delete) => Op::RequestDeleteRange(delete),
                other => panic!("{other:?}"),
            };
            let of =
                |op| TxnRequest { failure: vec![RequestOp { request: Some(op) }], ..TxnRequest::default() };
            for command in [command, Command::Txn(of(Op::RequestTxn(of(op))))] {
                let refusal = Reply::Refused(Refusal::PermissionDenied as i32);
                assert_eq!(apply(&mut machine, command.clone()) == refusal, is_refused, "{command:?}");
            }
        };
        check(put("m/1", "v"), true);
        check(put("m", "v"), false);
        let ranges =
            [("m/1", ""), ("a", "z"), ("a", "\0"), ("m", "m/0"), ("a", ""), ("a", "m/"), ("m0", "\0")];
        for (place, (key, end)) in ranges.into_iter().enumerate() {
            let delete = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
            check(Command::DeleteRange(delete), place < 4);
        }
    }
}

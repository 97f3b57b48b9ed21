//! The data machine, built for throughput. It applies units of conditional operations on plain keys, and
//! commands of a stored procedure, which has its own tables.
//!
//! ```text
//!   command:  DataCommand { units, witness }  one Raft entry, many units
//!   state:    'd' key -> value                the prefix is the format: no header, a value is stored as given
//! ```
//!
//! Invariant: a unit that conflicts or is rejected writes nothing. A later unit sees the writes of an earlier
//! one. The reply has one outcome per unit, in order. No operation writes to a table of the procedure.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use replica::codec::load;
use replica::engine::{self, EngineError, View};
use replica::machine::{At, Machine, Txn, prefix_end};
use world::mutant::{Mutant, armed};

use self::balances::Balances;
use crate::limits::{
    DATA_KEY_BYTES_MAX, DATA_VALUE_BYTES_MAX, SCAN_PAGE_BYTES_MAX, SCAN_PAIRS_MAX, UNIT_OPS_MAX,
};
use crate::procedure::{Balance, Decision, Procedure, State, Witness};
use crate::route::data_group;
use crate::wire::native::op::{InsertIfAbsent, Op as Kind, Put};
use crate::wire::native::unit_reply::{Conflict, Done, Outcome};
use crate::wire::native::{DataCommand, Op, UnitReply, WriteResponse};

mod balances;
#[cfg(test)]
mod tests;

const PREFIX: u8 = b'd';
// The first key behind all data.
const END: &[u8] = b"e";

/// The machine of every data group. It keeps nothing in memory.
#[derive(Clone, Copy)]
pub struct DataMachine {
    pub procedure: Procedure,
    /// Number of this group, from 0.
    pub group: u32,
    pub groups: u32,
}

impl Machine for DataMachine {
    type Command = DataCommand;

    fn restore(&mut self, _view: &dyn View) -> Result<(), EngineError> {
        Ok(())
    }

    fn decode(command: &Bytes) -> Result<DataCommand, String> {
        let command: DataCommand = load(command.clone()).map_err(|error| error.to_string())?;
        if command.units.is_empty() {
            return Err("the kind of the command is not known".to_owned());
        }
        Ok(command)
    }

    fn refusal(reason: &str) -> Bytes {
        let refused = UnitReply { outcome: Some(Outcome::Refused(reason.to_owned())) };
        WriteResponse { replies: vec![refused] }.encode_to_vec().into()
    }

    fn carry_out(&mut self, txn: &mut Txn<'_>, _at: At, command: DataCommand) -> Result<Bytes, EngineError> {
        let mut replies = Vec::with_capacity(command.units.len());
        let witness = command.witness.map(|pair| Witness::new(pair.key, pair.value));
        let mut balances = Balances::default();
        for unit in &command.units {
            let outcome = if unit.command.is_empty() {
                self.operate(txn, &unit.ops)?
            } else if unit.ops.is_empty() {
                self.call(txn, &mut balances, &unit.command, witness.as_ref())?
            } else {
                Outcome::Refused(
                    "the unit has both operations and a command; send one or the other".to_owned(),
                )
            };
            replies.push(UnitReply { outcome: Some(outcome) });
        }
        put_all(txn, balances.take_writes());
        assert!(replies.len() == command.units.len(), "every unit is answered");
        Ok(WriteResponse { replies }.encode_to_vec().into())
    }
}

/// Reads one value.
pub fn get(view: &dyn View, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
    view.get(&stored(key))
}

/// Reads a page of pairs whose keys begin with `prefix` and are greater than `after`, in key order. The page
/// has at most `limit` pairs, and fewer if they are large. Only an empty page marks the end.
pub fn scan(
    view: &dyn View,
    prefix: &[u8],
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
    let pairs_max = limit.clamp(1, SCAN_PAIRS_MAX);
    let first = stored(prefix);
    let from = match after {
        // The least key greater than `after` is `after` and a zero byte.
        Some(after) => first.clone().max(stored(&[after, &[0]].concat())),
        None => first.clone(),
    };
    let mut pairs: Vec<(Bytes, Bytes)> = Vec::new();
    let mut page_bytes = 0;
    engine::scan(view, &from, END, |key, value| {
        if !key.starts_with(&first) {
            return Ok(false);
        }
        page_bytes += key.len() + value.len();
        pairs.push((Bytes::copy_from_slice(&key[1..]), Bytes::copy_from_slice(value)));
        Ok(pairs.len() < pairs_max && page_bytes < SCAN_PAGE_BYTES_MAX)
    })?;
    assert!(pairs.len() <= pairs_max, "a page keeps its limit");
    Ok(pairs)
}

pub(crate) fn stored(key: &[u8]) -> Bytes {
    [&[PREFIX][..], key].concat().into()
}

fn put_all(txn: &mut Txn<'_>, pairs: impl IntoIterator<Item = (Bytes, Bytes)>) {
    pairs.into_iter().for_each(|(key, value)| txn.put(stored(&key), value));
}

/// The state as the procedure sees it. If a read fails, the procedure's decision is discarded.
struct Seen<'s> {
    machine: &'s DataMachine,
    view: &'s dyn View,
    balances: &'s Balances,
    witness: Option<&'s Witness>,
    failure: Cell<Option<EngineError>>,
}

impl Seen<'_> {
    fn note_failure(&self, read: Result<Option<Bytes>, EngineError>) -> Option<Bytes> {
        read.unwrap_or_else(|error| {
            self.failure.set(Some(error));
            None
        })
    }
}

impl State for Seen<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.note_failure(get(self.view, key))
    }

    fn get_uncached(&self, key: &[u8]) -> Option<Bytes> {
        self.note_failure(self.view.get_uncached(&stored(key)))
    }

    fn balance(&self, key: &[u8]) -> Balance {
        self.balances.get(key, || self.get(key))
    }

    fn holds(&self, partition: &[u8]) -> bool {
        data_group(partition, self.machine.groups) == self.machine.group
    }

    fn witness(&self) -> Option<&Witness> {
        self.witness
    }
}

impl DataMachine {
    /// Runs one command of the procedure.
    fn call(
        &self,
        txn: &mut Txn<'_>,
        balances: &mut Balances,
        command: &Bytes,
        witness: Option<&Witness>,
    ) -> Result<Outcome, EngineError> {
        let seen =
            Seen { machine: self, view: &*txn, balances: &*balances, witness, failure: Cell::new(None) };
        let decided = (self.procedure.decide)(&seen, command);
        if let Some(error) = seen.failure.into_inner() {
            return Err(error);
        }
        Ok(match decided {
            Ok(Decision { writes, balances: changed, deletes, emptied, answer }) => {
                for prefix in emptied.iter().map(|prefix| stored(prefix)) {
                    // Balances under the prefix must be deleted too.
                    put_all(txn, balances.take_writes());
                    let end = prefix_end(&prefix);
                    txn.delete_range(prefix, end);
                }
                put_all(txn, writes);
                changed.into_iter().for_each(|(key, balance)| balances.set(key, balance));
                deletes.iter().for_each(|key| txn.delete(stored(key)));
                Outcome::Answer(answer)
            }
            Err(reason) => Outcome::Refused(reason.to_string()),
        })
    }

    fn operate(&self, txn: &mut Txn<'_>, ops: &[Op]) -> Result<Outcome, EngineError> {
        if let Err(reason) = self.check_ops(ops) {
            if armed(Mutant::UnknownStopsApplying) && ops.iter().any(|op| op.op.is_none()) {
                return Err(EngineError::Failed(reason));
            }
            return Ok(Outcome::Refused(reason));
        }
        // Nothing reaches the transaction before all operations have passed.
        let mut writes: BTreeMap<Bytes, &Bytes> = BTreeMap::new();
        for (number, op) in ops.iter().enumerate() {
            let (key, value) = match op.op.as_ref().expect("checked above") {
                Kind::InsertIfAbsent(InsertIfAbsent { key, value }) => {
                    let key = stored(key);
                    if writes.contains_key(&key) || txn.get(&key)?.is_some() {
                        let op = u32::try_from(number).expect("a unit has few operations");
                        return Ok(Outcome::Conflict(Conflict { op }));
                    }
                    (key, value)
                }
                Kind::Put(Put { key, value }) => (stored(key), value),
            };
            writes.insert(key, value);
        }
        writes.into_iter().for_each(|(key, value)| txn.put(key, value.clone()));
        Ok(Outcome::Done(Done {}))
    }

    fn check_ops(&self, ops: &[Op]) -> Result<(), String> {
        if ops.is_empty() {
            return Err("the unit has no operations".to_owned());
        }
        if ops.len() > UNIT_OPS_MAX {
            return Err(format!("the unit has {} operations; the maximum is {UNIT_OPS_MAX}", ops.len()));
        }
        for op in ops {
            let (key, value_len) = match &op.op {
                Some(Kind::InsertIfAbsent(op)) => (&op.key, op.value.len()),
                Some(Kind::Put(op)) => (&op.key, op.value.len()),
                None => return Err("this release does not know the operation's type".to_owned()),
            };
            if key.is_empty() || key.len() > DATA_KEY_BYTES_MAX {
                return Err(format!(
                    "the key has {} bytes; it must have 1 to {DATA_KEY_BYTES_MAX}",
                    key.len()
                ));
            }
            if value_len > DATA_VALUE_BYTES_MAX {
                return Err(format!(
                    "the value has {value_len} bytes; the maximum is {DATA_VALUE_BYTES_MAX}"
                ));
            }
            let table = self.procedure.tables.iter().find(|table| key.starts_with(table));
            if let Some(table) = table.filter(|_| !armed(Mutant::RawMoney)) {
                return Err(format!("only commands may write keys that begin with {}", table.escape_ascii()));
            }
        }
        Ok(())
    }
}

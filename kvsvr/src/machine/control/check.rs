//! Checks of a control request that need no store.
//!
//! Invariant: the checks are pure, and they are those that etcd makes before consensus, in the same order. A
//! request with two faults is therefore rejected for the same fault as in etcd.

use std::collections::BTreeSet;

use super::*;
use crate::limits::{TXN_DEPTH_MAX, TXN_OPS_MAX};

pub fn range(request: &RangeRequest) -> Result<(), Refusal> {
    if request.key.is_empty() {
        return Err(Refusal::EmptyKey);
    }
    if SortOrder::try_from(request.sort_order).is_err() || SortTarget::try_from(request.sort_target).is_err()
    {
        return Err(Refusal::InvalidSortOption);
    }
    Ok(())
}

pub fn put(request: &PutRequest) -> Result<(), Refusal> {
    if request.key.is_empty() {
        return Err(Refusal::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Refusal::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Refusal::LeaseProvided);
    }
    Ok(())
}

pub fn delete_range(request: &DeleteRangeRequest) -> Result<(), Refusal> {
    if request.key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
}

/// Checks a transaction, nested ones included.
pub fn txn(request: &TxnRequest) -> Result<(), Refusal> {
    txn_shape(request, TXN_OPS_MAX, TXN_DEPTH_MAX)?;
    intervals(&request.success)?;
    intervals(&request.failure).map(drop)
}

// A nested transaction may use the operations that its parent's longest list left over. Nesting that is too
// deep is reported as too many operations, as etcd does.
fn txn_shape(request: &TxnRequest, ops_max: usize, depth_max: usize) -> Result<(), Refusal> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    if ops > ops_max {
        return Err(Refusal::TooManyOps);
    }
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Refusal::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Op::RequestRange(request)) => range(request)?,
            Some(Op::RequestPut(request)) => put(request)?,
            Some(Op::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Op::RequestTxn(_)) if depth_max == 0 => return Err(Refusal::TooManyOps),
            Some(Op::RequestTxn(request)) => txn_shape(request, ops_max - ops, depth_max - 1)?,
            None => return Err(Refusal::KeyNotFound),
        }
    }
    Ok(())
}

/// Keys that a list of operations puts and deletes.
#[derive(Default)]
struct WriteSet {
    puts: BTreeSet<Bytes>,
    // As given: key and range end.
    deletes: Vec<(Bytes, Bytes)>,
}

impl WriteSet {
    // etcd compares intervals of plain strings in which an empty end is infinity but a zero byte is
    // just that byte. So "from this key on" (range end of one zero byte) covers here only its own
    // key. Kept, because programs that pass at etcd must pass here.
    fn deletes_key(&self, key: &[u8]) -> bool {
        self.deletes.iter().any(|(from, to)| {
            if to.is_empty() {
                return *from == key;
            }
            let starts_after = from.as_ref() > key;
            let ends_before = from.as_ref() < key && to.as_ref() <= key;
            !starts_after && !ends_before
        })
    }

    fn add_put(&mut self, key: &Bytes, allowed_twice: &BTreeSet<Bytes>) -> Result<(), Refusal> {
        let twice = self.puts.contains(key) && !allowed_twice.contains(key);
        if twice || self.deletes_key(key) {
            return Err(Refusal::DuplicateKey);
        }
        self.puts.insert(key.clone());
        Ok(())
    }
}

// Refuses lists that put a key twice, or put and delete it. The two branches of a nested
// transaction exclude each other and may both put it.
fn intervals(ops: &[RequestOp]) -> Result<WriteSet, Refusal> {
    let mut all = WriteSet::default();
    for op in ops {
        if let Some(Op::RequestDeleteRange(delete)) = &op.request {
            all.deletes.push((delete.key.clone(), delete.range_end.clone()));
        }
    }
    let none = BTreeSet::new();
    for op in ops {
        let Some(Op::RequestTxn(nested)) = &op.request else { continue };
        let then = intervals(&nested.success)?;
        let otherwise = intervals(&nested.failure)?;
        for key in &then.puts {
            all.add_put(key, &none)?;
        }
        for key in &otherwise.puts {
            all.add_put(key, &then.puts)?;
        }
        all.deletes.extend(then.deletes);
        all.deletes.extend(otherwise.deletes);
    }
    for op in ops {
        if let Some(Op::RequestPut(put)) = &op.request {
            all.add_put(&put.key, &none)?;
        }
    }
    Ok(all)
}

/// Returns true if a transaction compares, reads or deletes a range, itself or in a nested one.
pub(crate) fn concerns_ranges(request: &TxnRequest) -> bool {
    let of_op = |op: &RequestOp| match &op.request {
        Some(Op::RequestRange(request)) => !request.range_end.is_empty(),
        Some(Op::RequestDeleteRange(request)) => !request.range_end.is_empty(),
        Some(Op::RequestTxn(nested)) => concerns_ranges(nested),
        Some(Op::RequestPut(_)) | None => false,
    };
    request.compare.iter().any(|compare| !compare.range_end.is_empty())
        || request.success.iter().chain(&request.failure).any(of_op)
}

/// Returns true if a transaction writes nothing whatever its comparisons say. As at etcd, a nested one counts
/// as writing.
pub fn is_read_only(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| matches!(op.request, Some(Op::RequestRange(_))))
}

/// Returns true if a transaction needs no read barrier: it has operations, and all are serializable reads. A
/// transaction with only comparisons does need one. etcd answers it from any member, where a comparison may
/// hold on stale data.
pub(crate) fn is_serializable(request: &TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some()
        && ops.all(|op| matches!(&op.request, Some(Op::RequestRange(range)) if range.serializable))
}

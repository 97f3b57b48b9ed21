//! Executes ranges, puts, deletes and transactions on the store.
//!
//! ```text
//!   compare (nested too) --> path of branches --> check ops on that path --> execute in order
//! ```
//!
//! Invariant: all writes of a transaction share one revision. Nothing can be rejected after the checks, so a
//! rejected transaction has written nothing. Ranges behave as in etcd: filters and any order other than key
//! order apply to the whole range before the limit does, and `count` ignores both filters and limit.

use std::cell::Cell;
use std::cmp::Ordering;

use world::mutant::{Mutant, armed};

use super::mvcc::Span;
use super::*;
use crate::limits::{COMMAND_ANSWER_BYTES_MAX, UNCOUNTED_KEYS, UNCOUNTED_STORE_BYTES};
use crate::wire::etcdserverpb::response_op::Response;

/// Branch that each transaction takes, parents before children, in order.
type Path = Vec<bool>;

/// A function that answers range requests: [`range`], or one that defers most pairs to later pages.
pub(super) type Ranges<'r> = dyn FnMut(&Mvcc<'_, '_>, &RangeRequest) -> Result<RangeResponse, Fault> + 'r;

/// Runs a transaction that has passed `check::txn`.
pub(super) fn txn(
    store: &mut Mvcc<'_, '_>,
    request: &TxnRequest,
    ranges: &mut Ranges<'_>,
) -> Result<TxnResponse, Fault> {
    let mut path = Path::new();
    choose(store, request, &mut path)?;
    check(store, request, &mut path.iter().copied(), &mut Room::default())?;
    assert!(store.changes == 0, "nothing is written before every check has passed");
    let mut response = execute(store, request, &mut path.iter().copied(), ranges)?;
    response.header = header(store.revision());
    Ok(response)
}

/// Executes a put. Rejects it if its lease does not exist, or if it keeps the value or lease of a missing
/// key.
pub(super) fn checked_put(store: &mut Mvcc<'_, '_>, request: &PutRequest) -> Result<PutResponse, Fault> {
    check_lease(store, request)?;
    check_kept(store, request)?;
    Ok(put(store, request)?)
}

fn check_lease(store: &Mvcc<'_, '_>, request: &PutRequest) -> Result<(), Fault> {
    if request.lease != 0 && lease::get(store.view(), request.lease)?.is_none() {
        return Err(Refusal::LeaseNotFound.into());
    }
    Ok(())
}

fn check_kept(store: &Mvcc<'_, '_>, request: &PutRequest) -> Result<(), Fault> {
    if (request.ignore_value || request.ignore_lease) && store.get(&request.key)?.is_none() {
        return Err(Refusal::KeyNotFound.into());
    }
    Ok(())
}

fn put(store: &mut Mvcc<'_, '_>, request: &PutRequest) -> Result<PutResponse, EngineError> {
    let wants_previous = request.prev_kv || request.ignore_value || request.ignore_lease;
    let previous = if wants_previous { store.get(&request.key)? } else { None };
    // The pair can be gone only when an operation before this one deleted it "from a key on", which
    // the duplicate check lets pass (see there). etcd crashes then; here the kept parts are empty.
    let kept = previous.clone().unwrap_or_default();
    let value = if request.ignore_value { kept.value } else { request.value.clone() };
    let lease = if request.ignore_lease { kept.lease } else { request.lease };
    store.put(request.key.clone(), value, lease)?;
    Ok(PutResponse { header: header(store.revision()), prev_kv: previous.filter(|_| request.prev_kv) })
}

/// Deletes a range unless the answer would be too large.
pub(super) fn checked_delete_range(
    store: &mut Mvcc<'_, '_>,
    request: &DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Fault> {
    if request.prev_kv {
        Room::default().take_before(store, &request.key, &request.range_end)?;
    }
    Ok(delete_range(store, request)?)
}

fn delete_range(
    store: &mut Mvcc<'_, '_>,
    request: &DeleteRangeRequest,
) -> Result<DeleteRangeResponse, EngineError> {
    let span = Span::new(&request.key, &request.range_end);
    let deleted = if armed(Mutant::DeleteForgotten) {
        store.range(span, usize::MAX, &mut |_| true)?
    } else {
        store.delete_range(span, request.prev_kv)?
    };
    let prev_kvs = if request.prev_kv { deleted.pairs } else { Vec::new() };
    Ok(DeleteRangeResponse { header: header(store.revision()), deleted: deleted.count, prev_kvs })
}

fn branch(request: &TxnRequest, holds: bool) -> &[RequestOp] {
    if holds { &request.success } else { &request.failure }
}

fn choose(store: &Mvcc<'_, '_>, request: &TxnRequest, path: &mut Path) -> Result<(), EngineError> {
    let mut holds = true;
    for compare in &request.compare {
        holds = holds && (compare_holds(store, compare)? || armed(Mutant::CompareIgnored));
    }
    path.push(holds);
    for op in branch(request, holds) {
        if let Some(Op::RequestTxn(nested)) = &op.request {
            choose(store, nested, path)?;
        }
    }
    Ok(())
}

fn check<'r>(
    store: &Mvcc<'_, '_>,
    request: &'r TxnRequest,
    path: &mut dyn Iterator<Item = bool>,
    room: &mut Room<'r>,
) -> Result<(), Fault> {
    let holds = path.next().expect("the path names a branch for every transaction on it");
    for op in branch(request, holds) {
        match &op.request {
            Some(Op::RequestRange(request)) => {
                check_in_txn(store, request)?;
                if store.may_write() {
                    room.take(store, request)?;
                }
            }
            // The other way round than for a put that stands alone; so does etcd.
            Some(Op::RequestPut(request)) => {
                check_kept(store, request)?;
                check_lease(store, request)?;
                if request.prev_kv {
                    room.take_before(store, &request.key, &Bytes::new())?;
                }
                room.puts.push(request);
            }
            Some(Op::RequestDeleteRange(request)) if request.prev_kv => {
                room.take_before(store, &request.key, &request.range_end)?;
            }
            Some(Op::RequestTxn(nested)) => check(store, nested, path, room)?,
            Some(Op::RequestDeleteRange(_)) | None => {}
        }
    }
    Ok(())
}

fn execute(
    store: &mut Mvcc<'_, '_>,
    request: &TxnRequest,
    path: &mut dyn Iterator<Item = bool>,
    ranges: &mut Ranges<'_>,
) -> Result<TxnResponse, Fault> {
    let succeeded = path.next().expect("the path names a branch for every transaction on it");
    let mut responses = Vec::new();
    for op in branch(request, succeeded) {
        let response = match &op.request {
            Some(Op::RequestRange(request)) => Some(Response::ResponseRange(ranges(store, request)?)),
            Some(Op::RequestPut(request)) => Some(Response::ResponsePut(put(store, request)?)),
            Some(Op::RequestDeleteRange(request)) => {
                Some(Response::ResponseDeleteRange(delete_range(store, request)?))
            }
            Some(Op::RequestTxn(nested)) => {
                Some(Response::ResponseTxn(execute(store, nested, path, ranges)?))
            }
            None => None,
        };
        responses.push(ResponseOp { response });
    }
    // Only the outermost header carries a revision, as at etcd.
    Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
}

// Holds when it holds for every live key of the range; an empty range is compared as one key of
// zeros, except by value, which no missing key has.
fn compare_holds(store: &Mvcc<'_, '_>, compare: &Compare) -> Result<bool, EngineError> {
    let mut all_hold = true;
    let found = store.range(Span::new(&compare.key, &compare.range_end), usize::MAX, &mut |pair| {
        all_hold = all_hold && pair_holds(pair, compare);
        // Looked at, and not kept: a range may be the whole store.
        false
    })?;
    if found.count == 0 {
        return Ok(compare.target != CompareTarget::Value as i32 && pair_holds(&KeyValue::default(), compare));
    }
    Ok(all_hold)
}

fn pair_holds(pair: &KeyValue, compare: &Compare) -> bool {
    // A union of another kind than the target counts as zero or empty, as at etcd.
    let ordering = match (CompareTarget::try_from(compare.target), &compare.target_union) {
        (Ok(CompareTarget::Value), Some(TargetUnion::Value(value))) => pair.value.cmp(value),
        (Ok(CompareTarget::Value), _) => pair.value.cmp(&Bytes::new()),
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(given))) => pair.version.cmp(given),
        (Ok(CompareTarget::Version), _) => pair.version.cmp(&0),
        (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(given))) => {
            pair.create_revision.cmp(given)
        }
        (Ok(CompareTarget::Create), _) => pair.create_revision.cmp(&0),
        (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(given))) => pair.mod_revision.cmp(given),
        (Ok(CompareTarget::Mod), _) => pair.mod_revision.cmp(&0),
        (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(given))) => pair.lease.cmp(given),
        (Ok(CompareTarget::Lease), _) => pair.lease.cmp(&0),
        (Err(_), _) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}

/// Refuses a revision for which the store cannot answer inside a transaction.
fn check_in_txn(store: &Mvcc<'_, '_>, request: &RangeRequest) -> Result<(), Refusal> {
    match request.revision {
        0 => Ok(()),
        revision if revision > store.meta.revision => Err(Refusal::FutureRevision),
        revision if revision < store.meta.compacted => Err(Refusal::Compacted),
        _ => Ok(()),
    }
}

/// The remaining size budget for pairs in the response to a command.
struct Room<'r> {
    bytes: usize,
    /// Pairs that are not counted.
    keys: usize,
    /// Puts of the command so far, which its reads see.
    puts: Vec<&'r PutRequest>,
}

impl Default for Room<'_> {
    fn default() -> Self {
        Room { bytes: COMMAND_ANSWER_BYTES_MAX, keys: UNCOUNTED_KEYS, puts: Vec::new() }
    }
}

impl Room<'_> {
    /// Charges the result of a range request to the budget, and rejects the command if it does not fit. Holds
    /// no more pairs in memory than fit.
    fn take(&mut self, store: &Mvcc<'_, '_>, request: &RangeRequest) -> Result<(), Fault> {
        if request.range_end.is_empty() && 0 < self.keys {
            self.keys -= 1;
            return Ok(());
        }
        let is_found = |put: &&&PutRequest| match &request.range_end[..] {
            [] => put.key == request.key,
            [0] => request.key <= put.key,
            end => request.key <= put.key && &put.key[..] < end,
        };
        let wanted = Cell::new(self.puts.iter().filter(is_found).map(|put| put.encoded_len()).sum::<usize>());
        let fits = |bytes: usize| {
            wanted.set(wanted.get() + bytes);
            wanted.get() <= self.bytes
        };
        if UNCOUNTED_STORE_BYTES as u64 <= store.meta.bytes {
            range(&Mvcc::read_only(store.view())?.within(&fits), request)?;
        }
        self.bytes = self.bytes.checked_sub(wanted.get()).ok_or(Refusal::RequestTooLarge)?;
        Ok(())
    }

    /// Charges the previous pairs that a write returns to the budget.
    fn take_before(&mut self, store: &Mvcc<'_, '_>, key: &Bytes, range_end: &Bytes) -> Result<(), Fault> {
        let key = key.clone();
        let range_end = range_end.clone();
        self.take(store, &RangeRequest { key, range_end, ..RangeRequest::default() })
    }
}

pub(super) fn range(store: &Mvcc<'_, '_>, request: &RangeRequest) -> Result<RangeResponse, Fault> {
    range_keeping(store, request, &mut |_| true)
}

/// Returns true if the answer has another order than that of its keys.
pub(super) fn is_sorted(request: &RangeRequest) -> bool {
    let by_key = request.sort_order() != SortOrder::Descend && request.sort_target() == SortTarget::Key;
    !by_key && !request.range_end.is_empty()
}

/// Answers a range, leaving out the pairs that `keeps` rejects. `keeps` sees them in key order, before
/// sorting and the limit. The bytes that this function charges to [`Fits`] decide which commands are
/// rejected, so they must not change between releases.
pub(super) fn range_keeping(
    store: &Mvcc<'_, '_>,
    request: &RangeRequest,
    keeps: &mut dyn FnMut(&KeyValue) -> bool,
) -> Result<RangeResponse, Fault> {
    let revision = match request.revision {
        asked if asked > store.revision() => return Err(Refusal::FutureRevision.into()),
        asked if asked <= 0 => store.revision(),
        asked => asked,
    };
    if revision < store.meta.compacted {
        return Err(Refusal::Compacted.into());
    }
    let header = header(store.revision());
    let span = Span::new(&request.key, &request.range_end);
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
    if request.count_only {
        let count = store.range_at(span, 0, revision, &mut |_| true)?.count;
        return Ok(RangeResponse { header, count, ..RangeResponse::default() });
    }
    let order = request.sort_order();
    let target = request.sort_target();
    let changed = [request.min_mod_revision, request.max_mod_revision];
    let created = [request.min_create_revision, request.max_create_revision];
    // "No order" by another target than the key limits first and sorts then, as etcd does.
    let sorts_first = order == SortOrder::Descend || order == SortOrder::Ascend && target != SortTarget::Key;
    let whole = sorts_first || [changed, created] != [[0; 2]; 2];
    let keep = limit.filter(|_| !whole).map_or(usize::MAX, |limit| limit.saturating_add(1));
    let limit = limit.unwrap_or(usize::MAX);
    let mut wanted = 0;
    let sorts_by_value = target == SortTarget::Value;
    let mut found = store.range_at(span, keep, revision, &mut |pair| {
        let within = |revision: i64, [min, max]: [i64; 2]| {
            (max == 0 || revision <= max) && (min == 0 || revision >= min)
        };
        if !within(pair.mod_revision, changed) || !within(pair.create_revision, created) {
            return false;
        }
        wanted += 1;
        if request.keys_only && !sorts_by_value {
            drop_value(pair);
        }
        keeps(pair)
    })?;
    if is_sorted(request) {
        sort(&mut found.pairs, target, order == SortOrder::Descend);
    }
    found.pairs.truncate(limit);
    if request.keys_only && sorts_by_value {
        found.pairs.iter_mut().for_each(drop_value);
    }
    Ok(RangeResponse { header, kvs: found.pairs, more: limit < wanted, count: found.count })
}

// Gives back its memory as well, which the key of a past event shares.
fn drop_value(pair: &mut KeyValue) {
    pair.key = Bytes::copy_from_slice(&pair.key);
    pair.value = Bytes::new();
}

/// Sorts stably, so that equals stay in key order whichever way.
fn sort(pairs: &mut [KeyValue], target: SortTarget, descending: bool) {
    let compare = |a: &KeyValue, b: &KeyValue| match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    };
    pairs.sort_by(|a, b| if descending { compare(b, a) } else { compare(a, b) });
}

#[cfg(test)]
mod tests {
    use replica::testing::LocalMachine;

    use super::*;
    use crate::testing::commands::{apply, put};

    const VALUE_BYTES: usize = 10_000;

    /// Returns how many values a read takes memory for.
    fn values_kept(read: impl FnOnce(&Fits<'_>)) -> usize {
        let kept = Cell::new(0_usize);
        read(&|bytes| {
            kept.set(kept.get() + bytes);
            true
        });
        kept.get() / VALUE_BYTES
    }

    #[test]
    fn a_read_takes_memory_for_what_it_answers_and_not_for_what_it_looks_at() {
        let mut machine = LocalMachine::new(ControlMachine::PLAIN);
        for key in ["a", "b", "b"] {
            apply(&mut machine, put(key, vec![7; VALUE_BYTES]));
        }
        let author = Author::default();
        let all = RangeRequest { key: "a".into(), range_end: "z".into(), ..RangeRequest::default() };
        let check = |request: RangeRequest, want: usize| {
            let values = values_kept(|fits| {
                read_range(machine.view(), &author, &request, fits).expect("readable");
            });
            assert_eq!(values, want, "{request:?}");
        };
        check(all.clone(), 2);
        check(RangeRequest { keys_only: true, ..all.clone() }, 0);
        check(RangeRequest { keys_only: true, revision: 3, ..all.clone() }, 0);
        check(RangeRequest { min_mod_revision: 4, ..all.clone() }, 1);
        let compare = Compare { key: all.key, range_end: all.range_end, ..Compare::default() };
        let txn = TxnRequest { compare: vec![compare], ..TxnRequest::default() };
        let values = values_kept(|fits| {
            read_txn(machine.view(), &author, &txn, fits).expect("readable");
        });
        assert_eq!(values, 0, "it compares");
    }
}

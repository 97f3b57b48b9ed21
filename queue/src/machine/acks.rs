//! Remembers the lease under which each message was acked, to tell a repeated ack from a late one.
//!
//! A leader leases messages in their order and counts its leases. So a consumer that acks what it was given acks
//! consecutive messages under consecutive leases, and one record describes them all. It is stored under the last
//! number, where a scan from any of the others finds it first.
//!
//! Invariant: ranges do not overlap, and every message in one was acked by its own receipt.

use bytes::Bytes;
use replica::codec::store;
use replica::engine::{EngineError, View, scan};
use replica::machine::Txn;

use crate::receipt::LeaseId;
use crate::table;
use crate::wire::pb::AckedRange;

/// Maximum number of messages in a range, which bounds the scan for one. It is part of the feature level.
pub(super) const RANGE_LEN_MAX: u64 = 1024;

impl AckedRange {
    fn lease_of(&self, seq: u64) -> LeaseId {
        let lease = self.lease.unwrap_or_default();
        LeaseId { number: lease.number.wrapping_add(seq - self.first), ..lease }
    }

    fn continues_with(&self, seq: u64, lease: LeaseId) -> bool {
        seq == self.last + 1 && seq - self.first < RANGE_LEN_MAX && lease == self.lease_of(seq)
    }

    fn write(&self, txn: &mut Txn<'_>) {
        txn.put(table::acked_range_key(self.last), store(self));
    }
}

/// A writer that joins the acks of one command into ranges. The last range is stored only by `flush`.
#[derive(Default)]
pub(super) struct RangeWriter {
    open: Option<AckedRange>,
}

impl RangeWriter {
    pub(super) fn push(&mut self, txn: &mut Txn<'_>, seq: u64, lease: LeaseId) {
        if let Some(range) = self.open.as_mut().filter(|range| range.continues_with(seq, lease)) {
            range.last = seq;
            return;
        }
        self.flush(txn);
        self.open = Some(AckedRange { first: seq, last: seq, lease: Some(lease) });
    }

    pub(super) fn flush(&mut self, txn: &mut Txn<'_>) {
        if let Some(range) = self.open.take() {
            range.write(txn);
        }
    }
}

/// Returns the lease under which a message was acked.
pub(super) fn lease_of(view: &dyn View, seq: u64) -> Result<Option<LeaseId>, EngineError> {
    if let Some(range) = range_with(view, seq)? {
        return Ok(Some(range.lease_of(seq)));
    }
    view.get(&table::acked_key(seq))?.map(|lease| table::read("the lease of an ack", lease)).transpose()
}

/// Forgets the ack of one message, and keeps the rest of its range.
pub(super) fn forget(txn: &mut Txn<'_>, seq: u64) -> Result<(), EngineError> {
    let Some(range) = range_with(txn, seq)? else {
        txn.delete(table::acked_key(seq));
        return Ok(());
    };
    if seq > range.first {
        AckedRange { last: seq - 1, ..range }.write(txn);
    }
    if seq < range.last {
        AckedRange { first: seq + 1, last: range.last, lease: Some(range.lease_of(seq + 1)) }.write(txn);
    } else {
        txn.delete(table::acked_range_key(seq));
    }
    Ok(())
}

fn range_with(view: &dyn View, seq: u64) -> Result<Option<AckedRange>, EngineError> {
    let from = table::acked_range_key(seq);
    let to = table::acked_range_key(seq.saturating_add(RANGE_LEN_MAX));
    let mut next: Option<AckedRange> = None;
    scan(view, &from, &to, |_, stored| {
        next = Some(table::read("a range of acks", Bytes::copy_from_slice(stored))?);
        Ok(false)
    })?;
    Ok(next.filter(|range| (range.first..=range.last).contains(&seq)))
}

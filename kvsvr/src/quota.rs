//! The storage quota of etcd's clients, and the alarm that a member raises when they exceed it.
//!
//! As in etcd, the member that receives a write checks the quota before it proposes. Concurrent writes can
//! therefore exceed the quota by their combined size. While the alarm is raised, every member rejects writes
//! that need space (`machine::control::alarm`), until an operator disarms it.
//!
//! Invariant: commands that free space are never rejected: deletes, compactions, and the end of leases.

use replica::engine::{EngineError, View};

use crate::machine::control::{self, alarm};
use crate::wire::*;

/// etcd's estimates of its overhead for a pair and for a lease.
const KEY_OVERHEAD_BYTES: u64 = 256;
const LEASE_OVERHEAD_BYTES: u64 = 64;

/// Maximum bytes of the keys and their history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// 0 for no bound.
    pub(crate) bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    Left,
    /// The quota is exceeded and the alarm is not raised yet.
    Exceeded,
    /// The quota is exceeded and the alarm is raised.
    Alarmed,
}

impl Quota {
    /// Returns a quota of this many bytes; 0 for no bound.
    pub fn new(bytes: u64) -> Quota {
        Quota { bytes }
    }

    /// Checks whether a command fits the quota.
    pub(crate) fn room(self, view: &dyn View, command: &Command) -> Result<Room, EngineError> {
        let cost = cost(command);
        if self.bytes == 0 || cost == 0 || control::read_meta(view)?.bytes.saturating_add(cost) < self.bytes {
            return Ok(Room::Left);
        }
        Ok(if alarm::space_is_short(view)? { Room::Alarmed } else { Room::Exceeded })
    }
}

/// Returns the command that raises the alarm on all members.
pub(crate) fn raise(member_id: u64) -> Command {
    Command::Alarm(AlarmRequest {
        action: AlarmAction::Activate as i32,
        member_id,
        alarm: AlarmType::Nospace as i32,
    })
}

fn cost(command: &Command) -> u64 {
    match command {
        Command::Put(request) => put_cost(request),
        Command::Txn(request) => ops_cost(&request.success).max(ops_cost(&request.failure)),
        Command::LeaseGrant(_) => LEASE_OVERHEAD_BYTES,
        _ => 0,
    }
}

fn ops_cost(ops: &[RequestOp]) -> u64 {
    let cost = |op: &RequestOp| match &op.request {
        Some(Op::RequestPut(request)) => put_cost(request),
        Some(Op::RequestTxn(nested)) => ops_cost(&nested.success).max(ops_cost(&nested.failure)),
        _ => 0,
    };
    ops.iter().map(cost).sum()
}

fn put_cost(request: &PutRequest) -> u64 {
    KEY_OVERHEAD_BYTES + (request.key.len() + request.value.len()) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_costs_what_etcd_reckons() {
        let put =
            |len: usize| PutRequest { key: "k".into(), value: vec![0; len].into(), ..PutRequest::default() };
        let op = |request| RequestOp { request: Some(request) };
        assert_eq!(cost(&Command::Put(put(99))), 356);
        assert_eq!(cost(&Command::LeaseGrant(LeaseGrantRequest::default())), 64);
        assert_eq!(cost(&Command::DeleteRange(DeleteRangeRequest::default())), 0);
        let nested = TxnRequest { success: vec![op(Op::RequestPut(put(1)))], ..TxnRequest::default() };
        let txn = TxnRequest {
            success: vec![op(Op::RequestPut(put(9))), op(Op::RequestTxn(nested))],
            failure: vec![op(Op::RequestPut(put(100)))],
            ..TxnRequest::default()
        };
        assert_eq!(cost(&Command::Txn(txn)), 266 + 258);
    }
}

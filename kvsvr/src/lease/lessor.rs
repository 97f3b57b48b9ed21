//! The lease deadlines of one leader in one term. A lease that is due cannot be renewed, because the entry
//! that expires it may already be in flight.
//!
//! Invariant: no lease is due before its deadline, and a deadline never moves closer within a term. A lease
//! gets its full TTL when the lessor first learns of it.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits::{LEASE_EXPIRY_RETRY, LEASE_EXTENSION};
use crate::machine::control::lease::Lease;

/// Milliseconds since the node started.
pub(super) type Ms = u64;

pub(super) type Term = u64;

#[derive(Clone, Copy, Debug)]
struct Deadline {
    grant: u64,
    at: Ms,
    // Due: proposed to end, and when to propose it again.
    ending: Option<Ms>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewal {
    Renewed,
    /// The lease is due and about to expire. Retry once the log has decided.
    Ending,
    /// The lessor holds the deadlines of a different term.
    OtherTerm,
}

#[derive(Debug, Default)]
pub(super) struct Lessor {
    /// The term whose deadlines are here; `None` while this node does not lead.
    pub(super) term: Option<Term>,
    /// The number of the last grant that the lessor knows.
    pub(super) seen: u64,
    leases: BTreeMap<i64, Deadline>,
    queue: BTreeSet<(Ms, i64)>,
}

impl Lessor {
    /// Starts a term with all live leases up to grant `seen`. Does nothing if this or a later term has
    /// started.
    pub(super) fn lead(&mut self, term: Term, leases: &[(i64, Lease)], seen: u64, now: Ms) {
        if self.term >= Some(term) {
            return;
        }
        *self = Lessor { term: Some(term), ..Lessor::default() };
        self.granted(leases, seen, now.saturating_add(LEASE_EXTENSION.as_millis() as Ms));
    }

    /// Drops the deadlines once a later term has begun, because this term cannot return.
    pub(super) fn retire(&mut self, current: Term) {
        if self.term < Some(current) {
            self.leases.clear();
            self.queue.clear();
        }
    }

    /// Adds the leases that were granted up to grant `seen`.
    pub(super) fn granted(&mut self, leases: &[(i64, Lease)], seen: u64, now: Ms) {
        for (id, lease) in leases {
            let known = self.leases.get(id).is_some_and(|known| known.grant >= lease.grant);
            if !known {
                self.set(*id, *lease, now);
            }
        }
        self.seen = self.seen.max(seen);
    }

    fn set(&mut self, id: i64, lease: Lease, now: Ms) {
        assert!(lease.ttl_s > 0, "a lease has time");
        let at = now.saturating_add((lease.ttl_s as Ms).saturating_mul(1_000));
        let deadline = Deadline { grant: lease.grant, at, ending: None };
        if let Some(old) = self.leases.insert(id, deadline) {
            self.queue.remove(&(old.ending.unwrap_or(old.at), id));
        }
        self.queue.insert((at, id));
    }

    /// Gives a live lease its full TTL again.
    pub(super) fn renew(&mut self, term: Term, id: i64, lease: Lease, now: Ms) -> Renewal {
        if self.term != Some(term) {
            return Renewal::OtherTerm;
        }
        match self.leases.get(&id) {
            Some(known) if known.grant == lease.grant && known.at <= now => Renewal::Ending,
            _ => {
                self.set(id, lease, now);
                Renewal::Renewed
            }
        }
    }

    /// Returns the milliseconds until a live lease is due, or its full TTL if the lessor does not know it
    /// yet.
    pub(super) fn remaining(&self, id: i64, lease: Lease, now: Ms) -> Ms {
        match self.leases.get(&id) {
            Some(known) if known.grant == lease.grant => known.at.saturating_sub(now),
            _ => (lease.ttl_s as Ms).saturating_mul(1_000),
        }
    }

    /// Returns up to `max` due leases with their grant numbers, the longest overdue first. A lease is
    /// returned again after `LEASE_EXPIRY_RETRY` unless it is forgotten.
    pub(super) fn due(&mut self, now: Ms, max: usize) -> Vec<(i64, u64)> {
        let mut due = Vec::new();
        while due.len() < max {
            let Some((at, id)) = self.queue.first().copied().filter(|(at, _)| *at <= now) else { break };
            self.queue.remove(&(at, id));
            let deadline = self.leases.get_mut(&id).expect("what is queued is known");
            assert!(deadline.at <= now, "lease {id:x} is due before its deadline");
            let again = now.saturating_add(LEASE_EXPIRY_RETRY.as_millis() as Ms);
            deadline.ending = Some(again);
            self.queue.insert((again, id));
            due.push((id, deadline.grant));
        }
        due
    }

    pub(super) fn forget(&mut self, id: i64, grant: u64) {
        let Some(known) = self.leases.get(&id).copied() else { return };
        if known.grant <= grant {
            self.leases.remove(&id);
            self.queue.remove(&(known.ending.unwrap_or(known.at), id));
        }
    }

    /// Returns the number of leases whose deadlines it keeps.
    pub(super) fn count(&self) -> usize {
        assert!(self.leases.len() == self.queue.len(), "every lease is queued once");
        self.leases.len()
    }
}

#[cfg(test)]
mod tests;

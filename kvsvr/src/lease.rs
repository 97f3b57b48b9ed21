//! The leader's side of leases: it tracks deadlines, renews leases and proposes their expiry.
//!
//! ```text
//!   every tick, on the leader:   barrier and all leases, once a term
//!                                --> grants since the last tick --> what is due --> proposals
//!   keep-alive:                  barrier --> the lease as the log has it --> lessor
//! ```
//!
//! As in etcd, renewing a lease costs no log entry. Deadlines live in the leader's memory, and a new leader
//! gives every lease its full TTL plus `LEASE_EXTENSION`.
//!
//! Invariant: only a log entry ends a lease. A lease never expires before its TTL has passed since the grant,
//! or since the last acknowledged keep-alive began, whichever members led in between.
//!
//! Proof: let leader L in term T acknowledge a keep-alive that began at time t. The entry that expires the
//! lease was decided in one of three terms.
//!
//! - In T, by L. L moved the deadline to at least t + TTL before it acknowledged, and it does not decide
//!   before the deadline. Had it decided earlier, the lease would have been due and the keep-alive not
//!   acknowledged.
//!
//! - In an earlier term. The barrier proved that L led after the keep-alive arrived, and that L had applied
//!   every entry of earlier terms that can ever commit. The lease still existed then. An expiry that an
//!   earlier leader proposes later is ignored, because the entry's term is not the term of the decision. The
//!   entry also names the leader, because two leaders may share a term number.
//!
//! - In a later term. That leader was elected after L's barrier was confirmed, and gave the lease its full
//!   TTL from then on. Each leader uses its own monotonic clock; clocks of two nodes are never compared.
//!
//! Not here: checkpoints of a lease's remaining time. Without them, a dead client's lease survives as long as
//! leaders change more often than its TTL. They would break the third case unless a renewal first cleared the
//! checkpoint through the log, also while the checkpoint's outcome is unknown, and unless checkpoints were
//! fenced by term like expiries. A mistake there would give a lock two holders.

mod granted;
mod lessor;

#[cfg(test)]
mod tests;
mod turns;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use replica::engine::EngineError;
use world::net::Source;
use world::{Clock, NodeId};

use self::granted::Granted;
use self::lessor::{Lessor, Ms, Renewal, Term};
use crate::control_port::ControlPort;
use crate::limits::{LEASE_EXPIRIES_PER_TICK, LEASE_TICK, RETRY_PAUSE};
use crate::machine::control::{self, lease};
use crate::outcome::CallError;
use crate::wire::*;

/// The deadlines of leases, while this node leads.
pub struct LeaseManager {
    port: ControlPort,
    node: NodeId,
    clock: Arc<dyn Clock>,
    lessor: Mutex<Lessor>,
    pub(crate) granted: Mutex<Granted>,
    /// Renewals since this node started.
    pub(crate) renewed: AtomicU64,
    /// Leases that this node has expired since it started.
    pub(crate) expired: AtomicU64,
}

impl LeaseManager {
    /// Returns a manager over the node's member of the control group. Leases expire only while
    /// [`LeaseManager::run`] runs.
    pub fn new(port: ControlPort, node: NodeId, clock: Arc<dyn Clock>) -> Arc<LeaseManager> {
        let lessor = Mutex::default();
        let granted = Mutex::default();
        let renewed = AtomicU64::new(0);
        let expired = AtomicU64::new(0);
        Arc::new(LeaseManager { port, node, clock, lessor, granted, renewed, expired })
    }

    /// Expires leases whose deadlines have passed. Never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            if let Err(error) = self.tick().await {
                tracing::debug!(%error, "cannot check lease deadlines; retrying at the next tick");
            }
            tokio::time::sleep(LEASE_TICK).await;
        }
    }

    /// Returns the number of leases whose deadlines this node keeps.
    pub(crate) fn kept(&self) -> usize {
        self.lessor.lock().count()
    }

    fn now(&self) -> Ms {
        u64::try_from(self.clock.uptime().as_millis()).expect("no node runs for 2^64 milliseconds")
    }

    async fn tick(&self) -> Result<(), CallError> {
        let standing = self.port.group.standing();
        if standing.leader != Some(self.node) {
            self.lessor.lock().retire(standing.term);
            return Ok(());
        }
        if self.lessor.lock().term != Some(standing.term) {
            self.lead().await?;
        }
        // Most grants pass through here, but not all: one whose client went away is found in the log.
        let known = self.lessor.lock().seen;
        if self.port.read(lease::last_grant)? > known {
            let (leases, seen) = self.granted_after(known)?;
            self.lessor.lock().granted(&leases, seen, self.now());
        }
        let (term, due) = {
            let mut lessor = self.lessor.lock();
            let Some(term) = lessor.term else { return Ok(()) };
            (term, lessor.due(self.now(), LEASE_EXPIRIES_PER_TICK))
        };
        // All at once: they share log entries.
        let ends = due.into_iter().map(|(id, grant)| self.expire(term, id, grant));
        stream::iter(ends).buffer_unordered(LEASE_EXPIRIES_PER_TICK).collect::<()>().await;
        Ok(())
    }

    async fn expire(&self, term: Term, id: i64, grant: u64) {
        let leader = u32::from(self.node.as_u16());
        let command = Command::LeaseExpire(LeaseExpire { id, grant, term, leader });
        match self.port.propose(command).await {
            Ok(Reply::LeaseExpired(reply)) if reply.gone => {
                self.expired.fetch_add(1, Ordering::Relaxed);
                self.lessor.lock().forget(id, grant);
            }
            Ok(_) => {}
            // The lessor reports the lease as due again later.
            Err(error) => {
                tracing::debug!(%error, lease = id, "cannot commit the expiry of a lease; retrying later")
            }
        }
    }

    // Begins the term that this member leads, behind a barrier. Answers the term.
    async fn lead(&self) -> Result<Term, CallError> {
        self.port.group.read_barrier().await?;
        let standing = self.port.group.standing();
        if standing.leader != Some(self.node) {
            return Err(CallError::NotLeader { hint: standing.leader });
        }
        if self.lessor.lock().term != Some(standing.term) {
            let (leases, seen) = self.granted_after(0)?;
            self.lessor.lock().lead(standing.term, &leases, seen, self.now());
        }
        Ok(standing.term)
    }

    fn granted_after(&self, grant: u64) -> Result<(Vec<(i64, lease::Lease)>, u64), CallError> {
        self.port
            .read(|view| Ok::<_, EngineError>((lease::granted_after(view, grant)?, lease::last_grant(view)?)))
    }

    /// Returns true if a caller may request another lease from this node. A caller who holds many leases, or
    /// who is over a limit, first waits for a turn, so that it cannot keep a processor busy.
    pub(crate) async fn has_room(&self, source: Source) -> bool {
        let turns = self.granted.lock().turns(source);
        if let Some(turns) = turns {
            turns.wait().await;
        }
        let is_in_force = |id| !matches!(self.port.read(|view| lease::get(view, id)), Ok(None));
        self.granted.lock().has_room(source, is_in_force)
    }

    /// Forgets a revoked lease. Otherwise its deadline would stay in memory until it passed.
    pub fn revoked(&self, id: i64) {
        self.granted.lock().remove(id);
        // The state is read under the lock: a grant of the same id that was learned before is either
        // in the state or gone again.
        let mut lessor = self.lessor.lock();
        match self.port.read(|view| lease::get(view, id)) {
            Ok(None) => lessor.forget(id, u64::MAX),
            Ok(Some(newer)) => lessor.forget(id, newer.grant - 1),
            // The member has stopped; so have its deadlines.
            Err(_) => {}
        }
    }

    /// Renews a lease on the leader. Returns its TTL in seconds, or 0 if it does not exist. After an error
    /// the lease may or may not be renewed.
    pub(crate) async fn renew(&self, id: i64) -> Result<i64, CallError> {
        loop {
            let term = self.lead().await?;
            let Some(lease) = self.port.read(|view| lease::get(view, id))? else { return Ok(0) };
            let renewal = self.lessor.lock().renew(term, id, lease, self.now());
            match renewal {
                Renewal::Renewed => {
                    self.renewed.fetch_add(1, Ordering::Relaxed);
                    return Ok(lease.ttl_s);
                }
                Renewal::Ending | Renewal::OtherTerm => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Returns a lease's remaining time, on the leader. As in etcd, the TTL is -1 if the lease does not
    /// exist.
    pub(crate) async fn time_to_live(
        &self,
        request: &LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, CallError> {
        let id = request.id;
        self.lead().await?;
        let (found, keys, revision) = self.port.read(|view| {
            let keys = if request.keys { lease::keys(view, id)? } else { Vec::new() };
            Ok::<_, EngineError>((lease::get(view, id)?, keys, control::revision(view)?))
        })?;
        let header = control::header(revision);
        let Some(lease) = found else {
            return Ok(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() });
        };
        let left = Duration::from_millis(self.lessor.lock().remaining(id, lease, self.now()));
        let ttl = i64::try_from(left.as_secs()).unwrap_or(i64::MAX);
        Ok(LeaseTimeToLiveResponse { header, id, ttl, granted_ttl: lease.ttl_s, keys })
    }

    /// Lists the leases on the leader, earliest deadline first.
    pub async fn leases(&self) -> Result<LeaseLeasesResponse, CallError> {
        self.lead().await?;
        let (leases, _) = self.granted_after(0)?;
        let revision = self.port.read(control::revision)?;
        let now = self.now();
        let mut left: Vec<(Ms, i64)> = {
            let lessor = self.lessor.lock();
            leases.iter().map(|(id, lease)| (lessor.remaining(*id, *lease, now), *id)).collect()
        };
        left.sort_unstable();
        Ok(LeaseLeasesResponse {
            header: control::header(revision),
            leases: left.into_iter().map(|(_, id)| LeaseStatus { id }).collect(),
        })
    }
}

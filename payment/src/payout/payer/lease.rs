//! The lease by which payers take turns, so that together they keep the back end's rate and daily limit.
//!
//! Its record also counts what was sent today, and tells operators why payouts are halted. A payer writes it
//! only while it has work.
//!
//! Invariant: every write is conditional, so no payer overwrites another's count.

use std::time::Duration;

use bytes::Bytes;
use kvsvr::api::{Compare, ControlOp, Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::{FORMAT, decode, encode};
use ticket::money::Fen;
use world::{NodeId, UnixMs};

pub const LEASE_KEY: &str = "hongbao/payer";
pub const LEASE_FOR: Duration = Duration::from_secs(6);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub format: u32,
    pub node: NodeId,
    pub until_ms: UnixMs,
    /// The day in China, counted from 1970, and the money that payers have reserved for it.
    pub day: u64,
    #[serde(rename = "reserved_fen")]
    pub reserved: Fen,
    /// Reason why the holder was halted when it wrote the record.
    pub trouble: Option<String>,
    /// Time at which the back end last took an order from any payer. Version 0.2.0 drops this hint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<UnixMs>,
}

/// The record as it was read.
pub(super) struct Seen {
    pub lease: Lease,
    unchanged: Compare,
}

impl Seen {
    /// Reads the record. If there is none, returns an expired lease of `node`.
    pub async fn read(kv: &dyn Kv, node: NodeId) -> Result<Seen, KvError> {
        let key = Bytes::from_static(LEASE_KEY.as_bytes());
        let Some(pair) = kv.get(&key).await? else {
            let until_ms = UnixMs::default();
            let lease = Lease {
                format: FORMAT,
                node,
                until_ms,
                day: 0,
                reserved: Fen::ZERO,
                trouble: None,
                took_ms: None,
            };
            return Ok(Seen { lease, unchanged: Compare::Absent(key) });
        };
        let lease =
            decode(LEASE_KEY, &pair.value).map_err(|error| KvError::Unavailable(error.to_string()))?;
        Ok(Seen { lease, unchanged: Compare::ModRevision(key, pair.mod_revision) })
    }

    /// Writes the record back. Returns false if another payer has written it meanwhile.
    pub async fn write(self, kv: &dyn Kv) -> Result<bool, KvError> {
        let put = ControlOp::Put(Bytes::from_static(LEASE_KEY.as_bytes()), encode(&self.lease).into());
        Ok(kv.txn(vec![self.unchanged], vec![put]).await?.succeeded)
    }

    /// Takes or renews the lease. Returns false if another payer holds it, or was faster.
    pub async fn hold(
        mut self,
        kv: &dyn Kv,
        node: NodeId,
        now: UnixMs,
        trouble: Option<String>,
    ) -> Result<bool, KvError> {
        // A lease from a clock that was far ahead would otherwise stop all payers.
        let is_running = now < self.lease.until_ms && self.lease.until_ms <= now.plus(2 * LEASE_FOR);
        if self.lease.node != node && is_running {
            return Ok(false);
        }
        self.lease = Lease { node, until_ms: now.plus(LEASE_FOR), trouble, ..self.lease };
        self.write(kv).await
    }
}

/// Reads the lease; `None` if no payer has had work yet.
pub async fn read(kv: &dyn Kv) -> Result<Option<Lease>, KvError> {
    let pair = kv.get(LEASE_KEY.as_bytes()).await?;
    let lease = pair.map(|pair| decode(LEASE_KEY, &pair.value)).transpose();
    lease.map_err(|error| KvError::Unavailable(error.to_string()))
}

//! Holders of etcd leases. Each puts two keys under a lease, renews it for a while, and waits for it to
//! expire.
//!
//! Invariant: the start and end time of every call are recorded.

use std::sync::Arc;

use etcd_client::{Error, PutOptions};
use rand::RngExt;
use tokio::time::timeout;
use world::rng::Stream;

use super::{ANSWER_WITHIN, Api, Etcd, answered};
use crate::env::time::elapsed_ms as now_ms;
use crate::history::leases::{Call, LeaseLife, Look};
use crate::host::pause;
use crate::run_state::RunState;

const PREFIX: &str = "l/";
/// Shortest TTL of a lease, in seconds.
const TTL_MIN_S: i64 = 2;
/// Time for which a lease is watched after the faults.
const LOOK_AT_MOST_MS: u64 = 25_000;

pub struct LeaseHolder {
    pub number: u32,
    pub zones: Vec<Etcd>,
    pub chance: Stream,
    pub shared: Arc<RunState>,
}

impl LeaseHolder {
    /// Holds one lease after another, until the run tells it to stop and the last lease is gone.
    pub async fn run(mut self) {
        let mut serial = 0;
        while !self.shared.going_home() {
            serial += 1;
            if let Some(life) = self.one(serial).await {
                tracing::info!(target: "sim::kv", client = self.number, ?life, "a lease");
                self.shared.evidence().leases.push(life);
            }
        }
    }

    fn zone(&mut self) -> Etcd {
        self.zones[self.chance.random_range(0..self.zones.len())].clone()
    }

    async fn one(&mut self, serial: u32) -> Option<LeaseLife> {
        let ttl = self.chance.random_range(TTL_MIN_S..=4);
        let asked_ms = now_ms();
        let Some(granted) = answered(self.zone().0.lease_grant(ttl, None)).await else {
            pause(&mut self.chance, 100..=600).await;
            return None;
        };
        let prefix = format!("{PREFIX}{}/{serial}/", self.number);
        let renewals = vec![Call { asked_ms, answered_ms: now_ms() }];
        let mut life = LeaseLife { id: granted.id(), ttl_s: granted.ttl(), renewals, ..LeaseLife::default() };
        for key in 0..2 {
            let options = Some(PutOptions::new().with_lease(life.id));
            let put = answered(self.zone().0.put(format!("{prefix}{key}"), "x", options)).await;
            life.keys += u32::from(put.is_some());
        }
        life.put_ms = now_ms();
        for _ in 0..self.chance.random_range(0..6) {
            pause(&mut self.chance, 100..=900).await;
            self.keep_alive(&mut life).await;
        }
        if self.chance.random_ratio(1, 6) {
            life.revoked = true;
            // Whatever the outcome, the lease may be gone from now on.
            answered(self.zone().0.lease_revoke(life.id)).await;
        }
        self.watch_it_go(&prefix, &mut life).await;
        Some(life)
    }

    async fn keep_alive(&mut self, life: &mut LeaseLife) {
        let asked_ms = now_ms();
        let renewed = timeout(ANSWER_WITHIN, self.zone().0.lease_keep_alive(life.id)).await;
        let call = Call { asked_ms, answered_ms: now_ms() };
        match renewed {
            Ok(Ok(_)) => life.renewals.push(call),
            // The crate's error for a TTL of zero.
            Ok(Err(Error::LeaseKeepAliveError(reason))) if reason == "lease not found" => {
                life.denials.push(call);
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }

    async fn watch_it_go(&mut self, prefix: &str, life: &mut LeaseLife) {
        let mut healed_ms = None;
        loop {
            let asked_ms = now_ms();
            if let Some((_, pairs)) = self.zone().scan(prefix).await {
                let there = u32::try_from(pairs.len()).unwrap_or(u32::MAX);
                life.looks.push(Look { call: Call { asked_ms, answered_ms: now_ms() }, there });
                if there == 0 {
                    return;
                }
            }
            if self.shared.healed() && *healed_ms.get_or_insert(now_ms()) + LOOK_AT_MOST_MS < now_ms() {
                return;
            }
            pause(&mut self.chance, 50..=400).await;
        }
    }
}

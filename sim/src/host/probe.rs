//! Writes to the system group through a running node: they show whether it could claim now, and date
//! the cluster's own records.
//!
//! Invariant: a probe takes the way of the node's own claims, from its host and with a client like the node's.
//!
//! Limits: its connections are its own, so it may pass while one of the node's is dead and not yet given up.

use std::sync::Arc;
use std::time::Duration;

use kvsvr::api::Kv;
use tokio::time::{Instant, sleep_until, timeout};

use super::node::Site;
use crate::env::time;
use crate::oracle::i14_calm::{PROBE_EVERY_MS, PROBE_WITHIN_MS, ProbeWrite};
use crate::run_state::RunState;

/// Returns whether a slot runs now, going by the plan.
fn is_in_slot(shared: &RunState) -> bool {
    let event = shared.event.lock();
    let now_ms = time::EPOCH_MS + time::elapsed_ms();
    let mut slots = event.iter().flat_map(|event| &event.slots);
    slots.any(|slot| (slot.start_ms.0..slot.end_ms.0).contains(&now_ms))
}

/// Probes while slots run; `always` between them as well.
pub async fn run(site: Arc<Site>, kv: Arc<dyn Kv>, shared: Arc<RunState>, always: bool) {
    let key = format!("probe/{}", site.id);
    while !shared.going_home() {
        let next = Instant::now() + Duration::from_millis(PROBE_EVERY_MS);
        // A node that is still starting claims nothing.
        if site.groups().is_some() && (always || is_in_slot(&shared)) {
            let asked_ms = time::elapsed_ms();
            let answer = timeout(Duration::from_millis(PROBE_WITHIN_MS), kv.put(key.as_bytes(), b"")).await;
            let revision = answer.ok().and_then(Result::ok);
            let probe = ProbeWrite { node: site.id, asked_ms, answered_ms: time::elapsed_ms(), revision };
            shared.evidence().conditions.probes.push(probe);
        }
        sleep_until(next).await;
    }
}

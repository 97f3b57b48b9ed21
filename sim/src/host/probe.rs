//! Probe writes to the system group from a running node. They show whether the node could claim packets, and
//! they date the cluster's own records.
//!
//! Invariant: a probe takes the same path as the node's claims, from the same host and with the same kind of
//! client.
//!
//! Limits: a probe has its own connections, so it may succeed while one of the node's is dead but not yet
//! closed.

use std::sync::Arc;
use std::time::Duration;

use kvsvr::api::Kv;
use tokio::time::{Instant, sleep_until, timeout};

use super::node::Site;
use crate::env::time;
use crate::history::conditions::ProbeWrite;
use crate::oracle::i14_calm::{PROBE_EVERY_MS, PROBE_WITHIN_MS};
use crate::run_state::RunState;

/// Returns whether a slot runs now, going by the plan.
fn is_in_slot(shared: &RunState) -> bool {
    let event = shared.event.lock();
    let now_ms = time::EPOCH_MS + time::elapsed_ms();
    let mut slots = event.iter().flat_map(|event| &event.slots);
    slots.any(|slot| (slot.start_ms.0..slot.end_ms.0).contains(&now_ms))
}

/// Probes while a slot runs, and between slots too if `always` is set.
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

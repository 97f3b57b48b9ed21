//! Paces requests for leases, so that who asks for very many keeps no processor busy.
//!
//! Invariant: a request that is given up takes no turn, and turns that nobody took are not saved up.

use std::sync::Arc;

use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::limits::LEASE_TURN_EVERY;

/// Line of requests that pass one by one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Turns(Arc<tokio::sync::Mutex<Option<Interval>>>);

impl Turns {
    pub(crate) async fn wait(&self) {
        let mut turns = self.0.lock().await;
        let turns = turns.get_or_insert_with(|| interval(LEASE_TURN_EVERY));
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        turns.tick().await;
    }
}

//! Paces requests for leases, so that a caller who requests very many cannot keep a processor busy.
//!
//! Invariant: a cancelled request uses no place in a turn, and unused turns do not accumulate.

use std::sync::Arc;

use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::limits::{LEASE_TURN_EVERY, LEASES_A_TURN};

/// A queue of requests that pass in batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Turns(Arc<tokio::sync::Mutex<Line>>);

#[derive(Debug, Default)]
struct Line {
    turns: Option<Interval>,
    /// Requests that may still pass in the last turn.
    places: u32,
}

impl Turns {
    pub(crate) async fn wait(&self) {
        let Line { turns, places } = &mut *self.0.lock().await;
        if *places == 0 {
            let turns = turns.get_or_insert_with(|| interval(LEASE_TURN_EVERY));
            turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
            turns.tick().await;
            *places = LEASES_A_TURN;
        }
        *places -= 1;
    }
}

//! Waits for a condition by looking again and again.
//!
//! The first pauses are short, because most conditions hold soon. They double up to a maximum, so that a long wait
//! costs the cluster little.
//!
//! Not here: work that repeats at a fixed period, and retries after failures (`backoff.rs`).

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::backoff::Backoff;

const FIRST_PAUSE: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// The pauses of one wait.
///
/// ```
/// # async fn example(is_ready: impl Fn() -> bool) -> Result<(), &'static str> {
/// let mut poll = world::poll::Poll::within(std::time::Duration::from_secs(5));
/// while !is_ready() {
///     if !poll.again().await {
///         return Err("it is not ready after 5 s");
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Poll {
    started: Instant,
    patience: Duration,
    pauses: Backoff,
}

impl Poll {
    /// Begins a wait that ends after `patience`.
    pub fn within(patience: Duration) -> Poll {
        Poll { started: Instant::now(), patience, pauses: Backoff::new(FIRST_PAUSE, PAUSE_MAX) }
    }

    /// Begins a wait that only its caller ends.
    pub fn endless() -> Poll {
        Poll::within(Duration::MAX)
    }

    /// Pauses before the next look. Returns false at once if the patience is used up, so the last look always
    /// comes after its end.
    pub async fn again(&mut self) -> bool {
        if self.elapsed() >= self.patience {
            return false;
        }
        sleep(self.pauses.next_pause()).await;
        true
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn looks_become_rarer_and_the_last_one_follows_the_deadline() {
        let mut poll = Poll::within(Duration::from_secs(1));
        let mut looked_at_ms = Vec::new();
        while poll.again().await {
            looked_at_ms.push(poll.elapsed().as_millis());
        }
        assert_eq!(looked_at_ms, [25, 75, 175, 375, 775, 1_175]);
    }

    #[tokio::test(start_paused = true)]
    async fn without_patience_there_is_no_second_look() {
        assert!(!Poll::within(Duration::ZERO).again().await);
    }
}

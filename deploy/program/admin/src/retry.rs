//! Repeats a step that has lost a race against another writer, so that no caller has to.
//!
//! Invariant: only a step that has changed nothing is repeated, and it reads the new state first.

use std::time::Duration;

use world::poll::Poll;

use crate::error::{Reason, Result};

/// Time after which a step that keeps losing gives up.
pub const CONTENDED_FOR_MAX: Duration = Duration::from_secs(10);

/// Takes a step, and again while another writer overtakes it. The step must read anew what it relies on.
pub async fn rereading<T, F: Future<Output = Result<T>>>(step: impl Fn() -> F) -> Result<T> {
    let mut poll = Poll::within(CONTENDED_FOR_MAX);
    loop {
        match step().await {
            Err(error) if error.reason() == Some(&Reason::Contended) && poll.again().await => {}
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;
    use crate::error::{ErrorKind, OpError};

    #[tokio::test(start_paused = true)]
    async fn only_a_lost_race_is_repeated_and_not_for_ever() {
        let attempts = Cell::new(0);
        let third_wins = || {
            attempts.set(attempts.get() + 1);
            ready(if attempts.get() < 3 { Err(OpError::contended("lost")) } else { Ok(()) })
        };
        rereading(third_wins).await.expect("it wins");
        assert_eq!(attempts.replace(0), 3);

        let refused = || {
            attempts.set(attempts.get() + 1);
            ready(Err::<(), _>(OpError::new(ErrorKind::Conflict, "another event")))
        };
        rereading(refused).await.expect_err("it is refused");
        assert_eq!(attempts.get(), 1);
        rereading(|| ready(Err::<(), _>(OpError::contended("lost")))).await.expect_err("it gives up");
    }
}

//! The follower on a cluster that answers late.

use tokio::time::Instant;
use world::{Clock, UnixMs};

use super::*;

/// A clock that moves while a call waits.
struct RuntimeClock(Instant);

impl Clock for RuntimeClock {
    fn now(&self) -> UnixMs {
        UnixMs(9_000).plus(self.uptime())
    }

    fn uptime(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Returns the number of rows that a follower's first round sweeps, if each call takes this long.
async fn swept_in_one_round(latency: Duration) -> u64 {
    let wins: Vec<(u64, usize)> = (1..).zip(1..=15).collect();
    let (scene, _) = Scene::settled(&wins).await;
    scene.set_event(&scene.test.event(EventState::Open)).await;
    let mut run = Run::with(&scene, Injector::slow(latency), scene.test.manifest.amount_fen, &[]);
    run.follower.sources.clock = std::sync::Arc::new(RuntimeClock(Instant::now()));
    assert_eq!(run.follower.round().await.expect("no finding"), Pace::Sweeping);
    run.follower.progress().unjournalled.count
}

#[tokio::test(start_paused = true)]
async fn a_slow_sweep_gives_way_to_new_winners_after_one_page() {
    assert_eq!(swept_in_one_round(SWEEP_YIELDS_AFTER).await, ROWS_PER_PAGE as u64);
    assert!(swept_in_one_round(Duration::ZERO).await > ROWS_PER_PAGE as u64);
}

//! A member that has erased a group and is started again has its old id, and none of its entries. It must not help
//! to elect a leader that lacks them.

use std::time::Duration;

use replica::moving::Presence;
use tokio::time::Instant;

use crate::cluster::{Cluster, GROUP, held};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_erased_its_log_does_not_vote_for_a_shorter_one() {
    let mut cluster = Cluster::with_one_command().await;
    // b1 misses a write, as it may miss that the group moves away from c1 and back.
    cluster.kill("b1").await;
    cluster.put(GROUP, "on two disks").await;
    cluster.kill("a1").await;
    cluster.erase_and_rejoin("c1").await;
    // What it remembers has to survive a crash.
    cluster.kill("c1").await;
    cluster.start("c1").await;
    assert_eq!(cluster.host("c1").presence(GROUP), Ok(Presence::Returned));
    assert_eq!(held(&cluster.group("c1", GROUP)).count, 0);

    cluster.start("b1").await;
    let watched = Instant::now();
    while watched.elapsed() < Duration::from_secs(3) {
        assert!(!cluster.group("b1", GROUP).is_leader(), "b1 leads without an acknowledged write");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

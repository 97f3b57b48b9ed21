//! The size of a settler's batches, and how many are under way.

use super::*;

#[tokio::test(start_paused = true)]
async fn openings_that_trickle_in_are_settled_together() {
    let scene = Scene::new().await;
    let calls = Injector::default();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let settler = scene.settler(calls.clone());
    let openings = scene.test.openings(&MIXED);
    let trickle = async {
        for opening in &openings {
            scene.enqueue(&[*opening]).await;
            tokio::time::sleep(GATHER_MIN / 10).await;
        }
        while !scene.queue.drained() {
            tokio::time::sleep(GATHER_MIN / 10).await;
        }
        let _ = stop.send(());
    };
    tokio::join!(settler.run(async { drop(stopped.await) }), trickle);
    // Four for the first opening, and four for all others.
    assert!(calls.calls() < 15, "{} calls for {} openings", calls.calls(), MIXED.len());
    scene.audit(&openings);
}

/// Checks the calls of three settlers while openings arrive steadily. A batch takes a lease, a write and an ack.
async fn check_calls_under_load(opens_per_s: u64) {
    const SECONDS: u64 = 2;
    const ARRIVALS_PER_S: u64 = 100;
    const CALLS_PER_S_MAX: u64 = 40;
    let scene = Scene::new().await;
    let calls = Injector::default();
    let settlers = [(); 3].map(|()| scene.settler(calls.clone()));
    let opening = scene.test.opening(1, 1).encode();
    let crowd = async {
        for user in 1..=SECONDS * opens_per_s {
            scene.queue.force(&user.to_be_bytes(), &opening);
            if user.is_multiple_of(opens_per_s / ARRIVALS_PER_S) {
                tokio::time::sleep(Duration::from_millis(1_000 / ARRIVALS_PER_S)).await;
            }
        }
    };
    let end = Duration::from_secs(SECONDS) + GATHER_MAX;
    tokio::join!(crowd, join_all(settlers.iter().map(|settler| settler.run(tokio::time::sleep(end)))));
    assert!(scene.queue.drained());
    assert!(calls.calls() <= SECONDS * CALLS_PER_S_MAX, "{} calls", calls.calls());
}

#[tokio::test(start_paused = true)]
async fn at_500_opens_a_second_twelve_opens_share_a_settlers_call() {
    check_calls_under_load(500).await;
}

#[tokio::test(start_paused = true)]
async fn at_2000_opens_a_second_fifty_opens_share_a_settlers_call() {
    check_calls_under_load(2_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_drains_several_batches_at_a_time() {
    const BATCH: usize = 1;
    const PACKETS: usize = 24;
    let slow = || Injector::slow(Duration::from_millis(20));
    let mut times = Vec::new();
    for is_serial in [true, false] {
        let scene = Scene::new().await;
        let openings: Vec<Opening> =
            (0..PACKETS).map(|packet| scene.test.opening(packet as u64, packet)).collect();
        scene.enqueue(&openings).await;
        let settler = scene.settler(slow()).with_batch_max(BATCH);
        let began = tokio::time::Instant::now();
        let drained = async {
            while !scene.queue.drained() {
                if is_serial {
                    settler.settle_once().await.expect("settled");
                } else {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
            times.push(began.elapsed());
        };
        if is_serial {
            drained.await
        } else {
            settler.run(drained).await
        }
        scene.audit(&openings);
    }
    assert!(times[1] * 3 <= times[0], "{times:?}");
}

//! A node whose calls to the store are slow, hang, fail or panic.

use ticket::control::{ClaimPlace, ClaimRecord, FORMAT};

use super::*;

#[tokio::test]
async fn a_node_far_from_the_store_does_not_ask_for_what_others_have_taken() {
    let (scene, users) = scene(&[(0, &["a1", "b1"], 4_000)], MOMENT_MS).await;
    let faults = Injector::slow(Duration::from_millis(10));
    let at = scene.start_through("a1", faults.clone());
    looks_more(&faults).await;
    let node = crate::testkit::node("b1");
    let zone_epoch = world::Epoch::default();
    let claim = |from: u32| {
        let place = ClaimPlace { slot: SlotNo(0), file: FileNo(0), from, generation: 0 };
        let format = FORMAT;
        let to = from + 1;
        let record =
            ClaimRecord { format, node, boot_epoch: 1, zone_epoch, to, held: 1, at_ms: START, withheld: 0 };
        records::put(place.key(BUILD), &record)
    };
    users.shake(&at);
    scene.kv.txn(Vec::new(), (0..100).map(claim).collect()).await.expect("b1 was faster");
    while !users.shake(&at) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let claims = at.issuer.counters.read().claims;
    assert!(claims["refused"] <= 1, "{claims:?}");
}

#[tokio::test]
async fn after_a_panic_a_node_issues_nothing_until_it_has_another_boot_epoch() {
    let (scene, users) = scene(&[(0, &["a1"], 4_000)], MOMENT_MS).await;
    let faults = Injector::default();
    let at = scene.start_apart("a1", (faults.clone(), Injector::default()), true);
    assert_eq!(users.take(&at, 100).await, 100);
    faults.panic_once();
    eventually("it is noticed", || {
        // Demand makes the node call the store.
        users.shake(&at);
        at.status().problems.concat().contains("panic")
    })
    .await;
    assert!(!users.shake(&at));
    eventually("it begins anew", || at.status().boot_epoch == Some(2)).await;
    assert_eq!(users.take(&at, 100).await, 100);
}

#[tokio::test]
async fn claims_go_on_while_a_read_has_no_answer() {
    let (scene, users) = scene(&[(0, &["a1"], 4_000)], MOMENT_MS).await;
    let faults = Injector::default();
    let at = scene.start_through("a1", faults.clone());
    assert_eq!(users.take(&at, 20).await, 20);
    faults.stall_reads();
    let calls = faults.calls();
    at_rest(&at).await;
    eventually("a look has begun", || calls < faults.calls()).await;
    let more = held(&at) + 100;
    assert_eq!(users.take(&at, more).await, more);
}

#[tokio::test]
async fn without_the_store_a_node_issues_what_it_claimed_and_claims_nothing() {
    for fault in [Fault::Unavailable, Fault::UnknownDone] {
        let (scene, users) = scene(&[(0, &["a1"], 4_000)], MOMENT_MS).await;
        let at = scene.start("a1");
        assert_eq!(users.take(&at, 100).await, 100);
        scene.kv.faults.set(Some(fault));
        at_rest(&at).await;
        let held = held(&at);
        assert_eq!(users.take(&at, 4_000).await, held);
        assert!(!at.status().problems.is_empty(), "the node notices");
        scene.kv.faults.set(None);
        // A claim whose answer was lost is the node's all the same.
        assert_eq!(users.take(&at, 4_000).await, 3_900 - held);
        eventually("the trouble is over", || at.status().problems.is_empty()).await;
    }
}

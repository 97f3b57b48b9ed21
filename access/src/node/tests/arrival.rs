//! What a node needs before it issues: its files, the plan in force, and its permit.

use super::*;

#[tokio::test]
async fn an_added_node_lacks_files_until_all_have_arrived_and_then_issues_other_records_than_its_holder() {
    let mut scene = Deployment::new(&[(0, &["b1", "a2"][..], 400); 2], SLOT_MS as i64 / 2);
    // a2 keeps its keys and its copies, but the roster names a1 in its place.
    scene.roster.files.iter_mut().for_each(|file| file.holders[1] = crate::testkit::node("a1"));
    scene.publish();
    scene.activate(|_| {}).await;
    let second = scene.roster.files[1].path_in(&build_dir(scene.dir("a2"), BUILD));
    let on_its_way = second.with_extension("partial");
    std::fs::rename(&second, &on_its_way).expect("renamed");

    let [holder, added] = ["b1", "a2"].map(|name| scene.start(name));
    eventually("it has loaded the build", || added.status().boot_epoch.is_some()).await;
    assert!(added.status().lacks_files);
    eventually("it can issue", || added.issuer.snapshot().is_some()).await;
    let strangers = AtomicU64::new(u64::MAX);
    let shake = || added.shake(UserId(strangers.fetch_sub(1, Ordering::Relaxed)), None);
    let elsewhere = Shaken::Closed { reason: None, next_slot_at: None };
    eventually("it sends a user to another node", || shake() == elsewhere).await;
    std::fs::rename(&on_its_way, &second).expect("renamed");
    eventually("it has its files", || !added.status().lacks_files).await;

    let users = Users { unsealer: scene.unsealer(), held: Mutex::default(), next: AtomicU64::new(0) };
    for _ in 0..20 {
        eventually("a user of the added node wins", || users.shake(&added)).await;
        eventually("a user of the holder wins", || users.shake(&holder)).await;
    }
    assert_eq!(users.len(), 40);
}

#[tokio::test]
async fn a_node_whose_permit_has_expired_issues_nothing() {
    let (scene, users) = scene(&[(0, &["a1"], COUNT)], SLOT_MS as i64 / 2).await;
    let node = scene.start("a1");
    eventually("it issues", || users.shake(&node)).await;
    node.permit_until(Duration::ZERO);
    assert_eq!(users.take(&node, 1).await, 0);
    node.permit_until(Duration::MAX);
    eventually("it issues again", || users.shake(&node)).await;
}

#[tokio::test]
async fn a_node_without_the_amendment_in_force_says_so() {
    let scene = Deployment::new(&[(0, &["a1"][..], 400)], SLOT_MS as i64 / 2);
    let amendment = serde_json::json!({ "id": "03".repeat(8), "at_ms": 0, "base": "02".repeat(32) });
    let amendment = serde_json::from_value(amendment).expect("an amendment");
    scene.activate(|event| event.steering.amendments.push(amendment)).await;
    let node = scene.start("a1");
    eventually("it misses the plan", || node.obstacle() == Some(crate::status::Obstacle::NoAmendment)).await;
}

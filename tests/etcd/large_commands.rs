//! Commands on very many keys do not disturb other clients. A delete of 100,000 keys and the expiry of a
//! lease with 40,000 succeed, no group changes its leader, and another client's writes continue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{Client, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp};
use tests::DevCluster;
use tests::clients::{certified_client, write_until};
use tokio::time::sleep;

const DELETED: usize = 100_000;
const LEASED: usize = 40_000;
/// Puts of one transaction; both numbers are multiples of it.
const PUTS: usize = 125;
const PUT_MAX: Duration = Duration::from_secs(1);

fn terms(cluster: &DevCluster) -> BTreeMap<String, u64> {
    let status = cluster.json("status");
    let mut terms = BTreeMap::new();
    for node in status["nodes"].as_array().expect("nodes") {
        for group in node["report"]["groups"].as_array().expect("every node reports its groups") {
            let name = format!("{} at {}", group["name"], node["node"]);
            terms.insert(name, group["term"].as_u64().expect("a term"));
        }
    }
    assert!(terms.len() > 6, "each of three nodes has several groups: {terms:?}");
    terms
}

async fn fill(client: &mut Client, prefix: &str, count: usize, options: &PutOptions) {
    for first in (0..count).step_by(PUTS) {
        let put = |number: usize| TxnOp::put(format!("{prefix}{number:06}"), "v", Some(options.clone()));
        let puts: Vec<TxnOp> = (first..first + PUTS).map(put).collect();
        client.txn(Txn::new().and_then(puts)).await.expect("written");
    }
}

/// Runs both commands and checks their effects. Returns the time of another client's slowest put.
async fn delete_very_many_keys() -> Duration {
    let cluster = DevCluster::up();
    let mut client = certified_client(&cluster, "c1").await;
    let lease = client.lease_grant(3_600, None).await.expect("granted").id();
    fill(&mut client, "many/", DELETED, &PutOptions::new()).await;
    fill(&mut client, "leased/", LEASED, &PutOptions::new().with_lease(lease)).await;

    let before = tokio::task::block_in_place(|| terms(&cluster));
    let stop = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(write_until(certified_client(&cluster, "b1").await, Arc::clone(&stop)));
    let many = DeleteOptions::new().with_prefix();
    let answer = client.delete("many/", Some(many)).await.expect("answered, and not as timed out");
    assert_eq!(answer.deleted(), DELETED as i64);
    client.lease_revoke(lease).await.expect("answered, and not as timed out");
    // Others may still be applying what the leader has answered.
    sleep(Duration::from_secs(1)).await;
    stop.store(true, Ordering::SeqCst);
    let (count, slowest) = writer.await.expect("every put is acknowledged");
    println!("{count} puts by another client, the slowest in {slowest:?}");

    assert_eq!(tokio::task::block_in_place(|| terms(&cluster)), before, "a group changed its leader");
    let all = GetOptions::new().with_all_keys().with_count_only();
    let left = client.get("", Some(all)).await.expect("read").count();
    assert_eq!(left, 1, "only the other client's key is left");
    slowest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: takes the whole machine"]
async fn very_many_keys_are_deleted_at_once_without_a_change_of_leaders() {
    delete_very_many_keys().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "bench: real time"]
async fn bench_a_delete_of_very_many_keys_holds_no_put_up_for_a_second() {
    let slowest = delete_very_many_keys().await;
    assert!(slowest < PUT_MAX, "another client waited for {slowest:?}");
}

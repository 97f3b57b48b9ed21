//! A leader or follower stalls for seconds and resumes. It grants no lock that another client holds, serves
//! no stale read, and skips nothing in a watch. A lease that is renewed elsewhere survives the pause; any
//! other expires.
//!
//! Not here: random pauses (`consistency`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{Client, Error, LockOptions, PutOptions, WatchOptions};
use tests::{DevCluster, NODES, PATIENCE};
use tokio::time::{sleep, timeout};

/// Time of all leases, seconds: nobody needs to keep them alive.
const LEASE_S: i64 = 120;
/// Time of a lease that is shorter than the pause.
const SHORT_LEASE_S: i64 = 3;
const STANDS_STILL: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const AGAIN_AFTER: Duration = Duration::from_millis(50);
const TRIES_MAX: u32 = 200;

async fn connect(cluster: &DevCluster, zone: usize) -> Client {
    tests::clients::certified_client(cluster, NODES[zone % NODES.len()]).await
}

/// Asks until there is an answer: a connection may not outlive that its server stands still.
async fn answered<T, F>(what: &str, client: &Client, ask: impl Fn(Client) -> F) -> T
where
    F: Future<Output = Result<T, Error>>,
{
    let mut last = String::new();
    for _ in 0..TRIES_MAX {
        match timeout(ANSWER_WITHIN, ask(client.clone())).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(error)) => last = error.to_string(),
            Err(_) => last = "no answer".to_owned(),
        }
        sleep(AGAIN_AFTER).await;
    }
    panic!("{what}: {last}");
}

/// Takes the lock, and returns its key; asking again under the same lease is the same claim.
async fn lock(client: &Client, lease: i64) -> Vec<u8> {
    let lock = |mut client: Client| async move {
        client.lock("lock", Some(LockOptions::new().with_lease(lease))).await
    };
    answered("the lock", client, lock).await.key().to_vec()
}

async fn unlock(client: &Client, key: Vec<u8>) {
    let unlock = |mut client: Client| {
        let key = key.clone();
        async move { client.unlock(key).await }
    };
    answered("an unlock", client, unlock).await;
}

/// Puts a key that ends with a short lease, and returns that.
async fn put_for_a_while(client: &Client, key: &str) -> i64 {
    let put = |mut client: Client| async move {
        let lease = client.lease_grant(SHORT_LEASE_S, None).await?.id();
        client.put(key, "", Some(PutOptions::new().with_lease(lease))).await.map(|_| lease)
    };
    answered("a key with a lease", client, put).await
}

async fn keep_alive(mut client: Client, lease: i64) {
    loop {
        // Each call renews it once.
        drop(timeout(Duration::from_secs(1), client.lease_keep_alive(lease)).await);
        sleep(4 * AGAIN_AFTER).await;
    }
}

async fn is_there(client: &Client, key: &str) -> bool {
    answered("a read", client, |mut client| async move { client.get(key, None).await }).await.count() == 1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_stood_still_gives_no_held_lock_away_and_tells_nothing_old() {
    let cluster = DevCluster::up();
    // One of them leads.
    for (zone, node) in NODES.iter().enumerate() {
        let there = connect(&cluster, zone).await;
        let here = connect(&cluster, zone + 1).await;
        // The process before may have gone on with an election.
        let grant = |mut client: Client| async move { client.lease_grant(LEASE_S, None).await };
        let holds = answered("a lease", &here, grant).await.id();
        let waits = answered("a lease", &here, grant).await.id();
        let held = lock(&here, holds).await;
        let keeping = tokio::spawn(keep_alive(here.clone(), put_for_a_while(&here, "kept").await));
        put_for_a_while(&here, "left").await;
        cluster.signal(node, "STOP");
        sleep(STANDS_STILL).await;
        let put = |mut client: Client| async move { client.put("key", *node, None).await };
        let revision = answered("a put", &here, put).await.header().expect("a header").revision();
        let read = async {
            let get = |mut client: Client| async move { client.get("key", None).await };
            assert_eq!(
                answered("a read", &there, get).await.kvs().first().map(|pair| pair.value()),
                Some(node.as_bytes())
            );
        };
        // For that member the revision has not come yet.
        let watch = async {
            let watch = |mut client: Client| async move {
                let mut told =
                    client.watch("key", Some(WatchOptions::new().with_start_revision(revision))).await?;
                while let Some(response) = told.message().await? {
                    if let Some(event) = response.events().first() {
                        return Ok(event.kv().map(|pair| pair.mod_revision()));
                    }
                }
                Ok(None)
            };
            assert_eq!(answered("a watch", &there, watch).await, Some(revision));
        };
        // The question waits for the process when it goes on, before it hears of what it has missed.
        let released = AtomicBool::new(false);
        let second = async {
            let held = lock(&there, waits).await;
            assert!(released.load(Ordering::SeqCst), "two hold the lock");
            unlock(&there, held).await;
        };
        let first = async {
            sleep(Duration::from_millis(300)).await;
            cluster.signal(node, "CONT");
            sleep(Duration::from_millis(700)).await;
            released.store(true, Ordering::SeqCst);
            unlock(&here, held).await;
        };
        tokio::join!(second, read, watch, first);
        assert!(is_there(&there, "kept").await, "a lease that was kept alive has ended");
        let ended = async {
            while is_there(&there, "left").await {
                sleep(AGAIN_AFTER).await;
            }
        };
        timeout(PATIENCE, ended).await.expect("a lease that nobody keeps alive ends");
        keeping.abort();
    }
}

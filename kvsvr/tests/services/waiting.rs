//! Streams that wait take no processor time from others, whatever was asked on them.

use std::sync::mpsc::channel;

use kvsvr::wire::election::LeaderRequest;
use kvsvr::wire::election::election_client::ElectionClient;

use super::*;

/// Runs a test on a thread of its own that also serves. A stream that never waits fails the test
/// this way, and does not hang it.
fn on_one_thread<F: Future<Output = ()> + 'static>(test: impl FnOnce() -> F + Send + 'static) {
    let (ended, end) = channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(test());
        ended.send(()).expect("the test waits");
    });
    end.recv_timeout(LONG).expect("the test fails or goes on for ever");
}

/// Returns when no task of this thread has anything to do: a paused clock advances only then.
async fn all_tasks_wait() {
    tokio::time::pause();
    sleep(Duration::from_millis(10)).await;
    tokio::time::resume();
}

async fn questions_before_the_first_revision_wait(questions: usize, leaves: bool) {
    let (trio, _) = trio().await;
    let other = trio.channel(0).await;
    let watch = WatchCreateRequest { key: "k".into(), start_revision: 101, ..WatchCreateRequest::default() };
    let mut asks = vec![watched(watch)];
    let progress = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    asks.resize(questions + 1, WatchRequest { request_union: progress });
    let asks = tokio_stream::iter(asks).chain(tokio_stream::pending());
    let told = WatchClient::new(trio.channel(0).await).watch(asks).await;
    let mut told = told.expect("a stream").into_inner();
    assert!(next(&mut told).await.created);
    sleep(Duration::from_millis(50)).await;
    let told = (!leaves).then_some(told);

    for _ in 0..10 {
        sleep(Duration::from_millis(100)).await;
        all_tasks_wait().await;
        assert_eq!(get(&other, "k").await, None);
    }

    let Some(mut told) = told else { return };
    while put(&other, "other", "x", 0).await.expect("written") < 100 {}
    assert_eq!(put(&other, "k", "v", 0).await.expect("written"), 101);
    assert_eq!(next(&mut told).await.events.len(), 1, "the event comes first");
    let progress = next(&mut told).await;
    assert_eq!((progress.watch_id, progress.header.expect("a header").revision), (-1, 101));
    assert!(timeout(Duration::from_millis(200), told.next()).await.is_err(), "one answer will do");
}

#[test]
fn questions_for_progress_wait_until_the_watch_has_begun_and_have_one_answer() {
    for (questions, leaves) in [(1, false), (64, false), (1, true)] {
        on_one_thread(move || questions_before_the_first_revision_wait(questions, leaves));
    }
}

#[test]
fn streams_on_which_nothing_happens_take_no_time() {
    on_one_thread(|| async {
        let (_trio, channel) = trio_and_channel(1).await;
        grant(&channel, 1).await.expect("granted");
        let renewals = tokio_stream::once(LeaseKeepAliveRequest { id: 1 }).chain(tokio_stream::pending());
        let renewed = LeaseClient::new(channel.clone()).lease_keep_alive(renewals).await;
        let mut renewed = renewed.expect("a stream").into_inner();
        assert_eq!(next(&mut renewed).await.ttl, 3_600);
        let election = LeaderRequest { name: "e".into() };
        let _observed = ElectionClient::new(channel.clone()).observe(election).await.expect("a stream");
        // A follower keeps the stream on which it has forwarded this.
        put(&channel, "k", "v", 0).await.expect("written");
        sleep(Duration::from_secs(1)).await;
        all_tasks_wait().await;
    });
}

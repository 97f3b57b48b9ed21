//! Calls of one HTTP/2 connection that complete together, on the scheduler that nodes use.

use std::future::pending;

use hyper::client::conn::http2::handshake;

use super::*;
use crate::net::testing::Counted;

const READY: usize = 32;
const NEVER_READY: usize = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ready_answers_share_writes_and_wait_for_no_other_call() {
    let (client, pipe) = duplex(1 << 16);
    let transfers = Arc::new(AtomicUsize::new(0));
    let connection = Connection::new(Counted { pipe, transfers: Arc::clone(&transfers) }, None);
    let accepted = Box::pin(stream::iter([Ok(connection)]).chain(stream::pending()));
    let (arrived, mut arrivals) = mpsc::unbounded_channel();
    let wait = move |_: Request<Body>| {
        let (release, released) = oneshot::channel::<()>();
        arrived.send(release).expect("the test waits");
        async move {
            released.await.expect_err("nothing is sent");
            Ok::<_, Infallible>(Response::new(Body::new("answer".to_owned())))
        }
    };
    tokio::spawn(serve(accepted, tower::service_fn(wait), Limits::for_people("test"), pending()));

    let (mut calls, connection) =
        handshake(TokioExecutor::new(), TokioIo::new(client)).await.expect("HTTP/2");
    tokio::spawn(connection);
    let mut answers = Vec::new();
    let mut releases = Vec::new();
    for _ in 0..READY + NEVER_READY {
        let request = Request::get("http://x/").body(Body::empty()).expect("a request");
        answers.push(calls.send_request(request));
        releases.push(arrivals.recv().await.expect("the server runs"));
    }
    let _held = releases.split_off(READY);

    transfers.store(0, Ordering::SeqCst);
    // One task wakes them all, as after a round of Raft.
    tokio::spawn(async move { drop(releases) });
    let answered = timeout(SOON, join_all(answers.drain(..READY))).await.expect("in time");
    assert!(answered.iter().all(Result::is_ok));
    assert_eq!(transfers.load(Ordering::SeqCst), 1);
}

//! New connections at a port for users: which threads they need, and what one source can take from another.

use std::net::SocketAddr;
use std::sync::mpsc;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::*;
use crate::net::listener::DISPLACED_MAX;

/// Blocks the only thread of a runtime until the returned value is dropped.
async fn block(runtime: &Handle) -> mpsc::Sender<()> {
    let (release, released) = mpsc::channel();
    let (began, beginning) = oneshot::channel();
    runtime.spawn(async move {
        began.send(()).expect("the test waits");
        released.recv().expect_err("nothing is sent");
    });
    beginning.await.expect("the task runs");
    release
}

async fn start_edge(site: &Site) -> (String, Arc<UserThreads>) {
    let threads = UserThreads::start(1).expect("threads");
    let address = start_port(Port { threads: Some(Arc::clone(&threads)), ..site.edge() }).await;
    (address, threads)
}

async fn connect(site: &Site, address: &str) -> TlsStream<TcpStream> {
    let socket = TcpStream::connect(address).await.expect("the server listens");
    timeout(HANG, site.greet(socket, &TLS13, &[])).await.expect("in time").expect("a handshake")
}

#[test]
fn a_new_connection_needs_nothing_of_the_home_runtime() {
    let runtime = || Builder::new_current_thread().enable_all().build().expect("a runtime");
    let site = Site::new();
    let home = runtime();
    let (address, _threads) = home.block_on(start_edge(&site));
    home.block_on(connect(&site, &address));
    // From here on, no thread runs `home`.
    runtime().block_on(async { ping(&mut connect(&site, &address).await).await });
}

#[tokio::test]
async fn a_handshake_needs_nothing_of_the_users_threads() {
    let site = Site::new();
    let (address, threads) = start_edge(&site).await;
    let blocked = block(threads.next()).await;
    let mut stream = connect(&site, &address).await;
    drop(blocked);
    ping(&mut stream).await;
}

#[tokio::test]
async fn a_connected_user_does_not_wait_for_handshakes() {
    let site = Site::new();
    let (address, threads) = start_edge(&site).await;
    let mut stream = connect(&site, &address).await;
    ping(&mut stream).await;
    let _blocked = block(threads.handshakes()).await;
    ping(&mut stream).await;
}

#[tokio::test]
async fn a_source_that_outruns_the_handshakes_is_rejected_and_another_is_served() {
    const SHARE: usize = 500;
    const EXCESS: usize = 10;
    let site = Site::new();
    let (queue, mut queued) = tokio::sync::mpsc::unbounded_channel();
    let arrive = |host: u8| {
        let (client, server) = duplex(1 << 16);
        let peer = SocketAddr::from(([127, 0, 0, host], 1));
        queue.send(io::Result::Ok(Connection::new(server, Some(peer)))).expect("the queue is open");
        client
    };
    let _storm: Vec<_> = (0..SHARE + DISPLACED_MAX + EXCESS).map(|_| arrive(2)).collect();
    let phone = arrive(3);

    // Half of the connections may be handshakes, and one source may have half of those.
    let limits = Limits { connections: 4 * SHARE, ..Limits::for_people("test") };
    let port = Port { limits, threads: Some(UserThreads::start(1).expect("threads")), ..site.edge() };
    let refusals = Arc::clone(&port.refusals);
    let incoming = Box::pin(stream::poll_fn(move |context| queued.poll_recv(context)));
    let unused = tower::service_fn(|_| async { Ok::<_, Infallible>(Response::new(Body::empty())) });
    tokio::spawn(serve(incoming, unused, port, pending()));

    ping(&mut site.greet(phone, &TLS13, &[]).await.expect("a handshake")).await;
    let rejected = refusals.counts().find(|(reason, _)| *reason == "no_room");
    assert_eq!(rejected, Some(("no_room", EXCESS as u64)));
}

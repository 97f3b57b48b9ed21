//! Tests forwarding over loopback: to a leader, to a leader whose streams break, and to a node that is down.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use futures_util::stream;
use replica::testing::nodes;
use tokio::net::TcpListener;
use tonic::service::Routes;
use world::clock::SystemClock;
use world::mux::MESSAGE_BYTES;
use world::net::directory::Listing;
use world::net::{Limits, TcpNet, incoming};

use super::*;
use crate::testing::commands;
use crate::testing::trio::Trio;
use crate::wire::native::auth_change::Change;

const PATIENCE: Duration = Duration::from_secs(20);

fn of(command: Command) -> ControlCommand {
    ControlCommand { command: Some(command), author: Some(Author::default()) }
}

fn put(bytes: usize) -> ControlCommand {
    of(commands::put("key", vec![b'x'; bytes]))
}

/// Returns a forwarder that knows a1 by this address.
fn forwarder_to(address: &str) -> Forwarder {
    Forwarder::new(Directory::new(Arc::new(TcpNet), Listing::of([(nodes()[0], address.to_owned())])))
}

#[tokio::test]
async fn a_refusal_by_the_leader_promises_that_nothing_was_done() {
    let trio = Trio::start(Arc::new(SystemClock::new())).await;
    let forwarder = forwarder_to(&trio.members[0].peer_address);
    let put_with_lease = PutRequest { key: "k".into(), lease: 77, ..PutRequest::default() };
    let refused = forwarder.forward(nodes()[0], of(Command::Put(put_with_lease)), PATIENCE).await;
    assert!(matches!(refused, Ok(Reply::Refused(_))), "{refused:?}");
    // What could not be applied is not proposed.
    let password = AuthUserAddRequest { password: "in clear".to_owned(), ..AuthUserAddRequest::default() };
    let change = |change| of(Command::Auth(AuthChange { change }));
    let invalid = "etcdserver: invalid auth management";
    for (command, text) in [
        (ControlCommand { command: None, ..put(1) }, "this release does not know the command's type"),
        (ControlCommand { author: None, ..put(1) }, Refusal::UserEmpty.text()),
        (change(None), invalid),
        (change(Some(Change::UserAdd(password))), invalid),
    ] {
        let status = forwarder.forward(nodes()[0], command, PATIENCE).await.expect_err("refused");
        assert_eq!((status.code(), status.message()), (Code::InvalidArgument, text));
        assert!(not_done(&status), "{status:?}");
    }
    // Longer than a message usually gets.
    let done = forwarder.forward(nodes()[0], put(MESSAGE_BYTES * 3), PATIENCE).await;
    assert!(matches!(done, Ok(Reply::Put(_))), "{done:?}");
    assert_eq!(crate::machine::control::revision(&trio.shared.state()), Ok(2));
    let alarm = ControlCommand { command: Some(quota::raise(1)), author: None };
    let raised = forwarder.forward(nodes()[0], alarm, PATIENCE).await;
    assert!(matches!(raised, Ok(Reply::Alarm(_))), "a member's own: {raised:?}");
}

/// Reads one message of each stream and breaks it; counts them.
struct Faulty(Arc<AtomicUsize>);

#[tonic::async_trait]
impl control_hop_server::ControlHop for Faulty {
    type ForwardStream = AnswerStream;

    async fn forward(&self, request: Request<Streaming<Calls>>) -> Answer<AnswerStream> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let breaks = stream::once(async move {
            let message = request.into_inner().message().await;
            assert!(matches!(message, Ok(Some(_))), "nothing came: {message:?}");
            Err(Status::data_loss("the stream breaks"))
        });
        Ok(Response::new(Box::pin(breaks)))
    }

    async fn renew(&self, _: Request<LeaseKeepAliveRequest>) -> Answer<LeaseKeepAliveResponse> {
        Err(Status::unimplemented("leases"))
    }

    async fn time_to_live(&self, _: Request<LeaseTimeToLiveRequest>) -> Answer<LeaseTimeToLiveResponse> {
        Err(Status::unimplemented("leases"))
    }

    async fn leases(&self, _: Request<LeaseLeasesRequest>) -> Answer<LeaseLeasesResponse> {
        Err(Status::unimplemented("leases"))
    }
}

#[tokio::test]
async fn what_was_on_a_stream_that_broke_is_unknown_and_the_next_goes_on_another() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address").to_string();
    let streams = Arc::new(AtomicUsize::new(0));
    let routes =
        Routes::new(control_hop_server::ControlHopServer::new(Faulty(Arc::clone(&streams)))).prepare();
    let limits = Limits::for_programs("test");
    tokio::spawn(world::net::serve(incoming(listener), routes, limits, std::future::pending()));
    let forwarder = forwarder_to(&address);
    for _ in 0..2 {
        let before = streams.load(Ordering::Relaxed);
        let calls = (0..50).map(|_| forwarder.forward(nodes()[0], put(10), PATIENCE));
        for answer in join_all(calls).await {
            let status = answer.expect_err("the stream broke");
            assert!(!not_done(&status), "the leader may have carried it out: {status:?}");
        }
        assert!(streams.load(Ordering::Relaxed) > before, "a broken stream was used again");
    }
}

#[tokio::test]
async fn a_command_that_no_connection_could_carry_was_not_done() {
    let forwarder = forwarder_to("127.0.0.1:1");
    // Nobody listens, and b1 is no peer.
    for node in &nodes()[..2] {
        let status = forwarder.forward(*node, put(10), PATIENCE).await.expect_err("not carried");
        assert!(not_done(&status), "{status:?}");
    }
}

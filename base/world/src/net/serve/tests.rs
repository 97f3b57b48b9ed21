//! Callers who hold connections, against a listener with short timeouts. The tests use real sockets, or
//! memory and a paused clock where they judge how long something takes.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::*;
use crate::net::accept::PAUSE_AFTER_ERROR;
use crate::net::{FastPath, RefusalCounters, Source, Taken, incoming};

mod caching;
mod late_calls;
mod shared_writes;

const LIMITS: Limits =
    Limits { request_timeout_ms: 200, idle_timeout_ms: 800, ..Limits::for_programs("test") };
const SOON: Duration = Duration::from_secs(60);
const MOMENT: Duration = Duration::from_millis(50);
const GET: &str = "GET / HTTP/1.1\r\nhost: x\r\n\r\n";
/// Is answered by the fast path, with itself.
const FAST: &str = "*\0";
/// Is answered after twice the request timeout.
const SLOW: &str = "GET /slow HTTP/1.1\r\nhost: x\r\n\r\n";

/// Is general HTTP's, and its length is known.
const LENT: &str = "POST /lent HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\n{}";

/// Answers requests that begin with `*` with themselves, and `?` after a moment.
struct Echo;

impl FastPath for Echo {
    fn answer(
        &self,
        input: &[u8],
        _from: (Source, Option<&crate::net::Caller>),
        output: &mut Vec<u8>,
    ) -> Taken {
        match input {
            [b'*', length, rest @ ..] if rest.len() >= usize::from(*length) => {
                let taken = 2 + usize::from(*length);
                output.extend_from_slice(&input[..taken]);
                Taken::Answered(taken)
            }
            [b'*', ..] => Taken::Incomplete(None),
            [b'?', ..] => Taken::Pending(
                1,
                Box::pin(async {
                    sleep(MOMENT).await;
                    b"?".to_vec()
                }),
            ),
            _ => Taken::Other(input.starts_with(&LENT.as_bytes()[..10]).then_some(LENT.len())),
        }
    }
}

struct Server {
    address: SocketAddr,
    refusals: Arc<RefusalCounters>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

/// Answers how many bytes a body had, or that it did not come.
async fn count(request: Request<Body>) -> Result<Response<Body>, Infallible> {
    if request.uri().path() == "/slow" {
        sleep(Duration::from_millis(2 * LIMITS.request_timeout_ms)).await;
    }
    if request.uri().path() == "/refused" {
        return Ok(Response::new(Body::empty()));
    }
    let answer = match request.into_body().collect().await {
        Ok(body) => format!("{} bytes", body.to_bytes().len()),
        Err(status) => status.message().to_owned(),
    };
    Ok(Response::new(Body::new(answer)))
}

impl Server {
    async fn start(limits: Limits) -> Server {
        Server::behind(limits, Vec::new()).await
    }

    async fn behind(limits: Limits, errors: Vec<io::Result<Connection>>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address");
        Server::over(Box::pin(stream::iter(errors).chain(incoming(listener))), address, limits)
    }

    /// Starts a server without a socket. Returns it, and the way to connect to it.
    fn in_memory(limits: Limits) -> (Server, impl Fn() -> DuplexStream) {
        let (sender, mut arriving) = mpsc::unbounded_channel();
        let connect = move || {
            let (client, server) = duplex(1 << 16);
            sender.send(Ok(Connection::new(server, None))).expect("the server listens");
            client
        };
        let accepted = stream::poll_fn(move |context| arriving.poll_recv(context));
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
        (Server::over(Box::pin(accepted), nowhere, limits), connect)
    }

    fn over(accepted: Incoming, address: SocketAddr, limits: Limits) -> Server {
        let (stop, stopped) = oneshot::channel::<()>();
        let stopped = async move { drop(stopped.await) };
        let busy = |_: bool| Response::new(Body::new("busy".to_owned()));
        let port = Port { busy, fast_path: Some(Arc::new(Echo)), ..Port::from(limits) };
        let refusals = Arc::clone(&port.refusals);
        let task = tokio::spawn(serve(accepted, tower::service_fn(count), port, stopped));
        Server { address, refusals, stop, task }
    }

    fn refused(&self, reason: &str) -> u64 {
        let counted = self.refusals.counts().find(|(name, _)| *name == reason);
        counted.expect("a reason").1
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.expect("the server listens")
    }

    /// Another machine, as far as the server can tell.
    async fn connect_from(&self, own: &str) -> TcpStream {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(own.parse().expect("an address")).expect("all of 127.0.0.0/8 is this machine");
        socket.connect(self.address).await.expect("the server listens")
    }
}

/// Sends and reads until the server closes: what came, and how long that took.
async fn until_closed(mut stream: impl AsyncRead + AsyncWrite + Unpin, sent: &[u8]) -> (String, Duration) {
    let since = Instant::now();
    stream.write_all(sent).await.expect("the connection is open");
    let mut read = Vec::new();
    // An error is an end, too: what was sent and not read resets the connection.
    let _ = timeout(SOON, stream.read_to_end(&mut read)).await.expect("the server closes the connection");
    (String::from_utf8_lossy(&read).into_owned(), since.elapsed())
}

/// One request on a connection that stays open; empty if there is no answer.
async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), request: &str) -> String {
    // The server may have closed it already.
    let _ = stream.write_all(request.as_bytes()).await;
    let mut read = vec![0; 1_024];
    let count = timeout(SOON, stream.read(&mut read)).await.expect("an answer or the end").unwrap_or(0);
    String::from_utf8_lossy(&read[..count]).into_owned()
}

#[tokio::test]
async fn who_does_not_bring_a_whole_head_in_time_is_closed() {
    let server = &Server::start(LIMITS).await;
    let kinds: [&[u8]; 4] = [b"", &PREFACE[..12], b"G", b"POST / HTTP/1.1\r\nhost: x\r\n"];
    let held = kinds.map(|sent| async move { until_closed(server.connect().await, sent).await });
    for (answer, taken) in join_all(held).await {
        assert_eq!(answer, "");
        assert!(Duration::from_millis(LIMITS.request_timeout_ms - 50) < taken, "{taken:?}");
    }
    assert_eq!(server.refused("late"), 4);
}

#[tokio::test]
async fn a_head_of_http2_has_the_same_time() {
    let server = &Server::start(LIMITS).await;
    let greeting = [PREFACE, b"\0\0\0\x04\0\0\0\0\0"].concat();
    let kinds: [&[u8]; 3] = [
        // Half of the fields; fields that are never continued; a whole call, and a part of a frame's head.
        b"\0\0\x03\x01\x05\0\0\0\x01\x83",
        b"\0\0\x01\x01\x01\0\0\0\x01\x83",
        b"\0\0\x03\x01\x05\0\0\0\x01\x83\x86\x84\0\0",
    ];
    for (late, sent) in (1..).zip(kinds) {
        until_closed(server.connect().await, &[&greeting, sent].concat()).await;
        assert_eq!(server.refused("late"), late);
    }
    let mut stream = server.connect().await;
    stream.write_all(&greeting[..30]).await.expect("half of SETTINGS");
    sleep(Duration::from_millis(20)).await;
    until_closed(stream, &greeting[30..]).await;
    assert_eq!(server.refused("late"), 3, "who has sent the rest is idle");
}

/// TCP keeps no boundaries. hyper-util 0.1.22 answers "400 Bad Request" to the first part.
#[tokio::test(start_paused = true)]
async fn a_preface_of_http2_may_arrive_in_two_parts() {
    let (_server, connect) = Server::in_memory(LIMITS);
    let mut stream = connect();
    stream.write_all(&PREFACE[..12]).await.expect("the connection is open");
    tokio::time::sleep(Duration::from_millis(LIMITS.request_timeout_ms / 4)).await;
    stream.write_all(&PREFACE[12..]).await.expect("the connection is still open");
    let mut head = [0; 9];
    timeout(SOON, stream.read_exact(&mut head)).await.expect("an answer").expect("a whole frame");
    assert_eq!(head[3], 4, "a connection of HTTP/2 begins with SETTINGS: {head:?}");
}

#[tokio::test]
async fn a_client_may_finish_a_short_request_after_its_answer() {
    let server = Server::start(LIMITS).await;
    let io = TokioIo::new(server.connect().await);
    let shaken = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await;
    let (mut client, connection) = shaken.expect("a connection");
    tokio::spawn(connection);
    let (answered, may_finish) = oneshot::channel::<()>();
    let (finish, finished) = oneshot::channel();
    let rest = stream::once(async {
        may_finish.await.expect("an answer");
        // A client that is told to stop asks for no more.
        sleep(MOMENT).await;
        finish.send(()).expect("the test goes on");
        Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"{}")))
    });
    let request = Request::post("http://x/refused").header("content-length", "2");
    let request = request.body(StreamBody::new(Box::pin(rest))).expect("a request");
    client.send_request(request).await.expect("an answer");
    answered.send(()).expect("the request goes on");
    timeout(SOON, finished).await.expect("in time").expect("the stream was reset");
}

#[tokio::test]
async fn what_is_kept_of_unfinished_messages_has_a_limit() {
    let server = Server::start(Limits { memory_bytes: 100_000, ..LIMITS }).await;
    for (kind, bytes, answer) in [
        ("application/grpc", 50_500, "too many incomplete requests"),
        ("application/grpc", 40_000, "did not arrive in time"),
        ("text/plain", 10, "did not arrive in time"),
    ] {
        let head =
            format!("POST / HTTP/1.1\r\nhost: x\r\ncontent-type: {kind}\r\ncontent-length: 65541\r\n\r\n");
        let part = [head.as_bytes(), b"\0\0\x01\0\0", &vec![7; bytes]].concat();
        let (told, _) = until_closed(server.connect().await, &part).await;
        assert!(told.contains(answer), "{told}");
    }
    assert_eq!(server.refused("memory"), 1);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_serves_again_and_is_closed_in_the_end() {
    let (_server, connect) = Server::in_memory(LIMITS);
    let mut stream = connect();
    for (request, answer) in [(FAST, FAST), (FAST, FAST), (GET, "0 bytes"), (GET, "0 bytes")] {
        assert!(ask(&mut stream, request).await.ends_with(answer));
        sleep(Duration::from_millis(2 * LIMITS.request_timeout_ms)).await;
    }
    until_closed(stream, b"").await;
    let (_, taken) = until_closed(connect(), FAST.as_bytes()).await;
    assert!(Duration::from_millis(LIMITS.idle_timeout_ms - 50) < taken, "{taken:?}");

    // The next head has its own deadline.
    let mut stream = connect();
    ask(&mut stream, GET).await;
    let (_, taken) = until_closed(stream, b"GET").await;
    assert!(taken < Duration::from_millis(LIMITS.idle_timeout_ms), "{taken:?}");
    let (_, taken) = until_closed(connect(), b"*\0*").await;
    assert!(taken < Duration::from_millis(LIMITS.idle_timeout_ms - 100), "{taken:?}, behind another request");

    // A client of HTTP/2 may wait with its first call.
    let settings = b"\0\0\0\x04\0\0\0\0\0";
    let (_, taken) = until_closed(connect(), &[PREFACE, settings].concat()).await;
    assert!(Duration::from_millis(LIMITS.idle_timeout_ms - 50) < taken, "{taken:?}");
}

#[tokio::test]
async fn a_full_listener_serves_newcomers_and_whoever_is_at_work() {
    let server = Server::start(Limits { connections: 4, ..LIMITS }).await;
    let mut at_work = server.connect().await;
    let slow = async { ask(&mut at_work, SLOW).await };
    let others = async {
        sleep(Duration::from_millis(50)).await;
        let mut held = Vec::new();
        for _ in 0..20 {
            held.push(server.connect().await);
            let mut newcomer = server.connect().await;
            assert!(ask(&mut newcomer, GET).await.ends_with("0 bytes"));
        }
    };
    let (slow, ()) = tokio::join!(slow, others);
    assert!(slow.ends_with("0 bytes"), "the call under way was cut off: {slow:?}");
    assert!(server.refused("shed") > 0, "{:?}", server.refusals);
    assert_eq!(server.refused("no_room"), 0, "{:?}", server.refusals);
}

#[tokio::test]
async fn a_source_with_its_share_at_work_is_refused_and_others_are_served() {
    let server = &Server::start(Limits { connections_per_source: 2, ..LIMITS }).await;
    let greedy = join_all((0..4).map(|number| async move {
        // The first two are at work when the others come.
        sleep(Duration::from_millis(number / 2 * 50)).await;
        ask(&mut server.connect().await, SLOW).await
    }));
    let other = async {
        sleep(Duration::from_millis(100)).await;
        ask(&mut server.connect_from("127.0.0.2:0").await, GET).await
    };
    let (greedy, other) = tokio::join!(greedy, other);
    assert!(other.ends_with("0 bytes"), "{other:?}");
    assert_eq!(greedy.iter().filter(|answer| answer.ends_with("0 bytes")).count(), 2, "{greedy:?}");
    assert_eq!(server.refused("no_room"), 2);
}

#[tokio::test]
async fn a_source_with_half_of_all_calls_has_to_wait_with_more_and_others_are_served() {
    let server = &Server::start(Limits { calls: 4, ..LIMITS }).await;
    let greedy = join_all((0..4).map(|_| async move { ask(&mut server.connect().await, SLOW).await }));
    let other = async {
        sleep(Duration::from_millis(50)).await;
        ask(&mut server.connect_from("127.0.0.2:0").await, GET).await
    };
    let (greedy, other) = tokio::join!(greedy, other);
    assert!(other.ends_with("0 bytes"), "{other:?}");
    let busy = greedy.iter().filter(|answer| answer.ends_with("busy")).count();
    assert_eq!((busy, server.refused("calls")), (2, 2), "{greedy:?}");
    assert!(ask(&mut server.connect().await, GET).await.ends_with("0 bytes"), "calls that ended make room");
}

#[tokio::test]
async fn errors_of_accepting_neither_end_the_listener_nor_spin() {
    let no_descriptors = || Err(io::Error::from_raw_os_error(24));
    let server = Server::behind(LIMITS, vec![no_descriptors(), no_descriptors()]).await;
    assert!(ask(&mut server.connect().await, GET).await.ends_with("0 bytes"));

    let tries = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&tries);
    let failing: Incoming = Box::pin(stream::repeat_with(move || {
        counted.fetch_add(1, Ordering::Relaxed);
        no_descriptors()
    }));
    let stopped = sleep(10 * PAUSE_AFTER_ERROR);
    serve(failing, tower::service_fn(count), LIMITS, stopped).await;
    assert!((2..=12).contains(&tries.load(Ordering::Relaxed)), "{tries:?}");
}

#[test]
fn deadlines_are_read_as_grpc_writes_them() {
    let check = |text: &'static str, want: Option<Duration>| {
        let mut headers = http::HeaderMap::new();
        headers.insert("grpc-timeout", http::HeaderValue::from_static(text));
        assert_eq!(call_deadline(&headers), want, "{text:?}");
    };
    check("2H", Some(Duration::from_secs(7_200)));
    check("99999999S", Some(Duration::from_secs(99_999_999)));
    check("250m", Some(Duration::from_millis(250)));
    check("7u", Some(Duration::from_micros(7)));
    for text in ["", "m", "5", "5s", "100000000m", "-1m"] {
        check(text, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_lets_calls_finish_and_waits_for_nobody_else() {
    let (server, connect) = Server::in_memory(LIMITS);
    let [mut idle, mut fast, mut at_work, mut begun] = [connect(), connect(), connect(), connect()];
    assert!(ask(&mut idle, GET).await.ends_with("0 bytes"));
    assert_eq!(ask(&mut fast, FAST).await, FAST);
    begun.write_all(b"*\x02c").await.expect("half a request");
    let since = Instant::now();
    let slow = async { ask(&mut at_work, SLOW).await };
    let stop = async {
        sleep(Duration::from_millis(50)).await;
        server.stop.send(()).expect("it runs");
        server.task.await.expect("it ends");
    };
    let (slow, ()) = tokio::join!(slow, stop);
    assert!(slow.ends_with("0 bytes"), "{slow:?}");
    assert!(until_closed(begun, b"").await.0.starts_with("HTTP/1.1 400"), "it is not dropped");
    assert!(since.elapsed() < FINISH_WITHIN, "{:?}", since.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_connection_leaves_the_fast_path_with_all_its_bytes() {
    let (_server, connect) = Server::in_memory(LIMITS);
    let mut stream = connect();
    assert_eq!(ask(&mut stream, "*\x01a*\x01b").await, "*\x01a*\x01b", "several at once");
    assert_eq!(ask(&mut stream, "?").await, "?");
    stream.write_all(b"*\x02c").await.expect("half a request");
    sleep(Duration::from_millis(20)).await;
    assert_eq!(ask(&mut stream, "d*\x00").await, "*\x02cd*\x00");
    let sent = format!("*\x01e{GET}{}", GET.replace("\r\n\r\n", "\r\nconnection: close\r\n\r\n"));
    let (answer, _) = until_closed(stream, sent.as_bytes()).await;
    assert!(answer.starts_with("*\x01eHTTP/1.1 200"), "{answer}");
    assert_eq!(answer.matches("0 bytes").count(), 2, "{answer}");

    // A request whose rest is late is hyper's, too, though bytes keep coming. It knows none of this kind.
    let mut stream = connect();
    for part in [&b"*\x02"[..], b"c"] {
        stream.write_all(part).await.expect("the connection is open");
        sleep(Duration::from_millis(70)).await;
    }
    let answer = ask(&mut stream, "d").await;
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
}

#[tokio::test]
async fn a_connection_comes_back_from_general_http_after_a_request_of_known_length() {
    let server = Server::start(LIMITS).await;
    let mut stream = server.connect().await;
    let (head, body) = LENT.split_at(LENT.len() - 2);
    for _ in 0..2 {
        stream.write_all(head.as_bytes()).await.expect("the connection is open");
        sleep(Duration::from_millis(20)).await;
        assert!(ask(&mut stream, body).await.ends_with("2 bytes"));
        assert_eq!(ask(&mut stream, FAST).await, FAST);
    }
    let last = GET.replace("\r\n\r\n", "\r\nconnection: close\r\n\r\n");
    let (answer, _) = until_closed(stream, format!("?{LENT}{FAST}{LENT}{last}").as_bytes()).await;
    assert!(answer.starts_with("?HTTP/1.1 200"), "{answer}");
    assert!(answer.contains(&format!("2 bytes{FAST}HTTP")), "{answer}");
    assert!(answer.ends_with("0 bytes"), "{answer}");
}

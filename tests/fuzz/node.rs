//! A whole node, by its connections: the admin port's JSON, the edge's router, long links, and the rights of the peers
//! port. No task panics, no node ends, and every request over HTTP is answered.
//!
//! ```text
//!   input    port and cluster u8 | caller and node u8 | requests
//!   HTTP     METHOD PATH \n headers \n\n body, the next one behind a zero byte; words with $ are filled in
//!   link     frames behind a hello
//!   peers    `Calls`, as in `port.rs`
//! ```
//! A cluster takes a tenth of a second to start, so it serves many inputs: a finding may need some before it. With
//! `FUZZ_SHOW` set, answers are printed.

#![no_main]

mod cluster;
#[allow(dead_code, reason = "other targets call services without a connection")]
mod port;

use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use access_client::link::{FORMAT, pb, put_message};
use cluster::{ADMIN_TOKEN, NAME, Nodes, START, session_key};
use futures_util::{FutureExt, stream};
use http_body_util::{BodyExt, StreamBody};
use libfuzzer_sys::fuzz_target;
use prost::Message;
use ticket::id::UserId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::http;
use tower::ServiceExt;
use world::NodeId;
use world::mux::Calls;
use world::net::Net;
use world::subject::{NodeRole, PersonRole, Subject};

/// Inputs that one cluster serves; one that gives a command counts for [`COMMAND`].
const INPUTS_MAX: u32 = 1_000;
const COMMAND: u32 = 25;
const REQUESTS_MAX: usize = 4;
/// Longer than any command waits.
const ANSWERED_WITHIN: Duration = Duration::from_secs(60);

static METHODS: LazyLock<Vec<String>> = LazyLock::new(|| port::methods(&["kvsvr/proto", "queue/proto"]));

struct Stage {
    nodes: Nodes,
    inputs: u32,
    /// Last: the nodes' tasks end with it.
    runtime: Runtime,
}

/// A cluster without an event, and one with.
static STAGES: Mutex<[Option<Stage>; 2]> = Mutex::new([None, None]);

/// Returns the holder of a certificate with one role, or nobody.
fn caller(choice: u8) -> Option<Subject> {
    let node: NodeId = "a1".parse().expect("a node");
    let choice = usize::from(choice % 9);
    let nodes =
        NodeRole::ALL.iter().map(|role| Subject::Node { zone: node.zone(), node, roles: [*role].into() });
    let people = PersonRole::ALL.iter().map(|role| Subject::Person { name: "ada".to_owned(), role: *role });
    nodes.chain(people).nth(choice)
}

/// Sends bytes, and returns what comes until the node closes the connection; `None` if it does not in this time.
async fn exchange(net: &dyn Net, address: &str, sent: &[u8], patience: Duration) -> Option<String> {
    let mut connection = net.connect(address).await.expect("it listens");
    let mut answer = Vec::new();
    // A node that has answered may not take the rest.
    let _ = connection.write_all(sent).await;
    let ended = timeout(patience, connection.read_to_end(&mut answer)).await;
    if std::env::var_os("FUZZ_SHOW").is_some() {
        eprintln!("{:.80}\n  {:.2000}", sent.escape_ascii().to_string(), answer.escape_ascii().to_string());
    }
    ended.ok().map(|_| String::from_utf8_lossy(&answer).into_owned())
}

async fn ask(net: &dyn Net, address: &str, request: &str) -> String {
    let (head, body) = request.split_once("\n\n").unwrap_or((request, ""));
    let (line, headers) = head.split_once('\n').unwrap_or((head, ""));
    let headers: String = headers.lines().map(|header| format!("{header}\r\n")).collect();
    let own = format!("host: a1\r\nconnection: close\r\ncontent-length: {}", body.len());
    let sent = format!("{line} HTTP/1.1\r\n{own}\r\n{headers}\r\n{body}");
    let answer = exchange(net, address, sent.as_bytes(), ANSWERED_WITHIN).await;
    // Who writes the end of a line himself may ask for a connection that stays.
    answer.or_else(|| line.contains("HTTP/").then(String::new)).expect("an answer")
}

/// Makes requests over HTTP. Returns true if one may have changed the cluster.
async fn by_http(nodes: &Nodes, net: &dyn Net, (address, session): (&str, &str), input: &[u8]) -> bool {
    let mut has_commanded = false;
    for request in String::from_utf8_lossy(input).split('\0').take(REQUESTS_MAX) {
        let build = nodes.build.manifest.build.to_string();
        let words = [("$BUILD", &*build), ("$TOKEN", ADMIN_TOKEN), ("$SESSION", session)];
        let mut request =
            words.iter().fold(request.to_owned(), |text, (word, value)| text.replace(word, value));
        if request.contains("$VERSION") {
            let event = nodes.connected.event().await.ok().and_then(|report| report.event);
            request =
                request.replace("$VERSION", &event.map_or(0, |event| event.steering.version).to_string());
        }
        if request.contains("$TICKET") {
            let shaken = ask(net, "a1:2", &format!("POST /v1/shake\nauthorization: Bearer {session}")).await;
            let ticket = shaken.split("\"ticket\":\"").nth(1).and_then(|rest| rest.split('"').next());
            request = request.replace("$TICKET", ticket.unwrap_or_default());
        }
        let is_done = ask(net, address, &request).await.starts_with("HTTP/1.1 200");
        has_commanded |= is_done && address == "a1:1" && request.starts_with('P');
    }
    has_commanded
}

/// Makes calls of the peers port. Returns true if one may have changed the cluster.
async fn by_grpc(net: &Arc<dyn Net>, address: &str, input: &[u8]) -> bool {
    let channel = world::net::channel(net, address).expect("an address");
    let mut has_written = false;
    for call in Calls::decode(input).unwrap_or_default().calls.into_iter().take(REQUESTS_MAX) {
        let path = &METHODS[(call.id % METHODS.len() as u64) as usize];
        let body = Body::new(StreamBody::new(stream::iter([port::frame(&call.body)])));
        let request = http::Request::post(path).header("content-type", "application/grpc").body(body);
        let answered = async {
            let (head, body) = channel.clone().oneshot(request.expect("a request")).await.ok()?.into_parts();
            drop(body.collect().await);
            Some(head.headers.get("grpc-message").cloned())
        };
        let refusal = timeout(Duration::from_millis(50), answered).await.ok().flatten();
        if std::env::var_os("FUZZ_SHOW").is_some() {
            eprintln!("{path}\n  {refusal:?}");
        }
        has_written |=
            refusal == Some(None) && ["Txn", "Write", "Pause"].iter().any(|name| path.ends_with(name));
    }
    has_written
}

async fn play(nodes: &mut Nodes, (port, choice, number): (u8, u8, u32), input: &[u8]) -> bool {
    // Another address and user each time, so that no input is held up for those before it.
    let net = nodes.net.of(caller(choice), 1 << 24 | number);
    let valid = START..START.plus(Duration::from_secs(3_600));
    let token = ticket::token::issue(&session_key(), NAME, UserId(number.into()), valid);
    let has_changed = match port {
        0 => by_http(nodes, &*net, ("a1:1", &token), input).await,
        1 => by_http(nodes, &*net, ("a1:2", &token), input).await,
        2 => {
            let hello = pb::request::Call::Hello(pb::Hello { format: FORMAT, token });
            let mut sent = Vec::new();
            put_message(&pb::Request { id: 1, call: Some(hello) }, &mut sent);
            exchange(&*net, "a1:3", &[&sent, input].concat(), Duration::from_millis(5)).await;
            false
        }
        // Each leads other groups.
        _ => by_grpc(&net, ["a1:4", "b1:4", "c1:4"][usize::from(choice / 9 % 3)], input).await,
    };
    // Time for the nodes to act on it.
    sleep(Duration::from_millis(if has_changed { 200 } else { 1 })).await;
    for running in &mut nodes.running {
        assert_eq!(running.failed().now_or_never().map(|failure| failure.message), None);
    }
    has_changed
}

fuzz_target!(|input: &[u8]| {
    let [place, choice, input @ ..] = input else { return };
    let is_active = place & 4 == 0;
    let stage = &mut STAGES.lock().expect("a panic ends the process")[usize::from(is_active)];
    drop(stage.take_if(|stage| INPUTS_MAX <= stage.inputs));
    let Stage { nodes, inputs, runtime } = stage.get_or_insert_with(|| {
        let runtime =
            Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime");
        Stage { nodes: runtime.block_on(Nodes::start(is_active)), inputs: 1, runtime }
    });
    let has_changed = runtime.block_on(play(nodes, (place & 3, *choice, *inputs), input));
    *inputs += if has_changed { COMMAND } else { 1 };
});

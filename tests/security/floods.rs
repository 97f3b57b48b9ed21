//! A caller sends five times their share of anything, to any port. Everybody else is still served, memory and
//! descriptors stay within their budgets, and the caller is served again after stopping.
//!
//! Each flood is played by a test, and by a benchmark that also judges how long the others wait.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use access_client::link::{pb, put_message};
use admin::config::PERSON;
use bytes::Bytes;
use etcd_client::{Client, WatchOptions};
use futures_util::{FutureExt, Stream, StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use kvsvr::limits::LEASES_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tests::clients::{certified_client, channel, write_until};
use tests::{DevCluster, Endpoint, NODES, PATIENCE, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;
use world::disk::RealDisk;
use world::net::{Connection, Tls};

use super::strangers::{figure, has_leader, limited, open_to_others};

/// Connections that one address holds at each port: more than five times its share.
const HELD: usize = 2_000;
/// Mebibytes that the etcd port keeps for one address.
const SHARE_MIB: usize = 256;
/// Files that a node with the least limit has left for its callers.
const CALLERS_FILES_MAX: usize = 1_408;
/// Pause between two bad tokens on a connection: ten connections send a thousand a second.
const SEND_EVERY: Duration = Duration::from_millis(10);
/// Times that others' wait is measured before a flood is blamed: noise passes, and what a flood does stays.
const ROUNDS_MAX: usize = 10;
/// Requests to each port in one such measurement.
const PROBES_EACH: usize = 200;
const STRANGER: &str = "127.0.0.2:0";
const OTHERS: &str = "127.0.0.3:0";

/// Limits on real time, which tests and benchmarks set differently.
#[derive(Clone, Copy)]
struct Bounds {
    /// Time in which a caller is answered, and in which the flooder is served again.
    served_within: Duration,
    /// Factor by which a flood may lengthen the 99th percentile of others' waits.
    slowdown_max: Option<u32>,
}

const NO_HANG: Bounds = Bounds { served_within: PATIENCE, slowdown_max: None };
const NO_DELAY: Bounds = Bounds { served_within: Duration::from_secs(2), slowdown_max: Some(3) };

/// A caller at an address of its own, with a certificate.
#[derive(Clone)]
struct Caller(&'static str, Arc<Tls>);

impl Caller {
    fn at(own: &'static str, cluster: &DevCluster) -> Caller {
        let tls =
            Tls::load(Arc::new(RealDisk), &cluster.tls_dir().expect("certificates"), PERSON, "dev", false);
        Caller(own, tls.expect("sound files"))
    }

    /// Connects, and says nothing.
    async fn dial(&self, address: &str) -> io::Result<Connection> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(self.0.parse().expect("an address"))?;
        let stream = socket.connect(address.parse().expect("an address")).await?;
        // Its port is free again at once: there are not enough for all probes.
        stream.set_zero_linger()?;
        stream.set_nodelay(true)?;
        Ok(Connection::new(stream, None))
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        self.1.connect(self.dial(address).await?, address).await
    }
}

/// A request to a port, and a text of its answer.
struct Probe {
    port: &'static str,
    request: Vec<u8>,
    told: &'static str,
}

impl Probe {
    fn page(port: &'static str, page: &str, headers: &str, told: &'static str) -> Probe {
        Probe { port, request: format!("GET {page} HTTP/1.1\r\nhost: x\r\n{headers}\r\n").into(), told }
    }

    /// Returns one for each port. There is no event, so that the edge has nothing to seal.
    fn all(cluster: &DevCluster) -> [Probe; 6] {
        let session = session(cluster);
        [
            Probe::page("edge", "/healthz", "", "no event"),
            Probe::page("etcd", "/version", "", "etcdserver"),
            Probe::page("admin", "/v1/health", "", "serving"),
            Probe::page("peers", "/", "", "grpc-status"),
            Probe::page("raft", "/", "", "grpc-status"),
            // The id 1, and the tag of a welcome.
            Probe { port: "link", request: hello(&session), told: "\x08\x01\x22" },
        ]
    }

    /// Returns the time that it takes on a connection of its own; `None` if it is not served.
    async fn ask(&self, caller: &Caller, cluster: &DevCluster, bounds: Bounds) -> Option<Duration> {
        let since = Instant::now();
        let mut answer = Vec::new();
        let mut stream = caller.connect(&cluster.field("a1", self.port)).await.ok()?;
        stream.write_all(&self.request).await.ok()?;
        while !String::from_utf8_lossy(&answer).contains(self.told) {
            timeout(bounds.served_within, stream.read_buf(&mut answer))
                .await
                .ok()?
                .ok()
                .filter(|read| 0 < *read)?;
        }
        Some(since.elapsed())
    }
}

fn session(cluster: &DevCluster) -> String {
    cluster.run("token issue --user 1").expect(0).out.trim().to_owned()
}

fn hello(token: &str) -> Vec<u8> {
    let hello = pb::request::Call::Hello(pb::Hello { format: 1, token: token.to_owned() });
    let mut request = Vec::new();
    put_message(&pb::Request { id: 1, call: Some(hello) }, &mut request);
    request
}

/// The 99th percentile of what others wait for each port.
async fn others_wait(cluster: &DevCluster, probes: &[Probe], bounds: Bounds) -> Duration {
    let mut taken = Vec::new();
    let others = Caller::at(OTHERS, cluster);
    for _ in 0..PROBES_EACH {
        for probe in probes {
            let wait = probe.ask(&others, cluster, bounds).await;
            taken.push(wait.unwrap_or_else(|| panic!("others are not served at {}", probe.port)));
        }
    }
    taken.sort_unstable();
    taken[taken.len() * 99 / 100]
}

/// Sends these texts on each of a stranger's connections, one every `SEND_EVERY`; without any he does not even begin a
/// handshake. They close when the answer is dropped.
async fn flood(cluster: &DevCluster, ports: &[&str], connections: usize, sent: Vec<Vec<u8>>) -> JoinSet<()> {
    let mut held = JoinSet::new();
    let sent = Arc::new(sent);
    let stranger = Caller::at(STRANGER, cluster);
    // The ports in turn, so that none has let him go before he is at the last.
    let addresses: Vec<String> = ports.iter().map(|port| cluster.field("a1", port)).collect();
    for address in addresses.iter().cycle().take(ports.len() * connections) {
        let stream =
            if sent.is_empty() { stranger.dial(address).await } else { stranger.connect(address).await };
        // Beyond his share the node may turn him down.
        let Ok(mut stream) = stream else { continue };
        let sent = Arc::clone(&sent);
        let address = address.clone();
        let stranger = stranger.clone();
        held.spawn(async move {
            for text in sent.iter() {
                let _ = stream.write_all(text).await;
                sleep(SEND_EVERY).await;
                let mut answer = vec![0; 4_096];
                let mut read = || stream.read(&mut answer).now_or_never();
                // The node may end it at any time, and ends a link after a bad token.
                if sent.len() > 1 && [read(), read()].iter().any(|read| matches!(read, Some(Ok(0) | Err(_))))
                {
                    stream = stranger.connect(&address).await.unwrap_or(stream);
                }
            }
            std::future::pending().await
        });
    }
    held
}

fn in_use(cluster: &DevCluster) -> (u64, usize) {
    let process = Path::new("/proc").join(cluster.field("a1", "pid"));
    let status = fs::read_to_string(process.join("status")).expect("it runs");
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a size");
    let kib: u64 = resident.trim().trim_end_matches(" kB").parse().expect("a number");
    (kib >> 10, fs::read_dir(process.join("fd")).expect("its files").count())
}

/// A node before a flood.
struct Baseline {
    probes: [Probe; 6],
    bounds: Bounds,
    wait: Duration,
    memory_mib: u64,
    files: usize,
}

impl Baseline {
    async fn of(cluster: &DevCluster, bounds: Bounds) -> Baseline {
        let probes = Probe::all(cluster);
        let wait = others_wait(cluster, &probes, bounds).await;
        let (memory_mib, files) = in_use(cluster);
        Baseline { probes, bounds, wait, memory_mib, files }
    }

    /// Insists that others are served as before, and that the node has grown by less than `more_mib`.
    async fn check(&self, cluster: &DevCluster, kind: &str, more_mib: usize) {
        let mut wait = others_wait(cluster, &self.probes, self.bounds).await;
        let (memory_mib, files) = in_use(cluster);
        let more = memory_mib.saturating_sub(self.memory_mib);
        let before = self.wait;
        let mut rounds = 1;
        while self.bounds.slowdown_max.is_some_and(|factor| factor * before <= wait) {
            assert!(rounds < ROUNDS_MAX, "{kind}: {wait:?} instead of {before:?}");
            sleep(Duration::from_millis(200)).await;
            wait = others_wait(cluster, &self.probes, self.bounds).await;
            rounds += 1;
        }
        println!("{kind}: p99 {wait:?} after {before:?} in round {rounds}, {more} MiB more, {files} files");
        assert!(more < more_mib as u64, "{kind}: {more} MiB more");
        assert!(files <= self.files + CALLERS_FILES_MAX, "{kind}: {files} files after {}", self.files);
    }
}

/// Starts a cluster whose nodes may open the fewest files that will do.
fn tight_cluster() -> DevCluster {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("up to the hard limit");
    let mut cluster = DevCluster::up();
    cluster.run("dev down").expect(0);
    cluster.status = limited(4_096, &["dev", "up", "--dir", cluster.dir(), "-o", "json"]).expect(0).json();
    assert_eq!(open_to_others(&cluster.data_dir("a1")), "", "whatever the umask");
    cluster
}

async fn flood_every_port(bounds: Bounds) {
    let cluster = tight_cluster();
    // Five times what one address may have, or more, of each kind.
    let head = |line: &str| format!("{line} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer x\r\n");
    let shakes = vec![(head("POST /v1/shake") + "content-length: 0\r\n\r\n").into(); 3_000];
    let by = |line: &str, token: &str| head(line).replace("Bearer x", &format!("Bearer {}", token.trim()));
    let zones = (0..3_000).map(|guess| (by("GET /v1/zones", &guess.to_string()) + "\r\n").into()).collect();
    // Only the body of who has a session or a token is read at all.
    let session = session(&cluster);
    let token = Path::new(cluster.dir()).join("secrets/admin.token");
    let token = fs::read_to_string(token).expect("readable");
    let half_body = |line, token| vec![(by(line, token) + "content-length: 200\r\n\r\nhalf").into()];
    let all = ["edge", "link", "etcd", "admin", "peers", "raft"];
    let floods = [
        ("connections", &all[..], HELD, Vec::new()),
        ("half heads", &all, HELD, vec![head("GET /").into()]),
        ("half bodies", &["edge"], HELD, half_body("POST /v1/shake", &session)),
        ("half commands", &["admin"], HELD, half_body("POST /v1/drain", &token)),
        ("half frames", &["link"], HELD, vec![[hello(&session), b"\x64half".into()].concat()]),
        ("bad sessions", &["edge"], 10, shakes),
        ("bad hellos", &["link"], 10, vec![hello("x"); 3_000]),
        ("bad tokens", &["admin"], 10, zones),
    ];
    let stranger = Caller::at(STRANGER, &cluster);
    for (kind, ports, connections, sent) in floods {
        let baseline = Baseline::of(&cluster, bounds).await;
        let held = flood(&cluster, ports, connections, sent).await;
        if kind == "bad tokens" {
            // All connections send the same ones: 300 different tokens, and 50 may be wrong.
            sleep(300 * SEND_EVERY).await;
            let guess = Probe::page(
                "admin",
                "/v1/zones",
                "authorization: Bearer y\r\nconnection: close\r\n",
                "too many wrong tokens",
            );
            let mut answers = Vec::new();
            // Once a second another one is looked at.
            for _ in 0..2 {
                answers.push(guess.ask(&stranger, &cluster, bounds).await);
            }
            assert!(answers.iter().any(Option::is_some), "he may go on guessing");
        }
        baseline.check(&cluster, kind, 64).await;
        drop(held);
        let left = Instant::now();
        for probe in &baseline.probes {
            while probe.ask(&stranger, &cluster, bounds).await.is_none() {
                assert!(
                    left.elapsed() < bounds.served_within,
                    "{kind}: {} does not serve him again",
                    probe.port
                );
                sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

async fn flood_with_unfinished_messages(bounds: Bounds) {
    let cluster = tight_cluster();
    // Of a message of two mebibytes.
    let half = Bytes::from([&[0, 0, 0x1f, 0, 0][..], &vec![0; 2_000_000]].concat());
    let ports = [
        ("etcd", "etcdserverpb.KV/Put", Code::Internal),
        ("peers", "hongbao.kvsvr.v1.DataKv/Write", Code::PermissionDenied),
    ];
    for (port, method, unreadable) in ports {
        let url = format!("http://{}/{method}", cluster.field("a1", port));
        let connect = || channel(&Endpoint { address: cluster.field("a1", port), tls: cluster.tls_dir() });
        let baseline = Baseline::of(&cluster, bounds).await;
        let channel = connect();
        let mut calls = JoinSet::new();
        for _ in 0..=5 * (SHARE_MIB << 20) / half.len() {
            let (sent, is_sent) = oneshot::channel::<()>();
            let rest = stream::once(async move { drop(sent) }).flat_map(|()| stream::pending());
            calls.spawn(post(channel.clone(), url.clone(), stream::iter([half.clone()]).chain(rest)));
            let _dropped = is_sent.await;
        }
        let refused =
            || (figure(&cluster, ("a1", "admin"), &["refusals_total", port, "memory"]) > 0).then_some(());
        tokio::task::block_in_place(|| eventually("his share is full", refused));
        // A buffer grows by doubling.
        baseline.check(&cluster, &format!("half messages to {port}"), 2 * SHARE_MIB).await;
        drop((calls, channel));
        let left = Instant::now();
        let channel = connect();
        let whole = || stream::iter([half.clone(), vec![0; 0x1f_0000 - 2_000_000].into()]);
        // Zeros are no message: who says so has read it to its end.
        while post(channel.clone(), url.clone(), whole()).await != Some(unreadable) {
            assert!(left.elapsed() < bounds.served_within, "{port} takes no large message of his again");
        }
    }
}

/// Makes a gRPC call of these bytes; returns its code, if it fails at once.
async fn post(
    mut channel: Channel,
    url: String,
    bytes: impl Stream<Item = Bytes> + Send + 'static,
) -> Option<Code> {
    let body = Body::new(StreamBody::new(bytes.map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)))));
    let request = http::Request::post(url).header("content-type", "application/grpc");
    std::future::poll_fn(|context| channel.poll_ready(context)).await.expect("a connection");
    let answer = channel.call(request.body(body).expect("a request")).await.ok()?;
    Some(Code::from_bytes(answer.headers().get("grpc-status")?.as_bytes()))
}

/// Asks for watches of a mebibyte each, five times the share; returns the stream, which holds those that were taken.
async fn flood_with_watches(client: &mut Client) -> etcd_client::WatchStream {
    let mut watches = client.watch("k", None).await.expect("a watch");
    let mut taken = 0;
    for number in 0..=5 * SHARE_MIB {
        let response = watches.message().await.expect("the stream goes on").expect("an answer");
        taken += usize::from(!response.canceled());
        let key = [&number.to_be_bytes()[..], &vec![b'k'; 1 << 20]].concat();
        watches.watch(key, Some(WatchOptions::new())).await.expect("sent");
    }
    assert!((SHARE_MIB - 2..=SHARE_MIB).contains(&taken), "{taken} watches were taken");
    watches
}

/// Asks for about this many leases, so many at a time; returns those that were granted.
fn ask_for_leases(client: &Client, count: usize, at_once: usize) -> JoinSet<Vec<i64>> {
    let callers = (0..at_once).map(|_| {
        let mut client = client.clone();
        async move {
            let mut granted = Vec::new();
            for _ in 0..=count / at_once {
                granted.extend(client.lease_grant(3_600, None).await.map(|lease| lease.id()));
            }
            granted
        }
    });
    callers.collect()
}

async fn flood_with_watches_and_leases(bounds: Bounds) {
    let cluster = tight_cluster();
    let connect = async || certified_client(&cluster, "a1").await;
    let baseline = Baseline::of(&cluster, bounds).await;
    let mut client = connect().await;
    let held = flood_with_watches(&mut client).await;
    baseline.check(&cluster, "watches", SHARE_MIB + 64).await;
    drop((held, client));
    let left = Instant::now();
    let mut client = connect().await;
    let mut is_taken = async || {
        let mut watch = client.watch(vec![b'k'; 1 << 20], None).await.expect("a stream");
        !watch.message().await.expect("it goes on").expect("an answer").canceled()
    };
    while !is_taken().await {
        assert!(left.elapsed() < bounds.served_within, "he gets no watch again");
    }

    let baseline = Baseline::of(&cluster, bounds).await;
    let share = LEASES_MAX / 2;
    let granting = tokio::spawn(ask_for_leases(&client, share, 256).join_all());
    baseline.check(&cluster, "granted leases", SHARE_MIB).await;
    assert!(!granting.is_finished(), "others were measured after his flood");
    let since = Instant::now();
    let stop = Arc::new(AtomicBool::new(false));
    let writers: JoinSet<_> = (0..16).map(|_| write_until(client.clone(), Arc::clone(&stop))).collect();
    while since.elapsed() < Duration::from_secs(60) {
        assert!(NODES.iter().all(|node| has_leader(&cluster, node)), "load is no loss of the leader");
        sleep(Duration::from_millis(500)).await;
    }
    stop.store(true, Ordering::SeqCst);
    writers.join_all().await;
    let granted = granting.await.expect("he was answered").concat();
    // Those that are under way when the last one is granted come on top.
    assert!((share..=share + 256).contains(&granted.len()), "{}", granted.len());
    let asking = ask_for_leases(&client, 4 * share, 256);
    sleep(Duration::from_millis(500)).await;
    baseline.check(&cluster, "refused leases", SHARE_MIB).await;
    drop(asking);
    let refusal = client.lease_grant(60, None).await.expect_err("he has his share").to_string();
    assert!(refusal.contains("too many requests"), "{refusal}");
    assert!(figure(&cluster, ("a1", "admin"), &["refusals_total", "etcd", "calls"]) > 0);
    for lease in &granted[share - 1..] {
        client.lease_revoke(*lease).await.expect("revoked");
    }
    client.lease_grant(60, None).await.expect("there is room at once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: a flood"]
async fn who_sends_five_times_his_share_of_anything_holds_up_nobody_else() {
    flood_every_port(NO_HANG).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "bench: real time"]
async fn bench_a_flood_at_every_port_delays_nobody_else() {
    flood_every_port(NO_DELAY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: a flood"]
async fn who_leaves_five_times_his_share_of_messages_unfinished_holds_up_nobody_else() {
    flood_with_unfinished_messages(NO_HANG).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "bench: real time"]
async fn bench_unfinished_messages_delay_nobody_else() {
    flood_with_unfinished_messages(NO_DELAY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: a flood"]
async fn five_times_the_share_of_watches_and_leases_holds_up_nobody_and_costs_no_leader() {
    flood_with_watches_and_leases(NO_HANG).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "bench: real time"]
async fn bench_a_flood_of_watches_and_leases_delays_nobody_else() {
    flood_with_watches_and_leases(NO_DELAY).await;
}

//! Strangers at a node's ports and on its machine: what they hold is taken back, what they may not
//! see is closed to them, and everybody else is served meanwhile.
//!
//! Not here: the exact size of each budget, and answers that nobody reads (`base/world/src/net/serve_test.rs`,
//! `kvsvr/tests/services/budgets.rs`).

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use etcd_client::{Client, WatchOptions};
use futures_util::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use kvsvr::limits::{LEASES_MAX, LEASES_UNPACED};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tests::{DevCluster, NODES, Ran, eventually, hongbao, path, program, run, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;

use crate::drain::write;

const CLOSED_WITHIN: Duration = Duration::from_secs(10);
/// Connections that one address holds at each port: more than five times its share.
const HELD: usize = 2_000;
const RECOVERED_WITHIN: Duration = Duration::from_secs(2);
/// Mebibytes that the etcd port keeps for one address.
const SHARE_MIB: usize = 256;
/// Files that a node with the least limit has left for its callers.
const CALLERS_FILES_MAX: usize = 1_408;
/// Pause between two bad tokens on a connection: ten connections send a thousand a second.
const SEND_EVERY: Duration = Duration::from_millis(10);
/// Times that others' wait is measured before a flood is blamed: noise passes, and what a flood does stays.
const ROUNDS_MAX: usize = 10;
const STRANGER: &str = "127.0.0.2:0";
const OTHERS: &str = "127.0.0.3:0";

/// Sends and reads until the node closes the connection; answers what came.
fn until_closed(address: &str, what: &str, sent: &[u8]) -> String {
    let mut stream = std::net::TcpStream::connect(address).expect("the node listens");
    stream.set_read_timeout(Some(CLOSED_WITHIN)).expect("a timeout");
    stream.write_all(sent).expect("sent");
    let mut read = Vec::new();
    match stream.read_to_end(&mut read) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("{address} is still held by {what}"),
        // A connection of which not everything was read is reset.
        _ => String::from_utf8_lossy(&read).into_owned(),
    }
}

/// What others than its owner may use, of a directory and all that is in it. Files may go meanwhile.
fn open_to_others(dir: &Path) -> String {
    run(Command::new("find").arg(dir).args(["-not", "-type", "l", "-perm", "/077"])).out
}

#[test]
fn what_a_stranger_holds_is_taken_back_and_what_he_may_not_see_is_closed() {
    let mut cluster = DevCluster::plain();
    let patience =
        |request: u64, idle: u64| format!("request_timeout_ms = {request}\nidle_timeout_ms = {idle}");
    cluster.reconfigure(&patience(10_000, 330_000), &patience(1_000, 2_000));
    let held: [(&str, &[u8]); 5] = [
        ("silence", b""),
        ("half of HTTP/2's preface", b"PRI * HTTP/2.0\r\n"),
        ("half a head", b"POST / HTTP/1.1\r\nhost: x\r\n"),
        ("half a body", b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\nhalf"),
        ("an idle connection", b"GET /health HTTP/1.1\r\nhost: x\r\n\r\n"),
    ];
    std::thread::scope(|scope| {
        for address in ["peers", "edge", "link", "admin", "etcd"].map(|port| cluster.field("a1", port)) {
            for (what, sent) in held {
                let address = address.clone();
                scope.spawn(move || until_closed(&address, what, sent));
            }
        }
    });

    // Refused by its head: the body is 256 MiB, and nobody waits for it.
    let file = b"PUT /v1/builds/x/files/0 HTTP/1.1\r\nhost: x\r\ncontent-length: 268435456\r\n\r\n";
    let answer = until_closed(&cluster.field("a1", "admin"), "a large body", file);
    assert!(answer.starts_with("HTTP/1.1 403 "), "{answer}");

    let data = cluster.data_dir("a1");
    assert_eq!(open_to_others(&data), "");
    let secrets = Path::new(cluster.dir()).join("secrets");
    assert_eq!(open_to_others(&secrets), "");
    for opened in [&data, &data.join("member.json"), &secrets.join("admin.token")] {
        fs::set_permissions(opened, Permissions::from_mode(0o755)).expect("opened");
    }
    cluster.kill("a1");
    cluster.up_again();
    assert_eq!(open_to_others(&data) + &open_to_others(&secrets), "");
    let log = fs::read_to_string(data.join("log")).expect("a log");
    assert!(log.contains("others had access"), "{log}");
}

/// Runs the program with a hard limit of open files, and a soft one that no node could live with.
fn limited(files: u32, words: &[&str]) -> Ran {
    let script = format!("ulimit -n {files} && ulimit -Sn 500 && exec \"$0\" \"$@\"");
    run(Command::new("sh").args(["-c", &script]).arg(program()).args(words))
}

#[test]
fn a_node_without_descriptors_an_admin_token_or_certificates_does_not_start() {
    let cluster = DevCluster::up();
    let file = Path::new(cluster.dir()).join("cluster.toml");
    limited(1_000, &["serve", "--cluster", path(&file), "--node", "a1"])
        .says(7, &["may open 1000 files and a node needs 4096"]);

    let text = fs::read_to_string(&file).expect("readable");
    let other = file.with_file_name("other.toml");
    fs::write(&other, text.replace("secrets/admin.token", "empty")).expect("written");
    fs::write(file.with_file_name("empty"), "\n").expect("written");
    hongbao(&["serve", "--cluster", path(&other), "--node", "a1"]).says(5, &["admin token", "--insecure"]);
    fs::write(&other, text.replace("tls_dir", "# tls_dir")).expect("written");
    hongbao(&["serve", "--cluster", path(&other), "--node", "a1"])
        .says(5, &["no certificates", "--insecure"]);
}

async fn connect(own: &str, address: &str) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(own.parse().expect("an address"))?;
    socket.connect(address.parse().expect("an address")).await
}

/// The time that a page takes on a connection of its own; `None` if it is not served.
async fn ask(own: &str, cluster: &DevCluster, page: (&str, &str, &str)) -> Option<Duration> {
    ask_with(own, cluster, page, "").await
}

async fn ask_with(
    own: &str,
    cluster: &DevCluster,
    (port, page, told): (&str, &str, &str),
    headers: &str,
) -> Option<Duration> {
    let since = Instant::now();
    let mut stream = connect(own, &cluster.field("a1", port)).await.ok()?;
    let request = format!("GET {page} HTTP/1.1\r\nhost: x\r\n{headers}connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    answer.contains(told).then(|| since.elapsed())
}

/// Ports, pages and what these say. There is no event, so that the edge has nothing to seal.
const PAGES: [(&str, &str, &str); 3] = [
    ("edge", "/healthz", "starting"),
    ("etcd", "/version", "etcdserver"),
    ("admin", "/v1/health", "serving"),
];

/// The 99th percentile of what others wait for each port.
async fn others_wait(cluster: &DevCluster) -> Duration {
    let mut taken = Vec::new();
    for _ in 0..100 {
        for page in PAGES {
            taken.push(ask(OTHERS, cluster, page).await.expect("others are served"));
        }
    }
    taken.sort_unstable();
    taken[taken.len() * 99 / 100]
}

/// Sends these texts on each of a stranger's connections, one every `SEND_EVERY`. They close when the answer is dropped.
async fn flood(cluster: &DevCluster, ports: &[&str], connections: usize, sent: Vec<String>) -> JoinSet<()> {
    let (mut held, sent) = (JoinSet::new(), Arc::new(sent));
    for port in ports {
        let address = cluster.field("a1", port);
        for _ in 0..connections {
            let mut stream = connect(STRANGER, &address).await.expect("the node listens");
            let sent = Arc::clone(&sent);
            held.spawn(async move {
                for text in sent.iter() {
                    // The node may end it at any time.
                    let _ = stream.write_all(text.as_bytes()).await;
                    sleep(SEND_EVERY).await;
                    let _ = stream.try_read(&mut vec![0; 4_096]);
                }
                std::future::pending().await
            });
        }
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
struct Quiet {
    wait: Duration,
    memory_mib: u64,
    files: usize,
}

impl Quiet {
    async fn of(cluster: &DevCluster) -> Quiet {
        let wait = others_wait(cluster).await;
        let (memory_mib, files) = in_use(cluster);
        Quiet { wait, memory_mib, files }
    }

    /// Insists that others are served as before, and that the node has grown by less than `more_mib`.
    async fn check(&self, cluster: &DevCluster, kind: &str, more_mib: usize) {
        let Quiet { mut wait, memory_mib, files } = Quiet::of(cluster).await;
        let (more, before, mut rounds) = (memory_mib.saturating_sub(self.memory_mib), self.wait, 1);
        while 3 * before <= wait {
            assert!(rounds < ROUNDS_MAX, "{kind}: {wait:?} instead of {before:?}");
            sleep(Duration::from_millis(200)).await;
            (wait, rounds) = (others_wait(cluster).await, rounds + 1);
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
    let mut cluster = DevCluster::plain();
    cluster.run("dev down").expect(0);
    cluster.status = limited(4_096, &["dev", "up", "--dir", cluster.dir(), "-o", "json"]).expect(0).json();
    cluster
}

/// Returns the sum of a node's figures whose line has all these words.
fn figure(cluster: &DevCluster, place: (&str, &str), words: &[&str]) -> u64 {
    let page = cluster.ask(place, "GET /metrics", &[], "").body;
    let lines = page.lines().filter(|line| words.iter().all(|word| line.contains(word)));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_sends_five_times_his_share_of_anything_holds_up_nobody_else() {
    let cluster = tight_cluster();
    // Five times what one address may have, or more, of each kind.
    let head = |line: &str| format!("{line} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer x\r\n");
    let shakes = vec![head("POST /v1/shake") + "content-length: 0\r\n\r\n"; 3_000];
    let guess = |number| head("GET /v1/zones").replace("Bearer x", &format!("Bearer {number}")) + "\r\n";
    let zones = (0..3_000).map(guess).collect();
    // Only the body of who has a session is read at all.
    let session = cluster.run("token issue --user 1").expect(0).out;
    let half_body = head("POST /v1/shake").replace("Bearer x", &format!("Bearer {}", session.trim()))
        + "content-length: 200\r\n\r\nhalf";
    let all = ["edge", "link", "etcd", "admin", "peers"];
    let floods: [(&str, &[&str], usize, Vec<String>); 5] = [
        ("connections", &all, HELD, Vec::new()),
        ("half heads", &all, HELD, vec![head("GET /")]),
        ("half bodies", &["edge"], HELD, vec![half_body]),
        ("bad sessions", &["edge"], 10, shakes),
        ("bad tokens", &["admin"], 10, zones),
    ];
    for (kind, ports, connections, sent) in floods {
        let quiet = Quiet::of(&cluster).await;
        let held = flood(&cluster, ports, connections, sent).await;
        if kind == "bad tokens" {
            // All connections send the same ones: 300 different tokens, and 50 may be wrong.
            sleep(300 * SEND_EVERY).await;
            let guessed = ("admin", "/v1/zones", "too many wrong tokens");
            let mut answers = Vec::new();
            // Once a second another one is looked at.
            for _ in 0..2 {
                answers.push(ask_with(STRANGER, &cluster, guessed, "authorization: Bearer y\r\n").await);
            }
            assert!(answers.iter().any(Option::is_some), "he may go on guessing");
        }
        quiet.check(&cluster, kind, 64).await;
        drop(held);
        let left = Instant::now();
        for page in PAGES {
            while ask(STRANGER, &cluster, page).await.is_none() {
                assert!(left.elapsed() < RECOVERED_WITHIN, "{kind}: {page:?} does not come to him again");
                sleep(Duration::from_millis(20)).await;
            }
        }
    }
    let quiet = Quiet::of(&cluster).await;
    let held = flood_with_half_messages(&cluster).await;
    // A buffer grows by doubling.
    quiet.check(&cluster, "half messages", 2 * SHARE_MIB).await;
    drop(held);
    cluster.etcdctl("a1", "put still here").expect(0);
}

/// Begins puts of two mebibytes and leaves out their ends, five times the share; returns the calls that were not refused.
async fn flood_with_half_messages(cluster: &DevCluster) -> JoinSet<()> {
    let url = format!("http://{}", cluster.field("a1", "etcd"));
    let channel = Channel::from_shared(url.clone()).expect("a URL").connect_lazy();
    let half = Bytes::from([&[0, 0, 0x1f, 0, 0][..], &vec![0; 2_000_000]].concat());
    let mut calls = JoinSet::new();
    for _ in 0..=5 * (SHARE_MIB << 20) / half.len() {
        let (mut channel, (sent, is_sent)) = (channel.clone(), oneshot::channel::<()>());
        let frame = stream::iter([Ok::<_, Infallible>(Frame::data(half.clone()))]);
        let rest = stream::once(async move { drop(sent) }).flat_map(|()| stream::pending());
        let request = http::Request::post(format!("{url}/etcdserverpb.KV/Put"));
        let request = request.header("content-type", "application/grpc");
        let request = request.body(Body::new(StreamBody::new(frame.chain(rest)))).expect("a request");
        calls.spawn(async move {
            std::future::poll_fn(|context| channel.poll_ready(context)).await.expect("a connection");
            drop(channel.call(request).await);
        });
        let _dropped = is_sent.await;
    }
    let refused =
        || (figure(cluster, ("a1", "admin"), &["refusals_total", "etcd", "memory"]) > 0).then_some(());
    tokio::task::block_in_place(|| eventually("his share is full", refused));
    calls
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

/// Returns whether a member says in its metrics that it has a leader.
fn has_leader(cluster: &DevCluster, node: &str) -> bool {
    figure(cluster, (node, "etcd"), &["etcd_server_has_leader"]) == 1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_times_the_share_of_watches_and_leases_holds_up_nobody_and_costs_no_leader() {
    let cluster = tight_cluster();
    let connect = async || Client::connect([cluster.field("a1", "etcd")], None).await.expect("a connection");
    let (quiet, mut client) = (Quiet::of(&cluster).await, connect().await);
    let held = flood_with_watches(&mut client).await;
    quiet.check(&cluster, "watches", SHARE_MIB + 64).await;
    drop((held, client));
    let (left, mut client) = (Instant::now(), connect().await);
    let mut is_taken = async || {
        let mut watch = client.watch(vec![b'k'; 1 << 20], None).await.expect("a stream");
        !watch.message().await.expect("it goes on").expect("an answer").canceled()
    };
    while !is_taken().await {
        assert!(left.elapsed() < RECOVERED_WITHIN, "he gets no watch again");
    }

    let (quiet, share) = (Quiet::of(&cluster).await, LEASES_MAX / 2);
    let mut granted = ask_for_leases(&client, LEASES_UNPACED, 256).join_all().await.concat();
    let granting = tokio::spawn(ask_for_leases(&client, share - granted.len(), 256).join_all());
    sleep(Duration::from_millis(500)).await;
    quiet.check(&cluster, "granted leases", SHARE_MIB).await;
    assert!(!granting.is_finished(), "others were measured after his flood");
    let (since, stop) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let writers: JoinSet<_> = (0..16).map(|_| write(client.clone(), Arc::clone(&stop))).collect();
    while since.elapsed() < Duration::from_secs(60) {
        assert!(NODES.iter().all(|node| has_leader(&cluster, node)), "load is no loss of the leader");
        sleep(Duration::from_millis(500)).await;
    }
    stop.store(true, Ordering::SeqCst);
    writers.join_all().await;
    granted.extend(granting.await.expect("he was answered").concat());
    // Those that are under way when the last one is granted come on top.
    assert!((share..=share + 256).contains(&granted.len()), "{}", granted.len());
    let asking = ask_for_leases(&client, 4 * share, 256);
    sleep(Duration::from_millis(500)).await;
    quiet.check(&cluster, "refused leases", SHARE_MIB).await;
    drop(asking);
    let refusal = client.lease_grant(60, None).await.expect_err("he has his share").to_string();
    assert!(refusal.contains("too many requests"), "{refusal}");
    for lease in &granted[share - 1..] {
        client.lease_revoke(*lease).await.expect("revoked");
    }
    client.lease_grant(60, None).await.expect("there is room at once");
}

#[test]
fn a_member_whose_peers_are_gone_names_no_leader_until_one_is_back() {
    let mut cluster = DevCluster::plain();
    let is_leader =
        |cluster: &DevCluster, node| figure(cluster, (node, "etcd"), &["etcd_server_is_leader"]) == 1;
    let leader = *NODES.iter().find(|node| is_leader(&cluster, node)).expect("one of them leads");
    NODES.iter().filter(|node| **node != leader).for_each(|node| cluster.kill(node));
    let is_lost = || (!has_leader(&cluster, leader) && !is_leader(&cluster, leader)).then_some(());
    within(Duration::from_secs(5), "it says that nobody leads", is_lost);
    let status = cluster.etcdctl(leader, "endpoint status -w json").json();
    assert_eq!(status[0]["Status"]["leader"].as_u64().unwrap_or_default(), 0, "{status}");
    assert_eq!(status[0]["Status"]["errors"][0], "etcdserver: no leader");
    cluster.up_again();
    within(RECOVERED_WITHIN, "it names a leader again", || has_leader(&cluster, leader).then_some(()));
}

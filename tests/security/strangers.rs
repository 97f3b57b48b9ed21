//! Strangers at a node's ports or on its machine cannot hold on to its resources, or read what is private.
//!
//! Not here: how long others wait meanwhile (`floods`), the exact size of each budget, and answers that
//! nobody reads (`base/world/src/net/serve/tests.rs`, `kvsvr/tests/services/budgets.rs`).

use std::fs::{self, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use admin::config::PERSON;
use futures_util::future::join_all;
use tests::{Background, DevCluster, NODES, PATIENCE, Ran, eventually, hongbao, path, program, run};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use world::net::{Net, TcpNet};

/// Sends and reads until the node closes the connection; answers what came.
async fn until_closed(net: &dyn Net, address: &str, what: &str, sent: &[u8]) -> String {
    let mut stream = net.connect(address).await.expect("the node listens");
    stream.write_all(sent).await.expect("sent");
    let mut read = Vec::new();
    // A connection of which not everything was read is reset.
    let closed = timeout(PATIENCE, stream.read_to_end(&mut read)).await;
    assert!(closed.is_ok(), "{address} is still held by {what}");
    String::from_utf8_lossy(&read).into_owned()
}

/// What others than its owner may use, of a directory and all that is in it. Files may go meanwhile.
pub(crate) fn open_to_others(dir: &Path) -> String {
    run(Command::new("find").arg(dir).args(["-not", "-type", "l", "-perm", "/077"])).out
}

#[tokio::test]
async fn what_a_stranger_holds_is_taken_back_and_what_he_may_not_see_is_closed() {
    let mut cluster = DevCluster::up();
    let net = tests::clients::net(&cluster.tls_dir().expect("certificates"), PERSON);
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
    let before: [(&str, &[u8]); 2] =
        [("no handshake", b""), ("half a handshake", b"\x16\x03\x01\x02\x00\x01")];
    let addresses = ["raft", "peers", "edge", "link", "admin", "etcd"].map(|port| cluster.field("a1", port));
    let mut closing = Vec::new();
    for address in &addresses {
        closing.extend(held.map(|(what, sent)| until_closed(&*net, address, what, sent)));
        closing.extend(before.map(|(what, sent)| until_closed(&TcpNet, address, what, sent)));
    }
    join_all(closing).await;

    // Refused by its head: the body is 256 MiB, and nobody waits for it.
    let file =
        b"PUT /v1/builds/x/files/0 HTTP/1.1\r\nauthorization: Bearer x\r\ncontent-length: 268435456\r\n\r\n";
    let answer = until_closed(&*net, &cluster.field("a1", "admin"), "a large body", file).await;
    assert!(answer.starts_with("HTTP/1.1 403 "), "{answer}");

    let data = cluster.data_dir("a1");
    assert_eq!(open_to_others(&data), "");
    let secrets = Path::new(cluster.dir()).join("secrets");
    assert_eq!(open_to_others(&secrets), "");
    for opened in
        [&data, &data.join("member.json"), &secrets.join("admin.token"), &secrets.join("session.key")]
    {
        fs::set_permissions(opened, Permissions::from_mode(0o755)).expect("opened");
    }
    cluster.kill("a1");
    cluster.up_again();
    assert_eq!(open_to_others(&data) + &open_to_others(&secrets), "");
    let log = fs::read_to_string(data.join("log")).expect("a log");
    assert!(log.contains("others had access"), "{log}");
}

/// Runs the program with a hard limit of open files, a soft one that no node could live with, and no umask.
pub(crate) fn limited(files: u32, words: &[&str]) -> Ran {
    let script = format!("umask 000 && ulimit -n {files} && ulimit -Sn 500 && exec \"$0\" \"$@\"");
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
    fs::write(&other, text.replace("admin_token_file", "# admin_token_file")).expect("written");
    hongbao(&["serve", "--cluster", path(&other), "--node", "a1"]).says(5, &["admin token", "--insecure"]);
    cluster.kill("a1");
    let words = ["serve", "--cluster", path(&other), "--node", "a1", "--insecure"];
    let _insecure = Background::start(Command::new(program()).args(words));
    eventually("with --insecure it starts", || TcpStream::connect(cluster.field("a1", "admin")).ok());
    fs::write(&other, text.replace("tls_dir", "# tls_dir")).expect("written");
    hongbao(&["serve", "--cluster", path(&other), "--node", "a1"])
        .says(5, &["no certificates", "--insecure"]);
}

/// Returns the sum of a node's figures whose line has all these words.
pub(crate) fn figure(cluster: &DevCluster, place: (&str, &str), words: &[&str]) -> u64 {
    let page = cluster.ask(place, "GET /metrics", &[], "").body;
    let lines = page.lines().filter(|line| words.iter().all(|word| line.contains(word)));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

/// Returns whether a member says in its metrics that it has a leader.
pub(crate) fn has_leader(cluster: &DevCluster, node: &str) -> bool {
    figure(cluster, (node, "etcd"), &["etcd_server_has_leader"]) == 1
}

#[test]
fn a_member_whose_peers_are_gone_names_no_leader_until_one_is_back() {
    let cluster = DevCluster::up();
    let is_leader =
        |cluster: &DevCluster, node| figure(cluster, (node, "etcd"), &["etcd_server_is_leader"]) == 1;
    let leader = *NODES.iter().find(|node| is_leader(&cluster, node)).expect("one of them leads");
    NODES.iter().filter(|node| **node != leader).for_each(|node| cluster.kill(node));
    let is_lost = || (!has_leader(&cluster, leader) && !is_leader(&cluster, leader)).then_some(());
    eventually("it says that nobody leads", is_lost);
    let status = cluster.etcdctl(leader, "endpoint status -w json").json();
    assert_eq!(status[0]["Status"]["leader"].as_u64().unwrap_or_default(), 0, "{status}");
    assert_eq!(status[0]["Status"]["errors"][0], "etcdserver: no leader");
    let back = NODES.iter().find(|node| **node != leader).expect("another one");
    let _back = Background::start(&mut cluster.serve(back));
    eventually("it listens", || TcpStream::connect(cluster.field(back, "peers")).ok());
    eventually("it names a leader again", || has_leader(&cluster, leader).then_some(()));
}

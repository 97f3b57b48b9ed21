//! TLS between real processes: who may connect, a change of CA under load, and third-party programs with our
//! certificates.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use admin::config::PERSON;
use admin::security::pki::{Authority, PersonRole, Subject};
use hyper::Method;
use kvsvr::api::Kv;
use kvsvr::client::{Client, ClientConfig};
use kvsvr::wire::etcdserverpb::PutRequest;
use kvsvr::wire::etcdserverpb::kv_client::KvClient;
use serde_json::{Value, json};
use shell::login::Login;
use tests::clients::net;
use tests::{
    Background, DevCluster, Endpoint, NODES, eventually, free_base_port, hongbao, path, program, run, within,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use world::NodeId;
use world::disk::RealDisk;
use world::net::{HttpClient, Net, TcpNet, Tls, TlsNet};

use super::strangers::figure;

/// Time after which everybody has read changed files.
const READ_AGAIN: Duration = Duration::from_millis(1_500);
const SERVES_WITHIN: Duration = Duration::from_secs(30);

/// Returns true if a port answers a request, and false if it closes the connection.
async fn is_let_in(net: &Arc<dyn Net>, address: &str) -> bool {
    let Ok(mut connection) = net.connect(address).await else { return false };
    let answer = async {
        connection.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await?;
        connection.flush().await?;
        connection.read_u8().await
    };
    timeout(tests::PATIENCE, answer).await.expect("an answer or the end").is_ok()
}

struct TlsCluster {
    cluster: DevCluster,
    runtime: Runtime,
}

impl TlsCluster {
    fn up() -> TlsCluster {
        TlsCluster { cluster: DevCluster::up(), runtime: Runtime::new().expect("a runtime") }
    }

    fn file(&self, name: &str) -> PathBuf {
        Path::new(self.cluster.dir()).join(name)
    }

    /// Tries the ports for members of a node; they agree.
    fn lets_in(&self, net: &Arc<dyn Net>) -> bool {
        let ports = ["raft", "peers", "admin", "etcd"].map(|port| self.cluster.field("a1", port));
        let found = ports.map(|address| self.runtime.block_on(is_let_in(net, &address)));
        assert!(found.iter().all(|one| *one == found[0]), "raft, peers, admin, etcd: {found:?}");
        found[0]
    }

    /// Has an authority issue a certificate to a caller who believes in ours.
    fn somebody(&self, authority: &Authority, days: u32) -> Arc<dyn Net> {
        let folder = tempfile::tempdir().expect("tempdir");
        let subject = Subject::Person { name: "eve".to_owned(), role: PersonRole::Operator };
        let issued = authority.issue(&subject, &[], days).expect("issued");
        let believed = fs::read_to_string(self.file("tls/ca.crt")).expect("readable");
        issued.install(folder.path(), PERSON, &believed).expect("written");
        net(folder.path(), PERSON)
    }
}

#[test]
fn ports_for_members_let_in_holders_of_a_good_certificate_and_nobody_else() {
    let site = TlsCluster::up();
    let ours = Authority::open(&site.file("ca")).expect("the cluster's authority");
    assert!(site.lets_in(&net(&site.file("tls"), PERSON)));
    assert!(site.lets_in(&site.somebody(&ours, 1)));
    // It is good to the end of the second in which it was issued.
    let expired = site.somebody(&ours, 0);
    std::thread::sleep(READ_AGAIN);
    assert!(!site.lets_in(&expired), "an expired certificate");
    let elsewhere = tempfile::tempdir().expect("tempdir");
    let theirs = Authority::create(elsewhere.path(), "dev").expect("an authority");
    assert!(!site.lets_in(&site.somebody(&theirs, 1)), "a certificate of another cluster");

    let believed = path(&site.file("tls/ca.crt")).to_owned();
    let curl = |port: &str, scheme: &str, more: &str| {
        let url = format!("{scheme}://{}{more}", site.cluster.field("a1", port));
        run(Command::new("curl").args(["--silent", "--max-time", "3", "--cacert", &believed, &url])).code == 0
    };
    assert!(curl("edge", "https", "/"), "users need no certificate");
    let edge = Endpoint { address: site.cluster.field("a1", "edge"), tls: site.cluster.tls_dir() };
    run(edge.curl("/healthz").args(["--tls-max", "1.2", "--http2"])).says(0, &["HTTP/1.1 "]);
    assert!(!curl("admin", "https", "/v1/health"), "without a certificate");
    assert!(!curl("admin", "http", "/v1/health"), "without TLS");
    assert!(!curl("edge", "http", "/"), "without TLS");

    // The first byte of a handshake. A head would have 10 s, an idle connection minutes.
    let mut begun = TcpStream::connect(site.cluster.field("a1", "edge")).expect("the node listens");
    begun.set_read_timeout(Some(Duration::from_secs(8))).expect("a timeout");
    begun.write_all(&[22]).expect("sent");
    assert_eq!(begun.read(&mut [0]).expect("a handshake has 5 s"), 0);
}

#[test]
fn a_balancer_that_connects_and_hangs_up_counts_as_no_failed_handshake() {
    let cluster = DevCluster::up();
    let refused = || figure(&cluster, ("a1", "admin"), &["refusals_total", "edge", "handshake"]);
    for sent in ["", "", "GET / HTTP/1.1\r\n\r\n"] {
        let mut caller = TcpStream::connect(cluster.field("a1", "edge")).expect("the node listens");
        caller.write_all(sent.as_bytes()).expect("sent");
        // The node may have hung up first.
        let _ = caller.shutdown(Shutdown::Write);
        let _ = caller.read_to_end(&mut Vec::new());
    }
    assert_eq!(eventually("the plain request is refused", || Some(refused()).filter(|count| *count > 0)), 1);
}

#[test]
fn a_revoked_certificate_is_worth_nothing_and_one_in_use_is_not_revoked_by_mistake() {
    let site = TlsCluster::up();
    site.cluster.run("tls issue eve b1 --role operator").expect(0);
    assert!(!site.file("people/eve/b1.key").exists(), "she has no other's key");
    let eve = net(&site.file("people/eve"), PERSON);
    assert!(site.lets_in(&eve));
    let issued_to = |name: &str| {
        let files = fs::read_dir(site.file("ca/issued")).expect("a folder").flatten();
        let file = files.map(|file| file.path()).find(|file| path(file).contains(&format!("/{name}-")));
        path(&file.expect("a certificate")).to_owned()
    };
    let revoke =
        |name: &str| site.cluster.run(&format!("tls revoke {} --reason stolen --yes", issued_to(name)));
    revoke("a1").says(7, &["a1", "--force"]);
    revoke("eve").expect(0);
    let admin = site.cluster.field("a1", "admin");
    let is_out = || !site.runtime.block_on(is_let_in(&eve, &admin));
    eventually("eve is shut out", || is_out().then_some(()));
    assert!(!site.lets_in(&eve));
    let shown = site.cluster.run("tls show").expect(0).out;
    assert!(shown.contains("people/eve"), "{shown}");
    assert!(shown.contains("stolen"), "{shown}");

    // A node that was taken over.
    let thief = net(&site.file("tls"), "c1");
    assert!(site.lets_in(&thief));
    site.cluster.run(&format!("tls revoke {} --reason stolen --yes --force", issued_to("c1"))).expect(0);
    for admin in ["a1", "b1"].map(|node| site.cluster.field(node, "admin")) {
        eventually("c1 is shut out", || (!site.runtime.block_on(is_let_in(&thief, &admin))).then_some(()));
    }
    assert!(!site.lets_in(&thief));
    eventually("two zones serve", || {
        (site.cluster.run("queue redrive --reason test").code == 0).then_some(())
    });
}

/// Node that users, operators and etcd's clients are sent to, by its place; `None` stops them. Locked while they are there.
type TargetNode = Arc<tokio::sync::Mutex<Option<usize>>>;

/// Has a user shake and open, asks the admin port, and writes by etcd's API. Returns true if a packet was opened.
async fn visit(net: &Arc<dyn Net>, [edge, admin, etcd]: &[String; 3], token: String) -> Result<bool, String> {
    let ask = async |address: &str, method, path, body: Value| {
        let mut client = HttpClient::new(Arc::clone(net), address);
        client.set_bearer(Some(token.clone()));
        let answer = client.send(method, path, body.to_string().into(), SERVES_WITHIN).await;
        let answer = answer.map_err(|error| format!("{path}: {error}"))?;
        let body = serde_json::from_slice::<Value>(&answer.body).ok().filter(|_| answer.status.is_success());
        body.ok_or_else(|| format!("{path}: {:?}", answer.body))
    };
    ask(admin, Method::GET, "/v1/status", json!({})).await?;
    let put = PutRequest { key: "load".into(), ..PutRequest::default() };
    let mut kv = KvClient::new(world::net::channel(net, etcd).expect("an address"));
    kv.put(put).await.map_err(|status| format!("etcd: {status}"))?;
    let shaken = ask(edge, Method::POST, "/v1/shake", json!({})).await?;
    let Some(ticket) = shaken.get("ticket") else { return Ok(false) };
    ask(edge, Method::POST, "/v1/open", json!({ "ticket": ticket })).await.map(|_| true)
}

/// Starts to write, to visit the target node, and to connect to these addresses.
/// Returns the target, and the check that nothing failed.
fn load(
    runtime: &Runtime,
    cluster: &DevCluster,
    net: Arc<dyn Net>,
    addresses: Vec<String>,
) -> (TargetNode, impl FnOnce(&Runtime) + use<>) {
    let kv = Client::new(Arc::clone(&net), ClientConfig::new(endpoints(cluster), 2));
    let ports = NODES.map(|node| ["edge", "admin", "etcd"].map(|port| cluster.field(node, port)));
    let login = Login::of_dev(Path::new(cluster.dir())).expect("a key");
    let target = TargetNode::new(Some(1).into());
    let seen = Arc::clone(&target);
    let shut = Arc::clone(&target);
    let loaded = runtime.spawn(async move {
        let mut rounds = 0_u64;
        let mut opened = 0;
        let mut failures = Vec::new();
        loop {
            let target = seen.lock().await;
            let Some(at) = *target else { return (opened, failures) };
            rounds += 1;
            let visited = visit(&net, &ports[at], login.token(rounds, 1)).await;
            drop(target);
            opened += u32::from(visited == Ok(true));
            failures.extend(visited.err());
            failures.extend(
                kv.put(b"test/load", &rounds.to_be_bytes()).await.err().map(|error| error.to_string()),
            );
            for address in &addresses {
                failures.extend(net.connect(address).await.err().map(|error| format!("{address}: {error}")));
            }
        }
    });
    let check = move |runtime: &Runtime| {
        *shut.blocking_lock() = None;
        let (opened, failures) = runtime.block_on(loaded).expect("it ends");
        assert!(failures.is_empty(), "{opened} packets were opened: {failures:?}");
        assert!(10 < opened, "{opened} packets were opened: {failures:?}");
    };
    (target, check)
}

fn endpoints(cluster: &DevCluster) -> Vec<(NodeId, String)> {
    NODES.map(|node| (node.parse().expect("a node"), cluster.field(node, "peers"))).into()
}

#[test]
#[ignore = "long: under load"]
fn an_authority_takes_over_from_another_without_a_failed_request() {
    let site = TlsCluster::up();
    let old = tempfile::tempdir().expect("tempdir");
    for name in ["ca.crt", "person.crt", "person.key"] {
        fs::copy(site.file("tls").join(name), old.path().join(name)).expect("copied");
    }
    let ports = ["raft", "peers", "admin", "etcd", "edge"];
    let addresses = NODES.iter().flat_map(|node| ports.map(|port| site.cluster.field(node, port))).collect();
    site.cluster.begin(&site.cluster.build("gala", &[]), 60);
    // People write no records.
    let (_, check) = load(&site.runtime, &site.cluster, net(&site.file("tls"), "a1"), addresses);
    for line in ["tls rotate", "tls issue", "tls rotate --finish"] {
        site.cluster.run(line).expect(0);
        std::thread::sleep(READ_AGAIN);
    }
    check(&site.runtime);
    assert!(!site.lets_in(&net(old.path(), PERSON)), "the old authority's certificates are worth nothing");
    site.cluster.run("status").expect(0);
}

/// As `docs/operating/certificates.md` has it.
#[test]
#[ignore = "long: six restarts under load"]
fn a_cluster_goes_over_from_plain_connections_to_tls_without_a_failed_request() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let port = free_base_port().to_string();
    let mut cluster = DevCluster::up_in(dir, &["--base-port", &port, "--insecure"]);
    cluster.kill("a1");
    cluster.up_again();
    let log = fs::read_to_string(cluster.data_dir("a1").join("log")).expect("a log");
    assert_eq!(log.matches("started with --insecure").count(), 2, "it says so at every start: {log}");
    cluster.run("status").says(0, &["--insecure"]);
    cluster.begin(&cluster.build("gala", &[]), 180);
    let runtime = Runtime::new().expect("a runtime");
    let [described, plain] = ["cluster.toml", "plain.toml"].map(|name| format!("{}/{name}", cluster.dir()));
    fs::copy(&described, &plain).expect("copied");
    cluster.run("tls init").expect(0);
    let text = fs::read_to_string(&plain).expect("readable");
    fs::write(&described, format!("tls_dir = \"tls\"\n{text}")).expect("written");

    let tls = Tls::load(Arc::new(RealDisk), &Path::new(cluster.dir()).join("tls"), "a1", "dev", true);
    let net = TlsNet::over(Arc::new(TcpNet), Some(tls.expect("sound files")));
    let (target, check) = load(&runtime, &cluster, net, Vec::new());
    let mut nodes = Vec::new();
    for (file, takes_plain) in [(&plain, true), (&described, false)] {
        for (at, node) in NODES.iter().enumerate() {
            *target.blocking_lock() = Some((at + 2) % NODES.len());
            hongbao(&["zone", "drain", &node[..1], "--yes", "--cluster", file]).expect(0);
            cluster.end(node, "TERM");
            let started = Background::start(cluster.serve(node).args(takes_plain.then_some("--insecure")));
            cluster.status["nodes"][at]["pid"] = started.0.id().into();
            nodes.push(started);
            within(SERVES_WITHIN, &format!("{node} serves"), || {
                (hongbao(&["status", "--cluster", file]).code == 0).then_some(())
            });
        }
    }
    check(&runtime);
    let status = cluster.run("status").expect(0).out;
    assert!(!status.contains("--insecure"), "{status}");
    hongbao(&["status", "--cluster", &plain]).expect(10);
}

#[test]
fn an_event_runs_on_certificates_that_openssl_has_issued_through_an_intermediate() {
    // The page's certificates name the default roles, which do not include payer.
    let mut cluster = DevCluster::up_without_payouts();
    cluster.run("dev down").expect(0);
    let page = fs::read_to_string(tests::here().join("../docs/operating/certificates.md")).expect("the page");
    let lines = page.split("```sh\n").filter_map(|rest| rest.split("```").next());
    let lines = lines.filter(|lines| lines.contains("openssl")).collect::<String>();
    let lines = lines.replace("gala", "dev").replace("DNS:$n.example.org", "IP:127.0.0.1");
    let folder = cluster.tls_dir().expect("it has certificates");
    fs::remove_dir_all(&folder).and_then(|()| fs::create_dir(&folder)).expect("emptied");
    run(Command::new("sh").args(["-ec", &lines]).current_dir(folder)).expect(0);
    cluster.up_again();
    cluster.etcdctl("b1", "put greeting hello").expect(0);
    cluster.begin(&cluster.build("gala", &[]), 600);
    let token = cluster.user(7);
    cluster.win_and_open("a1", "c1", &token);
}

#[test]
fn etcdctl_and_curl_use_the_certificates_that_dev_env_names_and_users_shake_and_open() {
    let site = TlsCluster::up();
    let dir = site.cluster.dir();
    let admin = site.cluster.field("b1", "admin");
    let script = format!(
        "eval \"$({} dev env --dir {dir})\" && etcdctl put greeting hello && etcdctl get greeting \
         && curl --silent --fail https://{admin}/v1/health \
         && ! curl --silent --tls-max 1.2 https://{admin}/v1/health \
         && ln -s /bin/echo {dir}/grpcurl && PATH={dir} grpcurl list",
        path(&program())
    );
    run(Command::new("sh").args(["-c", &script]))
        .says(0, &["OK\ngreeting\nhello", "\"serving\":true", "-cacert /", " -cert /", " -key /"]);

    site.cluster.begin(&site.cluster.build("safe", &[]), 600);
    let token = site.cluster.user(7);
    site.cluster.win_and_open("a1", "c1", &token);
}

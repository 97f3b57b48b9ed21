//! Compares three KvSvr members with three of etcd 3.5, as probes, alerts and callers without rights see
//! them.
//!
//! Debian's installed etcd is too old for this: it has no `/readyz`, and lets anybody compact. So one test
//! compares our answers with recorded ones. Another downloads the newer etcd and checks the recording.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use etcd_client::WatchOptions;
use tests::clients::etcd_client;
use tests::etcd::Etcd;
use tests::{DevCluster, Endpoint, NODES, eventually, here, run, run_with_input};
use tokio::time::timeout;

/// Answers of etcd 3.5.30.
const EXPECTED: &str = include_str!("comparison/newest.txt");
const PAGES: [&str; 6] = [
    "/livez",
    "/readyz",
    "/readyz?exclude=linearizable_read",
    "/readyz/serializable_read",
    "/readyz/nonsense",
    "/nonsense",
];

fn pages(endpoint: &Endpoint, when: &str) -> Vec<String> {
    let status = |page| endpoint.ask(&format!("GET {page}"), &[], "").status;
    PAGES.map(|page| format!("{when}: {page}: {}", status(page))).to_vec()
}

/// Returns what the metrics say of `has_leader` and `is_leader`.
fn leadership(endpoint: &Endpoint) -> [bool; 2] {
    let page = endpoint.ask("GET /metrics", &[], "").body;
    ["etcd_server_has_leader 1", "etcd_server_is_leader 1"].map(|set| page.lines().any(|line| line == set))
}

/// Asks for the progress of a watch whose revision has not come, and then lets it come.
#[tokio::main(flavor = "current_thread")]
async fn watch_ahead(endpoint: &Endpoint) -> Vec<String> {
    let mut client = etcd_client(endpoint).await;
    let newest = client.put("other", "v", None).await.expect("put").header().expect("a header").revision();
    let options = WatchOptions::new().with_start_revision(newest + 100);
    let mut watch = client.watch("k", Some(options)).await.expect("a watch");
    assert!(watch.message().await.expect("it goes on").expect("an answer").created());
    for _ in 0..64 {
        watch.request_progress().await.expect("sent");
    }
    let is_silent = timeout(Duration::from_secs(1), watch.message()).await.is_err();
    for _ in 0..100 {
        client.put("k", "v", None).await.expect("others are served");
    }
    let first = watch.message().await.expect("it goes on").expect("an answer");
    let ahead = first.events().iter().filter_map(|event| Some(event.kv()?.mod_revision() - newest));
    vec![format!("watch ahead: silent {is_silent}, then events {:?}", ahead.collect::<Vec<_>>())]
}

/// Calls a method with content types and authorities that libraries do not agree on.
fn odd_calls(endpoint: &Endpoint) -> Vec<String> {
    let kinds = ["application/grpc", "application/grpc+proto", "application/grpc-web", "application/grpcweb"];
    let kinds = kinds.map(|kind| [format!("content-type: {kind}"), "host: localhost".to_owned()]);
    let hosts = ["::1", "/run/etcd.sock", "10.0.0.1:2379,10.0.0.2:2379", "http://127.0.0.1:2379"];
    let hosts = hosts.map(|host| [kinds[0][0].clone(), format!("host: {host}")]);
    let call = |[kind, host]: &[String; 2]| {
        let mut curl = endpoint.curl("/etcdserverpb.Lease/LeaseLeases");
        curl.args(["--http2-prior-knowledge", "--data-binary", "@-"]);
        curl.args(["--header", kind, "--header", host, "--header", "te: trailers"]);
        // A server that rejects a call resets its stream, and curl drops the answer if it is still sending then.
        let answer = eventually("curl shows an answer", || {
            Some(run_with_input(&mut curl, "\0\0\0\0\0").out).filter(|answer| !answer.is_empty())
        });
        let status = answer.split(' ').nth(1).expect("a status line");
        let is_served = answer.contains("grpc-status: 0");
        format!("{kind}, {host}: {status}, served {is_served}")
    };
    kinds.iter().chain(&hosts).map(call).collect()
}

fn rights(endpoint: &Endpoint) -> Vec<String> {
    for step in
        ["user add root:r", "role add root", "user grant-role root root", "user add ann:a", "auth enable"]
    {
        endpoint.etcdctl(step).expect(0);
    }
    let mut told = Vec::new();
    for (who, user) in [("a stranger", ""), ("without roles", " --user=ann:a"), ("root", " --user=root:r")] {
        for call in ["member list", "alarm list", "lease list", "endpoint status", "compaction 2", "defrag"] {
            let is_served = endpoint.etcdctl(&format!("{call}{user}")).code == 0;
            told.push(format!("{who}: {call}: {}", if is_served { "served" } else { "refused" }));
        }
    }
    endpoint.etcdctl("auth disable --user=root:r").expect(0);
    told
}

/// Plays everything at the leader, whose followers are killed at the end.
fn observe(endpoints: &[Endpoint], mut kill: impl FnMut(usize)) -> String {
    let leader = eventually("one leads", || endpoints.iter().position(|at| leadership(at) == [true; 2]));
    let at = &endpoints[leader];
    let mut told = [pages(at, "with a quorum"), watch_ahead(at), odd_calls(at), rights(at)].concat();
    for page in ["/livez?verbose", "/readyz?verbose"] {
        let body = at.ask(&format!("GET {page}"), &[], "").body;
        // etcd's come in any order.
        told.push(format!("{page}: {:?}", body.lines().collect::<BTreeSet<_>>()));
    }
    (0..endpoints.len()).filter(|member| *member != leader).for_each(&mut kill);
    eventually("it says that nobody leads", || (leadership(at) == [false; 2]).then_some(()));
    let status = &at.etcdctl("endpoint status -w json").json()[0]["Status"];
    told.push(format!(
        "alone: leader {}, errors {}",
        status["leader"].as_u64().unwrap_or(0),
        status["errors"]
    ));
    told.extend(pages(at, "alone"));
    told.join("\n") + "\n"
}

#[test]
#[ignore = "long: downloads etcd 3.5"]
fn etcd_gives_the_recorded_answers() {
    let newest = run(Command::new(here().join("../deploy/setup/peer.sh")).arg("etcd")).expect(0);
    let mut members = Etcd::cluster(newest.out.trim(), 3, &[]);
    let endpoints: Vec<Endpoint> = members.iter().map(|member| member.endpoint.clone()).collect();
    let told = observe(&endpoints, |member| members[member].kill());
    assert!(told == EXPECTED, "etcd has answered:\n{told}");
}

#[test]
fn pages_watches_rights_and_a_lost_quorum_look_as_at_etcd() {
    let cluster = DevCluster::up();
    let told = observe(&cluster.endpoints(), |member| cluster.kill(NODES[member]));
    assert!(told == EXPECTED, "we have answered:\n{told}");
}

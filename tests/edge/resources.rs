//! What apps download before an event: published with a zone dead, rolled out, downloaded in parts, and
//! repaired. Real processes.

use std::sync::Arc;

use access_client::{CallError, Client, Session};
use serde_json::Value;
use tests::{DevCluster, bearer, eventually, path};
use world::clock::SystemClock;
use world::net::{AppNet, TcpNet};

/// Asks a node's edge as user 7; returns status and body.
fn ask(cluster: &DevCluster, node: &str, token: &str, path: &str, more: &[&str]) -> (u16, String) {
    let bearer = bearer(token);
    let headers = [&[&*bearer][..], more].concat();
    let answer = cluster.ask((node, "edge"), &format!("GET {path}"), &headers, "");
    (answer.status, answer.body)
}

#[test]
fn resources_reach_users_although_a_zone_is_dead_and_it_catches_up_later() {
    const MANIFEST: &str = "/v1/resources/manifest";
    let mut cluster = DevCluster::up();
    let dir = tempfile::tempdir().expect("tempdir");
    let card = dir.path().join("card.txt");
    std::fs::write(&card, "a red envelope").expect("written");
    let publish = format!("resource publish {} --version 7", path(dir.path()));
    let token = cluster.user(7);

    let as_login_service = format!("{publish} --key {}/secrets/session.key", cluster.dir());
    cluster.run(&as_login_service).says(8, &["not signed by this cluster's key for resources"]);
    cluster.kill("b1");
    let published = eventually("two zones take it", || {
        let ran = cluster.run(&publish);
        (ran.code == 0).then_some(ran)
    });
    assert!(published.err.contains("b1 may lack files"), "{}", published.err);
    assert_eq!(ask(&cluster, "a1", &token, MANIFEST, &[]).0, 404, "it is not rolled out");
    cluster.run("resource rollout 7 --percent 100 --spread 0").expect(0);
    let manifests = ["a1", "c1"].map(|node| {
        eventually("the node gives it to users", || {
            let (status, body) = ask(&cluster, node, &token, MANIFEST, &[]);
            (status == 200).then_some(body)
        })
    });
    assert_eq!(manifests[0], manifests[1]);
    let manifest: Value = serde_json::from_str(&manifests[0]).expect("JSON");
    let file = format!("/v1/resources/{}", manifest["files"][0]["digest"].as_str().expect("a digest"));
    let part = ask(&cluster, "c1", &token, &file, &["range: bytes=2-4"]);
    assert_eq!(part, (206, "red".to_owned()));

    cluster.run("resource verify").says(8, &["b1", "repeat this command"]);
    cluster.up_again();
    cluster.run("resource verify").says(8, &["b1 lacks files of version 7"]);
    assert!(cluster.run("doctor -o json").out.contains("b1 lacks files of version 7"));
    assert!(cluster.run("resource rollout 7 --percent 100").err.contains("b1 lacks files of version 7"));
    let cut_short =
        format!("{}/a1/resources/objects/{}", cluster.dir(), file.rsplit('/').next().expect("a digest"));
    std::fs::write(cut_short, "a red").expect("written");
    assert_eq!(cluster.run(&publish).expect(0).err, "");
    cluster.run("resource verify").says(0, &["a1 b1 c1"]);
    assert_eq!(ask(&cluster, "b1", &token, &file, &[]), (200, "a red envelope".to_owned()));

    std::fs::write(&card, "another picture").expect("written");
    cluster.run(&publish).says(4, &["version 7 already exists with other content"]);
    cluster.run("resource rollout 8 --percent 5").says(3, &["version 8 is not published"]);
}

#[test]
fn mistakes_with_versions_are_named_and_can_be_undone() {
    let cluster = DevCluster::up();
    let dir = tempfile::tempdir().expect("tempdir");
    let card = dir.path().join("card.txt");
    std::fs::write(&card, "a red envelope").expect("written");
    let as_version =
        |version: u32| cluster.run(&format!("resource publish {} --version {version}", path(dir.path())));
    as_version(7).expect(0);
    assert_eq!(cluster.run("resource rollout 7 --percent 100 --node-mbit 8").expect(0).err, "");
    cluster.run("resource status").says(0, &["at most 8 Mbit/s"]);
    assert!(cluster.run("audit tail -o json").out.contains("1000000 bytes/s per node"));
    assert!(!as_version(6).expect(4).err.contains("withdraw"), "that would be refused");

    as_version(80).expect(0);
    cluster.run("resource rollout 80 --percent 0 --spread 2h").expect(0);
    as_version(8).says(4, &["resource withdraw 80"]);
    cluster.run("resource withdraw 7").says(7, &["was rolled out"]);
    cluster.run("resource withdraw 80").expect(0);
    cluster.run("resource withdraw 80").says(3, &["is withdrawn"]);

    std::fs::rename(&card, dir.path().join("cart.txt")).expect("renamed");
    assert!(as_version(8).expect(0).err.contains("no files of card"));
    cluster.run("resource rollout 8 --percent 70").expect(0);
    cluster
        .run("resource rollout 7 --percent 100")
        .says(0, &["30 % of the users get version 7; later versions"]);
    assert!(cluster.run("resource rollout 7 --percent 0").err.contains("30 % of the users get no version"));
    let displaces =
        [9, 10, 11, 11].map(|version| as_version(version).expect(0).err.contains("version 7 has left"));
    assert_eq!(displaces, [false, false, true, false]);
}

#[test]
fn an_app_needs_no_certificate_and_believes_only_its_authority() {
    let [cluster, other] = [DevCluster::up(), DevCluster::up()];
    let shake = |believed: &DevCluster| {
        let authority = std::fs::read(format!("{}/tls/ca.crt", believed.dir())).expect("readable");
        let net = AppNet::over(Arc::new(TcpNet), &authority).expect("an authority");
        let mut client = Client::new(net, Arc::new(SystemClock::new()), &[cluster.field("a1", "edge")]);
        let runtime = world::blocking::runtime().expect("a runtime");
        runtime.block_on(client.shake(&mut Session::new(cluster.user(7))))
    };
    assert_eq!(eventually("the node answers", || shake(&cluster).ok()).outcome(), "closed");
    assert!(matches!(shake(&other), Err(CallError::Busy { .. })));
}

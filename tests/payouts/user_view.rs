//! Users see where their money is and withdraw it, and support sees the same with a viewer's certificate.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tests::event::Opened;
use tests::payouts::{OPENID, Phone, begin, close_and_release, cluster_paying_through, succeed};
use tests::providers::wechat_server::WechatServer;
use tests::{DevCluster, NODES, Ran, eventually, free_base_port, hongbao, path};

/// Returns a way to run commands with a viewer's certificate and no secret.
fn viewer(cluster: &DevCluster) -> impl Fn(&str) -> Ran + use<> {
    cluster.run("tls issue sue --role viewer").expect(0);
    let machine = tempfile::tempdir().expect("a temporary directory");
    let cluster_dir = Path::new(cluster.dir());
    fs::copy(cluster_dir.join("cluster.toml"), machine.path().join("cluster.toml")).expect("copied");
    fs::rename(cluster_dir.join("people/sue"), machine.path().join("tls")).expect("moved");
    move |line| {
        let file = machine.path().join("cluster.toml");
        hongbao(&line.split(' ').chain(["--cluster", path(&file)]).collect::<Vec<_>>())
    }
}

#[test]
fn a_cluster_without_payouts_says_so_and_lists_packets_without_progress() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = DevCluster::up_in(dir, &["--base-port", &free_base_port().to_string(), "--no-payouts"]);
    begin(&cluster, "gala");
    let phone = Phone::of(&cluster, "7");
    let packet = cluster.win_and_open("a1", "a1", &phone.token).packet;

    for request in ["GET /v1/payout", "POST /v1/payout"] {
        let payout = phone.until(&cluster, request, "/enabled", false);
        assert_eq!(payout, json!({ "enabled": false, "needs_withdrawal": false, "purses": [] }));
    }
    let list = phone.until(&cluster, "GET /v1/packets", "/packets/0/packet_id", packet);
    assert_eq!(list["packets"][0].get("progress"), None);
    assert_eq!(cluster.json("user show 7")["payout"], Value::Null);
}

#[test]
fn user_and_support_follow_a_packet_into_the_wallet() {
    let cluster = DevCluster::up();
    let support = viewer(&cluster);
    let build = begin(&cluster, "gala");
    let phone = Phone::of(&cluster, OPENID);
    let Opened { packet, fen, .. } = cluster.win_and_open("a1", "a1", &phone.token);
    let user_show = format!("user show {OPENID}");
    support(&user_show).says(0, &["Finance has not begun to pay"]);

    cluster.wallet_faults(&format!("--block {OPENID}"));
    close_and_release(&cluster, &build);
    let blocked = phone.until(&cluster, "GET /v1/payout", "/purses/0/status", "blocked");
    assert_eq!(blocked["purses"][0]["sending_fen"], fen);
    phone.until(&cluster, "GET /v1/packets", "/packets/0/progress", "sending");
    let shown = support(&format!("{user_show} -o json")).expect(0).json();
    assert_eq!(shown, cluster.json(&user_show), "an operator reads the same directly");
    let order = shown["payout"]["orders"][0]["id"].as_str().expect("an order");
    let note = shown["payout"]["note"]["text"].as_str().expect("the wallet's reason");
    support(&user_show).says(0, &["sending", order, "cannot pay this user", note]);
    assert!(!blocked.to_string().contains(note), "{blocked}");

    cluster.wallet_faults("");
    phone.until(&cluster, "POST /v1/payout", "/enabled", true);
    phone.until(&cluster, "GET /v1/payout", "/purses/0/paid_fen", fen);
    assert_eq!(cluster.balance(OPENID), fen);
    let list = phone.until(&cluster, "GET /v1/packets", "/packets/0/progress", "paid");
    assert_eq!(list["packets"][0]["state"], "credited");
    assert_eq!(list["packets"][0]["paid_fen"], fen);
    support(&format!("packet trace {packet}")).says(0, &["It is paid."]);
}

#[test]
fn money_is_withdrawn_after_the_refund_a_restart_and_the_start_of_the_next_event() {
    let wechat = WechatServer::start();
    let mut cluster = cluster_paying_through(&wechat);
    let build = begin(&cluster, "gala");
    let phone = Phone::of(&cluster, OPENID);
    let fen = cluster.win_and_open("a1", "a1", &phone.token).fen;
    close_and_release(&cluster, &build);
    succeed(&cluster, "refund run --yes --build BUILD", &build);
    NODES.into_iter().for_each(|node| cluster.kill(node));
    cluster.up_again();

    let is_healthy = || (cluster.ask(("b1", "edge"), "GET /healthz", &[], "").json().0 == 200).then_some(());
    eventually("a load balancer would send users to the node", is_healthy);
    phone.until(&cluster, "GET /v1/packets", "/packets/0/paid_fen", 0);
    phone.until(&cluster, "GET /v1/payout", "/purses/0/owed_fen", fen);
    begin(&cluster, "finale");
    phone.until(&cluster, "GET /v1/packets", "/packets", json!([]));
    phone.until(&cluster, "GET /v1/payout", "/purses/0/status", "needs_withdrawal");
    assert!(wechat.requests().is_empty(), "nothing is sent before the user asks");

    phone.until(&cluster, "POST /v1/payout", "/refresh_after_ms", 1_000);
    phone.until(&cluster, "GET /v1/payout", "/purses/0/status", "needs_confirmation");
    // The app claims a success that WeChat Pay knows nothing of.
    let (_, claimed) = cluster.post(("c1", "edge"), "/v1/payout", &phone.token, r#"{"result":"ok"}"#);
    let purse = &claimed["purses"][0];
    assert_eq!(purse["event"], "gala");
    assert_eq!(purse["sending_fen"], fen);
    assert_eq!(purse["paid_fen"], 0);

    wechat.confirm(purse["confirmation"]["package"].as_str().expect("a package"));
    phone.until(&cluster, "POST /v1/payout", "/purses/0/paid_fen", fen);
    assert_eq!(wechat.received(OPENID), fen);
}

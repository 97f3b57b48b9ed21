//! A packet reaches a user's WeChat balance, through real processes.

use serde_json::Value;
use tests::payouts::cluster_paying_through;
use tests::providers::wechat_server::{APP, MERCHANT, WechatServer};
use tests::{bearer, eventually};

use super::client::OPENID;

const EDGE: (&str, &str) = ("b1", "edge");
const SLOT_SECONDS: u64 = 600;

#[test]
fn wechat_pay_gets_an_order_only_after_a_withdrawal_and_pays_it_after_the_confirmation() {
    let wechat = WechatServer::start();
    let cluster = cluster_paying_through(&wechat);
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, SLOT_SECONDS);
    let token = cluster.run(&format!("token issue --user {OPENID}")).expect(0).out.trim().to_owned();
    cluster.win_and_open("a1", "a1", &token);
    let purse_with = |field: &str, is_wanted: &dyn Fn(&Value) -> bool| {
        let (_, answer) = cluster.ask(EDGE, "GET /v1/payout", &[&bearer(&token)], "").json();
        Some(answer["purses"][0].clone()).filter(|purse| is_wanted(&purse[field]))
    };
    let released = eventually("the packet is released", || {
        cluster.types("reconcile run --release --build BUILD", &build);
        purse_with("status", &|status| status == "needs_withdrawal")
    });
    let fen = released["owed_fen"].as_u64().expect("an amount");

    cluster.run("payout check").says(0, &["nothing was paid"]);
    let targets: Vec<String> = wechat.requests().into_iter().map(|request| request.target).collect();
    assert_eq!(targets, ["/v3/security/echo"]);

    assert_eq!(cluster.post(EDGE, "/v1/payout", &token, "{}").0, 200);
    let asking = eventually("the app can ask the user", || purse_with("confirmation", &Value::is_object));
    let confirmation = &asking["confirmation"];
    assert_eq!(confirmation["mchId"], MERCHANT);
    assert_eq!(confirmation["appId"], APP);
    assert_eq!(asking["sending_fen"], fen);
    assert_eq!(wechat.received(OPENID), 0);

    wechat.confirm(confirmation["package"].as_str().expect("a package"));
    assert_eq!(cluster.post(EDGE, "/v1/payout", &token, "{}").0, 200);
    let settled = eventually("the purse is paid", || purse_with("status", &|status| status == "settled"));
    assert_eq!(settled["paid_fen"], fen);
    assert_eq!(wechat.received(OPENID), fen);
}

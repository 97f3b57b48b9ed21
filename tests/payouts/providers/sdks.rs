//! Alipay's own SDK and an SDK for WeChat Pay judge our signatures, and sign answers for us.
//!
//! These signatures are deterministic. So with our nonce and time, an SDK must produce our very header.

use serde_json::{Value, json};
use tests::providers::alipay_server::{APP, AlipayServer};
use tests::providers::server::{Delivery, Request, pairs};
use tests::providers::wechat_server::{MERCHANT, MERCHANT_SERIAL, WechatServer};
use tests::{here, npm, run};

use super::client::{Client, OPENID, USER_ID, kind, paid, transfer};

/// Runs a task of `judge.js`.
fn judge(task: &str, input: &Value) -> Value {
    let mut node = npm::node(&here().join("payouts/providers/judge.js"));
    run(node.arg(task).arg(input.to_string())).expect(0).json()
}

fn signed_by(task: &str, key: &str, body: &Value) -> Delivery {
    let headers = judge(task, &json!({ "key": key, "body": body.to_string() }));
    Delivery::SignedBy(serde_json::from_value(headers).expect("headers"))
}

/// Has Alipay's SDK repeat a request at the local server. Returns the answer that it has verified.
fn repeat_by_alipay_sdk(server: &AlipayServer, request: &Request) -> Value {
    let fields = pairs(request.header("authorization"), ',');
    let input = server.with(|api| {
        json!({
            "url": server.url(), "app": APP, "key": api.app.file("key"), "cert": api.app.file("crt"),
            "alipayCert": api.alipay.file("crt"), "roots": api.roots_file(),
            "method": request.method, "target": request.target, "body": request.body,
            "nonce": fields["nonce"], "timestamp": fields["timestamp"],
        })
    });
    judge("alipayRequest", &input)
}

#[test]
fn alipays_sdk_signs_our_requests_as_we_do() {
    let server = AlipayServer::start();
    let client = Client::open(&server.table());
    let order = transfer(USER_ID, 888);
    client.send(&order);
    client.ask(&order);
    let requests: [Request; 2] = server.requests().try_into().expect("a send and a query");
    for ours in requests {
        assert_eq!(repeat_by_alipay_sdk(&server, &ours)["status"], "SUCCESS");
        let theirs = server.requests().pop().expect("the SDK's request");
        assert_ne!(theirs.header("user-agent"), ours.header("user-agent"));
        for name in ["authorization", "alipay-root-cert-sn", "content-type", "accept"] {
            assert_eq!(ours.header(name), theirs.header(name), "{name}");
        }
    }
}

#[test]
fn an_answer_that_alipays_sdk_signs_and_accepts_is_paid_unless_it_is_altered() {
    let server = AlipayServer::start();
    let client = Client::open(&server.table());
    let order = transfer(USER_ID, 888);
    let of =
        |yuan: &str| json!({ "out_biz_no": order.id.to_string(), "status": "SUCCESS", "trans_amount": yuan });
    let signed = signed_by("alipayAnswer", &server.with(|api| api.alipay.file("key")), &of("8.88"));
    for yuan in ["8.88", "8.88", "9.88"] {
        server.reply((200, of(yuan)), signed.clone());
    }
    assert_eq!(client.ask(&order), paid(888));
    assert_eq!(repeat_by_alipay_sdk(&server, &server.requests()[0]), of("8.88"));
    assert_eq!(kind(&client.ask(&order)), "Unknown");
}

#[test]
fn the_sdk_for_wechat_pay_signs_our_requests_as_we_do() {
    let server = WechatServer::start();
    let client = Client::open(&server.table());
    let order = transfer(OPENID, 888);
    client.send(&order);
    client.ask(&order);
    let requests: [Request; 2] = server.requests().try_into().expect("a send and a query");
    for request in requests {
        let (scheme, ours) = request.header("authorization").split_once(' ').expect("a scheme");
        let ours = pairs(ours, ',');
        let input = json!({
            "key": server.with(|api| api.merchant.file("key")), "merchant": MERCHANT, "serial": MERCHANT_SERIAL,
            "method": request.method, "target": request.target, "body": request.body,
            "nonce": ours["nonce_str"], "timestamp": ours["timestamp"],
        });
        let header = judge("wechatRequest", &input);
        let (their_scheme, theirs) = header.as_str().and_then(|text| text.split_once(' ')).expect("a header");
        assert_eq!(scheme, their_scheme);
        assert_eq!(ours, pairs(theirs, ','));
    }
}

#[test]
fn an_answer_that_the_sdk_for_wechat_pay_signs_is_paid_unless_it_is_altered() {
    let server = WechatServer::start();
    let client = Client::open(&server.table());
    let order = transfer(OPENID, 888);
    let of =
        |fen: u64| json!({ "out_bill_no": order.id.to_string(), "state": "SUCCESS", "transfer_amount": fen });
    let signed = signed_by("wechatAnswer", &server.with(|api| api.platform.file("key")), &of(888));
    for fen in [888, 988] {
        server.reply((200, of(fen)), signed.clone());
    }
    assert_eq!(client.ask(&order), paid(888));
    assert_eq!(kind(&client.ask(&order)), "Unknown");
}

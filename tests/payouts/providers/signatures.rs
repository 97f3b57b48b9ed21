//! Both providers' answers count only with a valid and fresh signature.

use payment::payout::provider::{Answer, Transfer};
use serde_json::json;
use tests::providers::alipay_server::AlipayServer;
use tests::providers::server::{Api, Delivery, Reply, SKEW_MAX_MS, Server, error, now_ms};
use tests::providers::wechat_server::WechatServer;

use super::client::{Client, OPENID, USER_ID, assert_says, kind, paid, transfer};

const FEN: u64 = 888;

/// Returns a reply that both providers' clients take for a payment of `FEN`.
fn success(order: &Transfer) -> Reply {
    let id = order.id.to_string();
    let body = json!({
        "out_bill_no": id, "state": "SUCCESS", "transfer_amount": FEN,
        "out_biz_no": id, "status": "SUCCESS", "trans_amount": "8.88",
    });
    (200, body)
}

fn only_a_verified_success_is_paid<A: Api>(server: &Server<A>, payee: &str) {
    let client = Client::open(&server.table());
    let order = transfer(payee, FEN);
    let spoiled = [
        (Delivery::Unsigned, "has no signature"),
        (Delivery::Altered, "has a wrong signature"),
        (Delivery::SignedAt(now_ms() - 2 * SKEW_MAX_MS), "check the clock"),
        (Delivery::SignedAt(now_ms() + 2 * SKEW_MAX_MS), "check the clock"),
        (Delivery::Lost, "did not answer"),
    ];
    for (delivery, words) in spoiled {
        for call in [Client::ask, Client::send] {
            server.reply(success(&order), delivery.clone());
            assert_says(&call(&client, &order), "Unknown", words);
        }
    }
    server.reply(success(&order), Delivery::Signed);
    assert_eq!(client.ask(&order), paid(FEN));
}

#[test]
fn a_success_that_is_unsigned_altered_stale_or_lost_is_unknown() {
    only_a_verified_success_is_paid(&WechatServer::start(), OPENID);
    only_a_verified_success_is_paid(&AlipayServer::start(), USER_ID);
}

fn only_an_untampered_not_found_is_absent<A: Api>(server: &Server<A>, payee: &str) {
    let client = Client::open(&server.table());
    let order = transfer(payee, FEN);
    let deliveries = [
        (Delivery::Signed, "Absent"),
        (Delivery::Unsigned, "Absent"),
        (Delivery::Altered, "Unknown"),
        (Delivery::SignedAt(now_ms() - 2 * SKEW_MAX_MS), "Unknown"),
    ];
    for (delivery, expected) in deliveries {
        server.deliver(delivery);
        assert_eq!(kind(&client.ask(&order)), expected);
    }
}

#[test]
fn not_found_may_be_unsigned_but_not_badly_signed() {
    only_an_untampered_not_found_is_absent(&WechatServer::start(), OPENID);
    only_an_untampered_not_found_is_absent(&AlipayServer::start(), USER_ID);
}

fn no_error_is_final<A: Api>(server: &Server<A>, payee: &str) {
    let client = Client::open(&server.table());
    let order = transfer(payee, FEN);
    let (_, body) = success(&order);
    let replies = [(500, body), (404, json!("<html>")), (302, json!(null)), (200, error(400, "FAIL", "").1)];
    for reply in replies {
        for call in [Client::ask, Client::send] {
            server.reply(reply.clone(), Delivery::Signed);
            assert_eq!(kind(&call(&client, &order)), "Unknown", "{reply:?}");
        }
    }
    server.reply((429, json!("<html>")), Delivery::Unsigned);
    assert_eq!(client.send(&order), Answer::Throttled(None));
}

#[test]
fn a_status_that_does_not_fit_its_body_concludes_nothing() {
    no_error_is_final(&WechatServer::start(), OPENID);
    no_error_is_final(&AlipayServer::start(), USER_ID);
}

#[test]
fn a_providers_message_cannot_steer_a_terminal_or_flood_it() {
    let server = WechatServer::start();
    server.reply(error(500, "SYSTEM_ERROR", &"\u{1b}[2J\n".repeat(1_000)), Delivery::Unsigned);
    let reason = Client::open(&server.table()).check().unwrap_err();
    assert!(!reason.contains(char::is_control), "{reason:?}");
    assert!(reason.len() < 300, "{reason}");
}

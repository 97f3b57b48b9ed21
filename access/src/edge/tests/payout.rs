//! The calls by which users see their money and withdraw it.

use access_client::link::pb;
use access_client::wire::{Confirmation, UserPurse};
use access_client::{Client, Session};
use ticket::money::Fen;

use super::client::Direct;
use super::*;

fn unconfirmed() -> Payout {
    let [mch_id, app_id, package] = ["1900", "wx88", "cGFja2FnZQ=="].map(str::to_owned);
    let purse = UserPurse {
        event_name: String::new(),
        event: "gala".to_owned(),
        build: BUILD,
        owed: Fen::new(5),
        sending: Fen::new(123),
        paid: Fen::new(200),
        lapsed: Fen::ZERO,
        deadline_ms: START,
        status: "needs_confirmation".to_owned(),
        can_withdraw: false,
        confirmation: Some(Confirmation { mch_id, app_id, package }),
    };
    let minimum = Some(Fen::new(10));
    Payout { enabled: true, needs_withdrawal: true, minimum, purses: vec![purse], refresh_after_ms: None }
}

async fn with_money(change: impl FnOnce(&mut EdgeConfig)) -> Scene {
    let scene = Scene::new(change).await.in_slot();
    *scene.opener.payout.lock() = Some(unconfirmed());
    scene
}

#[tokio::test]
async fn a_purse_is_shown_with_what_wechat_needs_under_wechats_names() {
    let scene = with_money(|_| {}).await;
    let purse = json!({
        "event": "gala", "build": BUILD, "owed_fen": 5, "sending_fen": 123, "paid_fen": 200, "lapsed_fen": 0,
        "deadline_at": "2026-02-16T12:00:00Z", "status": "needs_confirmation", "can_withdraw": false,
        "confirmation": { "mchId": "1900", "appId": "wx88", "package": "cGFja2FnZQ==" },
    });
    let payout = json!({ "enabled": true, "needs_withdrawal": true, "minimum_fen": 10, "purses": [purse] });
    assert_eq!(
        scene.send("GET", "/v1/payout", Some(&scene.token(USER)), b"").await,
        (StatusCode::OK, payout)
    );
}

#[tokio::test]
async fn money_needs_a_session_and_no_cache_keeps_it() {
    let scene = with_money(|_| {}).await;
    let token = scene.token(USER);
    for method in ["GET", "POST"] {
        check_refused(scene.send(method, "/v1/payout", None, b"").await, 401, "unauthorized");
        let session = [("authorization", token.as_str())];
        let (status, headers, _) = ask(&scene.router, (method, "/v1/payout"), &session, b"").await;
        assert_eq!(status, StatusCode::OK);
        assert_eq!(headers[header::CACHE_CONTROL], "no-store");
        assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN], "*");
    }
    assert_eq!(ask(&scene.router, ("OPTIONS", "/v1/payout"), &[], b"").await.0, StatusCode::NO_CONTENT);
}

#[tokio::test]
async fn the_body_of_a_withdrawal_is_a_small_object_or_nothing() {
    let scene = with_money(|_| {}).await;
    let token = scene.token(USER);
    let withdraw = async |body: &[u8]| scene.send("POST", "/v1/payout", Some(&token), body).await;
    let plain = withdraw(b"").await;
    assert_eq!(plain.1["refresh_after_ms"], 1_000);
    assert_eq!(withdraw(br#"{"paid":true,"amount_fen":99999}"#).await, plain);
    check_refused(withdraw(b"[]").await, 400, "bad_request");
    check_refused(withdraw(&[b' '; BODY_LEN_MAX + 1]).await, 413, "too_large");
}

#[tokio::test]
async fn books_that_do_not_answer_about_money_are_unavailable() {
    let scene = Scene::new(|_| {}).await;
    check_refused(scene.send("GET", "/v1/payout", Some(&scene.token(USER)), b"").await, 503, "unavailable");
}

#[tokio::test]
async fn a_withdrawal_that_does_not_end_in_time_is_unknown() {
    let scene = with_money(|config| config.open_timeout = Duration::from_millis(10)).await;
    scene.opener.slow.store(true, Ordering::SeqCst);
    check_refused(scene.send("POST", "/v1/payout", Some(&scene.token(USER)), b"").await, 503, "unknown");
}

#[tokio::test]
async fn calls_about_money_that_take_long_hold_up_no_shake_and_no_open() {
    let scene = with_money(|_| {}).await;
    scene.edge.reads.lists.forget_permits(usize::MAX);
    scene.edge.reads.looks.forget_permits(usize::MAX);
    for method in ["GET", "POST"] {
        check_refused(
            scene.send(method, "/v1/payout", Some(&scene.token(USER)), b"").await,
            503,
            "overloaded",
        );
    }
    assert_eq!(scene.open(USER, &scene.ticket().await).await.0, StatusCode::OK);
}

#[tokio::test]
async fn a_paid_packet_is_listed_as_credited_with_its_progress_in_json_and_protobuf() {
    let scene = with_money(|_| {}).await;
    scene.open(USER, &scene.ticket().await).await;
    let (_, list) = scene.send("GET", "/v1/packets", Some(&scene.token(USER)), b"").await;
    let told = ["state", "progress", "paid_fen"].map(|field| &list["packets"][0][field]);
    assert_eq!(json!(told), json!(["credited", "paid", 123]));

    let body = scene.edge.list_body(UserId(USER).into(), pb::ListPackets::default()).await;
    let Ok(pb::reply::Body::Packets(list)) = body else { panic!("{body:?}") };
    let row = &list.packets[0];
    assert_eq!((&*row.state, &*row.progress, row.paid_fen), ("credited", "paid", Some(123)));
}

#[tokio::test]
async fn a_client_reads_its_money_and_withdraws() {
    let scene = with_money(|_| {}).await;
    let clock = Arc::clone(&scene.deployment.clock);
    let mut client = Client::over(Direct(scene.router.clone(), Vec::new()), 1, clock);
    let mut user = Session::new(scene.token(USER).replace("Bearer ", ""));
    assert_eq!(client.payout(&mut user).await, Ok(unconfirmed()));
    let withdrawn = Payout { refresh_after_ms: Some(1_000), ..unconfirmed() };
    assert_eq!(client.withdraw(&mut user, Duration::ZERO).await, Ok(withdrawn));
}

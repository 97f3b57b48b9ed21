//! The page on which people shake, the list of their packets, and the description of the calls.

use std::collections::BTreeSet;

use super::*;

#[tokio::test]
async fn a_user_lists_packets_page_by_page() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let token = scene.token(USER);
    let list = |query| scene.send("GET", query, Some(&token), b"");
    check_refused(list("/v1/packets").await, 503, "unavailable");
    scene.open(USER, &scene.ticket().await).await;
    let packet = json!({
        "packet_id": "5a5a5a5a-0-000000000000", "amount_fen": 123, "sponsor": "Aurora Soda", "state": "credited",
        "opened_at": "2026-02-16T12:00:00Z"
    });
    let page = (StatusCode::OK, json!({ "packets": [packet], "more": true }));
    assert_eq!(list("/v1/packets?after=5a5a5a5a-0-000000000000").await, page);
    let code = ticket::support_code::SupportCode(UserId(USER)).to_string();
    let first =
        (StatusCode::OK, json!({ "packets": page.1["packets"], "more": false, "support_code": code }));
    assert_eq!(list("/v1/packets?after=").await, first);
    check_refused(list("/v1/packets?after=7").await, 400, "bad_request");
}

#[tokio::test]
async fn lists_that_take_long_hold_up_no_open() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = scene.ticket().await;
    assert_eq!(scene.edge.reads.lists.forget_permits(usize::MAX), LISTS_MAX);
    check_refused(scene.send("GET", "/v1/packets", Some(&scene.token(USER)), b"").await, 503, "overloaded");
    assert_eq!(scene.open(USER, &ticket).await.0, StatusCode::OK);
    assert_eq!(scene.edge.node.status().counters.lists_failed, 1);
}

#[tokio::test]
async fn the_lists_of_one_user_take_turns_in_one_place() {
    let scene = Scene::new(|_| {}).await.in_slot();
    scene.open(USER, &scene.ticket().await).await;
    scene.edge.reads.lists.forget_permits(LISTS_MAX - 1);
    let lists = [USER; 3].map(|user| scene.edge.packets(UserId(user).into(), ""));
    assert!(futures_util::future::join_all(lists).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn the_description_has_every_call_and_says_which_need_a_session() {
    let scene = Scene::new(|_| {}).await;
    let (status, description) = scene.send("GET", "/v1/openapi.json", None, b"").await;
    assert_eq!(status, StatusCode::OK);
    let paths = description["paths"].as_object().expect("paths");
    let described: BTreeSet<&str> = paths.keys().map(String::as_str).collect();
    let served: BTreeSet<&str> = calls().into_iter().map(|(path, _)| path).collect();
    assert_eq!(described, served);
    for (path, operations) in paths {
        for (method, operation) in operations.as_object().expect("operations") {
            let right = if operation["security"] == json!([]) { Right::Anybody } else { Right::Session };
            assert_eq!(PortKind::Edge.right(&method.to_uppercase(), path), Some(right), "{method} {path}");
        }
    }
}

#[tokio::test]
async fn the_page_is_asked_for_once_and_runs_nothing_but_its_own_files() {
    let scene = Scene::new(|_| {}).await;
    let get = async |path: &str, known: &str| {
        let known = [("if-none-match", known)];
        let (status, headers, body) = ask(&scene.router, ("GET", path), &known, b"").await;
        (status, headers, String::from_utf8(body).expect("text"))
    };
    for (path, kind) in [("/", "text/html"), ("/page.css", "text/css"), ("/page.js", "text/javascript")] {
        let (status, headers, text) = get(path, "\"another\"").await;
        assert_eq!(status, StatusCode::OK);
        assert_eq!(headers[header::CONTENT_TYPE], format!("{kind}; charset=utf-8"));
        assert_eq!(headers[header::CACHE_CONTROL], "no-cache");
        let policy = headers[header::CONTENT_SECURITY_POLICY].to_str().expect("text");
        assert!(policy.starts_with("default-src 'none'; script-src 'self'; style-src 'self';"), "{policy}");
        assert!(!policy.contains("unsafe"), "{policy}");
        assert!(!policy.contains('*'), "{policy}");
        let addresses = text.matches("//").count() - text.matches("//www.w3.org/2000/svg").count();
        assert!(path == "/page.js" || addresses == 0, "{path} loads from elsewhere");
        let (status, _, text) = get(path, headers[header::ETAG].to_str().expect("text")).await;
        assert_eq!((status, &*text), (StatusCode::NOT_MODIFIED, ""));
    }
}

#[tokio::test]
async fn scripts_and_styles_are_compressed_and_kept_only_under_their_own_digest() {
    let scene = Scene::new(|_| {}).await;
    let get = async |path: &str, encodings: &str| {
        ask(&scene.router, ("GET", path), &[("accept-encoding", encodings)], b"").await
    };
    let page = String::from_utf8(get("/", "").await.2).expect("text");
    let addresses: Vec<&str> = page.split('"').filter(|word| word.contains("?v=")).collect();
    assert_eq!(addresses.len(), 3, "{page}");
    for address in addresses {
        let (_, headers, gzipped) = get(&format!("/{address}"), "br, GZIP;q=0.5").await;
        assert_eq!(headers[header::CACHE_CONTROL], CACHE_FOR_GOOD);
        assert_eq!(headers[header::CONTENT_ENCODING], "gzip");
        assert_eq!(headers[header::VARY], "accept-encoding");
        let text = std::io::read_to_string(flate2::read::GzDecoder::new(&*gzipped)).expect("gzip");

        let (_, headers, plain) = get(&format!("/{address}0"), "gzip;q=0").await;
        assert_eq!(headers[header::CACHE_CONTROL], "no-cache");
        assert!(text.as_bytes() == plain, "{address}");
    }
}

#[tokio::test]
async fn the_policy_admits_wechat_only_on_a_cluster_with_a_signer() {
    let scene = Scene::new(|_| {}).await;
    let directives = async |call| {
        let (_, headers, _) = ask(&scene.router, call, &[], b"").await;
        let policy = headers[header::CONTENT_SECURITY_POLICY].to_str().expect("text");
        policy.split("; ").map(str::to_owned).collect::<BTreeSet<String>>()
    };
    let without = directives(("GET", "/")).await;
    let mut sessions = SessionRecord::new("own", scene.session.verifying_key());
    sessions.set_wx_config_url(Some("https://login.example/wx-config".to_owned())).expect("an address");
    scene.deployment.kv.put(SESSIONS_KEY.as_bytes(), &encode(&sessions)).await.expect("put");
    eventually("the node has read it", || scene.edge.node.sessions().as_deref() == Some(&sessions)).await;
    let added = [
        "connect-src 'self' https://login.example/wx-config",
        "frame-src 'self' weixin:",
        "script-src 'self' https://res.wx.qq.com/open/js/jweixin-1.6.0.js",
    ];
    for call in [("GET", "/"), ("POST", "/enter")] {
        assert_eq!(Vec::from_iter(directives(call).await.difference(&without)), added);
    }
}

#[tokio::test]
async fn a_posted_token_returns_in_a_page_that_no_cache_keeps() {
    let scene = Scene::new(|_| {}).await;
    let form = format!("token={}", "a".repeat(JWT_LEN_MAX));
    let (status, headers, page) = ask(&scene.router, ("POST", "/enter"), &[], form.as_bytes()).await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(headers[header::CACHE_CONTROL], "no-store");
    assert!(String::from_utf8(page).expect("text").contains(&format!(r#"id="form">{form}</script>"#)));
}

#[tokio::test]
async fn a_posted_form_brings_no_markup_into_the_page() {
    let scene = Scene::new(|_| {}).await;
    check_refused(scene.send("POST", "/enter", None, b"token=</script><h1>").await, 400, "bad_request");
}

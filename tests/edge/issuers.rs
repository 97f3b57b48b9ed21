//! Login services that publish their keys, and three real nodes that follow them.

mod oidc_provider;

use std::time::Duration;

use serde_json::json;
use tests::login::LoginService;
use tests::{DevCluster, NODES, within};

use self::oidc_provider::OidcProvider;

const HANG: Duration = Duration::from_secs(60);

fn status(cluster: &DevCluster, node: &str, token: &str) -> u16 {
    cluster.post((node, "edge"), "/v1/shake", token, "{}").0
}

/// Shakes at every node as an app does, which repeats a call after status 503. Returns the first other status of each.
fn final_statuses(cluster: &DevCluster, token: &str) -> [u16; 3] {
    NODES.map(|node| {
        within(HANG, "a final answer", || Some(status(cluster, node, token)).filter(|it| *it != 503))
    })
}

fn metrics(cluster: &DevCluster, node: &str) -> String {
    cluster.ask((node, "admin"), "GET /metrics", &[], "").body
}

#[test]
fn the_tokens_of_an_openid_provider_log_users_in() {
    let provider = OidcProvider::start();
    let cluster = DevCluster::up();
    let issuer = provider.issuer();
    let audiences =
        "--audience app-RS256 --audience app-ES256 --audience app-EdDSA --audience https://packets.example";
    let add = format!("session keys add oidc {issuer}/jwks --issuer {issuer} {audiences} --yes");
    cluster.run(&add).says(0, &["RS256 \"", "ES256 \"", "Ed25519 \""]);

    for algorithm in ["RS256", "ES256", "EdDSA"] {
        let tokens = provider.log_in("1873459921034567681", algorithm);
        let id_token = tokens["id_token"].as_str().expect("an ID token");
        let header = jsonwebtoken::decode_header(id_token).expect("a header");
        assert_eq!(json!(header.alg), algorithm);
        for token in [id_token, tokens["access_token"].as_str().expect("an access token")] {
            assert_eq!(final_statuses(&cluster, token), [200; 3], "{token}");
            assert_eq!(cluster.json(&format!("session check {token}"))["user"], "1873459921034567681");
        }
    }
}

#[test]
fn users_stay_logged_in_through_a_rotation_an_outage_and_a_restart_until_their_key_is_withdrawn() {
    let mut cluster = DevCluster::up();
    let login = LoginService::trusted_by(&cluster);
    let of_first_key = login.token("7");
    login.rotate();
    let of_second_key = login.token_with(&json!({ "sub": "8", "groups": "g".repeat(5_500) }));
    assert_eq!(final_statuses(&cluster, &of_second_key), [200; 3]);
    assert_eq!(final_statuses(&cluster, &of_first_key), [200; 3]);

    login.set_down(true);
    cluster.kill("b1");
    cluster.up_again();
    let is_failing = || metrics(&cluster, "b1").contains("hongbao_key_set_failing{name=\"login\"} 1");
    within(HANG, "the outage shows", || is_failing().then_some(()));
    cluster.run("session keys list").says(0, &["failing: the server answered 503"]);
    assert_eq!(final_statuses(&cluster, &login.token("9")), [200; 3]);

    login.set_down(false);
    login.rotate();
    login.withdraw_old_keys();
    assert_eq!(final_statuses(&cluster, &login.token("9")), [200; 3]);
    assert_eq!(final_statuses(&cluster, &of_first_key), [401; 3]);
}

#[test]
fn an_operator_learns_why_an_issuer_or_a_token_does_not_work() {
    let cluster = DevCluster::up();
    let login = LoginService::start();
    let check = |token: &str| cluster.run(&format!("session check {token}"));
    check(&login.token("7")).says(8, &["no key was added for the issuer", &login.issuer()]);

    login.set_down(true);
    cluster.run(&login.add_command()).says(10, &["a1, b1, c1 could not load its keys"]);
    check(&login.token("7")).says(8, &["the server answered 503"]);
    login.set_down(false);
    assert_eq!(final_statuses(&cluster, &login.token("7")), [200; 3]);
    check(&login.token("7")).says(0, &["valid at a1, b1, c1: user 7"]);

    check(&login.token_with(&json!({ "uid": "7" }))).says(8, &["`sub`", "--user-claim"]);
    let for_another_app = login.token_with(&json!({ "sub": "7", "aud": "shop" }));
    check(&for_another_app)
        .says(8, &[r#"its audience is ["shop"], and the cluster accepts "red-packet-app""#]);
    assert_eq!(status(&cluster, "a1", &for_another_app), 401);
    assert!(
        metrics(&cluster, "a1").contains("hongbao_token_rejections_total{reason=\"wrong_audience\"} 1\n")
    );
}

#[test]
fn an_issuer_whose_wrong_url_was_just_retired_is_added_without_its_error() {
    let cluster = DevCluster::up();
    let login = LoginService::start();
    let broken = LoginService::start();
    broken.set_down(true);
    cluster.run(&broken.add_command()).says(10, &["could not load its keys"]);
    cluster.run("session keys retire login --yes").expect(0);
    cluster.run(&login.add_command()).expect(0);
}

#[test]
fn a_user_is_logged_out_by_name() {
    let cluster = DevCluster::up();
    let login = LoginService::trusted_by(&cluster);
    let tokens = ["-Ab_c", "张三"].map(|name| login.token(name));
    assert_eq!(final_statuses(&cluster, &tokens[0]), [200; 3]);

    let revoked =
        tests::hongbao(&["session", "revoke", "--dir", cluster.dir(), "--yes", "--", "-Ab_c"]).expect(0);
    assert!(revoked.err.contains("logged out: user -Ab_c"), "{}", revoked.err);
    within(HANG, "every node knows", || (final_statuses(&cluster, &tokens[0]) == [401; 3]).then_some(()));
    assert_eq!(final_statuses(&cluster, &tokens[1]), [200; 3]);
}

//! Every route of every port, through an nginx that caches whatever it may.
//!
//! The routes come from the table of rights, without which a node serves none. So a new route is walked too.

use std::collections::BTreeSet;

use tests::{Answer, DevCluster, Nginx, bearer, free_base_port};
use world::rights::{PortKind, Right};

/// The answers that are the same for everybody, and that a cache may keep if they are no error.
const PUBLIC: [&str; 14] = [
    "GET /",
    "GET /frame.html",
    "GET /hongbao.js",
    "GET /notices.js",
    "GET /page.css",
    "GET /page.js",
    "GET /v1/event",
    "GET /v1/event/background",
    "GET /v1/event/banner",
    "GET /v1/event/logo",
    "GET /v1/event/packet",
    "GET /v1/event/share",
    "GET /v1/resources/x",
    "GET /worker.js",
];
/// Requests that no port serves.
const UNKNOWN: [&str; 3] = ["GET /no/such/path", "POST /no.such.Service/Method", "DELETE /healthz"];
const WRONG_TOKEN: &str = "authorization: Bearer wrong";

fn cluster(more: &[&str]) -> DevCluster {
    let dir = tempfile::tempdir().expect("a temporary directory");
    DevCluster::up_in(dir, &[&["--base-port", &free_base_port().to_string(), "--insecure"], more].concat())
}

/// Returns a request for each route of a port. Of its gRPC methods, only those that need a session are among them.
fn requests(port: PortKind) -> Vec<String> {
    let routes = port.calls().filter_map(|(kind, name)| match name.starts_with('/') {
        true => Some(format!("{kind} {}", name.replace('*', "x"))),
        false => (port.right(kind, name) == Some(Right::Session)).then(|| format!("POST /{kind}/{name}")),
    });
    routes.chain(UNKNOWN.map(str::to_owned)).collect()
}

/// Checks that an answer says how it may be cached, and that only a public one is kept.
fn check(request: &str, answer: &Answer, public: &[&str]) {
    let caching = answer.headers("cache-control");
    assert_eq!(caching.len(), 1, "{request}: {}", answer.head);
    let has_token = !answer.headers("session-token").is_empty();
    if has_token || answer.status >= 400 || !public.contains(&request) {
        assert_eq!(caching, ["no-store"], "{request}: {}", answer.head);
        assert_ne!(answer.headers("x-cache"), ["HIT"], "{request}: {}", answer.head);
    }
}

/// Sends each request as each caller, one after the other. Returns the statuses of the answers.
fn walk(cache: &Nginx, requests: &[String], callers: &[&str], public: &[&str]) -> BTreeSet<u16> {
    let mut statuses = BTreeSet::new();
    for request in requests {
        for caller in callers {
            let answer = cache.endpoint.ask(request, &[caller], "");
            check(request, &answer, public);
            statuses.insert(answer.status);
        }
    }
    statuses
}

#[test]
fn a_cache_in_front_of_the_edge_keeps_only_what_is_the_same_for_everybody() {
    let cluster = cluster(&["--demo-event"]);
    let cache = Nginx::caching(&cluster.field("a1", "edge"));
    let first = bearer(&cluster.user(303));
    let second = bearer(&cluster.user(404));
    let statuses = walk(&cache, &requests(PortKind::Edge), &[&first, &second, WRONG_TOKEN], &PUBLIC);
    assert!(statuses.is_superset(&[200, 204, 400, 401, 404, 405].into()), "{statuses:?}");

    let too_large = cache.endpoint.ask("POST /v1/shake", &[&first], &" ".repeat(5_000));
    assert_eq!(too_large.status, 413);
    check("POST /v1/shake", &too_large, &PUBLIC);
    assert_eq!(cache.endpoint.ask("GET /frame.html", &[], "").headers("x-cache"), ["HIT"], "the cache works");
}

#[test]
fn users_behind_a_cache_each_get_their_own_session_with_an_error() {
    let cluster = cluster(&[]);
    let cache = Nginx::caching(&cluster.field("a1", "edge"));
    for user in [303, 404] {
        let token = cluster.user(user);
        let answer = tests::eventually("the node has no manifest", || {
            Some(cache.ask("GET /v1/resources/manifest", &token, "")).filter(|answer| answer.status == 404)
        });
        let told = answer.headers("session-token");
        assert!(matches!(told[..], [told] if told.ends_with(&token)), "user {user}: {}", answer.head);
    }
}

#[test]
fn a_cache_in_front_of_any_other_port_keeps_nothing() {
    let cluster = cluster(&[]);
    let host_of = |url: &serde_json::Value| {
        let url = url.as_str().expect("an address");
        url.split('/').nth(2).expect("a host").to_owned()
    };
    let own = |requests: &[&str]| requests.iter().map(|request| (*request).to_owned()).collect::<Vec<_>>();
    let office = own(&["GET /", "GET /office/picture", "POST /office/user"]);
    let wallet = own(&["GET /embedded-wallet", "POST /embedded-wallet", "GET /no/such/path"]);
    for (address, requests) in [
        (cluster.field("a1", "admin"), requests(PortKind::Admin)),
        (cluster.field("a1", "etcd"), requests(PortKind::Etcd)),
        (cluster.field("a1", "peers"), requests(PortKind::Peers)),
        (cluster.field("a1", "raft"), requests(PortKind::Raft)),
        // The office passes calls on to the admin port.
        (host_of(&cluster.status["office"][0]), [office, requests(PortKind::Admin)].concat()),
        (host_of(&cluster.status["wallet"]["url"]), wallet),
    ] {
        // With this token, no call changes anything.
        walk(&Nginx::caching(&address), &requests, &[WRONG_TOKEN; 2], &[]);
    }
}

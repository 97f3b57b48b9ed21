//! Users who reach three real nodes through Debian's nginx, set up by `deploy/nginx`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use admin::security::pki::Authority;
use serde_json::json;
use shell::login::Login;
use tests::login::LoginService;
use tests::{Answer, DevCluster, NODES, Nginx, PATIENCE, bearer, run, run_with_input, within};

const TOKEN_BYTES_MAX: usize = 8 << 10;
/// Bad tokens that one sender sends in a row: fewer than an address may send at once.
const BAD_TOKENS: usize = 900;
/// Rounds of them after which an address is held up, also on a slow machine.
const ROUNDS_MAX: u8 = 20;

/// A running event behind nginx.
struct Site {
    nginx: Nginx,
    login: Login,
    cluster: DevCluster,
}

fn header<'a>(answer: &'a Answer, name: &str) -> Option<&'a str> {
    answer.headers(name).first().copied()
}

impl Site {
    fn up() -> Site {
        let cluster = DevCluster::up();
        cluster.begin(&cluster.build("gala", &[]), 600);
        cluster.run("rules set finish_percent=1 pace_percent=10000 --yes").expect(0);
        for node in NODES {
            let is_healthy = || cluster.ask((node, "edge"), "GET /healthz", &[], "").status == 200;
            within(PATIENCE, "every node is healthy", || is_healthy().then_some(()));
        }
        let login = Login::of_dev(Path::new(cluster.dir())).expect("the cluster's session key");
        Site { nginx: Nginx::start(&cluster), login, cluster }
    }

    /// Returns the nodes to which nginx has tried to send a request, in order.
    fn tried(&self, answer: &Answer) -> Vec<&'static str> {
        let node_at =
            |address: &str| NODES.into_iter().find(|node| self.cluster.field(node, "edge") == address);
        header(answer, "x-tried")
            .into_iter()
            .flat_map(|tried| tried.split(", "))
            .filter_map(node_at)
            .collect()
    }

    /// Returns the token of a user whom nginx sends to this node. nginx then has a connection to it.
    fn user_at(&self, node: &str) -> String {
        let mut tokens = (1..).map(|user| self.login.token(user, 1));
        within(PATIENCE, "a user is sent to the node", || {
            let token = tokens.next()?;
            self.is_sent_to(&token, node).then_some(token)
        })
    }

    fn is_sent_to(&self, token: &str, node: &str) -> bool {
        self.tried(&self.nginx.ask("GET /v1/packets", token, "")) == [node]
    }

    /// Returns the local addresses of the open connections to a node's edge.
    fn connections_to(&self, node: &str) -> BTreeSet<String> {
        let edge = self.cluster.field(node, "edge");
        let listed = run(Command::new("ss").args(["-Htn", "state", "established", "dst", &edge])).expect(0);
        listed.out.lines().filter_map(|line| line.split_whitespace().nth(2)).map(str::to_owned).collect()
    }

    fn check_a_repeated_shake_brings_the_same_ticket(&self) {
        for user in 1_000..1_008 {
            let token = self.login.token(user, 1);
            let first = self.nginx.ask("POST /v1/shake", &token, "{}");
            let countersigned = header(&first, "session-token").expect("a countersigned token");
            assert_eq!(
                self.nginx.endpoint.ticket(&token),
                self.nginx.endpoint.ticket(countersigned),
                "user {user}"
            );
        }
    }

    fn check_connections_to_nodes_are_kept(&self) {
        let token = self.user_at("a1");
        let before = self.connections_to("a1");
        assert!(!before.is_empty(), "nginx has closed its connection");
        for _ in 0..10 {
            assert_eq!(self.nginx.post("/v1/shake", &token, "{}").0, 200);
        }
        assert_eq!(self.connections_to("a1"), before);
    }

    fn check_the_longest_token_passes_both_ways(&self) {
        let service = LoginService::trusted_by(&self.cluster);
        let padded = |bytes: usize| service.token_with(&json!({ "sub": "7", "groups": "g".repeat(bytes) }));
        // Three bytes are four characters.
        let token = padded((TOKEN_BYTES_MAX - padded(0).len()) / 4 * 3);
        let first = self.nginx.ask("POST /v1/shake", &token, "{}");
        assert_eq!(first.status, 200, "{}", first.body);
        let countersigned = header(&first, "session-token").expect("a countersigned token");
        assert!(TOKEN_BYTES_MAX < countersigned.len(), "{} bytes", countersigned.len());
        assert_eq!(self.nginx.post("/v1/shake", countersigned, "{}").0, 200);
    }

    fn check_every_answer_says_once_how_it_may_be_cached(&self) {
        let token = self.login.token(1, 1);
        let too_large = self.nginx.ask("POST /v1/shake", &token, &" ".repeat(3 * TOKEN_BYTES_MAX));
        assert_eq!((too_large.status, too_large.headers("cache-control")), (413, vec!["no-store"]));
        for (request, caching) in [("GET /v1/resources/manifest", "no-store"), ("GET /page.js", "no-cache")] {
            assert_eq!(self.nginx.ask(request, &token, "").headers("cache-control"), [caching], "{request}");
        }
    }

    fn check_grpc_is_served(&self) {
        let mut curl = self.nginx.endpoint.curl("/hongbao.link.v1.Calls/Shake");
        curl.args(["--data-binary", "@-", "--header", "content-type: application/grpc"]);
        curl.args(["--header", &bearer(&self.login.token(1, 1))]);
        run_with_input(&mut curl, "\0\0\0\0\0").says(0, &["grpc-status: 0"]);
    }

    fn check_a_node_of_another_authority_gets_no_request(&self) {
        let elsewhere = tempfile::tempdir().expect("tempdir");
        Authority::create(elsewhere.path(), "dev").expect("an authority");
        let nginx = Nginx::trusting(&self.cluster, &elsewhere.path().join("ca.crt"));
        let (status, body) = nginx.post("/v1/shake", &self.login.token(1, 1), "{}");
        assert_eq!(status, 503);
        assert_eq!(body["error"]["retryable"], true);
        assert!(nginx.errors().contains("certificate verify error"), "{}", nginx.errors());
    }
}

#[test]
fn nginx_carries_the_calls_of_users_to_their_nodes() {
    let site = Site::up();
    assert_eq!(site.nginx.endpoint.ask("GET /healthz", &[], "").json(), (200, json!({ "status": "ok" })));
    site.check_a_repeated_shake_brings_the_same_ticket();
    site.check_connections_to_nodes_are_kept();
    site.check_the_longest_token_passes_both_ways();
    site.check_every_answer_says_once_how_it_may_be_cached();
    site.check_grpc_is_served();
    site.check_a_node_of_another_authority_gets_no_request();
}

#[test]
fn nginx_repeats_at_another_node_an_open_but_no_shake_that_was_sent() {
    let site = Site::up();
    let token = site.user_at("c1");
    let ticket = site.nginx.endpoint.ticket(&token);

    site.cluster.signal("c1", "STOP");
    let (status, body) = site.nginx.post("/v1/shake", &token, "{}");
    site.cluster.signal("c1", "CONT");
    assert_eq!(status, 503, "{body}");
    assert_eq!(body["error"]["code"], "unknown");
    assert_eq!(site.nginx.endpoint.ticket(&token), ticket, "the user repeats it at the same node");

    site.cluster.signal("c1", "STOP");
    let open = json!({ "ticket": ticket }).to_string();
    let answer = site.nginx.ask("POST /v1/open", &token, &open);
    site.cluster.kill("c1");
    assert_eq!(site.tried(&answer).len(), 2, "{answer:?}");
    within(PATIENCE, "the packet is opened", || {
        (site.nginx.post("/v1/open", &token, &open).0 == 200).then_some(())
    });

    // A dead node takes no connection, so the shake was not sent there.
    assert_eq!(site.nginx.post("/v1/shake", &token, "{}").0, 200);
}

#[test]
fn the_probe_takes_a_zone_out_while_it_is_failed_over_and_moves_nobody_else() {
    let site = Site::up();
    let [stays, moves] = ["a1", "c1"].map(|node| site.user_at(node));
    site.cluster.run("zone failover c --force --yes").expect(0);
    within(PATIENCE, "the users of zone c are sent elsewhere", || {
        site.nginx.probe();
        (!site.is_sent_to(&moves, "c1") && site.is_sent_to(&stays, "a1")).then_some(())
    });
    site.cluster.run("zone restore c --yes").expect(0);
    within(PATIENCE, "they are sent to zone c again", || {
        site.nginx.probe();
        site.is_sent_to(&moves, "c1").then_some(())
    });
}

/// Sends bad tokens from one address of this machine, under a made-up one. Returns how often each status came.
fn guess(nginx: &Nginx, own: &str, made_up: &str) -> BTreeMap<String, usize> {
    let mut curl = nginx.endpoint.curl(&format!("/v1/shake#[1-{BAD_TOKENS}]"));
    curl.args(["--interface", own, "--data", "{}", "--output", "/dev/null", "--write-out", "%{http_code}\n"]);
    // One at a time, a busy machine would send no faster than the node forgives.
    curl.args(["--parallel", "--parallel-max", "16"]);
    curl.args(["--header", &bearer(&"guess".repeat(10))]);
    curl.args(["--header", &format!("x-forwarded-for: {made_up}")]);
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for status in run(&mut curl).expect(0).out.lines() {
        *counts.entry(status.to_owned()).or_default() += 1;
    }
    counts
}

#[test]
fn behind_nginx_a_guesser_holds_up_only_his_own_address() {
    let mut cluster = DevCluster::up();
    cluster.reconfigure("[listeners]", "[listeners]\nproxies = [\"127.0.0.0/31\"]");
    let nginx = Nginx::start(&cluster);
    let mut made_up = (1..=ROUNDS_MAX).map(|host| format!("203.0.113.{host}"));
    let is_held_up = made_up.any(|made_up| guess(&nginx, "127.0.0.2", &made_up).contains_key("429"));
    assert!(is_held_up, "the guesser has chosen his address");
    let of_neighbour = guess(&nginx, "127.0.0.3", "127.0.0.2");
    assert!(of_neighbour.contains_key("401"), "{of_neighbour:?}");
    assert!(!of_neighbour.contains_key("429"), "{of_neighbour:?}");
}

#[test]
fn the_probe_says_why_a_node_is_not_healthy() {
    let cluster = DevCluster::up_without_payouts();
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("nodes"), cluster.field("a1", "edge")).expect("written");
    std::fs::copy(cluster.tls_dir().expect("TLS").join("ca.crt"), dir.path().join("ca.crt")).expect("copied");
    let script = tests::here().join("../deploy/nginx/probe.sh");
    within(PATIENCE, "the probe names the cause", || {
        let probed = run(Command::new(&script).arg(dir.path())).expect(0);
        // The script prints only when its list changes.
        std::fs::remove_file(dir.path().join("servers.conf")).expect("written");
        probed.out.contains("not healthy: no event").then_some(())
    });
}

#[test]
fn the_probe_gives_nginx_no_name_that_may_fail_to_resolve() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("nodes"), "here.test:7001\ngone.test:7001\n").expect("written");
    // The only name that resolves is `known`, and every node is healthy.
    let servers = |known: &str| {
        let stand_ins = format!(
            "timeout() {{ [ $4 = {known} ] && echo 127.0.0.1 STREAM; }}; curl() {{ true; }}; source \"$0\" \"$1\""
        );
        let script = tests::here().join("../deploy/nginx/probe.sh");
        run(Command::new("bash").args(["-c", &stand_ins]).arg(script).arg(dir.path())).expect(0);
        let list = std::fs::read_to_string(dir.path().join("servers.conf")).expect("written");
        let addresses = list.lines().filter_map(|line| line.strip_prefix("server ")?.split(' ').next());
        addresses.map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(servers("here.test"), ["127.0.0.1:7001"]);
    assert_eq!(servers("neither"), ["127.0.0.1:7001"], "a node keeps its last address");
}

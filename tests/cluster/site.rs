//! The port at which a node serves phones: its certificate, the addresses that it announces, and a port that is taken.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use admin::security::pki::{Authority, PersonRole, Subject};
use serde_json::{Value, json};
use tests::{DevCluster, Endpoint, NODES, eventually, free_base_port, run};

/// A dev cluster whose nodes also serve phones, with a certificate from another CA than the cluster's.
struct Site {
    cluster: DevCluster,
    ports: [u16; 3],
    /// The files that a phone trusts.
    phone: tempfile::TempDir,
}

impl Site {
    fn described() -> Site {
        let base = free_base_port();
        let ports = [base, base + 1, base + 2];
        let site = Site { cluster: DevCluster::up(), ports, phone: tempfile::tempdir().expect("tempdir") };
        site.cluster.run("dev down").expect(0);
        let lines =
            NODES.iter().zip(ports).map(|(node, port)| format!("nodes.{node} = '127.0.0.1:{port}'\n"));
        site.edit(|text| format!("{text}\n[site]\n{}", lines.collect::<String>()));
        site
    }

    fn up() -> Site {
        let mut site = Site::described();
        site.certify();
        site.cluster.up_again();
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        Path::new(self.cluster.dir()).join(name)
    }

    fn edit(&self, change: impl FnOnce(String) -> String) {
        let file = self.file("cluster.toml");
        fs::write(&file, change(fs::read_to_string(&file).expect("readable"))).expect("written");
    }

    /// Gives the site a certificate from a new CA, which alone the phone then trusts.
    fn certify(&self) {
        let folder = tempfile::tempdir().expect("tempdir");
        let authority = Authority::create(folder.path(), "public").expect("a CA");
        let subject = Subject::Person { name: "site".to_owned(), role: PersonRole::Viewer };
        let node = Subject::node("a1".parse().expect("a node"));
        let trusted = authority.certificate_pem();
        let for_phone = authority.issue(&subject, &[], 1).expect("issued");
        for_phone.install(self.phone.path(), "person", &trusted).expect("written");
        let for_site = authority.issue(&node, &["127.0.0.1".to_owned()], 30).expect("issued");
        for_site.install(folder.path(), "site", &trusted).expect("written");
        for name in ["site.key", "site.crt"] {
            fs::copy(folder.path().join(name), self.file("tls").join(name)).expect("copied");
        }
    }

    fn at(&self, zone: usize) -> Endpoint {
        Endpoint {
            address: format!("127.0.0.1:{}", self.ports[zone]),
            tls: Some(self.phone.path().to_owned()),
        }
    }

    fn await_open(&self, zone: usize) {
        let answers = || (run(&mut self.at(zone).curl("/healthz")).code == 0).then_some(());
        eventually("the phone accepts the certificate", answers);
    }

    fn await_addresses(&self, node: &str, expected: &Value) {
        eventually(&format!("{node} announces {expected}"), || {
            let (_, event) = self.cluster.edge(node).ask("GET /v1/event", &[], "").json();
            (event["addresses"] == *expected).then_some(())
        });
    }

    fn address(&self, zone: usize) -> Value {
        json!({ "url": self.at(zone).url(), "zone": &NODES[zone][..1] })
    }

    fn await_blocked(&self, node: &str, cause: &str) {
        eventually(&format!("{node} reports {cause}"), || {
            let (_, report) = self.cluster.ask((node, "admin"), "GET /v1/status", &[], "").json();
            let error = report["user_ports"]["error"].as_str()?;
            assert_eq!(report["user_ports"]["state"], "blocked");
            (error.contains(cause) && report["serving"] == true).then_some(())
        });
    }
}

#[test]
fn phones_win_and_open_with_the_sites_certificate_and_a_renewal_restarts_nothing() {
    let site = Site::up();
    let cluster = &site.cluster;
    cluster.begin(&cluster.build("gala", &[]), 600);
    (0..NODES.len()).for_each(|zone| site.await_open(zone));
    let token = cluster.user(1);
    let ticket = site.at(0).ticket(&token);
    assert_eq!(site.at(1).open(&token, &ticket), cluster.edge("c1").open(&token, &ticket));

    let edge_as_phone = Endpoint { address: cluster.field("a1", "edge"), ..site.at(0) };
    let refused = run(&mut edge_as_phone.curl("/healthz"));
    assert!(refused.err.contains("certificate"), "the edge keeps the node's certificate: {}", refused.err);

    site.certify();
    site.await_open(0);
    let mut alive = Command::new("kill");
    run(alive.args(["-0", &cluster.field("a1", "pid")])).expect(0);
}

#[test]
fn the_description_and_the_pages_policy_follow_the_addresses_in_the_file() {
    let site = Site::up();
    site.await_addresses("a1", &json!([site.address(0), site.address(1), site.address(2)]));

    let own = format!("nodes.c1 = '127.0.0.1:{}'", site.ports[2]);
    site.edit(|text| text.replace(&own, "shared = ['localhost:8443']"));
    site.await_addresses(
        "a1",
        &json!([site.address(0), site.address(1), { "url": "https://localhost:8443" }]),
    );
    let page = site.at(0).ask("GET /", &[], "");
    let allowed =
        format!("connect-src 'self' {} {} https://localhost:8443;", site.at(0).url(), site.at(1).url());
    assert!(page.headers("content-security-policy")[0].contains(&allowed), "{}", page.head);
}

#[test]
fn a_proof_of_the_domain_is_served_as_text_and_no_other_is() {
    let site = Site::up();
    site.await_open(0);
    site.edit(|text| format!("{text}proofs.'MP_verify_x7Kq.txt' = '<b>x7Kq'\n"));
    let found =
        || Some(site.at(0).ask("GET /MP_verify_x7Kq.txt", &[], "")).filter(|answer| answer.status == 200);
    let proof = eventually("the node has read the file", found);
    assert_eq!(proof.body, "<b>x7Kq");
    assert_eq!(proof.headers("content-type"), ["text/plain; charset=utf-8"]);
    assert_eq!(site.at(0).ask("GET /MP_verify_other.txt", &[], "").status, 404);
}

#[test]
fn a_node_votes_without_its_certificate_or_its_port_and_serves_phones_once_it_has_both() {
    let mut site = Site::described();
    let squatter = TcpListener::bind(("127.0.0.1", site.ports[0])).expect("a free port");
    site.cluster.up_again();
    site.await_blocked("a1", "site.key is missing");

    site.certify();
    site.await_open(1);
    site.await_blocked("a1", "in use");
    site.await_addresses("a1", &Value::Null);

    drop(squatter);
    site.await_open(0);
    site.await_addresses("a1", &json!([site.address(0), site.address(1), site.address(2)]));
}

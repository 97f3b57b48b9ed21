//! `status`, `doctor`, the console's picture and the metrics call the public ports of real nodes, all on loopback.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tests::streaming::StreamingCommand;
use tests::{DevCluster, NODES, Ran, eventually, free_base_port, program, run};

/// A dev cluster whose nodes each serve phones at a port of their own.
struct Site {
    cluster: DevCluster,
    addresses: [String; 3],
    /// The cluster's `cluster.toml` without the table `[site]`.
    settings: String,
}

impl Site {
    fn up() -> Site {
        let cluster = DevCluster::up_without_payouts();
        cluster.run("dev down").expect(0);
        let first_port = free_base_port();
        let addresses = [0, 1, 2].map(|offset| format!("127.0.0.1:{}", first_port + offset));
        let settings =
            fs::read_to_string(Path::new(cluster.dir()).join("cluster.toml")).expect("the settings");
        let site = Site { cluster, addresses, settings };
        site.certify("IP:127.0.0.1", 90);
        site.lead_to([0, 1, 2]);
        site.run("dev up").expect(0);
        eventually("all is well", || (site.run("status").code == 0).then_some(()));
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        Path::new(self.cluster.dir()).join(name)
    }

    fn declare(&self, table: &str) {
        fs::write(self.file("cluster.toml"), format!("{}\n[site]\n{table}\n", self.settings))
            .expect("written");
    }

    /// Gives each node the address at this place.
    fn lead_to(&self, places: [usize; 3]) {
        let line = |(node, place): (&str, usize)| format!("nodes.{node} = '{}'\n", self.addresses[place]);
        self.declare(&NODES.into_iter().zip(places).map(line).collect::<String>());
    }

    /// Gives the nodes a new certificate for phones, which commands and nodes trust.
    fn certify(&self, name: &str, days: u32) {
        let mut openssl = Command::new("openssl");
        openssl.args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split(' '));
        openssl.args(["-subj", &format!("/CN={name} {days}"), "-days", &days.to_string()]);
        openssl.args(["-addext", &format!("subjectAltName={name}"), "-addext", "basicConstraints=CA:FALSE"]);
        openssl.args(["-keyout", "new.key", "-out", "new.crt"]).current_dir(self.cluster.dir());
        run(&mut openssl).expect(0);
        let trusted = fs::read_to_string(self.file("trusted.pem")).unwrap_or_default();
        let new = fs::read_to_string(self.file("new.crt")).expect("a certificate");
        fs::write(self.file("trusted.pem"), trusted + &new).expect("written");
        for kind in ["key", "crt"] {
            fs::rename(self.file(&format!("new.{kind}")), self.file(&format!("tls/site.{kind}")))
                .expect("moved");
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(program());
        command.args(line.split(' ')).args(["--dir", self.cluster.dir()]);
        command.env("SSL_CERT_FILE", self.file("trusted.pem"));
        command
    }

    fn run(&self, line: &str) -> Ran {
        run(&mut self.command(line))
    }

    /// Waits until `status` exits with `code` and its JSON shows a state. Returns that JSON.
    fn await_status(&self, what: &str, code: i32, is_reached: impl Fn(&Value) -> bool) -> Value {
        await_json(what, &mut self.command("status -o json"), code, is_reached)
    }

    /// Waits until the public ports of a1, b1 and c1 are in these states. Returns the JSON of `status`.
    fn await_ports(&self, code: i32, states: [&str; 3]) -> Value {
        self.await_status(&format!("the ports are {states:?}"), code, |status| {
            let ports = &status["site"]["ports"];
            NODES.into_iter().zip(states).all(|(node, state)| {
                items(ports)
                    .any(|port| port["is_direct"] == false && port["node"] == node && port["state"] == state)
            })
        })
    }

    fn await_metric(&self, node: &str, sample: &str) {
        let page = || self.cluster.ask((node, "admin"), "GET /metrics", &[], "").body;
        eventually(sample, || page().lines().any(|line| line == sample).then_some(()));
    }

    fn await_failing(&self, place: usize, value: u8) {
        let socket = &self.addresses[place];
        self.await_metric(
            "a1",
            &format!("hongbao_site_failing{{address=\"https://{socket}\",socket=\"{socket}\"}} {value}"),
        );
    }
}

fn await_json(what: &str, command: &mut Command, code: i32, is_reached: impl Fn(&Value) -> bool) -> Value {
    eventually(what, || {
        let ran = run(command);
        println!("{}", ran.out);
        (ran.code == code).then(|| ran.json()).filter(&is_reached)
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn has_problem(picture: &Value, kind: &str) -> bool {
    picture["problems"].as_array().expect("problems").iter().any(|problem| problem["kind"] == kind)
}

fn has_finding(status: &Value, kind: &str) -> bool {
    items(&status["site"]["findings"]).any(|finding| finding["kind"] == kind)
}

/// Checks that one of these findings or notices says `text`.
fn check_says(list: &Value, text: &str) {
    assert!(items(list).any(|item| item["en"].as_str().is_some_and(|en| en.contains(text))), "{list}");
}

#[test]
fn a_public_port_that_phones_cannot_use_is_a_problem_on_every_screen() {
    let mut site = Site::up();
    site.await_ports(0, ["open"; 3]);
    site.run("status").says(0, &["3 of 3 public ports answer as phones expect."]);
    site.await_failing(1, 0);

    // The address is changed and the node not restarted, so nothing listens there.
    site.addresses[1] = format!("127.0.0.1:{}", free_base_port());
    site.lead_to([0, 1, 2]);
    let refused =
        format!("Phones cannot use https://{0} (b1, {0}): it refuses connections", site.addresses[1]);
    site.await_ports(10, ["open", "failing", "open"]);
    let status = site.run("status").expect(10).out;
    assert!(status.contains(&refused), "{status}");
    assert!(status.starts_with("3 of 3 nodes serve."), "{status}");
    let checks = site.run("doctor").expect(10).out;
    assert!(checks.contains(&refused), "{checks}");
    site.await_failing(1, 1);
    let mut console = StreamingCommand::start(&mut site.command("status --watch -o json"));
    console.picture("the port fails", |picture| has_problem(picture, "site_failing"));

    site.lead_to([2, 1, 0]);
    let status = site.await_ports(10, ["failing"; 3]);
    check_says(&status["site"]["findings"], "it leads to c1");
}

#[test]
fn the_certificate_is_judged_as_a_phone_would_and_its_expiry_is_noticed() {
    let site = Site::up();
    let mut stranger = site.command("status -o json");
    stranger.env("SSL_CERT_FILE", site.file("tls/ca.crt"));
    let is_unchecked = |status: &Value| has_finding(status, "site_unchecked");
    let status = await_json("an unknown issuer is only a warning", &mut stranger, 0, is_unchecked);
    check_says(&status["site"]["findings"], "does not trust the certificate's issuer");

    site.certify("DNS:other.test", 90);
    let status = site.await_ports(10, ["failing"; 3]);
    check_says(&status["site"]["findings"], "its certificate is for another name");

    site.certify("IP:127.0.0.1", 10);
    let status = site.await_status("the expiry is a notice", 0, |status| {
        items(&status["notices"]).any(|notice| notice["code"] == "site_certificate_expiring")
    });
    check_says(&status["notices"], "The phones' certificate expires in ");
    site.await_metric("a1", "hongbao_notices{code=\"site_certificate_expiring\"} 1");
}

#[test]
fn a_port_that_is_rightly_closed_is_no_fault_and_a_blocked_one_is() {
    let site = Site::up();
    site.run("zone failover b --force --yes").expect(0);
    site.await_ports(0, ["open", "closed", "open"]);
    let status =
        site.run("status").says(0, &["closed because a node is down, cut off or failed over: 1"]).out;
    assert!(status.contains("hongbao zone restore b") && !status.contains("problem:"), "{status}");
    site.await_metric("b1", "hongbao_user_ports_closed{reason=\"failed_over\"} 1");

    let squatter = TcpListener::bind(&site.addresses[1]).expect("b1 has closed its port");
    site.run("zone restore b --yes").expect(0);
    site.await_status("b1 is blocked", 10, |status| has_finding(status, "site_blocked"));
    let status = site.run("status").expect(10).out;
    assert!(status.contains("problem: b1 cannot listen for users"), "{status}");
    assert!(!status.contains("Phones cannot use https://127.0.0.1:"), "{status}");
    site.await_metric("b1", "hongbao_user_ports_closed{reason=\"blocked\"} 1");

    drop(squatter);
    site.await_ports(0, ["open"; 3]);
    site.run("status").says(0, &["3 of 3 public ports"]);
}

#[test]
fn doctor_names_the_node_to_which_the_shared_address_does_not_lead() {
    let site = Site::up();
    let [a1, b1, _] = &site.addresses;
    site.declare(&format!("shared = ['{a1}']\nnodes.b1 = '{b1}'"));
    let is_warning = |check: &Value| check["check"] == "addresses" && check["verdict"] == "warn";
    let has_warning = |told: &Value| items(&told["checks"]).any(is_warning);
    let told = await_json("doctor warns of an address", &mut site.command("doctor -o json"), 0, has_warning);
    let checks = told["checks"].to_string();
    assert!(checks.contains("phones may not find c1"), "{checks}");
    assert!(!checks.contains("find a1") && !checks.contains("find b1"), "{checks}");
}

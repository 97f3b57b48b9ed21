//! The edge against the OpenAPI description that it serves, as schemathesis judges it.
//!
//! schemathesis makes valid and invalid requests from the description, and follows its links from a shake to an open
//! and from the manifest to a file. `deploy/setup/venv.sh` installs it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tests::{DevCluster, event, free_base_port, here, hongbao, path, run, within};

const DESCRIPTION: &str = "/v1/openapi.json";
/// Longer than the test.
const SLOT_SECONDS: u64 = 600;
/// More than the test opens.
const PACKETS_PER_USER: u32 = 1_000;
const PATIENCE: Duration = Duration::from_secs(60);
const BRAND: &str = r##"
[brand]
title = "Spring"
logo = "logo.svg"
banner = "logo.svg"
background_picture = "logo.svg"
packet_picture = "logo.svg"
share_picture = "logo.svg"
game = "rain"
description = "Tonight"
footer = "Lantern Mart"
win_text = "Yours!"
packet = "#aa0000"
rules = "One account a person."
[brand.links]
1 = "https://aurora.example/"
[terms]
organiser = "Lantern Mart"
contact = "help@lantern.example"
"##;

fn schemathesis() -> PathBuf {
    let mut install = Command::new(here().join("../deploy/setup/venv.sh"));
    let venv = run(install.arg(here().join("edge/openapi/requirements.txt"))).expect(0).out;
    Path::new(venv.trim()).join("bin/schemathesis")
}

/// Builds an event that has every part of a brand, and terms.
fn branded_build(dir: &Path) -> PathBuf {
    event::build(dir, "spring", event::ORDER, PACKETS_PER_USER, &["rain"], &[]);
    let [budget, script, out] = ["spring.csv", "spring.toml", "branded"].map(|name| dir.join(name));
    let plain = std::fs::read_to_string(&script).expect("the script");
    std::fs::write(&script, plain + BRAND).expect("written");
    std::fs::copy(here().join("../deploy/events/party/logo.svg"), dir.join("logo.svg")).expect("copied");
    let inputs = ["--budget", path(&budget), "--script", path(&script)];
    hongbao(&[&["plan", "build", "--scheme", "A", "--out", path(&out)][..], &inputs].concat()).expect(0);
    out
}

/// Starts an event with resources. Returns the session of a user who has won a packet.
fn begin_event(cluster: &DevCluster) -> String {
    let dir = Path::new(cluster.dir());
    let pages = dir.join("pages");
    std::fs::create_dir(&pages).expect("made");
    std::fs::write(pages.join("greeting.txt"), "Happy New Year! 新年快乐！").expect("written");
    cluster.run(&format!("resource publish {} --version 1", path(&pages))).expect(0);
    cluster.run("resource rollout 1 --percent 100 --spread 0").expect(0);
    cluster.begin(&branded_build(dir), SLOT_SECONDS);
    cluster.run("rules set user_interval_ms=0 --yes").expect(0);
    let token = cluster.user(1);
    within(PATIENCE, "a packet is won", || cluster.shake("a1", &token).get("ticket").map(drop));
    token
}

/// Returns true if a HAR file records the answer 200 from an operation. A path's parameter stands for a digest.
fn has_succeeded(har: &Value, edge: &str, operation: &str) -> bool {
    let is_of_operation = |url: &str| {
        let called = url.strip_prefix(edge).and_then(|rest| rest.split('?').next()).unwrap_or_default();
        match operation.strip_suffix("{digest}") {
            Some(folder) => called.starts_with(folder) && !called.ends_with("/manifest"),
            None => called == operation,
        }
    };
    let entries = har["log"]["entries"].as_array().expect("entries");
    let mut successes = entries.iter().filter(|entry| entry["response"]["status"] == 200);
    successes.any(|entry| entry["request"]["url"].as_str().is_some_and(is_of_operation))
}

#[test]
fn the_edge_answers_as_its_openapi_description_says() {
    let mut command = Command::new(schemathesis());
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = DevCluster::up_in(dir, &["--base-port", &free_base_port().to_string()]);
    let token = begin_event(&cluster);
    let edge = format!("https://{}", cluster.field("a1", "edge"));
    let authority = cluster.tls_dir().expect("certificates").join("ca.crt");
    let har_file = Path::new(cluster.dir()).join("calls.har");

    command.current_dir(cluster.dir()).env("no_proxy", "*");
    command.arg("--no-color").arg("--config-file").arg(here().join("edge/openapi/schemathesis.toml"));
    command.args(["run", &format!("{edge}{DESCRIPTION}"), "--checks", "all"]);
    // schemathesis leaves the header out for its calls without a session only if it is spelt so.
    command.args(["--header", &format!("Authorization: Bearer {token}")]);
    command.args(["--tls-verify", path(&authority)]);
    command.args(["--report-har-path", path(&har_file)]);
    run(&mut command).expect(0);

    // Refusals alone would satisfy the description, too.
    let har: Value = serde_json::from_slice(&std::fs::read(&har_file).expect("a report")).expect("JSON");
    let (_, description) = cluster.ask(("a1", "edge"), &format!("GET {DESCRIPTION}"), &[], "").json();
    let operations = description["paths"].as_object().expect("paths").keys();
    // schemathesis does not test the address from which it has read the description.
    for operation in operations.filter(|operation| *operation != DESCRIPTION) {
        assert!(has_succeeded(&har, &edge, operation), "no call of {operation} succeeded");
    }
}

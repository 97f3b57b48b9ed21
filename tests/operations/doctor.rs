//! The day before an event: `hongbao doctor` names what operators have forgotten, and says so when all is well.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tests::event::{ORDER, build};
use tests::payouts::{close_and_release, succeed};
use tests::{DevCluster, eventually, hongbao, path};

const DAY_MS: u64 = 86_400_000;

/// Returns the checks that are not passed, each as `verdict check: detail`. Disks and limits are this machine's own.
fn complaints(cluster: &DevCluster, more: &str, code: i32) -> Vec<String> {
    let told = cluster.run(&format!("doctor{more} -o json")).expect(code).json();
    assert_eq!(told["ready"], code == 0);
    complaints_in(&told)
}

fn complaints_in(told: &Value) -> Vec<String> {
    let lines = told["checks"].as_array().expect("checks").iter();
    let lines =
        lines.map(|line| ["verdict", "check", "detail"].map(|field| line[field].as_str().expect("text")));
    let is_ours = |check: &str| !check.starts_with("disk") && check != "open files";
    let lines = lines.filter(|[verdict, check, _]| *verdict != "ok" && is_ours(check));
    lines.map(|[verdict, check, detail]| format!("{verdict} {check}: {detail}")).collect()
}

fn check(found: &[String], beginnings: &[&str]) {
    for beginning in beginnings {
        assert!(found.iter().any(|line| line.starts_with(beginning)), "no {beginning:?} in {found:#?}");
    }
}

/// Checks that people see the event's name, whether the cluster or the directory has to tell it.
fn check_names(cluster: &DevCluster, build: &Path) {
    let title = r#"gala "A trial""#;
    for line in ["doctor", "doctor --event gala", "deploy status --event gala"] {
        cluster.run(line).says(0, &[title]);
    }
    cluster.run("audit search trial").says(0, &[title]);
    cluster.run("audit search activate -o json").says(0, &["none -> gala, with"]);
    cluster.run("sponsor stop 999 --yes").says(3, &[title]);
    cluster.run("pause --yes").says(2, &["add --event gala if"]);
    hongbao(&["plan", "verify", path(build)]).says(0, &[title]);
}

#[test]
fn the_doctor_finds_what_was_forgotten_before_an_event() {
    let cluster = DevCluster::up();
    cluster.await_backup();
    let mut found = complaints(&cluster, "", 0);
    found.retain(|line| !line.starts_with("warn wrapping"));
    assert_eq!(found, ["warn files: no event is active: add --build to check a build's files"]);
    let build = cluster.build("gala", &[]);
    check(&complaints(&cluster, &format!(" --build {}", path(&build)), 10), &["fail files"]);
    cluster.begin(&build, 600);
    let found = complaints(&cluster, "", 0);
    assert_eq!(found.len(), 3, "{found:#?}");
    assert!(found.iter().all(|line| line.starts_with("warn wrapping")), "{found:#?}");
    check_names(&cluster, &build);

    for line in ["tls issue --days 10", "zone drain b", "key revoke 2 --yes", "pause --yes --event gala"] {
        cluster.run(line).expect(0);
    }
    cluster.run("rules set degrade=L4 switch.opens=off --yes").expect(0);
    assert!(cluster.run("degrade set L4 --ttl 2s --yes").expect(0).err.contains("it stays after the --ttl"));
    assert!(cluster.run("status").out.contains("warning: degrade is L4 until `hongbao degrade set L0"));
    let status = cluster.status_when("a1 shows its new certificate", |status| {
        let report = tests::report_of(status, "a1");
        let times = report["tls"]["expires_ms"].as_u64().zip(report["activity"]["now_ms"].as_u64());
        report["tls"]["is_behind"] == false && times.is_some_and(|(end, now)| end < now + 10 * DAY_MS)
    });
    assert!(status.out.contains("a1: one of its certificates expires in 9 days"), "{}", status.out);
    let page = cluster.ask(("a1", "admin"), "GET /metrics", &[], "").body;
    let left = page.lines().find_map(|line| line.strip_prefix("hongbao_certificate_expires_seconds"));
    let left: f64 = left.and_then(|rest| rest.rsplit(' ').next()?.parse().ok()).expect("a figure");
    assert!((9.9..=10.0).contains(&(left / 86_400.0)), "{left} s");

    let file = Path::new(cluster.dir()).join("cluster.toml");
    let text = fs::read_to_string(&file).expect("readable");
    fs::write(&file, text.replace("treasurers = 1", "treasurers = 2")).expect("written");
    cluster.kill("c1");
    let forgotten = [
        "fail nodes: c1",
        "warn zones: b1: it settles nothing until `hongbao zone undrain b",
        "warn certificates: a1: one of its certificates expires in 9 days",
        "warn certificates: your certificate expires in 9 days",
        "warn cluster.toml: a1",
        r#"warn event: gala "A trial" is paused"#,
        "warn rules: switch.opens is off until `hongbao switch set opens on",
        "warn keys: revoked: 2",
        "fail treasurers",
    ];
    eventually("the others have leaders", || (cluster.run("queue stats").code == 0).then_some(()));
    check(&complaints(&cluster, "", 10), &forgotten);
    cluster.run("doctor").says(10, &["not ready for an event: nodes"]);
}

fn openssl(cluster: &DevCluster, words: &str) {
    let folder = Path::new(cluster.dir()).join("tls");
    tests::run(Command::new("openssl").args(words.split(' ')).current_dir(folder)).expect(0);
}

/// Waits until a1 uses the certificates on its disk, and reports this of them.
fn await_tls_of_a1(cluster: &DevCluster, is_so: impl Fn(&Value) -> bool) {
    eventually("a1 has loaded the certificate", || {
        let status = cluster.run("status -o json").json();
        let tls = &tests::report_of(&status, "a1")["tls"];
        (tls["is_behind"] == false && is_so(tls)).then_some(())
    });
}

#[test]
fn an_edge_certificate_that_expires_lacks_its_key_or_uses_rsa_is_reported_and_stops_no_command() {
    let cluster = DevCluster::up();
    openssl(&cluster, "ecparam -name prime256v1 -genkey -noout -out edge.key");
    openssl(&cluster, "req -x509 -days 5 -subj /CN=edge -key edge.key -out edge.crt");
    await_tls_of_a1(&cluster, |tls| tls["expires_first"] == "edge");
    let said = complaints(&cluster, "", 0).join("\n");
    assert!(said.contains("a1: edge.crt expires in 4 days: replace it"), "{said}");
    assert!(!said.contains("tls issue"), "{said}");
    cluster.run("tls show").says(0, &["a1: the date is that of edge.crt"]);

    openssl(&cluster, "ecparam -name prime256v1 -genkey -noout -out edge.key");
    let is_behind = |status: &Value| tests::report_of(status, "a1")["tls"]["is_behind"] == true;
    cluster
        .status_when("a1 has seen the other key", is_behind)
        .says(0, &["a1: its new certificates are not in use"]);

    let request = "req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=edge -keyout edge.key -out edge.crt";
    openssl(&cluster, request);
    await_tls_of_a1(&cluster, |tls| tls["edge_is_rsa"] == true);
    check(&complaints(&cluster, "", 0), &["warn certificates: a1: its certificate for users has an RSA key"]);
}

#[test]
fn status_shows_the_commit_and_doctor_also_the_formats_that_version_prints() {
    let version = hongbao(&["--version"]).says(0, &["commit", "store ", "ticket file "]).out;
    let (release, formats) = version.trim().split_once(", formats: ").expect("both parts in one line");
    assert_eq!(hongbao(&["-V"]).expect(0).out.trim(), release);

    let cluster = DevCluster::up();
    let status = cluster.run("status").says(0, &[&format!("a1, b1, c1: {release}")]).out;
    assert!(!status.contains("formats"), "{status}");
    assert!(cluster.json("status")["nodes"][0]["report"]["program"]["formats"]["store"].is_u64());
    let checks = cluster.json("doctor")["checks"].to_string();
    assert!(checks.contains(&release.replace("hongbao", "all run")), "{checks}");
    assert!(checks.contains(&format!("all write {formats}")), "{checks}");
}

/// Waits until `doctor` finds nothing but a dev cluster's unwrapped keys. `more` are further options.
fn await_green(cluster: &DevCluster, state: &str, more: &str) {
    eventually(&format!("doctor is green {state}"), || {
        let ran = cluster.run(&format!("doctor{more} -o json"));
        let mut found = complaints_in(&ran.json());
        found.retain(|line| !line.starts_with("warn wrapping"));
        eprintln!("{state}: {found:?}");
        (ran.code == 0 && found.is_empty()).then_some(())
    });
}

fn push(cluster: &DevCluster, build: &Path) {
    cluster.types("deploy keys --build BUILD", build).expect(0);
    succeed(cluster, "deploy push --build BUILD", build);
}

#[test]
#[ignore = "long: two events and a restore"]
fn the_doctor_is_green_in_every_healthy_state_of_an_events_life() {
    let mut first = DevCluster::up();
    let original = build(Path::new(first.dir()), "gala", ORDER, 1, &["early", "late"], &[]);
    push(&first, &original);
    await_green(&first, "before the event", &format!(" --build {}", path(&original)));
    first.begin(&original, 600);
    first.win_and_open("a1", "b1", &first.user(1));
    await_green(&first, "during a slot", "");

    let budget = original.with_extension("csv");
    let joined = "2,2,Bluefin Tea,ESC-2,logo,100,200.00,0.50,5.00,lucky,,2016-01-26\n";
    fs::write(&budget, fs::read_to_string(&budget).expect("readable") + joined).expect("written");
    let gala = original.with_file_name("amended");
    let amend = format!("deploy amend --build BUILD --budget {} --out {} --yes", path(&budget), path(&gala));
    first.types(&amend, &original).expect(0);
    await_green(&first, "after an amendment", "");
    await_green(&first, "with the amended directory", &format!(" --build {}", path(&gala)));

    first.add_node("a2 --storage");
    first.run("kv rebalance --yes").expect(0);
    first.save_backup();
    await_green(&first, "after a rebalance", "");

    let cluster = first.restore(first.save_backup());
    succeed(&cluster, "money catch-up --build BUILD --yes", &gala);
    cluster.run("resume --yes --event gala").expect(0);
    await_green(&cluster, "after a restore", "");

    close_and_release(&cluster, &gala);
    await_green(&cluster, "after the close", "");
    cluster.begin(&cluster.build("finale", &[]), 600);
    await_green(&cluster, "with a past event", "");
    succeed(&cluster, &format!("{} --build BUILD", tests::CHECK_RESTORED), &gala);
    succeed(&cluster, "refund run --build BUILD --yes", &gala);
    await_green(&cluster, "after the refund of a past event", "");
}

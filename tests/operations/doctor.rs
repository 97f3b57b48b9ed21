//! The day before an event: `hongbao doctor` names what operators have forgotten, and says so when all is well.

use std::fs;
use std::path::Path;

use tests::{DevCluster, eventually, hongbao, path};

/// Returns the checks that are not passed, each as `verdict check: detail`. Disks and limits are this machine's own.
fn complaints(cluster: &DevCluster, more: &str, code: i32) -> Vec<String> {
    let told = cluster.run(&format!("doctor{more} -o json")).expect(code).json();
    assert_eq!(told["ready"], code == 0);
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

#[test]
fn the_doctor_finds_what_was_forgotten_before_an_event() {
    let cluster = DevCluster::up();
    let mut found = complaints(&cluster, "", 0);
    found.retain(|line| !line.starts_with("warn wrapping"));
    assert_eq!(found, ["warn files: no event is active: add --build to check a build's files"]);
    let build = cluster.build("gala", &[]);
    check(&complaints(&cluster, &format!(" --build {}", path(&build)), 10), &["fail files"]);
    cluster.begin(&build, 600);
    let found = complaints(&cluster, "", 0);
    assert_eq!(found.len(), 3, "{found:#?}");
    assert!(found.iter().all(|line| line.starts_with("warn wrapping")), "{found:#?}");

    for line in ["tls issue --days 10", "zone drain b", "key revoke 2 --yes", "pause --yes --event gala"] {
        cluster.run(line).expect(0);
    }
    cluster.run("rules set degrade=L4 switch.opens=off --yes").expect(0);
    assert!(cluster.run("degrade set L4 --ttl 2s --yes").expect(0).err.contains("it stays after the --ttl"));
    assert!(cluster.run("status").out.contains("warning: degrade is L4 until `hongbao degrade set L0`"));
    eventually("a1 shows its new certificate", || {
        cluster.run("status").out.contains("a1: one of its certificates expires in 9 days").then_some(())
    });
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
        "warn zones: b1: it settles nothing until `hongbao zone undrain b`",
        "warn certificates: a1: one of its certificates expires in 9 days",
        "warn certificates: your certificate expires in 9 days",
        "warn cluster.toml: a1",
        "warn event: gala is paused",
        "warn rules: switch.opens is off until `hongbao switch set opens on`",
        "warn keys: revoked: 2",
        "fail treasurers",
    ];
    eventually("the others have leaders", || (cluster.run("queue stats").code == 0).then_some(()));
    check(&complaints(&cluster, "", 10), &forgotten);
    cluster.run("doctor").says(10, &["not ready for an event: nodes"]);
}

#[test]
fn status_and_doctor_show_the_commit_and_the_formats_that_version_prints() {
    let version = hongbao(&["--version"]).says(0, &["commit", "store ", "ticket file "]).out;
    let (release, formats) = version.trim().split_once(", formats: ").expect("both parts in one line");
    assert_eq!(hongbao(&["-V"]).expect(0).out.trim(), release);

    let cluster = DevCluster::up();
    cluster.run("status").says(0, &[&format!("a1, b1, c1: {}", version.trim())]);
    let checks = cluster.json("doctor")["checks"].to_string();
    assert!(checks.contains(&release.replace("hongbao", "all run")), "{checks}");
    assert!(checks.contains(&format!("all write {formats}")), "{checks}");
}

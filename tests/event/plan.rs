//! The planner from the command line: exit codes, findings with file and line, and nothing left
//! behind; and the benchmarks by which it sizes an event.
//!
//! Not here: each finding, each flipped bit, and equal bytes of equal seeds;
//! `payment/plan/src/tests` has those.

use std::fs;
use std::path::Path;

use serde_json::json;
use tests::{Ran, here, hongbao, path};

fn build(dir: &Path, more: &[&str]) -> Ran {
    let [budget, script, out] = ["budget.csv", "script.toml", "out"].map(|name| dir.join(name));
    let inputs = ["--budget", path(&budget), "--script", path(&script), "--out", path(&out)];
    hongbao(&[&["plan", "build", "--scheme", "A", "-o", "json"][..], &inputs, more].concat())
}

/// The sample's budget and script in a directory of their own, with one text in each changed.
fn inputs(budget: [&str; 2], script: [&str; 2]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, [from, to]) in [("budget.csv", budget), ("script.toml", script)] {
        let text = fs::read_to_string(here().join("../deploy/events/spring").join(name)).expect("the sample");
        assert!(text.contains(from), "{from:?} is not in {name}");
        fs::write(dir.path().join(name), text.replacen(from, to, 1)).expect("written");
    }
    dir
}

#[test]
fn all_findings_come_in_one_run_which_leaves_nothing_behind() {
    let dir = inputs([",logo,", ",banner,"], ["\"1900-warm-up\" = 10", "\"1900-warm-up\" = 11"]);
    build(dir.path(), &[]).says(2, &["budget.csv:", "banner", "script.toml:"]);
    assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 2, "something was left behind");
}

#[test]
fn the_sample_event_builds_to_the_fen_and_verifies_until_a_bit_is_flipped() {
    let dir = inputs(["", ""], ["", ""]);
    let built = build(dir.path(), &["--seed", "9"]).expect(0).json();
    let sums = (built["records"].as_u64(), built["total_fen"].as_u64());
    assert_eq!(sums, (Some(1_508_000), Some(188_468_958)));
    for field in ["files", "keys", "bytes", "seconds"] {
        assert!(built[field].as_f64().is_some_and(|n| n > 0.0), "{field}: {}", built[field]);
    }
    build(dir.path(), &[]).expect(4);

    let out = dir.path().join("out");
    let verify = || hongbao(&["plan", "verify", path(&out), "--full", "-o", "json"]);
    assert_eq!(verify().expect(0).json()["records"], built["records"]);
    let file = out.join("files/000000.hbt");
    let mut bytes = fs::read(&file).expect("a ticket file");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).expect("written");
    verify().expect(8);
}

#[test]
fn init_writes_a_plan_that_builds_and_shows_its_accounts() {
    for (flags, name) in [(&[][..], "budget.csv"), (&["--xlsx"], "budget.xlsx")] {
        let dir = tempfile::tempdir().expect("a directory");
        let event = dir.path().join("event");
        hongbao(&[&["plan", "init", path(&event)], flags].concat()).says(0, &[name, "plan check"]);
        let [budget, script, out] = [name, "script.toml", "out"].map(|name| event.join(name));
        let inputs = ["--budget", path(&budget), "--script", path(&script), "--out", path(&out)];
        let built = hongbao(&[&["plan", "build", "--scheme", "A", "-o", "json"][..], &inputs].concat());
        let built = built.expect(0).json();
        assert_eq!(built["total_fen"], 277_838);
        assert_eq!(built["warnings"].as_array().map(Vec::len), Some(1), "that of the sample rows: {built}");
        hongbao(&["plan", "verify", "--full", path(&out)]).expect(0);
        hongbao(&["plan", "show", "--batches", path(&out)]).says(0, &["account", "ESC-103"]);
    }
}

#[test]
fn one_workbook_warns_of_its_samples_and_builds_without_a_script() {
    for (language, sum, warning) in
        [("zh", "共 2,778.38 元", "示例行"), ("en", "2,778.38 yuan", "sample row")]
    {
        let dir = tempfile::tempdir().expect("a directory");
        hongbao(&["plan", "init", path(dir.path()), "--xlsx", "--lang", language]).expect(0);
        assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 1);
        let [budget, out] = ["budget.xlsx", "out"].map(|name| dir.path().join(name));
        let checked =
            hongbao(&["plan", "check", "--budget", path(&budget), "--lang", language]).expect(0).out;
        assert!(checked.contains(sum), "{checked}");
        assert!(checked.contains(warning), "{checked}");
        hongbao(&["plan", "build", "--budget", path(&budget), "--out", path(&out)]).expect(0);
        hongbao(&["plan", "verify", "--full", path(&out)]).expect(0);
    }
}

#[test]
fn findings_about_a_budget_come_in_the_chosen_language() {
    let dir = inputs([",logo,", ",banner,"], ["", ""]);
    build(dir.path(), &["--lang", "zh"]).says(2, &["单元格 E", "红包类型 \"banner\" 无法识别"]);
}

#[test]
fn init_overwrites_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("script.toml"), "mine").expect("written");
    hongbao(&["plan", "init", path(dir.path())]).says(4, &["script.toml exists"]);
    assert_eq!(fs::read_to_string(dir.path().join("script.toml")).expect("still there"), "mine");
    assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 1, "something was left behind");
}

#[test]
fn init_writes_nothing_among_a_clusters_secrets() {
    let dir = tempfile::Builder::new().prefix("gala").tempdir().expect("a directory");
    let nodes = ["--node", "a1=127.0.0.1", "--node", "b1=127.0.0.2", "--node", "c1=127.0.0.3"];
    hongbao(&[&["cluster", "init", "--dir", path(dir.path())][..], &nodes].concat()).expect(0);
    hongbao(&["plan", "init", path(dir.path())]).says(4, &["is a cluster's directory"]);
    assert!(!dir.path().join("budget.csv").exists());
}

/// Sizes the sample event, in which a user may win one packet of each sponsor and `claims` in all.
fn size_sample(claims: u32, users: u64) -> String {
    let dir = inputs(["", ""], ["claims_per_user = 3", &format!("claims_per_user = {claims}")]);
    let [budget, script, file] =
        ["budget.csv", "script.toml", "figures.json"].map(|name| dir.path().join(name));
    let cost = json!({
        "what": "", "clients": 1, "seconds": 1, "ops": 1, "ops_per_second": 1, "p50_us": 1, "p99_us": 1,
        "max_us": 1, "server_us_per_op": 30, "errors": 0,
    });
    let figures =
        json!({ "processors": 2, "shakes": cost, "connections": cost, "opens": cost, "settled": cost });
    fs::write(&file, figures.to_string()).expect("written");
    let event = ["plan", "capacity", "--budget", path(&budget), "--script", path(&script), "--scheme", "A"];
    hongbao(&[&event[..], &["--measured", path(&file), "--users", &users.to_string()]].concat()).expect(0).out
}

#[test]
fn sizing_warns_if_the_users_cannot_win_all_packets() {
    // The sample has 1,508,000 packets, of which the largest sponsor gives 142,000.
    for (claims, needed, written) in [(3, 502_667, "502,667"), (30, 142_000, "142,000")] {
        let too_few = size_sample(claims, needed - 1);
        assert!(too_few.contains(&format!("at least {written} users take part")), "{too_few}");
        let enough = size_sample(claims, needed);
        assert!(!enough.contains("users take part"), "{enough}");
    }
}

#[test]
fn sizing_warns_if_the_crowd_exceeds_wechats_quota_of_logins() {
    let too_many = size_sample(3, 1_300_000);
    assert!(too_many.contains("warning: the crowd needs 100,000 logins a minute"), "{too_many}");
    let fitting = size_sample(3, 650_000);
    assert!(!fitting.contains("WeChat"), "{fitting}");
}

#[test]
fn sizing_warns_if_a_slot_releases_packets_faster_than_the_users_shake() {
    // The sample's main rain releases 420 packets a second.
    let too_few = size_sample(3, 419);
    assert!(too_few.contains("warning: slot 2230-main-rain releases"), "{too_few}");
    let enough = size_sample(3, 420);
    assert!(!enough.contains("faster than the users shake"), "{enough}");
}

/// Settlement is measured by the queue that the switch has let fill: both directions of it have to work.
#[test]
#[ignore = "long: takes the whole machine"]
fn a_machine_is_measured_and_an_event_sized_by_its_figures() {
    let mut figures = hongbao(&["bench", "capacity", "--seconds", "1", "-o", "json"]).expect(0).json();
    for what in ["shakes", "connections", "opens", "settled"] {
        for figure in ["ops_per_second", "server_us_per_op"] {
            assert!(figures[what][figure].as_f64().is_some_and(|n| n > 0.0), "{what}: {figures:#}");
        }
    }
    let slowest = &figures["arrivals"][0];
    for what in ["shakes", "opens", "settled_opens"] {
        let count = |figure: &str| slowest[what][figure].as_u64().expect("a count");
        assert!((400..600).contains(&(count("ops") + count("errors"))), "{what}: {figures:#}");
    }
    let per_entry = |opens: &serde_json::Value| opens["opens_per_entry"].as_f64().expect("a number");
    assert!(per_entry(&slowest["opens"]) < per_entry(&figures["opens"]), "{figures:#}");
    figures["processors"] = 2.into();
    let dir = inputs(["", ""], ["", ""]);
    let [budget, script, file] =
        ["budget.csv", "script.toml", "figures.json"].map(|name| dir.path().join(name));
    fs::write(&file, figures.to_string()).expect("written");
    let sized = |users: &str| {
        let words =
            ["plan", "capacity", "--budget", path(&budget), "--script", path(&script), "--scheme", "A"];
        hongbao(&[&words[..], &["--measured", path(&file), "--users", users, "-o", "json"]].concat())
    };
    let nodes = |users| sized(users).expect(0).json()["nodes_per_zone"].as_u64().expect("a number");
    assert_eq!(nodes("1000"), 1);
    assert!(1 < nodes("1000000"));
    sized("10000000000").says(7, &["nodes per zone", "user_interval_ms"]);
    figures["opens"]["errors"] = figures["opens"]["ops"].clone();
    fs::write(&file, figures.to_string()).expect("written");
    let warned = sized("1000").expect(0).err;
    assert!(warned.contains("warning: 50 % of the opens"), "{warned}");
    fs::write(&file, "{}").expect("written");
    sized("1000").says(2, &["figures.json", "measure again"]);
}

#[test]
#[ignore = "long: takes the whole machine"]
fn nodes_serve_opens_before_shakes_to_a_crowd_that_is_too_large() {
    let report = hongbao(&["bench", "overload", "--users", "4500", "-o", "json"]).expect(0).json();
    let crowded = |call: &str, figure: &str| report["crowded"][call][figure].as_f64().expect("a number");
    assert!(crowded("shakes", "ops") > 0.0, "{report:#}");
    assert!(crowded("opens", "ops") > 0.0, "{report:#}");
    assert!(crowded("opens", "errors") <= crowded("shakes", "errors"), "{report:#}");
}

//! Drills run from the unpacked package, outside the checkout.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tests::{Ran, here, program, run};

const SAMPLE: &str = "--budget usr/share/hongbao/events/spring/budget.csv \
                      --script usr/share/hongbao/events/spring/script.toml";

/// Returns a directory with the unpacked package of the programs under test.
fn unpacked() -> TempDir {
    let dir = tempfile::tempdir().expect("tempdir");
    let package = dir.path().join("hongbao.deb");
    let mut build = Command::new(here().join("../deploy/debian/build.sh"));
    run(build.arg(program()).arg(&package).env("DPKG_DEB_COMPRESSOR_TYPE", "none")).expect(0);
    run(Command::new("dpkg-deb").arg("--extract").arg(&package).arg(dir.path())).expect(0);
    dir
}

/// Runs a command line of this `hongbao` in `dir`.
fn run_in(dir: &Path, hongbao: &Path, line: &str) -> Ran {
    run(Command::new(hongbao).args(line.split_whitespace()).current_dir(dir))
}

#[test]
fn a_partition_drill_runs_on_the_sample_event_from_the_unpacked_package() {
    let dir = unpacked();
    let line = format!("drill run zone-cut-off {SAMPLE} --scheme A --report drill.html --lang zh -o json");
    let report = run_in(dir.path(), &dir.path().join("usr/bin/hongbao"), &line).expect(0).json();
    assert_eq!(report["faults"]["partition"], 1);
    assert_eq!(report["scale"]["event"]["packets"], 1_508_000);
    assert_eq!(report["scale"]["event"]["struck_slot"], "2230-main-rain");

    let zones = report["users"]["zones"].as_array().expect("zones");
    assert_eq!(zones[1]["zone"], "b", "{zones:?}");
    assert!(zones.iter().all(|zone| zone["opens"]["longest_ms"].as_u64() > Some(0)), "{zones:?}");
    let slots = report["left_behind"]["slots"].as_array().expect("slots");
    assert_eq!(slots.len(), 2);
    assert!(slots.iter().all(|slot| slot["estimate"]["amount_fen"].is_u64()), "{slots:?}");
    let page = fs::read_to_string(dir.path().join("drill.html")).expect("a report");
    for words in ["可用区 b 对手机关闭端口", "无需任何操作", "若实际活动中的故障与演练中一样长"]
    {
        assert!(page.contains(words), "{words:?} is not in {page}");
    }
}

#[test]
#[ignore = "long: simulates fifteen nodes"]
fn a_drill_runs_on_a_cluster_with_separate_roles_whose_secrets_are_elsewhere() {
    let dir = tempfile::tempdir().expect("tempdir");
    let drill = |line: &str| run_in(dir.path(), &program(), line).expect(0);
    let roles = ["access", "access", "opener", "settler", "voter+control"];
    let mut init = "cluster init --dir gala".to_owned();
    for zone in ["a", "b", "c"] {
        let node = |(number, roles)| format!(" --node {zone}{number}={zone}{number}.invalid={roles}");
        init.extend((1..).zip(roles).map(node));
    }
    drill(&init);
    fs::rename(dir.path().join("gala/cluster.toml"), dir.path().join("cluster.toml")).expect("moved");
    fs::remove_dir_all(dir.path().join("gala")).expect("removed");
    let file = "title = \"A voter loses its disk\"\n[event]\nslots = 1\nheal = \"1 s\"\n\
                [[fault]]\nat = \"slot 1 + 2 s\"\nfor = \"2 s\"\nkind = \"lose-disk\"\nwhere = [\"b5\"]\n";
    fs::write(dir.path().join("disk.toml"), file).expect("written");

    let report = drill("drill run disk.toml --cluster cluster.toml -o json").json();
    assert_eq!(report["nodes"], 15);
    let steps = report["steps"].to_string();
    assert!(steps.contains("hongbao kv member replace b5"), "{steps}");
}

#[test]
fn shipped_drills_are_listed_and_printed_outside_the_checkout() {
    let dir = tempfile::tempdir().expect("tempdir");
    let drill = |line| run_in(dir.path(), &program(), line);
    let folder = here().join("../deploy/drills");
    let listed = drill("drill list").says(0, &["zone-cut-off"]);
    assert_eq!(listed.out.lines().count(), fs::read_dir(&folder).expect("the drills").count());
    let file = fs::read_to_string(folder.join("zone-kill.toml")).expect("a drill");
    assert_eq!(drill("drill show zone-kill").expect(0).out, file);
    drill("drill run zone-kil").says(3, &["did you mean \"zone-kill\"?"]);
    drill("drill run partition").says(3, &["\"zone-cut-off\""]);
    drill("drill run zone-kill --seeds 0").says(2, &["--seeds"]);
    drill("drill run zone-kill --report missing/drill.html").says(3, &["create the folder missing"]);
}

#[test]
fn a_wrong_event_is_refused_as_the_planner_would_before_anything_runs() {
    let events = here().join("../deploy/events");
    let drill = |files: &str| run_in(&events, &program(), &format!("drill run zone-kill {files}"));
    let spring = "--budget spring/budget.csv --script spring/script.toml";
    drill(&format!("{spring} --scheme C")).says(2, &["no scheme \"C\"; it has A, B"]);
    drill(spring).says(2, &["--scheme"]);
    let swapped = "--budget spring/script.toml --script spring/budget.csv";
    let checked = run_in(&events, &program(), &format!("plan check {swapped}")).expect(2);
    let finding = checked.err.lines().next().expect("a finding").trim_start_matches("hongbao: ");
    drill(&format!("{swapped} --scheme A")).says(2, &[finding]);
}

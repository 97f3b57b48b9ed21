//! Tests the simulator's command line: equal traces in two processes, a fixed set of seeds, and a mutant that
//! must be detected.
//!
//! Invariant: a test expects of a seed only what every seed must do.

#[path = "seeds/weeks.rs"]
mod weeks;

use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_hongbao-sim");
const SCHEDULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/faults");

/// Runs a command line, which must end with this code; returns its output, and all that it said.
fn run(line: &str, code: i32) -> (String, String) {
    let ran = Command::new("sh").args(["-c", line]).output().expect("a shell starts");
    let out = String::from_utf8_lossy(&ran.stdout);
    let err = String::from_utf8_lossy(&ran.stderr);
    assert_eq!(ran.status.code(), Some(code), "{line}\n{out}\n{err}");
    (out.to_string(), format!("{out}\n{err}"))
}

#[test]
fn the_same_seed_gives_the_same_trace_in_two_processes_over_rocksdb_too() {
    run(&format!("{PROGRAM} meta --seed 1 --seeds 3"), 0);
    run(&format!("{PROGRAM} meta --seed 4 --engine rocks"), 0);
}

#[test]
fn a_fixed_set_of_seeds_holds_every_invariant() {
    let (out, said) = run(&format!("{PROGRAM} run --seed 3 --seeds 9 -o json"), 0);
    assert_eq!(out.lines().count(), 9, "one object a seed:\n{said}");
}

#[test]
#[ignore = "long: 150 nodes"]
fn an_event_on_150_nodes_holds_every_invariant() {
    let (out, said) = run(
        &format!("{PROGRAM} run --seed 3 --scenario event --nodes-per-zone 50 --moves --calm -o json"),
        0,
    );
    let summary: serde_json::Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(summary["nodes"], 150, "{said}");
    assert_eq!(summary["scenario"], "event", "{said}");
    assert!(summary["faults"]["groups-moved"].as_u64() > Some(0), "{said}");
}

#[test]
fn a_claim_from_a_replaced_plan_is_detected() {
    let scenario = format!("--scenario event --schedule '{SCHEDULES}/amendments.json'");
    let (_, said) = run(&format!("{PROGRAM} run {scenario} --mutant claim-ignores-amendment"), 11);
    assert!(said.contains("outside the plan in force"), "{said}");
}

#[test]
fn a_broken_invariant_ends_with_exit_code_11_and_the_command_that_repeats_it() {
    let words = "run --seed 3 --calm --scenario event --mutant delete-forgotten --with follower";
    let (_, said) = run(&format!("{PROGRAM} {words}"), 11);
    assert!(said.contains(&format!("replay: hongbao-sim {words}")), "{said}");
}

#[test]
fn a_seed_whose_process_is_killed_is_a_failure_of_the_simulator_and_has_its_line() {
    // Such a run needs minutes. The kernel kills it after a second of processor time.
    let large = "--nodes-per-zone 50";
    let starved = format!("ulimit -t 1; exec {PROGRAM} run --seed 1 --seeds 2 {large} --jobs 1 -o json");
    let (out, said) = run(&starved, 13);
    assert!(said.contains("the simulator itself failed in these seeds: 1 2"), "{said}");
    assert!(!said.contains("broken"), "{said}");
    assert_eq!(out.lines().count(), 2, "one object a seed: {said}");
    for (line, seed) in out.lines().zip(1..) {
        let summary: serde_json::Value = serde_json::from_str(line).expect("JSON");
        assert_eq!(summary["ok"], false, "{said}");
        assert_eq!(summary["replay"], format!("hongbao-sim run --seed {seed} {large}"), "{said}");
        let why = summary["simulator_failure"].as_str().expect("a sentence");
        assert!(why.contains("SIGKILL"), "{said}");
    }
}

#[test]
fn a_broken_seed_is_shrunk_to_the_faults_it_needs() {
    let least = std::env::temp_dir().join(format!("hongbao-sim-least-{}.json", std::process::id()));
    let out = least.display();
    let scenario = format!("--scenario queue --schedule '{SCHEDULES}/producers.json'");
    let (_, said) = run(
        &format!("{PROGRAM} shrink --seed 3 {scenario} --mutant delete-forgotten --runs 6 --out {out}"),
        0,
    );
    assert!(said.contains("0 of 5 faults"), "{said}");
    let left = std::fs::read_to_string(&least).expect("the schedule that is left");
    let left: serde_json::Value = serde_json::from_str(&left).expect("JSON");
    // This mutant shows without any fault.
    assert_eq!(left, serde_json::json!({ "faults": [], "commands": [] }));
    std::fs::remove_file(&least).expect("removed");
}

//! Tests the simulator's command line: equal traces in two processes, a fixed set of seeds, and a mutant that
//! must be detected.

use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_hongbao-sim");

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
fn a_seed_with_amendments_holds_every_invariant_and_counts_them() {
    let (out, said) = run(&format!("{PROGRAM} run --seed 10 --amend --calm --engine memory -o json"), 0);
    let summary: serde_json::Value = serde_json::from_str(&out).expect("JSON");
    assert!(summary["amendments"].as_u64() > Some(0), "{said}");
}

#[test]
fn a_seed_in_which_groups_move_under_faults_holds_every_invariant() {
    let (out, said) = run(&format!("{PROGRAM} run --seed 2 --moves --engine memory -o json"), 0);
    let summary: serde_json::Value = serde_json::from_str(&out).expect("JSON");
    let verdicts = summary["invariants"].as_array().expect("verdicts");
    let placement = verdicts.iter().find(|verdict| verdict["id"] == "placement").expect("a verdict");
    // A cluster has at most six groups, each with one set of voters until it moves.
    assert!(Some(6) < placement["checked"].as_u64(), "{placement}\n{said}");
}

#[test]
fn a_payer_whose_wall_clock_has_passed_the_deadline_may_send_until_event_time_does() {
    // In this seed, c1 pays shortly before the deadline while its wall clock is 2.8 s ahead.
    run(&format!("{PROGRAM} run --seed 1798800842"), 0);
}

#[test]
#[ignore = "long: 150 nodes"]
fn an_event_on_150_nodes_holds_every_invariant() {
    let (out, said) = run(&format!("{PROGRAM} run --seed 3 --nodes-per-zone 50 --moves --calm -o json"), 0);
    let summary: serde_json::Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(summary["nodes"], 150, "{said}");
    assert_eq!(summary["scenario"], "event", "{said}");
}

#[test]
fn a_claim_from_a_replaced_plan_is_detected() {
    let (_, said) = run(&format!("{PROGRAM} run --seed 2 --calm --mutant claim-ignores-amendment"), 11);
    assert!(said.contains("outside the plan in force"), "{said}");
}

#[test]
fn a_broken_invariant_ends_with_exit_code_11_and_the_command_that_repeats_it() {
    let (_, said) = run(&format!("{PROGRAM} run --seed 3 --mutant delete-forgotten"), 11);
    assert!(said.contains("replay: hongbao-sim run --seed 3 --mutant delete-forgotten"), "{said}");
}

#[test]
fn a_seed_that_ends_without_a_verdict_is_a_broken_one_and_has_its_line() {
    // Less memory (in KiB) than a run needs: it is aborted, as by a panic while a panic is handled.
    let starved = format!("ulimit -d 16000; exec {PROGRAM} run --seed 1 --seeds 2 --jobs 1 -o json");
    let (out, said) = run(&starved, 11);
    assert_eq!(out.lines().count(), 2, "one object a seed: {said}");
    for (line, seed) in out.lines().zip(1..) {
        let summary: serde_json::Value = serde_json::from_str(line).expect("JSON");
        assert_eq!(summary["ok"], false, "{said}");
        assert_eq!(summary["replay"], format!("hongbao-sim run --seed {seed}"), "{said}");
        let why = summary["invariants"][0]["detail"].as_str().expect("a sentence");
        assert!(why.contains("SIGABRT"), "{said}");
    }
}

#[test]
fn a_broken_seed_is_shrunk_to_the_faults_it_needs() {
    let least = std::env::temp_dir().join(format!("hongbao-sim-least-{}.json", std::process::id()));
    let out = least.display();
    run(&format!("{PROGRAM} shrink --seed 3 --mutant delete-forgotten --runs 6 --out {out}"), 0);
    let left = std::fs::read_to_string(&least).expect("the schedule that is left");
    let left: serde_json::Value = serde_json::from_str(&left).expect("JSON");
    // This mutant shows without any fault.
    assert_eq!(left, serde_json::json!({ "faults": [], "commands": [] }));
    std::fs::remove_file(&least).expect("removed");
}

//! Commands, flags, routes, JSON fields, settings and metrics of each release are still there. New ones are welcome.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use tests::{free_base_port, path, program, run};

use super::samples::Release;

/// Reads a list: each name with the types that it was seen with. `null` says nothing about a type.
fn parse(list: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for line in list.lines() {
        let (name, kind) = line.split_once(" : ").unwrap_or((line, "null"));
        names.entry(name).or_default().extend(Some(kind).filter(|kind| *kind != "null"));
    }
    names
}

/// Returns a sentence for each pinned name that is gone, or has another type.
fn broken(pinned: &str, today: &str) -> Vec<String> {
    let today = parse(today);
    let mut findings = Vec::new();
    for (name, types) in parse(pinned) {
        match today.get(name) {
            None => findings.push(format!("{name} is gone")),
            Some(found) if found.is_empty() => {}
            Some(found) => {
                findings.extend(types.difference(found).map(|kind| format!("{name} is no {kind}")))
            }
        }
    }
    findings
}

#[test]
fn every_name_of_every_release_is_still_there() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let out = dir.path().join("today");
    let mut pin = Command::new("python3");
    pin.arg("-B").arg(tests::here().join("release/pin.py")).arg(program());
    pin.args([path(&out), "--names-only", "--base-port", &free_base_port().to_string()]);
    pin.args(["--storage-port", &free_base_port().to_string()]);
    // The script makes its own false clock, and Python cannot sleep under one.
    run(pin.env_remove("LD_PRELOAD")).expect(0);

    let pinned = Release::ALL.map(|release| release.read("names.txt")).concat();
    let today = fs::read_to_string(out.join("names.txt")).expect("written");
    let findings = broken(&pinned, &today);
    assert!(findings.is_empty(), "programs rely on these names; keep them:\n{}", findings.join("\n"));
}

#[test]
fn a_name_may_be_added_but_neither_removed_nor_given_another_type() {
    let pinned = "flag status --dir\njson status .user : number\njson status .problem : null\n";
    let grown = format!("{pinned}flag status --new\njson status .problem : string\n");
    assert_eq!(broken(pinned, &grown), [""; 0]);
    assert_eq!(broken(pinned, &pinned.replace("--dir", "--folder")), ["flag status --dir is gone"]);
    assert_eq!(broken(pinned, &pinned.replace("number", "string")), ["json status .user is no number"]);
}

//! Every control record and every operation of the store has product code that writes it.

use crate::source::{files, functions, report, split};

/// Finds what is stored by no product code, and so only read in vain or written by tests.
#[test]
fn every_control_record_and_every_operation_has_a_writer() {
    const KEYS: &str = "base/ticket/src/control.rs";
    const OPERATIONS: &str = "kvsvr/src/api.rs";
    let sources = files(".rs");
    let text =
        |wanted: &str| sources.iter().find(|(path, _)| path == wanted).map_or("", |(_, text)| text.as_str());
    // Records and rows are written outside the stores.
    let stores = ["base/", "kvsvr/", "queue/", "sim/", "tests/"];
    let outside = sources.iter().filter(|(path, _)| !stores.iter().any(|store| path.starts_with(store)));
    let writers: Vec<&str> = outside.map(|(path, text)| split(path, text).0).collect();
    let mut findings = Vec::new();

    let made = functions(split(KEYS, text(KEYS)).0).into_iter().map(|function| function.name);
    let made = made.filter(|name| name.ends_with("_key")).map(|name| format!("{name}("));
    let fixed = text(KEYS).lines().filter_map(|line| line.strip_prefix("pub const ")?.split(':').next());
    let fixed = fixed.filter(|name| name.ends_with("_KEY")).map(str::to_owned);
    let keys: Vec<String> = made.chain(fixed).collect();
    assert!(keys.len() >= 8, "the keys of control records are not in {KEYS}: {keys:?}");
    for key in keys {
        let mut named = writers.iter().filter(|text| text.contains(&key));
        // Ways to write with `access::records`, or in a procedure; reading alone is not enough.
        let writes = ["::put(", "[put(", "compare_and_set(", "records::update(", "Decision::new(writes"];
        if !named.any(|text| writes.iter().any(|write| text.contains(write))) {
            findings.push(format!("{KEYS}: no product code writes under {key}"));
        }
    }
    for operations in ["ControlOp", "DataOp"] {
        let variants = variants(text(OPERATIONS), operations);
        assert!(!variants.is_empty(), "{OPERATIONS} has no enum {operations}");
        let made = variants.iter().map(|variant| format!("{operations}::{variant}"));
        let unmade = made.filter(|operation| !writers.iter().any(|text| text.contains(operation)));
        findings.extend(unmade.map(|operation| format!("{OPERATIONS}: no product code makes a {operation}")));
    }
    report("a record or an operation without a writer: delete it", &findings);
}

fn variants<'t>(text: &'t str, name: &str) -> Vec<&'t str> {
    let body = text.split(&format!("enum {name} {{\n")).nth(1).and_then(|rest| rest.split("\n}").next());
    let lines = body.unwrap_or_default().lines().filter_map(|line| line.strip_prefix("    "));
    lines
        .filter(|line| line.starts_with(|first: char| first.is_ascii_uppercase()))
        .filter_map(|line| line.split([' ', '(', ',', '{']).next())
        .collect()
}

#[test]
fn variants_are_found() {
    let text = "pub enum Op {\n    /// Text.\n    Put(Bytes),\n    Add { key: Bytes },\n}\n";
    assert_eq!(variants(text, "Op"), ["Put", "Add"]);
}

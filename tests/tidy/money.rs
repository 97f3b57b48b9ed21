//! Rules of the money path: functions that move or count money assert, and no record is without a
//! writer.

use crate::source::{code, files, functions, report, split};

/// Functions that move or count money. Each has two assertions or more that are kept in production.
const MONEY: &[(&str, &[&str])] = &[
    ("payment/src/fund.rs", &["fund"]),
    ("payment/src/books.rs", &["settle"]),
    ("payment/src/ledger.rs", &["legs", "post"]),
    ("payment/src/refund.rs", &["outlook", "refund"]),
    ("payment/src/refund/statement.rs", &["statement", "shares"]),
    ("payment/src/settle/batch.rs", &["settle"]),
    ("payment/src/reconcile/credit.rs", &["pay", "book"]),
    ("payment/src/open.rs", &["verify"]),
    ("base/ticket/src/money.rs", &["parse_yuan"]),
    ("payment/plan/src/apportion.rs", &["apportion", "divide", "add_cells"]),
    ("payment/plan/src/amount.rs", &["sub_budgets", "amounts", "spread"]),
];

/// Assertions that production keeps.
fn assertions(body: &[&str]) -> usize {
    let kept = ["assert!(", "assert_eq!(", "assert_ne!("];
    let lines = body.iter().map(|line| code(line)).filter(|line| !line.contains("debug_assert"));
    lines.filter(|line| kept.iter().any(|assertion| line.contains(assertion))).count()
}

#[test]
fn functions_that_move_money_assert_twice() {
    let sources = files(".rs");
    let mut findings = Vec::new();
    for (path, names) in MONEY {
        let text = sources.iter().find(|(found, _)| found == path).map_or("", |(_, text)| text.as_str());
        let found = functions(split(path, text).0);
        for name in *names {
            let same: Vec<_> = found.iter().filter(|function| function.name == *name).collect();
            if same.is_empty() {
                findings.push(format!("{path}: no function {name}; correct the list in tests/tidy/money.rs"));
            }
            for function in same.iter().filter(|function| assertions(&function.body) < 2) {
                findings.push(format!(
                    "{path}:{}: {name} moves or counts money without two assertions",
                    function.line
                ));
            }
        }
    }
    report("money moves without two assertions", &findings);
}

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
        let writes = ["::put(", "[put(", "compare_and_set(", "Decision { writes"];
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
fn assertions_and_variants_are_found() {
    let body = ["assert!(a);", "debug_assert!(b);", "// assert!(c);", "assert_eq!(d, e);"];
    assert_eq!(assertions(&body), 2);
    let text = "pub enum Op {\n    /// Text.\n    Put(Bytes),\n    Add { key: Bytes },\n}\n";
    assert_eq!(variants(text, "Op"), ["Put", "Add"]);
}

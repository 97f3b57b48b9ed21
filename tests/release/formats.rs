//! `--version` names every format that the sources define, with its newest number.
//!
//! A format is found by its constant: a number called `…FORMAT…` or `…VERSION…`, or bytes that begin with `HB`.

use std::collections::BTreeMap;
use std::process::Command;

use admin::api::program::Program;
use tests::{here, hongbao, run};

use super::samples::Release;

const CONSTANT: &str = r#"const (\w*(FORMAT|VERSION)\w*: u(8|16|32) =|.* = \*?b"HB)"#;

/// Each format's name in `--version`, and a part of `FILE:CONSTANT` that selects its constants.
const WRITERS: &[(&str, &str)] = &[
    ("archive", "payment/src/archive/table.rs"),
    ("backup store", "admin/src/backup/"),
    ("checkpoint", "reconcile/checkpoint.rs"),
    ("disk", "replica/src/identity.rs"),
    ("etcd token", "kvsvr/src/auth/token.rs"),
    ("event", ":EVENT_FORMAT"),
    ("history", "access/src/ticket_history.rs"),
    ("hold", "purse/hold.rs"),
    ("hold", "payout/carried.rs"),
    ("hold sweep", "payout/log/sweeps.rs"),
    ("installation", ":INSTALLATION_FORMAT"),
    ("instant list", ":INSTANT_LIST_FORMAT"),
    ("instant list", "plan/src/instant.rs"),
    ("journal", "ticket/src/journal.rs"),
    ("key file", ":KEY_FILE_FORMAT"),
    ("last tickets", "access/src/user_state.rs"),
    ("participants", "access/src/participants.rs"),
    ("layout", "peers/layout.rs"),
    ("link", "access/client/src/link.rs"),
    ("manifest", ":MANIFEST_FORMAT"),
    ("open log", "payout/log/opens.rs"),
    ("opening", "ticket/src/opening.rs"),
    ("payout log", "payout/log.rs"),
    ("payout sums", "purse/sums.rs"),
    ("placement", ":CONTROL_FORMAT"),
    ("purse", "books/purse.rs"),
    ("queue", "queue/src/table.rs"),
    ("raft log", "replica/src/codec.rs"),
    ("record", ":CONTROL_FORMAT"),
    ("rejection", "payment/src/rejection.rs"),
    ("report", "reconcile/report.rs"),
    ("request details", ":DETAILS_FORMAT"),
    ("row", "payment/src/row.rs"),
    ("sessions", ":SESSIONS_FORMAT"),
    ("slot keys", "keys/slots.rs"),
    ("snapshot", "kvsvr/src/snapshot.rs"),
    ("store", "kvsvr/src/machine/control"),
    ("terms", "TERMS_FORMAT"),
    ("ticket", ":SEAL_VERSION"),
    ("ticket file", "ticket/src/file.rs"),
    ("token", "ticket/src/token.rs"),
    ("traffic", "access/src/traffic.rs"),
];

struct Constant {
    /// `FILE:CONSTANT`.
    place: String,
    /// `None` unless the value is a plain number.
    number: Option<u32>,
}

/// Finds the constants of formats, without those that only the migration reads.
fn constants() -> Vec<Constant> {
    let mut grep = Command::new("grep");
    grep.args(["-rE", "--include=*.rs", "--exclude=migrate.rs", "--exclude-dir=migrate", CONSTANT]);
    grep.args(["access", "base", "deploy", "kvsvr", "payment", "queue"]).current_dir(here().join(".."));
    let parse = |line: &str| {
        let (file, code) = line.split_once(':')?;
        let (name, rest) = code.split_once("const ")?.1.split_once(':')?;
        let value = rest.split_once('=')?.1.trim_matches([' ', ';']);
        Some(Constant { place: format!("{file}:{name}"), number: value.parse().ok() })
    };
    run(&mut grep).expect(0).out.lines().map(|line| parse(line).expect("a constant")).collect()
}

/// Returns the formats that `--version` prints.
fn printed() -> BTreeMap<String, u32> {
    let version = hongbao(&["--version"]).expect(0).out;
    let (_, formats) = version.trim().split_once("formats: ").expect("a list of formats");
    let pairs = formats.split(", ").map(|format| format.rsplit_once(' ').expect("a name and a number"));
    pairs.map(|(name, number)| (name.to_owned(), number.parse().expect("a number"))).collect()
}

/// Returns a sentence for each format that `printed` lacks, or has with another number.
fn findings(constants: &[Constant], printed: &BTreeMap<String, u32>) -> Vec<String> {
    let mut findings = Vec::new();
    for Constant { place, .. } in constants {
        if !WRITERS.iter().any(|(_, writer)| place.contains(writer)) {
            findings.push(format!("{place} belongs to no format"));
        }
    }
    for (name, writer) in WRITERS {
        let own = constants.iter().filter(|constant| constant.place.contains(writer));
        let newest = own.filter_map(|constant| constant.number).max();
        match (printed.get(*name), newest) {
            (None, _) => findings.push(format!("{name} is missing")),
            (Some(number), Some(newest)) if *number != newest => {
                findings.push(format!("{name} is {newest}, not {number}"));
            }
            _ => {}
        }
    }
    findings
}

#[test]
fn version_names_every_format_with_its_newest_number() {
    let findings = findings(&constants(), &printed());
    assert!(findings.is_empty(), "update `node::health::program` and WRITERS:\n{}", findings.join("\n"));
}

#[test]
fn a_new_an_outdated_and_a_missing_format_are_found() {
    let mut constants = constants();
    constants.push(Constant { place: "coupon.rs:FORMAT".to_owned(), number: Some(1) });
    let mut printed = printed();
    let newest = printed.insert("manifest".to_owned(), 2).expect("a format");
    printed.remove("purse");
    let outdated = format!("manifest is {newest}, not 2");
    let expected = ["coupon.rs:FORMAT belongs to no format", &outdated, "purse is missing"];
    assert_eq!(findings(&constants, &printed), expected);
}

#[test]
fn no_format_of_0_4_0_is_gone_or_has_a_lower_number() {
    let released: Program =
        serde_json::from_value(Release::V0_4.event()["program"].take()).expect("a program");
    let current = node::health::program::current();
    // Nodes no longer keep backups of amendments, and the store has them.
    for (format, number) in released.formats.iter().filter(|(format, _)| *format != "backup") {
        assert!(current.formats.get(format) >= Some(number), "{format} was {number}");
    }
}

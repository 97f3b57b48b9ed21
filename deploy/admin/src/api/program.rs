//! A build of the program: its version, its commit and the data formats that it writes.
//!
//! Not here: the values of the running program (crate `node`, `health/program.rs`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The version that version 0.2.0 reports. Version 0.1.0 reports no program at all.
const VERSION_REPORTED_BY_0_2_0: &str = "0.1.0";
/// Formats that version 0.2.0 writes, and reports with a lower number or not at all.
const FORMATS_UNREPORTED_BY_0_2_0: &[(&str, u32)] = &[
    ("archive", 1),
    ("checkpoint", 1),
    ("etcd_token", 1),
    ("instant_list", 1),
    ("journal", 1),
    ("key_file", 1),
    ("last_tickets", 2),
    ("link", 1),
    ("manifest", 3),
    ("payout_sums", 1),
    ("placement", 1),
    ("purse", 1),
    ("rejection", 1),
    ("report", 1),
    ("slot_keys", 2),
    ("terms", 1),
];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    pub version: String,
    /// First digits of the git commit, with `-modified` if the sources differed. `None` for a build outside
    /// git.
    pub commit: Option<String>,
    /// Newest number of each data format that it writes, by the format's name.
    pub formats: BTreeMap<String, u32>,
}

impl Program {
    /// Returns what a node really runs if it reports this. Only version 0.2.0 describes itself wrongly.
    pub fn corrected(&self) -> Program {
        let mut program = self.clone();
        if self.version == VERSION_REPORTED_BY_0_2_0 {
            program.version = "0.2.0".to_owned();
            for (name, number) in FORMATS_UNREPORTED_BY_0_2_0 {
                program.formats.insert((*name).to_owned(), *number);
            }
        }
        program
    }

    /// Returns version and commit for people: `0.3.0 (commit 0123456789ab)`.
    pub fn release(&self) -> String {
        match &self.commit {
            Some(commit) => format!("{} (commit {commit})", self.version),
            None => format!("{} (no commit: built outside git)", self.version),
        }
    }

    /// Returns the formats for people: `queue 2, store 3`.
    pub fn format_list(&self) -> String {
        list(self.formats.iter())
    }

    /// Returns the same list, of only those formats that `other` lacks or has with another number.
    pub fn formats_unlike(&self, other: &Program) -> String {
        list(self.formats.iter().filter(|(name, number)| other.formats.get(*name) != Some(number)))
    }

    /// Returns version, commit and formats in one line.
    pub fn summary(&self) -> String {
        format!("{}, formats: {}", self.release(), self.format_list())
    }
}

fn list<'p>(formats: impl Iterator<Item = (&'p String, &'p u32)>) -> String {
    let items: Vec<String> =
        formats.map(|(name, number)| format!("{} {number}", name.replace('_', " "))).collect();
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}

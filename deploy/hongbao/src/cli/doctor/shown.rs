//! Formats the doctor's checks for people.

use serde_json::json;
use shell::output::columns;
use shell::{hint, names};

use super::{Checks, Line, Verdict};

impl Line {
    /// Returns the detail with events' names.
    pub(super) fn named_detail(&self) -> String {
        match (self.check, self.verdict) {
            ("event", Verdict::Ok) | ("event" | "restore", Verdict::Warn) => names::show_event(&self.detail),
            _ => names::show(&self.detail),
        }
    }
}

impl Checks {
    /// Formats the checks as a table. People need the formats only where they differ.
    pub(super) fn into_table(mut self) -> String {
        for line in self.0.iter_mut().filter(|line| line.check == "formats" && line.verdict == Verdict::Ok) {
            line.detail = "all write the same formats".to_owned();
        }
        for line in &mut self.0 {
            line.detail = hint::complete(&line.detail);
            line.detail = line.named_detail();
        }
        columns(&["check", "verdict", "detail"], &json!(self.0))
    }
}

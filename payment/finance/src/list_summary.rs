//! What a command tells about a list of users that it has read.

use serde::Serialize;
use sheet::error::quoted;
use sheet::review::Review;
use world::text::{grouped, printable};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ListSummary {
    pub file: String,
    /// The sheets whose users count; empty for a text file.
    pub sheets: Vec<String>,
    /// The other visible sheets that hold something.
    pub skipped_sheets: Vec<String>,
    /// Different users.
    pub users: u64,
    /// Those of them who have opened a packet in the event; `None` until the cluster is asked.
    pub known_users: Option<u64>,
    /// False if that counts only the users to whom money is released.
    pub known_is_exact: bool,
    pub warnings: Vec<String>,
}

impl ListSummary {
    pub(crate) fn new(file: &str, review: Review, users: usize) -> ListSummary {
        ListSummary {
            file: file.to_owned(),
            warnings: review.warnings.iter().map(|warning| warning.describe(file)).collect(),
            sheets: review.sheets,
            skipped_sheets: review.skipped_sheets,
            users: users as u64,
            known_users: None,
            known_is_exact: false,
        }
    }

    /// Adds what the cluster has said about the users.
    #[must_use]
    pub fn with_known(self, users: u64, is_exact: bool) -> ListSummary {
        ListSummary { known_users: Some(users), known_is_exact: is_exact, ..self }
    }

    /// Returns a line about the list, and one for each warning.
    pub fn describe(&self) -> String {
        let noun = if self.users == 1 { "user" } else { "users" };
        let mut line = format!("{}: {} {noun}", printable(&self.file), grouped(self.users));
        if !self.sheets.is_empty() {
            line += &format!(" from {}", sheets(&self.sheets));
        }
        if !self.skipped_sheets.is_empty() {
            line += &format!(", none from {}", sheets(&self.skipped_sheets));
        }
        if let Some(known) = self.known_users {
            let least = if self.known_is_exact { "" } else { "at least " };
            line += &format!("; the event knows {least}{} of them", grouped(known));
        }
        let warnings = self.warnings.iter().map(|warning| format!("\nwarning: {warning}"));
        line + &warnings.collect::<String>()
    }
}

fn sheets(names: &[String]) -> String {
    let noun = if names.len() == 1 { "sheet" } else { "sheets" };
    format!("the {noun} {}", names.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", "))
}

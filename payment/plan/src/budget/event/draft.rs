//! A script that is being written from cells, with the cell behind each of its lines.

use std::collections::BTreeMap;

use sheet::error::{Place, Translation};
use ticket::digest::Digest;

use crate::error::PlanError;

#[derive(Clone, Debug, Default)]
pub(crate) struct Draft {
    lines: Vec<String>,
    /// By the line's number in the script.
    sources: BTreeMap<usize, Source>,
}

/// The cell from which a line came.
#[derive(Clone, Debug)]
pub(super) struct Source {
    place: Place,
    /// The words for a value that the script's parser rejects.
    rejection: Translation,
}

impl Source {
    /// Takes the cell's name and what it should hold, both in Chinese.
    pub fn new(place: Place, name: &str, hint: &str) -> Source {
        Source {
            place,
            rejection: Translation { message: format!("“{name}”填写有误"), hint: hint.to_owned() },
        }
    }
}

impl Draft {
    pub(super) fn table(&mut self, header: &str, source: Source) {
        self.lines.push(String::new());
        self.push(header.to_owned(), source);
    }

    /// Adds a key. Its `value` is one line of TOML.
    pub(super) fn key(&mut self, key: &str, value: &str, source: Source) {
        self.push(format!("{key} = {value}"), source);
    }

    fn push(&mut self, line: String, source: Source) {
        self.lines.push(line);
        // The stamp comes first.
        self.sources.insert(self.lines.len() + 1, source);
    }

    pub fn text(&self) -> String {
        let body = self.lines.join("\n") + "\n";
        format!("{}\n{body}", stamp(&body))
    }

    /// Moves findings about lines of the script to their cells. An empty draft leaves them as they are.
    pub fn locate(&self, mut findings: Vec<PlanError>) -> Vec<PlanError> {
        for finding in &mut findings {
            let Some(Source { place, rejection }) = self.sources.get(&finding.line) else { continue };
            finding.line = place.line;
            finding.cell.clone_from(&place.cell);
            finding.chinese.get_or_insert_with(|| rejection.clone());
            finding.omit_table();
        }
        findings
    }
}

/// Returns the first line of a script. Builds store it, so its wording is frozen.
fn stamp(body: &str) -> String {
    format!("# Written from a workbook: {}", Digest::of(body.as_bytes()))
}

/// Returns true for a script that came from a workbook, and that nobody has edited since.
pub(crate) fn is_generated(script: &[u8]) -> bool {
    let parts = str::from_utf8(script).ok().and_then(|text| text.split_once('\n'));
    parts.is_some_and(|(first, body)| first == stamp(body))
}

/// Returns a text as a TOML string on one line, which is also valid as a key. `toml` would use several lines.
pub(super) fn string(text: &str) -> String {
    let mut written = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' => written.extend(character.escape_default()),
            _ if character.is_control() => written.push_str(&format!("\\u{:04X}", u32::from(character))),
            _ => written.push(character),
        }
    }
    written + "\""
}

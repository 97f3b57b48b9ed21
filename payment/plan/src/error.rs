//! Errors of checking, building and verifying a plan. Findings are collected: one run shows all, up to a cap.
//!
//! Invariant: a [`PlanErrors`] is never empty and is sorted by file and place.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::Serialize;
use sheet::error::{Fault, Place, Translation};
use world::text::Language;

const PROBLEMS_MAX: usize = 200;
/// Findings or warnings that are shown for one file.
const FINDINGS_MAX: usize = 30;
/// Maximum length of a message and of its fix, since both may quote the file.
const SENTENCE_CHARACTERS_MAX: usize = 600;

/// One finding about one line of an input file. `hint` says how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct PlanError {
    /// The file's name as the caller gave it, without its folders.
    pub file: String,
    /// The line of a text file, or the row of a workbook's sheet.
    pub line: usize,
    /// The cell of a budget as a spreadsheet names it, like `D2` or `Sheet1!D2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
    pub message: String,
    #[serde(rename = "cure")]
    pub hint: String,
    /// The same in Chinese. JSON leaves it out, so that it does not depend on the locale.
    #[serde(skip)]
    pub chinese: Option<Translation>,
    /// Length of the start of `message` that names a table of the script.
    #[serde(skip)]
    table_len: usize,
}

impl PlanError {
    pub fn new(
        file: impl Into<String>,
        line: usize,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> PlanError {
        PlanError::at(file, Place::line(line), Fault::new(message, hint))
    }

    pub(crate) fn at(file: impl Into<String>, place: Place, fault: Fault) -> PlanError {
        let Place { line, cell } = place;
        let chinese = fault.chinese.map(|words| *words);
        PlanError {
            file: file.into(),
            line,
            cell,
            message: fault.message,
            hint: fault.hint,
            chinese,
            table_len: 0,
        }
    }

    /// Begins the message with the script's table that it is about.
    pub(crate) fn in_table(mut self, title: &str) -> PlanError {
        let start = format!("{title}: ");
        self.message.insert_str(0, &start);
        self.table_len = start.len();
        self
    }

    /// Leaves the table out of the message, for a reader who has a workbook and never saw the script.
    pub(crate) fn omit_table(&mut self) {
        self.message.replace_range(..self.table_len, "");
        self.table_len = 0;
    }

    /// Adds the same words in Chinese.
    #[must_use]
    pub fn zh(self, message: impl Into<String>, hint: impl Into<String>) -> PlanError {
        PlanError { chinese: Some(Translation { message: message.into(), hint: hint.into() }), ..self }
    }

    /// Returns the finding as one line. One without a translation stays in English.
    pub fn text(&self, language: Language) -> String {
        let PlanError { file, line, message, hint, .. } = self;
        match (language, &self.chinese) {
            (Language::Chinese, Some(Translation { message, hint })) => {
                let cell = self.cell.as_ref().map(|cell| format!("单元格 {cell}：")).unwrap_or_default();
                format!("{file}:{line}: {cell}{message}；{hint}")
            }
            _ => {
                let cell = self.cell.as_ref().map(|cell| format!("cell {cell}: ")).unwrap_or_default();
                format!("{file}:{line}: {cell}{message}; {hint}")
            }
        }
    }
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(Language::English))
    }
}

impl std::error::Error for PlanError {}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(PlanError::to_string).collect::<Vec<_>>().join("\n"))]
pub struct PlanErrors(pub(crate) Vec<PlanError>);

impl PlanErrors {
    pub fn findings(&self) -> &[PlanError] {
        &self.0
    }

    /// Returns a line for each finding.
    pub fn text(&self, language: Language) -> String {
        self.0.iter().map(|finding| finding.text(language)).collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn of(findings: Vec<PlanError>) -> Option<PlanErrors> {
        (!findings.is_empty()).then(|| PlanErrors(capped(findings)))
    }
}

/// Sorts findings and keeps the first of each file, followed by one that counts the rest.
pub(crate) fn capped(mut findings: Vec<PlanError>) -> Vec<PlanError> {
    findings.sort();
    findings.dedup();
    let mut shown = Vec::new();
    for of_file in findings.chunk_by(|one, next| one.file == next.file) {
        let (first, rest) = of_file.split_at(of_file.len().min(FINDINGS_MAX));
        shown.extend_from_slice(first);
        shown.extend(rest.first().map(|next| {
            let message = format!("{} more from this line on are not shown", rest.len());
            PlanError::new(&next.file, next.line, message, "fix those above and check again")
                .zh(format!("从这一行起还有 {} 条未显示", rest.len()), "请先改正以上各条，再重新检查")
        }));
    }
    for finding in &mut shown {
        let chinese = finding.chinese.iter_mut().flat_map(|words| [&mut words.message, &mut words.hint]);
        for sentence in chinese.chain([&mut finding.message, &mut finding.hint]) {
            if let Some((end, _)) = sentence.char_indices().nth(SENTENCE_CHARACTERS_MAX) {
                sentence.replace_range(end.., "…");
            }
        }
    }
    shown
}

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error("{0}")]
    Invalid(PlanErrors),
    #[error("cannot read {0}")]
    Read(String),
}

/// Reason why no build was made. Nothing was created at the output path.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Check(#[from] CheckError),
    #[error("the script has no scheme {0}")]
    UnknownScheme(String),
    #[error("{} exists; name another output, or move it away", .0.display())]
    Exists(PathBuf),
    #[error("{0}")]
    Placement(String),
    /// The build cannot be amended as asked.
    #[error("{0}")]
    Amend(String),
    #[error("stopped before the build was complete; nothing was left behind")]
    Stopped,
    #[error("{0}")]
    System(String),
    #[error("cannot write {0}")]
    Write(String),
}

impl BuildError {
    pub(crate) fn write(path: &Path, error: io::Error) -> BuildError {
        BuildError::Write(format!("{}: {error}", path.display()))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("{}", .0.join("\n"))]
    Failed(Vec<String>),
    #[error("{} is not a build directory", .0.display())]
    NotFound(PathBuf),
    #[error("stopped before everything was verified")]
    Stopped,
    #[error("{0}")]
    System(String),
}

/// Problems with a build, collected from many threads. Those beyond a maximum are only counted.
#[derive(Default)]
pub(crate) struct Problems {
    found: Mutex<Found>,
}

#[derive(Default)]
struct Found {
    kept: Vec<String>,
    omitted: usize,
}

impl Problems {
    pub fn note(&self, problem: impl Into<String>) {
        let mut found = self.found.lock();
        if found.kept.len() < PROBLEMS_MAX {
            found.kept.push(problem.into());
        } else {
            found.omitted += 1;
        }
    }

    pub fn ensure(&self, holds: bool, problem: impl FnOnce() -> String) {
        if !holds {
            self.note(problem());
        }
    }

    pub fn take<T, E: std::fmt::Display>(&self, outcome: Result<T, E>) -> Option<T> {
        outcome.map_err(|error| self.note(error.to_string())).ok()
    }

    /// Fails with all of them, sorted, if there are any.
    pub(crate) fn into_result(self) -> Result<(), VerifyError> {
        let Found { kept: mut found, omitted: more } = self.found.into_inner();
        found.sort();
        found.dedup();
        if more > 0 {
            found.push(format!("and {more} more"));
        }
        if found.is_empty() { Ok(()) } else { Err(VerifyError::Failed(found)) }
    }
}

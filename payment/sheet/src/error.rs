//! The errors of reading and writing tables.
//!
//! Invariant: an error of reading has a place, and says what to do. The caller adds the file's name.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

/// Characters of a cell that a message repeats.
const QUOTED_CHARACTERS_MAX: usize = 60;

/// Something that is wrong, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub message: String,
    pub hint: String,
    pub chinese: Option<Box<Translation>>,
}

/// The words of a fault in another language than English.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Translation {
    pub message: String,
    pub hint: String,
}

/// A line of a file or a row of a sheet, and perhaps a cell in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub line: usize,
    /// The name that a spreadsheet shows, like `D2` or `Sheet1!D2`.
    pub cell: Option<String>,
}

/// A fault after which nothing more of a file is read.
#[derive(Debug, thiserror::Error)]
#[error("{}; {}", .fault.message, .fault.hint)]
pub struct ReadError {
    pub place: Place,
    pub fault: Fault,
    source: Option<Box<dyn Error + Send + Sync>>,
}

#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("--out {}: the name must end in {known}", .path.display())]
    UnknownExtension { path: PathBuf, known: &'static str },
    #[error("writing {}: {source}", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl Fault {
    pub fn new(message: impl Into<String>, hint: impl Into<String>) -> Fault {
        Fault { message: message.into(), hint: hint.into(), chinese: None }
    }

    /// Adds the same words in Chinese.
    #[must_use]
    pub fn zh(self, message: impl Into<String>, hint: impl Into<String>) -> Fault {
        Fault { chinese: Some(Box::new(Translation { message: message.into(), hint: hint.into() })), ..self }
    }

    /// Puts a subject before a message that is the rest of a sentence.
    #[must_use]
    pub fn about(mut self, english: &str, chinese: &str) -> Fault {
        self.message = format!("{english} {}", self.message);
        if let Some(Translation { message, .. }) = self.chinese.as_deref_mut() {
            message.insert_str(0, chinese);
        }
        self
    }

    pub fn at(self, place: Place) -> ReadError {
        ReadError { place, fault: self, source: None }
    }

    /// Returns the refusal of a file as a whole.
    pub fn of_file(self) -> ReadError {
        self.at(Place::line(1))
    }
}

impl Place {
    pub fn line(line: usize) -> Place {
        Place { line, cell: None }
    }
}

impl ReadError {
    pub(crate) fn caused_by(self, cause: Box<dyn Error + Send + Sync>) -> ReadError {
        ReadError { source: Some(cause), ..self }
    }
}

impl WriteError {
    /// Returns a function that adds a file's path to its error.
    pub fn at(path: &Path) -> impl Fn(io::Error) -> WriteError {
        move |source| WriteError::Io { path: path.to_owned(), source }
    }
}

/// Returns the beginning of a text in quotes, with control characters spelt out.
pub fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARACTERS_MAX) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

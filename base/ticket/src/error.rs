//! The error for a file of a build that cannot be read or trusted.

use std::error::Error;
use std::path::{Path, PathBuf};

pub(crate) type Problem = Box<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
#[error("{path}: {problem}", path = path.display())]
pub struct FileError {
    path: PathBuf,
    problem: Problem,
}

impl FileError {
    /// Creates the error. `problem` says what is wrong with the file and how to fix it.
    pub fn new(path: &Path, problem: impl Into<Problem>) -> FileError {
        FileError { path: path.to_owned(), problem: problem.into() }
    }
}

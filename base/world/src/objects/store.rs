//! The trait of all object stores, its errors, and its rules for names and sizes.
//!
//! Invariant: a valid name cannot leave its store, needs no escaping in a URL, and is no temporary file's name.

use async_trait::async_trait;
use bytes::Bytes;

use crate::disk::PARTIAL_SUFFIX;
use crate::text::printable_line;

pub const OBJECT_BYTES_MAX: usize = 64 << 20;
/// The limit of Linux's file systems.
const WORD_BYTES_MAX: usize = 255;

/// A failed call. The text names cause, place and fix, and never a secret or a signed URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// Nothing was changed. A later call may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The write may have happened, or may still happen.
    #[error("{0}")]
    Unknown(String),
    /// Keys, rights, bucket, name or size are wrong. Waiting does not help.
    #[error("{0}")]
    Denied(String),
}

/// A store of objects with at most [`OBJECT_BYTES_MAX`] bytes each.
///
/// A name is words with `/` between them. A word has ASCII letters, digits, `-`, `_` and `.`; it neither begins
/// with a dot nor ends with `.partial`. An object's name must not be another object's folder. A write whose
/// future is dropped may still happen.
#[async_trait]
pub trait ObjectStore: Send + Sync + 'static {
    async fn get(&self, name: &str) -> Result<Option<Bytes>, ObjectError>;

    async fn exists(&self, name: &str) -> Result<bool, ObjectError>;

    /// Writes an object, and replaces any of that name. Of simultaneous writes, one stays whole.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ObjectError>;

    /// Writes an object unless its name exists, in one atomic step. Returns false if it exists.
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, ObjectError>;

    /// Returns the last words of the objects directly in a folder, sorted. A missing folder is empty, and the
    /// top folder is `""`.
    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectError>;

    /// Deletes an object. A missing one is not an error.
    async fn remove(&self, name: &str) -> Result<(), ObjectError>;
}

/// The purpose of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Read,
    List,
    Write,
    Remove,
}

impl Action {
    /// Returns the text of an error.
    pub(super) fn failed(self, place: &str, cause: &str, fix: &str) -> String {
        let verb = match self {
            Action::Read => "read",
            Action::List => "list",
            Action::Write => "write",
            Action::Remove => "remove",
        };
        format!("cannot {verb} {place}: {cause}; {fix}")
    }

    /// Returns the error of a call that the store may have carried out.
    pub(super) fn interrupted(self, text: String) -> ObjectError {
        match self {
            Action::Read | Action::List => ObjectError::Unavailable(text),
            Action::Write | Action::Remove => ObjectError::Unknown(text),
        }
    }
}

pub(super) fn is_word(word: &str) -> bool {
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let is_reserved = word.starts_with('.') || word.ends_with(PARTIAL_SUFFIX);
    is_plain && !is_reserved && (1..=WORD_BYTES_MAX).contains(&word.len())
}

pub(super) fn check_name(name: &str) -> Result<(), ObjectError> {
    if name.split('/').all(is_word) {
        return Ok(());
    }
    let name = printable_line(name);
    let fix = "use words of ASCII letters, digits, '-', '_' and inner dots, with '/' between them";
    Err(ObjectError::Denied(format!("\"{name}\" is not a valid name in an object store; {fix}")))
}

/// Returns the beginning that the names in a folder share: nothing, or words that end with `/`.
pub(super) fn folder_prefix(folder: &str) -> Result<String, ObjectError> {
    if folder.is_empty() {
        return Ok(String::new());
    }
    let folder = folder.strip_suffix('/').unwrap_or(folder);
    check_name(folder)?;
    Ok(format!("{folder}/"))
}

pub(super) fn check_object(name: &str, bytes: &[u8]) -> Result<(), ObjectError> {
    check_name(name)?;
    if bytes.len() > OBJECT_BYTES_MAX {
        let cause = format!("it has {} bytes, and the maximum is {OBJECT_BYTES_MAX}", bytes.len());
        return Err(ObjectError::Denied(Action::Write.failed(name, &cause, "split it")));
    }
    Ok(())
}

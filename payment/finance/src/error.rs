//! The errors of finance's reports and files.
//!
//! Invariant: text from a file reaches a message without its control characters.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvsvr::api::KvError;
use payment::payout::mandate::MandateError;
use payment::payout::store::StoreError;
use payment::refund::RefundError;
use payment::winners::WinnersError;
use providers::statement::StatementError;
use queue::api::QueueError;
use sheet::error::{Fault, ReadError, WriteError};
use ticket::control::ControlError;
use ticket::id::BuildId;
use world::disk::{Disk, RealDisk};
use world::text::printable;

pub(crate) const NO_HEADER: &str = "the table needs a header with order_id (订单号), and with fen, yuan (金额) or status (状态); \
     a --profile can map other names";

pub type Result<T, E = FinanceError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum FinanceError {
    #[error("reading {}: {source}", .path.display())]
    Load { path: PathBuf, source: io::Error },
    #[error("{}", unreadable(.file, .source))]
    Unreadable { file: Arc<str>, source: ReadError },
    #[error("{file}:1: {}", NO_HEADER)]
    NoHeader { file: Arc<str> },
    #[error(
        "{file}:1: the table has no column status (状态); add it with paid or refused in each row, or map it in a --profile"
    )]
    NoStatus { file: Arc<str> },
    /// The first complaints about a table's cells, one a line.
    #[error("{}", .0.join("\n"))]
    WrongCells(Vec<String>),
    #[error("{}", printable(&.0.to_string()))]
    Statement(#[from] StatementError),
    #[error("--statement-from must be earlier than --statement-until")]
    EmptyPeriod,
    #[error("the budget has no sponsor {0}: `hongbao refund show` lists their ids")]
    UnknownSponsor(String),
    #[error("build {0} was never activated in this cluster")]
    NeverBegan(BuildId),
    /// The books cannot be read, or contradict themselves or the plan.
    #[error("{0}: run `hongbao reconcile run`")]
    Damaged(#[source] Box<dyn Error + Send + Sync>),
    /// The mandate that a comparison needs cannot be read.
    #[error(transparent)]
    Mandate(ControlError),
    #[error("creating {}: {source}", .path.display())]
    Folder { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Refund(#[from] RefundError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Queue(#[from] QueueError),
}

/// Reads a file or a pipe of at most `bytes_max`.
pub(crate) fn load(path: &Path, bytes_max: u64) -> Result<Vec<u8>> {
    RealDisk.read_at_most(path, bytes_max).map_err(|source| match source.kind() {
        io::ErrorKind::FileTooLarge => {
            let message = format!("it is larger than {} MiB", bytes_max >> 20);
            wrong_file(&path.display().to_string(), message, "name the right file, or split it")
        }
        _ => FinanceError::Load { path: path.to_owned(), source },
    })
}

/// Returns the refusal of a file as a whole.
pub(crate) fn wrong_file(file: &str, message: impl Into<String>, hint: &str) -> FinanceError {
    FinanceError::Unreadable { file: file.into(), source: Fault::new(message, hint).of_file() }
}

fn unreadable(file: &str, error: &ReadError) -> String {
    let cell = error.place.cell.as_ref().map(|cell| format!("cell {cell}: ")).unwrap_or_default();
    printable(&format!("{file}:{}: {cell}{error}", error.place.line))
}

pub(crate) fn damaged(cause: impl Into<Box<dyn Error + Send + Sync>>) -> FinanceError {
    FinanceError::Damaged(cause.into())
}

impl From<WinnersError> for FinanceError {
    fn from(error: WinnersError) -> FinanceError {
        match error {
            WinnersError::NeverBegan(build) => FinanceError::NeverBegan(build),
            WinnersError::Unreadable(_) | WinnersError::Mismatch { .. } => damaged(error),
            WinnersError::Kv(error) => error.into(),
            WinnersError::Queue(error) => error.into(),
        }
    }
}

impl From<StoreError> for FinanceError {
    fn from(error: StoreError) -> FinanceError {
        match error {
            StoreError::Kv(error) => error.into(),
            StoreError::Unreadable(_) => damaged(error),
        }
    }
}

impl From<MandateError> for FinanceError {
    fn from(error: MandateError) -> FinanceError {
        match error {
            MandateError::Kv(error) => error.into(),
            MandateError::Unreadable(error) => FinanceError::Mandate(error),
        }
    }
}

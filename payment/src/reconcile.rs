//! Reconcile compares the plan, to the fen, with the nodes' journals of issue, the queue's counts and the
//! books.
//!
//! Rows and journals are read once, and sorted by the slice of the plan that they belong to. What does not
//! fit in memory goes to the build directory (`spill`), where an interrupted run finds it again
//! (`checkpoint`). Memory grows only with the manifest, the claims, the number of journal chunks, and some
//! rejections (`accepted`).
//!
//! Invariant: a report is `complete` only if the queue was drained before and after it, or if it covers an
//! earlier, refunded build, and if no credit came between reading a row and reading the accounts. Each batch must
//! then satisfy `plan = credited + pending + refunded + unissued`.
//! The plan comes from the ticket files, plus what amendments withdrew. Credited and pending come from the
//! rows, and refunded from its account. Unissued is the remainder, and must equal the escrow account. Every
//! difference is a finding and counts as a mismatch.

mod accepted;
mod audit;
mod checkpoint;
pub mod credit;
mod explain;
pub mod follow;
pub mod forestalled;
pub mod journals;
mod plan;
mod progress;
mod ranked;
pub mod recover;
pub mod release_run;
pub mod report;
mod run;
mod scan;
mod slices;
mod spill;
pub mod statement;
mod tail;

pub(crate) use accepted::SettledCount;
pub use checkpoint::FORMAT as CHECKPOINT_FORMAT;
pub use plan::Difference;
pub use progress::{Observer, Progress, Stage};
pub use report::{FindingKind, Report};
pub use spill::SpillError;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use kvsvr::api::{Kv, KvError};
use queue::api::{Queue, QueueError};
use ticket::claims::Owner;
use ticket::file::FileError;
use world::clock::Clock;
use world::disk::Disk;

use crate::records::RecordFolder;

#[derive(Clone)]
pub struct Sources {
    pub disk: Arc<dyn Disk>,
    /// The build directory: signed manifest, ticket files, `keys/build.key`, `keys/sign.pub`.
    pub build_dir: PathBuf,
    /// The build's payout log and collected journals.
    pub records: RecordFolder,
    pub kv: Arc<dyn Kv>,
    pub queue: Arc<dyn Queue>,
    pub clock: Arc<dyn Clock>,
    /// True if the work leads to payments. Then a journal counts only if its node has endorsed its key, and
    /// the build directory must have `keys/proof.key`.
    pub is_for_release: bool,
    pub progress: Observer,
    pub sizes: Sizes,
}

/// Bounds of what is held in memory. They have no influence on any result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Packets in a slice of the plan, at 32 bytes each. A slice has at least one ticket file.
    pub slice_packets: u64,
    /// Bytes that are sorted at once, and then written to a file.
    pub buffer_bytes: usize,
    /// Files that are merged into one.
    pub runs_per_merge: usize,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes { slice_packets: 1 << 16, buffer_bytes: 4 << 20, runs_per_merge: 64 }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    #[error(transparent)]
    Build(#[from] FileError),
    #[error("a request to the KV failed: {0}")]
    Kv(#[from] KvError),
    #[error("a request to the queue failed: {0}")]
    Queue(#[from] QueueError),
    #[error(transparent)]
    Spill(#[from] SpillError),
    #[error("the event was amended meanwhile: repeat the command with the directory of the plan in force")]
    Amended,
}

/// Compares the plan with everything that happened. The journals of `running` processes are expected to have
/// no gaps. The future is boxed so that it is compiled only once, in this crate.
pub fn reconcile(
    sources: &Sources,
    running: BTreeSet<Owner>,
) -> BoxFuture<'_, Result<Report, ReconcileError>> {
    Box::pin(run::reconcile(sources, running))
}

#[cfg(test)]
mod tests;

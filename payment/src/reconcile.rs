//! Reconcile: the plan against everything that happened, to the fen: whom nodes issued packets to, what the queue accepted,
//! and what stands in the books.
//!
//! Memory is bounded: the rows are streamed past slices of the plan, and past a part of the users with each.
//!
//! Invariant: a report that says `complete` saw a drained queue before and after, or an earlier build that
//! had been refunded, and then, per batch, `plan = credited + pending + refunded + unissued`, where the plan
//! comes from the files, credited and pending from the rows, and refunded from its account; unissued is
//! the rest, and must stand in escrow. Every difference is a finding and counted as a mismatch.

mod accepted;
mod audit;
pub mod credit;
mod explain;
pub mod forestalled;
pub mod journals;
mod plan;
pub mod report;
mod run;

pub use plan::Difference;
pub use report::Report;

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

#[derive(Clone)]
pub struct Sources {
    pub disk: Arc<dyn Disk>,
    /// The build directory: signed manifest, ticket files, collected journals, `keys/build.key`, `keys/sign.pub`.
    pub build_dir: PathBuf,
    pub kv: Arc<dyn Kv>,
    pub queue: Arc<dyn Queue>,
    pub clock: Arc<dyn Clock>,
}

#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    #[error(transparent)]
    Build(#[from] FileError),
    #[error("the KV: {0}")]
    Kv(#[from] KvError),
    #[error("the queue: {0}")]
    Queue(#[from] QueueError),
}

/// Compares the plan with everything that happened. Processes that are `running` have lost nothing of their journals.
/// Boxed, so that it is compiled here once.
pub fn reconcile(
    sources: &Sources,
    running: BTreeSet<Owner>,
) -> BoxFuture<'_, Result<Report, ReconcileError>> {
    Box::pin(run::reconcile(sources, running))
}

#[cfg(test)]
mod tests;

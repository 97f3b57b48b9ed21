//! Runs the planner's long tasks with a progress bar, and stops them on Ctrl-C.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use admin::error::{ErrorKind, OpError, Result};
use plan::{BuildError, BuildOptions, BuildSummary, VerifyError, VerifyOptions, VerifySummary, Watch};
use world::clock::SystemClock;
use world::text::grouped;

use crate::progress::Meter;

/// Set by the first interrupt: a build then leaves nothing behind.
static STOP: AtomicBool = AtomicBool::new(false);

pub fn build(options: &BuildOptions) -> Result<BuildSummary> {
    watched(|watch| plan::build(options, watch).map_err(built))
}

pub fn amend(options: &plan::AmendOptions) -> Result<plan::AmendSummary> {
    watched(|watch| plan::amend(options, watch).map_err(built))
}

pub fn verify(dir: &Path, options: VerifyOptions) -> Result<VerifySummary> {
    watched(|watch| plan::verify(dir, options, watch).map_err(verified))
}

fn watched<T>(work: impl FnOnce(Watch<'_>) -> Result<T>) -> Result<T> {
    let meter = Meter::bar(None);
    let listener = tokio::spawn(async {
        if tokio::signal::ctrl_c().await.is_ok() {
            STOP.store(true, Ordering::SeqCst);
        }
    });
    let clock = SystemClock::new();
    let progress = |more: u64| meter.advance(more, |done| format!("{} packets", grouped(done)));
    let stop = || STOP.load(Ordering::SeqCst);
    let done =
        tokio::task::block_in_place(|| work(Watch { clock: &clock, progress: &progress, stop: &stop }));
    listener.abort();
    done
}

pub fn built(error: BuildError) -> OpError {
    let kind = match &error {
        BuildError::Check(_)
        | BuildError::UnknownScheme { .. }
        | BuildError::Placement(_)
        | BuildError::Amend(_) => ErrorKind::Invalid,
        BuildError::Exists { .. } => ErrorKind::Conflict,
        BuildError::Stopped | BuildError::System(_) | BuildError::Write { .. } => ErrorKind::Other,
    };
    OpError::from_cause(kind, error)
}

pub fn verified(error: VerifyError) -> OpError {
    let kind = match &error {
        VerifyError::Failed(_) => ErrorKind::Unverified,
        VerifyError::NotFound { .. } => ErrorKind::NotFound,
        VerifyError::Stopped | VerifyError::System(_) => ErrorKind::Other,
    };
    OpError::from_cause(kind, error)
}

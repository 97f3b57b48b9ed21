//! Runs the planner's long tasks with a progress bar, and stops them on Ctrl-C.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin::error::{ErrorKind, OpError, Result};
use admin::event::amend::note_planned;
use admin::event::distribute::BuildDir;
use plan::{BuildError, BuildOptions, BuildSummary, VerifyError, VerifyOptions, VerifySummary, Watch};
use ticket::digest::Digest;
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::text::grouped;

use crate::progress::Meter;

/// Set by the first interrupt: a build then leaves nothing behind.
static STOP: AtomicBool = AtomicBool::new(false);

pub fn build(options: &BuildOptions) -> Result<BuildSummary> {
    watched(|watch| plan::build(options, watch).map_err(built))
}

/// Plans an amendment, and logs that in both directories.
pub fn amend(options: &plan::AmendOptions) -> Result<plan::AmendSummary> {
    let summary = watched(|watch| plan::amend(options, watch).map_err(built))?;
    let base = BuildDir::load(Arc::new(RealDisk), &options.build)?;
    let amended = BuildDir::load(Arc::new(RealDisk), &options.out)?;
    note_planned(&base, &amended)?;
    Ok(summary)
}

/// The inputs that an amendment changes. `None` keeps the build's own.
pub struct RequestedChanges {
    pub budget: Option<PathBuf>,
    pub script: Option<PathBuf>,
    pub scheme: Option<String>,
    pub carry_over: bool,
}

impl RequestedChanges {
    /// Loads the directory `out`. `Conflict` unless it is what these changes make of `base`.
    pub fn load_result(&self, base: &BuildDir, out: &Path) -> Result<BuildDir> {
        let build = BuildDir::load(Arc::clone(&base.disk), out)?;
        if !self.lead_to(base, &build) {
            let message = format!(
                "{} exists, and is not this amendment: name another directory with --out",
                out.display()
            );
            return Err(OpError::new(ErrorKind::Conflict, message));
        }
        Ok(build)
    }

    fn lead_to(&self, base: &BuildDir, build: &BuildDir) -> bool {
        let budget = self.budget.clone().unwrap_or_else(|| base.path.join("budget.csv"));
        let script = self.script.clone().unwrap_or_else(|| base.path.join("script.toml"));
        let Ok(plan) = plan::load(&*base.disk, &budget, &script) else { return false };
        let manifest = &build.manifest;
        let Some(amendment) = manifest.amendment() else { return false };
        amendment.base == base.digest
            && (self.carry_over || amendment.carried.is_empty())
            && manifest.scheme == *self.scheme.as_ref().unwrap_or(&base.manifest.scheme)
            && manifest.budget_digest == Digest::of(&plan.budget_bytes)
            && manifest.script_digest == Digest::of(&plan.script_bytes)
    }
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

//! Chooses the terms of a build's payouts, and pins them in the build directory.
//!
//! Payers stop at the deadline, and treasurers let money lapse after it. Both must mean the same deadline,
//! also if the cluster has lost its mandate or lies about it. So the first release writes the signed terms to
//! `payout.json`, and that file has the last word.
//!
//! Invariant: once the file exists, no other terms are signed for the build.

use std::path::PathBuf;
use std::sync::Arc;

use payment::payout::mandate::{SignedTerms, Terms};
use payment::payout::settings::{Backend, DAY, Settings, next_midnight};
use serde::{Deserialize, Serialize};
use ticket::id::BuildId;
use ticket::sign::VerifyingKey;
use world::UnixMs;
use world::disk::Disk;

use crate::error::{Context, ErrorKind, OpError, Result};
use crate::event::distribute::BuildDir;
use crate::text::local_time;

const FILE: &str = "payout.json";
pub const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Pinned {
    format: u32,
    #[serde(flatten)]
    signed: SignedTerms,
}

/// What a command asks of the deadline.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequestedTerms {
    pub deadline: Option<UnixMs>,
    /// The follower's end, which the deadline must come after.
    pub until: Option<UnixMs>,
}

/// The file with a build's terms, which may not exist yet.
pub(super) struct TermsFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    build: BuildId,
    event: String,
    timezone: String,
    signer: VerifyingKey,
}

impl TermsFile {
    pub fn of(dir: &BuildDir) -> TermsFile {
        TermsFile {
            disk: Arc::clone(&dir.disk),
            path: dir.path.join(FILE),
            build: dir.manifest.build,
            event: dir.manifest.event.clone(),
            timezone: dir.manifest.timezone.clone(),
            signer: dir.signer,
        }
    }

    fn is_of(&self, signed: &SignedTerms) -> bool {
        signed.terms.build == self.build && signed.is_signed_by(&self.signer)
    }

    fn describe(&self, terms: &Terms) -> String {
        format!("back end {}, deadline {}", terms.backend, local_time(terms.deadline_ms, &self.timezone))
    }

    fn pinned(&self) -> Result<Option<SignedTerms>> {
        let path = &self.path;
        if !self.disk.exists(path) {
            return Ok(None);
        }
        let bytes =
            self.disk.read(path).context(ErrorKind::Other, format_args!("reading {}", path.display()))?;
        let pinned = serde_json::from_slice::<Pinned>(&world::text::normalized(&bytes)).ok();
        let pinned = pinned.filter(|pinned| pinned.format == FORMAT && self.is_of(&pinned.signed));
        let message = format_args!(
            "{} does not hold this build's signed payout terms: copy it back from a backup of the build directory",
            path.display()
        );
        Ok(Some(pinned.context(ErrorKind::Unverified, message)?.signed))
    }

    /// Returns the terms in force: those in the build directory, or else the cluster's. `Unverified` if they
    /// differ, or if finance has not signed them.
    pub fn in_force(&self, cluster: Option<SignedTerms>) -> Result<Option<SignedTerms>> {
        let next_step =
            "somebody has changed the cluster's record: run `hongbao payout pause`, and read the journal";
        ErrorKind::Unverified.unless(cluster.as_ref().is_none_or(|signed| self.is_of(signed)), || {
            format!("the cluster's payout terms do not bear this build's signature; {next_step}")
        })?;
        match (self.pinned()?, cluster) {
            (Some(own), Some(cluster)) if own.terms != cluster.terms => {
                let message = format!(
                    "the cluster's payout terms ({}) differ from those in {} ({}); either two copies of the build \
                 directory have begun payouts, or {next_step}",
                    self.describe(&cluster.terms),
                    self.path.display(),
                    self.describe(&own.terms)
                );
                Err(OpError::new(ErrorKind::Unverified, message))
            }
            (own, cluster) => Ok(own.or(cluster)),
        }
    }

    /// Writes terms to the build directory, unless it has them.
    pub fn pin(&self, signed: SignedTerms) -> Result<()> {
        let path = &self.path;
        let signed = self.in_force(Some(signed))?.expect("the cluster has terms");
        if self.disk.exists(path) {
            return Ok(());
        }
        let doing = || format!("writing {} before the first release", path.display());
        let mut bytes = serde_json::to_vec_pretty(&Pinned { format: FORMAT, signed })
            .context(ErrorKind::Other, doing())?;
        bytes.push(b'\n');
        self.disk.publish(path, &bytes).context(ErrorKind::Other, doing())
    }

    /// Refuses settings and options that contradict the terms in force.
    pub fn check(&self, terms: &Terms, settings: &Settings, requested: RequestedTerms) -> Result<()> {
        check_backend(terms, settings.backend)?;
        let deadline = local_time(terms.deadline_ms, &self.timezone);
        ErrorKind::Conflict
            .unless(requested.deadline.is_none_or(|requested| requested == terms.deadline_ms), || {
                format!("the first release fixed this build's deadline at {deadline}: leave --deadline out")
            })?;
        ErrorKind::Invalid.unless(requested.until.is_none_or(|until| until < terms.deadline_ms), || {
            format!(
                "payouts end at {deadline}, and the follower must end before that: give an earlier --until"
            )
        })
    }

    /// Chooses the terms of a build's first release.
    pub fn first(&self, settings: &Settings, requested: RequestedTerms, now: UnixMs) -> Result<Terms> {
        let backend = settings.backend;
        let days_max = backend.deadline_days_max();
        let deadline_ms =
            requested.deadline.unwrap_or_else(|| default_deadline(settings, requested.until, now));
        let shown = local_time(deadline_ms, &self.timezone);
        ErrorKind::Invalid.unless(now < deadline_ms, || {
            format!("the deadline {shown} has passed: give a later --deadline")
        })?;
        ErrorKind::Invalid.unless(deadline_ms <= now.plus(DAY * days_max), || {
        format!(
            "the deadline {shown} is too late: the back end {backend} allows {days_max} days from the first \
             release; give an earlier --deadline"
        )
    })?;
        let terms = Terms { build: self.build, event: self.event.clone(), backend, deadline_ms };
        self.check(&terms, settings, requested)?;
        Ok(terms)
    }
}

/// Refuses a back end other than that of the terms in force.
pub(super) fn check_backend(terms: &Terms, configured: Backend) -> Result<()> {
    ErrorKind::Conflict.unless(terms.backend == configured, || {
        format!(
            "build {} is paid through the back end {1}, but cluster.toml names {configured}; a build keeps its \
             back end: set payout.backend = \"{1}\"",
            terms.build, terms.backend
        )
    })
}

/// Returns a midnight in China, so that a command means the same when it is repeated after its approval. The
/// follower's last packets get at least a whole day, if the back end allows that.
fn default_deadline(settings: &Settings, until: Option<UnixMs>, now: UnixMs) -> UnixMs {
    let tonight = next_midnight(now);
    let configured = tonight.plus(DAY * settings.deadline_days());
    let after_follower = until.map(|until| next_midnight(until).plus(DAY)).unwrap_or_default();
    let latest = tonight.plus(DAY * (settings.backend.deadline_days_max() - 1));
    configured.max(after_follower).min(latest)
}

#[cfg(test)]
mod tests;

//! What export, import and lapse share: the checks before a step, its grant, and its entry in the journal.
//!
//! Each step has a plan, which changes nothing and can be shown to a person. The step takes that plan, and asks
//! the cluster to grant its figures.
//!
//! Invariant: purses change only under the terms in force, by the cluster's clock, and after a grant.

use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Reason, Result};
use admin::money::coverage;
use admin::money::deletion::check_kept;
use admin::money::payout::{self, PayoutStep};
use admin::security::journal::End;
use admin::text::{local_time, month_began};
use kvsvr::api::KvError;
use payment::payout::file::{FileError, MandatedPurses};
use payment::payout::mandate::{MandateError, Scope, SignedTerms, Terms};
use payment::payout::settings::{Backend, Settings};
use payment::payout::store::StoreError;
use ticket::money::{Tally, yuan};
use world::UnixMs;
use world::text::{grouped, printable};

use crate::build::BuildDir;
use crate::release::{TermsFile, Treasurer};

/// A treasurer's checked access to the purses of one build, for one step.
pub struct PayoutSession<'a> {
    pub(super) connected: &'a Connected,
    pub(super) treasurer: &'a Treasurer,
    pub(super) build: &'a BuildDir,
    pub(super) purses: MandatedPurses<'a>,
    /// The last moment at which a packet can be opened, unless it has passed.
    pub(super) last_open: Option<UnixMs>,
    pub(super) reason: &'a str,
}

impl<'a> PayoutSession<'a> {
    /// Checks that the build directory and the cluster's terms are those in force. `treasury` must be of this
    /// build. `reason` is recorded in the journal.
    pub async fn open(
        connected: &'a Connected,
        treasurer: &'a Treasurer,
        build: &'a BuildDir,
        reason: &'a str,
    ) -> Result<PayoutSession<'a>> {
        let kv = &*treasurer.money().sources().kv;
        check_kept(kv, build.manifest.build).await?;
        build.check_edition(connected).await?;
        // This machine's clock may be wrong.
        let now = payout::report(connected).await?.now_ms;
        let purses = MandatedPurses::open(kv, build.manifest.build, build.signer, now).await;
        let purses = purses.map_err(|error| failure(error, &build.manifest.timezone))?;
        let purses = purses.in_month(month_began(now, &build.manifest.timezone).unwrap_or(now));
        let in_force = treasurer.terms_in_force().await?;
        check_terms(purses.terms(), in_force.as_ref())?;
        let last_open = coverage::last_open(kv, build.manifest.build, now).await?;
        Ok(PayoutSession { connected, treasurer, build, purses, last_open, reason })
    }

    /// Returns the table `[payout]` of `cluster.toml`, unless that is for another back end than this build's.
    pub fn settings(&self) -> Option<&Settings> {
        let configured = self.connected.cluster.payout.as_ref();
        configured.filter(|settings| settings.backend == self.purses.terms().backend)
    }

    /// Writes a time in the event's time zone.
    pub fn time(&self, at: UnixMs) -> String {
        local_time(at, &self.build.manifest.timezone)
    }

    /// Takes a step. If it relies on the deadline, the build's records note that this is final.
    pub(super) async fn request(&self, step: PayoutStep) -> Result<()> {
        let relies_on_deadline = match step {
            PayoutStep::Finish { .. } | PayoutStep::Reduce { .. } => false,
            PayoutStep::Lapse(_) => true,
            PayoutStep::Correct { returned, .. }
                if returned.count == 0 && self.purses.now() < self.purses.terms().deadline_ms =>
            {
                false
            }
            _ => self.purses.terms().backend != Backend::File,
        };
        let mandate = payout::request(self.connected, self.build.manifest.build, step, self.reason).await?;
        if relies_on_deadline {
            TermsFile::of(self.build).make_final(mandate.signed).await?;
        }
        Ok(())
    }

    /// Records the outcome in the journal. A failure is only a warning, because the books are already written.
    pub(super) async fn finish<T>(
        &self,
        scope: Scope,
        outcome: &Result<T>,
        changes: impl FnOnce(&T) -> Vec<String>,
    ) {
        let end = End::of(outcome, outcome.as_ref().map(changes).unwrap_or_default());
        if let Err(failure) = self.request(PayoutStep::Finish { scope, end }).await {
            tracing::warn!("cannot record the outcome in the journal: {failure}");
        }
    }

    pub(super) fn failure(&self, error: FileError) -> OpError {
        failure(error, &self.build.manifest.timezone)
    }
}

/// Refuses terms that are not in force. Finance may have signed them for a release that was never approved.
fn check_terms(found: &Terms, in_force: Option<&SignedTerms>) -> Result<()> {
    if in_force.is_some_and(|signed| signed.terms == *found) {
        return Ok(());
    }
    if in_force.is_some_and(|signed| signed.terms.supersedes(found)) {
        let message = "the build directory has newer payout terms than the cluster: repeat the last `hongbao \
                       payout extend`, `readdress` or `reroute`; after a restore, run `hongbao money catch-up`";
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    let message = "the cluster's payout terms have changed; run `hongbao payout pause`, and read the journal";
    Err(OpError::new(ErrorKind::Unverified, message))
}

fn failure(error: FileError, timezone: &str) -> OpError {
    let (kind, message) = match &error {
        FileError::Store(StoreError::Kv(KvError::Refused(why))) => {
            let message = format!("{why}\nAnother command changed a purse meanwhile; repeat this one.");
            return OpError::contended(printable(&message)).with_cause(error);
        }
        FileError::Store(StoreError::Kv(error)) | FileError::Mandate(MandateError::Kv(error)) => {
            return OpError::from(error.clone()).if_unknown("repeat the command, which is safe");
        }
        &FileError::TooEarly { deadline_ms } => {
            let deadline = local_time(deadline_ms, timezone);
            let message = format!("{error}: winners can be paid until {deadline}; repeat the command then");
            let failure = OpError::new(ErrorKind::Refused, printable(&message));
            return failure.because(Reason::BeforeDeadline { until_ms: deadline_ms }).with_cause(error);
        }
        &FileError::NotBegun(build) => {
            return OpError::from_cause(ErrorKind::NotFound, error)
                .because(Reason::PayoutsNotBegun { build });
        }
        FileError::Paused(_) => {
            let failure = OpError::new(ErrorKind::Refused, printable(&error.to_string()));
            return failure.because(Reason::PayoutsPaused).with_cause(error);
        }
        FileError::Store(_)
        | FileError::Mandate(_)
        | FileError::TermsNotSigned(_)
        | FileError::AboveCeiling { .. } => (ErrorKind::Unverified, error.to_string()),
    };
    OpError::new(kind, printable(&message)).with_cause(error)
}

/// Writes `12.50 yuan in 3 orders`.
pub fn orders(tally: Tally) -> String {
    let noun = if tally.count == 1 { "order" } else { "orders" };
    format!("{} yuan in {} {noun}", yuan(tally.fen.get()), grouped(tally.count))
}

/// Writes `12.50 yuan of 3 users`.
pub fn users(tally: Tally) -> String {
    let noun = if tally.count == 1 { "user" } else { "users" };
    format!("{} yuan of {} {noun}", yuan(tally.fen.get()), grouped(tally.count))
}

#[cfg(test)]
mod tests {
    use payment::payout::settings::{Backend, DAY};

    use super::*;
    use crate::payout::testing::{DEADLINE, mandate};

    #[test]
    fn only_the_terms_in_force_are_accepted() {
        let signed = mandate(Backend::File).signed;
        check_terms(&signed.terms, Some(&signed)).expect("in force");
        let later = Terms { deadline_ms: DEADLINE.plus(DAY), ..signed.terms.clone() };
        assert_eq!(check_terms(&later, Some(&signed)).expect_err("changed").kind, ErrorKind::Unverified);
        assert_eq!(check_terms(&signed.terms, None).expect_err("lost").kind, ErrorKind::Unverified);
    }

    #[test]
    fn a_lost_answer_is_told_apart_from_a_refusal() {
        let kind = |error: FileError| failure(error, "UTC").kind;
        assert_eq!(kind(KvError::Unknown("lost".to_owned()).into()), ErrorKind::Unknown);
        assert_eq!(kind(KvError::Refused("changed".to_owned()).into()), ErrorKind::Conflict);
        assert_eq!(kind(FileError::TooEarly { deadline_ms: DEADLINE }), ErrorKind::Refused);
    }
}

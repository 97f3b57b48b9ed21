//! Stops all payments of some builds, and lets them go on.
//!
//! Invariant: a failure for one build keeps no other from being paused, or from being put up for approval.

use crate::connection::Connected;
use crate::error::{OpError, Result};
use crate::money::payout::{self, BuildPayouts, PayoutStep};

/// The state that payouts are switched to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PayoutState {
    Paused,
    Running,
}

impl PayoutState {
    fn step(self) -> PayoutStep {
        match self {
            PayoutState::Paused => PayoutStep::Pause,
            PayoutState::Running => PayoutStep::Resume,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            PayoutState::Paused => "paused",
            PayoutState::Running => "running",
        }
    }

    /// Returns true if a build is not in this state yet.
    pub fn changes(self, payouts: &BuildPayouts) -> bool {
        payouts.mandate.paused.is_some() != (self == PayoutState::Paused)
    }
}

/// Pauses or resumes each of these builds. The error names every failure.
pub async fn switch_to(
    connected: &Connected,
    builds: &[BuildPayouts],
    wanted: PayoutState,
    reason: &str,
) -> Result<()> {
    let mut failures = Vec::new();
    for payouts in builds {
        let build = payouts.mandate.terms().build;
        failures.extend(payout::request(connected, build, wanted.step(), reason).await.err());
    }
    combine(failures)
}

/// Joins failures into one. A transient one decides its kind, so that the caller tries again.
fn combine(mut failures: Vec<OpError>) -> Result<()> {
    failures.sort_by_key(|failure| !failure.is_transient());
    let mut failures = failures.into_iter();
    let Some(mut first) = failures.next() else { return Ok(()) };
    for failure in failures {
        first.message.push('\n');
        first.message.push_str(&failure.message);
    }
    Err(first.if_unknown("check `hongbao payout status`, or repeat the command, which is safe"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn a_refusal_for_one_build_does_not_hide_an_unknown_outcome_for_another() {
        let refused = OpError::new(ErrorKind::Refused, "not approved");
        let unknown = OpError::new(ErrorKind::Unknown, "no answer");
        let failure = combine(vec![refused, unknown]).expect_err("both failed");
        assert_eq!(failure.kind, ErrorKind::Unknown);
        assert!(failure.message.starts_with("no answer\nnot approved\n"), "{failure}");
    }
}

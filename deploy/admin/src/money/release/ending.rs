//! A follower's bounds, the ways in which it ends, and what a treasurer should do after each.

use std::time::Duration;

use payment::payout::mandate::Terms;
use payment::reconcile::follow::{Progress, Stop};
use payment::reconcile::report::{Finding, FindingKind};
use ticket::money::Fen;
use world::UnixMs;

use crate::error::{ErrorKind, OpError, Result};
use crate::money::users::UserIds;

/// A follower's options, with the defaults filled in.
#[derive(Clone, Debug)]
pub struct ApprovedLimits {
    pub terms: Terms,
    pub ceiling: Fen,
    pub until: UnixMs,
    pub delay: Duration,
    pub accept: Vec<FindingKind>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The approved time is over.
    Until,
    /// No packet can be opened any more, and every confirmed one is released.
    EventOver,
    Ceiling {
        ceiling: Fen,
    },
    Finding(Stop),
    /// The event was amended. The new edition is not beside the follower's directory, or its budget exceeds a
    /// ceiling that followers share.
    Amended,
}

impl Ending {
    /// Returns the name in JSON.
    pub fn name(&self) -> &'static str {
        match self {
            Ending::Until => "until",
            Ending::EventOver => "event_over",
            Ending::Ceiling { .. } => "ceiling",
            Ending::Finding(_) => "finding",
            Ending::Amended => "amended",
        }
    }
}

/// The result of a follower that had begun.
#[derive(Clone, Debug)]
pub struct Followed {
    pub progress: Progress,
    pub ending: Ending,
    /// Ids of the users that the finding names.
    pub user_ids: UserIds,
}

impl Followed {
    /// Fails if the follower stopped early: `Unverified` at a finding, `Refused` at the ceiling, and `Conflict`
    /// at an amendment.
    pub fn verdict(&self) -> Result<()> {
        match &self.ending {
            Ending::Until | Ending::EventOver => Ok(()),
            Ending::Ceiling { ceiling } => {
                let message = format!(
                    "stopped: the next packet would exceed the ceiling of {ceiling} yuan; to go on, repeat the \
                     command with a higher --ceiling"
                );
                Err(OpError::new(ErrorKind::Refused, message))
            }
            Ending::Amended => {
                let message = "stopped: the event was amended, and the new plan is not beside this build \
                               directory; to go on, repeat the command with --build and the directory of the plan \
                               in force";
                Err(OpError::new(ErrorKind::Conflict, message))
            }
            Ending::Finding(stop) => {
                let finding = stop.describe(|user| self.user_ids.shown(user));
                let message =
                    format!("stopped at a finding\n{}: {finding}\n{}", stop.kind(), next_step(stop));
                Err(OpError::new(ErrorKind::Unverified, message))
            }
        }
    }
}

fn next_step(stop: &Stop) -> String {
    if matches!(stop, Stop::Finding(Finding::File { .. })) {
        return "Copy the file again from where it was built, and repeat the command.".to_owned();
    }
    format!(
        "Run `hongbao reconcile run` to see all findings. Payers still pay what was released; \
         `hongbao payout pause` stops them.\n\
         Once the cause is known, add `--accept {}` and your reason as --reason to go on without the \
         packets concerned.",
        stop.kind()
    )
}

//! The guards of a restored cluster, and the admin API by which it catches up.
//!
//! Invariant: a build that is behind issues no packet, and none of its money leaves or returns to a sponsor.
//!
//! Not here: the procedure (`catch_up.rs`).

use std::collections::BTreeSet;

use kvsvr::api::Kv;
use payment::restored::{self, Restored};
use serde::{Deserialize, Serialize};
use ticket::id::{BuildId, SlotNo};

use crate::error::{ErrorKind, OpError, Result};
use crate::text::rfc3339;

/// The body of `POST /v1/builds/BUILD/catch-up`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum CatchUpStep {
    /// Ends slots that the lost cluster ran ahead of the snapshot's timetable.
    EndSlots(BTreeSet<SlotNo>),
    /// Records that the build has caught up.
    Finish {
        is_plan_in_doubt: bool,
        /// True if only the caller's word shows which plan was in force. That takes a second treasurer.
        is_vouched: bool,
        /// True if the back end gave no answer about some users.
        #[serde(default)]
        has_unanswered: bool,
        #[serde(default)]
        may_lack_bank_files: bool,
    },
}

/// Refuses to move the money of a build that has not caught up since a restore.
pub async fn check_caught_up(kv: &dyn Kv, build: BuildId) -> Result<()> {
    let behind = restored::read(kv, build).await?.filter(Restored::is_behind);
    behind.map_or(Ok(()), |behind| Err(refusal(&behind)))
}

/// Refuses to resume an event that a restore still holds.
pub async fn check_may_resume(kv: &dyn Kv, build: BuildId) -> Result<()> {
    let held = restored::read(kv, build).await?.filter(Restored::holds_event);
    held.map_or(Ok(()), |held| Err(refusal(&held)))
}

fn refusal(restored: &Restored) -> OpError {
    let Restored { event, build, saved_ms, .. } = restored;
    let saved = rfc3339(*saved_ms);
    let rest = match restored.is_behind() {
        true => {
            "lacks what happened since: run `hongbao money catch-up --build DIR` with its newest directory"
        }
        false => {
            "may have been amended since, so its later slots could promise money twice: close the event, or run \
             `hongbao money catch-up --build DIR --newest` with the plan that was last in force"
        }
    };
    let message =
        format!("event {event} (build {build}) was restored from the snapshot of {saved}, and {rest}");
    OpError::new(ErrorKind::Refused, message)
}

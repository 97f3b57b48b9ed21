//! The guards of a restored cluster, and the admin API by which it catches up.
//!
//! Invariants: a build that is behind issues no packet, and none of its money leaves or returns to a sponsor. Until it
//! is checked too, only payers move its money.
//!
//! Not here: the procedure (`catch_up.rs`).

use std::collections::BTreeSet;

use access::records;
use kvsvr::api::Kv;
use payment::cash::{CashBook, RestoreCheck, Way};
use payment::deletion;
use payment::payout::mandate::mandate_key;
use payment::restored::{self, Restored};
use payment::unchecked::{self, PaidBy, Shortcoming, Unchecked};
use serde::{Deserialize, Serialize};
use ticket::control::{EventRecord, EventState};
use ticket::id::{BuildId, SlotNo};
use world::UnixMs;

use crate::advice::{Command, Next};
use crate::error::{ErrorKind, OpError, Reason, Result};
use crate::text::{rfc3339, title_of};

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
    },
}

/// Refuses to move the money of a build that has not caught up since a restore.
pub async fn check_caught_up(kv: &dyn Kv, build: BuildId) -> Result<()> {
    match restored::read(kv, build).await?.filter(Restored::is_behind) {
        Some(behind) => Err(refusal(kv, &behind).await),
        None => Ok(()),
    }
}

/// Refuses to pay out, lapse, refund or reserve money that may have left after the end of a restored log.
pub async fn check_checked(kv: &dyn Kv, build: BuildId) -> Result<()> {
    check_caught_up(kv, build).await?;
    let Some(mark) = unchecked::read(kv, build).await? else { return Ok(()) };
    let record = records::event_of(kv, build).await?;
    let event = record.map(|found| format!("event {} ", title_of(&found.record))).unwrap_or_default();
    let message = format!(
        "the books of {event}(build {build}) were restored, and may lack bank files and transfers since {}. Get a \
         statement that reaches to {}, book what it adds, and run `hongbao money check --build DIR`",
        rfc3339(mark.since_ms),
        rfc3339(mark.paid_by_ms())
    );
    Err(OpError::new(ErrorKind::Refused, message).because(reason_of(&mark)).advising(advice_for(&mark)))
}

pub fn reason_of(mark: &Unchecked) -> Reason {
    Reason::Unchecked { build: mark.build, since_ms: mark.since_ms, until_ms: mark.paid_by_ms() }
}

/// Advises the check, once a statement can reach far enough.
pub fn advice_for(mark: &Unchecked) -> Next {
    Next { not_before_ms: Some(mark.paid_by_ms()), ..Command::MoneyCheck.of(mark.build) }
}

async fn payer_of(kv: &dyn Kv, build: BuildId) -> Result<PaidBy> {
    let has_mandate = kv.get(mandate_key(build).as_bytes()).await?.is_some();
    if has_mandate || matches!(CashBook::read(kv, build).await?.way(), Some(Way::Through(_))) {
        return Ok(PaidBy::Orders);
    }
    Ok(if deletion::read(kv, build).await?.is_some() { PaidBy::Nobody } else { PaidBy::Hand })
}

/// Refuses a check that does not lift a build's mark.
pub async fn judge_check(kv: &dyn Kv, mark: &Unchecked, check: &RestoreCheck, now: UnixMs) -> Result<()> {
    let Err(shortcoming) = mark.judge(check, payer_of(kv, mark.build).await?, now) else { return Ok(()) };
    let [since, paid_by] = [mark.since_ms, mark.paid_by_ms()].map(rfc3339);
    let what = match shortcoming {
        Shortcoming::TooEarly => {
            format!(
                "a bank may still be paying what it got before the restore: repeat this command after {paid_by}"
            )
        }
        Shortcoming::TooShort => {
            format!(
                "the statements have to reach to {paid_by}: get later ones, and give their end as --statement-until"
            )
        }
        Shortcoming::NoStatement => format!(
            "hongbao pays this event's winners: add --statement with the paying account's statement from {since} to \
             {paid_by}. A bank's results are not enough, because they do not show whether one is missing"
        ),
        Shortcoming::NoTransfers => {
            "add up all refunds of this event that the bank has sent to sponsors, and give that sum as --transferred, also if it is 0"
                .to_owned()
        }
        Shortcoming::NoHandPayments => {
            "finance pays this event's winners: add up all lists that it has paid, and give that sum as --paid-by-hand, also if it is 0"
                .to_owned()
        }
    };
    let message = format!(
        "{what}.\nIf finance knows that the books lack no file and no transfer, add --accept-loss and your reason as \
         --reason."
    );
    Err(OpError::new(ErrorKind::Refused, message).because(reason_of(mark)))
}

/// Returns true if an event's opens are over, and its refund waits for a check. The payments by hand that the
/// restore has lost are booked in this state, because the check needs them.
pub async fn is_closed_for_check(kv: &dyn Kv, event: &EventRecord, now: UnixMs) -> Result<bool> {
    let is_over = event.state == EventState::Closed && !event.accepts_opens(now);
    Ok(is_over && unchecked::read(kv, event.build).await?.is_some())
}

/// Refuses to resume an event that a restore still holds, or whose lost payments by hand are booked again.
pub async fn check_may_resume(kv: &dyn Kv, event: &EventRecord) -> Result<()> {
    if let Some(stopped) = restored::read(kv, event.build).await?.filter(Restored::holds_event) {
        return Err(refusal(kv, &stopped).await);
    }
    if event.state != EventState::Ended && CashBook::read(kv, event.build).await?.is_handed_over() {
        let message = "finance has this event's winners for paying by hand, so no winner can be added: launch another event";
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    Ok(())
}

async fn refusal(kv: &dyn Kv, restored: &Restored) -> OpError {
    let build = restored.build;
    let record = records::event_of(kv, build).await.ok().flatten();
    let event = record.map_or_else(|| restored.event.clone(), |found| title_of(&found.record));
    let saved = rfc3339(restored.saved_ms);
    let what = format!("event {event} (build {build}) was restored from the snapshot of {saved}");
    if restored.is_behind() {
        let fix = "run `hongbao money catch-up --build DIR`";
        let error = OpError::new(ErrorKind::Refused, format!("{what}, and lacks what happened since: {fix}"));
        return error.because(Reason::Behind { build }).advising(Command::MoneyCatchUp.of(build));
    }
    let message = format!(
        "{what}, and may have been amended since, so its later slots could promise money twice: close the event, or \
         run `hongbao money catch-up --build DIR --newest` with the plan that was last in force"
    );
    OpError::new(ErrorKind::Refused, message).because(Reason::PlanInDoubt { build })
}

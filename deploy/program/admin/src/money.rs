//! The admin API of money: its requests and reports, and the guards that nodes and treasurers both apply.
//!
//! Not here: the treasurers' steps, which need a build's keys (crate `treasurer`).

pub mod balances;
pub mod coverage;
pub mod delay;
pub mod deletion;
pub mod holds;
pub mod payout;
pub mod restored;
pub mod snapshot;
pub mod support;
pub mod user_report;
pub mod users;

use std::time::Duration;

use kvsvr::api::KvError;
use payment::cash::Way;
use payment::payout::settings::Backend;
use payment::payout::store::StoreError;
use payment::refund::RefundError;
use ticket::id::BuildId;
use world::mutant::{Mutant, armed};

use crate::advice::Command;
use crate::error::{ErrorKind, OpError, Reason, Result};

/// Time in which a process writes down what it has issued: a second, and its disk.
pub const JOURNALLED_WITHIN: Duration = Duration::from_millis(1_500);

/// The format of the payout terms in a build's records.
pub const TERMS_FORMAT: u32 = 3;

/// Refuses to pay an event another way than its own. `backend` is the one that would pay.
pub fn check_way(build: BuildId, way: Option<Way>, backend: Option<Backend>) -> Result<()> {
    let wanted = Way::of(backend);
    let Some(way) = way.filter(|way| *way != wanted && !armed(Mutant::WayFromSettings)) else {
        return Ok(());
    };
    let message = format!(
        "the winners of build {build} are paid {way}, not {wanted}. If none of them has been paid, two \
         treasurers can change that with `hongbao payout reroute --build DIR`"
    );
    let refusal = OpError::new(ErrorKind::Refused, message).because(Reason::OtherWay { build });
    // Only finance knows whether it has paid by hand, so no program is told to go on.
    Err(if way == Way::ByHand { refusal } else { refusal.advising(Command::PayoutReroute.of(build)) })
}

pub fn store_error(error: StoreError) -> OpError {
    match error {
        StoreError::Kv(error) => error.into(),
        StoreError::Unreadable(_) => OpError::from_cause(ErrorKind::Unverified, error),
    }
}

/// Gives the error of a refund or a statement its kind.
pub fn refund_error(error: RefundError) -> OpError {
    match error {
        RefundError::Kv(denied @ KvError::Denied(_)) => denied.into(),
        RefundError::Guard(why) => OpError::new(ErrorKind::Refused, why),
        error => OpError::repeatable("the refund", error),
    }
}

//! Reads what is due to sponsors, and puts their accounts' objections into words.
//!
//! Not here: the decisions (`payment::balance`).

use kvsvr::api::Kv;
use payment::balance::booking::Refusal;
use payment::balance::funding::Objection;
use payment::balance::{BalanceBook, Holder, total};
use payment::cash::CashBook;
use ticket::deposit::REFERENCE_CHARS_MAX;
use ticket::id::BuildId;
use ticket::money::Fen;

use crate::error::{ErrorKind, OpError, Reason, Result};

/// Objections that one error names.
const NAMED_MAX: usize = 10;

/// Reads what a refunded event with these totals has left for its sponsors.
pub async fn due_to_sponsors(
    kv: &dyn Kv,
    build: BuildId,
    [credited, refunded, lapsed]: [Fen; 3],
    cash: &CashBook,
) -> Result<Fen> {
    let less = |whole: Fen, part: Fen| whole.checked_sub(part).unwrap_or_default();
    if let Some(own) = BalanceBook::read(kv).await?.event(build) {
        return Ok(own.due(less(credited, lapsed)));
    }
    let booked = cash.entries().into_iter().filter_map(|entry| Some(entry.fact.refund_part()?.fen));
    Ok(less(total([refunded, lapsed]), total(booked)))
}

/// Returns the error for a plan with these objections; `None` if there are none.
pub fn objected(objections: &[(Holder, Objection)]) -> Option<OpError> {
    let (_, first) = objections.first()?;
    let mut lines: Vec<String> =
        objections.iter().take(NAMED_MAX).map(|(holder, why)| describe(holder, why)).collect();
    if objections.len() > NAMED_MAX {
        lines.push(format!("{} more are not shown", objections.len() - NAMED_MAX));
    }
    lines.push(
        "Deposits are listed on the workbook's sheet \"deposits\", or as [[deposit]] in the script."
            .to_owned(),
    );
    let error = OpError::new(ErrorKind::Refused, lines.join("\n"));
    Some(match *first {
        Objection::Uncovered { fen } => error.because(Reason::Uncovered { fen }),
        Objection::HasBalance { fen, .. }
        | Objection::Lowered { fen }
        | Objection::MayBeCounted { fen, .. } => error.because(Reason::DepositsNeeded { fen }),
        Objection::ReferenceUsed { fen, .. } => error.because(Reason::ReferenceUsed { fen }),
        Objection::Renamed { .. } | Objection::Alike { .. } | Objection::Stranger { .. } => error,
    })
}

fn describe(Holder { label, name, .. }: &Holder, objection: &Objection) -> String {
    let sponsor = format!("sponsor {label} ({name})");
    match objection {
        Objection::Uncovered { fen } => format!(
            "the deposits and balances of {sponsor} lack {fen} yuan: list every payment for this event, or lower the \
             budget. A deposit counts only once, and a balance only for the same id and account: see `hongbao refund \
             balances`"
        ),
        Objection::HasBalance { fen, event } => format!(
            "{sponsor} has {fen} yuan left from event {event}, and the budget lists no deposits. If that money is to \
             fund this event, list a deposit of 0 yuan, or of what was added. If the sponsor has paid anew, list that \
             deposit"
        ),
        Objection::Lowered { fen } => format!(
            "the total of {sponsor} falls by {fen} yuan, and the budget lists no deposits. Either that money has \
             arrived and is refunded, or it was a typing error: list what the sponsor has really paid"
        ),
        Objection::ReferenceUsed { reference, fen } if fen.is_zero() => format!(
            "the deposit {reference:?} of {sponsor} was taken back: remove its row. If it has arrived after all, list \
             it under another reference"
        ),
        Objection::Renamed { reference, booked } => format!(
            "the deposit {reference:?} of {sponsor} has the sum and date of {booked:?}, which is booked. If it is the \
             same payment, keep that reference. If it is a second one, list both"
        ),
        Objection::Alike { reference, booked } => format!(
            "the deposit {reference:?} of {sponsor} is another spelling of {booked:?}. If it is the same payment, list \
             only {booked:?}. If it is a second one, add a suffix to its reference"
        ),
        Objection::MayBeCounted { reference, event, .. } => format!(
            "the deposit {reference:?} of {sponsor} had arrived when event {event} counted its own total as paid. If \
             it is that money, list 0 yuan in its place, and the balance is used. If it is a further payment, first \
             run `refund confirm` for event {event}"
        ),
        Objection::ReferenceUsed { reference, fen } => format!(
            "the deposit {reference:?} of {sponsor} is booked already, with {fen} yuan, or for another sponsor or \
             account: correct the row, or reverse the booked one with `refund take-back` for its event. To change the \
             account, list 0 yuan in place of an earlier event's deposit"
        ),
        Objection::Stranger { reference } => {
            format!(
                "the deposit {reference:?} names sponsor {label}, who has no row in the budget: correct the id"
            )
        }
    }
}

/// Returns the error for an entry that a sponsor's account in a build does not take.
pub fn refused(refusal: Refusal, Holder { label, .. }: &Holder, build: BuildId) -> OpError {
    let error = |kind, message: String| OpError::new(kind, message);
    match refusal {
        Refusal::Malformed => error(
            ErrorKind::Invalid,
            format!("give an amount above 0, and a reference of 1 to {REFERENCE_CHARS_MAX} characters on one line"),
        ),
        Refusal::ReferenceUsed(fen) => error(
            ErrorKind::Conflict,
            format!(
                "that reference, or one much like it, is booked with {fen} yuan: give a further sum another --reference. If that \
                 entry is a wrong transfer, first run `hongbao refund reverse`"
            ),
        )
        .because(Reason::ReferenceUsed { fen }),
        Refusal::ExceedsBalance(fen) => error(
            ErrorKind::Refused,
            format!("{fen} yuan are due to sponsor {label}, so no more can be booked: see `hongbao refund balances`"),
        )
        .because(Reason::ExceedsDue { fen }),
        Refusal::ExceedsDeposit(fen) => error(
            ErrorKind::Refused,
            format!("that deposit of sponsor {label} is {fen} yuan, so no more of it can be taken back"),
        ),
        Refusal::NotSettled => error(
            ErrorKind::Refused,
            format!("the event still holds that money of sponsor {label}: finish it first. If the money is from an earlier \
                 launch, name that build"),
        )
        .because(Reason::EventNotEnded { build }),
        Refusal::Reversed => error(
            ErrorKind::Conflict,
            "that transfer was reversed, and its sum is due. If it has left after all, book it with another --reference"
                .to_owned(),
        ),
        Refusal::NoTransfer => error(
            ErrorKind::NotFound,
            format!("no transfer to sponsor {label} has that reference: the sponsor's statement lists them"),
        ),
        Refusal::OtherBalance(fen) => error(
            ErrorKind::Refused,
            format!(
                "the books give sponsor {label} a balance of {fen} yuan: first book the difference with `hongbao \
                 refund transferred` or `refund take-back`"
            ),
        )
        .because(Reason::ExceedsDue { fen }),
    }
}

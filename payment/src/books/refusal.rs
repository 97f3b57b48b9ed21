//! The reasons for which the books refuse a command.
//!
//! A refusal writes nothing, so it is no part of a group's state. Its sender receives it as text in
//! `KvError::Refused`: the sentence, and then the name in brackets.
//!
//! Invariants: a name never changes, and a sentence may. A sender treats all refusals of one command alike,
//! because the group's leader may run another version.

use ticket::control::EventState;
use ticket::id::{BatchId, BuildId, PacketId, UserId};
use ticket::money::Fen;
use ticket::user::Login;

use super::purse::id::OrderId;
use crate::ledger::LedgerError;
use crate::row::{Reason, RowState, StoredError};

const CHECK_BUILD: &str = "check that this is the build that was activated";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the books cannot decode this command")]
    Undecodable,
    #[error("another data group keeps this part of the books")]
    OtherGroup,
    #[error(transparent)]
    UnreadableRecord(#[from] StoredError),
    #[error(transparent)]
    Posting(#[from] LedgerError),

    // Packets.
    #[error("the build's key list is missing or unreadable; check `hongbao key list`")]
    NoKeyList,
    #[error("packet {packet} cannot be rejected as {}: its key is valid", .reason.code())]
    KeyIsValid { packet: PacketId, reason: Reason },
    #[error("packet {packet} has no row")]
    NoRow { packet: PacketId },
    #[error("packet {packet} is {state}, and only a rejected row can be replaced")]
    RowNotRejected { packet: PacketId, state: RowState },
    #[error("this open of packet {packet} was not settled as a duplicate")]
    NotADuplicate { packet: PacketId },
    #[error("packet {packet} was already refunded to its sponsor; pay user {user} by hand")]
    PacketRefunded { packet: PacketId, user: UserId },
    #[error("the row of packet {packet} was replaced meanwhile; repeat the command")]
    RowReplaced { packet: PacketId },
    #[error("packet {packet} is already {state}, and cannot become {asked}")]
    RowFinished { packet: PacketId, state: RowState, asked: RowState },
    #[error("packet {packet} is preloaded with another amount than {amount} yuan; {CHECK_BUILD}")]
    PreloadDiffers { packet: PacketId, amount: Fen },

    // Deposits and refunds.
    #[error("batch {batch} was funded with another amount than {amount} yuan; {CHECK_BUILD}")]
    DepositDiffers { batch: BatchId, amount: Fen },
    #[error("batch {batch} is refunded, so its deposit cannot change")]
    BatchRefunded { batch: BatchId },
    #[error("no event is active")]
    NoEvent,
    #[error("the event's record cannot be read: {cause}")]
    UnreadableEvent { cause: String },
    #[error("the active event runs build {active}; name that build instead")]
    OtherBuild { active: BuildId },
    #[error("the event is {}, not ended: a user may still be promised this money", .state.name())]
    EventNotEnded { state: EventState },
    #[error("{fen} fen of batch {batch} are pending; run `hongbao reconcile run --credit` first")]
    MoneyPending { batch: BatchId, fen: i64 },

    // Deleted events.
    #[error("treasurers have not deleted this build: use `hongbao event delete`")]
    NotDeleted,
    #[error("the build's purses still owe money: see `hongbao payout status`")]
    PursesOwe,
    #[error("the event of this build was deleted: build the plan again")]
    BuildErased,

    // Purses.
    #[error("nothing was released to this user")]
    NoPurse,
    #[error("the purse cannot be read")]
    UnreadablePurse,
    #[error("the user's hold cannot be read")]
    UnreadableHold,
    #[error("the sums of payouts cannot be read")]
    UnreadableSums,
    #[error("the sums of payouts are damaged")]
    DamagedSums,
    #[error("the purse of user {user} is taken by user {owner}")]
    PurseTaken { user: Box<Login>, owner: Box<Login> },
    #[error("another command changed the purse of user {user} meanwhile; repeat it")]
    PurseChanged { user: Box<Login> },
    #[error("the orders of this purse would exceed its credits")]
    CreditsExceeded,
    #[error("the recovered orders of user {user} exceed the credits")]
    RecoveryExceedsCredits { user: Box<Login> },
    #[error("order {open} is open, so its purse cannot lapse")]
    LapseWhileOpen { open: OrderId },

    // Orders.
    #[error("order {order} cannot be made while its user is held")]
    UserHeld { order: OrderId },
    #[error("order {order} cannot be made while order {open} is open")]
    OtherOrderOpen { order: OrderId, open: OrderId },
    #[error("order {order} does not follow the {orders} orders of its purse")]
    OrderOutOfTurn { order: OrderId, orders: usize },
    #[error("order {order} is for {amount} yuan, but {owed} yuan are owed")]
    AmountNotOwed { order: OrderId, amount: Fen, owed: Fen },
    #[error("there is no order {order}")]
    NoOrder { order: OrderId },
    #[error("order {order} is already concluded with another result")]
    OrderConcluded { order: OrderId },
    #[error("order {order} was paid with {amount} yuan, which its user is not owed")]
    PaymentNotOwed { order: OrderId, amount: Fen },
    #[error("order {order} is not a payer's open order")]
    OrderNotWithPayer { order: OrderId },
    #[error("order {order} cannot be for nothing")]
    ReducedToZero { order: OrderId },
    #[error("the back end has not rejected order {order}")]
    OrderNotRejected { order: OrderId },
    #[error("order {order} is not for {amount} yuan")]
    OrderAmountDiffers { order: OrderId, amount: Fen },
    #[error("another command changed order {order} meanwhile; repeat it")]
    OrderChanged { order: OrderId },
    #[error("the money of order {order} is in a later order, or has lapsed")]
    MoneyMovedOn { order: OrderId },
}

impl Refusal {
    /// Returns the name under which logs and errors show this refusal in every version.
    pub fn name(&self) -> &'static str {
        match self {
            Refusal::Undecodable => "undecodable",
            Refusal::OtherGroup => "other_group",
            Refusal::UnreadableRecord(_) => "unreadable_record",
            Refusal::Posting(_) => "posting",
            Refusal::NoKeyList => "no_key_list",
            Refusal::KeyIsValid { .. } => "key_is_valid",
            Refusal::NoRow { .. } => "no_row",
            Refusal::RowNotRejected { .. } => "row_not_rejected",
            Refusal::NotADuplicate { .. } => "not_a_duplicate",
            Refusal::PacketRefunded { .. } => "packet_refunded",
            Refusal::RowReplaced { .. } => "row_replaced",
            Refusal::RowFinished { .. } => "row_finished",
            Refusal::PreloadDiffers { .. } => "preload_differs",
            Refusal::DepositDiffers { .. } => "deposit_differs",
            Refusal::BatchRefunded { .. } => "batch_refunded",
            Refusal::NoEvent => "no_event",
            Refusal::UnreadableEvent { .. } => "unreadable_event",
            Refusal::OtherBuild { .. } => "other_build",
            Refusal::EventNotEnded { .. } => "event_not_ended",
            Refusal::MoneyPending { .. } => "money_pending",
            Refusal::NotDeleted => "not_deleted",
            Refusal::PursesOwe => "purses_owe",
            Refusal::BuildErased => "build_erased",
            Refusal::NoPurse => "no_purse",
            Refusal::UnreadablePurse => "unreadable_purse",
            Refusal::UnreadableHold => "unreadable_hold",
            Refusal::UnreadableSums => "unreadable_sums",
            Refusal::DamagedSums => "damaged_sums",
            Refusal::PurseTaken { .. } => "purse_taken",
            Refusal::PurseChanged { .. } => "purse_changed",
            Refusal::CreditsExceeded => "credits_exceeded",
            Refusal::RecoveryExceedsCredits { .. } => "recovery_exceeds_credits",
            Refusal::LapseWhileOpen { .. } => "lapse_while_open",
            Refusal::UserHeld { .. } => "user_held",
            Refusal::OtherOrderOpen { .. } => "other_order_open",
            Refusal::OrderOutOfTurn { .. } => "order_out_of_turn",
            Refusal::AmountNotOwed { .. } => "amount_not_owed",
            Refusal::NoOrder { .. } => "no_order",
            Refusal::OrderConcluded { .. } => "order_concluded",
            Refusal::PaymentNotOwed { .. } => "payment_not_owed",
            Refusal::OrderNotWithPayer { .. } => "order_not_with_payer",
            Refusal::ReducedToZero { .. } => "reduced_to_zero",
            Refusal::OrderNotRejected { .. } => "order_not_rejected",
            Refusal::OrderAmountDiffers { .. } => "order_amount_differs",
            Refusal::OrderChanged { .. } => "order_changed",
            Refusal::MoneyMovedOn { .. } => "money_moved_on",
        }
    }

    /// Returns the text that the command's sender receives.
    pub fn answer(&self) -> String {
        format!("{self} [{}]", self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sender_receives_the_sentence_and_the_name() {
        let refusal = Refusal::BatchRefunded { batch: BatchId(7) };
        assert_eq!(refusal.answer(), format!("{refusal} [batch_refunded]"));
    }
}

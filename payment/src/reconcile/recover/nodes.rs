//! The parts of catching up that only nodes can do, because they may enqueue and hold the back end's keys.

use async_trait::async_trait;
use queue::api::NewMessage;
use serde::{Deserialize, Serialize};
use ticket::money::Fen;
use ticket::opening::Opening;
use ticket::user::Login;

use crate::limits::Limits;
use crate::open::message;
use crate::payout::provider::Answer;

/// A cluster's openers and payers. Their errors are for people.
#[async_trait]
pub trait Nodes: Sync {
    /// Enqueues openings, whatever their users' limits say.
    async fn enqueue(&self, openings: &[Opening]) -> Result<(), String>;

    /// Asks the back end about orders, and returns its answers in order.
    async fn ask(&self, questions: &[OrderQuestion]) -> Result<Vec<OrderAnswer>, String>;
}

/// An order about which a payer is to ask the back end.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OrderQuestion {
    pub user_id: Login,
    pub number: u16,
    pub fen: Fen,
}

/// The back end's answer, without what only the user may see.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderAnswer {
    Paid(Fen),
    Refused,
    Waiting,
    Absent,
    Unknown(String),
}

impl From<Answer> for OrderAnswer {
    fn from(answer: Answer) -> OrderAnswer {
        match answer {
            Answer::Paid(amount) => OrderAnswer::Paid(amount),
            Answer::Refused(_) => OrderAnswer::Refused,
            Answer::Waiting | Answer::Unconfirmed(_) => OrderAnswer::Waiting,
            Answer::Absent | Answer::Blocked(_) | Answer::DailyLimit(_) => OrderAnswer::Absent,
            Answer::Throttled(_) => OrderAnswer::Unknown("it was asked too often".to_owned()),
            Answer::Paused(why) | Answer::Rejected(why) | Answer::Unknown(why) => OrderAnswer::Unknown(why),
        }
    }
}

/// Returns the message of a lost opening. It counts against its user's limits, but none of them rejects it.
pub fn counted_message(opening: &Opening, limits: &Limits) -> NewMessage {
    let mut message = message(opening, limits);
    message.caps.iter_mut().for_each(|cap| cap.limit = u32::MAX);
    message
}

//! Asks the back end about the orders that the books have forgotten.
//!
//! An order's id follows from its user and its number. So each user's numbers are tried in turn, until the back
//! end does not know one. An order that is found counts as made at the snapshot, and concluded at the restore.
//!
//! Invariant: silence alone never counts as "not paid". It stops the inquiry, or leaves an open order. Further
//! payments may hide behind that order, so its purse is asked about again before it goes by file or lapses.

use std::time::Duration;

use ticket::id::UserId;
use ticket::money::Fen;
use world::UnixMs;

use super::error::RecoverError;
use super::history;
use super::nodes::{Nodes, OrderAnswer, OrderQuestion};
use crate::payout::purse::{Note, NoteKind, ORDERS_MAX, Order, OrderState, Purse};
use crate::payout::settings::Limits;
use crate::reconcile::statement::StatedPayments;
use crate::restored::Restored;

const ATTEMPTS_MAX: u32 = 3;
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The terms under which the back end is asked.
#[derive(Clone, Debug)]
pub struct Inquiry {
    pub limits: Limits,
    /// True if payers make no more orders, and so would not find a payment that this inquiry misses.
    pub is_past_deadline: bool,
    /// The time of the last order that a bank had before payers took over.
    pub bank_until_ms: Option<UnixMs>,
}

/// The next step for a history, after an answer about its last number.
enum Next {
    Done,
    FollowingNumber,
    Again(String),
}

pub(super) struct Inquirer<'a> {
    pub inquiry: &'a Inquiry,
    pub nodes: &'a dyn Nodes,
    pub restored: &'a Restored,
    pub stated: &'a StatedPayments,
    pub accepts_silence: bool,
}

impl Inquirer<'_> {
    /// Returns true if the back end may know more of a purse than the books do.
    pub fn concerns(&self, purse: &Purse) -> bool {
        let follows_payers =
            |order: &Order| order.by_file && self.inquiry.bank_until_ms < Some(order.made_ms);
        // Payers had finished with it before treasurers took over.
        if !purse.lapsed.is_zero() || purse.orders.iter().any(follows_payers) {
            return false;
        }
        let is_stopped = purse.note.as_ref().is_some_and(|note| note.kind == NoteKind::Stopped);
        self.restored.is_behind()
            || is_stopped
            || purse.orders.is_empty()
            || self.restored.may_lack_payments(purse)
    }

    /// Adds to these histories what the back end has. Returns false if its silence leaves an order open.
    pub async fn complete(&self, histories: &mut [Purse]) -> Result<bool, RecoverError> {
        let mut silent: Vec<usize> = (0..histories.len()).collect();
        let mut why = String::new();
        for attempt in 0..ATTEMPTS_MAX {
            tokio::time::sleep(AGAIN_AFTER * attempt).await;
            silent = self.follow(histories, silent, &mut why).await?;
            if silent.is_empty() {
                return Ok(true);
            }
        }
        if !self.accepts_silence {
            if silent.len() > histories.len() / 2 && self.is_down().await? {
                return Err(RecoverError::BackEndDown(why));
            }
            let is_owed = silent.iter().any(|at| !history::owed(&histories[*at]).is_zero());
            if is_owed && self.inquiry.is_past_deadline {
                return Err(RecoverError::Unanswered { count: silent.len(), why });
            }
        }
        let mut is_complete = true;
        for at in silent {
            if history::owed(&histories[at]) >= self.inquiry.limits.minimum {
                self.open_order(&mut histories[at]);
            }
            is_complete &= histories[at].open_order().is_none();
        }
        Ok(is_complete)
    }

    /// Tells the back end's trouble from some payees', by asking about an order that cannot exist.
    async fn is_down(&self) -> Result<bool, RecoverError> {
        let number = u16::try_from(ORDERS_MAX).expect("orders have numbers of 16 bits");
        let control = [OrderQuestion { user_id: UserId(0).into(), number, fen: self.inquiry.limits.minimum }];
        let answers = self.nodes.ask(&control).await.map_err(RecoverError::Nodes)?;
        Ok(!matches!(answers[..], [OrderAnswer::Absent]))
    }

    /// Follows the histories at these positions to their ends. Returns those that got no answer.
    async fn follow(
        &self,
        histories: &mut [Purse],
        mut asked: Vec<usize>,
        why: &mut String,
    ) -> Result<Vec<usize>, RecoverError> {
        let mut silent = Vec::new();
        loop {
            asked.retain(|at| histories[*at].orders.len() < ORDERS_MAX);
            if asked.is_empty() {
                return Ok(silent);
            }
            let orders: Vec<OrderQuestion> = asked.iter().map(|at| self.question(&histories[*at])).collect();
            let answers = self.nodes.ask(&orders).await.map_err(RecoverError::Nodes)?;
            if answers.len() != orders.len() {
                return Err(RecoverError::Nodes(
                    "a payer left out some of the back end's answers".to_owned(),
                ));
            }
            for (at, answer) in std::mem::take(&mut asked).into_iter().zip(answers) {
                let answer = match answer {
                    OrderAnswer::Unknown(_) => self.stated_answer(&histories[at]).unwrap_or(answer),
                    _ => answer,
                };
                match self.note(&mut histories[at], answer) {
                    Next::Done => {}
                    Next::FollowingNumber => asked.push(at),
                    Next::Again(reason) => {
                        *why = reason;
                        silent.push(at);
                    }
                }
            }
        }
    }

    /// Returns what the statement says in place of a silent back end.
    fn stated_answer(&self, history: &Purse) -> Option<OrderAnswer> {
        let OrderQuestion { user_id, number, .. } = self.question(history);
        // The first run may accept a loss for other reasons. Before the deadline, no statement is complete.
        let is_vouched = self.accepts_silence && !self.restored.is_behind() && self.inquiry.is_past_deadline;
        let next_stated = self.stated.get(&user_id).and_then(|results| results.range(number..).next());
        match next_stated {
            Some((stated, _)) if *stated != number => None,
            Some((_, paid)) if paid.is_zero() => Some(OrderAnswer::Refused),
            Some((_, paid)) => Some(OrderAnswer::Paid(*paid)),
            None => (is_vouched && !self.stated.is_empty()).then_some(OrderAnswer::Absent),
        }
    }

    fn question(&self, history: &Purse) -> OrderQuestion {
        let (number, fen) = match history.open_order() {
            Some((id, order)) => (id.number, order.amount),
            None => (history.next_number(), self.likely_amount(history)),
        };
        OrderQuestion { user_id: history.release.login, number, fen }
    }

    /// Returns what a payer would order next. Only the answer `Paid` tells the true amount.
    fn likely_amount(&self, history: &Purse) -> Fen {
        let Limits { maximum, daily, user_daily, .. } = self.inquiry.limits;
        let largest =
            [maximum, daily, user_daily].into_iter().flatten().fold(history::owed(history), Fen::min);
        largest.max(Fen::new(1))
    }

    fn note(&self, history: &mut Purse, answer: OrderAnswer) -> Next {
        let (state, paid) = match answer {
            OrderAnswer::Paid(amount) => (OrderState::Paid, Some(amount)),
            OrderAnswer::Refused => (OrderState::Refused, None),
            OrderAnswer::Waiting => {
                self.open_order(history);
                history.note = Some(Note::new(NoteKind::Waiting, ""));
                return Next::Done;
            }
            OrderAnswer::Absent => return Next::Done,
            OrderAnswer::Unknown(why) => return Next::Again(why),
        };
        let is_stopped = history.note_kind() == Some(NoteKind::Stopped);
        let order = self.open_order(history);
        // An order of the restored cluster pays for later wins too, so it must not count as the lost cluster's.
        let is_as_ordered = !is_stopped && paid.is_none_or(|paid| paid == order.amount);
        let restored_ms = self.restored.restored_ms;
        order.state = state;
        order.amount = paid.unwrap_or(order.amount);
        order.concluded_ms = Some(if is_as_ordered { restored_ms.max(order.made_ms) } else { restored_ms });
        Next::FollowingNumber
    }

    /// Returns the open order of a history, after adding one if there is none.
    fn open_order<'h>(&self, history: &'h mut Purse) -> &'h mut Order {
        if history.open_order().is_none() {
            let amount = self.likely_amount(history);
            let made_ms = self.restored.saved_ms;
            let state = OrderState::Open;
            history.orders.push(Order { amount, by_file: false, made_ms, state, concluded_ms: None });
        }
        history.orders.last_mut().expect("it has an open order")
    }
}

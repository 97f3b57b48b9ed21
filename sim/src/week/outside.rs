//! The world outside the cluster: wallets that fail for single payees, and a bank that pays files.
//!
//! Invariant: a wallet pays an id once. The bank does not know ids: it pays every line that it is handed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, StatusCode, Uri};
use parking_lot::Mutex;
use payment::payout::file::export::Listed;
use payment::payout::id::OrderId;
use payment::payout::provider::{Answer, Transfer};
use payment::payout::purse::OrderState;
use payment::payout::settings::day_of;
use providers::wallet::contract::Kind;
use providers::wallet::{Secrets, server};
use ticket::money::Fen;
use ticket::user::Login;
use world::{Clock, UnixMs};

use crate::env::clock::SimClock;
use crate::env::time;
use crate::history::week::{PaidBy, Payment, WeekHistory};
use crate::host::bank::{KEY, listen, respond, transfer_of};

/// Every other URL leads to the right wallet.
pub const OTHER_WALLET_URL: &str = "https://other.invalid/other";
const OTHER_WALLET_PATH: &str = "/other";
/// The largest order that the wallet takes for a capped payee.
pub const CAP: Fen = Fen::new(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    Fails,
    HidesPayments,
    Blocked,
    Capped,
    Waits,
}

#[derive(Default)]
pub struct Outside {
    pub history: WeekHistory,
    pub troubles: BTreeMap<Login, Trouble>,
    /// Last day on which an order got no final answer. Payers must count such orders towards the daily limit.
    pub doubtful_day: Option<u64>,
    /// Orders of the files that finance has given to the bank.
    pub filed: BTreeSet<OrderId>,
    /// The references of the sponsors' payments.
    pub deposits: BTreeSet<String>,
    /// Orders that the wallet has taken and not decided.
    waiting: BTreeMap<OrderId, Payment>,
}

/// Returns the true date.
pub fn now() -> UnixMs {
    SimClock::default().now()
}

fn payment(by: PaidBy, id: OrderId, payee: Login, amount: Fen) -> Payment {
    Payment {
        id,
        payee,
        fen: amount.get(),
        by,
        at_ms: time::elapsed_ms(),
        day: day_of(now()),
        is_returned: false,
    }
}

impl Outside {
    pub fn pay(&mut self, by: PaidBy, id: OrderId, payee: Login, amount: Fen) {
        self.history.payments.push(payment(by, id, payee, amount));
    }

    /// Pays the waiting orders. Each counts for the day on which the wallet took it.
    pub fn decide(&mut self) {
        self.history.payments.extend(std::mem::take(&mut self.waiting).into_values());
    }

    pub fn look_up(&self, by: PaidBy, id: OrderId) -> Option<Fen> {
        let found = self.history.payments.iter().find(|payment| payment.by == by && payment.id == id);
        found.map(|payment| Fen::new(payment.fen))
    }

    /// Has the bank carry out a line of a file.
    pub fn pay_line(&mut self, line: &Listed) -> OrderState {
        self.filed.insert(line.id);
        if self.troubles.contains_key(&line.payee) {
            return OrderState::Refused;
        }
        self.pay(PaidBy::Bank, line.id, line.payee, line.amount);
        OrderState::Paid
    }

    /// Returns a wallet's answer; `None` stands for HTTP 500.
    fn answer(&mut self, by: PaidBy, kind: Kind, order: &Transfer) -> Option<Answer> {
        let trouble = self.troubles.get(&order.payee).copied().filter(|_| by == PaidBy::Wallet);
        let paid = |fen| (trouble != Some(Trouble::HidesPayments)).then_some(Answer::Paid(fen));
        if let Some(fen) = self.look_up(by, order.id) {
            return paid(fen);
        }
        if by == PaidBy::Wallet && self.waiting.contains_key(&order.id) {
            return Some(Answer::Waiting);
        }
        if kind != Kind::Send {
            return Some(Answer::Absent);
        }
        let today = day_of(now());
        let spent = self.history.paid(|payment| payment.by == by && payment.day == today);
        match trouble {
            Some(Trouble::Fails) => None,
            Some(Trouble::Waits) => {
                self.waiting.insert(order.id, payment(by, order.id, order.payee, order.amount));
                self.doubtful_day = Some(today);
                Some(Answer::Waiting)
            }
            Some(Trouble::Blocked) => Some(Answer::Blocked("the account is frozen".to_owned())),
            Some(Trouble::Capped) if order.amount > CAP => {
                Some(Answer::Blocked("the amount is too large".to_owned()))
            }
            _ if self.history.limits.is_some_and(|limits| spent + order.amount.get() > limits.total) => {
                Some(Answer::Paused("the daily limit is reached".to_owned()))
            }
            _ => {
                self.pay(by, order.id, order.payee, order.amount);
                paid(order.amount)
            }
        }
    }
}

/// Serves the wallets.
pub async fn run(outside: Arc<Mutex<Outside>>) -> turmoil::Result {
    listen(Router::new().fallback(serve).with_state(outside)).await
}

async fn serve(
    State(outside): State<Arc<Mutex<Outside>>>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let secrets = Secrets::from_key(&KEY);
    let verified = match server::verify(&secrets, &headers, &body, now()) {
        Ok(verified) => verified,
        Err(rejection) => return rejection.into_response(),
    };
    let by = if uri.path() == OTHER_WALLET_PATH { PaidBy::OtherWallet } else { PaidBy::Wallet };
    let order = transfer_of(&verified.request);
    let kind = verified.request.kind;
    let mut outside = outside.lock();
    let answer = outside.answer(by, kind, &order);
    tracing::info!(target: "sim::bank", ?by, ?kind, id = %order.id, payee = %order.payee, yuan = %order.amount, ?answer);
    let Some(answer) = answer else {
        outside.doubtful_day = Some(day_of(now()));
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    respond(&verified, &secrets, &answer)
}

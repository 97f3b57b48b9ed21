//! The calls of one check. Every answer is also tested for its signature and its echo.
//!
//! Invariant: order ids begin with `ck`, so they meet no id of an event.

use std::collections::BTreeMap;
use std::time::Duration;

use data_encoding::HEXLOWER;
use http::StatusCode;
use parking_lot::Mutex;
use ticket::money::Fen;
use ticket::user::Login;

use crate::wallet::client::{Signed, Wallet, sanitize};
use crate::wallet::contract::{CURRENCY, Kind, Reply, Request, Status};

const ID_PREFIX: &str = "ck";
const EVENT: &str = "payout-check";
const RETRY_EVERY: Duration = Duration::from_millis(250);
/// Maximum number of calls while a wallet is throttled or undecided.
const TRIES_MAX: u32 = 120;

/// The test payments of one check.
#[derive(Clone, Debug)]
pub struct Trial {
    pub payee: Login,
    /// The amount of each order.
    pub fen: Fen,
    /// Random bytes, which make the order ids unique.
    pub nonce: [u8; 14],
}

/// The answer to one call.
pub(super) enum Heard {
    Reply(Reply),
    Error(StatusCode, String),
}

impl Heard {
    /// Returns the body of an answer with status 200, or a description of any other.
    pub fn reply(self) -> Result<Reply, String> {
        match self {
            Heard::Reply(reply) => Ok(reply),
            error => Err(format!("it answered {}", error.summary())),
        }
    }

    pub fn summary(&self) -> String {
        match self {
            Heard::Reply(Reply { status, reason: Some(reason), .. }) => {
                format!("`{status}` ({})", sanitize(reason))
            }
            Heard::Reply(Reply { status, .. }) => format!("`{status}`"),
            Heard::Error(status, text) if text.is_empty() => status.to_string(),
            Heard::Error(status, text) => format!("{status} ({text})"),
        }
    }

    pub fn is_undecided(&self) -> bool {
        matches!(
            self,
            Heard::Reply(Reply { status: Status::Waiting, .. }) | Heard::Error(StatusCode::CONFLICT, _)
        )
    }
}

/// Observations across all answers.
#[derive(Default)]
pub(super) struct Seen {
    /// True once the wallet has answered anything.
    pub is_reached: bool,
    /// The first answer without a good signature.
    pub unsigned: Option<String>,
    /// The first answer about another order.
    pub bad_echo: Option<String>,
    /// The orders that the wallet has called paid.
    pub paid: BTreeMap<String, Fen>,
    orders: u8,
}

pub(super) struct Session<'a> {
    pub wallet: &'a Wallet,
    pub trial: &'a Trial,
    pub seen: Mutex<Seen>,
}

/// Returns the question about an order.
pub(super) fn question(order: &Request) -> Request {
    Request { kind: Kind::Ask, ..order.clone() }
}

impl Session<'_> {
    /// Returns an order with an id that was never used.
    pub fn new_order(&self) -> Request {
        let mut seen = self.seen.lock();
        seen.orders += 1;
        Request {
            kind: Kind::Send,
            id: format!("{ID_PREFIX}{}{:02x}", HEXLOWER.encode(&self.trial.nonce), seen.orders),
            payee: self.trial.payee.to_string(),
            fen: self.trial.fen,
            currency: CURRENCY.to_owned(),
            event: EVENT.to_owned(),
        }
    }

    pub async fn call(&self, request: &Request) -> Result<Heard, String> {
        self.post(request, &self.wallet.sign(request)).await
    }

    pub async fn ask(&self, order: &Request) -> Result<Reply, String> {
        self.call(&question(order)).await?.reply()
    }

    /// Posts a request as it is, again while the wallet answers 429.
    pub async fn post(&self, request: &Request, signed: &Signed) -> Result<Heard, String> {
        for _ in 0..TRIES_MAX {
            let answer = self.wallet.post(signed).await.map_err(|error| format!("the wallet at {error}"))?;
            self.seen.lock().is_reached = true;
            match answer.status {
                StatusCode::OK => {
                    let reply = serde_json::from_slice(&answer.body).map_err(|error| {
                        format!("its answer is not the contract's JSON: {}", sanitize(&error.to_string()))
                    })?;
                    let is_signed = self.wallet.secrets.verify(&signed.stamp, &answer.headers, &answer.body);
                    self.observe(request, &reply, is_signed);
                    return Ok(Heard::Reply(reply));
                }
                StatusCode::TOO_MANY_REQUESTS => tokio::time::sleep(RETRY_EVERY).await,
                status => return Ok(Heard::Error(status, sanitize(&String::from_utf8_lossy(&answer.body)))),
            }
        }
        Err(format!("it answered 429 to {TRIES_MAX} tries"))
    }

    /// Asks about an order while it is undecided, and returns the answer if it is `paid`.
    pub async fn await_payment(&self, order: &Request, mut heard: Heard) -> Result<Reply, String> {
        let mut tries = 0;
        while heard.is_undecided() && tries < TRIES_MAX {
            tokio::time::sleep(RETRY_EVERY).await;
            heard = self.call(&question(order)).await?;
            tries += 1;
        }
        match heard {
            Heard::Reply(reply) if reply.status == Status::Paid => Ok(reply),
            other => Err(format!("it answered {}", other.summary())),
        }
    }

    /// Returns the test user's balance, if the wallet reports balances.
    pub async fn balance(&self) -> Result<Option<Fen>, String> {
        Ok(self.ask(&self.new_order()).await?.balance_fen)
    }

    fn observe(&self, request: &Request, reply: &Reply, is_signed: bool) {
        let Reply { id, payee, fen, status, .. } = reply;
        let mut seen = self.seen.lock();
        if !is_signed {
            seen.unsigned.get_or_insert_with(|| format!("the answer `{status}` has no matching signature"));
        }
        if *id != request.id || *payee != request.payee || ![request.fen, self.trial.fen].contains(fen) {
            let named = format!("id {}, payee {} and {} fen", sanitize(id), sanitize(payee), fen.get());
            seen.bad_echo.get_or_insert_with(|| format!("the answer about {} names {named}", request.id));
        }
        if *status == Status::Paid {
            seen.paid.entry(request.id.clone()).or_insert(*fen);
        }
    }
}

//! Tests any wallet against the contract, with real requests and a test user.
//!
//! A second payment shows in two ways: one order gets two receipts, or the user's balance grows too much. The
//! latter needs a wallet that reports `balance_fen`.
//!
//! Invariant: a wallet that keeps the contract pays [`ORDERS`] orders, and nothing else.
//!
//! Limits: a race may not strike in one run. Nothing here shows that a wallet survives a crash, stores its
//! refusals, or remembers ids for long enough.

mod rules;
mod session;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use ticket::money::{self, Fen};
use world::UnixMs;

use self::rules::RULES;
pub use self::rules::{Finding, Rule, Verdict};
pub use self::session::Trial;
use self::session::{Heard, Session, question};
use super::client::{Signed, Wallet, sanitize};
use super::contract::{Reply, Request, Status};
use super::signature::{SIGNATURE, Secrets, TOLERANCE};

/// Number of orders that a check has paid: one that is repeated in sequence, and one that is repeated at once.
pub const ORDERS: u64 = 2;
const CONCURRENT_SENDS: usize = 16;
/// Age of a timestamp that must be rejected.
const STALE_BY_MS: u64 = 600_000;
const _: () = assert!(TOLERANCE.as_millis() < STALE_BY_MS as u128);
/// Time by which a repeat is stamped ahead, so that a cached signature does not fit it.
const REPEAT_LATER_BY: Duration = Duration::from_secs(5);
const WRONG_KEY: [u8; 32] = [0; 32];

type Outcome<T = ()> = Result<T, String>;

#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub rules: Vec<Finding>,
    /// The orders that the wallet has called paid.
    pub order_ids: Vec<String>,
    /// Their total, with each order counted once.
    pub paid_fen: Fen,
}

/// The wallet did not answer the first question, so nothing was sent.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreachable(String);

/// Runs the check.
pub fn run<'a>(wallet: &'a Wallet, trial: &'a Trial) -> BoxFuture<'a, Result<Report, Unreachable>> {
    Box::pin(async move {
        let session = Session { wallet, trial, seen: Mutex::default() };
        let mut findings = match session.balance().await {
            Ok(balance) => judge(&session, balance).await,
            Err(why) if session.seen.lock().is_reached => vec![Finding::of(rules::ANSWERS, Err(why))],
            Err(why) => return Err(Unreachable(why)),
        };
        let rules = RULES.map(|rule| match findings.iter().position(|finding| finding.rule == rule) {
            Some(at) => findings.swap_remove(at),
            None => Finding::unchecked(rule, "it depends on a rule that is broken"),
        });
        let paid = session.seen.into_inner().paid;
        let paid_fen = money::sum(paid.values().copied()).unwrap_or(Fen::MAX);
        Ok(Report { rules: rules.into(), order_ids: paid.into_keys().collect(), paid_fen })
    })
}

/// Tests a wallet that answers. `before` is the user's balance.
async fn judge(session: &Session<'_>, before: Option<Fen>) -> Vec<Finding> {
    let mut findings = vec![
        Finding::of(rules::ANSWERS, Ok(())),
        Finding::of(rules::ABSENT, asking_changes_nothing(session).await),
        Finding::of(rules::SIGNATURE, forgeries_are_rejected(session).await),
        Finding::of(rules::TIMESTAMP, stale_requests_are_rejected(session).await),
        Finding::of(rules::ROTATION, any_signature_counts(session).await),
    ];
    let order = session.new_order();
    let payment = pay(session, &order).await;
    findings.push(Finding::of(rules::PAYS, payment.as_ref().map(drop).map_err(String::clone)));
    if let Ok(payment) = &payment {
        findings.extend([
            Finding::of(rules::REMEMBERS, payment_is_remembered(session, &order, payment).await),
            Finding::of(rules::REPEAT, repeat_is_not_paid(session, &order, payment).await),
            Finding::of(rules::CONCURRENT, simultaneous_repeats_are_paid_once(session, payment).await),
            Finding::of(rules::CONTENT, other_content_is_rejected(session, &order, payment).await),
        ]);
        let total = session.trial.fen.get().saturating_mul(ORDERS);
        findings.push(match before {
            Some(_) => Finding::of(rules::BALANCE, expect_growth(session, before, Fen::new(total)).await),
            None => {
                let why =
                    format!("the wallet reports no balance_fen: check that the user received {total} fen");
                Finding::unchecked(rules::BALANCE, &why)
            }
        });
    }
    let seen = session.seen.lock();
    findings.push(Finding::of(rules::SIGNS, seen.unsigned.clone().map_or(Ok(()), Err)));
    findings.push(Finding::of(rules::ECHOES, seen.bad_echo.clone().map_or(Ok(()), Err)));
    findings
}

async fn asking_changes_nothing(session: &Session<'_>) -> Outcome {
    let order = session.new_order();
    for turn in ["first", "second"] {
        let status = session.ask(&order).await?.status;
        if status != Status::Absent {
            return Err(format!("it answered `{status}` to the {turn} question"));
        }
    }
    Ok(())
}

async fn forgeries_are_rejected(session: &Session<'_>) -> Outcome {
    let wallet = session.wallet;
    let order = session.new_order();
    let forged = Signed::new(&order, order.stamp(wallet.clock.now()), &Secrets::from_key(&WRONG_KEY));
    expect_rejection(session, &order, &forged, "signed with another secret").await?;

    let order = session.new_order();
    let mut unsigned = wallet.sign(&order);
    unsigned.headers.remove(SIGNATURE);
    expect_rejection(session, &order, &unsigned, "without a signature").await?;

    let order = session.new_order();
    let original = wallet.sign(&Request { event: String::new(), ..order.clone() });
    let altered = Signed { body: wallet.sign(&order).body, ..original };
    expect_rejection(session, &order, &altered, "that was altered after signing").await
}

async fn stale_requests_are_rejected(session: &Session<'_>) -> Outcome {
    let now = session.wallet.clock.now();
    let past = UnixMs(now.0.saturating_sub(STALE_BY_MS));
    let future = UnixMs(now.0.saturating_add(STALE_BY_MS));
    for (at, what) in [(past, "from ten minutes ago"), (future, "from ten minutes ahead")] {
        let order = session.new_order();
        let stale = Signed::new(&order, order.stamp(at), &session.wallet.secrets);
        expect_rejection(session, &order, &stale, what).await?;
    }
    Ok(())
}

async fn expect_rejection(session: &Session<'_>, order: &Request, signed: &Signed, what: &str) -> Outcome {
    match session.post(order, signed).await? {
        Heard::Error(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {}
        heard => return Err(format!("it answered {} to an order {what}", heard.summary())),
    }
    match session.ask(order).await?.status {
        Status::Absent => Ok(()),
        status => Err(format!("it rejected an order {what}, and then called it `{status}`")),
    }
}

async fn any_signature_counts(session: &Session<'_>) -> Outcome {
    let question = question(&session.new_order());
    let mut signed = session.wallet.sign(&question);
    let wrong = Secrets::from_key(&WRONG_KEY).sign(&signed.stamp, &signed.body);
    let listed = [&wrong, &signed.headers[SIGNATURE], &wrong].map(HeaderValue::as_bytes).join(&b' ');
    signed.headers.insert(SIGNATURE, HeaderValue::from_bytes(&listed).expect("signatures are visible ASCII"));
    session.post(&question, &signed).await?.reply().map(drop)
}

async fn pay(session: &Session<'_>, order: &Request) -> Outcome<Reply> {
    let payment = session.await_payment(order, session.call(order).await?).await?;
    match payment.receipt.as_deref() {
        None | Some("") => Err("it answered `paid` without a receipt".to_owned()),
        Some(_) => Ok(payment),
    }
}

/// Returns the order with another amount, as a cluster may make it after a restore.
fn with_other_amount(order: &Request) -> Request {
    Request { fen: Fen::new(order.fen.get().saturating_add(1)), ..order.clone() }
}

async fn payment_is_remembered(session: &Session<'_>, order: &Request, payment: &Reply) -> Outcome {
    expect_same(payment, &session.ask(order).await?)?;
    expect_same(payment, &session.ask(&with_other_amount(order)).await?)
}

async fn repeat_is_not_paid(session: &Session<'_>, order: &Request, payment: &Reply) -> Outcome {
    let before = session.balance().await?;
    let wallet = session.wallet;
    let repeat = Signed::new(order, order.stamp(wallet.clock.now().plus(REPEAT_LATER_BY)), &wallet.secrets);
    expect_same(payment, &session.post(order, &repeat).await?.reply()?)?;
    expect_growth(session, before, Fen::ZERO).await
}

async fn simultaneous_repeats_are_paid_once(session: &Session<'_>, earlier: &Reply) -> Outcome {
    let before = session.balance().await?;
    let order = session.new_order();
    // The questions open the connections, so that the sends arrive together.
    join_all((0..CONCURRENT_SENDS).map(|_| session.ask(&order))).await;
    let mut receipts = BTreeSet::new();
    for heard in join_all((0..CONCURRENT_SENDS).map(|_| session.call(&order))).await {
        receipts.insert(session.await_payment(&order, heard?).await?.receipt);
    }
    if 1 < receipts.len() {
        return Err(format!("one order got {} receipts", receipts.len()));
    }
    if receipts.contains(&earlier.receipt) {
        return Err("two orders got the same receipt, so receipts cannot reveal a second payment".to_owned());
    }
    expect_growth(session, before, order.fen).await
}

async fn other_content_is_rejected(session: &Session<'_>, order: &Request, payment: &Reply) -> Outcome {
    let before = session.balance().await?;
    match session.call(&with_other_amount(order)).await? {
        Heard::Error(StatusCode::UNPROCESSABLE_ENTITY, _) => {}
        heard => return Err(format!("it answered {}", heard.summary())),
    }
    expect_same(payment, &session.ask(order).await?)?;
    expect_growth(session, before, Fen::ZERO).await
}

/// Checks that a later answer reports the same payment.
fn expect_same(payment: &Reply, later: &Reply) -> Outcome {
    let receipt = |reply: &Reply| sanitize(reply.receipt.as_deref().unwrap_or("none"));
    if later.status != Status::Paid {
        return Err(format!("it answered `{}` about an order that it has paid", later.status));
    }
    if later.fen != payment.fen {
        return Err(format!("it paid {} fen, and now says {}", payment.fen.get(), later.fen.get()));
    }
    if later.receipt != payment.receipt {
        return Err(format!("one order got the receipts {} and {}", receipt(payment), receipt(later)));
    }
    Ok(())
}

/// Checks that the user's balance has grown by `expected`, if the wallet reports it.
async fn expect_growth(session: &Session<'_>, before: Option<Fen>, expected: Fen) -> Outcome {
    let Some(before) = before else { return Ok(()) };
    let after = session.balance().await?.ok_or("it stopped reporting balance_fen")?;
    let growth = i128::from(after.get()) - i128::from(before.get());
    if growth != i128::from(expected.get()) {
        return Err(format!("the balance changed by {growth} fen instead of {}", expected.get()));
    }
    Ok(())
}

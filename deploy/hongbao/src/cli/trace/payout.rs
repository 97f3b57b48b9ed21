//! The part of `user show` and `packet trace` about payouts: a user's purse, its orders, and why money waits.
//!
//! Invariant: if the purse cannot be read, no packet has a progress, because a credited one may be paid.

use admin::connection::Connected;
use admin::money::support::{Support, UserPayouts};
use payment::payout::mandate::Mandate;
use payment::payout::postponement::Postponement;
use payment::payout::purse::{Order, Purse};
use payment::payout::settings::Settings;
use payment::row::Row;
use payment::trace::progress::{Progress, Shares};
use payment::trace::standing::Standing;
use serde_json::{Value, json};
use shell::output::columns;
use ticket::id::BuildId;
use ticket::money::{Fen, yuan};
use ticket::user::Login;
use world::UnixMs;

const NOT_BEGUN: &str = "Finance has not begun to pay this event: see `hongbao reconcile run --release`.";
const NOT_RELEASED: &str = "Finance has released nothing to this user yet.";

/// All that the cluster knows about paying one user in one build.
pub(super) enum Payout {
    /// The cluster only credits packets.
    Off,
    /// The build has no mandate.
    NotBegun,
    NotReleased,
    Released(Box<Released>),
    /// With the reason.
    Unknown(String),
}

pub(super) struct Released {
    mandate: Mandate,
    purse: Purse,
    shares: Shares,
    settings: Settings,
}

impl Payout {
    pub async fn read(connected: &Connected, support: &Support<'_>, build: BuildId, login: &Login) -> Payout {
        let settings = connected.cluster.payout.as_ref();
        match support.payouts(build, login).await {
            Ok(None) if settings.is_none() => Payout::Off,
            Ok(None) => Payout::NotBegun,
            Ok(Some(UserPayouts { purse: None, .. })) => Payout::NotReleased,
            Ok(Some(UserPayouts { mandate, purse: Some(purse) })) => {
                // This machine's copy of cluster.toml may be older than the payouts.
                let settings = settings.cloned().unwrap_or_else(|| Settings::new(mandate.terms().backend));
                let shares = Shares::of(Some(&purse));
                Payout::Released(Box::new(Released { mandate, purse, shares, settings }))
            }
            Err(error) => Payout::Unknown(error.message),
        }
    }

    /// Returns how far a packet's money has come; `None` without payouts, or if that is unknown.
    pub fn progress(&self, row: &Row) -> Option<Progress> {
        match self {
            Payout::Off | Payout::Unknown(_) => None,
            Payout::NotBegun | Payout::NotReleased => Some(Progress::of(row.state, None)),
            Payout::Released(released) => Some(Progress::of(row.state, released.shares.get(row.packet))),
        }
    }

    /// Returns the paid part of a packet; `None` unless it is known to be released.
    pub fn paid(&self, row: &Row) -> Option<Fen> {
        let Payout::Released(released) = self else { return None };
        released.shares.get(row.packet).map(|share| share.paid)
    }

    /// Describes the purse as JSON; null without payouts.
    pub fn report(&self, now: UnixMs, time: &dyn Fn(UnixMs) -> String) -> Value {
        let plain = |status: &str, explanation: &str| json!({ "status": status, "explanation": explanation });
        match self {
            Payout::Off => Value::Null,
            Payout::NotBegun => plain("not_begun", NOT_BEGUN),
            Payout::NotReleased => plain("not_released", NOT_RELEASED),
            Payout::Unknown(why) => plain("unknown", &format!("The user's payments cannot be shown: {why}")),
            Payout::Released(released) => released.report(now, time),
        }
    }
}

impl Released {
    fn report(&self, now: UnixMs, time: &dyn Fn(UnixMs) -> String) -> Value {
        let Released { mandate, purse, settings, .. } = self;
        let standing = Standing::of(purse, mandate, settings, now);
        let sums = purse.sums();
        let order = |(number, order): (u16, &Order)| {
            json!({
                "id": purse.id().order(number),
                "amount_fen": order.amount,
                "state": order.state,
                "by_file": order.by_file,
                "made": time(order.made_ms),
                "concluded": order.concluded_ms.map(time),
            })
        };
        json!({
            "status": standing.code(),
            "explanation": self.explain(standing, time),
            "backend": mandate.terms().backend,
            "deadline": time(mandate.terms().deadline_ms),
            "released_fen": sums.released,
            "owed_fen": sums.owed,
            "sending_fen": sums.sending,
            "paid_fen": sums.paid,
            "lapsed_fen": sums.lapsed,
            "orders": (0..).zip(&purse.orders).map(order).collect::<Vec<_>>(),
            "note": Postponement::shown_note(purse, time),
        })
    }

    /// Says what the money waits for, and who has to act.
    fn explain(&self, standing: Standing, time: &dyn Fn(UnixMs) -> String) -> String {
        let sentence = match standing {
            Standing::Settled if self.purse.lapsed.is_zero() => "All that finance has released is paid.",
            Standing::Settled => "What was not paid by the deadline has gone back to the sponsors.",
            Standing::OnItsWay => "The money is on its way. If that takes long, see `hongbao payout status`.",
            Standing::NeedsWithdrawal => "The user has to withdraw the money in the app.",
            Standing::NeedsConfirmation => "The user has to confirm the open order in the app.",
            Standing::ByFile => "Finance pays the money by file, and imports the bank's result afterwards.",
            Standing::BelowMinimum => {
                let minimum = yuan(self.settings.limits().minimum.get());
                return format!("The user is owed less than the back end's minimum of {minimum} yuan.");
            }
            Standing::DailyLimit { until } => {
                return format!(
                    "The user's or the back end's daily limit is reached, until {}.",
                    time(until)
                );
            }
            Standing::Refused { again_at } if again_at >= self.mandate.terms().deadline_ms => {
                "The last order was refused. Once the user's account is fixed, finance can pay by file."
            }
            Standing::Refused { again_at } => {
                let again = time(again_at);
                return format!(
                    "The back end refused the last order. The user can withdraw again from {again} on."
                );
            }
            Standing::Blocked => {
                "The back end cannot pay this user. Once that is fixed, the user can withdraw."
            }
            Standing::Held => {
                "Payers do not pay this user until finance has looked: see `hongbao payout status`."
            }
            Standing::Paused => "Payouts are paused: see `hongbao payout status`.",
            Standing::DeadlinePassed => {
                "The deadline has passed. Finance pays the rest by file, or lets it lapse."
            }
        };
        sentence.to_owned()
    }
}

/// Lays out what [`Payout::report`] returned.
pub(super) fn show(report: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    if let (Some(backend), Some(deadline)) = (report["backend"].as_str(), report["deadline"].as_str()) {
        lines.push(format!("purse (back end {backend}, deadline {deadline}), in yuan:"));
        let head = [
            "released=released_fen",
            "owed=owed_fen",
            "being paid=sending_fen",
            "paid=paid_fen",
            "lapsed=lapsed_fen",
        ];
        lines.push(columns(&head, &json!([report])));
    }
    if report["orders"].as_array().is_some_and(|orders| !orders.is_empty()) {
        lines
            .push(columns(&["order=id", "yuan=amount_fen", "state", "made", "concluded"], &report["orders"]));
    }
    lines.extend(why(report));
    lines
}

/// Returns the lines that say what a purse's money waits for.
pub(super) fn why(report: &Value) -> Vec<String> {
    let explanation = report["explanation"].as_str().map(str::to_owned);
    let note = report["note"]["text"].as_str().filter(|text| !text.is_empty());
    explanation.into_iter().chain(note.map(|text| format!("note: {text}"))).collect()
}

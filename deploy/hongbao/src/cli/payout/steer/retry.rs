//! `hongbao payout retry`: asks payers to try refused, blocked and stopped purses again now.
//!
//! Invariants: an open order keeps its id, and a new one is only for what is owed, so nobody is paid twice. No
//! order is made for a user who has to withdraw the money and has not asked.

use std::collections::BTreeMap;

use admin::clients;
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::money::payout::{self, PayoutsReport, unpaid};
use clap::Args;
use kvsvr::api::Kv;
use payment::payout::command::PurseCommand;
use payment::payout::id::{OrderId, PurseId};
use payment::payout::purse::Purse;
use payment::payout::store;
use payment::trace::standing::Standing;
use serde_json::{Value, json};
use shell::output::{Format, columns, confirm, print};
use ticket::money::{self, Fen, yuan};
use ticket::user::Login;
use world::text::grouped;

use super::choice::{Choice, Rules};
use super::scan::each_purse;

#[derive(Debug, Args)]
pub struct Retry {
    /// Ids of the users, or of their orders
    #[arg(value_name = "USER", required_unless_present = "all")]
    users: Vec<Login>,
    /// Every purse that is refused, blocked, stopped or waiting for an answer
    #[arg(long, conflicts_with = "users")]
    all: bool,
    #[command(flatten)]
    choice: Choice,
    /// Show what would be retried, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Default)]
struct Plan {
    /// The order to ask for in each purse, and the purse's unpaid money.
    requests: BTreeMap<PurseId, (OrderId, Fen)>,
    /// Named users for whom a retry would do nothing, with the reason.
    skipped: Vec<Value>,
}

impl Plan {
    /// Plans a request for a purse. The error is the code of the reason why it gets none.
    fn add(&mut self, purse: &Purse, rules: &Rules) -> Result<(), &'static str> {
        let needs_withdrawal = rules.mandate.terms().backend.needs_withdrawal();
        let order = order_to_request(purse, rules.standing(purse), needs_withdrawal)?;
        self.requests.insert(purse.id(), (order, unpaid(&purse.sums())));
        Ok(())
    }
}

pub(super) async fn run(Retry { users, all, choice, dry_run, yes }: Retry, format: Format) -> Result<()> {
    let (connected, report) = choice.read_unfinished().await?;
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let plan = match all {
        true => plan_all(&connected, &kv, &report).await?,
        false => plan_named(&connected, &report, &users).await?,
    };
    let count = plan.requests.len() as u64;
    let total = money::sum(plan.requests.values().map(|(_, unpaid)| *unpaid));
    let total = total.expect("the books have added these up");
    let noun = if count == 1 { "purse" } else { "purses" };
    let stake = format!("{} {noun} with {} yuan", grouped(count), yuan(total.get()));
    if !dry_run && 0 < count {
        if !yes {
            eprintln!("payers would try {stake} again");
            confirm("cluster's name", &connected.cluster.name)?;
        }
        send(&kv, &plan).await?;
    }
    if report.builds.iter().any(|payouts| payouts.mandate.paused.is_some()) {
        eprintln!("warning: payouts are paused, and nothing is sent until `hongbao payout resume`");
    }
    let shown = json!({ "dry_run": dry_run, "purses": count, "unpaid_fen": total, "skipped": plan.skipped });
    print(format, &shown, |shown| {
        let verb = if dry_run { "would" } else { "will" };
        let mut text = format!("payers {verb} try {stake} again");
        if !plan.skipped.is_empty() {
            text += &format!("\nnot retried:\n{}", columns(&["user", "event", "reason"], &shown["skipped"]));
        }
        text
    })
}

async fn plan_all(connected: &Connected, kv: &dyn Kv, report: &PayoutsReport) -> Result<Plan> {
    let mut plan = Plan::default();
    for payouts in &report.builds {
        let rules = Rules::new(&connected.cluster, &payouts.mandate, report.now_ms);
        // Most purses need no retry, and that is no news.
        each_purse(kv, payouts, |purse| _ = plan.add(purse, &rules)).await?;
    }
    Ok(plan)
}

async fn plan_named(connected: &Connected, report: &PayoutsReport, users: &[Login]) -> Result<Plan> {
    let mut plan = Plan::default();
    for user in users {
        let mut has_purse = false;
        for payouts in &report.builds {
            let terms = payouts.mandate.terms();
            let Some(purse) = payout::purse(connected, terms.build, user).await? else { continue };
            has_purse = true;
            let rules = Rules::new(&connected.cluster, &payouts.mandate, report.now_ms);
            if let Err(reason) = plan.add(&purse, &rules) {
                plan.skipped
                    .push(json!({ "user": user.to_string(), "event": terms.event, "reason": reason }));
            }
        }
        ErrorKind::NotFound.unless(has_purse, || {
            let user = user.to_string();
            format!("nothing was released to user {user:?}, so nobody was retried: check the id")
        })?;
    }
    Ok(plan)
}

/// Returns the order that a retry asks for, or the code of the reason why it would do nothing.
fn order_to_request(
    purse: &Purse,
    standing: Standing,
    needs_withdrawal: bool,
) -> Result<OrderId, &'static str> {
    match (standing, purse.open_order()) {
        (Standing::OnItsWay | Standing::Blocked | Standing::Held, Some((open, _))) => Ok(open),
        (Standing::Refused { .. } | Standing::Held, None) if needs_withdrawal => {
            Err(Standing::NeedsWithdrawal.code())
        }
        (Standing::Refused { .. } | Standing::Held, None) => Ok(purse.id().order(purse.next_number())),
        _ => Err(standing.code()),
    }
}

async fn send(kv: &dyn Kv, plan: &Plan) -> Result<()> {
    let commands: Vec<_> = plan.requests.values().map(|(order, _)| PurseCommand::Request(*order)).collect();
    let failure = store::execute(kv, &commands).await.into_iter().find_map(Result::err);
    failure.map_or(Ok(()), |error| Err(OpError::from(error).if_unknown("repeat the command, which is safe")))
}

#[cfg(test)]
mod tests {
    use payment::payout::purse::{Credit, Order, OrderState, Release};
    use ticket::id::{BuildId, PacketId, SlotNo};
    use ticket::sign::SigningKey;
    use world::UnixMs;

    use super::*;

    /// Returns a purse whose only order has this state.
    fn purse(state: OrderState) -> Purse {
        let amount = Fen::new(50);
        let credit = Credit { packet: PacketId::from_bytes([1; 12]), slot: SlotNo(0), amount };
        let login = "ada".parse().expect("a login");
        let key = SigningKey::from_bytes([3; 32]);
        let mut purse = Purse::new(Release::sign(BuildId([1; 16]), login, vec![credit], &key));
        purse.orders.push(Order { amount, by_file: false, made_ms: UnixMs(1), state, concluded_ms: None });
        purse
    }

    #[test]
    fn a_blocked_order_is_retried_under_its_own_id() {
        let purse = purse(OrderState::Open);
        assert_eq!(order_to_request(&purse, Standing::Blocked, false), Ok(purse.id().order(0)));
    }

    #[test]
    fn a_refused_order_gets_a_successor_unless_its_user_has_to_withdraw() {
        let purse = purse(OrderState::Refused);
        let refused = Standing::Refused { again_at: UnixMs(9) };
        assert_eq!(order_to_request(&purse, refused, false), Ok(purse.id().order(1)));
        assert_eq!(order_to_request(&purse, refused, true), Err("needs_withdrawal"));
    }
}

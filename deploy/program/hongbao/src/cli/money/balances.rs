//! `hongbao refund balances`: lists what the company holds for each sponsor.

use admin::clients;
use admin::error::Result;
use payment::balance::{BalanceBook, Holder};
use payment::unchecked;
use serde::Serialize;
use serde_json::json;
use shell::options::Target;
use shell::output::{Format, print, table};
use ticket::id::BuildId;
use ticket::money::{Fen, yuan};

const UNCONFIRMED: &str = "Version 0.4.0 launched an event whose balance funds nothing. Compare that with the bank's \
    statement, and run `hongbao refund confirm`.";

const UNCHECKED: &str = "Transfer nothing yet: the books were restored, and may lack the last transfers. Book those that \
    the bank's statement shows, and run `hongbao money check` for each event that funds no others.";

#[derive(Serialize)]
struct Balance<'b> {
    event: &'b str,
    build: BuildId,
    sponsor_id: u32,
    sponsor: &'b Holder,
    /// The money that the event has reserved, or spent.
    held_fen: Fen,
    balance_fen: Fen,
    may_fund: bool,
    /// True if a restore may have lost transfers.
    unchecked: bool,
}

pub(super) async fn list(target: &Target, format: Format) -> Result<()> {
    let connected = target.connect()?;
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let book = BalanceBook::read(&kv).await?;
    let mut balances = Vec::new();
    for (build, own) in book.events() {
        let unchecked = unchecked::read(&kv, *build).await?.is_some();
        let open = own.accounts.iter().filter(|(_, account)| {
            !account.holder.is_own_funds() && (!account.is_settled() || !account.balance().is_zero())
        });
        balances.extend(open.map(|(sponsor_id, account)| Balance {
            event: &own.event,
            build: *build,
            sponsor_id: *sponsor_id,
            sponsor: &account.holder,
            held_fen: account.held(),
            balance_fen: account.balance(),
            may_fund: account.may_fund() && !unchecked,
            unchecked,
        }));
    }
    balances.sort_by_key(|balance| (balance.sponsor_id, balance.event));
    print(format, &json!({ "balances": balances }), |_| show(&balances))
}

fn show(balances: &[Balance<'_>]) -> String {
    if balances.is_empty() {
        return "No sponsor has a balance.".to_owned();
    }
    let row = |Balance { event, build, sponsor, held_fen, balance_fen, may_fund, .. }: &Balance<'_>| {
        let accounts = Vec::from_iter(sponsor.accounts.iter().map(String::as_str)).join("\n");
        let funds = if *may_fund { "yes" } else { "no" };
        let [held, balance] = [held_fen, balance_fen].map(|fen| yuan(fen.get()));
        [
            sponsor.name.clone(),
            sponsor.label.clone(),
            accounts,
            format!("{event}\n{build}"),
            held,
            balance,
            funds.to_owned(),
        ]
    };
    let head =
        ["sponsor", "id", "account", "event and build", "reserved or spent", "balance", "funds others"];
    let rows = table(&head, balances.iter().map(row));
    let mut doubted = balances.iter().filter(|it| !it.may_fund && !it.balance_fen.is_zero());
    match doubted.clone().next() {
        None => rows,
        Some(_) if doubted.any(|it| it.unchecked) => format!("{rows}\n{UNCHECKED}"),
        Some(_) => format!("{rows}\n{UNCONFIRMED}"),
    }
}

//! The statement that `refund show` and `refund run` print: each sponsor's money, and the accounts to refund
//! it to.
//!
//! The accounts come from the build directory. A node's statement, which viewers may read, does not have
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use admin::clients;
use admin::error::Result;
use admin::event::names::event_name;
use admin::money::support::Support;
use admin::text::event_title;
use kvsvr::api::Kv;
use payment::refund::{Payouts, Shares, Statement};
use serde_json::{Value, json};
use shell::options::logged_balances;
use shell::options::{Target, newest, open_archive};
use shell::output::table;
use ticket::money::{Tally, yuan};
use treasurer::balances::{self, Entries};
use treasurer::build::BuildDir;
use world::disk::{Disk, RealDisk};
use world::text::grouped;

use super::due::Due;
use crate::cli::amendments;

const NO_ACCOUNTS: &str = "To see the sponsors' accounts, add --build with the build directory.";
const SEVERAL_ACCOUNTS: &str = "A sponsor has several accounts. `hongbao reconcile run` shows the refund of each \
    batch, and `hongbao plan show --batches` shows its account.";
const SECOND_REFUND: &str =
    "Lapsed money goes back to its sponsor as a second refund, in addition to the refunded.";

pub(crate) struct SponsorStatement {
    statement: Statement,
    /// The event's name; empty if it is not known.
    name: String,
    /// Accounts by sponsor id; `None` without the build directory.
    accounts: Option<BTreeMap<u32, BTreeSet<String>>>,
    /// The event's time zone; empty for UTC, as without the build directory.
    timezone: String,
    /// `None` without the build directory.
    due: Option<Due>,
}

impl SponsorStatement {
    /// Adds the sponsors' accounts, and what the cash book says is still due.
    pub async fn with_accounts(
        statement: Statement,
        kv: &dyn Kv,
        build: &BuildDir,
    ) -> Result<SponsorStatement> {
        SponsorStatement::with_later_entries(statement, Entries::new(), kv, build).await
    }

    async fn with_later_entries(
        mut statement: Statement,
        later: Entries,
        kv: &dyn Kv,
        build: &BuildDir,
    ) -> Result<SponsorStatement> {
        let book = treasurer::cash::read(kv, build).await?;
        let accounts = balances::of_statement(&statement, later, kv, (build, &book)).await?;
        payment::balance::add_sponsors(&mut statement, &accounts);
        let due = Some(Due::read(kv, &statement, (&book, &accounts), build).await?);
        let accounts =
            Some(accounts.into_iter().map(|(id, account)| (id, account.holder.accounts)).collect());
        Ok(SponsorStatement {
            statement,
            name: build.name(),
            accounts,
            timezone: build.manifest.timezone.clone(),
            due,
        })
    }

    /// Reads the statement of a build, by default the active one. `build` is a directory or an id: support
    /// staff use the id, because the directory holds the keys of all packets.
    pub async fn read(target: &Target, build: Option<&Path>) -> Result<SponsorStatement> {
        let connected = target.connect()?;
        let support = Support::connect(&connected).await?;
        let id = build.filter(|path| !RealDisk.exists(path)).and_then(|path| path.to_str()?.parse().ok());
        match (build, id) {
            (Some(dir), None) => {
                let build = newest(&connected, dir)?;
                build.check_edition(&connected).await?;
                build.refresh(&connected).await;
                let statement = support.statement(&build.manifest).await?;
                let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
                SponsorStatement::with_accounts(statement, &kv, &build).await
            }
            (_, id) => {
                let statement = support.statement_by_node(id).await?;
                let name = event_name(&connected, id).await.unwrap_or_default();
                Ok(SponsorStatement { statement, name, accounts: None, timezone: String::new(), due: None })
            }
        }
    }

    /// Reads the statement from the archive of the build in `dir`.
    pub async fn of_archive(target: &Target, file: &Path, dir: &Path) -> Result<SponsorStatement> {
        let (archive, build) = open_archive(target, file, dir)?;
        let statement = admin::money::support::statement(&*archive, &build.manifest).await?;
        SponsorStatement::with_later_entries(
            statement,
            logged_balances(target, &build).await?,
            &*archive,
            &build,
        )
        .await
    }

    /// Returns a sponsor's accounts; `None` without the build directory.
    fn accounts_of(&self, sponsor_id: u32) -> Option<Vec<&str>> {
        let accounts = self.accounts.as_ref()?.get(&sponsor_id);
        Some(accounts.into_iter().flatten().map(String::as_str).collect())
    }

    pub fn to_json(&self) -> Value {
        let mut shown = json!(self.statement);
        for (at, sponsor) in self.statement.sponsors.iter().enumerate() {
            shown["sponsors"][at]["accounts"] = json!(self.accounts_of(sponsor.sponsor_id));
        }
        self.due.iter().for_each(|due| due.add_to(&mut shown));
        shown
    }

    pub fn to_table(&self) -> String {
        let mut head = vec!["sponsor"];
        head.extend(self.accounts.is_some().then_some("account"));
        head.extend(["funded", "packets", "credited", "packets", "refunded", "packets", "left", "packets"]);
        let sponsors = self.statement.sponsors.iter().map(|line| {
            let accounts = self.accounts_of(line.sponsor_id).map(|accounts| accounts.join("\n"));
            row(&line.sponsor, accounts, &line.shares)
        });
        let total = row("all", self.accounts.is_some().then(String::new), &self.statement.total);
        let mut rows = self.title();
        rows.push_str(&table(&head, sponsors.chain([total])));
        rows.extend(self.payouts_table().map(|payouts| format!("\n{payouts}")));
        rows.push_str(&amendments::show(&self.statement.amendments, &self.timezone));
        rows.extend(self.due.iter().flat_map(Due::lines).map(|line| format!("\n{line}")));
        match &self.accounts {
            None => format!("{rows}\n{NO_ACCOUNTS}"),
            Some(accounts) if accounts.values().any(|own| own.len() > 1) => {
                format!("{rows}\n{SEVERAL_ACCOUNTS}")
            }
            Some(_) => rows,
        }
    }

    fn title(&self) -> String {
        match self.statement.event.as_str() {
            "" => String::new(),
            event => format!("event {}\n", event_title(event, &self.name)),
        }
    }

    /// Shows what became of the credited money; `None` while nothing is released for payment.
    fn payouts_table(&self) -> Option<String> {
        let Statement { sponsors, total, .. } = &self.statement;
        let lapsed = total.payouts?.lapsed;
        let lines = sponsors.iter().map(|line| (line.sponsor.as_str(), &line.shares)).chain([("all", total)]);
        let rows = lines.map(|(sponsor, shares)| {
            let Payouts { unreleased, owed, sending, paid, lapsed } = shares.payouts.unwrap_or_default();
            let amounts = [shares.credited.fen, unreleased, owed, sending, paid, lapsed];
            [sponsor.to_owned()].into_iter().chain(amounts.map(|fen| yuan(fen.get())))
        });
        let rows =
            table(&["sponsor", "credited", "not released", "owed", "being paid", "paid", "lapsed"], rows);
        Some(if lapsed.is_zero() { rows } else { format!("{rows}\n{SECOND_REFUND}") })
    }
}

fn row(sponsor: &str, accounts: Option<String>, shares: &Shares) -> Vec<String> {
    let Shares { funded, credited, refunded, left, .. } = shares;
    let cells = |part: &Tally| [yuan(part.fen.get()), grouped(part.count)];
    let parts = [funded, credited, refunded, left].into_iter().flat_map(cells);
    [sponsor.to_owned()].into_iter().chain(accounts).chain(parts).collect()
}

#[cfg(test)]
mod tests {
    use payment::refund::SponsorShares;

    use super::*;

    const ACCOUNT: &str = "6222020200112233445";

    fn of_acme(accounts: Option<&[&str]>) -> SponsorStatement {
        let acme = SponsorShares { sponsor_id: 4, sponsor: "Acme".to_owned(), shares: Shares::default() };
        let event = "gala".to_owned();
        let statement =
            Statement { event, sponsors: vec![acme], total: Shares::default(), amendments: Vec::new() };
        let accounts =
            accounts.map(|own| BTreeMap::from([(4, own.iter().map(ToString::to_string).collect())]));
        SponsorStatement { statement, name: String::new(), accounts, timezone: String::new(), due: None }
    }

    #[test]
    fn a_sponsors_account_is_shown_beside_its_money() {
        let statement = of_acme(Some(&[ACCOUNT]));
        let shown = statement.to_table();
        let line = shown.lines().find(|line| line.contains("Acme")).expect("a row");
        assert!(line.contains(ACCOUNT), "{shown}");
        assert!(!shown.contains(SEVERAL_ACCOUNTS), "{shown}");
        assert_eq!(statement.to_json()["sponsors"][0]["accounts"], json!([ACCOUNT]));
    }

    #[test]
    fn a_statement_names_its_event() {
        let statement = of_acme(None);
        assert_eq!(statement.to_table().lines().next(), Some("event gala"));
        assert_eq!(statement.to_json()["event"], "gala");
        let named = SponsorStatement { name: "新春".to_owned(), ..statement };
        assert!(named.to_table().starts_with("event gala \"新春\"\n"));
    }

    #[test]
    fn lapsed_money_is_shown_by_sponsor_as_a_second_refund() {
        let mut statement = of_acme(None);
        assert!(!statement.to_table().contains("lapsed"));
        let payouts = Some(Payouts { lapsed: ticket::money::Fen::new(123_456), ..Payouts::default() });
        statement.statement.sponsors[0].shares.payouts = payouts;
        statement.statement.total.payouts = payouts;
        let shown = statement.to_table();
        assert!(shown.lines().any(|line| line.contains("Acme") && line.contains("1,234.56")), "{shown}");
        assert!(shown.contains(SECOND_REFUND), "{shown}");
        assert_eq!(statement.to_json()["sponsors"][0]["payouts"]["lapsed_fen"], 123_456);
    }

    #[test]
    fn several_accounts_of_one_sponsor_are_all_shown() {
        let shown = of_acme(Some(&[ACCOUNT, "M-77"])).to_table();
        for expected in [ACCOUNT, "M-77", SEVERAL_ACCOUNTS] {
            assert!(shown.contains(expected), "{shown}");
        }
    }

    #[test]
    fn without_the_build_directory_the_statement_says_how_to_get_the_accounts() {
        let statement = of_acme(None);
        assert!(statement.to_table().ends_with(NO_ACCOUNTS));
        assert_eq!(statement.to_json()["sponsors"][0]["accounts"], Value::Null);
    }
}

//! The part of `refund show` that says what finance still has to pay and to book.

use admin::error::{Context, ErrorKind, Result};
use kvsvr::api::Kv;
use payment::balance::{self, Accounts, Returns};
use payment::cash::by_hand::FIRST_LIST;
use payment::cash::{CashBook, Way};
use payment::payout::mandate;
use payment::refund::Statement;
use payment::unchecked;
use serde_json::{Value, json};
use shell::hint::build_option;
use shell::output::table;
use ticket::money::{Fen, yuan};
use treasurer::build::BuildDir;

struct SponsorDue {
    label: String,
    name: String,
    returns: Returns,
}

pub(super) struct Due {
    /// In the order of the statement.
    sponsors: Vec<SponsorDue>,
    /// The balances of others than the company itself.
    to_transfer: Fen,
    way: Option<Way>,
    paid_by_hand: Option<Fen>,
    /// Credited money of a refunded event that hongbao does not pay.
    to_pay_by_hand: Fen,
    /// The number of the list that has that money.
    list: u32,
    /// True if the event had no cash book at its launch.
    may_lack_entries: bool,
    /// True if a restore may have lost transfers.
    is_unchecked: bool,
    /// The option that names the build in a command line.
    named: String,
}

impl Due {
    pub async fn read(
        kv: &dyn Kv,
        statement: &Statement,
        (book, accounts): (&CashBook, &Accounts),
        build: &BuildDir,
    ) -> Result<Due> {
        let mut due = Due::of(statement, book, accounts, build);
        let mandate = mandate::read(kv, build.manifest.build).await;
        let mandate = mandate.context(ErrorKind::Unavailable, "reading the terms of the payouts")?;
        due.way = mandate.map(|mandate| Way::Through(mandate.terms().backend)).or(due.way);
        due.is_unchecked = unchecked::read(kv, build.manifest.build).await?.is_some();
        Ok(due)
    }

    fn of(statement: &Statement, book: &CashBook, accounts: &Accounts, build: &BuildDir) -> Due {
        let sponsors = statement.sponsors.iter().map(|line| {
            let account = accounts.get(&line.sponsor_id).cloned().unwrap_or_default();
            SponsorDue { returns: account.returns(), label: account.holder.label, name: line.sponsor.clone() }
        });
        let total = &statement.total;
        let is_by_hand = total.payouts.is_none() && !matches!(book.way(), Some(Way::Through(_)));
        let is_open = is_by_hand && total.left.fen.is_zero();
        Due {
            sponsors: sponsors.collect(),
            to_transfer: balance::due(accounts),
            way: book.way(),
            paid_by_hand: book.paid_by_hand(),
            to_pay_by_hand: if is_open { book.to_pay_by_hand(total.credited.fen) } else { Fen::ZERO },
            list: book.open_hand_list().map_or(FIRST_LIST, |list| list.number),
            may_lack_entries: !book.is_from_launch(),
            is_unchecked: false,
            named: build_option("refund transferred", &build.path),
        }
    }

    /// Adds its fields to the statement's.
    pub fn add_to(&self, shown: &mut Value) {
        shown["way"] = json!(self.way);
        shown["may_lack_entries"] = json!(self.may_lack_entries);
        shown["unchecked"] = json!(self.is_unchecked);
        shown["paid_by_hand_fen"] = json!(self.paid_by_hand.unwrap_or_default());
        for (at, SponsorDue { returns, .. }) in self.sponsors.iter().enumerate() {
            let own = &mut shown["sponsors"][at];
            own["transferred_fen"] = json!(returns.transferred_fen);
            own["taken_back_fen"] = json!(returns.taken_back_fen);
            own["due_fen"] = json!(returns.due_fen);
            own["deposited_fen"] = json!(returns.deposited_fen);
            own["carried_in_fen"] = json!(returns.carried_in_fen);
            own["carried_over_fen"] = json!(returns.carried_over_fen);
        }
    }

    /// Returns what to print below the statement; nothing while all money is reserved.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let sums = |returns: &Returns| {
            [returns.transferred_fen, returns.taken_back_fen, returns.carried_over_fen, returns.due_fen]
        };
        if self.sponsors.iter().flat_map(|sponsor| sums(&sponsor.returns)).any(|fen| !fen.is_zero()) {
            let row = |SponsorDue { label, name, returns, .. }: &SponsorDue| {
                [name.clone(), label.clone()].into_iter().chain(sums(returns).map(|fen| yuan(fen.get())))
            };
            let head = ["sponsor", "id", "transferred", "never arrived", "carried over", "to transfer"];
            lines.push(table(&head, self.sponsors.iter().map(row)));
        }
        let named = &self.named;
        if self.is_unchecked {
            lines.push(format!(
                "Pay and transfer nothing yet: the books were restored, and may lack the last payments. Book those that \
                 the bank's statement shows, and then run: hongbao money check {named}"
            ));
            return lines;
        }
        let is_due = !self.to_transfer.is_zero();
        if self.may_lack_entries && (is_due || !self.to_pay_by_hand.is_zero()) {
            lines.push(
                "Check the bank's statement first: an earlier version launched this event, and recorded no transfer. \
                 Book what finance has paid already, and do not pay it again."
                    .to_owned(),
            );
        }
        if is_due {
            lines.push(format!(
                "Keep each sum for its sponsor's next event, or transfer it and book that: hongbao refund \
                 transferred {named} --sponsor ID --yuan SUM --reference NUMBER"
            ));
        }
        if !self.to_pay_by_hand.is_zero() {
            lines.push(format!(
                "Winners get {} yuan by hand. Once all are paid, book that: hongbao payout by-hand {named} --list {}",
                self.to_pay_by_hand, self.list
            ));
        }
        lines
            .extend(self.paid_by_hand.map(|fen| format!("Finance has paid the winners {fen} yuan by hand.")));
        lines
    }
}

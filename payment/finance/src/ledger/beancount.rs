//! Writes postings in beancount's language.
//!
//! Beancount infers missing legs and tolerances from the digits that it sees. So both legs are written, always
//! with two decimals, and balances are asserted without tolerance.
//!
//! Invariant: account names hold only letters, digits and dashes. Other text appears only in strings.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::RangeInclusive;

use jiff::civil::Date;
use payment::amended::{AmendmentSummary, SlotChange};
use ticket::id::BatchId;
use ticket::manifest::Manifest;
use ticket::money::plain_yuan;
use world::text::one_line;

use super::postings::{Account, Balances, Line};

/// A date before every posting.
const OPENED_ON: &str = "1900-01-01";
const CHINESE: RangeInclusive<char> = '\u{4e00}'..='\u{9fa5}';

/// The names of one build's accounts. They include the build's tag, so that several events fit into one book.
pub struct Names {
    build: String,
    codes: BTreeMap<BatchId, String>,
}

impl Names {
    pub fn of(manifest: &Manifest) -> Names {
        let build = format!("Build{:08x}", u32::from_be_bytes(manifest.build.tag()));
        let codes =
            manifest.batches.iter().filter_map(|entry| Some((entry.batch, entry.batch_code.clone()?)));
        Names { build, codes: codes.collect() }
    }

    pub fn account(&self, account: Account) -> String {
        let build = &self.build;
        let (batch, leaf) = match account {
            Account::Cash => return format!("Assets:Hongbao:{build}:Cash"),
            Account::Overpaid => return format!("Assets:Hongbao:{build}:Overpaid"),
            Account::Balance(sponsor_id) => {
                return format!("Liabilities:Hongbao:{build}:Sponsor{sponsor_id}:Balance");
            }
            Account::Unopened(batch) => (batch, "Unopened"),
            Account::Pending(batch) => (batch, "Pending"),
            Account::Winners(batch) => (batch, "Winners"),
            Account::Refund(batch) => (batch, "Refund"),
        };
        format!("Liabilities:Hongbao:{build}:{}:{leaf}", self.batch(batch))
    }

    /// Names a batch by its code. If characters have to be replaced, its number keeps similar codes apart.
    fn batch(&self, batch: BatchId) -> String {
        let Some(code) = self.codes.get(&batch) else { return format!("Batch{batch}") };
        let plain = code.replace(
            |character: char| !character.is_ascii_alphanumeric() && !CHINESE.contains(&character),
            "-",
        );
        if plain == *code { format!("Batch-{code}") } else { format!("Batch{batch}-{plain}") }
    }

    pub fn openings(&self, manifest: &Manifest, name: &str) -> String {
        let mut text = format!("; hongbao: event {}, build {}\n", quoted(&manifest.event), manifest.build);
        if name != manifest.event {
            let _ = writeln!(text, "; {}", quoted(name));
        }
        text.push('\n');
        let _ = writeln!(text, "{OPENED_ON} open {} CNY", self.account(Account::Cash));
        for batch in &manifest.batches {
            for account in Account::of_batch(batch.batch) {
                text.push_str(&opening(&self.account(account), &batch.sponsor));
                text.extend(batch.batch_code.as_ref().map(|code| format!("  batch: {}\n", quoted(code))));
            }
        }
        text
    }

    /// Records an amendment as a note, because it may move no money.
    pub fn note(&self, date: Date, amendment: &AmendmentSummary) -> String {
        let AmendmentSummary { id, scheme, sponsors, .. } = amendment;
        let mut text = format!("amendment {id}, scheme {scheme}");
        for sponsor in sponsors {
            let _ = write!(text, "; {}: deposit {}", sponsor.sponsor, sponsor.deposit_fen);
            for SlotChange { slot, before, after } in &sponsor.slots {
                let _ = write!(text, ", slot {slot} {} -> {}", before.amount_fen, after.amount_fen);
            }
        }
        format!("\n{date} note {} {}\n", self.account(Account::Cash), quoted(&text))
    }

    /// Asserts the balances at the start of `date`.
    pub fn assertions(&self, date: Date, balances: &Balances) -> String {
        let mut text = "\n".to_owned();
        for (account, fen) in balances {
            let yuan = plain_yuan(*fen);
            let _ = writeln!(text, "{date} balance {}  {yuan} ~ 0 CNY", self.account(*account));
        }
        text
    }
}

pub(super) fn opening(account: &str, sponsor: &str) -> String {
    format!("{OPENED_ON} open {account} CNY\n  sponsor: {}\n", quoted(sponsor))
}

pub(super) fn transaction(line: &Line<'_>) -> String {
    let Line { date, kind, debit, credit, amount, sponsor, reference, user } = line;
    let mut text = format!("\n{date} * {} {}\n", quoted(sponsor), quoted(kind.name()));
    for (key, value) in [("reference", reference), ("user", user)] {
        if !value.is_empty() {
            let _ = writeln!(text, "  {key}: {}", quoted(value));
        }
    }
    let _ = writeln!(text, "  {debit}  {amount} CNY");
    let _ = writeln!(text, "  {credit}  -{amount} CNY");
    text
}

fn quoted(text: &str) -> String {
    let escaped = one_line(text).replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_cannot_end_early_or_span_lines() {
        assert_eq!(quoted("a\"\n2027-01-01 open \\"), r#""a\" 2027-01-01 open \\""#);
    }

    #[test]
    fn an_account_has_its_batchs_code_and_no_two_share_a_name() {
        let codes = (1..).map(BatchId).zip(["订单-7", "订单:7", "订单 7"].map(str::to_owned));
        let names = Names { build: String::new(), codes: codes.collect() };
        let shown = [1, 2, 3, 4].map(|batch| names.batch(BatchId(batch)));
        assert_eq!(shown, ["Batch-订单-7", "Batch2-订单-7", "Batch3-订单-7", "Batch4"]);
    }
}

//! Writes orders for a bank, in hongbao's own columns or in those of the bank's profile.
//!
//! Invariant: in a file with accounts, every line has its user's.

use std::path::Path;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use payment::payout::file::export::Listed;
use sheet::table::{Cell, Column, FileKind, Layout, TableFile};
use world::text::Language;

use crate::error::{Result, wrong_file};
use crate::headers;
use crate::payees::{Payee, Payees};
use crate::profile::{Content, Profile};

const OWN_COLUMNS: [(&str, Content); 9] = [
    ("order_id", Content::OrderId),
    ("payee", Content::Payee),
    ("amount_fen", Content::Fen),
    ("amount_yuan", Content::Yuan),
    ("ordered_at", Content::OrderedAt),
    ("listed", Content::Listed),
    ("status", Content::Text(String::new())),
    ("paid_at", Content::Text(String::new())),
    ("reason", Content::Text(String::new())),
];
const ACCOUNT_COLUMNS: [(&str, Content); 3] =
    [("name", Content::Name), ("account", Content::Account), ("bank", Content::Bank)];
/// Widths in a workbook, in characters.
const ID_WIDTH: u8 = 38;
const TEXT_WIDTH: u8 = 26;
const NUMBER_WIDTH: u8 = 13;

/// The columns of an export, and the accounts that fill them.
pub struct Template {
    columns: Vec<(String, Content)>,
    payees: Option<Payees>,
    /// The language of hongbao's own headers; `None` for those of a profile.
    language: Option<Language>,
}

impl Template {
    /// Chooses the columns. Fails if the profile needs a list of payees that is not given.
    pub fn new(profile: &Profile, payees: Option<Payees>, has_short_ids: bool) -> Result<Template> {
        let mut columns = profile.export.clone();
        if columns.is_empty() {
            let accounts = ACCOUNT_COLUMNS.into_iter().filter(|_| payees.is_some());
            columns.extend(
                OWN_COLUMNS.into_iter().chain(accounts).map(|(name, content)| (name.to_owned(), content)),
            );
        }
        for (name, content) in &mut columns {
            match content {
                Content::OrderId if has_short_ids => *content = Content::ShortId,
                Content::Name | Content::Account | Content::Bank | Content::List(_) if payees.is_none() => {
                    let message = format!("the column {name:?} comes from the list of payees");
                    return Err(wrong_file("--profile", message, "name that with --payees"));
                }
                _ => {}
            }
        }
        Ok(Template { columns, payees, language: profile.export.is_empty().then_some(Language::English) })
    }

    /// Chooses the language of the headers, unless a profile names them.
    #[must_use]
    pub fn in_language(self, language: Language) -> Template {
        Template { language: self.language.and(Some(language)), ..self }
    }
}

/// A file of orders that is being written.
pub struct OrderTable {
    file: TableFile,
    template: Template,
    zone: TimeZone,
    lines: u64,
}

impl OrderTable {
    pub fn create(path: &Path, template: Template, zone: TimeZone) -> Result<OrderTable> {
        let columns = template.columns.iter().map(|(name, content)| Column { name, width: width(content) });
        let columns: Vec<Column<'_>> = columns.collect();
        let layout = Layout { sheet: "orders", columns: &columns };
        let file = headers::create(path, FileKind::of(path)?, layout, template.language.unwrap_or_default())?;
        Ok(OrderTable { file, template, zone, lines: 0 })
    }

    pub fn add(&mut self, order: &Listed) -> Result<()> {
        let nobody = Payee::default();
        let user = order.payee.to_string();
        let payee = self.template.payees.as_ref().map_or(Some(&nobody), |payees| payees.get(&order.payee));
        let payee = payee
            .ok_or_else(|| wrong_file("--payees", format!("user {user:?} has no account"), "add one"))?;
        let id = order.id.to_string();
        let short_id = order.id.short();
        let made = i64::try_from(order.made_ms.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let made = made.unwrap_or(Timestamp::MAX);
        let ordered_at = format!("{made:.3}");
        let date = self.zone.to_datetime(made).date().to_string();
        let mut others = payee.others.iter();
        self.lines += 1;
        let cells = self.template.columns.iter().map(|(_, content)| match content {
            Content::OrderId => Cell::Own(&id),
            Content::ShortId => Cell::Own(&short_id),
            Content::Payee => Cell::Text(&user),
            Content::Fen => Cell::Number(order.amount.get()),
            Content::Yuan => Cell::Yuan(order.amount),
            Content::OrderedAt => Cell::Own(&ordered_at),
            Content::Date => Cell::Own(&date),
            Content::Listed => Cell::Own(if order.is_new { "new" } else { "repeat" }),
            Content::Number => Cell::Number(self.lines),
            Content::Name => for_bank(&payee.name),
            Content::Account => for_bank(&payee.account),
            Content::Bank => for_bank(&payee.bank),
            Content::List(_) => for_bank(others.next().map_or("", String::as_str)),
            Content::Text(text) => for_bank(text),
        });
        let cells: Vec<Cell<'_>> = cells.collect();
        Ok(self.file.add(&cells)?)
    }

    pub fn publish(self) -> Result<()> {
        Ok(self.file.publish()?)
    }
}

/// Returns a cell that gets an apostrophe only if it may be a formula. A bank would take that for a part of the account.
fn for_bank(text: &str) -> Cell<'_> {
    if text.chars().next().is_none_or(char::is_alphanumeric) { Cell::Own(text) } else { Cell::Text(text) }
}

fn width(content: &Content) -> u8 {
    match content {
        Content::OrderId | Content::Payee => ID_WIDTH,
        Content::Fen | Content::Yuan | Content::Date | Content::Listed | Content::Number => NUMBER_WIDTH,
        _ => TEXT_WIDTH,
    }
}

#[cfg(test)]
mod tests {
    use payment::payout::purse::OrderState;
    use ticket::money::Fen;
    use world::UnixMs;

    use super::*;
    use crate::payments_file::PaymentsFile;
    use crate::payments_file::testing::{BUILD, order, profile};

    const BANK: &str = "export = [['序号', 'number'], ['账号', 'account'], ['户名', 'name'], ['行号', { list = '联行号' }], \
        ['金额,元', 'yuan'], ['日期', 'date'], ['币种', { text = '01' }], ['附言', 'order_id']]";

    #[test]
    fn a_banks_template_is_filled_from_the_list_and_a_name_stays_text() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("orders.csv");
        let profile = profile(BANK);
        let list = "user,name,account,联行号\nada,=1+1,6200000000000000019,A001";
        let payees = Payees::parse("staff.csv", list.into(), &profile).expect("a list");
        let template = Template::new(&profile, Some(payees), true).expect("a template");
        let mut table =
            OrderTable::create(&path, template, TimeZone::fixed(jiff::tz::offset(8))).expect("created");
        let payee = "ada".parse().expect("a login");
        let made_ms = UnixMs(20 * 3_600_000);
        table
            .add(&Listed { id: order(0), payee, amount: Fen::new(150), made_ms, is_new: true })
            .expect("added");
        table.publish().expect("published");
        let line = csv::Reader::from_path(&path).expect("a file").into_records().next().expect("a line");
        let short = order(0).short();
        let expected = vec!["1", "6200000000000000019", "'=1+1", "A001", "1.50", "1970-01-02", "01", &short];
        assert_eq!(line.expect("as many cells as columns"), expected);
    }

    #[test]
    fn an_export_with_chinese_headers_is_imported_once_its_status_is_filled_in() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("orders.csv");
        let profile = Profile::default();
        let template =
            Template::new(&profile, None, false).expect("a template").in_language(Language::Chinese);
        let mut table = OrderTable::create(&path, template, TimeZone::UTC).expect("created");
        let payee = "ada".parse().expect("a login");
        let amount = Fen::new(150);
        table.add(&Listed { id: order(0), payee, amount, made_ms: UnixMs(1), is_new: true }).expect("added");
        table.publish().expect("published");
        let text = std::fs::read_to_string(&path).expect("read");
        assert!(text.starts_with("\u{feff}订单号,用户,"), "{text}");
        let filled = text.replacen("\"\"", "成功", 1);
        let file = PaymentsFile::new(&path, filled.into(), BUILD, &profile).expect("a table");
        let entries = crate::bank_results::read(&file, &TimeZone::UTC).expect("a result").entries;
        let read: Vec<_> = entries.iter().map(|entry| (entry.id, entry.state, entry.amount)).collect();
        assert_eq!(read, [(order(0), OrderState::Paid, Some(amount))]);
    }

    #[test]
    fn a_template_with_accounts_needs_the_list() {
        let refusal = Template::new(&profile(BANK), None, false).map(drop).expect_err("no list");
        assert!(refusal.to_string().contains("--payees"), "{refusal}");
    }
}

//! Reads the company's list of its users' names and bank accounts. The list never leaves the treasurer's machine.
//!
//! Invariant: a user has one account, as the list shows it, or the list is refused. No message repeats a whole one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use sheet::check::{self, Meaning};
use sheet::grid::Grid;
use sheet::number::is_digits;
use sheet::review::Purpose;
use sheet::row::Row;
use sheet::words::{key, narrow};
use ticket::user::Login;

use crate::error::{FinanceError, Result, wrong_file};
use crate::list_summary::ListSummary;
use crate::payments_file::place::{COMPLAINTS_MAX, Header};
use crate::payments_file::{self, Complaint, RowPlace};
use crate::profile::{Content, Field, Profile};

const NEEDED: [Field; 3] = [Field::Payee, Field::Name, Field::Account];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Payee {
    pub name: String,
    pub account: String,
    pub bank: String,
    /// The further cells that the profile exports, in its order.
    pub others: Vec<String>,
}

/// The users who have a name and an account, each with the number of the row.
#[derive(Debug, Default)]
pub struct Payees {
    by_user: BTreeMap<Login, (usize, Payee)>,
    pub summary: ListSummary,
}

/// The columns of one table of the list.
struct Columns {
    sheet: Option<Arc<str>>,
    header: Arc<Header>,
    others: Vec<usize>,
}

impl Payees {
    pub fn load(path: &Path, profile: &Profile) -> Result<Payees> {
        Payees::parse(&path.display().to_string(), payments_file::load(path)?, profile)
    }

    pub fn parse(file: &str, bytes: Vec<u8>, profile: &Profile) -> Result<Payees> {
        let unreadable = |source| FinanceError::Unreadable { file: file.into(), source };
        let is_header = |row: &Row| {
            NEEDED.iter().all(|field| row.texts().any(|(_, name)| profile.field(name) == Some(*field)))
        };
        let mut payees = Payees::default();
        let mut complaints = Vec::new();
        let mut current: Option<Columns> = None;
        let mut see = |row: &Row| {
            let seen = match &current {
                _ if complaints.len() >= COMPLAINTS_MAX => Ok(()),
                _ if is_header(row) => Columns::of(row, profile).map(|columns| current = Some(columns)),
                Some(columns) if columns.sheet == row.sheet => payees.add(row, columns),
                _ => Ok(()),
            };
            complaints.extend(seen.err());
        };
        let review = Grid::open(bytes).and_then(|grid| grid.read(Purpose::Choice, &is_header, &mut see));
        payments_file::refuse(file, complaints)?;
        payees.summary = ListSummary::new(file, review.map_err(unreadable)?, payees.by_user.len());
        if current.is_none() {
            let message = "the list needs a header with user (用户), name (户名) and account (账号)";
            return Err(wrong_file(file, message, "add it, or map other names in a --profile"));
        }
        Ok(payees)
    }

    pub fn users(&self) -> BTreeSet<Login> {
        self.by_user.keys().copied().collect()
    }

    pub fn get(&self, user: &Login) -> Option<&Payee> {
        self.by_user.get(user).map(|(_, payee)| payee)
    }

    fn add(&mut self, row: &Row, columns: &Columns) -> Result<(), Complaint> {
        let place = RowPlace::of(row, Some(&columns.header));
        let at = |column: usize, meaning: Meaning| match row.exact(column, meaning) {
            Ok(text) => Ok(text.unwrap_or_default().to_owned()),
            Err(why) => Err(place.at(column, why)),
        };
        let column_of = |field: Field| columns.header.columns(field).next();
        let of =
            |field: Field, meaning| column_of(field).map_or(Ok(String::new()), |column| at(column, meaning));
        if column_of(Field::Account).and_then(|column| row.cell(column)).is_none() {
            return Ok(());
        }
        let user = of(Field::Payee, Meaning::User)?;
        let name = of(Field::Name, Meaning::Holder)?;
        let account = of(Field::Account, Meaning::Account)?;
        if let Some(fault) = check::more_than_an_account(&account) {
            return Err(place.complaint(&[Field::Account], format!("{}; {}", fault.message, fault.hint)));
        }
        let account = without_marks(&account).map_err(|why| place.complaint(&[Field::Account], why))?;
        if user.is_empty() || name.is_empty() || account.is_empty() {
            return Ok(());
        }
        let user: Login =
            user.parse().map_err(|_| place.complaint(&[Field::Payee], "this is no user's id; correct it"))?;
        let others =
            columns.others.iter().map(|column| at(*column, Meaning::Detail)).collect::<Result<_, _>>()?;
        let payee = Payee { name, account, bank: of(Field::Bank, Meaning::Detail)?, others };
        if let Some((first, _)) = self.by_user.get(&user).filter(|(_, known)| *known != payee) {
            return Err(place.complaint(
                &[Field::Payee],
                format!("row {first} has other details for this user; keep one row"),
            ));
        }
        self.by_user.insert(user, (row.number, payee));
        Ok(())
    }
}

impl Columns {
    fn of(row: &Row, profile: &Profile) -> Result<Columns, Complaint> {
        let header = Arc::new(Header::of(row, profile));
        let place = RowPlace::of(row, None);
        if let Some(second) = NEEDED.iter().find_map(|field| header.columns(*field).nth(1)) {
            return Err(
                place.at(second, "an earlier column means the same; remove one, or ignore it in a --profile")
            );
        }
        let missing =
            |name: &str| place.at(0, format!("the profile exports the column {name:?}; add it to this list"));
        let mut others = Vec::new();
        for (_, content) in &profile.export {
            match content {
                Content::Bank if !header.has_any(&[Field::Bank]) => return Err(missing("bank")),
                Content::List(name) => {
                    let (column, _) =
                        row.texts().find(|(_, own)| key(own) == key(name)).ok_or_else(|| missing(name))?;
                    others.push(column);
                }
                _ => {}
            }
        }
        Ok(Columns { sheet: row.sheet.clone(), header, others })
    }
}

/// Returns an account without the marks that people and banks add to its digits.
fn without_marks(text: &str) -> Result<String, &'static str> {
    let account: String =
        text.trim_start_matches(['`', '\'']).chars().map(narrow).filter(|it| *it != ' ').collect();
    let is_plain = account.chars().all(|it| it.is_ascii_alphanumeric() || "-_.@+".contains(it));
    let is_identifying =
        account.contains('@') || (account.contains(|it: char| it.is_ascii_digit()) && !account.contains('.'));
    if !(account.is_empty() || (is_plain && is_identifying)) {
        return Err("this is no whole account; write it in full, or leave it empty");
    }
    let digits = account.replace('-', "");
    Ok(if is_digits(&digits) { digits } else { account })
}

#[cfg(test)]
mod tests;

//! Reads a list of users, such as a risk system's output or a filtered file of winners.
//!
//! Invariant: each id is read exactly, or the list is refused. An altered id would name nobody, unnoticed.
//! Spaces at the ends of an id survive only in JSON Lines.

use std::path::Path;
use std::sync::Arc;

use serde_json::Value;
use sheet::check::Meaning;
use sheet::error::{Fault, Place, ReadError};
use sheet::grid::{self, Grid};
use sheet::number::is_digits;
use sheet::review::{Purpose, Review};
use sheet::row::Row;
use sheet::table::FileKind;
use sheet::words::key;
use ticket::user::Login;
use world::text::grouped;

use crate::error::{FinanceError, Result, wrong_file};
use crate::headers;
use crate::list_summary::ListSummary;
use crate::payments_file::{self, Complaint, RowPlace};
use crate::profile::{Field, Profile};

pub const USERS_MAX: usize = 1_000_000;

#[derive(Debug)]
pub struct UserList {
    /// Different users, in ascending order.
    pub users: Vec<Login>,
    pub summary: ListSummary,
}

pub fn load(path: &Path) -> Result<UserList> {
    parse(path, payments_file::load(path)?)
}

fn parse(path: &Path, bytes: Vec<u8>) -> Result<UserList> {
    let file = path.display().to_string();
    let grid = Grid::open(bytes)
        .map_err(|source| FinanceError::Unreadable { file: file.as_str().into(), source })?;
    let (mut users, review) = match (&grid, FileKind::of(path).ok()) {
        (Grid::Text(text), Some(FileKind::JsonLines)) => (read_json(&file, text)?, Review::default()),
        (Grid::Text(text), None) => read_lines(&file, text)?,
        _ => read_table(&file, &grid)?,
    };
    if users.is_empty() {
        return Err(wrong_file(&file, "it names no user", "write one id in each line"));
    }
    if users.len() > USERS_MAX {
        return Err(wrong_file(
            &file,
            format!("it has more than {} ids", grouped(USERS_MAX as u64)),
            "split it",
        ));
    }
    users.sort_unstable();
    users.dedup();
    Ok(UserList { summary: ListSummary::new(&file, review, users.len()), users })
}

fn read_json(file: &str, text: &str) -> Result<Vec<Login>> {
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty());
    let read = |(number, line): (usize, &str)| {
        user_in_json(line).map_err(|fault| FinanceError::Unreadable {
            file: file.into(),
            source: fault.at(Place::line(number)),
        })
    };
    lines.take(USERS_MAX + 1).map(read).collect()
}

fn login(id: &str) -> Result<Login, Fault> {
    id.parse::<Login>().map_err(|error| Fault::new(error.to_string(), "correct it"))
}

fn user_in_line(row: &Row) -> Result<Login, Complaint> {
    let is_more =
        |line: &str| line.contains([',', '，', ';', '\t', ' ']) || line.starts_with(['"', '\'', '{']);
    if row.texts().any(|(_, line)| is_more(line)) {
        let message = "the line may hold more than an id; write one bare id in each line, or use a .csv or .jsonl \
                       file with the column user";
        return Err(RowPlace::of(row, None).at(0, message));
    }
    user_in_cell(row, 0, Meaning::User)
}

fn user_in_cell(row: &Row, column: usize, meaning: Meaning) -> Result<Login, Complaint> {
    let complaint = |why: String| RowPlace::of(row, None).at(column, why);
    let id = row.exact(column, meaning).map_err(complaint)?.unwrap_or_default();
    id.parse::<Login>().map_err(|error| complaint(format!("{error}; correct it")))
}

fn user_in_json(line: &str) -> Result<Login, Fault> {
    let object: Value = serde_json::from_str(line).unwrap_or_default();
    match object.get("user_id").unwrap_or(&object["user"]) {
        Value::String(id) => login(id),
        Value::Number(id) if id.is_u64() => login(&id.to_string()),
        _ => Err(Fault::new("the line names no user", r#"write it like {"user": "ID"}"#)),
    }
}

/// Returns the columns of a row that are headed as users' ids.
fn user_columns(row: &Row) -> Vec<usize> {
    let profile = Profile::default();
    let is_user =
        |name: &str| profile.field(name) == Some(Field::Payee) || ["uid", "openid"].contains(&&*key(name));
    row.texts().filter(|(_, name)| is_user(name)).map(|(column, _)| column).collect()
}

/// A table that is being read. Each sheet begins with a header, perhaps below a merged title, or has only one column.
#[derive(Default)]
struct Table {
    /// The sheet of the last row; `None` before the first row.
    sheet: Option<Option<Arc<str>>>,
    /// The column that this sheet's header gives to users.
    column: Option<usize>,
    /// The fields of that header in a text file.
    fields: Option<usize>,
    /// True if that header is the one of `export winners`.
    is_of_winners: bool,
    /// The place of a title whose header has not come yet.
    title: Option<RowPlace>,
}

impl Table {
    /// Returns the user of a row; `None` for a header.
    fn user(&mut self, row: &Row) -> Result<Option<Login>, Complaint> {
        let place = RowPlace::of(row, None);
        if self.sheet.as_ref() != Some(&row.sheet) {
            let columns = user_columns(row);
            if columns.is_empty() && is_title(row) {
                self.title.get_or_insert(place);
                return Ok(None);
            }
            if !columns.is_empty() {
                self.title = None;
            }
            self.check_title()?;
            self.sheet = Some(row.sheet.clone());
            self.is_of_winners = row.texts().any(|(_, name)| headers::is_name_of("packet_id", name));
            self.column = columns.first().copied();
            match columns[..] {
                [] => {}
                [_] => {
                    self.fields = row.fields;
                    return Ok(None);
                }
                [_, second, ..] => {
                    return Err(place.at(second, "an earlier column names users too; remove one"));
                }
            }
        }
        let column = match (self.column, &row.cells[..]) {
            (Some(column), _) => column,
            (None, [only]) => only.column,
            (None, _) => {
                return Err(
                    place.at(0, "the table has several columns; name one user (用户) in its first row")
                );
            }
        };
        let stray = row.texts().find(|(at, text)| *at != column && is_digits(text));
        if let Some((stray, _)) = stray.filter(|_| self.fields == Some(1)) {
            return Err(
                place.at(stray, "this may be a second id, or a part of the first; give it a row or a header")
            );
        }
        let meaning = if self.is_of_winners { Meaning::ExportedUser } else { Meaning::User };
        user_in_cell(row, column, meaning).map(Some)
    }

    /// Refuses a title without a header, because it may be an id.
    fn check_title(&self) -> Result<(), Complaint> {
        let message = "this may be a title or an id; put the header user (用户) above the ids";
        self.title.as_ref().map_or(Ok(()), |title| Err(title.at(0, message)))
    }
}

/// Returns true for a row of words that are merged across columns.
fn is_title(row: &Row) -> bool {
    matches!(&row.cells[..], [only] if only.look.columns_right > 0 && !is_digits(&only.text))
}

/// The users of a file, up to its first complaint.
#[derive(Default)]
struct Collected {
    users: Vec<Login>,
    complaint: Option<Complaint>,
}

impl Collected {
    fn add(&mut self, read: impl FnOnce() -> Result<Option<Login>, Complaint>) {
        if self.complaint.is_none() && self.users.len() <= USERS_MAX {
            match read() {
                Ok(user) => self.users.extend(user),
                Err(complaint) => self.complaint = Some(complaint),
            }
        }
    }

    fn finish(self, file: &str, review: Result<Review, ReadError>) -> Result<(Vec<Login>, Review)> {
        payments_file::refuse(file, Vec::from_iter(self.complaint))?;
        let review = review.map_err(|source| FinanceError::Unreadable { file: file.into(), source })?;
        Ok((self.users, review))
    }
}

fn read_lines(file: &str, text: &str) -> Result<(Vec<Login>, Review)> {
    let mut collected = Collected::default();
    let review =
        grid::read_lines(text, Purpose::Choice, &mut |row| collected.add(|| user_in_line(row).map(Some)));
    collected.finish(file, review)
}

fn read_table(file: &str, grid: &Grid) -> Result<(Vec<Login>, Review)> {
    let names_users = |row: &Row| row.cells.len() > 1 && !user_columns(row).is_empty();
    // Without such a header, any delimiter that splits a row shows that it holds more than an id.
    let has_header = grid.has_header(&names_users);
    let is_workbook = !matches!(grid, Grid::Text(_));
    let is_header = |row: &Row| match has_header {
        true => names_users(row),
        false => row.cells.len() > 1 || (is_workbook && !user_columns(row).is_empty()),
    };
    let mut table = Table::default();
    let mut collected = Collected::default();
    let review = grid.read(Purpose::Choice, &is_header, &mut |row| collected.add(|| table.user(row)));
    collected.add(|| table.check_title().map(|()| None));
    collected.finish(file, review)
}

#[cfg(test)]
mod tests;

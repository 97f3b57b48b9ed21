//! One row of the table, read cell by cell.
//!
//! Invariant: every `None` for a required value has a recorded fault. A value that a spreadsheet has
//! corrupted is never returned.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sheet::encoding::is_garbled;
use sheet::error::{Fault, Place, quoted};
use sheet::number::{self, DecimalMark, Notation, NumberError, SPREADSHEET_DIGITS, is_digits};
use sheet::row::{Cell, Form, Row};
use sheet::{date, words};
use ticket::id::BatchId;
use ticket::money::Fen;
use ticket::record::Kind;

use super::bounds::{self, Order};
use super::column::Column;
use super::header::Header;
use super::worksheet::Sheet;
use super::{Batch, Split, Tier, terms};
use crate::input_file::Origin;
use crate::limits::{BATCH_COUNT_MAX, NAME_BYTES_MAX, PACKETS_MAX};

const RETYPE_AS_TEXT: &str = "format the column as text, then enter the values again from their source";

/// Everything that the rows of one table have in common.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a> {
    pub sheet: &'a Sheet,
    pub header: &'a Header,
    pub mark: DecimalMark,
    pub origin: Origin,
}

pub(super) struct RowReader<'a> {
    layout: Layout<'a>,
    row: &'a Row,
    pub faults: Vec<(Place, Fault)>,
    pub warnings: Vec<(Place, Fault)>,
}

/// The values of a row, as far as they could be read.
pub(super) struct Fields {
    pub id: Option<u16>,
    pub sponsor_id: Option<u32>,
    pub sponsor_name: Option<String>,
    pub kind: Option<Kind>,
    pub count: Option<u64>,
    pub total: Option<Fen>,
    pub order: Option<Order>,
    account: Option<String>,
    funded_on: Option<String>,
}

impl Fields {
    pub fn into_batch(self, line: usize) -> Option<Batch> {
        let Order { count, total, min, max, split } = self.order?;
        Some(Batch {
            id: BatchId(self.id?),
            sponsor_id: self.sponsor_id?,
            sponsor_name: self.sponsor_name?,
            account: self.account?,
            kind: self.kind?,
            count,
            total,
            min,
            max,
            split,
            funded_on: self.funded_on?,
            line,
        })
    }
}

impl<'a> Layout<'a> {
    /// Returns the cell that gives a row its value in this column: its own, or the top of a merged range.
    pub fn cell(&self, row: &'a Row, column: Column) -> Option<&'a Cell> {
        let position = self.header.position(column)?;
        let merged = || self.sheet.merged_cell(row, position).filter(|_| column.may_be_merged());
        row.cell(position).or_else(merged)
    }

    pub fn place(&self, row: &Row, column: Column) -> Place {
        self.header.position(column).map_or(Place::line(row.line), |position| self.sheet.place(row, position))
    }

    pub fn notation(&self, cell: &Cell) -> Notation {
        if cell.is_number() { Notation::Stored } else { Notation::Typed(self.mark) }
    }
}

impl<'a> RowReader<'a> {
    pub fn new(layout: Layout<'a>, row: &'a Row) -> RowReader<'a> {
        RowReader { layout, row, faults: Vec::new(), warnings: Vec::new() }
    }

    pub fn fields(&mut self) -> Fields {
        let id_cure = format!("an event has at most {BATCH_COUNT_MAX} batches, each with its own number");
        let id = self.whole(Column::BatchId, 0..=u64::from(u16::MAX), &id_cure);
        let sponsor_id = self.whole(Column::SponsorId, 0..=u64::from(u32::MAX), "use the sponsor's number");
        let sponsor_name = self.name(Column::SponsorName).map(|cell| cell.text.clone());
        let account = self.account();
        let kind = self.word(Column::Kind, "a kind of packet", "use logo, picture or video", terms::kind);
        let count = self.count();
        let total = self.money(Column::Total);
        let order = self.order(count, total);
        let funded_on = self.funded_on();
        Fields { id, sponsor_id, sponsor_name, kind, count, total, order, account, funded_on }
    }

    pub fn count(&mut self) -> Option<u64> {
        self.whole(Column::Count, 1..=PACKETS_MAX, "say how many packets the batch has, in digits only")
    }

    pub fn money(&mut self, column: Column) -> Option<Fen> {
        let cell = self.value(column)?;
        let error = match number::money(&cell.text, self.layout.notation(cell)) {
            Ok(amount) => return Some(amount),
            Err(error) => error,
        };
        let largest = format!("the largest amount is {} yuan", Fen::MAX);
        let (wrong, cure) = lost_number(error).unwrap_or(match error {
            NumberError::Negative => ("has a sign", "write the amount without + or -"),
            NumberError::Fractional => {
                ("is finer than a fen", "round it to two digits after the point, like 12.34")
            }
            NumberError::TooLarge => ("is too large", &largest),
            _ => ("is not an amount in yuan", "write digits with at most one point, like 12.34"),
        });
        self.wrong(column, cell, wrong, cure)
    }

    pub fn note(&mut self, column: Column, message: impl Into<String>, cure: impl Into<String>) {
        self.faults.push((self.layout.place(self.row, column), Fault::new(message, cure)));
    }

    /// Notes what is wrong with the value of a cell, and returns no value.
    fn wrong<T>(&mut self, column: Column, cell: &Cell, wrong: &str, cure: &str) -> Option<T> {
        self.note(column, format!("{} {} {wrong}", column.name(), quoted(&cell.text)), cure);
        None
    }

    /// Returns false if an optional column is absent or its cell empty.
    fn is_given(&self, column: Column) -> bool {
        let cell = self.layout.cell(self.row, column);
        cell.is_some_and(|cell| cell.form == Form::Uncalculated || !words::is_placeholder(&cell.text))
    }

    /// Returns a cell that holds a value.
    fn value(&mut self, column: Column) -> Option<&'a Cell> {
        let name = column.name();
        let Some(cell) = self.layout.cell(self.row, column) else {
            self.note(column, format!("{name} is empty"), format!("fill in {name}"));
            return None;
        };
        match cell.form {
            Form::Error => self.wrong(
                column,
                cell,
                "is a spreadsheet's error value",
                "repair the formula, or type the value",
            ),
            Form::Uncalculated => {
                let cure = "recalculate the workbook in a spreadsheet and save it, or type the value";
                self.note(column, format!("{name} is a formula whose result is missing or 0"), cure);
                None
            }
            Form::Text | Form::Number | Form::Date => Some(cell),
        }
    }

    fn whole<T: TryFrom<u64>>(
        &mut self,
        column: Column,
        bounds: RangeInclusive<u64>,
        cure: &str,
    ) -> Option<T> {
        let cell = self.value(column)?;
        let number = number::whole(&cell.text, self.layout.notation(cell));
        if let Some((wrong, cure)) = number.err().and_then(lost_number) {
            return self.wrong(column, cell, wrong, cure);
        }
        let within = number.ok().filter(|number| bounds.contains(number));
        within.and_then(|number| T::try_from(number).ok()).or_else(|| {
            let wrong = format!("is not a whole number from {} to {}", bounds.start(), bounds.end());
            self.wrong(column, cell, &wrong, cure)
        })
    }

    fn word<T>(
        &mut self,
        column: Column,
        wanted: &str,
        cure: &str,
        read: fn(&str) -> Option<T>,
    ) -> Option<T> {
        let cell = self.value(column)?;
        read(&cell.text).or_else(|| self.wrong(column, cell, &format!("is not {wanted}"), cure))
    }

    /// Returns a cell whose text goes into the manifest.
    fn name(&mut self, column: Column) -> Option<&'a Cell> {
        let cell = self.value(column)?;
        if cell.text.len() > NAME_BYTES_MAX {
            return self.wrong(column, cell, &format!("is longer than {NAME_BYTES_MAX} bytes"), "shorten it");
        }
        if cell.text.contains(char::is_control) {
            return self.wrong(column, cell, "holds a line break or another control character", "remove it");
        }
        if self.layout.origin == Origin::Build {
            return Some(cell);
        }
        if cell.form == Form::Date {
            return self.wrong(column, cell, "was turned into a date by a spreadsheet", RETYPE_AS_TEXT);
        }
        if number::is_scientific(&cell.text) {
            return self.wrong(column, cell, "was rounded by a spreadsheet", RETYPE_AS_TEXT);
        }
        if cell.form == Form::Number && (cell.text.len() > SPREADSHEET_DIGITS || !is_digits(&cell.text)) {
            let wrong = format!(
                "is stored as a number, which a spreadsheet has rounded to {SPREADSHEET_DIGITS} digits"
            );
            return self.wrong(column, cell, &wrong, RETYPE_AS_TEXT);
        }
        if is_garbled(&cell.text) {
            let cure = "take the file from its source again, as .xlsx or in UTF-8";
            return self.wrong(column, cell, "was garbled by a wrong encoding", cure);
        }
        Some(cell)
    }

    fn account(&mut self) -> Option<String> {
        let cell = self.name(Column::Account)?;
        if self.layout.origin == Origin::Build {
            return Some(cell.text.clone());
        }
        let narrow_digit = |sign: char| if sign.is_numeric() { words::narrow(sign) } else { sign };
        let text: String = cell.text.chars().map(narrow_digit).collect();
        // An apostrophe keeps digits text in a spreadsheet, and some programs write it into their CSV.
        let account = text.strip_prefix('\'').filter(|digits| is_digits(digits)).unwrap_or(&text);
        let tail = account.get(SPREADSHEET_DIGITS..).filter(|tail| is_digits(account) && !tail.is_empty());
        let doubt = if cell.form == Form::Number {
            Some((
                "is stored as a number, which has no leading zeros",
                "if it had any, enter it again as text",
            ))
        } else if tail.is_some_and(|tail| tail.bytes().all(|digit| digit == b'0')) {
            Some((
                "ends in zeros, like a number that a spreadsheet has rounded",
                "compare it with its source",
            ))
        } else {
            None
        };
        if let Some((doubt, cure)) = doubt {
            let fault = Fault::new(format!("account {} {doubt}", quoted(account)), cure);
            self.warnings.push((self.layout.place(self.row, Column::Account), fault));
        }
        Some(account.to_owned())
    }

    fn funded_on(&mut self) -> Option<String> {
        let cell = self.value(Column::FundedOn)?;
        let day = match self.layout.sheet.epoch.filter(|_| cell.is_number()) {
            Some(epoch) => date::from_number(&cell.text, epoch),
            None => date::from_text(&cell.text),
        };
        let cure = "write it as YYYY-MM-DD, like 2016-01-20";
        day.map(|day| day.to_string())
            .or_else(|| self.wrong(Column::FundedOn, cell, "is not a date with the year first", cure))
    }

    fn order(&mut self, count: Option<u64>, total: Option<Fen>) -> Option<Order> {
        let split = self.split();
        let [min, max] =
            [Column::Min, Column::Max].map(|column| self.is_given(column).then(|| self.money(column)));
        let count = count?;
        let total = total?;
        let split = split?;
        let (min, max) = match (min, max, bounds::implied(&split, count, total)) {
            (Some(min), Some(max), _) => (min?, max?),
            (min, max, Some((least, most))) => (min.unwrap_or(Some(least))?, max.unwrap_or(Some(most))?),
            (min, _, None) => {
                let missing = if min.is_none() { Column::Min } else { Column::Max };
                let message = format!("split {:?} needs min_yuan and max_yuan", split.name());
                self.note(missing, message, "give the smallest and the largest packet in these columns");
                return None;
            }
        };
        let order = Order { count, total, min, max, split };
        for (column, fault) in order.faults() {
            self.note(column, fault.message, fault.hint);
        }
        Some(order)
    }

    fn split(&mut self) -> Option<Split> {
        let split = self.word(
            Column::Split,
            "a way to split",
            "use double-mean, lucky, fixed or tiers",
            terms::split,
        )?;
        match (&split, self.is_given(Column::Tiers)) {
            (Split::Tiers(_), true) => return self.tiers().map(Split::Tiers),
            (Split::Tiers(_), false) => {
                let cure = "list them in the column tiers, like 88.88x10;0.50x90";
                self.note(Column::Tiers, "split is \"tiers\", but no tiers are given", cure);
                return None;
            }
            (_, true) => {
                let message = format!("tiers are given, but split is {:?}", split.name());
                self.note(Column::Tiers, message, "empty the column, or set split to tiers");
            }
            (_, false) => {}
        }
        Some(split)
    }

    /// Reads `88.88x10;0.50x90`.
    fn tiers(&mut self) -> Option<Vec<Tier>> {
        let text = words::folded(&self.value(Column::Tiers)?.text);
        let mut tiers = Vec::new();
        let mut faces = BTreeSet::new();
        for part in text.trim_end_matches(';').split([';', '、', '\n']).map(str::trim) {
            let Some(tier) = tier(part, Notation::Typed(self.layout.mark)) else {
                let message = format!("tier {} is not a face value and a count", quoted(part));
                self.note(Column::Tiers, message, "write tiers like 88.88x10;0.50x90");
                return None;
            };
            if !faces.insert(tier.face) {
                let message = format!("the tier {} is listed twice", tier.face);
                self.note(Column::Tiers, message, "add the counts up in one tier");
                return None;
            }
            tiers.push(tier);
        }
        Some(tiers)
    }
}

fn tier(text: &str, notation: Notation) -> Option<Tier> {
    let (face, count) = text.split_once(['x', '×', '*'])?;
    let face = number::money(face, notation).ok().filter(|face| !face.is_zero())?;
    let count = number::whole(count, notation).ok().filter(|count| (1..=PACKETS_MAX).contains(count))?;
    Some(Tier { face, count })
}

/// Returns the message and the fix for a number whose text does not determine its value. They are the same in
/// every column.
fn lost_number(error: NumberError) -> Option<(&'static str, &'static str)> {
    match error {
        NumberError::Ambiguous => Some((
            "is ambiguous: the separator may mark thousands or decimals",
            "write numbers without a thousands separator, and amounts with two decimals",
        )),
        NumberError::Rounded => Some((
            "was rounded by a spreadsheet",
            "show all its digits before you save the file, or save it as .xlsx",
        )),
        _ => None,
    }
}

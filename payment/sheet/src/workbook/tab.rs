//! One sheet of a workbook, in the form that all formats share.

use std::collections::{BTreeMap, BTreeSet};

use calamine::{DataRef, Dimensions, SheetType, SheetVisible};

use crate::row::{Cell, Form};
use crate::words;

/// Memory of a cell that is held, without its characters.
pub(super) const CELL_BYTES: u64 = 96;
/// Signs in a number format that make a number look like something else than yuan or packets.
const UNITS: [&str; 12] = ["万", "萬", "千", "亿", "分", "美元", "港", "USD", "$", "€", "£", "%"];
/// Built-in formats that show the currency of the reader's locale.
const LOCAL_CURRENCY_FORMATS: [u32; 6] = [5, 6, 7, 8, 42, 44];

/// One sheet in the list of a workbook.
#[derive(Clone, Default)]
pub struct Tab {
    pub name: String,
    pub is_visible: bool,
    /// False for a chart, a dialogue or a macro.
    pub has_cells: bool,
}

/// The last row of each range of merged cells, by its column and first row.
pub type Merged = BTreeMap<(usize, usize), usize>;

/// The ways in which a sheet shows a person something else than its values. Cells are (row, column).
#[derive(Clone, Debug, Default)]
pub struct Appearance {
    /// Rows that are hidden or filtered out.
    pub hidden_rows: BTreeSet<usize>,
    pub struck_cells: BTreeSet<(usize, usize)>,
    /// Cells whose number format adds a unit other than yuan.
    pub units: BTreeMap<(usize, usize), &'static str>,
}

/// A sheet that is held in memory as a whole.
#[derive(Default)]
pub(super) struct HeldTab {
    pub tab: Tab,
    /// The cells that hold something, in order, each with the number of its row.
    pub cells: Vec<(usize, Cell)>,
    pub merged: Merged,
    pub appearance: Appearance,
}

impl Tab {
    pub(super) fn of(sheet: &calamine::Sheet) -> Tab {
        Tab {
            name: sheet.name.clone(),
            is_visible: sheet.visible == SheetVisible::Visible,
            has_cells: sheet.typ == SheetType::WorkSheet,
        }
    }
}

pub(super) fn merged(ranges: &[Dimensions]) -> Merged {
    let entry = |range: &Dimensions| {
        let (first_row, column) = range.start;
        let (last_row, _) = range.end;
        ((column as usize, first_row as usize + 1), last_row as usize + 1)
    };
    ranges.iter().map(entry).collect()
}

/// Returns the unit other than yuan that a number format adds.
pub(super) fn unit_of_format(id: Option<u32>, code: &str) -> Option<&'static str> {
    if id.is_some_and(|id| LOCAL_CURRENCY_FORMATS.contains(&id)) {
        return None;
    }
    // `[$¥-804]` is the notation for any currency.
    unit_in(&code.replace("[$", "["))
}

pub(super) fn unit_in(text: &str) -> Option<&'static str> {
    UNITS.into_iter().find(|unit| text.contains(unit))
}

/// Returns the text and the form of a cell; `None` if it is empty.
pub(super) fn content(value: &DataRef<'_>, is_formula: bool) -> Option<(String, Form)> {
    let of_text = |text: &str| {
        let text = words::trimmed(text);
        let form = if words::is_error_value(text) { Form::Error } else { Form::Text };
        (!text.is_empty()).then(|| (text.to_owned(), form))
    };
    let (text, form) = match value {
        DataRef::Empty => return is_formula.then(|| (String::new(), Form::Uncalculated)),
        DataRef::SharedString(text) => return of_text(text),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            return of_text(text);
        }
        DataRef::Bool(truth) => (truth.to_string().to_uppercase(), Form::Text),
        DataRef::Error(error) => (error.to_string(), Form::Error),
        DataRef::Int(number) => (number.to_string(), Form::Number),
        // Rust writes the shortest digits that give the same float, and never an exponent.
        DataRef::Float(number) => (number.to_string(), Form::Number),
        DataRef::DateTime(number) => (number.as_f64().to_string(), Form::Date),
    };
    let is_placeholder = is_formula && text == "0";
    Some((text, if is_placeholder { Form::Uncalculated } else { form }))
}

//! One sheet of a workbook, in the form that all formats share.

use calamine::{DataRef, SheetType, SheetVisible};

use super::merged::Range;
use crate::date::SECONDS_PER_DAY;
use crate::row::{Cell, Form};
use crate::words;

/// Memory of a cell that is held, without its characters.
pub(super) const CELL_BYTES: u64 = 96;
const _: () = assert!(size_of::<(usize, Cell)>() as u64 <= CELL_BYTES);

/// One sheet in the list of a workbook.
#[derive(Clone, Default)]
pub struct Tab {
    pub name: String,
    pub is_visible: bool,
    /// False for a chart, a dialogue or a macro.
    pub has_cells: bool,
}

/// A sheet that is held in memory as a whole.
#[derive(Default)]
pub(super) struct LoadedTab {
    pub tab: Tab,
    /// The cells that hold something, in order, each with the number of its row.
    pub cells: Vec<(usize, Cell)>,
    pub merged: Vec<Range>,
    /// The range around the cells that a conditional format can strike through.
    pub ruled: Option<Range>,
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

/// Returns the digits of a time in days, to the second. Adding ten minutes again and again ends just before midnight.
pub(super) fn days(days: f64) -> String {
    ((days * SECONDS_PER_DAY).round() / SECONDS_PER_DAY).to_string()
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

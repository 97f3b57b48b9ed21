//! A cell that holds something: its value, and how it looks.

use crate::look::Look;

/// The way in which a cell stores its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Text,
    Number,
    /// A number that is formatted as a date. Some money formats look like dates, so the column decides.
    Date,
    /// A spreadsheet's error value, such as `#REF!`.
    Error,
    /// A formula without a result, or with the 0 that programs write which do not calculate.
    Uncalculated,
}

#[derive(Clone, Debug)]
pub struct Cell {
    /// Position from 0.
    pub column: usize,
    /// The value; of a number its decimal digits, without an exponent.
    pub text: String,
    pub form: Form,
    pub look: Look,
}

impl Cell {
    pub fn new(column: usize, text: String, form: Form) -> Cell {
        Cell { column, text, form, look: Look::default() }
    }

    /// Returns the bytes of the value and of the shown text.
    pub fn text_bytes(&self) -> usize {
        self.text.len() + self.look.shown.as_deref().map_or(0, str::len)
    }

    pub fn is_number(&self) -> bool {
        matches!(self.form, Form::Number | Form::Date)
    }
}

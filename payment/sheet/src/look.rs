//! The ways in which a workbook shows a person something else than a cell's value.
//!
//! Not here: whether that matters (`check`). Colours are not read, and conditions are not evaluated.

/// The appearance of a cell. The default is that of a cell in a text file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Look {
    /// The text that a number format shows, if it differs from the value.
    pub shown: Option<Box<str>>,
    /// True if that text has the decimal mark of its author's locale, which may be a comma.
    pub has_local_marks: bool,
    pub strike: Strike,
    /// True if a conditional format can strike the cell through.
    pub has_striking_rule: bool,
    /// True if the row is hidden or filtered out.
    pub is_row_hidden: bool,
    pub is_column_hidden: bool,
    /// Further rows that the cell is merged over.
    pub rows_below: u32,
    /// Further columns that the cell is merged over.
    pub columns_right: u16,
    /// True for the copy of a merged cell in one of its further rows.
    pub is_continued: bool,
}

/// The part of a cell's text that is struck through.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strike {
    #[default]
    None,
    Part,
    Whole,
}

/// The fonts within one text. The default is a text in the font of its cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Runs {
    has_struck: bool,
    has_plain: bool,
    has_cell_font: bool,
}

impl Runs {
    /// Adds a run of text. `is_struck` is `None` if the run has the font of its cell.
    pub fn add(&mut self, is_struck: Option<bool>) {
        match is_struck {
            Some(true) => self.has_struck = true,
            Some(false) => self.has_plain = true,
            None => self.has_cell_font = true,
        }
    }

    pub fn strike(mut self, is_cell_struck: bool) -> Strike {
        if self.has_cell_font || self == Runs::default() {
            self.add(Some(is_cell_struck));
        }
        match (self.has_struck, self.has_plain) {
            (false, _) => Strike::None,
            (true, true) => Strike::Part,
            (true, false) => Strike::Whole,
        }
    }
}

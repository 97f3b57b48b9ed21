//! The cells of a budget, from a workbook or a CSV file alike.
//!
//! Invariant: a sheet is within the limits. Reading stops at the first row that exceeds one.

use std::collections::BTreeMap;
use std::sync::Arc;

use sheet::date::Epoch;
use sheet::error::{Fault, Place, ReadError};
use sheet::number::DecimalMark;
use sheet::row::{Cell, Row, cell_name};

use crate::limits::{
    BATCH_COUNT_MAX, SHEET_CELLS_MAX, SHEET_COLUMNS_MAX, SHEET_ROWS_MAX, SHEET_TEXT_BYTES_MAX,
};

#[derive(Debug, Default)]
pub(super) struct Sheet {
    /// Name within a workbook.
    pub name: Option<Arc<str>>,
    /// Rows that are not empty, from the top.
    pub rows: Vec<Row>,
    /// Day from which a workbook counts its dates.
    pub epoch: Option<Epoch>,
    /// Decimal mark that holds unless the amounts show another.
    pub mark: DecimalMark,
    /// The last row of each cell that is merged downwards, by its column and first row.
    merged: BTreeMap<(usize, usize), usize>,
    cells: usize,
    text_bytes: usize,
}

impl Sheet {
    /// Adds a cell to the row of this number, which is the last one or a new one.
    pub fn push(
        &mut self,
        number: usize,
        line: usize,
        fields: Option<usize>,
        cell: Cell,
    ) -> Result<(), ReadError> {
        self.cells += 1;
        self.text_bytes += cell.text_bytes();
        let column = cell.column;
        if cell.look.rows_below > 0 {
            self.merged.insert((column, number), number + cell.look.rows_below as usize);
        }
        match self.rows.last_mut().filter(|row| row.number == number) {
            Some(row) => row.cells.push(cell),
            None => self.rows.push(Row {
                number,
                line,
                fields,
                cells: vec![cell],
                mark: self.mark,
                epoch: self.epoch,
                sheet: self.name.clone(),
                ..Row::default()
            }),
        }
        let (Some(row), Some(fault)) = (self.rows.last(), self.passed_limit(column)) else { return Ok(()) };
        Err(fault.at(self.place(row, column)))
    }

    fn passed_limit(&self, column: usize) -> Option<Fault> {
        let too_much = |message: String| {
            Fault::new(message, "copy the budget's table alone into a new file")
                .zh("表格太大，或有内容离表格太远", "请只把预算表复制到新文件")
        };
        let width = self.rows.last().map_or(0, |row| row.cells.len());
        if self.rows.len() > SHEET_ROWS_MAX {
            Some(too_many_batches())
        } else if column >= SHEET_COLUMNS_MAX || width > SHEET_COLUMNS_MAX {
            Some(too_much(format!("a value is beyond the first {SHEET_COLUMNS_MAX} columns")))
        } else if self.cells > SHEET_CELLS_MAX {
            Some(too_much(format!("more than {SHEET_CELLS_MAX} cells hold values")))
        } else if self.text_bytes > SHEET_TEXT_BYTES_MAX {
            Some(too_much(format!("the cells hold more than {} MiB of text", SHEET_TEXT_BYTES_MAX >> 20)))
        } else {
            None
        }
    }

    /// Returns the first cell that is wanted, with its row.
    pub fn find(&self, is_wanted: impl Fn(&Cell) -> bool) -> Option<(&Row, &Cell)> {
        self.rows.iter().find_map(|row| Some((row, row.cells.iter().find(|cell| is_wanted(cell))?)))
    }

    /// Returns the cell at the top of the merged range that covers this place.
    pub fn merged_cell(&self, row: &Row, column: usize) -> Option<&Cell> {
        let ((_, first), last) = self.merged.range((column, 0)..=(column, row.number)).next_back()?;
        let top = self.rows.binary_search_by_key(first, |row| row.number).ok()?;
        self.rows[top].cell(column).filter(|_| row.number <= *last)
    }

    pub fn place(&self, row: &Row, column: usize) -> Place {
        let cell = cell_name(self.name.as_deref(), column, row.number);
        Place { line: row.line, cell: Some(cell) }
    }
}

pub(super) fn too_many_batches() -> Fault {
    let message = format!("the budget has more than {BATCH_COUNT_MAX} rows");
    Fault::new(
        message,
        format!("an event has at most {BATCH_COUNT_MAX} batches: combine orders, or plan two events"),
    )
    .zh(format!("预算超过 {BATCH_COUNT_MAX} 行"), "请合并批次，或分成两场活动")
}

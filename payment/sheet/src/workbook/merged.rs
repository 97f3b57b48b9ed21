//! Ranges of cells, and merged cells: the first cell of such a range covers the others, whatever they hold.

use std::collections::BTreeMap;

use calamine::Dimensions;

use crate::row::{Cell, position_of};

/// Rows count from 1, and columns from 0.
#[derive(Clone, Copy)]
pub(super) struct Range {
    pub first_row: usize,
    pub last_row: usize,
    pub first_column: usize,
    pub last_column: usize,
}

/// The ranges of a sheet whose cells pass from the top.
pub(super) struct Merged {
    /// Ranges that begin further down, the topmost last.
    waiting: Vec<Range>,
    /// Ranges that have begun, by their first column.
    begun: BTreeMap<usize, Range>,
}

impl Range {
    pub fn of(range: &Dimensions) -> Range {
        let (first_row, first_column) = range.start;
        let (last_row, last_column) = range.end;
        Range {
            first_row: first_row as usize + 1,
            last_row: last_row as usize + 1,
            first_column: first_column as usize,
            last_column: last_column as usize,
        }
    }

    /// Returns the range around a list of cells and ranges, such as `A2:D9 F2` or `Sheet1.A2:Sheet1.D9`.
    pub fn around(names: &str) -> Option<Range> {
        let cells = names.split([' ', ':']).filter_map(|name| position_of(name.rsplit('.').next()?));
        let ranges = cells.map(|(row, column)| Range {
            first_row: row,
            last_row: row,
            first_column: column,
            last_column: column,
        });
        ranges.map(Some).fold(None, Range::union)
    }

    /// Returns the range around two others.
    pub fn union(one: Option<Range>, other: Option<Range>) -> Option<Range> {
        let (Some(one), Some(other)) = (one, other) else { return one.or(other) };
        Some(Range {
            first_row: one.first_row.min(other.first_row),
            last_row: one.last_row.max(other.last_row),
            first_column: one.first_column.min(other.first_column),
            last_column: one.last_column.max(other.last_column),
        })
    }

    pub fn contains(self, row: usize, column: usize) -> bool {
        (self.first_row..=self.last_row).contains(&row)
            && (self.first_column..=self.last_column).contains(&column)
    }
}

impl Merged {
    pub fn new(mut ranges: Vec<Range>) -> Merged {
        ranges.sort_by_key(|range| std::cmp::Reverse(range.first_row));
        Merged { waiting: ranges, begun: BTreeMap::new() }
    }

    /// Returns a cell with its extent; `None` if another covers it.
    pub fn uncovered(&mut self, row: usize, mut cell: Cell) -> Option<Cell> {
        let Some(range) = self.range_at(row, cell.column) else { return Some(cell) };
        if (row, cell.column) != (range.first_row, range.first_column) {
            return None;
        }
        cell.look.rows_below = u32::try_from(range.last_row - row).unwrap_or(u32::MAX);
        cell.look.columns_right = u16::try_from(range.last_column - cell.column).unwrap_or(u16::MAX);
        Some(cell)
    }

    fn range_at(&mut self, row: usize, column: usize) -> Option<Range> {
        while let Some(range) = self.waiting.pop_if(|range| range.first_row <= row) {
            self.begun.insert(range.first_column, range);
        }
        loop {
            let range = *self.begun.range(..=column).next_back()?.1;
            if row <= range.last_row {
                return (range.first_row <= row && column <= range.last_column).then_some(range);
            }
            self.begun.remove(&range.first_column);
        }
    }
}

//! Reports a row that is read, but that a person would take to be left out or to be in another unit.

use sheet::check;
use sheet::error::Place;
use sheet::row::{Cell, Row};

use super::batch::Layout;
use super::column::Column;
use super::findings::Findings;
use super::worksheet::Sheet;

/// Warns of a row that is hidden, or that one of the cells that are remarks takes out.
pub(super) fn left_out(sheet: &Sheet, row: &Row, is_remark: impl Fn(&Cell) -> bool, findings: &mut Findings) {
    for omission in check::omissions(&row.cells, is_remark) {
        findings.warn(sheet.place(row, omission.column), omission.fault);
    }
}

pub(super) fn of_batch(layout: Layout<'_>, row: &Row, findings: &mut Findings) {
    let Layout { sheet, header, .. } = layout;
    let is_in = |columns: &[Column], cell: &Cell| {
        columns.iter().any(|column| header.position(*column) == Some(cell.column))
    };
    let is_unread = |cell: &Cell| !is_in(&Column::ALL, cell);
    let is_remark = |cell: &Cell| is_unread(cell) || is_in(&[Column::BatchId, Column::SponsorName], cell);
    left_out(sheet, row, is_remark, findings);
    for cell in row.cells.iter().filter(|cell| is_unread(cell) && check::unit(&cell.text).is_some()) {
        findings
            .warn(sheet.place(row, cell.column), check::other_unit(&cell.text).about("this cell", "这里"));
    }
}

/// Reports the units in a title or a remark. Returns true if one is refused.
pub(super) fn of_title(sheet: &Sheet, row: &Row, findings: &mut Findings) -> bool {
    let mut is_refused = false;
    for cell in &row.cells {
        if let Some(doubt) = check::unit(&cell.text) {
            is_refused |= doubt.is_refusal();
            findings.doubt(sheet.place(row, cell.column), doubt);
        }
    }
    is_refused
}

/// Reports a unit or a cancellation in the name of a sheet that holds amounts.
pub(super) fn of_name(sheet: &Sheet, findings: &mut Findings) {
    if let Some(fault) = sheet.name.as_deref().and_then(check::cancelled_sheet) {
        findings.warn(Place::line(1), fault);
    }
    if let Some(doubt) = sheet.name.as_deref().and_then(check::unit_of_sheet) {
        findings.doubt(Place::line(1), doubt);
    }
}

//! Judges whether a cell's value is what a person sees in it, and what its author meant. Every kind of file asks here.
//!
//! Invariant: a doubt that could choose another payee, account or amount is a refusal. Any other is a warning.
//!
//! Not here: doubts that need more than one row (`review`).

mod content;
mod shown;

pub(crate) use self::content::long_tail;
pub use self::content::{ends_in_zeros, other_encoding, rounded_to_zeros};
use crate::cell::Cell;
use crate::error::{Fault, quoted};
use crate::look::Strike;
use crate::remarks;

/// The use to which a cell's value is put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// A word, a remark, or a number that only labels a row.
    Text,
    /// A company's name or code.
    Name,
    /// The name of an account's holder, which goes to a bank.
    Holder,
    /// A further detail that goes to a bank as it is, such as a branch or a phone number.
    Detail,
    /// A user's id, in which every character counts.
    User,
    /// A user's id in a file that hongbao wrote. Users choose odd ids, so only a spreadsheet's damage counts.
    ExportedUser,
    Account,
    /// An amount, a count or a limit.
    Quantity,
    Percentage,
    /// A date, a time of day, or both.
    Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    Warning,
    Refusal,
}

/// A reason not to trust a cell.
#[derive(Debug)]
pub struct Doubt {
    pub severity: Severity,
    /// Its message is the rest of a sentence about the cell.
    pub fault: Fault,
}

/// A sign that a person takes a row to be left out.
#[derive(Debug)]
pub struct Omission {
    pub column: usize,
    /// True if the sign can mean nothing else.
    pub is_certain: bool,
    pub fault: Fault,
}

impl Meaning {
    pub(crate) fn subject(self) -> &'static str {
        match self {
            Meaning::Name | Meaning::Holder => "the name",
            Meaning::User | Meaning::ExportedUser => "the id",
            Meaning::Account => "the account",
            Meaning::Quantity => "the amount",
            Meaning::Time => "the time",
            Meaning::Text | Meaning::Detail | Meaning::Percentage => "the cell",
        }
    }
}

impl Doubt {
    pub fn is_refusal(&self) -> bool {
        self.severity == Severity::Refusal
    }

    fn refusal(fault: Fault) -> Doubt {
        Doubt { severity: Severity::Refusal, fault }
    }

    fn warning(fault: Fault) -> Doubt {
        Doubt { severity: Severity::Warning, fault }
    }
}

/// Returns the gravest doubt about a cell that is read with this meaning.
pub fn cell(cell: &Cell, meaning: Meaning) -> Option<Doubt> {
    let refusal = || content::refusal(cell, meaning).map(Doubt::refusal);
    let warning = || hidden(cell).or_else(|| content::warning(cell, meaning)).map(Doubt::warning);
    struck(cell).map(Doubt::refusal).or_else(refusal).or_else(|| shown::doubt(cell, meaning)).or_else(warning)
}

fn struck(cell: &Cell) -> Option<Fault> {
    match cell.look.strike {
        Strike::None => None,
        Strike::Part => Some(
            Fault::new("is partly struck through", "delete the struck part, and keep only what counts")
                .zh("有一部分带删除线", "请删去带删除线的部分，只保留有效的内容"),
        ),
        Strike::Whole => Some(
            Fault::new("is struck through", "delete what no longer counts, or remove the line")
                .zh("带删除线", "请删除已作废的内容，或去掉删除线"),
        ),
    }
}

/// Returns the refusal of a column that is read although its header is struck through.
pub fn struck_header(header: &Cell) -> Option<Fault> {
    let name = quoted(&header.text);
    let fault = struck(header)?;
    Some(fault.about(&format!("the header {name}"), &format!("列名 {name} ")))
}

fn hidden(cell: &Cell) -> Option<Fault> {
    cell.look.is_column_hidden.then(|| {
        Fault::new("is in a hidden column, but it counts", "show the column, or delete it")
            .zh("在隐藏的列里，但仍会被读取", "请取消隐藏，或删除这一列")
    })
}

/// Returns the signs that the row of these cells is left out: it is hidden, or one of its remarks is struck through or cancels it.
pub fn omissions(cells: &[Cell], is_remark: impl Fn(&Cell) -> bool) -> Vec<Omission> {
    let mut omissions = Vec::new();
    if let Some(cell) = cells.iter().find(|cell| cell.look.is_row_hidden && !cell.look.is_continued) {
        let fault =
            Fault::new("this row is hidden or filtered out, but it counts", "show the row, or delete it")
                .zh("这一行被隐藏或筛选掉了，但仍会计入", "请取消隐藏，或删除这一行");
        omissions.push(Omission { column: cell.column, is_certain: true, fault });
    }
    let remarks = || cells.iter().filter(|cell| is_remark(cell));
    if let Some(cell) = remarks().find(|cell| cell.look.strike == Strike::Whole) {
        let fault = Fault::new(
            "this cell is struck through, but its row counts",
            "remove the line, or delete the row",
        )
        .zh("这个单元格带删除线，但这一行仍会计入", "请去掉删除线，或删除这一行");
        omissions.push(Omission { column: cell.column, is_certain: false, fault });
    }
    if let Some(cell) = remarks().find(|cell| !cell.is_number() && remarks::cancels(&cell.text)) {
        let remark = quoted(&cell.text);
        let fault =
            Fault::new(format!("this row says {remark}, but it counts"), "if it is cancelled, delete it")
                .zh(format!("这一行写着 {remark}，但仍会计入"), "如已作废，请删除这一行");
        omissions.push(Omission {
            column: cell.column,
            is_certain: remarks::only_cancels(&cell.text),
            fault,
        });
    }
    omissions
}

/// Returns the doubt about a title, a remark or a sheet's name that gives amounts another unit. Its message is whole.
pub fn unit(text: &str) -> Option<Doubt> {
    let shown = quoted(text);
    if remarks::names_other_unit(text) {
        let message = format!("{shown} says that amounts are not in yuan");
        let fault = Fault::new(message, "write all amounts in yuan, and remove this remark")
            .zh(format!("{shown} 表示金额不以元为单位"), "请把金额换算成元，并删去这条说明");
        return Some(Doubt::refusal(fault));
    }
    remarks::hints_at_other_unit(text).then(|| Doubt::warning(other_unit(text).about("this cell", "这里")))
}

/// Returns the same doubt about the name of a sheet.
pub fn unit_of_sheet(name: &str) -> Option<Doubt> {
    let Doubt { severity, .. } = unit(name)?;
    let name = quoted(name);
    let message = format!("the sheet's name {name} gives another unit, but amounts are read as yuan");
    let fault = Fault::new(message, "write all amounts in yuan, and rename the sheet").zh(
        format!("工作表名称 {name} 带有其他单位，但金额一律按元读取"),
        "请把金额换算成元，并修改工作表名称",
    );
    Some(Doubt { severity, fault })
}

/// Returns the rest of a sentence about a cell that shows a unit.
pub fn other_unit(shown: &str) -> Fault {
    let shown = quoted(shown);
    Fault::new(
        format!("shows {shown}, but numbers are read as yuan and packets"),
        "convert them if they are in another unit",
    )
    .zh(format!("显示 {shown}，但金额一律按元、个数按个读取"), "如果用了其他单位，请先换算")
}

#[cfg(test)]
mod tests;

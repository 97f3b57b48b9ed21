//! Judges whether a cell's value is what a person sees in it, and what its author meant. Every kind of file asks here.
//!
//! Invariant: a doubt that could choose another payee, account or amount is a refusal. Any other is a warning.
//!
//! Not here: doubts that need more than one row (`review`).

mod account;
mod content;
mod numerals;
mod shown;

pub use self::account::more_than_an_account;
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
    /// True if the sign is too grave for a list that chooses whom to pay or to hold.
    pub is_grave: bool,
    pub fault: Fault,
}

impl Meaning {
    /// Returns true for an id or an account.
    pub(crate) fn is_identifying(self) -> bool {
        matches!(self, Meaning::User | Meaning::ExportedUser | Meaning::Account)
    }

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

/// Returns the refusal of a column that is read although its header, one of `headers`, shows it as out of date.
pub fn header(header: &Cell, headers: &[Cell]) -> Option<Fault> {
    let fault = struck(header).or_else(|| replaced(header, headers))?;
    let name = quoted(&header.text);
    Some(fault.about(&format!("the header {name}"), &format!("列名 {name} ")))
}

/// Refuses a hidden column beside its visible successor, such as 账号 beside 新账号.
fn replaced(header: &Cell, headers: &[Cell]) -> Option<Fault> {
    if !header.look.is_column_hidden {
        return None;
    }
    let mut visible = headers.iter().filter(|other| !other.look.is_column_hidden);
    let successor = quoted(&visible.find(|other| remarks::renews(&other.text, &header.text))?.text);
    let fault = Fault::new(
        format!("is hidden, but would be read instead of {successor}"),
        "delete the old column, and give the new one its name",
    );
    Some(
        fault.zh(
            format!("已隐藏，但读取的是它，而不是 {successor}"),
            "请删除旧的一列，并把新的一列改成它的列名",
        ),
    )
}

/// Returns the refusal of a second value below a header that is merged across columns.
pub(crate) fn second_value() -> Fault {
    Fault::new("this is a second value below a merged header", "give each column its own header")
        .zh("合并的列名下面有两个值", "请给每一列单独的列名")
}

/// Returns the doubt about a sheet whose name takes it out.
pub fn cancelled_sheet(name: &str) -> Option<Fault> {
    let shown = quoted(name);
    (remarks::only_cancels(name) || name.contains("作废")).then(|| {
        Fault::new(format!("the sheet is named {shown}, but it counts"), "hide, delete or rename the sheet")
            .zh(format!("工作表名为 {shown}，但仍会计入"), "请隐藏、删除这张工作表，或改名")
    })
}

fn hidden(cell: &Cell) -> Option<Fault> {
    cell.look.is_column_hidden.then(|| {
        Fault::new("is in a hidden column, but it counts", "show the column, or delete it")
            .zh("在隐藏的列里，但仍会被读取", "请取消隐藏，或删除这一列")
    })
}

/// Returns the signs that the row of these cells is left out: it is hidden, a rule can strike it through, or one of its
/// remarks is struck through or cancels it.
pub fn omissions(cells: &[Cell], is_remark: impl Fn(&Cell) -> bool) -> Vec<Omission> {
    let mut omissions = Vec::new();
    if let Some(cell) = cells.iter().find(|cell| cell.look.is_row_hidden && !cell.look.is_continued) {
        let fault =
            Fault::new("this row is hidden or filtered out, but it counts", "show the row, or delete it")
                .zh("这一行被隐藏或筛选掉了，但仍会计入", "请取消隐藏，或删除这一行");
        omissions.push(Omission { column: cell.column, is_grave: true, fault });
    }
    if let Some(cell) = cells.iter().find(|cell| cell.look.has_striking_rule && !is_remark(cell)) {
        let fault = Fault::new(
            "a conditional format can strike this cell through, but its row counts",
            "delete the rows that it strikes, and remove the rule",
        )
        .zh("条件格式可能给这个单元格加删除线，但这一行仍会计入", "请删除带删除线的行，并清除这条规则");
        omissions.push(Omission { column: cell.column, is_grave: true, fault });
    }
    let remarks = || cells.iter().filter(|cell| is_remark(cell));
    if let Some(cell) = remarks().find(|cell| cell.look.strike == Strike::Whole) {
        let fault = Fault::new(
            "this cell is struck through, but its row counts",
            "remove the line, or delete the row",
        )
        .zh("这个单元格带删除线，但这一行仍会计入", "请去掉删除线，或删除这一行");
        omissions.push(Omission { column: cell.column, is_grave: false, fault });
    }
    if let Some(cell) = remarks().find(|cell| !cell.is_number() && remarks::cancels(&cell.text)) {
        let remark = quoted(&cell.text);
        let fault =
            Fault::new(format!("this row says {remark}, but it counts"), "if it is cancelled, delete it")
                .zh(format!("这一行写着 {remark}，但仍会计入"), "如已作废，请删除这一行");
        omissions.push(Omission { column: cell.column, is_grave: remarks::only_cancels(&cell.text), fault });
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

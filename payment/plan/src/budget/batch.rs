//! One row of the table, read cell by cell.
//!
//! Invariant: every `None` for a required value has a recorded fault. A value that a spreadsheet has
//! corrupted is never returned.

mod order;
mod texts;

use sheet::check::{self, Meaning, Severity};
use sheet::error::{Fault, Place, quoted};
use sheet::number::{self, DecimalMark, Notation, NumberError};
use sheet::row::{Cell, Form, Row};
use sheet::{date, remarks, words};
use ticket::code;
use ticket::id::BatchId;
use ticket::money::Fen;
use ticket::record::Kind;

use super::bounds::Order;
use super::column::Column;
use super::header::Header;
use super::worksheet::Sheet;
use super::{Batch, own_money, terms};
use crate::input_file::Origin;
use crate::limits::PACKETS_MAX;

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
    /// False where the looks and the spelling of cells decide nothing.
    is_checked: bool,
    pub faults: Vec<(Place, Fault)>,
    pub warnings: Vec<(Place, Fault)>,
}

/// The number of a batch or a sponsor, and its code if the budget gives one instead.
#[derive(Clone)]
pub(super) struct Id<T> {
    pub number: T,
    pub code: Option<String>,
}

impl<T: Copy + ToString> Id<T> {
    pub fn label(&self) -> String {
        code::label(self.code.as_deref(), self.number)
    }
}

/// The values of a row, as far as they could be read.
pub(super) struct Fields {
    pub id: Option<Id<u16>>,
    pub sponsor_id: Option<Id<u32>>,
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
        let id = self.id?;
        let sponsor = self.sponsor_id?;
        Some(Batch {
            id: BatchId(id.number),
            sponsor_id: sponsor.number,
            batch_code: id.code,
            sponsor_code: sponsor.code,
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
        row.cell(position).or_else(merged).or_else(|| self.other_bound(row, column))
    }

    /// Returns a cell that is merged across the smallest and the largest amount.
    fn other_bound(&self, row: &'a Row, column: Column) -> Option<&'a Cell> {
        let other = match column {
            Column::Min => Column::Max,
            Column::Max => Column::Min,
            _ => return None,
        };
        let position = self.header.position(other)?;
        let cell = row.cell(position).or_else(|| self.sheet.merged_cell(row, position))?;
        let covered = position..=position + usize::from(cell.look.columns_right);
        covered.contains(&self.header.position(column)?).then_some(cell)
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
        let is_checked = layout.origin == Origin::Person;
        RowReader { layout, row, is_checked, faults: Vec::new(), warnings: Vec::new() }
    }

    /// Returns a reader for a row of sums, which are only compared.
    pub fn of_sum(layout: Layout<'a>, row: &'a Row) -> RowReader<'a> {
        RowReader { is_checked: false, ..RowReader::new(layout, row) }
    }

    /// Reads the batch that has this `position` among the batches, from 1.
    pub fn fields(&mut self, position: usize) -> Fields {
        let id = self.batch_id(position);
        let (sponsor_id, sponsor_name) = self.sponsor();
        let account = self.account();
        let kind = self.kind();
        let count = self.count();
        let total = self.money(Column::Total);
        let order = self.order(count, total);
        let funded_on = self.funded_on();
        Fields { id, sponsor_id, sponsor_name, kind, count, total, order, account, funded_on }
    }

    pub fn count(&mut self) -> Option<u64> {
        let cell = self.value(Column::Count)?;
        let fault = match number::whole(&cell.text, self.layout.notation(cell)) {
            Ok(count @ 1..=PACKETS_MAX) => return Some(count),
            Err(NumberError::Ambiguous) => ambiguous(),
            Err(NumberError::Rounded) => rounded(),
            _ => Fault::new(
                format!("is not a whole number from 1 to {PACKETS_MAX}"),
                "say how many packets the batch has, in digits only",
            )
            .zh("不是有效的个数", "请用阿拉伯数字填写正整数"),
        };
        self.wrong(Column::Count, cell, fault)
    }

    pub fn money(&mut self, column: Column) -> Option<Fen> {
        let cell = self.value(column)?;
        let fault = match number::money(&cell.text, self.layout.notation(cell)) {
            Ok(amount) => return Some(amount),
            Err(NumberError::Ambiguous) => ambiguous(),
            Err(NumberError::Rounded) => rounded(),
            Err(NumberError::Negative) => {
                Fault::new("has a sign", "write the amount without + or -").zh("是负数", "请去掉负号")
            }
            Err(NumberError::Fractional) => {
                Fault::new("is finer than a fen", "round it to two digits after the point, like 12.34")
                    .zh("超过两位小数", "请精确到分；公式请用 ROUND(…, 2)")
            }
            Err(NumberError::TooLarge) => {
                Fault::new("is too large", format!("the largest amount is {} yuan", Fen::MAX))
                    .zh("太大", "请核对金额")
            }
            Err(NumberError::Malformed) => {
                Fault::new("is not an amount in yuan", "write digits with at most one point, like 12.34")
                    .zh("不是以元为单位的金额", "请填数字，如 12.34")
            }
        };
        self.wrong(column, cell, fault)
    }

    pub fn note(&mut self, column: Column, fault: Fault) {
        self.faults.push((self.layout.place(self.row, column), fault));
    }

    pub fn warn(&mut self, column: Column, fault: Fault) {
        let warning = (self.layout.place(self.row, column), fault);
        // A sponsor's name may be read again as its code.
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Notes what is wrong with the value of a cell, and returns no value.
    fn wrong<T>(&mut self, column: Column, cell: &Cell, fault: Fault) -> Option<T> {
        self.note(column, of_value(column, &cell.text, fault));
        None
    }

    /// Returns false if an optional column is absent or its cell empty.
    fn is_given(&self, column: Column) -> bool {
        let cell = self.layout.cell(self.row, column);
        cell.is_some_and(|cell| cell.form == Form::Uncalculated || !words::is_placeholder(&cell.text))
    }

    fn takes_default(&self, column: Column) -> bool {
        self.layout.header.is_own_money && !self.is_given(column)
    }

    /// Returns a cell that holds a value.
    fn value(&mut self, column: Column) -> Option<&'a Cell> {
        let fault = match self.layout.cell(self.row, column) {
            None if self.is_covered(column) => merged_quantity(),
            None => Fault::new("is empty", format!("fill in {}", column.name())).zh("是空的", "请填写"),
            Some(cell) => match without_value(cell, self.layout.origin) {
                None => return self.checked(column, cell, column.meaning()),
                Some(fault) => fault,
            },
        };
        self.note(column, fault.about(column.name(), column.chinese()));
        None
    }

    fn is_covered(&self, column: Column) -> bool {
        let Layout { sheet, header, .. } = self.layout;
        header.position(column).is_some_and(|position| sheet.merged_cell(self.row, position).is_some())
    }

    /// Returns a cell unless a person may take it for something else.
    fn checked(&mut self, column: Column, cell: &'a Cell, meaning: Meaning) -> Option<&'a Cell> {
        let Some(doubt) = check::cell(cell, meaning).filter(|_| self.is_checked) else { return Some(cell) };
        match doubt.severity {
            Severity::Refusal => self.wrong(column, cell, doubt.fault),
            Severity::Warning => {
                self.warn(column, of_value(column, &cell.text, doubt.fault));
                Some(cell)
            }
        }
    }

    fn kind(&mut self) -> Option<Kind> {
        if self.takes_default(Column::Kind) {
            return Some(Kind::Logo);
        }
        let cell = self.value(Column::Kind)?;
        terms::kind(&cell.text).or_else(|| {
            let fault = Fault::new("is not a kind of packet", "use logo, picture or video")
                .zh("无法识别", "请填商标、图片或视频");
            self.wrong(Column::Kind, cell, fault)
        })
    }

    fn funded_on(&mut self) -> Option<String> {
        let is_undated =
            self.layout.cell(self.row, Column::FundedOn).is_some_and(|cell| cell.text == own_money::UNDATED);
        if is_undated || self.takes_default(Column::FundedOn) {
            return Some(own_money::UNDATED.to_owned());
        }
        let cell = self.value(Column::FundedOn)?;
        let day = match self.layout.sheet.epoch.filter(|_| cell.is_number()) {
            Some(epoch) => date::from_number(&cell.text, epoch),
            None => date::from_text(&cell.text),
        };
        day.map(|day| day.to_string()).or_else(|| self.wrong(Column::FundedOn, cell, no_date()))
    }
}

/// Returns the rest of a sentence about a cell that is filled, but holds no value of its own.
pub(super) fn without_value(cell: &Cell, origin: Origin) -> Option<Fault> {
    let text = || quoted(&cell.text);
    let fault = match cell.form {
        Form::Error => Fault::new(
            format!("{} is a spreadsheet's error value", text()),
            "repair the formula, or type the value",
        )
        .zh(format!("是错误值 {}", text()), "请修正公式，或直接填写"),
        Form::Uncalculated => Fault::new(
            "is a formula whose result is missing or 0",
            "recalculate the workbook in a spreadsheet and save it, or type the value",
        )
        .zh("的公式没有结果，或结果为 0", "请用表格软件重新计算并保存，或直接填写"),
        Form::Text if origin == Origin::Person && remarks::is_ditto(&cell.text) => {
            Fault::new(format!("{} only points to another cell", text()), "write the value out in each row")
                .zh(format!("只写了 {}", text()), "请在每一行写出完整的内容")
        }
        Form::Text | Form::Number | Form::Date => return None,
    };
    Some(fault)
}

/// Returns the rest of a sentence about a merged cell whose value would count once for each row.
pub(super) fn merged_quantity() -> Fault {
    Fault::new(
        "is empty, because it is merged with the cell above",
        "unmerge the cells, and give each row its own value",
    )
    .zh("与上方的单元格合并了，没有自己的值", "请取消合并，每一行分别填写")
}

fn of_value(column: Column, text: &str, fault: Fault) -> Fault {
    let text = quoted(text);
    fault.about(&format!("{} {text}", column.name()), &format!("{} {text} ", column.chinese()))
}

pub(super) fn no_date() -> Fault {
    Fault::new("is not a date with the year first", "write it as YYYY-MM-DD, like 2016-01-20")
        .zh("不是年份在前的日期", "请写成 2027-01-20 的形式")
}

fn ambiguous() -> Fault {
    Fault::new(
        "is ambiguous: the separator may mark thousands or decimals",
        "write numbers without a thousands separator, and amounts with two decimals",
    )
    .zh("有歧义：分隔符可能是千位符，也可能是小数点", "请去掉千位符，金额保留两位小数")
}

fn rounded() -> Fault {
    Fault::new(
        "was rounded by a spreadsheet",
        "show all its digits before you save the file, or save it as .xlsx",
    )
    .zh("已被表格软件舍入", "请显示全部数字后再保存，或另存为 .xlsx")
}

//! The tables beside the budget, which stand in for a script: their columns, and how their cells are found.
//!
//! Invariant: a table is recognised by its header, whatever its sheet is called.

use std::collections::BTreeMap;

use sheet::check::{self, Doubt, Meaning};
use sheet::error::{Fault, Place, quoted};
use sheet::row::{self, Cell, Row};
use sheet::{remarks, words};
use world::text::Language;

use super::batch::{merged_quantity, without_value};
use super::doubts;
use super::findings::Findings;
use super::header::{self, Title};
use super::worksheet::Sheet;
use crate::input_file::Origin;
use crate::limits::TITLE_ROWS_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Field {
    Slot,
    Date,
    Start,
    End,
    Share,
    Setting,
    Value,
    Note,
    Page,
    Sponsor,
    Weight,
    Exposures,
    Link,
    Deposit,
    Arrived,
    Reference,
}

/// One kind of table.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    english: &'static str,
    chinese: &'static str,
    pub fields: &'static [Field],
    /// The columns by which it is recognised.
    marks: &'static [Field],
}

pub(crate) const SLOTS: &Shape = &Shape {
    english: "timetable",
    chinese: "时间表",
    fields: &[Field::Slot, Field::Date, Field::Start, Field::End, Field::Share, Field::Note],
    marks: &[Field::Slot, Field::Start, Field::End],
};
pub(crate) const SETTINGS: &Shape = &Shape {
    english: "event",
    chinese: "活动",
    fields: &[Field::Setting, Field::Value, Field::Note],
    marks: &[Field::Setting, Field::Value],
};
pub(crate) const PAGES: &Shape = &Shape {
    english: "pages",
    chinese: "页面",
    fields: &[Field::Sponsor, Field::Link, Field::Page, Field::Weight, Field::Exposures, Field::Note],
    marks: &[Field::Sponsor, Field::Page],
};
pub(crate) const DEPOSITS: &Shape = &Shape {
    english: "deposits",
    chinese: "到账记录",
    fields: &[Field::Sponsor, Field::Deposit, Field::Arrived, Field::Reference, Field::Note],
    marks: &[Field::Sponsor, Field::Deposit, Field::Reference],
};

impl Field {
    fn names(self) -> impl Iterator<Item = &'static str> {
        let names = match self {
            Field::Slot => "slot round 场次 轮次 场次名称",
            Field::Date => "date day 日期",
            Field::Start => "start 开始时间 开始",
            Field::End => "end 结束时间 结束",
            Field::Share => "share_percent share 发放百分比 占比 比例",
            Field::Setting => "setting 设置项 设置",
            Field::Value => "value 内容 值",
            Field::Note => "note 说明 备注",
            Field::Page => "page 页面编号",
            Field::Sponsor => "sponsor_id 赞助商编号",
            Field::Weight => "weight 权重",
            Field::Exposures => "exposures 承诺曝光量",
            Field::Link => "link 链接",
            Field::Deposit => "deposit_yuan deposit 到账金额 入账金额",
            Field::Arrived => "arrived_on date 到账日期 入账日期 日期",
            Field::Reference => "reference 银行流水号 流水号",
        };
        names.split(' ')
    }

    fn meaning(self) -> Meaning {
        match self {
            Field::Date | Field::Start | Field::End | Field::Arrived => Meaning::Time,
            Field::Reference => Meaning::Account,
            Field::Share => Meaning::Percentage,
            Field::Weight | Field::Exposures | Field::Deposit => Meaning::Quantity,
            Field::Slot | Field::Setting | Field::Value | Field::Note => Meaning::Text,
            Field::Page | Field::Sponsor | Field::Link => Meaning::Text,
        }
    }

    /// Returns true if a cell that is merged over several rows holds for each of them. A share would be multiplied.
    fn may_be_merged(self) -> bool {
        !matches!(
            self,
            Field::Slot
                | Field::Setting
                | Field::Page
                | Field::Share
                | Field::Exposures
                | Field::Deposit
                | Field::Reference
        )
    }

    pub fn name(self, language: Language) -> &'static str {
        let is_in_language = |name: &&str| name.is_ascii() == (language == Language::English);
        self.names().find(is_in_language).expect("every field has a name in each language")
    }
}

impl Shape {
    pub fn name(&self, language: Language) -> &'static str {
        language.pick(self.english, self.chinese)
    }

    pub(super) fn missing(&self) -> Fault {
        let marks = |language| self.marks.iter().map(|field| field.name(language)).collect::<Vec<_>>();
        Fault::new(
            format!(
                "there is no {} sheet, with the columns {}",
                self.english,
                marks(Language::English).join(", ")
            ),
            "start from the template, which the office or `hongbao plan init --xlsx` gives you, or name a --script",
        )
        .zh(
            format!("找不到“{}”工作表（须有{}这几列）", self.chinese, marks(Language::Chinese).join("、")),
            "请按模板填写，模板可在工作台下载（命令行：`hongbao plan init --xlsx --lang zh`，或用 --script 指定脚本）",
        )
    }

    fn field_of(&self, cell: &Cell) -> Option<Field> {
        let title = Title::of(cell).name;
        self.fields.iter().copied().find(|field| field.names().any(|name| remarks::key(name) == title))
    }

    /// Returns the position of the header among the rows.
    fn header_in(&self, sheet: &Sheet) -> Option<usize> {
        let has = |row: &Row, mark: Field| row.cells.iter().any(|cell| self.field_of(cell) == Some(mark));
        sheet
            .rows
            .iter()
            .take(TITLE_ROWS_MAX + 1)
            .position(|row| self.marks.iter().all(|mark| has(row, *mark)))
    }
}

pub(super) fn shape_of(sheet: &Sheet) -> Option<&'static Shape> {
    [SLOTS, SETTINGS, PAGES, DEPOSITS].into_iter().find(|shape| shape.header_in(sheet).is_some())
}

fn of_field(field: Field, fault: Fault) -> Fault {
    fault.about(field.name(Language::English), field.name(Language::Chinese))
}

/// A table whose header was read.
pub(super) struct Form {
    pub sheet: Sheet,
    header_index: usize,
    positions: BTreeMap<Field, usize>,
}

impl Form {
    pub fn read(sheet: Sheet, shape: &Shape, findings: &mut Findings) -> Option<Form> {
        let header_index = shape.header_in(&sheet)?;
        let head = &sheet.rows[header_index];
        let mut positions = BTreeMap::new();
        for cell in &head.cells {
            let place = sheet.place(head, cell.column);
            let Some(field) = shape.field_of(cell) else {
                findings.warn(place, header::unread(cell));
                continue;
            };
            if let Some(fault) = check::header(cell, &head.cells).filter(|_| field != Field::Note) {
                findings.refuse(place.clone(), fault);
            }
            if positions.insert(field, cell.column).is_some() && field != Field::Note {
                let name = quoted(&cell.text);
                let fault = Fault::new(format!("the column {name} appears twice"), "remove one");
                findings.refuse(place, fault.zh(format!("{name} 这一列出现了两次"), "请删除其中一列"));
            }
        }
        if shape == SETTINGS || shape == DEPOSITS {
            doubts::of_name(&sheet, findings);
            for title in &sheet.rows[..header_index] {
                doubts::of_title(&sheet, title, findings);
            }
        }
        let form = Form { sheet, header_index, positions };
        let is_remark = |cell: &Cell| {
            !form.positions.iter().any(|(field, at)| *field != Field::Note && *at == cell.column)
        };
        for row in form.rows() {
            doubts::left_out(&form.sheet, row, is_remark, findings);
            form.check_merged(row, findings);
        }
        Some(form)
    }

    /// Refuses a share or a promise that is merged with the one above.
    fn check_merged(&self, row: &Row, findings: &mut Findings) {
        for field in [Field::Share, Field::Exposures] {
            let Some(&column) = self.positions.get(&field) else { continue };
            if row.cell(column).is_none() && self.sheet.merged_cell(row, column).is_some() {
                findings.refuse(self.place(row, field), of_field(field, merged_quantity()));
            }
        }
    }

    pub fn head(&self) -> &Row {
        &self.sheet.rows[self.header_index]
    }

    /// Returns the rows below the header, without those that hold only a note.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        let has_value = move |row: &&Row| {
            self.positions.keys().any(|field| *field != Field::Note && self.cell(row, *field).is_some())
        };
        self.sheet.rows[self.header_index + 1..].iter().filter(has_value)
    }

    /// Returns a cell unless it is empty.
    pub fn cell<'a>(&'a self, row: &'a Row, field: Field) -> Option<&'a Cell> {
        let column = *self.positions.get(&field)?;
        let merged = || self.sheet.merged_cell(row, column).filter(|_| field.may_be_merged());
        // The text of a formula without a result is empty.
        row.cell(column)
            .or_else(merged)
            .filter(|cell| cell.text.is_empty() || !words::is_placeholder(&cell.text))
    }

    /// Returns a cell that must hold a value.
    pub fn value<'a>(&'a self, row: &'a Row, field: Field, findings: &mut Findings) -> Option<&'a Cell> {
        self.value_as(row, field, field.meaning(), findings)
    }

    /// Does the same for a column whose meaning depends on the row.
    pub fn value_as<'a>(
        &'a self,
        row: &'a Row,
        field: Field,
        meaning: Meaning,
        findings: &mut Findings,
    ) -> Option<&'a Cell> {
        let cell = self.cell(row, field);
        let fault = match cell {
            Some(cell) => without_value(cell, Origin::Person),
            None => Some(Fault::new("is empty", "fill it in").zh("是空的", "请填写")),
        };
        if let Some(fault) = fault {
            findings.refuse(self.place(row, field), of_field(field, fault));
            return None;
        }
        let Some(doubt) = check::cell(cell?, meaning) else { return cell };
        let is_refused = doubt.is_refusal();
        findings.doubt(self.place(row, field), Doubt { fault: of_field(field, doubt.fault), ..doubt });
        cell.filter(|_| !is_refused)
    }

    /// Notes what is wrong with the value of a cell, and returns no value.
    pub fn wrong<T>(&self, row: &Row, field: Field, fault: Fault, findings: &mut Findings) -> Option<T> {
        let cell = self.cell(row, field);
        // Nobody recognises a time by its number of days.
        let time =
            cell.filter(|cell| cell.form == row::Form::Date).and_then(|cell| cell.look.shown.as_deref());
        let text = quoted(time.or(cell.map(|cell| cell.text.as_str())).unwrap_or_default());
        let english = format!("{} {text}", field.name(Language::English));
        let chinese = format!("{} {text} ", field.name(Language::Chinese));
        findings.refuse(self.place(row, field), fault.about(&english, &chinese));
        None
    }

    pub fn place(&self, row: &Row, field: Field) -> Place {
        self.sheet.place(row, self.positions.get(&field).copied().unwrap_or(0))
    }
}

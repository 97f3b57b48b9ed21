//! The sheet with the event's name, limits, terms and brand: one setting in each row.
//!
//! Invariant: a value beside an unknown name is a finding, so no limit is dropped for a typing error.

use std::collections::BTreeMap;

use jiff::tz::{TimeZone, TimeZoneDatabase};
use sheet::check::Meaning;
use sheet::error::{Fault, quoted};
use sheet::number::{self, DecimalMark, Notation};
use sheet::row::{self, Cell, Row};
use sheet::{remarks, time};
use world::text::Language;

use super::catalogue::{CATALOGUE, Setting, Value};
use super::draft::{Draft, Source, string};
use super::percent::Percent;
use crate::budget::findings::Findings;
use crate::budget::form::{Field, Form};
use crate::budget::header::Title;

const SECONDS_PER_MINUTE: u64 = 60;
/// Remarks behind a setting's name. Any other could name a different unit.
const HARMLESS_REMARKS: [&str; 5] = ["", "元", "个", "分钟", "%"];
/// Words in place of a limit that mean there is none.
const NO_LIMIT: [&str; 5] = ["不限", "不限制", "无限制", "unlimited", "nolimit"];

/// Writes the settings, and returns the event's time zone. An unknown one is left to the script's parser.
pub(super) fn write(form: &Form, draft: &mut Draft, findings: &mut Findings) -> TimeZone {
    let rows = rows_by_key(form, findings);
    let mut zone = TimeZone::UTC;
    let mut open_table = "";
    for settings in CATALOGUE.chunk_by(|one, next| one.table == next.table) {
        let source = |setting: &Setting| {
            let row = rows.get(setting.key).copied().unwrap_or(form.head());
            Source::new(form.place(row, Field::Value), setting.chinese, setting.chinese_note)
        };
        // Findings about a whole table concern the limit for each user, or a missing organiser.
        let main = settings.iter().rfind(|setting| setting.is_required()).unwrap_or(&settings[0]);
        for setting in settings {
            let Some(value) = value(form, rows.get(setting.key).copied(), setting, findings) else {
                continue;
            };
            if open_table != setting.table {
                open_table = setting.table;
                draft.table(&format!("[{open_table}]"), source(main));
            }
            if setting.key == "timezone" {
                zone = TimeZoneDatabase::bundled().get(value.trim_matches('"')).unwrap_or(TimeZone::UTC);
            }
            draft.key(setting.key, &value, source(setting));
        }
    }
    zone
}

fn rows_by_key<'a>(form: &'a Form, findings: &mut Findings) -> BTreeMap<&'static str, &'a Row> {
    let mut rows: BTreeMap<&str, &Row> = BTreeMap::new();
    for row in form.rows() {
        let Some(cell) = form.value(row, Field::Setting, findings) else { continue };
        let Title { name, remark } = Title::of(cell);
        let is_named = |setting: &&Setting| {
            setting.chinese == name || remarks::key(setting.name(Language::English)) == name
        };
        let setting = CATALOGUE.iter().find(is_named).filter(|_| HARMLESS_REMARKS.contains(&remark.as_str()));
        let fault = match setting {
            Some(setting) if rows.contains_key(setting.key) => {
                Fault::new("appears twice", "delete one of the rows").zh("出现了两次", "请删除其中一行")
            }
            Some(setting) => {
                rows.insert(setting.key, row);
                continue;
            }
            None if form.cell(row, Field::Value).is_none() => continue,
            None => Fault::new(
                "is not known",
                "use a name from the workbook that `hongbao plan init --xlsx` writes",
            )
            .zh("无法识别", "请使用模板中的名称，或删除这一行"),
        };
        form.wrong::<()>(row, Field::Setting, fault, findings);
    }
    rows
}

/// Returns a setting's value in TOML; `None` if it is not set, or after a finding.
fn value(form: &Form, row: Option<&Row>, setting: &Setting, findings: &mut Findings) -> Option<String> {
    let english = setting.name(Language::English);
    let place = form.place(row.unwrap_or(form.head()), Field::Value);
    let is_limit = setting.value == Value::Whole && !setting.is_required();
    let is_set = |cell: &Cell| !(is_limit && NO_LIMIT.contains(&remarks::key(&cell.text).as_str()));
    let Some(row) = row.filter(|row| form.cell(row, Field::Value).is_some_and(is_set)) else {
        if setting.is_required() {
            let fault =
                Fault::new("is not set", format!("fill in {english}")).zh("没有填写", setting.chinese_note);
            findings.refuse(place, fault.about(english, setting.chinese));
        }
        return None;
    };
    let meaning = match setting.value {
        Value::Text | Value::Minutes => Meaning::Text,
        Value::Whole | Value::Yuan => Meaning::Quantity,
        Value::Percent => Meaning::Percentage,
    };
    let cell = form.value_as(row, Field::Value, meaning, findings)?;
    let (value, wanted) = match setting.value {
        Value::Text => (text(cell, setting), "text, in a cell that is formatted as text"),
        Value::Whole => (whole(cell), "a whole number"),
        Value::Minutes => (whole(cell).or_else(|| minutes(cell)), "whole minutes, or a duration like 2h"),
        Value::Yuan => (yuan(cell), "yuan, like 12.34"),
        Value::Percent => (Percent::rate(cell), "a percentage, like 20%"),
    };
    if value.is_none() {
        let found = quoted(&cell.text);
        let fault = Fault::new(format!("cannot be {found}"), format!("write {wanted}"))
            .zh(format!("不能是 {found}"), setting.chinese_note);
        findings.refuse(place, fault.about(english, setting.chinese));
    }
    value
}

pub(super) fn notation(cell: &Cell) -> Notation {
    if cell.is_number() { Notation::Stored } else { Notation::Typed(DecimalMark::Point) }
}

fn text(cell: &Cell, setting: &Setting) -> Option<String> {
    let is_beijing_time = setting.key == "timezone" && remarks::key(&cell.text) == "北京时间";
    let text = if is_beijing_time { "Asia/Shanghai" } else { &cell.text };
    (cell.form != row::Form::Date).then(|| string(text))
}

pub(super) fn whole(cell: &Cell) -> Option<String> {
    let number = number::whole(cell.text.trim_end_matches('次'), notation(cell)).ok()?;
    // TOML's integers are signed.
    i64::try_from(number).ok().filter(|_| cell.form != row::Form::Date).map(|number| number.to_string())
}

fn minutes(cell: &Cell) -> Option<String> {
    let seconds = time::duration(&cell.text).filter(|_| !cell.is_number())?.as_secs();
    seconds.is_multiple_of(SECONDS_PER_MINUTE).then(|| (seconds / SECONDS_PER_MINUTE).to_string())
}

fn yuan(cell: &Cell) -> Option<String> {
    number::money(&cell.text, notation(cell)).ok().map(|amount| string(&amount.to_string()))
}

//! The timetable: one slot in each row, with its share of every kind of packet. It gives the scheme `A`.

use std::collections::BTreeSet;
use std::ops::Range;

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use sheet::date::{self, Epoch};
use sheet::error::Fault;
use sheet::row::{self, Cell, Row};
use sheet::time::{self, TimeError};
use ticket::record::Kind;
use world::UnixMs;

use super::draft::{Draft, Source, string};
use super::percent::{self, Percent, WHOLE};
use crate::budget::batch::no_date;
use crate::budget::findings::Findings;
use crate::budget::form::{Field, Form};

const SECONDS_PER_DAY: f64 = 86_400.0;
/// The numbers of days that are a time between 24:00 and 48:00.
const SECOND_DAY: Range<f64> = 1.0..2.0;
const WHOLE_DAY: SignedDuration = SignedDuration::from_hours(24);
const SIXTY: u32 = 60;

struct Slot<'a> {
    row: &'a Row,
    id: String,
    start: Timestamp,
    end: Timestamp,
}

struct Timetable<'a> {
    form: &'a Form,
    zone: &'a TimeZone,
}

pub(super) fn write(form: &Form, zone: &TimeZone, draft: &mut Draft, findings: &mut Findings) {
    let timetable = Timetable { form, zone };
    let rows: Vec<&Row> = form.rows().filter(|row| timetable.is_slot(row, findings)).collect();
    if rows.is_empty() {
        let fault = Fault::new("the timetable has no slot", "add a row for each")
            .zh("时间表里没有场次", "每个场次请填一行");
        findings.refuse(form.place(form.head(), Field::Slot), fault);
        return;
    }
    let slots: Vec<Slot<'_>> = rows.iter().filter_map(|row| timetable.slot(row, findings)).collect();
    timetable.check_order(&slots, findings);
    let Some(shares) = timetable.shares(&rows, findings) else { return };

    let source = |row: &Row| {
        Source::new(
            form.place(row, Field::Slot),
            "场次",
            "名称只能用汉字、字母、数字和 - _ .，最多 21 个汉字",
        )
    };
    let written = |at: Timestamp| string(&at.display_with_offset(zone.to_offset(at)).to_string());
    for slot in &slots {
        draft.table("[[slot]]", source(slot.row));
        draft.key("id", &string(&slot.id), source(slot.row));
        draft.key("start", &written(slot.start), source(slot.row));
        draft.key("end", &written(slot.end), source(slot.row));
    }
    let parts = slots
        .iter()
        .zip(shares)
        .map(|(slot, share)| format!("{} = {}", string(&slot.id), percent::written(share)));
    let parts = format!("{{ {} }}", parts.collect::<Vec<_>>().join(", "));
    draft.table("[[scheme]]", source(form.head()));
    draft.key("id", &string("A"), source(form.head()));
    for kind in [Kind::Logo, Kind::Picture, Kind::Video] {
        draft.key(&format!("share.{kind}"), &parts, source(form.head()));
    }
}

impl Timetable<'_> {
    /// Returns false for a sum or a remark.
    fn is_slot(&self, row: &Row, findings: &mut Findings) -> bool {
        let has = |field: Field| self.form.cell(row, field).is_some();
        if has(Field::Start) || has(Field::End) {
            return true;
        }
        if row.is_sum() || !has(Field::Slot) {
            return false;
        }
        if !has(Field::Share) {
            let fault = Fault::new("this row has no times, and is not read", "if it is a slot, fill them in")
                .zh("这一行没有时间，不会被读取", "如果它是一个场次，请填写时间");
            findings.warn(self.form.place(row, Field::Start), fault);
        }
        has(Field::Share)
    }

    fn slot<'r>(&self, row: &'r Row, findings: &mut Findings) -> Option<Slot<'r>> {
        let name = self.form.value(row, Field::Slot, findings);
        let day = match self.form.cell(row, Field::Date) {
            Some(_) => Some(self.day(row, findings)?),
            None => None,
        };
        let start = self.time(row, Field::Start, day, findings)?;
        let first_day = self.zone.to_datetime(start).date();
        if day.is_some_and(|day| day != first_day) {
            let fault = Fault::new("is on another day than the column date says", "make the two agree")
                .zh("与“日期”一列不是同一天", "请使两者一致");
            return self.form.wrong(row, Field::Start, fault, findings);
        }
        let mut end = self.time(row, Field::End, Some(first_day), findings)?;
        let wrapped_end = self.form.cell(row, Field::End).filter(|cell| after_midnight(cell).is_some());
        if wrapped_end.is_some_and(|cell| end <= start || shows_second_day(cell)) {
            end = self.time(row, Field::End, first_day.tomorrow().ok(), findings)?;
        }
        if end <= start {
            let fault = Fault::new(
                "the slot does not end after it starts",
                "correct the times, and write an end after midnight with its date",
            )
            .zh("结束时间不晚于开始时间", "请改正；跨过午夜的场次，结束时间请带上日期");
            findings.refuse(self.form.place(row, Field::End), fault);
            return None;
        }
        let id = name?.text.split_whitespace().collect::<Vec<_>>().join("-");
        Some(Slot { row, id, start, end })
    }

    fn epoch_of(&self, cell: &Cell) -> Option<Epoch> {
        self.form.sheet.epoch.filter(|_| cell.is_number())
    }

    fn day(&self, row: &Row, findings: &mut Findings) -> Option<Date> {
        let cell = self.form.value(row, Field::Date, findings)?;
        let day = match self.epoch_of(cell) {
            Some(epoch) => date::from_number(&cell.text, epoch),
            None => date::from_text(&cell.text),
        };
        day.or_else(|| self.form.wrong(row, Field::Date, no_date(), findings))
    }

    /// Reads a date with a time, or a time of that `day`.
    fn time(&self, row: &Row, field: Field, day: Option<Date>, findings: &mut Findings) -> Option<Timestamp> {
        let cell = self.form.value(row, field, findings)?;
        // A start that shows 24:10 is not on the day of its row.
        let shown_clock = cell.look.shown.as_deref().and_then(time::of_day);
        let shows_clock = shown_clock.is_some_and(|since_midnight| since_midnight < WHOLE_DAY);
        let wrapped = after_midnight(cell).filter(|_| field == Field::End || shows_clock);
        let shown = wrapped.or_else(|| as_shown(&cell.text, self.epoch_of(cell)?));
        let text = shown.as_deref().unwrap_or(&cell.text);
        let at = match (time::of_day(text), day) {
            (Some(_), Some(day)) => time::instant(&format!("{day} {text}"), self.zone),
            (Some(_), None) => {
                let fault = Fault::new("the slot has no date", "fill in the column date")
                    .zh("这个场次没有日期", "请填写“日期”一列");
                findings.refuse(self.form.place(row, Field::Date), fault);
                return None;
            }
            // Unlike `instant`, this refuses a date alone.
            (None, _) => time::near(text, UnixMs::default(), self.zone),
        };
        match at {
            Ok(at) => {
                Some(Timestamp::from_millisecond(at.0.cast_signed()).expect("it was read as a timestamp"))
            }
            Err(error) => self.form.wrong(row, field, no_time(error), findings),
        }
    }

    fn check_order(&self, slots: &[Slot<'_>], findings: &mut Findings) {
        let mut ids = BTreeSet::new();
        for slot in slots.iter().filter(|slot| !ids.insert(slot.id.clone())) {
            let fault = Fault::new("appears twice", "give each slot its own name")
                .zh("出现了两次", "每个场次请用不同的名称");
            self.form.wrong::<()>(slot.row, Field::Slot, fault, findings);
        }
        for (earlier, later) in slots.iter().zip(slots.iter().skip(1)) {
            if later.start < earlier.end {
                let fault = Fault::new(
                    format!("slot {:?} starts before slot {:?} ends", later.id, earlier.id),
                    "put the slots in order, without overlap",
                )
                .zh(
                    format!("{:?} 在 {:?} 结束之前就开始了", later.id, earlier.id),
                    "场次请按时间排列，不要重叠",
                );
                findings.refuse(self.form.place(later.row, Field::Start), fault);
            }
        }
    }

    /// Returns each row's share in hundredths of a percent. If no row has one, all get the same.
    fn shares(&self, rows: &[&Row], findings: &mut Findings) -> Option<Vec<u64>> {
        let form = self.form;
        if rows.iter().all(|row| form.cell(row, Field::Share).is_none()) {
            let count = rows.len() as u64;
            return Some((0..count).map(|position| (WHOLE + position) / count).collect());
        }
        let read = |row: &&Row| {
            let cell = form.value(row, Field::Share, findings)?;
            let fault = Fault::new("is not a percentage", "use 0 to 100 with at most two decimals")
                .zh("不是百分比", "请填 0 到 100，最多两位小数");
            Percent::read(cell).or_else(|| form.wrong(row, Field::Share, fault, findings))
        };
        let cells: Vec<Percent> = rows.iter().filter_map(read).collect();
        if cells.len() < rows.len() {
            return None;
        }
        let shares = percent::parts(&cells);
        let sum: u64 = shares.iter().sum();
        if sum != WHOLE {
            let sum = percent::written(sum);
            let fault = Fault::new(
                format!("the shares add up to {sum} percent"),
                "make it 100, or empty the column for equal shares",
            )
            .zh(format!("各场次合计 {sum}%"), "请调整为 100%，或全部留空以平均分配");
            findings.refuse(form.place(form.head(), Field::Share), fault);
        }
        Some(shares)
    }
}

fn clock(part_of_day: f64) -> String {
    let seconds = (part_of_day * SECONDS_PER_DAY).round() as u32;
    let minutes = seconds / SIXTY;
    format!("{:02}:{:02}:{:02}", minutes / SIXTY, minutes % SIXTY, seconds % SIXTY)
}

/// Returns the time of day of a time that a formula has carried past midnight.
fn after_midnight(cell: &Cell) -> Option<String> {
    let days: f64 = cell.text.parse().ok().filter(|_| cell.form == row::Form::Date)?;
    SECOND_DAY.contains(&days).then(|| clock(days.fract()))
}

/// Returns true for a cell that shows 24:00 or more, such as `36:00`.
fn shows_second_day(cell: &Cell) -> bool {
    let hours = || cell.look.shown.as_deref()?.split_once(':')?.0.trim().parse::<i64>().ok();
    hours().is_some_and(|hours| hours >= WHOLE_DAY.as_hours())
}

/// Returns a workbook's number of days as a time of day, with its date if it has one.
fn as_shown(digits: &str, epoch: Epoch) -> Option<String> {
    let days: f64 = digits.parse().ok()?;
    if (0.0..=1.0).contains(&days) {
        return Some(clock(days));
    }
    Some(format!("{} {}", date::from_number(digits, epoch)?, clock(days.fract())))
}

fn no_time(error: TimeError) -> Fault {
    let fault = Fault::new(error.message(), error.hint());
    match error {
        TimeError::Skipped | TimeError::Repeated => {
            fault.zh("正逢夏令时切换", "请写明时差，如 2027-03-28T02:30+01:00")
        }
        _ => fault.zh("不是有效的时间", "请写成 20:00 或 2027-02-05 20:00 的形式"),
    }
}

//! Timetables, settings and texts in which a person sees something else than a program would.

use encoding_rs::GBK;
use rust_xlsxwriter::{ConditionalFormatFormula, Format, Formula, Worksheet, XlsxError};

use super::SCRIPT;
use super::spreadsheets::{CLEAN, refused, warned};
use super::workbooks::{replaced, saved, sheet};
use crate::error::PlanErrors;
use crate::inputs::{Plan, parse};

const SLOTS: &str = "slot,date,start,end\na,2027-02-05,20:00,20:10\nb,2027-02-06,21:00,21:10";
const SETTINGS: &str = "setting,value\nname,gala\nid,gala\ntimezone,Asia/Shanghai\nclaims_per_user,3\n\
                        claims_per_user_per_slot,\nclaims_per_user_per_day,";
const START: u16 = 2;
const END: u16 = 3;

type Changed<'a> = Result<&'a mut Worksheet, XlsxError>;

/// Reads a workbook that a spreadsheet has calculated, after a change of its timetable and one of its settings.
fn read(
    of_slots: impl FnOnce(&mut Worksheet) -> Changed<'_>,
    of_settings: impl FnOnce(&mut Worksheet) -> Changed<'_>,
) -> Result<Plan, PlanErrors> {
    let mut slots = sheet("timetable", SLOTS);
    let mut settings = sheet("event", SETTINGS);
    of_slots(&mut slots).expect("a change");
    of_settings(&mut settings).expect("a change");
    let bytes = saved([sheet("budget", CLEAN), slots, settings]);
    let bytes = replaced(&bytes, "xl/workbook.xml", "fullCalcOnLoad=\"1\"", "");
    parse(("b.xlsx", bytes.clone()), ("b.xlsx", bytes))
}

fn unchanged(sheet: &mut Worksheet) -> Changed<'_> {
    Ok(sheet)
}

#[track_caller]
fn has_line(read: Result<Plan, PlanErrors>, line: &str) {
    let script = String::from_utf8(read.unwrap_or_else(|errors| panic!("{errors}")).script_bytes).unwrap();
    assert!(script.lines().any(|own| own == line), "{script}");
}

fn clock() -> Format {
    Format::new().set_num_format("h:mm")
}

#[test]
fn a_limit_with_a_struck_digit_is_refused() {
    let struck = Format::new().set_font_strikethrough();
    let read =
        read(unchanged, |sheet| sheet.write_rich_string(4, 1, &[(&struck, "5"), (&Format::new(), "3")]));
    assert!(read.map(drop).unwrap_err().to_string().contains("event!B5: value is partly struck through"));
}

#[test]
fn a_merged_limit_holds_for_each_of_its_settings() {
    let merged = read(unchanged, |sheet| sheet.merge_range(5, 1, 6, 1, "1", &Format::new()));
    has_line(merged, "claims_per_user_per_day = 1");
}

#[test]
fn merged_times_hold_for_each_of_their_days() {
    let plain = Format::new();
    let merged = read(
        |sheet| {
            sheet
                .merge_range(1, START, 2, START, "20:00", &plain)?
                .merge_range(1, END, 2, END, "20:10", &plain)
        },
        unchanged,
    );
    has_line(merged, "start = \"2027-02-06T20:00:00+08:00\"");
}

#[test]
fn a_formula_may_give_midnight() {
    let midnight = Formula::new("=C2-C2").set_result("0");
    let read = read(|sheet| sheet.write_formula_with_format(2, START, midnight, &clock()), unchanged);
    has_line(read, "start = \"2027-02-06T00:00:00+08:00\"");
}

#[test]
fn an_end_that_was_calculated_past_midnight_is_on_the_next_day() {
    let read = read(|sheet| sheet.write_with_format(2, END, 1.0 + 10.0 / 1440.0, &clock()), unchanged);
    has_line(read, "end = \"2027-02-07T00:10:00+08:00\"");
}

#[test]
fn a_start_that_shows_24_00_is_not_read_as_the_beginning_of_its_day() {
    let hours = Format::new().set_num_format("[h]:mm:ss");
    let refusal =
        read(|sheet| sheet.write_with_format(2, START, 1.0, &hours), unchanged).expect_err("next day");
    assert!(refusal.to_string().contains("is on another day"), "{refusal}");
}

#[test]
fn an_end_that_shows_more_than_24_hours_is_on_the_next_day() {
    let hours = Format::new().set_num_format("[h]:mm:ss");
    let read = read(|sheet| sheet.write_with_format(2, END, 47.0 / 24.0, &hours), unchanged);
    has_line(read, "end = \"2027-02-07T23:00:00+08:00\"");
}

#[test]
fn a_zone_with_a_reversed_sign_gets_a_warning_at_its_cell() {
    let warnings = read(unchanged, |sheet| sheet.write(3, 1, "Etc/GMT+8")).unwrap().warnings;
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(
        warnings[0].to_string().contains("event!B4: timezone \"Etc/GMT+8\" means UTC-8"),
        "{}",
        warnings[0]
    );
}

#[test]
fn a_name_in_gbk_that_is_also_utf8_gets_a_warning() {
    let budget = CLEAN.replace("青禾茶饮", "山水");
    warned(GBK.encode(&budget).0, &["in GB18030 it is \"山水\""]);
    warned(CLEAN.replace("青禾茶饮", "Nestlé"), &[]);
}

#[test]
fn a_web_page_with_a_struck_amount_is_refused() {
    let rows = CLEAN.replace(',', "<td>").replace('\n', "<tr><td>").replace("70.07", "<s>1</s>70.07");
    refused(format!("<table><tr><td>{rows}</table>"), "a text in it is struck through");
}

#[test]
fn full_width_commas_in_a_script_are_one_finding() {
    let script = format!("{SCRIPT}\n[extra]\na = {{ b = \"，\"，c = 2 }}\nd = [1，2]\n");
    let errors = parse(("b", CLEAN.into()), ("s", script.into())).map(drop).unwrap_err();
    assert_eq!(errors.0.len(), 1, "{errors}");
    assert!(errors.to_string().contains("'，' is a full-width character (likewise line"), "{errors}");
}

#[test]
fn a_rule_that_can_strike_slots_through_gets_one_warning() {
    let struck = Format::new().set_font_strikethrough();
    let rule = ConditionalFormatFormula::new().set_rule("=$E2=1").set_format(struck);
    let warnings =
        read(|sheet| sheet.add_conditional_format(1, 0, 9, END, &rule), unchanged).unwrap().warnings;
    assert!(
        matches!(&warnings[..], [only] if only.to_string().contains("a conditional format")),
        "{warnings:?}"
    );
}

#[test]
fn a_sheet_that_is_named_as_cancelled_gets_a_warning() {
    let warnings = read(unchanged, |sheet| sheet.set_name("活动（作废）")).unwrap().warnings;
    assert!(
        matches!(&warnings[..], [only] if only.to_string().contains("the sheet is named")),
        "{warnings:?}"
    );
}

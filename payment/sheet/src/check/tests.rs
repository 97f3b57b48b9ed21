//! Cells whose formats only decorate, and cells that show something else than they store.

use rust_xlsxwriter::{Format, Workbook as Written};

use super::Meaning::{Account, Percentage, Quantity, Text, Time, User};
use super::Severity::{Refusal, Warning};
use super::*;
use crate::workbook::Workbook;

fn formatted(number: f64, code: &str) -> Cell {
    let mut written = Written::new();
    written.add_worksheet().write_with_format(0, 0, number, &Format::new().set_num_format(code)).unwrap();
    let bytes = written.save_to_buffer().unwrap();
    let mut workbook = Workbook::open(&bytes, u64::MAX).unwrap();
    let (_, cell) = workbook.cells("Sheet1").unwrap().next().unwrap().unwrap();
    cell
}

#[test]
fn a_format_that_only_decorates_raises_no_doubt() {
    for (number, code, meaning) in [
        (1200.5, r#"_ "¥"* #,##0.00_ ;_ "¥"* \-#,##0.00_ ;_ "¥"* "-"??_ ;_ @_ "#, Quantity),
        (1200.0, r#"0"个""#, Quantity),
        (1200.0, "0", Quantity),
        (1200.0, "@", Quantity),
        (1200.0, "0.00E+00", Quantity),
        (99_999_999.99, "#,##0.00", Quantity),
        (1200.5, "¥#,##0.00", Quantity),
        (1200.5, "￥#,##0.00;￥-#,##0.00", Quantity),
        (1200.5, r#"\¥#,##0.00_);[Red]\(\¥#,##0.00\)"#, Quantity),
        (1200.5, r#"_(* #,##0.00_);_(* \(#,##0.00\);_(* "-"??_);_(@_)"#, Quantity),
        (0.0, r#"_(* #,##0.00_);_(* \(#,##0.00\);_(* "-"??_);_(@_)"#, Quantity),
        (1200.5, r#"_ [$¥-804]* #,##0.00_ ;_ [$¥-804]* \-#,##0.00_ ;_ [$¥-804]* "-"??_ ;_ @_ "#, Quantity),
        (1200.0, "[DBNum1][$-804]General", Quantity),
        (13_800_138_000.0, "000-0000-0000", Meaning::Detail),
        (0.5, "0.00", Meaning::Detail),
        (0.1 + 0.2, "0.00", Quantity),
        (0.88, "#.##", Quantity),
        (12_000.0, r#"0"."0,"万""#, Quantity),
        (70.07, "0.00 RMB", Quantity),
        (70.07, "[DBNum2][$-804]General", Quantity),
        (0.4, "0%", Percentage),
        (40.0, r#"0"%""#, Percentage),
        (1001.0, "#,##0.00", User),
        (1001.0, "000", User),
        (1.0, "000", Text),
        (0.875, "h:mm AM/PM", Time),
        (0.875, r#"[$-804]上午/下午h"时"mm"分""#, Time),
        (46_423.0, "[$-F800]dddd\\,\\ mmmm\\ dd\\,\\ yyyy", Time),
    ] {
        let cell = formatted(number, code);
        assert!(super::cell(&cell, meaning).is_none(), "{code}: {cell:?}");
    }
}

#[test]
fn a_format_that_shows_another_value_is_refused_where_it_chooses_a_payee_or_an_amount() {
    for (number, code, meaning, severity, words) in [
        (7.0, "000", User, Refusal, r#"shown as "007", but stored as "7""#),
        (7.0, r#""U"0"#, User, Refusal, r#"shown as "U7""#),
        (729_600_000_000.0, r#""9"General"#, User, Refusal, r#"shown as "9729600000000""#),
        (12_345_678.0, "0000000000", Account, Refusal, r#""001…678""#),
        (440_000.0, "0,", Quantity, Refusal, r#"shown as "440", but stored as "440000""#),
        (1200.0, "0.000,", Quantity, Refusal, r#"shown as "1.200""#),
        (440_000.0, "#,##0,", Quantity, Refusal, r#"shown as "440""#),
        (5.0, r#"0"万""#, Quantity, Refusal, "5万"),
        (12_345_678.0, "0000-0000", User, Refusal, "1234-5678"),
        (0.88, "0", Quantity, Refusal, r#"shown as "1""#),
        (5.0, r#"0"万元""#, Quantity, Refusal, "5万元"),
        (5.0, ";;;", Quantity, Refusal, r#"shown as """#),
        (46_027.0, "m/d", Quantity, Refusal, "1/5"),
        (5.0, "$0.00", Quantity, Warning, "$5.00"),
        (40.0, "0%", Percentage, Warning, "4000%"),
        (1.0, r#""KH"000"#, Text, Warning, "KH001"),
        (20.0 / 24.0 / 60.0, "mm:ss", Time, Warning, r#"shown as "20:00", but stored as "0:20:00""#),
    ] {
        let doubt = cell(&formatted(number, code), meaning).expect(code);
        assert_eq!(doubt.severity, severity, "{code}");
        assert!(doubt.fault.message.contains(words), "{}", doubt.fault.message);
        assert!(doubt.fault.chinese.is_some(), "{code}");
    }
}

#[test]
fn no_number_format_makes_the_reader_panic() {
    let zeros = "0".repeat(120);
    for code in
        [format!("0.{zeros}"), format!("{zeros}E+{zeros}"), format!("0{}", ",%".repeat(100)), zeros.repeat(9)]
    {
        for number in [7.0, 1e300, -1e-300] {
            cell(&formatted(number, &code), Quantity);
        }
    }
}

#[test]
fn chinese_numerals_are_compared_by_their_value() {
    for (shown, stored, agrees) in [
        ("壹仟贰佰.伍", "1200.5", true),
        ("十二万零三十元", "120030", true),
        ("一二〇〇", "1200", true),
        ("壹拾贰万零叁拾点伍", "120030.5", true),
        ("１２００", "1200", true),
        ("五万元", "5", false),
        ("一", "0.88", false),
    ] {
        let mut amount = Cell::new(0, stored.to_owned(), crate::cell::Form::Number);
        amount.look.shown = Some(shown.into());
        assert_eq!(cell(&amount, Quantity).is_none(), agrees, "{shown}");
    }
}

#[test]
fn a_branch_of_a_company_is_no_unit() {
    assert!(unit("付款单位：分公司").is_none());
    assert!(unit("金额单位：分 制表：甲").is_some_and(|doubt| doubt.is_refusal()));
}

#[test]
fn a_format_that_cannot_be_rendered_is_refused() {
    for code in ["万[x]general", "ss.0000000000000"] {
        assert!(cell(&formatted(7.0, code), Quantity).is_some_and(|doubt| doubt.is_refusal()), "{code}");
    }
}

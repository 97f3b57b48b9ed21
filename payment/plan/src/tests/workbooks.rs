//! A budget in a workbook: numbers, dates, formulas, sheets, and archives that are larger than they look.

use std::io::{Cursor, Read, Write};

use rust_xlsxwriter::{Format, Formula, Workbook, Worksheet};
use zip::write::SimpleFileOptions;
use zip::{ZipArchive, ZipWriter};

use super::SCRIPT;
use super::spreadsheets::{CLEAN, clean_form, refused, warned};
use crate::inputs::parse;
use crate::limits::UNPACKED_BYTES_MAX;

const ACCOUNT: u16 = 3;
const TOTAL: u16 = 6;
const FUNDED_ON: u16 = 11;
/// 20 January 2027, in days since each of the two epochs.
const DAY_SINCE_1900: u32 = 46_407;
const DAY_SINCE_1904: u32 = 44_945;
/// Offset of the unpacked size in an entry of an archive's directory.
const SIZE_IN_DIRECTORY: usize = 24;

/// Returns a sheet with the cells of a CSV file that has no quotes. Numbers are numbers, except accounts.
pub(super) fn sheet(name: &str, csv: &str) -> Worksheet {
    let mut sheet = Worksheet::new();
    sheet.set_name(name).expect("a name");
    for (row, line) in (0..).zip(csv.lines()) {
        for (column, text) in (0..).zip(line.split(',')) {
            match text.parse::<f64>().ok().filter(|_| column != ACCOUNT) {
                Some(number) => sheet.write_number(row, column, number).expect("a number"),
                None => sheet.write_string(row, column, text).expect("a text"),
            };
        }
    }
    sheet
}

pub(super) fn saved(sheets: impl IntoIterator<Item = Worksheet>) -> Vec<u8> {
    let mut workbook = Workbook::new();
    for sheet in sheets {
        workbook.push_worksheet(sheet);
    }
    workbook.save_to_buffer().expect("a workbook")
}

pub(super) fn clean() -> Vec<u8> {
    saved([sheet("预算", CLEAN)])
}

/// Returns the clean workbook after a change of its sheet.
fn changed(
    change: impl FnOnce(&mut Worksheet) -> Result<&mut Worksheet, rust_xlsxwriter::XlsxError>,
) -> Vec<u8> {
    let mut sheet = sheet("预算", CLEAN);
    change(&mut sheet).expect("a change");
    saved([sheet])
}

/// Returns a workbook with a change in one of its parts.
pub(super) fn repacked(workbook: &[u8], part: &str, change: impl Fn(Vec<u8>) -> Vec<u8>) -> Vec<u8> {
    let mut old = ZipArchive::new(Cursor::new(workbook)).expect("an archive");
    let mut new = ZipWriter::new(Cursor::new(Vec::new()));
    for index in 0..old.len() {
        let mut file = old.by_index(index).expect("a part");
        let name = file.name().expect("a name").into_owned();
        let mut content = Vec::new();
        file.read_to_end(&mut content).expect("its content");
        new.start_file(&name, SimpleFileOptions::default().compression_level(Some(1))).expect("a part");
        new.write_all(&if name.ends_with(part) { change(content) } else { content }).expect("written");
    }
    new.finish().expect("an archive").into_inner()
}

pub(super) fn replaced(workbook: &[u8], part: &str, old: &str, new: &str) -> Vec<u8> {
    repacked(workbook, part, |content| {
        let xml = String::from_utf8(content).expect("XML");
        assert!(xml.contains(old), "{old} is not in {xml}");
        xml.replace(old, new).into_bytes()
    })
}

fn date_format() -> Format {
    Format::new().set_num_format("yyyy/m/d")
}

#[test]
fn a_workbook_is_the_same_budget_as_its_csv() {
    assert_eq!(clean_form(clean()), CLEAN);
    warned(clean(), &[]);
}

#[test]
fn dates_count_from_the_epoch_of_the_workbook_whatever_their_format() {
    let dated = |day: u32| {
        changed(|sheet| sheet.write_with_format(1, FUNDED_ON, day, &date_format())?.write(2, FUNDED_ON, day))
    };
    assert_eq!(clean_form(dated(DAY_SINCE_1900)), CLEAN);
    let of_1904 =
        replaced(&dated(DAY_SINCE_1904), "xl/workbook.xml", "<workbookPr", "<workbookPr date1904=\"1\"");
    assert_eq!(clean_form(of_1904), CLEAN);
    refused(
        changed(|sheet| sheet.write(1, FUNDED_ON, 2027.1)),
        "cell 预算!L2: funded_on \"2027.1\" is not a date",
    );
}

#[test]
fn an_amount_is_whole_fen_but_for_the_noise_of_a_float() {
    assert_eq!(clean_form(changed(|sheet| sheet.write(3, TOTAL, 70.07_f64.next_down()))), CLEAN);
    assert_eq!(clean_form(changed(|sheet| sheet.write(3, TOTAL, 70.07_f64.next_up()))), CLEAN);
    let like_a_date = Format::new().set_num_format("0.00 RMB");
    assert_eq!(clean_form(changed(|sheet| sheet.write_with_format(3, TOTAL, 70.07, &like_a_date))), CLEAN);
    refused(
        changed(|sheet| sheet.write(3, TOTAL, 70.075)),
        "cell 预算!G4: total_yuan \"70.075\" is finer than a fen",
    );
    refused(changed(|sheet| sheet.write(3, TOTAL, -5)), "has a sign");
    refused(changed(|sheet| sheet.write(3, TOTAL, 1e30)), "is too large");
}

#[test]
fn an_account_that_is_stored_as_a_number_is_never_taken_in_silence() {
    refused(
        changed(|sheet| sheet.write(1, ACCOUNT, 6.222_021_234_567_89e18)),
        "cell 预算!D2: account \"6222021234567890000\" is stored as a number",
    );
    refused(
        changed(|sheet| sheet.write_with_format(1, ACCOUNT, DAY_SINCE_1900, &date_format())),
        "was turned into a date",
    );
    warned(changed(|sheet| sheet.write(1, ACCOUNT, 12_345)), &["account \"12345\" is stored as a number"]);
}

#[test]
fn a_formula_counts_by_its_saved_result() {
    let with_result =
        |result: &str| changed(|sheet| sheet.write(1, TOTAL, Formula::new("=F2*H2").set_result(result)));
    assert_eq!(clean_form(with_result("1200")), CLEAN);
    refused(with_result("#DIV/0!"), "cell 预算!G2: total_yuan \"#DIV/0!\" is a spreadsheet's error value");
    let uncalculated = "cell 预算!G2: total_yuan is a formula whose result is missing or 0";
    refused(with_result("0"), uncalculated);
    refused(replaced(&with_result("0"), "sheet1.xml", "</f><v>0</v>", "</f>"), uncalculated);
}

#[test]
fn formulas_that_were_filled_down_past_the_last_batch_are_no_batch() {
    assert_eq!(
        clean_form(changed(|sheet| sheet.write(4, TOTAL, Formula::new("=F5*H5").set_result("0")))),
        CLEAN
    );
}

#[test]
fn a_merged_cell_holds_for_its_rows_unless_it_would_multiply_money() {
    let plain = Format::new();
    let merged = |column: u16, text: &str| {
        let mut sheet = sheet("预算", &CLEAN.replace("青禾茶饮,ESC", ",ESC"));
        sheet.merge_range(1, 2, 2, 2, "青禾茶饮", &plain).expect("merged");
        sheet.merge_range(1, column, 2, column, text, &plain).expect("merged");
        saved([sheet])
    };
    assert_eq!(clean_form(merged(FUNDED_ON, "2027-01-20")), CLEAN);
    refused(merged(TOTAL, "1200"), "cell 预算!G3: total_yuan is empty");
}

#[test]
fn the_budget_is_the_one_visible_sheet_with_a_header() {
    let old = || {
        let mut old = sheet("旧", &CLEAN.replace("70.07", "99.00"));
        old.set_hidden(true);
        old
    };
    let notes = || sheet("说明", "请勿修改");
    let workbook = saved([notes(), old(), sheet("预算", CLEAN)]);
    assert_eq!(clean_form(workbook.as_slice()), CLEAN);
    warned(workbook, &["read from the sheet \"预算\", not from \"说明\", \"旧\" (hidden)"]);
    refused(saved([notes(), old()]), "only hidden sheets hold a budget: \"旧\"");
    refused(saved([sheet("甲", CLEAN), sheet("乙", CLEAN)]), "several sheets hold a budget: \"甲\", \"乙\"");
    refused(saved([notes()]), "no row names the columns of a budget");
}

#[test]
fn a_batch_that_is_hidden_or_in_a_foreign_currency_counts_with_a_warning() {
    let formatted = |format: Format| changed(|sheet| sheet.write_with_format(3, TOTAL, 70.07, &format));
    for (workbook, wanted) in [
        (changed(|sheet| sheet.set_row_hidden(2)), "cell 预算!A3: this row is hidden"),
        (
            changed(|sheet| sheet.set_column_hidden(TOTAL)),
            "cell 预算!G2: total_yuan \"1200\" is in a hidden column",
        ),
        (
            formatted(Format::new().set_num_format("$0.00")),
            "cell 预算!G4: total_yuan \"70.07\" shows \"$70.07\"",
        ),
    ] {
        assert_eq!(clean_form(workbook.as_slice()), CLEAN);
        warned(workbook, &[wanted]);
    }
    warned(formatted(Format::new().set_num_format("[$¥-804]#,##0.00")), &[]);
}

#[test]
fn an_amount_that_is_struck_or_shown_as_another_is_refused() {
    let plain = Format::new();
    let struck = Format::new().set_font_strikethrough();
    let scaled = Format::new().set_num_format("0.00\"万元\"");
    let corrected = changed(|sheet| sheet.write_rich_string(3, TOTAL, &[(&struck, "1"), (&plain, "70.07")]));
    refused(corrected, "cell 预算!G4: total_yuan \"170.07\" is partly struck through");
    refused(
        changed(|sheet| sheet.write_with_format(3, TOTAL, 70.07, &struck)),
        "G4: total_yuan \"70.07\" is struck",
    );
    refused(changed(|sheet| sheet.write_with_format(3, TOTAL, 70.07, &scaled)), "is shown as \"70.07万元\"");
}

#[test]
fn a_column_whose_header_is_struck_through_is_refused() {
    let struck = Format::new().set_font_strikethrough();
    let budget = changed(|sheet| sheet.write_with_format(0, ACCOUNT, "account", &struck));
    refused(budget, "cell 预算!D1: the header \"account\" is struck through");
}

#[test]
fn a_value_that_a_merged_cell_covers_is_not_read() {
    let covered = |column: u16, shown: &str, old: &str| {
        changed(|sheet| sheet.merge_range(1, column, 2, column, shown, &Format::new())?.write(2, column, old))
    };
    let expected = CLEAN.replace("6222021234567890123", "ESC-10");
    assert_eq!(clean_form(covered(ACCOUNT, "ESC-10", "ESC-OLD")), expected);
    refused(covered(TOTAL, "1200", "138.38"), "cell 预算!G3: total_yuan is empty, because it is merged");
}

#[test]
fn a_cell_that_is_merged_across_both_bounds_gives_both() {
    let both = changed(|sheet| sheet.merge_range(1, TOTAL + 1, 1, TOTAL + 2, "2.00", &Format::new()));
    let typed = saved([sheet("预算", &CLEAN.replace("1.00,1.00", "2.00,2.00"))]);
    let findings = |budget| parse(("b", budget), ("s", SCRIPT.into())).map(drop).unwrap_err();
    assert_eq!(findings(both).to_string(), findings(typed).to_string());
}

#[test]
fn a_unit_in_the_name_of_the_sheet_is_refused() {
    refused(saved([sheet("预算（万元）", CLEAN)]), "the sheet's name \"预算（万元）\" gives another unit");
    warned(saved([sheet("预算100万元", CLEAN)]), &[]);
}

#[test]
fn a_sheet_may_state_its_size_as_rows() {
    assert_eq!(clean_form(replaced(&clean(), "sheet1.xml", "ref=\"A1:L4\"", "ref=\"1:4\"")), CLEAN);
}

#[test]
fn a_sparse_sheet_costs_only_its_cells() {
    refused(changed(|sheet| sheet.write(1_048_575, 16_383, "x")), "cell 预算!XFD1048576: a value is beyond");
    warned(
        changed(|sheet| sheet.write(1_048_575, 1_000, "x")),
        &["cell 预算!ALM1048576: the row that begins"],
    );
}

#[test]
fn an_archive_that_unpacks_past_the_limit_is_refused_whatever_it_declares() {
    let mut bomb = repacked(&clean(), "sharedStrings.xml", |_| vec![b' '; UNPACKED_BYTES_MAX as usize + 1]);
    refused(bomb.as_slice(), "1: the workbook unpacks to more than 128 MiB");
    let declared = (UNPACKED_BYTES_MAX as u32 + 1).to_le_bytes();
    let is_entry = |entry: &[u8]| entry.starts_with(b"PK\x01\x02") && entry.ends_with(&declared);
    let entry = bomb.windows(SIZE_IN_DIRECTORY + declared.len()).rposition(is_entry).expect("its entry");
    bomb[entry + SIZE_IN_DIRECTORY..][..declared.len()].copy_from_slice(&1_000_u32.to_le_bytes());
    refused(bomb, "1: this is not a workbook, or it is damaged");
}

#[test]
fn a_workbook_that_cannot_be_read_is_one_finding() {
    refused(&clean()[..1_000], "1: this is not a workbook, or it is damaged");
    refused(&b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"[..], "1: this workbook has a password, or is damaged");
}

//! Workbooks in the formats `.xls` and `.ods`.

use std::io::{Cursor, Write};

use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use crate::look::{Look, Strike};
use crate::row::cell_name;
use crate::workbook::Workbook;

const BIFF5: u16 = 0x0500;

fn open(bytes: &[u8]) -> Result<Workbook<'_>, String> {
    Workbook::open(bytes, 1 << 20).map_err(|error| error.to_string())
}

/// Returns the cells of the sheet `s`, like `A1=text`.
fn values(workbook: &mut Workbook<'_>) -> Vec<String> {
    let cells = workbook.cells("s").unwrap().map(Result::unwrap);
    cells.map(|(row, cell)| format!("{}={}", cell_name(None, cell.column, row), cell.text)).collect()
}

fn looks(workbook: &mut Workbook<'_>) -> Vec<Look> {
    workbook.cells("s").unwrap().map(|cell| cell.unwrap().1.look).collect()
}

fn ods(rows: &str) -> Vec<u8> {
    let style = r#"<style name="gone"><text-properties text-line-through-style="solid"/></style>"#;
    packed(&format!(r#"<document>{style}<t:table t:name="s">{rows}</t:table></document>"#))
}

fn packed(content: &str) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    archive.start_file("content.xml", SimpleFileOptions::default()).unwrap();
    archive.write_all(content.as_bytes()).unwrap();
    archive.finish().unwrap().into_inner()
}

#[test]
fn an_ods_cell_has_its_stored_value_its_place_and_its_appearance() {
    let bytes = ods(r#"
        <table-row number-rows-repeated="2"><table-cell number-columns-repeated="16384"/></table-row>
        <table-row>
          <table-cell number-rows-spanned="2"><annotation><p>ask</p></annotation><p>A&amp;<s/>B</p></table-cell>
          <table-cell value-type="currency" value="1.255" number-columns-repeated="2"><p>¥1.26</p></table-cell>
        </table-row>
        <table-row visibility="filter">
          <covered-table-cell><p>old</p></covered-table-cell>
          <table-cell style-name="gone" value-type="date" date-value="2027-01-20"><p>20.01.27</p></table-cell>
          <table-cell value-type="time" time-value="PT18H00M00S"/>
          <table-cell formula="of:=1/0" value-type="float" value="0"><p>#DIV/0!</p></table-cell>
        </table-row>"#);
    let mut workbook = open(&bytes).unwrap();
    let expected = ["A3=A& B", "B3=1.255", "C3=1.255", "B4=46407", "C4=0.75", "D4=#DIV/0!"];
    assert_eq!(values(&mut workbook), expected);
    let looks = looks(&mut workbook);
    assert_eq!(looks[0], Look { rows_below: 1, ..Look::default() });
    assert_eq!(looks[1].shown.as_deref(), Some("¥1.26"));
    assert!(looks[3].is_row_hidden);
    assert_eq!(looks[3].strike, Strike::Whole);
}

#[test]
fn an_ods_text_is_struck_by_its_column_by_an_inherited_style_or_in_part() {
    let bytes = ods(r#"
        <style name="heir" parent-style-name="gone"/>
        <style name="part"><text-properties text-line-through-type="single"/></style>
        <table-column default-cell-style-name="gone" number-columns-repeated="2"/>
        <table-row>
          <table-cell><p>a</p></table-cell>
          <table-cell style-name="Default"><p>b</p></table-cell>
          <table-cell style-name="heir"><p>c</p></table-cell>
          <table-cell><p><span style-name="part">440</span> 500</p></table-cell>
        </table-row>"#);
    let strikes: Vec<Strike> = looks(&mut open(&bytes).unwrap()).iter().map(|look| look.strike).collect();
    assert_eq!(strikes, [Strike::Whole, Strike::None, Strike::Whole, Strike::Part]);
}

#[test]
fn an_ods_time_that_is_a_moment_short_of_midnight_is_midnight() {
    let cell = r#"<table-cell value-type="date" date-value="2027-01-19T23:59:59.98"/>"#;
    let bytes = ods(&format!("<table-row>{cell}</table-row>"));
    assert_eq!(values(&mut open(&bytes).unwrap()), ["A1=46407"]);
}

#[test]
fn a_workbook_with_too_many_number_formats_is_refused() {
    let mut patterns = crate::workbook::pattern::Patterns::default();
    let mut results = (0..3_000).map(|number| patterns.get(164, Some(&format!("0\"{number}\""))));
    assert!(results.any(|result| result.is_err_and(|error| error.to_string().contains("number formats"))));
}

#[test]
fn an_ods_that_repeats_beyond_the_limit_is_refused() {
    for rows in [
        r#"<table-row number-rows-repeated="4000000000"><table-cell><p>x</p></table-cell></table-row>"#,
        r#"<table-row><table-cell number-columns-repeated="4000000000"><p>x</p></table-cell></table-row>"#,
        r#"<table-row><table-cell><p><s c="4000000000"/></p></table-cell></table-row>"#,
    ] {
        assert!(open(&ods(rows)).is_err_and(|error| error.contains("need more than 96 MiB")), "{rows}");
    }
}

/// Returns a record whose data are these numbers, and then these bytes.
fn record(kind: u16, numbers: &[u16], bytes: &[u8]) -> Vec<u8> {
    let head = [kind, (size_of_val(numbers) + bytes.len()) as u16];
    head.iter().chain(numbers).flat_map(|number| number.to_le_bytes()).chain(bytes.iter().copied()).collect()
}

/// Returns a workbook with one shared text in two records, and the sheet `s`. Its styles are plain, struck, and
/// in 万.
fn xls(text: [&str; 2], cells: &[Vec<u8>]) -> Vec<u8> {
    xls_with(0x0600, record(0x041e, &[164, 2], &[1, b'0', 0, 0x07, 0x4e]), text, cells)
}

/// Returns such a workbook in this version, with the records of `pattern` for its third style.
fn xls_with(version: u16, pattern: Vec<u8>, text: [&str; 2], cells: &[Vec<u8>]) -> Vec<u8> {
    let begin = |part: u16| record(0x0809, &[version, part], &[0; 12]);
    let end = || record(0x000a, &[], &[]);
    let font = |flags: u16| record(0x0031, &[200, flags], &[0; 12]);
    let style = |font: u16| record(0x00e0, &[font], &[0; 18]);
    let styles = [pattern, style(0), style(1), record(0x00e0, &[0, 164], &[0; 16])];
    let [first, second] = text.map(|part| format!("\0{part}").into_bytes());
    let globals = |offset: u16| {
        let sheet = record(0x0085, &[offset, 0, 0], if version == BIFF5 { b"\x01s" } else { b"\x01\0s" });
        let texts = record(0x00fc, &[1, 0, 1, 0, text.concat().len() as u16], &first);
        let continued = record(0x003c, &[], &second);
        [begin(0x05), font(0), font(0x08), styles.concat(), sheet, texts, continued, end()].concat()
    };
    let stream = [globals(globals(0).len() as u16), begin(0x10), cells.concat(), end()].concat();
    let mut file = cfb::CompoundFile::create(Cursor::new(Vec::new())).unwrap();
    file.create_stream("Workbook").unwrap().write_all(&stream).unwrap();
    file.into_inner().into_inner()
}

fn shared_text_cell(row: u16) -> Vec<u8> {
    record(0x00fd, &[row, 1, 0, 0, 0], &[])
}

#[test]
fn an_xls_cell_has_its_value_its_place_and_its_appearance() {
    let hidden_row = record(0x0208, &[2, 0, 3, 255, 0, 0, 0x0120, 0], &[]);
    let struck_number = record(0x0203, &[2, 2, 1], &88.8_f64.to_le_bytes());
    let merged = record(0x00e5, &[1, 1, 2, 1, 1], &[]);
    let bytes = xls(["KH", "001"], &[hidden_row, shared_text_cell(1), struck_number, merged]);
    let mut workbook = open(&bytes).unwrap();
    assert_eq!(values(&mut workbook), ["B2=KH001", "C3=88.8"]);
    let struck = Look { is_row_hidden: true, strike: Strike::Whole, ..Look::default() };
    assert_eq!(looks(&mut workbook), [Look { rows_below: 1, ..Look::default() }, struck]);
}

#[test]
fn an_xls_that_repeats_a_long_text_beyond_the_limit_is_refused() {
    let cells: Vec<Vec<u8>> = (0..3_000).map(shared_text_cell).collect();
    assert!(open(&xls(["a", "b"], &cells)).is_ok());
    let half = "x".repeat(8_000);
    assert!(open(&xls([&half, &half], &cells)).is_err_and(|error| error.contains("need more than 96 MiB")));
}

#[test]
fn an_ods_with_a_senseless_count_is_refused() {
    for count in ["0", "-1", "x", "99999999999"] {
        let row = format!(r#"<table-row number-rows-repeated="{count}"/>"#);
        let cell = format!(r#"<table-row><table-cell number-columns-repeated="{count}"/></table-row>"#);
        for rows in [row, cell] {
            assert!(open(&ods(&rows)).is_err_and(|error| error.contains("-repeated is")), "{rows}");
        }
    }
}

#[test]
fn an_ods_that_ends_early_is_refused() {
    let whole = r#"<d><table name="s"/><table name="t"><table-row/></table></d>"#;
    assert!(open(&packed(whole)).is_ok());
    for length in 0..whole.len() {
        assert!(open(&packed(&whole[..length])).is_err_and(|error| error.contains("damaged")), "{length}");
    }
}

#[test]
fn an_xls_with_a_damaged_record_is_refused() {
    let too_few_ranges = record(0x00e5, &[2, 1, 2, 1, 1], &[]);
    let unknown_text = record(0x00fd, &[0, 0, 0, 7, 0], &[]);
    let swallows_the_end = vec![0xff, 0x7f, 4, 0];
    for damaged in [too_few_ranges, unknown_text, swallows_the_end] {
        let bytes = xls(["a", "b"], &[shared_text_cell(1), damaged.clone()]);
        assert!(open(&bytes).is_err_and(|error| error.contains("is damaged")), "{damaged:?}");
    }
}

#[test]
fn a_unit_in_a_number_format_is_seen() {
    let plain = r#"<table-cell value-type="currency" value="1"><p>¥1.00</p></table-cell>"#;
    let scaled = r#"<table-cell value-type="float" value="1"><p>1万元</p></table-cell>"#;
    let two_numbers = record(0x00bd, &[0, 0, 0, 6, 0, 2, 6, 0, 1], &[]);
    for bytes in [ods(&format!("<table-row>{plain}{scaled}</table-row>")), xls(["a", "b"], &[two_numbers])] {
        let mut workbook = open(&bytes).unwrap();
        assert_eq!(values(&mut workbook), ["A1=1", "B1=1"]);
        assert!(looks(&mut workbook)[1].shown.as_ref().is_some_and(|shown| shown.starts_with("1万")));
    }
}

#[test]
fn a_conditional_format_that_strikes_marks_its_cells() {
    let row = |style: &str| format!(r#"<table-row><table-cell {style}><p>a</p></table-cell></table-row>"#);
    let in_style = r#"<style name="rule"><map apply-style-name="gone"/></style>"#;
    let behind = r#"<conditional-format target-range-address="'s 1'.A2:'s 1'.D9"><condition apply-style-name="gone"/></conditional-format>"#;
    let mut font = [0; 118];
    font[68] = 0x80;
    let group = record(0x01b0, &[1, 0, 1, 8, 0, 3], &[]);
    let rule = record(0x01b1, &[2, 0, 0, 0, 0x0400, 0], &font);
    for bytes in [
        ods(&[in_style, &row(""), &row(r#"style-name="rule""#)].concat()),
        ods(&[&row(""), &row(""), behind].concat()),
        xls(["a", "b"], &[shared_text_cell(0), shared_text_cell(1), group, rule]),
    ] {
        let marks: Vec<bool> =
            looks(&mut open(&bytes).unwrap()).iter().map(|look| look.has_striking_rule).collect();
        assert_eq!(marks, [false, true]);
    }
}

#[test]
fn an_xls_of_excel_95_shows_its_number_formats() {
    let amount = record(0x0203, &[0, 0, 2], &0.5_f64.to_le_bytes());
    let bytes = xls_with(BIFF5, record(0x041e, &[164], b"\x050.00_ "), ["a", "b"], &[amount]);
    assert_eq!(looks(&mut open(&bytes).unwrap())[0].shown.as_deref(), Some("0.50"));
}

#[test]
fn an_xls_that_counts_from_1904_shows_its_own_dates() {
    let pattern = [record(0x0022, &[1], &[]), record(0x041e, &[164, 8], b"\0yyyy/m/d")].concat();
    let bytes =
        xls_with(0x0600, pattern, ["a", "b"], &[record(0x0203, &[0, 0, 2], &44_961_f64.to_le_bytes())]);
    assert_eq!(looks(&mut open(&bytes).unwrap())[0].shown.as_deref(), Some("2027/2/5"));
}

#[test]
fn an_xls_text_that_is_not_shared_may_be_struck_in_part() {
    let runs = [2, 0, 0, 0, 1, 0, 3, 0, 0, 0];
    let cell = record(0x00d6, &[0, 0, 0, 6], &[&b"\x00440500"[..], &runs].concat());
    assert_eq!(looks(&mut open(&xls(["a", "b"], &[cell])).unwrap())[0].strike, Strike::Part);
}

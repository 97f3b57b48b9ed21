//! Small archives that would take much memory or time.

mod formats;

use std::io::{Cursor, Write};

use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::archive::{Limits, measure};

const LIMITS: Limits =
    Limits { unpacked_bytes_max: 8 << 20, memory_bytes_max: 1 << 20, row_bytes: 100, rows_max: u64::MAX };

fn measured(xml: &str) -> Result<(), String> {
    measured_within(xml, LIMITS)
}

fn measured_within(xml: &str, limits: Limits) -> Result<(), String> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    archive.start_file("xl/any.bin", SimpleFileOptions::default()).expect("a part");
    archive.write_all(xml.as_bytes()).expect("written");
    let bytes = archive.finish().expect("an archive").into_inner();
    measure(&bytes, limits).map(drop).map_err(|error| error.to_string())
}

fn styles(font_len: usize, count: usize) -> String {
    format!(
        "<font><name val=\"{}\"/></font><cellXfs>{}</cellXfs>",
        "x".repeat(font_len),
        "<xf/>".repeat(count)
    )
}

#[test]
fn ordinary_styles_and_parts_that_are_not_xml_pass() {
    assert_eq!(measured(&styles(10, 1_000)), Ok(()));
    assert_eq!(measured("\0\0 & <"), Ok(()));
}

#[test]
fn what_would_multiply_in_memory_or_time_is_refused() {
    let link = "<Relationship Type=\"a/worksheet\" Target=\"sheet1.xml\"/>";
    for (xml, words) in [
        (styles(2_000, 1_000), "need more than 1 MiB"),
        (styles(1, 5_000), "need more than 1 MiB"),
        ("<si/>".repeat(20_000), "need more than 1 MiB"),
        ("<row/>".repeat(20_000), "need more than 1 MiB"),
        ("<mergeCell/>".repeat(20_000), "need more than 1 MiB"),
        (format!("<c><is>{}</is></c>", "<t>long text</t>".repeat(100_000)), "a cell or a style"),
        ("<c><is></c>".to_owned(), "is not closed"),
        ("<a>".repeat(300), "too deep"),
        ("<sheet r:id=\"rId1\"/>".repeat(2), "name one part"),
        (link.repeat(2), "name one part"),
    ] {
        let refusal = measured(&xml).expect_err(words);
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn one_row_beyond_the_maximum_is_refused() {
    let with_rows = |count| measured_within(&"<row/>".repeat(count), Limits { rows_max: 3, ..LIMITS });
    assert_eq!(with_rows(3), Ok(()));
    assert!(with_rows(4).expect_err("too many").contains("more than 3 rows"));
}

//! Budgets as finance brings them: any bytes give findings, or a plan whose clean CSV reads back as itself.
//!
//! Random bytes are hardly ever a table, so each input is also read below a header, and as the sheet of a workbook.

#![no_main]

use std::io::{Cursor, Write};

use libfuzzer_sys::fuzz_target;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

const SCRIPT: &str = include_str!("event/script.toml");
const BUDGET: &str = include_str!("event/budget.csv");
const RELATIONSHIPS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";

fuzz_target!(|bytes: &[u8]| {
    check(bytes.to_vec());
    check([BUDGET.as_bytes(), bytes].concat());
    check(workbook(bytes));
});

fn check(budget: Vec<u8>) {
    let read = |budget| plan::parse(("budget", budget), ("script.toml", SCRIPT.into()));
    let Ok(plan) = read(budget) else { return };
    // With the mark, which spreadsheets write too, the encoding is beyond doubt.
    let clean = ["\u{feff}".as_bytes(), &plan.budget_bytes].concat();
    let again = read(clean).expect("the clean CSV has no findings");
    assert_eq!(again.budget_bytes, plan.budget_bytes);
}

/// Returns a workbook with the rows of the sound budget, followed by `more` as XML.
fn workbook(more: &[u8]) -> Vec<u8> {
    let cell = |text: &str| format!("<c t=\"inlineStr\"><is><t>{text}</t></is></c>");
    let row = |line: &str| format!("<row>{}</row>", line.split(',').map(cell).collect::<String>());
    let rows: String = BUDGET.lines().map(row).collect();
    let sheet = [b"<worksheet><sheetData>", rows.as_bytes(), more, b"</sheetData></worksheet>"].concat();
    let link = |kind: &str, target: &str| {
        let link = format!("<Relationship Id=\"r\" Type=\"{RELATIONSHIPS}/{kind}\" Target=\"{target}\"/>");
        format!("<Relationships>{link}</Relationships>").into_bytes()
    };
    let sheets = "<sheets><sheet name=\"s\" sheetId=\"1\" r:id=\"r\"/></sheets>";
    let parts = [
        ("_rels/.rels", link("officeDocument", "xl/workbook.xml")),
        (
            "xl/workbook.xml",
            format!("<workbook xmlns:r=\"{RELATIONSHIPS}\">{sheets}</workbook>").into_bytes(),
        ),
        ("xl/_rels/workbook.xml.rels", link("worksheet", "worksheets/sheet1.xml")),
        ("xl/worksheets/sheet1.xml", sheet),
    ];
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    let stored = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    for (name, content) in parts {
        archive.start_file(name, stored).expect("an archive in memory");
        archive.write_all(&content).expect("an archive in memory");
    }
    archive.finish().expect("an archive in memory").into_inner()
}

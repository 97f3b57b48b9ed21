//! The lines of a sponsor's statement, and its two files: a workbook and a page to print.
//!
//! Invariant: a sponsor's text stays text in both.

use std::fmt::Write;
use std::path::Path;

use payment::refund::Part;
use sheet::error::WriteError;
use sheet::table::{Cell, Column, FileKind, Layout, TableFile};
use ticket::money::{Fen, yuan};
use world::disk::{Disk, RealDisk};
use world::text::grouped;

const PAGE: &str = include_str!("../../templates/statement.html");
const LAYOUT: Layout = Layout {
    sheet: "statement",
    columns: &[
        Column { name: "item", width: 36 },
        Column { name: "项目", width: 22 },
        Column { name: "yuan", width: 16 },
        Column { name: "count", width: 14 },
        Column { name: "detail", width: 44 },
    ],
};

/// One line of both files.
#[derive(Default)]
pub struct Line {
    pub english: &'static str,
    pub chinese: &'static str,
    pub amount: Option<Fen>,
    pub count: Option<u64>,
    pub detail: String,
    /// True for a part of the line above.
    pub is_part: bool,
}

impl Line {
    pub fn text(english: &'static str, chinese: &'static str, detail: String) -> Line {
        Line { english, chinese, detail, ..Line::default() }
    }

    pub fn packets(english: &'static str, chinese: &'static str, part: Part) -> Line {
        Line { english, chinese, amount: Some(part.fen), count: Some(part.packets), ..Line::default() }
    }

    pub fn part(english: &'static str, chinese: &'static str, amount: Fen) -> Line {
        Line { english, chinese, amount: Some(amount), is_part: true, ..Line::default() }
    }
}

pub fn write_workbook<'a>(path: &Path, lines: impl Iterator<Item = &'a Line>) -> Result<(), WriteError> {
    let mut file = TableFile::create(path, FileKind::Xlsx, LAYOUT)?;
    for line in lines {
        let indent = if line.is_part { "    " } else { "" };
        file.add(&[
            Cell::Own(&format!("{indent}{}", line.english)),
            Cell::Own(&format!("{indent}{}", line.chinese)),
            line.amount.map_or(Cell::Own(""), Cell::Yuan),
            line.count.map_or(Cell::Own(""), Cell::Number),
            Cell::Text(&line.detail),
        ])?;
    }
    file.publish()
}

pub fn write_page(path: &Path, sponsor: &str, head: &[Line], figures: &[Line]) -> Result<(), WriteError> {
    RealDisk.publish(path, html(sponsor, head, figures).as_bytes()).map_err(WriteError::at(path))
}

fn html(sponsor: &str, head: &[Line], figures: &[Line]) -> String {
    let label = |line: &Line| format!("{} <span lang=\"zh\">{}</span>", line.english, line.chinese);
    let mut page = format!(
        "{PAGE}<title>{0}</title>\n<h1>Statement <span lang=\"zh\">对账单</span></h1>\n<table class=\"head\">\n",
        escaped(sponsor)
    );
    for line in head {
        let _ = writeln!(page, "<tr><th>{}<td>{}", label(line), escaped(&line.detail));
    }
    page.push_str("</table>\n<table class=\"figures\">\n");
    page.push_str("<tr><td><th>yuan <span lang=\"zh\">元</span><th>count <span lang=\"zh\">数量</span>\n");
    for line in figures {
        let class = if line.is_part { " class=\"part\"" } else { "" };
        let amount = line.amount.map(|amount| yuan(amount.get())).unwrap_or_default();
        let count = line.count.map(grouped).unwrap_or_default();
        let _ =
            writeln!(page, "<tr{class}><th>{} {}<td>{amount}<td>{count}", label(line), escaped(&line.detail));
    }
    page + "</table>\n"
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

//! The lines of a sponsor's statement, and its two files: a workbook and a page to print.
//!
//! Invariant: a sponsor's text stays text in both.

use std::path::Path;

use askama::Template;
use sheet::error::WriteError;
use sheet::table::{Cell, Column, FileKind, Layout};
use ticket::money::{Fen, Tally, yuan};
use world::disk::{Disk, RealDisk};
use world::text::{Language, grouped};

use crate::headers;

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

    pub fn packets(english: &'static str, chinese: &'static str, part: Tally) -> Line {
        Line { english, chinese, amount: Some(part.fen), count: Some(part.count), ..Line::default() }
    }

    pub fn part(english: &'static str, chinese: &'static str, amount: Fen) -> Line {
        Line { english, chinese, amount: Some(amount), is_part: true, ..Line::default() }
    }

    fn shown_amount(&self) -> String {
        self.amount.map(|amount| yuan(amount.get())).unwrap_or_default()
    }

    fn shown_count(&self) -> String {
        self.count.map(grouped).unwrap_or_default()
    }
}

#[derive(Template)]
#[template(path = "statement.html")]
struct Page<'a> {
    sponsor: &'a str,
    head: &'a [Line],
    figures: &'a [Line],
}

pub fn write_workbook<'a>(
    path: &Path,
    lines: impl Iterator<Item = &'a Line>,
    language: Language,
) -> Result<(), WriteError> {
    let mut file = headers::create(path, FileKind::Xlsx, LAYOUT, language)?;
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
    let html = Page { sponsor, head, figures }.render().expect("text is written to memory");
    RealDisk.publish(path, html.as_bytes()).map_err(WriteError::at(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a page with this text in its title, its head and its figures.
    fn page(text: &str) -> String {
        let head = [Line::text("Sponsor", "赞助商", text.to_owned())];
        let paid = Line::part("paid", "已付", Fen::new(123_456));
        let figures = [Line { count: Some(3_000), detail: text.to_owned(), ..paid }];
        Page { sponsor: text, head: &head, figures: &figures }.render().expect("a page")
    }

    #[test]
    fn hostile_text_stays_text_everywhere_on_the_page() {
        let hostile = "</title><script>alert(\"1\")</script>'&lt;{{ sponsor }}";
        let escaped =
            "&#60;/title&#62;&#60;script&#62;alert(&#34;1&#34;)&#60;/script&#62;&#39;&#38;lt;{{ sponsor }}";
        let harmless = page("Acme");
        assert_eq!(harmless.matches("Acme").count(), 3);
        assert_eq!(page(hostile), harmless.replace("Acme", escaped));
    }

    #[test]
    fn a_figure_has_both_labels_its_yuan_and_its_count() {
        let row = "<tr class=\"part\"><th>paid <span lang=\"zh\">已付</span> Acme<td>1,234.56<td>3,000";
        let page = page("Acme");
        assert!(page.lines().any(|line| line == row), "{page}");
    }
}

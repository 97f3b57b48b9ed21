//! Turns the tables of a web page into CSV. Banks offer such pages for download under the name `.xls`.
//!
//! Invariant: a cell keeps its row and its column, or the page is refused.

use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};
use quick_xml::reader::Reader;

use crate::error::{Fault, ReadError};

const COLUMN_SPAN_MAX: usize = 64;

pub fn is_page(text: &str) -> bool {
    text.trim_start().starts_with('<') && ["</table>", "</TABLE>"].iter().any(|end| text.contains(end))
}

fn refusal(why: &str) -> ReadError {
    Fault::new(format!("this is HTML, and {why}"), "open it in a spreadsheet and save it as .xlsx")
        .zh("这个文件其实是网页，其中的表格无法读取", "请用表格软件打开，另存为 .xlsx")
        .of_file()
}

pub fn to_csv(page: &str) -> Result<String, ReadError> {
    let mut reader = Reader::from_str(page);
    let config = reader.config_mut();
    config.check_end_names = false;
    config.allow_unmatched_ends = true;
    config.allow_dangling_amp = true;
    config.expand_empty_elements = true;
    let mut table = Table::default();
    loop {
        match reader.read_event().map_err(|_| refusal("its tags cannot be read"))? {
            Event::Start(tag) => table.start(&tag)?,
            Event::End(tag) if ends_cell(tag.name().as_ref()) => table.end_cell(),
            Event::Text(text) => table.add(&text),
            Event::GeneralRef(entity) => table.add(&resolved(&entity)),
            Event::Eof => return Ok(table.csv),
            _ => {}
        }
    }
}

#[derive(Default)]
struct Table {
    csv: String,
    /// Columns that the open cell covers.
    open_span: Option<usize>,
}

impl Table {
    fn start(&mut self, tag: &BytesStart<'_>) -> Result<(), ReadError> {
        match tag.name().as_ref().to_lowercase().as_str() {
            "tr" if !self.csv.is_empty() => {
                self.end_cell();
                self.csv.push('\n');
            }
            "td" | "th" => {
                let columns = span(tag, "colspan");
                if span(tag, "rowspan") > 1 || columns > COLUMN_SPAN_MAX {
                    return Err(refusal("it has merged cells"));
                }
                self.end_cell();
                self.csv.push('"');
                self.open_span = Some(columns);
            }
            "s" | "del" | "strike" if self.open_span.is_some() => {
                return Err(refusal("a text in it is struck through"));
            }
            "br" => self.add(" "),
            _ => {}
        }
        Ok(())
    }

    fn add(&mut self, text: &str) {
        if self.open_span.is_some() {
            self.csv.push_str(&text.replace('"', "\"\"").replace('\n', " "));
        }
    }

    fn end_cell(&mut self) {
        if let Some(columns) = self.open_span.take() {
            self.csv.push('"');
            self.csv.push_str(&",".repeat(columns));
        }
    }
}

fn ends_cell(name: &str) -> bool {
    ["td", "th", "tr", "table"].iter().any(|end| name.eq_ignore_ascii_case(end))
}

fn span(tag: &BytesStart<'_>, name: &str) -> usize {
    let found =
        tag.html_attributes().flatten().find(|attribute| attribute.key.as_ref().eq_ignore_ascii_case(name));
    found.and_then(|attribute| attribute.value.trim().parse::<usize>().ok()).unwrap_or(1).max(1)
}

fn resolved(entity: &BytesRef<'_>) -> String {
    let name: &str = entity;
    match (entity.resolve_char_ref(), name) {
        (Ok(Some(character)), _) => character.to_string(),
        (_, "nbsp") => " ".to_owned(),
        (_, "yen") => "¥".to_owned(),
        _ => resolve_xml_entity(name).map_or_else(|| format!("&{name};"), str::to_owned),
    }
}

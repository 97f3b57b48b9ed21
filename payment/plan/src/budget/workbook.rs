//! The sheets of a workbook. Their headers tell what they hold; the budget is the one visible sheet with its header.

use sheet::error::{Fault, Place, ReadError, quoted};
use sheet::workbook::Workbook;
use world::text::Language;

use super::findings::Findings;
use super::form::{self, Shape};
use super::worksheet::Sheet;
use super::{header, levels};
use crate::limits::{SHEETS_MAX, TITLE_ROWS_MAX, UNPACKED_BYTES_MAX};

/// A sheet that is not empty.
pub(super) struct Tab {
    pub name: String,
    pub is_visible: bool,
    /// The table of the event that it holds, if any.
    pub shape: Option<&'static Shape>,
    /// The row that comes closest to a header.
    header: Option<header::Candidate>,
}

pub(super) fn read(bytes: &[u8], findings: &mut Findings) -> Result<Sheet, ReadError> {
    let mut workbook = Workbook::open(bytes, UNPACKED_BYTES_MAX)?;
    let tabs = tabs(&mut workbook)?;
    let name = choose(&tabs)?;
    let others: Vec<&Tab> =
        tabs.iter().filter(|tab| tab.name != name && !(tab.is_visible && tab.shape.is_some())).collect();
    if !others.is_empty() {
        let message =
            format!("the budget is read from the sheet {}, not from {}", quoted(name), names(&others));
        findings.warn(
            Place::line(1),
            Fault::new(message, "put all batches on that sheet").zh(
                format!("预算只从工作表 {} 读取，不读取 {}", quoted(name), chinese_names(&others)),
                "请把所有批次放在这张表里",
            ),
        );
    }
    let sheet = whole(&mut workbook, name)?;
    findings.sheet = Some(name.to_owned());
    Ok(sheet)
}

/// Returns the language of the budget's header; `None` unless these bytes are a workbook with a budget.
pub(crate) fn language(bytes: &[u8]) -> Option<Language> {
    let mut workbook = Workbook::open(bytes, UNPACKED_BYTES_MAX).ok()?;
    let tabs = tabs(&mut workbook).ok()?;
    let top = levels::joined(rows(&mut workbook, choose(&tabs).ok()?, TITLE_ROWS_MAX + 1).ok()?);
    Some(if header::is_chinese(&top) { Language::Chinese } else { Language::English })
}

pub(super) fn whole(workbook: &mut Workbook<'_>, name: &str) -> Result<Sheet, ReadError> {
    rows(workbook, name, usize::MAX)
}

/// Looks at the top of every sheet.
pub(super) fn tabs(workbook: &mut Workbook<'_>) -> Result<Vec<Tab>, ReadError> {
    let all = workbook.tabs();
    if all.len() > SHEETS_MAX {
        let message = format!("the workbook has more than {SHEETS_MAX} sheets");
        return Err(Fault::new(message, "copy the budget's sheet into a new workbook")
            .zh("工作表太多", "请把预算表复制到新的工作簿")
            .of_file());
    }
    let mut tabs = Vec::new();
    for sheet in all.into_iter().filter(|sheet| sheet.has_cells) {
        let top = levels::joined(rows(workbook, &sheet.name, TITLE_ROWS_MAX + 1)?);
        if !top.rows.is_empty() {
            let header = header::find(&top);
            let shape = form::shape_of(&top).filter(|_| !header.is_some_and(header::Candidate::is_likely));
            tabs.push(Tab { name: sheet.name, is_visible: sheet.is_visible, shape, header });
        }
    }
    Ok(tabs)
}

/// Returns the name of the sheet that holds the budget.
fn choose(tabs: &[Tab]) -> Result<&str, ReadError> {
    let has_certain =
        tabs.iter().any(|tab| tab.is_visible && tab.header.is_some_and(header::Candidate::is_certain));
    let is_budget =
        |found: header::Candidate| if has_certain { found.is_certain() } else { found.is_likely() };
    let budgets = tabs.iter().filter(|tab| tab.header.is_some_and(is_budget));
    let (visible, hidden): (Vec<&Tab>, Vec<&Tab>) = budgets.partition(|tab| tab.is_visible);
    let fault = match (visible.as_slice(), hidden.is_empty()) {
        ([only], _) => return Ok(&only.name),
        ([], true) => {
            // The findings about its header will say what is missing.
            let visible = tabs.iter().filter(|tab| tab.is_visible);
            let closest = visible.max_by_key(|tab| tab.header.map(|header| header.names));
            return closest.map(|tab| tab.name.as_str()).ok_or_else(|| header::not_found().of_file());
        }
        ([], false) => Fault::new(
            format!("only hidden sheets hold a budget: {}", names(&hidden)),
            "unhide the right one",
        )
        .zh(format!("只有隐藏的工作表里有预算：{}", chinese_names(&hidden)), "请取消隐藏要用的那一张"),
        (several, _) => {
            let message = format!("several sheets hold a budget: {}", names(several));
            Fault::new(message, "put all batches on one sheet, and hide or delete the others").zh(
                format!("多张工作表里都有预算：{}", chinese_names(several)),
                "请把所有批次放在一张表里，隐藏或删除其余的",
            )
        }
    };
    Err(fault.of_file())
}

fn names(tabs: &[&Tab]) -> String {
    let name = |tab: &&Tab| quoted(&tab.name) + if tab.is_visible { "" } else { " (hidden)" };
    tabs.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn chinese_names(tabs: &[&Tab]) -> String {
    tabs.iter().map(|tab| quoted(&tab.name)).collect::<Vec<_>>().join("、")
}

/// Reads the first `rows_max` rows that are not empty.
fn rows(workbook: &mut Workbook<'_>, name: &str, rows_max: usize) -> Result<Sheet, ReadError> {
    let mut sheet = Sheet::default();
    sheet.name = Some(name.into());
    sheet.epoch = Some(workbook.epoch());
    for stored in workbook.cells(name)? {
        let (number, cell) = stored?;
        if sheet.rows.len() == rows_max && sheet.rows.last().is_some_and(|last| last.number != number) {
            break;
        }
        sheet.push(number, number, None, cell)?;
    }
    Ok(sheet)
}

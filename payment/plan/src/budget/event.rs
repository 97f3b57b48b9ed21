//! Writes the script that the other sheets of a budget's workbook stand for.
//!
//! The script's parser then checks it like any other, and the build stores it. So there is one set of rules, and
//! a team that outgrows the workbook has a script to start from.
//!
//! Invariant: a finding about that script names the cell from which its line came.

mod catalogue;
mod deposits;
mod draft;
mod pages;
mod percent;
mod settings;
mod slots;

use sheet::error::{Fault, Place, ReadError, quoted};
use sheet::workbook::{Workbook, is_workbook};

pub(crate) use self::catalogue::CATALOGUE;
pub(crate) use self::draft::{Draft, is_generated};
use super::Budget;
use super::findings::Findings;
use super::form::{DEPOSITS, Form, PAGES, SETTINGS, SLOTS, Shape};
use super::workbook::{self, Tab};
use crate::limits::UNPACKED_BYTES_MAX;

/// Returns true for a workbook with a timetable or with settings.
pub(crate) fn is_in(bytes: &[u8]) -> bool {
    let Ok(mut workbook) = Workbook::open(bytes, UNPACKED_BYTES_MAX) else { return false };
    let has_event = |tabs: Vec<Tab>| {
        tabs.iter().any(|tab| tab.is_visible && tab.shape.is_some_and(|shape| shape != DEPOSITS))
    };
    workbook.tabs().len() > 1 && workbook::tabs(&mut workbook).is_ok_and(has_event)
}

/// Returns the script; `None` after a finding.
pub(crate) fn read(bytes: &[u8], budget: &Budget, findings: &mut Findings) -> Option<Draft> {
    match draft_of(bytes, budget, findings) {
        Ok(draft) => (!findings.has_errors()).then_some(draft),
        Err(refusal) => {
            findings.refuse(refusal.place, refusal.fault);
            None
        }
    }
}

fn draft_of(bytes: &[u8], budget: &Budget, findings: &mut Findings) -> Result<Draft, ReadError> {
    if !is_workbook(bytes) {
        return Err(SLOTS.missing().of_file());
    }
    let mut workbook = Workbook::open(bytes, UNPACKED_BYTES_MAX)?;
    let tabs = workbook::tabs(&mut workbook)?;
    let mut form = |shape: &Shape| -> Result<Option<Form>, ReadError> {
        let Some(name) = sheet_with(shape, &tabs, findings) else { return Ok(None) };
        Ok(Form::read(workbook::whole(&mut workbook, name)?, shape, findings))
    };
    let slots = form(SLOTS)?.ok_or_else(|| SLOTS.missing().of_file())?;
    let settings = form(SETTINGS)?.ok_or_else(|| SETTINGS.missing().of_file())?;
    let pages = form(PAGES)?;
    let deposits = form(DEPOSITS)?;

    let mut draft = Draft::default();
    let zone = settings::write(&settings, &mut draft, findings);
    slots::write(&slots, &zone, &mut draft, findings);
    if let Some(pages) = pages {
        pages::write(&pages, budget, &mut draft, findings);
    }
    if let Some(deposits) = deposits {
        deposits::write(&deposits, &mut draft, findings);
    }
    Ok(draft)
}

/// Returns the script's tables for a workbook's deposits; `None` if it lists none.
pub(crate) fn deposits_in(bytes: &[u8], findings: &mut Findings) -> Option<Draft> {
    let mut workbook = Workbook::open(bytes, UNPACKED_BYTES_MAX).ok()?;
    let tabs = workbook::tabs(&mut workbook).ok()?;
    let sheet = workbook::whole(&mut workbook, sheet_with(DEPOSITS, &tabs, findings)?).ok()?;
    let form = Form::read(sheet, DEPOSITS, findings).filter(|form| form.rows().next().is_some())?;
    let mut draft = Draft::default();
    deposits::write(&form, &mut draft, findings);
    Some(draft)
}

fn sheet_with<'a>(shape: &Shape, tabs: &'a [Tab], findings: &mut Findings) -> Option<&'a str> {
    let mut found = tabs.iter().filter(|tab| tab.is_visible && tab.shape == Some(shape));
    let first = found.next()?;
    if let Some(second) = found.next() {
        let [one, other] = [first, second].map(|tab| quoted(&tab.name));
        let fault =
            Fault::new(format!("the sheets {one} and {other} hold the same table"), "hide or delete one")
                .zh(format!("工作表 {one} 和 {other} 是同一种表"), "请隐藏或删除其中一张");
        findings.refuse(Place::line(1), fault);
    }
    Some(&first.name)
}

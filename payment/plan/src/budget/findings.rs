//! Findings and warnings about a budget, each at its cell.
//!
//! Invariant: one cause gives one finding. Faults with the same fix are reported at the first place, with a
//! list of the next few places and a count of the rest.

use std::collections::BTreeMap;

use sheet::check::{Doubt, Severity};
use sheet::error::{Fault, Place};

use crate::error::PlanError;

/// Further places of a cause that are named.
const PLACES_NAMED_MAX: usize = 8;

pub(crate) struct Findings {
    file: String,
    /// The sheet to which a place without a cell belongs.
    pub(super) sheet: Option<String>,
    errors: Causes,
    warnings: Causes,
}

/// Causes, keyed by their fix.
#[derive(Default)]
struct Causes(BTreeMap<String, Cause>);

struct Cause {
    first: Place,
    fault: Fault,
    /// The first of the further places.
    named: Vec<Place>,
    further: usize,
}

impl Findings {
    pub fn new(file: &str) -> Findings {
        Findings {
            file: file.to_owned(),
            sheet: None,
            errors: Causes::default(),
            warnings: Causes::default(),
        }
    }

    pub fn refuse(&mut self, place: Place, fault: Fault) {
        let place = self.in_sheet(place);
        self.errors.add(place, fault);
    }

    pub fn warn(&mut self, place: Place, fault: Fault) {
        let place = self.in_sheet(place);
        self.warnings.add(place, fault);
    }

    pub fn doubt(&mut self, place: Place, doubt: Doubt) {
        match doubt.severity {
            Severity::Refusal => self.refuse(place, doubt.fault),
            Severity::Warning => self.warn(place, doubt.fault),
        }
    }

    /// Names a whole row of a workbook as a spreadsheet does: `Sheet1!5:5`.
    fn in_sheet(&self, Place { line, cell }: Place) -> Place {
        let row = || self.sheet.as_ref().map(|sheet| format!("{}!{line}:{line}", sheet.escape_debug()));
        Place { line, cell: cell.or_else(row) }
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.0.is_empty()
    }

    pub fn errors(&self) -> Vec<PlanError> {
        self.errors.list(&self.file)
    }

    pub fn warnings(&self) -> Vec<PlanError> {
        self.warnings.list(&self.file)
    }
}

impl Causes {
    fn add(&mut self, place: Place, fault: Fault) {
        let Some(cause) = self.0.get_mut(&fault.hint) else {
            let cause = Cause { first: place, fault, named: Vec::new(), further: 0 };
            self.0.insert(cause.fault.hint.clone(), cause);
            return;
        };
        cause.further += 1;
        if cause.named.len() < PLACES_NAMED_MAX {
            cause.named.push(place);
        }
    }

    fn list(&self, file: &str) -> Vec<PlanError> {
        self.0.values().map(|cause| PlanError::at(file, cause.first.clone(), cause.describe())).collect()
    }
}

impl Cause {
    fn describe(&self) -> Fault {
        let mut fault = self.fault.clone();
        if self.further == 0 {
            return fault;
        }
        let english = self.places(|line| format!("line {line}")).join(", ");
        let chinese = self.places(|line| format!("第 {line} 行")).join("、");
        let (english, chinese) = match self.further - self.named.len() {
            0 => (english, chinese),
            more => (format!("{english} and {more} more"), format!("{chinese} 及另外 {more} 处")),
        };
        fault.message += &format!(" (likewise {english})");
        if let Some(words) = &mut fault.chinese {
            words.message += &format!("（同样的还有 {chinese}）");
        }
        fault
    }

    fn places(&self, name_line: fn(usize) -> String) -> Vec<String> {
        let first_sheet =
            self.first.cell.as_ref().and_then(|cell| cell.rsplit_once('!')).map(|(sheet, _)| sheet);
        let name = |place: &Place| {
            let Some(cell) = &place.cell else { return name_line(place.line) };
            match cell.rsplit_once('!') {
                Some((sheet, within)) if Some(sheet) == first_sheet => within.to_owned(),
                _ => cell.clone(),
            }
        };
        self.named.iter().map(name).collect()
    }
}

//! Findings and warnings about a budget, each at its cell.
//!
//! Invariant: one cause gives one finding. Faults with the same fix are reported at the first place, with a
//! list of the next few places and a count of the rest.

use std::collections::BTreeMap;

use sheet::error::{Fault, Place};

use crate::error::PlanError;

/// Further places of a cause that are named.
const PLACES_NAMED_MAX: usize = 8;

pub(crate) struct Findings {
    file: String,
    errors: Causes,
    warnings: Causes,
}

/// Causes, keyed by their fix.
#[derive(Default)]
struct Causes(BTreeMap<String, Cause>);

struct Cause {
    first: Place,
    message: String,
    /// The first of the further places.
    named: Vec<Place>,
    further: usize,
}

impl Findings {
    pub fn new(file: &str) -> Findings {
        Findings { file: file.to_owned(), errors: Causes::default(), warnings: Causes::default() }
    }

    pub fn refuse(&mut self, place: Place, fault: Fault) {
        self.errors.add(place, fault);
    }

    pub fn warn(&mut self, place: Place, fault: Fault) {
        self.warnings.add(place, fault);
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
            let cause = Cause { first: place, message: fault.message, named: Vec::new(), further: 0 };
            self.0.insert(fault.hint, cause);
            return;
        };
        cause.further += 1;
        if cause.named.len() < PLACES_NAMED_MAX {
            cause.named.push(place);
        }
    }

    fn list(&self, file: &str) -> Vec<PlanError> {
        let finding = |(cure, cause): (&String, &Cause)| PlanError {
            file: file.to_owned(),
            line: cause.first.line,
            cell: cause.first.cell.clone(),
            message: cause.describe(),
            cure: cure.clone(),
        };
        self.0.iter().map(finding).collect()
    }
}

impl Cause {
    fn describe(&self) -> String {
        let name = |place: &Place| match &place.cell {
            // The sheet is that of the first place.
            Some(cell) => cell.rsplit('!').next().unwrap_or(cell).to_owned(),
            None => format!("line {}", place.line),
        };
        let named = self.named.iter().map(name).collect::<Vec<_>>().join(", ");
        match self.further - self.named.len() {
            _ if self.further == 0 => self.message.clone(),
            0 => format!("{} (likewise {named})", self.message),
            more => format!("{} (likewise {named} and {more} more)", self.message),
        }
    }
}

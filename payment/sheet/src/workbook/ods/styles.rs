//! The styles of an OpenDocument workbook, as far as they hide a sheet or strike a text through.

use std::collections::{BTreeMap, BTreeSet};

use quick_xml::events::BytesStart;

use crate::workbook::tab::CELL_BYTES;
use crate::workbook::xml::attribute;

/// Styles that are followed from a style to its ancestors. A file may hold a cycle.
const GENERATIONS_MAX: usize = 32;
const FAMILIES: [&str; 4] = ["table-cell", "text", "table", ""];

#[derive(Default)]
pub(super) struct Styles {
    /// The style that is being defined.
    open: Option<String>,
    parents: BTreeMap<String, String>,
    struck: BTreeMap<String, bool>,
    hidden: BTreeSet<String>,
}

impl Styles {
    /// Reads an element, and returns the memory that it takes.
    pub fn start(&mut self, element: &BytesStart<'_>) -> u64 {
        let text_of = |key: &str| attribute(element, key).unwrap_or_default();
        match (element.local_name().as_ref(), &self.open) {
            ("style", _) if FAMILIES.contains(&text_of("family").as_str()) => {
                let name = text_of("name");
                let parent = text_of("parent-style-name");
                // Each of the three tables may hold the name.
                let bytes = 3 * (CELL_BYTES + name.len() as u64) + parent.len() as u64;
                self.parents.insert(name.clone(), parent);
                self.open = Some(name);
                return bytes;
            }
            ("table-properties", Some(name)) if text_of("display") == "false" => {
                self.hidden.insert(name.clone());
            }
            ("text-properties", Some(name)) => {
                // LibreOffice writes only the type for a part of a text.
                let keys = ["text-line-through-style", "text-line-through-type"];
                let stated: Vec<String> = keys.iter().filter_map(|key| attribute(element, key)).collect();
                if !stated.is_empty() {
                    self.struck.insert(name.clone(), stated.iter().all(|line| line != "none"));
                }
            }
            _ => {}
        }
        0
    }

    pub fn end(&mut self, name: &str) {
        self.open.take_if(|_| name == "style");
    }

    pub fn is_hidden(&self, style: &str) -> bool {
        self.hidden.contains(style)
    }

    /// Returns `None` if neither the style nor an ancestor says.
    pub fn is_struck(&self, style: &str) -> Option<bool> {
        let lineage = std::iter::successors(Some(style), |name| self.parents.get(*name).map(String::as_str));
        lineage.take(GENERATIONS_MAX).find_map(|name| self.struck.get(name).copied())
    }
}

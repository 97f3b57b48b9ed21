//! The styles of an OpenDocument workbook, as far as they hide a sheet or strike a text through.

use std::collections::{BTreeMap, BTreeSet};

use quick_xml::events::BytesStart;

use crate::workbook::tab::CELL_BYTES;
use crate::workbook::xml::attribute;

/// Styles that are followed from a style to its ancestors. A file may hold a cycle.
const GENERATIONS_MAX: usize = 32;
/// Tables of [`Styles`] that may hold the name of a style.
const TABLES: u64 = 5;
const FAMILIES: [&str; 4] = ["table-cell", "text", "table", ""];

#[derive(Default)]
pub(super) struct Styles {
    /// The style that is being defined.
    open: Option<String>,
    parents: BTreeMap<String, String>,
    struck: BTreeMap<String, bool>,
    hidden: BTreeSet<String>,
    /// The styles that a condition can change into one that is struck through.
    ruled: BTreeSet<String>,
    /// The styles by the names that a person sees.
    by_label: BTreeMap<String, String>,
}

impl Styles {
    /// Reads an element, and returns the memory that it takes.
    pub fn start(&mut self, element: &BytesStart<'_>) -> u64 {
        let text_of = |key: &str| attribute(element, key).unwrap_or_default();
        match (element.local_name().as_ref(), &self.open) {
            ("style", _) if FAMILIES.contains(&text_of("family").as_str()) => {
                let name = text_of("name");
                let parent = text_of("parent-style-name");
                let label = text_of("display-name");
                let bytes = TABLES * (CELL_BYTES + name.len() as u64) + (parent.len() + label.len()) as u64;
                self.by_label.insert(label, name.clone());
                self.parents.insert(name.clone(), parent);
                self.open = Some(name);
                return bytes;
            }
            ("table-properties", Some(name)) if text_of("display") == "false" => {
                self.hidden.insert(name.clone());
            }
            ("map", Some(name)) if self.is_applied_struck(element) => {
                self.ruled.insert(name.clone());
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

    pub fn has_striking_rule(&self, style: &str) -> bool {
        self.ruled.contains(style)
    }

    /// Returns true for a condition that applies a style which is struck through.
    pub fn is_applied_struck(&self, condition: &BytesStart<'_>) -> bool {
        let Some(style) = attribute(condition, "apply-style-name") else { return false };
        self.is_struck(self.by_label.get(&style).unwrap_or(&style)) == Some(true)
    }

    /// Returns `None` if neither the style nor an ancestor says.
    pub fn is_struck(&self, style: &str) -> Option<bool> {
        let lineage = std::iter::successors(Some(style), |name| self.parents.get(*name).map(String::as_str));
        lineage.take(GENERATIONS_MAX).find_map(|name| self.struck.get(name).copied())
    }
}

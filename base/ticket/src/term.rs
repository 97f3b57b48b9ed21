//! The stored text of an amendment's terms: their names, and the bounds in a batch's description.
//!
//! ```text
//!   slot ID | window N of slot ID | page ID | batch LABEL | prizes of MAX yuan | prizes of MIN-MAX yuan
//!   rules | conditions | organiser | tax
//!
//!   a batch's description    ... from MIN to MAX yuan ...
//! ```
//! This text is a format, not a message: signed manifests hold it, and nodes compare it byte for byte. This module
//! writes and reads every part on which a decision depends.
//!
//! Invariant: the wording never changes.

use std::fmt;

use crate::money::Fen;

/// The name of a term that programs judge. A manifest has further terms, which are only shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TermName<'a> {
    Slot {
        id: &'a str,
    },
    Window {
        number: u32,
        slot: &'a str,
    },
    Page {
        id: &'a str,
    },
    Batch {
        label: &'a str,
    },
    /// The number of published prizes within these amounts.
    Prizes {
        min: Fen,
        max: Fen,
    },
    Rules,
    Conditions,
    Organiser,
    Tax,
}

impl<'a> TermName<'a> {
    /// Reads a stored name; `None` for a term that is only shown.
    pub fn parse(stored: &'a str) -> Option<TermName<'a>> {
        Some(match stored.split_once(' ').unwrap_or((stored, "")) {
            ("slot", id) => TermName::Slot { id },
            ("window", rest) => {
                let (number, slot) = rest.split_once(" of slot ")?;
                TermName::Window { number: number.parse().ok()?, slot }
            }
            ("page", id) => TermName::Page { id },
            ("batch", label) => TermName::Batch { label },
            ("prizes", rest) => {
                let range = rest.strip_prefix("of ")?.strip_suffix(" yuan")?;
                let (min, max) = range.split_once('-').unwrap_or((range, range));
                TermName::Prizes { min: Fen::parse_yuan(min).ok()?, max: Fen::parse_yuan(max).ok()? }
            }
            ("rules", "") => TermName::Rules,
            ("conditions", "") => TermName::Conditions,
            ("organiser", "") => TermName::Organiser,
            ("tax", "") => TermName::Tax,
            _ => return None,
        })
    }
}

impl fmt::Display for TermName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TermName::Slot { id } => write!(f, "slot {id}"),
            TermName::Window { number, slot } => write!(f, "window {number} of slot {slot}"),
            TermName::Page { id } => write!(f, "page {id}"),
            TermName::Batch { label } => write!(f, "batch {label}"),
            TermName::Prizes { min, max } if min == max => write!(f, "prizes of {max} yuan"),
            TermName::Prizes { min, max } => write!(f, "prizes of {min}-{max} yuan"),
            TermName::Rules => f.write_str("rules"),
            TermName::Conditions => f.write_str("conditions"),
            TermName::Organiser => f.write_str("organiser"),
            TermName::Tax => f.write_str("tax"),
        }
    }
}

/// The smallest and the largest packet of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub min: Fen,
    pub max: Fen,
}

impl Bounds {
    /// Reads the bounds from a batch's description. They follow all free text in it.
    pub fn find(description: &str) -> Option<Bounds> {
        let (_, rest) = description.rsplit_once(" from ")?;
        let (range, _) = rest.split_once(" yuan")?;
        let (min, max) = range.split_once(" to ")?;
        Some(Bounds { min: Fen::parse_yuan(min).ok()?, max: Fen::parse_yuan(max).ok()? })
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {} yuan", self.min, self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_terms_are_frozen_and_read_back() {
        let [min, max] = [50, 888].map(Fen::new);
        for (name, stored) in [
            (TermName::Slot { id: "rain" }, "slot rain"),
            (TermName::Window { number: 2, slot: "rain" }, "window 2 of slot rain"),
            (TermName::Page { id: "better luck" }, "page better luck"),
            (TermName::Batch { label: "KH1" }, "batch KH1"),
            (TermName::Prizes { min, max }, "prizes of 0.50-8.88 yuan"),
            (TermName::Prizes { min: max, max }, "prizes of 8.88 yuan"),
            (TermName::Rules, "rules"),
            (TermName::Conditions, "conditions"),
            (TermName::Organiser, "organiser"),
            (TermName::Tax, "tax"),
        ] {
            assert_eq!(name.to_string(), stored);
            assert_eq!(TermName::parse(stored), Some(name));
        }
    }

    #[test]
    fn a_sponsors_name_does_not_change_the_bounds() {
        let bounds = Bounds { min: Fen::new(50), max: Fen::new(500) };
        assert_eq!(bounds.to_string(), "from 0.50 to 5.00 yuan");
        let description = format!("Tea from 1 to 2 yuan, lucky {bounds}, page logo");
        assert_eq!(Bounds::find(&description), Some(bounds));
    }
}

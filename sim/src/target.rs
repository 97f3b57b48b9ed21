//! Targets of faults: a zone, a node, or one of the participants outside the zones.
//!
//! Invariant: every target has exactly one spelling, which parses back to the target.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use world::{NodeId, ZoneId};

/// Target of a fault, or one end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    Zone(ZoneId),
    Node(NodeId),
    Crowd,
    Operator,
    Bank,
}

impl Target {
    pub fn covers(self, node: NodeId) -> bool {
        match self {
            Target::Zone(zone) => node.zone() == zone,
            Target::Node(own) => own == node,
            Target::Crowd | Target::Operator | Target::Bank => false,
        }
    }

    /// Returns true if the two have a node or party in common.
    pub fn overlaps(self, other: Target) -> bool {
        match (self, other) {
            (Target::Zone(_), Target::Node(node)) => self.covers(node),
            (Target::Node(node), Target::Zone(_)) => other.covers(node),
            _ => self == other,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Zone(zone) => write!(f, "{zone}"),
            Target::Node(node) => write!(f, "{node}"),
            Target::Crowd => f.write_str("crowd"),
            Target::Operator => f.write_str("operator"),
            Target::Bank => f.write_str("bank"),
        }
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Target, String> {
        let places = [Target::Crowd, Target::Operator, Target::Bank].into_iter();
        let zone = text.parse().ok().map(Target::Zone);
        let node = text.parse().ok().map(Target::Node);
        let found = places.chain(zone).chain(node).find(|place| place.to_string() == text);
        let hint = "write a zone (a), a node (b2), crowd, operator or bank";
        found.ok_or_else(|| format!("{text:?} is not a valid target: {hint}"))
    }
}

world::serde_text!(Target);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_reads_back_and_others_are_refused_with_the_cure() {
        for text in ["a", "c", "b2", "crowd", "operator", "bank"] {
            assert_eq!(text.parse::<Target>().expect("a target").to_string(), text);
        }
        let error = "zone-b".parse::<Target>().expect_err("no such place");
        assert!(error.contains("zone-b"), "{error}");
        assert!(error.contains("write a zone (a)"), "{error}");
    }

    #[test]
    fn a_zone_overlaps_its_nodes_and_nothing_else() {
        let [b, b1, a1] = ["b", "b1", "a1"].map(|text| text.parse::<Target>().expect("a target"));
        assert!(b.overlaps(b1));
        assert!(b1.overlaps(b));
        assert!(!b.overlaps(a1));
        assert!(!b.overlaps(Target::Crowd));
    }
}

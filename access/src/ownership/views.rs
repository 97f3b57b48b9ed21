//! Decides the command with which a node counts exposures. This module is pure, and part of the system group's
//! procedure (`ownership`).
//!
//! Invariant: the sum of a page is that of the nodes' counts. Views that are not shown yet never take it beyond
//! the promise.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ticket::view_counts::ViewCounts;

/// A node's new count of one page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Views {
    pub count: u64,
    /// The limit of the sum, if the node asks for views that it has neither shown nor been granted.
    pub promised: Option<u64>,
}

/// Returns the sum and the node's counts after the command; `None` if other nodes have taken views that it asks for.
pub(crate) fn count(
    mut sum: ViewCounts,
    mut own: ViewCounts,
    pages: BTreeMap<String, Views>,
) -> Option<(ViewCounts, ViewCounts)> {
    for (page, Views { count, promised }) in pages {
        let total = sum.of(&page).saturating_sub(own.of(&page)).saturating_add(count);
        if promised.is_some_and(|promised| promised < total) {
            return None;
        }
        sum.pages.insert(page.clone(), total);
        own.pages.insert(page, count);
    }
    Some((sum, own))
}

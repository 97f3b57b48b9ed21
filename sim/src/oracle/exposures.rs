//! EXPOSURE: no page is seen more often than its sponsor was promised.
//!
//! Limits: pages in lost answers are not counted, and a promise need not be used up.

use std::collections::BTreeMap;

use ticket::manifest::ConsolationEntry;

use super::{Findings, Verdict};
use crate::history::access::{AccessHistory, AccessReply};
use crate::schedule::list;

/// Compares how often users have seen each page with the pages of the plan.
pub fn check(visits: &AccessHistory, pages: &[ConsolationEntry]) -> Verdict {
    let mut findings = Findings::new("EXPOSURE", "no page is seen more often than promised");
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    for op in visits.ops() {
        if let Some(AccessReply::Page(page)) = op.reply() {
            *seen.entry(page).or_default() += 1;
        }
    }
    for ConsolationEntry { page, exposures_max, .. } in pages {
        let Some(most) = *exposures_max else { continue };
        let seen = seen.get(&**page).copied().unwrap_or(0);
        findings.must(seen <= most, None, || {
            format!("{page} was seen {seen} times, but only {most} were promised")
        });
    }
    let views: Vec<String> = seen.iter().map(|(page, times)| format!("{page} {times} times")).collect();
    findings.verdict(|_| format!("users saw {}", list(&views)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;
    use crate::history::access::AccessCall;
    use crate::oracle::testing::{expect, history};

    #[test]
    fn one_exposure_too_many_is_noticed() {
        let page = |page: &str, exposures_max| ConsolationEntry {
            page: page.to_owned(),
            sponsor_id: None,
            weight: 1,
            exposures_max,
        };
        let pages = [page("greeting", None), page("card", Some(2))];
        for (times, expected) in [(2, None), (3, Some("card was seen 3 times, but only 2 were promised"))] {
            let shake = |page: &str| {
                let call = AccessCall::Shake { user: 1, shows_history: false, resources: 0 };
                (call, Outcome::Done(AccessReply::Page(page.to_owned())))
            };
            let seen = ["greeting", "card"].into_iter().flat_map(|page| (0..times).map(move |_| shake(page)));
            expect(&check(&history(seen), &pages), expected);
        }
    }
}

//! Judges whether a cluster has the people that an event needs. Pure.

use std::collections::BTreeMap;

use world::UnixMs;
use world::subject::PersonRole;

use super::checks::{Finding, Verdict, warning};
use super::nodes::SOON;
use super::warnings::WARN_DAYS;
use crate::security::people::Person;

/// Checks that two treasurers have valid tokens. One alone cannot even renew the other's token.
pub(super) fn treasurers(people: &BTreeMap<String, Person>, now: UnixMs) -> Option<Finding> {
    let has_two = |at: UnixMs| {
        people.values().filter(|it| it.role == PersonRole::Treasurer && at < it.expires_ms).nth(1).is_some()
    };
    if !has_two(now) {
        let what = "an event needs two treasurers, and fewer have a valid token: approve an invited one, whom \
                    `hongbao approvals` lists, or else use `hongbao person invite` or `person add`";
        return Some((Verdict::Fail, what.to_owned()));
    }
    let what = || {
        format!(
            "fewer than two treasurers will have a valid token in {WARN_DAYS} days: renew with `hongbao person \
             invite` or `person add`"
        )
    };
    (!has_two(now.plus(SOON))).then(|| warning(what()))
}

//! Recognises a zone that is half alive: it keeps taking users, and serves them badly. Pure.
//!
//! Invariant: a symptom needs two witnesses. Both other zones must see it, and must be well between themselves. So at
//! most one zone has a symptom, and trouble that strikes everywhere gives none.
//!
//! Limits: links are measured between the zones' first voters.

use world::ZoneId;

use crate::api::NodeReport;
use crate::api::activity::{LinkReport, Symptom};
use crate::config::SYSTEM_GROUP;

/// Round trip from which a link is slow. Cities of one continent are nearer, and an open needs several.
const SLOW_MS: u64 = 150;
/// Breaks from which a link flaps. Maintenance restarts a node once or twice.
const FLAPPING_BREAKS: usize = 3;
/// Time for which a link must work one way only. Its two directions break and heal up to three seconds apart.
const ONE_WAY_MS: u64 = 6_000;

/// Finds the symptom of `zone`, as the two `others` see it.
pub(super) fn find(reports: &[&NodeReport], zone: ZoneId, [one, other]: [ZoneId; 2]) -> Option<Symptom> {
    let link = |from: ZoneId, to: ZoneId| {
        let is_voter = |report: &NodeReport| report.groups.iter().any(|group| group.group == SYSTEM_GROUP.0);
        let voter = reports.iter().find(|report| report.node.zone() == from && is_voter(report))?;
        voter.activity.as_ref()?.links.get(&to)
    };
    let is_stalled =
        |zone: ZoneId| reports.iter().any(|report| report.node.zone() == zone && report.store_stalled);
    let is_slow = |link: &LinkReport| link.is_up() && link.median_round_trip_ms >= SLOW_MS;
    let flaps = |link: &LinkReport| link.breaks >= FLAPPING_BREAKS;

    let between = [link(one, other)?, link(other, one)?];
    let is_well = |link: &LinkReport| link.is_up() && !is_slow(link) && !flaps(link);
    if !between.into_iter().all(is_well) || is_stalled(one) || is_stalled(other) {
        return None;
    }
    let towards = [link(one, zone)?, link(other, zone)?];
    let is_unreached = towards.iter().all(|link| link.silent_ms >= ONE_WAY_MS);
    let is_calling = towards.iter().any(|link| link.calling_ms >= ONE_WAY_MS);
    let symptoms = [
        (Symptom::OneWay, is_unreached && is_calling),
        (Symptom::Flapping, towards.into_iter().all(flaps)),
        (Symptom::Slow, towards.into_iter().all(is_slow)),
        (Symptom::Stalled, is_stalled(zone)),
    ];
    symptoms.into_iter().find(|(_, applies)| *applies).map(|(symptom, _)| symptom)
}

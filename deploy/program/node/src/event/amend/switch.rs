//! Decides how an amendment, or its withdrawal, changes the event's record. Pure.
//!
//! Invariants: a slot that has begun does not change, except back to what it was before a restore. A slot whose
//! planned times are the same in both editions keeps the times that operators gave it.

use std::collections::BTreeSet;
use std::time::Duration;

use admin::error::{Context, ErrorKind, OpError, Result};
use admin::text::{local_time, month_began};
use ticket::amendment::AMENDMENTS_MAX;
use ticket::control::{ClaimPlace, EventRecord, SlotWindow};
use ticket::digest::Digest;
use ticket::id::SlotNo;
use ticket::manifest::{Manifest, SlotEntry, WindowEntry};
use ticket::rules::{RuleError, RuleTimeline};
use ticket::steering::AmendmentRecord;
use ticket::succession::{changes, touched_slots};
use world::UnixMs;
use world::mutant::{Mutant, armed};
use world::text::Language;

use crate::event::steer;
use crate::span::check_span;

/// Length of the longest reason that the event's record keeps, and that the command line accepts.
const REASON_CHARS_MAX: usize = 500;

/// Returns the event under `amended`, whose file has this digest. `Refused` if it is too late for that.
pub fn applied(
    record: &EventRecord,
    earlier: &Manifest,
    (amended, digest): (&Manifest, Digest),
    now: UnixMs,
) -> Result<EventRecord> {
    let amendment = amended.amendment().context(ErrorKind::Invalid, "the build is no amendment")?;
    let made = record.steering.amendments.len() + record.steering.withdrawn.len();
    ErrorKind::Refused.unless(made < AMENDMENTS_MAX, || {
        format!("an event can have at most {AMENDMENTS_MAX} amendments, including those that were taken back")
    })?;
    let planned = |slot: &SlotEntry| SlotWindow {
        slot: slot.slot,
        id: slot.id.clone(),
        start_ms: slot.start_ms,
        end_ms: slot.end_ms,
    };
    let windows: Vec<SlotWindow> = amended.slots.iter().map(planned).collect();
    let hint = "repeat `event amend`, or `plan amend` with a new --out, to plan the amendment again";
    let mut next = switched(record, (earlier, amended), &windows, now, hint)?;
    let former = record.slots.iter().filter(|window| !keeps_times(earlier, amended, window.slot));
    next.manifest = digest;
    next.steering.amendments.push(AmendmentRecord {
        id: amendment.id,
        at_ms: now,
        base: record.manifest,
        former_slots: former.cloned().collect(),
        spent_slots: spent_slots(amended).into_iter().collect(),
        reason: String::new(),
    });
    Ok(next)
}

/// Returns the reason to keep for a switch; empty if it takes nothing from users. `Refused` if it does so without
/// a reason, and the terms were published.
pub(super) fn justification(from: &Manifest, to: &Manifest, reason: &str) -> Result<String> {
    let reductions = changes(from, to).reductions();
    let Some(first) = reductions.first() else { return Ok(String::new()) };
    let reason = reason.trim();
    if reason.is_empty() && from.organiser().is_some() {
        let loss = first.describe(Language::English);
        let fix = "Repeat the command with your reason as --reason, which the second treasurer and the \
                   sponsors may read";
        let message = format!("the event has published terms, and this takes from users: {loss}. {fix}");
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    Ok(reason.chars().take(REASON_CHARS_MAX).collect())
}

/// Returns the event without its newest amendment. `Refused` if that has taken effect.
pub fn undone(
    record: &EventRecord,
    earlier: &Manifest,
    amended: &Manifest,
    now: UnixMs,
) -> Result<EventRecord> {
    let newest =
        record.steering.amendments.last().context(ErrorKind::Refused, "the event has no amendment")?;
    let changes_tax = amended.amendment().is_some_and(|amendment| amendment.changes.tax_rates().is_some());
    if changes_tax && month_began(now, &record.timezone).is_some_and(|began| newest.at_ms < began) {
        let message = "the amendment has set the tax of a month that is over, and may be filed: amend the rate again instead";
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    let hint = "it is too late to take the amendment back; amend the later slots again instead";
    let mut next = switched(record, (amended, earlier), &newest.former_slots, now, hint)?;
    next.manifest = newest.base;
    next.steering.amendments.pop();
    next.steering.withdrawn.push(newest.id);
    Ok(next)
}

/// Returns the restored event `record` with the plan of `lost`, which is the lost cluster's event after its last
/// switch. Slots that had begun by the restore issue no more. `Invalid` unless `lost` agrees with its `manifest`.
pub fn reinstated(
    record: &EventRecord,
    lost: &EventRecord,
    manifest: &Manifest,
    saved: UnixMs,
    restored: UnixMs,
) -> Result<EventRecord> {
    check_lost(record, lost, manifest)?;
    let fenced = steer::restored(lost, saved, restored);
    let mut next = EventRecord { scheme: manifest.scheme.clone(), manifest: lost.manifest, ..record.clone() };
    next.name = name_under(record, manifest);
    // No switch changes a slot that had begun, and a slot that was skipped since the restore stays so.
    let is_final =
        |own: &&SlotWindow| own.start_ms <= saved || (own.start_ms >= restored && own.start_ms == own.end_ms);
    let window =
        |theirs: &SlotWindow| find(&record.slots, theirs.slot).filter(is_final).unwrap_or(theirs).clone();
    next.slots = fenced.slots.iter().map(window).collect();
    next.slots.sort_by_key(|window| window.start_ms);
    steer::check_apart(
        next.slots.iter().filter(|window| window.end_ms > restored.max(window.start_ms)),
        &record.timezone,
    )?;

    let steering = &mut next.steering;
    for theirs in fenced.steering.former_ends {
        match steering.former_ends.iter_mut().find(|own| own.slot == theirs.slot) {
            Some(own) => own.end_ms = own.end_ms.max(theirs.end_ms),
            None => steering.former_ends.push(theirs),
        }
    }
    if !is_steered(record) {
        steering.rules = fenced.steering.rules;
    }
    steering.amendments = fenced.steering.amendments;
    steering.withdrawn = fenced.steering.withdrawn;
    steering.version += 1;
    steering.operations.push(String::new());
    Ok(next)
}

/// Returns true if the event's last change was an operator's step, and neither a restore nor a switch.
pub(super) fn is_steered(record: &EventRecord) -> bool {
    record.steering.operations.last().is_some_and(|operation| !operation.is_empty())
}

fn check_lost(record: &EventRecord, lost: &EventRecord, manifest: &Manifest) -> Result<()> {
    let steering = &lost.steering;
    let stated = steering.amendments.iter().map(|it| (it.id, it.base, it.spent_slots.clone()));
    let signed = manifest
        .amendments
        .iter()
        .map(|it| (it.id, it.base, Vec::from_iter(admin::event::amendment::spent_slots(manifest, it))));
    let slots: BTreeSet<SlotNo> = lost.slots.iter().map(|window| window.slot).collect();
    let is_planned = |window: &SlotWindow| {
        window.start_ms <= window.end_ms
            && manifest.slot(window.slot).is_some_and(|slot| slot.id == window.id)
    };
    let problem = if !stated.eq(signed) {
        "its amendments are not those of its manifest"
    } else if slots.len() != lost.slots.len() || !lost.slots.iter().all(is_planned) {
        "its slots are not those of its manifest"
    } else if steering.amendments.len() + steering.withdrawn.len() > AMENDMENTS_MAX {
        "it has too many amendments"
    } else if steering.switches() <= record.steering.switches()
        || !steering.withdrawn.starts_with(&record.steering.withdrawn)
    {
        "it does not follow the restored event"
    } else {
        return Ok(());
    };
    let fix = "pass the newest build directory, with its switches.json unchanged";
    Err(OpError::new(
        ErrorKind::Invalid,
        format!("the lost cluster's event cannot be reinstated: {problem}; {fix}"),
    ))
}

/// Returns the slots whose rest the newest amendment carries over.
pub(super) fn spent_slots(amended: &Manifest) -> BTreeSet<SlotNo> {
    amended
        .amendment()
        .map(|newest| admin::event::amendment::spent_slots(amended, newest))
        .unwrap_or_default()
}

/// Returns the place of the first claim in each file of the slots that a switch touches.
pub(super) fn replaced_places(from: &Manifest, to: &Manifest) -> Vec<ClaimPlace> {
    let touched = touched_slots(from, to);
    let files = from.files.iter().map(|file| &file.entry).filter(|entry| touched.contains(&entry.slot));
    files.map(|entry| ClaimPlace { slot: entry.slot, file: entry.no, from: 0, generation: 0 }).collect()
}

/// Returns the event's name under a plan. Only a campaign's manifest has one.
pub(crate) fn name_under(record: &EventRecord, manifest: &Manifest) -> String {
    manifest.campaign.as_ref().map_or(&record.name, |campaign| &campaign.name).clone()
}

fn keeps_times(from: &Manifest, to: &Manifest, slot: SlotNo) -> bool {
    let [was, is] = [from, to].map(|manifest| manifest.slot(slot).map(|slot| (slot.start_ms, slot.end_ms)));
    was.is_some() && was == is
}

fn find(windows: &[SlotWindow], slot: SlotNo) -> Option<&SlotWindow> {
    windows.iter().find(|window| window.slot == slot)
}

/// Returns the event with the slots, scheme and planned rules of `to`. `new_times` has the windows of the
/// slots that do not keep theirs.
fn switched(
    record: &EventRecord,
    (from, to): (&Manifest, &Manifest),
    new_times: &[SlotWindow],
    now: UnixMs,
    hint: &str,
) -> Result<EventRecord> {
    let touched = touched_slots(from, to);
    let time = |at| local_time(at, &record.timezone);
    for window in record.slots.iter().filter(|window| touched.contains(&window.slot)) {
        let has_begun = record.has_begun(window.slot, now) && !armed(Mutant::AmendIgnoresClaims);
        ErrorKind::Refused.unless(!has_begun, || {
            format!("slot {} would change, but it began at {}: {hint}", window.id, time(window.start_ms))
        })?;
    }
    let mut next = EventRecord { scheme: to.scheme.clone(), slots: Vec::new(), ..record.clone() };
    next.name = name_under(record, to);
    for slot in &to.slots {
        let is_kept = keeps_times(from, to, slot.slot);
        let window = find(if is_kept { &record.slots } else { new_times }, slot.slot);
        // An activation by the admin API may have left a slot out.
        let Some(window) = window else { continue };
        if !is_kept {
            ErrorKind::Refused.unless(now < window.start_ms, || {
                format!("slot {} would start at {}, which is past: {hint}", window.id, time(window.start_ms))
            })?;
            check_span(
                &format!("the time from now to the end of slot {}", window.id),
                0,
                window.end_ms.0 - now.0,
            )?;
        }
        next.slots.push(window.clone());
    }
    next.slots.sort_by_key(|window| window.start_ms);
    steer::check_apart(next.slots.iter().filter(|window| now < window.end_ms), &record.timezone)?;
    for slot in touched {
        let rules = replanned(&next.steering.rules, [(record, from), (&next, to)], slot, now);
        next.steering.rules = rules.map_err(|error| {
            let hint = "see `hongbao rules show`, and cancel what is in the way";
            OpError::new(
                ErrorKind::Refused,
                format!("the script's windows cannot be scheduled: {error}; {hint}"),
            )
        })?;
    }
    next.steering.version += 1;
    // It answers no request to steer.
    next.steering.operations.push(String::new());
    Ok(next)
}

/// Replaces the rules that one edition planned for a slot with those of the other. What operators planned for
/// the slot moves with it.
fn replanned(
    rules: &RuleTimeline,
    sides: [(&EventRecord, &Manifest); 2],
    slot: SlotNo,
    now: UnixMs,
) -> Result<RuleTimeline, RuleError> {
    let [was, is] = sides.map(|(event, _)| find(&event.slots, slot).map(|it| it.start_ms..it.end_ms));
    let [old, new] =
        sides.map(|(_, plan)| plan.windows.iter().filter(|it| it.slot == slot).collect::<Vec<_>>());
    let mut rules = rules.clone();
    if (&was, &old) == (&is, &new) {
        return Ok(rules);
    }
    if let Some(was) = was {
        let keys: BTreeSet<&String> = old.iter().flat_map(|window| window.rules.keys()).collect();
        rules = rules.cancelled(now, was.clone(), |key| is.is_none() || keys.contains(key))?;
        if let Some(is) = is.filter(|is| *is != was) {
            rules = rules.moved(now, was, is)?;
        }
    }
    let (event, plan) = sides[1];
    with_windows(rules, event, &plan.slots, new, now)
}

/// Schedules the rules that a plan lays down for parts of its slots.
pub(crate) fn with_windows<'w>(
    mut rules: RuleTimeline,
    event: &EventRecord,
    slots: &[SlotEntry],
    windows: impl IntoIterator<Item = &'w WindowEntry>,
    now: UnixMs,
) -> Result<RuleTimeline, RuleError> {
    for window in windows {
        let Some(planned) = slots.iter().find(|slot| slot.slot == window.slot) else { continue };
        let Some(slot) = find(&event.slots, window.slot) else { continue };
        // The slot may begin at another time than planned, and be shorter.
        let [length, planned_length] = [(slot.start_ms, slot.end_ms), (planned.start_ms, planned.end_ms)]
            .map(|(start, end)| end.since(start).as_millis());
        let in_slot = |at: UnixMs| {
            let after_ms = at.since(planned.start_ms).as_millis() * length / planned_length;
            let after_ms = u64::try_from(after_ms).expect("a window ends with its slot");
            slot.start_ms.plus(Duration::from_millis(after_ms))
        };
        rules = rules.planned(&window.rules, now, in_slot(window.start_ms)..in_slot(window.end_ms))?;
    }
    Ok(rules)
}

#[cfg(test)]
mod tests;

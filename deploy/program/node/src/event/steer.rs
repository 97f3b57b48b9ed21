//! Decides how an operator's step changes a running event. Pure.
//!
//! Invariants: a change applies from now on. Packets that are due stay due, and the rest neither bursts out
//! nor stalls. A ticket can be opened for as long as it could when it was issued. `ended` is final.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use access::pacing::{Pace, due_share};
use admin::api::Step;
use admin::error::{ErrorKind, OpError, Reason, Result};
use admin::text::{local_time, nearest, title_of};
use serde_json::Value;
use ticket::control::{EventRecord, EventState, SlotWindow};
use ticket::id::SlotNo;
use ticket::manifest::Roster;
use ticket::rules::{KEYS, RuleError, page_of, value_text};
use ticket::steering::{DueShare, FormerEnd};
use ticket::user_limits::LimitKind;
use world::UnixMs;

use super::sponsors;
use crate::span::check_span;

/// Returns the event after a step. For a move, `claimed_ppb` is the share of the slot that nodes have
/// claimed. `Invalid` for an invalid rule or time, `NotFound` for an unknown slot, `Refused` if the step is
/// not possible now.
pub fn after(
    record: &EventRecord,
    step: &Step,
    roster: &Roster,
    claimed_ppb: u64,
    now: UnixMs,
) -> Result<EventRecord> {
    if let Some(why) = why_frozen(record).filter(|_| !matches!(step, Step::Close { .. } | Step::End)) {
        let reason = Reason::EventNotOpen { build: record.build };
        return refused(record, now, why).map_err(|refusal| refusal.because(reason));
    }
    check_times(step, now)?;
    let until = |ttl_ms: &Option<u64>| ttl_ms.map(|ttl_ms| UnixMs(now.0 + ttl_ms));
    let mut next = record.clone();
    let is_closed = record.state == EventState::Closed;
    match step {
        Step::SetRules { rules, ttl_ms } => {
            check_promises(rules, record, roster, now)?;
            let changed = record.steering.rules.changed(&sponsors::by_number(rules), now, until(ttl_ms));
            next.steering.rules = changed.map_err(|error| remedy(&error, &record.timezone))?;
        }
        Step::PlanRules { rules, slot, from_ms, until_ms } => {
            check_promises(rules, record, roster, now)?;
            let window = not_over(&mut next, slot, now)?;
            let during = part(window, [*from_ms, *until_ms], now, &record.timezone)?;
            let planned = record.steering.rules.planned(&sponsors::by_number(rules), now, during);
            next.steering.rules = planned.map_err(|error| remedy(&error, &record.timezone))?;
        }
        Step::MoveSlot { slot, start_ms } => {
            let window = movable(&mut next, slot, now)?;
            ErrorKind::Invalid.unless(now <= *start_ms, || {
                let start = local_time(*start_ms, &record.timezone);
                format!("{start} is in the past: a slot must start now or later")
            })?;
            let missed = (window.end_ms <= now).then_some(window.slot);
            let length = window.end_ms.since(window.start_ms);
            window.start_ms = *start_ms;
            window.end_ms = start_ms.plus(length);
            if let Some(slot) = missed {
                note_due(&mut next, DueShare { slot, at_ms: now, share_ppb: claimed_ppb });
            }
        }
        Step::ExtendSlot { slot, end_ms } => {
            let window = not_over(&mut next, slot, now)?;
            ErrorKind::Invalid.unless(window.end_ms <= *end_ms, || {
                let end = local_time(window.end_ms, &record.timezone);
                format!("slot {slot} ends at {end}: give a later end")
            })?;
            window.end_ms = *end_ms;
        }
        Step::SkipSlot { slot } => {
            let window = not_over(&mut next, slot, now)?;
            window.start_ms = window.start_ms.min(now);
            window.end_ms = now;
        }
        Step::Pause { .. } if is_closed => return refused(record, now, "there is nothing to pause"),
        Step::Pause { ttl_ms } => next = paused(record, until(ttl_ms), now),
        Step::Resume => next = in_state(record, EventState::Open),
        Step::Close { grace_ms } => next = closed(record, *grace_ms, now),
        Step::End => next = ended(record, now)?,
    }
    if !matches!(step, Step::SkipSlot { .. }) {
        move_planned(record, &mut next, now)?;
    }
    next.slots.sort_by_key(|window| window.start_ms);
    check_apart(next.slots.iter().filter(|window| now < window.end_ms), &record.timezone)?;
    keep_former_ends(record, &mut next);
    keep_due(record, &mut next, now);
    Ok(next)
}

/// Returns the reason if the event can only be closed and ended.
fn why_frozen(record: &EventRecord) -> Option<&'static str> {
    if record.state == EventState::Ended {
        return Some("its refund has begun, so it can no longer be changed");
    }
    record
        .is_migrated()
        .then_some("it was migrated, and nodes cannot serve its build: reconcile and refund it")
}

/// Returns the event for a cluster restored at `now`. The old cluster may have issued packets after the
/// snapshot was `saved`. So slots that have begun issue no more, and their packets get the full grace period
/// again. An open event is paused, so that operators can first redo any lost changes.
pub fn restored(record: &EventRecord, saved: UnixMs, now: UnixMs) -> EventRecord {
    let mut next = match record.state {
        EventState::Open | EventState::Paused => in_state(record, EventState::Paused),
        EventState::Closed | EventState::Ended => record.clone(),
    };
    let mut openable = record.clone();
    for (window, openable) in next.slots.iter_mut().zip(&mut openable.slots) {
        if now < window.start_ms {
            continue;
        }
        if saved <= record.tickets_end(window) {
            openable.end_ms = openable.end_ms.max(now);
        }
        window.end_ms = window.end_ms.min(saved.max(window.start_ms));
    }
    keep_former_ends(&openable, &mut next);
    next.steering.restored_ms = Some(now);
    next.steering.version += 1;
    // It answers nobody's request.
    next.steering.operations.push(String::new());
    next
}

/// Returns a restored event in which these slots count as begun before the restore, and so are over. The old
/// cluster may have moved them forward after the snapshot. `None` if that changes nothing.
pub fn with_slots_run(record: &EventRecord, slots: &BTreeSet<SlotNo>) -> Option<EventRecord> {
    let restored = record.steering.restored_ms?;
    let mut next = record.clone();
    for window in next.slots.iter_mut().filter(|it| slots.contains(&it.slot) && it.start_ms > restored) {
        window.start_ms = restored;
        window.end_ms = restored;
    }
    if next == *record {
        return None;
    }
    next.slots.sort_by_key(|window| window.start_ms);
    keep_former_ends(record, &mut next);
    next.steering.version += 1;
    next.steering.operations.push(String::new());
    Some(next)
}

fn check_times(step: &Step, now: UnixMs) -> Result<()> {
    match *step {
        Step::SetRules { ttl_ms: Some(ms), .. } | Step::Pause { ttl_ms: Some(ms) } => {
            check_span("the ttl", 1, ms)
        }
        Step::Close { grace_ms: Some(ms) } => check_span("the grace period", 0, ms),
        Step::MoveSlot { start_ms: at, .. } | Step::ExtendSlot { end_ms: at, .. } => {
            check_span("the time from now to a slot's start or end", 0, at.0.saturating_sub(now.0))
        }
        _ => Ok(()),
    }
}

fn check_promises(
    rules: &BTreeMap<String, String>,
    record: &EventRecord,
    roster: &Roster,
    now: UnixMs,
) -> Result<()> {
    sponsors::check(rules, record, roster, now)?;
    for kind in LimitKind::ALL {
        let wanted = rules.get(kind.rule_key()).and_then(|value| value.parse().ok());
        wanted.map_or(Ok(()), |wanted| check_limit(kind, wanted, roster))?;
    }
    let known: Vec<&str> = roster.consolations.iter().map(|entry| entry.page.as_str()).collect();
    let mut pages = rules.keys().filter_map(|key| page_of(key));
    if let Some(page) = pages.find(|page| !known.contains(page)) {
        let message = format!("the plan has no page {page}; its pages are {}", known.join(", "));
        return Err(OpError::new(ErrorKind::NotFound, message));
    }
    Ok(())
}

/// Checks that a rule lowers a limit of the plan. Without one, the packets that users have opened so far were
/// not counted.
fn check_limit(kind: LimitKind, wanted: u32, roster: &Roster) -> Result<()> {
    let rule = kind.rule_key();
    match roster.user_limits().of(kind) {
        Some(planned) => ErrorKind::Invalid.unless(wanted <= planned, || {
            let each = match kind {
                LimitKind::Event => String::new(),
                kind => format!(" per {}", kind.name()),
            };
            format!(
                "a user can open {planned} packets{each}, as the plan says; {rule} can be lowered, not raised"
            )
        }),
        None => ErrorKind::Invalid.unless(kind == LimitKind::Event, || {
            let key = kind.script_key();
            format!(
                "{rule} lowers {key}, which the script of this event does not set: use claims_per_user_max"
            )
        }),
    }
}

/// Returns the time between two moments of a slot, each by default the slot's own. `Invalid` for any other
/// time.
fn part(
    window: &SlotWindow,
    [start, end]: [Option<UnixMs>; 2],
    now: UnixMs,
    timezone: &str,
) -> Result<Range<UnixMs>> {
    let part = start.unwrap_or(window.start_ms)..end.unwrap_or(window.end_ms);
    let is_within = window.start_ms <= part.start && part.end <= window.end_ms && !part.is_empty();
    let [from, until, start, end] =
        [part.start, part.end, window.start_ms, window.end_ms].map(|at| local_time(at, timezone));
    let slot = &window.id;
    ErrorKind::Invalid.unless(is_within, || {
        format!("{from} to {until} is not within slot {slot}, which runs from {start} to {end}")
    })?;
    ErrorKind::Refused.unless(now < part.end, || format!("{from} to {until} is in the past"))?;
    Ok(part)
}

/// Moves rules that were planned for a time in a slot along with the slot.
fn move_planned(record: &EventRecord, next: &mut EventRecord, now: UnixMs) -> Result<()> {
    for was in &record.slots {
        let Some(is) = next.slots.iter().find(|is| is.slot == was.slot && *is != was) else { continue };
        let was = was.start_ms..was.end_ms;
        let is = is.start_ms..is.end_ms;
        let moved = next.steering.rules.moved(now, was, is);
        next.steering.rules = moved.map_err(|error| remedy(&error, &record.timezone))?;
    }
    Ok(())
}

/// Checks that slots follow each other. `Invalid`, naming two that overlap.
pub(crate) fn check_apart<'a>(slots: impl Iterator<Item = &'a SlotWindow>, timezone: &str) -> Result<()> {
    let mut last: Option<&SlotWindow> = None;
    for slot in slots {
        if let Some(earlier) = last.replace(slot)
            && slot.start_ms < earlier.end_ms
        {
            let [end, start] = [earlier.end_ms, slot.start_ms].map(|at| local_time(at, timezone));
            let what = format!("slots {} and {} overlap: {end} is after {start}", earlier.id, slot.id);
            let message = format!("{what}; move one of them first");
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
    }
    Ok(())
}

fn refused<T>(record: &EventRecord, now: UnixMs, why: &str) -> Result<T> {
    let message = format!("event {} is {}: {why}", title_of(record), record.state_at(now).name());
    Err(OpError::new(ErrorKind::Refused, message))
}

fn in_state(record: &EventRecord, state: EventState) -> EventRecord {
    let mut next = EventRecord { state, opens_until_ms: None, ..record.clone() };
    next.steering.resumes_ms = None;
    next
}

/// Returns the event in a pause that lasts `until` then, or longer: whoever paused before may have a reason
/// that this caller does not know.
fn paused(record: &EventRecord, until: Option<UnixMs>, now: UnixMs) -> EventRecord {
    let mut next = in_state(record, EventState::Paused);
    next.steering.resumes_ms = match record.state_at(now) {
        EventState::Paused => until.zip(record.steering.resumes_ms).map(|(new, old)| new.max(old)),
        _ => until,
    };
    next
}

/// Returns the event after it was closed. Without a time of its own, a repeated command changes nothing.
fn closed(record: &EventRecord, grace_ms: Option<u64>, now: UnixMs) -> EventRecord {
    match record.state {
        EventState::Ended => return record.clone(),
        EventState::Closed if grace_ms.is_none() || record.is_migrated() => return record.clone(),
        _ => {}
    }
    let grace_ms = if record.is_still_to_come(now) { 0 } else { grace_ms.unwrap_or(record.open_grace_ms) };
    let until = UnixMs(now.0.saturating_add(grace_ms));
    let opens_until_ms = Some(until.min(record.last_ticket_ends()));
    EventRecord { opens_until_ms, ..in_state(record, EventState::Closed) }
}

fn ended(record: &EventRecord, now: UnixMs) -> Result<EventRecord> {
    match record.state {
        EventState::Ended => Ok(record.clone()),
        EventState::Closed if !record.accepts_opens(now) => Ok(in_state(record, EventState::Ended)),
        EventState::Closed => {
            let until = record.opens_until_ms.map(|at| local_time(at, &record.timezone)).unwrap_or_default();
            let why = format!("its packets can be opened until {until}; run the refund after that");
            refused(record, now, &why)
        }
        EventState::Open | EventState::Paused => {
            refused(record, now, "only a closed event can be refunded; run `hongbao deploy close` first")
        }
    }
}

pub fn index_of(event: &EventRecord, id: &str) -> Result<usize> {
    event.slots.iter().position(|window| window.id == id).ok_or_else(|| {
        let known: Vec<&str> = event.slots.iter().map(|window| window.id.as_str()).collect();
        let message =
            format!("event {} has no slot {id}; its slots are {}", title_of(event), known.join(", "));
        OpError::new(ErrorKind::NotFound, message)
    })
}

fn not_over<'a>(event: &'a mut EventRecord, id: &str, now: UnixMs) -> Result<&'a mut SlotWindow> {
    let index = index_of(event, id)?;
    let fix = match movable(event, id, now) {
        Ok(_) => format!("if it was missed, use `hongbao slot move {id}`"),
        Err(_) => "it cannot run again, but `hongbao plan amend` can add a slot".to_owned(),
    };
    let window = &mut event.slots[index];
    ErrorKind::Refused.unless(now < window.end_ms, || {
        let since = local_time(window.end_ms, &event.timezone);
        format!("slot {id} has been over since {since}; {fix}")
    })?;
    Ok(window)
}

/// Refuses a slot that cannot start at another time.
pub(crate) fn check_movable(event: &EventRecord, id: &str, now: UnixMs) -> Result<()> {
    movable(&mut event.clone(), id, now).map(drop)
}

/// Returns a slot that may start at another time. One that was missed may: what nodes claimed of it stays
/// theirs. But a slot that was skipped is over for good, and of one that had begun before a restore nobody
/// knows what is out.
fn movable<'a>(event: &'a mut EventRecord, id: &str, now: UnixMs) -> Result<&'a mut SlotWindow> {
    let index = index_of(event, id)?;
    let window = &event.slots[index];
    let is_over = window.end_ms <= now;
    ErrorKind::Refused.unless(is_over || now < window.start_ms, || {
        format!("slot {id} is already running: to give it more time, use `hongbao slot extend {id} --by 5m`")
    })?;
    ErrorKind::Refused.unless(!event.steering.is_spent(window.slot), || {
        format!("slot {id} cannot run again: an amendment has carried its remaining packets over")
    })?;
    let mut former = event.steering.former_ends.iter().filter(|former| former.slot == window.slot);
    let is_final = former.any(|former| window.end_ms < former.end_ms) || event.may_lack_claims(window.slot);
    ErrorKind::Refused.unless(!is_over || !is_final, || {
        let why = "it was skipped or moved forward, or had begun before the cluster was restored";
        format!("slot {id} cannot run again: {why}. Its remaining packets will be refunded")
    })?;
    Ok(&mut event.slots[index])
}

fn remedy(error: &RuleError, timezone: &str) -> OpError {
    let hint = match error {
        RuleError::Unknown(key) => format!("; did you mean {}?", nearest(&KEYS.map(|(key, _)| key), key)),
        RuleError::Planned { during, .. } => {
            let [start, end] = [during.start, during.end].map(|at| local_time(at, timezone));
            let remedy =
                "choose another time, or first set the rule without a time, which cancels what was planned";
            format!(", from {start} to {end}: {remedy}")
        }
        RuleError::Value { .. } | RuleError::TooMany { .. } => String::new(),
    };
    OpError::new(ErrorKind::Invalid, format!("{error}{hint}"))
}

/// Keeps the latest end that each slot ever had: tickets were given out under it.
fn keep_former_ends(record: &EventRecord, next: &mut EventRecord) {
    for window in &record.slots {
        let ends_earlier =
            next.slots.iter().any(|then| then.slot == window.slot && then.end_ms < window.end_ms);
        let former = &mut next.steering.former_ends;
        match former.iter_mut().find(|former| former.slot == window.slot) {
            Some(former) => former.end_ms = former.end_ms.max(window.end_ms),
            None if ends_earlier => former.push(FormerEnd { slot: window.slot, end_ms: window.end_ms }),
            None => {}
        }
    }
}

/// Notes how much of the running slot is out, if what is left will become due in another way.
fn keep_due(record: &EventRecord, next: &mut EventRecord, now: UnixMs) {
    let Some(window) = record.running(now).filter(|_| next != record) else { return };
    let Some(then) = next.slots.iter().find(|then| then.slot == window.slot) else { return };
    let goes_on = record.issues(now) && next.issues(now);
    if goes_on && Pace::new(record, window) == Pace::new(next, then) {
        return;
    }
    let share_ppb = due_share(record, window, now).ppb();
    note_due(next, DueShare { slot: window.slot, at_ms: now, share_ppb });
}

fn note_due(event: &mut EventRecord, due: DueShare) {
    event.steering.due.retain(|earlier| earlier.slot != due.slot);
    event.steering.due.push(due);
}

/// Describes each difference between two versions of an event, from `now` on.
pub fn differences(before: &EventRecord, after: &EventRecord, now: UnixMs) -> Vec<String> {
    let time = |at: UnixMs| local_time(at, &after.timezone);
    let change = |what: &str, [before, after]: [String; 2]| {
        (before != after).then(|| format!("{what}: {before} -> {after}"))
    };
    let mut said: Vec<String> = Vec::new();
    said.extend(change("state", [before, after].map(|event| standing(event, now))));
    for window in &after.slots {
        let times = |event: &EventRecord| {
            let window = event.slots.iter().find(|own| own.slot == window.slot);
            window.map_or_else(String::new, |own| format!("{} to {}", time(own.start_ms), time(own.end_ms)))
        };
        said.extend(change(&format!("slot {}", window.id), [before, after].map(times)));
    }
    let courses = [before, after].map(|event| event.steering.rules.courses(now));
    let keys: BTreeSet<&String> = courses.iter().flat_map(BTreeMap::keys).collect();
    for key in keys {
        let course = |courses: &BTreeMap<String, Vec<(UnixMs, Value)>>| {
            let course = courses.get(key).map_or(&[][..], Vec::as_slice);
            let Some(((_, first), later)) = course.split_first() else { return value_text(&Value::Null) };
            let later = later
                .iter()
                .map(|(from, value)| format!(", then {} from {}", value_text(value), time(*from)));
            value_text(first) + &later.collect::<String>()
        };
        said.extend(change(key, [&courses[0], &courses[1]].map(course)));
    }
    said
}

fn standing(event: &EventRecord, now: UnixMs) -> String {
    let state = event.state_at(now);
    let time = |at| local_time(at, &event.timezone);
    let until = match state {
        EventState::Paused => event.steering.resumes_ms.map(|at| format!(" until {}", time(at))),
        EventState::Closed => event.opens_until_ms.map(|at| format!(", opens until {}", time(at))),
        EventState::Open | EventState::Ended => None,
    };
    format!("{}{}", state.name(), until.unwrap_or_default())
}

#[cfg(test)]
pub(crate) mod tests;

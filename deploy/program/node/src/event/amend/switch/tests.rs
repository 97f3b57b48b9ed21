//! Which times and rules an event has after a switch, and when it is too late for one.

use serde_json::{Value, from_value, json};
use ticket::control::EventState;

use super::*;
use crate::event::steer::tests::event;

/// Returns a manifest with these slots, each as number, id and planned start. Slots last 100 ms. The event of
/// the tests runs `s` from 100 and `t` from 300, whatever was planned.
fn manifest(slots: &[(u16, &str, u64)], windows: Value, is_amended: bool) -> Manifest {
    let digest = "02".repeat(32);
    let instant = json!({ "min_fen": 0, "count": 0, "amount_fen": 0, "size_bytes": 0, "digest": digest });
    let slot = |(no, id, start): &(u16, &str, u64)| json!({ "slot": no, "id": id, "start_ms": start, "end_ms": start + 100, "count": 0 });
    let amendment = json!({
        "id": "03".repeat(8), "made_ms": 0, "base": digest, "scheme": "B", "next_file": 0, "next_slot": 9,
        "first_packet": 0, "minted": { "count": 0, "amount_fen": 0 }, "instant": instant, "carried": [],
        "changes": { "packets": [], "deposits": [], "terms": [] },
    });
    let manifest = json!({
        "format": 1, "event": "e", "scheme": if is_amended { "B" } else { "A" }, "build": "01".repeat(16),
        "budget_digest": digest, "script_digest": digest, "claims_per_user_max": 0, "claims_per_merchant_max": 0,
        "open_grace_ms": 0, "key_count": 0, "key_budget_fen": 0, "count": 0, "amount_fen": 0, "instant": instant,
        "slots": slots.iter().map(slot).collect::<Vec<_>>(), "consolations": [], "batches": [], "keys": [],
        "files": [], "windows": windows, "amendments": if is_amended { json!([amendment]) } else { json!([]) },
    });
    from_value(manifest).expect("a manifest")
}

fn original() -> Manifest {
    manifest(&[(0, "s", 5_000), (1, "t", 6_000)], json!([]), false)
}

fn apply(earlier: &Manifest, amended: &Manifest, record: &EventRecord, now: u64) -> Result<EventRecord> {
    applied(record, earlier, (amended, Digest::of(b"amended")), UnixMs(now))
}

fn starts(event: &EventRecord) -> Vec<(&str, u64)> {
    event.slots.iter().map(|window| (&*window.id, window.start_ms.0)).collect()
}

#[test]
fn unchanged_slots_keep_their_times_and_taking_back_restores_the_others() {
    let record = event(EventState::Open, None);
    let amended = manifest(&[(0, "s", 5_000), (3, "u", 700)], json!([]), true);
    let next = apply(&original(), &amended, &record, 150).expect("slot s runs, and stays");
    assert_eq!((starts(&next), &*next.scheme), (vec![("s", 100), ("u", 700)], "B"));
    assert_eq!((next.edition(), next.manifest), (amended.edition(), Digest::of(b"amended")));

    let back = undone(&next, &original(), &amended, UnixMs(299)).expect("nothing has begun");
    assert_eq!(
        (&back.slots, back.manifest, back.edition()),
        (&record.slots, record.manifest, record.edition())
    );
    assert_eq!([&record, &next, &back].map(|event| event.steering.switches()), [0, 1, 2]);
    let late = undone(&next, &original(), &amended, UnixMs(300)).expect_err("slot t would have begun");
    assert!(late.message.contains("too late"), "{late}");
}

#[test]
fn a_change_of_the_tax_can_be_taken_back_only_in_its_own_month() {
    const FEBRUARY_MS: u64 = 40 * 86_400_000;
    let mut amended = manifest(&[(0, "s", 5_000), (1, "t", 6_000)], json!([]), true);
    let record = event(EventState::Open, None);
    let next = apply(&original(), &amended, &record, 150).expect("no slot changes");
    undone(&next, &original(), &amended, UnixMs(FEBRUARY_MS)).expect("it changes no tax");

    let tax = json!({ "sponsor_id": null, "what": "tax", "before": { "text": "12.5%" }, "after": null });
    let changes = &mut amended.amendments[0].changes;
    changes.terms.push(from_value(tax).expect("a change"));
    assert_eq!(changes.tax_rates(), Some([1_250_u32.try_into().ok(), None]));
    undone(&next, &original(), &amended, UnixMs(160)).expect("in its month");
    undone(&next, &original(), &amended, UnixMs(FEBRUARY_MS)).expect_err("January may be filed");
}

#[test]
fn a_slot_that_has_begun_is_past_or_overlaps_is_refused() {
    let record = event(EventState::Open, None);
    for (second, now, expected) in [
        ((1, "t", 900), 300, "slot t would change, but it began"),
        ((1, "t", 240), 250, "slot t would start at"),
        ((1, "t", 199), 150, "slots s and t overlap"),
    ] {
        let amended = manifest(&[(0, "s", 5_000), second], json!([]), true);
        let refusal = apply(&original(), &amended, &record, now).expect_err(expected);
        assert!(refusal.message.contains(expected), "{refusal}");
    }
}

#[test]
fn a_changed_window_replaces_the_former_one_and_leaves_the_operators_rules() {
    let slots = [(0, "s", 5_000), (1, "t", 6_000)];
    let window = |from: u64, percent: &str| json!([{ "slot": 1, "start_ms": from, "end_ms": from + 50, "rules": { "nothing_percent": percent } }]);
    let earlier = manifest(&slots, window(6_000, "30"), false);
    let amended = manifest(&slots, window(6_050, "70"), true);
    let mut record = event(EventState::Open, None);
    let own = [("pace_percent".to_owned(), "50".to_owned())].into();
    let rules = record.steering.rules.planned(&own, UnixMs(0), UnixMs(300)..UnixMs(400)).expect("planned");
    record.steering.rules =
        with_windows(rules, &record, &earlier.slots, &earlier.windows, UnixMs(0)).expect("planned");
    let seen = |event: &EventRecord| {
        [320, 370, 400]
            .map(|at| event.steering.rules.at(UnixMs(at)))
            .map(|it| (it.nothing_percent, it.pace_percent))
    };
    let next = apply(&earlier, &amended, &record, 150).expect("applied");
    assert_eq!(seen(&next), [(0, 50), (70, 50), (0, 100)]);
    assert_eq!(seen(&undone(&next, &earlier, &amended, UnixMs(160)).expect("undone")), seen(&record));
}

/// Amends the event at 160 to these slots, and restores a snapshot of 150 at 350.
fn reinstate(slots: &[(u16, &str, u64)], tamper: impl FnOnce(&mut EventRecord)) -> Result<EventRecord> {
    let amended = manifest(slots, json!([]), true);
    let record = EventRecord { manifest: amended.amendments[0].base, ..event(EventState::Open, None) };
    let mut lost = apply(&original(), &amended, &record, 160).expect("applied");
    tamper(&mut lost);
    let restored = steer::restored(&record, UnixMs(150), UnixMs(350));
    reinstated(&restored, &lost, &amended, UnixMs(150), UnixMs(350))
}

#[test]
fn a_reinstated_slot_runs_only_if_it_had_not_begun_under_the_amendment() {
    let next = reinstate(&[(0, "s", 5_000), (3, "u", 220), (1, "t", 900)], |_| {}).expect("reinstated");
    let times: Vec<_> = next.slots.iter().map(|it| (&*it.id, it.start_ms.0, it.end_ms.0)).collect();
    assert_eq!(times, [("s", 100, 150), ("u", 220, 220), ("t", 900, 1_000)]);
    assert!(next.may_lack_claims(SlotNo(3)));
    assert!(next.tickets_end(&next.slots[1]) >= UnixMs(350));
    assert_eq!(next.state, EventState::Paused);
    assert_eq!(next.manifest, Digest::of(b"amended"));
}

#[test]
fn a_lost_event_that_contradicts_its_manifest_is_not_reinstated() {
    let slots = [(0, "s", 5_000), (1, "t", 900)];
    let unsigned = reinstate(&slots, |lost| lost.steering.amendments.clear());
    assert_eq!(unsigned.expect_err("no amendment").kind, ErrorKind::Invalid);
    let doubled = reinstate(&slots, |lost| lost.slots.push(lost.slots[1].clone()));
    assert_eq!(doubled.expect_err("a slot twice").kind, ErrorKind::Invalid);
}

#[test]
fn only_an_event_with_published_terms_needs_a_reason_to_take_from_users() {
    let campaign = from_value(json!({ "terms": { "organiser": "Aurora" } })).unwrap();
    let published = Manifest { campaign, ..original() };
    let amended = manifest(&[(0, "s", 5_000)], json!([]), true);
    justification(&original(), &amended, "").unwrap();
    justification(&published, &published, "").unwrap();
    let refusal = justification(&published, &amended, " ").unwrap_err();
    assert!(refusal.message.contains("this takes from users"), "{refusal}");
    assert_eq!(justification(&published, &amended, "storm").unwrap(), "storm");
}

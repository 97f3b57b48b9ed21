//! The whole event, as `make demo` plays it but smaller: with the loss of a zone and without.
//!
//! How much of a slot reaches users depends on the machine. Only the benchmarks here judge it; the simulator does so
//! on its own time (I14).

use std::fs;

use serde_json::Value;
use tests::{free_base_port, hongbao, path};

/// A crowd that leaves the machine to other tests, and most packets to their sponsors.
const SMALL_CROWD: &str = "--users 5000 --rate 600 --slot 4";
/// A crowd that asks for more packets than there are.
const LARGE_CROWD: &str = "--users 20000 --rate 3000 --slot 20";
const INVARIANT_BROKEN: i32 = 11;
const OPENED_PERCENT_MIN: u64 = 95;

fn demo(crowd: &str, fault: &str) -> Value {
    let dir = tempfile::tempdir().expect("tempdir");
    let file = dir.path().join("report.json");
    let port = free_base_port();
    let line = format!("demo {crowd} --fault {fault} --base-port {port} --report {} -o json", path(&file));
    let ran = hongbao(&line.split(' ').collect::<Vec<_>>());
    let printed = ran.json();
    assert!(ran.err.contains("in the console: http://127.0.0.1:"), "{}", ran.err);
    ran.expect(if printed["ok"] == true { 0 } else { INVARIANT_BROKEN });
    let written: Value = serde_json::from_slice(&fs::read(&file).expect("the report")).expect("JSON");
    assert_eq!(printed, written);
    written
}

fn number(report: &Value, pointer: &str) -> u64 {
    report
        .pointer(pointer)
        .and_then(Value::as_u64)
        .unwrap_or_else(|| panic!("{pointer} is no number in {report}"))
}

/// Checks that the unreported packets are the whole difference between the two tables.
fn check_zones_against_slots(report: &Value) {
    let zones = report["zones"].as_array().expect("a list");
    let by_zone = |field| zones.iter().map(|zone| number(zone, field)).sum::<u64>();
    let unreported = number(report, "/packets/issued_unreported");
    assert_eq!(by_zone("/skipped"), number(report, "/packets/skipped") + unreported);
    assert_eq!(by_zone("/issued") + unreported, number(report, "/packets/issued"));
}

fn check_invariants(report: &Value) {
    let verdicts = report["invariants"].as_array().expect("a list");
    assert_eq!(verdicts.len(), 8);
    for verdict in verdicts {
        assert_eq!(verdict["held"], true, "{verdict:#}");
    }
}

fn check(report: &Value) {
    check_invariants(report);
    check_zones_against_slots(report);
    assert_eq!(number(report, "/budget_fen"), 5_290_756);
    let parts = ["/credited_fen", "/pending_fen", "/refunded_fen", "/unissued_fen"];
    assert_eq!(parts.iter().map(|part| number(report, part)).sum::<u64>(), 5_290_756);
    assert_eq!((number(report, "/pending_fen"), number(report, "/unissued_fen")), (0, 0));
    assert_eq!(number(report, "/paid_fen"), number(report, "/credited_fen"));
    assert_eq!(number(report, "/wallet_fen"), number(report, "/credited_fen"));
    for zero in ["/mismatches", "/opens/lost", "/claims/double", "/thefts/succeeded"] {
        assert_eq!(number(report, zero), 0, "{zero}");
    }
    for positive in ["/opens/acked", "/shakes", "/claims/total", "/packets/credited", "/thefts/tried"] {
        assert!(number(report, positive) > 0, "{positive}");
    }
}

fn check_packets_went_out(report: &Value) {
    for slot in report["slots"].as_array().expect("a list") {
        let opened = number(slot, "/opened");
        let planned = number(slot, "/planned");
        assert!(opened * 100 >= planned * OPENED_PERCENT_MIN, "too few packets reached a user: {slot}");
    }
}

#[test]
fn an_event_survives_the_loss_of_a_zone() {
    let report = demo(SMALL_CROWD, "zone-kill");
    check(&report);
    assert_eq!(report["zone_failed"], "b");
}

#[test]
#[ignore = "long: a second whole demo"]
fn an_event_without_faults_ends_to_the_fen() {
    let report = demo(SMALL_CROWD, "none");
    check(&report);
    assert_eq!(report["zone_failed"], Value::Null);
    assert_eq!(number(&report, "/packets/skipped"), 0);
}

#[test]
#[ignore = "long: takes the whole machine"]
fn the_other_zones_hand_out_the_files_of_a_lost_zone() {
    let report = demo(LARGE_CROWD, "zone-kill");
    check(&report);
    assert_ne!(number(&report, "/claims/taken_over"), 0);
}

#[test]
#[ignore = "bench: real time"]
fn bench_packets_go_out_in_their_slots() {
    let report = demo(LARGE_CROWD, "none");
    check(&report);
    check_packets_went_out(&report);
}

#[test]
#[ignore = "bench: real time"]
fn bench_a_lost_zone_costs_one_claim_at_most() {
    let report = demo(LARGE_CROWD, "zone-kill");
    check(&report);
    check_packets_went_out(&report);
    for slot in report["slots"].as_array().expect("a list") {
        // The release of 0.4 s, in a slot of 20 s. Claims are larger on a slow machine.
        let claim = number(slot, "/planned") / 50;
        assert!(number(slot, "/skipped") <= claim, "a lost zone keeps one claim at most: {slot}");
    }
}

//! Fits events of many shapes into every shipped drill.

use super::*;
use crate::drill::tests::parse;
use crate::drill_files::SHIPPED;
use crate::schedule::validate;

const SPRING_BUDGET: &str = include_str!("../../../../deploy/events/spring/budget.csv");
const SPRING_SCRIPT: &str = include_str!("../../../../deploy/events/spring/script.toml");
const HEADER: &str =
    "batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,funded_on\n";

fn plan_of(budget: &[u8], script: &str) -> Plan {
    let parsed = plan::parse(("budget.csv", budget.to_vec()), ("script.toml", script.into()));
    parsed.unwrap_or_else(|errors| panic!("{errors}\n{script}"))
}

fn spring() -> Plan {
    plan_of(SPRING_BUDGET.as_bytes(), SPRING_SCRIPT)
}

/// Returns an event of equal batches, with a slot of an hour for each share.
fn event(batches: u32, packets_each: u64, shares: &[u32]) -> Plan {
    let row = |id| {
        format!(
            "{id},{id},Sponsor {id},ESC-{id},logo,{packets_each},{packets_each},0.10,5.00,lucky,2027-01-01\n"
        )
    };
    let budget = HEADER.to_owned() + &(1..=batches).map(row).collect::<String>();
    let mut script =
        "[event]\nid = \"e\"\nname = \"E\"\ntimezone = \"UTC\"\nclaims_per_user = 3\n".to_owned();
    script += "[seal]\nkey_budget_yuan = \"250000.00\"\n[[scheme]]\nid = \"A\"\n";
    script.extend((0..).zip(shares).map(|(hour, share): (u32, _)| format!("share.logo.s{hour} = {share}\n")));
    for hour in 0..shares.len() {
        let time = |hour: usize| format!("\"2027-02-05T{hour:02}:00:00\"");
        script += &format!("[[slot]]\nid = \"s{hour}\"\nstart = {}\nend = {}\n", time(hour), time(hour + 1));
    }
    plan_of(budget.as_bytes(), &script)
}

/// A power cut in the third of four slots, with a command during it and one in the next slot.
const OUTAGE: &str = r#"
    title = "T"
    fault = [{ at = "slot 3 + 2 s", for = "10 s", kind = "power-cut", where = ["b"] }]
    command = [
        { at = "slot 3 + 4 s", order = { failover = "b" } },
        { at = "slot 4 + 6 s", order = { restore = "b" } },
    ]"#;

/// Fits an event into a drill, given its name or its text.
fn fit(drill: &str, plan: &Plan, slot: Option<&str>) -> Result<Drill, String> {
    let text = SHIPPED.iter().find(|(name, _)| *name == drill).map_or(drill, |(_, text)| text);
    parse(text).expect("a valid drill").with_event(Choice { plan, scheme: "A", slot })
}

fn scale(drill: &str, plan: &Plan, slot: Option<&str>) -> EventScale {
    fit(drill, plan, slot).expect("it fits").event.expect("an event").scale
}

#[test]
fn every_shipped_drill_takes_events_of_any_size_and_the_planner_accepts_what_is_simulated() {
    let plans = [
        spring(),
        event(1, 1, &[100]),
        event(1, 600, &[0, 100, 0]),
        event(200, 500_000, &[5; 20]),
        event(2, 5_000_000_000, &[1, 1, 1, 1, 1, 1, 1, 93]),
    ];
    for ((name, text), plan) in SHIPPED.iter().flat_map(|drill| plans.iter().map(move |plan| (drill, plan))) {
        let length_max_ms = parse(text).expect("a valid drill").length_ms().max(90_000);
        let drill = fit(name, plan, None).expect("it fits");
        assert!(validate(&drill.schedule, &drill.scene()).is_empty(), "{name}");
        let OwnEvent { inputs, scale } = drill.event.expect("an event");
        for inputs in [&inputs.reduced(), &inputs] {
            assert_eq!(plan_of(&inputs.budget_csv(), &inputs.script).budget.count(), inputs.packets());
        }
        let real: u64 = scale.slots.iter().map(|slot| slot.packets).sum();
        assert_eq!(inputs.packets(), real.div_ceil(scale.packet_divisor), "{name}: {scale:?}");
        assert!(inputs.packets() <= PACKETS_PER_SECOND_MAX * length_max_ms / 1_000, "{name}: {scale:?}");
        assert!(drill.setting.ends_ms <= length_max_ms, "{name}: {scale:?}");
    }
}

#[test]
fn the_drill_strikes_the_busiest_slot_as_long_after_its_start_as_the_file_says() {
    let drill = fit(OUTAGE, &spring(), None).expect("it fits");
    let scale = &drill.event.as_ref().expect("an event").scale;
    assert_eq!(scale.slots.len(), 4);
    assert_eq!(scale.struck_slot, "2230-main-rain");
    let main_rain_ms = drill.setting.slots.starts_ms()[2];
    let fault = &drill.schedule.faults[0];
    assert_eq!(fault.from_ms..fault.to_ms, main_rain_ms + 2_000..main_rain_ms + 12_000);
    assert_eq!(drill.schedule.commands[0].at_ms, main_rain_ms + 4_000);
}

#[test]
fn the_real_slots_add_up_to_the_budget() {
    let scale = scale("key-leak", &spring(), None);
    assert_eq!(scale.slots.iter().map(|slot| slot.packets).sum::<u64>(), scale.packets);
    assert_eq!(ticket::money::sum(scale.slots.iter().map(|slot| slot.total_fen)), Some(scale.total_fen));
}

#[test]
fn a_drill_about_the_activation_begins_with_the_first_slot() {
    assert_eq!(scale("late-start", &spring(), None).struck_slot, "1900-warm-up");
}

#[test]
fn a_long_script_is_simulated_around_the_slot_that_the_operator_names() {
    let scale = scale(OUTAGE, &event(1, 1_000_000, &[5; 20]), Some("s12"));
    let ids: Vec<&str> = scale.slots.iter().map(|slot| &*slot.id).collect();
    assert_eq!(ids, ["s10", "s11", "s12", "s13"]);
    assert_eq!(scale.sentences(Language::English)[1], "Slots: 4 of 20. The drill begins with slot s12.");
}

#[test]
fn a_fault_does_not_outlast_a_slot_that_is_really_longer() {
    let drill = fit(OUTAGE, &spring(), None).expect("it fits");
    let scale = drill.event.expect("an event").scale;
    let lengths_ms: Vec<u64> = scale.slots.iter().map(|slot| slot.simulated_ms).collect();
    assert_eq!(lengths_ms, [10_000, 10_000, 21_000, 10_000]);
    assert_eq!(scale.slots[2].id, scale.struck_slot);
}

#[test]
fn the_report_warns_if_scaling_drops_the_large_prizes() {
    let warns = |plan: &Plan| {
        scale("key-leak", plan, None).sentences(Language::English).iter().any(|it| it.starts_with("Money:"))
    };
    assert!(!warns(&spring()));
    let mut plan = event(2, 100_000, &[100]);
    let prize = &mut plan.budget.batches[1];
    prize.count = 1;
    prize.max = prize.total;
    assert!(warns(&plan));
}

#[test]
fn a_single_slot_lasts_until_the_zone_is_restored() {
    let drill = fit(OUTAGE, &event(1, 600, &[100]), None).expect("it fits");
    assert_eq!(drill.event.expect("an event").scale.slots[0].simulated_ms, 21_000);
    assert!(drill.schedule.commands[1].at_ms < drill.setting.slots.end_ms());
}

#[test]
fn an_unknown_slot_is_answered_with_the_nearest() {
    let refusal = fit(OUTAGE, &spring(), Some("2230-main")).expect_err("no such slot");
    assert_eq!(refusal, "the script has no slot \"2230-main\": did you mean \"2230-main-rain\"?");
}

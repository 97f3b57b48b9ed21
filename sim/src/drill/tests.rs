//! Tests the shipped drills, and provides a sample story for the golden reports.

use std::collections::BTreeMap;

use ticket::money::{Fen, Tally};
use world::ZoneId;

use super::lanes::{Condition, Spell};
use super::left_behind::{LeftBehind, SlotRest};
use super::own_event::{EventScale, RealSlot};
use super::story::{Band, Story};
use super::users::{Calls, Symptom, Symptomatic, Users, ZoneCalls};
use super::{Drill, advice, parse_for};
use crate::drill_files::SHIPPED;
use crate::history::doors::{Doors, Part, ZoneChange};
use crate::history::{Moments, OperatorCall, OperatorHistory, OperatorReply, Outcome};
use crate::oracle::Findings;
use crate::schedule::{Expect, Order};

pub fn parse(text: &str) -> Result<Drill, Vec<String>> {
    parse_for(text, None)
}

/// Compares a text with a file of `golden/`; `HONGBAO_BLESS=1` writes the file.
pub fn golden(name: &str, text: &str) {
    let path = format!("{}/src/drill/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("HONGBAO_BLESS").is_some() {
        std::fs::write(&path, text).expect("a writable source tree");
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        text == expected,
        "not what {path} says; look at it, and run with HONGBAO_BLESS=1 if it is right:\n{text}"
    );
}

/// Returns a story with everything in it that can be shown.
pub fn sample(broken: bool) -> Story {
    let text = r#"
        title = "A zone is slow, and then loses power"
        title_zh = "一个可用区先变慢，后断电"
        about = "The operator fails it over."
        about_zh = "运维将它切出。"
        seed = 16
        fault = [
            { at = "20 s", for = "14 s", kind = "slow-disk", where = ["b"], amount = 900 },
            { at = "34 s", for = "5 s", kind = "power-cut", where = ["b"], amount = 100 },
        ]"#;
    let drill = parse(text).expect("a drill");
    let mut story = Story::new(&drill, drill.seed, 60_000);
    let slots = drill.setting.slots;
    let band = |(number, from_ms): (u32, u64)| Band {
        name: format!("s{number}"),
        from_ms,
        to_ms: from_ms + slots.length_ms,
    };
    story.slots((1..).zip(slots.starts_ms()).map(band));
    let mut moments = Moments::default();
    let mut commands = OperatorHistory::default();
    let done = |said: &str| Outcome::Done(OperatorReply { changed: true, said: said.to_owned() });
    let zone = "b".parse().expect("a zone");
    for (at_ms, order, outcome) in [
        (30_100, Order::Failover(zone), Outcome::Refused("<a guard> & a reason".to_owned())),
        (31_000, Order::Failover(zone), done("zone b is failed over")),
        (44_000, Order::Restore(zone), done("zone b is restored")),
    ] {
        let id = commands.invoke(moments.next(at_ms), 0, None, OperatorCall { order, expect: Expect::Any });
        commands.finish(moments.next(at_ms + 50), id, outcome);
    }
    story.commands(&commands);
    story.steps = advice::steps(&drill, &commands);
    sample_zones(&mut story, zone);
    story.scale.event = Some(sample_scale());
    story.users = sample_users(zone);
    story.left_behind = Some(sample_rest());
    let mut minted = Findings::new("I1", "minted amounts and counts equal the budget");
    minted.checked();
    let mut lost = Findings::new("I7", "what was acknowledged is there");
    lost.must(!broken, Some(moments.next(52_000)), || "message <m-17> was acknowledged & lost".to_owned());
    story.verdicts(vec![
        minted.verdict(|_| "1,508 records minted as ordered".to_owned()),
        lost.verdict(|_| "312 acknowledged writes and messages are there".to_owned()),
        Findings::new("I9", "an island serves nobody").verdict(|_| String::new()).or_nothing_to_see(),
    ]);
    story.faults = BTreeMap::from([("operator".to_owned(), 2), ("power-cut".to_owned(), 1)]);
    story.replay = "hongbao drill replay sample.toml --seed 16".to_owned();
    story
}

/// Lets one zone go through every condition, while the others serve.
fn sample_zones(story: &mut Story, struck: ZoneId) {
    use Condition::{Degraded, HalfAlive, Lost, Serving};
    let changes = [(0, Serving), (25, HalfAlive), (30, Degraded), (34, Lost), (41, Serving), (60, Serving)];
    for zone in story.zones.clone() {
        let changes = if zone == struck { &changes[..] } else { &[(0, Serving), (60, Serving)] };
        let spell = |pair: &[(u64, Condition)]| Spell {
            zone,
            from_ms: pair[0].0 * 1_000,
            to_ms: pair[1].0 * 1_000,
            condition: pair[0].1,
        };
        story.add_spells(changes.windows(2).map(spell).collect());
    }
    story.add_closure(struck, 31_200..44_200);
    let change = |seen_ms, part| ZoneChange { revision: 0, seen_ms, zone: struck, part };
    let records = vec![change(31_050, Part::FailedOver), change(44_050, Part::Active)];
    story.add_failovers(struck, &Doors { records, ..Doors::default() });
}

pub fn sample_scale() -> EventScale {
    let id = "rain".to_owned();
    let total_fen = Fen::new(75_000_000);
    let slot = RealSlot { id, packets: 600_000, total_fen, length_ms: 1_800_000, simulated_ms: 10_000 };
    EventScale {
        event: "gala".to_owned(),
        scheme: "A".to_owned(),
        packets: 1_500_000,
        total_fen: Fen::new(188_468_958),
        slot_count: 9,
        struck_slot: slot.id.clone(),
        slots: vec![slot],
        packet_divisor: 2_000,
        simulated_packets: 300,
        simulated_fen: Fen::new(37_500),
        simulated_users: 7_200,
        windows: 1,
    }
}

fn sample_users(zone: ZoneId) -> Users {
    let spell = |symptom, from_ms, to_ms| Symptomatic { zone, symptom, from_ms, to_ms };
    let shakes = Calls { count: 5_120, slow: 0, failed: 2, longest_ms: 31 };
    let opens = Calls { count: 297, slow: 4, failed: 0, longest_ms: 3_080 };
    Users {
        affected_ms: 15_080,
        spells: vec![spell(Symptom::Opens, 29_020, 32_100), spell(Symptom::NoPackets, 30_000, 44_100)],
        shakes,
        opens,
        zones: vec![ZoneCalls { zone, shakes, opens }],
    }
}

fn sample_rest() -> LeftBehind {
    let simulated = Tally { count: 3, fen: Fen::new(412) };
    let estimate = Some(Tally { count: 6_000, fen: Fen::new(750_000) });
    let slots = vec![SlotRest { slot: "rain".to_owned(), planned: 300, simulated, estimate }];
    LeftBehind { slots, simulated, never_issued: 2, estimate }
}

fn shipped() -> BTreeMap<&'static str, Drill> {
    let drill = |name, text| parse(text).unwrap_or_else(|errors| panic!("{name}: {errors:#?}"));
    SHIPPED.iter().map(|(name, text)| (*name, drill(*name, text))).collect()
}

#[test]
fn the_shipped_drills_can_be_played_and_are_those_an_operator_must_have_seen() {
    let drills = shipped();
    for (name, drill) in &drills {
        assert!(!drill.about.trim().is_empty(), "{name} does not say what to look at");
        assert!(!drill.title_zh.is_ascii(), "{name} has no Chinese title");
        assert_eq!(drill.about.lines().count(), drill.about_zh.lines().count(), "{name}");
        assert_ne!(drill.about, drill.about_zh, "{name} is not explained in Chinese");
    }
    let seen = "zone-kill zone-cut-off island-at-slot-start island-during-failover two-links-down slow-disk queue-backlog key-leak \
                late-sponsor wrong-zone old-zone-returns late-start crowd-in-one-zone mistaken-failover \
                zone-dead-before-start clock-leaps zone-lost-with-nodes-down sleeping-operator half-alive-zone \
                forgotten-failover";
    for must in seen.split_whitespace() {
        assert!(drills.contains_key(must), "{must} is not shipped");
    }
}

#[test]
fn a_drill_at_a_slot_boundary_begins_just_before_it() {
    let drill = &shipped()["island-at-slot-start"];
    assert_eq!(drill.schedule.faults[0].from_ms + 100, drill.scene().slots_ms[1]);
}

#[test]
fn the_example_in_the_documentation_is_a_drill() {
    let page = include_str!("../../../docs/simulation/drills.md");
    let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
    let drill = parse(example.expect("an example")).unwrap_or_else(|errors| panic!("{errors:#?}"));
    // It spells the defaults out.
    let bare = parse("title = \"T\"\n[[command]]\nat = \"0 s\"\norder = { revoke = 1 }\n").expect("a drill");
    assert_eq!(drill.setting, bare.setting);
}

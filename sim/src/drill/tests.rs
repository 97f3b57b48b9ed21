//! Tests the shipped drills, and provides a sample story for the golden reports.

use std::collections::BTreeMap;

use super::story::{Band, Story};
use super::{Drill, parse};
use crate::history::{Moments, OperatorCall, OperatorHistory, OperatorReply, Outcome};
use crate::oracle::Findings;
use crate::schedule::{Expect, Order};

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
    let text = include_str!("../../../deploy/drills/zone-kill.toml");
    let drill = parse(text).expect("a shipped drill");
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
        (31_000, Order::Failover(zone), done("zone b is failed over from slot 3 on")),
        (44_000, Order::Restore(zone), done("zone b has its files back from slot 5 on")),
    ] {
        let id = commands.invoke(moments.next(at_ms), 0, None, OperatorCall { order, expect: Expect::Any });
        commands.finish(moments.next(at_ms + 50), id, outcome);
    }
    story.commands(&commands);
    let mut minted = Findings::new("I1", "minted amounts and counts equal the budget");
    minted.checked();
    let mut lost = Findings::new("I7", "what was acknowledged is there");
    lost.must(!broken, Some(moments.next(52_000)), || "message <m-17> was acknowledged & lost".to_owned());
    story.verdicts(vec![
        minted.verdict(|_| "1,508 records minted as ordered".to_owned()),
        lost.verdict(|_| "312 acknowledged writes and messages are there".to_owned()),
    ]);
    story.faults = BTreeMap::from([("operator".to_owned(), 2), ("power-cut".to_owned(), 1)]);
    story.replay = "hongbao drill replay zone-kill --seed 16".to_owned();
    story
}

fn shipped() -> BTreeMap<String, Drill> {
    let folder = format!("{}/../deploy/drills", env!("CARGO_MANIFEST_DIR"));
    let mut drills = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("the folder of drills") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).expect("a text");
        let drill = parse(&text).unwrap_or_else(|errors| panic!("{name}: {errors:#?}"));
        drills.insert(name, drill);
    }
    drills
}

#[test]
fn the_shipped_drills_can_be_played_and_are_those_an_operator_must_have_seen() {
    let drills = shipped();
    for (name, drill) in &drills {
        assert!(!drill.about.trim().is_empty(), "{name} does not say what to look at");
    }
    let seen = "zone-kill island-at-slot-start island-during-failover two-links-down slow-disk queue-backlog key-leak \
                late-sponsor wrong-zone old-zone-returns late-start crowd-in-one-zone mistaken-failover \
                zone-dead-before-start clock-leaps";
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

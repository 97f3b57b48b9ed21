//! Amendments on real processes: approval, taking back, a zone that missed the switch, and carrying over.
//! `amended_event.rs` plays a whole evening of them.

mod campaign;
mod losses;

use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::text::local_time;
use serde_json::Value;
use tests::event::{ORDER, build, deposit};
use tests::people::People;
use tests::{DevCluster, Ran, TOO_LATE, eventually, hongbao, path};
use world::Clock;
use world::clock::SystemClock;

const HEADER: &str =
    "batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on";
/// Its packets are large enough to be credited at once.
const LATECOMER: &str = "2,2,Bluefin Air,ESC-2,logo,3000,12000.00,,,fixed,,2016-01-25\n";
/// Time between `slot move` and the slot's start, which must not have passed when the command arrives.
const NOTICE: Duration = Duration::from_secs(3);

/// Builds and pushes an event of two slots.
fn pushed(cluster: &DevCluster) -> PathBuf {
    let original = build(Path::new(cluster.dir()), "gala", ORDER, 3, &["first", "second"], &[]);
    for line in ["deploy keys --build BUILD", "deploy push --build BUILD"] {
        cluster.types(line, &original).expect(0);
    }
    original
}

/// Writes a budget, and returns the options that amend `original` with it into the directory `name`.
fn with_budget(original: &Path, name: &str, orders: &str) -> (String, PathBuf) {
    let out = original.with_file_name(name);
    let budget = out.with_extension("csv");
    std::fs::write(&budget, format!("{HEADER}\n{orders}")).expect("written");
    (format!("--build {} --budget {} --out {}", path(original), path(&budget), path(&out)), out)
}

/// Does the same for a budget that lowers a total. It lists the deposits of the sponsors 1 and 2, in fen.
fn with_less(original: &Path, name: &str, orders: &str, fen: [u64; 2]) -> (String, PathBuf) {
    let (options, out) = with_budget(original, name, orders);
    let mut text = std::fs::read_to_string(original.join("script.toml")).expect("a script");
    text.extend(
        (1..).zip(fen).filter(|(_, fen)| *fen > 0).map(|(id, fen)| deposit(id, fen, &format!("B-{id}"))),
    );
    let script = out.with_extension("toml");
    std::fs::write(&script, text).expect("written");
    (format!("{options} --script {}", path(&script)), out)
}

fn start_soon(cluster: &DevCluster, slot: &str) -> Ran {
    eventually("the command arrives before the slot's start", || {
        let start = local_time(SystemClock::new().now().plus(NOTICE), "Asia/Shanghai");
        let time_of_day = start.split(' ').nth(1).expect("a date, a time and an offset");
        let moved = cluster.run(&format!("slot move {slot} --start {time_of_day} --yes"));
        (moved.code != TOO_LATE).then_some(moved)
    })
}

fn funded_fen(cluster: &DevCluster) -> Value {
    cluster.json("event list")["events"][0]["funded_fen"].clone()
}

#[test]
fn an_amendment_that_was_not_pushed_is_refused_with_the_missing_step() {
    let cluster = DevCluster::up_without_payouts();
    let original = pushed(&cluster);
    cluster.types("deploy activate --build BUILD --start-in 3600 --yes", &original).expect(0);
    let (options, amended) = with_budget(&original, "amended", &format!("{ORDER}{LATECOMER}"));
    cluster.run(&format!("plan amend {options}")).expect(0);
    let refused = cluster.run(&format!("deploy amend --build {} --yes -o json", path(&amended)));
    refused.says(
        7,
        &["do not have this amendment yet", r#""reason":"not_pushed""#, r#""command":"deploy push""#],
    );
}

#[test]
fn an_amendment_and_its_withdrawal_each_take_a_second_treasurer_who_sees_the_change() {
    let mut people = People { cluster: DevCluster::up() };
    let original = pushed(&people.cluster);
    people.cluster.types("deploy activate --build BUILD --start-in 3600 --yes", &original).expect(0);
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    let slots = people.cluster.run("slot list").expect(0).out;

    let (options, amended) = with_budget(&original, "amended", &format!("{ORDER}{LATECOMER}"));
    let amend = format!("deploy amend {options} --yes");
    let asked = people.types("ada", &amend).expect(7);
    let digest = hongbao(&["plan", "diff", path(&amended), "-o", "json"]).json()["manifest"].clone();
    let change =
        "sponsor 2 (Bluefin Air) in slot second: 0 packets of 0.00 yuan -> 1500 packets of 6000.00 yuan";
    people.types("bob", "approvals -o json").says(0, &[digest.as_str().unwrap(), change]);
    assert_eq!(funded_fen(&people.cluster), 600_000);
    people.approve("bob", &asked);
    let applied = people.types("ada", &amend).says(0, &["The amendment is in force"]);
    assert!(!applied.err.contains("warning"), "{}", applied.err);
    people.types("ada", &amend).says(0, &["Nothing changed"]);
    assert_eq!(people.cluster.json("audit search roster failed"), serde_json::json!([]));
    assert_eq!(funded_fen(&people.cluster), 1_800_000);

    let undo = format!("deploy amend --build {} --undo --yes", path(&amended));
    people.approve("bob", &people.types("ada", &undo).expect(7));
    people.types("ada", &undo).says(0, &["taken back"]);
    assert_eq!(funded_fen(&people.cluster), 600_000);
    assert_eq!(people.cluster.run("slot list").expect(0).out, slots);
    people.types("ada", &format!("{amend} -o json")).fails(7, "awaits_approval");
    people.types("ada", &format!("reconcile run --build {}", path(&original))).expect(0);
}

#[test]
fn a_zone_that_missed_the_switch_issues_nothing_from_the_replaced_plan() {
    let cluster = DevCluster::up();
    // It would send c1 the new plan.
    cluster.stop_treasury();
    let original = pushed(&cluster);
    cluster.types("deploy activate --build BUILD --start-in 3600 --slot 600 --yes", &original).expect(0);
    let (options, amended) = with_less(&original, "amended", LATECOMER, [600_000, 1_200_000]);
    let (rival_options, rival) = with_budget(&original, "rival", &format!("{ORDER}{LATECOMER}"));
    cluster.run(&format!("plan amend {rival_options}")).expect(0);
    cluster.types("deploy amend --build BUILD --yes", &rival).says(7, &["hongbao deploy push --build"]);
    cluster.types("deploy push --build BUILD", &rival).expect(0);

    cluster.signal("c1", "STOP");
    eventually("two zones amend the event", || {
        (cluster.run(&format!("deploy amend {options} --yes")).code == 0).then_some(())
    });
    cluster.signal("c1", "CONT");
    cluster.types("deploy amend --build BUILD --yes", &rival).says(4, &["`plan amend`"]);
    start_soon(&cluster, "first").expect(0);
    let winner = cluster.user(1);
    let ticket = cluster.ticket("a1", &winner);
    for user in 2..12 {
        assert_eq!(cluster.shake("c1", &cluster.user(user))["ticket"], Value::Null);
    }
    assert_eq!(cluster.open("c1", &winner, &ticket).0, 503, "it must not call the ticket invalid");
    assert_eq!(cluster.ask(("c1", "edge"), "GET /healthz", &[], "").json().0, 503);
    cluster.types("deploy amend --build BUILD --undo --yes", &amended).says(7, &["too late"]);

    cluster.types("deploy push --build BUILD", &amended).expect(0);
    let late = cluster.user(12);
    for (user, ticket) in [(&winner, ticket), (&late, cluster.ticket("c1", &late))] {
        let opened =
            eventually("c1 opens", || Some(cluster.open("c1", user, &ticket)).filter(|it| it.0 != 503));
        assert_eq!((opened.0, &opened.1["amount_fen"]), (200, &Value::from(400)), "{}", opened.1);
    }
    eventually("large packets are credited at once", || {
        (cluster.json("event list")["events"][0]["credited_fen"] == 800).then_some(())
    });
}

#[test]
fn what_a_slot_has_left_is_carried_over_and_cannot_go_out_twice() {
    let cluster = DevCluster::up();
    let original = pushed(&cluster);
    cluster.types("deploy activate --build BUILD --start-in 3600 --slot 2 --yes", &original).expect(0);
    start_soon(&cluster, "first").expect(0);
    let amended = original.with_file_name("amended");
    let line = format!("deploy amend --build BUILD --carry-over --out {} --yes", path(&amended));
    eventually("the first slot is over", || {
        let ran = cluster.types(&line, &original);
        (ran.code == 0).then_some(ran)
    });
    let shown = hongbao(&["plan", "show", path(&amended), "-o", "json"]).json();
    assert_eq!([0, 1].map(|slot| shown["slots"][slot]["total"]["amount_fen"].clone()), [0, 600_000]);
    assert_eq!(funded_fen(&cluster), 600_000);
    assert_eq!(cluster.json("slot list")["slots"][0]["carried_over"], true);
    let in_force = cluster.json("deploy status");
    for line in ["deploy push --build BUILD -o json", "deploy status --build BUILD -o json"] {
        let ran = cluster.types(line, &original).expect(0);
        assert!(ran.err.contains("was amended; using"), "{}", ran.err);
        assert_eq!(ran.json(), in_force);
    }
    assert!(cluster.types("deploy keys --build BUILD", &original).expect(0).err.contains(path(&amended)));
    let terms = |dir: &Path| cluster.run_exported(&["plan", "terms", path(dir)]).expect(0).out;
    assert_eq!(terms(&original), terms(&amended));
    assert!(cluster.run_exported(&["plan", "show", path(&original)]).expect(0).err.contains(path(&amended)));
    let undo = format!("deploy amend --build {} --undo", path(&amended));
    cluster.types("deploy amend --build BUILD --undo --yes", &original).says(2, &[&undo]);
    start_soon(&cluster, "first").says(7, &["carried its remaining packets over"]);
}

#[test]
fn an_amended_event_takes_a_new_node_and_its_tickets_outlive_it() {
    let mut cluster = DevCluster::up_without_payouts();
    let original = pushed(&cluster);
    cluster.types("deploy activate --build BUILD --start-in 3600 --slot 600 --yes", &original).expect(0);
    let (options, amended) = with_less(&original, "amended", LATECOMER, [600_000, 1_200_000]);
    cluster.run(&format!("deploy amend {options} --yes")).expect(0);

    cluster.add_node(&format!("a2 --build {}", path(&original)));
    cluster.types("deploy push --build BUILD", &amended).expect(0);
    start_soon(&cluster, "first").expect(0);
    let winner = cluster.user(1);
    let ticket = cluster.ticket("a2", &winner);

    cluster.types("deploy close --grace 1h --yes --build BUILD", &amended).expect(0);
    cluster.begin(&cluster.build("finale", &[]), 600);
    cluster.kill("c1");
    cluster.up_again();
    let opened =
        eventually("c1 opens", || Some(cluster.open("c1", &winner, &ticket)).filter(|it| it.0 != 503));
    assert_eq!((opened.0, &opened.1["amount_fen"]), (200, &Value::from(400)), "{}", opened.1);
    let shown = eventually("the packet is credited", || {
        Some(cluster.json("event show gala")).filter(|shown| shown["credited_fen"] == 400)
    });
    assert_eq!(shown["amendments"].as_array().map(Vec::len), Some(1), "{shown}");
    cluster.run("event show gala").says(0, &["Bluefin Air"]);
}

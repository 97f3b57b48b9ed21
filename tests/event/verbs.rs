//! `event launch`, `event amend` and `event finish` when they are tried, repeated, killed, or have to stop.

use std::fs;
use std::process::Command;

use tests::people::People;
use tests::{Background, DevCluster, eventually, path, program, run};

use super::desk::{AMEND, Desk, FINISH, LAUNCH};

#[test]
fn dry_runs_refusals_and_repeats_change_nothing() {
    let desk = Desk::at(DevCluster::up_without_payouts());
    let tried = desk.types(&format!("{LAUNCH} --dry-run")).says(0, &["build the packets in build"]);
    assert!(tried.err.contains("the terms are incomplete: set organiser, contact"), "{}", tried.err);
    desk.types(&format!("{LAUNCH} --scheme B")).says(2, &["it has A"]);
    desk.types(&format!("{LAUNCH} --follow")).says(2, &["pays nobody"]);
    desk.types(&LAUNCH.replace(" --start-in 0 --slot 600", "")).says(7, &["first, second", "--start-in"]);
    assert_eq!(desk.names(), ["gala.csv", "gala.toml"]);
    let changed = |line: &str| desk.types(&format!("{line} -o json")).expect(0).json()["changed"].take();
    desk.types(LAUNCH).expect(0);
    assert_eq!(changed(LAUNCH), false);
    desk.types(&format!("{} -o json", LAUNCH.replace("--build build", "--build other")))
        .fails(4, "event_running");

    for sponsor in [2, 3] {
        desk.add_sponsor(sponsor);
        desk.types(LAUNCH).says(4, &["hongbao event amend --budget gala.csv"]);
        desk.types(&format!("{AMEND} --dry-run")).says(0, &["+20.00"]);
        assert_eq!(changed(AMEND), true);
        assert_eq!(changed(AMEND), false);
    }
    desk.types(&format!("{FINISH} --dry-run")).says(0, &["NOT OVER: first, second"]);
    assert_eq!(desk.names(), ["build", "build-2", "build-3", "gala.csv", "gala.toml"]);
    let build = desk.file("build");
    let offline = |verb: &str| desk.cluster.run_exported(&["plan", verb, path(&build)]);
    let shown = offline("show").expect(0);
    assert!(shown.err.contains(&format!("`hongbao plan show {}-3`", path(&build))), "{}", shown.err);
    offline("diff").says(0, &["Sponsor 3"]);
    let outdated = desk.types("deploy amend --build build-2 --dry-run").expect(0);
    assert!(outdated.err.contains("`hongbao plan diff build-3`"), "{}", outdated.err);

    let won = desk.win(1);
    for _ in 0..2 {
        let finished = desk.types(&format!("{FINISH} --grace 0 -o json")).expect(0).json();
        assert_eq!(finished["totals"]["credited_fen"], won, "{finished}");
        assert_eq!(finished["totals"]["refunded_fen"], 604_000 - won);
    }
    desk.types(&format!("{LAUNCH} -o json")).fails(7, "budget_spent");
    let next = LAUNCH.replace("--build build", "--build next");
    desk.types(&format!("{next} -o json")).fails(4, "event_id_used");
    assert!(!desk.file("next").exists());
    let script = fs::read_to_string(desk.file("gala.toml")).unwrap();
    fs::write(desk.file("gala.toml"), script.replace("gala", "encore")).unwrap();
    desk.types(&format!("{next} -o json")).fails(7, "deposits_needed");
    let budget = fs::read_to_string(desk.file("gala.csv")).unwrap();
    fs::write(desk.file("gala.csv"), budget.replace("ESC-", "NEW-")).unwrap();
    desk.types(&next).expect(0);
    desk.types(&FINISH.replace("--build build", "--build next")).says(4, &["another event's"]);
}

#[test]
fn a_script_gets_from_the_launch_to_the_deletion_by_fields_alone() {
    let desk = Desk::at(DevCluster::up_without_payouts());
    let follow = |next: &serde_json::Value, consent: &str| {
        assert_eq!(next["missing"], serde_json::json!([]), "{next}");
        let words = next["argv"].as_array().expect("words").iter().skip(1).filter_map(|word| word.as_str());
        let mut command = Command::new(program());
        command.args(words).args(consent.split(' ')).args(["-o", "json"]);
        run(command.current_dir(desk.folder.path())).expect(0).json()
    };
    let launched = desk.types(&format!("{LAUNCH} -o json")).expect(0).json();
    assert_eq!(launched["next"]["command"], "event finish");
    let slots = desk.types("event show -o json").expect(0).json();
    assert_eq!(launched["next"]["not_before_ms"], slots["end_ms"].as_u64().expect("an end"));
    let won = desk.win(1);

    let refused = desk.types("refund run --build build --yes -o json").expect(7);
    assert_eq!(refused.out, "");
    let last_line = refused.err.lines().last().expect("an error");
    let error = serde_json::from_str::<serde_json::Value>(last_line).expect("JSON")["error"].take();
    assert_eq!(error["code"], "guard");
    assert_eq!(error["reason"], "event_running");
    assert_eq!(error["fields"]["build"], launched["next"]["build"]);
    assert_eq!(error["next"], launched["next"]);

    let finished = follow(&error["next"], "--yes --grace 0");
    assert_eq!(finished["totals"]["credited_fen"], won);
    let shown = desk.types("event show -o json").expect(0).json();
    assert_eq!(shown["next"], finished["next"]);
    assert_eq!(shown["next"]["command"], "refund show");
    desk.types("payout by-hand --build build --yes").expect(0);
    desk.transfer_refund();
    let finished = follow(&error["next"], "--yes");
    follow(&finished["next"], "--yes");
    let shown = desk.types("event show gala -o json").expect(0).json();
    assert_eq!(shown["state"], "deleted");
    assert!(shown["next"].is_null(), "{shown}");
    desk.types("refund run --build build --yes -o json").fails(7, "event_deleted");
}

#[test]
#[ignore = "long: restarts a cluster, and runs the finish five times"]
fn a_finish_that_waits_for_a_day_or_a_bank_says_so_and_goes_on_when_repeated() {
    let mut cluster = DevCluster::up_without_payouts();
    cluster.reconfigure("[[node]]", "[payout]\nbackend = \"file\"\n\n[[node]]");
    let desk = Desk::at(cluster);
    desk.types(LAUNCH).expect(0);
    let won = desk.win(1);
    let waiting = |grace: &str| {
        desk.types(&format!("{FINISH} --grace {grace} -o json")).expect(6).json()["waiting"].take()
    };
    let grace = waiting("20h");
    assert_eq!(grace["for"], "grace");
    assert_eq!(waiting("20h"), grace, "a repeat does not prolong it");
    assert_eq!(waiting("0")["cause"], "export");

    desk.paste_next().expect(0);
    desk.types(FINISH).says(6, &["hongbao payout import result.xlsx --build build --dir"]);
    assert_eq!(desk.cluster.json("event show")["refunded_fen"], 0);
    desk.answer("orders.xlsx", "paid");
    desk.paste_next().expect(0);
    desk.paste_next().says(0, &["is finished"]);
    assert_eq!(desk.cluster.json("event show")["paid_fen"], won);
    desk.types("event show").says(0, &["hongbao refund show --build build"]);
    desk.transfer_refund();
    let delete = "hongbao event delete --build build --archive gala-closing/gala.hba";
    desk.types("event show").says(0, &["Keep it until", delete]);
}

#[test]
fn a_finding_stops_the_finish_before_any_money_moves_and_a_killed_finish_pays_once() {
    let desk = Desk::at(DevCluster::up());
    let script = fs::read_to_string(desk.file("gala.toml")).unwrap();
    fs::write(desk.file("gala.toml"), script + "[terms]\ntax_percent = 50\n").unwrap();
    desk.types(LAUNCH).expect(0);
    let won = desk.win(1);
    let finish = format!("{FINISH} --grace 0");
    let file = fs::read_dir(desk.file("build/files")).unwrap().next().expect("a ticket file").unwrap().path();
    let sound = fs::read(&file).unwrap();
    let mut damaged = sound.clone();
    damaged[sound.len() / 2] ^= 1;
    fs::write(&file, damaged).unwrap();
    desk.types(&finish).says(8, &["--accept"]);
    assert_eq!(desk.cluster.json("event show")["state"], "closed");
    assert!(!desk.cluster.has_payouts(), "nothing is released");

    fs::write(&file, sound).unwrap();
    let running = Background::start(&mut desk.command(&finish));
    eventually("the release has begun", || desk.cluster.has_payouts().then_some(()));
    drop(running);
    let finished = desk.types(&format!("{finish} -o json")).expect(0).json();
    assert_eq!(finished["taxes"][0]["tax_fen"], won, "{finished}");
    assert_eq!(desk.cluster.balance("1"), won);
    assert_eq!(desk.cluster.json("event show")["refunded_fen"], 600_000 - won);
}

#[test]
fn no_release_cuts_a_followers_delay_short_unless_it_is_told_to() {
    let desk = Desk::at(DevCluster::up());
    desk.types(LAUNCH).expect(0);
    let follower = Background::start(&mut desk.command(&format!("{LAUNCH} --follow --delay 3h")));
    eventually("the follower has begun", || desk.cluster.has_payouts().then_some(()));
    let won = desk.win(1);
    drop(follower);

    let second = desk.types("reconcile run --event gala --follow --dry-run -o json").expect(0);
    assert_eq!(second.json()["delay_ms"], 3 * 3_600_000);
    let release = "reconcile run --event gala --release -o json";
    let is_reviewed = |ran: &tests::Ran| ran.reason().as_deref() == Some("review_period");
    eventually("the release is refused", || Some(desk.types(release)).filter(is_reviewed))
        .says(6, &["waits 3h"]);
    let postponed = desk.types(&format!("{FINISH} --grace 0 -o json")).expect(6).json();
    assert_eq!(postponed["waiting"]["for"], "review");
    let advice = "`hongbao reconcile run --follow --event gala";
    desk.types(release).fails(6, "review_period").says(6, &["waits 3h", "--delay 0", advice]);
    assert_eq!(desk.cluster.json("payout status")["builds"][0]["released_fen"], 0);

    desk.types(&format!("{release} --delay 0")).expect(0);
    desk.types(FINISH).says(0, &["is finished"]);
    assert_eq!(desk.cluster.balance("1"), won);
    assert_eq!(desk.json("refund show --event gala"), desk.json("refund show --build build"));

    let has_delay = || desk.cluster.run("kv get hongbao/").expect(0).out.contains("hongbao/delay/");
    assert!(has_delay());
    let delete = "event delete --build build --archive closing/gala.hba --yes --accept balance --reason test";
    desk.types(&format!("{delete} -o json")).fails(7, "returns_possible");
    desk.types(&format!("{delete} --accept returns")).expect(0);
    assert!(!has_delay(), "it goes with its event");
}

#[test]
fn messages_name_the_event_and_early_steps_lead_to_the_verbs() {
    const TITLE: &str = r#"gala "A trial""#;
    let desk = Desk::at(DevCluster::up());
    for early in [AMEND, FINISH] {
        desk.types(early).says(3, &["`hongbao event launch --help`"]);
    }
    let launched = desk.types(LAUNCH).expect(0).err;
    assert!(launched.lines().all(|line| line.matches("A trial").count() <= 1), "{launched}");
    assert!(!launched.contains("cluster bundle"), "{launched}");
    desk.types("status").says(0, &[TITLE]);
    desk.types("deploy status").says(0, &[TITLE]);
    run(desk.command("event show").arg("A trial")).says(0, &["event gala"]);

    let finish = ["`hongbao event finish --out gala-closing --build build --dir"];
    desk.types("refund run --build build --yes").says(7, &finish);
    desk.types("event archive --build build --out gala.hba").says(7, &finish);
    desk.types("event delete --build build --archive gala.hba --yes").says(3, &finish);
    desk.types("deploy amend --build build --yes").says(2, &["`hongbao plan amend --help`"]);
    desk.types("payout status").says(0, &["`hongbao reconcile run --release --build build --dir"]);

    let mut people = People { cluster: desk.cluster };
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    let folder = path(desk.folder.path());
    let steps = format!("take these steps in event {TITLE}");
    let asked =
        people.types("ada", &format!("event finish --build {folder}/build --out {folder}/closing --yes"));
    asked.says(7, &[&steps, "these slots were not over: first, second"]);
    people.types("ada", "audit tail").says(0, &[&steps]);
}

#[test]
fn a_finish_leaves_no_grant_behind() {
    let desk = Desk::at(DevCluster::up());
    desk.types(LAUNCH).expect(0);
    let follower = Background::start(&mut desk.command(&format!("{LAUNCH} --follow")));
    let won = desk.win(1);
    let payouts = || desk.cluster.json("payout status")["builds"][0].clone();
    eventually("the follower has paid", || (payouts()["paid_fen"] == won).then_some(()));
    drop(follower);
    assert!(payouts()["grants"][0].is_object());

    desk.types(&format!("{FINISH} --grace 0")).says(0, &["is finished"]);
    eventually("the treasury has given its grant up", || payouts()["grants"][0].is_null().then_some(()));
}

#[test]
fn edited_inputs_go_past_an_abandoned_launch_and_an_abandoned_amendment() {
    let desk = Desk::at(DevCluster::up_without_payouts());
    for out in ["build", "old"] {
        let build = format!("plan build --budget gala.csv --script gala.toml --scheme A --out {out}");
        run(Command::new(program()).args(build.split(' ')).current_dir(desk.folder.path())).expect(0);
    }
    desk.types("deploy push --build build").expect(0);
    let key = fs::read(desk.file("build/keys/build.key")).unwrap();
    desk.add_sponsor(2);
    desk.types(&format!("{LAUNCH} --dry-run")).says(0, &["to build-unused-1"]);
    assert!(!desk.file("build-unused-1").exists());
    desk.types(LAUNCH).expect(0);
    assert_eq!(fs::read(desk.file("build-unused-1/keys/build.key")).unwrap(), key);

    desk.add_sponsor(3);
    desk.types("plan amend --build build --budget gala.csv --out build-2").expect(0);
    desk.types("deploy push --build build-2").expect(0);
    desk.add_sponsor(4);
    desk.types(AMEND).says(0, &["The backup store has build-3"]);
    assert_eq!(desk.cluster.json("event show")["funded_fen"], 606_000);

    // A cluster without a store has noted its launch in the directory.
    fs::write(desk.file("old/begun"), "another cluster").unwrap();
    desk.types(&format!("{} -o json", LAUNCH.replace("--build build", "--build old")))
        .fails(4, "budget_spent");
}

#[test]
#[ignore = "long: loses a zone twice, and waits for a review"]
fn an_event_is_launched_amended_and_finished_while_a_zone_is_down() {
    let desk = Desk::at(DevCluster::up());
    desk.cluster.kill("c1");
    eventually("a launch may go on", || (desk.types(&format!("{LAUNCH} --dry-run")).code == 0).then_some(()));
    let launched = desk.types(LAUNCH).expect(0);
    assert!(launched.err.contains("going on without these nodes: c1"), "{}", launched.err);
    desk.add_sponsor(2);
    desk.types(AMEND).expect(0);

    let node = Background::start(&mut desk.cluster.serve("c1"));
    eventually("c1 gets its files, and the cluster is whole", || {
        (desk.types(AMEND).code == 0 && desk.cluster.run("doctor").code == 0).then_some(())
    });
    let won = desk.cluster.win_and_open("a1", "c1", &desk.cluster.user(1)).fen;

    drop(node);
    desk.types(&format!("{FINISH} --grace 0 --delay 15s")).says(0, &["is finished"]);
    assert_eq!(desk.cluster.json("event show")["paid_fen"], won);
}

#[test]
fn a_caller_who_names_the_event_by_its_id_is_advised_by_its_id() {
    let desk = Desk::at(DevCluster::up_without_payouts());
    desk.types(LAUNCH).expect(0);
    let finished = desk.types("event finish --event gala --out closing --grace 0 --yes").expect(0);
    assert!(!finished.out.contains("--build"), "{}", finished.out);
    desk.types("refund show --event gala").says(0, &["hongbao refund transferred --event gala"]);
}

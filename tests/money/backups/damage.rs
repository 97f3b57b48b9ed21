//! Damage to the store is found, mended while the cluster lives, and fails no other event in a restore.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::clients;
use admin::config::Cluster;
use admin::connection::Connected;
use serde_json::Value;
use tests::{eventually, path, run};
use treasury::checks::check;
use treasury::snapshots::save_changes;
use world::Clock;
use world::clock::SystemClock;
use world::disk::RealDisk;

use super::company::{BackEnd, Company, FINISH, LAUNCH, REFUSED, RELEASE, RESUME_PAYOUTS, UNVERIFIED};
use super::files::{copy, files_in};

const RESTORE: &str = "backup restore --from file://HOME/store";

fn flip(object: &Path) {
    let mut bytes = fs::read(object).expect("readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(object, bytes).expect("written");
}

fn build_of(company: &Company, event: &str) -> String {
    let listed = company.types("backup list -o json").json();
    let found = listed["builds"].as_array().expect("builds").iter().find(|build| build["event"] == event);
    found.expect("listed")["build"].as_str().expect("an id").to_owned()
}

fn objects_in(company: &Company, folder: &str) -> Vec<PathBuf> {
    files_in(&company.file("store").join(folder)).into_keys().collect()
}

fn connect(company: &Company) -> Connected {
    let cluster = Cluster::load(&Path::new(company.cluster.dir()).join("cluster.toml")).expect("read");
    let net = cluster.net().expect("certificates");
    Connected::to(cluster, net, &RealDisk).expect("a token")
}

fn await_whole_store(company: &Company) {
    eventually("the store is whole", || (company.types("backup list").code == 0).then_some(()));
}

/// Loses the treasury's machine, with every copy of the log.
fn lose_copies(company: &Company) {
    company.end_treasury("TERM");
    fs::remove_dir_all(Path::new(company.cluster.dir()).join("records")).expect("deleted");
}

/// Finishes `gala`, and launches `next`, whose build is at the desk.
fn finish_and_launch_next(company: &mut Company) {
    company.insists(LAUNCH).expect(0);
    company.win("mei");
    company.insists(FINISH).expect(0);
    let next = tests::event::build(&company.file("desk"), "next", tests::event::ORDER, 3, &["first"], &[]);
    let launch = LAUNCH.replace("gala", "next").replace("--build build", &format!("--build {}", path(&next)));
    company.insists(&launch).expect(0);
    company.save_snapshot();
    company.save_snapshot();
}

#[test]
fn just_after_a_launch_a_restore_survives_damage_to_the_newest_snapshot() {
    let company = Company::with_store(BackEnd::EmbeddedWallet);
    company.insists(LAUNCH).expect(0);
    let store = connect(&company).store().expect("opened");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let newest = eventually("two snapshots have the event", || {
        runtime.block_on(store.refresh()).ok()?;
        let snapshots = store.snapshots().expect("listed");
        (!snapshots.get(1)?.manifests.is_empty()).then(|| snapshots[0].id.clone())
    });
    company.lose_everything();
    flip(&objects_in(&company, &format!("blobs/snapshot-{newest}"))[0]);

    let restored = company.restore_into_new_dir(company.bare_command(RESTORE)).1.expect(0).json();
    assert_eq!(restored["events"][0]["state"], "paused", "{restored}");
}

#[test]
#[ignore = "long: waits for a notice"]
fn an_object_that_cannot_be_read_is_a_notice_and_other_damage_is_still_mended() {
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    finish_and_launch_next(&mut company);
    company.end_treasury("TERM");
    let unreadable = objects_in(&company, &format!("log/{}", build_of(&company, "gala"))).remove(0);
    fs::rename(&unreadable, company.file("aside")).expect("moved");
    std::os::unix::fs::symlink(&unreadable, &unreadable).expect("a link to itself");
    let listed =
        company.file("store/blobs").read_dir().expect("a folder").map(|entry| entry.expect("listed").path());
    let snapshot = listed.filter(|folder| path(folder).contains("snapshot-")).max().expect("a snapshot");
    flip(files_in(&snapshot).keys().next().expect("a part"));

    let _treasury = company.start_on_screen(company.command("ada", "treasury serve"));
    await_treasury_problem(&company, "a part cannot be read");
    fs::rename(company.file("aside"), &unreadable).expect("put back");
    company.types("backup list").expect(0);
}

#[test]
fn the_treasury_mends_heads_entries_and_files_and_pays_on() {
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    company.launch_and_close_terminal("--follow");
    company.win("mei");
    company.check_paid_except(&[]);
    company.end_treasury("TERM");
    let build = build_of(&company, "gala");
    fs::write(company.file("store/log/main/head"), "").expect("emptied");
    fs::remove_file(&objects_in(&company, &format!("log/{build}"))[1]).expect("deleted");
    flip(&objects_in(&company, &format!("blobs/{build}"))[0]);
    let listed = company.types("backup list -o json").expect(UNVERIFIED).json();
    assert_eq!(listed["damage"].as_array().map(Vec::len), Some(3), "{listed}");

    company.cluster.up_again();
    await_whole_store(&company);
    company.win("lan");
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn releases_that_a_rollback_took_from_every_copy_are_logged_again_from_the_books() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.launch_and_close_terminal("--follow");
    company.win("mei");
    company.check_paid_except(&[]);
    company.end_treasury("TERM");
    copy(&company.file("store"), &company.file("copy"));
    company.cluster.up_again();
    company.win("lan");
    company.check_paid_except(&[]);
    lose_copies(&company);
    fs::remove_dir_all(company.file("store")).expect("deleted");
    copy(&company.file("copy"), &company.file("store"));

    company.cluster.up_again();
    company.await_logged_release("lan");
    company.save_snapshot();
    company.lose_everything();
    assert_eq!(company.restore_by(company.bare_command(RESTORE))["unlogged_fen"], 0);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn damage_that_nobody_can_mend_is_a_notice_and_one_command_begins_a_new_store() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.launch_and_close_terminal("--follow");
    company.win("mei");
    company.check_paid_except(&[]);
    let log = format!("log/{}", build_of(&company, "gala"));
    lose_copies(&company);
    let entries = objects_in(&company, &log);
    flip(&entries[entries.len() - 2]);
    company.cluster.up_again();
    eventually("a notice names the cure", || {
        company.cluster.run("status -o json").out.contains("hongbao backup init NEW_URL").then_some(())
    });

    company.insists("backup init HOME/next --yes").expect(0);
    company.cluster.run("dev down").expect(0);
    company.cluster.up_again();
    company.win("lan");
    company.check_paid_except(&[]);
    company.await_logged_release("mei");
    company.await_no_notice();
    company.lose_everything();
    let (_, from_old) = company.restore_into_new_dir(company.bare_command(RESTORE));
    assert!(from_old.code != 0 && from_old.err.contains(path(&company.file("next"))));
    let account = company.restore_by(company.bare_command("backup restore --from file://HOME/next"));
    assert_eq!(account["sums"]["paid_fen"], company.told_fen(), "{account}");
}

#[test]
#[ignore = "long: two clusters in turn"]
fn an_event_whose_log_is_cut_off_moves_no_money_until_it_is_checked_against_the_statement() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.launch_and_close_terminal("--follow");
    company.save_snapshot();
    for user in ["mei", "lan"] {
        company.win(user);
        company.check_paid_except(&[]);
    }
    let log = format!("log/{}", build_of(&company, "gala"));
    company.lose_everything();
    for object in objects_in(&company, &log).iter().rev().take(2) {
        fs::remove_file(object).expect("not copied");
    }

    let (into, restored) = company.restore_into_new_dir(company.bare_command(RESTORE));
    assert_eq!(restored.expect(REFUSED).json()["losses"].as_array().map(Vec::len), Some(1));
    company.start_restored(into);
    company.insists(RELEASE).expect(REFUSED);
    company
        .insists("money catch-up --event gala --accept-loss --reason lost --yes -o json")
        .fails(REFUSED, "records_lost")
        .says(REFUSED, &["--statement"]);
    let statement = company.wallet.as_ref().expect("a wallet").statement();
    company.insists(&format!("money catch-up --event gala --statement {} --yes", path(&statement))).expect(0);
    company.insists(RESUME_PAYOUTS).expect(0);
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_restore_reads_nothing_of_a_settled_event_and_the_treasury_supplies_it_later() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    finish_and_launch_next(&mut company);
    let log = format!("log/{}", build_of(&company, "gala"));
    company.lose_everything();
    flip(&objects_in(&company, &log)[2]);

    let (into, restored) = company.restore_into_new_dir(company.bare_command(RESTORE));
    let restored = restored.expect(0).json();
    assert_eq!(restored["events"][1]["account"], Value::Null, "{restored}");
    company.start_restored(into);
    let shown = eventually("the nodes have its plan", || {
        Some(company.types("event show gala -o json")).filter(|ran| ran.code == 0)
    });
    assert_eq!(shown.json()["state"], "refunded");
    let payouts = company.json("payout status");
    assert!(
        payouts["builds"].as_array().expect("builds").iter().all(|build| build["paused"].is_null()),
        "{payouts}"
    );
}

#[test]
#[ignore = "long: damages every object of a store in turn"]
fn whichever_object_is_damaged_the_cluster_mends_it_or_names_the_cure_and_a_restore_has_the_other_event() {
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    finish_and_launch_next(&mut company);
    let builds = ["gala", "next"].map(|event| (event, build_of(&company, event)));
    company.end_treasury("TERM");
    let objects = [objects_in(&company, "log"), objects_in(&company, "blobs")].concat();
    assert!(objects.len() > 50, "{objects:?}");

    let connected = connect(&company);
    let store = connected.store().expect("opened");
    let kv = clients::kv(&connected.cluster, &connected.net, None);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let check_round = || runtime.block_on(check(&store, &kv, SystemClock::new().now(), Duration::ZERO));
    assert_eq!(check_round().expect("read"), [""; 0]);

    for object in &objects {
        // Its snapshot was replaced.
        let Ok(sound) = fs::read(object) else { continue };
        flip(object);
        let is_found = company.types("backup list").code == UNVERIFIED;
        let rehearse = "backup rehearse --recovery-key HOME/recovery.key -o json";
        let rehearsed = run(&mut company.command("ada", rehearse));
        assert!(!rehearsed.out.is_empty(), "{}: {}", object.display(), rehearsed.err);
        let events = rehearsed.json()["events"].take();
        for (event, _) in builds.iter().filter(|(_, build)| !path(object).contains(build)) {
            let restored =
                events.as_array().expect("events").iter().find(|it| it["event"] == *event).expect(event);
            assert!(
                restored["failure"].is_null() && restored["state"].is_string(),
                "{}: {restored}",
                object.display()
            );
        }
        assert!(is_found || rehearsed.code == 0, "a restore needs {}, and no list says so", object.display());

        let left = check_round().expect("read");
        assert!(left.iter().all(|damage| damage.contains("`hongbao backup ")), "{left:?}");
        if !left.is_empty() {
            fs::write(object, sound).expect("put back");
        }
        if path(object).contains("snapshot-") {
            company.save_snapshot();
        }
        company.types("backup list").expect(0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: plays an event"]
async fn a_cluster_uploads_a_snapshot_only_if_it_has_changed() {
    let company = Company::with_store(BackEnd::EmbeddedWallet);
    company.insists(LAUNCH).expect(0);
    company.end_treasury("TERM");
    let connected = connect(&company);
    let store = connected.store().expect("opened");
    let newest_when_due = async || {
        save_changes(&connected, &store, SystemClock::new().now()).await.expect("compared");
        store.snapshots().expect("listed")[0].number
    };
    // The treasury may not have saved the spare one yet.
    newest_when_due().await;
    let saved = newest_when_due().await;
    assert_eq!(newest_when_due().await, saved);
    company.insists(&company.appointment("otto", "operator")).expect(0);
    assert_eq!(newest_when_due().await, saved + 1);
}

/// Waits until `status` has a problem of the treasury, and checks that it names the cause.
fn await_treasury_problem(company: &Company, cause: &str) {
    let problems = eventually("the treasury reports a problem", || {
        let status = company.cluster.run("status -o json").json();
        let notices = status["notices"].as_array()?.iter();
        let problems = notices.filter(|notice| notice["code"] == "treasury_problem");
        let problems: Vec<&str> = problems.filter_map(|notice| notice["en"].as_str()).collect();
        (!problems.is_empty()).then(|| problems.join("\n"))
    });
    assert!(problems.contains(cause), "{problems}");
}

#[test]
#[ignore = "long: waits for a notice"]
fn a_treasury_whose_clock_is_ahead_pays_and_says_so() {
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    company.launch_and_close_terminal("--follow");
    company.end_treasury("TERM");
    let newest = |company: &Company| company.json("backup list")["snapshots"][0]["number"].clone();
    // With a spare one, no further snapshot is due.
    company.save_snapshot();
    company.save_snapshot();
    let saved = newest(&company);
    let mut ahead = company.command("ada", "treasury serve");
    ahead.env("LD_PRELOAD", tests::LIBFAKETIME).env("FAKETIME", "+30h").env("DONT_FAKE_MONOTONIC", "1");
    let _treasury = company.start_on_screen(ahead);
    await_treasury_problem(&company, "ahead of the nodes");
    company.win("mei");
    company.check_paid_except(&[]);
    assert_eq!(newest(&company), saved);
}

#[test]
#[ignore = "long: waits for a notice"]
fn a_store_that_hangs_is_a_notice() {
    let company = Company::with_store(BackEnd::EmbeddedWallet);
    // Nobody writes to this pipe, so each read of the head hangs.
    let pipe = company.file("pipe");
    run(std::process::Command::new("mkfifo").arg(&pipe)).expect(0);
    company.end_treasury("TERM");
    fs::rename(pipe, company.file("store/log/main/head")).expect("moved");
    let _treasury = company.start_on_screen(company.command("ada", "treasury serve"));
    await_treasury_problem(&company, "has not answered");
}

//! Past events with real processes: an archive is read without a cluster, and a deletion frees every node.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use payment::payout::settings::day_of;
use serde_json::{Value, json};
use tests::event::build;
use tests::people::People;
use tests::{DevCluster, NODES, Ran, eventually, hongbao, path};
use world::Clock;
use world::clock::SystemClock;

const DELETE: &str = "event delete --archive FILE --yes --accept balance --accept returns --reason test";
const SMALL_ORDER: &str = "1,1,Aurora Soda,ESC-1,logo,300,600.00,0.50,5.00,lucky,,2016-01-25\n";
const LATE_ORDER: &str = "2,2,Late Tea,ESC-2,logo,40,100.00,0.50,5.00,lucky,,2016-01-25\n";
const LARGE_ORDER: &str = "1,1,Aurora Soda,ESC-1,logo,100000,200000.00,0.50,5.00,lucky,,2016-01-25\n";

struct Event {
    name: String,
    build: PathBuf,
    archive: PathBuf,
}

impl Event {
    /// Begins an event in which three users open a packet. Their names begin with the event's.
    fn begin(cluster: &DevCluster, workdir: &Path, name: &str, order: &str) -> Event {
        let build = build(workdir, name, order, 1, &["rain", "storm"], &[]);
        cluster.begin(&build, 900);
        let event = Event { name: name.to_owned(), build, archive: workdir.join(format!("{name}.hba")) };
        for node in NODES {
            cluster.win_and_open(node, node, &event.session(cluster, node));
        }
        event
    }

    /// Lets a second sponsor join. The amendment's directory is the event's from then on.
    fn amend(&mut self, cluster: &DevCluster) {
        let budget = self.build.with_extension("csv");
        let orders = std::fs::read_to_string(&budget).expect("readable");
        std::fs::write(&budget, orders + LATE_ORDER).expect("written");
        let amended = self.build.with_extension("amended");
        let line = format!("deploy amend --budget {} --out {} --yes", path(&budget), path(&amended));
        self.run(cluster, &line).expect(0);
        self.build = amended;
    }

    fn winners(&self) -> String {
        format!("{}-winner-", self.name)
    }

    /// Returns a session of a user whose name begins with the event's.
    fn session(&self, cluster: &DevCluster, user: &str) -> String {
        cluster.run(&format!("token issue --user {}{user}", self.winners())).expect(0).out.trim().to_owned()
    }

    /// Completes a command line with the event's build directory, and its archive in place of `FILE`.
    fn line(&self, line: &str) -> String {
        format!("{} --build {}", line.replace("FILE", path(&self.archive)), path(&self.build))
    }

    fn run(&self, cluster: &DevCluster, line: &str) -> Ran {
        cluster.run(&self.line(line))
    }

    fn until_done(&self, cluster: &DevCluster, line: &str) -> Ran {
        eventually(line, || Some(self.run(cluster, line)).filter(|ran| ran.code == 0))
    }

    /// Closes the event, credits its packets and refunds the rest.
    fn refund(&self, cluster: &DevCluster) {
        self.run(cluster, "deploy close --grace 0 --yes").expect(0);
        self.until_done(cluster, "reconcile run --credit");
        self.until_done(cluster, "refund run --yes");
    }

    fn pay(&self, cluster: &DevCluster) {
        self.until_done(cluster, "reconcile run --release");
        eventually("every winner is paid", || {
            let total = self.run(cluster, "refund show -o json").expect(0).json()["total"].take();
            (total["payouts"]["paid_fen"] == total["credited"]["fen"]).then_some(())
        });
    }

    /// Refunds, pays and archives the event, and returns its build's id.
    fn finish(&self, cluster: &DevCluster) -> String {
        self.refund(cluster);
        self.pay(cluster);
        let archived = self.run(cluster, "event archive --out FILE -o json").expect(0).json();
        assert_eq!(archived["findings"], json!([]));
        archived["build"].as_str().expect("an id").to_owned()
    }

    /// Deletes the event, and waits until every node has freed its disk.
    fn delete(&self, cluster: &DevCluster) {
        eventually("every node has freed its disk", || {
            let deleted = self.run(cluster, &format!("{DELETE} -o json")).expect(0).json();
            (deleted["nodes"]["freed"] == json!(NODES)).then_some(())
        });
    }
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|entry| if entry.is_dir() { files_below(&entry) } else { vec![entry] }).collect()
}

/// Returns the files of a node that have this text in their paths, or else in their bytes.
fn files_with(cluster: &DevCluster, node: &str, in_path: &str, in_bytes: &str) -> Vec<PathBuf> {
    let holds = |file: &PathBuf| {
        let bytes = std::fs::read(file).unwrap_or_default();
        path(file).contains(in_path) || String::from_utf8_lossy(&bytes).contains(in_bytes)
    };
    files_below(&cluster.data_dir(node)).into_iter().filter(holds).collect()
}

/// Returns what the reading commands say about an event. `run` runs a command line.
fn read_all(workdir: &Path, run: impl Fn(&str) -> Ran) -> Vec<Value> {
    let mut report = run("reconcile run -o json").expect(0).json();
    report["report"]["at_ms"].take();
    let mut read = vec![report, run("refund show -o json").expect(0).json()];
    for export in ["winners", "ledger --detail"] {
        let file = workdir.join("export.csv");
        run(&format!("export {export} --out {}", path(&file))).expect(0);
        read.push(json!(std::fs::read_to_string(&file).expect("exported")));
        std::fs::remove_file(&file).expect("removed");
    }
    run(&format!("export statement --out {}", path(&workdir.join("statements")))).expect(0);
    read
}

#[test]
fn reconcile_and_the_exports_read_an_intact_archive_as_they_read_the_cluster() {
    let workdir = tempfile::tempdir().expect("a directory");
    let cluster = DevCluster::up();
    let mut event = Event::begin(&cluster, workdir.path(), "gala", SMALL_ORDER);
    event.amend(&cluster);
    event.run(&cluster, "event archive --out FILE -o json").fails(7, "event_not_ended");
    event.finish(&cluster);
    let in_cluster = read_all(workdir.path(), |line| event.run(&cluster, line));
    assert_eq!(in_cluster[2].to_string().matches(&event.winners()).count(), 3);
    drop(cluster);

    let offline =
        |line: &str| hongbao(&event.line(&format!("{line} --archive FILE")).split(' ').collect::<Vec<_>>());
    assert_eq!(read_all(workdir.path(), offline), in_cluster);

    let key = event.build.join("keys/sign.pub");
    let verify = || hongbao(&["event", "verify", path(&event.archive), "--key", path(&key)]);
    verify().says(0, &["signed and unaltered", "+08:00", "700.00 yuan funded"]);
    let mut bytes = std::fs::read(&event.archive).expect("readable");
    bytes[100] ^= 1;
    std::fs::write(&event.archive, bytes).expect("written");
    verify().says(8, &["altered"]);
    offline("reconcile run").says(8, &["altered"]);
}

#[test]
#[ignore = "long: two events, and crashes"]
fn a_deletion_frees_every_node_of_that_event_alone_also_after_crashes() {
    let workdir = tempfile::tempdir().expect("a directory");
    let mut cluster = DevCluster::up();
    let mut first = Event::begin(&cluster, workdir.path(), "spring", SMALL_ORDER);
    first.amend(&cluster);
    let first_build = first.finish(&cluster);
    let second = Event::begin(&cluster, workdir.path(), "autumn", SMALL_ORDER);
    second.until_done(&cluster, "reconcile run");

    cluster.kill("c1");
    let deleted = first.until_done(&cluster, &format!("{DELETE} -o json")).json();
    assert_eq!(deleted["nodes"]["absent"], json!(["c1"]));
    assert!(!files_with(&cluster, "c1", "no path", &first.winners()).is_empty(), "names can be found");
    cluster.up_again();
    first.delete(&cluster);
    for node in NODES {
        assert_eq!(files_with(&cluster, node, &first_build, &first.winners()), Vec::<PathBuf>::new());
    }
    let records = cluster.run("kv get hongbao/").expect(0).out;
    let keys = records.split_whitespace().filter(|word| word.starts_with("hongbao/"));
    let left: Vec<_> =
        keys.filter(|key| key.contains(&first_build[..8])).map(|key| key.split('/').nth(1)).collect();
    assert_eq!(left, ["deleted", "deleted", "ended", "past"].map(Some));
    first.run(&cluster, "reconcile run -o json").fails(7, "event_deleted").says(7, &["--archive"]);
    assert!(cluster.run("user show 404").expect(3).out.contains(r#"event spring "A trial" was deleted"#));
    cluster
        .run(&format!("packet trace {}-1-000000000001", &first_build[..8]))
        .says(3, &[r#"spring "A trial" was deleted"#]);

    // The running event has lost nothing, and reconciles although the queue's counts include the first.
    cluster.win_and_open("c1", "c1", &second.session(&cluster, "late"));
    let second_build = second.finish(&cluster);
    let begun = second.run(&cluster, &format!("{DELETE} --wait 0 -o json")).json();
    assert_eq!((&begun["changed"], &begun["totals"]["packets"]), (&json!(true), &json!(4)));
    NODES.into_iter().for_each(|node| cluster.kill(node));
    cluster.up_again();
    second.delete(&cluster);
    for node in NODES {
        assert_eq!(files_with(&cluster, node, &second_build, &second.winners()), Vec::<PathBuf>::new());
    }

    let listed = cluster.json("event list");
    let lines = listed["events"].as_array().expect("events").iter();
    let lines: Vec<_> = lines.map(|line| json!([line["event"], line["state"], line["funded_fen"]])).collect();
    assert_eq!(lines, [json!(["autumn", "deleted", 60_000]), json!(["spring", "deleted", 70_000])]);
    second.run(&cluster, "deploy keys").expect(0);
    second.run(&cluster, "deploy push -o json").fails(7, "event_deleted");
    second.run(&cluster, "deploy activate --start-in 1 --slot 900 --yes -o json").fails(7, "budget_spent");
}

#[test]
fn a_deletion_takes_paid_winners_a_current_archive_and_two_treasurers() {
    let workdir = tempfile::tempdir().expect("a directory");
    let mut people = People { cluster: DevCluster::up() };
    let event = Event::begin(&people.cluster, workdir.path(), "gala", SMALL_ORDER);
    let delete = event.line(DELETE);
    event.refund(&people.cluster);
    event.run(&people.cluster, "event archive --out FILE").expect(0);
    people
        .cluster
        .run(&format!("{delete} -o json"))
        .fails(7, "credits_unreleased")
        .says(7, &["--accept unreleased"]);
    people.cluster.run(&format!("{delete} --accept unreleased --dry-run")).says(0, &["would delete"]);
    event.pay(&people.cluster);
    people
        .cluster
        .run(&format!("{delete} -o json"))
        .fails(4, "archive_outdated")
        .says(4, &["`hongbao event archive --out /", " --build /"]);

    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    let archived = event.run(&people.cluster, "event archive --out FILE -o json").expect(0).json();
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    people.cluster.run(&format!("{delete} -o json")).fails(5, "lacks_role");
    let asked = people.types("ada", &delete).says(7, &[archived["archive"].as_str().expect("an id")]);
    assert_eq!(people.cluster.json("event list")["events"][0]["state"], "refunded");
    people.approve("bob", &asked);
    people.types("ada", &delete).says(0, &["event gala \"A trial\" is deleted"]);
}

#[test]
#[ignore = "long: a whole event, and its deletion"]
fn under_a_users_daily_limit_a_deletion_waits_for_midnight_unless_two_treasurers_accept() {
    let workdir = tempfile::tempdir().expect("a directory");
    let mut people = People { cluster: DevCluster::up() };
    let event = Event::begin(&people.cluster, workdir.path(), "gala", SMALL_ORDER);
    let today = || day_of(SystemClock::new().now());
    let paid_on = today();
    event.finish(&people.cluster);
    people.cluster.reconfigure("\n[payout]\n", "\n[payout]\nuser_daily_limit_fen = 2000\n");
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    event.run(&people.cluster, "event archive --out FILE").expect(0);
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));

    let delete = event.line(DELETE);
    let early = people.types("ada", &format!("{delete} --dry-run -o json"));
    // Midnight may pass during the test.
    if today() == paid_on {
        early
            .fails(7, "paid_today")
            .says(7, &["limit of 20.00 yuan", "00:00:00 +08:00", "--accept daily_limit"]);
    }
    let accepting = format!("{delete} --accept daily_limit");
    let asked = people.types("ada", &accepting).says(7, &["no longer count against users' daily limit"]);
    people.approve("bob", &asked);
    people.types("ada", &accepting).says(0, &["is deleted"]);
}

/// The size of a node's data directory.
#[derive(Clone, Copy, Debug)]
struct Size {
    /// Bytes that `du` counts, including 8 MiB that RocksDB reserves for its manifests.
    allocated_bytes: u64,
    written_bytes: u64,
}

fn size_of(cluster: &DevCluster, node: &str) -> Size {
    const BLOCK_BYTES: u64 = 512;
    let mut size = Size { allocated_bytes: 0, written_bytes: 0 };
    for file in files_below(&cluster.data_dir(node)) {
        let Ok(found) = file.metadata() else { continue };
        // The next write, whenever it comes, reserves 70 MiB for the write-ahead file. That would hide any growth.
        let is_write_ahead = file.extension().is_some_and(|ending| ending == "log");
        size.allocated_bytes += if is_write_ahead { found.len() } else { found.blocks() * BLOCK_BYTES };
        size.written_bytes += found.len();
    }
    size
}

#[test]
#[ignore = "long: plays ten events"]
fn after_ten_deleted_events_a_disk_holds_at_most_a_fifth_more_than_after_the_first() {
    /// Bytes that an event leaves for good: its entries in the audit journal, and its line in `event list`.
    const LEFT_BYTES_MAX: u64 = 64 << 10;
    let workdir = tempfile::tempdir().expect("a directory");
    let cluster = DevCluster::up();
    let play = |number: u32| {
        let event = Event::begin(&cluster, workdir.path(), &format!("gala{number}"), LARGE_ORDER);
        event.finish(&cluster);
        let before = NODES.map(|node| size_of(&cluster, node));
        event.delete(&cluster);
        let after = NODES.map(|node| size_of(&cluster, node));
        eprintln!("event {number}: a1 had {:?}, and has {:?}", before[0], after[0]);
        after
    };
    let sizes: Vec<[Size; 3]> = (1..=10).map(play).collect();
    for (first, last) in sizes[0].into_iter().zip(sizes[9]) {
        assert!(last.allocated_bytes * 5 <= first.allocated_bytes * 6, "{first:?} grew to {last:?}");
        assert!(last.written_bytes <= first.written_bytes + 9 * LEFT_BYTES_MAX, "{first:?} grew to {last:?}");
    }
}

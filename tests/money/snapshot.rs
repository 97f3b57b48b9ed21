//! All three zones lose their disks during an event. A new cluster starts from a snapshot taken under load.
//! Users keep their own packets, nobody gets another's, and the event continues.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use shell::login::Login;
use tests::event::{ORDER, build};
use tests::payouts::succeed;
use tests::{DevCluster, NODES, bearer, free_base_port, hongbao, path, within};
use world::Clock;
use world::clock::SystemClock;

const OPENERS: usize = 4;
const PATIENCE: Duration = Duration::from_secs(20);
const CATCH_UP: &str = "money catch-up --build BUILD --yes";

#[derive(Clone, Debug, PartialEq, Eq)]
struct Opened {
    user: u64,
    ticket: String,
    packet: String,
    fen: u64,
}

/// Users with sessions that both clusters know, which are at the same addresses.
struct Crowd<'c> {
    cluster: &'c DevCluster,
    login: Login,
}

fn node(user: u64) -> &'static str {
    NODES[user as usize % 3]
}

fn packet(body: &Value) -> (String, u64) {
    let id = body["packet_id"].as_str().expect("an id").to_owned();
    (id, body["amount_fen"].as_u64().expect("an amount"))
}

impl Crowd<'_> {
    fn shake(&self, user: u64) -> Value {
        self.cluster.shake(node(user), &self.login.token(user, 1))
    }

    fn open(&self, user: u64, ticket: &str) -> Opened {
        let told = self.cluster.edge(node(user)).open(&self.login.token(user, 1), ticket);
        Opened { user, ticket: told.ticket, packet: told.packet, fen: told.fen }
    }

    fn open_new(&self, user: u64) -> Opened {
        let ticket = self.cluster.ticket(node(user), &self.login.token(user, 1));
        self.open(user, &ticket)
    }

    /// Returns the packets that a user sees; `None` while he is refused.
    fn listed(&self, user: u64) -> Option<Vec<(String, u64)>> {
        let session = bearer(&self.login.token(user, 1));
        let answer = self.cluster.ask((node(user), "edge"), "GET /v1/packets", &[&session], "");
        let body: Value = serde_json::from_str(&answer.body).expect("JSON");
        Some(body["packets"].as_array()?.iter().map(packet).collect())
    }
}

/// Saves while packets are opened. Returns what was opened, and whether before the command began.
fn save_under_load(crowd: &Crowd<'_>, file: &Path) -> Vec<(Opened, bool)> {
    let began = &AtomicBool::new(false);
    let over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let open = move |first: u64| {
            let users = (first..).step_by(OPENERS).take_while(|_| !over.load(Ordering::SeqCst));
            let opened = users.map(|user| {
                std::thread::sleep(Duration::from_millis(20));
                (crowd.open_new(user), !began.load(Ordering::SeqCst))
            });
            opened.collect::<Vec<_>>()
        };
        let openers: Vec<_> = (1..=OPENERS as u64).map(|first| scope.spawn(move || open(first))).collect();
        std::thread::sleep(Duration::from_secs(2));
        began.store(true, Ordering::SeqCst);
        let saved = crowd.cluster.json(&format!("money snapshot save {}", path(file)));
        assert_eq!(saved["groups"].as_object().map(serde_json::Map::len), Some(6), "{saved}");
        std::thread::sleep(Duration::from_secs(1));
        over.store(true, Ordering::SeqCst);
        openers.into_iter().flat_map(|opener| opener.join().expect("it opens")).collect()
    })
}

/// Time of day in the event's zone, a few seconds from now.
fn soon() -> String {
    let seconds = SystemClock::new().now().0 / 1_000 + 5 + 8 * 3_600;
    format!("{:02}:{:02}:{:02}", seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60)
}

fn check_file(file: &Path, dir: &Path) {
    let mode = std::fs::metadata(file).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    hongbao(&["money", "snapshot", "verify", path(file)]).says(0, &["data 1", "queue 1", "system"]);
    let mut altered = std::fs::read(file).expect("readable");
    let middle = altered.len() / 2;
    altered[middle] ^= 1;
    let bad = dir.join("altered");
    let into = dir.join("none");
    std::fs::write(&bad, altered).expect("written");
    hongbao(&["money", "snapshot", "verify", path(&bad)]).expect(8);
    hongbao(&["money", "snapshot", "restore", path(&bad), "--dir", path(&into)]).expect(8);
    assert!(!into.exists());
    hongbao(&["kv", "snapshot", "status", path(file)]).says(8, &["more follows"]);
}

/// Makes a cluster at the same addresses, with the same secrets, brings the event's files to it, and catches up.
fn restore(old: &DevCluster, file: &Path, build: &Path) -> DevCluster {
    let into = tempfile::tempdir().expect("a directory");
    let described = Path::new(old.dir()).join("cluster.toml");
    let words = ["money", "snapshot", "restore", path(file), "--dir", path(into.path())];
    hongbao(&[&words[..], &["--cluster", path(&described)]].concat()).says(0, &["paused"]);
    let new = DevCluster::up_in(into, &[]);
    for line in ["deploy keys", "deploy push"] {
        new.run(&format!("{line} --build {}", path(build))).expect(0);
    }
    succeed(&new, CATCH_UP, build);
    new
}

/// Plays "Rehearse it" of `docs/operating/backup.md`. Returns the packets in the copy's books.
fn rehearse(file: &Path, build: &Path) -> usize {
    let into = tempfile::tempdir().expect("a directory");
    let port = free_base_port().to_string();
    let words =
        ["money", "snapshot", "restore", path(file), "--dir", path(into.path()), "--base-port", &port];
    hongbao(&words).expect(0);
    let copy = DevCluster::up_in(into, &[]);
    copy.types("deploy keys --build BUILD", build).expect(0);
    succeed(&copy, CATCH_UP, build);
    let totals = within(PATIENCE, "the copy's books are right", || {
        let ran = copy.types("reconcile run --build BUILD -o json", build);
        (ran.code == 0).then(|| ran.json()["report"]["totals"].take())
    });
    ["pending", "credited"].map(|state| totals[state].as_u64().expect("a count") as usize).iter().sum()
}

/// Closes the event, credits and refunds: the books say what users were told, to the fen.
fn settle(cluster: &DevCluster, build: &Path, opened: &[Opened]) {
    let build = path(build);
    cluster.run("deploy close --grace 0 --yes --event gala").expect(0);
    within(Duration::from_secs(30), "plan, rows, books and queue agree", || {
        let ran = cluster.run(&format!("reconcile run --build {build} -o json"));
        let report = serde_json::from_str::<Value>(&ran.out).ok()?["report"].take();
        (report["complete"] == true && report["totals"]["mismatches"] == 0).then_some(())
    });
    // The end of the journals was on the disks.
    let accept = "--accept incomplete --reason restored";
    cluster.run(&format!("reconcile run --credit {accept} --build {build}")).expect(0);
    cluster.run(&format!("refund run --build {build} --yes")).expect(0);
    let books = cluster.json(&format!("refund show --build {build}"));
    let credited = &books["total"]["credited"];
    let told = (opened.len() as u64, opened.iter().map(|opened| opened.fen).sum::<u64>());
    assert_eq!((credited["packets"].as_u64(), credited["fen"].as_u64()), (Some(told.0), Some(told.1)));
}

#[test]
fn after_all_disks_are_lost_a_new_cluster_has_everybodys_packets_and_the_event_goes_on() {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("money.snapshot");
    let build = build(home.path(), "gala", ORDER, 1, &["early", "late"], &[]);
    let old = DevCluster::up();
    old.begin(&build, 600);
    old.run("rules set finish_percent=1 pace_percent=10000 --yes").expect(0);
    let login = Login::of_dev(Path::new(old.dir())).expect("a key");
    let crowd = Crowd { cluster: &old, login };
    let opened = save_under_load(&crowd, &file);
    check_file(&file, home.path());
    let rehearsed = rehearse(&file, &build);
    old.run("status").expect(0);
    for node in NODES {
        old.kill(node);
        std::fs::remove_dir_all(old.data_dir(node)).expect("a disk is lost");
    }

    let new = restore(&old, &file, &build);
    let report = within(PATIENCE, "the books match the journals", || {
        let ran = new.types("reconcile run --build BUILD -o json", &build);
        (ran.code == 0).then(|| ran.json()["report"].take())
    });
    assert_eq!(report["unjournalled"]["count"], 0, "the snapshot has the entry of each of its packets");
    let first = opened[0].0.user;
    within(PATIENCE, "users see their packets", || crowd.listed(first).filter(|listed| !listed.is_empty()));
    let mut lost = 0;
    for (opened, was_before) in &opened {
        let listed = within(PATIENCE, "an answer", || crowd.listed(opened.user));
        if listed.is_empty() {
            assert!(!was_before, "{opened:?} was acknowledged before the snapshot and is lost");
            // Nobody else has got it meanwhile.
            assert_eq!(crowd.open(opened.user, &opened.ticket), *opened);
            lost += 1;
        } else {
            assert_eq!(listed, [(opened.packet.clone(), opened.fen)]);
        }
    }
    assert!(lost > 0, "{lost} of {} opens were lost", opened.len());
    assert!(lost < opened.len(), "{lost} of {} opens were lost", opened.len());
    assert_eq!(rehearsed, opened.len() - lost, "the rehearsal had what the restored cluster has");

    new.run("resume --yes --event gala").expect(0);
    std::thread::sleep(Duration::from_secs(1));
    for user in 50_000..50_006 {
        assert_ne!(crowd.shake(user)["outcome"], "packet", "a slot goes on of which packets are out");
    }
    new.run(&format!("slot move late --start {} --yes", soon())).expect(0);
    let mut all: Vec<Opened> = opened.into_iter().map(|(opened, _)| opened).collect();
    all.extend((60_000..60_009).map(|user| crowd.open_new(user)));
    let mut packets: Vec<&str> = all.iter().map(|opened| opened.packet.as_str()).collect();
    packets.sort_unstable();
    packets.dedup();
    assert_eq!(packets.len(), all.len(), "a packet went to two users");
    settle(&new, &build, &all);
}

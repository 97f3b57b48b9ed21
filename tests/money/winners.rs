//! Finance exports the winners, and support answers "I won and got nothing" with a viewer's certificate.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::clients;
use admin::config::Cluster;
use calamine::{Reader, Xlsx, open_workbook};
use kvsvr::api::{Kv, KvError};
use queue::api::QueueError;
use serde_json::{Value, json};
use tests::{DevCluster, Ran, event, hongbao, path, within};
use ticket::id::UserId;

const PATIENCE: Duration = Duration::from_secs(60);
const SLOT_SECONDS: u64 = 600;
const SPONSOR: &str = "极光汽水";
/// An id that JavaScript and spreadsheets round.
const LARGE_ID: u64 = 1_873_459_921_034_567_681;
/// A name that a spreadsheet would run, and that a path has to encode.
const NAME: &str = "=张三/oQx7";

/// Packet id, user and fen.
type Winner = (String, String, u64);

/// Builds an event whose packets are worth between `min_yuan` and 5 yuan. Those of 3 and more are credited at once.
fn build(cluster: &DevCluster, name: &str, min_yuan: &str) -> PathBuf {
    let order = format!("1,1,{SPONSOR},ESC-1,logo,3000,10500.00,{min_yuan},5.00,lucky,,2016-01-25\n");
    event::build(Path::new(cluster.dir()), name, &order, 1, &["rain"], &[])
}

/// Has a user win and open a packet, and returns the row that an export must have for it.
fn new_winner(cluster: &DevCluster, user: &str) -> Winner {
    let opened = cluster.win_and_open("a1", "b1", &cluster.log_in(user));
    (opened.packet, user.to_owned(), opened.fen)
}

fn winner(packet: &Value, user: String, fen: &Value) -> Winner {
    (packet.as_str().expect("an id").to_owned(), user, fen.as_u64().expect("fen"))
}

/// Closes, credits and refunds the active event. Returns the totals of reconcile.
fn finish(cluster: &DevCluster, build: &Path) -> Value {
    let succeed =
        |line: &str| within(PATIENCE, line, || Some(cluster.types(line, build)).filter(|ran| ran.code == 0));
    succeed("deploy close --grace 0 --yes --build BUILD");
    let totals = succeed("reconcile run --credit --build BUILD -o json").json()["report"]["totals"].take();
    succeed("refund run --yes --build BUILD");
    totals
}

fn export(cluster: &DevCluster, build: &Path, file: &Path) -> Ran {
    cluster.types(&format!("export winners --build BUILD --out {} -o json", path(file)), build)
}

/// Reads an export as the manual says.
fn read(file: &Path) -> BTreeSet<Winner> {
    match file.extension().and_then(|ending| ending.to_str()) {
        Some("csv") => {
            let records = csv::Reader::from_path(file).expect("opened").into_deserialize();
            let read = |(packet, user, fen, sponsor): (String, String, u64, String)| {
                assert_eq!(sponsor, SPONSOR);
                (packet, user.strip_prefix('\'').unwrap_or(&user).to_owned(), fen)
            };
            records.map(|record| read(record.expect("a record"))).collect()
        }
        Some("xlsx") => {
            let mut workbook: Xlsx<_> = open_workbook(file).expect("a workbook");
            let sheet = workbook.worksheet_range("winners").expect("its sheet");
            let rows = sheet.rows().skip(1);
            rows.map(|row| (row[0].to_string(), row[1].to_string(), row[2].to_string().parse().expect("fen")))
                .collect()
        }
        _ => {
            let text = fs::read_to_string(file).expect("read");
            let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
            let user = |line: &Value| line["user"].as_str().expect("text").to_owned();
            lines.map(|line| winner(&line["packet_id"], user(&line), &line["amount_fen"])).collect()
        }
    }
}

#[test]
fn the_exported_winners_are_what_users_were_told_also_after_the_next_event_began() {
    let cluster = DevCluster::up();
    let file = |name: &str| Path::new(cluster.dir()).join(name);
    let gala = build(&cluster, "gala", "0.50");
    let finale = build(&cluster, "finale", "0.50");
    cluster.begin(&gala, SLOT_SECONDS);
    let told: BTreeSet<Winner> =
        ["1", "007", NAME, &LARGE_ID.to_string()].map(|user| new_winner(&cluster, user)).into();
    let totals = finish(&cluster, &gala);
    export(&cluster, &finale, &file("early.csv"))
        .fails(3, "never_activated")
        .says(3, &["early.csv was not written"]);
    assert!(!file("early.csv").exists());

    cluster.begin(&finale, SLOT_SECONDS);
    cluster.run("switch set settling off --yes").expect(0);
    let mut users = 10..;
    let unfinished = within(PATIENCE, "an open waits in the queue", || {
        new_winner(&cluster, &format!("user-{}", users.next().expect("another user")));
        Some(export(&cluster, &finale, &file("finale.csv")).expect(0)).filter(|ran| ran.json()["queued"] != 0)
    });
    assert_eq!(unfinished.json()["complete"], false);
    assert!(unfinished.err.contains("still in the queue"), "{}", unfinished.err);

    for name in ["gala.csv", "gala.xlsx", "gala.jsonl"] {
        let summary = export(&cluster, &gala, &file(name)).expect(0).json();
        assert_eq!(read(&file(name)), told, "{name}");
        assert_eq!(summary["total"], json!({ "fen": totals["credited_fen"], "packets": told.len() }));
        assert_eq!(summary["equals_books"], true);
        assert_eq!(summary["complete"], true);
    }
}

/// A machine of support: the common `cluster.toml` and a viewer's certificate, and no secret.
struct SupportMachine(tempfile::TempDir);

impl SupportMachine {
    fn at(cluster: &DevCluster) -> SupportMachine {
        cluster.run("tls issue sue --role viewer").expect(0);
        let machine = SupportMachine(tempfile::tempdir().expect("a temporary directory"));
        let cluster_dir = Path::new(cluster.dir());
        fs::copy(cluster_dir.join("cluster.toml"), machine.cluster_file()).expect("copied");
        fs::rename(cluster_dir.join("people/sue"), machine.0.path().join("tls")).expect("moved");
        machine
    }

    fn cluster_file(&self) -> PathBuf {
        self.0.path().join("cluster.toml")
    }

    fn run(&self, line: &str) -> Ran {
        hongbao(&line.split(' ').chain(["--cluster", path(&self.cluster_file())]).collect::<Vec<_>>())
    }

    /// Checks that the certificate reads neither books nor queue: they hold amounts to come, and proofs.
    #[tokio::main(flavor = "current_thread")]
    async fn check_peers_port_is_closed(&self) {
        let cluster = Cluster::load(&self.cluster_file()).expect("a cluster");
        let net = cluster.net().expect("certificates");
        let scanned = clients::kv(&cluster, &net, None).scan(0, b"instant/", None, 1).await;
        assert!(matches!(scanned, Err(KvError::Denied(_))), "{scanned:?}");
        let queue = clients::queue(&cluster, &net, None).expect("addresses");
        let traced = queue.trace(payment::open::route_of([0; 4], UserId(1))).await;
        assert!(matches!(traced, Err(QueueError::Denied(_))), "{traced:?}");
    }
}

#[test]
fn a_viewer_finds_opened_and_unopened_packets_of_every_event() {
    let cluster = DevCluster::up();
    let machine = SupportMachine::at(&cluster);
    let gala = build(&cluster, "gala", "3.00");
    cluster.begin(&gala, SLOT_SECONDS);
    let (packet, user, fen) = new_winner(&cluster, &LARGE_ID.to_string());
    let (named_packet, ..) = new_winner(&cluster, NAME);
    cluster.ticket("a1", &cluster.log_in("late"));
    let unopened = within(PATIENCE, "the win is in a journal", || {
        machine.run("user show late -o json").expect(3).json()["unopened"].get(0).cloned()
    });
    assert_eq!(unopened["state"], "unopened");
    assert_eq!(unopened["sponsor"], SPONSOR);
    assert_eq!(unopened["slot"], "rain");

    let trace_unopened = format!("packet trace {} -o json", unopened["packet"].as_str().expect("an id"));
    assert!(cluster.run(&trace_unopened).expect(3).json()["instant"].is_u64(), "the books know its amount");
    assert_eq!(machine.run(&trace_unopened).expect(3).json()["instant"], Value::Null);
    machine.check_peers_port_is_closed();
    machine.run("pause --yes --event gala -o json").fails(5, "lacks_role");
    export_is_denied(&machine, &gala);

    finish(&cluster, &gala);
    cluster.begin(&build(&cluster, "finale", "3.00"), SLOT_SECONDS);
    let shown = machine.run(&format!("user show {user} -o json")).expect(0).json();
    assert_eq!(shown, cluster.json(&format!("user show {user}")), "an operator reads the same directly");
    assert_eq!(shown["user"], LARGE_ID);
    assert_eq!(shown["user_id"], user);
    assert_eq!(shown["event"], "finale");
    let earlier = &shown["events"][1];
    assert_eq!(earlier["event"], "gala");
    assert_eq!(earlier["credited"], json!({ "fen": fen, "packets": 1 }));
    assert_eq!(earlier["unopened"], json!([]));
    assert_eq!(earlier["problems"], json!([]));
    machine.run(&format!("user show {NAME}")).says(0, &[&named_packet]);
    assert_eq!(machine.run(&format!("packet trace {named_packet} -o json")).json()["row"]["user_id"], NAME);
    let late = machine.run("user show late -o json").expect(3).json();
    assert_eq!(late["events"][1]["unopened"][0]["state"], "expired");
    machine
        .run(&format!("packet trace {packet}"))
        .says(0, &["event gala", "rain", &format!("credited to user {user}")]);
    for build in [path(&gala), earlier["build"].as_str().expect("an id")] {
        let statement = machine.run(&format!("refund show --build {build} -o json")).expect(0).json();
        assert_eq!(statement["total"]["credited"]["packets"], 2);
    }
    assert_eq!(machine.run("refund show -o json").expect(0).json()["total"]["credited"]["packets"], 0);

    cluster.kill("a1");
    let without_issuer = within(PATIENCE, "the others have leaders", || {
        Some(machine.run("user show late")).filter(|ran| ran.code == 3)
    });
    for words in ["won and not opened", "node a1 did not search its journals"] {
        assert!(without_issuer.out.contains(words), "{}", without_issuer.out);
    }
}

fn export_is_denied(machine: &SupportMachine, build: &Path) {
    let file = machine.0.path().join("winners.csv");
    machine
        .run(&format!("export winners --build {} --out {}", path(build), path(&file)))
        .says(5, &["operator"]);
    assert!(!file.exists());
}

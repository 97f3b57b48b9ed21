//! People with roles on a cluster that requires two treasurers: who may do what, and what the journal
//! records.

use std::path::Path;
use std::sync::Arc;

use admin::clients;
use admin::config::Cluster;
use bytes::Bytes;
use kvsvr::api::{Kv, KvError};
use kvsvr::route::data_group;
use serde_json::json;
use tests::people::{People, approval_id};
use tests::{DevCluster, eventually, path};
use ticket::id::{BatchId, PacketId};
use treasurer::build::BuildDir;
use world::disk::RealDisk;

#[test]
fn an_event_takes_two_treasurers_and_its_journal_cannot_be_altered() {
    let mut people = People { cluster: DevCluster::up() };
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    people.add(Some("ada"), "eve", "operator", None);

    let build = people.cluster.build("gala", &[]);
    let at = |line: &str| format!("{line} --build {}", path(&build));
    for line in ["deploy keys", "deploy push"] {
        people.types("eve", &at(line)).expect(0);
    }
    let activate = at("deploy activate --start-in 0 --slot 600 --yes");
    people.types("eve", &format!("{activate} -o json")).fails(5, "lacks_role");
    let refused = people.types("ada", &activate).says(7, &["6000.00 yuan for 3000 packets"]);
    people.types("ada", &format!("approve {} --yes", approval_id(&refused))).says(5, &["another treasurer"]);
    people.types("ada", &activate).expect(7);
    people.approve("bob", &refused);
    people.types("ada", &activate).expect(0);

    people.types("eve", "pace 50% --reason rain --yes").expect(0);
    let worth = people.types("eve", "key revoke 1 --dry-run").says(0, &["yuan for"]).out;
    people.types("eve", "key list").says(0, &["revoked: none"]);
    people.types("eve", "key revoke 1 --yes").expect(0);
    people.types("eve", "key activate 1 --yes").expect(5);
    let worth = worth.trim().rsplit(": ").next().expect("packets and yuan");
    assert!(!worth.contains("3000 packets"), "one key has {worth}");
    people.approve("bob", &people.types("ada", "key activate 1 --yes").says(7, &[worth]));
    people.types("ada", "key activate 1 --yes").says(0, &["revoked: none"]);

    let add = at("session keys add own --yes").replace("--build ", "") + "/keys/sign.pub";
    people.types("eve", &format!("{add} -o json")).fails(5, "lacks_role");
    people.types("ada", &add).says(7, &["act as any user"]);
    let login = tests::login::LoginService::start();
    people.types("eve", &format!("{} -o json", login.add_command())).fails(5, "lacks_role");
    people.types("ada", &login.add_command()).says(7, &["act as any user", &login.issuer()]);
    check_credit(&people, &at("reconcile run --credit"));

    let close = "deploy close --grace 0 --yes --event gala";
    people.types("eve", close).expect(5);
    people.approve("ada", &people.types("bob", close).says(7, &["for 3000 packets; 5"]));
    people.types("bob", close).expect(0);
    let refund = at("refund run --yes");
    people.types("eve", &format!("{refund} -o json")).fails(5, "lacks_role");
    people.approve("bob", &people.types("ada", &refund).says(7, &["for 3000 packets; 5"]));
    people.types("ada", &refund).says(0, &["yuan refunded"]);

    let found = people.types("eve", "audit search refunded -o json").expect(0).json();
    assert_eq!((&found[0]["by"], &found[0]["outcome"]), (&json!("ada"), &json!("done")), "{found}");
    assert!(found.to_string().contains("refunded: 0.00 -> 5,9"), "{found}");
    let found = people.types("eve", "audit search books -o json").expect(0).json();
    assert_eq!(found[0]["by"], "operator", "the name in the certificate: {found}");
    let history = people.types("eve", "rules history -o json").expect(0).json();
    assert_eq!((&history[0]["by"], &history[0]["reason"]), (&json!("eve"), &json!("rain")), "{history}");
    check_export(&people, &Path::new(people.cluster.dir()).join("export"));
}

#[test]
fn approvals_for_one_build_neither_close_nor_refund_the_next_build_of_that_event() {
    let mut people = People { cluster: DevCluster::up() };
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    for folder in ["first", "second"] {
        let order = tests::event::ORDER.replace("ESC", folder);
        let folder = Path::new(people.cluster.dir()).join(folder);
        std::fs::create_dir(&folder).expect("made");
        let build = tests::event::build(&folder, "gala", &order, 1, &["rain"], &[]);
        let at = |line: &str| format!("{line} --build {}", path(&build));
        for line in ["deploy keys", "deploy push"] {
            people.types("ada", &at(line)).expect(0);
        }
        for line in ["deploy activate --start-in 0 --slot 600", "deploy close --grace 0", "refund run"] {
            let line = at(&format!("{line} --yes"));
            let asked = people.types("ada", &format!("{line} -o json")).fails(7, "awaits_approval");
            people.approve("bob", &asked.says(7, &["(build "]));
            people.types("ada", &line).expect(0);
            // As after an answer that was lost.
            people.types("ada", &line).expect(0);
        }
    }
    // One made bob a treasurer.
    assert_eq!(people.states(), ["spent"; 7]);
    people.types("bob", "approvals").says(0, &["spent", "leave winners no time"]);
}

/// Beginning of the command that preloads a packet with one fen.
const PRELOAD: &[u8] = &[4, 0, 0, 0, 0, 0, 0, 0, 1];

/// Gives the books a command about a packet (payment/src/books/command.rs), with a treasurer's certificate.
#[tokio::main(flavor = "current_thread")]
async fn directly(cluster: &DevCluster, command: &[u8], packet: PacketId) -> Result<Bytes, KvError> {
    let described = Cluster::load(&Path::new(cluster.dir()).join("cluster.toml")).expect("a cluster");
    let kv = clients::kv(&described, &described.net().expect("certificates"), None);
    let id = packet.to_bytes();
    kv.execute(vec![(data_group(&id, kv.data_groups()), [command, &id].concat().into())], None)
        .await
        .remove(0)
}

/// Has a packet wait for its credit, which a treasurer's certificate does not give without another's consent.
fn check_credit(people: &People, credit: &str) {
    let cluster = &people.cluster;
    let small = (1..).find_map(|user| {
        let token = cluster.user(user);
        let ticket = cluster.ticket("a1", &token);
        let opened =
            eventually("it is opened", || Some(cluster.open("b1", &token, &ticket)).filter(|it| it.0 == 200));
        (opened.1["amount_fen"].as_u64() < Some(300)).then_some(opened.1)
    });
    let packet: PacketId =
        serde_json::from_value(small.expect("most are")["packet_id"].take()).expect("an id");
    let refused =
        eventually("it is pending", || Some(people.types("ada", credit)).filter(|ran| ran.code == 7));
    let refused = refused.says(7, &["all pending packets", "yuan for 1 packets"]);
    assert!(
        directly(cluster, &[3, 0], packet)
            .expect_err("she is alone")
            .to_string()
            .contains("a second treasurer must approve")
    );
    assert!(
        directly(cluster, PRELOAD, packet)
            .expect_err("too late")
            .to_string()
            .contains("are loaded and cannot change")
    );
    people.approve("bob", &refused);
    people.types("ada", &format!("{credit} --reason payday")).says(0, &["1 pending packets credited"]);
    let again = directly(cluster, &[3, 0], packet).expect_err("the approval is spent");
    assert!(again.to_string().contains("a second treasurer must approve"), "{again}");
    people.types("ada", &format!("queue redrive --reason {}", "y".repeat(501))).says(2, &["at most 500"]);
    people.types("ada", "queue redrive --reason 修好/100%").expect(0);
    people.types("eve", "audit tail").says(0, &["payday", "修好/100%"]);
    people.types("eve", "audit search credited").says(0, &["-> 0.00 yuan"]);
}

#[test]
fn a_build_with_other_instant_amounts_than_its_plan_is_not_activated() {
    let mut cluster = DevCluster::up();
    let build = cluster.build("gala", &[]);
    for line in ["deploy keys --build BUILD", "deploy push --build BUILD"] {
        cluster.types(line, &build).expect(0);
    }
    let build_tag = BuildDir::load(Arc::new(RealDisk), &build).expect("a build").manifest.build.tag();
    directly(&cluster, PRELOAD, PacketId { build_tag, batch: BatchId(1), serial: 1 })
        .expect("a single treasurer may");
    cluster.reconfigure("treasurers = 1", "treasurers = 2");
    cluster
        .types("deploy activate --start-in 5 --slot 600 --build BUILD", &build)
        .says(8, &["instant packets"]);
}

fn check_export(people: &People, file: &Path) {
    let line = |verb: &str| format!("audit {verb} {}", path(file));
    for _ in 0..2 {
        people.types("eve", &line("export")).expect(0);
    }
    people.types("eve", &line("verify")).expect(0);
    let sound = std::fs::read_to_string(file).expect("an export");
    let altered = sound.replacen("\"reason\":\"rain\"", "\"reason\":\"sun\"", 1);
    let removed: String = sound.lines().skip(1).step_by(2).map(|line| format!("{line}\n")).collect();
    for wrong in [altered, removed] {
        assert_ne!(wrong, sound);
        std::fs::write(file, wrong).expect("written");
        people.types("eve", &line("verify")).expect(8);
        people.types("eve", &line("export")).expect(8);
    }
}

#[test]
fn a_purge_takes_two_treasurers() {
    let mut people = People { cluster: DevCluster::up() };
    people.cluster.begin(&people.cluster.build("gala", &[]), 600);
    people.cluster.run("switch set settling off --yes").expect(0);
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    let token = people.cluster.user(1);
    people.cluster.win_and_open("a1", "b1", &token);
    tests::clients::make_dead_letter(&people.cluster);

    let purge = "queue purge --reason rot --yes";
    people.approve("bob", &people.types("ada", purge).expect(7));
    people.types("ada", purge).says(0, &["1 dead letters are purged"]);
    people.types("bob", "audit search purge partition").says(0, &["operator, bob", "dead -> purged"]);
    assert_eq!(people.states(), ["spent", "spent"]);
}

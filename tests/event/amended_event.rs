//! An evening on real processes, in which sponsors leave, join and are stopped, the scheme changes, and a zone
//! dies. Finance's papers must agree with what the users were told.
//!
//! The slots are activated an hour ahead. The test moves each to the present, and skips its rest.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use admin::text::local_time;
use serde_json::{Value, json};
use tests::event::deposit;
use tests::{Background, DevCluster, NODES, Ran, TOO_LATE, eventually, here, path, program, run};
use world::Clock;
use world::clock::SystemClock;

const PACKETS_PER_USER: usize = 2;
/// A user who shakes in every slot, and one who opens a packet of the first slot in the last.
const REGULAR: u64 = 1;
const LATECOMER: u64 = 2;
const FIRST_PASSER_BY: u64 = 100;
/// Packets that are won after the stop. Otherwise one in three would be the stopped sponsor's.
const WINS_AFTER_STOP: usize = 18;
/// Time between `slot move` and the slot's start, which must not have passed when the command arrives.
const NOTICE: Duration = Duration::from_secs(3);

const SCRIPT: &str = r#"
slot = [
    { id = "first", start = "2016-02-07T20:00:00", end = "2016-02-07T20:10:00" },
    { id = "second", start = "2016-02-07T21:00:00", end = "2016-02-07T21:10:00" },
    { id = "third", start = "2016-02-07T22:00:00", end = "2016-02-07T22:10:00" },
    { id = "fourth", start = "2016-02-07T23:00:00", end = "2016-02-07T23:10:00" },
]
scheme = [
    { id = "A", share.logo = { first = 25, second = 25, third = 25, fourth = 25 } },
    { id = "B", share.logo = { first = 25, second = 25, third = 40, fourth = 10 } },
]
page = [{ id = "greeting", weight = 1 }]
event = { id = "gala", name = "An evening", timezone = "UTC", claims_per_user = 2 }
seal = { key_budget_yuan = "1000.00" }
instant = { min_yuan = "3.00" }
"#;

/// A sponsor with one batch, which has the same number.
#[derive(Clone, Copy)]
struct Sponsor {
    id: u64,
    name: &'static str,
    packets: u64,
    fen: u64,
}

const STAYS: Sponsor = Sponsor { id: 1, name: "Aurora", packets: 7_200, fen: 1_440_001 };
const WITHDRAWS: Sponsor = Sponsor { id: 2, name: "Borealis", packets: 400, fen: 80_002 };
const IS_STOPPED: Sponsor = Sponsor { id: 3, name: "Cirrus", packets: 7_200, fen: 1_430_003 };
const JOINS: Sponsor = Sponsor { id: 4, name: "Dune", packets: 5_400, fen: 1_070_004 };
const SPONSORS: [Sponsor; 4] = [STAYS, WITHDRAWS, IS_STOPPED, JOINS];

/// A packet as its user was told.
struct Opened {
    user: u64,
    batch: u64,
    slot: &'static str,
    fen: u64,
}

struct AmendedEvent {
    /// The node that was killed, and that the cluster's directory no longer knows as its own.
    restarted: Option<Background>,
    cluster: DevCluster,
    /// The directory of the edition in force.
    build: PathBuf,
    slot: &'static str,
    opened: BTreeMap<String, Opened>,
    next_user: u64,
}

fn yuan(fen: u64) -> String {
    format!("{}.{:02}", fen / 100, fen % 100)
}

impl AmendedEvent {
    fn activate(sponsors: &[Sponsor]) -> AmendedEvent {
        let cluster = DevCluster::up();
        let build = Path::new(cluster.dir()).join("original");
        let event = AmendedEvent {
            restarted: None,
            cluster,
            build,
            slot: "",
            opened: BTreeMap::new(),
            next_user: FIRST_PASSER_BY,
        };
        let script = event.file("script.toml");
        let deposits = sponsors.iter().map(|it| deposit(it.id, it.fen, it.name));
        fs::write(&script, SCRIPT.to_owned() + &deposits.collect::<String>()).expect("written");
        let inputs = format!("--budget {} --script {script}", event.budget(sponsors));
        let line = format!("plan build {inputs} --scheme A --out {}", path(&event.build));
        run(Command::new(program()).args(line.split(' '))).expect(0);
        for step in ["keys", "push", "activate --start-in 3600 --slot 600 --yes"] {
            event.types(&format!("deploy {step} --build BUILD")).expect(0);
        }
        event
    }

    fn file(&self, name: &str) -> String {
        format!("{}/{name}", self.cluster.dir())
    }

    fn types(&self, line: &str) -> Ran {
        self.cluster.types(line, &self.build)
    }

    fn json(&self, line: &str) -> Value {
        self.types(&format!("{line} -o json")).expect(0).json()
    }

    /// Writes a budget, and returns its path.
    fn budget(&self, sponsors: &[Sponsor]) -> String {
        let mut text = "batch_id,merchant_id,merchant_name,account,kind,count,total_yuan,min_yuan,max_yuan,\
                        split,funded_on\n"
            .to_owned();
        for Sponsor { id, name, packets, fen } in sponsors {
            text += &format!(
                "{id},{id},{name},ESC-{id},logo,{packets},{},0.50,5.00,lucky,2016-01-25\n",
                yuan(*fen)
            );
        }
        let file = self.file("budget.csv");
        fs::write(&file, text).expect("written");
        file
    }

    /// Adds a sponsor's deposit to the script, and returns its path.
    fn script_with(&self, sponsor: Sponsor) -> String {
        let file = self.file("script.toml");
        let script = fs::read_to_string(&file).expect("a script");
        fs::write(&file, script + &deposit(sponsor.id, sponsor.fen, sponsor.name)).expect("written");
        file
    }

    /// Plans an amendment into the directory `name`, and installs its keys.
    fn prepare(&mut self, name: &str, options: &str) {
        let out = self.file(name);
        self.types(&format!("plan amend --build BUILD {options} --out {out}")).expect(0);
        self.build = out.into();
        self.types("deploy keys --build BUILD").expect(0);
    }

    fn put_in_force(&self) {
        self.types("deploy push --build BUILD").expect(0);
        self.types("deploy amend --build BUILD --yes --reason 合同变更").expect(0);
    }

    /// Starts a node that has missed a push, which it needs before it serves.
    fn restart(&mut self, node: &str) {
        self.restarted = Some(Background::start(&mut self.cluster.serve(node)));
        eventually("every node serves", || {
            self.types("deploy push --build BUILD");
            (self.types("status").code == 0).then_some(())
        });
    }

    fn begin_slot(&mut self, slot: &'static str) {
        eventually("the slot is moved to the present", || {
            let start = local_time(SystemClock::new().now().plus(NOTICE), "UTC");
            let time_of_day = start.split(' ').nth(1).expect("a date, a time and an offset");
            let moved = self.types(&format!("slot move {slot} --start {time_of_day} --yes"));
            (moved.code != TOO_LATE).then(|| moved.expect(0))
        });
        self.slot = slot;
    }

    /// Ends the running slot, and waits until no node issues from it any more.
    fn end_slot(&mut self) {
        self.types(&format!("slot skip {} --yes", self.slot)).expect(0);
        for node in NODES {
            eventually("the slot is over", || {
                let (_, token) = self.passer_by();
                self.cluster.shake(node, &token)["ticket"].is_null().then_some(())
            });
        }
    }

    fn passer_by(&mut self) -> (u64, String) {
        self.next_user += 1;
        (self.next_user, self.cluster.user(self.next_user))
    }

    /// Opens a packet of the running slot, and notes it. Returns the status of the answer.
    fn open(&mut self, node: &str, (user, token): (u64, &str), won: &Value) -> u16 {
        let ticket = won["ticket"].as_str().expect("a ticket");
        let open = || Some(self.cluster.open(node, token, ticket)).filter(|(status, _)| *status != 503);
        let (status, packet) = eventually("the open is decided", open);
        if let Some((id, fen)) = packet["packet_id"].as_str().zip(packet["amount_fen"].as_u64()) {
            let batch = id.split('-').nth(1).and_then(|batch| batch.parse().ok()).expect("a batch");
            let earlier = self.opened.insert(id.to_owned(), Opened { user, batch, slot: self.slot, fen });
            assert!(earlier.is_none(), "packet {id} was opened twice");
        }
        status
    }

    /// Has the regular win at a node that has not seen this user, and open the packet.
    fn regular_plays(&mut self, node: &str) -> u16 {
        let token = self.cluster.user(REGULAR);
        let won = self.cluster.edge(node).win(&token);
        self.open(node, (REGULAR, &token), &won)
    }

    /// Has a new user win and open a packet. Returns the answer to the shake.
    fn passer_by_plays(&mut self, node: &str) -> Value {
        let (user, token) = self.passer_by();
        let won = self.cluster.edge(node).win(&token);
        assert_eq!(self.open(node, (user, &token), &won), 200);
        won
    }

    /// Has users play at every node, until packets of exactly these sponsors were opened.
    fn crowd_plays(&mut self, sponsors: &[Sponsor]) {
        let expected: BTreeSet<String> = sponsors.iter().map(|sponsor| sponsor.name.to_owned()).collect();
        let mut seen = BTreeSet::new();
        eventually(&format!("every sponsor's packets go out in slot {}", self.slot), || {
            for node in NODES {
                seen.insert(self.passer_by_plays(node)["sponsor"].as_str().expect("a sponsor").to_owned());
            }
            seen.is_superset(&expected).then_some(())
        });
        assert_eq!(seen, expected, "in slot {}", self.slot);
    }

    fn stop(&mut self, sponsor: Sponsor) {
        self.types(&format!("sponsor stop {} --yes", sponsor.id)).expect(0);
        // An answer that follows this later rule shows that its node has seen the stop.
        self.types("rules set shows.logo=video --yes").expect(0);
        for node in NODES.iter().cycle().take(WINS_AFTER_STOP) {
            let won = eventually("the node has seen the stop", || {
                Some(self.passer_by_plays(node)).filter(|won| won["kind"] == "video")
            });
            assert_ne!(won["sponsor"], sponsor.name);
        }
    }

    /// Waits until each user's wallet holds what that user has opened.
    fn await_payments(&self) {
        let mut owed: BTreeMap<String, u64> = BTreeMap::new();
        for packet in self.opened.values() {
            *owed.entry(packet.user.to_string()).or_default() += packet.fen;
        }
        eventually("every user is paid", || (self.cluster.balances() == owed).then_some(()));
    }

    fn play_slots(&mut self) {
        self.prepare("without-borealis", &format!("--budget {}", self.budget(&[STAYS, IS_STOPPED])));
        self.put_in_force();
        self.begin_slot("first");
        self.crowd_plays(&[STAYS, IS_STOPPED]);
        assert_eq!(self.regular_plays("a1"), 200);
        let latecomer = self.cluster.user(LATECOMER);
        let kept = self.cluster.edge("b1").win(&latecomer);
        self.end_slot();

        let all = [STAYS, IS_STOPPED, JOINS];
        self.prepare(
            "with-dune",
            &format!("--budget {} --script {} --carry-over", self.budget(&all), self.script_with(JOINS)),
        );
        self.put_in_force();
        self.begin_slot("second");
        self.crowd_plays(&all);
        assert_eq!(self.regular_plays("b1"), 200);
        self.end_slot();
        // So the journals are written, and the kill loses no entry.
        self.await_payments();

        self.prepare("scheme-b", "--scheme B");
        self.cluster.kill("c1");
        self.put_in_force();
        self.restart("c1");
        self.begin_slot("third");
        self.crowd_plays(&all);
        assert_eq!(self.regular_plays("c1"), 409, "the limit holds across amendments");
        self.stop(IS_STOPPED);

        self.slot = "first";
        assert_eq!(self.open("c1", (LATECOMER, &latecomer), &kept), 200);
    }

    /// Returns the number and the fen of a sponsor's packets that users have opened.
    fn opened_of(&self, sponsor: Sponsor) -> (u64, u64) {
        let own = self.opened.values().filter(|packet| packet.batch == sponsor.id);
        own.fold((0, 0), |(packets, fen), packet| (packets + 1, fen + packet.fen))
    }

    fn check_statements(&self) {
        let exported =
            self.json(&format!("export statement --build BUILD --out {}", self.file("statements")));
        let statements = exported["sponsors"].as_array().expect("statements");
        assert_eq!(statements.len(), SPONSORS.len());
        for (sponsor, statement) in SPONSORS.into_iter().zip(statements) {
            let (packets, fen) = self.opened_of(sponsor);
            assert_eq!(statement["sponsor"], sponsor.name);
            assert_eq!(statement["funded"], json!({ "packets": sponsor.packets, "fen": sponsor.fen }));
            assert_eq!(statement["credited"], json!({ "packets": packets, "fen": fen }), "{statement}");
            assert_eq!(statement["payouts"]["paid_fen"], fen, "{statement}");
            assert_eq!(statement["refunded"]["fen"], sponsor.fen - fen, "{statement}");
            assert_eq!(statement["is_final"], true, "{statement}");

            let page = fs::read_to_string(statement["files"][1].as_str().expect("a path")).expect("a page");
            assert!(page.contains("Plan amended"), "{page}");
            assert!(page.contains("Taken from users"), "{page}");
            assert!(page.contains("合同变更"), "{page}");
            for other in SPONSORS.iter().filter(|other| other.id != sponsor.id) {
                assert!(!page.contains(other.name), "{page}");
            }
        }
        assert_eq!(self.opened_of(WITHDRAWS), (0, 0));
    }

    fn read_table(&self, export: &str) -> Vec<BTreeMap<String, String>> {
        let file = self.file("table.csv");
        self.types(&format!("export {export} --build BUILD --out {file}")).expect(0);
        let mut reader = csv::Reader::from_path(file).expect("a table");
        let mut rows: Vec<BTreeMap<String, String>> =
            reader.deserialize().map(|row| row.expect("a row")).collect();
        // An apostrophe marks text that looks like a number, as a random id may.
        for cell in rows.iter_mut().flat_map(BTreeMap::values_mut).filter(|cell| cell.starts_with('\'')) {
            cell.remove(0);
        }
        rows
    }

    fn check_winners(&self) {
        let winners = self.read_table("winners");
        assert_eq!(winners.len(), self.opened.len());
        let mut packets_of: BTreeMap<u64, usize> = BTreeMap::new();
        for winner in winners {
            let told = &self.opened[&winner["packet_id"]];
            assert_eq!(winner["user"], told.user.to_string());
            assert_eq!(winner["amount_fen"], told.fen.to_string());
            assert_eq!(winner["slot"], told.slot);
            *packets_of.entry(told.user).or_default() += 1;
        }
        assert_eq!(packets_of.into_values().max(), Some(PACKETS_PER_USER));
    }

    fn check_deposits(&self, amendments: &Value) {
        let ledger = self.read_table("ledger");
        let deposits =
            ledger.iter().filter(|leg| leg["kind"] == "funded" && leg["account"].ends_with(":Cash"));
        let deposits: Vec<_> = deposits
            .map(|leg| (leg["sponsor"].as_str(), leg["debit_yuan"].clone(), leg["reference"].as_str()))
            .collect();
        let joined = amendments[1]["id"].as_str().expect("an id");
        let expected =
            SPONSORS.map(|it| (it.name, yuan(it.fen), if it.id == JOINS.id { joined } else { "" }));
        assert_eq!(deposits, expected);
    }
}

#[test]
#[ignore = "long: an event of four slots"]
fn statements_are_right_to_the_fen_after_sponsors_leave_join_and_stop_and_a_zone_dies() {
    let mut event = AmendedEvent::activate(&[STAYS, WITHDRAWS, IS_STOPPED]);
    let original = event.build.clone();
    let follow = ["reconcile", "run", "--follow", "--build", path(&original), "--dir", event.cluster.dir()];
    let mut follower = Background::start(Command::new(program()).args(follow));
    eventually("the follower has begun", || event.cluster.has_payouts().then_some(()));

    event.play_slots();
    event.await_payments();
    event.types("deploy close --build BUILD --grace 0 --yes").expect(0);
    let followed = eventually("the follower ends", || follower.0.try_wait().expect("a process"));
    assert_eq!(followed.code(), Some(0));

    for line in ["reconcile run", "refund show", "refund run --dry-run"] {
        let ran = event.cluster.types(&format!("{line} --build BUILD"), &original);
        assert!(ran.expect(0).err.contains(&format!("was amended; using {}", path(&event.build))), "{line}");
    }
    let report = event.json("reconcile run --build BUILD")["report"].take();
    assert_eq!(report["verdict"], "clean", "{report}");
    assert_eq!(report["amendments"].as_array().map(Vec::len), Some(3));
    assert_eq!(event.json("refund run --build BUILD --yes")["amendments"], report["amendments"]);
    assert_eq!(event.json("refund show")["amendments"], report["amendments"]);
    event.check_statements();
    event.check_winners();
    event.check_deposits(&report["amendments"]);

    let audit = here().join("../docs/audit/check_build.py");
    run(Command::new("/usr/bin/python3").arg(audit).arg(&event.build)).says(0, &["3 amendments"]);
}

#[test]
fn the_follower_finds_the_new_plan_in_the_store() {
    let mut event = AmendedEvent::activate(&[STAYS]);
    let original = event.build.clone();
    let follow = ["reconcile", "run", "--follow", "--build", path(&original), "--dir", event.cluster.dir()];
    let _follower = Background::start(Command::new(program()).args(follow));
    eventually("the follower has begun", || event.cluster.has_payouts().then_some(()));

    fs::create_dir(event.file("elsewhere")).expect("a folder");
    event.prepare("elsewhere/scheme-b", "--scheme B");
    event.put_in_force();
    fs::remove_dir_all(event.file("elsewhere")).expect("removed");
    event.begin_slot("first");
    event.passer_by_plays("a1");
    event.await_payments();
}

#[test]
fn an_amendment_that_was_taken_back_leaves_only_its_deposit_in_the_ledger() {
    let mut event = AmendedEvent::activate(&[STAYS]);
    let original = event.build.clone();
    let ledger = |event: &AmendedEvent| {
        let file = event.file("ledger.beancount");
        event.cluster.types(&format!("export ledger --build BUILD --out {file}"), &original).expect(0);
        fs::read_to_string(file).expect("a ledger")
    };
    event.prepare(
        "with-dune",
        &format!("--budget {} --script {}", event.budget(&[STAYS, JOINS]), event.script_with(JOINS)),
    );
    event
        .types("reconcile run --build BUILD -o json")
        .fails(4, "not_in_force")
        .says(4, &["hongbao deploy amend"]);
    event.put_in_force();
    event.types("deploy amend --build BUILD --undo --yes").expect(0);
    event.types("reconcile run --build BUILD").says(4, &["taken back", path(&original)]);

    let ledger = ledger(&event);
    assert!(!ledger.contains("Batch4"), "{ledger}");
    let owed = format!("Sponsor4:Balance  -{} CNY", yuan(JOINS.fen));
    assert!(ledger.contains(&owed), "{ledger}");
    let report = event.cluster.types("reconcile run --build BUILD", &original).expect(0).out;
    assert!(!report.contains(JOINS.name), "{report}");
}

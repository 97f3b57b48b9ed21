//! An installed cluster loses a zone in four ways, under a crowd of the shipped JavaScript client.
//!
//! The test checks that every phone opens packets during each fault, and that the wallet ends with what phones were
//! told. The benchmark prints their longest waits beside those that a drill predicts.

mod faults;
mod phones;

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use tests::{NODES, eventually, within};

use self::faults::Fault;
use self::phones::{Call, PHONES, Phones};
use super::machines::{HERE, Machines, SITE};
use super::operator::{Operator, manual};
use super::services::Services;

const PAID_WITHIN: Duration = Duration::from_secs(300);
/// Opens that each phone must begin and finish in each phase.
const OPENS_EACH: usize = 8;
const BUDGET: &str =
    "batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on
1,1,Aurora Soda,ESC-1,logo,300000,300000.00,0.30,2.00,lucky,,2016-01-25
";
const SCRIPT: &str = r#"
event = { id = "storm", name = "Storm", timezone = "Asia/Shanghai", claims_per_user = 10000 }
slot = [{ id = "only", start = "2016-02-07T19:00:00", end = "2016-02-07T20:00:00" }]
scheme = [{ id = "A", share.logo = { only = 100 } }]
"#;

/// The addresses that the operator has declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Names {
    OfNodes,
    One,
}

/// The longest waits of phones that began a call while a fault lasted.
struct Waits {
    names: Names,
    fault: Fault,
    open_ms: u64,
    shake_ms: u64,
    /// Time from typing the failover until the zone was out.
    failover: Option<Duration>,
}

struct Scene {
    operator: Operator,
    services: Services,
    /// The user and the amount in fen that phones were told, by packet.
    told: BTreeMap<String, (String, u64)>,
    _machines: Machines,
}

impl Scene {
    /// Installs as the manual says, and launches an event with enough packets for every shake.
    fn install(mut machines: Machines) -> Scene {
        let mut services = Services::start(HERE, 443);
        Machines::trust(&services.authority());
        machines.boot(&["a1", "b1", "c1", "vault"]);
        let mut operator = Operator::new();
        operator.authority = Some(services.authority());
        services.issue_site(operator.home());
        services.issue_vault(operator.home());
        let block = manual("install.md").remove(0).replace("\\\n", "");
        let init = block.lines().find(|line| line.contains("cluster init")).expect("the page has it");
        let printed = operator.start(init, "").wait(None, || {});
        services.share_secret(&printed);
        operator.apply("");
        operator.accept(&printed, "ada");
        operator.admit(&printed, "bo");
        fs::write(operator.file("budget.csv"), BUDGET).expect("written");
        fs::write(operator.file("script.toml"), SCRIPT).expect("written");
        let launch = "event launch --budget budget.csv --script script.toml --build build --follow --start-in 5 --slot 3600 --yes";
        operator.launch(&format!("HONGBAO_TOKEN_FILE=ada.token hongbao {launch}"), "");
        Scene { operator, services, told: BTreeMap::new(), _machines: machines }
    }

    /// Leaves phones only the name that leads to all nodes.
    fn withdraw_names_of_nodes(&self) {
        let file = self.operator.file("gala/cluster.toml");
        let mut settings: toml::Table = fs::read_to_string(&file).expect("readable").parse().expect("TOML");
        settings["site"].as_table_mut().expect("a table").remove("nodes").expect("it has them");
        fs::write(file, toml::to_string(&settings).expect("TOML")).expect("written");
        self.operator.apply("");
        for node in NODES {
            let call =
                format!("curl --silent --noproxy '*' --cacert $SSL_CERT_FILE https://{node}.{SITE}/v1/event");
            let lists_one =
                || self.operator.types(&call).json()["addresses"].as_array().map(Vec::len) == Some(1);
            eventually("the node lists one address", || lists_one().then_some(()));
        }
    }

    /// Lets a new crowd play through one fault.
    fn play(&mut self, names: Names, fault: Fault) -> Waits {
        let operator = &self.operator;
        let phones = Phones::start(&self.services, operator.home(), &format!("{names:?}-{fault:?}"));
        phones.await_opens(OPENS_EACH, "before the fault");
        fault.prepare(operator);
        let struck = fault.strike();
        phones.await_opens(OPENS_EACH, &format!("during {fault:?}"));
        let failover = fault.react(operator);
        phones.await_opens(OPENS_EACH, &format!("late in {fault:?}"));
        let (began_ms, ended_ms) = struck.mend(operator);
        phones.await_opens(OPENS_EACH, &format!("after {fault:?}"));
        let calls = phones.finish();
        self.remember(&calls);
        let longest = |kind: &str| {
            let overlaps =
                |call: &&Call| began_ms <= call.start_ms + call.wait_ms && call.start_ms <= ended_ms;
            let waits = calls.iter().filter(|call| call.call == kind).filter(overlaps);
            waits.map(|call| call.wait_ms).max().expect("phones have called")
        };
        let waits = Waits { names, fault, open_ms: longest("open"), shake_ms: longest("shake"), failover };
        println!(
            "{names:?}, {fault:?}: opens waited {} ms at most, shakes {}",
            waits.open_ms, waits.shake_ms
        );
        waits
    }

    fn remember(&mut self, calls: &[Call]) {
        for call in calls.iter().filter(|call| call.call == "open") {
            let (Some(packet), Some(fen)) = (&call.packet_id, call.amount_fen) else {
                panic!("an open was refused: {call:?}")
            };
            let told = (call.user.clone(), fen);
            let first = self.told.entry(packet.clone()).or_insert_with(|| told.clone());
            assert_eq!(*first, told, "packet {packet} went to two users, or had two amounts");
        }
    }

    fn check_paid(&self) {
        let mut owed = BTreeMap::new();
        for (user, fen) in self.told.values() {
            *owed.entry(user.clone()).or_default() += fen;
        }
        assert!(owed.len() >= PHONES);
        // A node that loses power loses the last second of its journal.
        let finish =
            "event finish --build build --out closing --grace 0 --accept incomplete --reason 'power cuts'";
        self.operator.agree(finish);
        let sum = |balances: &BTreeMap<String, u64>| balances.values().sum::<u64>();
        let paid = within(PAID_WITHIN, "every winner is paid", || {
            Some(self.services.wallet.balances()).filter(|paid| sum(paid) >= sum(&owed))
        });
        assert_eq!(paid, owed);
    }
}

/// Plays every fault with the nodes' names and with one name. Returns `None` outside the test's namespaces.
fn play_all(test: &str) -> Option<(Scene, Vec<Waits>)> {
    Services::install();
    let mut scene = Scene::install(Machines::for_test(test)?);
    let mut waits = Vec::from(Fault::ALL.map(|fault| scene.play(Names::OfNodes, fault)));
    scene.withdraw_names_of_nodes();
    waits.extend(Fault::ALL.map(|fault| scene.play(Names::One, fault)));
    scene.check_paid();
    Some((scene, waits))
}

#[test]
#[ignore = "long: boots machines with systemd, as root"]
fn every_phone_opens_packets_through_the_loss_of_a_zone_and_the_wallet_is_right_to_the_fen() {
    play_all("every_phone_opens_packets_through_the_loss_of_a_zone_and_the_wallet_is_right_to_the_fen");
}

#[test]
#[ignore = "bench: real time"]
fn bench_the_longest_waits_on_machines_beside_the_drills() {
    let Some((scene, waits)) = play_all("bench_the_longest_waits_on_machines_beside_the_drills") else {
        return;
    };
    println!("| addresses | fault | longest open, ms | in the drill | longest shake, ms | failover, ms |");
    println!("|---|---|---|---|---|---|");
    for Waits { names, fault, open_ms, shake_ms, failover } in waits {
        let failover_ms = failover.map(|took| took.as_millis().to_string()).unwrap_or_default();
        let predicted_ms = fault.drill(&scene.operator, names == Names::One);
        println!("| {names:?} | {fault:?} | {open_ms} | {predicted_ms} | {shake_ms} | {failover_ms} |");
    }
}

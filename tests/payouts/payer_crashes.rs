//! The payer is killed at each step of an order, with real processes and the sample wallet.

mod tap;

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::Value;
use tests::wallet::SampleWallet;
use tests::{Background, DevCluster, eventually, free_base_port, path, program};

use self::tap::{Held, Leg, Tap};

const NODES: [&str; 3] = ["a1", "b1", "c1"];
const ASK: &str = "payout.ask";
const SEND: &str = "payout.send";

/// A running event whose follower releases each packet, and whose payers call the wallet through a tap.
struct PayingEvent {
    _follower: Background,
    cluster: DevCluster,
    tap: Tap,
    wallet: SampleWallet,
    /// The fen that each user was told.
    told: BTreeMap<String, u64>,
}

impl PayingEvent {
    fn begin() -> PayingEvent {
        let wallet = SampleWallet::start();
        let tap = Tap::before(wallet.port);
        let url = format!("http://127.0.0.1:{}/payouts", tap.port);
        let port = free_base_port().to_string();
        let secret = wallet.secret_file();
        let words = ["--base-port", &port, "--wallet-url", &url, "--wallet-secret-file", path(&secret)];
        let cluster = DevCluster::up_in(tempfile::tempdir().expect("a temporary directory"), &words);
        let build = cluster.build("gala", &[]);
        cluster.begin(&build, 900);
        let mut follow = Command::new(program());
        follow.args(["reconcile", "run", "--follow", "--build", path(&build)]).args(["--dir", cluster.dir()]);
        PayingEvent { _follower: Background::start(&mut follow), cluster, tap, wallet, told: BTreeMap::new() }
    }

    /// Lets a new user win and open a packet.
    fn add_winner(&mut self) {
        let user = self.told.len() as u64 + 1;
        let token = self.cluster.user(user);
        let fen = self.cluster.win_and_open("a1", "a1", &token).fen;
        self.told.insert(user.to_string(), fen);
    }

    /// Lets a user win, and waits until the tap holds this leg of that order's call.
    fn reach(&mut self, call: &'static str, leg: Leg) -> Held {
        let caught = self.tap.hold(call, leg);
        self.add_winner();
        eventually("the order reaches its step", || caught.try_recv().ok())
    }

    /// Returns the node that holds the payers' lease.
    fn payer(&self) -> String {
        let lease = self.cluster.run("kv get hongbao/payer").expect(0).out;
        let node = NODES.into_iter().find(|node| lease.contains(&format!("\"{node}\"")));
        node.unwrap_or_else(|| panic!("no payer in {lease}")).to_owned()
    }

    fn sum(&self, field: &str) -> u64 {
        let status: Value = self.cluster.json("payout status");
        status["builds"][0][field].as_u64().unwrap_or_default()
    }

    fn won_fen(&self) -> u64 {
        self.told.values().sum()
    }

    /// Waits until the books say that all is paid, and compares every balance.
    fn check_paid(&self, step: &str) {
        eventually(step, || (self.sum("paid_fen") == self.won_fen()).then_some(()));
        assert_eq!(self.wallet.balances(), self.told, "{step}");
    }

    fn kill_before_the_order_is_stored(&mut self) {
        let payer = self.payer();
        self.cluster.run("payout pause --yes --reason test").expect(0);
        self.add_winner();
        eventually("the packet is released", || (self.sum("released_fen") == self.won_fen()).then_some(()));
        self.cluster.kill(&payer);
        self.cluster.run("payout resume --yes --reason test").expect(0);
        self.check_paid("killed before the order is stored");
        self.cluster.up_again();
    }

    /// Another zone's payer pays the order, and then the dead payer's request arrives.
    fn kill_while_the_send_is_delayed(&mut self) {
        let held = self.reach(SEND, Leg::Request);
        self.cluster.kill(&self.payer());
        self.check_paid("killed while its send is delayed");
        held.pass_on();
        self.check_paid("the delayed send has arrived");
        self.cluster.up_again();
    }

    /// The payer has the answer, and no quorum to store it.
    fn kill_before_the_conclusion_is_stored(&mut self) {
        let held = self.reach(SEND, Leg::Answer);
        let payer = self.payer();
        let others = || NODES.into_iter().filter(|node| *node != payer);
        others().for_each(|node| self.cluster.kill(node));
        held.pass_on();
        self.cluster.kill(&payer);
        self.cluster.up_again();
        self.check_paid("killed before the conclusion is stored");
    }
}

#[test]
fn a_payer_that_is_killed_at_any_step_of_an_order_pays_it_once() {
    let mut event = PayingEvent::begin();
    for (call, leg) in [(ASK, Leg::Request), (ASK, Leg::Answer), (SEND, Leg::Request), (SEND, Leg::Answer)] {
        let lost = event.reach(call, leg);
        event.cluster.kill(&event.payer());
        drop(lost);
        event.cluster.up_again();
        event.check_paid(&format!("killed at the {leg:?} of {call}"));
    }
    event.kill_before_the_order_is_stored();
    event.kill_while_the_send_is_delayed();
    event.kill_before_the_conclusion_is_stored();
}

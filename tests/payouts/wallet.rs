//! The wallet contract with real processes: the embedded wallet of a dev cluster, the sample wallet in Python,
//! and `payout check` against both and against wallets with known bugs.
//!
//! The sample verifies and signs with the standard's own library, so it also judges our signatures.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::wallet::{SECRET, SampleWallet, python, sample};
use tests::{DevCluster, Ran, eventually, here, hongbao, path, run};

fn check_at(url: &str, secret_file: &Path, more: &[&str]) -> Ran {
    let words = ["payout", "check", "--url", url, "--secret-file", path(secret_file), "--payee", "tester"];
    hongbao(&[&words[..], more].concat())
}

fn check(wallet: &SampleWallet, more: &[&str]) -> Ran {
    check_at(&wallet.url(), &wallet.secret_file(), more)
}

/// Returns the names of a report's rules that have this verdict.
fn rules(report: &Value, verdict: &str) -> Vec<String> {
    let rules = report["rules"].as_array().expect("rules").iter().filter(|rule| rule["verdict"] == verdict);
    rules.map(|rule| rule["rule"].as_str().expect("a name").to_owned()).collect()
}

/// Starts the sample wallet with parts of its source replaced.
fn start_changed(changes: &[(&str, &str)]) -> SampleWallet {
    let mut source = fs::read_to_string(sample()).expect("readable");
    for (from, to) in changes {
        assert!(source.contains(from), "the sample wallet has no {from:?}");
        source = source.replace(from, to);
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let program = dir.path().join("wallet.py");
    fs::write(&program, source).expect("written");
    SampleWallet::start_as(&program, &[])
}

/// Returns the rules that the sample wallet breaks after these changes.
fn broken_by(changes: &[(&str, &str)]) -> Vec<String> {
    rules(&check(&start_changed(changes), &["--yes", "-o", "json"]).expect(8).json(), "broken")
}

fn tester_has(fen: u64) -> BTreeMap<String, u64> {
    BTreeMap::from([("tester".to_owned(), fen)])
}

/// Returns a statement's lines without their order ids and times.
fn payees_and_amounts(statement: &Path) -> Vec<String> {
    let text = fs::read_to_string(statement).expect("readable");
    assert_eq!(text.lines().next(), Some("order_id,payee,fen,paid_at"));
    text.lines().skip(1).map(|line| line.split(',').collect::<Vec<_>>()[1..3].join(",")).collect()
}

#[test]
fn the_sample_wallet_keeps_every_rule_and_its_payments_survive_a_crash() {
    let mut wallet = SampleWallet::start();
    let report = check(&wallet, &["--fen", "3", "--yes", "-o", "json"]).expect(0).json();
    assert_eq!(rules(&report, "kept").len(), report["rules"].as_array().expect("rules").len(), "{report}");
    assert_eq!(report["paid_fen"], 6);
    wallet.restart();
    assert_eq!(wallet.balances(), tester_has(6));
    assert_eq!(payees_and_amounts(&wallet.statement()), ["tester,3", "tester,3"]);
}

#[test]
fn the_sample_wallet_stores_a_refusal_but_no_obstacle_that_may_pass() {
    let wallet = SampleWallet::start();
    let obstacles = [
        ("INSERT INTO accounts (payee, state) VALUES ('tester', 'frozen')", "`blocked`"),
        ("UPDATE accounts SET state = 'closed'", "`refused`"),
        ("UPDATE funds SET fen = 0", "`paused`"),
    ];
    for (statement, status) in obstacles {
        wallet.sql(statement);
        let ran = check(&wallet, &["--yes"]).says(8, &["pays"]);
        assert!(ran.out.contains(status), "{}", ran.out);
    }
    assert_eq!(wallet.sql("SELECT status FROM orders"), json!([["refused"]]));
    assert_eq!(wallet.balances(), BTreeMap::new());
}

#[test]
fn a_check_says_what_it_would_pay_and_pays_nothing_without_consent() {
    let wallet = SampleWallet::start();
    check(&wallet, &["--dry-run"]).says(0, &["would pay 2 fen to tester"]);
    check(&wallet, &["-o", "json"])
        .fails(2, "needs_confirmation")
        .says(2, &["really pays 2 fen to tester", "--yes"]);
    assert_eq!(wallet.balances(), BTreeMap::new());
}

#[test]
fn a_check_tells_a_wrong_secret_from_a_wallet_that_is_down() {
    let mut wallet = SampleWallet::start();
    fs::write(wallet.secret_file(), format!("whsec_{}", "A".repeat(32))).expect("written");
    let ran = check(&wallet, &["--yes"]).says(8, &["breaks the contract", "answers"]);
    assert!(ran.out.contains("401 Unauthorized"), "{}", ran.out);
    wallet.kill();
    check(&wallet, &["--yes"]).says(6, &["nothing was paid", "cannot be reached"]);
}

#[test]
fn a_payer_with_the_old_and_the_new_secret_reaches_a_wallet_with_either() {
    let mut wallet = SampleWallet::start();
    let new = format!("whsec_{}", "B".repeat(32));
    let both = wallet.secret_file().with_file_name("both");
    fs::write(&both, format!("{SECRET}\r\n{new}\r\n")).expect("written");
    check_at(&wallet.url(), &both, &["--yes"]).expect(0);
    fs::write(wallet.secret_file(), new).expect("written");
    wallet.restart();
    check_at(&wallet.url(), &both, &["--yes"]).expect(0);
}

#[test]
fn a_wallet_with_tls_is_trusted_only_with_its_ca() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for name in ["own", "other"] {
        let nodes = ["--node", "a1=127.0.0.1", "--node", "b1=127.0.0.2", "--node", "c1=127.0.0.3"];
        hongbao(&[&["cluster", "init", "--dir", path(&dir.path().join(name))][..], &nodes].concat())
            .expect(0);
    }
    let file = |name: &str| path(&dir.path().join(name)).to_owned();
    let options = ["--certificate", &file("own/tls/a1.crt"), "--key", &file("own/tls/a1.key")];
    let wallet = SampleWallet::start_as(&sample(), &options);
    let url = wallet.url().replace("http:", "https:");
    let check = |ca: &str| check_at(&url, &wallet.secret_file(), &["--yes", "--ca-file", &file(ca)]);
    check("other/tls/ca.crt").says(6, &["nothing was paid", "TLS failed", "--ca-file"]);
    check("own/tls/ca.crt").expect(0);
    assert_eq!(wallet.balances(), tester_has(2));
}

#[test]
fn a_wallet_that_credits_a_repeat_is_caught_by_its_balance() {
    let again =
        ("            return stored\n", "            self.credit(request)\n            return stored\n");
    assert_eq!(broken_by(&[again]), ["repeat", "concurrent", "balance"]);
}

#[test]
fn a_wallet_that_pays_a_repeat_and_reports_no_balance_is_caught_by_its_receipts() {
    let changes = [
        ("TEXT NOT NULL UNIQUE", "TEXT NOT NULL"),
        ("WHERE id = ?\"", "WHERE id = ? ORDER BY receipt DESC\""),
        ("            return stored\n", ""),
        ("\"balance_fen\"", "\"other\""),
    ];
    let report = check(&start_changed(&changes), &["--yes", "-o", "json"]).expect(8).json();
    assert_eq!(rules(&report, "broken")[..2], ["repeat", "concurrent"]);
    assert_eq!(rules(&report, "unchecked"), ["balance"]);
}

#[test]
fn a_wallet_that_looks_before_its_transaction_breaks_only_under_concurrency() {
    // The first two sends of the second order wait for each other after the look-up, so that the race is certain.
    let look_early = "
        with self.lock:
            seen = self.ask(request)
            is_second_order = self.db.execute('SELECT count(*) FROM orders').fetchone()[0] == 1
        if request.type == 'payout.send' and seen['status'] == 'absent' and is_second_order:
            with contextlib.suppress(IndexError):
                self.racers.pop().wait()
        with self.transaction():
            self.seen = seen
";
    let changes = [
        ("TEXT NOT NULL UNIQUE", "TEXT NOT NULL"),
        ("= threading.Lock()", "= threading.Lock(); self.racers = [threading.Barrier(2)] * 2"),
        ("\n        with self.transaction():\n", look_early),
        ("stored = self.ask(request)", "stored = self.seen"),
    ];
    assert_eq!(broken_by(&changes), ["concurrent", "balance"]);
}

#[test]
fn each_other_bug_of_a_wallet_breaks_its_own_rule() {
    let verify = "key.verify(body, headers, json_parse=False)";
    let ignores_time = "key.sign(headers['webhook-id'], datetime.fromtimestamp(int(headers['webhook-timestamp']), UTC), body) \
                        in headers.get('webhook-signature', '').split() or key.verify(body, {})";
    let first_signature = "key.verify(body, {name: value.split(' ')[0] for name, value in headers.items()})";
    let bugs: [(&str, &str, &[&str]); 6] = [
        (verify, "pass", &["signature", "timestamp", "balance"]),
        (verify, ignores_time, &["timestamp", "balance"]),
        (verify, first_signature, &["rotation"]),
        ("key.sign(headers[\"webhook-id\"]", "key.sign(\"answer\"", &["signs"]),
        ("!= (request.payee, request.fen)", "is None", &["content"]),
        ("\"fen\": order[\"fen\"]", "\"fen\": request.fen", &["remembers", "content"]),
    ];
    for (from, to, broken) in bugs {
        assert_eq!(broken_by(&[(from, to)]), broken, "{to}");
    }
}

#[test]
fn the_standards_library_computes_the_signatures_in_the_manual() {
    let page = fs::read_to_string(here().join("../docs/apps/wallet.md")).expect("readable");
    let after = |start: &str| page.lines().filter_map(|line| line.strip_prefix(start)).collect::<Vec<_>>();
    let bodies = page.lines().filter(|line| line.starts_with("{\""));
    let sign = "import sys, datetime, standardwebhooks\n\
                secret, id, seconds, body = sys.argv[1:]\n\
                at = datetime.datetime.fromtimestamp(int(seconds), datetime.UTC)\n\
                print(standardwebhooks.Webhook(secret).sign(id, at, body), end='')";
    let words = ["-c", sign, SECRET, after("webhook-id: ")[0], after("webhook-timestamp: ")[0]];
    let signatures: Vec<String> =
        bodies.map(|body| run(Command::new(python()).args(words).arg(body)).out).collect();
    assert_eq!(signatures.len(), 2, "a request and its answer");
    assert_eq!(signatures, after("webhook-signature: "));
    assert!(page.contains(SECRET));
}

#[test]
fn a_dev_cluster_has_a_wallet_that_survives_a_crash_and_stops_with_it() {
    let mut cluster = DevCluster::up();
    let report = cluster.json("payout check --payee tester --yes");
    assert_eq!(rules(&report, "kept").len(), report["rules"].as_array().expect("rules").len(), "{report}");

    cluster.wallet_faults("--empty");
    let ran = cluster.run("payout check --payee tester --yes").says(8, &["pays"]);
    assert!(ran.out.contains("the wallet's balance is empty"), "{}", ran.out);

    run(Command::new("kill").args(["-KILL", &cluster.status["wallet"]["pid"].to_string()])).expect(0);
    eventually("the wallet has ended", || {
        cluster.json("dev status")["wallet"]["pid"].is_null().then_some(())
    });
    cluster.run("dev wallet balances").says(6, &["start it with `hongbao dev up"]);
    cluster.up_again();
    assert_eq!(cluster.balances(), tester_has(2));
    assert_eq!(payees_and_amounts(&cluster.wallet_statement()), ["tester,1", "tester,1"]);

    cluster.run("dev up --no-payouts").says(4, &["has other payouts"]);
    cluster.run("dev down").expect(0);
    assert_eq!(cluster.json("dev status")["wallet"]["pid"], Value::Null);
}

#[test]
fn a_dev_cluster_without_payouts_has_neither_wallet_nor_payers() {
    let mut cluster = DevCluster::up_without_payouts();
    cluster.up_again();
    assert_eq!(cluster.status.get("wallet"), None);
    assert!(!cluster.status["nodes"].to_string().contains("payer"));
    cluster.run("dev wallet balances").says(3, &["does not use the embedded wallet"]);
    cluster.run("payout check --payee tester").says(3, &["has no [payout]"]);
}

//! Paying by file, lapse, and the comparison with a statement, on real processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::backup::Store;
use admin::config::Cluster;
use kvsvr::api::Kv;
use payment::payout::mandate::{self, Terms, mandate_key};
use serde_json::{Value, json};
use tests::people::People;
use tests::{DevCluster, Ran, eventually, free_base_port, hongbao, path};
use ticket::sign::SigningKey;
use treasurer::build::BuildDir;
use world::UnixMs;
use world::disk::RealDisk;

/// An event in which users 1, 2 and 3 have each won a packet, and all three are released.
struct Event {
    cluster: DevCluster,
    build: PathBuf,
    fen: [u64; 3],
}

/// Replaces the terms by ones whose deadline has passed, which no command can do.
pub fn pass_deadline(dev: &DevCluster, dir: &Path) {
    let cluster = Cluster::load(&Path::new(dev.dir()).join("cluster.toml")).expect("a cluster");
    let key = SigningKey::load(&RealDisk, &dir.join("keys/sign.key")).expect("finance's key");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let net = cluster.net_of("a1").expect("a node's certificate");
        let kv = admin::clients::kv(&cluster, &net, None);
        let mut mandate = mandate::read_all(&kv).await.expect("read").remove(0);
        mandate.signed = Terms { deadline_ms: UnixMs(1), ..mandate.terms().clone() }.sign(&key);
        let name = mandate_key(mandate.terms().build);
        kv.put(name.as_bytes(), &ticket::control::encode(&mandate)).await.expect("written");
    });
}

/// Removes the store's copy of the terms, which [`pass_deadline`] contradicts. No command can do that either.
pub fn unpin_terms(dev: &DevCluster, dir: &Path) {
    let cluster = Cluster::load(&Path::new(dev.dir()).join("cluster.toml")).expect("a cluster");
    let build = BuildDir::load(Arc::new(RealDisk), dir).expect("a build").manifest.build;
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let store = Store::open(
            &cluster,
            cluster.backup.as_ref().expect("a store"),
            shell::options::salts_of(&cluster),
        )
        .expect("opened");
        store.refresh().await.expect("read");
        let records = store.records(build);
        records.refresh().await.expect("read");
        records.remove_note("payout.json").await.expect("removed");
    });
}

impl Event {
    fn released(cluster: DevCluster) -> Event {
        let build = cluster.build("gala", &[]);
        cluster.begin(&build, 600);
        let fen = [1, 2, 3].map(|user| {
            let token = cluster.user(user);
            cluster.win_and_open("a1", "a1", &token).fen
        });
        let event = Event { cluster, build, fen };
        eventually("all is released", || {
            let ran = event.types("reconcile run --release");
            (ran.code == 0 && event.money()["unreleased_fen"] == 0).then_some(())
        });
        event
    }

    /// Runs a command on the build. `DIR` stands for the cluster's directory.
    fn types(&self, line: &str) -> Ran {
        let line = format!("{} --build BUILD", line.replace("DIR", self.cluster.dir()));
        self.cluster.types(&line, &self.build)
    }

    fn json(&self, line: &str) -> Value {
        self.types(&format!("{line} -o json")).expect(0).json()
    }

    fn file(&self, name: &str) -> PathBuf {
        Path::new(self.cluster.dir()).join(name)
    }

    /// Returns the state of the credited money, as its sponsor sees it.
    fn money(&self) -> Value {
        self.json("refund show")["sponsors"][0]["payouts"].take()
    }

    /// Returns the cells of an exported CSV file, by user.
    fn exported(&self, name: &str) -> Vec<Vec<String>> {
        let records = csv::Reader::from_path(self.file(name)).expect("an export").into_records();
        let cells =
            |record: csv::Result<csv::StringRecord>| record.expect("CSV").iter().map(String::from).collect();
        let mut rows: Vec<Vec<String>> = records.map(cells).collect();
        rows.sort_by_key(|row| row[PAYEE].clone());
        rows
    }
}

/// Columns of an export.
const ORDER: usize = 0;
const PAYEE: usize = 1;
const LISTED: usize = 5;
const STATUS: usize = 6;
const HEADER: &str = "order_id,payee,amount_fen,amount_yuan,ordered_at,listed,status,paid_at,reason";

fn cluster_that_pays_by_file() -> DevCluster {
    let port = free_base_port().to_string();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = DevCluster::up_in(dir, &["--base-port", &port, "--no-payouts"]);
    cluster.reconfigure("[[node]]", "[payout]\nbackend = \"file\"\n\n[[node]]");
    cluster
}

#[test]
fn winners_are_paid_by_an_export_whose_status_column_comes_back_filled_in() {
    let event = Event::released(cluster_that_pays_by_file());
    let [first, second, third] = event.fen;
    event
        .types("payout export --out DIR/orders.csv --dry-run")
        .says(0, &["in 3 orders", "nothing was changed"]);
    assert_eq!(event.money()["sending_fen"], 0);
    assert_eq!(event.json("payout export --out DIR/orders.csv --yes")["new"]["fen"], first + second + third);
    let key = event.build.join("keys/sign.pub");
    let verify = || hongbao(&["payout", "verify", path(&event.file("orders.csv")), "--key", path(&key)]);
    verify().says(0, &["signed and unaltered"]);

    let rows = event.exported("orders.csv");
    let fill_in = |statuses: [&str; 3]| {
        let filled = rows.iter().cloned().zip(statuses).map(|(mut row, status)| {
            row[STATUS] = status.to_owned();
            row.join(",")
        });
        let text = format!("{HEADER}\r\n{}\r\n", filled.collect::<Vec<_>>().join("\r\n"));
        fs::write(event.file("orders.csv"), text).expect("written");
    };
    fill_in(["成功", "maybe", ""]);
    verify().says(8, &["was changed after the export"]);
    event
        .types("payout import DIR/orders.csv --yes")
        .says(2, &["orders.csv:3: cell G3", "nothing was changed"]);
    assert_eq!(event.money()["paid_fen"], 0);
    fill_in(["成功", "refused", ""]);
    event.types("payout import DIR/orders.csv --yes").says(0, &["the results are booked"]);
    event.types("payout import DIR/orders.csv --yes").says(0, &["nothing changed"]);
    let money = json!({ "unreleased_fen": 0, "owed_fen": second, "sending_fen": third, "paid_fen": first, "lapsed_fen": 0 });
    assert_eq!(event.money(), money);
    let compared = event.json("reconcile run --statement DIR/orders.csv");
    assert_eq!(compared["report"]["payouts"]["confirmed"], json!({ "count": 1, "fen": first }));

    event.types("payout export --out DIR/next.csv --yes -o json").fails(7, "orders_open");
    assert!(!event.file("next.csv").exists());
    let warned = event.types("payout export --out DIR/next.csv --repeat --yes").expect(0).err;
    assert!(warned.contains("may not recognise a repeated order id"), "{warned}");
    let next = event.exported("next.csv");
    assert_eq!([&next[0][LISTED], &next[1][LISTED]], ["new", "repeat"]);
    assert_ne!(next[0][ORDER], rows[1][ORDER]);
    assert_eq!(next[1][ORDER], rows[2][ORDER]);
    event.types("payout export --out DIR/next.xlsx --repeat --yes").expect(0);
    assert_eq!(event.json("payout import DIR/next.xlsx --yes")["open"]["fen"], second + third);
}

#[test]
fn a_banks_own_template_is_paid_and_its_later_answers_are_booked() {
    let event = Event::released(cluster_that_pays_by_file());
    let [first, second, third] = event.fen;
    let write = |name: &str, text: &str| fs::write(event.file(name), text).expect("written");
    write(
        "bank.toml",
        "export = [['REF', 'short_id'], ['账号', 'account'], ['AMT', 'fen']]\nwords = { 00 = 'paid' }",
    );
    write("staff.csv", "用户,户名,账号\n1,甲,6201\n2,乙,6202");
    let export = |rest: &str| {
        event.types(&format!(
            "payout export --yes --profile DIR/bank.toml --payees DIR/staff.csv --out {rest}"
        ))
    };
    export("DIR/1.csv")
        .says(0, &["in 2 orders", "no name or account", "user 3", "the event knows 2 of them"]);
    write("staff.csv", "用户,户名,账号\n1,甲,6201\n2,乙,6202\n3,丙,6203");
    export("DIR/2.csv -o json").fails(7, "orders_open").says(7, &["--new"]);
    export("DIR/2.csv --new").expect(0);
    let accounts: Vec<String> = event.exported("2.csv").into_iter().map(|mut row| row.remove(1)).collect();
    assert_eq!(accounts, ["6203"]);

    let rows = event.exported("1.csv");
    assert_eq!(rows[0][ORDER].len(), 22);
    let answer = |one: &str, other: &str| {
        format!("REF,账号,AMT,状态\n{},{one}\n{},{other}", rows[0].join(","), rows[1].join(","))
    };
    write("third.csv", "用户,户名,账号\n3,丙,6203");
    write("first.csv", &answer("00", "失败"));
    write("later.csv", &answer("退票", "00"));
    let import = |rest: &str| event.types(&format!("payout import --yes --profile DIR/bank.toml {rest}"));
    import("DIR/first.csv").expect(0);
    import("DIR/later.csv").says(2, &["--correct"]);

    let mut people = People { cluster: event.cluster };
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    let agreed = |step: &str, deed: &str| {
        let line = format!("payout {step} --yes --profile DIR/bank.toml --build BUILD");
        let ask = || people.cluster.types(&line.replace("DIR", people.cluster.dir()), &event.build);
        people.approve("ada", &ask().says(7, &[deed]));
        ask()
    };
    agreed("import DIR/later.csv --correct", "came back").says(0, &["now returned", "paid after all"]);
    agreed("export --payees DIR/third.csv --out DIR/again.csv --repeat", "REPEAT").expect(0);
    let event = Event { cluster: people.cluster, ..event };
    event.cluster.run("audit search REPEAT -o json").says(0, &["of earlier exports"]);
    let money = json!({ "unreleased_fen": 0, "owed_fen": first, "sending_fen": third, "paid_fen": second, "lapsed_fen": 0 });
    assert_eq!(event.money(), money);
    let compared =
        event.json("reconcile run --statement DIR/first.csv DIR/later.csv --profile DIR/bank.toml");
    assert_eq!(compared["report"]["payouts"]["confirmed"], json!({ "count": 1, "fen": second }));
}

#[test]
fn money_that_the_wallet_refused_lapses_after_the_deadline_and_its_sponsor_sees_it() {
    let cluster = DevCluster::up();
    cluster.wallet_faults("--refuse 2");
    let event = Event::released(cluster);
    let [first, second, third] = event.fen;
    let has_ended = |money: Value| money["paid_fen"] == first + third && money["owed_fen"] == second;
    eventually("two are paid", || has_ended(event.money()).then_some(()));
    event.types("payout lapse --yes -o json").fails(7, "before_deadline");
    event.types("payout export --out DIR/orders.csv --yes -o json").fails(7, "before_deadline");

    pass_deadline(&event.cluster, &event.build);
    event.types("payout lapse --yes").says(8, &["differ from those in"]);
    unpin_terms(&event.cluster, &event.build);
    event.types("payout lapse --yes -o json").fails(7, "grace_period");
    event.types("deploy close --grace 0 --yes").expect(0);
    eventually("no packet opens", || (event.types("payout lapse --dry-run").code == 0).then_some(()));
    event.types("payout lapse --dry-run").says(0, &["of 1 user go back to the sponsors"]);
    assert_eq!(event.json("payout lapse --yes")["lapsed"], json!({ "count": 1, "fen": second }));
    assert_eq!(event.json("payout lapse --yes")["lapsed"]["count"], 0);
    assert_eq!(event.money()["lapsed_fen"], second);
    event.types("refund show").says(0, &["second refund"]);
    event.types("payout extend --deadline 2099-01-01T00:00 --yes -o json").fails(7, "deadline_fixed");
}

#[test]
fn a_spoiled_statement_has_every_difference_named_and_pauses_the_payouts() {
    let event = Event::released(DevCluster::up());
    let total: u64 = event.fen.iter().sum();
    eventually("all are paid", || (event.money()["paid_fen"] == total).then_some(()));
    let statement = event.cluster.wallet_statement();
    let twice = format!("reconcile run --statement {0} {0}", path(&statement));
    assert_eq!(event.json(&twice)["report"]["payouts"]["confirmed"]["fen"], total);

    let text = fs::read_to_string(&statement).expect("a statement");
    let [header, doubled, kept, dropped] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
    fs::write(event.file("spoiled.csv"), [header, doubled, kept, doubled].join("\n")).expect("written");
    let id = |line: &str| line.split(',').next().expect("an id").to_owned();
    let period = "--statement-from 2000-01-01T00:00 --statement-until 2099-01-01T00:00";
    let spoiled = format!("reconcile run --statement DIR/spoiled.csv {period}");
    let accept = "--accept paid_twice --accept paid_only_here --reason known";
    assert_eq!(event.json(&format!("{spoiled} {accept}"))["report"]["payouts"]["paused"], false);

    event.types(&format!("{spoiled} --dry-run")).says(8, &["would pause the payouts"]);
    assert!(!event.cluster.run("payout status").out.contains("reconcile found"));

    let paid_twice = format!("paid_twice: Order {}", id(doubled));
    let paid_only_here = format!("paid_only_here: Order {}", id(dropped));
    let named = [paid_twice.as_str(), "spoiled.csv:4", paid_only_here.as_str(), "Payouts are now paused"];
    let shown = event.types(&format!("{spoiled} --differences DIR/all.jsonl")).expect(8).out;
    for words in named {
        assert!(shown.contains(words), "{words} is not in {shown}");
    }
    assert_eq!(fs::read_to_string(event.file("all.jsonl")).expect("the differences").lines().count(), 2);
    event.cluster.run("payout status").says(0, &["reconcile found paid_twice"]);
}

//! Types the commands of `docs/event/run.md`, word for word and on a terminal, at a cluster that was installed from
//! its bundles. The second treasurer has only a browser, and nobody touches a node's directory after its start.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use admin::text::local_time;
use serde_json::Value;
use tests::office::Office;
use tests::wallet::SampleWallet;
use tests::{Background, Endpoint, NODES, Ran, eventually, free_base_port, here, path, program, run, within};
use world::Clock;
use world::clock::SystemClock;

use super::cells::{self, Sheets};

const WORKBOOK: &str = "spring/budget.xlsx";
const ROLES: &str = r#"roles = ["voter", "control", "access", "opener", "settler", "payer"]"#;
/// Deadline of a command, which may have to wait for the grace period.
const ENDS_WITHIN: Duration = Duration::from_secs(180);
const FIRST_SLOT_LASTS: Duration = Duration::from_secs(600);
/// The template's budget, and the sponsor who joins.
const FUNDED_FEN: u64 = 277_838 + 10_000;

/// The first treasurer's machine, and the nodes that it has installed.
struct Company {
    nodes: Vec<Background>,
    folder: tempfile::TempDir,
    base_port: u16,
}

/// A command that runs on a terminal.
struct Typed {
    process: Background,
    screen: PathBuf,
}

impl Typed {
    fn screen(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.screen).unwrap_or_default()).into_owned()
    }

    fn shows(&mut self, text: &str) {
        eventually(text, || {
            let has_ended = self.process.0.try_wait().expect("a process").is_some();
            let screen = self.screen();
            assert!(!has_ended || screen.contains(text), "it has ended without {text:?}");
            screen.contains(text).then_some(())
        });
    }

    /// Types the id that the command asks for, and has its request approved. Returns the request's text.
    fn confirm(&mut self, office: &mut Office) -> String {
        self.shows(") to continue");
        let screen = self.screen();
        let (_, asked) = screen.split_once("event's id (").expect("a question");
        let (id, _) = asked.split_once(')').expect("an id");
        writeln!(self.process.0.stdin.as_mut().expect("a keyboard"), "{id}").expect("typed");
        self.shows("waiting for the approval");
        office.approve()
    }

    fn succeeds(mut self) -> String {
        let status =
            within(ENDS_WITHIN, "the command ends", || self.process.0.try_wait().expect("a process"));
        assert!(status.success(), "{status}");
        self.screen()
    }
}

impl Drop for Typed {
    fn drop(&mut self) {
        println!("{}", self.screen());
    }
}

impl Company {
    fn install(wallet: &SampleWallet) -> Company {
        let base_port = free_base_port();
        let mut company =
            Company { nodes: Vec::new(), folder: tempfile::tempdir().expect("a directory"), base_port };
        let nodes = NODES.map(|node| format!("--node {node}=127.0.0.1")).join(" ");
        company.run(&format!("cluster init --office --base-port {base_port} {nodes}")).expect(0);
        let settings = company.file("cluster/cluster.toml");
        let payout = format!(
            "\n[payout]\nbackend = \"wallet\"\nurl = \"{}\"\nsecret_file = \"wallet.secret\"\n",
            wallet.url()
        );
        let text = fs::read_to_string(&settings).expect("readable");
        fs::write(&settings, text.replace("[[node]]", &format!("[[node]]\n{ROLES}")) + &payout)
            .expect("written");
        fs::copy(wallet.secret_file(), company.file("cluster/wallet.secret")).expect("copied");
        company.run("tls issue").expect(0);
        company.run("cluster bundle").expect(0);
        for node in NODES {
            let machine = company.file(&format!("machines/{node}"));
            fs::create_dir_all(&machine).expect("made");
            let bundle = company.file(&format!("cluster/{node}.tar"));
            run(Command::new("tar").args(["-xf", path(&bundle), "-C", path(&machine)])).expect(0);
            let serve = ["serve", "--cluster", "cluster.toml", "--node", node];
            company.nodes.push(Background::start(Command::new(program()).args(serve).current_dir(machine)));
        }
        company.insist("status");
        company
    }

    /// Makes this machine's user a treasurer, and invites the second one. Returns the second one's browser.
    fn appoint_treasurers(&self) -> Office {
        let digest = self.run("person token new.token").expect(0).out;
        self.run(&format!("person add ada --role treasurer --digest {}", digest.trim())).expect(0);
        let link = self.insist("person invite 王芳 --role treasurer").out;
        fs::rename(self.file("new.token"), self.file("ada.token")).expect("renamed");
        let mut office = Office::open(link.trim());
        office.take_token();
        let requests = self.insist("approvals -o json").json();
        let id = requests.as_object().and_then(|requests| requests.keys().next()).expect("a request");
        self.insist(&format!("approve {id} --yes"));
        office.enter();
        office
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Puts what the treasurer's profile exports before a line of the shell.
    fn with_profile(&self, line: &str) -> String {
        let token = if self.file("ada.token").exists() { "ada.token" } else { "" };
        let program = program();
        let programs = path(program.parent().expect("a folder"));
        format!(
            "export HONGBAO_DIR=cluster HONGBAO_CLUSTER= HONGBAO_TOKEN_FILE={token} PATH={programs}:$PATH; exec {line}"
        )
    }

    fn run(&self, line: &str) -> Ran {
        let line = self.with_profile(&format!("hongbao {line}"));
        run(Command::new("sh").args(["-c", &line]).current_dir(self.folder.path()))
    }

    fn insist(&self, line: &str) -> Ran {
        eventually(line, || Some(self.run(line)).filter(|ran| ran.code == 0))
    }

    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} -o json")).expect(0).json()
    }

    fn types(&self, line: &str) -> Typed {
        let screen = self.file(&format!("{}.screen", line.split(' ').nth(2).expect("a verb")));
        let mut terminal = Command::new("script");
        terminal.args([
            "--quiet",
            "--return",
            "--flush",
            "--command",
            &self.with_profile(line),
            path(&screen),
        ]);
        terminal.env("SHELL", "/bin/sh").current_dir(self.folder.path());
        let process =
            terminal.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("util-linux has `script`");
        Typed { process: Background(process), screen }
    }

    fn edit_workbook(&self, edit: fn(&mut Sheets)) {
        let mut sheets = cells::read(&self.file(WORKBOOK));
        edit(&mut sheets);
        cells::write(&self.file(WORKBOOK), &sheets);
    }

    /// Has a user win and open a packet, and returns the user with its fen.
    fn win(&self, user: &str) -> (String, u64) {
        let token = self.insist(&format!("token issue --user {user}")).out;
        let edge = Endpoint {
            address: format!("127.0.0.1:{}", self.base_port + 1),
            tls: Some(self.file("cluster/tls")),
        };
        (user.to_owned(), edge.open(token.trim(), &edge.ticket(token.trim())).fen)
    }
}

/// Names real sponsors, starts the first slot now, and chooses the shortest grace period, a minute.
fn fill_in(sheets: &mut Sheets) {
    for cell in sheets[0].1.iter_mut().flatten() {
        *cell = cell.replace("（示例）", "公司");
    }
    let now = SystemClock::new().now();
    let [start, end] = [now, now.plus(FIRST_SLOT_LASTS)].map(|at| local_time(at, "Asia/Shanghai"));
    let [start, end] = [&start, &end].map(|time| time.split(' ').collect::<Vec<&str>>());
    let first_slot = &mut sheets[1].1[1];
    first_slot[1..=3].clone_from_slice(&[start[0].to_owned(), start[1].to_owned(), end[..2].join(" ")]);
    let grace = sheets[2].1.iter_mut().find(|row| row[0].contains("拆红包时限")).expect("the grace period");
    "1".clone_into(&mut grace[1]);
}

fn add_sponsor(sheets: &mut Sheets) {
    let row = "5,104,远山航空,ESC-104,商标,100,100.00,,,固定,,2026-01-05";
    sheets[0].1.push(row.split(',').map(str::to_owned).collect());
}

fn commands_of_the_page() -> Vec<String> {
    let page = fs::read_to_string(here().join("../docs/event/run.md")).expect("the page");
    let blocks = page.split("```").filter_map(|part| part.strip_prefix("sh\n"));
    blocks.flat_map(str::lines).map(str::to_owned).collect()
}

#[test]
fn the_page_leads_from_workbook_to_archive_in_five_commands_and_three_approvals() {
    let [init, launch, amend, show, finish]: [String; 5] =
        commands_of_the_page().try_into().expect("five commands");
    let wallet = SampleWallet::start();
    let company = Company::install(&wallet);
    let mut office = company.appoint_treasurers();

    company.types(&init).succeeds();
    company.edit_workbook(fill_in);
    fs::create_dir(company.file("spring/pages")).unwrap();
    fs::write(company.file("spring/pages/greeting.svg"), "<svg xmlns='http://www.w3.org/2000/svg'/>")
        .unwrap();
    let mut launching = company.types(&launch);
    assert!(launching.confirm(&mut office).contains("晨光汽水"));
    launching.shows("this command pays the winners");
    let rollout = company.json("resource status")["record"]["versions"]["1"].take();
    assert_eq!(rollout["percent"], 100);
    assert_eq!(rollout["spread_ms"], 0);
    let mut told = BTreeMap::from([company.win("7")]);
    eventually("the first winner is paid during the event", || (wallet.balances() == told).then_some(()));

    company.edit_workbook(add_sponsor);
    let mut amending = company.types(&amend);
    assert!(amending.confirm(&mut office).contains("远山航空"));
    amending.succeeds();
    eventually("the follower covers the new budget", || {
        (company.json("payout status")["builds"][0]["ceiling_fen"] == FUNDED_FEN).then_some(())
    });
    told.extend([company.win("8")]);
    assert!(company.types(&show).succeeds().contains("Next: hongbao event finish --build build "));

    let mut finishing = company.types(&finish);
    let approved = finishing.confirm(&mut office);
    assert!(approved.contains("Finish the event"), "another request was waiting: {approved}");
    finishing.succeeds();
    launching.succeeds();

    assert_eq!(wallet.balances(), told);
    let archived = company.json("event verify closing/*.hba --key build/keys/sign.pub");
    let told_fen: u64 = told.values().sum();
    assert_eq!(archived["totals"]["paid_fen"], told_fen);
    assert_eq!(archived["totals"]["refunded_fen"], FUNDED_FEN - told_fen);
    assert_eq!(
        company.json("report verify closing/report.json --key build/keys/sign.pub")["verdict"],
        "clean"
    );
    company.run("reconcile run --build build --archive closing/*.hba").expect(0);
    company
        .run("event delete --build build --archive closing/*.hba --dry-run -o json")
        .fails(7, "refunds_due");
    assert_eq!(cells::read(&company.file("closing/winners.xlsx"))[0].1.len(), 1 + told.len());
    assert!(company.file("closing/statements/sponsor-104.xlsx").exists());
    assert!(company.file("closing/ledger.csv").exists());
}

//! A company with a dev cluster and an event of two slots, which it can lose and restore.
//!
//! ```text
//!   HOME/desk/          finance's machine, where commands are typed: gala.csv, gala.toml and build
//!   HOME/store/         the backup store, unless that is a bucket
//!   HOME/recovery.key   the safe
//!   HOME/NAME.token     each person's token
//! ```
//! Invariant: a restore gets nothing but the store and the recovery key.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use admin::text::local_time;
use serde_json::Value;
use tempfile::TempDir;
use tests::event::ORDER;
use tests::people::approval_id;
use tests::wallet::SampleWallet;
use tests::{Background, DevCluster, NODES, Ran, eventually, free_base_port, hongbao, path, program, run};
use world::Clock;
use world::clock::SystemClock;

use super::files::{files_in, has_text};

pub const LAUNCH: &str =
    "event launch --budget gala.csv --script gala.toml --build build --start-in 0 --slot 600 --yes";
pub const RELEASE: &str = "reconcile run --release --build BUILD";
pub const RESUME_PAYOUTS: &str = "payout resume --build BUILD --yes";
pub const FINISH: &str = "event finish --build BUILD --out closing --grace 0 --yes";
/// The sponsors' names and fen. The second one joins by an amendment.
pub const SPONSORS: [(&str, u64); 2] = [("Aurora Soda", 600_000), ("Birch Tea", 900_000)];
pub const CONFLICT: i32 = 4;
pub const DENIED: i32 = 5;
pub const LATER: i32 = 6;
pub const REFUSED: i32 = 7;
pub const UNVERIFIED: i32 = 8;

/// The length of a recovery key in hexadecimal.
const KEY_DIGITS: usize = 64;
const LATE_ORDER: &str = "2,2,Birch Tea,ESC-2,logo,3000,9000.00,0.50,8.00,lucky,,2016-01-26\n";
const PACKETS_PER_USER: u32 = 3;
/// Time between `slot move` and the slot's start.
const NOTICE: Duration = Duration::from_secs(3);
const ASKS_FOR_APPROVAL: &str = "hongbao approve";
const BUCKET_VARIABLES: [&str; 4] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL", "AWS_REGION"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BackEnd {
    /// It is lost with the cluster's directory.
    EmbeddedWallet,
    OutsideWallet,
    BankFiles,
    /// Finance pays by hand.
    Missing,
}

pub struct Company {
    pub cluster: DevCluster,
    /// Clusters that were replaced. One that was only stopped keeps its wallet and its secrets.
    lost: Vec<DevCluster>,
    pub wallet: Option<SampleWallet>,
    home: TempDir,
    /// The directory for which `BUILD` stands in command lines.
    build: PathBuf,
    /// The fen that each user was told.
    pub told: BTreeMap<String, u64>,
    /// The same fen, by the names of their sponsors.
    pub sponsored: BTreeMap<String, u64>,
}

impl Company {
    /// Starts a cluster with a treasury, and a directory as its store.
    pub fn with_store(back_end: BackEnd) -> Company {
        let home = tempfile::tempdir().expect("a directory");
        let store = home.path().join("store");
        let company = Company::start(home, back_end, &["--backup", path(&store)]);
        company.put_key_into_safe();
        // The lack of a back end is a notice.
        if back_end != BackEnd::Missing {
            company.await_no_notice();
        }
        company
    }

    /// Starts a cluster whose store and recovery key lie in its own directory.
    pub fn with_default_store(back_end: BackEnd) -> Company {
        Company::start(tempfile::tempdir().expect("a directory"), back_end, &[])
    }

    /// Stops such a cluster and removes its store, so that `backup init` can give it another.
    pub fn stop_and_forget_store(&self) {
        self.cluster.run("dev down").expect(0);
        let dir = Path::new(self.cluster.dir());
        let file = dir.join("cluster.toml");
        let mut settings: toml::Table = fs::read_to_string(&file).expect("readable").parse().expect("TOML");
        settings.remove("backup").expect("a store");
        fs::write(file, settings.to_string()).expect("written");
        for folder in ["backup", "records"] {
            fs::remove_dir_all(dir.join(folder)).expect("deleted");
        }
    }

    fn start(home: TempDir, back_end: BackEnd, options: &[&str]) -> Company {
        let desk = home.path().join("desk");
        for folder in [&desk, &home.path().join("tmp")] {
            fs::create_dir(folder).expect("created");
        }
        let minted = tests::event::build(&desk, "gala", ORDER, PACKETS_PER_USER, &["first", "second"], &[]);
        let build = desk.join("build");
        fs::rename(minted, &build).expect("renamed");

        let wallet = (back_end == BackEnd::OutsideWallet).then(SampleWallet::start);
        let mut line = format!("--base-port {}", free_base_port());
        if let Some(wallet) = &wallet {
            let secret = wallet.secret_file();
            line += &format!(" --wallet-url {} --wallet-secret-file {}", wallet.url(), path(&secret));
        }
        let mut words: Vec<&str> = line.split(' ').collect();
        words.extend(options);
        words.extend(matches!(back_end, BackEnd::BankFiles | BackEnd::Missing).then_some("--no-payouts"));
        let mut cluster = DevCluster::up_in(tempfile::tempdir().expect("a directory"), &words);
        if back_end == BackEnd::BankFiles {
            cluster.reconfigure("[[node]]", "[payout]\nbackend = \"file\"\n\n[[node]]");
        }
        eventually("the cluster is ready", || (cluster.run("doctor").code == 0).then_some(()));
        let told = BTreeMap::new();
        Company { cluster, lost: Vec::new(), wallet, home, build, told, sponsored: BTreeMap::new() }
    }

    /// Returns a path below `HOME`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub fn put_key_into_safe(&self) {
        let key = Path::new(self.cluster.dir()).join("recovery.key");
        fs::copy(&key, self.file("recovery.key")).expect("copied");
        fs::remove_file(key).expect("deleted");
    }

    /// Writes `HOME/other.key`, a recovery key of no store.
    pub fn write_other_key(&self) {
        let key = format!("hongbao-key-recovery-1 {}\n", "7".repeat(KEY_DIGITS));
        fs::write(self.file("other.key"), key).expect("written");
    }

    /// Waits until a treasury runs, and has saved a snapshot and the cluster's settings.
    pub fn await_no_notice(&self) {
        eventually("the cluster has no notice", || {
            let status = self.cluster.run("status -o json");
            (status.code == 0 && status.json()["notices"] == Value::Array(Vec::new())).then_some(())
        });
    }

    /// Prepares a command line at the desk that names no cluster. `HOME` and `BUILD` stand for those directories.
    pub fn bare_command(&self, line: &str) -> Command {
        let expand =
            |word: &str| word.replace("HOME", path(self.home.path())).replace("BUILD", path(&self.build));
        let mut command = Command::new(program());
        command.args(line.split(' ').map(expand)).current_dir(self.file("desk"));
        for variable in
            BUCKET_VARIABLES.iter().chain(&["HONGBAO_DIR", "HONGBAO_CLUSTER", "HONGBAO_TOKEN_FILE"])
        {
            command.env_remove(variable);
        }
        command.env("TMPDIR", self.file("tmp"));
        command
    }

    /// Prepares a person's command line. A person without a token uses the cluster's.
    pub fn command(&self, who: &str, line: &str) -> Command {
        let mut command = self.bare_command(line);
        command.args(["--dir", self.cluster.dir()]);
        let token = self.file(&format!("{who}.token"));
        if token.exists() {
            command.env("HONGBAO_TOKEN_FILE", token);
        }
        command
    }

    pub fn types_as(&self, who: &str, line: &str) -> Ran {
        let ran = run(&mut self.command(who, line));
        eprint!("$ {line}\n{}", ran.err);
        ran
    }

    /// Runs a command line as ada, the first treasurer.
    pub fn types(&self, line: &str) -> Ran {
        self.types_as("ada", line)
    }

    /// Repeats a command line while it has to wait, and has bob give each approval that it asks for.
    pub fn insists(&self, line: &str) -> Ran {
        eventually(line, || Some(self.types(line)).filter(|ran| !self.is_to_be_repeated(ran)))
    }

    pub fn json(&self, line: &str) -> Value {
        self.insists(&format!("{line} -o json")).expect(0).json()
    }

    /// Returns true if a command has to wait, or has asked for an approval, which bob then gives.
    pub fn is_to_be_repeated(&self, ran: &Ran) -> bool {
        let needs_approval = ran.code == REFUSED && ran.err.contains(ASKS_FOR_APPROVAL);
        if needs_approval {
            self.types_as("bob", &format!("approve {} --yes", approval_id(ran))).expect(0);
        }
        needs_approval || ran.code == LATER
    }

    /// Generates a person's token, and returns the command line that gives it a role.
    pub fn appointment(&self, who: &str, role: &str) -> String {
        let digest = hongbao(&["person", "token", path(&self.file(&format!("{who}.token")))]).expect(0).out;
        format!("person add {who} --role {role} --digest {}", digest.trim())
    }

    /// Waits until a person's token makes a command exit with this code.
    pub fn await_answer(&self, who: &str, code: i32) {
        eventually(&format!("{who} gets exit code {code}"), || {
            (self.types_as(who, "person list").code == code).then_some(())
        });
    }

    /// Makes ada and bob the cluster's two treasurers.
    pub fn appoint_two_treasurers(&mut self) {
        self.cluster.reconfigure("treasurers = 1", "treasurers = 2");
        self.cluster.run(&self.appointment("ada", "treasurer")).expect(0);
        self.await_answer("ada", 0);
        let add_bob = self.appointment("bob", "treasurer");
        let asked = self.cluster.run(&add_bob).expect(REFUSED);
        self.types(&format!("approve {} --yes", approval_id(&asked))).expect(0);
        self.cluster.run(&add_bob).expect(0);
        self.await_answer("bob", 0);
    }

    /// Starts a command that keeps running. Its messages go to the file `HOME/screen`.
    pub fn start_on_screen(&self, mut command: Command) -> Background {
        let screen = File::create(self.file("screen")).expect("created");
        Background(
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(screen).spawn().expect("it starts"),
        )
    }

    pub fn screen(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.file("screen")).expect("readable")).into_owned()
    }

    /// Launches with these options of a follower, and kills the command as soon as it says that it may be closed.
    pub fn launch_and_close_terminal(&self, options: &str) {
        let launch = || self.start_on_screen(self.command("ada", &format!("{LAUNCH} {options}")));
        let mut terminal = launch();
        eventually("the launch says that its terminal may be closed", || {
            if let Some(status) = terminal.0.try_wait().expect("a process") {
                let ran = Ran { code: status.code().unwrap_or(-1), out: String::new(), err: self.screen() };
                assert!(self.is_to_be_repeated(&ran), "the launch has ended with {status}:\n{}", ran.err);
                terminal = launch();
            }
            self.screen().contains("this terminal may be closed").then_some(())
        });
    }

    /// Adds the second sponsor to the slot `second`, in the directory `build-2`.
    pub fn amend(&self) -> Ran {
        let budget = self.file("desk/gala.csv");
        let orders = fs::read_to_string(&budget).expect("readable");
        fs::write(budget, orders + LATE_ORDER).expect("written");
        self.insists("event amend --budget gala.csv --build BUILD --yes").expect(0)
    }

    pub fn hold(&self, user: &str) {
        self.insists(&format!("payout hold {user} --build BUILD --reason bot --yes")).expect(0);
    }

    /// Asks that a slot begins in a moment.
    pub fn move_slot_soon(&self, slot: &str) -> Ran {
        let start = local_time(SystemClock::new().now().plus(NOTICE), "Asia/Shanghai");
        let time_of_day = start.split(' ').nth(1).expect("a date, a time and an offset");
        self.types(&format!("slot move {slot} --start {time_of_day} --yes"))
    }

    /// Lets the slot `second` begin in a moment. The first one must be over.
    pub fn start_second_slot(&self) {
        eventually("the slot is moved", || {
            let moved = self.move_slot_soon("second");
            (!self.is_to_be_repeated(&moved) && moved.code == 0).then_some(())
        });
    }

    /// Has a user win and open a packet, and returns its fen.
    pub fn win(&mut self, user: &str) -> u64 {
        let token = self.cluster.log_in(user);
        let edge = self.cluster.edge(NODES[self.told.len() % NODES.len()]);
        let won = edge.win(&token);
        let fen = edge.open(&token, won["ticket"].as_str().expect("a ticket")).fen;
        *self.told.entry(user.to_owned()).or_default() += fen;
        *self.sponsored.entry(won["sponsor"].as_str().expect("a sponsor").to_owned()).or_default() += fen;
        fen
    }

    pub fn told_fen(&self) -> u64 {
        self.told.values().sum()
    }

    /// Returns a figure of `payout status`.
    pub fn payouts(&self, figure: &str) -> Value {
        self.json("payout status")["builds"][0][figure].clone()
    }

    pub fn await_payouts(&self, figure: &str, fen: u64) {
        eventually(&format!("{figure} is {fen}"), || (self.payouts(figure) == fen).then_some(()));
    }

    /// Releases all that users were told, with this directory of the build.
    pub fn release(&self, dir: &str) {
        eventually("all is released", || {
            let ran = self.insists(&RELEASE.replace("BUILD", dir));
            (ran.code == 0 && self.payouts("released_fen") == self.told_fen()).then_some(())
        });
    }

    /// Waits until the winners are paid, and checks that each wallet has what its user was told, except for these.
    pub fn check_paid_except(&self, unpaid: &[&str]) {
        let mut paid = self.told.clone();
        paid.retain(|user, _| !unpaid.contains(&user.as_str()));
        self.await_payouts("paid_fen", paid.values().sum());
        let balances = self.wallet.as_ref().map_or_else(|| self.cluster.balances(), SampleWallet::balances);
        assert_eq!(balances, paid);
    }

    /// Waits until the log has an unreleased open of a user.
    pub fn await_logged_open(&self, user: &str) {
        self.await_logged("hbo", user);
    }

    /// Waits until the store has a command with this reason, in its audit journal and among its controls.
    pub fn await_logged_command(&self, reason: &str) {
        eventually(&format!("{reason} is logged"), || {
            let mut files = files_in(&Path::new(self.cluster.dir()).join("records"));
            files.retain(|_, content| has_text(content, reason));
            let is_in = |folder| files.keys().any(|file| path(file).contains(folder));
            (is_in("/entries/audit-") && is_in("/entries/main/")).then_some(())
        });
    }

    /// Waits until the log has a release to a user.
    pub fn await_logged_release(&self, user: &str) {
        self.await_logged("hbp", user);
    }

    /// Waits until the store has a journal with a win of a user, who must have a name.
    pub fn await_logged_win(&self, user: &str) {
        let chunk = self.await_logged("hbj", user);
        // The treasury collects a chunk first, and then logs it with its name.
        self.await_logged("hbo", &chunk.file_name().expect("a name").to_string_lossy());
    }

    /// Returns the first file of the records that has this text. A machine's copy gets an entry after the store.
    fn await_logged(&self, extension: &str, text: &str) -> PathBuf {
        let records = Path::new(self.cluster.dir()).join("records");
        let (file, _) = eventually(&format!("{text} is logged"), || {
            let mut files = files_in(&records).into_iter();
            files.find(|(file, content)| {
                file.extension() == Some(extension.as_ref()) && has_text(content, text)
            })
        });
        file
    }

    /// Exports the orders with a directory of the build, and imports a result in which the bank has paid one user.
    pub fn pay_by_bank(&self, dir: &str, user: &str) {
        self.insists(&format!("payout export --build {dir} --out orders.csv --yes")).expect(0);
        let mut orders = csv::Reader::from_path(self.file("desk/orders.csv")).expect("an export");
        let header = orders.headers().expect("a header").clone();
        let column = |name| header.iter().position(|head| head == name).expect("a column");
        let mut result = csv::Writer::from_path(self.file("desk/result.csv")).expect("created");
        result.write_record(&header).expect("written");
        for order in orders.records() {
            let mut cells: Vec<String> = order.expect("CSV").iter().map(str::to_owned).collect();
            if cells[column("payee")] == user {
                "paid".clone_into(&mut cells[column("status")]);
            }
            result.write_record(cells).expect("written");
        }
        result.flush().expect("written");
        self.insists(&format!("payout import result.csv --build {dir} --yes")).expect(0);
    }

    /// Checks that the books have the bank's payment to one user, and that no order is listed as new.
    pub fn check_bank_has_paid(&self, user: &str) {
        let paid_fen = self.told[user];
        assert_eq!(self.payouts("paid_fen"), paid_fen);
        let exported = self.json("payout export --build BUILD --out again.csv --repeat --yes");
        assert_eq!(exported["new"]["fen"], 0, "{exported}");
        assert_eq!(exported["repeated"]["fen"], self.told_fen() - paid_fen, "{exported}");
    }

    /// Checks that the event is closed, and that a ticket no longer opens.
    pub fn check_void(&self, token: &str, ticket: &str) {
        const GONE: u16 = 410;
        const SERVER_ERROR: u16 = 500;
        assert_eq!(self.json("event show gala")["state"], "closed");
        let (status, answer) = eventually("the open is decided", || {
            Some(self.cluster.open("a1", token, ticket)).filter(|(status, _)| *status < SERVER_ERROR)
        });
        assert_eq!(status, GONE, "{answer}");
    }

    /// Ends the treasury that `dev up` has started; it is gone when this returns.
    pub fn end_treasury(&self, signal: &str) {
        let pid = || self.cluster.json("dev status")["treasury"]["pid"].as_u64();
        let running = pid().expect("the treasury runs").to_string();
        run(Command::new("kill").args([&format!("-{signal}"), &running])).expect(0);
        eventually("the treasury has ended", || pid().is_none().then_some(()));
    }

    /// Saves a snapshot to the store, and returns the option by which a restore begins with it.
    pub fn save_snapshot(&self) -> String {
        format!("--snapshot {}", self.json("backup save")["snapshot"])
    }

    /// Kills the treasury and all nodes, and deletes the cluster's directory and every directory at the desk.
    pub fn lose_everything(&self) {
        self.end_treasury("KILL");
        self.lose_the_rest();
    }

    /// Does the same once the treasury has ended.
    pub fn lose_the_rest(&self) {
        for node in NODES {
            self.cluster.kill(node);
        }
        self.cluster.run("dev down").expect(0);
        fs::remove_dir_all(self.cluster.dir()).expect("deleted");
        let at_desk = fs::read_dir(self.file("desk")).expect("a folder");
        for dir in at_desk.map(|entry| entry.expect("an entry").path()).filter(|path| path.is_dir()) {
            fs::remove_dir_all(dir).expect("deleted");
        }
    }

    /// Restores from the directory `HOME/store`, and starts the new cluster. Returns the event's account.
    pub fn restore(&mut self, snapshot: &str) -> Value {
        self.restore_by(self.bare_command(&format!("backup restore --from file://HOME/store {snapshot}")))
    }

    /// Does the same with a `backup restore` that names the store.
    pub fn restore_by(&mut self, restore: Command) -> Value {
        let (into, ran) = self.restore_into_new_dir(restore);
        let account = ran.expect(0).json()["events"][0]["account"].take();
        tests::end_predecessor(into.path());
        self.start_restored(into);
        account
    }

    /// Runs a `backup restore` that names the store, and returns the new directory with the command's result.
    pub fn restore_into_new_dir(&self, mut restore: Command) -> (TempDir, Ran) {
        let into = tempfile::tempdir().expect("a directory");
        restore.arg("--recovery-key").arg(self.file("recovery.key"));
        let ran = run(restore.args(["--dir", path(into.path()), "--yes", "-o", "json"]));
        eprint!("{}", ran.err);
        (into, ran)
    }

    /// Confirms that the restored books lack no payment.
    pub fn check_restored(&self) {
        self.insists(&format!("{} --build BUILD", tests::CHECK_RESTORED)).expect(0);
    }

    pub fn start_restored(&mut self, into: TempDir) {
        self.build = into.path().join("builds/gala");
        self.lost.push(std::mem::replace(&mut self.cluster, DevCluster::up_in(into, &[])));
    }
}

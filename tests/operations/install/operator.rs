//! The operator's machine: a home folder, and a shell in it whose cluster is `gala`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tests::minio::{ACCESS_KEY, SECRET_KEY};
use tests::{Background, Ran, eventually, here, path, program, run, within};

const COMMAND_ENDS_WITHIN: Duration = Duration::from_secs(600);
const FOLLOWED: &str = "this terminal may be closed";

pub struct Operator {
    home: TempDir,
    /// The folder of the `hongbao` that the shell finds.
    pub programs: PathBuf,
    /// The authority that this machine trusts, in place of the system's.
    pub authority: Option<PathBuf>,
    pub dir: &'static str,
}

/// Lines that run on a terminal.
pub struct Terminal {
    process: Background,
    screen: PathBuf,
}

/// Returns the blocks of commands on a page.
pub fn blocks(page: &str) -> Vec<String> {
    page.split("```sh\n")
        .skip(1)
        .map(|rest| rest.split_once("```").expect("the end of a block").0.to_owned())
        .collect()
}

pub fn manual(page: &str) -> Vec<String> {
    blocks(&fs::read_to_string(here().join("../docs/operating").join(page)).expect("readable"))
}

/// Returns the link of a treasurer, from the output of `cluster init`.
pub fn link_of<'t>(printed: &'t str, name: &str) -> &'t str {
    let line =
        printed.lines().find_map(|line| line.trim().strip_prefix(name).filter(|it| it.contains("#invite=")));
    line.unwrap_or_else(|| panic!("{name} is not invited: {printed}")).trim()
}

impl Terminal {
    pub fn screen(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.screen).expect("readable")).into_owned()
    }

    /// Returns true once the lines have ended. They must succeed.
    pub fn has_ended(&mut self) -> bool {
        let status = self.process.0.try_wait().expect("a child");
        assert!(status.is_none_or(|status| status.success()), "{status:?}:\n{}", self.screen());
        status.is_some()
    }

    /// Waits until the lines have printed this text, or else until their end, and does something `meanwhile`.
    pub fn wait(&mut self, text: Option<&str>, meanwhile: impl Fn()) -> String {
        within(COMMAND_ENDS_WITHIN, &format!("the terminal ends, or shows {text:?}"), || {
            let has_ended = self.has_ended();
            let screen = self.screen();
            if text.map_or(has_ended, |text| screen.contains(text)) {
                return Some(screen);
            }
            assert!(!has_ended, "{text:?} is not in {screen}");
            meanwhile();
            None
        })
    }
}

impl Operator {
    pub fn new() -> Operator {
        let programs = program().parent().expect("a folder").to_owned();
        Operator {
            home: tempfile::tempdir().expect("a temporary directory"),
            programs,
            authority: None,
            dir: "gala",
        }
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn prepare(&self, command: &mut Command) {
        let search = format!("{}:{}", path(&self.programs), std::env::var("PATH").expect("a search path"));
        command
            .current_dir(self.home.path())
            .env("PATH", search)
            .env("NO_COLOR", "1")
            .env("SHELL", "/bin/sh");
        command.env("HONGBAO_IDENTITY", self.file("identity")).env("HONGBAO_LANG", "en");
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        command.envs(self.authority.iter().map(|file| ("SSL_CERT_FILE", file)));
    }

    fn with_cluster(&self, lines: &str) -> String {
        format!("set -e; export HONGBAO_DIR={}\n{lines}", self.dir)
    }

    /// Runs lines of the shell, without a terminal.
    pub fn types(&self, lines: &str) -> Ran {
        let mut shell = Command::new("sh");
        self.prepare(shell.args(["-c", &self.with_cluster(lines)]));
        run(&mut shell)
    }

    pub fn json(&self, line: &str) -> Value {
        self.types(&format!("hongbao {line} -o json")).expect(0).json()
    }

    /// Starts lines on a terminal, with the answers to their questions typed ahead.
    pub fn start(&self, lines: &str, answers: &str) -> Terminal {
        fs::write(self.file("answers"), answers).expect("written");
        let (screen, screen_path) =
            tempfile::NamedTempFile::new_in(self.home.path()).expect("a file").keep().expect("kept");
        let mut script = Command::new("script");
        self.prepare(script.args([
            "--quiet",
            "--return",
            "--command",
            &self.with_cluster(lines),
            "/dev/null",
        ]));
        script.stdin(File::open(self.file("answers")).expect("opened")).stdout(screen).stderr(Stdio::null());
        Terminal { process: Background(script.spawn().expect("started")), screen: screen_path }
    }

    /// Applies `cluster.toml`, and returns the kinds of the steps.
    pub fn apply(&self, options: &str) -> Vec<String> {
        let applied = self.types(&format!("hongbao cluster apply --yes -o json {options}")).expect(0);
        print!("{}", applied.err);
        applied.json()["steps"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|it| it["step"].as_str().expect("a text").to_owned())
            .collect()
    }

    pub fn edit(&self, from: &str, to: &str) {
        let file = self.file(self.dir).join("cluster.toml");
        let text = fs::read_to_string(&file).expect("readable");
        assert!(text.contains(from), "{from} is not in {text}");
        fs::write(file, text.replace(from, to)).expect("written");
    }

    /// Changes a setting that nodes read at their start.
    pub fn change_setting(&self, timeout_ms: u32) {
        let file = self.file(self.dir).join("cluster.toml");
        let mut settings: toml::Table = fs::read_to_string(&file).expect("readable").parse().expect("TOML");
        let listeners = settings.entry("listeners").or_insert_with(|| toml::Table::new().into());
        listeners.as_table_mut().expect("a table").insert("request_timeout_ms".to_owned(), timeout_ms.into());
        fs::write(file, toml::to_string(&settings).expect("TOML")).expect("written");
    }

    pub fn accept(&self, printed: &str, name: &str) {
        self.types(&format!("hongbao person token {name}.token --invitation '{}'", link_of(printed, name)))
            .expect(0);
    }

    /// Has a further treasurer accept, and ada approve that.
    pub fn admit(&self, printed: &str, name: &str) {
        self.accept(printed, name);
        eventually(&format!("{name} is a treasurer"), || {
            self.approve_waiting_as("ada");
            self.json("person list").get(name).map(drop)
        });
        let list = format!("HONGBAO_TOKEN_FILE={name}.token hongbao person list");
        eventually("the nodes know the token", || (self.types(&list).code == 0).then_some(()));
    }

    /// Has the treasurer bo approve the requests that wait.
    pub fn approve_waiting(&self) {
        self.approve_waiting_as("bo");
    }

    fn approve_waiting_as(&self, name: &str) {
        let types = |line: &str| self.types(&format!("HONGBAO_TOKEN_FILE={name}.token hongbao {line}"));
        let listed = types("approvals -o json");
        if listed.code != 0 {
            return;
        }
        for (id, _) in
            listed.json().as_object().expect("an object").iter().filter(|(_, it)| it["state"] == "waiting")
        {
            types(&format!("approve {id} --yes")).expect(0);
        }
    }

    /// Runs a command as the treasurer ada, with bo's approvals.
    pub fn agree(&self, line: &str) {
        let line = format!("HONGBAO_TOKEN_FILE=ada.token hongbao {line} --yes");
        self.start(&line, "").wait(None, || self.approve_waiting());
    }

    /// Runs lines that end in a launch, and closes their terminal once the treasury follows it.
    pub fn launch(&self, lines: &str, answers: &str) {
        self.start(lines, answers).wait(Some(FOLLOWED), || self.approve_waiting());
    }

    /// Launches the demo's event, whose build directory is `build`.
    pub fn launch_demo(&self) {
        let demo = here().join("../deploy/events/demo");
        let demo = path(&demo);
        let files = format!("--budget {demo}/budget.csv --script {demo}/script.toml --build build");
        self.launch(&format!("HONGBAO_TOKEN_FILE=ada.token hongbao event launch {files} --follow --start-in 5 --slot 600 --yes"), "");
    }

    /// Restores the cluster from its bucket into the directory `restored`, and applies that.
    pub fn restore(&mut self, options: &str) {
        self.dir = "restored";
        self.types(&format!(
            "hongbao backup restore --from s3://backups/gala {options} --dir restored --yes"
        ))
        .says(0, &["cluster apply"]);
        let steps = self.apply("");
        assert!(steps.contains(&"restore".to_owned()), "{steps:?}");
    }

    pub fn await_all_zones(&self) {
        eventually("all nodes serve", || (self.types("hongbao status").code == 0).then_some(()));
    }

    pub fn home(&self) -> &Path {
        self.home.path()
    }
}

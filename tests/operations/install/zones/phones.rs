//! Runs `crowd.mjs`, whose phones use the shipped JavaScript client, and reads what they report.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Deserialize;
use tests::{Background, NODES, eventually, here, run};
use world::Clock;
use world::clock::SystemClock;

use crate::operations::install::machines::{SITE, address_of};
use crate::operations::install::services::{Services, token};

pub const PHONES: usize = 24;
/// The crowd goes home after this time, even if the test has hung.
const SECONDS_MAX: &str = "900";

/// A call as its user saw it: from the tap to the final answer.
#[derive(Debug, Deserialize)]
pub struct Call {
    pub call: String,
    pub user: String,
    pub start_ms: u64,
    pub wait_ms: u64,
    pub packet_id: Option<String>,
    pub amount_fen: Option<u64>,
}

pub struct Phones {
    process: Background,
    log: PathBuf,
}

pub fn now_ms() -> u64 {
    SystemClock::new().now().0
}

impl Phones {
    /// Starts phones of new users, whose names begin with `name`. They know only the shared address.
    pub fn start(services: &Services, folder: &Path, name: &str) -> Phones {
        let line = |number| {
            let user = format!("{name}-{number}");
            format!("{user} {}\n", token(&services.login, &user))
        };
        let tokens = folder.join(format!("{name}.tokens"));
        fs::write(&tokens, (0..PHONES).map(line).collect::<String>()).expect("written");
        let log = folder.join(format!("{name}.jsonl"));
        let mut node = Command::new("node");
        node.arg(here().join("operations/install/crowd.mjs"))
            .args(["--edge", &format!("https://{SITE}"), "--seconds", SECONDS_MAX])
            .args(["--host", &format!("{SITE}={}", NODES.map(address_of).join(","))])
            .arg("--tokens")
            .arg(tokens)
            .arg("--ca")
            .arg(services.authority())
            .stdin(Stdio::null())
            .stdout(File::create(&log).expect("a file"));
        Phones { process: Background(node.spawn().expect("Node.js starts")), log }
    }

    fn calls(&self) -> Vec<Call> {
        let text = fs::read_to_string(&self.log).expect("readable");
        let whole_lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        whole_lines.map(|line| serde_json::from_str(line).expect("a call")).collect()
    }

    /// Waits until every phone has begun and finished this many further opens.
    pub fn await_opens(&self, each: usize, when: &str) {
        let since_ms = now_ms();
        eventually(&format!("every phone opens packets {when}"), || {
            let mut opens = BTreeMap::<String, usize>::new();
            let calls = self.calls().into_iter();
            for call in calls.filter(|call| call.amount_fen.is_some() && since_ms <= call.start_ms) {
                *opens.entry(call.user).or_default() += 1;
            }
            (opens.values().filter(|count| **count >= each).count() == PHONES).then_some(())
        });
    }

    /// Lets the calls under way end, and returns all calls.
    pub fn finish(mut self) -> Vec<Call> {
        run(Command::new("kill").arg(self.process.0.id().to_string())).expect(0);
        assert!(self.process.0.wait().expect("a child").success(), "some calls were never answered");
        self.calls()
    }
}

//! A command line of one version gets its approvals from the nodes of the other.
//!
//! Commands call a1 first, so its version is the one that answers.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tests::{Ran, eventually, hongbao, path, program, run};

use super::{BUDGET_FEN, Release, Upgrade, Version, list};

/// A cluster of mixed versions that needs two treasurers, and the program with which ada and bob call it.
struct Treasurers {
    upgrade: Upgrade,
    program: PathBuf,
}

impl Treasurers {
    /// Upgrades the cluster so far that only c1 has the version of the command line.
    fn with_command_line(version: Version) -> Treasurers {
        let mut upgrade = Upgrade::begin(Release::V0_3);
        let home = PathBuf::from(upgrade.cluster.dir());
        for name in ["ada", "bob"] {
            let digest =
                hongbao(&["person", "token", path(&home.join(format!("{name}.token")))]).expect(0).out;
            let line = format!("person add {name} --role treasurer --digest {}", digest.trim());
            upgrade.run_old(&line).expect(0);
        }
        upgrade.run_old("dev down").expect(0);
        upgrade.settings = upgrade.settings.replace("treasurers = 1", "treasurers = 2");
        fs::write(home.join("cluster.toml"), &upgrade.settings).expect("written");
        upgrade.run_old("dev up").expect(0);
        upgrade.cluster.up_again();

        let (program, upgraded) = match version {
            Version::New => (program(), &["c1"][..]),
            Version::Old => (upgrade.old.clone(), &["a1", "b1"][..]),
        };
        for node in upgraded {
            upgrade.restart(node, Version::New);
        }
        Treasurers { upgrade, program }
    }

    fn command(&self, person: &str, line: &str) -> Command {
        let home = Path::new(self.upgrade.cluster.dir());
        let mut command = Command::new(&self.program);
        command.args(line.split(' ')).args(["--dir", path(home), "-o", "json"]).current_dir(home);
        command.env("HONGBAO_TOKEN_FILE", home.join(format!("{person}.token")));
        command
    }

    fn json(&self, person: &str, line: &str) -> Value {
        run(&mut self.command(person, line)).expect(0).json()
    }

    fn waiting_request(&self) -> Option<String> {
        let requests = self.json("bob", "approvals");
        let mut requests = requests.as_object().expect("requests by id").iter();
        requests.find(|(_, request)| request["state"] == "waiting").map(|(id, _)| id.clone())
    }

    /// Runs a command line of ada's with `--wait`, and has bob approve. It must succeed with that one approval.
    fn run_with_one_approval(&self, line: &str) -> Ran {
        let mut command = self.command("ada", &format!("{line} --wait"));
        let asking = std::thread::spawn(move || run(&mut command));
        let mut approved = BTreeSet::new();
        eventually("the command ends", || {
            if let Some(id) = self.waiting_request() {
                self.json("bob", &format!("approve {id} --yes"));
                approved.insert(id);
            }
            asking.is_finished().then_some(())
        });
        let ran = asking.join().expect("it ends").expect(0);
        assert_eq!(approved.len(), 1, "{}", ran.err);
        ran
    }

    /// Has the next user, counted from 1, open a packet, and waits until it can be released. Returns its fen.
    fn win(&self, user: u64) -> u64 {
        let cluster = &self.upgrade.cluster;
        let fen = cluster.win_and_open("a1", "c1", &cluster.user(user)).fen;
        eventually("the open is settled", || (self.upgrade.queue_total("acked") == user).then_some(()));
        eventually("the win is journalled", || {
            self.upgrade.report("").filter(|report| report["unjournalled"]["count"] == 0)
        });
        fen
    }

    /// Checks that a1 has judged this call.
    fn check_a1_answered(&self, call: &str) {
        let journal = self.json("bob", "audit tail --most 200");
        let is_call = |entry: &&Value| entry["call"] == call;
        assert!(list(&journal).iter().filter(is_call).any(|entry| entry["node"] == "a1"), "{journal}");
    }
}

/// Releases with an approval of one action, and finishes the event with an agenda.
fn release_and_finish(command_line: Version) {
    let treasurers = Treasurers::with_command_line(command_line);
    let first_fen = treasurers.win(1);
    let released = treasurers.run_with_one_approval("reconcile run --build build --release").json();
    assert_eq!(released["released_now"]["fen"], first_fen, "{released}");
    treasurers.check_a1_answered("POST /v1/payouts");

    let told_fen = first_fen + treasurers.win(2);
    let finished =
        treasurers.run_with_one_approval("event finish --build build --out closing --grace 0 --yes");
    assert_eq!(finished.json()["totals"]["refunded_fen"], BUDGET_FEN - told_fen);
    assert_eq!(treasurers.upgrade.paid_fen(), told_fen);
    treasurers.check_a1_answered("POST /v1/agendas");
}

#[test]
#[ignore = "long: needs the program of release 0.3.0"]
fn the_new_command_line_waits_for_its_approvals_at_nodes_of_0_3_0() {
    release_and_finish(Version::New);
}

#[test]
#[ignore = "long: needs the program of release 0.3.0"]
fn the_command_line_of_0_3_0_waits_for_its_approvals_at_new_nodes() {
    release_and_finish(Version::Old);
}

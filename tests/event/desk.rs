//! An operator's working directory, in which commands are typed as the manual writes them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tests::event::ORDER;
use tests::{DevCluster, Ran, eventually, path, program, run};
use ticket::money::Fen;

pub const LAUNCH: &str =
    "event launch --budget gala.csv --script gala.toml --build build --start-in 0 --slot 600 --yes";
pub const AMEND: &str = "event amend --budget gala.csv --build build --yes";
pub const FINISH: &str = "event finish --build build --out closing --yes";

/// An operator's working directory, with the inputs of an event of two slots.
pub struct Desk {
    pub cluster: DevCluster,
    pub folder: tempfile::TempDir,
}

impl Desk {
    pub fn at(cluster: DevCluster) -> Desk {
        let folder = tempfile::tempdir().expect("a directory");
        let built = tests::event::build(folder.path(), "gala", ORDER, 3, &["first", "second"], &[]);
        fs::remove_dir_all(built).expect("removed");
        eventually("the cluster is ready", || (cluster.run("doctor").code == 0).then_some(()));
        Desk { cluster, folder }
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.folder.path()).expect("a folder");
        let mut names: Vec<String> =
            entries.map(|entry| entry.expect("an entry").file_name().display().to_string()).collect();
        names.sort();
        names
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(program());
        command.args(line.split(' ')).args(["--dir", self.cluster.dir()]).current_dir(self.folder.path());
        command
    }

    pub fn types(&self, line: &str) -> Ran {
        run(&mut self.command(line))
    }

    pub fn json(&self, line: &str) -> Value {
        self.types(&format!("{line} -o json")).expect(0).json()
    }

    /// Runs the command that `event show` names.
    pub fn paste_next(&self) -> Ran {
        let shown = self.types("event show -o json").expect(0).json();
        let line = format!("{} --yes", shown["next_command"].as_str().expect("a command"));
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &line]).env("PATH", path(program().parent().expect("a folder")));
        run(shell.current_dir(self.folder.path()))
    }

    pub fn add_sponsor(&self, id: u32) {
        let order = format!("{id},{id},Sponsor {id},ESC-{id},logo,10,20.00,,,fixed,,2016-01-25\n");
        let budget = fs::read_to_string(self.file("gala.csv")).expect("a budget");
        fs::write(self.file("gala.csv"), budget + &order).expect("written");
    }

    /// Lists a sponsor's payment in the script.
    pub fn list_deposit(&self, sponsor_id: u64, yuan: u64, reference: &str) {
        let table = tests::event::deposit(sponsor_id, yuan * 100, reference);
        let script = fs::read_to_string(self.file("gala.toml")).expect("a script");
        fs::write(self.file("gala.toml"), script + &table).expect("written");
    }

    /// Books the transfer of all that is due to sponsor 1.
    pub fn transfer_refund(&self) {
        let due = self.json("refund show --build build")["sponsors"][0]["due_fen"].as_u64().expect("fen");
        let transfer =
            format!("refund transferred --build build --sponsor 1 --yuan {} --reference T-1", Fen::new(due));
        self.types(&format!("{transfer} --yes")).expect(0);
    }

    /// Gives the script the id of another event.
    pub fn rename_event(&self, id: &str) {
        let script = fs::read_to_string(self.file("gala.toml")).expect("a script");
        fs::write(self.file("gala.toml"), script.replacen("\"gala\"", &format!("{id:?}"), 1))
            .expect("written");
    }

    pub fn win(&self, user: u64) -> u64 {
        self.cluster.win_and_open("a1", "b1", &self.cluster.user(user)).fen
    }

    /// Writes `result.xlsx`, in which a bank gives every order of an export this status.
    pub fn answer(&self, orders: &str, status: &str) {
        let mut sheets = super::cells::read(&self.file(orders));
        let (_, rows) = &mut sheets[0];
        let column = rows[0].iter().position(|head| head == "status").expect("a column for the result");
        for row in &mut rows[1..] {
            status.clone_into(&mut row[column]);
        }
        super::cells::write(&self.file("result.xlsx"), &sheets);
    }
}

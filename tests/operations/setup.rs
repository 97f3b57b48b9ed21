//! `make setup` chooses where RocksDB comes from, and `make demo` says how long it will take.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::{Ran, here, run};

const LOCK_FILE: &str = "name = \"librocksdb-sys\"\nversion = \"0.1.0+11.8.1\"\n";
/// The programs that the scripts and the compiler need. No conda client of the machine is among them.
const TOOLS: [&str; 18] = [
    "as", "bash", "cat", "dirname", "env", "flock", "g++", "ld", "ln", "mkdir", "nproc", "readlink",
    "realpath", "rm", "sed", "timeout", "touch", "uname",
];
const COMPILER: &str = "mkdir -p \"$1\" && touch \"$1/librocksdb.a\"";
/// Installs a library that reports VERSION, and records its own arguments.
const CLIENT: &str = r#"echo "$*" >"$HOME/asked"
while [ "$1" != --prefix ]; do shift; done
mkdir -p "$2/lib"
g++ -x c++ - -shared -fPIC -o "$2/lib/librocksdb.so" <<END
#include <string>
namespace rocksdb { std::string GetRocksVersionAsString(bool) { return "VERSION"; } }
END"#;

/// A checkout with the real scripts, on a machine whose compilation of RocksDB takes no time.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Machine {
        let machine = Machine(tempfile::tempdir().expect("a folder"));
        for folder in ["bin", "deploy/setup"] {
            fs::create_dir_all(machine.file(folder)).expect("made");
        }
        for tool in TOOLS {
            symlink(Path::new("/usr/bin").join(tool), machine.file("bin").join(tool)).expect("linked");
        }
        for script in ["deploy/setup/rocksdb.sh", "deploy/setup/forecast.sh"] {
            fs::copy(here().join("..").join(script), machine.file(script)).expect("copied");
        }
        fs::write(machine.file("Cargo.lock"), LOCK_FILE).expect("written");
        machine.add_script("deploy/setup/rocksdb-compile.sh", COMPILER);
        machine
    }

    fn with_client(name: &str, script: &str) -> Machine {
        let machine = Machine::new();
        machine.add_script(&format!("bin/{name}"), script);
        machine
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn add_script(&self, name: &str, body: &str) {
        fs::write(self.file(name), format!("#!/usr/bin/env bash\nset -e\n{body}\n")).expect("written");
        fs::set_permissions(self.file(name), fs::Permissions::from_mode(0o755)).expect("allowed");
    }

    fn run(&self, script: &str, words: &[&str]) -> Ran {
        let mut command = Command::new("/usr/bin/bash");
        command.env_clear().env("HOME", self.0.path()).env("PATH", self.file("bin"));
        run(command.arg(self.file("deploy/setup").join(script)).args(words)).expect(0)
    }

    fn links(&self, library: &str) -> bool {
        self.file(".cache/rocksdb").join(library).exists()
    }

    #[track_caller]
    fn assert_compiles_because(&self, reason: &str) {
        let said = self.run("rocksdb.sh", &[]).err;
        assert_eq!(said.lines().count(), 1, "{said}");
        assert!(said.contains(reason), "{said}");
        assert!(self.links("librocksdb.a"));
        assert!(!self.links("librocksdb.so"));
    }
}

#[test]
fn a_conda_client_fetches_rocksdb_from_conda_forge_alone_but_not_for_the_package() {
    let machine = Machine::with_client("mamba", &CLIENT.replace("VERSION", "11.8.1"));
    machine.run("rocksdb.sh", &[]);
    assert!(machine.links("librocksdb.so"));
    let asked = fs::read_to_string(machine.file("asked")).expect("it was asked");
    assert!(asked.contains("--override-channels --channel conda-forge rocksdb=11.8.1"), "{asked}");

    let for_package = PathBuf::from(machine.run("rocksdb.sh", &["source", "zig"]).out.trim());
    assert!(for_package.join("librocksdb.a").exists());
    assert!(!for_package.join("librocksdb.so").exists());
}

#[test]
fn without_a_conda_client_rocksdb_is_compiled() {
    Machine::new().assert_compiles_because("no micromamba, mamba or conda");
}

#[test]
fn if_the_client_fails_rocksdb_is_compiled() {
    Machine::with_client("conda", "exit 1").assert_compiles_because("conda could not install rocksdb 11.8.1");
}

#[test]
fn a_library_of_another_version_is_not_used() {
    let machine = Machine::with_client("micromamba", &CLIENT.replace("VERSION", "11.9.0"));
    machine.assert_compiles_because("version 11.9.0, not 11.8.1");
}

#[test]
fn the_forecast_advises_a_conda_client_only_where_none_is() {
    let forecast = |machine: Machine| machine.run("forecast.sh", &[]).err;
    let without = forecast(Machine::new());
    assert!(without.contains("minutes") && without.contains("put micromamba"), "{without}");
    let with = forecast(Machine::with_client("conda", "exit 1"));
    assert!(with.contains("minutes") && !with.contains("micromamba"), "{with}");
}

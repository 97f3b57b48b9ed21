//! The Debian package carries the licence notices of everything that is linked into the programs.
//! Removing it destroys no data.

mod drills;
mod removal;

use std::path::{Path, PathBuf};
use std::process::Command;

use tests::{here, run};

/// Builds a package in `dir`, with stand-ins for the programs.
fn small_package(dir: &Path) -> PathBuf {
    let package = dir.join("hongbao.deb");
    // The notices come from the lock file, so any small program will do.
    for name in ["hongbao", "hongbao-sim"] {
        std::fs::copy("/bin/true", dir.join(name)).expect("copied");
    }
    run(Command::new(here().join("../deploy/debian/build.sh")).arg(dir.join("hongbao")).arg(&package))
        .expect(0);
    package
}

#[test]
fn the_package_has_the_notices_of_rust_and_native_libraries() {
    let dir = tempfile::tempdir().expect("tempdir");
    let package = small_package(dir.path());
    run(Command::new("dpkg-deb").arg("--extract").arg(&package).arg(dir.path())).expect(0);
    let docs = dir.path().join("usr/share/doc/hongbao");
    let notices = read(&docs.join("third-party-notices.txt"));
    for library in
        ["h2", "tokio", "openraft", "rustls", "aws-lc-sys", "libmimalloc-sys", "librocksdb-sys", "turmoil"]
    {
        assert!(notices.contains(&format!("\n{library} ")), "{library} is missing");
    }
    assert!(notices.contains("The LevelDB Authors"), "notices of bundled C++ code are missing");
    assert!(!notices.contains("\nproptest "), "a library that only tests use is listed");
    assert!(read(&docs.join("rust-library-notices.html")).contains("Rust Standard Library"));
}

#[test]
fn the_package_has_the_alert_rules_and_the_dashboard() {
    let dir = tempfile::tempdir().expect("tempdir");
    run(Command::new("dpkg-deb").arg("--extract").arg(small_package(dir.path())).arg(dir.path())).expect(0);
    for file in ["alerts/hongbao.yml", "grafana/hongbao.json"] {
        let packed = read(&dir.path().join("usr/share/hongbao").join(file));
        assert_eq!(packed, read(&here().join("../deploy").join(file)));
    }
}

#[test]
fn the_archive_has_the_programs_the_trial_and_the_manual_and_its_checksum_holds() {
    let dir = tempfile::tempdir().expect("tempdir");
    run(Command::new(here().join("../deploy/debian/archive.sh")).arg(small_package(dir.path()))).expect(0);
    let lines = "sha256sum --check SHA256SUMS >&2; rm hongbao; tar -xvf hongbao-*-linux-*.tar.gz; hongbao/bin/hongbao";
    let unpacked = run(Command::new("sh").args(["-ec", lines]).current_dir(dir.path())).expect(0).out;
    for file in ["bin/hongbao-sim", "share/hongbao/events/trial/budget.csv", "docs/operating/install.md"] {
        assert!(unpacked.contains(&format!("hongbao/{file}\n")), "{file} is missing");
    }
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

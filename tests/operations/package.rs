//! The Debian package carries the licence notices of everything that is linked into the programs.
//! Removing it destroys no data. The archive has what the manual names, and starts on an old system.

mod archive;
mod checks;
mod drills;
mod removal;

use std::path::{Path, PathBuf};
use std::process::Command;

use tests::{here, run};

/// glibc has this function since version 2.28.
const OLD_ENOUGH: &str = "statx";
/// glibc has this function since version 2.29.
const TOO_NEW: &str = "getcpu";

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
    for part in
        ["\nlibc++, ", "\nlibunwind, ", "LLVM Exceptions", "Zig contributors", "Mozilla Public License"]
    {
        assert!(notices.contains(part), "{part:?} is missing");
    }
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

/// Compiles a program that needs nothing of the C library but `function`, with further options for the compiler.
fn program_calling(function: &str, file: &Path, options: &[&str]) {
    let source = file.with_extension("c");
    let text = format!(
        "void {function}(void), _exit(int); void *used = {function}; void _start(void) {{ _exit(0); }}"
    );
    std::fs::write(&source, text).expect("written");
    run(Command::new("gcc").arg("-nostartfiles").arg(source).arg("-o").arg(file).args(options)).expect(0);
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

//! The Debian package carries the licence notices of everything that is linked into the program.

use std::path::Path;
use std::process::Command;

use tests::{here, run};

#[test]
fn the_package_has_the_notices_of_rust_and_native_libraries() {
    let dir = tempfile::tempdir().expect("tempdir");
    let package = dir.path().join("hongbao.deb");
    // The notices come from the lock file, so any small program will do.
    run(Command::new(here().join("../deploy/debian/build.sh")).arg("/bin/true").arg(&package)).expect(0);
    run(Command::new("dpkg-deb").arg("--extract").arg(&package).arg(dir.path())).expect(0);
    let docs = dir.path().join("usr/share/doc/hongbao");
    let notices = read(&docs.join("third-party-notices.txt"));
    for library in ["h2", "tokio", "openraft", "ring", "aws-lc-sys", "libmimalloc-sys", "librocksdb-sys"] {
        assert!(notices.contains(&format!("\n{library} ")), "{library} is missing");
    }
    assert!(notices.contains("The LevelDB Authors"), "notices of bundled C++ code are missing");
    assert!(!notices.contains("\nproptest "), "a library that only tests use is listed");
    assert!(read(&docs.join("rust-library-notices.html")).contains("Rust Standard Library"));
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

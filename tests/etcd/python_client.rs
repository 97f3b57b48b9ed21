//! Runs a third-party client, PyPI's `etcd3` package, against three zones.
//!
//! The package is installed once, into a virtual environment below the target directory.

use std::path::Path;
use std::process::Command;

use tests::{DevCluster, path, run};

/// The versions that work together: the package is older than protobuf 4 and tenacity 7.
const PACKAGES: [&str; 3] = ["etcd3==0.12.0", "protobuf==3.20.3", "tenacity==6.3.1"];

#[test]
#[ignore = "long: installs old packages from PyPI"]
fn a_python_program_written_for_etcd_runs_against_every_zone() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("etcd3-venv");
    let python = dir.join("bin/python");
    let has_package = || python.exists() && run(Command::new(&python).args(["-c", "import etcd3"])).code == 0;
    if !has_package() {
        run(Command::new("python3").args(["-m", "venv", path(&dir)])).expect(0);
        let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
        run(Command::new(&python).args(install).args(PACKAGES)).expect(0);
        assert!(has_package(), "pip installed the package, and it cannot be imported");
    }
    let cluster = DevCluster::up();
    let script = tests::here().join("python/etcd3_script.py");
    let tls = cluster.tls_dir().expect("certificates");
    let zones = cluster.endpoints().map(|zone| zone.address);
    let ran = run(Command::new(&python).arg(script).arg(tls).args(zones)).expect(0);
    assert!(ran.out.ends_with("all is well\n"), "{}\n{}", ran.out, ran.err);
}

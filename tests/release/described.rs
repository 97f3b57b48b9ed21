//! The directory that `cluster init` of 0.4.0 wrote for real machines. No test calls its hosts.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::{NODES, Ran, program, run};

use super::samples::{FalseClock, Release};

/// Runs a command line in the operator's home, on the evening of the samples.
fn types(home: &Path, line: &str) -> Ran {
    let evening = Release::V0_4.event()["stopped_at"].as_i64().expect("seconds since 1970");
    let mut command = Command::new(program());
    command.args(line.split(' ')).args(["--dir", "gala"]).current_dir(home);
    command.env("HONGBAO_IDENTITY", home.join("identity"));
    run(FalseClock::showing(evening).set(&mut command))
}

/// Returns a file of a bundle.
fn bundled(home: &Path, bundle: &str, file: &str) -> String {
    let archive = format!("gala/{bundle}.tar");
    run(Command::new("tar").args(["-xOf", &archive, file]).current_dir(home)).expect(0).out
}

#[test]
fn its_wrapped_keys_reach_the_bundles_of_the_nodes_and_the_treasury() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let home = Release::V0_4.unpack("operator", dir.path());
    types(&home, "cluster bundle").expect(0);
    for node in NODES {
        assert!(bundled(&home, node, &format!("tls/{node}.key")).contains("PRIVATE KEY"));
        assert!(bundled(&home, node, "secrets/wallet.secret").starts_with("whsec_"));
    }
    assert!(bundled(&home, "treasury", "tls/treasury-office.key").contains("PRIVATE KEY"));
}

#[test]
fn the_nodes_get_the_certificate_that_their_balancers_had() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let home = Release::V0_4.unpack("operator", dir.path());
    types(&home, "cluster bundle").expect(0);
    let certificate = fs::read_to_string(home.join("gala/tls/site.crt")).expect("readable");
    for node in NODES {
        assert_eq!(bundled(&home, node, "tls/site.crt"), certificate);
        assert!(bundled(&home, node, "tls/site.key").contains("PRIVATE KEY"));
    }
}

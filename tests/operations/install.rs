//! Runs the commands of `docs/operating/install.md`, word for word, from three bare machines to a running event.
//! The machines are copies of this one, each with its own files, users, packages and network.
//!
//! ```text
//!   install.md --> sh --scp, ssh--> a1 b1 c1: apt-get, tar, systemctl --> nodes --> a shake and an open
//! ```
//! Only `ssh`, `scp` and `systemctl` are stand-ins: the scripts beside this file.
//!
//! Not here: a node in the unit's sandbox, which systemd only rates; nor containers.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use tests::zones::{host, inside, wire};
use tests::{Background, Endpoint, NODES, bearer, eventually, here, operate, path, program, run};

/// In memory, and gone with the test's namespaces.
const OPERATOR: &str = "/run/operator";
/// Seconds that the page's commands may take.
const LINES_WITHIN: &str = "180";

fn install_lines(checkout: &Path) -> String {
    let text = fs::read_to_string(checkout.join("docs/operating/install.md")).expect("the page");
    let (_, rest) = text.split_once("```sh\n").expect("a block of commands");
    let (block, _) = rest.split_once("```").expect("the end of the block");
    assert!(block.contains("hongbao cluster init"), "the first block sets up no cluster: {block}");
    block.to_owned()
}

fn boot(checkout: &Path) -> [Background; 3] {
    let mut hosts = "127.0.0.1 localhost\n".to_owned();
    for (zone, node) in NODES.iter().enumerate() {
        hosts += &format!("{} {node}.example.org\n", host(zone));
    }
    fs::write("/run/hosts", hosts).expect("written");
    run(Command::new("mount").args(["--bind", "/run/hosts", "/etc/hosts"])).expect(0);
    wire();
    let script = checkout.join("tests/operations/install/boot.sh");
    NODES.map(|node| {
        let machine = Background::start(Command::new(&script).arg(node));
        let service = format!("/run/machines/{node}/root/run/service");
        eventually(&format!("{node} has booted"), || Path::new(&service).exists().then_some(()));
        machine
    })
}

#[test]
fn systemd_knows_every_setting_of_the_unit_and_rates_it_as_hardened() {
    let unit = here().join("../deploy/debian/hongbao@.service");
    // Its exposure is 1.5 of 10 with systemd 252; that of a unit without a sandbox is above 9.
    let line = ["security", "--offline=true", "--threshold=20", path(&unit)];
    let rated = run(Command::new("systemd-analyze").args(line)).expect(0);
    assert!(!rated.err.contains("hongbao@.service:"), "{}", rated.err);
}

#[test]
#[ignore = "long: network namespaces, as root"]
fn the_manual_leads_from_three_bare_machines_to_a_running_event() {
    let name = "the_manual_leads_from_three_bare_machines_to_a_running_event";
    let user = run(Command::new("id").arg("-u")).out;
    assert_eq!(user.trim(), "0", "this test installs packages, on copies of this machine: run it as root");
    if !inside(name) {
        return;
    }
    let checkout = fs::canonicalize(here().join("..")).expect("a checkout");
    let _machines = boot(&checkout);
    fs::create_dir(OPERATOR).expect("made");
    std::os::unix::fs::symlink(checkout.join("deploy"), format!("{OPERATOR}/deploy")).expect("linked");
    let mut package = Command::new(checkout.join("deploy/debian/build.sh"));
    package.arg(program()).arg(format!("{OPERATOR}/hongbao.deb"));
    run(package.env("DPKG_DEB_COMPRESSOR_TYPE", "none")).expect(0);

    let stand_ins = checkout.join("tests/operations/install/bin");
    let programs = program().parent().expect("a folder").to_owned();
    let search = format!("{}:{}:/usr/sbin:/usr/bin:/sbin:/bin", path(&stand_ins), path(&programs));
    let mut lines = Command::new("timeout");
    lines.args([LINES_WITHIN, "sh", "-eux", "-c", &install_lines(&checkout)]);
    let ran = run(lines.current_dir(OPERATOR).env("PATH", search));
    if ran.code != 0 {
        println!("{}", run(Command::new("sh").args(["-c", "tail -n 20 /run/machines/*/log"])).out);
    }
    ran.expect(0);

    let dir = format!("{OPERATOR}/gala");
    operate(&dir, "status").expect(0);
    let token = operate(&dir, "token issue --user 7").expect(0).out.trim().to_owned();
    let tls = Path::new(&dir).join("tls");
    let bearer = bearer(&token);
    let ask = |node: &str, call: &str, body: &str| {
        let address = format!("{node}.example.org:7001");
        let request = format!("POST /v1/{call}");
        Endpoint { address, tls: Some(tls.clone()) }.ask(&request, &[&bearer], body).json()
    };
    let ticket =
        eventually("a packet is won", || ask("a1", "shake", "{}").1["ticket"].as_str().map(str::to_owned));
    let (status, opened) = ask("c1", "open", &json!({ "ticket": ticket }).to_string());
    assert_eq!(status, 200, "{opened}");

    let doctor = operate(&dir, "doctor").out;
    assert!(doctor.contains("no node stores an unwrapped key"), "{doctor}");

    // Out of habit, with HONGBAO_DIR set.
    operate(&dir, "dev up").says(7, &["systemctl start hongbao@a1"]);
}

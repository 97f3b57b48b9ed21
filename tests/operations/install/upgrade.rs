//! Installs release 0.3.0 by hand, from its package and by its own page. `cluster apply` then takes the cluster over.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::{NODES, here, path, run};

use super::crowd::Crowd;
use super::machines::{HERE, Machines, address_of, on, script};
use super::operator::{Operator, blocks};
use super::services::{ISSUER, Services};

const RELEASE: &str = "c9610409";

/// Returns a folder with the release's sources and its package. Making it needs the network.
fn released() -> PathBuf {
    let program = run(script("deploy/setup/release.sh").arg("0.3.0")).expect(0).out;
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("package-{RELEASE}"));
    // The package's simulator is not used.
    let lines = format!(
        r#"[ ! -e "$0/hongbao.deb" ] || exit 0
        mkdir -p "$0/bin" && git archive {RELEASE} | tar -x -C "$0" && cd "$0"
        cp "$1" bin/hongbao && cp /bin/true bin/hongbao-sim
        DPKG_DEB_COMPRESSOR_TYPE=none deploy/debian/build.sh bin/hongbao new.deb && mv new.deb hongbao.deb"#
    );
    run(Command::new("sh")
        .args(["-ec", &lines, path(&folder), program.trim()])
        .current_dir(here().join("..")))
    .expect(0);
    folder
}

fn install_by_hand(operator: &Operator, release: &Path) {
    for name in ["deploy", "hongbao.deb"] {
        std::os::unix::fs::symlink(release.join(name), operator.file(name)).expect("linked");
    }
    let page = std::fs::read_to_string(release.join("docs/operating/install.md")).expect("readable");
    operator.start(&blocks(&page)[0], "").wait(None, || {});
    let keys = format!("{ISSUER}/jwks --issuer {ISSUER} --audience gala");
    operator.types(&format!("hongbao session keys add login {keys} --yes")).expect(0);
}

/// Does what `docs/apps/payouts.md` says.
fn add_wallet(operator: &Operator, services: &Services) {
    std::fs::copy(services.wallet.secret_file(), operator.file("gala/secrets/wallet.secret"))
        .expect("copied");
    let roles = r#"roles = ["voter", "control", "access", "opener", "settler", "payer"]"#;
    operator.edit("[[node]]", &format!("[[node]]\n{roles}"));
    let mut file = OpenOptions::new().append(true).open(operator.file("gala/cluster.toml")).expect("opened");
    let table = "backend = 'wallet'\nurl = 'https://wallet.example.org/payouts'\nsecret_file = 'secrets/wallet.secret'";
    writeln!(file, "\n[payout]\n{table}").expect("written");
}

#[test]
#[ignore = "long: builds release 0.3.0, and boots machines with systemd, as root"]
fn a_cluster_from_the_package_of_0_3_0_is_adopted_upgraded_and_given_a_wallet_under_load() {
    Services::install();
    let release = released();
    let name = "a_cluster_from_the_package_of_0_3_0_is_adopted_upgraded_and_given_a_wallet_under_load";
    let Some(mut machines) = Machines::for_test(name) else { return };
    let services = Services::start(HERE, 443);
    Machines::trust(&services.authority());
    machines.boot(&NODES);
    let mut operator = Operator::new();
    let current = std::mem::replace(&mut operator.programs, release.join("bin"));
    install_by_hand(&operator, &release);
    operator.programs = current;

    let doors = NODES.map(|node| (format!("{node}.example.org"), format!("{}:7001", address_of(node))));
    let crowd = Crowd::new(&services.login, doors.to_vec(), operator.file("gala/tls/ca.crt"));
    crowd.during("an upgrade from 0.3.0", || assert_eq!(operator.apply(""), ["restart"; 3]));
    let version = operator.types("hongbao --version").expect(0).out;
    for node in NODES {
        let running =
            format!("/proc/$(systemctl show --value --property MainPID hongbao@{node})/exe --version");
        assert_eq!(on(node, &running).expect(0).out, version);
    }
    assert!(operator.apply("").is_empty());

    crowd.during("a new wallet", || {
        add_wallet(&operator, &services);
        assert_eq!(operator.apply(""), ["issue", "restart", "restart", "restart"]);
    });
    operator.types("hongbao event finish --build build --out closing --grace 0 --yes").expect(0);
    crowd.check_paid(&services.wallet);

    // Out of habit, with HONGBAO_DIR set.
    operator.types("hongbao dev up").says(7, &["systemctl start hongbao@a1"]);
}

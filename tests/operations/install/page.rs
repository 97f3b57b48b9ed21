//! Follows `docs/operating/install.md` as printed, and then changes and destroys machines under load.

use std::fs;
use std::process::Command;

use tests::{NODES, eventually, program, run};
use world::Clock;
use world::clock::SystemClock;

use super::crowd::Crowd;
use super::machines::{HERE, Machines, address_of, cut_off, node_processes, on, reconnect, script};
use super::operator::{Operator, link_of, manual};
use super::services::{SITE, Services};

const ALL: [&str; 4] = ["a1", "b1", "c1", "vault"];

/// Gives the operator the archive, the checksums and two certificates, and no other `hongbao`.
fn download(services: &Services) -> Operator {
    let mut operator = Operator::new();
    run(script("deploy/package/archive.sh").arg(program()).arg(operator.home())).expect(0);
    services.issue_site(operator.home());
    services.issue_vault(operator.home());
    operator.programs = operator.file("nowhere");
    operator.authority = Some(services.authority());
    operator
}

/// Runs the first block, and returns what it has printed.
fn install(operator: &mut Operator, services: &mut Services, block: &str) -> String {
    assert_eq!(block.replace("\\\n", "").lines().count(), 5, "{block}");
    let mut terminal = operator.start(block, "gala\n");
    services.share_secret(&terminal.wait(Some("To install it"), || {}));
    let clock = SystemClock::new();
    let described = clock.now();
    let printed = terminal.wait(None, || {});
    println!("{printed}\ninstalled {} ms after `cluster init`", clock.now().0 - described.0);
    assert!(!printed.contains("Left out"));
    operator.programs = operator.file("hongbao/bin");
    fs::rename(operator.file("gala/recovery.key"), operator.file("safe.key")).expect("moved");
    printed
}

fn check_keys_are_wrapped(operator: &Operator) {
    let doctor = operator.types("hongbao doctor").expect(0).out;
    for sentence in ["no node stores an unwrapped key", "the cluster has all that real money needs"] {
        assert!(doctor.contains(sentence), "{doctor}");
    }
    let find_plain = |folders: &str| {
        format!("grep -r -L age-encryption --include '*.key' --include '*.secret' {folders} || true")
    };
    assert_eq!(on("a1", &find_plain("/var/lib/hongbao")).expect(0).out, "");
    assert_eq!(on("vault", &find_plain("/var/lib/hongbao-treasury")).expect(0).out, "");
    assert_eq!(
        operator.types(&find_plain("gala/ca gala/secrets/session.key gala/secrets/backup.key")).expect(0).out,
        ""
    );
}

/// Checks that each node answers at its own name, lists all three, and is no process of root or nginx.
fn check_nodes_serve_phones(operator: &Operator) {
    for node in NODES {
        let call =
            format!("curl --silent --noproxy '*' --cacert $SSL_CERT_FILE https://{node}.{SITE}/v1/event");
        let event = operator.types(&call).expect(0).json();
        assert_eq!(event["addresses"].as_array().map(Vec::len), Some(NODES.len()), "{event}");
        let owner = format!("stat -c %U /proc/$(systemctl show --value --property MainPID hongbao@{node})");
        assert_eq!(on(node, &format!("! command -v nginx && {owner}")).expect(0).out, "hongbao\n");
    }
}

fn check_treasury_serves_its_office(operator: &Operator) {
    let own = fs::read_to_string(operator.file("vault.crt")).expect("readable");
    let mut client = Command::new("openssl");
    client.args(["s_client", "-connect", &format!("{}:7009", address_of("vault"))]);
    eventually("the treasury shows its certificate", || {
        run(&mut client).out.contains(own.trim()).then_some(())
    });
}

fn renew_certificates(operator: &Operator, services: &Services) {
    let before = node_processes();
    services.issue_site_for("DNS:other.example.org", &operator.file("gala/tls"));
    operator.types("hongbao cluster apply --yes").says(7, &["drops", SITE, "Nothing was changed"]);
    services.issue_site(&operator.file("gala/tls"));
    operator
        .types("hongbao cluster apply --dry-run")
        .says(0, &["Phones will see a certificate for", "valid until"]);
    operator.types("hongbao tls issue a1").expect(0);
    assert_eq!(operator.apply(""), ["refresh"]);
    let new = fs::read_to_string(operator.file("gala/tls/site.crt")).expect("readable");
    for node in NODES {
        let mut client = Command::new("openssl");
        client.args(["s_client", "-connect", &format!("{}:443", address_of(node))]);
        eventually("the new certificate is shown", || {
            run(&mut client).out.contains(new.trim()).then_some(())
        });
    }
    assert_eq!(node_processes(), before);
}

fn lose_a_zone(operator: &Operator, crowd: &Crowd<'_>) {
    cut_off("c1");
    crowd.win();
    operator.change_setting(30_000);
    let process = || on("a1", "systemctl show --value --property MainPID hongbao@a1").expect(0).out;
    let before = process();
    operator.types("hongbao cluster apply --yes").says(7, &["c1.example.org", "No machine was changed"]);
    assert_eq!(process(), before);
    operator.change_setting(20_000);
    reconnect("c1");
    operator.await_all_zones();
}

fn refuse_wrong_edits(operator: &Operator) {
    operator.edit("login.example.org/jwks", "login.example.org/keys");
    operator.types("hongbao cluster apply --yes").says(7, &["counts only at the first start"]);
    operator.edit("login.example.org/keys", "login.example.org/jwks");

    let before = node_processes();
    operator.edit("wallet.example.org", "walet.example.org");
    operator.types("hongbao cluster apply --yes").says(10, &["payout.url: ", "a1 cannot pay"]);
    assert_eq!(node_processes()[1..], before[1..]);
    operator.edit("walet.example.org", "wallet.example.org");
    assert_eq!(operator.apply(""), ["restart"]);
}

fn lose_everything(operator: &mut Operator, machines: &mut Machines) {
    ALL.iter().for_each(|name| machines.destroy(name));
    machines.boot(&ALL);
    operator.types("hongbao cluster apply --yes").says(7, &["this cluster has run", "restore a backup"]);
    operator.types("rm -r gala identity").expect(0);
    operator.restore("--endpoint https://s3.example.org --recovery-key safe.key");
}

#[test]
#[ignore = "long: boots machines with systemd, as root"]
fn the_page_leads_from_empty_machines_to_a_paid_packet_and_no_change_loses_a_fen() {
    Services::install();
    // The archive takes Zig's licences, and the machines have no network from which to get them.
    run(script("deploy/setup/portable.sh").arg("--zig")).expect(0);
    let name = "the_page_leads_from_empty_machines_to_a_paid_packet_and_no_change_loses_a_fen";
    let Some(mut machines) = Machines::for_test(name) else { return };
    let mut services = Services::start(HERE, 443);
    Machines::trust(&services.authority());
    machines.boot(&ALL);
    let mut operator = download(&services);
    let blocks = manual("install.md");
    let printed = install(&mut operator, &mut services, &blocks[0]);
    assert!(operator.apply("").is_empty());
    check_treasury_serves_its_office(&operator);

    let doors = NODES.map(|node| (SITE.to_owned(), format!("{}:443", address_of(node))));
    let crowd = Crowd::new(&services.login, doors.to_vec(), services.authority());
    operator.types(&format!("LINK='{}'\n{}", link_of(&printed, "ada"), blocks[1])).expect(0);
    operator.admit(&printed, "bo");
    operator.admit(&printed, "cy");
    let as_ada = |block: &str| format!("export HONGBAO_TOKEN_FILE=ada.token\n{block}");
    operator.launch(&as_ada(&blocks[2]), "trial\n");
    crowd.win();
    crowd.check_paid(&services.wallet);
    operator.start(&as_ada(&blocks[3]), "trial\n").wait(None, || operator.approve_waiting());

    // The new machine needs the files of the event that has ended.
    machines.destroy("c1");
    machines.boot(&["c1"]);
    operator.apply("");

    operator.launch_demo();
    check_keys_are_wrapped(&operator);
    check_nodes_serve_phones(&operator);
    crowd.during("a changed setting", || {
        operator.change_setting(20_000);
        assert_eq!(operator.apply(""), ["restart", "restart", "restart", "run"]);
    });
    crowd.during("wrong edits", || refuse_wrong_edits(&operator));
    crowd.during("renewed certificates", || renew_certificates(&operator, &services));
    crowd.during("a replaced machine", || {
        machines.destroy("b1");
        machines.boot(&["b1"]);
        assert_eq!(operator.apply(""), ["revoke", "start", "admit"]);
    });
    crowd.during("a lost zone", || lose_a_zone(&operator, &crowd));
    crowd.check_paid(&services.wallet);

    lose_everything(&mut operator, &mut machines);
    check_treasury_serves_its_office(&operator);
    let build = "--build restored/builds/demo";
    operator.agree(&format!("payout resume {build}"));
    operator.agree(&format!("money check {build} --accept-loss --reason newest"));
    // The nodes have died in the middle of a slot.
    operator.agree(&format!(
        "event finish {build} --out closing --grace 0 --accept incomplete --reason restored"
    ));
    crowd.check_paid(&services.wallet);
}

#[test]
fn the_chinese_page_has_the_same_commands() {
    assert_eq!(manual("install.zh.md"), manual("install.md"));
}

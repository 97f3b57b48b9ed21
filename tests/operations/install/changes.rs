//! `cluster apply` meets unfit machines, interruptions, a zone that does not come back, and a jump host.

use std::fs;

use tests::NODES;
use tests::zones::ip;

use super::machines::{Machines, SSH_CONFIG, address_of, node_processes, on};
use super::operator::Operator;

const APPLY: &str = "hongbao cluster apply --yes";
const LIST_CHANGES: &str = "find /etc /usr/local /var/lib -name 'hongbao*'";

fn check_untouched() {
    for node in NODES {
        assert_eq!(on(node, LIST_CHANGES).expect(0).out, "", "{node}");
    }
}

fn refuse_unfit_machines(operator: &Operator) {
    on("a1", "mv /etc/sudoers.d/admin /root").expect(0);
    on("b1", "mv /usr/lib/*/libgcc_s.so.1 /root; rm -f /usr/local/lib/libgcc_s.so.1").expect(0);
    operator
        .types(APPLY)
        .says(7, &["a1.example.org: cannot log in", "b1.example.org: this hongbao cannot run on Linux"]);
    on("a1", "mv /root/admin /etc/sudoers.d").expect(0);
    on("b1", "mv /root/libgcc_s.so.1 /usr/local/lib && ldconfig").expect(0);

    on("a1", "systemd-run --unit squatter --socket-property ListenStream=7001 true").expect(0);
    on("b1", "mount -t tmpfs -o size=100m tmpfs /var/lib").expect(0);
    ip(&format!("-n c1 route add blackhole {}", address_of("b1")));
    let findings =
        ["a1.example.org: cannot listen", "b1.example.org: only 100 MiB", "c1.example.org: cannot reach b1."];
    operator.types(APPLY).says(7, &findings);
    on("a1", "systemctl stop squatter.socket").expect(0);
    on("b1", "umount /var/lib").expect(0);
    ip(&format!("-n c1 route delete blackhole {}", address_of("b1")));
    check_untouched();
}

/// Ends a run as a closed terminal does, once it has begun this step.
pub fn interrupt(operator: &Operator, step: &str) {
    operator.start(APPLY, "").wait(Some(&format!("hongbao: {step}")), || {});
    tests::eventually("the machines are free", || {
        (operator.types("hongbao cluster apply --dry-run").code == 0).then_some(())
    });
}

fn stop_at_a_zone_that_does_not_return(operator: &Operator) {
    let folder = "/etc/systemd/system/hongbao@a1.service.d";
    on(
        "a1",
        &format!("mkdir {folder} && printf '[Service]\\nEnvironment=HONGBAO_LOG=wrong' >{folder}/log.conf"),
    )
    .expect(0);
    let before = node_processes();
    operator.change_setting(30_000);
    operator.types(&format!("{APPLY} --timeout 5s")).says(6, &["zone a has not come back", "HONGBAO_LOG"]);
    assert_eq!(node_processes()[1..], before[1..]);
    on("a1", &format!("rm -r {folder}")).expect(0);
    operator.apply("");
    operator.types("hongbao status").expect(0);
}

fn add_and_remove_a_node(operator: &Operator, machines: &mut Machines) {
    machines.boot(&["a2"]);
    let before = node_processes();
    operator.types("hongbao node add a2=a2.example.org --yes").says(0, &["cluster apply"]);
    assert!(operator.apply("").contains(&"start".to_owned()));
    operator.types("hongbao status").says(0, &["a2"]);
    operator.types("hongbao node remove a2 --yes").expect(0);
    assert!(operator.apply("").contains(&"uninstall".to_owned()));
    on("a2", "! systemctl is-active hongbao@a2 && test ! -e /var/lib/hongbao/tls").expect(0);
    assert_eq!(node_processes(), before);
}

fn hide_behind_a_jump_host(machines: &mut Machines) {
    machines.boot(&["vault"]);
    let settings = fs::read_to_string(SSH_CONFIG).expect("readable");
    fs::write(SSH_CONFIG, format!("{settings}Host ?1.example.org\n  ProxyJump vault.example.org\n"))
        .expect("written");
    for node in NODES {
        ip(&format!("route add blackhole {}", address_of(node)));
    }
}

#[test]
#[ignore = "long: boots machines with systemd, as root"]
fn apply_changes_no_unfit_machine_goes_on_after_interruptions_and_stops_at_a_broken_zone() {
    let name = "apply_changes_no_unfit_machine_goes_on_after_interruptions_and_stops_at_a_broken_zone";
    let Some(mut machines) = Machines::for_test(name) else { return };
    machines.boot(&NODES);
    let operator = Operator::new();
    let nodes = NODES.map(|node| format!("--node {node}={node}.example.org")).join(" ");
    operator.types(&format!("hongbao cluster init --treasurers 1 --ssh-user admin {nodes}")).expect(0);
    refuse_unfit_machines(&operator);
    assert_eq!(operator.apply("--dry-run"), ["start"]);
    check_untouched();

    interrupt(&operator, "install and start");
    operator.apply("");
    operator.change_setting(20_000);
    interrupt(&operator, "zone b");
    let [restarted, ..] = node_processes();
    assert!(!operator.apply("").is_empty());
    assert_eq!(node_processes()[0], restarted);
    operator.types("hongbao status").expect(0);

    stop_at_a_zone_that_does_not_return(&operator);
    add_and_remove_a_node(&operator, &mut machines);

    operator.types("hongbao zone failover b --force --yes --reason drill").expect(0);
    operator.change_setting(40_000);
    operator.types(APPLY).says(7, &["zone b is failed over", "Nothing was changed"]);
    operator.types("hongbao zone restore b --yes").expect(0);

    hide_behind_a_jump_host(&mut machines);
    assert_eq!(operator.apply(""), ["restart"; 3]);
    operator.types("hongbao status").expect(0);
}

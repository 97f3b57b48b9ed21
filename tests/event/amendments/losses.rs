//! An amended event loses its build directories, or its cluster.

use std::fs;

use super::*;

const THIRD: &str = "3,3,Cedar Tea,ESC-3,logo,100,100.00,,,fixed,,2016-01-26\n";
const ORDER_FEN: u64 = 600_000;
const LATECOMER_FEN: u64 = 1_200_000;
const THIRD_FEN: u64 = 10_000;

fn activated(cluster: &DevCluster) -> PathBuf {
    let original = pushed(cluster);
    cluster.types("deploy activate --build BUILD --start-in 3600 --slot 600 --yes", &original).expect(0);
    original
}

fn amend(cluster: &DevCluster, base: &Path, name: &str, orders: &str) -> PathBuf {
    let (options, amended) = with_budget(base, name, orders);
    cluster.run(&format!("deploy amend {options} --yes")).expect(0);
    amended
}

/// Prepares a machine that has the cluster's settings and keys, and no copy of a build or of its log.
fn another_machine(cluster: &DevCluster) -> tempfile::TempDir {
    let machine = tempfile::tempdir().expect("a directory");
    for name in ["cluster.toml", "secrets", "tls"] {
        let mut copy = std::process::Command::new("cp");
        tests::run(copy.arg("-a").arg(Path::new(cluster.dir()).join(name)).arg(machine.path())).expect(0);
    }
    // The default store is named relative to `cluster.toml`.
    std::os::unix::fs::symlink(Path::new(cluster.dir()).join("backup"), machine.path().join("backup"))
        .expect("linked");
    machine
}

#[test]
fn the_events_id_is_enough_on_a_machine_without_a_directory_also_after_an_amendment() {
    let cluster = DevCluster::up_without_payouts();
    let original = activated(&cluster);
    let machine = another_machine(&cluster);
    let types = |line: &str| tests::operate(path(machine.path()), line).expect(0);
    let budget_fen =
        || types("reconcile run --event gala -o json").json()["report"]["totals"]["budget_fen"].take();
    assert_eq!(budget_fen(), ORDER_FEN);

    let second = amend(&cluster, &original, "second", &format!("{ORDER}{LATECOMER}"));
    for lost in [&original, &second] {
        fs::remove_dir_all(lost).expect("deleted");
    }
    assert_eq!(budget_fen(), ORDER_FEN + LATECOMER_FEN);

    let budget = machine.path().join("third.csv");
    fs::write(&budget, format!("{HEADER}\n{ORDER}{LATECOMER}{THIRD}")).expect("written");
    let third = machine.path().join("third");
    types(&format!("plan amend --event gala --budget {} --out {}", path(&budget), path(&third)));
    hongbao(&["plan", "verify", "--full", path(&third)]).expect(0);
    for step in ["keys", "push", "amend --yes"] {
        cluster.types(&format!("deploy {step} --build BUILD"), &third).expect(0);
    }
    assert_eq!(budget_fen(), ORDER_FEN + LATECOMER_FEN + THIRD_FEN);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_restore_repeats_a_withdrawal_and_a_chain_of_amendments_and_not_one_that_was_only_planned() {
    let old = DevCluster::up_without_payouts();
    // It would save a snapshot after each amendment, and prune the first.
    old.stop_treasury();
    let original = activated(&old);
    let withdrawn = amend(&old, &original, "withdrawn", &format!("{ORDER}{THIRD}"));
    let snapshot = old.json("backup save")["snapshot"].take();
    old.types("deploy amend --build BUILD --undo --yes", &withdrawn).expect(0);
    let second = amend(&old, &original, "second", &format!("{ORDER}{LATECOMER}"));
    let (options, newest) = with_less(&second, "newest", LATECOMER, [ORDER_FEN, LATECOMER_FEN]);
    old.run(&format!("deploy amend {options} --yes")).expect(0);
    let (never_deployed, idea) = with_budget(&newest, "idea", THIRD);
    old.run(&format!("plan amend {never_deployed}")).expect(0);
    let funded = funded_fen(&old);
    old.run("dev down").expect(0);
    for lost in [original, withdrawn, second, newest, idea] {
        fs::remove_dir_all(lost).expect("deleted");
    }

    let into = tempfile::tempdir().expect("a directory");
    let source = format!("--from {0}/backup --recovery-key {0}/recovery.key", old.dir());
    tests::operate(path(into.path()), &format!("backup restore {source} --snapshot {snapshot} --yes"))
        .expect(0);
    tests::end_predecessor(into.path());
    let new = DevCluster::up_in(into, &[]);
    assert_eq!(funded_fen(&new), funded);
    new.run("resume --event gala --yes").expect(0);
    start_soon(&new, "first").expect(0);
    assert_eq!(new.win_and_open("a1", "b1", &new.user(1)).fen, 400);
}

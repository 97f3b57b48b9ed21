//! An amended event loses its build directories, or its cluster.

use std::fs;
use std::process::Command;

use super::*;

const THIRD: &str = "3,3,Cedar Tea,ESC-3,logo,100,100.00,,,fixed,,2016-01-26\n";

fn activated(cluster: &DevCluster) -> PathBuf {
    let original = pushed(cluster);
    cluster.types("deploy activate --build BUILD --start-in 3600 --slot 600 --yes", &original).expect(0);
    original
}

fn amend(cluster: &DevCluster, base: &Path, name: &str, orders: &str) -> PathBuf {
    let (options, amended) = with_budget(base, name, orders);
    cluster.run(&format!("deploy amend {options} --yes")).says(0, &["back up"]);
    amended
}

/// Replaces the cluster with one from a snapshot, whose nodes get only the keys of `build`.
fn restore(old: &DevCluster, snapshot: &Path, build: &Path) -> DevCluster {
    old.run("dev down").expect(0);
    let into = tempfile::tempdir().expect("a directory");
    let file = Path::new(old.dir()).join("cluster.toml");
    let options = ["--dir", path(into.path()), "--cluster", path(&file)];
    hongbao(&[["money", "snapshot", "restore", path(snapshot)], options].concat()).expect(0);
    let new = DevCluster::up_in(into, &[]);
    new.types("deploy keys --build BUILD", build).expect(0);
    new
}

fn save(cluster: &DevCluster) -> PathBuf {
    let snapshot = Path::new(cluster.dir()).join("snapshot");
    cluster.run(&format!("money snapshot save {}", path(&snapshot))).expect(0);
    snapshot
}

#[test]
fn a_lost_directory_is_rebuilt_from_the_originals_backup_and_the_nodes() {
    let cluster = DevCluster::up_without_payouts();
    let original = activated(&cluster);
    let safe = tempfile::tempdir().expect("a directory");
    let backup = safe.path().join("backup");
    tests::run(Command::new("cp").arg("-a").arg(&original).arg(&backup)).expect(0);
    let second = amend(&cluster, &original, "second", &format!("{ORDER}{LATECOMER}"));
    let third = amend(&cluster, &second, "third", &format!("{ORDER}{LATECOMER}{THIRD}"));
    for lost in [&original, &second, &third] {
        fs::remove_dir_all(lost).expect("deleted");
    }
    cluster.types("reconcile run --build BUILD", &backup).says(4, &["hongbao plan recover"]);

    let recover = |out: &Path| {
        cluster.types(&format!("plan recover --build BUILD --out {} -o json", path(out)), &backup)
    };
    assert_eq!(recover(&third).expect(0).json()["missing"], serde_json::json!([]));
    hongbao(&["plan", "verify", "--full", path(&third)]).expect(0);
    recover(&third).expect(4);
    amend(&cluster, &third, "fourth", &format!("{ORDER}{THIRD}"));

    // Version 0.2.0 pushed no backups.
    tests::run(Command::new("find").args([cluster.dir(), "-name", "backup-*.bin", "-delete"])).expect(0);
    let partial = safe.path().join("partial");
    let ran = recover(&partial).expect(0);
    assert!(ran.err.contains("cannot recover budget.csv"), "{}", ran.err);
    cluster.types("reconcile run --build BUILD", &partial).expect(0);
}

#[test]
fn the_oldest_directory_leads_a_restored_cluster_through_a_withdrawal_and_a_chain() {
    let old = DevCluster::up_without_payouts();
    let original = activated(&old);
    let withdrawn = amend(&old, &original, "withdrawn", &format!("{ORDER}{THIRD}"));
    let snapshot = save(&old);
    old.types("deploy amend --build BUILD --undo --yes", &withdrawn).expect(0);
    let second = amend(&old, &original, "second", &format!("{ORDER}{LATECOMER}"));
    let newest = amend(&old, &second, "newest", LATECOMER);
    let (never_deployed, _) = with_budget(&newest, "idea", THIRD);
    old.run(&format!("plan amend {never_deployed}")).expect(0);
    let funded = funded_fen(&old);
    for gone in [&withdrawn, &second] {
        fs::remove_dir_all(gone).expect("deleted");
    }

    // `deploy keys` must not find the newest directory, so that the catch-up has to send its keys.
    let hidden = original.join("hidden");
    fs::rename(&newest, &hidden).expect("moved");
    let new = restore(&old, &snapshot, &original);
    fs::rename(&hidden, &newest).expect("moved back");
    let catch_up = || new.types("money catch-up --build BUILD --yes", &original);
    catch_up().says(0, &[path(&newest)]);
    // A repeat has nothing to reinstate, and still finds the directory.
    catch_up().says(0, &[path(&newest)]);
    assert_eq!(funded_fen(&new), funded);
    new.types("resume --build BUILD --yes", &newest).expect(0);
    start_soon(&new, "first").expect(0);
    assert_eq!(new.win_and_open("a1", "b1", &old.user(1)).fen, 400);
}

#[test]
#[ignore = "long: starts two clusters"]
fn later_slots_wait_for_the_directory_that_was_last_in_force() {
    let old = DevCluster::up_without_payouts();
    let original = activated(&old);
    let snapshot = save(&old);
    let amended = amend(&old, &original, "amended", LATECOMER);
    let elsewhere = tempfile::tempdir().expect("a directory");
    let moved = elsewhere.path().join("amended");
    fs::rename(&amended, &moved).expect("moved");

    let new = restore(&old, &snapshot, &original);
    new.types("deploy push --build BUILD", &original).expect(0);
    new.types("resume --build BUILD --yes", &original).expect(7);
    new.types("money catch-up --build BUILD --yes --newest", &original).says(7, &["was in force"]);
    // Version 0.2.0 logged no switches.
    fs::remove_file(moved.join("switches.json")).expect("deleted");
    new.types("deploy close --build BUILD --yes", &original).expect(0);
    new.types("money catch-up --build BUILD --yes --newest", &moved).expect(0);
    new.types("resume --build BUILD --yes", &moved).expect(0);
    assert_eq!(funded_fen(&new), 1_800_000);
}

#[test]
#[ignore = "long: starts a cluster for one message"]
fn a_build_directory_that_cannot_be_written_is_not_blamed_on_lost_journals() {
    let cluster = DevCluster::up_without_payouts();
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, 600);
    cluster.win_and_open("a1", "a1", &cluster.user(1));
    // A folder in the place of a draft stops root too.
    fs::create_dir_all(build.join("journals/a1-1-0.hbj.partial")).expect("created");
    let ran = cluster.types("reconcile run --build BUILD", &build).says(1, &["cannot write the journals"]);
    assert!(!ran.err.contains("--accept"), "{}", ran.err);
}

//! One budget runs on one cluster, also when an old one comes back.

use std::fs;
use std::process::Command;

use tests::{DevCluster, LIBFAKETIME, NODES, eventually, hongbao, path, run};

use super::company::{BackEnd, Company, LAUNCH, REFUSED, RELEASE};

const RESTORE: &str = "backup restore --from file://HOME/store";
const UNAVAILABLE: u16 = 503;

/// Checks that no node gives a user a packet.
fn check_issues_nothing(company: &Company) {
    let token = company.cluster.log_in("late");
    for node in NODES {
        assert_eq!(company.cluster.shake(node, &token)["outcome"], "closed", "{node}");
    }
}

fn await_notice(company: &Company, code: &str) {
    eventually(code, || {
        let status = company.cluster.run("status -o json");
        let notices = (!status.out.is_empty()).then(|| status.json()["notices"].take())?;
        notices.as_array()?.iter().any(|notice| notice["code"] == code).then_some(())
    });
}

#[test]
fn a_build_that_has_begun_in_one_cluster_begins_in_no_other() {
    let rehearsal = DevCluster::up();
    let build = rehearsal.build("gala", &[]);
    rehearsal.begin(&build, 600);
    hongbao(&["plan", "verify", path(&build)]).expect(0);
    let cluster = DevCluster::up();
    cluster.types("deploy push --build BUILD -o json", &build).fails(7, "bound_elsewhere");
    // As in a directory that release 0.4.0 has pushed.
    fs::remove_file(build.join("pushed-to")).expect("deleted");
    for line in ["keys", "push"] {
        cluster.types(&format!("deploy {line} --build BUILD"), &build).expect(0);
    }
    let activate = "deploy activate --build BUILD --start-in 1 --yes";
    cluster.types(&format!("{activate} -o json"), &build).fails(7, "budget_spent");
    cluster.types("reconcile run --build BUILD", &build).says(3, &["was never activated"]);
}

#[test]
fn a_restore_beside_a_running_cluster_is_refused_and_forcing_it_stops_that_one() {
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    company.insists(LAUNCH).expect(0);
    company.win("mei");
    let token = company.cluster.log_in("lan");
    let ticket = company.cluster.ticket("a1", &token);
    company.save_snapshot();
    company.end_treasury("TERM");
    company.restore_into_new_dir(company.bare_command(RESTORE)).1.says(REFUSED, &["hongbao backup rehearse"]);
    company.win("bo");

    let (_new, forced) = company.restore_into_new_dir(company.bare_command(&format!("{RESTORE} --force")));
    assert!(forced.expect(0).json()["issues_from_ms"].is_null(), "the old cluster has confirmed its end");
    await_notice(&company, "cluster_replaced");
    for node in NODES {
        eventually("it opens nothing", || {
            (company.cluster.open(node, &token, &ticket).0 == UNAVAILABLE).then_some(())
        });
    }
    check_issues_nothing(&company);
    company.insists(RELEASE).expect(REFUSED);
}

#[test]
#[ignore = "long: network namespaces"]
fn a_restore_without_a_route_to_the_running_cluster_is_refused_too() {
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    company.launch_and_close_terminal("--follow");
    let restore = company.bare_command(RESTORE);
    let mut far_away = Command::new("unshare");
    far_away.arg("--net").arg(restore.get_program()).args(restore.get_args());
    far_away.envs(restore.get_envs().filter_map(|(name, value)| Some((name, value?))));
    company.restore_into_new_dir(far_away).1.says(REFUSED, &["hongbao backup rehearse"]);
    company.win("mei");
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: restores a cluster, and restarts the old one"]
fn a_restored_cluster_waits_until_the_old_one_has_come_back_and_ended() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.insists(LAUNCH).expect(0);
    company.win("mei");
    company.save_snapshot();
    company.cluster.run("dev down").expect(0);
    let (into, restored) = company.restore_into_new_dir(company.bare_command(RESTORE));
    assert!(restored.expect(0).json()["issues_from_ms"].is_u64());
    let mut new = DevCluster::up_in(into, &[]);
    assert!(new.notices().contains(&"issuing_held".to_owned()));
    new.run("dev down").expect(0);

    // Its nodes stop serving as soon as its treasury has read the store.
    company.cluster.run("dev up");
    await_notice(&company, "cluster_replaced");
    check_issues_nothing(&company);
    eventually("its treasury ends", || {
        company.cluster.run("dev status -o json").json()["treasury"]["pid"].is_null().then_some(())
    });
    company.cluster.run("dev down").expect(0);

    new.up_again();
    eventually("it waits no more", || (!new.notices().contains(&"issuing_held".to_owned())).then_some(()));
}

#[test]
#[ignore = "long: restarts a cluster twice"]
fn after_a_long_outage_issuing_waits_for_a_look_at_the_store_and_opens_go_on() {
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    company.insists(&LAUNCH.replace("600", "3600")).expect(0);
    let token = company.cluster.log_in("lan");
    let ticket = company.cluster.ticket("a1", &token);
    fs::rename(company.file("store"), company.file("unmounted")).expect("moved away");
    let restart_after = |company: &Company, minutes: u32| {
        company.cluster.run("dev down").expect(0);
        let mut up = company.command("ada", "dev up");
        up.env("LD_PRELOAD", LIBFAKETIME)
            .env("FAKETIME", format!("+{minutes}m"))
            .env("DONT_FAKE_MONOTONIC", "1");
        run(&mut up).expect(0);
    };

    restart_after(&company, 9);
    company.win("mei");
    restart_after(&company, 21);
    await_notice(&company, "issuing_held");
    check_issues_nothing(&company);
    company.cluster.edge("b1").open(&token, &ticket);
    fs::rename(company.file("unmounted"), company.file("store")).expect("moved back");
    company.win("bo");
}

//! A login service as `docs/apps/login.md` shows it, in another language, logs users in at three real nodes, until
//! they are logged out or its key is retired.

use std::process::Command;

use tests::{DevCluster, NODES, bearer, eventually, path, program, run};

/// Waits until every node answers a shake with this status.
fn check(cluster: &DevCluster, tokens: &[&str], status: u16) {
    for token in tokens {
        eventually(&format!("every node answers {status} to {token}"), || {
            let found = NODES.map(|node| cluster.post((node, "edge"), "/v1/shake", token, "{}").0);
            (found == [status; 3]).then_some(())
        });
    }
}

/// Returns the token with which the first node answers a new session.
fn countersigned(cluster: &DevCluster, token: &str) -> String {
    eventually("the node countersigns the session", || {
        let answer = cluster.ask(("a1", "edge"), "POST /v1/shake", &[&bearer(token)], "{}");
        answer.head.lines().find_map(|line| line.strip_prefix("session-token: ")).map(str::to_owned)
    })
}

#[test]
fn a_login_service_in_another_language_logs_users_in_until_its_key_is_retired() {
    let cluster = DevCluster::up();
    let dir = tempfile::tempdir().expect("tempdir");
    let page = std::fs::read_to_string(tests::here().join("../docs/apps/login.md")).expect("the page");
    let (_, page) = page.split_once("## Sign tokens yourself").expect("its section");
    let example = |language: &str| {
        let found = page.split("```").find_map(|part| part.strip_prefix(language));
        found.expect("an example").replace("gala", "dev")
    };
    let log_in = |user: u64| {
        let program = example("python\n").replace("\"7\"", &format!("\"{user}\""));
        let ran = run(Command::new("python3").args(["-c", &program]).current_dir(dir.path())).expect(0);
        ran.out.trim().to_owned()
    };
    let bin = program();
    let bin = path(bin.parent().expect("a folder"));
    let commands = format!("export HONGBAO_DIR={} PATH={bin}:$PATH\n{}", cluster.dir(), example("sh\n"));
    run(Command::new("sh").args(["-e", "-c", &commands]).current_dir(dir.path())).says(0, &["login.example"]);
    let seven = log_in(7);
    let eight = log_in(8);
    let own = cluster.user(9);
    let checked = countersigned(&cluster, &seven);
    check(&cluster, &[&seven, &checked, &eight, &own], 200);

    cluster.run("session revoke 7 --yes").says(0, &["revoked users: 1"]);
    check(&cluster, &[&seven, &checked], 401);
    check(&cluster, &[&eight, &own], 200);
    cluster.run("session keys retire logout --yes").says(3, &["there are cluster.toml, login"]);
    cluster.run("session keys retire login --yes").expect(0);
    check(&cluster, &[&eight], 401);
    check(&cluster, &[&own], 200);
    cluster.run(&format!("session revoke --token {own} --yes")).expect(0);
    check(&cluster, &[&own], 401);
    cluster.run("session keys retire cluster.toml --yes").says(7, &["add another one first"]);
}

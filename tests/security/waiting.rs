//! Commands that wait for a second treasurer.

use std::process::Command;

use tests::people::People;
use tests::{DevCluster, Ran, eventually, path, program, run_with_input};

const WANG: &str = "王芳";

/// Runs a command of ada's, while the other treasurer answers its request by the first digits of its id.
fn answered(people: &People, answer: &str, command: impl FnOnce() -> Ran + Send + 'static) -> Ran {
    let asking = std::thread::spawn(command);
    let id = eventually("it asks", || {
        let requests = people.types(WANG, "approvals -o json").expect(0).json();
        let waiting = requests.as_object()?.iter().find(|(_, request)| request["state"] == "waiting");
        waiting.map(|(id, _)| id.clone())
    });
    people.types(WANG, &format!("{answer} {}", &id[..8])).expect(0);
    asking.join().expect("it ends")
}

#[test]
fn a_command_waits_on_a_terminal_or_with_wait_until_it_is_approved_or_declined() {
    let mut people = People { cluster: DevCluster::up_without_payouts() };
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    people.add(None, WANG, "treasurer", Some("ada"));
    let build = people.cluster.build("gala", &[]);
    people.types("ada", &format!("deploy push --build {}", path(&build))).expect(0);
    let dir = people.cluster.dir();
    let ada = |shell: &[&str], line: &str| {
        let mut command = Command::new(shell[0]);
        command.args(&shell[1..]).arg(format!("{} {line} --dir {dir}", path(&program())));
        command.env("HONGBAO_TOKEN_FILE", format!("{dir}/ada.token")).env("SHELL", "/bin/sh");
        move || run_with_input(&mut command, "gala\n")
    };
    let script = ["sh", "-c"];
    let terminal = ["script", "/dev/null", "--quiet", "--return", "--command"];

    let activate =
        format!("deploy activate --build {} --start-in 0 --slot 600 --yes --wait -o json", path(&build));
    answered(&people, "decline --reason 未到账", ada(&script, &activate))
        .fails(7, "request_declined")
        .says(7, &["王芳 declined the request: 未到账"]);
    let activated = answered(&people, "approve --yes", ada(&script, &activate)).expect(0).json();
    assert_eq!(activated["changed"], true);
    let closed = answered(&people, "approve --yes", ada(&terminal, "deploy close --grace 0"));
    let shown = closed.says(0, &["王芳 has approved it"]).out;
    assert_eq!(shown.matches("to continue").count(), 1, "{shown}");
}

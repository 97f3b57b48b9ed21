//! The commands that a drill's report recommends can be typed as they stand.

use std::process::Command;

use admin::config::Cluster;
use sim::drill::own_cluster::OwnCluster;
use sim::drill::{Drill, advice, parse_for};
use sim::history::{Moments, OPERATOR_CLIENT, OperatorCall, OperatorHistory, OperatorReply, Outcome};

/// Zone b is slow throughout. Every order occurs, and every class of faults that has a command of its own.
/// The advice adds the zone's restore.
const DRILL: &str = r#"
    title = "T"
    fault = [
        { at = "0 s", kind = "slow-disk", where = ["b"], amount = 900 },
        { at = "0 s", kind = "bank-fault", how = "outage", amount = 1 },
        { at = "0 s", kind = "stop-settlers", where = ["b"] },
        { at = "0 s", kind = "clock-jump", where = ["b"], amount = 1 },
    ]
    command = [
        { at = "0 s", order = { failover = "b" } },
        { at = "0 s", order = { revoke = 1 } },
        { at = "0 s", order = { replace = "b4" } },
        { at = "0 s", order = { push = "late" } },
        { at = "0 s", order = { activate = "late" } },
        { at = "0 s", order = { amend = ["carry-over"] } },
        { at = "0 s", order = "undo" },
        { at = "0 s", order = { stop = 1001 } },
        { at = "0 s", order = { resume = 1001 } },
    ]"#;
/// A path that looks like an option, and that a shell would split and expand.
const CLUSTER_FILE: &str = "-Li's gala/$cluster.toml";

/// Returns a cluster in which each zone has an access node 1 and a voter 4.
fn cluster() -> Cluster {
    let nodes: [(u8, &[&str]); 2] =
        [(1, &["access"]), (4, &["access", "opener", "settler", "voter", "control"])];
    let mut text = "name = \"gala\"\nsession_public_key = \"\"\n".to_owned();
    for zone in ['a', 'b', 'c'] {
        for (number, roles) in nodes {
            text += &format!("[[node]]\nid = \"{zone}{number}\"\nroles = {roles:?}\n");
            text.extend(
                ["data_dir", "raft", "peers", "edge", "admin", "etcd"].map(|key| format!("{key} = \"\"\n")),
            );
        }
    }
    toml::from_str(&text).expect("a cluster")
}

/// Returns a history in which each of the drill's commands succeeded.
fn all_done(drill: &Drill) -> OperatorHistory {
    let mut moments = Moments::default();
    let mut history = OperatorHistory::default();
    for command in &drill.schedule.commands {
        let call = OperatorCall { order: command.order, expect: command.expect };
        let number = history.invoke(moments.next(command.at_ms), OPERATOR_CLIENT, None, call);
        let reply = OperatorReply { changed: true, said: String::new() };
        history.finish(moments.next(command.at_ms), number, Outcome::Done(reply));
    }
    history
}

#[test]
fn a_shell_and_the_real_command_line_accept_every_command() {
    let own = OwnCluster::new(&cluster(), CLUSTER_FILE.to_owned()).expect("a cluster");
    let drill = parse_for(DRILL, Some(own)).expect("a drill");
    let steps = advice::steps(&drill, &all_done(&drill));
    assert_eq!(steps.len(), 16, "{steps:#?}");
    for step in steps {
        let line = step.command;
        let split = Command::new("sh").args(["-c", &format!("printf '%s\\n' {line}")]).output();
        let words = String::from_utf8(split.expect("a shell starts").stdout).expect("text");
        assert!(words.ends_with(&format!("--cluster={CLUSTER_FILE}\n")), "{words}");
        let parsed = hongbao::cli::command().try_get_matches_from(words.lines());
        parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

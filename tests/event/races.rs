//! Commands that people type at the same moment.

use tests::{DevCluster, Ran};

const ROUNDS: u32 = 6;

fn at_once<const N: usize>(cluster: &DevCluster, lines: [&str; N]) -> [Ran; N] {
    std::thread::scope(|scope| {
        let running = lines.map(|line| scope.spawn(move || cluster.run(line)));
        running.map(|command| command.join().expect("the command ends"))
    })
}

#[test]
fn commands_that_change_one_record_at_once_all_take_effect() {
    let cluster = DevCluster::up();
    cluster.begin(&cluster.build("gala", &[]), 600);
    for round in 1..=ROUNDS {
        let pace = |percent: u32| format!("rules set pace_percent={percent} --yes");
        for (line, percent, state) in [("pause", round, "paused"), ("resume", ROUNDS + round, "open")] {
            for ran in at_once(&cluster, [&format!("{line} --event gala --yes"), &pace(percent)]) {
                ran.expect(0);
            }
            assert_eq!(cluster.json("event show gala")["state"], state);
        }
    }

    for ran in at_once(&cluster, ["key revoke 1 --event gala --yes", "key revoke 2 --yes"]) {
        ran.expect(0);
    }
    assert_eq!(cluster.json("key list --event gala")["revoked"], serde_json::json!([1, 2]));
}

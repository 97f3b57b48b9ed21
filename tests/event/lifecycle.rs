//! Operators' commands need a quorum, not every node, and irreversible ones ask first. The tests use real
//! processes, one of them dead or stalled.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;
use shell::login::Login;
use tests::{DevCluster, NODES, eventually, hongbao, path, run};

const FILES: u64 = 6;

/// Starts a cluster with an event whose slot has begun and takes this many seconds.
fn running(seconds: u64) -> (DevCluster, PathBuf) {
    let cluster = DevCluster::up();
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, seconds);
    (cluster, build)
}

/// Deploys and begins an event while `node` is dead or stands still, and then brings it up to date.
fn check_without(node: &str, signal: &str) {
    let mut cluster = DevCluster::up();
    let build = cluster.build("gala", &[]);
    match signal {
        "KILL" => cluster.kill(node),
        _ => cluster.signal(node, signal),
    }
    cluster.types("deploy keys --build BUILD", &build).expect(0);
    for line in [
        "deploy push --build BUILD -o json",
        "deploy status --build BUILD -o json",
        "deploy activate --build BUILD --start-in 0 --slot 600 --yes -o json",
        "deploy status -o json",
    ] {
        let ran = cluster.types(line, &build).expect(0);
        let lacks = format!("{node} may lack {FILES} of its {FILES} files");
        for words in [&*format!("{node} (127.0.0.1:"), &lacks, "deploy push"] {
            assert!(ran.err.contains(words), "{line}: {}", ran.err);
        }
    }
    for line in ["key list", "token issue --user 7", "switch list", "slot list"] {
        cluster.types(line, &build).expect(0);
    }
    for line in [
        "key revoke 1 --yes",
        "key activate 1 --yes",
        "quota 1000 --zone c --yes",
        "pause --yes --event gala",
        "resume --yes --event gala",
    ] {
        let ran = cluster.types(line, &build).expect(0);
        assert!(ran.err.contains(&format!("{node} (127.0.0.1:")), "{line}: {}", ran.err);
    }
    let files = tempfile::tempdir().expect("tempdir");
    std::fs::write(files.path().join("card.txt"), "a red envelope").expect("written");
    let published = cluster.types("resource publish BUILD --version 1", files.path()).expect(0);
    assert!(published.err.contains(&format!("{node} may lack files")), "{}", published.err);
    cluster.types("deploy activate --build BUILD --yes", &build).says(0, &["nothing changed", "is open"]);
    let other = if node == "b1" { "c1" } else { "b1" };
    cluster.ticket(other, &cluster.user(7));

    match signal {
        "KILL" => cluster.up_again(),
        _ => cluster.signal(node, "CONT"),
    }
    let held = eventually("one command brings it up to date", || {
        let ran = cluster.types("deploy push --build BUILD -o json", &build);
        (ran.code == 0 && ran.err.is_empty()).then(|| ran.json())
    });
    let held = held.as_array().expect("nodes");
    assert_eq!(held.len(), 3, "{held:?}");
    assert!(held.iter().all(|of| of["verified"] == FILES && of["expected"] == FILES), "{held:?}");
}

#[test]
fn an_event_begins_although_a_zone_is_dead() {
    check_without("a1", "KILL");
}

#[test]
#[ignore = "long: every command waits for a stalled node"]
fn an_event_begins_although_a_zone_stands_still() {
    check_without("a1", "STOP");
    check_without("b1", "STOP");
}

#[test]
fn an_event_begins_with_a_zone_failed_over_and_keys_are_revoked_and_activated() {
    let cluster = DevCluster::up();
    let build = cluster.build("gala", &[]);
    cluster.kill("c1");
    cluster.types("zone failover c --yes --reason lost", &build).expect(0);
    for line in ["keys", "push", "activate --start-in 0 --slot 600 --yes"] {
        cluster.types(&format!("deploy {line} --build BUILD"), &build).expect(0);
    }
    revoke_and_activate(&cluster, &build);
}

#[test]
fn users_of_every_zone_win_in_an_event_that_is_activated_five_minutes_late() {
    let cluster = DevCluster::up();
    let planned = cluster.build("gala", &[]);
    let script = planned.with_extension("toml");
    let mut text = std::fs::read_to_string(&script).expect("the script");
    for (time, from_now) in [("2016-02-07T10:00:00", "-5 min"), ("2016-02-07T10:30:00", "5 min")] {
        let in_shanghai = run(Command::new("date").env("TZ", "CST-8").args(["-d", from_now, "+%FT%T"]));
        text = text.replace(time, in_shanghai.expect(0).out.trim());
    }
    std::fs::write(&script, text).expect("written");
    let budget = planned.with_extension("csv");
    let build = planned.with_extension("late");
    let files = ["--budget", path(&budget), "--script", path(&script), "--out", path(&build)];
    hongbao(&[&["plan", "build", "--scheme", "A"][..], &files].concat()).expect(0);
    for line in ["keys", "push", "activate --yes"] {
        cluster.types(&format!("deploy {line} --build BUILD"), &build).expect(0);
    }
    for (user, node) in (1..).zip(NODES.iter().cycle().take(9)) {
        cluster.ticket(node, &cluster.user(user));
    }
}

#[test]
fn an_event_does_not_begin_on_a_single_copy() {
    let cluster = DevCluster::up();
    let build = cluster.build("gala", &[]);
    cluster.types("deploy keys --build BUILD", &build).expect(0);
    cluster.kill("b1");
    cluster.types("deploy push --build BUILD", &build).expect(0);
    cluster.kill("c1");
    cluster.types("deploy push --build BUILD -o json", &build).fails(6, "no_quorum");
    let files = format!("{FILES} of {FILES} files");
    let refused = cluster.types("deploy status --build BUILD", &build);
    refused.says(7, &[&files, "b1 (127", "c1 (127"]);
}

#[test]
fn what_must_not_begin_books_nothing() {
    let cluster = DevCluster::up();
    let gala = cluster.build("gala", &[]);
    let trial = cluster.build("trial", &["--seed", "3"]);
    cluster
        .types("deploy activate --build BUILD --start-in 1 --yes", &gala)
        .says(6, &["hongbao deploy keys"]);
    for build in [&gala, &trial] {
        cluster.types("deploy keys --build BUILD", build).expect(0);
    }
    let check = |line: &str, build: &Path, code: i32, words: &str| {
        cluster.types(line, build).says(code, &[words]);
        cluster.types("reconcile run --build BUILD", build).says(3, &["was never activated"]);
    };
    check("deploy activate --build BUILD --start-in 1 --yes", &gala, 7, "repeat `hongbao deploy push");
    for build in [&gala, &trial] {
        cluster.types("deploy push --build BUILD", build).expect(0);
    }
    check(
        "deploy activate --build BUILD --start-in 1 --slot 18446744073709551615 --yes",
        &gala,
        2,
        "31622400",
    );
    check("deploy activate --build BUILD --yes", &gala, 7, "already over: rain");
    check("deploy activate --build BUILD --start-in 1 --yes", &trial, 7, "made with --seed");
    check("deploy activate --build BUILD --start-in 1 --yes --event other", &gala, 7, "not other");
    // Nobody is there to type the id; what would be done is said all the same.
    check(
        "deploy activate --build BUILD --start-in 1",
        &gala,
        2,
        "6,000.00 yuan of 1 orders for 3,000 packets",
    );
    cluster.types("deploy activate --build BUILD --start-in 1 --yes --accept seeded", &trial).expect(0);
    let second = cluster.types("deploy activate --build BUILD --start-in 1 --yes", &gala).expect(4);
    assert!(second.err.contains("trial"), "{}", second.err);
    assert!(second.err.contains("`hongbao deploy close"), "{}", second.err);
    cluster
        .types("reconcile run --build BUILD", &gala)
        .says(7, &["active event trial", "was never activated"]);
    cluster.types("reconcile run --earlier --build BUILD", &gala).expect(7);
}

/// Waits until a change is in force at every node.
fn everywhere(what: &str, mut is_in_force: impl FnMut(&str) -> bool) {
    for node in NODES {
        eventually(&format!("{what} at {node}"), || is_in_force(node).then_some(()));
    }
}

/// Changes rules and times of a running slot, and sees each change at the nodes.
fn steer(cluster: &DevCluster, build: &Path) {
    let mut users = 100..;
    let mut outcome = |node: &str| {
        let token = cluster.user(users.next().expect("another user"));
        eventually("a node knows what it has", || {
            let outcome = cluster.shake(node, &token)["outcome"].as_str().expect("text").to_owned();
            (outcome != "throttled").then_some(outcome)
        })
    };
    let rules = || cluster.types("rules show -o json", build).expect(0).json();
    assert_eq!(rules()["user_limits"][0]["per"], "event");
    assert!(rules()["user_limits"][0]["planned"].is_u64());
    assert_eq!((&rules()["version"], &rules()["rules"]["pace_percent"]), (&json!(0), &json!(100)));

    while outcome("a1") == "packet" {}
    cluster.types("pace 50% --reason slower --yes", build).says(0, &["still go out"]);
    cluster.types("pace 70 --ttl 0 --yes", build).says(2, &["more than 0"]);
    cluster.types("rules set pace_percent=5 pace_percent=7 --yes", build).says(2, &["named twice"]);
    for _ in 0..3 {
        eventually("what is left goes on at half the pace", || (outcome("a1") == "packet").then_some(()));
    }
    cluster
        .types("rules set pace_percent=70 --expect-version 0 --yes -o json", build)
        .fails(4, "contended")
        .says(4, &["rules history", "not 0"]);
    cluster.types("rules set pace=70 --yes", build).says(2, &["did you mean pace_percent"]);
    cluster.types("slot extend rain --by 5m", build).says(2, &["would change", "slot rain"]);

    // Everything is due from here on: who wins nothing is kept from it.
    cluster.types("rules set finish_percent=1 pace_percent=10000 --yes", build).expect(0);
    everywhere("five users in a row win", |node| (0..5).all(|_| outcome(node) == "packet"));
    cluster.types("switch set packets off --ttl 10s --yes", build).expect(0);
    let then = &rules()["then"][0];
    everywhere("packets are off", |node| outcome(node) == "page");
    assert_eq!((&then["rule"], &then["value"]), (&json!("switch.packets"), &json!(true)));
    everywhere("the change ends by itself", |node| outcome(node) == "packet");

    let token = cluster.user(99);
    let shake = |node: &str| cluster.shake(node, &token);
    cluster.types("degrade set L4 --ttl 10s --reason crowd --yes", build).expect(0);
    everywhere("shakes are refused", |node| shake(node)["error"]["code"] == "overloaded");
    assert_eq!(cluster.json("degrade get")["rules"], json!({"degrade": "L4"}));
    eventually("shakes are served again", || {
        NODES.iter().all(|node| shake(node)["outcome"].is_string()).then_some(())
    });

    let end = || cluster.json("slot list")["slots"][0]["end"].as_str().expect("a time").to_owned();
    let before = end();
    cluster.types("slot extend rain --by 5m --yes", build).expect(0);
    assert!(before < end(), "{before}");
    let history = cluster.types("rules history -o json", build).expect(0).json();
    assert!(history[0]["changes"].to_string().contains("version: 0 -> 1"), "{history}");
    assert_eq!((&history[0]["reason"], history.as_array().map(Vec::len)), (&json!("slower"), Some(5)));
}

/// Plans outcomes for the slot that runs, sees them at every node, and ends them.
fn plan_outcomes(cluster: &DevCluster, build: &Path) {
    let mut users = 3_000..;
    let mut shaken = |node: &str| {
        let token = cluster.user(users.next().expect("another user"));
        let answer = || Some(cluster.shake(node, &token)).filter(|answer| answer["outcome"] != "throttled");
        eventually("a node knows what it has", answer)
    };
    let plan = "rules set switch.packets=off nothing_percent=100 --slot rain --yes";
    cluster.types(plan, build).expect(0);
    everywhere("users win nothing", |node| shaken(node)["outcome"] == "nothing");
    cluster.types(plan, build).says(0, &["nothing changed"]);
    let overlapping = "rules set nothing_percent=50 --slot rain --from +1s --yes";
    cluster
        .types(overlapping, build)
        .says(2, &["nothing_percent is already set to 100 for part of this time"]);
    cluster.types("rules set nothing_percent=50 --slot reign --yes", build).says(3, &["its slots are rain"]);
    cluster
        .types("rules set page_weight.card=5 --slot rain --yes", build)
        .says(3, &["its pages are greeting"]);

    cluster.types("rules set switch.packets=on nothing_percent=0 shows.logo=video --yes", build).expect(0);
    everywhere("packets show a video", |node| shaken(node)["kind"] == "video");
    for (most, promised) in [("7", json!(7)), ("none", json!(null))] {
        cluster.types(&format!("rules set exposures.greeting={most} --yes"), build).expect(0);
        assert_eq!(cluster.json("slot list")["pages"][0]["promised"], promised);
    }
}

/// Revokes every key until a packet cannot be opened, and activates them: then the same packet can be.
fn revoke_and_activate(cluster: &DevCluster, build: &Path) {
    let usable = || cluster.json("key list")["usable"].as_u64().expect("a count");
    let count = usable();
    let all = (1..=count).map(|key| key.to_string()).collect::<Vec<_>>().join(" ");
    cluster.types(&format!("key revoke {} --yes", count + 1), build).says(2, &["its keys are 1 to"]);
    cluster.types(&format!("key revoke --yes {all}"), build).expect(0);
    assert_eq!(usable(), 0);
    // What is opened before the openers know stays opened: each look takes another ticket.
    let mut users = 2_000..;
    let (token, ticket) = eventually("a packet under a revoked key is refused", || {
        let token = cluster.user(users.next().expect("another user"));
        let ticket = cluster.ticket("a1", &token);
        let (status, body) = cluster.open("b1", &token, &ticket);
        (status == 403 && body["error"]["retryable"] == false).then_some((token, ticket))
    });
    cluster.types(&format!("key activate --yes {all}"), build).expect(0);
    eventually("it can be opened again", || (cluster.open("b1", &token, &ticket).0 == 200).then_some(()));
}

fn check_refund(cluster: &DevCluster, build: &Path) {
    let shares = cluster.types("refund show --build BUILD -o json", build).expect(0).json();
    assert!(shares["sponsors"][0]["accounts"][0].is_string(), "{shares}");
    cluster.run("refund show").says(0, &["add --build"]);
    cluster.run("audit search close event").says(0, &["close the event"]);
    let packets =
        ["funded", "credited", "refunded", "left"].map(|of| shares["total"][of]["packets"].as_u64());
    assert_eq!(packets, [3_000, 1, 2_999, 0].map(Some));
}

#[test]
fn an_event_is_paused_closed_opened_again_and_ended_and_the_next_one_follows() {
    // The test empties the stock by shaking, so even a busy machine must shake faster than the slot releases.
    let (cluster, build) = running(2_400);
    let state = || cluster.json("slot list")["state"].as_str().expect("a state").to_owned();
    let early = cluster.user(1);
    let late = cluster.user(2);
    let ticket = cluster.ticket("a1", &early);
    steer(&cluster, &build);
    plan_outcomes(&cluster, &build);

    for bench in ["kv", "batch", "queue", "shake", "link", "win", "shake --use-up other"] {
        cluster.types(&format!("bench {bench}"), &build).says(7, &[r#"event gala "A trial" is open"#]);
    }

    cluster.types("pause", &build).says(2, &["packets were issued", "yuan"]);
    cluster.types("pause --yes", &build).expect(2);
    cluster.types("pause --yes --event other", &build).expect(7);
    cluster.types("pause --yes --event gala", &build).expect(0);
    for line in ["status", "rules show"] {
        cluster.types(line, &build).says(0, &["gala \"A trial\" is paused until `hongbao resume"]);
    }
    // Who won a packet before b1 knew gets it again.
    let mut others = 1_000..;
    eventually("nothing is issued in a pause", || {
        let other = cluster.user(others.next().expect("another user"));
        (cluster.shake("b1", &other)["reason"] == "paused").then_some(())
    });
    cluster
        .types("refund run --build BUILD --yes -o json", &build)
        .fails(7, "event_running")
        .says(7, &["hongbao deploy close"]);
    cluster.types("deploy close --yes --build BUILD", &build).expect(0);
    assert_eq!(state(), "closed");
    cluster.types("refund run --build BUILD --yes -o json", &build).fails(7, "grace_period");
    assert_eq!(cluster.open("c1", &early, &ticket).0, 200, "a closed event's packets open for a while");
    cluster.types("resume --yes --event gala", &build).expect(0);
    cluster.ticket("b1", &late);

    cluster.types("deploy close --grace 0 --yes --event gala", &build).says(0, &["unopened ones are void"]);
    credit_by_a_damaged_plan(&cluster, &build);
    eventually("what was opened is credited", || {
        (cluster.types("reconcile run --credit --build BUILD", &build).code == 0).then_some(())
    });
    let user = cluster.types("user show 1 -o json", &build).expect(0).json();
    assert_eq!((&user["credited"]["packets"], &user["packets"][0]["state"]), (&json!(1), &json!("credited")));
    assert_eq!(user["limits"], json!([{ "of": "event", "sponsor": null, "used": 1, "most": 1 }]));
    cluster.types("user show 2", &build).says(3, &["opened no packet in event gala"]);
    cluster.types("refund run --build BUILD", &build).says(2, &["2,999 packets go back"]);
    assert_eq!(state(), "closed", "a question changes nothing");
    cluster.types("refund run --build BUILD --yes", &build).expect(0);
    assert_eq!(state(), "ended");
    cluster.types("refund run --build BUILD --yes", &build).says(0, &["nothing changed"]);
    check_refund(&cluster, &build);
    cluster.types("resume --yes --event gala -o json", &build).fails(7, "event_not_open");
    cluster.types("deploy activate --build BUILD --yes", &build).says(0, &["is ended"]);

    let next = cluster.build("finale", &[]);
    begin_after_a_leak(&cluster, &next);
    assert_eq!(cluster.json("slot list")["event"], "finale");
    let ticket = cluster.ticket("a1", &early);
    eventually("a user at the last event's limit opens a packet of this one", || {
        (cluster.open("c1", &early, &ticket).0 == 200).then_some(())
    });
    cluster.types("reconcile run --build BUILD", &build).says(7, &["hongbao reconcile run --earlier"]);
    let earlier = cluster.types("reconcile run --earlier --build BUILD -o json", &build).expect(0).json();
    assert_eq!((&earlier["report"]["event"], &earlier["report"]["complete"]), (&json!("gala"), &json!(true)));
    cluster.types("reconcile run --earlier --credit --build BUILD", &build).expect(2);
}

/// Revokes a node's keys: the next event waits for somebody to say that the key which nodes share is another one.
fn begin_after_a_leak(cluster: &DevCluster, next: &Path) {
    assert!(cluster.run("key revoke b1 --yes").expect(0).err.contains("hongbao tls revoke"));
    for line in ["deploy keys --build BUILD", "deploy push --build BUILD"] {
        cluster.types(line, next).expect(0);
    }
    let activate = "deploy activate --build BUILD --start-in 0 --slot 600 --yes";
    cluster.types(activate, next).says(7, &["b1", "gala", "history.key"]);
    cluster.types(&format!("{activate} --accept history-key"), next).expect(0);
}

/// Loses a ticket file of the build directory: nothing is credited until it is back.
fn credit_by_a_damaged_plan(cluster: &DevCluster, build: &Path) {
    let file = build.join("files/000000.hbt");
    let sound = std::fs::read(&file).expect("a ticket file");
    std::fs::write(&file, &sound[1..]).expect("written");
    cluster.types("reconcile run --credit --build BUILD", build).says(8, &["file 1", "nothing was credited"]);
    cluster.types("reconcile run --credit --accept file --build BUILD", build).expect(2);
    let accept = "--accept file --accept batch --accept row --accept incomplete --reason known";
    let report =
        cluster.types(&format!("reconcile run {accept} --build BUILD -o json"), build).expect(0).json();
    assert_eq!(report["report"]["accepted"]["reason"], "known");
    cluster
        .types(&format!("reconcile run --credit {accept} --build BUILD"), build)
        .says(8, &["copy it again"]);
    std::fs::write(&file, sound).expect("written");
}

/// Copies in other zones tell whose a dead node's packets were; without a part of them nothing is called complete.
#[test]
fn the_journal_of_a_dead_node_is_compared_and_a_part_that_nobody_has_is_missed() {
    let (cluster, build) = running(600);
    cluster.stop_treasury();
    let find = |folder: &Path, is_meant: &dyn Fn(&Path) -> bool| -> Option<PathBuf> {
        std::fs::read_dir(folder).ok()?.map(|entry| entry.expect("listed").path()).find(|path| is_meant(path))
    };
    let part = |build: &Path, number: u32| {
        let ending = format!("-{number}.hbj");
        find(&build.join("journals"), &|file| file.to_string_lossy().ends_with(&ending))
    };
    let copies = |number: u32| -> Option<Vec<PathBuf>> {
        let tickets = ["b1", "c1"].map(|node| cluster.data_dir(node).join("tickets"));
        tickets.iter().map(|builds| part(&find(builds, &Path::is_dir)?, number)).collect()
    };
    for (user, number) in [(1, 1), (2, 2)] {
        let token = cluster.user(user);
        cluster.win_and_open("a1", "b1", &token);
        eventually("the journal is in the other zones", || copies(number));
    }
    cluster.kill("a1");
    let compared = eventually("the books match the journals", || {
        let ran = cluster.types("reconcile run --build BUILD -o json", &build);
        (ran.code == 0).then(|| ran.json())
    });
    assert_eq!(compared["report"]["unjournalled"]["count"], 0);
    let own = part(&cluster.records(&build), 1).expect("it was collected");
    for file in copies(1).expect("they are there").into_iter().chain([own]) {
        std::fs::remove_file(file).expect("removed");
    }
    cluster
        .types("reconcile run --build BUILD -o json", &build)
        .fails(6, "missing_journals")
        .says(6, &["a1"]);
}

/// Openers learn of the end one after the other; what one of them acknowledged meanwhile is money.
#[test]
fn an_open_that_was_acknowledged_is_paid_although_refunds_begin() {
    let (cluster, build) = running(600);
    cluster.run("rules set finish_percent=1 pace_percent=10000 --yes").expect(0);
    let login = Login::of_dev(Path::new(cluster.dir())).expect("a key");
    let tickets: Vec<(String, String)> = (0..240)
        .map(|user| {
            let token = login.token(1 + user, 1);
            let ticket = cluster.ticket(NODES[user as usize % 3], &token);
            (token, ticket)
        })
        .collect();
    let over = AtomicBool::new(false);
    let count = AtomicUsize::new(0);
    let acknowledged = std::thread::scope(|scope| {
        let cluster = &cluster;
        let over = &over;
        let count = &count;
        let openers = tickets.chunks(80).enumerate().map(|(at, tickets)| {
            scope.spawn(move || {
                let answers =
                    tickets.iter().filter(|_| !over.load(Ordering::SeqCst)).map(|(token, ticket)| {
                        std::thread::sleep(Duration::from_millis(20));
                        cluster.open(NODES[at], token, ticket)
                    });
                let opened = answers.filter(|(status, _)| *status == 200).map(|(_, body)| {
                    count.fetch_add(1, Ordering::SeqCst);
                    body["packet_id"].as_str().expect("an id").to_owned()
                });
                opened.collect::<Vec<_>>()
            })
        });
        let openers: Vec<_> = openers.collect();
        eventually("some are open", || (20 < count.load(Ordering::SeqCst)).then_some(()));
        cluster.types("deploy close --grace 0 --yes --event gala", &build).expect(0);
        eventually("the money goes back", || {
            cluster.types("reconcile run --credit --build BUILD", &build);
            (cluster.types("refund run --yes --build BUILD", &build).code == 0).then_some(())
        });
        over.store(true, Ordering::SeqCst);
        openers.into_iter().flat_map(|opener| opener.join().expect("it opens")).collect::<Vec<_>>()
    });
    assert!(acknowledged.len() > 20, "{} opens", acknowledged.len());
    assert!(acknowledged.len() < 240, "{} opens", acknowledged.len());
    for packet in &acknowledged {
        cluster.types(&format!("packet trace {packet} -o json"), &build).says(0, &["credited"]);
    }
}

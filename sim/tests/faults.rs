//! Runs each kind of fault and every shipped drill. All invariants must hold, and each fault must have a
//! visible effect.
//!
//! Invariant: a scenario is a drill, or pins its features with `--scenario`. All its faults must happen.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;

use serde_json::Value;

/// Runs at the same time: each computes on one core.
const AT_ONCE: usize = 2;

/// Effects, with how often each must have been there.
type Effects = &'static [(&'static str, u64)];
/// Arguments, and what they must show.
type Run = (Vec<String>, Effects);

const ON_SLOW_STORE: Effects = &[("issued-on-slow-store", 30)];

/// Runs with files of `tests/faults`.
const FAULTS: &[(&str, Effects)] = &[
    // A build that is replaced before the activation never issues.
    ("drill run late-build.toml", &[("operator", 3)]),
    // A stopped sponsor's packets stay behind, and the others go out.
    ("drill run sponsor-stop.toml", &[("sponsors-stopped", 1), ("sponsors-resumed", 1)]),
    // A lost disk is no member until the new one is put in its place.
    ("drill run lost-disk.toml", &[("lose-disk", 1), ("disk-replaced", 1)]),
    // A node refuses a disk that is not its own or not whole.
    (
        "drill run wrong-disk.toml",
        &[("start-refused", 8), ("refused-disk-replaced", 3), ("disk-replaced", 3)],
    ),
    // Rot stops the node that reads it.
    (
        "drill run rotten-disk.toml",
        &[("node-ended-by-itself", 1), ("start-refused", 4), ("refused-disk-replaced", 2)],
    ),
    // A stalled leader steps aside. While all stores stall, opens are shed, and afterwards they succeed.
    ("drill run stalled-store.toml", &[("stalled-store", 2)]),
    // A node whose disk is full or fails a sync ends.
    ("drill run failing-disk.toml", &[("node-ended-by-itself", 2), ("supervised-restart", 2)]),
    (
        "drill run bank.toml",
        &[
            ("bank-paid-silently", 1),
            ("bank-did-not-pay-nor-answer", 1),
            ("bank-knew-late", 1),
            ("bank-was-slow", 1),
            ("bank-reported-twice", 1),
            ("bank-refused", 1),
        ],
    ),
    (
        "drill run bank-misleads.toml",
        &[
            ("bank-did-not-find", 1),
            ("bank-delayed-request", 1),
            ("bank-signed-badly", 1),
            ("bank-blocked-payee", 1),
            ("bank-let-order-expire", 1),
            ("bank-waits-for-ever", 1),
        ],
    ),
    // A packet that the bank may have paid is not refunded to the sponsor when its key is revoked.
    ("drill run paid-then-revoked.toml", &[("bank-paid-silently", 10)]),
    // A follower is killed, and later stops at an embezzled packet, which is never paid.
    (
        "run --scenario event --with follower --calm --preset instant-unjudged",
        &[
            ("follower-killed", 1),
            ("instant-packets-embezzled", 1),
            ("follower-stopped", 1),
            ("gate-refused", 1),
        ],
    ),
    // Users earn allowances, and take old and new tokens to every zone.
    (
        "run --scenario event --calm --preset allowance-ignored",
        &[("allowances-raised", 10), ("tokens-replayed", 10)],
    ),
    // A damaged ticket file is issued by its next holder.
    ("drill run ticket-files.toml", &[("damage-ticket-file", 5), ("damaged-file-issued-by-another", 5)]),
    // Users come in bursts and fail and ask twice while the queue grows; so do producers.
    (
        "drill run crowds.toml",
        &[("burst-shakes", 200), ("devices-failed", 2), ("requests-arrived-twice", 20), ("backlog-most", 20)],
    ),
    (
        "run --scenario queue --schedule producers.json",
        &[("burst-producers", 1), ("clients-failed", 1), ("enqueue-arrived-twice", 1), ("messages-lost", 1)],
    ),
    ("run --scenario event --calm --preset files-ignored", &[("resources-downloaded", 5)]),
    // A message delayed while clocks are ten minutes ahead still falls due after they are corrected.
    ("run --scenario queue --schedule clocks-ahead.json", &[("delayed-with-clock-ahead", 1)]),
    // No message is lost while each zone in turn hears the others, but is not heard.
    ("run --scenario queue --schedule deposed-leaders.json", &[("one-way", 3)]),
    // A leader that nobody can call gives its groups away.
    ("run --scenario event --schedule firewall.json", &[("firewall", 1)]),
    // No open is lost when a settler is cut off while it works off a backlog.
    ("run --scenario event --schedule settler-cut-off.json", &[("backlog-most", 20)]),
    // Packets keep flowing when a zone is far from the leader.
    ("run --scenario event --with crowd-in-a --i14 --schedule far-zone.json", &[("latency", 1)]),
    // The only zone with users is failed over, and then the quorum is lost: no packet leaves, and none had to.
    (
        "run --scenario event --i14 --with crowd-in-a,long-faults --schedule no-chance.json",
        &[("nobody-won", 1)],
    ),
    ("run --scenario event --with crowd-in-a,long-faults --schedule no-chance.json", &[("nobody-won", 1)]),
    // Every attempt of the insider gets an answer in a run without faults.
    (
        "run --scenario event --calm --preset proof-ignored",
        &[
            ("packets-made-up", 1),
            ("packets-of-others-opened", 1),
            ("packets-in-the-place-of-others", 1),
            ("ids-of-winners-taken", 1),
            ("acks-for-others-refused", 2),
            ("forged-ends-refused", 2),
            ("purse-commands-refused", 9),
        ],
    ),
    // A node with a new disk switches the plan, and lacks an amendment that was taken back before.
    (
        "run --scenario event --amend --schedule amended-on-new-disk.json",
        &[("amendments-undone", 1), ("disk-replaced", 1), ("amended-join", 1)],
    ),
    // An outage delays the activation until the first slot is over. The event starts late, and is still amended.
    ("run --scenario event --amend --schedule late-start.json", &[("amended-join", 1)]),
    // Packets go out on a slow store, also after a stall at a slot's end: with users in all zones, and in one.
    // Users wait for their opens, so they may ask for less than a slot holds. I14 judges what they could take.
    ("run --scenario event --i14 --schedule slow-store.json", ON_SLOW_STORE),
    ("run --scenario event --with crowd-in-a --i14 --schedule slow-store.json", ON_SLOW_STORE),
    ("run --scenario event --with crowd-in-b --i14 --schedule slow-store.json", ON_SLOW_STORE),
    // All users return 400 ms before a slot ends.
    ("run --scenario event --with crowd-in-b --i14 --schedule late-crowd.json", ON_SLOW_STORE),
    // Users wait for one node of their zone, and then empty its files while its neighbours have a backlog.
    (
        "run --scenario event --with crowd-in-b,long-faults --i14 --nodes-per-zone 3 --schedule uneven-crowd.json",
        &[("disk-replaced", 1)],
    ),
];

/// What drills must show.
const DRILLS: &[(&str, Effects)] = &[
    ("bank-outage.toml", &[("bank-was-down", 10), ("bank-throttled", 1), ("bank-was-empty", 1)]),
    ("bank-pays-silently.toml", &[("bank-paid-silently", 1), ("bank-reported-twice", 1)]),
    ("blackout.toml", &[("unsynced-writes-lost", 1)]),
    ("crowd-in-one-zone.toml", &[("slots-given-out", 2)]),
    ("forgotten-failover.toml", &[("zones-stepped-in", 1), ("opened-while-stepping-in", 10)]),
    ("half-alive-zone.toml", &[("failover-advised", 1)]),
    ("key-leak.toml", &[("operator", 1)]),
    ("late-sponsor.toml", &[("amended-leave", 1), ("amended-join", 1), ("amendments-undone", 1)]),
    ("late-start.toml", &[("slots-given-out", 2)]),
    ("mistaken-failover.toml", &[("failover-refused-without-force", 3), ("slots-given-out", 2)]),
    ("old-zone-returns.toml", &[("old-controller-turned-down", 2)]),
    ("queue-backlog.toml", &[("backlog-most", 40), ("burst-opens", 1), ("devices-failed", 1)]),
    // Four fifths of what the processor can do in these ten seconds, onset included.
    ("surge.toml", &[("burst-shakes", 16_000), ("burst-opens", 10)]),
    ("zone-dead-before-start.toml", &[("slots-given-out", 2)]),
    ("zone-lost-with-nodes-down.toml", &[("restore-advised", 1), ("restored-with-nodes-down", 1)]),
];

fn run(words: &str, least: Effects) -> Run {
    let place = |word: &str| format!("{}/tests/faults/{word}", env!("CARGO_MANIFEST_DIR"));
    let word = |word: &str| if word.contains('.') { place(word) } else { word.to_owned() };
    (words.split(' ').map(word).collect(), least)
}

/// Returns how often each kind of fault stands in the drill or the schedule that the arguments name.
fn scheduled_faults(words: &[String]) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for word in words {
        let text = || std::fs::read_to_string(word).expect("a scenario's file");
        let faults = match word.rsplit_once('.') {
            Some((_, "toml")) => toml::from_str::<Value>(&text()).expect("a drill")["fault"].take(),
            Some((_, "json")) => serde_json::from_str::<Value>(&text()).expect("a schedule")["faults"].take(),
            _ => continue,
        };
        for fault in faults.as_array().into_iter().flatten() {
            let kind = fault["kind"].as_str().expect("a fault has a kind");
            *counts.entry(kind.to_owned()).or_default() += 1;
        }
    }
    counts
}

/// Returns the summary, or what was wrong.
fn play((words, least): &Run) -> Result<Value, String> {
    let ran = Command::new(env!("CARGO_BIN_EXE_hongbao-sim")).args(words).args(["-o", "json"]).output();
    let ran = ran.expect("the simulator starts");
    let out = String::from_utf8_lossy(&ran.stdout);
    let err = String::from_utf8_lossy(&ran.stderr);
    if !ran.status.success() {
        return Err(format!("{words:?}: {}\n{out}\n{err}", ran.status));
    }
    let summary: Value = serde_json::from_str(out.lines().last().unwrap_or_default()).expect("a summary");
    let faults: BTreeMap<String, u64> =
        serde_json::from_value(summary["faults"].clone()).expect("counts by name");
    if let Some(name) = faults.keys().find(|name| name.starts_with("not-played")) {
        return Err(format!("{words:?}: {name}"));
    }
    let mut expected = scheduled_faults(words);
    expected.extend(least.iter().map(|(effect, times)| ((*effect).to_owned(), *times)));
    let missing =
        expected.iter().find(|(effect, times)| faults.get(*effect).is_none_or(|seen| seen < *times));
    match missing {
        Some((effect, times)) => Err(format!("{words:?}: not {times} {effect}: {faults:?}")),
        None => Ok(summary),
    }
}

fn check(runs: Vec<Run>) {
    let waiting = Mutex::new(runs);
    let wrong = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some(run) = { waiting.lock().expect("no holder panics").pop() } {
                    let found = play(&run).err();
                    wrong.lock().expect("no holder panics").extend(found);
                }
            });
        }
    });
    let wrong = wrong.into_inner().expect("no holder panics");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "long: many runs"]
fn every_fault_has_its_effect_and_every_invariant_holds() {
    check(FAULTS.iter().map(|(words, least)| run(words, least)).collect());
}

#[test]
#[ignore = "long: many runs"]
fn every_shipped_drill_is_played_and_holds() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/drills");
    let drills = std::fs::read_dir(folder).expect("the folder of drills");
    let drills = drills.map(|entry| entry.expect("an entry").path());
    let run = |path: PathBuf| -> Run {
        let shown = DRILLS.iter().find(|(drill, _)| path.ends_with(drill)).map(|(_, shown)| *shown);
        let words = ["drill", "run", &path.display().to_string()].map(str::to_owned);
        (words.into(), shown.unwrap_or_default())
    };
    let runs: Vec<Run> = drills.map(run).collect();
    assert!(runs.len() >= 16, "{runs:?}");
    check(runs);
}

#[test]
fn the_drill_that_kills_a_zone_holds() {
    let drill = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/drills/zone-kill.toml");
    let words = ["drill", "run", drill].map(str::to_owned);
    check(vec![(words.into(), &[("power-cut", 1)])]);
}

#[test]
fn behind_one_name_too_users_leave_a_zone_that_is_cut_off() {
    let summary = play(&run("drill run zone-cut-off --names one", &[("partition", 1)]));
    let summary = summary.expect("the drill holds");
    let users = &summary["users"];
    assert_eq!(users["opens"]["failed"], 0, "{users}");
    assert_eq!(users["zones"].as_array().map(Vec::len), Some(3), "{users}");
    assert!(users["opens"]["longest_ms"].as_u64() < Some(3_000), "{users}");
    let spells = summary["zones"].as_array().expect("spells");
    let mut unwell = spells.iter().filter(|spell| spell["condition"] != "serving").peekable();
    assert!(unwell.peek().is_some() && unwell.all(|spell| spell["zone"] == "b"), "{spells:?}");
}

#[test]
#[ignore = "long: ten simulated minutes"]
fn a_partition_of_ten_minutes_holds_every_invariant() {
    check(vec![run("drill run long-partition.toml", &[])]);
}

#[test]
fn an_amended_event_holds_every_invariant_and_counts_its_amendments() {
    let effects = &[("amended-lower", 1), ("amended-join", 1), ("amended-raise", 1)];
    let summary = play(&run("run --scenario event --amend --schedule amendments.json", effects));
    assert_eq!(summary.expect("the scenario holds")["amendments"], 2);
}

#[test]
fn opens_that_arrive_at_random_share_calls_entries_appends_and_inserts() {
    let scenario = run("run --scenario event --calm --with steady-opens", &[("opens", 1_000)]);
    let counts = play(&scenario).expect("the scenario holds")["faults"].take();
    let count = |name: &str| counts[name].as_u64().unwrap_or_else(|| panic!("no {name} in {counts}"));
    // About nine opens arrive in a tick. They need a call from each of three openers, one entry, and an append to
    // each of two followers. Three replicas write each user's route, and a few keys for the entry.
    let maximum_for_100_opens =
        [("enqueue-calls", 42), ("queue-entries", 16), ("queue-appends", 36), ("queue-inserts", 600)];
    for (name, maximum) in maximum_for_100_opens {
        assert!(100 * count(name) <= maximum * count("opens"), "too many {name}: {counts}");
    }
    assert!(count("open-p99-ms") < 60, "{counts}");
}

#[test]
fn groups_that_move_under_faults_hold_every_invariant() {
    check(vec![run("run --scenario event --moves --schedule moves.json", &[("groups-moved", 1)])]);
}

#[test]
fn a_payer_whose_wall_clock_has_passed_the_deadline_may_send_until_event_time_does() {
    // Any zone's payer may hold the lease, so each zone's clock is ahead in turn. Later wins lapse.
    let effects = &[("sent-with-wall-clock-past-deadline", 1), ("purses-lapsed", 1)];
    check(vec![run("run --scenario event --with deadline --schedule payer-ahead.json", effects)]);
}

#[test]
fn the_torn_end_of_a_real_log_is_cut_off_and_nothing_that_was_acknowledged_is_missing() {
    let trace = std::env::temp_dir().join(format!("hongbao-sim-torn-{}.trace", std::process::id()));
    let words = "run --scenario event --engine rocks --schedule torn.json --trace";
    let (mut words, least) = run(words, &[("unsynced-writes-lost", 1)]);
    words.push(trace.display().to_string());
    check(vec![(words, least)]);
    let text = std::fs::read_to_string(&trace).expect("the trace that was asked for");
    assert!(text.contains("truncated the last record of the Raft log, which a power cut tore"));
    std::fs::remove_file(&trace).expect("removed");
}

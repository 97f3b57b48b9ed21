//! Crashes over real RocksDB: a child process writes log and state and says on a pipe what was acknowledged;
//! it is killed at random moments; on disk must be that, and at most a run of what was under way.
//!
//! A kill leaves what the process has handed to the kernel. A power cut leaves of that what was synced, and
//! of the rest anything: the child's engine reports, after every durable point, how long each write-ahead
//! file was then, and the parent shortens, zeroes and overwrites only beyond that. Tables and manifests are
//! left as they are: RocksDB syncs them before it refers to them.
//!
//! More: `CRASH_RESTARTS=2000 CRASH_SEED=7 cargo nextest run --profile long -p replica --test crash`.

mod child;
mod model;

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rand::RngExt;
use replica::engine::rocks::wal;
use world::rng::{Seed, Stream};

use child::{LOG, wals};
use model::{Cluster, Counts};

/// The name of the test that is the child when its variables are set.
const CHILD: &str = "what_was_written_without_a_crash_is_there";
const CHILD_DIR: &str = "CRASH_CHILD_DIR";
const CHILD_SEED: &str = "CRASH_CHILD_SEED";
const CHILD_LIFE_MS: &str = "CRASH_CHILD_LIFE_MS";

/// The unit in which disks write.
const SECTOR: u64 = 512;
/// Lives of one data directory. Checking recomputes its whole history, so it must not grow for ever.
const LIVES: u64 = 40;
/// Appends that a run wants for each restart that it was asked for. A slow disk gets more restarts instead.
const APPENDS_PER_RESTART: u64 = 7;
const SLOWDOWN_MAX: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Orderly,
    Kill,
    PowerCut,
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Starts the child, lets it live for a while, ends it, and takes down everything it has said.
fn live(dir: &Path, seed: u64, end: End, chance: &mut Stream, cluster: &mut Cluster) {
    let orderly = end == End::Orderly;
    let mut child = Command::new(std::env::current_exe().expect("this test"))
        .args(["--exact", CHILD, "--nocapture", "--test-threads=1"])
        .env(CHILD_DIR, dir)
        .env(CHILD_SEED, seed.to_string())
        .env(CHILD_LIFE_MS, if orderly { "300" } else { "3600000" })
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .expect("the child starts");
    let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut lines = lines.map(|line| line.expect("readable"));
    // One in eight is killed while it starts: the recovery of RocksDB is itself cut off.
    let starting = !orderly && chance.random_range(0..8) == 0;
    if !starting {
        assert!(lines.any(|line| cluster.hear(&line)), "the child ended by itself");
    }
    let life = Duration::from_micros(chance.random_range(0..if starting { 40_000 } else { 250_000 }));
    let ended = std::thread::spawn(move || {
        if !orderly {
            std::thread::sleep(life);
            child.kill().expect("a running child");
        }
        child.wait().expect("the child is gone")
    });
    for line in lines {
        cluster.hear(&line);
    }
    let status = ended.join().expect("ended");
    assert_eq!(status.code(), orderly.then_some(0), "the child ended by itself: {status}");
}

fn crash(restarts: u64, seed: u64, ends: &[End]) -> Counts {
    let mut chance = Seed::from_number(seed).stream(1);
    let mut home = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::default();
    for life in 1..=restarts * SLOWDOWN_MAX {
        let has_load = restarts * APPENDS_PER_RESTART <= cluster.counts.appends;
        // On a busy machine, few lives end with something unsynced.
        let has_tears = !ends.contains(&End::PowerCut) || cluster.counts.zeroed > 0;
        if restarts < life && has_load && has_tears {
            break;
        }
        if life % LIVES == 0 {
            home = tempfile::tempdir().expect("a directory");
            let counts = cluster.counts;
            cluster = Cluster::default();
            cluster.counts = counts;
        }
        let dir = home.path().join("data");
        let end = ends[chance.random_range(0..ends.len())];
        live(&dir, seed.wrapping_mul(1_000_003).wrapping_add(life), end, &mut chance, &mut cluster);
        if end == End::PowerCut {
            let garbage = cut_power(&dir.join(LOG), &mut cluster, &mut chance);
            trim_what_is_refused(&dir, garbage, &mut cluster.counts);
        }
        cluster.check(&dir, &format!("seed {seed}, life {life}, {end:?}"));
    }
    println!("{restarts} restarts or more: {:?}", cluster.counts);
    cluster.counts
}

/// Leaves of the write-ahead files what was synced, and a part of the rest: returns true if that is garbage.
fn cut_power(log: &Path, cluster: &mut Cluster, chance: &mut Stream) -> bool {
    let mut garbage = false;
    let files = if log.exists() { wals(log) } else { Default::default() };
    for (name, length) in files {
        let synced = cluster.synced.get(&name).copied().unwrap_or(0).min(length);
        let left =
            if chance.random_range(0..3u32) == 0 { synced } else { chance.random_range(synced..=length) };
        cluster.counts.cut_bytes += length - left;
        let file = OpenOptions::new().write(true).open(log.join(&name)).expect("writable");
        file.set_len(left).expect("cut");
        if left == synced {
            continue;
        }
        // In turn and not by chance: few lives leave something unsynced, and each kind has to come.
        cluster.counts.tears += 1;
        let (from, bytes): (u64, Vec<u8>) = match cluster.counts.tears % 3 {
            0 => continue,
            // Zeros from some sector on: the length was written before the data.
            1 => {
                let sectors = (synced..left).filter(|at| *at == synced || at % SECTOR == 0);
                let sectors: Vec<u64> = sectors.collect();
                let from = sectors[chance.random_range(0..sectors.len())];
                cluster.counts.zeroed += 1;
                (from, vec![0; (left - from) as usize])
            }
            // Anything in the last sector.
            _ => {
                let torn = (left - synced).min(SECTOR);
                garbage = true;
                (left - torn, (0..torn).map(|_| chance.random_range(0..=255u8)).collect())
            }
        };
        file.write_all_at(&bytes, from).expect("torn");
        cluster.counts.cut_bytes += bytes.len() as u64;
    }
    garbage
}

/// A tail that was cut or zeroed opens. One full of garbage may be refused and is trimmed then.
fn trim_what_is_refused(dir: &Path, garbage: bool, counts: &mut Counts) {
    let Err(refused) = child::open_engines(dir) else { return };
    let text = refused.to_string();
    assert!(garbage, "refused after a power cut: {text}");
    assert!(text.contains("kv log trim"), "no cure: {text}");
    assert!(text.contains("kv member replace"), "no cure: {text}");
    let cuts = wal::trim(&dir.join(LOG)).expect("nothing follows the last record");
    assert!(!cuts.is_empty(), "refused, and nothing to trim");
    counts.refused_and_trimmed += 1;
}

/// Doubles as the child of the other tests.
#[test]
fn what_was_written_without_a_crash_is_there() {
    if let Ok(dir) = std::env::var(CHILD_DIR) {
        let [seed, life_ms] =
            [CHILD_SEED, CHILD_LIFE_MS].map(|name| number(name).expect("named by the parent"));
        child::run(Path::new(&dir), seed, Duration::from_millis(life_ms));
        return;
    }
    let counts = crash(3, 0, &[End::Orderly]);
    assert!(counts.appends > 20, "{counts:?}");
    assert_eq!(counts.begun_and_there, 0, "an orderly end leaves nothing under way");
}

#[test]
fn a_killed_process_loses_nothing_it_acknowledged() {
    let restarts = number("CRASH_RESTARTS").unwrap_or(25);
    let counts = crash(restarts, number("CRASH_SEED").unwrap_or(1), &[End::Kill]);
    assert!(counts.appends > restarts * 4, "the load was too light: {counts:?}");
}

#[test]
fn a_power_cut_loses_nothing_that_was_acknowledged() {
    let restarts = number("CRASH_RESTARTS").unwrap_or(25);
    let ends = [End::PowerCut, End::PowerCut, End::Kill];
    let counts = crash(restarts, number("CRASH_SEED").unwrap_or(2), &ends);
    assert!(counts.appends > restarts * 4, "the load was too light: {counts:?}");
    assert!(counts.cut_bytes > 0, "the cuts took nothing");
    assert!(counts.zeroed > 0, "nothing was zeroed: {counts:?}");
}

/// The check itself is checked: when the cut goes into what was synced, the model notices.
#[test]
fn a_disk_that_loses_what_it_had_synced_is_found_out() {
    let home = tempfile::tempdir().expect("a directory");
    let dir = home.path().join("data");
    let mut chance = Seed::from_number(3).stream(1);
    for life in 0..20 {
        let mut cluster = Cluster::default();
        let _ = std::fs::remove_dir_all(&dir);
        live(&dir, life, End::Kill, &mut chance, &mut cluster);
        let Some((name, length)) = wals(&dir.join(LOG)).pop_last() else { continue };
        let synced = cluster.synced.get(&name).copied().unwrap_or(0).min(length);
        if synced < 10_000 {
            continue;
        }
        let file = OpenOptions::new().write(true).open(dir.join(LOG).join(name)).expect("writable");
        file.set_len(synced / 2).expect("cut");
        let quiet = std::panic::AssertUnwindSafe(|| cluster.check(&dir, "cut too deep"));
        assert!(std::panic::catch_unwind(quiet).is_err(), "life {life}: a lost sync was not noticed");
        return;
    }
    panic!("no life wrote enough to cut");
}

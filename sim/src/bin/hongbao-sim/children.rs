//! Runs each seed in a child process.
//!
//! Invariant: a child that dies without a summary counts as a failed seed, with its last output as the
//! reason. A child that cannot start is an error of the command.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use admin::error::{Context, ErrorKind, OpError};
use parking_lot::Mutex;
use sim::Scratch;
use sim::run::{Deviations, FIRST_PANIC, Summary, unjudged};

use super::options;

/// A run allocates and frees small pieces all the time. These settings let glibc keep what it has instead of
/// returning it to the kernel, which saves a tenth of a run's time.
const GLIBC_TUNABLES: &str = "glibc.malloc.mmap_threshold=1073741824:glibc.malloc.trim_threshold=4294967296:glibc.malloc.top_pad=67108864";

/// Exit status of a process whose main thread panicked.
const PANICKED: i32 = 101;

/// Runs a seed in a child and waits for its summary.
pub fn run(seed: u64, what: &Deviations, trace: Option<&Path>) -> Result<Summary, OpError> {
    let program = std::env::current_exe().context(ErrorKind::Other, "finding this program")?;
    let mut command = Command::new(program);
    let scratch = Scratch::place();
    command.env("GLIBC_TUNABLES", GLIBC_TUNABLES).args(["child", "--seed", &seed.to_string(), "--scratch"]);
    command.arg(&scratch).args(what.words());
    if let Some(trace) = trace {
        command.arg("--trace").arg(trace);
    }
    let output =
        command.stdin(Stdio::null()).output().context(ErrorKind::Other, "starting a child process")?;
    // Only runs over RocksDB have made it.
    let _ = std::fs::remove_dir_all(&scratch);
    let printed = String::from_utf8_lossy(&output.stdout);
    if let Ok(summary) = serde_json::from_str(printed.lines().last().unwrap_or_default()) {
        return Ok(summary);
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        // The child rejected its arguments and said why.
        Some(code) if code != PANICKED => Err(OpError::new(
            ErrorKind::Other,
            format!("the process for seed {seed} exited without a summary:\n{}", tail(&errors)),
        )),
        _ => {
            let first = errors.lines().find(|line| line.starts_with(FIRST_PANIC));
            let why = first.map_or_else(|| tail(&errors), ToOwned::to_owned);
            Ok(unjudged(seed, &options(what)?, format!("the process died ({}): {why}", output.status)))
        }
    }
}

fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(12)..].join("\n")
}

/// Returns an error that lists the failed seeds, if there are any.
pub fn none_broken(seeds: &[u64]) -> Result<(), OpError> {
    if seeds.is_empty() {
        return Ok(());
    }
    let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
    Err(OpError::new(
        ErrorKind::InvariantBroken,
        format!("invariants were broken in these seeds: {}", seeds.join(" ")),
    ))
}

/// Does `work` for every item, `jobs` at a time, and passes the results to `done` in order of the items.
pub fn in_order<T: Sync, R: Send>(
    items: &[T],
    jobs: usize,
    work: impl Fn(&T) -> R + Sync,
    mut done: impl FnMut(&T, R) -> Result<(), OpError>,
) -> Result<(), OpError> {
    let next = Mutex::new(items.iter().enumerate());
    let (sender, results) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            let sender = sender.clone();
            let next = &next;
            let work = &work;
            scope.spawn(move || {
                while let Some((at, item)) = { next.lock().next() } {
                    // The receiver is gone if an earlier result was an error.
                    if sender.send((at, work(item))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut waiting = BTreeMap::new();
        let mut due = 0;
        for (at, result) in results {
            waiting.insert(at, result);
            while let Some(result) = waiting.remove(&due) {
                done(&items[due], result)?;
                due += 1;
            }
        }
        Ok(())
    })
}

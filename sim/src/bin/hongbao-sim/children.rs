//! Runs each seed in a child process.
//!
//! Invariant: a child that dies without a summary is a failure of the simulator, unless the code under test
//! panicked first. A child that cannot start is an error of the command.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use admin::error::{Context, ErrorKind, OpError};
use parking_lot::Mutex;
use sim::Scratch;
use sim::run::{Deviations, Panic, Summary, died};

use super::{Failure, options};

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
            let panic = printed.lines().find_map(|line| serde_json::from_str::<Panic>(line).ok());
            let why = format!("its process died ({}) {}", output.status, tail(&errors));
            Ok(died(seed, &options(what)?, panic.as_ref(), why.trim_end().to_owned()))
        }
    }
}

fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(12)..].join("\n")
}

/// The seeds of a command that did not pass.
#[derive(Default)]
pub struct Unpassed {
    broken: Vec<String>,
    /// Seeds in which the simulator itself failed.
    unjudged: Vec<String>,
}

impl Unpassed {
    pub fn note(&mut self, summary: &Summary) {
        if summary.simulator_failure.is_some() {
            self.unjudged.push(summary.seed.to_string());
        } else if !summary.ok {
            self.broken.push(summary.seed.to_string());
        }
    }

    pub fn count(&self) -> usize {
        self.broken.len() + self.unjudged.len()
    }

    /// Fails if there are any. A broken invariant decides the exit code, because it matters more.
    pub fn conclude(self) -> Result<(), Failure> {
        let unjudged = (!self.unjudged.is_empty()).then(|| {
            format!(
                "the simulator itself failed in these seeds: {}. They say nothing about hongbao's behaviour. If \
                 the machine did not run out of memory or time, please report the output above",
                self.unjudged.join(" ")
            )
        });
        if self.broken.is_empty() {
            return unjudged.map_or(Ok(()), |message| Err(Failure::Simulator(message)));
        }
        let mut message = format!("invariants were broken in these seeds: {}", self.broken.join(" "));
        message.extend(unjudged.map(|unjudged| format!("; {unjudged}")));
        Err(OpError::new(ErrorKind::InvariantBroken, message).into())
    }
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

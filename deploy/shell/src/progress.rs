//! Shows the progress of long runs on standard error, at a rate that suits a person or a log.

use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use admin::config::Node;
use admin::event::distribute::PushProgress;
use payment::reconcile::{Progress, Stage};
use rayon::prelude::*;
use tokio::time::Instant;
use world::text::grouped;

use crate::output::person_watches;

const EVERY_ON_TERMINAL: Duration = Duration::from_secs(2);
const EVERY_IN_LOG: Duration = Duration::from_secs(10);

/// A writer that drops lines which come too soon, or repeat the last.
pub struct Ticker {
    every: Duration,
    shown_at: Instant,
    shown: String,
}

impl Ticker {
    /// Creates a ticker that is silent at first, so that short runs print nothing.
    pub fn new() -> Ticker {
        let every = if person_watches() { EVERY_ON_TERMINAL } else { EVERY_IN_LOG };
        Ticker { every, shown_at: Instant::now(), shown: String::new() }
    }

    pub fn tick(&mut self, line: impl FnOnce() -> String) {
        if self.shown_at.elapsed() < self.every {
            return;
        }
        self.shown_at = Instant::now();
        let line = line();
        if line != self.shown {
            say(&line);
            self.shown = line;
        }
    }
}

/// Writes a line to standard error.
pub fn say(line: &str) {
    // A closed terminal must not stop payments.
    let _ = writeln!(io::stderr(), "{line}");
}

/// Returns the function to which reconcile reports its progress.
pub fn of_reconcile() -> impl Fn(Progress) + Send + Sync + 'static {
    let ticker = Mutex::new(Ticker::new());
    move |progress| match progress.stage {
        Stage::Resuming => say(&progress.to_string()),
        _ => ticker.lock().unwrap_or_else(PoisonError::into_inner).tick(|| progress.to_string()),
    }
}

/// Returns the function to which a push to this many nodes reports its progress.
pub fn of_push(nodes: usize) -> impl Fn(PushProgress) + Sync {
    let ticker = Mutex::new(Ticker::new());
    move |PushProgress { nodes_done, files_sent, bytes_sent }| {
        let [files, megabytes] = [files_sent, bytes_sent / 1_000_000].map(grouped);
        let line = || format!("sent {files} files ({megabytes} MB); {nodes_done} of {nodes} nodes are done");
        ticker.lock().unwrap_or_else(PoisonError::into_inner).tick(line);
    }
}

/// Does some blocking `work` for each node, on all cores. Returns the results in order. `done` follows "3 of 9" in
/// the progress.
pub fn for_each_node<T: Send>(nodes: &[Node], done: &str, work: impl Fn(&Node) -> T + Sync) -> Vec<T> {
    let progress = Mutex::new((0, Ticker::new()));
    let work_and_tell = |node: &Node| {
        let result = work(node);
        let (count, ticker) = &mut *progress.lock().unwrap_or_else(PoisonError::into_inner);
        *count += 1;
        ticker.tick(|| format!("{count} of {} {done}", nodes.len()));
        result
    };
    // The first goes alone: it may ask the person for the passphrase of a key.
    let mut results: Vec<T> = nodes.iter().take(1).map(&work_and_tell).collect();
    results.par_extend(nodes.par_iter().skip(1).map(&work_and_tell));
    results
}

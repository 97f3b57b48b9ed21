//! Shows the progress of long runs on standard error, at a rate that suits a person or a log.

use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use payment::reconcile::{Progress, Stage};
use tokio::time::Instant;

use crate::output::person_watches;

const EVERY_ON_TERMINAL: Duration = Duration::from_secs(2);
const EVERY_IN_LOG: Duration = Duration::from_secs(10);

/// A writer that drops lines which come too soon, or repeat the last.
pub(in crate::cli) struct Ticker {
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
pub(super) fn say(line: &str) {
    // A closed terminal must not stop payments.
    let _ = writeln!(io::stderr(), "{line}");
}

/// Returns the function to which reconcile reports its progress.
pub(in crate::cli) fn of_reconcile() -> impl Fn(Progress) + Send + Sync + 'static {
    let ticker = Mutex::new(Ticker::new());
    move |progress| match progress.stage {
        Stage::Resuming => say(&progress.to_string()),
        _ => ticker.lock().unwrap_or_else(PoisonError::into_inner).tick(|| progress.to_string()),
    }
}

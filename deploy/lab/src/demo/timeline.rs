//! The demo's timeline, which is printed live and kept for the report.
//!
//! Invariant: moments are in order of time.

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use serde::Serialize;
use shell::output::person_watches;
use world::Clock;

#[derive(Debug, Serialize)]
pub struct Moment {
    at_ms: u64,
    what: String,
}

impl Display for Moment {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "  {:>7.2} s  {}", self.at_ms as f64 / 1_000.0, self.what)
    }
}

pub struct Timeline {
    clock: Arc<dyn Clock>,
    started: Duration,
    moments: Mutex<Vec<Moment>>,
    bar: ProgressBar,
}

impl Timeline {
    pub fn start(clock: Arc<dyn Clock>) -> Timeline {
        let bar = if person_watches() { ProgressBar::new(100) } else { ProgressBar::hidden() };
        bar.set_style(ProgressStyle::with_template("  {bar:30.red/dim} {msg}").expect("a valid template"));
        Timeline { started: clock.uptime(), clock, moments: Mutex::new(Vec::new()), bar }
    }

    pub fn elapsed(&self) -> Duration {
        self.clock.uptime().saturating_sub(self.started)
    }

    pub fn note(&self, what: impl Into<String>) {
        let at_ms = u64::try_from(self.elapsed().as_millis()).unwrap_or(u64::MAX);
        let moment = Moment { at_ms, what: what.into() };
        self.say(&moment.to_string());
        self.moments.lock().push(moment);
    }

    /// Prints a line that the report does not keep.
    pub fn say(&self, line: &str) {
        if self.bar.is_hidden() {
            eprintln!("{line}");
        } else {
            self.bar.println(line);
        }
    }

    /// Sets the progress bar to `part`, from 0 to 1, and the message beside it.
    pub fn progress(&self, part: f64, message: String) {
        self.bar.set_position((part.clamp(0.0, 1.0) * 100.0) as u64);
        self.bar.set_message(message);
    }

    pub fn finish(self) -> Vec<Moment> {
        self.bar.finish_and_clear();
        self.moments.into_inner()
    }
}

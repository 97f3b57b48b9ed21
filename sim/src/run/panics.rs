//! Catches the first panic of a run, and tells the simulator's own from those of the code under test.
//!
//! Invariant: a panic in the simulator or in turmoil never counts as a broken invariant.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::env::time;
use crate::judge::Ending;

/// The first panic of a run. It is printed at once as a line of JSON, because what is dropped after it may panic
/// again, and that ends the process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Panic {
    file: String,
    line: u32,
    message: String,
    at_ms: u64,
}

impl Panic {
    fn is_simulators(&self) -> bool {
        let file = Path::new(&self.file);
        file.starts_with("sim") || file.iter().any(|part| part.as_encoded_bytes().starts_with(b"turmoil-"))
    }

    pub(super) fn ending(&self) -> Ending {
        if self.is_simulators() { Ending::Failed(self.to_string()) } else { Ending::Broke(self.to_string()) }
    }
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Panic { file, line, message, at_ms } = self;
        write!(f, "panic at {file}:{line} after {at_ms} simulated ms: {message}")
    }
}

/// Runs the driver and turns the first panic into an ending: later ones follow from it.
pub(super) fn guarded(drive: impl FnOnce() -> Ending) -> Ending {
    let first: Arc<Mutex<Option<Panic>>> = Arc::default();
    let seen = Arc::clone(&first);
    std::panic::set_hook(Box::new(move |panic| {
        let mut first = seen.lock();
        if first.is_some() {
            return;
        }
        let (file, line) = panic.location().map_or(("", 0), |at| (at.file(), at.line()));
        let message = panic.payload_as_str().unwrap_or("no message").to_owned();
        let panic = Panic { file: file.to_owned(), line, message, at_ms: time::elapsed_ms() };
        println!("{}", serde_json::to_string(&panic).unwrap_or_default());
        let stack = Backtrace::capture();
        if stack.status() == BacktraceStatus::Captured {
            eprintln!("{stack}");
        }
        *first = Some(panic);
    }));
    let driven = catch_unwind(AssertUnwindSafe(drive));
    // What follows is the judging of the run, in which no host runs.
    drop(std::panic::take_hook());
    match (first.lock().take(), driven) {
        (Some(panic), _) => panic.ending(),
        (None, Ok(ending)) => ending,
        (None, Err(_)) => Ending::Failed("a panic outside any host".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_panic_in_the_code_under_test_breaks_an_invariant() {
        let fails_simulator = |file: &str| {
            let panic = Panic { file: file.to_owned(), line: 1, message: String::new(), at_ms: 0 };
            matches!(panic.ending(), Ending::Failed(_))
        };
        assert!(fails_simulator(file!()));
        assert!(fails_simulator("/registry/src/turmoil-0.7.2/src/host.rs"));
        assert!(!fails_simulator("payment/src/books.rs"));
        assert!(!fails_simulator("/home/sim/registry/src/openraft-0.10.0/src/engine.rs"));
    }
}

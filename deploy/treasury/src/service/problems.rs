//! The tasks of a treasury that fail just now. The nodes show them to people.
//!
//! Invariant: each failure is logged once, and reported only if it lasts.

use std::collections::BTreeMap;
use std::time::Duration;

use admin::error::{ErrorKind, OpError};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time in which a cluster gets over the loss of a zone.
const REPORTED_AFTER: Duration = Duration::from_secs(10);

struct Problem {
    since: Instant,
    kind: ErrorKind,
    text: String,
}

#[derive(Default)]
pub(super) struct Problems(Mutex<BTreeMap<String, Problem>>);

impl Problems {
    /// Records the last outcome of a task: its error, or `None` if it has succeeded.
    pub fn note(&self, task: &str, error: Option<&OpError>) {
        let mut problems = self.0.lock();
        let Some(error) = error else {
            // A task can succeed without calling a store that is still down.
            if problems.remove(task).is_some() && problems.is_empty() {
                tracing::info!("everything works again");
            }
            return;
        };
        let text = format!("{task}: {error}");
        let known = problems.remove(task);
        if known.is_none() {
            tracing::warn!("{text}");
        }
        let since = known.map_or_else(Instant::now, |known| known.since);
        problems.insert(task.to_owned(), Problem { since, kind: error.kind, text });
    }

    /// Forgets the failures of the tasks whose names begin like this.
    pub fn clear(&self, tasks: &str) {
        self.0.lock().retain(|task, _| !task.starts_with(tasks));
    }

    pub fn has(&self, task: &str) -> bool {
        self.0.lock().contains_key(task)
    }

    /// Returns true if the failure of a task lasts whose name begins like this.
    pub fn lasts(&self, tasks: &str) -> bool {
        let problems = self.0.lock();
        problems
            .iter()
            .any(|(task, problem)| task.starts_with(tasks) && problem.since.elapsed() >= REPORTED_AFTER)
    }

    /// Returns true if a task whose name begins like this has stopped at something that does not verify.
    pub fn has_finding(&self, tasks: &str) -> bool {
        let problems = self.0.lock();
        problems
            .iter()
            .any(|(task, problem)| task.starts_with(tasks) && problem.kind == ErrorKind::Unverified)
    }

    pub fn lasting(&self) -> Vec<String> {
        let problems = self.0.lock();
        let lasting = problems.values().filter(|problem| problem.since.elapsed() >= REPORTED_AFTER);
        lasting.map(|problem| problem.text.clone()).collect()
    }
}

//! Named counters for the metrics page. Every counter exists from the start, at 0.

use std::sync::atomic::{AtomicU64, Ordering};

/// Outcomes of one settler.
#[derive(Debug)]
pub struct Counters(Vec<(&'static str, AtomicU64)>);

impl Counters {
    pub(crate) fn new(names: impl IntoIterator<Item = &'static str>) -> Counters {
        Counters(names.into_iter().map(|name| (name, AtomicU64::new(0))).collect())
    }

    pub(crate) fn count(&self, name: &'static str) {
        self.add(name, 1);
    }

    pub(crate) fn add(&self, name: &'static str, number: u64) {
        let found = self.0.iter().find(|(known, _)| *known == name);
        let (_, counter) = found.expect("every name is there from the start");
        counter.fetch_add(number, Ordering::Relaxed);
    }

    /// Returns all counts by name.
    pub fn snapshot(&self) -> Vec<(&'static str, u64)> {
        self.0.iter().map(|(name, counter)| (*name, counter.load(Ordering::Relaxed))).collect()
    }
}

//! Shares a node's newest counts between the threads that serve users and the task that saves them.

use parking_lot::Mutex;
use ticket::id::BuildId;

use super::Traffic;

/// The counts of a node that are not on its disk yet. Those of the next build replace them.
#[derive(Default)]
pub struct UnsavedTraffic(Mutex<Option<(BuildId, Traffic)>>);

impl UnsavedTraffic {
    pub(crate) fn count(&self, build: BuildId, count: impl FnOnce(&mut Traffic)) {
        let mut unsaved = self.0.lock();
        unsaved.take_if(|(counted, _)| *counted != build);
        let (_, traffic) = unsaved.get_or_insert_with(|| (build, Traffic::default()));
        count(traffic);
    }

    pub fn take(&self) -> Option<(BuildId, Traffic)> {
        self.0.lock().take()
    }

    /// Takes back counts that could not be saved, unless another build is counted by now.
    pub fn put_back(&self, build: BuildId, traffic: Traffic) {
        let mut unsaved = self.0.lock();
        let (counted, newer) = unsaved.get_or_insert_with(|| (build, Traffic::default()));
        if *counted == build {
            newer.merge(traffic);
        }
    }
}

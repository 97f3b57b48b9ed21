//! Bounds the messages that one peek or redrive reads.

use crate::limits::{BATCH_BYTES_MAX, BATCH_LEN_MAX};
use crate::wire::pb::Queued;

/// Messages in their order: at most a given number, and no more once they hold [`BATCH_BYTES_MAX`] bytes.
pub(super) struct Page {
    pub(super) messages: Vec<Queued>,
    len_max: usize,
    bytes: u64,
}

impl Page {
    pub(super) fn new(most: u32) -> Page {
        let len_max = usize::try_from(most).unwrap_or(usize::MAX).clamp(1, BATCH_LEN_MAX);
        Page { messages: Vec::new(), len_max, bytes: 0 }
    }

    pub(super) fn push(&mut self, message: Queued) {
        self.bytes += message.bytes();
        self.messages.push(message);
    }

    pub(super) fn is_full(&self) -> bool {
        self.messages.len() >= self.len_max || self.bytes >= BATCH_BYTES_MAX as u64
    }
}

//! A per-thread pool of buffers for short requests and answers.
//!
//! The allocator hands out all blocks of a page before it reuses a freed one, so a fresh buffer is rarely in
//! the processor's cache. The pool reuses the most recent buffer.
//!
//! Invariant: a thread keeps at most 128 KiB here, and a buffer that is taken is empty.

use std::cell::RefCell;

/// Bytes of most requests and answers, with their heads.
const BUFFER_BYTES: usize = 512;
const KEPT_MAX: usize = 256;

thread_local! {
    static KEPT: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Gives a vector without capacity the buffer that was released last.
#[inline]
pub fn reserve(buffer: &mut Vec<u8>) -> &mut Vec<u8> {
    if buffer.capacity() == 0 {
        *buffer = KEPT.with_borrow_mut(Vec::pop).unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES));
    }
    buffer
}

/// Returns a buffer to the pool, unless it has grown. Dropping a buffer instead is slower but correct.
#[inline]
pub fn release(mut buffer: Vec<u8>) {
    KEPT.with_borrow_mut(|kept| {
        if buffer.capacity() == BUFFER_BYTES && kept.len() < KEPT_MAX {
            buffer.clear();
            kept.push(buffer);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_buffers_are_kept_and_none_shows_what_it_held() {
        (0..2 * KEPT_MAX).flat_map(|_| [1 << 20, BUFFER_BYTES]).for_each(|bytes| release(vec![7; bytes]));
        assert_eq!(KEPT.with_borrow(|kept| kept.iter().map(Vec::capacity).sum::<usize>()), 128 << 10);
        assert!(reserve(&mut Vec::new()).is_empty());
        assert_eq!(reserve(&mut vec![1]), &[1]);
    }
}

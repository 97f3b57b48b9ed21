//! Finds the 431 by which `h2` rejects an oversized head, among the frames that a server writes.
//!
//! `h2` 0.4.21 has no hook for that answer. It is a HEADERS frame that ends its stream, and has only a status. The
//! first one spells the status out. Later ones name it by an index, as a single trailer may. So after the first, all
//! such short frames get the field; in trailers it means nothing.
//!
//! Invariant: the added field is never indexed, so both ends keep the same HPACK table.

use std::io::IoSlice;

use crate::net::frames::{END_HEADERS, END_STREAM, FrameHeader, HEADER_BYTES, HEADERS};

/// HPACK for the value `431`, in Huffman's code.
const STATUS: &[u8] = b"\x83\x69\x90\xff";
/// Longest block with only a status: two updates of the table's size, the name's index, and the value.
const BLOCK_BYTES_MAX: usize = 12;
/// HPACK for `cache-control: no-store`, without indexing.
const FIELD: &[u8] = b"\x0f\x09\x08no-store";

/// A frame that needs `cache-control`.
pub(super) struct Rejection {
    /// Bytes that come before it.
    pub offset: usize,
    pub length: usize,
    pub marked: Vec<u8>,
}

/// The position in the frames that a server writes.
#[derive(Clone, Copy, Default)]
pub(super) struct Outbound {
    /// Bytes until the next frame.
    left: usize,
    has_rejected: bool,
}

impl Outbound {
    /// Calls `visit` with the offset, the header and the following bytes of each frame that begins before `end`.
    /// Returns the offset of the next frame; `None` if a header is not in one piece.
    fn walk(
        self,
        slices: &[IoSlice<'_>],
        end: usize,
        mut visit: impl FnMut(usize, FrameHeader, &[u8]),
    ) -> Option<usize> {
        let mut offset = self.left;
        let mut start = 0;
        for slice in slices {
            while offset < end.min(start + slice.len()) {
                let (header, rest) = slice[offset - start..].split_first_chunk()?;
                let header = FrameHeader::decode(*header);
                visit(offset, header, rest);
                offset += HEADER_BYTES + header.length;
            }
            start += slice.len();
        }
        Some(offset)
    }

    /// Returns the first frame in these bytes that needs `cache-control`.
    pub fn find(self, slices: &[IoSlice<'_>]) -> Option<Rejection> {
        let mut found = None;
        self.walk(slices, usize::MAX, |offset, header, rest| {
            if found.is_none() && self.is_rejection(header, rest) {
                let mut marked = Vec::new();
                FrameHeader { length: header.length + FIELD.len(), ..header }.encode(&mut marked);
                marked.extend_from_slice(&rest[..header.length]);
                marked.extend_from_slice(FIELD);
                found = Some(Rejection { offset, length: HEADER_BYTES + header.length, marked });
            }
        });
        found
    }

    fn is_rejection(self, header: FrameHeader, rest: &[u8]) -> bool {
        let is_whole_answer = header.kind == HEADERS && header.flags == END_HEADERS | END_STREAM;
        let block =
            rest.get(..header.length).filter(|block| is_whole_answer && block.len() <= BLOCK_BYTES_MAX);
        block.is_some_and(|block| self.has_rejected || block.ends_with(STATUS))
    }

    /// Returns the position after the first `written` of these bytes; `None` if it is not known any more.
    pub fn after(self, slices: &[IoSlice<'_>], written: usize) -> Option<Outbound> {
        let next = self.walk(slices, written, |_, _, _| {})?;
        Some(Outbound { left: next - written, ..self })
    }

    pub fn after_rejection() -> Outbound {
        Outbound { left: 0, has_rejected: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        FrameHeader { length: payload.len(), kind, flags: END_HEADERS | END_STREAM, stream: 1 }
            .encode(&mut bytes);
        [&bytes, payload].concat()
    }

    #[test]
    fn data_that_looks_like_a_rejection_stays_as_it_is_wherever_a_write_ends() {
        let rejection = frame(HEADERS, b"\x48\x83\x69\x90\xff");
        let data = frame(0, &rejection);
        let bytes = [&data[..], &rejection].concat();
        for written in 0..=data.len() {
            let outbound = Outbound::default().after(&[IoSlice::new(&bytes)], written).expect("a position");
            let found = outbound.find(&[IoSlice::new(&bytes[written..])]).expect("the second frame");
            assert_eq!((written + found.offset, found.length), (data.len(), rejection.len()));
        }
    }
}

//! Replaces an invalid `:authority` in the bytes that an HTTP/2 client sends. Bytes go in and bytes come out.
//!
//! A header block (a request's head or its trailers) is a HEADERS frame and its CONTINUATION frames. The
//! rewriter holds a block back until it is complete, and passes all other frames on as they arrive. A block
//! may refer to fields of earlier blocks through HPACK's dynamic table, so one block cannot be changed alone.
//! The rewriter therefore keeps the client's table itself, and writes every field as a literal. The server's
//! table stays empty.
//!
//! Invariants: if the first block is valid, or cannot be decoded, every byte passes unchanged and the server
//! judges it. Between calls the rewriter holds at most [`BLOCK_BYTES_MAX`] of input and a table of 4 KiB.

use bytes::Bytes;
use compcol::hpack::{DEFAULT_TABLE_SIZE, HeaderField, HpackDecoder, HpackEncoder};
use http::uri::Authority;

use crate::net::frames::{
    CONTINUATION, END_HEADERS, END_STREAM, FrameHeader, HEADER_BYTES, HEADERS, PADDED, PAYLOAD_BYTES_MAX,
    PREFACE, PRIORITY,
};

/// Maximum size of a header block, both on the wire and decoded. hyper answers 431 from 16 KiB on, and closes
/// the connection at this size.
pub(super) const BLOCK_BYTES_MAX: usize = 64 << 10;
/// Replacement for an invalid value. RFC 6761 reserves the name, so it cannot be mistaken for a real host.
pub(super) const REPLACEMENT: &str = "authority.invalid";
/// Bytes of a HEADERS frame's priority. They are dropped, because hyper ignores priorities.
const PRIORITY_BYTES: usize = 5;

/// Reason to close a connection that is being rewritten. `h2` would close it for the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BlockError {
    #[error("the client sent an HTTP/2 header block or frame that is too large")]
    TooLarge,
    #[error("the client interrupted an HTTP/2 header block with another frame")]
    Interrupted,
    #[error("the client sent an HTTP/2 HEADERS frame that is shorter than its padding and priority")]
    TooShort,
    #[error("the client sent an HTTP/2 header block that is not valid HPACK")]
    Undecodable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// The first header block is not complete yet.
    Undecided,
    Rewriting,
    Needless,
}

pub(super) struct Rewriter {
    mode: Mode,
    /// Bytes still to pass on unread: the preface, or the payload of a frame outside a header block.
    passing: usize,
    /// Bytes held back: the frames of an incomplete header block, or a part of a frame's header.
    held: Vec<u8>,
    /// Offset in `held` of the frame that is arriving.
    frame_start: usize,
    decoder: HpackDecoder,
}

impl Rewriter {
    pub fn new() -> Rewriter {
        Rewriter {
            mode: Mode::Undecided,
            passing: PREFACE.len(),
            held: Vec::new(),
            frame_start: 0,
            // Our servers announce no other table size than the default.
            decoder: HpackDecoder::with_limits(DEFAULT_TABLE_SIZE, BLOCK_BYTES_MAX),
        }
    }

    /// Returns true if the rewriter holds nothing and will pass on all further input unchanged.
    pub fn is_needless(&self) -> bool {
        self.mode == Mode::Needless
    }

    /// Consumes some of `input`, at least one byte, and returns the bytes that the server may read next.
    /// One call returns at most one header block, so short blocks that expand cannot pile up in memory.
    pub fn advance(&mut self, input: &mut Bytes) -> Result<Bytes, BlockError> {
        if self.is_needless() {
            return Ok(std::mem::take(input));
        }
        if self.passing > 0 {
            let count = self.passing.min(input.len());
            self.passing -= count;
            return Ok(input.split_to(count));
        }
        match self.read_frame(input) {
            Err(_) if self.mode == Mode::Undecided => Ok(self.withdraw()),
            result => result,
        }
    }

    fn read_frame(&mut self, input: &mut Bytes) -> Result<Bytes, BlockError> {
        let payload_start = self.frame_start + HEADER_BYTES;
        self.hold_up_to(payload_start, input);
        let Some(frame) = header_at(&self.held, self.frame_start) else { return Ok(Bytes::new()) };
        let first = header_at(&self.held, 0).expect("this frame is the first, or follows it");
        if first.kind != HEADERS {
            self.passing = frame.length;
            return Ok(self.release());
        }
        if self.frame_start > 0 && (frame.kind != CONTINUATION || frame.stream != first.stream) {
            return Err(BlockError::Interrupted);
        }
        let frame_end = payload_start + frame.length;
        if frame.length > PAYLOAD_BYTES_MAX || frame_end > BLOCK_BYTES_MAX {
            return Err(BlockError::TooLarge);
        }
        self.hold_up_to(frame_end, input);
        if self.held.len() < frame_end {
            return Ok(Bytes::new());
        }
        if !frame.has(END_HEADERS) {
            self.frame_start = frame_end;
            return Ok(Bytes::new());
        }
        self.finish_block(first)
    }

    /// Moves bytes from `input` to `held` until that has `length` bytes.
    fn hold_up_to(&mut self, length: usize, input: &mut Bytes) {
        let count = length.saturating_sub(self.held.len()).min(input.len());
        self.held.extend_from_slice(&input.split_to(count));
    }

    fn finish_block(&mut self, first: FrameHeader) -> Result<Bytes, BlockError> {
        let mut fields = self.decoder.decode(&join_fragments(&self.held)?).map_err(|error| match error {
            compcol::Error::OutputLimitExceeded => BlockError::TooLarge,
            _ => BlockError::Undecodable,
        })?;
        let is_changed = replace_authority(&mut fields);
        if self.mode == Mode::Undecided && !is_changed {
            return Ok(self.withdraw());
        }
        self.mode = Mode::Rewriting;
        self.release();
        Ok(encode_block(first, fields))
    }

    /// Leaves the connection to the server. Returns what was held back.
    fn withdraw(&mut self) -> Bytes {
        self.mode = Mode::Needless;
        self.release()
    }

    fn release(&mut self) -> Bytes {
        self.frame_start = 0;
        std::mem::take(&mut self.held).into()
    }
}

fn header_at(bytes: &[u8], offset: usize) -> Option<FrameHeader> {
    bytes.get(offset..)?.first_chunk().copied().map(FrameHeader::decode)
}

/// Returns the HPACK bytes in the complete frames of a header block (RFC 9113, 6.2 and 6.10).
fn join_fragments(mut frames: &[u8]) -> Result<Vec<u8>, BlockError> {
    let mut block = Vec::with_capacity(frames.len());
    while let Some(frame) = header_at(frames, 0) {
        let (payload, rest) = frames[HEADER_BYTES..].split_at(frame.length);
        let fragment = if frame.kind == HEADERS { strip(frame, payload) } else { Some(payload) };
        block.extend_from_slice(fragment.ok_or(BlockError::TooShort)?);
        frames = rest;
    }
    Ok(block)
}

/// Returns the payload of a HEADERS frame without padding and priority, or `None` if it is too short for them.
fn strip(frame: FrameHeader, mut payload: &[u8]) -> Option<&[u8]> {
    if frame.has(PADDED) {
        let (padding, rest) = payload.split_first()?;
        payload = &rest[..rest.len().checked_sub(usize::from(*padding))?];
    }
    if frame.has(PRIORITY) { payload.get(PRIORITY_BYTES..) } else { Some(payload) }
}

/// Replaces an invalid `:authority`, and returns true if there was one. The field is not removed, so that the
/// server still rejects a block that repeats or misplaces it.
fn replace_authority(fields: &mut [HeaderField]) -> bool {
    // The authority of CONNECT is its target, so it has to be valid.
    if fields.iter().any(|field| field.name == b":method" && field.value == b"CONNECT") {
        return false;
    }
    let mut is_changed = false;
    for field in fields {
        if field.name == b":authority" && Authority::try_from(field.value.as_slice()).is_err() {
            field.value = REPLACEMENT.into();
            is_changed = true;
        }
    }
    is_changed
}

/// Returns the frames of a header block with these fields, for the stream of the client's frame `first`.
fn encode_block(first: FrameHeader, mut fields: Vec<HeaderField>) -> Bytes {
    // The encoder writes a sensitive field as a literal that enters no table.
    fields.iter_mut().for_each(|field| field.sensitive = true);
    let mut encoder = HpackEncoder::new();
    encoder.set_huffman(false);
    let block = encoder.encode(&fields);

    let mut output = Vec::with_capacity(HEADER_BYTES + block.len());
    let mut rest = block.as_slice();
    let mut frame = FrameHeader { flags: first.flags & END_STREAM, ..first };
    loop {
        let (fragment, after) = rest.split_at(rest.len().min(PAYLOAD_BYTES_MAX));
        let flags = if after.is_empty() { frame.flags | END_HEADERS } else { frame.flags };
        FrameHeader { length: fragment.len(), flags, ..frame }.encode(&mut output);
        output.extend_from_slice(fragment);
        if after.is_empty() {
            return output.into();
        }
        rest = after;
        frame = FrameHeader { kind: CONTINUATION, flags: 0, ..first };
    }
}

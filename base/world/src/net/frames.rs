//! The framing of HTTP/2 (RFC 9113, 4.1), as far as a listener needs it beside hyper.
//!
//! ```text
//!   frame = length (3 bytes) | kind (1) | flags (1) | stream (4) | payload (length)
//! ```

/// First bytes that a client sends on an HTTP/2 connection.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const HEADER_BYTES: usize = 9;
/// Largest payload of a frame that our servers accept. It is the protocol's default.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16 << 10;

// Kinds of frames.
pub(super) const HEADERS: u8 = 0x1;
pub(super) const CONTINUATION: u8 = 0x9;

// Flags of those two kinds.
pub(super) const END_STREAM: u8 = 0x1;
pub(super) const END_HEADERS: u8 = 0x4;
pub(super) const PADDED: u8 = 0x8;
pub(super) const PRIORITY: u8 = 0x20;

/// The bytes before a frame's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub length: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
}

impl FrameHeader {
    pub fn decode(bytes: [u8; HEADER_BYTES]) -> FrameHeader {
        const RESERVED_BIT: u32 = 1 << 31;
        let [high, middle, low, kind, flags, stream @ ..] = bytes;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        FrameHeader { length, kind, flags, stream: u32::from_be_bytes(stream) & !RESERVED_BIT }
    }

    pub fn encode(self, output: &mut Vec<u8>) {
        output.extend_from_slice(&(self.length as u32).to_be_bytes()[1..]);
        output.extend_from_slice(&[self.kind, self.flags]);
        output.extend_from_slice(&self.stream.to_be_bytes());
    }

    pub fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// Position in a stream of frames. The listener gives a frame of any kind the deadline of a request's head.
#[derive(Default)]
pub(super) struct FramePosition {
    header: [u8; HEADER_BYTES],
    header_bytes: u8,
    payload_left: u32,
    /// True while a request's head continues in another frame.
    continues: bool,
}

impl FramePosition {
    /// Returns true if the client has begun a frame or a request's head and has not finished it.
    pub fn is_owed(&self) -> bool {
        self.header_bytes > 0 || self.payload_left > 0 || self.continues
    }

    /// Advances over these bytes. Returns true if they passed a position at which nothing is owed.
    pub fn arrived(&mut self, mut bytes: &[u8]) -> bool {
        let mut has_ended = false;
        loop {
            let skipped = bytes.len().min(self.payload_left as usize);
            self.payload_left -= skipped as u32;
            has_ended |= !self.is_owed();
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return has_ended };
            self.header[usize::from(self.header_bytes)] = *byte;
            self.header_bytes = (self.header_bytes + 1) % HEADER_BYTES as u8;
            bytes = rest;
            if self.header_bytes == 0 {
                let frame = FrameHeader::decode(self.header);
                self.payload_left = frame.length as u32;
                self.continues = matches!(frame.kind, HEADERS | CONTINUATION) && !frame.has(END_HEADERS);
            }
        }
    }
}

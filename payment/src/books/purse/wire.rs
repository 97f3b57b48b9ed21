//! Reads and writes the fields of purses and their commands. Numbers are big-endian.
//!
//! Invariant: a read beyond the end returns `None`, and never panics.

use ticket::money::Fen;
use world::UnixMs;

/// The bytes that are still to be read.
pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn array<const LEN: usize>(&mut self) -> Option<[u8; LEN]> {
        let (field, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*field)
    }

    pub fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub fn fen(&mut self) -> Option<Fen> {
        self.u64().map(Fen::new)
    }

    pub fn time(&mut self) -> Option<UnixMs> {
        self.u64().map(UnixMs)
    }

    pub fn flag(&mut self) -> Option<bool> {
        self.u8().filter(|flag| *flag <= 1).map(|flag| flag == 1)
    }

    /// Reads UTF-8 that follows its length.
    pub fn text(&mut self) -> Option<&'a str> {
        let length = self.u16()?;
        let (text, rest) = self.0.split_at_checked(usize::from(length))?;
        self.0 = rest;
        str::from_utf8(text).ok()
    }

    /// Returns `value` if nothing is left to read.
    pub fn end<T>(self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }
}

/// The bytes that were written so far.
#[derive(Default)]
pub(crate) struct Writer(pub Vec<u8>);

impl Writer {
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub fn u8(&mut self, number: u8) {
        self.0.push(number);
    }

    pub fn u16(&mut self, number: u16) {
        self.bytes(&number.to_be_bytes());
    }

    pub fn u64(&mut self, number: u64) {
        self.bytes(&number.to_be_bytes());
    }

    pub fn fen(&mut self, amount: Fen) {
        self.u64(amount.get());
    }

    pub fn time(&mut self, at: UnixMs) {
        self.u64(at.0);
    }

    pub fn count(&mut self, count: usize) {
        self.u16(u16::try_from(count).expect("lists and texts of a purse are bounded"));
    }

    pub fn text(&mut self, text: &str) {
        self.count(text.len());
        self.bytes(text.as_bytes());
    }
}

//! The fields of purses and their commands that are more than a number. Numbers are big-endian.
//!
//! Invariant: a read beyond the end returns `None`, and never panics.

use bytes::{Buf, BufMut};
use ticket::money::Fen;
use world::UnixMs;

pub(super) fn get_array<const LEN: usize>(bytes: &mut &[u8]) -> Option<[u8; LEN]> {
    let mut field = [0; LEN];
    bytes.try_copy_to_slice(&mut field).ok()?;
    Some(field)
}

pub(super) fn get_fen(bytes: &mut &[u8]) -> Option<Fen> {
    bytes.try_get_u64().ok().map(Fen::new)
}

pub(super) fn get_time(bytes: &mut &[u8]) -> Option<UnixMs> {
    bytes.try_get_u64().ok().map(UnixMs)
}

pub(super) fn get_flag(bytes: &mut &[u8]) -> Option<bool> {
    match bytes.try_get_u8().ok()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

/// Reads UTF-8 that follows its length.
pub(super) fn get_text<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    str::from_utf8(bytes.split_off(..length)?).ok()
}

pub(super) fn put_count(bytes: &mut Vec<u8>, count: usize) {
    bytes.put_u16(u16::try_from(count).expect("lists and texts of a purse are bounded"));
}

pub(crate) fn put_text(bytes: &mut Vec<u8>, text: &str) {
    put_count(bytes, text.len());
    bytes.put_slice(text.as_bytes());
}

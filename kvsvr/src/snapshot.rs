//! The file format for the whole state of a group.
//!
//! ```text
//!   "hongbaoK" | format u8 = 1 | revision i64 | pair* | end | zeros up to a multiple of 512 | SHA-256
//!   pair   1 | key length u32 | value length u32 | key | value
//!   end    0 | pairs u64
//! ```
//!
//! etcdctl requires the padding and the digest. It cannot read the rest, which is not a bbolt database. The
//! revision is the control group's, and 0 for other groups.
//!
//! Invariant: if a file is read without an error, its digest, end marker and pair count are correct. Reader
//! and writer stream the file, so their memory is bounded by one pair and a small buffer.

use std::io::{self, Read};
use std::ops::ControlFlow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use replica::engine::{EngineError, Visit};
use sha2::{Digest, Sha256};

const MAGIC: &[u8; 8] = b"hongbaoK";
pub const FORMAT: u8 = 1;
const HEAD_BYTES: usize = MAGIC.len() + 1 + 8;
/// Bytes of a pair before its key, and of the end.
const MARK_BYTES: usize = 9;
const BLOCK_BYTES: usize = 512;
const DIGEST_BYTES: usize = 32;
const PIECE_BYTES: usize = 64 * 1024;

/// A callback that receives the chunks of a file. It returns false to stop the writer.
pub type Sink<'s> = &'s mut (dyn FnMut(Bytes) -> bool + 's);

struct Writer<'s> {
    buffer: BytesMut,
    digest: Sha256,
    written: usize,
    wanted: bool,
    sink: Sink<'s>,
}

impl Writer<'_> {
    fn send(&mut self) {
        let piece = self.buffer.split().freeze();
        self.digest.update(&piece);
        self.written += piece.len();
        self.wanted = self.wanted && (self.sink)(piece);
    }
}

/// Writes a snapshot to `sink` in chunks. `scan` supplies the pairs.
pub fn write(
    revision: i64,
    sink: Sink<'_>,
    scan: impl FnOnce(Visit<'_>) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let mut writer =
        Writer { buffer: BytesMut::new(), digest: Sha256::new(), written: 0, wanted: true, sink };
    writer.buffer.put_slice(MAGIC);
    writer.buffer.put_u8(FORMAT);
    writer.buffer.put_i64(revision);
    let mut pairs = 0u64;
    scan(&mut |key, value| {
        pairs += 1;
        writer.buffer.put_u8(1);
        writer.buffer.put_u32(u32::try_from(key.len()).expect("keys are smaller than 4 GiB"));
        writer.buffer.put_u32(u32::try_from(value.len()).expect("values are smaller than 4 GiB"));
        writer.buffer.put_slice(key);
        writer.buffer.put_slice(value);
        if writer.buffer.len() >= PIECE_BYTES {
            writer.send();
        }
        if writer.wanted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if !writer.wanted {
        return Ok(());
    }
    writer.buffer.put_u8(0);
    writer.buffer.put_u64(pairs);
    let length = writer.written + writer.buffer.len();
    writer.buffer.put_bytes(0, length.next_multiple_of(BLOCK_BYTES) - length);
    writer.send();
    let digest = writer.digest.clone().finalize();
    (writer.sink)(Bytes::copy_from_slice(&digest));
    Ok(())
}

/// A reader of one or more concatenated snapshots. A snapshot's pairs are valid only after it has been read
/// to its end without an error.
pub struct Reader<R> {
    source: R,
    digest: Sha256,
    length: usize,
    pairs: u64,
    is_over: bool,
}

fn wrong(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

impl<R: Read> Reader<R> {
    pub fn new(source: R) -> Reader<R> {
        Reader { source, digest: Sha256::new(), length: 0, pairs: 0, is_over: true }
    }

    /// Starts the next snapshot and returns its revision. All pairs of the previous one must have been read.
    pub fn begin(&mut self) -> io::Result<i64> {
        assert!(self.is_over, "a file is read to its end before the next one");
        self.digest = Sha256::new();
        self.length = 0;
        self.pairs = 0;
        let mut head = self.read_bytes(HEAD_BYTES)?;
        if head.split_to(MAGIC.len()) != MAGIC[..] {
            return Err(wrong("the file is not a KvSvr snapshot"));
        }
        let format = head.get_u8();
        if format != FORMAT {
            return Err(wrong(format!(
                "the snapshot has format {format}, but this release reads format {FORMAT}"
            )));
        }
        self.is_over = false;
        Ok(head.get_i64())
    }

    /// Returns an error if more data follows.
    pub fn end(&mut self) -> io::Result<()> {
        match self.source.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(wrong("the snapshot ends but more follows; the file may be another kind of snapshot")),
        }
    }

    fn read_bytes(&mut self, length: usize) -> io::Result<Bytes> {
        // Grows with what is there: a damaged length asks for up to 4 GiB.
        let mut bytes = Vec::new();
        self.source.by_ref().take(length as u64).read_to_end(&mut bytes)?;
        if bytes.len() < length {
            return Err(wrong("the snapshot is cut off, or a length in it was altered"));
        }
        self.digest.update(&bytes);
        self.length += length;
        Ok(bytes.into())
    }

    fn read_pair(&mut self) -> io::Result<Option<(Bytes, Bytes)>> {
        let mut mark = self.read_bytes(MARK_BYTES)?;
        if mark.get_u8() == 1 {
            let [key, value] = [mark.get_u32(), mark.get_u32()].map(|length| length as usize);
            self.pairs += 1;
            return Ok(Some((self.read_bytes(key)?, self.read_bytes(value)?)));
        }
        let count = mark.get_u64();
        self.read_bytes(self.length.next_multiple_of(BLOCK_BYTES) - self.length)?;
        let expected = self.digest.clone().finalize();
        if self.read_bytes(DIGEST_BYTES)? != expected[..] {
            return Err(wrong("the snapshot's digest does not match, so the file was damaged or altered"));
        }
        if count != self.pairs {
            return Err(wrong(format!("the snapshot holds {} pairs but declares {count}", self.pairs)));
        }
        Ok(None)
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = io::Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<io::Result<(Bytes, Bytes)>> {
        if self.is_over {
            return None;
        }
        let pair = self.read_pair().transpose();
        self.is_over = !matches!(pair, Some(Ok(_)));
        pair
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_of(pairs: &[(&str, Vec<u8>)]) -> Vec<u8> {
        let mut file = Vec::new();
        let mut sink = |piece: Bytes| {
            file.extend_from_slice(&piece);
            true
        };
        let written = write(7, &mut sink, |visit| {
            assert!(pairs.iter().all(|(key, value)| visit(key.as_bytes(), value).is_continue()));
            Ok(())
        });
        written.expect("memory does not fail");
        file
    }

    fn read(file: &[u8]) -> io::Result<(i64, Vec<(Bytes, Bytes)>)> {
        let mut reader = Reader::new(file);
        let revision = reader.begin()?;
        let pairs = reader.by_ref().collect::<io::Result<_>>()?;
        reader.end()?;
        Ok((revision, pairs))
    }

    #[test]
    fn a_snapshot_reads_back_as_what_was_written_and_has_the_length_etcdctl_wants() {
        for len in [0, 1, 479, 480, 481, 100_000] {
            let file = file_of(&[("a", vec![1; len]), ("b", vec![2; 3])]);
            assert_eq!(file.len() % 512, 32, "with a value of {len} bytes");
            let (revision, pairs) = read(&file).expect("a whole file");
            assert_eq!(revision, 7);
            let expected: Vec<(Bytes, Bytes)> =
                vec![("a".into(), vec![1; len].into()), ("b".into(), vec![2; 3].into())];
            assert_eq!(pairs, expected);
        }
    }

    #[test]
    fn a_snapshot_that_is_cut_or_altered_is_refused() {
        let file = file_of(&[("a", vec![1; 2_000])]);
        for place in [0, 8, 17, 20, 600, file.len() - 1] {
            let mut altered = file.clone();
            altered[place] ^= 1;
            assert!(read(&altered).is_err(), "byte {place} may not change");
        }
        for length in [0, 100, file.len() - 512, file.len() - 1] {
            assert!(read(&file[..length]).is_err(), "{length} bytes");
        }
        assert!(read(&[&file[..], b"x"].concat()).is_err(), "something follows");
    }
}

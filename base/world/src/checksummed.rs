//! Small documents that a node writes for itself and trusts at its next start: a line of JSON and a checksum.
//!
//! ```text
//!   {"format":2,"node":"a1","disk":"…","starts":7}
//!   "9f86d081884c7d65a1b2c3d4e5f60718"                first 16 bytes of BLAKE3(context | line), hex
//! ```
//! One flipped bit can leave valid JSON with another meaning. Both lines are JSON, so that people and their
//! tools can still read the file. The checksum uses no secret, so it does not detect deliberate changes.
//!
//! Invariant: [`open`] returns exactly what [`seal`] was given.

const CHECK_DIGITS: usize = 32;

/// The document differs from what was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its checksum does not match, so the file is damaged")]
pub struct CheckError;

fn check_of(context: &str, line: &[u8]) -> String {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(line);
    let mut digits = hasher.finalize().to_hex().to_string();
    digits.truncate(CHECK_DIGITS);
    digits
}

/// Returns the bytes of a file that holds this line. `context` separates kinds of documents.
pub fn seal(context: &str, line: &[u8]) -> Vec<u8> {
    assert!(!line.contains(&b'\n'), "a document is one line");
    let check = check_of(context, line);
    [line, b"\n\"", check.as_bytes(), b"\"\n"].concat()
}

/// Returns the line that [`seal`] has written.
pub fn open<'a>(context: &str, bytes: &'a [u8]) -> Result<&'a [u8], CheckError> {
    let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if bytes == seal(context, line) { Ok(line) } else { Err(CheckError) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTEXT: &str = "hongbao test 2026";

    #[test]
    fn the_layout_is_frozen() {
        let sealed = seal(CONTEXT, b"{\"a\":1}");
        let text = String::from_utf8(sealed.clone()).expect("text");
        assert_eq!(text, "{\"a\":1}\n\"49d186be0263da83f45b00411f54ed85\"\n");
        assert_eq!(open(CONTEXT, &sealed), Ok(&b"{\"a\":1}"[..]));
    }

    #[test]
    fn no_flipped_bit_and_no_lost_end_is_taken_for_what_was_written() {
        let sealed = seal(CONTEXT, b"{\"starts\":4,\"marked\":4}");
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(CONTEXT, &flipped), Err(CheckError), "bit {bit}");
        }
        for length in 0..sealed.len() {
            assert_eq!(open(CONTEXT, &sealed[..length]), Err(CheckError), "{length} bytes");
        }
        assert_eq!(open("hongbao other 2026", &sealed), Err(CheckError), "another kind of document");
    }
}

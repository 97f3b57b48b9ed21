//! A BLAKE3 digest as a value: 32 bytes, 64 hex digits as text. `b3sum` prints the same.

use serde::{Deserialize, Serialize};

use crate::limits::DIGEST_LEN;
use crate::text::hex_text;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(pub [u8; DIGEST_LEN]);

impl Digest {
    pub fn of(bytes: &[u8]) -> Digest {
        blake3::hash(bytes).into()
    }
}

impl From<blake3::Hash> for Digest {
    fn from(hash: blake3::Hash) -> Digest {
        Digest(*hash.as_bytes())
    }
}

/// Compares two byte strings in constant time.
pub fn equal(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |found, (a, b)| found | (a ^ b)) == 0
}

hex_text!(Digest, "digest: write 64 lower-case hex digits");

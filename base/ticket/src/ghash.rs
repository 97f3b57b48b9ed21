//! GHASH, the hash of AES-GCM, over blocks that are big-endian numbers.
//!
//! GHASH is POLYVAL with the bytes reversed (RFC 8452, appendix A). Reversing an integer's bytes is nearly
//! free.

use aes::cipher::BlockCipherEncrypt;
use aes::{Aes256Enc, Block};
use polyval::Polyval;
use polyval::hazmat::FieldElement;
use polyval::universal_hash::UniversalHash;
use zeroize::Zeroize;

pub(crate) struct Ghash(Polyval);

impl Ghash {
    /// Returns the hash that AES-GCM uses under the key of `aes`.
    pub(crate) fn new(aes: &Aes256Enc) -> Ghash {
        let mut key = Block::default();
        aes.encrypt_block(&mut key);
        key = FieldElement::from(key).reverse().mulx().into();
        let hash = Ghash(Polyval::new(&key));
        key.as_mut_slice().zeroize();
        hash
    }

    /// Hashes a message. Leading zero blocks do not change the result.
    #[inline(always)]
    pub(crate) fn of<const N: usize>(&self, message: [u128; N]) -> u128 {
        let mut hash = self.0.clone();
        hash.update(&message.map(|block| block.to_le_bytes().into()));
        u128::from_le_bytes(hash.finalize().into())
    }
}

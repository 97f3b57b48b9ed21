//! Serials: a secret permutation of 48-bit numbers.
//!
//! Packets are numbered densely, file after file. Every record shows its serial unencrypted, so a dense
//! number would reveal how many packets there are. A Feistel network of six rounds hides it:
//! ```text
//!   dense number = left 24 | right 24
//!   round r:  left, right = right, left ^ (SipHash-1-3(key, r << 32 | right) & 0xffffff)
//! ```
//! Invariant: [`Permutation::invert`] undoes [`Permutation::apply`]. So serials of one build are unique,
//! and a holder of the build's secret finds a duplicate in a file without looking at any other file.

use multiversion::multiversion;
use ticket::id::SERIAL_MAX;

const HALF_BITS: u32 = 24;
const HALF_MASK: u64 = (1 << HALF_BITS) - 1;
const ROUNDS: u64 = 6;
/// Numbers that go through the rounds together; their halves stay in the nearest cache.
const AT_ONCE: usize = 64;
const CONTEXT: &str = "hongbao 2026 serial map v1";

#[derive(Clone, Copy)]
pub(crate) struct Permutation([u64; 2]);

impl Permutation {
    pub fn new(secret: &[u8], build: ticket::id::BuildId) -> Permutation {
        let mut hasher = blake3::Hasher::new_derive_key(CONTEXT);
        hasher.update(&build.0).update(secret);
        let derived = *hasher.finalize().as_bytes();
        let word = |at: usize| u64::from_le_bytes(derived[at..at + 8].try_into().expect("eight of 32 bytes"));
        Permutation([word(0), word(8)])
    }

    pub fn apply(self, numbers: &mut [u64]) {
        for part in numbers.chunks_mut(AT_ONCE) {
            by_halves(part, |lefts, rights| {
                for round in 0..ROUNDS {
                    mix(self.0, round, lefts, rights);
                    lefts.swap_with_slice(rights);
                }
            });
        }
    }

    pub fn invert(self, serials: &mut [u64]) {
        for part in serials.chunks_mut(AT_ONCE) {
            by_halves(part, |lefts, rights| {
                for round in (0..ROUNDS).rev() {
                    lefts.swap_with_slice(rights);
                    mix(self.0, round, lefts, rights);
                }
            });
        }
    }
}

fn by_halves(numbers: &mut [u64], rounds: impl FnOnce(&mut [u64], &mut [u64])) {
    assert!(numbers.iter().all(|number| *number <= SERIAL_MAX), "a number is wider than 48 bits");
    let mut halves = [[0u64; AT_ONCE]; 2];
    let [lefts, rights] = halves.each_mut().map(|half| &mut half[..numbers.len()]);
    for ((number, left), right) in numbers.iter().zip(&mut *lefts).zip(&mut *rights) {
        *left = *number >> HALF_BITS;
        *right = *number & HALF_MASK;
    }
    rounds(lefts, rights);
    for ((number, left), right) in numbers.iter_mut().zip(lefts).zip(rights) {
        *number = *left << HALF_BITS | *right;
    }
}

/// Adds the round function of each right half, 24 bits of SipHash-1-3 over one word, to its left half.
///
/// Compiled once for each set of instructions named here, and once for every processor; the first call
/// chooses. A round waits for the one before it, but the lanes of a vector are different numbers.
#[multiversion(targets("x86_64+avx512f", "x86_64+avx2"))]
fn mix([k0, k1]: [u64; 2], round: u64, lefts: &mut [u64], rights: &[u64]) {
    for (left, right) in lefts.iter_mut().zip(rights) {
        let mut v = [
            k0 ^ 0x736f_6d65_7073_6575,
            k1 ^ 0x646f_7261_6e64_6f6d,
            k0 ^ 0x6c79_6765_6e65_7261,
            k1 ^ 0x7465_6462_7974_6573,
        ];
        // The message is one word; the second holds its length, eight, as SipHash demands.
        for word in [round << 32 | right, 8 << 56] {
            v[3] ^= word;
            sip_round(&mut v);
            v[0] ^= word;
        }
        v[2] ^= 0xff;
        for _ in 0..3 {
            sip_round(&mut v);
        }
        *left ^= (v[0] ^ v[1] ^ v[2] ^ v[3]) & HALF_MASK;
    }
}

/// One round of SipHash (Aumasson and Bernstein 2012).
#[inline]
fn sip_round(v: &mut [u64; 4]) {
    v[0] = v[0].wrapping_add(v[1]);
    v[1] = v[1].rotate_left(13) ^ v[0];
    v[0] = v[0].rotate_left(32);
    v[2] = v[2].wrapping_add(v[3]);
    v[3] = v[3].rotate_left(16) ^ v[2];
    v[0] = v[0].wrapping_add(v[3]);
    v[3] = v[3].rotate_left(21) ^ v[0];
    v[2] = v[2].wrapping_add(v[1]);
    v[1] = v[1].rotate_left(17) ^ v[2];
    v[2] = v[2].rotate_left(32);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ticket::id::BuildId;

    fn map() -> Permutation {
        Permutation::new(b"secret", BuildId([7; 16]))
    }

    fn serials(map: Permutation, numbers: impl Iterator<Item = u64>) -> Vec<u64> {
        let mut numbers: Vec<u64> = numbers.collect();
        map.apply(&mut numbers);
        numbers
    }

    /// Computed by another program from the description above.
    const GOLDEN: [u64; 3] = [0xee62_0c1a_a8b6, 0x98b6_90b6_92bd, 0x663a_df5b_63cd];

    #[test]
    fn serials_are_frozen_and_another_build_has_others() {
        assert_eq!(serials(map(), [0, 1, SERIAL_MAX].into_iter()), GOLDEN);
        let other = Permutation::new(b"secret", BuildId([8; 16]));
        assert_ne!(serials(other, 1..2), GOLDEN[1..2]);
    }

    #[test]
    fn a_number_has_the_same_serial_alone_and_among_others() {
        // Alone it passes through no vector, so this compares the vectors with plain arithmetic.
        let numbers = (0..3 * AT_ONCE as u64 + 7).map(|number| number * 0x1_0001_0001 % SERIAL_MAX);
        let alone: Vec<u64> =
            numbers.clone().flat_map(|number| serials(map(), [number].into_iter())).collect();
        assert_eq!(serials(map(), numbers), alone);
    }

    proptest! {
        #[test]
        fn numbers_come_back_from_their_serials(numbers in proptest::collection::vec(0..=SERIAL_MAX, 0..200)) {
            let mut mapped = serials(map(), numbers.iter().copied());
            prop_assert!(mapped.iter().all(|serial| *serial <= SERIAL_MAX));
            map().invert(&mut mapped);
            prop_assert_eq!(mapped, numbers);
        }
    }
}

//! LightMAC (ISO/IEC 29192-6) with AES-256 and 8-bit counters, for short messages.
//!
//! ```text
//!   tag = E2( E1(1 | bytes 0..15) ^ E1(2 | 15..30) ^ ... ^ (the last 1 to 15 bytes | 0x80 | zeros) )
//! ```
//! LightMAC needs no nonce. The parts are encrypted in parallel, so a tag takes the time of two AES blocks
//! whatever the length of the message.
//!
//! Invariant: all messages under one pair of keys have the same length, so none is a prefix of another.

use aes::cipher::{BlockCipherEncrypt, KeyInit};
use aes::{Aes256Enc, Block};

/// Bytes of the message in a block, beside its counter.
const PART_LEN: usize = 15;
const PARTS_MAX: usize = 3;

pub struct LightMac {
    parts: Aes256Enc,
    sum: Aes256Enc,
}

impl LightMac {
    /// Takes two independent keys.
    pub fn new([parts, sum]: [&[u8; 32]; 2]) -> LightMac {
        LightMac { parts: Aes256Enc::new(parts.into()), sum: Aes256Enc::new(sum.into()) }
    }

    #[inline]
    pub fn tag<const N: usize>(&self, message: &[u8; N]) -> [u8; 16] {
        const { assert!(0 < N, "a message of 1 to 60 bytes") };
        const { assert!(N <= (PARTS_MAX + 1) * PART_LEN, "a message of 1 to 60 bytes") };
        let (parts, rest) = message.split_at((N - 1) / PART_LEN * PART_LEN);
        let mut blocks = [Block::default(); PARTS_MAX];
        let blocks = &mut blocks[..parts.len() / PART_LEN];
        for ((counter, block), part) in (1..).zip(&mut *blocks).zip(parts.chunks_exact(PART_LEN)) {
            block[0] = counter;
            block[1..].copy_from_slice(part);
        }
        let mut sum = Block::default();
        sum[..rest.len()].copy_from_slice(rest);
        sum[rest.len()] = 0x80;
        self.parts.encrypt_blocks(blocks);
        for block in blocks {
            sum.iter_mut().zip(block).for_each(|(sum, byte)| *sum ^= *byte);
        }
        self.sum.encrypt_block(&mut sum);
        sum.into()
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use world::Clock;
    use world::clock::SystemClock;

    use super::*;

    /// Guards the pin of the crate `aes`. With VAES, version 0.9.4 widens all round keys in every call, which
    /// takes as long as 15 blocks, and a winning shake makes several short calls. The slowdown shows only on
    /// processors with AVX-512.
    #[test]
    #[ignore = "bench: real time"]
    fn bench_a_call_of_the_cipher_costs_little_beside_its_block() {
        let aes = Aes256Enc::new(&[7; 32].into());
        let clock = SystemClock::new();
        let mut blocks = [Block::default(); 960];
        let [apart, together] = [1, blocks.len()].map(|at_once| {
            let round = |_| {
                let began = clock.uptime();
                black_box(&mut blocks).chunks_mut(at_once).for_each(|blocks| aes.encrypt_blocks(blocks));
                clock.uptime() - began
            };
            (0..1_000).map(round).min().expect("there are rounds")
        });
        assert!(apart < 8 * together, "{apart:?} one by one, {together:?} in one call");
    }
}

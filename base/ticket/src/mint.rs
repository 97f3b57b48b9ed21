//! Minting turns amounts into records. Only the planning machine enables this module.
//!
//! Invariant: every sealed record is payable. Its amount is at least 1 fen and fits 24 bits, and its serial
//! fits 48 bits. A violation is a bug in the plan and stops the build.

pub use crate::cipher::Draft;
use crate::cipher::RecordCipher;
use crate::id::{BatchId, BuildId, FileNo, KeyId, SERIAL_MAX, SlotNo};
use crate::keys::BuildSecret;
use crate::limits::{AMOUNT_FEN_MAX, RECORD_LEN};
use crate::money::Fen;
use crate::record::{Flags, Position, Record};

impl Draft {
    /// Returns the packet for this index of a file. Panics unless the amount is positive and fits 24 bits,
    /// and the serial fits 48 bits.
    #[inline]
    pub fn new(index: u32, serial: u64, amount: Fen, flags: Flags) -> Draft {
        assert!(!amount.is_zero(), "a packet of nothing");
        assert!(amount.get() <= AMOUNT_FEN_MAX, "{amount} yuan is too much for one packet");
        assert!(serial <= SERIAL_MAX, "serial {serial} is wider than 48 bits");
        let [_, _, _, _, _, a0, a1, a2] = amount.get().to_be_bytes();
        Draft { index, serial, secret: [a0, a1, a2, flags.bits()] }
    }
}

pub struct RecordSealer {
    cipher: RecordCipher,
}

impl RecordSealer {
    /// Creates a sealer for one data key. This costs as much as sealing a few hundred records, so reuse it.
    pub fn new(secret: &BuildSecret, build: BuildId, key: KeyId) -> RecordSealer {
        RecordSealer { cipher: RecordCipher::new(&secret.data_key(build, key), build, key) }
    }

    pub fn key(&self) -> KeyId {
        self.cipher.key()
    }

    /// Seals one packet. The same (batch, serial) must never be sealed with another amount or position.
    pub fn seal(&self, at: Position, batch: BatchId, serial: u64, amount: Fen, flags: Flags) -> Record {
        let mut sealed = Record([0; RECORD_LEN]);
        self.seal_all(
            (at.slot, at.file),
            batch,
            &[Draft::new(at.index, serial, amount, flags)],
            |_, record| sealed = record,
        );
        sealed
    }

    /// Seals many packets of one file and batch, at a tenth of the cost of sealing each alone. `put` receives
    /// each record with its index, in order.
    #[inline]
    pub fn seal_all(
        &self,
        file: (SlotNo, FileNo),
        batch: BatchId,
        drafts: &[Draft],
        mut put: impl FnMut(u32, Record),
    ) {
        let [k0, k1] = self.key().0.to_be_bytes();
        let [b0, b1] = batch.0.to_be_bytes();
        self.cipher.seal(file, batch, drafts, |at, secret, tag| {
            let mut bytes = [0u8; RECORD_LEN];
            bytes[..4].copy_from_slice(&[k0, k1, b0, b1]);
            bytes[4..10].copy_from_slice(&drafts[at].serial.to_be_bytes()[2..]);
            bytes[10..14].copy_from_slice(&secret);
            bytes[14..].copy_from_slice(&tag);
            put(drafts[at].index, Record(bytes));
        });
    }
}

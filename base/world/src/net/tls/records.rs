//! Records of TLS 1.3 after the handshake (RFC 8446: 4.6, 5 and 6). Pure.
//!
//! rustls derives the keys, and seals and opens each record. Here records are counted and told apart: its own code for
//! that takes four times as long as the cipher for a shake (docs/adr/0070).
//!
//! Invariant: no number is used twice under one key, and no key for more records than its suite allows.
//!
//! Not here: the end of a connection at its first error (`stream`).

use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, Iv, MessageDecrypter, MessageEncrypter, OutboundChunks,
    OutboundPlainMessage,
};
use rustls::kernel::KernelConnection;
use rustls::{
    AlertDescription, ConnectionTrafficSecrets, ContentType, Error, ExtractedSecrets, ProtocolVersion, Side,
    Tls13CipherSuite,
};

/// Most plaintext in one record.
pub(super) const PLAIN_BYTES_MAX: usize = 16 << 10;
/// Longest record, with its head.
pub(super) const RECORD_BYTES_MAX: usize = HEAD_BYTES + PLAIN_BYTES_MAX + 256;
/// Longest message of a handshake, as in rustls.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 10;
const HEAD_BYTES: usize = 5;
/// Type and version in the head of every record.
const PROTECTED: [u8; 3] = [23, 3, 3];
/// Records in a row that may carry no data: each costs a processor time, and no limit of calls counts it.
const EMPTY_MAX: u32 = 32;
const NEW_SESSION_TICKET: u8 = 4;
const KEY_UPDATE: u8 = 24;
const CLOSE_NOTIFY: u8 = 0;
const USER_CANCELED: u8 = 90;

/// Returns the length of the record that these bytes begin with, its head included; `None` until that has come.
pub(super) fn record_length(bytes: &[u8]) -> Option<usize> {
    let [.., high, low] = *bytes.first_chunk::<HEAD_BYTES>()?;
    Some(HEAD_BYTES + usize::from(u16::from_be_bytes([high, low])))
}

/// Reason why a connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub(super) enum Alert {
    #[error("TLS: the other end has broken the protocol ({0:?})")]
    Raised(AlertDescription),
    #[error("TLS: received fatal alert: {0:?}")]
    Received(AlertDescription),
}

const UNEXPECTED: Alert = Alert::Raised(AlertDescription::UnexpectedMessage);
const INTERNAL: Alert = Alert::Raised(AlertDescription::InternalError);

/// Both directions of one connection.
pub(super) struct Records<Data> {
    decrypter: Box<dyn MessageDecrypter>,
    encrypter: Box<dyn MessageEncrypter>,
    /// Records under the present keys.
    received: u64,
    sent: u64,
    /// Number of the record that has to announce the next key.
    update_at: u64,
    empty: u32,
    /// True once the other end has said that it sends nothing more.
    pub is_closed: bool,
    pub has_ticket: bool,
    side: Side,
    /// Beginning of a message that goes on in the next record.
    message: Vec<u8>,
    suite: &'static Tls13CipherSuite,
    schedule: Box<KernelConnection<Data>>,
}

fn parts(secrets: ConnectionTrafficSecrets) -> Result<(AeadKey, Iv), Alert> {
    match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv }
        | ConnectionTrafficSecrets::Aes256Gcm { key, iv }
        | ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => Ok((key, iv)),
        _ => Err(INTERNAL),
    }
}

impl<Data> Records<Data> {
    /// Goes on where a handshake has ended.
    pub fn new(
        side: Side,
        secrets: ExtractedSecrets,
        schedule: KernelConnection<Data>,
    ) -> Result<Self, Alert> {
        let suite = schedule.negotiated_cipher_suite().tls13().ok_or(INTERNAL)?;
        let ExtractedSecrets { rx: (received, rx), tx: (sent, tx) } = secrets;
        let (rx, tx) = (parts(rx)?, parts(tx)?);
        Ok(Records {
            decrypter: suite.aead_alg.decrypter(rx.0, rx.1),
            encrypter: suite.aead_alg.encrypter(tx.0, tx.1),
            received,
            sent,
            update_at: suite.common.confidentiality_limit - 1,
            empty: 0,
            is_closed: false,
            has_ticket: false,
            side,
            message: Vec::new(),
            suite,
            schedule: Box::new(schedule),
        })
    }

    /// Opens the whole records that `bytes` begin with, in place, and hands on their data. Returns the bytes that have to
    /// be shown again, with what follows them.
    pub fn receive<'b>(
        &mut self,
        mut bytes: &'b mut [u8],
        mut take: impl FnMut(&[u8]),
    ) -> Result<&'b [u8], Alert> {
        while let Some(length) = record_length(bytes).filter(|_| !self.is_closed) {
            if !bytes.starts_with(&PROTECTED) {
                return Err(UNEXPECTED);
            }
            if RECORD_BYTES_MAX < length {
                return Err(Alert::Raised(AlertDescription::RecordOverflow));
            }
            if bytes.len() < length {
                break;
            }
            let (record, rest) = bytes.split_at_mut(length);
            take(self.open(&mut record[HEAD_BYTES..])?);
            bytes = rest;
        }
        Ok(if self.is_closed { &[] } else { bytes })
    }

    /// Returns the data of a record, if it has any.
    fn open<'b>(&mut self, sealed: &'b mut [u8]) -> Result<&'b [u8], Alert> {
        let sealed =
            InboundOpaqueMessage::new(ContentType::ApplicationData, ProtocolVersion::TLSv1_2, sealed);
        let opened = self.decrypter.decrypt(sealed, self.received).map_err(|error| match error {
            Error::DecryptError => Alert::Raised(AlertDescription::BadRecordMac),
            Error::PeerSentOversizedRecord => Alert::Raised(AlertDescription::RecordOverflow),
            _ => UNEXPECTED,
        })?;
        self.received += 1;
        match (opened.typ, opened.payload) {
            (ContentType::Handshake, part @ [_, ..]) => self.read_messages(part)?,
            // Nothing may stand between the parts of a message.
            _ if !self.message.is_empty() => return Err(UNEXPECTED),
            (ContentType::ApplicationData, data @ [_, ..]) => {
                self.empty = 0;
                return Ok(data);
            }
            (ContentType::ApplicationData, []) | (ContentType::Alert, [_, USER_CANCELED]) => {}
            (ContentType::Alert, [_, CLOSE_NOTIFY]) => self.is_closed = true,
            (ContentType::Alert, [_, why]) => return Err(Alert::Received((*why).into())),
            _ => return Err(UNEXPECTED),
        }
        self.empty += 1;
        if self.empty <= EMPTY_MAX { Ok(&[]) } else { Err(UNEXPECTED) }
    }

    fn read_messages(&mut self, part: &[u8]) -> Result<(), Alert> {
        let joined = [&self.message, part].concat();
        let mut rest = &*joined;
        while let Some(([kind, high, middle, low], after)) = rest.split_first_chunk() {
            let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
            match (*kind, after.split_at_checked(length)) {
                _ if MESSAGE_BYTES_MAX < length => return Err(UNEXPECTED),
                (_, None) => break,
                // Nothing is resumed.
                (NEW_SESSION_TICKET, Some(_)) if self.side == Side::Client => self.has_ticket = true,
                // What follows it stands under the next key, and so in another record.
                (KEY_UPDATE, Some(([is_requested @ (0 | 1)], []))) => {
                    let (first, secrets) = self.schedule.update_rx_secret().map_err(|_| INTERNAL)?;
                    let (key, iv) = parts(secrets)?;
                    (self.received, self.decrypter) = (first, self.suite.aead_alg.decrypter(key, iv));
                    if *is_requested == 1 {
                        self.update_at = self.sent;
                    }
                }
                _ => return Err(UNEXPECTED),
            }
            rest = &after[length..];
        }
        self.message = rest.to_vec();
        Ok(())
    }

    /// Appends records with this data to `out`.
    pub fn send(&mut self, mut data: OutboundChunks<'_>, out: &mut Vec<u8>) -> Result<(), Alert> {
        while !data.is_empty() {
            if self.update_at <= self.sent {
                self.seal(ContentType::Handshake, (&[KEY_UPDATE, 0, 0, 1, 0][..]).into(), out)?;
                let (first, secrets) = self.schedule.update_tx_secret().map_err(|_| INTERNAL)?;
                let (key, iv) = parts(secrets)?;
                (self.sent, self.encrypter) = (first, self.suite.aead_alg.encrypter(key, iv));
                self.update_at = self.suite.common.confidentiality_limit - 1;
            }
            let (first, rest) = data.split_at(PLAIN_BYTES_MAX);
            self.seal(ContentType::ApplicationData, first, out)?;
            data = rest;
        }
        Ok(())
    }

    /// Appends the last record of this end to `out`.
    pub fn close(&mut self, why: AlertDescription, out: &mut Vec<u8>) -> Result<(), Alert> {
        let level = if why == AlertDescription::CloseNotify { 1 } else { 2 };
        self.seal(ContentType::Alert, (&[level, why.into()][..]).into(), out)
    }

    fn seal(
        &mut self,
        typ: ContentType,
        payload: OutboundChunks<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Alert> {
        let (number, version) = (self.sent, ProtocolVersion::TLSv1_2);
        self.sent += 1;
        let sealed = self.encrypter.encrypt(OutboundPlainMessage { typ, version, payload }, number);
        let record = sealed.map_err(|_| INTERNAL)?.encode();
        if out.is_empty() {
            *out = record;
        } else {
            out.extend(record);
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "records_test.rs"]
mod tests;

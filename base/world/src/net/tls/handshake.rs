//! The handshake of TLS, which rustls does through its unbuffered interface: only that one hands keys on that can be updated.
//!
//! Invariant: rustls is shown one record after the other, so that it takes none of those that follow the handshake.

use std::io::{self, ErrorKind};
use std::ops::Deref;

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::kernel::KernelConnection;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus};
use rustls::{CommonState, Error, ExtractedSecrets, Side};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::records::{MESSAGE_BYTES_MAX, Records, record_length};
use crate::net::Connection;

/// Room for one read: most flights of a handshake fit.
const READ_BYTES: usize = 2 << 10;
/// Most records of one handshake. Five are usual; rustls may look at earlier ones again with each.
const RECORDS_MAX: u32 = 256;

/// Client's or server's end of a handshake.
pub(super) trait End {
    type Data;
    const SIDE: Side;

    fn state(&self) -> &CommonState;

    fn process<'c, 'i>(&'c mut self, records: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;

    fn into_keys(self) -> Result<(ExtractedSecrets, KernelConnection<Self::Data>), Error>;

    /// Returns the records that follow a handshake which has ended.
    fn into_records(self) -> io::Result<Records<Self::Data>>
    where
        Self: Sized,
    {
        let (secrets, schedule) = self.into_keys().map_err(io::Error::other)?;
        Records::new(Self::SIDE, secrets, schedule).map_err(io::Error::other)
    }
}

macro_rules! end {
    ($side:ident, $end:ty, $data:ty) => {
        impl End for $end {
            type Data = $data;
            const SIDE: Side = Side::$side;

            fn state(&self) -> &CommonState {
                self.deref()
            }

            fn process<'c, 'i>(&'c mut self, records: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, $data> {
                self.process_tls_records(records)
            }

            fn into_keys(self) -> Result<(ExtractedSecrets, KernelConnection<$data>), Error> {
                self.dangerous_into_kernel_connection()
            }
        }
    };
}
end!(Client, UnbufferedClientConnection, ClientConnectionData);
end!(Server, UnbufferedServerConnection, ServerConnectionData);

/// Does a handshake. What came behind it is read from the connection again. Has no deadline.
pub(super) async fn shake_hands(end: &mut impl End, connection: &mut Connection) -> io::Result<()> {
    // rustls keeps the beginning of `incoming` until a message is whole; `next` is where its last record ends.
    let (mut incoming, mut next, mut outgoing) = (Vec::new(), 0, Vec::new());
    let mut records = 0;
    loop {
        let length = record_length(&incoming[next..]).filter(|length| next + length <= incoming.len());
        // Also a part of a record: it tells at once who speaks no TLS.
        let shown = length.map_or(incoming.len(), |length| next + length);
        let advanced = advance(end, &mut incoming[..shown], &mut outgoing);
        let is_over = advanced.is_err() || !end.state().is_handshaking();
        let mut sent = Ok(());
        if is_over || length.is_none() {
            sent = async { connection.write_all(&outgoing).await.and(connection.flush().await) }.await;
            outgoing.clear();
        }
        let taken = advanced.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        sent?;
        incoming.drain(..taken);
        next = (next + length.unwrap_or(0)).saturating_sub(taken);
        if is_over {
            connection.put_back(&incoming);
            return Ok(());
        }
        records += u32::from(length.is_some());
        if RECORDS_MAX < records || MESSAGE_BYTES_MAX < shown - taken {
            return Err(io::Error::new(ErrorKind::InvalidData, "the handshake does not end"));
        }
        incoming.reserve(READ_BYTES);
        if length.is_none() && connection.read_buf(&mut incoming).await? == 0 {
            return Err(io::Error::new(
                ErrorKind::UnexpectedEof,
                "the connection ended during the handshake",
            ));
        }
    }
}

/// Has rustls read `records`, and appends what it sends, also an alert. Returns the bytes that it needs no longer.
fn advance(end: &mut impl End, records: &mut [u8], outgoing: &mut Vec<u8>) -> Result<usize, Error> {
    let mut taken = 0;
    let error = loop {
        let UnbufferedStatus { discard, state } = end.process(&mut records[taken..]);
        match state {
            Ok(ConnectionState::EncodeTlsData(message)) => append(message, outgoing),
            Ok(ConnectionState::TransmitTlsData(transmit)) => transmit.done(),
            Ok(ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_)) => {
                return Ok(taken + discard);
            }
            Ok(_) => break Error::HandshakeNotComplete,
            Err(error) => break error,
        }
        taken += discard;
    };
    // Only while it has something to send: then it does not look for the records at which it has failed.
    while end.state().wants_write()
        && let Ok(ConnectionState::EncodeTlsData(alert)) = end.process(&mut []).state
    {
        append(alert, outgoing);
    }
    Err(error)
}

fn append<Data>(mut message: EncodeTlsData<'_, Data>, outgoing: &mut Vec<u8>) {
    let before = outgoing.len();
    while let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut outgoing[before..]) {
        outgoing.resize(before + size.required_size, 0);
    }
}

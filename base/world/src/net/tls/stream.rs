//! A connection behind TLS. Records are read onto the stack, which is in the processor's cache whichever connection is next.
//!
//! Invariants: an idle connection holds no buffer. After an alert nothing more is opened or sealed. An end that the other
//! one has not announced is an error, so nobody between them can cut data short.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::mem::{MaybeUninit, take};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use rustls::AlertDescription;
use rustls::crypto::cipher::OutboundChunks;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::records::{Alert, PLAIN_BYTES_MAX, RECORD_BYTES_MAX, Records};
use crate::net::Connection;

/// Most data that one write takes.
const WRITE_BYTES_MAX: usize = 4 * PLAIN_BYTES_MAX;

pub(super) struct TlsStream<Data> {
    records: Records<Data>,
    connection: Connection,
    /// Beginning of a record.
    incoming: Vec<u8>,
    /// Data for which the reader had no room.
    unread: Bytes,
    /// Records that the connection has not taken yet.
    outgoing: Vec<u8>,
    /// True once this end has sealed its last record.
    is_shut_down: bool,
    alert: Option<Alert>,
}

impl<Data: Unpin> TlsStream<Data> {
    pub fn new(records: Records<Data>, connection: Connection) -> Self {
        let (incoming, unread, outgoing, is_shut_down, alert) = Default::default();
        TlsStream { records, connection, incoming, unread, outgoing, is_shut_down, alert }
    }

    /// Waits until a node has accepted this end's certificate: then it sends a ticket. Without that a request could leave
    /// that nobody reads, and its outcome would be unknown.
    pub async fn accepted(&mut self) -> io::Result<()> {
        while !self.records.has_ticket && self.unread.is_empty() {
            if self.records.is_closed {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            poll_fn(|context| self.poll_receive(context, &mut ReadBuf::new(&mut []))).await?;
        }
        Ok(())
    }

    /// Reads once from the connection. Data goes to `into`, and what has no room there to `unread`, which is empty. An
    /// alert is the error of the next call: what came before it is genuine.
    fn poll_receive(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        let mut space = [const { MaybeUninit::uninit() }; RECORD_BYTES_MAX];
        let mut read = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.connection).poll_read(context, &mut read))?;
        if read.filled().is_empty() {
            let why = "the other end has closed the connection, and not TLS";
            return Poll::Ready(Err(io::Error::new(ErrorKind::UnexpectedEof, why)));
        }
        let (mut earlier, mut more) = (take(&mut self.incoming), Vec::new());
        let bytes = if earlier.is_empty() {
            read.filled_mut()
        } else {
            earlier.extend_from_slice(read.filled());
            &mut earlier
        };
        let received = self.records.receive(bytes, |data| {
            let (now, later) = data.split_at(into.remaining().min(data.len()));
            into.put_slice(now);
            more.extend_from_slice(later);
        });
        match received.map(<[u8]>::len) {
            Ok(0) => {}
            // A record that comes byte by byte is not copied again and again.
            Ok(rest) if rest == earlier.len() => self.incoming = earlier,
            Ok(rest) if earlier.is_empty() => {
                self.incoming = read.filled()[read.filled().len() - rest..].to_vec()
            }
            Ok(rest) => self.incoming = earlier.split_off(earlier.len() - rest),
            Err(alert) => self.fail(alert, context),
        }
        if !more.is_empty() {
            self.unread = more.into();
        }
        Poll::Ready(Ok(()))
    }

    /// Ends TLS for good. The other end hears why, if the connection takes that at once.
    fn fail(&mut self, alert: Alert, context: &mut Context<'_>) {
        self.alert = Some(alert);
        if let (Alert::Raised(why), false) = (alert, self.is_shut_down)
            && self.records.close(why, &mut self.outgoing).is_ok()
        {
            let _ = self.poll_outgoing(context);
        }
        self.is_shut_down = true;
    }

    fn check(&self) -> io::Result<()> {
        self.alert.map_or(Ok(()), |alert| Err(io::Error::new(ErrorKind::InvalidData, alert)))
    }

    fn poll_send(&mut self, context: &mut Context<'_>, data: OutboundChunks<'_>) -> Poll<io::Result<usize>> {
        self.check()?;
        if self.is_shut_down {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        ready!(self.poll_outgoing(context))?;
        let (data, _) = data.split_at(WRITE_BYTES_MAX);
        let taken = data.len();
        if let Err(alert) = self.records.send(data, &mut self.outgoing) {
            self.fail(alert, context);
            self.check()?;
        }
        // What the connection does not take now waits for the next write, or a flush.
        let _ = self.poll_outgoing(context)?;
        Poll::Ready(Ok(taken))
    }

    fn poll_outgoing(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.is_empty() {
            match ready!(Pin::new(&mut self.connection).poll_write(context, &self.outgoing))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                all if all == self.outgoing.len() => self.outgoing = Vec::new(),
                some => drop(self.outgoing.drain(..some)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<Data: Unpin> AsyncRead for TlsStream<Data> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = into.remaining();
        if !self.unread.is_empty() {
            let count = self.unread.len().min(room);
            into.put_slice(&self.unread[..count]);
            self.unread.advance(count);
            if self.unread.is_empty() {
                self.unread = Bytes::new();
            }
        }
        while 0 < room && into.remaining() == room && !self.records.is_closed {
            ready!(self.poll_receive(context, into))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<Data: Unpin> AsyncWrite for TlsStream<Data> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(context, data.into())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let slices: Vec<&[u8]> = slices.iter().map(|slice| &**slice).collect();
        self.poll_send(context, OutboundChunks::new(&slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_outgoing(context))?;
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        if !std::mem::replace(&mut stream.is_shut_down, true) {
            stream
                .records
                .close(AlertDescription::CloseNotify, &mut stream.outgoing)
                .map_err(io::Error::other)?;
        }
        ready!(stream.poll_outgoing(context))?;
        match ready!(Pin::new(&mut stream.connection).poll_shutdown(context)) {
            Err(error) if error.kind() == ErrorKind::NotConnected => Poll::Ready(Ok(())),
            ended => Poll::Ready(ended),
        }
    }
}

//! A gRPC answer of one message that is produced page by page, as fast as the client reads it.
//!
//! ```text
//!   the service's answer   length n         | n bytes                   | trailers
//!   on the wire            length n + bytes | n bytes | page | page ... | trailers
//! ```
//! Protobuf reads two concatenated messages as one and joins their lists. HTTP/2 asks for the next page only
//! after flow control has let the previous one through.
//!
//! Invariant: if a page fails, the answer ends with that status in the middle of its message, so no client
//! mistakes it for complete. Clients built on tonic 0.14.11 then report `INTERNAL` instead of that status.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::HeaderMap;
use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use tonic::Status;

/// Maximum bytes of one answer that HTTP/2 buffers before the connection has written them.
pub const SEND_BUFFER_BYTES: usize = 400 << 10;

/// The rest of an answer. It is an extension of the response, and [`serve`](super::serve()) sends it after
/// the message.
#[derive(Clone)]
pub struct Pages {
    bytes: u32,
    pages: Arc<Mutex<dyn Iterator<Item = Result<Bytes, Status>> + Send>>,
}

impl Pages {
    /// Creates pages whose total size is exactly `bytes`, which must not exceed `i32::MAX`.
    pub fn new(bytes: u32, pages: impl Iterator<Item = Result<Bytes, Status>> + Send + 'static) -> Pages {
        assert!(i32::try_from(bytes).is_ok(), "a message has room for its beginning, too");
        Pages { bytes, pages: Arc::new(Mutex::new(pages)) }
    }

    pub(super) fn behind(self, body: tonic::body::Body) -> tonic::body::Body {
        tonic::body::Body::new(Paged { body, rest: self, stage: Stage::Message })
    }
}

enum Stage {
    Message,
    Pages,
    End,
}

struct Paged {
    body: tonic::body::Body,
    rest: Pages,
    stage: Stage,
}

impl Body for Paged {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if matches!(self.stage, Stage::Pages) {
            let page = self.rest.pages.lock().next();
            match page {
                Some(Ok(page)) => return Poll::Ready(Some(Ok(Frame::data(page)))),
                Some(Err(status)) => {
                    self.stage = Stage::End;
                    self.body = tonic::body::Body::empty();
                    let mut trailers = HeaderMap::new();
                    return Poll::Ready(Some(
                        status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
                    ));
                }
                None => self.stage = Stage::End,
            }
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let lengthen = |mut message: Bytes| {
            let compressed = message.get_u8();
            let length = message.get_u32();
            assert_eq!(compressed, 0, "tonic encodes a message whole");
            assert!(length as usize == message.len(), "tonic encodes a message whole");
            self.stage = Stage::Pages;
            [&[compressed][..], &(length + self.rest.bytes).to_be_bytes(), &message].concat().into()
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(lengthen))))
    }
}

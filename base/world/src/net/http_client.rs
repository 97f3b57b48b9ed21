//! A small HTTP/1.1 client: one connection, one request at a time, a deadline on each. The lookup of the
//! host's name has its own limit, and does not count against that deadline.
//!
//! Invariant: a request whose answer did not arrive fails with [`HttpError::NoAnswer`]. The server may have
//! acted on it, and only the caller knows whether repeating it is safe.

use std::error::Error;
use std::io;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use super::transport::{Connection, Net};

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// No connection was made, so the server did not see the request.
    #[error("{address} cannot be reached: {reason}")]
    Unreachable { address: String, reason: String },
    /// The request was sent, perhaps in part, and not answered. The outcome is unknown.
    #[error("{address} did not answer: {reason}")]
    NoAnswer { address: String, reason: String },
}

// Answers carry tokens, tickets and the shares of slots' keys.
crate::hidden!(Answer);

pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// A client with one connection to one address. It connects when needed, and again after a failure.
pub struct HttpClient {
    net: Arc<dyn Net>,
    address: String,
    /// Name of the other end in messages.
    name: String,
    bearer: Option<String>,
    /// Bytes of the content that requests ask for; `None` for all.
    pub range: Option<Range<u64>>,
    sender: Option<SendRequest<Full<Bytes>>>,
    watchdog: Option<Watchdog>,
}

/// A clone has a connection of its own.
impl Clone for HttpClient {
    fn clone(&self) -> HttpClient {
        let client = HttpClient::new(Arc::clone(&self.net), &self.address).named(self.name.clone());
        HttpClient { bearer: self.bearer.clone(), ..client }
    }
}

impl HttpClient {
    pub fn new(net: Arc<dyn Net>, address: &str) -> HttpClient {
        let name = address.to_owned();
        let address = address.to_owned();
        HttpClient { net, address, name, bearer: None, range: None, sender: None, watchdog: None }
    }

    /// Names the other end in messages.
    #[must_use]
    pub fn named(self, name: String) -> HttpClient {
        HttpClient { name, ..self }
    }

    /// Gives a request up before its deadline if no byte is sent or received for `patience`.
    pub(super) fn watched(self, patience: Option<Duration>) -> HttpClient {
        let watchdog = patience.map(|patience| Watchdog { patience, progress: Arc::default() });
        HttpClient { watchdog, ..self }
    }

    pub fn set_bearer(&mut self, token: Option<String>) {
        self.bearer = token;
    }

    /// Sends one request and waits for the whole answer. An answer with any status is not an error.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Answer, HttpError> {
        let request = self.request(method, path, body);
        self.exchange(request, usize::MAX, deadline).await
    }

    /// Sends a request as it is. An answer with a body of more than `bytes_max` counts as none.
    pub(super) async fn exchange(
        &mut self,
        request: http::Result<Request<Full<Bytes>>>,
        bytes_max: usize,
        deadline: Duration,
    ) -> Result<Answer, HttpError> {
        let address = self.name.clone();
        let no_answer = |reason: String| HttpError::NoAnswer { address: address.clone(), reason };
        self.look_up().await?;
        let connect_within = self.watchdog.as_ref().map_or(deadline, |watchdog| watchdog.patience);
        let connecting = timeout(connect_within, self.ready()).await;
        let mut sender = connecting.map_err(|_| HttpError::Unreachable {
            address: address.clone(),
            reason: format!("no connection within {} ms", connect_within.as_millis()),
        })??;
        let request = request.map_err(|error| no_answer(error.to_string()))?;
        let exchange = async {
            let (head, body) = sender.send_request(request).await?.into_parts();
            let body = Limited::new(body, bytes_max).collect().await?.to_bytes();
            let answer = Answer { status: head.status, headers: head.headers, body };
            Ok::<Answer, Box<dyn Error + Send + Sync>>(answer)
        };
        let expiry = expiry(deadline, self.watchdog.as_ref());
        let answer = match select(pin!(exchange), pin!(expiry)).await {
            Either::Left((answer, _)) => answer.map_err(|error| no_answer(error.to_string()))?,
            Either::Right((reason, _)) => return Err(no_answer(reason)),
        };
        self.sender = Some(sender);
        Ok(answer)
    }

    /// Requests a long answer and forwards its pieces as they arrive, until the receiver is gone. The
    /// returned answer has a body only if its status is an error. `patience` is the maximum time without
    /// progress.
    pub async fn download(
        &mut self,
        path: &str,
        patience: Duration,
        pieces: mpsc::Sender<Bytes>,
    ) -> Result<Answer, HttpError> {
        let address = self.name.clone();
        let no_answer = |reason: String| HttpError::NoAnswer { address: address.clone(), reason };
        let silent = |_| no_answer(format!("no data arrived for {} ms", patience.as_millis()));
        let broken = |error: hyper::Error| no_answer(error.to_string());
        self.look_up().await?;
        let mut sender = timeout(patience, self.ready()).await.map_err(silent)??;
        let request = self.request(Method::GET, path, Bytes::new());
        let request = request.map_err(|error| no_answer(error.to_string()))?;
        let answer = timeout(patience, sender.send_request(request)).await.map_err(silent)?;
        let (head, mut body) = answer.map_err(broken)?.into_parts();
        let mut refusal = BytesMut::new();
        while let Some(frame) = timeout(patience, body.frame()).await.map_err(silent)? {
            let piece = frame.map_err(broken)?.into_data().unwrap_or_default();
            if !head.status.is_success() {
                refusal.extend_from_slice(&piece);
            } else if pieces.send(piece).await.is_err() {
                break;
            }
        }
        Ok(Answer { status: head.status, headers: head.headers, body: refusal.freeze() })
    }

    fn request(&self, method: Method, path: &str, body: Bytes) -> http::Result<Request<Full<Bytes>>> {
        let mut request = Request::builder().method(method).uri(path).header("host", &self.address);
        if let Some(token) = &self.bearer {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        if let Some(Range { start, end }) = self.range {
            request = request.header("range", format!("bytes={start}-{}", end.saturating_sub(1)));
        }
        if !body.is_empty() {
            request = request.header("content-type", "application/json");
        }
        request.body(Full::new(body))
    }

    async fn look_up(&mut self) -> Result<(), HttpError> {
        if self.sender.is_some() {
            return Ok(());
        }
        let found = self.net.look_up(&self.address).await;
        found
            .map_err(|error| HttpError::Unreachable { address: self.name.clone(), reason: error.to_string() })
    }

    async fn ready(&mut self) -> Result<SendRequest<Full<Bytes>>, HttpError> {
        if let Some(mut sender) = self.sender.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let address = &self.name;
        let progress = self.watchdog.as_ref().map(|watchdog| Arc::clone(&watchdog.progress));
        let connected = connect(&*self.net, &self.address, progress).await;
        connected
            .map_err(|error| HttpError::Unreachable { address: address.clone(), reason: error.to_string() })
    }
}

/// A limit on silence, for transfers whose duration depends on the line.
///
/// Limit: bytes count as sent once the kernel has taken them, so its buffer must drain within the patience.
struct Watchdog {
    patience: Duration,
    /// Notified whenever the connection has sent or received bytes.
    progress: Arc<Notify>,
}

/// Waits until a request has taken too long, and returns the reason.
async fn expiry(deadline: Duration, watchdog: Option<&Watchdog>) -> String {
    let silence = async {
        let Some(Watchdog { patience, progress }) = watchdog else { return std::future::pending().await };
        while timeout(*patience, progress.notified()).await.is_ok() {}
        format!("no data moved for {} ms", patience.as_millis())
    };
    let silent = timeout(deadline, silence).await;
    silent.unwrap_or_else(|_| format!("timed out after {} ms", deadline.as_millis()))
}

/// A connection that reports its progress to a [`Watchdog`].
struct Watched {
    connection: Connection,
    progress: Arc<Notify>,
}

impl Watched {
    fn report<T>(&self, polled: Poll<T>) -> Poll<T> {
        if polled.is_ready() {
            self.progress.notify_one();
        }
        polled
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.connection).poll_read(cx, buf);
        self.report(polled)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.connection).poll_write(cx, bytes);
        self.report(polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

type Connected = io::Result<SendRequest<Full<Bytes>>>;

/// Opens a connection. Boxed, so that crates that send requests do not compile hyper's client again.
pub(super) fn connect<'a>(
    net: &'a dyn Net,
    address: &'a str,
    progress: Option<Arc<Notify>>,
) -> futures_util::future::BoxFuture<'a, Connected> {
    Box::pin(async move {
        let mut connection = net.connect(address).await?;
        if let Some(progress) = progress {
            let peer = connection.peer();
            connection = Connection::new(Watched { connection, progress }, peer);
        }
        let (mut sender, driver) = handshake(TokioIo::new(connection)).await.map_err(io::Error::other)?;
        // A broken connection shows up at the request that uses it.
        tokio::spawn(driver);
        sender.ready().await.map_err(io::Error::other)?;
        Ok(sender)
    })
}

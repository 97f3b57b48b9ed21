//! The one way to serve a port. Every listener's connections are accepted, timed and closed here. Their first
//! bytes tell HTTP/1.1, HTTP/2 and gRPC apart (docs/design/edge.md).
//!
//! Invariants: a caller can take from others only what [`Limits`] allow. No cache may keep an answer, unless the
//! service allows it. When [`serve`] returns, all its connections are closed.

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming as Arriving;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulConnection;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::body::Body;
use tonic::codegen::{Service, StdError};
use tower::ServiceExt;

use super::accept::{FINISH_WITHIN, accept};
use super::authority::AuthorityFilter;
use super::body::{Answer, TimedBody, call_deadline, exceeded};
use super::caching::{RejectionMarker, default_to_no_store};
use super::connections::{Activity, Limits};
use super::fast_path;
use super::frames::PREFACE;
use super::listener::{Call, ConnectionPermit, Listener, ReadObserver, Watch};
use super::oversized::correct_oversized;
use super::pages::{Pages, SEND_BUFFER_BYTES};
use super::port::Port;
use super::proxies::FORWARDED_FOR;
use super::transport::{Connection, Incoming, Observer};

#[cfg(test)]
mod tests;

/// Bytes of one stream's request that may be under way.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Bytes that are buffered of an HTTP/1.1 connection, a request's head among them.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// Calls in progress from which an answer waits for those that are ready. A single one is usually a stream.
const SHARE_WRITES_FROM: u32 = 2;

/// A type-erased service, so that a node does not compile HTTP once for each port.
type Handler = dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync;

/// Serves connections until `stopped`, and then gives calls in progress a short time to finish. Each request
/// carries extensions: its [`Source`](super::Source), its [`Caller`](super::Caller), and, if there is one,
/// its [`PeerIdentity`](super::PeerIdentity) in an [`Arc`]. Behind a proxy, source and caller are those of
/// the client that the proxy names.
pub async fn serve<S, B>(
    incoming: Incoming,
    service: S,
    port: impl Into<Port>,
    stopped: impl Future<Output = ()>,
) where
    S: Service<Request<Body>, Response = Response<B>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send,
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    let handler = move |request: Request<Body>| -> BoxFuture<'static, Response<Body>> {
        let service = service.clone();
        Box::pin(async move {
            let Ok(response) = service.oneshot(request).await;
            response.map(Body::new)
        })
    };
    serve_http(incoming, Arc::new(handler), Listener::new(port.into()), stopped).await;
}

async fn serve_http(
    incoming: Incoming,
    handler: Arc<Handler>,
    listener: Arc<Listener>,
    stopped: impl Future<Output = ()>,
) {
    let http = Arc::new(protocols(&listener.limits));
    let drive = move |connection, permit| drive(connection, permit, Arc::clone(&http), Arc::clone(&handler));
    accept(incoming, drive, listener, stopped).await;
}

/// Serves a protocol other than HTTP under the same limits. `drive` returns the future that serves one
/// connection. That future must end when [`ConnectionPermit::dismissed`] returns.
pub async fn serve_streams<F: Future<Output = ()> + Send + 'static>(
    incoming: Incoming,
    drive: impl Fn(Connection, ConnectionPermit) -> F + Clone + Send + 'static,
    port: Port,
    stopped: impl Future<Output = ()>,
) {
    let drive = move |mut connection: Connection, permit: ConnectionPermit| {
        connection.observer = Some(Box::new(ReadObserver::new(&permit.watch, None)));
        drive(connection, permit)
    };
    accept(incoming, drive, Listener::new(port), stopped).await;
}

fn protocols(limits: &Limits) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    // Heads have their deadline here, which unlike hyper's does not count the time between two requests.
    builder.http1().header_read_timeout(None::<Duration>).max_buf_size(BUFFER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams)
        // After a stall, each late call is found with its reset. h2 0.4.21 takes 21 of them for a flood, and ends
        // the connection with its watches. A flood still ends it here, at no more memory than open calls take.
        .max_pending_accept_reset_streams(limits.streams as usize)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits.window_bytes)
        .keep_alive_interval(limits.ping_interval)
        .keep_alive_timeout(limits.ping_timeout);
    builder
}

async fn drive(
    mut connection: Connection,
    permit: ConnectionPermit,
    http: Arc<Builder<TokioExecutor>>,
    handler: Arc<Handler>,
) {
    let watch = Arc::clone(&permit.watch);
    let mut observer = ReadObserver::new(&watch, Some(0));
    // The first byte was read already where it tells TLS from plain connections.
    observer.observe(&connection.unread);
    connection.observer = Some(Box::new(observer));
    let calls = service_fn(move |request: Request<Arriving>| answer(&*handler, request, &watch));
    while let Some(path) = &permit.watch.listener.fast_path {
        if !matches!(fast_path::serve(&mut connection, &permit, &**path).await, Ok(true)) {
            return;
        }
        if connection.lent.is_none() {
            break;
        }
        // For hyper the connection ends with this request, which is still to be answered then.
        let io = TokioIo::new(RejectionMarker::new(connection, false));
        let mut serving = http1::Builder::new().half_close(true).serve_connection(io, calls.clone());
        let is_answered = finish(Pin::new(&mut serving), &permit).await;
        connection = serving.into_parts().io.into_inner().into_inner();
        if !is_answered || connection.lent.take() != Some(0) {
            return;
        }
    }
    let is_http2 = tokio::select! {
        biased;
        is_http2 = gather_preface(&mut connection) => is_http2,
        _ = permit.dismissed() => return,
    };
    let io = TokioIo::new(AuthorityFilter::new(RejectionMarker::new(connection, is_http2), is_http2));
    finish(pin!(http.serve_connection(io, calls).into_owned()), &permit).await;
}

/// Reads ahead, and returns true if the connection begins with the preface of HTTP/2. hyper must see the
/// preface in one piece: hyper-util 0.1.22 answers 400 if it arrives in two.
async fn gather_preface(connection: &mut Connection) -> bool {
    let mut read = Vec::with_capacity(PREFACE.len());
    while read.len() < PREFACE.len() && PREFACE.starts_with(&read) {
        // hyper finds the end, too.
        let Ok(1..) = connection.read_buf(&mut read).await else { break };
    }
    connection.put_back(&read);
    read.starts_with(PREFACE)
}

/// Runs hyper until the connection ends or is dismissed. Returns true if it ended by itself without an error.
async fn finish<C: GracefulConnection<Error: std::fmt::Display>>(
    mut serving: Pin<&mut C>,
    permit: &ConnectionPermit,
) -> bool {
    let finishes = tokio::select! {
        biased;
        ended = share_writes(serving.as_mut(), &permit.watch.activity) => {
            // A client that goes away in the middle is nobody's fault.
            return ended.inspect_err(|error| tracing::debug!(%error, "a connection ended with an error")).is_ok();
        }
        finishes = permit.dismissed() => finishes,
    };
    if finishes {
        serving.as_mut().graceful_shutdown();
        // A client that does not go by then is cut off.
        let _ = timeout(FINISH_WITHIN, serving).await;
    }
    false
}

/// Runs a connection so that answers which are ready together leave in one write.
///
/// A round of Raft completes many calls, each a task of its own. tokio's workers run the task that was woken last
/// first, so the connection would run, and write, after each of them. It goes to the back of the run queue
/// instead. It never waits for a call that is not ready.
fn share_writes<C: Future>(mut serving: Pin<&mut C>, activity: &Activity) -> impl Future<Output = C::Output> {
    let mut calls_before = None;
    poll_fn(move |context| {
        let calls = activity.calls();
        let has_answer = calls_before.take().is_some_and(|before: u32| calls < before);
        if has_answer && calls >= SHARE_WRITES_FROM {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let polled = serving.as_mut().poll(context);
        calls_before = Some(activity.calls());
        polled
    })
}

fn answer(
    handler: &Handler,
    mut request: Request<Arriving>,
    watch: &Arc<Watch>,
) -> impl Future<Output = Result<Response<Answer>, Infallible>> + Send + use<> {
    let forwarded_for = request.headers().get_all(FORWARDED_FOR).into_iter().map(HeaderValue::as_bytes);
    let source = watch.caller.source_of(forwarded_for);
    let (call, may_go_on) = Call::begin_for(watch, watch.caller.on_behalf_of(source));
    call.caller.set_user(None);
    request.extensions_mut().insert(source);
    request.extensions_mut().insert(call.caller.clone());
    if let Some(identity) = watch.identity.get() {
        request.extensions_mut().insert(Arc::clone(identity));
    }
    let headers = request.headers();
    let is_grpc =
        headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    let deadline = call_deadline(headers).map(|left| Instant::now() + left);
    let kept = call.caller.reserve_parts();
    let request_timeout = Duration::from_millis(watch.listener.limits.request_timeout_ms);
    let is_stream = is_grpc && watch.listener.limits.takes_streams;
    let timed = |body: Arriving| Body::new(TimedBody::new(body, is_stream, kept, request_timeout));
    let answered: BoxFuture<'static, Response<Body>> = match may_go_on {
        true => handler(request.map(timed)),
        false => {
            call.caller.call_refused();
            Box::pin(ready((watch.listener.busy)(is_grpc)))
        }
    };
    async move {
        let mut response = match deadline {
            Some(deadline) => timeout_at(deadline, answered).await.unwrap_or_else(|_| exceeded().into_http()),
            None => answered.await,
        };
        correct_oversized(response.headers_mut());
        default_to_no_store(response.headers_mut());
        if let Some(pages) = response.extensions_mut().remove::<Pages>() {
            response = response.map(|body| pages.behind(body));
        }
        let kept = response.extensions_mut().remove();
        Ok(response.map(|body| Answer { body, kept, call, deadline, timer: None }))
    }
}

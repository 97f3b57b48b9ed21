//! What a service tells a listener about its port: limits, security, threads, and a fast path.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{Response, StatusCode};
use tonic::Status;
use tonic::body::Body;

use super::connections::Limits;
use super::fair_share::RefusalCounters;
use super::memory_budget::Caller;
use super::proxies::Proxies;
use super::source::Source;
use super::threads::UserThreads;
use super::tls::{HttpVersion, Security};

/// The settings of one listener, and its counters.
#[derive(Clone, Debug)]
pub struct Port {
    /// Limits for its callers.
    pub limits: Limits,
    /// Counts of what the limits have rejected.
    pub refusals: Arc<RefusalCounters>,
    /// Builds the service's answer to a call beyond the limit. The argument is true for a gRPC call.
    pub busy: fn(bool) -> Response<Body>,
    /// Answers simple requests without hyper.
    pub fast_path: Option<Arc<dyn FastPath>>,
    /// Certificates that the port presents and requires.
    pub security: Security,
    /// Version of HTTP for clients that offer both.
    pub preferred: HttpVersion,
    /// Proxies in front of it.
    pub proxies: Arc<Proxies>,
    /// The same, for connections [at the site](super::Connection::at_site).
    pub site_proxies: Arc<Proxies>,
    /// Threads that accept and serve the connections. With `None`, the current runtime does.
    pub threads: Option<Arc<UserThreads>>,
}

impl From<Limits> for Port {
    fn from(limits: Limits) -> Port {
        Port {
            limits,
            refusals: Arc::default(),
            busy: too_many_calls,
            fast_path: None,
            security: Security::Plain,
            preferred: HttpVersion::Http2,
            proxies: Arc::default(),
            site_proxies: Arc::default(),
            threads: None,
        }
    }
}

/// Builds the default answer to a call beyond the limit, with etcd's text.
fn too_many_calls(is_grpc: bool) -> Response<Body> {
    let mut response = Status::resource_exhausted("etcdserver: too many requests").into_http();
    if !is_grpc {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}

/// Answers simple HTTP/1.1 requests exactly as the service behind the listener would.
pub trait FastPath: Send + Sync + 'static {
    /// Examines the first request in `input`, and appends the answer to `output` if it is available at once.
    /// `from` is the other end of the connection. [`Caller::source_of`] finds the client behind a proxy.
    fn answer(&self, input: &[u8], from: (Source, Option<&Caller>), output: &mut Vec<u8>) -> Taken;
}

impl fmt::Debug for dyn FastPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FastPath")
    }
}

/// A fast path's result for the first request of its input.
pub enum Taken {
    /// It answered a request of this many bytes.
    Answered(usize),
    /// Like `Answered`, and the connection's next request is urgent (see
    /// [`Connection::expedite`](super::Connection::expedite)).
    Expedited(usize),
    /// It took a request of this many bytes, and the future yields the answer.
    Pending(usize, BoxFuture<'static, Vec<u8>>),
    /// The request is incomplete. The value is its total length, if known.
    Incomplete(Option<usize>),
    /// hyper must answer the request, which has this length. If the length is unknown, hyper keeps the
    /// connection.
    Other(Option<usize>),
}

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

/// A listener's limits, and what they refused.
#[derive(Clone, Debug)]
pub struct Port {
    /// Limits for its callers.
    pub limits: Limits,
    /// Refusals so far.
    pub refusals: Arc<RefusalCounters>,
    /// Answers a call beyond the limit, in the words of the service. True stands for a gRPC call.
    pub busy: fn(bool) -> Response<Body>,
    /// Answers plain requests before HTTP is parsed in general.
    pub fast_path: Option<Arc<dyn FastPath>>,
    /// Certificates on its connections.
    pub security: Security,
    /// Version of HTTP for clients that offer both.
    pub preferred: HttpVersion,
    /// Proxies in front of it.
    pub proxies: Arc<Proxies>,
    /// Threads of its connections, if not those that accept them.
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
            threads: None,
        }
    }
}

/// Answers in the words of etcd's servers, too.
fn too_many_calls(is_grpc: bool) -> Response<Body> {
    let mut response = Status::resource_exhausted("etcdserver: too many requests").into_http();
    if !is_grpc {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}

/// Answers plain requests of HTTP/1.1, as the service behind the listener would.
pub trait FastPath: Send + Sync + 'static {
    /// Looks at the request that `input` begins with, and appends its answer to `output` if there is one at once.
    /// `from` is the other end of the connection; [`Caller::source_of`] names the client behind a proxy.
    fn answer(&self, input: &[u8], from: (Source, Option<&Caller>), output: &mut Vec<u8>) -> Taken;
}

impl fmt::Debug for dyn FastPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FastPath")
    }
}

/// Part of the input that a fast path took.
pub enum Taken {
    /// A request of this many bytes; it is answered.
    Answered(usize),
    /// The same, and the request that follows this answer is more urgent than others ([`expedite`](super::Connection::expedite)).
    Expedited(usize),
    /// A request of this many bytes, and its answer to come.
    Pending(usize, BoxFuture<'static, Vec<u8>>),
    /// Nothing yet: the rest of the request is awaited, which has this length if it is known.
    Incomplete(Option<usize>),
    /// Nothing: general HTTP answers the request of this length. If that is not known, it gets the whole connection.
    Other(Option<usize>),
}

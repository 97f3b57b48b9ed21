//! The edge: the port that users talk to. It serves calls as HTTP/JSON and gRPC (see `docs/apps/api.md`), the
//! web page that makes them, and downloads.
//!
//! Invariants: a call without a valid session token reaches neither the issuer nor the opener. A refusal
//! reveals only its code; details go to the log and the counters. An address that sends bad tokens, directly
//! or through a proxy, costs at most 1% of a processor and delays no known session. Revoking a session or
//! retiring its key also invalidates cached checks. At most `opens_max` opens are in flight, and the calls
//! that only read have limits of their own (`reads`).

mod admission;
mod assets;
mod event;
mod fast_path;
mod grpc;
mod opens;
mod packets;
mod page;
mod payout;
mod reads;
mod resources;
mod routes;
mod sessions;
mod visits;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use access_client::wire::{self, ErrorBody, ErrorDetail, SESSION_TOKEN, ShakeRequest, UNKNOWN};
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{FromRequestParts, Query, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ticket::allowance::Participant;
use ticket::countersign::{Countersigner, without_countersignature};
use ticket::digest::Digest;
use ticket::id::{PacketId, UserId};
use ticket::limits::JWT_LEN_MAX;
use ticket::login::KeySets;
use ticket::seal::Sealed;
use ticket::token::{self, Rejection, Session};
use ticket::user::User;
use ticket::verifier::Verifier;
use tokio::sync::Semaphore;
use world::net::{self, AuthThrottle, Line, Source, at_home};
use world::{Clock, UnixMs};

pub use self::fast_path::{fast_path, plain_length};
pub use self::page::preview;
pub use self::reads::{LISTS_MAX, LOOKS_MAX};
pub use self::routes::{NODE_HEADER, router};
use crate::deployed::SharedKey;
use crate::key_sets::SharedKeySets;
use crate::node::AccessNode;
use crate::opener::{OpenRefusal as Refusal, Opener, PacketList};
use crate::status::StatusSnapshot;

use admission::{Admission, keep_level};
use reads::{Cost, Reads};
use sessions::{Sessions, refusal_of};

/// Maximum number of verified sessions in the cache.
const SESSIONS_KEPT_MAX: usize = 131_072;
/// Maximum length of a body. A token and a ticket have about a hundred characters each.
const BODY_LEN_MAX: usize = 4_096;
/// Burst of bad tokens that one address may send. Many users may share an address.
const BAD_TOKENS_MAX: u32 = 1_000;
/// Time after which the address may send one more. Rejecting a token takes about 0.1 ms.
const BAD_TOKEN_EVERY: Duration = Duration::from_millis(10);
/// Caching of an address that names its content by a digest.
const CACHE_FOR_GOOD: &str = "public, max-age=31536000, immutable";
pub(crate) const RETRY_AFTER_MS: u64 = 1_000;

pub(crate) const UNAUTHORIZED: Refusal = never("unauthorized", "A valid session token is needed.");
const TOKEN_EXPIRED: Refusal = never("token_expired", "The session token has expired: log in again.");
/// The node has not read the session keys from the store yet.
const STARTING: Refusal = later("unavailable", "This node is starting: try again in a moment.");
const KEY_PENDING: Refusal = later("unavailable", "The login cannot be checked yet: try again in a moment.");
const SHOW_AGAIN: Refusal = later("unavailable", "The session must be checked again: reconnect.");
const TOO_MANY_ATTEMPTS: Refusal = later(
    "too_many_attempts",
    "Too many invalid session tokens came from this address: try again in a moment.",
);
const BAD_TICKET: Refusal = never("bad_ticket", "The ticket is not valid.");
const TOO_LARGE: Refusal = never("too_large", "The request is too large.");
const NOT_FOUND: Refusal = never("not_found", "There is nothing at this path.");
const METHOD_NOT_ALLOWED: Refusal = never("method_not_allowed", "This path takes another method.");
pub(crate) const OVERLOADED: Refusal =
    later("overloaded", "Too many calls are under way: try again in a moment.");
/// No answer in time. Repeating is safe: an open is idempotent.
const OPEN_UNKNOWN: Refusal = later(UNKNOWN, "The open was not confirmed in time: repeat it.");
const NO_LIST: Refusal =
    later("unavailable", "Your packets cannot be shown just now: try again in a moment.");

const fn never(code: &'static str, message: &'static str) -> Refusal {
    Refusal { code, message: Cow::Borrowed(message), retryable: false, limit: None }
}

/// Refuses a call that may succeed later.
const fn later(code: &'static str, message: &'static str) -> Refusal {
    Refusal { code, message: Cow::Borrowed(message), retryable: true, limit: None }
}

pub(crate) fn bad_request(message: String) -> Refusal {
    Refusal { message: message.into(), ..never("bad_request", "") }
}

/// An answer in JSON, before the router or the fast path writes it.
struct Reply {
    status: StatusCode,
    /// Headers besides [`HEADERS`] and the date. Most replies have none, and a map without any costs nothing.
    headers: HeaderMap,
    body: Vec<u8>,
    /// True if the user has won, so that an open is expected.
    has_packet: bool,
}

/// Headers of every reply. A reply is one user's, and may carry that user's session token.
const HEADERS: [(&str, &str); 3] = [
    ("content-type", "application/json"),
    ("access-control-allow-origin", "*"),
    ("cache-control", net::NO_STORE),
];

fn reply(status: StatusCode, body: &impl Serialize) -> Reply {
    let body = serde_json::to_vec(body).expect("answers are plain data");
    Reply { status, headers: HeaderMap::new(), body, has_packet: false }
}

impl IntoResponse for Reply {
    fn into_response(self) -> Response {
        (self.status, HEADERS, self.headers, self.body).into_response()
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        Reply::from(self).into_response()
    }
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Reply {
        refusal.reply(RETRY_AFTER_MS)
    }
}

impl Refusal {
    fn http_status(&self) -> StatusCode {
        match self.code {
            "too_many_attempts" => StatusCode::TOO_MANY_REQUESTS,
            _ if self.retryable => StatusCode::SERVICE_UNAVAILABLE,
            "unauthorized" | "token_expired" => StatusCode::UNAUTHORIZED,
            "key_revoked" | "key_unlisted" => StatusCode::FORBIDDEN,
            "not_found" => StatusCode::NOT_FOUND,
            "method_not_allowed" => StatusCode::METHOD_NOT_ALLOWED,
            "already_opened" | "limit_reached" => StatusCode::CONFLICT,
            "expired" | "closed" => StatusCode::GONE,
            "too_large" => StatusCode::PAYLOAD_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    /// Builds the reply. A retryable call may be repeated after `retry_after_ms`.
    fn reply(self, retry_after_ms: u64) -> Reply {
        let status = self.http_status();
        let Refusal { code, message, retryable, .. } = self;
        let code = code.to_owned();
        let message = message.into_owned();
        let after = retryable.then_some(retry_after_ms);
        let error = ErrorDetail { code, message, retryable, retry_after_ms: after };
        let mut reply = reply(status, &ErrorBody { error });
        let headers = &mut reply.headers;
        if retryable {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(retry_after_ms.div_ceil(1_000)));
            // Pages of other origins see few headers without it.
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("retry-after"));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        reply
    }
}

/// Returns the response for a call that exceeds the port's limit of calls in flight.
pub fn busy(is_grpc: bool) -> http::Response<tonic::body::Body> {
    overloaded(is_grpc, RETRY_AFTER_MS).map(tonic::body::Body::new)
}

fn overloaded(is_grpc: bool, retry_after_ms: u64) -> Response {
    match is_grpc {
        true => OVERLOADED.status(retry_after_ms).into_http(),
        false => OVERLOADED.reply(retry_after_ms).into_response(),
    }
}

#[derive(Clone, Debug)]
pub struct EdgeConfig {
    /// Name of the cluster, which session tokens must name as their audience.
    pub cluster: String,
    /// Countersigns sessions.
    pub(crate) shared_key: SharedKey,
    /// Maximum opens in flight; more are shed.
    pub opens_max: usize,
    pub open_timeout: Duration,
    /// Queue in which requests wait before the edge sees them. Without one, only operators set a level.
    pub line: Option<Arc<dyn Line>>,
}

impl EdgeConfig {
    pub fn new(cluster: String, shared_key: [u8; 32]) -> EdgeConfig {
        EdgeConfig {
            cluster,
            shared_key: SharedKey(shared_key),
            opens_max: 1_024,
            open_timeout: Duration::from_secs(5),
            line: None,
        }
    }
}

pub struct Edge {
    config: EdgeConfig,
    sessions: Sessions,
    pub(crate) node: Arc<AccessNode>,
    opener: Arc<dyn Opener>,
    pub(crate) clock: Arc<dyn Clock>,
    opens: Semaphore,
    admission: Admission,
    reads: Reads,
    downloads: Mutex<resources::Places>,
    /// Limits the visits and clicks that are counted of one address.
    reports: Mutex<AuthThrottle>,
    /// Uptime at which the download pieces scheduled so far will have been sent.
    sent_at: Mutex<Duration>,
}

impl Edge {
    /// Makes an edge, and a task that measures its load.
    pub fn new(
        config: EdgeConfig,
        node: Arc<AccessNode>,
        opener: Arc<dyn Opener>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Edge> {
        let opens = Semaphore::new(config.opens_max);
        let sessions = Sessions::new(&config, Arc::clone(node.key_sets()), SESSIONS_KEPT_MAX);
        let admission = Admission::default();
        let reads = Reads::new();
        let downloads = Mutex::default();
        let sent_at = Mutex::default();
        let reports = Mutex::new(visits::throttle());
        let edge = Edge {
            config,
            sessions,
            node,
            opener,
            clock,
            opens,
            admission,
            reads,
            downloads,
            reports,
            sent_at,
        };
        let edge = Arc::new(edge);
        world::background::spawn(Box::pin(keep_level(Arc::downgrade(&edge), Arc::clone(&edge.clock))));
        edge
    }

    fn authenticate(
        &self,
        authorization: Option<&[u8]>,
        source: Source,
        time: (UnixMs, Duration),
    ) -> Result<Caller, Refusal> {
        let (session, renewed) = self.session(authorization.and_then(bearer_token), source, time)?;
        Ok(Caller::of(&session, renewed))
    }

    /// Checks a token. Returns its session, and the countersigned token if the signature had to be checked.
    pub(crate) fn session(
        &self,
        token: Option<impl AsRef<[u8]>>,
        source: Source,
        time: (UnixMs, Duration),
    ) -> Result<(Session, Option<String>), Refusal> {
        let known = self.node.status.load();
        if known.sessions.is_none() {
            return Err(STARTING);
        }
        let session = match token {
            Some(token) => self.sessions.read(token.as_ref().trim_ascii(), source, &known, time),
            None => Err(Rejection::Missing),
        };
        session.map_err(|rejection| {
            self.node.issuer.counters.token_rejected(&rejection);
            refusal_of(&rejection)
        })
    }

    /// Returns true while countersignatures are trusted.
    pub(crate) fn trusts(&self) -> bool {
        self.node.status.load().trusts
    }

    /// Checks that a session is still valid. If it was accepted while countersignatures were trusted and they
    /// no longer are, the client must present its token again.
    pub(crate) fn check(&self, session: &Session, trusted: bool, now: UnixMs) -> Result<(), Refusal> {
        let known = self.node.status.load();
        if trusted && !known.trusts {
            return Err(SHOW_AGAIN);
        }
        let has_issuers = known.sessions.as_ref().is_some_and(|record| !record.issuers.is_empty());
        self.sessions.check(session, &known, now).map_err(|rejection| match rejection {
            // Its issuer may have been added again with other settings, which only the token can tell.
            Rejection::UnknownKey if has_issuers => SHOW_AGAIN,
            rejection => refusal_of(&rejection),
        })
    }

    /// Serves a shake, for the router and the fast path.
    fn answer_shake(&self, caller: Caller, body: &[u8], time: (UnixMs, Duration)) -> Reply {
        let Caller { user, event, allowance, renewed } = caller;
        let request = if body.is_empty() { Ok(ShakeRequest::default()) } else { parse(body) };
        let shake = |request: ShakeRequest| {
            self.node.issuer.shake_with(&user, allowance, request.history.as_deref(), request.resources, time)
        };
        let shaken = self.check_shaker(event).and(request).map(shake);
        let is_closed =
            shaken.as_ref().is_ok_and(|answer| matches!(answer.shaken, wire::Shaken::Closed { .. }));
        let served = |answer: wire::ShakeAnswer| Reply {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: answer.to_json(),
            has_packet: matches!(answer.shaken, wire::Shaken::Packet(_)),
        };
        let mut reply = with_token(renewed, shaken.map_or_else(Reply::from, served));
        if is_closed {
            // Pages count down by it, and browsers hide it from those of other origins.
            reply.headers.append(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("date"));
        }
        reply
    }
}

type Body = Result<Bytes, BytesRejection>;

/// The authenticated user of a request, and the countersigned token if the signature had to be verified. It
/// is extracted from the headers, so no body is read without a session.
struct Caller {
    user: User,
    /// Tag of the event to which the session is limited.
    event: u64,
    allowance: Option<u32>,
    renewed: Option<String>,
}

impl Caller {
    fn of(session: &Session, renewed: Option<String>) -> Caller {
        Caller { user: session.owner(), event: session.event, allowance: session.allowance, renewed }
    }

    fn participant(&self) -> Participant {
        Participant { user: self.user, event: self.event, allowance: self.allowance }
    }
}

impl FromRequestParts<Arc<Edge>> for Caller {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, edge: &Arc<Edge>) -> Result<Caller, Refusal> {
        let token = parts.headers.get(header::AUTHORIZATION).and_then(|value| bearer_token(value.as_bytes()));
        let source = parts.extensions.get().copied().unwrap_or_default();
        let (session, mut renewed) = edge.session(token, source, edge.clock.read())?;
        if renewed.is_none() && parts.method == Method::GET {
            // A client learns from it who its user is, also if another client has shown this token before.
            renewed = token.and_then(|token| edge.sessions.countersign_bare(token, &session));
        }
        let caller = Caller::of(&session, renewed);
        if let Some(connection) = parts.extensions.get::<net::Caller>() {
            connection.set_user(Some(caller.user.id.0));
        }
        Ok(caller)
    }
}

fn bearer_token(authorization: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = authorization.split_first_chunk::<7>()?;
    scheme.eq_ignore_ascii_case(b"bearer ").then_some(token)
}

async fn shake(State(edge): State<Arc<Edge>>, caller: Caller, body: Body) -> Reply {
    read_body(body).map_or_else(Reply::from, |body| edge.answer_shake(caller, &body, edge.clock.read()))
}

fn read_body(body: Body) -> Result<Bytes, Refusal> {
    body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => TOO_LARGE,
        _ => bad_request("The body could not be read.".to_owned()),
    })
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    // An array would be taken for a request whose fields are given by place.
    if body.trim_ascii_start().first() != Some(&b'{') {
        return Err(bad_request("The body is not a JSON object.".to_owned()));
    }
    serde_json::from_slice(body).map_err(|error| bad_request(format!("The body is not valid: {error}.")))
}

fn answer(renewed: Option<String>, served: Result<impl Serialize, Refusal>) -> Reply {
    with_token(renewed, served.map_or_else(Reply::from, |served| reply(StatusCode::OK, &served)))
}

fn with_token(renewed: Option<String>, mut reply: Reply) -> Reply {
    if let Some(token) = renewed {
        let token = HeaderValue::try_from(token).expect("base64 is plain text");
        reply.headers.insert(SESSION_TOKEN, token);
        let exposed = HeaderValue::from_name(SESSION_TOKEN);
        reply.headers.append(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    }
    reply
}

#[cfg(test)]
mod tests;

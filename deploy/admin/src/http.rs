//! The HTTP client of the admin port, and the wire form of errors.
//!
//! Invariant: a write whose response did not arrive is [`ErrorKind::Unknown`], because the node may have
//! acted.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use world::net::Net;

pub use access_client::wire::{ErrorBody, ErrorDetail};
pub use world::net::{Answer, HttpClient, HttpError};

use crate::config::Node;
use crate::error::{Context, ErrorKind, OpError, Result};

/// The first words of the answer to an unknown call, in every release.
const NO_ENDPOINT: &str = "the admin port has no endpoint";

/// Returns a client of a node's admin port, whose messages name the node.
pub fn client_of(net: Arc<dyn Net>, node: &Node) -> HttpClient {
    HttpClient::new(net, &node.admin).named(format!("{} ({})", node.id, node.admin))
}

/// The HTTP status and error code of one kind of error.
struct WireError {
    kind: ErrorKind,
    status: StatusCode,
    code: &'static str,
}

static CODES: [WireError; 9] = [
    WireError { kind: ErrorKind::Other, status: StatusCode::INTERNAL_SERVER_ERROR, code: "error" },
    WireError { kind: ErrorKind::Invalid, status: StatusCode::BAD_REQUEST, code: "bad_request" },
    WireError { kind: ErrorKind::NotFound, status: StatusCode::NOT_FOUND, code: "not_found" },
    WireError { kind: ErrorKind::Conflict, status: StatusCode::CONFLICT, code: "conflict" },
    WireError { kind: ErrorKind::Denied, status: StatusCode::FORBIDDEN, code: "denied" },
    WireError { kind: ErrorKind::Unavailable, status: StatusCode::SERVICE_UNAVAILABLE, code: "unavailable" },
    WireError { kind: ErrorKind::Unknown, status: StatusCode::GATEWAY_TIMEOUT, code: "unknown" },
    WireError { kind: ErrorKind::Refused, status: StatusCode::CONFLICT, code: "guard" },
    WireError { kind: ErrorKind::Unverified, status: StatusCode::UNPROCESSABLE_ENTITY, code: "unverified" },
];

impl OpError {
    pub fn into_answer(self) -> (StatusCode, ErrorBody) {
        let known = CODES.iter().find(|known| known.kind == self.kind).unwrap_or(&CODES[0]);
        let retryable = self.is_transient();
        let WireError { status, code, .. } = *known;
        let code = code.to_owned();
        let message = self.message;
        (status, ErrorBody { error: ErrorDetail { code, message, retryable, retry_after_ms: None } })
    }

    /// Reads the error that an answer carries. One without a code of ours is judged by its status.
    pub fn from_answer(path: &str, answer: &Answer) -> OpError {
        let Ok(ErrorBody { error }) = serde_json::from_slice(&answer.body) else {
            return OpError::new(kind_of("", answer.status), format!("{path} answered {}", answer.status));
        };
        let mut message = error.message;
        if message.starts_with(NO_ENDPOINT) {
            message += ", so the node probably runs an earlier version of hongbao: upgrade every node, and repeat \
                        the command";
        }
        OpError::new(kind_of(&error.code, answer.status), message)
    }
}

fn kind_of(code: &str, status: StatusCode) -> ErrorKind {
    let alike = match status.as_u16() {
        401 => 403,
        422 => 400,
        status => status,
    };
    let by_code = CODES.iter().find(|known| known.code == code);
    let known = by_code.or_else(|| CODES.iter().find(|known| known.status.as_u16() == alike));
    known.map_or(ErrorKind::Other, |known| known.kind)
}

/// Encodes the body of a request. Never fails for the types of `api.rs`.
pub fn json_body(request: &impl Serialize) -> Result<Bytes> {
    Ok(Bytes::from(serde_json::to_vec(request).context(ErrorKind::Other, "making the request")?))
}

/// Calls an admin endpoint and parses its JSON response. `Unavailable` if the node cannot be reached,
/// `Unknown` if it does not answer a write; otherwise the error that it returns.
pub async fn admin_call<T: DeserializeOwned>(
    client: &mut HttpClient,
    method: Method,
    path: &str,
    body: Bytes,
    deadline: Duration,
) -> Result<T> {
    let answer = admin_bytes(client, method, path, body, deadline).await?;
    serde_json::from_slice(&answer)
        .context(ErrorKind::Other, format_args!("cannot parse the response to {path}"))
}

/// Does the same as [`admin_call`], but returns the raw response.
pub(crate) async fn admin_bytes(
    client: &mut HttpClient,
    method: Method,
    path: &str,
    body: Bytes,
    deadline: Duration,
) -> Result<Bytes> {
    let is_read = method == Method::GET;
    let error = match client.send(method, path, body, deadline).await {
        Ok(answer) if answer.status.is_success() => return Ok(answer.body),
        Ok(answer) => OpError::from_answer(path, &answer),
        Err(error @ HttpError::Unreachable { .. }) => OpError::from_cause(ErrorKind::Unavailable, error),
        Err(error @ HttpError::NoAnswer { .. }) => OpError::from_cause(ErrorKind::Unknown, error),
    };
    Err(if is_read { error.of_read() } else { error })
}

/// Calls an admin endpoint and forwards its long response piece by piece. Fails as [`admin_call`] does.
pub(crate) async fn admin_download(
    client: &mut HttpClient,
    path: &str,
    patience: Duration,
    pieces: mpsc::Sender<Bytes>,
) -> Result<()> {
    match client.download(path, patience, pieces).await {
        Ok(answer) if answer.status.is_success() => Ok(()),
        Ok(answer) => Err(OpError::from_answer(path, &answer)),
        Err(error) => Err(OpError::from_cause(ErrorKind::Unavailable, error)),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::*;

    #[test]
    fn a_call_that_an_earlier_version_lacks_asks_for_an_upgrade() {
        let words = "the admin port has no endpoint invitations for this method";
        let (status, body) = OpError::new(ErrorKind::NotFound, words).into_answer();
        let answer = Answer { status, headers: HeaderMap::new(), body: json_body(&body).expect("JSON") };
        let read = OpError::from_answer("/v1/invitations", &answer);
        assert_eq!(read.kind, ErrorKind::NotFound);
        assert!(read.message.contains("upgrade every node"), "{read}");
    }

    #[test]
    fn errors_keep_their_kind_on_the_wire() {
        for WireError { kind, .. } in &CODES {
            let (status, body) = OpError::new(*kind, "because").into_answer();
            let answer = Answer { status, headers: HeaderMap::new(), body: json_body(&body).expect("JSON") };
            let read = OpError::from_answer("/v1/zones", &answer);
            assert_eq!((read.kind, &*read.message), (*kind, "because"));
        }
        // Answers of proxies and of endpoints with codes of their own.
        assert_eq!(kind_of("zone", StatusCode::CONFLICT), ErrorKind::Conflict);
        assert_eq!(kind_of("", StatusCode::NOT_FOUND), ErrorKind::NotFound);
        assert_eq!(kind_of("", StatusCode::GATEWAY_TIMEOUT), ErrorKind::Unknown);
    }
}

//! The fast path of the edge: parses and answers typical shakes and opens directly, without the router.
//!
//! A *plain* request is an HTTP/1.1 `POST` with a short body of a stated length, on a keep-alive connection.
//! The router handles everything else. It hands the connection back after an ordinary request to another
//! path, but not after one with unusual framing.
//!
//! Invariant: a request gets the same bytes here as from the router. Both call the same functions of
//! [`Edge`]; only the serialization of a [`Reply`] is duplicated here.

use std::mem::MaybeUninit;
use std::sync::Arc;

use access_client::priority::Class;
use http::StatusCode;
use httparse::Status;
use world::UnixMs;
use world::net::{Caller, FORWARDED_FOR, FastPath, Source, Taken, buffers};

use super::admission::with_date;
use super::opens::OpenCall;
use super::{BODY_LEN_MAX, Edge, HEADERS, OVERLOADED, RETRY_AFTER_MS, Reply};

const HEADERS_MAX: usize = 32;
/// Headers that change how a request is read or answered.
const ODD_HEADERS: [&str; 4] = ["transfer-encoding", "expect", "upgrade", "grpc-timeout"];

struct PlainCalls(Arc<Edge>);

struct Request<'a> {
    class: Class,
    authorization: Option<&'a [u8]>,
    forwarded_for: Option<&'a [u8]>,
    body: &'a [u8],
    /// Bytes of head and body.
    length: usize,
}

/// Returns the fast path for the port that serves this edge's router.
pub fn fast_path(edge: &Arc<Edge>) -> Arc<dyn FastPath> {
    Arc::new(PlainCalls(Arc::clone(edge)))
}

impl FastPath for PlainCalls {
    fn answer(
        &self,
        input: &[u8],
        (source, connection): (Source, Option<&Caller>),
        output: &mut Vec<u8>,
    ) -> Taken {
        let Request { class, authorization, forwarded_for, body, length } = match parse(input) {
            Ok(request) => request,
            Err(taken) => return taken,
        };
        let source = connection.map_or(source, |connection| connection.source_of(forwarded_for.into_iter()));
        let PlainCalls(edge) = self;
        let time @ (now, _) = edge.clock.read();
        let caller = match edge.admit(class, authorization) {
            Ok(()) => {
                edge.authenticate(authorization, source, time).map_err(|refusal| (refusal, RETRY_AFTER_MS))
            }
            Err(rest_ms) => Err((OVERLOADED, rest_ms)),
        };
        if let Some(connection) = connection {
            connection.set_user(caller.as_ref().ok().map(|caller| caller.user.id.0));
        }
        let reply = match caller {
            Ok(caller) if class == Class::Open => {
                let edge = Arc::clone(edge);
                let call = OpenCall::read(body);
                let answer = async move {
                    let reply = edge.answer_open(caller, call).await;
                    let mut output = Vec::new();
                    write(&edge, reply, edge.clock.now(), &mut output);
                    output
                };
                return Taken::Pending(length, Box::pin(answer));
            }
            Ok(caller) => edge.answer_shake(caller, body, time),
            Err((refusal, retry_after_ms)) => refusal.reply(retry_after_ms),
        };
        let taken = if reply.has_packet { Taken::Expedited } else { Taken::Answered };
        write(edge, reply, now, output);
        taken(length)
    }
}

/// Returns the length of the plain request at the start of `input`, or why the fast path does not take it.
pub fn plain_length(input: &[u8]) -> Result<usize, Taken> {
    parse(input).map(|request| request.length)
}

/// Reads the plain request that `input` begins with, or says why there is none.
fn parse(input: &[u8]) -> Result<Request<'_>, Taken> {
    let mut headers = [const { MaybeUninit::uninit() }; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut []);
    let head = match request.parse_with_uninit_headers(input, &mut headers) {
        Ok(Status::Complete(length)) if request.version == Some(1) => &input[..length],
        Ok(Status::Partial) => return Err(Taken::Incomplete(None)),
        _ => return Err(Taken::Other(None)),
    };
    // A proxy in front may see the end of a header elsewhere, and another request after it.
    let is_bare = |(before, byte): (&u8, &u8)| (*byte == b'\n') & (*before != b'\r');
    if head.iter().zip(&head[1..]).fold(false, |found, pair| found | is_bare(pair)) {
        return Err(Taken::Other(None));
    }
    let mut authorization = None;
    let mut content_length = None;
    let mut forwarded_for = None;
    let mut has_several_forwarded = false;
    for header in request.headers {
        let is = |name: &str| header.name.len() == name.len() && header.name.eq_ignore_ascii_case(name);
        let is_odd = if is("authorization") {
            authorization.replace(header.value).is_some()
        } else if is("content-length") {
            content_length.replace(header.value).is_some()
        } else if is(FORWARDED_FOR) {
            has_several_forwarded |= forwarded_for.replace(header.value).is_some();
            false
        } else if is("connection") {
            !header.value.eq_ignore_ascii_case(b"keep-alive")
        } else {
            ODD_HEADERS.into_iter().any(is)
        };
        if is_odd {
            return Err(Taken::Other(None));
        }
    }
    let body_length = content_length.map_or(Some(0), number).filter(|length| *length <= BODY_LEN_MAX);
    let length = head.len() + body_length.ok_or(Taken::Other(None))?;
    let class = match (request.method, request.path) {
        // Not odd: any client can cause it, and the proxy's connection should come back for the others.
        _ if has_several_forwarded => return Err(Taken::Other(Some(length))),
        (Some("POST"), Some("/v1/shake")) => Class::Shake,
        (Some("POST"), Some("/v1/open")) => Class::Open,
        _ => return Err(Taken::Other(Some(length))),
    };
    let body = input.get(head.len()..length).ok_or(Taken::Incomplete(Some(length)))?;
    Ok(Request { class, authorization, forwarded_for, body, length })
}

/// Reads digits and nothing else, not even a sign.
fn number(digits: &[u8]) -> Option<usize> {
    let is_short = (1..=8).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit);
    is_short.then(|| digits.iter().fold(0, |number, digit| 10 * number + usize::from(digit - b'0')))
}

/// Writes a reply exactly as the router does. The headers of [`Edge::tell_state`] come last.
fn write(edge: &Edge, mut reply: Reply, now: UnixMs, output: &mut Vec<u8>) {
    edge.tell_load(&mut reply.headers);
    buffers::reserve(output);
    match reply.status {
        StatusCode::OK => output.extend_from_slice(b"HTTP/1.1 200 OK\r\n"),
        status => output.extend_from_slice(format!("HTTP/1.1 {status}\r\n").as_bytes()),
    }
    HEADERS.iter().for_each(|(name, value)| header(name, value.as_bytes(), output));
    reply.headers.iter().for_each(|(name, value)| header(name.as_str(), value.as_bytes(), output));
    with_date(now, |date| header("date", date.as_bytes(), output));
    header("content-length", itoa::Buffer::new().format(reply.body.len()).as_bytes(), output);
    output.extend_from_slice(b"\r\n");
    output.extend_from_slice(&reply.body);
    buffers::release(reply.body);
}

/// Inlined, so that constants are stored without a call.
#[inline(always)]
fn header(name: &str, value: &[u8], output: &mut Vec<u8>) {
    output.extend_from_slice(name.as_bytes());
    output.extend_from_slice(b": ");
    output.extend_from_slice(value);
    output.extend_from_slice(b"\r\n");
}

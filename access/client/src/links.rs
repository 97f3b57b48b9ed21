//! A transport that sends a client's requests over long links. It opens one link per user and node, on
//! demand. It sends no heartbeats: a link that has been idle for one heartbeat period is closed during a
//! later call.
//!
//! Invariant: an answer says what the node would have said over HTTP.
//!
//! This transport ignores notifications. An app that needs them holds a [`Link`] itself.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use async_trait::async_trait;
use base64_simd::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::json;
use ticket::countersign::without_countersignature;
use ticket::id::UserId;
use tokio::time::{Instant, timeout};
use world::UnixMs;
use world::net::{Answer, HttpError, Net};

use crate::link::Link;
use crate::link::pb::reply::Body;
use crate::link::pb::request::Call;
use crate::link::pb::{self, Reply};
use crate::transport::{ANSWER_WITHIN, Request, Transport};
use crate::wire::{ErrorDetail, INTERVAL, LEVEL, OpenRequest, SESSION_TOKEN, ShakeRequest, date, ticket_of};

/// Least time between two searches for idle links.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

pub struct Links {
    net: Arc<dyn Net>,
    addresses: Vec<String>,
    open: BTreeMap<(UserId, usize), OpenLink>,
    swept_at: Option<Instant>,
}

struct OpenLink {
    link: Link,
    /// The token of its hello, without a countersignature. Another token needs another link.
    token: String,
    heartbeat: Duration,
    used_at: Instant,
}

impl Links {
    /// Creates a transport to nodes that accept links at these addresses (`host:port`).
    pub fn new(net: &Arc<dyn Net>, addresses: &[String]) -> Links {
        Links { net: Arc::clone(net), addresses: addresses.to_vec(), open: BTreeMap::new(), swept_at: None }
    }
}

#[async_trait]
impl Transport for Links {
    async fn send(&mut self, request: &Request<'_>) -> Result<Answer, HttpError> {
        let address = &self.addresses[request.node];
        let place = (request.user, request.node);
        let unreachable = |reason: String| HttpError::Unreachable { address: address.clone(), reason };
        let no_answer = |reason: String| HttpError::NoAnswer { address: address.clone(), reason };
        let call = call_of(request);
        let call =
            call.ok_or_else(|| unreachable(format!("{} is not available over a long link", request.path)))?;
        let mut headers = HeaderMap::new();
        let token = without_countersignature(request.token);
        // The link is put back only with its reply. So a cancelled call leaves no link with a reply pending.
        let known = self.open.remove(&place).filter(|open| open.token == token).and_then(OpenLink::catch_up);
        let now = Instant::now();
        if self.swept_at.is_none_or(|at| SWEEP_EVERY <= now - at) {
            self.open.retain(|_, open| now - open.used_at < open.heartbeat);
            self.swept_at = Some(now);
        }
        let mut open = match known {
            Some(open) => OpenLink { used_at: now, ..open },
            None => {
                self.net.look_up(address).await.map_err(|error| unreachable(error.to_string()))?;
                let greeted = timeout(ANSWER_WITHIN, greet(&*self.net, address, request.token)).await;
                let greeted = greeted
                    .map_err(|_| unreachable("the node did not answer the hello in time".to_owned()))?;
                let (link, reply) = greeted.map_err(|error| unreachable(error.to_string()))?;
                let welcome = match reply.body {
                    Some(Body::Welcome(welcome)) => welcome,
                    body => {
                        let refusal = answer(Reply { body, ..reply }, headers);
                        return refusal.ok_or_else(|| {
                            unreachable("the node sent an unexpected answer to the hello".to_owned())
                        });
                    }
                };
                if let Ok(token) = HeaderValue::try_from(welcome.token)
                    && !token.is_empty()
                {
                    headers.insert(SESSION_TOKEN, token);
                    headers
                        .insert(http::header::CACHE_CONTROL, HeaderValue::from_static(world::net::NO_STORE));
                }
                let heartbeat = Duration::from_millis(welcome.heartbeat_ms);
                OpenLink { link, token: token.to_owned(), heartbeat, used_at: now }
            }
        };
        let reply = timeout(ANSWER_WITHIN, open.ask(call)).await;
        let reply = reply.map_err(|_| no_answer("the node did not reply in time".to_owned()))?;
        let reply = reply.map_err(|error| no_answer(error.to_string()))?;
        let answer = answer(reply, headers);
        self.open.insert(place, open);
        answer.ok_or_else(|| no_answer("the node sent an unexpected reply".to_owned()))
    }
}

async fn greet(net: &dyn Net, address: &str, token: &str) -> io::Result<(Link, Reply)> {
    Link::greet(net.connect(address).await?, token).await
}

impl OpenLink {
    /// Skips pending notifications. Returns `None` if the node has closed the link.
    fn catch_up(mut self) -> Option<OpenLink> {
        loop {
            // A timeout of zero would wait for the timer's next tick.
            let polled = pin!(self.link.receive()).poll(&mut Context::from_waker(Waker::noop()));
            let Poll::Ready(news) = polled else { return Some(self) };
            news.ok()?;
        }
    }

    async fn ask(&mut self, call: Call) -> io::Result<Reply> {
        self.link.send([(1, call)]).await?;
        loop {
            let reply = self.link.receive().await?;
            if reply.id != 0 {
                return Ok(reply);
            }
        }
    }
}

/// Returns the call that a request stands for; `None` if links have no such call.
fn call_of(request: &Request<'_>) -> Option<Call> {
    Some(match request.path {
        "/v1/shake" => {
            let ShakeRequest { history, resources } = serde_json::from_slice(&request.body).ok()?;
            Call::Shake(pb::Shake { history: history.unwrap_or_default(), resources })
        }
        "/v1/open" => {
            let OpenRequest { ticket } = serde_json::from_slice(&request.body).ok()?;
            Call::Open(pb::Open { ticket: Bytes::copy_from_slice(&ticket_of(&ticket)?) })
        }
        path => {
            let query = path.strip_prefix("/v1/packets").filter(|query| !query.starts_with("?events="))?;
            let (_, after) = query.split_once('=').unwrap_or_default();
            Call::ListPackets(pb::ListPackets { after: after.to_owned() })
        }
    })
}

/// Returns the answer over HTTP that says the same; `None` if the reply answers no call.
fn answer(Reply { level, interval_ms, body, .. }: Reply, mut headers: HeaderMap) -> Option<Answer> {
    let named = |name: String| Some(name).filter(|name| !name.is_empty());
    let packet = |pb::Packet { ticket, history, page, kind, sponsor }| {
        let ticket = URL_SAFE_NO_PAD.encode_to_string(&ticket);
        let page = named(page);
        let kind = named(kind);
        json!({
            "outcome": "packet", "ticket": ticket, "history": history, "page": page, "kind": kind,
            "sponsor": named(sponsor),
        })
    };
    let body = match body? {
        Body::Packet(won) => packet(won),
        Body::Page(pb::Page { page, kind, sponsor, limit }) => {
            json!({
                "outcome": "page", "page": page, "kind": named(kind), "sponsor": named(sponsor),
                "limit": named(limit),
            })
        }
        Body::Nothing(pb::Nothing { limit }) => json!({ "outcome": "nothing", "limit": named(limit) }),
        Body::Throttled(pb::Throttled { retry_after_ms }) => {
            json!({ "outcome": "throttled", "retry_after_ms": retry_after_ms })
        }
        Body::Closed(pb::Closed { reason, next_slot_ms }) => {
            let next_slot_at = Some(UnixMs(next_slot_ms)).filter(|at| at.0 != 0).and_then(date);
            json!({ "outcome": "closed", "reason": named(reason), "next_slot_at": next_slot_at })
        }
        Body::Opened(pb::Opened { packet_id, amount_fen }) => {
            json!({ "status": "opened", "packet_id": packet_id, "amount_fen": amount_fen })
        }
        Body::Packets(pb::PacketList { packets, more, won, chances }) => {
            let row = |row: pb::packet_list::Row| {
                json!({
                    "packet_id": row.packet_id, "amount_fen": row.amount_fen, "sponsor": row.sponsor,
                    "state": row.state, "progress": named(row.progress), "paid_fen": row.paid_fen,
                    "opened_at": date(UnixMs(row.opened_ms)),
                })
            };
            let packets: Vec<_> = packets.into_iter().map(row).collect();
            let chances = chances.map(|chances| json!({ "left": chances.left, "limit": chances.limit }));
            json!({ "packets": packets, "more": more, "won": won.map(packet), "chances": chances })
        }
        Body::Error(pb::Error { code, message, retry_after_ms }) => {
            let retryable = 0 < retry_after_ms;
            let retry_after_ms = Some(retry_after_ms).filter(|_| retryable);
            json!({ "error": ErrorDetail { code, message, retryable, retry_after_ms } })
        }
        Body::Welcome(_) | Body::Pong(_) | Body::State(_) | Body::Credited(_) => return None,
    };
    let status = match body["error"]["retryable"].as_bool() {
        None => StatusCode::OK,
        Some(true) => StatusCode::SERVICE_UNAVAILABLE,
        Some(false) => StatusCode::BAD_REQUEST,
    };
    if level != 0 {
        headers.insert(LEVEL, level.into());
    }
    if interval_ms != 0 {
        headers.insert(INTERVAL, interval_ms.into());
    }
    Some(Answer { status, headers, body: body.to_string().into() })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use world::net::{Connection, TcpNet};

    use super::*;

    #[tokio::test]
    async fn a_call_leaves_at_once_and_closes_idle_links() {
        let mut links = Links::new(&(Arc::new(TcpNet) as Arc<dyn Net>), &[String::new()]);
        let mut nodes = Vec::new();
        let mut bytes = [0; 64];
        for (user, heartbeat) in [(0, Duration::MAX), (1, Duration::ZERO), (2, Duration::MAX)] {
            let (app, mut node) = duplex(bytes.len());
            node.write_all(&[0]).await.expect("an empty reply");
            let (link, _) = Link::greet(Connection::new(app, None), "").await.expect("greeted");
            assert_ne!(node.read(&mut bytes).await.expect("the hello"), 0);
            let open = OpenLink { link, token: String::new(), heartbeat, used_at: Instant::now() };
            links.open.insert((UserId(user), 0), open);
            nodes.push(node);
        }
        let user = UserId(0);
        let body = Bytes::new();
        let request = Request { user, node: 0, path: "/v1/packets", body, token: "", range: None };
        assert!(links.send(&request).as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_ne!(nodes[0].read(&mut bytes).await.expect("the call"), 0, "the first poll sends it");
        assert!(links.open.keys().eq([&(UserId(2), 0)]));
    }
}

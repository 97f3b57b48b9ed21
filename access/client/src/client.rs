//! The client of the edge. It knows the nodes of all zones, and acts for one user or many.
//!
//! If a node is unreachable, silent or busy, the client asks another. A shake is not repeated after a lost
//! answer, because another node would issue another packet. Instead, the user's next shake goes to the same
//! node, which resends the lost ticket. The user waits up to 30 seconds for that node while it is busy.
//!
//! Invariants: no shake is sent before its user has waited as long as the nodes asked. A ticket opens only
//! for its user, so an open may be repeated at any node. A download is reported as complete only if the
//! cluster's key signed its digest.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::CACHE_CONTROL;
use http::{Method, StatusCode};
use serde::Serialize;
use ticket::control;
use ticket::countersign::without_countersignature;
use ticket::digest::Digest;
use ticket::id::{PacketId, UserId};
use ticket::manifest::Signed;
use ticket::resources::{ResourceFile, ResourceManifest};
use ticket::seal::Sealed;
use ticket::sign::{Signature, VerifyingKey};
use ticket::token;
use world::Clock;
use world::net::{Answer, HttpClient, HttpError, NO_STORE, Net};

use crate::decide::{CallError, NodeView, RETRY_AFTER, header, order, pause, read, served};
use crate::priority::Class;
use crate::wire::{
    BEGIN, INTERVAL, ListedPacket, OpenRequest, OpenedPacket, PacketList, Payout, PublicEvent, SESSION_TOKEN,
    SIGNATURE, ShakeAnswer, ShakeRequest, Shaken, WinLimit, ticket_text,
};

/// Time that a node has for one answer.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Bytes that one download request asks for, which is one piece at the node. A busy node would not send a
/// second piece within [`ANSWER_WITHIN`].
const RANGE_BYTES: u64 = 64 << 10;
/// Longest time for which a user waits for a busy node that may hold a lost ticket. A node's level can exclude the same
/// users for an hour.
const LOST_TICKET_WAIT_MAX: Duration = Duration::from_secs(30);
/// Error that makes the client ask another node, because this node's answer is unusable.
const ELSEWHERE: CallError = CallError::Busy { retry_after: RETRY_AFTER };

/// One request to one node.
pub struct Request<'a> {
    pub user: UserId,
    /// Index of the node among the client's edges.
    pub node: usize,
    pub path: &'a str,
    /// JSON; empty for a `GET`.
    pub body: Bytes,
    /// Empty for a call that needs no session.
    pub token: &'a str,
    /// Part of a file, for the header `range`.
    pub range: Option<Range<u64>>,
}

/// The means by which requests reach the nodes. Implement it to observe or alter every request.
#[async_trait]
pub trait Transport: Send {
    async fn send(&mut self, request: &Request<'_>) -> Result<Answer, HttpError>;
}

/// One connection to each node, opened when needed.
pub struct Connections(Vec<HttpClient>);

impl Connections {
    pub fn new(net: &Arc<dyn Net>, edges: &[String]) -> Connections {
        Connections(edges.iter().map(|edge| HttpClient::new(Arc::clone(net), edge)).collect())
    }
}

#[async_trait]
impl Transport for Connections {
    async fn send(&mut self, request: &Request<'_>) -> Result<Answer, HttpError> {
        let client = &mut self.0[request.node];
        client.set_bearer((!request.token.is_empty()).then(|| request.token.to_owned()));
        client.range.clone_from(&request.range);
        let method = if request.body.is_empty() { Method::GET } else { Method::POST };
        client.send(method, request.path, request.body.clone(), ANSWER_WITHIN).await
    }
}

/// One user's session: everything that a client remembers of a user between two calls.
#[derive(Clone)]
pub struct Session {
    /// The user's number, or a stand-in if the token shows none. It spreads users over nodes and links.
    pub user: UserId,
    /// Index of the node that is asked first, modulo their number. The default spreads users over all nodes.
    pub near: usize,
    /// Shows nodes which packets the user has received.
    pub history: Option<String>,
    /// Version of the resources of which the app has all files; 0 for none. Pages that need a later one are not shown.
    pub resources: u32,
    /// The limit because of which the last answered shake won no packet.
    pub limit: Option<WinLimit>,
    token: String,
    /// Time that nodes ask users to leave between two shakes.
    interval: Duration,
    /// Uptime before which the user does not shake.
    rests_until: Duration,
    unanswered: Option<LostAnswer>,
}

/// A lost answer to a shake. Only the same node can resend that ticket, so the next shake goes there.
#[derive(Clone, Copy)]
struct LostAnswer {
    node: usize,
    /// Uptime until which no other node is asked while that one is busy.
    until: Duration,
    /// True until the node has answered anything since.
    is_silent: bool,
}

impl Session {
    /// Begins a session with the token that the login service has signed.
    pub fn new(mut token: String) -> Session {
        // Files and commands end it with a line feed, which no header may hold.
        token.truncate(token.trim_end().len());
        let user =
            token::subject(&token).or_else(|| token::claimed_user(token.as_bytes())).unwrap_or_default();
        let near = user.0 as usize;
        let interval = Duration::ZERO;
        let rests_until = Duration::ZERO;
        Session {
            user,
            near,
            history: None,
            resources: 0,
            limit: None,
            token,
            interval,
            rests_until,
            unanswered: None,
        }
    }

    /// Continues with another token of the same user, such as one with a higher allowance.
    pub fn renew(&mut self, token: &str) {
        self.token = token.trim_end().to_owned();
    }

    /// Notes what an answer says about the session. `is_read` is true for a `GET`, which a cache may have answered.
    fn hear(&mut self, answer: &Result<Answer, HttpError>, is_read: bool) {
        if let Ok(Answer { headers, .. }) = answer {
            self.interval = Duration::from_millis(header(headers, INTERVAL).unwrap_or(0));
            let is_unstored =
                || header::<String>(headers, CACHE_CONTROL).is_some_and(|it| it.contains(NO_STORE));
            if let Some(token) = header::<String>(headers, SESSION_TOKEN)
                && without_countersignature(&token) == without_countersignature(&self.token)
                && (!is_read || is_unstored())
            {
                self.token = token;
            }
        }
    }
}

/// Client of all nodes, for any number of users, one call at a time.
pub struct Client<T = Connections> {
    pub transport: T,
    nodes: Vec<NodeView>,
    clock: Arc<dyn Clock>,
}

struct Call<'a> {
    class: Class,
    path: &'a str,
    body: Bytes,
    /// Time for which the call is retried while its outcome is unknown.
    patience: Duration,
    range: Option<Range<u64>>,
    /// Number of nodes from the user's nearest to the one that is asked first.
    skip: usize,
}

impl Client {
    /// Creates a client for these edge addresses (`host:port`). Include some from each zone.
    ///
    /// For TLS, pass an `AppNet` with the edges' CA. For a cluster with `--insecure`, pass `TcpNet` itself.
    pub fn new(net: Arc<dyn Net>, clock: Arc<dyn Clock>, edges: &[String]) -> Client {
        Client::over(Connections::new(&net, edges), edges.len(), clock)
    }
}

impl<T: Transport> Client<T> {
    /// Creates a client for `nodes` nodes that `transport` reaches.
    pub fn over(transport: T, nodes: usize, clock: Arc<dyn Clock>) -> Client<T> {
        Client { transport, nodes: vec![NodeView::default(); nodes], clock }
    }

    /// Returns how long the user must wait before the next shake.
    pub fn rest(&self, session: &Session) -> Duration {
        session.rests_until.saturating_sub(self.clock.uptime())
    }

    /// Returns the active event's name, brand, timetable, limits and terms. It needs no session, and is not
    /// available over links.
    pub async fn event(&mut self) -> Result<PublicEvent, CallError> {
        let mut anonymous = Session::new(String::new());
        // Spreads callers over the nodes, as their numbers spread users.
        anonymous.near = self.clock.now().0 as usize;
        // Nodes admit this call at any level, so it takes the highest class.
        let call = Call { class: Class::Open, ..Call::to("/v1/event") };
        self.call(&mut anonymous, call, |answer| match answer {
            // During an upgrade, some nodes lack the path.
            Ok(Answer { status: StatusCode::NOT_FOUND, .. }) => Err(ELSEWHERE),
            _ => read(answer),
        })
        .await
    }

    /// Shakes once. Returns [`CallError::Busy`] without contacting a node if the user must still wait.
    pub async fn shake(&mut self, session: &mut Session) -> Result<Shaken, CallError> {
        let retry_after = self.rest(session);
        if !retry_after.is_zero() {
            return Err(CallError::Busy { retry_after });
        }
        let body = json(&ShakeRequest { history: session.history.clone(), resources: session.resources });
        let call = Call { class: Class::Shake, body, ..Call::to("/v1/shake") };
        let answer = self.call(session, call, read::<ShakeAnswer>).await;
        if let Ok(answer) = &answer {
            session.limit = answer.limit;
        }
        let shaken = answer.map(|answer| answer.shaken);
        // A node throttles before it looks for a lost ticket.
        if shaken.as_ref().is_ok_and(|shaken| !matches!(shaken, Shaken::Throttled { .. })) {
            session.unanswered = None;
        }
        let mut rest = session.interval;
        match &shaken {
            Ok(Shaken::Packet(won)) => session.history = Some(won.history.clone()),
            Ok(Shaken::Throttled { retry_after_ms }) => {
                rest = rest.max(Duration::from_millis(*retry_after_ms))
            }
            Err(CallError::Busy { retry_after }) => rest = rest.max(*retry_after),
            _ => {}
        }
        session.rests_until = self.clock.uptime() + rest;
        shaken
    }

    /// Opens a packet, and retries for up to `patience` until a node confirms or refuses it. After
    /// [`CallError::Unknown`], keep the ticket and open it again later.
    pub async fn open(
        &mut self,
        session: &mut Session,
        ticket: &Sealed,
        patience: Duration,
    ) -> Result<OpenedPacket, CallError> {
        let body = json(&OpenRequest { ticket: ticket_text(ticket) });
        self.call(session, Call { class: Class::Open, body, patience, ..Call::to("/v1/open") }, read).await
    }

    /// Lists the packets that the user opened, newest first, starting after `after` if it is given.
    pub async fn packets(
        &mut self,
        session: &mut Session,
        after: Option<PacketId>,
    ) -> Result<PacketList, CallError> {
        let query = after.map(|packet| format!("?after={packet}")).unwrap_or_default();
        self.call(session, Call::to(&format!("/v1/packets{query}")), read).await
    }

    /// Does the same for the active event and the past ones. It is not available over links.
    pub async fn packets_of_all_events(
        &mut self,
        session: &mut Session,
        after: Option<PacketId>,
    ) -> Result<PacketList, CallError> {
        let after = after.map(|packet| packet.to_string()).unwrap_or_default();
        self.call(session, Call::to(&format!("/v1/packets?events=all&after={after}")), read).await
    }

    /// Looks at up to 20 packets of the active event, and returns those that are settled. It costs the cluster far
    /// less than a list. With no packets it only connects and checks the session. It is not available over links.
    pub async fn look(
        &mut self,
        session: &mut Session,
        packets: &[PacketId],
    ) -> Result<Vec<ListedPacket>, CallError> {
        let ids: Vec<String> = packets.iter().map(PacketId::to_string).collect();
        let path = format!("/v1/packets?ids={}", ids.join(","));
        let mut list: PacketList = self.call(session, Call::to(&path), read).await?;
        // Nodes up to version 0.3.0 answer with a list.
        list.packets.retain(|listed| packets.contains(&listed.packet));
        Ok(list.packets)
    }

    /// Returns what the user is owed and was paid, and what unpaid money waits for. It is not available over
    /// links.
    pub async fn payout(&mut self, session: &mut Session) -> Result<Payout, CallError> {
        self.call(session, Call::to("/v1/payout"), read).await
    }

    /// Asks for the payment of all that waits for the user, and retries for up to `patience`. Repeating it is
    /// safe. It is not available over links.
    ///
    /// Then call [`Client::payout`] after each `refresh_after_ms`, and hand a purse's `confirmation` to WeChat.
    pub async fn withdraw(&mut self, session: &mut Session, patience: Duration) -> Result<Payout, CallError> {
        let body = Bytes::from_static(b"{}");
        self.call(session, Call { body, patience, ..Call::to("/v1/payout") }, read).await
    }

    /// Returns the user's resource manifest, and the time until the user should download its files.
    ///
    /// `signer` is the cluster's `resource_public_key`. The call is refused with `not_found` until resources
    /// are rolled out. It is not available over links.
    pub async fn resources(
        &mut self,
        session: &mut Session,
        signer: &VerifyingKey,
    ) -> Result<(ResourceManifest, Duration), CallError> {
        let call = Call::to("/v1/resources/manifest");
        self.call(session, call, |answer| signed(served(answer)?, signer).ok_or(ELSEWHERE)).await
    }

    /// Downloads the rest of a file into `content`, in ranges of 64 KiB from any node, and checks its digest.
    /// After [`CallError::Busy`], `content` is an unchecked prefix: wait, then pass it again to resume.
    pub async fn download(
        &mut self,
        session: &mut Session,
        file: &ResourceFile,
        content: &mut Vec<u8>,
    ) -> Result<(), CallError> {
        let path = format!("/v1/resources/{}", file.digest);
        // The digest does not tell which node sent damaged bytes, so each node in turn is asked first.
        for skip in 0..self.nodes.len() {
            while (content.len() as u64) < file.size_bytes {
                let start = content.len() as u64;
                let end = file.size_bytes.min(start + RANGE_BYTES);
                let read = |answer: &Result<Answer, HttpError>| match served(answer) {
                    Ok(Answer { body, .. }) if body.len() as u64 == end - start => Ok(body.clone()),
                    // A proxy may ignore the range.
                    Ok(Answer { body, .. }) if body.len() as u64 == file.size_bytes => {
                        Ok(body.slice(content.len()..))
                    }
                    Err(busy @ CallError::Busy { .. }) => Err(busy),
                    _ => Err(ELSEWHERE),
                };
                let call = Call { range: Some(start..end), skip, ..Call::to(&path) };
                let part = self.call(session, call, read).await?;
                content.extend_from_slice(&part);
            }
            if Digest::of(content) == file.digest {
                return Ok(());
            }
            content.clear();
        }
        Err(ELSEWHERE)
    }

    async fn call<A>(
        &mut self,
        session: &mut Session,
        Call { class, path, body, patience, range, skip }: Call<'_>,
        read: impl Fn(&Result<Answer, HttpError>) -> Result<A, CallError>,
    ) -> Result<A, CallError> {
        let until = self.clock.uptime().saturating_add(patience);
        let mut may_be_done = false;
        let mut retry_after = RETRY_AFTER;
        let unanswered = session.unanswered.take_if(|_| class == Class::Shake);
        let again = unanswered.map(|lost| lost.node);
        let awaited = unanswered.filter(|lost| self.clock.uptime() < lost.until).map(|lost| lost.node);
        let silent = unanswered.filter(|lost| lost.is_silent).map(|lost| lost.node);
        for round in 0.. {
            let claimed = token::claimed_user(session.token.as_bytes()).unwrap_or(session.user);
            let priority = class.priority(claimed, self.clock.now());
            let mut nodes =
                order(&self.nodes, session.near.wrapping_add(skip), priority, self.clock.uptime());
            if awaited.is_some_and(|node| !nodes.contains(&node)) {
                session.unanswered = unanswered;
                break;
            }
            nodes.sort_by_key(|node| Some(*node) != again);
            for node in nodes {
                let user = session.user;
                let is_read = body.is_empty();
                let body = body.clone();
                let request = Request { user, node, path, body, token: &session.token, range: range.clone() };
                let answer = self.transport.send(&request).await;
                let uptime = self.clock.uptime();
                self.nodes[node].hear(&answer, uptime);
                session.hear(&answer, is_read);
                match read(&answer) {
                    Err(CallError::Unknown) => {
                        may_be_done = true;
                        // Only once in a row: a stalled node must not keep the user from the others.
                        if class == Class::Shake && silent != Some(node) {
                            let until = uptime + LOST_TICKET_WAIT_MAX;
                            session.unanswered = Some(LostAnswer { node, until, is_silent: true });
                        }
                    }
                    outcome if awaited == Some(node) && answer.is_ok() => {
                        session.unanswered = unanswered.map(|lost| LostAnswer { is_silent: false, ..lost });
                        return outcome;
                    }
                    Err(CallError::Busy { retry_after: asked }) => retry_after = retry_after.max(asked),
                    settled => return settled,
                }
                if may_be_done && until <= uptime {
                    break;
                }
            }
            let left = until.saturating_sub(self.clock.uptime());
            let Some(pause) = pause(retry_after, round, session.user, left) else { break };
            tokio::time::sleep(pause).await;
        }
        Err(if may_be_done { CallError::Unknown } else { CallError::Busy { retry_after } })
    }
}

impl Call<'_> {
    fn to(path: &str) -> Call<'_> {
        Call { class: Class::Other, path, body: Bytes::new(), patience: Duration::ZERO, range: None, skip: 0 }
    }
}

/// Reads a manifest with the time until the download begins; `None` if `signer` has not signed it.
fn signed(answer: &Answer, signer: &VerifyingKey) -> Option<(ResourceManifest, Duration)> {
    let signature: Signature = header(&answer.headers, SIGNATURE)?;
    signer.verify(ResourceManifest::DOMAIN, &answer.body, &signature).ok()?;
    let manifest: ResourceManifest = control::decode("the manifest", &answer.body).ok()?;
    let begins_in = Duration::from_millis(header(&answer.headers, BEGIN)?);
    manifest.validate().is_ok().then_some((manifest, begins_in))
}

fn json(request: &impl Serialize) -> Bytes {
    serde_json::to_vec(request).expect("requests are plain data").into()
}

#[cfg(test)]
mod tests;

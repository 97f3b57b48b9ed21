//! The client of the edge. It knows the nodes of all zones, and acts for one user or many.
//!
//! A user stays with one node, and moves if it is unreachable, silent or busy (`route`). A shake is not repeated
//! after a lost answer, because another node would issue another packet. Instead, the user's next shake goes to the
//! same node, which resends the lost ticket. The user waits up to 30 seconds for that node while it is busy.
//!
//! Invariants: no shake is sent before its user has waited as long as the nodes asked. A ticket opens only
//! for its user, so an open may be repeated at any node. A download is reported as complete only if the
//! cluster's key signed its digest.

mod call;
mod lists;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http::header::CACHE_CONTROL;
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
use world::net::{Answer, HttpError, NO_STORE, Net};

use self::call::Call;
use self::lists::Events;
use crate::decide::{CallError, RETRY_AFTER, header, host_and_port, read, served};
use crate::kept::KeptTickets;
use crate::priority::Class;
use crate::route::{ADDRESSES_PER_ROUND, Nodes};
use crate::transport::{Connections, Transport};
use crate::wire::{
    BEGIN, INTERVAL, ListedPacket, OpenRequest, OpenedPacket, PacketList, Payout, PublicAddress, PublicEvent,
    SESSION_TOKEN, SIGNATURE, ShakeAnswer, ShakeRequest, Shaken, WinLimit, ticket_text,
};

const EVENT: &str = "/v1/event";
/// A look at no packet. It checks the session, and costs the cluster nothing.
const CONNECT: &str = "/v1/packets?ids=";
/// Bytes that one download request asks for, which is one piece at the node. A busy node would not send a
/// second piece in time.
const RANGE_BYTES: u64 = 64 << 10;
/// Error that makes the client ask another node, because this node's answer is unusable.
const ELSEWHERE: CallError = CallError::Busy { retry_after: RETRY_AFTER };

/// One user's session: everything that a client remembers of a user between two calls.
#[derive(Clone)]
pub struct Session {
    /// The user's number, or a stand-in if the token shows none. It spreads users over nodes and links.
    pub user: UserId,
    /// Index of the user's own node, modulo the number of the event's addresses, or else of the configured edges. The
    /// default spreads users over all nodes.
    pub near: usize,
    /// Shows nodes which packets the user has received.
    pub history: Option<String>,
    /// Version of the resources of which the app has all files; 0 for none. Pages that need a later one are not shown.
    pub resources: u32,
    /// The limit because of which the last answered shake won no packet.
    pub limit: Option<WinLimit>,
    /// Tickets of opened packets that a restore could lose. [`Client::packets`] opens those again that were lost.
    pub kept: KeptTickets,
    token: String,
    stay: Option<Stay>,
    /// Time that nodes ask users to leave between two shakes.
    interval: Duration,
    /// Uptime before which the user does not shake.
    rests_until: Duration,
    unanswered: Option<LostAnswer>,
}

/// The node that last served a user.
#[derive(Clone, Copy)]
struct Stay {
    node: usize,
    /// The user's [`Session::near`] at that time. An app that changes it chooses another node.
    near: usize,
    /// The [`Client`]'s count of the lists of addresses at that time. A new list spreads the users anew.
    lists: u64,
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
            kept: KeptTickets::default(),
            token,
            stay: None,
            interval,
            rests_until,
            unanswered: None,
        }
    }

    /// Continues with another token of the same user, such as one with a higher allowance.
    pub fn renew(&mut self, token: &str) {
        self.token = token.trim_end().to_owned();
    }

    /// Returns to the user's own node with the next call.
    pub fn go_home(&mut self) {
        self.stay = None;
    }

    fn stay(&self, lists: u64) -> Option<usize> {
        self.stay.filter(|stay| stay.near == self.near && stay.lists == lists).map(|stay| stay.node)
    }

    fn stay_at(&mut self, node: usize, lists: u64) {
        self.stay = Some(Stay { node, near: self.near, lists });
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
    /// The transport of the next second request.
    spare: Option<T>,
    sends_second_requests: bool,
    nodes: Nodes,
    addresses: Vec<PublicAddress>,
    /// Number of times that the addresses have changed.
    lists: u64,
    /// Id of the active event, as its description last said.
    event: Option<String>,
    clock: Arc<dyn Clock>,
}

impl Client {
    /// Creates a client for these edge addresses (`host:port`): a shared name, or some nodes of each zone.
    ///
    /// For TLS, pass an `AppNet` with the edges' CA. For a cluster with `--insecure`, pass `TcpNet` itself.
    pub fn new(net: Arc<dyn Net>, clock: Arc<dyn Clock>, edges: &[String]) -> Client {
        Client::over(Connections::new(&net, edges), edges.len(), clock)
    }
}

impl<T: Transport> Client<T> {
    /// Creates a client for `nodes` nodes that `transport` reaches.
    pub fn over(transport: T, nodes: usize, clock: Arc<dyn Clock>) -> Client<T> {
        Client {
            transport,
            spare: None,
            sends_second_requests: true,
            nodes: Nodes::new(nodes),
            addresses: Vec::new(),
            lists: 0,
            event: None,
            clock,
        }
    }

    /// Sends no second request beside one that waits. A benchmark needs that, since it sets the load itself.
    #[must_use]
    pub fn one_request_at_a_time(self) -> Client<T> {
        Client { sends_second_requests: false, ..self }
    }

    /// Spreads users over these addresses, and keeps the configured edges as the fallback. [`Client::event`] calls it.
    pub fn learn(&mut self, addresses: &[PublicAddress]) {
        if self.addresses == addresses {
            return;
        }
        let node_of = |address: &PublicAddress| {
            let node = self.transport.add(&host_and_port(&address.url)?)?;
            Some((node, address.zone))
        };
        let listed: Vec<_> = addresses.iter().filter_map(node_of).collect();
        self.nodes.learn(&listed);
        self.addresses = addresses.to_vec();
        self.lists += 1;
        self.spare = None;
    }

    /// Returns how long the user must wait before the next shake.
    pub fn rest(&self, session: &Session) -> Duration {
        session.rests_until.saturating_sub(self.clock.uptime())
    }

    /// Returns the active event's name, brand, timetable, limits and terms, and learns its addresses. It needs no
    /// session, and is not available over links.
    pub async fn event(&mut self) -> Result<PublicEvent, CallError> {
        let mut anonymous = Session::new(String::new());
        // Spreads callers over the nodes, as their numbers spread users.
        anonymous.near = self.clock.now().0 as usize;
        // Nodes admit this call at any level, so it takes the highest class.
        let call = Call { class: Class::Open, ..Call::to(EVENT) };
        let reading = self.call(&mut anonymous, call, |answer| match answer {
            // During an upgrade, some nodes lack the path.
            Ok(Answer { status: StatusCode::NOT_FOUND, .. }) => Err(ELSEWHERE),
            _ => read(answer),
        });
        let event: PublicEvent = reading.await?;
        self.learn(&event.addresses);
        self.event.clone_from(&event.id);
        Ok(event)
    }

    /// Returns to the user's own node, opens a connection and checks the session. Call it at a random moment shortly
    /// before a slot. It is not available over links.
    pub async fn connect(&mut self, session: &mut Session) -> Result<(), CallError> {
        session.go_home();
        self.call(session, Call::to(CONNECT), |answer| served(answer).map(drop)).await
    }

    /// Shakes once. Returns [`CallError::Busy`] without contacting a node if the user must still wait.
    pub async fn shake(&mut self, session: &mut Session) -> Result<Shaken, CallError> {
        let retry_after = self.rest(session);
        if !retry_after.is_zero() {
            return Err(CallError::Busy { retry_after });
        }
        let answer = self.shake_at_issuing_node(session).await;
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

    /// Shakes, and leaves each node that says that it cannot issue.
    async fn shake_at_issuing_node(&mut self, session: &mut Session) -> Result<ShakeAnswer, CallError> {
        let body = json(&ShakeRequest { history: session.history.clone(), resources: session.resources });
        // Behind a single name, a new connection may reach another node.
        let mut moves_left = self.nodes.count().clamp(2, ADDRESSES_PER_ROUND) - 1;
        loop {
            let call = Call { class: Class::Shake, body: body.clone(), ..Call::to("/v1/shake") };
            let answer = self.call(session, call, read::<ShakeAnswer>).await?;
            let cannot_issue = matches!(answer.shaken, Shaken::Closed { reason: None, .. });
            let Some(node) = session.stay(self.lists).filter(|_| cannot_issue && moves_left > 0) else {
                return Ok(answer);
            };
            moves_left -= 1;
            session.unanswered = None;
            self.nodes.avoid(node, self.clock.uptime());
            if self.nodes.count() == 1
                && let Some(spare) = self.transport.spare()
            {
                self.transport.adopt(spare, node);
            }
        }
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
        let call = Call { class: Class::Open, body, patience, ..Call::to("/v1/open") };
        let opened: OpenedPacket = self.call(session, call, read).await?;
        session.kept.keep(opened.packet, ticket, self.event.as_deref(), self.clock.now());
        Ok(opened)
    }

    /// Lists the packets that the user opened, newest first, starting after `after` if it is given.
    ///
    /// The first page also opens again what a restore has lost.
    pub async fn packets(
        &mut self,
        session: &mut Session,
        after: Option<PacketId>,
    ) -> Result<PacketList, CallError> {
        self.list(session, Events::Active, after).await
    }

    /// Does the same for the active event and the past ones. It is not available over links.
    pub async fn packets_of_all_events(
        &mut self,
        session: &mut Session,
        after: Option<PacketId>,
    ) -> Result<PacketList, CallError> {
        self.list(session, Events::All, after).await
    }

    /// Looks at up to 20 packets of the active event, and returns those that are settled. It costs the cluster far
    /// less than a list. With no packets it only connects and checks the session. It is not available over links.
    pub async fn look(
        &mut self,
        session: &mut Session,
        packets: &[PacketId],
    ) -> Result<Vec<ListedPacket>, CallError> {
        let ids: Vec<String> = packets.iter().map(PacketId::to_string).collect();
        let path = format!("{CONNECT}{}", ids.join(","));
        let list: PacketList = self.call(session, Call::to(&path), read).await?;
        session.kept.hear(&list.packets);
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
        for skip in 0..self.nodes.count() {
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

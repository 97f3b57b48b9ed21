//! The link to one member: three connections, and the append stream that all groups share.
//!
//! Invariant: a reply goes to the session that sent the request, or is dropped. When the stream breaks, every
//! session on it is told. If the wrong member answers at an address, the link records and logs that.

pub(crate) mod envelope;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use world::GroupId;
use world::NodeId;
use world::mux::Mux;
use world::net::{AddressError, Net};

use crate::codec::pb::peer_client::PeerClient;
use crate::codec::pb::{AppendFrame, AppendReply, MeetRequest};
use crate::identity::Identity;
use crate::limits::{
    HANDSHAKE_DEADLINE, LINK_FRAMES_MAX, LINK_OPEN_DEADLINE, LINK_RETRY_PAUSE, MESSAGE_BYTES_MAX,
};
use crate::link::envelope::Envelope;
use crate::member_id::{MemberId, shown};

pub(crate) type Calls = PeerClient<InterceptedService<Channel, Envelope>>;

/// A member's answer to a handshake: its identity, and its knowledge of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerInfo {
    pub(crate) member: MemberId,
    pub(crate) formed: bool,
    /// True if the asker is one of the group's members.
    pub(crate) lists_asker: bool,
    /// Raft id of the member that may bootstrap the group by this member's vote.
    pub(crate) bootstrap_vote: Option<u64>,
    pub(crate) is_stalled: bool,
}

pub(crate) type Answer = Result<PeerInfo, String>;

/// Address of a link, and the member that must answer there; `None` when it is only asked who there is.
type Target = (String, Option<MemberId>);

pub(crate) struct Links {
    own: Identity,
    net: Arc<dyn Net>,
    /// Addresses of nodes by this start's configuration. They go before those that a log remembers.
    addresses: Mutex<BTreeMap<NodeId, String>>,
    links: Mutex<BTreeMap<Target, Arc<Link>>>,
}

impl Links {
    pub(crate) fn new(own: Identity, net: Arc<dyn Net>) -> Arc<Links> {
        Arc::new(Links { own, net, addresses: Mutex::default(), links: Mutex::default() })
    }

    pub(crate) fn configure<'n>(&self, nodes: impl IntoIterator<Item = &'n (NodeId, String)>) {
        self.addresses.lock().extend(nodes.into_iter().cloned());
    }

    /// Returns the link to `member`, at its node's configured address or else at `address`. A link is created
    /// on the first request and connects on first use.
    pub(crate) fn to(&self, member: Option<MemberId>, address: &str) -> Result<Arc<Link>, AddressError> {
        let configured = member.and_then(|member| self.addresses.lock().get(&member.node).cloned());
        let target = (configured.unwrap_or_else(|| address.to_owned()), member);
        let mut links = self.links.lock();
        if let Some(link) = links.get(&target) {
            return Ok(Arc::clone(link));
        }
        let link = Arc::new(Link::new(&self.own, &self.net, &target)?);
        links.insert(target, Arc::clone(&link));
        Ok(link)
    }

    /// Asks which member answers at `address` and what it knows of the group. With `found`, also asks for its
    /// bootstrap vote.
    pub(crate) async fn handshake(&self, address: &str, group: GroupId, found: bool) -> Answer {
        let link = self.to(None, address).map_err(|error| error.to_string())?;
        let mut calls = link.control.clone();
        let mut request = Request::new(MeetRequest { group: group.0, found });
        request.set_timeout(HANDSHAKE_DEADLINE);
        let answer = timeout(HANDSHAKE_DEADLINE, calls.meet(request))
            .await
            .map_err(|_| format!("{address} does not answer"))?;
        link.refusal.heard(&answer);
        let reply = answer.map_err(|status| format!("{address}: {}", status.message()))?.into_inner();
        let member = MemberId::from_raft_id(reply.member).ok_or_else(|| {
            format!("{address} answered with the invalid member id {}", shown(reply.member))
        })?;
        let bootstrap_vote = (reply.promised != 0).then_some(reply.promised);
        Ok(PeerInfo {
            member,
            formed: reply.formed,
            lists_asker: reply.named,
            bootstrap_vote,
            is_stalled: reply.stalled,
        })
    }

    /// Returns the members at whose address a different member answers, each with that member's refusal.
    pub(crate) fn refusals(&self) -> BTreeMap<MemberId, String> {
        let links = self.links.lock();
        let refusals = links.iter().filter_map(|((_, member), link)| {
            let refusal = link.refusal.reason.lock().clone()?;
            Some(((*member)?, refusal))
        });
        refusals.collect()
    }

    /// Forgets all links; sessions that still hold one end with it.
    pub(crate) fn clear(&self) {
        let links = std::mem::take(&mut *self.links.lock());
        for link in links.values() {
            if let Ok(mut dial) = link.dial.try_lock() {
                dial.stream = None;
            }
        }
    }
}

pub(crate) struct Link {
    append: Calls,
    /// Heartbeats, votes, transfers.
    pub(crate) control: Calls,
    pub(crate) bulk: Calls,
    /// Heartbeats of all groups; the stream is opened with the first.
    beats: OnceLock<Mux>,
    pub(crate) refusal: Arc<Refusal>,
    dial: tokio::sync::Mutex<Dial>,
    next_session: AtomicU64,
}

pub(crate) struct Refusal {
    address: String,
    reason: Mutex<Option<String>>,
}

impl Refusal {
    /// Remembers a refusal by another member; an answer of the right one clears it.
    pub(crate) fn heard<T>(&self, answer: &Result<T, Status>) {
        let refused = match answer {
            Ok(_) => None,
            Err(status) if status.code() == Code::FailedPrecondition => Some(status.message().to_owned()),
            Err(_) => return,
        };
        let mut known = self.reason.lock();
        if *known == refused {
            return;
        }
        if let Some(reason) = &refused {
            tracing::error!(address = %self.address, %reason, "the peer rejects this node's calls");
        }
        *known = refused;
    }
}

#[derive(Default)]
struct Dial {
    stream: Option<AppendStream>,
    /// End of the last attempt, and the reason if it failed.
    tried: Option<Instant>,
    failed: Option<String>,
}

#[derive(Clone)]
struct AppendStream {
    outbound: mpsc::Sender<AppendFrame>,
    routes: Arc<Routes>,
}

/// Receivers of replies. Closed for good when the stream breaks.
struct Routes {
    sessions: Mutex<Option<BTreeMap<u64, mpsc::UnboundedSender<AppendReply>>>>,
    /// Sessions that ended here and of which the peer has not been told.
    closed: Mutex<Vec<u64>>,
}

/// Both directions of one session on the stream. Dropping it ends the session.
pub(crate) struct SessionChannel {
    pub(crate) session: u64,
    pub(crate) outbound: mpsc::Sender<AppendFrame>,
    /// Bounded by the session's window: the peer answers each frame once.
    pub(crate) replies: mpsc::UnboundedReceiver<AppendReply>,
    routes: Arc<Routes>,
}

impl Link {
    fn new(own: &Identity, net: &Arc<dyn Net>, target: &Target) -> Result<Link, AddressError> {
        let (address, member) = target;
        let envelope = Envelope::new(own, *member);
        let client = || -> Result<Calls, AddressError> {
            let channel = world::net::channel(net, address)?;
            Ok(PeerClient::with_interceptor(channel, envelope.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX))
        };
        Ok(Link {
            beats: OnceLock::new(),
            refusal: Arc::new(Refusal { address: address.clone(), reason: Mutex::new(None) }),
            append: client()?,
            control: client()?,
            bulk: client()?,
            dial: tokio::sync::Mutex::default(),
            next_session: AtomicU64::new(1),
        })
    }

    pub(crate) fn beats(&self) -> &Mux {
        self.beats.get_or_init(|| {
            let control = self.control.clone();
            let refusal = Arc::clone(&self.refusal);
            Mux::start(move |calls| {
                let mut control = control.clone();
                let refusal = Arc::clone(&refusal);
                async move {
                    let opened = control.beats(calls).await;
                    refusal.heard(&opened);
                    opened.map(tonic::Response::into_inner)
                }
                .boxed()
            })
        })
    }

    /// Opens a session, and first the stream if there is none. A call soon after a dial attempt waits,
    /// because Raft retries at once and would otherwise dial an absent peer in a tight loop.
    pub(crate) async fn open_session(&self) -> Result<SessionChannel, String> {
        let session = self.next_session.fetch_add(1, Ordering::Relaxed);
        let arrived = Instant::now();
        loop {
            let mut dial = self.dial.lock().await;
            if let Some(channel) = dial.stream.as_ref().and_then(|stream| stream.channel(session)) {
                return Ok(channel);
            }
            // All groups arrive here when a peer goes away. One dials, and the others use its result.
            if let Some(reason) = dial.failed.as_ref().filter(|_| dial.tried > Some(arrived)) {
                return Err(reason.clone());
            }
            let waited = dial.tried.map_or(LINK_RETRY_PAUSE, |tried| tried.elapsed());
            if waited < LINK_RETRY_PAUSE {
                drop(dial);
                tokio::time::sleep(LINK_RETRY_PAUSE - waited).await;
                continue;
            }
            let opened = self.open_stream().await;
            *dial = Dial { stream: opened.as_ref().ok().cloned(), tried: Some(Instant::now()), failed: None };
            let channel = opened.and_then(|stream| {
                stream
                    .channel(session)
                    .ok_or_else(|| "the append stream broke right after it opened".to_owned())
            });
            dial.failed = channel.as_ref().err().cloned();
            return channel;
        }
    }

    async fn open_stream(&self) -> Result<AppendStream, String> {
        let sessions = Mutex::new(Some(BTreeMap::new()));
        let routes = Arc::new(Routes { sessions, closed: Mutex::default() });
        let (outbound, frames) = mpsc::channel(LINK_FRAMES_MAX);
        let closing = Arc::clone(&routes);
        let frames = ReceiverStream::new(frames).map(move |mut frame: AppendFrame| {
            frame.closed = std::mem::take(&mut *closing.closed.lock());
            frame
        });
        let mut client = self.append.clone();
        let opened = timeout(LINK_OPEN_DEADLINE, client.append(frames))
            .await
            .map_err(|_| "timed out opening the append stream".to_owned())?;
        self.refusal.heard(&opened);
        let replies = opened.map_err(|status| format!("append stream refused: {status}"))?.into_inner();
        tokio::spawn(read_replies(replies, Arc::clone(&routes)));
        Ok(AppendStream { outbound, routes })
    }
}

async fn read_replies(mut replies: Streaming<AppendReply>, routes: Arc<Routes>) {
    while let Ok(Some(reply)) = replies.message().await {
        if let Some(sessions) = &*routes.sessions.lock()
            && let Some(session) = sessions.get(&reply.session)
        {
            let _ = session.send(reply); // A session may have ended a moment ago.
        }
    }
    *routes.sessions.lock() = None;
}

impl AppendStream {
    fn channel(&self, session: u64) -> Option<SessionChannel> {
        let (sender, replies) = mpsc::unbounded_channel();
        let mut sessions = self.routes.sessions.lock();
        let replaced = sessions.as_mut()?.insert(session, sender);
        assert!(replaced.is_none(), "session numbers are never used twice");
        Some(SessionChannel {
            session,
            outbound: self.outbound.clone(),
            replies,
            routes: Arc::clone(&self.routes),
        })
    }
}

impl Drop for SessionChannel {
    fn drop(&mut self) {
        let mut sessions = self.routes.sessions.lock();
        if sessions.as_mut().is_some_and(|sessions| sessions.remove(&self.session).is_some()) {
            self.routes.closed.lock().push(self.session);
            // A full stream carries the news with its next frame.
            let _ = self.outbound.try_send(AppendFrame::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use async_trait::async_trait;
    use world::net::{Connection, Incoming};

    use super::*;
    use crate::member_id::member;

    struct Nobody;

    #[async_trait]
    impl Net for Nobody {
        async fn listen(&self, _address: &str) -> io::Result<Incoming> {
            Err(io::ErrorKind::AddrInUse.into())
        }

        async fn connect(&self, _address: &str) -> io::Result<Connection> {
            Err(io::ErrorKind::ConnectionRefused.into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_is_away_is_asked_at_a_pace_and_not_in_a_busy_loop() {
        let own = Identity { cluster: "test".to_owned(), member: member("a1", 1), starts: 1, settings: None };
        let links = Links::new(own, Arc::new(Nobody));
        let link = links.to(Some(member("b1", 1)), "b1:7000").expect("an address");
        let started = Instant::now();
        let mut attempts = 0u32;
        while started.elapsed() < LINK_RETRY_PAUSE * 10 {
            assert!(link.open_session().await.is_err());
            attempts += 1;
            assert!(attempts <= 30, "{attempts} attempts in {:?}", started.elapsed());
        }
    }
}

//! Routes requests to the leader of the control group, and monitors whether there is a leader.
//!
//! ```text
//!   here --not the leader--> at the leader --surely not done--> pause, begin again, until the deadline
//!     '--ok / refused--> answer <--ok / refused--'
//! ```
//!
//! A follower forwards commands in batches, on one stream per leader ([`world::mux`]). It has already
//! authenticated each command's author, and it identifies itself by its certificate. The leader rejects a
//! forwarded command without an author, except for the NOSPACE alarm that a member raises itself.
//!
//! Invariant: a write is retried only if it was certainly not applied: it was never put on a stream, or the
//! leader says so. A request is forwarded at most one hop, because only a leader executes forwarded requests.

use std::collections::BTreeMap;
use world::net::directory::Directory;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::FutureExt;
use parking_lot::Mutex;
use prost::Message;
use replica::limits::LEADER_LOST_AFTER;
use replica::member::Member;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::Channel;
use world::mux::{self, AnswerStream, Calls, Mux};
use world::net::{Caller, UNCOUNTED_BYTES};

use super::*;
use crate::control_port::accepted;
use crate::limits::{ANSWER_BYTES_MAX, RETRY_PAUSE, SERVE_DEADLINE};
use crate::outcome::{NOT_LEADER, done_nothing, not_done};
use crate::quota::{self, Room};
use crate::wire::native::control_hop_client::ControlHopClient;

#[cfg(test)]
mod tests;

const LOOK_EVERY: Duration = Duration::from_millis(500);

// Alert rules assume that a lost leader is noticed within five seconds.
const _: () = assert!(LEADER_LOST_AFTER.as_millis() + LOOK_EVERY.as_millis() < 5_000);

impl Endpoint {
    /// Runs `here` if this member leads. Otherwise calls the leader's forwarding service with `there`.
    pub(super) async fn ask_leader<A, H, T>(
        &self,
        here: impl Fn() -> H,
        there: impl Fn(ControlHopClient<Channel>) -> T,
    ) -> Result<A, Status>
    where
        H: Future<Output = Result<A, CallError>>,
        T: Future<Output = Result<Response<A>, Status>>,
    {
        self.route(here, |leader, _| {
            let asked =
                self.forwarder.peers.channel(leader).map(|channel| there(ControlHopClient::new(channel)));
            async {
                match asked {
                    Some(asked) => Ok(asked.await?.into_inner()),
                    None => Err(CallError::NotLeader { hint: None }.status()),
                }
            }
        })
        .await
    }

    /// Runs `here` if this member leads. Otherwise runs `there` with the leader and the remaining time.
    pub(super) async fn route<A, H, T>(
        &self,
        here: impl Fn() -> H,
        there: impl Fn(NodeId, Duration) -> T,
    ) -> Result<A, Status>
    where
        H: Future<Output = Result<A, CallError>>,
        T: Future<Output = Result<A, Status>>,
    {
        let deadline = Instant::now() + SERVE_DEADLINE;
        // A deadline of tonic would end the call as cancelled, and clients would think that they had
        // cancelled it.
        let late = || CallError::Unknown("the deadline passed".to_owned()).status();
        loop {
            let hint = match timeout_at(deadline, here()).await {
                Ok(Err(CallError::NotLeader { hint })) => hint,
                Ok(ended) => return Ok(ended?),
                Err(_) => return Err(late()),
            };
            let leader = hint.filter(|leader| *leader != self.identity.node);
            if let Some(leader) = leader {
                let patience = deadline.saturating_duration_since(Instant::now());
                match timeout_at(deadline, there(leader, patience)).await.unwrap_or_else(|_| Err(late())) {
                    Err(status) if may_repeat(&status) => {}
                    ended => return ended,
                }
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(CallError::NotLeader { hint: None }.status());
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Checks the quota and executes a command on the leader.
    pub(crate) async fn propose(&self, command: ControlCommand) -> Result<Reply, Status> {
        self.check_room(&command).await?;
        self.deliver(command).await
    }

    /// Refuses a command that exceeds the quota, and raises the alarm for all members.
    async fn check_room(&self, command: &ControlCommand) -> Result<(), Status> {
        let Some(command) = &command.command else { return Ok(()) };
        match self.port.read(|view| self.quota.room(view, command))? {
            Room::Left => return Ok(()),
            Room::Alarmed => {}
            Room::Exceeded => {
                let alarm = quota::raise(super::member_id(self.identity.node));
                let told = self.deliver(ControlCommand { command: Some(alarm), author: None }).await;
                tracing::warn!(
                    quota_bytes = self.quota.bytes,
                    alarm_raised = told.is_ok(),
                    "the keys of etcd clients exceed `kv.quota_bytes`, so writes are rejected (alarm \
                     NOSPACE); delete keys and compact, then run `etcdctl alarm disarm`"
                );
            }
        }
        Err(CallError::Refused(Refusal::NoSpace).status())
    }

    async fn deliver(&self, command: ControlCommand) -> Result<Reply, Status> {
        let here = || self.port.execute(command.clone());
        let there = |leader, patience| self.forwarder.forward(leader, command.clone(), patience);
        Ok(accepted(self.route(here, there).await?)?)
    }

    /// Executes a command on the leader, on behalf of the user who sent this metadata.
    pub(crate) async fn send(&self, metadata: &MetadataMap, command: Command) -> Result<Reply, Status> {
        self.check_leader(metadata)?;
        let author = Some(self.authenticator.author(metadata)?);
        self.propose(ControlCommand { command: Some(command), author }).await
    }

    /// Rejects a request with `hasleader` while this member has no leader.
    pub(super) fn check_leader(&self, metadata: &MetadataMap) -> Result<(), Status> {
        if leader_wanted(metadata) && self.leader.leader().is_none() {
            return Err(CallError::NotLeader { hint: None }.into());
        }
        Ok(())
    }

    pub(super) fn newest_header(&self) -> Result<ResponseHeader, Status> {
        Ok(self.header(self.port.read(control::revision)?))
    }

    pub(super) fn header(&self, revision: i64) -> ResponseHeader {
        let mut header = ResponseHeader { revision, ..ResponseHeader::default() };
        self.identity.fill(&mut header, &self.port);
        header
    }

    pub(super) fn complete(&self, header: Option<ResponseHeader>) -> Option<ResponseHeader> {
        let revision = header.unwrap_or_default().revision;
        assert!(revision > 0, "every answer tells the revision");
        Some(self.header(revision))
    }
}

/// Executes a request on the leader as a command of this kind, and returns the response.
macro_rules! execute {
    ($self:ident, $request:ident, $kind:ident) => {{
        let (metadata, extensions, request) = $request.into_parts();
        match $self.send(&metadata, Command::$kind(request)).await? {
            Reply::$kind(mut response) => {
                response.header = $self.complete(response.header);
                $crate::etcd::leader::respond(&extensions, response)
            }
            _ => Err($crate::etcd::other_answer()),
        }
    }};
}
pub(super) use execute;

/// Returns the response to an executed command. If the caller's memory budget has no room for it, returns an
/// unknown outcome instead: waiting for room would hold the same memory.
pub(super) fn respond<T: Message>(extensions: &Extensions, message: T) -> Answer<T> {
    let caller = extensions.get::<Caller>();
    let bytes = message.encoded_len() as u64;
    let Some(caller) = caller.filter(|_| UNCOUNTED_BYTES < bytes) else { return Ok(Response::new(message)) };
    let mut kept = caller.reserve();
    if kept.change(bytes) {
        return Ok(kept.respond(message));
    }
    Err(CallError::Unknown("the write was applied, but no memory is free for its response".to_owned())
        .status())
}

pub(super) fn other_answer() -> Status {
    Status::internal("the state machine's reply does not match the command")
}

// The leader may have moved on, or its node be gone. A refusal by a true leader is final.
fn may_repeat(status: &Status) -> bool {
    let elsewhere = status.code() == Code::FailedPrecondition && status.message() == NOT_LEADER;
    not_done(status) && (status.code() == Code::Unavailable || elsewhere)
}

/// Streams from this member to the members that may lead. Clones share them.
#[derive(Clone)]
pub(crate) struct Forwarder {
    peers: Arc<Directory>,
    ways: Arc<Mutex<BTreeMap<NodeId, Mux>>>,
}

impl Forwarder {
    pub(crate) fn new(peers: Arc<Directory>) -> Forwarder {
        Forwarder { peers, ways: Arc::default() }
    }

    /// Sends a command to `leader`, which may answer that it does not lead. If the stream breaks or
    /// `patience` runs out, the error does not carry the not-done guarantee.
    pub(crate) async fn forward(
        &self,
        leader: NodeId,
        command: ControlCommand,
        patience: Duration,
    ) -> Result<Reply, Status> {
        let Some(way) = self.way(leader) else {
            return Err(CallError::NotLeader { hint: None }.status());
        };
        let answer = way.call(command.encode_to_vec().into(), patience).await.map_err(mux_status)?;
        let reply = ControlReply::decode(answer).ok().and_then(|reply| reply.reply);
        reply.ok_or_else(|| CallError::Unknown("cannot decode the leader's reply".to_owned()).status())
    }

    fn way(&self, node: NodeId) -> Option<Mux> {
        let mut ways = self.ways.lock();
        if let Some(way) = ways.get(&node) {
            return Some(way.clone());
        }
        let channel = self.peers.channel(node)?;
        let way = Mux::start(move |calls| {
            let client = ControlHopClient::new(channel.clone());
            let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
            async move { client.forward(calls).await.map(Response::into_inner) }.boxed()
        });
        ways.insert(node, way.clone());
        Some(way)
    }
}

/// Returns the status with which a unary call would have ended.
fn mux_status(error: mux::CallError) -> Status {
    match error {
        mux::CallError::Full => CallError::Overloaded("too many calls are waiting".to_owned()).status(),
        // The status carries the not-done guarantee if no connection could be made.
        mux::CallError::Unopened(status) => status,
        mux::CallError::Refused(mux::Refusal { code, message, not_done }) => {
            let status = Status::new(Code::from_i32(code), message);
            if not_done { done_nothing(status) } else { status }
        }
        open @ (mux::CallError::Late | mux::CallError::Broken(_)) => {
            CallError::Unknown(open.to_string()).status()
        }
    }
}

/// Converts a status to a refusal on a multiplexed stream.
fn mux_refusal(status: &Status) -> mux::Refusal {
    let code = status.code() as i32;
    let message = status.message().to_owned();
    mux::Refusal { code, message, not_done: not_done(status) }
}

/// Carries out a forwarded command, on the leader.
async fn execute_here(port: ControlPort, leases: Arc<LeaseManager>, body: Bytes) -> Result<Reply, CallError> {
    let invalid = |error: prost::DecodeError| {
        CallError::Invalid(format!("cannot decode the forwarded command: {error}"))
    };
    let command = ControlCommand::decode(body).map_err(invalid)?;
    let is_own =
        |wish: &Command| matches!(wish, Command::Alarm(alarm) if *wish == quota::raise(alarm.member_id));
    if command.author.is_none() && !command.command.as_ref().is_some_and(is_own) {
        return Err(CallError::Refused(Refusal::UserEmpty));
    }
    let revoked = match &command.command {
        Some(Command::LeaseRevoke(request)) => Some(request.id),
        _ => None,
    };
    let reply = port.execute(command).await?;
    if let (Some(id), Reply::LeaseRevoke(_)) = (revoked, &reply) {
        leases.revoked(id);
    }
    Ok(reply)
}

#[tonic::async_trait]
impl control_hop_server::ControlHop for Endpoint {
    type ForwardStream = AnswerStream;

    async fn forward(&self, request: Request<Streaming<Calls>>) -> Answer<AnswerStream> {
        let port = self.port.clone();
        let leases = Arc::clone(&self.lease_manager);
        let caller: Option<Caller> = request.extensions().get().cloned();
        let counted = caller.clone();
        let answers = mux::serve(request.into_inner(), self.stopping.clone(), move |body| {
            let call = counted.as_ref().map(Caller::begin_inner_call);
            let reply = execute_here(port.clone(), Arc::clone(&leases), body);
            async move {
                let full = || mux_refusal(&CallError::Overloaded("too many calls".to_owned()).status());
                let _call = call.map(|call| call.ok_or_else(full)).transpose()?;
                let reply = reply.await.map_err(|error| mux_refusal(&error.status()))?;
                Ok(ControlReply { reply: Some(reply) }.encode_to_vec().into())
            }
        });
        // A stream ends in an error only at its own cap.
        Ok(Response::new(Box::pin(
            answers.inspect_err(move |_| caller.iter().for_each(Caller::call_refused)),
        )))
    }

    async fn renew(&self, request: Request<LeaseKeepAliveRequest>) -> Answer<LeaseKeepAliveResponse> {
        let id = request.into_inner().id;
        let ttl = self.lease_manager.renew(id).await?;
        Ok(Response::new(LeaseKeepAliveResponse { header: None, id, ttl }))
    }

    async fn time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Answer<LeaseTimeToLiveResponse> {
        Ok(Response::new(self.lease_manager.time_to_live(request.get_ref()).await?))
    }

    async fn leases(&self, _: Request<LeaseLeasesRequest>) -> Answer<LeaseLeasesResponse> {
        Ok(Response::new(self.lease_manager.leases().await?))
    }
}

/// Notifies streams that sent `hasleader` when the leader is lost. It polls only while it has subscribers.
pub struct LeaderMonitor {
    group: Arc<dyn Member>,
    present: watch::Sender<bool>,
    looking: Mutex<bool>,
}

impl LeaderMonitor {
    pub fn new(group: Arc<dyn Member>) -> Arc<LeaderMonitor> {
        Arc::new(LeaderMonitor { group, present: watch::Sender::new(true), looking: Mutex::new(false) })
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.group.standing().leader.filter(|_| self.group.is_led())
    }

    /// Returns a receiver that turns false when the leader is lost. Polling continues while a receiver
    /// exists. Must be called within the runtime.
    pub fn subscribe(self: &Arc<Self>) -> watch::Receiver<bool> {
        let mut looking = self.looking.lock();
        let present = self.present.subscribe();
        if !*looking {
            *looking = true;
            world::background::spawn(Box::pin(Arc::clone(self).look()));
        }
        present
    }

    async fn look(self: Arc<Self>) {
        loop {
            let present = self.group.is_led();
            self.present.send_if_modified(|before| std::mem::replace(before, present) != present);
            sleep(LOOK_EVERY).await;
            let mut looking = self.looking.lock();
            if self.present.receiver_count() == 0 {
                self.present.send_replace(true);
                *looking = false;
                return;
            }
        }
    }
}

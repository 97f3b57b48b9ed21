//! Raft's calls to its peers. One group's appends to one follower form a session on the shared stream.
//!
//! Invariant: every failure between hosts is reported as `Unreachable`, which makes Raft pause before it
//! retries. Its `Network` error would make it retry in a tight loop. Each reply that a session returns
//! belongs to the oldest unanswered request.
//!
//! Calls outlast the deadlines that Raft suggests, because a late vote or heartbeat still counts.
//!
//! Dropping a session immediately drops Raft's request stream, which holds a lock that the next session
//! needs. For that reason no separate task feeds the session.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{SnapshotResponse, TransferLeaderResponse};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use prost::Message;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status};
use world::GroupId;
use world::mutant::{Mutant, armed};

use super::outlook::Outlook;
use super::pace::BeatPace;
use super::snapshot;
use super::wire::{
    append_to_pb, beat_from_pb, outcome_from_pb, transfer_to_pb, unreachable, vote_request_to_pb,
    vote_response_from_pb,
};
use crate::codec::{CodecError, pb};
use crate::limits::{
    APPEND_ANSWER_DEADLINE, APPEND_WINDOW_BYTES, APPEND_WINDOW_FRAMES, PRE_VOTE_DEADLINE, VOTE_DEADLINE,
};
use crate::link::{Calls, Link, Links, SessionChannel};
use crate::member_id::MemberId;
use crate::state::{SnapshotData, StateSnapshot};
use crate::types::{
    AppendRequest, AppendResult, LogId, Peer, TransferRequest, TypeConfig, Vote, VoteRequest, VoteResponse,
};

type RpcError = RPCError<TypeConfig>;
type Rpc<T> = Result<T, RpcError>;

pub(crate) struct Factory {
    pub(crate) group: GroupId,
    pub(crate) links: Arc<Links>,
    pub(crate) pace: BeatPace,
    pub(crate) outlook: Outlook,
    /// The last entry that this disk has held and deleted (`log::departure`).
    pub(crate) forgotten: Option<LogId>,
}

pub(crate) struct Client {
    group: GroupId,
    /// True if it is for heartbeats, which share another stream than replication.
    beats: bool,
    pace: BeatPace,
    outlook: Outlook,
    forgotten: Option<LogId>,
    /// The link, or an error text if the address or the member id is invalid.
    link: Result<Arc<Link>, String>,
}

impl Factory {
    fn client(&self, beats: bool, target: u64, peer: &Peer) -> Client {
        let link = match MemberId::from_raft_id(target) {
            Some(member) => self.links.to(Some(member), &peer.addr).map_err(|error| error.to_string()),
            None => Err(format!("{target:#x} is not a valid member id")),
        };
        let outlook = self.outlook.clone();
        Client { group: self.group, beats, pace: self.pace, outlook, forgotten: self.forgotten, link }
    }
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Client;

    async fn new_client(&mut self, target: u64, peer: &Peer) -> Client {
        self.client(false, target, peer)
    }

    async fn new_heartbeat_client(&mut self, target: u64, peer: &Peer) -> Client {
        self.client(true, target, peer)
    }
}

impl Client {
    fn link(&self) -> Rpc<&Arc<Link>> {
        self.link.as_ref().map_err(unreachable)
    }

    /// Makes one call with a deadline on both sides and names every failure unreachable.
    async fn call<Q, A, F>(&self, body: Q, ttl: Duration, send: impl FnOnce(Calls, Request<Q>) -> F) -> Rpc<A>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let link = self.link()?;
        let mut request = Request::new(body);
        request.set_timeout(ttl);
        let answer = timeout(ttl, send(link.control.clone(), request)).await;
        let answer = answer.map_err(|_| unreachable("no answer within the deadline"))?;
        link.refusal.heard(&answer);
        answer.map(Response::into_inner).map_err(unreachable)
    }

    async fn ask_for_vote(&self, request: &VoteRequest, ttl: Duration, pre: bool) -> Rpc<VoteResponse> {
        if request.last_log_id < self.forgotten {
            return Err(unreachable("this member has not caught up with what its disk has held"));
        }
        let message = vote_request_to_pb(self.group.0, request);
        let reply = self.call(message, ttl, |mut calls, request| async move {
            if pre { calls.pre_vote(request).await } else { calls.vote(request).await }
        });
        vote_response_from_pb(reply.await?).map_err(malformed)
    }
}

fn malformed(error: CodecError) -> RpcError {
    unreachable(format!("malformed answer: {error}"))
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendRequest, _option: RPCOption) -> Rpc<AppendResult> {
        assert!(request.entries.is_empty(), "entries travel in sessions");
        if let Some(silence) = self.pace.take_silence() {
            tokio::time::sleep(silence).await;
            return Err(unreachable("the follower answers too late"));
        }
        let sent = Instant::now();
        let message = pb::BeatRequest { group: self.group.0, request: Some(append_to_pb(&request)) };
        let answer = self.link()?.beats().call(message.encode_to_vec().into(), APPEND_ANSWER_DEADLINE).await;
        let reply = pb::BeatReply::decode(answer.map_err(unreachable)?).map_err(unreachable)?;
        self.pace.answered_after(sent.elapsed());
        beat_from_pb(reply, request.prev_log_id).map_err(malformed)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult>>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        if self.beats {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let channel = self.link()?.open_session().await.map_err(unreachable)?;
            Ok(run(self.group, channel, input, self.outlook.clone()).boxed())
        })
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Rpc<VoteResponse> {
        let deadline = if armed(Mutant::ElectionsRigid) { option.soft_ttl() } else { VOTE_DEADLINE };
        self.ask_for_vote(&request, deadline, false).await
    }

    async fn pre_vote(&mut self, request: VoteRequest, _option: RPCOption) -> Rpc<VoteResponse> {
        self.ask_for_vote(&request, PRE_VOTE_DEADLINE, true).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        _option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        let message = transfer_to_pb(self.group.0, &request);
        let reply = self.call(message, PRE_VOTE_DEADLINE, |mut calls, request| async move {
            calls.transfer_leader(request).await
        });
        let reply = reply.await?;
        if reply.refused.is_empty() { Ok(Ok(())) } else { Err(unreachable(reply.refused)) }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: StateSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let link = Arc::clone(self.link().map_err(StreamingError::from)?);
        let send = snapshot::send(&link, self.group, vote, snapshot);
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => sent.map_err(StreamingError::from),
        }
    }
}

#[derive(Default)]
struct Window {
    sent: VecDeque<(usize, Instant)>,
    bytes: usize,
    /// Number of the last request that was answered, from 1.
    answered: u64,
}

struct Session<S> {
    group: GroupId,
    channel: SessionChannel,
    requests: S,
    outlook: Outlook,
    exhausted: bool,
    over: bool,
    window: Window,
}

fn run<'s, S>(
    group: GroupId,
    channel: SessionChannel,
    requests: S,
    outlook: Outlook,
) -> impl Stream<Item = Rpc<AppendResult>> + Send + 's
where
    S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
{
    let session = Session {
        group,
        channel,
        requests,
        outlook,
        exhausted: false,
        over: false,
        window: Window::default(),
    };
    stream::unfold(session, |mut session| async move {
        let answer = session.next_answer().await?;
        // Anything but agreement ends a session; Raft looks at where it stands and opens another.
        session.over = !matches!(answer, Ok(Ok(_)));
        Some((answer, session))
    })
}

impl<S: Stream<Item = AppendRequest> + Send + Unpin> Session<S> {
    async fn next_answer(&mut self) -> Option<Rpc<AppendResult>> {
        loop {
            if self.over || (self.exhausted && self.window.sent.is_empty()) {
                return None;
            }
            let patience = self.window.patience();
            let next_request = async {
                self.outlook.request_due().await;
                self.requests.next().await
            };
            tokio::select! {
                biased;
                reply = self.channel.replies.recv() => return Some(self.take(reply)),
                request = next_request, if !self.exhausted && self.window.is_open() => match request {
                    Some(request) => {
                        if let Err(reason) = self.send(&request).await {
                            return Some(Err(unreachable(reason)));
                        }
                    }
                    None => self.exhausted = true,
                },
                () = tokio::time::sleep(patience), if !self.window.sent.is_empty() => {
                    return Some(Err(unreachable("the follower does not answer")));
                }
            }
        }
    }

    async fn send(&mut self, request: &AppendRequest) -> Result<(), String> {
        self.outlook.sent(request);
        let request = append_to_pb(request);
        let size = request.encoded_len();
        let session = self.channel.session;
        let sequence = self.window.push(size);
        let request = Some(request);
        let frame = pb::AppendFrame { group: self.group.0, session, sequence, request, closed: Vec::new() };
        match timeout(APPEND_ANSWER_DEADLINE, self.channel.outbound.send(frame)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err("the append stream broke".to_owned()),
            Err(_) => Err("the append stream is stalled".to_owned()),
        }
    }

    fn take(&mut self, reply: Option<pb::AppendReply>) -> Rpc<AppendResult> {
        let reply = reply.ok_or_else(|| unreachable("the append stream broke"))?;
        let outcome = outcome_from_pb(reply.outcome).map_err(unreachable)?;
        if !self.window.pop(reply.sequence) {
            return Err(unreachable("the follower answered out of order"));
        }
        Ok(outcome)
    }
}

impl Window {
    /// Returns true if another request may be sent. One always may when nothing is in flight.
    fn is_open(&self) -> bool {
        self.sent.is_empty() || (self.sent.len() < APPEND_WINDOW_FRAMES && self.bytes < APPEND_WINDOW_BYTES)
    }

    /// Counts a request in and numbers it.
    fn push(&mut self, size: usize) -> u64 {
        assert!(self.is_open(), "a request is sent only when the window is open");
        self.bytes += size;
        self.sent.push_back((size, Instant::now()));
        self.answered + self.sent.len() as u64
    }

    /// Counts the oldest request out; `false` when `sequence` is not its number.
    fn pop(&mut self, sequence: u64) -> bool {
        if sequence != self.answered + 1 {
            return false;
        }
        let Some((size, _)) = self.sent.pop_front() else { return false };
        assert!(self.bytes >= size, "bytes are counted in and out alike");
        self.bytes -= size;
        self.answered = sequence;
        true
    }

    fn patience(&self) -> Duration {
        let waited = self.sent.front().map_or(Duration::ZERO, |(_, sent)| sent.elapsed());
        APPEND_ANSWER_DEADLINE.saturating_sub(waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_window_closes_at_its_frames_and_at_its_bytes() {
        let mut window = Window::default();
        for number in 1..=APPEND_WINDOW_FRAMES as u64 {
            assert!(window.is_open());
            assert_eq!(window.push(1), number);
        }
        assert!(!window.is_open());
        assert!(window.pop(1));
        assert!(window.is_open());

        let mut window = Window::default();
        window.push(APPEND_WINDOW_BYTES * 2);
        assert!(!window.is_open(), "a huge request goes alone");
        assert!(window.pop(1));
        assert!(window.is_open());
        assert_eq!(window.bytes, 0);
    }

    #[tokio::test]
    async fn only_the_oldest_request_can_be_answered() {
        let mut window = Window::default();
        window.push(1);
        window.push(1);
        // The second answer came first; the same answer came twice; an answer to nothing.
        assert_eq!([2, 1, 1, 2, 3].map(|sequence| window.pop(sequence)), [false, true, false, true, false]);
    }
}

//! Transfers a snapshot as a header, pages, and a seal that summarises what must have arrived.
//!
//! If the stream breaks, the receiver keeps the pages that it has, and the next stream resumes after them.
//!
//! Invariant: only a complete snapshot is installed; the seal covers every pair, whichever stream carried it.
//! Only one stream writes at a time. The sender may abandon a stream before the receiver notices, so a query
//! for kept pages first ends that stream. A group keeps only its newest unfinished snapshot.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use openraft::errors::RPCError;
use openraft::raft::SnapshotResponse;
use openraft::storage::Snapshot;
use tokio::sync::{Mutex, MutexGuard, Notify, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use world::GroupId;

use super::wire::{check_leader, unreachable};
use crate::codec::{
    CodecError, log_id_to_pb, pb, snapshot_meta_from_pb, snapshot_meta_to_pb, vote_from_pb, vote_to_pb,
};
use crate::group::Group;
use crate::limits::{
    SNAPSHOT_INSTALL_DEADLINE, SNAPSHOT_PAGE_BYTES, SNAPSHOT_PAGE_DEADLINE, SNAPSHOT_PAGES_AHEAD,
};
use crate::link::Link;
use crate::link::envelope::check_own_vote;
use crate::member_id::MemberId;
use crate::state::{OutgoingSnapshot, SnapshotData, StagedSnapshot, StateSnapshot};
use crate::types::{LogId, SnapshotMeta, TypeConfig, Vote};

type RpcError = RPCError<TypeConfig>;
type Parts = Streaming<pb::SnapshotPart>;

/// Time in which an earlier stream must end, the installation of its snapshot included.
const TURN_DEADLINE: Duration = Duration::from_secs(5);

/// The pages that have arrived of the snapshot that covers entries up to `last`.
struct Kept {
    last: Option<LogId>,
    staged: StagedSnapshot,
}

#[derive(Default)]
pub(super) struct SnapshotReceiver {
    /// Locked by the stream that writes.
    kept: Mutex<Option<Kept>>,
    interrupt: Notify,
}

impl SnapshotReceiver {
    async fn turn(&self) -> Result<MutexGuard<'_, Option<Kept>>, Status> {
        self.interrupt.notify_waiters();
        let turn = timeout(TURN_DEADLINE, self.kept.lock()).await;
        turn.map_err(|_| Status::unavailable("an earlier snapshot is still being received"))
    }

    /// Returns how far the kept pages reach of the snapshot that covers entries up to `last`.
    pub(super) async fn kept(&self, last: Option<LogId>) -> Result<Option<pb::SnapshotPosition>, Status> {
        let kept = self.turn().await?;
        Ok(kept.as_ref().filter(|kept| kept.last == last).and_then(|kept| kept.staged.position()))
    }
}

pub(super) async fn send(
    link: &Link,
    group: GroupId,
    vote: Vote,
    Snapshot { meta, snapshot }: StateSnapshot,
) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
    let SnapshotData::Outgoing(mut snapshot) = snapshot else {
        return Err(unreachable("cannot send a snapshot that is still being received"));
    };
    let from = ask_kept(link, group, &meta, &mut snapshot).await.map_err(unreachable)?;
    let (parts, outgoing) = mpsc::channel(SNAPSHOT_PAGES_AHEAD);
    let header = pb::SnapshotHeader {
        group: group.0,
        vote: Some(vote_to_pb(&vote)),
        meta: Some(snapshot_meta_to_pb(&meta)),
        from,
    };
    let mut bulk = link.bulk.clone();
    let sent = bulk.snapshot(ReceiverStream::new(outgoing));
    tokio::pin!(sent);
    let reply = tokio::select! {
        biased;
        // The peer answers early when it refuses.
        reply = &mut sent => reply,
        fed = feed(parts, header, snapshot) => {
            fed.map_err(unreachable)?;
            let reply = timeout(SNAPSHOT_INSTALL_DEADLINE, sent).await;
            reply.map_err(|_| unreachable("the snapshot was not installed within the deadline"))?
        }
    };
    let vote = reply.map_err(unreachable)?.into_inner().vote;
    let vote = vote.ok_or_else(|| unreachable("the reply to the snapshot has no vote"))?;
    Ok(SnapshotResponse::new(vote_from_pb(&vote).map_err(unreachable)?))
}

/// Asks what the receiver has kept, and passes over it. `None` when it begins anew.
async fn ask_kept(
    link: &Link,
    group: GroupId,
    meta: &SnapshotMeta,
    snapshot: &mut OutgoingSnapshot,
) -> Result<Option<pb::SnapshotPosition>, String> {
    let mut bulk = link.bulk.clone();
    let query = pb::SnapshotQuery { group: group.0, last: meta.last_log_id.as_ref().map(log_id_to_pb) };
    let answer = timeout(SNAPSHOT_PAGE_DEADLINE, bulk.snapshot_kept(query)).await;
    let answer =
        answer.map_err(|_| "the receiver did not report how much of the snapshot it has".to_owned())?;
    link.refusal.heard(&answer);
    let kept = answer.map_err(|status| status.to_string())?.into_inner();
    if kept.pairs == 0 || !snapshot.skip(&kept).map_err(|error| error.to_string())? {
        return Ok(None);
    }
    tracing::info!(%group, pairs = kept.pairs, "resuming an interrupted snapshot transfer");
    Ok(Some(kept))
}

async fn feed(
    parts: mpsc::Sender<pb::SnapshotPart>,
    header: pb::SnapshotHeader,
    mut snapshot: OutgoingSnapshot,
) -> Result<(), String> {
    let send = async |part: pb::SnapshotPart| -> Result<(), String> {
        match timeout(SNAPSHOT_PAGE_DEADLINE, parts.send(part)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err("the snapshot stream broke".to_owned()),
            Err(_) => Err("the receiver has stopped accepting snapshot pages".to_owned()),
        }
    };
    send(pb::SnapshotPart { header: Some(header), ..Default::default() }).await?;
    while let Some(page) = snapshot.next_page(SNAPSHOT_PAGE_BYTES).map_err(|error| error.to_string())? {
        send(pb::SnapshotPart { page, ..Default::default() }).await?;
    }
    send(pb::SnapshotPart { seal: Some(snapshot.seal()), ..Default::default() }).await
}

/// Receives a snapshot and installs it in the group that `find` returns. Returns the member's vote.
pub(super) async fn receive(
    from: MemberId,
    mut parts: Parts,
    find: impl Fn(u32) -> Result<(Arc<Group>, Arc<SnapshotReceiver>), Status>,
) -> Result<Vote, Status> {
    let header = next(&mut parts).await?.header.ok_or(CodecError::Missing("header"))?;
    check_own_vote(from, header.vote.as_ref())?;
    let vote = vote_from_pb(&header.vote.ok_or(CodecError::Missing("vote"))?)?;
    let meta = snapshot_meta_from_pb(header.meta.ok_or(CodecError::Missing("meta"))?)?;
    check_leader(&vote, meta.last_log_id)?;
    let (group, receiver) = find(header.group)?;
    let mut kept = receiver.turn().await?;
    let last = meta.last_log_id;
    // Kept pages that cannot be resumed are deleted now, because they can be as large as the whole state.
    let resumed = kept.take().filter(|kept| kept.last == last && kept.staged.position() == header.from);
    *kept = match resumed {
        None if header.from.is_some() => {
            return Err(Status::aborted(
                "the receiver no longer has the earlier pages; send the snapshot from the start",
            ));
        }
        None => Some(Kept { last, staged: group.stage_snapshot() }),
        resumed => resumed,
    };
    let seal = loop {
        let part = tokio::select! {
            biased;
            () = receiver.interrupt.notified() => return Err(Status::aborted("a newer stream took over")),
            part = next(&mut parts) => part?,
        };
        if let Some(seal) = part.seal {
            break seal;
        }
        group.state.await_room().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let written = kept.as_mut().map(|kept| kept.staged.write_page(part.page));
        if let Some(Err(error)) = written {
            *kept = None;
            return Err(Status::unavailable(error.to_string()));
        }
    };
    let mut staged = kept.take().expect("its pages have just arrived").staged;
    staged.seal(&seal).map_err(|error| Status::data_loss(error.to_string()))?;
    group.install_snapshot(vote, Snapshot { meta, snapshot: SnapshotData::Incoming(staged) }).await
}

async fn next(parts: &mut Parts) -> Result<pb::SnapshotPart, Status> {
    match timeout(SNAPSHOT_PAGE_DEADLINE, parts.next()).await {
        Ok(Some(part)) => part,
        Ok(None) => Err(Status::data_loss("the snapshot stream ended early")),
        Err(_) => Err(Status::deadline_exceeded("no snapshot page arrived within the deadline")),
    }
}

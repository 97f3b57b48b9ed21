//! The Maintenance and Cluster services: a member's status, the member list, and operators' requests.
//!
//! Invariant: long reads (hashes, snapshots) use a pinned state, so they block nothing.
//!
//! Not here: membership changes. Members also vote in the groups that hold money, so only `hongbao kv member`
//! changes them (`docs/operating/storage.md#replace-a-member`).

use replica::engine::{View, Visit};
use replica::error::TransferError;
use replica::member::read_long_with;
use replica::members::MemberError;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::leader::execute;
use super::*;
use crate::machine::control::history::{hash_all, hash_kv};
use crate::outcome::NOT_LEADER;
use crate::snapshot;
use crate::wire::etcdserverpb::downgrade_request::DowngradeAction;

/// Maximum number of snapshot chunks that are buffered for a slow reader.
const SNAPSHOT_PIECES_WAITING_MAX: usize = 4;

impl Endpoint {
    /// Reads a pinned state away from the threads that serve.
    async fn read_long<R: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> R + Send + 'static,
    ) -> Result<R, Status> {
        let group = Arc::clone(&self.port.group);
        let read = tokio::task::spawn_blocking(move || read_long_with(&*group, read)).await;
        read.map_err(|error| Status::internal(format!("cannot read the state: {error}")))
    }
}

// Three numbers and dots; etcd accepts "3.5" and "3.5.0".
fn is_version(text: &str) -> bool {
    let parts: Vec<&str> = text.split('.').collect();
    (2..=3).contains(&parts.len()) && parts.iter().all(|part| part.parse::<u32>().is_ok())
}

#[tonic::async_trait]
impl maintenance_server::Maintenance for Endpoint {
    type SnapshotStream = Answers<SnapshotResponse>;

    async fn alarm(&self, request: Request<AlarmRequest>) -> Answer<AlarmResponse> {
        execute!(self, request, Alarm)
    }

    async fn status(&self, _: Request<StatusRequest>) -> Answer<StatusResponse> {
        let group = &self.port.group;
        let own = self.identity.node;
        let leader = self.leader.leader();
        let standing = group.standing();
        let mut errors = Vec::new();
        if leader.is_none() {
            errors.push("etcdserver: no leader".to_owned());
        }
        for raised in self.port.read(|view| alarm::list(view, AlarmType::None))? {
            let kind = AlarmType::try_from(raised.alarm).map_or("NONE", |kind| kind.as_str_name());
            // The message in protobuf's text form, its last blank included.
            errors.push(format!("memberID:{} alarm:{kind} ", raised.member_id));
        }
        let bytes = i64::try_from((self.state_bytes)()).unwrap_or(i64::MAX);
        let in_use = self.port.read(control::read_meta)?.bytes;
        Ok(Response::new(StatusResponse {
            header: Some(self.newest_header()?),
            version: ETCD_VERSION.to_owned(),
            db_size: bytes,
            leader: leader.map_or(0, member_id),
            raft_index: standing.committed_index,
            raft_term: standing.term,
            raft_applied_index: standing.applied_index,
            errors,
            db_size_in_use: i64::try_from(in_use).unwrap_or(i64::MAX),
            is_learner: group.members().is_learner(own),
        }))
    }

    // The engine frees space in the background. This call only speeds up the two steps before that: it sweeps
    // compacted history, and it makes the state durable so that the log can be truncated.
    async fn defragment(&self, _: Request<DefragmentRequest>) -> Answer<DefragmentResponse> {
        if self.port.group.standing().leader == Some(self.identity.node) {
            self.port.sweep().await?;
        }
        self.port.group.snapshot().await.map_err(CallError::from)?;
        // As at etcd, without a header.
        Ok(Response::new(DefragmentResponse::default()))
    }

    async fn hash(&self, _: Request<HashRequest>) -> Answer<HashResponse> {
        let mut response = self.read_long(hash_all).await?.map_err(CallError::from)?;
        response.header = self.complete(response.header);
        Ok(Response::new(response))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Answer<HashKvResponse> {
        let revision = request.into_inner().revision;
        let read = self.read_long(move |view| hash_kv(view, revision)).await?;
        let mut response = read.map_err(CallError::from)?;
        response.header = self.complete(response.header);
        Ok(Response::new(response))
    }

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Answer<Self::SnapshotStream> {
        let place = Arc::clone(&self.snapshots).try_acquire_owned();
        let place = place.map_err(|_| at_cap(&request, "snapshots are being read"))?;
        let group = Arc::clone(&self.port.group);
        let (pieces, waiting) = mpsc::channel(SNAPSHOT_PIECES_WAITING_MAX);
        tokio::task::spawn_blocking(move || {
            let _place = place;
            let result = read_long_with(&*group, |view| {
                let mut send = |blob| {
                    let version = ETCD_VERSION.to_owned();
                    // The length is not known in advance; 1 means that more follows.
                    let piece = SnapshotResponse { remaining_bytes: 1, blob, version, ..Default::default() };
                    pieces.blocking_send(Ok(piece)).is_ok()
                };
                let scan = |visit: Visit<'_>| view.scan(&[], &[], false, visit);
                snapshot::write(control::revision(view)?, &mut send, scan)
            });
            if let Err(error) = result {
                // The send fails only if the caller has gone.
                let _ = pieces.blocking_send(Err(CallError::from(error).status()));
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(waiting))))
    }

    async fn move_leader(&self, request: Request<MoveLeaderRequest>) -> Answer<MoveLeaderResponse> {
        if self.port.group.standing().leader != Some(self.identity.node) {
            return Err(Status::failed_precondition(NOT_LEADER));
        }
        let target = u16::try_from(request.into_inner().target_id).ok().and_then(NodeId::from_u16);
        let bad_target = || Status::failed_precondition("etcdserver: bad leader transferee");
        match self.port.group.transfer_leader(target.ok_or_else(bad_target)?).await {
            Ok(()) => Ok(Response::new(MoveLeaderResponse::default())),
            Err(TransferError::NotLeader { .. }) => Err(Status::failed_precondition(NOT_LEADER)),
            Err(TransferError::Refused(MemberError::NotVoter { .. })) => Err(bad_target()),
            // etcd begins the transfer whatever the target is like, and then says this.
            Err(_) => Err(Status::unknown("etcdserver: request timed out, leader transfer took too long")),
        }
    }

    async fn downgrade(&self, request: Request<DowngradeRequest>) -> Answer<DowngradeResponse> {
        let request = request.into_inner();
        let (code, text) = match DowngradeAction::try_from(request.action) {
            Ok(DowngradeAction::Cancel) => {
                (Code::FailedPrecondition, "etcdserver: no inflight downgrade job")
            }
            Err(_) => (Code::Unknown, "etcdserver: unknown method"),
            Ok(_) if !is_version(&request.version) => {
                (Code::InvalidArgument, "etcdserver: wrong downgrade target version format")
            }
            Ok(_) => (Code::InvalidArgument, "etcdserver: invalid downgrade target version"),
        };
        Err(Status::new(code, text))
    }
}

const INSTEAD: &str = "members cannot be changed through the etcd API; to replace a lost disk, run \
                       hongbao's `kv member replace` with its node and your reason; to change an address, edit \
                       cluster.toml";

impl Endpoint {
    fn member(&self, node: NodeId, is_learner: bool) -> Member {
        let known = self.nodes.iter().find(|info| info.node == node);
        let urls = |address: fn(&MemberInfo) -> &String| {
            known.map(|info| format!("{}://{}", info.scheme, address(info))).into_iter().collect()
        };
        Member {
            id: member_id(node),
            name: node.to_string(),
            peer_ur_ls: urls(|info| &info.peer_address),
            client_ur_ls: urls(|info| &info.etcd_address),
            is_learner,
        }
    }
}

fn refuse<R>() -> Result<R, Status> {
    Err(Status::failed_precondition(INSTEAD))
}

#[tonic::async_trait]
impl cluster_server::Cluster for Endpoint {
    async fn member_list(&self, request: Request<MemberListRequest>) -> Answer<MemberListResponse> {
        if request.into_inner().linearizable {
            self.port.group.read_barrier_anywhere().await.map_err(CallError::from)?;
        }
        let members = self.port.group.members();
        let voters = members.voters.into_iter().map(|member| self.member(member.node, false));
        let learners = members.learners.into_iter().map(|member| self.member(member.node, true));
        // As at etcd, this header tells no revision.
        let header = Some(self.header(0));
        Ok(Response::new(MemberListResponse { header, members: voters.chain(learners).collect() }))
    }

    async fn member_add(&self, _: Request<MemberAddRequest>) -> Answer<MemberAddResponse> {
        refuse()
    }

    async fn member_remove(&self, _: Request<MemberRemoveRequest>) -> Answer<MemberRemoveResponse> {
        refuse()
    }

    async fn member_update(&self, _: Request<MemberUpdateRequest>) -> Answer<MemberUpdateResponse> {
        refuse()
    }

    async fn member_promote(&self, _: Request<MemberPromoteRequest>) -> Answer<MemberPromoteResponse> {
        refuse()
    }
}

//! The Lock and Election services. The server builds them from keys, leases and watches, for clients whose
//! libraries cannot.
//!
//! ```text
//!   name/<lease a>  created at 12   holds the lock, leads
//!   name/<lease b>  created at 15   waits until every key of the name created before 15 is gone
//! ```
//!
//! The keys and steps are those of etcd's client library, so its users share locks and elections with the
//! users of these services.
//!
//! Invariant: among the keys of one name, only the owner of the oldest is told that it holds the lock. A
//! cancelled wait leaves no key behind.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use replica::machine::prefix_end;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use world::background::spawn;

use super::*;
use crate::outcome::not_done;
use crate::translate::get_request;
use crate::wire::election::*;
use crate::wire::etcdserverpb::kv_server::Kv;
use crate::wire::etcdserverpb::lease_server::Lease;
use crate::wire::etcdserverpb::response_op::Response as Answered;
use crate::wire::lock::*;
use crate::wire::mvccpb::event::EventType;
use crate::wire::mvccpb::{Event, KeyValue};

/// Maximum number of leader updates that are buffered for a slow observer.
const LEADERS_WAITING_MAX: usize = 16;
/// TTL of the lease for a caller who passes none. It equals the default of etcd's sessions.
const SESSION_TTL_S: i64 = 60;

/// The endpoint with one caller's credentials, so that a recipe can do only what the caller may do.
#[derive(Clone)]
struct Hands {
    endpoint: Endpoint,
    metadata: MetadataMap,
    extensions: Extensions,
}

impl Hands {
    fn take<T>(endpoint: &Endpoint, request: Request<T>) -> (Hands, T) {
        let (metadata, extensions, message) = request.into_parts();
        (Hands { endpoint: endpoint.clone(), metadata, extensions }, message)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        Ok(self.endpoint.txn(self.request(request)).await?.into_inner())
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        Ok(self.endpoint.range(self.request(request)).await?.into_inner())
    }

    async fn delete(&self, key: Bytes) -> Result<ResponseHeader, Status> {
        let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        Ok(self.endpoint.delete_range(self.request(request)).await?.into_inner().header.unwrap_or_default())
    }

    /// Creates the key for the caller's lease under a name, unless it exists. Grants a lease if the caller
    /// passed none.
    async fn stand(&self, name: &[u8], value: Bytes, mut lease: i64) -> Result<(Claim, TxnResponse), Status> {
        if lease == 0 {
            let request = LeaseGrantRequest { ttl: SESSION_TTL_S, id: 0 };
            lease = self.endpoint.lease_grant(self.request(request)).await?.into_inner().id;
        }
        let prefix = prefix_of(name);
        let key = Bytes::from([&prefix[..], format!("{lease:x}").as_bytes()].concat());
        // Without values: every member makes this answer, and looks at all keys of the name for it.
        let oldest = read(RangeRequest { keys_only: true, ..first_by_creation(&prefix) });
        let request = TxnRequest {
            compare: vec![created_at(&key, 0)],
            success: vec![put(&key, value, lease), oldest.clone()],
            failure: vec![read(get_request(&key)), oldest],
        };
        let mut claim = Claim { hands: self.clone(), prefix, key, lease, created: 0, earned: false };
        let stood = self.txn(request).await.inspect_err(|status| {
            // Otherwise the key may have been written, and the claim deletes it.
            claim.earned = not_done(status);
        })?;
        let revision = stood.header.unwrap_or_default().revision;
        claim.created = found(&stood.responses, 0).map_or(revision, |before| before.create_revision);
        Ok((claim, stood))
    }

    /// Watches a key or a range from a revision on. Yields each pair that is put, and `None` for a delete.
    fn events(&self, key: Bytes, range_end: Bytes, from: i64) -> Result<Answers<Option<KeyValue>>, Status> {
        let create = WatchCreateRequest { key, range_end, start_revision: from, ..Default::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // The watch goes on until it is dropped: no more requests come, and it is not cancelled.
        let requests = stream::once(async { Ok(create) }).chain(stream::pending());
        let watch = self.endpoint.watch.on_behalf_of(&self.extensions);
        let pair = |event: Event| Ok(event.kv.filter(|_| event.r#type == EventType::Put as i32));
        let told = watch.serve(Box::pin(requests), &self.metadata)?.flat_map(move |response| {
            stream::iter(match response {
                Ok(WatchResponse { canceled: false, events, .. }) => events.into_iter().map(pair).collect(),
                Ok(WatchResponse { compact_revision: 0, .. }) => {
                    vec![Err(Status::cancelled("etcdserver: watch canceled"))]
                }
                Ok(_) => vec![Err(Refusal::Compacted.status())],
                Err(status) => vec![Err(status)],
            })
        });
        let stopped = stream::once(async { Err(Status::unavailable("etcdserver: server stopped")) });
        Ok(Box::pin(told.chain(stopped)))
    }

    /// Waits until no key of the prefix is left that was created at or before a revision.
    async fn wait_for_earlier(&self, prefix: &Bytes, created_max: i64) -> Result<(), Status> {
        loop {
            let sort_order = SortOrder::Descend as i32;
            let first = first_by_creation(prefix);
            let request = RangeRequest { sort_order, max_create_revision: created_max, ..first };
            let found = self.range(request).await?;
            let Some(pair) = found.kvs.into_iter().next() else { return Ok(()) };
            let from = found.header.unwrap_or_default().revision + 1;
            let mut events = self.events(pair.key, Bytes::new(), from)?;
            while let Some(Some(_)) = events.try_next().await? {}
        }
    }
}

/// A key under a name. Dropping it deletes the key unless `earned` is set, so that a caller who stops waiting
/// does not block others.
struct Claim {
    hands: Hands,
    prefix: Bytes,
    key: Bytes,
    lease: i64,
    created: i64,
    earned: bool,
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.earned {
            return;
        }
        let hands = self.hands.clone();
        let key = self.key.clone();
        spawn(Box::pin(async move {
            if let Err(error) = hands.delete(key).await {
                tracing::warn!(%error, "cannot delete a cancelled waiter's key; it expires with its lease");
            }
        }));
    }
}

fn prefix_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

fn first_by_creation(prefix: &Bytes) -> RangeRequest {
    RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_target: SortTarget::Create as i32,
        sort_order: SortOrder::Ascend as i32,
        ..RangeRequest::default()
    }
}

/// Returns a comparison that holds if the key was created at this revision, or, for 0, if it is absent.
fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Create as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        range_end: Bytes::new(),
    }
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> RequestOp {
    let request = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
    RequestOp { request: Some(Op::RequestPut(request)) }
}

fn read(request: RangeRequest) -> RequestOp {
    RequestOp { request: Some(Op::RequestRange(request)) }
}

fn found(responses: &[ResponseOp], number: usize) -> Option<&KeyValue> {
    match &responses.get(number)?.response {
        Some(Answered::ResponseRange(range)) => range.kvs.first(),
        _ => None,
    }
}

#[tonic::async_trait]
impl lock_server::Lock for Endpoint {
    async fn lock(&self, request: Request<LockRequest>) -> Answer<LockResponse> {
        let (hands, LockRequest { name, lease }) = Hands::take(self, request);
        let (mut claim, stood) = hands.stand(&name, Bytes::new(), lease).await?;
        let mut header = stood.header;
        if found(&stood.responses, 1).is_some_and(|oldest| oldest.create_revision != claim.created) {
            hands.wait_for_earlier(&claim.prefix, claim.created - 1).await?;
            // The wait may have outlasted the lease.
            let still = hands.range(get_request(&claim.key)).await?;
            if still.kvs.is_empty() {
                return Err(Status::unknown("mutex: session is expired"));
            }
            header = still.header;
        }
        claim.earned = true;
        Ok(Response::new(LockResponse { header, key: claim.key.clone() }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Answer<UnlockResponse> {
        let (hands, UnlockRequest { key }) = Hands::take(self, request);
        let header = hands.delete(key).await?;
        Ok(Response::new(UnlockResponse { header: Some(header) }))
    }
}

fn missing_leader() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

async fn proclaim(hands: &Hands, leader: &LeaderKey, value: Bytes) -> Result<ResponseHeader, Status> {
    let request = TxnRequest {
        compare: vec![created_at(&leader.key, leader.rev)],
        success: vec![put(&leader.key, value, leader.lease)],
        failure: Vec::new(),
    };
    let response = hands.txn(request).await?;
    if !response.succeeded {
        return Err(Status::unknown("election: not leader"));
    }
    Ok(response.header.unwrap_or_default())
}

async fn observe(
    hands: &Hands,
    name: &[u8],
    told: &mpsc::Sender<Result<LeaderResponse, Status>>,
) -> Result<(), Status> {
    let prefix = prefix_of(name);
    let tell = async |header: ResponseHeader, kv: KeyValue| {
        told.send(Ok(LeaderResponse { header: Some(header), kv: Some(kv) })).await.is_ok()
    };
    loop {
        let current = hands.range(first_by_creation(&prefix)).await?;
        let mut header = current.header.unwrap_or_default();
        let leader = match current.kvs.into_iter().next() {
            Some(leader) => leader,
            None => {
                let end = prefix_end(&prefix);
                let mut events = hands.events(prefix.clone(), end, header.revision + 1)?;
                loop {
                    if let Some(Some(pair)) = events.try_next().await? {
                        header.revision = pair.mod_revision;
                        break pair;
                    }
                }
            }
        };
        let key = leader.key.clone();
        let from = header.revision + 1;
        if !tell(header, leader).await {
            return Ok(());
        }
        let mut events = hands.events(key, Bytes::new(), from)?;
        while let Some(Some(pair)) = events.try_next().await? {
            header.revision = pair.mod_revision;
            if !tell(header, pair).await {
                return Ok(());
            }
        }
    }
}

#[tonic::async_trait]
impl election_server::Election for Endpoint {
    type ObserveStream = Answers<LeaderResponse>;

    async fn campaign(&self, request: Request<CampaignRequest>) -> Answer<CampaignResponse> {
        let (hands, CampaignRequest { name, lease, value }) = Hands::take(self, request);
        let (mut claim, stood) = hands.stand(&name, value.clone(), lease).await?;
        let leader = LeaderKey { name, key: claim.key.clone(), rev: claim.created, lease: claim.lease };
        if found(&stood.responses, 0).is_some_and(|before| before.value != value) {
            proclaim(&hands, &leader, value).await?;
        }
        hands.wait_for_earlier(&claim.prefix, claim.created - 1).await?;
        claim.earned = true;
        Ok(Response::new(CampaignResponse { header: stood.header, leader: Some(leader) }))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> Answer<ProclaimResponse> {
        let (hands, ProclaimRequest { leader, value }) = Hands::take(self, request);
        let header = proclaim(&hands, &leader.ok_or_else(missing_leader)?, value).await?;
        Ok(Response::new(ProclaimResponse { header: Some(header) }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Answer<LeaderResponse> {
        let (hands, LeaderRequest { name }) = Hands::take(self, request);
        let current = hands.range(first_by_creation(&prefix_of(&name))).await?;
        let leader = current.kvs.into_iter().next().ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(LeaderResponse { header: current.header, kv: Some(leader) }))
    }

    async fn observe(&self, request: Request<LeaderRequest>) -> Answer<Self::ObserveStream> {
        let (hands, LeaderRequest { name }) = Hands::take(self, request);
        let (told, waiting) = mpsc::channel(LEADERS_WAITING_MAX);
        spawn(Box::pin(async move {
            let result = tokio::select! {
                result = observe(&hands, &name, &told) => result,
                () = told.closed() => Ok(()),
            };
            if let Err(status) = result {
                // The send fails only if the caller has gone.
                let _ = told.send(Err(status)).await;
            }
        }));
        Ok(Response::new(Box::pin(ReceiverStream::new(waiting))))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Answer<ResignResponse> {
        let (hands, ResignRequest { leader }) = Hands::take(self, request);
        let leader = leader.ok_or_else(missing_leader)?;
        let compare = vec![created_at(&leader.key, leader.rev)];
        let delete = Op::RequestDeleteRange(DeleteRangeRequest { key: leader.key, ..Default::default() });
        let success = vec![RequestOp { request: Some(delete) }];
        // As in etcd, resigning without being the leader is not an error.
        let response = hands.txn(TxnRequest { compare, success, failure: Vec::new() }).await?;
        Ok(Response::new(ResignResponse { header: response.header }))
    }
}

//! The KV and Lease services. This member answers reads of keys; the leader answers everything else.
//!
//! Invariant: every response carries the revision and this member's id, wherever it was computed. The
//! keep-alives of one stream are answered in order.

use futures_util::stream;
use world::net::Source;

use super::leader::execute;
use super::*;
use crate::control_port::{AnswerMemory, Readers};
use crate::machine::control::check;
use crate::wire::authpb::permission::Type;

/// Marks a call whose response is sent unchanged to the connection. Locks, elections and probes make internal
/// calls without it, because they read the response themselves.
#[derive(Clone, Copy)]
pub(super) struct Direct;

/// Answers a read-only request with the given method of the port.
macro_rules! read {
    ($self:ident, $request:ident, $method:ident) => {{
        let (metadata, extensions, request) = $request.into_parts();
        $self.check_leader(&metadata)?;
        let author = $self.authenticator.author(&metadata)?;
        let read = || async {
            let mut memory = match extensions.get::<Direct>() {
                Some(Direct) => AnswerMemory::in_pages(extensions.get()),
                None => AnswerMemory::of(extensions.get()),
            };
            let found = $self.port.$method(&author, &request, Readers::Anybody, &mut memory).await?;
            Ok::<_, CallError>((found, memory))
        };
        // A member that cannot read now can in a moment: no other could do it better.
        let elsewhere = |_, _| async { Err(CallError::NotLeader { hint: None }.status()) };
        let (mut response, memory) = $self.route(read, elsewhere).await?;
        response.header = $self.complete(response.header);
        Ok(memory.respond(response))
    }};
}

#[tonic::async_trait]
impl kv_server::Kv for Endpoint {
    async fn range(&self, request: Request<RangeRequest>) -> Answer<RangeResponse> {
        read!(self, request, range)
    }

    async fn put(&self, request: Request<PutRequest>) -> Answer<PutResponse> {
        execute!(self, request, Put)
    }

    async fn delete_range(&self, request: Request<DeleteRangeRequest>) -> Answer<DeleteRangeResponse> {
        execute!(self, request, DeleteRange)
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Answer<TxnResponse> {
        if check::is_read_only(request.get_ref()) {
            read!(self, request, read_txn)
        } else {
            execute!(self, request, Txn)
        }
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Answer<CompactionResponse> {
        // Ranges are checked where they are read and written; this concerns all of them.
        rights::check("/etcdserverpb.KV/Compact", &self.authenticator, request.metadata())?;
        execute!(self, request, Compact)
    }
}

impl Endpoint {
    async fn keep_alive(
        &self,
        metadata: &MetadataMap,
        request: LeaseKeepAliveRequest,
    ) -> Result<LeaseKeepAliveResponse, Status> {
        let id = request.id;
        self.authenticator.check(metadata, |access| access.check_lease(id, Type::Write))?;
        // The header is built first, so that the lease cannot have expired at its revision.
        let header = Some(self.newest_header()?);
        let renewed = self.ask_leader(
            || async {
                let ttl = self.lease_manager.renew(id).await?;
                Ok::<_, CallError>(LeaseKeepAliveResponse { header: None, id, ttl })
            },
            |mut leader| async move { leader.renew(LeaseKeepAliveRequest { id }).await },
        );
        Ok(LeaseKeepAliveResponse { header, ..renewed.await? })
    }
}

#[tonic::async_trait]
impl lease_server::Lease for Endpoint {
    type LeaseKeepAliveStream = Answers<LeaseKeepAliveResponse>;

    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Answer<LeaseGrantResponse> {
        let source: Option<Source> = request.extensions().get().copied();
        if let Some(source) = source
            && !self.lease_manager.has_room(source).await
        {
            return Err(at_cap(&request, "too many leases are in force"));
        }
        let granted: Answer<LeaseGrantResponse> = execute!(self, request, LeaseGrant);
        if let (Some(source), Ok(response)) = (source, &granted) {
            self.lease_manager.granted.lock().add(response.get_ref().id, source);
        }
        granted
    }

    async fn lease_revoke(&self, request: Request<LeaseRevokeRequest>) -> Answer<LeaseRevokeResponse> {
        let id = request.get_ref().id;
        let revoked: Answer<LeaseRevokeResponse> = execute!(self, request, LeaseRevoke);
        self.lease_manager.revoked(id);
        revoked
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Answer<Self::LeaseKeepAliveStream> {
        let (metadata, _, requests) = request.into_parts();
        let state = (self.clone(), metadata, requests);
        let answers = stream::try_unfold(state, |(mut endpoint, metadata, mut requests)| async move {
            let request = tokio::select! {
                request = requests.message() => request?,
                // An error means that the server is gone.
                _ = endpoint.stopping.wait_for(|stop| *stop) => {
                    return Err(Status::unavailable("etcdserver: server stopped"));
                }
            };
            let Some(request) = request else { return Ok(None) };
            let answer = endpoint.keep_alive(&metadata, request).await?;
            Ok(Some((answer, (endpoint, metadata, requests))))
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Answer<LeaseTimeToLiveResponse> {
        self.authenticator.check(request.metadata(), |access| match request.get_ref() {
            LeaseTimeToLiveRequest { id, keys: true } => access.check_lease(*id, Type::Read),
            _ => access.check_known(),
        })?;
        let request = request.into_inner();
        let told = self.ask_leader(
            || self.lease_manager.time_to_live(&request),
            |mut leader| async move { leader.time_to_live(request).await },
        );
        let mut response = told.await?;
        response.header = self.complete(response.header);
        Ok(Response::new(response))
    }

    async fn lease_leases(&self, _: Request<LeaseLeasesRequest>) -> Answer<LeaseLeasesResponse> {
        let told = self.ask_leader(
            || self.lease_manager.leases(),
            |mut leader| async move { leader.leases(LeaseLeasesRequest {}).await },
        );
        let mut response = told.await?;
        response.header = self.complete(response.header);
        Ok(Response::new(response))
    }
}

//! The Watch service. Each stream has one task, which connects the client, its session and the hub. Any
//! member serves watches from the state that it has applied.
//!
//! Invariant: a client that does not read blocks only its own task. The task never spins: each iteration
//! either does work or was woken by something new.

use bytes::Bytes;
use futures_util::{StreamExt, future, stream};
use prost::Message as _;
use replica::engine::EngineError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use world::net::{Caller, MemoryReservation, UNCOUNTED_BYTES};

use super::*;
use crate::limits::{MESSAGE_BYTES_MAX, WATCH_PROGRESS_INTERVAL, WATCH_RESPONSES_QUEUED_MAX};
use crate::watch::{Hub, Session, Span, Subscription, refused};

#[cfg(test)]
mod tests;

#[derive(Clone)]
pub struct WatchService {
    port: ControlPort,
    identity: Identity,
    pub(crate) hub: Arc<Hub>,
    pub(crate) leader: Arc<LeaderMonitor>,
    stopping: signal::Sender<bool>,
    progress_interval: Duration,
    authenticator: Option<Authenticator>,
    caller: Option<Caller>,
}

/// The reason why a stream's task ends: a status to send to the client, or the client has gone.
enum End {
    With(Status),
    Gone,
}

struct Driver<R> {
    requests: R,
    session: Session,
    subscription: Subscription,
    // Large responses take their caller's memory while they wait.
    out: mpsc::Sender<(WatchResponse, Option<MemoryReservation>)>,
    leader: Option<signal::Receiver<bool>>,
    stopping: signal::Receiver<bool>,
    service: WatchService,
    metadata: MetadataMap,
    ticks: Interval,
}

impl WatchService {
    /// Returns a service over the member behind `port`. Its streams end when `stopping` turns true.
    /// `authenticator` checks that clients may read the keys that they watch.
    pub fn new(
        port: ControlPort,
        identity: Identity,
        stopping: signal::Sender<bool>,
        authenticator: Option<Authenticator>,
    ) -> WatchService {
        let hub = Hub::new(Arc::clone(&port.group));
        let leader = LeaderMonitor::new(Arc::clone(&port.group));
        let progress_interval = WATCH_PROGRESS_INTERVAL;
        WatchService { port, identity, hub, leader, stopping, progress_interval, authenticator, caller: None }
    }

    /// Returns a service that charges its streams' memory to the caller of the request with these extensions.
    pub(crate) fn on_behalf_of(&self, extensions: &Extensions) -> WatchService {
        WatchService { caller: extensions.get().cloned(), ..self.clone() }
    }

    /// Serves one stream. Rejects a request with `hasleader` while there is no leader. Must be called within
    /// the runtime.
    pub fn serve<R>(&self, requests: R, metadata: &MetadataMap) -> Result<Answers<WatchResponse>, Status>
    where
        R: Stream<Item = Result<WatchRequest, Status>> + Send + Unpin + 'static,
    {
        let leader = leader_wanted(metadata).then(|| self.leader.subscribe());
        if leader.is_some() && self.leader.leader().is_none() {
            return Err(no_leader());
        }
        let subscription = self.hub.subscribe(self.caller.as_ref()).map_err(CallError::from)?;
        let (seen, _) = subscription.take().map_err(CallError::from)?;
        let (out, queued) = mpsc::channel(WATCH_RESPONSES_QUEUED_MAX);
        let (ended, end) = oneshot::channel();
        let mut ticks = interval_at(Instant::now() + self.progress_interval, self.progress_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Its watches go on once the client has said that no more requests come.
        let requests = requests.chain(stream::pending());
        let session = Session::new(seen, MESSAGE_BYTES_MAX);
        let stopping = self.stopping.subscribe();
        let service = self.clone();
        let metadata = metadata.clone();
        let mut driver =
            Driver { requests, session, subscription, out, leader, stopping, service, metadata, ticks };
        world::background::spawn(Box::pin(async move {
            if let Err(End::With(status)) = driver.run().await {
                // Nobody hears it when the client has gone meanwhile.
                let _ = ended.send(status);
            }
        }));
        // The queue may be full when the stream ends, so the final status has its own channel.
        let last = stream::once(end).filter_map(|end| future::ready(end.ok().map(Err)));
        Ok(Box::pin(ReceiverStream::new(queued).map(|(response, _)| Ok(response)).chain(last)))
    }
}

#[tonic::async_trait]
impl watch_server::Watch for WatchService {
    type WatchStream = Answers<WatchResponse>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Answer<Self::WatchStream> {
        let (metadata, extensions, requests) = request.into_parts();
        Ok(Response::new(self.on_behalf_of(&extensions).serve(requests, &metadata)?))
    }
}

fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

impl From<EngineError> for End {
    fn from(error: EngineError) -> End {
        End::With(CallError::from(error).into())
    }
}

impl<R> Driver<R>
where
    R: Stream<Item = Result<WatchRequest, Status>> + Send + Unpin,
{
    async fn run(&mut self) -> Result<(), End> {
        loop {
            self.go_live().await?;
            let mut responses = self.catch_up()?;
            responses.extend(self.session.progress());
            self.send(responses).await?;
            if let Some(revision) = self.session.progress_due() {
                self.subscription.wake_at(revision);
            }
            let behind = self.session.behind_from().is_some();
            let responses = tokio::select! {
                biased;
                status = ending(&mut self.leader, &mut self.stopping) => return Err(End::With(status)),
                () = self.out.closed() => return Err(End::Gone),
                request = self.requests.next() => match request {
                    Some(Ok(request)) => self.handle(request)?,
                    Some(Err(status)) if world::net::is_oversized(&status) => return Err(End::With(status)),
                    _ => return Err(End::Gone),
                },
                _ = self.ticks.tick() => self.session.tick(),
                () = self.subscription.notify.notified() => Vec::new(),
                // Watches that are behind get a page a turn; the client's requests and other tasks
                // come in between.
                () = tokio::task::yield_now(), if behind => Vec::new(),
            };
            self.send(responses).await?;
        }
    }

    // Gives the live watches what has happened since the last look.
    async fn go_live(&mut self) -> Result<(), End> {
        let (head, first) = self.subscription.take()?;
        let Some(first) = first else {
            self.session.skip_to(head);
            return Ok(());
        };
        let mut from = first.max(self.session.seen + 1);
        while from <= head {
            let Some(page) = self.subscription.read(from) else {
                self.session.fall_behind(from, head);
                return Ok(());
            };
            let hub = &self.subscription.hub;
            let responses = self.session.deliver(&page, &mut |change| hub.before(change))?;
            from = page.through + 1;
            self.send(responses).await?;
        }
        Ok(())
    }

    // Gives the watches that are behind one page.
    fn catch_up(&mut self) -> Result<Vec<WatchResponse>, End> {
        let Some(from) = self.session.behind_from() else { return Ok(Vec::new()) };
        let hub = &self.subscription.hub;
        match hub.replay(from)? {
            Ok(page) => Ok(self.session.deliver_behind(&page, &mut |change| hub.before(change))?),
            Err(revision) => {
                let ended = self.session.compacted(revision, hub.revision()?);
                Ok(self.unregister(ended))
            }
        }
    }

    fn handle(&mut self, request: WatchRequest) -> Result<Vec<WatchResponse>, End> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => return Ok(vec![self.create(&request)?]),
            Some(RequestUnion::CancelRequest(request)) => {
                let ended = self.session.cancel(request.watch_id, self.subscription.hub.revision()?);
                return Ok(self.unregister(ended));
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.session.ask_progress(self.subscription.hub.revision()?);
            }
            None => {}
        }
        Ok(Vec::new())
    }

    // Unregisters watches that have ended. Returns what their client is told.
    fn unregister(&mut self, ended: impl IntoIterator<Item = (Span, WatchResponse)>) -> Vec<WatchResponse> {
        let told = ended.into_iter().map(|(span, response)| {
            self.subscription.unregister(&span);
            response
        });
        told.collect()
    }

    fn create(&mut self, request: &WatchCreateRequest) -> Result<WatchResponse, End> {
        if let Err(status) = self.check(request) {
            let reason = format!("rpc error: code = {:?} desc = {}", status.code(), status.message());
            return Ok(refused(self.subscription.hub.revision()?, &reason));
        }
        let span = Span::of_watch(&request.key, &request.range_end);
        // Registered before the revision is read: what happens after that revision is heard of.
        let registered = span.as_ref().is_none_or(|span| self.subscription.register(span));
        let newest = self.subscription.hub.revision()?;
        if !registered {
            return Ok(refused(newest, "etcdserver: too many requests"));
        }
        let created = self.session.create(request, span.clone(), newest);
        if let (Some(span), Err(_)) = (&span, &created) {
            self.subscription.unregister(span);
        }
        Ok(created.unwrap_or_else(|refused| refused))
    }

    fn check(&self, request: &WatchCreateRequest) -> Result<(), Status> {
        let Some(authenticator) = &self.service.authenticator else { return Ok(()) };
        let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
        authenticator.check(&self.metadata, |access| access.check_read(&key, &request.range_end))
    }

    async fn send(&mut self, responses: Vec<WatchResponse>) -> Result<(), End> {
        let Driver { out, service, leader, stopping, .. } = self;
        for mut response in responses {
            service.identity.fill(response.header.get_or_insert_default(), &service.port);
            let sending = async {
                let kept = keep(service.caller.as_ref(), response.encoded_len() as u64).await;
                out.send((response, kept)).await
            };
            tokio::select! {
                biased;
                sent = sending => sent.map_err(|_| End::Gone)?,
                () = out.closed() => return Err(End::Gone),
                status = ending(leader, stopping) => return Err(End::With(status)),
            }
        }
        Ok(())
    }
}

// Waits for memory as long as its client reads nothing.
async fn keep(caller: Option<&Caller>, bytes: u64) -> Option<MemoryReservation> {
    let mut kept = caller.filter(|_| bytes > UNCOUNTED_BYTES)?.reserve();
    if !kept.wait_for(bytes, Duration::MAX).await {
        // One revision exceeds the caller's whole budget, and it cannot be split.
        kept.add(bytes);
    }
    Some(kept)
}

// Returns when the stream has to end, and what its client is told.
async fn ending(
    leader: &mut Option<signal::Receiver<bool>>,
    stopping: &mut signal::Receiver<bool>,
) -> Status {
    let lost = async {
        match leader {
            // An error means that nobody looks for a leader any more, which is a stop.
            Some(present) => drop(present.wait_for(|present| !*present).await),
            None => future::pending().await,
        }
    };
    tokio::select! {
        () = lost => no_leader(),
        // There can be no error: the service holds the sender, and the driver the service.
        _ = stopping.wait_for(|stop| *stop) => Status::unavailable("etcdserver: server stopped"),
    }
}

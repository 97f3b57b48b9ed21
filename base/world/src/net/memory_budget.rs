//! Budgets the memory that a listener holds for its callers: incomplete messages, unwritten answers, and what
//! services keep for open streams.
//!
//! Invariant: a service reserves memory for a large answer before building it, and the reservation lasts
//! until the last frame is written. Other frames larger than [`UNCOUNTED_BYTES`], mostly of streams, are
//! counted once they exist and reduce the room for later ones. The limit on calls bounds all smaller frames.
//! Requests have a separate budget, so a caller whose answers are stuck can still send.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tonic::Response;

use super::connections::Limits;
use super::fair_share::{self, Reason, RefusalCounters, Share, Usage};
use super::proxies::Proxies;
use super::source::Source;
use crate::backoff::Backoff;

/// Bytes of one request or answer that may be kept without being counted.
pub const UNCOUNTED_BYTES: u64 = 16 << 10;
/// Pause before a waiting service looks for room again, doubled each time.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(10);
const LOOK_AGAIN_AFTER_MAX: Duration = Duration::from_millis(160);
const NOBODY: u64 = u64::MAX;

const _: () = {
    let limits = Limits::for_programs("any");
    assert!(
        limits.calls * UNCOUNTED_BYTES <= limits.memory_bytes,
        "what is not counted is no more than what is"
    );
};

#[derive(Debug)]
pub(super) struct Common {
    limits: Limits,
    pub refusals: Arc<RefusalCounters>,
    used: Usage,
    /// Sources in use, and some that were.
    sources: Mutex<BTreeMap<Source, Weak<Usage>>>,
}

impl Common {
    pub fn new(limits: Limits, refusals: Arc<RefusalCounters>) -> Arc<Common> {
        Arc::new(Common { limits, refusals, used: Usage::default(), sources: Mutex::default() })
    }

    /// Returns the caller at the other end of a connection. With `proxies` it is one of them, and names its clients.
    pub fn caller(self: &Arc<Self>, source: Source, proxies: Option<Arc<Proxies>>) -> Caller {
        Caller(Arc::new(Account { proxies, ..self.account(source) }))
    }

    fn account(self: &Arc<Self>, source: Source) -> Account {
        let mut sources = self.sources.lock();
        // Behind a proxy every call may have a source of its own.
        let in_use_max = self.limits.connections as u64 + self.limits.calls;
        if sources.len() as u64 > 2 * in_use_max {
            sources.retain(|_, usage| usage.strong_count() > 0);
        }
        let usage = sources.entry(source).or_default();
        let own = usage.upgrade().unwrap_or_default();
        *usage = Arc::downgrade(&own);
        Account { source, own, common: Arc::clone(self), user: NOBODY.into(), proxies: None, via: None }
    }
}

/// A caller, as services see it. Every request that came through a listener carries one as an extension.
#[derive(Clone, Debug)]
pub struct Caller(Arc<Account>);

#[derive(Debug)]
struct Account {
    source: Source,
    own: Arc<Usage>,
    common: Arc<Common>,
    user: AtomicU64,
    /// The port's proxies, if this caller is one whose `X-Forwarded-For` is trusted.
    proxies: Option<Arc<Proxies>>,
    /// The proxy whose connection has brought this caller's request.
    via: Option<Caller>,
}

impl Account {
    fn calls_share(&self) -> Share {
        Share::of(self.source, self.common.limits.calls)
    }

    fn memory_share(&self) -> Share {
        Share::of(self.source, self.common.limits.memory_bytes)
    }
}

impl Caller {
    /// Returns the source of a request with these `X-Forwarded-For` lines. They count only if this caller is
    /// a trusted proxy.
    pub fn source_of<'a>(&self, forwarded_for: impl DoubleEndedIterator<Item = &'a [u8]>) -> Source {
        self.0.proxies.as_ref().map_or(self.0.source, |proxies| proxies.client(forwarded_for))
    }

    /// Returns the caller of a request from `source` that came on this caller's connection.
    pub(super) fn on_behalf_of(&self, source: Source) -> Caller {
        if source == self.0.source {
            return self.clone();
        }
        Caller(Arc::new(Account { via: Some(self.clone()), ..self.0.common.account(source) }))
    }

    /// Records the user whose session the current call presented. For a while, the connection then does not
    /// close to make room for new ones.
    pub fn set_user(&self, user: Option<u64>) {
        let connection = self.0.via.as_ref().unwrap_or(self);
        connection.0.user.store(user.unwrap_or(NOBODY), Ordering::Relaxed);
    }

    pub(super) fn user(&self) -> Option<u64> {
        Some(self.0.user.load(Ordering::Relaxed)).filter(|user| *user != NOBODY)
    }

    /// Creates an empty reservation for this caller's answers.
    #[must_use]
    pub fn reserve(&self) -> MemoryReservation {
        self.kept(|usage| &usage.answers)
    }

    /// Returns the page size in which the port produces long answers.
    pub fn page_bytes(&self) -> usize {
        self.0.common.limits.page_bytes
    }

    /// Creates an empty reservation for a message that arrives in parts.
    pub(super) fn reserve_parts(&self) -> MemoryReservation {
        self.kept(|usage| &usage.parts)
    }

    fn kept(&self, counter: fn(&Usage) -> &AtomicU64) -> MemoryReservation {
        MemoryReservation { caller: self.clone(), counter, bytes: 0 }
    }

    /// Returns true if the caller may have one call more.
    pub(super) fn may_call(&self) -> bool {
        let Account { own, common, .. } = &*self.0;
        fair_share::fits(&own.calls, &common.used.calls, 1, self.0.calls_share())
    }

    /// Counts a call. Returns true if it may proceed.
    pub(super) fn call_began(&self) -> bool {
        let Account { own, common, .. } = &*self.0;
        fair_share::add(&own.calls, &common.used.calls, 1, self.0.calls_share())
    }

    /// Counts a call that came inside a stream, until the returned value is dropped. Returns `None` if the
    /// caller has too many in progress.
    pub fn begin_inner_call(&self) -> Option<impl Send + use<>> {
        let may_go_on = self.call_began();
        let call = InnerCall(self.clone());
        if !may_go_on {
            self.call_refused();
        }
        may_go_on.then_some(call)
    }

    /// Counts a call that a limit rejected.
    pub fn call_refused(&self) {
        self.0.common.refusals.count(Reason::Calls);
    }

    pub(super) fn call_ended(&self) {
        fair_share::give_back(&self.0.own.calls, &self.0.common.used.calls, 1);
    }

    /// Counts a frame of an answer until it is written. `kept` is what its service has kept for it.
    pub(super) fn hold(&self, frame: Bytes, kept: Option<&Arc<MemoryReservation>>) -> Bytes {
        let kept = match kept {
            Some(kept) => Arc::clone(kept),
            None if frame.len() as u64 <= UNCOUNTED_BYTES => return frame,
            None => {
                let mut kept = self.reserve();
                kept.add(frame.len() as u64);
                Arc::new(kept)
            }
        };
        Bytes::from_owner(Held { frame, _kept: kept })
    }
}

/// A call under way that shares its stream with others.
struct InnerCall(Caller);

impl Drop for InnerCall {
    fn drop(&mut self) {
        self.0.call_ended();
    }
}

/// Memory that is reserved for one purpose. Dropping the reservation releases it.
#[derive(Debug)]
pub struct MemoryReservation {
    caller: Caller,
    counter: fn(&Usage) -> &AtomicU64,
    bytes: u64,
}

impl MemoryReservation {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Resizes the reservation. Returns false, and changes nothing, if there is no room.
    pub fn change(&mut self, bytes: u64) -> bool {
        let changed = self.try_change(bytes);
        if !changed {
            self.refused(Reason::Memory);
        }
        changed
    }

    /// Works like [`MemoryReservation::change`], but counts no rejection. It is for services that retry.
    pub fn try_change(&mut self, bytes: u64) -> bool {
        let Account { own, common, .. } = &*self.caller.0;
        let own = (self.counter)(own);
        let all = (self.counter)(&common.used);
        // Messages arrive whole, mostly: then nothing changes here.
        if bytes > self.bytes && !fair_share::take(own, all, bytes - self.bytes, self.caller.0.memory_share())
        {
            return false;
        }
        if bytes < self.bytes {
            fair_share::give_back(own, all, self.bytes - bytes);
        }
        self.bytes = bytes;
        true
    }

    /// Works like [`MemoryReservation::change`], but waits up to `patience` for room. A size that can never
    /// fit is rejected at once.
    pub async fn wait_for(&mut self, bytes: u64, patience: Duration) -> bool {
        if bytes > self.caller.0.memory_share().own {
            self.refused(Reason::Memory);
            return false;
        }
        let changed = timeout(patience, async {
            let mut backoff = Backoff::new(LOOK_AGAIN_AFTER, LOOK_AGAIN_AFTER_MAX);
            while !self.try_change(bytes) {
                sleep(backoff.next_pause()).await;
            }
        });
        let changed = changed.await.is_ok();
        if !changed {
            self.refused(Reason::Memory);
        }
        changed
    }

    /// Adds memory that is already in use, whether or not there is room.
    pub fn add(&mut self, bytes: u64) {
        let Account { own, common, .. } = &*self.caller.0;
        let own = (self.counter)(own);
        let all = (self.counter)(&common.used);
        fair_share::add(own, all, bytes, self.caller.0.memory_share());
        self.bytes += bytes;
    }

    /// Creates a response that holds the reservation until it is written or its connection closes.
    #[must_use]
    pub fn respond<T>(self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        if self.bytes > 0 {
            response.extensions_mut().insert(Arc::new(self));
        }
        response
    }

    pub(super) fn refused(&self, reason: Reason) {
        self.caller.0.common.refusals.count(reason);
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.try_change(0);
    }
}

struct Held {
    frame: Bytes,
    _kept: Arc<MemoryReservation>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn callers(memory_bytes: u64) -> [Caller; 2] {
        let limits = Limits { memory_bytes, ..Limits::for_programs("test") };
        let common = Common::new(limits, Arc::default());
        [1, 2].map(|source| common.caller(Source(source), None))
    }

    #[tokio::test]
    async fn room_is_given_back_when_the_last_frame_is_written() {
        let [one, other] = callers(100);
        let mut kept = one.reserve();
        assert!(kept.change(50));
        let response = kept.respond(());
        let kept = response.extensions().get::<Arc<MemoryReservation>>().expect("it is kept");
        let frames = [1, 2].map(|_| one.hold(Bytes::from_static(b"frame"), Some(kept)));
        drop(response);
        let mut next = one.reserve();
        assert!(!next.wait_for(1, 2 * LOOK_AGAIN_AFTER).await, "nothing was written yet");
        assert!(other.reserve().change(50), "others have their half");
        let written = async {
            sleep(2 * LOOK_AGAIN_AFTER).await;
            drop(frames);
        };
        let (room, ()) = tokio::join!(next.wait_for(50, Duration::from_secs(5)), written);
        assert!(room, "half is there, and more never is");
        assert!(!next.wait_for(51, Duration::MAX).await, "half is there, and more never is");
    }

    #[test]
    fn a_proxy_has_the_whole_and_each_of_its_clients_half() {
        let limits = Limits { calls: 4, ..Limits::for_people("test") };
        let proxy = Common::new(limits, Arc::default()).caller(Source::PROXY, None);
        let begin = |source| proxy.on_behalf_of(source).begin_inner_call();
        let of_client = [Source(1); 3].map(begin);
        assert_eq!(of_client.each_ref().map(Option::is_some), [true, true, false]);
        assert!(begin(Source(2)).is_some(), "another client is held up");
        drop(of_client);
        let unnamed = [Source::PROXY; 5].map(begin);
        assert_eq!(unnamed.each_ref().map(Option::is_some), [true, true, true, true, false]);
        assert!(proxy.reserve().change(limits.memory_bytes));
    }

    #[test]
    fn large_frames_of_streams_count_though_nobody_asked() {
        let [one, _] = callers(2 * UNCOUNTED_BYTES);
        let small = one.hold(Bytes::from(vec![0; UNCOUNTED_BYTES as usize]), None);
        assert!(one.reserve().change(UNCOUNTED_BYTES));
        let large = one.hold(Bytes::from(vec![0; 1 + UNCOUNTED_BYTES as usize]), None);
        assert!(!one.reserve().change(1));
        drop((small, large));
        assert!(one.reserve().change(UNCOUNTED_BYTES));
    }
}

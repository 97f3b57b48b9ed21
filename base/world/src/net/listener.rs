//! Manages one listener's connections: which are admitted, which must close, and when.
//!
//! Invariant: a connection holds a permit from the moment it is accepted until it is dropped. If the port
//! requires an identity, the connection has one before anything else is read from it.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{self, Poll};
use std::time::Duration;

use http::Response;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::body::Body;

use super::connections::{Activity, Connections, Idle, Limits, Patience};
use super::fair_share::Reason;
use super::frames::{FramePosition, PREFACE};
use super::identity::PeerIdentity;
use super::memory_budget::{Caller, Common};
use super::port::{FastPath, Port};
use super::proxies::Proxies;
use super::source::Source;
use super::threads::UserThreads;
use super::tls::{HttpVersion, Security};
use super::transport::{Connection, Observer};
use crate::background::when_woken_or;

/// Minimum time between two warnings of one listener.
const WARN_EVERY_MS: u64 = 10_000;
/// Time for the handshake of TLS.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);
/// Maximum number of handshakes in progress at one listener, or half of its connections if that is less. One
/// source may use half. At the limit the oldest handshake ends, so a caller who only starts handshakes blocks
/// nobody.
const HANDSHAKES_MAX: usize = 4_096;
/// Maximum number of handshakes that were ended for a newcomer and still hold their sockets, because no processor
/// was free to close them. Beyond it a newcomer displaces nobody.
pub(super) const DISPLACED_MAX: usize = 256;

pub(super) struct Listener {
    pub limits: Limits,
    pub busy: fn(bool) -> Response<Body>,
    pub fast_path: Option<Arc<dyn FastPath>>,
    security: Security,
    preferred: HttpVersion,
    proxies: Arc<Proxies>,
    site_proxies: Arc<Proxies>,
    pub threads: Option<Arc<UserThreads>>,
    opened: Instant,
    stopping: AtomicBool,
    /// Millisecond from which a warning is logged again.
    quiet_until_ms: AtomicU64,
    connections: Mutex<Connections<Arc<Watch>>>,
    /// Those of them whose handshake is under way.
    handshakes: Mutex<Connections<Arc<Watch>>>,
    common: Arc<Common>,
}

impl Listener {
    pub fn new(port: Port) -> Arc<Listener> {
        let Port { limits, refusals, busy, fast_path, security, preferred, proxies, site_proxies, threads } =
            port;
        let connections = (limits.connections / 2).clamp(2, HANDSHAKES_MAX);
        let under_way = Limits { connections, connections_per_source: connections / 2, ..limits };
        Arc::new(Listener {
            limits,
            busy,
            fast_path,
            security,
            preferred,
            proxies,
            site_proxies,
            threads,
            opened: Instant::now(),
            stopping: AtomicBool::new(false),
            quiet_until_ms: AtomicU64::new(0),
            connections: Mutex::new(Connections::new(limits)),
            handshakes: Mutex::new(Connections::new(under_way)),
            common: Common::new(limits, refusals),
        })
    }

    pub fn admit(self: &Arc<Listener>, connection: &Connection) -> Option<ConnectionPermit> {
        let peer = connection.peer();
        let proxies = if connection.is_at_site { &self.site_proxies } else { &self.proxies };
        let now_ms = self.now_ms();
        let source = peer.map(|peer| proxies.source(peer.ip())).unwrap_or_default();
        let forwards = peer.is_some_and(|peer| proxies.forwards(peer.ip()));
        let caller = self.common.caller(source, forwards.then(|| Arc::clone(proxies)));
        let listener = Arc::clone(self);
        let activity = Activity::new(now_ms);
        let dismissal = Notify::new();
        let is_kept = AtomicBool::new(false);
        let identity = OnceLock::new();
        let watch = Arc::new(Watch { listener, source, caller, identity, activity, dismissal, is_kept });
        let admitted = self.connections.lock().admit(source, Arc::clone(&watch), now_ms);
        if !matches!(admitted, Some((_, None))) {
            self.warn(
                &"the connection limit is reached: idle connections are closed to make room, and new ones \
                  are rejected while none is idle",
            );
        }
        let Some((id, closed)) = admitted else {
            self.common.refusals.count(Reason::NoRoom);
            return None;
        };
        self.shed(closed);
        Some(ConnectionPermit { id, watch })
    }

    /// Returns true if connections need no handshake.
    pub fn is_plain(&self) -> bool {
        matches!(self.security, Security::Plain)
    }

    pub fn close_idle(&self) {
        let closed = self.connections.lock().close_idle(None, self.now_ms());
        self.shed(closed);
    }

    fn shed(&self, closed: Option<Arc<Watch>>) {
        if let Some(closed) = closed {
            self.common.refusals.count(Reason::Shed);
            closed.dismissal.notify_one();
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Tells every connection to finish its calls and close.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.connections.lock().all().for_each(|watch| watch.dismissal.notify_one());
    }

    pub fn warn(&self, what: &dyn std::fmt::Display) {
        let now_ms = self.now_ms();
        if self.quiet_until_ms.load(Ordering::Relaxed) <= now_ms {
            self.quiet_until_ms.store(now_ms + WARN_EVERY_MS, Ordering::Relaxed);
            tracing::warn!(listener = self.limits.name, "{what}");
        }
    }
}

/// One connection as its listener sees it. It leaves the listener's table with its [`ConnectionPermit`].
pub(super) struct Watch {
    pub listener: Arc<Listener>,
    pub source: Source,
    pub caller: Caller,
    /// Caller, if the connection names one.
    pub identity: OnceLock<Arc<PeerIdentity>>,
    pub activity: Activity,
    pub dismissal: Notify,
    /// True if the connection does not close for another.
    is_kept: AtomicBool,
}

impl Idle for Arc<Watch> {
    fn idle_since_ms(&self) -> Option<u64> {
        self.activity.idle_since_ms().filter(|_| !self.is_kept.load(Ordering::Relaxed))
    }

    fn user(&self) -> Option<u64> {
        self.caller.user()
    }
}

/// One connection's slot at its listener. Dropping the permit frees the slot.
pub struct ConnectionPermit {
    id: u64,
    pub(super) watch: Arc<Watch>,
}

impl ConnectionPermit {
    /// Returns the source that the connection counts for.
    pub fn source(&self) -> Source {
        self.watch.source
    }

    /// Records the identity that the connection has proved, if any.
    pub(super) fn identify(&self, connection: &Connection) {
        if let Some(identity) = &connection.identity {
            let is_first = self.watch.identity.set(Arc::clone(identity)).is_ok();
            assert!(is_first, "a connection is identified once");
        }
    }

    /// Takes a place for the connection's handshake. `unfinished` counts the listener's handshakes that hold a
    /// socket, including displaced ones.
    pub(super) fn admit_handshake(self, unfinished: usize) -> Option<Handshake> {
        let Watch { listener, source, .. } = &*self.watch;
        let mut handshakes = listener.handshakes.lock();
        let displaced = unfinished.saturating_sub(handshakes.count());
        if displaced >= DISPLACED_MAX && !handshakes.has_room(*source) {
            listener.common.refusals.count(Reason::NoRoom);
            return None;
        }
        let (id, closed) = handshakes.admit(*source, Arc::clone(&self.watch), listener.now_ms())?;
        drop(handshakes);
        listener.shed(closed);
        Some(Handshake { id, permit: self })
    }

    /// Returns the time that the connection may stay without a call.
    pub fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.watch.listener.limits.idle_timeout_ms)
    }

    /// Protects the connection from being closed to make room for another. The idle timeout still applies.
    pub fn keep(&self) {
        self.watch.is_kept.store(true, Ordering::Relaxed);
    }

    /// Starts the deadline for an incomplete request that arrived together with an earlier one.
    pub fn await_rest(&self) {
        self.watch.activity.head_began(self.watch.listener.now_ms());
    }

    /// Returns true if the caller may start another call. A call that is answered at once need not be
    /// counted, which saves writing to counters that all processors share.
    pub fn may_call(&self) -> bool {
        self.watch.caller.may_call()
    }

    /// Notes that the requests which have arrived are answered.
    pub fn answered(&self) {
        self.watch.activity.answered();
    }

    /// Counts a call until the returned value is dropped. Returns `None` if the caller has too many in
    /// progress.
    pub fn begin_call(&self) -> Option<Call> {
        let (call, may_go_on) = Call::begin(&self.watch);
        if !may_go_on {
            self.watch.caller.call_refused();
        }
        may_go_on.then_some(call)
    }

    /// Waits until the connection must close. Returns true if it may finish its calls first, and false if it
    /// must close at once.
    pub fn dismissed(&self) -> impl Future<Output = bool> {
        let Watch { listener, activity, dismissal, .. } = &*self.watch;
        let limits = &listener.limits;
        when_woken_or(|| activity.head_due_ms(limits).is_some(), async {
            tokio::select! {
                biased;
                () = dismissal.notified() => listener.stopping.load(Ordering::Acquire),
                idle = self.exhausted() => idle,
            }
        })
    }

    /// Returns when the connection has waited too long: true if it was idle, false if a head is late.
    async fn exhausted(&self) -> bool {
        let listener = &self.watch.listener;
        let activity = &self.watch.activity;
        let at = |at_ms| listener.opened + Duration::from_millis(at_ms);
        let mut alarm = pin!(sleep_until(listener.opened));
        poll_fn(|context| {
            // Bytes wake this task, too: the head that they begin is due before the idleness ends
            // that they interrupt.
            if let Some(due) = activity.head_due_ms(&listener.limits).map(at)
                && due < alarm.deadline()
            {
                alarm.as_mut().reset(due);
            }
            loop {
                task::ready!(alarm.as_mut().poll(context));
                match activity.patience(&listener.limits, listener.now_ms()) {
                    Patience::Until(at_ms) => alarm.as_mut().reset(at(at_ms)),
                    Patience::Idle => return Poll::Ready(true),
                    Patience::Late => {
                        listener.common.refusals.count(Reason::Late);
                        return Poll::Ready(false);
                    }
                }
            }
        })
        .await
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.watch.listener.connections.lock().remove(self.id);
    }
}

/// One connection's place among the handshakes in progress.
pub(super) struct Handshake {
    id: u64,
    permit: ConnectionPermit,
}

impl Handshake {
    /// Authenticates the connection as the port requires. Returns `None` if that fails or takes too long.
    pub async fn perform(self, connection: Connection) -> Option<(Connection, ConnectionPermit)> {
        let Handshake { id, permit } = self;
        let listener = Arc::clone(&permit.watch.listener);
        let greeted = tokio::select! {
            biased;
            _ = permit.dismissed() => None,
            greeted = timeout(HANDSHAKE_WITHIN, listener.security.accept(connection, listener.preferred)) => {
                Some(greeted)
            }
        };
        listener.handshakes.lock().remove(id);
        let error = match greeted? {
            Ok(Ok(connection)) => return Some((connection, permit)),
            // A caller who hangs up was not refused. Balancers check a port in this way.
            Ok(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => return None,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the TLS handshake took longer than {} s", HANDSHAKE_WITHIN.as_secs()),
        };
        listener.common.refusals.count(Reason::Handshake);
        listener.warn(&format_args!("{} was refused: {error}", permit.source()));
        None
    }
}

/// Watches the bytes of a connection to detect when a request's head begins.
pub(super) struct ReadObserver {
    watch: Arc<Watch>,
    /// Bytes of HTTP/2's preface that came; `None` if the connection began with anything else.
    preface: Option<usize>,
    frames: FramePosition,
}

impl ReadObserver {
    pub fn new(watch: &Arc<Watch>, preface: Option<usize>) -> ReadObserver {
        ReadObserver { watch: Arc::clone(watch), preface, frames: FramePosition::default() }
    }
}

impl Observer for ReadObserver {
    fn observe(&mut self, bytes: &[u8]) {
        let Watch { activity, listener, .. } = &*self.watch;
        let Some(seen) = self.preface else { return activity.head_began(listener.now_ms()) };
        let expected = &PREFACE[seen..];
        let compared = expected.len().min(bytes.len());
        self.preface = (expected[..compared] == bytes[..compared]).then_some(seen + compared);
        if self.preface != Some(PREFACE.len()) {
            return;
        }
        if compared > 0 {
            activity.greeted(listener.now_ms());
        }
        let was_owed = self.frames.is_owed();
        let has_ended = self.frames.arrived(&bytes[compared..]);
        match self.frames.is_owed() {
            true if has_ended || !was_owed => activity.frame_began(Some(listener.now_ms())),
            false if was_owed => activity.frame_began(None),
            _ => {}
        }
    }
}

/// A call in progress, from its head to the last byte of its answer.
pub struct Call {
    watch: Arc<Watch>,
    pub(super) caller: Caller,
}

impl Call {
    /// Counts a call. The flag is true if the call may proceed.
    pub(super) fn begin(watch: &Arc<Watch>) -> (Call, bool) {
        Call::begin_for(watch, watch.caller.clone())
    }

    /// Works like [`Call::begin`], for the connection's own caller or for a client behind that proxy.
    pub(super) fn begin_for(watch: &Arc<Watch>, caller: Caller) -> (Call, bool) {
        watch.activity.call_began();
        let may_go_on = caller.call_began();
        (Call { watch: Arc::clone(watch), caller }, may_go_on)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.caller.call_ended();
        self.watch.activity.call_ended(self.watch.listener.now_ms());
    }
}

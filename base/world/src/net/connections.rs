//! Decides which connections a listener keeps: how many in all, how many from one source, and how long while
//! idle.
//!
//! At a limit, the connection that has been idle longest closes, so that active callers do not wait for
//! callers who only hold connections. A user who has just called keeps the connection, and the newcomer is
//! rejected. Otherwise the users of a lost zone and the present users would push each other out, and every
//! shake would cost a handshake.
//!
//! Invariant: the table never lists more connections than [`Limits`] allow. A connection with a call in
//! progress never closes to make room for another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use super::source::Source;

/// Default idle timeout. It is longer than the five minutes for which phones and browsers keep a connection
/// for reuse, so that no request meets a connection that is just closing.
pub const IDLE_TIMEOUT_MS: u64 = 330_000;
/// Number of connections that are searched for an idle one, oldest first, before a newcomer is rejected.
const LOOKED_AT_MAX: usize = 64;
/// Time after a call for which a user's connection does not close for another.
const IN_USE_MS: u64 = 10_000;

/// Limits of one listener for its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Name of the listener in logs.
    pub name: &'static str,
    /// Maximum number of open connections.
    pub connections: usize,
    /// Maximum number of open connections from one [`Source`].
    pub connections_per_source: usize,
    /// Timeout for three waits: from accepting a connection to the end of its first request's head, from the
    /// first byte of a later head to its end, and for a body.
    pub request_timeout_ms: u64,
    /// Time that a connection stays open without a call.
    pub idle_timeout_ms: u64,
    /// Interval of pings on HTTP/2.
    pub ping_interval: Duration,
    /// Time within which a ping has to be answered.
    pub ping_timeout: Duration,
    /// Maximum bytes of requests in flight on one HTTP/2 connection.
    pub window_bytes: u32,
    /// Maximum number of calls in progress on one HTTP/2 connection. As many may be cancelled before they are read.
    pub streams: u32,
    /// True if a gRPC request may be a stream of messages, which has no deadline as a whole.
    pub takes_streams: bool,
    /// Maximum number of calls in progress, including streams. One [`Source`] may use half.
    pub calls: u64,
    /// Memory budget for incomplete requests. Unwritten answers and streams have a second budget of the same
    /// size. One [`Source`] may use half of each.
    pub memory_bytes: u64,
    /// Size of one page, where a service produces an answer in [`Pages`](super::Pages).
    pub page_bytes: usize,
}

impl Limits {
    /// Returns the limits of a port for programs on the same network. Dead peers are noticed soon, and
    /// requests may be large.
    pub const fn for_programs(name: &'static str) -> Limits {
        Limits {
            name,
            connections: 4_096,
            connections_per_source: 4_096,
            request_timeout_ms: 10_000,
            idle_timeout_ms: IDLE_TIMEOUT_MS,
            ping_interval: Duration::from_secs(2),
            ping_timeout: Duration::from_secs(3),
            window_bytes: 16 << 20,
            streams: 8_192,
            takes_streams: true,
            calls: 32_768,
            memory_bytes: 512 << 20,
            page_bytes: 256 << 10,
        }
    }

    /// Returns the limits of a port for people's devices. Pings are rare, because they wake phones, which
    /// answer late. Requests are small.
    pub const fn for_people(name: &'static str) -> Limits {
        Limits {
            ping_interval: Duration::from_secs(60),
            ping_timeout: Duration::from_secs(20),
            window_bytes: 1 << 20,
            streams: 128,
            takes_streams: false,
            memory_bytes: 32 << 20,
            ..Limits::for_programs(name)
        }
    }
}

/// Activity of a connection, shared by the connection, its calls and its listener.
pub(super) struct Activity {
    /// Calls that are not answered to the end.
    calls: AtomicU32,
    /// Millisecond since which there is none, shifted by one bit; the lowest is set while a head is awaited.
    waiting: AtomicU64,
    /// Millisecond since which the rest of a frame of HTTP/2 is awaited, whatever calls are under way; or [`NEVER`].
    frame_began_ms: AtomicU64,
}

const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    Until(u64),
    /// The idle timeout has passed.
    Idle,
    /// A request's head did not arrive in time.
    Late,
}

impl Activity {
    pub fn new(now_ms: u64) -> Activity {
        Activity {
            calls: AtomicU32::new(0),
            waiting: AtomicU64::new(now_ms << 1 | 1),
            frame_began_ms: NEVER.into(),
        }
    }

    pub fn calls(&self) -> u32 {
        self.calls.load(Ordering::Acquire)
    }

    pub fn call_began(&self) {
        self.calls.fetch_add(1, Ordering::AcqRel);
    }

    pub fn call_ended(&self, now_ms: u64) {
        self.waiting.store(now_ms << 1, Ordering::Release);
        let before = self.calls.fetch_sub(1, Ordering::AcqRel);
        assert!(before > 0, "a call ended that had not begun");
    }

    /// Notes that the request is answered whose head had begun.
    pub fn answered(&self) {
        self.waiting.fetch_and(!1, Ordering::Release);
    }

    /// Notes that the client speaks HTTP/2. From now on it may be idle, and heads are a matter of its frames.
    pub fn greeted(&self, now_ms: u64) {
        self.waiting.store(now_ms << 1, Ordering::Release);
    }

    /// Notes bytes between two calls: a head has begun.
    pub fn head_began(&self, now_ms: u64) {
        if self.calls.load(Ordering::Acquire) == 0 && self.waiting.load(Ordering::Acquire) & 1 == 0 {
            self.waiting.store(now_ms << 1 | 1, Ordering::Release);
        }
    }

    /// Notes since when the rest of a frame is awaited; `None` between frames.
    pub(super) fn frame_began(&self, at_ms: Option<u64>) {
        self.frame_began_ms.store(at_ms.unwrap_or(NEVER), Ordering::Release);
    }

    /// Reads `waiting`; `None` while a call is under way. A call that ends writes it before it is
    /// counted out, so it is read after the count: otherwise a long call that just ended would look
    /// like a long idleness.
    fn waiting(&self) -> Option<u64> {
        (self.calls.load(Ordering::Acquire) == 0).then(|| self.waiting.load(Ordering::Acquire))
    }

    pub fn idle_since_ms(&self) -> Option<u64> {
        self.waiting().map(|waiting| waiting >> 1)
    }

    /// Returns the millisecond at which a head or a frame that has begun is late.
    pub fn head_due_ms(&self, limits: &Limits) -> Option<u64> {
        let head_ms = self.waiting().filter(|waiting| waiting & 1 == 1).map_or(NEVER, |waiting| waiting >> 1);
        let began_ms = head_ms.min(self.frame_began_ms.load(Ordering::Acquire));
        (began_ms != NEVER).then(|| began_ms + limits.request_timeout_ms)
    }

    pub fn patience(&self, limits: &Limits, now_ms: u64) -> Patience {
        let idle_ms = self.idle_since_ms().unwrap_or(now_ms) + limits.idle_timeout_ms;
        let (until_ms, over) = match self.head_due_ms(limits) {
            Some(due_ms) if due_ms <= idle_ms => (due_ms, Patience::Late),
            _ => (idle_ms, Patience::Idle),
        };
        if now_ms < until_ms { Patience::Until(until_ms) } else { over }
    }
}

/// A connection that may close for another.
pub(super) trait Idle {
    /// Millisecond since which there was no call; `None` while one is under way.
    fn idle_since_ms(&self) -> Option<u64>;

    /// Returns the user whose session its last call has shown.
    fn user(&self) -> Option<u64>;
}

pub(super) struct Connections<C> {
    limits: Limits,
    last_id: u64,
    open: BTreeMap<u64, Open<C>>,
    /// Connections by the time since which they were idle when last checked. Calls do not update this, so
    /// that they take no lock. A connection that had a call since then is listed again when its turn comes.
    by_age: BTreeSet<(u64, u64)>,
    /// The same for each source.
    of_source: BTreeMap<Source, BTreeSet<(u64, u64)>>,
    /// The one connection of each user that is spared from closing. Without that limit, a single session
    /// could fill the port.
    spared: BTreeMap<u64, u64>,
}

struct Open<C> {
    source: Source,
    listed_ms: u64,
    spared_for: Option<u64>,
    connection: C,
}

impl<C: Idle> Connections<C> {
    pub fn new(limits: Limits) -> Connections<C> {
        Connections {
            limits,
            last_id: 0,
            open: BTreeMap::new(),
            by_age: BTreeSet::new(),
            of_source: BTreeMap::new(),
            spared: BTreeMap::new(),
        }
    }

    pub fn count(&self) -> usize {
        self.open.len()
    }

    /// Returns true if a connection from this source would displace no other.
    pub fn has_room(&self, source: Source) -> bool {
        !self.has_used_share(source) && self.open.len() < self.limits.connections
    }

    fn has_used_share(&self, source: Source) -> bool {
        let of_source = self.of_source.get(&source).map_or(0, BTreeSet::len);
        of_source >= self.limits.connections_per_source && !source.is_proxy()
    }

    /// Lists a connection if there is room. Returns its id, and the idle connection that must close for it.
    pub fn admit(&mut self, source: Source, connection: C, now_ms: u64) -> Option<(u64, Option<C>)> {
        let mut closed = None;
        if self.has_used_share(source) {
            closed = Some(self.close_idle(Some(source), now_ms)?);
        } else if self.open.len() >= self.limits.connections {
            closed = Some(self.close_idle(None, now_ms)?);
        }
        self.last_id += 1;
        self.open.insert(self.last_id, Open { source, listed_ms: now_ms, spared_for: None, connection });
        self.by_age.insert((now_ms, self.last_id));
        self.of_source.entry(source).or_default().insert((now_ms, self.last_id));
        assert!(self.open.len() <= self.limits.connections.max(1), "more connections than the limit");
        Some((self.last_id, closed))
    }

    /// Removes the connection (of this source) that has been idle longest, unless all that were checked are
    /// busy.
    pub fn close_idle(&mut self, source: Option<Source>, now_ms: u64) -> Option<C> {
        let listed = match source {
            Some(source) => self.of_source.get(&source)?,
            None => &self.by_age,
        };
        let oldest: Vec<(u64, u64)> = listed.iter().take(LOOKED_AT_MAX).copied().collect();
        for (listed_ms, id) in oldest {
            let open = self.open.get_mut(&id).expect("every listed connection is open");
            let of_source = self.of_source.get_mut(&open.source).expect("every open connection is listed");
            let mut idle_since_ms = open.connection.idle_since_ms();
            open.spared_for.take().and_then(|user| self.spared.remove(&user));
            if let Some(user) = open.connection.user()
                && idle_since_ms.is_some_and(|since_ms| now_ms < since_ms + IN_USE_MS)
                && *self.spared.entry(user).or_insert(id) == id
            {
                open.spared_for = Some(user);
                idle_since_ms = None;
            }
            if idle_since_ms.is_some_and(|since_ms| since_ms <= listed_ms) {
                return self.remove(id);
            }
            open.listed_ms = idle_since_ms.unwrap_or(now_ms);
            for list in [&mut self.by_age, of_source] {
                list.remove(&(listed_ms, id));
                list.insert((open.listed_ms, id));
            }
        }
        None
    }

    /// Takes out a connection that has ended. One that closed for another is not there any more.
    pub fn remove(&mut self, id: u64) -> Option<C> {
        let open = self.open.remove(&id)?;
        open.spared_for.and_then(|user| self.spared.remove(&user));
        let of_source = self.of_source.get_mut(&open.source).expect("every open connection is listed");
        let listed = (open.listed_ms, id);
        assert!(self.by_age.remove(&listed), "connection {id} was not listed");
        assert!(of_source.remove(&listed), "connection {id} was not listed");
        if of_source.is_empty() {
            self.of_source.remove(&open.source);
        }
        Some(open.connection)
    }

    pub fn all(&self) -> impl Iterator<Item = &C> {
        self.open.values().map(|open| &open.connection)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use super::*;

    type Fake = Rc<Cell<Option<u64>>>;

    impl Idle for Fake {
        fn idle_since_ms(&self) -> Option<u64> {
            self.get()
        }

        fn user(&self) -> Option<u64> {
            None
        }
    }

    /// A user whose last call was at the beginning of time.
    struct User(u64);

    impl Idle for User {
        fn idle_since_ms(&self) -> Option<u64> {
            Some(0)
        }

        fn user(&self) -> Option<u64> {
            Some(self.0)
        }
    }

    #[test]
    fn a_user_who_has_just_called_keeps_one_connection() {
        for (users, now_ms, is_admitted) in [(8, IN_USE_MS - 1, false), (8, IN_USE_MS, true), (7, 1, true)] {
            let mut table = Connections::new(Limits { connections: 8, ..Limits::for_people("test") });
            (0..8).for_each(|at| assert!(table.admit(Source(at), User(at % users), 0).is_some()));
            assert_eq!(table.admit(Source(9), User(9), now_ms).is_some(), is_admitted, "{users} at {now_ms}");
            assert_eq!((1..=9).filter_map(|id| table.remove(id)).count(), 8);
            assert!(table.spared.is_empty());
        }
    }

    fn table(connections: usize, connections_per_source: usize) -> Connections<Fake> {
        Connections::new(Limits { connections, connections_per_source, ..Limits::for_programs("test") })
    }

    fn admit(table: &mut Connections<Fake>, source: u64, now_ms: u64) -> (Fake, Option<Fake>) {
        let connection = Rc::new(Cell::new(Some(now_ms)));
        let admitted = table.admit(Source(source), Rc::clone(&connection), now_ms);
        (connection, admitted.expect("there is room").1)
    }

    #[test]
    fn the_connection_that_was_idle_for_longest_closes_for_a_new_one() {
        let mut table = table(3, 3);
        let [first, second, third] = [1, 2, 3].map(|now_ms| admit(&mut table, now_ms, now_ms).0);
        // The first had a call since, and the second has one.
        first.set(Some(7));
        second.set(None);
        let closed = admit(&mut table, 9, 9).1.expect("the cap is reached");
        assert!(Rc::ptr_eq(&closed, &third));
        let closed = admit(&mut table, 9, 10).1.expect("the cap is reached");
        assert!(Rc::ptr_eq(&closed, &first));
        assert_eq!(table.all().count(), 3);
    }

    #[test]
    fn a_source_at_its_share_finds_its_own_among_many_older_ones() {
        let mut table = table(1_000, 1);
        for other in 2..3 + LOOKED_AT_MAX as u64 {
            admit(&mut table, other, 1);
        }
        let (own, _) = admit(&mut table, 1, 2);
        assert!(Rc::ptr_eq(&admit(&mut table, 1, 3).1.expect("the share is used"), &own));
    }

    #[test]
    fn a_proxy_may_have_all_connections_and_no_more() {
        let mut table = table(4, 2);
        for now_ms in 0..4 {
            assert!(admit(&mut table, Source::PROXY.0, now_ms).1.is_none(), "one closed at {now_ms}");
        }
        assert!(admit(&mut table, Source::PROXY.0, 4).1.is_some(), "the port is full");
    }

    #[test]
    fn heads_and_idleness_have_their_own_patience() {
        let limits = Limits { request_timeout_ms: 10, idle_timeout_ms: 100, ..Limits::for_programs("test") };
        let activity = Activity::new(1_000);
        let check = |now_ms: u64, want: Patience| assert_eq!(activity.patience(&limits, now_ms), want);
        check(1_009, Patience::Until(1_010));
        check(1_010, Patience::Late);
        activity.call_began();
        activity.call_began();
        check(9_000, Patience::Until(9_100));
        activity.call_ended(9_000);
        assert_eq!(activity.idle_since_ms(), None);
        activity.call_ended(9_005);
        assert_eq!(activity.idle_since_ms(), Some(9_005));
        check(9_104, Patience::Until(9_105));
        check(9_105, Patience::Idle);
        activity.head_began(9_050);
        // More bytes of the same head win no time.
        activity.head_began(9_055);
        check(9_060, Patience::Late);
        activity.answered();
        check(9_060, Patience::Until(9_150));
        activity.greeted(9_060);
        check(9_070, Patience::Until(9_160));
    }
}

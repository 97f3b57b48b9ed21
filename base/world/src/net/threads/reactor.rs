//! Serves the sockets of one users' thread in rounds.
//!
//! ```text
//!   epoll ──> queue of readable sockets ───> read the first 64 ──> their tasks answer ──> write all answers ──┐
//!     └──────────────────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//! The queue is first come, first served, and a socket's turn ends with its first answer. So no sender takes
//! another's time, and the wait at the head of the queue is the figure that admission needs. Expedited
//! sockets have a second queue, which gets half of each batch of reads.
//!
//! Invariants: bytes arrive and leave in order. A socket buffers at most one read and [`BEHIND_BYTES_MAX`] to
//! write, and an idle socket buffers nothing. The peer's close is reported, and our close is sent, only after
//! all bytes have left.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice, Write};
use std::mem::{MaybeUninit, replace, take};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::io::{Errno, retry_on_intr};
use slab::Slab;
use tokio::io::unix::AsyncFd;
use tokio::io::{Interest, ReadBuf};
use tokio::time::Instant;

use super::batch::{BATCH_LEN_MAX, Batcher, Transfer};
use crate::net::buffers;

/// Bytes of one read. No power of two: the beginnings of all reads would compete for one set of the cache.
const READ_BYTES: usize = 4_160;
/// Bytes that may wait for the end of the round. Longer writes go to the kernel at once.
const BEHIND_BYTES_MAX: usize = 4_096;
/// Maximum reads in one turn. HTTP/2 reads many calls before it answers. A proxy's backlog that stayed in the
/// kernel would be in no queue, and admission would not see it.
const TURN_READS_MAX: u8 = 16;
const EVENTS_AT_ONCE: usize = 256;
const HANG_UP: EventFlags = EventFlags::RDHUP.union(EventFlags::HUP).union(EventFlags::ERR);

thread_local! {
    static REACTOR: RefCell<Option<Reactor>> = const { RefCell::new(None) };
}

/// A socket's key. It is unique across all threads, and is not reused when the slot is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Key {
    place: usize,
    serial: u64,
}

struct Entry {
    key: Key,
    stream: TcpStream,
    state: State,
}

#[derive(Default)]
struct State {
    input: Vec<u8>,
    output: Vec<u8>,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// True while the kernel may have bytes of which no event will tell.
    is_readable: bool,
    is_in_line: bool,
    /// True until it next stands in line.
    is_expedited: bool,
    /// Reads that are left of its turn.
    reads_left: u8,
    /// True from a write that the kernel has not taken whole until it has room again.
    is_blocked: bool,
    /// True while it is listed for the next write.
    is_due: bool,
    /// True once an event has told of the end, which a read finds behind the last bytes.
    has_hung_up: bool,
    has_ended: bool,
    error: Option<Errno>,
}

/// Sockets that wait for a round, each once. Some may be gone.
#[derive(Default)]
struct Work {
    /// The common line, and that of expedited sockets.
    lines: [VecDeque<(Key, Instant)>; 2],
    due: Vec<Key>,
    /// Task of the rounds, while it sleeps.
    sleeper: Option<Waker>,
}

pub(super) struct Reactor {
    epoll: AsyncFd<OwnedFd>,
    batcher: Batcher,
    entries: Slab<Entry>,
    work: Work,
    space: Box<[u8]>,
    /// True while a write expedites its socket.
    pub expedites: bool,
    /// Time since which the first socket of the last read has waited, unless the thread has rested since.
    first_since: Option<Instant>,
    /// Waits of the last two reads, and that which others see.
    waited_us: [u64; 2],
    wait_us: Arc<AtomicU64>,
}

fn wake(waker: &mut Option<Waker>) {
    waker.take().into_iter().for_each(Waker::wake);
}

impl Work {
    /// Lists a socket for whatever can be done with it.
    fn list(&mut self, Entry { key, state, .. }: &mut Entry, now: impl FnOnce() -> Instant) {
        if state.is_readable && state.input.is_empty() && !replace(&mut state.is_in_line, true) {
            self.lines[usize::from(take(&mut state.is_expedited))].push_back((*key, now()));
            wake(&mut self.sleeper);
        }
        if !state.is_blocked && !state.output.is_empty() && !replace(&mut state.is_due, true) {
            self.due.push(*key);
            wake(&mut self.sleeper);
        }
    }
}

impl State {
    fn received(&mut self, result: Result<&[u8], Errno>) {
        self.is_readable = false;
        match result {
            Ok([]) => self.has_ended = true,
            // A short read has emptied the socket.
            Ok(bytes) => {
                buffers::reserve(&mut self.input).extend_from_slice(bytes);
                self.is_readable = bytes.len() == READ_BYTES || self.has_hung_up;
            }
            Err(Errno::AGAIN) => return,
            Err(error) => self.fail(error),
        }
        wake(&mut self.reader);
    }

    fn sent(&mut self, result: Result<usize, Errno>) {
        match result {
            Ok(all) if all == self.output.len() => {
                buffers::release(take(&mut self.output));
                wake(&mut self.writer);
                if self.has_ended {
                    wake(&mut self.reader);
                }
            }
            Ok(_) | Err(Errno::AGAIN) => {
                self.output.drain(..result.unwrap_or(0));
                self.is_blocked = true;
            }
            Err(error) => self.fail(error),
        }
    }

    fn fail(&mut self, error: Errno) {
        self.error = Some(error);
        self.output = Vec::new();
        wake(&mut self.reader);
        wake(&mut self.writer);
    }

    /// Returns the socket's error, or has the writer wait if it `must`.
    fn poll_writer(&mut self, must: bool, context: &Context<'_>) -> Poll<io::Result<()>> {
        self.error.map_or(Ok(()), Err)?;
        if must {
            self.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl Reactor {
    /// Gives this thread a reactor, and returns the task of its rounds. That writes the wait in line to `wait_us`.
    pub(super) fn install(batcher: Batcher, wait_us: Arc<AtomicU64>) -> io::Result<impl Future<Output = ()>> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        // SAFETY: the `AsyncFd` owns the descriptor, which is never replaced. tokio deprecates all safe
        // constructors of `AsyncFd` since 1.53.3.
        #[expect(unsafe_code, reason = "tokio has deprecated the safe constructors")]
        let epoll = unsafe { AsyncFd::register_with_interest(epoll, Interest::READABLE) }?;
        let entries = Slab::new();
        let work = Work::default();
        let space = vec![0; BATCH_LEN_MAX * READ_BYTES].into();
        REACTOR.set(Some(Reactor {
            epoll,
            batcher,
            entries,
            work,
            space,
            expedites: false,
            first_since: None,
            waited_us: [0; 2],
            wait_us,
        }));
        Ok(poll_fn(|context| {
            Reactor::with(|reactor| reactor.round(context));
            Poll::Pending
        }))
    }

    /// Calls `work` with this thread's reactor, if it has one.
    pub(super) fn with<T>(work: impl FnOnce(&mut Reactor) -> T) -> Option<T> {
        REACTOR.with_borrow_mut(|reactor| reactor.as_mut().map(work))
    }

    /// Notes that no task of this thread is ready.
    pub(super) fn rest(&mut self) {
        self.first_since = None;
        self.wait_us.store(0, Ordering::Relaxed);
    }

    fn round(&mut self, context: &mut Context<'_>) {
        self.work.sleeper = None;
        let now = Instant::now();
        self.gather(now, context);
        self.send();
        if let Some(since) = self.first_since {
            self.waited_us[1] = (now - since).as_micros() as u64;
        }
        // The last read's wait may go on although the line is empty: HTTP/2 makes tasks of its calls.
        self.wait_us.store(self.waited_us[0].max(self.waited_us[1]), Ordering::Relaxed);
        if self.work.lines.iter().all(VecDeque::is_empty) {
            self.work.sleeper = Some(context.waker().clone());
        } else {
            self.receive();
            // The next round stands behind the tasks that were just woken.
            context.waker().wake_by_ref();
        }
    }

    /// Takes in all events, once the runtime has seen that there are some: it looks every few dozen turns.
    fn gather(&mut self, now: Instant, context: &mut Context<'_>) {
        while let Poll::Ready(Ok(mut ready)) = self.epoll.poll_read_ready(context) {
            let mut events = [const { MaybeUninit::uninit() }; EVENTS_AT_ONCE];
            let mut take_some = || {
                let (events, _) = epoll::wait(self.epoll.get_ref(), &mut events, Some(&Timespec::default()))?;
                for &mut epoll::Event { flags, data, .. } in &mut *events {
                    let Some(entry) = self.entries.get_mut(data.u64() as usize) else { continue };
                    let state = &mut entry.state;
                    state.has_hung_up |= flags.intersects(HANG_UP);
                    state.is_readable |= flags.intersects(HANG_UP | EventFlags::IN);
                    if state.is_blocked && flags.intersects(HANG_UP | EventFlags::OUT) {
                        state.is_blocked = false;
                        wake(&mut state.writer);
                    }
                    self.work.list(entry, || now);
                }
                Ok(events.len())
            };
            if retry_on_intr(&mut take_some).expect("the epoll is sound") < EVENTS_AT_ONCE {
                ready.clear_ready();
            }
        }
    }

    fn has(&self, key: Key) -> bool {
        self.entries.get(key.place).is_some_and(|entry| entry.key == key)
    }

    fn receive(&mut self) {
        self.waited_us = [self.waited_us[1], 0];
        self.first_since = self.work.lines.iter().filter_map(|line| Some(line.front()?.1)).min();
        let [common, expedited] = &mut self.work.lines;
        let first = expedited.len().min(BATCH_LEN_MAX - common.len().min(BATCH_LEN_MAX / 2));
        let then = common.len().min(BATCH_LEN_MAX - first);
        let mut keys: Vec<Key> =
            expedited.drain(..first).chain(common.drain(..then)).map(|(key, _)| key).collect();
        keys.retain(|key| self.has(*key));
        let sockets = keys.iter().map(|key| self.entries[key.place].stream.as_fd());
        let transfers = sockets.zip(self.space.chunks_mut(READ_BYTES));
        let results =
            self.batcher.run(transfers.map(|(socket, space)| Transfer::Receive(socket, space)).collect());
        for ((key, result), space) in keys.iter().zip(results).zip(self.space.chunks(READ_BYTES)) {
            let state = &mut self.entries[key.place].state;
            state.is_in_line = false;
            state.reads_left = TURN_READS_MAX - 1;
            state.received(result.map(|count| &space[..count]));
        }
    }

    fn send(&mut self) {
        let mut due = take(&mut self.work.due);
        due.retain(|key| self.has(*key));
        for keys in due.chunks(BATCH_LEN_MAX) {
            let results =
                self.batcher.run(keys.iter().map(|key| self.entries[key.place].sending()).collect());
            for (key, result) in keys.iter().zip(results) {
                let state = &mut self.entries[key.place].state;
                state.is_due = false;
                state.sent(result);
            }
        }
        due.clear();
        self.work.due = due;
    }

    /// Takes over a socket that does not block.
    pub(super) fn add(&mut self, stream: TcpStream) -> io::Result<Key> {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        let key = Key { place: self.entries.vacant_key(), serial: SERIAL.fetch_add(1, Ordering::Relaxed) };
        let flags = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(self.epoll.get_ref(), &stream, EventData::new_u64(key.place as u64), flags)?;
        self.entries.insert(Entry { key, stream, state: State::default() });
        Ok(key)
    }

    /// Closes a socket. Its last bytes are lost if the other end has stopped reading.
    pub(super) fn remove(&mut self, key: Key) {
        if self.has(key) {
            let entry = self.entries.remove(key.place);
            if !entry.state.output.is_empty() {
                let _ = entry.sending().run();
            }
        }
    }

    fn entry(&mut self, key: Key) -> (&mut Entry, &mut Work) {
        assert!(self.has(key), "a connection has left its thread");
        (&mut self.entries[key.place], &mut self.work)
    }

    pub(super) fn poll_read(
        &mut self,
        key: Key,
        context: &Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (entry, work) = self.entry(key);
        if entry.state.is_readable && entry.state.input.is_empty() {
            entry.read_on();
            work.list(entry, Instant::now);
        }
        let state = &mut entry.state;
        if state.input.is_empty() {
            state.error.map_or(Ok(()), Err)?;
            if !state.has_ended || !state.output.is_empty() {
                state.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
        } else if state.input.len() <= into.remaining() {
            into.put_slice(&state.input);
            buffers::release(take(&mut state.input));
        } else {
            into.put_slice(state.input.drain(..into.remaining()).as_slice());
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_write(
        &mut self,
        key: Key,
        context: &Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let expedites = self.expedites;
        let (entry, work) = self.entry(key);
        let state = &mut entry.state;
        let length = slices.iter().map(|slice| slice.len()).sum::<usize>();
        state.reads_left = 0;
        state.is_expedited |= expedites;
        let fits = state.output.len() + length <= BEHIND_BYTES_MAX;
        ready!(state.poll_writer(state.is_blocked || !(fits || state.output.is_empty()), context))?;
        if fits {
            for slice in slices.iter().filter(|slice| !slice.is_empty()) {
                buffers::reserve(&mut state.output).extend_from_slice(slice);
            }
            work.list(entry, Instant::now);
            return Poll::Ready(Ok(length));
        }
        // A long download lets other tasks have their turns.
        ready!(tokio::task::coop::poll_proceed(&mut Context::from_waker(context.waker()))).made_progress();
        let written = entry.stream.write_vectored(slices);
        state.is_blocked = written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        ready!(state.poll_writer(state.is_blocked, context))?;
        Poll::Ready(written)
    }

    /// Waits only for bytes that the kernel has refused: the others leave with this round.
    pub(super) fn poll_flush(&mut self, key: Key, context: &Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut self.entry(key).0.state;
        state.poll_writer(state.is_blocked && !state.output.is_empty(), context)
    }

    pub(super) fn poll_shutdown(&mut self, key: Key, context: &Context<'_>) -> Poll<io::Result<()>> {
        let Entry { stream, state, .. } = self.entry(key).0;
        ready!(state.poll_writer(!state.output.is_empty(), context))?;
        Poll::Ready(stream.shutdown(Shutdown::Write))
    }
}

impl Entry {
    /// Reads once more, if its turn goes on.
    #[cold]
    fn read_on(&mut self) {
        if 0 < self.state.reads_left && !self.state.is_in_line {
            let mut space = [0; READ_BYTES];
            let result = Transfer::Receive(self.stream.as_fd(), &mut space).run();
            self.state.reads_left -= 1;
            self.state.received(result.map(|count| &space[..count]));
        }
    }

    fn sending(&self) -> Transfer<'_> {
        Transfer::Send(self.stream.as_fd(), &self.state.output)
    }
}

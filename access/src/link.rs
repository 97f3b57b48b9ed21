//! The long link: one connection for all calls of a user, over which the node also pushes notifications.
//!
//! ```text
//!   requests ── hello, ping, shake ──────────────> replies
//!            └─ open, list: a task each, at most 64 ──┘ │
//!   what has changed of the event, money that arrived ──┘
//! ```
//! Invariants: the same functions admit and answer calls here as over HTTP. An idle link is one task without
//! a buffer. A client cannot make a link buffer more than 8 KiB, one reply, and the replies to 64 waiting
//! requests.
//!
//! The deadlines for the hello, for the rest of a request and for heartbeats are those of every connection.
//! See `world::net::serve_streams`.

use std::future::poll_fn;
use std::io;
use std::mem::{MaybeUninit, take};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use access_client::link::pb::reply::Body;
use access_client::link::pb::{self, Reply, Request, State, request};
use access_client::link::{FORMAT, put_message, take_message};
use access_client::priority::Class;
use futures_util::FutureExt;
use ticket::token::{Session, claimed_user};
use ticket::user::User;
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use world::background::when_woken;
use world::mutant::{Mutant, armed};
use world::net::{Call, Connection, ConnectionPermit, Incoming, Port, buffers, serve_streams};

use crate::edge::{Edge, OVERLOADED, RETRY_AFTER_MS, UNAUTHORIZED, bad_request};
use crate::opener::OpenRefusal;
use crate::shake::phase;

/// Maximum requests of one link that wait for other nodes. At this number, the link stops reading.
const WAITING_MAX: usize = 64;
/// Bytes of replies after which they are written before more requests are answered.
const OUTPUT_BYTES: usize = 8 << 10;
const READ_BYTES: usize = 8 << 10;
/// Time that a client has to take what is written.
const WRITE_WITHIN: Duration = Duration::from_secs(10);
/// Heartbeats that fit into the time after which a silent link ends.
const HEARTBEATS: u32 = 3;
const LOOK_AT_EVENT_EVERY: Duration = Duration::from_millis(100);
/// Number of groups of links. The groups are notified of a change one after another.
const PARTS: usize = 64;
/// Pause per notified link, which limits notifications to 20,000 a second.
const TELL_EVERY: Duration = Duration::from_micros(50);
/// Pauses between the checks whether an opened packet is credited. A later credit is not announced.
const LOOK_FOR_CREDIT_AFTER: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(9)];
/// Maximum packets of one link whose credit is being awaited.
const FOLLOWED_MAX: usize = 20;

/// Serves long links until `stopped`.
pub async fn serve(edge: Arc<Edge>, incoming: Incoming, port: Port, stopped: impl Future<Output = ()>) {
    let links = Links::new(edge);
    let shared = Arc::clone(&links);
    let drive = move |connection, permit| drive(connection, permit, Arc::clone(&shared));
    tokio::select! {
        biased;
        () = serve_streams(incoming, drive, port, stopped) => {}
        () = links.tell_changes() => {}
    }
}

struct Links {
    edge: Arc<Edge>,
    /// State of the event, as each part of the links was told.
    parts: [watch::Sender<State>; PARTS],
    /// Links that there ever were.
    count: AtomicUsize,
}

impl Links {
    fn new(edge: Arc<Edge>) -> Arc<Links> {
        let parts = std::array::from_fn(|_| watch::Sender::new(State::default()));
        Arc::new(Links { edge, parts, count: AtomicUsize::new(0) })
    }

    /// Notifies the links of each change. Notifying all at once would delay calls.
    async fn tell_changes(&self) {
        let mut told = State::default();
        loop {
            sleep(LOOK_AT_EVENT_EVERY).await;
            let state = self.state();
            if state == told {
                continue;
            }
            for part in &self.parts {
                part.send_replace(state);
                sleep(TELL_EVERY * u32::try_from(part.receiver_count()).unwrap_or(u32::MAX)).await;
            }
            told = state;
        }
    }

    fn state(&self) -> State {
        let status = self.edge.node.status.load();
        let Some(event) = &status.record else { return State::default() };
        let next_slot = phase(event, self.edge.clock.now()).map_err(|(_, next_slot)| next_slot);
        State {
            slot_runs: next_slot.is_ok(),
            next_slot_ms: next_slot.err().flatten().map_or(0, |next_slot| next_slot.0),
            degrade: status.rules.degrade as u32,
            user_interval_ms: status.rules.user_interval_ms,
        }
    }
}

/// Result of a task: the waiting request with its id, and the message to send. A notification has no request.
type Done = (Option<(u64, Call)>, Option<Body>);

struct Link {
    links: Arc<Links>,
    session: Option<Session>,
    /// True if countersignatures were trusted when the session was read.
    trusted: bool,
    /// State of the event, as the client was told last.
    state: watch::Receiver<State>,
    /// Requests that are not answered yet, the last one perhaps in part.
    input: Vec<u8>,
    output: Vec<u8>,
    /// True if the output has a packet, so that an open is expected.
    has_won: bool,
    /// Counts for the request that has waited, and whose reply is in the output.
    call: Option<Call>,
    tasks: JoinSet<Done>,
    waiting: usize,
}

/// Serves one link until it ends.
async fn drive(mut connection: Connection, permit: ConnectionPermit, links: Arc<Links>) {
    let mut dismissed = pin!(permit.dismissed());
    let mut link = Link::new(links);
    let mut changed = pin!(next_change(link.state.clone()));
    let finishes = loop {
        let goes_on = link.answer(&permit);
        let is_full = OUTPUT_BYTES <= link.output.len();
        if !link.write(&mut connection, &permit).await {
            return;
        }
        if !goes_on {
            break false;
        }
        if is_full {
            continue;
        }
        if !link.input.is_empty() {
            permit.await_rest();
        }
        let may_read = link.waiting < WAITING_MAX;
        tokio::select! {
            biased;
            finishes = &mut dismissed => if finishes { break true } else { return },
            Some(done) = link.tasks.join_next(), if !link.tasks.is_empty() => match done {
                Ok(done) => link.finish(done),
                // Its panic is in the log; the client asks again on another link.
                Err(_) => return,
            },
            state = &mut changed => {
                changed.set(next_change(state));
                link.tell_state();
            }
            read = read(&mut connection, &mut link.input), if may_read => match read {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            },
        }
    };
    while finishes
        && 0 < link.waiting
        && let Some(Ok(done)) = link.tasks.join_next().await
    {
        link.finish(done);
        if !link.write(&mut connection, &permit).await {
            return;
        }
    }
    // The last replies may not have left yet.
    let _ = timeout(WRITE_WITHIN, connection.shutdown()).await;
}

/// Waits for a change. The link keeps this future across calls, because creating and dropping it takes a
/// lock.
fn next_change(mut state: watch::Receiver<State>) -> impl Future<Output = watch::Receiver<State>> {
    when_woken(async move {
        state.changed().await.expect("a link keeps the senders");
        state
    })
}

/// Appends what the client has sent, and returns its length. While nothing comes there is no buffer.
async fn read(connection: &mut Connection, input: &mut Vec<u8>) -> io::Result<usize> {
    poll_fn(|context| {
        let mut space = [const { MaybeUninit::uninit() }; READ_BYTES];
        let mut read = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut *connection).poll_read(context, &mut read))?;
        buffers::reserve(input).extend_from_slice(read.filled());
        Poll::Ready(Ok(read.filled().len()))
    })
    .await
}

impl Link {
    fn new(links: Arc<Links>) -> Link {
        let part = links.count.fetch_add(1, Ordering::Relaxed) % PARTS;
        Link {
            state: links.parts[part].subscribe(),
            links,
            session: None,
            trusted: true,
            input: Vec::new(),
            output: Vec::new(),
            has_won: false,
            call: None,
            tasks: JoinSet::new(),
            waiting: 0,
        }
    }

    fn reply(&mut self, id: u64, body: Body) {
        let level = self.links.edge.level().into();
        let interval_ms = self.links.edge.interval_ms();
        self.has_won |= matches!(body, Body::Packet(_));
        buffers::reserve(&mut self.output);
        put_message(&Reply { id, level, interval_ms, body: Some(body) }, &mut self.output);
    }

    /// Writes the output. Returns false if the client does not take it.
    async fn write(&mut self, connection: &mut Connection, permit: &ConnectionPermit) -> bool {
        let output = take(&mut self.output);
        if take(&mut self.has_won) {
            connection.expedite();
        }
        let mut writing = pin!(async {
            connection.write_all(&output).await?;
            buffers::release(output);
            connection.flush().await
        });
        let is_taken = match writing.as_mut().now_or_never() {
            Some(written) => written.is_ok(),
            None => {
                let _call = permit.begin_call();
                matches!(timeout(WRITE_WITHIN, writing).await, Ok(Ok(())))
            }
        };
        self.call = None;
        is_taken
    }

    /// Answers requests that have come whole, as many as there is room for. Returns false if the link has to end.
    fn answer(&mut self, permit: &ConnectionPermit) -> bool {
        let input = take(&mut self.input);
        let mut rest = &input[..];
        let mut goes_on = true;
        while goes_on && self.output.len() < OUTPUT_BYTES && self.waiting < WAITING_MAX {
            match take_message(&mut rest) {
                Ok(None) => break,
                Ok(Some(request)) => {
                    // The second one counts the refusal.
                    goes_on =
                        (permit.may_call() || permit.begin_call().is_some()) && self.serve(request, permit);
                    permit.answered();
                }
                Err(broken) => {
                    self.reply(0, error(bad_request(format!("The request is not valid: {broken}.")), 0));
                    goes_on = false;
                }
            }
        }
        self.input = rest.to_vec();
        buffers::release(input);
        goes_on
    }

    fn serve(&mut self, Request { id, call }: Request, permit: &ConnectionPermit) -> bool {
        let Some(session) = self.session else { return self.greet(id, call, permit) };
        let user = session.user;
        let edge = &self.links.edge;
        let (now, uptime) = edge.clock.read();
        let mut allowed = edge.check(&session, self.trusted, now);
        if matches!(call, Some(request::Call::Shake(_))) {
            allowed = allowed.and_then(|()| edge.check_shaker(session.event));
        }
        if let Err(refusal) = allowed {
            self.reply(id, error(refusal, 0));
            return false;
        }
        let class = match &call {
            Some(request::Call::Ping(_)) => None,
            Some(request::Call::Shake(_)) => Some(Class::Shake),
            Some(request::Call::Open(_)) => Some(Class::Open),
            _ => Some(Class::Other),
        };
        if let Some(Err(rest_ms)) = class.map(|class| edge.admit_user(class, || Some(user))) {
            self.reply(id, error(OVERLOADED, rest_ms));
            return true;
        }
        match call {
            Some(request::Call::Ping(_)) => self.reply(id, Body::Pong(pb::Pong { now_ms: now.0 })),
            Some(request::Call::Shake(shake)) => {
                self.reply(id, edge.shake_body(&session.owner(), session.allowance, &shake, (now, uptime)));
            }
            Some(request::Call::Open(open)) => {
                let edge = Arc::clone(edge);
                self.wait(id, permit, async move { edge.open_body(session.into(), open).await });
            }
            Some(request::Call::ListPackets(list)) => {
                let edge = Arc::clone(edge);
                self.wait(id, permit, async move { edge.list_body(session.into(), list).await });
            }
            Some(request::Call::Hello(_)) | None => {
                self.reply(id, error(bad_request("This node does not know the request.".to_owned()), 0));
            }
        }
        true
    }

    /// Welcomes a client that has a session.
    fn greet(&mut self, id: u64, call: Option<request::Call>, permit: &ConnectionPermit) -> bool {
        let edge = &self.links.edge;
        self.trusted = edge.trusts();
        let session = match call {
            Some(request::Call::Hello(hello)) if hello.format == FORMAT => {
                // A user who has won a packet needs a link to open it.
                let admitted = edge.admit_user(Class::Open, || claimed_user(hello.token.as_bytes()));
                let admitted = admitted.map_err(|rest_ms| (OVERLOADED, rest_ms));
                let session = || edge.session(Some(&hello.token), permit.source(), edge.clock.read());
                admitted.and_then(|()| session().map_err(|refusal| (refusal, RETRY_AFTER_MS)))
            }
            Some(request::Call::Hello(hello)) => {
                let asked = hello.format;
                let known = FORMAT;
                let message = format!("This node supports format {known}, not format {asked}.");
                Err((bad_request(message), 0))
            }
            _ => Err((UNAUTHORIZED, 0)),
        };
        let (session, renewed) = match session {
            Ok(session) => session,
            Err((refusal, retry_after_ms)) => {
                self.reply(id, error(refusal, retry_after_ms));
                return false;
            }
        };
        permit.keep();
        self.session = Some(session);
        let welcome = pb::Welcome {
            heartbeat_ms: (permit.idle_timeout() / HEARTBEATS).as_millis() as u64,
            now_ms: edge.clock.now().0,
            token: renewed.unwrap_or_default(),
            state: Some(*self.state.borrow_and_update()),
        };
        self.reply(id, Body::Welcome(welcome));
        true
    }

    /// Runs `work` in a task, so that neither the request nor a client that does not read delays others.
    fn wait(
        &mut self,
        id: u64,
        permit: &ConnectionPermit,
        work: impl Future<Output = Result<Body, OpenRefusal>> + Send + 'static,
    ) {
        let Some(call) = permit.begin_call() else {
            return self.reply(id, error(OVERLOADED, RETRY_AFTER_MS));
        };
        self.waiting += 1;
        self.tasks.spawn(async move {
            let said = work.await.unwrap_or_else(|refusal| error(refusal, RETRY_AFTER_MS));
            (Some((id, call)), Some(said))
        });
    }

    fn finish(&mut self, (asked, said): Done) {
        let mut id = 0;
        if let Some((asked, call)) = asked {
            self.waiting -= 1;
            id = asked;
            self.call = Some(call);
        }
        if let (Some(Body::Opened(opened)), Some(session)) = (&said, self.session)
            && self.tasks.len() - self.waiting < FOLLOWED_MAX
        {
            let money = follow(Arc::clone(&self.links.edge), session.owner(), opened.packet_id.clone());
            self.tasks.spawn(async move { (None, money.await) });
        }
        if let Some(body) = said {
            self.reply(id, body);
        }
    }

    fn tell_state(&mut self) {
        if self.session.is_some() && self.state.has_changed().is_ok_and(|has_changed| has_changed) {
            let state = *self.state.borrow_and_update();
            if !armed(Mutant::ChangeNotTold) {
                self.reply(0, Body::State(state));
            }
        }
    }
}

/// Polls until an opened packet is credited, and returns the notification.
async fn follow(edge: Arc<Edge>, user: User, packet_id: String) -> Option<Body> {
    let packet = packet_id.parse().ok()?;
    for pause in LOOK_FOR_CREDIT_AFTER {
        sleep(pause).await;
        // Not while the node is busy.
        if edge.admit_user(Class::Other, || Some(user.id)).is_err() {
            continue;
        }
        let found = edge.look(user, vec![packet]).await.unwrap_or_default().pop();
        match found.map(|listed| (listed.state, listed.amount.get())) {
            Some((state, amount_fen)) if state == "credited" => {
                return Some(Body::Credited(pb::Credited { packet_id, amount_fen }));
            }
            Some((state, _)) if state != "pending" => return None,
            _ => {}
        }
    }
    None
}

fn error(OpenRefusal { code, message, retryable, .. }: OpenRefusal, retry_after_ms: u64) -> Body {
    let retry_after_ms = if retryable { retry_after_ms } else { 0 };
    Body::Error(pb::Error { code: code.to_owned(), message: message.into_owned(), retry_after_ms })
}

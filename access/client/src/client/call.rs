//! Carries one call through its rounds, with a second request beside one that waits. `route` has the rules.
//!
//! Invariants: at most two requests of a call are under way, and never two shakes. A user moves only to a node that has
//! answered.

use std::collections::VecDeque;
use std::future::pending;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ticket::token;
use tokio::time::{sleep, timeout};
use world::net::{Answer, HttpError};

use super::{CONNECT, Client, EVENT, LostAnswer, Session};
use crate::decide::{CallError, RETRY_AFTER, is_final, is_overloaded, pause};
use crate::priority::Class;
use crate::route::{OPEN_REPEAT_AFTER, OVERTAKEN_BY, READ_REPEAT_AFTER, SHAKE_PROBE_AFTER};
use crate::transport::{Request, Transport};

/// Longest time for which a user waits for a busy node that may hold a lost ticket. A node's level can exclude the same
/// users for an hour.
const LOST_TICKET_WAIT_MAX: Duration = Duration::from_secs(30);

pub(super) struct Call<'a> {
    pub class: Class,
    pub path: &'a str,
    pub body: Bytes,
    /// Time for which the call is retried while its outcome is unknown.
    pub patience: Duration,
    pub range: Option<Range<u64>>,
    /// Number of nodes at the start of each round that are asked last instead.
    pub skip: usize,
}

impl Call<'_> {
    pub fn to(path: &str) -> Call<'_> {
        Call { class: Class::Other, path, body: Bytes::new(), patience: Duration::ZERO, range: None, skip: 0 }
    }

    fn is_read(&self) -> bool {
        self.body.is_empty()
    }

    /// Returns true for a read that a busy node's user can wait for.
    fn can_wait(&self) -> bool {
        self.is_read() && self.range.is_none() && self.path != EVENT
    }

    /// Returns the wait after which a second request is sent. A download may be slow, and a withdrawal that arrives
    /// late could order a further payment, so they have none.
    fn second_after(&self) -> Option<Duration> {
        match self.class {
            _ if self.range.is_some() => None,
            _ if self.is_read() => Some(READ_REPEAT_AFTER),
            Class::Open => Some(OPEN_REPEAT_AFTER),
            Class::Shake => Some(SHAKE_PROBE_AFTER),
            Class::Other => None,
        }
    }

    fn request<'a>(&'a self, session: &'a Session, node: usize) -> Request<'a> {
        let body = self.body.clone();
        let range = self.range.clone();
        Request { user: session.user, node, path: self.path, body, token: &session.token, range }
    }
}

/// The end of one step of a round.
enum Step {
    /// The answer that counts, and the node at which the user is afterwards.
    Answered(usize, Result<Answer, HttpError>),
    /// A shake was given up, because this node has answered the probe.
    Abandoned(usize),
}

/// The findings of a call so far.
struct Progress {
    /// Uptime at which its patience ends.
    until: Duration,
    may_be_done: bool,
    retry_after: Duration,
    /// False once a shake has been given up, so that one call forfeits one packet at most.
    may_send_second: bool,
    /// The lost answer of the user's last shake.
    lost: Option<LostAnswer>,
}

impl<T: Transport> Client<T> {
    pub(super) async fn call<A>(
        &mut self,
        session: &mut Session,
        call: Call<'_>,
        read: impl Fn(&Result<Answer, HttpError>) -> Result<A, CallError>,
    ) -> Result<A, CallError> {
        let mut progress = Progress {
            until: self.clock.uptime().saturating_add(call.patience),
            may_be_done: false,
            retry_after: RETRY_AFTER,
            may_send_second: self.sends_second_requests,
            lost: session.unanswered.take_if(|_| call.class == Class::Shake),
        };
        for round in 0.. {
            if let Some(outcome) = self.round(session, &call, &mut progress, &read).await {
                return outcome;
            }
            let left = progress.until.saturating_sub(self.clock.uptime());
            let Some(pause) = pause(progress.retry_after, round, session.user, left) else { break };
            sleep(pause).await;
        }
        let Progress { may_be_done, retry_after, .. } = progress;
        Err(if may_be_done { CallError::Unknown } else { CallError::Busy { retry_after } })
    }

    /// Asks the nodes of one round. Returns `None` if none has settled the call.
    async fn round<A>(
        &mut self,
        session: &mut Session,
        call: &Call<'_>,
        progress: &mut Progress,
        read: &impl Fn(&Result<Answer, HttpError>) -> Result<A, CallError>,
    ) -> Option<Result<A, CallError>> {
        let lost = progress.lost;
        let uptime = self.clock.uptime();
        let awaited = lost.filter(|lost| uptime < lost.until).map(|lost| lost.node);
        let Some(mut nodes) = self.nodes_of_round(session, call, lost, awaited.is_some()) else {
            session.unanswered = lost;
            return None;
        };
        // Behind a single name, a new connection may reach another node.
        let mut may_reconnect = self.nodes.count() == 1;
        while let Some(asked) = nodes.pop_front() {
            let (node, answer) = match self.step(session, call, asked, &nodes, progress).await {
                Step::Answered(node, answer) => (node, answer),
                Step::Abandoned(alive) => {
                    progress.may_be_done = true;
                    progress.may_send_second = false;
                    nodes.retain(|node| *node != alive);
                    nodes.push_front(alive);
                    continue;
                }
            };
            let uptime = self.clock.uptime();
            session.hear(&answer, call.is_read());
            match read(&answer) {
                Err(CallError::Unknown) => {
                    progress.may_be_done = true;
                    // Only once in a row: a stalled node must not keep the user from the others.
                    let is_again = lost.is_some_and(|lost| lost.is_silent && lost.node == node);
                    if call.class == Class::Shake && !is_again {
                        let until = uptime + LOST_TICKET_WAIT_MAX;
                        session.unanswered = Some(LostAnswer { node, until, is_silent: true });
                    }
                }
                outcome if awaited == Some(node) && answer.is_ok() => {
                    session.unanswered = lost.map(|lost| LostAnswer { is_silent: false, ..lost });
                    return Some(outcome);
                }
                Err(CallError::Busy { retry_after }) => {
                    progress.retry_after = progress.retry_after.max(retry_after)
                }
                settled => {
                    if call.range.is_none() {
                        session.stay_at(node, self.lists);
                    }
                    return Some(settled);
                }
            }
            if self.nodes.has_addresses()
                && answer.as_ref().is_ok_and(|it| call.can_wait() || is_overloaded(it))
            {
                if !call.is_read() {
                    self.nodes.avoid(node, uptime);
                }
                break;
            }
            if progress.may_be_done && !call.is_read() && progress.until <= uptime {
                break;
            }
            if answer.is_err() && std::mem::take(&mut may_reconnect) {
                nodes.push_back(node);
            }
        }
        None
    }

    /// Returns the nodes to ask, or `None` if the user has to wait for a node that would refuse the call.
    fn nodes_of_round(
        &self,
        session: &Session,
        call: &Call<'_>,
        lost: Option<LostAnswer>,
        is_awaited: bool,
    ) -> Option<VecDeque<usize>> {
        let uptime = self.clock.uptime();
        let claimed = token::claimed_user(session.token.as_bytes()).unwrap_or(session.user);
        let priority = call.class.priority(claimed, self.clock.now());
        let round = |priority| self.nodes.round(session.near, session.stay(self.lists), priority, uptime);
        let admits = |node: usize| self.nodes.admits(node, priority, uptime);
        if self.nodes.has_addresses() && call.can_wait() && !admits(*round(u16::MAX).first()?) {
            return None;
        }
        let mut nodes = VecDeque::from(round(priority));
        nodes.rotate_left(call.skip.checked_rem(nodes.len()).unwrap_or(0));
        if let Some(lost) = lost.filter(|lost| admits(lost.node)) {
            nodes.retain(|node| *node != lost.node);
            nodes.push_front(lost.node);
        } else if is_awaited {
            return None;
        }
        Some(nodes)
    }

    /// Asks one node. If that takes long, it also asks the first of `others` that answers, or else the same node over a
    /// new connection.
    async fn step(
        &mut self,
        session: &Session,
        call: &Call<'_>,
        node: usize,
        others: &VecDeque<usize>,
        progress: &mut Progress,
    ) -> Step {
        let Client { transport, spare, nodes, clock, .. } = self;
        let after = call.second_after().filter(|_| progress.may_send_second);
        if after.is_some() && spare.is_none() {
            *spare = transport.spare();
        }
        let is_shake = call.class == Class::Shake;
        let probe = Call::to(CONNECT);
        let mut used_spare = None;
        let request = call.request(session, node);
        let mut first = transport.send(&request);
        let second = async {
            let Some(after) = after.filter(|_| spare.is_some()) else { return pending().await };
            sleep(after.max(nodes.overload_left(clock.uptime()))).await;
            // Its connections end with this step, so that the next second request gets new ones.
            used_spare = spare.take();
            let Some(spare) = &mut used_spare else { return pending().await };
            for &other in others.iter().chain([&node]) {
                progress.may_be_done |= call.class == Class::Open && !call.is_read();
                let answer =
                    spare.send(&(if is_shake { &probe } else { call }).request(session, other)).await;
                nodes.hear(other, &answer, clock.uptime());
                // A node that is too busy for a probe is alive, and may well take a shake.
                if is_final(&answer) || (is_shake && answer.as_ref().is_ok_and(is_overloaded)) {
                    return (other, answer);
                }
                if !nodes.overload_left(clock.uptime()).is_zero() {
                    break;
                }
            }
            pending().await
        };
        let raced = tokio::select! {
            biased;
            answer = &mut first => Ok(answer),
            overtaking = second => Err(overtaking),
        };
        let (other, overtaking) = match raced {
            Ok(answer) => {
                nodes.hear(node, &answer, clock.uptime());
                return Step::Answered(node, answer);
            }
            Err(overtaking) => overtaking,
        };
        if let Some(late) = timeout(OVERTAKEN_BY, first).await.ok().filter(is_final) {
            nodes.hear(node, &late, clock.uptime());
            return Step::Answered(node, if is_shake { late } else { overtaking });
        }
        if other != node {
            nodes.avoid(node, clock.uptime());
        }
        if let Some(spare) = used_spare {
            transport.adopt(spare, other);
        }
        if is_shake { Step::Abandoned(other) } else { Step::Answered(other, overtaking) }
    }
}

//! Admission at the edge: counts calls, measures how long they wait, and refuses those below the level.
//!
//! The wait is measured in the queue of users' sockets. The node's other threads have their own queues, which
//! fewer shakes would not shorten. If those threads take the processor, this queue grows too.
//!
//! Waits for other nodes are not measured. Opens in flight have their own limit.

use std::cell::RefCell;
use std::sync::Weak;
use std::sync::atomic::{AtomicU32, AtomicU64};

use access_client::priority::Class;
use access_client::wire::{INTERVAL, LEVEL};
use axum::extract::Request;
use axum::middleware::Next;
use jiff::fmt::rfc2822::DateTimePrinter;
use ticket::rules::Degrade;
use world::mutant::{Mutant, armed};
use world::rng::mix;

use super::*;
use crate::announcement::EVENT_PATH;
use crate::overload::{CLASSES, Interval, Overload, Throttle, WINDOW, floor};

const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Admission state other than the level and the interval, which are among the node's counters.
#[derive(Default)]
pub(super) struct Admission {
    /// Time that refused callers should rest at least.
    rest_ms: AtomicU64,
    /// Interval of the rules: a user who shakes sooner is throttled.
    rule_ms: AtomicU64,
    /// Share of the replies that ask for no more than that.
    exempt_percent: AtomicU64,
    /// Calls since the window began.
    calls: [AtomicU32; CLASSES],
}

impl Edge {
    /// Counts a call and admits it, or returns the milliseconds after which its caller may retry. The token
    /// is read only if the level falls within the call's class. It is verified later, because that costs
    /// more.
    pub(super) fn admit(&self, class: Class, authorization: Option<&[u8]>) -> Result<(), u64> {
        self.admit_user(class, || token::claimed_user(authorization?.rsplit(|byte| *byte == b' ').next()?))
    }

    /// Admits a call as [`Edge::admit`] does. `user` is called only if the priority depends on it.
    pub(crate) fn admit_user(&self, class: Class, user: impl FnOnce() -> Option<UserId>) -> Result<(), u64> {
        let class = if armed(Mutant::OpensLast) && class == Class::Open { Class::Other } else { class };
        self.admission.calls[class as usize].fetch_add(1, Ordering::Relaxed);
        let counters = &self.node.issuer.counters;
        let level = counters.level.load(Ordering::Relaxed);
        let priorities = class.priorities();
        if level <= priorities.start {
            return Ok(());
        }
        let is_above = |user| level <= class.priority(user, self.clock.now());
        if level < priorities.end && user().is_some_and(is_above) {
            return Ok(());
        }
        counters.shed[class as usize].fetch_add(1, Ordering::Relaxed);
        let rest_ms = self.admission.rest_ms.load(Ordering::Relaxed).max(1);
        // Add jitter, so that the callers do not return together.
        Err(rest_ms + mix(self.clock.uptime().as_nanos() as u64) % rest_ms)
    }

    /// Returns the lowest priority that is admitted.
    pub(crate) fn level(&self) -> u16 {
        self.node.issuer.counters.level.load(Ordering::Relaxed)
    }

    /// Returns the time that this user is asked to leave before the next shake; 0 for none.
    pub(crate) fn interval_ms(&self) -> u64 {
        let mean_ms = self.node.issuer.counters.interval_ms.load(Ordering::Relaxed);
        if mean_ms == 0 {
            return 0;
        }
        let Admission { rule_ms, exempt_percent, calls, .. } = &self.admission;
        // The count begins anew with each window, and the clock may be too coarse for a crowd.
        let shakes = u64::from(calls[Class::Shake as usize].load(Ordering::Relaxed));
        let draw = mix(shakes << 32 ^ self.clock.uptime().as_nanos() as u64);
        let interval = Interval { mean_ms, exempt_percent: exempt_percent.load(Ordering::Relaxed) };
        interval.of_reply(rule_ms.load(Ordering::Relaxed), draw)
    }

    /// Adds the node's load and the event time to a reply. Clients use the time to wait for a slot.
    pub(super) fn tell_state(&self, headers: &mut HeaderMap) {
        self.tell_load(headers);
        // Without it hyper tells the time of this machine, whose clock may be wrong.
        with_date(self.clock.now(), |date| drop(headers.insert(header::DATE, date.clone())));
    }

    /// Adds the level and the interval, unless they are zero.
    pub(super) fn tell_load(&self, headers: &mut HeaderMap) {
        for (name, value) in [(LEVEL, self.level().into()), (INTERVAL, self.interval_ms())] {
            if value != 0 {
                headers.append(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_name(name.clone()));
                headers.insert(name, value.into());
            }
        }
    }
}

/// Passes on the date as HTTP writes it, which each thread formats once a second.
pub(super) fn with_date(now: UnixMs, write: impl FnMut(&HeaderValue)) {
    thread_local! {
        static LAST: RefCell<(u64, Option<HeaderValue>)> = const { RefCell::new((u64::MAX, None)) };
    }
    LAST.with_borrow_mut(|(second, text)| {
        if *second != now.0 / 1_000 {
            let printed = wire::date(now)
                .and_then(|date| DateTimePrinter::new().timestamp_to_rfc9110_string(&date).ok());
            *second = now.0 / 1_000;
            *text = printed.and_then(|date| HeaderValue::try_from(date).ok());
        }
        text.iter().for_each(write);
    });
}

/// Sets level and interval of `edge` for as long as it exists.
pub(super) async fn keep_level(edge: Weak<Edge>, clock: Arc<dyn Clock>) {
    let mut overload = Overload::default();
    let mut level = 0_u16;
    let mut shed = 0_u64;
    let mut rest = overload.rest(Duration::ZERO, [0; CLASSES], 0);
    let mut throttle = Throttle::default();
    let mut interval = Interval::default();
    let mut began = clock.uptime();
    let mut wait = Duration::MAX;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(edge) = edge.upgrade() else { return };
        let line = edge.config.line.as_ref().filter(|_| !armed(Mutant::LineIgnored));
        wait = wait.min(line.map_or(Duration::ZERO, |line| line.wait()));
        let now = clock.uptime();
        let admission = &edge.admission;
        let counters = &edge.node.issuer.counters;
        if WINDOW <= now - began {
            let window = now - began;
            let calls = admission.calls.each_ref().map(|calls| calls.swap(0, Ordering::Relaxed));
            let before = shed;
            shed = counters.shed.iter().map(|shed| shed.load(Ordering::Relaxed)).sum();
            rest = overload.rest(window, calls, u32::try_from(shed - before).unwrap_or(u32::MAX));
            level = overload.level(window, wait, calls);
            interval = throttle.interval(window, wait, calls);
            let [others, shakes, opens] = calls;
            tracing::trace!(
                level,
                interval_ms = interval.mean_ms,
                exempt_percent = interval.exempt_percent,
                wait_us = wait.as_micros(),
                others,
                shakes,
                opens,
                rest_ms = rest.as_millis(),
                "admission"
            );
            began = now;
            wait = Duration::MAX;
        }
        let status = edge.node.status.load();
        let rules = &status.rules;
        let least_ms = if Degrade::L2 <= rules.degrade { rules.user_interval_ms } else { 0 };
        // Room for intervals that differ, or a crowd would come back as one.
        let interval_ms = least_ms.saturating_add(least_ms / 4);
        admission.rule_ms.store(rules.user_interval_ms, Ordering::Relaxed);
        counters.interval_ms.store(interval_ms.max(interval.mean_ms), Ordering::Relaxed);
        admission.exempt_percent.store(interval.exempt_percent, Ordering::Relaxed);
        admission.rest_ms.store(interval.mean_ms.max(rest.as_millis() as u64), Ordering::Relaxed);
        counters.level.store(level.max(floor(rules.degrade)), Ordering::Relaxed);
    }
}

/// Admits or refuses a request before anything else looks at it. Health probes, preflights, the web page and
/// the event's description always pass: users need them to log in and to open what they won, and refusing them
/// costs as much as sending them. Counting a visit or a click costs no more than that either.
pub(super) async fn admitted(State(edge): State<Arc<Edge>>, request: Request, next: Next) -> Response {
    let method = request.uri().path().strip_prefix(grpc::SERVICE);
    let is_grpc = method.is_some();
    let class = match request.uri().path() {
        _ if request.method() == Method::OPTIONS => None,
        "/healthz" | EVENT_PATH | page::HOME | page::ENTRANCE | visits::VISIT | visits::CLICK => None,
        path if assets::ASSETS.iter().any(|asset| asset.path == path) => None,
        "/v1/open" => Some(Class::Open),
        "/v1/shake" => Some(Class::Shake),
        _ if method == Some("Open") => Some(Class::Open),
        _ if method == Some("Shake") => Some(Class::Shake),
        _ => Some(Class::Other),
    };
    let authorization = request.headers().get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
    let mut response = match class.map_or(Ok(()), |class| edge.admit(class, authorization)) {
        Ok(()) => next.run(request).await,
        Err(retry_after_ms) => overloaded(is_grpc, retry_after_ms),
    };
    edge.tell_state(response.headers_mut());
    response
}

//! Ends an event, and returns to its sponsors what was not credited.
//!
//! Invariant: nothing is refunded while an open may still be acknowledged, the queue holds its openings, or
//! packets are pending.

use std::time::Duration;

use admin::advice::{Command, Next};
use admin::api::{EventRequest, NodeReport, Step};
use admin::config::Node;
use admin::connection::{Connected, REPORT_WITHIN};
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::event;
use admin::money::refund_error;
use admin::money::restored::check_checked;
use admin::security::journal::End;
use admin::security::people::MoneyStep;
use admin::text::{finish_hint, local_time, title_of};
use payment::archive::balances::Balances;
use payment::open::STALE_MS_MAX;
use payment::reconcile::{Report, Sources, forestalled};
use payment::refund::{self, Outlook, RefundError, Statement};
use ticket::control::{EventRecord, EventState};
use ticket::money::Fen;
use world::UnixMs;
use world::poll::Poll;

use super::{Money, balance_change};

/// After this long no opener acts on what it knew: its view is too old, and its last open has ended.
const OPENERS_STALE_AFTER: Duration = Duration::from_millis(STALE_MS_MAX + 10_000);

pub struct RefundOutcome {
    pub refunded_fen: u64,
    /// True if an earlier call had refunded everything.
    pub was_refunded: bool,
    pub statement: Statement,
}

impl Money {
    /// Returns what a refund would give back now. `Refused` while openings are queued or packets are pending.
    pub async fn outlook(&self) -> Result<Outlook> {
        let Sources { kv, queue, .. } = &self.sources;
        let outlook = refund::outlook(&**kv, &**queue, self.manifest()).await.map_err(refund_error);
        // While the event is open, new openings undo whatever the operator does about these.
        if outlook.as_ref().is_err_and(|error| error.kind == ErrorKind::Refused)
            && let Ok(event) = self.active_event().await
        {
            check_closed(&event)?;
        }
        outlook
    }

    /// Returns each sponsor's totals. `Refused` if the books are inconsistent.
    pub async fn statement(&self) -> Result<Statement> {
        refund::statement(&*self.sources.kv, self.manifest()).await.map_err(refund_error)
    }

    /// Checks that no batch has released more than a report of the refunded books has found credited.
    pub(crate) async fn check_purses(&self, report: &Report) -> Result<()> {
        let credited = report.batches.iter().map(|line| (line.batch, line.credited)).collect();
        let checked = refund::check_purses(&*self.sources.kv, self.manifest(), &credited).await;
        checked.map_err(|error| match error {
            RefundError::Guard(why) => {
                let fix = "Once the cause is known, add `--accept released_beyond_credit` and your reason as --reason.";
                OpError::new(ErrorKind::Refused, format!("{why}\n{fix}"))
            }
            error => refund_error(error),
        })
    }

    /// Returns true if every batch has been refunded.
    pub async fn is_refunded(&self) -> Result<bool> {
        Ok(refund::unpaid(&*self.sources.kv, self.manifest()).await? == 0)
    }

    /// Makes the checks of [`Money::refund`], and returns what it would give back; `None` if all is refunded.
    pub async fn plan_refund(&self) -> Result<Option<Fen>> {
        check_checked(&*self.sources.kv, self.manifest().build).await?;
        if self.is_refunded().await? {
            return Ok(None);
        }
        let event = self.active_event().await?;
        if event.state != EventState::Ended {
            self.check_may_end(&event).await?;
        }
        Ok(Some(self.outlook().await?.fen))
    }

    async fn check_may_end(&self, event: &EventRecord) -> Result<()> {
        check_closed(event)?;
        self.outlook().await?;
        let owners =
            forestalled::count(&self.sources).await.context(ErrorKind::Unavailable, "reconciling")?;
        if owners > 0 {
            let message = format!(
                "{owners} stolen packets have not been credited to their rightful winners: run \
                 `hongbao reconcile run --credit` first"
            );
            return Err(OpError::new(ErrorKind::Refused, message)
                .advising(Command::ReconcileRun.of(event.build).with(["--credit"])));
        }
        Ok(())
    }

    /// Ends the closed event, waits until no opener acknowledges opens, and refunds every batch's remainder.
    /// Returns the refunded fen. A repeat pays nothing more. `Refused` if it is too early; the event's state
    /// is then unchanged.
    pub async fn refund(&self, connected: &Connected) -> Result<u64> {
        check_checked(&*self.sources.kv, self.manifest().build).await?;
        let mut ended = self.active_event().await?;
        if ended.state != EventState::Ended {
            // Before a second treasurer is asked: an approval is of no use yet.
            self.check_may_end(&ended).await?;
            self.build.begin_step(connected).await?;
            let request = EventRequest { build: Some(ended.build), ..EventRequest::new(&ended, Step::End) };
            let changed = event::change(connected, request).await?.report.event;
            ended = changed.ok_or_else(OpError::no_active_event)?;
        }
        if !self.is_refunded().await? {
            // A restored cluster must not hand out what the sponsors have got back.
            self.build.begin_step(connected).await?;
            let kept = self.build.payout_log().keep_refund().await;
            kept.map_err(|error| OpError::from(error).prefixed("before the refund"))?;
            await_openers(connected, &ended).await;
        }
        let Sources { kv, queue, .. } = &self.sources;
        let refunded = refund::refund(&**kv, &**queue, self.manifest()).await;
        refunded.map(Fen::get).map_err(refund_error)
    }

    /// Does the same, records the outcome in the journal, and reads the sponsors' statement.
    pub async fn refund_and_record(&self, connected: &Connected) -> Result<RefundOutcome> {
        let was_refunded = self.is_refunded().await?;
        let refunded_fen = self.refund_recorded(connected).await?;
        Ok(RefundOutcome { refunded_fen, was_refunded, statement: self.statement().await? })
    }

    /// Does the same without the statement, which takes a pass over the rows.
    pub(crate) async fn refund_recorded(&self, connected: &Connected) -> Result<u64> {
        let was_refunded = self.is_refunded().await?;
        let refunded = self.refund(connected).await;
        let balances = Balances::read(&*self.sources.kv, self.manifest().build).await;
        let mut changes = Vec::new();
        if let (Ok(refunded_fen), Ok(balances)) = (&refunded, &balances) {
            let after = balances.refunded.get();
            let before = if was_refunded { after } else { after.saturating_sub(*refunded_fen) };
            changes.push(balance_change("refunded", before, after));
        }
        // Before the event has ended no money moves.
        let has_not_ended = |event: EventRecord| event.state != EventState::Ended;
        let moved_nothing = refunded.is_err() && self.active_event().await.is_ok_and(has_not_ended);
        if !moved_nothing {
            self.record_outcome(connected, MoneyStep::Refunded(End::of(&refunded, changes))).await;
        }
        refunded
    }
}

/// Refuses to refund an event whose packets can still be opened. This check comes before all others, because
/// later opens would undo a credit, and a shorter grace period would void an approval.
pub fn check_refund_is_due(event: &EventRecord, now: UnixMs) -> Result<()> {
    check_closed(event)?;
    if event.accepts_opens(now) {
        let until = event.opens_until_ms.map(|at| local_time(at, &event.timezone)).unwrap_or_default();
        let finish = finish_hint(&event.event);
        let message = format!(
            "the packets of event {} can be opened until {until}.\n\
             Run {finish}, or do these steps in order:\n\
             1. Wait until then, or shorten the grace period with `hongbao deploy close --grace TIME --build DIR`.\n\
             2. Credit the pending packets with `hongbao reconcile run --credit`, or pay them with `--release`.\n\
             3. Repeat `hongbao refund run`.",
            title_of(event)
        );
        let reason = Reason::GracePeriod { build: event.build, until_ms: event.opens_until_ms };
        let error = OpError::new(ErrorKind::Refused, message).because(reason);
        return Err(error.advising(Next::finish(event)));
    }
    Ok(())
}

/// Refuses to refund an event that is open or paused, and lists the missing steps in their order.
fn check_closed(event: &EventRecord) -> Result<()> {
    if !matches!(event.state, EventState::Closed | EventState::Ended) {
        let finish = finish_hint(&event.event);
        let message = format!(
            "event {} is {}, and only a closed event can be refunded.\n\
             Run {finish}, or do these steps in order:\n\
             1. Close it with `hongbao deploy close`, and wait for its grace period to end.\n\
             2. Credit its pending packets with `hongbao reconcile run --credit`, or pay them with `--release`.\n\
             3. Repeat `hongbao refund run`.",
            title_of(event),
            event.state.name()
        );
        return Err(OpError::new(ErrorKind::Refused, message)
            .because(Reason::EventRunning { build: event.build })
            .advising(Next::finish(event)));
    }
    Ok(())
}

/// Waits until no node acknowledges opens of an ended event: each says so itself, and one that does not
/// answer has nothing left to act on after [`OPENERS_STALE_AFTER`].
async fn await_openers(connected: &Connected, ended: &EventRecord) {
    let mut poll = Poll::within(OPENERS_STALE_AFTER);
    let mut waiting: Vec<Node> = connected.cluster.nodes.clone();
    let mut told = false;
    loop {
        for (id, report) in connected.reports(&waiting.clone()).await {
            let has_seen =
                |it: NodeReport| it.ended == Some(ended.build) || it.ended_past.contains(&ended.build);
            let seen = report.is_ok_and(has_seen);
            waiting.retain(|node| !seen || node.id != id);
        }
        if waiting.is_empty() || !poll.again().await {
            return;
        }
        if !told && poll.elapsed() >= REPORT_WITHIN {
            let nodes: Vec<String> = waiting.iter().map(|node| node.id.to_string()).collect();
            let most = OPENERS_STALE_AFTER.as_secs();
            tracing::warn!("{} may still accept opens; waiting up to {most} s", nodes.join(", "));
            told = true;
        }
    }
}

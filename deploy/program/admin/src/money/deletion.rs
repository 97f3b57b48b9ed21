//! The conditions for deleting an event, the request for it, and the nodes' progress with it.
//!
//! The treasurer's machine and the node judge a request by the same function.
//!
//! Invariant: no event is deleted whose purses owe money, or whose money has moved since its archive.

use std::collections::BTreeSet;

use access::records;
use kvsvr::api::Kv;
use payment::archive::balances::Balances;
use payment::archive::{SignedSummary, Summary};
use payment::balance::total;
use payment::cash::{CashBook, by_hand};
use payment::deletion;
use payment::payout::mandate::{Mandate, mandate_key};
use serde::{Deserialize, Serialize};
use ticket::control::{ENDED_PREFIX, EventRecord, EventState, key_list_key};
use ticket::id::BuildId;
use ticket::keys::KeyList;
use ticket::money::Fen;
use world::{NodeId, UnixMs};

use crate::advice::{Command, Next};
use crate::connection::{Connected, REPORT_WITHIN};
use crate::error::{Context, ErrorKind, OpError, Reason, Result};
use crate::money::balances::due_to_sponsors;
use crate::money::restored::{check_caught_up, check_checked};
use crate::text::{finish_hint, local_time, title_of};

/// The kind of objection to credits that no purse has, because hongbao was not asked to pay them.
pub const UNRELEASED: &str = "unreleased";
/// The kind of objection to payments that still count against their users' daily limit.
pub const DAILY_LIMIT: &str = "daily_limit";
/// The kind of objection to balances that are still due to sponsors.
pub const BALANCE: &str = "balance";
/// The kind of objection to payments that can still come back.
pub const RETURNS: &str = "returns";

/// The body of `POST /v1/builds/{build}/deletion`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteRequest {
    pub archive: SignedSummary,
    /// Kinds of objections that the treasurer accepts.
    #[serde(default)]
    pub accept: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DeleteOutcome {
    /// False if the event was already deleted.
    pub changed: bool,
}

/// One node's answer to `GET /v1/builds/{build}/deletion`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Clearance {
    /// True once nothing of the event is left on this node's disk.
    pub freed: bool,
    pub serving: bool,
    /// The reason why the node's last attempt failed.
    pub problem: Option<String>,
}

/// A request that meets every condition.
pub struct Deletable {
    pub summary: Summary,
    /// Credited money that was neither released for payment nor booked as paid by hand.
    pub unreleased: Fen,
}

/// An event whose sponsors have their money back.
pub struct Refunded {
    /// `None` for an event that was replaced before records of past events were kept.
    pub record: Option<EventRecord>,
    pub balances: Balances,
}

impl Refunded {
    /// Reads a build's event. `Refused` unless it has ended and is refunded.
    pub async fn read(kv: &dyn Kv, build: BuildId) -> Result<Refunded> {
        check_caught_up(kv, build).await?;
        let record = records::event_of(kv, build).await?.map(|found| found.record);
        match &record {
            Some(event) if event.state != EventState::Ended => {
                let finish = finish_hint(&event.event);
                let state = event.state.name();
                let message =
                    format!("event {} is {state}, not ended: {finish} ends and archives it", title_of(event));
                let error =
                    OpError::new(ErrorKind::Refused, message).because(Reason::EventNotEnded { build });
                return Err(error.advising(Next::finish(event)));
            }
            Some(_) => {}
            None => {
                let mark = kv.get(format!("{ENDED_PREFIX}{build}").as_bytes()).await?;
                mark.context(ErrorKind::NotFound, format_args!("build {build} never ran in this cluster"))?;
            }
        }
        let balances = Balances::read(kv, build).await?;
        if balances.batches_open > 0 {
            let open = balances.batches_open;
            let message =
                format!("{open} orders of build {build} are not refunded: repeat `hongbao refund run` first");
            return Err(OpError::new(ErrorKind::Refused, message)
                .because(Reason::EventNotEnded { build })
                .advising(Command::RefundRun.of(build)));
        }
        Ok(Refunded { record, balances })
    }
}

impl DeleteRequest {
    /// Judges the request for a build that is not deleted yet. `Refused` if it is too early, `Unverified` if
    /// the archive is not this event's, and `Conflict` if money has moved since it was written.
    pub async fn check(&self, kv: &dyn Kv, build: BuildId, now: UnixMs) -> Result<Deletable> {
        let summary = self.archive.open()?;
        let Refunded { record, balances } = Refunded::read(kv, build).await?;
        check_checked(kv, build).await?;
        let event = record.as_ref().map_or_else(|| summary.event.clone(), title_of);
        let timezone = record.as_ref().map(|event| event.timezone.clone()).unwrap_or_default();
        let is_signed =
            record.is_none_or(|it| (it.signer, it.manifest) == (summary.signer, summary.manifest));
        ErrorKind::Unverified.unless(summary.build == build && is_signed, || {
            format!("the archive was not made from the build directory with which build {build} ended")
        })?;
        if !balances.unpaid().is_zero() {
            let hint = "see `hongbao payout status`, and archive the event when all is paid or lapsed";
            let message = format!("event {event} still owes its winners {} yuan: {hint}", balances.unpaid());
            return Err(OpError::new(ErrorKind::Refused, message)
                .because(Reason::WinnersUnpaid { build, fen: balances.unpaid() })
                .advising(Command::PayoutStatus.of(build)));
        }
        if balances.digest != summary.balances {
            let message = format!(
                "money of event {event} has moved since it was archived: repeat `hongbao event archive --out FILE`"
            );
            return Err(OpError::new(ErrorKind::Conflict, message)
                .because(Reason::ArchiveOutdated { build })
                .advising(Command::EventArchive.of(build)));
        }
        let cash = CashBook::read(kv, build).await?;
        let by_hand = total([cash.paid_by_hand().unwrap_or_default(), by_hand::total(cash.lapsed_by_hand())]);
        let unreleased = balances.unreleased().checked_sub(by_hand).unwrap_or_default();
        if !unreleased.is_zero() {
            self.check_unreleased(kv, &summary, &event, unreleased, now).await?;
        }
        let open: Vec<&str> =
            summary.findings.iter().filter(|kind| !self.accept.contains(*kind)).map(String::as_str).collect();
        ErrorKind::Refused.unless(open.is_empty(), || {
            format!(
                "event {event} did not reconcile when it was archived: see `hongbao reconcile run`. To delete \
                 it anyway, add --accept {} and your reason as --reason",
                open.join(" --accept ")
            )
        })?;
        check_no_leak(kv, &summary, &event).await?;
        self.check_book_closed(kv, build, (&event, &timezone), (&balances, &cash), now).await?;
        Ok(Deletable { summary, unreleased })
    }

    /// Refuses while money is due to a sponsor, or can come back.
    async fn check_book_closed(
        &self,
        kv: &dyn Kv,
        build: BuildId,
        (event, timezone): (&str, &str),
        (balances, cash): (&Balances, &CashBook),
        now: UnixMs,
    ) -> Result<()> {
        let lapsed = total([balances.payouts.lapsed, by_hand::total(cash.lapsed_by_hand())]);
        let due = due_to_sponsors(kv, build, [balances.credited, balances.refunded, lapsed], cash).await?;
        if !due.is_zero() && !self.accept.contains(BALANCE) {
            let message = format!(
                "{due} yuan of event {event} are not booked as transferred to its sponsors: see `hongbao refund \
                 show`. To keep that money as their balance, add --accept {BALANCE} and your reason as --reason"
            );
            return Err(
                OpError::new(ErrorKind::Refused, message).because(Reason::RefundsDue { build, fen: due })
            );
        }
        if let Some(mandate) = records::get::<Mandate>(kv, &mandate_key(build)).await? {
            let until_ms = cash.returns_until(mandate.record.terms().deadline_ms);
            if now <= until_ms && !self.accept.contains(RETURNS) {
                let message = format!(
                    "a payment of event {event} can come back until {}, and could not be booked after a deletion. To \
                     take that risk, add --accept {RETURNS} and your reason as --reason",
                    local_time(until_ms, timezone)
                );
                let reason = Reason::ReturnsPossible { build, until_ms };
                return Err(OpError::new(ErrorKind::Refused, message).because(reason));
            }
        }
        Ok(())
    }

    async fn check_unreleased(
        &self,
        kv: &dyn Kv,
        summary: &Summary,
        event: &str,
        fen: Fen,
        now: UnixMs,
    ) -> Result<()> {
        let build = summary.build;
        let mandate = records::get::<Mandate>(kv, &mandate_key(summary.build)).await?;
        if !self.accept.contains(UNRELEASED) {
            let fix = match mandate {
                None if CashBook::read(kv, build).await?.holding_list().is_some() => {
                    "Book each paid list with `hongbao payout by-hand`, naming it by --list, and return the money of held winners to the \
                     sponsors with `hongbao payout lapse`."
                }
                None => {
                    "If finance has paid them, book that with `hongbao payout by-hand`; if not, pay them with \
                         `hongbao reconcile run --release`."
                }
                Some(_) => {
                    "Pay them with `hongbao reconcile run --release`. If a finding prevents that, finance has to \
                            pay them to their winners or sponsors itself."
                }
            };
            let message = format!(
                "{fen} yuan of event {event} were credited but never released for payment. {fix} To delete the event \
                 anyway, add --accept {UNRELEASED} and your reason as --reason"
            );
            return Err(
                OpError::new(ErrorKind::Refused, message).because(Reason::CreditsUnreleased { build, fen })
            );
        }
        let mut grants = mandate.iter().flat_map(|mandate| &mandate.record.grants);
        ErrorKind::Refused.unless(grants.all(|grant| grant.until_ms < now), || {
            format!("a treasurer may still be releasing money of event {event}: see `hongbao payout status`")
        })
    }
}

/// Keeps the active event while it has a revoked node, because the next activation warns of that node's key.
async fn check_no_leak(kv: &dyn Kv, summary: &Summary, event: &str) -> Result<()> {
    let is_active = records::event(kv).await?.is_some_and(|active| active.record.build == summary.build);
    let keys = records::get::<KeyList>(kv, &key_list_key(summary.build)).await?;
    let must_stay = is_active && keys.is_some_and(|keys| !keys.record.nodes.is_empty());
    if must_stay {
        let why = "the next activation checks that its history.key was replaced";
        let message =
            format!("a node was revoked in event {event}, and {why}: activate the next event first");
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    Ok(())
}

/// Refuses a build whose event was deleted.
pub async fn check_kept(kv: &dyn Kv, build: BuildId) -> Result<()> {
    let Some(deleted) = deletion::read(kv, build).await? else { return Ok(()) };
    let message = format!(
        "event {} (build {build}) was deleted: `hongbao event archive --help` names the commands that read it with \
         --archive. A new event needs a budget and a build of its own",
        deleted.record.event
    );
    Err(OpError::new(ErrorKind::Refused, message).because(Reason::EventDeleted { build }))
}

pub fn path(build: BuildId) -> String {
    format!("/v1/builds/{build}/deletion")
}

/// The nodes, by how far they have come with a deletion.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Progress {
    pub freed: Vec<NodeId>,
    /// Nodes that serve and are still at work.
    pub working: Vec<NodeId>,
    /// Nodes that do not answer or do not serve. They free their disks when they are back.
    pub absent: Vec<NodeId>,
    /// Problems that hold up the working nodes.
    pub problems: Vec<String>,
}

impl Progress {
    pub async fn read(connected: &Connected, build: BuildId) -> Progress {
        let mut progress = Progress::default();
        let answers =
            connected.ask_all::<Clearance>(&connected.cluster.nodes, &path(build), REPORT_WITHIN).await;
        for (node, answer) in answers {
            match answer {
                Ok(Clearance { freed: true, .. }) => progress.freed.push(node),
                Ok(Clearance { serving: true, problem, .. }) => {
                    progress.working.push(node);
                    progress.problems.extend(problem.map(|problem| format!("{node}: {problem}")));
                }
                _ => progress.absent.push(node),
            }
        }
        progress
    }

    /// Returns true if every node that serves has freed its disk. None does before the groups are erased.
    pub fn is_done(&self) -> bool {
        !self.freed.is_empty() && self.working.is_empty()
    }
}

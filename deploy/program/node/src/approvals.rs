//! Requests for a second treasurer's approval, as records in KvSvr.
//!
//! ```text
//!   the command        approve           the command again      its deed is done
//!   ----------> waiting ------> approved ----------------> in use ---------------> spent
//! ```
//! Any treasurer can decline a request until it is in use, and an agenda until it is spent. A command that goes
//! beyond the figures of a request makes a new one, and leaves that one as it is.
//!
//! A deed is an action that needs two treasurers. An approval cannot be spent in the same write that does the
//! deed, and one command may reach several nodes at once. So the first use ties the approval to the version
//! of the record that the deed changes, and every deed is a write conditional on that version. However many
//! requests pass with the approval, at most one changes anything, even if no node survives to mark it as
//! spent.
//!
//! Invariants: nobody approves their own deed. A request only moves forward, by conditional writes. Asking
//! for the same deed again makes a request with a new id, so that a late `approve` does not reach it.
//!
//! Not here: which commands are deeds, and what they name (`authority/deeds.rs`).

pub(crate) mod agendas;
mod direct;
pub(crate) mod start;

use std::collections::BTreeMap;

use access::records::{self, Update, Versioned};
use admin::advice::Command;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::security::agenda::Agenda;
use admin::security::approvals::APPROVE_HINT;
use admin::security::approvals::describe_decline;
use admin::security::details::Details;
use admin::security::journal;
use admin::security::people::{APPROVAL_PREFIX, Approval, ApprovalState, Declined, PersonRequest};
use kvsvr::api::{ControlOp, Kv};
use serde::Serialize;
use ticket::control::FORMAT;
use ticket::digest::Digest;
use world::UnixMs;

pub(crate) use self::agendas::surviving_follow;
pub(crate) use self::direct::{
    begin_purge, credit_of, credited_builds, end_credit, may_purge, note_purged, purge_of,
};

/// Hex digits of an id: so many that nobody finds two deeds with the same one.
const ID_DIGITS: usize = 32;
/// Attempts while other nodes change a request at the same time.
const ATTEMPTS_MAX: u32 = 8;
/// Expired requests that a new one clears away.
const CLEARED_MAX: usize = 16;
/// Characters that are kept of the reason for a decline.
const REASON_CHARS_MAX: usize = 500;
/// Words of version 0.3.0 that are no longer true. They stay in a deed's identity, and nobody is shown them.
pub(crate) const DELAY_REMARK: &str = " (the requester can change that delay)";

/// An action that needs two treasurers.
#[derive(Clone, Debug)]
pub(crate) struct Deed {
    /// Names everything that the deed acts on. It is hashed into the request's id, so it is the deed's
    /// identity: rewording it voids pending approvals, and nodes of two versions would disagree.
    pub sentence: String,
    /// Figures for the approver. They are not part of the identity, and may differ when the command is
    /// repeated.
    pub figures: Option<String>,
    pub end: DeedEnd,
}

/// The parts of a new request that do not identify its deed.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestContext {
    pub reason: String,
    pub details: Option<Box<Details>>,
    pub agenda: Option<Box<Agenda>>,
    pub invited: Option<Box<PersonRequest>>,
}

/// The place where a deed is completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeedEnd {
    /// The endpoint writes one record, if that still has this version.
    Write { version: i64 },
    /// The treasurer's machine continues at the peers port, for as long as the approval is in use.
    PeersPort,
    /// The deed is an agenda, whose steps follow as commands of their own.
    Steps,
}

impl DeedEnd {
    fn version(self) -> Option<i64> {
        match self {
            DeedEnd::Write { version } => Some(version),
            DeedEnd::PeersPort | DeedEnd::Steps => None,
        }
    }
}

/// An approval under which a command goes ahead.
#[derive(Clone, Debug)]
pub(crate) struct Permit {
    pub id: String,
    pub approver: String,
}

impl Permit {
    fn of(id: &str, approval: &Approval) -> Option<Permit> {
        Some(Permit { id: id.to_owned(), approver: approval.approved_by.clone()? })
    }
}

type Requests = BTreeMap<String, Versioned<Approval>>;

fn key(id: &str) -> String {
    format!("{APPROVAL_PREFIX}{id}")
}

fn id_of(asker: &str, sentence: &str, round: u32) -> String {
    let mut id = Digest::of(format!("{round}\n{asker}\n{sentence}").as_bytes()).to_string();
    id.truncate(ID_DIGITS);
    id
}

async fn all(kv: &dyn Kv) -> Result<Requests> {
    Ok(records::range(kv, APPROVAL_PREFIX).await?)
}

/// Returns the requests that have not expired, by their ids.
pub(crate) async fn list(kv: &dyn Kv, now: UnixMs) -> Result<BTreeMap<String, Approval>> {
    let requests = all(kv).await?.into_iter().map(|(id, request)| (id, request.record));
    Ok(requests.filter(|(_, request)| request.holds(now)).collect())
}

/// A request as `GET /v1/approvals` lists it.
#[derive(Serialize)]
pub(crate) struct Listed {
    #[serde(flatten)]
    request: Approval,
    expires_ms: UnixMs,
}

/// Returns the requests that people have made. An agenda stands for its steps.
pub(crate) async fn report(kv: &dyn Kv, now: UnixMs) -> Result<BTreeMap<String, Listed>> {
    let asked = list(kv, now).await?.into_iter().filter(|(_, request)| request.step_of.is_none());
    Ok(asked.map(|(id, request)| (id, Listed { expires_ms: request.expires(), request })).collect())
}

/// Returns a person's requests for a deed, without those that have expired.
fn requests_for<'r>(
    requests: &'r Requests,
    asker: &str,
    sentence: &str,
    now: UnixMs,
) -> impl Iterator<Item = (&'r String, &'r Versioned<Approval>)> {
    let current = requests.iter().filter(move |(_, request)| request.record.holds(now));
    current.filter(move |(id, request)| **id == id_of(asker, sentence, request.record.round))
}

fn newest<'r>(
    requests: &'r Requests,
    asker: &str,
    sentence: &str,
    now: UnixMs,
) -> Option<(&'r String, &'r Versioned<Approval>)> {
    requests_for(requests, asker, sentence, now).max_by_key(|(_, request)| request.record.round)
}

/// Finds the request that covers a command with these figures: one that lets it proceed, or else the newest.
fn covering<'r>(
    requests: &'r Requests,
    asker: &str,
    deed: &Deed,
    details: Option<&Details>,
    now: UnixMs,
) -> Option<(&'r String, &'r Versioned<Approval>)> {
    let own = requests_for(requests, asker, &deed.sentence, now);
    own.filter(|(_, request)| request.record.shows(details, now)).max_by_key(|(_, request)| {
        let proceeds = matches!(next(&request.record, deed.end), Next::Begin | Next::Continue);
        (proceeds, request.record.round)
    })
}

/// Returns the version at which a person last used an approval of this deed.
pub(crate) async fn used_at(kv: &dyn Kv, asker: &str, sentence: &str, now: UnixMs) -> Result<Option<i64>> {
    let requests = all(kv).await?;
    Ok(newest(&requests, asker, sentence, now).and_then(|(_, request)| request.record.version))
}

/// The effect of a command on its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Wait,
    Begin,
    /// The same attempt once more: it is repeated, or has reached several nodes.
    Continue,
    AskAgain,
}

fn next(request: &Approval, end: DeedEnd) -> Next {
    let is_same_attempt = request.version == end.version();
    match request.state {
        ApprovalState::Waiting => Next::Wait,
        ApprovalState::Approved => Next::Begin,
        ApprovalState::InUse if is_same_attempt => Next::Continue,
        // Another node has done the write since this one read the version, so this one's write will do
        // nothing.
        ApprovalState::Spent if is_same_attempt && end.version().is_some() => Next::Continue,
        ApprovalState::InUse | ApprovalState::Spent | ApprovalState::Declined | ApprovalState::Obsolete => {
            Next::AskAgain
        }
    }
}

/// Returns what [`take`] would do.
pub(crate) async fn outlook(
    kv: &dyn Kv,
    asker: &str,
    deed: &Deed,
    details: &Details,
    now: UnixMs,
) -> Result<Next> {
    let requests = all(kv).await?;
    let found = covering(&requests, asker, deed, Some(details), now);
    Ok(found.map_or(Next::AskAgain, |(_, request)| next(&request.record, deed.end)))
}

/// Stores a request unless there is one for this deed, and returns its id.
pub(crate) async fn ask_once(
    kv: &dyn Kv,
    asker: &str,
    deed: &Deed,
    request_context: &RequestContext,
    now: UnixMs,
) -> Result<String> {
    let requests = all(kv).await?;
    match newest(&requests, asker, &deed.sentence, now) {
        Some((id, _)) => Ok(id.clone()),
        None => store(kv, &requests, deed, &request(asker, deed, request_context, now)).await,
    }
}

/// Starts using the approval of a deed. `Refused`, with the id to approve, until there is one.
pub(crate) async fn take(
    kv: &dyn Kv,
    asker: &str,
    deed: &Deed,
    request_context: &RequestContext,
    now: UnixMs,
) -> Result<Permit> {
    let requests = &all(kv).await?;
    let ask_in =
        |round| ask(kv, requests, deed, Approval { round, ..request(asker, deed, request_context, now) });
    let last = newest(requests, asker, &deed.sentence, now);
    let next_round = last.map_or(0, |(_, last)| last.record.round.saturating_add(1));
    let details = request_context.details.as_deref();
    let Some((id, _)) = covering(requests, asker, deed, details, now) else {
        return Err(ask_in(next_round).await?);
    };
    let decide = |seen: Option<Versioned<Approval>>| async move {
        // Only a request that has just expired is cleared away.
        let record = seen.ok_or_else(contended)?.record;
        match next(&record, deed.end) {
            Next::Wait => Err(waiting(deed, id, &record)),
            Next::AskAgain => Err(ask_in(next_round).await?),
            Next::Continue => Ok(Update::Keep(Permit::of(id, &record))),
            Next::Begin => {
                let permit = Permit::of(id, &record);
                // Version 0.2.0 dropped the agenda when it recorded an approval.
                let agenda = record.agenda.or_else(|| request_context.agenda.clone());
                let in_use =
                    Approval { state: ApprovalState::InUse, version: deed.end.version(), agenda, ..record };
                Ok(Update::write(in_use, permit))
            }
        }
    };
    let permit = records::update(kv, &key(id), ATTEMPTS_MAX, decide, contended).await?;
    permit.context(ErrorKind::Unverified, format!("approval {id} names no approver"))
}

fn request(asker: &str, deed: &Deed, request_context: &RequestContext, now: UnixMs) -> Approval {
    let RequestContext { reason, details, agenda, invited } = request_context.clone();
    Approval {
        format: FORMAT,
        deed: described(deed),
        reason,
        asked_by: asker.to_owned(),
        asked_ms: now,
        state: ApprovalState::Waiting,
        details,
        agenda,
        invited,
        ..Approval::default()
    }
}

fn described(deed: &Deed) -> String {
    let sentence = deed.sentence.replace(DELAY_REMARK, "");
    match &deed.figures {
        Some(figures) => format!("{sentence} ({figures})"),
        None => sentence,
    }
}

/// Stores a new request, and returns its id.
async fn store(kv: &dyn Kv, requests: &Requests, deed: &Deed, request: &Approval) -> Result<String> {
    let id = id_of(&request.asked_by, &deed.sentence, request.round);
    let expired = requests.iter().filter(|(other, old)| **other != id && !old.record.holds(request.asked_ms));
    let cleared = expired.take(CLEARED_MAX).map(|(other, _)| ControlOp::Delete(key(other).into())).collect();
    let revision = requests.get(&id).map(|old| old.revision);
    // If another node was faster, it has stored the same request.
    records::compare_and_set(kv, &key(&id), revision, request, cleared).await?;
    Ok(id)
}

/// Stores a new request, and returns the refusal that tells its asker what to do.
async fn ask(kv: &dyn Kv, requests: &Requests, deed: &Deed, request: Approval) -> Result<OpError> {
    let id = store(kv, requests, deed, &request).await?;
    let mut refusal = waiting(deed, &id, &request);
    let earlier = newest(requests, &request.asked_by, &deed.sentence, request.asked_ms);
    if let Some(declined) = earlier.and_then(|(_, earlier)| earlier.record.declined.as_ref()) {
        refusal.message.push_str(&format!("\nLast time, {}", describe_decline(declined)));
    } else if earlier
        .is_some_and(|(_, earlier)| !earlier.record.shows(request.details.as_deref(), request.asked_ms))
    {
        refusal
            .message
            .push_str("\nThe earlier request has other times or figures: see `hongbao approvals`.");
    } else if request.round > 0 {
        refusal.message.push_str("\nThe earlier approval cannot be used again: see `hongbao approvals`.");
    }
    Ok(refusal)
}

fn waiting(deed: &Deed, id: &str, request: &Approval) -> OpError {
    let what = request.with_event_name(&described(deed));
    let message = format!(
        "a second treasurer must approve this request: {what}.\n{APPROVE_HINT}{id}`, then repeat this command."
    );
    let error = OpError::new(ErrorKind::Refused, message);
    error.because(Reason::AwaitsApproval { request: id.to_owned() }).advising(Command::Approve.with([id]))
}

pub(crate) fn contended() -> OpError {
    OpError::contended("another command changed this request at the same time: check `hongbao approvals`")
}

/// Reads a request. `NotFound` if there is none, or if it has expired.
pub(crate) async fn read(kv: &dyn Kv, id: &str, now: UnixMs) -> Result<Versioned<Approval>> {
    let seen = records::get::<Approval>(kv, &key(id)).await?.filter(|seen| seen.record.holds(now));
    let missing =
        format!("there is no request {id}: see `hongbao approvals`. Most requests expire after an hour");
    seen.context(ErrorKind::NotFound, missing)
}

/// Checks that `by` can approve a request. `Denied` for its requester, `Conflict` if it is not waiting.
pub(crate) fn check_approval(record: &Approval, id: &str, by: &str) -> Result<()> {
    if record.asked_by == by {
        let message = format!("{by} made this request: another treasurer has to approve it");
        return Err(OpError::new(ErrorKind::Denied, message));
    }
    let asker = &record.asked_by;
    let approver = record.approved_by.as_deref().unwrap_or_default();
    let obstacle = match record.state {
        ApprovalState::Waiting => None,
        ApprovalState::Approved if approver == by => None,
        ApprovalState::InUse if approver == by && record.is_refiled() => None,
        ApprovalState::Approved => Some(format!("{approver} has approved it already")),
        ApprovalState::InUse | ApprovalState::Spent => Some(format!(
            "{asker} has already used the approval of {approver}. Another action needs a new request"
        )),
        ApprovalState::Declined => Some(format!("it was declined. {asker} can ask again")),
        ApprovalState::Obsolete if record.is_overtaken() => {
            Some("it was overtaken, because the event has changed".to_owned())
        }
        ApprovalState::Obsolete => {
            Some(format!("an earlier version of hongbao stored it. Ask {asker} to repeat the command"))
        }
    };
    if let Some(obstacle) = obstacle {
        return Err(OpError::new(
            ErrorKind::Conflict,
            format!("request {id} cannot be approved: {obstacle}"),
        ));
    }
    Ok(())
}

/// Records a treasurer's approval. `NotFound` if there is no such request; see also [`check_approval`].
pub(crate) async fn approve(kv: &dyn Kv, id: &str, by: &str, now: UnixMs) -> Result<Approval> {
    let Versioned { record, revision } = read(kv, id, now).await?;
    check_approval(&record, id, by)?;
    if record.state != ApprovalState::Waiting {
        return Ok(record);
    }
    let state = if record.is_refiled() { ApprovalState::InUse } else { ApprovalState::Approved };
    let approved = Approval { approved_by: Some(by.to_owned()), state, ..record };
    if !records::compare_and_set(kv, &key(id), Some(revision), &approved, Vec::new()).await? {
        return Err(contended());
    }
    journal::note([format!("approved for {}: {}", approved.asked_by, approved.deed)]);
    Ok(approved)
}

/// Checks that a request can be declined. `Conflict` if its deed may be done already.
pub(crate) fn check_decline(record: &Approval, id: &str) -> Result<()> {
    match record.state {
        ApprovalState::Declined | ApprovalState::Waiting | ApprovalState::Approved => Ok(()),
        ApprovalState::InUse if record.agenda.is_some() => Ok(()),
        state => {
            let message =
                format!("request {id} is {state}, so it is too late to decline it: see `hongbao audit tail`");
            Err(OpError::new(ErrorKind::Conflict, message))
        }
    }
}

/// Declines a request, or takes its approval back. Fails as [`check_decline`] does.
pub(crate) async fn decline(kv: &dyn Kv, id: &str, by: &str, reason: &str, now: UnixMs) -> Result<Approval> {
    let Versioned { record, revision } = read(kv, id, now).await?;
    check_decline(&record, id)?;
    if record.state == ApprovalState::Declined {
        return Ok(record);
    }
    let declined = Declined { by: by.to_owned(), reason: reason.chars().take(REASON_CHARS_MAX).collect() };
    let record = Approval { state: ApprovalState::Declined, declined: Some(declined), ..record };
    if !agendas::end(kv, id, revision, &record).await? {
        return Err(contended());
    }
    journal::note([format!("declined for {}: {}", record.asked_by, record.deed)]);
    Ok(record)
}

/// Changes an approval if it is approved or in use.
async fn update(kv: &dyn Kv, id: &str, change: impl Fn(&mut Approval)) -> Result<()> {
    let change = &change;
    let decide = |seen: Option<Versioned<Approval>>| async move {
        let usable =
            seen.filter(|seen| matches!(seen.record.state, ApprovalState::Approved | ApprovalState::InUse));
        let Some(Versioned { mut record, .. }) = usable else { return Ok(Update::Keep(())) };
        change(&mut record);
        Ok(Update::write(record, ()))
    };
    records::update(kv, &key(id), ATTEMPTS_MAX, decide, contended).await
}

/// Marks an approval as spent.
pub(crate) async fn spend(kv: &dyn Kv, id: &str) -> Result<()> {
    update(kv, id, |approval| approval.state = ApprovalState::Spent).await
}

/// Ends a request whose deed can no longer be done, unless a command has begun to use it.
pub(crate) async fn overtake(kv: &dyn Kv, id: &str) -> Result<()> {
    let decide = |seen: Option<Versioned<Approval>>| async move {
        let unused =
            seen.filter(|seen| matches!(seen.record.state, ApprovalState::Waiting | ApprovalState::Approved));
        let Some(Versioned { record, .. }) = unused else { return Ok(Update::Keep(())) };
        let details = record.details.map(|details| Box::new(Details { is_overtaken: true, ..*details }));
        Ok(Update::write(Approval { state: ApprovalState::Obsolete, details, ..record }, ()))
    };
    records::update(kv, &key(id), ATTEMPTS_MAX, decide, contended).await
}

#[cfg(test)]
pub(crate) mod tests;

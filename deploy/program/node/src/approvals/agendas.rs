//! Turns a step of an approved agenda into an approval of its own, which then lives like any other.
//!
//! Invariants: an agenda's activation, amendment or close is tied to one version of the event, so it happens once.
//! The write that ends an agenda early also ends its steps' approvals and grants.

use std::future::ready;

use access::records::{self, Update, Versioned};
use admin::config::TREASURY;
use admin::error::{OpError, Result};
use admin::security::agenda::Agenda;
use admin::security::approvals::resting_on;
use admin::security::details::{Details, StepKind};
use admin::security::journal;
use admin::security::people::{Approval, ApprovalState};
use kvsvr::api::{ControlOp, Kv};
use payment::payout::mandate::{Grant, Mandate, mandate_key};
use ticket::control::{decode, encode};
use ticket::digest::Digest;
use ticket::id::BuildId;
use world::UnixMs;

use super::{
    ATTEMPTS_MAX, Deed, DeedEnd, Permit, RequestContext, all, ask_once, contended, key, list, newest,
    request, store,
};

/// Approves `deed` as a step of the agenda `id`, which must cover it. `None` if the agenda has ended meanwhile, or
/// if this is its switch and that was begun at another version.
pub(crate) async fn take_step(kv: &dyn Kv, id: &str, deed: &Deed, now: UnixMs) -> Result<Option<Permit>> {
    let decide = |seen: Option<Versioned<Approval>>| async move { Ok(begin_step(seen, deed)) };
    let Some(whole) = records::update(kv, &key(id), ATTEMPTS_MAX, decide, contended).await? else {
        return Ok(None);
    };
    let requests = all(kv).await?;
    let earlier = newest(&requests, &whole.asked_by, &deed.sentence, now);
    // A repeated switch finds this approval before the agenda, so it has to keep to the same figures.
    let is_switch =
        whole.agenda.as_ref().is_some_and(|agenda| agenda.switch.as_ref() == Some(&deed.sentence));
    let step = Approval {
        details: whole.details.filter(|_| is_switch),
        state: ApprovalState::InUse,
        approved_by: whole.approved_by,
        round: earlier.map_or(0, |(_, earlier)| earlier.record.round.saturating_add(1)),
        version: deed.end.version(),
        step_of: Some(id.to_owned()),
        ..request(&whole.asked_by, deed, &RequestContext::default(), now)
    };
    let step_id = store(kv, &requests, deed, &step).await?;
    Ok(Permit::of(&step_id, &step))
}

/// Returns what a cluster that is restored from its store keeps of a stored request: an agenda in use, with only
/// its step `Follow`. The lost cluster may have taken any other step, or spent any other request.
pub(crate) fn surviving_follow(key: &str, value: &[u8]) -> Option<Vec<u8>> {
    let mut request: Approval = decode(key, value).ok()?;
    if request.state != ApprovalState::InUse {
        return None;
    }
    let follow = request.agenda.take()?.only_follow()?;
    request.agenda = Some(Box::new(follow));
    Some(encode(&request))
}

/// Ends the agendas that a person has asked for or approved, and her followers. They would outlast a stolen token by weeks.
pub(crate) async fn end_those_of(kv: &dyn Kv, person: &str, now: UnixMs) -> Result<()> {
    let requests = list(kv, now).await?;
    for (id, request) in resting_on(&requests, person) {
        refile(kv, (id, request), person, now).await?;
    }
    for (id, Versioned { record, .. }) in all(kv).await? {
        if record.agenda.is_some() && record.involves(person) {
            cancel(kv, &id).await?;
        }
    }
    for event in records::events(kv).await? {
        end_follower_of(kv, event.record.build, person).await?;
    }
    Ok(())
}

/// Asks that the treasury goes on following, in the name of the treasurer who remains of the two that had agreed to it.
async fn refile(kv: &dyn Kv, (id, ending): (&str, &Approval), revoked: &str, now: UnixMs) -> Result<()> {
    let Some(agenda) = ending.following().cloned().and_then(Agenda::only_follow) else { return Ok(()) };
    let remaining =
        [Some(&ending.asked_by), ending.approved_by.as_ref()].into_iter().flatten().find(|it| *it != revoked);
    let event = records::event_of(kv, agenda.build).await?.map(|event| event.record);
    let (Some(asker), Some(event), Some(limits)) = (remaining, event, agenda.follow_limits()) else {
        return Ok(());
    };
    let sentence = format!(
        "let the treasury go on paying the winners of event {} now that {revoked} is revoked, up to {} yuan in all, \
         through {}, as request {id} allowed",
        event.event,
        limits.ceiling,
        agenda.account.as_deref().unwrap_or_default()
    );
    let details = ending.details.as_deref().map(|shown| {
        let steps = shown.steps.iter().filter(|step| step.kind == StepKind::Follow).cloned().collect();
        Box::new(Details { event: shown.event.clone(), ..Details::new(steps) })
    });
    let context = RequestContext {
        reason: format!("{revoked} was revoked"),
        details,
        agenda: Some(Box::new(Agenda {
            certified: TREASURY.to_owned(),
            taken: Vec::new(),
            is_refiled: true,
            ..agenda
        })),
        invited: None,
    };
    let deed = Deed { sentence, figures: None, end: DeedEnd::Steps };
    let refiled = ask_once(kv, asker, &deed, &context, now).await?;
    journal::note([format!("winners of event {} wait until request {refiled} is approved", event.event)]);
    Ok(())
}

/// Ends a follower's grant that a person has asked for. The treasury could use it without her.
async fn end_follower_of(kv: &dyn Kv, build: BuildId, person: &str) -> Result<()> {
    let is_hers = |grant: &Grant| grant.shared.as_ref().is_some_and(|shared| shared.asked_by == person);
    let decide = |seen: Option<Versioned<Mandate>>| {
        let update = match seen.map(|seen| seen.record).filter(|mandate| mandate.grants.iter().any(is_hers)) {
            Some(mut mandate) => {
                mandate.grants.retain(|grant| !is_hers(grant));
                Update::write(mandate, ())
            }
            None => Update::Keep(()),
        };
        ready(Ok::<_, OpError>(update))
    };
    records::update(kv, &mandate_key(build), ATTEMPTS_MAX, decide, contended).await
}

async fn cancel(kv: &dyn Kv, id: &str) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let seen = records::get::<Approval>(kv, &key(id)).await?;
        let usable = seen.filter(|seen| match seen.record.state {
            ApprovalState::Approved | ApprovalState::InUse => true,
            ApprovalState::Waiting => seen.record.is_refiled(),
            _ => false,
        });
        let Some(Versioned { record, revision }) = usable else { return Ok(()) };
        if end(kv, id, revision, &Approval { state: ApprovalState::Spent, ..record }).await? {
            return Ok(());
        }
    }
    Err(contended())
}

/// Stores a request as `ended`, and takes back what it has allowed as an agenda. Returns false if the request or
/// the mandate has changed meanwhile.
pub(super) async fn end(kv: &dyn Kv, id: &str, revision: i64, ended: &Approval) -> Result<bool> {
    let mut conditions = vec![records::unchanged(key(id), Some(revision))];
    let mut writes = vec![records::put(key(id), ended)];
    for (step_id, step) in all(kv).await? {
        if step.record.step_of.as_deref() == Some(id) && step.record.state == ApprovalState::InUse {
            writes.push(ControlOp::Delete(key(&step_id).into()));
        }
    }
    // Also without a grant: the new revision stops a step that is on its way.
    if let Some(agenda) = ended.agenda.as_ref().filter(|agenda| !agenda.taken.is_empty())
        && let Some(mut mandate) = records::get::<Mandate>(kv, &mandate_key(agenda.build)).await?
    {
        mandate.record.grants.retain(|grant| !agenda.taken.contains(&Digest::of(grant.deed.as_bytes())));
        conditions.push(records::unchanged(mandate_key(agenda.build), Some(mandate.revision)));
        writes.push(records::put(mandate_key(agenda.build), &mandate.record));
    }
    let outcome = records::write(kv, conditions, writes).await?;
    // An earlier sending may have arrived first.
    let found = outcome.found.first().and_then(Option::as_ref);
    Ok(outcome.succeeded || found.is_some_and(|pair| pair.value == encode(ended)))
}

fn begin_step(seen: Option<Versioned<Approval>>, deed: &Deed) -> Update<Approval, Option<Approval>> {
    let in_use = seen.map(|seen| seen.record).filter(|record| record.state == ApprovalState::InUse);
    let Some(mut record) = in_use else { return Update::Keep(None) };
    let Some(agenda) = record.agenda.as_mut() else { return Update::Keep(None) };
    if agenda.switch.as_ref() != Some(&deed.sentence) {
        let sentence = Digest::of(deed.sentence.as_bytes());
        if agenda.taken.contains(&sentence) {
            return Update::Keep(Some(record));
        }
        agenda.taken.push(sentence);
        return Update::write(record.clone(), Some(record));
    }
    if agenda.switched_at.is_some() {
        let is_same_attempt = agenda.switched_at == deed.end.version();
        return Update::Keep(is_same_attempt.then_some(record));
    }
    agenda.switched_at = deed.end.version();
    Update::write(record.clone(), Some(record))
}

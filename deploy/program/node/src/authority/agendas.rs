//! Words an agenda for its approver, and finds the agenda that covers a deed.
//!
//! ```text
//!   launch   activate, follow          amend   amend, follow          finish   close, release or credit, refund
//! ```
//! Invariant: an agenda serves only its build, and only its requester with the same certificate. Its step `Follow`
//! also serves the treasury.
//!
//! Not here: the bounds of each step (`agendas/cover.rs`).

mod cover;

use std::time::Duration;

use access::records;
use admin::api::Step;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::event::amendment::AmendRequest;
use admin::money::delay;
use admin::security::agenda::{Agenda, AgendaRequest, AgendaStep, PayLimits};
use admin::security::details::Details;
use admin::security::people::{ApprovalState, LONG_APPROVAL_FOR};
use admin::text::{local_time, span};
use kvsvr::api::Kv;
use payment::cash::{CashBook, Way};
use payment::payout::mandate::{Mandate, Terms, mandate_key};
use payment::payout::settings::Backend;
use payment::reconcile::follow::explained_max;
use ticket::control::{EventRecord, EventState};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use world::UnixMs;

use self::cover::Attempt;
use crate::approvals::{self, DELAY_REMARK, Deed, DeedEnd, Next, Permit, RequestContext, contended};
use crate::authority::deeds::{Judge, event_sentence};
use crate::authority::proposal::Proposal;
use crate::payouts::rules::Asker;
use crate::span::check_span;

/// Time after the last open for which an agenda lasts. A refund may wait that long for a bank.
const LASTS_FOR: Duration = Duration::from_secs(60 * 24 * 3_600);
const STEPS_MAX: usize = 4;

/// An agenda in use, with its request.
struct Begun {
    id: String,
    asked_by: String,
    asked_ms: UnixMs,
    agenda: Agenda,
    /// The figures that its approver saw.
    shown: Option<Box<Details>>,
}

impl Begun {
    fn only_follow(mut self) -> Option<Begun> {
        self.agenda = self.agenda.only_follow()?;
        Some(self)
    }
}

async fn begun(kv: &dyn Kv, now: UnixMs) -> Result<Vec<Begun>> {
    let requests = approvals::list(kv, now).await?.into_iter();
    let in_use = requests.filter(|(_, request)| request.state == ApprovalState::InUse);
    let agendas = in_use.filter_map(|(id, request)| {
        Some(Begun {
            id,
            asked_by: request.asked_by,
            asked_ms: request.asked_ms,
            agenda: *request.agenda?,
            shown: request.details,
        })
    });
    Ok(agendas.collect())
}

/// Spends the agendas that have no step left, and those that would finish an event which has reopened.
pub(super) async fn spend_finished(kv: &dyn Kv, now: UnixMs) -> Result<()> {
    for Begun { id, agenda, .. } in begun(kv, now).await? {
        let event = records::event_of(kv, agenda.build).await?.map(|event| event.record);
        let is_done = remaining(&agenda.steps, agenda.manifest, event.as_ref()).is_empty();
        if is_done || event.is_some_and(|event| has_reopened(&agenda, &event)) {
            approvals::spend(kv, &id).await?;
        }
    }
    Ok(())
}

fn has_reopened(agenda: &Agenda, event: &EventRecord) -> bool {
    let version = event.steering.version.cast_signed();
    let is_past_close = agenda.switch.is_none() || agenda.switched_at.is_some_and(|at| at < version);
    agenda.steps.contains(&AgendaStep::Refund) && is_past_close && event.state != EventState::Closed
}

/// Returns the steps that can still change something.
fn remaining(steps: &[AgendaStep], manifest: Digest, event: Option<&EventRecord>) -> Vec<AgendaStep> {
    let Some(event) = event else { return steps.to_vec() };
    let is_done = |step: &AgendaStep| match step {
        _ if event.state == EventState::Ended => true,
        AgendaStep::Activate { .. } => true,
        AgendaStep::Amend => event.manifest == manifest,
        AgendaStep::Close { grace_ms: None } => event.state == EventState::Closed,
        _ => false,
    };
    steps.iter().filter(|step| !is_done(step)).cloned().collect()
}

/// Returns the refusal for anything that the treasury may not do.
pub(super) fn beyond_treasury() -> OpError {
    let message = "the treasury can only follow an event, as far as two treasurers have approved, and no \
                   approval covers this call. Repeat the command with --follow to ask for one; for \
                   any other command, use your own certificate and token";
    OpError::new(ErrorKind::Refused, message)
}

fn check_steps(steps: &[AgendaStep]) -> Result<()> {
    if steps.len() > STEPS_MAX || steps.iter().skip(1).any(AgendaStep::is_switch) {
        let message = format!(
            "an agenda has at most {STEPS_MAX} steps, and only its first may activate, amend or close"
        );
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    match steps.first() {
        Some(AgendaStep::Close { grace_ms: Some(grace_ms) }) => check_span("the grace period", 0, *grace_ms),
        _ => Ok(()),
    }
}

impl Judge<'_> {
    /// Starts using the deed's own approval, or else an agenda that covers it. `Refused`, with the id to approve,
    /// if there is neither.
    pub(super) async fn permit(&self, proposal: &Proposal, deed: &Deed, reason: &str) -> Result<Permit> {
        if self.is_treasury {
            // A request in its name could be approved by the treasurer who sits at its machine. Only a switch is
            // compared with figures.
            let no_figures = Details::new(Vec::new());
            let permit = Box::pin(self.use_agenda(proposal, deed, &no_figures)).await?;
            return permit.ok_or_else(beyond_treasury);
        }
        proposal.new_delay_ms().map_or(Ok(()), delay::check)?;
        let mut agenda = None;
        if let Proposal::Agenda(request) = proposal {
            let drafted = Box::pin(self.agenda(request)).await?;
            // A copy of this call may have begun the agenda at another node since the deed was judged.
            let same = drafted.filter(|(drafted, _)| drafted.sentence == deed.sentence);
            agenda = Some(Box::new(same.ok_or_else(contended)?.1));
        }
        let details = Box::new(Box::pin(self.details(proposal, agenda.as_deref())).await?);
        let next = approvals::outlook(self.kv, self.asker, deed, &details, self.now).await?;
        let permit = match next {
            Next::Wait | Next::AskAgain => Box::pin(self.use_agenda(proposal, deed, &details)).await?,
            Next::Begin | Next::Continue => None,
        };
        // Before the approval is in use, because from then on nobody has to send this request again.
        if next == Next::Begin
            && let Some(delay_ms) = proposal.new_delay_ms()
            && let Some(build) = proposal.build(self.kv).await?
        {
            delay::impose(self.kv, build, delay_ms, self.now).await?;
        }
        let start = details.start().filter(|_| agenda.is_none());
        let context =
            RequestContext { reason: reason.to_owned(), details: Some(details), agenda, invited: None };
        let permit = match permit {
            Some(permit) => permit,
            None => approvals::take(self.kv, self.asker, deed, &context, self.now).await?,
        };
        if let Some(start_ms) = start
            && let Some(build) = proposal.build(self.kv).await?
        {
            approvals::start::record(self.kv, build, start_ms).await?;
        }
        Ok(permit)
    }

    async fn use_agenda(
        &self,
        proposal: &Proposal,
        deed: &Deed,
        details: &Details,
    ) -> Result<Option<Permit>> {
        let Some(build) = proposal.build(self.kv).await? else { return Ok(None) };
        let agendas = self.own_agendas(build).await?;
        if agendas.is_empty() {
            return Ok(None);
        }
        let event = records::event_of(self.kv, build).await?.map(|event| event.record);
        let edition = event.as_ref().map_or(build.into(), EventRecord::edition);
        let budget = (self.builds.worth)(edition, None)?.fen;
        let terms = self.terms(build).await?;
        if let Proposal::Payout(request) = proposal {
            self.payouts.check_first_release(request, terms.as_ref())?;
        }
        let attempt =
            Attempt { proposal, sentence: &deed.sentence, details, event, terms, budget, now: self.now };
        for Begun { id, asked_ms, agenda, shown, .. } in agendas {
            if attempt.is_covered(&agenda, shown.as_deref(), asked_ms.plus(LONG_APPROVAL_FOR))
                && let Some(permit) = approvals::agendas::take_step(self.kv, &id, deed, self.now).await?
            {
                return Ok(Some(permit));
            }
        }
        Ok(None)
    }

    fn certified(&self) -> &str {
        Asker::new(self.asker, self.holder).certified
    }

    /// Returns a build's agendas, as far as they serve the asker.
    async fn own_agendas(&self, build: BuildId) -> Result<Vec<Begun>> {
        let mut agendas = begun(self.kv, self.now).await?;
        agendas.retain(|found| found.agenda.build == build);
        if self.is_treasury {
            return Ok(agendas.into_iter().filter_map(Begun::only_follow).collect());
        }
        agendas.retain(|found| found.asked_by == self.asker && found.agenda.certified == self.certified());
        Ok(agendas)
    }

    /// Reads the payout terms in force.
    pub(super) async fn terms(&self, build: BuildId) -> Result<Option<Terms>> {
        let mandate = records::get::<Mandate>(self.kv, &mandate_key(build)).await?;
        Ok(mandate.map(|mandate| mandate.record.signed.terms))
    }

    /// Returns the steps that a second treasurer has to approve: none if an agenda in use has all that remain.
    pub(super) async fn unapproved(&self, request: &AgendaRequest) -> Result<Vec<AgendaStep>> {
        check_steps(&request.steps)?;
        let event = records::event_of(self.kv, request.build).await?.map(|event| event.record);
        let steps = remaining(&request.steps, request.manifest, event.as_ref());
        let has_all = |Begun { agenda, .. }: &Begun| {
            steps.iter().all(|step| cover::has(agenda, step, request.manifest))
        };
        let is_approved = self.own_agendas(request.build).await?.iter().any(has_all);
        Ok(if is_approved { Vec::new() } else { steps })
    }

    /// Judges a request for an agenda; `None` if it needs no approval.
    pub(super) async fn agenda(&self, request: &AgendaRequest) -> Result<Option<(Deed, Agenda)>> {
        let steps = self.unapproved(request).await?;
        let Some(first) = steps.first() else { return Ok(None) };
        let build = request.build;
        let (manifest, digest) = (self.builds.manifest)(request.edition())?;
        if digest != request.manifest {
            let message = format!(
                "the nodes hold another manifest of build {build}: use the directory that was pushed"
            );
            return Err(OpError::new(ErrorKind::Unverified, message));
        }
        let event = records::event_of(self.kv, build).await?.map(|event| event.record);
        let terms = self.terms(build).await?;
        let switch = self.switch(first, request, &manifest, event.as_ref()).await?;
        let account = match &terms {
            Some(terms) => Some(terms.account()),
            None => self.first_account(build).await?,
        };
        let agenda = Agenda {
            build,
            manifest: digest,
            certified: self.certified().to_owned(),
            switch: switch.as_ref().map(|switch| switch.sentence.clone()),
            switched_at: None,
            taken: Vec::new(),
            is_refiled: false,
            account,
            until_ms: last_open(first, &manifest, event.as_ref(), self.now).plus(LASTS_FOR),
            steps,
        };
        let mut figures = switch.and_then(|switch| switch.figures);
        if figures.is_none() && agenda.steps.contains(&AgendaStep::Refund) {
            let unopened = self.describe_unopened(request.edition()).await;
            let unfinished = event.as_ref().and_then(|event| describe_unfinished(event, self.now));
            figures = joined(unopened, unfinished);
        }
        let follows = agenda.steps.iter().any(|step| matches!(step, AgendaStep::Follow(_)));
        if follows && request.new_delay_ms().is_none() {
            figures = joined(figures, self.describe_delay(build).await?);
        }
        if follows && self.payouts.has_store {
            figures = joined(figures, Some("the treasury follows, with no terminal open".to_owned()));
        }
        let sentence = self.sentence(&agenda, &manifest, terms.as_ref(), request.delay_ms)?;
        Ok(Some((Deed { sentence, figures, end: DeedEnd::Steps }, agenda)))
    }

    /// Says how long the build's packets wait for a review, if they do.
    async fn describe_delay(&self, build: BuildId) -> Result<Option<String>> {
        let delay_ms = delay::in_cluster(self.kv, build).await?.record;
        Ok((delay_ms > 0).then(|| format!("each packet still waits {} for a review", span(delay_ms))))
    }

    /// Names the back end of a build's first release, as [`Terms::account`] would.
    async fn first_account(&self, build: BuildId) -> Result<Option<String>> {
        if CashBook::read(self.kv, build).await?.way() == Some(Way::Through(Backend::File)) {
            return Ok(Some(Backend::File.to_string()));
        }
        Ok(self.payouts.facts.backend().map(|backend| match self.payouts.facts.identity() {
            Some(identity) => format!("{backend} ({identity})"),
            None => backend.to_string(),
        }))
    }

    /// Judges an agenda's first step as a command of its own, if it activates, amends or closes.
    async fn switch(
        &self,
        step: &AgendaStep,
        request: &AgendaRequest,
        manifest: &Manifest,
        event: Option<&EventRecord>,
    ) -> Result<Option<Deed>> {
        if let AgendaStep::Activate { accept } = step {
            return self.activate(&manifest.event, &manifest.scheme, request.edition(), accept).await;
        }
        let build = request.build;
        let event = event
            .context(ErrorKind::Conflict, format!("build {build} was not activated: launch it first"))?;
        match step {
            AgendaStep::Amend => {
                let amend = AmendRequest {
                    build,
                    amendment: request
                        .amendment
                        .context(ErrorKind::Invalid, "the agenda names no amendment")?,
                    manifest: request.manifest,
                    undo: false,
                    version: event.steering.version,
                    reason: request.reason.clone(),
                    dry_run: false,
                };
                Ok(self.amend(amend).await?.deed)
            }
            AgendaStep::Close { grace_ms } => {
                let sentence = event_sentence(event, &Step::Close { grace_ms: *grace_ms });
                Ok(sentence.map(|sentence| Deed { sentence, figures: None, end: DeedEnd::Steps }))
            }
            _ => Ok(None),
        }
    }

    fn sentence(
        &self,
        agenda: &Agenda,
        manifest: &Manifest,
        terms: Option<&Terms>,
        delay_ms: u64,
    ) -> Result<String> {
        let paying = |when: &str, limits: &PayLimits| -> Result<String> {
            let unpaid =
                "this node's cluster.toml has no table [payout]: set it on every node, and restart them";
            let account = agenda.account.as_ref().context(ErrorKind::Refused, unpaid)?;
            let deadline = match terms.map(|terms| terms.deadline_ms).or(limits.deadline_ms) {
                Some(deadline) => format!("by the deadline {}", local_time(deadline, &manifest.timezone)),
                None => format!("for at least {} days", limits.days),
            };
            Ok(format!(
                "credit and release {when}, {}, to be paid through {account} {deadline}",
                sums(limits.ceiling)
            ))
        };
        let moved_on = "the event has changed, or is no longer the active one: see `hongbao event show`";
        let mut steps = Vec::new();
        for step in &agenda.steps {
            let words = match step {
                AgendaStep::Activate { .. } | AgendaStep::Amend | AgendaStep::Close { .. } => {
                    agenda.switch.clone().context(ErrorKind::Conflict, moved_on)?
                }
                AgendaStep::Follow(limits) if delay_ms > 0 => {
                    let when = format!("each packet {} after its open{DELAY_REMARK}", span(delay_ms));
                    paying(&when, limits)?
                }
                AgendaStep::Follow(limits) => paying("packets as they are opened", limits)?,
                AgendaStep::Release(limits) => paying("the opened packets", limits)?,
                AgendaStep::Credit => format!("credit the opened packets, {}", sums(manifest.amount_fen)),
                AgendaStep::Refund => "end the event for good and refund what is left".to_owned(),
            };
            steps.push(format!("({}) {words}", steps.len() + 1));
        }
        let Agenda { certified, manifest: digest, .. } = agenda;
        Ok(format!(
            "take these steps in event {}, accepting no finding: {} (certificate {certified}, manifest {digest})",
            manifest.event,
            steps.join("; ")
        ))
    }
}

/// Names the slots that a finish would cut short, if there are any.
fn describe_unfinished(event: &EventRecord, now: UnixMs) -> Option<String> {
    let unfinished = event.slots.iter().filter(|slot| now < slot.end_ms);
    let ids: Vec<&str> = unfinished.map(|slot| slot.id.as_str()).collect();
    (!ids.is_empty()).then(|| format!("these slots were not over: {}", ids.join(", ")))
}

fn joined(first: Option<String>, second: Option<String>) -> Option<String> {
    first.into_iter().chain(second).reduce(|first, second| format!("{first}; {second}"))
}

fn sums(ceiling: Fen) -> String {
    let explained = explained_max(ceiling);
    format!(
        "up to {ceiling} yuan in all, of which up to {explained} yuan that killed nodes could not journal"
    )
}

/// Estimates the last moment at which a packet can be opened, if the agenda's first step is taken now.
fn last_open(first: &AgendaStep, manifest: &Manifest, event: Option<&EventRecord>, now: UnixMs) -> UnixMs {
    if let AgendaStep::Close { grace_ms } = first {
        return now.plus(Duration::from_millis(grace_ms.unwrap_or(manifest.open_grace_ms)));
    }
    if let Some(until) = event.and_then(|event| event.opens_until_ms) {
        return until.max(now);
    }
    let last_end = manifest.slots.iter().map(|slot| slot.end_ms).fold(now, UnixMs::max);
    last_end.plus(Duration::from_millis(manifest.open_grace_ms))
}

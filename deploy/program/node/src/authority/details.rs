//! Puts a request for approval into figures.
//!
//! Invariant: a figure counts as checked only if this node has read it from a signed manifest or the books, or if
//! the cluster holds the requester to it.
//!
//! Not here: how an approval binds its figures (`admin::security::details`).

mod cash;
mod changes;
mod payouts;
mod plan;
mod trust;
mod warnings;

use std::collections::BTreeSet;

use access::records;
use admin::api::{Accept, KeysRequest, Stake, Step};
use admin::error::Result;
use admin::event::amendment::ReinstateRequest;
use admin::money::delay;
use admin::money::deletion::{BALANCE, DAILY_LIMIT, Deletable, DeleteRequest, RETURNS};
use admin::security::agenda::{Agenda, AgendaRequest, AgendaStep};
use admin::security::details::{
    Details, EventName, Figure, FigureName as Name, StepDetails, StepKind as Kind, Worded,
};
use admin::security::keys;
use payment::archive::balances::Balances;
use payment::balance::Line;
use payment::cash::{CashBook, Way};
use payment::payout::mandate::{Mandate, mandate_key};
use payment::reconcile::follow::explained_max;
use ticket::control::{EventRecord, EventState, SlotWindow};
use ticket::digest::Digest;
use ticket::edition::Edition;
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use world::UnixMs;

use self::plan::Plan;
pub(super) use self::trust::treasurer;
use crate::authority::deeds::Judge;
use crate::authority::proposal::Proposal;
use crate::deletion;
use crate::event::amend::switch;

/// Entries that each list keeps. Requests are stored in the system group.
const LIST_MAX: usize = 100;
/// Characters that are kept of a requester's text.
const TEXT_CHARS_MAX: usize = 500;

/// The node's knowledge of a request's build. What it cannot read is left out, and holds nothing up.
#[derive(Default)]
struct Facts {
    event: Option<EventRecord>,
    /// The edition that is in force once the request is carried out.
    plan: Option<Plan>,
    /// The edition that it replaces, if that is another.
    replaced: Option<Plan>,
    /// The lines that the sponsors' accounts get with `plan`.
    funding: Vec<Line>,
    unopened: Option<Fen>,
    mandate: Option<Mandate>,
    /// The way in which the build's winners are paid or, before its launch, would be.
    way: Option<Way>,
    /// The time for reviews that is in force.
    delay_ms: u64,
    /// Name of the active event, if it is closed.
    closed: Option<String>,
    now: UnixMs,
}

/// Returns the card of a plan that is not minted yet: of its launch, or of the amendment of the edition `before`.
pub fn of_sketch(before: Option<Manifest>, after: Manifest) -> Details {
    let plan = |manifest: Manifest| Plan {
        digest: Digest::of(b""),
        budget: Stake::of(&manifest, None),
        slots: manifest.roster().planned_windows(),
        manifest,
    };
    let facts = Facts { plan: Some(plan(after)), replaced: before.map(plan), ..Facts::default() };
    let step = match facts.replaced {
        Some(_) => facts.amend(Kind::Amend, ""),
        None => facts.activate(&BTreeSet::new()),
    };
    let mut details = Details::new(vec![step]);
    facts.add_plan(&mut details);
    details
}

impl Judge<'_> {
    /// Returns the figures of a proposal. `agenda` has its steps, if it has several.
    pub(super) async fn details(&self, proposal: &Proposal, agenda: Option<&Agenda>) -> Result<Details> {
        let facts = match proposal.build(self.kv).await? {
            Some(build) => self.facts(proposal, build).await?,
            None => Facts::default(),
        };
        let steps = match (proposal, agenda) {
            (Proposal::Agenda(request), Some(agenda)) => {
                agenda.steps.iter().map(|step| facts.agenda_step(step, agenda, request)).collect()
            }
            _ => vec![self.step(proposal, &facts).await?],
        };
        let base = facts.event.as_ref().map(|event| event.manifest);
        let mut details = Details { event: facts.event_name(proposal), base, ..Details::new(steps) };
        facts.add_plan(&mut details);
        if let (Proposal::Agenda(request), Some(_)) = (proposal, &details.plan) {
            let short = |warning: &Worded| Worded { en: shortened(&warning.en), zh: shortened(&warning.zh) };
            details.input_warnings = warnings::capped(request.warnings.iter().map(short).collect());
        }
        Ok(details)
    }

    async fn facts(&self, proposal: &Proposal, build: BuildId) -> Result<Facts> {
        let event = records::event_of(self.kv, build).await?.map(|event| event.record);
        let in_force = event.as_ref().map_or(build.into(), EventRecord::edition);
        let next = match proposal {
            Proposal::Agenda(request) => request.edition(),
            Proposal::Amend(request) if request.undo => {
                let amendments = event.iter().flat_map(|event| &event.steering.amendments);
                Edition { build, amendment: amendments.rev().nth(1).map(|earlier| earlier.id) }
            }
            Proposal::Amend(request) => request.edition(),
            Proposal::Reinstate(request) => request.lost.edition(),
            _ => in_force,
        };
        let mut plan = self.plan(next, event.as_ref());
        let replaced = if next == in_force { None } else { self.plan(in_force, event.as_ref()) };
        if let Some(plan) = &mut plan
            && let Some(slots) = self.new_slots(proposal, event.as_ref(), replaced.as_ref(), plan)
        {
            plan.slots = slots;
        }
        let may_wind_up = event.is_some() && matches!(proposal, Proposal::Agenda(_) | Proposal::Event(_));
        let active = records::event(self.kv).await?.map(|active| active.record);
        let closed = active.filter(|active| active.state == EventState::Closed);
        let configured = Way::of(self.payouts.facts.backend());
        let is_new = event.is_none() || replaced.is_some();
        let funding = match plan.as_ref().filter(|_| is_new) {
            Some(plan) => Box::pin(self.bookkeeper().funding(&plan.manifest)).await.unwrap_or_default().lines,
            None => Vec::new(),
        };
        Ok(Facts {
            funding,
            unopened: if may_wind_up { self.unopened(build).await } else { None },
            mandate: records::get::<Mandate>(self.kv, &mandate_key(build)).await?.map(|found| found.record),
            way: Some(CashBook::read(self.kv, build).await?.way().unwrap_or(configured)),
            delay_ms: delay::in_cluster(self.kv, build).await?.record,
            closed: closed.map(|closed| closed.title().to_owned()),
            now: self.now,
            event,
            plan,
            replaced,
        })
    }

    /// Reads an edition. Its slots have the times of its event, or else of its manifest.
    fn plan(&self, edition: Edition, event: Option<&EventRecord>) -> Option<Plan> {
        let (manifest, digest) = (self.builds.manifest)(edition).ok()?;
        let budget = (self.builds.worth)(edition, None).ok()?;
        let slots = match event.filter(|event| event.edition() == edition) {
            Some(event) => event.slots.clone(),
            None => manifest.roster().planned_windows(),
        };
        Some(Plan { manifest, digest, budget, slots })
    }

    /// Returns the times that a proposal gives the slots, if it gives them any but the manifest's.
    fn new_slots(
        &self,
        proposal: &Proposal,
        event: Option<&EventRecord>,
        replaced: Option<&Plan>,
        plan: &Plan,
    ) -> Option<Vec<SlotWindow>> {
        let switched = match (proposal, event) {
            (Proposal::Activate(request), _) => return Some(request.event.slots.clone()),
            (Proposal::Reinstate(request), _) => return Some(request.lost.slots.clone()),
            (Proposal::Agenda(request), None) => return request.slots.clone(),
            (Proposal::Amend(request), Some(event)) if request.undo => {
                switch::undone(event, &plan.manifest, &replaced?.manifest, self.now)
            }
            (_, event) => {
                switch::applied(event?, &replaced?.manifest, (&plan.manifest, plan.digest), self.now)
            }
        };
        // The endpoint refuses a switch that fails here.
        switched.ok().map(|event| event.slots)
    }

    async fn step(&self, proposal: &Proposal, facts: &Facts) -> Result<StepDetails> {
        Ok(match proposal {
            Proposal::Activate(request) => facts.activate(&request.accept),
            Proposal::Amend(request) if request.undo => facts.amend(Kind::UndoAmendment, &request.reason),
            Proposal::Amend(request) => facts.amend(Kind::Amend, &request.reason),
            Proposal::Event(request) => match request.step {
                Step::Close { grace_ms } => facts.close(grace_ms),
                Step::End => Kind::Refund.with(facts.balances()),
                _ => Kind::Reopen.with(facts.balances()),
            },
            Proposal::StartEarly(early) => {
                let approved = Name::Starts.checked().at(early.approved_ms);
                let starts = Name::Starts.checked().at(early.start_ms).replacing(Some(approved));
                Kind::StartEarly.with([starts, Name::Slot.checked().text(shortened(&early.slot))])
            }
            Proposal::Delay { delay_ms, .. } => Kind::ShortenDelay.with([facts.delay(Some(*delay_ms))]),
            Proposal::Credit { accepted, pending, .. } => {
                let pending = with_stake(Name::Pending.claimed(), *pending);
                Kind::Credit.with([vec![pending], payouts::of_accepted(accepted, None)].concat())
            }
            Proposal::Payout(request) => facts.payout_step(&request.step, proposal.new_delay_ms()),
            Proposal::Book(_, fact) => facts.booking(fact),
            Proposal::Purge(letters) => {
                Kind::Purge.with([with_stake(Name::Letters.claimed(), letters.stake)])
            }
            Proposal::AddSessionKey { id, key, .. } => trust::session_key(id, key),
            Proposal::AddIssuer { id, issuer, .. } => trust::issuer(id, issuer),
            Proposal::AddTreasurer(request) => treasurer(request),
            Proposal::ReplaceRecoveryKey(withdrawal) => trust::recovery_key(withdrawal),
            Proposal::Reinstate(request) => facts.reinstate(Some(request)),
            Proposal::Vouch(_) => facts.reinstate(None),
            Proposal::ActivateKeys(build, request) => self.keys_step(*build, request, facts),
            Proposal::Delete(build, request) => Box::pin(self.delete_step(*build, request)).await?,
            Proposal::Agenda(_) => Kind::Other.with([]),
        })
    }

    fn keys_step(&self, build: BuildId, request: &KeysRequest, facts: &Facts) -> StepDetails {
        let edition = facts.event.as_ref().map_or(build.into(), EventRecord::edition);
        // A node may claim any packet.
        let covered = (self.builds.worth)(edition, request.nodes.is_empty().then_some(&request.keys)).ok();
        let names = Name::Keys.checked().text(shortened(&keys::names(&request.keys, &request.nodes)));
        Kind::ActivateKeys
            .with([names].into_iter().chain(covered.map(|stake| with_stake(Name::Covered.checked(), stake))))
    }

    async fn delete_step(&self, build: BuildId, request: &DeleteRequest) -> Result<StepDetails> {
        let Some(Deletable { summary, unreleased }) =
            deletion::judge(self.kv, build, request, self.now).await?
        else {
            return Ok(Kind::Delete.with([]));
        };
        // The summary's own totals are the requester's word.
        let books = Balances::read(self.kv, build).await?;
        let mut figures = vec![
            Name::Credited.checked().fen(books.credited),
            Name::Refunded.checked().fen(books.refunded),
            // No node can see whether that file is kept.
            Name::Archive.claimed().text(request.archive.id().to_string()),
        ];
        figures.extend((!unreleased.is_zero()).then(|| Name::Unreleased.checked().fen(unreleased)));
        figures
            .extend(summary.findings.iter().map(|finding| Name::Finding.claimed().text(shortened(finding))));
        let accepted =
            [DAILY_LIMIT, BALANCE, RETURNS].into_iter().filter(|kind| request.accept.contains(*kind));
        figures.extend(accepted.map(|kind| Name::Accepted.claimed().text(kind)));
        Ok(Kind::Delete.with(figures))
    }
}

impl Facts {
    /// Adds the sponsors and, if the first step puts a plan in force, its tables, changes and warnings.
    fn add_plan(&self, details: &mut Details) {
        let Some(plan) = &self.plan else { return };
        details.sponsors = plan.sponsors();
        details.more_sponsors = cut(&mut details.sponsors);
        let kind = details.steps.first().map(|step| step.kind);
        if !matches!(kind, Some(Kind::Activate | Kind::Amend | Kind::UndoAmendment | Kind::Reinstate)) {
            return;
        }
        details.plan = Some(Box::new(plan.tables()));
        let mut warnings = Vec::new();
        if let Some(replaced) = &self.replaced {
            changes::add(details, &replaced.manifest, &plan.manifest);
            warnings = warnings::of_changes(&replaced.manifest, &plan.manifest);
        }
        warnings.extend(warnings::of_plan(plan));
        details.warnings = warnings::capped(warnings);
    }

    fn event_name(&self, proposal: &Proposal) -> Option<EventName> {
        if let Some(record) = &self.event {
            let EventRecord { event: id, build, timezone, .. } = record.clone();
            return Some(EventName { id, name: record.title().to_owned(), build, timezone });
        }
        let manifest = &self.plan.as_ref()?.manifest;
        let name = match proposal {
            _ if manifest.campaign.is_some() => manifest.name(),
            Proposal::Activate(request) => request.event.title(),
            Proposal::Agenda(request) if !request.name.is_empty() => request.name.as_str(),
            _ => manifest.name(),
        };
        let timezone = manifest.timezone.clone();
        Some(EventName { id: manifest.event.clone(), name: shortened(name), build: manifest.build, timezone })
    }

    fn agenda_step(&self, step: &AgendaStep, agenda: &Agenda, request: &AgendaRequest) -> StepDetails {
        match step {
            AgendaStep::Activate { accept } => self.activate(accept),
            AgendaStep::Amend => self.amend(Kind::Amend, &request.reason),
            AgendaStep::Close { grace_ms } => self.close(*grace_ms),
            AgendaStep::Follow(limits) => {
                Kind::Follow.with(self.limits(limits, agenda, request.new_delay_ms()))
            }
            AgendaStep::Release(limits) => {
                Kind::Release.with(self.limits(limits, agenda, request.new_delay_ms()))
            }
            AgendaStep::Credit => {
                let explained = self.plan.as_ref().map(|plan| explained_max(plan.budget.fen));
                Kind::Credit.with(explained.map(|sum| Name::Explained.checked().fen(sum)))
            }
            AgendaStep::Refund => Kind::Refund.with(self.balances()),
        }
    }

    fn activate(&self, accept: &BTreeSet<Accept>) -> StepDetails {
        let mut figures = self.plan.as_ref().map(Plan::figures).unwrap_or_default();
        figures.extend(self.funding_figures());
        figures.extend(self.way.map(cash::way_figure));
        figures.extend(accept.iter().map(|accepted| match accepted {
            Accept::Seeded => Name::Accepted.claimed().text("seeded"),
            Accept::PastSlots => Name::Accepted.claimed().text("past-slots"),
            Accept::HistoryKey => Name::Accepted.claimed().text("history-key"),
        }));
        figures.extend(self.closed.as_ref().map(|closed| Name::EndsEvent.checked().text(closed)));
        Kind::Activate.with(figures)
    }

    fn amend(&self, kind: Kind, reason: &str) -> StepDetails {
        let before = self.replaced.as_ref().map(|plan| with_stake(Name::BudgetBefore.checked(), plan.budget));
        let reason = (!reason.is_empty()).then(|| Name::AmendmentReason.claimed().text(shortened(reason)));
        kind.with(
            before.into_iter().chain(self.changed_figures()).chain(self.funding_figures()).chain(reason),
        )
    }

    /// Returns the step that puts a lost plan back in force, or else vouches for the plan in force.
    fn reinstate(&self, request: Option<&ReinstateRequest>) -> StepDetails {
        let event = request.map(|request| &request.lost).or(self.event.as_ref());
        let amendments = event.map_or(0, |event| event.steering.amendments.len());
        let mut figures = self.changed_figures();
        figures.push(Name::Amendments.claimed().count(amendments as u64));
        let is_vouched = request.is_none_or(|request| request.vouched);
        figures.extend(is_vouched.then(|| Name::Accepted.claimed().text("newest")));
        Kind::Reinstate.with(figures)
    }

    /// Returns the figures of the next plan, each with the value that it replaces.
    fn changed_figures(&self) -> Vec<Figure> {
        let [before, after] =
            [&self.replaced, &self.plan].map(|plan| plan.as_ref().map(Plan::figures).unwrap_or_default());
        let marked = |figure: Figure| {
            let replaced = before.iter().find(|earlier| earlier.name == figure.name);
            figure.replacing(replaced.cloned())
        };
        after.into_iter().map(marked).collect()
    }

    fn close(&self, grace_ms: Option<u64>) -> StepDetails {
        let Some(event) = &self.event else { return Kind::Close.with([]) };
        let grace_ms = grace_ms.unwrap_or(event.open_grace_ms);
        let mut figures = vec![Name::Grace.checked().span(grace_ms)];
        if event.last_ticket_ends().0 < self.now.0.saturating_add(grace_ms) {
            figures.push(Name::LastOpen.checked().at(event.last_ticket_ends()));
        }
        let unfinished = event.slots.iter().filter(|slot| self.now < slot.end_ms);
        let ids: Vec<&str> = unfinished.map(|slot| slot.id.as_str()).collect();
        if !ids.is_empty() && event.state != EventState::Closed {
            figures.push(Name::CutSlots.checked().text(shortened(&ids.join(", "))));
        }
        figures.extend(self.balances());
        Kind::Close.with(figures)
    }

    fn balances(&self) -> Vec<Figure> {
        let Some(unopened) = self.unopened else { return Vec::new() };
        let opened = self.plan.as_ref().and_then(|plan| plan.manifest.amount_fen.checked_sub(unopened));
        let mut figures = Vec::from_iter(opened.map(|opened| Name::Opened.checked().fen(opened)));
        figures.push(Name::Unopened.checked().fen(unopened));
        figures
    }
}

fn with_stake(figure: Figure, stake: Stake) -> Figure {
    figure.fen(stake.fen).count(stake.packets)
}

/// Shortens a list, and returns the number of entries that it loses.
fn cut<T>(list: &mut Vec<T>) -> usize {
    let lost = list.len().saturating_sub(LIST_MAX);
    list.truncate(LIST_MAX);
    lost
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

//! Puts a request for approval into figures.
//!
//! Invariant: a figure counts as checked only if this node has read it from a signed manifest or the books, or if
//! the cluster holds the requester to it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use access::records;
use admin::api::{Accept, Stake, Step};
use admin::error::Result;
use admin::money::payout::PayoutStep;
use admin::security::accepted::Accepted;
use admin::security::agenda::{Agenda, AgendaRequest, AgendaStep, PayLimits};
use admin::security::details::{
    Details, EventName, Figure, FigureName as Name, SponsorSum, StepDetails, StepKind as Kind, Worded,
};
use admin::security::invitations::check_code;
use admin::security::people::PersonRequest;
use payment::payout::mandate::Terms;
use payment::reconcile::follow::explained_max;
use ticket::amendment::Changes;
use ticket::control::{EventRecord, EventState};
use ticket::edition::Edition;
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::money::{Fen, Tally};
use world::text::Language;

use crate::authority::deeds::{Judge, changes_of};
use crate::authority::proposal::Proposal;
use crate::span::DAY_MS;

/// Entries that each list keeps. Requests are stored in the system group.
const LIST_MAX: usize = 100;
/// Characters that are kept of a requester's text.
const TEXT_CHARS_MAX: usize = 500;

/// The node's knowledge of a request's build. What it cannot read is left out, and holds nothing up.
#[derive(Default)]
struct Facts {
    event: Option<EventRecord>,
    /// Of the edition that the request names, or else of the one in force.
    manifest: Option<Manifest>,
    budget_in_force: Option<Stake>,
    /// The budget once the request is carried out.
    budget: Option<Stake>,
    unopened: Option<Fen>,
    terms: Option<Terms>,
    /// Name of the active event, if it is closed.
    closed: Option<String>,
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
            _ => vec![facts.step(proposal)],
        };
        let mut details = Details { event: facts.event_name(proposal), steps, ..Details::default() };
        let Some(manifest) = &facts.manifest else { return Ok(details) };
        details.sponsors = sponsors(manifest);
        details.more_sponsors = cut(&mut details.sponsors);
        let changes = match details.steps.first().map(|step| step.kind) {
            Some(Kind::Amend) => changes_of(manifest, false),
            Some(Kind::UndoAmendment) => changes_of(manifest, true),
            _ => None,
        };
        if let Some(changes) = changes {
            add_changes(&mut details, changes);
        }
        Ok(details)
    }

    async fn facts(&self, proposal: &Proposal, build: BuildId) -> Result<Facts> {
        let event = records::event_of(self.kv, build).await?.map(|event| event.record);
        let in_force = event.as_ref().map_or(build.into(), EventRecord::edition);
        let named = match proposal {
            Proposal::Agenda(request) => request.edition(),
            Proposal::Amend(request) => request.edition(),
            _ => in_force,
        };
        let manifest = (self.builds.manifest)(named).ok().map(|(manifest, _)| manifest);
        let next = match (proposal, &manifest) {
            (Proposal::Amend(request), Some(manifest)) if request.undo => {
                Edition { build, amendment: manifest.amendments.iter().nth_back(1).map(|earlier| earlier.id) }
            }
            _ => named,
        };
        let may_wind_up = event.is_some() && matches!(proposal, Proposal::Agenda(_) | Proposal::Event(_));
        let active = records::event(self.kv).await?.map(|active| active.record);
        let closed = active.filter(|active| active.state == EventState::Closed);
        Ok(Facts {
            unopened: if may_wind_up { self.unopened(build).await } else { None },
            terms: self.terms(build).await?,
            budget_in_force: (self.builds.worth)(in_force, None).ok(),
            budget: (self.builds.worth)(next, None).ok(),
            closed: closed.map(|closed| closed.title().to_owned()),
            event,
            manifest,
        })
    }
}

impl Facts {
    fn event_name(&self, proposal: &Proposal) -> Option<EventName> {
        if let Some(record) = &self.event {
            let EventRecord { event: id, build, timezone, .. } = record.clone();
            return Some(EventName { id, name: record.title().to_owned(), build, timezone });
        }
        let manifest = self.manifest.as_ref()?;
        let name = match proposal {
            _ if manifest.campaign.is_some() => manifest.name(),
            Proposal::Activate(request) => request.event.title(),
            Proposal::Agenda(request) if !request.name.is_empty() => request.name.as_str(),
            _ => manifest.name(),
        };
        let timezone = manifest.timezone.clone();
        Some(EventName { id: manifest.event.clone(), name: shortened(name), build: manifest.build, timezone })
    }

    fn step(&self, proposal: &Proposal) -> StepDetails {
        match proposal {
            Proposal::Activate(request) => self.activate(&request.accept),
            Proposal::Amend(request) if request.undo => self.amend(Kind::UndoAmendment, &request.reason),
            Proposal::Amend(request) => self.amend(Kind::Amend, &request.reason),
            Proposal::Event(request) => match request.step {
                Step::Close { grace_ms } => self.close(grace_ms),
                Step::End => Kind::Refund.with(self.balances()),
                _ => Kind::Reopen.with([]),
            },
            Proposal::Credit { accepted, pending, .. } => {
                let pending = with_stake(Name::Pending.claimed(), *pending);
                Kind::Credit.with([vec![pending], of_accepted(accepted)].concat())
            }
            Proposal::Payout(request) => payout_step(&request.step),
            Proposal::Purge(letters) => {
                Kind::Purge.with([with_stake(Name::Letters.claimed(), letters.stake)])
            }
            Proposal::AddSessionKey { id, .. } | Proposal::AddIssuer { id, .. } => {
                Kind::AddLogin.with([Name::Login.checked().text(shortened(id))])
            }
            Proposal::AddTreasurer(request) => treasurer(request),
            Proposal::Reinstate(_) | Proposal::Vouch(_) => Kind::Reinstate.with([]),
            Proposal::ActivateKeys(..) => Kind::ActivateKeys.with([]),
            Proposal::Delete(..) => Kind::Delete.with([]),
            Proposal::Agenda(_) => Kind::Other.with([]),
        }
    }

    fn agenda_step(&self, step: &AgendaStep, agenda: &Agenda, request: &AgendaRequest) -> StepDetails {
        match step {
            AgendaStep::Activate { accept } => self.activate(accept),
            AgendaStep::Amend => self.amend(Kind::Amend, &request.reason),
            AgendaStep::Close { grace_ms } => self.close(*grace_ms),
            AgendaStep::Follow(limits) => {
                let delay = (request.delay_ms > 0).then(|| Name::Delay.claimed().span(request.delay_ms));
                Kind::Follow.with(self.limits(limits, agenda).into_iter().chain(delay))
            }
            AgendaStep::Release(limits) => Kind::Release.with(self.limits(limits, agenda)),
            AgendaStep::Credit => Kind::Credit
                .with(self.budget.map(|budget| Name::Explained.claimed().fen(explained_max(budget.fen)))),
            AgendaStep::Refund => Kind::Refund.with(self.balances()),
        }
    }

    fn activate(&self, accept: &BTreeSet<Accept>) -> StepDetails {
        let mut figures =
            Vec::from_iter(self.budget.map(|budget| with_stake(Name::Budget.checked(), budget)));
        figures.extend(self.manifest.iter().flat_map(of_plan));
        figures.extend(accept.iter().map(|accepted| match accepted {
            Accept::Seeded => Name::Accepted.claimed().text("seeded"),
            Accept::PastSlots => Name::Accepted.claimed().text("past-slots"),
            Accept::HistoryKey => Name::Accepted.claimed().text("history-key"),
        }));
        figures.extend(self.closed.as_ref().map(|closed| Name::EndsEvent.checked().text(closed)));
        Kind::Activate.with(figures)
    }

    fn amend(&self, kind: Kind, reason: &str) -> StepDetails {
        let before = self.budget_in_force.map(|budget| with_stake(Name::BudgetBefore.checked(), budget));
        let after = self.budget.map(|budget| with_stake(Name::Budget.checked(), budget));
        let reason = (!reason.is_empty()).then(|| Name::AmendmentReason.claimed().text(shortened(reason)));
        kind.with([before, after, reason].into_iter().flatten())
    }

    fn close(&self, grace_ms: Option<u64>) -> StepDetails {
        let grace_ms = grace_ms.or(self.event.as_ref().map(|event| event.open_grace_ms));
        let grace = grace_ms.map(|grace_ms| Name::Grace.checked().span(grace_ms));
        Kind::Close.with(grace.into_iter().chain(self.balances()))
    }

    fn balances(&self) -> Vec<Figure> {
        let Some(unopened) = self.unopened else { return Vec::new() };
        let opened = self.manifest.as_ref().and_then(|manifest| manifest.amount_fen.checked_sub(unopened));
        let mut figures = Vec::from_iter(opened.map(|opened| Name::Opened.checked().fen(opened)));
        figures.push(Name::Unopened.checked().fen(unopened));
        figures
    }

    fn limits(&self, limits: &PayLimits, agenda: &Agenda) -> Vec<Figure> {
        let mut figures = vec![Name::Ceiling.checked().fen(limits.ceiling)];
        figures.extend(agenda.account.as_ref().map(|account| Name::Backend.checked().text(account)));
        figures.push(match self.terms.as_ref().map(|terms| terms.deadline_ms).or(limits.deadline_ms) {
            Some(deadline) => Name::Deadline.checked().at(deadline),
            None => Name::PayoutTime.checked().span(u64::from(limits.days) * DAY_MS),
        });
        figures.push(Name::Explained.claimed().fen(explained_max(limits.ceiling)));
        figures
    }
}

fn of_plan(manifest: &Manifest) -> Vec<Figure> {
    let starts = manifest.slots.iter().map(|slot| slot.start_ms).min();
    let ends = manifest.slots.iter().map(|slot| slot.end_ms).max();
    let tax = manifest.tax_rate().and_then(|rate| rate.tax_on(manifest.amount_fen));
    let mut figures = vec![Name::Scheme.checked().text(&manifest.scheme)];
    // The requester can activate the plan at other times.
    figures.extend(starts.map(|starts| Name::Starts.claimed().at(starts)));
    figures.extend(ends.map(|ends| Name::Ends.claimed().at(ends)));
    figures.extend(tax.map(|tax| Name::Tax.checked().fen(tax)));
    figures
}

fn payout_step(step: &PayoutStep) -> StepDetails {
    let sum = |name: Name, payments: &Tally| name.claimed().fen(payments.fen).count(payments.count);
    match step {
        PayoutStep::Release { terms, ceiling, until_ms, accept } => {
            let mut figures = vec![Name::Ceiling.checked().fen(*ceiling)];
            figures.extend(of_terms(&terms.terms));
            figures.extend(until_ms.map(|until| Name::Until.checked().at(until)));
            figures.extend(of_accepted(accept));
            let kind = if until_ms.is_some() { Kind::Follow } else { Kind::Release };
            kind.with(figures)
        }
        PayoutStep::Export(new) => Kind::Export.with([sum(Name::Orders, new)]),
        PayoutStep::ExportAgain { new, repeated } => {
            Kind::Export.with([sum(Name::Orders, new), sum(Name::Repeated, repeated)])
        }
        PayoutStep::Import { paid, refused, .. } => {
            Kind::Import.with([sum(Name::Paid, paid), sum(Name::Refused, refused)])
        }
        PayoutStep::Correct { paid, refused, returned, paid_after_all, .. } => Kind::Import.with([
            sum(Name::Paid, paid),
            sum(Name::Refused, refused),
            sum(Name::Returned, returned),
            sum(Name::PaidAfterAll, paid_after_all),
        ]),
        PayoutStep::Reduce { orders, .. } | PayoutStep::Close(orders) => {
            Kind::CloseOrders.with([sum(Name::Orders, orders)])
        }
        PayoutStep::Lapse(unpaid) => Kind::Lapse.with([sum(Name::Orders, unpaid)]),
        PayoutStep::CatchUp { ceiling, .. } => Kind::CatchUp.with([Name::Ceiling.checked().fen(*ceiling)]),
        PayoutStep::Revise(terms) => Kind::ReviseTerms.with(of_terms(terms)),
        PayoutStep::Resume => Kind::ResumePayouts.with([]),
        PayoutStep::Adopt(_) | PayoutStep::Finish { .. } | PayoutStep::Pause => Kind::Other.with([]),
    }
}

fn of_terms(terms: &Terms) -> [Figure; 2] {
    [Name::Backend.checked().text(terms.account()), Name::Deadline.checked().at(terms.deadline_ms)]
}

fn of_accepted(accepted: &Accepted) -> Vec<Figure> {
    let findings = accepted.findings.iter().map(|finding| Name::Finding.claimed().text(finding.line()));
    findings.chain(accepted.explained.map(|sum| Name::Explained.claimed().fen(sum))).collect()
}

/// Returns the step that adds a treasurer. No node can tell who holds the token.
pub(super) fn treasurer(request: &PersonRequest) -> StepDetails {
    Kind::AddTreasurer.with([
        Name::Person.claimed().text(&request.name),
        Name::ValidFor.checked().span(u64::from(request.days) * DAY_MS),
        Name::CheckCode.checked().text(check_code(request.token)),
    ])
}

fn with_stake(figure: Figure, stake: Stake) -> Figure {
    figure.fen(stake.fen).count(stake.packets)
}

fn sponsors(manifest: &Manifest) -> Vec<SponsorSum> {
    let mut sums = BTreeMap::new();
    for batch in &manifest.batches {
        let empty =
            || SponsorSum { name: batch.sponsor.clone(), packets: 0, fen: Fen::ZERO, accounts: Vec::new() };
        let sum = sums.entry(batch.sponsor_id).or_insert_with(empty);
        if !batch.account.is_empty()
            && !sum.accounts.contains(&batch.account)
            && sum.accounts.len() < LIST_MAX
        {
            sum.accounts.push(batch.account.clone());
        }
        sum.packets += batch.count;
        sum.fen = sum.fen.checked_add(batch.amount_fen).expect("a manifest was checked to add up");
    }
    let mut sums: Vec<SponsorSum> = sums.into_values().collect();
    sums.sort_by_key(|sum| Reverse(sum.fen));
    sums
}

fn add_changes(details: &mut Details, mut changes: Changes) {
    for reduction in changes.reductions() {
        let worded =
            Worded { en: reduction.describe(Language::English), zh: reduction.describe(Language::Chinese) };
        details.reductions.push(worded);
    }
    details.reductions.truncate(LIST_MAX);
    details.more_changes = cut(&mut changes.deposits) + cut(&mut changes.terms) + cut(&mut changes.packets);
    details.changes = Some(changes);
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

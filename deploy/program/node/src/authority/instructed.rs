//! Decides whether a deed is the one that two treasurers have instructed the treasury to do. Pure.
//!
//! Invariant: whatever an action does not name has its default. A deed that goes beyond it needs an approval of its own.

use admin::money::payout::PayoutStep;
use admin::security::agenda::{AgendaRequest, AgendaStep, PayLimits};
use admin::security::instruction::{Action, PlanInputs};
use payment::cash::Fact;
use ticket::manifest::Manifest;

use crate::authority::proposal::Proposal;

/// Returns true if an action covers a proposal. `manifest` is the one that an agenda names.
pub(super) fn covers(action: &Action, proposal: &Proposal, manifest: Option<&Manifest>) -> bool {
    match proposal {
        Proposal::Agenda(request) => {
            manifest.is_some_and(|manifest| covers_agenda(action, request, manifest))
        }
        Proposal::Payout(request) => {
            let keeps_delay = request.shorter_delay_ms.is_none();
            action.build() == Some(request.build) && keeps_delay && covers_payout(action, &request.step)
        }
        Proposal::Book(build, fact) => action.build() == Some(*build) && covers_booking(action, fact),
        _ => false,
    }
}

fn covers_agenda(action: &Action, request: &AgendaRequest, manifest: &Manifest) -> bool {
    if request.slots.is_some() || request.shorter_delay_ms.is_some() {
        return false;
    }
    let is_usual = |limits: &PayLimits| limits.ceiling <= manifest.amount_fen && limits.deadline_ms.is_none();
    let mut steps = request.steps.iter();
    match action {
        Action::Launch { plan, delay_ms } => {
            let is_named = |step: &AgendaStep| match step {
                AgendaStep::Activate { accept } => accept.is_empty(),
                AgendaStep::Follow(limits) => delay_ms.is_some() && is_usual(limits),
                _ => false,
            };
            let has_delay = request.delay_ms == delay_ms.unwrap_or(0);
            *plan == PlanInputs::of(manifest) && has_delay && steps.all(is_named)
        }
        Action::Amend { build, base, plan } => {
            let is_named = |step: &AgendaStep| match step {
                AgendaStep::Amend => true,
                AgendaStep::Follow(limits) => is_usual(limits),
                _ => false,
            };
            let follows_base =
                manifest.amendment().is_some_and(|it| it.base == *base && it.carried.is_empty());
            let is_planned = *build == request.build && follows_base && *plan == PlanInputs::of(manifest);
            is_planned && request.delay_ms == 0 && steps.all(is_named)
        }
        Action::Finish { build, grace_ms } => {
            let is_named = |step: &AgendaStep| match step {
                AgendaStep::Close { grace_ms: asked } => asked == grace_ms,
                AgendaStep::Release(limits) => is_usual(limits),
                AgendaStep::Credit | AgendaStep::Refund => true,
                _ => false,
            };
            *build == request.build && request.delay_ms == 0 && steps.all(is_named)
        }
        _ => false,
    }
}

fn covers_payout(action: &Action, step: &PayoutStep) -> bool {
    match (action, step) {
        (Action::Export { orders, again: Some(_), .. }, PayoutStep::ExportAgain { new, repeated }) => {
            new.count == 0 && new.fen.is_zero() && orders == repeated
        }
        (Action::Export { orders, again: None, .. }, PayoutStep::Export(asked))
        | (Action::CloseOrders { orders, .. }, PayoutStep::Close(asked))
        | (Action::Lapse { purses: orders, .. }, PayoutStep::Lapse(asked)) => orders == asked,
        (Action::Import { file, .. }, PayoutStep::Import { file: asked, .. })
        | (Action::Import { file, corrects: true, .. }, PayoutStep::Correct { file: asked, .. }) => {
            file == asked
        }
        (Action::ResumePayouts { .. }, PayoutStep::Resume) => true,
        _ => false,
    }
}

fn covers_booking(action: &Action, fact: &Fact) -> bool {
    match (action, fact) {
        (Action::Transferred { part, .. }, Fact::Transferred(asked))
        | (Action::TakeBack { part, .. }, Fact::TakenBack(asked)) => part == asked,
        (Action::PaidByHand { fen, .. }, Fact::PaidByHand { fen: asked, .. }) => fen == asked,
        _ => false,
    }
}

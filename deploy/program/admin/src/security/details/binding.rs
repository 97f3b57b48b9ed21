//! Decides whether a command still does what its approver was shown. Pure.
//!
//! A request's id hashes a sentence, which cannot change between versions and cannot hold a time that is counted from
//! the command. So a node also makes the figures again at each use, and compares them with those that it stored.
//!
//! Invariant: every figure has a [`Binding`], and only a reading may differ for the worse after the approval.

use world::UnixMs;

use super::{DETAILS_FORMAT, Details, Figure, FigureName, StepDetails, StepKind};

/// The way in which an approval binds a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binding {
    /// The request's sentence or its manifest's digest determines it.
    Identity,
    /// Each use compares it with the approved value.
    Same,
    /// Each use may name a later time.
    NotEarlier,
    /// Each use may name a longer time.
    NotShorter,
    /// It describes the time of the request. Users or operators can change it, and the card says so.
    Reading,
}

impl FigureName {
    pub fn binding(self) -> Binding {
        use FigureName as F;
        match self {
            F::Starts => Binding::NotEarlier,
            F::Delay => Binding::NotShorter,
            F::AmendmentReason | F::Accepted | F::Way | F::Logged | F::LastExport | F::Stated => {
                Binding::Same
            }
            F::Ends | F::Opened | F::Unopened | F::Pending | F::CutSlots | F::LastOpen => Binding::Reading,
            F::Deposit | F::AssumedDeposits | F::FromBalances => Binding::Reading,
            _ => Binding::Identity,
        }
    }
}

impl Details {
    /// Returns true if an approval of these figures covers a command that has the figures `asked` at `now`.
    pub fn covers(&self, asked: &Details, now: UnixMs) -> bool {
        let steps = || self.steps.iter().zip(&asked.steps);
        if !steps().all(|(approved, asked)| approved.allows_times(asked, now)) {
            return false;
        }
        // Version 0.3.0 stored no other figure that its sentence does not bind.
        if self.format < DETAILS_FORMAT {
            return true;
        }
        steps().all(|(approved, asked)| approved.compared().eq(asked.compared()))
            && self.covers_plan(asked)
            && (!self.activates() || self.event_title() == asked.event_title())
    }

    /// Returns the earliest time at which the request lets a slot run, if it decides that.
    pub fn start(&self) -> Option<UnixMs> {
        self.steps.first()?.start()
    }

    fn covers_plan(&self, asked: &Details) -> bool {
        let Some(approved) = &self.plan else { return true };
        let Some(plan) = &asked.plan else { return false };
        approved.manifest == plan.manifest
            && self.base == asked.base
            && (!self.activates() || approved.timetable == plan.timetable)
            && asked.input_warnings.iter().all(|warning| self.input_warnings.contains(warning))
    }

    fn activates(&self) -> bool {
        self.steps.first().is_some_and(|step| step.kind == StepKind::Activate)
    }

    fn event_title(&self) -> Option<&str> {
        self.event.as_ref().map(|event| event.name.as_str())
    }
}

impl StepDetails {
    fn allows_times(&self, asked: &StepDetails, now: UnixMs) -> bool {
        let is_early =
            self.start().zip(asked.start()).is_some_and(|(approved, asked)| asked.max(now) < approved);
        let is_shorter = asked.delay_ms() < self.delay_ms();
        // Somebody may have lengthened the delay since the approver read it.
        let cuts_more = asked.shortens_delay() && self.delay_in_force_ms() < asked.delay_in_force_ms();
        !is_early && !is_shorter && !cuts_more
    }

    fn start(&self) -> Option<UnixMs> {
        self.bound_as(Binding::NotEarlier)?.at_ms
    }

    fn delay_ms(&self) -> Option<u64> {
        self.bound_as(Binding::NotShorter)?.span_ms
    }

    /// Returns the delay at the time of the request. A card of version 0.3.0 may have none.
    fn delay_in_force_ms(&self) -> Option<u64> {
        let delay = self.bound_as(Binding::NotShorter)?;
        delay.before.as_deref().unwrap_or(delay).span_ms
    }

    fn shortens_delay(&self) -> bool {
        self.delay_ms() < self.delay_in_force_ms()
    }

    fn bound_as(&self, binding: Binding) -> Option<&Figure> {
        self.figures.iter().find(|figure| figure.name.binding() == binding)
    }

    fn compared(&self) -> impl Iterator<Item = &Figure> {
        self.figures.iter().filter(|figure| figure.name.binding() == Binding::Same)
    }
}

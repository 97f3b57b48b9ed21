//! Decides what a step of payouts makes of a mandate, and words that for the second treasurer.
//!
//! ```text
//!   step      needs                                                   the mandate gets
//!   release   signed terms, the same as before; ceiling <= budget     a grant; the higher ceiling
//!   export    the back end `file`, or a deadline that is over;        a grant
//!             no pause
//!   import    the back end `file`, or a deadline that is over         a grant
//!   lapse     a deadline that is over                                 a grant
//!   finish                                                            loses the grant, if the work is done
//!   pause                                                             a pause
//!   resume                                                            loses its pause
//! ```
//! Invariants: terms never change, and the ceiling never falls. Every change that allows more has a sentence,
//! which names all that it allows. Treasurers pay or lapse nothing while a payer may still send it.

use std::time::Duration;

use admin::error::{Context, ErrorKind, Result};
use admin::money::payout::{CLOCK_MARGIN, PayoutRequest, PayoutStep};
use admin::security::journal::Outcome;
use admin::text::{local_time, rfc3339};
use payment::payout::mandate::{Grant, Mandate, Pause, Scope, SignedTerms, Terms};
use payment::payout::settings::{Backend, DAY};
use ticket::control::FORMAT;
use ticket::money::Fen;
use ticket::sign::VerifyingKey;
use world::UnixMs;

/// Lifetime of a grant for one run, unless its treasurer reports success sooner.
pub(crate) const ONE_RUN_FOR: Duration = Duration::from_secs(12 * 3_600);
const GRANT_DAYS_MAX: u32 = 366;
/// Characters of a pause's reason that are kept. Every payer reads the mandate twice a second.
const REASON_CHARS_MAX: usize = 500;

/// The facts about a build that a node has from its own disk.
#[derive(Clone, Debug)]
pub(crate) struct Build {
    pub event: String,
    pub timezone: String,
    pub budget: Fen,
    pub signer: VerifyingKey,
}

/// The person who takes a step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker<'a> {
    pub name: &'a str,
    /// Name in the caller's certificate, or else `name`. It holds the grant, because the peers port sees no
    /// tokens.
    pub certified: &'a str,
}

/// A step's effect on a mandate.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub next: Mandate,
    /// The deed that two treasurers must agree on; `None` if the step only forbids.
    pub sentence: Option<String>,
    /// Differences, for the journal.
    pub notes: Vec<String>,
}

/// Everything that decides a step.
pub(super) struct Case<'a> {
    pub request: &'a PayoutRequest,
    pub asker: Asker<'a>,
    pub mandate: Option<&'a Mandate>,
    /// The back end in `cluster.toml`.
    pub backend: Option<Backend>,
    /// Reads the build. A pause never calls it, and so works on a node that cannot.
    pub build: &'a dyn Fn() -> Result<Build>,
    pub now: UnixMs,
}

impl Case<'_> {
    /// Returns the step's effect; `None` if the mandate is already as the step wants it.
    pub fn decide(&self) -> Result<Option<Change>> {
        match &self.request.step {
            PayoutStep::Release { terms, ceiling, until_ms, accept } => {
                self.release(terms, *ceiling, *until_ms, accept)
            }
            PayoutStep::Export(payments) => {
                self.check_not_paused()?;
                self.check_no_payer_sends("be exported")?;
                self.one_run(Scope::Export, &format!("export {payments} as a file to be paid"))
            }
            PayoutStep::Import { file, paid, refused } => {
                self.check_no_payer_sends("be imported")?;
                let what =
                    format!("book {paid} as paid and {refused} as refused, from the file with digest {file}");
                self.one_run(Scope::Import, &what)
            }
            PayoutStep::Lapse(payments) => {
                self.check_deadline_is_over("lapse")?;
                let what = format!("return the unpaid {payments} to the sponsors");
                self.one_run(Scope::Lapse, &what)
            }
            PayoutStep::Finish { scope, end } if end.outcome == Outcome::Done => self.end_grant(*scope),
            // The grant stays, so that the command can be repeated.
            PayoutStep::Finish { .. } => self.mandate().map(|_| None),
            PayoutStep::Pause => self.pause(),
            PayoutStep::Resume => self.resume(),
        }
    }

    pub fn mandate(&self) -> Result<&Mandate> {
        let build = self.request.build;
        let fix = "`hongbao reconcile run --release` begins them";
        self.mandate
            .context(ErrorKind::NotFound, format_args!("payouts of build {build} have not begun: {fix}"))
    }

    fn release(
        &self,
        signed: &SignedTerms,
        ceiling: Fen,
        until: Option<UnixMs>,
        findings: &[String],
    ) -> Result<Option<Change>> {
        let build = (self.build)()?;
        self.check_terms(signed, &build)?;
        ErrorKind::Invalid.unless(ceiling <= build.budget, || {
            format!("the ceiling of {ceiling} yuan exceeds the budget of {} yuan: lower it", build.budget)
        })?;
        until.map_or(Ok(()), |until| self.check_ahead("the end", until, GRANT_DAYS_MAX, &build))?;

        let time = |at| local_time(at, &build.timezone);
        let Terms { backend, deadline_ms, .. } = signed.terms;
        let deadline = time(deadline_ms);
        let during = until.map_or("once".to_owned(), |until| format!("until {}", time(until)));
        let mut what = format!(
            "credit pending packets and release credits {during}, up to {ceiling} yuan in all, to be paid \
             through {backend} by the deadline {deadline}"
        );
        if !findings.is_empty() {
            what.push_str(&format!(", in spite of these findings: {}", findings.join(", ")));
        }

        let first = || Mandate {
            format: FORMAT,
            signed: signed.clone(),
            ceiling: Fen::ZERO,
            paused: None,
            grants: Vec::new(),
        };
        let before = self.mandate.cloned().unwrap_or_else(first);
        let until = until.unwrap_or(self.now.plus(ONE_RUN_FOR));
        let Some(mut change) = self.grant(&before, Scope::Release, until, &what) else { return Ok(None) };
        if self.mandate.is_none() {
            change.notes.push(format!("terms: none -> through {backend}, deadline {deadline}"));
        }
        if before.ceiling < ceiling {
            change.next.ceiling = ceiling;
            change.notes.push(format!("ceiling: {} -> {ceiling} yuan", before.ceiling));
        }
        Ok(Some(change))
    }

    fn check_terms(&self, signed: &SignedTerms, build: &Build) -> Result<()> {
        let terms = &signed.terms;
        let id = self.request.build;
        let is_genuine =
            terms.build == id && terms.event == build.event && signed.is_signed_by(&build.signer);
        ErrorKind::Unverified.unless(is_genuine, || {
            format!("finance has not signed these terms for build {id}: use the directory that was activated")
        })?;
        if let Some(known) = self.mandate.map(Mandate::terms) {
            ErrorKind::Refused.unless(known == terms, || {
                let deadline = local_time(known.deadline_ms, &build.timezone);
                let backend = known.backend;
                format!("build {id} is paid through {backend} by {deadline}, and these terms cannot change")
            })?;
        }
        let backend = terms.backend;
        ErrorKind::Refused.unless(self.backend == Some(backend), || {
            let own = self.backend.map_or("no back end", Backend::name);
            let fix = "set it in [payout] on every node, and restart them";
            format!("the terms name the back end {backend}, but this node's cluster.toml names {own}: {fix}")
        })?;
        match self.mandate {
            Some(_) => Ok(()),
            None => self.check_ahead("the deadline", terms.deadline_ms, backend.deadline_days_max(), build),
        }
    }

    /// Checks that a time lies in the future, and at the latest on the day after `days_max` days.
    fn check_ahead(&self, what: &str, at: UnixMs, days_max: u32, build: &Build) -> Result<()> {
        let shown = local_time(at, &build.timezone);
        ErrorKind::Invalid
            .unless(self.now < at, || format!("{what} {shown} is in the past: choose a later time"))?;
        ErrorKind::Invalid.unless(at.since(self.now) <= DAY * (days_max + 1), || {
            format!("{what} {shown} is more than {days_max} days away: choose an earlier time")
        })
    }

    fn check_not_paused(&self) -> Result<()> {
        let paused = self.mandate()?.paused.as_ref();
        ErrorKind::Refused.unless(paused.is_none(), || {
            let fix = "see why with `hongbao payout status`, and run `hongbao payout resume` first";
            format!("payouts of build {} are paused: {fix}", self.request.build)
        })
    }

    fn check_no_payer_sends(&self, verb: &str) -> Result<()> {
        match self.mandate()?.terms().backend {
            Backend::File => Ok(()),
            _ => self.check_deadline_is_over(verb),
        }
    }

    fn check_deadline_is_over(&self, verb: &str) -> Result<()> {
        let Terms { build, backend, deadline_ms, .. } = self.mandate()?.terms();
        let over = deadline_ms.plus(CLOCK_MARGIN);
        ErrorKind::Refused.unless(over <= self.now, || {
            let timezone = (self.build)().map(|build| build.timezone).unwrap_or_default();
            format!(
                "no payment of build {build} can {verb} before its deadline, because it may still be made \
                 through {backend}: repeat the command after {}",
                local_time(over, &timezone)
            )
        })
    }

    fn one_run(&self, scope: Scope, what: &str) -> Result<Option<Change>> {
        Ok(self.grant(self.mandate()?, scope, self.now.plus(ONE_RUN_FOR), what))
    }

    /// Gives the asker a grant, in place of any other of this scope. `None` if the same grant still lasts.
    fn grant(&self, mandate: &Mandate, scope: Scope, until: UnixMs, what: &str) -> Option<Change> {
        let Asker { name, certified } = self.asker;
        let Terms { event, build, .. } = mandate.terms();
        let certificate =
            if certified == name { String::new() } else { format!(" (certificate {certified})") };
        let deed = format!("in event {event} (build {build}), let {name}{certificate} {what}");
        let mut next = mandate.clone();
        next.grants.retain(|grant| self.now < grant.until_ms);
        if next.grants.iter().any(|grant| self.is_askers(grant, scope) && grant.deed == deed) {
            return None;
        }
        next.grants.retain(|grant| !self.is_askers(grant, scope));
        next.grants.push(Grant {
            treasurer: certified.to_owned(),
            scope,
            until_ms: until,
            deed: deed.clone(),
        });
        let notes = vec![format!("granted until {}: {deed}", rfc3339(until))];
        Some(Change { next, sentence: Some(deed), notes })
    }

    fn is_askers(&self, grant: &Grant, scope: Scope) -> bool {
        grant.treasurer == self.asker.certified && grant.scope == scope
    }

    fn end_grant(&self, scope: Scope) -> Result<Option<Change>> {
        let mandate = self.mandate()?;
        let mut next = mandate.clone();
        next.grants.retain(|grant| !self.is_askers(grant, scope));
        Ok((next != *mandate).then_some(Change { next, sentence: None, notes: Vec::new() }))
    }

    /// Pauses. A pause for another reason replaces the old one, which voids an approval to resume.
    fn pause(&self) -> Result<Option<Change>> {
        let mandate = self.mandate()?;
        let by = self.asker.name.to_owned();
        let reason: String = self.request.reason.chars().take(REASON_CHARS_MAX).collect();
        if mandate.paused.as_ref().is_some_and(|pause| pause.by == by && pause.reason == reason) {
            return Ok(None);
        }
        let before = if mandate.paused.is_some() { "paused" } else { "running" };
        let notes = vec![format!("payouts of build {}: {before} -> paused", self.request.build)];
        let next = Mandate { paused: Some(Pause { by, reason, at_ms: self.now }), ..mandate.clone() };
        Ok(Some(Change { next, sentence: None, notes }))
    }

    fn resume(&self) -> Result<Option<Change>> {
        let mandate = self.mandate()?;
        let Some(Pause { by, at_ms, .. }) = &mandate.paused else { return Ok(None) };
        let Terms { event, build, backend, .. } = mandate.terms();
        let sentence = format!(
            "resume the payouts of event {event} (build {build}) through {backend}, which {by} paused at {}",
            rfc3339(*at_ms)
        );
        let notes = vec![format!("payouts of build {build}: paused -> running")];
        Ok(Some(Change {
            next: Mandate { paused: None, ..mandate.clone() },
            sentence: Some(sentence),
            notes,
        }))
    }
}

/// Returns a mandate as a restored cluster has it. The old cluster may still pay, and may have used the grants.
pub(crate) fn restored(mandate: Mandate, reason: &str, now: UnixMs) -> Mandate {
    let pause = Pause { by: "restore".to_owned(), reason: reason.to_owned(), at_ms: now };
    Mandate { paused: Some(pause), grants: Vec::new(), ..mandate }
}

/// Returns the scopes in which the holder of a certificate may change the purses of a mandate's build now.
pub(crate) fn granted(mandate: &Mandate, certified: &str, now: UnixMs) -> Vec<Scope> {
    let own = mandate.grants.iter().filter(|grant| grant.treasurer == certified && now < grant.until_ms);
    let is_paused = |scope: &Scope| *scope == Scope::Export && mandate.paused.is_some();
    own.map(|grant| grant.scope).filter(|scope| !is_paused(scope)).collect()
}

//! Decides what a step of payouts makes of a mandate, and words that for the second treasurer.
//!
//! ```text
//!   step      needs                                                   the mandate gets
//!   release   signed terms, the same or revised; ceiling <= budget    a grant; the higher ceiling
//!   catch up  the same, in a restored cluster                         the same, and a pause
//!   export    the back end `file`, or a deadline that is over;        a grant
//!             no pause
//!   import    the back end `file`, or a deadline that is over         a grant
//!   reduce                                                            a grant
//!   close     a deadline that is over                                 a grant
//!   lapse     a deadline that is over; no packet can be opened        a grant
//!   revise    a revision of the terms                                 a grant
//!   adopt     that grant, and finance's signature                     the terms
//!   finish                                                            loses the grant, if the work is done
//!   pause                                                             a pause
//!   resume                                                            loses its pause
//! ```
//! Invariants: neither the deadline nor the ceiling ever falls. Every change that allows more has a sentence,
//! which names all that it allows. Treasurers pay or lapse nothing while a payer may still send it.

mod terms;

use std::time::Duration;

use admin::advice::Command;
use admin::config::TREASURY;
use admin::error::{ErrorKind, OpError, Reason, Result};
use admin::money::coverage;
use admin::money::payout::{CLOCK_MARGIN, PayoutRequest, PayoutStep};
use admin::security::accepted::Accepted;
use admin::security::journal::Outcome;
use admin::text::{event_title, local_time, rfc3339};
use payment::payout::mandate::{Grant, Mandate, Pause, Scope, SharedGrant, SignedTerms, Terms};
use payment::payout::settings::{Backend, DAY};
use ticket::digest::Digest;
use ticket::money::{Fen, Tally};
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
    /// The identity of that back end.
    pub identity: Option<String>,
    /// The last moment at which a packet of the build can be opened, unless it has passed.
    pub last_open: Option<UnixMs>,
    /// True if the build was restored from a snapshot.
    pub restored: Option<&'a payment::restored::Restored>,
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
            PayoutStep::CatchUp { terms, ceiling, what, .. } => self.catch_up(terms, *ceiling, what),
            PayoutStep::Export(new) => {
                self.export(&format!("export {} as a file to be paid", payments(*new)))
            }
            PayoutStep::ExportAgain { new, repeated } => {
                let [new, repeated] = [*new, *repeated].map(payments);
                self.export(&format!(
                    "export {new} as a file to be paid, and REPEAT {repeated} of earlier exports, which a \
                     bank may pay a second time"
                ))
            }
            PayoutStep::Import { file, paid, refused } => {
                self.check_no_payer_sends("be imported")?;
                self.import(*file, *paid, *refused, "")
            }
            PayoutStep::Correct { file, paid, refused, returned, paid_after_all } => {
                // A late payment only lowers what is owed, and payers would otherwise pay it again.
                if returned.count > 0 || self.mandate()?.terms().backend == Backend::File {
                    self.check_no_payer_sends("be imported")?;
                }
                let [returned, paid_after_all] = [*returned, *paid_after_all].map(payments);
                let corrections = format!(
                    "; this changes earlier results: {returned} came back and are owed again, and \
                     {paid_after_all} were paid after all"
                );
                self.import(*file, *paid, *refused, &corrections)
            }
            PayoutStep::Reduce { orders, maximum } => {
                let orders = payments(*orders);
                let what = format!(
                    "close the orders of {orders} that the back end does not take, and pay them in orders of at \
                     most {maximum} yuan"
                );
                self.one_run(Scope::Close, &what)
            }
            PayoutStep::Close(orders) => {
                self.check_deadline_is_over("be closed")?;
                let orders = payments(*orders);
                let what = format!(
                    "close the orders of {orders} that the back end never took, so that they are owed again"
                );
                self.one_run(Scope::Import, &what)
            }
            PayoutStep::Lapse(unpaid) => {
                self.check_deadline_is_over("lapse")?;
                let build = self.mandate()?.terms().build;
                coverage::check_may_lapse(build, self.last_open, &self.timezone())?;
                let what = format!("return the unpaid {} to the sponsors", payments(*unpaid));
                self.one_run(Scope::Lapse, &what)
            }
            PayoutStep::Revise(terms) => self.revise(terms),
            PayoutStep::Adopt(signed) => self.adopt(signed),
            // That grant holds up other treasurers, so it ends after a failure too.
            PayoutStep::Finish { scope: Scope::Revise, .. } => self.end_grant(Scope::Revise),
            PayoutStep::Finish { scope, end } if end.outcome == Outcome::Done => self.end_grant(*scope),
            // The grant stays, so that the command can be repeated.
            PayoutStep::Finish { .. } => self.mandate().map(|_| None),
            PayoutStep::Pause => self.pause(),
            PayoutStep::Resume => self.resume(),
        }
    }

    pub fn mandate(&self) -> Result<&Mandate> {
        let build = self.request.build;
        self.mandate.ok_or_else(|| {
            let message = format!(
                "payouts of build {build} have not begun: `hongbao reconcile run --release` begins them"
            );
            OpError::new(ErrorKind::NotFound, message).because(Reason::PayoutsNotBegun { build })
        })
    }

    fn release(
        &self,
        signed: &SignedTerms,
        ceiling: Fen,
        until: Option<UnixMs>,
        accepted: &Accepted,
    ) -> Result<Option<Change>> {
        let build = (self.build)()?;
        let before = self.with_terms(signed, &build)?;
        if self.mandate.is_none() {
            self.check_first_terms(&signed.terms, &build)?;
        }
        let limits = describe_limits(&signed.terms, ceiling, &build)?;
        until.map_or(Ok(()), |until| self.check_ahead("the end", until, GRANT_DAYS_MAX, &build))?;

        let time = |at| local_time(at, &build.timezone);
        let during = until.map_or("once".to_owned(), |until| format!("until {}", time(until)));
        let mut what = format!("credit pending packets and release credits {during}, {limits}");
        let findings = accepted.lines();
        if !findings.is_empty() {
            what.push_str(&format!(", in spite of these findings: {}", findings.join(", ")));
        }
        let change = match until {
            Some(until) => self.followers_grant(&before, until, &what),
            None => self.grant(&before, Scope::Release, self.now.plus(ONE_RUN_FOR), &what),
        };
        Ok(change.map(|change| self.with_ceiling(change, ceiling, &build)))
    }

    /// Gives the asker a grant that also serves the treasury. She needs it herself while none runs.
    fn followers_grant(&self, mandate: &Mandate, until: UnixMs, what: &str) -> Option<Change> {
        let treasury = Case { asker: Asker { name: TREASURY, certified: TREASURY }, identity: None, ..*self };
        let treasury_deed = treasury.deed(mandate.terms(), what);
        let serves_treasury =
            |grant: &Grant| grant.shared.as_ref().is_some_and(|shared| shared.treasury_deed == treasury_deed);
        let deed = self.deed(mandate.terms(), what);
        let is_usable = |grant: &Grant| self.asker.certified == TREASURY || grant.deed == deed;
        if self.mandate == Some(mandate)
            && self.lasting_grants().into_iter().any(|it| serves_treasury(it) && is_usable(it))
        {
            return None;
        }
        let shared = SharedGrant { asked_by: self.asker.name.to_owned(), treasury_deed };
        Some(self.add_grant(mandate, Scope::Release, until, deed, Some(shared)))
    }

    /// Grants a release that may begin after its deadline, because the snapshot lacks the mandate.
    fn catch_up(&self, signed: &SignedTerms, ceiling: Fen, what: &str) -> Result<Option<Change>> {
        ErrorKind::Refused.unless(self.restored.is_some(), || {
            format!(
                "build {} was not restored from a snapshot, so it has nothing to catch up",
                self.request.build
            )
        })?;
        let build = (self.build)()?;
        let mut before = self.with_terms(signed, &build)?;
        let logged = self.restored.filter(|it| it.is_behind()).and_then(|it| it.paused.clone());
        let by_restore = pause_by_restore("catching up after a restore", self.now);
        before.paused.get_or_insert(logged.unwrap_or(by_restore));
        let limits = describe_limits(&signed.terms, ceiling, &build)?;
        let what = format!("catch up after a restore: {what}, {limits}");
        let change = self.grant(&before, Scope::CatchUp, self.now.plus(ONE_RUN_FOR), &what);
        Ok(change.map(|change| self.with_ceiling(change, ceiling, &build)))
    }

    /// Raises the ceiling of a change, and notes its new terms and ceiling.
    fn with_ceiling(&self, mut change: Change, ceiling: Fen, build: &Build) -> Change {
        let note = self.note_on_terms(change.next.terms(), build);
        change.notes.extend(note);
        if ceiling > change.next.ceiling {
            change.notes.push(format!("ceiling: {} -> {ceiling} yuan", change.next.ceiling));
            change.next.ceiling = ceiling;
        }
        change
    }

    fn export(&self, what: &str) -> Result<Option<Change>> {
        self.check_not_paused()?;
        self.check_no_payer_sends("be exported")?;
        self.one_run(Scope::Export, what)
    }

    fn import(&self, file: Digest, paid: Tally, refused: Tally, more: &str) -> Result<Option<Change>> {
        let [paid, refused] = [paid, refused].map(payments);
        let what =
            format!("book {paid} as paid and {refused} as refused, from the file with digest {file}{more}");
        self.one_run(Scope::Import, &what)
    }

    fn timezone(&self) -> String {
        (self.build)().map(|build| build.timezone).unwrap_or_default()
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
        let mandate = self.mandate()?;
        if mandate.paused.is_none() {
            return Ok(());
        }
        let terms = mandate.terms();
        let build = terms.build;
        let event = event_title(&terms.event, terms.title());
        let fix = "see why with `hongbao payout status`, and run `hongbao payout resume` first";
        let error = OpError::new(ErrorKind::Refused, format!("payouts of event {event} are paused: {fix}"));
        Err(error.because(Reason::PayoutsPaused).advising(Command::PayoutStatus.of(build)))
    }

    fn check_no_payer_sends(&self, verb: &str) -> Result<()> {
        match self.mandate()?.terms().backend {
            // A revision may be about to bring payers in.
            Backend::File => self.check_no_grant(|grant| grant.scope == Scope::Revise),
            _ => self.check_deadline_is_over(verb),
        }
    }

    fn check_deadline_is_over(&self, verb: &str) -> Result<()> {
        let Terms { build, backend, deadline_ms, .. } = self.mandate()?.terms();
        self.check_no_grant(|grant| grant.scope == Scope::Revise)?;
        let over = deadline_ms.plus(CLOCK_MARGIN);
        if over <= self.now {
            return Ok(());
        }
        let message = format!(
            "no payment of build {build} can {verb} before its deadline, because it may still be made through \
             {backend}: repeat the command after {}",
            local_time(over, &self.timezone())
        );
        Err(OpError::new(ErrorKind::Refused, message).because(Reason::BeforeDeadline { until_ms: over }))
    }

    fn one_run(&self, scope: Scope, what: &str) -> Result<Option<Change>> {
        Ok(self.grant(self.mandate()?, scope, self.now.plus(ONE_RUN_FOR), what))
    }

    /// Gives the asker a grant for one run. `None` if nothing would change.
    fn grant(&self, mandate: &Mandate, scope: Scope, until: UnixMs, what: &str) -> Option<Change> {
        let deed = self.deed(mandate.terms(), what);
        let is_held = self.mandate == Some(mandate) && self.holds(scope, &deed);
        (!is_held).then(|| self.add_grant(mandate, scope, until, deed, None))
    }

    /// Replaces the asker's grant of this scope. One run leaves her follower's grant, on which the treasury may rely.
    fn add_grant(
        &self,
        mandate: &Mandate,
        scope: Scope,
        until: UnixMs,
        deed: String,
        shared: Option<SharedGrant>,
    ) -> Change {
        let is_replaced =
            |grant: &Grant| self.is_askers(grant, scope) && (shared.is_some() || grant.shared.is_none());
        let mut next = mandate.clone();
        next.grants.retain(|grant| self.now < grant.until_ms && !is_replaced(grant));
        let treasurer = self.asker.certified.to_owned();
        next.grants.push(Grant { treasurer, scope, until_ms: until, deed: deed.clone(), shared });
        let notes = vec![format!("granted until {}: {deed}", rfc3339(until))];
        Change { next, sentence: Some(deed), notes }
    }

    fn deed(&self, Terms { event, build, .. }: &Terms, what: &str) -> String {
        let Asker { name, certified } = self.asker;
        let certificate =
            if certified == name { String::new() } else { format!(" (certificate {certified})") };
        format!("in event {event} (build {build}), let {name}{certificate} {what}")
    }

    fn lasting_grants(&self) -> Vec<&Grant> {
        let grants = self.mandate.into_iter().flat_map(|mandate| &mandate.grants);
        grants.filter(|grant| self.now < grant.until_ms).collect()
    }

    fn holds(&self, scope: Scope, deed: &str) -> bool {
        self.lasting_grants().into_iter().any(|grant| self.is_askers(grant, scope) && grant.deed == deed)
    }

    /// Refuses a step while a grant lasts that it must not overlap.
    fn check_no_grant(&self, conflicts: impl Fn(&Grant) -> bool) -> Result<()> {
        let Some(grant) = self.lasting_grants().into_iter().find(|grant| conflicts(grant)) else {
            return Ok(());
        };
        let message = format!(
            "another step is not finished ({}): have {} repeat its command, or wait until {}",
            grant.deed,
            grant.treasurer,
            local_time(grant.until_ms, &self.timezone())
        );
        Err(OpError::new(ErrorKind::Refused, message))
    }

    fn is_askers(&self, grant: &Grant, scope: Scope) -> bool {
        grant.treasurer == self.asker.certified && grant.scope == scope
    }

    /// Ends the asker's grant for one run or, if she has none, her follower's. The treasury's end is that of all followers.
    fn end_grant(&self, scope: Scope) -> Result<Option<Change>> {
        let mandate = self.mandate()?;
        let mut next = mandate.clone();
        let is_one_run = |grant: &Grant| self.is_askers(grant, scope) && grant.shared.is_none();
        if mandate.grants.iter().any(is_one_run) {
            next.grants.retain(|grant| !is_one_run(grant));
        } else {
            next.grants.retain(|grant| grant.scope != scope || !serves(grant, self.asker.certified));
        }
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

/// Words the limits of a release. `Invalid` if the ceiling exceeds the budget.
fn describe_limits(terms: &Terms, ceiling: Fen, build: &Build) -> Result<String> {
    ErrorKind::Invalid.unless(ceiling <= build.budget, || {
        format!("the ceiling of {ceiling} yuan exceeds the budget of {} yuan: lower it", build.budget)
    })?;
    let deadline = local_time(terms.deadline_ms, &build.timezone);
    Ok(format!(
        "up to {ceiling} yuan in all, to be paid through {} by the deadline {deadline}",
        terms.account()
    ))
}

/// Describes payments in a deed's sentence. The deed's id depends on this wording.
fn payments(tally: Tally) -> String {
    format!("{} yuan for {} users", tally.fen, tally.count)
}

fn pause_by_restore(reason: &str, now: UnixMs) -> Pause {
    Pause { by: Pause::BY_RESTORE.to_owned(), reason: reason.to_owned(), at_ms: now }
}

/// Returns a mandate as a restored cluster has it. The old cluster may still pay, and may have used the grants.
pub(crate) fn restored(mandate: Mandate, reason: &str, now: UnixMs) -> Mandate {
    let by_person = mandate.paused.clone().filter(|pause| pause.by != Pause::BY_RESTORE);
    Mandate {
        paused: by_person.or_else(|| Some(pause_by_restore(reason, now))),
        grants: Vec::new(),
        ..mandate
    }
}

fn serves(grant: &Grant, certified: &str) -> bool {
    grant.treasurer == certified || (certified == TREASURY && grant.shared.is_some())
}

/// Returns the scopes in which the holder of a certificate may change the purses of a mandate's build now.
pub(crate) fn granted(mandate: &Mandate, certified: &str, now: UnixMs) -> Vec<Scope> {
    let own = mandate.grants.iter().filter(|grant| serves(grant, certified) && now < grant.until_ms);
    let is_paused = |scope: &Scope| *scope == Scope::Export && mandate.paused.is_some();
    let payers_may_send = mandate.terms().backend != Backend::File && now < mandate.terms().deadline_ms;
    let scope_of = |grant: &Grant| match grant.scope {
        Scope::Import if payers_may_send => Scope::LatePayment,
        scope => scope,
    };
    let mut scopes: Vec<Scope> = own.map(scope_of).filter(|scope| !is_paused(scope)).collect();
    if scopes.contains(&Scope::CatchUp) {
        scopes.push(Scope::Release);
    }
    scopes
}

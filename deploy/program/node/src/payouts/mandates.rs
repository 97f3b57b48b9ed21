//! Takes the steps of `POST /v1/payouts`: reads a mandate, applies the rules, and writes it back.
//!
//! Invariant: the write is conditional on the revision that was read, and a deed's also on the revision that
//! was judged. So one approval changes a mandate at most once.
//!
//! Not here: what each step needs and does (`rules.rs`).

use std::sync::Arc;

use access::records::{self, Update, Versioned};
use admin::error::{ErrorKind, OpError, Result};
use admin::money::check_way;
use admin::money::payout::{PayoutRequest, PayoutStep};
use admin::money::restored::{check_caught_up, check_checked};
use admin::security::journal::{self, Outcome};
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use payment::cash::{CashBook, Way};
use payment::payout::mandate::{Mandate, Scope, Terms, last_open, mandate_key};
use payment::payout::settings::Backend;
use ticket::edition::Edition;
use ticket::id::BuildId;
use world::UnixMs;
use world::subject::Subject;

use super::cash;
use super::rules::{Asker, Build, Case, Change};

/// Revision by which a request says that a build has no mandate.
const ABSENT: i64 = 0;
/// Attempts while other nodes change a mandate at the same time.
const ATTEMPTS_MAX: u32 = 8;

/// The facts that a step needs from outside the system group.
pub(crate) trait PayoutFacts: Send + Sync {
    /// Returns the back end in `cluster.toml`.
    fn backend(&self) -> Option<Backend>;

    /// Returns the identity of that back end.
    fn identity(&self) -> Option<String>;

    fn build(&self, edition: Edition) -> Result<Build>;

    /// Returns true if the sponsors' money of a build was booked in this cluster.
    fn is_funded(&self, build: BuildId) -> BoxFuture<'_, Result<bool>>;
}

/// The mandates of all builds in the system group.
#[derive(Clone)]
pub(crate) struct Mandates {
    pub kv: Arc<dyn Kv>,
    pub facts: Arc<dyn PayoutFacts>,
    /// True if the cluster has a backup store, and so a treasury.
    pub has_store: bool,
}

/// A step's effect on the mandate as it was read.
struct Plan {
    revision: Option<i64>,
    effect: Effect,
}

enum Effect {
    None(Mandate),
    Change(Change),
}

impl<'a> Asker<'a> {
    pub fn new(name: &'a str, holder: Option<&'a Subject>) -> Asker<'a> {
        match holder {
            Some(Subject::Person { name: certified, .. }) => Asker { name, certified },
            _ => Asker { name, certified: name },
        }
    }
}

impl Mandates {
    /// Returns the sentence of a step's deed, if it has one now, and the revision of the mandate.
    pub async fn judge(
        &self,
        request: &PayoutRequest,
        asker: Asker<'_>,
        now: UnixMs,
    ) -> Result<(Option<String>, i64)> {
        let seen = records::get(&*self.kv, &mandate_key(request.build)).await?;
        let Plan { revision, effect } = self.plan(seen, request, asker, now).await?;
        let sentence = match effect {
            Effect::None(_) => None,
            Effect::Change(change) => change.sentence,
        };
        Ok((sentence, revision.unwrap_or(ABSENT)))
    }

    /// Takes a step, and returns the mandate after it. A step with no effect succeeds at any revision.
    pub async fn take(&self, request: &PayoutRequest, asker: Asker<'_>, now: UnixMs) -> Result<Mandate> {
        let key = mandate_key(request.build);
        let decide = |seen: Option<Versioned<Mandate>>| async move {
            // Read before the plan, so that a first release loses against an entry that contradicts it.
            let conditions = match seen {
                Some(_) => Vec::new(),
                None => cash::way_unchanged(request.build, &CashBook::read(&*self.kv, request.build).await?),
            };
            let Plan { revision, effect } = self.plan(seen, request, asker, now).await?;
            let change = match effect {
                Effect::None(mandate) => return Ok(Update::Keep((mandate, None))),
                Effect::Change(change) => change,
            };
            if request.revision.is_some_and(|meant| meant != revision.unwrap_or(ABSENT)) {
                return Err(contended());
            }
            Ok(Update::Write {
                record: change.next.clone(),
                conditions,
                outcome: (change.next, Some(change.notes)),
            })
        };
        let (mandate, notes) = records::update(&*self.kv, &key, ATTEMPTS_MAX, decide, contended).await?;
        // Only the first report ends the grant. A delayed copy may arrive during a later export.
        let is_exported = matches!(&request.step, PayoutStep::Finish { scope: Scope::Export, end } if end.outcome == Outcome::Done);
        if is_exported && notes.is_some() {
            cash::after_export(&*self.kv, request.build, now).await?;
        }
        journal::note(notes.unwrap_or_default());
        Ok(mandate)
    }

    async fn plan(
        &self,
        seen: Option<Versioned<Mandate>>,
        request: &PayoutRequest,
        asker: Asker<'_>,
        now: UnixMs,
    ) -> Result<Plan> {
        let mandate = seen.as_ref().map(|seen| &seen.record);
        self.check_logged(request)?;
        self.check_first_release(request, mandate.map(Mandate::terms))?;
        if needs_check(&request.step, mandate) {
            check_checked(&*self.kv, request.build).await?;
        } else if !is_allowed_while_behind(&request.step, mandate) {
            check_caught_up(&*self.kv, request.build).await?;
        }
        let effect = self.decide(request, asker, mandate, now).await?;
        if seen.is_none() {
            self.check_may_begin(request.build).await?;
        }
        Ok(Plan { revision: seen.map(|seen| seen.revision), effect })
    }

    /// Refuses a grant or new terms to a machine that would log into its own directory, and not into the store.
    fn check_logged(&self, request: &PayoutRequest) -> Result<()> {
        let writes_no_log =
            matches!(request.step, PayoutStep::Pause | PayoutStep::Resume | PayoutStep::Finish { .. });
        if !self.has_store || request.is_logged || writes_no_log {
            return Ok(());
        }
        let message = "this cluster logs its payouts in a backup store, but your cluster.toml has no [backup]: \
                       get the current cluster.toml and secrets/backup.key";
        Err(OpError::new(ErrorKind::Refused, message))
    }

    /// Tells the loser of a race for the first release to try again. Two treasuries, or one and a release, begin at the same
    /// moment, and may choose different terms; a second attempt reads those `in_force`.
    pub fn check_first_release(&self, request: &PayoutRequest, in_force: Option<&Terms>) -> Result<()> {
        let PayoutStep::Release { terms: signed, .. } = &request.step else { return Ok(()) };
        let is_first = signed.terms.revision() == 0;
        let is_overtaken = in_force.is_some_and(|in_force| *in_force != signed.terms);
        if is_first && is_overtaken {
            return Err(contended());
        }
        Ok(())
    }

    async fn decide(
        &self,
        request: &PayoutRequest,
        asker: Asker<'_>,
        mandate: Option<&Mandate>,
        now: UnixMs,
    ) -> Result<Effect> {
        let event = records::event_of(&*self.kv, request.build).await?.map(|event| event.record);
        let restored = payment::restored::read(&*self.kv, request.build).await?;
        let edition = event.as_ref().map_or(Edition::from(request.build), |event| event.edition());
        let build = || self.facts.build(edition);
        let way = match (&request.step, mandate) {
            (PayoutStep::Revise(terms), _) => Some(Way::Through(terms.backend)),
            (PayoutStep::Adopt(terms) | PayoutStep::CatchUp { terms, .. }, _)
            | (PayoutStep::Release { terms, .. }, Some(_)) => Some(Way::Through(terms.terms.backend)),
            (_, Some(mandate)) => Some(Way::Through(mandate.terms().backend)),
            (_, None) => self.first_way(request).await?,
        };
        // Files need nothing of the cluster, so an event keeps them after the cluster has got another back end.
        let is_by_file = way == Some(Way::Through(Backend::File));
        let case = Case {
            request,
            asker,
            mandate,
            backend: if is_by_file { Some(Backend::File) } else { self.facts.backend() },
            identity: self.facts.identity().filter(|_| !is_by_file),
            last_open: event.and_then(|event| last_open(&event, now)),
            restored: restored.as_ref(),
            build: &build,
            now,
        };
        match case.decide()? {
            Some(change) => Ok(Effect::Change(change)),
            None => Ok(Effect::None(case.mandate()?.clone())),
        }
    }

    /// Returns the way of a build without a mandate, and refuses a release that takes another.
    async fn first_way(&self, request: &PayoutRequest) -> Result<Option<Way>> {
        let way = CashBook::read(&*self.kv, request.build).await?.way();
        if let PayoutStep::Release { terms, .. } = &request.step {
            check_way(request.build, way, Some(terms.terms.backend))?;
        }
        Ok(way)
    }

    async fn check_may_begin(&self, build: BuildId) -> Result<()> {
        let is_active = records::event(&*self.kv).await?.is_some_and(|active| active.record.build == build);
        if is_active || self.facts.is_funded(build).await? {
            return Ok(());
        }
        Err(OpError::never_activated(build).with_kind(ErrorKind::Refused))
    }
}

/// Returns true if a step disposes of money that a bank may have paid before a restore.
fn needs_check(step: &PayoutStep, mandate: Option<&Mandate>) -> bool {
    match step {
        PayoutStep::Export(_) | PayoutStep::ExportAgain { .. } | PayoutStep::Lapse(_) => true,
        PayoutStep::Revise(terms) => mandate.is_some_and(|mandate| mandate.terms().backend != terms.backend),
        _ => false,
    }
}

/// Returns true if a restored cluster takes a step before it has caught up. To catch up, it may need a wallet's
/// new address.
fn is_allowed_while_behind(step: &PayoutStep, mandate: Option<&Mandate>) -> bool {
    match step {
        PayoutStep::CatchUp { .. } | PayoutStep::Adopt(_) | PayoutStep::Finish { .. } | PayoutStep::Pause => {
            true
        }
        PayoutStep::Revise(terms) => mandate.is_some_and(|mandate| {
            (mandate.terms().backend, mandate.terms().deadline_ms) == (terms.backend, terms.deadline_ms)
        }),
        _ => false,
    }
}

fn contended() -> OpError {
    let message =
        "another command changed the payouts meanwhile: check `hongbao payout status` and try again";
    OpError::contended(message)
}

#[cfg(test)]
mod tests;

//! Decides which terms a mandate may get: its first ones, and their revisions.
//!
//! Invariant: the deadline does not move while a treasurer holds a grant that relies on it.
//!
//! Not here: whether money has lapsed or gone by file. Finance checks that before it signs a revision
//! (`treasurer::release`).

use admin::error::{ErrorKind, Result};
use admin::text::local_time;
use payment::payout::mandate::{Mandate, Scope, SignedTerms, Terms};
use payment::payout::settings::Backend;
use ticket::control::FORMAT;
use ticket::money::Fen;

use super::{Build, Case, Change};

impl Case<'_> {
    /// Returns the mandate with these terms, which must be its first, its own, or a revision of them.
    pub(super) fn with_terms(&self, signed: &SignedTerms, build: &Build) -> Result<Mandate> {
        let terms = &signed.terms;
        let id = self.request.build;
        let is_genuine =
            terms.build == id && terms.event == build.event && signed.is_signed_by(&build.signer);
        ErrorKind::Unverified.unless(is_genuine, || {
            format!("finance has not signed these terms for build {id}: use the directory that was activated")
        })?;
        if self.mandate.is_some_and(|mandate| mandate.terms() != terms) {
            self.check_revision(terms, build)?;
        }
        self.check_backend(terms.backend)?;
        let signed = signed.clone();
        Ok(match self.mandate {
            Some(mandate) => Mandate { signed, ..mandate.clone() },
            None => Mandate { format: FORMAT, signed, ceiling: Fen::ZERO, paused: None, grants: Vec::new() },
        })
    }

    fn check_backend(&self, backend: Backend) -> Result<()> {
        ErrorKind::Refused.unless(self.backend == Some(backend), || {
            let own = self.backend.map_or("no back end", Backend::name);
            let fix = "set it in [payout] on every node, and restart them";
            format!("the terms name the back end {backend}, but this node's cluster.toml names {own}: {fix}")
        })
    }

    pub(super) fn check_first_terms(&self, terms: &Terms, build: &Build) -> Result<()> {
        let own = self.identity.as_deref();
        ErrorKind::Refused.unless(terms.check_identity(own).is_ok(), || {
            let own = own.unwrap_or("no account");
            let fix = "use the same [payout] as the nodes";
            format!("the terms name {}, but this node's cluster.toml names {own}: {fix}", terms.account())
        })?;
        let days_max = terms.backend.deadline_days_max();
        self.check_ahead("the deadline", terms.deadline_ms, days_max, build)?;
        let latest = terms.rider.as_ref().map_or(terms.deadline_ms, |rider| rider.latest_ms);
        self.check_ahead("by the treasurer's clock, the latest possible deadline", latest, days_max, build)
    }

    fn check_revision(&self, terms: &Terms, build: &Build) -> Result<()> {
        let known = self.mandate()?.terms();
        ErrorKind::Refused.unless(terms.supersedes(known), || {
            let ways = "except by `hongbao payout extend`, `readdress` or `reroute`";
            format!(
                "build {} is paid {}, and these terms cannot change, {ways}",
                known.build,
                describe(known, build)
            )
        })?;
        let moves_deadline = terms.deadline_ms != known.deadline_ms;
        let is_rerouted = terms.backend != known.backend;
        self.check_no_grant(|grant| match grant.scope {
            Scope::Revise => !self.is_askers(grant, Scope::Revise),
            Scope::Lapse | Scope::Export | Scope::Import if is_rerouted => true,
            Scope::Lapse => moves_deadline,
            Scope::Export | Scope::Import => moves_deadline && known.backend != Backend::File,
            Scope::Release | Scope::Close | Scope::CatchUp | Scope::LatePayment => false,
        })
    }

    pub(super) fn revise(&self, terms: &Terms) -> Result<Option<Change>> {
        let known = self.mandate()?.terms();
        if known == terms {
            return Ok(None);
        }
        let build = (self.build)()?;
        self.check_revision(terms, &build)?;
        if terms.backend != known.backend && terms.backend != Backend::File {
            self.check_backend(terms.backend)?;
            self.check_first_terms(terms, &build)?;
        }
        self.one_run(Scope::Revise, &describe_revision(known, terms, &build))
    }

    pub(super) fn adopt(&self, signed: &SignedTerms) -> Result<Option<Change>> {
        let known = self.mandate()?.terms();
        if *known == signed.terms {
            return Ok(None);
        }
        let build = (self.build)()?;
        let mut next = self.with_terms(signed, &build)?;
        let deed = self.deed(known, &describe_revision(known, &signed.terms, &build));
        ErrorKind::Refused.unless(self.holds(Scope::Revise, &deed), || {
            "these terms are not approved: ask with `hongbao payout extend`, `readdress` or `reroute`"
                .to_owned()
        })?;
        next.grants.retain(|grant| grant.scope != Scope::Revise);
        let notes = Vec::from_iter(self.note_on_terms(&signed.terms, &build));
        Ok(Some(Change { next, sentence: None, notes }))
    }

    /// Returns the journal's note on these terms; `None` if the mandate has them already.
    pub(super) fn note_on_terms(&self, terms: &Terms, build: &Build) -> Option<String> {
        let known = self.mandate.map(Mandate::terms);
        let before = known.map_or_else(|| "none".to_owned(), |known| describe(known, build));
        (known != Some(terms)).then(|| format!("terms: {before} -> {}", describe(terms, build)))
    }
}

fn describe(terms: &Terms, build: &Build) -> String {
    format!("through {}, deadline {}", terms.account(), local_time(terms.deadline_ms, &build.timezone))
}

fn describe_revision(old: &Terms, new: &Terms, build: &Build) -> String {
    let time = |terms: &Terms| local_time(terms.deadline_ms, &build.timezone);
    let mut what = format!("put revision {} of the payout terms in force", new.revision());
    if old.deadline_ms != new.deadline_ms {
        what.push_str(&format!("; it moves the deadline from {} to {}", time(old), time(new)));
    }
    if old.backend != new.backend {
        what.push_str(&format!(
            "; it pays the money that has not left through {}, and no longer through {}",
            new.account(),
            old.account()
        ));
        if let Some(until) = new.bank_until_ms().filter(|_| new.backend != Backend::File) {
            let until = local_time(until, &build.timezone);
            what.push_str(&format!("; it takes the bank's answers to all orders up to {until} as final"));
        }
    } else if old.identities() != new.identities() {
        what.push_str(&format!(
            "; it declares that {} holds every order sent so far to {}, or else winners are paid twice",
            new.account(),
            old.account()
        ));
    }
    what
}

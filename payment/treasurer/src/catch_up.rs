//! Catches a restored cluster up with a build's records and with the back end.
//!
//! ```text
//!   amendments --> users' holds --> grant (two treasurers) --> end slots that ran
//!     --> replay the payout log, ask the back end --> lift the hold --> account
//! ```
//! Invariants: the hold is lifted last, so the procedure can be dropped at any moment and begun again. It resumes
//! neither the event nor its payouts. A build of which nothing was ever released needs no approval.

mod account;
mod closures;
mod doubts;
mod nodes;
mod statement;
mod work;

use std::collections::BTreeSet;
use std::time::Duration;

use access::records;
use admin::backup::controls::Controls;
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::money::deletion;
use admin::money::payout::{self, CLOCK_MARGIN, PayoutStep};
use admin::money::restored::CatchUpStep;
use admin::security::journal::End;
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use payment::payout::mandate::{Scope, SignedTerms, Terms};
use payment::payout::releaser::Releaser;
use payment::payout::settings::{Backend, Settings};
use payment::reconcile::Sources;
use payment::reconcile::recover::{Evidence, Inquiry, Recovered, Replay, ReplayParts};
use payment::reconcile::statement::StatedPayments;
use payment::refund::check_drained;
use payment::restored::{self, Restored};
use ticket::control::{EventRecord, EventState};
use ticket::id::{BuildId, SlotNo};
use world::mutant::{Mutant, armed};
use world::poll::Poll;

pub use self::account::{Account, LostWin, UnbookedPurse, UserSum};
use self::doubts::Survey;
use self::nodes::ClusterNodes;
pub use self::statement::Stated;
use self::work::Situation;
use crate::amend::{Reinstate, reinstate};
use crate::build::switches::note_event;
use crate::build::{BuildDir, relog};
use crate::money::Money;
use crate::payout::hold::{Holds, Replayed};
use crate::release::replaced_orders::check_loss_of_bank_orders;
use crate::release::{self, Treasurer};

/// Time in which every settler sees a change of the event.
const SEEN_WITHIN: Duration = Duration::from_secs(2);
/// Time for which a catch-up waits for the queue.
const PATIENCE: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, Default)]
pub struct CatchUpOptions {
    /// The sum that each user received, according to statements of the back end or the bank.
    pub statement: Option<Stated>,
    /// True if treasurers vouch that the directory holds the plan that was last in force.
    pub newest: bool,
    /// True if treasurers go on without what is lost, and write off payments that nothing explains.
    pub accept_loss: bool,
    /// True if the back end is not asked, as in a rehearsal. What it has paid then counts as owed.
    pub skips_back_end: bool,
    pub dry_run: bool,
    pub reason: String,
}

/// Catches one build up, and returns the account. `Refused` until a second treasurer has approved it, and while
/// something is missing that `options` do not accept. `NotFound` if the build has seen no restore. `Invalid`
/// for a statement whose payments could be paid again.
pub fn catch_up<'a>(
    connected: &'a Connected,
    treasurer: &'a Treasurer,
    options: &'a CatchUpOptions,
) -> BoxFuture<'a, Result<Account>> {
    Box::pin(async move {
        match attempt(connected, treasurer, options).await {
            Err(failure) => {
                Err(doubts::explain_silence(connected, treasurer.build().manifest.build, failure).await)
            }
            caught_up => caught_up,
        }
    })
}

fn attempt<'a>(
    connected: &'a Connected,
    treasurer: &'a Treasurer,
    options: &'a CatchUpOptions,
) -> BoxFuture<'a, Result<Account>> {
    Box::pin(async move {
        let sources = treasurer.money().sources();
        let given = treasurer.build();
        let mut account = Account::new(given);
        if armed(Mutant::RestoreNotBehind) {
            return Ok(account);
        }
        let stated = match &options.statement {
            Some(statement) => statement.usable()?,
            None => None,
        };
        deletion::check_kept(&*sources.kv, account.build).await?;
        let restored = restored::read(&*sources.kv, account.build).await?;
        if restored.is_some() || records::event_of(&*sources.kv, account.build).await?.is_none() {
            read_records(connected, given, options.dry_run).await?;
        }
        let Some(restored) = restored else {
            let build = if options.newest { given.clone() } else { given.newest_logged()? };
            let treasurer = treasurer_of(sources, &build);
            account.dir = build.path;
            return account_without_books(&treasurer, stated, account).await;
        };
        let mut build = given.clone();
        if restored.holds_event() {
            let wanted = Reinstate { vouch: options.newest, dry_run: options.dry_run };
            let reinstated = reinstate(connected, given, wanted).await?;
            reinstated.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            build = reinstated.build;
            account.amendments_applied = reinstated.applied;
            account.amendments_withdrawn = reinstated.withdrawn;
            account.plan_doubt = reinstated.doubt;
        }
        if let Some(event) = records::event_of(&*sources.kv, account.build).await? {
            // Nothing is reinstated for a past event, or one that has caught up, so its record names the plan.
            if !options.newest && account.amendments_withdrawn.is_empty() {
                build = build.successor(&event.record)?;
            }
            if !options.dry_run {
                build.check_event(&event.record)?;
            }
        }
        let treasurer = treasurer_of(sources, &build);
        account.dir = build.path;
        let run = Run { connected, treasurer: &treasurer, options, stated, restored };
        run.run(&mut account).await?;
        Ok(account)
    })
}

/// Reads all that the store has of a build: its log, the lost cluster's event, and the amendments of other machines.
async fn read_records(connected: &Connected, build: &BuildDir, dry_run: bool) -> Result<()> {
    let store = connected.store()?;
    store.refresh().await?;
    if dry_run {
        return Ok(build.records.refresh().await?);
    }
    build.begin_catch_up(connected).await?;
    let id = build.manifest.build;
    if let Some(lost) = Controls::logged(&store)?.event_of(id)? {
        note_event(build, &lost).await?;
    }
    let at_hand = build.editions()?;
    for manifest in store.editions(id)? {
        if at_hand.iter().all(|edition| edition.digest != manifest) {
            BuildDir::fetch(&store, id, manifest).await?;
        }
    }
    Ok(())
}

/// Returns the treasury of the edition that a catch-up books by, which need not be the given one.
fn treasurer_of(sources: &Sources, build: &BuildDir) -> Treasurer {
    let sources = Sources { build_dir: build.path.clone(), ..sources.clone() };
    Treasurer::with(Money { sources, build: build.clone() }, build)
}

/// Lists the wins of an event that began after the snapshot. The cluster has no books in which to put them.
async fn account_without_books(
    treasurer: &Treasurer,
    stated: Option<&StatedPayments>,
    mut account: Account,
) -> Result<Account> {
    let sources = treasurer.money().sources();
    if records::event_of(&*sources.kv, account.build).await?.is_some()
        || treasurer.money().is_refunded().await?
    {
        let message = format!(
            "event {} was not restored from a snapshot: nothing is to catch up",
            treasurer.build().title()
        );
        return Err(OpError::new(ErrorKind::NotFound, message));
    }
    let build = treasurer.build();
    let mut evidence = Evidence::open(sources, build.signer)?;
    let slots = build.manifest.slots.iter().map(|slot| (slot.slot, None)).collect();
    account.add_lost(&mut evidence, &slots).await?;
    account.add_unbooked(&evidence, stated)?;
    Ok(account)
}

struct Run<'a> {
    connected: &'a Connected,
    /// Of the directory that is in force.
    treasurer: &'a Treasurer,
    options: &'a CatchUpOptions,
    /// The payments of the options' statement, if it is usable.
    stated: Option<&'a StatedPayments>,
    restored: Restored,
}

impl Run<'_> {
    fn kv(&self) -> &dyn Kv {
        &*self.treasurer.money().sources().kv
    }

    fn id(&self) -> BuildId {
        self.restored.build
    }

    async fn event(&self) -> Result<Option<EventRecord>> {
        Ok(records::event_of(self.kv(), self.id()).await?.map(|found| found.record))
    }

    async fn run(&self, account: &mut Account) -> Result<()> {
        let build = self.treasurer.build();
        let money = self.treasurer.money();
        account.holds = Box::pin(self.replay_holds()).await?;
        money.collect_journals(self.connected).await?;
        self.await_queue().await;
        let mut evidence = Evidence::open(money.sources(), build.signer)?;
        let survey = Survey::of(&mut evidence).await?;
        let terms = self.treasurer.terms_in_force().await?;
        account.restored = Some(self.restored.clone());
        account.has_payouts = terms.is_some();
        if terms.is_none() {
            account.add_stated(self.stated);
        }
        account.unlogged = survey.log.unlogged;
        account.was_refunded = survey.log.has_refund;
        let losses = if self.restored.is_behind() { relog::losses(&build.records) } else { Vec::new() };
        let pays_by_hand = self.connected.cluster.payout.is_none() && terms.is_none();
        doubts::check_whole(&losses, self.stated.is_some(), pays_by_hand, self.options.accept_loss)?;
        // Payouts may have begun in the lost entries, and then no purse can take the statement's payments yet.
        account.needs_bank_files = !losses.is_empty() && self.stated.is_some_and(|stated| !stated.is_empty());
        if let Some(signed) = &terms {
            account.needs_bank_files = survey.may_lack_files(&signed.terms, &self.restored);
            if self.restored.is_behind() && !self.options.accept_loss {
                survey
                    .check(&signed.terms, &self.restored, self.stated.is_some())
                    .map_err(|it| doubts::blame(it, &losses))?;
                self.treasurer.check_orders_are_kept(&signed.terms).await?;
            }
            Box::pin(self.check_bank_orders(signed)).await?;
        }
        if self.options.dry_run {
            account.released = survey.log.missing;
            return Ok(());
        }

        let work = self.situation(&survey, account).work();
        tracing::debug!(?work, "catching up");
        if !work.is_empty() {
            match &terms {
                Some(signed) => self.with_grant(signed, &survey, &mut evidence, account).await?,
                None => {
                    account.ended_slots = self.end_slots(&survey).await?;
                    account.opens = self.book_opens_without_grant(&survey, &mut evidence).await?;
                    account.waiting_opens = survey.log.lost_opens.saturating_sub(account.opens);
                    self.lift_hold(&survey, account, self.options.newest, false).await?;
                }
            }
        }
        build.end_catch_up().await?;
        let event = self.event().await?;
        // An earlier run may have put them in force, and then stopped for an approval.
        let lost_time = self.restored.saved_ms..=self.restored.restored_ms;
        let amendments = event.iter().flat_map(|event| &event.steering.amendments);
        account.amendments_applied =
            amendments.filter(|it| lost_time.contains(&it.at_ms)).map(|it| it.id).collect();
        let slots = account::slots_at_risk(event.as_ref(), &self.restored);
        account.add_lost(&mut evidence, &slots).await?;
        account.unfinished_steps = build.unfinished_steps();
        account.add_books(self.kv()).await
    }

    /// Books the logged opens of a build whose payouts have not begun. Nodes allow that where one treasurer decides.
    async fn book_opens_without_grant(&self, survey: &Survey, evidence: &mut Evidence<'_>) -> Result<u64> {
        if survey.log.lost_opens == 0 || self.connected.cluster.treasurers > 1 {
            return Ok(0);
        }
        Ok(evidence.book_opens(&ClusterNodes::new(self.connected, self.id(), 1)).await?)
    }

    /// Keeps payers from paying again what a bank has paid before them.
    async fn check_bank_orders(&self, signed: &SignedTerms) -> Result<()> {
        let terms = &signed.terms;
        if !self.restored.is_behind() {
            return Ok(());
        }
        let lacks_orders = self.treasurer.lacks_bank_orders(terms, self.restored.saved_ms).await?;
        if !lacks_orders {
            return Ok(());
        }
        let build = self.treasurer.build();
        let now = payout::report(self.connected).await?.now_ms;
        let is_accepted = self.options.accept_loss && self.stated.is_some();
        check_loss_of_bank_orders(terms, is_accepted, now, &build.manifest.timezone)?;
        if !self.options.dry_run {
            release::TermsFile::of(build).make_final(signed.clone()).await?;
        }
        Ok(())
    }

    fn situation<'s>(&'s self, survey: &'s Survey, account: &Account) -> Situation<'s> {
        Situation {
            restored: &self.restored,
            log: &survey.log,
            stated: self.stated.filter(|_| account.has_payouts),
            doubts_plan: account.plan_doubt.is_some(),
        }
    }

    async fn replay_holds(&self) -> Result<Replayed> {
        if armed(Mutant::HoldsNotReplayed) {
            return Ok(Replayed::default());
        }
        let holds = Holds { connected: self.connected, kv: self.kv(), build: self.treasurer.build() };
        holds.replay(self.options.dry_run).await
    }

    /// Waits until the opens that the snapshot held in the queue are settled, so that none counts as lost.
    async fn await_queue(&self) {
        let queue = &*self.treasurer.money().sources().queue;
        let mut poll = Poll::within(PATIENCE);
        while self.restored.is_behind() && check_drained(self.kv(), queue, self.id().tag()).await.is_err() {
            if !poll.again().await {
                tracing::warn!(
                    "opens are still in the queue; until they are settled, the account lists them as lost"
                );
                return;
            }
        }
    }

    async fn with_grant(
        &self,
        signed: &SignedTerms,
        survey: &Survey,
        evidence: &mut Evidence<'_>,
        account: &mut Account,
    ) -> Result<()> {
        let build = self.treasurer.build();
        let key = self.treasurer.key()?;
        let ceiling = survey.ceiling().min(build.manifest.amount_fen);
        let grounds = survey.grounds(self.stated, self.options.accept_loss, self.options.newest);
        let step = PayoutStep::CatchUp {
            terms: Box::new(signed.clone()),
            ceiling,
            what: grounds.deed(),
            grounds: Some(grounds),
        };
        let mandate = payout::request(self.connected, self.id(), step, &self.options.reason).await?;
        release::TermsFile::of(build).pin(signed.clone()).await?;
        // These packets have passed the limits before, or were paid.
        let releaser = Releaser::new(&build.manifest, key, mandate.ceiling).ignoring_limits();
        let releaser = releaser.keeping(build.payout_log());
        let outcome = async {
            let before = release::sums(self.treasurer.money(), self.id()).await?;
            account.ended_slots = self.end_slots(survey).await?;
            let recovered = self.replay(&signed.terms, releaser, survey, evidence).await?;
            if !self.options.accept_loss {
                doubts::check_explained(&recovered.unexplained)?;
            }
            let has_unanswered = recovered.has_unanswered;
            account.add_recovered(recovered, before, release::sums(self.treasurer.money(), self.id()).await?);
            // The grant's approval has covered the asker's word.
            self.lift_hold(survey, account, false, has_unanswered).await
        };
        let outcome = outcome.await;
        let step = PayoutStep::Finish { scope: Scope::CatchUp, end: End::of(&outcome, account.changes()) };
        if let Err(error) = payout::request(self.connected, self.id(), step, "").await {
            tracing::warn!(%error, "cannot record the outcome in the journal; the grant lasts until its end");
        }
        outcome
    }

    async fn replay(
        &self,
        terms: &Terms,
        releaser: Releaser,
        survey: &Survey,
        evidence: &mut Evidence<'_>,
    ) -> Result<Recovered> {
        let settings = self.connected.cluster.payout.clone().unwrap_or_else(|| Settings::new(terms.backend));
        let limits = settings.limits();
        let may_have_paid = terms.deadline_ms.plus(CLOCK_MARGIN) > self.restored.saved_ms
            || self.restored.unanswered_since_ms.is_some();
        let has_payers = terms.backend != Backend::File && may_have_paid && !self.options.skips_back_end;
        let now = payout::report(self.connected).await?.now_ms;
        let is_past_deadline = now >= terms.deadline_ms;
        let event = self.event().await?;
        let sums = release::sums(self.treasurer.money(), self.id()).await?;
        // An unchanged cluster saves no snapshots, so the last one of a finished event may be old.
        let was_paid_off = event.as_ref().is_some_and(|event| event.state == EventState::Ended)
            && payout::unpaid(&sums).is_zero()
            && !survey.log.has_newer_orders
            && survey.log.missing.count == 0;
        let is_checked = self.options.accept_loss || self.stated.is_some() || was_paid_off;
        if has_payers && self.restored.awaits_back_end() && !is_checked {
            doubts::check_remembered(terms.backend, now.since(self.restored.saved_ms))?;
        }
        let slots = self.treasurer.build().manifest.slots.iter().map(|slot| slot.slot);
        let had_begun = |slot: &SlotNo| {
            event.as_ref().is_none_or(|event| account::had_begun(event, &self.restored, *slot))
        };
        let nodes = ClusterNodes::new(self.connected, self.id(), limits.rate);
        let none_stated = StatedPayments::new();
        let parts = ReplayParts {
            nodes: &nodes,
            releaser,
            restored: &self.restored,
            slots: slots.filter(had_begun).collect(),
            inquiry: has_payers.then_some(Inquiry {
                limits,
                is_past_deadline,
                bank_until_ms: terms.bank_until_ms(),
            }),
            stated: self.stated.unwrap_or(&none_stated),
            accept_loss: self.options.accept_loss,
        };
        Ok(Replay::run(evidence, &parts).await?)
    }

    /// Ends the slots that have run although the snapshot has them still ahead. Returns their ids.
    async fn end_slots(&self, survey: &Survey) -> Result<Vec<String>> {
        let active = records::event(self.kv()).await?.map(|active| active.record);
        let event = active.filter(|event| event.build == self.id() && event.state != EventState::Ended);
        let Some(mut event) = event else { return Ok(Vec::new()) };
        let restored = &self.restored;
        event.slots.retain(|it| it.start_ms > restored.restored_ms && survey.has_run(it.slot, restored));
        let slots: BTreeSet<SlotNo> = event.slots.iter().map(|window| window.slot).collect();
        if !slots.is_empty() {
            nodes::take(self.connected, self.id(), &CatchUpStep::EndSlots(slots)).await?;
            tokio::time::sleep(SEEN_WITHIN).await;
        }
        Ok(event.slots.into_iter().map(|window| window.id).collect())
    }

    async fn lift_hold(
        &self,
        survey: &Survey,
        account: &mut Account,
        is_vouched: bool,
        has_unanswered: bool,
    ) -> Result<()> {
        if self.restored.is_behind() {
            closures::repeat(self.connected, self.id(), survey.log.has_refund).await?;
        }
        let step = CatchUpStep::Finish {
            is_plan_in_doubt: account.plan_doubt.is_some(),
            is_vouched,
            has_unanswered,
        };
        account.restored = Some(nodes::take(self.connected, self.id(), &step).await?);
        Ok(())
    }
}

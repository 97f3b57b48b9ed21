//! The life of an event: activating, amending, closing, refunding and deleting it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin::api::{EventRequest, Step};
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::event::amendment::AmendRequest;
use admin::money::deletion::{BALANCE, RETURNS};
use admin::{clients, event};
use payment::open::route_of;
use payment::payout::settings::next_midnight;
use payment::{deletion, names};
use rand::RngExt;
use rand::seq::IndexedRandom;
use ticket::control::EventRecord;
use ticket::rules::{UNSET, sponsor_key};
use ticket::user::Login;
use treasurer::build::BuildDir;
use treasurer::deletion::CheckedDeletion;
use treasurer::lifecycle::finish::{FinishOptions, FinishOutcome};
use treasurer::lifecycle::wait::Wait;
use treasurer::{amend, archive};
use world::rng::Seed;

use super::frontend::procedure;
use super::launches::{Launch, backup, folder};
use super::{Done, Event, Operator, Phase, broken, not_yet, skip_to};
use crate::env::time;
use crate::event::deposits::Deposits;
use crate::event::{Minted, terms, write_tree};
use crate::history::week::{EventOutcome, SeenEvent, ShownPurse};
use crate::host::operator::amender::plan_amended;
use crate::schedule::{Change, list};
use crate::week::outside::now;

pub(super) const ARCHIVE: &str = "event.archive";
const CHANGES_PER_AMENDMENT: u32 = 3;

/// The changes that an amendment makes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Amendment {
    Drawn,
    /// A part of a sponsor's row moves to a new one.
    MovedRows,
    RaisedBudget,
}

impl Operator {
    pub(super) fn load(&self, path: &Path) -> Result<BuildDir> {
        BuildDir::load(Arc::new(self.disk.mount()), path).map(|dir| self.attach(dir))
    }

    pub(super) async fn close_events(&mut self) -> Result<()> {
        for number in self.before(Phase::Closed) {
            self.change(number, Step::Close { grace_ms: None }).await?;
            self.events[number].phase = Phase::Closed;
        }
        Ok(())
    }

    pub(super) async fn next_event(&mut self, launch: Launch) -> Done {
        self.launch_with(launch, Deposits::default()).await
    }

    /// Launches the next event with a script that lists these deposits too.
    pub(super) async fn launch_with(&mut self, launch: Launch, listed: Deposits) -> Done {
        self.close_events().await?;
        let number = self.events.len();
        let knobs = self.next_knobs();
        let minted = Minted::mint_later(self.chance.random(), &knobs, &listed, time::elapsed_ms())?;
        write_tree(&self.disk, &backup(number), &minted.build);
        if launch == Launch::Unseeded {
            self.unseed(&backup(number))?;
        }
        let is_followed = launch == Launch::Followed;
        let (dir, _) = self.launch(number, is_followed).await?;
        self.push(&dir).await?;

        let build = dir.manifest.build;
        let editions = vec![(dir, terms(&knobs)?)];
        let apps = self.new_apps();
        self.events.push(Event {
            editions,
            phase: Phase::Open,
            has_short_deadline: false,
            apps,
            answers: Vec::new(),
            backend: self.backend(),
            archive: None,
            is_followed,
            finished_ms: None,
        });
        let seen = SeenEvent {
            build,
            funded: BTreeMap::new(),
            told: BTreeMap::new(),
            issuing: Vec::new(),
            first_lapse_ms: None,
            unexplained: BTreeMap::new(),
            outcome: None,
            cash: Default::default(),
        };
        self.outside().history.events.push(seen);
        self.note_funding(number);
        self.pay_in(number);
        self.expect_earlier_holds(number);
        Ok(Some(format!("event {number} has build {build}")))
    }

    fn note_funding(&self, number: usize) {
        let batches = self.dir(number).manifest.batches.iter();
        self.seen(number).funded = batches.map(|batch| (batch.batch, batch.amount_fen.get())).collect();
    }

    /// Repeats `deploy push` until every node answers and has its files.
    pub(super) async fn push(&self, dir: &BuildDir) -> Result<()> {
        self.command(async |connected| {
            for node in &self.cluster.nodes {
                connected.reach(node).await?;
            }
            match dir.push(connected).await?.iter().find(|node| node.verified < node.expected) {
                Some(node) => not_yet(format!("{} lacks files", node.node)),
                None => Ok(()),
            }
        })
        .await
    }

    /// Pushes the events that are not deleted.
    pub(super) async fn push_kept(&self) -> Result<()> {
        for number in self.before(Phase::Deleted) {
            self.push(self.dir(number)).await?;
        }
        Ok(())
    }

    pub(super) async fn event_record(&self, number: usize) -> Result<EventRecord> {
        let build = self.dir(number).manifest.build;
        let (record, _) = self.command(async |connected| event::of_build(connected, build).await).await?;
        record.context(ErrorKind::NotFound, format!("the cluster does not know event {number}"))
    }

    pub(super) async fn change(&self, number: usize, step: Step) -> Result<()> {
        self.command(async |connected| {
            let record = self.event_record(number).await?;
            let request =
                EventRequest { build: Some(record.build), ..EventRequest::new(&record, step.clone()) };
            event::change(connected, request).await.map(drop)
        })
        .await
    }

    pub(super) async fn amend(&mut self, number: usize, amendment: Amendment) -> Done {
        if self.events[number].phase != Phase::Open {
            return Ok(None);
        }
        let (base, mut terms) = self.events[number].editions.last().cloned().expect("an event has a plan");
        let drawn = (0..CHANGES_PER_AMENDMENT).filter_map(|_| Change::ALL.choose(&mut self.chance).copied());
        let changes: Vec<Change> = match amendment {
            Amendment::Drawn => drawn.collect(),
            Amendment::MovedRows => Vec::new(),
            Amendment::RaisedBudget => vec![Change::Raise],
        };
        let carries_over = changes.contains(&Change::CarryOver);
        let progress =
            self.command(async |connected| amend::progress(connected, &base, carries_over).await).await?;
        let begun = base.manifest.slots.len() - progress.open.len();
        let mut said: Vec<String> =
            changes.iter().filter_map(|change| terms.change(*change, begun, &mut self.chance)).collect();
        if amendment == Amendment::MovedRows {
            said.extend(terms.move_to_new_row(&mut self.chance));
        }
        let path = folder(number).join(format!("amended-{}", time::elapsed_ms()));
        let seed = Seed::from_number(self.chance.random());
        let dir = self.attach(plan_amended(&self.disk, &base, &terms, progress, seed, &path)?);
        let treasurer = self.treasurer(&dir)?;
        self.command(async |connected| procedure(connected, &treasurer).amend(&base, None).await).await?;
        if amendment == Amendment::MovedRows && dir.manifest.amount_fen != base.manifest.amount_fen {
            return broken("a move between a sponsor's rows counts as further funding");
        }
        self.push(&dir).await?;
        self.events[number].editions.push((dir, terms));
        self.note_funding(number);
        self.pay_in(number);
        Ok(Some(list(&said)))
    }

    pub(super) async fn undo(&mut self, number: usize) -> Done {
        if self.events[number].phase != Phase::Open || self.events[number].editions.len() == 1 {
            return Ok(None);
        }
        self.take_back(self.dir(number)).await?;
        self.events[number].editions.pop();
        self.push(self.dir(number)).await?;
        self.note_funding(number);
        Ok(Some(format!("{} is in force", self.dir(number).path.display())))
    }

    async fn take_back(&self, dir: &BuildDir) -> Result<()> {
        self.command(async |connected| {
            amend::push_base(connected, dir).await?;
            let (record, _) = event::active(connected).await?;
            let request = AmendRequest { undo: true, ..dir.amend_request(&record)? };
            amend::switch(connected, dir, &request).await.map(drop)
        })
        .await
    }

    pub(super) async fn stop_sponsor(&mut self, number: usize) -> Done {
        if self.events[number].phase != Phase::Open {
            return Ok(None);
        }
        let record = self.event_record(number).await?;
        let stopped = record.steering.rules.at(now()).stopped_sponsors.first().copied();
        let sponsors: Vec<u32> =
            self.dir(number).manifest.batches.iter().map(|batch| batch.sponsor_id).collect();
        let (sponsor, state) = match stopped {
            Some(sponsor) => (sponsor, UNSET),
            None => {
                (*sponsors.choose(&mut self.chance).expect("an event has sponsors"), ticket::rules::STOPPED)
            }
        };
        let rules = BTreeMap::from([(sponsor_key(sponsor), state.to_owned())]);
        self.change(number, Step::SetRules { rules, ttl_ms: None }).await?;
        Ok(Some(format!("sponsor {sponsor}: {state}")))
    }

    /// Closes the oldest event, pays its winners in whatever way is left, and refunds the rest.
    pub(super) async fn finish(&mut self) -> Done {
        let Some(number) = self.before(Phase::Finished).first().copied() else { return Ok(None) };
        self.events[number].phase = Phase::Closed;
        self.resume(number).await?;
        let wait = self.try_finish(number).await?;
        self.book_statement(number).await?;
        self.watch_payments(number).await?;
        let treasurer = self.treasurer(self.dir(number))?;
        // Some treasurers do not let the sponsors wait for the last winner.
        if wait.is_some() && self.chance.random_ratio(1, 2) {
            self.command(async |connected| treasurer.money().refund_and_record(connected).await).await?;
        }
        self.settle_rest(number).await?;
        if wait.is_some()
            && let Some(wait) = self.try_finish(number).await?
        {
            return not_yet(format!("all purses are settled, but {}", wait.summary("")));
        }

        let refunded = self.note_outcome(number).await?;
        self.events[number].phase = Phase::Finished;
        self.events[number].finished_ms = Some(time::elapsed_ms());
        Ok(Some(format!("event {number}: {refunded} fen are refunded")))
    }

    /// Records what the commands show of a refunded event, and returns its refund.
    pub(super) async fn note_outcome(&self, number: usize) -> Result<u64> {
        let treasurer = self.treasurer(self.dir(number))?;
        let statement = self.command(async |_| treasurer.money().statement().await).await?;
        let mut outcome =
            EventOutcome { refunded: statement.total.refunded.fen.get(), purses: BTreeMap::new() };
        for purse in self.purses(number).await? {
            let sums = purse.sums();
            let packets = purse.release.credits.iter().map(|credit| credit.packet).collect();
            let unpaid = sums.owed.get() + sums.sending.get() + sums.lapsed.get();
            let shown =
                ShownPurse { packets, paid: sums.paid.get(), unpaid, written_off: purse.written_off().get() };
            outcome.purses.insert(purse.release.login, shown);
        }
        self.seen(number).outcome = Some(outcome);
        Ok(statement.total.refunded.fen.get())
    }

    /// Runs `event finish`. Returns the payouts that it waits for, if any.
    async fn try_finish(&self, number: usize) -> Result<Option<Wait>> {
        let treasurer = self.treasurer(self.dir(number))?;
        let options = FinishOptions {
            grace_ms: Some(0),
            delay: Some(Duration::ZERO),
            accept: self.acceptable(),
            archive: folder(number).join(ARCHIVE),
            patience: Duration::ZERO,
        };
        self.command(async |connected| match procedure(connected, &treasurer).finish(&options).await? {
            FinishOutcome::Archived { .. } => Ok(None),
            FinishOutcome::Waiting(wait @ Wait::Payouts { .. }) => Ok(Some(wait)),
            FinishOutcome::Waiting(wait) => not_yet(wait.summary("")),
            FinishOutcome::Stopped { report, objection } => {
                tracing::info!(target: "sim::operator", ?report);
                Err(objection.into())
            }
        })
        .await
    }

    pub(super) async fn delete(&mut self) -> Done {
        let Some(number) = self.events.iter().position(|event| event.phase == Phase::Finished) else {
            return Ok(None);
        };
        let treasurer = self.treasurer(self.dir(number))?;
        let money = treasurer.money();
        let path = folder(number).join(ARCHIVE);
        let archive = self.command(async |connected| archive::write(money, connected, &path).await).await?;
        let mut accept: BTreeSet<String> = self.acceptable().iter().map(ToString::to_string).collect();
        accept.extend([BALANCE, RETURNS].map(str::to_owned));
        let attempt = async |connected: &Connected| {
            CheckedDeletion::new(money, connected, &archive, accept.clone()).await?.send(connected).await
        };
        let mut outcome = self.command(attempt).await;
        if let Some(Reason::PaidToday { .. }) = outcome.as_ref().err().and_then(OpError::reason) {
            self.shared.state.happened("deletions-postponed");
            skip_to(next_midnight(now())).await;
            outcome = self.command(attempt).await;
        }
        outcome?;
        self.events[number].phase = Phase::Deleted;
        self.command(async |connected| self.check_forgotten(number, connected).await).await?;
        Ok(Some(format!("event {number}")))
    }

    /// Fails if the queue remembers a winner of an event that counts as erased.
    async fn check_forgotten(&self, number: usize, connected: &Connected) -> Result<()> {
        let near = connected.near().await;
        let kv = clients::kv(&connected.cluster, &connected.net, near);
        let queue = clients::queue(&connected.cluster, &connected.net, near)?;
        let build = self.dir(number).manifest.build;
        if deletion::read(&kv, build).await?.and_then(|deletion| deletion.erased_at).is_none() {
            return not_yet("the event is not erased");
        }
        let name_key = names::name_key(&kv).await?;
        let winners: BTreeSet<Login> = self.seen(number).told.keys().map(|(login, _)| *login).collect();
        for user in winners.into_iter().filter_map(|login| login.user(name_key.as_ref())) {
            if !queue.trace(route_of(build.tag(), user.id)).await?.messages.is_empty() {
                return broken(format!("the queue keeps opens of user {} in an erased event", user.login()));
            }
        }
        Ok(())
    }
}

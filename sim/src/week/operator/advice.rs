//! The operator who ends an event only by the commands that `event show` and errors advise, however late.
//!
//! Invariant: no step here is chosen by knowledge of the event. After advice that only shows something, a day passes.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use admin::advice::{Command, Next};
use admin::api::history::EventDetails;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use futures_util::FutureExt;
use payment::cash::by_hand::FIRST_LIST;
use payment::payout::settings::DAY;
use rand::RngExt;
use treasurer::archive;
use treasurer::cash::Booking;
use treasurer::deletion::CheckedDeletion;
use treasurer::lifecycle::finish::{FinishOptions, FinishOutcome};
use treasurer::lifecycle::next::{self, Remains};
use treasurer::lifecycle::unpaid;
use treasurer::lifecycle::wait::Wait;
use treasurer::revision::Revision;
use world::UnixMs;

use super::events::ARCHIVE;
use super::frontend::procedure;
use super::launches::folder;
use super::outbox::again_of;
use super::{Done, HOUR, LATE_DAYS, Operator, Phase, not_yet, skip_to};
use crate::week::outside::now;
use crate::week::steps::Step;

/// Pieces of advice after which an event counts as one that never ends.
const ADVICE_MAX: usize = 60;
/// Pieces of advice that the operator follows for one event in the middle of a week.
const ADVICE_PER_STEP: usize = 3;
/// Refusals in a row that may each advise another command.
const DETOURS_MAX: usize = 3;
/// One command in this many is run days after it was advised.
const LATE_ONE_IN: u32 = 10;
/// Time that payers get before the clocks jump.
const PAYERS_WORK_FOR: Duration = Duration::from_secs(1);

/// The operator's next move after a command.
pub(super) enum Then {
    AskAgain,
    WaitUntil(UnixMs),
}

fn tomorrow() -> Then {
    Then::WaitUntil(now().plus(DAY))
}

/// Returns the value of an option of an advised command.
fn option<'a>(next: &'a Next, name: &str) -> Option<&'a str> {
    let pair = next.arguments.windows(2).find(|pair| pair[0] == name)?;
    Some(&pair[1])
}

impl Operator {
    /// Follows each event's advice, as far as none of it has to wait.
    pub(super) async fn follow_due_advice(&mut self) -> Done {
        for number in self.before(Phase::Deleted) {
            for _ in 0..ADVICE_PER_STEP {
                if !matches!(self.follow_advice(number).await?, Some(Then::AskAgain)) {
                    break;
                }
            }
        }
        Ok(Some("the rest has to wait".to_owned()))
    }

    /// Follows advice until every event is deleted, or has had too much of it.
    pub(super) async fn follow_advice_to_the_end(&mut self) -> Result<()> {
        for _ in 0..ADVICE_MAX {
            let mut waits = Vec::new();
            for number in self.before(Phase::Deleted) {
                waits.extend(self.follow_advice(number).await?.map(|then| match then {
                    Then::AskAgain => now(),
                    Then::WaitUntil(until) => until,
                }));
            }
            let Some(mut until) = waits.into_iter().min() else { break };
            if self.chance.random_ratio(1, LATE_ONE_IN) {
                until = until.plus(DAY * self.chance.random_range(1..=LATE_DAYS));
            }
            if now() < until {
                tokio::time::sleep(PAYERS_WORK_FOR).await;
                skip_to(until).await;
            }
        }
        Ok(())
    }

    /// Runs `event show`.
    async fn ask(&self, number: usize) -> Result<(Option<Next>, Remains)> {
        let dir = self.dir(number);
        let treasurer = self.treasurer(dir)?;
        let archive = self.events[number].archive.as_ref().map(|_| Path::new(ARCHIVE));
        self.command(async |connected| {
            let details: EventDetails = connected.get(&format!("/v1/events/{}", dir.manifest.build)).await?;
            let kv = &*treasurer.money().sources().kv;
            let (unpaid, remains) = unpaid::open_money(connected, kv, &details.summary, Some(dir)).await?;
            Ok((next::step(&details, next::wait(&details, unpaid), remains, archive), remains))
        })
        .await
    }

    /// Runs the advised command, or the one that its refusal advises. Returns `None` once the event is deleted.
    async fn follow_advice(&mut self, number: usize) -> Result<Option<Then>> {
        if self.events[number].phase == Phase::Deleted {
            return Ok(None);
        }
        // Finance books a payment that has come back as soon as it may, without being told.
        if self.events[number].answers.iter().any(|answer| answer.is_correction) {
            let booked = self.import(number).await;
            self.record(Step::Import, booked)?;
        }
        let (next, remains) = self.ask(number).await?;
        let mut next = next.context(ErrorKind::InvariantBroken, "an event that is kept gets no advice")?;
        for _ in 0..DETOURS_MAX {
            if let Some(until) = next.not_before_ms.filter(|until| now() < *until) {
                return Ok(Some(Then::WaitUntil(until)));
            }
            self.shared.state.happened(&format!("advised-{}", next.command.words().replace(' ', "-")));
            self.write_diary(Step::Advice, &format!("event {number}: {next}"));
            let failure = match self.run_advised(number, &next, remains).boxed_local().await {
                Ok(then) => return Ok(Some(then)),
                Err(failure) => failure,
            };
            self.write_diary(Step::Advice, &format!("it fails: {}", failure.message.replace('\n', " ")));
            match (failure.next(), failure.reason()) {
                (Some(advised), _) => next = advised.clone(),
                (None, Some(Reason::PaidToday { until_ms, .. })) => {
                    return Ok(Some(Then::WaitUntil(*until_ms)));
                }
                (None, _) if failure.kind == ErrorKind::Refused => break,
                (None, _) => return Err(failure.prefixed(next)),
            }
        }
        Ok(Some(tomorrow()))
    }

    async fn run_advised(&mut self, number: usize, next: &Next, remains: Remains) -> Result<Then> {
        match next.command {
            Command::EventFinish => return self.finish_as_advised(number).boxed_local().await,
            Command::Status => return Ok(tomorrow()),
            Command::PayoutStatus => {
                self.book_statement(number).boxed_local().await?;
                return Ok(tomorrow());
            }
            Command::PayoutExport => {
                self.export_as_advised(number, again_of(next)).boxed_local().await?;
                return Ok(tomorrow());
            }
            Command::PayoutImport => return self.import_as_advised(number).boxed_local().await,
            Command::PayoutExtend => {
                let deadline =
                    option(next, "--deadline").and_then(|time| time.parse::<jiff::Timestamp>().ok());
                let deadline = deadline.context(ErrorKind::Invalid, "the advice names no deadline")?;
                self.revise(number, &Revision::Deadline(UnixMs(deadline.as_millisecond().cast_unsigned())))
                    .await?;
            }
            Command::PayoutClose => drop(self.close_orders(number).boxed_local().await?),
            Command::PayoutLapse if remains.held_by_hand.is_some() => {
                self.lapse_by_hand(number).boxed_local().await?
            }
            Command::PayoutLapse => drop(self.lapse(number).boxed_local().await?),
            Command::MoneyCatchUp => {
                self.put_wallet_back(number).boxed_local().await?;
                self.book_statement(number).boxed_local().await?;
                self.catch_up_unanswered(number).boxed_local().await?;
            }
            Command::PayoutReroute => self.book_cash(number, &Booking::Reroute).boxed_local().await?,
            Command::RefundShow => {
                if !remains.to_pay_by_hand.is_zero() || remains.held_by_hand.is_some() {
                    self.pay_by_hand(number).await?;
                    let list = self.seen(number).cash.paid_lists.last().copied().unwrap_or(FIRST_LIST);
                    self.book_cash(number, &Booking::PaidByHand { list, fen: None }).await?;
                }
                self.transfer_refunds(number).boxed_local().await?;
            }
            Command::EventArchive => {
                let treasurer = self.treasurer(self.dir(number))?;
                let path = folder(number).join(ARCHIVE);
                let written =
                    self.command(async |connected| archive::write(treasurer.money(), connected, &path).await);
                self.events[number].archive = Some(written.await?);
            }
            Command::EventDelete => self.delete_as_advised(number).boxed_local().await?,
            _ => {
                return Err(OpError::new(
                    ErrorKind::InvariantBroken,
                    "nothing in this week calls for that advice",
                ));
            }
        }
        Ok(Then::AskAgain)
    }

    pub(super) async fn finish_as_advised(&mut self, number: usize) -> Result<Then> {
        self.events[number].phase = Phase::Closed;
        let treasurer = self.treasurer(self.dir(number))?;
        let options = FinishOptions {
            grace_ms: None,
            delay: None,
            accept: self.acceptable(),
            archive: folder(number).join(ARCHIVE),
            patience: Duration::ZERO,
        };
        let outcome =
            self.command(async |connected| match procedure(connected, &treasurer).finish(&options).await? {
                FinishOutcome::Waiting(wait @ Wait::Queue { .. }) => not_yet(wait.summary("")),
                FinishOutcome::Stopped { objection, .. } => Err(objection.into()),
                outcome => Ok(outcome),
            });
        match outcome.await? {
            FinishOutcome::Waiting(Wait::Grace { until_ms } | Wait::Review { until_ms }) => {
                return Ok(Then::WaitUntil(until_ms.plus(HOUR)));
            }
            FinishOutcome::Archived { archive, .. } => {
                self.events[number].archive = Some(archive);
                let (_, remains) = self.ask(number).await?;
                if !remains.to_pay_by_hand.is_zero() {
                    self.pay_by_hand(number).await?;
                    // Finance books that when it is next told to.
                    return Ok(tomorrow());
                }
            }
            FinishOutcome::Waiting(_) | FinishOutcome::Stopped { .. } => {}
        }
        Ok(Then::AskAgain)
    }

    /// Imports the bank's answers or, if there are none, what finance can find out about the open orders.
    async fn import_as_advised(&mut self, number: usize) -> Result<Then> {
        if self.import(number).await?.is_some()
            || self.export_lost_file(number).boxed_local().await?.is_some()
        {
            return Ok(Then::AskAgain);
        }
        self.book_unfiled_orders(number, |purse| purse.hold.is_some()).await?;
        self.outside().decide();
        self.book_open_orders(number).await?;
        Ok(tomorrow())
    }

    async fn delete_as_advised(&mut self, number: usize) -> Result<()> {
        let archive =
            self.events[number].archive.clone().context(ErrorKind::NotFound, "no archive lies here")?;
        self.read_statements(number).await?;
        if self.mandate(number).await?.is_some() {
            self.note_outcome(number).await?;
        }
        let filed = self.seen(number).cash.tax_returns.clone();
        self.file_tax(number, true).await?;
        let treasurer = self.treasurer(self.dir(number))?;
        let accept: BTreeSet<String> = self.acceptable().iter().map(ToString::to_string).collect();
        let deleted = self.command(async |connected| {
            CheckedDeletion::new(treasurer.money(), connected, &archive, accept.clone())
                .await?
                .send(connected)
                .await
        });
        if let Err(refusal) = deleted.await {
            // The current month's figures are final only if the event is gone.
            let mut seen = self.seen(number);
            seen.cash.tax_returns = filed;
            seen.outcome = None;
            return Err(refusal);
        }
        self.events[number].phase = Phase::Deleted;
        self.seen(number).cash.has_ended = true;
        Ok(())
    }
}

//! The operator of a week, who is also its first treasurer, takes the steps in turn and then finishes every event.
//!
//! Invariant: a step may be refused only if [`may_be_refused`] says so. Any other failure ends the week.

mod advice;
mod cash;
mod checks;
mod damage;
mod events;
mod files;
mod frontend;
mod holds;
mod launches;
mod machines;
mod outbox;
mod payouts;
mod process;
mod replaced;
mod restores;
mod revocations;
mod rush;
mod slips;
mod straggler;
mod treasuries;
mod updates;
mod upsets;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use admin::clients;
use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::security::approvals;
use admin::security::people::{Approval, ApprovalState};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use http::Method;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use payment::archive::Archive;
use payment::payout::settings::{Backend, DAY, Settings};
use rand::RngExt;
use ticket::sign::SigningKey;
use ticket::user::Login;
use treasurer::build::BuildDir;
use treasurer::release::Treasurer;
use world::rng::{Seed, Stream};
use world::{Clock, UnixMs, ZoneId};

use super::Shared;
use super::outside::{Outside, Trouble, now};
use super::steps::Step;
use crate::env::clock::SimClock;
use crate::env::disk::SimDisk;
use crate::env::net::sim_net_as_treasurer;
use crate::env::time::{self, EPOCH_MS};
use crate::event::terms::Terms;
use crate::history::week::SeenEvent;
use crate::knobs::{Knobs, Purpose, stream};

/// The treasurer who runs the commands, and the one who approves them. Their names are also their tokens.
const TREASURER: &str = "ada";
const APPROVER: &str = "bo";
const REASON: &str = "simulated";
const AGAIN_AFTER: Duration = Duration::from_millis(200);
/// Time for which a command is repeated that gets no answer.
const PATIENCE_MS: u64 = 30_000;
/// One attempt in this many is killed, unless it ends within a drawn time.
const INTERRUPTED_ONE_IN: u32 = 2;
const INTERRUPTED_WITHIN_MS: u64 = 600;
const STEP_WITHIN: Duration = Duration::from_secs(180);
/// Time in which nodes read the records again after a skip.
const AWAKE_AFTER: Duration = Duration::from_millis(300);
/// Longer than any deadline lies ahead.
const LATE_DAYS: u32 = 16;
const HOUR: Duration = Duration::from_secs(3_600);

/// The result of a step, in words; `None` if it found nothing to do.
type Done = Result<Option<String>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Open,
    Closed,
    Finished,
    Deleted,
}

/// An event as the operator remembers it.
struct Event {
    /// The original and the amendments that can be taken back. The last one is in force.
    editions: Vec<(BuildDir, Terms)>,
    phase: Phase,
    /// True if treasurers chose a deadline before the event's end.
    has_short_deadline: bool,
    apps: Vec<users::App>,
    /// Answers of the bank that are not booked yet, the oldest first.
    answers: Vec<files::BankAnswer>,
    /// The cluster's back end at the launch.
    backend: Option<Backend>,
    /// The archive that lies in the closing folder.
    archive: Option<Arc<Archive>>,
    /// True if the treasury follows it.
    is_followed: bool,
    /// The last time at which it was refunded.
    finished_ms: Option<u64>,
}

pub(super) struct Operator {
    knobs: Knobs,
    chance: Stream,
    shared: Arc<Shared>,
    session_key: SigningKey,
    /// The operator's `cluster.toml`.
    cluster: Cluster,
    /// Finance's disk.
    disk: SimDisk,
    events: Vec<Event>,
    /// The snapshot of the last step `snapshot`.
    snapshot: Option<restores::Snapshot>,
    /// The cluster that the last restore has replaced.
    replaced: Option<replaced::OldCluster>,
    /// True while the store is opened with the recovery key.
    is_restoring: bool,
    /// The events that ran while a copy of the store grew stale, from which they were then restored.
    stale_events: BTreeSet<usize>,
    /// The event of which a bank has paid a file that the restored copy lacks.
    lost_file_of: Option<usize>,
    was_restored: bool,
    lost_zone: Option<ZoneId>,
    /// Chance for the moments at which commands are killed; `None` while none is.
    interruptions: Mutex<Option<Stream>>,
    is_crash_due: bool,
    /// The table `[payout]` that names the wallet.
    wallet: Settings,
    lasting_holds: BTreeSet<Login>,
    /// The event from which each of these users is held.
    carried_holds: BTreeMap<Login, usize>,
    is_disk_full: AtomicBool,
    /// The hosts of the running treasuries, the older first.
    treasuries: Vec<&'static str>,
    upsets: Mutex<upsets::Upsets>,
}

/// Returns true for a step that the operator tries without knowing whether its time has come.
fn may_be_refused(step: Step) -> bool {
    use Step::*;
    matches!(
        step,
        Amend | MoveRows | Undo | UndoAtStart | ReleaseShort | Extend | Export | Import | Lapse | CloseOrders
    )
}

/// Returns true for a step that does not wait for a lost zone.
fn is_taken_at_once(step: Step) -> bool {
    use Step::*;
    matches!(
        step,
        Win | WinHalf
            | KeepTickets
            | Reopen
            | Day
            | Release
            | Resume
            | Export
            | Lapse
            | ZoneBack
            | Hold
            | Unhold
    )
}

fn token_file(person: &str) -> PathBuf {
    Path::new("/etc").join(person)
}

fn not_yet<T>(what: impl Into<String>) -> Result<T> {
    Err(OpError::new(ErrorKind::Unavailable, what))
}

fn broken<T>(what: impl Into<String>) -> Result<T> {
    Err(OpError::new(ErrorKind::InvariantBroken, what))
}

async fn skip_to(date: UnixMs) {
    time::skip(date.since(now()));
    tokio::time::sleep(AWAKE_AFTER).await;
}

async fn pass_days(days: u32) -> Done {
    skip_to(now().plus(DAY * days)).await;
    Ok(Some("the time has passed".to_owned()))
}

impl Operator {
    pub fn new(
        seed: u64,
        knobs: Knobs,
        cluster: Cluster,
        session_key: SigningKey,
        shared: Arc<Shared>,
    ) -> Operator {
        Operator {
            knobs,
            chance: stream(seed, Purpose::Week, 1),
            shared,
            session_key,
            wallet: cluster.payout.clone().expect("a simulated cluster has a wallet"),
            cluster,
            disk: SimDisk::new(),
            events: Vec::new(),
            snapshot: None,
            replaced: None,
            is_restoring: false,
            stale_events: BTreeSet::new(),
            lost_file_of: None,
            was_restored: false,
            lost_zone: None,
            interruptions: Mutex::default(),
            is_crash_due: false,
            lasting_holds: BTreeSet::new(),
            carried_holds: BTreeMap::new(),
            is_disk_full: AtomicBool::new(false),
            treasuries: Vec::new(),
            upsets: Mutex::default(),
        }
    }

    pub async fn run(mut self, steps: Vec<Step>) {
        let ending = self.take_all(&steps).await;
        self.shared.diary.lock().ending = Some(ending.map_err(|failure| failure.message));
    }

    async fn take_all(&mut self, steps: &[Step]) -> Result<()> {
        self.set_up(steps).await?;
        self.found_store().await?;
        self.take(Step::NextEvent).await?;
        for step in steps {
            if !is_taken_at_once(*step) {
                self.mend().await?;
            }
            self.take(*step).await?;
        }
        self.mend().await?;
        if steps.contains(&Step::Advised) {
            return self.follow_advice_to_the_end().boxed_local().await;
        }
        for _ in self.before(Phase::Finished) {
            self.take(Step::Finish).await?;
        }
        Ok(())
    }

    async fn mend(&mut self) -> Result<()> {
        if self.lost_zone.is_some() {
            self.take(Step::ZoneBack).await?;
        }
        Ok(())
    }

    /// Takes a step, for each unfinished event if it is about payouts.
    async fn take(&mut self, step: Step) -> Result<()> {
        use Step::*;
        let numbers = match step {
            Credit | Release | Unhold | Pause | Resume | Extend | Export | Import | Return | PayLate
            | Lapse | CloseOrders => self.before(Phase::Finished),
            _ => vec![self.newest()],
        };
        for number in numbers {
            let crash = matches!(
                step,
                Amend | Release | FollowDelayed | Hold | Unhold | Export | Import | Finish | Advice
            )
            .then(|| self.plan_crash())
            .flatten();
            let done = tokio::time::timeout(STEP_WITHIN, self.begin(step, number)).await;
            self.record(step, done.unwrap_or_else(|_| not_yet("it hangs")))?;
            self.update_treasuries();
            if let Some(crash) = crash {
                crash.await.context(ErrorKind::Other, "crashing a node")?;
            }
        }
        Ok(())
    }

    /// Writes a step's outcome into the diary. Fails if the step had to succeed.
    fn record(&self, step: Step, done: Done) -> Result<()> {
        let words = match done {
            Ok(None) => "nothing to do".to_owned(),
            Ok(Some(words)) => {
                self.shared.state.happened(&step.to_string());
                words
            }
            Err(failure) if failure.kind == ErrorKind::Refused && may_be_refused(step) => {
                self.shared.state.happened(&format!("{step}-refused"));
                format!("refused: {}", failure.message.replace('\n', " "))
            }
            Err(failure) => return Err(failure.prefixed(step)),
        };
        self.write_diary(step, &words);
        Ok(())
    }

    fn write_diary(&self, step: Step, words: &str) {
        let hour = now().since(UnixMs(EPOCH_MS)).as_secs() / HOUR.as_secs();
        let line = format!("{:>6} ms, hour {hour:>3}  {step:13}  {words}", time::elapsed_ms());
        tracing::info!(target: "sim::week", "{line}");
        self.shared.diary.lock().lines.push(line);
    }

    fn begin(&mut self, step: Step, number: usize) -> LocalBoxFuture<'_, Done> {
        match step {
            Step::ByFile | Step::Limits | Step::ByHand | Step::Advised => {
                async { Ok(Some("in force all week".to_owned())) }.boxed_local()
            }
            Step::Interrupt | Step::Crash | Step::FillDisk => {
                async move { self.expect_fault(step) }.boxed_local()
            }
            Step::Win => self.win(users::ALL_RELEASED_PERCENT).boxed_local(),
            Step::WinHalf => self.win(users::HALF_PERCENT).boxed_local(),
            Step::KeepTickets => self.keep_tickets().boxed_local(),
            Step::Reopen => self.reopen().boxed_local(),
            Step::Day => pass_days(1).boxed_local(),
            Step::Late => pass_days(LATE_DAYS).boxed_local(),
            Step::PayOff => self.pay_off(number).boxed_local(),
            Step::Month => self.pass_month().boxed_local(),
            Step::Advice => self.follow_due_advice().boxed_local(),
            Step::SwitchBackEnd => self.switch_back_end().boxed_local(),
            Step::Overdue => self.pass_next_deadline().boxed_local(),
            Step::NextEvent => self.next_event(launches::Launch::Plain).boxed_local(),
            Step::Relaunch => self.relaunch(number).boxed_local(),
            Step::LaunchTwice => self.launch_twice().boxed_local(),
            Step::Abandon => async move { self.abandon() }.boxed_local(),
            Step::Amend => self.amend(number, events::Amendment::Drawn).boxed_local(),
            Step::MoveRows => self.amend(number, events::Amendment::MovedRows).boxed_local(),
            Step::Undo => self.undo(number).boxed_local(),
            Step::StopSponsor => self.stop_sponsor(number).boxed_local(),
            Step::Credit => self.credit(number).boxed_local(),
            Step::Release => self.release(number, None).boxed_local(),
            Step::ReleaseShort => self.release_short(number).boxed_local(),
            Step::Follow => self.follow(number).boxed_local(),
            Step::FollowDelayed => self.follow_delayed(number).boxed_local(),
            Step::Rush => self.rush(number).boxed_local(),
            Step::Hold => self.hold(number).boxed_local(),
            Step::HoldLasting => self.hold_lasting(number).boxed_local(),
            Step::Unhold => self.unhold(number).boxed_local(),
            Step::Pause => self.pause(number).boxed_local(),
            Step::Resume => self.resume(number).boxed_local(),
            Step::Extend => self.extend(number).boxed_local(),
            Step::Export => self.export(number).boxed_local(),
            Step::Import => self.import(number).boxed_local(),
            Step::Return => async move { Ok(self.return_payment(number)) }.boxed_local(),
            Step::PayLate => self.pay_late(number).boxed_local(),
            Step::Lapse => self.lapse(number).boxed_local(),
            Step::CloseOrders => self.close_orders(number).boxed_local(),
            Step::FailPayees => async move { self.trouble(Trouble::Fails) }.boxed_local(),
            Step::HidePayments => async move { self.trouble(Trouble::HidesPayments) }.boxed_local(),
            Step::BlockPayees => async move { self.trouble(Trouble::Blocked) }.boxed_local(),
            Step::CapPayees => async move { self.trouble(Trouble::Capped) }.boxed_local(),
            Step::HoldOrders => async move { self.trouble(Trouble::Waits) }.boxed_local(),
            Step::Heal => self.heal().boxed_local(),
            Step::OtherWallet => self.use_other_wallet().boxed_local(),
            Step::MoveWallet => self.move_wallet().boxed_local(),
            Step::AddNode => self.add_node().boxed_local(),
            Step::RemoveNode => self.remove_node().boxed_local(),
            Step::Update => self.update().boxed_local(),
            Step::ReplaceMachine => self.replace_machine().boxed_local(),
            Step::FailOver => self.fail_over().boxed_local(),
            Step::ZoneBack => self.bring_zone_back().boxed_local(),
            Step::Finish => self.finish().boxed_local(),
            Step::Straggle => self.straggle(number).boxed_local(),
            Step::Delete => self.delete().boxed_local(),
            about_store => self.begin_about_store(about_store, number),
        }
    }

    fn expect_fault(&mut self, fault: Step) -> Done {
        match fault {
            Step::Crash => self.is_crash_due = true,
            Step::FillDisk => *self.is_disk_full.get_mut() = true,
            _ => *self.interruptions.lock() = Some(Seed::from_number(self.chance.random()).stream(0)),
        }
        Ok(Some("strikes later steps".to_owned()))
    }

    /// Returns the time after which the next attempt at a command is killed.
    fn attempt_life(&self) -> Duration {
        let mut interruptions = self.interruptions.lock();
        let Some(chance) = interruptions.as_mut() else { return STEP_WITHIN };
        let short = Duration::from_millis(chance.random_range(0..INTERRUPTED_WITHIN_MS));
        if chance.random_ratio(1, INTERRUPTED_ONE_IN) { short } else { STEP_WITHIN }
    }

    fn backend(&self) -> Option<Backend> {
        self.cluster.payout.as_ref().map(|settings| settings.backend)
    }

    /// Returns true if hongbao pays an event through the back end that the cluster has now.
    fn is_paid_by_cluster(&self, number: usize) -> bool {
        self.backend().is_some() && self.events[number].backend == self.backend()
    }

    fn newest(&self) -> usize {
        self.events.len().saturating_sub(1)
    }

    /// Returns the numbers of the events that have not reached a phase.
    fn before(&self, phase: Phase) -> Vec<usize> {
        (0..self.events.len()).filter(|number| self.events[*number].phase < phase).collect()
    }

    /// Returns the directory of an event's plan in force.
    fn dir(&self, number: usize) -> &BuildDir {
        let (dir, _) = self.events[number].editions.last().expect("an event has a plan");
        dir
    }

    fn outside(&self) -> MutexGuard<'_, Outside> {
        self.shared.outside.lock()
    }

    fn seen(&self, number: usize) -> MappedMutexGuard<'_, SeenEvent> {
        MutexGuard::map(self.outside(), |outside| &mut outside.history.events[number])
    }

    fn connect_as(&self, person: &str) -> Result<Connected> {
        let cluster = Cluster { admin_token_file: Some(token_file(person)), ..self.cluster.clone() };
        Connected::to(cluster, sim_net_as_treasurer(person), &self.disk.mount())
    }

    fn treasurer(&self, dir: &BuildDir) -> Result<Treasurer> {
        let net = sim_net_as_treasurer(TREASURER);
        let near = self.knobs.topology.voters().into_iter().find(|node| Some(node.zone()) != self.lost_zone);
        let kv = Arc::new(clients::kv(&self.cluster, &net, near));
        let queue = Arc::new(clients::queue(&self.cluster, &net, near)?);
        let clock: Arc<dyn Clock> = Arc::new(SimClock::default());
        Ok(Treasurer::new(kv, queue, dir, &clock))
    }

    /// Runs a command, and repeats it after each approval, and while it gets no answer.
    async fn command<T>(&self, attempt: impl AsyncFn(&Connected) -> Result<T>) -> Result<T> {
        let until_ms = time::elapsed_ms() + PATIENCE_MS;
        loop {
            let process = self.run_process(&attempt).boxed_local();
            let failure = match tokio::time::timeout(self.attempt_life(), process).await {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(failure)) => failure,
                Err(_) => {
                    self.shared.state.happened("commands-killed");
                    continue;
                }
            };
            tracing::info!(target: "sim::operator", exit = ?failure.kind, %failure, "the attempt failed");
            if time::elapsed_ms() > until_ms || !self.prepare_repeat(&failure).boxed_local().await {
                return Err(failure);
            }
        }
    }

    /// Returns true once a failed command is worth repeating.
    async fn prepare_repeat(&self, failure: &OpError) -> bool {
        let is_transient = match failure.kind {
            ErrorKind::Refused => match self.approve(failure).await {
                Ok(is_approved) => return is_approved,
                Err(_) => true,
            },
            // The request of a killed attempt may overtake the next attempt.
            ErrorKind::Conflict => failure.reason() == Some(&Reason::Contended),
            _ => failure.is_transient(),
        };
        tokio::time::sleep(AGAIN_AFTER).await;
        is_transient
    }

    /// Has the second treasurer approve the request that a refusal names. Returns false if it names none.
    async fn approve(&self, refusal: &OpError) -> Result<bool> {
        let Some(id) = approvals::awaited(refusal) else { return Ok(false) };
        let approver = self.connect_as(APPROVER)?;
        let requests: BTreeMap<String, Approval> = approver.get("/v1/approvals").await?;
        if requests.get(id).is_none_or(|request| request.state != ApprovalState::Waiting) {
            return Ok(false);
        }
        let path = format!("/v1/approvals/{id}");
        let _: Approval = approver.call_any(|_| false, Method::POST, &path, Bytes::new()).await?;
        self.shared.state.happened("approvals");
        Ok(true)
    }
}

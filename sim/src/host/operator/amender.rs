//! The operator amends the running event, with the command line's own code.
//!
//! ```text
//!   progress -> plan amend -> deploy push -> deploy amend -> deploy push, until it reaches every node
//! ```
//!
//! Invariant: the operator never assumes an outcome. Each amendment starts from the edition that the cluster
//! names, and the oracles learn from a watch which editions came into force.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin::error::{Context, ErrorKind, OpError};
use admin::event::amendment::AmendRequest;
use admin::event::{self, copies};
use oracles::invariants::i1_minting::decrypt;
use parking_lot::Mutex;
use plan::{AmendOptions, BuildError, Watch};
use rand::RngExt;
use ticket::amendment::Progress;
use ticket::control::EventRecord;
use ticket::digest::Digest;
use ticket::edition::Edition;
use ticket::id::SlotNo;
use ticket::rules::{UNSET, sponsor_key};
use treasurer::amend;
use treasurer::build::BuildDir;
use world::UnixMs;
use world::clock::ManualClock;
use world::rng::{Seed, Stream};

use super::cashier::Cashier;
use super::{AGAIN_AFTER, Tools, set, until};
use crate::editions::KnownEdition;
use crate::env::disk::SimDisk;
use crate::env::time;
use crate::event::deposits::{Deposits, funded};
use crate::event::terms::Terms;
use crate::event::{in_real_directory, read_tree, write_tree};
use crate::host::pause;
use crate::knobs::{Purpose, stream};
use crate::oracle::i1_amended::{self, Asked};
use crate::schedule::{Change, Changes, list};

/// Attempts at a step that gets no answer.
const ATTEMPTS: u32 = 4;
/// Plans that the operator makes for one amendment, while they are rejected.
const PLANS: u32 = 3;
/// One amendment in this many waits for its approval, while the event goes on.
const APPROVED_LATE_ONE_IN: u32 = 3;
const APPROVED_AFTER_MS: Range<u64> = 100..3_000;
const APPROVED_BEFORE_A_SLOT_MS: Range<u64> = 0..400;
/// Time for which finance goes on with the directory of a replaced edition.
const OUTDATED_FOR: Duration = Duration::from_secs(1);

pub struct Amender {
    /// The operators' disk.
    disk: SimDisk,
    /// The inputs of each edition.
    terms: Mutex<BTreeMap<Edition, Terms>>,
    /// Chance for the particulars, held while an amendment is under way. `None` once the faults are over.
    node_access: tokio::sync::Mutex<Option<Stream>>,
}

impl Amender {
    pub fn new(seed: u64, disk: SimDisk) -> Amender {
        let node_access = Some(stream(seed, Purpose::Amendments, 0)).into();
        Amender { disk, terms: Mutex::default(), node_access }
    }

    pub fn add(&self, edition: Edition, terms: Terms) {
        self.terms.lock().insert(edition, terms);
    }
}

/// Copies a build directory from the operators' disk to a real one.
fn export(disk: &SimDisk, build: &BuildDir, to: &Path) -> Result<(), OpError> {
    for path in disk.find(&build.path.to_string_lossy()) {
        let Ok(below) = path.strip_prefix(&build.path) else { continue };
        let copy = to.join(below);
        let folder = copy.parent().expect("a file has a folder");
        let bytes = disk.content(&path).unwrap_or_default();
        let copied = fs::create_dir_all(folder).and_then(|()| fs::write(&copy, bytes));
        copied.context(ErrorKind::Other, "copying the build")?;
    }
    Ok(())
}

/// Runs `plan amend` on the operators' disk, and returns the directory that it has written to `out`.
pub(crate) fn plan_amended(
    disk: &SimDisk,
    base: &BuildDir,
    terms: &Terms,
    progress: Progress,
    seed: Seed,
    out: &Path,
) -> Result<BuildDir, OpError> {
    let tree = in_real_directory(|scratch| {
        export(disk, base, &scratch.join("old"))?;
        read_tree(&run_planner(scratch, Deposits::of(&base.manifest), terms, progress, seed)?)
    })?;
    write_tree(disk, out, &tree);
    Ok(base.load_relative(out).expect("the planner's directory can be loaded"))
}

/// Amends the build in `scratch/old`, and returns the new directory. Panics if the planner fails for any reason
/// but that the changes are not possible.
fn run_planner(
    scratch: &Path,
    mut deposits: Deposits,
    terms: &Terms,
    progress: Progress,
    seed: Seed,
) -> Result<PathBuf, OpError> {
    let budget = scratch.join("budget.csv");
    let script = scratch.join("script.toml");
    fs::write(&budget, terms.budget_csv()).context(ErrorKind::Other, "writing the budget")?;
    let write_script = |deposits: &Deposits| {
        fs::write(&script, deposits.listed_in(terms.script())).context(ErrorKind::Other, "writing the script")
    };
    write_script(&deposits)?;
    let clock = ManualClock::at(progress.now_ms);
    let options = AmendOptions {
        build: scratch.join("old"),
        budget: Some(budget),
        script: Some(script.clone()),
        scheme: None,
        out: scratch.join("new"),
        progress,
        nodes_per_zone: None,
        jobs: 1,
        seed: Some(seed),
    };
    // If the sketch fails, so does the amendment.
    if let Ok(sketch) = plan::sketch_amendment(&options) {
        let mut totals = funded(&sketch.after);
        totals.extend(terms.totals_fen());
        deposits.top_up(totals, &Digest::of(&seed.0).to_string(), time::elapsed_ms());
        write_script(&deposits)?;
    }
    match plan::amend(&options, Watch { clock: &clock, progress: &|_| {}, stop: &|| false }) {
        Ok(_) => Ok(options.out),
        // The name of a temporary directory must not reach the trace.
        Err(BuildError::Amend(why)) if !why.contains(&*scratch.to_string_lossy()) => {
            Err(OpError::new(ErrorKind::Refused, why))
        }
        Err(failure) => panic!("`plan amend` failed: {failure}"),
    }
}

fn too_late() -> OpError {
    OpError::new(ErrorKind::Refused, "the operator changes no plan after the faults have ended")
}

/// Repeats a step a few times while it gets no answer.
async fn persist<T, F: Future<Output = Result<T, OpError>>>(step: impl Fn() -> F) -> Result<T, OpError> {
    for _ in 1..ATTEMPTS {
        match step().await {
            Err(OpError { kind: ErrorKind::Unavailable | ErrorKind::Unknown, .. }) => {}
            answer => return answer,
        }
        tokio::time::sleep(AGAIN_AFTER).await;
    }
    step().await
}

impl Tools {
    /// Returns the edition that was last seen in force. The event must be active.
    pub(super) fn in_force(&self) -> Arc<KnownEdition> {
        self.shared.in_force().expect("the operator has activated one of the builds")
    }

    /// Waits until the event is active, and reads its record and the cluster's time.
    async fn look(&self) -> Result<(EventRecord, UnixMs), OpError> {
        until(|| self.shared.event.lock().is_some()).await;
        let (event, now) = persist(|| event::active(&self.connected)).await?;
        self.shared.learn_switch(&event);
        Ok((event, now))
    }

    /// Amends the event, and says what has changed. If the event has overtaken the plan, it plans again.
    pub async fn amend(&self, changes: Changes) -> Result<String, OpError> {
        let mut node_access = self.amender.node_access.lock().await;
        let chance = node_access.as_mut().ok_or_else(too_late)?;
        for _ in 1..PLANS {
            match self.amend_once(changes, chance).await {
                Err(OpError { kind: ErrorKind::Refused | ErrorKind::Conflict, message, .. }) => {
                    tracing::info!(target: "sim::operator", failure = %message, "planning again");
                }
                answer => return answer,
            }
        }
        self.amend_once(changes, chance).await
    }

    async fn amend_once(&self, changes: Changes, chance: &mut Stream) -> Result<String, OpError> {
        let (event, _) = self.look().await?;
        let base = self.shared.editions.get(event.edition());
        let carries_over = changes.contains(Change::CarryOver);
        let progress = persist(|| amend::progress(&self.connected, &base.dir, carries_over)).await?;
        let planned = self.plan_amendment(&base, changes, progress, chance);
        let (dir, said) = planned.inspect_err(|_| self.shared.happened("amendments-not-planned"))?;
        persist(|| async { copies::judge(&dir.push(&self.connected).await?, &dir.roster) }).await?;
        if self.knobs.approves_late && chance.random_ratio(1, APPROVED_LATE_ONE_IN) {
            self.await_approval(&event, chance).await;
        }
        self.switch(&dir, false).await?;
        Ok(said)
    }

    /// Runs `deploy amend --undo` for the newest amendment.
    pub async fn undo(&self) -> Result<String, OpError> {
        let node_access = self.amender.node_access.lock().await;
        node_access.as_ref().ok_or_else(too_late)?;
        let (event, _) = self.look().await?;
        let id = event.edition().amendment.context(ErrorKind::Refused, "no amendment is in force")?;
        self.switch(&self.shared.editions.get(event.edition()).dir, true).await?;
        Ok(format!("amendment {id} is taken back"))
    }

    /// Lets time pass: in half of the cases until the next slot is about to begin, when nodes race the switch.
    async fn await_approval(&self, event: &EventRecord, chance: &mut Stream) {
        let now = self.clock.now();
        let next = event.slots.iter().find(|slot| now < slot.start_ms);
        let Some(next) = next.filter(|_| chance.random_ratio(1, 2)) else {
            return pause(chance, APPROVED_AFTER_MS).await;
        };
        let early = Duration::from_millis(chance.random_range(APPROVED_BEFORE_A_SLOT_MS));
        tokio::time::sleep(next.start_ms.since(now).saturating_sub(early)).await;
    }

    /// Runs `deploy amend`, with or without `--undo`.
    async fn switch(&self, build: &BuildDir, undo: bool) -> Result<(), OpError> {
        let switched = persist(|| async {
            let (event, _) = event::active(&self.connected).await?;
            let request = AmendRequest { undo, ..build.amend_request(&event)? };
            amend::switch(&self.connected, build, &request).await
        });
        let outcome = switched.await.inspect_err(|_| self.shared.happened("switches-failed"))?;
        outcome.report.event.iter().for_each(|event| self.shared.learn_switch(event));
        Ok(())
    }

    /// Changes the inputs and runs `plan amend`. Returns the new directory, and the changes in words.
    fn plan_amendment(
        &self,
        base: &KnownEdition,
        changes: Changes,
        progress: Progress,
        chance: &mut Stream,
    ) -> Result<(BuildDir, String), OpError> {
        let slots = base.dir.manifest.slots.iter().map(|slot| slot.slot);
        let begun: BTreeSet<SlotNo> = slots.filter(|slot| !progress.open.contains(slot)).collect();
        let carries_over = !progress.unclaimed.is_empty();
        let mut terms = self.amender.terms.lock()[&base.edition()].clone();
        let possible = changes.iter().filter(|change| carries_over || *change != Change::CarryOver);
        let made = possible.filter_map(|change| Some((change, terms.change(change, begun.len(), chance)?)));
        let (changes, said): (Vec<Change>, Vec<String>) = made.unzip();

        let seed = Seed::from_number(chance.random());
        let path = base.dir.path.with_file_name(format!("amended{}", self.amender.terms.lock().len()));
        let dir = plan_amended(&self.amender.disk, &base.dir, &terms, progress, seed, &path)?;

        let orders = &terms.orders();
        let without_share = &terms.without_share(begun.len());
        let sponsors = &dir.manifest.batches.iter().map(|batch| (batch.batch, batch.sponsor_id)).collect();
        let asked = Asked { base: &base.plan, orders, begun: &begun, without_share, carries_over, sponsors };
        let plan = i1_amended::plan(&asked, decrypt(&dir).expect("the planner's files can be decrypted"));
        self.amender.add(dir.manifest.edition(), terms);
        self.shared.editions.add(KnownEdition { dir: dir.clone(), plan, changes });
        Ok((dir, list(&said)))
    }

    /// Runs `sponsor stop` or `sponsor resume`; returns true if that changed something.
    pub async fn set_sponsor(&self, sponsor: u32, state: &str) -> Result<bool, OpError> {
        let changed = self.steer(set(&sponsor_key(sponsor), state, None)).await?.changed;
        self.shared
            .count(if state == UNSET { "sponsors-resumed" } else { "sponsors-stopped" }, changed.into());
        Ok(changed)
    }

    /// Repeats `deploy push` after each switch until every node has the plan in force; never returns.
    pub(super) async fn catch_up_nodes(&self) {
        let mut pushed = self.in_force().edition();
        loop {
            until(|| self.in_force().edition() != pushed).await;
            let known = self.in_force();
            match self.push_to_all(&known.dir).await {
                Ok(_) => pushed = known.edition(),
                Err(_) => tokio::time::sleep(AGAIN_AFTER).await,
            }
        }
    }

    /// Credits or releases while the event runs, and takes up each new directory a little late. Returns only
    /// if a follower stops without cause.
    pub(super) async fn keep_up_with_amendments(&self) -> Result<(), OpError> {
        loop {
            let known = self.in_force();
            let treasurer = Cashier::new(self, &known.dir);
            let outdated = async {
                until(|| self.in_force().edition() != known.edition()).await;
                tokio::time::sleep(OUTDATED_FOR).await;
            };
            tokio::select! {
                biased;
                () = outdated => {}
                Err(failure) = treasurer.keep_up() => return Err(failure),
            }
        }
    }

    /// Waits for the amendments that are under way, and resumes every sponsor.
    pub(super) async fn finish_amending(&self) -> Result<(), OpError> {
        if self.knobs.amended {
            self.shared.wait_for("the last amendment");
            *self.amender.node_access.lock().await = None;
        }
        if !self.knobs.stops_sponsors {
            return Ok(());
        }
        self.insist("every sponsor to be resumed", async || {
            let (event, now) = self.look().await?;
            for sponsor in &event.steering.rules.at(now).stopped_sponsors {
                self.set_sponsor(*sponsor, UNSET).await?;
            }
            Ok(())
        })
        .await
    }
}

//! Runs one seed and returns its summary. A run has four phases:
//!
//! ```text
//!   safety     faults on, event and clients at work
//!   heal       everything works again; the operator restores the zones
//!   liveness   the last slot, users and clients stop, the queue drains, release, refund, payments
//!   final scan replicas agree, histories are judged
//! ```
//!
//! Invariant: everything in the summary except the real times follows from the seed.

mod panics;
mod weeks;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use admin::error::{Context, ErrorKind, OpError};
use admin::money::payout::CLOCK_MARGIN;
use rustix::time::ClockId;
use serde::{Deserialize, Serialize};
use ticket::digest::Digest;
use ticket::manifest::FileEntry;

pub use self::panics::Panic;
use self::panics::guarded;
pub use self::weeks::week_steps;
pub use crate::deviations::Deviations;
use crate::drill::Drill;
use crate::drill::story::Story;
use crate::env::backend::EngineKind;
use crate::env::rocks::Scratch;
use crate::env::time::{self, EPOCH_MS};
use crate::history::conditions::Illness;
use crate::history::survival::Survival;
use crate::host::node::{DATA_DIR, Site};
use crate::judge::{self, Ending};
use crate::knobs::{Flow, Knobs, Scenario};
use crate::nemesis::Nemesis;
use crate::oracle::{Verdict, i14_flow};
use crate::schedule::derive::{amend, derive, mix};
use crate::schedule::{Amending, Class, Scene, Schedule, validate};
use crate::stage::Stage;
use crate::topology::{Topology, ZONES};
use crate::{convergence, effects, mutants, narrator, trace};

/// Maximum time from the end of the faults to the end of the run.
const LIVENESS_MS: u64 = 90_000;
/// Time for which clients go on after the faults, in runs without an event.
const WORK_AFTER_HEAL_MS: u64 = 4_000;
/// Interval at which the driver looks whether the run is complete.
const LOOK_EVERY_MS: u64 = 100;
/// Interval at which a run with a mutant looks for a broken invariant.
const HUNT_EVERY_MS: u64 = 500;
/// Earliest start of faults: the cluster has formed its groups by then.
const FAULTS_FROM_MS: u64 = 1_500;
/// Simulated milliseconds that the run of this process has reached; read by a watchdog.
pub static REACHED_MS: AtomicU64 = AtomicU64::new(0);

/// Options of a run. The seed decides the rest.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Command-line options. The files that they name are parsed into the next two fields.
    pub what: Deviations,
    pub schedule: Option<Schedule>,
    pub drill: Option<Drill>,
    /// Directory for RocksDB; it must not exist yet.
    pub scratch: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    pub seed: u64,
    /// `event`, `queue` or `week`.
    pub scenario: String,
    /// `memory` or `rocks`.
    pub engine: String,
    /// Number of nodes in all zones together.
    #[serde(default)]
    pub nodes: usize,
    /// Classes of faults that were on.
    pub mix: Vec<String>,
    pub simulated_ms: u64,
    pub wall_ms: u64,
    pub cpu_ms: u64,
    /// Simulated seconds per second of processor time.
    pub speed: f64,
    /// Number of calls of clients.
    pub operations: u64,
    /// Counts of the injected faults and their effects, by name.
    pub faults: BTreeMap<String, u64>,
    pub lost_writes: u64,
    /// Number of amendments that came into force, including those that were taken back later.
    #[serde(default)]
    pub amendments: u64,
    pub invariants: Vec<Verdict>,
    /// True if every invariant held that must hold.
    pub ok: bool,
    /// The reason why the simulator itself failed. The run then has no verdicts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub simulator_failure: Option<String>,
    pub trace: String,
    pub trace_lines: u64,
    pub replay: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub story: Option<Box<Story>>,
    /// The result of each step of a week.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diary: Vec<String>,
}

/// Runs a seed on this thread, which must be simulated already ([`crate::time`]). End the process
/// afterwards: tokio's and hyper's counters belong to the process.
pub fn run(seed: u64, options: &Options) -> Result<Summary, OpError> {
    let started_wall_ms = clock_ms(ClockId::Monotonic);
    let started_cpu_ms = cpu_ms();
    if let Some(mutant) = options.what.mutant {
        world::mutant::arm(mutant)
            .context(ErrorKind::Invalid, format!("enabling mutant {}", mutant.name()))?;
    }
    let summary = match week_steps(seed, &options.what)? {
        Some(steps) => weeks::run(seed, steps),
        None => run_with_faults(seed, options)?,
    };
    let (trace, trace_lines) = trace::end().unwrap_or_else(|error| (error.to_string(), 0));
    let wall_ms = clock_ms(ClockId::Monotonic) - started_wall_ms;
    let cpu_ms = cpu_ms() - started_cpu_ms;
    let speed = summary.simulated_ms as f64 / cpu_ms.max(1) as f64;
    Ok(Summary {
        seed,
        wall_ms,
        cpu_ms,
        speed,
        trace,
        trace_lines,
        replay: options.what.replay(seed),
        ..summary
    })
}

fn run_with_faults(seed: u64, options: &Options) -> Result<Summary, OpError> {
    let knobs = knobs(seed, options);
    tracing::info!(target: "sim::run", seed, ?knobs);
    let (mix, schedule) = plan(seed, &knobs, options)?;
    let scratch = match knobs.engine {
        EngineKind::Memory => None,
        EngineKind::Rocks => Some(Scratch::enter(options.scratch.clone().unwrap_or_else(Scratch::place))?),
    };
    let mut stage = Stage::set(seed, &knobs, &schedule, scratch.as_ref())?;
    stage.shared.evidence().survival = Survival::of(&schedule, knobs.raft);
    let mut nemesis = Nemesis::new(schedule.clone(), seed, &knobs);
    let hunted = options.what.mutant.is_some();
    let ending = guarded(|| drive(&mut stage, &knobs, &mut nemesis, hunted));
    let simulated_ms = u64::try_from(stage.sim.elapsed().as_millis()).unwrap_or(u64::MAX);
    if matches!(ending, Ending::Failed(_)) {
        std::mem::forget(stage);
        return Ok(Summary { simulated_ms, ..unjudged(seed, options, ending) });
    }
    let invariants = judge::judge(&stage, &knobs, &ending, &nemesis.outages);
    let must = |verdict: &&Verdict| options.drill.as_ref().is_none_or(|drill| drill.wants(&verdict.id));
    let ok = invariants.iter().filter(must).all(|verdict| verdict.held);
    let mut faults = nemesis.counts;
    let amendments = effects::count_amendments(&stage.shared);
    effects::count(&stage.shared, &schedule);
    faults.extend(stage.shared.effects());
    let story = options.drill.as_ref().map(|drill| {
        let mut story = narrator::story(drill, seed, &stage, simulated_ms);
        story.verdicts(invariants.clone());
        story.faults = faults.clone();
        story.replay = options.what.replay(seed);
        Box::new(story)
    });
    for verdict in &invariants {
        tracing::info!(target: "sim::verdict", id = %verdict.id, held = verdict.held, detail = %verdict.detail);
    }
    let operations = stage.shared.operations();
    // Its hosts may be broken: dropping them would run their code outside any host.
    std::mem::forget(stage);
    Ok(Summary {
        scenario: knobs.scenario.name().to_owned(),
        engine: knobs.engine.to_string(),
        nodes: knobs.topology.nodes().len(),
        mix: mix.iter().map(ToString::to_string).collect(),
        simulated_ms,
        operations,
        faults,
        lost_writes: nemesis.lost_writes,
        amendments,
        invariants,
        ok,
        story,
        ..Summary::default()
    })
}

fn knobs(seed: u64, options: &Options) -> Knobs {
    let preset = options.what.mutant.or(options.what.preset);
    let mut knobs = match (&options.drill, options.what.scenario) {
        (Some(drill), _) => Knobs {
            // I14 expects every released packet to go out, also those of a stopped sponsor.
            flow: (drill.wants(i14_flow::ID) && !drill.schedule.stops()).then_some(Flow::MustBeSeen),
            ..Knobs::of_drill(seed, drill)
        },
        (None, Some(scenario)) => Knobs::plain(seed, scenario),
        (None, None) if preset.is_some() => Knobs::for_preset(seed),
        (None, None) => Knobs::derive(seed),
    };
    if options.what.i14 {
        knobs.lengthen_slots();
    }
    if options.what.amend {
        knobs.amend();
    }
    if let Some(mutant) = preset {
        mutants::shape(mutant, &mut knobs);
    }
    let drilled = options.drill.as_ref().map(|drill| drill.topology.clone());
    if let Some(topology) = drilled.or(options.what.nodes_per_zone.map(Topology::uniform)) {
        knobs.moves &= topology.nodes().len() > ZONES.into();
        knobs.topology = topology;
    }
    if options.what.moves {
        knobs.move_groups();
    }
    if options.what.scenario.is_some() {
        knobs.pin(&options.what.with, options.what.calm);
    }
    knobs.engine = options.what.engine.unwrap_or(knobs.engine);
    knobs
}

/// Returns the summary of a run that the watchdog aborted because a host was in a busy loop.
pub fn stalled(seed: u64, options: &Options) -> Summary {
    let simulated_ms = REACHED_MS.load(Ordering::Relaxed);
    let stands = format!("simulated time stalled at {simulated_ms} ms: a host is in a busy loop");
    Summary { simulated_ms, cpu_ms: cpu_ms(), ..unjudged(seed, options, Ending::Broke(stands)) }
}

/// Returns the summary of a run whose process died, after its first `panic` or else for the reason `why`.
pub fn died(seed: u64, options: &Options, panic: Option<&Panic>, why: String) -> Summary {
    unjudged(seed, options, panic.map_or(Ending::Failed(why), Panic::ending))
}

/// Returns the summary of a run that ended before its evidence could be judged.
fn unjudged(seed: u64, options: &Options, ending: Ending) -> Summary {
    let knobs = knobs(seed, options);
    let (invariants, simulator_failure) = match ending {
        Ending::Failed(why) => (Vec::new(), Some(why)),
        ending => (vec![judge::hosts(&ending)], None),
    };
    Summary {
        seed,
        scenario: knobs.scenario.name().to_owned(),
        engine: knobs.engine.to_string(),
        nodes: knobs.topology.nodes().len(),
        invariants,
        simulator_failure,
        replay: options.what.replay(seed),
        ..Summary::default()
    }
}

/// Returns the scene and the schedule of a seed.
pub fn played(seed: u64, options: &Options) -> Result<(Scene, Schedule), OpError> {
    let knobs = knobs(seed, options);
    let (_, schedule) = plan(seed, &knobs, options)?;
    Ok((scene(&knobs), schedule))
}

fn scene(knobs: &Knobs) -> Scene {
    let slots_ms = knobs.slots_at.map(|slots| slots.starts_ms()).unwrap_or_default();
    Scene::new(&knobs.topology, knobs.safety_ms, slots_ms)
}

fn plan(seed: u64, knobs: &Knobs, options: &Options) -> Result<(Vec<Class>, Schedule), OpError> {
    let scene = scene(knobs);
    let amending = Amending { is_struck: !options.what.calm, has_stops: knobs.stops_sponsors };
    let amended = |schedule| match knobs.amended {
        true => amend(seed, &scene, FAULTS_FROM_MS, schedule, amending),
        false => schedule,
    };
    if options.what.calm {
        return Ok((Vec::new(), amended(Schedule::default())));
    }
    let drilled = options.drill.as_ref().map(|drill| &drill.schedule);
    let of_preset = options.what.mutant.or(options.what.preset).and_then(mutants::schedule);
    if let Some(written) = drilled.or(options.schedule.as_ref()).or(of_preset.as_ref()) {
        return match validate(written, &scene).first() {
            None => Ok((Vec::new(), written.clone())),
            Some(problem) => {
                Err(OpError::new(ErrorKind::Invalid, format!("the schedule is invalid at entry {problem}")))
            }
        };
    }
    let able: Vec<Class> = Class::ALL.iter().copied().filter(|class| knobs.engine.plays(*class)).collect();
    let mut mix = mix(seed, &able);
    if let Some(mutant) = options.what.mutant.or(options.what.preset) {
        mutants::stir(mutant, &mut mix);
    }
    let schedule = amended(derive(seed, &scene, FAULTS_FROM_MS, &mix));
    Ok((mix.into_keys().collect(), schedule))
}

/// Steps the simulation through all phases. With `hunted` it ends at the first broken invariant.
fn drive(stage: &mut Stage, knobs: &Knobs, nemesis: &mut Nemesis, hunted: bool) -> Ending {
    let shared = Arc::clone(&stage.shared);
    let mut look_at_ms = 0;
    let mut hunt_at_ms = HUNT_EVERY_MS;
    loop {
        time::advance(stage.sim.elapsed());
        let now_ms = time::elapsed_ms();
        REACHED_MS.store(now_ms + 1, Ordering::Relaxed);
        nemesis.tick(stage, now_ms);
        if !shared.healed() && now_ms >= knobs.safety_ms {
            tracing::info!(target: "sim::run", "the faults are over");
            shared.heal();
        }
        if knobs.scenario == Scenario::Queue && now_ms >= knobs.safety_ms + WORK_AFTER_HEAL_MS {
            shared.send_home();
        }
        if let Err(error) = stage.sim.step() {
            return Ending::Broke(error.to_string());
        }
        if now_ms < look_at_ms {
            continue;
        }
        look_at_ms = now_ms + LOOK_EVERY_MS;
        convergence::record_survivors(stage, now_ms);
        convergence::record_voters(stage, now_ms);
        let look = nemesis.look(stage);
        shared.evidence().doors.looks.push(look);
        if knobs.flow.is_some() {
            record_ticket_files(stage, now_ms);
        }
        if hunted && hunt_at_ms <= now_ms {
            hunt_at_ms = now_ms + HUNT_EVERY_MS;
            if let Some(verdict) = judge::so_far(&shared) {
                return Ending::Caught(Box::new(verdict));
            }
        }
        match unfinished(stage, knobs, now_ms) {
            None => return Ending::Complete,
            Some(what) if now_ms > knobs.safety_ms + liveness_ms(knobs) => return Ending::Stuck(what),
            Some(_) => {}
        }
    }
}

/// Returns the maximum time from the end of the faults to the end of a run, which may wait for a deadline.
fn liveness_ms(knobs: &Knobs) -> u64 {
    let margin_ms = u64::try_from(CLOCK_MARGIN.as_millis()).unwrap_or(u64::MAX);
    LIVENESS_MS + knobs.payouts.deadline_after_ms.map_or(0, |after_ms| after_ms + margin_ms)
}

/// Returns what the run still waits for.
fn unfinished(stage: &Stage, knobs: &Knobs, now_ms: u64) -> Option<String> {
    let shared = &stage.shared;
    if !shared.healed() {
        return Some("the faults to end".to_owned());
    }
    let evidence = shared.evidence();
    if knobs.scenario == Scenario::Event && evidence.closing.is_none() {
        return Some(shared.waiting_for());
    }
    if let Some(what) = judge::still_unseen(&evidence) {
        return Some(what);
    }
    let scans = [
        (knobs.scenario == Scenario::Queue && evidence.queue.end.is_none(), "the queue to drain"),
        (evidence.etcd.end.is_none(), "the final scan through etcd's API"),
        (evidence.kv.end.is_none(), "the final scan of the KV"),
    ];
    if let Some((_, what)) = scans.iter().find(|(missing, _)| *missing) {
        return Some((*what).to_owned());
    }
    let unmet = convergence::first_unmet(stage, &evidence, now_ms.saturating_sub(knobs.safety_ms))?;
    Some(format!("the cluster to converge ({unmet})"))
}

/// Records which nodes lack a sound copy of a ticket file of the running slot, or the roster of an amendment:
/// I14 excuses them.
fn record_ticket_files(stage: &Stage, now_ms: u64) {
    let Some(event) = stage.shared.event.lock().clone() else { return };
    let now_at_ms = EPOCH_MS + now_ms;
    let running = event.slots.iter().find(|slot| now_at_ms < slot.end_ms.0);
    let Some(slot) = running.filter(|slot| slot.start_ms.0 <= now_at_ms) else { return };
    let folder = Path::new(DATA_DIR).join("tickets").join(event.build.to_string());
    let is_sound = |site: &Site, file: &FileEntry| {
        let copy = site.disk().content(&file.path_in(&folder));
        copy.is_some_and(|bytes| Digest::of(&bytes) == file.digest)
    };
    let build = stage.shared.editions.get(event.edition());
    let files: Vec<&FileEntry> =
        build.dir.roster.files.iter().filter(|file| file.slot == slot.slot).collect();
    let roster = folder.join(event.edition().file_name("roster.json"));
    for site in &stage.sites {
        let lacks_a_file = files.iter().any(|file| file.holders.contains(&site.id) && !is_sound(site, file));
        let missed_a_push = event.edition().amendment.is_some() && site.disk().content(&roster).is_none();
        let lacks = lacks_a_file || missed_a_push;
        stage.shared.evidence().conditions.note(site.id, Illness::Tickets, lacks, now_ms);
    }
}

/// Returns the processor time of this process in milliseconds.
pub fn cpu_ms() -> u64 {
    clock_ms(ClockId::ProcessCPUTime)
}

/// Reads a real clock from the kernel, past libc.
fn clock_ms(clock: ClockId) -> u64 {
    let now = rustix::time::clock_gettime(clock);
    u64::try_from(now.tv_sec * 1_000 + now.tv_nsec / 1_000_000).unwrap_or(0)
}

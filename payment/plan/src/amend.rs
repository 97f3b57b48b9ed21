//! `plan amend`: a build, changed inputs and the event's progress in; the build's next edition out.
//!
//! ```text
//!   lineup    which slots the plan has now, and which of them may still change
//!   census    what the files hold, and what is carried over
//!   spread    what each batch has left, which lots stay, and what is minted for each slot
//!   assemble  the new manifest, and the directory around it
//! ```
//! Invariants: the files of slots that have begun never change. No batch can hand out more than its row of the
//! new budget. The output appears whole or not at all, and the amended directory is only read.

mod assemble;
mod base;
mod census;
mod directory;
mod lineup;
mod rest;
mod spread;

use std::path::{Path, PathBuf};

use serde::Serialize;
use ticket::amendment::{AmendmentId, Changes, Packets, Progress};
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::succession;
use world::disk::RealDisk;
use world::rng::Seed;

use self::base::Base;
use self::census::Census;
use self::lineup::Lineup;
use super::apportion::{Apportionment, apportion_shares};
use super::build::{Minted, Run, Watch, begin_dir, find_scheme, thread_pool};
use super::error::{BuildError, PlanError};
use super::inputs::{self, Plan};
use super::placement::Placement;
use super::script::Scheme;
use super::seeds::Seeds;
use super::sketch;

#[derive(Clone, Debug)]
pub struct AmendOptions {
    /// Directory of the edition in force.
    pub build: PathBuf,
    /// `None` keeps the build's own budget, script or scheme; but see [`inputs::load_changed`].
    pub budget: Option<PathBuf>,
    pub script: Option<PathBuf>,
    pub scheme: Option<String>,
    pub out: PathBuf,
    pub progress: Progress,
    /// Access nodes in each zone; `None` for as many as the build has.
    pub nodes_per_zone: Option<u8>,
    /// Number of threads; 0: one per core.
    pub jobs: usize,
    /// Makes the amendment repeatable, for tests. `None`: from the operating system.
    pub seed: Option<Seed>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct AmendSummary {
    pub build: BuildId,
    pub amendment: AmendmentId,
    pub event: String,
    pub scheme: String,
    pub timezone: String,
    pub minted: Packets,
    pub files_minted: u64,
    pub files_kept: u64,
    pub changes: Changes,
    pub seconds: f64,
    /// Warnings about the inputs.
    pub warnings: Vec<PlanError>,
    /// Doubtful changes, parts of the inputs that have no effect, and money that no slot takes.
    pub notes: Vec<String>,
}

/// An amendment as it would be, of which nothing is minted or signed.
#[derive(Clone, Debug)]
pub struct AmendSketch {
    pub before: Manifest,
    pub after: Manifest,
    /// See [`AmendSummary::notes`].
    pub notes: Vec<String>,
}

/// Works out what [`amend`] would change, and writes nothing. It needs the build's keys to count the tiers' packets.
pub fn sketch_amendment(options: &AmendOptions) -> Result<AmendSketch, BuildError> {
    let job = Job::load(options, &sketch::SEED)?;
    let mut notes = job.base.doubts(&job.plan);
    let list = |apportionment: &Apportionment, id| Ok(sketch::unminted(&job.plan, apportionment, Some(id)));
    let after = job.next_manifest(&mut notes, list)?;
    Ok(AmendSketch { before: job.base.manifest, after, notes })
}

pub fn amend(options: &AmendOptions, watch: Watch<'_>) -> Result<AmendSummary, BuildError> {
    let started = watch.clock.uptime();
    let job = Job::load(options, &seed_of(options)?)?;
    let dir = begin_dir(&options.out)?;
    let mut notes = job.base.doubts(&job.plan);
    let manifest = thread_pool(options.jobs)?.install(|| job.mint(dir.path(), watch, &mut notes))?;
    let Job { base, plan, .. } = job;
    directory::finish(&base, &plan, &manifest, dir.path())?;
    if (watch.stop)() {
        return Err(BuildError::Stopped);
    }
    dir.publish().map_err(|source| BuildError::write(&options.out, source))?;

    let amendment = manifest.amendment().expect("it was just added").clone();
    let files_minted = succession::files_only_in(&manifest, &base.manifest).count() as u64;
    Ok(AmendSummary {
        build: manifest.build,
        amendment: amendment.id,
        files_minted,
        files_kept: manifest.files.len() as u64 - files_minted,
        event: manifest.event,
        scheme: manifest.scheme,
        timezone: manifest.timezone,
        minted: amendment.minted,
        changes: amendment.changes,
        seconds: watch.clock.uptime().saturating_sub(started).as_secs_f64(),
        warnings: plan.warnings,
        notes,
    })
}

/// Returns a seed that differs whenever the amended edition or the progress does.
fn seed_of(options: &AmendOptions) -> Result<Seed, BuildError> {
    let seed = options.seed.map_or_else(Seed::from_os, Ok);
    let seed = seed.map_err(|error| BuildError::System(error.to_string()))?;
    let mut hasher = blake3::Hasher::new_derive_key("hongbao 2026 plan amendment");
    hasher.update(&seed.0).update(&ticket::control::encode(&options.progress));
    Ok(Seed(*hasher.finalize().as_bytes()))
}

/// The inputs of one amendment.
struct Job<'a> {
    base: Base,
    plan: Plan,
    scheme: Scheme,
    progress: &'a Progress,
    placement: Placement,
    seeds: Seeds,
}

impl<'a> Job<'a> {
    fn load(options: &'a AmendOptions, seed: &Seed) -> Result<Job<'a>, BuildError> {
        let base = Base::load(&options.build, options.progress.manifest)?;
        let plan = inputs::load_changed(
            &RealDisk,
            &options.build,
            options.budget.as_deref(),
            options.script.as_deref(),
        )?;
        let too_many = || {
            BuildError::Amend("the event has too many batches; add the money to one that exists".to_owned())
        };
        let plan = plan.numbered_as(&base.manifest).ok_or_else(too_many)?;
        let scheme = find_scheme(&plan, options.scheme.as_ref().unwrap_or(&base.manifest.scheme))?.clone();
        base.check_fixed_terms(&plan)?;
        let nodes_per_zone = options.nodes_per_zone.unwrap_or_else(|| base.nodes_per_zone());
        let placement = Placement { nodes_per_zone, ..Placement::default() };
        let placement = placement.validate().map_err(BuildError::Placement)?;
        let seeds = Seeds::new(seed, &plan, &scheme.id, placement);
        Ok(Job { base, plan, scheme, progress: &options.progress, placement, seeds })
    }

    /// Mints what has changed into `dir`, and returns the new manifest.
    fn mint(&self, dir: &Path, watch: Watch<'_>, notes: &mut Vec<String>) -> Result<Manifest, BuildError> {
        let Job { base, plan, seeds, .. } = self;
        let mint = |apportionment: &Apportionment, id| {
            Run { plan, seeds, apportionment, dir, watch }.mint((base.manifest.build, &base.secret, Some(id)))
        };
        let manifest = self.next_manifest(notes, mint)?;
        succession::check(&base.manifest, base.digest, &manifest).expect("the planner follows its own rules");
        Ok(manifest)
    }

    /// Returns the new manifest, with the files that `mint` lists.
    fn next_manifest(
        &self,
        notes: &mut Vec<String>,
        mint: impl FnOnce(&Apportionment, AmendmentId) -> Result<Minted, BuildError>,
    ) -> Result<Manifest, BuildError> {
        let Job { base, plan, scheme, progress, seeds, .. } = self;
        let placement = self.placement;
        let lineup = Lineup::new(base, (plan, scheme), progress, notes)?;
        let mut census = Census::take(base, &progress.unclaimed)?;
        let spread = spread::spread((base, plan), &lineup, &mut census, seeds, notes)?;
        let mut apportionment = apportion_shares(plan, &spread.shares, placement, seeds)?;
        let first_packet = base.free_packets(apportionment.packets(), seeds)?;
        apportionment.renumber(base.manifest.next_numbers().0, first_packet, base.manifest.key_count)?;

        let id = seeds.amendment_id();
        let minted = mint(&apportionment, id)?;
        let parts = assemble::Parts {
            id,
            made_ms: progress.now_ms,
            first_packet,
            lots: apportionment.lots(Some(id)),
            replaced: spread.replaced,
            carried: census.carried,
            minted,
        };
        let manifest = assemble::manifest(base, (plan, scheme), lineup, parts);
        let is_same = manifest.amendment().is_some_and(|amendment| amendment.changes.is_empty());
        if is_same
            && manifest.deposits == base.manifest.deposits
            && succession::touched_slots(&base.manifest, &manifest).is_empty()
        {
            let why = "these inputs change nothing in the slots that have not begun";
            return Err(BuildError::Amend(format!("{why}: check --budget, --script and --scheme")));
        }
        Ok(manifest)
    }
}

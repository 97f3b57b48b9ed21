//! `plan build`: inputs in, a signed build directory out.
//!
//! Memory holds the apportionment (files times batches) and one file per thread, never all packets.
//!
//! Invariant: the output directory `D` appears whole or not at all. An error or a stop leaves nothing behind.
//! A killed run leaves `D.partial`, which the next run with the same output removes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rayon::prelude::*;
use serde::Serialize;
use ticket::digest::Digest;
use ticket::edition::AmendmentId;
use ticket::file::{TicketFileHeader, write_file};
use ticket::id::{BuildId, EventTag, KeyId, SlotNo};
use ticket::keys::BuildSecret;
use ticket::manifest::{
    BatchEntry, ConsolationEntry, FileBatch, FileEntry, InstantEntry, KeyEntry, Manifest, ManifestFile,
    SlotEntry, publish_signed,
};
use ticket::money::Fen;
use ticket::sign::SigningKey;
use world::clock::Clock;
use world::disk::{Disk, PartialDir, RealDisk, sync_dir};
use world::rng::Seed;

use super::apportion::{Apportionment, FilePlan, apportion};
use super::error::{BuildError, PlanError};
use super::inputs::{self, Plan};
use super::instant::ExternalSorter;
use super::limits::INSTANT_CHUNK_MAX;
use super::minter::{MintScratch, Minter};
use super::permutation::Permutation;
use super::placement::Placement;
use super::prizes;
use super::script::Scheme;
use super::seeds::Seeds;

/// The file of a build that names the language of its workbook.
pub const LANGUAGE_FILE: &str = "language";

#[derive(Clone, Debug)]
pub struct BuildOptions {
    pub budget: PathBuf,
    pub script: PathBuf,
    pub scheme: String,
    pub out: PathBuf,
    pub placement: Placement,
    /// Number of threads; 0: one per core.
    pub jobs: usize,
    /// Makes the build repeatable, secrets included: for tests and audits. `None`: from the
    /// operating system.
    pub seed: Option<Seed>,
}

#[derive(Clone, Copy)]
pub struct Watch<'a> {
    pub clock: &'a dyn Clock,
    /// Called with the number of further records done, from many threads.
    pub progress: &'a (dyn Fn(u64) + Sync),
    /// Called between files; `true` ends the run with nothing left behind.
    pub stop: &'a (dyn Fn() -> bool + Sync),
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct BuildSummary {
    pub build: BuildId,
    pub event: String,
    pub name: String,
    pub scheme: String,
    pub records: u64,
    pub total_fen: Fen,
    pub files: u64,
    pub keys: u64,
    /// Number of packets credited at once.
    pub instant: u64,
    pub bytes: u64,
    pub seconds: f64,
    pub warnings: Vec<PlanError>,
}

pub fn build(options: &BuildOptions, watch: Watch<'_>) -> Result<BuildSummary, BuildError> {
    let started = watch.clock.uptime();
    let placement = options.placement.validate().map_err(BuildError::Placement)?;
    let plan = inputs::load(&RealDisk, &options.budget, &options.script)?;
    let scheme = find_scheme(&plan, &options.scheme)?;
    let seed = options.seed.map_or_else(Seed::from_os, Ok);
    let seed = seed.map_err(|error| BuildError::System(error.to_string()))?;
    let seeds = Seeds::new(&seed, &plan, &scheme.id, placement);
    let pool = thread_pool(options.jobs)?;

    let dir = begin_dir(&options.out)?;
    let apportionment = apportion(&plan, scheme, placement, &seeds)?;
    let run = Run { plan: &plan, seeds: &seeds, apportionment: &apportionment, dir: dir.path(), watch };
    let planned = Manifest { seeded: options.seed.is_some(), ..planned_manifest(&plan, &scheme.id) };
    let build = seeds.build_id();
    let minted = pool.install(|| run.mint((build, &seeds.build_secret(), None)))?;
    let manifest = finished(minted.complete(Manifest { build, ..planned }), &plan);
    publish_documents(dir.path(), &plan, &manifest, &seeds.sign_key())?;
    // With a seed, equivalent inputs give identical directories.
    if let Some(language) = plan.language.filter(|_| options.seed.is_none()) {
        let file = dir.path().join(LANGUAGE_FILE);
        let written = RealDisk.publish(&file, language.pick("en\n", "zh\n").as_bytes());
        written.map_err(|source| BuildError::write(&file, source))?;
    }
    let keys = dir.path().join("keys");
    run.publish_keys(&keys).map_err(|source| BuildError::write(&keys, source))?;
    if (watch.stop)() {
        return Err(BuildError::Stopped);
    }
    dir.publish().map_err(|source| BuildError::write(&options.out, source))?;
    Ok(BuildSummary {
        build: manifest.build,
        records: manifest.count,
        total_fen: manifest.amount_fen,
        files: manifest.files.len() as u64,
        keys: u64::from(manifest.key_count),
        instant: manifest.instant.count,
        bytes: manifest.files.iter().map(|file| file.entry.size_bytes).sum(),
        event: manifest.event,
        scheme: manifest.scheme,
        seconds: watch.clock.uptime().saturating_sub(started).as_secs_f64(),
        name: plan.script.event.name,
        warnings: plan.warnings,
    })
}

pub(crate) fn find_scheme<'p>(plan: &'p Plan, id: &str) -> Result<&'p Scheme, BuildError> {
    plan.scheme(id).ok_or_else(|| {
        let known: Vec<&str> = plan.script.schemes.iter().map(|scheme| &*scheme.id).collect();
        BuildError::UnknownScheme(format!("{id:?}; it has {}", known.join(", ")))
    })
}

pub(crate) fn thread_pool(jobs: usize) -> Result<rayon::ThreadPool, BuildError> {
    let pool = rayon::ThreadPoolBuilder::new().num_threads(jobs).build();
    pool.map_err(|error| BuildError::System(error.to_string()))
}

pub(crate) fn begin_dir(out: &Path) -> Result<PartialDir, BuildError> {
    PartialDir::create(out).map_err(|source| match source.kind() {
        io::ErrorKind::AlreadyExists => BuildError::Exists(out.to_owned()),
        _ => BuildError::write(out, source),
    })
}

/// Writes the signed documents of an edition, and the inputs that they name.
pub(crate) fn publish_documents(
    dir: &Path,
    plan: &Plan,
    manifest: &Manifest,
    sign_key: &SigningKey,
) -> Result<(), BuildError> {
    let at = |name: &str| dir.join(name);
    let put =
        |name: &str, outcome: io::Result<()>| outcome.map_err(|source| BuildError::write(&at(name), source));
    put("manifest.json", publish_signed(&RealDisk, &at("manifest.json"), manifest, sign_key))?;
    put("roster.json", publish_signed(&RealDisk, &at("roster.json"), &manifest.roster(), sign_key))?;
    put("budget.csv", RealDisk.publish(&at("budget.csv"), &plan.budget_bytes))?;
    put("script.toml", RealDisk.publish(&at("script.toml"), &plan.script_bytes))
}

/// The files that one run has written.
pub(crate) struct Minted {
    pub files: Vec<ManifestFile>,
    /// By id, from 1. Keys of earlier editions have sealed nothing here.
    pub keys: Vec<KeyEntry>,
    pub instant: InstantEntry,
}

impl Minted {
    /// Adds these files to the manifest of a new build.
    pub fn complete(self, mut planned: Manifest) -> Manifest {
        let Minted { files, keys, instant } = self;
        let sealed: u64 = keys.iter().map(|key| key.amount_fen.get()).sum();
        let total = planned.amount_fen.get();
        assert!(sealed == total, "{sealed} fen are sealed of a budget of {total} fen");
        for ManifestFile { entry, .. } in &files {
            planned.slots[usize::from(entry.slot.0)].count += u64::from(entry.count);
        }
        let key_count = u16::try_from(keys.len()).expect("keys have 16-bit ids");
        Manifest { key_count, instant, keys, files, ..planned }
    }
}

pub(crate) struct Run<'a> {
    pub plan: &'a Plan,
    pub seeds: &'a Seeds,
    pub apportionment: &'a Apportionment,
    pub dir: &'a Path,
    pub watch: Watch<'a>,
}

impl Run<'_> {
    /// Writes the ticket files and `instant.bin`, for a build with this secret or for an amendment of it.
    pub fn mint(
        &self,
        (build, secret, amendment): (BuildId, &BuildSecret, Option<AmendmentId>),
    ) -> Result<Minted, BuildError> {
        let write_error = |source| BuildError::write(self.dir, source);
        let batches = &self.plan.budget.batches;
        let min = self.plan.script.instant_min;
        let mut bounds = vec![0; batches.len()];
        for cell in self.apportionment.files.iter().flat_map(|file| &file.cells) {
            if min.is_some_and(|min| batches[cell.batch as usize].max >= min) {
                bounds[cell.batch as usize] += u64::from(cell.count);
            }
        }
        let instants = ExternalSorter::new(self.dir, build, min, &bounds, INSTANT_CHUNK_MAX);
        let instants = instants.map_err(write_error)?;
        let minter = Minter {
            batches,
            build,
            amendment,
            seeds: self.seeds,
            secret: &secret.of_amendment(amendment),
            permutation: Permutation::new(secret.to_text().as_bytes(), build),
            key_budget: self.plan.script.key_budget,
            instants: &instants,
            exposure: self.plan.script.event.exposure,
        };
        let folder = self.dir.join("files");
        fs::create_dir(&folder).map_err(|source| BuildError::write(&folder, source))?;
        let files = self.apportionment.files.par_iter();
        let minted = files.map_init(MintScratch::default, |scratch, file| self.file(&minter, scratch, file));
        let minted: Vec<(ManifestFile, Vec<KeyEntry>)> = minted.collect::<Result<_, BuildError>>()?;
        sync_dir(&folder).map_err(|source| BuildError::write(&folder, source))?;
        let instant = instants.finish().map_err(write_error)?;

        let keys = sum_keys(self.apportionment.key_count, minted.iter().flat_map(|(_, keys)| keys));
        Ok(Minted { files: minted.into_iter().map(|(file, _)| file).collect(), keys, instant })
    }

    /// Mints and writes one file. Returns it with what each key sealed in it.
    fn file(
        &self,
        minter: &Minter<'_>,
        scratch: &mut MintScratch,
        file: &FilePlan,
    ) -> Result<(ManifestFile, Vec<KeyEntry>), BuildError> {
        if (self.watch.stop)() {
            return Err(BuildError::Stopped);
        }
        minter.mint(file, scratch).map_err(|source| BuildError::write(self.dir, source))?;
        let ManifestFile { mut entry, batches } = unminted_file(self.plan, file, minter.amendment);
        let FileEntry { no, slot, home, count, .. } = entry;
        let event = EventTag::of(&self.plan.script.event.id);
        let header = TicketFileHeader { event, build: minter.build, slot, home, no, count };
        let path = entry.path_in(self.dir);
        let written = write_file(&path, &header, scratch.records.iter().copied());
        let written = written.map_err(|error| BuildError::write(&path, error))?;
        entry.size_bytes = written.size_bytes;
        entry.digest = written.digest;
        (self.watch.progress)(u64::from(count));
        Ok((ManifestFile { entry, batches }, scratch.keys.clone()))
    }

    fn publish_keys(&self, dir: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(dir)?;
        let sign_key = self.seeds.sign_key();
        sign_key.publish(&dir.join("sign.key"))?;
        sign_key.verifying_key().publish(&dir.join("sign.pub"))?;
        self.seeds.build_secret().publish(&dir.join("build.key"))?;
        self.seeds.seal_master().publish(&dir.join("seal.key"))?;
        self.seeds.proof_master().publish(&dir.join("proof.key"))?;
        sync_dir(dir)
    }
}

/// Sums per key; every key of the build has an entry.
pub(crate) fn sum_keys<'a>(key_count: u16, uses: impl Iterator<Item = &'a KeyEntry>) -> Vec<KeyEntry> {
    let entry = |key| KeyEntry { key: KeyId(key), count: 0, amount_fen: Fen::ZERO };
    let mut sums: Vec<KeyEntry> = (1..=key_count).map(entry).collect();
    for part in uses {
        let sum = &mut sums[usize::from(part.key.0) - 1];
        sum.count += part.count;
        let amount_fen = sum.amount_fen.checked_add(part.amount_fen);
        sum.amount_fen = amount_fen.expect("parts of a budget, whose sum was checked");
    }
    sums
}

/// Returns what budget and script lay down for a manifest: all but what is minted.
pub(crate) fn planned_manifest(plan: &Plan, scheme: &str) -> Manifest {
    let Plan { budget, script, .. } = plan;
    let slots = (0u16..).zip(&script.slots).map(|(no, slot)| SlotEntry {
        slot: SlotNo(no),
        id: slot.id.clone(),
        start_ms: slot.start_ms,
        end_ms: slot.end_ms,
        count: 0,
        curve: [],
    });
    let pages = script.pages.iter().map(|page| ConsolationEntry {
        page: page.id.clone(),
        sponsor_id: page.sponsor_id,
        weight: page.weight,
        exposures_max: page.exposures,
    });
    let batches = budget.batches.iter().map(|batch| BatchEntry {
        batch: batch.id,
        sponsor_id: batch.sponsor_id,
        batch_code: batch.batch_code.clone(),
        sponsor_code: batch.sponsor_code.clone(),
        sponsor: batch.sponsor_name.clone(),
        account: batch.account.clone(),
        funded_on: batch.funded_on.clone(),
        kind: batch.kind,
        page: script.page_of(batch.sponsor_id).to_owned(),
        split: batch.split.name().to_owned(),
        min_fen: batch.min,
        max_fen: batch.max,
        count: batch.count,
        amount_fen: batch.total,
    });
    let nothing = Digest::of(b"");
    let min_fen = script.instant_min.unwrap_or(Fen::MAX);
    Manifest {
        format: ticket::manifest::format_for(&script.event.period_limits),
        event: script.event.id.clone(),
        scheme: scheme.to_owned(),
        timezone: script.event.timezone.clone(),
        build: BuildId([0; 16]),
        budget_digest: Digest::of(&plan.budget_bytes),
        script_digest: Digest::of(&plan.script_bytes),
        claims_per_user_max: script.event.packets_per_user_max,
        claims_per_sponsor_max: script.event.packets_per_sponsor_max.unwrap_or(0),
        period_limits: script.event.period_limits.clone(),
        open_grace_ms: script.event.open_grace_ms,
        key_count: 0,
        key_budget_fen: script.key_budget,
        seeded: false,
        count: budget.count(),
        amount_fen: budget.total(),
        instant: InstantEntry { min_fen, count: 0, amount_fen: Fen::ZERO, size_bytes: 0, digest: nothing },
        slots: slots.collect(),
        consolations: pages.collect(),
        windows: script.windows.clone(),
        batches: batches.collect(),
        keys: Vec::new(),
        files: Vec::new(),
        lots: Vec::new(),
        amendments: Vec::new(),
        campaign: script.campaign.clone(),
        deposits: script.listed_deposits(),
    }
}

/// Adds what follows from the rest of a manifest: its prizes and its format.
pub(crate) fn finished(mut manifest: Manifest, plan: &Plan) -> Manifest {
    let prizes = prizes::published(&manifest, &plan.budget);
    if let Some(campaign) = &mut manifest.campaign {
        campaign.prizes = prizes;
    }
    manifest.format = manifest.oldest_format();
    manifest
}

/// Describes a file, except for its size and its digest.
pub(crate) fn unminted_file(plan: &Plan, file: &FilePlan, amendment: Option<AmendmentId>) -> ManifestFile {
    let entry = FileEntry {
        amendment,
        no: file.no,
        slot: file.slot,
        home: file.holders[0],
        holders: file.holders.clone(),
        count: file.count,
        size_bytes: 0,
        digest: Digest::of(b""),
    };
    let batches = file.cells.iter().map(|cell| FileBatch {
        batch: plan.budget.batches[cell.batch as usize].id,
        count: cell.count,
        amount_fen: Fen::new(cell.total_fen),
    });
    ManifestFile { entry, batches: batches.collect() }
}

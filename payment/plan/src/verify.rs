//! `plan verify` checks a build directory against its signatures and its own inputs.
//!
//! Invariant: any single flipped bit in any file of the directory is found.
//!
//! Not here: whether the directory's own public key is the right one (compare it by hand).

mod amended;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use rayon::prelude::*;
use serde::Serialize;
use ticket::amendment::{AmendmentId, InstantEntry};
use ticket::digest::Digest;
use ticket::edition::file_name;
use ticket::file::{FIRST_FILE_VERSION, TicketFile, version_of};
use ticket::id::{BuildId, EventTag};
use ticket::keys::{BuildSecret, ProofMaster, SealMaster};
use ticket::manifest::{FileEntry, Manifest, Roster, load_signed};
use ticket::money::{self, Fen, Tally};
use ticket::sign::{Signature, SigningKey, VerifyingKey};
use world::disk::{Disk, RealDisk};

pub(crate) use self::amended::{EARLIER_FILES, earlier_dir};
use super::apportion::judge;
use super::audit::{Audit, AuditScratch};
use super::budget::{self, Budget, Findings};
use super::build::Watch;
use super::error::{PlanErrors, Problems, VerifyError};
use super::input_file::Origin;
use super::inputs::{self, Plan};
use super::instant::InstantFile;
use super::script::Script;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifyOptions {
    /// Open every record, too; needs `keys/build.key`.
    pub full: bool,
    pub jobs: usize,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct VerifySummary {
    pub build: BuildId,
    pub event: String,
    pub scheme: String,
    pub full: bool,
    pub records: u64,
    pub total_fen: Fen,
    pub files: u64,
    pub keys: u64,
    pub bytes: u64,
    pub seconds: f64,
}

pub fn verify(dir: &Path, options: VerifyOptions, watch: Watch<'_>) -> Result<VerifySummary, VerifyError> {
    let started = watch.clock.uptime();
    let manifest = load_manifest(&RealDisk, dir)?;
    let problems = Problems::default();
    let version = version_of(&RealDisk, dir, &manifest);
    let check = Check { dir, manifest: &manifest, version, problems: &problems, watch };
    let secret = check.keys(options.full);
    check.documents();
    check.names();
    let budgets = check.budgets();
    let pool = rayon::ThreadPoolBuilder::new().num_threads(options.jobs).build();
    let pool = pool.map_err(|error| VerifyError::System(error.to_string()))?;
    let lists = check.instant_lists();
    let mut audits = Vec::new();
    if let Some(secret) = secret.filter(|_| options.full) {
        for (amendment, budget) in check.editions().map(|(amendment, _)| amendment).zip(&budgets) {
            audits.push(Audit::new((&manifest, version), (amendment, budget), &secret, &problems));
        }
    }
    pool.install(|| check.files(&audits));
    if (watch.stop)() {
        return Err(VerifyError::Stopped);
    }
    for (audit, list) in audits.into_iter().zip(&lists) {
        audit.finish(list.as_ref());
    }
    problems.into_result()?;
    Ok(VerifySummary {
        build: manifest.build,
        full: options.full,
        records: manifest.keys.iter().map(|key| key.count).sum(),
        total_fen: money::sum(manifest.keys.iter().map(|key| key.amount_fen))
            .expect("it was checked to add up"),
        files: manifest.files.len() as u64,
        keys: u64::from(manifest.key_count),
        bytes: manifest.files.iter().map(|file| file.entry.size_bytes).sum(),
        event: manifest.event,
        scheme: manifest.scheme,
        seconds: watch.clock.uptime().saturating_sub(started).as_secs_f64(),
    })
}

struct Check<'a> {
    dir: &'a Path,
    manifest: &'a Manifest,
    /// The version of the ticket files.
    version: u16,
    problems: &'a Problems,
    watch: Watch<'a>,
}

impl Check<'_> {
    fn read(&self, path: &Path) -> Option<Vec<u8>> {
        self.problems.take(RealDisk.read(path).map_err(|error| format!("{}: {error}", path.display())))
    }

    /// Returns each edition's amendment and its instant packets, oldest first.
    fn editions(&self) -> impl Iterator<Item = (Option<AmendmentId>, InstantEntry)> {
        let amendments = self.manifest.amendments.iter().map(|it| (Some(it.id), it.instant));
        [(None, self.manifest.instant)].into_iter().chain(amendments)
    }

    fn instant_lists(&self) -> Vec<Option<(InstantFile, InstantEntry)>> {
        let load = |(amendment, entry)| {
            let path = self.dir.join(file_name("instant.bin", amendment));
            let list = InstantFile::load(&RealDisk, &path, self.manifest.build, &entry);
            Some((self.problems.take(list)?, entry))
        };
        self.editions().map(load).collect()
    }

    /// Checks the inputs, and returns each edition's budget; none if one cannot be read.
    fn budgets(&self) -> Vec<Budget> {
        if self.manifest.amendments.is_empty() {
            return self.inputs().into_iter().collect();
        }
        let stages = amended::history(self.dir, self.manifest, self.problems).unwrap_or_default();
        if let Some(original) = stages.first() {
            Check { dir: &earlier_dir(self.dir, 0), manifest: &original.manifest, ..*self }.inputs();
        }
        stages.into_iter().map(|stage| stage.plan.budget).collect()
    }

    /// Checks the keys and returns the build's secret. The secret ones need not leave the planning
    /// machine, but what is there must be sound.
    fn keys(&self, full: bool) -> Option<BuildSecret> {
        let problems = self.problems;
        let at = |name: &str| self.dir.join("keys").join(name);
        let build = Some(at("build.key")).filter(|path| full || RealDisk.exists(path));
        let secret = build.and_then(|path| problems.take(BuildSecret::load(&RealDisk, &path)));
        if RealDisk.exists(&at("seal.key")) {
            problems.take(SealMaster::load(&RealDisk, &at("seal.key")));
        }
        if RealDisk.exists(&at("proof.key")) {
            problems.take(ProofMaster::load(&RealDisk, &at("proof.key")));
        }
        let pairs: &[&str] =
            if self.version == FIRST_FILE_VERSION { &["sign", "session"] } else { &["sign"] };
        for name in pairs {
            let public = problems.take(VerifyingKey::load(&RealDisk, &at(&format!("{name}.pub"))));
            let private = at(&format!("{name}.key"));
            if RealDisk.exists(&private)
                && let Some(key) = problems.take(SigningKey::load(&RealDisk, &private))
            {
                let pair = public == Some(key.verifying_key());
                problems.ensure(pair, || format!("keys/{name}.key and keys/{name}.pub are not a pair"));
            }
        }
        secret
    }

    fn documents(&self) {
        let key = VerifyingKey::load(&RealDisk, &self.dir.join("keys/sign.pub"));
        let Some(key) = self.problems.take(key) else { return };
        let roster = load_signed::<Roster>(&RealDisk, &self.dir.join("roster.json"), &key);
        if let Some(roster) = self.problems.take(roster) {
            let wrong = || "roster.json is signed but is not the manifest's roster".to_owned();
            self.problems.ensure(roster == self.manifest.roster(), wrong);
        }
        // Both documents were read under their signatures, whatever space stands behind those.
        for name in ["manifest.json.sig", "roster.json.sig"] {
            let written = |bytes: Vec<u8>| {
                let text = world::text::normalized(&bytes);
                str::from_utf8(&text).ok()?.strip_suffix('\n')?.parse::<Signature>().ok()
            };
            let is_sound = self.read(&self.dir.join(name)).is_none_or(|bytes| written(bytes).is_some());
            self.problems.ensure(is_sound, || format!("{name} is not the signature that was written"));
        }
    }

    /// Checks that the directory holds no unexpected files.
    fn names(&self) {
        let documents = ["manifest.json", "manifest.json.sig", "roster.json", "roster.json.sig"];
        // Commands record the course of the event there.
        let records = [
            "activated",
            "bank-files",
            "begun",
            "journals",
            "payout.json",
            "payouts",
            "pushed-to",
            "switches.json",
        ];
        let others = ["budget.csv", "files", "keys", "language", "script.toml"].into_iter().chain(records);
        let lists = self.editions().map(|(amendment, _)| PathBuf::from(file_name("instant.bin", amendment)));
        let earlier = self.manifest.amendment().map(|_| PathBuf::from("earlier"));
        let keys = ["build.key", "proof.key", "seal.key", "sign.key", "sign.pub"];
        let session_keys =
            ["session.key", "session.pub"].into_iter().filter(|_| self.version == FIRST_FILE_VERSION);
        let keys = keys.into_iter().chain(session_keys);
        let top = documents.into_iter().chain(others).map(PathBuf::from).chain(lists).chain(earlier);
        let files = self.manifest.files.iter().map(|file| file.entry.path_in(Path::new("")));
        let known = top.chain(keys.map(|name| Path::new("keys").join(name))).chain(files);
        let known: BTreeSet<PathBuf> = known.collect();
        for folder in ["", "files", "keys"] {
            let path = self.dir.join(folder);
            let listed = RealDisk.list(&path).map_err(|error| format!("{}: {error}", path.display()));
            for name in self.problems.take(listed).unwrap_or_default() {
                let found = Path::new(folder).join(name);
                let foreign = || format!("{} is not part of the build: remove it", found.display());
                self.problems.ensure(known.contains(&found), foreign);
            }
        }
    }

    /// Compares the manifest with the copies of budget and script, parsed again. Field by field, and not with
    /// what `build` makes of them: a field that is confused there would be confused here, too.
    fn inputs(&self) -> Option<Budget> {
        let found = self.manifest;
        let problems = self.problems;
        let read = |name: &str, digest: Digest| {
            let bytes = self.read(&self.dir.join(name))?;
            let same = Digest::of(&bytes) == digest;
            problems.ensure(same, || format!("{name} is not the file the build was made from"));
            Some(bytes)
        };
        let budget = read("budget.csv", found.budget_digest);
        let script = read("script.toml", found.script_digest);
        if self.version == FIRST_FILE_VERSION {
            return self.first_budget(&budget?);
        }
        let plan = inputs::parse_from(Origin::Build, ("budget.csv", budget?), ("script.toml", script?));
        let plan = problems.take(plan)?;
        self.batches(&plan);
        self.rules(&plan.script);
        self.same(amended::has_campaign(found, &plan), "brand, terms or prizes do not match its inputs");
        self.same(found.deposits == plan.script.listed_deposits(), "deposits do not match its inputs");
        self.shares(&plan);
        Some(plan.budget)
    }

    /// Reads and compares the budget of a build of version 1. Its script has keys and rules of that time, so
    /// only the script's digest is checked.
    fn first_budget(&self, bytes: &[u8]) -> Option<Budget> {
        let mut findings = Findings::new("budget.csv");
        let budget = budget::read(bytes, Origin::Build, &mut findings);
        self.problems.take(PlanErrors::of(findings.errors()).map_or(Ok(()), Err))?;
        let planned = budget.batches.iter().map(|it| (it.id, it.kind, it.count, [it.min, it.max, it.total]));
        let listed = self.manifest.batches.iter();
        let listed = listed.map(|it| (it.batch, it.kind, it.count, [it.min_fen, it.max_fen, it.amount_fen]));
        self.same(planned.eq(listed), "batches do not match budget.csv");
        Some(budget)
    }

    fn batches(&self, Plan { budget, script, .. }: &Plan) {
        let found = self.manifest;
        let planned = budget.batches.iter().map(|batch| {
            let page = script.page_of(batch.sponsor_id);
            let texts = [&*batch.sponsor_name, &*batch.account, &*batch.funded_on, batch.split.name(), page];
            let money = [batch.min, batch.max, batch.total];
            (
                batch.id,
                batch.sponsor_id,
                batch.kind,
                texts,
                money,
                batch.count,
                [&batch.batch_code, &batch.sponsor_code],
            )
        });
        let listed = found.batches.iter().map(|entry| {
            let texts = [&*entry.sponsor, &*entry.account, &*entry.funded_on, &*entry.split, &*entry.page];
            let money = [entry.min_fen, entry.max_fen, entry.amount_fen];
            (
                entry.batch,
                entry.sponsor_id,
                entry.kind,
                texts,
                money,
                entry.count,
                [&entry.batch_code, &entry.sponsor_code],
            )
        });
        self.same(planned.eq(listed), "batches do not match budget.csv");
        let sums = (budget.count(), budget.total()) == (found.count, found.amount_fen);
        self.same(sums, "packets and money do not match budget.csv");
    }

    fn rules(&self, script: &Script) {
        let found = self.manifest;
        let event = &script.event;
        let slots = script.slots.iter().map(|slot| (&*slot.id, slot.start_ms, slot.end_ms));
        let slots = slots.eq(found.slots.iter().map(|slot| (&*slot.id, slot.start_ms, slot.end_ms)));
        self.same(slots, "slots do not match script.toml");
        let head = (&event.id, &event.timezone, script.key_budget, script.instant_min.unwrap_or(Fen::MAX));
        let head = head == (&found.event, &found.timezone, found.key_budget_fen, found.instant.min_fen);
        self.same(head, "event, time zone, key budget or instant amount does not match script.toml");
        let per_sponsor = event.packets_per_sponsor_max.unwrap_or(0);
        let limits = (event.packets_per_user_max, per_sponsor, event.open_grace_ms);
        let limits = limits == (found.claims_per_user_max, found.claims_per_sponsor_max, found.open_grace_ms);
        self.same(limits, "limits per user or time to open do not match script.toml");
        let periods = event.period_limits == found.period_limits;
        self.same(periods, "limits for each slot and day do not match script.toml");
        let pages = script.pages.iter();
        let pages = pages.map(|page| (&*page.id, page.sponsor_id, page.weight, page.exposures));
        let shown = found.consolations.iter();
        let shown = shown.map(|it| (&*it.page, it.sponsor_id, it.weight, it.exposures_max));
        self.same(pages.eq(shown), "pages or exposures do not match script.toml");
        self.same(script.windows == found.windows, "windows do not match script.toml");
    }

    fn same(&self, same: bool, otherwise: &str) {
        self.problems.ensure(same, || format!("the manifest's {otherwise}"));
    }

    fn shares(&self, plan: &Plan) {
        let Some(scheme) = plan.scheme(&self.manifest.scheme) else {
            self.problems.note(format!("script.toml has no scheme {:?}", self.manifest.scheme));
            return;
        };
        let places: BTreeMap<_, u32> = plan.budget.batches.iter().map(|batch| batch.id).zip(0..).collect();
        let mut found: BTreeMap<_, Tally> = BTreeMap::new();
        for file in &self.manifest.files {
            for part in &file.batches {
                // A batch that the budget does not have was noted already.
                let Some(batch) = places.get(&part.batch) else { continue };
                let sum = found.entry((file.entry.slot.0, *batch)).or_default();
                sum.accumulate(Tally::new(u64::from(part.count), part.amount_fen));
            }
        }
        for problem in judge(plan, scheme, &found) {
            self.problems.note(problem);
        }
    }

    fn files(&self, audits: &[Audit<'_>]) {
        self.manifest.files.par_iter().for_each_init(AuditScratch::default, |scratch, file| {
            if (self.watch.stop)() {
                return;
            }
            if let Some(loaded) = self.file(&file.entry) {
                audits.iter().for_each(|audit| audit.file(file, &loaded, scratch));
            }
            (self.watch.progress)(u64::from(file.entry.count));
        });
    }

    fn file(&self, entry: &FileEntry) -> Option<TicketFile> {
        let loaded = TicketFile::load_version(&RealDisk, &entry.path_in(self.dir), entry, self.version);
        let loaded = self.problems.take(loaded)?;
        let header = loaded.header();
        let ours = header.build == self.manifest.build && header.event == EventTag::of(&self.manifest.event);
        self.problems.ensure(ours, || format!("file {} belongs to another build or event", entry.no));
        ours.then_some(loaded)
    }
}

pub(crate) fn load_manifest(disk: &dyn Disk, dir: &Path) -> Result<Manifest, VerifyError> {
    let path = dir.join("manifest.json");
    if !disk.exists(&path) {
        return Err(VerifyError::NotFound(dir.to_owned()));
    }
    let key = VerifyingKey::load(disk, &dir.join("keys/sign.pub"));
    let key = key.map_err(|error| VerifyError::Failed(vec![error.to_string()]))?;
    load_signed(disk, &path, &key).map_err(|error| VerifyError::Failed(vec![error.to_string()]))
}

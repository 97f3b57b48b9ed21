//! Checks the history of an amended build: each edition follows from the one before, and keeps to its inputs.
//!
//! Invariant: every earlier manifest, budget and script is tied by digests to the signed newest manifest.

use std::path::{Path, PathBuf};

use ticket::amendment::Packets;
use ticket::campaign::PictureKind;
use ticket::digest::Digest;
use ticket::manifest::{BatchEntry, Manifest, load_signed};
use ticket::sign::VerifyingKey;
use ticket::succession;
use world::disk::{Disk, RealDisk};

use crate::build::planned_manifest;
use crate::error::Problems;
use crate::input_file::Origin;
use crate::inputs::{Plan, parse_from};
use crate::prizes;

/// Files that are kept of each earlier edition.
pub(crate) const EARLIER_FILES: [&str; 4] =
    ["budget.csv", "manifest.json", "manifest.json.sig", "script.toml"];

/// Returns the folder of an earlier edition. The original has number 0.
pub(crate) fn earlier_dir(dir: &Path, number: usize) -> PathBuf {
    dir.join("earlier").join(number.to_string())
}

/// One edition of a build, with its inputs.
pub(super) struct Stage {
    pub manifest: Manifest,
    pub plan: Plan,
}

/// Returns all editions, oldest first; `None` if one cannot be read.
pub(super) fn history(dir: &Path, newest: &Manifest, problems: &Problems) -> Option<Vec<Stage>> {
    let key = problems.take(VerifyingKey::load(&RealDisk, &dir.join("keys/sign.pub")))?;
    let folders = (0..newest.amendments.len()).map(|number| earlier_dir(dir, number));
    let mut stages: Vec<Stage> = Vec::new();
    let mut last_digest = None;
    for folder in folders.chain([dir.to_owned()]) {
        let read = |name: &str| {
            let path = folder.join(name);
            problems.take(RealDisk.read(&path).map_err(|error| format!("{}: {error}", path.display())))
        };
        let note = |problem: &str| problems.note(format!("the manifest in {}: {problem}", folder.display()));
        let manifest: Manifest =
            problems.take(load_signed(&RealDisk, &folder.join("manifest.json"), &key))?;
        let [budget, script] = [read("budget.csv")?, read("script.toml")?];
        if (Digest::of(&budget), Digest::of(&script)) != (manifest.budget_digest, manifest.script_digest) {
            note("budget.csv or script.toml is not the file that it was made from");
        }
        let plan =
            problems.take(parse_from(Origin::Build, ("budget.csv", budget), ("script.toml", script)))?;
        let plan = problems.take(plan.numbered_as(&manifest).ok_or("budget.csv has too many batches"))?;
        if let Some((before, digest)) = stages.last().zip(last_digest) {
            let follows = succession::check(&before.manifest, digest, &manifest);
            follows
                .and_then(|()| check_inputs(&before.manifest, &manifest, &plan))
                .unwrap_or_else(|it| note(&it));
        }
        last_digest = Some(Digest::of(&read("manifest.json")?));
        stages.push(Stage { manifest, plan });
    }
    Some(stages)
}

/// Returns a batch as it would be if the last amendment had moved none of its money to another.
fn before_moves(manifest: &Manifest, batch: &BatchEntry, was: Option<&BatchEntry>) -> BatchEntry {
    let mut moves = manifest.amendment().into_iter().flat_map(|amendment| &amendment.changes.moves);
    match was.filter(|_| moves.any(|moved| moved.from == batch.batch)) {
        Some(was) => {
            BatchEntry { amount_fen: was.amount_fen, count: was.count.max(batch.count), ..batch.clone() }
        }
        None => batch.clone(),
    }
}

/// Checks an amendment against its budget and script.
fn check_inputs(before: &Manifest, manifest: &Manifest, plan: &Plan) -> Result<(), String> {
    let asked = planned_manifest(plan, &manifest.scheme);
    let planned = manifest.planned();
    for batch in &manifest.batches {
        let was = before.batch(batch.batch);
        let batch = &before_moves(manifest, batch, was);
        let Some(row) = asked.batch(batch.batch) else {
            if was != Some(batch) {
                return Err(format!("batch {} has changed, but is not in the budget", batch.batch));
            }
            continue;
        };
        let mut expected = row.clone();
        expected.count = was.map_or(0, |was| was.count).max(row.count);
        expected.amount_fen = was.map(|was| was.amount_fen).unwrap_or_default().max(row.amount_fen);
        let most = Packets { count: row.count, amount_fen: row.amount_fen };
        let is_covered = most.checked_sub(planned.get(&batch.batch).copied().unwrap_or_default()).is_some();
        let is_funded = manifest
            .batch(row.batch)
            .is_some_and(|is| row.amount_fen <= is.amount_fen && row.count <= is.count);
        if *batch != expected || !is_covered || !is_funded {
            return Err(format!("batch {} does not match budget.csv", batch.batch));
        }
    }
    let has_rows = asked.batches.iter().all(|row| manifest.batch(row.batch).is_some());
    let has_slots = asked.slots.iter().all(|slot| manifest.slots.iter().any(|it| it.id == slot.id));
    let has_terms =
        (&asked.consolations, asked.user_limits()) == (&manifest.consolations, manifest.user_limits());
    let is_complete = has_rows
        && has_slots
        && has_terms
        && asked.deposits == manifest.deposits
        && has_campaign(manifest, plan)
        && plan.scheme(&manifest.scheme).is_some();
    if is_complete {
        Ok(())
    } else {
        Err("its batches, slots, pages, limits, deposits or campaign do not match its inputs".to_owned())
    }
}

/// Returns true if a manifest has the campaign of its inputs. Only its signature covers the pictures' content.
pub(super) fn has_campaign(manifest: &Manifest, plan: &Plan) -> bool {
    let Some(mut found) = manifest.campaign.clone() else { return plan.script.campaign.is_none() };
    let named = &plan.script.references;
    let taken = PictureKind::ALL.into_iter().filter(|kind| found.brand.picture_mut(*kind).take().is_some());
    let has_pictures = taken.eq(named.pictures.keys().copied());
    let has_prizes = std::mem::take(&mut found.prizes) == prizes::published(manifest, &plan.budget);
    has_pictures && has_prizes && Some(found) == plan.script.campaign
}

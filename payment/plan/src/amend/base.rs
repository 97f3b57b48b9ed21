//! The edition that is amended, as read from its directory, and what no amendment may change in it.
//!
//! Invariant: manifest, budget and script are those that the event in the cluster names.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use rand::Rng;
use ticket::amendment::AMENDMENTS_MAX;
use ticket::digest::Digest;
use ticket::keys::BuildSecret;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use ticket::sign::SigningKey;
use world::disk::{Disk, RealDisk};

use crate::budget::Batch;
use crate::error::BuildError;
use crate::input_file::Origin;
use crate::inputs::{Plan, parse_from};
use crate::limits::PACKETS_MAX;
use crate::seeds::{Purpose, Seeds};
use crate::verify::load_manifest;

/// Attempts to find a free range of packet numbers.
const DRAWS_MAX: usize = 64;

pub(super) struct Base {
    pub dir: PathBuf,
    pub manifest: Manifest,
    /// Digest of the manifest's file.
    pub digest: Digest,
    pub plan: Plan,
    pub secret: BuildSecret,
    pub sign_key: SigningKey,
}

impl Base {
    /// Reads the directory, whose manifest must have the digest `in_force`.
    pub fn load(dir: &Path, in_force: Digest) -> Result<Base, BuildError> {
        let damaged = |cause: &dyn std::fmt::Display| {
            BuildError::Amend(format!("cannot amend {}: {cause}", dir.display()))
        };
        let read = |name: &str, digest: Digest| match RealDisk.read(&dir.join(name)) {
            Ok(bytes) if Digest::of(&bytes) == digest => Ok(bytes),
            Ok(_) => Err(damaged(&format!(
                "its {name} is not the one in force. Restore it, and keep changed inputs outside the directory"
            ))),
            Err(error) => Err(damaged(&format!("{name}: {error}"))),
        };
        let manifest = load_manifest(&RealDisk, dir).map_err(|error| damaged(&error))?;
        read("manifest.json", in_force)?;
        if AMENDMENTS_MAX <= manifest.amendments.len() {
            return Err(damaged(&format!("an event can have at most {AMENDMENTS_MAX} amendments")));
        }
        let budget = ("budget.csv", read("budget.csv", manifest.budget_digest)?);
        let script = ("script.toml", read("script.toml", manifest.script_digest)?);
        let plan = parse_from(Origin::Build, budget, script).map_err(|errors| damaged(&errors))?;
        let plan = plan.numbered_as(&manifest).ok_or_else(|| damaged(&"its budget has too many batches"))?;
        if manifest.lots().is_none() {
            return Err(damaged(&"its slots share data keys"));
        }
        let secret = BuildSecret::load(&RealDisk, &dir.join("keys/build.key"));
        let sign_key = SigningKey::load(&RealDisk, &dir.join("keys/sign.key"));
        Ok(Base {
            dir: dir.to_owned(),
            manifest,
            digest: in_force,
            plan,
            secret: secret.map_err(|error| damaged(&error))?,
            sign_key: sign_key.map_err(|error| damaged(&error))?,
        })
    }

    /// Checks that the new inputs keep what tickets, limits and books already depend on.
    pub fn check_fixed_terms(&self, plan: &Plan) -> Result<(), BuildError> {
        let was = &self.plan.script;
        let is = &plan.script;
        let limits = "restore it; `hongbao rules set` can lower a limit";
        let [old, new] = [was, is].map(|script| &script.event.period_limits);
        let keys = [
            (
                was.event.id == is.event.id,
                "event.id",
                "restore it, or use `hongbao plan build` for a new event",
            ),
            (was.event.timezone == is.event.timezone, "event.timezone", "restore it"),
            (was.event.packets_per_user_max == is.event.packets_per_user_max, "claims_per_user", limits),
            (
                was.event.packets_per_sponsor_max == is.event.packets_per_sponsor_max,
                "claims_per_user_per_sponsor",
                limits,
            ),
            (old.claims_per_slot_max == new.claims_per_slot_max, "claims_per_user_per_slot", limits),
            (old.claims_per_day_max == new.claims_per_day_max, "claims_per_user_per_day", limits),
            (
                was.event.default_allowance == is.event.default_allowance,
                "default_allowance",
                "restore it; login tokens can carry another allowance",
            ),
            (was.event.open_grace_ms == is.event.open_grace_ms, "open_grace_minutes", "restore it"),
            (
                was.instant_min.unwrap_or(Fen::MAX) == is.instant_min.unwrap_or(Fen::MAX),
                "[instant]",
                "restore it",
            ),
        ];
        let changed = keys.into_iter().filter(|(is_same, ..)| !is_same);
        let mut problems: Vec<String> = changed
            .map(|(_, key, hint)| format!("the script changes {key}, which is fixed: {hint}"))
            .collect();
        for batch in &plan.budget.batches {
            let Some(funded) = self.manifest.batch(batch.id) else { continue };
            if (funded.sponsor_label(), funded.kind) != (batch.sponsor_label(), batch.kind) {
                problems.push(format!(
                    "line {} of the budget: batch {} was funded by sponsor {} for {} packets; restore that, and give \
                     new money a new batch_id",
                    batch.line, batch.label(), funded.sponsor_label(), funded.kind
                ));
            }
        }
        problems.extend(plan.budget.moved_row(&self.plan.budget).map(|batch| {
            format!(
                "line {} of the budget: this batch has moved, and a batch without a batch_id is known by its \
                 position; add the column batch_id, and number the rows from 1 in their former order",
                batch.line
            )
        }));
        if problems.is_empty() { Ok(()) } else { Err(BuildError::Amend(problems.join("\n"))) }
    }

    /// Returns a warning for each change that moves money, and is easily made by a slip in the spreadsheet.
    pub fn doubts(&self, plan: &Plan) -> Vec<String> {
        let rows = &plan.budget.batches;
        let is_removed = |was: &&Batch| rows.binary_search_by_key(&was.id, |row| row.id).is_err();
        let removed = self.plan.budget.batches.iter().filter(is_removed);
        let removed: BTreeMap<u32, &Batch> = removed.map(|was| (was.sponsor_id, was)).collect();
        let mut doubts = Vec::new();
        for row in rows {
            let Batch { line, sponsor_id, account, total, .. } = row;
            let id = row.label();
            let sponsor = row.sponsor_label();
            match (self.manifest.batch(row.id), removed.get(sponsor_id)) {
                (Some(was), _) if was.account != *account => doubts.push(format!(
                    "line {line} of the budget: the refund of batch {id} goes to account {account}, and no \
                     longer to {}",
                    was.account
                )),
                (None, Some(was)) => doubts.push(format!(
                    "line {line} of the budget: batch {id} hands out {total} yuan in addition to what the removed \
                     batch {} has handed out. If sponsor {sponsor} means the same money, restore the batch_id",
                    was.label()
                )),
                _ => {}
            }
        }
        doubts
    }

    pub fn nodes_per_zone(&self) -> u8 {
        let holders = self.manifest.files.iter().flat_map(|file| &file.entry.holders);
        holders.map(|node| node.number()).max().unwrap_or(1)
    }

    /// Returns the first of `count` dense numbers that no edition has used. The range is drawn at random,
    /// because an amendment that was planned but never applied is not known here.
    pub fn free_packets(&self, count: u64, seeds: &Seeds) -> Result<u64, BuildError> {
        let amendments = self.manifest.amendments.iter();
        let mut used: Vec<Range<u64>> =
            amendments.map(|it| it.first_packet..it.first_packet.saturating_add(it.minted.count)).collect();
        // The original's packets are numbered from 0, and are at most those that were funded.
        used.push(0..self.manifest.count);
        let mut rng = seeds.stream(Purpose::FIRST_PACKET, 0);
        let mut draws = (0..DRAWS_MAX).map(|_| rng.next_u64() % (PACKETS_MAX - count + 1));
        let first = draws.find(|first| used.iter().all(|it| it.end <= *first || first + count <= it.start));
        first.ok_or_else(|| BuildError::Amend("the build has too few serial numbers left".to_owned()))
    }
}

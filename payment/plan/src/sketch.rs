//! The manifest that a plan would get, for people who review it before anything is minted.
//!
//! Invariant: it generates no packet, and neither writes nor signs anything. A build rounds with a seed of its own, so
//! its sums by slot can differ a little. Those by batch cannot.

use ticket::edition::AmendmentId;
use ticket::id::KeyId;
use ticket::manifest::KeyEntry;
use ticket::money::Fen;
use world::rng::Seed;

use crate::apportion::{Apportionment, apportion};
use crate::build::{Minted, find_scheme, finished, planned_manifest, sum_keys, unminted_file};
use crate::error::BuildError;
use crate::inputs::Plan;
use crate::overview::Overview;
use crate::placement::Placement;
use crate::seeds::Seeds;

/// With a fixed seed, everybody who reviews a plan sees the same figures.
pub(crate) const SEED: Seed = Seed([0; 32]);

/// Sums up what a build of this plan would hold.
pub fn sketch(plan: Plan, scheme: &str) -> Result<Overview, BuildError> {
    let scheme = find_scheme(&plan, scheme)?;
    let placement = Placement::default();
    let seeds = Seeds::new(&SEED, &plan, &scheme.id, placement);
    let apportionment = apportion(&plan, scheme, placement, &seeds)?;
    let files = unminted(&plan, &apportionment, None);
    let manifest = finished(files.complete(planned_manifest(&plan, &scheme.id)), &plan);
    Ok(Overview::of(manifest, Some(plan)))
}

/// Lists the files that minting would write, without their contents.
pub(crate) fn unminted(plan: &Plan, apportionment: &Apportionment, amendment: Option<AmendmentId>) -> Minted {
    let cells = apportionment.files.iter().flat_map(|file| &file.cells);
    let uses = cells.map(|cell| KeyEntry {
        key: KeyId(cell.keys.first),
        count: u64::from(cell.count),
        amount_fen: Fen::new(cell.total_fen),
    });
    let uses: Vec<KeyEntry> = uses.collect();
    Minted {
        files: apportionment.files.iter().map(|file| unminted_file(plan, file, amendment)).collect(),
        keys: sum_keys(apportionment.key_count, uses.iter()),
        instant: planned_manifest(plan, "").instant,
    }
}

//! Sums up a build for people who review it: by slot, kind, sponsor, amount and scheme.
//!
//! It reads the manifest, the budget and the script. It needs no secret key and no ticket file.
//!
//! Invariant: slots, sponsors and amounts each add up to the packets and the money that the build can hand
//! out. Each scheme adds up to the budget.

mod amounts;

use std::collections::BTreeMap;
use std::path::Path;

use ticket::amendment::Packets;
use ticket::campaign::Campaign;
use ticket::digest::Digest;
use ticket::id::SlotNo;
use ticket::manifest::{Manifest, SlotEntry};
use ticket::money::Fen;
use ticket::record::Kind;
use world::disk::Disk;

pub use self::amounts::AmountRange;
use super::error::VerifyError;
use super::input_file::Origin;
use super::inputs::{self, PageRow, Plan, page_rows};
use super::prizes;
use super::script::Scheme;
use super::verify::load_manifest;

/// Packets and their money, by kind. Kinds without packets are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ByKind(pub BTreeMap<Kind, Packets>);

impl ByKind {
    pub fn total(&self) -> Packets {
        self.0.values().fold(Packets::default(), |sum, packets| plus(sum, *packets))
    }

    pub fn sum<'a>(parts: impl IntoIterator<Item = &'a ByKind>) -> ByKind {
        let mut sum = ByKind::default();
        for (kind, packets) in parts.into_iter().flat_map(|part| &part.0) {
            sum.add(*kind, *packets);
        }
        sum
    }

    fn add(&mut self, kind: Kind, packets: Packets) {
        if packets != Packets::default() {
            let sum = self.0.entry(kind).or_default();
            *sum = plus(*sum, packets);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotSum {
    pub entry: SlotEntry,
    pub planned: ByKind,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SponsorSum {
    pub id: u32,
    pub name: String,
    /// Money that the sponsor has paid in. After an amendment, it may exceed what is planned.
    pub funded_fen: Fen,
    pub planned: ByKind,
}

/// The whole budget, as a scheme spreads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemeSum {
    pub id: String,
    /// Each slot of the script, with its id.
    pub slots: Vec<(String, ByKind)>,
}

#[derive(Clone, Debug)]
pub struct Overview {
    pub manifest: Manifest,
    /// The event's name for people.
    pub name: String,
    pub planned: ByKind,
    pub slots: Vec<SlotSum>,
    /// Sponsors by their planned money, the largest first.
    pub sponsors: Vec<SponsorSum>,
    pub amounts: Vec<AmountRange>,
    /// In the order of the manifest's `consolations`.
    pub pages: Vec<PageRow>,
    /// Budget and script; `None` if they have the syntax of an earlier version.
    plan: Option<Plan>,
}

/// Sums up the build in `dir`. Fails if its manifest, budget or script is not the one that was signed.
pub fn overview(disk: &dyn Disk, dir: &Path) -> Result<Overview, VerifyError> {
    let manifest = load_manifest(disk, dir)?;
    let budget = read_input(disk, &dir.join("budget.csv"), manifest.budget_digest)?;
    let script = read_input(disk, &dir.join("script.toml"), manifest.script_digest)?;
    let plan = inputs::parse_from(Origin::Build, ("budget.csv", budget), ("script.toml", script)).ok();
    let plan = plan.and_then(|plan| plan.numbered_as(&manifest));
    Ok(Overview::of(manifest, plan))
}

impl Overview {
    pub(crate) fn of(manifest: Manifest, plan: Option<Plan>) -> Overview {
        let mut sponsors: BTreeMap<u32, SponsorSum> = BTreeMap::new();
        for batch in &manifest.batches {
            let sponsor = sponsors.entry(batch.sponsor_id).or_default();
            sponsor.id = batch.sponsor_id;
            sponsor.name.clone_from(&batch.sponsor);
            sponsor.funded_fen =
                sponsor.funded_fen.checked_add(batch.amount_fen).expect("a manifest adds up");
        }
        let mut by_slot: BTreeMap<SlotNo, ByKind> = BTreeMap::new();
        for ((slot, batch), packets) in manifest.planned_by_slot() {
            let batch = manifest.batch(batch).expect("a loaded manifest lists the batches of its files");
            by_slot.entry(slot).or_default().add(batch.kind, packets);
            sponsors.entry(batch.sponsor_id).or_default().planned.add(batch.kind, packets);
        }
        let mut sponsors: Vec<SponsorSum> = sponsors.into_values().collect();
        sponsors.sort_by_cached_key(|sponsor| std::cmp::Reverse(sponsor.planned.total().amount_fen));
        let planned = ByKind::sum(by_slot.values());
        let slot_sum = |entry: &SlotEntry| SlotSum {
            entry: entry.clone(),
            planned: by_slot.remove(&entry.slot).unwrap_or_default(),
        };
        let pages = manifest.consolations.iter().map(|page| (&*page.page, page.weight, page.exposures_max));
        Overview {
            name: plan.as_ref().map_or(&manifest.event, |plan| &plan.script.event.name).clone(),
            planned,
            slots: manifest.slots.iter().map(slot_sum).collect(),
            sponsors,
            amounts: amounts::spread(&manifest, plan.as_ref().map_or(&[][..], |plan| &plan.budget.batches)),
            pages: page_rows(pages),
            plan,
            manifest,
        }
    }

    /// Returns the build's campaign, with a name and prizes also if the script sets no terms.
    pub fn campaign(&self) -> Campaign {
        let rows = self.plan.as_ref().map_or(&[][..], |plan| &plan.budget.batches);
        let signed = self.manifest.campaign.clone().unwrap_or_default();
        Campaign { name: self.name.clone(), prizes: prizes::list(&self.manifest, rows), ..signed }
    }

    /// Returns the ids of the script's schemes.
    pub fn scheme_ids(&self) -> Vec<&str> {
        self.plan.iter().flat_map(|plan| &plan.script.schemes).map(|scheme| scheme.id.as_str()).collect()
    }

    /// Spreads the whole budget by a scheme; `None` if the script has no such scheme. The figures are exact
    /// for the scheme of a build without amendments, and otherwise follow the percentages.
    pub fn scheme(&self, id: &str) -> Option<SchemeSum> {
        let plan = self.plan.as_ref()?;
        if id == self.manifest.scheme && self.manifest.amendments.is_empty() {
            let slots = self.slots.iter().map(|slot| (slot.entry.id.clone(), slot.planned.clone()));
            return Some(SchemeSum { id: id.to_owned(), slots: slots.collect() });
        }
        Some(scheme_sum(plan, plan.scheme(id)?))
    }
}

fn read_input(disk: &dyn Disk, path: &Path, signed: Digest) -> Result<Vec<u8>, VerifyError> {
    let failed = |problem: String| VerifyError::Failed(vec![format!("{}: {problem}", path.display())]);
    let bytes = disk.read(path).map_err(|error| failed(error.to_string()))?;
    if Digest::of(&bytes) != signed {
        return Err(failed("it is not the file the build was made from; copy the build again".to_owned()));
    }
    Ok(bytes)
}

fn scheme_sum(plan: &Plan, scheme: &Scheme) -> SchemeSum {
    let mut budget = ByKind::default();
    for batch in &plan.budget.batches {
        budget.add(batch.kind, Packets { count: batch.count, amount_fen: batch.total });
    }
    let mut slots: Vec<_> =
        plan.script.slots.iter().map(|slot| (slot.id.clone(), ByKind::default())).collect();
    for (kind, packets) in budget.0 {
        let shares: Vec<u64> = scheme.share[&kind].iter().map(|share| u64::from(*share)).collect();
        let parts = amounts::share_out(packets, &shares, &shares);
        for ((_, slot), part) in slots.iter_mut().zip(parts) {
            slot.add(kind, part);
        }
    }
    SchemeSum { id: scheme.id.clone(), slots }
}

fn plus(one: Packets, other: Packets) -> Packets {
    one.checked_add(other).expect("parts of a budget that was checked to add up")
}

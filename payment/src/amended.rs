//! Summarises an event's amendments by sponsor, for reports and statements.
//!
//! Invariant: a summary names no account, so that a viewer may read it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ticket::amendment::{Amendment, AmendmentId, Packets};
use ticket::manifest::Manifest;
use ticket::money::Fen;
use world::UnixMs;

/// One sponsor's planned packets in one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotChange {
    pub slot: String,
    pub before: Packets,
    pub after: Packets,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SponsorChange {
    pub sponsor_id: u32,
    pub sponsor: String,
    /// Money that the sponsor added with this amendment.
    pub deposit_fen: Fen,
    /// The slots that changed.
    pub slots: Vec<SlotChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AmendmentSummary {
    pub id: AmendmentId,
    pub made_ms: UnixMs,
    /// The scheme from this amendment on.
    pub scheme: String,
    /// The sponsors whose money or packets changed, by id.
    pub sponsors: Vec<SponsorChange>,
}

impl AmendmentSummary {
    /// Summarises the amendments of a manifest, oldest first.
    pub fn all(manifest: &Manifest) -> Vec<AmendmentSummary> {
        manifest.amendments.iter().map(AmendmentSummary::of).collect()
    }

    pub fn of(amendment: &Amendment) -> AmendmentSummary {
        let mut sponsors = BTreeMap::new();
        for deposit in &amendment.changes.deposits {
            let change = change_of(&mut sponsors, deposit.sponsor_id, &deposit.sponsor);
            let sum = change.deposit_fen.checked_add(deposit.amount_fen);
            change.deposit_fen = sum.expect("deposits are parts of a budget, whose sum was checked");
        }
        for cell in &amendment.changes.packets {
            let slot = SlotChange { slot: cell.slot.clone(), before: cell.before, after: cell.after };
            change_of(&mut sponsors, cell.sponsor_id, &cell.sponsor).slots.push(slot);
        }
        AmendmentSummary {
            id: amendment.id,
            made_ms: amendment.made_ms,
            scheme: amendment.scheme.clone(),
            sponsors: sponsors.into_values().collect(),
        }
    }
}

fn change_of<'a>(
    sponsors: &'a mut BTreeMap<u32, SponsorChange>,
    id: u32,
    name: &str,
) -> &'a mut SponsorChange {
    sponsors.entry(id).or_insert_with(|| SponsorChange {
        sponsor_id: id,
        sponsor: name.to_owned(),
        deposit_fen: Fen::ZERO,
        slots: Vec::new(),
    })
}

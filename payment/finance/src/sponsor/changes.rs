//! Selects from an event's amendments what concerns one sponsor.
//!
//! Invariant: an [`OwnChange`] tells nothing of another sponsor. What users lost concerns every sponsor.

use payment::amended::{AmendmentSummary, SlotChange};
use serde::Serialize;
use ticket::amendment::{Amendment, AmendmentId, TermChange};
use ticket::control::{EventRecord, SlotWindow};
use ticket::manifest::Manifest;
use ticket::money::Fen;
use ticket::reduction::Reduction;
use ticket::term::TermName;
use ticket::user_limits::LimitKind;
use world::UnixMs;
use world::text::Language;

/// An amendment that took something from users.
#[derive(Clone, Debug, Serialize)]
pub struct UsersLoss {
    pub id: AmendmentId,
    pub made_ms: UnixMs,
    pub changes: Vec<String>,
    /// Empty if the treasurer gave none, or a node of version 0.2.0 has dropped it.
    pub reason: String,
}

impl UsersLoss {
    /// Returns those of an event, oldest first.
    pub fn all(manifest: &Manifest, event: Option<&EventRecord>, language: Language) -> Vec<UsersLoss> {
        let loss = |amendment: &Amendment| {
            let record =
                event.and_then(|event| event.steering.amendments.iter().find(|it| it.id == amendment.id));
            UsersLoss {
                id: amendment.id,
                made_ms: amendment.made_ms,
                changes: amendment.changes.reductions().iter().map(|it| it.describe(language)).collect(),
                reason: record.map(|record| record.reason.clone()).unwrap_or_default(),
            }
        };
        manifest.amendments.iter().map(loss).filter(|loss| !loss.changes.is_empty()).collect()
    }
}

/// Describes what operators took from users, as far as the event's record still shows it. A rule that was lifted is
/// only in the audit journal, and so are the reasons.
pub fn operators_cuts(
    manifest: &Manifest,
    event: &EventRecord,
    sponsor_id: u32,
    language: Language,
) -> Vec<String> {
    let slots = event.slots.iter().filter_map(|window| cut_of(event, window));
    let mut cuts: Vec<String> = slots.map(|cut| cut.describe(language)).collect();
    let lasting = event.steering.rules.at(UnixMs(u64::MAX));
    let planned = manifest.user_limits();
    let in_force = planned.lowered(&lasting.user_limits());
    for kind in LimitKind::ALL {
        let Some(limit) = in_force.of(kind).filter(|limit| planned.of(kind) != Some(*limit)) else {
            continue;
        };
        let scope = match kind {
            LimitKind::Event => "整个活动",
            LimitKind::Sponsor => "同一赞助商",
            LimitKind::Slot => "每场",
            LimitKind::Day => "每天",
        };
        cuts.push(language.pick(
            format!("a user's limit per {} falls to {limit}", kind.name()),
            format!("每位用户的领取上限（{scope}）降至 {limit} 个"),
        ));
    }
    if lasting.stopped_sponsors.contains(&sponsor_id) {
        cuts.push(language.pick("your packets are withheld", "贵方的红包已停发").to_owned());
    }
    cuts
}

fn cut_of(event: &EventRecord, window: &SlotWindow) -> Option<Reduction> {
    let former = event.steering.former_ends.iter().find(|former| former.slot == window.slot)?;
    // A restore also notes a later end for slots that ran in full.
    if former.end_ms <= window.end_ms || event.may_lack_claims(window.slot) {
        return None;
    }
    let slot = window.id.clone();
    Some(if window.start_ms == window.end_ms {
        Reduction::SlotRemoved { slot }
    } else {
        Reduction::SlotCut { slot }
    })
}

/// The part of one amendment that concerns one sponsor.
#[derive(Debug, Serialize)]
pub struct OwnChange {
    pub id: AmendmentId,
    pub made_ms: UnixMs,
    pub deposit_fen: Fen,
    pub slots: Vec<SlotChange>,
    pub terms: Vec<TermChange>,
}

impl OwnChange {
    /// Returns the amendments that concern a sponsor, oldest first.
    pub fn all(manifest: &Manifest, sponsor_id: u32) -> Vec<OwnChange> {
        manifest.amendments.iter().filter_map(|amendment| OwnChange::of(amendment, sponsor_id)).collect()
    }

    fn of(amendment: &Amendment, sponsor_id: u32) -> Option<OwnChange> {
        let own = AmendmentSummary::of(amendment).sponsors.into_iter().find(|it| it.sponsor_id == sponsor_id);
        let terms = amendment.changes.terms.iter().filter(|term| term.sponsor_id == Some(sponsor_id));
        let terms: Vec<TermChange> = terms.cloned().collect();
        if own.is_none() && terms.is_empty() {
            return None;
        }
        let (deposit_fen, slots) = own.map(|own| (own.deposit_fen, own.slots)).unwrap_or_default();
        Some(OwnChange { id: amendment.id, made_ms: amendment.made_ms, deposit_fen, slots, terms })
    }

    /// Returns the sponsor's pages that this amendment removed. They may have been shown until then.
    pub fn removed_pages(&self) -> impl Iterator<Item = &str> {
        let removed = self.terms.iter().filter(|term| term.after.is_none());
        removed.filter_map(|term| match TermName::parse(&term.what)? {
            TermName::Page { id } => Some(id),
            _ => None,
        })
    }
}

//! Finds the changes of an amendment that take something from users.
//!
//! It reads only the changes that a manifest stores, whose wording is frozen (`term`). So it also judges the
//! amendments of earlier versions, and needs no earlier edition.
//!
//! Invariant: packets that only move between slots or sponsors are no reduction. A change whose effect a program
//! cannot judge, such as new conditions, counts as one.

use std::collections::BTreeMap;

use world::text::{Language, grouped};

use crate::amendment::{Changes, PacketChange, Packets, Term, TermChange};
use crate::money::{Fen, yuan};
use crate::term::{Bounds, TermName};

/// A change to the disadvantage of users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reduction {
    FewerPackets(u64),
    LessMoney(Fen),
    SlotRemoved {
        slot: String,
    },
    /// The slot no longer covers all of its announced time.
    SlotCut {
        slot: String,
    },
    /// A window's rules, which can lower limits and odds, are new or different.
    SlotRules {
        slot: String,
    },
    /// The smallest or the largest packet of a batch is lower.
    SmallerPackets {
        batch: String,
    },
    /// The published terms list fewer packets that can reach this amount.
    FewerPrizes {
        amount: Fen,
    },
    Conditions,
    Rules,
    TermsWithdrawn,
    TaxNotBorne,
}

impl Changes {
    pub fn reductions(&self) -> Vec<Reduction> {
        let lost = |measure: fn(Packets) -> u64| {
            let loss = |change: &PacketChange| {
                i128::from(measure(change.before)) - i128::from(measure(change.after))
            };
            u64::try_from(self.packets.iter().map(loss).sum::<i128>()).ok().filter(|lost| *lost > 0)
        };
        let mut found = Vec::new();
        found.extend(lost(|packets| packets.count).map(Reduction::FewerPackets));
        found.extend(lost(|packets| packets.amount_fen.get()).map(Fen::new).map(Reduction::LessMoney));
        found.extend(self.terms.iter().filter_map(of_term));
        if !found.contains(&Reduction::TermsWithdrawn) {
            found.extend(of_prizes(&self.terms));
        }
        found.dedup();
        found
    }

    /// Returns what changes for users when the amendment is taken back.
    #[must_use]
    pub fn reversed(&self) -> Changes {
        let packets =
            self.packets.iter().cloned().map(|it| PacketChange { before: it.after, after: it.before, ..it });
        let terms =
            self.terms.iter().cloned().map(|it| TermChange { before: it.after, after: it.before, ..it });
        Changes { packets: packets.collect(), terms: terms.collect(), ..Changes::default() }
    }
}

fn of_term(change: &TermChange) -> Option<Reduction> {
    match (TermName::parse(&change.what)?, &change.before, &change.after) {
        (TermName::Slot { id }, _, None) => Some(Reduction::SlotRemoved { slot: id.to_owned() }),
        (TermName::Slot { id }, Some(before), Some(after)) => {
            let [old_start, old_end] = before.during_ms?;
            let [start, end] = after.during_ms?;
            (start > old_start || end < old_end).then(|| Reduction::SlotCut { slot: id.to_owned() })
        }
        (TermName::Window { slot, .. }, _, Some(_)) => Some(Reduction::SlotRules { slot: slot.to_owned() }),
        (TermName::Batch { label }, Some(before), Some(after)) => {
            let old = Bounds::find(&before.text)?;
            let new = Bounds::find(&after.text)?;
            (new.min < old.min || new.max < old.max)
                .then(|| Reduction::SmallerPackets { batch: label.to_owned() })
        }
        (TermName::Conditions, ..) => Some(Reduction::Conditions),
        (TermName::Rules, ..) => Some(Reduction::Rules),
        (TermName::Organiser, _, None) => Some(Reduction::TermsWithdrawn),
        (TermName::Tax, _, None) => Some(Reduction::TaxNotBorne),
        _ => None,
    }
}

/// Finds the largest amount that fewer published packets can reach. A larger prize makes up for a smaller one.
fn of_prizes(terms: &[TermChange]) -> Option<Reduction> {
    let count = |term: &Option<Term>| {
        term.as_ref().and_then(|term| term.text.parse::<u64>().ok()).map_or(0, i128::from)
    };
    let mut gains: BTreeMap<Fen, i128> = BTreeMap::new();
    for change in terms {
        let Some(TermName::Prizes { max, .. }) = TermName::parse(&change.what) else { continue };
        *gains.entry(max).or_default() += count(&change.after) - count(&change.before);
    }
    let mut balance = 0;
    gains.into_iter().rev().find_map(|(amount, gain)| {
        balance += gain;
        (balance < 0).then_some(Reduction::FewerPrizes { amount })
    })
}

impl Reduction {
    pub fn describe(&self, language: Language) -> String {
        let fixed = |english: &str, chinese: &str| language.pick(english, chinese).to_owned();
        match self {
            Reduction::FewerPackets(count) => {
                let count = grouped(*count);
                language.pick(
                    format!("the number of packets falls by {count}"),
                    format!("红包总数减少 {count} 个"),
                )
            }
            Reduction::LessMoney(fen) => {
                let amount = yuan(fen.get());
                language
                    .pick(format!("the money falls by {amount} yuan"), format!("红包总额减少 {amount} 元"))
            }
            Reduction::SlotRemoved { slot } => {
                language.pick(format!("slot {slot} is cancelled"), format!("取消场次 {slot}"))
            }
            Reduction::SlotCut { slot } => language.pick(
                format!("slot {slot} starts later or ends earlier"),
                format!("场次 {slot} 推迟开始或提前结束"),
            ),
            Reduction::SlotRules { slot } => {
                language.pick(format!("slot {slot} gets other rules"), format!("场次 {slot} 的规则变更"))
            }
            Reduction::SmallerPackets { batch } => language.pick(
                format!("batch {batch} has a lower minimum or maximum"),
                format!("批次 {batch} 的最低或最高金额降低"),
            ),
            Reduction::FewerPrizes { amount } => language.pick(
                format!("fewer packets can hold {amount} yuan or more"),
                format!("可达 {amount} 元及以上的红包减少"),
            ),
            Reduction::Conditions => fixed("the conditions change", "参与条件变更"),
            Reduction::Rules => fixed("the published rules change", "活动规则变更"),
            Reduction::TermsWithdrawn => fixed("the terms are no longer published", "不再公示活动条款"),
            Reduction::TaxNotBorne => fixed("the organiser no longer bears the tax", "主办方不再承担税款"),
        }
    }
}

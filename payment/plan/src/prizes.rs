//! Judges the size of a plan's prizes, and lists them for its terms. This module is pure.
//!
//! Invariant: the list adds up to what the build can hand out, and tells no random amount.

use std::collections::BTreeMap;

use sheet::error::{Fault, Place};
use ticket::amendment::Packets;
use ticket::campaign::Prize;
use ticket::code;
use ticket::haul::{self, LEGAL_MAX, Offer};
use ticket::manifest::Manifest;
use ticket::money::{Fen, Tally, yuan};
use ticket::user_limits::UserLimits;

use crate::budget::{Batch, Budget, Findings, Split, Tier};
use crate::error::PlanError;
use crate::input_file::InputFile;
use crate::script::Script;

/// Maximum number of lines in the terms. The smallest prizes share the last one.
const LINES_MAX: usize = 50;

/// Checks the budget's packets against the maximums, and the script's links against the budget's sponsors.
pub(crate) fn check(budget: &Budget, script: &Script, file: &InputFile, findings: &mut Findings) {
    let own_max = script.campaign.as_ref().and_then(|campaign| campaign.terms.max_prize_fen);
    for batch in &budget.batches {
        let largest = largest_packet(batch);
        let amount = yuan(largest.get());
        if let Some(max) = own_max.filter(|max| largest > *max) {
            let max = yuan(max.get());
            let message = format!("a packet can hold {amount} yuan, but max_prize_yuan is {max}");
            let fault = Fault::new(message, "lower the batch's largest amount").zh(
                format!("单个红包可达 {amount} 元，超过了设定的最高奖金 {max} 元"),
                "请降低该批次的最大金额",
            );
            findings.refuse(Place::line(batch.line), fault);
        } else if largest > LEGAL_MAX {
            let max = yuan(LEGAL_MAX.get());
            let message = format!(
                "a packet can hold {amount} yuan, but Chinese law limits the prize of a draw to {max}"
            );
            let fault =
                Fault::new(message, "lower the batch's largest amount, unless that law does not apply").zh(
                    format!("单个红包可达 {amount} 元，而抽奖式有奖销售的最高奖依法不得超过 {max} 元"),
                    "如适用该规定，请降低该批次的最大金额",
                );
            findings.warn(Place::line(batch.line), fault);
        }
    }
    for (sponsor, line) in &script.references.linked_sponsors {
        // A budget without sponsors could not be read, which is a finding already.
        if !budget.sponsors.is_empty() && !budget.sponsors.contains(&code::sponsor_id(sponsor)) {
            let message = format!("sponsor {sponsor} has a link, but no batch in the budget");
            file.note(*line, message, "use the budget's sponsor_id as the key, or remove the link");
        }
    }
}

/// Returns the warnings about a script's terms and limits.
pub(crate) fn warnings(budget: &Budget, script: &Script, script_name: &str) -> Vec<PlanError> {
    let terms = script.campaign.as_ref().map(|campaign| &campaign.terms);
    let no_contact = terms.filter(|terms| terms.are_published() && terms.contact.is_empty()).map(|_| {
        PlanError::new(
            script_name,
            script.references.terms_line,
            "the published terms name no contact",
            "add contact",
        )
        .zh("公示的活动条款缺少主办方的联系方式", "请填写联系方式")
    });
    no_contact.into_iter().chain(large_haul(budget, script, script_name)).collect()
}

/// Warns if one user's packets can add up to more than the law allows, unless one packet is all that a user gets.
fn large_haul(budget: &Budget, script: &Script, script_name: &str) -> Option<PlanError> {
    let Tally { count, fen: amount_fen } = best_haul(budget, script);
    if amount_fen <= LEGAL_MAX || count == 1 {
        return None;
    }
    let [sum, max] = [amount_fen, LEGAL_MAX].map(|fen| yuan(fen.get()));
    let message = format!(
        "one user's {count} packets can add up to {sum} yuan, but Chinese law limits a prize to {max}"
    );
    let hint = "lower claims_per_user or the largest amounts, unless that law does not apply";
    let warning = PlanError::new(script_name, script.event.limits_line, message, hint);
    Some(warning.zh(
        format!("一位用户的 {count} 个红包累计可达 {sum} 元，而最高奖依法不得超过 {max} 元"),
        "如适用该规定，请降低每人可领个数或最大金额",
    ))
}

/// Returns the most uneven amounts that a batch allows: as many of its maximum as its money covers.
fn extreme_amounts(batch: &Batch) -> Vec<Tier> {
    let mut tiers = match &batch.split {
        Split::Tiers(tiers) => tiers.clone(),
        Split::DoubleMean | Split::Lucky if batch.min < batch.max => {
            let amounts = haul::extremes(Tally::new(batch.count, batch.total), batch.min, batch.max);
            amounts.into_iter().map(|(face, count)| Tier { face, count }).collect()
        }
        _ => vec![Tier { face: Fen::new(batch.total.get() / batch.count.max(1)), count: batch.count }],
    };
    tiers.retain(|tier| tier.count > 0);
    tiers
}

fn largest_packet(batch: &Batch) -> Fen {
    extreme_amounts(batch).iter().map(|tier| tier.face).max().unwrap_or_default()
}

fn best_haul(budget: &Budget, script: &Script) -> Tally {
    let event = &script.event;
    let periods = &event.period_limits;
    let limits = UserLimits {
        event: Some(event.packets_per_user_max),
        sponsor: event.packets_per_sponsor_max,
        slot: periods.claims_per_slot_max,
        day: periods.claims_per_day_max,
    };
    let mut offers = Vec::new();
    for batch in &budget.batches {
        let offer = |Tier { face, count }| Offer { sponsor_id: batch.sponsor_id, face, count };
        offers.extend(extreme_amounts(batch).into_iter().map(offer));
    }
    haul::best(offers, limits, periods, script.slots.len())
}

/// Lists the packets that a build can hand out by their range of amounts, the largest first. `rows` is its budget.
pub(crate) fn list(manifest: &Manifest, rows: &[Batch]) -> Vec<Prize> {
    let mut by_range: BTreeMap<(Fen, Fen), Packets> = BTreeMap::new();
    let mut add = |min: Fen, max: Fen, packets: Packets| {
        let sum = by_range.entry((max, min)).or_default();
        *sum = plus(*sum, packets);
    };
    for (id, planned) in manifest.planned() {
        let entry = manifest.batch(id).expect("a manifest lists the batches of its files");
        let row = rows.binary_search_by_key(&id, |row| row.id).ok().map(|place| &rows[place]);
        // After an amendment, only a part of a row may go out, and its tiers are not known.
        match row.filter(|row| planned == Packets { count: row.count, amount_fen: row.total }) {
            Some(row @ Batch { split: Split::Tiers(_) | Split::Fixed, .. }) => {
                extreme_amounts(row).into_iter().for_each(|tier| add(tier.face, tier.face, worth(tier)));
            }
            Some(row) => add(row.min, largest_packet(row), planned),
            None => add(entry.min_fen, entry.max_fen, planned),
        }
    }
    let mut prizes: Vec<Prize> = Vec::new();
    for ((max_fen, min_fen), Packets { count, amount_fen }) in by_range.into_iter().rev() {
        let Some(last) = prizes.get_mut(LINES_MAX - 1) else {
            prizes.push(Prize { min_fen, max_fen, count, amount_fen });
            continue;
        };
        last.min_fen = last.min_fen.min(min_fen);
        last.count += count;
        last.amount_fen = last.amount_fen.checked_add(amount_fen).expect("a manifest adds up");
    }
    prizes
}

/// Returns the prizes that a manifest has to state: none, unless it publishes terms.
pub(crate) fn published(manifest: &Manifest, budget: &Budget) -> Vec<Prize> {
    manifest.organiser().map(|_| list(manifest, &budget.batches)).unwrap_or_default()
}

fn worth(tier: Tier) -> Packets {
    let fen = tier.face.get().checked_mul(tier.count).expect("a part of a batch");
    Packets { count: tier.count, amount_fen: Fen::new(fen) }
}

fn plus(one: Packets, other: Packets) -> Packets {
    one.checked_add(other).expect("parts of a budget that was checked to add up")
}

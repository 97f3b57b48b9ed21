//! Words the answers to an operator's questions, for the terminal and the HTML report alike.
//!
//! Invariant: a figure that was not simulated is called an estimate, and has two significant digits.

use ticket::money::{Tally, yuan};
use world::text::grouped;

use super::advice::Step;
use super::lanes::Condition;
use super::left_behind::{LeftBehind, SlotRest};
use super::own_event::EventScale;
use super::story::Story;
use super::users::{Calls, SLOW_MS, Symptom, Symptomatic};
use crate::schedule::span;

const FEN_PER_YUAN: u64 = 100;

pub struct Section {
    pub title: &'static str,
    pub blocks: Vec<Block>,
}

pub enum Block {
    Text(String),
    Table { heads: Vec<&'static str>, rows: Vec<Vec<String>> },
    Steps(Vec<Step>),
}

/// Returns what was simulated of the operator's event and cluster; `None` if the drill had neither.
pub fn scale(story: &Story) -> Option<Section> {
    let of_event = story.scale.event.iter().flat_map(EventScale::sentences);
    let of_cluster = story.scale.cluster.iter().flat_map(|cluster| cluster.sentences());
    let blocks: Vec<Block> = of_event.chain(of_cluster).map(Block::Text).collect();
    (!blocks.is_empty()).then_some(Section { title: "What was simulated?", blocks })
}

pub fn answers(story: &Story) -> [Section; 3] {
    let left = match &story.left_behind {
        Some(left) => left_behind(left, story.scale.event.as_ref()),
        None => vec![Block::Text("Unknown: the run ended before the books were closed.".to_owned())],
    };
    [
        Section { title: "How long were users affected?", blocks: users(story) },
        Section { title: "What stayed behind?", blocks: left },
        Section { title: "What do I type on the day?", blocks: vec![Block::Steps(story.steps.clone())] },
    ]
}

fn users(story: &Story) -> Vec<Block> {
    let users = &story.users;
    let mut blocks = Vec::new();
    if users.spells.is_empty() {
        blocks.push(Block::Text("No user was affected.".to_owned()));
    } else {
        blocks
            .push(Block::Text(format!("Some users were affected for {} in all.", tenths(users.affected_ms))));
        let heads = vec!["users of", "from", "until", "saw"];
        blocks.push(Block::Table { heads, rows: users.spells.iter().map(spell).collect() });
    }
    blocks.push(calls("Shakes", users.shakes));
    blocks.push(calls("Opens", users.opens));
    if users.spells.iter().any(|spell| spell.symptom == Symptom::NoPackets) {
        let note = "No balancer is simulated: users stay with a zone for as long as it answers.";
        blocks.push(Block::Text(note.to_owned()));
    }
    if outlasts_a_slot(story) {
        let note = "A fault outlasted a slot. Between slots nobody can win, so in a longer slot it would affect \
                    users for longer.";
        blocks.push(Block::Text(note.to_owned()));
    }
    blocks
}

fn outlasts_a_slot(story: &Story) -> bool {
    let mut outages = story.spells.iter().filter(|spell| Condition::Degraded < spell.condition);
    outages.any(|outage| story.slots.iter().any(|slot| (outage.from_ms..outage.to_ms).contains(&slot.to_ms)))
}

fn spell(spell: &Symptomatic) -> Vec<String> {
    let saw = match spell.symptom {
        Symptom::Shakes => "slow or failed shakes",
        Symptom::Opens => "slow or failed opens",
        Symptom::NoPackets => "no winning shake",
    };
    vec![format!("zone {}", spell.zone), tenths(spell.from_ms), tenths(spell.to_ms), saw.to_owned()]
}

fn calls(name: &str, calls: Calls) -> Block {
    let [count, failed, slow] = [calls.count, calls.failed, calls.slow].map(grouped);
    let limit = span(SLOW_MS);
    let longest = span(calls.longest_ms);
    Block::Text(format!(
        "{name}: of {count}, {failed} failed and {slow} took over {limit}. The slowest took {longest}."
    ))
}

fn left_behind(left: &LeftBehind, scale: Option<&EventScale>) -> Vec<Block> {
    let event = scale.map(|scale| Tally { count: scale.packets, fen: scale.total_fen }).unwrap_or_default();
    let planned = grouped(left.slots.iter().map(|rest| rest.planned).sum::<u64>());
    let Tally { count: packets, fen } = left.simulated;
    let simulated = match packets {
        0 => format!("Simulated: nothing. All {planned} packets were credited to users."),
        _ => format!(
            "Simulated: {} of {planned} packets with {} yuan, which return to the sponsors. {} of them were never issued.",
            grouped(packets),
            yuan(fen.get()),
            grouped(left.never_issued),
        ),
    };
    let mut blocks = vec![Block::Text(simulated)];
    blocks.extend(left.estimate.map(|estimate| estimated(estimate, event)).map(Block::Text));
    if 0 < packets {
        let mut heads = vec!["slot", "packets", "left", "yuan"];
        heads.extend(left.estimate.iter().flat_map(|_| ["real packets (estimate)", "real yuan (estimate)"]));
        blocks.push(Block::Table { heads, rows: left.slots.iter().map(|rest| row(rest, event)).collect() });
    }
    blocks
}

fn estimated(estimate: Tally, event: Tally) -> String {
    let start = "Estimate for the real event, with faults as long as the drill's:";
    if estimate.count == 0 {
        return format!("{start} nothing, or too little for the simulation to show.");
    }
    let [packets, yuan] = rough_sum(estimate, event);
    format!("{start} about {packets} packets with {yuan} yuan.")
}

fn row(rest: &SlotRest, event: Tally) -> Vec<String> {
    let Tally { count: packets, fen } = rest.simulated;
    let mut row = vec![rest.slot.clone(), grouped(rest.planned), grouped(packets), yuan(fen.get())];
    row.extend(rest.estimate.into_iter().flat_map(|estimate| rough_sum(estimate, event)));
    row
}

/// Formats packets and yuan with two significant digits, but not above those of the whole event.
fn rough_sum(sum: Tally, event: Tally) -> [String; 2] {
    let packets = rough(sum.count).min(event.count);
    let yuan = rough(sum.fen.get().div_ceil(FEN_PER_YUAN)).min(event.fen.get() / FEN_PER_YUAN);
    [packets, yuan].map(grouped)
}

/// Rounds to two significant digits: 12,000 for 12,345.
fn rough(number: u64) -> u64 {
    let unit = 10_u64.pow(number.max(1).ilog10().saturating_sub(1));
    (number + unit / 2) / unit * unit
}

/// Formats a time to a tenth of a second.
fn tenths(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_has_two_significant_digits() {
        let shown = [0, 7, 99, 104, 105, 12_345, 996_000].map(rough);
        assert_eq!(shown, [0, 7, 99, 100, 110, 12_000, 1_000_000]);
    }

    #[test]
    fn an_estimate_is_not_rounded_above_the_budget() {
        let event = Tally { count: 1_862, fen: ticket::money::Fen::new(1_987_600) };
        assert_eq!(rough_sum(event, event), ["1,862", "19,876"]);
    }
}

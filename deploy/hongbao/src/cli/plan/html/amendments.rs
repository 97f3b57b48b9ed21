//! Shows each amendment of a build: the packets that it moved, the money that came with it, and other terms.
//!
//! Long lists are cut, and say so. `plan diff` has them in full.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use admin::text::local_time;
use ticket::amendment::{Amendment, Deposit, PacketChange, Term, TermChange};
use ticket::manifest::Manifest;
use ticket::money::yuan;
use world::text::grouped;

use super::chart::{Block, Measure, Table, heading, paragraph};

/// Maximum number of rows in each table of an amendment.
const ROWS_MAX: usize = 12;

/// The net change of some packets.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Difference {
    fen: i128,
    packets: i128,
}

pub(super) fn section(manifest: &Manifest) -> Vec<Block> {
    if manifest.amendments.is_empty() {
        return Vec::new();
    }
    let about = "The figures by kind, slot, sponsor and amount include them.";
    let mut blocks = vec![heading("Amendments"), paragraph(about)];
    for (number, made) in (1..).zip(&manifest.amendments) {
        blocks.extend(amendment(number, made, &manifest.timezone));
    }
    blocks
}

fn amendment(number: u32, amendment: &Amendment, timezone: &str) -> Vec<Block> {
    let Amendment { id, scheme, changes, .. } = amendment;
    let made = local_time(amendment.made_ms, timezone);
    let mut about = format!("Planned at {made} with scheme {scheme}.");
    let carried = amendment.carried.iter().flat_map(|file| &file.batches);
    let carried_fen: u64 = carried.map(|part| part.amount_fen.get()).sum();
    if carried_fen > 0 {
        about += &format!(" It carries {} yuan over from slots that had ended.", yuan(carried_fen));
    }
    let sponsor = |change: &PacketChange| format!("{} ({})", change.sponsor, change.sponsor_id);
    let by_sponsor = differences(&changes.packets, sponsor);
    let by_slot = differences(&changes.packets, |change| change.slot.clone());
    let deposits: Vec<_> = changes.deposits.iter().map(deposit).collect();
    let terms: Vec<_> = changes.terms.iter().map(|change| term(change, timezone)).collect();
    let mut blocks = vec![Block::Subheading(format!("Amendment {number}: {id}")), paragraph(&about)];
    blocks.extend(cut_table(["sponsor", "yuan", "packets"], &by_sponsor));
    blocks.extend(cut_table(["slot", "yuan", "packets"], &by_slot));
    blocks.extend(cut_table(["new money from", "batch", "yuan"], &deposits));
    blocks.extend(cut_table(["term", "before", "after"], &terms));
    blocks
}

/// Nets the changes that have the same label. Returns those that do not cancel out, the largest first.
fn differences(changes: &[PacketChange], label: impl Fn(&PacketChange) -> String) -> Vec<[String; 3]> {
    let mut net: BTreeMap<String, Difference> = BTreeMap::new();
    for change in changes {
        let gain =
            |measure: Measure| i128::from(measure.of(change.after)) - i128::from(measure.of(change.before));
        let difference = net.entry(label(change)).or_default();
        difference.fen += gain(Measure::Yuan);
        difference.packets += gain(Measure::Packets);
    }
    let mut net: Vec<_> = net.into_iter().filter(|(_, net)| *net != Difference::default()).collect();
    net.sort_by_key(|(_, net)| Reverse(net.fen.abs()));
    let row = |(label, net): (String, Difference)| {
        [label, signed(net.fen, Measure::Yuan), signed(net.packets, Measure::Packets)]
    };
    net.into_iter().map(row).collect()
}

fn signed(value: i128, measure: Measure) -> String {
    let sign = if value < 0 { "−" } else { "+" };
    format!("{sign}{}", measure.text(u64::try_from(value.abs()).unwrap_or(u64::MAX)))
}

fn deposit(deposit: &Deposit) -> [String; 3] {
    [deposit.sponsor.clone(), deposit.batch.to_string(), yuan(deposit.amount_fen.get())]
}

fn term(change: &TermChange, timezone: &str) -> [String; 3] {
    let describe = |term: &Option<Term>| {
        let Some(Term { text, during_ms }) = term else { return "none".to_owned() };
        let during = during_ms.map(|ends| ends.map(|at| local_time(at, timezone)).join(" to "));
        let parts = during.iter().chain([text]).filter(|part| !part.is_empty());
        parts.cloned().collect::<Vec<_>>().join(", ")
    };
    [change.what.clone(), describe(&change.before), describe(&change.after)]
}

/// Returns a table of the first rows; nothing if there are none.
fn cut_table(heads: [&'static str; 3], rows: &[[String; 3]]) -> Vec<Block> {
    if rows.is_empty() {
        return Vec::new();
    }
    let (shown, rest) = rows.split_at(rows.len().min(ROWS_MAX));
    let mut blocks = vec![Block::Table(Table { heads, rows: shown.to_vec() })];
    if !rest.is_empty() {
        let more = grouped(rest.len() as u64);
        let hint = format!("And {more} more. Run “hongbao plan diff” on that amendment’s build.");
        blocks.push(paragraph(&hint));
    }
    blocks
}

//! Renders a story as plain text: one lane of characters per zone, the timeline, the verdicts and the
//! answers to an operator's questions.
//!
//! Invariant: each character shows the worst condition within its time span.

use std::fmt::{self, Write as _};

use shell::output::table;
use world::text::printable;

use super::advice::Step;
use super::answers::{self, Block, Section};
use super::lanes::Condition;
use super::story::Story;
use crate::oracle::Verdict;
use crate::schedule::{list, span};

/// Default width of the lanes, in letters.
const WIDTH: usize = 72;
const LABEL: usize = 10;
const MARKS: u64 = 6;
/// Letters of the conditions, in their order.
const LETTERS: [char; 4] = ['=', '~', 'o', '#'];

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(&text(self, WIDTH)))
    }
}

fn text(story: &Story, width: usize) -> String {
    let mut out = String::new();
    let _ = writeln!(out, "{} (seed {})\n", story.title, story.seed);
    out.extend(answers::scale(story).map(|scale| section(&scale) + "\n"));
    out.push_str(&picture(story, width));
    out.push('\n');
    for entry in &story.timeline {
        let (_, _, mark) = entry.who.shown();
        let _ = writeln!(out, "{:>9} {mark} {}", seconds(entry.at_ms), entry.what);
    }
    out.push('\n');
    out.push_str(&verdicts(&story.verdicts));
    for answer in answers::answers(story) {
        let _ = write!(out, "\n{}", section(&answer));
    }
    let said =
        if story.ok() { "all invariants held" } else { "an invariant was BROKEN; replay the drill with" };
    let _ = writeln!(out, "\n{said}{}{}", if story.ok() { ": " } else { ":\n  " }, story.replay);
    out
}

/// Lists the verdicts. Oracles that had nothing to check share one line.
fn verdicts(all: &[Verdict]) -> String {
    let (idle, active): (Vec<&Verdict>, Vec<&Verdict>) =
        all.iter().partition(|verdict| verdict.held && verdict.checked == 0);
    let mut out = String::new();
    for verdict in &active {
        let mark = if verdict.held { "held  " } else { "BROKEN" };
        let _ = writeln!(out, "  {:<5} {mark}  {}", verdict.id, verdict.detail);
    }
    let mut idle: Vec<&str> = idle.iter().map(|verdict| &*verdict.id).collect();
    idle.retain(|id| active.iter().all(|verdict| verdict.id != *id));
    idle.dedup();
    if !idle.is_empty() {
        let _ = writeln!(out, "  This run gave {} nothing to check.", list(&idle));
    }
    out
}

fn section(section: &Section) -> String {
    let mut out = format!("{}\n", section.title);
    for block in &section.blocks {
        let text = match block {
            Block::Text(text) => text.clone(),
            Block::Table { heads, rows } => table(heads, rows),
            Block::Steps(steps) => steps.iter().map(Step::with_comment).collect(),
        };
        out.extend(text.lines().map(|line| format!("  {line}\n")));
    }
    out
}

pub fn seconds(ms: u64) -> String {
    format!("{}.{:03}", ms / 1_000, ms % 1_000)
}

/// Returns round times for the marks of an axis, at most `most + 1` of them.
pub fn marks(end_ms: u64, most: u64) -> impl Iterator<Item = u64> {
    let tens = (0..).map(|power| 10u64.saturating_pow(power));
    let mut steps = tens.flat_map(|ten| [ten, 2 * ten, 5 * ten]);
    let step = steps.find(|step| (end_ms / most).max(1) <= *step).expect("steps grow");
    (0..).map(move |n| n * step).take_while(move |at_ms| *at_ms <= end_ms)
}

fn picture(story: &Story, width: usize) -> String {
    let end_ms = story.end_ms.max(1);
    let column = |at_ms: u64| usize::try_from(at_ms.min(end_ms) * width as u64 / end_ms).expect("a column");
    let mut axis = String::new();
    for at in marks(end_ms, MARKS).filter(|at| *at < end_ms) {
        let pad = column(at).saturating_sub(axis.chars().count());
        let _ = write!(axis, "{}{} ", " ".repeat(pad), span(at));
    }
    let mut out = format!("{:LABEL$}{}\n", "", axis.trim_end());
    let mut slots = vec!['.'; width];
    for slot in &story.slots {
        let from = column(slot.from_ms);
        let to = column(slot.to_ms).max(from + 1).min(width);
        for (at, letter) in (from..to).zip(format!("|{}", slot.name).chars()) {
            slots[at] = letter;
        }
        if let Some(end) = slots.get_mut(column(slot.to_ms)) {
            *end = '|';
        }
    }
    lane(&mut out, "slot", &slots);
    for zone in &story.zones {
        let mut letters = vec![Condition::Up; width];
        for spell in story.spells.iter().filter(|spell| spell.zone == *zone) {
            let to = column(spell.to_ms).max(column(spell.from_ms) + 1).min(width);
            for letter in &mut letters[column(spell.from_ms).min(width - 1)..to] {
                *letter = (*letter).max(spell.condition);
            }
        }
        let letters: Vec<char> = letters.into_iter().map(|worst| LETTERS[worst as usize]).collect();
        lane(&mut out, &format!("zone {zone}"), &letters);
        let mut away = vec![' '; width];
        for shift in story.shifts.iter().filter(|shift| shift.zone == *zone) {
            away[column(shift.from_ms).min(width - 1)..column(shift.to_ms)].fill('^');
        }
        if away.contains(&'^') {
            lane(&mut out, "", &away);
        }
    }
    out.push_str("          = up  ~ degraded  o island  # down  ^ failed over\n");
    out
}

fn lane(out: &mut String, label: &str, letters: &[char]) {
    let letters: String = letters.iter().collect();
    let _ = writeln!(out, "{}", format!("{label:<LABEL$}{letters}").trim_end());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::tests::{golden, sample};

    #[test]
    fn marks_stand_at_round_times() {
        let steps = [60_000, 45_000, 1, 700, 3_600_000].map(|end_ms| marks(end_ms, MARKS).nth(1));
        assert_eq!(steps, [10_000, 10_000, 1, 200, 1_000_000].map(Some));
    }

    #[test]
    fn a_story_is_told_as_it_always_was() {
        golden("story.txt", &text(&sample(true), 60));
    }

    #[test]
    fn a_story_that_ended_well_says_so() {
        assert!(
            text(&sample(false), 60)
                .ends_with("all invariants held: hongbao drill replay zone-kill --seed 16\n")
        );
    }

    #[test]
    fn a_short_outage_is_still_a_letter() {
        let mut story = sample(false);
        story.end_ms = 10_000_000;
        assert!(text(&story, 20).contains('#'));
    }
}

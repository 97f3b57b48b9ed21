//! Renders a story as plain text: lanes of characters for each zone, the timeline, the answers to a reader's
//! questions, and the verdicts.
//!
//! Invariant: each character shows the worst condition within its time span.

use std::fmt::Write as _;
use std::ops::Range;

use shell::output::table;
use world::ZoneId;
use world::text::{Language, printable};

use super::answers::{self, Block, Section};
use super::lanes::Condition;
use super::story::{Shift, Story};
use super::words::{property, tenths, zone_name};
use crate::oracle::Verdict;
use crate::schedule::{list_in, span};

/// Default width of the lanes, in letters.
const WIDTH: usize = 72;
/// Width of a lane's label, in columns.
const LABEL: usize = 14;
const MARKS: u64 = 6;

/// Returns the report of a story for a terminal.
pub fn report(story: &Story, language: Language) -> String {
    printable(&text(story, WIDTH, language))
}

fn text(story: &Story, width: usize, language: Language) -> String {
    let title = story.title(language);
    let seed = story.seed;
    let mut out = language.pick(format!("{title} (seed {seed})\n\n"), format!("{title}（种子 {seed}）\n\n"));
    out.push_str(&picture(story, width, language));
    out.push('\n');
    for entry in &story.timeline {
        let (_, _, mark) = entry.who.shown(language);
        let _ = writeln!(out, "{:>9} {mark} {}", tenths(entry.at_ms, language), entry.text(language));
    }
    for answer in answers::answers(story, language) {
        let _ = write!(out, "\n{}", section(&answer));
    }
    let _ = writeln!(out, "\n{}", language.pick("What was checked?", "检查了什么？"));
    out.push_str(&verdicts(&story.verdicts, language));
    let said = match story.ok() {
        true => language.pick("all invariants held: ", "所有检查均已通过："),
        false => language
            .pick("an invariant was BROKEN; replay the drill with:\n  ", "有检查未通过。重放此演练：\n  "),
    };
    let _ = writeln!(out, "\n{said}{}", story.replay);
    out
}

/// Lists the verdicts. Oracles that had nothing to check share one line.
fn verdicts(all: &[Verdict], language: Language) -> String {
    let (idle, active): (Vec<&Verdict>, Vec<&Verdict>) =
        all.iter().partition(|verdict| verdict.held && verdict.checked == 0);
    let mut lines = Vec::new();
    for verdict in &active {
        let detail = &*verdict.detail;
        let (mark, said) = match verdict.held {
            true => (language.pick("held  ", "通过  "), language.pick(detail, property(verdict, language))),
            false => (language.pick("BROKEN", "未通过"), detail),
        };
        let line = format!("  {:<5} {mark}  {said}\n", verdict.id);
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    let mut idle: Vec<&str> = idle.iter().map(|verdict| &*verdict.id).collect();
    idle.retain(|id| active.iter().all(|verdict| verdict.id != *id));
    idle.dedup();
    if !idle.is_empty() {
        let ids = list_in(&idle, language);
        lines.push(language.pick(
            format!("  This run gave {ids} nothing to check.\n"),
            format!("  本次演练未涉及 {ids}。\n"),
        ));
    }
    lines.concat()
}

fn section(section: &Section) -> String {
    let mut out = format!("{}\n", section.title);
    for block in &section.blocks {
        let text = match block {
            Block::Text(text) | Block::Commands(text) => text.clone(),
            Block::Table { heads, rows } => table(heads, rows),
        };
        out.extend(text.lines().map(|line| format!("  {line}\n")));
    }
    out
}

/// Returns round times for the marks of an axis, at most `most + 1` of them.
pub fn marks(end_ms: u64, most: u64) -> impl Iterator<Item = u64> {
    let tens = (0..).map(|power| 10u64.saturating_pow(power));
    let mut steps = tens.flat_map(|ten| [ten, 2 * ten, 5 * ten]);
    let step = steps.find(|step| (end_ms / most).max(1) <= *step).expect("steps grow");
    (0..).map(move |n| n * step).take_while(move |at_ms| *at_ms <= end_ms)
}

/// The columns of the lanes.
#[derive(Clone, Copy)]
struct Columns {
    width: usize,
    end_ms: u64,
}

impl Columns {
    fn at(self, at_ms: u64) -> usize {
        usize::try_from(at_ms.min(self.end_ms) * self.width as u64 / self.end_ms).expect("a column")
    }

    /// Returns the columns of an interval: at least one.
    fn of(self, time_ms: Range<u64>) -> Range<usize> {
        let from = self.at(time_ms.start).min(self.width - 1);
        from..self.at(time_ms.end).max(from + 1)
    }

    /// Returns a lane with a letter in these intervals; nothing if there are none.
    fn marked(self, label: &str, letter: char, times_ms: impl Iterator<Item = Range<u64>>) -> String {
        let mut letters = vec![' '; self.width];
        times_ms.for_each(|time_ms| letters[self.of(time_ms)].fill(letter));
        if letters.contains(&letter) { lane(label, letters) } else { String::new() }
    }
}

fn picture(story: &Story, width: usize, language: Language) -> String {
    let columns = Columns { width, end_ms: story.end_ms.max(1) };
    let mut axis = String::new();
    for at in marks(columns.end_ms, MARKS).filter(|at| *at < columns.end_ms) {
        let pad = columns.at(at).saturating_sub(axis.len());
        let _ = write!(axis, "{}{} ", " ".repeat(pad), span(at));
    }
    let mut out = lane("", axis.chars());
    let mut slots = vec!['.'; width];
    for slot in &story.slots {
        for (at, letter) in columns.of(slot.from_ms..slot.to_ms).zip(format!("|{}", slot.name).chars()) {
            slots[at] = letter;
        }
        if let Some(end) = slots.get_mut(columns.at(slot.to_ms)) {
            *end = '|';
        }
    }
    out.push_str(&lane(language.pick("slot", "场次"), slots));
    out.push_str(&columns.marked(language.pick("fault", "故障"), '*', story.faults_ms.iter().cloned()));
    out.extend(story.zones.iter().map(|zone| zone_lanes(story, *zone, columns, language)));
    let key = |condition: Condition| format!("{} {}  ", condition.shown().0, condition.word(language));
    out + &lane("", story.conditions().map(key).collect::<String>().chars())
}

fn zone_lanes(story: &Story, zone: ZoneId, columns: Columns, language: Language) -> String {
    let mut worst = vec![Condition::Serving; columns.width];
    for spell in story.spells.iter().filter(|spell| spell.zone == zone) {
        for condition in &mut worst[columns.of(spell.from_ms..spell.to_ms)] {
            *condition = (*condition).max(spell.condition);
        }
    }
    let shifted = |label, letter, shifts: &[Shift]| {
        let own = shifts.iter().filter(|shift| shift.zone == zone);
        columns.marked(label, letter, own.map(|shift| shift.from_ms..shift.to_ms))
    };
    let affected = story.users.spells.iter().filter(|spell| spell.zone == zone);
    [
        lane(&zone_name(zone, language), worst.into_iter().map(|condition| condition.shown().0)),
        shifted(language.pick("  failed over", "  已切出"), '^', &story.failovers),
        shifted(language.pick("  closed", "  端口关闭"), 'x', &story.closures),
        columns.marked(
            language.pick("  users hit", "  用户受影响"),
            '!',
            affected.map(|spell| spell.from_ms..spell.to_ms),
        ),
    ]
    .concat()
}

fn lane(label: &str, letters: impl IntoIterator<Item = char>) -> String {
    // A Chinese character takes two columns.
    let taken: usize = label.chars().map(|letter| if letter.is_ascii() { 1 } else { 2 }).sum();
    let letters: String = letters.into_iter().collect();
    format!("{}\n", format!("{label}{}{letters}", " ".repeat(LABEL - taken)).trim_end())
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
        golden("story.txt", &text(&sample(true), 60, Language::English));
        golden("story.zh.txt", &text(&sample(true), 60, Language::Chinese));
    }

    #[test]
    fn a_story_that_ended_well_says_so() {
        let text = text(&sample(false), 60, Language::English);
        assert!(text.ends_with("all invariants held: hongbao drill replay sample.toml --seed 16\n"));
    }

    #[test]
    fn a_short_outage_is_still_a_letter() {
        let mut story = sample(false);
        story.end_ms = 10_000_000;
        assert!(text(&story, 20, Language::English).contains("zone b        #"));
    }
}

//! Lays out the picture of zones over time, in pixels.
//!
//! Not here: markup, which `sim/templates/picture.html` has.

use std::ops::Range;

use world::ZoneId;
use world::text::Language;

use crate::drill::answers::symptom;
use crate::drill::lanes::Condition;
use crate::drill::story::{Entry, Shift, Story, Subject};
use crate::drill::terminal::marks;
use crate::drill::words::{tenths, zone_name};
use crate::schedule::span;

const WIDTH: u64 = 960;
/// Margins around the lanes.
const LEFT: u64 = 120;
const RIGHT: u64 = 16;
const TOP: u64 = 36;
const BOTTOM: u64 = 46;
/// Upper end of the slots' bands.
const BAND_TOP: u64 = 28;
/// Height of a zone's lane, and the room above it.
const ZONE_LANE: Size = Size { height: 30, gap: 16 };
/// The same for the lanes that belong to a zone, and for that of the faults.
const THIN_LANE: Size = Size { height: 12, gap: 4 };
const BAR_WIDTH_MIN: u64 = 3;
/// Minimum width of a bar that shows its label.
const LABELLED_WIDTH_MIN: u64 = 64;
const TICKS_MAX: u64 = 9;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Size {
    height: u64,
    gap: u64,
}

pub struct Picture {
    pub width: u64,
    pub height: u64,
    /// Edges of the area that shows time.
    pub left: u64,
    pub top: u64,
    pub bottom: u64,
    pub slots: Vec<Bar>,
    pub ticks: Vec<Marker>,
    pub lanes: Vec<Lane>,
    pub commands: Vec<Marker>,
    pub violations: Vec<Marker>,
}

pub struct Lane {
    pub label: String,
    pub is_zone: bool,
    pub y: u64,
    pub height: u64,
    pub bars: Vec<Bar>,
}

/// Interval of time.
pub struct Bar {
    pub class: &'static str,
    pub name: String,
    pub times: String,
    pub x: u64,
    pub width: u64,
}

/// Point in time.
pub struct Marker {
    pub x: u64,
    pub text: String,
}

/// Stacks lanes from the top down.
struct Layout<'a> {
    story: &'a Story,
    language: Language,
    lanes: Vec<Lane>,
    bottom: u64,
}

impl Picture {
    pub fn of(story: &Story, language: Language) -> Picture {
        let mut layout = Layout { story, language, lanes: Vec::new(), bottom: TOP };
        let label = language.pick("fault", "故障");
        let faults =
            story.faults_ms.iter().map(|time_ms| layout.bar("fault", label, time_ms.clone())).collect();
        layout.add(label, THIN_LANE, faults);
        story.zones.iter().for_each(|zone| layout.add_zone(*zone));
        let bottom = layout.bottom + ZONE_LANE.gap;
        let tick = |at_ms| Marker { x: x_of(story, at_ms), text: span(at_ms) };
        Picture {
            width: WIDTH,
            height: bottom + BOTTOM,
            left: LEFT,
            top: BAND_TOP,
            bottom,
            slots: story
                .slots
                .iter()
                .map(|slot| layout.bar("band", &slot.name, slot.from_ms..slot.to_ms))
                .collect(),
            ticks: marks(story.end_ms.max(1), TICKS_MAX).map(tick).collect(),
            commands: layout.markers(Subject::Operator),
            violations: layout.markers(Subject::Violation),
            lanes: layout.lanes,
        }
    }
}

impl Lane {
    /// Returns the baseline of its texts.
    pub fn baseline(&self) -> u64 {
        self.y + self.height / 2 + 4
    }
}

impl Bar {
    pub fn middle(&self) -> u64 {
        self.x + self.width / 2
    }

    pub fn has_room_for_name(&self) -> bool {
        self.width >= LABELLED_WIDTH_MIN
    }
}

impl Layout<'_> {
    /// Adds a lane, unless it is empty.
    fn add(&mut self, label: &str, size: Size, bars: Vec<Bar>) {
        if !bars.is_empty() {
            let y = self.bottom + size.gap;
            self.lanes.push(Lane {
                label: label.to_owned(),
                is_zone: size == ZONE_LANE,
                y,
                height: size.height,
                bars,
            });
            self.bottom = y + size.height;
        }
    }

    fn add_zone(&mut self, zone: ZoneId) {
        let Layout { story, language, .. } = *self;
        let condition =
            |condition: Condition, time_ms| self.bar(condition.shown().1, condition.word(language), time_ms);
        let spells = story.spells.iter().filter(|spell| spell.zone == zone);
        let conditions = spells.map(|spell| condition(spell.condition, spell.from_ms..spell.to_ms)).collect();
        self.add(&zone_name(zone, language), ZONE_LANE, conditions);
        self.add_shifts(zone, "away", language.pick("failed over", "已切出"), &story.failovers);
        self.add_shifts(zone, "closed", language.pick("ports closed", "端口关闭"), &story.closures);
        let affected = story.users.spells.iter().filter(|spell| spell.zone == zone);
        let bars = affected
            .map(|spell| self.bar("hit", symptom(spell.symptom, language), spell.from_ms..spell.to_ms));
        self.add(language.pick("users affected", "用户受影响"), THIN_LANE, bars.collect());
    }

    fn add_shifts(&mut self, zone: ZoneId, class: &'static str, label: &str, shifts: &[Shift]) {
        let own = shifts.iter().filter(|shift| shift.zone == zone);
        let bars = own.map(|shift| self.bar(class, label, shift.from_ms..shift.to_ms)).collect();
        self.add(label, THIN_LANE, bars);
    }

    fn bar(&self, class: &'static str, name: &str, time_ms: Range<u64>) -> Bar {
        let x = x_of(self.story, time_ms.start);
        let times =
            format!("{} – {}", tenths(time_ms.start, self.language), tenths(time_ms.end, self.language));
        Bar {
            class,
            name: name.to_owned(),
            times,
            x,
            width: (x_of(self.story, time_ms.end) - x).max(BAR_WIDTH_MIN),
        }
    }

    fn markers(&self, subject: Subject) -> Vec<Marker> {
        let marker = |entry: &Entry| Marker {
            x: x_of(self.story, entry.at_ms),
            text: format!("{}: {}", tenths(entry.at_ms, self.language), entry.text(self.language)),
        };
        self.story.timeline.iter().filter(|entry| entry.who == subject).map(marker).collect()
    }
}

fn x_of(story: &Story, at_ms: u64) -> u64 {
    let end_ms = story.end_ms.max(1);
    LEFT + at_ms.min(end_ms) * (WIDTH - LEFT - RIGHT) / end_ms
}

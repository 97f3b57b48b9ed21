//! Lays out the picture of zones over time, in pixels.
//!
//! Not here: markup, which `sim/templates/picture.html` has.

use std::ops::Range;

use world::ZoneId;

use crate::drill::lanes::Condition;
use crate::drill::story::{Entry, Story, Subject};
use crate::drill::terminal::marks;
use crate::schedule::span;

const WIDTH: u64 = 960;
/// Margins around the lanes.
const LEFT: u64 = 72;
const RIGHT: u64 = 16;
const TOP: u64 = 44;
const BOTTOM: u64 = 46;
const LANE_HEIGHT: u64 = 30;
/// Distance from the top of one lane to the top of the next.
const LANE_PITCH: u64 = 58;
/// Upper end of the slots' bands, and their distance from the axis.
const BAND_TOP: u64 = 28;
const BAND_GAP: u64 = 8;
/// Distance of a failover's bar from its lane, and its height.
const FAILOVER_GAP: u64 = 2;
const FAILOVER_HEIGHT: u64 = 7;
const BAR_WIDTH_MIN: u64 = 2;
/// Minimum width of a bar that shows its label.
const LABELLED_WIDTH_MIN: u64 = 46;
const TICKS_MAX: u64 = 9;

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
    pub zone: ZoneId,
    pub y: u64,
    pub conditions: Vec<Bar>,
    pub failovers: Vec<Bar>,
}

/// Interval of time.
pub struct Bar {
    pub name: String,
    pub times: String,
    pub x: u64,
    pub y: u64,
    pub width: u64,
    pub height: u64,
}

/// Point in time.
pub struct Marker {
    pub x: u64,
    pub text: String,
}

impl Picture {
    pub fn of(story: &Story) -> Picture {
        let bottom = lane_top(story.zones.len());
        let band = BAND_TOP..bottom - BAND_GAP;
        let slots =
            story.slots.iter().map(|slot| Bar::new(story, &slot.name, slot.from_ms..slot.to_ms, &band));
        let tick = |at_ms| Marker { x: x_of(story, at_ms), text: span(at_ms) };
        Picture {
            width: WIDTH,
            height: bottom + BOTTOM,
            left: LEFT,
            top: BAND_TOP,
            bottom,
            slots: slots.collect(),
            ticks: marks(story.end_ms.max(1), TICKS_MAX).map(tick).collect(),
            lanes: story
                .zones
                .iter()
                .enumerate()
                .map(|(row, zone)| lane(story, *zone, lane_top(row)))
                .collect(),
            commands: markers(story, Subject::Operator),
            violations: markers(story, Subject::Violation),
        }
    }
}

impl Bar {
    fn new(story: &Story, name: &str, time_ms: Range<u64>, y: &Range<u64>) -> Bar {
        let x = x_of(story, time_ms.start);
        Bar {
            name: name.to_owned(),
            times: format!("{} to {}", span(time_ms.start), span(time_ms.end)),
            x,
            y: y.start,
            width: (x_of(story, time_ms.end) - x).max(BAR_WIDTH_MIN),
            height: y.end - y.start,
        }
    }

    pub fn middle(&self) -> u64 {
        self.x + self.width / 2
    }

    /// Returns true if the bar of a zone's condition shows its name.
    pub fn is_labelled(&self) -> bool {
        self.name != Condition::Up.name() && self.width >= LABELLED_WIDTH_MIN
    }
}

fn lane(story: &Story, zone: ZoneId, y: u64) -> Lane {
    let upper = y..y + LANE_HEIGHT;
    let spells = story.spells.iter().filter(|spell| spell.zone == zone);
    let conditions =
        spells.map(|spell| Bar::new(story, spell.condition.name(), spell.from_ms..spell.to_ms, &upper));
    let lower_y = upper.end + FAILOVER_GAP;
    let lower = lower_y..lower_y + FAILOVER_HEIGHT;
    let shifts = story.shifts.iter().filter(|shift| shift.zone == zone);
    let failovers = shifts.map(|shift| Bar::new(story, "failed over", shift.from_ms..shift.to_ms, &lower));
    Lane { zone, y, conditions: conditions.collect(), failovers: failovers.collect() }
}

fn markers(story: &Story, subject: Subject) -> Vec<Marker> {
    let marker = |entry: &Entry| Marker {
        x: x_of(story, entry.at_ms),
        text: format!("{}: {}", span(entry.at_ms), entry.what),
    };
    story.timeline.iter().filter(|entry| entry.who == subject).map(marker).collect()
}

fn lane_top(row: usize) -> u64 {
    TOP + LANE_PITCH * row as u64
}

fn x_of(story: &Story, at_ms: u64) -> u64 {
    let end_ms = story.end_ms.max(1);
    LEFT + at_ms.min(end_ms) * (WIDTH - LEFT - RIGHT) / end_ms
}

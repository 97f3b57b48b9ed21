//! Counts an event's visits, winners and clicks on sponsors' links, by channel and over time.
//!
//! A channel is whatever a visitor's address says, so anybody can invent one. The counts keep the largest channels
//! apart, and fold the smallest into "others". Time is cut into steps, which grow as the counts span more of it.
//! Both keep the sums, so the counts of several nodes or processes add up in any order.
//!
//! ```text
//!   {"format":1,"step_ms":60000,"span":[FIRST_MS,LAST_MS],"channels":{"poster":CHANNEL},"others":CHANNEL}
//!   CHANNEL: {"total":COUNTS,"steps":{"START_MS":COUNTS},"clicks":{"SPONSOR":1}}
//!   COUNTS:  {"visits":1,"winners":1,"packets":1,"fen":88,"clicks":1}
//! ```
//! Invariant: there are at most [`CHANNELS_MAX`] channels and [`STEPS_MAX`] steps. No count names a user, and no
//! decision about money reads one.

mod unsaved;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ticket::money::Fen;
use world::UnixMs;

pub use self::unsaved::UnsavedTraffic;

pub const FORMAT: u32 = 1;
pub const CHANNELS_MAX: usize = 50;
pub const STEPS_MAX: u64 = 120;
const CHANNEL_CHARACTERS_MAX: usize = 40;
const MINUTE_MS: u64 = 60_000;
/// The first lengths of a step, in minutes. After these they double, so each is a multiple of the one before.
const STEP_MINUTES: [u64; 4] = [1, 5, 15, 60];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub visits: u64,
    /// Users who opened their first packet.
    pub winners: u64,
    pub packets: u64,
    pub fen: Fen,
    pub clicks: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Channel {
    total: Counts,
    /// By the start of the step.
    steps: BTreeMap<u64, Counts>,
    /// By the sponsor's name.
    clicks: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    format: u32,
    step_ms: u64,
    /// The first and the last moment that was counted.
    span: Option<(u64, u64)>,
    /// The empty name stands for visitors without a channel.
    channels: BTreeMap<String, Channel>,
    others: Channel,
}

/// The counts of one channel in one step. A `channel` of `None` stands for all that were folded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cell {
    pub at_ms: UnixMs,
    pub channel: Option<String>,
    #[serde(flatten)]
    pub counts: Counts,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SponsorClicks {
    pub channel: Option<String>,
    pub sponsor: String,
    pub clicks: u64,
}

impl Counts {
    /// Adds other counts. A statistic that reaches its maximum stays there.
    pub fn add(&mut self, other: Counts) {
        self.visits = self.visits.saturating_add(other.visits);
        self.winners = self.winners.saturating_add(other.winners);
        self.packets = self.packets.saturating_add(other.packets);
        self.fen = self.fen.checked_add(other.fen).unwrap_or(Fen::MAX);
        self.clicks = self.clicks.saturating_add(other.clicks);
    }
}

impl Channel {
    fn add(&mut self, at_ms: u64, step_ms: u64, counts: Counts) {
        self.total.add(counts);
        self.steps.entry(at_ms - at_ms % step_ms).or_default().add(counts);
    }

    fn add_clicks(&mut self, sponsor: &str, clicks: u64) {
        let sum = self.clicks.entry(sponsor.to_owned()).or_default();
        *sum = sum.saturating_add(clicks);
    }

    fn merge(&mut self, other: Channel, step_ms: u64) {
        for (at_ms, counts) in other.steps {
            self.add(at_ms, step_ms, counts);
        }
        for (sponsor, clicks) in other.clicks {
            self.add_clicks(&sponsor, clicks);
        }
    }

    /// Returns its claim to be kept apart. Packets come first, because nobody can invent them.
    fn rank(&self) -> (u64, u64) {
        (self.total.packets, self.total.visits)
    }
}

impl Default for Traffic {
    fn default() -> Traffic {
        let channels = BTreeMap::new();
        Traffic { format: FORMAT, step_ms: MINUTE_MS, span: None, channels, others: Channel::default() }
    }
}

impl Traffic {
    pub fn visit(&mut self, channel: &str, now: UnixMs) {
        self.count(channel, now, Counts { visits: 1, ..Counts::default() });
    }

    /// Counts an opened packet, and a winner if it is the user's first.
    pub fn win(&mut self, channel: &str, fen: Fen, is_first: bool, now: UnixMs) {
        self.count(channel, now, Counts { winners: is_first.into(), packets: 1, fen, ..Counts::default() });
    }

    /// Counts a click. The caller bounds the names of sponsors.
    pub fn click(&mut self, channel: &str, sponsor: &str, now: UnixMs) {
        self.count(channel, now, Counts { clicks: 1, ..Counts::default() }).add_clicks(sponsor, 1);
    }

    fn count(&mut self, channel: &str, UnixMs(now): UnixMs, counts: Counts) -> &mut Channel {
        self.cover((now, now), self.step_ms);
        let name = channel_name(channel);
        if !self.channels.contains_key(&name) {
            self.fold_down_to(CHANNELS_MAX - 1);
        }
        let channel = self.channels.entry(name).or_default();
        channel.add(now, self.step_ms, counts);
        channel
    }

    pub fn merge(&mut self, other: Traffic) {
        let Some(span) = other.span else { return };
        self.cover(span, other.step_ms);
        for (name, channel) in other.channels {
            self.channels.entry(name).or_default().merge(channel, self.step_ms);
        }
        self.others.merge(other.others, self.step_ms);
        self.fold_down_to(CHANNELS_MAX);
    }

    /// Widens the span to include this one, with steps of at least `least_step_ms`.
    fn cover(&mut self, (first, last): (u64, u64), least_step_ms: u64) {
        let (first, last) = self.span.map_or((first, last), |own| (own.0.min(first), own.1.max(last)));
        self.span = Some((first, last));
        let mut step_ms = self.step_ms;
        while step_ms < least_step_ms || (last / step_ms).saturating_sub(first / step_ms) >= STEPS_MAX {
            step_ms = longer_step(step_ms);
        }
        if step_ms == self.step_ms {
            return;
        }
        self.step_ms = step_ms;
        for channel in self.channels.values_mut().chain([&mut self.others]) {
            let finer = std::mem::take(channel);
            channel.merge(finer, step_ms);
        }
    }

    fn fold_down_to(&mut self, channels: usize) {
        while self.channels.len() > channels {
            let smallest = self.channels.iter().min_by_key(|(_, channel)| channel.rank());
            let name = smallest.map(|(name, _)| name.clone()).expect("there are channels");
            let folded = self.channels.remove(&name).expect("it was just found");
            self.others.merge(folded, self.step_ms);
        }
    }

    /// Returns false for counts that were read from elsewhere, and that this version cannot add.
    pub fn is_known(&self) -> bool {
        self.format == FORMAT && self.step_ms >= MINUTE_MS
    }

    pub fn step_ms(&self) -> u64 {
        self.step_ms
    }

    pub fn cells(&self) -> Vec<Cell> {
        let mut cells = Vec::new();
        for (name, channel) in self.all_channels() {
            for (at_ms, counts) in &channel.steps {
                cells.push(Cell { at_ms: UnixMs(*at_ms), channel: name.cloned(), counts: *counts });
            }
        }
        cells
    }

    pub fn clicks(&self) -> Vec<SponsorClicks> {
        let mut all = Vec::new();
        for (name, channel) in self.all_channels() {
            for (sponsor, clicks) in &channel.clicks {
                all.push(SponsorClicks { channel: name.cloned(), sponsor: sponsor.clone(), clicks: *clicks });
            }
        }
        all
    }

    fn all_channels(&self) -> impl Iterator<Item = (Option<&String>, &Channel)> {
        let named = self.channels.iter().map(|(name, channel)| (Some(name), channel));
        named.chain([(None, &self.others)])
    }
}

fn longer_step(step_ms: u64) -> u64 {
    let listed = STEP_MINUTES.into_iter().map(|minutes| minutes * MINUTE_MS).find(|longer| *longer > step_ms);
    listed.unwrap_or(step_ms.saturating_mul(2))
}

fn channel_name(text: &str) -> String {
    text.trim().chars().filter(|character| !character.is_control()).take(CHANNEL_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const NOON: UnixMs = UnixMs(1_800_014_400_000);

    fn sum(cells: &[Cell]) -> Counts {
        let mut sum = Counts::default();
        cells.iter().for_each(|cell| sum.add(cell.counts));
        sum
    }

    #[test]
    fn the_format_is_frozen_and_no_other_is_known() {
        let mut traffic = Traffic::default();
        traffic.visit(" 海报\n", NOON);
        traffic.win("海报", Fen::new(88), true, NOON);
        traffic.click("海报", "Tea", NOON);
        let counts = r#"{"visits":1,"winners":1,"packets":1,"fen":88,"clicks":1}"#;
        let text = concat!(
            r#"{"format":1,"step_ms":60000,"span":[1800014400000,1800014400000],"#,
            r#""channels":{"海报":{"total":COUNTS,"steps":{"1800014400000":COUNTS},"clicks":{"Tea":1}}},"#,
            r#""others":{"total":{"visits":0,"winners":0,"packets":0,"fen":0,"clicks":0},"steps":{},"clicks":{}}}"#,
        );
        let text = text.replace("COUNTS", counts);
        assert_eq!(serde_json::to_string(&traffic).expect("JSON"), text);
        let read = |text: &str| serde_json::from_str::<Traffic>(text).expect("JSON");
        assert_eq!(read(&text), traffic);
        assert!(!read(&text.replace(r#""format":1"#, r#""format":2"#)).is_known());
    }

    #[test]
    fn invented_channels_displace_no_channel_with_a_winner() {
        let mut traffic = Traffic::default();
        traffic.win("poster", Fen::new(1), true, NOON);
        for invented in 0..1_000 {
            traffic.visit(&format!("{invented}"), NOON);
            traffic.visit(&format!("{invented}"), NOON);
        }
        let cells = traffic.cells();
        assert!(cells.iter().any(|cell| cell.channel.as_deref() == Some("poster")));
        assert_eq!(cells.len(), CHANNELS_MAX + 1);
        assert_eq!(sum(&cells).visits, 2_000);
    }

    #[test]
    fn steps_are_minutes_for_two_hours_and_then_grow() {
        let mut traffic = Traffic::default();
        for (minute, step_minutes) in [(0, 1), (119, 1), (120, 5), (24 * 60, 15), (7 * 24 * 60, 120)] {
            traffic.visit("", UnixMs(NOON.0 + minute * MINUTE_MS));
            assert_eq!(traffic.step_ms(), step_minutes * MINUTE_MS, "after {minute} minutes");
        }
    }

    proptest! {
        #[test]
        fn the_counts_of_nodes_add_up_within_their_bounds(
            wins in prop::collection::vec((0..3_usize, 0..80_u8, 0..40_u32, 1..1_000_u64), 1..300),
        ) {
            let mut nodes = [Traffic::default(), Traffic::default(), Traffic::default()];
            for (node, channel, scale, fen) in &wins {
                let at = UnixMs(NOON.0 + (fen << scale) / 1_000);
                nodes[*node].win(&channel.to_string(), Fen::new(*fen), true, at);
                nodes[*node].click(&channel.to_string(), "Tea", at);
            }
            let mut all = Traffic::default();
            nodes.into_iter().for_each(|node| all.merge(node));
            let cells = all.cells();
            let count = wins.len() as u64;
            let fen = Fen::new(wins.iter().map(|win| win.3).sum());
            prop_assert_eq!(sum(&cells), Counts { visits: 0, winners: count, packets: count, fen, clicks: count });
            prop_assert_eq!(all.clicks().iter().map(|it| it.clicks).sum::<u64>(), count);
            prop_assert!(all.channels.len() <= CHANNELS_MAX);
            let steps: BTreeSet<u64> = cells.iter().map(|cell| cell.at_ms.0).collect();
            prop_assert!(steps.iter().all(|at| at % all.step_ms() == 0));
            prop_assert!((steps.last().unwrap() - steps.first().unwrap()) / all.step_ms() < STEPS_MAX);
        }
    }
}

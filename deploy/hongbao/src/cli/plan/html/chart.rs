//! Draws the charts of the plan's page.
//!
//! A bar chart is a table whose cells hold a number and a small picture. All text stays HTML, so it wraps on a
//! phone and can be searched.
//!
//! Invariant: every text that a caller passes is escaped here.

use plan::{ByKind, SlotSum};
use ticket::amendment::Packets;
use ticket::money::yuan;
use world::text::{grouped, printable};

/// Width and height of a picture, in its own units. The page stretches it.
const EXTENT: f64 = 1_000.0;
/// Minimum extent of a shape that is not zero, so that it stays visible.
const VISIBLE: f64 = 4.0;
const SECOND_MS: f64 = 1_000.0;

/// The quantity that a bar shows.
#[derive(Clone, Copy)]
pub(super) enum Measure {
    Yuan,
    Packets,
}

impl Measure {
    pub fn of(self, packets: Packets) -> u64 {
        match self {
            Measure::Yuan => packets.amount_fen.get(),
            Measure::Packets => packets.count,
        }
    }

    pub fn text(self, value: u64) -> String {
        match self {
            Measure::Yuan => yuan(value),
            Measure::Packets => grouped(value),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Measure::Yuan => "yuan",
            Measure::Packets => "packets",
        }
    }
}

pub(super) struct Bar {
    text: String,
    parts: Vec<Part>,
}

struct Part {
    /// CSS class, which gives the colour.
    class: &'static str,
    value: u64,
    tooltip: String,
}

impl Bar {
    pub fn plain(value: u64, text: String) -> Bar {
        Bar { parts: vec![Part { class: "plain", value, tooltip: text.clone() }], text }
    }

    /// Returns a bar with a part for each kind.
    pub fn by_kind(kinds: &ByKind, measure: Measure) -> Bar {
        let parts = kinds.0.iter().map(|(kind, packets)| {
            let value = measure.of(*packets);
            let tooltip = format!("{kind}: {} {}", measure.text(value), measure.name());
            Part { class: kind.as_str(), value, tooltip }
        });
        Bar { text: measure.text(measure.of(kinds.total())), parts: parts.collect() }
    }

    /// Returns a cell with text only. It does not affect the scale of the other bars.
    pub fn text(text: String) -> Bar {
        Bar { text, parts: Vec::new() }
    }

    fn length(&self) -> u64 {
        self.parts.iter().map(|part| part.value).sum()
    }

    fn cell(&self, longest: u64) -> String {
        let mut shapes = String::new();
        let mut x = 0.0;
        for Part { class, value, tooltip } in self.parts.iter().filter(|part| 0 < part.value) {
            let width = *value as f64 / longest as f64 * EXTENT;
            let size = format!(r#"x="{x:.1}" width="{:.1}" height="{EXTENT}""#, width.max(VISIBLE));
            shapes += &format!(r#"<rect class="{class}" {size}><title>{}</title></rect>"#, escape(tooltip));
            x += width;
        }
        let picture =
            if self.parts.is_empty() { String::new() } else { svg(r#"aria-hidden="true""#, &shapes) };
        format!("<td><div><span>{}</span>{picture}</div></td>", escape(&self.text))
    }
}

pub(super) struct Row {
    pub label: String,
    /// Small print below the label.
    pub detail: String,
    pub bars: [Bar; 2],
}

impl Row {
    /// Returns a row with the money and the number of these packets.
    pub fn of(label: String, detail: String, kinds: &ByKind) -> Row {
        Row { label, detail, bars: [Measure::Yuan, Measure::Packets].map(|it| Bar::by_kind(kinds, it)) }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Scale {
    PerColumn,
    /// One scale for both columns, so that their bars can be compared.
    Shared,
}

pub(super) fn bars(heads: [&str; 3], rows: &[Row], scale: Scale) -> String {
    let longest = [0, 1].map(|column| rows.iter().map(|row| row.bars[column].length()).max().unwrap_or(0));
    let longest = match scale {
        Scale::PerColumn => longest,
        Scale::Shared => [longest[0].max(longest[1]); 2],
    };
    let drawn = rows.iter().flat_map(|row| &row.bars).filter(|bar| !bar.parts.is_empty());
    let digits = drawn.map(|bar| bar.text.len()).max().unwrap_or(0);
    let row = |Row { label, detail, bars }: &Row| {
        let cells: String = bars.iter().zip(longest).map(|(bar, longest)| bar.cell(longest)).collect();
        format!("<tr><th>{} <small>{}</small></th>{cells}</tr>\n", escape(label), escape(detail))
    };
    let rows: String = rows.iter().map(row).collect();
    let head = table_row("th", &heads);
    format!("<table class=\"bars\" style=\"--digits:{digits}\">\n<thead>{head}</thead>\n{rows}</table>\n")
}

/// Returns a table of text; nothing if it has no rows.
pub(super) fn table(heads: &[&str], rows: &[[String; 3]]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let rows: String = rows.iter().map(|row| table_row("td", row) + "\n").collect();
    format!("<table class=\"changes\">\n<thead>{}</thead>\n{rows}</table>\n", table_row("th", heads))
}

fn table_row(tag: &str, cells: &[impl AsRef<str>]) -> String {
    let cells = cells.iter().map(|cell| format!("<{tag}>{}</{tag}>", escape(cell.as_ref())));
    format!("<tr>{}</tr>", cells.collect::<String>())
}

/// Returns the packets per second of a slot, on average.
pub(super) fn rate(slot: &SlotSum) -> f64 {
    let length_ms = slot.entry.end_ms.0.saturating_sub(slot.entry.start_ms.0).max(1);
    slot.planned.total().count as f64 * SECOND_MS / length_ms as f64
}

/// Draws each slot as wide as it lasts, and as high as its rate. `ends` label the first and the last moment.
pub(super) fn timeline(slots: &[SlotSum], ends: [String; 2]) -> String {
    let first_ms = slots.iter().map(|slot| slot.entry.start_ms.0).min().unwrap_or(0);
    let last_ms = slots.iter().map(|slot| slot.entry.end_ms.0).max().unwrap_or(0);
    let x_of = |at_ms: u64| (at_ms - first_ms) as f64 / (last_ms - first_ms) as f64 * (EXTENT - VISIBLE);
    let peak = slots.iter().map(rate).fold(f64::MIN_POSITIVE, f64::max);
    let mut outline = String::new();
    for slot in slots.iter().filter(|slot| 0.0 < rate(slot)) {
        let x = x_of(slot.entry.start_ms.0);
        let width = (x_of(slot.entry.end_ms.0) - x).max(VISIBLE);
        let top = EXTENT - (rate(slot) / peak * EXTENT).max(VISIBLE);
        outline += &format!("M{x:.1} {EXTENT}V{top:.0}h{width:.1}V{EXTENT}z");
    }
    let attributes = r#"class="timeline" role="img" aria-label="Packets per second over time""#;
    let picture = svg(attributes, &format!(r#"<path class="plain" d="{outline}"/>"#));
    let [start, end] = ends.map(|text| escape(&text));
    format!("{picture}\n<p class=\"axis\"><span>{start}</span><span>{end}</span></p>\n")
}

/// Names the colours of these kinds.
pub(super) fn legend(kinds: &ByKind) -> String {
    let keys = kinds.0.keys().map(|kind| {
        let square = format!(r#"<rect class="{kind}" width="{EXTENT}" height="{EXTENT}"/>"#);
        format!("<span>{}{kind}</span>", svg(r#"aria-hidden="true""#, &square))
    });
    format!("<p class=\"legend\">{}</p>\n", keys.collect::<String>())
}

fn svg(attributes: &str, shapes: &str) -> String {
    format!(r#"<svg {attributes} viewBox="0 0 {EXTENT} {EXTENT}" preserveAspectRatio="none">{shapes}</svg>"#)
}

/// Returns an element that holds only this text.
pub(super) fn element(tag: &str, text: &str) -> String {
    format!("<{tag}>{}</{tag}>\n", escape(text))
}

/// Escapes text for the content of an element. No text is ever put into an attribute.
fn escape(text: &str) -> String {
    printable(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

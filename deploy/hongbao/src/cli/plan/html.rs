//! `hongbao plan show --html`: renders a build as one page of charts.
//!
//! Invariants: the page has no scripts and loads nothing. It reveals no packet's amount, and each chart has a
//! bounded number of rows. A build always gives the same bytes.

mod amendments;
mod chart;

use std::cmp::Reverse;
use std::path::Path;

use admin::error::{Context, ErrorKind, OpError, Result};
use admin::text::{local_time, span};
use askama::Template;
use plan::{AmountRange, ByKind, Overview, PageRow, SchemeSum, SlotSum, SponsorSum};
use shell::output::print_text;
use shell::planner::verified;
use ticket::manifest::ConsolationEntry;
use ticket::money::yuan;
use world::disk::RealDisk;
use world::text::{grouped, printable};

use self::chart::{Bar, Block, Measure, Page, Row, Scale, bars, heading, legend, paragraph};

/// Maximum number of slots, sponsors or pages in one chart.
const ROWS_MAX: usize = 32;

/// Packets per second from which a rate is shown without decimals.
const WHOLE_RATES_FROM: f64 = 10.0;

/// Prints the page of the build in `dir`. `compare` names the scheme to set beside the build's own. Exits with
/// 2 if the script has no such scheme, and 8 if the manifest, the budget or the script was altered.
pub(super) fn run(dir: &Path, compare: Option<&str>) -> Result<()> {
    let overview = plan::overview(&RealDisk, dir).map_err(verified)?;
    print_text(&page(&overview, compare)?)
}

fn page(overview: &Overview, compare: Option<&str>) -> Result<String> {
    let title = format!("{}: scheme {}", overview.name, overview.manifest.scheme);
    let parts = [
        summary(overview),
        kinds(overview),
        slots(overview),
        sponsors(overview),
        amounts(overview),
        exposures(overview),
        schemes(overview, compare)?,
        amendments::section(&overview.manifest),
    ];
    let blocks = parts.into_iter().flatten().collect();
    let html = Page { title, blocks }.render().context(ErrorKind::Other, "rendering the page")?;
    // The page may be printed on a terminal.
    Ok(printable(&html))
}

fn summary(overview: &Overview) -> Vec<Block> {
    let manifest = &overview.manifest;
    let planned = overview.planned.total();
    let mut about = format!("Event {}, build {}.", manifest.event, manifest.edition());
    if let Some(most) = manifest.user_limits().event {
        about += &format!(" Packets per user: at most {}.", grouped(most));
    }
    let mut tiles = vec![
        ("yuan", yuan(planned.amount_fen.get())),
        ("packets", grouped(planned.count)),
        ("sponsors", grouped(overview.sponsors.len() as u64)),
        ("slots", grouped(overview.slots.len() as u64)),
    ];
    let funded_fen: u64 = overview.sponsors.iter().map(|sponsor| sponsor.funded_fen.get()).sum();
    if planned.amount_fen.get() < funded_fen {
        tiles.push(("yuan left unplanned", yuan(funded_fen - planned.amount_fen.get())));
    }
    vec![paragraph(&about), Block::Tiles(tiles)]
}

fn kinds(overview: &Overview) -> Vec<Block> {
    let rows = overview.planned.0.iter().map(|(kind, packets)| {
        let mean = packets.amount_fen.get() / packets.count.max(1);
        let detail = format!("{} yuan on average", yuan(mean));
        Row::of(kind.to_string(), detail, &ByKind([(*kind, *packets)].into()))
    });
    let chart = bars(["kind", "yuan", "packets"], rows.collect(), Scale::PerColumn);
    vec![heading("By kind"), chart]
}

fn slots(overview: &Overview) -> Vec<Block> {
    let slots = &overview.slots;
    let time = |at| local_time(at, &overview.manifest.timezone);
    let busiest = slots.iter().max_by(|one, other| chart::rate(one).total_cmp(&chart::rate(other)));
    let (Some(first), Some(last), Some(busiest)) = (slots.first(), slots.last(), busiest) else {
        return Vec::new();
    };
    let peak = chart::rate(busiest);
    let peak = if peak < WHOLE_RATES_FROM { format!("{peak:.2}") } else { grouped(peak.round() as u64) };
    let about = format!(
        "Packets per second at the script’s times. The busiest slot is {}, with {peak} on average.",
        busiest.entry.id
    );
    let row = |group: &[SlotSum]| {
        let start_ms = group[0].entry.start_ms;
        let end_ms = group[group.len() - 1].entry.end_ms;
        let detail = format!("{}, for {}", time(start_ms), span(end_ms.0.saturating_sub(start_ms.0)));
        let label = group_label(group, |slot| &slot.entry.id);
        Row::of(label, detail, &ByKind::sum(group.iter().map(|slot| &slot.planned)))
    };
    let rows: Vec<Row> = slots.chunks(group_size(slots.len())).map(row).collect();
    vec![
        heading("By slot"),
        paragraph(&about),
        chart::timeline(slots, [time(first.entry.start_ms), time(last.entry.end_ms)]),
        legend(&overview.planned),
        bars(["slot", "yuan", "packets"], rows, Scale::PerColumn),
    ]
}

/// Returns how many consecutive slots share a row.
fn group_size(slots: usize) -> usize {
    slots.div_ceil(ROWS_MAX).max(1)
}

fn group_label<T>(group: &[T], id: impl Fn(&T) -> &String) -> String {
    match group {
        [first, .., last] => format!("{} to {} ({} slots)", id(first), id(last), group.len()),
        _ => group.iter().map(id).cloned().collect(),
    }
}

fn sponsors(overview: &Overview) -> Vec<Block> {
    let (largest, rest) = overview.sponsors.split_at(overview.sponsors.len().min(ROWS_MAX));
    let row = |sponsor: &SponsorSum| {
        let mut detail = format!("sponsor {}", sponsor.id);
        if sponsor.funded_fen != sponsor.planned.total().amount_fen {
            detail += &format!(", funded {} yuan", yuan(sponsor.funded_fen.get()));
        }
        Row::of(sponsor.name.clone(), detail, &sponsor.planned)
    };
    let mut rows: Vec<Row> = largest.iter().map(row).collect();
    if !rest.is_empty() {
        let together = ByKind::sum(rest.iter().map(|sponsor| &sponsor.planned)).total();
        rows.push(Row {
            label: format!("{} more", grouped(rest.len() as u64)),
            detail: "see “hongbao plan show --batches”".to_owned(),
            bars: [Measure::Yuan, Measure::Packets].map(|it| Bar::text(it.text(it.of(together)))),
        });
    }
    let chart = bars(["sponsor", "yuan", "packets"], rows, Scale::PerColumn);
    vec![heading("By sponsor"), legend(&overview.planned), chart]
}

fn amounts(overview: &Overview) -> Vec<Block> {
    let all = overview.planned.total();
    let row = |range: &AmountRange| {
        let [min, max] = [range.min_fen, range.max_fen].map(|fen| yuan(fen.get()));
        let label = if min == max { format!("{min} yuan") } else { format!("{min} to {max} yuan") };
        let bar = |measure: Measure| {
            let value = measure.of(range.packets);
            Bar::plain(value, percent(value, measure.of(all)))
        };
        let noun = if range.packets.count == 1 { "packet" } else { "packets" };
        let detail = format!("about {} {noun}", grouped(range.packets.count));
        Row { label, detail, bars: [Measure::Yuan, Measure::Packets].map(bar) }
    };
    let rows: Vec<Row> = overview.amounts.iter().filter(|range| range.packets.count > 0).map(row).collect();
    let about = "Fixed amounts and tiers are counted. Random amounts are encrypted, so they are estimated by \
                 splitting the budget again. The ranges widen as the amounts grow.";
    let chart =
        bars(["amount of a packet", "share of the money", "share of the packets"], rows, Scale::PerColumn);
    vec![heading("Spread of amounts"), paragraph(about), chart]
}

fn percent(part: u64, whole: u64) -> String {
    const SMALLEST_SHOWN: f64 = 0.1;
    let percent = 100.0 * part as f64 / whole.max(1) as f64;
    if part > 0 && percent < SMALLEST_SHOWN {
        format!("<{SMALLEST_SHOWN}%")
    } else {
        format!("{percent:.1}%")
    }
}

fn exposures(overview: &Overview) -> Vec<Block> {
    let title = heading("Promised exposures");
    if overview.pages.is_empty() {
        return vec![title, paragraph("The script has no pages, so a losing shake shows nothing.")];
    }
    let weights: u64 = overview.pages.iter().map(|page| u64::from(page.weight)).sum();
    let mut pages: Vec<_> = overview.pages.iter().zip(&overview.manifest.consolations).collect();
    pages.sort_by_key(|(page, _)| Reverse((page.exposures, page.weight)));
    let row = |(page, entry): &(&PageRow, &ConsolationEntry)| {
        let sponsor = overview.sponsors.iter().find(|sponsor| Some(sponsor.id) == entry.sponsor_id);
        let sponsor = sponsor.map(|sponsor| format!("{}, ", sponsor.name)).unwrap_or_default();
        let detail = format!("{sponsor}{} of the weights", percent(page.weight.into(), weights));
        let bars = match page.exposures.zip(page.shakes) {
            Some((exposures, shakes)) => [exposures, shakes].map(|count| Bar::plain(count, grouped(count))),
            None => ["no promise", ""].map(|text| Bar::text(text.to_owned())),
        };
        Row { label: page.page.clone(), detail, bars }
    };
    let rows: Vec<Row> = pages.iter().take(ROWS_MAX).map(row).collect();
    let mut about =
        "A losing shake shows a page, drawn by weight, until the page has its promised views.".to_owned();
    if rows.len() < pages.len() {
        about += &format!(" These are the first {ROWS_MAX} of {} pages.", grouped(pages.len() as u64));
    }
    let chart = bars(["page", "views promised", "losing shakes needed"], rows, Scale::PerColumn);
    vec![title, paragraph(&about), chart]
}

/// Sets the build's scheme beside the one that `compare` names, or else beside the script's first other one.
fn schemes(overview: &Overview, compare: Option<&str>) -> Result<Vec<Block>> {
    let ids = overview.scheme_ids();
    let own = overview.manifest.scheme.as_str();
    let Some(other) = compare.or_else(|| ids.iter().copied().find(|id| *id != own)) else {
        return Ok(vec![heading("Schemes"), paragraph("The script has no other scheme to compare.")]);
    };
    let Some((own, other)) = overview.scheme(own).zip(overview.scheme(other)) else {
        let message = format!("the build's script has no scheme {other:?}; give one of: {}", ids.join(", "));
        return Err(OpError::new(ErrorKind::Invalid, message));
    };
    let mut about =
        "The whole budget, as each scheme spreads it. A scheme that is not built yet is estimated from \
                     its percentages."
            .to_owned();
    if !overview.manifest.amendments.is_empty() {
        about += " This disregards the slots that had begun before an amendment.";
    }
    if ids.iter().any(|id| *id != own.id && *id != other.id) {
        about += &format!(" The script has {} schemes: choose another with --compare.", ids.len());
    }
    Ok(vec![
        heading(&format!("Schemes {} and {}", own.id, other.id)),
        paragraph(&about),
        legend(&overview.planned),
        side_by_side(&own, &other, Measure::Yuan),
        side_by_side(&own, &other, Measure::Packets),
    ])
}

fn side_by_side(own: &SchemeSum, other: &SchemeSum, measure: Measure) -> Block {
    let size = group_size(own.slots.len());
    let rows = own.slots.chunks(size).zip(other.slots.chunks(size)).map(|(left, right)| {
        let sums = [left, right].map(|group| ByKind::sum(group.iter().map(|(_, kinds)| kinds)));
        let bars = sums.map(|sum| Bar::by_kind(&sum, measure));
        Row { label: group_label(left, |(id, _)| id), detail: String::new(), bars }
    });
    let left = format!("{} in {}", measure.name(), own.id);
    let right = format!("{} in {}", measure.name(), other.id);
    bars(["slot", &left, &right], rows.collect(), Scale::Shared)
}

#[cfg(test)]
mod tests;

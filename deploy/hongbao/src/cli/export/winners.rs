//! `hongbao export winners`: writes a file for finance that lists what each winner is owed.
//!
//! Invariants: the file appears whole, and only after its sums were checked against the books. Memory holds
//! one page of winners at a time.

use std::collections::BTreeMap;
use std::path::Path;

use admin::error::{ErrorKind, OpError, Result};
use admin::text::{timestamp, timezone};
use jiff::tz::TimeZone;
use payment::refund::Part;
use payment::row::Row;
use payment::winners::{Summary, Winners};
use serde::Serialize;
use shell::output::{Format, print};
use ticket::id::{BatchId, BuildId};
use ticket::manifest::Manifest;
use ticket::money::yuan;
use world::text::grouped;

use super::file::{Winner, WinnersFile};
use super::source::{Source, failure};
use super::table::FileKind;

#[derive(Serialize)]
struct Exported<'a> {
    file: String,
    event: &'a str,
    build: BuildId,
    #[serde(flatten)]
    summary: Summary,
    /// True if users can still open packets, or will be able to.
    event_running: bool,
    /// True if hongbao pays the winners itself.
    pays_out: bool,
}

pub(super) async fn run(source: &Source, out: &Path, kind: FileKind, format: Format) -> Result<()> {
    let manifest = source.manifest();
    let written = async {
        let winners = source.winners().await?;
        write(winners, manifest, WinnersFile::create(out, kind)?).await
    };
    let summary = written.await.map_err(|error| not_written(error, out))?;

    let exported = Exported {
        file: out.display().to_string(),
        event: &manifest.event,
        build: manifest.build,
        summary,
        event_running: source.is_running,
        pays_out: source.mandate().await?.is_some() || source.has_backend,
    };
    for warning in warnings(&exported) {
        eprintln!("hongbao: {warning}");
    }
    print(format, &exported, show)
}

async fn write(mut winners: Winners<'_>, manifest: &Manifest, mut file: WinnersFile) -> Result<Summary> {
    let labels = Labels::of(manifest);
    while let Some(rows) = winners.next_page().await.map_err(failure)? {
        for row in &rows {
            file.add(&labels.winner(row))?;
        }
    }
    let summary = winners.finish().await.map_err(failure)?;
    file.publish()?;
    Ok(summary)
}

fn not_written(error: OpError, out: &Path) -> OpError {
    let cause = match error.kind {
        ErrorKind::Denied => "exporting all winners needs the certificate of an operator or a treasurer",
        _ => &error.message,
    };
    OpError::new(error.kind, format!("{cause}\n{} was not written", out.display())).of_read()
}

/// The plan's names for sponsors and slots, which rows store as numbers.
struct Labels<'a> {
    manifest: &'a Manifest,
    sponsors: BTreeMap<BatchId, &'a str>,
    timezone: TimeZone,
}

impl<'a> Labels<'a> {
    fn of(manifest: &'a Manifest) -> Labels<'a> {
        let sponsors = manifest.batches.iter().map(|entry| (entry.batch, entry.sponsor.as_str())).collect();
        Labels { manifest, sponsors, timezone: timezone(&manifest.timezone) }
    }

    /// Describes a row. A name that the plan lacks stays empty; reconcile reports such a row.
    fn winner(&self, row: &Row) -> Winner<'a> {
        let opened = timestamp(row.opened_ms).map(|at| at.to_zoned(self.timezone.clone()));
        Winner {
            packet_id: row.packet.to_string(),
            user: row.login().to_string(),
            amount_fen: row.amount.get(),
            sponsor: self.sponsors.get(&row.packet.batch).copied().unwrap_or_default(),
            slot: self.manifest.slot(row.slot).map_or("", |slot| &slot.id),
            state: row.state.name(),
            opened_at: opened
                .map(|at| at.strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string())
                .unwrap_or_default(),
        }
    }
}

/// Returns the reasons why this list may not be final.
fn warnings(exported: &Exported<'_>) -> Vec<String> {
    let Summary { queued, dead_letters, complete, .. } = exported.summary;
    let mut warnings = Vec::new();
    if queued > 0 {
        let queued = grouped(queued);
        warnings.push(format!(
            "{queued} opens are still in the queue and not in the file: export again when it is empty"
        ));
    }
    if dead_letters > 0 {
        let dead = grouped(dead_letters);
        warnings.push(format!(
            "{dead} opens are dead letters and not in the file: see `hongbao queue peek --dead`"
        ));
    }
    if !complete && warnings.is_empty() {
        warnings.push("packets were settled or credited during the export: export again".to_owned());
    }
    if exported.event_running {
        warnings.push(format!("event {} still accepts opens, so there may be more winners", exported.event));
    }
    warnings
}

fn show(exported: &Exported<'_>) -> String {
    let Exported { file, event, build, summary, .. } = exported;
    let sums = &summary.sums;
    let part = |part: Part| format!("{} yuan in {} packets", yuan(part.fen.get()), grouped(part.packets));
    let mut lines = vec![
        format!("wrote {file}: the winners of event {event}, build {build}"),
        format!("total: {}", part(sums.total)),
        format!("credited: {}", part(sums.credited)),
        format!("pending: {}", part(sums.pending)),
    ];
    if sums.rejected.packets > 0 {
        lines.push(format!("rejected, and not in the file: {}", part(sums.rejected)));
    }
    lines.push(match summary.equals_books {
        true => "These sums equal the books in every batch, to the fen.".to_owned(),
        false => {
            "The books changed during the export, so these sums could not be checked exactly.".to_owned()
        }
    });
    if exported.pays_out {
        lines.push(
            "Do not pay from this list: hongbao pays these winners. See `hongbao payout status`.".to_owned(),
        );
    } else if sums.pending.packets > 0 {
        lines.push(
            "Do not pay pending packets before `hongbao reconcile run --credit` has credited them."
                .to_owned(),
        );
    }
    lines.join("\n")
}
